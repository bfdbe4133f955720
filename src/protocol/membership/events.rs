//! The events that the membership publishes or receives: views, ended peers, voter sets and stalled broadcasts.
//!
//! A replicated log defines the voter sets. They form a single sequence, which is the same on all nodes.

use crate::base::event::Event;
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::component::{EndReason, Members, Peer, PeerRole, StartInfo};
use std::sync::Arc;

/// A connected member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// The member's current incarnation.
    pub incarnation: Incarnation,
    /// Its node's name.
    pub name: Arc<str>,
}

/// The members connected to this node, and the number of ended incarnations. The last event is retained.
/// A view is local: the views of two nodes may differ at any time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct View {
    /// How many voters are configured, or listed by a replicated log.
    pub configured: usize,
    /// The connected voters, sorted by node id. Includes this node if it is a voter.
    pub voters: Vec<Member>,
    /// The connected members without a vote, sorted by node id. Includes this node unless it is a voter.
    pub observers: Vec<Member>,
    /// Number of peer incarnations that have ended since this incarnation started.
    pub ended: u64,
}

impl Event for View {
    const NAME: &'static str = "view";
    const RETAINED: bool = true;
}

/// This node has learned that a member's incarnation has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerEnded {
    /// The incarnation that has ended.
    pub incarnation: Incarnation,
    /// Its node's name.
    pub name: Arc<str>,
    /// Why the incarnation has ended.
    pub why: EndReason,
}

impl Event for PeerEnded {
    const NAME: &'static str = "life_ended";
}

/// Returns a peer's role by the log's voter set, or by the handshake if there is no log.
pub(super) fn role_in(peer: &Peer, list: Option<&VoterSet>) -> PeerRole {
    match (peer.role, list) {
        (PeerRole::Voter | PeerRole::Joiner, Some(list)) if list.seat(peer.incarnation.node).is_some() => {
            PeerRole::Voter
        }
        (PeerRole::Voter | PeerRole::Joiner, Some(_)) => PeerRole::Joiner,
        (role, _) => role,
    }
}

/// Builds the view of the node `start_info`, which is connected to `peers`.
pub(super) fn view(start_info: &StartInfo, list: Option<&VoterSet>, peers: &Members, ended: u64) -> View {
    let votes = list.map_or(start_info.voter, |list| list.seat(start_info.me.node).is_some());
    let my_role = if votes { PeerRole::Voter } else { PeerRole::Observer };
    let members = |role: PeerRole| {
        let shown = |of: PeerRole| if of == PeerRole::Joiner { PeerRole::Observer } else { of };
        let linked = peers.iter().filter(|peer| shown(role_in(peer, list)) == role);
        let linked = linked.map(|peer| Member { incarnation: peer.incarnation, name: peer.name.clone() });
        let me = (role == my_role).then(|| Member { incarnation: start_info.me, name: start_info.name.clone() });
        let mut members: Vec<Member> = linked.chain(me).collect();
        members.sort_by_key(|member| member.incarnation);
        members
    };
    let configured = list.map_or(start_info.voters, |list| list.seats.len());
    View { configured, voters: members(PeerRole::Voter), observers: members(PeerRole::Observer), ended }
}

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
/// Member sets have their own sequence of versions, separate from that of the voter sets. A node keeps its entry when
/// it gains or loses its vote. At cluster level 1, the sets are those of [`VoterSet`], because the releases of that
/// level know no others.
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

/// This node votes to exclude an incarnation that it has never met. No failure detector reports such a silence.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(crate) struct NeverMet(pub(crate) Incarnation);

impl Event for NeverMet {
    const NAME: &'static str = "never_met";
}

/// A delivery component waits for `incarnation`: either its missing acknowledgements keep more than the limit stored,
/// or it is a voter that only other nodes have met. Counts as a peer fault while `holding` is true. The latest event
/// for each node is retained.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct AckStalled {
    /// The peer whose acknowledgements are missing.
    pub incarnation: Incarnation,
    /// Whether the acknowledgements are still stalled.
    pub holding: bool,
}

impl Event for AckStalled {
    const NAME: &'static str = "holding_back";
    const RETAINED: bool = true;

    fn retained_key(&self) -> u64 {
        self.incarnation.node.0
    }
}

/// A delivery component of this node waits for the state of other voters, so the node still counts as failed.
/// Such a node confirms no exclusion. The latest event of each component is retained.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Joining {
    /// The delivery component.
    pub delivery: Kind,
    /// Whether the component still waits.
    pub waiting: bool,
}

impl Event for Joining {
    const NAME: &'static str = "joining";
    const RETAINED: bool = true;

    fn retained_key(&self) -> u64 {
        self.delivery.0.into()
    }
}
