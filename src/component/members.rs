//! The table of known nodes, the same for all components, and the events about the cluster's size and zones.

use crate::base::event::Event;
use crate::base::id::{Incarnation, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A cluster whose replicated log has more members than this is a *crowd*: its non-voters reduce their idle traffic.
pub(crate) const SMALL_CLUSTER_MAX: usize = 16;
/// The heartbeat interval between two non-voters in a crowd.
pub(crate) const SLOW_HEARTBEAT: Duration = Duration::from_secs(5);

/// The role of a peer in the cluster.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash, PartialOrd, Ord)]
pub enum PeerRole {
    /// A configured member that counts for majorities.
    Voter,
    /// A member without a vote. An observer receives broadcasts from one voter.
    Observer,
    /// A member that joined the running cluster and connects to all voters. The replicated log can give it a vote.
    Joiner,
    /// A program that uses the node's services. Clients receive no broadcasts.
    Client,
}

impl PeerRole {
    /// Returns whether the peer has a vote, or can get a vote from the replicated log.
    pub(crate) fn may_vote(self) -> bool {
        matches!(self, PeerRole::Voter | PeerRole::Joiner)
    }
}

/// A change of the [`Members`]. All components receive a peer's changes and messages in the same order.
///
/// ```text
/// Known -> Connected <-> Disconnected
///              +-> Ended <-+
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerChange {
    /// An incarnation became known. This change arrives once, before the peer's first message.
    Known {
        /// The peer's incarnation.
        incarnation: Incarnation,
        /// The peer's role.
        role: PeerRole,
        /// The peer's name.
        name: Arc<str>,
    },
    /// A connection to a known peer was opened.
    Connected(Incarnation),
    /// The connection was closed. The peer stays known, and messages wait for the next connection.
    Disconnected(Incarnation),
    /// The incarnation has ended for good. Its queued messages are dropped, and no further message arrives.
    /// A majority can also end an incarnation that this node never knew.
    Ended {
        /// The peer's incarnation.
        incarnation: Incarnation,
        /// The reason.
        why: EndReason,
    },
}

/// The reason why a peer's incarnation has ended.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub enum EndReason {
    /// A newer incarnation of the same node has connected.
    Restarted,
    /// A majority of the voters has excluded the peer.
    Excluded,
    /// The peer has announced its stop, or a client has closed its connection.
    Left,
}

/// The failure detector's opinion of a peer. The opinion may be wrong, and may be withdrawn.
///
/// The last event for each node is retained. If a suspected node restarts, an event reports the new incarnation as
/// not suspected.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Suspicion {
    /// The peer's incarnation.
    pub incarnation: Incarnation,
    /// The peer's name.
    pub name: Arc<str>,
    /// `false` withdraws the suspicion.
    pub suspected: bool,
}

impl Event for Suspicion {
    const NAME: &'static str = "suspicion";
    const RETAINED: bool = true;

    fn retained_key(&self) -> u64 {
        self.incarnation.node.0
    }
}

/// Another node or a client, as this node sees it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct Peer {
    /// The newest known incarnation.
    pub incarnation: Incarnation,
    /// The name from the peer's configuration.
    pub name: Arc<str>,
    /// The peer's role.
    pub role: PeerRole,
    /// `false` after the incarnation has ended. [`Members`] contains only peers that are alive.
    pub alive: bool,
    /// Whether a connection is open. A connection can stay open while the peer or the network is silent.
    pub connected: bool,
    /// Whether the failure detector suspects the peer. Always `false` on a node without a detector.
    pub suspected: bool,
}

/// The known peers of this node, from [`Context::members`](super::Context::members).
///
/// The table follows the inputs of the component: it contains a change from the moment in which the component receives
/// the [`PeerChange`] or [`Suspicion`]. The table does not contain this node.
///
/// Suspicions need a failure detector: list `"failure_detector"` in [`Manifest::requires`](super::Manifest::requires).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Members {
    /// Copies share the rows until a copy changes, because exhaustive models copy the table in each step.
    peers: Arc<BTreeMap<NodeId, Peer>>,
}

impl Members {
    /// Lists the other members in the order of their ids. Clients are left out.
    pub fn iter(&self) -> impl Iterator<Item = &Peer> {
        self.with_clients().filter(|peer| peer.role != PeerRole::Client)
    }

    /// Returns the member or client with this id.
    pub fn get(&self, node: NodeId) -> Option<&Peer> {
        self.peers.get(&node)
    }

    /// Returns the member or client, if `incarnation` is its current incarnation.
    pub fn current(&self, incarnation: Incarnation) -> Option<&Peer> {
        self.get(incarnation.node).filter(|peer| peer.incarnation == incarnation)
    }

    pub(crate) fn with_clients(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values()
    }

    /// Lists the incarnations of the voters and of the joining nodes.
    pub(crate) fn possible_voters(&self) -> impl Iterator<Item = Incarnation> {
        self.iter().filter(|peer| peer.role.may_vote()).map(|peer| peer.incarnation)
    }

    /// Returns whether `change` is a `Connected` or `Disconnected` that has no effect, because the peer is in that
    /// state already or is unknown.
    pub(crate) fn is_redundant(&self, change: &PeerChange) -> bool {
        match change {
            PeerChange::Connected(peer) => self.current(*peer).is_none_or(|peer| peer.connected),
            PeerChange::Disconnected(peer) => self.current(*peer).is_none_or(|peer| !peer.connected),
            PeerChange::Known { .. } | PeerChange::Ended { .. } => false,
        }
    }

    /// Applies a change. If it ends a known peer, removes that peer from the table and returns it.
    pub(crate) fn apply(&mut self, change: &PeerChange) -> Option<Peer> {
        match *change {
            // A restarted component can receive this change twice: from `replay` and from its mailbox.
            PeerChange::Known { incarnation, .. } if self.current(incarnation).is_some() => {}
            PeerChange::Known { incarnation, role, ref name } => {
                let peer =
                    Peer { incarnation, name: name.clone(), role, alive: true, connected: false, suspected: false };
                Arc::make_mut(&mut self.peers).insert(incarnation.node, peer);
            }
            PeerChange::Connected(peer) => self.current_mut(peer)?.connected = true,
            PeerChange::Disconnected(peer) => self.current_mut(peer)?.connected = false,
            PeerChange::Ended { incarnation, .. } => {
                self.current(incarnation)?;
                let peer = Arc::make_mut(&mut self.peers).remove(&incarnation.node)?;
                return Some(Peer { alive: false, connected: false, ..peer });
            }
        }
        None
    }

    pub(crate) fn suspect(&mut self, suspicion: &Suspicion) {
        if let Some(peer) = self.current_mut(suspicion.incarnation) {
            peer.suspected = suspicion.suspected;
        }
    }

    /// Returns the changes that build this table again, for a restarted component.
    pub(crate) fn replay(&self) -> impl Iterator<Item = PeerChange> {
        self.with_clients().flat_map(|&Peer { incarnation, ref name, role, connected, .. }| {
            let known = PeerChange::Known { incarnation, role, name: name.clone() };
            std::iter::once(known).chain(connected.then_some(PeerChange::Connected(incarnation)))
        })
    }

    fn current_mut(&mut self, incarnation: Incarnation) -> Option<&mut Peer> {
        Arc::make_mut(&mut self.peers).get_mut(&incarnation.node).filter(|peer| peer.incarnation == incarnation)
    }
}

/// The voters of a *crowd*, sorted by id; empty in a small cluster. The last event is retained.
///
/// A crowd is a cluster so large that the members without a vote must keep their idle traffic low.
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

/// The zone (failure domain) of each node that has declared one. The nodes of one zone may fail together. A node
/// without a zone counts as the only node of a separate zone. The last event is retained.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Zones(Arc<BTreeMap<NodeId, String>>);

impl Event for Zones {
    const NAME: &'static str = "zones";
    const RETAINED: bool = true;
}

impl FromIterator<(NodeId, String)> for Zones {
    fn from_iter<I: IntoIterator<Item = (NodeId, String)>>(zones: I) -> Self {
        Zones(Arc::new(zones.into_iter().collect()))
    }
}

impl Zones {
    pub(crate) fn of(&self, node: NodeId) -> Option<&str> {
        self.0.get(&node).map(String::as_str)
    }

    /// Returns the number of zones that these nodes are in.
    pub(crate) fn count(&self, nodes: impl IntoIterator<Item = NodeId>) -> usize {
        BTreeSet::from_iter(nodes.into_iter().map(|node| self.of(node).ok_or(node))).len()
    }

    /// Returns how many of `nodes` are in the zone of `node`.
    pub(crate) fn beside(&self, node: NodeId, nodes: &[NodeId]) -> usize {
        let zone = self.of(node).ok_or(node);
        nodes.iter().filter(|other| self.of(**other).ok_or(**other) == zone).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beta(number: u64) -> Incarnation {
        Incarnation::new(NodeId(2), number)
    }

    fn known(incarnation: Incarnation, role: PeerRole) -> PeerChange {
        PeerChange::Known { incarnation, role, name: "beta".into() }
    }

    fn table(changes: impl IntoIterator<Item = PeerChange>) -> Members {
        let mut members = Members::default();
        changes.into_iter().for_each(|change| _ = members.apply(&change));
        members
    }

    #[test]
    fn late_changes_of_an_old_incarnation_leave_the_new_one_alone() {
        let mut members = table([known(beta(2), PeerRole::Voter), PeerChange::Connected(beta(2))]);
        let before = members.clone();
        members.apply(&PeerChange::Disconnected(beta(1)));
        members.suspect(&Suspicion { incarnation: beta(1), name: "beta".into(), suspected: true });
        assert_eq!(members.apply(&PeerChange::Ended { incarnation: beta(1), why: EndReason::Excluded }), None);
        assert_eq!(members, before);

        let ended = members.apply(&PeerChange::Ended { incarnation: beta(2), why: EndReason::Left });
        assert!(ended.is_some_and(|peer| !peer.alive && !peer.connected));
        assert_eq!(members, Members::default());
    }

    #[test]
    fn a_replay_builds_the_same_table_and_clients_are_no_members() {
        let client = Incarnation::new(NodeId::client(7), 1);
        let members =
            table([known(beta(1), PeerRole::Voter), known(client, PeerRole::Client), PeerChange::Connected(client)]);
        assert_eq!(table(members.replay()), members);
        assert_eq!(members.iter().map(|peer| peer.incarnation).collect::<Vec<_>>(), [beta(1)]);
        assert!(members.current(client).is_some_and(|client| client.connected));
    }
}
