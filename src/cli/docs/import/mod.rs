//! Imports documents from a JSON file, also from the files of `mongoexport`, or from a table.

mod code_page;
mod extended_json;
mod reader;
mod table;

pub(super) use extended_json::Conversions;
#[cfg(feature = "lab")]
pub use table::read_for_fuzzing;

use super::batch::ImportBatch;
use super::export::Format;
use super::status_of;
use super::target::StoreArgs;
use super::transfer::progress;
use crate::cli::input_file::InputFile;
use crate::cli::serving::stop_requests;
use crate::cli::terminal::Terminal;
use crate::cli::{CliError, INTERRUPTED};
use crate::error::Effect;
use crate::http::Problem;
use crate::http::client::HttpClient;
use code_page::decoded;
use encoding_rs::Encoding;
use indicatif::ProgressBar;
use reader::{DocumentReader, Position, ReadDocument};
use serde_json::{Value, json};
use std::io::{self, Read};
use std::path::PathBuf;
use table::{Table, TableArgs, TableReader};

/// Number of bytes at the start of a file that may decide its format.
const HEAD_BYTES: usize = 4096;

/// Import documents from NDJSON, a JSON array, a file of mongoexport, CSV or TSV
#[derive(clap::Args)]
#[command(after_help = "\
Documents are sent in batches; each batch takes effect as a whole or not at all. If a document is refused, the batches
before it are imported. The message says how to continue (--from).

MongoDB's types, such as {\"$oid\":..} and {\"$date\":..}, become strings and numbers. Every _id becomes a string.
A value without an exact form in JSON stays an object. The command reports both cases.

A table is checked as a whole first. The command finds the delimiter, the header and the type of each column, and reports
them. A column stays text if a value would lose digits, as 01234 would, or is ambiguous, as 1.234 or 01/02/2024 are.

Examples:
  nodewright docs import people people.ndjson --create --dir store
  nodewright docs import people people.csv --id mail --types zip=text,born=date-dmy --create --dir store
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
    /// Format of the input; default: by its start and the file's ending
    #[arg(long)]
    format: Option<Format>,
    /// Encoding of an input that is not Unicode, such as windows-1252 or shift_jis
    #[arg(long, value_name = "NAME", value_parser = code_page::named)]
    encoding: Option<&'static Encoding>,
    #[command(flatten)]
    at: StoreArgs,
    #[command(flatten)]
    table: TableArgs,
}

pub(super) fn import(args: &ImportArgs, terminal: &Terminal) -> Result<(), CliError> {
    let input = InputFile::open(&args.file)?;
    // Ctrl-C waits for the running batch. Otherwise, nobody would know where to continue.
    let stops = stop_requests(false)?;
    let bar = progress(input.length(), "import", args.at.json);
    let source = Source::open(input.until(&stops), args, &bar).map_err(|why| match stops.is_empty() {
        true => CliError::failed(format!("{}: {why} (nothing was done)", args.file.display())),
        false => CliError::interrupted("interrupted (nothing was done)"),
    });
    let source = source.inspect_err(|error| {
        if args.at.json {
            terminal.json(&json!({ "imported": 0, "from": args.from.to_json(), "why": error.message }));
        }
    })?;
    let mut target = args.at.open_collection(&args.collection, args.create, terminal)?;
    let import = Import {
        args,
        terminal,
        client: &mut target.client,
        source,
        stops,
        bar,
        batch: ImportBatch::new(usize::from(args.batch)),
        pending: Vec::new(),
        done: 0,
        conversions: Conversions::default(),
    };
    import.run()
}

/// The input, in its format.
enum Source {
    Json(DocumentReader<Box<dyn Read>>),
    Table(Box<TableReader<Box<dyn Read>>>),
}

impl Source {
    fn open(mut input: InputFile, args: &ImportArgs, bar: &ProgressBar) -> Result<Self, String> {
        let unreadable = |error: io::Error| error.to_string();
        let head = input.peek(HEAD_BYTES, |head| first_character(head).is_some()).map_err(unreadable)?;
        code_page::check_is_text(head)?;
        let named = Format::of_ending(&args.file);
        let is_json = match (args.format, first_character(head)) {
            (Some(format), _) => format == Format::Json,
            _ if args.table.is_used() => false,
            // Earlier releases wrote and read JSON under any name.
            (None, None | Some(b'{')) => true,
            (None, Some(first)) => named.map_or(first == b'[', |format| format == Format::Json),
        };
        // A bar with a length counts bytes. A bar without a length counts documents.
        let counted = |input: InputFile| -> Box<dyn Read> {
            if bar.length().is_some() {
                decoded(bar.wrap_read(input), args.encoding)
            } else {
                decoded(input, args.encoding)
            }
        };
        if is_json && args.table.is_used() {
            return Err("the options for tables have no effect on JSON: leave them out".into());
        } else if is_json {
            return Ok(Source::Json(DocumentReader::new(counted(input), args.from, !args.no_convert)));
        }
        let mut input = input.with_length().map_err(unreadable)?;
        let options = args.table.options(args.format == Some(Format::Tsv), args.no_convert);
        let start = table::sample(decoded(&mut input, args.encoding)).map_err(unreadable)?;
        let layout = table::Layout::find(&start, &options)?;
        // Any text is a table of one column, also an error message that has come through a pipe.
        if layout.width() == 1 && args.format.or(named).is_none() && !args.table.is_used() {
            return Err("the file must be JSON or a table; for a table with one column, add --format csv".into());
        }
        input.rewind().map_err(unreadable)?;
        let table = Table::survey(decoded(&mut input, args.encoding), layout, options)?;
        input.rewind().map_err(unreadable)?;
        Ok(Source::Table(Box::new(TableReader::new(counted(input), table, args.from.line))))
    }

    fn next(&mut self) -> Result<Option<ReadDocument>, String> {
        match self {
            Source::Json(reader) => reader.next(),
            Source::Table(reader) => Ok(reader.next()?.map(|(line, document)| ReadDocument {
                start: Position { line, column: 1 },
                document,
                conversions: Conversions::default(),
            })),
        }
    }

    /// Returns the place of the first document that was not returned.
    fn position(&self) -> Position {
        match self {
            Source::Json(reader) => reader.position(),
            Source::Table(reader) => Position { line: reader.line(), column: 1 },
        }
    }

    fn table(&self) -> Option<&Table> {
        if let Source::Table(reader) = self { Some(reader.table()) } else { None }
    }
}

/// Returns the first byte of a text that is no whitespace, in any encoding of Unicode.
fn first_character(head: &[u8]) -> Option<u8> {
    head.iter().copied().find(|byte| !byte.is_ascii_whitespace() && !b"\0\xef\xbb\xbf\xfe\xff".contains(byte))
}

/// An import in progress.
struct Import<'a> {
    args: &'a ImportArgs,
    terminal: &'a Terminal,
    client: &'a mut HttpClient,
    source: Source,
    /// Holds a value after Ctrl-C.
    stops: flume::Receiver<()>,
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
    fn run(mut self) -> Result<(), CliError> {
        loop {
            match self.source.next() {
                // After Ctrl-C, the input fails at its next read.
                read if !self.stops.is_empty() => {
                    let at = read.ok().flatten().map_or(self.source.position(), |read| read.start);
                    return Err(self.stopped(at, "interrupted", INTERRUPTED));
                }
                Ok(Some(read)) => self.add(read)?,
                Ok(None) => break,
                Err(why) => return Err(self.stopped(self.source.position(), &why, 1)),
            }
        }
        self.send()?;
        self.bar.finish_and_clear();
        if self.args.at.json {
            self.terminal.json(&self.report(self.source.position()));
        } else {
            self.terminal.line(&format!("{} documents imported into {}", self.done, self.args.collection));
            self.explain();
        }
        Ok(())
    }

    /// Prints how the input was understood.
    fn explain(&self) {
        let of_table = self.source.table().into_iter().flat_map(Table::lines);
        self.conversions.lines().chain(of_table).for_each(|line| self.terminal.line(&line));
    }

    fn add(&mut self, ReadDocument { start, document, conversions }: ReadDocument) -> Result<(), CliError> {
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
                // The client's hint names a key, which an import does not take.
                why = Problem { hint: String::new(), ..problem.clone() }.to_string();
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
        let mut report = json!({ "imported": self.done, "from": next.to_json(), "converted": converted, "kept": kept });
        if let Some(table) = self.source.table() {
            report["table"] = table.to_json();
        }
        report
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
        self.explain();
        let message =
            format!("line {at}: {why}\n{done} documents before line {next} are imported; continue with --from {next}");
        CliError { status, message }
    }
}
