//! Best-effort broadcast: sends to every connected peer, which delivers on receipt.
//!
//! Guarantee: if the sender stays up, every peer that stays up and connected delivers each message once, in the
//! sender's order. This needs no failure assumption. There is no repair: if the sender fails during a broadcast, some
//! peers miss the message. The links provide the order. A watermark per incarnation also drops repeated and late
//! batches. Source: Cachin, Guerraoui, Rodrigues, Algorithm 3.1 (basic broadcast).
//!
//! A batch is *in flight* until the links to all its receivers have acknowledged it. Each link acknowledges bytes in
//! order. So a queue per peer is enough, with the byte count at which each batch is complete. Batches stop waiting for
//! a peer that has ended. Acknowledgements from a peer that requests a pause count only after the peer resumes. This
//! blocks only the senders. A node counts as its own peer, so its slow consumer also blocks a sender that has no other
//! receiver.
//!
//! The byte count proves an arrival only if it includes every byte that this component has put on the link. So every
//! message is addressed to one incarnation, never to [`To::All`], and is counted here.

use super::message::{Message, StoredBatch};
use super::progress::DeliveryProgress;
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::component::{Context, FailureReason, Lane, NetComponent, RequestNumber, Target, To};
use crate::protocol::ordering::dependencies::Dependencies;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Marks a batch as addressed to one node. Best effort has no causal dependencies, so a dummy dependency serves as the
/// mark.
fn marked_private(held: StoredBatch) -> StoredBatch {
    held.after(&Dependencies::of([(Incarnation::new(NodeId(0), 0), 1)]))
}

/// Returns whether a best-effort batch is for this node alone, so that its observers must not get it.
pub(super) fn is_private(held: &StoredBatch) -> bool {
    held.run_bytes() < held.body().len()
}

/// A batch in flight.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct InFlightBatch {
    pub(super) channel: Kind,
    pub(super) target: Target,
    /// The request number of the batch's first message.
    pub(super) first: u64,
    pub(super) messages: u32,
    pub(super) bytes: u64,
    waiting: usize,
}

impl InFlightBatch {
    pub(super) fn new(channel: Kind, target: Target, first: u64, messages: u32, bytes: u64) -> Self {
        InFlightBatch { channel, target, first, messages, bytes, waiting: 0 }
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct InFlight {
    /// The bytes on the data lane.
    sent: u64,
    /// The bytes sent on the control lane. They can overtake a batch, and an acknowledgement does not name its lane. So
    /// a batch counts as acknowledged only when `acked` covers these bytes too.
    sent_urgently: u64,
    acked: u64,
    /// For each batch in flight: the value of `sent` after the batch, and the batch's number.
    queue: VecDeque<(u64, u64)>,
    /// Whether the peer has asked this node to pause.
    paused: bool,
    /// Whether this node has asked the peer to pause.
    is_asked_to_pause: bool,
}

/// The batches in flight, and what has arrived.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct BestEffort {
    incarnations: BTreeMap<Incarnation, InFlight>,
    batches: BTreeMap<u64, InFlightBatch>,
    /// The highest batch number received from each peer.
    seen: BTreeMap<Incarnation, u64>,
    late: LateVoters,
}

impl BestEffort {
    /// Starts tracking a connected peer.
    pub(super) fn joined(&mut self, incarnation: Incarnation) {
        self.incarnations.entry(incarnation).or_default();
    }

    /// Starts to keep broadcasts for the `missing` voters that have not connected yet: see [`LateVoters::new`].
    pub(super) fn await_voters(&mut self, missing: usize, room_bytes: u64) {
        self.late = LateVoters::new(missing, room_bytes);
    }

    /// Sends a voter the batches from before its first connection.
    pub(super) fn send_missed<C: NetComponent<Message = Message>>(
        &mut self,
        voter: Incarnation,
        cx: &mut Context<'_, C>,
    ) {
        for (seq, held) in self.late.meet(voter.node) {
            let bytes = cx.send_with(To::Incarnation(voter), Lane::Data, &Message::Data(held.head(seq)), held.body());
            self.count_sent(voter, bytes);
        }
    }

    /// Sends an observer's message to its sync source.
    pub(super) fn send_to_source<C: NetComponent<Message = Message>>(
        &mut self,
        source: Incarnation,
        message: &Message,
        cx: &mut Context<'_, C>,
    ) {
        // Use the data lane if the link's bytes are counted. A batch waits for all bytes on the control lane (see
        // `sent_urgently`), so a steady flow there would keep the last batch from ever counting as acknowledged.
        let lane = if self.incarnations.contains_key(&source) { Lane::Data } else { Lane::Control };
        self.count_sent(source, cx.send(To::Incarnation(source), lane, message));
    }

    /// Counts bytes that were sent to a peer on the data lane, outside of a tracked batch.
    pub(super) fn count_sent(&mut self, incarnation: Incarnation, bytes: u64) {
        if let Some(link) = self.incarnations.get_mut(&incarnation) {
            link.sent += bytes;
        }
    }

    /// Counts a batch that goes to `incarnations` as `bytes` on each link.
    fn send(
        &mut self,
        seq: u64,
        mut sent: InFlightBatch,
        incarnations: impl Iterator<Item = Incarnation>,
        bytes: u64,
        receipts: &mut DeliveryProgress,
    ) {
        for incarnation in incarnations {
            if let Some(link) = self.incarnations.get_mut(&incarnation) {
                link.sent += bytes;
                link.queue.push_back((link.sent, seq));
                sent.waiting += 1;
            }
        }
        if sent.waiting == 0 {
            all_acknowledged(&sent, receipts);
        } else {
            self.batches.insert(seq, sent);
        }
    }

    /// Sends a batch to the connected `voters`, and keeps it for the late ones.
    pub(super) fn send_to_all<C: NetComponent<Message = Message>>(
        &mut self,
        voters: impl Iterator<Item = Incarnation> + Clone,
        (seq, sent, held): (u64, InFlightBatch, &StoredBatch),
        receipts: &mut DeliveryProgress,
        cx: &mut Context<'_, C>,
    ) {
        let (message, mut bytes) = (Message::Data(held.head(seq)), 0);
        voters.clone().for_each(|to| bytes = cx.send_with(To::Incarnation(to), Lane::Data, &message, held.body()));
        self.late.keep(seq, held);
        self.send(seq, sent, voters.chain([cx.me()]), bytes, receipts);
    }

    /// Sends a batch to one node. Returns the batch if that is this node.
    pub(super) fn send_to<C: NetComponent<Message = Message>>(
        &mut self,
        node: NodeId,
        (seq, sent, held): (u64, InFlightBatch, StoredBatch),
        receipts: &mut DeliveryProgress,
        cx: &mut Context<'_, C>,
    ) -> Option<StoredBatch> {
        let (held, is_own) = (marked_private(held), node == cx.me().node);
        let to = cx.members().get(node).filter(|_| !is_own).map(|peer| peer.incarnation);
        debug_assert!(is_own || to.is_some(), "the requests for {node} have failed with its end");
        let message = Message::Data(held.head(seq));
        let bytes = to.map_or(0, |to| cx.send_with(To::Incarnation(to), Lane::Data, &message, held.body()));
        self.send(seq, sent, to.into_iter().chain(is_own.then_some(cx.me())), bytes, receipts);
        is_own.then_some(held)
    }

    pub(super) fn has_seen(&self, from: Incarnation, seq: u64) -> bool {
        self.seen.get(&from).is_some_and(|seen| seq <= *seen)
    }

    /// Returns whether a batch that has arrived is new, and so must be delivered. `takes_repeats` is a planted bug.
    pub(super) fn admit(&mut self, from: Incarnation, seq: u64, takes_repeats: bool) -> bool {
        let seen = self.seen.entry(from).or_insert(0);
        let is_new = seq > *seen || takes_repeats;
        if is_new {
            *seen = seq;
        }
        is_new
    }

    /// Planted bug: treats the batches of the new incarnation as those of the old one.
    pub(super) fn mistake_for(&mut self, before: Incarnation, incarnation: Incarnation) {
        if let Some(seen) = self.seen.remove(&before) {
            self.seen.insert(incarnation, seen);
        }
    }

    /// Records bytes that a peer's link has acknowledged. `hold` is true while a local consumer is slow.
    pub(super) fn credit(&mut self, incarnation: Incarnation, bytes: u64, hold: bool, receipts: &mut DeliveryProgress) {
        if let Some(link) = self.incarnations.get_mut(&incarnation) {
            link.acked += bytes;
            debug_assert!(link.acked <= link.sent + link.sent_urgently, "each byte for {incarnation} is counted");
        }
        self.settle(incarnation, hold, receipts);
    }

    /// Handles a peer's request to pause or to resume.
    pub(super) fn pause(
        &mut self,
        incarnation: Incarnation,
        paused: bool,
        hold: bool,
        receipts: &mut DeliveryProgress,
    ) {
        if let Some(link) = self.incarnations.get_mut(&incarnation) {
            link.paused = paused;
        }
        self.settle(incarnation, hold, receipts);
    }

    /// Records that this node has delivered its own batches. `hold` is true while a local consumer is slow.
    pub(super) fn credit_own(&mut self, me: Incarnation, hold: bool, receipts: &mut DeliveryProgress) {
        let owed = self.incarnations.get(&me).map_or(0, |link| link.sent - link.acked);
        self.credit(me, owed, hold, receipts);
    }

    /// Asks a peer to pause or to resume, unless that would repeat the previous request.
    pub(super) fn ask_to_pause<C: NetComponent<Message = Message>>(
        &mut self,
        peer: Incarnation,
        paused: bool,
        cx: &mut Context<'_, C>,
    ) {
        if let Some(link) = self.incarnations.get_mut(&peer).filter(|link| link.is_asked_to_pause != paused) {
            link.is_asked_to_pause = paused;
            link.sent_urgently += cx.send(To::Incarnation(peer), Lane::Control, &Message::Pause(paused));
        }
    }

    /// Lets all peers resume, because this node's own consumer has caught up.
    pub(super) fn resume<C: NetComponent<Message = Message>>(
        &mut self,
        receipts: &mut DeliveryProgress,
        cx: &mut Context<'_, C>,
    ) {
        let incarnations: Vec<Incarnation> = self.incarnations.keys().copied().collect();
        for incarnation in incarnations {
            self.ask_to_pause(incarnation, false, cx);
            self.settle(incarnation, false, receipts);
        }
    }

    /// Stops waiting for a peer that has ended. Batches addressed only to this peer fail.
    pub(super) fn ended(&mut self, incarnation: Incarnation, receipts: &mut DeliveryProgress) {
        self.seen.remove(&incarnation);
        let Some(link) = self.incarnations.remove(&incarnation) else { return };
        for (_, seq) in link.queue {
            self.done(seq, true, receipts);
        }
    }

    /// Lets the broadcasts wait only for the nodes that are `listed`. A removed node need never answer again.
    pub(super) fn wait_only_for(&mut self, listed: impl Fn(NodeId) -> bool, receipts: &mut DeliveryProgress) {
        let is_broadcast = |seq: &u64| self.batches.get(seq).is_some_and(|sent| sent.target == Target::All);
        let mut released = Vec::new();
        for (_, link) in self.incarnations.iter_mut().filter(|(peer, _)| !listed(peer.node)) {
            released.extend(link.queue.iter().map(|(_, seq)| *seq).filter(is_broadcast));
            link.queue.retain(|(_, seq)| !is_broadcast(seq));
        }
        released.into_iter().for_each(|seq| self.done(seq, false, receipts));
    }

    /// Gives up the broadcasts in flight, because this node is removed. They may still arrive.
    pub(super) fn give_up_broadcasts(&mut self, receipts: &mut DeliveryProgress) {
        for (_, sent) in self.batches.extract_if(.., |_, sent| sent.target == Target::All) {
            receipts.lost((sent.channel, sent.target), sent.messages, sent.bytes, true);
        }
    }

    /// Returns the bytes in flight.
    pub(super) fn bytes(&self) -> u64 {
        self.batches.values().map(|sent| sent.bytes).sum()
    }

    /// Finds a request that is still in flight. Returns the batch number and the position in the batch.
    pub(super) fn find(&self, request: &RequestNumber) -> Option<(u64, u32)> {
        self.batches.iter().find_map(|(seq, sent)| {
            let place = u32::try_from(request.number.checked_sub(sent.first)?).ok()?;
            let is_it = (sent.channel, sent.target) == (request.channel, request.target) && place < sent.messages;
            is_it.then_some((*seq, place))
        })
    }

    /// The incarnations that have not acknowledged a batch yet.
    pub(super) fn lacking(&self, seq: u64) -> impl Iterator<Item = Incarnation> {
        self.incarnations
            .iter()
            .filter(move |(_, link)| link.queue.iter().any(|(_, it)| *it == seq))
            .map(|(incarnation, _)| *incarnation)
    }

    fn settle(&mut self, incarnation: Incarnation, hold: bool, receipts: &mut DeliveryProgress) {
        while let Some(link) = self.incarnations.get_mut(&incarnation) {
            let all_acknowledged =
                link.queue.front().is_some_and(|(after, _)| after + link.sent_urgently <= link.acked);
            if hold || link.paused || !all_acknowledged {
                return;
            }
            if let Some((_, seq)) = link.queue.pop_front() {
                self.done(seq, false, receipts);
            }
        }
    }

    fn done(&mut self, seq: u64, ended: bool, receipts: &mut DeliveryProgress) {
        let Some(sent) = self.batches.get_mut(&seq) else { return };
        sent.waiting -= 1;
        if sent.waiting > 0 {
            return;
        }
        if let Some(sent) = self.batches.remove(&seq) {
            if ended && sent.target != Target::All {
                let key = (sent.channel, sent.target);
                receipts.failed(key, sent.first, sent.messages, sent.bytes, FailureReason::Ended);
            } else {
                all_acknowledged(&sent, receipts);
            }
        }
    }
}

/// Reports a batch that all its receivers have acknowledged.
fn all_acknowledged(sent: &InFlightBatch, receipts: &mut DeliveryProgress) {
    if sent.target != Target::All {
        receipts.delivered(sent.channel, sent.target, sent.messages);
    }
    receipts.stable(sent.channel, sent.target, sent.messages, sent.bytes);
}

/// Keeps the first best-effort broadcasts for the configured voters that have never connected. The default waits for
/// nobody.
///
/// The links could queue them, as they do for the other deliveries. But a receipt of best effort counts the bytes on
/// each link, and a component does not learn which links have taken a message to [`To::All`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct LateVoters {
    missing: usize,
    met: BTreeSet<NodeId>,
    batches: Vec<(u64, StoredBatch)>,
    room_bytes: u64,
}

impl LateVoters {
    /// Keeps batches until `missing` voters have connected. The batch that uses up `room_bytes` is the last one kept.
    pub(super) fn new(missing: usize, room_bytes: u64) -> Self {
        LateVoters { missing, room_bytes, ..LateVoters::default() }
    }

    pub(super) fn keep(&mut self, seq: u64, held: &StoredBatch) {
        if self.missing > 0 && self.room_bytes > 0 {
            self.room_bytes = self.room_bytes.saturating_sub(held.cost());
            self.batches.push((seq, held.clone()));
        }
    }

    /// Returns the batches for a voter that has connected. Only its first incarnation gets any.
    pub(super) fn meet(&mut self, voter: NodeId) -> Vec<(u64, StoredBatch)> {
        if self.missing == 0 || !self.met.insert(voter) {
            return Vec::new();
        }
        self.missing -= 1;
        if self.missing == 0 { std::mem::take(self).batches } else { self.batches.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;
    use crate::component::Progress;

    fn incarnation(n: u64) -> Incarnation {
        Incarnation::new(NodeId(n), 1)
    }

    fn news(receipts: &mut DeliveryProgress) -> Option<Progress> {
        let mut seen = None;
        receipts.drain(Kind(9), |_, progress| seen = Some(progress));
        seen
    }

    fn window() -> (BestEffort, DeliveryProgress) {
        let (mut window, mut receipts) = (BestEffort::default(), DeliveryProgress::default());
        window.joined(incarnation(1));
        window.joined(incarnation(2));
        let sent = InFlightBatch::new(Kind(1), Target::All, 1, 2, 50);
        window.send(1, sent, [incarnation(1), incarnation(2)].into_iter(), 60, &mut receipts);
        (window, receipts)
    }

    #[test]
    fn released_when_all_acknowledged_or_ended() {
        let (mut window, mut receipts) = window();
        window.credit(incarnation(1), 60, false, &mut receipts);
        window.credit(incarnation(2), 59, false, &mut receipts);
        assert_eq!(news(&mut receipts), None);
        window.ended(incarnation(2), &mut receipts);
        assert_eq!(news(&mut receipts).map(|progress| (progress.stable, progress.released_bytes)), Some((2, 50)));
        assert_eq!(window.bytes(), 0);
    }

    #[test]
    fn a_pause_holds_the_room_back() {
        let (mut window, mut receipts) = window();
        window.pause(incarnation(1), true, false, &mut receipts);
        window.credit(incarnation(1), 60, false, &mut receipts);
        window.credit(incarnation(2), 60, false, &mut receipts);
        assert_eq!(news(&mut receipts), None);
        window.pause(incarnation(1), false, false, &mut receipts);
        assert_eq!(news(&mut receipts).map(|progress| progress.stable), Some(2));
    }

    #[test]
    fn what_was_for_an_ended_incarnation_alone_failed() {
        let (mut window, mut receipts) = window();
        let target = Target::Node(NodeId(1));
        window.send(2, InFlightBatch::new(Kind(1), target, 1, 3, 10), [incarnation(1)].into_iter(), 12, &mut receipts);
        window.ended(incarnation(1), &mut receipts);
        let failed = news(&mut receipts).and_then(|progress| progress.failed).map(|failed| (failed.first, failed.last));
        assert_eq!(failed, Some((1, 3)));
    }
}
