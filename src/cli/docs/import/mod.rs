//! Imports documents from a JSON file, also from the files of `mongoexport`, or from a table.
//!
//! The whole input is checked before the first write, unless it is JSON from a pipe. The documents then go to the store in atomic
//! batches, each with an idempotency key. If a batch fails, the error says from which position, and with which key, to continue.
//!
//! | file | contents |
//! |---|---|
//! | `reader` `extended_json` | reads JSON documents one at a time; converts MongoDB's types |
//! | `table` | reads CSV and TSV |
//! | `digits` | whether a number loses digits as a double |
//! | `replacements` `stored_types` | for the report: what `--upsert` replaces; columns whose type differs from the stored one |

mod digits;
mod extended_json;
mod reader;
mod replacements;
mod stored_types;
mod table;

pub(super) use extended_json::Conversions;
#[cfg(feature = "lab")]
pub use table::read_for_fuzzing;
pub(super) use table::read_plainly;

use super::differences::shortened;
use super::idempotency::KeyUntil;
use super::target::{StoreArgs, StoreTarget, ensure_collection};
use super::transfer::{Format, ImportBatch, progress};
use super::write_many::{EXAMPLE_BYTES, EXAMPLES_MAX, UNCHECKED};
use super::{key, status_after_part, status_of};
use crate::base::error::Effect;
use crate::base::text::Decoder;
use crate::cli::input_file::InputFile;
use crate::cli::serving::stop_requests;
use crate::cli::terminal::Terminal;
use crate::cli::{CliError, INTERRUPTED};
use crate::protocol::replicated_log::{IdempotencyKey, NumberedKeys};
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{HttpClient, new_key};
use crate::service::documents::{check_name, next_batch_key};
use encoding_rs::{Encoding, UTF_8};
use indicatif::ProgressBar;
use reader::{DocumentReader, Position, ReadDocument};
use replacements::{Pending, Replacements, SeenIds};
use serde_json::{Value, json};
use std::io::{self, Read};
use std::path::PathBuf;
use table::{Table, TableArgs, TableReader};

/// Number of bytes at the start of a file that may decide its format.
const HEAD_BYTES: usize = 4096;
/// The magic numbers of binary files that people mistake for text, each with what to do instead.
const BINARY_FORMATS: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "this is a workbook (xlsx, ods) or a ZIP archive: save it as CSV, or unpack it"),
    (b"\xd0\xcf\x11\xe0", "this is a workbook (xls): save it as CSV"),
    (b"\x1f\x8b", "this is compressed: pipe it through zcat"),
    (b"\x28\xb5\x2f\xfd", "this is compressed: pipe it through zstdcat"),
    (b"\xfd7zXZ", "this is compressed: pipe it through xzcat"),
];

/// Import documents from NDJSON, a JSON array, a file of mongoexport, CSV or TSV
#[derive(clap::Args)]
#[command(after_help = "\
The whole input is checked first; only JSON from a pipe is imported as it arrives. Documents are sent in batches, and each
batch takes effect as a whole or not at all. If a batch fails after earlier ones, the exit status is 3, and the message
says how to continue (--from).

MongoDB's types, such as {\"$oid\":..} and {\"$date\":..}, become strings and numbers. Every _id becomes a string.
A value without an exact form in JSON stays an object. The command reports both cases.

In a table, the command finds the delimiter, the header and the type of each column, and reports them. A column stays text
if a value would lose digits, as 01234 would, or is ambiguous, as 1.234 or 01/02/2024 are; --types converts it.
--dry-run prints the report and changes nothing. In lists, \\, is a comma inside a value.

Examples:
  nodewright docs import people people.ndjson --create --dir store
  nodewright docs import people people.csv --id mail --types zip=text,born=date-dmy --create --dir store
  nodewright docs import people people.csv --id mail --upsert --dry-run --dir store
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
    /// Replace existing documents instead of failing; the report names the fields that they lose
    #[arg(long)]
    upsert: bool,
    /// Field or column whose value also becomes the _id; default: _id, else new ids
    #[arg(long, value_name = "FIELD")]
    id: Option<String>,
    /// Change nothing: check the whole input, and show the report and the first documents
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Idempotency key, as the message after an unknown outcome names it; the keys of later batches follow from it
    #[arg(long, value_name = "KEY", value_parser = key, conflicts_with = "dry_run")]
    key: Option<IdempotencyKey>,
    /// Refuse the import if the key may have ended; the same message names this time
    #[arg(long, value_name = "TIME", value_parser = KeyUntil::parse, requires = "key")]
    key_until: Option<KeyUntil>,
    /// Maximum number of documents per batch
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    batch: u16,
    /// Begin at this position, counted from 1
    #[arg(long, value_name = "LINE[:COLUMN]", default_value = "1")]
    from: Position,
    /// Store the documents exactly as they are, without converting MongoDB's types, ids or cells
    #[arg(long)]
    no_convert: bool,
    /// Format of the input; default: by its start and the file's ending
    #[arg(long)]
    format: Option<Format>,
    /// Encoding of an input that is not Unicode, such as windows-1252 or shift_jis
    #[arg(long, value_name = "NAME", value_parser = encoding_named)]
    encoding: Option<&'static Encoding>,
    #[command(flatten)]
    at: StoreArgs,
    #[command(flatten)]
    table: TableArgs,
}

fn encoding_named(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("known are the names of the web, such as windows-1252, windows-1250, macintosh, shift_jis and gbk")
}

/// Returns `input` as UTF-8. `named` is the value of `--encoding`; a byte order mark overrides it.
fn decoded<R: Read>(input: R, named: Option<&'static Encoding>) -> Decoder<R> {
    let advice = match named {
        Some(_) => "correct --encoding",
        None => {
            "save the file as UTF-8 (in Excel, \"CSV UTF-8\"), or name its encoding. Excel writes --encoding windows-1252 in \
             Western Europe and America, windows-1250 in Central Europe, and windows-1251 for Cyrillic"
        }
    };
    Decoder::with_encoding(input, named.unwrap_or(UTF_8), advice)
}

pub(super) fn import(args: &ImportArgs, terminal: &Terminal) -> Result<(), CliError> {
    let input = InputFile::open(&args.file)?;
    // Ctrl-C waits for the running batch. Otherwise, nobody would know where to continue.
    let stops = stop_requests(false)?;
    let bar = progress(input.length(), "import", args.at.json);
    let source = Source::open(input.until(&stops), args, &bar).map_err(|BadInput { why, at }| {
        let line = at.map(|at| format!("line {at}: ")).unwrap_or_default();
        let error = match stops.is_empty() {
            true => CliError::failed(format!("{}: {line}{why} (nothing was done)", args.file.display())),
            false => CliError::interrupted("interrupted (nothing was done)"),
        };
        if args.at.json {
            let mut report = json!({ "imported": 0, "from": args.from.to_json(), "why": error.message });
            if let Some(at) = at {
                (report["line"], report["column"]) = (at.line.into(), at.column.into());
            }
            terminal.json(&report);
        }
        error
    })?;
    let mut target = open(args, terminal)?;
    let import = Import {
        args,
        terminal,
        client: target.as_mut().map(|target| &mut target.client),
        key: args.key,
        key_until: args.key_until,
        keys: NumberedKeys::new(new_key() as u64),
        source,
        stops,
        bar,
        batch: ImportBatch::new(usize::from(args.batch)),
        pending: Vec::new(),
        done: 0,
        conversions: Conversions::default(),
        ids: (args.upsert || args.dry_run).then(SeenIds::default),
        replacements: Replacements::default(),
        type_notes: Vec::new(),
        examples: Vec::new(),
    };
    import.run()
}

/// Opens the store. Returns `None` for a dry run that would create the collection.
fn open<'t>(args: &ImportArgs, terminal: &'t Terminal) -> Result<Option<StoreTarget<'t>>, CliError> {
    if !args.dry_run {
        return if args.create { args.at.open_or_create(terminal) } else { args.at.open(terminal) }.map(Some);
    }
    check_name(&args.collection).map_err(CliError::failed)?;
    if args.create && !args.at.has_store() {
        return Ok(None);
    }
    let mut target = args.at.open_to_read(terminal)?;
    match target.client.count(&args.collection, &json!({})) {
        Err(problem) if args.create && problem.code == "no_collection" => Ok(None),
        count => target.or_fail(count).map(|_| Some(target)),
    }
}

/// Why the input is refused before the first batch.
struct BadInput {
    why: String,
    /// The start of the faulty document in JSON. The messages about tables name their lines themselves.
    at: Option<Position>,
}

impl From<String> for BadInput {
    fn from(why: String) -> Self {
        BadInput { why, at: None }
    }
}

/// The input, in its format.
enum Source {
    Json(DocumentReader<Box<dyn Read>>),
    Table(Box<TableReader<Box<dyn Read>>>),
}

impl Source {
    /// Finds the format, and checks the whole input unless it is a stream of JSON.
    fn open(mut input: InputFile, args: &ImportArgs, bar: &ProgressBar) -> Result<Self, BadInput> {
        let unreadable = |error: io::Error| error.to_string();
        let head = input.peek(HEAD_BYTES, |head| first_character(head).is_some()).map_err(unreadable)?;
        if let Some((_, why)) = BINARY_FORMATS.iter().find(|(magic, _)| head.starts_with(magic)) {
            return Err(String::from(*why).into());
        }
        let (named, first) = (Format::of_ending(&args.file), first_character(head));
        let is_json = match (args.format, first) {
            (Some(format), _) => format == Format::Json,
            // An input that is empty or starts with `{` is JSON whatever the file's ending, because earlier releases
            // wrote and read JSON under any name.
            (None, None | Some(b'{')) => true,
            (None, Some(first)) => named.map_or(first == b'[', |format| format == Format::Json),
        };
        // A bar with a length counts bytes. A bar without a length counts documents.
        let counted = |input: Box<dyn Read>| -> Box<dyn Read> {
            let input: Box<dyn Read> = if bar.length().is_some() { Box::new(bar.wrap_read(input)) } else { input };
            Box::new(decoded(input, args.encoding))
        };
        // An empty input has no documents in any format.
        if is_json && first.is_some() && args.table.is_used() {
            let advice = "leave them out, or add --format csv if the input is a table";
            return Err(format!("the options for tables have no effect on JSON: {advice}").into());
        } else if is_json {
            if input.length().is_some() {
                check_json(json_reader(decoded(&mut input, args.encoding), args), args.upsert)?;
                input.rewind().map_err(unreadable)?;
            }
            return Ok(Source::Json(json_reader(counted(Box::new(input)), args)));
        }
        let mut input = input.with_length().map_err(unreadable)?;
        let options = args.table.options(args.format, named, args.no_convert, args.id.clone());
        let start = table::sample(decoded(&mut input, args.encoding)).map_err(unreadable)?;
        let layout = table::Layout::find(&start, &options)?;
        // Any text parses as a table of one column, even an error message that came through a pipe. So accept one
        // column only if an option or the file's ending indicates a table.
        if layout.width() == 1 && args.format.or(named).is_none() && !args.table.is_used() && args.id.is_none() {
            let why = "the file must be JSON or a table; for a table with one column, add --format csv";
            return Err(String::from(why).into());
        }
        input.rewind().map_err(unreadable)?;
        let mut first_pass = (&mut input).take(u64::MAX);
        let table = Table::survey(decoded(&mut first_pass, args.encoding), layout, options)?;
        let left = u64::MAX - first_pass.limit();
        input.rewind().map_err(unreadable)?;
        let input = Box::new(SecondPass { input, left });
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

    /// Returns whether reading has failed because the input has no position `--from`.
    fn lacks_from(&self) -> bool {
        match self {
            Source::Json(reader) => reader.lacks_from,
            Source::Table(reader) => reader.lacks_from,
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

fn json_reader<R: Read>(input: R, args: &ImportArgs) -> DocumentReader<R> {
    DocumentReader::new(input, args.from, !args.no_convert, args.id.clone())
}

/// Reads all documents once, so that a mistake in the file is found before any document is stored.
fn check_json(mut reader: DocumentReader<impl Read>, may_repeat_ids: bool) -> Result<(), BadInput> {
    let mut ids = SeenIds::default();
    while let Some(read) = reader.next().map_err(|why| BadInput { why, at: Some(reader.position()) })? {
        let refused = |why| BadInput { why, at: Some(read.start) };
        if ids.add(&read).map_err(refused)? && !may_repeat_ids {
            let id = read.document.id().unwrap_or_default();
            let advice = "change one of them, or add --upsert to keep the last";
            return Err(refused(format!("an earlier document has the id '{id}', too: {advice}")));
        }
    }
    Ok(())
}

/// The second pass over a table. It fails at bytes that the first pass has not checked.
struct SecondPass {
    input: InputFile,
    left: u64,
}

impl Read for SecondPass {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        let grown = || io::Error::other("the table has grown since its check: wait for its writer, or import a copy");
        self.left = self.left.checked_sub(read as u64).ok_or_else(grown)?;
        Ok(read)
    }
}

/// Returns the first byte of an undecoded text that is neither whitespace nor part of a byte order mark.
fn first_character(head: &[u8]) -> Option<u8> {
    head.iter().copied().find(|byte| !byte.is_ascii_whitespace() && !b"\0\xef\xbb\xbf\xfe\xff".contains(byte))
}

/// An import in progress.
struct Import<'a> {
    args: &'a ImportArgs,
    terminal: &'a Terminal,
    /// `None` in a dry run that would create the collection.
    client: Option<&'a mut HttpClient>,
    /// The idempotency key of the next batch, if an earlier attempt may have imported that batch already.
    key: Option<IdempotencyKey>,
    key_until: Option<KeyUntil>,
    keys: NumberedKeys,
    source: Source,
    /// Holds a value after Ctrl-C.
    stops: flume::Receiver<()>,
    bar: ProgressBar,
    batch: ImportBatch,
    pending: Vec<Pending>,
    /// Number of documents imported so far.
    done: usize,
    /// Conversions in the documents imported so far.
    conversions: Conversions,
    /// The ids of the input so far. `None` for a plain import, in which the store itself refuses an existing id.
    ids: Option<SeenIds>,
    replacements: Replacements,
    /// The columns whose type differs from the collection's.
    type_notes: Vec<String>,
    /// The starts of the first documents of a dry run.
    examples: Vec<String>,
}

impl Import<'_> {
    fn run(mut self) -> Result<(), CliError> {
        self.create_collection()?;
        self.compare_types()?;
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
            let verb = if self.args.dry_run { "would be imported" } else { "imported" };
            self.terminal.line(&format!("{} documents {verb} into {}", self.done, self.args.collection));
            self.explain();
            if self.args.dry_run {
                self.examples.iter().for_each(|document| self.terminal.line(&format!("+ {document}")));
                self.terminal.line(UNCHECKED);
            }
        }
        Ok(())
    }

    fn create_collection(&mut self) -> Result<(), CliError> {
        let ImportArgs { create, dry_run, collection, from, .. } = self.args;
        let Some(client) = self.client.as_deref_mut().filter(|_| *create && !dry_run) else { return Ok(()) };
        ensure_collection(client, collection).map_err(|problem| {
            // Scripts read either `problem`, or the position and the key, so the JSON report has all of them.
            let status: u8 = status_of(&problem);
            self.stopped_by(*from, &problem.to_string(), status, Some(&problem))
        })
    }

    fn compare_types(&mut self) -> Result<(), CliError> {
        let (Some(table), Some(client)) = (self.source.table(), self.client.as_deref_mut()) else { return Ok(()) };
        match stored_types::compare(table, &self.args.collection, client, &mut self.type_notes) {
            Err(problem) if ["unreachable", "no_collection"].contains(&problem.code.as_str()) => {
                return Err(self.stopped(self.args.from, &problem.to_string(), status_of(&problem)));
            }
            // A collection may be too large for a scan.
            Err(problem) => {
                self.type_notes.push(format!("the types were not compared with the collection: {}", problem.message))
            }
            Ok(()) => {}
        }
        Ok(())
    }

    /// Prints how the input was understood.
    fn explain(&self) {
        let replaced = self.replacements.lines(self.done as u64).filter(|_| self.args.upsert);
        let of_table = self.source.table().into_iter().flat_map(Table::lines);
        replaced
            .chain(self.conversions.lines())
            .chain(of_table)
            .chain(self.type_notes.iter().cloned())
            .for_each(|line| self.terminal.line(&line));
    }

    fn add(&mut self, read: ReadDocument) -> Result<(), CliError> {
        let document = read.document.to_string();
        if !self.batch.has_room(&document) {
            self.send()?;
        }
        let is_repeated = self.ids.as_mut().map_or(Ok(false), |ids| ids.add(&read));
        let is_repeated = is_repeated.map_err(|why| self.stopped(read.start, &why, 1))?;
        if self.args.dry_run && self.examples.len() < EXAMPLES_MAX {
            self.examples.push(shortened(document.as_bytes(), EXAMPLE_BYTES));
        }
        let op = if self.args.upsert { "upsert" } else { "insert" };
        self.batch.add(op, &self.args.collection, "document", &document);
        self.pending.push(Pending { read, is_repeated });
        if self.pending.len() == usize::from(self.args.batch) { self.send() } else { Ok(()) }
    }

    /// Returns what the batch that starts at `first` would replace.
    fn look_up(&mut self, first: Position) -> Result<Replacements, CliError> {
        match Replacements::of(&self.pending, &self.args.collection, self.client.as_deref_mut()) {
            Ok((_, Some(at))) if !self.args.upsert => {
                let ReadDocument { start, document, .. } = &self.pending[at].read;
                let why = format!(
                    "the id '{}' exists already: --upsert replaces its document",
                    document.id().unwrap_or_default()
                );
                Err(self.stopped(*start, &why, 1))
            }
            Ok((replacements, _)) => Ok(replacements),
            Err(problem) => Err(self.stopped(first, &problem.to_string(), status_of(&problem))),
        }
    }

    fn write(&mut self, first: Position, replacements: &Replacements) -> Result<(), CliError> {
        self.key_until
            .map_or(Ok(()), |until| until.check(self.args.at.timeout))
            .map_err(|it| self.too_late(first, &it))?;
        let Some(client) = self.client.as_deref_mut().filter(|_| !self.args.dry_run) else {
            self.batch = ImportBatch::new(usize::from(self.args.batch));
            return Ok(());
        };
        let (given, until) = (self.key.take(), self.key_until.unwrap_or_else(KeyUntil::of_new_key));
        let key = given.or_else(|| self.keys.next_key()).unwrap_or_else(new_key);
        if given.is_some() {
            client.idempotency_key(key)
        } else {
            client.unused_key(key)
        }
        let Err(mut problem) = self.batch.send(client) else {
            (self.key, self.key_until) = (given.map(next_batch_key), None);
            return Ok(());
        };
        if problem.code == "key_reused" {
            self.key = Some(key);
            problem.hint = "an earlier run has sent another batch with this key, which may be imported: use its input \
                            and its --batch, or see `nodewright docs outcome KEY`"
                .into();
        } else if problem.state == Effect::NotDone {
            // The log remembers a refusal under its key, so a corrected batch needs a new key. After any other failure, an earlier
            // run may still have imported this batch, so the given key stays.
            self.key = given.filter(|_| problem.write.is_none() && !super::is_of_store(&problem));
        } else {
            (self.key, self.key_until) = (Some(key), Some(until));
            problem.hint = "the last batch may be imported too; with its key, it takes effect only once".into();
            // Name the dropped fields now. If the batch was imported, the next run finds its documents replaced
            // already, and cannot report them.
            problem.hint.extend(replacements.dropped().map(|fields| format!("; it drops {fields}")));
        }
        let start = problem.write.and_then(|write| self.pending.get(write)).map_or(first, |it| it.read.start);
        Err(self.stopped(start, &problem.to_string(), status_of(&problem)))
    }

    fn send(&mut self) -> Result<(), CliError> {
        let Some(first) = self.pending.first().map(|it| it.read.start) else { return Ok(()) };
        let replacements = if self.ids.is_some() { self.look_up(first)? } else { Replacements::default() };
        self.write(first, &replacements)?;
        self.done += self.pending.len();
        self.replacements.add(replacements);
        self.pending.drain(..).for_each(|it| self.conversions.add(it.read.conversions));
        match self.bar.length() {
            Some(_) => self.bar.set_message(format!("{} documents", self.done)),
            None => self.bar.set_position(self.done as u64),
        }
        Ok(())
    }

    /// Returns the result for `--json`. All documents before `next` are imported.
    fn report(&self, next: Position) -> Value {
        let Conversions { converted, kept, .. } = &self.conversions;
        let mut report = json!({ "imported": self.done, "from": next.to_json(), "converted": converted, "kept": kept });
        report["notes"] = self.conversions.notes().chain(self.type_notes.iter().cloned()).collect();
        self.replacements.report(self.done as u64, &mut report);
        if self.args.dry_run {
            (report["imported"], report["from"]) = (json!(0), self.args.from.to_json());
            (report["dry_run"], report["examples"]) = (json!(true), json!(self.examples));
        }
        if let Some(table) = self.source.table() {
            report["table"] = table.to_json();
        }
        report
    }

    /// Builds the error for a batch whose outcome is unknown, and whose key may have expired. No position is safe to continue from.
    fn too_late(&self, first: Position, problem: &Problem) -> CliError {
        self.bar.finish_and_clear();
        let last = self.pending.last().map_or(first, |it| it.read.start);
        if self.args.at.json {
            let in_doubt = [first, last].map(Position::to_json);
            self.terminal.json(&json!({ "imported": 0, "why": problem.to_string(), "in_doubt": in_doubt }));
            return CliError { status: 1, message: String::new() };
        }
        CliError::failed(format!(
            "{problem}\nthe documents from line {first} to line {last} are all imported, or none of them"
        ))
    }

    /// Builds the error for an import that stops `at` a document. The error reports the progress and how to continue.
    fn stopped(&self, at: Position, why: &str, status: u8) -> CliError {
        self.stopped_by(at, why, status, None)
    }

    fn stopped_by(&self, at: Position, why: &str, status: u8, problem: Option<&Problem>) -> CliError {
        self.bar.finish_and_clear();
        let (done, next) = (self.done, self.pending.first().map_or(at, |it| it.read.start));
        let status = if done == 0 || self.args.dry_run { status } else { status_after_part(status) };
        let key = self.key.map(|key| format!("{key:032x}"));
        let until = self.key.and(self.key_until).map(|until| until.to_string());
        if self.args.at.json {
            let mut report = self.report(next);
            report["line"] = at.line.into();
            report["column"] = at.column.into();
            report["why"] = why.into();
            if let Some(problem) = problem {
                report["problem"] = json!(problem);
            }
            (report["key"], report["key_until"]) = (key.clone().into(), until.clone().into());
            self.terminal.json(&report);
            // If the JSON report could not be printed, go on to the error message, which also says how to continue.
            if !self.terminal.has_failed() {
                return CliError { status, message: String::new() };
            }
        }
        self.explain();
        let progress = format!("{done} documents before line {next} are imported");
        let message = match key {
            _ if self.args.dry_run => format!("line {at}: {why}\ndry run: nothing was changed"),
            _ if self.source.lacks_from() => format!("line {at}: {why} (nothing was imported)"),
            Some(key) => {
                let until = until.map(|until| format!(" --key-until {until}")).unwrap_or_default();
                format!(
                    "line {at}: {why}\n{progress}; within 10 minutes, continue with --from {next} --key {key}{until}"
                )
            }
            None => format!("line {at}: {why}\n{progress}; continue with --from {next}"),
        };
        CliError { status, message }
    }
}

/// Splits a name such as `address.city`. `No.`, `PM2.5` and `approx. size` are no paths.
pub(super) fn steps(name: &str) -> Vec<String> {
    let steps = name
        .parse::<crate::service::documents::query::Path>()
        .map(|path| path.names().map(String::from).collect::<Vec<_>>())
        .unwrap_or_default();
    let is_name = |step: &String| step.trim() == step && !step.starts_with(|c: char| c.is_ascii_digit());
    // A backslash is plain text, unless it stands before a dot as in an export.
    let is_path = name.contains('.') && !steps.is_empty() && (steps.len() == 1 || steps.iter().all(is_name));
    if is_path { steps } else { vec![name.into()] }
}
