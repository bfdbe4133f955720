//! The clock of a running node.

use super::transport::TransportClock;
use crate::base::time::{CENTURY, Time};
use std::time::Instant;

/// Measures [`Time`] from the start of the driver. Keeps running across incarnations and, on Linux, during a suspend.
#[derive(Copy, Clone, Debug)]
pub(super) struct NodeClock(TransportClock);

impl NodeClock {
    pub(super) fn start() -> Self {
        NodeClock(TransportClock::start())
    }

    pub(super) fn now(&self) -> Time {
        self.0.now()
    }

    /// Returns the same clock for the connections. Failure detectors compare their times with the node's time.
    pub(super) fn for_links(&self) -> TransportClock {
        self.0
    }

    /// Returns the instant at which a wait for `time` ends. Each suspend shifts instants against the node's time, so
    /// the conversion starts from the present. Very distant times mean "never" and are limited to a century, which
    /// every platform's clock can represent.
    pub(super) fn instant(&self, time: Time) -> Instant {
        let left = time.since(self.now());
        Instant::now() + left.min(CENTURY)
    }
}
