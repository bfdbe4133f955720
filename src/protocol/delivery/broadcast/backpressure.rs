//! Acts on the decisions of [flow control](crate::protocol::delivery::flow_control): pauses the senders, and publishes [`AckStalled`].

use super::{Broadcast, Cx, Timer};
use crate::base::id::{Incarnation, Kind};
use crate::component::Lane;
use crate::protocol::delivery::message::Message;
use crate::protocol::membership::AckStalled;

impl Broadcast {
    pub(super) fn consumed(&mut self, channel: Kind, bytes: u64, cx: Cx<'_, '_>) {
        let backlog_max = self.config.consumed_backlog_bytes_max;
        if self.flow_control.consumed(channel, bytes, backlog_max) {
            if self.stores_batches() {
                self.mark_all_changed();
            } else {
                self.best_effort.resume(&mut self.receipts, cx);
            }
        } else if self.flow_control.waits_for(channel, backlog_max) && self.stores_batches() && self.voter {
            // Consuming half of the backlog can take minutes, and the peers would exclude a voter that shows no
            // progress for so long. An empty acknowledgement shows progress.
            self.send_to_all(Lane::Control, &Message::Ack(Vec::new()), &[], cx);
        }
    }

    /// Sends an empty acknowledgement if this node has no room for more batches of `origin` only because a slower voter
    /// keeps them from becoming stable. Otherwise the peers would report this node as the stalled one.
    pub(super) fn show_progress_while_full(&mut self, origin: Incarnation, cx: Cx<'_, '_>) {
        let Some(origin) = self.origins.get(&origin).filter(|_| !self.flow_control.is_paused()) else { return };
        let is_behind =
            |slot: usize| self.voters.slots[slot].is_awaited() && origin.acked_by(slot) < origin.last_ack_sent;
        if (0..self.voters.slots.len()).any(is_behind) {
            self.send_to_all(Lane::Control, &Message::Ack(Vec::new()), &[], cx);
        }
    }

    /// Checks the limits for the consumer backlog and for unstable batches. Runs once per flush.
    pub(super) fn check_memory_limits(&mut self, cx: Cx<'_, '_>) {
        if self.flow_control.pauses(self.config.consumed_backlog_bytes_max) {
            log::info!("{}: a consumer on {} is slow; acknowledgements are paused", self.config.delivery, self.me);
        }
        if !self.voter {
            return;
        }
        let held = self.held_bytes();
        if self.voters.awaits_absent() && held >= self.config.unstable_bytes_max / 2 && self.stores_batches() {
            self.voters.absent_given_up = true;
            self.mark_all_changed();
            self.process_changed_origins(cx);
        }
        if held >= self.config.stalled_bytes() && self.flow_control.begin_watch() {
            for voter in &mut self.voters.slots {
                voter.progress_seen = voter.progress;
            }
            cx.set_timer(Timer::Patience, self.config.hold_patience);
        }
    }

    /// Reports the lagging peers that have made no progress since the timer was set.
    pub(super) fn check_stalled_peers(&mut self, cx: Cx<'_, '_>) {
        let too_much = self.held_bytes() >= self.config.stalled_bytes();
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
                self.withdraw_stall_report(slot, cx);
            }
            accused_any |= stuck;
            self.voters.slots[slot].progress_seen = self.voters.slots[slot].progress;
        }
        self.flow_control.end_watch();
        if (too_much || accused_any) && self.flow_control.begin_watch() {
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
    pub(super) fn withdraw_stall_report(&mut self, slot: usize, cx: Cx<'_, '_>) {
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
}
