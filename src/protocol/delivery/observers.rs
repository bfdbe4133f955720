//! Observers: members without a vote. Each observer receives broadcasts from one sync source.
//!
//! A sync source forwards batches in the order in which it delivers them. So they already meet the guarantee
//! and the order. The stream starts after the last stable batch of each origin. The observer acknowledges
//! bytes to its sync source only, and stability never waits for an observer. A slow observer loses its oldest
//! queued batches and reports a gap.
//!
//! If the sync source ends, the observer asks another voter, which starts after its own stable batches.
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
use std::collections::{BTreeMap, VecDeque};

/// Size of the queue for one observer, in windows. Above this size, the oldest batches are dropped.
const QUEUED_WINDOWS: u64 = 10;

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
    sent: u64,
    acked: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum StreamItem {
    Batch(Incarnation, u64, StoredBatch),
    /// The sync source has skipped the origin's batches up to this number.
    Skip(Incarnation, u64),
    End(Incarnation, u64),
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
            feed.queue.push_back(StreamItem::End(origin, end));
        }
    }

    /// Makes the observers skip `origin` up to `base`, as this sync source does.
    pub(super) fn skip(&mut self, origin: Incarnation, base: u64) {
        for feed in self.feeds.values_mut() {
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
    }

    pub(super) fn len(&self) -> usize {
        self.feeds.len()
    }
}

/// The state of an observer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ObserverState {
    pub(super) sync_source: Option<Incarnation>,
    /// The highest batch number received or skipped, per origin.
    pub(super) marks: BTreeMap<Incarnation, u64>,
    handled: u64,
    told: u64,
}

impl Broadcast {
    pub(super) fn observer_asked(&mut self, observer: Incarnation) {
        self.feeds.asked.push(observer);
    }

    /// Sends queued batches as far as the observers' windows allow. On an observer, sends the
    /// acknowledgement. Runs once per flush.
    pub(super) fn feed(&mut self, cx: Cx<'_, '_>) {
        for observer in std::mem::take(&mut self.feeds.asked) {
            self.begin_feed(observer, cx);
        }
        let window = self.config.feed_window_bytes;
        for (observer, feed) in &mut self.feeds.feeds {
            while feed.queued_bytes > window * QUEUED_WINDOWS {
                let oldest = feed.queue.iter().position(|course| matches!(course, StreamItem::Batch(..)));
                let Some(StreamItem::Batch(_, _, held)) = oldest.and_then(|at| feed.queue.remove(at)) else { break };
                feed.queued_bytes -= held.cost();
            }
            while feed.sent - feed.acked < window {
                let Some(course) = feed.queue.pop_front() else { break };
                let bytes = match course {
                    StreamItem::End(origin, end) => {
                        cx.send(To::Incarnation(*observer), Lane::Data, &Message::FeedEnd { origin, end })
                    }
                    StreamItem::Skip(origin, base) => {
                        cx.send(To::Incarnation(*observer), Lane::Data, &Message::FeedStart(vec![(origin, base)]))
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
        let ObserverState { sync_source, handled, told, .. } = &mut self.listening;
        if let Some(sync_source) = sync_source.filter(|_| *handled > *told && !self.pressure.withheld) {
            *told = *handled;
            let bytes = cx.send(To::Incarnation(sync_source), Lane::Control, &Message::FeedAck { bytes: *handled });
            self.window.passed(sync_source, bytes);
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
        let ended = self.closed.iter().map(|(origin, end)| StreamItem::End(*origin, *end));
        let mut feed = ObserverStream { queue: ended.collect(), ..ObserverStream::default() };
        for (_, origin, seq, held) in delivered {
            feed.queued_bytes += held.cost();
            feed.queue.push_back(StreamItem::Batch(origin, seq, held));
        }
        self.feeds.feeds.insert(observer, feed);
    }

    pub(super) fn sync_source_appeared(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if self.listening.sync_source.is_none() && !self.config.voters_from_log {
            self.listening.sync_source = Some(incarnation);
            (self.listening.handled, self.listening.told) = (0, 0);
            let bytes = cx.send(To::Incarnation(incarnation), Lane::Control, &Message::Listen);
            self.window.passed(incarnation, bytes);
        }
    }

    pub(super) fn sync_source_ended(&mut self, incarnation: Incarnation, cx: Cx<'_, '_>) {
        if self.listening.sync_source == Some(incarnation) {
            self.listening.sync_source = None;
            let next = cx.members().iter().find(|peer| peer.role == PeerRole::Voter).map(|peer| peer.incarnation);
            if let Some(next) = next {
                self.sync_source_appeared(next, cx);
            }
        }
    }

    /// Returns the highest batch number of `origin` that this observer has received or skipped.
    /// Returns `u64::MAX` for a retired origin whose last number was discarded.
    fn heard_upto(&self, origin: Incarnation) -> u64 {
        let ended = || self.closed_at(origin).map(|end| end.unwrap_or(u64::MAX));
        self.listening.marks.get(&origin).copied().or_else(ended).unwrap_or(0)
    }

    pub(super) fn receive_from_sync_source(
        &mut self,
        from: Incarnation,
        message: Message,
        body: Bytes,
        cx: Cx<'_, '_>,
    ) {
        if self.listening.sync_source != Some(from) {
            self.dropped.unknown += 1;
            return;
        }
        match message {
            Message::FeedStart(bases) => {
                for (origin, base) in bases {
                    let mark = self.heard_upto(origin);
                    if base > mark {
                        self.listening.marks.insert(origin, base);
                        self.gap(origin, mark + 1, base, GapReason::BeforeThisIncarnation, cx);
                    }
                }
            }
            Message::FeedEnd { origin, end } => {
                let known = self.listening.marks.contains_key(&origin) || self.closed.contains_key(&origin);
                let heard = self.heard_upto(origin);
                self.listening.marks.remove(&origin);
                if known && heard < end && self.stores_batches() {
                    self.gap(origin, heard + 1, end, GapReason::BeforeThisIncarnation, cx);
                }
                // The voters may have retired the origin without batches that an earlier sync source forwarded.
                // Such batches return if a voter still stores them, so the number must not fall.
                let end = if planted!(self.mutant, TrustFeedEnd) { end } else { end.max(heard) };
                // Another sync source may still send batches of this origin. Reject them from now on,
                // because their causal successors may already be delivered.
                self.remember_closed(origin, end);
                self.config.clocks.forget(origin);
            }
            Message::Feed { origin, head } => {
                let Some(held) = StoredBatch::arrived(&head, body) else {
                    self.dropped.malformed += 1;
                    return;
                };
                self.listening.handled += held.cost();
                let heard = self.heard_upto(origin);
                let mark = self.listening.marks.entry(origin).or_insert(heard);
                if head.seq <= *mark {
                    self.dropped.duplicates += 1;
                    return;
                }
                let missing = std::mem::replace(mark, head.seq) + 1;
                if missing < head.seq && self.stores_batches() {
                    self.gap(origin, missing, head.seq - 1, GapReason::TooSlow, cx);
                }
                self.deliver_to_channel(origin, head.seq, held, cx);
            }
            _ => self.dropped.unknown += 1,
        }
    }
}
