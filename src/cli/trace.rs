//! `nodewright trace`: draws recorded runs.

use super::terminal::Terminal;
use super::{CliError, traces};
use crate::sim::diagram::Replay;

use std::path::PathBuf;

/// Replay recorded runs on a web page, or merge them
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright mesh --for 10s --trace run.trace && nodewright trace run.trace --html out.html
      A run as one page that needs no network: open it in a browser
  nodewright trace traces/ --html run.html
      The traces of several nodes in one diagram
  nodewright trace traces/ --merge run.trace
      The same, as one trace

The page says what happened and whether a message was lost. Each node is a line, and time runs to the right, with
messages, crashes, suspicions and partitions. Press ? on the page for keyboard shortcuts.

Exit status: 0 written, 1 the output cannot be written, 2 the traces cannot be read")]
pub(super) struct Args {
    /// Trace files of one run, or directories with trace files
    #[arg(required = true)]
    traces: Vec<PathBuf>,
    /// Output file for the diagram
    #[arg(long, value_name = "FILE", required_unless_present_any = ["merge", "json"])]
    html: Option<PathBuf>,
    /// Output file for the merged trace
    #[arg(long, value_name = "FILE")]
    merge: Option<PathBuf>,
    /// Print the content of the page as one JSON object
    #[arg(long, conflicts_with_all = ["html", "merge"])]
    json: bool,
}

/// Runs the subcommand.
pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let (trace, _) = traces::load(&args.traces)?;
    let records = trace.records.len();
    if let Some(path) = &args.merge {
        traces::save(&trace, path)?;
        terminal.line(&format!("{}: {records} records", path.display()));
    }
    if let Some(path) = &args.html {
        let page = Replay::of(&trace).html();
        traces::replace(path, |out| out.write_all(page.as_bytes()))?;
        terminal.line(&format!("{}: {records} records drawn, open it in a browser", path.display()));
    }
    if args.json {
        terminal.line(&Replay::of(&trace).json());
    }
    Ok(())
}
