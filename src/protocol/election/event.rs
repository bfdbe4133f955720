//! Events of the election.

use super::epoch::Epoch;
use crate::base::event::Event;
use crate::base::id::Incarnation;
use std::sync::Arc;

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

/// This node no longer sees the leader of this epoch: the leader is suspected, has ended,
/// or (on the leader's own node) is replaced or its lease has expired. If the leader is still active,
/// [`LeaderElected`] follows again. [`Running::leader`](crate::Running::leader) returns the present state.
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
