//! Outgoing connections. There is one thread for each voter's slot, or one for all seed nodes of an observer.
//! The thread dials while there is no session, and then becomes the reader of the session that it opened.

use super::admission::ConnectionOrigin;
use super::config::{PeerAddr, Security};
use super::handshake::{self, HandshakeFailure};
use super::hello::{HandshakeError, HelloRole};
use super::member_addresses::{self, LOOKUP_PAUSE};
use super::peer::lock;
use super::state::TransportState;
use crate::base::id::NodeId;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Number of attempts at one seed node before the next is tried.
const SEED_NODE_ATTEMPTS: u32 = 3;
/// The node with the lower id waits this long, so that the other node redials first.
const COURTESY: Duration = Duration::from_millis(100);

/// Maximum unsent bytes in the kernel's socket buffer. Further data waits in the link core, where heartbeats can
/// overtake it.
const NOT_SENT_BYTES_MAX: u32 = 256 << 10;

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
            // Both sides notice a lost connection at the same moment.
            if !shared.thread_group.pause(COURTESY) {
                return;
            }
            if peer.linked() {
                continue;
            }
        }
        let pause = match dial(shared, &configured, ConnectionOrigin::Slot { slot, sessions }, &mut None) {
            // The name has an outdated address.
            DialResult::Myself if shared.are_names_distinct && configured.host_name().is_some() => pauses.next(false),
            DialResult::Myself if lock(&shared.own_entries).insert(configured.clone()) => {
                // The components have started with one voter too many.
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

/// Restarts the node when a [doubtful](super::peer_list::PeerNames::doubtful) name gets a new address. It then counts its voters again.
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
                // The name of the seed nodes may have the addresses of all nodes.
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
    let (mut judged, mut is_foreign, mut is_astray) = (None, false, false);
    let (mut mine, members) = (shared.hello(), shared.members());
    let linked = lock(&shared.registry).linked_members();
    let is_former = shared.last_addresses.is_former(to, &members, &linked);
    // This node misses no member here, so it gives the address's new owner no reason for a fence.
    mine.claim.iter_mut().filter(|_| is_former).for_each(|claim| claim.members.clear());
    let agreed = handshake::dial(&stream, &shared.secrets.valid().0, &mine, deadline, |hello, key| {
        (judged, *met) = (Some(hello.incarnation), Some(hello.incarnation.node));
        is_foreign = shared.is_foreign(&hello);
        is_astray = to.host_name().is_some_and(|name| Some(name) != hello.host);
        // A new node enters the first cluster that reaches it, and this address may have been meant for another node.
        // A node that is meant for this cluster dials it by itself.
        let is_new = hello.claim.as_ref().is_some_and(|it| it.cluster.is_none());
        let has_other_name = hello.host.as_ref().is_some_and(|host| !to.is_at(host, to.port));
        let node = hello.incarnation.node;
        let is_missed = members.is_empty()
            || members.contains(&node) && shared.last_addresses.is_place_of(to, node, hello.host.as_deref());
        let is_unwanted = !is_missed || hello.role == HelloRole::Joiner && has_other_name && shared.has_cluster();
        if is_new && is_unwanted && hello.boot != mine.boot || is_foreign && is_former {
            return Err(HandshakeError::OtherCluster);
        }
        shared.judge(&hello, key, via, address)
    })
    .map_err(|failure| failure.between(is_foreign));
    // A member may have started with the wrong directory, and return with the right one.
    let is_certain = if is_foreign { lock(&shared.registry).has_all_members() } else { agreed.is_ok() };
    if is_certain {
        shared.member_addresses.set_foreign(to, is_foreign);
    }
    let is_reached = matches!(agreed, Ok(_) | Err(HandshakeFailure::Refusing(HandshakeError::OtherDial)));
    let attached = agreed.map(|mut agreed| {
        if !is_foreign {
            member_addresses::told(shared, std::mem::take(&mut agreed.told));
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
        // The name may soon lead to another member, so its thread must stay free to look it up.
        Some((peer, reading)) if is_astray && shared.mine.role == HelloRole::Joiner => {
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
    pub(super) fn after_session(&mut self, lasted: Duration) -> Duration {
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
