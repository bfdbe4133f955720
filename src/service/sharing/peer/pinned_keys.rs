//! The keys that a peer trusts. The directory only proposes keys: a node that has seen any invitation knows the title
//! key, and can write a person's record.
//!
//! A person's encrypted name is followed by the person's signature of the keys. Older programs neither write nor read that
//! signature, so their keys are trusted as they were first seen.

use super::catalog::KeyTrust;
use crate::service::sharing::identity::{Identity, PersonId, PersonKeys, Signature, Signed};
use crate::service::sharing::records::Person;
use crate::service::sharing::secret::Entropy;
use crate::service::sharing::titles::{CircleText, TitleKeys};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A longer name and its signature would exceed the directory's limit for a text.
const NAME_BYTES_MAX: usize = 380;

/// Encrypts the name of a new person, with the signature of the person's keys.
pub(super) fn signed_name(name: &str, person: &Identity, titles: &TitleKeys, entropy: &mut Entropy) -> CircleText {
    let (keys, name) = (person.public_keys(), &name[..name.floor_char_boundary(NAME_BYTES_MAX)]);
    titles.encrypt(&(name, Some(person.sign(keys).signature())), &keys, entropy)
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Pin {
    keys: PersonKeys,
    is_signed: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct PinnedKeys(BTreeMap<PersonId, Pin>);

impl PinnedKeys {
    /// Pins the keys in a record if they are signed, or if they are the first keys of this person.
    pub(super) fn learn(&mut self, Person { keys, name, .. }: &Person, titles: &TitleKeys) {
        let known = self.0.get(&keys.id);
        if known.is_some_and(|pin| pin.is_signed) {
            return;
        }
        // The padding behind an unsigned name reads as `None`, or is missing.
        let signature = titles.decrypt::<(String, Option<Signature>)>(name, keys).and_then(|(_, signature)| signature);
        let is_trusted = match signature {
            Some(signature) => Signed::new(*keys, signature).is_from(keys.id),
            None => known.is_none() && titles.decrypt::<String>(name, keys).is_some(),
        };
        if is_trusted {
            self.0.insert(keys.id, Pin { keys: *keys, is_signed: signature.is_some() });
        }
    }

    /// Returns the keys to use for a person whose record names `listed`.
    pub(super) fn get(&self, listed: PersonKeys) -> (PersonKeys, KeyTrust) {
        match self.0.get(&listed.id) {
            Some(&Pin { keys, is_signed: true }) => (keys, KeyTrust::Signed),
            Some(pin) if pin.keys == listed => (listed, KeyTrust::Pinned),
            // Either the pin or the record is false.
            _ => (listed, KeyTrust::Unconfirmed),
        }
    }
}
