//! Splits a table into rows and cells.
//!
//! The crate `csv` accepts any input: a quote without its partner swallows the rest of the file. So the text first passes
//! a check, which also bounds the memory of a row, and makes all line breaks alike.

use crate::cli::docs::export::COLUMNS_MAX;
use crate::service::documents::DOCUMENT_BYTES_MAX;
use csv::StringRecord;
use std::io::{self, BufRead, BufReader, Read};

/// How a table is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) quotes: Quotes,
    /// The first line to read, counted from 1.
    pub(super) first_line: u64,
}

/// The meaning of `"` at the start of a cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Quotes {
    /// It is part of the text.
    Plain,
    /// It encloses the cell, and a quote in the wrong place is an error.
    Checked,
    /// It encloses the cell. For a guess at the dialect.
    Unchecked,
}

/// The rows of a table. Spaces around a cell are dropped, unless they stand inside its quotes.
pub(super) struct Rows<R> {
    reader: csv::Reader<CheckedText<R>>,
    cells: StringRecord,
}

impl<R: Read> Rows<R> {
    pub(super) fn new(input: R, dialect: Dialect) -> Self {
        let text =
            CheckedText { input: BufReader::new(input), check: Check::new(dialect), failure: None, is_at_end: false };
        let mut builder = csv::ReaderBuilder::new();
        builder.delimiter(dialect.delimiter).quoting(dialect.quotes != Quotes::Plain).has_headers(false).flexible(true);
        Rows { reader: builder.from_reader(text), cells: StringRecord::new() }
    }

    /// Returns the next row that is not empty, and the line in which it starts.
    pub(super) fn next(&mut self) -> Result<Option<(u64, &StringRecord)>, String> {
        loop {
            match self.reader.read_record(&mut self.cells) {
                Ok(false) => return Ok(None),
                Ok(true) if self.cells.as_slice().trim().is_empty() => {}
                // The record's own position lies before the empty lines above it.
                Ok(true) => {
                    return Ok(Some((
                        self.next_line() - self.cells.as_slice().split('\n').count() as u64,
                        &self.cells,
                    )));
                }
                Err(error) if error.is_io_error() => return Err(error.to_string()),
                Err(_) => {
                    return Err(format!(
                        "line {} is not UTF-8: save the file as \"CSV UTF-8\", or name its encoding. Excel writes \
                         --encoding windows-1252 in Western Europe and America",
                        self.next_line() - 1
                    ));
                }
            }
        }
    }

    /// Returns the line after the last row.
    pub(super) fn next_line(&self) -> u64 {
        self.reader.position().line()
    }
}

struct CheckedText<R> {
    input: BufReader<R>,
    check: Check,
    /// Is returned after the text before it.
    failure: Option<String>,
    is_at_end: bool,
}

impl<R: Read> Read for CheckedText<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.check.out.is_empty() && !self.is_at_end {
            let chunk = self.input.fill_buf()?;
            let length = chunk.len();
            let checked =
                if length == 0 { self.check.end() } else { chunk.iter().try_for_each(|byte| self.check.add(*byte)) };
            self.failure = checked.err();
            self.is_at_end = length == 0 || self.failure.is_some();
            self.input.consume(length);
        }
        match &self.failure {
            Some(why) if self.check.out.is_empty() => Err(io::Error::other(why.clone())),
            _ => self.check.out.read(buffer),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    CellStart,
    Bare,
    Quoted,
    /// After a quote inside quotes: the end of the cell, or the first of two quotes.
    AfterQuote,
}

/// Follows the text byte by byte. In its output, each line ends with one `\n`.
struct Check {
    dialect: Dialect,
    place: Place,
    out: std::collections::VecDeque<u8>,
    /// Spaces that belong to the cell only if more text follows.
    spaces: usize,
    is_after_return: bool,
    line: u64,
    /// The first line of the present row, and its size so far.
    row_line: u64,
    row_bytes: usize,
    row_cells: usize,
}

impl Check {
    fn new(dialect: Dialect) -> Self {
        let (place, out) = (Place::CellStart, Default::default());
        Check {
            dialect,
            place,
            out,
            spaces: 0,
            is_after_return: false,
            line: 1,
            row_line: 1,
            row_bytes: 0,
            row_cells: 1,
        }
    }

    fn add(&mut self, byte: u8) -> Result<(), String> {
        if std::mem::replace(&mut self.is_after_return, byte == b'\r') && byte == b'\n' {
            return Ok(());
        }
        let byte = if byte == b'\r' { b'\n' } else { byte };
        if self.line < self.dialect.first_line && byte != b'\n' {
            return Ok(());
        }
        self.row_bytes += 1;
        self.line += u64::from(byte == b'\n');
        if self.row_bytes > DOCUMENT_BYTES_MAX || self.row_cells > COLUMNS_MAX {
            let limits = format!("{DOCUMENT_BYTES_MAX} bytes or {COLUMNS_MAX} cells");
            return Err(format!("the row in line {} has more than {limits}: is a quote missing?", self.row_line));
        }
        self.place = match (self.place, byte) {
            (_, 0) => return Err(format!("line {} has a zero byte: this is no text", self.line)),
            (Place::Quoted, b'"') => Place::AfterQuote,
            (Place::Quoted, _) => Place::Quoted,
            (_, b'\n') => {
                (self.row_line, self.row_bytes, self.row_cells) = (self.line, 0, 1);
                Place::CellStart
            }
            _ if byte == self.dialect.delimiter => {
                self.row_cells += 1;
                Place::CellStart
            }
            (place, b' ') => {
                self.spaces += usize::from(place != Place::CellStart);
                return Ok(());
            }
            (Place::CellStart, b'"') if self.dialect.quotes != Quotes::Plain => Place::Quoted,
            (Place::AfterQuote, b'"') if self.spaces == 0 => Place::Quoted,
            (Place::AfterQuote, _) if self.dialect.quotes == Quotes::Checked => return Err(self.stray_quote()),
            _ => {
                self.out.extend(std::iter::repeat_n(b' ', self.spaces));
                Place::Bare
            }
        };
        self.spaces = 0;
        self.out.push_back(byte);
        Ok(())
    }

    fn end(&mut self) -> Result<(), String> {
        match self.place {
            Place::Quoted => Err(self.stray_quote()),
            _ if self.row_bytes > 0 => self.add(b'\n'),
            _ => Ok(()),
        }
    }

    fn stray_quote(&self) -> String {
        let why = "has a cell that starts with a quote, but does not end with one";
        format!("the row in line {} {why}: correct it, or add --no-quotes if quotes are plain text", self.row_line)
    }
}
