//! Turns a snapshot into a sequence of disk operations.

use super::load_directory::{SNAPSHOTS, UNFINISHED, snapshot_name};
use super::snapshot::Encoder;
use crate::component::DiskOp;
use std::collections::VecDeque;

/// A snapshot is written and synced in pieces of this size.
const PIECE_BYTES: usize = 4 << 20;

/// Creates a file, syncs it, renames it, and syncs the directory. Each operation must wait for the success of the previous
/// one. So only a synced file gets a snapshot's name, and recovery can rely on that name.
pub(super) struct SnapshotFile {
    index: u64,
    steps: VecDeque<DiskOp>,
    /// The bytes behind the steps; `None` once the steps end with the rename.
    rest: Option<Encoder>,
}

impl SnapshotFile {
    /// The operations begin with `guards`, and need [`remove_unfinished`] before them.
    pub(super) fn new(index: u64, guards: Vec<DiskOp>, bytes: Encoder) -> Self {
        SnapshotFile { index, steps: guards.into(), rest: Some(bytes) }
    }
}

/// Returns the operation that removes an incomplete snapshot.
pub(super) fn remove_unfinished() -> DiskOp {
    DiskOp::Remove { name: UNFINISHED.into() }
}

impl Iterator for SnapshotFile {
    type Item = DiskOp;

    fn next(&mut self) -> Option<DiskOp> {
        if self.steps.is_empty() {
            let name = || UNFINISHED.to_string();
            // Disk operations keep their order. New entries are synced between the pieces, not after the whole snapshot.
            self.steps.extend(match self.rest.as_mut()?.next_part(PIECE_BYTES) {
                Some(bytes) => [DiskOp::Append { name: name(), bytes }, DiskOp::Sync { name: name() }],
                None => {
                    self.rest = None;
                    let to = snapshot_name(self.index);
                    [DiskOp::Rename { from: name(), to }, DiskOp::SyncDir { name: SNAPSHOTS.into() }]
                }
            });
        }
        self.steps.pop_front()
    }
}
