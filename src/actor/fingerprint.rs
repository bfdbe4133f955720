//! Tells whether a message is the one for which an idempotency key was used. Fingerprints are stored, so they never change.

use super::definition::Actor;
use super::message_marks::{decode_exactly, without_marks};
use super::wire::{hash, mix};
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

/// The only fingerprint that all nodes of level 2 know. It ignores the order of the bytes.
pub(super) fn of_level_2(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |sum, byte| sum.wrapping_add(mix(u64::from(*byte) + 1)))
}

/// Returns whether a fingerprint of either kind is that of the message `bytes`.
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
        || fingerprint == of_level_2(bytes)
        || catch_unwind(AssertUnwindSafe(has_equal_value)).unwrap_or(false)
        || without_marks::<A>(bytes).is_some_and(|plain| fingerprint == of_level_2(&plain))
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
