//! Lets the receiver of a compact message notice that the sender's type is not its own.
//!
//! Compact bytes have no field names. If a type gains, loses or reorders a field during a deployment, the bytes often
//! still decode, but as another value. So the sender appends a hash of the names and positions in its value, and the
//! receiver compares that with the hash of the value that it has decoded.
//!
//! ```text
//! value...  hash:u32  marker:u32      little endian; marker = hash ^ the value's length ^ MAGIC
//! ```
//!
//! Version 0.3.0 ignores bytes after a value, and sends none. Its messages can stay in a replicated log, so the marker
//! tells whether a hash is there.

use crate::base::encoding::hash_positions;
use serde::Serialize;

/// Larger than any length, so that a value that ends in zeros has no valid marker.
const MAGIC: u32 = u32::from_le_bytes(*b"type");

fn hash_of<T: Serialize>(value: &T) -> Option<u32> {
    hash_positions(value).ok().map(|hash| hash as u32)
}

fn marker(hash: u32, encoded: &[u8]) -> u32 {
    hash ^ encoded.len() as u32 ^ MAGIC
}

/// Appends the hash of `value` to its compact bytes. Returns `None` if the value's `Serialize` fails.
pub(super) fn append<T: Serialize>(value: &T, mut encoded: Vec<u8>) -> Option<Vec<u8>> {
    let hash = hash_of(value)?;
    let trailer = [hash, marker(hash, &encoded)];
    encoded.extend(trailer.into_iter().flat_map(u32::to_le_bytes));
    Some(encoded)
}

/// Decodes the value in `body`, and refuses it if the sender's type had other fields or variants.
pub(super) fn decode<T: Serialize>(body: &[u8], decode: fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let Some((encoded, hash)) = split(body) else { return decode(body) };
    decode(encoded).and_then(|value| match hash_of(&value) == Some(hash) {
        true => Ok(value),
        false => Err("the sender's type has other fields or variants, or other names for them; raise `VERSION` when \
                      a compact type changes, or use `Encoding::SelfDescribing`"
            .into()),
    })
}

fn split(body: &[u8]) -> Option<(&[u8], u32)> {
    let (rest, last) = body.split_last_chunk()?;
    let (encoded, hash) = rest.split_last_chunk()?;
    let hash = u32::from_le_bytes(*hash);
    (u32::from_le_bytes(*last) == marker(hash, encoded)).then_some((encoded, hash))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::encoding::from_compact;

    #[test]
    fn version_0_3_0_reads_our_bytes_and_we_read_its_bytes() {
        let value = (7_u8, vec![0_u8; 9]);
        let plain = postcard::to_vec(&value).expect("bytes");
        let checked = append(&value, plain.clone()).expect("bytes");
        assert_eq!(from_compact(&checked), Ok(value.clone()));
        assert_eq!(decode(&plain, from_compact), Ok(value.clone()));
        assert_eq!(decode(&checked, from_compact), Ok(value));
    }
}
