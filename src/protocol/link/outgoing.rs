//! The sending half of one lane. Keeps unacknowledged blocks and resends them in order (go-back-N).

use super::super::chunked_queue::ChunkedQueue;
use crate::base::id::Kind;
use crate::base::time::Time;
use bytes::Bytes;
use std::time::Duration;

/// Doublings of the resend interval while nothing is acknowledged.
const BACKOFF_DOUBLINGS_MAX: u32 = 4;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct QueuedBlock {
    component: Kind,
    block: Bytes,
}

/// Outgoing blocks. `queue[0]` has the number `acked + 1`; the first
/// `in_flight` of them were written in this session.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct SendLane {
    queue: ChunkedQueue<QueuedBlock>,
    queued_bytes: usize,
    acked: u64,
    in_flight: usize,
    in_flight_bytes: usize,
    /// Greatest number ever written; no acknowledgement may exceed it.
    written: u64,
    resend_at: Option<Time>,
    /// Resends since the last acknowledgement, at most [`BACKOFF_DOUBLINGS_MAX`].
    silent_resends: u32,
}

impl SendLane {
    pub(super) fn push(&mut self, component: Kind, block: Bytes) {
        self.queued_bytes += block.len();
        self.queue.push_back(QueuedBlock { component, block });
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.queued_bytes - self.in_flight_bytes
    }

    pub(super) fn resend_at(&self) -> Option<Time> {
        self.resend_at
    }

    /// Returns whether the next block fits into the window. An empty window admits a block of any size.
    pub(super) fn sendable(&self, window_bytes: usize) -> bool {
        match self.queue.get(self.in_flight) {
            Some(next) => self.in_flight == 0 || self.in_flight_bytes + next.block.len() <= window_bytes,
            None => false,
        }
    }

    /// The next block in order: its number, component and bytes; whether it
    /// was written before.
    pub(super) fn next(&mut self, now: Time, resend_after: Duration) -> Option<(u64, Kind, Bytes, bool)> {
        let next = self.queue.get(self.in_flight)?;
        self.in_flight += 1;
        self.in_flight_bytes += next.block.len();
        let seq = self.acked + self.in_flight as u64;
        let again = seq <= self.written;
        self.written = self.written.max(seq);
        if self.resend_at.is_none() {
            self.resend_at = Some(now + self.patience(resend_after));
        }
        Some((seq, next.component, next.block.clone(), again))
    }

    /// Processes a cumulative acknowledgement and adds the freed bytes to `credits`, per component.
    /// Returns false if it acknowledges a block that was never sent.
    pub(super) fn acknowledged(
        &mut self,
        ack: u64,
        now: Time,
        resend_after: Duration,
        credits: &mut Vec<(Kind, u64)>,
    ) -> bool {
        if ack > self.written {
            return false;
        }
        if ack <= self.acked {
            return true;
        }
        while self.acked < ack {
            let Some(done) = self.queue.pop_front() else { break };
            self.acked += 1;
            let bytes = done.block.len();
            self.queued_bytes -= bytes;
            if self.in_flight > 0 {
                self.in_flight -= 1;
                self.in_flight_bytes -= bytes;
            }
            match credits.iter_mut().find(|(component, _)| *component == done.component) {
                Some((_, sum)) => *sum += bytes as u64,
                None => credits.push((done.component, bytes as u64)),
            }
        }
        self.silent_resends = 0;
        self.resend_at = (self.in_flight > 0).then(|| now + resend_after);
        true
    }

    /// Goes back to the first unacknowledged block if the resend timer has expired.
    pub(super) fn tick(&mut self, now: Time) -> bool {
        let due = self.resend_at.is_some_and(|at| at <= now);
        if due {
            self.silent_resends = (self.silent_resends + 1).min(BACKOFF_DOUBLINGS_MAX);
            self.go_back();
        }
        due
    }

    /// Schedules all unacknowledged blocks for resending.
    pub(super) fn go_back(&mut self) {
        self.in_flight = 0;
        self.in_flight_bytes = 0;
        self.resend_at = None;
    }

    fn patience(&self, resend_after: Duration) -> Duration {
        resend_after * (1 << self.silent_resends)
    }
}
