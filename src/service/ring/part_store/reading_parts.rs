//! Calls that list, read and scrub the stored parts.

use super::super::hashing::{block_hash, block_offset};
use super::super::part_layout::BLOCK_BYTES;
use super::super::part_log::{PartId, PartLocation, PartRecord};
#[cfg(feature = "lab")]
use super::call::Rot;
use super::call::{Contents, Files, Has, Inventory, PartInfo, PartStoreError, PushState, Read, Scrub, ScrubResult};
use super::component::{Cx, PartStore};
use super::operations::{AfterDisk, AfterLogSync, ScrubProgress, StepReply, refuse};
use super::part_index::StoredPart;
use crate::component::{Answers, DiskOp, Reply};

impl Answers<Inventory> for PartStore {
    fn answer(&mut self, Inventory: Inventory, reply: Reply<Inventory>, cx: Cx<'_, '_>) {
        reply.send(Ok(self.shelf.stock()), cx);
    }
}

impl Answers<Files> for PartStore {
    fn answer(&mut self, Files: Files, reply: Reply<Files>, cx: Cx<'_, '_>) {
        reply.send(Ok(self.shelf.files()), cx);
    }
}

impl Answers<Contents> for PartStore {
    fn answer(&mut self, Contents: Contents, reply: Reply<Contents>, cx: Cx<'_, '_>) {
        reply.send(Ok(self.shelf.committed.values().cloned().collect()), cx);
    }
}

impl Answers<Has> for PartStore {
    fn answer(&mut self, Has(id): Has, reply: Reply<Has>, cx: Cx<'_, '_>) {
        let Some(part) = self.shelf.parts.get(&id) else { return refuse(reply, PartStoreError::Unknown, cx) };
        let StoredPart { place, bytes, digest, sums, checked_ms, .. } = part.clone();
        reply.send(Ok(PartInfo { place, bytes, digest, sums, checked_ms }), cx);
    }
}

impl Answers<Read> for PartStore {
    fn answer(&mut self, Read { id, offset, bytes }: Read, reply: Reply<Read>, cx: Cx<'_, '_>) {
        let Some(part) = self.shelf.parts.get(&id).filter(|_| !self.shelf.quarantined.contains(&id)) else {
            return refuse(reply, PartStoreError::Unknown, cx);
        };
        let bytes = bytes.min(BLOCK_BYTES).min(part.bytes.saturating_sub(offset));
        let token = cx.disk(DiskOp::Read { name: part.file(id, part.place), offset, bytes });
        self.work.insert(token, AfterDisk::Read(reply));
    }
}

#[cfg(feature = "lab")]
impl crate::component::Call for Rot {
    type To = PartStore;
    type Reply = bool;
    type Error = super::call::PartCallError;
}

#[cfg(feature = "lab")]
impl Answers<Rot> for PartStore {
    fn answer(&mut self, Rot(nth): Rot, reply: Reply<Rot>, cx: Cx<'_, '_>) {
        let readable =
            |part: &StoredPart| matches!(part.place, PartLocation::Content | PartLocation::Backup) && part.bytes > 0;
        let all: Vec<(&PartId, &StoredPart)> = self.shelf.parts.iter().filter(|(_, part)| readable(part)).collect();
        let Some((id, part)) = nth.checked_rem(all.len()).and_then(|nth| all.get(nth)) else {
            return reply.send(Ok(false), cx);
        };
        let (name, offset) = (part.file(**id, part.place), part.bytes / 2);
        let bytes = bytes::Bytes::from_static(b"\xA5");
        self.run_or_fail(DiskOp::WriteAt { name: name.clone(), offset, bytes }, cx);
        self.run_or_fail(DiskOp::Sync { name }, cx);
        reply.send(Ok(true), cx);
    }
}

impl Answers<Scrub> for PartStore {
    fn answer(&mut self, Scrub { id, at_ms }: Scrub, reply: Reply<Scrub>, cx: Cx<'_, '_>) {
        if !self.shelf.parts.contains_key(&id) || self.shelf.quarantined.contains(&id) {
            return refuse(reply, PartStoreError::Unknown, cx);
        }
        self.scrub_block(ScrubProgress { id, block: 0, at_ms, reply }, cx);
    }
}

impl PartStore {
    fn scrub_block(&mut self, scrubbing: ScrubProgress, cx: Cx<'_, '_>) {
        let ScrubProgress { id, block, at_ms, .. } = scrubbing;
        let Some(part) = self.shelf.parts.get_mut(&id) else {
            return refuse(scrubbing.reply, PartStoreError::Unknown, cx);
        };
        if block >= part.sums.len() as u64 {
            part.checked_ms = Some(at_ms);
            let whole = ScrubResult { bytes: part.bytes, bad: None };
            self.log(&[PartRecord::Checked { id, at_ms }]);
            return scrubbing.reply.send(Ok(whole), cx);
        }
        let (name, offset) = (part.file(id, part.place), block * BLOCK_BYTES);
        let token = cx.disk(DiskOp::Read { name, offset, bytes: BLOCK_BYTES.min(part.bytes - offset) });
        self.work.insert(token, AfterDisk::Scrub(scrubbing));
    }

    /// Verifies a block, then reads the next block or quarantines the part. Staged parts cannot be scrubbed,
    /// because the index learns their layout only from the commit.
    pub(super) fn compare(&mut self, scrubbing: ScrubProgress, bytes: &[u8], cx: Cx<'_, '_>) {
        let ScrubProgress { id, block, .. } = scrubbing;
        let cuts = self.shelf.committed.get(&id.push).map(|manifest| manifest.cuts);
        let (Some(part), Some(cuts)) = (self.shelf.parts.get(&id), cuts) else {
            return refuse(scrubbing.reply, PartStoreError::State(PushState::No), cx);
        };
        let read = block * BLOCK_BYTES + bytes.len() as u64;
        if part.sums.get(block as usize) == Some(&block_hash(block_offset(&cuts, id.part, block), bytes)) {
            return self.scrub_block(ScrubProgress { block: block + 1, ..scrubbing }, cx);
        }
        self.set_aside(id, block, read, scrubbing.reply);
    }

    fn set_aside(&mut self, id: PartId, block: u64, read: u64, reply: Reply<Scrub>) {
        self.shelf.quarantined.insert(id);
        self.log(&[PartRecord::Moved { id, to: PartLocation::Quarantine }]);
        let answer = StepReply::Scrubbed(ScrubResult { bytes: read, bad: Some(block) }, reply);
        self.waiting.push(AfterLogSync::Settle(vec![id], answer));
    }
}
