//! The first rows of a table, from which its layout is guessed.

use super::rows::{Dialect, Rows};
use std::collections::BTreeMap;
use std::io::{self, Read};

/// The size of the start that decides, in bytes and in rows.
const SAMPLE_BYTES: u64 = 1 << 20;
const SAMPLE_ROWS: usize = 200;
/// The most rows above a header.
pub(super) const TITLE_ROWS_MAX: usize = 30;

pub(super) struct Row {
    pub(super) line: u64,
    pub(super) cells: Vec<String>,
}

impl Row {
    pub(super) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells.iter().map(|cell| cell.trim()).filter(|cell| !cell.is_empty())
    }

    /// Returns the number of cells up to the last one with text.
    pub(super) fn used(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.trim().is_empty()).map_or(0, |at| at + 1)
    }

    /// Returns the number of empty lines between this row and the next.
    pub(super) fn gap_to(&self, next: &Row) -> u64 {
        let breaks: usize = self.cells.iter().map(|cell| cell.matches('\n').count()).sum();
        next.line.saturating_sub(self.line + breaks as u64 + 1)
    }
}

/// Returns the start of a table.
pub(in crate::cli::docs::import) fn sample(input: impl Read) -> io::Result<String> {
    let mut start = Vec::new();
    input.take(SAMPLE_BYTES).read_to_end(&mut start)?;
    // Half a row would look irregular.
    if start.len() as u64 == SAMPLE_BYTES {
        start.truncate(memchr::memrchr2(b'\n', b'\r', &start).unwrap_or(start.len()));
    }
    Ok(String::from_utf8_lossy(&start).into_owned())
}

/// Returns the first rows, and whether a quote stands in the middle of a cell. The rows before an error are enough for a
/// guess. The survey reports the error.
pub(super) fn first_rows(sample: &str, dialect: Dialect) -> (Vec<Row>, bool) {
    let mut rows = Rows::new(sample.as_bytes(), Dialect { is_lenient: true, ..dialect });
    let next = || rows.next().ok()?.map(|(line, cells)| Row { line, cells: cells.iter().map(String::from).collect() });
    (std::iter::from_fn(next).take(SAMPLE_ROWS).collect(), rows.seen().has_stray_quote)
}

/// Returns how many rows have the most frequent number of cells above 1, and that number. `None` if the delimiter occurs in
/// only a few values.
pub(super) fn fit(rows: &[Row]) -> Option<(usize, usize)> {
    let first = rows.iter().take(TITLE_ROWS_MAX + 1).position(|row| row.cells.len() > 1)?;
    let mut counts = BTreeMap::new();
    rows.iter().filter(|row| row.cells.len() > 1).for_each(|row| *counts.entry(row.cells.len()).or_insert(0) += 1);
    let split: usize = counts.values().sum();
    let usual = counts.into_iter().map(|(width, count)| (count, width)).max();
    usual.filter(|_| first == 0 && 3 * split >= rows.len() || split > 1 && 2 * split > rows.len() - first)
}

/// Returns whether a blank follows each comma.
pub(super) fn is_prose(text: &str) -> bool {
    text.split(',').skip(1).all(|rest| rest.starts_with(' '))
}
