//! The writing half of a peer. Combines the queued frames, encrypts them once and writes them once.
//!
//! The writer thread sleeps until the link has data, and then writes until the link is empty. While the writer is
//! idle, a thread that pushes a small block writes it directly (the *bypass*). Data that does not fit into the
//! socket immediately is left to the writer. Each thread checks the link again after releasing the write half,
//! so no data is forgotten.

use super::config::FrameDirection;
use super::peer::{PeerLink, SecuredConnection, cut, lock};
use super::record_cipher::{DecryptError, RecordCipher};
use crate::base::time::Time;
use crate::component::Lane;
use crate::protocol::link::FrameHeader;
use bytes::Bytes;
use std::io::{self, Write};
use std::net::{Shutdown, TcpStream};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError, TryLockError};
use std::time::{Duration, Instant};

/// If fewer bytes than this are queued, the pushing thread writes them itself. This avoids waking the writer,
/// which costs about 20 us.
pub(super) const BYPASS_BYTES: usize = 4 << 10;
/// Bytes that the writer encrypts and writes at once: a few records, which fit into the processor's cache.
const WRITE_BYTES: usize = 128 << 10;
/// A block of this size gets records of its own. An additional record costs less than a copy of the block.
const OWN_RECORD_BYTES: usize = 16 << 10;
/// The time that a peer gets to take a `Leave` frame, even after the deadline of the leave.
pub(super) const GOODBYE_TIME: Duration = Duration::from_millis(200);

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
    ) -> Result<(), DecryptError> {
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

impl PeerLink {
    /// Writes the link's queued frames without blocking, unless another thread is writing.
    pub(super) fn bypass(&self) {
        let transmit = match self.transmit.try_lock() {
            Ok(transmit) => transmit,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return,
        };
        let full = self.pump(transmit, WriteMode::Never) == WriteOutcome::Full;
        let mut state = lock(&self.state);
        state.leftover |= full;
        self.poke(&mut state, self.clock.now());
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
        // A client reads only during its calls.
        let is_client = state.link.peer().is_some_and(|peer| peer.node.is_client());
        drop(state);
        // A peer that does not read must not delay the `Leave` frames for the other peers.
        let _ = socket.set_write_timeout(Some(GOODBYE_TIME));
        while self.pump(lock(&self.transmit), WriteMode::AsLongAsItTakes) == WriteOutcome::Wrote {}
        let mut transmit = lock(&self.transmit);
        transmit.leaving = true;
        let is_sent = self.pump(transmit, WriteMode::AsLongAsItTakes) == WriteOutcome::Wrote;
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
                // A sleep is never lengthened: the next block's acknowledgement
                // would shorten it again, and each time wake this thread.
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
            self.pump(lock(&self.transmit), WriteMode::AsLongAsItTakes);
        }
    }

    /// Writes once: the rest of a partial write if there is one, otherwise the link's next frames, encrypted together.
    fn pump(&self, mut transmit: MutexGuard<'_, SendState>, wait: WriteMode) -> WriteOutcome {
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

#[derive(Copy, Clone)]
enum WriteMode {
    AsLongAsItTakes,
    Never,
}

impl WriteMode {
    /// Returns the number of bytes written.
    fn write(self, mut socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        match self {
            WriteMode::AsLongAsItTakes => socket.write_all(bytes).map(|()| bytes.len()),
            WriteMode::Never => super::send_at_once(socket, bytes),
        }
    }
}
