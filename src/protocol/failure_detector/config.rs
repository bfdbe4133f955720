//! Configuration of the failure detector.

use super::estimator::{Fixed, GrowingTimeout, Phi, SilenceEstimator};
use std::time::Duration;

/// The algorithm that decides when a silent peer is suspected.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Algorithm {
    /// A silence longer than `timeout` counts as a crash. This is accurate only if no correct node or link is slower.
    FixedTimeout {
        /// Longest silence of a correct peer, several periods.
        timeout: Duration,
    },
    /// The timeout grows with every false suspicion, so it eventually exceeds any bounded delay.
    GrowingTimeout {
        /// First timeout, a few periods.
        initial: Duration,
        /// Added to a peer's timeout after every false suspicion of that peer.
        step: Duration,
    },
    /// The silence is compared with the distribution of the peer's earlier heartbeat intervals.
    PhiAccrual {
        /// Value of phi at which a peer is suspected. With normally distributed intervals, 8 means one false
        /// suspicion in 10^8. Higher values detect crashes later but more reliably.
        threshold: f64,
        /// How many intervals are remembered, 1 to 256.
        window: usize,
        /// Lower bound for the standard deviation. Otherwise the first delay after a period of very regular
        /// heartbeats would cause a suspicion.
        deviation_min: Duration,
        /// Added to the mean interval, so that pauses of this length (scheduling, a slow disk) are tolerated.
        acceptable_pause: Duration,
    },
}

/// A larger window would use more memory without improving the estimate.
const WINDOW_MAX: usize = 256;

/// Configuration of the [`Detector`](super::Detector).
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Config {
    /// Decides when a silent peer is suspected.
    pub algorithm: Algorithm,
    /// Interval between heartbeats, and between checks of the peers; at least 1 ms. A shorter period detects
    /// crashes sooner. Each period costs two small frames per pair of nodes.
    pub period: Duration,
    /// Declares that every correct node and link responds within the fixed timeout. The detector then provides
    /// `failure_detector.accurate`. Ignored by the other algorithms.
    pub assume_synchrony: bool,
}

impl Config {
    /// A fixed timeout, with a heartbeat every `period`. A timeout below two periods counts as two periods.
    pub fn fixed(timeout: Duration, period: Duration) -> Self {
        Config { algorithm: Algorithm::FixedTimeout { timeout }, period, assume_synchrony: false }
    }

    /// A timeout that starts at `initial` and grows by `step` with every false suspicion.
    pub fn growing(initial: Duration, step: Duration, period: Duration) -> Self {
        Config { algorithm: Algorithm::GrowingTimeout { initial, step }, period, assume_synchrony: false }
    }

    /// Phi accrual with this threshold, else as [`Config::default`].
    pub fn phi(threshold: f64, period: Duration) -> Self {
        let algorithm = Algorithm::PhiAccrual {
            threshold,
            window: 200,
            deviation_min: Duration::from_millis(100),
            acceptable_pause: Duration::from_secs(1),
        };
        Config { algorithm, period, assume_synchrony: false }
    }

    /// Sets [`Config::assume_synchrony`].
    pub fn assuming_synchrony(self) -> Self {
        Config { assume_synchrony: true, ..self }
    }

    /// Whether this detector may be called accurate.
    pub fn accurate(&self) -> bool {
        self.assume_synchrony && matches!(self.algorithm, Algorithm::FixedTimeout { .. })
    }

    /// Returns a description of an invalid setting and its valid range; `None` if the configuration is valid.
    pub fn fault(&self) -> Option<String> {
        if self.period < Duration::from_millis(1) {
            return Some(format!("the detector's period is {:?}: take at least 1 ms", self.period));
        }
        match self.algorithm {
            Algorithm::FixedTimeout { timeout } if timeout < self.period => {
                Some(format!("the timeout {timeout:?} is shorter than the period {:?}: raise it", self.period))
            }
            Algorithm::GrowingTimeout { initial, step } if initial < self.period || step.is_zero() => Some(format!(
                "the growing timeout starts at {initial:?} and grows by {step:?}: start at a period of {:?} or more \
                 and grow by more than zero",
                self.period
            )),
            Algorithm::PhiAccrual { threshold, window, .. }
                if !(threshold.is_finite() && threshold > 0.0 && (1..=WINDOW_MAX).contains(&window)) =>
            {
                Some(format!(
                    "phi's threshold is {threshold} and its window {window}: the threshold must be above 0 (8 is sane), the window from 1 to {WINDOW_MAX}"
                ))
            }
            _ => None,
        }
    }

    /// Creates an estimator for an incarnation that has just joined.
    pub(super) fn estimator(&self) -> Box<dyn SilenceEstimator> {
        match self.algorithm {
            // One heartbeat may be late, so a single missing one proves nothing.
            Algorithm::FixedTimeout { timeout } => Box::new(Fixed::new(timeout.max(self.period.saturating_mul(2)))),
            Algorithm::GrowingTimeout { initial, step } => Box::new(GrowingTimeout::new(initial, step)),
            Algorithm::PhiAccrual { threshold, window, deviation_min, acceptable_pause } => {
                Box::new(Phi::new(threshold, window, deviation_min, acceptable_pause, self.period))
            }
        }
    }
}

/// Phi accrual, threshold 8, a heartbeat every 200 ms: a crash is noticed
/// within about 2 s.
impl Default for Config {
    fn default() -> Self {
        Config::phi(8.0, Duration::from_millis(200))
    }
}
