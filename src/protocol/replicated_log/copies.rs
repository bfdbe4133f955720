//! Keeps copies of large proposals out of a leader's log. Proposers resend when the log is slow, and each copy would
//! make it slower and fill the disks.

use crate::base::id::{Incarnation, NodeId};
use std::collections::BTreeMap;

/// Smaller copies cost little. The state skips them.
const LARGE_BYTES: usize = 4096;

/// The last number up to which the leader has all proposals of each node, in their order.
#[derive(Default)]
pub(super) struct Copies(BTreeMap<NodeId, (Incarnation, u64)>);

impl Copies {
    /// Records a proposal, and returns whether the log needs it. `done` is the last applied number of its origin.
    pub(super) fn admit(&mut self, (origin, number): (Incarnation, u64), bytes: usize, done: u64) -> bool {
        let known = self.0.entry(origin.node).or_insert((origin, done));
        let last = if known.0 == origin { known.1.max(done) } else { done };
        *known = (origin, last + u64::from(number == last + 1));
        number > last || bytes < LARGE_BYTES
    }
}

#[cfg(test)]
#[test]
fn a_large_proposal_is_taken_again_only_if_it_has_overtaken_another() {
    let (mut copies, origin) =
        (Copies::default(), Incarnation { node: NodeId(1), number: crate::base::id::IncarnationNumber(1) });
    let admitted = [5, 6, 8, 6, 7, 8, 8].map(|number| copies.admit((origin, number), LARGE_BYTES, 5));
    assert_eq!(admitted, [false, true, true, false, true, true, false]);
}
