//! `nodewright verdict`: checks a run. Uses only the records on disk, not the nodes' memory or status reports.
//! A *survivor* is an incarnation that did not crash: it stopped on request, usually at the end of the run.
//!
//! - **lost**: a node that was up for the whole run never delivered a required message. Every broadcast of a survivor
//!   is required (validity). Uniform delivery also requires every message that any incarnation delivered, even a
//!   killed one. Reliable delivery requires every message that a survivor delivered. Best effort requires every
//!   delivered message whose origin is a survivor. A survivor that has restarted must hear each surviving sender to the
//!   end, once it has delivered one of its messages, or the sender has broadcast after they connected.
//! - **duplicated**: an incarnation delivered the same message again.
//! - **out of order**: a message was delivered after a later broadcast of its origin (FIFO), or after a message that
//!   depends on it (causal). Dependencies are read from the histories, not from the protocol's own clocks.
//!
//! Events after the last record of a killed incarnation are unknown and never count as violations.

mod history;
mod judge;

use super::CliError;
use super::terminal::{Colour, Terminal};
use std::path::PathBuf;

#[cfg(feature = "lab")]
pub use history::Histories;
pub use history::load;
pub use judge::{Finding, NodeTotals, Verdict, judge};

/// Check the records of a run for lost, duplicated and reordered messages
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright verdict records
  nodewright verdict records --json | tail -n 1")]
pub struct Args {
    /// The directory with the records of all nodes
    dir: PathBuf,
    /// Number of nodes in the run (default: read from the records)
    #[arg(long)]
    nodes: Option<usize>,
    /// Print one JSON object per line, with the verdict last
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand.
pub fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let histories = load(&args.dir).map_err(CliError::usage)?;
    let (verdict, totals, findings) = judge(&histories, args.nodes);
    print_verdict(terminal, args.json, &verdict, &totals, &findings);
    if verdict.ok() { Ok(()) } else { Err(CliError::already_reported()) }
}

/// Prints the totals of each incarnation, then the findings, then the verdict.
pub fn print_verdict(terminal: &Terminal, json: bool, verdict: &Verdict, totals: &[NodeTotals], findings: &[Finding]) {
    if json {
        totals.iter().for_each(|totals| terminal.json(totals));
        findings.iter().for_each(|finding| terminal.json(finding));
        terminal.json(verdict);
        return;
    }
    terminal.line(&terminal.paint(Colour::Dim, "node      incarnation           sent    received   cpu %      MiB"));
    for incarnation in totals {
        let standing = match (incarnation.up_throughout, incarnation.ended_well) {
            (true, _) => terminal.paint(Colour::Green, "ran from start to end"),
            (false, true) if incarnation.ran_at_the_end => terminal.paint(Colour::Green, "ran at the end"),
            (false, true) => terminal.paint(Colour::Green, "was stopped before the end"),
            (false, false) => terminal.paint(Colour::Red, "crashed"),
        };
        terminal.line(&format!(
            "{:<9} {:<14} {:>11} {:>11} {:>7.2} {:>8.1}  {standing}",
            incarnation.node,
            incarnation.incarnation_number,
            incarnation.broadcasts,
            incarnation.deliveries,
            incarnation.cpu_percent,
            incarnation.rss_bytes_max as f64 / f64::from(1 << 20),
        ));
    }
    for finding in findings {
        let at = if finding.node.is_empty() { String::new() } else { format!(" at {}", finding.node) };
        terminal.line(&format!("{}{at}: {}", terminal.paint(Colour::Red, finding.finding), finding.what));
    }
    let word = terminal.paint(if verdict.ok() { Colour::Green } else { Colour::Red }, verdict.verdict);
    terminal.line(&format!(
        "verdict {word}: {} nodes, {} messages sent, {} received, {} lost, {} duplicated, {} out of order; \
         {} suspicions, {} withdrawn; at most {:.1} MiB of memory",
        verdict.nodes,
        verdict.broadcasts,
        verdict.deliveries,
        verdict.lost,
        verdict.duplicated,
        verdict.out_of_order,
        verdict.suspected,
        verdict.restored,
        verdict.rss_bytes_max as f64 / f64::from(1 << 20),
    ));
}
