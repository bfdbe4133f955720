//! Decides the type of a column from all its cells, so that all values of a column have the same type.
//!
//! [`ColumnSurvey`] sees each cell once. It keeps the first example of each reason against a type, which the report then quotes.
//! For numbers, only the column's own cells and the user decide the decimal mark; for dates, the order of day and month. A column
//! whose cells may be something else, such as versions or codes, stays text unless the user gives it a type.

use super::cell::{
    DateOrder, Decimal, Example, Moment, Numeral, boolean, date, given_boolean, has_short_year, number, start,
    without_unit,
};
use crate::cli::docs::import::digits::rounded_numbers;
use crate::cli::escape::from_spreadsheet;
use crate::service::documents::compact::compact_request;
use crate::service::documents::{DOCUMENT_BYTES_MAX, json};
use serde_json::Value;
use std::net::Ipv4Addr;

const DECIMALS: [Decimal; 2] = [Decimal::Point, Decimal::Comma];
const ORDERS: [DateOrder; 2] = [DateOrder::DayFirst, DateOrder::MonthFirst];
/// The fewest digits of a date, as in `1/2/24`.
const DIGITS_MIN: usize = 4;
const SEPARATORS: [char; 3] = ['.', '/', '-'];
const ORDER_ADVICE: &str = "give the type date-dmy or date-mdy with --types";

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
    // In `'@home'`, the apostrophes are a pair of quotation marks, so the first one is not an escape.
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

/// What is known about the decimal mark from outside a column.
#[derive(Clone, Copy)]
pub(super) struct MarkHints {
    pub(super) given: Option<Decimal>,
    /// Whether the table looks like those of the countries that write a decimal comma: semicolons separate its cells, and
    /// no column has decimal points.
    pub(super) is_comma_usual: bool,
}

/// The evidence for one decimal mark.
#[derive(Default)]
struct MarkEvidence {
    fitting: u64,
    misfit: Example,
    /// The first cell that fits, but may be meant as text.
    doubt: Example,
    too_large: Example,
    rounded: Example,
    /// The first cell with a point or a comma.
    marked: Example,
    /// The first cell such as `1E-3`. It is a number only beside a cell with a fraction.
    bare_exponent: Example,
    /// The first cell such as `12E-3`. It is a number only beside a cell such as `4.7E-3`.
    long_mantissa: Example,
    has_plain_exponent: bool,
    /// Whether the other mark separates thousands in some cell.
    has_groups: bool,
    /// Bit `n` is set if a fraction has `n` digits.
    fraction_lengths: u64,
    /// The longest fraction that ends in a zero: its length, and its cell.
    padded: (usize, Example),
    /// Whether a cell is neither like `10.2020` nor like `2020.10`.
    has_non_month: bool,
}

/// Returns whether a cell may be a month and a year, in either order.
fn is_month(cell: &str) -> bool {
    let is_pair = |month: &str, year: &str| {
        month.len() <= 2 && matches!((month.parse::<u8>(), year.parse::<u16>()), (Ok(1..=12), Ok(1900..2100)))
    };
    cell.split_once('.').is_some_and(|(first, second)| is_pair(first, second) || is_pair(second, first))
}

impl MarkEvidence {
    fn add(&mut self, Numeral { value, fraction, is_rounded, doubt }: Numeral<'_>, cell: &str, line: u64) {
        self.doubt.note(doubt.is_some(), cell, line, doubt.unwrap_or_default());
        self.fraction_lengths |= 1 << fraction.len().min(63);
        self.too_large.note(value.is_none(), cell, line, "is too large");
        let Some(value) = value else { return };
        self.rounded.note(is_rounded, cell, line, format_args!("becomes {value}"));
        self.marked.note(cell.contains(['.', ',']), cell, line, "may be a list");
        self.has_non_month = self.has_non_month || !is_month(cell);
        if let Some((mantissa, exponent)) = cell.split_once(['e', 'E']) {
            let is_shortened =
                cell.contains("E+") && fraction.len() <= 5 && matches!(exponent.parse::<u8>(), Ok(11..=21));
            self.doubt.note(is_shortened, cell, line, "may be a long code whose digits a spreadsheet has cut");
            self.has_plain_exponent |= !fraction.is_empty();
            self.bare_exponent.note(fraction.is_empty(), cell, line, "may be a code");
            self.long_mantissa.note(mantissa.matches(char::is_numeric).count() > 1, cell, line, "may be a code");
        }
        if fraction.ends_with('0') && fraction.len() > self.padded.0 {
            self.padded = (fraction.len(), Example::default());
            self.padded.1.note(true, cell, line, format_args!("would become {value}"));
        }
    }

    /// Fails if the cells may be something else than numbers.
    fn forbid_doubts(&self) -> Result<(), String> {
        self.doubt.forbid()?;
        if !self.has_plain_exponent {
            self.long_mantissa.forbid()?;
        }
        if self.marked.is_none() {
            self.bare_exponent.forbid()?;
        }
        // The last zero of `19.90` beside `5.00` is padding. That of `1.10` beside `2.3`, or of `10.2020`, has a meaning.
        let has_shorter_fraction = self.padded.0 > self.fraction_lengths.trailing_zeros() as usize;
        if has_shorter_fraction || !self.has_non_month { self.padded.1.forbid() } else { Ok(()) }
    }
}

/// Collects the evidence for numbers in one column.
#[derive(Default)]
pub(super) struct NumberSurvey {
    /// For each of [`DECIMALS`].
    by_mark: [MarkEvidence; 2],
    /// The first number with a point or a comma.
    ambiguous: Example,
    /// The first cell, as long as all cells are IPv4 addresses.
    address: Example,
    has_non_address: bool,
    /// The unit of the first number, which is empty for a plain number.
    unit: Option<String>,
    /// The first number with a unit, and the first whose unit differs from `unit`.
    with_unit: Example,
    other_unit: Example,
}

impl NumberSurvey {
    /// Returns whether the cell is a number, with or without a unit.
    pub(super) fn add(&mut self, cell: &str, line: u64) -> bool {
        let (bare, unit) = without_unit(cell);
        let mut is_number = false;
        for (evidence, decimal) in self.by_mark.iter_mut().zip(DECIMALS) {
            let numeral = number(&bare, decimal);
            is_number |= numeral.is_some();
            evidence.fitting += u64::from(numeral.is_some());
            evidence.misfit.note(numeral.is_none(), cell, line, "is no number");
            if let Some(numeral) = numeral.filter(|_| evidence.misfit.is_none()) {
                evidence.has_groups |= bare.contains(if decimal == Decimal::Point { ',' } else { '.' });
                evidence.add(numeral, &bare, line);
            }
        }
        if is_number {
            self.ambiguous.note(bare.contains(['.', ',']), cell, line, "is ambiguous");
            self.with_unit.note(!unit.is_empty(), cell, line, format_args!("has the unit '{unit}'"));
            let differs = self.unit.get_or_insert_with(|| unit.into()) != unit;
            self.other_unit.note(differs, cell, line, "differs in its unit from the numbers above it");
        }
        self.has_non_address = self.has_non_address || cell.parse::<Ipv4Addr>().is_err();
        self.address.note(!self.has_non_address, cell, line, "may be an IP address");
        is_number
    }

    /// Returns the number of cells that fit the better mark.
    pub(super) fn fitting(&self) -> u64 {
        self.by_mark[0].fitting.max(self.by_mark[1].fitting)
    }

    /// Returns whether more cells are numbers with a decimal point than with a decimal comma.
    pub(super) fn has_points(&self) -> bool {
        self.evidence(Decimal::Point).fitting > self.evidence(Decimal::Comma).fitting
    }

    fn evidence(&self, decimal: Decimal) -> &MarkEvidence {
        &self.by_mark[decimal as usize]
    }

    /// Returns the mark for a column without a given type. The error says why the column stays text.
    pub(super) fn guess(&self, hints: MarkHints) -> Result<Decimal, String> {
        let decimal = self.mark(hints.given)?;
        let evidence = self.evidence(decimal);
        let advised = |why| format!("{why}; the type number in --types converts the column");
        self.with_unit.forbid().and_then(|()| evidence.forbid_doubts()).map_err(advised)?;
        if !self.has_non_address {
            self.address.forbid().map_err(advised)?;
        }
        if decimal == Decimal::Comma && hints.given.is_none() && !hints.is_comma_usual && !evidence.has_groups {
            evidence.marked.forbid().map_err(|why| format!("{why}; --decimal comma makes it a number"))?;
        }
        Ok(decimal)
    }

    /// Returns the mark for a column that the user calls numbers, and a note on what its cells lose.
    pub(super) fn confirm(&self, given: Option<Decimal>, may_round: bool) -> Result<(Decimal, Option<String>), String> {
        let decimal = self.mark(given)?;
        let evidence = self.evidence(decimal);
        evidence.too_large.forbid()?;
        if !may_round {
            let advice = "keep its digits with the type text, or give the type rounded";
            evidence.rounded.forbid().map_err(|why| format!("{why}: {advice}"))?;
        }
        let unit = self.with_unit.get().map(|cell| format!("{cell}, which is not stored"));
        Ok((decimal, unit.into_iter().chain(evidence.rounded.get()).reduce(|one, other| format!("{one}; {other}"))))
    }

    /// Returns the decimal mark with which all cells are numbers of one unit.
    fn mark(&self, given: Option<Decimal>) -> Result<Decimal, String> {
        let decimal = given.unwrap_or(DECIMALS[usize::from(self.by_mark[1].fitting > self.by_mark[0].fitting)]);
        let misfit = &self.evidence(decimal).misfit;
        misfit.forbid().map_err(|why| format!("{why}; --missing names texts that stand for no value"))?;
        self.other_unit.forbid()?;
        // `2.5` and `1.234,50` fit only one mark, but `1.234` fits both. `1,234,567` may be a list.
        let is_proven =
            self.by_mark.iter().any(|it| !it.misfit.is_none()) && self.evidence(decimal).fraction_lengths > 1;
        if given.is_none() && !is_proven {
            self.ambiguous.forbid().map_err(|why| format!("{why}; add --decimal point or --decimal comma"))?;
        }
        Ok(decimal)
    }
}

/// How the dates of one column are read and stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct DateForm {
    order: DateOrder,
    /// All times of a column get the same number of digits after the second, so that they sort and compare as strings.
    fraction_digits: usize,
}

impl DateForm {
    /// Returns the string that stands for `cell` in the store.
    pub(super) fn read(self, cell: &str) -> Option<String> {
        date(cell, self.order).map(|moment| moment.spelling(self.fraction_digits))
    }
}

/// Collects the evidence for dates in one column.
#[derive(Default)]
pub(super) struct DateSurvey {
    /// Number of cells that are plain dates in either order, or would be with a longer year.
    date_like: u64,
    /// For each of [`ORDERS`].
    fitting: [u64; 2],
    misfits: [Example; 2],
    /// For each of [`SEPARATORS`]: whether a date fits only one order, and the first date that depends on the order.
    /// A date with another separator may come from another writer, so it proves nothing.
    separators: [(bool, Example); 3],
    /// The first cell that is a date only if the user says so, such as the version `6.1.7601`.
    doubt: Example,
    /// Whether the first date has an offset from UTC, and the first date that differs in this.
    has_offset: Option<bool>,
    other_zone: Example,
    fraction_digits: usize,
    /// The first cell whose stored spelling may be another, and its line.
    converted: Option<(String, u64)>,
}

impl DateSurvey {
    /// Returns whether the cell looks like a date.
    pub(super) fn add(&mut self, cell: &str, line: u64, is_number: bool) -> bool {
        let may_be_date = !is_number && cell.bytes().filter(u8::is_ascii_digit).count() >= DIGITS_MIN;
        let dates = ORDERS.map(|order| if may_be_date { date(cell, order) } else { None });
        let Some(moment) = dates[0].or(dates[1]) else {
            let is_short = may_be_date && has_short_year(cell);
            let remark = match is_short {
                true => "has a year of two digits, so its century is unknown; save the table with years of four digits",
                false => "is no date; --missing names texts that stand for no value",
            };
            self.misfits.iter_mut().for_each(|misfit| misfit.note(true, cell, line, remark));
            self.date_like += u64::from(is_short);
            return is_short;
        };
        for (at, first) in ["day", "month"].into_iter().enumerate() {
            self.fitting[at] += u64::from(dates[at].is_some());
            self.misfits[at].note(dates[at].is_none(), cell, line, format_args!("is no date with the {first} first"));
        }
        self.date_like += u64::from(moment.is_plain());
        self.fraction_digits = self.fraction_digits.max(moment.fraction_digits());
        let differs = *self.has_offset.get_or_insert(moment.has_offset()) != moment.has_offset();
        self.other_zone.note(differs, cell, line, "and the dates above it must all have an offset from UTC, or none");
        if moment.is_plain() && moment.spelling(0) == cell {
            return true;
        }
        self.converted.get_or_insert_with(|| (cell.into(), line));
        if let Some(at) = cell.chars().find_map(|sign| SEPARATORS.iter().position(|it| *it == sign)) {
            let (is_proven, ambiguous) = &mut self.separators[at];
            *is_proven |= dates.contains(&None);
            ambiguous.note(dates[0] != dates[1], cell, line, "is ambiguous");
        }
        self.doubt.note(!moment.is_plain(), cell, line, "has a fraction of a second or an offset from UTC");
        self.doubt.note(dates[0].is_none() && cell.contains('.'), cell, line, "has dots, but the month first");
        self.doubt.note(may_be_code(cell, moment), cell, line, "may be a code");
        true
    }

    /// Returns the number of cells that speak for a column of dates.
    fn date_like(&self) -> u64 {
        self.date_like
    }

    /// Like [`DateSurvey::confirm`], for a column without a given type. The error says why the column stays text.
    pub(super) fn guess(&self) -> Result<(DateForm, Option<String>), String> {
        // Whether the cells are dates at all matters more than their order.
        if self.misfits.iter().any(Example::is_none) {
            self.doubt.forbid().map_err(|why| format!("{why}; the type date in --types converts the column"))?;
        }
        self.confirm(None)
    }

    /// Returns the form of a column that the user calls dates, and a note with one date as it is stored.
    pub(super) fn confirm(&self, given: Option<DateOrder>) -> Result<(DateForm, Option<String>), String> {
        let order = given.unwrap_or(ORDERS[usize::from(self.fitting[1] > self.fitting[0])]);
        self.misfits[order as usize].forbid()?;
        self.other_zone.forbid()?;
        for (_, ambiguous) in self.separators.iter().filter(|(is_proven, _)| given.is_none() && !is_proven) {
            ambiguous.forbid().map_err(|why| format!("{why}; {ORDER_ADVICE}"))?;
        }
        let form = DateForm { order, fraction_digits: self.fraction_digits };
        let note = self.converted.as_ref().and_then(|(cell, line)| {
            let stored = form.read(cell)?;
            Some(format!("'{}' in line {line} is stored as \"{stored}\"; filters need that spelling", start(cell)))
        });
        Ok((form, note))
    }
}

/// Returns whether a cell that can be read as `moment` may as well be a version or a code, as `2024.1.2` and `6.1.7601` may.
fn may_be_code(cell: &str, moment: Moment) -> bool {
    let (day, has_dots) = (moment.day(), cell.contains('.'));
    // Databases write these days for "never" and "always".
    let is_limit = matches!(day.year(), 1 | 9999)
        || (day.month(), day.day()) == (12, 31)
        || (day.month(), day.day()) == (1, 1) && (cell.len() == 10 || !has_dots);
    let is_unusual = cell.find('.') == Some(4) || !is_limit && !(1900..2200).contains(&day.year());
    // No code has a time or the name of a month.
    is_unusual && !cell.contains(|sign: char| sign == ':' || sign.is_alphabetic())
}
