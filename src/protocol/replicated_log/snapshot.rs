//! The encoding of a snapshot in a file or a stream.
//!
//! ```text
//!   magic 8   [length 4][crc32c 4][bytes] ...   [0 4][crc32c of all bytes 4]
//! ```
//!
//! The content is the length-prefixed metadata in postcard, followed by the state. A file is written under a temporary
//! name, synced and renamed; then its directory is synced. The snapshot before the newest one stays as a fallback,
//! until yet another one is written or a compaction removes it.

use super::config::Config;
use super::pieces::Pieces;
use super::state::{OUTCOMES, SectionReader, SnapshotContent, head_length};
use super::wire::SnapshotMeta;
use crate::base::codec::{put_head, put_item, take_head, take_varint};
use crate::base::id::Kind;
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

    /// Returns the next part, with about `bytes` bytes. Returns `None` after the last part.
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
    /// The bytes of the `expected` item that have arrived so far.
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

/// A head that does not decode from this many bytes never will. The first release kept 4 MiB of replies there.
const STATE_HEAD_BYTES_MAX: usize = 8 << 20;

/// Reads the content of a snapshot as it arrives, from a file or from a peer.
///
/// ```text
///   [length][metadata]  head  [length][tag, section] ...
/// ```
///
/// A long section goes part by part into a new machine, if that machine has a [`MachineReader`](super::MachineReader).
/// All other bytes are kept. So a large state is in memory once, and not also as bytes. The default reader keeps all
/// bytes.
#[derive(Default)]
pub(super) struct StateReader {
    config: Config,
    /// The content so far, without the long sections.
    kept: Vec<u8>,
    place: Place,
    readers: Vec<SectionReader>,
    length: u64,
    /// Whether a long section without a reader is dropped.
    drops_others: bool,
}

#[derive(Default)]
enum Place {
    #[default]
    Head,
    /// The next section begins at this offset of the kept bytes.
    Before {
        offset: usize,
        /// Whether the section with the outcomes has been seen. Without it, the snapshot is from the first release,
        /// whose sections must be kept because two machines read each.
        is_current: bool,
    },
    /// Inside the section of the last reader.
    Inside { left: u64, unread: Vec<u8> },
    /// The content is malformed. Restoring the state will report the reason.
    Lost,
}

impl StateReader {
    pub(super) fn new(config: &Config) -> Self {
        StateReader { config: config.clone(), ..StateReader::default() }
    }

    /// As [`StateReader::new`], for a caller that needs only the machines of `config`.
    pub(super) fn selecting(config: &Config) -> Self {
        StateReader { drops_others: true, ..StateReader::new(config) }
    }

    /// Reads the next bytes of the content.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.length += bytes.len() as u64;
        let rest = self.feed(bytes);
        self.kept.extend_from_slice(rest);
        while self.advance().is_some() {}
    }

    /// Passes bytes to the reader of a long section. Returns the bytes after that section.
    fn feed<'b>(&mut self, bytes: &'b [u8]) -> &'b [u8] {
        let (Place::Inside { left, unread }, Some((_, outcome))) = (&mut self.place, self.readers.last_mut()) else {
            return bytes;
        };
        let (part, rest) = bytes.split_at(bytes.len().min(usize::try_from(*left).unwrap_or(usize::MAX)));
        *left -= part.len() as u64;
        if let Ok(reader) = outcome {
            unread.extend_from_slice(part);
            match reader.read(unread, *left == 0) {
                Ok(read) => _ = unread.drain(..read),
                Err(why) => *outcome = Err(why),
            }
        }
        if *left == 0 {
            self.place = Place::Before { offset: self.kept.len(), is_current: true };
        }
        rest
    }

    /// Moves on by one part of the kept bytes. Returns `None` if that needs more bytes.
    fn advance(&mut self) -> Option<()> {
        match self.place {
            Place::Head if self.kept.len() > STATE_HEAD_BYTES_MAX => self.place = Place::Lost,
            Place::Head => {
                let start = end_of_item(&self.kept)?;
                let offset = start + head_length(self.kept.get(start..)?)?;
                self.place = Place::Before { offset, is_current: false };
            }
            Place::Before { offset, is_current } => {
                let section = self.kept.get(offset..)?;
                let (length, prefix) = take_varint(section)?;
                let (tag, tag_bytes) = take_head::<Kind>(&section[prefix..])?;
                let is_long = is_current && length > (self.config.snapshot_bytes / 8).max(tag_bytes as u64);
                let machine = self.config.machines.get(&tag).filter(|_| is_long);
                let dropped = || (is_long && self.drops_others).then(|| Err("it was dropped".into()));
                let Some(reader) = machine.and_then(|make| make().reader()).map(Ok).or_else(dropped) else {
                    let offset = offset.checked_add(end_of_item(section)?)?;
                    self.place = Place::Before { offset, is_current: is_current || tag == OUTCOMES };
                    return Some(());
                };
                let arrived = self.kept.split_off(offset);
                self.readers.push((tag, reader));
                self.place = Place::Inside { left: length - tag_bytes as u64, unread: Vec::new() };
                let rest = self.feed(&arrived[prefix + tag_bytes..]);
                self.kept.extend_from_slice(rest);
            }
            Place::Inside { .. } | Place::Lost => return None,
        }
        Some(())
    }

    /// Returns the metadata and the state, or `None` if the content is incomplete or has no valid metadata.
    pub(super) fn finish(self) -> Option<(SnapshotMeta, SnapshotContent)> {
        let kept = Bytes::from(self.kept);
        let (start, end) = (take_varint(&kept)?.1, end_of_item(&kept)?);
        let meta: SnapshotMeta = postcard::from_bytes(kept.get(start..end)?).ok()?;
        let content =
            SnapshotContent { bytes: kept.slice(end..), readers: self.readers, length: self.length - end as u64 };
        (meta.is_valid() && !matches!(self.place, Place::Inside { .. })).then_some((meta, content))
    }
}

/// Returns the offset after the item at the start of `bytes`. The item may be incomplete.
fn end_of_item(bytes: &[u8]) -> Option<usize> {
    let (length, prefix) = take_varint(bytes)?;
    prefix.checked_add(usize::try_from(length).ok()?)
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
    use crate::protocol::replicated_log::wire::GroupConfig;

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
        assert!(sound.is_valid() && sound.has(4) && !sound.votes(4));
        for unsound in [
            GroupConfig { voters: vec![], ..sound.clone() },
            GroupConfig { voters: vec![1, 1], ..sound.clone() },
            GroupConfig { voters: vec![0], ..sound.clone() },
            GroupConfig { learners: vec![1], ..sound.clone() },
            GroupConfig { learners_next: vec![9], ..sound.clone() },
            GroupConfig { auto_leave: true, ..sound },
        ] {
            assert!(!unsound.is_valid(), "{unsound:?}");
        }
        assert!(!SnapshotMeta { index: 0, ..meta() }.is_valid(), "trap 10: a snapshot at index zero");
    }
}
