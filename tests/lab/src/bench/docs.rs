//! Compares the document store with a baseline log of three processes, and measures the leader failover time.

use super::children::Child;
use super::figure::{Measurement, median, quantile};
use super::plain_log::PlainLog;
use super::rounds::{Measure, Measured, TimedSample};
use super::{Bench, bytes};
use nodewright::cli::docs::up::DocsCluster as Processes;
use nodewright::cli::terminal::Terminal;
use nodewright::runtime::transport::keys::ClusterSecret;
use nodewright::service::documents::http::HttpClient;
use serde_json::json;
use std::cell::RefCell;
use std::ffi::OsString;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Clients that add batches.
const BATCH_CLIENTS: usize = 8;
/// Time limit for the cluster to recover.
const PATIENCE: Duration = Duration::from_secs(60);

struct StoreCluster {
    nodes: Vec<Child>,
    dir: PathBuf,
}

impl StoreCluster {
    fn start(size: usize) -> io::Result<Self> {
        StoreCluster::start_with(size, &[])
    }

    fn start_with(size: usize, variables: &[(&str, &str)]) -> io::Result<Self> {
        let listeners = (0..3).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect::<io::Result<Vec<_>>>()?;
        let ports = listeners.iter().map(|it| Ok(it.local_addr()?.port())).collect::<io::Result<Vec<u16>>>()?;
        drop(listeners);
        let dir = std::env::temp_dir().join(format!("nodewright-bench-docs-{}-{}", std::process::id(), ports[0]));
        std::fs::create_dir_all(&dir)?;
        let mut cluster = StoreCluster { nodes: Vec::new(), dir };
        let secret = cluster.dir.join("cluster.secret");
        ClusterSecret::generate().and_then(|made| made.create(&secret)).map_err(io::Error::other)?;
        let ports = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
        let mut started = Vec::new();
        for index in 0..3 {
            let mut arguments: Vec<OsString> = vec!["docs".into(), "--secret".into(), secret.clone().into()];
            let pairs = [("--index", index.to_string()), ("--ports", ports.clone()), ("--size", size.to_string())];
            arguments.extend(pairs.into_iter().flat_map(|(name, value)| [name.into(), value.into()]));
            arguments.extend(["--dir".into(), cluster.dir.clone().into()]);
            started.push(Child::spawn_with(arguments, variables)?);
        }
        for child in started {
            cluster.nodes.push(child.ready()?);
        }
        Ok(cluster)
    }

    fn resident_bytes_max(&mut self) -> io::Result<u64> {
        let each = self.nodes.iter_mut().map(|node| node.numbers("rss").map(|[bytes]| bytes));
        each.collect::<io::Result<Vec<u64>>>().map(|all| all.into_iter().max().unwrap_or(0))
    }
}

impl Drop for StoreCluster {
    fn drop(&mut self) {
        self.nodes.clear(); // stop the nodes before their files are deleted
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Measures the operations per second of a child's clients, multiplied by `each`.
struct ClientThroughput<'a> {
    child: &'a mut Child,
    /// The command for the child, with `MS` as a placeholder for the duration.
    question: String,
    each: f64,
}

impl Measured for ClientThroughput<'_> {
    fn measure(&mut self, time: Duration) -> io::Result<TimedSample> {
        let question = self.question.replace("MS", &time.as_millis().to_string());
        let [_, p99, done, nanos] = self.child.numbers(&question)?;
        Ok(TimedSample { value: done as f64 * self.each / (nanos as f64 / 1e9), p99_us: Some(p99 as f64 / 1e3) })
    }
}

impl Bench<'_> {
    /// Measures writes for each client count, reads for the highest count, and batches.
    pub(super) fn docs(
        &self,
        size: usize,
        clients: &[usize],
        batch: usize,
        show: &dyn Fn(Measurement),
    ) -> io::Result<()> {
        let mut cluster = StoreCluster::start(size)?;
        let mut limit = PlainLog::start(size, cluster.dir.join("plain"))?;
        let mut take = |figure: String, ours: String, plain: String, limit: &mut Child, clients: usize, each: f64| {
            let mut ours = ClientThroughput { child: &mut cluster.nodes[0], question: ours, each };
            let mut plain = ClientThroughput { child: limit, question: plain, each };
            let paired = self.pair(&figure, &mut ours, &mut plain)?;
            let rss_bytes_max = Some(cluster.resident_bytes_max()?);
            let figure = self.figure(figure, "1/s", 3, &paired);
            show(Measurement { rss_bytes_max, p50_us: None, clients: Some(clients), ..figure });
            io::Result::Ok(())
        };
        for &count in clients {
            let question = format!("clients {count} MS");
            take(format!("docs write {count}"), question.clone(), question, &mut limit.first, count, 1.0)?;
        }
        if let Some(&most) = clients.iter().max() {
            let (reads, writes) = (format!("reads {most} MS"), format!("clients {most} MS"));
            take(format!("docs read {most}"), reads, writes, &mut limit.first, most, 1.0)?;
        }
        drop(limit);
        let mut limit = PlainLog::start(
            size * batch,
            std::env::temp_dir().join(format!("nodewright-bench-plain-{}", std::process::id())),
        )?;
        let (batches, writes) = (format!("batches {BATCH_CLIENTS} MS {batch}"), format!("clients {BATCH_CLIENTS} MS"));
        take("docs batch".into(), batches, writes, &mut limit.first, BATCH_CLIENTS, batch as f64)
    }

    /// Compares further tasks with simple operations on the same cluster.
    pub(super) fn docs_tasks(&self, size: usize, documents: u64, show: &dyn Fn(Measurement)) -> io::Result<()> {
        let cluster = RefCell::new(StoreCluster::start(size)?);
        let compare = |figure: &str, unit: &'static str, questions: [&str; 2], time_min: Duration| {
            let cluster = &cluster;
            let [mut ours, mut simple] = questions.map(|question| {
                Measure(move |time: Duration| {
                    let question = format!("{question} {}", time.max(time_min).as_millis());
                    let [p50, p99, done, nanos] = cluster.borrow_mut().nodes[0].numbers(&question)?;
                    let value = if unit == "us" { p50 as f64 / 1e3 } else { done as f64 / (nanos as f64 / 1e9) };
                    Ok(TimedSample { value, p99_us: Some(p99 as f64 / 1e3) })
                })
            });
            let paired = self.pair(figure, &mut ours, &mut simple)?;
            let p50_us = (unit == "us").then_some(paired.ours);
            show(Measurement { p50_us, ..self.figure(figure.into(), unit, 3, &paired) });
            io::Result::Ok(())
        };
        // Each round must include whole large writes, and the snapshots that follow.
        compare("docs write beside large", "1/s", ["beside 1", "clients 1"], Duration::from_secs(4))?;
        cluster.replace(StoreCluster::start(size)?);
        compare("docs claim 16", "1/s", ["claims 16", "clients 16"], Duration::ZERO)?;
        cluster.replace(StoreCluster::start(size)?);
        self.terminal.progress(&format!("loading {documents} documents"));
        cluster.borrow_mut().nodes[0].ask(&format!("load {documents}"))?;
        compare("docs newest ten", "us", ["newest 1", "reads 1"], Duration::ZERO)
    }

    /// Measures what snapshots cost the leader of a large store, while one client replaces documents.
    pub(super) fn snapshot(&self, size: usize, documents: u64, show: &dyn Fn(Measurement)) -> io::Result<()> {
        const MIB: f64 = (1 << 20) as f64;
        // Otherwise the allocator keeps the memory of one snapshot for the next, which then seems to need none.
        let mut cluster = StoreCluster::start_with(size, &[("MALLOC_MMAP_THRESHOLD_", "65536")])?;
        self.terminal.progress(&format!("loading {documents} documents"));
        cluster.nodes[0].ask(&format!("load {documents}"))?;
        cluster.nodes[0].ask("snapshot")?; // each measured round begins right after a snapshot
        let [each, there] = cluster.nodes[0].numbers("bytes")?;
        let mut rounds: Vec<[u64; 5]> = Vec::new();
        for round in 1..=self.rounds {
            self.terminal.progress(&format!("snapshot {round} of {}", self.rounds));
            rounds.push(cluster.nodes[0].numbers("snapshot")?);
        }
        self.terminal.progress_done();
        let (state, elections) = ((each * there) as f64 / MIB, rounds.iter().map(|round| round[4]).sum::<u64>());
        let middle = |at: usize, unit: f64| median(rounds.iter().map(|round| round[at] as f64 / unit).collect());
        let rss_bytes_max = Some(cluster.resident_bytes_max()?);
        for (name, unit, value, roofline) in [
            ("memory", "MiB", middle(0, MIB), state),
            ("entries between", "MiB", middle(1, MIB), state),
            ("longest write", "ms", middle(2, 1e6), middle(3, 1e6)),
            ("elections", "times", elections as f64, rounds.len() as f64),
        ] {
            let (figure, ratio, runs) = (format!("snapshot {name}"), value / roofline, rounds.len());
            let measured = Measurement { figure, value, unit, roofline, ratio, runs, ..Measurement::default() };
            show(Measurement { rss_bytes_max, nodes: Some(3), ..measured });
        }
        Ok(())
    }

    /// Measures the latency of an indexed search for one document, and the memory used per document.
    pub(super) fn docs_find(&self, size: usize, documents: u64, terminal: &Terminal, json: bool) -> io::Result<()> {
        let mut cluster = StoreCluster::start(size)?;
        terminal.progress(&format!("loading {documents} documents"));
        cluster.nodes[0].ask(&format!("load {documents}"))?;
        terminal.progress_done();
        let [p50, p99, done, _] = cluster.nodes[0].numbers(&format!("finds {}", self.time.as_millis()))?;
        let [each, there] = cluster.nodes[0].numbers("bytes")?;
        let rss = cluster.resident_bytes_max()?;
        if json {
            terminal.json(&json!({
                "figure": "docs find", "value": p50 as f64 / 1e3, "unit": "us", "p50_us": p50 as f64 / 1e3,
                "p99_us": p99 as f64 / 1e3, "documents": there, "size": size, "state_bytes_per_document": each,
                "rss_bytes_max": rss, "nodes": 3, "clients": 1, "runs": done,
            }));
        } else {
            terminal.line(&format!(
                "docs find: {:.1} us (p99 {:.1} us) for one of {there} documents of {} by an index; {each} bytes of state a document, {} MiB resident",
                p50 as f64 / 1e3, p99 as f64 / 1e3, bytes(size), rss >> 20
            ));
        }
        Ok(())
    }
}

/// Kills the leader repeatedly and measures the time from each kill to the next acknowledged write.
pub(super) fn failover(kills: usize, terminal: &Terminal, json: bool) -> io::Result<()> {
    let dir = std::env::temp_dir().join(format!("nodewright-bench-failover-{}", std::process::id()));
    let figure = measured_failover(kills, &dir, terminal);
    let _ = std::fs::remove_dir_all(&dir);
    let mut nanos = figure?;
    nanos.sort_unstable();
    let ms = |nanos: u64| nanos as f64 / 1e6;
    let middle = median(nanos.iter().map(|it| ms(*it)).collect());
    let most = ms(quantile(&nanos, 1.0));
    if json {
        terminal.json(&json!({
            "figure": "failover", "value": middle, "unit": "ms", "p50_us": middle * 1e3,
            "p99_us": ms(quantile(&nanos, 0.99)) * 1e3, "nodes": 3, "clients": 1, "runs": nanos.len(),
        }));
    } else {
        terminal.line(&format!("failover: a write is acknowledged {middle:.0} ms after the leader is killed (median of {}, {most:.0} ms at most)", nanos.len()));
    }
    Ok(())
}

fn measured_failover(kills: usize, dir: &std::path::Path, terminal: &Terminal) -> io::Result<Vec<u64>> {
    let failed = |failure: nodewright::cli::CliError| io::Error::other(failure.message);
    let mut cluster = Processes::open(dir, 3, None, true).map_err(failed)?;
    for number in 0..cluster.node_count() {
        cluster.local.processes.start(number)?;
    }
    cluster.ready().map_err(failed)?;
    let mut client = HttpClient::new(cluster.addresses()).timeout(PATIENCE);
    client.create_collection("failover").map_err(io::Error::other)?;
    let mut nanos = Vec::new();
    for kill in 0..kills {
        terminal.progress(&format!("failover: kill {} of {kills}", kill + 1));
        // A majority besides the leader has caught up.
        cluster.ready().map_err(failed)?;
        for n in 0..20 {
            client.insert("failover", &json!({ "kill": kill, "n": n })).map_err(io::Error::other)?;
        }
        let until = Instant::now() + PATIENCE;
        let leader = loop {
            match cluster.leader() {
                Some(leader) => break leader,
                None if Instant::now() > until => return Err(io::Error::other("there is no leader")),
                None => std::thread::sleep(Duration::from_millis(20)), // polling interval
            }
        };
        let begin = Instant::now();
        cluster.local.processes.kill(leader)?;
        client.insert("failover", &json!({ "kill": kill })).map_err(io::Error::other)?;
        nanos.push(begin.elapsed().as_nanos() as u64);
        cluster.local.processes.start(leader)?;
    }
    terminal.progress_done();
    Ok(nanos)
}
