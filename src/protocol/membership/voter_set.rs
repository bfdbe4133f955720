//! Voter sets defined by a replicated log. The sets form a single sequence, which is the same on all nodes.

use crate::base::event::Event;
use crate::base::id::NodeId;
use std::sync::Arc;

/// The voters according to the replicated log. The last event is retained.
///
/// A node with a replicated log counts majorities only with these sets. Sets are published in order,
/// but a node that was far behind may skip some.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct VoterSet {
    /// Index of the log entry that created this set. Later sets have higher versions.
    pub version: u64,
    /// The version of the previous set; 0 for the first set.
    pub previous: u64,
    /// The voters, sorted by node id.
    pub seats: Arc<[VoterEntry]>,
}

/// One node in a voter set.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct VoterEntry {
    /// The node.
    pub node: NodeId,
    /// The version of the set that added the node. A node that is removed and added again gets a new entry.
    pub since: u64,
}

impl VoterSet {
    /// Returns the entry of `node`, if the node is a voter.
    pub fn seat(&self, node: NodeId) -> Option<VoterEntry> {
        self.seats.iter().find(|seat| seat.node == node).copied()
    }
}

impl Event for VoterSet {
    const NAME: &'static str = "voter_list";
    const RETAINED: bool = true;
}

/// The nodes that take part in broadcasts, according to the replicated log. The last event is retained.
///
/// These sets form a sequence of their own. A node keeps its entry when it gains or loses its vote. At cluster level 1,
/// the sets are those of [`VoterSet`], because the releases of that level know no others.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct MemberSet {
    /// Index of the log entry that created this set. Later sets have higher versions.
    pub version: u64,
    /// The version of the previous set; 0 for the first set.
    pub previous: u64,
    /// The members, sorted by node id.
    pub seats: Arc<[VoterEntry]>,
    /// The members without a vote.
    pub learners: Arc<[NodeId]>,
}

impl MemberSet {
    /// Returns the entry of `node`, if the node is a member.
    pub fn seat(&self, node: NodeId) -> Option<VoterEntry> {
        self.seats.iter().find(|seat| seat.node == node).copied()
    }

    /// Lists the entries of the members with a vote.
    pub fn voters(&self) -> impl Iterator<Item = &VoterEntry> {
        self.seats.iter().filter(|seat| !self.learners.contains(&seat.node))
    }

    /// Returns whether `node` is a member with a vote.
    pub fn votes(&self, node: NodeId) -> bool {
        self.voters().any(|seat| seat.node == node)
    }
}

impl Event for MemberSet {
    const NAME: &'static str = "member_list";
    const RETAINED: bool = true;
}

/// This node is no member of the log any more. Its last [`MemberSet`] may still list it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct RemovedFromLog;

impl Event for RemovedFromLog {
    const NAME: &'static str = "removed_from_log";
}
