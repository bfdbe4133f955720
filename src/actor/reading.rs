//! Reads the stored states of durable actors from the log. No actor starts for that.

use super::definition::Actor;
use super::placement::shard_of;
use super::registry::Registry;
use super::wire::hash;
use nodewright::machine::{Consistency, Read, decode_whole};
use nodewright::{Bytes, CallError};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum number of keys in one page. The log's thread collects them.
const PAGE_KEYS_MAX: usize = 1000;

/// A call whose answer is a value from the ledger, or a refusal.
pub(super) type Reading<A, T> = Read<Registry<A>, Result<T, CallError>>;

pub(super) fn keys<A: Actor>(prefix: &str, after: Option<&str>, limit: usize) -> Reading<A, Vec<String>> {
    let (prefix, after) = (prefix.to_owned(), after.unwrap_or_default().to_owned());
    reading(move |registry| match limit {
        1..=PAGE_KEYS_MAX => Ok(registry.ledger().keys(&prefix, &after, limit)),
        // A page that is cut in silence would look like the last one.
        _ => Err(CallError::Refused(format!("the limit is {limit}: choose 1 to {PAGE_KEYS_MAX} keys for a page"))),
    })
}

pub(super) fn state<A: Actor>(key: &str) -> Reading<A, Option<Bytes>> {
    let key = key.to_owned();
    reading(move |registry| {
        let shard = shard_of(hash(key.as_bytes()), registry.placement().places().len());
        Ok(shard.and_then(|shard| registry.ledger().state(shard, &key)))
    })
}

pub(super) fn decoded_state<A: Serialize + DeserializeOwned>(bytes: Option<Bytes>) -> Result<Option<A>, CallError> {
    let unreadable =
        |why| CallError::Refused(format!("the stored state {why}: read it with the program that stored it"));
    bytes.map(|bytes| decode_whole(&bytes).map_err(unreadable)).transpose()
}

fn reading<A: Actor, T>(read: impl FnOnce(&Registry<A>) -> Result<T, CallError> + Send + 'static) -> Reading<A, T> {
    Read::new(Consistency::Linearizable, move |registry: &Registry<A>| {
        let placement = registry.placement();
        // An empty answer would hide the actors that live in the memory of their hosts.
        if !placement.is_durable() && !placement.places().is_empty() {
            return Err(CallError::Refused(format!("the actors '{}' are not durable: ask them instead", A::NAME)));
        }
        read(registry)
    })
}
