//! The write-ahead log as it is written: segments, batches, marks.
//!
//! ```text
//!   push, push -> one write, one sync -> durable        (group commit)
//!          push, push (during that sync) -> the next one
//! ```
//!
//! - Records that arrive during a sync form the next batch. A batch has a size limit and needs no timer.
//! - A batch starts with a mark, which states that all earlier records are durable.
//!   A batch never crosses the end of a segment.
//! - A new segment is allocated and synced with its directory. The segment starts with the end
//!   position of its predecessor and with the hard state, so that older segments can be deleted.
//! - An allocated block reads as zeros, but its first write also changes the file's metadata, which makes the sync
//!   slower. So a small batch sometimes writes zeros over the blocks for the next batches. A resumed segment gets
//!   none, because a full disk may have refused its allocation.
//! - A segment that replaces other segments appears whole or not at all.
//! - A failed sync ends the node's incarnation. The affected data may stay in the page cache only, even after
//!   a later successful sync. So each start rewrites the records after the last mark ([`Start`]).

use super::engine::DurableState;
use super::extent::LogEnd;
use super::record::{SegmentHeader, WalPosition, WalRecord, put};
use super::wire::WireEntry;
use crate::component::{DiskOp, Token};
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;

/// The directory of the segments.
pub(super) const DIR: &str = "log";
/// Maximum bytes of a batch. Only a single large record may exceed this limit.
const BATCH_BYTES_MAX: u64 = 4 << 20;
/// Maximum overhead of a record, in bytes.
const RECORD_BYTES: u64 = 40;
/// The bytes of zeros that a small batch writes after its records, to make later syncs faster. This begins only once
/// the segment's records have reached this length.
const AHEAD_BYTES: u64 = 256 << 10;
/// The largest batch that writes zeros ahead. For larger batches, writing each block twice would cost more than the
/// faster sync saves.
const SMALL_BATCH_BYTES: usize = 32 << 10;

/// The file of a segment.
pub(super) fn name(segment: u64) -> String {
    format!("{DIR}/{segment:016x}")
}

/// Parses the segment number from a file name.
pub(super) fn number(name: &str) -> Option<u64> {
    u64::from_str_radix(name, 16).ok().filter(|_| name.len() == 16)
}

/// Submits a disk operation and returns its token.
pub(super) type DiskSubmit<'a> = &'a mut dyn FnMut(DiskOp) -> Token;

/// Where the log continues after a start.
#[derive(PartialEq, Debug)]
pub(super) enum Start {
    /// In the last segment, so that starts do not add segments.
    Resume {
        /// The last position that is known to be durable.
        from: WalPosition,
        /// The bytes to rewrite at `from`: the records after that position, and
        /// zeros over the rest of a torn write. Without the zeros, a whole record of the
        /// torn write could later follow a new one and be read as part of the log.
        again: Vec<u8>,
        /// Offset after the last record.
        end: u64,
    },
    /// In a new segment that begins with these records.
    Begin { segment: u64, header: SegmentHeader, records: Vec<WalRecord> },
}

/// The log's writing end.
pub(super) struct Wal {
    replica: u64,
    segment_bytes: u64,
    /// Where the next batch goes.
    end: WalPosition,
    /// The part of the current segment that is known to be allocated, and has no zeros written yet.
    unwritten: Range<u64>,
    /// The index of the last entry before the position `end`.
    last: u64,
    /// The end of the last durable batch.
    synced: WalPosition,
    /// The segments of the log, oldest first, each with the highest entry index in it.
    live: Vec<(u64, u64)>,
    /// The newest hard state among the written records. A waiting one may commit entries that are not written yet.
    hard: DurableState,
    waiting: VecDeque<WalRecord>,
    /// Number of records pushed. `wanted` counts the records that need a sync, `durable` the synced records.
    pushed: u64,
    wanted: u64,
    durable: u64,
    syncing: Option<SyncBatch>,
    /// Segments to be removed once the current batch is durable.
    obsolete: Vec<u64>,
    held: bool,
    /// The next batch begins a segment.
    is_closing: bool,
    #[cfg(feature = "lab")]
    tears: bool,
}

struct SyncBatch {
    token: Token,
    records: u64,
}

impl Wal {
    /// A log that writes nothing before [`Wal::start`] or [`Wal::begin`].
    pub(super) fn new(replica: u64, segment_bytes: u64, live: Vec<(u64, u64)>, hard: DurableState) -> Self {
        Wal {
            replica,
            segment_bytes,
            end: WalPosition::default(),
            unwritten: 0..0,
            last: 0,
            synced: WalPosition::default(),
            live,
            hard,
            waiting: VecDeque::new(),
            pushed: 0,
            wanted: 0,
            durable: 0,
            syncing: None,
            obsolete: Vec::new(),
            held: false,
            is_closing: false,
            #[cfg(feature = "lab")]
            tears: false,
        }
    }

    /// Sets the last index of the recovered log.
    pub(super) fn ending_at(self, last: u64) -> Self {
        Wal { last, ..self }
    }

    /// Returns the end of the log, once the current batch is durable.
    pub(super) fn end(&self) -> LogEnd {
        LogEnd { position: self.end, last: self.last }
    }

    /// Returns the end of the last durable batch.
    pub(super) fn synced(&self) -> WalPosition {
        self.synced
    }

    pub(super) fn has_segment(&self, segment: u64) -> bool {
        self.live.iter().any(|(live, _)| *live == segment)
    }

    /// Switches the mutant that writes every segment in place.
    #[cfg(feature = "lab")]
    pub(super) fn tearing(self, tears: bool) -> Self {
        Wal { tears, ..self }
    }

    /// Continues the log after a start. The obsolete segments are removed once the
    /// first write is durable.
    pub(super) fn start(&mut self, start: Start, obsolete: Vec<u64>, disk: DiskSubmit<'_>) {
        match start {
            Start::Resume { from, again, end } => {
                self.end = WalPosition { offset: end, ..from };
                self.obsolete = obsolete;
                // Count this write as one record, so that everything that depends on the log waits for it.
                (self.pushed, self.wanted) = (1, 1);
                let file = name(from.segment);
                disk(DiskOp::WriteAt { name: file.clone(), offset: from.offset, bytes: again.into() });
                self.syncing = Some(SyncBatch { token: disk(DiskOp::Sync { name: file }), records: 1 });
            }
            Start::Begin { segment, header, records } => self.begin(segment, header, records, obsolete, disk),
        }
    }

    /// Starts a segment with `records`, which replace all waiting records. The obsolete segments are
    /// deleted only after the new segment is durable, because its sync may fail.
    pub(super) fn begin(
        &mut self,
        segment: u64,
        header: SegmentHeader,
        records: Vec<WalRecord>,
        obsolete: Vec<u64>,
        disk: DiskSubmit<'_>,
    ) {
        self.pushed += records.len() as u64;
        self.wanted = self.pushed;
        self.waiting = records.into();
        self.obsolete = obsolete;
        self.roll(segment, header, u64::MAX, disk);
        if let Some(batch) = &mut self.syncing {
            batch.records = self.pushed - self.durable;
        }
    }

    /// Appends a record. If `wanted` is false, the record waits for the next record that needs a sync.
    pub(super) fn push(&mut self, record: WalRecord, wanted: bool) {
        self.waiting.push_back(record);
        self.pushed += 1;
        if wanted {
            self.wanted = self.pushed;
        }
    }

    /// Appends the records of one round of the engine.
    pub(super) fn push_round(&mut self, hard: Option<DurableState>, entries: Vec<WireEntry>, must_sync: bool) {
        // A crash may keep any prefix. The term must precede its entries, but the commit index must follow them:
        // otherwise it would commit the older entries that they replace.
        let unchanged = entries.first().map_or(u64::MAX, |entry| entry.index - 1);
        if let Some(hard) = hard {
            self.push(WalRecord::Hard(DurableState { commit: hard.commit.min(unchanged), ..hard }), must_sync);
        }
        entries.into_iter().for_each(|entry| self.push(WalRecord::Entry(entry), true));
        if let Some(hard) = hard.filter(|hard| hard.commit > unchanged) {
            self.push(WalRecord::Hard(hard), true);
        }
    }

    /// Returns how many records must be durable before messages that depend on the pushed records are sent.
    pub(super) fn wanted(&self) -> u64 {
        self.wanted
    }

    /// How many records are durable.
    pub(super) fn durable(&self) -> u64 {
        self.durable
    }

    /// Writes and syncs the next batch, if none is under way.
    pub(super) fn write(&mut self, disk: DiskSubmit<'_>) {
        if self.held || self.syncing.is_some() || self.wanted <= self.durable {
            return;
        }
        let known = WalRecord::Mark(self.end);
        let (mut bytes, mut count) = (RECORD_BYTES + size(&known), 0u64);
        for record in &self.waiting {
            if count > 0 && bytes + size(record) > BATCH_BYTES_MAX {
                break;
            }
            bytes += size(record);
            count += 1;
        }
        if std::mem::take(&mut self.is_closing) || self.end.offset + bytes > self.segment_bytes {
            let header = SegmentHeader { after: Some(self.end), base: 0 };
            return self.roll(self.end.segment + 1, header, count, disk);
        }
        let mut out = Vec::with_capacity(bytes as usize);
        put(&mut out, self.replica, self.end.segment, &known);
        self.take(count, &mut out);
        let file = name(self.end.segment);
        let offset = self.end.offset;
        self.end.offset += out.len() as u64;
        if self.unwritten.contains(&self.end.offset) && out.len() <= SMALL_BATCH_BYTES {
            self.unwritten.start = self.unwritten.end.min(self.end.offset + AHEAD_BYTES);
            out.resize((self.unwritten.start - offset) as usize, 0);
        }
        disk(DiskOp::WriteAt { name: file.clone(), offset, bytes: out.into() });
        self.syncing = Some(SyncBatch { token: disk(DiskOp::Sync { name: file }), records: count });
    }

    /// Begins the next segment with the next batch.
    fn roll(&mut self, segment: u64, header: SegmentHeader, count: u64, disk: DiskSubmit<'_>) {
        (self.end, self.unwritten) = (WalPosition { segment, offset: 0 }, 0..0);
        self.live.push((segment, 0));
        let mut out = Vec::new();
        put(&mut out, self.replica, segment, &WalRecord::Header(header));
        put(&mut out, self.replica, segment, &WalRecord::Hard(self.hard));
        let count = count.min(self.waiting.len() as u64);
        self.take(count, &mut out);
        self.end.offset = out.len() as u64;
        let file = name(segment);
        let allocate = DiskOp::Allocate { name: file.clone(), bytes: self.segment_bytes.max(out.len() as u64) };
        if planted!(self.tears) || self.obsolete.is_empty() {
            disk(allocate);
            disk(DiskOp::WriteAt { name: file.clone(), offset: 0, bytes: out.into() });
        } else {
            // Recovery ignores the obsolete segments as soon as it finds this header. A write that is torn after
            // the header would lose their vote and their entries.
            disk(DiskOp::Replace { name: file.clone(), bytes: out.into() });
            disk(allocate);
        }
        disk(DiskOp::Sync { name: file });
        let token = disk(DiskOp::SyncDir { name: DIR.into() });
        self.syncing = Some(SyncBatch { token, records: count });
    }

    fn take(&mut self, count: u64, out: &mut Vec<u8>) {
        for record in self.waiting.drain(..count as usize) {
            put(out, self.replica, self.end.segment, &record);
            if let WalRecord::Hard(hard) = &record {
                self.hard = *hard;
            }
            if let (WalRecord::Entry(entry), Some((_, highest))) = (&record, self.live.last_mut()) {
                (*highest, self.last) = (entry.index.max(*highest), entry.index);
            }
        }
    }

    /// Handles a successful disk operation. Returns whether it made a batch durable.
    pub(super) fn done(&mut self, token: Token, disk: DiskSubmit<'_>) -> bool {
        let Some(batch) = self.syncing.take_if(|batch| batch.token == token) else { return false };
        self.durable += batch.records;
        self.synced = self.end;
        for segment in self.obsolete.drain(..) {
            disk(DiskOp::Remove { name: name(segment) });
        }
        true
    }

    /// Records that the current segment has `bytes` allocated. Zeros are written ahead only there, because elsewhere
    /// they could take the last space of a disk.
    pub(super) fn allocated(&mut self, bytes: u64) {
        self.unwritten = AHEAD_BYTES..bytes;
    }

    /// Deletes the segments that have no entries after `index`. Always keeps the current segment.
    pub(super) fn remove_through(&mut self, index: u64, disk: DiskSubmit<'_>) {
        let removable = self.live.iter().take_while(|(_, highest)| *highest <= index).count();
        // The write in flight may be the first of its segment. If it fails, only the previous segment has the vote, so
        // keep that one too.
        let needed = 1 + usize::from(self.syncing.is_some() && self.synced.segment != self.end.segment);
        let removable = removable.min(self.live.len().saturating_sub(needed));
        if removable > 0 {
            for (segment, _) in self.live.drain(..removable) {
                disk(DiskOp::Remove { name: name(segment) });
            }
            disk(DiskOp::SyncDir { name: DIR.into() });
        }
    }

    pub(super) fn set_segment_bytes(&mut self, bytes: u64) {
        self.segment_bytes = bytes;
    }

    /// Begins a new segment, so that a snapshot can replace the current one.
    pub(super) fn close_segment(&mut self) {
        self.is_closing = true;
        if self.waiting.is_empty() {
            self.push(WalRecord::Hard(self.hard), true);
        }
        self.wanted = self.pushed;
    }

    /// Pauses writing until a snapshot is durable. Otherwise the disk might reject the snapshot
    /// and still accept the records that depend on it.
    pub(super) fn hold(&mut self) {
        self.held = true;
    }

    /// Discards the waiting records, because a snapshot replaces them.
    pub(super) fn forget(&mut self) {
        self.waiting.clear();
    }

    /// Resumes writing after the snapshot has become durable.
    pub(super) fn release(&mut self) {
        self.held = false;
    }

    /// Starts a new log after `base`, because a snapshot has replaced the old log.
    /// Keeps the records that were pushed since then.
    pub(super) fn restart(&mut self, base: u64, disk: DiskSubmit<'_>) {
        (self.held, self.last) = (false, base);
        let records = std::mem::take(&mut self.waiting).into();
        let obsolete = self.live.drain(..).map(|(segment, _)| segment).collect();
        self.begin(self.end.segment + 1, SegmentHeader { after: None, base }, records, obsolete, disk);
    }

    pub(super) fn segments(&self) -> usize {
        self.live.len()
    }
}

fn size(record: &WalRecord) -> u64 {
    let payload = match record {
        WalRecord::Entry(entry) => entry.payload.len() as u64,
        _ => 16,
    };
    RECORD_BYTES + payload
}

/// The bytes of a file, shared.
pub(super) type SegmentBytes = Bytes;
