//! Flow control keeps memory bounded: slow consumers slow down the senders, and stalled peers are reported.
//!
//! Each channel counts the bytes that are delivered but not yet consumed. Above a limit, this node stops
//! acknowledging (best effort: requests a pause) until the backlog falls to half of the limit. The senders'
//! windows then fill up and their users wait.
//!
//! The bytes of unstable batches are counted too. If they exceed a limit and a lagging peer makes no
//! progress for too long, this node publishes [`AckStalled`]. A majority may then exclude that peer.

use super::broadcast::{Broadcast, Cx, Timer};
use super::message::Message;
use crate::component::Lane;
use crate::id::{Incarnation, Kind};
use crate::protocol::membership::AckStalled;
use std::collections::BTreeMap;

/// Tracks the bytes that are delivered but not yet consumed.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct FlowControl {
    backlog: BTreeMap<Kind, ConsumerLag>,
    /// Whether acknowledgements are paused until the consumers have caught up.
    pub(super) withheld: bool,
    watching: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct ConsumerLag {
    delivered: u64,
    consumed: u64,
}

impl FlowControl {
    pub(super) fn delivered(&mut self, channel: Kind, bytes: u64) {
        self.backlog.entry(channel).or_default().delivered += bytes;
    }

    /// The greatest backlog of all channels, in bytes.
    pub(super) fn backlog(&self) -> u64 {
        self.backlog.values().map(|channel| channel.delivered.saturating_sub(channel.consumed)).max().unwrap_or(0)
    }
}

impl Broadcast {
    pub(super) fn consumed(&mut self, channel: Kind, bytes: u64, cx: Cx<'_, '_>) {
        self.pressure.backlog.entry(channel).or_default().consumed += bytes;
        if self.pressure.withheld && self.pressure.backlog() <= self.config.consumed_backlog_bytes_max / 2 {
            self.pressure.withheld = false;
            if self.stores_batches() {
                self.touch_all();
            } else {
                self.window.resume(&mut self.receipts);
                self.send_pause(false, cx);
            }
        }
    }

    /// Checks the limits for the consumer backlog and for unstable batches. Runs once per flush.
    pub(super) fn watch_memory(&mut self, cx: Cx<'_, '_>) {
        if !self.pressure.withheld && self.pressure.backlog() > self.config.consumed_backlog_bytes_max {
            log::info!("{}: a consumer on {} is slow; acknowledgements are paused", self.config.delivery, self.me);
            self.pressure.withheld = true;
            if !self.stores_batches() {
                self.send_pause(true, cx);
            }
        }
        if !self.voter {
            return;
        }
        let held = self.held_bytes();
        if self.voters.awaits_absent() && held >= self.config.unstable_bytes_max / 2 && self.stores_batches() {
            self.voters.absent_given_up = true;
            self.touch_all();
            self.process_changed_origins(cx);
        }
        if !self.pressure.watching && held >= self.config.unstable_bytes_max {
            self.pressure.watching = true;
            for voter in &mut self.voters.slots {
                voter.progress_seen = voter.progress;
            }
            cx.set_timer(Timer::Patience, self.config.hold_patience);
        }
    }

    /// Reports the lagging peers that have made no progress since the timer was set.
    pub(super) fn check_stalled_peers(&mut self, cx: Cx<'_, '_>) {
        let too_much = self.held_bytes() >= self.config.unstable_bytes_max;
        let mut accused_any = false;
        for slot in 0..self.voters.slots.len() {
            let voter = &self.voters.slots[slot];
            let Some(incarnation) = voter.incarnation.filter(|_| voter.is_awaited()) else { continue };
            let stuck = too_much && *voter.progress == *voter.progress_seen && self.lags(slot, incarnation);
            if voter.accused && !voter.linked {
                continue; // the report stands until the voter connects or ends
            }
            if stuck && !voter.accused {
                self.voters.slots[slot].accused = true;
                cx.publish(AckStalled { incarnation, holding: true });
            } else if !stuck {
                self.retract(slot, cx);
            }
            accused_any |= stuck;
            self.voters.slots[slot].progress_seen = self.voters.slots[slot].progress;
        }
        self.pressure.watching = too_much || accused_any;
        if self.pressure.watching {
            cx.set_timer(Timer::Patience, self.config.hold_patience);
        }
    }

    /// Reports a voter that only others have met. Stability waits for it, but no failure detector watches it.
    pub(super) fn report_unmet(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        let Some(slot) = self.voters.index_of(incarnation) else { return };
        let voter = &mut self.voters.slots[slot];
        if voter.is_awaited() && !voter.linked && !std::mem::replace(&mut voter.accused, true) {
            cx.publish(AckStalled { incarnation, holding: true });
        }
    }

    /// Withdraws the report that a peer is stalled.
    pub(super) fn retract(&mut self, slot: usize, cx: Cx<'_, '_>) {
        let voter = &mut self.voters.slots[slot];
        if let Some(incarnation) = voter.incarnation.filter(|_| std::mem::take(&mut voter.accused)) {
            cx.publish(AckStalled { incarnation, holding: false });
        }
    }

    /// Returns the stored bytes of all origins.
    pub(super) fn held_bytes(&self) -> u64 {
        self.origins.values().map(|origin| origin.bytes).sum()
    }

    fn lags(&self, slot: usize, incarnation: Incarnation) -> bool {
        self.origins
            .values()
            .any(|origin| origin.incarnation != incarnation && origin.acked_by(slot) < origin.vouched(self.vouches()))
    }

    fn send_pause(&mut self, paused: bool, cx: Cx<'_, '_>) {
        let mut bytes = 0;
        for to in self.all() {
            bytes = cx.send(to, Lane::Control, &Message::Pause(paused));
        }
        for (_, incarnation) in self.voters.linked() {
            self.window.passed(incarnation, bytes);
        }
    }
}
