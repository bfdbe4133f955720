//! Best-effort broadcast: sends to every connected peer, which delivers on receipt.
//!
//! Guarantee: if the sender stays up, every peer that stays up and connected delivers each message once,
//! in the sender's order. This needs no failure assumption. There is no repair: if the sender fails during
//! a broadcast, some peers miss the message. The links provide the order. A watermark per incarnation also
//! drops repeated and late batches. Source: Cachin, Guerraoui, Rodrigues, Algorithm 3.1 (basic broadcast).

use super::best_effort_window::InFlightBatch;
use super::broadcast::{Broadcast, Cx};
use super::message::{BatchHeader, Message};
use super::stored_batch::StoredBatch;
use crate::component::{Lane, Target, To};
use crate::id::{Incarnation, NodeId};
use crate::protocol::ordering::dependencies::Dependencies;
use bytes::Bytes;

/// Marks a batch for one node. Best effort has no causes, so their place carries the mark; versions before 0.3.0 skip it.
fn marked_private(held: StoredBatch) -> StoredBatch {
    held.after(&Dependencies::of([(Incarnation::new(NodeId(0), 0), 1)]))
}

impl Broadcast {
    /// Returns whether the batch is for this node alone, so that its observers must not get it.
    pub(super) fn is_private(&self, held: &StoredBatch) -> bool {
        !self.stores_batches() && held.run_bytes() < held.body().len()
    }

    pub(super) fn send_best_effort(&mut self, target: Target, first: u64, seq: u64, held: StoredBatch, cx: Cx<'_, '_>) {
        let (channel, messages) = (held.channel, held.count());
        let sent = InFlightBatch::new(channel, target, first, messages, held.run_bytes() as u64);
        let held = if target == Target::All { held } else { marked_private(held) };
        let message = Message::Data(held.head(seq));
        let to = match target {
            Target::All => Some(To::All),
            Target::Node(node) if node == self.me.node => None,
            // Requests to unconnected nodes were rejected earlier. If the node has
            // disconnected since then, the batch has no receivers and counts as complete.
            Target::Node(node) => cx.members().get(node).map(|peer| To::Incarnation(peer.incarnation)),
        };
        if to == Some(To::All) && planted!(self.mutant, StopAtFirstError) {
            return self.send_until_the_first_error(&message, seq, held, cx);
        }
        let mut bytes = 0;
        match to {
            Some(To::All) => bytes = self.send_to_all(Lane::Data, &message, held.body(), cx),
            Some(to) => bytes = cx.send_with(to, Lane::Data, &message, held.body()),
            None => {}
        }
        let voters = &self.voters;
        let incarnations = cx.members().with_clients().map(|peer| peer.incarnation).filter(|incarnation| match to {
            Some(To::All) => voters.index_of(*incarnation).is_some_and(|slot| voters.slots[slot].linked),
            Some(To::Incarnation(one)) => *incarnation == one,
            None => false,
        });
        self.window.send(seq, sent, incarnations, bytes, &mut self.receipts);
        let to_self = matches!(target, Target::All) || target == Target::Node(self.me.node);
        if to_self && !planted!(self.mutant, SkipSelf) {
            self.deliver_to_channel(self.me, seq, held, cx);
        }
        if target == Target::All {
            self.receipts.delivered(channel, target, messages);
        }
    }

    /// The planted bug: who comes after one that fails is left out.
    fn send_until_the_first_error(&mut self, message: &Message, seq: u64, held: StoredBatch, cx: Cx<'_, '_>) {
        for (_, voter) in self.voters.listed() {
            match voter.incarnation.filter(|_| voter.linked && !voter.suspected) {
                Some(incarnation) => _ = cx.send_with(To::Incarnation(incarnation), Lane::Data, message, held.body()),
                None => break,
            }
        }
        self.deliver_to_channel(self.me, seq, held, cx);
    }

    pub(super) fn best_effort_arrived(&mut self, from: Incarnation, head: BatchHeader, body: Bytes, cx: Cx<'_, '_>) {
        let Some(held) = StoredBatch::arrived(&head, body) else {
            self.dropped.malformed += 1;
            return;
        };
        let seen = self.seen.entry(from).or_insert(0);
        if head.seq <= *seen && !planted!(self.mutant, DropDedupe) {
            self.dropped.duplicates += 1;
            return;
        }
        *seen = head.seq;
        self.deliver_to_channel(from, head.seq, held, cx);
    }
}
