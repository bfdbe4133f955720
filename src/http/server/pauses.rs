//! Notices that the server has stood still, as in a paused container or a suspended machine.
//!
//! Requests wait in the sockets meanwhile, and their timeouts begin only when they are read. A write that runs late could
//! outlast its idempotency key, or replace newer data. So a pause ends all connections, and a shorter stall counts towards
//! the timeouts of the requests that may have waited through it.

use crate::stalls::Stalls;
use crate::time::Time;
use crate::transport::TransportClock;
use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

/// The longest time between two calls of [`Pauses::count`] while the server runs.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A longer time between two calls is a pause. The life of a key allows a minute for a request's way.
const GAP_MAX: Duration = Duration::from_secs(30);

pub(super) struct Pauses {
    clock: TransportClock,
    seen: Mutex<Looks>,
}

#[derive(Clone, Copy, Default)]
struct Looks {
    stalls: Stalls,
    pauses: u64,
    /// The sum of all stalls, also of those that are too short to end the connections.
    stalled: Duration,
}

impl Looks {
    fn add(&mut self, now: Time) {
        let stall: Duration = self.stalls.look(now).map_or(Duration::ZERO, |began| now.since(began));
        self.pauses += u64::from(stall > GAP_MAX);
        self.stalled += stall;
    }
}

/// Measures the stalls that the requests of one connection may have waited through.
///
/// A slow server reads such a request at any later time, so the measure never ends. Instead, an HTTP connection ends with its
/// first response after a stall.
#[derive(Clone)]
pub(crate) struct StallMeter {
    pauses: Arc<Pauses>,
    stalled_before: Duration,
}

impl StallMeter {
    /// Returns a meter for the connections that clients open from now on.
    pub(super) fn start(pauses: &Arc<Pauses>) -> Self {
        StallMeter { pauses: pauses.clone(), stalled_before: pauses.look().stalled }
    }

    pub(crate) fn waited(&self) -> Duration {
        self.pauses.look().stalled - self.stalled_before
    }
}

impl Pauses {
    pub(super) fn new() -> Self {
        Pauses { clock: TransportClock::start(), seen: Mutex::default() }
    }

    fn look(&self) -> Looks {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.add(self.clock.now());
        *seen
    }

    /// Returns the number of pauses so far.
    pub(super) fn count(&self) -> u64 {
        self.look().pauses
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalls_add_up_and_only_a_long_one_is_a_pause() {
        let mut looks = Looks::default();
        let seen = [250, 1700, 3700, 4700, 7700, 40_700].map(|ms| {
            looks.add(Time::ZERO + Duration::from_millis(ms));
            (looks.stalled.as_secs(), looks.pauses)
        });
        assert_eq!(seen, [(0, 0), (0, 0), (2, 0), (2, 0), (5, 0), (38, 1)]);
    }
}
