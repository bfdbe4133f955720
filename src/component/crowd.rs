//! Crowds: clusters so large that members without a vote keep their idle traffic low.

use crate::base::event::Event;
use crate::base::id::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// A log with more members is a crowd.
pub(crate) const SMALL_CLUSTER_MAX: usize = 16;
/// The time between two heartbeats of two members of a crowd that have no vote.
pub(crate) const SLOW_HEARTBEAT: Duration = Duration::from_secs(5);

/// The voters of a crowd, sorted by id; empty in a small cluster. The last event is retained.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Crowd(Arc<[NodeId]>);

impl Event for Crowd {
    const NAME: &'static str = "crowd";
    const RETAINED: bool = true;
}

impl Crowd {
    #[cfg(feature = "replicated_log")]
    pub(crate) fn of(members: usize, voters: impl Iterator<Item = NodeId>) -> Self {
        Crowd(voters.filter(|_| members > SMALL_CLUSTER_MAX).collect())
    }

    pub(crate) fn voters(&self) -> &[NodeId] {
        &self.0
    }

    /// Returns whether the cluster is a crowd, and `node` has no vote in it.
    pub(crate) fn is_bystander(&self, node: NodeId) -> bool {
        !self.0.is_empty() && !self.0.contains(&node)
    }
}
