//! Decides when a node skips batches that a peer has released.
//!
//! A peer releases a batch once all voters that it has met store the batch. A new incarnation meets the voters one by
//! one. So one peer may release a batch that another one, and most often the origin, keeps for this node. A skipped batch
//! counts as stored, and its origin then reports it as stable. So each peer that may keep the batch must first say that it
//! lacks it ([`super::inquiry`]), unless the origin itself has released it.
//!
//! The node waits for a silent origin until it answers or ends. Any other peer has [`absent_after`](super::Config::absent_after)
//! to answer: it is owed no acknowledgement, and no majority may be left to exclude it. Until this node has joined, that
//! limit also holds for the origin, because the exclusion of a crashed origin may need this node.
//!
//! A restarted origin cannot tell a paused voter from one that has not started, and releases its first batches without
//! it. But the other voters keep them for that voter, and so does the origin's link. So a node that is older than the
//! origin does not take the origin's release as proof.

use super::broadcast::{Broadcast, Cx, Timer};
use super::inquiry::{Hole, Inquiry};
use super::origin_log::OriginLog;
use super::voters::VoterState;
use crate::base::id::Incarnation;

impl Broadcast {
    /// Returns whether this node works, and has met an earlier incarnation of the node of `origin`.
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
            self.watch_repair(cx);
        }
    }

    /// Skips the next batches of `incarnation` if no peer can supply them. Returns the hole if a peer has yet to say so.
    pub(super) fn skip_if_proven(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) -> Option<Hole> {
        let origin = self.origins.get(&incarnation)?;
        let base = self.base_beyond_reach(origin)?;
        let hole = Hole { origin: incarnation, after: origin.have() };
        let round = self.holes.round_for(&[hole], &self.voters.audience());
        let is_released = self.voters.index_of(incarnation).is_some_and(|slot| origin.base_of(slot) > hole.after)
            && !self.is_older_than(incarnation);
        let is_open = |(slot, voter): (usize, &VoterState)| {
            let has_answered = voter.report.as_ref().zip(round).is_some_and(|(report, round)| report.round >= round);
            let is_awaited_for_good = self.joining.joined && voter.incarnation == Some(incarnation);
            let is_overdue = round.is_some() && self.holes.is_overdue() && !is_awaited_for_good;
            let may_keep = voter.listed && self.may_keep(voter, incarnation) && !has_answered;
            origin.base_of(slot) <= hole.after && (may_keep && !is_released || gives(origin, slot)) && !is_overdue
        };
        let hurries = planted!(self.mutant, SkipsInSilence);
        let peers = || self.voters.holders().map(|(slot, _)| (slot, &self.voters.slots[slot]));
        if !hurries && !planted!(self.mutant, NoRelayNoPull) && peers().any(is_open) {
            return Some(hole);
        }
        self.begin_after(incarnation, base, cx);
        None
    }

    /// Asks the voters for their states, unless they were asked about these `holes`.
    pub(super) fn ask_about_holes(&mut self, holes: Vec<Hole>, cx: Cx<'_, '_>) {
        let audience = self.voters.audience();
        if holes.is_empty() {
            self.holes = Inquiry::default();
        } else if self.holes.round_for(&holes, &audience).is_none() {
            let round = self.ask_for_states(cx);
            // A voter that keeps restarting must not prolong the wait for another one.
            if self.holes.is_about(&holes) {
                return self.holes.repeat(round, audience);
            }
            self.holes = Inquiry::new(round, holes, audience);
            cx.set_timer(Timer::Answers, self.config.absent_after);
        }
    }

    /// Returns the lowest batch up to which a peer has released, if no unsuspected peer is known to store the next batch.
    fn base_beyond_reach(&self, origin: &OriginLog) -> Option<u64> {
        let have = origin.have();
        let slots = || self.voters.holders().map(|(slot, _)| slot);
        if slots().any(|slot| gives(origin, slot) && !self.voters.slots[slot].suspected)
            && !planted!(self.mutant, NoRelayNoPull)
        {
            return None;
        }
        // A peer whose newer voter set lacks this node has released the batches without counting it.
        let counts =
            |slot: &usize| !self.voters.is_ahead(*slot) || self.stays_until(self.voters.slots[*slot].under.list);
        slots().filter(counts).map(|slot| origin.base_of(slot)).filter(|base| *base > have).min()
    }

    /// Returns whether `voter` may keep batches of `origin` for this node. Voters of another set drop this node's questions.
    fn may_keep(&self, voter: &VoterState, origin: Incarnation) -> bool {
        // A node in a switch cannot help to exclude a voter, so the wait for a crashed one could stop the whole cluster.
        let switches = !self.joining.joined && self.joining.under > 0;
        voter.linked
            && !(switches && voter.suspected)
            && match &voter.report {
                Some(report) => !report.has_left && self.shares_set(voter, report.list),
                None if voter.incarnation != Some(origin) => false,
                None => voter.under.seat.is_none() || self.shares_set(voter, voter.under.list),
            }
    }
}

/// Returns whether the voter `slot` is known to store the next batch of `origin`.
fn gives(origin: &OriginLog, slot: usize) -> bool {
    origin.base_of(slot) <= origin.have() && origin.acked_by(slot) > origin.have()
}
