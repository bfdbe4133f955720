//! A child process that runs a measured node with encrypted links. Its callback counts each message.

use super::child::{Flood, ReceiveCounter, pin, sequence, serve};
use super::plain_ping::measure;
use nodewright::id::NodeId;
use nodewright::node::{MessageBody, MessageType, Node, Running};
use nodewright::protocol::delivery::{Delivery, Guarantee};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, UNIX_EPOCH};

/// Timeout for each operation of a run.
const PATIENCE: Duration = Duration::from_secs(30);
/// Trace size limit, large enough to record the whole run.
const TRACE_BYTES_MAX: u64 = 4 << 30;
/// Messages sent between two checks of the stop flag.
const BURST: usize = 1024;

/// Arguments of a measured node.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Index of this node's port in `ports`
    #[arg(long)]
    index: usize,
    /// Ports of all nodes
    #[arg(long, value_delimiter = ',')]
    ports: Vec<u16>,
    /// The file with the cluster secret
    #[arg(long)]
    secret: PathBuf,
    /// The delivery that carries the messages
    #[arg(long)]
    delivery: Delivery,
    /// Message size in bytes
    #[arg(long)]
    size: usize,
    /// Send to the first node only, instead of broadcasting
    #[arg(long)]
    to_first: bool,
    /// Let the clients propose to a state machine, instead of broadcasting
    #[arg(long)]
    machine: bool,
    /// Pin the process to one core
    #[arg(long)]
    pinned: bool,
    /// Record a trace in this directory
    #[arg(long)]
    trace: Option<PathBuf>,
    /// Serve the page Cluster; the greeting names its address and its token file
    #[arg(long)]
    pages: bool,
}

#[derive(Serialize, Deserialize)]
struct BenchRequest(Vec<u8>);

impl MessageBody for BenchRequest {
    const KIND: &'static str = "bench.ask";
}

/// Runs the node. `start` and `stop` control the flood of messages, and `mark` reports the delivered messages.
/// `go MS` measures broadcast latency, and `ask go MS` measures request latency.
/// With pages, `detector` reports when the last suspicion began or ended.
pub(super) fn run(args: &Args) -> io::Result<()> {
    if args.pinned {
        pin()?;
    }
    let tally = Arc::new(ReceiveCounter::new());
    let (joined, joins) = mpsc::channel();
    let counted = tally.clone();
    let mut node = Node::new(name(args.index), args.ports[args.index], args.ports.len());
    // the log is kept beside the secret
    match args.delivery {
        Delivery::Total => node.has_replicated_log(args.secret.with_file_name(name(args.index))),
        delivery => node.has_delivery(delivery),
    };
    if args.machine {
        node.has_state_machine(super::machine::Tally::default);
    }
    let received = if args.to_first { MessageType::PrivateMessage } else { message_type(args.delivery) };
    node.secret_file(&args.secret)
        .has_peers(args.ports.iter().map(|port| format!("127.0.0.1:{port}")))
        .on_receive_message(received, move |message| {
            counted.add(1, sequence(message.body()));
        })
        .on_receive_message(MessageType::JoinedNode, move |_| {
            let _ = joined.send(());
        })
        .on_short_request(|ask: nodewright::node::TypedRequest<BenchRequest>| Ok(BenchRequest(ask.value.0)));
    if args.to_first {
        super::requests::add_handlers(&mut node);
    }
    if let Some(dir) = &args.trace {
        node.trace(dir).trace_bytes_max(TRACE_BYTES_MAX);
    }
    let token_file = args.secret.with_file_name(format!("{}.token", name(args.index)));
    let detector_changed = if args.pages { add_pages(&mut node, &token_file) } else { Arc::default() };
    let running = Arc::new(node.start().map_err(io::Error::other)?);
    for _ in 1..args.ports.len() {
        joins.recv_timeout(PATIENCE).map_err(|_| io::Error::other("a peer never joined"))?;
    }
    if args.delivery == Delivery::Total && args.index == 0 {
        lead(&running)?;
    }
    let flood = flood(&running, args);
    let mut payload = vec![0x5a; args.size];
    let greeting = running.page_addr().map(|address| format!("{address} {}", token_file.display()));
    serve(&greeting.unwrap_or_default(), |question| match question {
        "detector" => Ok(detector_changed.load(Ordering::Relaxed).to_string()),
        "mark" => Ok(tally.mark()),
        clients if args.machine && clients.starts_with("clients ") => {
            super::machine::measure(clients, &running, args.size)
        }
        go if go.starts_with("go ") => measure(go, || {
            let receipt = running.broadcast(args.delivery, &payload).map_err(io::Error::other)?;
            receipt.wait(PATIENCE).map(|_| ()).map_err(io::Error::other)
        }),
        ask if ask.starts_with("ask ") => measure(ask.trim_start_matches("ask "), || {
            let first = NodeId::from_name(&name(0));
            let ask = BenchRequest(std::mem::take(&mut payload));
            let answer: BenchRequest = running.request(first, &ask, PATIENCE).map_err(io::Error::other)?;
            payload = answer.0;
            Ok(())
        }),
        requests if requests.starts_with("requests ") => {
            super::requests::measure(requests, &running, NodeId::from_name(&name(0)), args.size)
        }
        clients if clients.starts_with("clients ") => super::clients::measure(clients, |_| {
            let (running, payload) = (running.clone(), vec![0x5a; args.size]);
            move || {
                let receipt = running.broadcast(Delivery::Total, &payload).map_err(io::Error::other)?;
                receipt.wait(PATIENCE).map(drop).map_err(io::Error::other)
            }
        }),
        other => flood.answer(other),
    })
}

/// Adds the page Cluster. Returns the time at which the last suspicion began or ended, from [`unix_micros`].
fn add_pages(node: &mut Node, token_file: &Path) -> Arc<AtomicU64> {
    node.has_pages(nodewright::Pages::from("127.0.0.1:0").token_file(token_file));
    let changed = Arc::new(AtomicU64::new(0));
    for event in [MessageType::FailedNode, MessageType::RestoredNode] {
        let changed = changed.clone();
        node.on_receive_message(event, move |_| changed.store(unix_micros(), Ordering::Relaxed));
    }
    changed
}

/// Returns the wall clock in microseconds. The parent, the nodes and the browser share this clock.
pub(super) fn unix_micros() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64
}

/// Makes this node the leader, like the first process of the baseline.
fn lead(running: &Running) -> io::Result<()> {
    running.log_transfer(running.incarnation().node, PATIENCE).map_err(io::Error::other)
}

pub(super) fn name(index: usize) -> String {
    format!("bench-{index}")
}

fn message_type(delivery: Delivery) -> MessageType {
    match delivery.guarantee() {
        _ if delivery == Delivery::Total => MessageType::TotalOrderDelivery,
        Guarantee::BestEffort => MessageType::BestEffortDelivery,
        Guarantee::Reliable => MessageType::ReliableDelivery,
        Guarantee::Uniform => MessageType::UniformReliableDelivery,
        Guarantee::UniformAllAck => MessageType::UniformReliableDeliveryAllAck,
    }
}

/// Broadcasts as fast as the window lets it.
fn flood(running: &Arc<Running>, args: &Args) -> Flood {
    let running = running.clone();
    let (delivery, to_first) = (args.delivery, args.to_first);
    let mut payload = vec![0x5a; args.size];
    let mut sent = 0u64;
    Flood::new(move |on: &AtomicBool| {
        let publisher =
            if to_first { running.publisher_to(NodeId::from_name(&name(0))) } else { running.publisher(delivery) };
        let mut publisher = publisher.map_err(io::Error::other)?;
        while on.load(Ordering::Relaxed) {
            for _ in 0..BURST {
                payload[..8].copy_from_slice(&sent.to_le_bytes());
                publisher.push(&payload).map_err(io::Error::other)?;
                sent += 1;
            }
        }
        publisher.flush().map_err(io::Error::other)?;
        Ok(sent)
    })
}
