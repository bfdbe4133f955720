//! Combines the broadcast requests of other components into batches.

use super::Guarantee;
use super::best_effort::InFlightBatch;
use super::broadcast::{Broadcast, Cx};
use super::message::Message;
use super::progress::DeliveryProgress;
use super::stored_batch::StoredBatch;
use crate::base::codec::{Batch, BatchBuilder};
use crate::base::id::{Kind, NodeId};
use crate::component::{FailureReason, Lane, Members, Target, To};

/// Requests that will be sent as one batch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct BroadcastRequest {
    pub(super) channel: Kind,
    pub(super) target: Target,
    first: u64,
    one: Option<Batch>,
    joined: BatchBuilder,
}

impl BroadcastRequest {
    /// Returns the number of messages.
    fn count(&self) -> u32 {
        self.joined.count() + self.one.as_ref().map_or(0, Batch::count)
    }

    fn bytes(&self) -> usize {
        self.joined.bytes() + self.one.as_ref().map_or(0, |batch| batch.run().len())
    }

    pub(super) fn fail(self, why: FailureReason, receipts: &mut DeliveryProgress) {
        receipts.failed((self.channel, self.target), self.first, self.count(), self.bytes() as u64, why);
    }
}

impl Broadcast {
    /// Sends the requested batches, once per flush. Broadcasts to all nodes wait for the log's first voter set.
    pub(super) fn broadcast_requested(&mut self, cx: Cx<'_, '_>) {
        let waits = self.awaits_list();
        for request in std::mem::take(&mut self.requests) {
            if waits && request.target == Target::All {
                self.requests.push(request);
            } else {
                self.broadcast(request, cx);
            }
        }
    }

    pub(super) fn request(&mut self, channel: Kind, target: Target, batch: Batch, members: &Members) {
        let first = self.receipts.requested(channel, target, batch.count());
        let refused = match (target, self.guarantee) {
            (Target::All, _) if !self.voter && !self.awaits_list() => Some(FailureReason::NotAVoter),
            (Target::Node(_), guarantee) if guarantee != Guarantee::BestEffort => Some(FailureReason::Target),
            (Target::Node(node), _) if node != self.me.node && members.get(node).is_none() => {
                Some(FailureReason::Ended)
            }
            _ => None,
        };
        let bytes = batch.run().len();
        if let Some(why) = refused {
            self.receipts.failed((channel, target), first, batch.count(), bytes as u64, why);
            return;
        }
        // Merge only with the last request, to keep the order of requests.
        match self.requests.last_mut() {
            Some(last)
                if last.channel == channel
                    && last.target == target
                    && last.bytes() + bytes <= self.config.batch_bytes =>
            {
                if let Some(one) = last.one.take() {
                    last.joined.append(&one);
                }
                last.joined.append(&batch);
            }
            _ => {
                self.requests.push(BroadcastRequest {
                    channel,
                    target,
                    first,
                    one: Some(batch),
                    joined: BatchBuilder::default(),
                });
            }
        }
    }

    /// Fails the queued requests for a node that has ended. The counts of receipts are cumulative, so this cannot wait for
    /// the flush: a later refusal would make these requests look stable.
    pub(super) fn fail_requests_for(&mut self, node: NodeId) {
        for request in self.requests.extract_if(.., |request| request.target == Target::Node(node)) {
            request.fail(FailureReason::Ended, &mut self.receipts);
        }
    }

    fn broadcast(&mut self, mut request: BroadcastRequest, cx: Cx<'_, '_>) {
        let Some(batch) = request.one.take().or_else(|| request.joined.take()) else { return };
        let seq = self.next_seq;
        self.next_seq += 1;
        let stamp = self.config.clocks.stamp(batch.count());
        let held = StoredBatch::new(request.channel, batch, stamp);
        if self.stores_batches() {
            let deps = self
                .causal
                .as_ref()
                .map(|causal| self.old_causes.added_to(causal.dependencies(self.me)))
                .unwrap_or_default();
            let held = held.after(&deps);
            let message = Message::Data(held.head(seq));
            self.send_to_all(Lane::Data, &message, held.body(), cx);
            self.hold_own(seq, held);
        } else {
            self.send_best_effort(request.target, request.first, seq, held, cx);
        }
    }

    fn send_best_effort(&mut self, target: Target, first: u64, seq: u64, held: StoredBatch, cx: Cx<'_, '_>) {
        let (channel, messages) = (held.channel, held.count());
        let sent = InFlightBatch::new(channel, target, first, messages, held.run_bytes() as u64);
        let own = match target {
            Target::Node(node) => self.best_effort.send_to(node, (seq, sent, held), &mut self.receipts, cx),
            Target::All => {
                if planted!(self.mutant, StopAtFirstError) {
                    return self.send_until_the_first_error(&Message::Data(held.head(seq)), seq, held, cx);
                }
                let voters = self.voters.linked().map(|(_, voter)| voter);
                self.best_effort.send_to_all(voters, (seq, sent, &held), &mut self.receipts, cx);
                Some(held)
            }
        };
        if let Some(held) = own.filter(|_| !planted!(self.mutant, SkipSelf)) {
            self.deliver_to_channel(self.me, seq, held, cx);
        }
        if target == Target::All {
            self.receipts.delivered(channel, target, messages);
        }
        self.best_effort.credit_own(self.me, self.pressure.is_paused(), &mut self.receipts);
    }

    /// The planted bug: who comes after one that fails is left out.
    fn send_until_the_first_error(&mut self, message: &Message, seq: u64, held: StoredBatch, cx: Cx<'_, '_>) {
        for (_, voter) in self.voters.listed() {
            match voter.incarnation.filter(|_| voter.linked && !voter.suspected) {
                Some(to) => {
                    self.best_effort.passed(to, cx.send_with(To::Incarnation(to), Lane::Data, message, held.body()))
                }
                None => break,
            }
        }
        self.deliver_to_channel(self.me, seq, held, cx);
    }
}
