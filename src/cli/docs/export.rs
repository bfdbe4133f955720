//! Exports documents as NDJSON, or as CSV for spreadsheets.
//!
//! CSV has no types. So the export reads its own table back with the parser of `docs import`, and names each column
//! that an import would change.

use super::differences::{for_each_difference, has_fields, shortened};
use super::import::{read_plainly, steps};
use super::read::paths;
use super::read_json;
use super::target::{Pages, StoreArgs, StoreTarget};
use super::transfer::{COLUMNS_MAX, Format, HeldLines, LineOutput, progress};
use crate::base::words::counted;
use crate::cli::CliError;
use crate::cli::escape::for_spreadsheet;
use crate::cli::terminal::Terminal;
use crate::service::documents::Document;
use crate::service::documents::http::Problem;
use crate::service::documents::query::lean::LeanValue;
use crate::service::documents::query::path::split_list;
use crate::service::documents::query::text::members;
use crate::service::documents::query::{self, ID};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Endings of formats that an export does not write.
const OTHER_ENDINGS: [&str; 10] = ["xlsx", "xls", "ods", "parquet", "bson", "gz", "zip", "xz", "zst", "bz2"];

/// Export documents as NDJSON, one per line, or as CSV
#[derive(clap::Args)]
#[command(after_help = "\
All lines come from one consistent state, however long the export takes. The file appears only when it is complete.
One node holds that state: if it stops while others write, run the export again.

CSV has a column for each field, such as address.city. A list is JSON text. A text that a spreadsheet would take for a
formula gets an apostrophe. Only NDJSON keeps all types: a note names each column that an import would change.

Examples:
  nodewright docs export people people.ndjson --dir store
  nodewright docs export people people.csv --fields name,address.city --dir store
  nodewright docs export people --where '{\"born\":{\"$lt\":1900}}' --at 127.0.0.1:8080 | gzip > old.ndjson.gz")]
pub(super) struct ExportArgs {
    /// Collection to export
    collection: String,
    /// Output file; default, or '-': standard output
    file: Option<PathBuf>,
    /// Only export documents that match this filter
    #[arg(long = "where", value_name = "FILTER", default_value = "{}")]
    filter: String,
    /// Fields to export, or fields to omit if each has the prefix '-'
    #[arg(long, value_name = "PATHS", allow_hyphen_values = true, value_parser = paths)]
    fields: Option<String>,
    /// Format of the output; default: by the file's ending, else json
    #[arg(long)]
    format: Option<Format>,
    #[command(flatten)]
    at: StoreArgs,
}

pub(super) fn export(args: &ExportArgs, terminal: &Terminal) -> Result<(), CliError> {
    let filter = read_json("the filter", &args.filter, terminal)?;
    let mut target = args.at.open_to_read(terminal)?;
    let path = args.file.as_deref().unwrap_or(Path::new("-"));
    let ending = path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    if args.format.is_none() && OTHER_ENDINGS.contains(&ending.as_str()) {
        let advice = "end the name in .csv or .ndjson; to compress, use a pipe";
        return Err(CliError::usage(format!("an export is no .{ending} file (nothing was done): {advice}")));
    }
    let mut out = LineOutput::create(path)?;
    let (pages, included) =
        (Pages::new(&args.collection, &filter, args.fields.as_deref()).held(), included(args.fields.as_deref()));
    let (mut unseen, mut notes) = (UnseenFields(included.clone()), Vec::new());
    let (count, at) = match args.format.or(Format::of_ending(path)).unwrap_or(Format::Json) {
        Format::Json => read_all(args, &mut target, pages, |document| {
            unseen.see(document);
            out.line(document)
        })?,
        format => {
            let mut table = TableExport::new(&out, format)?;
            let read = read_all(args, &mut target, pages, |document| {
                unseen.see(document);
                table.add(document)
            })?;
            notes = table.write(&included, &mut out)?;
            read
        }
    };
    out.finish()?;
    notes.iter().for_each(|note| terminal.note(note));
    for field in unseen.0.iter().filter(|_| count > 0) {
        terminal.note(&format!("no exported document has the field '{field}' of --fields: check its spelling"));
    }
    if args.file.is_some() {
        let text = format!("{count} documents exported, the state at index {at}");
        terminal.report(args.at.json, &json!({ "exported": count, "at": at, "notes": notes }), &text);
    }
    Ok(())
}

/// Returns the paths that `--fields` includes.
fn included(fields: Option<&str>) -> Vec<query::Path> {
    let names = split_list(fields.unwrap_or_default()).filter(|name| !name.trim().starts_with('-'));
    names.filter_map(|name| name.trim().trim_start_matches('+').parse().ok()).collect()
}

/// The fields of `--fields` that no document has had so far.
struct UnseenFields(Vec<query::Path>);

impl UnseenFields {
    fn see(&mut self, document: &str) {
        if !self.0.is_empty() {
            let document = LeanValue::parse(document.as_bytes());
            self.0.retain(|path| !path.exists(document.root()));
        }
    }
}

/// Passes the text of each document to `each`. Returns the number of documents, and the index of their state.
fn read_all(
    args: &ExportArgs,
    target: &mut StoreTarget<'_>,
    mut pages: Pages,
    mut each: impl FnMut(&str) -> Result<(), CliError>,
) -> Result<(u64, u64), CliError> {
    let bar = progress(None, "export", args.at.json || args.file.as_ref().is_none_or(|path| path.as_os_str() == "-"));
    loop {
        let page = pages.next(&mut target.client);
        let page = target.or_fail(page.map_err(|problem| {
            match &*problem.code {
                "cursor_expired" => Problem {
                    message:
                        "the state of this export is gone, because its node has stopped or holds too many others; \
                          the export is not complete"
                            .into(),
                    hint: "run it again".into(),
                    ..problem
                },
                _ => problem,
            }
        }))?;
        let Some(page) = page else { return Ok((bar.position(), pages.at())) };
        for (_, document) in page {
            each(&document)?;
            bar.inc(1);
        }
    }
}

/// The path of a field, as the names from the top of the document down to its value.
type Field = Vec<String>;

/// An export as a table. The documents are buffered in a temporary file, because the header needs the fields of all.
struct TableExport {
    documents: HeldLines,
    fields: BTreeSet<Field>,
    format: Format,
}

impl TableExport {
    fn new(out: &LineOutput, format: Format) -> Result<Self, CliError> {
        Ok(TableExport { documents: out.hold()?, fields: BTreeSet::new(), format })
    }

    fn add(&mut self, document: &str) -> Result<(), CliError> {
        for_each_cell(&mut Vec::new(), document.as_bytes(), &mut |field, _| {
            if self.fields.len() <= COLUMNS_MAX && !self.fields.contains(field) {
                self.fields.insert(field.into());
            }
        });
        if self.fields.len() > COLUMNS_MAX {
            let why = format!("the documents have more than {COLUMNS_MAX} different fields");
            return Err(CliError::failed(format!("{why}: choose some with --fields, or export JSON")));
        }
        self.documents.add(document)
    }

    /// Writes the columns: the id, then those of `first`, then by name. Returns a note for each that an import changes.
    fn write(mut self, first: &[query::Path], out: &mut LineOutput) -> Result<Vec<String>, CliError> {
        let delimiter = if self.format == Format::Tsv { "\t" } else { "," };
        let mut columns = Vec::from_iter(&self.fields);
        columns.sort_by_cached_key(|field| {
            let is_in =
                |path: &query::Path| path.names().eq(field.iter().take(path.names().count()).map(String::as_str));
            (field[0] != ID, first.iter().position(is_in).unwrap_or(usize::MAX), field.join("."))
        });
        let header = Vec::from_iter(columns.iter().map(|field| for_spreadsheet(&self.name(field)))).join(delimiter);
        // Without the byte order mark, Excel misreads all text outside of ASCII.
        out.line(&format!("\u{feff}{header}"))?;
        let mut rows = out.hold()?;
        rows.add(&header)?;
        let places: BTreeMap<&[String], usize> = columns.into_iter().map(Vec::as_slice).zip(0..).collect();
        for document in self.documents.read()? {
            let mut row = vec![String::new(); places.len()];
            for_each_cell(&mut Vec::new(), document?.as_bytes(), &mut |field, value| row[places[field]] = cell(value));
            let row = row.join(delimiter);
            out.line(&row)?;
            rows.add(&row)?;
        }
        if self.fields.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self
            .changes(&mut rows)
            .unwrap_or_else(|why| vec![format!("an import without options refuses this table: {why}")]))
    }

    /// Returns the name of a column. It has backslashes only where an import needs them.
    fn name(&self, field: &[String]) -> String {
        match field {
            [name]
                if steps(name) == field
                    && !(name.contains('.')
                        && self.fields.contains(&Field::from_iter(name.split('.').map(String::from)))) =>
            {
                name.clone()
            }
            _ => escaped(field),
        }
    }

    fn changes(&mut self, rows: &mut HeldLines) -> Result<Vec<String>, String> {
        let message = |error: CliError| error.message;
        let open = || rows.text().map_err(message);
        let (mut imported, mut notes) = (read_plainly(open, self.format)?, BTreeMap::new());
        let mut blank_rows = 0;
        for document in self.documents.read().map_err(message)? {
            let document = document.map_err(message)?;
            // An import skips blank rows.
            let copy = if is_blank(document.as_bytes()) { None } else { imported.next().transpose()? };
            blank_rows += u64::from(copy.is_none());
            for_each_difference(
                document.as_bytes(),
                copy.as_ref().map_or(&[][..], Document::as_bytes),
                &mut |path, old, new| {
                    notes
                        .entry(Field::from_iter(path.names().map(String::from)))
                        .or_insert_with_key(|field| self.note(field, old, new));
                },
            );
        }
        let skipped = format!("an import skips {}: export the column '{ID}', too", counted(blank_rows, "blank row"));
        Ok(notes.into_values().chain((blank_rows > 0).then_some(skipped)).collect())
    }

    fn note(&self, field: &[String], old: &[u8], new: Option<&[u8]>) -> String {
        let (name, before) = (self.name(field), shortened(old, 60));
        let change = match new {
            Some(new) => format!("{before} becomes {}", shortened(new, 60)),
            None if is_blank(old) => format!("{before} gives no field"),
            None => format!("{before} moves to another field"),
        };
        let advice = match (old, new) {
            ([b'"', ..], Some([first, ..])) if *first != b'"' => "give it the type text with --types, or export JSON",
            ([b'[', ..], Some([b'"', ..])) => "give it the type json with --types, or export JSON",
            _ => "JSON keeps it",
        };
        format!("an import changes column '{name}': {change}; {advice}")
    }
}

fn escaped(field: &[String]) -> String {
    query::Path::of_names(field).to_string()
}

/// Calls `visit` with the names and the JSON text of each value of `object` that has no fields of its own.
fn for_each_cell(names: &mut Field, object: &[u8], visit: &mut impl FnMut(&[String], &[u8])) {
    for (name, value) in members(object) {
        names.push(name.into_owned());
        if has_fields(value) {
            for_each_cell(names, value, visit)
        } else {
            visit(names, value)
        }
        names.pop();
    }
}

/// Returns whether all cells of a value are blank.
fn is_blank(value: &[u8]) -> bool {
    if has_fields(value) {
        return members(value).all(|(_, inner)| is_blank(inner));
    }
    let cell = cell(value);
    cell.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(&cell).trim().is_empty()
}

fn cell(value: &[u8]) -> String {
    match value {
        b"null" | b"{}" => String::new(),
        [b'"', ..] => for_spreadsheet(&serde_json::from_slice::<String>(value).unwrap_or_default()),
        [b'[' | b'{', ..] => for_spreadsheet(&String::from_utf8_lossy(value)),
        // A negative number is no formula.
        _ => String::from_utf8_lossy(value).into_owned(),
    }
}
