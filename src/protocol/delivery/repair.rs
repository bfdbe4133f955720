//! Repair: pulls missing batches from other nodes, and relays the batches of suspected or ended origins.
//!
//! An acknowledgement shows which batches its sender stores. If this node lacks one of these batches, it
//! requests the batch from that sender. The request waits for a period without progress, because
//! acknowledgements often overtake payloads. So the nodes agree even after a broken link, or an undetected
//! crash of the origin between two sends. Reliable delivery also relays on suspicion, which is faster
//! (eager-on-suspicion: Cachin, Guerraoui, Rodrigues, Algorithm 3.2).
//!
//! On a thin link, one batch can take longer than that period. So while the origin seems well, the node first sends it an
//! empty pull. The answer follows all batches on their lane, and only a batch that has not come before it is lost.

use super::broadcast::{Broadcast, Cx, Timer};
use super::inquiry::Inquiry;
use super::message::Message;
use super::origin_log::{BatchPull, PullMarker};
use super::{GapReason, Guarantee};
use crate::base::id::Incarnation;
use crate::component::{Lane, To};
use crate::protocol::ordering::causal::{Causal, Waiting};

/// Repair rounds without progress in which a voter that seems well may answer a pull.
const PATIENCE_ROUNDS: u8 = 20;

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
        let (mut lacking, mut holes) = (false, Vec::new());
        for incarnation in incarnations {
            let Some(origin) = self.origins.get_mut(&incarnation) else { continue };
            if Broadcast::known(origin) <= origin.have() {
                origin.pull = None;
                continue;
            }
            lacking = true;
            if origin.have() == origin.seen_have {
                holes.extend(self.skip_if_proven(incarnation, cx));
                if !self.awaits_link(incarnation, cx) {
                    self.pull(incarnation, cx);
                }
            } else if let Some(pull) = origin.pull.as_mut().filter(|pull| pull.patience > 0) {
                pull.patience = PATIENCE_ROUNDS;
            }
        }
        self.ask_about_holes(holes, cx);
        self.ask_for_unreported_causes(cx);
        self.ask_for_retired_causes(cx);
        self.ask_about_old_causes(cx);
        self.pass_floors(cx);
        if lacking || self.old_causes.len() > 0 || self.causal.as_ref().is_some_and(|causal| causal.held_back() > 0) {
            self.watch_repair(cx);
        }
    }

    /// Returns whether the missing batches of `incarnation` may still be on a slow link. Begins to find that out.
    fn awaits_link(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) -> bool {
        let Some(origin) = self.origins.get_mut(&incarnation) else { return false };
        let whom = origin.pull.map_or(incarnation, |pull| pull.whom);
        let is_trusted = self.voters.holders().any(|(slot, it)| it == whom && !self.voters.slots[slot].suspected);
        if !is_trusted || !cx.members().current(whom).is_some_and(|peer| peer.connected) {
            return false;
        }
        if let Some(pull) = &mut origin.pull {
            pull.patience = pull.patience.saturating_sub(1);
            return pull.patience > 0;
        }
        let (have, known) = (origin.have(), Broadcast::known(origin));
        origin.pull = Some(BatchPull { whom, patience: PATIENCE_ROUNDS, marker: Some(PullMarker { have, known }) });
        cx.send(To::Incarnation(whom), Lane::Control, &Message::Pull { origin: incarnation, from: have + 1, to: have });
        true
    }

    /// Handles batches that depend on an ended origin that no peer has mentioned. A peer may learn of a retired origin
    /// after it has sent its state, and does not pass that on. Ending the origin here sends a report, which each voter
    /// answers with the batches that it stores, or with the origin's end.
    fn ask_for_unreported_causes(&mut self, cx: Cx<'_, '_>) {
        let mut strangers = Vec::new();
        for cause in self.causal.as_ref().map(Causal::unknown_causes).unwrap_or_default() {
            let was_me = cause.node == self.me.node && cause < self.me;
            if was_me || self.voters.over(cause) || self.voters.is_removed(cause) || self.precedes_listed(cause) {
                self.record(cause, cx);
            } else {
                strangers.push(cause);
            }
        }
        // This node has never met their node, so it cannot tell that they have ended. A new state lists their ends.
        let audience = self.voters.audience();
        if strangers.is_empty() {
            self.unmet_causes = Inquiry::default();
        } else if self.unmet_causes.round_for(&strangers, &audience).is_none() {
            self.unmet_causes = Inquiry::new(self.ask_for_states(cx), strangers, audience);
        }
    }

    /// Handles batches that depend on batches beyond the known end of a retired origin. The state of a voter that has
    /// those batches reopens the origin, or raises its end.
    fn ask_for_retired_causes(&mut self, cx: Cx<'_, '_>) {
        let waiting = self.causal.as_ref().map(Causal::waits_for_closed).unwrap_or_default();
        if waiting.is_empty() || !self.joining.joined {
            self.lost_causes = Inquiry::default();
            return;
        }
        let audience = self.voters.audience();
        match self.lost_causes.round_for(&waiting, &audience) {
            Some(round) if self.voters.have_answered(round) => {
                waiting.into_iter().for_each(|waiting| self.cause_is_lost(waiting, cx));
            }
            Some(_) => {}
            None => self.lost_causes = Inquiry::new(self.ask_for_states(cx), waiting, audience),
        }
    }

    /// Finds out which [old causes](super::old_causes) all voters have retired.
    fn ask_about_old_causes(&mut self, cx: Cx<'_, '_>) {
        if self.old_causes.len() == 0 || !self.joining.joined {
            return;
        }
        let audience = self.voters.audience();
        match self.old_causes.round(&audience) {
            Some(round) if self.voters.have_answered(round) => {
                if self.voters.are_all_running() || planted!(self.mutant, AbsentHoldsNothing) {
                    self.old_causes.all_answered();
                } else {
                    self.old_causes.most_answered();
                }
            }
            Some(_) => {}
            None => {
                let round = self.ask_for_states(cx);
                self.old_causes.asked(round, audience);
            }
        }
    }

    /// Delivers the batches that wait only for a floor. This node's broadcasts follow them, and so name that floor, too.
    fn pass_floors(&mut self, cx: Cx<'_, '_>) {
        let (Some(causal), mut ready) = (&mut self.causal, Vec::new()) else { return };
        for floor in causal.awaited_floors() {
            let mut below = self.origins.range(Incarnation::new(floor.node, 0)..=floor).map(|(_, origin)| origin);
            if below.all(|origin| origin.delivered >= Broadcast::known(origin) || causal.has_passed(origin.incarnation))
            {
                causal.pass(floor, &mut ready);
                self.old_causes.keep_floor(floor);
            }
        }
        for (origin, seq) in ready {
            self.deliver(origin, seq, origin, cx);
            self.mark_changed(origin);
        }
    }

    /// Asks all connected voters for their state, and returns the number of that round.
    pub(super) fn ask_for_states(&mut self, cx: Cx<'_, '_>) -> u32 {
        let round = self.joining.next_round();
        for (_, voter) in self.voters.linked() {
            cx.send(To::Incarnation(voter), Lane::Control, &Message::Join { round });
        }
        round
    }

    /// Decides about the batches of one origin that wait for a cause that no voter has.
    fn cause_is_lost(&mut self, Waiting { origin, cause, count }: Waiting, cx: Cx<'_, '_>) {
        let (vouches, has_answered) = (self.vouches(), self.voters.linked().any(|(_, voter)| voter == origin));
        let (Some(record), Some(causal)) = (self.origins.get_mut(&origin), &mut self.causal) else { return };
        if causal.missing_dependency(origin) != Some((cause, count)) {
            return; // the decision about another origin has released them
        }
        let last = record.vouched_by_any(vouches).min(record.offered);
        if has_answered || planted!(self.mutant, LostCauseSkipped) {
            // The sender runs, and has itself gone on without the cause, as the next case does. All its further broadcasts
            // name that cause.
            if self.older_ends.get(cause).is_none() {
                self.closed.entry(cause).or_insert(0);
            }
            self.raise_end(cause, count, GapReason::NobodyHolds, cx);
        } else if record.over.is_some() && last > record.delivered {
            // Uniform delivery has lost its majority, and with it the cause.
            let (from, mut ready) = (record.delivered + 1, Vec::new());
            record.deliver_through(last);
            causal.skip(origin, last, &mut ready);
            self.gap(origin, from, last, GapReason::NobodyHolds, cx);
            self.feeds.skip(origin, last);
            ready.into_iter().for_each(|(other, seq)| self.deliver(other, seq, origin, cx));
            self.mark_changed(origin);
        }
    }

    /// Requests missing batches of `incarnation` from a peer that stores them. Each retry uses the next peer.
    pub(super) fn pull(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if planted!(self.mutant, NoRelayNoPull) {
            return;
        }
        let room = self.room_for_next(incarnation) / 2;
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
            return self.excuse_lack_of_room(incarnation, cx); // the stored batches must be released first
        }
        let to = origin.acked_by(slot).min(origin.first_early().map_or(u64::MAX, |early| early - 1));
        origin.pull = Some(BatchPull { whom, patience: PATIENCE_ROUNDS, marker: None });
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
        let answers = |pull: &BatchPull| pull.whom == from && pull.marker.is_none_or(|marker| marker.have == upto);
        let Some(pull) = origin.pull.filter(answers) else { return };
        if pull.marker.map_or(Broadcast::known(origin), |marker| marker.known) <= origin.have() {
            origin.pull = None;
        } else if pull.marker.is_none() && origin.have() >= upto && upto > 0 {
            origin.pull = None;
            self.pull(incarnation, cx);
        } else {
            // The next round asks the next holder.
            origin.pull = Some(BatchPull { patience: 0, ..pull });
        }
        self.watch_repair(cx);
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
