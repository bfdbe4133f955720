//! Records a node's activity into a [trace](crate::base::trace) in the background.
//!
//! Recording an event only queues it and never blocks. A separate thread encodes, hashes and writes the entries.
//!
//! **Bound.** The queue holds at most [`ENTRIES_MAX`] entries and [`QUEUE_BYTES_MAX`] bytes of messages. Further
//! entries are dropped, and a marker in the trace gives their number. When the file reaches its size limit, a
//! marker is written and recording ends. The oldest records are kept, because a run can be checked only if its
//! beginning is known.
//!
//! Records reach the operating system within [`FLUSH_EVERY`], so a killed process loses only its latest records.

use super::clock::NodeClock;
use super::transport::{FrameDirection, FrameObserver, private};
use crate::base::codec::Batch;
use crate::base::envelope::Content;
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind, MessageId};
use crate::base::time::Time;
use crate::base::trace::{
    self, FrameId, TraceEndReason, TraceEvent, TraceHeader, TraceRecord, TraceTimestamps, Writer, text,
};
use crate::component::{DeliveredBatch, EndReason, Lane, PeerChange, Target};
use crate::protocol::link::{self, FrameHeader};
use std::fs::File;
use std::io::{self, BufWriter};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Maximum number of queued entries.
const ENTRIES_MAX: usize = 1 << 16;
/// Maximum size of the queued messages, in bytes.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// Maximum time for which records stay buffered in this process.
const FLUSH_EVERY: Duration = Duration::from_millis(20);
/// Space reserved for the last record and the final markers, based on the maximum line length.
const RESERVE_BYTES: u64 = 2 * trace::LINE_BYTES_MAX as u64;
/// Maximum number of entries in a recorded vector time. Longer vectors are omitted.
const VECTOR_MAX: usize = 256;

/// Settings for recording a trace.
#[derive(Clone, Debug)]
pub struct Recording {
    /// The trace file to create. An existing file is never overwritten.
    pub path: PathBuf,
    /// Maximum file size in bytes; at least 1 MiB.
    pub bytes_max: u64,
    /// The user's component. Only its broadcasts and deliveries are recorded as messages.
    pub user: Kind,
    /// Converts a published event to a trace event.
    pub event: fn(&AnyEvent) -> TraceEvent,
}

/// Queues records for the writer thread.
pub(super) struct TraceRecorder {
    user: Kind,
    event: fn(&AnyEvent) -> TraceEvent,
    queue: flume::Sender<(Time, Incarnation, QueuedRecord)>,
    shared: Arc<RecorderState>,
    /// The writer thread. Taken and joined by `end`.
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Default)]
struct RecorderState {
    bytes: AtomicUsize,
    dropped: AtomicU64,
}

enum QueuedRecord {
    Record(TraceEvent),
    Broadcast(Kind, Target, Batch),
    Delivered(DeliveredBatch),
    End,
}

impl QueuedRecord {
    fn bytes(&self) -> usize {
        match self {
            QueuedRecord::Broadcast(_, _, batch) => batch.run().len(),
            QueuedRecord::Delivered(delivered) => delivered.batch.run().len(),
            QueuedRecord::Record(_) | QueuedRecord::End => 0,
        }
    }

    fn records(&self) -> u64 {
        match self {
            QueuedRecord::Broadcast(_, _, batch) => batch.count().into(),
            QueuedRecord::Delivered(delivered) => delivered.batch.count().into(),
            QueuedRecord::Record(_) => 1,
            QueuedRecord::End => 0,
        }
    }
}

impl TraceRecorder {
    /// Creates the file and starts the writer thread.
    pub(super) fn start(recording: &Recording, node: &str, kinds: &[&str], clock: NodeClock) -> io::Result<Self> {
        let file = private::file_options().write(true).create_new(true).open(&recording.path)?;
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let epoch = u64::try_from(unix.as_nanos()).unwrap_or(u64::MAX).saturating_sub(clock.now().0);
        let mut header = TraceHeader::new(trace::TimeBase::Wall, epoch, node);
        header.kinds = kinds.iter().map(|kind| (*kind).to_owned()).collect();
        let file = Writer::begin(BufWriter::with_capacity(256 << 10, file), &header)?;
        let (queue, entries) = flume::bounded(ENTRIES_MAX);
        let shared = Arc::new(RecorderState::default());
        let (kinds, bytes_max, last) = (header.kinds, recording.bytes_max, (Time::ZERO, NOBODY));
        let writing = TraceOutput { file, kinds, bytes_max, shared: shared.clone(), last };
        let thread = Builder::new().name(format!("nw-{node}-trace")).spawn(move || {
            if let Err(error) = writing.run(&entries) {
                log::error!(target: "nodewright::trace", "recording ends, the trace is incomplete: {error}");
            }
        })?;
        let (user, event) = (recording.user, recording.event);
        Ok(TraceRecorder { user, event, queue, shared, thread: Mutex::new(Some(thread)) })
    }

    fn push(&self, at: Time, incarnation: Incarnation, entry: QueuedRecord) {
        let (bytes, records) = (entry.bytes(), entry.records());
        if self.shared.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= QUEUE_BYTES_MAX {
            match self.queue.try_send((at, incarnation, entry)) {
                Ok(()) => return,
                Err(flume::TrySendError::Disconnected(_)) => return, // recording has ended
                Err(flume::TrySendError::Full(_)) => {}
            }
        }
        self.shared.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.shared.dropped.fetch_add(records, Ordering::Relaxed);
    }

    /// Records an event of `incarnation`.
    pub(super) fn record(&self, at: Time, incarnation: Incarnation, what: TraceEvent) {
        self.push(at, incarnation, QueuedRecord::Record(what));
    }

    /// Records a broadcast request to `via`, if it is from the user's component.
    pub(super) fn broadcast(
        &self,
        at: Time,
        incarnation: Incarnation,
        from: Kind,
        via: Kind,
        target: Target,
        batch: &Batch,
    ) {
        if from == self.user {
            self.push(at, incarnation, QueuedRecord::Broadcast(via, target, batch.clone()));
        }
    }

    /// Records a batch just before its delivery, if it is for the user's component.
    pub(super) fn delivered(&self, at: Time, incarnation: Incarnation, to: Kind, delivered: &DeliveredBatch) {
        if to == self.user {
            self.push(at, incarnation, QueuedRecord::Delivered(delivered.clone()));
        }
    }

    /// Records a published event.
    pub(super) fn published(&self, at: Time, incarnation: Incarnation, event: &AnyEvent) {
        self.record(at, incarnation, (self.event)(event));
    }

    /// Records a peer change. Clients are skipped, because they connect and disconnect often.
    pub(super) fn peer(&self, at: Time, incarnation: Incarnation, change: &PeerChange) {
        let (peer, what) = match change {
            PeerChange::Connected(_) | PeerChange::Disconnected(_) => return,
            PeerChange::Known { incarnation: peer, .. } => (peer, TraceEvent::Joined { peer: *peer }),
            PeerChange::Ended { incarnation: peer, why } => {
                let why = match why {
                    EndReason::Restarted => TraceEndReason::Succeeded,
                    EndReason::Excluded => TraceEndReason::Decided,
                    EndReason::Left => TraceEndReason::Left,
                };
                (peer, TraceEvent::Ended { peer: *peer, why })
            }
        };
        if !peer.node.is_client() {
            self.record(at, incarnation, what);
        }
    }

    /// Returns an observer that records the link frames of the incarnation `me`.
    pub(super) fn frames(self: &Arc<Self>, me: Incarnation) -> FrameObserver {
        let recorder = self.clone();
        FrameObserver::new(move |at, passing, peer, header| {
            if let Some(frame) = frame(header, peer) {
                let what =
                    if passing == FrameDirection::Sent { TraceEvent::Sent(frame) } else { TraceEvent::Arrived(frame) };
                recorder.record(at, me, what);
            }
        })
    }

    /// Ends the recording and blocks until all records are written.
    pub(super) fn end(&self) {
        // The writer keeps draining a full queue, so this cannot block forever.
        let _ = self.queue.send((Time::ZERO, NOBODY, QueuedRecord::End));
        if let Some(thread) = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take() {
            let _ = thread.join(); // The thread runs no component or user code.
        }
    }
}

impl std::fmt::Debug for TraceRecorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Recorder")
    }
}

const NOBODY: Incarnation =
    Incarnation { node: crate::base::id::NodeId(0), number: crate::base::id::IncarnationNumber(0) };

/// Returns the trace id of a frame; `None` for probes, frames without a block, and frames of clients.
fn frame(header: &FrameHeader, peer: Incarnation) -> Option<FrameId> {
    let lane = match header.lane {
        Lane::Probe => return None,
        Lane::Control => trace::TraceLane::Control,
        Lane::Data => trace::TraceLane::Data,
        Lane::Bulk => trace::TraceLane::Bulk,
    };
    let FrameHeader { seq: number, component, block_bytes: bytes, .. } = *header;
    let told = header.what == link::FrameKind::Block && !peer.node.is_client();
    told.then_some(FrameId { peer, lane, number, component: component.0, bytes })
}

/// State of the writer thread.
struct TraceOutput {
    file: Writer<BufWriter<File>>,
    kinds: Vec<String>,
    bytes_max: u64,
    shared: Arc<RecorderState>,
    /// Time and incarnation of the last entry.
    last: (Time, Incarnation),
}

/// `Ok(true)` if recording continues, `Ok(false)` if the file is full.
type TraceBudget = io::Result<bool>;

impl TraceOutput {
    fn run(mut self, entries: &flume::Receiver<(Time, Incarnation, QueuedRecord)>) -> io::Result<()> {
        let mut unflushed: Option<Instant> = None;
        loop {
            let entry = match unflushed {
                None => entries.recv().ok(),
                Some(since) => match entries.recv_deadline(since + FLUSH_EVERY) {
                    Ok(entry) => Some(entry),
                    Err(flume::RecvTimeoutError::Disconnected) => None,
                    Err(flume::RecvTimeoutError::Timeout) => {
                        self.file.flush()?;
                        unflushed = None;
                        continue;
                    }
                },
            };
            let (at, incarnation, entry) = entry.unwrap_or((self.last.0, self.last.1, QueuedRecord::End));
            let over = matches!(entry, QueuedRecord::End);
            if !over {
                self.last = (at, incarnation);
            }
            self.shared.bytes.fetch_sub(entry.bytes(), Ordering::Relaxed);
            let records = self.shared.dropped.swap(0, Ordering::Relaxed);
            let room = (records == 0 || self.push(TraceEvent::Dropped { records })?) && self.write(entry)?;
            if over || !room {
                return self.file.finish().map(drop);
            }
            let since = *unflushed.get_or_insert_with(Instant::now);
            if since.elapsed() >= FLUSH_EVERY {
                self.file.flush()?;
                unflushed = None;
            }
        }
    }

    fn write(&mut self, entry: QueuedRecord) -> TraceBudget {
        match entry {
            QueuedRecord::Record(what) => return self.push(what),
            QueuedRecord::Broadcast(via, target, batch) => {
                let via = self.kind(via);
                let to = if let Target::Node(to) = target { Some(to) } else { None };
                for message in batch.iter() {
                    if !self.push(TraceEvent::Broadcast { via: via.clone(), to, body: body(message) })? {
                        return Ok(false);
                    }
                }
            }
            QueuedRecord::Delivered(delivered) => {
                let vector = delivered.stamp.vector.iter().flat_map(|vector| vector.iter());
                let vector: Vec<_> =
                    vector.take(VECTOR_MAX + 1).map(|(incarnation, n)| (incarnation.to_string(), *n)).collect();
                let vector = if vector.len() > VECTOR_MAX { Vec::new() } else { vector };
                for (index, message) in delivered.batch.iter().enumerate() {
                    let index = index as u32;
                    let id = MessageId { index: delivered.id.index + index, ..delivered.id };
                    let lamport = delivered.lamport().map(|first| first + u64::from(index));
                    let stamp = TraceTimestamps { lamport, vector: vector.clone() };
                    if !self.push(TraceEvent::Delivered { id, body: body(message), stamp })? {
                        return Ok(false);
                    }
                }
            }
            QueuedRecord::End => {}
        }
        Ok(true)
    }

    /// Writes a record, or the `Full` marker if the file has reached its limit.
    fn push(&mut self, what: TraceEvent) -> TraceBudget {
        let (Time(at), incarnation) = self.last;
        let room = self.file.bytes() + RESERVE_BYTES <= self.bytes_max;
        let what = if room { what } else { TraceEvent::Full { bytes_max: self.bytes_max } };
        self.file.push(&TraceRecord { at, incarnation, what })?;
        if !room {
            log::warn!(target: "nodewright::trace", "the trace is full at {} bytes: recording ends", self.bytes_max);
        }
        Ok(room)
    }

    fn kind(&self, kind: Kind) -> String {
        let known = self.kinds.iter().find(|name| Kind::of(name) == kind);
        known.cloned().unwrap_or_else(|| format!("{kind:?}"))
    }
}

/// Returns the trace text of a user's message, without its header.
fn body(message: &[u8]) -> String {
    let (Content::Bytes(body) | Content::Typed(_, body)) = Content::take(message).unwrap_or(Content::Bytes(message));
    text(body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec::BatchBuilder;
    use crate::base::id::NodeId;
    use crate::base::trace::{Trace, TraceEnd};
    use std::io::BufReader;

    const ME: Incarnation = Incarnation { node: NodeId(7), number: crate::base::id::IncarnationNumber(1) };
    const APP: Kind = Kind::of("app");

    fn recording(name: &str, bytes_max: u64) -> Recording {
        let path = std::env::temp_dir().join(format!("nodewright-recorder-{name}-{}.trace", std::process::id()));
        _ = std::fs::remove_file(&path);
        Recording { path, bytes_max, user: APP, event: |_| TraceEvent::Healed }
    }

    fn batch(bytes: usize) -> Batch {
        let mut builder = BatchBuilder::default();
        builder.push(|out| Content::Bytes(&vec![1; bytes]).put(out));
        builder.take().expect("a message")
    }

    /// Runs `act` and returns the recorded trace and its file size.
    fn recorded(recording: &Recording, act: impl FnOnce(&TraceRecorder)) -> (Trace, u64) {
        let recorder =
            TraceRecorder::start(recording, "alpha", &["uniform", "app"], NodeClock::start()).expect("a file");
        act(&recorder);
        recorder.end();
        let file = File::open(&recording.path).expect("it is there");
        let bytes = file.metadata().expect("it has a size").len();
        let trace = Trace::load(BufReader::new(file)).expect("it is whole");
        std::fs::remove_file(&recording.path).expect("it is there");
        (trace, bytes)
    }

    fn broadcast(recorder: &TraceRecorder, at: u64, bytes: usize) {
        recorder.broadcast(Time(at), ME, APP, Kind::of("uniform"), Target::All, &batch(bytes));
    }

    #[test]
    fn what_has_no_room_in_the_queue_is_counted_and_marked() {
        let (trace, _) = recorded(&recording("dropped", 1 << 20), |recorder| {
            broadcast(recorder, 1, 3);
            broadcast(recorder, 2, QUEUE_BYTES_MAX);
            broadcast(recorder, 3, QUEUE_BYTES_MAX);
            broadcast(recorder, 4, 3);
        });
        let dropped =
            |record: &TraceRecord| if let TraceEvent::Dropped { records } = record.what { Some(records) } else { None };
        assert_eq!(trace.records.iter().filter_map(dropped).sum::<u64>(), 2);
        let kept = trace.records.iter().filter(|record| matches!(record.what, TraceEvent::Broadcast { .. })).count();
        assert_eq!((kept, trace.tail), (2, TraceEnd::Finished));
        assert!(matches!(&trace.records[0].what, TraceEvent::Broadcast { via, .. } if via == "uniform"));
    }

    #[test]
    fn a_full_file_says_so_and_stays_below_its_bound() {
        let recording = recording("full", 1 << 20);
        let (trace, bytes) = recorded(&recording, |recorder| {
            for at in 0..20_000 {
                broadcast(recorder, at, 100);
            }
        });
        assert_eq!(trace.records.last().map(|record| &record.what), Some(&TraceEvent::Full { bytes_max: 1 << 20 }));
        assert!((1 << 19..=1 << 20).contains(&bytes), "{bytes}");
    }

    #[test]
    fn a_trace_is_never_written_over() {
        let recording = recording("over", 1 << 20);
        std::fs::write(&recording.path, "precious").expect("a file");
        assert!(TraceRecorder::start(&recording, "alpha", &[], NodeClock::start()).is_err());
        assert_eq!(std::fs::read(&recording.path).expect("it is there"), b"precious");
        std::fs::remove_file(&recording.path).expect("it is there");
    }

    #[test]
    fn components_among_themselves_are_no_users() {
        let (trace, _) = recorded(&recording("users", 1 << 20), |recorder| {
            recorder.broadcast(Time(1), ME, Kind::of("other"), Kind::of("uniform"), Target::All, &batch(3));
        });
        assert!(trace.records.is_empty());
    }
}
