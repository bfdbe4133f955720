//! Export as NDJSON; the progress bar and the output file of long commands.

use super::target::StoreArgs;
use super::write::of;
use super::{failed, read_json};
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::http::client::HttpClientRequest;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use std::fs::File;
use std::io::{BufWriter, Write};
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
    let mut out = AtomicFile::create(args.file.as_deref())?;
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

/// Writes to standard output, or to a file that gets its final name only when it is complete and synced.
pub(super) struct AtomicFile {
    out: Box<dyn Write>,
    file: Option<(PathBuf, PathBuf, File)>,
}

impl AtomicFile {
    pub(super) fn create(path: Option<&Path>) -> Result<Self, CliError> {
        let Some(path) = path else {
            return Ok(AtomicFile { out: Box::new(BufWriter::new(std::io::stdout())), file: None });
        };
        let mut part = path.as_os_str().to_owned();
        part.push(".part");
        let part = PathBuf::from(part);
        let refused = |error: std::io::Error| CliError::usage(format!("{}: {error}", part.display()));
        let file = File::create(&part).map_err(refused)?;
        let out = file.try_clone().map_err(refused)?;
        Ok(AtomicFile { out: Box::new(BufWriter::new(out)), file: Some((part, path.to_path_buf(), file)) })
    }

    pub(super) fn line(&mut self, text: &str) -> Result<(), CliError> {
        writeln!(self.out, "{text}").map_err(|error| CliError::failed(format!("cannot write the output: {error}")))
    }

    pub(super) fn finish(mut self) -> Result<(), CliError> {
        let failed = |error: std::io::Error| CliError::failed(format!("cannot write the output: {error}"));
        self.out.flush().map_err(failed)?;
        if let Some((part, path, file)) = &self.file {
            file.sync_all().map_err(failed)?;
            std::fs::rename(part, path).map_err(failed)?;
        }
        self.file = None; // nothing is left to remove
        Ok(())
    }
}

/// Removes a file that did not become complete.
impl Drop for AtomicFile {
    fn drop(&mut self) {
        if let Some((part, ..)) = &self.file {
            let _ = std::fs::remove_file(part); // the failure that led here is reported
        }
    }
}
