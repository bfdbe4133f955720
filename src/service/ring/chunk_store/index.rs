//! Where the record of each chunk and each label is.

use super::call::{Held, Mark};
use super::record::{Place, Summary};
use crate::service::ring::catalog::ChunkRecord;
use crate::service::ring::ids::{PartId, PushId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeInclusive;

#[derive(Clone, Copy)]
pub(in crate::service::ring) struct IndexedChunk {
    pub(super) place: Place,
    pub(super) has_file: bool,
    /// The length of that file.
    file_bytes: u64,
    pub(super) log: u64,
    pub(super) since: u64,
    pub(super) checked_ms: u64,
}

#[derive(Clone, Copy)]
pub(super) struct IndexedLabel {
    pub(super) place: Place,
    pub(super) log: u64,
    pub(super) stamp: u64,
}

/// See the module.
#[derive(Default)]
pub(in crate::service::ring) struct Index {
    chunks: BTreeMap<PartId, IndexedChunk>,
    labels: BTreeMap<PushId, IndexedLabel>,
    /// Large chunks whose records are lost, or were never written.
    unrecorded: BTreeSet<PartId>,
    /// Chunks whose last read has failed. They stay until a good copy replaces them, because the error may pass.
    unreadable: BTreeSet<PartId>,
    /// Pushes with a loss that the member has not heard of.
    harmed: BTreeSet<PushId>,
}

pub(in crate::service::ring) fn parts_of(push: PushId) -> RangeInclusive<PartId> {
    PartId { push, part: 0 }..=PartId { push, part: u16::MAX }
}

impl Index {
    pub(super) fn len(&self) -> usize {
        self.chunks.len()
    }

    pub(in crate::service::ring) fn chunk(&self, id: PartId) -> Option<IndexedChunk> {
        self.chunks.get(&id).copied()
    }

    pub(super) fn label(&self, push: PushId) -> Option<IndexedLabel> {
        self.labels.get(&push).copied()
    }

    pub(in crate::service::ring) fn is_unrecorded(&self, id: PartId) -> bool {
        self.unrecorded.contains(&id)
    }

    /// Returns the place of the record that counts for this chunk or label.
    pub(super) fn place(&self, summary: &Summary) -> Option<Place> {
        match summary {
            Summary::Chunk { record, .. } => self.chunk(record.part).map(|chunk| chunk.place),
            Summary::Label { push, .. } => self.label(*push).map(|label| label.place),
            Summary::Deletion(_) => None,
        }
    }

    /// Makes this record count. Returns the place of the one that counted before.
    pub(super) fn insert(&mut self, place: Place, summary: Summary) -> Option<Place> {
        match summary {
            Summary::Chunk { record: ChunkRecord { part, log, since }, checked_ms, file_bytes } => {
                self.unrecorded.remove(&part);
                let (has_file, file_bytes) = (file_bytes.is_some(), file_bytes.unwrap_or(0));
                let chunk = IndexedChunk { place, has_file, file_bytes, log, since, checked_ms };
                self.chunks.insert(part, chunk).map(|before| before.place)
            }
            Summary::Label { push, log, stamp } => {
                self.labels.insert(push, IndexedLabel { place, log, stamp }).map(|before| before.place)
            }
            Summary::Deletion(_) => None,
        }
    }

    /// Adds a file that no record names.
    pub(super) fn insert_unrecorded(&mut self, id: PartId) {
        if !self.chunks.contains_key(&id) {
            self.unrecorded.insert(id);
        }
    }

    pub(super) fn set_checked(&mut self, id: PartId, at_ms: u64) {
        self.chunks.entry(id).and_modify(|chunk| chunk.checked_ms = at_ms);
    }

    pub(super) fn unreadable(&self) -> &BTreeSet<PartId> {
        &self.unreadable
    }

    pub(super) fn set_unreadable(&mut self, id: PartId) {
        if self.chunks.contains_key(&id) && self.unreadable.insert(id) {
            self.harmed.insert(id.push);
        }
    }

    pub(super) fn set_readable(&mut self, id: PartId) {
        self.unreadable.remove(&id);
    }

    pub(super) fn set_harmed(&mut self, push: PushId) {
        self.harmed.insert(push);
    }

    pub(super) fn take_harmed(&mut self) -> Vec<PushId> {
        std::mem::take(&mut self.harmed).into_iter().collect()
    }

    /// Iterates over the chunks that are recorded in a pack. This reads the whole index.
    pub(super) fn chunks_in(&self, pack: u32) -> impl Iterator<Item = (PartId, Place)> {
        self.chunks.iter().map(|(id, chunk)| (*id, chunk.place)).filter(move |(_, place)| place.pack == pack)
    }

    /// Iterates over the large chunks, with their lengths. This reads the whole index.
    pub(super) fn with_files(&self) -> impl Iterator<Item = (PartId, u64)> {
        self.chunks.iter().filter(|(_, chunk)| chunk.has_file).map(|(id, chunk)| (*id, chunk.file_bytes))
    }

    pub(super) fn remove_chunk(&mut self, id: PartId) -> Option<Place> {
        self.unreadable.remove(&id);
        self.unrecorded.remove(&id);
        self.chunks.remove(&id).map(|chunk| chunk.place)
    }

    pub(super) fn remove_label(&mut self, push: PushId) -> Option<Place> {
        self.labels.remove(&push).map(|label| label.place)
    }

    /// Forgets the records of a pack that is gone. This reads the whole index.
    pub(super) fn remove_pack(&mut self, pack: u32) {
        for (id, chunk) in self.chunks.extract_if(.., |_, chunk| chunk.place.pack == pack) {
            self.unrecorded.extend(chunk.has_file.then_some(id));
            self.unreadable.remove(&id);
            self.harmed.insert(id.push);
        }
        self.harmed.extend(self.labels.extract_if(.., |_, label| label.place.pack == pack).map(|(push, _)| push));
    }

    pub(super) fn mark(&self, id: PartId) -> Mark {
        Mark(self.chunk(id).map(|chunk| (chunk.place.pack, chunk.place.offset)))
    }

    pub(super) fn held(&self, push: PushId) -> impl Iterator<Item = Held> {
        let recorded = self.chunks.range(parts_of(push)).map(|(&id, chunk)| Held {
            id,
            record: Some(ChunkRecord { part: id, log: chunk.log, since: chunk.since }),
            is_whole: !self.unreadable.contains(&id),
            is_unreadable: self.unreadable.contains(&id),
            mark: Mark(Some((chunk.place.pack, chunk.place.offset))),
            checked_ms: Some(chunk.checked_ms).filter(|at_ms| *at_ms > 0),
        });
        let without =
            |&id| Held { id, record: None, is_whole: false, is_unreadable: false, mark: Mark(None), checked_ms: None };
        recorded.chain(self.unrecorded.range(parts_of(push)).map(without))
    }

    /// Returns the first push behind `after` that has a chunk here.
    pub(super) fn next_push(&self, after: Option<PushId>) -> Option<PushId> {
        let range = (after.map_or(Unbounded, |push| Excluded(*parts_of(push).end())), Unbounded);
        let recorded = self.chunks.range(range).next().map(|(id, _)| id);
        recorded.into_iter().chain(self.unrecorded.range(range).next()).map(|id| id.push).min()
    }

    pub(super) fn next_label(&self, after: Option<PushId>) -> Option<(PushId, Place)> {
        self.labels.range((after.map_or(Unbounded, Excluded), Unbounded)).next().map(|(push, it)| (*push, it.place))
    }

    #[cfg(feature = "lab")]
    pub(super) fn places(&self) -> impl Iterator<Item = Place> + Clone {
        self.chunks.values().map(|chunk| chunk.place).chain(self.labels.values().map(|label| label.place))
    }

    #[cfg(feature = "lab")]
    pub(super) fn nth_chunk(&self, nth: usize) -> Option<(PartId, IndexedChunk)> {
        self.chunks.iter().nth(nth.checked_rem(self.chunks.len())?).map(|(id, chunk)| (*id, *chunk))
    }
}
