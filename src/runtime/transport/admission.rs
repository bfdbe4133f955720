//! Admission control: decides whether an authenticated peer may connect.
//!
//! Voters are a static list. Each configured address is a *slot*. The first node that is admitted at the address is
//! bound to the slot. Once it has had a session, it stays bound until this node restarts. Observers, joining nodes and
//! clients have no slot. An incarnation that has ended or was superseded is never admitted again.

use super::clock::TransportClock;
use super::config::{Config, FrameObserver, PeerAddr, Security, TransportLimits};
use super::hello::{
    HOST_BYTES_MAX, HandshakeError, HandshakeHello, HelloRole, MemberAddress, NAME_BYTES_MAX, PROVIDES_MAX,
};
use super::keys::PublicKey;
use super::last_addresses::{LastAddresses, Sighting};
use super::peer::{PeerIdentity, PeerLink};
use super::refusals::HERE;
use crate::base::id::{Incarnation, IncarnationNumber, NodeId};
use crate::base::time::Time;
use crate::component::{ClusterClaim, PeerRole, SLOW_HEARTBEAT, SMALL_CLUSTER_MAX};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// An incarnation that sent data within this time counts as running. The same node id at another address is then
/// a name clash, not a move.
const RUNNING_TIMEOUT: Duration = Duration::from_secs(2);
/// Incarnation numbers begin at the wall clock, in milliseconds. Even a wrong clock stays below this, the year 10889.
pub(super) const INCARNATION_MAX: u64 = 1 << 48;
/// How long the start waits for the name server. Each dial asks again.
const FIRST_LOOKUP: Duration = Duration::from_secs(1);
/// Maximum number of member addresses sent to a joining node in one handshake.
pub(super) const SENT_MEMBERS_MAX: usize = 256;
/// Maximum bytes of their host names. A handshake message has at most 60,000 bytes.
const SENT_HOST_BYTES_MAX: usize = 40_000;

/// How a connection was opened.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum ConnectionOrigin {
    /// This node dialled a voter's slot. `sessions` is the slot's session count at that time.
    Slot { slot: usize, sessions: u64 },
    /// This node dialled a seed node.
    SeedNode,
    /// The other side dialled.
    Accepted,
}

pub(super) struct VoterSlot {
    pub(super) configured: PeerAddr,
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) bound: Option<NodeId>,
    /// When the bound node was last admitted.
    admitted: Time,
    pub(super) peer: Arc<PeerLink>,
    /// Whether an outgoing handshake is in progress.
    pub(super) dialling: bool,
    /// Whether the voter has ever named the configured address as its own. Behind a forwarded port, it never does.
    was_at_address: bool,
    has_moved: bool,
}

impl VoterSlot {
    fn has_name_of(&self, hello: &HandshakeHello) -> bool {
        hello.host.as_ref().zip(hello.listen).is_some_and(|(host, listen)| self.configured.is_at(host, listen.port()))
    }

    fn has_address_of(&self, hello: &HandshakeHello, listen: Option<SocketAddr>, remote: SocketAddr) -> bool {
        let seen = hello.listen.map(|listen| SocketAddr::new(remote.ip(), listen.port()));
        self.has_name_of(hello) || self.addresses.iter().any(|at| Some(*at) == listen || Some(*at) == seen)
    }
}

struct KnownPeer {
    peer: Arc<PeerLink>,
    incarnation: Incarnation,
    boot: u64,
    key: Option<PublicKey>,
    listen: Option<SocketAddr>,
    host: Option<String>,
    client: bool,
    may_vote: bool,
    /// The cluster that the peer named in its handshake. `None` if the peer is *fenced*: it has stopped serving to
    /// avoid a split brain.
    cluster: Option<u64>,
    /// The cluster that the peer named last, also if it is fenced.
    named_cluster: Option<u64>,
}

/// All peers known to this node.
pub(super) struct PeerRegistry {
    pub(super) slots: Vec<VoterSlot>,
    known: BTreeMap<NodeId, KnownPeer>,
    /// For each node: all incarnations up to this number have ended.
    ended: BTreeMap<NodeId, IncarnationNumber>,
    mine: HandshakeHello,
    awaits_claim: bool,
    security: Security,
    limits: TransportLimits,
    max_peers: usize,
    link: crate::protocol::link::Config,
    watch: Option<FrameObserver>,
    clock: TransportClock,
    /// Whether a voter has a new host name, or a new address without one, which the joining nodes do not know yet.
    has_news_for_joiners: bool,
    /// Whether a member has dialled this node while it had no cluster, and no handshake has named the other members
    /// since.
    misses_addresses: bool,
    pub(super) stopping: bool,
}

impl PeerRegistry {
    pub(super) fn new(config: &Config, mine: HandshakeHello, clock: TransportClock) -> Self {
        let addresses = PeerAddr::resolve_all(&config.peers, FIRST_LOOKUP);
        let slots = config.peers.iter().zip(addresses).map(|(configured, addresses)| VoterSlot {
            configured: configured.clone(),
            addresses,
            bound: None,
            admitted: Time::ZERO,
            peer: Arc::new(PeerLink::new(config.link, clock, config.watch.clone())),
            dialling: false,
            was_at_address: false,
            has_moved: false,
        });
        PeerRegistry {
            slots: slots.collect(),
            known: BTreeMap::new(),
            ended: BTreeMap::new(),
            mine,
            awaits_claim: config.has_cluster,
            security: config.security.clone(),
            limits: config.limits,
            max_peers: config.max_peers,
            link: config.link,
            watch: config.watch.clone(),
            clock,
            has_news_for_joiners: false,
            misses_addresses: false,
            stopping: false,
        }
    }

    /// Returns this node's hello, with its present claim.
    pub(super) fn hello(&self) -> &HandshakeHello {
        &self.mine
    }

    pub(super) fn announce(&mut self, claim: ClusterClaim) {
        (self.mine.claim, self.awaits_claim) = (Some(claim), false);
    }

    pub(super) fn note_claim(&mut self, peer: Incarnation, claim: &ClusterClaim) {
        if let Some(known) = self.known.get_mut(&peer.node).filter(|known| known.incarnation == peer) {
            known.named_cluster = claim.cluster;
        }
    }

    /// Sets the host names that this joining node dials.
    pub(super) fn list_hosts(&mut self, names: &[PeerAddr]) {
        let own = self.mine.own_name().filter(|_| !names.is_empty());
        self.mine.listed_hosts = super::peer_list::listed_hosts(names, own);
    }

    /// Returns whether the log has yet to say which cluster its directory belongs to.
    pub(super) fn awaits_claim(&self) -> bool {
        self.awaits_claim
    }

    pub(super) fn is_other_cluster(&self, cluster: Option<u64>) -> bool {
        self.mine.claim.as_ref().is_some_and(|own| own.differs_from(&ClusterClaim { cluster, ..Default::default() }))
    }

    /// Returns whether this node has no cluster and the peer has one. If so, records that this node needs the members'
    /// addresses. Only the dialling side gets them, so the caller must dial the peer, although both are connected.
    pub(super) fn ask_for_members(&mut self, node: NodeId) -> bool {
        let is_empty: bool = self.mine.claim.as_ref().is_some_and(|own| own.cluster.is_none());
        let asks: bool = is_empty && self.known.get(&node).is_some_and(|known| known.cluster.is_some());
        self.misses_addresses |= asks;
        asks
    }

    pub(super) fn was_told_members(&mut self) {
        self.misses_addresses = false;
    }

    pub(super) fn member_ids(&self) -> &[NodeId] {
        self.mine.claim.as_ref().map_or(&[], |own| &own.members)
    }

    /// If the peer can be a member of this cluster: returns what it has said about itself, and its entry in the list of
    /// peers.
    pub(super) fn sighting(&self, who: &PeerIdentity) -> Option<(Sighting, Option<PeerAddr>)> {
        let node = who.incarnation.node;
        let known = self.known.get(&node).filter(|known| known.may_vote && !self.is_other_cluster(known.cluster))?;
        let slot = self.slots.iter().find(|slot| slot.bound == Some(node) && !slot.has_moved);
        let sighting = Sighting { name: who.name.to_string(), address: who.address, host: known.host.clone() };
        Some((sighting, slot.map(|slot| slot.configured.clone())))
    }

    /// Returns whether the cluster has other members, and all are connected. No further address can be a member's then.
    pub(super) fn has_all_members(&self) -> bool {
        let members = self.member_ids();
        members.len() > 1 && self.linked_members().len() + 1 == members.len()
    }

    pub(super) fn linked_members(&self) -> Vec<NodeId> {
        let is_linked = |node: &NodeId| self.known.get(node).is_some_and(|known| known.peer.linked());
        self.member_ids().iter().copied().filter(is_linked).collect()
    }

    fn links_with(&self, hello: &HandshakeHello, via: ConnectionOrigin) -> bool {
        let Some((own, theirs)) = self.mine.claim.as_ref().zip(hello.claim.as_ref()) else { return true };
        if via != ConnectionOrigin::SeedNode {
            // A trial restore of this cluster has the same node names. With a link, its node would take the name or the
            // slot of a real member.
            return !theirs.is_trial_of(own);
        }
        // A new node dials the addresses from its seed node before its log has heard of that node's cluster.
        let mut present = self.known.values().filter(|known| known.peer.linked() || known.peer.who().is_none());
        let cluster = own.cluster.or_else(|| present.find_map(|known| known.cluster));
        ClusterClaim { cluster, ..own.clone() }.links_with(hello.incarnation.node, theirs)
    }

    /// Returns the known peers ordered by id, followed by the unbound slots.
    pub(super) fn peers(&self) -> Vec<Arc<PeerLink>> {
        let unmet = self.slots.iter().filter(|slot| slot.bound.is_none()).map(|slot| slot.peer.clone());
        self.known.values().map(|known| known.peer.clone()).chain(unmet).collect()
    }

    /// The known peer of a node.
    pub(super) fn peer(&self, node: NodeId) -> Option<Arc<PeerLink>> {
        self.known.get(&node).map(|known| known.peer.clone())
    }

    /// Returns whether a node advertises this host name.
    pub(super) fn advertises(&self, node: NodeId, host: &str) -> bool {
        self.known.get(&node).is_some_and(|known| known.host.as_deref() == Some(host))
    }

    /// Returns the address at which a node listens, if this node has met it.
    #[cfg(feature = "replicated_log")]
    pub(super) fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        if node == self.mine.incarnation.node { self.mine.listen } else { self.known.get(&node)?.listen }
    }

    /// Returns the addresses of the configured members and of the members that joined later.
    pub(super) fn members(&self, last: &LastAddresses) -> Vec<MemberAddress> {
        let met = self.known.iter().filter_map(|(node, known)| {
            // List a node as soon as it is admitted, even before its session starts. Otherwise, two nodes that join at
            // once would never hear of each other.
            let member = known.may_vote && !self.is_other_cluster(known.cluster);
            let address = known.listen.filter(|_| member)?;
            let slot = self.slots.iter().find(|it| it.bound == Some(*node) && it.configured.port == address.port());
            let host = known.host.clone().or_else(|| slot?.configured.host_name());
            Some(MemberAddress { address, node: Some(*node), host })
        });
        // An initial member without peers dials nobody. So a new node must learn its address even while it is down, and
        // dial it later.
        let absent = self.member_ids().iter().filter(|node| !self.known.contains_key(node)).filter_map(|node| {
            let Sighting { address, host, .. } = last.sighting(*node)?;
            Some(MemberAddress { address, node: Some(*node), host })
        });
        let met: Vec<MemberAddress> = met.chain(absent).collect();
        let unmet = self.slots.iter().filter(|slot| met.iter().all(|member| member.node != slot.bound));
        let unmet = unmet.filter(|slot| !last.is_former(&slot.configured, self.member_ids(), &self.linked_members()));
        let unmet = Vec::from_iter(unmet.filter_map(|slot| {
            Some(MemberAddress { address: *slot.addresses.first()?, node: None, host: slot.configured.host_name() })
        }));
        // The joining node may have reached this node at a temporary address, so send this node's host name too.
        let (node, host) = (Some(self.mine.incarnation.node), self.mine.host.clone());
        let own = self.mine.listen.filter(|_| host.is_some()).map(|address| MemberAddress { address, node, host });
        let (mut members, mut bytes) =
            (Vec::from_iter(met.into_iter().chain(unmet).chain(own).take(SENT_MEMBERS_MAX)), 0);
        for member in &mut members {
            bytes += member.host.as_ref().map_or(0, String::len);
            member.host.take_if(|_| bytes > SENT_HOST_BYTES_MAX);
        }
        members
    }

    /// Returns the joining nodes if a voter has moved since the last call. The caller closes their connections, so that
    /// their next handshake tells them the voter's new address.
    pub(super) fn take_outdated_joiners(&mut self) -> Vec<Arc<PeerLink>> {
        let has_news = std::mem::take(&mut self.has_news_for_joiners);
        let peers = self.known.values().filter(|_| has_news).map(|known| known.peer.clone());
        peers.filter(|peer| peer.who().is_some_and(|who| who.role == PeerRole::Joiner)).collect()
    }

    fn is_linked(&self, incarnation: Incarnation) -> bool {
        self.known.get(&incarnation.node).is_some_and(|known| known.incarnation == incarnation && known.peer.linked())
    }

    /// Marks `incarnation` and all earlier incarnations of its node as ended.
    pub(super) fn end(&mut self, incarnation: Incarnation) {
        let ended = self.ended.entry(incarnation.node).or_default();
        *ended = (*ended).max(incarnation.number);
    }

    /// Returns whether the incarnation was excluded or has left.
    pub(super) fn is_over(&self, incarnation: Incarnation) -> bool {
        self.ended.get(&incarnation.node).is_some_and(|ended| *ended >= incarnation.number)
    }

    /// Removes a peer that has no slot. Its entry in `ended` is kept.
    pub(super) fn forget(&mut self, incarnation: Incarnation) -> Option<Arc<PeerLink>> {
        let known = self.known.get(&incarnation.node)?;
        if known.incarnation != incarnation || self.slots.iter().any(|slot| Arc::ptr_eq(&slot.peer, &known.peer)) {
            return None;
        }
        self.known.remove(&incarnation.node).map(|known| known.peer)
    }

    /// Checks a hello. If the sender is admitted, returns the peer to attach the session to.
    pub(super) fn authorize(
        &mut self,
        hello: &HandshakeHello,
        key: Option<PublicKey>,
        via: ConnectionOrigin,
        remote: SocketAddr,
    ) -> Result<(Arc<PeerLink>, PeerIdentity), HandshakeError> {
        if self.stopping {
            return Err(HandshakeError::Stopping);
        }
        let incarnation = hello.incarnation;
        if hello.name.len() > NAME_BYTES_MAX
            || hello.provides.len() > PROVIDES_MAX
            || hello.host.as_ref().is_some_and(|host| host.len() > HOST_BYTES_MAX)
            || incarnation.node.is_client() != (hello.role == HelloRole::Client)
        {
            return Err(HandshakeError::Garbled);
        }
        // The other cluster may use the same names for its nodes, so their ids and incarnations mean nothing here.
        if self.mine.is_meant_for_other_cluster(hello) {
            self.check_key(hello, key)?;
            return Err(HandshakeError::OtherCluster);
        }
        if incarnation.node == self.mine.incarnation.node {
            return Err(if hello.boot == self.mine.boot {
                HandshakeError::Myself
            } else {
                self.clash(hello, HERE.to_string(), remote)
            });
        }
        if hello.block_bytes_max != self.mine.block_bytes_max {
            let (theirs, ours) = (hello.block_bytes_max, self.mine.block_bytes_max);
            return Err(HandshakeError::BlockBytes { theirs, ours });
        }
        self.check_key(hello, key)?;
        if !self.links_with(hello, via) {
            return Err(HandshakeError::OtherCluster);
        }
        if incarnation.number.0 > INCARNATION_MAX {
            return Err(HandshakeError::IncarnationAhead { incarnation_number: incarnation.number.0 });
        }
        let named_cluster: Option<u64> = hello.claim.as_ref().and_then(|claim| claim.cluster);
        let is_foreign: bool = self.is_other_cluster(named_cluster);
        if let Some(ended) = self.ended.get(&incarnation.node).filter(|ended| **ended >= incarnation.number) {
            return Err(HandshakeError::Ended { at_least: ended.0.saturating_add(1) }.between(is_foreign));
        }
        let listen = hello.listen.map(|listen| effective(listen, remote.ip()));
        self.same_node(hello, key, listen, remote).map_err(|refusal| refusal.between(is_foreign))?;
        // Only the dialling side gets the members' addresses. If a member has dialled this node before this node knew
        // them, this node's own dial must not be refused as a duplicate below.
        let is_empty: bool = self.mine.claim.is_some() && self.member_ids().is_empty();
        let needs_members: bool = hello.role == HelloRole::Joiner && (is_empty || self.misses_addresses);
        let (peer, role) = match (hello.role, via) {
            (HelloRole::Client, ConnectionOrigin::Accepted) => (self.client()?, PeerRole::Client),
            (HelloRole::Client, _) => return Err(HandshakeError::Garbled),
            (HelloRole::Voter | HelloRole::Joiner, ConnectionOrigin::SeedNode)
                if self.mine.role == HelloRole::Joiner && self.is_linked(incarnation) && !needs_members =>
            {
                return Err(HandshakeError::OtherDial); // The peer has two addresses, or connected first.
            }
            (HelloRole::Voter, ConnectionOrigin::SeedNode) => (self.without_slot(hello)?, PeerRole::Voter),
            (HelloRole::Joiner, _) => (self.without_slot(hello)?, PeerRole::Joiner),
            (HelloRole::Observer, _) => (self.without_slot(hello)?, PeerRole::Observer),
            (HelloRole::Voter, via) => (self.voter(hello, via, listen, remote)?, PeerRole::Voter),
        };
        let (client, may_vote) = (role == PeerRole::Client, role.may_vote());
        let cluster = hello.claim.as_ref().and_then(|claim| claim.cluster.filter(|_| claim.fenced_by.is_none()));
        let configured = role == PeerRole::Voter && self.mine.role != HelloRole::Joiner;
        // An observer may know only some of the voters.
        let counts_differ = self.mine.role == HelloRole::Voter && hello.voters != self.mine.voters;
        if configured && counts_differ && !self.known.contains_key(&incarnation.node) {
            log::warn!(
                target: "nodewright::link",
                "{} at {remote} counts {} voters, this node {}: give all nodes the same has_peers",
                hello.name, hello.voters, self.mine.voters
            );
        }
        let (boot, host) = (hello.boot, hello.host.clone());
        let has_moved = |known: &KnownPeer| known.host != host || host.is_none() && known.listen != listen;
        self.has_news_for_joiners |= configured && self.known.get(&incarnation.node).is_some_and(has_moved);
        self.known.insert(
            incarnation.node,
            KnownPeer {
                peer: peer.clone(),
                incarnation,
                boot,
                key,
                listen,
                host,
                client,
                may_vote,
                cluster,
                named_cluster,
            },
        );
        let who = PeerIdentity {
            incarnation,
            name: hello.name.as_str().into(),
            role,
            address: listen.unwrap_or(remote),
            provides: hello.provides.clone().into(),
        };
        Ok((peer, who))
    }

    fn check_key(&self, hello: &HandshakeHello, key: Option<PublicKey>) -> Result<(), HandshakeError> {
        match (&self.security, &key) {
            (Security::Secured(credentials), Some(key)) => credentials.admits(&hello.name, hello.incarnation.node, key),
            _ => Ok(()),
        }
    }

    /// Checks that the hello is consistent with the known incarnation of the same node.
    fn same_node(
        &self,
        hello: &HandshakeHello,
        key: Option<PublicKey>,
        listen: Option<SocketAddr>,
        remote: SocketAddr,
    ) -> Result<(), HandshakeError> {
        let Some(known) = self.known.get(&hello.incarnation.node) else { return Ok(()) };
        if known.incarnation.number > hello.incarnation.number {
            return Err(HandshakeError::Superseded { at_least: known.incarnation.number.0.saturating_add(1) });
        }
        let here = || known.listen.map_or("an unknown address".to_string(), |listen| listen.to_string());
        if known.incarnation == hello.incarnation {
            let same = known.boot == hello.boot && known.key == key;
            return if same { Ok(()) } else { Err(self.clash(hello, here(), remote)) };
        }
        let now: Time = self.clock.now();
        let is_crowd = self.known.values().filter(|it| it.may_vote).count() >= SMALL_CLUSTER_MAX;
        let timeout = RUNNING_TIMEOUT + if is_crowd { SLOW_HEARTBEAT } else { Duration::ZERO };
        let running = known.peer.linked() && known.peer.last_heard().is_some_and(|heard| now.since(heard) < timeout);
        let theirs: Option<u64> = hello.claim.as_ref().and_then(|claim| claim.cluster);
        let is_rightful: bool =
            self.is_other_cluster(known.named_cluster) && theirs.is_some() && !self.is_other_cluster(theirs);
        // A cloned machine advertises the address of its original, so an equal address does not prove a restart. After
        // a true restart, the old link is closed or silent.
        if running && !is_rightful && (known.listen != listen || known.boot != hello.boot) {
            return Err(self.clash(hello, here(), remote));
        }
        Ok(())
    }

    fn clash(&self, hello: &HandshakeHello, here: String, there: SocketAddr) -> HandshakeError {
        HandshakeError::NameClash {
            incarnation: hello.incarnation,
            name: hello.name.clone(),
            here,
            there: there.to_string(),
        }
    }

    fn client(&self) -> Result<Arc<PeerLink>, HandshakeError> {
        let clients = self.known.values().filter(|known| known.client).count();
        if clients >= self.limits.clients_max {
            let max = self.limits.clients_max as u32;
            return Err(HandshakeError::TooManyClients { name: self.mine.name.clone(), max });
        }
        Ok(Arc::new(PeerLink::new(self.link, self.clock, self.watch.clone())))
    }

    /// Returns the link for a peer without a slot: an observer, a joining node or a seed node.
    fn without_slot(&self, hello: &HandshakeHello) -> Result<Arc<PeerLink>, HandshakeError> {
        let node: NodeId = hello.incarnation.node;
        if let Some(known) = self.known.get(&node) {
            return Ok(known.peer.clone());
        }
        let members = self.known.values().filter(|known| !known.client).count();
        // `max_peers` applies only to nodes that are not members of the log. Members need each other, and the log
        // limits their number. If this node lags or has lost its directory, it learns the members only from the leader.
        // So the peer also counts as a member if its own list has both nodes.
        let lists_both = |theirs: &ClusterClaim| -> bool {
            let both: [NodeId; 2] = [node, self.mine.incarnation.node];
            !self.is_other_cluster(theirs.cluster) && both.iter().all(|it| theirs.members.contains(it))
        };
        let is_member: bool = self.member_ids().contains(&node) || hello.claim.as_ref().is_some_and(lists_both);
        if members >= self.max_peers && !is_member {
            return Err(HandshakeError::TooManyPeers { name: self.mine.name.clone(), max: self.max_peers as u32 });
        }
        Ok(Arc::new(PeerLink::new(self.link, self.clock, self.watch.clone())))
    }

    fn voter(
        &mut self,
        hello: &HandshakeHello,
        via: ConnectionOrigin,
        listen: Option<SocketAddr>,
        remote: SocketAddr,
    ) -> Result<Arc<PeerLink>, HandshakeError> {
        let node = hello.incarnation.node;
        self.free_unused_slots();
        let at = match via {
            ConnectionOrigin::Slot { slot, .. } => slot,
            _ => self.slot_of(hello, listen, remote).ok_or_else(|| HandshakeError::NotAPeer {
                name: hello.name.clone(),
                address: listen.unwrap_or(remote).to_string(),
            })?,
        };
        let elsewhere = self.slots.iter().position(|slot| slot.bound == Some(node)).filter(|other| *other != at);
        let slot = &self.slots[at];
        let taken = |address: &PeerAddr, bound: String| HandshakeError::SlotTaken {
            address: address.to_string(),
            bound,
            incarnation: hello.incarnation,
        };
        // A slot stays bound to its first node. So a node that an outdated DNS entry leads to, and whose name belongs
        // to another slot, must not bind it.
        if !slot.has_name_of(hello)
            && slot.configured.host_name().is_some()
            && self.slots.iter().any(|it| it.has_name_of(hello))
        {
            return Err(taken(&slot.configured, "another node, whose name has an outdated address".into()));
        }
        if let Some(bound) = slot.bound.filter(|bound| *bound != node) {
            return Err(taken(&slot.configured, bound.to_string()));
        }
        if let Some(named) = slot.configured.name.as_ref().filter(|named| **named != hello.name) {
            return Err(taken(&slot.configured, format!("configured as {named}")));
        }
        if let Some(other) = elsewhere {
            let bound = format!("already met at {}: one node is listed twice", self.slots[other].configured);
            return Err(taken(&slot.configured, bound));
        }
        match via {
            // If both sides dial, the connection from the greater id wins. This applies only while both
            // handshakes are in progress; afterwards a newer session replaces an older session.
            ConnectionOrigin::Accepted if slot.dialling && self.mine.incarnation.node > node => {
                return Err(HandshakeError::OtherDial);
            }
            ConnectionOrigin::Slot { sessions, .. }
                if slot.peer.accepted.any() || slot.peer.linked() && slot.peer.sessions() != sessions =>
            {
                return Err(HandshakeError::OtherDial);
            }
            _ => {}
        }
        // `max_peers` is not checked here: peers that connected earlier must not keep a configured voter out.
        let slot = &mut self.slots[at];
        let is_at_address = slot.has_address_of(hello, listen, remote);
        (slot.bound, slot.admitted) = (Some(node), self.clock.now());
        slot.was_at_address |= is_at_address;
        slot.has_moved = slot.was_at_address && !is_at_address && via == ConnectionOrigin::Accepted;
        Ok(slot.peer.clone())
    }

    /// Unbinds each slot whose node was admitted, but never began a session. A node of another cluster may have had the
    /// address, and may have refused this node at the end of the handshake.
    fn free_unused_slots(&mut self) {
        // A handshake that is still under way needs its slot.
        let (now, handshake_max) = (self.clock.now(), 2 * self.limits.handshake_timeout);
        for slot in &mut self.slots {
            let is_unused = now.since(slot.admitted) > handshake_max && slot.peer.sessions() == 0;
            if let Some(node) = slot.bound.take_if(|_| is_unused) {
                self.known.remove(&node);
                slot.was_at_address = false;
            }
        }
    }

    /// Describes a connected voter that has moved away from its configured address. After a restart, this node would
    /// find no slot for it.
    pub(super) fn moved_voter(&self) -> Option<String> {
        // Only an entry with a bare IP address is affected. An entry with a node name matches the voter at any address,
        // and a host name may have moved with the voter.
        let is_fixed = |address: &PeerAddr| address.name.is_none() && address.host.parse::<IpAddr>().is_ok();
        let slot = self.slots.iter().find(|slot| slot.has_moved && is_fixed(&slot.configured) && slot.peer.linked())?;
        slot.peer.who().map(|who| format!("{} is at {}, and no longer at {}", who.name, who.address, slot.configured))
    }

    /// Finds the slot of a voter that dialled this node: by bound node id, by name, by host name, or by address.
    fn slot_of(&self, hello: &HandshakeHello, listen: Option<SocketAddr>, remote: SocketAddr) -> Option<usize> {
        let by = |fits: &dyn Fn(&VoterSlot) -> bool| self.slots.iter().position(fits);
        // A node without a cluster enters the first one that reaches it, and another cluster may use the same node ids
        // as this node's peers. So while this node has no cluster and the dialling node has one, match by id only if
        // this node has met that very process before.
        let has_cluster = |hello: &HandshakeHello| hello.claim.as_ref().map(|claim| claim.cluster.is_some());
        let is_known_run = self.known.get(&hello.incarnation.node).is_some_and(|known| known.boot == hello.boot);
        let trusts_id = is_known_run || (has_cluster(&self.mine), has_cluster(hello)) != (Some(false), Some(true));
        by(&|slot| trusts_id && slot.bound == Some(hello.incarnation.node))
            .or_else(|| by(&|slot| slot.configured.name.as_deref() == Some(hello.name.as_str())))
            .or_else(|| by(&|slot| slot.has_name_of(hello)))
            .or_else(|| by(&|slot| slot.has_address_of(hello, listen, remote)))
    }
}

/// Replaces an unspecified listen IP with the source IP of the connection.
fn effective(listen: SocketAddr, from: IpAddr) -> SocketAddr {
    if listen.ip().is_unspecified() { SocketAddr::new(from, listen.port()) } else { listen }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(id: u64, role: HelloRole) -> HandshakeHello {
        HandshakeHello {
            incarnation: Incarnation::new(NodeId(id), 1),
            name: format!("n{id}"),
            boot: id,
            role,
            listen: Some(SocketAddr::from(([127, 0, 0, 1], 9000 + id as u16))),
            block_bytes_max: 1024,
            voters: 1,
            provides: Vec::new(),
            claim: None,
            host: None,
            listed_hosts: Vec::new(),
        }
    }

    #[test]
    fn a_member_that_has_joined_takes_no_new_founder_with_other_names_for_a_member() {
        // A founder that advertises no name may be known to its members by an address.
        for (own_list, advertises, is_admitted) in
            [("other", true, false), ("db-1", true, true), ("other", false, true)]
        {
            let (mut joined, mut founder) = (hello(1, HelloRole::Joiner), hello(2, HelloRole::Voter));
            let members = vec![NodeId(1), NodeId(2)];
            joined.claim = Some(ClusterClaim { cluster: Some(7), members, ..ClusterClaim::default() });
            (founder.claim, founder.listed_hosts) = (Some(ClusterClaim::default()), vec![format!("{own_list}:9002")]);
            founder.host = advertises.then(|| own_list.into());
            let config = Config::new(joined.incarnation, &joined.name, joined.listen.unwrap());
            let mut registry = PeerRegistry::new(&config, joined, config.clock);
            registry.list_hosts(&["DB-1.:9002".parse().unwrap()]);
            let judged = registry.authorize(&founder, None, ConnectionOrigin::SeedNode, founder.listen.unwrap());
            assert_eq!(judged.is_ok(), is_admitted);
        }
    }

    #[test]
    fn the_name_of_a_removed_member_does_not_make_its_new_owner_a_member() {
        for (second_founder, is_admitted) in [("other:1", false), ("db-1:2", false), ("db-1:1", true)] {
            let (mut joined, mut founder) = (hello(1, HelloRole::Joiner), hello(2, HelloRole::Voter));
            let members = vec![NodeId(1), NodeId(2)];
            joined.claim = Some(ClusterClaim { cluster: Some(7), members, ..ClusterClaim::default() });
            (founder.claim, founder.host) = (Some(ClusterClaim::default()), Some("Reused".into()));
            founder.listed_hosts = vec!["reused:9002".into(), second_founder.into()];
            let config = Config::new(joined.incarnation, &joined.name, joined.listen.unwrap());
            let mut registry = PeerRegistry::new(&config, joined, config.clock);
            registry.list_hosts(&["db-1:1", "reused:9002"].map(|it| it.parse().unwrap()));
            let judged = registry.authorize(&founder, None, ConnectionOrigin::SeedNode, founder.listen.unwrap());
            assert_eq!(judged.is_ok(), is_admitted);
        }
    }

    fn member(id: u64, cluster: u64, number: u64) -> HandshakeHello {
        let members = vec![NodeId(1), NodeId(2)];
        let claim = Some(ClusterClaim { cluster: Some(cluster), members, ..ClusterClaim::default() });
        let incarnation = Incarnation::new(NodeId(id), number);
        HandshakeHello { claim, incarnation, boot: 100 * cluster + number, ..hello(id, HelloRole::Joiner) }
    }

    #[test]
    fn a_node_of_another_cluster_is_not_told_that_it_has_ended() {
        let (mine, known) = (member(1, 7, 1), member(2, 7, 5));
        let config = Config::new(mine.incarnation, &mine.name, mine.listen.unwrap());
        let mut registry = PeerRegistry::new(&config, mine, config.clock);
        let judge = |registry: &mut PeerRegistry, hello: &HandshakeHello| {
            registry.authorize(hello, None, ConnectionOrigin::Accepted, hello.listen.unwrap()).err()
        };
        assert_eq!(judge(&mut registry, &known), None);
        assert_eq!(judge(&mut registry, &member(2, 7, 4)), Some(HandshakeError::Superseded { at_least: 6 }));
        for number in [4, 5] {
            assert_eq!(judge(&mut registry, &member(2, 8, number)), Some(HandshakeError::OtherCluster));
        }
        registry.end(known.incarnation);
        assert_eq!(judge(&mut registry, &member(2, 8, 4)), Some(HandshakeError::OtherCluster));
    }

    #[test]
    fn a_dial_gives_way_to_an_open_handshake_that_the_peer_has_dialled() {
        let [mine, theirs] = [2, 1].map(|node| hello(node, HelloRole::Voter));
        let (address, dialled) = (theirs.listen.unwrap(), ConnectionOrigin::Slot { slot: 0, sessions: 0 });
        let mut config = Config::new(mine.incarnation, &mine.name, mine.listen.unwrap());
        config.peers = vec![address.into()];
        let mut registry = PeerRegistry::new(&config, mine, config.clock);
        let (peer, _) = registry.authorize(&theirs, None, dialled, address).unwrap();
        let handshake = peer.accepted.open();
        assert!(matches!(registry.authorize(&theirs, None, dialled, address), Err(HandshakeError::OtherDial)));
        drop(handshake);
        assert!(registry.authorize(&theirs, None, dialled, address).is_ok());
    }

    #[test]
    fn a_joining_node_is_named_to_the_next_one_before_its_handshake_ends() {
        let seed = hello(1, HelloRole::Voter);
        let config = Config::new(seed.incarnation, &seed.name, seed.listen.unwrap());
        let mut registry = PeerRegistry::new(&config, seed, config.clock);
        for hello in [hello(2, HelloRole::Joiner), hello(3, HelloRole::Observer)] {
            assert!(registry.authorize(&hello, None, ConnectionOrigin::Accepted, hello.listen.unwrap()).is_ok());
        }
        let named =
            Vec::from_iter(registry.members(&LastAddresses::open(None)).into_iter().filter_map(|member| member.node));
        assert!(named.contains(&NodeId(2)) && !named.contains(&NodeId(3)), "{named:?}");
    }
}
