//! The damaged files that are kept for an operator, and the limit of their size.

use super::disk::{Effects, Waiter};
use crate::component::DiskOp;

pub(super) const QUARANTINE: &str = "quarantine";
const BYTES_MAX: u64 = 256 << 20;

/// See the module.
#[derive(Default)]
pub(super) struct Quarantine {
    /// The name and the length of each file, at the last look.
    files: Vec<(String, u64)>,
    /// The node has lacked no copy since that look. Otherwise a damaged file may be all that is left of a chunk.
    is_dispensable: bool,
}

impl Quarantine {
    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn node_lacks_copies(&mut self) {
        self.is_dispensable = false;
    }

    /// Deletes the largest files above the limit, or all if `room_is_short`. Then looks at the folder again.
    pub(super) fn review(&mut self, room_is_short: bool, effects: &mut Effects) {
        let mut excess = self.bytes().saturating_sub(if room_is_short { 0 } else { BYTES_MAX });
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
    for (lacks_copies, room_is_short, left) in [(true, true, BYTES_MAX + 1), (false, false, 1), (false, true, 0)] {
        let mut quarantine = Quarantine::default();
        quarantine.listed(vec![("large".into(), BYTES_MAX), ("small".into(), 1)]);
        if lacks_copies {
            quarantine.node_lacks_copies();
        }
        quarantine.review(room_is_short, &mut Effects::default());
        assert_eq!(quarantine.bytes(), left);
    }
}
