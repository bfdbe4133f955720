//! `nodewright-lab bench`: benchmarks, each compared with a baseline.
//!
//! Machines are shared and noisy, so an absolute number means little. Each measurement therefore alternates with its
//! *baseline* (`roofline` in the output): the simplest program that could do the same work.
//! The processes keep running between rounds. The main result is the median of the per-round ratios.
//!
//! | figure | Nodewright, over encrypted links | baseline, plain TCP |
//! |---|---|---|
//! | `link` | best effort to one peer | 64 KiB writes to one peer |
//! | `broadcast`, `reliable` | one node to all others | 64 KiB writes to three peers |
//! | `reliable of broadcast` | reliable from one node to all others | Nodewright's best-effort broadcast |
//! | `uniform` | all nodes to all | 64 KiB writes to three peers |
//! | `uniform one at a time` | broadcast, wait for its delivery | four ping-pongs |
//! | `request` | request and reply | ping-pong |
//! | `request beside earlier` | the same | the same for `--earlier` |
//! | `traced uniform`, `traced one at a time` | uniform broadcast with tracing | Nodewright without tracing |
//! | `log` | writes of 1, 16 and 64 clients, synced on two of three nodes | bare group commit, two of three synced |
//! | `stego embed`, `stego extract` | bits into and out of the carriers of 12 megapixels | copying as many bytes |
//! | `stego 800x600 jpeg` and others | cover in, 100 kB embedded, PNG out; time of one core | the same with nothing embedded |
//! | `stego service` | images of 800x600 through one server, assigned, done and acknowledged; per second of the server's cores | the library alone, per second of its core |
//! | `stego service 2 workers` | the same with two workers, in wall-clock time | twice the rate of one worker |
//! | `machine` | the same for commands of a user's state machine | `log`, in turn |
//! | `hiqlite: machine ..` | commands of a user's state machine | synced writes to its cache on three nodes, if installed |
//! | `actors ask`, `actors tell` | a call to an actor on another node | a request with the same kind of handler; typed messages, one call each |
//! | `actors ask, 64 clients`, `actors durable` | asks per second; calls that store 256 B on three nodes | one client; `machine` |
//! | `ractor: actors ..` | tells, and asks of 64 tasks, to actors on another node | the same there, if installed |
//! | `actors stored message` | durable calls that each cause one handled stored message | `actors durable` |
//! | `actors on PostgreSQL`, `actors at rest` | durable calls with a database; the same to resting actors | one `UPDATE` each; live actors |
//! | `DBOS: actors ..` | durable calls with a database | workflows without steps on the same database, if installed |
//! | `actors memory` | bytes for each live actor, beside its state | the same with a tenth of the actors |
//! | `actors longest call` | while nodes join, are killed, are paused and leave | the longest call before that, or the lease |
//! | `idle node`, `simulated idle` | the cost of a large cluster with actors | the same with three nodes |
//! | `stego assignments` | tasks assigned by the leader of three and acknowledged, two entries of the log each | bare group commit, two of three synced |
//! | `docs write` `docs read` `docs batch` | clients on the leader of three nodes | bare group commit, same sizes |
//! | `etcd: docs ..` `MongoDB: docs ..` | clients in another process, over HTTP, on the leader of three nodes | three members of that store, if installed |
//! | `growth import` | the server's processor time for each document | the same in a store of a tenth |
//! | `growth memory ..` | the server's peak memory in that phase | the size of the store, as its budget counts it |
//! | `growth written` | bytes to the disk from one snapshot to the second after it | bytes of the updates |
//! | `growth restart` | processor time until the store serves | the same for `--earlier`, or else the import |
//! | `MongoDB: scan` | processor time of a count that reads all documents | the same for MongoDB, if installed |
//! | `growth wait beside $pull ..` | the longest small write during `$pull` of a value or a range in 16 MiB | the same for `--earlier`, or else in a tenth |
//! | `growth long run` | the last tenth of twice as many writes as `--documents` | their first tenth |
//! | `docs claim` | workers take the first job of one queue | inserts by as many clients |
//! | `docs write beside large` | small inserts, while another client writes 16 MiB again and again | the same inserts alone |
//! | `docs newest ten` | a descending sort by an index, linearizable | one document by its id |
//! | `docs array index` | time for one entry of an index on arrays of ten | the same for a plain field |
//! | `snapshot ...` | memory and entries from one snapshot to the next; the longest write; elections | the size of the state; the median write; snapshots |
//! | `tls read` `tls write` | 16 clients of the REST API of one node, with TLS and kept connections | the same without TLS |
//! | `ring ...` | files pushed to and pulled from five processes | bare processes that do the same work: see `ring` |
//! | `SeaweedFS: small files`, `small files beside earlier` | 16 clients push 1 KiB to three nodes, strict | that store with two synced copies, if installed; `--earlier` |
//! | `ring refill` | files per second that a node with an empty disk gets back | the same for `--earlier`, or else the rate of pushes |
//! | `ring growth ..` | pushes, memory, a page of the list and a restart with `--files`; inodes and disk space | a ring of a tenth; the files and their size |
//! | `sharing look` | from the call to the decrypted picture | two bare log writes and one decryption |
//! | `sharing grants` `sharing views` | whole peers, over TCP, on a cloud of three nodes | bare group commit |
//! | `sharing memory` | a peer process that lists all pictures | a peer process without pictures |
//! | figures of `pages` | watchers, streams, tabs, headlines, forms, assets | see `pages` |
//! | `sim` | simulated worlds on one core | an event queue with as many events, and nothing to do |
//!
//! Each message is passed separately to a callback, which counts it and adds up the sequence numbers.
//! A run fails if the count or the sum reveals a lost or duplicate message.

mod actors;
mod child;
mod children;
mod clients;
mod cluster;
mod docs;
mod docs_index;
mod docs_node;
mod earlier;
pub mod figure;
mod machine;
mod node;
mod pages;
mod peer_programs;
mod plain_log;
mod plain_ping;
mod plain_ring;
mod plain_ring_entry;
mod plain_stream;
mod process_use;
mod requests;
mod ring;
mod ring_client;
mod ring_cluster;
mod rounds;
mod sealed;
mod sharing;
mod simulator;
mod stego;
mod stego_service;
mod stores;
mod tls;

pub use children::SUBCOMMAND as CHILD;
use clap::ValueEnum;
use cluster::{ClusterOptions, MeshCluster};
use figure::Measurement;
use nodewright::cli::terminal::Terminal;
use nodewright::cli::{CliError, values};
use nodewright::protocol::delivery::Delivery;
use plain_ping::PlainPing;
use plain_stream::PlainStream;
use rounds::{Measured, Paired, RecordedRate, RoundTrip, Throughput, pair};
use std::io;
use std::time::Duration;

/// The available benchmarks.
#[derive(Copy, Clone, PartialEq, Eq, Debug, ValueEnum)]
enum BenchCommand {
    /// Messages per second over one link.
    Link,
    /// Best-effort broadcasts per second.
    Broadcast,
    /// Reliable broadcasts per second, also compared with best effort.
    Reliable,
    /// Uniform broadcasts per second with all nodes sending, and the latency of a single broadcast.
    Uniform,
    /// Round-trip time of a request; the gain of concurrent requests; the cost of the self-describing encoding.
    Request,
    /// The figures of `request`, `log`, `machine` and `actors`, compared with those of `--earlier`.
    Earlier,
    /// Overhead of recording a trace.
    Trace,
    /// Total-order broadcasts per second from 1, 16 and 64 clients of one node, synced on two of three disks.
    Log,
    /// Commands of a user's state machine per second from 1, 16 and 64 clients, compared with `log` and hiqlite.
    Machine,
    /// Asks, tells and durable calls of actors, compared with requests, messages, ractor and `machine`; memory of live actors.
    Actors,
    /// Actors with the empty PostgreSQL database at DATABASE_URL, compared with pgbench; memory with --actors states.
    ActorsPostgres,
    /// Actors under load while the cluster grows and shrinks, with a kill and a pause; the cost of large clusters.
    ActorsGrowth,
    /// Steganography: embedding and extraction compared with a memory copy, and processing of whole images.
    Stego,
    /// Document writes, reads, batches and claims on three processes; sorts, large documents and array indexes.
    Docs,
    /// The part of `docs` that compares with etcd and MongoDB, if these are installed; with etcd also in full stores.
    DocsPeers,
    /// Memory, processor time and disk writes of a store with a million documents.
    Growth,
    /// Small writes beside `$pull` in the largest document, and the rate of writes after millions of them.
    GrowthWrites,
    /// Latency of an indexed search in a million documents, and memory per document.
    DocsFind,
    /// Memory, waits and elections that the snapshots of a million documents cause.
    Snapshot,
    /// Reads and writes per second of the REST API with TLS, compared with plain HTTP.
    Tls,
    /// Pushes and pulls on a ring of five processes, memory per node, and the time to read a file after a node is
    /// killed.
    Ring,
    /// Pushes of small files, compared with SeaweedFS if it is installed, and with `--earlier`.
    RingPeers,
    /// Time in which a node with an empty disk gets its copies of many small files back.
    RingRefill,
    /// Pushes, memory, disk space and restart of a ring with a million small files.
    RingGrowth,
    /// Time of a look at a picture, grants and views per second, and the memory of a peer.
    Sharing,
    /// Cost of watchers, speed of tabs, headlines and forms, and size of the assets. Needs Chromium.
    Pages,
    /// Time from killing the leader to the next acknowledged write.
    Failover,
    /// Time from killing the leader to the next task assignment.
    FailoverStego,
    /// Simulated worlds per second, for broadcast cores alone and for whole stacks.
    Sim,
}

/// Measures a part of the system and compares it with a baseline.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright-lab bench link --size 64
  nodewright-lab bench uniform --nodes 4 --for 5s --json
  nodewright-lab bench docs --clients 1,16,64 --batch 100 --json
  nodewright-lab bench ring --json
  nodewright-lab bench failover
  nodewright-lab bench sim --json")]
pub struct Args {
    /// The benchmark to run
    what: BenchCommand,
    /// Message size in bytes; default: 64, for `link` also 1 KiB, for `log`, `machine`, `docs`, `docs-find`, `growth`, `snapshot` and `tls` 256
    #[arg(long, value_parser = clap::value_parser!(u32).range(16..=60_000))]
    size: Option<u32>,
    /// Number of nodes in broadcast benchmarks
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(2..=16))]
    nodes: u16,
    /// Measuring time for each figure, over all rounds; the baseline takes the same time again
    #[arg(long = "for", default_value = "5s", value_parser = values::duration)]
    time: Duration,
    /// Number of rounds; each round measures both Nodewright and the baseline
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: u16,
    /// Client counts for `docs`; writes are measured once for each count. `sharing` uses the last count
    #[arg(long, value_delimiter = ',', default_value = "1,16,64")]
    clients: Vec<usize>,
    /// Documents per batch for `docs`
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    batch: u16,
    /// Number of documents for `docs-find`, `docs-peers`, `growth` and `snapshot`, and for the newest ten in `docs`
    #[arg(long, default_value_t = 1_000_000)]
    documents: u64,
    /// The command `nodewright-lab` of an earlier version, as a baseline of `earlier`, `request`, `growth`, `growth-writes`, `ring-peers` and `ring-refill`
    #[arg(long, value_name = "PROGRAM")]
    earlier: Option<std::path::PathBuf>,
    /// Number of live actors for `actors`, and of states for `actors-postgres`
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(10..))]
    actors: u64,
    /// Largest clusters for `actors-growth`: processes under load, idle processes, simulated nodes
    #[arg(long, value_delimiter = ',', num_args = 1, default_value = "12,32,200", value_parser = clap::value_parser!(u16).range(5..=256))]
    grow_to: Vec<u16>,
    /// Number of pictures for `sharing`
    #[arg(long, default_value_t = 10_000)]
    pictures: usize,
    /// Number of files; default: 20,000 for `ring-refill`, a million for `ring-growth`
    #[arg(long, value_parser = clap::value_parser!(u64).range(10..))]
    files: Option<u64>,
    /// File size for `ring` in MiB; the large file is eight times this size
    #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u64).range(1..=65_536))]
    file_mib: u64,
    /// Number of leaders that `failover` and `failover-stego` kill, or of nodes that `ring` kills (at most 10)
    #[arg(long, default_value_t = 20)]
    kills: usize,
    /// Print one JSON object per figure
    #[arg(long)]
    json: bool,
}

/// Arguments of a measured child process; see [`children`].
#[derive(clap::Args)]
#[command(hide = true, after_help = "Example: started by `nodewright-lab bench` only")]
pub struct ChildArgs {
    #[command(subcommand)]
    part: ChildCommand,
}

#[derive(clap::Subcommand)]
enum ChildCommand {
    /// Receives plain frames
    Sink,
    /// Sends plain frames to the sinks on these ports
    Source { size: usize, ports: Vec<u16> },
    /// Echoes plain messages
    Echo { size: usize, pinned: u8 },
    /// Makes plain round trips
    Ping { size: usize, port: u16, pinned: u8 },
    /// Syncs the batches from the baseline leader to disk
    LogFollower { path: std::path::PathBuf },
    /// Bare group commit with the followers on these ports
    LogLeader { path: std::path::PathBuf, size: usize, ports: Vec<u16> },
    /// A node of the baseline ring
    Ring(plain_ring::Args),
    /// A baseline gateway that relays bytes to the node on this port
    RingRelay { node: u16 },
    /// A node with a document store
    Docs(docs_node::Args),
    /// A node with actors
    Actors(actors::node::Args),
    /// A node
    Node(node::Args),
}

/// Runs a measured part until the parent goes away.
pub fn run_child(args: &ChildArgs) -> Result<(), CliError> {
    let done = match &args.part {
        ChildCommand::Sink => plain_stream::sink(),
        ChildCommand::Source { size, ports } => plain_stream::source(*size, ports),
        ChildCommand::Echo { size, pinned } => plain_ping::echo(*size, *pinned != 0),
        ChildCommand::Ping { size, port, pinned } => plain_ping::ping(*size, *port, *pinned != 0),
        ChildCommand::LogFollower { path } => plain_log::follower(path),
        ChildCommand::LogLeader { path, size, ports } => plain_log::leader(path, *size, ports),
        ChildCommand::Docs(args) => docs_node::run(args),
        ChildCommand::Ring(args) => plain_ring::node(args.clone()),
        ChildCommand::RingRelay { node } => plain_ring::relay(*node),
        ChildCommand::Actors(args) => actors::node::run(args),
        ChildCommand::Node(args) => node::run(args),
    };
    done.map_err(CliError::failed)
}

/// Runs the benchmark and prints its results.
pub fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    if !args.json {
        Measurement::heading(terminal);
    }
    let bench = Bench { rounds: args.rounds.into(), time: args.time / u32::from(args.rounds), terminal };
    let size = args.size.unwrap_or(64) as usize;
    let show = |figure: Measurement| figure.show(terminal, args.json);
    let measure = || -> io::Result<()> {
        match args.what {
            BenchCommand::Link => {
                show(bench.link(size)?);
                if args.size.is_none() {
                    show(bench.link(1024)?);
                }
            }
            BenchCommand::Broadcast => {
                show(bench.spread("broadcast", Delivery::BestEffort, args.nodes.into(), size)?)
            }
            BenchCommand::Reliable => {
                show(bench.spread("reliable", Delivery::Reliable, args.nodes.into(), size)?);
                show(bench.beside_best_effort(args.nodes.into(), size)?);
            }
            BenchCommand::Uniform => {
                show(bench.spread("uniform", Delivery::Uniform, args.nodes.into(), size)?);
                show(bench.one_at_a_time(args.nodes.into(), size)?);
            }
            BenchCommand::Request => {
                show(bench.request(size, false)?);
                show(bench.request(size, true)?);
                if let Some(earlier) = &args.earlier {
                    show(bench.request_beside_earlier(size, earlier)?);
                }
                for comparison in requests::COMPARISONS {
                    show(bench.request_rates(size, comparison)?);
                }
            }
            BenchCommand::Earlier => {
                let earlier = args.earlier.as_ref().ok_or_else(|| io::Error::other("name a program with --earlier"))?;
                bench.beside_earlier(earlier, (size, args.size.unwrap_or(256) as usize), &show)?;
            }
            BenchCommand::Trace => {
                show(bench.traced(args.nodes.into(), size)?);
                show(bench.traced_one_at_a_time(args.nodes.into(), size)?);
            }
            BenchCommand::Log => {
                let size = args.size.unwrap_or(256) as usize;
                for clients in [1, 16, 64] {
                    show(bench.log(size, clients)?);
                }
            }
            BenchCommand::Machine => {
                let size = args.size.unwrap_or(256) as usize;
                for clients in [1, 16, 64] {
                    show(bench.machine(size, clients)?);
                }
                if bench.has_peer("hiqlite") {
                    bench.machine_beside_hiqlite(size, &show)?;
                }
            }
            BenchCommand::Actors => bench.actors(size, args.actors, &show)?,
            BenchCommand::ActorsPostgres => bench.actors_on_postgres(args.actors, &show)?,
            BenchCommand::ActorsGrowth => {
                let sizes = <[u16; 3]>::try_from(&args.grow_to[..]);
                let sizes = sizes.map_err(|_| io::Error::other("--grow-to takes three numbers, such as 12,32,200"))?;
                bench.actors_growth(sizes.map(usize::from), &show)?;
            }
            BenchCommand::Stego => {
                for figure in &stego::FIGURES {
                    show(bench.stego(figure)?);
                }
                bench.stego_service(&show)?;
            }
            BenchCommand::Docs => {
                let size = args.size.unwrap_or(256) as usize;
                bench.docs(size, &args.clients, args.batch.into(), &show)?;
                bench.docs_tasks(size, args.documents, &show)?;
                show(bench.array_index()?);
                bench.docs_peers(size, &args.clients, 0, &show)?;
            }
            BenchCommand::DocsPeers => {
                bench.docs_peers(args.size.unwrap_or(256) as usize, &args.clients, args.documents, &show)?
            }
            BenchCommand::Growth => bench.growth(
                args.size.unwrap_or(256) as usize,
                args.documents.max(1),
                args.earlier.as_deref(),
                &show,
            )?,
            BenchCommand::GrowthWrites => {
                bench.growth_of_writes(args.documents.max(1), args.earlier.as_deref(), &show)?
            }
            BenchCommand::DocsFind => {
                bench.docs_find(args.size.unwrap_or(256) as usize, args.documents, terminal, args.json)?;
            }
            BenchCommand::Snapshot => bench.snapshot(args.size.unwrap_or(256) as usize, args.documents, &show)?,
            BenchCommand::Tls => bench.tls(args.size.unwrap_or(256) as usize, &show)?,
            BenchCommand::Ring => bench.ring(args.file_mib << 20, args.kills.min(10), args.json, &show)?,
            BenchCommand::RingPeers => bench.ring_peers(args.earlier.as_deref(), &show)?,
            BenchCommand::RingRefill => show(bench.ring_refill(args.files.unwrap_or(20_000), args.earlier.as_deref())?),
            BenchCommand::RingGrowth => bench.ring_growth(args.files.unwrap_or(1_000_000), &show)?,
            BenchCommand::Sharing => {
                bench.sharing(args.clients.last().map_or(64, |count| 2.max(*count)), args.pictures, &show)?
            }
            BenchCommand::Pages => bench.pages(args.nodes.into(), size, &show)?,
            BenchCommand::Failover => docs::failover(args.kills, terminal, args.json)?,
            BenchCommand::FailoverStego => stego_service::failover(args.kills, terminal, args.json)?,
            BenchCommand::Sim => {
                show(bench.simulator("sim core", "core.reliable")?);
                show(bench.simulator("sim stack", "reliable")?);
            }
        }
        Ok(())
    };
    measure().map_err(CliError::failed)
}

/// Settings shared by all measurements.
struct Bench<'a> {
    rounds: usize,
    /// Duration of one measurement.
    time: Duration,
    terminal: &'a Terminal,
}

impl Bench<'_> {
    /// Measures the message rate from one node to another.
    fn link(&self, size: usize) -> io::Result<Measurement> {
        let plan = ClusterOptions { to_first: true, ..ClusterOptions::new(2, Delivery::BestEffort, size) };
        let mut cluster = MeshCluster::start(&plan)?;
        let mut limit = PlainStream::start(1, size)?;
        let figure = format!("link {}", bytes(size));
        let mut ours = Throughput { children: &mut cluster.nodes, sources: 1..2, sinks: 0..1 };
        let paired = self.pair(&figure, &mut ours, &mut limit.rate())?;
        Ok(Measurement { rss_bytes_max: Some(cluster.resident_bytes_max()?), ..self.figure(figure, "1/s", 2, &paired) })
    }

    /// Measures the broadcast rate. With uniform delivery all nodes send; otherwise only one node sends.
    fn spread(&self, name: &str, delivery: Delivery, nodes: usize, size: usize) -> io::Result<Measurement> {
        let mut cluster = MeshCluster::start(&ClusterOptions::new(nodes, delivery, size))?;
        let mut limit = PlainStream::start(nodes - 1, size)?;
        let figure = format!("{name} {}", bytes(size));
        let senders = if delivery == Delivery::Uniform { nodes } else { 1 };
        let mut ours = Throughput { children: &mut cluster.nodes, sources: 0..senders, sinks: 0..nodes };
        let paired = self.pair(&figure, &mut ours, &mut limit.rate())?;
        let rss_bytes_max = Some(cluster.resident_bytes_max()?);
        Ok(Measurement { rss_bytes_max, ..self.figure(figure, "1/s", nodes, &paired) })
    }

    /// Compares the rates of reliable and best-effort broadcasts from one sender.
    fn beside_best_effort(&self, nodes: usize, size: usize) -> io::Result<Measurement> {
        let start = |delivery| MeshCluster::start(&ClusterOptions::new(nodes, delivery, size));
        let (mut reliable, mut best_effort) = (start(Delivery::Reliable)?, start(Delivery::BestEffort)?);
        let figure = format!("reliable of broadcast {}", bytes(size));
        let mut ours = Throughput { children: &mut reliable.nodes, sources: 0..1, sinks: 0..nodes };
        let mut limit = Throughput { children: &mut best_effort.nodes, sources: 0..1, sinks: 0..nodes };
        let paired = self.pair(&figure, &mut ours, &mut limit)?;
        let rss_bytes_max = Some(reliable.resident_bytes_max()?);
        Ok(Measurement { rss_bytes_max, ..self.figure(figure, "1/s", nodes, &paired) })
    }

    /// Measures the latency of uniform broadcasts, with one broadcast in flight.
    fn one_at_a_time(&self, nodes: usize, size: usize) -> io::Result<Measurement> {
        let plan = ClusterOptions::new(nodes, Delivery::Uniform, size);
        let mut cluster = MeshCluster::start(&plan)?;
        let mut limit = PlainPing::start(size, false)?;
        let figure = "uniform one at a time".to_string();
        let mut ours = RoundTrip { asker: &mut cluster.nodes[0], question: "go", times: 1.0 };
        let mut four_pings = RoundTrip { asker: &mut limit.ping, question: "go", times: 4.0 };
        let paired = self.pair(&figure, &mut ours, &mut four_pings)?;
        let rss_bytes_max = Some(cluster.resident_bytes_max()?);
        Ok(Measurement { rss_bytes_max, ..self.figure(figure, "us", nodes, &paired) })
    }

    /// Compares the rate of uniform broadcasts with and without tracing. All nodes send.
    fn traced(&self, nodes: usize, size: usize) -> io::Result<Measurement> {
        let [mut traced, mut plain] = self.traced_and_not(nodes, size)?;
        let figure = format!("traced uniform {}", bytes(size));
        let dir = traced.dir().to_owned();
        let rate = Throughput { children: &mut traced.nodes, sources: 0..nodes, sinks: 0..nodes };
        let mut ours = RecordedRate { rate, dir: &dir };
        let mut limit = Throughput { children: &mut plain.nodes, sources: 0..nodes, sinks: 0..nodes };
        let paired = self.pair(&figure, &mut ours, &mut limit)?;
        let rss_bytes_max = Some(traced.resident_bytes_max()?);
        Ok(Measurement { rss_bytes_max, ..self.figure(figure, "1/s", nodes, &paired) })
    }

    /// Compares the latency of uniform broadcasts with and without tracing.
    fn traced_one_at_a_time(&self, nodes: usize, size: usize) -> io::Result<Measurement> {
        let [mut traced, mut plain] = self.traced_and_not(nodes, size)?;
        let figure = "traced one at a time".to_string();
        let mut ours = RoundTrip { asker: &mut traced.nodes[0], question: "go", times: 1.0 };
        let mut limit = RoundTrip { asker: &mut plain.nodes[0], question: "go", times: 1.0 };
        let paired = self.pair(&figure, &mut ours, &mut limit)?;
        let rss_bytes_max = Some(traced.resident_bytes_max()?);
        Ok(Measurement { rss_bytes_max, ..self.figure(figure, "us", nodes, &paired) })
    }

    fn traced_and_not(&self, nodes: usize, size: usize) -> io::Result<[MeshCluster; 2]> {
        let plan = ClusterOptions::new(nodes, Delivery::Uniform, size);
        Ok([MeshCluster::start(&ClusterOptions { traced: true, ..plan })?, MeshCluster::start(&plan)?])
    }

    /// Measures the round-trip time of requests, with one request in flight.
    fn request(&self, size: usize, pinned: bool) -> io::Result<Measurement> {
        let plan = ClusterOptions { to_first: true, pinned, ..ClusterOptions::new(2, Delivery::BestEffort, size) };
        let mut cluster = MeshCluster::start(&plan)?;
        let mut limit = PlainPing::start(size, pinned)?;
        let figure = format!("request {} {}", bytes(size), if pinned { "pinned" } else { "free" });
        let mut ours = RoundTrip { asker: &mut cluster.nodes[1], question: "ask go", times: 1.0 };
        let mut ping = RoundTrip { asker: &mut limit.ping, question: "go", times: 1.0 };
        let paired = self.pair(&figure, &mut ours, &mut ping)?;
        let rss_bytes_max = Some(cluster.resident_bytes_max()?);
        Ok(Measurement { rss_bytes_max, clients: Some(1), ..self.figure(figure, "us", 2, &paired) })
    }

    /// Compares the round-trip time of requests with that of another version.
    fn request_beside_earlier(&self, size: usize, earlier: &std::path::Path) -> io::Result<Measurement> {
        let plan = ClusterOptions { to_first: true, ..ClusterOptions::new(2, Delivery::BestEffort, size) };
        let mut clusters = [MeshCluster::start(&plan)?, MeshCluster::start_program(earlier, &plan)?];
        let [mut ours, mut theirs] =
            clusters.each_mut().map(|it| RoundTrip { asker: &mut it.nodes[1], question: "ask go", times: 1.0 });
        let figure = format!("request {} beside earlier", bytes(size));
        let paired = self.pair(&figure, &mut ours, &mut theirs)?;
        Ok(Measurement { clients: Some(1), ..self.figure(figure, "us", 2, &paired) })
    }

    /// Compares the rates of two kinds of requests. One thread of one node sends them all.
    fn request_rates(&self, size: usize, comparison: requests::Comparison) -> io::Result<Measurement> {
        let plan = ClusterOptions { to_first: true, ..ClusterOptions::new(2, Delivery::BestEffort, size) };
        let (mut first, mut second) = (MeshCluster::start(&plan)?, MeshCluster::start(&plan)?);
        let figure = format!("request {} {}", bytes(size), comparison.name);
        let mut ours = requests::RequestRate { caller: &mut first.nodes[1], load: comparison.ours };
        let mut baseline = requests::RequestRate { caller: &mut second.nodes[1], load: comparison.baseline };
        let paired = self.pair(&figure, &mut ours, &mut baseline)?;
        let rss_bytes_max = Some(first.resident_bytes_max()?);
        Ok(Measurement {
            rss_bytes_max,
            clients: Some(comparison.ours.at_once),
            ..self.figure(figure, "1/s", 2, &paired)
        })
    }

    /// Measures total-order broadcasts on three nodes. The clients run on the leader and wait for each receipt.
    fn log(&self, size: usize, clients: usize) -> io::Result<Measurement> {
        let plan = ClusterOptions::new(3, Delivery::Total, size);
        let mut cluster = MeshCluster::start(&plan)?;
        let mut limit = plain_log::PlainLog::start(size, cluster.dir().join("plain"))?;
        let figure = format!("log {}, {clients} client{}", bytes(size), if clients == 1 { "" } else { "s" });
        let mut ours = clients::ClientLoad { child: &mut cluster.nodes[0], clients };
        let mut plain = clients::ClientLoad { child: &mut limit.first, clients };
        let paired = self.pair(&figure, &mut ours, &mut plain)?;
        let rss_bytes_max = Some(cluster.resident_bytes_max()?);
        let figure = self.figure(figure, "1/s", 3, &paired);
        Ok(Measurement { rss_bytes_max, p50_us: None, clients: Some(clients), ..figure })
    }

    /// Compares the commands of a user's state machine with total-order broadcasts of the same size.
    fn machine(&self, size: usize, clients: usize) -> io::Result<Measurement> {
        let plan = ClusterOptions::new(3, Delivery::Total, size);
        let (mut hosts, mut logs) =
            (MeshCluster::start(&ClusterOptions { machine: true, ..plan })?, MeshCluster::start(&plan)?);
        let figure = format!("machine {}, {clients} client{}", bytes(size), if clients == 1 { "" } else { "s" });
        let mut ours = clients::ClientLoad { child: &mut hosts.nodes[0], clients };
        let mut plain = clients::ClientLoad { child: &mut logs.nodes[0], clients };
        let paired = self.pair(&figure, &mut ours, &mut plain)?;
        let rss_bytes_max = Some(hosts.resident_bytes_max()?);
        Ok(Measurement {
            rss_bytes_max,
            p50_us: None,
            clients: Some(clients),
            ..self.figure(figure, "1/s", 3, &paired)
        })
    }

    /// Compares the commands of a user's state machine with writes to the replicated cache of hiqlite.
    fn machine_beside_hiqlite(&self, size: usize, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let plan = ClusterOptions { machine: true, ..ClusterOptions::new(3, Delivery::Total, size) };
        let mut clusters: [MeshCluster; 2] = [MeshCluster::start(&plan)?, peer_programs::hiqlite(size)?];
        for clients in [1, 16, 64] {
            let figure = format!("hiqlite: machine {clients}");
            let [mut ours, mut theirs] =
                clusters.each_mut().map(|it| clients::ClientLoad { child: &mut it.nodes[0], clients });
            let paired = self.pair(&figure, &mut ours, &mut theirs)?;
            show(Measurement { p50_us: None, clients: Some(clients), ..self.figure(figure, "1/s", 3, &paired) });
        }
        Ok(())
    }

    /// Simulates worlds sequentially, each with five nodes and twenty broadcasts.
    fn simulator(&self, figure: &str, scenario: &str) -> io::Result<Measurement> {
        let mut worlds = simulator::Worlds::new(scenario)?;
        let mut queue = simulator::EmptyQueue { events: worlds.events_each()? };
        let paired = self.pair(figure, &mut worlds, &mut queue)?;
        Ok(self.figure(figure.to_string(), "1/s", worlds.nodes(), &paired))
    }

    /// Runs a steganography benchmark in this process.
    fn stego(&self, what: &stego::StegoBenchmark) -> io::Result<Measurement> {
        let [mut ours, mut limit] = what.pair()?;
        let paired = self.pair(what.name, &mut *ours, &mut *limit)?;
        let rss_bytes_max = stego::resident_bytes_max();
        Ok(Measurement { rss_bytes_max, nodes: None, ..self.figure(what.name.to_string(), what.unit, 1, &paired) })
    }

    fn pair(&self, what: &str, ours: &mut dyn Measured, limit: &mut dyn Measured) -> io::Result<Paired> {
        pair(what, self.rounds, self.time, ours, limit, self.terminal)
    }

    fn figure(&self, figure: String, unit: &'static str, nodes: usize, paired: &Paired) -> Measurement {
        Measurement {
            figure,
            value: paired.ours,
            unit,
            roofline: paired.roofline,
            ratio: paired.ratio,
            p50_us: paired.p99_us.map(|_| paired.ours),
            p99_us: paired.p99_us,
            roofline_p99_us: paired.roofline_p99_us,
            nodes: Some(nodes),
            runs: self.rounds,
            ..Measurement::default()
        }
    }
}

/// `64 B`, `1 KiB`.
fn bytes(size: usize) -> String {
    if size >= 1024 && size.is_multiple_of(1024) { format!("{} KiB", size / 1024) } else { format!("{size} B") }
}
