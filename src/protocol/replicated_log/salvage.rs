//! Collects what is left of a damaged log, for a new group. Only an operator may accept that loss.

use super::engine::DurableState;
use super::record::{WalRecord, next_batch, take};
use super::recovery::RecoveredLog;
use super::snapshot_meta::SnapshotMeta;
use super::wal::SegmentBytes;
use super::wire::WireEntry;

/// The entries that follow a snapshot without a gap.
pub(super) struct Salvage {
    replica: u64,
    snapshot: SnapshotMeta,
    entries: Vec<WireEntry>,
    hard: DurableState,
    /// Set by a gap behind the snapshot. The lost records may have replaced entries, so later ones may not fit.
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
                // Damage costs nothing if the snapshot covers its batch.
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
mod tests {
    use super::*;
    use crate::protocol::replicated_log::engine::normal;
    use crate::protocol::replicated_log::record::{WalPosition, put};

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
