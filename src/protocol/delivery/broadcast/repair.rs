//! Repair: pulls missing batches from other nodes. Reliable delivery also relays those of suspected or ended origins.
//!
//! An acknowledgement shows which batches its sender stores. If this node lacks one of these batches, it
//! requests the batch from that sender. The request waits for a period without progress, because
//! acknowledgements often overtake payloads. So the nodes agree even after a broken link, or an undetected
//! crash of the origin between two sends. Reliable delivery also relays on suspicion, which is faster
//! (eager-on-suspicion: Cachin, Guerraoui, Rodrigues, Algorithm 3.2).
//!
//! On a slow link, one batch can take longer than that period. So while the origin is connected and not suspected, the
//! node first sends it an empty pull. The answer travels on the data lane, behind all batches sent so far. So a batch
//! counts as lost only if it has not arrived before the answer.
//!
//! # Skipping batches that a peer has released
//!
//! A peer releases a batch once all voters that it has met store the batch. A new incarnation meets the voters one by
//! one. So one peer may release a batch that another one, and most often the origin, keeps for this node. A skipped batch
//! counts as stored, and its origin then reports it as stable. So each peer that may keep the batch must first say that it
//! lacks it ([`crate::protocol::delivery::inquiry`]), unless the origin itself has released it.
//!
//! The node waits for a silent origin until it answers or ends. Any other peer has [`absent_after`](crate::protocol::delivery::Config::absent_after)
//! to answer, because a crashed peer might never be excluded if the voters lack a majority. Until this node has joined, that
//! limit also holds for the origin, because the exclusion of a crashed origin may need this node.
//!
//! A restarted origin cannot tell a paused voter from one that has not started, and releases its first batches without
//! it. But the other voters keep them for that voter, and so does the origin's link. So a node that is older than the
//! origin does not take the origin's release as proof.

use super::{Broadcast, Cx, Timer};
use crate::base::id::Incarnation;
use crate::component::{Lane, To};
use crate::protocol::delivery::inquiry::{Hole, Inquiry};
use crate::protocol::delivery::message::Message;
use crate::protocol::delivery::origin_log::{BatchPull, OriginLog, PullMarker};
use crate::protocol::delivery::voters::VoterState;
use crate::protocol::delivery::{GapReason, Guarantee};
use crate::protocol::ordering::causal::{Causal, Waiting};

/// Number of repair rounds without progress for which this node waits for a connected, unsuspected voter to answer a
/// pull.
const PATIENCE_ROUNDS: u8 = 20;

impl Broadcast {
    /// Schedules a repair round, because batches are missing on this node.
    pub(super) fn schedule_repair(&mut self, cx: Cx<'_, '_>) {
        if !self.is_repair_scheduled && !planted!(self.mutant, NoRelayNoPull) {
            self.is_repair_scheduled = true;
            cx.set_timer(Timer::Repair, self.config.pull_after);
            for origin in self.origins.values_mut() {
                origin.seen_have = origin.have();
            }
        }
    }

    /// Runs a repair round: for each origin without progress since the timer was set, pulls from a voter that stores its batches.
    pub(super) fn repair(&mut self, cx: Cx<'_, '_>) {
        self.is_repair_scheduled = false;
        if !self.voter {
            return;
        }
        let incarnations: Vec<Incarnation> = self.origins.keys().copied().collect();
        let (mut lacking, mut holes) = (false, Vec::new());
        for incarnation in incarnations {
            let Some(origin) = self.origins.get_mut(&incarnation) else { continue };
            if Broadcast::highest_known(origin) <= origin.have() {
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
            self.schedule_repair(cx);
        }
    }

    /// Returns whether the missing batches of `incarnation` may still be on their way over a slow link. If no pull is
    /// open, sends the empty pull whose answer will show that.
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
        let (have, known) = (origin.have(), Broadcast::highest_known(origin));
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
            if was_me || self.voters.has_ended(cause) || self.voters.is_removed(cause) || self.precedes_listed(cause) {
                self.origin_log(cause, cx);
            } else {
                strangers.push(cause);
            }
        }
        // This node has never met the nodes of these causes, so it cannot tell that they have ended. A fresh state from
        // the voters lists their ends.
        let asked_voters = self.voters.asked_voters();
        if strangers.is_empty() {
            self.unmet_causes = Inquiry::default();
        } else if self.unmet_causes.round_for(&strangers, &asked_voters).is_none() {
            self.unmet_causes = Inquiry::new(self.ask_for_states(cx), strangers, asked_voters);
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
        let asked_voters = self.voters.asked_voters();
        match self.lost_causes.round_for(&waiting, &asked_voters) {
            Some(round) if self.voters.have_all_answered(round) => {
                waiting.into_iter().for_each(|waiting| self.cause_is_lost(waiting, cx));
            }
            Some(_) => {}
            None => self.lost_causes = Inquiry::new(self.ask_for_states(cx), waiting, asked_voters),
        }
    }

    /// Asks the voters which of the `OldCauses` they have retired. Broadcasts stop naming those that all have retired.
    fn ask_about_old_causes(&mut self, cx: Cx<'_, '_>) {
        if self.old_causes.len() == 0 || !self.joining.joined {
            return;
        }
        let asked_voters = self.voters.asked_voters();
        match self.old_causes.round(&asked_voters) {
            Some(round) if self.voters.have_all_answered(round) => {
                if self.voters.are_all_running() || planted!(self.mutant, AbsentHoldsNothing) {
                    self.old_causes.all_answered();
                } else {
                    self.old_causes.most_answered();
                }
            }
            Some(_) => {}
            None => {
                let round = self.ask_for_states(cx);
                self.old_causes.asked(round, asked_voters);
            }
        }
    }

    /// Delivers the batches that wait only for a floor (see `OldCauses`). This node's later broadcasts depend on these
    /// batches, so they must name that floor, too.
    fn pass_floors(&mut self, cx: Cx<'_, '_>) {
        let (Some(causal), mut ready) = (&mut self.causal, Vec::new()) else { return };
        for floor in causal.awaited_floors() {
            let mut below = self.origins.range(Incarnation::new(floor.node, 0)..=floor).map(|(_, origin)| origin);
            if below.all(|origin| {
                origin.delivered >= Broadcast::highest_known(origin) || causal.has_passed(origin.incarnation)
            }) {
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
    fn ask_for_states(&mut self, cx: Cx<'_, '_>) -> u32 {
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
            // The sender is running, and has itself skipped the lost cause, as in the branch below. All its further
            // broadcasts name that cause. So this node skips the cause too, and delivers the sender's batches.
            if self.older_ends.get(cause).is_none() {
                self.closed.entry(cause).or_insert(0);
            }
            self.raise_end(cause, count, GapReason::NobodyHolds, cx);
        } else if record.ended.is_some() && last > record.delivered {
            // Uniform delivery has lost its majority, and with it the cause.
            let (from, mut ready) = (record.delivered + 1, Vec::new());
            record.deliver_through(last);
            causal.skip(origin, last, &mut ready);
            self.report_gap(origin, from, last, GapReason::NobodyHolds, cx);
            self.observer_streams.skip(origin, last);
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
            return self.show_progress_while_full(incarnation, cx); // the stored batches must be released first
        }
        let to = origin.acked_by(slot).min(origin.first_early().map_or(u64::MAX, |early| early - 1));
        origin.pull = Some(BatchPull { whom, patience: PATIENCE_ROUNDS, marker: None });
        cx.send(To::Incarnation(whom), Lane::Control, &Message::Pull { origin: incarnation, from: have + 1, to });
    }

    /// Answers a pull with stored batches, up to `pull_bytes_max`.
    pub(super) fn answer_pull(
        &mut self,
        whom: Incarnation,
        incarnation: Incarnation,
        from: u64,
        to: u64,
        cx: Cx<'_, '_>,
    ) {
        let Some(origin) = self.origins.get(&incarnation) else {
            return self.send_end_if_retired(whom, incarnation, cx);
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
    pub(super) fn pull_answered(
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
        if pull.marker.map_or(Broadcast::highest_known(origin), |marker| marker.known) <= origin.have() {
            origin.pull = None;
        } else if pull.marker.is_none() && origin.have() >= upto && upto > 0 {
            origin.pull = None;
            self.pull(incarnation, cx);
        } else {
            // The next round asks the next holder.
            origin.pull = Some(BatchPull { patience: 0, ..pull });
        }
        self.schedule_repair(cx);
    }

    /// Reliable delivery: relays the stored batches of `incarnation` to the peers that lack them,
    /// up to `pull_bytes_max`. The peers pull the remaining batches.
    pub(super) fn relay_stored(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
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
        if !suspected && origin.ended.is_none() {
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

    /// Returns whether this node was already running before `origin` started: it has joined, and was connected to an
    /// earlier incarnation of the same node.
    pub(super) fn is_older_than(&self, origin: Incarnation) -> bool {
        let first = self.voters.index_of_node(origin.node).and_then(|slot| self.voters.slots[slot].first_linked);
        self.joining.joined
            && first.is_some_and(|first| first < origin.number)
            && !planted!(self.mutant, TrustsRestartedOrigin)
    }

    /// Records that a voter has released the batches of `incarnation` up to `base`.
    pub(super) fn released_elsewhere(&mut self, slot: usize, incarnation: Incarnation, base: u64, cx: Cx<'_, '_>) {
        let pulls = !planted!(self.mutant, NoRelayNoPull);
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        origin.note_base(slot, base);
        let waits = match origin.untouched() || !pulls {
            true => self.skip_if_proven(incarnation, cx).is_some(),
            false => base > origin.have(),
        };
        if waits {
            self.schedule_repair(cx);
        }
    }

    /// Skips the next batches of `incarnation` if no peer can supply them. If a peer may still have them and has not
    /// answered yet, skips nothing, and returns the hole to ask about.
    fn skip_if_proven(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) -> Option<Hole> {
        let origin = self.origins.get(&incarnation)?;
        let base = self.base_beyond_reach(origin)?;
        let hole = Hole { origin: incarnation, after: origin.have() };
        let round = self.holes.round_for(&[hole], &self.voters.asked_voters());
        let is_released = self.voters.index_of(incarnation).is_some_and(|slot| origin.base_of(slot) > hole.after)
            && !self.is_older_than(incarnation);
        let is_open = |(slot, voter): (usize, &VoterState)| {
            let has_answered =
                voter.last_state.as_ref().zip(round).is_some_and(|(report, round)| report.round >= round);
            let is_awaited_for_good = self.joining.joined && voter.incarnation == Some(incarnation);
            let is_overdue = round.is_some() && self.holes.is_overdue() && !is_awaited_for_good;
            let may_keep = voter.listed && self.may_keep(voter, incarnation) && !has_answered;
            origin.base_of(slot) <= hole.after && (may_keep && !is_released || can_supply(origin, slot)) && !is_overdue
        };
        let hurries = planted!(self.mutant, SkipsInSilence);
        let peers = || self.voters.holders().map(|(slot, _)| (slot, &self.voters.slots[slot]));
        if !hurries && !planted!(self.mutant, NoRelayNoPull) && peers().any(is_open) {
            return Some(hole);
        }
        self.begin_after(incarnation, base, cx);
        None
    }

    /// Asks the voters for their states, unless the same voters were already asked about these `holes`.
    fn ask_about_holes(&mut self, holes: Vec<Hole>, cx: Cx<'_, '_>) {
        let asked_voters = self.voters.asked_voters();
        if holes.is_empty() {
            self.holes = Inquiry::default();
        } else if self.holes.round_for(&holes, &asked_voters).is_none() {
            let round = self.ask_for_states(cx);
            // A voter that keeps restarting must not prolong the wait for another one.
            if self.holes.is_about(&holes) {
                return self.holes.repeat(round, asked_voters);
            }
            self.holes = Inquiry::new(round, holes, asked_voters);
            cx.set_timer(Timer::Answers, self.config.absent_after);
        }
    }

    /// Returns the batch number up to which this node may have to skip: the lowest number beyond its own prefix up to
    /// which a peer has released. Returns `None` if an unsuspected peer is known to store the next batch.
    fn base_beyond_reach(&self, origin: &OriginLog) -> Option<u64> {
        let have = origin.have();
        let slots = || self.voters.holders().map(|(slot, _)| slot);
        if slots().any(|slot| can_supply(origin, slot) && !self.voters.slots[slot].suspected)
            && !planted!(self.mutant, NoRelayNoPull)
        {
            return None;
        }
        // A peer whose newer voter set lacks this node has released the batches without counting it.
        let counts = |slot: &usize| {
            !self.voters.is_ahead(*slot) || self.stays_until(self.voters.slots[*slot].announced_set.list)
        };
        slots().filter(counts).map(|slot| origin.base_of(slot)).filter(|base| *base > have).min()
    }

    /// Returns whether `voter` may keep batches of `origin` for this node. Voters of another set drop this node's questions.
    fn may_keep(&self, voter: &VoterState, origin: Incarnation) -> bool {
        // A node in a switch cannot help to exclude a voter, so the wait for a crashed one could stop the whole cluster.
        let switches = !self.joining.joined && self.joining.joined_version > 0;
        voter.linked
            && !(switches && voter.suspected)
            && match &voter.last_state {
                Some(report) => !report.has_left && self.shares_set(voter, report.list),
                None if voter.incarnation != Some(origin) => false,
                None => voter.announced_set.seat.is_none() || self.shares_set(voter, voter.announced_set.list),
            }
    }
}

/// Returns whether the voter `slot` is known to store the next batch of `origin`.
fn can_supply(origin: &OriginLog, slot: usize) -> bool {
    origin.base_of(slot) <= origin.have() && origin.acked_by(slot) > origin.have()
}
