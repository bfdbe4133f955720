//! One peer: the link core between a reader and a writer.
//!
//! Three locks, taken in this order and never the other way round:
//!
//! 1. `gate` is held during calls to the sink. So the data of a session is reported before the next `Known` or `Ended`,
//!    and an old reader cannot deliver data after these events.
//! 2. `transmit` protects the write half of the socket, so records are sent in the order of their nonces.
//! 3. `state` protects the link core, shared by the reader, the writer and pushing threads. The core does no I/O, so
//!    the lock is held briefly. A channel would add the thread switch that the writer bypass avoids.
//!
//! # Writing
//!
//! The writer combines the queued frames, encrypts them once and writes them once.
//!
//! The writer thread sleeps until the link has data, and then writes until the link is empty. While the writer is
//! idle, a thread that pushes a small block writes it directly (the *bypass*). Data that does not fit into the
//! socket immediately is left to the writer. Each thread checks the link again after releasing the write half,
//! so no data is forgotten.

use super::ReceivedBlock;
use super::clock::TransportClock;
use super::config::{FrameDirection, FrameObserver};
use super::keys::ClusterSecret;
use super::records::{CipherError, RecordCipher};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{EndReason, Lane, PeerRole};
use crate::protocol::link::{self, FrameHeader, FrameKind, FrameVerdict, Link, LinkCounters, SessionKind};
use bytes::Bytes;
use socket2::SockRef;
use std::io::{self, ErrorKind, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, TryLockError};
use std::time::{Duration, Instant};

/// If fewer bytes than this are queued, the pushing thread writes them itself. This avoids waking the writer,
/// which costs about 20 us.
const BYPASS_BYTES: usize = 4 << 10;
/// Bytes that the writer encrypts and writes at once: a few records, which fit into the processor's cache.
const WRITE_BYTES: usize = 128 << 10;
/// A block of this size gets records of its own. An additional record costs less than a copy of the block.
const OWN_RECORD_BYTES: usize = 16 << 10;
/// The time that a peer gets to take a `Leave` frame, even after the deadline of the leave.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_millis(200);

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
    /// The unfinished handshakes on connections that the peer has opened to this node.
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
    epochs: u64,
    pub(super) socket: Option<Arc<TcpStream>>,
    pub(super) who: Option<PeerIdentity>,
    /// The cluster secret that has opened the session.
    secret: Option<ClusterSecret>,
    /// `Some` while the writer sleeps. The inner value is its wake-up time, if any.
    parked: Option<Option<Time>>,
    /// A record was written only partly because the socket was full. The writer must finish it.
    pub(super) leftover: bool,
    /// An ended incarnation that still has to be reported to the sink.
    pub(super) unreported_end: Option<(Incarnation, EndReason)>,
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
                unreported_end: None,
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
                self.wake_writer(&mut state, self.clock.now());
                return;
            }
        }
        self.bypass();
    }

    /// Wakes the writer if there is work before its planned wake-up time.
    fn wake_writer(&self, state: &mut PeerLinkState, now: Time) {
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
        if let Some(unreported_end) = state.unreported_end.take() {
            begun.ended.insert(0, unreported_end);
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
        self.wake_writer(&mut state, self.clock.now());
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
            self.wake_writer(&mut state, now);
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
    /// to the sink (see [`PeerLink::unreported_end`]).
    pub(super) fn end(&self, incarnation: Incarnation, why: EndReason) -> bool {
        let mut state = lock(&self.state);
        if state.link.peer() != Some(incarnation) || state.link.ended() {
            return false;
        }
        state.link.end();
        state.unreported_end = Some((incarnation, why));
        if let Some(socket) = state.socket.take() {
            cut(&socket);
        }
        self.change.notify_all();
        true
    }

    /// Takes the ended incarnation that still has to be reported; the gate must be held.
    pub(super) fn unreported_end(&self) -> Option<(Incarnation, EndReason)> {
        lock(&self.state).unreported_end.take()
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

    /// Writes the link's queued frames without blocking, unless another thread is writing.
    fn bypass(&self) {
        let transmit = match self.transmit.try_lock() {
            Ok(transmit) => transmit,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return,
        };
        let full = self.write_once(transmit, WriteMode::NonBlocking) == WriteOutcome::Full;
        let mut state = lock(&self.state);
        state.leftover |= full;
        self.wake_writer(&mut state, self.clock.now());
    }

    /// Waits until the peer has acknowledged everything, there is no session,
    /// or the deadline passed; then sends a `Leave` frame. Returns whether the peer will answer by closing the connection.
    pub(super) fn leave(&self, deadline: Instant) -> bool {
        let mut state = lock(&self.state);
        state.leaving = true;
        loop {
            let owed = Lane::ALL.iter().any(|lane| state.link.queued_bytes(*lane) > 0);
            let left = deadline.saturating_duration_since(Instant::now());
            if !owed || state.socket.is_none() || left.is_zero() {
                break;
            }
            state = self.change.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        let Some(socket) = state.socket.clone() else { return false };
        // A client reads only during its calls, so it may not see the `Leave` frame soon. Do not wait for it to close.
        let is_client = state.link.peer().is_some_and(|peer| peer.node.is_client());
        drop(state);
        // A peer that does not read must not delay the `Leave` frames for the other peers.
        let _ = socket.set_write_timeout(Some(LEAVE_TIMEOUT));
        while self.write_once(lock(&self.transmit), WriteMode::Blocking) == WriteOutcome::Wrote {}
        let mut transmit = lock(&self.transmit);
        transmit.leaving = true;
        let is_sent = self.write_once(transmit, WriteMode::Blocking) == WriteOutcome::Wrote;
        if is_sent && is_client {
            let _ = socket.shutdown(Shutdown::Write);
        }
        is_sent && !is_client
    }

    /// Waits until the session has ended, or the deadline has passed.
    pub(super) fn wait_closed(&self, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        drop(self.change.wait_timeout_while(lock(&self.state), left, |state| state.socket.is_some()));
    }

    /// The writer: sleeps until there is something to write.
    pub(super) fn write_loop(&self) {
        let mut sleep_until: Option<Time> = None;
        loop {
            let mut state = lock(&self.state);
            loop {
                if state.stopped {
                    return;
                }
                let now = self.clock.now();
                if state.link.tick(now) || state.leftover {
                    break;
                }
                // Keep the previous wake-up time if it is earlier, even if nothing is due then any more. If the writer
                // slept longer, the next block would set an earlier deadline for its acknowledgement, and would have to
                // wake this thread to shorten the sleep. That would happen for every block.
                let sooner = sleep_until.filter(|until| *until > now);
                let until = state.link.deadline().into_iter().chain(sooner).min();
                sleep_until = until;
                state.parked = Some(until);
                state = match until {
                    None => self.work.wait(state).unwrap_or_else(PoisonError::into_inner),
                    Some(until) => {
                        self.work.wait_timeout(state, until.since(now)).unwrap_or_else(PoisonError::into_inner).0
                    }
                };
                state.parked = None;
            }
            state.leftover = false;
            drop(state);
            self.write_once(lock(&self.transmit), WriteMode::Blocking);
        }
    }

    /// Writes once: the rest of a partial write if there is one, otherwise the link's next frames, encrypted together.
    fn write_once(&self, mut transmit: MutexGuard<'_, SendState>, wait: WriteMode) -> WriteOutcome {
        let SendState { session, frames, leaving, records } = &mut *transmit;
        let Some(writing) = session else { return WriteOutcome::Nothing };
        if records.unwritten.is_empty() {
            let mut state = lock(&self.state);
            if state.link.epoch() != Some(writing.epoch) {
                return WriteOutcome::Nothing;
            }
            let now = self.clock.now();
            state.link.transmit(now, WRITE_BYTES, &mut |header, block| frames.push((*header, block.clone())));
            if let (Some(watch), Some(peer)) = (&self.watch, state.link.peer()) {
                frames.iter().for_each(|(header, _)| watch.tell(now, FrameDirection::Sent, peer, header));
            }
            drop(state);
            if frames.is_empty() && !*leaving {
                return WriteOutcome::Nothing;
            }
            let leave = leaving.then(|| (FrameHeader::leave(), Bytes::new()));
            if records.fill(frames.drain(..).chain(leave), writing).is_err() {
                return self.broken(session);
            }
        }
        match wait.write(&writing.socket, &records.sealed[records.unwritten.clone()]) {
            Ok(bytes) => {
                records.unwritten.start += bytes;
                self.bytes_out.fetch_add(bytes as u64, Ordering::Relaxed);
                if records.unwritten.is_empty() { WriteOutcome::Wrote } else { WriteOutcome::Full }
            }
            Err(_) => self.broken(session),
        }
    }

    /// Closes the connection after a write error. The reader notices this and ends the session.
    fn broken(&self, session: &mut Option<SessionWriter>) -> WriteOutcome {
        if let Some(writing) = session.take() {
            cut(&writing.socket);
            lock(&self.state).link.closed(writing.epoch);
        }
        WriteOutcome::Nothing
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

#[derive(Debug, Default)]
pub(super) struct SendState {
    session: Option<SessionWriter>,
    frames: Vec<(FrameHeader, Bytes)>,
    /// Whether the next write ends with a `Leave` frame.
    leaving: bool,
    records: OutgoingRecords,
}

/// The encrypted bytes of one write. Both buffers are reused.
#[derive(Debug, Default)]
struct OutgoingRecords {
    /// Headers and small blocks that share the next record.
    plain: Vec<u8>,
    sealed: Vec<u8>,
    /// The part of `sealed` that the socket has not accepted yet.
    unwritten: Range<usize>,
}

impl OutgoingRecords {
    /// Replaces the records with the encrypted `frames`.
    fn fill(
        &mut self,
        frames: impl Iterator<Item = (FrameHeader, Bytes)>,
        SessionWriter { seal, nonce, .. }: &mut SessionWriter,
    ) -> Result<(), CipherError> {
        let mut end = 0;
        self.plain.clear();
        for (header, block) in frames {
            self.plain.extend_from_slice(&header.encode());
            if block.len() < OWN_RECORD_BYTES {
                self.plain.extend_from_slice(&block);
                continue;
            }
            end = seal.seal_at(nonce, &self.plain, &mut self.sealed, end)?;
            end = seal.seal_at(nonce, &block, &mut self.sealed, end)?;
            self.plain.clear();
        }
        self.unwritten = 0..seal.seal_at(nonce, &self.plain, &mut self.sealed, end)?;
        Ok(())
    }
}

struct SessionWriter {
    epoch: u64,
    socket: Arc<TcpStream>,
    seal: Arc<RecordCipher>,
    nonce: u64,
}

impl std::fmt::Debug for SessionWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Writing(session {}, record {})", self.epoch, self.nonce)
    }
}

/// The result of one write attempt.
#[derive(PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// There was nothing to write.
    Nothing,
    Wrote,
    /// The socket is full.
    Full,
}

impl SendState {
    /// The write half of a session that begins.
    pub(super) fn begin(epoch: u64, connection: SecuredConnection) -> Self {
        let SecuredConnection { socket, seal, send_nonce: nonce, .. } = connection;
        SendState { session: Some(SessionWriter { epoch, socket, seal, nonce }), ..SendState::default() }
    }
}

#[derive(Copy, Clone)]
enum WriteMode {
    Blocking,
    NonBlocking,
}

impl WriteMode {
    /// Returns the number of bytes written.
    fn write(self, mut socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        match self {
            WriteMode::Blocking => socket.write_all(bytes).map(|()| bytes.len()),
            WriteMode::NonBlocking => super::send_at_once(socket, bytes),
        }
    }
}

/// Counts the handshakes between the admission of a peer and the start of its session.
///
/// The peer may already count such a connection as open. So a leaving node waits for these sessions, and says
/// goodbye on them. Otherwise the peer would take the node for crashed.
///
/// Two nodes may dial each other at once. If they started the two sessions in different orders, each would close the
/// connection that the other keeps. So a dialling thread gives way to the open handshakes that the peer has dialled.
#[derive(Debug, Default)]
pub(super) struct OpenHandshakes {
    count: Mutex<usize>,
    change: Condvar,
}

/// One handshake, which is open until this value is dropped.
pub(super) struct OpenHandshake(Arc<OpenHandshakes>);

impl OpenHandshakes {
    fn count(&self) -> MutexGuard<'_, usize> {
        self.count.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn open(self: &Arc<Self>) -> OpenHandshake {
        *self.count() += 1;
        OpenHandshake(self.clone())
    }

    pub(super) fn any(&self) -> bool {
        *self.count() > 0
    }

    /// Waits until no handshake is open, or the deadline has passed.
    pub(super) fn wait_for_all(&self, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        drop(self.change.wait_timeout_while(self.count(), left, |count| *count > 0));
    }
}

impl Drop for OpenHandshake {
    fn drop(&mut self) {
        *self.0.count() -= 1;
        self.0.change.notify_all();
    }
}

/// Writes to a blocking socket without waiting, and returns how many of the `bytes` it has taken: 0 if its buffer is
/// full. The socket cannot be made non-blocking, because another thread may wait in a read on it.
///
/// # Errors
/// The connection is broken.
pub(crate) fn send_at_once(socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
    match SockRef::from(socket).send_with_flags(bytes, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL) {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(0),
        result => result,
    }
}
