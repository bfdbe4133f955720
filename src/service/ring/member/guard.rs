//! Keeps a write that was held up from undoing a later one.
//!
//! A client that gets no answer gives up, and writes the file again at another node. Its first command may still reach the
//! log after that: from a node that was cut off or paused, or from the socket of a crashed one. So the command names the
//! newest index that the node knew when the request's last bytes came. The catalog refuses it if the file has changed since.
//!
//! Mostly, that change is only a write of the same moment, and the node proposes the command again. It does so only while
//! it has [`Evidence`] that the client still waits. A client that gives up resets its connection, but a node that is cut off
//! misses that. So the evidence lasts only while a majority keeps answering.

use super::signal::Asker;
use crate::time::Time;
use bytes::Bytes;
use std::time::Duration;

/// Evidence ends after this time without a word from the client or from a majority.
pub(super) const LASTS: Duration = Duration::from_secs(1);
/// From this age on, the node asks a majority.
const RENEWED_AFTER: Duration = Duration::from_millis(200);
/// The first refusal may only show that this replica lags. The second shows other clients that write the file at the same
/// moment. A further guard would let a writer starve, and these clients overwrite each other anyway.
const GUARDED_TRIES: u8 = 2;

/// Shows that the client of a request still waits.
#[derive(Clone, Copy, Default)]
pub(super) struct Evidence {
    /// No write that the client begins after this request has an index up to this one.
    seen: u64,
    at: Time,
}

impl Evidence {
    /// The client has sent bytes, and this node knows the log up to the index `seen`.
    pub(super) fn new(seen: u64, now: Time) -> Self {
        Evidence { seen, at: now }
    }

    pub(super) fn holds(self, now: Time) -> bool {
        now.since(self.at) <= LASTS
    }

    pub(super) fn needs_renewal(self, now: Time) -> bool {
        self.holds(now) && now.since(self.at) >= RENEWED_AFTER
    }

    /// A majority has answered a question of the time `asked`. That cannot make up for an earlier gap.
    pub(super) fn renew(&mut self, asked: Time, now: Time) {
        if self.holds(now) {
            self.at = self.at.max(asked);
        }
    }
}

/// One proposal of a client's command.
#[derive(Clone)]
pub struct Attempt {
    pub(super) asker: Asker,
    pub(super) command: Bytes,
    pub(super) seen: u64,
    refusals: u8,
}

impl Attempt {
    pub(super) fn first(asker: Asker, command: Bytes, evidence: Evidence) -> Self {
        Attempt { asker, command, seen: evidence.seen, refusals: 0 }
    }

    /// Returns the attempt that follows a refusal, which has shown the file's changes up to `seen`.
    pub(super) fn next(self, seen: u64) -> Self {
        let refusals = self.refusals + 1;
        Attempt { seen: if refusals < GUARDED_TRIES { seen } else { u64::MAX }, refusals, ..self }
    }
}
