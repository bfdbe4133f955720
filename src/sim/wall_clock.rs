//! The wall clocks of simulated machines. They show the virtual time, which begins in 1970, until they are set.

use crate::base::time::Time;

/// The error of a machine's wall clock. It survives restarts.
#[derive(Clone, Copy, Default)]
pub(super) struct WallClock {
    error_ms: i64,
    drift: f64,
    set_at: Time,
}

impl WallClock {
    pub(super) fn new(error_ms: i64, drift: f64, set_at: Time) -> Self {
        WallClock { error_ms, drift, set_at }
    }

    /// Returns how many milliseconds the clock is ahead at the world's time `now`.
    pub(super) fn error_ms(&self, now: Time) -> i64 {
        self.error_ms.saturating_add(((now.0 - self.set_at.0) as f64 * self.drift / 1e6) as i64)
    }
}
