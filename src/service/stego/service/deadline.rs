//! Deadlines between machines whose clocks cannot be compared.
//!
//! A request can be stuck in a connection for minutes. When it arrives, its sender may have finished
//! the task through another server. Each request therefore carries a deadline on the clock of its
//! receiver, and the receiver ignores requests that arrive later.

use crate::base::time::Time;
use std::time::Duration;

/// A reading of another machine's clock, and when it arrived here.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct RemoteClock {
    reading: Time,
    arrived: Time,
}

impl RemoteClock {
    /// Stores a reading that arrived at `now`.
    pub fn new(reading: Time, now: Time) -> Self {
        RemoteClock { reading, arrived: now }
    }

    /// Returns the time on the other clock after which a request has no effect, for a sender that
    /// waits for `timeout` from `now` on.
    ///
    /// The reading took some time to arrive, so the deadline is earlier than the sender's own, never
    /// later. This holds while both clocks run at the same speed.
    pub fn deadline(&self, now: Time, timeout: Duration) -> Time {
        self.reading + now.since(self.arrived) + timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_never_later_than_its_sender_waits() {
        let second = Duration::from_secs(1);
        let (reading, sent) = (Time(500), Time::ZERO + second * 70);
        for delay in [Duration::ZERO, second, second * 5] {
            let clock = RemoteClock::new(reading, sent + delay);
            let asked = sent + delay + second * 10;
            // The time on the other clock when the sender stops waiting.
            let given_up = reading + delay + second * 10 + second * 2;
            assert!(clock.deadline(asked, second * 2) <= given_up);
            assert_eq!(clock.deadline(asked, second * 2) + delay, given_up);
        }
    }
}
