//! Converts a saved trace to the simulator's format, which the checkers read, and tells the checkers how to read the
//! events that protocols publish.

use crate::base::event::{AnyEvent, Event};
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::base::time::Time;
use crate::base::trace::{self, FrameId, Trace, TraceEndReason, TraceEvent};
use crate::component::{EndReason, Lane, Target};
use crate::protocol;
use crate::protocol::delivery::{Delivery, Gap};
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::membership::{AckStalled, NeverMet};
use crate::sim::check::{HUNG, Passed, SETTLED};
use crate::sim::{self, SimTraceEvent as Seen};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// A trace for the checkers, with information about its missing parts.
pub struct Replayed {
    /// The trace. Every message has a body of its own, as checkers expect.
    pub trace: sim::SimTrace,
    /// The nodes that vote.
    pub voters: BTreeSet<NodeId>,
    /// Incarnations whose recording ends abruptly.
    pub cut: BTreeSet<Incarnation>,
    /// Number of broadcasts of the `cut` incarnations that are known only from deliveries. Each was inserted before its
    /// first delivery.
    pub supplied: u64,
    /// Records that the recorder dropped.
    pub dropped: u64,
    /// Incarnations that other recordings mention, but whose own recording is missing.
    pub unrecorded: BTreeSet<Incarnation>,
    /// Whether a trace file reached its size limit, or a simulated world's trace is truncated.
    pub short: bool,
}

/// Converts a saved trace to the format that the checkers read.
///
/// An incarnation that stops after the last broadcast and delivery counts as up at the end, because real runs end
/// this way. An incarnation whose recording ends abruptly counts as crashed.
pub fn replay(kept: &Trace) -> Replayed {
    let mut it = TraceReplay::new(kept);
    for place in 0..kept.records.len() {
        it.step(place);
    }
    it.out
}

struct TraceReplay<'a> {
    kept: &'a Trace,
    /// For each delivery, the index of its broadcast.
    pairs: Vec<Option<usize>>,
    /// The unique body of each broadcast, by record index.
    bodies: BTreeMap<usize, String>,
    /// The index of the last broadcast or delivery.
    busy: usize,
    recorded: BTreeSet<Incarnation>,
    /// Incarnations that stop after `busy`. Peers may record their end before or after the stop itself.
    parting: BTreeSet<Incarnation>,
    over: BTreeSet<Incarnation>,
    /// The highest number sent, by sender, receiver and lane.
    sent: BTreeMap<(Incarnation, Incarnation, trace::TraceLane), u64>,
    supplied: BTreeSet<(Incarnation, Kind, String)>,
    out: Replayed,
}

impl<'a> TraceReplay<'a> {
    fn new(kept: &'a Trace) -> Self {
        let mut trace = sim::SimTrace::default();
        let (mut voters, mut cut, mut recorded) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let (mut busy, mut names, mut short) = (0, BTreeMap::new(), kept.tail != trace::TraceEnd::Finished);
        let mut times: BTreeMap<&str, u64> = BTreeMap::new();
        for (place, record) in kept.records.iter().enumerate() {
            match &record.what {
                TraceEvent::Started { name, voter } => {
                    trace.name_node(record.incarnation.node, name.as_str().into(), *voter);
                    names.insert(record.incarnation.node, name);
                    recorded.insert(record.incarnation);
                    if *voter {
                        voters.insert(record.incarnation.node);
                    }
                }
                TraceEvent::Cut => drop(cut.insert(record.incarnation)),
                TraceEvent::Full { .. } => short = true,
                TraceEvent::Broadcast { body, .. } => {
                    *times.entry(body).or_insert(0) += 1;
                    busy = place;
                }
                TraceEvent::Delivered { .. } => busy = place,
                _ => {}
            }
        }
        let stopping = kept.records[busy..].iter().filter(|record| matches!(record.what, TraceEvent::Stopped));
        let parting = stopping.map(|record| record.incarnation).collect();
        let mut bodies = BTreeMap::new();
        let mut numbers: BTreeMap<(Incarnation, &str), u64> = BTreeMap::new();
        for (place, record) in kept.records.iter().enumerate() {
            let TraceEvent::Broadcast { body, .. } = &record.what else { continue };
            let number = numbers.entry((record.incarnation, body)).or_insert(0);
            *number += 1;
            let alone = times.get(body.as_str()) == Some(&1);
            let own = || format!("{body} (number {number} of {})", trace.name(record.incarnation));
            bodies.insert(place, if alone { body.clone() } else { own() });
        }
        TraceReplay {
            kept,
            pairs: trace::match_deliveries(&kept.records),
            bodies,
            busy,
            recorded,
            parting,
            over: BTreeSet::new(),
            sent: BTreeMap::new(),
            supplied: BTreeSet::new(),
            out: Replayed { trace, voters, cut, supplied: 0, dropped: 0, unrecorded: BTreeSet::new(), short },
        }
    }

    fn step(&mut self, place: usize) {
        let record = &self.kept.records[place];
        let (at, incarnation) = (Time(record.at), record.incarnation);
        let seen = match &record.what {
            TraceEvent::Started { .. } => Seen::Started,
            TraceEvent::Crashed | TraceEvent::Cut if self.over.contains(&incarnation) => return,
            TraceEvent::Crashed | TraceEvent::Cut => Seen::Crashed,
            TraceEvent::Failed { why } => Seen::Failed(why.as_str().into()),
            TraceEvent::Superseded => Seen::Superseded,
            TraceEvent::Stopped if place > self.busy => return,
            TraceEvent::Stopped => Seen::Stopped,
            TraceEvent::Paused => Seen::Paused,
            TraceEvent::Resumed => Seen::Resumed,
            TraceEvent::Jumped { ns } => Seen::Jumped(*ns),
            TraceEvent::Broadcast { via, to, .. } => {
                let target = to.map_or(Target::All, Target::Node);
                let body = self.bodies.get(&place).cloned().unwrap_or_default().into();
                Seen::Broadcast { via: Kind::of(via), target, body }
            }
            TraceEvent::Delivered { id, body, .. } => match self.delivered(place, id.origin, id.delivery, body) {
                Some(body) => Seen::Delivered { id: *id, body },
                None => return,
            },
            TraceEvent::Joined { peer } => {
                self.out
                    .unrecorded
                    .extend(Some(*peer).filter(|it| !it.node.is_client() && !self.recorded.contains(it)));
                Seen::Joined(*peer)
            }
            TraceEvent::Ended { peer, .. } if self.parting.contains(peer) => return,
            TraceEvent::Ended { peer, why } => Seen::Ended(*peer, ended_why(*why)),
            TraceEvent::Sent(frame) | TraceEvent::Arrived(frame) => {
                match self.passed(incarnation, frame, matches!(record.what, TraceEvent::Sent(_))) {
                    Some(passed) => Seen::Published(AnyEvent::new(Block(passed))),
                    None => return,
                }
            }
            TraceEvent::Parted { to } => Seen::Parted(*to),
            TraceEvent::Mended { to } => Seen::Mended(*to),
            TraceEvent::Healed => Seen::Healed,
            TraceEvent::Disk { text } => Seen::Disk(text.as_str().into()),
            TraceEvent::Marked { name } if name == SETTLED => Seen::Marked(SETTLED),
            TraceEvent::Marked { name } if name == HUNG => Seen::Marked(HUNG),
            TraceEvent::Dropped { records } => {
                self.out.dropped = self.out.dropped.saturating_add(*records);
                return;
            }
            other => match protocol::traced_events::replay(other) {
                Some(event) => Seen::Published(event),
                None => return,
            },
        };
        if let Seen::Crashed | Seen::Failed(_) | Seen::Superseded | Seen::Stopped = seen {
            self.over.insert(incarnation);
        }
        self.out.trace.push(at, incarnation, seen);
    }

    /// Returns the unique body of the delivery's broadcast. Returns `None` for deliveries that are not checked: the
    /// message was sent to a single node, or its origin was not recorded.
    fn delivered(&mut self, place: usize, origin: Incarnation, via: Kind, body: &str) -> Option<Bytes> {
        if let Some(broadcast) = self.pairs[place] {
            let alone = matches!(self.kept.records[broadcast].what, TraceEvent::Broadcast { to: Some(_), .. });
            return self.bodies.get(&broadcast).filter(|_| !alone).map(|body| body.clone().into());
        }
        if !self.recorded.contains(&origin) {
            self.out.unrecorded.insert(origin);
            return None;
        }
        if self.out.cut.contains(&origin) && self.supplied.insert((origin, via, body.to_owned())) {
            self.out.supplied += 1;
            let (at, body) = (Time(self.kept.records[place].at), Bytes::from(body.to_owned()));
            self.out.trace.push(at, origin, Seen::Broadcast { via, target: Target::All, body });
        }
        Some(body.to_owned().into())
    }

    /// Converts a frame for the link checker. Skips retransmissions, and frames from peers with incomplete recordings.
    fn passed(&mut self, me: Incarnation, frame: &FrameId, sent: bool) -> Option<Passed> {
        let FrameId { peer, lane, number, .. } = *frame;
        if sent {
            let last = self.sent.entry((me, peer, lane)).or_insert(0);
            if number <= *last {
                return None;
            }
            *last = number;
        } else if !self.recorded.contains(&peer) || self.out.cut.contains(&peer) {
            return None;
        }
        let lane = match lane {
            trace::TraceLane::Probe => Lane::Probe,
            trace::TraceLane::Control => Lane::Control,
            trace::TraceLane::Data => Lane::Data,
            trace::TraceLane::Bulk => Lane::Bulk,
        };
        Some(Passed { sent, peer, lane, number })
    }
}

fn ended_why(why: TraceEndReason) -> EndReason {
    match why {
        TraceEndReason::Succeeded => EndReason::Restarted,
        TraceEndReason::Decided => EndReason::Excluded,
        TraceEndReason::Left => EndReason::Left,
    }
}

/// A block that a link sent or received, published for the checker of links.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Block(pub Passed);

impl Event for Block {
    const NAME: &'static str = "block";
}

/// Returns the block that the event reports.
pub fn passed(event: &AnyEvent) -> Option<Passed> {
    event.get::<Block>().map(|block| block.0)
}

/// Returns the batches that a delivery reports as missing, and the incarnation that broadcast them.
pub fn missing(event: &AnyEvent) -> Option<(Incarnation, RangeInclusive<u64>)> {
    // A gap of the total order counts log entries, not the batches of one origin.
    event.get::<Gap>().filter(|gap| gap.delivery != Delivery::Total).map(|gap| (gap.origin, gap.from..=gap.to))
}

/// Returns the incarnation that the event reports as suspected, stalled or never met (`true`), or as recovered (`false`).
pub fn against(event: &AnyEvent) -> Option<(Incarnation, bool)> {
    let suspicion = event.get::<Suspicion>().map(|it| (it.incarnation, it.suspected));
    suspicion
        .or_else(|| event.get::<AckStalled>().map(|it| (it.incarnation, it.holding)))
        .or_else(|| event.get::<NeverMet>().map(|it| (it.0, true)))
}
