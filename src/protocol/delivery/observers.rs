//! Observers: members without a vote. Each observer receives broadcasts from one sync source.
//!
//! A sync source forwards batches in the order in which it delivers them. So they already meet the guarantee
//! and the order. The stream starts after the last stable batch of each origin. The observer acknowledges
//! bytes to its sync source only, and stability never waits for an observer. A slow observer loses its oldest
//! queued batches. It reports each gap before it delivers a later batch of the stream.
//!
//! If the sync source ends or is disconnected, the observer asks another voter, which starts after its own stable batches.
//! The stream of an earlier sync source goes on when its connection returns.
//! The observer drops duplicates by number, and receives the last batch number of origins that ended meanwhile.
//! The highest number that an observer has received of an origin never falls, so no batch is delivered twice.
//! A sync source that is removed from the voters stops forwarding. Its observers notice this only when it stops.

use super::GapReason;
use super::broadcast::{Broadcast, Cx};
use super::message::Message;
use super::stored_batch::StoredBatch;
use crate::component::{Lane, PeerRole, To};
use crate::id::Incarnation;
use bytes::Bytes;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

/// Size of the queue for one observer, in windows. Above this size, the oldest batches are dropped.
const QUEUED_WINDOWS: u64 = 10;

/// Most queued ends and skips for one observer. Above this number, all batches are dropped, and the other items are sent.
pub(super) const QUEUED_NOTICES: usize = 1024;

/// The body of a `FeedStart` that stands for dropped batches. Observers before version 0.3.0 ignore the body.
const DROPPED: &[u8] = &[1];

/// The state of a sync source: one stream per observer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ObserverStreams {
    feeds: BTreeMap<Incarnation, ObserverStream>,
    asked: Vec<Incarnation>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct ObserverStream {
    queue: VecDeque<StreamItem>,
    queued_bytes: u64,
    /// The number of `End` and `Skip` items in the queue.
    notices: usize,
    sent: u64,
    acked: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum StreamItem {
    Batch(Incarnation, u64, StoredBatch),
    /// The sync source has skipped the origin's batches up to this number.
    Skip(Incarnation, u64),
    /// The queue was full, and has lost the origin's batches up to this number.
    Dropped(Incarnation, u64),
    End(Incarnation, u64),
}

impl ObserverStream {
    /// Drops the oldest batches until at most `bytes` are queued. One item per origin takes their place.
    fn shrink_to(&mut self, bytes: u64) {
        while self.queued_bytes > bytes {
            let Some(at) = self.queue.iter().position(|item| matches!(item, StreamItem::Batch(..))) else { return };
            let Some(StreamItem::Batch(origin, seq, held)) = self.queue.remove(at) else { return };
            self.queued_bytes -= held.cost();
            let is_same = |item: &StreamItem| matches!(item, StreamItem::Dropped(other, _) if *other == origin);
            match self.queue.range(..at).position(is_same) {
                Some(earlier) => self.queue[earlier] = StreamItem::Dropped(origin, seq),
                None => self.queue.insert(at, StreamItem::Dropped(origin, seq)),
            }
        }
    }
}

impl ObserverStreams {
    pub(super) fn push(&mut self, origin: Incarnation, seq: u64, held: &StoredBatch) {
        for feed in self.feeds.values_mut() {
            feed.queued_bytes += held.cost();
            feed.queue.push_back(StreamItem::Batch(origin, seq, held.clone()));
        }
    }

    /// Informs the observers that `end` is the last batch of `origin`.
    pub(super) fn close(&mut self, origin: Incarnation, end: u64) {
        for feed in self.feeds.values_mut() {
            feed.notices += 1;
            feed.queue.push_back(StreamItem::End(origin, end));
        }
    }

    /// Makes the observers skip `origin` up to `base`, as this sync source does.
    pub(super) fn skip(&mut self, origin: Incarnation, base: u64) {
        for feed in self.feeds.values_mut() {
            feed.notices += 1;
            feed.queue.push_back(StreamItem::Skip(origin, base));
        }
    }

    pub(super) fn acked(&mut self, observer: Incarnation, bytes: u64) {
        if let Some(feed) = self.feeds.get_mut(&observer) {
            feed.acked = bytes.clamp(feed.acked, feed.sent);
        }
    }

    pub(super) fn end(&mut self, observer: Incarnation) {
        self.feeds.remove(&observer);
        self.asked.retain(|asked| *asked != observer);
    }

    pub(super) fn len(&self) -> usize {
        self.feeds.len()
    }
}

/// The state of an observer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ObserverState {
    pub(super) sync_source: Option<Incarnation>,
    /// The last sync source from which anything has arrived.
    answered: Option<Incarnation>,
    /// The highest batch number received or skipped, per origin.
    pub(super) marks: BTreeMap<Incarnation, u64>,
    /// The running voters that this observer has asked for a stream.
    streams: BTreeMap<Incarnation, StreamBytes>,
}

#[derive(Copy, Clone, PartialEq, Eq, Hash, Debug, Default)]
struct StreamBytes {
    handled: u64,
    told: u64,
}

impl ObserverState {
    pub(super) fn has_begun(&self) -> bool {
        self.answered.is_some() && self.answered == self.sync_source
    }
}

impl Broadcast {
    pub(super) fn observer_asked(&mut self, observer: Incarnation) {
        if !self.feeds.asked.contains(&observer) {
            self.feeds.asked.push(observer);
        }
    }

    /// Sends queued batches as far as the observers' windows allow. On an observer, sends the
    /// acknowledgement. Runs once per flush.
    pub(super) fn feed(&mut self, cx: Cx<'_, '_>) {
        // An observer asks only once, perhaps before the log has listed this node.
        if self.voter {
            for observer in std::mem::take(&mut self.feeds.asked) {
                self.begin_feed(observer, cx);
            }
        }
        let window = self.config.feed_window_bytes;
        let reports_gaps = self.stores_batches();
        for (observer, feed) in &mut self.feeds.feeds {
            let overflows = feed.notices > QUEUED_NOTICES && feed.sent - feed.acked >= window;
            feed.shrink_to(if overflows { 0 } else { window * QUEUED_WINDOWS });
            while overflows || feed.sent - feed.acked < window {
                let Some(course) = feed.queue.pop_front() else { break };
                feed.notices -= usize::from(matches!(course, StreamItem::End(..) | StreamItem::Skip(..)));
                let bytes = match course {
                    StreamItem::End(origin, end) => {
                        cx.send(To::Incarnation(*observer), Lane::Data, &Message::FeedEnd { origin, end })
                    }
                    StreamItem::Skip(origin, base) => {
                        cx.send(To::Incarnation(*observer), Lane::Data, &Message::FeedStart(vec![(origin, base)]))
                    }
                    StreamItem::Dropped(..) if !reports_gaps => continue,
                    StreamItem::Dropped(origin, last) => {
                        let message = Message::FeedStart(vec![(origin, last)]);
                        cx.send_with(To::Incarnation(*observer), Lane::Data, &message, DROPPED)
                    }
                    StreamItem::Batch(origin, seq, held) => {
                        feed.queued_bytes -= held.cost();
                        feed.sent += held.cost();
                        let message = Message::Feed { origin, head: held.head(seq) };
                        cx.send_with(To::Incarnation(*observer), Lane::Data, &message, held.body())
                    }
                };
                self.window.passed(*observer, bytes);
            }
        }
        for (source, stream) in &mut self.listening.streams {
            if stream.handled > stream.told && !self.pressure.withheld {
                stream.told = stream.handled;
                let bytes =
                    cx.send(To::Incarnation(*source), Lane::Control, &Message::FeedAck { bytes: stream.handled });
                self.window.passed(*source, bytes);
            }
        }
    }

    fn begin_feed(&mut self, observer: Incarnation, cx: Cx<'_, '_>) {
        let bases = self.origins.values().map(|origin| (origin.incarnation, origin.released)).collect();
        let bytes = cx.send(To::Incarnation(observer), Lane::Data, &Message::FeedStart(bases));
        self.window.passed(observer, bytes);
        let mut delivered: Vec<(u64, Incarnation, u64, StoredBatch)> = Vec::new();
        for origin in self.origins.values() {
            let held = origin.held_from(0).take_while(|(_, held)| *held.delivered_as > 0);
            delivered.extend(held.map(|(seq, held)| (*held.delivered_as, origin.incarnation, seq, held.clone())));
        }
        delivered.sort_by_key(|(order, ..)| *order);
        // The observer may have missed the last batches of origins that ended while it had no sync source.
        let ends = self.older_ends.iter().chain(self.closed.iter().map(|(origin, end)| (*origin, *end)));
        let queue = VecDeque::from_iter(ends.map(|(origin, end)| StreamItem::End(origin, end)));
        let mut feed = ObserverStream { notices: queue.len(), queue, ..ObserverStream::default() };
        for (_, origin, seq, held) in delivered {
            feed.queued_bytes += held.cost();
            feed.queue.push_back(StreamItem::Batch(origin, seq, held));
        }
        self.feeds.feeds.insert(observer, feed);
    }

    pub(super) fn sync_source_appeared(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if self.listening.sync_source.is_none() && !self.config.voters_from_log {
            self.listen_to(incarnation, cx);
        }
    }

    fn listen_to(&mut self, voter: Incarnation, cx: Cx<'_, '_>) {
        self.listening.sync_source = Some(voter);
        if let Entry::Vacant(stream) = self.listening.streams.entry(voter) {
            stream.insert(StreamBytes::default());
            let bytes = cx.send(To::Incarnation(voter), Lane::Control, &Message::Listen);
            self.window.passed(voter, bytes);
        }
    }

    /// Replaces a disconnected sync source with a connected voter. An observer has one connection at a time. So it may
    /// never meet that sync source again, nor hear of its end.
    pub(super) fn follow_connection(&mut self, cx: Cx<'_, '_>) {
        let Some(source) = self.listening.sync_source else { return };
        let connected = || cx.members().iter().filter(|peer| peer.role == PeerRole::Voter && peer.connected);
        if connected().all(|peer| peer.incarnation != source)
            && let Some(next) = connected().map(|peer| peer.incarnation).next()
        {
            self.listen_to(next, cx);
        }
    }

    pub(super) fn sync_source_ended(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        self.listening.streams.remove(&incarnation);
        if self.listening.sync_source == Some(incarnation) {
            self.listening.sync_source = None;
            let voters = cx.members().iter().filter(|peer| peer.role == PeerRole::Voter);
            if let Some(next) = voters.min_by_key(|peer| !peer.connected).map(|peer| peer.incarnation) {
                self.sync_source_appeared(next, cx);
            }
        }
    }

    /// Returns the highest batch number of `origin` that this observer has received or skipped.
    fn heard_upto(&self, origin: Incarnation) -> u64 {
        self.listening.marks.get(&origin).copied().or_else(|| self.closed_at(origin).flatten()).unwrap_or(0)
    }

    /// Gives up the batches of `origin` up to `last`, and reports those that this observer lacks.
    fn miss_upto(&mut self, origin: Incarnation, last: u64, why: GapReason, cx: Cx<'_, '_>) {
        let heard = self.heard_upto(origin);
        if heard < last {
            self.listening.marks.insert(origin, last);
            if self.stores_batches() {
                self.gap(origin, heard + 1, last, why, cx);
            }
        }
    }

    fn receive_fed_batch(&mut self, origin: Incarnation, seq: u64, held: StoredBatch, cx: Cx<'_, '_>) {
        if seq <= self.heard_upto(origin) {
            self.dropped.duplicates += 1;
            return;
        }
        if self.closed_at(origin).flatten().is_none() && self.precedes_listed(origin) {
            // Batches no longer name so old an origin as their cause, so its effects may be delivered already.
            return self.miss_upto(origin, seq, GapReason::BeforeThisIncarnation, cx);
        }
        // A sync source before version 0.3.0 does not say which batches it has dropped.
        for (cause, count) in held.deps().iter().chain([(origin, seq - 1)]) {
            self.miss_upto(cause, count, GapReason::TooSlow, cx);
        }
        self.listening.marks.insert(origin, seq);
        self.deliver_to_channel(origin, seq, held, cx);
    }

    pub(super) fn receive_from_sync_source(
        &mut self,
        from: Incarnation,
        message: Message,
        body: Bytes,
        cx: Cx<'_, '_>,
    ) {
        let Some(stream) = self.listening.streams.get_mut(&from) else {
            self.dropped.unknown += 1;
            return;
        };
        self.listening.answered = Some(from);
        match message {
            Message::FeedStart(bases) => {
                let why = if body == DROPPED { GapReason::TooSlow } else { GapReason::BeforeThisIncarnation };
                for (origin, base) in bases {
                    self.miss_upto(origin, base, why, cx);
                }
            }
            Message::FeedEnd { origin, end } => {
                self.miss_upto(origin, end, GapReason::BeforeThisIncarnation, cx);
                let heard = self.heard_upto(origin);
                self.listening.marks.remove(&origin);
                // The voters may have retired the origin without batches that an earlier sync source forwarded.
                // Such batches return if a voter still stores them, so the number must not fall.
                let end = if planted!(self.mutant, TrustFeedEnd) { end } else { heard };
                // Another sync source may still send batches of this origin. Reject them from now on,
                // because their causal successors may already be delivered.
                self.remember_closed(origin, end);
                self.config.clocks.forget(origin);
            }
            Message::Feed { origin, head } => match StoredBatch::arrived(&head, body) {
                Some(held) => {
                    stream.handled += held.cost();
                    self.receive_fed_batch(origin, head.seq, held, cx);
                }
                None => self.dropped.malformed += 1,
            },
            _ => self.dropped.unknown += 1,
        }
    }
}
