//! Writes documents as a table. A table has no types, so the import's own reader then shows what would come back changed.

use super::differences::{for_each_difference, has_fields, shortened};
use super::format::{COLUMNS_MAX, Format};
use super::import::{read_plainly, steps};
use super::transfer::{HeldLines, LineOutput};
use crate::base::words::counted;
use crate::cli::CliError;
use crate::cli::escape::for_spreadsheet;
use crate::service::documents::Document;
use crate::service::documents::query::text::members;
use crate::service::documents::query::{ID, Path};
use std::collections::{BTreeMap, BTreeSet};

/// The names that lead to a value.
type Field = Vec<String>;

/// Documents that wait, because the header needs the fields of all.
pub(super) struct TableExport {
    documents: HeldLines,
    fields: BTreeSet<Field>,
    format: Format,
}

impl TableExport {
    pub(super) fn new(out: &LineOutput, format: Format) -> Result<Self, CliError> {
        Ok(TableExport { documents: out.hold()?, fields: BTreeSet::new(), format })
    }

    pub(super) fn add(&mut self, document: &str) -> Result<(), CliError> {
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
    pub(super) fn write(mut self, first: &[Path], out: &mut LineOutput) -> Result<Vec<String>, CliError> {
        let delimiter = if self.format == Format::Tsv { "\t" } else { "," };
        let mut columns = Vec::from_iter(&self.fields);
        columns.sort_by_cached_key(|field| {
            let is_in = |path: &Path| path.names().eq(field.iter().take(path.names().count()).map(String::as_str));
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
    Path::of_names(field).to_string()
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
