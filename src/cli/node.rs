//! `nodewright node`: runs one node and prints its events. The node can also broadcast test messages, and record them
//! for a verdict.
//!
//! Three parties share the [`DemoSession`]: the node's callbacks record deliveries, the [`Broadcaster`] records
//! broadcasts, and the [`NodeLoop`] on the main thread prints the reports and flushes the records.

use super::node_control::{NodeCommand, NodeReport, ReportEvent};
use super::records::{
    self, DeliveryRecord, FLUSH_EVERY, FLUSH_EVERY_IDLE, HistoryRecord, HistoryWriter, PeerState, header,
};
use super::serving::{Server, ServerArgs};
use super::terminal::Terminal;
use super::values::{duration, rate};
use super::{CliError, payload, process};
use crate::base::id::Incarnation;
use crate::node::{Message, MessageType, Node, Running};
use crate::protocol::delivery::{Delivery, Gap, Guarantee};
use crate::protocol::election::LeaderElected;
use crate::protocol::membership::View;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Run one node in the foreground; Ctrl-C stops it gracefully
#[derive(clap::Args)]
#[command(after_help = "\
The node needs a name. By default, it listens on a free port on loopback. Other nodes, `status` and `health` reach it
only with its secret: give one, or let a lone node make cluster.secret in --dir.

Examples:
  nodewright node --config alpha.toml
  nodewright keygen --secret cluster.secret
  nodewright node --name alpha --listen 10.0.0.1:8888 --peers 10.0.0.1:8888,10.0.0.2:8888,10.0.0.3:8888 \\
      --secret-file cluster.secret
  nodewright node --name alpha --listen 127.0.0.1:9001 --peers 127.0.0.1:9001,127.0.0.1:9002 \\
      --secret-file cluster.secret --broadcast-every 100ms --record records
      Check the records with `nodewright verdict records`
  nodewright node --config alpha.toml --trace alpha.trace
      Record a trace; draw it with `nodewright trace alpha.trace beta.trace --html run.html`

Exit status: 0 stopped as asked, 1 it failed, 2 wrong usage or configuration")]
pub(crate) struct Args {
    #[command(flatten)]
    demo: DemoArgs,
    /// Print one JSON object per line
    #[arg(long, env = "NODEWRIGHT_JSON")]
    json: bool,
    #[command(flatten)]
    server: Box<ServerArgs>,
}

/// Options for broadcasting and recording test messages.
#[derive(clap::Args)]
struct DemoArgs {
    /// Delivery guarantee of the messages to broadcast and record
    #[arg(long, env = "NODEWRIGHT_DELIVERY", default_value = "uniform.causal")]
    delivery: Delivery,
    /// Interval between two broadcasts
    #[arg(long, env = "NODEWRIGHT_BROADCAST_EVERY", value_name = "TIME", value_parser = duration, conflicts_with = "rate")]
    broadcast_every: Option<Duration>,
    /// Messages to broadcast per second, such as 100 or 0.5
    #[arg(long, env = "NODEWRIGHT_RATE", value_name = "N", value_parser = rate)]
    rate: Option<f64>,
    /// Print each received message; default if this node broadcasts at most once a second
    #[arg(long, env = "NODEWRIGHT_SHOW_MESSAGES")]
    show_messages: bool,
    /// Size of a message in bytes, at least 28
    #[arg(long, env = "NODEWRIGHT_SIZE", value_name = "BYTES", default_value_t = 64, value_parser = super::values::size::<usize>)]
    size: usize,
    /// Record broadcasts and deliveries in this directory, one file per incarnation
    #[arg(long, env = "NODEWRIGHT_RECORD", value_name = "DIR")]
    record: Option<PathBuf>,
    /// Before stopping, wait until no message has arrived for this long
    #[arg(long, env = "NODEWRIGHT_LINGER", value_name = "TIME", value_parser = duration, default_value = "1s")]
    linger: Duration,
}

/// Messages are printed by default if the broadcast interval is at least this long.
const READABLE_INTERVAL: Duration = Duration::from_secs(1);

impl DemoArgs {
    /// Returns the interval between broadcasts, or `None` if the node does not broadcast.
    fn interval(&self) -> Option<Duration> {
        let of_rate = |rate: f64| (rate > 0.0).then(|| Duration::from_secs_f64(1.0 / rate));
        self.broadcast_every.or_else(|| of_rate(self.rate?)).filter(|interval| !interval.is_zero())
    }

    /// Whether each received message is printed.
    fn shows_messages(&self) -> bool {
        self.show_messages || self.interval().is_some_and(|interval| interval >= READABLE_INTERVAL)
    }
}

/// Runs the subcommand.
pub(crate) fn run(args: Args, terminal: &Terminal) -> Result<(), CliError> {
    if args.server.supervised {
        process::die_with_parent().map_err(CliError::failed)?;
    }
    let demo = &args.demo;
    payload::check_size(demo.size).map_err(CliError::usage)?;
    if let Some(dir) = &demo.record {
        std::fs::create_dir_all(dir)
            .map_err(|error| CliError::usage(format!("--record {}: {error}", dir.display())))?;
    }
    let mut server = Server::new(&args.server.over(args.server.file()?))?;
    let identity = Identity {
        name: server.node.name().to_string(),
        delivery: demo.delivery,
        dir: demo.record.clone(),
        show_messages: demo.shows_messages(),
    };
    let (reports, reported) = flume::bounded(REPORTS_MAX);
    let session = Arc::new(DemoSession::new(identity, reports));
    register_callbacks(&mut server.node, &session, demo.delivery);
    let running = server.start()?;
    if let Some(url) = super::serving::page_login(&running) {
        session.report(ReportEvent::Page { url });
    }
    let broadcaster = demo
        .interval()
        .map(|interval| Broadcaster::start(running.clone(), session.clone(), demo.delivery, interval, demo.size))
        .transpose()
        .map_err(CliError::failed)?;
    let commands = super::node_control::listen_for_commands(args.server.supervised);
    let linger_ms = u64::try_from(demo.linger.as_millis()).unwrap_or(u64::MAX);
    let mut host = NodeLoop {
        terminal,
        json: args.json,
        session: &session,
        reported,
        broadcaster,
        linger_ms,
        has_stopped_broadcasting: false,
    };
    host.run(&commands);
    running.stop();
    host.end();
    Ok(())
}

/// Maximum number of reports that wait to be printed.
const REPORTS_MAX: usize = 4096;

/// Registers the session's callbacks.
fn register_callbacks(node: &mut Node, session: &Arc<DemoSession>, delivery: Delivery) {
    let (entered, id) = (session.clone(), node.own_id());
    node.has_delivery(delivery).on_event(move |view: &View| {
        let own = view.voters.iter().chain(&view.observers).find(|member| member.incarnation.node == id);
        if let Some(member) = own {
            entered.enter(member.incarnation, view.configured);
        }
    });
    let led = session.clone();
    node.on_event(move |elected: &LeaderElected| {
        let (leader, incarnation_number) = (elected.name.to_string(), elected.leader.number.0);
        led.report(ReportEvent::Leader { leader, incarnation_number, epoch: elected.epoch.number });
    });
    let missed = session.clone();
    node.on_event(move |gap: &Gap| {
        let Gap { delivery, origin, from, to, why } = gap;
        missed.notice(format!("{delivery}: skips the batches {from} to {to} of {origin} ({why:?})"));
    });
    let recorded = session.clone();
    node.on_receive_message(message_type(delivery), move |message| recorded.delivered(&message));
    for peer_event in
        [MessageType::JoinedNode, MessageType::FailedNode, MessageType::RestoredNode, MessageType::EndedNode]
    {
        let session = session.clone();
        node.on_receive_message(peer_event, move |message| session.peer(&message));
    }
}

/// Returns the callback message type for `delivery`.
fn message_type(delivery: Delivery) -> MessageType {
    match delivery.guarantee() {
        Guarantee::BestEffort => MessageType::BestEffortDelivery,
        Guarantee::Reliable => MessageType::ReliableDelivery,
        Guarantee::Uniform => MessageType::UniformReliableDelivery,
        Guarantee::UniformAllAck => MessageType::UniformReliableDeliveryAllAck,
    }
}

/// The main loop: prints reports, samples resource usage, flushes records and handles commands.
struct NodeLoop<'a> {
    terminal: &'a Terminal,
    json: bool,
    session: &'a Arc<DemoSession>,
    reported: flume::Receiver<ReportEvent>,
    broadcaster: Option<Broadcaster>,
    linger_ms: u64,
    has_stopped_broadcasting: bool,
}

/// Interval at which a node reports its progress and samples its resource usage.
const STATUS_EVERY: Duration = Duration::from_secs(1);
/// How long a stopping node waits for messages in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(45);
/// A stopping node says why it still runs after this time.
const DRAIN_NOTICE_AFTER: Duration = Duration::from_secs(3);

impl NodeLoop<'_> {
    fn run(&mut self, commands: &flume::Receiver<NodeCommand>) {
        let mut random = fastrand::Rng::with_seed(u64::from(std::process::id()));
        let mut status_at = Instant::now();
        let (mut stop_by, mut notice_at) = (None, None);
        let mut quiet = false;
        let mut flush_after = FLUSH_EVERY;
        loop {
            match commands.recv_deadline(Instant::now() + flush_after) {
                Ok(NodeCommand::Stop) if stop_by.is_some() => return,
                Ok(NodeCommand::Stop) => {
                    self.stop_broadcasting();
                    stop_by = Some(Instant::now() + DRAIN_TIMEOUT);
                    notice_at = Some(Instant::now() + DRAIN_NOTICE_AFTER);
                }
                Ok(NodeCommand::StopBroadcasting) => self.stop_broadcasting(),
                Ok(NodeCommand::Cut) => match process::cut_connections(&mut random) {
                    Ok(cut) => self.session.notice(format!("cut {cut} connections")),
                    Err(error) => self.session.notice(format!("cannot cut connections: {error}")),
                },
                Err(_) => {}
            }
            let now = Instant::now();
            if status_at <= now {
                status_at = now + STATUS_EVERY;
                self.status();
            }
            self.print();
            let Some(history) = self.session.current() else { continue };
            flush_after = if history.flush(self.session) { FLUSH_EVERY } else { FLUSH_EVERY_IDLE };
            let (broadcasts, delivered, pending) = history.counts();
            if !quiet && self.has_stopped_broadcasting && pending == 0 && self.session.silent_ms() >= self.linger_ms {
                quiet = true;
                self.session.report(ReportEvent::Quiet { broadcasts, delivered });
            }
            if !quiet && notice_at.take_if(|at| *at <= now).is_some() {
                self.session.notice(format!(
                    "waits up to {} s for messages in flight, {pending} of them its own; press Ctrl-C to stop at once",
                    DRAIN_TIMEOUT.as_secs()
                ));
            }
            if stop_by.is_some_and(|deadline| quiet || deadline <= now) {
                return;
            }
        }
    }

    /// Stops broadcasting and restarts the linger time.
    fn stop_broadcasting(&mut self) {
        if !std::mem::replace(&mut self.has_stopped_broadcasting, true) {
            self.session.restart_idle_time();
            if let Some(broadcaster) = &self.broadcaster {
                broadcaster.stop_broadcasting();
            }
        }
    }

    fn status(&self) {
        let Some(history) = self.session.current() else { return };
        match process::sample(history.began) {
            Ok(sample) => history.append(&HistoryRecord::Sample(sample)),
            Err(error) => log::warn!("cannot sample this process: {error}"),
        }
        let (broadcasts, delivered, pending) = history.counts();
        self.session.report(ReportEvent::Status { broadcasts, delivered, pending });
    }

    fn print(&self) {
        for what in self.reported.try_iter() {
            let report = NodeReport { node: self.session.name().to_string(), at_ms: self.session.now_ms(), what };
            match &report.what {
                _ if self.json => self.terminal.json(&report),
                ReportEvent::Status { broadcasts, delivered, pending } => self
                    .terminal
                    .progress(&format!("sent {broadcasts} ({pending} not delivered yet), received {delivered}")),
                _ => {
                    self.terminal.progress_done();
                    self.terminal.line(&report.human(self.terminal));
                }
            }
        }
    }

    /// Writes the last records and prints the last reports. Call it after the node has stopped, when nothing is
    /// broadcast or delivered any more.
    fn end(mut self) {
        drop(self.broadcaster.take());
        self.status();
        if let Some(history) = self.session.current() {
            history.append(&HistoryRecord::End);
            history.flush(self.session);
        }
        self.session.report(ReportEvent::Stopped);
        self.print();
    }
}

/// The node's name and recording settings.
struct Identity {
    name: String,
    delivery: Delivery,
    dir: Option<PathBuf>,
    /// Whether each delivered message is reported.
    show_messages: bool,
}

/// Records, counts and reports the events of a node, across its incarnations.
struct DemoSession {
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
struct IncarnationLog {
    incarnation: Incarnation,
    began: Instant,
    recorder: Option<HistoryWriter>,
    broadcasts: AtomicU64,
    delivered: AtomicU64,
    /// Own broadcasts that were delivered locally or rejected.
    settled: AtomicU64,
}

impl DemoSession {
    fn new(identity: Identity, reports: flume::Sender<ReportEvent>) -> Self {
        let started = Instant::now();
        DemoSession { identity, started, current: Mutex::new(None), last_delivery: AtomicU64::new(0), reports }
    }

    /// The node's name.
    fn name(&self) -> &str {
        &self.identity.name
    }

    /// Returns the milliseconds since the process started.
    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Restarts the idle time when broadcasting stops.
    fn restart_idle_time(&self) {
        self.last_delivery.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Returns the milliseconds since the last delivery.
    fn silent_ms(&self) -> u64 {
        self.now_ms().saturating_sub(self.last_delivery.load(Ordering::Relaxed))
    }

    /// Callback: records that `incarnation` of this node runs in a cluster with `voters` voters.
    fn enter(&self, incarnation: Incarnation, voters: usize) {
        self.history_of(incarnation).append(&HistoryRecord::Voters(u32::try_from(voters).unwrap_or(u32::MAX)));
    }

    /// Returns the log of `incarnation`, and opens it on first use. For a superseded incarnation, returns the current
    /// log instead.
    fn history_of(&self, incarnation: Incarnation) -> Arc<IncarnationLog> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        match &*current {
            Some(history) if history.incarnation >= incarnation => return history.clone(),
            Some(last) => _ = last.flush(self),
            None => {}
        }
        self.report(ReportEvent::Up { incarnation_number: incarnation.number.0 });
        let history = Arc::new(IncarnationLog {
            incarnation,
            began: Instant::now(),
            recorder: self.open(incarnation),
            broadcasts: AtomicU64::new(0),
            delivered: AtomicU64::new(0),
            settled: AtomicU64::new(0),
        });
        *current = Some(history.clone());
        history
    }

    /// Returns the log of the current incarnation, if one has started.
    fn current(&self) -> Option<Arc<IncarnationLog>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn open(&self, incarnation: Incarnation) -> Option<HistoryWriter> {
        let Identity { name, delivery, dir, .. } = &self.identity;
        let path = records::file_of(dir.as_ref()?, name, incarnation);
        let created = HistoryWriter::create(&path, &header(incarnation, name, *delivery));
        created.map_err(|error| self.notice(format!("NO RECORDS: {} cannot be written: {error}", path.display()))).ok()
    }

    /// Callback: records a delivered message.
    fn delivered(&self, message: &Message) {
        let Some(id) = message.id() else { return };
        let history = self.history_of(message.receiver());
        let payload = payload::read(message.body());
        if self.identity.show_messages {
            let own = message.origin().node == message.receiver().node;
            let from = if own { self.name() } else { message.origin_name() }.to_string();
            let text = payload.map_or_else(|| quoted(message.body()), |(_, n)| format!("message {n}"));
            self.report(ReportEvent::Received { from, text });
        }
        history.append(&HistoryRecord::Delivered(DeliveryRecord {
            origin: id.origin,
            batch: id.batch,
            index: id.index,
            payload,
        }));
        history.delivered.fetch_add(1, Ordering::Relaxed);
        if id.origin == message.receiver() {
            history.settled.fetch_add(1, Ordering::Relaxed);
        }
        self.last_delivery.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Callback: records a change of a peer's state, as seen by this incarnation.
    fn peer(&self, message: &Message) {
        let standing = match message.message_type() {
            MessageType::JoinedNode => PeerState::Joined,
            MessageType::FailedNode => PeerState::Suspected,
            MessageType::RestoredNode => PeerState::Restored,
            MessageType::EndedNode if message.body() == b"left" => PeerState::Left,
            MessageType::EndedNode => PeerState::Ended,
            _ => return,
        };
        // Clients are not recorded or reported, because they connect and leave all the time. A container's health check
        // is one.
        if message.origin().node.is_client() {
            return;
        }
        self.history_of(message.receiver()).append(&HistoryRecord::Peer { incarnation: message.origin(), standing });
        // The peer may be an earlier incarnation of this node, reported by other nodes.
        let own = message.origin().node == message.receiver().node;
        let peer = if own { self.name() } else { message.origin_name() }.to_string();
        let incarnation_number = message.origin().number.0;
        self.report(ReportEvent::Peer { peer, incarnation_number, standing });
    }

    /// Hands a report to the main loop, which prints it.
    fn report(&self, what: ReportEvent) {
        // A callback never blocks here, because the records matter more than the reports. Sending fails only at
        // shutdown, or if the reader of the output is stuck.
        if self.reports.try_send(what).is_err() {
            log::warn!("a report was dropped: nobody reads this node's output");
        }
    }

    /// Reports a notice to the user.
    fn notice(&self, text: String) {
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
    fn broadcast(&self) -> u64 {
        let n = self.broadcasts.fetch_add(1, Ordering::Relaxed) + 1;
        self.append(&HistoryRecord::Broadcast { n });
        n
    }

    /// Records that broadcast `n` was rejected.
    fn refused(&self, n: u64) {
        self.append(&HistoryRecord::Refused { n });
        self.settled.fetch_add(1, Ordering::Relaxed);
    }

    /// Appends a record, if recording is enabled.
    fn append(&self, record: &HistoryRecord) {
        if let Some(recorder) = &self.recorder {
            recorder.append(record);
        }
    }

    /// Writes buffered records to the file. Returns whether any were written.
    fn flush(&self, session: &DemoSession) -> bool {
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
    fn counts(&self) -> (u64, u64, u64) {
        let broadcasts = self.broadcasts.load(Ordering::Relaxed);
        let pending = broadcasts.saturating_sub(self.settled.load(Ordering::Relaxed));
        (broadcasts, self.delivered.load(Ordering::Relaxed), pending)
    }
}

/// Broadcasts at a steady rate. Has its own thread, so that a full send window blocks nothing else.
struct Broadcaster {
    has_stopped_broadcasting: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// After a pause or a full send window, the broadcaster makes up for the missed broadcasts of at most this much time.
const BACKLOG_MAX: Duration = Duration::from_millis(200);

impl Broadcaster {
    fn start(
        running: Running,
        session: Arc<DemoSession>,
        delivery: Delivery,
        interval: Duration,
        size: usize,
    ) -> io::Result<Self> {
        let has_stopped_broadcasting = Arc::new(AtomicBool::new(false));
        let is_stopped = has_stopped_broadcasting.clone();
        // The process id is no usable seed, because in containers all nodes have the same one.
        let seed = RandomState::new().hash_one(());
        let pace = move || {
            // Start after a random delay, so that nodes that start together do not all broadcast at the same moment.
            let mut due = Instant::now() + interval.mul_f64(fastrand::Rng::with_seed(seed).f64());
            while !is_stopped.load(Ordering::Relaxed) {
                let now = Instant::now();
                if now < due {
                    std::thread::park_timeout(due - now);
                    continue;
                }
                due = due.max(now - BACKLOG_MAX) + interval;
                broadcast(&running, &session, delivery, size);
            }
        };
        let thread = std::thread::Builder::new().name("broadcaster".into()).spawn(pace)?;
        Ok(Broadcaster { has_stopped_broadcasting, thread: Some(thread) })
    }

    /// Stops broadcasting. The last broadcast may still be blocked by a full window.
    fn stop_broadcasting(&self) {
        self.has_stopped_broadcasting.store(true, Ordering::Relaxed);
        if let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
    }
}

impl Drop for Broadcaster {
    fn drop(&mut self) {
        self.stop_broadcasting();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            log::error!("the broadcaster panicked");
        }
    }
}

fn broadcast(running: &Running, session: &DemoSession, delivery: Delivery, size: usize) {
    let Some(history) = session.current() else { return };
    let n = history.broadcast();
    if let Err(error) = running.broadcast(delivery, payload::write(history.incarnation, n, size).as_slice()) {
        log::info!("broadcast {n} of {}: {error}", history.incarnation);
        history.refused(n);
    }
}
