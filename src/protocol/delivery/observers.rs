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
use super::best_effort::BestEffort;
use super::message::{Message, StoredBatch};
use crate::base::id::Incarnation;
use crate::component::{Context, Lane, NetComponent, PeerRole, To};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

/// Capacity of the queue for one observer, in windows. If the largest batch exceeds a window, its size is added. Above
/// this capacity, the oldest batches are dropped.
const QUEUED_WINDOWS: u64 = 10;

/// Maximum number of queued `End` and `Skip` items for one observer. If there are more while its window is full, all
/// queued batches are dropped, and the other items are sent regardless of the window.
pub(super) const QUEUED_NOTICES: usize = 1024;

/// The body of a `FeedStart` that stands for dropped batches. Observers before version 0.3.0 ignore the body.
const DROPPED: &[u8] = &[1];

/// A `FeedStart` makes the observer skip batches. Returns the reason for that gap, which the message's `body` encodes.
pub(super) fn gap_reason(body: &[u8]) -> GapReason {
    if body == DROPPED { GapReason::TooSlow } else { GapReason::BeforeThisIncarnation }
}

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
    /// The cost of the largest batch since the queue was empty.
    largest: u64,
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
    fn push(&mut self, origin: Incarnation, seq: u64, held: StoredBatch) {
        self.largest = if self.queued_bytes == 0 { held.cost() } else { self.largest.max(held.cost()) };
        self.queued_bytes += held.cost();
        self.queue.push_back(StreamItem::Batch(origin, seq, held));
    }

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
    pub(super) fn ask(&mut self, observer: Incarnation) {
        if !self.asked.contains(&observer) {
            self.asked.push(observer);
        }
    }

    /// Returns the observers that wait for [`ObserverStreams::begin`].
    pub(super) fn take_asked(&mut self) -> Vec<Incarnation> {
        std::mem::take(&mut self.asked)
    }

    /// Begins a stream with the last numbers of ended origins, and with the batches that are `delivered` but not stable.
    pub(super) fn begin(
        &mut self,
        observer: Incarnation,
        ends: impl Iterator<Item = (Incarnation, u64)>,
        delivered: impl Iterator<Item = (Incarnation, u64, StoredBatch)>,
    ) {
        let queue = VecDeque::from_iter(ends.map(|(origin, end)| StreamItem::End(origin, end)));
        let mut feed = ObserverStream { notices: queue.len(), queue, ..ObserverStream::default() };
        for (origin, seq, held) in delivered {
            feed.push(origin, seq, held);
        }
        self.feeds.insert(observer, feed);
    }

    /// Sends queued items until each observer has `window` bytes that it has not acknowledged.
    pub(super) fn send<C: NetComponent<Message = Message>>(
        &mut self,
        window: u64,
        reports_gaps: bool,
        links: &mut BestEffort,
        cx: &mut Context<'_, C>,
    ) {
        for (observer, feed) in &mut self.feeds {
            let overflows = feed.notices > QUEUED_NOTICES && feed.sent - feed.acked >= window;
            // One message can be larger than all windows of the queue.
            let room = window * QUEUED_WINDOWS + if feed.largest > window { feed.largest } else { 0 };
            feed.shrink_to(if overflows { 0 } else { room });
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
                links.count_sent(*observer, bytes);
            }
        }
    }

    pub(super) fn push(&mut self, origin: Incarnation, seq: u64, held: &StoredBatch) {
        for feed in self.feeds.values_mut() {
            feed.push(origin, seq, held.clone());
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
    sync_source: Option<Incarnation>,
    /// The last sync source from which anything has arrived.
    answered: Option<Incarnation>,
    /// The highest batch number received or skipped, per origin.
    marks: BTreeMap<Incarnation, u64>,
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

    pub(super) fn sync_source(&self) -> Option<Incarnation> {
        self.sync_source
    }

    pub(super) fn marks(&self) -> &BTreeMap<Incarnation, u64> {
        &self.marks
    }

    /// Records that the batches of `origin` up to `last` are received or skipped.
    pub(super) fn mark(&mut self, origin: Incarnation, last: u64) {
        self.marks.insert(origin, last);
    }

    pub(super) fn forget(&mut self, origin: Incarnation) {
        self.marks.remove(&origin);
    }

    /// Records a message of a stream. Returns false if this observer has not asked for that stream.
    pub(super) fn hear(&mut self, from: Incarnation) -> bool {
        let has_asked = self.streams.contains_key(&from);
        self.answered = if has_asked { Some(from) } else { self.answered };
        has_asked
    }

    pub(super) fn handled(&mut self, from: Incarnation, bytes: u64) {
        self.streams.entry(from).and_modify(|stream| stream.handled += bytes);
    }

    pub(super) fn acknowledge<C: NetComponent<Message = Message>>(
        &mut self,
        links: &mut BestEffort,
        cx: &mut Context<'_, C>,
    ) {
        for (source, stream) in self.streams.iter_mut().filter(|(_, stream)| stream.handled > stream.told) {
            stream.told = stream.handled;
            links.send_to_source(*source, &Message::FeedAck { bytes: stream.handled }, cx);
        }
    }

    pub(super) fn listen_to<C: NetComponent<Message = Message>>(
        &mut self,
        voter: Incarnation,
        links: &mut BestEffort,
        cx: &mut Context<'_, C>,
    ) {
        self.sync_source = Some(voter);
        if let Entry::Vacant(stream) = self.streams.entry(voter) {
            stream.insert(StreamBytes::default());
            links.send_to_source(voter, &Message::Listen, cx);
        }
    }

    /// Replaces a disconnected sync source with a connected voter. An observer has one connection at a time. So it may
    /// never meet that sync source again, nor hear of its end.
    pub(super) fn follow_connection<C: NetComponent<Message = Message>>(
        &mut self,
        links: &mut BestEffort,
        cx: &mut Context<'_, C>,
    ) {
        let Some(source) = self.sync_source else { return };
        let connected = || cx.members().iter().filter(|peer| peer.role == PeerRole::Voter && peer.connected);
        if connected().all(|peer| peer.incarnation != source)
            && let Some(next) = connected().map(|peer| peer.incarnation).next()
        {
            self.listen_to(next, links, cx);
        }
    }

    /// Returns whether the voter that has ended was the sync source.
    pub(super) fn end(&mut self, voter: Incarnation) -> bool {
        self.streams.remove(&voter);
        self.sync_source.take_if(|source| *source == voter).is_some()
    }
}
