//! Flow control keeps memory bounded: slow consumers slow down the senders, and stalled peers are reported.
//!
//! Each channel counts the bytes that are delivered but not yet consumed. Above a limit, this node stops
//! acknowledging (best effort: requests a pause) until the backlog falls to half of the limit. The senders'
//! windows then fill up and their users wait. Meanwhile, an empty acknowledgement shows each step of the consumer.
//!
//! The bytes of unstable batches are counted too. If they exceed a limit and a lagging peer makes no
//! progress for too long, this node [reports it](super::broadcast::backpressure). A majority may then exclude that peer.

use crate::base::id::Kind;
use std::collections::BTreeMap;

/// Tracks the bytes that are delivered but not yet consumed.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct FlowControl {
    backlog: BTreeMap<Kind, ConsumerLag>,
    /// Whether acknowledgements are paused until the consumers have caught up.
    withheld: bool,
    /// Whether a timer runs, after which the peers that lag are reported.
    watching: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct ConsumerLag {
    delivered: u64,
    consumed: u64,
}

impl ConsumerLag {
    fn bytes(&self) -> u64 {
        self.delivered.saturating_sub(self.consumed)
    }
}

impl FlowControl {
    pub(super) fn delivered(&mut self, channel: Kind, bytes: u64) {
        self.backlog.entry(channel).or_default().delivered += bytes;
    }

    /// The greatest backlog of all channels, in bytes.
    pub(super) fn backlog(&self) -> u64 {
        self.backlog.values().map(ConsumerLag::bytes).max().unwrap_or(0)
    }

    /// Returns whether the backlog of `channel` keeps the pause from ending.
    pub(super) fn waits_for(&self, channel: Kind, backlog_max: u64) -> bool {
        self.withheld && self.backlog.get(&channel).is_some_and(|lag| lag.bytes() > backlog_max / 2)
    }

    pub(super) fn is_paused(&self) -> bool {
        self.withheld
    }

    /// Returns whether a pause begins now.
    pub(super) fn pauses(&mut self, backlog_max: u64) -> bool {
        let pauses = !self.withheld && self.backlog() > backlog_max;
        self.withheld |= pauses;
        pauses
    }

    /// Counts consumed bytes, and returns whether a pause ends now.
    pub(super) fn consumed(&mut self, channel: Kind, bytes: u64, backlog_max: u64) -> bool {
        self.backlog.entry(channel).or_default().consumed += bytes;
        let resumes = self.withheld && self.backlog() <= backlog_max / 2;
        self.withheld &= !resumes;
        resumes
    }

    /// Returns whether the timer for stalled peers must be set now. [`FlowControl::end_watch`] follows it.
    pub(super) fn begin_watch(&mut self) -> bool {
        !std::mem::replace(&mut self.watching, true)
    }

    pub(super) fn end_watch(&mut self) {
        self.watching = false;
    }
}
