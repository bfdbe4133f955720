//! Keeps the ring's record of its nodes in step with the members of the log.
//!
//! A node that leaves the log leaves the ring, whoever has removed it. A node that joins the log with a new directory
//! enters the ring, even if an earlier node with its name has left.

use crate::id::NodeId;
use crate::protocol::replicated_log::LogMembers;
use std::collections::{BTreeMap, BTreeSet};

/// The changes that the record still lacks.
#[derive(Default)]
pub(super) struct Roster {
    members: BTreeSet<NodeId>,
    /// Nodes that were members of the log during this incarnation, and are no more.
    gone: BTreeSet<NodeId>,
    joined_at: Option<u64>,
    /// What an operator has asked for: whether the node has left.
    ordered: BTreeMap<NodeId, bool>,
}

impl Roster {
    pub(super) fn follow(&mut self, log: &LogMembers) {
        self.gone.extend(std::mem::replace(&mut self.members, log.nodes.clone()));
        self.gone.retain(|node| !log.nodes.contains(node));
        self.joined_at = log.joined_at;
    }

    pub(super) fn order(&mut self, node: NodeId, has_left: bool) {
        self.ordered.insert(node, has_left);
    }

    /// Returns whether a record of this version describes an earlier node than this one.
    pub(super) fn precedes_join(&self, version: u64) -> bool {
        self.joined_at.is_some_and(|index| version <= index)
    }

    /// Returns the next node to mark, and whether it has left. `has_left` reads the record. Only the log's leader acts
    /// on removals: a replica that replays its log sees some that are long undone.
    pub(super) fn next(&mut self, leads: bool, has_left: impl Fn(NodeId) -> Option<bool>) -> Option<(NodeId, bool)> {
        self.ordered.retain(|node, wanted| has_left(*node) == Some(!*wanted));
        self.gone.retain(|node| has_left(*node) == Some(false));
        let gone = self.gone.first().filter(|_| leads).map(|node| (*node, true));
        self.ordered.first_key_value().map(|(node, wanted)| (*node, *wanted)).or(gone)
    }
}
