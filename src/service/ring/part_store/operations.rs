//! The part store's operations: write, seal, commit, hide and delete.

use super::super::durability::Durability;
use super::super::hashing::{PartHasher, part_digest};
use super::super::manifest::PushId;
use super::super::name::FileName;
use super::super::part_layout::PartLayout;
use super::super::part_log::{PartId, PartLocation, PartRecord};
use super::call::{
    Abort, CommitPush, GiveUp, PartCallError, PartStoreError, Prepare, Purge, PushState, Read, Retire, Scrub,
    ScrubResult, Seal, WritePart,
};
use super::compact::LogSize;
use super::component::{Cx, PartStore};
use super::part_index::{LOG, PartIndex, QUARANTINE, STAGE, StoredPart, growing};
use super::recovery::move_to_final_place;
use super::unlisted::{FoundPart, Search};
use crate::component::{Answers, Call, DiskDone, DiskOp, Reply, Token};
use crate::error::Fault;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

/// A part that is being written.
pub(super) struct PartWrite {
    name: FileName,
    cuts: PartLayout,
    role: PartLocation,
    bytes: u64,
    sums: PartHasher,
    sealed: bool,
}

impl PartWrite {
    pub(super) fn new(name: FileName, cuts: PartLayout, part: u16, role: PartLocation) -> Self {
        let role = if role == PartLocation::Content { role } else { PartLocation::Backup };
        PartWrite { name, cuts, role, bytes: cuts.bytes(part), sums: PartHasher::new(&cuts, part), sealed: false }
    }

    /// Length of the whole part, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// The step that follows a disk operation. By default, a disk error restarts the node.
pub(super) enum AfterDisk {
    Nothing,
    /// Space was reserved or bytes were written. An error rejects the part.
    Grown(PartId, Reply<WritePart>),
    /// Space for the whole part was requested.
    Measured(PartId, Reply<Prepare>),
    /// Space for one block was requested, because the whole part does not fit.
    Probed(PartId, Reply<Prepare>),
    /// The log was compacted. Contains its previous size.
    Compacted(LogSize),
    /// The part file was renamed. With strict durability, the file and its name are synced.
    Named(SealedPart),
    /// The log was synced.
    Logged(Vec<AfterLogSync>),
    /// Renames, of commits or retirements, are durable.
    Answer(Vec<StepReply>),
    Read(Reply<Read>),
    /// A block was read, to be compared.
    Scrub(ScrubProgress),
    /// A block of a file without a record was read.
    Searched(Box<Search>),
    /// An attempt to create the ballast file has finished.
    Ballast,
    /// Records were written for parts that are acknowledged without a sync.
    Written(Vec<SealedPart>),
    /// A part that was already written was synced. The part may have been removed before.
    Synced,
}

/// The progress of the scrub of one part.
pub(super) struct ScrubProgress {
    pub(super) id: PartId,
    /// The block that is read.
    pub(super) block: u64,
    pub(super) at_ms: u64,
    pub(super) reply: Reply<Scrub>,
}

/// A part whose seal is in progress.
pub(super) struct SealedPart {
    pub(super) id: PartId,
    part: Box<StoredPart>,
    pub(super) durability: Durability,
    reply: Reply<Seal>,
}

impl SealedPart {
    pub(super) fn part(&self) -> &StoredPart {
        &self.part
    }
}

/// Work that waits for the next sync of the log.
pub(super) enum AfterLogSync {
    Staged(SealedPart),
    Found(FoundPart),
    Settle(Vec<PartId>, StepReply),
}

/// An answer that is sent when the change is durable.
pub(super) enum StepReply {
    /// Answers a [`Purge`]. An [`Abort`] and a [`Retire`] have the same reply.
    Done(Reply<Purge>),
    Parts(u16, Reply<CommitPush>),
    Scrubbed(ScrubResult, Reply<Scrub>),
}

impl StepReply {
    fn send(self, cx: Cx<'_, '_>) {
        match self {
            StepReply::Done(reply) => reply.send(Ok(()), cx),
            StepReply::Parts(parts, reply) => reply.send(Ok(parts), cx),
            StepReply::Scrubbed(scrubbed, reply) => reply.send(Ok(scrubbed), cx),
        }
    }
}

/// Answers a call with an error.
pub(super) fn refuse<Q: Call<Error = PartCallError>>(reply: Reply<Q>, refusal: PartStoreError, cx: Cx<'_, '_>) {
    reply.send(Err(refusal.into()), cx);
}

// --- writing a part ---

impl Answers<WritePart> for PartStore {
    fn answer(&mut self, WritePart { id, offset, bytes }: WritePart, reply: Reply<WritePart>, cx: Cx<'_, '_>) {
        let Some(part) = self.growing.get_mut(&id).filter(|part| !part.sealed) else {
            return refuse(reply, PartStoreError::Unknown, cx);
        };
        let taken = part.sums.taken();
        if offset != taken || bytes.len() as u64 > part.bytes - taken {
            return refuse(reply, PartStoreError::OutOfOrder(taken), cx);
        }
        part.sums.push(&bytes);
        let token = cx.disk(DiskOp::WriteAt { name: growing(id), offset, bytes });
        self.work.insert(token, AfterDisk::Grown(id, reply));
    }
}

impl Answers<Seal> for PartStore {
    fn answer(&mut self, Seal { id, digest, durability }: Seal, reply: Reply<Seal>, cx: Cx<'_, '_>) {
        let Some(part) = self.growing.get_mut(&id).filter(|part| !part.sealed) else {
            return refuse(reply, PartStoreError::Unknown, cx);
        };
        part.sealed = true;
        let (name, parts, bytes, role) = (part.name.clone(), part.cuts.parts(), part.bytes, part.role);
        let taken = part.sums.taken();
        let sums = std::mem::replace(&mut part.sums, PartHasher::new(&part.cuts, id.part)).finish();
        let whole = taken == bytes && part_digest(&sums) == digest;
        if !whole && !planted!(self.mutant, RelabelsEmpty) {
            self.discard_part(id, cx);
            let refusal = if taken < bytes { PartStoreError::Short(taken) } else { PartStoreError::Wrong };
            return refuse(reply, refusal, cx);
        }
        let part = StoredPart { name, parts, bytes, digest, sums, role, place: PartLocation::Stage, checked_ms: None };
        let (from, file) = (growing(id), part.file(id, PartLocation::Stage));
        if planted!(self.mutant, AckBeforeSync) {
            reply.clone().send(Ok(()), cx);
        }
        let strict = durability == Durability::Strict;
        if strict {
            self.run_or_fail(DiskOp::Sync { name: from.clone() }, cx);
        }
        if let Some(bad) = self.shelf.parts.get(&id).filter(|bad| bad.place == PartLocation::Quarantine) {
            // Rename the corrupt copy. Otherwise recovery would mistake it for the new part.
            let from = bad.file(id, PartLocation::Quarantine);
            let aside = format!("{from}.bad");
            self.run_or_fail(DiskOp::Rename { from, to: aside }, cx);
            self.run_or_fail(DiskOp::SyncDir { name: QUARANTINE.into() }, cx);
        }
        let mut named = cx.disk(DiskOp::Rename { from, to: file.clone() });
        if strict {
            self.work.insert(named, AfterDisk::Nothing);
            named = cx.disk(match planted!(self.mutant, NoDirectorySync) {
                true => DiskOp::Sync { name: file },
                false => DiskOp::SyncDir { name: STAGE.into() },
            });
        }
        self.work.insert(named, AfterDisk::Named(SealedPart { id, part: Box::new(part), durability, reply }));
    }
}

impl Answers<GiveUp> for PartStore {
    fn answer(&mut self, GiveUp(id): GiveUp, reply: Reply<GiveUp>, cx: Cx<'_, '_>) {
        self.discard_part(id, cx);
        reply.send(Ok(()), cx);
    }
}

// --- commit, abort, retire and purge ---

impl Answers<CommitPush> for PartStore {
    fn answer(&mut self, CommitPush(manifest): CommitPush, reply: Reply<CommitPush>, _: Cx<'_, '_>) {
        let (push, name) = (manifest.push, manifest.name.clone());
        let own = self.shelf.of(push);
        let count = own.len() as u16;
        if own.is_empty() || self.shelf.committed.get(&push) == Some(&*manifest) && !self.shelf.retired.contains(&push)
        {
            // Any record that this commit needs is already logged or queued, and is synced before the reply.
            return self.waiting.push(AfterLogSync::Settle(own, StepReply::Parts(count, reply)));
        }
        self.log(&[PartRecord::committed(&manifest)]);
        self.shelf.commit(*manifest);
        let all = match planted!(self.mutant, Overwrites) {
            true => own,
            false => {
                self.shelf.of_file(&name).collect::<Vec<_>>().into_iter().flat_map(|push| self.shelf.of(push)).collect()
            }
        };
        self.waiting.push(AfterLogSync::Settle(all, StepReply::Parts(count, reply)));
    }
}

impl Answers<Abort> for PartStore {
    fn answer(&mut self, Abort(push): Abort, reply: Reply<Abort>, cx: Cx<'_, '_>) {
        if self.shelf.committed.contains_key(&push) {
            return refuse(reply, PartStoreError::State(PushState::Yes), cx);
        }
        let growing: Vec<PartId> = self.growing.keys().filter(|id| id.push == push).copied().collect();
        growing.into_iter().for_each(|id| self.discard_part(id, cx));
        self.remove(push, reply.cast(), cx);
    }
}

impl Answers<Retire> for PartStore {
    fn answer(&mut self, Retire(push): Retire, reply: Reply<Retire>, cx: Cx<'_, '_>) {
        let own = self.shelf.of(push);
        if !own.is_empty() {
            if !self.shelf.committed.contains_key(&push) {
                return refuse(reply, PartStoreError::State(PushState::No), cx);
            }
            if self.shelf.retired.insert(push) {
                self.log(&[PartRecord::Moved { id: PartId { push, part: 0 }, to: PartLocation::Old }]);
            }
        }
        self.waiting.push(AfterLogSync::Settle(own, StepReply::Done(reply.cast())));
    }
}

impl Answers<Purge> for PartStore {
    fn answer(&mut self, Purge(push): Purge, reply: Reply<Purge>, cx: Cx<'_, '_>) {
        let kept = |id: &PartId| {
            matches!(
                self.shelf.target_location(*id),
                PartLocation::Content | PartLocation::Backup | PartLocation::Stage
            )
        };
        if self.shelf.of(push).iter().any(kept) {
            let state = if self.shelf.committed.contains_key(&push) { PushState::Yes } else { PushState::No };
            return refuse(reply, PartStoreError::State(state), cx);
        }
        self.remove(push, reply, cx);
    }
}

impl PartStore {
    /// Deletes the written bytes of an unfinished part.
    pub(super) fn discard_part(&mut self, id: PartId, cx: Cx<'_, '_>) {
        if self.growing.remove(&id).is_some() {
            self.run_or_fail(DiskOp::Remove { name: growing(id) }, cx);
        }
    }

    fn remove(&mut self, push: PushId, reply: Reply<Purge>, cx: Cx<'_, '_>) {
        let mut records = Vec::new();
        for id in self.shelf.of(push) {
            let Some(part) = self.shelf.parts.get(&id) else { continue };
            let name = part.file(id, part.place);
            self.run_or_fail(DiskOp::Remove { name }, cx);
            self.shelf.forget(id);
            records.push(PartRecord::Removed(id));
        }
        self.log(&records);
        self.waiting.push(AfterLogSync::Settle(Vec::new(), StepReply::Done(reply)));
        if self.ballast.is_gone() {
            self.make_ballast(cx);
        }
    }

    // --- the disk ---

    /// Starts a disk operation whose failure restarts the node.
    pub(super) fn run_or_fail(&mut self, op: DiskOp, cx: Cx<'_, '_>) {
        self.work.insert(cx.disk(op), AfterDisk::Nothing);
    }

    pub(super) fn log(&mut self, records: &[PartRecord]) {
        records.iter().for_each(|record| record.put(&mut self.records));
    }

    /// Writes and syncs the pending records, unless a sync is running. Records that are added during a sync
    /// join the next sync.
    pub(super) fn write_log(&mut self, cx: Cx<'_, '_>) {
        if self.syncing || self.waiting.is_empty() && self.records.is_empty() || self.compacts(cx) {
            return;
        }
        let waiting = std::mem::take(&mut self.waiting);
        let mut last = DiskOp::Sync { name: LOG.into() };
        if !self.records.is_empty() {
            let token = self.append_records(cx);
            self.work.insert(token, AfterDisk::Nothing);
            if planted!(self.mutant, LogUnsynced) {
                last = DiskOp::List { name: STAGE.into() };
            }
        }
        self.syncing = true;
        let token = cx.disk(last);
        self.work.insert(token, AfterDisk::Logged(waiting));
    }

    pub(super) fn done(&mut self, token: Token, result: io::Result<DiskDone>, cx: Cx<'_, '_>) -> Result<(), Fault> {
        let broken = |error: io::Error| Fault::Broken(format!("the part store's disk failed: {error}"));
        match self.work.remove(&token).unwrap_or(AfterDisk::Nothing) {
            AfterDisk::Grown(id, reply) => {
                if result.is_err() && self.growing.get(&id).is_some_and(|part| part.sealed) {
                    return Err(Fault::Broken("a part was sealed before it was written".into()));
                }
                self.grown(id, result.map(drop), reply, cx);
            }
            AfterDisk::Measured(id, reply) => self.measured(id, result.map(drop), reply, cx),
            AfterDisk::Probed(id, reply) => self.probed(id, result.map(drop), reply, cx),
            AfterDisk::Compacted(before) => self.compacted(&before, result.map(drop), cx)?,
            AfterDisk::Nothing => _ = result.map_err(broken)?,
            AfterDisk::Named(sealed) => {
                result.map_err(broken)?;
                self.log(&PartIndex::staged(sealed.id, &sealed.part));
                match sealed.durability {
                    Durability::Strict => self.waiting.push(AfterLogSync::Staged(sealed)),
                    Durability::Group | Durability::None => self.group.written.push(sealed),
                }
            }
            AfterDisk::Written(all) => {
                result.map_err(broken)?;
                all.into_iter().for_each(|sealed| self.staged(sealed, cx));
            }
            AfterDisk::Synced => match result {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                other => _ = other.map_err(broken)?,
            },
            AfterDisk::Logged(waiting) => {
                result.map_err(broken)?;
                self.syncing = false;
                self.logged(waiting, cx);
            }
            AfterDisk::Answer(answers) => {
                result.map_err(broken)?;
                answers.into_iter().for_each(|answer| answer.send(cx));
            }
            AfterDisk::Read(reply) => match result {
                Ok(DiskDone::Read(bytes)) => reply.send(Ok(bytes), cx),
                Ok(_) => refuse(reply, PartStoreError::Unknown, cx),
                Err(error) => refuse(reply, PartStoreError::Disk(error.to_string()), cx),
            },
            AfterDisk::Searched(search) => self.searched(search, result, cx),
            AfterDisk::Ballast => self.ballast_made(&result.map(drop), cx),
            AfterDisk::Scrub(scrubbing) => match result {
                Ok(DiskDone::Read(bytes)) => self.compare(scrubbing, &bytes, cx),
                Ok(_) => refuse(scrubbing.reply, PartStoreError::Unknown, cx),
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    // The file was deleted externally. Forget the part, so that repair fetches it again.
                    self.shelf.forget(scrubbing.id);
                    self.log(&[PartRecord::Removed(scrubbing.id)]);
                    refuse(scrubbing.reply, PartStoreError::Unknown, cx);
                }
                Err(error) => refuse(scrubbing.reply, PartStoreError::Disk(error.to_string()), cx),
            },
        }
        Ok(())
    }

    /// Completes the seal of a part that has reached the requested durability.
    fn staged(&mut self, sealed: SealedPart, cx: Cx<'_, '_>) {
        let SealedPart { id, part, durability, reply } = sealed;
        if self.growing.remove(&id).is_none() {
            // aborted meanwhile
            self.run_or_fail(DiskOp::Remove { name: part.file(id, PartLocation::Stage) }, cx);
            self.log(&[PartRecord::Removed(id)]);
            return refuse(reply, PartStoreError::Unknown, cx);
        }
        self.shelf.quarantined.remove(&id);
        self.shelf.parts.insert(id, *part);
        if durability == Durability::Group {
            self.group_later(id, cx);
        }
        if !planted!(self.mutant, AckBeforeSync) {
            reply.send(Ok(()), cx);
        }
    }

    /// Continues the work that waited for the log sync. Parts are moved in batches that share their directory syncs.
    fn logged(&mut self, waiting: Vec<AfterLogSync>, cx: Cx<'_, '_>) {
        let (mut moved, mut answers) = (BTreeSet::new(), Vec::new());
        for work in waiting {
            match work {
                AfterLogSync::Staged(sealed) => self.staged(sealed, cx),
                AfterLogSync::Found(found) => self.take_in(found, cx),
                AfterLogSync::Settle(parts, answer) => {
                    moved.extend(parts);
                    answers.push(answer);
                }
            }
        }
        let mut ops = move_to_final_place(&mut self.shelf, moved.into_iter().collect());
        let Some(last) = ops.pop() else {
            return answers.into_iter().for_each(|answer| answer.send(cx));
        };
        ops.into_iter().for_each(|op| self.run_or_fail(op, cx));
        let token = cx.disk(last);
        self.work.insert(token, AfterDisk::Answer(answers));
    }
}
