//! Trace files: saving, finding and merging them, and the commands `nodewright check` and `nodewright trace`.

use super::CliError;
use super::output_file::{OutputFile, protect_input, write_error};
use super::terminal::{Colour, Terminal};
use crate::base::id::Incarnation;
use crate::base::text::Decoder;
use crate::base::trace::{TimeBase, Trace, TraceEvent, merge};
use crate::sim::diagram::Replay;
use crate::sim::recorded::{Judgement, PropertyResult, judge};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Write};
use std::path::{Path, PathBuf};

/// Extension of traces in a directory.
pub const EXTENSION: &str = "trace";

/// Writes `trace` to `path` through a temporary file, so that `path` never contains a partial trace.
pub fn save(trace: &Trace, path: &Path) -> Result<(), CliError> {
    replace(path, |out| trace.save(out).map(drop))
}

/// Atomically replaces `path` with the output of `write`.
pub fn replace(path: &Path, write: impl FnOnce(&mut dyn Write) -> std::io::Result<()>) -> Result<(), CliError> {
    let written = OutputFile::create(path, |path| path.with_added_extension("part")).and_then(|mut out| {
        write(&mut out)?;
        out.finish()
    });
    written.map_err(|error| write_error(path, &error))
}

/// Loads the traces at `paths` (a directory stands for all `*.trace` in it)
/// and merges them. Equal traces count once. Also returns the empty files of the directories, which are left out.
pub fn load(paths: &[PathBuf]) -> Result<(Trace, Vec<PathBuf>), CliError> {
    let (mut files, mut empty): (Vec<PathBuf>, Vec<PathBuf>) = Default::default();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let wrong = |error| CliError::usage(format!("{}: {error}", path.display()));
        let before = files.len();
        for entry in std::fs::read_dir(path).map_err(wrong)? {
            let file = entry.map_err(wrong)?.path();
            if file.extension().is_none_or(|extension| extension != EXTENSION) {
                continue;
            }
            // A node that is killed at its start leaves such a file.
            match file.metadata().is_ok_and(|it| it.len() == 0) {
                true => {
                    log::warn!("{} is empty, and is left out", file.display());
                    empty.push(file);
                }
                false => files.push(file),
            }
        }
        if files.len() == before {
            return Err(CliError::usage(format!("{}: there is no *.{EXTENSION} in it", path.display())));
        }
        files[before..].sort();
    }
    let (mut traces, mut recorded) = (Vec::new(), BTreeMap::<Incarnation, &Path>::new());
    for file in &files {
        let trace: Trace = read(file)?;
        if traces.contains(&trace) {
            continue;
        }
        let is_live: bool = trace.header.clock == TimeBase::Wall;
        // Two recordings of one incarnation would look like duplicated messages.
        for start in trace.records.iter().filter(|record| is_live && matches!(record.what, TraceEvent::Started { .. }))
        {
            if let Some(other) = recorded.insert(start.incarnation, file).filter(|other| other != file) {
                return Err(CliError::usage(format!(
                    "{} and {} record the same node at the same time (nothing was done): name either a merged trace \
                     or its parts",
                    other.display(),
                    file.display()
                )));
            }
        }
        traces.push(trace);
    }
    Ok((merge(traces).map_err(CliError::usage)?, empty))
}

fn read(path: &Path) -> Result<Trace, CliError> {
    protect_input(path);
    let file = File::open(path).map_err(|error| CliError::usage(format!("{}: {error}", path.display())))?;
    Trace::load(BufReader::new(Decoder::lossy(file)))
        .map_err(|error| CliError::usage(format!("{}, {error}", path.display())))
}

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
pub(super) struct CheckArgs {
    /// Trace files of one run, or directories with trace files
    #[arg(required = true)]
    traces: Vec<PathBuf>,
    /// Print one JSON object per line, with the verdict last
    #[arg(long)]
    json: bool,
}

/// Runs the subcommand.
pub(super) fn run_check(args: &CheckArgs, terminal: &Terminal) -> Result<(), CliError> {
    let (trace, empty) = load(&args.traces)?;
    let mut judgement: Judgement = judge(&trace);
    judgement
        .partial
        .extend(empty.iter().map(|file| format!("{} is empty, so its node is not judged", file.display())));
    print_judgement(&judgement, args.json, terminal);
    if judgement.ok() { Ok(()) } else { Err(CliError::already_reported()) }
}

fn print_judgement(judgement: &Judgement, json: bool, terminal: &Terminal) {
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
pub(super) struct TraceArgs {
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
pub(super) fn run_trace(args: &TraceArgs, terminal: &Terminal) -> Result<(), CliError> {
    let (trace, _) = load(&args.traces)?;
    let records = trace.records.len();
    if let Some(path) = &args.merge {
        save(&trace, path)?;
        terminal.line(&format!("{}: {records} records", path.display()));
    }
    if let Some(path) = &args.html {
        let page = Replay::of(&trace).html();
        replace(path, |out| out.write_all(page.as_bytes()))?;
        terminal.line(&format!("{}: {records} records drawn, open it in a browser", path.display()));
    }
    if args.json {
        terminal.line(&Replay::of(&trace).json());
    }
    Ok(())
}
