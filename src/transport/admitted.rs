//! Handshakes between the admission of a peer and the start of its session.
//!
//! The peer may already count such a connection as open. So a leaving node waits for these sessions, and says
//! goodbye on them. Otherwise the peer would take the node for crashed.

use super::peer::{PeerIdentity, PeerLink, lock};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

/// A peer that may start a session.
pub(super) struct Admitted {
    pub(super) peer: Arc<PeerLink>,
    pub(super) who: PeerIdentity,
    pub(super) handshake: OpenHandshake,
}

/// Counts the open handshakes.
#[derive(Debug, Default)]
pub(super) struct OpenHandshakes {
    count: Mutex<usize>,
    change: Condvar,
}

/// One handshake, which is open until this value is dropped.
pub(super) struct OpenHandshake(Arc<OpenHandshakes>);

impl OpenHandshakes {
    pub(super) fn open(self: &Arc<Self>) -> OpenHandshake {
        *lock(&self.count) += 1;
        OpenHandshake(self.clone())
    }

    /// Waits until no handshake is open, or the deadline has passed.
    pub(super) fn wait_for_all(&self, deadline: Instant) {
        let left = deadline.saturating_duration_since(Instant::now());
        drop(self.change.wait_timeout_while(lock(&self.count), left, |count| *count > 0));
    }
}

impl Drop for OpenHandshake {
    fn drop(&mut self) {
        *lock(&self.0.count) -= 1;
        self.0.change.notify_all();
    }
}
