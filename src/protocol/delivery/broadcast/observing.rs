//! Connects the streams to observers (`delivery::observers`) with this node's stored batches and deliveries.

use super::{Broadcast, Cx};
use crate::base::id::Incarnation;
use crate::component::{Lane, PeerRole, To};
use crate::protocol::delivery::GapReason;
use crate::protocol::delivery::message::{Message, StoredBatch};
use crate::protocol::delivery::observers::gap_reason;
use bytes::Bytes;

impl Broadcast {
    /// Sends queued batches as far as the observers' windows allow. On an observer, sends the
    /// acknowledgement. Runs once per flush.
    pub(super) fn feed(&mut self, cx: Cx<'_, '_>) {
        // An observer sends `Listen` only once, perhaps before the log's voter set lists this node. So the request
        // stays queued until this node is a voter.
        if self.voter {
            for observer in self.observer_streams.take_asked() {
                self.begin_feed(observer, cx);
            }
        }
        self.observer_streams.send(self.config.feed_window_bytes, self.stores_batches(), &mut self.best_effort, cx);
        if !self.flow_control.is_paused() {
            self.as_observer.acknowledge(&mut self.best_effort, cx);
        }
    }

    fn begin_feed(&mut self, observer: Incarnation, cx: Cx<'_, '_>) {
        let bases = self.origins.values().map(|origin| (origin.incarnation, origin.released)).collect();
        let bytes = cx.send(To::Incarnation(observer), Lane::Data, &Message::FeedStart(bases));
        self.best_effort.count_sent(observer, bytes);
        let mut delivered: Vec<(u64, Incarnation, u64, StoredBatch)> = Vec::new();
        for origin in self.origins.values() {
            let held = origin.held_from(0).take_while(|(_, held)| *held.delivered_as > 0);
            delivered.extend(held.map(|(seq, held)| (*held.delivered_as, origin.incarnation, seq, held.clone())));
        }
        delivered.sort_by_key(|(order, ..)| *order);
        // The observer may have missed the last batches of origins that ended while it had no sync source.
        let ends = self.older_ends.iter().chain(self.closed.iter().map(|(origin, end)| (*origin, *end)));
        self.observer_streams.begin(
            observer,
            ends,
            delivered.into_iter().map(|(_, origin, seq, held)| (origin, seq, held)),
        );
    }

    pub(super) fn sync_source_appeared(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if self.as_observer.sync_source().is_none() && !self.config.voters_from_log {
            self.as_observer.listen_to(incarnation, &mut self.best_effort, cx);
        }
    }

    pub(super) fn sync_source_ended(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if self.as_observer.end(incarnation) {
            let voters = cx.members().iter().filter(|peer| peer.role == PeerRole::Voter);
            if let Some(next) = voters.min_by_key(|peer| !peer.connected).map(|peer| peer.incarnation) {
                self.sync_source_appeared(next, cx);
            }
        }
    }

    /// Returns the highest batch number of `origin` that this observer has received or skipped.
    fn heard_upto(&self, origin: Incarnation) -> u64 {
        self.as_observer.marks().get(&origin).copied().or_else(|| self.retired_at(origin).flatten()).unwrap_or(0)
    }

    /// Gives up the batches of `origin` up to `last`, and reports those that this observer lacks.
    fn miss_upto(&mut self, origin: Incarnation, last: u64, why: GapReason, cx: Cx<'_, '_>) {
        let heard = self.heard_upto(origin);
        if heard < last {
            self.as_observer.mark(origin, last);
            if self.stores_batches() {
                self.report_gap(origin, heard + 1, last, why, cx);
            }
        }
    }

    fn receive_fed_batch(&mut self, origin: Incarnation, seq: u64, held: StoredBatch, cx: Cx<'_, '_>) {
        if seq <= self.heard_upto(origin) {
            self.dropped.duplicates += 1;
            return;
        }
        if self.retired_at(origin).flatten().is_none() && self.precedes_listed(origin) {
            // The dependencies of newer batches no longer name an origin this old. So batches that depend on this one
            // may be delivered already, and delivering it now would break causal order.
            return self.miss_upto(origin, seq, GapReason::BeforeThisIncarnation, cx);
        }
        // A sync source before version 0.3.0 does not say which batches it has dropped.
        for (cause, count) in held.deps().iter().chain([(origin, seq - 1)]) {
            self.miss_upto(cause, count, GapReason::TooSlow, cx);
        }
        self.as_observer.mark(origin, seq);
        self.deliver_to_channel(origin, seq, held, cx);
    }

    pub(super) fn receive_from_sync_source(
        &mut self,
        from: Incarnation,
        message: Message,
        body: Bytes,
        cx: Cx<'_, '_>,
    ) {
        if !self.as_observer.hear(from) {
            self.dropped.unknown += 1;
            return;
        }
        match message {
            Message::FeedStart(bases) => {
                for (origin, base) in bases {
                    self.miss_upto(origin, base, gap_reason(&body), cx);
                }
            }
            Message::FeedEnd { origin, end } => {
                self.miss_upto(origin, end, GapReason::BeforeThisIncarnation, cx);
                let heard = self.heard_upto(origin);
                self.as_observer.forget(origin);
                // The voters may have retired the origin without batches that an earlier sync source forwarded.
                // Such batches return if a voter still stores them, so the number must not fall.
                let end = if planted!(self.mutant, TrustFeedEnd) { end } else { heard };
                // Another sync source may still send batches of this origin. Reject them from now on,
                // because their causal successors may already be delivered.
                self.remember_retired(origin, end);
                self.config.clocks.forget(origin);
            }
            Message::Feed { origin, head } => match StoredBatch::arrived(&head, body) {
                Some(held) => {
                    self.as_observer.handled(from, held.cost());
                    self.receive_fed_batch(origin, head.seq, held, cx);
                }
                None => self.dropped.malformed += 1,
            },
            _ => self.dropped.unknown += 1,
        }
    }
}
