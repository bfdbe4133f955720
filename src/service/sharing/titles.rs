//! Names and titles are encrypted with the circle's *title key*, which the cluster never receives.
//!
//! Removing a person starts a new *generation* of the key. Older texts keep their key.

use super::identity::{Identity, PersonId, PersonKeys};
use super::secret::{Entropy, Secret, encode};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;
use unicode_normalization::UnicodeNormalization;

/// Maximum length of a name or a title, in characters.
const CHARACTERS_MAX: usize = 100;
/// Texts are padded to a multiple of this length, to hide their exact length.
const PADDED_BYTES: usize = 64;
const RENEWAL: &[u8] = b"nodewright title key";

/// A value that only the circle can read.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CircleText {
    pub generation: u32,
    pub encrypted: Bytes,
}

/// A new title key, in the form that the directory stores.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyRenewal {
    pub generation: u32,
    /// The new key, sealed for each remaining person.
    pub sealed: BTreeMap<PersonId, Bytes>,
    /// All older keys, encrypted with the new key.
    pub older: Bytes,
}

/// The title keys that a peer knows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TitleKeys {
    generation: u32,
    current: Secret,
    /// Indexed by generation. Empty until the peer has read the last renewal.
    older: Vec<Secret>,
}

impl TitleKeys {
    pub fn first(key: Secret) -> Self {
        TitleKeys { generation: 0, current: key, older: Vec::new() }
    }

    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// Returns only the current key, so that invitations stay short.
    pub fn for_invitation(&self) -> Self {
        TitleKeys { older: Vec::new(), ..self.clone() }
    }

    /// Encrypts a value. `subject` binds the text to its record, so the cluster cannot swap two texts.
    pub fn encrypt(&self, value: &impl Serialize, subject: &impl Serialize, entropy: &mut Entropy) -> CircleText {
        let mut plain = encode(value);
        plain.resize(plain.len().next_multiple_of(PADDED_BYTES), 0);
        CircleText { generation: self.generation, encrypted: self.current.encrypt(plain, &encode(subject), entropy) }
    }

    pub fn decrypt<T: DeserializeOwned>(&self, text: &CircleText, subject: &impl Serialize) -> Option<T> {
        let is_current = text.generation == self.generation;
        let key = if is_current { &self.current } else { self.older.get(text.generation as usize)? };
        postcard::from_bytes(&key.decrypt(&text.encrypted, &encode(subject))?).ok()
    }

    /// Creates the next generation for the `remaining` people.
    pub fn renew(&self, remaining: &[PersonKeys], entropy: &mut Entropy) -> KeyRenewal {
        let key = entropy.secret();
        let older: Vec<_> = self.older.iter().chain([&self.current]).collect();
        let older = key.encrypt(encode(&older), RENEWAL, entropy);
        let sealed = remaining.iter().filter_map(|to| Some((to.id, to.sealing.seal(&key, RENEWAL, entropy)?)));
        KeyRenewal { generation: self.generation + 1, sealed: sealed.collect(), older }
    }

    /// Returns the keys after a renewal, or `None` if the renewal is forged or excludes this person.
    pub fn after(&self, renewal: &KeyRenewal, me: &Identity) -> Option<Self> {
        let is_known = renewal.generation == self.generation;
        let current = if is_known { self.current.clone() } else { me.unseal(renewal.sealed.get(&me.id())?, RENEWAL)? };
        let older: Vec<Secret> = postcard::from_bytes(&current.decrypt(&renewal.older, RENEWAL)?).ok()?;
        // A dishonest cluster could seal a key of its own for everybody. So the renewal must contain the current key,
        // which only members know.
        let is_genuine = is_known || older.get(self.generation as usize) == Some(&self.current);
        is_genuine.then_some(TitleKeys { generation: renewal.generation, current, older })
    }
}

/// Shortens a name or a title, and replaces characters that are invisible, control a terminal, or reverse the text.
///
/// The result has the Unicode form NFC. So a name from a Mac, where `é` is two characters, equals the typed name.
pub fn printable(text: &str) -> String {
    let is_invisible = |c| matches!(c, '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}');
    let is_hostile =
        |c: char| c.is_control() || is_invisible(c) || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.trim().nfc().take(CHARACTERS_MAX).map(|c| if is_hostile(c) { '\u{fffd}' } else { c }).collect()
}

/// Returns a key that sorts names as file managers do: without regard to case and accents, and `9` before `10`.
pub fn name_order(name: &str) -> (Vec<u32>, String) {
    let is_letter = |c: &char| !unicode_normalization::char::is_combining_mark(*c);
    let letters: Vec<u32> = name.nfd().filter(is_letter).flat_map(char::to_lowercase).map(u32::from).collect();
    let (is_digit, mut key) = (|code: &u32| (0x30..=0x39).contains(code), Vec::new());
    for mut run in letters.chunk_by(|first, second| is_digit(first) == is_digit(second)) {
        if is_digit(&run[0]) {
            run = &run[run.iter().take_while(|digit| **digit == 0x30).count()..];
            key.extend([0x30, run.len() as u32]);
        }
        key.extend(run);
    }
    (key, name.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_excludes_the_removed_person_and_keeps_old_titles_readable() {
        let mut entropy = Entropy::new([1; 32]);
        let [stays, removed, newcomer] = [(); 3].map(|()| Identity::new(entropy.secret()));
        let first = TitleKeys::first(entropy.secret());
        let old = first.encrypt(&"old", &1, &mut entropy);
        let renewal = first.renew(&[stays.public_keys()], &mut entropy);
        let second = first.after(&renewal, &stays).unwrap();
        assert_eq!(first.after(&renewal, &removed), None);
        assert_eq!(first.decrypt::<String>(&second.encrypt(&"new", &2, &mut entropy), &2), None);
        let invited = second.for_invitation().after(&renewal, &newcomer).unwrap();
        assert_eq!(invited.decrypt::<String>(&old, &1).unwrap(), "old");
        assert_eq!(invited.decrypt::<String>(&old, &2), None, "the title of another picture");
    }

    #[test]
    fn names_are_ordered_as_people_count() {
        let sorted = ["a.png", "Éclair", "egg", "IMG_2.jpg", "img_009.jpg", "IMG_10.jpg", "IMG_10b.jpg", "Zoo"];
        assert!(sorted.is_sorted_by_key(|name| name_order(name)));
    }

    #[test]
    fn the_cluster_cannot_install_a_key() {
        let mut entropy = Entropy::new([1; 32]);
        let member = Identity::new(entropy.secret());
        let forged = TitleKeys::first(entropy.secret()).renew(&[member.public_keys()], &mut entropy);
        assert_eq!(TitleKeys::first(entropy.secret()).after(&forged, &member), None);
    }
}
