//! Finds the delimiter and the header of a table, from its first rows.

use super::cell::is_value;
use super::options::Options;
use super::rows::{Dialect, Quotes, Rows};
use crate::cli::escape::from_spreadsheet;
use std::collections::BTreeMap;
use std::io::{self, Read};

/// The size of the start that decides, in bytes and in rows.
const SAMPLE_BYTES: u64 = 1 << 20;
const SAMPLE_ROWS: usize = 200;
/// The most rows above a header.
const TITLE_ROWS_MAX: usize = 30;
/// Of delimiters that fit equally well, the last wins: commas are the most likely to be part of the values.
const DELIMITERS: [u8; 4] = [b'|', b',', b';', b'\t'];

/// Where the parts of a table are.
#[derive(Debug)]
pub(in crate::cli::docs::import) struct Layout {
    /// Starts at the header, if there is one.
    pub(super) dialect: Dialect,
    pub(super) has_header: bool,
    /// Number of rows with text above a header that was not given.
    pub(super) title_rows: usize,
    /// An empty name stands for a column without a name.
    pub(super) names: Vec<String>,
}

struct Row {
    line: u64,
    cells: Vec<String>,
}

impl Row {
    fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells.iter().map(|cell| cell.trim()).filter(|cell| !cell.is_empty())
    }

    /// Returns the number of cells up to the last one with text.
    fn used(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.trim().is_empty()).map_or(0, |at| at + 1)
    }
}

/// Returns the start of a table for [`Layout::find`].
pub(in crate::cli::docs::import) fn sample(input: impl Read) -> io::Result<String> {
    let mut start = Vec::new();
    input.take(SAMPLE_BYTES).read_to_end(&mut start)?;
    Ok(String::from_utf8_lossy(&start).into_owned())
}

impl Layout {
    pub(in crate::cli::docs::import) fn find(sample: &str, options: &Options) -> Result<Self, String> {
        // Excel reads such a first line, so programs write one.
        let stated = sample.strip_prefix("sep=").map(str::as_bytes).and_then(|rest| match rest {
            [delimiter, b'\r' | b'\n', ..] => Some(*delimiter),
            _ => None,
        });
        let first_line = options.header_line.unwrap_or(1 + u64::from(stated.is_some()));
        let quotes = |quoted| if options.has_quotes { quoted } else { Quotes::Plain };
        let rows = |delimiter| first_rows(sample, Dialect { delimiter, quotes: quotes(Quotes::Unchecked), first_line });
        let delimiter = options.delimiter.or(stated).unwrap_or_else(|| {
            let fitting = DELIMITERS.into_iter().filter_map(|delimiter| Some((fit(&rows(delimiter))?, delimiter)));
            fitting.max_by_key(|(fit, _)| *fit).map_or(b',', |(_, delimiter)| delimiter)
        });
        let mut dialect = Dialect { delimiter, quotes: quotes(Quotes::Checked), first_line };
        if !options.columns.is_empty() {
            return Ok(Layout {
                dialect,
                has_header: options.header_line.is_some(),
                title_rows: 0,
                names: options.columns.clone(),
            });
        }
        let rows = rows(delimiter);
        let title_rows = if options.header_line.is_some() { 0 } else { count_title_rows(&rows) };
        let Some(header) = rows.get(title_rows) else {
            // The check names the cause better, if there is one.
            Rows::new(sample.as_bytes(), dialect).next()?;
            return Err("the table has no header in its first MiB".into());
        };
        if title_rows == 1 && options.delimiter.or(stated).is_none() && may_be_one_column(sample, &rows) {
            return Err(format!(
                "line {0} may be a title, or the header of one column with commas in its text: confirm the title \
                 with --header-line {1}, or the one column with --delimiter tab",
                rows[0].line, header.line
            ));
        }
        // Years are usual names of columns.
        let is_year = |cell: &str| cell.len() == 4 && cell.parse().is_ok_and(|year: u16| (1900..2200).contains(&year));
        let is_data = |cell: &&str| is_value(cell) && (!is_year(cell) || header.filled().count() == 1);
        if let Some(value) = header.filled().find(is_data).filter(|_| options.header_line.is_none()) {
            return Err(format!(
                "line {0} should be the header, but '{value}' looks like data: name the columns with --columns, or \
                 confirm with --header-line {0}",
                header.line
            ));
        }
        dialect.first_line = header.line;
        // A header may have line breaks to keep its column narrow.
        let name = |cell: &String| from_spreadsheet(cell).unwrap_or(cell).trim().replace('\n', " ");
        Ok(Layout { dialect, has_header: true, title_rows, names: header.cells.iter().map(name).collect() })
    }

    pub(in crate::cli::docs::import) fn width(&self) -> usize {
        self.names.len()
    }
}

/// The rows before an error are enough for a guess. The survey reports the error.
fn first_rows(sample: &str, dialect: Dialect) -> Vec<Row> {
    let mut rows = Rows::new(sample.as_bytes(), dialect);
    let next = || rows.next().ok()?.map(|(line, cells)| Row { line, cells: cells.iter().map(String::from).collect() });
    std::iter::from_fn(next).take(SAMPLE_ROWS).collect()
}

/// Returns how many rows have the most frequent number of cells above 1, and that number.
fn usual_width(rows: &[Row]) -> Option<(usize, usize)> {
    let mut counts = BTreeMap::new();
    rows.iter().filter(|row| row.cells.len() > 1).for_each(|row| *counts.entry(row.cells.len()).or_insert(0) += 1);
    counts.into_iter().map(|(width, count)| (count, width)).max()
}

/// Rates how well a delimiter has split the rows. `None` if the delimiter occurs in only a few values.
fn fit(rows: &[Row]) -> Option<(usize, usize)> {
    let first = rows.iter().take(TITLE_ROWS_MAX + 1).position(|row| row.cells.len() > 1)?;
    let split = rows.iter().filter(|row| row.cells.len() > 1).count();
    usual_width(rows).filter(|_| first == 0 && 3 * split >= rows.len() || split > 1 && 2 * split > rows.len() - first)
}

/// Returns whether the rows look like `name`, `Smith, John`, `Doe, Jane`: a blank follows each comma, as in prose.
fn may_be_one_column(sample: &str, rows: &[Row]) -> bool {
    let [first, second, ..] = rows else { return false };
    let is_prose = sample.contains(", ") && sample.split(',').skip(1).all(|rest| rest.starts_with(' '));
    let is_split_at_commas = !sample.contains([';', '\t', '|']);
    is_prose && is_split_at_commas && first.cells.len() == 1 && second.line == first.line + 1
}

/// Counts the rows above the header. Spreadsheets pad them with delimiters, so only cells with text count.
fn count_title_rows(rows: &[Row]) -> usize {
    if fit(rows).is_none() {
        return 0;
    }
    let mut widths: Vec<usize> = rows.iter().map(|row| row.filled().count()).filter(|width| *width > 1).collect();
    widths.sort_unstable();
    let Some(&width) = widths.get(widths.len() / 2) else { return 0 };
    let is_title = |pair: &[Row]| {
        let (row, next, filled) = (&pair[0], &pair[1], pair[0].filled().count());
        let is_next_a_header = next.filled().count() > filled && !next.filled().any(is_value);
        let is_set_apart = next.line > row.line + 1 || row.filled().any(|cell| is_value(cell) || cell.ends_with(':'));
        // pandas and R leave the first column without a name.
        let names_rest = row.cells[0].is_empty() && filled + 1 == width && row.used() == width;
        !names_rest
            && (filled == 1
                || 2 * filled <= width
                || filled < width && is_set_apart && (is_next_a_header || next.filled().count() < width))
    };
    rows.windows(2).take(TITLE_ROWS_MAX).take_while(|pair| is_title(pair)).count()
}
