//! Measures how long the running callbacks have taken.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Start time of the running callbacks. The `app` component writes the time and the watchdog reads it, because
/// a stuck component cannot report anything itself.
pub(super) struct CallbackTimer {
    origin: Instant,
    /// Nanoseconds after `origin`, 0 while idle.
    since: AtomicU64,
}

impl Default for CallbackTimer {
    fn default() -> Self {
        CallbackTimer { origin: Instant::now(), since: AtomicU64::new(0) }
    }
}

impl CallbackTimer {
    pub(super) fn begin(&self, now: Instant) {
        let nanos = now.saturating_duration_since(self.origin).as_nanos();
        self.since.store(u64::try_from(nanos).unwrap_or(u64::MAX).max(1), Ordering::Relaxed);
    }

    pub(super) fn end(&self) {
        self.since.store(0, Ordering::Relaxed);
    }

    /// Returns the start time of the current batch, which identifies the batch, and the time elapsed since then.
    pub(super) fn running_for(&self) -> Option<(u64, Duration)> {
        let since = self.since.load(Ordering::Relaxed);
        (since > 0).then(|| (since, self.origin.elapsed().saturating_sub(Duration::from_nanos(since))))
    }
}
