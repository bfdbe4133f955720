//! The time that bytes need on a thin link, and the count of all bytes sent.

use super::world::{NodeIndex, World};
use crate::time::Time;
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

impl World {
    /// Limits what `from` can send to `to`, in bytes per second. Zero removes the limit; [`World::heal`] does not.
    /// Messages and streams share the link. As on TCP, a message that is only slow is never sent again.
    pub fn set_bandwidth(&mut self, from: NodeIndex, to: NodeIndex, bytes_per_second: u64) {
        self.network.bandwidth_mut(from.0, to.0).rate = NonZeroU64::new(bytes_per_second);
    }

    /// Returns the bytes of all messages and streams that `from` has sent to `to`, with their headers and copies.
    pub fn bytes_sent(&self, from: NodeIndex, to: NodeIndex) -> u64 {
        self.network.bandwidth(from.0, to.0).bytes
    }
}
