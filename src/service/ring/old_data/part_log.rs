//! The format of `parts.log`, in which the first ring has recorded the parts of a node.
//!
//! ```text
//!   [magic 4][length 4][crc32c 4][record]      crc over length and record
//! ```
//!
//! Records are only appended. After a crash, unsynced data may be present, missing, incomplete or zeroed.
//! A [`Scanner`] returns every complete record and reports the ranges of invalid bytes. At the end of the file, such a
//! range is a torn tail. Before a complete record, it is damage or also a torn write, because a later write can
//! survive an earlier one. In both cases only the complete records show which parts were acknowledged.
//! A part without a record must be verified again.
//!
//! **Versions.** The magic is the format's mark. A later format keeps the frame and the first byte, and changes at least
//! two bits of the magic, or adds records. A frame with a right checksum that this program cannot read is therefore
//! [`ScanItem::Newer`], not damage.
//!
//! **Bounds.** A scanner buffers one record, at most [`FRAME_BYTES_MAX`] bytes.
//! The scanner never allocates memory based on a length field.

use super::manifest::FileManifest;
use crate::service::ring::decode::whole;
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::PartId;
use crate::service::ring::name::FileName;
use serde::{Deserialize, Serialize};

/// Marks the start of every record. These bytes never occur in UTF-8.
const MAGIC: [u8; 4] = [0xF5, b'R', b'N', 0xA7];
const HEAD_BYTES: usize = 12;
/// Maximum length of a record including its frame, in bytes.
pub const FRAME_BYTES_MAX: usize = 256 << 10;
/// Maximum number of hashes in one [`PartRecord::Sums`].
#[cfg(feature = "lab")]
pub const SUMS_MAX: usize = 4096;

/// The folder of the part store that contains a part.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
pub enum PartLocation {
    /// `stage/`: the push is not committed yet.
    Stage,
    /// `content/`: this node is the part's owner.
    Content,
    /// `backup/`: this node stores a backup copy.
    Backup,
    /// `old/`: the content was replaced or deleted, and undo is still possible.
    Old,
    /// `quarantine/`: the part is corrupt and is never served.
    Quarantine,
}

/// A record of one change in a part store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PartRecord {
    /// Hashes of a part's blocks, before its [`PartRecord::Staged`].
    Sums {
        /// The part that the blocks belong to.
        id: PartId,
        /// The block number of the first hash.
        first: u64,
        /// The block hashes, at most 4,096.
        hashes: Vec<Hash>,
    },
    /// A part's bytes are complete and synced.
    Staged {
        /// The staged part.
        id: PartId,
        /// The file's name.
        name: FileName,
        /// How many parts the file has.
        parts: u16,
        /// Length, in bytes.
        bytes: u64,
        /// The digest of the part's block hashes.
        digest: Hash,
        /// The folder to which the part moves when the push is committed.
        role: PartLocation,
    },
    /// A push was committed; the encoded manifest ([`FileManifest::encode_whole`]).
    Committed(Box<[u8]>),
    /// A part was moved to another folder.
    Moved {
        /// The moved part.
        id: PartId,
        /// The new folder.
        to: PartLocation,
    },
    /// A part and its metadata were deleted.
    Removed(PartId),
    /// A scrub has read the whole part and found it intact.
    Checked {
        /// The verified part.
        id: PartId,
        /// Milliseconds since 1970.
        at_ms: u64,
    },
}

#[cfg(feature = "lab")]
impl PartRecord {
    /// The record of a commit.
    pub fn committed(manifest: &FileManifest) -> Self {
        PartRecord::Committed(manifest.encode_whole().into())
    }

    /// Appends the record in its frame.
    pub fn put(&self, out: &mut Vec<u8>) {
        let at = out.len();
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&[0; HEAD_BYTES - MAGIC.len()]);
        // Encoding plain values into memory cannot fail.
        *out = postcard::serialize_with_flavor(self, std::mem::take(out)).unwrap_or_default();
        let length = (out.len().saturating_sub(at + HEAD_BYTES) as u32).to_le_bytes();
        let Some(frame) = out.get_mut(at..) else { return };
        frame[4..8].copy_from_slice(&length);
        let crc = crc32c::crc32c_append(crc32c::crc32c(&length), &frame[HEAD_BYTES..]);
        frame[8..12].copy_from_slice(&crc.to_le_bytes());
    }
}

/// An item that a scan finds in a log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ScanItem {
    /// A record, and where its frame begins.
    Record {
        /// Offset in the file.
        at: u64,
        /// The record.
        record: PartRecord,
    },
    /// An intact record of a later format.
    Newer {
        /// Offset in the file.
        at: u64,
    },
    /// Invalid bytes that are followed by a complete record.
    Damaged {
        /// Offset of the first invalid byte.
        from: u64,
        /// Offset after the last invalid byte.
        to: u64,
    },
    /// Invalid bytes up to the end of the file.
    Torn {
        /// Offset of the first invalid byte. New records must be written here.
        from: u64,
    },
}

/// Parses a log incrementally.
#[derive(Default)]
pub struct Scanner {
    bytes: Vec<u8>,
    /// File offset at which `bytes` starts.
    offset: u64,
    /// Length of the parsed prefix of `bytes`.
    read: usize,
    /// File offset at which the current range of invalid bytes began.
    bad: Option<u64>,
    /// A parsed record that is returned after the damaged range that precedes it.
    next: Option<ScanItem>,
    ended: bool,
}

enum ParsedFrame {
    /// The record, unless it has a later format, and the length of its frame.
    Whole(Option<PartRecord>, usize),
    Short,
    Bad,
}

impl Scanner {
    /// Adds the next bytes of the file.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.read);
        self.offset += self.read as u64;
        self.read = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// Marks the end of the file.
    pub fn end(&mut self) {
        self.ended = true;
    }

    /// Returns the number of buffered bytes that remain to be parsed.
    #[cfg(feature = "lab")]
    pub(crate) fn kept(&self) -> usize {
        self.bytes.len() - self.read
    }

    /// Returns the next item, or `None` if more bytes are needed. After [`Scanner::end`], `None` means that the
    /// scan is complete.
    pub fn next_item(&mut self) -> Option<ScanItem> {
        if let Some(found) = self.next.take() {
            return Some(found);
        }
        loop {
            let at = self.offset + self.read as u64;
            match frame(&self.bytes[self.read..]) {
                ParsedFrame::Whole(record, length) => {
                    self.read += length;
                    let found = record.map_or(ScanItem::Newer { at }, |record| ScanItem::Record { at, record });
                    let Some(from) = self.bad.take() else { return Some(found) };
                    self.next = Some(found);
                    return Some(ScanItem::Damaged { from, to: at });
                }
                ParsedFrame::Short if !self.ended => return None,
                ParsedFrame::Short if self.read == self.bytes.len() => {
                    return self.bad.take().map(|from| ScanItem::Torn { from });
                }
                ParsedFrame::Short | ParsedFrame::Bad => {
                    self.bad.get_or_insert(at);
                    let rest = &self.bytes[self.read + 1..];
                    let skip = rest.iter().position(|byte| *byte == MAGIC[0]).unwrap_or(rest.len());
                    self.read += 1 + skip;
                }
            }
        }
    }
}

fn frame(bytes: &[u8]) -> ParsedFrame {
    if bytes.first().is_some_and(|first| *first != MAGIC[0]) {
        return ParsedFrame::Bad;
    }
    let Some((head, rest)) = bytes.split_at_checked(HEAD_BYTES) else { return ParsedFrame::Short };
    let word = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
    let length = word(4) as usize;
    if length > FRAME_BYTES_MAX - HEAD_BYTES {
        return ParsedFrame::Bad;
    }
    let Some(record) = rest.get(..length) else { return ParsedFrame::Short };
    if crc32c::crc32c_append(crc32c::crc32c(&head[4..8]), record) != word(8) {
        return ParsedFrame::Bad;
    }
    let is_known = |record: &PartRecord| match record {
        PartRecord::Committed(manifest) => FileManifest::decode_whole(manifest).is_ok(),
        _ => true,
    };
    // The checksum does not cover the magic.
    match (word(0) ^ u32::from_le_bytes(MAGIC)).count_ones() {
        0 => ParsedFrame::Whole(whole(record).filter(is_known), HEAD_BYTES + length),
        1 => ParsedFrame::Bad,
        _ => ParsedFrame::Whole(None, HEAD_BYTES + length),
    }
}

/// Scans a complete log in memory.
#[cfg(feature = "lab")]
pub fn scan(bytes: &[u8]) -> Vec<ScanItem> {
    let mut scanner = Scanner::default();
    scanner.push(bytes);
    scanner.end();
    std::iter::from_fn(|| scanner.next_item()).collect()
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(ring_part_log: PartRecord);

#[cfg(test)]
mod tests;
