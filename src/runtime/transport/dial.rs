//! Outgoing connections. There is one thread for each voter's slot, one for all seed nodes of an observer, and one for
//! each address that a joining node knows (see [`super::member_addresses`]). The thread dials while there is no
//! session, and then becomes the reader of the session that it opened.

use super::admission::ConnectionOrigin;
use super::config::{PeerAddr, Security};
use super::handshake::{self, HandshakeFailure};
use super::hello::MemberAddress;
use super::hello::{HandshakeError, HelloRole};
use super::peer::lock;
use super::state::TransportState;
use crate::base::id::NodeId;
use crate::component::PeerRole;
use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Number of attempts at one seed node before the next is tried.
const SEED_NODE_ATTEMPTS: u32 = 3;
/// The node with the lower id waits this long, so that the other node redials first.
const VOTER_REDIAL_DELAY: Duration = Duration::from_millis(100);

/// Maximum unsent bytes in the kernel's socket buffer. Further data waits in the link core, where heartbeats can
/// overtake it.
const NOT_SENT_BYTES_MAX: u32 = 256 << 10;
/// Between two joining nodes, the node with the lower id waits this long before it redials.
const JOINER_REDIAL_DELAY: Duration = Duration::from_secs(1);
/// How often a dialling thread checks whether the log has announced the node's cluster.
const CLAIM_POLL: Duration = Duration::from_millis(10);
/// Time between two lookups of a name that has led to a node which does not advertise it.
const LOOKUP_PAUSE: Duration = Duration::from_secs(2);

/// How an attempt ended.
pub(super) enum DialResult {
    /// A session was established and has ended.
    Session {
        lasted: Duration,
    },
    Failed {
        soon: bool,
        why: String,
    },
    /// The address is this node's own.
    Myself,
}

/// Keeps the voter of a slot connected.
pub(super) fn slot_loop(shared: &Arc<TransportState>, slot: usize) {
    let peer = shared.voters[slot].clone();
    let mut pauses = DialBackoff::new(shared, slot as u64);
    let mut failed = 0u32;
    while peer.wait_unlinked() {
        let (configured, sessions) = (lock(&shared.registry).slots[slot].configured.clone(), peer.sessions());
        if sessions > 0 && peer.who().is_some_and(|who| who.incarnation.node > shared.mine.incarnation.node) {
            // Both sides notice a lost connection at the same moment. So that they do not dial each other at once, the
            // node with the lower id waits.
            if !shared.thread_group.pause(VOTER_REDIAL_DELAY) {
                return;
            }
            if peer.linked() {
                continue;
            }
        }
        let pause = match dial(shared, &configured, ConnectionOrigin::Slot { slot, sessions }, &mut None) {
            // The host name belongs to another voter, but an outdated DNS entry leads to this node. Try again later.
            DialResult::Myself if shared.are_names_distinct && configured.host_name().is_some() => pauses.next(false),
            DialResult::Myself if lock(&shared.own_entries).insert(configured.clone()) => {
                // This entry was counted as another voter, so the components have started with one voter too many.
                // Restart the node, which then counts without the entry.
                return shared.sink.superseded(0, format!("the peer {configured} is this node itself"));
            }
            DialResult::Myself => {
                log::error!(
                    target: "nodewright::link",
                    "{configured} is this node itself under another address: list it as {}",
                    shared.mine.listen.map_or(String::new(), |listen| listen.to_string())
                );
                return;
            }
            DialResult::Session { lasted } => {
                failed = 0;
                pauses.after_session(lasted)
            }
            DialResult::Failed { soon, why } => {
                failed += 1;
                if failed >= 4 && failed.is_power_of_two() && !peer.linked() {
                    log::info!(target: "nodewright::link", "{configured} not connected after {failed} attempts: {why}");
                }
                pauses.next(soon)
            }
        };
        if !peer.linked() && !shared.thread_group.pause(pause) {
            return;
        }
    }
}

/// Restarts the node when a [doubtful](super::peer_list::PeerNames::doubtful) name resolves to entirely new addresses.
/// The next incarnation counts the voters again.
pub(super) fn recount_after_move(shared: &Arc<TransportState>, name: &PeerAddr, addresses: &[SocketAddr]) {
    while shared.thread_group.pause(LOOKUP_PAUSE) {
        let present = name.resolve();
        if !present.is_empty() && present.iter().all(|address| !addresses.contains(address)) {
            lock(&shared.own_entries).remove(name);
            return shared.sink.superseded(0, format!("{name} has a new address, which may change the voters"));
        }
    }
}

/// Keeps an observer connected to one of its seed nodes.
pub(super) fn seed_node_loop(shared: &Arc<TransportState>, seed_nodes: &[PeerAddr]) {
    let mut pauses = DialBackoff::new(shared, u64::MAX);
    let (mut at, mut failed) = (0, 0);
    loop {
        let pause = match dial(shared, &seed_nodes[at % seed_nodes.len()], ConnectionOrigin::SeedNode, &mut None) {
            DialResult::Session { lasted } => {
                failed = 0;
                pauses.after_session(lasted)
            }
            DialResult::Failed { .. } | DialResult::Myself => {
                failed += 1;
                pauses.next(false)
            }
        };
        if failed >= SEED_NODE_ATTEMPTS {
            (at, failed) = (at + 1, 0);
        }
        if !shared.thread_group.pause(pause) {
            return;
        }
    }
}

/// Dials an address and stores the id of the node that answered in `met`.
pub(super) fn dial(
    shared: &Arc<TransportState>,
    to: &PeerAddr,
    via: ConnectionOrigin,
    met: &mut Option<NodeId>,
) -> DialResult {
    let addresses = to.resolve();
    if let ConnectionOrigin::Slot { slot, .. } = via
        && !addresses.is_empty()
    {
        lock(&shared.registry).slots[slot].addresses.clone_from(&addresses);
    }
    let mut failure = HandshakeFailure::Io(io::Error::new(io::ErrorKind::NotFound, "the host name has no address"));
    let mut is_myself = false;
    for address in addresses {
        if matches!(shared.secrets.valid().0, Security::LoopbackOnly) && !address.ip().is_loopback() {
            let unsecured = super::LinkStartError::Unsecured { address: to.to_string() };
            failure = HandshakeFailure::Io(io::Error::other(unsecured.to_string()));
            continue;
        }
        match attempt(shared, to, address, via, met) {
            Ok(lasted) => return DialResult::Session { lasted },
            Err(
                HandshakeFailure::Refusing(HandshakeError::Myself) | HandshakeFailure::Refused(HandshakeError::Myself),
            ) => {
                is_myself = true;
                // One host name may resolve to all nodes, this one included. So for a seed node, try the other
                // addresses too.
                if via != ConnectionOrigin::SeedNode {
                    break;
                }
            }
            Err(error) => failure = error,
        }
    }
    if is_myself {
        return DialResult::Myself;
    }
    DialResult::Failed { soon: shared.failed(&failure, to, true), why: failure.to_string() }
}

/// Connects, performs the handshake and reads until the session ends.
fn attempt(
    shared: &Arc<TransportState>,
    to: &PeerAddr,
    address: SocketAddr,
    via: ConnectionOrigin,
    met: &mut Option<NodeId>,
) -> Result<Duration, HandshakeFailure> {
    let stream = TcpStream::connect_timeout(&address, shared.limits.connect_timeout)?;
    configure(&stream, shared)?;
    configure_link(&stream, shared)?;
    let dialling = Dialling::begin(shared, via);
    let deadline = Instant::now() + shared.limits.handshake_timeout;
    let (mut judged, mut is_foreign, mut is_unadvertised) = (None, false, false);
    let (mut mine, members) = (shared.hello(), shared.members());
    let linked = lock(&shared.registry).linked_members();
    let is_former = shared.last_addresses.is_former(to, &members, &linked);
    // No member of this cluster is expected at this address any more. So send no members: if a node of another cluster
    // has the address now, it must not find its id in the list, take that for a split brain, and stop serving.
    mine.claim.iter_mut().filter(|_| is_former).for_each(|claim| claim.members.clear());
    let agreed = handshake::dial(&stream, &shared.secrets.valid().0, &mine, deadline, |hello, key| {
        (judged, *met) = (Some(hello.incarnation), Some(hello.incarnation.node));
        is_foreign = shared.is_foreign(&hello);
        is_unadvertised = to.host_name().is_some_and(|name| Some(name) != hello.host);
        // A node without a cluster enters the first one that reaches it, but this address may have a new owner that is
        // meant for another cluster. So link with such a node only if it is a member that has lost its disk, at its old
        // address. A new node that is meant for this cluster dials it by itself.
        let is_new = hello.claim.as_ref().is_some_and(|it| it.cluster.is_none());
        let has_other_name = hello.host.as_ref().is_some_and(|host| !to.is_at(host, to.port));
        let node = hello.incarnation.node;
        let is_missed = members.is_empty()
            || members.contains(&node) && shared.last_addresses.is_place_of(to, node, hello.host.as_deref());
        let is_unwanted = !is_missed || hello.role == HelloRole::Joiner && has_other_name && shared.has_cluster();
        if is_new && is_unwanted && hello.boot != mine.boot || is_foreign && is_former {
            return Err(HandshakeError::OtherCluster);
        }
        shared.admit(&hello, key, via, address)
    })
    .map_err(|failure| failure.between(is_foreign));
    // A member that was started with the wrong directory looks like a node of another cluster, but may return with the
    // right one. So mark an address as another cluster's only while all members are connected.
    let is_certain = if is_foreign { lock(&shared.registry).has_all_members() } else { agreed.is_ok() };
    if is_certain {
        shared.member_addresses.set_foreign(to, is_foreign);
    }
    let is_reached = matches!(agreed, Ok(_) | Err(HandshakeFailure::Refusing(HandshakeError::OtherDial)));
    let attached = agreed.map(|mut agreed| {
        if !is_foreign {
            dial_members(shared, std::mem::take(&mut agreed.told));
        }
        if let ConnectionOrigin::Slot { .. } = via {
            agreed.judged.peer.accepted.wait_for_all(deadline);
        }
        shared.attach(stream, agreed)
    });
    drop(dialling);
    if let Some(peer) = judged.filter(|_| is_reached && !is_foreign) {
        shared.last_addresses.leads_to(to, peer.node, &members);
    }
    let attached = attached.inspect_err(|_| {
        judged.inspect(|incarnation| shared.abandoned(*incarnation));
    })?;
    let begun = Instant::now();
    match attached {
        // The peer does not advertise the dialled name, so the name may soon lead to another member. Read on another
        // thread, so that this one stays free to look the name up.
        Some((peer, reading)) if is_unadvertised && shared.mine.role == HelloRole::Joiner => {
            let reader = peer.clone();
            if shared.thread_group.spawn(shared, "nw-join", move |shared| reading.run(shared, &reader)).is_err() {
                peer.stop();
            }
        }
        Some((peer, reading)) => reading.run(shared, &peer),
        None => {}
    }
    Ok(begun.elapsed())
}

/// Sets the options of every connection: small writes are sent at once, and the system notices if the other machine is
/// gone.
pub(super) fn configure(stream: &TcpStream, shared: &TransportState) -> io::Result<()> {
    let unanswered = shared.limits.unanswered_max;
    stream.set_nodelay(true)?;
    let seconds = |time: Duration| time.max(Duration::from_secs(1)); // the system counts whole seconds
    let alive = socket2::TcpKeepalive::new().with_time(seconds(unanswered / 2)).with_interval(seconds(unanswered / 5));
    socket2::SockRef::from(stream).set_tcp_keepalive(&alive)
}

/// Sets the socket options of links between nodes. Nodes always read, so a link is closed if the other side accepts
/// no data for [`unanswered_max`](super::TransportLimits::unanswered_max). Clients of other protocols may pause for
/// as long as their component allows.
#[cfg(target_os = "linux")]
pub(super) fn configure_link(stream: &TcpStream, shared: &TransportState) -> io::Result<()> {
    let socket = socket2::SockRef::from(stream);
    socket.set_tcp_user_timeout(Some(shared.limits.unanswered_max))?;
    socket.set_tcp_notsent_lowat(NOT_SENT_BYTES_MAX)
}

/// Other systems do not have these options.
#[cfg(not(target_os = "linux"))]
pub(super) fn configure_link(_: &TcpStream, _: &TransportState) -> io::Result<()> {
    Ok(())
}

/// Marks a slot while this node's handshake with it is under way.
struct Dialling<'a> {
    shared: &'a TransportState,
    via: ConnectionOrigin,
}

impl<'a> Dialling<'a> {
    fn begin(shared: &'a TransportState, via: ConnectionOrigin) -> Self {
        let dialling = Dialling { shared, via };
        dialling.mark(true);
        dialling
    }

    fn mark(&self, under_way: bool) {
        if let ConnectionOrigin::Slot { slot, .. } = self.via {
            lock(&self.shared.registry).slots[slot].dialling = under_way;
        }
    }
}

impl Drop for Dialling<'_> {
    fn drop(&mut self) {
        self.mark(false);
    }
}

/// Exponential backoff between attempts. Each pause is a random 50 to 100 % of its nominal length, so that nodes do
/// not retry at the same time.
pub(super) struct DialBackoff {
    first: Duration,
    max: Duration,
    next: Duration,
    rng: fastrand::Rng,
}

impl DialBackoff {
    pub(super) fn new(shared: &TransportState, salt: u64) -> Self {
        let max = shared.limits.redial_after_max;
        let rng = fastrand::Rng::with_seed(shared.mine.boot ^ salt);
        DialBackoff { first: max / 50, max, next: max / 50, rng }
    }

    /// Returns the pause after a session. A long session resets the backoff. A very short session counts as a
    /// failed attempt.
    fn after_session(&mut self, lasted: Duration) -> Duration {
        if lasted < self.first {
            return self.next(false);
        }
        self.next = self.first;
        self.next(true)
    }

    pub(super) fn next(&mut self, soon: bool) -> Duration {
        let pause = if soon { self.first } else { self.next };
        if !soon {
            self.next = (self.next * 2).min(self.max);
        }
        pause.mul_f64(0.5 + self.rng.f64() / 2.0)
    }
}

/// Starts dialling a new address, unless the address limit is reached.
pub(super) fn start_dialling(shared: &Arc<TransportState>, address: PeerAddr, node: Option<NodeId>) {
    if node == Some(shared.mine.incarnation.node) || !shared.member_addresses.add(&address) {
        return;
    }
    node.into_iter().for_each(|node| shared.last_addresses.leads_to(&address, node, &shared.members()));
    shared.member_addresses.with_host_names(|names| lock(&shared.registry).list_hosts(names));
    spawn_dialler(shared, move |shared| keep_linked(shared, &address, node));
}

/// Called after `node` has connected to this node. If both are joining nodes and this one has a log, starts to dial
/// `node` too. If `node` loses its disk, it forgets all addresses, and depends on being dialled.
pub(super) fn remember_joiner(shared: &Arc<TransportState>, node: NodeId) {
    let who = lock(&shared.registry).peer(node).and_then(|peer| peer.who());
    let are_joiners = shared.mine.role == HelloRole::Joiner && who.is_some_and(|who| who.role == PeerRole::Joiner);
    let Some(sighting) = shared.last_addresses.sighting(node).filter(|_| are_joiners) else { return };
    // Only the side that dials learns the members' addresses, and an initial member without configured peers dials
    // nobody. So a node that has no cluster yet dials back to get the addresses, although it is connected already.
    if lock(&shared.registry).ask_for_members(node) {
        start_dialling(shared, sighting.advertised(), None);
    } else if shared.has_cluster() {
        start_dialling(shared, sighting.advertised(), Some(node));
    }
}

fn spawn_dialler(shared: &Arc<TransportState>, work: impl FnOnce(&Arc<TransportState>) + Send + 'static) {
    let spawned = shared.thread_group.spawn(shared, "nw-join", work);
    if let Err(error) = spawned {
        log::warn!(target: "nodewright::link", "a member is not dialled: {error}");
    }
}

/// Starts dialling the addresses received from a member.
fn dial_members(shared: &Arc<TransportState>, told: Vec<MemberAddress>) {
    lock(&shared.registry).was_told_members();
    let mut named = Vec::new();
    for MemberAddress { address, node, host } in told {
        match host.and_then(|host| format!("{host}:{}", address.port()).parse::<PeerAddr>().ok()) {
            Some(name) => named.push((name, address, node)),
            None => start_dialling(shared, address.into(), node),
        }
    }
    named.iter().for_each(|(name, _, node)| start_dialling(shared, name.clone(), *node));
    if named.is_empty() {
        return;
    }
    // On this machine, a member's host name may not resolve, or may resolve to another address. In that case, dial the
    // member's IP address too. A lookup can take long, and the new session waits for this thread, so use another one.
    spawn_dialler(shared, move |shared| {
        let is_reached = |node: NodeId| lock(&shared.registry).peer(node).is_some_and(|peer| peer.linked());
        for (name, address, node) in named {
            if !node.is_some_and(is_reached) && !name.resolve().contains(&address) {
                start_dialling(shared, address.into(), node);
            }
        }
    });
}

/// Keeps the member at an address connected.
fn keep_linked(shared: &Arc<TransportState>, address: &PeerAddr, mut node: Option<NodeId>) {
    let salt = address.host.bytes().fold(u64::from(address.port), |salt, byte| salt.rotate_left(7) ^ u64::from(byte));
    let mut pauses = DialBackoff::new(shared, salt);
    while lock(&shared.registry).awaits_claim() {
        if !shared.thread_group.pause(CLAIM_POLL) {
            return;
        }
    }
    let is_name = address.host_name().is_some();
    let look_up = || BTreeSet::from_iter(address.resolve());
    // The addresses that the name had at the last dial. Unless the member advertises the name, only these tie the name
    // to that member.
    let mut resolved = BTreeSet::new();
    loop {
        let peer = node.and_then(|node| lock(&shared.registry).peer(node));
        if let Some(peer) = peer.filter(|peer| peer.linked()) {
            if !is_name || node.is_some_and(|node| lock(&shared.registry).advertises(node, &address.host)) {
                peer.wait_unlinked();
            } else {
                peer.wait_closed(Instant::now() + LOOKUP_PAUSE);
                // Forget which node the name leads to, and so dial it again, if its addresses have changed. Do the same
                // while this node has no cluster: behind a load balancer, the node that answered may have none either.
                node = node.filter(|_| look_up() == resolved && shared.has_cluster());
            }
            let other = peer.who().filter(|who| who.role == PeerRole::Joiner).map(|who| who.incarnation.node);
            let pause =
                if other > Some(shared.mine.incarnation.node) { JOINER_REDIAL_DELAY } else { pauses.next(true) };
            if !shared.thread_group.pause(pause) {
                return;
            }
            continue;
        }
        resolved = look_up();
        let pause = match dial(shared, address, ConnectionOrigin::SeedNode, &mut node) {
            DialResult::Session { lasted } => pauses.after_session(lasted),
            DialResult::Failed { .. } => pauses.next(false),
            DialResult::Myself if !is_name || shared.mine.host.as_ref() == Some(&address.host) => return,
            DialResult::Myself => {
                while shared.thread_group.pause(LOOKUP_PAUSE) && look_up() == resolved && shared.has_cluster() {}
                Duration::ZERO
            }
        };
        if !shared.thread_group.pause(pause) {
            return;
        }
    }
}
