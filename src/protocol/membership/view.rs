//! Events that report the members connected to this node.

use super::VoterSet;
use crate::base::event::Event;
use crate::base::id::Incarnation;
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
pub(super) fn role_by(peer: &Peer, list: Option<&VoterSet>) -> PeerRole {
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
        let linked = peers.iter().filter(|peer| shown(role_by(peer, list)) == role);
        let linked = linked.map(|peer| Member { incarnation: peer.incarnation, name: peer.name.clone() });
        let me = (role == my_role).then(|| Member { incarnation: start_info.me, name: start_info.name.clone() });
        let mut members: Vec<Member> = linked.chain(me).collect();
        members.sort_by_key(|member| member.incarnation);
        members
    };
    let configured = list.map_or(start_info.voters, |list| list.seats.len());
    View { configured, voters: members(PeerRole::Voter), observers: members(PeerRole::Observer), ended }
}
