//! The recorded chunks and labels. Each change becomes a record, and one batch of records is under way at a time.
//!
//! ```text
//!   sync the folders of new files -> write the records -> sync the pack -> change the index -> answer
//! ```

use super::call::StoreError;
use super::call::{Ask, Config, Damage, Label, Mark, Response};
use super::disk::{Effects, Waiter, chunk_path, folder, path_in};
use super::findings::Findings;
use super::index::Index;
use super::packs::{Packs, pack_path};
use super::quarantine::QUARANTINE;
use super::record::{Chunk, Place, Record, Summary, stamp};
use crate::component::{DiskOp, Reply};
use crate::service::ring::durability::Durability;
use crate::service::ring::ids::{PartId, PushId};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

/// Further chunks are refused while so many bytes wait.
const QUEUED_BYTES_MAX: usize = 32 << 20;

/// A caller, and its answer once its record is as durable as it has asked.
pub(super) type Caller = (Reply<Ask>, Response);

enum Purpose {
    Chunk(Caller),
    /// A part of the first ring.
    Adopted,
    /// Deletes the record that the caller's record replaces.
    Replaces(Caller),
    /// A compaction moves the record from this place.
    Copy(Place),
    /// The last record of a compaction.
    Empties(u32),
    Other,
}

struct Batch {
    records: Vec<(Record, Purpose)>,
    places: Vec<Place>,
    /// The result of the write, while the sync is under way.
    written: Option<Result<(), StoreError>>,
    syncs: bool,
}

/// See the module.
#[derive(Default)]
pub(in crate::service::ring) struct Shelf {
    index: Index,
    packs: Packs,
    findings: Findings,
    queue: Vec<(Record, Purpose)>,
    queued_bytes: usize,
    batch: Option<Batch>,
    needs_sync: bool,
    /// The folders that the next batch syncs.
    folders: BTreeSet<String>,
    /// Chunks that were acknowledged for the next group sync, with whether each has a file.
    unsynced: Vec<(PartId, bool)>,
    /// Chunks that are being put or verified, and how often. They cannot be deleted.
    pinned: BTreeMap<PartId, u32>,
    /// The stamps of the labels that wait or are being written; `None` if the label is no longer wanted.
    new_labels: BTreeMap<PushId, Option<u64>>,
    is_compacting: bool,
    /// A write has failed, and only a caller or the next retry starts another.
    is_paused: bool,
    #[cfg_attr(not(feature = "lab"), allow(dead_code, reason = "only for planted bugs"))]
    config: Config,
}

impl Shelf {
    pub(super) fn new(packs: Packs, config: Config) -> Self {
        Shelf { packs, config, ..Shelf::default() }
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

    pub(super) fn findings_mut(&mut self) -> &mut Findings {
        &mut self.findings
    }

    pub(super) fn save_list(&mut self, effects: &mut Effects) {
        self.packs.save_list(self.index.unreadable(), effects);
    }

    /// Adds a record at the start. The records come newest first, so the oldest of a chunk counts in the end.
    pub(super) fn load(&mut self, place: Place, summary: Summary) {
        self.packs.count(place, &summary);
        if let Some(newer) = self.index.insert(place, summary) {
            self.delete_record(newer, Purpose::Other);
        }
    }

    pub(in crate::service::ring) fn load_unrecorded(&mut self, id: PartId) {
        self.index.insert_unrecorded(id);
    }

    /// Deletes a record at the start. Otherwise it would outrank the record of a later put.
    pub(super) fn load_useless(&mut self, place: Place) {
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

    /// Records a part of the first ring, whose file is durable at its new path.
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
        self.index.set_harmed(id.push);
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

    /// Marks the chunks of a pack whose records were not `read`. Returns whether there are any.
    pub(super) fn pack_failed(&mut self, pack: u32, read: &BTreeSet<Place>, error: &io::Error) -> bool {
        let unread = Vec::from_iter(self.index.chunks_in(pack).filter(|(_, place)| !read.contains(place)));
        unread.iter().for_each(|(id, _)| self.index.set_unreadable(*id));
        if !unread.is_empty() {
            self.findings.read_failed(&pack_path(pack), error);
        }
        !unread.is_empty()
    }

    /// Answers [`TakeDamage`](super::call::TakeDamage).
    pub(super) fn take_damage(&mut self, is_complete: bool) -> (Damage, Vec<PushId>) {
        if is_complete {
            self.packs.dispense_with_unknown();
        }
        (self.findings.report(self.index.unreadable().len() as u64, is_complete), self.index.take_harmed())
    }

    // --- labels ---

    /// Sets the label of a push, or removes the one that `log` has given.
    pub(in crate::service::ring) fn set_label(&mut self, push: PushId, label: Option<Label>, log: u64) {
        let (wanted, before) = (label.as_ref().map(stamp), self.index.label(push));
        let present = self.new_labels.get(&push).copied().unwrap_or(before.map(|it| it.stamp));
        if wanted == present || wanted.is_none() && before.is_some_and(|it| it.log != log) {
            return;
        }
        // Of two labels the older would count, so it goes first.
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

    /// Copies those of a pack's records that still count, and then deletes the pack.
    pub(super) fn compact(&mut self, pack: u32, records: impl Iterator<Item = (Place, Record)>) {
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
        // This record deletes nothing. It makes sure that a newer pack exists, so that no number is used again.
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

    /// Starts the next batch, unless one is under way.
    pub(super) fn flush(&mut self, effects: &mut Effects) {
        // A repaired copy must not land in the pack that has failed. And a full disk gets no batch that closes a pack.
        if self.batch.is_none() && (self.packs.is_open_suspect() || self.packs.is_room_short()) {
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
            // The next write would create the pack again, without the records that the index names.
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
                    self.findings.pack_lost(pack);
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

    /// Returns whether `stamp` belongs to the wanted label of `push`.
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
