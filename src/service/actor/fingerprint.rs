//! Tells whether a message is the one for which an idempotency key was used. Fingerprints are stored, so they never change.

use super::definition::Actor;
use super::message_marks::decode_exactly;
use super::wire::{hash, mix};
use nodewright::Encoding;
use nodewright::machine::{earlier_fingerprints, encode_whole};
use std::panic::{AssertUnwindSafe, catch_unwind};

const VALUE_BITS: u64 = u32::MAX as u64;
/// The search for the fingerprint of an earlier type passes over a message many times. It ends after so many bytes.
const SEARCH_BYTES: usize = 16 << 20;

/// One half stands for the value, because equal hash maps have different bytes. The other half stands for the bytes,
/// because a later program may decode them to a value with more fields.
pub(super) fn of(bytes: &[u8], value: &impl serde::Serialize) -> u64 {
    let of_bytes = hash(bytes);
    let of_value = nodewright::machine::fingerprint(value).map_or(of_bytes, mix);
    (of_bytes & !VALUE_BITS) | (of_value & VALUE_BITS)
}

/// Returns whether a stored fingerprint is that of the message `bytes`.
pub(super) fn fits<A: Actor>(fingerprint: u64, bytes: &[u8]) -> bool {
    let has_equal_value = || {
        // A field that this program does not know may be the very difference.
        let Ok(value) = decode_exactly::<A>(bytes) else { return false };
        let has_value = |other: u64| (fingerprint ^ other) & VALUE_BITS == 0;
        // The first attempt may have come before a deployment that has added fields to the message.
        has_value(of(bytes, &value))
            || earlier_fingerprints(&value).take(SEARCH_BYTES / bytes.len().max(1)).map(mix).any(has_value)
    };
    (fingerprint ^ hash(bytes)) & !VALUE_BITS == 0
        || catch_unwind(AssertUnwindSafe(has_equal_value)).unwrap_or(false)
        || is_of_level_2::<A>(fingerprint, bytes)
}

/// Recognises the keys that a cluster has stored at level 2. No node writes them any more, but a folder of any age may
/// have some, because a key does not expire while the cluster is off.
///
/// Their fingerprint is a sum over the bytes in any order, of a message without [marks](super::message_marks).
fn is_of_level_2<A: Actor>(fingerprint: u64, bytes: &[u8]) -> bool {
    let is_sum_of =
        |bytes: &[u8]| fingerprint == bytes.iter().fold(0_u64, |sum, byte| sum.wrapping_add(mix(u64::from(*byte) + 1)));
    let without_marks = || A::ENCODING.to_bytes(&A::ENCODING.from_bytes::<A::Message>(bytes).ok()?).ok();
    is_sum_of(bytes)
        || A::ENCODING == Encoding::SelfDescribing
            && catch_unwind(without_marks).is_ok_and(|plain| plain.is_some_and(|plain| is_sum_of(&plain)))
}

/// Returns whether a fingerprint is of the self-describing form of the compact message `bytes`. Its actor has changed its
/// encoding since.
pub(super) fn is_of_described<A: Actor>(fingerprint: u64, bytes: &[u8]) -> bool {
    let is_of = |bytes: &[u8]| (fingerprint ^ hash(bytes)) & !VALUE_BITS == 0;
    let described = || encode_whole(&decode_exactly::<A>(bytes).ok()?).ok();
    !is_of(bytes) && catch_unwind(AssertUnwindSafe(described)).is_ok_and(|it| it.is_some_and(|it| is_of(&it)))
}

/// Returns whether the message `bytes` has another fingerprint each time.
pub(super) fn is_unsteady<A: Actor>(bytes: &[u8]) -> bool {
    let differs = || decode_exactly::<A>(bytes).is_ok_and(|value| of(bytes, &value) != of(bytes, &value));
    catch_unwind(AssertUnwindSafe(differs)).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::super::{ActorContext, message_marks};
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
        let fits = |limit| fits::<Card>(stored, &message_marks::encode::<Card>(&Spend { limit }).expect("bytes"));
        assert_eq!([Some(0), Some(1), None].map(fits), [true, false, false]);
    }
}
