//! Switches between voter sets. Each change is an entry of the replicated log.
//!
//! Nodes apply the entry at different times. So two sets are in use at once, and their
//! majorities may not overlap. These rules make the switch safe:
//!
//! 1. *A node announces its switch* ([`Message::Moved`]) on each lane before any other message.
//!    Its later acknowledgements do not count for earlier sets. So a batch delivered under a set was
//!    acknowledged by a majority of that set, before these voters switched to a later set.
//! 2. *A node that switches first collects state from the old set.* The node pauses acknowledgements and
//!    deliveries until ceil(n/2) of the *n* old voters, itself included, have switched and sent their state.
//!    The node must also store all batches that they reported. These voters overlap with every majority
//!    of the old set. A majority of the old set must stay up until then.
//! 3. *Every other node counts as new*, and joins through the nodes that have switched ([`super::join`]).
//!    This applies to added nodes, restarted nodes, and nodes that skipped a set. A node skips a set
//!    if a snapshot replaced the log entry, or if the other voters have already joined a later set.
//! 4. *A node that has skipped a set still has its batches.* The log may change the voters faster than they join, and
//!    then too few are left for the rules 2 and 3. So such a node also joins once all running members have switched,
//!    and it stores what they report. A node whose switch can no longer end skips to the newest set, and does the same.
//! 5. *Removed voters count as members* for rule 4 and for a cold start, until a node has joined without them. So in
//!    uniform delivery, all connected nodes exchange their states, also those outside of the set.
//!
//! By induction, every node that has joined under a set has the batches delivered under earlier sets.
//! Within a set, the usual majority argument applies. Joint majorities of two sets are unnecessary,
//! because delivery pauses during a switch.
//!
//! Learners are in the sets, and switch by the same rules. Only the counts leave them out: a learner needs the state
//! of ceil(n/2) voters, and its own state helps nobody. Gaining or losing a vote is a switch in which the node keeps
//! its entry, so its broadcasts go on.
//!
//! A removed node is treated as an ended origin. Rule 2 may need its state, so it keeps its batches until a
//! majority of the new set has joined. If it stops earlier, it counts as failed. A node that is added again
//! gets a new voter entry, and restarts if its incarnation has used the old entry. After a start, a node waits
//! for a voter set from its log, because only the log remembers the last set.
//!
//! ```text
//!   alpha, beta, gamma  --log: delta votes-->  alpha, beta, gamma, delta
//!   alpha: Moved, State -> all     beta: Moved, State -> all     two of three: both join
//!   delta: joins after two of the three others have joined under the new set and sent their state
//! ```
//!
//! Source: Lamport, Malkhi and Zhou (*Reconfiguring a State Machine*, SIGACT News 2010, section 3).
//! There, a configuration takes over by reading a quorum of its predecessor. Here, the state consists
//! only of the unstable batches.

use super::{Broadcast, Cx};
use crate::base::error::Fault;
use crate::base::id::{Incarnation, NodeId};
use crate::component::{FailureReason, Lane, Target, To};
use crate::protocol::delivery::Guarantee;
use crate::protocol::delivery::message::{Message, StoredRange, VoterSetRef};
use crate::protocol::delivery::voters::{FormerEntry, PreviousVoters, VoterState};
use crate::protocol::membership::MemberSet;

/// Maximum number of pending voter sets. Above this limit, the node skips them and joins like a new node.
const PENDING_MAX: usize = 64;

impl Broadcast {
    /// Returns whether this node still waits for the log's first voter set.
    pub(super) fn awaits_voter_set(&self) -> bool {
        self.voters.version == 0
    }

    /// Returns whether this incarnation has had a voter entry, and has lost it.
    pub(super) fn is_removed(&self) -> bool {
        !self.voter && self.voter_sets.seat.is_some()
    }

    /// Returns whether this node sends its state although it is not in the voter set. It may have been a voter, perhaps
    /// in an earlier incarnation. A voter that still uses an older set then waits for this node's batches, or for a
    /// state that shows that they are gone.
    pub(super) fn answers_from_outside(&self) -> bool {
        !self.voter && self.guarantee == Guarantee::Uniform && self.voters.list.is_some()
    }

    /// Returns the destinations that reach all other voters: `To::All` for configured voters, otherwise
    /// each connected voter. The remaining voters receive the state when they connect.
    pub(super) fn all(&self) -> impl Iterator<Item = To> {
        let named = self.voters.list.is_some();
        let each = self.voters.linked().filter(move |_| named).map(|(_, incarnation)| To::Incarnation(incarnation));
        (!named).then_some(To::All).into_iter().chain(each)
    }

    /// Sends a batch or an acknowledgement to all other voters, and returns its bytes on each link.
    ///
    /// The links queue these messages for a configured voter that has never connected, but only up to
    /// `origin_bytes_max`, because the voter may stay away. Other messages have no such limit: they come only with
    /// restarts and pauses, and a late voter needs them all.
    pub(super) fn send_to_all(&mut self, lane: Lane, message: &Message, body: &[u8], cx: Cx<'_, '_>) -> u64 {
        let mut bytes = 0;
        let lacks_voter = self.voters.linked().count() + 1 < self.voters.configured;
        if lacks_voter && *self.bytes_for_absent >= self.config.origin_bytes_max {
            self.voters.linked().for_each(|(_, to)| bytes = cx.send_with(To::Incarnation(to), lane, message, body));
        } else {
            self.all().for_each(|to| bytes = cx.send_with(to, lane, message, body));
            *self.bytes_for_absent += if lacks_voter { bytes } else { 0 };
        }
        bytes
    }

    /// Sends a control message to all other voters.
    pub(super) fn send_to_voters(&self, message: &Message, cx: Cx<'_, '_>) {
        for to in self.all() {
            cx.send(to, Lane::Control, message);
        }
    }

    /// Returns the version of the last voter set that the log has provided.
    pub(super) fn newest_version(&self) -> u64 {
        self.voter_sets.pending.back().map_or(self.voters.version, |list| list.version)
    }

    /// Returns whether a pending set up to `version` adds the origin of `range`. An ended origin may have had an
    /// earlier entry of the same node, so it never counts.
    pub(super) fn is_added_later(&self, range: &StoredRange, version: u64) -> bool {
        let mut seats = self.voter_sets.pending.iter().filter_map(|list| list.seat(range.origin.node));
        !range.over && seats.any(|seat| self.voters.version < seat.since && seat.since <= version)
    }

    /// Queues a voter set from the log.
    pub(super) fn voter_set_received(&mut self, list: &MemberSet) {
        if self.config.voters_from_log && list.version > self.newest_version() {
            if self.voter_sets.pending.len() == PENDING_MAX {
                self.voter_sets.pending.clear();
            }
            self.voter_sets.pending.push_back(list.clone());
        }
    }

    /// Stops voting because this node was removed from the log. Its replica may halt before it applies the voter set
    /// that lacks it, while the other voters wait for this node to leave the old set.
    pub(super) fn removed_from_log(&mut self, cx: Cx<'_, '_>) {
        if self.voter && self.voter_sets.pending.back().is_none_or(|list| list.seat(self.me.node).is_some()) {
            self.voter_sets.pending.clear();
            self.stop_voting();
            (self.voter, self.voters.before) = (false, None);
            self.joining.reset(self.voter_sets.leaving);
            self.begin_in_voter_set(cx);
            self.announce_voter_set(cx);
        }
    }

    /// Installs the pending voter sets in order. Each switch waits until this node has joined under the previous set.
    pub(super) fn install_pending_voter_sets(&mut self, cx: Cx<'_, '_>) -> Result<(), Fault> {
        while let Some((list, step)) = self.next_voter_set() {
            self.install_voter_set(list, step, cx)?;
            self.broadcast_requested(cx); // requests that waited for the first set
            self.join_if_ready(cx);
        }
        Ok(())
    }

    /// Returns the next set to install, and whether it directly follows a set under which this node has joined.
    fn next_voter_set(&mut self) -> Option<(MemberSet, bool)> {
        let newest = self.voter_sets.pending.back()?;
        let follows = self.voter_sets.pending.front().is_some_and(|next| next.previous == self.voters.version);
        let may_join = self.joining.joined || self.voters.before.is_some() && !self.lacks_old_voters();
        let goes_on = self.voter && self.joining.joined_version > 0 && follows && may_join;
        if goes_on && !self.is_overtaken_by(newest) {
            return self.joining.joined.then(|| self.voter_sets.pending.pop_front()).flatten().map(|list| (list, true));
        }
        let newest = self.voter_sets.pending.pop_back();
        self.voter_sets.pending.clear();
        newest.map(|list| (list, false))
    }

    /// Returns whether enough voters have joined under `list` for this node to join there as a new node.
    /// This is necessary because the voters of an intermediate set may be gone.
    fn is_overtaken_by(&self, list: &MemberSet) -> bool {
        let there = |voter: &&VoterState| {
            voter.last_state.as_ref().is_some_and(|report| report.joined >= list.version) && list.votes(voter.node)
        };
        let joined = self.voters.slots.iter().filter(there).count();
        !self.joining.joined && joined >= list.voters().count().div_ceil(2)
    }

    /// Returns whether the pending sets show that this node keeps its entry up to the set `version`.
    pub(super) fn stays_until(&self, version: u64) -> bool {
        let has_entry =
            |list: &MemberSet| list.seat(self.me.node).is_some_and(|it| Some(it.since) == self.voter_sets.seat);
        self.voter_sets.pending.iter().any(|list| list.version >= version && has_entry(list))
            && !planted!(self.mutant, AwaitsReleased)
    }

    /// Returns whether the set `version`, which `voter` uses, may list both that voter and this node.
    pub(super) fn shares_set(&self, voter: &VoterState, version: u64) -> bool {
        let Some(seat) = self.voter_sets.seat else { return true };
        let lists_both = |list: &MemberSet| {
            let since = |node: NodeId| list.seat(node).map(|it| it.since);
            since(self.me.node) == Some(seat) && since(voter.node) == voter.announced_set.seat
        };
        let later =
            self.voter_sets.pending.iter().find(|list| self.voters.version < version && version <= list.version);
        seat <= version && voter.announced_set.seat.is_some() && later.is_none_or(lists_both)
    }

    /// Makes `list` the current voter set. `step` is true if this node had joined under the preceding set.
    fn install_voter_set(&mut self, list: MemberSet, step: bool, cx: Cx<'_, '_>) -> Result<(), Fault> {
        let seat = list.seat(self.me.node).map(|seat| seat.since);
        if self.voter_sets.seat.is_some() && seat.is_some() && (seat != self.voter_sets.seat || self.is_removed()) {
            let why = "this node was removed from the voters and added again, so it restarts";
            return Err(Fault::Excluded(why.into()));
        }
        log::info!(
                target: "nodewright::delivery",
                "{}: switched to {} voters (voter set {})",
                self.config.delivery,
                list.voters().count(),
        list.version
        );
        self.voters.before = (step && self.guarantee == Guarantee::Uniform).then(|| PreviousVoters {
            version: self.voters.version,
            slots: self.voters.counted().map(|(slot, _)| slot).collect(),
            voters: self.voters.configured,
            voted: !self.voters.learns,
        });
        let keeps_batches = step
            || self.voter && seat.is_some() && self.joining.joined_version > 0 && !planted!(self.mutant, SkipperIsNew);
        let removed = self.update_voter_table(&list, step || self.voter && seat.is_some(), cx);
        (self.voters.version, self.voters.configured) = (list.version, list.voters().count());
        self.voters.learns = list.learners.contains(&self.me.node);
        if seat.is_some() {
            self.best_effort.wait_only_for(|node| list.seat(node).is_some(), &mut self.receipts);
        }
        self.voters.list = Some(list);
        self.voter_sets.seat = self.voter_sets.seat.or(seat);
        if seat.is_none() {
            self.stop_voting();
        }
        self.voter = seat.is_some();
        self.joining.reset(keeps_batches || self.voter_sets.leaving);
        self.begin_in_voter_set(cx);
        self.announce_voter_set(cx);
        self.end_origins(removed, cx);
        self.mark_all_changed();
        Ok(())
    }

    /// Updates the voter table to `list` and returns the removed incarnations. With `takes_over`, in uniform delivery,
    /// this node can still request batches from removed voters until it has joined under the new set.
    fn update_voter_table(&mut self, list: &MemberSet, takes_over: bool, cx: Cx<'_, '_>) -> Vec<Incarnation> {
        let (me, asks) = (self.me.node, takes_over && self.guarantee == Guarantee::Uniform);
        let mut removed = Vec::new();
        for slot in 0..self.voters.slots.len() {
            let voter = &self.voters.slots[slot];
            let since = list.seat(voter.node).map(|seat| seat.since);
            // A voter that an earlier set has removed is still needed if this node has not joined since then.
            let entry = voter.since.map(|since| FormerEntry { since, until: list.version }).or(voter.leaving);
            let leaving = entry.filter(|_| asks && since.is_none());
            let spoke = voter.listed && voter.since != since && voter.announced_set.seat == voter.since;
            let over = voter.incarnation.filter(|_| spoke);
            removed.extend(over);
            if leaving.is_none() && (voter.leaving.is_some() || voter.listed && voter.since != since) {
                self.reset_voter(slot, cx);
            }
            let voter = &mut self.voters.slots[slot];
            voter.removed = voter.removed.max(over.map(|incarnation| incarnation.number));
            if !voter.listed && leaving.is_none() {
                voter.last_state = None; // reports from outside the set lack the stored ranges
            }
            (voter.listed, voter.since, voter.leaving) = (since.is_some(), since, leaving);
        }
        for seat in list.seats.iter().filter(|seat| seat.node != me) {
            let slot = self.voters.place(seat.node);
            let voter = &mut self.voters.slots[slot];
            let learned = std::mem::replace(&mut voter.learns, !list.votes(seat.node));
            (voter.listed, voter.since) = (true, Some(seat.since));
            // A member that this node has not met restarts the wait for absent voters. Dead learners stay in the sets,
            // so a learner of an earlier set must not restart that wait at each change.
            let is_known = if voter.learns { voter.met || learned && seat.since < list.version } else { voter.seen };
            self.voters.absent_given_up &= is_known;
        }
        removed
    }

    /// Registers all connected members under the new set. Then announces the switch and
    /// sends this node's state to the voters.
    fn announce_voter_set(&mut self, cx: Cx<'_, '_>) {
        for incarnation in cx.members().possible_voters() {
            self.incarnation_seen(incarnation, cx);
            let slot = self.voters.place(incarnation.node);
            let voter = &mut self.voters.slots[slot];
            voter.linked |= voter.incarnation == Some(incarnation);
        }
        // A node outside of this set may wait for this node in an earlier or a later switch.
        let is_told = |voter: &&VoterState| voter.linked && (voter.listed || self.guarantee == Guarantee::Uniform);
        for incarnation in self.voters.slots.iter().filter(is_told).filter_map(|voter| voter.incarnation) {
            self.send_own_state(incarnation, cx);
        }
    }

    /// Sends this node's voter set and stored ranges to a voter. A removed node announces its removal this way.
    pub(super) fn send_own_state(&self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if self.stores_batches() && self.voter_sets.seat.is_some() {
            cx.send(To::Incarnation(incarnation), Lane::Data, &Message::Moved(self.under()));
        }
        if self.stores_batches() && (self.voter || self.answers_from_outside()) {
            self.send_state(incarnation, 0, cx);
        }
    }

    /// Ends the origins in `removed`, and all other origins whose nodes no longer vote.
    fn end_origins(&mut self, removed: Vec<Incarnation>, cx: Cx<'_, '_>) {
        if !self.voter || !self.stores_batches() {
            return;
        }
        for incarnation in removed {
            if self.origin_log(incarnation, cx).is_some() {
                self.end_origin(incarnation, cx);
            }
        }
        let votes = |node: NodeId| node == self.me.node || self.voters.votes(node);
        let gone: Vec<Incarnation> =
            self.origins.keys().filter(|incarnation| !votes(incarnation.node)).copied().collect();
        for incarnation in gone {
            self.end_origin(incarnation, cx);
        }
    }

    /// Handles a voter set that lacks this node. Queued requests fail. The outcome of
    /// batches that were already sent is unknown: the other nodes may still deliver them.
    fn stop_voting(&mut self) {
        // Receipts settle in the order of the requests, so the sent batches come first.
        let own = self.origins.get(&self.me).filter(|_| self.voter);
        for (_, held) in own.iter().flat_map(|own| own.held_from(0)) {
            let key = (held.channel, Target::All);
            self.receipts.lost(key, held.count(), held.run_bytes() as u64, *held.delivered_as > 0);
        }
        self.best_effort.give_up_broadcasts(&mut self.receipts);
        for request in std::mem::take(&mut self.requests) {
            request.fail(FailureReason::NotAVoter, &mut self.receipts);
        }
        if !self.voter {
            return;
        }
        self.voter_sets.leaving = self.guarantee == Guarantee::Uniform && self.joining.joined_version > 0;
        if !self.voter_sets.leaving {
            self.origins.clear();
            self.closed.clear();
            self.older_ends.clear();
        }
    }

    /// On a removed node: releases all batches once a majority of the new set has joined.
    fn release_if_handed_over(&mut self) {
        let version = self.voters.version;
        let joined = |voter: &VoterState| voter.last_state.as_ref().is_some_and(|report| report.joined >= version);
        let joined = self.voters.counted().filter(|(_, voter)| joined(voter)).count();
        // Without the set that has removed it, this node cannot tell who has taken over.
        if self.voter_sets.leaving && !self.voters.votes(self.me.node) && joined >= self.voters.majority() {
            (self.voter_sets.leaving, self.joining.joined_version) = (false, 0);
            self.origins.clear();
            self.closed.clear();
            self.older_ends.clear();
        }
    }

    /// Handles a message on a removed node, which still sends its state and answers pulls.
    pub(super) fn receive_while_leaving(&mut self, from: Incarnation, message: Message, cx: Cx<'_, '_>) {
        match message {
            Message::Pull { origin, from: first, to } if self.voter_sets.leaving => {
                self.answer_pull(from, origin, first, to, cx)
            }
            Message::State(state) => {
                let last =
                    self.voters.index_of_node(from.node).and_then(|slot| self.voters.slots[slot].last_state.as_ref());
                // Two nodes without an entry must not answer each other forever.
                let has_entry = state.under.seat.is_some() && !state.cold.contains(&from);
                if has_entry && last.is_none_or(|last| last.list < state.under.list) {
                    self.send_state(from, 0, cx);
                }
                self.receive_from_non_voter(from, Message::State(state));
                self.release_if_handed_over();
            }
            message => self.receive_from_non_voter(from, message),
        }
    }

    /// Returns the voter set and the voter entry that this node uses.
    pub(super) fn under(&self) -> VoterSetRef {
        VoterSetRef { list: self.voters.version, seat: self.voter_sets.seat }
    }

    /// Records the voter set and the voter entry that a peer has announced.
    pub(super) fn moved(&mut self, slot: usize, under: VoterSetRef) {
        let voter = &mut self.voters.slots[slot];
        let news = under.list > voter.announced_set.list || voter.announced_set.seat.is_none();
        if news && voter.announced_set != under {
            voter.announced_set = under;
            voter.met |= under.seat.is_some();
            self.mark_all_changed();
        }
    }
}
