//! Growing timeout: every false suspicion of a peer increases that peer's timeout.
//!
//! The *eventually perfect* detector <>P in a partially synchronous system: a
//! delay bound exists but is unknown, so after finitely many mistakes the
//! timeout exceeds it and no correct peer is suspected any more. Chandra and
//! Toueg, *Unreliable Failure Detectors for Reliable Distributed Systems*, JACM
//! 43(2), 1996, section 10.

use super::estimator::SilenceEstimator;
use crate::base::time::Time;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct GrowingTimeout {
    timeout: Duration,
    step: Duration,
}

impl GrowingTimeout {
    pub(super) fn new(initial: Duration, step: Duration) -> Self {
        GrowingTimeout { timeout: initial, step }
    }
}

impl SilenceEstimator for GrowingTimeout {
    fn heartbeat(&mut self, _at: Time) {}

    fn interrupted(&mut self) {}

    fn mistaken(&mut self) {
        self.timeout = self.timeout.saturating_add(self.step);
    }

    fn suspects(&self, silence: Duration) -> bool {
        silence > self.timeout
    }

    fn explain(&self, _silence: Duration) -> String {
        format!("timeout {:?}, growing by {:?}", self.timeout, self.step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mistake_adds_a_step() {
        let mut growing = GrowingTimeout::new(Duration::from_secs(1), Duration::from_millis(500));
        assert!(growing.suspects(Duration::from_millis(1400)));
        growing.mistaken();
        assert!(!growing.suspects(Duration::from_millis(1400)));
        assert!(growing.suspects(Duration::from_millis(1501)));
    }
}
