//! The parts of a trace that the broadcast properties need: incarnations, broadcasts and deliveries.

use super::{SETTLED, Violation};
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::component::{EndReason, Target};
use crate::sim::trace::{SimTrace, SimTraceEvent};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;

/// A message that was broadcast to all.
#[derive(Clone, Debug)]
pub struct BroadcastRecord {
    /// The incarnation whose user broadcast the message.
    pub origin: Incarnation,
    /// Sequence number among the origin's broadcasts through this delivery component, starting at 1.
    pub number: u64,
    /// Index of the record in the trace.
    pub at: usize,
    /// The message.
    pub body: Bytes,
}

/// A message that was delivered to a user.
#[derive(Clone, Debug)]
pub struct DeliveryEvent {
    /// The incarnation that delivered the message.
    pub incarnation: Incarnation,
    /// Its id.
    pub id: MessageId,
    /// The message.
    pub body: Bytes,
    /// Index of the record in the trace.
    pub at: usize,
    /// Index of the matching broadcast; `None` if the message was never broadcast.
    pub broadcast: Option<usize>,
}

/// The broadcasts and deliveries of one delivery component in a trace.
#[derive(Debug, Default)]
pub struct DeliveryHistory {
    /// Broadcasts in the order in which they were made.
    pub broadcasts: Vec<BroadcastRecord>,
    /// Deliveries in chronological order.
    pub deliveries: Vec<DeliveryEvent>,
    /// Incarnations that were up during the whole run.
    pub correct: BTreeSet<Incarnation>,
    /// Incarnations that started later and are up at the end.
    pub late: BTreeSet<Incarnation>,
    /// Each node's first incarnation, which must start with the first message of every origin.
    pub first: BTreeSet<Incarnation>,
    /// Index of the [`SETTLED`] mark in the trace, if there is one.
    pub settled: Option<usize>,
    /// For each incarnation and broadcast: whether it was delivered.
    delivered: BTreeMap<Incarnation, Vec<bool>>,
    names: BTreeMap<Incarnation, String>,
    numbered: BTreeMap<(Incarnation, u64), usize>,
    /// The batch number of each broadcast, taken from its deliveries.
    batches: BTreeMap<usize, u64>,
    /// Reported gaps: the reporting incarnation, the origin and the missing batches.
    gaps: Vec<(Incarnation, Incarnation, RangeInclusive<u64>)>,
    observers: BTreeSet<NodeId>,
    /// Whether observers miss messages without reporting a gap.
    untold: bool,
}

/// Extracts a gap from an event: an origin, and its batches that the event's publisher will never deliver.
pub type Reported<'a> = &'a dyn Fn(&AnyEvent) -> Option<(Incarnation, RangeInclusive<u64>)>;

impl DeliveryHistory {
    /// The part of `trace` that went through the delivery component `via`.
    pub fn of(trace: &SimTrace, via: Kind) -> Self {
        let mut history = DeliveryHistory::default();
        let mut by_body: HashMap<&[u8], usize> = HashMap::new();
        let mut numbers: BTreeMap<Incarnation, u64> = BTreeMap::new();
        let mut first = BTreeMap::new();
        let mut up = BTreeSet::new();
        let mut ended = BTreeSet::new();
        for (at, record) in trace.records().iter().enumerate() {
            let incarnation = record.incarnation;
            match &record.what {
                SimTraceEvent::Started => {
                    first.entry(incarnation.node).or_insert(incarnation);
                    up.insert(incarnation);
                    history.names.insert(incarnation, trace.name(incarnation));
                }
                SimTraceEvent::Crashed
                | SimTraceEvent::Failed(_)
                | SimTraceEvent::Superseded
                | SimTraceEvent::Stopped => {
                    up.remove(&incarnation);
                }
                SimTraceEvent::Ended(peer, EndReason::Excluded) => {
                    ended.insert(*peer);
                }
                SimTraceEvent::Marked(SETTLED) => history.settled = Some(at),
                SimTraceEvent::Broadcast { via: by, target: Target::All, body } if *by == via => {
                    let number = numbers.entry(incarnation).or_insert(0);
                    *number += 1;
                    by_body.insert(body, history.broadcasts.len());
                    history.numbered.insert((incarnation, *number), history.broadcasts.len());
                    history.broadcasts.push(BroadcastRecord {
                        origin: incarnation,
                        number: *number,
                        at,
                        body: body.clone(),
                    });
                }
                SimTraceEvent::Delivered { id, body } if id.delivery == via => {
                    let broadcast = by_body.get(&body[..]).copied();
                    let broadcast = broadcast.filter(|m| history.broadcasts[*m].origin == id.origin);
                    if let Some(broadcast) = broadcast {
                        let delivered = history.delivered.entry(incarnation).or_default();
                        delivered.resize(delivered.len().max(broadcast + 1), false);
                        delivered[broadcast] = true;
                        history.batches.insert(broadcast, id.batch);
                    }
                    history.deliveries.push(DeliveryEvent { incarnation, id: *id, body: body.clone(), at, broadcast });
                }
                _ => {}
            }
        }
        up.retain(|incarnation| !ended.contains(incarnation));
        (history.correct, history.late) =
            up.into_iter().partition(|incarnation| first.get(&incarnation.node) == Some(incarnation));
        history.first = first.into_values().collect();
        history
    }

    /// Declares incarnations whose recording the trace lacks. A later incarnation of the same node then counts as late,
    /// although it is the node's first one in the trace.
    pub(crate) fn following(mut self, unrecorded: &BTreeSet<Incarnation>) -> Self {
        let follows =
            |later: &Incarnation| unrecorded.iter().any(|it| it.node == later.node && it.number < later.number);
        self.first.retain(|incarnation| !follows(incarnation));
        self.late.extend(self.correct.extract_if(.., follows));
        self
    }

    /// Allows late incarnations to skip the batches that they reported as missing.
    pub fn reporting(mut self, trace: &SimTrace, reported: Reported<'_>) -> Self {
        let published = trace.records().iter().filter_map(|record| match &record.what {
            SimTraceEvent::Published(event) => Some((record.incarnation, reported(event)?)),
            _ => None,
        });
        self.gaps = published.map(|(incarnation, (origin, batches))| (incarnation, origin, batches)).collect();
        self
    }

    /// Declares these nodes as observers. All their incarnations count as late, and other nodes need not deliver
    /// messages that only observers delivered.
    ///
    /// `told` says whether observers report their gaps. If false, they only have to deliver the messages that were
    /// broadcast after the world had settled.
    pub fn listening(mut self, observers: impl IntoIterator<Item = NodeId>, told: bool) -> Self {
        self.observers = observers.into_iter().collect();
        self.untold = !told;
        let listens = |incarnation: &Incarnation| self.observers.contains(&incarnation.node);
        let moved: Vec<Incarnation> = self.correct.iter().copied().filter(listens).collect();
        self.first.retain(|incarnation| !listens(incarnation));
        self.correct.retain(|incarnation| !listens(incarnation));
        self.late.extend(moved);
        self
    }

    /// Returns whether the incarnation belongs to an observer.
    pub fn is_observer(&self, incarnation: Incarnation) -> bool {
        self.observers.contains(&incarnation.node)
    }

    /// Returns whether `incarnation` may skip the broadcast, usually because it restarted and reported a gap.
    pub fn excused(&self, incarnation: Incarnation, broadcast: usize) -> bool {
        let origin = self.broadcasts[broadcast].origin;
        if self.untold && self.is_observer(incarnation) {
            return self.settled.is_none_or(|settled| self.broadcasts[broadcast].at < settled);
        }
        let Some(batch) = self.batches.get(&broadcast) else { return false };
        !self.first.contains(&incarnation)
            && self.gaps.iter().any(|(by, of, gap)| (*by, *of) == (incarnation, origin) && gap.contains(batch))
    }

    /// The broadcast of `origin` with this number.
    pub fn numbered(&self, origin: Incarnation, number: u64) -> Option<usize> {
        self.numbered.get(&(origin, number)).copied()
    }

    /// Whether `incarnation` delivered the broadcast.
    pub fn delivered(&self, incarnation: Incarnation, broadcast: usize) -> bool {
        self.delivered.get(&incarnation).is_some_and(|delivered| delivered.get(broadcast) == Some(&true))
    }

    /// Returns the incarnations that are checked: the correct and the late incarnations.
    pub fn judged(&self) -> impl Iterator<Item = Incarnation> {
        self.correct.iter().chain(&self.late).copied()
    }

    /// Returns the lowest sequence number of `origin` that `incarnation` delivered.
    pub fn begins(&self, incarnation: Incarnation, origin: Incarnation) -> Option<u64> {
        let delivered =
            self.broadcasts.iter().zip(self.delivered.get(&incarnation)?).filter(|(_, delivered)| **delivered);
        delivered
            .map(|(broadcast, _)| broadcast)
            .filter(|broadcast| broadcast.origin == origin)
            .map(|broadcast| broadcast.number)
            .min()
    }

    /// Returns the incarnation's display name.
    pub fn name(&self, incarnation: Incarnation) -> String {
        self.names.get(&incarnation).cloned().unwrap_or_else(|| incarnation.to_string())
    }

    /// Returns the first 40 bytes of a message as text.
    pub fn text(body: &[u8]) -> String {
        String::from_utf8_lossy(&body[..body.len().min(40)]).into_owned()
    }

    /// Checks that the broadcasts in `owed` were delivered. A correct incarnation must deliver all of them.
    /// A late incarnation must deliver each origin's messages from its first delivery on, and all messages broadcast
    /// after the world had settled.
    pub(super) fn all_deliver(
        &self,
        property: &'static str,
        owed: impl Iterator<Item = (usize, Incarnation)>,
    ) -> Result<(), Violation> {
        let mut judged = vec![false; self.broadcasts.len()];
        for (m, witness) in owed {
            if std::mem::replace(&mut judged[m], true) {
                continue; // already checked for another witness
            }
            let broadcast = &self.broadcasts[m];
            let after = self.settled.is_some_and(|settled| broadcast.at > settled);
            for incarnation in self.judged() {
                let begun =
                    || self.begins(incarnation, broadcast.origin).is_some_and(|first| first <= broadcast.number);
                let owed = || self.correct.contains(&incarnation) || after || begun() && !self.excused(incarnation, m);
                if !self.delivered(incarnation, m) && owed() {
                    let (text, origin) = (DeliveryHistory::text(&broadcast.body), self.name(broadcast.origin));
                    let (witness, incarnation) = (self.name(witness), self.name(incarnation));
                    return Err(Violation::new(
                        property,
                        format!("'{text}' of {origin}: {witness} accounts for it, {incarnation} never delivers it"),
                    ));
                }
            }
        }
        Ok(())
    }
}
