//! Import and export of NDJSON: one document per line.

use super::batch::ImportBatch;
use super::target::StoreArgs;
use super::write::of;
use super::{failed, read_json, status_of};
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::http::client::{HttpClient, HttpClientRequest};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

/// Longest line, in bytes. A document has at most 512 KiB, but escapes and spaces can make its line longer.
const LINE_BYTES_MAX: u64 = 4 << 20;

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

/// Import documents from NDJSON, one per line
#[derive(clap::Args)]
#[command(after_help = "\
Documents are sent in batches; each batch takes effect as a whole or not at all. If a line is refused, the batches
before it are imported. The message says how to continue (--from).

Examples:
  nodewright docs import people people.ndjson --create --dir store
  zcat people.ndjson.gz | nodewright docs import people - --upsert --at 127.0.0.1:8080")]
pub(super) struct ImportArgs {
    /// Collection to import into
    collection: String,
    /// Input file; '-' reads standard input
    file: PathBuf,
    /// Create the collection if it does not exist
    #[arg(long)]
    create: bool,
    /// Replace existing documents instead of failing
    #[arg(long)]
    upsert: bool,
    /// Maximum number of documents per batch
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    batch: u16,
    /// Begin at this line, counted from 1
    #[arg(long, value_name = "LINE", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    from: u64,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn import(args: &ImportArgs, terminal: &Terminal) -> Result<(), CliError> {
    let (input, length) = opened(&args.file)?;
    let mut target = args.at.open(terminal)?;
    if args.create {
        let created = target.client.create_collection(&args.collection);
        target.well(created)?;
    }
    let bar = progress(length, "import", args.at.json);
    let batch = ImportBatch::new(usize::from(args.batch));
    let mut import = Import { args, terminal, client: &mut target.client, batch, lines: Vec::new(), done: 0 };
    let (mut lines, mut number) = (Lines::new(input), 0);
    loop {
        let line = lines.next().map_err(|why| import.stopped(number + 1, &why, 1))?;
        let Some(line) = line else { break };
        number += 1;
        bar.inc(line.len() as u64);
        if number < args.from || line.iter().all(u8::is_ascii_whitespace) {
            continue;
        }
        import.line(number, line)?;
        bar.set_message(format!("{} documents", import.done));
    }
    import.send(number + 1)?;
    let done = import.done;
    bar.finish_and_clear();
    if args.at.json {
        terminal.json(&json!({ "imported": done, "from": number + 1 }));
    } else {
        terminal.line(&format!("{done} documents imported into {}", args.collection));
    }
    Ok(())
}

/// An import in progress.
struct Import<'a> {
    args: &'a ImportArgs,
    terminal: &'a Terminal,
    client: &'a mut HttpClient,
    batch: ImportBatch,
    /// The line number of each document in the batch.
    lines: Vec<u64>,
    /// Number of documents imported so far.
    done: usize,
}

impl Import<'_> {
    fn line(&mut self, number: u64, line: &[u8]) -> Result<(), CliError> {
        let document: Value =
            serde_json::from_slice(line).map_err(|error| self.stopped(number, &format!("not JSON: {error}"), 1))?;
        let document = document.to_string();
        if !self.batch.has_room(&document) {
            self.send(number)?;
        }
        let op = if self.args.upsert { "upsert" } else { "insert" };
        self.batch.add(op, &self.args.collection, "document", &document);
        self.lines.push(number);
        if self.lines.len() == usize::from(self.args.batch) { self.send(number + 1) } else { Ok(()) }
    }

    /// Sends the batch. `next` is the number of the first line after the batch.
    fn send(&mut self, next: u64) -> Result<(), CliError> {
        match self.batch.send(self.client) {
            Ok(sent) => self.done += sent,
            Err(problem) => {
                let line = self.lines.get(problem.write.unwrap_or(0)).copied().unwrap_or(next);
                return Err(self.stopped(line, &problem.to_string(), status_of(&problem)));
            }
        }
        self.lines.clear();
        Ok(())
    }

    /// Builds the error for an import that stops at `line`. The error reports the progress and how to continue.
    fn stopped(&self, line: u64, why: &str, status: u8) -> CliError {
        let (done, next) = (self.done, self.lines.first().copied().unwrap_or(line));
        if self.args.at.json {
            self.terminal.json(&json!({ "imported": done, "line": line, "from": next, "why": why }));
            return CliError { status, message: String::new() };
        }
        let message = format!(
            "line {line}: {why}\n{done} documents before line {next} are imported; continue with --from {next}"
        );
        CliError { status, message }
    }
}

fn opened(path: &Path) -> Result<(Box<dyn BufRead>, Option<u64>), CliError> {
    if path.as_os_str() == "-" {
        return Ok((Box::new(BufReader::new(std::io::stdin())), None));
    }
    let file = File::open(path).map_err(|error| CliError::usage(format!("{}: {error}", path.display())))?;
    let length = file.metadata().ok().map(|it| it.len());
    Ok((Box::new(BufReader::new(file)), length))
}

/// Lines of a bounded length.
pub(super) struct Lines<R> {
    input: R,
    line: Vec<u8>,
}

impl<R: BufRead> Lines<R> {
    pub(super) fn new(input: R) -> Self {
        Lines { input, line: Vec::new() }
    }

    /// Returns the next line with its line break; `None` at the end of the input.
    pub(super) fn next(&mut self) -> Result<Option<&[u8]>, String> {
        self.line.clear();
        let read = (&mut self.input).take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line);
        match read {
            Ok(0) => Ok(None),
            Ok(length) if length as u64 == LINE_BYTES_MAX => Err(format!("longer than {LINE_BYTES_MAX} bytes")),
            Ok(_) => Ok(Some(&self.line)),
            Err(error) => Err(error.to_string()),
        }
    }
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
