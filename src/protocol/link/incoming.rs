//! The receiving half of one lane: the next expected number and the pending acknowledgement.

use crate::base::time::Time;
use std::time::Duration;

/// The result of receiving a frame.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub enum FrameVerdict {
    /// The block is next in sequence and must be delivered to its component.
    Deliver,
    /// Received before.
    Duplicate,
    /// The frame carried only an acknowledgement.
    NoBlock,
    /// Earlier blocks are missing. The block is dropped and will be sent again.
    Early,
    /// The frame belongs to a session that has ended.
    Stale,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct ReceiveLane {
    /// The number up to which everything was received.
    received: u64,
    unacked_bytes: usize,
    ack_due: Option<Time>,
}

impl ReceiveLane {
    pub(super) fn new() -> Self {
        ReceiveLane { received: 0, unacked_bytes: 0, ack_due: None }
    }

    pub(super) fn ack_due(&self) -> Option<Time> {
        self.ack_due
    }

    /// Receives the block numbered `seq` and schedules an acknowledgement after `ack_after`. The acknowledgement
    /// is due immediately if `ack_bytes` have accumulated or the block is out of sequence.
    pub(super) fn take(
        &mut self,
        seq: u64,
        bytes: usize,
        now: Time,
        ack_after: Duration,
        ack_bytes: usize,
    ) -> FrameVerdict {
        if seq != self.received + 1 {
            self.ack_due = Some(now);
            return if seq <= self.received { FrameVerdict::Duplicate } else { FrameVerdict::Early };
        }
        self.received = seq;
        self.unacked_bytes += bytes;
        if self.unacked_bytes >= ack_bytes {
            self.ack_due = Some(now);
        } else if self.ack_due.is_none() {
            self.ack_due = Some(now + ack_after);
        }
        FrameVerdict::Deliver
    }

    /// Returns the number to acknowledge and marks the acknowledgement as sent.
    pub(super) fn acknowledge(&mut self) -> u64 {
        self.unacked_bytes = 0;
        self.ack_due = None;
        self.received
    }

    /// Repeats the acknowledgement in a new session, because the last one may have been lost.
    pub(super) fn reopened(&mut self, now: Time) {
        self.ack_due = (self.received > 0).then_some(now);
    }
}
