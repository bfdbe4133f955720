//! The members of a group. A replica is identified by its data directory and runs on one node.
//!
//! A replica's id is drawn once for its data directory and recorded in the
//! membership. So a directory that was wiped or exchanged is another replica:
//! it has no vote until the members give it one, under its new id.

use super::level::{Limits, Rules};
use super::mix;
use super::wire::{GroupConfig, SnapshotMeta};
use crate::base::id::NodeId;
use crate::protocol::membership::{MemberSet, VoterEntry, VoterSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A replica and its node.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct GroupMember {
    /// The id of its data directory.
    pub replica: u64,
    /// The node.
    pub node: NodeId,
}

/// The replicas that created the group. The list is the same on all replicas.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct InitialMembers(Vec<GroupMember>);

impl InitialMembers {
    pub(super) fn new(mut members: Vec<GroupMember>) -> Self {
        members.sort_unstable();
        InitialMembers(members)
    }

    /// Returns the founder of a recovered or restored group. Nothing reads this founder's `node`, so that field carries
    /// the id of the replaced group: all versions store and forward it unchanged.
    pub(super) fn of_successor(replica: u64, node: NodeId, replaces: Option<u64>) -> Self {
        InitialMembers(vec![GroupMember { replica, node: replaces.map_or(node, NodeId) }])
    }

    /// Returns which of the group's `predecessors` it replaces.
    pub(super) fn replaced(&self, predecessors: &[u64]) -> Option<u64> {
        self.0.first().map(|founder| founder.node.0).filter(|id| predecessors.contains(id))
    }

    pub(super) fn members(&self) -> &[GroupMember] {
        &self.0
    }

    pub(super) fn has(&self, replica: u64) -> bool {
        self.0.iter().any(|member| member.replica == replica)
    }

    /// Returns the group's id. Replicas ignore messages from other groups.
    pub(super) fn group(&self) -> u64 {
        self.0.iter().fold(0, |hash, member| mix(hash ^ member.replica))
    }

    /// Returns the metadata of the group's empty first snapshot, which all initial members share.
    pub(super) fn meta(&self) -> SnapshotMeta {
        let voters = self.0.iter().map(|member| member.replica).collect();
        SnapshotMeta { index: 1, term: 1, conf: GroupConfig { voters, ..GroupConfig::default() } }
    }

    /// Returns whether a list received from a peer is valid.
    pub(super) fn is_valid(&self) -> bool {
        self.meta().is_valid() && self.0.is_sorted()
    }
}

/// A requested change of the group.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReconfigRequest {
    /// Adds this replica, and removes any other replica of the same node.
    Join(GroupMember),
    /// Removes this replica. The request names a replica, because its node may rejoin with a new replica
    /// while the request is still being repeated.
    Remove(u64),
    /// Transfers the leadership to this node.
    Lead(NodeId),
}

/// A change of the membership, an entry of the log.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct ConfChange {
    pub(super) voters: Vec<GroupMember>,
    pub(super) learners: Vec<GroupMember>,
    pub(super) removed: Vec<u64>,
}

impl ConfChange {
    /// Returns each replica id with its new role: voter (`true`), learner (`false`) or removed (`None`).
    pub(super) fn steps(&self) -> Vec<(u64, Option<bool>)> {
        let voters = self.voters.iter().map(|member| (member.replica, Some(true)));
        let learners = self.learners.iter().map(|member| (member.replica, Some(false)));
        voters.chain(learners).chain(self.removed.iter().map(|id| (*id, None))).collect()
    }
}

/// A set of nodes, each with the log index that added it: the voters, or those that take part in broadcasts.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct VoterEntries {
    pub(super) version: u64,
    previous: u64,
    since: BTreeMap<NodeId, u64>,
}

impl VoterEntries {
    /// Returns the voters of a new group.
    pub(super) fn founded(founders: &InitialMembers) -> Self {
        let version = founders.meta().index;
        let since = founders.members().iter().map(|member| (member.node, version)).collect();
        VoterEntries { version, previous: 0, since }
    }

    /// Returns default entries for an old snapshot without this data. They are the same on all replicas.
    pub(super) fn unknown(nodes: BTreeSet<NodeId>) -> Self {
        VoterEntries { version: 1, previous: 0, since: nodes.into_iter().map(|node| (node, 1)).collect() }
    }

    /// Returns the set of a group that `node` founds alone at `index`.
    pub(super) fn alone(node: NodeId, index: u64) -> Self {
        VoterEntries { version: index, previous: 0, since: [(node, index)].into() }
    }

    /// Makes `nodes` the set, starting at `index`, unless it has these nodes already.
    pub(super) fn change(&mut self, index: u64, nodes: &BTreeSet<NodeId>) {
        if !nodes.iter().eq(self.since.keys()) {
            self.renew(index, nodes);
        }
    }

    /// Begins a new version of the set at `index`.
    pub(super) fn renew(&mut self, index: u64, nodes: &BTreeSet<NodeId>) {
        (self.previous, self.version) = (self.version, index);
        self.since.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.since.entry(*node).or_insert(index);
        }
    }

    /// Converts the entries to the published event.
    pub(super) fn list(&self) -> VoterSet {
        let seats = self.since.iter().map(|(node, since)| VoterEntry { node: *node, since: *since }).collect();
        VoterSet { version: self.version, previous: self.previous, seats }
    }

    /// Converts the entries to the event for broadcasts.
    pub(super) fn list_with(&self, voters: &VoterEntries) -> MemberSet {
        let VoterSet { version, previous, seats } = self.list();
        let learners = self.since.keys().filter(|node| !voters.since.contains_key(node)).copied().collect();
        MemberSet { version, previous, seats, learners }
    }
}

/// The message that introduces a replica to a peer.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct ReplicaHello {
    /// Version of the messages.
    pub(super) version: u8,
    pub(super) replica: u64,
    /// The initial members of the sender's group, if it has a group.
    pub(super) founders: Option<InitialMembers>,
}

/// The message body that follows a [`ReplicaHello`]. New fields are appended after its encoding.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct HelloBody {
    /// The version of the sender's program, and the highest level that it knows.
    pub(super) version: String,
    pub(super) level_max: u8,
    /// The level of the sender's state; 1 without a group.
    pub(super) level: u8,
    /// The rules of the group's first snapshot. At level 1, they are still in force.
    pub(super) first_rules: Option<Rules>,
    /// The limits that the sender's configuration asks for.
    pub(super) settings: Limits,
    /// The names of the limits of all its services. They follow the body, from version 0.3.0 on.
    #[serde(skip)]
    pub(super) limit_names: Vec<String>,
    /// The sender's zone. It is encoded after `limit_names`.
    #[serde(skip)]
    pub(super) zone: Option<String>,
}

impl ReplicaHello {
    /// Returns the id of the sender's group.
    pub(super) fn group(&self) -> Option<u64> {
        self.founders.as_ref().map(InitialMembers::group)
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(log_members: ConfChange, VoterEntries);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_comes_back_has_another_seat() {
        let founders = InitialMembers::new(vec![
            GroupMember { replica: 21, node: NodeId(1) },
            GroupMember { replica: 13, node: NodeId(3) },
        ]);
        let mut seats = VoterEntries::founded(&founders);
        let nodes = |nodes: &[u64]| nodes.iter().map(|node| NodeId(*node)).collect::<BTreeSet<_>>();
        seats.change(5, &nodes(&[1, 3]));
        assert_eq!((seats.version, seats.list().previous), (1, 0), "the same nodes, by other replicas");
        seats.change(7, &nodes(&[3]));
        seats.change(9, &nodes(&[1, 3]));
        assert_eq!((seats.version, seats.list().previous), (9, 7));
        assert_eq!(seats.list().seat(NodeId(1)).map(|seat| seat.since), Some(9));
        assert_eq!(seats.list().seat(NodeId(3)).map(|seat| seat.since), Some(1));
    }

    #[test]
    fn a_group_is_known_by_its_founders_in_whatever_order() {
        let member = |replica| GroupMember { replica, node: NodeId(replica % 10) };
        let founders = InitialMembers::new(vec![member(21), member(13)]);
        assert_eq!(founders, InitialMembers::new(vec![member(13), member(21)]));
        assert_ne!(founders.group(), InitialMembers::new(vec![member(13), member(22)]).group());
        assert!(founders.is_valid() && founders.has(13) && !founders.has(3));
        assert!(!InitialMembers::new(vec![]).is_valid() && !InitialMembers::new(vec![member(5), member(5)]).is_valid());
        assert!(!InitialMembers(vec![member(21), member(13)]).is_valid(), "two orders would be two groups");
    }
}
