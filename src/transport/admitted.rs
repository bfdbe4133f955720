//! Handshakes between the admission of a peer and the start of its session.
//!
//! The peer may already count such a connection as open. So a leaving node waits for these sessions, and says
//! goodbye on them. Otherwise the peer would take the node for crashed.
//!
//! Two nodes may dial each other at once. If they started the two sessions in different orders, each would close the
//! connection that the other keeps. So a dialling thread gives way to the open handshakes that the peer has dialled.

use super::peer::{PeerIdentity, PeerLink, lock};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

/// A peer that may start a session.
pub(super) struct Admitted {
    pub(super) peer: Arc<PeerLink>,
    pub(super) who: PeerIdentity,
    /// The handshake in the node's count and, if the peer has dialled, in the peer's count.
    pub(super) handshake: (OpenHandshake, Option<OpenHandshake>),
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

    pub(super) fn any(&self) -> bool {
        *lock(&self.count) > 0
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
