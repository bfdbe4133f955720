//! `nodewright node`: runs one node and prints its events. The node can also broadcast, and record for a verdict.

mod broadcaster;
mod orders;
mod recording;

use super::records::{FLUSH_EVERY, FLUSH_EVERY_IDLE, HistoryRecord};
use super::report::{NodeReport, ReportEvent};
use super::serving::{Server, ServerArgs};
use super::terminal::Terminal;
use super::values::{duration, rate};
use super::{CliError, payload, process};
use crate::node::{MessageType, Node};
use crate::protocol::delivery::{Delivery, Gap, Guarantee};
use crate::protocol::election::LeaderElected;
use crate::protocol::membership::View;
use broadcaster::Broadcaster;
use orders::NodeCommand;
use recording::{DemoSession, Identity};
use std::path::PathBuf;
use std::sync::Arc;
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
    let (reports, told) = flume::bounded(REPORTS_MAX);
    let session = Arc::new(DemoSession::new(identity, reports));
    watch(&mut server.node, &session, demo.delivery);
    let running = server.start()?;
    if let Some(url) = super::serving::page_login(&running) {
        session.report(ReportEvent::Page { url });
    }
    let broadcaster = demo
        .interval()
        .map(|interval| Broadcaster::start(running.clone(), session.clone(), demo.delivery, interval, demo.size))
        .transpose()
        .map_err(CliError::failed)?;
    let orders = orders::listen(args.server.supervised);
    let linger_ms = u64::try_from(demo.linger.as_millis()).unwrap_or(u64::MAX);
    let mut host =
        NodeLoop { terminal, json: args.json, session: &session, told, broadcaster, linger_ms, hushed: false };
    host.run(&orders);
    running.stop();
    host.end();
    Ok(())
}

/// Maximum number of reports that wait to be printed.
const REPORTS_MAX: usize = 4096;

/// Registers the session's callbacks.
fn watch(node: &mut Node, session: &Arc<DemoSession>, delivery: Delivery) {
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
    for news in [MessageType::JoinedNode, MessageType::FailedNode, MessageType::RestoredNode, MessageType::EndedNode] {
        let session = session.clone();
        node.on_receive_message(news, move |message| session.peer(&message));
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
    told: flume::Receiver<ReportEvent>,
    broadcaster: Option<Broadcaster>,
    linger_ms: u64,
    hushed: bool,
}

/// Interval at which a node reports its progress and samples its resource usage.
const STATUS_EVERY: Duration = Duration::from_secs(1);
/// How long a stopping node waits for messages in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(45);
/// A stopping node says why it still runs after this time.
const DRAIN_NOTICE_AFTER: Duration = Duration::from_secs(3);

impl NodeLoop<'_> {
    fn run(&mut self, orders: &flume::Receiver<NodeCommand>) {
        let mut random = fastrand::Rng::with_seed(u64::from(std::process::id()));
        let mut status_at = Instant::now();
        let (mut stop_by, mut notice_at) = (None, None);
        let mut quiet = false;
        let mut flush_after = FLUSH_EVERY;
        loop {
            match orders.recv_deadline(Instant::now() + flush_after) {
                Ok(NodeCommand::Stop) if stop_by.is_some() => return,
                Ok(NodeCommand::Stop) => {
                    self.hush();
                    stop_by = Some(Instant::now() + DRAIN_TIMEOUT);
                    notice_at = Some(Instant::now() + DRAIN_NOTICE_AFTER);
                }
                Ok(NodeCommand::Hush) => self.hush(),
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
            let Some(chapter) = self.session.current() else { continue };
            flush_after = if chapter.flush(self.session) { FLUSH_EVERY } else { FLUSH_EVERY_IDLE };
            let (broadcasts, delivered, pending) = chapter.counts();
            if !quiet && self.hushed && pending == 0 && self.session.silent_ms() >= self.linger_ms {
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
    fn hush(&mut self) {
        if !std::mem::replace(&mut self.hushed, true) {
            self.session.hushed();
            if let Some(broadcaster) = &self.broadcaster {
                broadcaster.hush();
            }
        }
    }

    fn status(&self) {
        let Some(chapter) = self.session.current() else { return };
        match process::sample(chapter.began) {
            Ok(sample) => chapter.append(&HistoryRecord::Sample(sample)),
            Err(error) => log::warn!("cannot sample this process: {error}"),
        }
        let (broadcasts, delivered, pending) = chapter.counts();
        self.session.report(ReportEvent::Status { broadcasts, delivered, pending });
    }

    fn print(&self) {
        for what in self.told.try_iter() {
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

    /// The node has stopped: nothing is broadcast or delivered any more.
    fn end(mut self) {
        drop(self.broadcaster.take());
        self.status();
        if let Some(chapter) = self.session.current() {
            chapter.append(&HistoryRecord::End);
            chapter.flush(self.session);
        }
        self.session.report(ReportEvent::Stopped);
        self.print();
    }
}
