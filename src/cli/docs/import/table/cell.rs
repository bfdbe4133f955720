//! Numbers, dates and booleans, as spreadsheets write them.

use crate::cli::docs::import::digits::{is_rounded, significant};
use jiff::civil::{Date, Time};
use jiff::{SignedDuration, Timestamp};
use serde_json::Number;
use std::borrow::Cow;

/// The most digits of an integer that spreadsheets and JavaScript keep. A longer one is usually an identifier.
const DIGITS_MAX: usize = 15;
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// The mark before the fraction of a number. The other mark may separate thousands.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Decimal {
    #[value(alias = ".")]
    Point,
    #[value(alias = ",")]
    Comma,
}

/// The order in a date such as `01/02/2024`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DateOrder {
    DayFirst,
    MonthFirst,
}

/// A cell that is a number.
#[derive(PartialEq, Debug)]
pub(super) struct Numeral<'c> {
    /// `None` for an integer beyond 64 bits, or for another number beyond the range of doubles.
    pub(super) value: Option<Number>,
    /// The digits after the decimal mark.
    pub(super) fraction: &'c str,
    /// Whether `value` is another number than the cell.
    pub(super) is_rounded: bool,
    /// Why the cell may be meant as text, such as a code. The words continue a sentence about the cell: "has a leading
    /// zero".
    pub(super) doubt: Option<&'static str>,
}

/// A cell that is a date, perhaps with a time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Moment {
    day: Date,
    time: Option<Time>,
    /// Number of digits that the cell has after the second.
    written_digits: usize,
    /// Whether the cell has an offset. If so, `day` and `time` are in UTC.
    has_offset: bool,
}

impl Moment {
    pub(super) fn day(self) -> Date {
        self.day
    }

    pub(super) fn has_offset(self) -> bool {
        self.has_offset
    }

    /// Returns whether the cell has neither a fraction of a second nor an offset. Only such cells are dates without a
    /// given type.
    pub(super) fn is_plain(self) -> bool {
        self.written_digits == 0 && !self.has_offset
    }

    /// Returns how many digits after the second the store needs: 0, 3, 6 or 9. A time in UTC has milliseconds at least, so
    /// that it is spelled like a `$date` from JSON.
    pub(super) fn fraction_digits(self) -> usize {
        self.written_digits.max(usize::from(self.has_offset)).next_multiple_of(3)
    }

    /// Returns `2024-02-29`, `2024-02-29T13:45:00` or `2024-02-29T13:45:00.000Z`. Strings of one form sort by time.
    pub(super) fn spelling(self, fraction_digits: usize) -> String {
        let Some(time) = self.time else { return self.day.to_string() };
        format!("{:.fraction_digits$}{}", self.day.to_datetime(time), if self.has_offset { "Z" } else { "" })
    }
}

/// What a cell could be, without a look at its column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CellKind {
    Number,
    Date,
    Boolean,
    Text,
}

/// The first cell for which a condition holds, with its line, as a message quotes it.
#[derive(Default)]
pub(super) struct Example(Option<String>);

impl Example {
    /// Records the cell if the condition `holds`, unless an earlier cell was recorded.
    pub(super) fn note(&mut self, holds: bool, cell: &str, line: u64, remark: impl std::fmt::Display) {
        if holds && self.0.is_none() {
            self.0 = Some(format!("'{}' in line {line} {remark}", start(cell)));
        }
    }

    pub(super) fn get(&self) -> Option<String> {
        self.0.clone()
    }

    pub(super) fn is_none(&self) -> bool {
        self.0.is_none()
    }

    /// Fails with the example, if there is one.
    pub(super) fn forbid(&self) -> Result<(), String> {
        self.get().map_or(Ok(()), Err)
    }
}

/// Returns as much of a cell as a message quotes.
pub(super) fn start(cell: &str) -> &str {
    cell.char_indices().nth(60).map_or(cell, |(at, _)| &cell[..at])
}

pub(super) fn kind(cell: &str) -> CellKind {
    if is_number(cell) {
        CellKind::Number
    } else if [DateOrder::DayFirst, DateOrder::MonthFirst]
        .iter()
        .any(|order| date(cell, *order).is_some_and(Moment::is_plain))
    {
        CellKind::Date
    } else if boolean(cell).is_some() {
        CellKind::Boolean
    } else {
        CellKind::Text
    }
}

pub(super) fn is_value(cell: &str) -> bool {
    kind(cell) != CellKind::Text
}

pub(super) fn boolean(cell: &str) -> Option<bool> {
    [("true", true), ("false", false)].into_iter().find(|(word, _)| cell.eq_ignore_ascii_case(word)).map(|it| it.1)
}

/// Reads a cell of a column that `--types` makes boolean. Without that option, `1` is a number, and `no` may be Norway.
pub(super) fn given_boolean(cell: &str) -> Option<bool> {
    let is_among = |words: [&str; 6]| words.iter().any(|word| cell.eq_ignore_ascii_case(word));
    let is_true = is_among(["true", "t", "yes", "y", "on", "1"]);
    (is_true || is_among(["false", "f", "no", "n", "off", "0"])).then_some(is_true)
}

fn is_number(cell: &str) -> bool {
    [Decimal::Point, Decimal::Comma].iter().any(|decimal| number(cell, *decimal).is_some())
}

/// Splits `5,00 €`, `12%`, `-$5.00` or `CHF 5` into the number and its unit. Any other cell comes back whole, with an
/// empty unit. Signs that change the value, as in `(5.00)`, `5-` and `<5`, are not units.
pub(super) fn without_unit(cell: &str) -> (Cow<'_, str>, &str) {
    let is_currency = |sign: char| matches!(sign, '$' | '¢'..='¥' | '฿' | '\u{20a0}'..='\u{20cf}');
    let is_of_unit = |sign: char| sign.is_alphabetic() || is_currency(sign) || "%‰°/²³".contains(sign);
    let unsigned = cell.strip_prefix(['-', '−']).unwrap_or(cell);
    let (before_suffix, after_prefix) = (cell.trim_end_matches(is_of_unit), unsigned.trim_start_matches(is_of_unit));
    let (suffix, prefix) = (&cell[before_suffix.len()..], &unsigned[..unsigned.len() - after_prefix.len()]);
    // Only a currency stands before its number. `A1` and `Room 1` are names.
    let is_code = prefix.len() == 3 && prefix.bytes().all(|byte| byte.is_ascii_uppercase());
    let (bare, unit) = if !suffix.is_empty() {
        (Cow::from(before_suffix.trim_end()), suffix)
    } else if prefix.ends_with(is_currency) || is_code && after_prefix.starts_with(char::is_whitespace) {
        (Cow::from([&cell[..cell.len() - unsigned.len()], after_prefix.trim_start()].concat()), prefix)
    } else {
        return (cell.into(), "");
    };
    if is_number(&bare) { (bare, unit) } else { (cell.into(), "") }
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Reads `-1234.5`, `1,234.50`, `1 234,5` or `1.5E+3`. A whole number becomes an integer, however it is written.
pub(super) fn number(cell: &str, decimal: Decimal) -> Option<Numeral<'_>> {
    let (mark, other) = if decimal == Decimal::Point { ('.', ',') } else { (',', '.') };
    let unsigned = cell.strip_prefix(['-', '−', '+']).unwrap_or(cell);
    // Most cells are words or plain integers, and need none of the work below.
    match unsigned.as_bytes() {
        [b'1'..=b'9', ..] if cell.len() <= DIGITS_MAX && is_digits(cell) => {
            let value = cell.parse::<u64>().ok().map(Number::from);
            return Some(Numeral { value, fraction: "", is_rounded: false, doubt: None });
        }
        [b'0'..=b'9' | b'.' | b',', ..] => {}
        _ => return None,
    }
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).map_or((unsigned, None), |it| (it.0, Some(it.1)));
    let (whole, fraction) = mantissa.split_once(mark).map_or((mantissa, None), |it| (it.0, Some(it.1)));
    let (digits, after) = (ungrouped(whole, other)?, fraction.unwrap_or_default());
    if !is_digits(after) || fraction == Some("") || digits.is_empty() && after.is_empty() {
        return None;
    }
    let sign = if cell.starts_with(['-', '−']) { "-" } else { "" };
    let is_integer = exponent.is_none() && after.bytes().all(|byte| byte == b'0');
    let value = if is_integer {
        let integer = format!("{sign}0{digits}").parse::<i128>().ok();
        integer.and_then(|it| i64::try_from(it).map(Number::from).or(u64::try_from(it).map(Number::from)).ok())
    } else {
        let double: f64 = format!("{sign}0{digits}.{after}0e{}", exponent.unwrap_or("0")).parse().ok()?;
        if double.fract() == 0.0 && double.abs() < 1e15 {
            Some((double as i64).into())
        } else {
            Number::from_f64(double)
        }
    };
    // Doubles keep any 15 digits.
    let is_exact = |value: &Number| {
        exponent.is_none() && digits.len() + after.len() <= DIGITS_MAX
            || significant(&value.to_string()) == significant(&format!("{digits}{after}"))
    };
    let is_exact = value.as_ref().is_some_and(is_exact);
    let is_rounded = !is_exact && is_rounded(&format!("0{digits}.{after}0e{}", exponent.unwrap_or("0")));
    let doubts = [
        (digits.len() > 1 && digits.starts_with('0'), "has a leading zero"),
        (cell.starts_with('+'), "has a plus sign"),
        (is_integer && digits.len() > DIGITS_MAX || !is_exact, "has too many digits"),
        // Telephone numbers have such spaces, and `12E3` is a part number.
        (fraction.is_none() && (whole.contains(' ') || exponent.is_some_and(is_digits)), "may be a code"),
    ];
    let doubt = doubts.into_iter().find(|(holds, _)| *holds).map(|(_, doubt)| doubt);
    Some(Numeral { value, fraction: after, is_rounded, doubt })
}

/// Returns the digits of a whole number without the separators between its thousands.
fn ungrouped(text: &str, mark: char) -> Option<String> {
    let Some(separator) = text.chars().find(|c| !c.is_ascii_digit()) else { return Some(text.into()) };
    let (first, rest) = text.split_once(separator)?;
    let is_grouped = [mark, ' ', '\u{a0}', '\u{202f}', '\'', '’'].contains(&separator)
        && (1..=3).contains(&first.len())
        && !first.starts_with('0')
        && rest.split(separator).all(|group| group.len() == 3 && is_digits(group));
    is_grouped.then(|| text.replace(separator, ""))
}

/// Reads a date, with or without a time.
///
/// `order` matters only if the year is last, and the month is a number.
pub(super) fn date(cell: &str, order: DateOrder) -> Option<Moment> {
    let (day, time) = match cell.find(':') {
        Some(colon) => cell[..colon]
            .rfind([' ', 'T'])
            .map(|at| (cell[..at].trim_end_matches([' ', ',']), Some(&cell[at + 1..])))?,
        None => (cell, None),
    };
    let [first, second, third] = three_parts(day)?;
    let month_number = |name: &str| {
        let is_it = |month: &&str| {
            month.get(..name.len()).is_some_and(|start| name.len() >= 3 && start.eq_ignore_ascii_case(name))
        };
        MONTHS.iter().position(is_it).map(|at| at as i8 + 1)
    };
    let (year, month, day) = match order {
        _ if first.len() == 4 && is_digits(first) => (first, second, third),
        _ if month_number(first).is_some() => (third, first, second),
        _ if month_number(second).is_some() => (third, second, first),
        DateOrder::DayFirst => (third, second, first),
        DateOrder::MonthFirst => (third, first, second),
    };
    let year = year.parse().ok().filter(|_| year.len() == 4 && is_digits(year))?;
    let day = Date::new(year, month_number(month).or_else(|| small(month))?, small(day)?).ok()?;
    let Some(time) = time else { return Some(Moment { day, time: None, written_digits: 0, has_offset: false }) };
    let (clock, offset) = split_offset(time)?;
    let (time, written_digits) = time_of_day(clock)?;
    // Strings with negative years would sort in the wrong order.
    let utc = day.to_datetime(time).checked_sub(offset.unwrap_or_default()).ok().filter(|it| it.year() >= 0)?;
    Some(Moment { day: utc.date(), time: Some(utc.time()), written_digits, has_offset: offset.is_some() })
}

/// Splits `Z`, `UTC`, `+02`, `+0200` or `+02:00` off the end of a time. Returns `None` for an invalid offset.
fn split_offset(time: &str) -> Option<(&str, Option<SignedDuration>)> {
    if let Some(clock) = time.strip_suffix('Z').or(time.strip_suffix("UTC")) {
        return Some((clock.trim_end(), Some(SignedDuration::ZERO)));
    }
    let Some(at) = time.find(['+', '-']) else { return Some((time, None)) };
    // The cell's own day may lie outside the range of `Timestamp`, as 9999-12-31 does.
    let midnight: Timestamp = format!("1970-01-01T00:00{}", &time[at..]).parse().ok()?;
    // No zone is further from UTC. `09:00-17:00` is a span of time.
    let offset = Some(-midnight.as_second()).filter(|seconds| (-12 * 3600..=14 * 3600).contains(seconds))?;
    Some((time[..at].trim_end(), Some(SignedDuration::from_secs(offset))))
}

/// Returns whether a cell looks like a date whose year has two digits.
pub(super) fn has_short_year(cell: &str) -> bool {
    let day = cell.split(' ').next().unwrap_or_default();
    three_parts(day).is_some_and(|[first, second, year]| {
        small(first).is_some() && second.len() <= 3 && year.len() == 2 && is_digits(year)
    })
}

fn three_parts(day: &str) -> Option<[&str; 3]> {
    if day.len() > 20 {
        return None;
    }
    let has_name = day.bytes().any(|byte| byte.is_ascii_alphabetic());
    let separator = day.chars().find(|c| "/-.".contains(*c));
    let parts: Vec<&str> = match has_name {
        true => day.split(['/', '-', '.', ' ', ',']).filter(|part| !part.is_empty()).collect(),
        false => day.split(separator?).collect(),
    };
    parts.try_into().ok()
}

/// Reads one or two digits.
fn small(text: &str) -> Option<i8> {
    text.parse().ok().filter(|_| text.len() <= 2 && is_digits(text))
}

/// Reads `13:45`, `13:45:10`, `13:45:10.123` or `1:45 PM`. Returns the time, and the number of digits after its second.
fn time_of_day(text: &str) -> Option<(Time, usize)> {
    let clock = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let (whole, fraction) = clock.trim_end().split_once(['.', ',']).unwrap_or((clock.trim_end(), ""));
    let parts = whole.split(':').map(small).collect::<Option<Vec<i8>>>()?;
    if parts.len() > 3 || !fraction.is_empty() && parts.len() < 3 || fraction.len() > 9 || !is_digits(fraction) {
        return None;
    }
    let (&[hour, minute], second) = (parts.first_chunk::<2>()?, parts.get(2).copied().unwrap_or(0));
    let hour = match text[clock.len()..].to_ascii_lowercase().as_str() {
        "" => hour,
        "am" if (1..=12).contains(&hour) => hour % 12,
        "pm" if (1..=12).contains(&hour) => hour % 12 + 12,
        _ => return None,
    };
    let nanosecond = fraction.bytes().chain([b'0'; 9]).take(9).fold(0, |sum, digit| 10 * sum + i32::from(digit - b'0'));
    Some((Time::new(hour, minute, second, nanosecond).ok()?, fraction.len()))
}
