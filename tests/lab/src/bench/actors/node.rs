//! A child process with actors, and with the requests and messages that they are compared with.

use super::super::child::{Flood, ReceiveCounter, sequence, serve};
use super::super::node::name;
use super::super::{clients, plain_ping};
use super::shoppers::{Cart, Shoppers};
use super::stores;
use bytes::Bytes;
use nodewright::actor::{Actor, ActorContext, Actors};
use nodewright::id::NodeId;
use nodewright::{Delivery, Encoding, MessageBody, Node, Running, TypedMessage, TypedRequest};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// The number of keys among which asks and tells rotate.
const KEYS: usize = 64;

/// What a node runs.
#[derive(Copy, Clone, PartialEq, Eq, clap::ValueEnum)]
pub(in crate::bench) enum Work {
    /// Actors that are not durable, on the first node; also requests and messages.
    Echo,
    /// Durable carts on all nodes.
    Carts,
    /// The same, and each call sends a stored message.
    Senders,
    /// Durable carts with a database.
    Stored,
    /// The same, but each call finds its cart at rest.
    Resting,
    /// As `Stored`, with the allocator's setting that the manual gives for large states.
    Large,
}

/// Arguments of a node with actors.
#[derive(clap::Args)]
pub(in super::super) struct Args {
    work: Work,
    /// The size of a message, and of a cart
    size: usize,
    /// The file with the cluster secret; the log is kept beside it
    secret: PathBuf,
    /// The node's number; nodes beyond the ports join
    index: usize,
    /// The ports of the first voters
    ports: Vec<u16>,
}

/// Returns its message. `SHORT` actors have no threads.
struct Echo<const SHORT: bool>(Option<Arc<ReceiveCounter>>);

impl<const SHORT: bool> Actor for Echo<SHORT> {
    const NAME: &str = if SHORT { "short" } else { "echo" };
    const ENCODING: Encoding = Encoding::Compact;
    type Message = Bytes;
    type Answer = Bytes;

    async fn handle(&mut self, message: Bytes, cx: &mut ActorContext<Self>) -> Bytes {
        if let Some(counter) = self.0.as_ref().filter(|_| cx.key().starts_with("told")) {
            counter.add_shared(sequence(&message));
        }
        message
    }
}

#[derive(Serialize, Deserialize)]
struct Plain<const KIND: usize>(Bytes);

impl<const KIND: usize> MessageBody for Plain<KIND> {
    const KIND: &'static str = ["bench.request", "bench.short", "bench.message"][KIND];
}

pub(in super::super) fn run(args: &Args) -> io::Result<()> {
    if args.work == Work::Large {
        nodewright::use_one_arena();
    }
    let counter = Arc::new(ReceiveCounter::new());
    let running = compose(args, &counter)?.start().map_err(io::Error::other)?;
    let (first, payload) = (NodeId::from_name(&name(0)), Bytes::from(vec![0x5a; args.size]));
    let keys = |prefix: &str| (0..KEYS).map(|key| format!("{prefix} {key}")).collect::<Vec<_>>();
    let (asked, told, echoes, shorts) =
        (keys("asked"), keys("told"), running.actors::<Echo<false>>(), running.actors::<Echo<true>>());
    let (mut asked, mut flood, mut shoppers) = (asked.iter().cycle(), None, None);
    let mut key = || asked.next().map_or("", String::as_str);
    serve("", |question| {
        let (verb, rest) = question.split_once(' ').unwrap_or((question, ""));
        let number = || rest.parse::<u64>().map_err(io::Error::other);
        let other = io::Error::other::<nodewright::CallError>;
        match verb {
            "ask" => {
                plain_ping::measure(rest, || echoes.ask(key(), payload.clone(), PATIENCE).map(drop).map_err(other))
            }
            "ask-short" => {
                plain_ping::measure(rest, || shorts.ask(key(), payload.clone(), PATIENCE).map(drop).map_err(other))
            }
            "request" => plain_ping::measure(rest, || request::<0>(&running, first, &payload)),
            "request-short" => plain_ping::measure(rest, || request::<1>(&running, first, &payload)),
            "mark" => Ok(counter.mark()),
            "flood" => {
                flood = Some(flooding(&running, rest, told.clone(), args.size));
                Ok("made".into())
            }
            "start" | "stop" => flood.as_ref().ok_or(io::ErrorKind::NotFound)?.answer(verb),
            "fill" => {
                (0..number()?)
                    .try_for_each(|key| echoes.tell(&format!("cart {key}"), Bytes::new(), PATIENCE))
                    .map_err(other)?;
                echoes.flush(PATIENCE).map(|()| "filled".into()).map_err(other)
            }
            "askers" => clients::measure(rest, |client| {
                let (echoes, key, payload) = (echoes.clone(), format!("asked {client}"), payload.clone());
                move || echoes.ask(&key, payload.clone(), PATIENCE).map(drop).map_err(other)
            }),
            "tasks" => ask_in_tasks(&running, rest, &payload),
            "clients" if args.work == Work::Senders => stores::send(&running, rest, &payload),
            "clients" if args.work == Work::Resting => stores::wake(&running, rest, &payload),
            "store" => stores::fill(&running, number()?, &payload).map(|()| "stored".into()).map_err(other),
            "clients" => clients::measure(rest, |client| {
                let (carts, key, payload) = (running.actors::<Cart>(), format!("client {client}"), payload.clone());
                move || carts.ask(&key, Some(payload.clone()), PATIENCE).map(drop).map_err(other)
            }),
            "hosts" => await_hosts(&running, number()?),
            "live" => Ok(row(&running, "live actors")),
            "lead" => {
                running.log_transfer(running.incarnation().node, PATIENCE).map(|()| "leads".into()).map_err(other)
            }
            "remove" => {
                running.remove_member(&name(number()? as usize), PATIENCE).map(|()| "removed".into()).map_err(other)
            }
            "leave" => running.leave(PATIENCE).map(|()| "left".into()).map_err(other),
            "shop" => Ok(shoppers.get_or_insert_with(|| Shoppers::start(&running, args.index)).report()),
            "done" => Ok(shoppers.take().ok_or(io::ErrorKind::NotFound)?.stop()),
            "sum" => Shoppers::sum(&running).map(|sum| sum.to_string()).map_err(other),
            _ => Err(io::Error::other(format!("'{question}' is no question"))),
        }
    })
}

fn compose(args: &Args, counter: &Arc<ReceiveCounter>) -> io::Result<Node> {
    let addresses = args.ports.iter().map(|port| format!("127.0.0.1:{port}"));
    let mut node = Node::new(name(args.index), args.ports.get(args.index).copied().unwrap_or(0), 256);
    node.secret_file(&args.secret).has_replicated_log(args.secret.with_file_name(name(args.index)));
    if args.index < args.ports.len() {
        node.has_peers(addresses)
    } else {
        node.join(addresses)
    };
    if args.work != Work::Echo {
        let carts = Actors::new(|_| Cart::default()).durable();
        match args.work {
            Work::Senders => node.has_actors(carts).has_actors(stores::senders()),
            Work::Stored | Work::Large => {
                node.has_actors(carts.store(stores::schema("bench_stored", args.index == 0)?))
            }
            Work::Resting => {
                node.has_actors(carts.store(stores::schema("bench_resting", args.index == 0)?).live_bytes(1))
            }
            _ => node.has_actors(carts),
        };
        return Ok(node.take());
    }
    let (told, sent, hosts) = (counter.clone(), counter.clone(), args.index == 0);
    let echoes = Actors::new(move |key| Echo::<false>(key.starts_with("told").then(|| told.clone())));
    node.has_actors(echoes.hosts(hosts).live(usize::MAX).rest_after(Duration::MAX))
        .has_actors(Actors::new(|_| Echo::<true>(None)).hosts(hosts).rest_after(Duration::MAX).threads(0))
        .on_request(|request: TypedRequest<Plain<0>>| Ok(request.value))
        .on_short_request(|request: TypedRequest<Plain<1>>| Ok(request.value))
        .on(Delivery::BestEffort, move |message: TypedMessage<Plain<2>>| sent.add_shared(sequence(&message.value.0)));
    Ok(node.take())
}

fn request<const KIND: usize>(running: &Running, to: NodeId, payload: &Bytes) -> io::Result<()> {
    running.request::<_, Plain<KIND>>(to, &Plain::<KIND>(payload.clone()), PATIENCE).map(drop).map_err(io::Error::other)
}

/// Handles `tasks N MS` as [`clients::measure`] does, with tasks of the node instead of threads, and without latencies.
fn ask_in_tasks(running: &Running, question: &str, payload: &Bytes) -> io::Result<String> {
    let numbers: Vec<u64> = question.split(' ').filter_map(|word| word.parse().ok()).collect();
    let &[tasks, ms] = &numbers[..] else { return Err(io::Error::other(format!("'{question}' is no question"))) };
    let ((report, reports), begin) = (mpsc::channel(), Instant::now());
    for task in 0..tasks {
        let (echoes, report, payload) = (running.actors::<Echo<false>>(), report.clone(), payload.clone());
        let asking = async move {
            let (key, mut done) = (format!("asked {task}"), 0u64);
            while done == 0 || begin.elapsed() < Duration::from_millis(ms) {
                echoes.ask_async(&key, payload.clone(), PATIENCE).await?;
                done += 1;
            }
            Ok::<_, nodewright::CallError>(done)
        };
        running.node_handle().spawn(async move { drop(report.send(asking.await)) }).map_err(io::Error::other)?;
    }
    drop(report);
    let done = reports.iter().sum::<Result<u64, _>>().map_err(io::Error::other)?;
    Ok(format!("0 0 {done} {}", begin.elapsed().as_nanos()))
}

/// Sends numbered `tells`, typed `messages` with one call each, or `batches` of typed messages.
fn flooding(running: &Running, what: &str, keys: Vec<String>, size: usize) -> Flood {
    let (running, echoes, first) = (running.clone(), running.actors::<Echo<false>>(), NodeId::from_name(&name(0)));
    let (tells, batches, mut sent) = (what == "tells", what == "batches", 0u64);
    Flood::new(move |on: &AtomicBool| {
        let mut publisher = running.publisher_to(first).map_err(io::Error::other)?;
        while on.load(Ordering::Relaxed) {
            let mut payload = vec![0x5a; size];
            payload[..8].copy_from_slice(&sent.to_le_bytes());
            if tells {
                echoes.tell(&keys[sent as usize % KEYS], payload.into(), PATIENCE).map_err(io::Error::other)?;
            } else if batches {
                publisher.push_typed(&Plain::<2>(payload.into())).map_err(io::Error::other)?;
            } else {
                running.send_typed(first, &Plain::<2>(payload.into())).map_err(io::Error::other)?;
            }
            sent += 1;
        }
        Ok(sent)
    })
}

/// Returns a row of the first type of actors.
fn row(running: &Running, name: &str) -> String {
    let actors = running.inspect().into_iter().find(|(component, _)| ["actor.echo", "actor.cart"].contains(component));
    actors.and_then(|(_, it)| it.rows.into_iter().find(|row| row.0 == name)).map(|row| row.1).unwrap_or_default()
}

/// Waits until there are so many hosts, and no shard moves.
fn await_hosts(running: &Running, hosts: u64) -> io::Result<String> {
    let begin = Instant::now();
    while row(running, "hosts") != hosts.to_string() || row(running, "moving shards") != "0" {
        if begin.elapsed() > PATIENCE {
            return Err(io::Error::other(format!("there are no {hosts} hosts: {:?}", running.inspect())));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok("settled".into())
}
