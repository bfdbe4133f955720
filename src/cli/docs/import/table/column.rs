//! Decides the type of a column from all its cells. One cell never has another type than its neighbours.

use super::cell::{DateOrder, Decimal, Example, boolean, given_boolean, number, start, without_unit};
use super::dates::{DateForm, DateSurvey};
use super::numbers::{MarkHints, NumberSurvey};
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
    Date(DateForm),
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
            ColumnType::Number(decimal) => number(&without_unit(cell.trim()).0, decimal)?.value.map(Value::Number),
            ColumnType::Boolean => given_boolean(cell.trim()).map(Value::Bool),
            ColumnType::Date(form) => form.read(cell.trim()).map(Value::String),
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
    /// The first cell that is no number, date or boolean, and whether another such cell differs from it.
    word: Option<String>,
    has_several_words: bool,
    marked_text: Example,
}

/// A type, and a change of cells that the report shows.
type Decision = Result<(ColumnType, Option<String>), String>;

impl ColumnSurvey {
    pub(super) fn new(given: Option<GivenType>, is_verbatim: bool) -> Self {
        ColumnSurvey { given: given.or(is_verbatim.then_some(GivenType::Text)), is_verbatim, ..ColumnSurvey::default() }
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
            Some(GivenType::Boolean) => {
                let remark =
                    "is no boolean: these are true and false, t and f, yes and no, y and n, on and off, 1 and 0";
                self.no_boolean.note(given_boolean(cell.trim()).is_none(), cell, line, remark);
            }
            _ => {
                let cell = cell.trim();
                let (is_number, is_boolean) = (self.numbers.add(cell, line), boolean(cell).is_some());
                let is_date = self.dates.add(cell, line, is_number);
                self.booleans += u64::from(is_boolean);
                self.no_boolean.note(!is_boolean, cell, line, "is neither true nor false");
                if !is_number && !is_date && !is_boolean {
                    self.has_several_words |= self.word.get_or_insert_with(|| cell.into()) != cell;
                }
            }
        }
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
        let dates = |order| self.dates.confirm(order).map(|(form, note)| (ColumnType::Date(form), note));
        match given {
            GivenType::Text if self.is_verbatim => Ok((ColumnType::Verbatim, None)),
            GivenType::Text => Ok((ColumnType::Text, self.marked_text.get())),
            GivenType::Number | GivenType::Rounded => self
                .numbers
                .confirm(hints.given, given == GivenType::Rounded)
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
        let (numbers, dates) = (self.numbers.fitting(), self.dates.date_like());
        let values = numbers.max(dates).max(self.booleans);
        // A few numbers among names are no surprise. One repeated word, such as `NULL`, may fill any part of a column.
        if values == 0 || self.has_several_words && 2 * values < self.filled {
            self.confirm(GivenType::Text, hints)
        } else if values == numbers {
            self.numbers.guess(hints).map(|mark| (ColumnType::Number(mark), None))
        } else if values == dates {
            self.dates.guess().map(|(form, note)| (ColumnType::Date(form), note))
        } else {
            self.confirm(GivenType::Boolean, hints)
        }
    }
}
