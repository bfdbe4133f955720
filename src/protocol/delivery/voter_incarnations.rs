//! Handles voters that connect, restart or end.
//!
//! One rule keeps majorities valid across restarts. A node that meets a voter's new incarnation announces
//! the restart to all voters *before its next acknowledgement*, on the same ordered lane. Then the node sends
//! its state to the new incarnation. So the receiver of a later acknowledgement has already discarded the
//! old incarnation's acknowledgements. Batches that were acknowledged earlier are part of the sent state.

use super::Guarantee;
use super::broadcast::{Broadcast, Cx};
use super::message::{Message, VoterSetRef};
use super::voters::CONFIGURED;
use crate::base::id::Incarnation;
use crate::component::EndReason;
use std::sync::Arc;

impl Broadcast {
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
        self.retract(slot, cx);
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
        if !newer_than(voter.over) || !newer_than(voter.incarnation.map(|incarnation| incarnation.number)) {
            return;
        }
        let before = voter.incarnation;
        self.reset_voter(slot, cx);
        let voter = &mut self.voters.slots[slot];
        (voter.incarnation, voter.seen, voter.succeeded) = (Some(incarnation), true, false);
        if planted!(self.mutant, ForgetIncarnation) {
            self.mistake_for(before, incarnation);
        } else {
            self.end_incarnations_before(incarnation, cx);
        }
        self.touch_all();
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
        voter.over = voter.over.max(Some(incarnation.number));
        if voter.incarnation.is_some_and(|current| current.number <= incarnation.number) {
            self.reset_voter(slot, cx);
            self.voters.slots[slot].succeeded = why == EndReason::Restarted;
        }
        if !self.voter {
            self.sync_source_ended(incarnation, cx);
        } else if self.stores_batches() {
            self.end_incarnations_before(incarnation, cx);
            if self.record(incarnation, cx).is_some() {
                self.end_origin(incarnation, cx);
            }
            self.touch_all();
        }
    }

    /// Discards all state of the incarnation in `slot`, which has ended or is superseded.
    pub(super) fn reset_voter(&mut self, slot: usize, cx: Cx<'_, '_>) {
        self.retract(slot, cx);
        let voter = &mut self.voters.slots[slot];
        voter.incarnation = None;
        voter.linked = false;
        voter.suspected = false;
        voter.report = None;
        voter.under = VoterSetRef { list: CONFIGURED, seat: None };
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

    /// The planted bug: the new incarnation's batches are taken for the old one's.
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
