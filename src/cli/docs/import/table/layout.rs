//! Finds the delimiter and the header of a table, from its first rows.

use super::cell::start;
use super::options::Options;
use super::rows::{Dialect, Rows};
use super::sample::{Row, first_rows, fit, is_prose};
use super::{delimiter, header};
use crate::base::words::counted;
use crate::cli::escape::from_spreadsheet;
use std::collections::BTreeSet;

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
        // Excel reads such a first line, so programs write one.
        let stated = sample.strip_prefix("sep=").map(str::as_bytes).and_then(|rest| match rest {
            [delimiter, b'\r' | b'\n', ..] if !b"\"\r\n".contains(delimiter) => Some(*delimiter),
            _ => None,
        });
        let first_line = options.header_line.unwrap_or(1 + u64::from(stated.is_some()));
        let (given, mut notes) = (options.delimiter.or(stated), Vec::new());
        let Options { signs, is_verbatim, .. } = *options;
        if BTreeSet::from_iter(signs.all().chain(given)).len() < signs.all().chain(given).count() {
            return Err("the delimiter, --quote, --escape and --comment need different characters".into());
        }
        let mut dialect = Dialect { delimiter: b',', signs, is_lenient: false, is_verbatim, first_line };
        dialect.delimiter =
            given.map_or_else(|| delimiter::find(sample, dialect, options.is_named_tsv, &mut notes), Ok)?;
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
            } else if signs.comment.is_some_and(|sign| text.starts_with(char::from(sign))) {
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
        let title_rows = if is_guess { header::count_title_rows(&rows)? } else { 0 };
        if title_rows == 1 && given.is_none() && dialect.delimiter != b'\t' && header::may_head_one_column(&rows) {
            return Err(format!(
                "line {} may be a title, or the header of one column with '{}' in its text: confirm the title with \
                 --header-line {}, or the one column with --delimiter tab",
                rows[0].line,
                char::from(dialect.delimiter),
                rows[1].line
            ));
        }
        let Some(first) = rows.get(title_rows) else {
            // The check names the cause better, if there is one.
            Rows::new(sample.as_bytes(), dialect).next()?;
            return Err("the table has no header in its first MiB".into());
        };
        let (line, data) = (first.line, header::first_data(first).filter(|_| is_guess).map(start));
        match &data {
            Some(value) if title_rows > 0 || !header::is_like_body(first, &rows[1..]) => {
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
        if data.is_none() && is_guess && header::may_be_data(first, &rows[title_rows + 1..]) {
            notes.push(format!("line {line} is taken as the header, but looks like data: --no-header imports it"));
        }
        // The survey starts behind these lines, and a header such as `#id,name` may be among them.
        let above = lines(sample).take(line as usize - 1).skip(first_line as usize - 1);
        if let Some(last) = above.filter(|it| signs.comment.is_some_and(|sign| it.starts_with(char::from(sign)))).last()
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
