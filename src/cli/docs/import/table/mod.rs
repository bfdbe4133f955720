//! Reads CSV and TSV as spreadsheets save them.
//!
//! | step | reads | files |
//! |---|---|---|
//! | [`Layout::find`] | the first rows, for the delimiter and the header | `layout`, `rows` |
//! | [`Table::survey`] | all rows, for the type of each column and for mistakes | `column`, `cell` |
//! | [`TableReader`] | all rows again, as documents | |
//!
//! The types depend on the whole table. So an import that continues in a later line gets the same types.

mod cell;
mod column;
mod layout;
mod options;
mod rows;
#[cfg(test)]
mod tests;

use super::reader::NO_SUCH_POSITION;
use super::steps;
use crate::base::words::counted;
use crate::cli::docs::transfer::Format;
use crate::service::documents::query::{ID, Path};
use crate::service::documents::{Document, ID_BYTES_MAX};
use cell::start;
use column::{ColumnSurvey, ColumnType, GivenType, MarkHints};
use options::Options;
use rows::Rows;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::BuildHasher;
use std::io::Read;

pub(super) use layout::{Layout, sample};
pub(super) use options::TableArgs;

/// The most names whose spelling in queries the report shows.
const SPELLINGS_SHOWN: usize = 5;

/// A table that was read once, and has no mistakes.
pub(super) struct Table {
    layout: Layout,
    options: Options,
    columns: Vec<Column>,
    /// The position of the column for `--id`.
    id: Option<usize>,
    /// Warnings for the report, such as a column that stays text.
    notes: Vec<String>,
}

struct Column {
    name: String,
    /// The place of the value in a document: `address.city` is a field of `address`.
    steps: Vec<String>,
    kind: ColumnType,
    /// False for the padding to the right of a table.
    is_shown: bool,
    is_empty: bool,
}

impl Table {
    /// Reads all rows, and decides the types.
    pub(super) fn survey(input: impl Read, layout: Layout, options: Options) -> Result<Self, String> {
        let (names, mut rows) = (numbered(&layout.names), Rows::new(input, layout.dialect));
        if layout.has_header {
            rows.next()?;
        }
        let place = |name: &String| {
            let known = || format!("there is no column '{name}', only {}", names.join(", "));
            names.iter().position(|it| it == name).ok_or_else(known)
        };
        options.types.iter().try_for_each(|(name, _)| place(name).map(drop))?;
        let id = options.id.as_ref().map(place).transpose()?.filter(|at| names[*at] != ID);
        if let Some(name) = id.and_then(|id| names.iter().find(|name| **name != names[id] && steps(name)[0] == ID)) {
            return Err(format!("the table has a column '{name}': leave out --id, or rename that column"));
        }
        let given = |name: &String| options.types.iter().rfind(|it| it.0 == *name).map(|it| it.1);
        let mut surveys: Vec<_> = names
            .iter()
            .map(|name| {
                ColumnSurvey::new(if name == ID { Some(GivenType::Text) } else { given(name) }, options.is_verbatim)
            })
            .collect();

        let (mut short_rows, mut first_short, mut is_first) = (0, 0, layout.has_header);
        let (mut sum_line, mut joined_line, mut idless_line, mut header_line) = (None, None, None, None);
        let (mut narrowest, mut widest) = (usize::MAX, (0, 0));
        let id_column = id.or_else(|| names.iter().position(|name| name == ID));
        let (mut id_lines, mut like_missing) = (IdLines::default(), None);
        let named_width = layout.names.iter().rposition(|name| !name.is_empty()).map_or(0, |at| at + 1);
        while let Some((line, cells)) = rows.next()? {
            let is_below_header = std::mem::take(&mut is_first);
            if let Some(cell) = cells.iter().skip(names.len()).find(|cell| !cell.trim().is_empty()) {
                let advice = if cells.iter().any(|cell| cell.ends_with('\\')) {
                    r"add --escape '\' if a backslash protects a delimiter".into()
                } else if cells.iter().any(|cell| cell.starts_with('\'') && !cell.ends_with('\'')) {
                    "add --quote \"'\" if apostrophes enclose a cell".into()
                } else if is_below_header && options.header_line.is_none() && !cells.iter().any(cell::is_value) {
                    format!("add --header-line {line} if line {} is a title", layout.dialect.first_line)
                } else {
                    "name all columns with --columns and --header-line".into()
                };
                return Err(format!(
                    "line {line} has more cells than the {} of the header, such as '{}': {advice}, put a text with a \
                     delimiter in quotes, or correct --delimiter",
                    names.len(),
                    start(cell)
                ));
            }
            if let Some(at) = id_column.filter(|at| !cells.get(*at).is_some_and(|cell| options.is_filled(cell))) {
                if options.id.is_some() {
                    return Err(format!("line {line} has no value in '{}', the column of --id", names[at]));
                }
                idless_line.get_or_insert(line);
            }
            let is_name =
                |cell: &str| layout.names.iter().any(|name| name == cell.trim_start_matches('\u{feff}').trim());
            if layout.has_header && cells.len() == names.len() && cells.iter().all(is_name) {
                header_line.get_or_insert(line);
            }
            if like_missing.is_none() && !options.missing.is_empty() {
                like_missing =
                    cells.iter().find(|cell| options.is_like_missing(cell)).map(|cell| (start(cell).to_string(), line));
            }
            narrowest = narrowest.min(cells.len());
            if cells.len() > widest.0 {
                widest = (cells.len(), line);
            }
            if let Some(at) = id_column
                && let Some(cell) = cells.get(at).filter(|cell| options.is_filled(cell))
                && let Some(Value::String(id)) = text_type(&options).read(cell)
            {
                id_lines.add(&id, line, &names[at])?;
            }
            // A footer, such as the date of the export, has only one cell.
            let mut filled = cells.iter().filter(|cell| !cell.is_empty());
            if filled.next().is_some_and(is_sum_label) {
                sum_line = Some(line);
            } else if filled.next().is_some() || names.len() == 1 {
                sum_line = None;
            }
            if layout.dialect.special.quote.is_some()
                && may_be_several_rows(cells, layout.dialect.delimiter, names.len())
            {
                joined_line.get_or_insert(line);
            }
            if cells.len() < named_width {
                (short_rows, first_short) = (short_rows + 1, if short_rows == 0 { line } else { first_short });
            }
            surveys
                .iter_mut()
                .zip(cells)
                .filter(|(_, cell)| options.is_filled(cell))
                .for_each(|(it, cell)| it.add(cell, line));
        }

        let mut table = Table { layout, options, columns: Vec::new(), id, notes: Vec::new() };
        table.add_columns(names, &surveys)?;
        let seen = rows.seen();
        table.notes.extend(
            (seen.comments > 0).then(|| format!("skipped between the rows: {}", counted(seen.comments, "comment"))),
        );
        table.notes.extend(
            seen.changed_break
                .map(|line| format!(r"line breaks in cells become \n, first in line {line}; --no-convert keeps them")),
        );
        table.notes.extend(seen.lone_escape.map(|line| {
            format!(r"an escape before an ordinary character stays text, first in line {line}; \n is no line break")
        }));
        table.notes.extend(joined_line.map(|line| {
            format!("quotes join lines that look like rows, first in line {line}; --no-quotes keeps them apart")
        }));
        table.notes.extend(like_missing.map(|(cell, line)| {
            format!("'{cell}' in line {line} is a value, because --missing compares texts: add it there if it is none")
        }));
        table.notes.extend(idless_line.map(|line| format!("rows without '{ID}' get new ids, first in line {line}")));
        let id_type = table.options.types.iter().rfind(|it| it.0 == ID).filter(|it| !matches!(it.1, GivenType::Text));
        table.notes.extend(id_type.map(|_| format!("'{ID}' is always text, whatever --types says")));
        table.notes.extend(header_line.map(|line| format!("line {line} looks like a header; it is a document too")));
        if widest.0 > narrowest.max(table.columns.len()) {
            table.notes.push(format!("line {} has more cells than other rows: a value may need quotes", widest.1));
        }
        if short_rows > 0 {
            table.notes.push(format!("too few cells in {}, first in line {first_short}", counted(short_rows, "row")));
        }
        table
            .notes
            .extend(sum_line.map(|line| format!("the row in line {line} looks like a sum; it is a document too")));
        Ok(table)
    }

    fn add_columns(&mut self, names: Vec<String>, surveys: &[ColumnSurvey]) -> Result<(), String> {
        let filled = names.iter().zip(surveys).filter(|(_, survey)| !survey.is_empty());
        let all: BTreeSet<Vec<String>> = filled.map(|(name, _)| steps(name)).collect();
        let has_points: bool = surveys.iter().any(ColumnSurvey::has_points);
        let is_comma_usual = self.layout.dialect.delimiter == b';' && !has_points;
        let hints = MarkHints { given: self.options.decimal, is_comma_usual };
        let (mut fields, mut odd_names) = (BTreeSet::new(), Vec::new());
        for ((name, survey), written) in names.into_iter().zip(surveys).zip(&self.layout.names) {
            let (is_empty, is_shown) = (survey.is_empty(), !written.is_empty() || !survey.is_empty());
            if !written.is_empty() && name != *written {
                self.notes.push(format!("column '{name}' is numbered, because an earlier column is '{written}'"));
            } else if written.is_empty() && is_shown && self.layout.has_header {
                self.notes.push(format!(
                    "column '{name}' has no name in line {}, the header",
                    self.layout.dialect.first_line
                ));
            }
            let kind = survey.decide(&name, hints, &mut self.notes)?;
            let mut steps = steps(&name);
            // `size` cannot be a value and also the object around `size.unit`.
            if (1..steps.len()).any(|length| all.contains(&steps[..length])) {
                self.notes.push(format!(
                    "column '{name}' is a field with that very name, because the field around it has values"
                ));
                steps = vec![name.clone()];
            }
            let path = Path::of_names(&steps);
            if !is_empty && !fields.insert(path.clone()) {
                return Err(format!("the column '{name}' is the same field as an earlier one: rename it"));
            } else if path.to_string() != name || name.contains(',') {
                odd_names.push(format!("in queries, column '{name}' is {}", path.spelling()));
            }
            self.columns.push(Column { name, steps, kind, is_shown, is_empty });
        }
        let invisible =
            self.columns.iter().filter_map(|it| Some((&it.name, it.name.chars().find(|it| is_invisible(*it))?)));
        self.notes.extend(invisible.take(SPELLINGS_SHOWN).map(|(name, sign)| {
            format!("column '{name}' has the invisible sign U+{0:04X}; in JSON, write \\u{0:04x}", u32::from(sign))
        }));
        let others = odd_names.len().saturating_sub(SPELLINGS_SHOWN) as u64;
        self.notes.extend(odd_names.into_iter().take(SPELLINGS_SHOWN));
        self.notes.extend(
            (others > 0).then(|| format!("queries need such backslashes for {}", counted(others, "more column"))),
        );
        Ok(())
    }

    fn document(&self, cells: &csv::StringRecord) -> Result<Document, String> {
        let mut document = Value::Object(Map::new());
        let has_value = |(column, cell): &(&Column, &str)| {
            let keeps_blanks = column.kind == ColumnType::Verbatim && !column.is_empty && column.name != ID;
            self.options.is_filled(cell) || keeps_blanks && !cell.is_empty() && cell.trim().is_empty()
        };
        for (column, cell) in self.columns.iter().zip(cells).filter(has_value) {
            let place = column.steps.iter().try_fold(&mut document, |object, step| {
                (object.is_object() || object.is_null()).then(|| &mut object[step])
            });
            let place = place.filter(|place| place.is_null());
            let place = place.ok_or_else(|| format!("the column '{}' overlaps another: rename it", column.name))?;
            *place = column.kind.read(cell).ok_or("the file has changed during the import")?;
        }
        if let Some(id) = self.id.and_then(|at| text_type(&self.options).read(cells.get(at)?)) {
            document[ID] = id;
        }
        Document::new(&document).map_err(|error| error.to_string())
    }

    fn shown(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| column.is_shown)
    }

    /// Returns the name, the field and the `$type` of each column whose values have one type.
    pub(super) fn typed_fields(&self) -> impl Iterator<Item = (&str, Path, &'static str)> {
        let filled = self.columns.iter().filter(|column| !column.is_empty && column.name != ID);
        filled.filter_map(|it| Some((it.name.as_str(), Path::of_names(&it.steps), it.kind.stored_name()?)))
    }

    /// Returns the report for people.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let columns: Vec<String> =
            self.shown().map(|column| format!("{} ({})", column.name, column.kind.name())).collect();
        self.layout.notes.iter().cloned().chain([format!("columns: {}", columns.join(", "))]).chain(self.notes.clone())
    }

    pub(super) fn to_json(&self) -> Value {
        let Layout { dialect, has_header, .. } = &self.layout;
        let columns: Value =
            self.shown().map(|column| json!({ "name": column.name, "type": column.kind.name() })).collect();
        let (delimiter, header_line) = (char::from(dialect.delimiter), has_header.then_some(dialect.first_line));
        let notes = [&self.layout.notes[..], &self.notes].concat();
        json!({ "delimiter": delimiter, "header_line": header_line, "columns": columns, "notes": notes })
    }
}

/// The first line of each id. A hash stands for the id, so a row takes few bytes.
#[derive(Default)]
struct IdLines(HashMap<u64, u64>);

impl IdLines {
    /// Fails if the id is too long, or if an earlier line has it.
    fn add(&mut self, id: &str, line: u64, column: &str) -> Result<(), String> {
        let hash: u64 = self.0.hasher().hash_one(id);
        let first: u64 = *self.0.entry(hash).or_insert(line);
        let why: String = if first != line {
            format!("lines {first} and {line} both have the id '{}' in '{column}': change one of them", start(id))
        } else if id.len() > ID_BYTES_MAX {
            format!(
                "line {line} has an id of {} bytes in '{column}', the limit is {ID_BYTES_MAX}: shorten it",
                id.len()
            )
        } else {
            return Ok(());
        };
        Err(format!("{why}, or take another column for the ids"))
    }
}

/// Returns whether a row with line breaks in its cells has enough delimiters to be several rows. That happens if the writer did
/// not quote, and two cells in different rows start with a `"`, such as ditto marks.
fn may_be_several_rows(cells: &csv::StringRecord, delimiter: u8, width: usize) -> bool {
    let count = |sign: u8| cells.as_slice().matches(char::from(sign)).count();
    let breaks = count(b'\n');
    breaks > 0 && {
        let text = Vec::from_iter(cells).join(&char::from(delimiter).to_string());
        let full_lines = text.lines().filter(|line| line.split(char::from(delimiter)).count() == width).count();
        full_lines > 1 || cells.len() + count(delimiter) + breaks == (breaks + 1) * width
    }
}

/// Returns whether the character looks like a space, or cannot be seen at all.
fn is_invisible(sign: char) -> bool {
    sign != ' ' && sign.is_whitespace()
        || sign.is_control()
        || matches!(sign, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

fn is_sum_label(cell: &str) -> bool {
    ["total", "totals", "grand total", "sum", "summe", "gesamt", "totale", "totaal", "somme", "suma"]
        .iter()
        .any(|label| cell.trim_end_matches(':').eq_ignore_ascii_case(label))
}

fn text_type(options: &Options) -> ColumnType {
    if options.is_verbatim { ColumnType::Verbatim } else { ColumnType::Text }
}

/// Returns the rows of a [`Table`] as documents.
pub(super) struct TableReader<R> {
    rows: Rows<R>,
    table: Table,
    /// The line at which the import starts.
    from: u64,
    is_before_header: bool,
    /// Whether reading has failed because the table ends before the line `from`.
    pub(super) lacks_from: bool,
    /// The line of the first row that was not returned.
    line: u64,
}

impl<R: Read> TableReader<R> {
    pub(super) fn new(input: R, table: Table, from: u64) -> Self {
        let (rows, is_before_header) = (Rows::new(input, table.layout.dialect), table.layout.has_header);
        TableReader { rows, table, from, is_before_header, line: from, lacks_from: false }
    }

    /// Returns the next document, and the line in which it starts.
    pub(super) fn next(&mut self) -> Result<Option<(u64, Document)>, String> {
        while let Some((line, cells)) = self.rows.next()? {
            if !std::mem::take(&mut self.is_before_header) && line >= self.from {
                self.line = line;
                let document = self.table.document(cells)?;
                self.line = self.rows.next_line();
                return Ok(Some((line, document)));
            }
        }
        self.lacks_from = self.from > self.rows.next_line() + 1;
        if self.lacks_from { Err(NO_SUCH_POSITION.into()) } else { Ok(None) }
    }

    pub(super) fn line(&self) -> u64 {
        self.line
    }

    pub(super) fn table(&self) -> &Table {
        &self.table
    }
}

/// Returns the documents that an import without options makes of a table. `open` returns the text from its start, for each pass.
pub(in crate::cli::docs) fn read_plainly<R: Read>(
    mut open: impl FnMut() -> Result<R, String>,
    format: Format,
) -> Result<impl Iterator<Item = Result<Document, String>>, String> {
    let options = TableArgs::default().options(None, Some(format), false, None);
    let layout = Layout::find(&sample(open()?).map_err(|error| error.to_string())?, &options)?;
    let table = Table::survey(open()?, layout, options)?;
    let mut reader = TableReader::new(open()?, table, 1);
    Ok(std::iter::from_fn(move || reader.next().transpose()).map(|read| read.map(|(_, document)| document)))
}

/// Runs all steps on a table in memory. Returns the documents with their lines, and the report.
#[cfg(any(test, feature = "lab"))]
fn read_all(bytes: &[u8], options: Options) -> Result<(Vec<(u64, Document)>, String), String> {
    let text = || super::decoded(bytes, None);
    let layout = Layout::find(&sample(text()).map_err(|error| error.to_string())?, &options)?;
    let mut reader = TableReader::new(text(), Table::survey(text(), layout, options)?, 1);
    let documents = std::iter::from_fn(|| reader.next().transpose()).collect::<Result<_, _>>()?;
    Ok((documents, Vec::from_iter(reader.table().lines()).join("\n")))
}

/// Reads any bytes as a table and as JSON, as an import does.
///
/// # Panics
/// A property of the readers does not hold.
#[cfg(any(test, feature = "lab"))]
pub fn read_for_fuzzing(bytes: &[u8]) {
    use super::reader::{DocumentReader, Position};
    use crate::service::documents::{compact::compact, json};
    match read_all(bytes, TableArgs::default().options(None, None, false, None)) {
        Ok((documents, _)) => assert!(documents.is_sorted_by(|a, b| a.0 < b.0), "lines rise"),
        Err(why) => assert!(!why.contains("has changed during"), "the survey accepts only cells that can be read"),
    }
    if let Ok(text) = compact(bytes, usize::MAX) {
        assert_eq!(json::parse(bytes).ok().map(|value| value.to_string().into_bytes()), Some(text));
    }
    let mut reader = DocumentReader::new(super::decoded(bytes, None), Position { line: 1, column: 1 }, true, None);
    while let Ok(Some(read)) = reader.next() {
        assert_eq!(read.document.value().to_string(), read.document.to_string(), "conversions keep the text compact");
    }
}

/// Gives each column a name of its own: `column3` for an empty name, and `phone_2` for the second `phone`.
fn numbered(written: &[String]) -> Vec<String> {
    let mut taken = BTreeSet::from_iter(written.iter().cloned());
    let (mut kept, mut last_numbers) = (BTreeSet::new(), BTreeMap::new());
    let names = written.iter().zip(1_usize..).map(|(name, position)| {
        if !name.is_empty() && kept.insert(name) {
            return name.clone();
        }
        let stem = if name.is_empty() { format!("column{position}") } else { name.clone() };
        let (number, mut name) = (last_numbers.entry(stem.clone()).or_insert(1_usize), stem.clone());
        while !taken.insert(name.clone()) {
            *number += 1;
            name = format!("{stem}_{number}");
        }
        name
    });
    names.collect()
}
