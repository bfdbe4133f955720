//! Reads chunks, and verifies them against their hashes.

use super::call::{Ask, Head, Mark, Request, Response};
use super::call::{PartInfo, ScrubResult, StoreError};
use super::effects::{Effects, Waiter, chunk_path};
use super::packs::pack_path;
use super::record::{Chunk, Place, Record};
use super::record_store::RecordStore;
use crate::component::{DiskOp, Reply};
use crate::service::ring::durability::Durability;
use crate::service::ring::hashing::{Hash, PartHasher, part_digest};
use crate::service::ring::ids::PartId;
use crate::service::ring::part_layout::BLOCK_BYTES;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};

/// Maximum number of long reads that are queued at the disk. It works in order, so all other requests wait for these.
const LONG_READS_MAX: usize = 4;

fn is_long_read(request: &Request) -> bool {
    matches!(request, Request::Read { bytes, .. } if *bytes > BLOCK_BYTES / 4)
}

pub(super) fn read_record(place: Place) -> DiskOp {
    DiskOp::Read { name: pack_path(place.pack), offset: place.offset.into(), bytes: place.bytes.into() }
}

/// What a request waits for.
enum Step {
    Record(Place),
    /// The bytes of a [`Request::Read`].
    Bytes,
    /// The next block of a file that must have this digest.
    Block(Head, Hash, Box<PartHasher>),
    /// The sync of a verified file.
    Sync(Chunk),
}

struct Reading {
    id: PartId,
    mark: Mark,
    request: Request,
    reply: Reply<Ask>,
    /// A read has failed, and the request has begun again.
    is_repeated: bool,
}

/// The requests that read. A chunk is pinned while it is verified, so that it cannot be deleted meanwhile.
#[derive(Default)]
pub(super) struct Reads {
    open: BTreeMap<u64, (Reading, Step)>,
    numbered: u64,
    /// The number of long reads in `open`. Further ones are in `waiting`, which is bounded by the member's limit of
    /// open requests.
    long_reads: usize,
    waiting: VecDeque<(Request, Reply<Ask>)>,
}

impl Reading {
    fn verifies(&self) -> bool {
        matches!(self.request, Request::Keep { .. } | Request::Scrub { .. })
    }

    fn end(self, outcome: Result<(Response, Bytes), StoreError>, records: &mut RecordStore, effects: &mut Effects) {
        if self.verifies() {
            records.unpin(self.id);
        }
        effects.answers.push((self.reply, outcome));
    }

    /// Quarantines a chunk that does not match its digest. `bytes` were read of it.
    fn end_damaged(self, bytes: u64, records: &mut RecordStore, effects: &mut Effects) {
        log::warn!(target: "nodewright::ring_holder", "part {} of {} is damaged", self.id.part, self.id.push);
        records.quarantine(self.id, self.mark, effects);
        let outcome = match self.request {
            Request::Scrub { .. } => Ok((Response::Scrubbed(ScrubResult { bytes, is_intact: false }), Bytes::new())),
            _ => Err(StoreError::Unknown),
        };
        self.end(outcome, records, effects);
    }

    /// Handles the second failed read: the chunk stays on the disk, but no longer counts as a copy.
    fn end_unreadable(self, step: &Step, error: &io::Error, records: &mut RecordStore, effects: &mut Effects) {
        let path = match step {
            Step::Record(place) => {
                records.packs_mut().suspect(place.pack);
                pack_path(place.pack)
            }
            _ => chunk_path(self.id),
        };
        records.faults_mut().read_failed(&path, error);
        records.set_unreadable(self.id);
        let why = match self.request {
            // `Unknown` makes the member fetch a good copy, whose put replaces this one. That loses nothing, even if
            // the error was transient.
            Request::Keep { .. } => StoreError::Unknown,
            _ => StoreError::Disk(error.to_string()),
        };
        self.end(Err(why), records, effects);
    }

    /// Ends the verification of an intact chunk, whose file is synced.
    fn end_intact(self, mut chunk: Chunk, records: &mut RecordStore, effects: &mut Effects) {
        let mut response = Response::Done;
        if let Request::Scrub { at_ms, .. } = self.request {
            records.set_checked(self.id, at_ms);
            chunk.checked_ms = at_ms;
            response = Response::Scrubbed(ScrubResult { bytes: chunk.head.bytes(), is_intact: true });
            // The time of the scrub stays in memory. A record holds the bytes of a small chunk, so a new one for each
            // scrub would rewrite all data.
            if chunk.inline.is_some() {
                return self.end(Ok((response, Bytes::new())), records, effects);
            }
        }
        records.unpin(self.id);
        records.put(chunk, Durability::Strict, (self.reply, response));
    }
}

impl Reads {
    fn wait(&mut self, reading: Reading, op: DiskOp, step: Step, effects: &mut Effects) {
        self.numbered += 1;
        self.long_reads += usize::from(is_long_read(&reading.request));
        self.open.insert(self.numbered, (reading, step));
        effects.disk(op, Waiter::Read(self.numbered));
    }

    /// Begins any request but a put.
    pub(super) fn begin(
        &mut self,
        request: Request,
        reply: Reply<Ask>,
        records: &mut RecordStore,
        effects: &mut Effects,
    ) {
        if is_long_read(&request) && self.long_reads >= LONG_READS_MAX {
            return self.waiting.push_back((request, reply));
        }
        let id = match request {
            Request::Put { head, .. } | Request::Keep { head, .. } => head.id(),
            Request::Has(id) | Request::Read { id, .. } | Request::Scrub { id, .. } => id,
        };
        let reading = Reading { id, mark: records.index().mark(id), request, reply, is_repeated: false };
        if reading.verifies() {
            records.pin(id);
        }
        self.first_read(reading, records, effects);
    }

    fn first_read(&mut self, reading: Reading, records: &mut RecordStore, effects: &mut Effects) {
        let id = reading.id;
        let chunk = records.index().chunk(id);
        let has_file = chunk.map_or(records.index().is_unrecorded(id), |chunk| chunk.has_file);
        match (reading.request.clone(), chunk) {
            (Request::Keep { head, digest, .. }, _) if has_file => self.verify_file(reading, head, digest, effects),
            (Request::Read { offset, bytes, .. }, Some(_)) if has_file => {
                let read = DiskOp::Read { name: chunk_path(id), offset, bytes: bytes.min(BLOCK_BYTES) };
                self.wait(reading, read, Step::Bytes, effects);
            }
            (_, Some(chunk)) => self.wait(reading, read_record(chunk.place), Step::Record(chunk.place), effects),
            (_, None) => reading.end(Err(StoreError::Unknown), records, effects),
        }
    }

    fn verify_file(&mut self, reading: Reading, head: Head, digest: Hash, effects: &mut Effects) {
        let sums = Box::new(PartHasher::new(&head.layout, reading.id.part));
        self.next_block(reading, head, digest, sums, effects);
    }

    fn next_block(&mut self, reading: Reading, head: Head, digest: Hash, sums: Box<PartHasher>, effects: &mut Effects) {
        let read = DiskOp::Read { name: chunk_path(reading.id), offset: sums.taken(), bytes: BLOCK_BYTES };
        self.wait(reading, read, Step::Block(head, digest, sums), effects);
    }

    /// Continues the request that waits under this number.
    ///
    /// # Errors
    /// A sync has failed.
    pub(super) fn disk_done(
        &mut self,
        number: u64,
        result: io::Result<Bytes>,
        records: &mut RecordStore,
        effects: &mut Effects,
    ) -> io::Result<()> {
        let Some((reading, step)) = self.open.remove(&number) else { return Ok(()) };
        self.long_reads -= usize::from(is_long_read(&reading.request));
        self.step_done((reading, step), result, records, effects)?;
        while let Some((request, reply)) = self.waiting.pop_front_if(|_| self.long_reads < LONG_READS_MAX) {
            self.begin(request, reply, records, effects);
        }
        Ok(())
    }

    fn step_done(
        &mut self,
        (reading, step): (Reading, Step),
        result: io::Result<Bytes>,
        records: &mut RecordStore,
        effects: &mut Effects,
    ) -> io::Result<()> {
        // Treat a missing file as an empty one, which then fails the verification.
        let result = result.or_else(|it| if it.kind() == ErrorKind::NotFound { Ok(Bytes::new()) } else { Err(it) });
        match (step, result) {
            (Step::Sync(chunk), result) => result.map(|_| reading.end_intact(chunk, records, effects))?,
            (step, Err(error)) if reading.is_repeated => reading.end_unreadable(&step, &error, records, effects),
            (_, Err(_)) => {
                // A compaction may have moved the record meanwhile.
                let mark = records.index().mark(reading.id);
                self.first_read(Reading { mark, is_repeated: true, ..reading }, records, effects);
            }
            (Step::Bytes, Ok(bytes)) => reading.end(Ok((Response::Done, bytes)), records, effects),
            (Step::Record(place), Ok(bytes)) => match Record::read(place.pack, place.offset, &bytes) {
                Some((_, Record::Chunk(chunk))) if chunk.head.id() == reading.id => {
                    self.record_read(reading, chunk, records, effects)
                }
                _ => {
                    records.packs_mut().suspect(place.pack);
                    records.lose_record(reading.id, reading.mark);
                    reading.end(Err(StoreError::Unknown), records, effects);
                }
            },
            (Step::Block(head, digest, mut sums), Ok(block)) => {
                sums.push(&block);
                let taken = sums.taken();
                if taken < head.bytes() && !block.is_empty() {
                    self.next_block(reading, head, digest, sums, effects);
                    return Ok(());
                }
                let chunk = Chunk { head, checked_ms: 0, sums: sums.finish(), inline: None };
                if part_digest(&chunk.sums) == digest && taken == head.bytes() {
                    self.wait(reading, DiskOp::Sync { name: chunk_path(head.id()) }, Step::Sync(chunk), effects);
                } else {
                    reading.end_damaged(taken, records, effects);
                }
            }
        }
        Ok(())
    }

    fn record_read(&mut self, reading: Reading, chunk: Chunk, records: &mut RecordStore, effects: &mut Effects) {
        let recorded = part_digest(&chunk.sums);
        let (head, digest) = match reading.request {
            Request::Keep { head, digest, .. } => (head, digest),
            Request::Scrub { .. } => (chunk.head, recorded),
            Request::Read { offset, bytes, .. } => {
                let all = chunk.inline.unwrap_or_default();
                let [start, end] = [offset, offset.saturating_add(bytes)].map(|at| at.min(all.len() as u64) as usize);
                return reading.end(Ok((Response::Done, all.slice(start..end))), records, effects);
            }
            Request::Has(_) | Request::Put { .. } => {
                let checked_ms = records.index().chunk(reading.id).map(|it| it.checked_ms).filter(|at_ms| *at_ms > 0);
                let is_unreadable = records.index().unreadable().contains(&reading.id);
                let checked_ms = if is_unreadable { PartInfo::UNREADABLE } else { checked_ms };
                let info = PartInfo { bytes: chunk.head.bytes(), sums: chunk.sums, checked_ms };
                return reading.end(Ok((Response::Held(info), Bytes::new())), records, effects);
            }
        };
        let Some(bytes) = &chunk.inline else { return self.verify_file(reading, head, digest, effects) };
        let mut sums = PartHasher::new(&head.layout, reading.id.part);
        sums.push(bytes);
        if part_digest(&sums.finish()) == digest {
            reading.end_intact(Chunk { head, ..chunk }, records, effects);
        } else {
            reading.end_damaged(bytes.len() as u64, records, effects);
        }
    }
}
