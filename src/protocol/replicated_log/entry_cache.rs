//! The engine's storage. All entries are in memory, because the engine reads synchronously and the disk
//! is asynchronous. Compaction after each snapshot limits the size. A large state has rare snapshots, so its cache is
//! also trimmed between them.

use super::wire::SnapshotMeta;
use raft::eraftpb::{Entry, HardState, Snapshot};
use raft::storage::{GetEntriesContext, RaftState};
use raft::{Error, Result, Storage, StorageError};
use std::cell::Cell;
use std::collections::VecDeque;

/// The entries after the compaction point, and the metadata of the newest snapshot.
pub(super) struct EntryCache {
    hard: HardState,
    /// The entry before the first: its index and term.
    base: (u64, u64),
    entries: VecDeque<Entry>,
    bytes: u64,
    newest: SnapshotMeta,
    /// Set when a follower needs a snapshot and the newest one does not serve: it does not list that follower as a
    /// member, or the cached entries do not continue it.
    wanted: Cell<bool>,
}

impl EntryCache {
    /// Creates the cache from recovered `entries`, which follow `base`.
    pub(super) fn new(hard: HardState, newest: SnapshotMeta, base: (u64, u64), entries: Vec<Entry>) -> Self {
        let bytes = entries.iter().map(size).sum();
        EntryCache { hard, base, entries: entries.into(), bytes, newest, wanted: Cell::new(false) }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    /// Returns the entries after `index`, unless some of them were dropped.
    pub(super) fn after(&self, index: u64) -> Option<impl Iterator<Item = &Entry>> {
        Some(self.entries.iter().skip(index.checked_sub(self.base.0)? as usize))
    }

    /// Returns whether the entries after `index` have more than this many bytes, or some of them were dropped.
    pub(super) fn exceeds_after(&self, index: u64, bytes: u64) -> bool {
        // Compare the total first, which saves most calls a pass over the entries.
        self.after(index).is_none_or(|entries| self.bytes > bytes && entries.map(size).sum::<u64>() > bytes)
    }

    /// Returns whether a follower needs a newer snapshot than the newest one, and clears that flag.
    pub(super) fn wants_snapshot(&self) -> bool {
        self.wanted.take()
    }

    /// Appends entries. Replaces all existing entries from the first new index onwards.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let keep = first.index.saturating_sub(self.base.0 + 1) as usize;
        for gone in self.entries.drain(keep.min(self.entries.len())..) {
            self.bytes -= size(&gone);
        }
        self.bytes += entries.iter().map(size).sum::<u64>();
        self.entries.extend(entries.iter().cloned());
    }

    pub(super) fn set_hard(&mut self, hard: HardState) {
        self.hard = hard;
    }

    /// Makes a durable local snapshot available for sending, and drops the entries up to `index`.
    pub(super) fn compact(&mut self, newest: SnapshotMeta, index: u64) {
        if self.term(index).is_ok() {
            while self.base.0 < index && self.drop_first() {}
        }
        self.newest = newest;
        // If this snapshot does not serve either, the engine asks again.
        self.wanted.set(false);
    }

    /// Drops the oldest entries up to `applied`, but leaves at least `bytes` in the cache.
    pub(super) fn trim(&mut self, bytes: u64, applied: u64) {
        while self.base.0 < applied && self.entries.front().is_some_and(|first| self.bytes - size(first) >= bytes) {
            self.drop_first();
        }
    }

    fn drop_first(&mut self) -> bool {
        let Some(gone) = self.entries.pop_front() else { return false };
        self.bytes -= size(&gone);
        self.base = (gone.index, gone.term);
        true
    }

    /// Replaces all entries with a leader's snapshot.
    pub(super) fn install(&mut self, meta: &SnapshotMeta) {
        self.base = (meta.index, meta.term);
        self.entries.clear();
        self.bytes = 0;
        self.newest = meta.clone();
    }
}

fn size(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len() + 64) as u64
}

impl Storage for EntryCache {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState { hard_state: self.hard.clone(), conf_state: self.newest.conf.to_raft() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.base.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let range = (low - self.base.0 - 1) as usize..(high - self.base.0 - 1) as usize;
        let (mut left, mut taken) = (max_size.into().unwrap_or(u64::MAX), Vec::new());
        for entry in self.entries.range(range) {
            if !taken.is_empty() && size(entry) > left {
                break;
            }
            left = left.saturating_sub(size(entry));
            taken.push(entry.clone());
        }
        Ok(taken)
    }

    fn term(&self, index: u64) -> Result<u64> {
        match index.checked_sub(self.base.0) {
            None => Err(Error::Store(StorageError::Compacted)),
            Some(0) => Ok(self.base.1),
            Some(n) => {
                self.entries.get(n as usize - 1).map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
            }
        }
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    /// Returns the metadata of the newest snapshot; its data is sent as a stream. A snapshot at index zero
    /// counts as unavailable, because the engine would panic. So does a snapshot from before the receiver
    /// became a member, because the receiver would ignore it, and a snapshot that the cached entries do not continue.
    fn snapshot(&self, request_index: u64, to: u64) -> Result<Snapshot> {
        let serves = self.newest.conf.has(to) && self.newest.index >= self.base.0;
        self.wanted.set(self.wanted.get() || !serves);
        if self.newest.index == 0 || self.newest.index < request_index || !serves {
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        Ok(self.newest.to_raft())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::replicated_log::engine::normal;
    use crate::protocol::replicated_log::wire::GroupConfig;

    fn store(entries: u64) -> EntryCache {
        let conf = GroupConfig { voters: vec![1, 2], ..GroupConfig::default() };
        let entries = (2..2 + entries).map(|index| normal(1, index, b"some bytes").to_raft()).collect();
        EntryCache::new(HardState::default(), SnapshotMeta { index: 1, term: 1, conf }, (1, 1), entries)
    }

    fn all(store: &EntryCache, low: u64, high: u64) -> Result<Vec<u64>> {
        let entries = store.entries(low, high, None, GetEntriesContext::empty(false))?;
        Ok(entries.iter().map(|entry| entry.index).collect())
    }

    #[test]
    fn trap_11_what_is_compacted_is_not_read_but_had_from_a_snapshot() {
        let mut store = store(10);
        let before = store.bytes();
        store.compact(SnapshotMeta { index: 9, ..store.newest.clone() }, 6);
        assert!(store.bytes() < before, "bounded");
        assert_eq!((store.first_index(), store.last_index()), (Ok(7), Ok(11)));
        assert_eq!(all(&store, 7, 12), Ok(vec![7, 8, 9, 10, 11]));
        assert_eq!(all(&store, 6, 12), Err(Error::Store(StorageError::Compacted)));
        assert_eq!(store.snapshot(0, 2).map(|it| it.get_metadata().index), Ok(9));
        assert!(!store.wants_snapshot());
        assert!(store.snapshot(0, 3).is_err() && store.wants_snapshot(), "one that does not know its receiver");
    }

    #[test]
    fn a_conflict_takes_the_place_of_what_stood_there() {
        let mut store = store(5);
        store.append(&[normal(2, 4, b"other").to_raft()]);
        assert_eq!((store.last(), store.term(4), store.term(3)), (4, Ok(2), Ok(1)));
        assert!(store.term(5).is_err());
    }
}
