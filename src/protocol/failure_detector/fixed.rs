//! Fixed timeout: a peer that is silent for longer than the timeout is suspected.
//!
//! The *perfect* detector P (strong completeness, strong accuracy) if, and
//! only if, no correct node or link is ever slower than the timeout: the
//! synchronous model. Otherwise it is still complete, but every longer delay causes a
//! false suspicion. Cachin, Guerraoui, Rodrigues, *Introduction to Reliable and
//! Secure Distributed Programming*, 2.6.2, algorithm 2.5.

use super::estimator::SilenceEstimator;
use crate::base::time::Time;
use std::time::Duration;

#[derive(Debug)]
pub(super) struct Fixed {
    timeout: Duration,
}

impl Fixed {
    pub(super) fn new(timeout: Duration) -> Self {
        Fixed { timeout }
    }
}

impl SilenceEstimator for Fixed {
    fn heartbeat(&mut self, _at: Time) {}

    fn interrupted(&mut self) {}

    fn mistaken(&mut self) {}

    fn suspects(&self, silence: Duration) -> bool {
        silence > self.timeout
    }

    fn explain(&self, _silence: Duration) -> String {
        format!("timeout {:?}, fixed", self.timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_stays_whatever_happens() {
        let mut fixed = Fixed::new(Duration::from_secs(5));
        assert!(!fixed.suspects(Duration::from_secs(5)));
        assert!(fixed.suspects(Duration::from_millis(5001)));
        fixed.mistaken();
        fixed.heartbeat(Time::ZERO);
        assert!(fixed.suspects(Duration::from_millis(5001)));
        assert!(!fixed.suspects(Duration::from_secs(5)));
    }
}
