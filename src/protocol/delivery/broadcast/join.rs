//! Voters that restart: how their old acknowledgements stop counting, and how they recover.
//!
//! # The other voters
//!
//! One rule keeps majorities valid across restarts. A node that meets a voter's new incarnation announces
//! the restart to all voters *before its next acknowledgement*, on the same ordered lane. Then the node sends
//! its state to the new incarnation. So the receiver of a later acknowledgement has already discarded the
//! old incarnation's acknowledgements. Batches that were acknowledged earlier are part of the sent state.
//!
//! # The restarted voter, in uniform delivery
//!
//! An acknowledgement promises to store a batch, but a restart loses all batches. So a new incarnation
//! acknowledges and delivers only after it has *joined*. To join, it must receive the state of ceil(n/2)
//! other joined voters, and store all their unstable batches. Any majority that acknowledged a batch has
//! floor(n/2) members besides the restarted node. At least one of these members is among any ceil(n/2) of
//! the n - 1 other voters. Until it has joined, the node counts as one of the f failed nodes. The node starts
//! each origin at a batch that is still available, and skips batches that were stable before.
//!
//! Cold start: if a majority, including this node, is new *at the same moment*, the failure assumption is
//! already broken and waiting is useless. Detecting this takes two rounds, because a voter that reported
//! "new" may have joined since. The second round starts after the answers of the first round. So all voters
//! that answer "new" twice were new at the start of the second round. The first node to detect a cold start
//! informs the other new voters, because it joins and stops answering "new". The batches of surviving voters
//! are still collected, if these voters report within `cold_start_after`.
//!
//! Source: the idea of a recovering replica counting as failed until a quorum
//! has answered it is Liskov's and Cowling's (*Viewstamped Replication
//! Revisited*, 4.3).

use super::{Broadcast, Cx, Timer};
use crate::base::id::Incarnation;
use crate::component::{EndReason, Lane, To};
use crate::protocol::delivery::message::{DeliveryState, Message, StoredRange, VoterSetRef};
use crate::protocol::delivery::origin_log::OriginLog;
use crate::protocol::delivery::voters::{CONFIGURED, FormerEntry, LastState, VoterState, promised};
use crate::protocol::delivery::{GapReason, Guarantee};
use crate::protocol::membership::Joining;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Broadcast {
    /// Sends this node's stored ranges and join status to the peer `to`.
    pub(super) fn send_state(&self, to: Incarnation, round: u32, cx: Cx<'_, '_>) {
        cx.send(To::Incarnation(to), Lane::Control, &self.state(round));
    }

    fn state(&self, round: u32) -> Message {
        let named = self.voters.list.is_some();
        Message::State(DeliveryState {
            round,
            under: self.under(),
            joined: self.joining.joined_version,
            cold: if self.is_removed() { vec![self.me] } else { self.joining.together.clone() },
            incarnations: self.voters.incarnations().filter(|_| named).map(|(_, incarnation)| incarnation).collect(),
            closed: self.closed.iter().map(|(incarnation, end)| (*incarnation, *end)).collect(),
            holdings: self.origins.values().map(|origin| origin.holding(self.vouches())).collect(),
        })
    }

    pub(super) fn state_arrived(&mut self, from: Incarnation, slot: usize, state: DeliveryState, cx: Cx<'_, '_>) {
        let DeliveryState { round, under, joined, cold, incarnations, closed, holdings } = state;
        let list = under.list;
        let (holdings, unknown): (Vec<_>, Vec<_>) =
            holdings.into_iter().partition(|it| !self.voters.is_ahead(slot) || self.knows_origin(it.origin));
        let deferred = promised(unknown, joined);
        // Accept a cold start only if the peer's voter set is not older than this node's: a majority of an earlier set
        // may be a minority of the current one.
        self.joining.cold |= cold.contains(&self.me) && list >= self.voters.version;
        let has_left = cold.contains(&from);
        // A peer that has just switched sets may have dropped this node's earlier state, so send it again.
        let first = if self.voters.list.is_some() { 0 } else { CONFIGURED };
        let last = self.voters.slots[slot].last_state.as_ref().map_or(first, |report| report.list);
        if list > last && list <= self.voters.version {
            self.send_state(from, 0, cx);
        }
        for incarnation in incarnations
            .into_iter()
            .filter(|incarnation| self.voters.index_of_node(incarnation.node).is_some())
            .collect::<Vec<_>>()
        {
            self.incarnation_seen(incarnation, cx);
            self.report_unmet(incarnation, cx);
        }
        let (ahead, promises) = (list > self.voters.version, joined > 0);
        for (incarnation, end) in closed {
            self.adopt_retired(incarnation, end, cx);
            if !ahead {
                self.raise_end(incarnation, end, GapReason::BeforeThisIncarnation, cx);
            }
            self.retired_elsewhere(slot, incarnation, Some(end), cx);
        }
        for holding in &holdings {
            // Until a peer has joined, only its own broadcasts count as stored there.
            if promises || holding.origin == from {
                self.stored_elsewhere(from, slot, *holding, cx);
            }
            if let Some(origin) = self.origins.get_mut(&holding.origin).filter(|_| promises && holding.over) {
                origin.report(slot);
                self.mark_changed(holding.origin);
            }
        }
        let holdings = if self.joining.joined && !ahead && !has_left { Vec::new() } else { holdings };
        let voter = &mut self.voters.slots[slot];
        let round = voter.last_state.as_ref().map_or(0, |report| report.round).max(round);
        voter.last_state = Some(LastState { list, joined, round, has_left, holdings, deferred });
        self.mark_changed(from);
    }

    /// Records a range that the voter `slot` stores. Requests missing batches immediately,
    /// because peers send them only on request.
    fn stored_elsewhere(&mut self, from: Incarnation, slot: usize, holding: StoredRange, cx: Cx<'_, '_>) {
        let StoredRange { origin, base, have, over } = holding;
        if self.origin_log_up_to(origin, have, cx).is_none() {
            if over {
                self.send_end_if_retired(from, origin, cx);
            }
            return;
        }
        if over {
            self.learned_of_end(origin, cx);
        }
        self.ack_arrived(slot, origin, have, cx);
        // With configured voters, the origin's link may still hold its first batches for this node, and the state has
        // overtaken them on the control lane. Using `base` now would skip these batches. The answer to the pull below
        // arrives after them, and carries `base`, too.
        let may_be_queued = origin == from && self.voters.list.is_none() && self.is_older_than(origin);
        if !may_be_queued {
            self.released_elsewhere(slot, origin, base, cx);
        }
        let lacking = self.origins.get(&origin).is_some_and(|record| record.have() < have && record.pull.is_none());
        if lacking {
            self.pull(origin, cx);
            self.schedule_repair(cx);
        }
    }

    /// Skips an origin that a peer has retired, and of which this node has never heard. For a known origin, another peer
    /// may keep batches: see [`super::repair`].
    fn adopt_retired(&mut self, incarnation: Incarnation, end: u64, cx: Cx<'_, '_>) {
        let mine = incarnation.node == self.me.node && incarnation.number >= self.me.number;
        if mine || self.retired_at(incarnation).is_some() || self.origins.contains_key(&incarnation) {
            return;
        }
        if end > 0 {
            self.report_gap(incarnation, 1, end, GapReason::BeforeThisIncarnation, cx);
        }
        self.retire_at(incarnation, end, cx);
    }

    /// In causal order, raises the last batch number of a retired origin to `end`, and reports the added batches as a
    /// gap. They are skipped permanently, so the batches that depend on them no longer wait.
    pub(super) fn raise_end(&mut self, incarnation: Incarnation, end: u64, why: GapReason, cx: Cx<'_, '_>) {
        if self.causal.is_some()
            && !self.origins.contains_key(&incarnation)
            && let Some(known) = self.retired_at(incarnation).flatten().filter(|known| *known < end)
        {
            self.report_gap(incarnation, known + 1, end, why, cx);
            self.retire_at(incarnation, end, cx);
        }
    }

    /// Tells the membership whether this node still counts as failed. After a cold start it does not: no majority is
    /// left to protect, and the membership may need this node to exclude a crashed survivor for which the join waits.
    pub(super) fn announce_joining(&mut self, cx: Cx<'_, '_>) {
        let waiting = self.guarantee == Guarantee::Uniform && !self.joining.joined && !self.joining.cold;
        if std::mem::replace(&mut self.joining.announced, waiting) != waiting {
            cx.publish(Joining { delivery: self.kind, waiting });
        }
    }

    /// Joins if one of the join rules holds, or after a cold start. Also sends the rounds that detect a cold start.
    pub(super) fn join_if_ready(&mut self, cx: Cx<'_, '_>) {
        if self.joining.joined || !self.voter {
            return;
        }
        if self.joining.joined_version == 0 {
            self.forget_replaced_voters();
        }
        self.request_deferred(cx);
        if self.has_enough_old_voters() || self.has_enough_new_voters() || self.has_heard_all_members() {
            return self.join(cx);
        }
        // Only new incarnations use the cold start, because peers rely on the batches of a node that has joined before.
        // Learners do not use it either: they wait until the voters have joined.
        if self.joining.joined_version > 0 || self.voters.learns {
            return;
        }
        let reports =
            || self.voters.counted().filter_map(|(_, voter)| voter.incarnation.zip(voter.last_state.as_ref()));
        let told = reports().filter(|(_, report)| report.joined > 0);
        let (told, complete) = told.fold((0, 0), |(told, complete), (_, report)| {
            (told + 1, complete + usize::from(self.stores_all_of(report)))
        });
        let new: BTreeSet<Incarnation> =
            reports().filter(|(_, report)| report.joined == 0).map(|(incarnation, _)| incarnation).collect();
        let joining = &self.joining;
        let again = reports().filter(|(incarnation, report)| {
            report.joined == 0
                && report.list <= self.voters.version
                && joining.round > 0
                && report.round >= joining.round
                && joining.asked.contains(incarnation)
        });
        let again: Vec<Incarnation> = again.map(|(incarnation, _)| incarnation).collect();
        if !self.joining.cold && again.len() + 1 >= self.voters.majority() {
            self.joining.cold = true;
            self.joining.together = again;
        }
        if self.joining.cold {
            // Added voters can be a majority before they have joined. Then the removed voters are the survivors.
            let mut removed = self.voters.slots.iter().filter(|voter| voter.linked && voter.leaving.is_some());
            let all_reported = told + new.len() + 1 >= self.voters.configured;
            if complete < told || !removed.all(|voter| self.has_heard(voter)) {
                return; // a survivor's state is still on its way
            }
            if all_reported || self.joining.waited {
                return self.join(cx);
            }
            if !cx.has_timer(&Timer::ColdStart) {
                cx.set_timer(Timer::ColdStart, self.config.cold_start_after);
            }
        }
        let enough = new.len() + 1 >= self.voters.majority();
        if !self.joining.cold && enough && self.joining.asked != new {
            self.joining.round += 1;
            for incarnation in &new {
                cx.send(To::Incarnation(*incarnation), Lane::Control, &Message::Join { round: self.joining.round });
            }
            self.joining.asked = new;
        }
    }

    /// Join rule for a new incarnation: enough other voters have joined under this voter set,
    /// and this node stores all batches that they reported.
    fn has_enough_new_voters(&self) -> bool {
        let version = self.voters.version;
        let joined = |report: &&LastState| report.list == version && report.joined >= version;
        let reports = self.voters.counted().filter_map(|(_, voter)| voter.incarnation.and(voter.last_state.as_ref()));
        let complete = reports.filter(joined).filter(|report| self.stores_all_of(report));
        complete.count() >= self.voters.configured.div_ceil(2)
    }

    /// Join rule for a switch: enough voters of the previous set, including this node, have switched.
    /// This node must also store all batches that they reported.
    fn has_enough_old_voters(&self) -> bool {
        let Some(before) = &self.voters.before else { return false };
        let version = self.voters.version;
        let told = before.slots.iter().filter_map(|slot| self.voters.slots[*slot].last_state.as_ref());
        let told = told.filter(|report| report.has_switched(version) && report.joined >= before.version);
        let complete = told.filter(|report| self.stores_all_of(report)).count();
        complete + usize::from(before.voted) >= before.voters.div_ceil(2)
    }

    /// Returns whether so many voters of the previous set have ended, or left it without having joined, that
    /// [`Self::has_enough_old_voters`] can never hold.
    pub(super) fn lacks_old_voters(&self) -> bool {
        let Some(before) = &self.voters.before else { return false };
        let has_skipped = |it: &LastState| it.has_switched(self.voters.version) && it.joined < before.version;
        let left =
            before.slots.iter().filter(|slot| !self.voters.slots[**slot].last_state.as_ref().is_some_and(has_skipped));
        let has_ended = |voter: &VoterState| voter.incarnation.is_none() && voter.last_ended.is_some();
        let ended = before.slots.iter().filter(|slot| has_ended(&self.voters.slots[**slot])).count();
        // If half of the voters have ended, the others may lack a delivered batch.
        let spared = if 2 * ended < before.voters { ended } else { 0 };
        left.count() + usize::from(before.voted) < before.voters.div_ceil(2) + spared
    }

    /// Join rule for a node that still has its batches, but has skipped a voter set or cannot finish its switch: all
    /// members that may store a batch have switched, and this node stores all batches that they reported.
    fn has_heard_all_members(&self) -> bool {
        // A node that has joined under a set has the batches of all voters that were removed up to that set.
        let is_handed_over = |entry: FormerEntry| {
            let mut reports = self.voters.holders().filter_map(|(slot, _)| self.voters.slots[slot].last_state.as_ref());
            reports.any(|report| report.joined >= entry.until && self.stores_all_of(report))
        };
        let is_needed = |voter: &&VoterState| voter.listed || voter.leaving.is_some_and(|it| !is_handed_over(it));
        self.joining.joined_version > 0
            && !planted!(self.mutant, SkipperIsNew)
            && (self.voters.before.is_none() || self.lacks_old_voters())
            && self.voters.slots.iter().filter(is_needed).all(|voter| self.has_heard(voter))
    }

    /// Returns whether `voter` acknowledges nothing more under earlier sets, and this node stores its batches.
    fn has_heard(&self, voter: &VoterState) -> bool {
        match (voter.incarnation, &voter.last_state) {
            (Some(_), Some(report)) => {
                let has_switched = match voter.leaving {
                    None => report.list >= self.voters.version,
                    // An incarnation that has started after the removal has no entry.
                    Some(entry) if voter.announced_set.seat.is_none() => report.list >= entry.since,
                    Some(entry) => report.has_left || report.list >= entry.until,
                };
                // A node that has left a later set has passed its batches to voters that this node may not know yet.
                let is_empty = report.joined == 0 && !(report.has_left && report.list > self.voters.version);
                has_switched && (is_empty || report.joined > 0 && self.stores_all_of(report))
            }
            (Some(_), None) => false,
            (None, _) => voter.last_ended.is_some() || voter.learns,
        }
    }

    /// Stops asking the removed voters whose batches a member has taken over. Such a voter releases its batches without
    /// telling this node.
    fn forget_replaced_voters(&mut self) {
        let joined = self.voters.listed().filter_map(|(_, voter)| Some(voter.last_state.as_ref()?.joined)).max();
        for slot in 0..self.voters.slots.len() {
            if self.voters.slots[slot].leaving.take_if(|entry| Some(entry.until) <= joined).is_some() {
                self.origins.values_mut().for_each(|origin| origin.reset_voter(slot));
            }
        }
    }

    /// Requests the deferred ranges as soon as the log shows that no later voter set adds their origins.
    fn request_deferred(&mut self, cx: Cx<'_, '_>) {
        let holders = self.voters.holders().filter(|(_, holder)| self.voters.index_of(*holder).is_some());
        for (slot, from) in Vec::from_iter(holders) {
            let Some(report) = &self.voters.slots[slot].last_state else { continue };
            let is_due =
                |range: &StoredRange| self.newest_version() >= report.list && !self.is_added_later(range, report.list);
            let (due, deferred): (Vec<_>, Vec<_>) = report.deferred.iter().copied().partition(is_due);
            if let Some(report) = &mut self.voters.slots[slot].last_state {
                report.holdings.extend(&due);
                report.deferred = deferred;
            }
            due.into_iter().for_each(|range| self.stored_elsewhere(from, slot, range, cx));
        }
    }

    /// Returns the limit on the stored bytes of `origin` for its next batch. A node releases nothing before it has
    /// joined, and joins only with all batches that its peers have reported. So the limit is lifted for those batches;
    /// the peers' own limits bound their size.
    pub(super) fn room_for_next(&self, origin: Incarnation) -> u64 {
        let is_needed = || {
            let have = self.origins.get(&origin).map_or(0, OriginLog::have);
            let reports = self.voters.slots.iter().filter_map(|voter| voter.last_state.as_ref());
            reports.flat_map(|report| &report.holdings).any(|range| range.origin == origin && range.have > have)
        };
        if !self.joining.joined && is_needed() { u64::MAX } else { self.config.origin_bytes_max }
    }

    /// Returns whether this node stores all batches of `report` that it needs for its join.
    fn stores_all_of(&self, report: &LastState) -> bool {
        report.deferred.iter().all(|range| self.is_added_later(range, report.list))
            && report.holdings.iter().all(|holding| match self.origins.get(&holding.origin) {
                Some(origin) => origin.have() >= holding.have,
                None => true, // a retired origin, or a later incarnation of this node
            })
    }

    fn join(&mut self, cx: Cx<'_, '_>) {
        log::debug!("{} joined as {}", self.config.delivery, self.me);
        self.joining.joined = true;
        self.joining.joined_version = self.voters.version;
        self.joining.asked.clear();
        // A removed voter releases its batches after enough voters have sent this state.
        for voter in self.voters.slots.iter().filter(|it| it.linked && !it.listed && it.announced_set.seat.is_some()) {
            voter.incarnation.into_iter().for_each(|incarnation| self.send_state(incarnation, 0, cx));
        }
        self.voters.before = None;
        for slot in 0..self.voters.slots.len() {
            if self.voters.slots[slot].leaving.take().is_some() {
                self.reset_voter(slot, cx);
            }
        }
        for voter in &mut self.voters.slots {
            if let Some(report) = voter.last_state.as_mut().filter(|it| it.list <= self.voters.version && !it.has_left)
            {
                report.holdings = Vec::new();
            }
        }
        debug_assert!(self.guarantee == Guarantee::Uniform);
        self.send_to_voters(&self.state(0), cx);
        self.report_all(cx);
        self.mark_all_changed();
    }

    pub(super) fn voter_joined(&mut self, incarnation: Incarnation, name: Arc<str>, cx: Cx<'_, '_>) {
        if incarnation.node == self.me.node {
            return;
        }
        let slot = self.voters.place(incarnation.node);
        self.voters.slots[slot].name = name;
        self.incarnation_seen(incarnation, cx);
        if self.voters.slots[slot].incarnation != Some(incarnation) {
            return; // an even newer incarnation was announced
        }
        self.voters.slots[slot].linked = true;
        self.voters.slots[slot].first_linked.get_or_insert(incarnation.number);
        self.withdraw_stall_report(slot, cx);
        if !self.voter {
            self.sync_source_appeared(incarnation, cx);
            self.send_own_state(incarnation, cx); // has an effect only on a removed voter
        } else if self.stores_batches() && self.voters.slots[slot].listed {
            if self.guarantee == Guarantee::Uniform {
                self.send_to_voters(&Message::NodeRestarted(incarnation), cx);
            }
            self.send_own_state(incarnation, cx);
        } else if self.guarantee == Guarantee::Uniform && self.voters.list.is_some() {
            self.send_own_state(incarnation, cx); // a removed voter may still wait in an earlier switch
        }
    }

    /// Records a voter's incarnation that has connected or was announced. A newer incarnation ends the
    /// previous incarnation and invalidates its acknowledgements.
    pub(super) fn incarnation_seen(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if incarnation.node == self.me.node {
            return;
        }
        let slot = self.voters.place(incarnation.node);
        let voter = &self.voters.slots[slot];
        let newer_than = |known: Option<_>| known.is_none_or(|known| incarnation.number > known);
        if !newer_than(voter.last_ended) || !newer_than(voter.incarnation.map(|incarnation| incarnation.number)) {
            return;
        }
        let before = voter.incarnation;
        self.reset_voter(slot, cx);
        let voter = &mut self.voters.slots[slot];
        (voter.incarnation, voter.seen, voter.awaits_successor) = (Some(incarnation), true, false);
        if planted!(self.mutant, ForgetIncarnation) {
            self.mistake_for(before, incarnation);
        } else {
            self.end_incarnations_before(incarnation, cx);
        }
        self.mark_all_changed();
    }

    pub(super) fn voter_ended(&mut self, incarnation: Incarnation, why: EndReason, cx: Cx<'_, '_>) {
        let stranger = incarnation.node != self.me.node && !incarnation.node.is_client();
        let unmet = stranger && self.voters.awaits_absent() && self.voter && self.stores_batches();
        let slot =
            self.voters.index_of_node(incarnation.node).or_else(|| unmet.then(|| self.voters.place(incarnation.node)));
        let Some(slot) = slot else {
            if self.origins.contains_key(&incarnation) {
                self.end_origin(incarnation, cx); // known from others only
            }
            return;
        };
        if planted!(self.mutant, ForgetIncarnation) {
            return;
        }
        let voter = &mut self.voters.slots[slot];
        (voter.seen, voter.met) = (true, true);
        voter.last_ended = voter.last_ended.max(Some(incarnation.number));
        if voter.incarnation.is_some_and(|current| current.number <= incarnation.number) {
            self.reset_voter(slot, cx);
            self.voters.slots[slot].awaits_successor = why == EndReason::Restarted;
        }
        if !self.voter {
            self.sync_source_ended(incarnation, cx);
        } else if self.stores_batches() {
            self.end_incarnations_before(incarnation, cx);
            if self.origin_log(incarnation, cx).is_some() {
                self.end_origin(incarnation, cx);
            }
            self.mark_all_changed();
        }
    }

    /// Discards all state of the incarnation in `slot`, which has ended or is superseded.
    pub(super) fn reset_voter(&mut self, slot: usize, cx: Cx<'_, '_>) {
        self.withdraw_stall_report(slot, cx);
        let voter = &mut self.voters.slots[slot];
        voter.incarnation = None;
        voter.linked = false;
        voter.suspected = false;
        voter.last_state = None;
        voter.announced_set = VoterSetRef { list: CONFIGURED, seat: None };
        let keeps_acks = planted!(self.mutant, CountAmnesiacAcks);
        if !keeps_acks && !planted!(self.mutant, ForgetIncarnation) {
            for origin in self.origins.values_mut() {
                origin.reset_voter(slot);
            }
        }
    }

    /// Ends the origins of all earlier incarnations of the same node.
    fn end_incarnations_before(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        let before: Vec<Incarnation> = self
            .origins
            .keys()
            .filter(|origin| origin.node == incarnation.node && **origin < incarnation)
            .copied()
            .collect();
        for origin in before {
            self.end_origin(origin, cx);
        }
    }

    /// Planted bug: treats the batches of the new incarnation as those of the old one.
    fn mistake_for(&mut self, before: Option<Incarnation>, incarnation: Incarnation) {
        if let Some(before) = before {
            if let Some(mut origin) = self.origins.remove(&before) {
                origin.incarnation = incarnation;
                self.origins.insert(incarnation, origin);
            }
            self.best_effort.mistake_for(before, incarnation);
        }
    }
}
