//! Splits a table into rows and cells.
//!
//! The crate `csv` accepts any input: a quote without its partner swallows the rest of the file. So the text first passes
//! a [`Normalizer`], which refuses that, bounds the memory of a row, ends all rows alike, and resolves comments and escapes.

use crate::cli::docs::transfer::COLUMNS_MAX;
use crate::service::documents::DOCUMENT_BYTES_MAX;
use csv::StringRecord;
use std::io::{self, BufRead, BufReader, Read};

/// How a table is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) special: SpecialChars,
    /// Whether a quote in the wrong place passes, for a guess at the dialect.
    pub(super) is_lenient: bool,
    /// Whether the spaces around a cell and all carriage returns in quotes stay.
    pub(super) is_verbatim: bool,
    /// The first line to read, counted from 1.
    pub(super) first_line: u64,
}

/// The characters with a meaning, besides the delimiter.
#[derive(Clone, Copy, Debug)]
pub(super) struct SpecialChars {
    pub(super) quote: Option<u8>,
    pub(super) escape: Option<u8>,
    pub(super) comment: Option<u8>,
}

impl SpecialChars {
    pub(super) fn all(self) -> impl Iterator<Item = u8> {
        [self.quote, self.escape, self.comment].into_iter().flatten()
    }
}

/// What the reader has met besides cells. It reads ahead of the returned rows.
#[derive(Clone, Copy, Default)]
pub(super) struct Seen {
    pub(super) comments: u64,
    /// Whether a quote stood in the middle of a cell.
    pub(super) has_stray_quote: bool,
    /// The first line in which a cell lost a carriage return.
    pub(super) changed_break: Option<u64>,
    /// The first line with an escape that protects nothing.
    pub(super) lone_escape: Option<u64>,
}

/// The rows of a table. Spaces around a cell are dropped, unless they stand inside its quotes.
pub(super) struct Rows<R> {
    reader: csv::Reader<NormalizedText<R>>,
    cells: StringRecord,
}

impl<R: Read> Rows<R> {
    pub(super) fn new(input: R, dialect: Dialect) -> Self {
        let text = NormalizedText {
            input: BufReader::new(input),
            normalizer: Normalizer::new(dialect),
            failure: None,
            is_at_end: false,
        };
        let mut builder = csv::ReaderBuilder::new();
        builder.delimiter(dialect.delimiter).has_headers(false).flexible(true);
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
                Err(error) => return Err(error.to_string()),
            }
        }
    }

    pub(super) fn seen(&self) -> Seen {
        self.reader.get_ref().normalizer.seen
    }

    /// Returns the line after the last row.
    pub(super) fn next_line(&self) -> u64 {
        self.reader.position().line()
    }
}

struct NormalizedText<R> {
    input: BufReader<R>,
    normalizer: Normalizer,
    /// An error that is held back until the text before it has been read.
    failure: Option<String>,
    is_at_end: bool,
}

impl<R: Read> Read for NormalizedText<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.normalizer.out.is_empty() && !self.is_at_end {
            let chunk = self.input.fill_buf()?;
            let length = chunk.len();
            let checked = if length == 0 {
                self.normalizer.end()
            } else {
                chunk.iter().try_for_each(|byte| self.normalizer.add(*byte))
            };
            self.failure = checked.err();
            self.is_at_end = length == 0 || self.failure.is_some();
            self.input.consume(length);
        }
        match &self.failure {
            Some(why) if self.normalizer.out.is_empty() => Err(io::Error::other(why.clone())),
            _ => self.normalizer.out.read(buffer),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    CellStart,
    Bare,
    Quoted,
    /// After a quote inside quotes: the end of the cell, or the first of two quotes.
    AfterQuote,
    Comment,
}

/// Follows the text byte by byte. In its output, each line ends with one `\n`, and each cell with text stands in `"`.
struct Normalizer {
    dialect: Dialect,
    state: State,
    out: std::collections::VecDeque<u8>,
    /// Whether the output has the first quote of the present cell.
    is_cell_open: bool,
    /// Spaces that belong to the cell only if more text follows.
    spaces: usize,
    is_after_return: bool,
    is_after_escape: bool,
    /// Whether the last row ended in `\n` alone. Then no program has converted the line breaks, and `\r` is text.
    has_plain_ends: bool,
    previous: u8,
    line: u64,
    /// The first line of the present row, and its size so far.
    row_line: u64,
    row_bytes: usize,
    row_cells: usize,
    row_has_backslash_quote: bool,
    seen: Seen,
}

impl Normalizer {
    fn new(dialect: Dialect) -> Self {
        Normalizer {
            dialect,
            state: State::CellStart,
            out: Default::default(),
            is_cell_open: false,
            spaces: 0,
            is_after_return: false,
            is_after_escape: false,
            has_plain_ends: false,
            previous: 0,
            line: 1,
            row_line: 1,
            row_bytes: 0,
            row_cells: 1,
            row_has_backslash_quote: false,
            seen: Seen::default(),
        }
    }

    fn add(&mut self, byte: u8) -> Result<(), String> {
        let keeps_return = self.state == State::Quoted && (self.has_plain_ends || self.dialect.is_verbatim);
        if std::mem::replace(&mut self.is_after_return, byte == b'\r' && !keeps_return) && byte == b'\n' {
            return Ok(());
        }
        if self.is_after_return && self.state == State::Quoted {
            self.seen.changed_break.get_or_insert(self.line);
        }
        let byte = if self.is_after_return { b'\n' } else { byte };
        if (self.line < self.dialect.first_line || self.state == State::Comment) && byte != b'\n' {
            return Ok(());
        }
        self.row_bytes += 1;
        self.line += u64::from(byte == b'\n');
        if self.row_bytes > DOCUMENT_BYTES_MAX || self.row_cells > COLUMNS_MAX {
            let limits = format!("{DOCUMENT_BYTES_MAX} bytes or {COLUMNS_MAX} cells");
            return Err(format!("the row in line {} has more than {limits}: is a quote missing?", self.row_line));
        }
        if std::mem::take(&mut self.is_after_escape) {
            if byte == b'\n' || byte == self.dialect.delimiter || self.dialect.special.all().any(|sign| sign == byte) {
                self.add_text(byte);
                return Ok(());
            }
            self.add_lone_escape();
        }
        self.state = self.follow(byte)?;
        Ok(())
    }

    /// Returns the state after `byte`.
    fn follow(&mut self, byte: u8) -> Result<State, String> {
        let SpecialChars { quote, escape, comment } = self.dialect.special;
        let is_quote = Some(byte) == quote;
        self.row_has_backslash_quote |= std::mem::replace(&mut self.previous, byte) == b'\\' && is_quote;
        match self.state {
            _ if byte == 0 => {
                let advice = "for UTF-16 without a byte order mark, add --encoding utf-16le";
                return Err(format!("line {} has a zero byte: this is no text; {advice}", self.line));
            }
            State::CellStart | State::Bare | State::Quoted if Some(byte) == escape => self.is_after_escape = true,
            State::Quoted if is_quote => return Ok(State::AfterQuote),
            State::Quoted => self.add_text(byte),
            _ if byte == b'\n' || byte == self.dialect.delimiter => {
                self.end_cell(byte);
                return Ok(State::CellStart);
            }
            _ if self.row_bytes == 1 && Some(byte) == comment => {
                self.seen.comments += 1;
                return Ok(State::Comment);
            }
            state if byte == b' ' => {
                self.spaces += usize::from(state != State::CellStart || self.dialect.is_verbatim);
                return Ok(state);
            }
            State::CellStart if is_quote => {
                self.spaces = 0;
                return Ok(State::Quoted);
            }
            State::AfterQuote if is_quote && self.spaces == 0 => {
                self.add_text(byte);
                return Ok(State::Quoted);
            }
            State::AfterQuote if !self.dialect.is_lenient => return Err(self.stray_quote()),
            state => {
                self.seen.has_stray_quote |= is_quote || state == State::AfterQuote;
                self.add_text(byte);
            }
        }
        Ok(if self.state == State::Quoted { State::Quoted } else { State::Bare })
    }

    fn add_text(&mut self, byte: u8) {
        if !std::mem::replace(&mut self.is_cell_open, true) {
            self.out.push_back(b'"');
        }
        if self.spaces > 0 {
            self.out.extend(std::iter::repeat_n(b' ', std::mem::take(&mut self.spaces)));
        }
        if byte == b'"' {
            self.out.push_back(byte);
        }
        self.out.push_back(byte);
    }

    /// An escape before an ordinary character is text, as in `C:\temp`.
    fn add_lone_escape(&mut self) {
        if let Some(escape) = self.dialect.special.escape {
            self.seen.lone_escape.get_or_insert(self.line);
            self.add_text(escape);
        }
    }

    fn end_cell(&mut self, end: u8) {
        let spaces = std::mem::take(&mut self.spaces);
        if self.dialect.is_verbatim && self.state != State::AfterQuote {
            (0..spaces).for_each(|_| self.add_text(b' '));
        }
        if std::mem::take(&mut self.is_cell_open) {
            self.out.push_back(b'"');
        }
        self.out.push_back(end);
        self.row_cells += 1;
        if end == b'\n' {
            (self.row_line, self.row_bytes, self.row_cells) = (self.line, 0, 1);
            (self.has_plain_ends, self.row_has_backslash_quote) = (!self.is_after_return, false);
        }
    }

    fn end(&mut self) -> Result<(), String> {
        if std::mem::take(&mut self.is_after_escape) {
            self.add_lone_escape();
        }
        if self.state == State::Quoted {
            return Err(self.stray_quote());
        } else if self.row_bytes > 0 {
            self.end_cell(b'\n');
        }
        Ok(())
    }

    fn stray_quote(&self) -> String {
        let why = match self.row_has_backslash_quote && self.dialect.special.escape.is_none() {
            true => r"has a backslash before a quote: add --escape '\' if that stands for a quote",
            false => {
                "has a cell that starts with a quote, but does not end with one: correct it, or add --no-quotes if \
                 quotes are plain text"
            }
        };
        format!("the row in line {} {why}", self.row_line)
    }
}
