//! What import, export, backup and restore share: file formats, batches of writes, the output file and the progress
//! bar.

use crate::base::error::Effect;
use crate::cli::CliError;
use crate::cli::output_file::{OutputFile, write_error};
use crate::cli::terminal::styled_bar;
use crate::service::documents::BATCH_BYTES_MAX;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{HttpClient, HttpClientRequest};
use indicatif::ProgressBar;
use serde_json::Value;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::path::{Path, PathBuf};

/// Creates a progress bar on standard error. The bar is shown only on a terminal, and never with `json`.
pub(super) fn progress(total: Option<u64>, what: &'static str, json: bool) -> ProgressBar {
    let template = match total {
        Some(_) => "{prefix} {wide_bar} {bytes}/{total_bytes} {msg} ({eta})",
        None => "{prefix} {spinner} {human_pos} documents {per_sec}",
    };
    styled_bar(total, template, json).with_prefix(what).with_finish(indicatif::ProgressFinish::AndClear)
}

/// Returns the JSON text of the document in an element of a page; see [`HttpResponse::page`](crate::service::documents::http::client::HttpResponse::page).
pub(super) fn document_text(element: &Value) -> &str {
    element["document"].as_str().unwrap_or("null")
}

/// Writes lines to a file or to standard output.
pub(super) struct LineOutput {
    file: OutputFile,
    path: PathBuf,
}

impl LineOutput {
    pub(super) fn create(path: &Path) -> Result<Self, CliError> {
        let file = OutputFile::create(path, |path| path.with_added_extension("part"));
        let file = file.map_err(|error| CliError::usage(format!("{}: {error}", path.display())))?;
        Ok(LineOutput { file, path: path.into() })
    }

    pub(super) fn line(&mut self, text: &str) -> Result<(), CliError> {
        writeln!(self.file, "{text}").map_err(|error| write_error(&self.path, &error))
    }

    /// Returns whether a write may wait for a reader.
    pub(super) fn is_stream(&self) -> bool {
        self.file.is_stream()
    }

    /// Returns a temporary file for lines that this output gets later.
    pub(super) fn hold(&self) -> Result<HeldLines, CliError> {
        self.file.scratch().map(|file| HeldLines(BufWriter::new(file))).map_err(not_held)
    }

    pub(super) fn finish(self) -> Result<(), CliError> {
        self.file.finish().map_err(|error| write_error(&self.path, &error))
    }
}

/// Lines that wait in a temporary file.
pub(super) struct HeldLines(BufWriter<File>);

impl HeldLines {
    pub(super) fn add(&mut self, text: &str) -> Result<(), CliError> {
        writeln!(self.0, "{text}").map_err(not_held)
    }

    /// Returns all lines. No line may be added afterwards.
    pub(super) fn read(&mut self) -> Result<impl Iterator<Item = Result<String, CliError>> + use<>, CliError> {
        Ok(BufReader::new(self.text()?).lines().map(|line| line.map_err(not_held)))
    }

    /// As [`HeldLines::read`], but as one text.
    pub(super) fn text(&mut self) -> Result<File, CliError> {
        self.0.rewind().and_then(|()| self.0.get_ref().try_clone()).map_err(not_held)
    }
}

fn not_held(error: io::Error) -> CliError {
    CliError::failed(format!("cannot use a temporary file: {error} (the output is not complete)"))
}

/// The most columns that a spreadsheet shows.
pub(super) const COLUMNS_MAX: usize = 16_384;

/// The format of a file of documents.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Format {
    Json,
    Csv,
    Tsv,
}

impl Format {
    pub(super) fn of_ending(path: &Path) -> Option<Self> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "json" | "jsonl" | "ndjson" => Some(Format::Json),
            "csv" => Some(Format::Csv),
            "tsv" | "tab" => Some(Format::Tsv),
            _ => None,
        }
    }
}

/// Space of one write in a log entry besides its document: the names of the collection and of the operation, the
/// document's length, and the id that a new document gets.
const WRITE_BYTES: usize = 160;

/// Writes for `POST /v1/batch`. The writes stay within the limits of a batch, and take effect together or not at all.
pub(super) struct ImportBatch {
    /// The start of the request's body, as JSON text.
    body: String,
    writes: usize,
    writes_max: usize,
    /// Upper bound for the size of the writes in the log, in bytes.
    bytes: usize,
}

impl ImportBatch {
    /// An empty batch for at most `writes_max` writes.
    pub(super) fn new(writes_max: usize) -> Self {
        ImportBatch { body: String::new(), writes: 0, writes_max, bytes: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes == 0
    }

    /// Whether a further write with `value` fits. Every document that the store accepts fits into an empty batch.
    pub(super) fn has_room(&self, value: &str) -> bool {
        self.is_empty() || self.writes < self.writes_max && self.bytes + WRITE_BYTES + value.len() <= BATCH_BYTES_MAX
    }

    /// Adds the operation `op` on `collection`. `value` is the JSON text of its `field`: a document or an id.
    pub(super) fn add(&mut self, op: &str, collection: &str, field: &str, value: &str) {
        self.body += if self.is_empty() { "{\"writes\":[" } else { "," };
        let collection = Value::from(collection);
        self.body += &format!("{{\"op\":\"{op}\",\"collection\":{collection},\"{field}\":{value}}}");
        self.writes += 1;
        self.bytes += WRITE_BYTES + value.len();
    }

    /// Sends the writes and empties the batch. Returns their log index, if the answer has one.
    pub(super) fn send(&mut self, client: &mut HttpClient) -> Result<Option<u64>, Problem> {
        if self.is_empty() {
            return Ok(None);
        }
        let ImportBatch { body, .. } = std::mem::replace(self, ImportBatch::new(self.writes_max));
        match client.call(HttpClientRequest::new("POST", "/v1/batch").body(body + "]}")) {
            Err(problem) if problem.state != Effect::Done => Err(problem),
            reply => Ok(reply
                .ok()
                .and_then(|it| it.headers.get(crate::service::documents::http::INDEX)?.to_str().ok()?.parse().ok())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::documents::DOCUMENT_BYTES_MAX;

    #[test]
    fn a_batch_holds_any_document_and_a_large_document_stays_alone() {
        let largest = "x".repeat(DOCUMENT_BYTES_MAX);
        let mut batch = ImportBatch::new(500);
        assert!(batch.has_room(&largest));
        batch.add("insert", "people", "document", &largest);
        assert!(!batch.has_room("{}"));
        let (half, mut batch) = ("x".repeat(BATCH_BYTES_MAX / 2), ImportBatch::new(500));
        batch.add("insert", "people", "document", &half);
        assert!(!batch.has_room(&half) && batch.has_room("{}"));
        let mut few = ImportBatch::new(1);
        few.add("delete", "people", "id", "\"ada\"");
        assert!(!few.has_room("{}"));
    }
}
