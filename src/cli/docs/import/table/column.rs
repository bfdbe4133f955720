//! Decides the type of a column from all its cells. One cell never has another type than its neighbours.

use super::cell::{DateOrder, Decimal, boolean, date, has_short_year, number};
use crate::cli::escape::from_spreadsheet;
use crate::service::documents::compact::compact;
use crate::service::documents::{DOCUMENT_BYTES_MAX, json};
use serde_json::Value;

const DECIMALS: [Decimal; 2] = [Decimal::Point, Decimal::Comma];
const ORDERS: [DateOrder; 2] = [DateOrder::DayFirst, DateOrder::MonthFirst];

/// The type that the user gives a column.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum GivenType {
    #[value(alias = "string")]
    Text,
    Number,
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
    Number(Decimal),
    Boolean,
    Date(DateOrder),
    Json,
}

impl ColumnType {
    pub(super) fn name(self) -> &'static str {
        match self {
            ColumnType::Text => "text",
            ColumnType::Number(_) => "number",
            ColumnType::Boolean => "boolean",
            ColumnType::Date(_) => "date",
            ColumnType::Json => "json",
        }
    }

    pub(super) fn read(self, cell: &str) -> Option<Value> {
        match self {
            ColumnType::Text => Some(marked_text(cell).unwrap_or(cell).into()),
            ColumnType::Number(decimal) => number(cell.trim(), decimal)?.value.map(Value::Number),
            ColumnType::Boolean => boolean(cell.trim()).map(Value::Bool),
            ColumnType::Date(order) => date(cell.trim(), order).map(Value::String),
            ColumnType::Json => json::parse(&compact(cell.as_bytes(), DOCUMENT_BYTES_MAX).ok()?).ok(),
        }
    }
}

/// Returns the content of `="007"` and of `'=1+1`. Programs write these to keep a spreadsheet from changing a text.
fn marked_text(cell: &str) -> Option<&str> {
    let formula = cell.strip_prefix("=\"").and_then(|rest| rest.strip_suffix('"')).filter(|text| !text.contains('"'));
    formula.or_else(|| from_spreadsheet(cell))
}

/// The first cell of its kind, with its line, as a message quotes it.
#[derive(Default)]
struct Example(Option<String>);

impl Example {
    fn note(&mut self, holds: bool, cell: &str, line: u64, remark: &str) {
        if holds && self.0.is_none() {
            let start: String = cell.chars().take(60).collect();
            self.0 = Some(format!("'{start}' in line {line} {remark}"));
        }
    }
}

/// Evidence for one interpretation of a column, such as numbers with a decimal comma.
#[derive(Default)]
struct Reading {
    fitting: u64,
    misfit: Example,
    /// The first cell that fits, but may be meant as text.
    doubt: Example,
    has_fraction: bool,
    /// Whether a number has the other mark between its thousands.
    has_groups: bool,
}

impl Reading {
    fn add(&mut self, fits: bool, cell: &str, line: u64, remark: &str) {
        self.fitting += u64::from(fits);
        self.misfit.note(!fits, cell, line, remark);
    }

    fn fits(&self) -> bool {
        self.misfit.0.is_none()
    }
}

/// The way of writing numbers that a column proves.
#[derive(Clone, Copy)]
pub(super) struct Notation {
    pub(super) decimal: Decimal,
    /// Whether the other mark separates thousands.
    pub(super) has_groups: bool,
}

/// Collects the evidence for the type of one column.
#[derive(Default)]
pub(super) struct ColumnSurvey {
    given: Option<GivenType>,
    filled: u64,
    /// For each of [`DECIMALS`], and for each of [`ORDERS`].
    numbers: [Reading; 2],
    dates: [Reading; 2],
    booleans: Reading,
    json: Reading,
    /// The first number with a point or a comma.
    marked_number: Example,
    /// The first date that depends on the order.
    ordered_date: Example,
    short_year: Example,
}

/// Why a column with values that look like numbers or dates is no column of them.
type Objection = Option<String>;

impl ColumnSurvey {
    pub(super) fn new(given: Option<GivenType>) -> Self {
        ColumnSurvey { given, ..ColumnSurvey::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.filled == 0
    }

    pub(super) fn add(&mut self, cell: &str, line: u64) {
        self.filled += 1;
        match self.given {
            Some(GivenType::Text) => return,
            Some(GivenType::Json) => {
                return self.json.add(ColumnType::Json.read(cell).is_some(), cell, line, "is not JSON");
            }
            _ => {}
        }
        let (cell, mut is_number) = (cell.trim(), false);
        for (reading, decimal) in self.numbers.iter_mut().zip(DECIMALS) {
            let numeral = number(cell, decimal);
            let is_lost = self.given.is_some() && numeral.as_ref().is_some_and(|it| it.value.is_none());
            reading.add(
                numeral.is_some() && !is_lost,
                cell,
                line,
                if is_lost { "is too large" } else { "is no number like the others" },
            );
            if let Some(numeral) = numeral {
                reading.has_fraction |= numeral.has_fraction;
                reading.has_groups |= cell.contains(if decimal == Decimal::Point { ',' } else { '.' });
                reading.doubt.note(numeral.doubt.is_some(), cell, line, numeral.doubt.unwrap_or_default());
                is_number = true;
            }
        }
        self.marked_number.note(is_number && cell.contains(['.', ',']), cell, line, "is ambiguous");
        let dates = ORDERS.map(|order| if is_number { None } else { date(cell, order) });
        for (reading, date) in self.dates.iter_mut().zip(&dates) {
            reading.add(date.is_some(), cell, line, "is no date like the others");
        }
        self.ordered_date.note(dates[0] != dates[1], cell, line, "is ambiguous");
        self.short_year.note(self.filled == 1 && has_short_year(cell), cell, line, "is ambiguous");
        self.booleans.add(boolean(cell).is_some(), cell, line, "is neither true nor false");
    }

    /// Returns the notation if the cells leave no doubt, as `2.5` or `1.234,50` do.
    pub(super) fn notation(&self) -> Option<Notation> {
        let (decimal, reading) = match &self.numbers {
            [point, comma] if point.fits() && !comma.fits() => (Decimal::Point, point),
            [point, comma] if comma.fits() && !point.fits() => (Decimal::Comma, comma),
            _ => return None,
        };
        reading.has_fraction.then_some(Notation { decimal, has_groups: reading.has_groups })
    }

    /// Returns the type, and the reason if it is text although the cells look like something else. `given` is the
    /// user's decimal mark, and `usual` is what other columns prove.
    ///
    /// # Errors
    /// A cell does not have the type that the user has given.
    pub(super) fn decide(
        &self,
        given: Option<Decimal>,
        usual: Option<Notation>,
    ) -> Result<(ColumnType, Objection), String> {
        let plain = |reading: &Reading, found| reading.misfit.0.clone().map_or(Ok(found), Err);
        let found = match self.given {
            Some(GivenType::Text) => Ok(ColumnType::Text),
            Some(GivenType::Number) => self.as_number(given, usual),
            Some(GivenType::Boolean) => plain(&self.booleans, ColumnType::Boolean),
            Some(GivenType::Json) => plain(&self.json, ColumnType::Json),
            Some(GivenType::Date) => self.as_date(),
            Some(GivenType::DateDmy) => plain(&self.dates[0], ColumnType::Date(DateOrder::DayFirst)),
            Some(GivenType::DateMdy) => plain(&self.dates[1], ColumnType::Date(DateOrder::MonthFirst)),
            None => return Ok(self.guess(given, usual)),
        };
        found.map(|found| (found, None))
    }

    fn guess(&self, given: Option<Decimal>, usual: Option<Notation>) -> (ColumnType, Objection) {
        let is_mostly =
            |readings: &[Reading]| readings.iter().any(|it| it.fitting > 0 && 2 * it.fitting >= self.filled);
        let found = if is_mostly(&self.numbers) {
            self.as_number(given, usual)
        } else if is_mostly(&self.dates) {
            self.as_date()
        } else if is_mostly(std::slice::from_ref(&self.booleans)) {
            self.booleans.misfit.0.clone().map_or(Ok(ColumnType::Boolean), Err)
        } else {
            let short_year =
                self.short_year.0.as_ref().map(|cell| format!("{cell}; a date needs a year of four digits"));
            short_year.map_or(Ok(ColumnType::Text), Err)
        };
        found.map_or_else(|why| (ColumnType::Text, Some(why)), |found| (found, None))
    }

    fn as_number(&self, given: Option<Decimal>, usual: Option<Notation>) -> Result<ColumnType, String> {
        let reading = |decimal: Decimal| &self.numbers[decimal as usize];
        let best = if self.numbers[1].fitting > self.numbers[0].fitting { Decimal::Comma } else { Decimal::Point };
        if let Some(misfit) = &reading(given.unwrap_or(best)).misfit.0 {
            return Err(format!("{misfit}; --missing names texts that stand for no value"));
        }
        // Other columns may show that `1.234` has a fraction. It is a thousand only if they have such groups, too.
        let is_likely =
            |it: &Notation| reading(it.decimal).fits() && (it.has_groups || !reading(it.decimal).has_groups);
        let proven = self.notation().or(usual.filter(is_likely)).map(|it| it.decimal);
        let decimal = match (given.or(proven), &self.marked_number.0) {
            (Some(decimal), _) => decimal,
            (None, None) => best,
            (None, Some(cell)) => return Err(format!("{cell}; add --decimal point or --decimal comma")),
        };
        match &reading(decimal).doubt.0 {
            Some(doubt) if self.given.is_none() => Err(doubt.clone()),
            _ => Ok(ColumnType::Number(decimal)),
        }
    }

    fn as_date(&self) -> Result<ColumnType, String> {
        let best = usize::from(self.dates[1].fitting > self.dates[0].fitting);
        match (&self.dates[best].misfit.0, &self.ordered_date.0) {
            (Some(misfit), _) => Err(misfit.clone()),
            (None, Some(cell)) if self.dates.iter().all(Reading::fits) => {
                Err(format!("{cell}; give the type date-dmy or date-mdy with --types"))
            }
            _ => Ok(ColumnType::Date(ORDERS[best])),
        }
    }
}
