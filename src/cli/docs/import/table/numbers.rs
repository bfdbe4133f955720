//! Decides whether the cells of a column are numbers, and with which decimal mark.
//!
//! Only the column's own cells and the user decide the mark. A column whose cells may be something else, such as
//! versions or codes, becomes numbers only if the user gives it that type.

use super::cell::{Decimal, Example, Numeral, number, without_unit};
use std::net::Ipv4Addr;

const DECIMALS: [Decimal; 2] = [Decimal::Point, Decimal::Comma];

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
struct Reading {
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

impl Reading {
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
    readings: [Reading; 2],
    /// The first number with a point or a comma.
    ambiguous: Example,
    /// The first cell, as long as all cells are addresses of IPv4.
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
        for (reading, decimal) in self.readings.iter_mut().zip(DECIMALS) {
            let numeral = number(&bare, decimal);
            is_number |= numeral.is_some();
            reading.fitting += u64::from(numeral.is_some());
            reading.misfit.note(numeral.is_none(), cell, line, "is no number");
            if let Some(numeral) = numeral.filter(|_| reading.misfit.is_none()) {
                reading.has_groups |= bare.contains(if decimal == Decimal::Point { ',' } else { '.' });
                reading.add(numeral, &bare, line);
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
        self.readings[0].fitting.max(self.readings[1].fitting)
    }

    /// Returns whether more cells are numbers with a decimal point than with a decimal comma.
    pub(super) fn has_points(&self) -> bool {
        self.reading(Decimal::Point).fitting > self.reading(Decimal::Comma).fitting
    }

    fn reading(&self, decimal: Decimal) -> &Reading {
        &self.readings[decimal as usize]
    }

    /// Returns the mark for a column without a given type. The error says why the column stays text.
    pub(super) fn guess(&self, hints: MarkHints) -> Result<Decimal, String> {
        let decimal = self.mark(hints.given)?;
        let reading = self.reading(decimal);
        let advised = |why| format!("{why}; the type number in --types converts the column");
        self.with_unit.forbid().and_then(|()| reading.forbid_doubts()).map_err(advised)?;
        if !self.has_non_address {
            self.address.forbid().map_err(advised)?;
        }
        if decimal == Decimal::Comma && hints.given.is_none() && !hints.is_comma_usual && !reading.has_groups {
            reading.marked.forbid().map_err(|why| format!("{why}; --decimal comma makes it a number"))?;
        }
        Ok(decimal)
    }

    /// Returns the mark for a column that the user calls numbers, and a note on what its cells lose.
    pub(super) fn confirm(&self, given: Option<Decimal>, may_round: bool) -> Result<(Decimal, Option<String>), String> {
        let decimal = self.mark(given)?;
        let reading = self.reading(decimal);
        reading.too_large.forbid()?;
        if !may_round {
            let advice = "keep its digits with the type text, or give the type rounded";
            reading.rounded.forbid().map_err(|why| format!("{why}: {advice}"))?;
        }
        let unit = self.with_unit.get().map(|cell| format!("{cell}, which is not stored"));
        Ok((decimal, unit.into_iter().chain(reading.rounded.get()).reduce(|one, other| format!("{one}; {other}"))))
    }

    /// Returns the decimal mark with which all cells are numbers of one unit.
    fn mark(&self, given: Option<Decimal>) -> Result<Decimal, String> {
        let decimal = given.unwrap_or(DECIMALS[usize::from(self.readings[1].fitting > self.readings[0].fitting)]);
        let misfit = &self.reading(decimal).misfit;
        misfit.forbid().map_err(|why| format!("{why}; --missing names texts that stand for no value"))?;
        self.other_unit.forbid()?;
        // `2.5` and `1.234,50` fit only one mark, but `1.234` fits both. `1,234,567` may be a list.
        let is_proven =
            self.readings.iter().any(|it| !it.misfit.is_none()) && self.reading(decimal).fraction_lengths > 1;
        if given.is_none() && !is_proven {
            self.ambiguous.forbid().map_err(|why| format!("{why}; add --decimal point or --decimal comma"))?;
        }
        Ok(decimal)
    }
}
