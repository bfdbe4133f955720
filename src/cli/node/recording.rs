//! Records, counts and reports the events of a node. Shared by the callbacks, the broadcaster and the main loop.

use crate::base::id::Incarnation;
use crate::cli::payload;
use crate::cli::records::{self, DeliveryRecord, HistoryRecord, HistoryWriter, PeerState, header};
use crate::cli::report::ReportEvent;
use crate::node::{Message, MessageType};
use crate::protocol::delivery::Delivery;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

/// The node's name and recording settings.
pub(super) struct Identity {
    pub(super) name: String,
    pub(super) delivery: Delivery,
    pub(super) dir: Option<PathBuf>,
    /// Whether each delivered message is reported.
    pub(super) show_messages: bool,
}

pub(super) struct DemoSession {
    identity: Identity,
    started: Instant,
    /// The incarnation that is being recorded. Needs a lock, because callbacks of the next incarnation may run while
    /// the broadcaster still writes for the previous one.
    current: Mutex<Option<Arc<IncarnationLog>>>,
    /// Time of the last delivery, in milliseconds since `started`.
    last_delivery: AtomicU64,
    reports: flume::Sender<ReportEvent>,
}

/// Records and counters of one incarnation.
pub(super) struct IncarnationLog {
    pub(super) incarnation: Incarnation,
    pub(super) began: Instant,
    recorder: Option<HistoryWriter>,
    broadcasts: AtomicU64,
    delivered: AtomicU64,
    /// Own broadcasts that were delivered locally or rejected.
    settled: AtomicU64,
}

impl DemoSession {
    pub(super) fn new(identity: Identity, reports: flume::Sender<ReportEvent>) -> Self {
        let started = Instant::now();
        DemoSession { identity, started, current: Mutex::new(None), last_delivery: AtomicU64::new(0), reports }
    }

    /// The node's name.
    pub(super) fn name(&self) -> &str {
        &self.identity.name
    }

    /// Returns the milliseconds since the process started.
    pub(super) fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Restarts the idle time when broadcasting stops.
    pub(super) fn hushed(&self) {
        self.last_delivery.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Returns the milliseconds since the last delivery.
    pub(super) fn silent_ms(&self) -> u64 {
        self.now_ms().saturating_sub(self.last_delivery.load(Ordering::Relaxed))
    }

    /// Callback: records that `incarnation` of this node runs in a cluster with `voters` voters.
    pub(super) fn enter(&self, incarnation: Incarnation, voters: usize) {
        self.chapter(incarnation).append(&HistoryRecord::Voters(u32::try_from(voters).unwrap_or(u32::MAX)));
    }

    /// Returns the log of `incarnation`, and opens it on first use. For a superseded incarnation, returns the current
    /// log instead.
    pub(super) fn chapter(&self, incarnation: Incarnation) -> Arc<IncarnationLog> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        match &*current {
            Some(chapter) if chapter.incarnation >= incarnation => return chapter.clone(),
            Some(last) => _ = last.flush(self),
            None => {}
        }
        self.report(ReportEvent::Up { incarnation_number: incarnation.number.0 });
        let chapter = Arc::new(IncarnationLog {
            incarnation,
            began: Instant::now(),
            recorder: self.open(incarnation),
            broadcasts: AtomicU64::new(0),
            delivered: AtomicU64::new(0),
            settled: AtomicU64::new(0),
        });
        *current = Some(chapter.clone());
        chapter
    }

    /// Returns the log of the current incarnation, if one has started.
    pub(super) fn current(&self) -> Option<Arc<IncarnationLog>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn open(&self, incarnation: Incarnation) -> Option<HistoryWriter> {
        let Identity { name, delivery, dir, .. } = &self.identity;
        let path = records::file_of(dir.as_ref()?, name, incarnation);
        let created = HistoryWriter::create(&path, &header(incarnation, name, *delivery));
        created.map_err(|error| self.notice(format!("NO RECORDS: {} cannot be written: {error}", path.display()))).ok()
    }

    /// Callback: records a delivered message.
    pub(super) fn delivered(&self, message: &Message) {
        let Some(id) = message.id() else { return };
        let chapter = self.chapter(message.receiver());
        let payload = payload::read(message.body());
        if self.identity.show_messages {
            let own = message.origin().node == message.receiver().node;
            let from = if own { self.name() } else { message.origin_name() }.to_string();
            let text = payload.map_or_else(|| quoted(message.body()), |(_, n)| format!("message {n}"));
            self.report(ReportEvent::Received { from, text });
        }
        chapter.append(&HistoryRecord::Delivered(DeliveryRecord {
            origin: id.origin,
            batch: id.batch,
            index: id.index,
            payload,
        }));
        chapter.delivered.fetch_add(1, Ordering::Relaxed);
        if id.origin == message.receiver() {
            chapter.settled.fetch_add(1, Ordering::Relaxed);
        }
        self.last_delivery.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Callback: records a change of a peer's state, as seen by this incarnation.
    pub(super) fn peer(&self, message: &Message) {
        let standing = match message.message_type() {
            MessageType::JoinedNode => PeerState::Joined,
            MessageType::FailedNode => PeerState::Suspected,
            MessageType::RestoredNode => PeerState::Restored,
            MessageType::EndedNode if message.body() == b"left" => PeerState::Left,
            MessageType::EndedNode => PeerState::Ended,
            _ => return,
        };
        // Clients come and go (the container's health check is one).
        if message.origin().node.is_client() {
            return;
        }
        self.chapter(message.receiver()).append(&HistoryRecord::Peer { incarnation: message.origin(), standing });
        // The peer may be an earlier incarnation of this node, reported by other nodes.
        let own = message.origin().node == message.receiver().node;
        let peer = if own { self.name() } else { message.origin_name() }.to_string();
        let incarnation_number = message.origin().number.0;
        self.report(ReportEvent::Peer { peer, incarnation_number, standing });
    }

    /// Hands a report to the main loop, which prints it.
    pub(super) fn report(&self, what: ReportEvent) {
        // A callback never blocks here, because the records matter more than the reports. Sending fails only at
        // shutdown, or if the reader of the output is stuck.
        if self.reports.try_send(what).is_err() {
            log::warn!("a report was dropped: nobody reads this node's output");
        }
    }

    /// Reports a notice to the user.
    pub(super) fn notice(&self, text: String) {
        self.report(ReportEvent::Notice { text });
    }
}

/// Maximum number of characters printed per message.
const SHOWN_MAX: usize = 80;

/// The beginning of a message that another program broadcast.
fn quoted(body: &[u8]) -> String {
    let head = &body[..body.len().min(4 * SHOWN_MAX)];
    let text: String = String::from_utf8_lossy(head).chars().take(SHOWN_MAX).collect();
    format!("{text:?}")
}

impl IncarnationLog {
    /// Records that the next payload is about to be broadcast, and returns its number.
    pub(super) fn broadcast(&self) -> u64 {
        let n = self.broadcasts.fetch_add(1, Ordering::Relaxed) + 1;
        self.append(&HistoryRecord::Broadcast { n });
        n
    }

    /// Records that broadcast `n` was rejected.
    pub(super) fn refused(&self, n: u64) {
        self.append(&HistoryRecord::Refused { n });
        self.settled.fetch_add(1, Ordering::Relaxed);
    }

    /// Appends a record, if recording is enabled.
    pub(super) fn append(&self, record: &HistoryRecord) {
        if let Some(recorder) = &self.recorder {
            recorder.append(record);
        }
    }

    /// Writes buffered records to the file. Returns whether any were written.
    pub(super) fn flush(&self, session: &DemoSession) -> bool {
        match self.recorder.as_ref().map(HistoryWriter::flush) {
            Some(Ok(any)) => any,
            Some(Err(error)) => {
                session.notice(format!("RECORDS ARE INCOMPLETE: {error}"));
                false
            }
            None => false,
        }
    }

    /// Returns the numbers of broadcasts, deliveries, and own broadcasts in flight.
    pub(super) fn counts(&self) -> (u64, u64, u64) {
        let broadcasts = self.broadcasts.load(Ordering::Relaxed);
        let pending = broadcasts.saturating_sub(self.settled.load(Ordering::Relaxed));
        (broadcasts, self.delivered.load(Ordering::Relaxed), pending)
    }
}
