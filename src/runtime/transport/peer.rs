//! One peer: the link core between a reader and a writer.
//!
//! Three locks, taken in this order and never the other way round:
//! 1. `gate` is held during calls to the sink. So the data of a session is reported before the next `Joined` or
//!    `Ended`, and an old reader cannot deliver data after these events.
//! 2. `transmit` protects the write half of the socket, so records are sent in the order of their nonces.
//! 3. `state` protects the link core, shared by the reader, the writer and pushing threads. The core does no I/O,
//!    so the lock is held briefly. A channel would add the thread switch that the writer bypass avoids.

use super::ReceivedBlock;
use super::clock::TransportClock;
use super::config::{FrameDirection, FrameObserver};
use super::keys::ClusterSecret;
use super::open_handshakes::OpenHandshakes;
use super::record_cipher::RecordCipher;
use super::writer::{BYPASS_BYTES, SendState};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{EndReason, Lane, PeerRole};
use crate::protocol::link::{self, FrameHeader, FrameKind, FrameVerdict, Link, LinkCounters, SessionKind};
use bytes::Bytes;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// Locks a mutex and ignores poisoning: the protected data is plain and stays usable after a panic.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A peer's identity, as authenticated in the handshake.
#[derive(Clone, Debug)]
pub(super) struct PeerIdentity {
    pub(super) incarnation: Incarnation,
    pub(super) name: Arc<str>,
    pub(super) role: PeerRole,
    pub(super) address: SocketAddr,
    pub(super) provides: Arc<[(Kind, String)]>,
}

/// A connection after a successful handshake.
pub(super) struct SecuredConnection {
    pub(super) socket: Arc<TcpStream>,
    pub(super) seal: Arc<RecordCipher>,
    pub(super) send_nonce: u64,
    pub(super) secret: Option<ClusterSecret>,
}

/// The events to report when a session starts: first `ended`, then `joined`.
#[derive(Debug, Default)]
pub(super) struct SessionStart {
    pub(super) epoch: u64,
    pub(super) ended: Vec<(Incarnation, EndReason)>,
    pub(super) joined: bool,
}

#[derive(Debug)]
pub(super) struct PeerLink {
    pub(super) gate: Mutex<()>,
    pub(super) transmit: Mutex<SendState>,
    pub(super) state: Mutex<PeerLinkState>,
    /// The writer waits here for something to write.
    pub(super) work: Condvar,
    /// Dialling and leaving threads wait here for the session to change.
    pub(super) change: Condvar,
    /// The handshakes that the peer has dialled.
    pub(super) accepted: Arc<OpenHandshakes>,
    pub(super) clock: TransportClock,
    pub(super) watch: Option<FrameObserver>,
    heard: AtomicU64,
    pub(super) bytes_in: AtomicU64,
    pub(super) bytes_out: AtomicU64,
}

#[derive(Debug)]
pub(super) struct PeerLinkState {
    pub(super) link: Link,
    pub(super) epochs: u64,
    pub(super) socket: Option<Arc<TcpStream>>,
    pub(super) who: Option<PeerIdentity>,
    /// The cluster secret that has opened the session.
    secret: Option<ClusterSecret>,
    /// `Some` while the writer sleeps. The inner value is its wake-up time, if any.
    pub(super) parked: Option<Option<Time>>,
    /// A record was written only partly because the socket was full. The writer must finish it.
    pub(super) leftover: bool,
    /// An ended incarnation that still has to be reported to the sink.
    pub(super) untold: Option<(Incarnation, EndReason)>,
    /// Whether a thread has claimed the write loop.
    pub(super) writer: bool,
    /// Whether `leave` waits for acknowledgements. Without this flag, every acknowledgement would also wake the
    /// dialling thread, which waits on the same condition variable.
    pub(super) leaving: bool,
    pub(super) stopped: bool,
}

impl PeerLink {
    pub(super) fn new(config: link::Config, clock: TransportClock, watch: Option<FrameObserver>) -> Self {
        let mut link = Link::new(config);
        link.set_lossless(true);
        PeerLink {
            gate: Mutex::new(()),
            transmit: Mutex::default(),
            state: Mutex::new(PeerLinkState {
                link,
                epochs: 0,
                socket: None,
                who: None,
                secret: None,
                parked: None,
                leftover: false,
                untold: None,
                writer: false,
                leaving: false,
                stopped: false,
            }),
            work: Condvar::new(),
            change: Condvar::new(),
            accepted: Arc::default(),
            clock,
            watch,
            heard: AtomicU64::new(0),
            bytes_in: AtomicU64::new(0),
            bytes_out: AtomicU64::new(0),
        }
    }

    pub(super) fn who(&self) -> Option<PeerIdentity> {
        lock(&self.state).who.clone()
    }

    pub(super) fn linked(&self) -> bool {
        lock(&self.state).socket.is_some()
    }

    pub(super) fn sessions(&self) -> u64 {
        lock(&self.state).epochs
    }

    pub(super) fn counters(&self) -> LinkCounters {
        lock(&self.state).link.counters()
    }

    #[cfg(feature = "lab")]
    pub(super) fn queued_bytes(&self) -> u64 {
        let state = lock(&self.state);
        Lane::ALL.iter().map(|lane| state.link.queued_bytes(*lane) as u64).sum()
    }

    /// Returns when a new block was last received from the peer's current incarnation.
    pub(super) fn last_heard(&self) -> Option<Time> {
        Some(Time(self.heard.load(Ordering::Relaxed))).filter(|at| *at != Time::ZERO)
    }

    /// Queues a block. Drops the block if `to` is set and differs from the peer's current incarnation.
    pub(super) fn push(&self, to: Option<Incarnation>, lane: Lane, component: Kind, block: Bytes) {
        let short = block.len() < BYPASS_BYTES;
        {
            let mut state = lock(&self.state);
            if to.is_some_and(|incarnation| state.link.peer() != Some(incarnation)) {
                return;
            }
            state.link.push(lane, component, block);
            if state.socket.is_none() {
                return;
            }
            if !short || state.link.unsent_bytes() >= BYPASS_BYTES {
                self.poke(&mut state, self.clock.now());
                return;
            }
        }
        self.bypass();
    }

    /// Wakes the writer if there is work before its planned wake-up time.
    pub(super) fn poke(&self, state: &mut PeerLinkState, now: Time) {
        let Some(until) = state.parked else { return };
        let sooner = |at| until.is_none_or(|until| at < until);
        if state.leftover || state.link.ready(now) || state.link.deadline().is_some_and(sooner) {
            state.parked = None;
            self.work.notify_one();
        }
    }

    /// Starts a session; the gate must be held. Returns `None` if the link is stopped or knows a newer incarnation.
    pub(super) fn attach(&self, connection: SecuredConnection, who: PeerIdentity) -> Option<SessionStart> {
        if let Some(old) = lock(&self.state).socket.take() {
            cut(&old); // Unblocks a writer that waits on the old socket.
        }
        let mut transmit = lock(&self.transmit);
        let mut state = lock(&self.state);
        if state.stopped {
            return None;
        }
        let epoch = state.epochs + 1;
        let opened = state.link.session(self.clock.now(), who.incarnation, epoch);
        let mut begun = SessionStart { epoch, ended: Vec::new(), joined: !matches!(opened, SessionKind::Resumed) };
        match opened {
            SessionKind::Superseded { .. } => return None,
            SessionKind::NodeRestarted { old } => begun.ended.push((old, EndReason::Restarted)),
            SessionKind::First | SessionKind::Resumed => {}
        }
        if let Some(untold) = state.untold.take() {
            begun.ended.insert(0, untold);
        }
        if begun.joined {
            self.heard.store(0, Ordering::Relaxed);
        }
        state.epochs = epoch;
        state.who = Some(who);
        state.secret.clone_from(&connection.secret);
        state.leftover = false;
        state.socket = Some(connection.socket.clone());
        *transmit = SendState::begin(epoch, connection);
        drop(transmit);
        self.poke(&mut state, self.clock.now());
        self.change.notify_all();
        Some(begun)
    }

    /// Ends the session `epoch`.
    pub(super) fn detach(&self, epoch: u64) {
        let mut state = lock(&self.state);
        state.link.closed(epoch);
        if state.epochs == epoch
            && let Some(socket) = state.socket.take()
        {
            cut(&socket);
        }
        self.change.notify_all();
    }

    /// Processes the frames of one socket read; the gate must be held. Returns `Stale` if the session was replaced.
    pub(super) fn receive(
        &self,
        epoch: u64,
        frames: &mut Vec<(FrameHeader, Bytes)>,
        blocks: &mut Vec<ReceivedBlock>,
        credits: &mut Vec<(Kind, u64)>,
    ) -> ReceiveOutcome {
        let now = self.clock.now();
        let mut state = lock(&self.state);
        if state.link.epoch() != Some(epoch) {
            return ReceiveOutcome::Stale;
        }
        let mut left = false;
        for (header, block) in frames.drain(..) {
            left |= header.what == FrameKind::Leave;
            if state.link.receive(epoch, &header, now, credits) == FrameVerdict::Deliver {
                if let (Some(watch), Some(peer)) = (&self.watch, state.link.peer()) {
                    watch.tell(now, FrameDirection::Arrived, peer, &header);
                }
                blocks.push(ReceivedBlock { component: header.component, lane: header.lane, block });
            }
        }
        // An acknowledgement that is due is written right here: on a busy
        // machine the writer thread would run much later, and the sender is waiting.
        let due = state.link.ready(now) && state.link.unsent_bytes() < BYPASS_BYTES;
        if !due {
            self.poke(&mut state, now);
        }
        if state.leaving && !credits.is_empty() {
            self.change.notify_all();
        }
        drop(state);
        if due {
            self.bypass();
        }
        if !blocks.is_empty() {
            self.heard.store(now.0, Ordering::Relaxed);
        }
        if left { ReceiveOutcome::Left } else { ReceiveOutcome::GoOn }
    }

    /// Ends the link if `incarnation` is the peer's current incarnation. Returns true if the end must be reported
    /// to the sink (see [`PeerLink::untold`]).
    pub(super) fn end(&self, incarnation: Incarnation, why: EndReason) -> bool {
        let mut state = lock(&self.state);
        if state.link.peer() != Some(incarnation) || state.link.ended() {
            return false;
        }
        state.link.end();
        state.untold = Some((incarnation, why));
        if let Some(socket) = state.socket.take() {
            cut(&socket);
        }
        self.change.notify_all();
        true
    }

    /// Takes the ended incarnation that still has to be reported; the gate must be held.
    pub(super) fn untold(&self) -> Option<(Incarnation, EndReason)> {
        lock(&self.state).untold.take()
    }

    /// Closes the connection. The link resumes on the next connection.
    pub(super) fn cut(&self) -> bool {
        let state = lock(&self.state);
        if let Some(socket) = &state.socket {
            cut(socket);
        }
        state.socket.is_some()
    }

    /// Closes the connection, unless one of these secrets has opened it.
    pub(super) fn keep_only(&self, valid: &[ClusterSecret]) {
        let state = lock(&self.state);
        if let Some(socket) =
            state.socket.as_ref().filter(|_| !valid.iter().any(|it| state.secret.as_ref() == Some(it)))
        {
            cut(socket);
        }
    }

    /// No more sessions; the writer ends.
    pub(super) fn stop(&self) {
        let mut state = lock(&self.state);
        state.stopped = true;
        if let Some(socket) = state.socket.take() {
            cut(&socket);
        }
        self.work.notify_all();
        self.change.notify_all();
    }

    /// Waits until there is no session; false when the peer is stopped.
    pub(super) fn wait_unlinked(&self) -> bool {
        let mut state = lock(&self.state);
        while state.socket.is_some() && !state.stopped {
            state = self.change.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        !state.stopped
    }

    /// True for the one caller that is to run [`PeerLink::write_loop`].
    pub(super) fn claim_writer(&self) -> bool {
        !std::mem::replace(&mut lock(&self.state).writer, true)
    }
}

/// Determines whether the reader continues.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum ReceiveOutcome {
    GoOn,
    /// A newer session replaced this session.
    Stale,
    /// The peer sent a `Leave` frame.
    Left,
}

/// Shuts a connection down, which its reader and writer then notice.
pub(super) fn cut(socket: &TcpStream) {
    // The socket may be closed already.
    let _ = socket.shutdown(Shutdown::Both);
}
