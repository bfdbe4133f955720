//! Repair: pulls missing batches from other nodes, and relays the batches of suspected or ended origins.
//!
//! An acknowledgement shows which batches its sender stores. If this node lacks one of these batches, it
//! requests the batch from that sender. The request waits for a period without progress, because
//! acknowledgements often overtake payloads. So the nodes agree even after a broken link, or an undetected
//! crash of the origin between two sends. Reliable delivery also relays on suspicion, which is faster
//! (eager-on-suspicion: Cachin, Guerraoui, Rodrigues, Algorithm 3.2).

use super::broadcast::{Broadcast, Cx, Timer};
use super::message::Message;
use super::origin_log::BatchPull;
use super::{Gap, GapReason, Guarantee};
use crate::component::{Lane, To};
use crate::id::Incarnation;
use crate::protocol::ordering::causal::Causal;

/// Number of repair rounds to wait before batches that no peer has reported become a gap.
const LOOKS_BEFORE_GAP: u32 = 2;

impl Broadcast {
    /// Schedules a repair round, because batches are missing on this node.
    pub(super) fn watch_repair(&mut self, cx: Cx<'_, '_>) {
        if !self.repair_set && !planted!(self.mutant, NoRelayNoPull) {
            self.repair_set = true;
            cx.set_timer(Timer::Repair, self.config.pull_after);
            for origin in self.origins.values_mut() {
                origin.seen_have = origin.have();
            }
        }
    }

    /// Runs a repair round: pulls from each origin that has made no progress since the timer was set.
    pub(super) fn repair(&mut self, cx: Cx<'_, '_>) {
        self.repair_set = false;
        if !self.voter {
            return;
        }
        let incarnations: Vec<Incarnation> = self.origins.keys().copied().collect();
        let mut lacking = false;
        for incarnation in incarnations {
            let Some(origin) = self.origins.get_mut(&incarnation) else { continue };
            if Broadcast::known(origin) <= origin.have() {
                origin.pull = None;
                continue;
            }
            lacking = true;
            if origin.have() == origin.seen_have {
                self.begin_where_possible(incarnation, cx);
                self.pull(incarnation, cx);
            }
        }
        self.ask_for_unreported_causes(cx);
        lacking |= self.give_up_on_closed(cx);
        if lacking {
            self.watch_repair(cx);
        }
    }

    /// Handles batches that depend on an ended origin that no peer has mentioned. A peer may learn of a retired origin
    /// after it has sent its state, and does not pass that on. Ending the origin here sends a report, which each voter
    /// answers with the batches that it stores, or with the origin's end.
    fn ask_for_unreported_causes(&mut self, cx: Cx<'_, '_>) {
        for cause in self.causal.as_ref().map(Causal::unknown_causes).unwrap_or_default() {
            let was_me = cause.node == self.me.node && cause < self.me;
            if was_me || self.voters.over(cause) || self.voters.is_removed(cause) {
                self.record(cause, cx);
            }
        }
    }

    /// Handles batches that depend on batches beyond the known end of a retired origin. A peer that stores the
    /// missing batches reports them in an acknowledgement or in its state. Without such a report in time,
    /// they become a gap. Returns whether any batch still waits.
    fn give_up_on_closed(&mut self, cx: Cx<'_, '_>) -> bool {
        let Some(causal) = &mut self.causal else { return false };
        let missing = causal.waits_for_closed();
        self.hopeless.retain(|incarnation, _| missing.iter().any(|(missing, _)| missing == incarnation));
        let told = self.voters.awaited().all(|(_, voter)| !voter.linked || voter.report.is_some());
        let mut ready = Vec::new();
        for (incarnation, count) in missing {
            let looks = self.hopeless.entry(incarnation).or_insert(0);
            *looks += u32::from(told);
            if *looks > LOOKS_BEFORE_GAP {
                let end = self.closed.get(&incarnation).copied().unwrap_or(0);
                let delivery = self.config.delivery;
                cx.publish(Gap {
                    delivery,
                    origin: incarnation,
                    from: end + 1,
                    to: count,
                    why: GapReason::NobodyHolds,
                });
                causal.close(incarnation, count, &mut ready);
            }
        }
        let waiting = causal.held_back() > 0;
        for (origin, seq) in ready {
            self.deliver(origin, seq, origin, cx);
            self.mark_changed(origin);
        }
        waiting
    }

    /// Requests missing batches of `incarnation` from a peer that stores them. Each retry uses the next peer.
    pub(super) fn pull(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if planted!(self.mutant, NoRelayNoPull) {
            return;
        }
        let room = self.config.origin_bytes_max / 2;
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        let have = origin.have();
        let holders: Vec<(usize, Incarnation)> = self
            .voters
            .holders()
            .filter(|(slot, _)| origin.acked_by(*slot) > have && origin.base_of(*slot) <= have)
            .collect();
        let asked = origin.pull.map(|pull| pull.whom);
        let after = holders.iter().position(|(_, holder)| Some(*holder) == asked).map_or(0, |at| at + 1);
        let Some((slot, whom)) = holders.get(after).or(holders.first()).copied() else { return };
        if origin.bytes > room {
            return; // memory is full; the stored batches must be delivered first
        }
        let to = origin.acked_by(slot).min(origin.first_early().map_or(u64::MAX, |early| early - 1));
        origin.pull = Some(BatchPull { whom });
        cx.send(To::Incarnation(whom), Lane::Control, &Message::Pull { origin: incarnation, from: have + 1, to });
    }

    /// Answers a pull with stored batches, up to `pull_bytes_max`.
    pub(super) fn pulled(&mut self, whom: Incarnation, incarnation: Incarnation, from: u64, to: u64, cx: Cx<'_, '_>) {
        let Some(origin) = self.origins.get(&incarnation) else {
            return self.tell_closed(whom, incarnation, cx);
        };
        let (mut upto, mut bytes) = (from.saturating_sub(1), 0);
        for (seq, held) in origin.held_from(from).take_while(|(seq, _)| *seq <= to) {
            if bytes > 0 && bytes + held.body().len() > self.config.pull_bytes_max {
                break;
            }
            bytes += held.body().len();
            upto = seq;
            let message = Message::Relay { origin: incarnation, head: held.head(seq) };
            cx.send_with(To::Incarnation(whom), Lane::Data, &message, held.body());
        }
        let base = origin.released;
        cx.send(To::Incarnation(whom), Lane::Data, &Message::Answer { origin: incarnation, base, upto });
    }

    /// Handles the end of an answer, and immediately requests the next missing batches.
    pub(super) fn answered(
        &mut self,
        from: Incarnation,
        incarnation: Incarnation,
        base: u64,
        upto: u64,
        cx: Cx<'_, '_>,
    ) {
        if let Some(slot) = self.voters.index_of(from) {
            self.released_elsewhere(slot, incarnation, base, cx);
        }
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        if origin.pull.is_none_or(|pull| pull.whom != from) {
            return;
        }
        if Broadcast::known(origin) <= origin.have() {
            origin.pull = None;
        } else if origin.have() >= upto && upto > 0 {
            origin.pull = None;
            self.pull(incarnation, cx);
        }
        self.watch_repair(cx);
    }

    /// Records that a voter has released the batches of `incarnation` up to `base`. Missing batches must
    /// come from another voter. Voters that already knew this node's incarnation still store them.
    pub(super) fn released_elsewhere(&mut self, slot: usize, incarnation: Incarnation, base: u64, cx: Cx<'_, '_>) {
        let pulls = !planted!(self.mutant, NoRelayNoPull);
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        origin.note_base(slot, base);
        if origin.untouched() || !pulls {
            self.begin_where_possible(incarnation, cx);
        } else if base > origin.have() {
            self.watch_repair(cx);
        }
    }

    /// Skips to the lowest released batch number if no connected peer can supply the next batch of `incarnation`.
    fn begin_where_possible(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        let Some(origin) = self.origins.get(&incarnation) else { return };
        let have = origin.have();
        let (mut gives, mut least) = (false, u64::MAX);
        let pulls = !planted!(self.mutant, NoRelayNoPull);
        for (slot, _) in self.voters.holders() {
            let base = origin.base_of(slot);
            gives |= pulls && base <= have && origin.acked_by(slot) > have;
            // A peer whose newer voter set lacks this node has released the batches without counting it.
            if base > have && (!self.voters.is_ahead(slot) || self.stays_until(self.voters.slots[slot].under.list)) {
                least = base.min(least);
            }
        }
        if !gives {
            self.begin_after(incarnation, least, cx);
        }
    }

    /// Reliable delivery: relays the stored batches of `incarnation` to the peers that lack them,
    /// up to `pull_bytes_max`. The peers pull the remaining batches.
    pub(super) fn relay_held(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if self.guarantee != Guarantee::Reliable || planted!(self.mutant, NoRelayNoPull) {
            return;
        }
        let Some(origin) = self.origins.get(&incarnation) else { return };
        for (slot, whom) in self.voters.linked().filter(|(_, whom)| *whom != incarnation) {
            let mut bytes = 0;
            for (seq, held) in origin.held_from(origin.acked_by(slot).saturating_add(1)) {
                bytes += held.body().len();
                if bytes > self.config.pull_bytes_max {
                    break;
                }
                let message = Message::Relay { origin: incarnation, head: held.head(seq) };
                cx.send_with(To::Incarnation(whom), Lane::Data, &message, held.body());
            }
        }
    }

    /// Reliable delivery: relays a new batch of a suspected or ended origin to the peers that
    /// have not acknowledged the batch.
    pub(super) fn relay_arrival(&self, incarnation: Incarnation, seq: u64, cx: Cx<'_, '_>) {
        if self.guarantee != Guarantee::Reliable || planted!(self.mutant, NoRelayNoPull) {
            return;
        }
        let Some(origin) = self.origins.get(&incarnation) else { return };
        let suspected = self.voters.index_of(incarnation).is_some_and(|slot| self.voters.slots[slot].suspected);
        if !suspected && origin.over.is_none() {
            return;
        }
        let Some(held) = origin.get(seq) else { return };
        for (slot, whom) in self.voters.linked().filter(|(_, whom)| *whom != incarnation) {
            if origin.acked_by(slot) < seq {
                let message = Message::Relay { origin: incarnation, head: held.head(seq) };
                cx.send_with(To::Incarnation(whom), Lane::Data, &message, held.body());
            }
        }
    }
}
