//! The header of a log entry. The header identifies the proposal, so that it is applied only once.

use super::level::{put_level, take_level};
use super::mix;
use crate::base::codec::{put_head, take_head};
use crate::base::id::{Incarnation, Kind};
use blake2::{Blake2b512, Digest};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An idempotency key: a request that is repeated with the same key is done once.
///
/// Draw a random number, or derive the key from a text with [`IdempotencyKey::of`](KeyFromText::of).
pub type IdempotencyKey = u128;

/// Provides `IdempotencyKey::of`. It is a trait because [`IdempotencyKey`] is a plain `u128`.
pub trait KeyFromText {
    /// Derives a key from a text that identifies the request, such as the id of a webhook's event.
    ///
    /// The result is stable: every version returns the first 16 bytes of the text's BLAKE2b-512 hash, read as a big-endian
    /// number. These are the first 32 digits that `b2sum` prints. If clients choose the texts, put the client's name in
    /// front, so that one client cannot use the keys of another.
    ///
    /// ```
    /// use nodewright::machine::{IdempotencyKey, KeyFromText};
    ///
    /// assert_eq!(IdempotencyKey::of("evt_123"), 0x0921_abef_c392_52b2_5127_644e_269a_5cc1);
    /// ```
    fn of(text: &str) -> Self;
}

impl KeyFromText for IdempotencyKey {
    fn of(text: &str) -> Self {
        Blake2b512::digest(text)[..16].iter().fold(0, |key, byte| key << 8 | u128::from(*byte))
    }
}

/// An idempotency key, and which request it was made for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(unnameable_types, reason = "appears only in a conversion that users never call")]
pub struct RequestKey {
    pub(super) key: IdempotencyKey,
    /// Hash of the request; `None` only in entries of earlier versions of the program.
    pub(super) request: Option<u64>,
}

impl RequestKey {
    /// The key of this request. A repeated request must have the same bytes: another
    /// request with the same key is refused.
    pub fn new(key: IdempotencyKey, request: &[u8]) -> Self {
        let hash = request.chunks(8).fold(request.len() as u64, |hash, chunk| {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            mix(hash ^ u64::from_le_bytes(word))
        });
        RequestKey { key, request: Some(hash) }
    }
}

/// How an entry stores a key. Earlier versions of the program wrote the first two.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StoredKey {
    None,
    Key(IdempotencyKey),
    Request(IdempotencyKey, u64),
}

impl From<Option<RequestKey>> for StoredKey {
    fn from(key: Option<RequestKey>) -> Self {
        match key {
            None => StoredKey::None,
            Some(RequestKey { key, request: None }) => StoredKey::Key(key),
            Some(RequestKey { key, request: Some(request) }) => StoredKey::Request(key, request),
        }
    }
}

impl From<StoredKey> for Option<RequestKey> {
    fn from(key: StoredKey) -> Self {
        match key {
            StoredKey::None => None,
            StoredKey::Key(key) => Some(RequestKey { key, request: None }),
            StoredKey::Request(key, request) => Some(RequestKey { key, request: Some(request) }),
        }
    }
}

/// Channel of entries without an effect. No state machine has it.
pub(super) const NO_EFFECT: Kind = Kind::of("replicated_log.no_effect");
/// Channel of the entries with which a leader ends a period of idempotency keys. Their number is 0. See
/// [`super::outcomes`].
const PERIOD: Kind = Kind::of("replicated_log.period");

/// An entry's head; the body follows.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct EntryHeader {
    /// The incarnation that proposed the entry.
    pub(super) origin: Incarnation,
    /// The number of the proposal within its origin, counted from 1.
    pub(super) number: u64,
    /// Its idempotency key.
    pub(super) key: StoredKey,
    /// The state machine of a command, or the receiving component of a broadcast.
    pub(super) channel: Kind,
    /// How many messages a broadcast holds; 0 for a command.
    pub(super) messages: u32,
}

impl EntryHeader {
    /// The entry of a leader that says that a period has ended.
    pub(super) fn period(leader: Incarnation) -> Self {
        EntryHeader { origin: leader, number: 0, key: StoredKey::None, channel: PERIOD, messages: 0 }
    }

    /// Whether this is the entry of a leader that says that a period has ended.
    pub(super) fn ends_period(&self) -> bool {
        self.number == 0 && self.channel == PERIOD
    }

    pub(super) fn encode(&self, level: u8, body: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(48 + body.len());
        put_level(&mut out, level);
        put_head(&mut out, self);
        out.extend_from_slice(body);
        out
    }

    /// The head and the body of an entry.
    pub(super) fn decode(entry: &Bytes) -> Option<(EntryHeader, Bytes)> {
        let (_, mark) = take_level(entry);
        let (head, at) = take_head(&entry[mark..])?;
        Some((head, entry.slice(mark + at..)))
    }

    /// Returns the origin and the number of an entry.
    pub(super) fn id_of(entry: &[u8]) -> Option<(Incarnation, u64)> {
        take_head::<EntryHeader>(&entry[take_level(entry).1..]).map(|(head, _)| (head.origin, head.number))
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(log_entry: EntryHeader);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_text_never_changes() {
        assert_eq!(IdempotencyKey::of(""), 0x786a_02f7_4201_5903_c6c6_fd85_2552_d272);
        assert_eq!(IdempotencyKey::of("evt_123"), 0x0921_abef_c392_52b2_5127_644e_269a_5cc1);
        assert_eq!(IdempotencyKey::of("größe"), 0x71da_1f35_b943_9637_1056_183b_71b0_facb);
    }
}
