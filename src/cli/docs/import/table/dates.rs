//! Decides whether the cells of a column are dates, and in which order.

use super::cell::{DateOrder, Example, date};

const ORDERS: [DateOrder; 2] = [DateOrder::DayFirst, DateOrder::MonthFirst];
/// The fewest digits of a date, as in `1 May 2024`.
const DIGITS_MIN: usize = 5;
const ORDER_ADVICE: &str = "give the type date-dmy or date-mdy with --types";

/// Collects the evidence for dates in one column.
#[derive(Default)]
pub(super) struct DateSurvey {
    /// For each of [`ORDERS`].
    fitting: [u64; 2],
    misfits: [Example; 2],
    /// The first date that depends on the order, and the first such date with dots.
    ambiguous: Example,
    dotted: Example,
    /// For slashes and for dashes: whether a date fits only one order, and the first date that depends on the order.
    /// A date of another form may come from another writer, so it proves nothing.
    forms: [(bool, Example); 2],
    /// The first cell such as `6.1.7601`, which is no likely date.
    code: Example,
    /// The first cell such as `2024.1.2` or `16.1.1200`, which is a likely date and a likely version.
    version: Example,
}

impl DateSurvey {
    pub(super) fn add(&mut self, cell: &str, line: u64, is_number: bool) {
        let may_be_date = !is_number && cell.bytes().filter(u8::is_ascii_digit).count() >= DIGITS_MIN;
        let dates = ORDERS.map(|order| if may_be_date { date(cell, order) } else { None });
        for (at, date) in dates.iter().enumerate() {
            self.fitting[at] += u64::from(date.is_some());
            self.misfits[at].note(date.is_none(), cell, line, "is no date like the others");
        }
        let Some(day) = dates.iter().flatten().next().filter(|day| *day != cell) else { return };
        let (becomes, has_dots) = (format_args!("becomes {day}"), cell.contains('.'));
        if has_dots {
            self.dotted.note(dates[0] != dates[1], cell, line, becomes);
        } else {
            let (is_proven, first) = &mut self.forms[usize::from(cell.contains('-'))];
            *is_proven |= dates.contains(&None);
            for example in [first, &mut self.ambiguous] {
                example.note(dates[0] != dates[1], cell, line, "is ambiguous");
            }
        }
        // No code has a time or the name of a month. Databases write these days for "never" and "always".
        let is_turn_of_year = day.ends_with("-12-31") || day.ends_with("-01-01") && (cell.len() == 10 || !has_dots);
        let is_limit = ["9999", "0001"].contains(&&day[..4]) || is_turn_of_year;
        if !is_limit && !cell.contains(|c: char| c == ':' || c.is_alphabetic()) {
            self.code.note(
                !("1000".."2200").contains(&&day[..4]),
                cell,
                line,
                "may be a code; the type date in --types makes it a date",
            );
            self.version.note(&day[..4] < "1900" || has_dots && cell.starts_with(&day[..4]), cell, line, becomes);
        }
    }

    /// Returns the number of cells that fit the better order.
    pub(super) fn fitting(&self) -> u64 {
        self.fitting[0].max(self.fitting[1])
    }

    /// Returns the order and a note, for a column without a given type. The error says why the column stays text.
    pub(super) fn guess(&self) -> Result<(DateOrder, Option<String>), String> {
        let (order, note) = self.confirm(None)?;
        self.code.forbid()?;
        if order == DateOrder::MonthFirst && !self.dotted.is_none() {
            self.misfits[0].forbid().map_err(|why| format!("{why}; {ORDER_ADVICE}"))?;
        }
        Ok((order, note.or(self.version.get().map(|cell| format!("{cell}; the type text in --types keeps the cells")))))
    }

    /// Returns the order and a note, for a column that the user calls dates.
    pub(super) fn confirm(&self, given: Option<DateOrder>) -> Result<(DateOrder, Option<String>), String> {
        let order = given.unwrap_or(ORDERS[usize::from(self.fitting[1] > self.fitting[0])]);
        self.misfits[order as usize].forbid()?;
        if given.is_some() {
            return Ok((order, None));
        } else if !self.misfits.iter().all(Example::is_none) {
            let note = |cell| format!("{cell}, and takes the order of dates in another form; the type text keeps it");
            let unproven = self.forms.iter().find_map(|(is_proven, first)| first.get().filter(|_| !is_proven));
            return Ok((order, unproven.map(note)));
        }
        self.ambiguous.forbid().map_err(|why| format!("{why}; {ORDER_ADVICE}"))?;
        Ok((
            order,
            self.dotted.get().map(|cell| {
                format!("{cell}, with the day first; if that is wrong, give the type date-mdy or text with --types")
            }),
        ))
    }
}
