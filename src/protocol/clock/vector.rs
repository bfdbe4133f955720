//! Vector clocks: one counter per incarnation. Source: Fidge 1988; Mattern, *Virtual
//! Time and Global States of Distributed Systems*, 1989.

use crate::base::id::Incarnation;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// A vector time. Two times compare only if one happened before the other;
/// concurrent ones do not, which is why there is no total order here.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct VectorClock {
    entries: BTreeMap<Incarnation, u64>,
}

impl VectorClock {
    /// How many events of `incarnation` this time includes.
    pub fn get(&self, incarnation: Incarnation) -> u64 {
        self.entries.get(&incarnation).copied().unwrap_or(0)
    }

    /// Counts `events` events of `incarnation`.
    pub fn tick(&mut self, incarnation: Incarnation, events: u32) {
        let entry = self.entries.entry(incarnation).or_insert(0);
        *entry = entry.saturating_add(u64::from(events));
    }

    /// Raises the entry of `incarnation` to `count`.
    pub fn raise(&mut self, incarnation: Incarnation, count: u64) {
        if count > 0 {
            let entry = self.entries.entry(incarnation).or_insert(0);
            *entry = count.max(*entry);
        }
    }

    /// Raises every entry to at least that of `other`.
    pub fn merge(&mut self, other: &VectorClock) {
        for (incarnation, count) in &other.entries {
            self.raise(*incarnation, *count);
        }
    }

    /// Drops the entries of incarnations for which `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(Incarnation) -> bool) {
        self.entries.retain(|incarnation, _| keep(*incarnation));
    }

    /// Returns the entries, ordered by incarnation.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = (Incarnation, u64)> {
        self.entries.iter().map(|(incarnation, count)| (*incarnation, *count))
    }

    fn within(&self, other: &VectorClock) -> bool {
        self.entries.iter().all(|(incarnation, count)| *count <= other.get(*incarnation))
    }
}

impl FromIterator<(Incarnation, u64)> for VectorClock {
    fn from_iter<I: IntoIterator<Item = (Incarnation, u64)>>(entries: I) -> Self {
        let mut clock = VectorClock::default();
        for (incarnation, count) in entries {
            clock.raise(incarnation, count);
        }
        clock
    }
}

impl PartialOrd for VectorClock {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        match (self.within(other), other.within(self)) {
            (true, true) => Some(Ordering::Equal),
            (true, false) => Some(Ordering::Less),
            (false, true) => Some(Ordering::Greater),
            (false, false) => None,
        }
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(vector_clock: VectorClock);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;

    fn incarnation(n: u64) -> Incarnation {
        Incarnation::new(NodeId(n), 1)
    }

    #[test]
    fn concurrent_times_do_not_compare() {
        let (mut a, mut b) = (VectorClock::default(), VectorClock::default());
        a.tick(incarnation(1), 1);
        b.tick(incarnation(2), 1);
        assert_eq!(a.partial_cmp(&b), None);
        let before = b.clone();
        b.merge(&a);
        b.tick(incarnation(2), 1);
        assert!(a < b && before < b);
        assert_eq!(b.partial_cmp(&b.clone()), Some(Ordering::Equal));
    }

    #[test]
    fn a_zero_entry_is_no_entry() {
        let with: VectorClock = [(incarnation(1), 0)].into_iter().collect();
        assert_eq!(with, VectorClock::default());
    }
}
