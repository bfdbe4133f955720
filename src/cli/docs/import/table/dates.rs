//! Decides whether the cells of a column are dates, and in which order.

use super::cell::{DateOrder, Example, Moment, date, has_short_year, start};

const ORDERS: [DateOrder; 2] = [DateOrder::DayFirst, DateOrder::MonthFirst];
/// The fewest digits of a date, as in `1/2/24`.
const DIGITS_MIN: usize = 4;
const SEPARATORS: [char; 3] = ['.', '/', '-'];
const ORDER_ADVICE: &str = "give the type date-dmy or date-mdy with --types";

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
    pub(super) fn date_like(&self) -> u64 {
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
