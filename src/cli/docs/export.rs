//! Exports documents as NDJSON, or as CSV for spreadsheets.

use super::read::paths;
use super::read_json;
use super::target::{StoreArgs, StoreTarget};
use super::transfer::{LineOutput, document_text, progress};
use super::write::of;
use crate::cli::CliError;
use crate::cli::escape::for_spreadsheet;
use crate::cli::terminal::Terminal;
use crate::http::Problem;
use crate::http::client::HttpClientRequest;
use crate::service::documents::query::ID;
use crate::service::documents::query::text::{is_object, members};
use crate::service::documents::query::{self, lean::LeanValue};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The most columns that a spreadsheet shows.
pub(super) const COLUMNS_MAX: usize = 16_384;

/// Endings of formats that an export does not write.
const OTHER_ENDINGS: [&str; 10] = ["xlsx", "xls", "ods", "parquet", "bson", "gz", "zip", "xz", "zst", "bz2"];

/// Export documents as NDJSON, one per line, or as CSV
#[derive(clap::Args)]
#[command(after_help = "\
All lines come from one consistent state, however long the export takes. The file appears only when it is complete.
One node holds that state: if it stops while others write, run the export again.

CSV has a column for each field, such as address.city. A list is JSON text. A text that a spreadsheet would take for a
formula gets an apostrophe. Only NDJSON keeps all types.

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

pub(super) fn export(args: &ExportArgs, terminal: &Terminal) -> Result<(), CliError> {
    let filter = read_json("the filter", &args.filter)?;
    let mut target = args.at.open_to_read(terminal)?;
    let path = args.file.as_deref().unwrap_or(Path::new("-"));
    let ending = path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    if args.format.is_none() && OTHER_ENDINGS.contains(&ending.as_str()) {
        let advice = "end the name in .csv or .ndjson; to compress, use a pipe";
        return Err(CliError::usage(format!("an export is no .{ending} file (nothing was done): {advice}")));
    }
    let mut out = LineOutput::create(path)?;
    // An export may scan the whole collection.
    let query = json!({ "filter": filter, "projection": args.fields, "limit": 1000, "max_examined": u64::MAX });
    let mut unseen = UnseenFields::of(args.fields.as_deref());
    let (count, at) = match args.format.or(Format::of_ending(path)).unwrap_or(Format::Json) {
        Format::Json => read_all(args, &mut target, query, |document| {
            unseen.see(document);
            out.line(document)
        })?,
        format => {
            // The header needs the fields of all documents.
            let (mut held, mut names) = (out.hold()?, BTreeSet::new());
            let read = read_all(args, &mut target, query, |document| {
                unseen.see(document);
                for_each_cell("", document.as_bytes(), &mut |name, _| _ = names.insert(name));
                if names.len() > COLUMNS_MAX {
                    let why = format!("the documents have more than {COLUMNS_MAX} different fields");
                    return Err(CliError::failed(format!("{why}: choose some with --fields, or export JSON")));
                }
                held.add(document)
            })?;
            let delimiter = if format == Format::Tsv { "\t" } else { "," };
            write_table(in_order(names, args.fields.as_deref()), delimiter, held.read()?, &mut out)?;
            read
        }
    };
    out.finish()?;
    for field in unseen.0.iter().filter(|_| count > 0) {
        terminal.note(&format!("no exported document has the field '{field}' of --fields: check its spelling"));
    }
    if args.file.is_some() {
        let text = format!("{count} documents exported, the state at index {at}");
        terminal.report(args.at.json, &json!({ "exported": count, "at": at }), &text);
    }
    Ok(())
}

/// The fields of `--fields` that no document has had so far.
struct UnseenFields(Vec<query::Path>);

impl UnseenFields {
    fn of(fields: Option<&str>) -> Self {
        let included = fields.unwrap_or_default().split(',').map(str::trim).filter(|name| !name.starts_with('-'));
        UnseenFields(included.filter_map(|name| name.trim_start_matches('+').parse().ok()).collect())
    }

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
    mut query: serde_json::Value,
    mut each: impl FnMut(&str) -> Result<(), CliError>,
) -> Result<(u64, u64), CliError> {
    let bar = progress(None, "export", args.at.json || args.file.as_ref().is_none_or(|path| path.as_os_str() == "-"));
    loop {
        let request = HttpClientRequest::new("POST", of(&args.collection, "/find")).json(&query).idempotent();
        let request = request.header(crate::http::HOLD, "yes");
        let page = target.client.call(request).and_then(|reply| reply.page("documents"));
        let page = target.well(page.map_err(|problem| {
            match &*problem.code {
                "cursor_expired" => Problem {
                    message: "the node that held the state of this export has stopped, and the others have only newer \
                          states; the export is not complete"
                        .into(),
                    hint: "run it again".into(),
                    ..problem
                },
                _ => problem,
            }
        }))?;
        for found in page["documents"].as_array().into_iter().flatten() {
            each(document_text(found))?;
            bar.inc(1);
        }
        if page["cursor"].is_null() {
            return Ok((bar.position(), page["at"].as_u64().unwrap_or(0)));
        }
        query["cursor"] = page["cursor"].clone();
    }
}

/// Calls `visit` with the path and the JSON text of each value of `object` that has no fields of its own.
fn for_each_cell<'t>(prefix: &str, object: &'t [u8], visit: &mut impl FnMut(String, &'t [u8])) {
    for (name, value) in members(object) {
        let path = format!("{prefix}{}", name.replace('\\', r"\\").replace('.', r"\."));
        match is_object(value) && value != b"{}" {
            true => for_each_cell(&(path + "."), value, visit),
            false => visit(path, value),
        }
    }
}

/// Orders the columns: the id, then as in `--fields`, then by name.
fn in_order(names: BTreeSet<String>, fields: Option<&str>) -> Vec<String> {
    let wanted: Vec<&str> = [ID].into_iter().chain(fields.unwrap_or_default().split(',').map(str::trim)).collect();
    let is_in =
        |name: &str, path: &str| name.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    let mut names = Vec::from_iter(names);
    names.sort_by_cached_key(|name| wanted.iter().position(|path| is_in(name, path)).unwrap_or(usize::MAX));
    names
}

fn write_table(
    names: Vec<String>,
    delimiter: &str,
    documents: impl Iterator<Item = Result<String, CliError>>,
    out: &mut LineOutput,
) -> Result<(), CliError> {
    let header: Vec<String> = names.iter().map(|name| for_spreadsheet(name)).collect();
    // Without the byte order mark, Excel misreads all text outside of ASCII.
    out.line(&format!("\u{feff}{}", header.join(delimiter)))?;
    let places: BTreeMap<String, usize> = names.into_iter().zip(0..).collect();
    for document in documents {
        let (document, mut row) = (document?, vec![String::new(); places.len()]);
        for_each_cell("", document.as_bytes(), &mut |name, value| row[places[&name]] = cell(value));
        out.line(&row.join(delimiter))?;
    }
    Ok(())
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
