//! The two kinds of files that the store deletes when its disk is full: the disk reserve, and quarantined files.

use super::effects::{Effects, Waiter};
use crate::component::DiskOp;

const RESERVE_FILE: &str = "ballast";

/// A preallocated file that is deleted when the disk is full. Deleting a chunk writes a tombstone before it frees
/// anything, so without the reserve a full disk could never be emptied.
#[derive(Default)]
pub(super) struct DiskReserve {
    bytes: u64,
    is_released: bool,
}

impl DiskReserve {
    /// Starts to allocate a reserve of `bytes`. With 0 there is no reserve, and the disk never counts as full.
    pub(super) fn new(bytes: u64, effects: &mut Effects) -> Self {
        let reserve = DiskReserve { bytes, is_released: false };
        reserve.create(effects);
        reserve
    }

    /// Returns whether the reserve was released. New chunks must be refused until it is allocated again.
    pub(super) fn is_released(&self) -> bool {
        self.is_released
    }

    pub(super) fn create(&self, effects: &mut Effects) {
        if self.bytes > 0 {
            effects.disk(DiskOp::Allocate { name: RESERVE_FILE.into(), bytes: self.bytes }, Waiter::DiskReserve);
        }
    }

    pub(super) fn created(&mut self) {
        self.is_released = false;
    }

    /// Deletes the reserve's file, because the disk is full.
    pub(super) fn release(&mut self, effects: &mut Effects) {
        if self.bytes > 0 {
            if !std::mem::replace(&mut self.is_released, true) {
                log::warn!(target: "nodewright::ring_holder", "the disk is full; its reserve, the file `ballast`, makes room for deletions");
            }
            effects.disk(DiskOp::Remove { name: RESERVE_FILE.into() }, Waiter::Nobody);
        }
    }
}

pub(super) const QUARANTINE: &str = "quarantine";
const QUARANTINE_BYTES_MAX: u64 = 256 << 20;

/// The damaged files that are kept for an operator to examine, up to [`QUARANTINE_BYTES_MAX`].
#[derive(Default)]
pub(super) struct Quarantine {
    /// The name and length of each file at the last listing, the largest last.
    files: Vec<(String, u64)>,
    /// Whether the node has had all its copies since that listing. Otherwise a damaged file may be all that is left of
    /// a chunk, and must stay.
    is_dispensable: bool,
}

impl Quarantine {
    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn node_lacks_copies(&mut self) {
        self.is_dispensable = false;
    }

    /// Deletes the largest files above the limit, or all files if space is low. Then lists the directory again.
    pub(super) fn review(&mut self, is_space_low: bool, effects: &mut Effects) {
        let mut excess = self.bytes().saturating_sub(if is_space_low { 0 } else { QUARANTINE_BYTES_MAX });
        while self.is_dispensable
            && excess > 0
            && let Some((name, bytes)) = self.files.pop()
        {
            excess = excess.saturating_sub(bytes);
            effects.disk(DiskOp::Remove { name: format!("{QUARANTINE}/{name}") }, Waiter::Nobody);
        }
        effects.disk(DiskOp::List { name: QUARANTINE.into() }, Waiter::Quarantine);
    }

    pub(super) fn listed(&mut self, mut files: Vec<(String, u64)>) {
        files.sort_by_key(|(_, bytes)| *bytes);
        *self = Quarantine { files, is_dispensable: true };
    }
}

#[cfg(test)]
#[test]
fn damaged_files_go_only_for_room_and_only_after_their_repair() {
    for (lacks_copies, is_space_low, left) in
        [(true, true, QUARANTINE_BYTES_MAX + 1), (false, false, 1), (false, true, 0)]
    {
        let mut quarantine = Quarantine::default();
        quarantine.listed(vec![("large".into(), QUARANTINE_BYTES_MAX), ("small".into(), 1)]);
        if lacks_copies {
            quarantine.node_lacks_copies();
        }
        quarantine.review(is_space_low, &mut Effects::default());
        assert_eq!(quarantine.bytes(), left);
    }
}
