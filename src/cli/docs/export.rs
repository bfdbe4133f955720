//! Exports documents as NDJSON, or as CSV for spreadsheets.

use super::export_table::TableExport;
use super::format::Format;
use super::pages::Pages;
use super::read::paths;
use super::read_json;
use super::target::{StoreArgs, StoreTarget};
use super::transfer::{LineOutput, progress};
use crate::cli::CliError;
use crate::cli::terminal::Terminal;
use crate::service::documents::http::Problem;
use crate::service::documents::query::{self, lean::LeanValue, path::split_list};
use serde_json::json;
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
        let page = target.well(page.map_err(|problem| {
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
