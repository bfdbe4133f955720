//! Receives chunks, piece by piece. A small chunk waits in memory, a large one in `stage/`.
//!
//! A client can announce a huge file and never send it. That must neither take the space of other chunks, nor make the
//! disk count as full:
//!
//! ```text
//!   allocate all bytes -> fit      -> keep at most RESERVED_BYTES
//!                      -> do not   -> allocate one block -> fits: TooLarge; does not: Full
//! ```

use super::call::{Ask, Config, Head, Held, Mark, Response, Seal, StoreError};
use super::effects::{Effects, LARGE_BYTES, STAGE, Waiter, chunk_path, path_in};
use super::record::Chunk;
use super::record_store::{RecordStore, parts_of};
use crate::component::{DiskOp, Reply};
use crate::service::ring::durability::Durability;
use crate::service::ring::hashing::{PartHasher, part_digest};
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::part_layout::BLOCK_BYTES;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

/// Maximum number of incomplete chunks.
const INCOMPLETE_MAX: usize = 256;

/// Maximum number of bytes that a chunk reserves in advance.
const RESERVED_BYTES: u64 = 256 << 20;

/// The hashes of a longer chunk would exceed one message.
const CHUNK_BYTES_MAX: u64 = 500 << 30;

/// One piece of a chunk.
pub(super) struct Put {
    pub(super) head: Head,
    pub(super) offset: u64,
    pub(super) bytes: Bytes,
    pub(super) seal: Option<Seal>,
    pub(super) reply: Reply<Ask>,
}

struct Incomplete {
    head: Head,
    /// Distinguishes this attempt from earlier ones, whose disk operations may still be in flight.
    attempt: u64,
    sums: PartHasher,
    /// The bytes of a small chunk.
    inline: Vec<u8>,
    is_sealed: bool,
}

/// What a put waits for.
enum Step {
    Allocation(Put),
    /// The chunk does not fit. Allocating one block shows whether the disk is full, or only this chunk is too large.
    Probe(Reply<Ask>),
    Write(Reply<Ask>, Option<Seal>),
    Sync(Reply<Ask>, Chunk),
    /// The file gets its final name. The chunk is pinned, and no longer incomplete.
    Rename(Reply<Ask>, Chunk, Durability),
}

/// The chunks that are being received.
#[derive(Default)]
pub(super) struct Writes {
    incomplete: BTreeMap<PartId, Incomplete>,
    steps: BTreeMap<u64, (PartId, u64, Step)>,
    numbered: u64,
    #[cfg_attr(not(feature = "lab"), allow(dead_code, reason = "only for planted bugs"))]
    config: Config,
}

impl Writes {
    pub(super) fn new(config: Config) -> Self {
        Writes { config, ..Writes::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.incomplete.len()
    }

    pub(super) fn held(&self, push: PushId) -> impl Iterator<Item = Held> {
        self.incomplete.range(parts_of(push)).map(|(&id, chunk)| Held {
            id,
            record: Some(chunk.head.record),
            is_whole: false,
            is_unreadable: false,
            mark: Mark(Some((0, chunk.attempt as u32))),
            checked_ms: None,
        })
    }

    /// Discards an incomplete chunk, if `mark` is its mark.
    pub(super) fn delete(&mut self, id: PartId, mark: Mark, effects: &mut Effects) -> bool {
        let is_marked = self.held(id.push).any(|held| (held.id, held.mark) == (id, mark));
        if is_marked {
            self.discard(id, effects);
        }
        is_marked
    }

    fn discard(&mut self, id: PartId, effects: &mut Effects) {
        if self.incomplete.remove(&id).is_some_and(|chunk| chunk.head.bytes() >= LARGE_BYTES) {
            effects.disk(DiskOp::Remove { name: path_in(STAGE, id) }, Waiter::Required);
        }
    }

    fn refuse(&mut self, id: PartId, reply: Reply<Ask>, why: StoreError, effects: &mut Effects) {
        self.discard(id, effects);
        effects.answer(reply, Err(why));
    }

    fn wait(&mut self, id: PartId, op: DiskOp, step: Step, effects: &mut Effects) {
        self.numbered += 1;
        self.steps.insert(self.numbered, (id, self.incomplete.get(&id).map_or(0, |it| it.attempt), step));
        effects.disk(op, Waiter::Write(self.numbered));
    }

    pub(super) fn put(&mut self, put: Put, records: &mut RecordStore, effects: &mut Effects) {
        let (head, id, bytes) = (put.head, put.head.id(), put.head.bytes());
        let is_reserved = |it: &Incomplete| it.head == head && it.sums.taken() == 0 && !it.is_sealed;
        if put.offset > 0 || self.incomplete.get(&id).is_some_and(is_reserved) && !put.bytes.is_empty() {
            return self.write(put, records, effects);
        }
        self.discard(id, effects);
        if bytes > CHUNK_BYTES_MAX {
            return effects.answer(put.reply, Err(StoreError::TooLarge));
        }
        if self.incomplete.len() >= INCOMPLETE_MAX || records.is_busy() {
            return effects.answer(put.reply, Err(StoreError::Busy));
        }
        self.numbered += 1;
        let (attempt, sums) = (self.numbered, PartHasher::new(&head.layout, id.part));
        self.incomplete.insert(id, Incomplete { head, attempt, sums, inline: Vec::new(), is_sealed: false });
        if bytes < LARGE_BYTES {
            return self.write(put, records, effects);
        }
        self.wait(id, DiskOp::Allocate { name: path_in(STAGE, id), bytes }, Step::Allocation(put), effects);
    }

    fn write(
        &mut self,
        Put { head, offset, bytes, seal, reply }: Put,
        records: &mut RecordStore,
        effects: &mut Effects,
    ) {
        let id = head.id();
        let is_shorter = |begun: &Head| {
            let is_one_part = (begun.layout.parts(), head.layout.parts()) == (1, 1);
            is_one_part
                && begun.record == head.record
                && (offset.max(LARGE_BYTES)..begun.bytes()).contains(&head.bytes())
        };
        let is_same = |it: &Incomplete| it.head == head || seal.is_some() && is_shorter(&it.head);
        let Some(chunk) = self.incomplete.get_mut(&id).filter(|it| is_same(it) && !it.is_sealed) else {
            return effects.answer(reply, Err(StoreError::Unknown));
        };
        let taken = chunk.sums.taken();
        if offset != taken || bytes.len() as u64 > head.bytes() - taken {
            return self.refuse(id, reply, StoreError::OutOfOrder(taken), effects);
        }
        if std::mem::replace(&mut chunk.head, head) != head {
            // Truncate the file: a later verification would count one that is longer than its chunk as damaged.
            let shorten = DiskOp::Allocate { name: path_in(STAGE, id), bytes: head.bytes() };
            return self.wait(id, shorten, Step::Allocation(Put { head, offset, bytes, seal, reply }), effects);
        }
        chunk.sums.push(&bytes);
        chunk.is_sealed = seal.is_some();
        if head.bytes() < LARGE_BYTES {
            chunk.inline.extend_from_slice(&bytes);
            return self.written(id, reply, seal, records, effects);
        }
        // Write even if there are no bytes, so that the seal waits for the results of the earlier writes.
        self.wait(id, DiskOp::WriteAt { name: path_in(STAGE, id), offset, bytes }, Step::Write(reply, seal), effects);
    }

    fn written(
        &mut self,
        id: PartId,
        reply: Reply<Ask>,
        seal: Option<Seal>,
        records: &mut RecordStore,
        effects: &mut Effects,
    ) {
        let (Some(Seal { digest, durability }), Some(open)) = (seal, self.incomplete.get_mut(&id)) else {
            return effects.answer(reply, Ok(Response::Done));
        };
        let (head, taken) = (open.head, open.sums.taken());
        let sums = std::mem::replace(&mut open.sums, PartHasher::new(&head.layout, id.part)).finish();
        let inline = (head.bytes() < LARGE_BYTES).then(|| std::mem::take(&mut open.inline).into());
        if (taken < head.bytes() || part_digest(&sums) != digest) && !planted!(self.config.mutant, IgnoresDigest) {
            let why = if taken < head.bytes() { StoreError::Short(taken) } else { StoreError::Wrong };
            return self.refuse(id, reply, why, effects);
        }
        // The existing copy may be synced, so its replacement must be synced too.
        let durability = if records.index().chunk(id).is_some() { Durability::Strict } else { durability };
        let chunk = Chunk { head, checked_ms: 0, sums, inline };
        if chunk.inline.is_none() && durability == Durability::Strict && !planted!(self.config.mutant, FileUnsynced) {
            return self.wait(id, DiskOp::Sync { name: path_in(STAGE, id) }, Step::Sync(reply, chunk), effects);
        }
        self.finish(chunk, durability, reply, records, effects);
    }

    fn finish(
        &mut self,
        chunk: Chunk,
        level: Durability,
        reply: Reply<Ask>,
        records: &mut RecordStore,
        effects: &mut Effects,
    ) {
        let id = chunk.head.id();
        self.incomplete.remove(&id);
        if chunk.inline.is_some() {
            return records.put(chunk, level, (reply, Response::Done));
        }
        // Without the pin, the deletion of an older copy could remove the new file.
        records.pin(id);
        let rename = DiskOp::Rename { from: path_in(STAGE, id), to: chunk_path(id) };
        self.wait(id, rename, Step::Rename(reply, chunk, level), effects);
    }

    /// Continues the put that waits under this number. A failure refuses only this chunk, because no other chunk shares
    /// its file.
    pub(super) fn disk_done(
        &mut self,
        number: u64,
        result: io::Result<()>,
        records: &mut RecordStore,
        effects: &mut Effects,
    ) {
        let Some((id, attempt, step)) = self.steps.remove(&number) else { return };
        let is_current = self.incomplete.get(&id).is_some_and(|chunk| chunk.attempt == attempt);
        let allocate = |bytes| DiskOp::Allocate { name: path_in(STAGE, id), bytes };
        let lacks_space = |error: &io::Error| matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::FileTooLarge);
        match (step, result) {
            (Step::Rename(reply, chunk, level), Ok(())) => {
                records.unpin(id);
                records.put(chunk, level, (reply, Response::Done));
            }
            // Not fatal: whatever makes an older copy unreadable may also keep it from being replaced, and a restart
            // would not help.
            (Step::Rename(reply, ..), Err(error)) => {
                records.unpin(id);
                if !self.incomplete.contains_key(&id) {
                    effects.disk(DiskOp::Remove { name: path_in(STAGE, id) }, Waiter::Required);
                }
                let why = effects.refusal(&error);
                effects.answer(reply, Err(why));
            }
            (step, _) if !is_current => effects.answer(step.into_reply(), Err(StoreError::Unknown)),
            (Step::Allocation(put), Err(error)) if lacks_space(&error) && put.head.bytes() > BLOCK_BYTES => {
                records.packs_mut().note_low_space();
                self.wait(id, allocate(BLOCK_BYTES), Step::Probe(put.reply), effects);
            }
            (step, Err(error)) => {
                let why = effects.refusal(&error);
                self.refuse(id, step.into_reply(), why, effects);
            }
            (Step::Allocation(put), Ok(())) => {
                if put.head.bytes() > RESERVED_BYTES && put.offset == 0 {
                    effects.disk(allocate(RESERVED_BYTES), Waiter::Nobody);
                }
                self.write(put, records, effects);
            }
            (Step::Probe(reply), Ok(())) => self.refuse(id, reply, StoreError::TooLarge, effects),
            (Step::Write(reply, seal), Ok(())) => self.written(id, reply, seal, records, effects),
            (Step::Sync(reply, chunk), Ok(())) => self.finish(chunk, Durability::Strict, reply, records, effects),
        }
    }
}

impl Step {
    fn into_reply(self) -> Reply<Ask> {
        match self {
            Step::Allocation(Put { reply, .. }) | Step::Probe(reply) => reply,
            Step::Write(reply, _) | Step::Sync(reply, _) | Step::Rename(reply, ..) => reply,
        }
    }
}
