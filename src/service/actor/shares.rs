//! Divides the room for waiting stored messages among the keys of one host.
//!
//! The messages of a sending shard arrive in one order for all keys, so refusing those for one key holds up the others.
//! A key with a *backlog* therefore does not count for the room that all share. It may take as much of the budget as is
//! still free. Its senders learn its *allowance*: how much more it can take, with a margin. The key is *full* for a sender
//! that holds so much for it, and that sender stops making further messages for it.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The messages of a key are a backlog from the room divided by this number.
const BACKLOGS_PER_ROOM: u64 = 16;

/// A shard, and the key of an actor.
pub(super) type Name = (u16, Arc<str>);

pub(super) struct Shares {
    budget: u64,
    /// The size of each key's messages, including those that are not stored yet.
    loads: BTreeMap<Name, u64>,
    /// The sums of the loads that are no backlog, and of the backlogs.
    sums: [u64; 2],
}

impl Shares {
    pub(super) fn new(budget: u64) -> Self {
        Shares { budget, loads: BTreeMap::new(), sums: [0; 2] }
    }

    fn room(&self) -> u64 {
        self.budget / 4
    }

    fn is_backlog(&self, load: u64) -> bool {
        load > self.room() / BACKLOGS_PER_ROOM
    }

    pub(super) fn add(&mut self, name: Name, bytes: usize) {
        self.change(name, |load| load + bytes as u64);
    }

    pub(super) fn remove(&mut self, name: Name, bytes: usize) {
        self.change(name, |load| load - bytes as u64);
    }

    pub(super) fn close(&mut self, shard: u16) {
        let names = self.loads.range((shard, Arc::default())..(shard + 1, Arc::default())).map(|(name, _)| name);
        Vec::from_iter(names.cloned()).into_iter().for_each(|name| self.change(name, |_| 0));
    }

    fn change(&mut self, name: Name, change: impl FnOnce(u64) -> u64) {
        let before: u64 = self.loads.remove(&name).unwrap_or(0);
        let after: u64 = change(before);
        self.sums[usize::from(self.is_backlog(before))] -= before;
        self.sums[usize::from(self.is_backlog(after))] += after;
        self.loads.extend((after > 0).then_some((name, after)));
    }

    fn backlog(&self, shard: u16, key: &str) -> Option<u64> {
        self.loads.get(&(shard, Arc::from(key))).copied().filter(|load| self.is_backlog(*load))
    }

    /// Returns whether a further message for a key finds room. `stored_bytes` is the used budget.
    pub(super) fn has_room(&self, shard: u16, key: &str, stored_bytes: u64) -> bool {
        self.sums[0] + self.sums[1] <= self.room()
            || match self.backlog(shard, key) {
                Some(load) => load < self.budget.saturating_sub(stored_bytes),
                None => self.sums[0] <= self.room(),
            }
    }

    /// Returns how many more bytes the senders of a key may hold for it, or `None` if the key has no backlog.
    pub(super) fn allowance(&self, shard: u16, key: &str, stored_bytes: u64) -> Option<u64> {
        let load: u64 = self.backlog(shard, key)?;
        let waiting: u64 = self.sums[0] + self.sums[1];
        // The used budget is read only once in a tick, so it can lack a whole burst.
        let free: u64 = (self.budget - self.room()).saturating_sub(stored_bytes.max(waiting));
        let shared: u64 = (self.room() / 2 + 1).saturating_sub(waiting);
        // Each byte both adds to the load and takes from what is free.
        Some(free.saturating_sub(load).div_ceil(2).max(shared))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlogs_are_full_before_they_are_refused_and_leave_room_for_other_keys() {
        let (mut shares, mut stored) = (Shares::new(6400), 0);
        let mut sizes = Vec::new();
        for key in ["a", "b", "c"] {
            let (before, mut full_at) = (stored, None);
            while shares.has_room(0, key, stored) {
                full_at = full_at.or((shares.allowance(0, key, stored) == Some(0)).then_some(stored - before));
                shares.add((0, key.into()), 100);
                stored += 100;
            }
            sizes.push((full_at, stored - before));
            assert!(shares.has_room(0, "other", stored) && shares.allowance(0, "other", stored).is_none());
        }
        assert_eq!(sizes, [(Some(2400), 3200), (Some(800), 1600), (Some(200), 800)]);
        (0..17).for_each(|key| shares.add((1, key.to_string().into()), 100));
        assert!(!shares.has_room(0, "other", stored), "many small loads fill the room");
        shares.close(1);
        shares.remove((0, "c".into()), 700);
        assert_eq!(shares.sums, [100, 4800]);
    }
}
