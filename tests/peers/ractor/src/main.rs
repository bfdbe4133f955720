//! Usage: `ractor-peer PORT` hosts 64 actors, and `ractor-peer PORT SIZE` sends them messages of `SIZE` bytes.
//!
//! The link is not encrypted, and ractor's tracing of each message is off.

use peer_child::{Result, measure, serve};
use ractor::{Actor, ActorRef, RpcReplyPort};
use ractor_cluster::{NodeServer, NodeServerMessage, RactorClusterMessage};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, JoinSet};

const ACTORS: usize = 64;
const GROUP: &str = "echoes";
const PATIENCE: Duration = Duration::from_secs(60);
/// The mailboxes have no limit. So the sender asks after so many tells, and is at most two such windows ahead.
const WINDOW: usize = 4096;

/// The number of tells that have arrived, and the sum of their sequence numbers.
static TOLD: AtomicU64 = AtomicU64::new(0);
static SUM: AtomicU64 = AtomicU64::new(0);

#[derive(RactorClusterMessage)]
enum Message {
    /// Begins with a sequence number.
    Tell(Vec<u8>),
    #[rpc]
    Ask(Vec<u8>, RpcReplyPort<Vec<u8>>),
}

struct Echo;

type Echoes = Arc<[ActorRef<Message>]>;

impl Actor for Echo {
    type Msg = Message;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, myself: ActorRef<Message>, (): ()) -> Result<()> {
        ractor::pg::join(GROUP.into(), vec![myself.get_cell()]);
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Message>, message: Message, (): &mut ()) -> Result<()> {
        match message {
            Message::Tell(bytes) => {
                SUM.fetch_add(u64::from_le_bytes(*bytes.first_chunk().ok_or("a tell is too short")?), Relaxed);
                TOLD.fetch_add(1, Relaxed);
            }
            Message::Ask(bytes, reply) => reply.send(bytes)?,
        }
        Ok(())
    }
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [port] => host(&Runtime::new()?, port.parse()?),
        [port, size] => send(&Runtime::new()?, port.parse()?, size.parse()?),
        _ => Err("usage: ractor-peer PORT [SIZE]".into()),
    }
}

async fn start_node(name: &str, port: u16) -> Result<ActorRef<NodeServerMessage>> {
    let server = NodeServer::new(port, "only for loopback".into(), name.into(), "localhost".into(), None, None);
    Ok(Actor::spawn(None, server.with_listen_addr(Ipv4Addr::LOCALHOST.into()), ()).await?.0)
}

fn host(runtime: &Runtime, port: u16) -> Result<()> {
    let since: Instant = Instant::now();
    for _ in 0..ACTORS {
        runtime.block_on(Actor::spawn(None, Echo, ()))?;
    }
    runtime.block_on(start_node("host", port))?;
    serve(|question| match question {
        ["mark"] => Ok(format!("{} {} {}", TOLD.load(Relaxed), SUM.load(Relaxed), since.elapsed().as_nanos())),
        _ => Err(format!("{question:?} is no question").into()),
    })
}

fn send(runtime: &Runtime, port: u16, size: usize) -> Result<()> {
    let echoes: Echoes = runtime.block_on(connect(port))?;
    let on: Arc<AtomicBool> = Arc::default();
    let (mut sent, mut flooding): (u64, Option<JoinHandle<Result<u64>>>) = (0, None);
    serve(|question| match question {
        ["tasks", tasks, millis] => {
            let echoes: Echoes = echoes.clone();
            runtime.block_on(measure(tasks, millis, move |task| ask(echoes[task % ACTORS].clone(), size)))
        }
        ["start"] => {
            on.store(true, Relaxed);
            flooding = Some(runtime.spawn(flood(echoes.clone(), size, sent, on.clone())));
            Ok("started".into())
        }
        ["stop"] => {
            on.store(false, Relaxed);
            sent = runtime.block_on(flooding.take().ok_or("nothing was started")?)??;
            Ok(sent.to_string())
        }
        _ => Err(format!("{question:?} is no question").into()),
    })
}

/// Returns the host's actors.
async fn connect(port: u16) -> Result<Echoes> {
    let (node, begin) = (start_node("sender", 0).await?, Instant::now());
    ractor_cluster::client_connect(&node, (Ipv4Addr::LOCALHOST, port)).await?;
    while begin.elapsed() < PATIENCE {
        let echoes: Echoes = ractor::pg::get_members(&GROUP.into()).into_iter().map(ActorRef::from).collect();
        if echoes.len() == ACTORS {
            return Ok(echoes);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err("the host's actors are not known".into())
}

async fn ask(echo: ActorRef<Message>, size: usize) -> Result<()> {
    let answer = echo.call(|reply| Message::Ask(vec![0x5a; size], reply), Some(PATIENCE)).await;
    answer.map_err(|error| error.to_string())?.success_or("an ask has no answer")?;
    Ok(())
}

/// Tells while `on` is set. Returns the number of all tells, with those that were `sent` before.
async fn flood(echoes: Echoes, size: usize, mut sent: u64, on: Arc<AtomicBool>) -> Result<u64> {
    let mut windows: JoinSet<Result<()>> = JoinSet::new();
    while on.load(Relaxed) {
        for echo in echoes.iter().cycle().take(WINDOW) {
            let mut bytes: Vec<u8> = vec![0x5a; size];
            bytes[..8].copy_from_slice(&sent.to_le_bytes());
            echo.cast(Message::Tell(bytes)).map_err(|error| error.to_string())?;
            sent += 1;
        }
        windows.spawn(ask(echoes[ACTORS - 1].clone(), size));
        if windows.len() > 1 {
            windows.join_next().await.transpose()?.transpose()?;
        }
    }
    windows.join_all().await.into_iter().try_for_each(|answer| answer)?;
    Ok(sent)
}
