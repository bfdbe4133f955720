//! Notices that the server has stood still, as in a paused container or a suspended machine.
//!
//! Requests wait in the sockets meanwhile, and their timeouts begin only when they are read. A write that runs late could
//! outlast its idempotency key, or replace newer data. So a pause ends all connections, and a shorter stall counts towards
//! the timeouts of the requests that may have waited through it.

use crate::stalls::stall_between;
use crate::time::Time;
use crate::transport::TransportClock;
use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

/// A client that has waited for longer may have given up.
const PATIENCE_MIN: Duration = Duration::from_secs(2);
/// A longer time between two calls of [`Pauses::count`] is a pause. The life of a key allows a minute for a request's way.
const GAP_MAX: Duration = Duration::from_secs(30);

/// Returns whether a client has closed its connection.
pub(super) type CloseWatch = Arc<dyn Fn() -> bool + Send + Sync>;

pub(super) struct Pauses {
    clock: TransportClock,
    seen: Mutex<Looks>,
}

#[derive(Clone, Copy, Default)]
struct Looks {
    looked_at: Time,
    pauses: u64,
    /// The sum of all stalls, also of those that are too short to end the connections.
    stalled: Duration,
}

impl Looks {
    fn add(&mut self, now: Time) {
        let stall: Duration = stall_between(std::mem::replace(&mut self.looked_at, now), now);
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
    reads: Arc<Mutex<Reads>>,
}

#[derive(Default)]
struct Reads {
    /// The longest stall between the arrival of bytes and their read.
    longest_wait: Duration,
    /// The earliest arrival of the bytes of the last read.
    last_arrival: Option<Time>,
    /// The earliest arrival of the current request's head.
    request_arrival: Time,
    close: Option<CloseWatch>,
}

/// The time since a request has reached this machine.
#[derive(Clone, Copy)]
pub(crate) struct RequestAge {
    clock: TransportClock,
    arrival: Time,
}

impl RequestAge {
    /// Returns whether the client may have given up by now.
    pub(crate) fn is_late(self) -> bool {
        self.clock.now().since(self.arrival) > PATIENCE_MIN
    }
}

impl StallMeter {
    /// Returns a meter for a new connection.
    pub(super) fn start(pauses: &Arc<Pauses>) -> Self {
        StallMeter { pauses: pauses.clone(), stalled_before: pauses.look().stalled, reads: Arc::default() }
    }

    pub(crate) fn waited(&self) -> Duration {
        let longest_wait: Duration = self.reads().longest_wait;
        longest_wait.max(self.pauses.look().stalled - self.stalled_before)
    }

    /// Records a read of bytes that have arrived at `earliest` or later.
    pub(super) fn has_read(&self, earliest: Time) {
        let mut reads = self.reads();
        reads.longest_wait = reads.longest_wait.max(stall_between(earliest, self.pauses.clock.now()));
        reads.last_arrival = Some(earliest);
    }

    /// Notes that the head of a request was just read. One that has waited behind another request begins now.
    pub(crate) fn request_begins(&self) {
        let mut reads = self.reads();
        reads.request_arrival = reads.last_arrival.take().unwrap_or_else(|| self.pauses.clock.now());
    }

    /// Returns the age of the current request.
    pub(crate) fn age(&self) -> RequestAge {
        RequestAge { clock: self.pauses.clock, arrival: self.reads().request_arrival }
    }

    pub(super) fn watch(&self, close: CloseWatch) {
        self.reads().close = Some(close);
    }

    /// Returns whether the current request is late, and its client has closed. Ask right before a write's first effect: a
    /// close also cancels the request, but on a slow machine much later.
    pub(crate) fn is_given_up(&self) -> bool {
        // The age begins with the last read of the head. An earlier one may have waited, as for a long record of TLS.
        let is_late: bool = self.age().is_late() || !self.waited().is_zero();
        // A reader takes the socket's lock first, and this one second.
        let close: Option<CloseWatch> = is_late.then(|| self.reads().close.clone()).flatten();
        close.is_some_and(|has_closed| has_closed())
    }

    fn reads(&self) -> MutexGuard<'_, Reads> {
        self.reads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pauses {
    pub(super) fn new() -> Self {
        Pauses { clock: TransportClock::start(), seen: Mutex::default() }
    }

    pub(super) fn clock(&self) -> TransportClock {
        self.clock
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
