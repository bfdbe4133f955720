//! The time that bytes need on a thin link, and the count of all bytes sent.

use crate::base::time::Time;
use std::num::NonZeroU64;
use std::time::Duration;

/// One direction between two nodes. Frames pass one after the other, and streams take the time that is left.
#[derive(Clone, Default)]
pub(super) struct Bandwidth {
    /// Bytes per second; `None` is unlimited.
    rate: Option<NonZeroU64>,
    frames_end: Time,
    streams_end: Time,
    bytes: u64,
}

impl Bandwidth {
    /// Zero removes the limit.
    pub(super) fn limit(&mut self, bytes_per_second: u64) {
        self.rate = NonZeroU64::new(bytes_per_second);
    }

    /// Returns all bytes that were sent.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_limited(&self) -> bool {
        self.rate.is_some()
    }

    /// Returns when the last frame will have left.
    pub(super) fn frames_end(&self) -> Time {
        self.frames_end
    }

    /// Sends a frame, and returns when its last byte leaves.
    pub(super) fn send_frame(&mut self, bytes: usize, now: Time) -> Time {
        let Some(time) = self.count(bytes) else { return now };
        self.frames_end = self.frames_end.max(now) + time;
        self.streams_end = self.streams_end.max(now) + time;
        self.frames_end
    }

    /// Sends bytes of a stream, and returns when the last of them leaves.
    pub(super) fn send_chunk(&mut self, bytes: usize, now: Time) -> Time {
        let Some(time) = self.count(bytes) else { return now };
        self.streams_end = self.streams_end.max(now) + time;
        self.streams_end
    }

    fn count(&mut self, bytes: usize) -> Option<Duration> {
        self.bytes += bytes as u64;
        self.rate.map(|rate| Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate))
    }
}
