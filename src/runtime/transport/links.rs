//! A node's links as the runtime sees them. They start in three steps:
//!
//! 1. [`Links::bind`] binds the port and removes this node from the configured peers. So the number of voters is known
//!    before any component starts.
//! 2. [`Links::prepare`] creates the links, which queue blocks from then on.
//! 3. [`Prepared::start`] begins to accept and to dial.

use super::admission::{PeerRegistry, SENT_MEMBERS_MAX};
use super::config::{Config, LinkStartError, PeerAddr, Security};
use super::hello::{HandshakeHello, HelloRole, NAME_BYTES_MAX, PROVIDES_MAX};
use super::last_addresses::LastAddresses;
use super::member_addresses::MemberAddresses;
use super::peer::{LEAVE_TIMEOUT, PeerLink, lock};
use super::peer_list::{PeerNames, Resolved, other_peers};
use super::planted::Mutant;
use super::secrets::Secrets;
use super::state::{EndNotice, HandshakeCounts, TransportState};
use super::thread_group::ThreadGroup;
use super::{LinkEvents, accept, dial, keys};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{ClusterClaim, EndReason, Lane, PeerRole, To};
use crate::protocol::link::BLOCK_BYTES_MAX;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, Instant};

/// Maximum time that `stop` waits for the link threads to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// Time between two readings of the secret's file.
const SECRET_POLL: Duration = Duration::from_secs(1);

/// Selects the connections to close.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Disconnect {
    /// All connections.
    All,
    /// The connection to one incarnation.
    Incarnation(Incarnation),
}

/// A node's links to its peers. Stopped when dropped.
pub struct Links {
    pub(super) shared: Arc<TransportState>,
    local: SocketAddr,
    stopped: AtomicBool,
}

impl std::fmt::Debug for Links {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Links({} at {})", self.shared.mine.incarnation, self.local)
    }
}

/// Links that have no connection yet. Blocks can already be sent: they are queued for the configured peers.
///
/// Preparing and starting are separate steps, because a connection delivers messages at once, and components answer at
/// once. So the node must have its links before the first connection begins, or the first answers would be lost.
pub struct Prepared {
    links: Arc<Links>,
    listener: TcpListener,
    join: Vec<PeerAddr>,
    joiner: bool,
    doubtful: Vec<Resolved>,
    ends: flume::Receiver<EndNotice>,
}

impl std::fmt::Debug for Prepared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Prepared({:?})", self.links)
    }
}

impl Prepared {
    /// The links, for sending.
    pub fn links(&self) -> Arc<Links> {
        self.links.clone()
    }

    /// Accepts and dials from now on.
    ///
    /// # Errors
    /// A thread could not be started. The caller must then stop the links.
    pub fn start(self) -> Result<(), LinkStartError> {
        let Prepared { links, listener, join, joiner, doubtful, ends } = self;
        let shared = &links.shared;
        let thread_group = &shared.thread_group;
        thread_group
            .spawn(shared, "nw-herald", move |shared| ends.iter().for_each(|notice| shared.report_end(notice)))?;
        for slot in 0..shared.voters.len() {
            shared.voters[slot].claim_writer();
            thread_group.spawn(shared, "nw-writer", move |shared| shared.voters[slot].write_loop())?;
            thread_group.spawn(shared, "nw-dial", move |shared| dial::slot_loop(shared, slot))?;
        }
        for (name, addresses) in doubtful {
            thread_group.spawn(shared, "nw-dial", move |shared| dial::recount_after_move(shared, &name, &addresses))?;
        }
        if shared.secrets.has_file() {
            thread_group.spawn(shared, "nw-secret", follow_secrets)?;
        }
        if joiner {
            join.into_iter().for_each(|seed_node| dial::start_dialling(shared, seed_node, None));
        } else if !join.is_empty() {
            thread_group.spawn(shared, "nw-join", move |shared| dial::seed_node_loop(shared, &join))?;
        }
        thread_group.spawn(shared, "nw-listen", move |shared| accept::accept_loop(shared, &listener))
    }
}

/// Polls the secret's file, and closes each session whose secret has been removed from it. The link then reconnects
/// with a valid secret.
fn follow_secrets(shared: &Arc<TransportState>) {
    while shared.thread_group.pause(SECRET_POLL) {
        let valid = shared.secrets.read_again();
        let peers = lock(&shared.registry).peers();
        peers.iter().for_each(|peer| peer.keep_only(&valid));
    }
}

impl Links {
    /// Returns the address at which a node listens, if this node has met it.
    #[cfg(feature = "replicated_log")]
    pub fn address_of(&self, node: crate::base::id::NodeId) -> Option<SocketAddr> {
        lock(&self.shared.registry).address_of(node)
    }

    /// Returns the address that a node had when this node last met it, also before a restart.
    #[cfg(feature = "replicated_log")]
    pub(crate) fn last_address(&self, node: crate::base::id::NodeId) -> Option<SocketAddr> {
        self.address_of(node).or_else(|| Some(self.shared.last_addresses.sighting(node)?.address))
    }

    /// Returns the host name and port that a node advertises, if this node has ever met it.
    #[cfg(feature = "replicated_log")]
    pub(crate) fn advertised_name(&self, node: crate::base::id::NodeId) -> Option<String> {
        let mine = &self.shared.mine;
        let met = || self.shared.last_addresses.sighting(node).and_then(|it| Some((it.host?, it.address)));
        let (host, address) = if node == mine.incarnation.node { mine.host.clone().zip(mine.listen) } else { met() }?;
        Some(format!("{host}:{}", address.port()))
    }

    /// Creates links that report their events to `sink`. [`Prepared::start`] begins to accept and to dial.
    ///
    /// # Errors
    /// The operating system gives no randomness.
    pub fn prepare(bound: BoundLinks, sink: Arc<dyn LinkEvents>) -> Result<Prepared, LinkStartError> {
        let BoundLinks { mut config, listener, local, voters, voter, names } = bound;
        let PeerNames { are_distinct, listed_hosts, doubtful } = names;
        if !voter {
            config.peers.clear(); // An observer connects to a seed node only.
        }
        let (planted, log_members) = (config.planted(), if config.has_cluster { SENT_MEMBERS_MAX } else { 0 });
        let mine = hello(&config, local, voters, listed_hosts)?;
        let registry = PeerRegistry::new(&config, mine.clone(), config.clock);
        let (end_notifier, ends) = flume::unbounded::<EndNotice>(); // one entry for each incarnation that ends
        let shared = Arc::new(TransportState {
            sink,
            voters: registry.slots.iter().map(|slot| slot.peer.clone()).collect(),
            registry: Mutex::new(registry),
            incarnations: RwLock::default(),
            mine,
            secrets: Secrets::new(config.security, config.secret_file),
            limits: config.limits,
            planted,
            dialects: config.dialects,
            client_cipher: config.client_cipher,
            counters: HandshakeCounts::default(),
            handshakes: Arc::default(),
            thread_group: ThreadGroup::default(),
            end_notifier: Mutex::new(Some(end_notifier)),
            superseded: AtomicBool::new(false),
            member_addresses: MemberAddresses::new(config.members_file, config.max_peers.saturating_add(log_members)),
            last_addresses: LastAddresses::open(config.last_addresses_in.as_deref()),
            own_entries: config.own_entries,
            are_names_distinct: are_distinct,
        });
        let links = Arc::new(Links { shared, local, stopped: AtomicBool::new(false) });
        Ok(Prepared { links, listener, join: config.join, joiner: config.joiner, doubtful, ends })
    }

    /// Sets what the handshakes say about this node's cluster.
    pub fn announce(&self, claim: ClusterClaim) {
        lock(&self.shared.registry).announce(claim);
    }

    /// Records the cluster of a peer that has connected before its log was loaded.
    pub(crate) fn note_claim(&self, peer: Incarnation, claim: &ClusterClaim) {
        lock(&self.shared.registry).note_claim(peer, claim);
    }

    /// Returns the listen address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Queues a block of at most
    /// [`BLOCK_BYTES_MAX`](crate::protocol::link::BLOCK_BYTES_MAX) bytes. Never
    /// blocks. A block for an ended or unknown incarnation is dropped.
    pub fn push(&self, to: To, lane: Lane, component: Kind, block: Bytes) {
        match to {
            To::All => {
                for voter in &self.shared.voters {
                    voter.push(None, lane, component, block.clone());
                }
            }
            To::Incarnation(incarnation) => {
                if let Some(peer) = self.shared.incarnation(incarnation) {
                    peer.push(Some(incarnation), lane, component, block);
                }
            }
        }
    }

    /// Excludes a peer's incarnation on this node: closes its connection and rejects it from now on. The sink
    /// receives `Ended` with the reason `Excluded`. Returns immediately, and may be called from within the sink.
    pub fn exclude(&self, incarnation: Incarnation) {
        self.shared.exclude(incarnation, EndReason::Excluded);
    }

    /// Returns when a new block was last received from `incarnation`. Acknowledgements and duplicates are ignored.
    pub fn last_heard(&self, incarnation: Incarnation) -> Option<Time> {
        self.shared.incarnation(incarnation).and_then(|peer| peer.last_heard())
    }

    /// Returns whether `incarnation` announced the component; `None` if the incarnation is unknown.
    pub fn provides(&self, incarnation: Incarnation, component: Kind) -> Option<bool> {
        let who = self.shared.incarnation(incarnation)?.who()?;
        Some(who.provides.iter().any(|(kind, _)| *kind == component))
    }

    /// Closes connections and returns their number. The links reconnect automatically.
    #[cfg(feature = "lab")]
    pub fn disconnect(&self, which: Disconnect) -> usize {
        let cut: &[Arc<PeerLink>] = &match which {
            Disconnect::All => self.all(),
            Disconnect::Incarnation(incarnation) => self.shared.incarnation(incarnation).into_iter().collect(),
        };
        cut.iter().filter(|peer| peer.cut()).count()
    }

    /// Stops gracefully: waits briefly for the peers to acknowledge queued data, announces the end of this
    /// incarnation, waits briefly until they have read that, then stops.
    pub fn leave(&self) {
        let deadline = Instant::now() + self.shared.limits.leave_within;
        lock(&self.shared.registry).stopping = true;
        self.shared.handshakes.wait_for_all(deadline);
        let told = Vec::from_iter(self.all().into_iter().filter(|peer| peer.leave(deadline)));
        // A closed socket answers the peer's next write with a reset, which discards a `Leave` frame that is still unread.
        let deadline = deadline.max(Instant::now() + LEAVE_TIMEOUT);
        told.iter().for_each(|peer| peer.wait_closed(deadline));
        self.stop();
    }

    /// Stops immediately, like a crash: the peers keep waiting for this incarnation. The sink receives no events
    /// after this call returns, except if the call was made from within the sink.
    pub fn stop(&self) {
        if self.stopped.swap(true, Ordering::SeqCst) {
            return;
        }
        lock(&self.shared.registry).stopping = true;
        self.shared.thread_group.stop();
        lock(&self.shared.end_notifier).take();
        for peer in self.all() {
            peer.stop();
        }
        // wakes the accepting thread
        let _ = TcpStream::connect_timeout(&reachable(self.local), Duration::from_secs(1));
        let left = self.shared.thread_group.ended(STOP_TIMEOUT);
        if left > 0 {
            log::warn!(target: "nodewright::link", "{left} link threads still wait for the system");
        }
    }

    fn all(&self) -> Vec<Arc<PeerLink>> {
        lock(&self.shared.registry).peers()
    }

    /// Binds the port. Accepting and dialling begin with [`Prepared::start`](super::Prepared::start).
    ///
    /// # Errors
    /// Fails if the configuration is invalid or the port cannot be bound. The message suggests a fix.
    pub fn bind(config: Config) -> Result<BoundLinks, LinkStartError> {
        if config.me.node.is_client() {
            return Err(LinkStartError::ClientId(config.me.node));
        }
        if matches!(config.security, Security::LoopbackOnly)
            && !config.listen.ip().is_loopback()
            && !config.planted().is(Mutant::OpenToAll)
        {
            return Err(LinkStartError::Unsecured { address: config.listen.to_string() });
        }
        let listen = |error| LinkStartError::Listen { address: config.listen, error };
        let listener = TcpListener::bind(config.listen).map_err(listen)?;
        let local = listener.local_addr().map_err(listen)?;
        let mut bound = BoundLinks { config, listener, local, voters: 0, voter: true, names: PeerNames::default() };
        bound.without_myself()?;
        Ok(bound)
    }

    /// Returns the known peers ordered by id, followed by the configured peers that have never connected.
    #[cfg(feature = "lab")]
    pub fn peers(&self) -> Vec<PeerInfo> {
        let registry = lock(&self.shared.registry);
        let slot_address = |peer: &Arc<PeerLink>| {
            let slot = registry.slots.iter().find(|slot| Arc::ptr_eq(&slot.peer, peer));
            slot.map_or(String::new(), |slot| slot.configured.to_string())
        };
        let info = |peer: &Arc<PeerLink>| {
            let who = peer.who();
            PeerInfo {
                incarnation: who.as_ref().map(|who| who.incarnation),
                name: who.as_ref().map(|who| who.name.clone()),
                role: who.as_ref().map_or(PeerRole::Voter, |who| who.role),
                address: who.as_ref().map_or_else(|| slot_address(peer), |who| who.address.to_string()),
                connected: peer.linked(),
                queued_bytes: peer.queued_bytes(),
                sessions: peer.sessions(),
                resent: peer.counters().resent,
                last_heard: peer.last_heard(),
                provides: who.map_or(Vec::new(), |who| who.provides.to_vec()),
            }
        };
        registry.peers().iter().map(info).collect()
    }

    /// Returns the text of a recent refusal, by either side, that was caused by the limit on the number of peers.
    pub(crate) fn peer_limit_warning(&self) -> Option<String> {
        self.shared.counters.peer_limit(self.shared.limits.redial_after_max)
    }

    /// Describes the handshakes that were refused recently, by either side.
    pub(crate) fn refusals(&self) -> Vec<String> {
        self.shared.counters.refusals.within(3 * self.shared.limits.redial_after_max)
    }

    /// Describes a voter that has moved away from its configured address. This incarnation still admits the voter,
    /// because it met it there earlier. After a restart, this node would refuse it.
    pub(crate) fn moved_voter(&self) -> Option<String> {
        lock(&self.shared.registry).moved_voter()
    }

    /// Returns why the node ignores the current content of its secret's file, if it does.
    pub(crate) fn secret_warning(&self) -> Option<String> {
        self.shared.secrets.warning()
    }

    pub(crate) fn has_two_secrets(&self) -> bool {
        self.shared.secrets.has_two()
    }

    /// Returns the name of each peer other than a client, with the bytes sent to it and received from it.
    #[cfg(feature = "pages")]
    pub(crate) fn traffic(&self) -> Vec<(Arc<str>, u64, u64)> {
        let of = |peer: Arc<PeerLink>| {
            let name = peer.who().filter(|who| who.role != PeerRole::Client)?.name;
            Some((name, peer.bytes_out.load(Ordering::Relaxed), peer.bytes_in.load(Ordering::Relaxed)))
        };
        self.all().into_iter().filter_map(of).collect()
    }

    /// Counts since the start.
    pub fn counters(&self) -> TransportCounters {
        let counts = &self.shared.counters;
        let mut sum = TransportCounters {
            refused: lock(&counts.refused).clone(),
            impostors: lock(&counts.impostors).clone(),
            sessions: counts.sessions.load(Ordering::Relaxed),
            malformed: counts.malformed.load(Ordering::Relaxed),
            ..TransportCounters::default()
        };
        for peer in self.all() {
            let link = peer.counters();
            sum.bytes_in += peer.bytes_in.load(Ordering::Relaxed);
            sum.bytes_out += peer.bytes_out.load(Ordering::Relaxed);
            sum.resent += link.resent;
            sum.duplicates += link.duplicates;
        }
        sum
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.stop();
    }
}

/// An address at which a listening socket can be reached from here.
fn reachable(mut local: SocketAddr) -> SocketAddr {
    if local.ip().is_unspecified() {
        local.set_ip(if local.is_ipv4() { [127, 0, 0, 1].into() } else { std::net::Ipv6Addr::LOCALHOST.into() });
    }
    local
}

/// Links with a bound port that have not started to accept or dial.
#[derive(Debug)]
pub struct BoundLinks {
    config: Config,
    listener: TcpListener,
    local: SocketAddr,
    /// Number of configured voters, including this node if it votes. For an observer: the number of `peers`, or
    /// the number of seed nodes if `peers` is empty.
    pub voters: usize,
    /// Whether this node is a voter. False if it joins through seed nodes.
    pub voter: bool,
    names: PeerNames,
}

impl BoundLinks {
    /// Returns the listen address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Replaces the configured peers. Useful when their addresses are known only after binding.
    ///
    /// # Errors
    /// [`LinkStartError::TooManyPeers`].
    pub fn set_peers(&mut self, peers: Vec<PeerAddr>) -> Result<(), LinkStartError> {
        self.config.peers = peers;
        self.without_myself()
    }

    /// Removes duplicates and this node's own address, and counts the voters.
    fn without_myself(&mut self) -> Result<(), LinkStartError> {
        (self.config.peers, self.names) = other_peers(&self.config, self.local)?;
        let others = self.config.peers.len();
        self.voter = self.config.join.is_empty();
        self.voters = match (self.voter, others) {
            (true, others) => others + 1,
            (false, 0) => self.config.join.len(),
            (false, others) => others,
        };
        if self.voter && others > self.config.max_peers {
            return Err(LinkStartError::TooManyPeers { configured: others, max: self.config.max_peers });
        }
        Ok(())
    }
}

/// Builds this node's hello message.
fn hello(
    config: &Config,
    local: SocketAddr,
    voters: usize,
    listed_hosts: Vec<String>,
) -> Result<HandshakeHello, LinkStartError> {
    let [a, b, c, d, e, f, g, h, ..] = keys::random()?;
    let mut name = config.name.to_string();
    while name.len() > NAME_BYTES_MAX {
        name.pop();
    }
    let provides = config.provides.iter().take(PROVIDES_MAX).cloned().collect();
    Ok(HandshakeHello {
        incarnation: config.me,
        name,
        boot: u64::from_le_bytes([a, b, c, d, e, f, g, h]),
        role: match (config.join.is_empty(), config.joiner) {
            (true, _) => HelloRole::Voter,
            (_, true) => HelloRole::Joiner,
            (_, false) => HelloRole::Observer,
        },
        listen: Some(config.advertise.unwrap_or(local)),
        block_bytes_max: BLOCK_BYTES_MAX as u32,
        voters: voters as u32,
        provides,
        claim: config.has_cluster.then(Default::default),
        host: config.advertised_host.clone(),
        listed_hosts,
    })
}

/// Information about a peer, for display.
#[cfg(feature = "lab")]
#[derive(Clone, Debug)]
pub struct PeerInfo {
    /// The peer's incarnation, after the first handshake.
    pub incarnation: Option<Incarnation>,
    /// The peer's name, after the first handshake.
    pub name: Option<Arc<str>>,
    /// The peer's role, as seen by this node.
    pub role: PeerRole,
    /// The peer's address. Before the first handshake, this is the configured address.
    pub address: String,
    /// Whether there is a session now.
    pub connected: bool,
    /// Bytes queued for it and not acknowledged.
    pub queued_bytes: u64,
    /// Sessions so far.
    pub sessions: u64,
    /// Number of retransmitted blocks.
    pub resent: u64,
    /// When a new block was last received from the peer.
    pub last_heard: Option<Time>,
    /// Components that it has.
    pub provides: Vec<(Kind, String)>,
}

/// Counts since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransportCounters {
    /// Handshakes refused, by either side, by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// Handshakes refused here because the key was not the one pinned to the
    /// name, by name.
    pub impostors: BTreeMap<String, u64>,
    /// Sessions begun; all but the first with each peer are reconnects.
    pub sessions: u64,
    /// Sessions closed because of a malformed frame.
    pub malformed: u64,
    /// Bytes read from peers.
    pub bytes_in: u64,
    /// Bytes written to peers.
    pub bytes_out: u64,
    /// Number of retransmitted blocks.
    pub resent: u64,
    /// Blocks received again and dropped.
    pub duplicates: u64,
}
