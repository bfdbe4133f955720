//! Decides what the leader's next pass over all extents is for.
//!
//! Repairs come before a rebalance. But some chunks cannot be repaired, and each attempt changes the catalog, which asks for
//! the next attempt. So repairs that keep failing slow down, and a rebalance gets its turn between them.

use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::service::ring::catalog::NodeState;
use std::time::Duration;

/// After so many repairs in a row that have moved nothing, a rebalance may go on.
const STUCK_REPAIRS_MAX: u32 = 3;

/// The first and the longest pause after a repair that has failed.
const RETRY_AFTER: Duration = Duration::from_secs(2);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// Each node with its state, and whether it takes chunks.
pub(super) type Nodes = Vec<(NodeId, NodeState, bool)>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Work {
    Repair,
    Rebalance,
}

/// See the module.
#[derive(Default)]
pub(super) struct Agenda {
    /// The nodes at the start of the last repair.
    repaired_for: Nodes,
    wants_repair: bool,
    stuck_repairs: u32,
    /// The earliest time for the next repair, if the last one has failed.
    retry_at: Option<Time>,
    last: Option<Work>,
}

impl Agenda {
    /// Asks for a repair, although no node has changed.
    pub(super) fn want_repair(&mut self) {
        self.wants_repair = true;
    }

    /// Asks for a repair that interrupts a rebalance, as a change of the nodes does.
    pub(super) fn want_repair_now(&mut self) {
        self.repaired_for.clear();
    }

    /// Returns whether the nodes have changed since the last repair began.
    pub(super) fn is_outdated(&self, nodes: &Nodes) -> bool {
        *nodes != self.repaired_for
    }

    /// The same, but a node that is only full or silent is no change.
    pub(super) fn has_outdated_states(&self, nodes: &Nodes) -> bool {
        nodes.iter().map(|it| (it.0, it.1)).ne(self.repaired_for.iter().map(|it| (it.0, it.1)))
    }

    /// Returns whether a repair that has failed should be tried again.
    pub(super) fn is_retry_due(&self, now: Time) -> bool {
        self.retry_at.is_some_and(|at| at <= now)
    }

    /// Returns the work that begins now.
    pub(super) fn next(&mut self, nodes: Nodes, may_rebalance: bool, now: Time) -> Option<Work> {
        // A node that has changed may have a lost part, or room for a copy.
        if self.is_outdated(&nodes) {
            *self = Agenda { repaired_for: nodes, wants_repair: true, ..Agenda::default() };
        }
        if !self.wants_repair {
            self.stuck_repairs = 0;
        }
        let can_rebalance: bool = may_rebalance && (!self.wants_repair || self.stuck_repairs >= STUCK_REPAIRS_MAX);
        let can_repair: bool = self.wants_repair && self.retry_at.is_none_or(|at| at <= now);
        let work: Work = match (can_repair, can_rebalance) {
            (false, false) => return None,
            (true, true) if self.last == Some(Work::Repair) && self.retry_at.is_none() => Work::Rebalance,
            (true, _) => Work::Repair,
            (false, true) => Work::Rebalance,
        };
        if work == Work::Repair {
            (self.wants_repair, self.retry_at) = (false, None);
        }
        Some(*self.last.insert(work))
    }

    /// Takes the result of a whole repair: whether it has moved a part, and whether a move has failed.
    pub(super) fn repaired(&mut self, has_moved: bool, has_failed: bool, now: Time) {
        let doublings: u32 = if has_moved { 0 } else { self.stuck_repairs.min(8) };
        self.retry_at = has_failed.then_some(now + (RETRY_AFTER * (1 << doublings)).min(RETRY_AFTER_MAX));
        self.wants_repair |= has_failed;
        self.stuck_repairs = if has_moved { 0 } else { self.stuck_repairs.saturating_add(1) };
    }
}
