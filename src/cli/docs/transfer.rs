//! The progress bar and the output file of long commands.

use crate::cli::CliError;
use crate::cli::output_file::{OutputFile, unwritten};
use crate::cli::progress::styled_bar;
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
        writeln!(self.file, "{text}").map_err(|error| unwritten(&self.path, &error))
    }

    /// Returns whether a write may wait for a reader.
    pub(super) fn is_stream(&self) -> bool {
        self.file.is_stream()
    }

    /// Returns a place for lines that this output gets later.
    pub(super) fn hold(&self) -> Result<HeldLines, CliError> {
        self.file.scratch().map(|file| HeldLines(BufWriter::new(file))).map_err(not_held)
    }

    pub(super) fn finish(self) -> Result<(), CliError> {
        self.file.finish().map_err(|error| unwritten(&self.path, &error))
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
