//! `nodewright-lab soak docs`: a cluster of processes under load, killed again and again.
//!
//! Each client inserts documents with unique ids and increments its counter document with `$inc`.
//! Every write has an idempotency key and is retried on all nodes. At the end, acknowledged ids must exist and
//! rejected ids must be absent. A counter may exceed its acknowledged increments only by the increments with an
//! unknown outcome. This reveals writes that were applied twice.

use nodewright::cli::CliError;
use nodewright::cli::docs::up::DocsCluster;
use nodewright::cli::terminal::{Colour, Terminal};
use nodewright::error::Effect;
use nodewright::service::documents::http::{HttpClient, Problem};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Timeout of a write, including retries.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the cluster to serve requests again after a kill.
const AGAIN_TIMEOUT: Duration = Duration::from_secs(60);
const COLLECTION: &str = "soak";
const COUNTERS: &str = "counters";

/// Run a document store under load, and kill one node, a majority and all nodes in turn
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright-lab soak docs --rounds 100
  nodewright-lab soak docs --rounds 6 --json | tail -n 1")]
pub struct Args {
    /// Number of rounds in which nodes are killed
    #[arg(long, default_value_t = 30)]
    rounds: u32,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=5))]
    nodes: u16,
    /// Number of writing clients
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    clients: u16,
    /// Seed for choosing the nodes to kill
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Data directory of the nodes (default: a temporary directory)
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Print one JSON object per line, with the verdict last
    #[arg(long)]
    json: bool,
}

/// The outcomes of one client's writes.
#[derive(Default)]
struct SoakWrite {
    acknowledged: BTreeSet<String>,
    unknown: BTreeSet<String>,
    refused: BTreeSet<String>,
    counted: u64,
    maybe_counted: u64,
    odd: Vec<String>,
}

#[derive(Serialize, Default, Debug)]
struct SoakVerdict {
    verdict: &'static str,
    rounds: u32,
    nodes: usize,
    clients: u16,
    acknowledged: u64,
    unknown: u64,
    not_done: u64,
    lost: u64,
    duplicated: u64,
    unasked: u64,
    again_ms_median: u64,
    again_ms_max: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<String>,
}

struct SoakState {
    addresses: Vec<String>,
    stop: AtomicBool,
    acknowledged: AtomicU64,
}

fn client(addresses: &[String]) -> HttpClient {
    HttpClient::new(addresses.iter().cloned()).timeout(WRITE_TIMEOUT)
}

fn write(shared: &SoakState, number: u16) -> SoakWrite {
    let (mut wrote, mut client) = (SoakWrite::default(), client(&shared.addresses));
    let counter = format!("c{number}");
    for count in 0u64.. {
        if shared.stop.load(Ordering::Relaxed) {
            break;
        }
        let id = format!("c{number}-{count}");
        match client.insert(COLLECTION, &json!({ "_id": id, "client": number, "count": count })) {
            Ok(_) => {
                wrote.acknowledged.insert(id);
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            Err(problem) => {
                wrote.note(&problem);
                let set = if problem.state == Effect::Unknown { &mut wrote.unknown } else { &mut wrote.refused };
                set.insert(id);
            }
        }
        match client.patch(COUNTERS, &counter, &json!({ "$inc": { "n": 1 } }), None) {
            Ok(_) => wrote.counted += 1,
            Err(problem) => {
                wrote.note(&problem);
                wrote.maybe_counted += u64::from(problem.state == Effect::Unknown);
            }
        }
    }
    wrote
}

impl SoakWrite {
    /// Records unexpected errors. Only errors caused by unavailable nodes are expected.
    fn note(&mut self, problem: &Problem) {
        let expected = ["unreachable", "unavailable", "unknown", "connections"].contains(&problem.code.as_str());
        if !expected && self.odd.len() < 5 {
            self.odd.push(problem.to_string());
        }
    }
}

pub fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let made = std::env::temp_dir().join(format!("nodewright-soak-docs-{}", std::process::id()));
    let dir = args.dir.clone().unwrap_or_else(|| made.clone());
    let verdict = soak(args, &dir, terminal);
    if args.dir.is_none() && verdict.as_ref().is_ok_and(|verdict| verdict.verdict == "ok") {
        let _ = std::fs::remove_dir_all(&made); // leftovers in a temporary directory are harmless
    }
    let verdict = verdict?;
    if args.json {
        terminal.json(&verdict);
    } else {
        let paint = if verdict.verdict == "ok" { Colour::Green } else { Colour::Red };
        terminal.line(&format!(
            "{}: {} rounds, {} acknowledged, {} unknown, {} not done; lost {}, duplicated {}, unasked {}; again after {} ms (median)",
            terminal.paint(paint, verdict.verdict), verdict.rounds, verdict.acknowledged, verdict.unknown,
            verdict.not_done, verdict.lost, verdict.duplicated, verdict.unasked, verdict.again_ms_median
        ));
        verdict.problems.iter().for_each(|problem| terminal.line(problem));
    }
    if verdict.verdict == "ok" { Ok(()) } else { Err(CliError::already_reported()) }
}

fn soak(args: &Args, dir: &std::path::Path, terminal: &Terminal) -> Result<SoakVerdict, CliError> {
    let mut cluster = DocsCluster::open(dir, args.nodes, None, true)?;
    for number in 0..cluster.node_count() {
        cluster.local.processes.start(number).map_err(CliError::failed)?;
    }
    cluster.ready()?;
    let shared =
        SoakState { addresses: cluster.addresses(), stop: AtomicBool::new(false), acknowledged: AtomicU64::new(0) };
    let mut asking = client(&shared.addresses).timeout(AGAIN_TIMEOUT);
    for name in [COLLECTION, COUNTERS] {
        asking.create_collection(name).map_err(CliError::failed)?;
    }
    for number in 0..args.clients {
        asking.insert(COUNTERS, &json!({ "_id": format!("c{number}"), "n": 0 })).map_err(CliError::failed)?;
    }
    let (rounds, wrote) = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..args.clients)
            .map(|number| {
                scope.spawn({
                    let shared = &shared;
                    move || write(shared, number)
                })
            })
            .collect();
        let rounds = rounds(args, &mut cluster, &shared, &mut asking, terminal);
        shared.stop.store(true, Ordering::Relaxed);
        let wrote: Vec<SoakWrite> = writers.into_iter().filter_map(|writer| writer.join().ok()).collect();
        (rounds, wrote)
    });
    let mut again = rounds?;
    again.sort_unstable();
    let mut verdict = judge(&wrote, &mut asking)?;
    verdict.rounds = args.rounds;
    (verdict.nodes, verdict.clients) = (cluster.node_count(), args.clients);
    verdict.again_ms_median = again.get(again.len() / 2).copied().unwrap_or(0);
    verdict.again_ms_max = again.last().copied().unwrap_or(0);
    let whole = wrote.len() == usize::from(args.clients);
    let well = verdict.lost + verdict.duplicated + verdict.unasked == 0 && verdict.problems.is_empty() && whole;
    verdict.verdict = if well { "ok" } else { "failed" };
    Ok(verdict)
}

/// Kills and restarts nodes. Returns the time of each round until writes were acknowledged again, in milliseconds.
fn rounds(
    args: &Args,
    cluster: &mut DocsCluster,
    shared: &SoakState,
    asking: &mut HttpClient,
    terminal: &Terminal,
) -> Result<Vec<u64>, CliError> {
    let mut random = fastrand::Rng::with_seed(args.seed);
    let (nodes, mut again) = (cluster.node_count(), Vec::new());
    for round in 0..args.rounds {
        // Let some writes succeed between two kills.
        wait_for(shared, 20)?;
        let count = match round % 3 {
            0 => 1,
            1 => nodes / 2 + 1,
            _ => nodes,
        };
        let mut order: Vec<usize> = (0..nodes).collect();
        random.shuffle(&mut order);
        if let Some(leader) = cluster.leader().filter(|_| random.bool()) {
            order.retain(|number| *number != leader);
            order.insert(0, leader);
        }
        let struck = &order[..count.min(nodes)];
        for number in struck {
            cluster.local.processes.kill(*number).map_err(CliError::failed)?;
        }
        let begin = Instant::now();
        if count <= nodes - (nodes / 2 + 1) {
            wait_for(shared, 5)?; // a majority is left: writes go on
        }
        for number in struck {
            cluster.local.processes.start(*number).map_err(CliError::failed)?;
        }
        wait_for(shared, 1)?;
        let took = begin.elapsed().as_millis() as u64;
        again.push(took);
        // All documents acknowledged so far must exist.
        let before = shared.acknowledged.load(Ordering::Relaxed);
        let there = asking.count(COLLECTION, &json!({})).map_err(CliError::failed)?;
        if there < before {
            return Err(CliError::failed(format!("round {round}: {before} were acknowledged, {there} are there")));
        }
        if args.json {
            terminal.json(&json!({ "round": round, "killed": count, "again_ms": took, "acknowledged": before }));
        } else {
            terminal.progress(&format!(
                "round {} of {}: {count} killed, again after {took} ms, {before} acknowledged",
                round + 1,
                args.rounds
            ));
        }
    }
    terminal.progress_done();
    Ok(again)
}

/// Waits for `more` further acknowledgements.
fn wait_for(shared: &SoakState, more: u64) -> Result<(), CliError> {
    let (until, from) = (Instant::now() + AGAIN_TIMEOUT, shared.acknowledged.load(Ordering::Relaxed));
    while shared.acknowledged.load(Ordering::Relaxed) < from + more {
        if Instant::now() > until {
            return Err(CliError::failed(format!("nothing was acknowledged within {AGAIN_TIMEOUT:?}")));
        }
        std::thread::sleep(Duration::from_millis(2)); // polling interval
    }
    Ok(())
}

fn judge(wrote: &[SoakWrite], asking: &mut HttpClient) -> Result<SoakVerdict, CliError> {
    let mut verdict = SoakVerdict::default();
    let mut there = BTreeSet::new();
    let mut query = json!({ "limit": 1000, "projection": ["_id"] });
    loop {
        let page = asking.find(COLLECTION, &query).map_err(CliError::failed)?;
        for found in page["documents"].as_array().into_iter().flatten() {
            let id = found["id"].as_str().unwrap_or_default().to_string();
            verdict.duplicated += u64::from(!there.insert(id));
        }
        match &page["cursor"] {
            Value::Null => break,
            cursor => query["cursor"] = cursor.clone(),
        }
    }
    let mut accounted = 0;
    for (number, wrote) in wrote.iter().enumerate() {
        verdict.acknowledged += wrote.acknowledged.len() as u64;
        verdict.unknown += wrote.unknown.len() as u64;
        verdict.not_done += wrote.refused.len() as u64;
        verdict.lost += wrote.acknowledged.difference(&there).count() as u64;
        verdict.unasked += wrote.refused.intersection(&there).count() as u64;
        accounted += there.intersection(&wrote.acknowledged).count() + there.intersection(&wrote.unknown).count();
        verdict.problems.extend(wrote.odd.iter().cloned());
        let counter = asking.get(COUNTERS, &format!("c{number}")).map_err(CliError::failed)?;
        let count = counter.and_then(|it| it.document["n"].as_u64()).unwrap_or(0);
        verdict.lost += wrote.counted.saturating_sub(count);
        verdict.duplicated += count.saturating_sub(wrote.counted + wrote.maybe_counted);
    }
    verdict.unasked += (there.len() - accounted.min(there.len())) as u64;
    Ok(verdict)
}
