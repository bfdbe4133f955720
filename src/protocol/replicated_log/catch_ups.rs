//! The followers that got a snapshot, and have yet to catch up. The leader keeps the entries behind their snapshots.
//!
//! If writes are slower than the link, they add less than the snapshot's size while it travels. The snapshot itself is
//! up to half of its size old. So that much memory lets each such follower catch up with one snapshot.

use super::engine::Engine;
use std::collections::BTreeMap;

struct CatchUp {
    /// The index of its snapshot; `None` once the entries behind that snapshot have exceeded their limit.
    index: Option<u64>,
    /// Whether the link has been too slow for an earlier snapshot.
    is_repeated: bool,
}

/// See the module.
#[derive(Default)]
pub(super) struct CatchUps {
    followers: BTreeMap<u64, CatchUp>,
    floor: Option<u64>,
}

impl CatchUps {
    /// Records that `replica` is being sent the snapshot at `index`.
    pub(super) fn begin(&mut self, replica: u64, index: u64) {
        let is_repeated = self.followers.get(&replica).is_some_and(|it| it.is_repeated || it.index.is_none());
        self.followers.insert(replica, CatchUp { index: Some(index), is_repeated });
        self.floor = Some(self.floor().min(index));
    }

    pub(super) fn forget(&mut self, replica: u64) {
        self.followers.remove(&replica);
    }

    /// Returns the index behind which entries must stay.
    pub(super) fn floor(&self) -> u64 {
        self.floor.unwrap_or(u64::MAX)
    }

    /// Follows the progress of the followers, and gives up those that need more than `bytes_max` of entries.
    pub(super) fn review(&mut self, engine: &Engine, bytes_max: u64) {
        let is_behind = |replica: u64| engine.leads() && engine.matched(replica).is_some_and(|it| it < engine.commit());
        self.followers.retain(|replica, _| is_behind(*replica));
        let needs = |(replica, it): (&u64, &mut CatchUp)| {
            let floor = it.index?.max(engine.matched(*replica)?);
            it.index = it.index.filter(|_| !engine.store().exceeds_after(floor, bytes_max));
            it.index.and(Some(floor))
        };
        self.floor = self.followers.iter_mut().filter_map(needs).min();
    }

    /// Returns the replicas that get one snapshot after the other.
    pub(super) fn looping(&self) -> impl Iterator<Item = u64> {
        self.followers.iter().filter(|(_, it)| it.is_repeated).map(|(replica, _)| *replica)
    }
}
