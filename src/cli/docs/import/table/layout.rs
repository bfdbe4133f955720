//! Finds the delimiter and the header of a table, from a sample of its first rows.
//!
//! Spreadsheets put titles above the header, and several delimiters may split the same rows evenly. The heuristics here choose
//! only if the sample gives a reason, and the report shows the choice. Otherwise the error names the option that decides.

use super::cell::{CellKind, is_value, kind, start};
use super::options::Options;
use super::rows::{Dialect, Rows};
use crate::base::words::{counted, list};
use crate::cli::escape::from_spreadsheet;
use crate::service::documents::query::ID;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};

/// Maximum size of the sample, in bytes and in rows.
const SAMPLE_BYTES: u64 = 1 << 20;
const SAMPLE_ROWS: usize = 200;
/// The most rows above a header.
const TITLE_ROWS_MAX: usize = 30;
const DELIMITERS: [u8; 4] = *b"|,;\t";

/// Where the parts of a table are.
#[derive(Debug)]
pub(in crate::cli::docs::import) struct Layout {
    /// Starts at the header, if there is one.
    pub(super) dialect: Dialect,
    pub(super) has_header: bool,
    /// An empty name stands for a column without a name.
    pub(super) names: Vec<String>,
    /// The guesses that the report shows.
    pub(super) notes: Vec<String>,
}

impl Layout {
    pub(in crate::cli::docs::import) fn find(sample: &str, options: &Options) -> Result<Self, String> {
        // Excel takes the delimiter from a first line such as `sep=;`, so some programs write one.
        let stated = sample.strip_prefix("sep=").map(str::as_bytes).and_then(|rest| match rest {
            [delimiter, b'\r' | b'\n', ..] if !b"\"\r\n".contains(delimiter) => Some(*delimiter),
            _ => None,
        });
        let first_line = options.header_line.unwrap_or(1 + u64::from(stated.is_some()));
        let (given, mut notes) = (options.delimiter.or(stated), Vec::new());
        let Options { special, is_verbatim, .. } = *options;
        if BTreeSet::from_iter(special.all().chain(given)).len() < special.all().chain(given).count() {
            return Err("the delimiter, --quote, --escape and --comment need different characters".into());
        }
        let mut dialect = Dialect { delimiter: b',', special, is_lenient: false, is_verbatim, first_line };
        dialect.delimiter =
            given.map_or_else(|| find_delimiter(sample, dialect, options.is_named_tsv, &mut notes), Ok)?;
        let (rows, _) = first_rows(sample, dialect);
        let mut has_header = options.header_line.is_some();
        // Comments and rows without text are skipped, so the first row may be data.
        if let Some((line, Row { line: next, .. })) =
            options.header_line.zip(rows.first()).filter(|it| it.0 < it.1.line)
        {
            let text = lines(sample).nth(line as usize - 1).unwrap_or_default();
            if !options.columns.is_empty() && !text.trim().is_empty() {
                has_header = false;
                notes.push(format!("line {line} is a comment or has no names, so the data begins in line {next}"));
            } else if special.comment.is_some_and(|sign| text.starts_with(char::from(sign))) {
                return Err(format!(
                    "line {line} should be the header, but is a comment: name the columns with --columns, or take them \
                     from the next row with --header-line {next}"
                ));
            } else {
                notes.push(format!("line {line} is empty, so the header is line {next}"));
            }
        }
        if !options.columns.is_empty() {
            return Ok(Layout { dialect, has_header, names: options.columns.clone(), notes });
        }
        let is_guess = options.header_line.is_none() && !options.lacks_header;
        if is_guess && given.is_none() && may_be_one_column(sample, &rows) {
            return Err(format!(
                "line {} may be a title, or the header of one column with commas in its text: confirm the title \
                 with --header-line {}, or the one column with --delimiter tab",
                rows[0].line, rows[1].line
            ));
        }
        let title_rows = if is_guess { count_title_rows(&rows)? } else { 0 };
        if title_rows == 1 && given.is_none() && dialect.delimiter != b'\t' && may_head_one_column(&rows) {
            return Err(format!(
                "line {} may be a title, or the header of one column with '{}' in its text: confirm the title with \
                 --header-line {}, or the one column with --delimiter tab",
                rows[0].line,
                char::from(dialect.delimiter),
                rows[1].line
            ));
        }
        let Some(first) = rows.get(title_rows) else {
            // The sample was read leniently. Reading it strictly may give a more exact error.
            Rows::new(sample.as_bytes(), dialect).next()?;
            return Err("the table has no header in its first MiB".into());
        };
        let (line, data) = (first.line, first_data(first).filter(|_| is_guess).map(start));
        match &data {
            Some(value) if title_rows > 0 || !is_like_body(first, &rows[1..]) => {
                return Err(format!(
                    "line {line} should be the header, but '{value}' looks like data: add --no-header, name the columns \
                     with --columns, or confirm with --header-line {line}"
                ));
            }
            Some(value) => notes.push(format!(
                "there is no header, because '{value}' in line {line} looks like data: --columns gives names, and \
                 --header-line {line} takes them from that line"
            )),
            None if title_rows > 0 => notes.push(format!(
                "the header is line {line}; skipped above it: {}, from '{}' on",
                counted(title_rows as u64, "row"),
                start(rows[0].filled().next().unwrap_or_default())
            )),
            None => {}
        }
        if data.is_none() && is_guess && may_be_data(first, &rows[title_rows + 1..]) {
            notes.push(format!("line {line} is taken as the header, but looks like data: --no-header imports it"));
        }
        // The survey starts after these lines, and a header such as `#id,name` may be among them.
        let above = lines(sample).take(line as usize - 1).skip(first_line as usize - 1);
        if let Some(last) =
            above.filter(|it| special.comment.is_some_and(|sign| it.starts_with(char::from(sign)))).last()
        {
            notes.push(format!("skipped above line {line}: comments, up to '{}'", start(last)));
        }
        dialect.first_line = line;
        let has_header = data.is_none() && !options.lacks_header;
        // A header may have line breaks to keep its column narrow.
        let name = |cell: &String| {
            from_spreadsheet(cell)
                .filter(|_| !is_verbatim)
                .unwrap_or(cell)
                .trim()
                .replace("\r\n", " ")
                .replace(['\r', '\n'], " ")
        };
        let names = match has_header {
            true => first.cells.iter().map(name).collect(),
            false if options.lacks_header => vec![String::new(); rows.iter().map(Row::used).max().unwrap_or(0)],
            false => vec![String::new(); first.cells.len()],
        };
        Ok(Layout { dialect, has_header, names, notes })
    }

    pub(in crate::cli::docs::import) fn width(&self) -> usize {
        self.names.len()
    }
}

/// Splits a text as [`Rows`] counts its lines: a lone carriage return ends one, too.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r'))
}

/// Returns whether the rows look like `name`, `Smith, John`, `Doe, Jane`: a blank follows each comma, as in prose.
fn may_be_one_column(sample: &str, rows: &[Row]) -> bool {
    let [first, second, ..] = rows else { return false };
    let is_split_at_commas = !sample.contains([';', '\t', '|']) && fit(rows).is_some() && second.cells.len() > 1;
    is_prose(sample) && is_split_at_commas && first.cells.len() == 1 && second.line == first.line + 1
}

pub(super) struct Row {
    pub(super) line: u64,
    pub(super) cells: Vec<String>,
}

impl Row {
    pub(super) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells.iter().map(|cell| cell.trim()).filter(|cell| !cell.is_empty())
    }

    /// Returns the number of cells up to the last one with text.
    fn used(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.trim().is_empty()).map_or(0, |at| at + 1)
    }

    /// Returns the number of empty lines between this row and the next.
    fn gap_to(&self, next: &Row) -> u64 {
        let breaks: usize = self.cells.iter().map(|cell| cell.matches('\n').count()).sum();
        next.line.saturating_sub(self.line + breaks as u64 + 1)
    }
}

/// Returns the start of a table, up to the end of a row.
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
fn first_rows(sample: &str, dialect: Dialect) -> (Vec<Row>, bool) {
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
fn is_prose(text: &str) -> bool {
    text.split(',').skip(1).all(|rest| rest.starts_with(' '))
}

/// How one delimiter splits the first rows.
#[derive(Clone)]
struct Split {
    delimiter: u8,
    rows: usize,
    /// Number of rows with the usual width, and the cells of the first of them.
    fitting: usize,
    first: Vec<String>,
    has_stray_quote: bool,
}

impl Split {
    fn new(sample: &str, dialect: Dialect) -> Option<Self> {
        let (all, has_stray_quote) = first_rows(sample, dialect);
        let (rows, (fitting, width)) = (all.len(), fit(&all)?);
        let first = all.into_iter().find(|row| row.cells.len() == width)?.cells;
        Some(Split { delimiter: dialect.delimiter, rows, fitting, first, has_stray_quote })
    }

    /// Returns whether the delimiter of `other` looks like a part of this split's cells.
    fn explains(&self, other: &Split) -> bool {
        let is_inside = !self.first.iter().any(|cell| cell.ends_with(char::from(other.delimiter)));
        match (self.delimiter, other.delimiter) {
            (b'\t', _) => is_inside,
            (_, b',') => is_inside && self.first.iter().all(|cell| is_prose(cell) || is_value(cell.trim())),
            (_, b'\t') => self.first.iter().all(|cell| !cell.trim().contains('\t')),
            _ => false,
        }
    }
}

/// Returns the delimiter. If the choice is uncertain, says so in `notes`. The delimiter of `dialect` has no effect.
fn find_delimiter(sample: &str, dialect: Dialect, is_named_tsv: bool, notes: &mut Vec<String>) -> Result<u8, String> {
    let free = DELIMITERS.into_iter().filter(|delimiter| dialect.special.all().all(|sign| sign != *delimiter));
    let mut splits = Vec::from_iter(free.filter_map(|delimiter| Split::new(sample, Dialect { delimiter, ..dialect })));
    if is_named_tsv {
        // The file is named as TSV. Accept another delimiter only if the sample has no tabs, and is clearly CSV.
        splits.retain(|it| {
            !sample.contains('\t') && it.fitting == it.rows && !(it.delimiter == b',' && is_prose(sample))
        });
    }
    let mut keep_best = |beats: fn(&Split, &Split) -> bool| {
        splits = splits
            .iter()
            .filter(|it| {
                !splits.iter().any(|other| other.delimiter != it.delimiter && beats(other, it) && !beats(it, other))
            })
            .cloned()
            .collect();
        Vec::from_iter(splits.iter().map(|it| shown_delimiter(it.delimiter)))
    };
    // The criteria, strongest first. Each drops the splits that another split beats.
    keep_best(|a, _| a.first[0] == ID);
    keep_best(|a, b| a.fitting == a.rows && (!a.has_stray_quote || b.has_stray_quote));
    // A wrong delimiter finds quotes in the middle of cells, and so counts the lines of a quoted cell as rows.
    keep_best(|a, b| !a.has_stray_quote && b.has_stray_quote && a.rows < b.rows);
    keep_best(|a, b| a.fitting > b.fitting);
    let candidates = keep_best(|a, _| !a.has_stray_quote);
    keep_best(Split::explains);
    keep_best(|a, b| a.first.len() + 1 >= 2 * b.first.len());
    let doubt = format!("the rows can be split at {}", list(&candidates, "or"));
    match &splits[..] {
        [] if candidates.is_empty() => Ok(if is_named_tsv { b'\t' } else { b',' }),
        [Split { delimiter, .. }] => {
            let doubt = if is_named_tsv {
                Some("this TSV file has no tabs")
            } else {
                (candidates.len() > 1).then_some(&*doubt)
            };
            notes.extend(
                doubt.map(|why| format!("{why}: {} is taken; --delimiter names another", shown_delimiter(*delimiter))),
            );
            Ok(*delimiter)
        }
        _ => Err(format!("{doubt}: choose one with --delimiter")),
    }
}

fn shown_delimiter(delimiter: u8) -> String {
    if delimiter == b'\t' { "tab".into() } else { format!("'{}'", char::from(delimiter)) }
}

/// Counts the rows above the header. Having few cells never makes a row a title by itself: the row must also be set apart by a gap
/// or a mark, read like a phrase, or stand above a row that clearly names the columns.
///
/// # Errors
/// Two rows may be the header.
fn count_title_rows(rows: &[Row]) -> Result<usize, String> {
    let count = count_narrow_rows(rows);
    if count == 0 {
        return Ok(0);
    }
    let (header, body) = (&rows[count], &rows[count + 1..]);
    let usual_gap = rows[count..].windows(2).map(|pair| pair[0].gap_to(&pair[1])).min().unwrap_or(0);
    let is_marked = |pair: &[Row]| {
        pair[0].gap_to(&pair[1]) > usual_gap
            || pair[0].filled().next().is_some_and(|first| first.ends_with(':') || first.starts_with('#'))
    };
    let marked = rows[..=count].windows(2).rposition(is_marked).map_or(0, |at| at + 1);
    let Some(first) = rows[marked..count].first() else { return Ok(count) };
    let widest = rows[marked..count].iter().map(|row| row.filled().count()).max().unwrap_or(0);
    let narrow_below = body.iter().filter(|row| row.filled().count() <= widest).count();
    let is_dense = 2 * narrow_below < body.len();
    let is_regular = rows.iter().all(|row| row.cells.len() == first.cells.len());
    let (doubtful, may_be_header) = (&rows[marked..count], first_data(header).is_none());
    let phrases = doubtful.iter().filter(|row| row.filled().any(|cell| cell.contains(' '))).count();
    // Many rows with one cell are a list, even if a later row has a remark.
    let is_short = widest == 1 && doubtful.len() <= 3;
    let are_lines = widest == 1 && phrases == doubtful.len();
    let is_phrase = is_short && are_lines;
    let stands_out = is_short && (header.used() > 2 || !is_regular) && (phrases > 0 || doubtful.len() == 1);
    let is_typed = may_be_header && (names_values(header, body) || names_codes(header, body));
    // No row of a long and wide table is like these rows.
    let is_foreign = widest == 1 && header.filled().count() > 2 && narrow_below == 0 && body.len() > 2 * doubtful.len();
    let may_be_title = is_typed || is_phrase || may_be_header && (stands_out || is_dense && (is_short || are_lines));
    if is_dense && (is_typed || is_phrase || stands_out)
        || is_typed && stands_out
        || is_foreign && may_be_header
        || is_short && phrases > 0 && first.cells.len() == 1
    {
        Ok(count)
    } else if marked == 0
        && is_regular
        && first.used() == first.filled().count()
        && !may_be_title
        && !(stands_out && phrases > 0)
    {
        Ok(0)
    } else {
        Err(format!(
            "the header may be line {0}, or line {1} below a title: choose with --header-line {0} or --header-line {1}",
            first.line, header.line
        ))
    }
}

/// Counts the first rows that have much fewer cells than the others. Spreadsheets pad them with delimiters, so only cells
/// with text count.
fn count_narrow_rows(rows: &[Row]) -> usize {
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
        let is_label = row.cells[0].ends_with(':') && row.gap_to(next) > 0 && first_data(row).is_some();
        // pandas and R leave the first column without a name.
        let names_rest = row.cells[0].is_empty() && filled + 1 == width && row.used() == width;
        !names_rest
            && row.cells[0] != ID
            && (filled == 1
                || is_label
                || 2 * filled <= width
                || filled < width && is_set_apart && (is_next_a_header || next.filled().count() < width))
    };
    rows.windows(2).take(TITLE_ROWS_MAX).take_while(|pair| is_title(pair)).count()
}

/// Returns whether the rows look like `genres`, `Drama|Comedy`, `War`: one word stands directly above lists.
fn may_head_one_column(rows: &[Row]) -> bool {
    let [word, next, body @ ..] = rows else { return false };
    let is_word = |row: &Row| matches!(&row.cells[..], [cell] if !cell.contains([' ', ':', '#']));
    let has_lists = may_be_data(next, body) || body.iter().any(is_word);
    is_word(word) && word.gap_to(next) == 0 && has_lists && !names_values(next, body)
}

/// Returns a cell that does not look like the name of a column.
fn first_data(header: &Row) -> Option<&str> {
    let is_alone = header.filled().count() == 1;
    header.filled().find(|cell| is_value(cell) && (!is_year(cell) || is_alone)).filter(|_| header.cells[0] != ID)
}

/// Returns whether the supposed header looks like data: a year stands above years, or an email address or a code above others.
fn may_be_data(header: &Row, body: &[Row]) -> bool {
    differs(header, body, |cell, below| is_year(cell) && is_year(below) || cell.contains('@') && below.contains('@'))
        || differs(header, body, |cell, below| code_signs(cell).is_some_and(|signs| code_signs(below) == Some(signs)))
}

/// Returns the punctuation between the letters and digits of a code, such as a time, a UUID or `$5.00`.
fn code_signs(cell: &str) -> Option<String> {
    let signs: String = cell.chars().filter(|it| !it.is_alphanumeric() && !" _".contains(*it)).collect();
    (cell.chars().filter(char::is_ascii_digit).count() > 2 && !signs.is_empty()).then_some(signs)
}

/// Years count as names, because tables often have one column for each year.
fn is_year(cell: &str) -> bool {
    cell.len() == 4 && cell.parse().is_ok_and(|year: u16| (1900..2200).contains(&year))
}

/// Returns whether each cell of `row` is of the same kind as most cells below it.
fn is_like_body(row: &Row, body: &[Row]) -> bool {
    let is_lone_scale = is_scale(row) && 2 * body.iter().filter(|row| is_scale(row)).count() < body.len();
    !body.is_empty() && !is_lone_scale && !differs(row, body, |cell, below| kind(cell) != kind(below))
}

/// Returns whether the integers of a row count up, as the years, months or sizes in a header do.
fn is_scale(row: &Row) -> bool {
    let numbers = Vec::from_iter(row.filled().filter_map(|cell| cell.parse::<i32>().ok()).map(i64::from));
    let steps = Vec::from_iter(numbers.windows(2).map(|pair| pair[1] - pair[0]));
    steps.iter().all(|step| *step > 0) && (steps.contains(&1) || steps.windows(2).any(|pair| pair[0] == pair[1]))
}

/// Returns whether plain words stand above a column of texts such as `$5.00`, `1/2/24` or email addresses.
fn names_codes(header: &Row, body: &[Row]) -> bool {
    let is_code = |cell: &str| cell.contains(|c: char| c.is_ascii_digit() || c == '@');
    let has_codes = |at: usize| {
        let below = || body.iter().filter_map(|row| row.cells.get(at)).filter(|cell| !cell.trim().is_empty());
        below().count() > 2 && below().all(|cell| is_code(cell))
    };
    !header.filled().any(is_code) && header.filled().count() == header.used() && (0..header.used()).any(has_codes)
}

/// Returns whether a name stands above a column of numbers, dates or booleans.
fn names_values(header: &Row, body: &[Row]) -> bool {
    differs(header, body, |cell, below| {
        is_value(below) && (kind(cell) == CellKind::Text || is_year(cell) && !is_year(below))
    })
}

/// Returns whether `test` holds for a cell of `row` and most cells below it.
fn differs(row: &Row, body: &[Row], test: fn(&str, &str) -> bool) -> bool {
    row.cells.iter().map(|cell| cell.trim()).enumerate().filter(|(_, cell)| !cell.is_empty()).any(|(at, cell)| {
        let below = || body.iter().filter_map(|row| row.cells.get(at)).map(|it| it.trim()).filter(|it| !it.is_empty());
        2 * below().filter(|below| test(cell, below)).count() > below().count()
    })
}
