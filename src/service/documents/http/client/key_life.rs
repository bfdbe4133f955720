//! How long a write may still be sent. The log forgets an idempotency key, and a later attempt would be a second write.

use crate::base::time::Time;
use crate::protocol::replicated_log::KEYED_TIMEOUT_MAX;
use crate::runtime::transport::TransportClock;
use std::time::Duration;

/// The time that one call has for its attempts.
pub(super) struct KeyLife {
    /// Unlike `Instant`, this clock counts the time in suspend.
    clock: TransportClock,
    span: Duration,
    /// Whether an attempt with this key may be in the log.
    may_be_used: bool,
}

impl KeyLife {
    pub(super) fn new(may_be_used: bool) -> Self {
        KeyLife { clock: TransportClock::start(), span: KEYED_TIMEOUT_MAX, may_be_used }
    }

    /// The life of an unused key begins anew with each attempt.
    pub(super) fn begin_attempt(&mut self) {
        if !self.may_be_used {
            self.clock = TransportClock::start();
        }
    }

    pub(super) fn mark_used(&mut self) {
        self.may_be_used = true;
    }

    pub(super) fn left(&self) -> Duration {
        (Time::ZERO + self.span).since(self.clock.now())
    }

    pub(super) fn is_over(&self) -> bool {
        self.may_be_used && self.left().is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_that_reach_nobody_prolong_only_an_unused_key() {
        for may_be_used in [true, false] {
            let mut life = KeyLife { span: Duration::from_millis(20), ..KeyLife::new(may_be_used) };
            std::thread::sleep(2 * life.span);
            life.begin_attempt();
            assert_eq!(life.is_over(), may_be_used);
            life.mark_used();
            std::thread::sleep(2 * life.span);
            life.begin_attempt();
            assert!(life.is_over());
        }
    }
}
