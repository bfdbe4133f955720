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
/// For this time after a stall, the server may still be reading requests that have waited through it.
const BACKLOG_TIME: Duration = Duration::from_secs(1);

pub(super) struct Pauses {
    clock: TransportClock,
    seen: Mutex<Looks>,
}

#[derive(Clone, Copy)]
struct Looks {
    /// A short stall ends no connection, but clients may have given up meanwhile.
    stalls: Stalls,
    pauses: u64,
    /// The sum of all stalls, and that sum before the stalls that the present backlog comes from.
    stalled: Duration,
    stalled_before_backlog: Duration,
}

/// Measures the stalls that one request may have waited through.
pub(crate) struct StallMeter {
    pauses: Arc<Pauses>,
    stalled_before: Duration,
}

impl StallMeter {
    /// Starts for a request whose head was read just now.
    pub(super) fn start(pauses: &Arc<Pauses>) -> Self {
        StallMeter { pauses: pauses.clone(), stalled_before: pauses.look().stalled_before_request() }
    }

    pub(crate) fn waited(&self) -> Duration {
        self.pauses.look().stalled - self.stalled_before
    }
}

impl Looks {
    fn new() -> Self {
        Looks {
            stalls: Stalls::new(BACKLOG_TIME),
            pauses: 0,
            stalled: Duration::ZERO,
            stalled_before_backlog: Duration::ZERO,
        }
    }

    fn add(&mut self, now: Time) {
        self.stalled_before_backlog = self.stalled_before_request();
        let stall: Duration = self.stalls.look(now).map_or(Duration::ZERO, |began| now.since(began));
        if stall > GAP_MAX {
            // No connection outlives a pause, so later requests cannot have waited through it.
            self.pauses += 1;
        } else {
            self.stalled += stall;
        }
    }

    /// Returns the sum of the stalls that a request which is read now cannot have waited through.
    fn stalled_before_request(self) -> Duration {
        if self.stalls.has_backlog() { self.stalled_before_backlog } else { self.stalled }
    }
}

impl Pauses {
    pub(super) fn new() -> Self {
        Pauses { clock: TransportClock::start(), seen: Mutex::new(Looks::new()) }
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

    /// Returns whether the bytes that are read now may have waited through a stall.
    pub(super) fn has_backlog(&self) -> bool {
        self.look().stalls.has_backlog()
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
    fn a_stall_leaves_a_backlog_for_a_moment_and_only_a_long_one_is_a_pause() {
        let mut looks = Looks::new();
        let seen = [250, 1700, 3700, 4600, 4700, 40_000].map(|ms| {
            looks.add(Time::ZERO + Duration::from_millis(ms));
            (looks.stalls.has_backlog(), looks.pauses)
        });
        assert_eq!(seen, [(false, 0), (false, 0), (true, 0), (true, 0), (false, 0), (true, 1)]);
    }

    #[test]
    fn stalls_without_time_for_the_backlog_between_them_add_up() {
        let mut looks = Looks::new();
        let waited = [250, 2250, 2500, 5500, 6000, 6500, 8500].map(|ms| {
            looks.add(Time::ZERO + Duration::from_millis(ms));
            (looks.stalled - looks.stalled_before_request()).as_secs()
        });
        assert_eq!(waited, [0, 2, 2, 5, 5, 0, 2]);
    }
}
