//! Detects that the process has stalled for long, as in a paused container or on a suspended machine.
//!
//! Requests wait in the sockets meanwhile, and their timeouts begin only when they are read. The retry of a write could
//! thus be read after its idempotency key has expired, and be applied twice. So such a pause closes all connections.

use crate::base::time::Time;
use crate::runtime::transport::TransportClock;
use std::future::poll_fn;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

/// A longer time between two calls of [`Pauses::count`] is a pause. This must stay below the minute that the lifetime of
/// an idempotency key allows for a request in transit.
const GAP_MAX: Duration = Duration::from_secs(30);
/// A server without work calls [`Pauses::count`] this often.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Pauses {
    /// Unlike `Instant`, this clock counts the time in suspend.
    clock: TransportClock,
    /// The time of the last check, and the number of pauses until then.
    seen: Mutex<(Time, u64)>,
}

impl Pauses {
    pub(super) fn new() -> Self {
        Pauses { clock: TransportClock::start(), seen: Mutex::default() }
    }

    /// Returns the number of pauses so far.
    pub(super) fn count(&self) -> u64 {
        let (mut seen, now) = (self.seen.lock().unwrap_or_else(PoisonError::into_inner), self.clock.now());
        *seen = (now, seen.1 + u64::from(now.since(seen.0) > GAP_MAX));
        seen.1
    }

    /// Runs `serve` while the number of pauses is `count`.
    pub(super) async fn until_next(&self, count: u64, serve: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let mut serve = std::pin::pin!(serve);
        poll_fn(|cx| match self.count() == count {
            true => serve.as_mut().poll(cx),
            false => Poll::Ready(Err(io::Error::other("the server was paused"))),
        })
        .await
    }
}
