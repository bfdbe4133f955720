//! The one place of a running node that reads the monotonic clock.

use crate::time::Time;
use std::time::{Duration, Instant};

/// Measures [`Time`] from the start of the driver. Keeps running across incarnations.
#[derive(Copy, Clone, Debug)]
pub(super) struct NodeClock {
    origin: Instant,
}

impl NodeClock {
    pub(super) fn start() -> Self {
        NodeClock { origin: Instant::now() }
    }

    pub(super) fn now(&self) -> Time {
        Time(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// Converts `time` to an instant. Very distant times mean "never" and are limited to a century, which every
    /// platform's clock can represent.
    pub(super) fn instant(&self, time: Time) -> Instant {
        const CENTURY: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
        self.origin + Duration::from_nanos(time.0).min(CENTURY)
    }
}
