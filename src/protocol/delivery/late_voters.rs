//! Keeps the first best-effort broadcasts for the configured voters that have never connected.
//!
//! The links could queue them, as they do for the other deliveries. But a receipt of best effort counts the bytes on each
//! link, and a component does not learn which links have taken a message to all.

use super::stored_batch::StoredBatch;
use crate::base::id::NodeId;
use std::collections::BTreeSet;

/// The default waits for nobody.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct LateVoters {
    missing: usize,
    met: BTreeSet<NodeId>,
    batches: Vec<(u64, StoredBatch)>,
    room_bytes: u64,
}

impl LateVoters {
    /// Keeps batches up to `room_bytes`, and one more, until `missing` voters are met.
    pub(super) fn new(missing: usize, room_bytes: u64) -> Self {
        LateVoters { missing, room_bytes, ..LateVoters::default() }
    }

    pub(super) fn keep(&mut self, seq: u64, held: &StoredBatch) {
        if self.missing > 0 && self.room_bytes > 0 {
            self.room_bytes = self.room_bytes.saturating_sub(held.cost());
            self.batches.push((seq, held.clone()));
        }
    }

    /// Returns the batches for a voter that has connected. Only its first incarnation gets any.
    pub(super) fn meet(&mut self, voter: NodeId) -> Vec<(u64, StoredBatch)> {
        if self.missing == 0 || !self.met.insert(voter) {
            return Vec::new();
        }
        self.missing -= 1;
        if self.missing == 0 { std::mem::take(self).batches } else { self.batches.clone() }
    }
}
