//! Recovers the log from disk at startup.
//!
//! Segments form a chain: each header names the end of the previous segment. Invalid data at or after the
//! highest known durable position is a torn tail, even if valid records follow. Invalid data before that
//! position is corruption. So a flipped bit in the very last batch is treated as a torn write. Records after
//! that position may exist only in the page cache, so the next start writes them again, at the same offset.

use super::engine::DurableState;
use super::record::{SegmentHeader, WalPosition, WalRecord, farthest_mark, take};
use super::snapshot::SnapshotMeta;
use super::wal::{SegmentBytes, Start};
use super::wire::WireEntry;
use bytes::Bytes;
use std::collections::BTreeMap;

/// A replica's state as recovered from disk.
#[derive(Debug, PartialEq)]
pub(super) struct RecoveredLog {
    pub(super) hard: DurableState,
    /// The newest whole snapshot that the log connects with.
    pub(super) snapshot: Option<(SnapshotMeta, Bytes)>,
    /// The entries after the snapshot.
    pub(super) entries: Vec<WireEntry>,
    /// Where the log continues.
    pub(super) start: Start,
    /// Segments of the chain, and the highest index in each.
    pub(super) live: Vec<(u64, u64)>,
    /// Segments that no longer belong to the log.
    pub(super) dead: Vec<u64>,
    /// Whether the log ended with an incomplete write.
    pub(super) torn: bool,
}

impl RecoveredLog {
    /// Returns the log of a new directory.
    pub(super) fn empty() -> Self {
        let start = Start::Begin { segment: 1, header: SegmentHeader::default(), records: Vec::new() };
        let hard = DurableState::default();
        RecoveredLog { hard, snapshot: None, entries: vec![], start, live: vec![], dead: vec![], torn: false }
    }
}

/// Reads the valid records of a replica's segments.
struct SegmentReader<'a> {
    replica: u64,
    segments: &'a BTreeMap<u64, SegmentBytes>,
}

impl SegmentReader<'_> {
    fn header(&self, segment: u64) -> Option<SegmentHeader> {
        match take(self.segments.get(&segment)?, 0, self.replica, segment)? {
            (WalRecord::Header(header), _) => Some(header),
            _ => None,
        }
    }

    /// Returns the records of a segment with their offsets, up to `end` or to the first invalid record.
    /// Also returns the offset at which reading stopped.
    fn records(&self, segment: u64, end: Option<u64>) -> (Vec<(u64, WalRecord)>, u64) {
        let (mut records, mut at) = (Vec::new(), 0usize);
        if let Some(bytes) = self.segments.get(&segment) {
            while end.is_none_or(|end| (at as u64) < end)
                && let Some((record, length)) = take(bytes, at, self.replica, segment)
            {
                records.push((at as u64, record));
                at += length;
            }
        }
        (records, at as u64)
    }

    /// Offset behind the last byte of a segment that is not zero.
    fn used(&self, segment: u64) -> u64 {
        let last = self.segments.get(&segment).and_then(|bytes| bytes.iter().rposition(|byte| *byte != 0));
        last.map_or(0, |last| last as u64 + 1)
    }

    /// Continues the segment of `from`, whose last record ends at `end`.
    fn resume(&self, from: WalPosition, end: u64) -> Start {
        let records = self.segments.get(&from.segment).and_then(|bytes| bytes.get(from.offset as usize..end as usize));
        let mut again = records.unwrap_or_default().to_vec();
        again.resize((end.max(self.used(from.segment)) - from.offset) as usize, 0);
        Start::Resume { from, again, end }
    }
}

/// Reads a replica's segments and snapshots (the newest first, whole ones only).
///
/// # Errors
/// Returns a description of the corruption.
pub(super) fn recover(
    replica: u64,
    segments: &BTreeMap<u64, SegmentBytes>,
    snapshots: Vec<(SnapshotMeta, Bytes)>,
) -> Result<Option<RecoveredLog>, String> {
    let reader = SegmentReader { replica, segments };
    let Some(tail) = segments.keys().rev().copied().find(|segment| reader.header(*segment).is_some()) else {
        // An incomplete first segment counts as an empty log. A mark or a snapshot proves that data was lost.
        let lost = segments.iter().any(|(segment, bytes)| farthest_mark(bytes, 0, replica, *segment).is_some());
        return if lost || !snapshots.is_empty() { Err("the log is lost or has no header".into()) } else { Ok(None) };
    };
    let chain = chain(&reader, tail);
    let mut known = segments.iter().filter_map(|(number, bytes)| farthest_mark(bytes, 0, replica, *number)).max();
    known = known.max(chain.last().and_then(|(_, header)| header.after));
    let mut log = ReplayedLog::default();
    let (mut live, mut rewrite, mut torn, mut end_of_tail) = (Vec::new(), Vec::new(), false, 0);
    for (at, (segment, header)) in chain.iter().enumerate() {
        let end = chain.get(at + 1).and_then(|(_, next)| next.after).map(|place| place.offset);
        let (records, whole) = reader.records(*segment, end);
        let here = WalPosition { segment: *segment, offset: whole };
        if end.is_some_and(|end| end != whole) || (end.is_none() && known > Some(here)) {
            return Err(format!("segment {segment:016x} is damaged at byte {whole}, which was durable"));
        }
        let (mut highest, last) = (0, *segment == tail);
        if last {
            torn = reader.used(*segment) > whole;
            end_of_tail = whole;
        }
        for (_, record) in records {
            if let WalRecord::Entry(entry) = &record {
                highest = highest.max(entry.index);
            }
            log.take(&record, header)?;
            if last && matches!(record, WalRecord::Entry(_) | WalRecord::Hard(_)) {
                rewrite.push(record);
            }
        }
        live.push((*segment, highest));
    }
    let next = segments.keys().next_back().map_or(1, |segment| segment + 1);
    let tail_header = chain.last().map(|(_, header)| *header).unwrap_or_default();
    let mut start = match known.filter(|known| known.segment == tail) {
        Some(known) => reader.resume(known, end_of_tail),
        None => {
            // The last segment's name may not be durable either: a new segment takes its place.
            live.pop();
            Start::Begin { segment: next, header: tail_header, records: rewrite }
        }
    };
    let snapshot = connect(snapshots, &log)?;
    let (index, term) = snapshot.as_ref().map_or((0, 0), |(meta, _)| (meta.index, meta.term));
    if !log.follows(index, term) {
        // the leader's snapshot took the place of this log
        let header = SegmentHeader { after: None, base: index };
        start = Start::Begin { segment: next, header, records: Vec::new() };
        log.entries.clear();
        live.clear();
    }
    log.entries.retain(|entry| entry.index > index);
    let last = log.entries.last().map_or(index, |entry| entry.index);
    let mut hard = log.hard;
    if hard.term < term {
        hard = DurableState { term, vote: 0, commit: index };
    }
    hard.commit = hard.commit.max(index).min(last);
    let dead = segments.keys().copied().filter(|segment| live.iter().all(|(alive, _)| alive != segment)).collect();
    Ok(Some(RecoveredLog { hard, snapshot, entries: log.entries, start, live, dead, torn }))
}

/// Returns the segments of the log, oldest first.
fn chain(reader: &SegmentReader<'_>, tail: u64) -> Vec<(u64, SegmentHeader)> {
    let (mut chain, mut at) = (Vec::new(), Some(tail));
    while let Some(segment) = at
        && let Some(header) = reader.header(segment)
    {
        chain.push((segment, header));
        at = header.after.map(|place| place.segment).filter(|before| *before < segment);
    }
    chain.reverse();
    chain
}

/// Returns the newest snapshot after which the log continues without a gap.
fn connect(snapshots: Vec<(SnapshotMeta, Bytes)>, log: &ReplayedLog) -> Result<Option<(SnapshotMeta, Bytes)>, String> {
    if snapshots.is_empty() && log.entries.is_empty() && log.base.unwrap_or(0) == 0 {
        return Ok(None);
    }
    let first = log.entries.first().map(|entry| entry.index).or(log.base.map(|base| base + 1));
    let connects = |meta: &SnapshotMeta| first.is_none_or(|first| meta.index + 1 >= first);
    snapshots
        .into_iter()
        .find(|(meta, _)| connects(meta))
        .map(Some)
        .ok_or_else(|| "no intact snapshot precedes the log".to_string())
}

/// The log that results from replaying the records.
#[derive(Default)]
struct ReplayedLog {
    hard: DurableState,
    base: Option<u64>,
    entries: Vec<WireEntry>,
}

impl ReplayedLog {
    fn take(&mut self, record: &WalRecord, header: &SegmentHeader) -> Result<(), String> {
        match record {
            WalRecord::Header(_) => {
                if header.after.is_none() {
                    self.base = Some(header.base);
                    self.entries.clear();
                }
            }
            WalRecord::Mark(_) => {}
            WalRecord::Hard(hard) => self.hard = *hard,
            WalRecord::Entry(entry) => {
                if let Some(first) = self.entries.first().map(|entry| entry.index) {
                    let keep = entry.index.checked_sub(first).map_or(0, |keep| keep as usize);
                    if keep > self.entries.len() {
                        return Err(format!("entries before {} are missing", entry.index));
                    }
                    self.entries.truncate(keep);
                }
                self.entries.push(entry.clone());
            }
        }
        Ok(())
    }

    /// Returns whether the entries are consistent with a snapshot at `index` and `term`.
    fn follows(&self, index: u64, term: u64) -> bool {
        match self.entries.first() {
            None => self.base.is_none_or(|base| base == index),
            Some(first) if first.index == index + 1 => true,
            Some(first) => {
                let at = index.checked_sub(first.index).map(|at| at as usize);
                at.and_then(|at| self.entries.get(at)).is_some_and(|entry| entry.term == term)
            }
        }
    }
}

#[cfg(test)]
mod tests;
