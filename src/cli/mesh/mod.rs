//! `nodewright mesh`: runs nodes as processes on loopback, injects planned faults, and prints a verdict.
//!
//! This file turns the options into a [`MeshPlan`], which is validated before any node starts. `run` executes it.

mod run;

use super::terminal::Terminal;
use super::values::{NodeTime, Span, duration, rate, show};
use super::verdict::print_verdict;
use super::{CliError, payload};
use crate::protocol::delivery::Delivery;
use std::path::PathBuf;
use std::time::Duration;

pub use run::run_plan;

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
    print_verdict(terminal, json, &outcome.verdict, &outcome.totals, &outcome.findings);
    if outcome.verdict.ok() { Ok(()) } else { Err(CliError::already_reported()) }
}

/// A fault to inject. The value is the index of the node, counted from 0.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub enum FaultAction {
    /// SIGKILL.
    Kill(usize),
    /// A new process for a killed node.
    Restart(usize),
    /// SIGSTOP.
    Pause(usize),
    /// SIGCONT.
    Resume(usize),
}

/// Parameters of a run.
#[derive(Clone, Debug)]
pub struct MeshPlan {
    /// Number of nodes.
    pub nodes: usize,
    /// How long the nodes broadcast.
    pub run_for: Duration,
    /// Faults and their times, in time order.
    pub script: Vec<(Duration, FaultAction)>,
    /// How often connections are cut.
    pub cut_links: Option<Duration>,
    /// Delivery guarantee of the broadcasts.
    pub delivery: Delivery,
    /// Broadcasts per second and node.
    pub rate: f64,
    /// Whether each received message is printed, however many there are.
    pub show_messages: bool,
    /// Address of the first node's web page.
    pub http: Option<String>,
    /// Whether that page may serve other machines.
    pub plain_http: bool,
    /// Size of a message, in bytes.
    pub size: usize,
    /// Output directory; a temporary directory if `None`.
    pub dir: Option<PathBuf>,
    /// Output path for the trace, if tracing is enabled.
    pub trace: Option<PathBuf>,
}

impl MeshPlan {
    fn new(args: Args) -> Result<Self, CliError> {
        let mut script = Vec::new();
        script.extend(args.kill.iter().map(|at| (at.when, FaultAction::Kill(at.node - 1))));
        script.extend(args.restart.iter().map(|at| (at.when, FaultAction::Restart(at.node - 1))));
        for span in &args.pause {
            script.push((span.from, FaultAction::Pause(span.node - 1)));
            script.push((span.until, FaultAction::Resume(span.node - 1)));
        }
        let plan = MeshPlan {
            nodes: usize::from(args.nodes),
            run_for: args.run_for,
            script,
            cut_links: args.cut_links,
            delivery: args.delivery,
            rate: args.rate,
            show_messages: args.show_messages,
            http: args.http,
            plain_http: args.plain_http,
            size: args.size,
            dir: args.dir,
            trace: args.trace,
        };
        plan.checked().map_err(CliError::usage)
    }

    /// Sorts the script by time and validates the plan.
    ///
    /// # Errors
    /// Describes the first invalid setting or impossible step.
    pub fn checked(mut self) -> Result<Self, String> {
        self.script.sort_by_key(|(when, _)| *when);
        payload::check_size(self.size)?;
        if self.delivery == Delivery::UniformAllAck {
            return Err(
                "--delivery uniform.all_ack assumes synchrony, which killed and paused processes break".to_string()
            );
        }
        if self.cut_links.is_some_and(|every| every < Duration::from_millis(10)) {
            return Err("--cut-links: at most 100 times a second (10ms)".to_string());
        }
        let (mut up, mut paused) = (vec![true; self.nodes], vec![false; self.nodes]);
        for (when, action) in &self.script {
            let (FaultAction::Kill(node)
            | FaultAction::Restart(node)
            | FaultAction::Pause(node)
            | FaultAction::Resume(node)) = *action;
            let said = |what: &str| format!("at {}, node {}: {what}", show(*when), node + 1);
            if node >= self.nodes {
                return Err(said(&format!("there are only {} nodes", self.nodes)));
            }
            if *when >= self.run_for {
                return Err(said(&format!("the run is over at {} (--for)", show(self.run_for))));
            }
            match action {
                FaultAction::Restart(_) if up[node] => return Err(said("cannot restart a node that was not killed")),
                FaultAction::Kill(_) | FaultAction::Pause(_) | FaultAction::Resume(_) if !up[node] => {
                    return Err(said("it was killed before"));
                }
                FaultAction::Pause(_) if paused[node] => return Err(said("it is paused already")),
                _ => {}
            }
            up[node] = !matches!(action, FaultAction::Kill(_));
            paused[node] = matches!(action, FaultAction::Pause(_));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(script: &[(u64, FaultAction)]) -> Result<MeshPlan, String> {
        MeshPlan {
            nodes: 4,
            run_for: Duration::from_secs(20),
            script: script.iter().map(|(s, action)| (Duration::from_secs(*s), *action)).collect(),
            cut_links: None,
            delivery: Delivery::UniformCausal,
            rate: 100.0,
            show_messages: false,
            http: None,
            plain_http: false,
            size: 64,
            dir: None,
            trace: None,
        }
        .checked()
    }

    #[test]
    fn a_plan_is_put_in_order_and_what_cannot_be_done_is_refused() {
        let script = plan(&[(10, FaultAction::Restart(1)), (5, FaultAction::Kill(1))]).unwrap().script;
        assert_eq!(script[0].1, FaultAction::Kill(1));
        for (wrong, why) in [
            (vec![(5, FaultAction::Restart(1))], "not killed"),
            (vec![(5, FaultAction::Kill(4))], "only 4 nodes"),
            (vec![(25, FaultAction::Kill(1))], "over at 20s"),
            (vec![(5, FaultAction::Kill(1)), (6, FaultAction::Pause(1)), (7, FaultAction::Resume(1))], "killed before"),
            (vec![(5, FaultAction::Kill(1)), (6, FaultAction::Kill(1))], "killed before"),
        ] {
            let said = plan(&wrong).unwrap_err();
            assert!(said.contains(why), "{said}");
        }
    }
}
