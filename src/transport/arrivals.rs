//! Bounds the time for which connections and bytes can have waited in a socket.
//!
//! A node that is paused or short of processor time reads them late, when their client may have given up. No timer can say
//! when it has caught up. But whatever follows a moment in which the socket was empty has arrived after that moment.

use super::clock::TransportClock;
use crate::time::Time;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::os::fd::AsFd;
use std::time::Duration;

/// The longest wait for a socket between two calls of [`Arrivals::look`].
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A younger bound is not worth a system call.
const FRESH_FOR: Duration = Duration::from_millis(100);

/// See the module.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrivals {
    clock: TransportClock,
    earliest: Time,
}

impl Arrivals {
    /// Begins without knowledge: everything may be as old as the clock.
    pub(crate) fn new(clock: TransportClock) -> Self {
        Arrivals { clock, earliest: Time::ZERO }
    }

    /// Returns the earliest time at which anything that is still unread can have arrived.
    pub(crate) fn earliest(self) -> Time {
        self.earliest
    }

    /// Moves the bound to the present if nothing is unread.
    pub(crate) fn look(&mut self, is_empty: impl FnOnce() -> bool) {
        // The process can stand still at any point, so the time must be from before the proof.
        let now: Time = self.clock.now();
        if now.since(self.earliest) >= FRESH_FOR && is_empty() {
            self.earliest = now;
        }
    }

    /// Moves the bound to the present, for a caller that has another proof.
    pub(crate) fn restart(&mut self) {
        self.earliest = self.clock.now();
    }

    /// Waits up to [`LOOK_EVERY`] for bytes or for a connection. Returns whether the socket is ready.
    pub(crate) fn wait(&mut self, socket: impl AsFd) -> bool {
        self.look(|| is_empty(&socket));
        let timeout = Timespec { tv_sec: 0, tv_nsec: LOOK_EVERY.subsec_nanos().into() };
        // After an error, the caller's next step shows the cause.
        !matches!(
            poll(&mut [PollFd::new(&socket, PollFlags::IN)], Some(&timeout)),
            Ok(0) | Err(rustix::io::Errno::INTR)
        )
    }
}

/// Asks the system whether a socket has no unread bytes, or a listener no waiting connection.
pub(crate) fn is_empty(socket: impl AsFd) -> bool {
    poll(&mut [PollFd::new(&socket, PollFlags::IN)], Some(&Timespec::default())) == Ok(0)
}
