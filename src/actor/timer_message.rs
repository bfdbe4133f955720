//! The stored bytes of a durable timer's message, and of a stored message. Either may outlive the program that has set it.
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

/// Encodes the message of the timer `id`.
pub(super) fn encode<M: Serialize + DeserializeOwned + 'static>(
    encoding: Encoding,
    id: u128,
    message: &M,
) -> Result<Vec<u8>, EncodingError> {
    if encoding != Encoding::Compact {
        return encode_whole(message);
    }
    let mut bytes = encoding.to_bytes(message)?;
    if bytes.len() + TAIL_BYTES + COPY_BYTES_MAX > BODY_BYTES_MAX {
        return Ok(bytes);
    }
    // Some types have only a compact form. They get a tail too, so that a user's bytes are never taken for one.
    let copy = encode_whole(message).ok().filter(|copy| copy.len() <= COPY_BYTES_MAX).unwrap_or_default();
    bytes.extend_from_slice(&copy);
    bytes.extend((copy.len() as u32).to_le_bytes());
    bytes.extend(check(id, &bytes));
    Ok(bytes)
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
    fn a_type_with_other_names_refuses_the_message() {
        let bytes = encode::<Alarm>(Encoding::Compact, 7, &Err(5)).expect("bytes");
        assert_eq!(postcard::from_bytes(&bytes), Ok(Some(5_u8)));
        assert!(decode::<Option<u8>>(Encoding::Compact, 7, &bytes).is_err());
    }
}
