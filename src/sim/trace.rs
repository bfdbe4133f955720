//! The in-memory trace of a world, which is the only input of the checkers.
//!
//! [`transcript()`] compares a run with a text file that a reviewer can read.

use crate::base::error::CallError;
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::base::time::Time;
use crate::base::trace::FrameId;
use crate::component::{AnyCall, EndReason, Progress, Target, To};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};
use std::path::Path;
use std::sync::Arc;

/// Environment variable that rewrites transcripts instead of comparing.
const REWRITE: &str = "NODEWRIGHT_REWRITE";

/// An event on one node, with its time.
#[derive(Clone, Debug)]
pub struct SimRecord {
    /// When, in the world's time.
    pub at: Time,
    /// The affected incarnation. Network events are recorded for the sending node.
    pub incarnation: Incarnation,
    /// The recorded event.
    pub what: SimTraceEvent,
}

/// The kinds of events in a simulator trace.
#[derive(Clone, Debug)]
pub enum SimTraceEvent {
    /// The incarnation started.
    Started,
    /// The incarnation crashed and lost its memory.
    Crashed,
    /// A component's fault ended the incarnation, for the given reason.
    Failed(Arc<str>),
    /// The peers ended the incarnation; the node restarts.
    Superseded,
    /// Graceful stop.
    Stopped,
    /// The node was paused.
    Paused,
    /// The node resumed.
    Resumed,
    /// The node's clock jumped forward by this many nanoseconds.
    Jumped(u64),
    /// The user broadcast a message.
    Broadcast {
        /// The delivery component.
        via: Kind,
        /// The recipients.
        target: Target,
        /// The message.
        body: Bytes,
    },
    /// A message was delivered to the user.
    Delivered {
        /// The message's id.
        id: MessageId,
        /// The message.
        body: Bytes,
    },
    /// The user received a progress report for its broadcasts.
    Progressed(Progress),
    /// The node's components learn of a peer's incarnation.
    Joined(Incarnation),
    /// The node's components learn that a peer's incarnation has ended.
    Ended(Incarnation, EndReason),
    /// A component published an event.
    Published(AnyEvent),
    /// The path from this node to the given node was blocked: frames are lost.
    Parted(NodeId),
    /// The path was unblocked. Another partition may still block it.
    Mended(NodeId),
    /// All faults stopped and all partitions ended.
    Healed,
    /// Something happened to the node's disk.
    Disk(Arc<str>),
    /// The test marked a point.
    Marked(&'static str),
}

/// A frame was sent, lost or received. Heartbeats and bare acknowledgements are not recorded.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct FrameEvent {
    /// Number of trace records before this event.
    pub after: usize,
    /// When, in the world's time.
    pub at: Time,
    /// The sender or receiver that recorded the event.
    pub incarnation: Incarnation,
    /// Whether the frame was sent, lost or received.
    pub how: FrameFate,
    /// Which frame; its `peer` is the other end.
    pub frame: FrameId,
}

/// An extra line for transcripts and diagrams. Checkers and the hash ignore notes.
#[derive(Clone, Debug)]
pub(super) struct Note {
    /// Number of trace records before this note.
    pub(super) after: usize,
    pub(super) at: Time,
    pub(super) incarnation: Incarnation,
    pub(super) text: String,
}

/// The kinds of frame events.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum FrameFate {
    /// The frame was sent.
    Sent,
    /// The frame was lost. Recorded for the sender.
    Lost,
    /// The frame arrived and was accepted.
    Arrived,
}

/// A world's records, and a hash over them and over every step of the world.
#[derive(Default)]
pub struct SimTrace {
    records: Vec<SimRecord>,
    /// The frame events. Stored separately from the records, because checkers and transcripts do not use them.
    frames: Vec<FrameEvent>,
    /// Messages of components, if the world shows them.
    notes: Vec<Note>,
    pub(super) shows_messages: bool,
    observers: BTreeSet<NodeId>,
    hash: u64,
    node_names: BTreeMap<NodeId, Arc<str>>,
    kind_names: BTreeMap<Kind, &'static str>,
}

impl SimTrace {
    /// A trace with nodes of these names, for hand-made records.
    pub fn with_nodes(names: &[&str]) -> Self {
        let mut trace = SimTrace::default();
        for name in names {
            trace.name_node(NodeId::from_name(name), (*name).into(), true);
        }
        trace
    }

    /// The records in the order in which they happened.
    pub fn records(&self) -> &[SimRecord] {
        &self.records
    }

    /// A hash of all that happened: equal for two runs of one seed.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Appends a record.
    pub fn push(&mut self, at: Time, incarnation: Incarnation, what: SimTraceEvent) {
        self.mix(at.0 ^ incarnation.node.0.rotate_left(32) ^ incarnation.number.0);
        self.mix_what(&what);
        self.records.push(SimRecord { at, incarnation, what });
    }

    /// Returns an incarnation's display name, such as `alpha.1`.
    pub fn name(&self, incarnation: Incarnation) -> String {
        match self.node_names.get(&incarnation.node) {
            Some(name) => format!("{name}.{}", incarnation.number.0),
            None => incarnation.to_string(),
        }
    }

    /// Returns the records as text, one per line. Includes the messages of components if the world shows them
    /// ([`World::show_messages`](super::World::show_messages)).
    pub fn transcript(&self) -> String {
        let mut text = String::new();
        let mut notes = self.notes.iter().peekable();
        // writing to a String cannot fail
        for (place, record) in self.records.iter().enumerate() {
            while let Some(note) = notes.next_if(|note| note.after <= place) {
                let _ = writeln!(text, "{}{}", self.place(note.at, note.incarnation), note.text);
            }
            let _ = writeln!(text, "{}", Line { trace: self, record });
        }
        for note in notes {
            let _ = writeln!(text, "{}{}", self.place(note.at, note.incarnation), note.text);
        }
        text
    }

    /// The beginning of a line: time and incarnation.
    fn place(&self, Time(at): Time, incarnation: Incarnation) -> String {
        format!("{:>5}.{:06} {:<9} ", at / 1_000_000_000, at % 1_000_000_000 / 1000, self.name(incarnation))
    }

    pub(super) fn notes(&self) -> &[Note] {
        &self.notes
    }

    fn note(&mut self, at: Time, incarnation: Incarnation, text: String) {
        self.notes.push(Note { after: self.records.len(), at, incarnation, text });
    }

    pub(super) fn note_sent(&mut self, at: Time, incarnation: Incarnation, component: Kind, to: To, text: &str) {
        let to = match to {
            To::All => "all voters".to_string(),
            To::Incarnation(to) => self.name(to),
        };
        let text = format!("sends {} {} to {to}", self.kind_name(component), self.with_names(text));
        self.note(at, incarnation, text);
    }

    /// Replaces the numbers of nodes by their names.
    fn with_names(&self, text: &str) -> String {
        self.node_names.iter().fold(text.to_string(), |text, (id, name)| text.replace(&id.0.to_string(), name))
    }

    pub(super) fn note_call(&mut self, at: Time, incarnation: Incarnation, call: &AnyCall) {
        if self.shows_messages {
            let question = format!("{call:?}"); // the path of a type
            let question = question.rsplit("::").next().unwrap_or_default();
            let text = format!("is called by the user: {} {question}", self.kind_name(call.to()));
            self.note(at, incarnation, text);
        }
    }

    pub(super) fn note_answer(&mut self, at: Time, incarnation: Incarnation, failure: Option<&CallError>) {
        if self.shows_messages {
            let text = failure.map_or("answers the user".into(), |why| format!("does not answer the user: {why}"));
            self.note(at, incarnation, text);
        }
    }

    pub(super) fn note_received(
        &mut self,
        at: Time,
        incarnation: Incarnation,
        component: Kind,
        from: Incarnation,
        text: &str,
    ) {
        let (text, from) = (self.with_names(text), self.name(from));
        let text = format!("receives {} {text} from {from}", self.kind_name(component));
        self.note(at, incarnation, text);
    }

    fn kind_name(&self, kind: Kind) -> String {
        self.kind_names.get(&kind).map_or_else(|| format!("{kind:?}"), |name| (*name).to_owned())
    }

    /// The nodes' names.
    pub fn nodes(&self) -> &BTreeMap<NodeId, Arc<str>> {
        &self.node_names
    }

    /// The nodes that have no vote.
    pub fn observers(&self) -> &BTreeSet<NodeId> {
        &self.observers
    }

    /// The components' names.
    pub(crate) fn kinds(&self) -> &BTreeMap<Kind, &'static str> {
        &self.kind_names
    }

    /// Returns the events of all frames with a payload, in chronological order.
    pub(crate) fn frames(&self) -> &[FrameEvent] {
        &self.frames
    }

    /// Gives a node its name, and says whether it votes.
    pub fn name_node(&mut self, id: NodeId, name: Arc<str>, voter: bool) {
        self.node_names.insert(id, name);
        if !voter {
            self.observers.insert(id);
        }
    }

    /// Adds a kind of component with its name.
    pub fn name_kind(&mut self, name: &'static str) {
        self.kind_names.insert(Kind::of(name), name);
    }

    /// Records a frame event.
    pub(super) fn pass(&mut self, at: Time, incarnation: Incarnation, how: FrameFate, frame: FrameId) {
        self.frames.push(FrameEvent { after: self.records.len(), at, incarnation, how, frame });
        if self.shows_messages && how == FrameFate::Lost {
            let (component, to) = (self.kind_name(Kind(frame.component)), self.name(frame.peer));
            self.note(at, incarnation, format!("loses a frame of {component} to {to} ({} B)", frame.bytes));
        }
    }

    /// Mixes `value` into the hash.
    #[inline]
    pub(super) fn mix(&mut self, value: u64) {
        let mixed = (self.hash ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.hash = mixed ^ (mixed >> 29);
    }

    fn mix_bytes(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.mix(u64::from_le_bytes(word) ^ ((chunk.len() as u64) << 56));
        }
    }

    fn mix_incarnation(&mut self, incarnation: Incarnation) {
        self.mix(incarnation.node.0.rotate_left(17) ^ incarnation.number.0);
    }

    fn mix_what(&mut self, what: &SimTraceEvent) {
        match what {
            SimTraceEvent::Started => self.mix(1),
            SimTraceEvent::Crashed => self.mix(2),
            SimTraceEvent::Failed(why) => self.mix_bytes(why.as_bytes()),
            SimTraceEvent::Superseded => self.mix(3),
            SimTraceEvent::Stopped => self.mix(4),
            SimTraceEvent::Paused => self.mix(5),
            SimTraceEvent::Resumed => self.mix(6),
            SimTraceEvent::Jumped(nanos) => self.mix(7 ^ nanos << 8),
            SimTraceEvent::Broadcast { via, body, .. } => {
                self.mix(8 ^ u64::from(via.0) << 8);
                self.mix_bytes(body);
            }
            SimTraceEvent::Delivered { id, body } => {
                self.mix(9 ^ id.batch << 8 ^ u64::from(id.index) << 48);
                self.mix_incarnation(id.origin);
                self.mix_bytes(body);
            }
            SimTraceEvent::Progressed(progress) => self.mix(10 ^ progress.delivered << 8 ^ progress.stable << 36),
            SimTraceEvent::Joined(incarnation) => self.mix_incarnation(*incarnation),
            SimTraceEvent::Ended(incarnation, why) => {
                self.mix(11 + *why as u64);
                self.mix_incarnation(*incarnation);
            }
            SimTraceEvent::Published(event) => {
                let mut mixer = Mixer(self);
                let _ = write!(mixer, "{event:?}");
            }
            SimTraceEvent::Parted(from) => self.mix(14 ^ from.0),
            SimTraceEvent::Mended(from) => self.mix(16 ^ from.0),
            SimTraceEvent::Healed => self.mix(15),
            SimTraceEvent::Disk(what) => self.mix_bytes(what.as_bytes()),
            SimTraceEvent::Marked(name) => self.mix_bytes(name.as_bytes()),
        }
    }
}

/// Hashes text as it is written.
struct Mixer<'a>(&'a mut SimTrace);

impl Write for Mixer<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.mix_bytes(text.as_bytes());
        Ok(())
    }
}

/// A record as a line of a transcript.
struct Line<'a> {
    trace: &'a SimTrace,
    record: &'a SimRecord,
}

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Line { trace, record } = self;
        let name = |incarnation: Incarnation| trace.name(incarnation);
        let node = |id: &NodeId| trace.node_names.get(id).map_or_else(|| id.to_string(), |name| name.to_string());
        let kind = |kind: Kind| trace.kind_name(kind);
        f.write_str(&trace.place(record.at, record.incarnation))?;
        match &record.what {
            SimTraceEvent::Started => write!(f, "starts"),
            SimTraceEvent::Crashed => write!(f, "crashes"),
            SimTraceEvent::Failed(why) => write!(f, "fails: {why}"),
            SimTraceEvent::Superseded => write!(f, "was ended by its peers"),
            SimTraceEvent::Stopped => write!(f, "stops"),
            SimTraceEvent::Paused => write!(f, "pauses"),
            SimTraceEvent::Resumed => write!(f, "resumes"),
            SimTraceEvent::Jumped(nanos) => write!(f, "jumps {} ms", nanos / 1_000_000),
            SimTraceEvent::Broadcast { via, target, body } => match target {
                Target::All => write!(f, "broadcasts {} {}", kind(*via), ShortBytes(body)),
                Target::Node(to) => write!(f, "sends {} {} to {}", kind(*via), ShortBytes(body), node(to)),
            },
            SimTraceEvent::Delivered { id, body } => {
                let (origin, via) = (name(id.origin), kind(id.delivery));
                write!(f, "delivers {via} {} of {origin} ({}.{})", ShortBytes(body), id.batch, id.index)
            }
            SimTraceEvent::Progressed(progress) => {
                let Progress { via, delivered, stable, .. } = progress;
                write!(f, "progress {} delivered {delivered} stable {stable}", kind(*via))?;
                match progress.failed {
                    Some(failed) => write!(f, " failed {}..={} {:?}", failed.first, failed.last, failed.why),
                    None => Ok(()),
                }
            }
            SimTraceEvent::Joined(incarnation) => write!(f, "sees {} join", name(*incarnation)),
            SimTraceEvent::Ended(incarnation, why) => write!(f, "sees {} end: {why:?}", name(*incarnation)),
            SimTraceEvent::Published(event) => {
                write!(f, "publishes {} {}", event.event_type().name, EventText { trace, event })
            }
            SimTraceEvent::Parted(to) => write!(f, "cannot reach {}", node(to)),
            SimTraceEvent::Mended(to) => write!(f, "can reach {} again", node(to)),
            SimTraceEvent::Healed => write!(f, "sees all faults healed"),
            SimTraceEvent::Disk(what) => write!(f, "disk: {what}"),
            SimTraceEvent::Marked(mark) => write!(f, "--- {mark}"),
        }
    }
}

/// An event's text with node numbers replaced by names.
struct EventText<'a> {
    trace: &'a SimTrace,
    event: &'a AnyEvent,
}

impl fmt::Display for EventText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = format!("{:?}", self.event);
        for (id, name) in &self.trace.node_names {
            text = text.replace(&id.to_string(), name);
        }
        f.write_str(&text)
    }
}

/// Bytes as text where they are text, shortened.
struct ShortBytes<'a>(&'a [u8]);

impl fmt::Display for ShortBytes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match std::str::from_utf8(self.0) {
            Ok(text) if text.len() <= 40 => write!(f, "{text:?}"),
            _ => write!(f, "({} B, {:08x})", self.0.len(), crc32c::crc32c(self.0)),
        }
    }
}

/// Compares a trace with the text in `file`, or writes it there when
/// `NODEWRIGHT_REWRITE=1` is set.
///
/// # Errors
/// The first line that differs, or why the file cannot be read or written.
pub fn transcript(trace: &SimTrace, file: impl AsRef<Path>) -> Result<(), String> {
    kept(&trace.transcript(), file)
}

/// Like [`transcript`], for any text.
///
/// # Errors
/// As [`transcript`].
pub fn kept(text: &str, file: impl AsRef<Path>) -> Result<(), String> {
    let file = file.as_ref();
    if std::env::var_os(REWRITE).is_some() {
        return std::fs::write(file, text).map_err(|error| format!("{}: {error}", file.display()));
    }
    let kept = std::fs::read_to_string(file)
        .map_err(|error| format!("{}: {error}; {REWRITE}=1 rewrites it", file.display()))?;
    let mut lines = text.lines().zip(kept.lines()).enumerate();
    if let Some((at, (now, then))) = lines.find(|(_, (now, then))| now != then) {
        let file = file.display();
        return Err(format!("{file}:{}: differs\n  kept: {then}\n  now:  {now}\n{REWRITE}=1 rewrites it", at + 1));
    }
    if text.lines().count() != kept.lines().count() {
        let (now, then) = (text.lines().count(), kept.lines().count());
        return Err(format!("{}: {then} lines kept, now {now}; {REWRITE}=1 rewrites it", file.display()));
    }
    Ok(())
}
