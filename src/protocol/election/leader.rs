//! The leader as the threads of a program see it.

use super::event::LeaderElected;
use crate::base::time::Time;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The present leader, for readers outside of the component. Clones share it.
///
/// A lock, because a program may ask on any thread, also in a callback, where it cannot wait for
/// the component. It is held for some nanoseconds.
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
