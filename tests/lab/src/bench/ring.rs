//! Benchmarks of a file ring of five processes: throughput, memory use, and read availability after a node is killed.
//! The baseline ([`plain_ring`](super::plain_ring)) does the same work for the same clients.
//!
//! | figure | Nodewright | baseline |
//! |---|---|---|
//! | `ring push`, `ring push strict` | one client, one file; strict syncs | same hops, encryption, hash, files, syncs |
//! | `ring pull` | the same file, verified, through the gateway | the same, through a relay |
//! | `ring small group`, `ring small strict` | 16 clients, 1 KiB files, two parts of two copies | a file for each copy, and bare group commit |
//! | `ring memory ...` | peak resident memory of a node | 100 MiB |
//! | `ring kill to readable` | time from kill -9 of a follower or of the leader until a file is read, and until all copies exist | none |
//!
//! After each large push, the file is deleted from all disks. Dirty pages are written back outside the measured time.
//! Otherwise each side would pay for the pages of the other side. Findings on two cores:
//!
//! - Allocating each block cost the baseline entry node a quarter of its throughput: page faults cost more than
//!   hashing. It now reuses buffers, and decryption and writing run on separate threads. The bottleneck on both sides
//!   is copying between sockets and the page cache, rather than hashing or encryption.
//! - The entry node buffers a pushed byte about four times: as read, encrypted for two replicas, and queued for disk.
//!   A pulled byte is buffered about three times. Freed memory stays in the allocator's arenas, one per few threads.
//!   16 streams used 245 MiB with a window of 4 MiB each, and still 130 MiB with a shared window of 12 MiB.
//!   So only six large transfers run at once, and they share one window
//!   ([`member`](nodewright::service::ring::member)). Small files count with their real size, so that they can
//!   still share syncs.

use super::Bench;
use super::figure::{Measurement, median, quantile};
use super::ring_client::{RingClient, small};
use super::ring_cluster::{BaselineRing, NODES, RingCluster, within};
use super::rounds::{Measured, TimedSample};
use nodewright::cli::terminal::Terminal;
use nodewright::service::ring::durability::Durability;
use serde_json::json;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

/// Clients that push small files.
const CLIENTS: usize = 16;
/// Number of concurrent streams: half are pushes, half are pulls.
const STREAMS: usize = 32;
/// Target for the peak resident memory of a node.
const RESIDENT_BYTES_MAX: u64 = 100 << 20;
/// As in `--min-part 64k`.
const MIN_PART: u64 = 64 << 10;
/// Delay before a killed node is restarted; the supervisor uses the same delay.
const RESPAWN_AFTER: Duration = Duration::from_millis(100);
/// Size of the file that is read after a kill, in bytes. Each node stores a part.
const READ_BYTES: u64 = (NODES as u64) << 20;

/// Measures sequential transfers of whole files, in bytes per second.
struct LargeFile<'a> {
    address: &'a str,
    size: u64,
    what: Transfer<'a>,
    /// Where the nodes' directories are.
    dir: &'a Path,
}

enum Transfer<'a> {
    /// Pushes a file. `gone` deletes it before the next measurement.
    In { gone: &'a dyn Fn(&str) -> io::Result<()> },
    /// Pulls a file with these request arguments.
    Out(String),
}

impl Measured for LargeFile<'_> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let (mut took, mut bytes) = (Duration::ZERO, 0);
        while bytes == 0 || took < time {
            let begun = Instant::now();
            match &self.what {
                Transfer::Out(request) => RingClient::open(self.address)?.pull(request, self.size)?,
                Transfer::In { .. } => RingClient::open(self.address)?.push("large", self.size)?,
            }
            took += begun.elapsed();
            bytes += self.size;
            if let Transfer::In { gone } = &self.what {
                gone("large")?;
            }
            // Write back dirty pages now, so that they do not slow down the other side.
            rustix::fs::syncfs(File::open(self.dir)?)?;
        }
        Ok(TimedSample { value: bytes as f64 / took.as_secs_f64(), p99_us: None })
    }
}

/// Measures pushes of small files by many clients, in files per second.
struct SmallFiles<'a> {
    addresses: &'a [String],
    round: AtomicU64,
    dir: &'a Path,
}

impl Measured for SmallFiles<'_> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let (done, took, p99) = small(self.addresses, CLIENTS, time, &self.round)?;
        rustix::fs::syncfs(File::open(self.dir)?)?;
        Ok(TimedSample { value: done as f64 / took.as_secs_f64(), p99_us: Some(p99 as f64 / 1e3) })
    }
}

impl Bench<'_> {
    /// Runs all ring benchmarks with a file of `size` bytes.
    pub(super) fn ring(&self, size: u64, kills: usize, json: bool, show: &dyn Fn(Measurement)) -> io::Result<()> {
        for (name, level) in [("ring push", Durability::None), ("ring push strict", Durability::Strict)] {
            let (cluster, bare) = (RingCluster::start(level, 0)?, BaselineRing::start(level, NODES)?);
            let (ours_gone, bare_gone) = (|name: &str| cluster.forget(name), |_: &str| bare.forget());
            type Gone<'g> = &'g dyn Fn(&str) -> io::Result<()>;
            fn whole<'w>(address: &'w str, size: u64, dir: &'w Path, gone: Gone<'w>) -> LargeFile<'w> {
                LargeFile { address, size, what: Transfer::In { gone }, dir }
            }
            let mut ours = whole(&cluster.addresses[0], size, &cluster.dir, &ours_gone);
            let mut plain = whole(&bare.addresses[0], size, &bare.dir, &bare_gone);
            let paired = self.pair(name, &mut ours, &mut plain)?;
            let rss_bytes_max = cluster.resident_bytes_max();
            show(Measurement { rss_bytes_max, clients: Some(1), ..self.figure(name.into(), "B/s", NODES, &paired) });
            if level == Durability::None {
                RingClient::open(ours.address)?.push("large", size)?;
                RingClient::open(plain.address)?.push("large", size)?;
                (ours.address, ours.what) = (&cluster.at_gateway, Transfer::Out("large".into()));
                (plain.address, plain.what) = (&bare.at_relay, Transfer::Out(format!("large {size}")));
                let paired = self.pair("ring pull", &mut ours, &mut plain)?;
                let figure = self.figure("ring pull".into(), "B/s", NODES, &paired);
                show(Measurement { rss_bytes_max: cluster.resident_bytes_max(), clients: Some(1), ..figure });
            }
        }
        for (name, level) in [("ring small group", Durability::Group), ("ring small strict", Durability::Strict)] {
            let (cluster, bare) = (RingCluster::start(level, MIN_PART)?, BaselineRing::start(level, 2)?);
            let round = AtomicU64::new(0);
            let mut ours = SmallFiles { addresses: &cluster.addresses, round, dir: &cluster.dir };
            let mut plain = SmallFiles { addresses: &bare.addresses, round: AtomicU64::new(0), dir: &bare.dir };
            let paired = self.pair(name, &mut ours, &mut plain)?;
            let figure = self.figure(name.into(), "1/s", NODES, &paired);
            let rss_bytes_max = cluster.resident_bytes_max();
            show(Measurement { rss_bytes_max, p50_us: None, clients: Some(CLIENTS), ..figure });
        }
        show(self.ring_memory(8 * size)?);
        show(self.ring_streams(size / 8)?);
        killed(kills, self.terminal, json)
    }

    /// Measures peak memory while a large file is pushed and pulled.
    fn ring_memory(&self, size: u64) -> io::Result<Measurement> {
        self.terminal.progress("ring memory: a large file");
        let cluster = RingCluster::start(Durability::None, 0)?;
        RingClient::open(&cluster.addresses[0])?.push("large", size)?;
        RingClient::open(&cluster.addresses[1])?.pull("large", size)?;
        self.terminal.progress_done();
        Ok(resident(format!("ring memory {} MiB", size >> 20), &cluster, 1))
    }

    /// Measures peak memory during many concurrent pushes and pulls through one node.
    fn ring_streams(&self, size: u64) -> io::Result<Measurement> {
        self.terminal.progress("ring memory: many streams");
        let cluster = RingCluster::start(Durability::None, 0)?;
        let at = &cluster.addresses[0];
        RingClient::open(at)?.push("there", size)?;
        let done: Vec<io::Result<()>> = std::thread::scope(|scope| {
            let stream = |number: usize| match number % 2 {
                0 => RingClient::open(at)?.push(&format!("stream {number}"), size),
                _ => RingClient::open(at)?.pull("there", size),
            };
            let running: Vec<_> = (0..STREAMS).map(|number| scope.spawn(move || stream(number))).collect();
            let broken = |_| Err(io::Error::other("a client fell over"));
            running.into_iter().map(|it| it.join().unwrap_or_else(broken)).collect()
        });
        done.into_iter().collect::<io::Result<()>>()?;
        self.terminal.progress_done();
        Ok(resident(format!("ring memory {STREAMS} streams"), &cluster, STREAMS))
    }
}

fn resident(figure: String, cluster: &RingCluster, clients: usize) -> Measurement {
    let most = cluster.resident_bytes_max();
    let (value, roofline) = (most.unwrap_or(0) as f64, RESIDENT_BYTES_MAX as f64);
    let (ratio, nodes, clients) = (value / roofline, Some(NODES), Some(clients));
    Measurement {
        figure,
        value,
        unit: "B",
        roofline,
        ratio,
        rss_bytes_max: most,
        nodes,
        clients,
        runs: 1,
        ..Measurement::default()
    }
}

/// Kills a follower and the leader in turn, and measures the time until a whole file is read through the gateway.
/// Then restarts the node, as the supervisor would, and measures the time until all copies are available.
fn killed(kills: usize, terminal: &Terminal, json: bool) -> io::Result<()> {
    let mut cluster = RingCluster::start(Durability::Strict, 0)?;
    RingClient::open(&cluster.at_gateway)?.push("file", READ_BYTES)?;
    let (mut readable, mut after_election, mut whole) = (Vec::new(), Vec::new(), Vec::new());
    for (kill, is_leader) in (0..kills).flat_map(|kill| [(kill, false), (kill, true)]) {
        terminal.progress(&format!("ring kill to readable: kill {} of {kills}", kill + 1));
        cluster.ready()?;
        all_copies(&cluster)?;
        let node = (cluster.leader()? + if is_leader { 0 } else { 1 + kill % (NODES - 1) }) % NODES;
        let begun = Instant::now();
        cluster.kill(node)?;
        within("readable", || RingClient::open(&cluster.at_gateway)?.pull("file", READ_BYTES).map(|()| true))?;
        if is_leader { &mut after_election } else { &mut readable }.push(begun.elapsed().as_nanos() as u64);
        std::thread::sleep(RESPAWN_AFTER.saturating_sub(begun.elapsed())); // the supervisor's own wait
        cluster.start_node(node)?;
        all_copies(&cluster)?;
        whole.extend((!is_leader).then(|| begun.elapsed().as_nanos() as u64));
    }
    terminal.progress_done();
    readable.sort_unstable();
    let ms = |nanos: u64| nanos as f64 / 1e6;
    let middle = median(readable.iter().map(|it| ms(*it)).collect());
    let redundant = median(whole.iter().map(|it| ms(*it)).collect());
    let leader = median(after_election.iter().map(|it| ms(*it)).collect());
    let most = ms(quantile(&readable, 1.0));
    if json {
        terminal.json(&json!({
            "figure": "ring kill to readable", "value": middle, "unit": "ms", "p50_us": middle * 1e3,
            "p99_us": ms(quantile(&readable, 0.99)) * 1e3, "most_ms": most, "redundant_ms": redundant,
            "leader_ms": leader,
            "nodes": NODES, "clients": 1, "runs": readable.len(),
        }));
    } else {
        terminal.line(&format!("ring kill to readable: {middle:.0} ms after a follower is killed a file is read whole (median of {kills}, {most:.0} ms at most; the leader: {leader:.0} ms), {redundant:.0} ms after it all copies are there"));
    }
    Ok(())
}

fn all_copies(cluster: &RingCluster) -> io::Result<()> {
    within("whole", || {
        let lines = RingClient::open(&cluster.at_gateway)?.ask("FILE EXPLAIN file")?;
        Ok(lines.iter().filter(|line| line.contains(" there ")).count() == 2 * NODES)
    })
}
