//! Finds the leases of this incarnation that nobody holds: the answer to their grant was lost, or their release has failed.
//! They would keep their locks for the whole time to live.

use crate::base::time::Time;
use std::collections::BTreeSet;
use std::time::Duration;

/// A lease is a stray if two sweeps in a row find it without a claim. An ordinary release is done by then.
pub(super) const SWEEP_PERIOD: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct StrayLeases {
    listed: BTreeSet<u64>,
    /// The leases without a claim at the last sweep.
    unclaimed: BTreeSet<u64>,
    /// The number of the newest claim at the last sweep.
    newest_claim: u64,
    next_sweep: Time,
}

impl StrayLeases {
    /// Takes the ids of this incarnation's leases in the map.
    pub(super) fn observe(&mut self, listed: impl Iterator<Item = u64>) {
        self.listed = listed.collect();
    }

    /// Returns the strays, if a sweep is due. `is_asking` says whether a claim up to a number waits for its grant.
    pub(super) fn due(
        &mut self,
        now: Time,
        claimed: impl Iterator<Item = u64>,
        is_asking: impl FnOnce(u64) -> bool,
        newest_claim: u64,
    ) -> Vec<u64> {
        // One of the unclaimed leases may be the answer to such a claim.
        if now < self.next_sweep || is_asking(self.newest_claim) {
            return Vec::new();
        }
        let mut unclaimed: BTreeSet<u64> = self.listed.clone();
        claimed.for_each(|id| _ = unclaimed.remove(&id));
        let strays: Vec<u64> = unclaimed.intersection(&self.unclaimed).copied().collect();
        (self.unclaimed, self.newest_claim, self.next_sweep) = (unclaimed, newest_claim, now + SWEEP_PERIOD);
        strays
    }
}
