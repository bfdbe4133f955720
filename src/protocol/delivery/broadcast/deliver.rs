//! Delivers, releases and acknowledges batches.
//!
//! The delivery guarantees differ only in the limit up to which an origin's batches may be delivered:
//!
//! - reliable: all stored batches. Guarantee: if one correct node (a node that stays up) delivers a batch,
//!   all correct nodes deliver it, for any number of failures.
//! - uniform: batches stored by a majority of the voters' current incarnations, including this node.
//!   Guarantee: if any node delivers a batch, even a node that then crashes, all correct nodes deliver it.
//!   This requires `f < n/2`; safety needs no failure detector.
//! - all-ack: batches stored by every unsuspected voter. The same guarantee holds for any
//!   `f`, if the detector never suspects a running node.
//!
//! An acknowledgement promises to store a batch until it is stable. A batch is stable when every live
//! voter stores it. Sources: Cachin, Guerraoui, Rodrigues, Algorithms 3.2 to 3.5; Birman and Joseph 1987
//! for stability.

use super::{Broadcast, Cx};
use crate::base::id::{Incarnation, MessageId};
use crate::component::{DeliveredBatch, Lane, Target};
use crate::protocol::delivery::Guarantee;
use crate::protocol::delivery::best_effort::is_private;
use crate::protocol::delivery::message::{Message, StoredBatch};
use crate::protocol::delivery::origin_log::{OriginLog, Vouches};
use crate::protocol::delivery::voters::{stored_by_all, stored_by_majority, stored_by_unsuspected};

impl Broadcast {
    /// Delivers and releases the batches of each changed origin, and retires finished origins.
    /// Then sends all acknowledgements in one message.
    pub(super) fn process_changed_origins(&mut self, cx: Cx<'_, '_>) {
        if !self.voter {
            return self.dirty.clear(); // this node is an observer or a removed voter
        }
        let vouches = self.vouches();
        let mut entries = Vec::new();
        let mut ready = Vec::new();
        let mut at = 0;
        // A delivery may unblock the batches of another origin, so the list grows during the loop.
        while let Some(incarnation) = self.dirty.get(at).copied() {
            at += 1;
            self.offer_deliverable(incarnation, &mut ready, cx);
            for (origin, seq) in ready.drain(..) {
                self.deliver(origin, seq, incarnation, cx);
            }
            self.release(incarnation);
            let Some(origin) = self.origins.get_mut(&incarnation) else { continue };
            origin.dirty = false;
            // An acknowledgement promises to keep the batch, so a node that has not joined sends none. A slow consumer
            // withholds them to stop the senders. An origin needs none for its own batches.
            let silent = self.flow_control.is_paused() || !self.joining.joined || incarnation == self.me;
            if !silent && origin.vouched(vouches) > origin.last_ack_sent {
                origin.last_ack_sent = origin.vouched(vouches);
                entries.push((incarnation, origin.last_ack_sent));
            }
            if origin.ended.is_some() {
                self.retire_if_settled(incarnation, cx);
            }
        }
        self.dirty.clear();
        if self.causal.as_ref().is_some_and(|causal| causal.held_back() > 0) {
            self.schedule_repair(cx);
        }
        if !entries.is_empty() {
            self.send_to_all(Lane::Control, &Message::Ack(entries), &[], cx);
        }
    }

    /// In causal order, a broadcast may depend on an origin that its sender has already retired but this node has not.
    /// The sender's `State` lists retired origins. That message travels on another lane and may arrive later, so
    /// delivery waits for it. Delivery does not wait for a suspected sender, which may never send its `State`. Only
    /// senders before version 0.3.0 rely on this wait.
    fn awaits_state(&self, incarnation: Incarnation) -> bool {
        let voter = self.voters.index_of(incarnation).map(|slot| &self.voters.slots[slot]);
        self.causal.is_some()
            && voter.is_some_and(|voter| voter.linked && !voter.suspected && voter.last_state.is_none())
    }

    /// Passes the batches that meet the guarantee to the ordering layer. This is where the guarantees differ.
    fn offer_deliverable(&mut self, incarnation: Incarnation, ready: &mut Vec<(Incarnation, u64)>, cx: Cx<'_, '_>) {
        if !self.joining.joined || self.awaits_state(incarnation) {
            return;
        }
        let first_copy = planted!(self.mutant, DeliverFirstCopy);
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        let agreed = match self.guarantee {
            Guarantee::Uniform if !first_copy => {
                stored_by_majority(&self.voters, incarnation, &origin.acked, &mut self.scratch)
            }
            Guarantee::UniformAllAck => stored_by_unsuspected(&self.voters, incarnation, &origin.acked),
            _ => u64::MAX,
        };
        let limit = agreed.min(origin.have());
        if planted!(self.mutant, OffersAgain) && origin.offered < limit {
            origin.offered = origin.released;
        }
        if let Some(causal) = self.causal.as_mut().filter(|it| origin.offered < limit && it.has_passed(incarnation)) {
            let from = origin.delivered + 1;
            origin.offered = limit;
            origin.deliver_through(limit);
            causal.skip(incarnation, limit, ready);
            self.observer_streams.skip(incarnation, limit);
            return self.report_gap(
                incarnation,
                from,
                limit,
                crate::protocol::delivery::GapReason::BeforeThisIncarnation,
                cx,
            );
        }
        while origin.offered < limit {
            origin.offered += 1;
            let seq = origin.offered;
            match &mut self.causal {
                Some(causal) => {
                    let deps = origin.get(seq).map(StoredBatch::deps).unwrap_or_default();
                    causal.offer(incarnation, seq, &deps, ready);
                }
                None => ready.push((incarnation, seq)),
            }
        }
    }

    /// Delivers a batch whose turn has come. The caller is processing the origin `current`.
    pub(super) fn deliver(&mut self, incarnation: Incarnation, seq: u64, current: Incarnation, cx: Cx<'_, '_>) {
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        origin.deliver_through(seq); // updated before the delivery is reported
        self.deliveries += 1;
        let order = self.deliveries;
        let Some(held) = origin.get_mut(seq) else { return };
        *held.delivered_as = order;
        let held = held.clone();
        if incarnation == self.me {
            self.receipts.delivered(held.channel, Target::All, held.count());
        }
        if !self.delivered_early.remove(&(incarnation, seq)) {
            self.deliver_to_channel(incarnation, seq, held, cx);
        }
        if incarnation != current {
            self.mark_changed(incarnation);
        }
    }

    /// Passes a batch to its channel and to this node's observers.
    pub(super) fn deliver_to_channel(&mut self, incarnation: Incarnation, seq: u64, held: StoredBatch, cx: Cx<'_, '_>) {
        self.config.clocks.observe(&held.stamp, held.count());
        self.flow_control.delivered(held.channel, held.run_bytes() as u64);
        if self.stores_batches() || !is_private(&held) {
            self.observer_streams.push(incarnation, seq, &held);
        }
        let id = MessageId { origin: incarnation, delivery: self.kind, batch: seq, index: 0 };
        let batch = held.batch();
        cx.deliver(held.channel, DeliveredBatch { id, via: self.kind, stamp: held.stamp, batch });
    }

    /// Releases stable batches. Releasing this node's own batches frees window space,
    /// so these are kept while a local consumer is slow.
    fn release(&mut self, incarnation: Incarnation) {
        let own = incarnation == self.me;
        if own && self.flow_control.is_paused() {
            return;
        }
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        if origin.released >= origin.delivered {
            return; // all delivered batches are already released
        }
        let stable = stored_by_all(&self.voters, incarnation, &origin.acked);
        while let Some(held) = origin.release(stable) {
            if own {
                let bytes = held.run_bytes() as u64;
                self.receipts.stable(held.channel, Target::All, held.count(), bytes);
            }
        }
    }

    /// Skips the batches of `incarnation` up to `base`, which this node need not deliver, and reports the gap.
    pub(super) fn begin_after(&mut self, incarnation: Incarnation, base: u64, cx: Cx<'_, '_>) {
        let Some(origin) = self.origins.get_mut(&incarnation) else { return };
        let from = origin.delivered + 1;
        let absurd = base > u64::MAX / 2; // no real origin reaches this number
        if incarnation == self.me || absurd || !origin.skip_to(base) {
            return;
        }
        self.report_gap(incarnation, from, base, crate::protocol::delivery::GapReason::BeforeThisIncarnation, cx);
        self.observer_streams.skip(incarnation, base);
        let mut ready = Vec::new();
        if let Some(causal) = &mut self.causal {
            causal.skip(incarnation, base, &mut ready);
        }
        for (origin, seq) in ready {
            self.deliver(origin, seq, incarnation, cx);
        }
        self.mark_changed(incarnation);
    }

    pub(super) fn report_gap(
        &self,
        origin: Incarnation,
        from: u64,
        to: u64,
        why: crate::protocol::delivery::GapReason,
        cx: Cx<'_, '_>,
    ) {
        let delivery = self.config.delivery;
        cx.publish(crate::protocol::delivery::Gap { delivery, origin, from, to, why });
    }

    /// Retires an origin whose batches are all stable, and deletes its state.
    pub(super) fn retire(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        let Some(origin) = self.origins.remove(&incarnation) else { return };
        self.config.clocks.forget(incarnation);
        self.retire_at(incarnation, origin.delivered, cx);
        // A node's incarnations are retired in order, so the next incarnation may be ready now.
        let next: Vec<Incarnation> =
            self.origins.keys().filter(|other| other.node == incarnation.node).copied().collect();
        for incarnation in next {
            self.mark_changed(incarnation);
        }
    }

    /// Records the end of an origin that has no state here, and delivers the batches that have waited for it.
    pub(super) fn retire_at(&mut self, incarnation: Incarnation, end: u64, cx: Cx<'_, '_>) {
        self.remember_retired(incarnation, end);
        let mut ready = Vec::new();
        let names_old_causes = self.voter && !planted!(self.mutant, OldCausesUnnamed);
        if let Some(causal) = &mut self.causal {
            let before = Vec::from_iter(causal.named_closed(incarnation.node).chain([(incarnation, end)]));
            causal.close(incarnation, end, &mut ready);
            for (origin, count) in before.into_iter().filter(|(_, count)| names_old_causes && *count > 0) {
                if causal.named_closed(origin.node).all(|(named, _)| named != origin) {
                    self.old_causes.keep(origin, count);
                }
            }
        }
        if self.old_causes.len() > 0 {
            self.schedule_repair(cx);
        }
        for (origin, seq) in ready {
            self.deliver(origin, seq, incarnation, cx);
        }
    }

    /// Returns the highest batch number of `origin` that any node is known to store.
    pub(super) fn highest_known(origin: &OriginLog) -> u64 {
        origin.vouched_by_any(Vouches::Stored)
    }
}
