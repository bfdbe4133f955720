//! `nodewright mesh`: runs nodes as processes on loopback, injects planned faults, and prints a verdict.

mod children;
mod plan;
mod run;
mod tracing;

#[cfg(feature = "lab")]
pub use plan::FaultAction;
pub use plan::MeshPlan;
pub use run::run_plan;

use super::CliError;
use super::terminal::Terminal;
use super::values::{NodeTime, Span, duration, rate};
use super::verdict_args::tell;
use crate::protocol::delivery::Delivery;
use std::path::PathBuf;
use std::time::Duration;

/// Run nodes that send messages to each other, inject faults, and check that no message was lost
#[derive(clap::Args)]
#[command(after_help = "\
Each node is a process on this machine. The nodes encrypt their connections and broadcast messages to each other.
At the end, the command reads the records that the nodes wrote to disk, and checks them.

Examples:
  nodewright mesh
      Four nodes run for 20 seconds; each received message is printed
  nodewright mesh --kill 2@5s --restart 2@10s
      The second node crashes after 5 seconds (kill -9), and starts again after 10 seconds
  nodewright mesh --for 60s --cut-links 500ms --rate 1000
      1000 messages a second from each node, while connections are cut at random twice a second
  nodewright mesh --pause 3@6s..9s --json | tail -n 1
      Only the verdict, for a program
  nodewright mesh --for 5s --rate 20 --kill 2@1s --restart 2@3s --trace run.trace
      Record the run. Draw it: nodewright trace run.trace --html run.html. Check it: nodewright check run.trace

Exit status: 0 verdict ok, 1 verdict failed, 2 wrong usage")]
pub struct Args {
    /// Number of nodes
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=32))]
    nodes: u16,
    /// How long the nodes broadcast, counted from the moment when all are connected
    #[arg(long = "for", value_name = "TIME", default_value = "20s", value_parser = duration)]
    run_for: Duration,
    /// Kill a node (SIGKILL), as in 2@5s; may be repeated
    #[arg(long, value_name = "NODE@TIME", value_delimiter = ',')]
    kill: Vec<NodeTime>,
    /// Start a killed node again, as in 2@10s; may be repeated
    #[arg(long, value_name = "NODE@TIME", value_delimiter = ',')]
    restart: Vec<NodeTime>,
    /// Pause a node (SIGSTOP) and resume it, as in 3@6s..9s; may be repeated
    #[arg(long, value_name = "NODE@FROM..UNTIL", value_delimiter = ',')]
    pause: Vec<Span>,
    /// Time between two cuts; each closes about half of all connections at random
    #[arg(long, value_name = "TIME", value_parser = duration)]
    cut_links: Option<Duration>,
    /// Delivery guarantee: best_effort, reliable or uniform, each also with .fifo, the last two also with .causal
    #[arg(long, default_value = "uniform.causal")]
    delivery: Delivery,
    /// Messages that each node broadcasts per second, such as 100 or 0.5; 0 for an idle mesh
    #[arg(long, default_value = "0.25", value_parser = rate)]
    rate: f64,
    /// Print each received message also at rates above 1
    #[arg(long)]
    show_messages: bool,
    /// Size of a message in bytes, at least 28
    #[arg(long, default_value_t = 64, value_parser = super::values::size::<usize>)]
    size: usize,
    /// Folder for records, logs and the secret (default: a temporary folder, kept if the verdict failed)
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Record the run in this file; in an existing folder, each process writes a file of its own
    #[arg(long, value_name = "FILE|DIR")]
    trace: Option<PathBuf>,
    /// Let the first node serve a web page with the state of the mesh
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// Let --http serve other machines. The page has no TLS, so its token then crosses the network unencrypted
    #[arg(long, requires = "http")]
    plain_http: bool,
    /// Print one JSON object per line, with the verdict last
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand.
pub fn run(args: Args, terminal: &Terminal) -> Result<(), CliError> {
    let json = args.json;
    let outcome = run_plan(&MeshPlan::new(args)?, terminal, json)?;
    tell(terminal, json, &outcome.verdict, &outcome.totals, &outcome.findings);
    if outcome.verdict.ok() { Ok(()) } else { Err(CliError::told()) }
}
