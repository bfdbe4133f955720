//! The facts of a run, as the page and the JSON form present them. All times are nanoseconds since the start.

use crate::base::trace::{TimeBase, TraceLane};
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
    /// Lane, from, until.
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
