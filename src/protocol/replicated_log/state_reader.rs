//! Reads the content of a snapshot as it arrives, from a file or from a peer.
//!
//! ```text
//!   [length][metadata]  head  [length][tag, section] ...
//! ```
//!
//! A long section goes part by part into a new machine, if that machine has a [`MachineReader`](super::MachineReader).
//! All other bytes are kept. So a large state is in memory once, and not also as bytes.

use super::config::Config;
use super::snapshot_meta::SnapshotMeta;
use super::state::{OUTCOMES, SectionReader, SnapshotContent, head_length};
use crate::base::codec::{take_head, take_varint};
use crate::base::id::Kind;
use bytes::Bytes;

/// A head that does not decode from so many bytes never will. The first release kept 4 MiB of replies there.
const HEAD_BYTES_MAX: usize = 8 << 20;

/// See the module. The default keeps all bytes.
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
        /// Whether the outcomes have passed. The first release wrote none, and two machines read each of its sections.
        is_current: bool,
    },
    /// Inside the section of the last reader.
    Inside { left: u64, unread: Vec<u8> },
    /// The content makes no sense. Restoring it will name the reason.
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

    /// Passes bytes to the reader of a long section. Returns the bytes behind that section.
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
            Place::Head if self.kept.len() > HEAD_BYTES_MAX => self.place = Place::Lost,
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
        (meta.is_sound() && !matches!(self.place, Place::Inside { .. })).then_some((meta, content))
    }
}

/// Returns the offset behind the item at the start of `bytes`. The item may be incomplete.
fn end_of_item(bytes: &[u8]) -> Option<usize> {
    let (length, prefix) = take_varint(bytes)?;
    prefix.checked_add(usize::try_from(length).ok()?)
}
