//! The formats of packs and of their indexes.
//!
//! ```text
//!   pack     [magic 4][length 4][crc32c 4][record] ...    the checksum covers the place, the length and the record
//!   index    [crc32c 4][summaries]
//! ```
//!
//! After damage, a scan searches for the next frame. The checksum covers the frame's position, so the scan never
//! mistakes the content of a stored file, which may itself be a pack, for records.

use super::call::{Head, Label};
use crate::base::codec::put_head;
use crate::service::ring::catalog::ChunkRecord;
use crate::service::ring::decode::whole;
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::PushId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const MAGIC: [u8; 4] = [0xF5, b'P', b'K', 0xA7];
const HEAD_BYTES: usize = 12;

/// Where a record is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) struct Place {
    pub(super) pack: u32,
    pub(super) offset: u32,
    /// The length of the frame.
    pub(super) bytes: u32,
}

/// A complete chunk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(in crate::service::ring) struct Chunk {
    pub(in crate::service::ring) head: Head,
    /// The time of the last scrub, in milliseconds since 1970; 0 for never.
    pub(in crate::service::ring) checked_ms: u64,
    /// The hashes of its blocks.
    pub(in crate::service::ring) sums: Vec<Hash>,
    /// The bytes, unless the chunk has a file. They come last, so a record ends with them.
    pub(in crate::service::ring) inline: Option<Bytes>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Record {
    Chunk(Chunk),
    Label(PushId, Label),
    /// A tombstone for the record at this position.
    Deletion(Place),
}

/// A record without its payload: all that startup needs to rebuild the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Summary {
    Chunk { record: ChunkRecord, checked_ms: u64, file_bytes: Option<u64> },
    Label { push: PushId, log: u64, stamp: u64 },
    Deletion(Place),
}

/// Returns a fingerprint of the label, by which the index detects changes.
pub(super) fn stamp(label: &Label) -> u64 {
    let mut bytes = Vec::new();
    put_head(&mut bytes, label);
    label.file.content.version << 32 | u64::from(crc32c::crc32c(&bytes))
}

fn checksum(place: Place, record: &[u8]) -> u32 {
    let numbers = [place.pack, place.offset, place.bytes].map(u32::to_le_bytes);
    crc32c::crc32c_append(crc32c::crc32c(numbers.as_flattened()), record)
}

impl Record {
    pub(super) fn summary(&self) -> Summary {
        match self {
            Record::Chunk(Chunk { head, checked_ms, inline, .. }) => Summary::Chunk {
                record: head.record,
                checked_ms: *checked_ms,
                file_bytes: inline.is_none().then(|| head.bytes()),
            },
            Record::Label(push, label) => Summary::Label { push: *push, log: label.log, stamp: stamp(label) },
            Record::Deletion(place) => Summary::Deletion(*place),
        }
    }

    /// Appends the frame to `out`, which will be written to `pack` at the offset `base`.
    pub(super) fn put(&self, pack: u32, base: u32, out: &mut Vec<u8>) -> Place {
        let start = out.len();
        out.extend([0; HEAD_BYTES]);
        put_head(out, self);
        let place = Place { pack, offset: base + start as u32, bytes: (out.len() - start) as u32 };
        let (head, record) = out[start..].split_at_mut(HEAD_BYTES);
        head.copy_from_slice([MAGIC, place.bytes.to_le_bytes(), checksum(place, record).to_le_bytes()].as_flattened());
        place
    }

    /// Decodes the frame at the start of `bytes`, which were read from `pack` at `offset`.
    pub(super) fn read(pack: u32, offset: u32, bytes: &[u8]) -> Option<(Place, Record)> {
        let (length, rest) = bytes.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let place = Place { pack, offset, bytes: u32::from_le_bytes(*length) };
        let record = bytes.get(HEAD_BYTES..place.bytes as usize)?;
        rest.starts_with(&checksum(place, record).to_le_bytes()).then(|| Some((place, whole(record)?)))?
    }
}

/// Iterates over the intact records of a whole pack.
pub(super) fn scan(pack: u32, bytes: &[u8]) -> impl Iterator<Item = (Place, Record)> {
    let mut next = 0;
    std::iter::from_fn(move || {
        let found = (next..bytes.len()).find_map(|at| Record::read(pack, at as u32, &bytes[at..]))?;
        next = (found.0.offset + found.0.bytes) as usize;
        Some(found)
    })
}

/// Encodes an index or the list of packs. Also returns the checksum, with which the bytes begin.
pub(super) fn encode_checked(value: &impl Serialize) -> (u32, Bytes) {
    let mut bytes = vec![0; 4];
    put_head(&mut bytes, value);
    let checksum = crc32c::crc32c(&bytes[4..]);
    bytes[..4].copy_from_slice(&checksum.to_le_bytes());
    (checksum, bytes.into())
}

pub(super) fn decode_checked<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Option<(u32, T)> {
    let (checksum, value) = bytes.split_first_chunk()?;
    let checksum = Some(u32::from_le_bytes(*checksum)).filter(|it| *it == crc32c::crc32c(value))?;
    Some((checksum, whole(value)?))
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(ring_pack: Record, Summary);
