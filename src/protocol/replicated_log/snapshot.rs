//! The encoding of a snapshot in a file or a stream.
//!
//! ```text
//!   magic 8   [length 4][crc32c 4][bytes] ...   [0 4][crc32c of all bytes 4]
//! ```
//!
//! The content is the length-prefixed metadata in postcard, followed by the state.
//! A file is written under a temporary name, synced and renamed; then its directory is synced.
//! The previous snapshot is kept until the next snapshot is written.

use super::config::Config;
use super::pieces::Pieces;
use super::snapshot_meta::SnapshotMeta;
use super::state::SnapshotContent;
use super::state_reader::StateReader;
use crate::base::codec::{put_head, put_item};
use bytes::Bytes;

const MAGIC: &[u8; 8] = b"NWSNAP1\n";
const BLOCK_BYTES: usize = 64 << 10;
/// The length and the checksum before a block.
const HEAD_BYTES: usize = 8;

/// Produces the bytes of a snapshot part by part, and frees the state's pieces on the way.
#[derive(Clone)]
pub(super) struct Encoder {
    content: Pieces,
    /// The checksum of the content so far; `None` before the first part.
    sum: Option<u32>,
}

impl Encoder {
    pub(super) fn new(meta: &SnapshotMeta, state: Pieces) -> Self {
        let mut content = Pieces::default();
        content.put(|out| put_item(out, |out| put_head(out, meta)));
        content.append(state);
        Encoder { content, sum: None }
    }

    /// Returns the next part, with about `bytes` bytes. Returns `None` behind the last part.
    pub(super) fn next_part(&mut self, bytes: usize) -> Option<Bytes> {
        if self.content.is_empty() {
            return None;
        }
        let blocks = bytes.min(self.content.len()).div_ceil(BLOCK_BYTES);
        let mut out = Vec::with_capacity(self.content.len().min(blocks * BLOCK_BYTES) + (blocks + 2) * HEAD_BYTES);
        if self.sum.is_none() {
            out.extend_from_slice(MAGIC);
        }
        let sum = self.sum.get_or_insert(0);
        for _ in 0..blocks {
            let at = out.len();
            out.extend_from_slice(&[0; HEAD_BYTES]);
            self.content.take(BLOCK_BYTES, &mut out);
            let (head, block) = out[at..].split_at_mut(HEAD_BYTES);
            head.copy_from_slice(&block_head(block.len(), crc32c::crc32c(block)));
            *sum = crc32c::crc32c_append(*sum, block);
        }
        if self.content.is_empty() {
            out.extend_from_slice(&block_head(0, *sum));
        }
        Some(out.into())
    }
}

fn block_head(length: usize, sum: u32) -> [u8; HEAD_BYTES] {
    (length as u64 | u64::from(sum) << 32).to_le_bytes()
}

/// Returns all bytes of a snapshot in one part.
pub(super) fn encode(meta: &SnapshotMeta, state: Pieces) -> Bytes {
    Encoder::new(meta, state).next_part(usize::MAX).unwrap_or_default()
}

/// Returns whether the bytes begin with the mark of a later format.
pub(super) fn is_newer(bytes: &[u8]) -> bool {
    matches!(bytes.strip_prefix(b"NWSNAP"), Some([b'2'..=b'9', ..]))
}

/// Reads the bytes of a snapshot in parts of any size. The default only checks them.
#[derive(Default)]
pub(super) struct Decoder {
    expected: Expected,
    /// The beginning of what is expected.
    partial: Vec<u8>,
    content: Option<StateReader>,
    sum: u32,
}

#[derive(Default, Clone, Copy, PartialEq)]
enum Expected {
    #[default]
    Magic,
    Head,
    Block {
        length: usize,
        sum: u32,
    },
    End,
    /// The bytes are damaged.
    Nothing,
}

impl Decoder {
    /// Returns a decoder that reads the content for the machines of `config`.
    pub(super) fn new(config: &Config) -> Self {
        Decoder::with(StateReader::new(config))
    }

    pub(super) fn with(content: StateReader) -> Self {
        Decoder { content: Some(content), ..Decoder::default() }
    }

    /// Reads the next bytes.
    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let length = match self.expected {
                Expected::Magic => MAGIC.len(),
                Expected::Head => HEAD_BYTES,
                Expected::Block { length, .. } => length,
                Expected::End | Expected::Nothing => {
                    *self = Decoder { expected: Expected::Nothing, ..Decoder::default() };
                    return;
                }
            };
            let (part, rest) = bytes.split_at(bytes.len().min(length - self.partial.len()));
            self.partial.extend_from_slice(part);
            bytes = rest;
            if self.partial.len() == length {
                self.expected = self.accept().unwrap_or(Expected::Nothing);
                self.partial.clear();
            }
        }
    }

    /// Checks the expected bytes, which are complete. Returns what must follow them.
    fn accept(&mut self) -> Option<Expected> {
        match self.expected {
            Expected::Magic => (self.partial == MAGIC).then_some(Expected::Head),
            Expected::Head => {
                let head = u64::from_le_bytes(*self.partial.first_chunk()?);
                match (head as u32 as usize, (head >> 32) as u32) {
                    (0, sum) => (sum == self.sum).then_some(Expected::End),
                    (length, sum) => (length <= BLOCK_BYTES).then_some(Expected::Block { length, sum }),
                }
            }
            Expected::Block { sum, .. } if sum == crc32c::crc32c(&self.partial) => {
                self.sum = crc32c::crc32c_append(self.sum, &self.partial);
                if let Some(content) = &mut self.content {
                    content.push(&self.partial);
                }
                Some(Expected::Head)
            }
            _ => None,
        }
    }

    /// Returns whether the bytes so far are a complete snapshot without damage.
    pub(super) fn is_whole(&self) -> bool {
        self.expected == Expected::End
    }

    /// Returns the metadata and the state, or `None` if the bytes are incomplete or damaged.
    pub(super) fn finish(self) -> Option<(SnapshotMeta, SnapshotContent)> {
        self.content.filter(|_| self.expected == Expected::End)?.finish()
    }
}

/// Decodes all bytes of a snapshot.
#[cfg(test)]
pub(super) fn decode(bytes: &[u8]) -> Option<(SnapshotMeta, Bytes)> {
    let mut decoder = Decoder::new(&Config::default());
    decoder.push(bytes);
    decoder.finish().map(|(meta, content)| (meta, content.bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::replicated_log::snapshot_meta::GroupConfig;

    fn meta() -> SnapshotMeta {
        SnapshotMeta {
            index: 7,
            term: 3,
            conf: GroupConfig { voters: vec![1, 2, 3], learners: vec![4], ..GroupConfig::default() },
        }
    }

    #[test]
    fn a_snapshot_reads_as_it_was_written_and_any_damage_is_found() {
        let state: Bytes = (0..200_000u32).map(|n| (n % 251) as u8).collect();
        let bytes = encode(&meta(), state.clone().into());
        assert_eq!(decode(&bytes), Some((meta(), state)));
        for at in (0..bytes.len()).step_by(997).chain([0, 8, bytes.len() - 1]) {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 4;
            assert_eq!(decode(&damaged), None, "byte {at}");
            assert_eq!(decode(&bytes[..at]), None, "cut at {at}");
        }
    }

    #[test]
    fn the_size_of_the_parts_changes_no_byte() {
        let meta_bytes = encode(&meta(), Pieces::default()).len() - 3 * HEAD_BYTES;
        for length in [0, 2 * BLOCK_BYTES - meta_bytes, 5 * BLOCK_BYTES] {
            let state: Bytes = (0..length).map(|n| (n % 251) as u8).collect();
            let mut encoder = Encoder::new(&meta(), state.clone().into());
            let parts: Vec<Bytes> = std::iter::from_fn(|| encoder.next_part(BLOCK_BYTES)).collect();
            assert_eq!(parts.len(), (length + meta_bytes).div_ceil(BLOCK_BYTES));
            let bytes = parts.concat();
            assert!(bytes == encode(&meta(), state.clone().into()));
            let (mut decoder, mut checker) = (Decoder::new(&Config::default()), Decoder::default());
            bytes.chunks(5).for_each(|part| decoder.push(part));
            assert!(decoder.finish().is_some_and(|read| (read.0, read.1.bytes) == (meta(), state)));
            checker.push(&bytes);
            assert!(checker.is_whole());
            checker.push(&[0]);
            assert!(!checker.is_whole(), "a byte behind the end");
        }
    }

    #[test]
    fn a_membership_that_the_engine_would_panic_on_is_unsound() {
        let sound = meta().conf;
        assert!(sound.is_sound() && sound.has(4) && !sound.votes(4));
        for unsound in [
            GroupConfig { voters: vec![], ..sound.clone() },
            GroupConfig { voters: vec![1, 1], ..sound.clone() },
            GroupConfig { voters: vec![0], ..sound.clone() },
            GroupConfig { learners: vec![1], ..sound.clone() },
            GroupConfig { learners_next: vec![9], ..sound.clone() },
            GroupConfig { auto_leave: true, ..sound },
        ] {
            assert!(!unsound.is_sound(), "{unsound:?}");
        }
        assert!(!SnapshotMeta { index: 0, ..meta() }.is_sound(), "trap 10: a snapshot at index zero");
    }
}
