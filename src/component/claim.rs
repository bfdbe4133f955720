//! What a node says about its cluster in a handshake. The cluster secret does not identify a cluster, because several
//! may share it. So nodes compare these claims, to avoid mixing two clusters and to detect a split brain.

use crate::base::event::Event;
use crate::base::id::NodeId;
use serde::{Deserialize, Serialize};

/// A node's view of its cluster. The log makes it, and each handshake carries it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterClaim {
    /// The id of the cluster that the node belongs to, or is entering.
    pub(crate) cluster: Option<u64>,
    pub(crate) members: Vec<NodeId>,
    /// The clusters from whose data this one was recovered or restored.
    pub(crate) predecessors: Vec<u64>,
    /// The predecessor that the operator has declared lost.
    pub(crate) replaces: Option<u64>,
    /// The cluster has never had another member than this node.
    pub(crate) is_alone: bool,
    /// The cluster has taken no write since it was bootstrapped, recovered or restored. A cluster of one node counts
    /// only the data of its users, because services write at their start.
    pub(crate) is_unused: bool,
    /// The cluster has taken a write since all of its nodes were last down.
    pub(crate) has_written: bool,
    pub(crate) has_majority: bool,
    /// The other cluster whose appearance has made this node stop serving, to avoid a split brain.
    pub(crate) fenced_by: Option<u64>,
    /// A cluster that never makes this node stop serving, because the operator has lifted that fence.
    pub(crate) ignores: Option<u64>,
}

impl ClusterClaim {
    /// Returns whether both nodes have a cluster, and not the same one.
    pub(crate) fn differs_from(&self, other: &ClusterClaim) -> bool {
        self.cluster.zip(other.cluster).is_some_and(|(own, other)| own != other)
    }

    /// Returns whether this cluster was recovered or restored from `other`.
    pub(crate) fn succeeds(&self, other: &ClusterClaim) -> bool {
        other.cluster.is_some_and(|id| self.predecessors.contains(&id))
    }

    /// Returns whether this cluster is a trial restore of `other`: it was made from the data of `other`, but the
    /// operator has declared no predecessor lost. Such a copy must not disturb the original.
    pub(crate) fn is_trial_of(&self, other: &ClusterClaim) -> bool {
        self.succeeds(other) && self.replaces.is_none()
    }

    /// Decides whether this node keeps a connection that it has opened to a seed node or a learned address, where
    /// `node` has answered with the claim `theirs`. The address may by now belong to a node of another cluster, and a
    /// node without a cluster enters the first one that it meets. So a member of a cluster keeps the connection only to
    /// a node of the same cluster, or to a known member that has no cluster yet.
    pub(crate) fn links_with(&self, node: NodeId, theirs: &ClusterClaim) -> bool {
        // A single-node cluster is an exception. If it is given the address of another cluster, it must connect, so
        // that it notices that cluster and stops serving its own data.
        self.cluster.is_none()
            || self.is_alone
            || self.cluster == theirs.cluster
            || theirs.cluster.is_none() && self.members.contains(&node)
    }
}

/// The event that a handshake has revealed a node of another cluster. It is published again with each attempt to
/// connect.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ClusterMet {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) claim: ClusterClaim,
    /// Whether this node has opened the connection.
    pub(crate) was_dialled: bool,
}

impl Event for ClusterMet {
    const NAME: &'static str = "cluster_met";
}

/// The event that a peer keeps refusing this node, because another process runs with this node's id. The text is the
/// peer's refusal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RunsTwice(pub(crate) String);

impl Event for RunsTwice {
    const NAME: &'static str = "runs_twice";
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(cluster_claim: ClusterClaim);
