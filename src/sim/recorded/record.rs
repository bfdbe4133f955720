//! Converts the simulator's in-memory trace to a trace that can be saved.

use crate::base::id::Kind;
use crate::base::trace::{
    TimeBase, Trace, TraceEnd, TraceEndReason, TraceEvent, TraceHeader, TraceRecord, TraceTimestamps, text,
};
use crate::component::{EndReason, Target};
use crate::protocol;
use crate::sim::diagram::Replay;
use crate::sim::{self, FrameEvent, FrameFate};

/// Converts a world's trace, including its frames, to a trace that can be saved. Progress reports of broadcasts are
/// omitted.
pub fn record(world: &sim::SimTrace, about: &str) -> Trace {
    let mut header = TraceHeader::new(TimeBase::Virtual, 0, about);
    header.kinds = world.kinds().values().map(|name| (*name).to_owned()).collect();
    header.kinds.sort_unstable();
    let mut records = Vec::with_capacity(world.records().len() + world.frames().len());
    let mut frames = world.frames().iter().peekable();
    for (place, record) in world.records().iter().enumerate() {
        while let Some(passage) = frames.next_if(|passage| passage.after <= place) {
            records.push(frame(passage));
        }
        if let Some(what) = what(world, record) {
            records.push(TraceRecord { at: record.at.0, incarnation: record.incarnation, what });
        }
    }
    records.extend(frames.map(frame));
    Trace { header, records, tail: TraceEnd::Finished }
}

impl sim::SimTrace {
    /// Draws the run as a page that a browser shows without a network: a headline, a list of events, and a line for
    /// each node, with messages, crashes, suspicions and partitions.
    ///
    /// ```
    /// use nodewright::Node;
    /// use nodewright::sim::World;
    /// use std::time::Duration;
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let mut world = World::new(7);
    /// for name in ["alpha", "beta"] {
    ///     world.add_node(name, Node::new(name, 0, 1).stack()?);
    /// }
    /// world.run_for(Duration::from_secs(1));
    /// let file = std::env::temp_dir().join("run.html");
    /// std::fs::write(&file, world.trace().diagram("two nodes, seed 7"))?;
    /// # assert!(std::fs::read_to_string(&file)?.contains("two nodes, seed 7"));
    /// # std::fs::remove_file(file)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn diagram(&self, title: &str) -> String {
        Replay::of(&self.with_notes(title)).html()
    }

    /// Converts the trace like [`record`], and adds the lines of the transcript.
    pub(crate) fn with_notes(&self, title: &str) -> Trace {
        let mut trace = record(self, title);
        trace.records.extend(self.notes().iter().map(|note| {
            let what = TraceEvent::Published { event: "transcript".into(), text: note.text.clone() };
            TraceRecord { at: note.at.0, incarnation: note.incarnation, what }
        }));
        trace.records.sort_by_key(|record| record.at);
        trace
    }
}

fn frame(passage: &FrameEvent) -> TraceRecord {
    let what = match passage.how {
        FrameFate::Sent => TraceEvent::Sent(passage.frame),
        FrameFate::Lost => TraceEvent::Lost(passage.frame),
        FrameFate::Arrived => TraceEvent::Arrived(passage.frame),
    };
    TraceRecord { at: passage.at.0, incarnation: passage.incarnation, what }
}

fn what(world: &sim::SimTrace, record: &sim::SimRecord) -> Option<TraceEvent> {
    let kind = |kind: &Kind| world.kinds().get(kind).map_or_else(|| format!("{kind:?}"), |name| (*name).to_owned());
    Some(match &record.what {
        sim::SimTraceEvent::Started => {
            let node = record.incarnation.node;
            let name = world.nodes().get(&node).map_or_else(|| node.to_string(), |name| name.to_string());
            TraceEvent::Started { name, voter: !world.observers().contains(&node) }
        }
        sim::SimTraceEvent::Crashed => TraceEvent::Crashed,
        sim::SimTraceEvent::Failed(why) => TraceEvent::Failed { why: why.to_string() },
        sim::SimTraceEvent::Superseded => TraceEvent::Superseded,
        sim::SimTraceEvent::Stopped => TraceEvent::Stopped,
        sim::SimTraceEvent::Paused => TraceEvent::Paused,
        sim::SimTraceEvent::Resumed => TraceEvent::Resumed,
        sim::SimTraceEvent::Jumped(ns) => TraceEvent::Jumped { ns: *ns },
        sim::SimTraceEvent::Broadcast { via, target, body } => {
            let to = if let Target::Node(to) = target { Some(*to) } else { None };
            TraceEvent::Broadcast { via: kind(via), to, body: text(body) }
        }
        sim::SimTraceEvent::Delivered { id, body } => {
            TraceEvent::Delivered { id: *id, body: text(body), stamp: TraceTimestamps::default() }
        }
        sim::SimTraceEvent::Progressed(_) => return None,
        sim::SimTraceEvent::Joined(peer) => TraceEvent::Joined { peer: *peer },
        sim::SimTraceEvent::Ended(peer, why) => TraceEvent::Ended { peer: *peer, why: end_why(*why) },
        sim::SimTraceEvent::Published(event) => protocol::traced_events::record(event),
        sim::SimTraceEvent::Parted(to) => TraceEvent::Parted { to: *to },
        sim::SimTraceEvent::Mended(to) => TraceEvent::Mended { to: *to },
        sim::SimTraceEvent::Healed => TraceEvent::Healed,
        sim::SimTraceEvent::Disk(text) => TraceEvent::Disk { text: text.to_string() },
        sim::SimTraceEvent::Marked(name) => TraceEvent::Marked { name: (*name).to_owned() },
    })
}

fn end_why(why: EndReason) -> TraceEndReason {
    match why {
        EndReason::Restarted => TraceEndReason::Succeeded,
        EndReason::Excluded => TraceEndReason::Decided,
        EndReason::Left => TraceEndReason::Left,
    }
}
