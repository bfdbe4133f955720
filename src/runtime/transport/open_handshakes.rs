//! Handshakes between the admission of a peer and the start of its session.
//!
//! The peer may already count such a connection as open. So a leaving node waits for these sessions, and says
//! goodbye on them. Otherwise the peer would take the node for crashed.
//!
//! Two nodes may dial each other at once. If they started the two sessions in different orders, each would close the
//! connection that the other keeps. So a dialling thread gives way to the open handshakes that the peer has dialled.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Counts the open handshakes.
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
