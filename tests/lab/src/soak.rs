//! `nodewright-lab soak`: long runs that detect resource leaks and lost writes.

mod docs;

use nodewright::cli::mesh::{FaultAction, MeshPlan, run_plan};
use nodewright::cli::records::ProcessSample;
use nodewright::cli::terminal::{Colour, Terminal};
use nodewright::cli::values::{duration, show};
use nodewright::cli::verdict::{Histories, NodeTotals, print_verdict};
use nodewright::cli::{CliError, payload};
use nodewright::protocol::delivery::Delivery;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;

/// Run for a long time under load and faults, to detect resource leaks and lost writes
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  nodewright-lab soak mesh --for 10m\n  nodewright-lab soak docs --rounds 100")]
pub struct Args {
    #[command(subcommand)]
    what: SoakCommand,
}

#[derive(clap::Subcommand)]
enum SoakCommand {
    Mesh(MeshArgs),
    Docs(docs::Args),
}

/// Run a mesh under load, and repeatedly kill and restart one node at a time
#[derive(clap::Args)]
#[command(after_help = "\
The later half of the nodes is killed in turn; the earlier half is up throughout and is measured. Flat means
that the median of the resident memory over the last minute is within 10 % of that over the second minute; a
run shorter than 4 minutes compares its last quarter with its third.

Examples:
  nodewright-lab soak mesh --for 10m
  nodewright-lab soak mesh --for 1m --every 10s --json | tail -n 1")]
struct MeshArgs {
    /// Duration of the run
    #[arg(long = "for", value_name = "TIME", default_value = "10m", value_parser = duration)]
    run_for: Duration,
    /// Interval between kills; a killed node restarts after half of the interval
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = duration)]
    every: Duration,
    /// Number of nodes
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(2..=32))]
    nodes: u16,
    /// Delivery guarantee of the broadcasts
    #[arg(long, default_value = "uniform.causal")]
    delivery: Delivery,
    /// Broadcasts per second and node
    #[arg(long, default_value_t = 500)]
    rate: u32,
    /// Broadcast size in bytes
    #[arg(long, default_value_t = 64.max(payload::BYTES_MIN))]
    size: usize,
    /// Directory for records, logs and the secret (default: a temporary directory)
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Print one JSON object per line, with the verdict last
    #[arg(long)]
    json: bool,
}

/// How much the resident memory may differ between the two windows.
const RSS_TOLERANCE: f64 = 0.10;
/// Allowed growth of the thread count: dialling and handshakes use temporary threads.
const THREADS_TOLERANCE: u32 = 4;
/// Allowed growth of the descriptor count: dialling a dead peer opens temporary sockets.
const DESCRIPTORS_TOLERANCE: u32 = 6;

/// Median resource use in an early and a late time window, for a node that was never killed.
#[derive(Debug, PartialEq, Serialize)]
pub struct Growth {
    node: String,
    window_s: f64,
    rss_bytes_early: u64,
    rss_bytes_late: u64,
    threads_early: u32,
    threads_late: u32,
    descriptors_early: u32,
    descriptors_late: u32,
    pub flat: bool,
}

/// Runs the subcommand.
pub fn run(args: Args, terminal: &Terminal) -> Result<(), CliError> {
    let args = match args.what {
        SoakCommand::Mesh(args) => args,
        SoakCommand::Docs(args) => return docs::run(&args, terminal),
    };
    let nodes = usize::from(args.nodes);
    let plan = MeshPlan {
        nodes,
        http: None,
        plain_http: false,
        run_for: args.run_for,
        script: script(nodes, args.run_for, args.every).map_err(CliError::usage)?,
        cut_links: None,
        delivery: args.delivery,
        rate: f64::from(args.rate),
        show_messages: false,
        size: args.size,
        dir: args.dir,
        trace: None,
    };
    let outcome = run_plan(&plan.checked().map_err(CliError::usage)?, terminal, args.json)?;
    let growth = growth(&outcome.histories, &outcome.totals, args.run_for);
    let mut verdict = outcome.verdict;
    let growing = growth.is_empty() || growth.iter().any(|node| !node.flat);
    if growing {
        verdict.verdict = "failed";
    }
    for node in &growth {
        if args.json {
            terminal.json(node);
            continue;
        }
        let word = if node.flat { terminal.paint(Colour::Green, "flat") } else { terminal.paint(Colour::Red, "grows") };
        terminal.line(&format!(
            "{:<9} {word}: resident {:.1} -> {:.1} MiB, threads {} -> {}, descriptors {} -> {} (medians of {} each)",
            node.node,
            node.rss_bytes_early as f64 / f64::from(1 << 20),
            node.rss_bytes_late as f64 / f64::from(1 << 20),
            node.threads_early,
            node.threads_late,
            node.descriptors_early,
            node.descriptors_late,
            show(Duration::from_secs_f64(node.window_s)),
        ));
    }
    if args.run_for < FULL && !args.json {
        terminal.line("a short dose: its quarters are compared, which says less than minutes do (--for 10m)");
    }
    print_verdict(terminal, args.json, &verdict, &outcome.totals, &outcome.findings);
    if verdict.ok() { Ok(()) } else { Err(CliError::already_reported()) }
}

/// From this length on, whole minutes are compared.
const FULL: Duration = Duration::from_secs(240);

/// Returns a script that kills and restarts the second half of the nodes in turn, one node per interval `every`.
pub fn script(nodes: usize, run_for: Duration, every: Duration) -> Result<Vec<(Duration, FaultAction)>, String> {
    if every < Duration::from_secs(2) {
        return Err("--every: at least 2s, a node needs a moment to come back".to_string());
    }
    let victims = nodes.div_ceil(2)..nodes;
    let mut script = Vec::new();
    let mut at = every;
    for node in victims.cycle() {
        // A node must restart well before the end, so that its history can be checked.
        if at + every > run_for {
            break;
        }
        script.push((at, FaultAction::Kill(node)));
        script.push((at + every / 2, FaultAction::Restart(node)));
        at += every;
    }
    Ok(script)
}

/// Compares two time windows for each node that was never killed.
fn growth(histories: &Histories, totals: &[NodeTotals], run_for: Duration) -> Vec<Growth> {
    let survivors = totals.iter().filter(|totals| totals.up_throughout);
    let window = if run_for < FULL { run_for / 4 } else { Duration::from_secs(60) };
    let of = |totals: &NodeTotals| {
        let samples = histories.samples(&totals.node, totals.incarnation_number);
        compare(&totals.node, samples, run_for, window)
    };
    survivors.filter_map(of).collect()
}

pub fn compare(node: &str, samples: &[ProcessSample], run_for: Duration, window: Duration) -> Option<Growth> {
    let within = |from: Duration, until: Duration| {
        let span = from.as_millis()..until.as_millis();
        samples.iter().filter(move |sample| span.contains(&u128::from(sample.at_ms))).collect::<Vec<_>>()
    };
    let begins = run_for.saturating_sub(window);
    // In a short run, an early window would overlap the first kill. Compare the last two quarters instead.
    let early = if run_for < FULL { begins.saturating_sub(window) } else { window };
    let (early, late) = (within(early, early + window), within(begins, run_for));
    let growth = Growth {
        node: node.to_string(),
        window_s: window.as_secs_f64(),
        rss_bytes_early: median(&early, |sample| sample.rss_bytes)?,
        rss_bytes_late: median(&late, |sample| sample.rss_bytes)?,
        threads_early: median(&early, |sample| sample.threads)?,
        threads_late: median(&late, |sample| sample.threads)?,
        descriptors_early: median(&early, |sample| sample.descriptors)?,
        descriptors_late: median(&late, |sample| sample.descriptors)?,
        flat: false,
    };
    let allowed = growth.rss_bytes_early as f64 * (1.0 + RSS_TOLERANCE);
    let flat = growth.rss_bytes_late as f64 <= allowed
        && growth.threads_late <= growth.threads_early + THREADS_TOLERANCE
        && growth.descriptors_late <= growth.descriptors_early + DESCRIPTORS_TOLERANCE;
    Some(Growth { flat, ..growth })
}

fn median<T: Ord + Copy>(samples: &[&ProcessSample], of: impl Fn(&ProcessSample) -> T) -> Option<T> {
    let mut values: Vec<T> = samples.iter().map(|sample| of(sample)).collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}
