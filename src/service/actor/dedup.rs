//! Recognises calls that one shard has handled before, and returns their stored answers.
//!
//! A call is recognised by its idempotency key or, after a move, by its sender and number. The receipt of a key has a
//! *fingerprint* of the message, so that another message with the same key is not mistaken for a retry.

use super::definition::Actor;
use super::encoding::decode_exactly;
use super::holds::ScopedKey;
use super::ledger::{KEY_LIFE_MS, RECORD_BYTES, Receipt, ShardRecords};
use super::stored_value::{described_answer, recalled_answer};
use super::wire::{Outcome, RequestHead, hash, mix};
use nodewright::Encoding;
use nodewright::component::{Time, panic_text};
use nodewright::error::texts::ACTOR_KEY_REUSED;
use nodewright::id::Incarnation;
use nodewright::machine::{decode_whole, earlier_fingerprints, encode_whole};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

const UNCOMPARABLE: &str = "a request with this idempotency key is done, but it cannot be compared with this one, because \
    the message is written differently each time, as with a fresh nonce: ask the actor for its state, and encrypt such a \
    field once, before the first attempt";
const VALUE_BITS: u64 = u32::MAX as u64;
/// Trying the fingerprints of earlier versions of a type hashes the message many times. The search ends after so many
/// bytes.
const SEARCH_BYTES: usize = 16 << 20;

/// The receipts of one shard.
#[derive(Default)]
pub(super) struct Dedup {
    /// The receipts of former owners. A sender never repeats a call within an epoch, so this owner adds none.
    senders: BTreeMap<Incarnation, (u64, BTreeMap<u64, Receipt>)>,
    keyed: BTreeMap<ScopedKey, (Time, Receipt)>,
    keyed_bytes: u64,
}

impl Dedup {
    pub(super) fn of(handover: ShardRecords, now: Time) -> Self {
        let mut dedup = Dedup { senders: handover.senders, ..Dedup::default() };
        handover.keyed.into_iter().for_each(|(key, (_, receipt))| dedup.keep(key, receipt, now));
        dedup
    }

    pub(super) fn keyed_bytes(&self) -> u64 {
        self.keyed_bytes
    }

    /// Returns the outcome of a call that must not run again.
    pub(super) fn recall<A: Actor>(
        &self,
        sender: Incarnation,
        head: &RequestHead,
        key: &str,
        message: &[u8],
    ) -> Option<Outcome> {
        let about = hash(key.as_bytes());
        if let Some((_, receipt)) = head.idempotency_key.and_then(|id| self.keyed.get(&(about, id))) {
            return Some(match fingerprint_fits::<A>(receipt.about, message) {
                true => recalled::<A>(receipt, message),
                false if is_unsteady::<A>(message) => Outcome::Failed(UNCOMPARABLE.into()),
                // A retry whose type has changed looks like another message, so this must not be reported as "not done".
                false => Outcome::Failed(ACTOR_KEY_REUSED.into()),
            });
        }
        let (_, receipts) = self.senders.get(&sender).filter(|_| head.is_repeat)?;
        let (number, receipt) = receipts.range(head.ticket.number..).find(|(_, receipt)| receipt.about == about)?;
        Some(match *number == head.ticket.number {
            true => Outcome::Done(receipt.answer.clone()),
            false => Outcome::Refused("the actor has moved, and has handled a later message since".into()),
        })
    }

    /// Remembers the answer to a call with a new idempotency key.
    pub(super) fn keep(&mut self, key: ScopedKey, receipt: Receipt, now: Time) {
        self.keyed_bytes += RECORD_BYTES + receipt.answer.len() as u64;
        let before = self.keyed.insert(key, (now, receipt));
        debug_assert!(before.is_none(), "a known key runs no handler");
    }

    /// Restarts the lifetime of a key at `from`, and returns its receipt.
    pub(super) fn renew(&mut self, key: ScopedKey, from: Time) -> Option<Receipt> {
        let (at, receipt) = self.keyed.get_mut(&key)?;
        *at = from.max(*at);
        Some(receipt.clone())
    }

    /// Lists the keys whose lifetime is over. The caller must still check whether the ledger holds them.
    pub(super) fn old_keys(&self, now: Time) -> impl Iterator<Item = ScopedKey> {
        self.keyed.iter().filter(move |(_, (at, _))| is_old(*at, now)).map(|(key, _)| *key)
    }

    /// Drops a key, unless it was renewed after [`Dedup::old_keys`] listed it at `listed_at`.
    pub(super) fn expire(&mut self, key: ScopedKey, listed_at: Time) {
        for (_, (_, receipt)) in self.keyed.extract_if(key..=key, |_, (at, _)| is_old(*at, listed_at)) {
            self.keyed_bytes -= RECORD_BYTES + receipt.answer.len() as u64;
        }
    }
}

/// Returns the fingerprint of a message. Fingerprints are stored, so this function must never change.
///
/// The low half hashes the value, because two equal hash maps can have different bytes. The high half hashes the bytes,
/// because a later program may decode the same bytes to a value with more fields. A match of either half counts.
pub(super) fn fingerprint_of(bytes: &[u8], value: &impl serde::Serialize) -> u64 {
    let of_bytes = hash(bytes);
    let of_value = nodewright::machine::fingerprint(value).map_or(of_bytes, mix);
    (of_bytes & !VALUE_BITS) | (of_value & VALUE_BITS)
}

/// Returns whether a stored fingerprint is that of the message `bytes`.
pub(super) fn fingerprint_fits<A: Actor>(fingerprint: u64, bytes: &[u8]) -> bool {
    let has_equal_value = || {
        // If the message has a field that this program does not know, the two messages may differ in just that field.
        let Ok(value) = decode_exactly::<A>(bytes) else { return false };
        let has_value = |other: u64| (fingerprint ^ other) & VALUE_BITS == 0;
        // The first attempt may have come before a deployment that has added fields to the message.
        has_value(fingerprint_of(bytes, &value))
            || earlier_fingerprints(&value).take(SEARCH_BYTES / bytes.len().max(1)).map(mix).any(has_value)
    };
    (fingerprint ^ hash(bytes)) & !VALUE_BITS == 0
        || catch_unwind(AssertUnwindSafe(has_equal_value)).unwrap_or(false)
        || is_of_level_2::<A>(fingerprint, bytes)
}

/// Returns a stored answer in this program's encoding. Another version of the program may have stored it.
fn recalled<A: Actor>(Receipt { about, answer: kept }: &Receipt, message: &[u8]) -> Outcome {
    let recall = || match A::ENCODING {
        // The first attempt was self-describing, so its answer is too. The bytes alone could not show that: a small
        // number is valid in both encodings, with two meanings.
        Encoding::Compact if is_of_described::<A>(*about, message) && !kept.is_empty() => {
            Encoding::Compact.to_bytes(&decode_whole::<A::Answer>(kept)?)
        }
        Encoding::Compact => recalled_answer::<A::Answer>(kept),
        _ => described_answer::<A::Answer>(kept),
    };
    let why = match catch_unwind(recall) {
        Ok(Ok(answer)) => return Outcome::Done(answer.into()),
        Ok(Err(why)) => why.to_string(),
        Err(panic) => format!("has caused a panic: {}", panic_text(&*panic)),
    };
    Outcome::Failed(format!(
        "the request is done, but the answer that an earlier program has kept {why}. Ask the actor for its state, or run that program"
    ))
}

fn is_old(at: Time, now: Time) -> bool {
    now.since(at) > Duration::from_millis(KEY_LIFE_MS)
}

/// Recognises the keys that a cluster has stored at level 2. No node writes them any more, but a folder of any age may
/// have some, because a key does not expire while the cluster is off.
///
/// Their fingerprint is a sum over the bytes in any order, of a message without [marks](super::encoding).
fn is_of_level_2<A: Actor>(fingerprint: u64, bytes: &[u8]) -> bool {
    let is_sum_of =
        |bytes: &[u8]| fingerprint == bytes.iter().fold(0_u64, |sum, byte| sum.wrapping_add(mix(u64::from(*byte) + 1)));
    let without_marks = || A::ENCODING.to_bytes(&A::ENCODING.from_bytes::<A::Message>(bytes).ok()?).ok();
    is_sum_of(bytes)
        || A::ENCODING == Encoding::SelfDescribing
            && catch_unwind(without_marks).is_ok_and(|plain| plain.is_some_and(|plain| is_sum_of(&plain)))
}

/// Returns whether a stored fingerprint is that of the self-describing form of the compact message `bytes`. The actor
/// has then changed its encoding since the first attempt.
fn is_of_described<A: Actor>(fingerprint: u64, bytes: &[u8]) -> bool {
    let is_of = |bytes: &[u8]| (fingerprint ^ hash(bytes)) & !VALUE_BITS == 0;
    let described = || encode_whole(&decode_exactly::<A>(bytes).ok()?).ok();
    !is_of(bytes) && catch_unwind(AssertUnwindSafe(described)).is_ok_and(|it| it.is_some_and(|it| is_of(&it)))
}

/// Returns whether the message `bytes` gets a different fingerprint each time, as with a fresh nonce.
fn is_unsteady<A: Actor>(bytes: &[u8]) -> bool {
    let differs =
        || decode_exactly::<A>(bytes).is_ok_and(|value| fingerprint_of(bytes, &value) != fingerprint_of(bytes, &value));
    catch_unwind(AssertUnwindSafe(differs)).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::super::ActorContext;
    use super::super::encoding::encode_message;
    use super::*;
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize)]
    struct Spend {
        limit: Option<u8>,
    }

    struct Card;

    impl Actor for Card {
        const NAME: &str = "card";
        type Message = Spend;
        type Answer = ();

        async fn handle(&mut self, _: Spend, _: &mut ActorContext<Self>) {}
    }

    #[test]
    fn a_key_of_level_2_knows_its_message_although_that_has_marks_now() {
        let stored = b"\xa1\x65limit\x00".iter().fold(0_u64, |sum, byte| sum.wrapping_add(mix(u64::from(*byte) + 1)));
        let fits = |limit| fingerprint_fits::<Card>(stored, &encode_message::<Card>(&Spend { limit }).expect("bytes"));
        assert_eq!([Some(0), Some(1), None].map(fits), [true, false, false]);
    }
}
