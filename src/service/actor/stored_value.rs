//! The stored bytes of a timer's message, a stored message, and an answer that is kept for an idempotency key. A later
//! version of the program may have to read each of them.
//!
//! The compact encoding stores only the position of a variant or field. A later program that has inserted a variant
//! would silently read another value. So compact bytes get a tail: a self-describing copy or, if that is too large or
//! impossible, a *record*. A record is a hash of the value and of the names at its positions, with which a changed type
//! is at least detected.
//!
//! ```text
//!   [compact] [self-describing] [its length 4] [hash of the timer's id and all earlier bytes 8]
//!   [compact] [record 8] [its length 4, with its highest bit set] [the same hash]
//! ```
//!
//! Version 0.2 writes and reads only the first part.

use super::wire::{hash, mix};
use nodewright::machine::{decode_whole, encode_whole, hash_positions};
use nodewright::{Encoding, EncodingError};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A larger copy is left out, so that a message which fits the limits by itself still does.
const COPY_BYTES_MAX: usize = 64 << 10;
/// Each call with a key keeps an answer, so larger copies would use up the budget of stored bytes.
const ANSWER_COPY_BYTES_MAX: usize = 256;
/// The flag in the length that tells a record from a copy.
const IS_RECORD: u32 = 1 << 31;
/// Used in place of a timer's id for a stored message, which gets its id only after it is encoded.
pub(super) const STORED_MESSAGE: u128 = 0;
const KEPT_ANSWER: u128 = 1;

/// The tail of compact bytes.
enum Names<'a> {
    Copy(&'a [u8]),
    Record(&'a [u8]),
    Unknown,
}

/// Encodes the message of the timer `id`.
pub(super) fn encode<M: Serialize + DeserializeOwned + 'static>(
    encoding: Encoding,
    id: u128,
    message: &M,
) -> Result<Vec<u8>, EncodingError> {
    if encoding != Encoding::Compact {
        return encode_whole(message).map(widened);
    }
    Ok(with_names(encoding.to_bytes(message)?, id, message, COPY_BYTES_MAX))
}

/// Turns the message of the timer `id` into the body of a stored message. Only the hash in a compact tail differs.
pub(super) fn as_stored_message(id: u128, bytes: &[u8]) -> Vec<u8> {
    match bytes.split_last_chunk() {
        Some((checked, hash)) if *hash == check(id, checked) => [checked, &check(STORED_MESSAGE, checked)].concat(),
        _ => bytes.into(),
    }
}

/// Encodes a small CBOR integer in two bytes. A single byte would also be a complete compact value, usually a different
/// one, so the two encodings could not be told apart.
fn widened(described: Vec<u8>) -> Vec<u8> {
    match described[..] {
        [number @ (0..0x18 | 0x20..0x38)] => vec![number & 0x20 | 0x18, number & 0x1f],
        _ => described,
    }
}

/// Adds the names to the compact bytes of an answer that is kept for an idempotency key.
pub(super) fn kept_answer<T: Serialize + DeserializeOwned>(compact: &[u8], answer: &T) -> Vec<u8> {
    with_names(compact.into(), KEPT_ANSWER, answer, ANSWER_COPY_BYTES_MAX)
}

fn with_names<M: Serialize + DeserializeOwned>(mut bytes: Vec<u8>, id: u128, value: &M, copy_max: usize) -> Vec<u8> {
    let copy = (bytes.len() <= copy_max).then(|| encode_whole(value).ok()).flatten();
    let copy = copy.filter(|copy| copy.len() <= copy_max).map(|copy| (copy, 0));
    let record = || record_of::<M>(&bytes).map(|it| (it, IS_RECORD));
    // The tail is written even if it is empty. Otherwise the end of a user's value could be mistaken for one.
    let (names, flag) = copy.or_else(record).unwrap_or_default();
    bytes.extend_from_slice(&names);
    bytes.extend((names.len() as u32 | flag).to_le_bytes());
    bytes.extend(check(id, &bytes));
    bytes
}

/// Decodes the message of the timer `id`, by its names if it has them.
pub(super) fn decode<M: Serialize + DeserializeOwned + 'static>(
    encoding: Encoding,
    id: u128,
    bytes: &[u8],
) -> Result<M, EncodingError> {
    if encoding != Encoding::Compact {
        return decode_whole(bytes);
    }
    match split(id, bytes) {
        (_, Names::Copy(copy)) => decode_whole(copy),
        (compact, Names::Record(record)) => by_order(compact, record),
        (compact, Names::Unknown) => of_other_encoding(compact).map_or_else(|| encoding.from_bytes(compact), Ok),
    }
}

/// Returns the compact bytes that this program would give a [kept answer](kept_answer).
pub(super) fn recalled_answer<T: Serialize + DeserializeOwned>(kept: &[u8]) -> Result<Vec<u8>, EncodingError> {
    let again = |answer: T| Encoding::Compact.to_bytes(&answer);
    match split(KEPT_ANSWER, kept) {
        (compact, Names::Copy(copy)) => decode_whole(copy).and_then(again).or_else(|why| {
            // A newer program may have appended a field, which its callers read.
            let known = Encoding::SelfDescribing.from_bytes(copy).and_then(again);
            known.is_ok_and(|known| compact.starts_with(&known)).then(|| compact.into()).ok_or(why)
        }),
        (compact, Names::Record(record)) => by_order::<T>(compact, record).map(|_| compact.into()),
        (compact, Names::Unknown) => of_other_encoding(compact).map_or_else(|| Ok(compact.into()), again),
    }
}

/// As [`recalled_answer`], for a program with the self-describing encoding.
pub(super) fn described_answer<T: Serialize + DeserializeOwned>(kept: &[u8]) -> Result<Vec<u8>, EncodingError> {
    let answer: T = match split(KEPT_ANSWER, kept) {
        (_, Names::Copy(copy)) => decode_whole(copy)?,
        (compact, Names::Record(record)) => by_order(compact, record)?,
        (_, Names::Unknown) => return Ok(kept.into()),
    };
    Encoding::SelfDescribing.to_bytes(&answer)
}

/// Decodes bytes without a tail if a program with the self-describing encoding has written them. Returns `None` if they
/// may be the compact bytes of version 0.2.
fn of_other_encoding<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let is_compact = postcard::take_from_bytes::<T>(bytes).is_ok_and(|(_, rest)| rest.is_empty());
    let value = (!is_compact).then(|| decode_whole(bytes).ok())??;
    // The first compact byte may by chance be a complete CBOR item, so the lengths must match too.
    [encode_whole(&value).map(widened), Encoding::SelfDescribing.to_bytes(&value)]
        .into_iter()
        .any(|again| again.is_ok_and(|again| again.len() == bytes.len()))
        .then_some(value)
}

/// Decodes compact bytes, if the result is the value that was stored.
fn by_order<T: Serialize + DeserializeOwned>(compact: &[u8], record: &[u8]) -> Result<T, EncodingError> {
    let why = "it was stored from a type with other fields or variants, or would be decoded to another value";
    let is_stored = |it: &Reading<T>| [it.exact, it.loose].iter().any(|hash| hash.to_le_bytes() == record);
    Reading::of(compact).filter(is_stored).map(|it| it.value).ok_or_else(|| EncodingError::Decode(why.into()))
}

fn record_of<T: Serialize + DeserializeOwned>(compact: &[u8]) -> Option<Vec<u8>> {
    let reading = Reading::<T>::of(compact)?;
    Some(if reading.is_steady { reading.exact } else { reading.loose }.to_le_bytes().into())
}

/// What a type makes of compact bytes.
struct Reading<T> {
    value: T,
    /// Hashes the value's positions, the length of its bytes, and how many bytes the type has left unread.
    loose: u64,
    /// Also hashes the value's bytes.
    exact: u64,
    /// False if each encoding gives other bytes, as with a field that is encrypted with a fresh nonce.
    is_steady: bool,
}

impl<T: Serialize + DeserializeOwned> Reading<T> {
    fn of(compact: &[u8]) -> Option<Self> {
        let (value, rest) = postcard::take_from_bytes(compact).ok()?;
        let again = postcard::to_vec(&value).ok()?;
        let loose = mix(mix(hash_positions(&value).ok()? ^ rest.len() as u64) ^ again.len() as u64);
        let content = hash_in_any_order(&again);
        Some(Reading { value, loose, exact: mix(loose ^ content), is_steady: content == hash_in_any_order(compact) })
    }
}

/// A hash that ignores the order of the bytes. A hash map has another order after each decoding, even if it is
/// serialised as a list or a text.
fn hash_in_any_order(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |sum, byte| sum.wrapping_add(mix(u64::from(*byte) + 1)))
}

/// Returns the self-describing copy of compact bytes. It may be empty.
pub(super) fn copy(id: u128, bytes: &[u8]) -> &[u8] {
    if let (_, Names::Copy(copy)) = split(id, bytes) { copy } else { &[] }
}

/// Returns the compact bytes, and what their tail says.
fn split(id: u128, bytes: &[u8]) -> (&[u8], Names<'_>) {
    let with_tail = || {
        let (checked, _) = bytes.split_last_chunk().filter(|(checked, stored)| **stored == check(id, checked))?;
        let (both, length) = checked.split_last_chunk()?;
        let length = u32::from_le_bytes(*length);
        let (compact, names) = both.split_at_checked(both.len().checked_sub((length & !IS_RECORD) as usize)?)?;
        Some(match length {
            0 => (compact, Names::Unknown),
            1..IS_RECORD => (compact, Names::Copy(names)),
            IS_RECORD.. => (compact, Names::Record(names)),
        })
    };
    with_tail().unwrap_or((bytes, Names::Unknown))
}

fn check(id: u128, bytes: &[u8]) -> [u8; 8] {
    mix(hash(bytes) ^ id as u64).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    type Alarm = Result<u8, u8>;

    #[test]
    fn the_bytes_are_pinned_and_version_0_2_reads_and_writes_their_start() {
        let bytes = encode::<Alarm>(Encoding::Compact, 7, &Err(5)).expect("bytes");
        assert_eq!(
            bytes,
            [&b"\x01\x05\xb8\x01\x63Err\x05\x07\0\0\0"[..], &0xe4ae_12cf_9cd8_81ef_u64.to_le_bytes()].concat()
        );
        assert_eq!(postcard::from_bytes(&bytes), Ok(Err::<u8, u8>(5)));
        assert_eq!(
            [&bytes[..], &bytes[..2]].map(|bytes| decode::<Alarm>(Encoding::Compact, 7, bytes).ok()),
            [Some(Err(5)); 2]
        );
    }

    #[test]
    fn a_kept_answer_keeps_its_meaning_or_is_refused() {
        #[derive(Serialize, serde::Deserialize)]
        enum Swapped {
            Err(u8),
            Ok(u8),
        }
        #[derive(Serialize, serde::Deserialize)]
        struct Old {
            paid: u8,
        }
        #[derive(Serialize, serde::Deserialize)]
        struct New {
            paid: u8,
            fee: u8,
        }
        let kept = kept_answer::<Alarm>(&[1, 5], &Err(5));
        assert_eq!(recalled_answer::<Alarm>(&kept), Ok(vec![1, 5]));
        assert_eq!(recalled_answer::<Swapped>(&kept), Ok(vec![0, 5]));
        assert!(recalled_answer::<Option<u8>>(&kept).is_err());
        assert_eq!(recalled_answer::<Swapped>(&[1, 5]), Ok(vec![1, 5]), "version 0.2 keeps no names");
        assert_eq!(recalled_answer::<Old>(&kept_answer(&[7, 1], &New { paid: 7, fee: 1 })), Ok(vec![7, 1]));
    }

    #[test]
    fn a_value_without_a_copy_is_refused_by_a_type_with_another_order() {
        #[derive(Serialize, serde::Deserialize)]
        enum Swapped<T> {
            Err(T),
            Ok(T),
        }
        #[derive(Serialize, serde::Deserialize, Clone, PartialEq)]
        #[serde(from = "Vec<u8>", into = "Vec<u8>")]
        struct Shuffled(std::collections::HashSet<u8>);
        impl From<Vec<u8>> for Shuffled {
            fn from(list: Vec<u8>) -> Self {
                Shuffled(list.into_iter().collect())
            }
        }
        impl From<Shuffled> for Vec<u8> {
            fn from(set: Shuffled) -> Self {
                set.0.into_iter().collect()
            }
        }
        fn check<T: Serialize + DeserializeOwned + PartialEq + 'static>(content: T) {
            let value = Ok::<T, T>(content);
            let timer = encode(Encoding::Compact, 7, &value).expect("bytes");
            assert!(decode::<Result<T, T>>(Encoding::Compact, 7, &timer).is_ok_and(|it| it == value));
            assert!(decode::<Swapped<T>>(Encoding::Compact, 7, &timer).is_err());
            let compact = Encoding::Compact.to_bytes(&value).expect("bytes");
            let kept = kept_answer(&compact, &value);
            assert_eq!(kept.len(), compact.len() + 20);
            assert_eq!(recalled_answer::<Result<T, T>>(&kept), Ok(compact));
            assert!(recalled_answer::<Swapped<T>>(&kept).is_err());
        }
        check(vec![Some(Ok::<u8, u8>(1)); 20_000]);
        check(Some(None::<u8>));
        for _ in 0..20 {
            check((Some(None::<u8>), Shuffled([1, 2].into())));
        }
    }

    #[test]
    fn a_value_without_a_copy_is_refused_by_a_type_that_skips_a_field() {
        #[derive(Serialize, serde::Deserialize)]
        struct Old(String, u8, u8);
        #[derive(Serialize, serde::Deserialize)]
        struct New(String, #[serde(skip_deserializing)] u8, u8);
        let old = Old("x".repeat(300), 7, 5);
        let kept = kept_answer(&Encoding::Compact.to_bytes(&old).expect("bytes"), &old);
        assert!(recalled_answer::<Old>(&kept).is_ok() && recalled_answer::<New>(&kept).is_err());
        // The skipped number is taken for the length of the list, which then reaches the end.
        #[derive(Serialize, serde::Deserialize)]
        struct Listed(String, #[serde(skip_deserializing)] u8, Vec<u8>);
        let old = ("x".repeat(300), 2_u8, vec![7_u8]);
        assert!(
            recalled_answer::<Listed>(&kept_answer(&Encoding::Compact.to_bytes(&old).expect("bytes"), &old)).is_err()
        );
    }

    #[test]
    fn a_value_without_a_copy_is_refused_by_a_type_that_masks_its_flags() {
        #[derive(Serialize, serde::Deserialize, PartialEq)]
        #[serde(from = "u8")]
        struct Masked(u8);
        impl From<u8> for Masked {
            fn from(flags: u8) -> Self {
                Masked(flags & 0b11)
            }
        }
        for (flags, is_whole) in [(0b011_u8, true), (0b111, false)] {
            let value = ("x".repeat(COPY_BYTES_MAX), flags);
            let timer = encode(Encoding::Compact, 7, &value).expect("bytes");
            assert_eq!(decode::<(String, Masked)>(Encoding::Compact, 7, &timer).is_ok(), is_whole);
            let kept = kept_answer(&Encoding::Compact.to_bytes(&value).expect("bytes"), &value);
            assert_eq!(recalled_answer::<(String, Masked)>(&kept).is_ok(), is_whole);
        }
    }

    #[test]
    fn a_kept_answer_outlives_a_change_to_the_self_describing_encoding() {
        for answer in [(5_i64, String::new()), (5, "x".repeat(300))] {
            let kept = kept_answer(&Encoding::Compact.to_bytes(&answer).expect("bytes"), &answer);
            assert_eq!(described_answer::<(i64, String)>(&kept), Encoding::SelfDescribing.to_bytes(&answer));
        }
    }

    #[test]
    fn a_value_with_a_fresh_nonce_needs_only_its_positions_and_its_length() {
        #[derive(serde::Deserialize)]
        #[serde(from = "(u8, u8)")]
        struct Sealed(u8);
        impl From<(u8, u8)> for Sealed {
            fn from((nonce, sealed): (u8, u8)) -> Self {
                Sealed(sealed ^ nonce)
            }
        }
        impl Serialize for Sealed {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                static NONCE: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(0);
                let nonce = NONCE.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                (nonce, self.0 ^ nonce).serialize(serializer)
            }
        }
        let value = ("x".repeat(COPY_BYTES_MAX), Sealed(0x80));
        let timer = encode(Encoding::Compact, 7, &value).expect("bytes");
        assert_eq!(decode::<(String, Sealed)>(Encoding::Compact, 7, &timer).map(|it| it.1.0), Ok(0x80));
    }

    #[test]
    fn bytes_of_the_other_encoding_keep_their_meaning() {
        let timer = encode(Encoding::SelfDescribing, 7, &100_u64).expect("bytes");
        assert_eq!(decode::<u64>(Encoding::Compact, 7, &timer), Ok(100));
        for number in -300..300_i64 {
            let timer = encode(Encoding::SelfDescribing, 7, &number).expect("bytes");
            assert_eq!(
                [Encoding::Compact, Encoding::SelfDescribing].map(|it| decode(it, 7, &timer)),
                [Ok(number), Ok(number)]
            );
        }
        let kept = Encoding::SelfDescribing.to_bytes(&500_u64).expect("bytes");
        assert_eq!(recalled_answer::<u64>(&kept), Encoding::Compact.to_bytes(&500_u64));
        assert_eq!(decode::<i64>(Encoding::Compact, 7, &[5, 0]), Ok(-3), "version 0.2, with an appended field");
    }

    #[test]
    fn the_record_is_pinned() {
        assert_eq!(record_of::<Alarm>(&[1, 5]), Some(vec![226, 174, 1, 210, 0, 246, 194, 90]));
    }

    #[test]
    fn a_type_with_other_names_refuses_the_message() {
        let bytes = encode::<Alarm>(Encoding::Compact, 7, &Err(5)).expect("bytes");
        assert_eq!(postcard::from_bytes(&bytes), Ok(Some(5_u8)));
        assert!(decode::<Option<u8>>(Encoding::Compact, 7, &bytes).is_err());
    }
}
