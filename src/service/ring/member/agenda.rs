//! Decides what the leader's next pass over all extents is for.
//!
//! Repairs come before a rebalance. But some chunks cannot be repaired, and each attempt changes the catalog, which asks for
//! the next attempt. So a rebalance gets its turn between repairs, and the search for lost parts slows down.

use crate::id::NodeId;
use crate::service::ring::catalog::NodeState;
use crate::time::Time;
use std::time::Duration;

/// After so many repairs in a row that have moved nothing, a rebalance may go first.
const STUCK_REPAIRS_MAX: u8 = 3;

/// The first and the longest pause between two searches for the parts whose holders have left.
const SEARCH_PAUSE: Duration = Duration::from_secs(2);
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(60);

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
    stuck_repairs: u8,
    /// The time of the next search and the pause before it, while a part is missed.
    search: Option<(Time, Duration)>,
}

impl Agenda {
    /// Asks for a repair, although no node has changed.
    pub(super) fn want_repair(&mut self) {
        self.wants_repair = true;
    }

    /// Returns the work that begins now.
    pub(super) fn next(&mut self, nodes: Nodes, may_rebalance: bool, now: Time) -> Option<Work> {
        // A node that has changed may have a lost part, or room for a copy.
        if nodes != self.repaired_for {
            *self = Agenda { repaired_for: nodes, wants_repair: true, ..Agenda::default() };
        }
        let is_due: bool = self.wants_repair || self.search.is_some_and(|(at, _)| at <= now);
        if !is_due || may_rebalance && self.stuck_repairs >= STUCK_REPAIRS_MAX {
            self.stuck_repairs = 0;
            return may_rebalance.then_some(Work::Rebalance);
        }
        self.wants_repair = false;
        Some(Work::Repair)
    }

    pub(super) fn may_search(&self, now: Time) -> bool {
        self.search.is_none_or(|(at, _)| at <= now)
    }

    pub(super) fn repaired(&mut self, has_moved: bool) {
        self.stuck_repairs = if has_moved { 0 } else { self.stuck_repairs.saturating_add(1) };
    }

    pub(super) fn searched(&mut self, has_missed: bool, now: Time) {
        let pause: Duration = self.search.map_or(SEARCH_PAUSE, |(_, pause)| (2 * pause).min(SEARCH_PAUSE_MAX));
        self.search = has_missed.then_some((now + pause, pause));
    }
}
