//! Recovers the log from disk at startup.
//!
//! Segments form a chain: each header names the end of the previous segment. Invalid data at or after the
//! highest known durable position is a torn tail, even if valid records follow. Invalid data before that
//! position is corruption. Marks, headers and the file `EXTENT` name such positions. Records after
//! the highest one may exist only in the page cache, so the next start writes them again, at the same offset.
//!
//! The segments are read one at a time, so that the caller can apply and forget old entries on the way.

use super::engine::DurableState;
use super::extent::LogEnd;
use super::record::{SegmentHeader, WalPosition, WalRecord, farthest_mark, next_batch, take, used_length};
use super::state_machine::LogId;
use super::wal::{SegmentBytes, Start};
use super::wire::{SnapshotMeta, WireEntry};
use std::collections::BTreeMap;

/// A replica's state as recovered from disk.
#[derive(Debug, PartialEq)]
pub(super) struct RecoveredLog {
    pub(super) hard: DurableState,
    /// The intact snapshot after which the log continues without a gap: the newest, unless `LIMITS` names another.
    pub(super) snapshot: Option<SnapshotMeta>,
    /// The entries after the snapshot.
    pub(super) entries: Vec<WireEntry>,
    /// The position after the last whole record.
    pub(super) end: WalPosition,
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
        let (hard, end) = (DurableState::default(), WalPosition::default());
        RecoveredLog { hard, snapshot: None, entries: vec![], end, start, live: vec![], dead: vec![], torn: false }
    }
}

/// The first bytes of a segment that are enough for its header.
pub(super) const HEADER_BYTES: u64 = 256;

/// Reads the segments of a replica.
pub(super) struct Recovery {
    replica: u64,
    /// All segments.
    segments: Vec<u64>,
    /// The segments of the log, oldest first.
    chain: Vec<(u64, SegmentHeader)>,
    /// The highest position that is known to be durable.
    known: Option<WalPosition>,
    synced: Option<LogEnd>,
    log: ReplayedLog,
    live: Vec<(u64, u64)>,
    tail: Option<Tail>,
}

/// The last segment of the log.
struct Tail {
    bytes: SegmentBytes,
    /// Its entries and hard states.
    records: Vec<WalRecord>,
    /// The offset after its last valid record.
    end: u64,
}

impl Tail {
    /// Returns the offset after the last byte that is not zero.
    fn used(&self) -> u64 {
        used_length(&self.bytes) as u64
    }

    /// Continues the segment at `from`.
    fn resume(&self, from: WalPosition) -> Start {
        let mut again = self.bytes.get(from.offset as usize..self.end as usize).unwrap_or_default().to_vec();
        again.resize((self.end.max(self.used()) - from.offset) as usize, 0);
        Start::Resume { from, again, end: self.end }
    }
}

impl Recovery {
    /// `starts` has at least the first [`HEADER_BYTES`] of each segment.
    pub(super) fn new(replica: u64, starts: &BTreeMap<u64, SegmentBytes>) -> Self {
        let header = |segment: u64| match take(starts.get(&segment)?, 0, replica, segment)? {
            (WalRecord::Header(header), _) => Some((segment, header)),
            _ => None,
        };
        let tail = starts.keys().rev().find_map(|segment| header(*segment));
        let before = |(segment, it): &(u64, SegmentHeader)| {
            header(it.after.map(|place| place.segment).filter(|before| before < segment)?)
        };
        let mut chain: Vec<_> = std::iter::successors(tail, before).collect();
        chain.reverse();
        let (segments, known) = (starts.keys().copied().collect(), tail.and_then(|(_, header)| header.after));
        let log = ReplayedLog::default();
        Recovery { replica, segments, chain, known, synced: None, log, live: Vec::new(), tail: None }
    }

    /// Demands that the log reaches the end that was `synced`.
    pub(super) fn reaching(self, synced: Option<LogEnd>) -> Self {
        Recovery { known: self.known.max(synced.map(|end| end.position)), synced, ..self }
    }

    /// Returns the segments in the order in which [`Recovery::read`] needs them. The tail is the last, because the
    /// marks in all other segments decide how much of it was durable.
    pub(super) fn order(&self) -> Vec<u64> {
        let chain = || self.chain.iter().map(|(segment, _)| *segment);
        let others = self.segments.iter().copied().filter(|segment| chain().all(|other| other != *segment));
        others.chain(chain()).collect()
    }

    /// Reads the next segment.
    ///
    /// # Errors
    /// Returns a description of the corruption.
    pub(super) fn read(&mut self, segment: u64, bytes: SegmentBytes) -> Result<(), String> {
        let place = self.chain.iter().position(|(other, _)| *other == segment);
        // Search for marks only in the last segment and outside the chain. The header of the last segment already
        // proves that the earlier segments of the chain are durable.
        if place.is_none_or(|at| at + 1 == self.chain.len()) {
            self.known = self.known.max(farthest_mark(&bytes, 0, self.replica, segment));
        }
        let Some(at) = place else { return Ok(()) };
        let end = self.chain.get(at + 1).and_then(|(_, next)| next.after).map(|place| place.offset);
        let (mut records, mut whole) = (Vec::new(), 0);
        while end.is_none_or(|end| whole < end)
            && let Some((record, length)) = take(&bytes, whole as usize, self.replica, segment)
        {
            records.push(record);
            whole += length as u64;
        }
        if let Some(later) = self.known.filter(|known| end.is_none() && known.segment > segment) {
            return Err(format!("segment {:016x} is missing, or has lost its beginning", later.segment));
        }
        if end.map_or(self.known > Some(WalPosition { segment, offset: whole }), |end| end != whole) {
            return Err(format!("segment {segment:016x} is damaged at byte {whole}, which was durable"));
        }
        let mut highest = 0;
        for record in &records {
            if let WalRecord::Entry(entry) = record {
                highest = highest.max(entry.index);
            }
            self.log.take(record, &self.chain[at].1)?;
        }
        self.live.push((segment, highest));
        if end.is_none() {
            records.retain(|record| matches!(record, WalRecord::Entry(_) | WalRecord::Hard(_)));
            self.tail = Some(Tail { bytes, records, end: whole });
        }
        Ok(())
    }

    /// Returns the committed entries after a state, without the newest `kept_bytes` of the log so far.
    pub(super) fn old_entries(&self, after: LogId, kept_bytes: u64) -> &[WireEntry] {
        let (entries, mut newer) = (&self.log.entries, 0);
        if !self.log.follows(after.index, after.term) {
            return &[];
        }
        let old = entries.iter().rposition(|entry| {
            newer += entry.memory();
            newer > kept_bytes && entry.index <= self.log.hard.commit
        });
        let old = &entries[..old.unwrap_or(0)];
        &old[old.partition_point(|entry| entry.index <= after.index)..]
    }

    /// Frees the entries before `index`. The last entry stays, because the next one must follow it.
    pub(super) fn forget_before(&mut self, index: u64) {
        let entries = &mut self.log.entries;
        entries.drain(..entries.partition_point(|entry| entry.index < index).min(entries.len().saturating_sub(1)));
    }

    /// Ends the recovery. `snapshots` are the whole ones, the best first.
    ///
    /// # Errors
    /// Returns a description of the corruption.
    pub(super) fn finish(self, snapshots: Vec<SnapshotMeta>) -> Result<Option<RecoveredLog>, String> {
        let Recovery { segments, chain, known, synced, mut log, mut live, .. } = self;
        let (Some(tail), Some(&(number, header))) = (self.tail, chain.last()) else {
            // An incomplete first segment counts as an empty log. A mark or a snapshot proves that data was lost.
            let is_lost = known.is_some() || !snapshots.is_empty();
            return if is_lost { Err("the log is lost or has no header".into()) } else { Ok(None) };
        };
        let (next, torn) = (segments.last().map_or(1, |segment| segment + 1), tail.used() > tail.end);
        let end = WalPosition { segment: number, offset: tail.end };
        let mut start = match known.filter(|known| known.segment == number) {
            Some(known) => tail.resume(known),
            None => {
                // The last segment's name may not be durable either: a new segment takes its place.
                live.pop();
                Start::Begin { segment: next, header, records: tail.records }
            }
        };
        let (snapshot, is_empty) = (connect(snapshots, &log)?, log.entries.is_empty());
        let (index, term) = snapshot.as_ref().map_or((0, 0), |meta| (meta.index, meta.term));
        if !log.follows(index, term) {
            // A leader's snapshot has replaced this log, so begin a new one after it.
            let header = SegmentHeader { after: None, base: index };
            start = Start::Begin { segment: next, header, records: Vec::new() };
            log.entries.clear();
            live.clear();
        }
        log.entries.retain(|entry| entry.index > index);
        let last = log.entries.last().map_or(index, |entry| entry.index);
        // If the remaining segments hold no entries, only the last index in `EXTENT` shows whether a missing segment
        // held entries after the snapshot.
        if let Some((end, before)) = synced.zip(chain[0].1.after)
            && is_empty
            && end.position >= before
            && end.last > last
        {
            return Err(format!("the entries behind {last} are missing"));
        }
        let mut hard = log.hard;
        if hard.term < term {
            hard = DurableState { term, vote: 0, commit: index };
        }
        hard.commit = hard.commit.max(index).min(last);
        let dead = segments.into_iter().filter(|segment| live.iter().all(|(alive, _)| alive != segment)).collect();
        Ok(Some(RecoveredLog { hard, snapshot, entries: log.entries, end, start, live, dead, torn }))
    }
}

/// Returns the first of `snapshots`, which are in order of preference, after which the log continues without a gap.
fn connect(snapshots: Vec<SnapshotMeta>, log: &ReplayedLog) -> Result<Option<SnapshotMeta>, String> {
    if snapshots.is_empty() && log.entries.is_empty() && log.base.unwrap_or(0) == 0 {
        return Ok(None);
    }
    let first = log.entries.first().map(|entry| entry.index).or(log.base.map(|base| base + 1));
    let connects = |meta: &SnapshotMeta| first.is_none_or(|first| meta.index + 1 >= first);
    snapshots.into_iter().find(connects).map(Some).ok_or_else(|| "no intact snapshot precedes the log".to_string())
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

/// Collects what is left of a damaged log: the entries that follow a snapshot without a gap. It serves only to found a
/// new group, because only an operator may accept the loss of the rest.
pub(super) struct Salvage {
    replica: u64,
    snapshot: SnapshotMeta,
    entries: Vec<WireEntry>,
    hard: DurableState,
    /// Set at the first gap in the entries after the snapshot. The lost records may have replaced entries, so later
    /// ones may not fit.
    has_ended: bool,
}

impl Salvage {
    pub(super) fn new(replica: u64, snapshot: SnapshotMeta) -> Self {
        Salvage { replica, snapshot, entries: Vec::new(), hard: DurableState::default(), has_ended: false }
    }

    /// Reads a segment. The oldest segment comes first.
    pub(super) fn read(&mut self, segment: u64, bytes: &SegmentBytes) {
        let mut at = 0;
        loop {
            let Some((record, length)) = take(bytes, at, self.replica, segment) else {
                // Skip a damaged batch while no entry after the snapshot has been seen: the snapshot may cover it.
                let Some(next) = next_batch(bytes, at).filter(|_| self.entries.is_empty()) else { return };
                at = next;
                continue;
            };
            at += length;
            match record {
                WalRecord::Hard(hard) => self.hard = hard,
                WalRecord::Entry(entry) if !self.has_ended => self.add(entry),
                _ => {}
            }
        }
    }

    fn add(&mut self, entry: WireEntry) {
        // A lower term belongs to a log that the snapshot has replaced.
        match entry.index.checked_sub(self.snapshot.index + 1).filter(|_| entry.term >= self.snapshot.term) {
            None => self.entries.clear(),
            Some(before) if before > self.entries.len() as u64 => self.has_ended = true,
            Some(before) => {
                self.entries.truncate(before as usize);
                self.entries.push(entry);
            }
        }
    }

    /// Returns a log that takes the place of the segments `dead`.
    pub(super) fn finish(self, dead: Vec<u64>) -> RecoveredLog {
        let Salvage { snapshot, entries, hard, .. } = self;
        let hard = DurableState { commit: hard.commit.max(snapshot.index), ..hard };
        RecoveredLog { hard, snapshot: Some(snapshot), entries, dead, ..RecoveredLog::empty() }
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod salvage_tests {
    use super::*;
    use crate::protocol::replicated_log::engine::normal;
    use crate::protocol::replicated_log::record::put;

    #[test]
    fn only_damage_behind_the_snapshot_costs_entries() {
        for (damaged, left) in [(1, 3), (2, 3), (3, 0), (4, 1)] {
            let mut bytes = Vec::new();
            for index in 1..=5 {
                put(&mut bytes, 7, 1, &WalRecord::Mark(WalPosition::default()));
                put(&mut bytes, 7, 1, &WalRecord::Entry(normal(1, index, b"x")));
                *bytes.last_mut().unwrap() ^= u8::from(index == damaged);
            }
            let mut salvage = Salvage::new(7, SnapshotMeta { index: 2, term: 1, ..SnapshotMeta::default() });
            salvage.read(1, &bytes.into());
            assert_eq!(salvage.finish(Vec::new()).entries.len(), left, "entry {damaged}");
        }
    }
}
