//! The present leader: the events that announce it, and the view that the threads of a program read.

use super::epoch::Epoch;
use crate::base::event::Event;
use crate::base::id::Incarnation;
use crate::base::time::Time;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The present leader, for readers outside of the component. Clones share it.
///
/// This is a lock and not a call, because a program may ask in a callback, where it cannot wait for the component. The
/// lock is held for some nanoseconds.
#[derive(Clone, Default, Debug)]
pub struct LeaderView(Arc<Mutex<Shown>>);

#[derive(Clone, Default, Debug)]
struct Shown {
    leader: Option<LeaderElected>,
    /// Time at which this node stops to lead, unless it renews its lease before.
    lease_end: Option<Time>,
}

impl LeaderView {
    fn lock(&self) -> MutexGuard<'_, Shown> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces what readers see. `lease_end` is set on the leader's own node only.
    pub(crate) fn show(&self, leader: Option<LeaderElected>, lease_end: Option<Time>) {
        *self.lock() = Shown { leader, lease_end };
    }

    /// The leader at the time `now` of the node's clock. A node that was paused sees at once that its
    /// lease has expired.
    pub fn at(&self, now: Time) -> Option<LeaderElected> {
        let shown = self.lock();
        let expired = shown.lease_end.is_some_and(|end| now >= end);
        shown.leader.clone().filter(|_| !expired)
    }
}

/// A leader was elected. The last event is retained for late subscribers. The leader's
/// own node publishes the event again, with the same epoch, when the leader renews a
/// lease that had expired.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderElected {
    /// The leader's epoch. Every command of the leader carries the epoch.
    pub epoch: Epoch,
    /// The leader.
    pub leader: Incarnation,
    /// The leader's name.
    pub name: Arc<str>,
}

impl Event for LeaderElected {
    const NAME: &'static str = "leader_elected";
    const RETAINED: bool = true;
}

/// This node no longer sees the leader of this epoch: the leader is suspected, has ended or resigned, has lost its key
/// or its membership in the log (safe mode), or (on the leader's own node) is replaced or its lease has expired. If the
/// leader is still active, [`LeaderElected`] follows again. [`Running::leader`](crate::Running::leader) returns the
/// present state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LeaderLost {
    /// The former leader's epoch.
    pub epoch: Epoch,
    /// The former leader.
    pub leader: Incarnation,
    /// The former leader's name.
    pub name: Arc<str>,
}

impl Event for LeaderLost {
    const NAME: &'static str = "leader_lost";
}

/// The rank of this incarnation in an election. Published only if tracing for checkers is enabled.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct ElectionRank {
    /// The number of the election.
    pub number: u64,
    /// The bucket of the node's load score.
    pub bucket: Option<u8>,
}

impl Event for ElectionRank {
    const NAME: &'static str = "election_rank";
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{Incarnation, NodeId};
    use crate::protocol::election::Epoch;
    use std::time::Duration;

    #[test]
    fn a_leader_is_shown_until_its_lease_ends() {
        let (view, node) = (LeaderView::default(), NodeId(1));
        let epoch = Epoch { number: 7, leader: node };
        let leader = LeaderElected { epoch, leader: Incarnation::new(node, 1), name: "alpha".into() };
        let second = Time::ZERO + Duration::from_secs(1);
        view.show(Some(leader.clone()), Some(second));
        assert_eq!(view.at(Time::ZERO), Some(leader.clone()));
        assert_eq!(view.at(second), None);
        view.show(Some(leader.clone()), None);
        assert_eq!(view.at(second), Some(leader), "another node leads: its lease is not known here");
    }
}
