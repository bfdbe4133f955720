//! The record store: turns each change of a chunk or a label into a record, writes the records in batches, and indexes
//! them. One batch is in flight at a time, and takes these steps:
//!
//! ```text
//!   sync the directories of new files -> write the records -> sync the pack -> update the index -> answer
//! ```
//!
//! In this order, a crash never leaves a durable record of a strict put without its file, and no such put is answered
//! before its record is durable.

use super::call::{Ask, Config, Damage, Held, Label, Mark, Response, StoreError};
use super::disk_space::QUARANTINE;
use super::effects::{Effects, Waiter, chunk_path, folder, path_in};
use super::packs::{PackReader, Packs, pack_path};
use super::record::{Chunk, Place, Record, Summary, stamp};
use crate::base::words::counted;
use crate::component::{DiskOp, Reply};
use crate::service::ring::catalog::ChunkRecord;
use crate::service::ring::durability::Durability;
use crate::service::ring::ids::{PartId, PushId};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeInclusive;

/// Further chunks are refused while this many bytes wait for a batch.
const QUEUED_BYTES_MAX: usize = 32 << 20;

/// A waiting caller, and the response that it gets once its record has the requested durability.
pub(super) type Caller = (Reply<Ask>, Response);

/// Why a record is written, which decides what happens once it is.
enum Purpose {
    Chunk(Caller),
    /// A chunk that is converted from the old format.
    Adopted,
    /// The tombstone of the record that the caller's put has replaced. The caller waits for it.
    Replaces(Caller),
    /// A compaction moves the record from this place.
    Copy(Place),
    /// The last record of the compaction of this pack. Once it is synced, the pack is deleted.
    Empties(u32),
    Other,
}

struct Batch {
    records: Vec<(Record, Purpose)>,
    places: Vec<Place>,
    /// The result of the write, while the sync is in flight.
    written: Option<Result<(), StoreError>>,
    syncs: bool,
}

/// The records of all chunks and labels: those on the disk, and those that wait for a batch.
#[derive(Default)]
pub(in crate::service::ring) struct RecordStore {
    index: Index,
    packs: Packs,
    faults: DiskFaults,
    queue: Vec<(Record, Purpose)>,
    queued_bytes: usize,
    batch: Option<Batch>,
    needs_sync: bool,
    /// The folders that the next batch syncs.
    folders: BTreeSet<String>,
    /// Chunks that were put at the durability `group` and wait for the next group sync, with whether each has a file.
    unsynced: Vec<(PartId, bool)>,
    /// Chunks that are being put or verified, and how often. They cannot be deleted.
    pinned: BTreeMap<PartId, u32>,
    /// The stamps of the labels that wait or are being written; `None` if the label is no longer wanted.
    new_labels: BTreeMap<PushId, Option<u64>>,
    is_compacting: bool,
    /// Set after a failed write. The next batch then waits for a new put or the next maintenance round.
    is_paused: bool,
    #[cfg_attr(not(feature = "lab"), allow(dead_code, reason = "only for planted bugs"))]
    config: Config,
}

impl RecordStore {
    pub(super) fn new(packs: Packs, config: Config) -> Self {
        RecordStore { packs, config, ..RecordStore::default() }
    }

    pub(in crate::service::ring) fn index(&self) -> &Index {
        &self.index
    }

    pub(super) fn packs(&self) -> &Packs {
        &self.packs
    }

    pub(super) fn packs_mut(&mut self) -> &mut Packs {
        &mut self.packs
    }

    pub(super) fn faults_mut(&mut self) -> &mut DiskFaults {
        &mut self.faults
    }

    pub(super) fn save_list(&mut self, effects: &mut Effects) {
        self.packs.save_list(self.index.unreadable(), effects);
    }

    /// Adds a record that startup has read. Records come newest first, so the oldest record of a chunk ends up as the
    /// live one.
    pub(super) fn load(&mut self, place: Place, summary: Summary) {
        self.packs.count(place, &summary);
        if let Some(newer) = self.index.insert(place, summary) {
            self.delete_record(newer, Purpose::Other);
        }
    }

    pub(in crate::service::ring) fn load_unrecorded(&mut self, id: PartId) {
        self.index.insert_unrecorded(id);
    }

    /// Deletes a record whose file startup has found missing or incomplete. As the older record, it would otherwise win
    /// over a later put at the next startup.
    pub(super) fn load_without_file(&mut self, place: Place) {
        self.queue.push((Record::Deletion(place), Purpose::Other));
    }

    fn delete_record(&mut self, place: Place, purpose: Purpose) {
        self.packs.release(place);
        self.queue.push((Record::Deletion(place), purpose));
    }

    // --- chunks ---

    pub(super) fn is_busy(&self) -> bool {
        self.queued_bytes >= QUEUED_BYTES_MAX
    }

    pub(super) fn pin(&mut self, id: PartId) {
        *self.pinned.entry(id).or_default() += 1;
    }

    pub(super) fn unpin(&mut self, id: PartId) {
        if let Some(count) = self.pinned.remove(&id).filter(|count| *count > 1) {
            self.pinned.insert(id, count - 1);
        }
    }

    /// Records a verified chunk. Its file, if it has one, is at its path, and for a strict put also synced.
    pub(super) fn put(&mut self, chunk: Chunk, durability: Durability, caller: Caller) {
        let (id, has_file) = (chunk.head.id(), chunk.inline.is_none());
        match durability {
            Durability::Strict => {
                self.needs_sync |= !planted!(self.config.mutant, PackUnsynced);
                let is_synced = has_file && !planted!(self.config.mutant, FolderUnsynced);
                self.folders.extend(is_synced.then(|| folder(id.push.number)));
            }
            Durability::Group => self.unsynced.push((id, has_file)),
            Durability::None => {}
        }
        self.pin(id);
        self.queued_bytes += chunk.inline.as_ref().map_or(0, |bytes| bytes.len()) + 32 * chunk.sums.len() + 256;
        self.queue.push((Record::Chunk(chunk), Purpose::Chunk(caller)));
        self.is_paused = false;
    }

    /// Records a chunk that is converted from the old format. Its file must be durable at its new path.
    pub(in crate::service::ring) fn adopt(&mut self, chunk: Chunk) {
        if self.index.chunk(chunk.head.id()).is_none() {
            self.queue.push((Record::Chunk(chunk), Purpose::Adopted));
        }
        self.needs_sync = true;
    }

    /// Returns whether all records are written.
    pub(in crate::service::ring) fn is_idle(&self) -> bool {
        self.batch.is_none() && self.queue.is_empty() && !self.needs_sync
    }

    pub(super) fn set_checked(&mut self, id: PartId, at_ms: u64) {
        self.index.set_checked(id, at_ms);
        self.index.set_readable(id);
    }

    /// Deletes a chunk, unless it was put or confirmed since `mark`, or is about to be.
    pub(super) fn delete(&mut self, id: PartId, mark: Mark, effects: &mut Effects) -> bool {
        let is_marked = self.index.mark(id) == mark && !self.pinned.contains_key(&id);
        if !is_marked && !planted!(self.config.mutant, IgnoresMark) {
            return false;
        }
        if self.forget(id) {
            effects.disk(DiskOp::Remove { name: chunk_path(id) }, Waiter::Required);
        }
        true
    }

    /// Removes a damaged chunk, unless it was put again since `mark`. The caller holds one pin.
    pub(super) fn quarantine(&mut self, id: PartId, mark: Mark, effects: &mut Effects) {
        if self.index.mark(id) == mark && self.pinned.get(&id) == Some(&1) && self.forget(id) {
            effects.disk(DiskOp::Rename { from: chunk_path(id), to: path_in(QUARANTINE, id) }, Waiter::Nobody);
        }
    }

    /// Removes a record that cannot be read. The file of a large chunk may still be intact.
    pub(super) fn lose_record(&mut self, id: PartId, mark: Mark) {
        self.index.set_damaged(id.push);
        if self.index.mark(id) == mark && self.forget(id) {
            self.index.insert_unrecorded(id);
        }
    }

    /// Removes a chunk from the index. Returns whether it has a file.
    fn forget(&mut self, id: PartId) -> bool {
        let has_file = self.index.chunk(id).map_or(self.index.is_unrecorded(id), |chunk| chunk.has_file);
        if let Some(place) = self.index.remove_chunk(id) {
            self.delete_record(place, Purpose::Other);
        }
        has_file
    }

    // --- failed reads ---

    pub(super) fn set_unreadable(&mut self, id: PartId) {
        self.index.set_unreadable(id);
    }

    /// After a failed read of a pack, marks as unreadable each of its chunks whose record is not in `read`. Returns
    /// whether there are any.
    fn pack_failed(&mut self, pack: u32, read: &BTreeSet<Place>, error: &io::Error) -> bool {
        let unread = Vec::from_iter(self.index.chunks_in(pack).filter(|(_, place)| !read.contains(place)));
        unread.iter().for_each(|(id, _)| self.index.set_unreadable(*id));
        if !unread.is_empty() {
            self.faults.read_failed(&pack_path(pack), error);
        }
        !unread.is_empty()
    }

    /// Answers [`TakeDamage`](super::call::TakeDamage).
    pub(super) fn take_damage(&mut self, is_complete: bool) -> (Damage, Vec<PushId>) {
        if is_complete {
            self.packs.give_up_unread_records();
        }
        (self.faults.report(self.index.unreadable().len() as u64, is_complete), self.index.take_damaged())
    }

    // --- labels ---

    /// Sets the label of a push. With `None`, removes the label, but only if it belongs to `log`: a label of another
    /// log is still needed for `NODE REBUILD`.
    pub(in crate::service::ring) fn set_label(&mut self, push: PushId, label: Option<Label>, log: u64) {
        let (wanted, before) = (label.as_ref().map(stamp), self.index.label(push));
        let present = self.new_labels.get(&push).copied().unwrap_or(before.map(|it| it.stamp));
        if wanted == present || wanted.is_none() && before.is_some_and(|it| it.log != log) {
            return;
        }
        // Startup takes the older of two labels, so its tombstone must be written before the new label.
        if let Some(place) = self.index.remove_label(push) {
            self.delete_record(place, Purpose::Other);
        }
        self.new_labels.entry(push).and_modify(|stamp| *stamp = None);
        if let Some(label) = label {
            self.new_labels.insert(push, wanted);
            self.queue.push((Record::Label(push, label), Purpose::Other));
        }
    }

    // --- compaction ---

    pub(super) fn is_compacting(&self) -> bool {
        self.is_compacting
    }

    /// Queues copies of a pack's live records. The pack is deleted once they are synced.
    fn compact(&mut self, pack: u32, records: impl Iterator<Item = (Place, Record)>) {
        for (place, record) in records {
            match record.summary() {
                Summary::Deletion(_) if planted!(self.config.mutant, DropsDeletions) => {}
                Summary::Deletion(target) if target.pack != pack && self.packs.contains(target.pack) => {
                    self.queue.push((record, Purpose::Other));
                }
                summary if self.index.place(&summary) == Some(place) => self.queue.push((record, Purpose::Copy(place))),
                _ => {}
            }
        }
        // This tombstone deletes nothing. It ensures that a newer pack exists on the disk, so that a restart does not
        // reuse the number of this one.
        self.queue.push((Record::Deletion(Place { pack, offset: 0, bytes: 0 }), Purpose::Empties(pack)));
        (self.is_compacting, self.needs_sync) = (true, true);
    }

    // --- batches ---

    pub(super) fn waits_for_group_sync(&self) -> bool {
        !self.unsynced.is_empty()
    }

    /// Syncs the chunks that were acknowledged at the level `group`.
    pub(super) fn sync_group(&mut self, effects: &mut Effects) {
        for (id, has_file) in std::mem::take(&mut self.unsynced) {
            self.needs_sync |= !planted!(self.config.mutant, GroupForgotten);
            if has_file {
                effects.disk(DiskOp::Sync { name: chunk_path(id) }, Waiter::IfPresent);
                self.folders.insert(folder(id.push.number));
            }
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub(super) fn resume(&mut self) {
        self.is_paused = false;
    }

    /// Starts the next batch, unless one is in flight.
    pub(super) fn flush(&mut self, effects: &mut Effects) {
        // The open pack is normally closed after a batch, but in two cases it must be closed before the next one. A
        // repaired copy must not go into a pack that has failed a read. And a full disk takes no more batches, so its
        // open pack would never be compacted.
        if self.batch.is_none() && (self.packs.is_open_suspect() || self.packs.is_space_low()) {
            self.packs.close_if_due(effects);
        }
        if self.batch.is_some() || self.is_paused || self.queue.is_empty() && !self.needs_sync {
            return;
        }
        for name in std::mem::take(&mut self.folders) {
            effects.disk(DiskOp::SyncDir { name }, Waiter::Required);
        }
        let (mut records, syncs) = (std::mem::take(&mut self.queue), std::mem::take(&mut self.needs_sync));
        self.queued_bytes = 0;
        self.raise_indexes(&mut records);
        if self.packs.claim_number() {
            self.save_list(effects);
        }
        let places = self.packs.write(records.iter().map(|(record, _)| record), effects);
        if syncs {
            self.packs.sync(effects);
        }
        self.batch = Some(Batch { records, places, written: None, syncs });
    }

    /// Gives each record the highest log index that any put of its chunk has named, and the time of the last scrub.
    fn raise_indexes(&self, records: &mut [(Record, Purpose)]) {
        let mut highest = BTreeMap::new();
        for (record, _) in records {
            let Record::Chunk(Chunk { head, checked_ms, .. }) = record else { continue };
            let (before, record) = (self.index.chunk(head.id()), &mut head.record);
            let known = before.filter(|it| it.log == record.log).map_or(0, |it| it.since);
            let since = highest.entry((record.part, record.log)).or_insert(known);
            *since = record.since.max(*since);
            (record.since, *checked_ms) = (*since, before.map_or(0, |it| it.checked_ms).max(*checked_ms));
        }
    }

    /// Handles the result of a batch's write or sync.
    ///
    /// # Errors
    /// The sync has failed, or the open pack is gone.
    pub(super) fn disk_done(&mut self, result: io::Result<()>, effects: &mut Effects) -> io::Result<()> {
        let Some(mut batch) = self.batch.take() else { return Ok(()) };
        let written = match (batch.written.take(), result) {
            // Fatal: the next write would create the pack again, but without the records that the index points to.
            (None, Err(error)) if error.kind() == ErrorKind::NotFound => return Err(error),
            (None, result) if batch.syncs => {
                batch.written = Some(result.map_err(|error| effects.refusal(&error)));
                self.batch = Some(batch);
                return Ok(());
            }
            (None, result) => result.map_err(|error| effects.refusal(&error)),
            (Some(Err(refusal)), Err(error)) if error.kind() == ErrorKind::NotFound => Err(refusal),
            (Some(written), result) => result.map(|()| written)?,
        };
        for ((record, purpose), place) in batch.records.into_iter().zip(batch.places) {
            if let (Record::Chunk(chunk), Purpose::Chunk(_)) = (&record, &purpose) {
                self.unpin(chunk.head.id());
                if written.is_ok() {
                    self.index.set_readable(chunk.head.id());
                }
            }
            match &written {
                Ok(()) => self.written(place, record.summary(), purpose, effects),
                Err(refusal) => self.not_written(record, purpose, refusal, effects),
            }
        }
        self.packs.batch_ended(written.is_ok(), batch.syncs);
        self.is_paused = written.is_err() && !self.queue.iter().any(|(_, it)| matches!(it, Purpose::Chunk(_)));
        self.packs.close_if_due(effects);
        invariant!(ENTRIES_HAVE_RECORDS, self.packs.hold_exactly(self.index.places()), "the packs count other records");
        Ok(())
    }

    fn written(&mut self, place: Place, summary: Summary, purpose: Purpose, effects: &mut Effects) {
        self.packs.written(place, summary);
        match (purpose, summary) {
            (Purpose::Chunk((reply, response)), _) => match self.index.insert(place, summary) {
                None => effects.answer(reply, Ok(response)),
                Some(older) => {
                    self.delete_record(older, Purpose::Replaces((reply, response)));
                    self.needs_sync = true;
                }
            },
            (Purpose::Adopted, _) => _ = self.index.insert(place, summary),
            (Purpose::Replaces((reply, response)), _) => effects.answer(reply, Ok(response)),
            (Purpose::Copy(from), _) if self.index.place(&summary) == Some(from) => {
                self.index.insert(if planted!(self.config.mutant, IndexNotMoved) { from } else { place }, summary);
                self.packs.release(from);
            }
            (Purpose::Empties(pack), _) => {
                self.is_compacting = false;
                if self.packs.remove(pack, self.index.unreadable(), effects) {
                    self.faults.pack_lost(pack);
                    self.index.remove_pack(pack);
                }
            }
            (Purpose::Other, Summary::Deletion(_)) => {}
            (Purpose::Other, Summary::Label { push, stamp, .. }) if self.takes_label(push, stamp) => {
                self.index.insert(place, summary);
            }
            // The chunk or the label was deleted or replaced during the write.
            (Purpose::Copy(_) | Purpose::Other, _) => self.delete_record(place, Purpose::Other),
        }
    }

    /// Called when a label was written. Returns whether it is still the wanted label of `push`, and stops tracking the
    /// push unless a newer label is pending.
    fn takes_label(&mut self, push: PushId, stamp: u64) -> bool {
        let wanted = self.new_labels.get(&push).copied().flatten();
        if wanted.is_none_or(|wanted| wanted == stamp) {
            self.new_labels.remove(&push);
        }
        wanted == Some(stamp)
    }

    fn not_written(&mut self, record: Record, purpose: Purpose, refusal: &StoreError, effects: &mut Effects) {
        match (purpose, record) {
            (Purpose::Chunk((reply, _)), record) => {
                if let Record::Chunk(Chunk { head, inline: None, .. }) = record {
                    self.index.insert_unrecorded(head.id());
                }
                effects.answer(reply, Err(refusal.clone()));
            }
            (Purpose::Replaces((reply, _)), record) => {
                effects.answer(reply, Err(refusal.clone()));
                self.queue.push((record, Purpose::Other));
            }
            (Purpose::Empties(_), _) => self.is_compacting = false,
            (Purpose::Copy(_), _) => {}
            (purpose @ (Purpose::Adopted | Purpose::Other), record) => {
                self.needs_sync |= matches!(purpose, Purpose::Adopted);
                self.queue.push((record, purpose));
            }
        }
    }
}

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

/// Maps each chunk and each label to the position of its live record.
#[derive(Default)]
pub(in crate::service::ring) struct Index {
    chunks: BTreeMap<PartId, IndexedChunk>,
    labels: BTreeMap<PushId, IndexedLabel>,
    /// Large chunks whose records are lost, or were never written.
    unrecorded: BTreeSet<PartId>,
    /// Chunks whose last read failed. They stay until a good copy replaces them, because the error may be transient.
    unreadable: BTreeSet<PartId>,
    /// Pushes that have lost a chunk or a label, and are still to be reported to the member.
    damaged: BTreeSet<PushId>,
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

    /// Returns the position of the live record of this chunk or label.
    pub(super) fn place(&self, summary: &Summary) -> Option<Place> {
        match summary {
            Summary::Chunk { record, .. } => self.chunk(record.part).map(|chunk| chunk.place),
            Summary::Label { push, .. } => self.label(*push).map(|label| label.place),
            Summary::Deletion(_) => None,
        }
    }

    /// Makes this record the live one. Returns the position of the record that it replaces.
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
    fn insert_unrecorded(&mut self, id: PartId) {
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
            self.damaged.insert(id.push);
        }
    }

    fn set_readable(&mut self, id: PartId) {
        self.unreadable.remove(&id);
    }

    fn set_damaged(&mut self, push: PushId) {
        self.damaged.insert(push);
    }

    fn take_damaged(&mut self) -> Vec<PushId> {
        std::mem::take(&mut self.damaged).into_iter().collect()
    }

    /// Iterates over the chunks that are recorded in a pack. This reads the whole index.
    fn chunks_in(&self, pack: u32) -> impl Iterator<Item = (PartId, Place)> {
        self.chunks.iter().map(|(id, chunk)| (*id, chunk.place)).filter(move |(_, place)| place.pack == pack)
    }

    /// Iterates over the large chunks, with their lengths. This reads the whole index.
    pub(super) fn with_files(&self) -> impl Iterator<Item = (PartId, u64)> {
        self.chunks.iter().filter(|(_, chunk)| chunk.has_file).map(|(id, chunk)| (*id, chunk.file_bytes))
    }

    fn remove_chunk(&mut self, id: PartId) -> Option<Place> {
        self.unreadable.remove(&id);
        self.unrecorded.remove(&id);
        self.chunks.remove(&id).map(|chunk| chunk.place)
    }

    fn remove_label(&mut self, push: PushId) -> Option<Place> {
        self.labels.remove(&push).map(|label| label.place)
    }

    /// Forgets the records of a pack that is gone. This reads the whole index.
    fn remove_pack(&mut self, pack: u32) {
        for (id, chunk) in self.chunks.extract_if(.., |_, chunk| chunk.place.pack == pack) {
            self.unrecorded.extend(chunk.has_file.then_some(id));
            self.unreadable.remove(&id);
            self.damaged.insert(id.push);
        }
        self.damaged.extend(self.labels.extract_if(.., |_, label| label.place.pack == pack).map(|(push, _)| push));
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

    /// Returns the first push after `after` that has a chunk here.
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

/// Frees the space of deleted records: reads the emptiest pack, so that the [`RecordStore`] can copy its live records
/// and delete it. A pack that has failed a read is compacted too, which finds all its bad records.
#[derive(Default)]
pub(super) struct Compaction {
    reading: Option<PackReader>,
}

impl Compaction {
    /// Begins to read a pack, if one is worth it.
    pub(super) fn begin(&mut self, records: &RecordStore, effects: &mut Effects) {
        if self.reading.is_none()
            && !records.is_compacting()
            && let Some((pack, bytes)) = records.packs().worth_compacting()
        {
            self.read(PackReader::new(pack, bytes), effects);
        }
    }

    fn read(&mut self, reader: PackReader, effects: &mut Effects) {
        effects.disk(reader.next_read(), Waiter::Compaction);
        self.reading = Some(reader);
    }

    pub(super) fn disk_done(&mut self, result: io::Result<Bytes>, records: &mut RecordStore, effects: &mut Effects) {
        let Some(mut reader) = self.reading.take() else { return };
        let pack = reader.pack();
        let refusal = match reader.take(result) {
            Ok(false) => return self.read(reader, effects),
            Ok(true) => None,
            Err(error) if is_shortage(&error) => return records.packs_mut().postpone(pack),
            Err(error) => Some(error),
        };
        let read = || BTreeSet::from_iter(reader.records().map(|(place, _)| place));
        // A read error may be transient, and the unread bytes may hold the last copy of a chunk. So the pack stays
        // until those chunks are replaced.
        match refusal.as_ref().or(reader.gap()).is_some_and(|error| records.pack_failed(pack, &read(), error)) {
            true => records.packs_mut().postpone(pack),
            false => records.compact(pack, reader.records()),
        }
    }
}

/// Returns whether a read has failed for lack of memory or descriptors, which says nothing about its file.
fn is_shortage(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
        || matches!(error.kind(), ErrorKind::OutOfMemory | ErrorKind::Interrupted | ErrorKind::WouldBlock)
}

/// Counts the faults of this disk since the node started, and describes them for the operator.
#[derive(Default)]
pub(super) struct DiskFaults {
    read_errors: u64,
    lost_packs: u64,
    /// The newest fault, until the node has all its copies again.
    last: Option<String>,
    /// Whether that fault is still to be reported to the member.
    is_new: bool,
}

impl DiskFaults {
    pub(super) fn read_failed(&mut self, path: &str, error: &io::Error) {
        self.read_errors += 1;
        self.note(format!("{path} cannot be read: {error}"));
    }

    pub(super) fn pack_lost(&mut self, pack: u32) {
        self.lost_packs += 1;
        self.note(format!("{} is missing or has lost records", pack_path(pack)));
    }

    fn note(&mut self, text: String) {
        if self.last.as_ref() != Some(&text) {
            log::warn!(target: "nodewright::ring_holder", "{text}: check this disk");
        }
        (self.last, self.is_new) = (Some(text), true);
    }

    /// Describes the disk, given its number of `unreadable` chunks. `is_complete` says that the node lacks no copy.
    fn report(&mut self, unreadable: u64, is_complete: bool) -> Damage {
        if !std::mem::take(&mut self.is_new) && is_complete && unreadable == 0 {
            self.last = None;
        }
        let before_start = || (unreadable > 0).then(|| format!("{} cannot be read", counted(unreadable, "file part")));
        let advice = "Check its disk. Until their repair, these copies do not count";
        let warning = self.last.clone().or_else(before_start).map(|cause| format!("{cause}. {advice}"));
        Damage { unreadable, read_errors: self.read_errors, lost_packs: self.lost_packs, warning, ..Damage::default() }
    }
}
