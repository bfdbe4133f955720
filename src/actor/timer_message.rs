//! The stored bytes of a durable timer's message, of a stored message and of a kept answer. Each may outlive its program.
//!
//! Compact bytes only number the variants, so a later program with one more variant could read another message. They
//! get a second copy with names:
//!
//! ```text
//!   [compact] [self-describing] [its length 4] [hash of the timer's id and all earlier bytes 8]
//! ```
//!
//! Version 0.2 writes and reads only the first part.

use super::wire::{BODY_BYTES_MAX, hash, mix};
use nodewright::machine::{decode_whole, encode_whole};
use nodewright::{Encoding, EncodingError};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A larger copy is left out, so that a message which fits the limits by itself still does.
const COPY_BYTES_MAX: usize = 64 << 10;
const TAIL_BYTES: usize = 12;
/// Stands for the id of a stored message, which gets its own only after it is encoded.
pub(super) const STORED_MESSAGE: u128 = 0;
const KEPT_ANSWER: u128 = 1;

/// Encodes the message of the timer `id`.
pub(super) fn encode<M: Serialize + DeserializeOwned + 'static>(
    encoding: Encoding,
    id: u128,
    message: &M,
) -> Result<Vec<u8>, EncodingError> {
    if encoding != Encoding::Compact {
        return encode_whole(message);
    }
    Ok(with_copy(encoding.to_bytes(message)?, id, message))
}

fn with_copy<M: Serialize + DeserializeOwned>(mut bytes: Vec<u8>, id: u128, message: &M) -> Vec<u8> {
    if bytes.len() + TAIL_BYTES + COPY_BYTES_MAX > BODY_BYTES_MAX {
        return bytes;
    }
    // Some types have only a compact form. They get a tail too, so that a user's bytes are never taken for one.
    let copy = encode_whole(message).ok().filter(|copy| copy.len() <= COPY_BYTES_MAX).unwrap_or_default();
    bytes.extend_from_slice(&copy);
    bytes.extend((copy.len() as u32).to_le_bytes());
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
    match split(id, bytes).unwrap_or((bytes, &[])) {
        (compact, []) => encoding.from_bytes(compact),
        (_, copy) => decode_whole(copy),
    }
}

/// Adds a copy to the compact bytes of an answer that is kept for an idempotency key.
pub(super) fn kept_answer<T: Serialize + DeserializeOwned>(compact: &[u8], answer: &T) -> Vec<u8> {
    with_copy(compact.into(), KEPT_ANSWER, answer)
}

/// Returns the compact bytes that this program would give a [kept answer](kept_answer). The error is the cause.
pub(super) fn recalled_answer<T: Serialize + DeserializeOwned>(kept: &[u8]) -> Result<Vec<u8>, EncodingError> {
    let (compact, copy) = split(KEPT_ANSWER, kept).unwrap_or((kept, &[]));
    if copy.is_empty() {
        return Ok(compact.into());
    }
    let again = |answer: T| Encoding::Compact.to_bytes(&answer);
    decode_whole(copy).and_then(again).or_else(|why| {
        // A newer program may have appended a field, which its callers read.
        let known = Encoding::SelfDescribing.from_bytes(copy).and_then(again);
        known.is_ok_and(|known| compact.starts_with(&known)).then(|| compact.into()).ok_or(why)
    })
}

/// Returns the self-describing copy of compact bytes. It may be empty.
pub(super) fn copy(id: u128, bytes: &[u8]) -> &[u8] {
    split(id, bytes).unwrap_or_default().1
}

/// Returns the compact bytes and their copy; `None` if there is no tail.
fn split(id: u128, bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (checked, _) = bytes.split_last_chunk().filter(|(checked, stored)| **stored == check(id, checked))?;
    let (both, length) = checked.split_last_chunk()?;
    both.split_at_checked(both.len().checked_sub(u32::from_le_bytes(*length) as usize)?)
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
    fn a_type_with_other_names_refuses_the_message() {
        let bytes = encode::<Alarm>(Encoding::Compact, 7, &Err(5)).expect("bytes");
        assert_eq!(postcard::from_bytes(&bytes), Ok(Some(5_u8)));
        assert!(decode::<Option<u8>>(Encoding::Compact, 7, &bytes).is_err());
    }
}
