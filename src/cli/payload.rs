//! Test payloads for broadcasts. Each contains its origin, a sequence number and a checksum.
//!
//! `[node u64][incarnation_number u64][n u64][filling][crc32c u32]`, little endian.

use crate::base::id::{Incarnation, NodeId};
use crate::node::MESSAGE_BYTES_MAX;

/// Bytes of the smallest payload.
pub const BYTES_MIN: usize = 28;

/// Returns why `--size` is not the size of a message.
pub fn check_size(size: usize) -> Result<(), String> {
    match size {
        ..BYTES_MIN => Err(format!("--size {size}: a message needs at least {BYTES_MIN} bytes")),
        BYTES_MIN..=MESSAGE_BYTES_MAX => Ok(()),
        _ => Err(format!("--size {size}: a message has at most {MESSAGE_BYTES_MAX} bytes")),
    }
}

/// The `n`th payload of `incarnation`, `size` bytes long (at least [`BYTES_MIN`]).
pub fn write(incarnation: Incarnation, n: u64, size: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(size.max(BYTES_MIN));
    out.extend_from_slice(&incarnation.node.0.to_le_bytes());
    out.extend_from_slice(&incarnation.number.0.to_le_bytes());
    out.extend_from_slice(&n.to_le_bytes());
    while out.len() + 4 < size {
        out.push(out.len() as u8 ^ n as u8);
    }
    let crc = crc32c::crc32c(&out);
    out.extend_from_slice(&crc.to_le_bytes());
    out
}

/// Returns the origin and sequence number of a payload, or `None` if the payload is damaged.
pub fn read(bytes: &[u8]) -> Option<(Incarnation, u64)> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
        return None;
    }
    let (node, rest) = body.split_first_chunk::<8>()?;
    let (incarnation_number, rest) = rest.split_first_chunk::<8>()?;
    let (n, _) = rest.split_first_chunk::<8>()?;
    let incarnation = Incarnation::new(NodeId(u64::from_le_bytes(*node)), u64::from_le_bytes(*incarnation_number));
    Some((incarnation, u64::from_le_bytes(*n)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_knows_itself_and_its_damage() {
        let incarnation = Incarnation::new(NodeId(5), 1_700_000_000_000);
        for size in [0, BYTES_MIN, 64, 1000] {
            let bytes = write(incarnation, 42, size);
            assert_eq!(bytes.len(), size.max(BYTES_MIN));
            assert_eq!(read(&bytes), Some((incarnation, 42)));
            for bit in 0..bytes.len() * 8 {
                let mut flipped = bytes.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(read(&flipped), None, "bit {bit}");
            }
            assert_eq!(read(&bytes[1..]), None);
        }
    }
}
