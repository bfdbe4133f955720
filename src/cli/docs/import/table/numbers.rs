//! Decides whether the cells of a column are numbers, and with which decimal mark.
//!
//! Only the column's own cells and the user prove a mark. Other columns give a guess, which the report shows.

use super::cell::{Decimal, Example, Numeral, number};
use serde_json::Number;
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::net::Ipv4Addr;

const DECIMALS: [Decimal; 2] = [Decimal::Point, Decimal::Comma];
const MARK_ADVICE: &str = "add --decimal point or --decimal comma";

/// The way of writing numbers that a column proves.
#[derive(Clone, Copy)]
pub(super) struct Notation {
    pub(super) decimal: Decimal,
    /// Whether the other mark separates thousands.
    pub(super) has_groups: bool,
}

/// What is known about the decimal mark from outside a column.
#[derive(Clone, Copy)]
pub(super) struct MarkHints {
    pub(super) given: Option<Decimal>,
    /// What the other columns prove.
    pub(super) usual: Option<Notation>,
    pub(super) delimiter: u8,
    /// Whether some column has decimal points, even among other texts.
    pub(super) has_points: bool,
}

/// The evidence for one decimal mark.
#[derive(Default)]
struct Reading {
    fitting: u64,
    misfit: Example,
    /// The first cell that fits, but may be meant as text.
    doubt: Example,
    too_large: Example,
    rounded: Example,
    /// The first cell with a point or a comma, and the first such as `1E-3`, each with its value.
    marked: Example,
    bare_exponent: Example,
    /// The first cell such as `12E-3`. It is a number only beside a cell such as `4.7E-3`.
    long_mantissa: Example,
    has_plain_exponent: bool,
    /// Number of fractions that end in a zero.
    padded_cells: u64,
    has_groups: bool,
    /// Bit `n` is set if a fraction has `n` digits.
    fraction_lengths: u64,
    /// The longest fraction that ends in a zero: its length, and its cell.
    padded: (usize, Example),
    /// The hash of the first cell with each value, and its line.
    spellings: HashMap<Number, (u64, u64)>,
    /// The first cell that becomes equal to a different one, and the first of those that is `n.1` or `n.10`.
    merged: Example,
    merged_version: Example,
    has_non_version: bool,
    /// Whether a cell is neither like `10.2020` nor like `2020.10`.
    has_non_month: bool,
    /// The first cell such as `4.00638E+12`, which is how spreadsheets show a long code.
    shortened: Example,
}

/// Returns whether a cell may be a month and a year, in either order.
fn is_month(cell: &str) -> bool {
    let is_pair = |month: &str, year: &str| {
        month.len() <= 2 && matches!((month.parse::<u8>(), year.parse::<u16>()), (Ok(1..=12), Ok(1900..2100)))
    };
    cell.split_once('.').is_some_and(|(first, second)| is_pair(first, second) || is_pair(second, first))
}

impl Reading {
    fn add(&mut self, Numeral { value, fraction, is_rounded, doubt }: Numeral<'_>, cell: &str, line: u64, room: usize) {
        self.doubt.note(doubt.is_some(), cell, line, doubt.unwrap_or_default());
        self.fraction_lengths |= 1 << fraction.len().min(63);
        self.too_large.note(value.is_none(), cell, line, "is too large");
        let Some(value) = value else { return };
        let becomes = format_args!("becomes {value}");
        self.rounded.note(is_rounded, cell, line, becomes);
        self.marked.note(cell.contains(['.', ',']), cell, line, becomes);
        self.bare_exponent.note(fraction.is_empty() && cell.contains(['e', 'E']), cell, line, becomes);
        self.has_non_month = self.has_non_month || !is_month(cell);
        if let Some((mantissa, exponent)) = cell.split_once(['e', 'E']) {
            let is_shortened =
                cell.contains("E+") && fraction.len() <= 5 && matches!(exponent.parse::<u8>(), Ok(11..=21));
            let remark = format_args!("{becomes}, but a spreadsheet may have cut the digits of a long code");
            self.shortened.note(is_shortened, cell, line, remark);
            self.has_plain_exponent |= !fraction.is_empty();
            self.long_mantissa.note(mantissa.matches(char::is_numeric).count() > 1, cell, line, "may be a code");
        }
        self.padded_cells += u64::from(fraction.ends_with('0'));
        if fraction.ends_with('0') && fraction.len() > self.padded.0 {
            self.padded = (fraction.len(), Example::default());
            self.padded.1.note(true, cell, line, becomes);
        }
        self.has_non_version |= cell.starts_with('-') || !matches!(fraction.as_bytes(), [_] | [b'1'..=b'9', _]);
        let hash = self.spellings.hasher().hash_one(cell);
        if let Some(&(other, first)) = self.spellings.get(&value) {
            self.merged.note(
                other != hash,
                cell,
                line,
                format_args!("{becomes}, as a different cell in line {first} does"),
            );
            let is_version = other != hash && (cell.ends_with(".1") || cell.ends_with(".10"));
            self.merged_version.note(
                is_version,
                cell,
                line,
                format_args!("may be another version than that in line {first}"),
            );
        } else if self.spellings.len() < room {
            self.spellings.insert(value.clone(), (hash, line));
        }
    }

    /// Returns whether a fraction ends in a zero, although other cells show that their writer does not pad.
    fn has_needless_zero(&self) -> bool {
        self.padded.0 > self.fraction_lengths.trailing_zeros() as usize
    }
}

/// Collects the evidence for numbers in one column.
#[derive(Default)]
pub(super) struct NumberSurvey {
    /// For each of [`DECIMALS`].
    readings: [Reading; 2],
    /// The first number with a point or a comma.
    ambiguous: Example,
    /// The first cell, as long as all cells are addresses of IPv4.
    address: Example,
    has_non_address: bool,
    spellings_max: usize,
}

impl NumberSurvey {
    /// Remembers how the first `spellings_max` different values are written.
    pub(super) fn new(spellings_max: usize) -> Self {
        NumberSurvey { spellings_max, ..NumberSurvey::default() }
    }

    /// Returns whether the cell is a number.
    pub(super) fn add(&mut self, cell: &str, line: u64) -> bool {
        let mut is_number = false;
        for (reading, decimal) in self.readings.iter_mut().zip(DECIMALS) {
            let numeral = number(cell, decimal);
            is_number |= numeral.is_some();
            reading.fitting += u64::from(numeral.is_some());
            reading.misfit.note(numeral.is_none(), cell, line, "is no number like the others");
            if let Some(numeral) = numeral.filter(|_| reading.misfit.is_none()) {
                reading.has_groups |= cell.contains(if decimal == Decimal::Point { ',' } else { '.' });
                reading.add(numeral, cell, line, self.spellings_max);
            }
        }
        self.ambiguous.note(is_number && cell.contains(['.', ',']), cell, line, "is ambiguous");
        self.has_non_address = self.has_non_address || cell.parse::<Ipv4Addr>().is_err();
        self.address.note(!self.has_non_address, cell, line, "may be an IP address");
        is_number
    }

    /// Returns the number of cells that fit the better mark.
    pub(super) fn fitting(&self) -> u64 {
        self.readings[0].fitting.max(self.readings[1].fitting)
    }

    /// Returns the notation if the cells leave no doubt, as `2.5` or `1.234,50` do.
    pub(super) fn notation(&self) -> Option<Notation> {
        let decimal = match self.readings.each_ref().map(|it| it.misfit.is_none()) {
            [true, false] => Decimal::Point,
            [false, true] => Decimal::Comma,
            _ => return None,
        };
        let reading = self.reading(decimal);
        (reading.fraction_lengths > 1).then_some(Notation { decimal, has_groups: reading.has_groups })
    }

    /// Returns whether more cells are numbers with a decimal point than with a decimal comma.
    pub(super) fn has_points(&self) -> bool {
        self.reading(Decimal::Point).fitting > self.reading(Decimal::Comma).fitting
    }

    fn reading(&self, decimal: Decimal) -> &Reading {
        &self.readings[decimal as usize]
    }

    /// Returns the mark and a note, for a column without a given type. The error says why the column stays text.
    pub(super) fn guess(&self, hints: MarkHints) -> Result<(Decimal, Option<String>), String> {
        let (decimal, guessed) = self.mark(hints)?;
        let reading = self.reading(decimal);
        reading.doubt.forbid()?;
        if !reading.has_plain_exponent {
            reading.long_mantissa.forbid()?;
        }
        if !self.has_non_address {
            self.address.forbid()?;
        } else if !reading.has_non_version {
            reading.merged_version.forbid()?;
        }
        // `1,2` may be a list. Semicolons between the cells speak against that, unless another column has decimal points.
        let is_usual: bool = hints.delimiter == b';' && !hints.has_points;
        let may_be_list = hints.given.is_none() && decimal == Decimal::Comma && !is_usual;
        let changes = [
            (true, &reading.merged),
            (reading.has_needless_zero() || !reading.has_non_month, &reading.padded.1),
            (true, &reading.shortened),
            (may_be_list, &reading.marked),
            (reading.marked.is_none(), &reading.bare_exponent),
        ];
        let first = changes.into_iter().filter(|(matters, _)| *matters).find_map(|(_, example)| example.get());
        // A lost difference or lost digits need their own note, also beside another one.
        let change = joined([first.filter(|_| guessed.is_none()), reading.merged.get(), reading.shortened.get()]);
        let change = change.map(|change| format!("{change}; the type text in --types keeps the cells"));
        Ok((decimal, joined([guessed, change])))
    }

    /// Returns the mark and a note, for a column that the user calls numbers.
    pub(super) fn confirm(&self, hints: MarkHints, may_round: bool) -> Result<(Decimal, Option<String>), String> {
        let (decimal, guessed) = self.mark(hints)?;
        let reading = self.reading(decimal);
        reading.too_large.forbid()?;
        match reading.rounded.get() {
            Some(cell) if !may_round => {
                Err(format!("{cell}: keep its digits with the type text, or give the type rounded"))
            }
            rounded => Ok((decimal, joined([guessed, rounded, reading.merged.get()]))),
        }
    }

    /// Returns the decimal mark, and a note if it is a guess.
    fn mark(&self, MarkHints { given, usual, delimiter, .. }: MarkHints) -> Result<(Decimal, Option<String>), String> {
        let best = DECIMALS[usize::from(self.readings[1].fitting > self.readings[0].fitting)];
        if let Some(misfit) = self.reading(given.unwrap_or(best)).misfit.get() {
            return Err(format!("{misfit}; --missing names texts that stand for no value"));
        }
        let proven = given.or(self.notation().map(|it| it.decimal));
        let Some(ambiguous) = self.ambiguous.get().filter(|_| proven.is_none()) else {
            return Ok((proven.unwrap_or(best), None));
        };
        let is_likely = |it: &Notation| {
            let reading = self.reading(it.decimal);
            // Spreadsheets write semicolons where the decimal mark is a comma.
            let is_unusual = matches!((it.decimal, delimiter), (Decimal::Point, b';') | (Decimal::Comma, b','));
            // One measurement in ten ends in a zero by chance.
            let is_round_thousand =
                reading.has_needless_zero() || is_unusual && 4 * reading.padded_cells > reading.fitting;
            // `1.234` is a thousand only if other columns have such groups, too.
            reading.misfit.is_none() && (it.has_groups || !reading.has_groups && !is_round_thousand)
        };
        let decimal = usual.filter(is_likely).ok_or_else(|| format!("{ambiguous}; {MARK_ADVICE}"))?.decimal;
        let note = |cell| format!("{cell}, by the decimal mark of other columns; if that is wrong, {MARK_ADVICE}");
        Ok((decimal, self.reading(decimal).marked.get().map(note)))
    }
}

/// Makes one note of the different `notes`.
fn joined<const N: usize>(notes: [Option<String>; N]) -> Option<String> {
    let mut notes = Vec::from_iter(notes.into_iter().flatten());
    notes.dedup();
    (!notes.is_empty()).then(|| notes.join("; and "))
}
