//! The monotonic clock that a node shares with its connections.
//!
//! On Linux, [`std::time::Instant`] stands still while the machine is suspended. A node that wakes up would then trust
//! a lease that has long ended. So this clock reads `CLOCK_BOOTTIME` there.

use crate::base::time::Time;
use std::time::Duration;

/// Reads the time as components see it.
#[derive(Copy, Clone, Debug)]
pub struct TransportClock {
    origin: Duration,
}

impl TransportClock {
    /// Returns a clock that shows [`Time::ZERO`] now.
    pub fn start() -> Self {
        TransportClock { origin: reading() }
    }

    /// Returns the time since the start.
    pub fn now(self) -> Time {
        Time::ZERO + reading().saturating_sub(self.origin)
    }
}

#[cfg(target_os = "linux")]
fn reading() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(not(target_os = "linux"))]
fn reading() -> Duration {
    static FIRST: std::sync::LazyLock<std::time::Instant> = std::sync::LazyLock::new(std::time::Instant::now);
    FIRST.elapsed()
}
