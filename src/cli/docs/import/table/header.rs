//! Tells a header from a title above it, and from data. Few cells alone never make a row a title.

use super::cell::{CellKind, is_value, kind};
use super::sample::{Row, TITLE_ROWS_MAX, fit};
use crate::service::documents::query::ID;

/// Counts the rows above the header.
///
/// # Errors
/// Two rows may be the header.
pub(super) fn count_title_rows(rows: &[Row]) -> Result<usize, String> {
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
pub(super) fn may_head_one_column(rows: &[Row]) -> bool {
    let [word, next, body @ ..] = rows else { return false };
    let is_word = |row: &Row| matches!(&row.cells[..], [cell] if !cell.contains([' ', ':', '#']));
    let has_lists = may_be_data(next, body) || body.iter().any(is_word);
    is_word(word) && word.gap_to(next) == 0 && has_lists && !names_values(next, body)
}

/// Returns a cell that does not look like the name of a column.
pub(super) fn first_data(header: &Row) -> Option<&str> {
    let is_alone = header.filled().count() == 1;
    header.filled().find(|cell| is_value(cell) && (!is_year(cell) || is_alone)).filter(|_| header.cells[0] != ID)
}

/// Returns whether a year stands above years, or an address for mail or a code above others.
pub(super) fn may_be_data(header: &Row, body: &[Row]) -> bool {
    differs(header, body, |cell, below| is_year(cell) && is_year(below) || cell.contains('@') && below.contains('@'))
        || differs(header, body, |cell, below| code_signs(cell).is_some_and(|signs| code_signs(below) == Some(signs)))
}

/// Returns the signs between the letters and digits of a code, such as a time, a UUID or `$5.00`.
fn code_signs(cell: &str) -> Option<String> {
    let signs: String = cell.chars().filter(|it| !it.is_alphanumeric() && !" _".contains(*it)).collect();
    (cell.chars().filter(char::is_ascii_digit).count() > 2 && !signs.is_empty()).then_some(signs)
}

/// Years are usual names of columns.
fn is_year(cell: &str) -> bool {
    cell.len() == 4 && cell.parse().is_ok_and(|year: u16| (1900..2200).contains(&year))
}

/// Returns whether each cell of `row` is of the same kind as most cells below it.
pub(super) fn is_like_body(row: &Row, body: &[Row]) -> bool {
    let is_lone_scale = is_scale(row) && 2 * body.iter().filter(|row| is_scale(row)).count() < body.len();
    !body.is_empty() && !is_lone_scale && !differs(row, body, |cell, below| kind(cell) != kind(below))
}

/// Returns whether the integers of a row count up, as the years, months or sizes in a header do.
fn is_scale(row: &Row) -> bool {
    let numbers = Vec::from_iter(row.filled().filter_map(|cell| cell.parse::<i32>().ok()).map(i64::from));
    let steps = Vec::from_iter(numbers.windows(2).map(|pair| pair[1] - pair[0]));
    steps.iter().all(|step| *step > 0) && (steps.contains(&1) || steps.windows(2).any(|pair| pair[0] == pair[1]))
}

/// Returns whether plain words stand above a column of texts such as `$5.00`, `1/2/24` or addresses for mail.
fn names_codes(header: &Row, body: &[Row]) -> bool {
    let is_code = |cell: &str| cell.contains(|c: char| c.is_ascii_digit() || c == '@');
    let has_codes = |at: usize| {
        let below = || body.iter().filter_map(|row| row.cells.get(at)).filter(|cell| !cell.trim().is_empty());
        below().count() > 2 && below().all(|cell| is_code(cell))
    };
    !header.filled().any(is_code) && header.filled().count() == header.used() && (0..header.used()).any(has_codes)
}

/// Returns whether a name stands above a column of numbers, dates or truth values.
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
