//! Decides the type of a column from all its cells. One cell never has another type than its neighbours.

use super::cell::{DateOrder, Decimal, Example, boolean, date, has_short_year, number, start};
use super::dates::DateSurvey;
use super::numbers::{MarkHints, Notation, NumberSurvey};
use crate::cli::docs::import::digits::rounded_numbers;
use crate::cli::escape::from_spreadsheet;
use crate::service::documents::compact::compact_request;
use crate::service::documents::{DOCUMENT_BYTES_MAX, json};
use serde_json::Value;

/// The type that the user gives a column.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum GivenType {
    #[value(alias = "string")]
    Text,
    Number,
    /// Numbers that may lose digits.
    Rounded,
    #[value(alias = "bool")]
    Boolean,
    Date,
    DateDmy,
    DateMdy,
    Json,
}

/// How the cells of a column are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ColumnType {
    Text,
    /// Text in which the marks of spreadsheets stay.
    Verbatim,
    Number(Decimal),
    Boolean,
    Date(DateOrder),
    Json,
}

impl ColumnType {
    pub(super) fn name(self) -> &'static str {
        match self {
            ColumnType::Text | ColumnType::Verbatim => "text",
            ColumnType::Number(_) => "number",
            ColumnType::Boolean => "boolean",
            ColumnType::Date(_) => "date",
            ColumnType::Json => "json",
        }
    }

    /// Returns the type of all values as `$type` names it, if they have one type.
    pub(super) fn stored_name(self) -> Option<&'static str> {
        match self {
            ColumnType::Text | ColumnType::Verbatim | ColumnType::Date(_) => Some("string"),
            ColumnType::Number(_) => Some("number"),
            ColumnType::Boolean => Some("bool"),
            ColumnType::Json => None,
        }
    }

    pub(super) fn read(self, cell: &str) -> Option<Value> {
        match self {
            ColumnType::Text => Some(marked_text(cell).unwrap_or(cell).into()),
            ColumnType::Verbatim => Some(cell.into()),
            ColumnType::Number(decimal) => number(cell.trim(), decimal)?.value.map(Value::Number),
            ColumnType::Boolean => boolean(cell.trim()).map(Value::Bool),
            ColumnType::Date(order) => date(cell.trim(), order).map(Value::String),
            ColumnType::Json => json::parse(&compact_request(cell.as_bytes(), DOCUMENT_BYTES_MAX).ok()?).ok(),
        }
    }
}

/// Returns the content of `="007"` and of `'=1+1`. Programs write these to keep a spreadsheet from changing a text.
fn marked_text(cell: &str) -> Option<&str> {
    let formula = cell.strip_prefix("=\"").and_then(|rest| rest.strip_suffix('"')).filter(|text| !text.contains('"'));
    // The first apostrophe of `'@home'` has a partner.
    let is_quotation = || cell.ends_with('\'') && cell.matches('\'').count().is_multiple_of(2);
    formula.or_else(|| from_spreadsheet(cell).filter(|_| !is_quotation()))
}

/// Collects the evidence for the type of one column.
#[derive(Default)]
pub(super) struct ColumnSurvey {
    given: Option<GivenType>,
    is_verbatim: bool,
    filled: u64,
    numbers: NumberSurvey,
    dates: DateSurvey,
    booleans: u64,
    no_boolean: Example,
    no_json: Example,
    rounded_json: Example,
    short_year: Example,
    marked_text: Example,
}

/// A type, and a change of cells that the report shows.
type Decision = Result<(ColumnType, Option<String>), String>;

impl ColumnSurvey {
    /// Starts the survey of one of `columns` columns.
    pub(super) fn new(given: Option<GivenType>, is_verbatim: bool, columns: usize) -> Self {
        /// The most values of a table whose spelling is remembered.
        const SPELLINGS_MAX: usize = 1 << 16;
        let (given, numbers) =
            (given.or(is_verbatim.then_some(GivenType::Text)), NumberSurvey::new(SPELLINGS_MAX / columns));
        ColumnSurvey { given, is_verbatim, numbers, ..ColumnSurvey::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.filled == 0
    }

    pub(super) fn add(&mut self, cell: &str, line: u64) {
        self.filled += 1;
        if let Some(text) = marked_text(cell).filter(|_| !self.is_verbatim) {
            self.marked_text.note(
                true,
                cell,
                line,
                format_args!("becomes '{}'; --no-convert keeps the marks of spreadsheets", start(text)),
            );
        }
        match self.given {
            Some(GivenType::Text) => {}
            Some(GivenType::Json) => {
                self.no_json.note(
                    ColumnType::Json.read(cell).is_none(),
                    cell,
                    line,
                    "is not JSON, or would lose a value",
                );
                if let Some(number) = rounded_numbers(cell.as_bytes()).next() {
                    self.rounded_json.note(true, number, line, "is rounded; the type text keeps its digits");
                }
            }
            _ => {
                let cell = cell.trim();
                self.dates.add(cell, line, self.numbers.add(cell, line));
                self.short_year.note(
                    self.filled == 1 && has_short_year(cell),
                    cell,
                    line,
                    "is ambiguous; a date needs a year of four digits",
                );
                self.booleans += u64::from(boolean(cell).is_some());
                self.no_boolean.note(self.booleans < self.filled, cell, line, "is neither true nor false");
            }
        }
    }

    pub(super) fn notation(&self) -> Option<Notation> {
        self.numbers.notation()
    }

    pub(super) fn has_points(&self) -> bool {
        self.numbers.has_points()
    }

    /// Returns the type of the column `name`, and adds each doubt to `notes`.
    ///
    /// # Errors
    /// A cell does not have the type that the user has given.
    pub(super) fn decide(&self, name: &str, hints: MarkHints, notes: &mut Vec<String>) -> Result<ColumnType, String> {
        let (kind, note) = match self.given {
            Some(given) => self.confirm(given, hints).map_err(|why| format!("column '{name}': {why}"))?,
            None => self.guess(hints).or_else(|why| {
                notes.push(format!("column '{name}' stays text: {why}"));
                self.confirm(GivenType::Text, hints)
            })?,
        };
        notes.extend(note.map(|note| format!("column '{name}': {note}")));
        Ok(kind)
    }

    fn confirm(&self, given: GivenType, hints: MarkHints) -> Decision {
        let dates = |order| self.dates.confirm(order).map(|(order, note)| (ColumnType::Date(order), note));
        match given {
            GivenType::Text if self.is_verbatim => Ok((ColumnType::Verbatim, None)),
            GivenType::Text => Ok((ColumnType::Text, self.marked_text.get())),
            GivenType::Number | GivenType::Rounded => self
                .numbers
                .confirm(hints, given == GivenType::Rounded)
                .map(|(mark, note)| (ColumnType::Number(mark), note)),
            GivenType::Boolean => self.no_boolean.forbid().map(|()| (ColumnType::Boolean, None)),
            GivenType::Json => self.no_json.forbid().map(|()| (ColumnType::Json, self.rounded_json.get())),
            GivenType::Date => dates(None),
            GivenType::DateDmy => dates(Some(DateOrder::DayFirst)),
            GivenType::DateMdy => dates(Some(DateOrder::MonthFirst)),
        }
    }

    /// The error says why cells that look like values stay text.
    fn guess(&self, hints: MarkHints) -> Decision {
        let is_most = |fitting: u64| fitting > 0 && 2 * fitting >= self.filled;
        if is_most(self.numbers.fitting()) {
            self.numbers.guess(hints).map(|(mark, note)| (ColumnType::Number(mark), note))
        } else if is_most(self.dates.fitting()) {
            self.dates.guess().map(|(order, note)| (ColumnType::Date(order), note))
        } else if is_most(self.booleans) {
            self.confirm(GivenType::Boolean, hints)
        } else {
            self.short_year.forbid().and_then(|()| self.confirm(GivenType::Text, hints))
        }
    }
}
