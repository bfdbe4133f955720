//! The facts of a run, as the page and the JSON form present them, and their collection from the records of a trace.
//! All times are nanoseconds since the start.

use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::base::trace::{
    FrameId, TimeBase, Trace, TraceEnd, TraceEndReason, TraceEvent, TraceLane, TraceRecord, match_arrivals,
    match_deliveries,
};
use crate::base::words::list;
use serde::Serialize;
use std::collections::BTreeMap;

/// Text of the mark for a peer that a majority has excluded.
pub(super) const EXCLUDED: &str = "a majority excluded it";

/// An index into [`Data::incarnations`].
pub(super) type LifelineIndex = usize;

/// Lamport and vector time of an event. The vector counts each incarnation's broadcasts and deliveries up to and
/// including the event. Computed from the trace, so the nodes need no logical clocks.
#[derive(Clone, Default, Serialize)]
pub(super) struct Times(pub(super) u64, pub(super) BTreeMap<LifelineIndex, u64>);

#[derive(Serialize)]
pub(super) struct Data {
    pub(super) about: String,
    pub(super) command: Option<String>,
    pub(super) violation: Option<String>,
    /// False if the file of a simulated run lacks its end.
    pub(super) complete: bool,
    pub(super) clock: TimeBase,
    pub(super) epoch_unix_ns: u64,
    /// The last time in the trace.
    pub(super) end: u64,
    pub(super) lanes: Vec<LaneData>,
    #[serde(rename = "lives")]
    pub(super) incarnations: Vec<IncarnationData>,
    /// The pauses: lane, start time, end time. In the diagram, a *lane* is the row of one node, not the lane of a link.
    pub(super) pauses: Vec<(usize, u64, u64)>,
    /// Blocked connections: source lane, target lane, start time, end time.
    pub(super) parts: Vec<(usize, usize, u64, u64)>,
    pub(super) messages: Vec<MessageArrow>,
    pub(super) frames: Vec<FrameData>,
    pub(super) marks: Vec<Marker>,
}

#[derive(Serialize)]
pub(super) struct LaneData {
    pub(super) name: String,
    pub(super) voter: bool,
}

#[derive(Serialize)]
pub(super) struct IncarnationData {
    pub(super) lane: usize,
    /// Position among the node's incarnations in this trace, starting at 1.
    pub(super) number: usize,
    #[serde(rename = "incarnation")]
    pub(super) incarnation_number: u64,
    pub(super) from: u64,
    pub(super) until: u64,
    /// How it ended; `up` if it did not.
    pub(super) end: &'static str,
    pub(super) why: String,
}

#[derive(Serialize)]
pub(super) struct MessageArrow {
    /// The message id; `None` if the message was never delivered.
    pub(super) id: Option<String>,
    #[serde(rename = "life")]
    pub(super) incarnation: LifelineIndex,
    pub(super) via: String,
    pub(super) body: String,
    /// The recipient's lane; `None` for a broadcast to all.
    pub(super) to: Option<usize>,
    /// Time of the broadcast; `None` if the trace lacks the broadcast.
    pub(super) at: Option<u64>,
    pub(super) times: Times,
    pub(super) deliveries: Vec<DeliveryArrow>,
}

#[derive(Serialize)]
pub(super) struct DeliveryArrow {
    #[serde(rename = "life")]
    pub(super) incarnation: LifelineIndex,
    pub(super) at: u64,
    pub(super) times: Times,
    /// True if the node has delivered the message before, usually in an earlier incarnation.
    pub(super) again: bool,
    /// The clock readings of the node itself.
    pub(super) lamport: Option<u64>,
    pub(super) vector: Vec<(String, u64)>,
}

#[derive(Serialize)]
pub(super) struct FrameData {
    pub(super) from: LifelineIndex,
    pub(super) to: LifelineIndex,
    pub(super) sent: u64,
    pub(super) arrived: Option<u64>,
    pub(super) lost: bool,
    pub(super) component: String,
    pub(super) lane: TraceLane,
    pub(super) number: u64,
    pub(super) bytes: u32,
}

#[derive(Serialize)]
pub(super) struct Marker {
    #[serde(rename = "life")]
    pub(super) incarnation: LifelineIndex,
    pub(super) at: u64,
    pub(super) what: &'static str,
    pub(super) peer: Option<LifelineIndex>,
    pub(super) text: String,
}

impl Data {
    pub(super) fn lane(&self, incarnation: LifelineIndex) -> usize {
        self.incarnations[incarnation].lane
    }

    pub(super) fn name(&self, incarnation: LifelineIndex) -> &str {
        &self.lanes[self.lane(incarnation)].name
    }

    /// Joins the names of lanes: `alpha, beta and gamma`.
    pub(super) fn names(&self, lanes: &[usize]) -> String {
        list(&lanes.iter().map(|lane| self.lanes[*lane].name.clone()).collect::<Vec<_>>(), "and")
    }

    /// Returns the incarnations whose own records are in the trace.
    pub(super) fn recorded(&self) -> impl Iterator<Item = &IncarnationData> {
        self.incarnations.iter().filter(|incarnation| incarnation.end != "unrecorded")
    }

    /// Returns the time at which the node of `ended` started again.
    pub(super) fn restart(&self, ended: &IncarnationData) -> Option<u64> {
        self.recorded().filter(|next| next.lane == ended.lane && next.from > ended.from).map(|next| next.from).min()
    }

    /// Returns the marks at which a recorder has lost records.
    pub(super) fn recording_gaps(&self) -> impl Iterator<Item = &Marker> {
        self.marks.iter().filter(|mark| matches!(mark.what, "dropped" | "full"))
    }

    pub(super) fn of(trace: &Trace) -> Self {
        let mut drawing = Drawing::new(trace);
        let (broadcasts, sendings) = (match_deliveries(&trace.records), match_arrivals(&trace.records));
        for (place, record) in trace.records.iter().enumerate() {
            drawing.add(place, record, broadcasts[place], sendings[place]);
        }
        drawing.finish()
    }
}

impl IncarnationData {
    /// Returns true if a fault ended the incarnation.
    pub(super) fn went_down(&self) -> bool {
        matches!(self.end, "crashed" | "failed" | "ended by its peers")
    }
}

impl MessageArrow {
    /// Returns a short name: the text, or the first digits of the hash of a long message.
    pub(super) fn name(&self) -> &str {
        let hash = self.body.strip_prefix('#').and_then(|rest| rest.split_once(':')?.1.get(..8));
        hash.unwrap_or(&self.body)
    }

    /// Returns the time from the broadcast until the last node had the message.
    pub(super) fn took(&self) -> Option<u64> {
        let firsts = self.deliveries.iter().filter(|delivery| !delivery.again);
        Some(firsts.map(|delivery| delivery.at).max()?.saturating_sub(self.at?))
    }
}

/// Formats a moment of the run: `2.38 s`.
pub(super) fn moment(nanos: u64) -> String {
    format!("{:.2} s", nanos as f64 / 1e9)
}

/// Formats a duration with about two digits: `2.7 ms`, `0.94 s`, `12 s`.
pub(super) fn span(nanos: u64) -> String {
    let (value, unit) = if nanos < 100_000_000 { (nanos as f64 / 1e6, "ms") } else { (nanos as f64 / 1e9, "s") };
    let decimals = usize::from(value < 10.0) + usize::from(value < 1.0);
    format!("{value:.decimals$} {unit}")
}

/// A drawing in progress.
struct Drawing<'a> {
    data: Data,
    lanes: BTreeMap<NodeId, usize>,
    incarnations: BTreeMap<Incarnation, LifelineIndex>,
    kinds: BTreeMap<Kind, &'a str>,
    now: BTreeMap<LifelineIndex, Times>,
    /// Message indexes by the record index of their broadcast. If the trace lacks the broadcast, `known` finds them by
    /// id.
    sent: BTreeMap<usize, usize>,
    known: BTreeMap<MessageId, usize>,
    frames: BTreeMap<usize, usize>,
    last_frame: BTreeMap<(Incarnation, Incarnation, TraceLane, u64), usize>,
    paused: BTreeMap<usize, u64>,
    /// For each pair of lanes: how many partitions block it, and since when.
    parted: BTreeMap<(usize, usize), (u32, u64)>,
}

impl<'a> Drawing<'a> {
    fn new(trace: &'a Trace) -> Self {
        let header = &trace.header;
        let data = Data {
            about: header.about.clone(),
            command: header.command.clone(),
            violation: header.violation.clone(),
            complete: trace.tail == TraceEnd::Finished,
            clock: header.clock,
            epoch_unix_ns: header.epoch_unix_ns,
            end: trace.records.iter().map(|record| record.at).max().unwrap_or(0),
            lanes: Vec::new(),
            incarnations: Vec::new(),
            pauses: Vec::new(),
            parts: Vec::new(),
            messages: Vec::new(),
            frames: Vec::new(),
            marks: Vec::new(),
        };
        let mut drawing = Drawing {
            data,
            lanes: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            kinds: header.kinds.iter().map(|name| (Kind::of(name), name.as_str())).collect(),
            now: BTreeMap::new(),
            sent: BTreeMap::new(),
            known: BTreeMap::new(),
            frames: BTreeMap::new(),
            last_frame: BTreeMap::new(),
            paused: BTreeMap::new(),
            parted: BTreeMap::new(),
        };
        let mut nodes: Vec<(NodeId, &str, bool)> = Vec::new();
        for record in &trace.records {
            if let TraceEvent::Started { name, voter } = &record.what
                && nodes.iter().all(|(node, ..)| *node != record.incarnation.node)
            {
                nodes.push((record.incarnation.node, name, *voter));
            }
        }
        if header.clock == TimeBase::Wall {
            nodes.sort_by_key(|(_, name, _)| *name); // the start order of real nodes is arbitrary
        }
        nodes.sort_by_key(|(.., voter)| !voter);
        for (node, name, voter) in nodes {
            drawing.lane(node, name, voter);
        }
        drawing
    }

    fn lane(&mut self, node: NodeId, name: &str, voter: bool) -> usize {
        let lanes = &mut self.data.lanes;
        *self.lanes.entry(node).or_insert_with(|| {
            lanes.push(LaneData { name: name.to_owned(), voter });
            lanes.len() - 1
        })
    }

    fn lane_of(&mut self, node: NodeId) -> usize {
        self.lane(node, &node.to_string(), true)
    }

    /// Returns an incarnation's index. An unknown incarnation is added as unrecorded, starting at `at`.
    fn incarnation(&mut self, incarnation: Incarnation, at: u64) -> LifelineIndex {
        if let Some(place) = self.incarnations.get(&incarnation) {
            return *place;
        }
        let lane = self.lane_of(incarnation.node);
        let number = self.data.incarnations.iter().filter(|other| other.lane == lane).count() + 1;
        let incarnation_number = incarnation.number.0;
        let (end, why) = ("unrecorded", String::new());
        self.data.incarnations.push(IncarnationData {
            lane,
            number,
            incarnation_number,
            from: at,
            until: at,
            end,
            why,
        });
        self.incarnations.insert(incarnation, self.data.incarnations.len() - 1);
        self.data.incarnations.len() - 1
    }

    fn end(&mut self, me: LifelineIndex, at: u64, end: &'static str, why: &str) {
        let incarnation = &mut self.data.incarnations[me];
        // A later record with the real reason replaces "cut".
        if matches!(incarnation.end, "up" | "cut") {
            (incarnation.end, incarnation.until, incarnation.why) = (end, at.max(incarnation.from), why.to_owned());
        }
        let lane = incarnation.lane;
        self.resume(lane, at);
    }

    fn resume(&mut self, lane: usize, at: u64) {
        if let Some(from) = self.paused.remove(&lane) {
            self.data.pauses.push((lane, from, at));
        }
    }

    fn part(&mut self, from: usize, to: NodeId, at: u64) {
        let to = self.lane_of(to);
        let parted = self.parted.entry((from, to)).or_insert((0, at));
        parted.0 += 1;
    }

    fn fix(&mut self, pair: (usize, usize), at: u64, all: bool) {
        let Some((count, since)) = self.parted.get_mut(&pair) else { return };
        *count -= 1;
        if *count == 0 || all {
            self.data.parts.push((pair.0, pair.1, *since, at));
            self.parted.remove(&pair);
        }
    }

    fn mark(
        &mut self,
        me: LifelineIndex,
        at: u64,
        what: &'static str,
        peer: Option<Incarnation>,
        text: impl Into<String>,
    ) {
        let peer = peer.map(|peer| self.incarnation(peer, at));
        self.data.marks.push(Marker { incarnation: me, at, what, peer, text: text.into() });
    }

    fn add(&mut self, place: usize, record: &'a TraceRecord, broadcast: Option<usize>, sending: Option<usize>) {
        let at = record.at;
        let me = self.incarnation(record.incarnation, at);
        let lane = self.data.incarnations[me].lane;
        match &record.what {
            TraceEvent::Started { .. } => {
                let incarnation = &mut self.data.incarnations[me];
                (incarnation.from, incarnation.until, incarnation.end) = (at, at, "up");
            }
            TraceEvent::Crashed => self.end(me, at, "crashed", ""),
            TraceEvent::Failed { why } => self.end(me, at, "failed", why),
            TraceEvent::Superseded => self.end(me, at, "ended by its peers", ""),
            TraceEvent::Stopped => self.end(me, at, "stopped", ""),
            TraceEvent::Cut => self.end(me, at, "cut", ""),
            TraceEvent::Paused => _ = self.paused.entry(lane).or_insert(at),
            TraceEvent::Resumed => self.resume(lane, at),
            TraceEvent::Jumped { ns } => self.mark(me, at, "jumped", None, format!("{} ms", ns / 1_000_000)),
            TraceEvent::Broadcast { via, to, body } => {
                let to = to.map(|to| self.lane_of(to));
                let message = self.message(me, via.clone(), body, to);
                self.data.messages[message].at = Some(at);
                self.data.messages[message].times = self.tick(me, None);
                self.sent.insert(place, message);
            }
            TraceEvent::Delivered { id, body, stamp } => {
                let message = match broadcast.and_then(|place| self.sent.get(&place)).or(self.known.get(id)) {
                    Some(message) => *message,
                    None => {
                        let origin = self.incarnation(id.origin, at);
                        let via = self.kind(id.delivery);
                        self.message(origin, via, body, None)
                    }
                };
                self.known.insert(*id, message);
                let cause = self.data.messages[message].times.clone();
                let times = self.tick(me, Some(&cause));
                let it = &mut self.data.messages[message];
                it.id.get_or_insert_with(|| id.to_string());
                let (lamport, vector) = (stamp.lamport, stamp.vector.clone());
                let again =
                    it.deliveries.iter().any(|earlier| self.data.incarnations[earlier.incarnation].lane == lane);
                it.deliveries.push(DeliveryArrow { incarnation: me, at, times, again, lamport, vector });
            }
            TraceEvent::Joined { peer } => self.mark(me, at, "joined", Some(*peer), ""),
            TraceEvent::Ended { peer, why } => {
                let why = match why {
                    TraceEndReason::Succeeded => "a newer incarnation appeared",
                    TraceEndReason::Decided => EXCLUDED,
                    TraceEndReason::Left => "it left",
                };
                self.mark(me, at, "ended", Some(*peer), why);
            }
            TraceEvent::Suspected { peer } => self.mark(me, at, "suspected", Some(*peer), ""),
            TraceEvent::Restored { peer } => self.mark(me, at, "restored", Some(*peer), ""),
            TraceEvent::HoldingBack { peer, holding } => {
                let text = if *holding { "" } else { "no longer" };
                self.mark(me, at, "holding back", Some(*peer), text);
            }
            TraceEvent::Missing { via, origin, first, last } => {
                self.mark(me, at, "missing", Some(*origin), format!("{via}, batches {first} to {last}"));
            }
            TraceEvent::Sent(frame) => {
                let to = self.incarnation(frame.peer, at);
                let FrameId { lane, number, component, bytes, .. } = *frame;
                let component = self.kind(Kind(component));
                let (sent, arrived, lost) = (at, None, false);
                self.frames.insert(place, self.data.frames.len());
                self.last_frame.insert((record.incarnation, frame.peer, lane, number), self.data.frames.len());
                self.data.frames.push(FrameData { from: me, to, sent, arrived, lost, component, lane, number, bytes });
            }
            TraceEvent::Lost(FrameId { peer, lane, number, .. }) => {
                if let Some(frame) = self.last_frame.get(&(record.incarnation, *peer, *lane, *number)) {
                    self.data.frames[*frame].lost = true;
                }
            }
            TraceEvent::Arrived(_) => {
                if let Some(frame) = sending.and_then(|place| self.frames.get(&place)) {
                    self.data.frames[*frame].arrived = Some(at);
                    self.data.frames[*frame].lost = false; // a copy of it came through
                }
            }
            TraceEvent::Parted { to } => self.part(lane, *to, at),
            TraceEvent::Mended { to } => {
                let to = self.lane_of(*to);
                self.fix((lane, to), at, false);
            }
            TraceEvent::Healed => {
                for pair in self.parted.keys().copied().collect::<Vec<_>>() {
                    self.fix(pair, at, true);
                }
                self.mark(me, at, "healed", None, "all faults stop");
            }
            TraceEvent::Disk { text } => self.mark(me, at, "disk", None, text),
            TraceEvent::Published { event, text } => self.mark(me, at, "published", None, format!("{event}: {text}")),
            TraceEvent::Marked { name } => self.mark(me, at, "marked", None, name),
            TraceEvent::Dropped { records } => {
                self.mark(me, at, "dropped", None, format!("{records} records are missing"));
            }
            TraceEvent::Full { bytes_max } => {
                self.mark(me, at, "full", None, format!("recording ended at {bytes_max} bytes"));
            }
        }
        let incarnation = &mut self.data.incarnations[me];
        if incarnation.end == "up" {
            incarnation.until = incarnation.until.max(at);
        }
    }

    fn kind(&self, kind: Kind) -> String {
        self.kinds.get(&kind).map_or_else(|| format!("{kind:?}"), |name| (*name).to_owned())
    }

    fn message(&mut self, incarnation: LifelineIndex, via: String, body: &str, to: Option<usize>) -> usize {
        let (body, times) = (body.to_owned(), Times::default());
        self.data.messages.push(MessageArrow {
            id: None,
            incarnation,
            via,
            body,
            to,
            at: None,
            times,
            deliveries: Vec::new(),
        });
        self.data.messages.len() - 1
    }

    /// Advances the logical time of `me` past `cause` and returns the time of the new event.
    fn tick(&mut self, me: LifelineIndex, cause: Option<&Times>) -> Times {
        let now = self.now.entry(me).or_default();
        if let Some(Times(lamport, vector)) = cause {
            now.0 = now.0.max(*lamport);
            for (incarnation, count) in vector {
                let known = now.1.entry(*incarnation).or_insert(0);
                *known = (*known).max(*count);
            }
        }
        now.0 += 1;
        *now.1.entry(me).or_insert(0) += 1;
        now.clone()
    }

    fn finish(mut self) -> Data {
        let end = self.data.end;
        for lane in self.paused.keys().copied().collect::<Vec<_>>() {
            self.resume(lane, end);
        }
        for pair in self.parted.keys().copied().collect::<Vec<_>>() {
            self.fix(pair, end, true);
        }
        for incarnation in self.data.incarnations.iter_mut().filter(|incarnation| incarnation.end == "up") {
            incarnation.until = end;
        }
        self.data
    }
}
