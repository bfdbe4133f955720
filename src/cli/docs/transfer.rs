//! Export as NDJSON; the progress bar and the output file of long commands.

use super::target::StoreArgs;
use super::write::of;
use super::{failed, read_json};
use crate::cli::CliError;
use crate::cli::output_file::OutputFile;
use crate::cli::terminal::Terminal;
use crate::http::client::HttpClientRequest;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use std::io::{self, BufWriter, Stdout, Write};
use std::path::{Path, PathBuf};

/// Creates a progress bar on standard error. The bar is shown only on a terminal, and never with `json`.
pub(super) fn progress(total: Option<u64>, what: &'static str, json: bool) -> ProgressBar {
    let bar = match total {
        Some(total) => ProgressBar::new(total),
        None => ProgressBar::no_length(),
    };
    if json {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    let template = match total {
        Some(_) => "{prefix} {wide_bar} {bytes}/{total_bytes} {msg} ({eta})",
        None => "{prefix} {spinner} {human_pos} documents {per_sec}",
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar.with_prefix(what)
}

/// Export documents as NDJSON, one per line
#[derive(clap::Args)]
#[command(after_help = "\
All lines come from one consistent state, however long the export takes. The file appears only when it is complete.

Examples:
  nodewright docs export people people.ndjson --dir store
  nodewright docs export people --where '{\"born\":{\"$lt\":1900}}' --at 127.0.0.1:8080 | gzip > old.ndjson.gz")]
pub(super) struct ExportArgs {
    /// Collection to export
    collection: String,
    /// Output file; default: standard output
    file: Option<PathBuf>,
    /// Only export documents that match this filter
    #[arg(long = "where", value_name = "FILTER", default_value = "{}")]
    filter: String,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn export(args: &ExportArgs, terminal: &Terminal) -> Result<(), CliError> {
    let filter = read_json("the filter", &args.filter)?;
    let mut target = args.at.open_to_read(terminal)?;
    let mut out = LineOutput::create(args.file.as_deref())?;
    let bar = progress(None, "export", args.at.json || args.file.is_none());
    // An export may scan the whole collection, so use the highest limit.
    let mut body = json!({ "filter": filter, "limit": 1000, "max_examined": crate::service::documents::EXAMINED_MAX });
    let (mut count, mut at) = (0u64, 0);
    loop {
        let reply =
            target.client.call(HttpClientRequest::new("POST", of(&args.collection, "/find")).json(&body).idempotent());
        let page = match reply.and_then(|reply| reply.value()) {
            Ok(page) => page,
            Err(problem) => return Err(failed(&problem, args.at.json, terminal)),
        };
        for found in page["documents"].as_array().into_iter().flatten() {
            out.line(&found["document"].to_string())?;
            count += 1;
        }
        at = page["at"].as_u64().unwrap_or(at);
        bar.set_position(count);
        if page["cursor"].is_null() {
            break;
        }
        body["cursor"] = page["cursor"].clone();
    }
    out.finish()?;
    bar.finish_and_clear();
    if args.file.is_some() {
        if args.at.json {
            terminal.json(&json!({ "exported": count, "at": at }));
        } else {
            terminal.line(&format!("{count} documents exported, the state at index {at}"));
        }
    }
    Ok(())
}

/// Writes lines to a file or to standard output.
pub(super) enum LineOutput {
    Standard(BufWriter<Stdout>),
    File(OutputFile),
}

impl LineOutput {
    pub(super) fn create(path: Option<&Path>) -> Result<Self, CliError> {
        let Some(path) = path else { return Ok(LineOutput::Standard(BufWriter::new(io::stdout()))) };
        let file = OutputFile::create(path, |path| path.with_added_extension("part"));
        file.map(LineOutput::File).map_err(|error| CliError::usage(format!("{}: {error}", path.display())))
    }

    pub(super) fn line(&mut self, text: &str) -> Result<(), CliError> {
        let out: &mut dyn Write = match self {
            LineOutput::Standard(out) => out,
            LineOutput::File(file) => file.writer(),
        };
        writeln!(out, "{text}").map_err(unwritten)
    }

    pub(super) fn finish(self) -> Result<(), CliError> {
        match self {
            LineOutput::Standard(mut out) => out.flush().map_err(unwritten),
            LineOutput::File(file) => file.finish().map_err(unwritten),
        }
    }
}

fn unwritten(error: io::Error) -> CliError {
    CliError::failed(format!("cannot write the output: {error}"))
}
