//! Voter sets defined by a replicated log. The sets form a single sequence, which is the same on all nodes.

use crate::event::Event;
use crate::id::NodeId;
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
