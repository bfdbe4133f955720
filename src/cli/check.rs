//! `nodewright check`: checks recorded runs, simulated or live.

use super::terminal::{Colour, Terminal};
use super::{CliError, traces};
use crate::sim::recorded::{Judgement, PropertyResult, judge};
use serde_json::json;
use std::path::PathBuf;

/// Check recorded runs against their delivery guarantees
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  nodewright mesh --kill 2@5s --restart 2@10s --trace run.trace && nodewright check run.trace
      Real processes, one of them killed
  nodewright check traces/ --json
      Merge and check the traces of several nodes; one JSON object per property, with the verdict last

Properties of broadcasts: no creation, no duplication, FIFO and causal order, agreement, uniform agreement, validity.
Properties of links: no creation, no duplication, order. Membership: only a majority excludes an incarnation.
If the trace has too little data for a property, the command reports this, and the verdict is partial.

Exit status: 0 no property is violated, 1 a property is violated, 2 the traces cannot be read")]
pub(super) struct Args {
    /// Trace files of one run, or directories with trace files
    #[arg(required = true)]
    traces: Vec<PathBuf>,
    /// Print one JSON object per line, with the verdict last
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand.
pub(super) fn run(args: &Args, terminal: &Terminal) -> Result<(), CliError> {
    let (trace, empty) = traces::load(&args.traces)?;
    let mut judgement: Judgement = judge(&trace);
    judgement
        .partial
        .extend(empty.iter().map(|file| format!("{} is empty, so its node is not judged", file.display())));
    tell(&judgement, args.json, terminal);
    if judgement.ok() { Ok(()) } else { Err(CliError::told()) }
}

fn tell(judgement: &Judgement, json: bool, terminal: &Terminal) {
    let Judgement { records, broadcasts, deliveries, judged, partial } = judgement;
    let verdict = match (judgement.ok(), partial.is_empty()) {
        (false, _) => "violated",
        (true, false) => "partial",
        (true, true) => "ok",
    };
    if json {
        for PropertyResult { of, property, result } in judged {
            let what = result.as_ref().err().map(|violation| &violation.what);
            terminal.json(&json!({"of": of, "property": property, "holds": result.is_ok(), "violation": what}));
        }
        return terminal.json(&json!({
            "verdict": verdict, "records": records, "broadcasts": broadcasts, "deliveries": deliveries,
            "judged": judged.len(), "violated": judged.iter().filter(|it| it.result.is_err()).count(),
            "partial": partial,
        }));
    }
    for PropertyResult { of, property, result } in judged {
        let (word, what) = match result {
            Ok(()) => (terminal.paint(Colour::Green, "holds   "), String::new()),
            Err(violation) => (terminal.paint(Colour::Red, "VIOLATED"), format!("\n    {violation}")),
        };
        terminal.line(&format!("{word} {of}: {property}{what}"));
    }
    for why in partial {
        terminal.line(&format!("{} {why}", terminal.paint(Colour::Yellow, "in part ")));
    }
    let paint = match verdict {
        "ok" => Colour::Green,
        "partial" => Colour::Yellow,
        _ => Colour::Red,
    };
    terminal.line(&format!(
        "verdict {}: {} properties judged on {records} events, {broadcasts} broadcasts, {deliveries} deliveries",
        terminal.paint(paint, verdict),
        judged.len(),
    ));
}
