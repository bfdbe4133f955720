//! Imports documents from a JSON file, also from the files of `mongoexport`.

mod extended_json;
mod reader;

use super::batch::ImportBatch;
use super::status_of;
use super::target::StoreArgs;
use super::transfer::progress;
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::error::Effect;
use crate::http::client::HttpClient;
use crate::service::documents::Document;
use extended_json::Conversions;
use indicatif::ProgressBar;
use reader::{DocumentReader, Position};
use serde_json::{Map, Value, json};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Import documents from NDJSON, a JSON array, or a file of mongoexport
#[derive(clap::Args)]
#[command(after_help = "\
Documents are sent in batches; each batch takes effect as a whole or not at all. If a document is refused, the batches
before it are imported. The message says how to continue (--from).

MongoDB's types, such as {\"$oid\":..} and {\"$date\":..}, become strings and numbers. Every _id becomes a string.
A value without an exact form in JSON stays an object. The command reports both cases.

Examples:
  nodewright docs import people people.ndjson --create --dir store
  mongoexport -d test -c people | nodewright docs import people - --create --dir store
  zcat people.ndjson.gz | nodewright docs import people - --upsert --no-convert --at 127.0.0.1:8080")]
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
    /// Begin at this position, counted from 1
    #[arg(long, value_name = "LINE[:COLUMN]", default_value = "1")]
    from: Position,
    /// Store the documents exactly as they are, without converting MongoDB's types or ids
    #[arg(long)]
    no_convert: bool,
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
    // A bar with a length counts bytes. A bar without a length counts documents.
    let input = if length.is_some() { Box::new(bar.wrap_read(input)) } else { input };
    let import = Import {
        args,
        terminal,
        client: &mut target.client,
        bar,
        batch: ImportBatch::new(usize::from(args.batch)),
        pending: Vec::new(),
        done: 0,
        conversions: Conversions::default(),
    };
    import.run(DocumentReader::new(input, args.from))
}

/// An import in progress.
struct Import<'a> {
    args: &'a ImportArgs,
    terminal: &'a Terminal,
    client: &'a mut HttpClient,
    bar: ProgressBar,
    batch: ImportBatch,
    /// The start and the conversions of each document in the batch.
    pending: Vec<(Position, Conversions)>,
    /// Number of documents imported so far.
    done: usize,
    /// Conversions in the documents imported so far.
    conversions: Conversions,
}

impl Import<'_> {
    fn run(mut self, mut reader: DocumentReader<impl Read>) -> Result<(), CliError> {
        while let Some((start, fields)) = reader.next().map_err(|why| self.stopped(reader.position(), &why, 1))? {
            self.add(start, fields)?;
        }
        self.send()?;
        self.bar.finish_and_clear();
        if self.args.at.json {
            self.terminal.json(&self.report(reader.position()));
        } else {
            self.terminal.line(&format!("{} documents imported into {}", self.done, self.args.collection));
            self.conversions.lines().for_each(|line| self.terminal.line(&line));
        }
        Ok(())
    }

    fn add(&mut self, start: Position, mut fields: Map<String, Value>) -> Result<(), CliError> {
        let conversions = if self.args.no_convert { Conversions::default() } else { Conversions::apply(&mut fields) };
        // The server refuses an oversized request as a whole, and cannot name the document.
        let document = Document::new(&fields.into()).map_err(|error| self.stopped(start, &error.to_string(), 1))?;
        let document = document.to_string();
        if !self.batch.has_room(&document) {
            self.send()?;
        }
        let op = if self.args.upsert { "upsert" } else { "insert" };
        self.batch.add(op, &self.args.collection, "document", &document);
        self.pending.push((start, conversions));
        if self.pending.len() == usize::from(self.args.batch) { self.send() } else { Ok(()) }
    }

    fn send(&mut self) -> Result<(), CliError> {
        let Some(&(first, _)) = self.pending.first() else { return Ok(()) };
        self.done += self.batch.send(self.client).map_err(|problem| {
            let start = problem.write.and_then(|write| self.pending.get(write)).map_or(first, |(start, _)| *start);
            let mut why = problem.to_string();
            if problem.state == Effect::Unknown {
                why += "\nthe last batch may be imported too: add --upsert when you continue. \
                        Documents without _id may then exist twice";
            }
            self.stopped(start, &why, status_of(&problem))
        })?;
        self.pending.drain(..).for_each(|(_, conversions)| self.conversions.add(conversions));
        match self.bar.length() {
            Some(_) => self.bar.set_message(format!("{} documents", self.done)),
            None => self.bar.set_position(self.done as u64),
        }
        Ok(())
    }

    /// Returns the result for `--json`. All documents before `next` are imported.
    fn report(&self, next: Position) -> Value {
        let Conversions { converted, kept } = &self.conversions;
        json!({ "imported": self.done, "from": next.to_json(), "converted": converted, "kept": kept })
    }

    /// Builds the error for an import that stops `at` a document. The error reports the progress and how to continue.
    fn stopped(&self, at: Position, why: &str, status: u8) -> CliError {
        self.bar.finish_and_clear();
        let (done, next) = (self.done, self.pending.first().map_or(at, |(start, _)| *start));
        if self.args.at.json {
            let mut report = self.report(next);
            report["line"] = at.line.into();
            report["column"] = at.column.into();
            report["why"] = why.into();
            self.terminal.json(&report);
            return CliError { status, message: String::new() };
        }
        self.conversions.lines().for_each(|line| self.terminal.line(&line));
        let message =
            format!("line {at}: {why}\n{done} documents before line {next} are imported; continue with --from {next}");
        CliError { status, message }
    }
}

/// Opens the input. Returns its length in bytes too, unless the input is a pipe.
fn opened(path: &Path) -> Result<(Box<dyn Read>, Option<u64>), CliError> {
    if path.as_os_str() == "-" {
        return Ok((Box::new(std::io::stdin()), None));
    }
    let file = File::open(path).map_err(|error| CliError::usage(format!("{}: {error}", path.display())))?;
    let length = file.metadata().ok().filter(|it| it.is_file()).map(|it| it.len());
    Ok((Box::new(file), length))
}
