//! Reads the documents of a JSON file, one at a time.

use super::extended_json::Conversions;
use super::steps;
use crate::service::documents::compact::{JsonFault, advice, compact_request};
use crate::service::documents::query::ID;
use crate::service::documents::query::text::members;
use crate::service::documents::{DOCUMENT_BYTES_MAX, Document};
use serde::de::IgnoredAny;
use serde_json::Value;
use std::fmt;
use std::io::{ErrorKind, Read};
use std::num::NonZeroU64;
use std::str::FromStr;

/// Longest text of one document, in bytes. Indentation, escapes and MongoDB's type names make a text longer than the
/// stored document.
const TEXT_BYTES_MAX: usize = 4 * DOCUMENT_BYTES_MAX;
/// Size of a read from the input, in bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// A document of the input.
pub(super) struct ReadDocument {
    pub(super) start: Position,
    pub(super) document: Document,
    pub(super) conversions: Conversions,
}

pub(super) const NO_SUCH_POSITION: &str = "the input has no such position: after an edit above it, correct --from";

/// A place in the input, counted from 1. The column counts bytes. A line alone is not enough, because `mongoexport`
/// writes a whole array into one line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Position {
    pub(super) line: u64,
    pub(super) column: u64,
}

impl Position {
    const START: Position = Position { line: 1, column: 1 };

    fn advance(&mut self, text: &[u8]) {
        if !text.contains(&b'\n') {
            self.column += text.len() as u64;
            return;
        }
        let mut lines = text.rsplit(|byte| *byte == b'\n');
        self.column = lines.next().map_or(0, <[u8]>::len) as u64 + 1;
        self.line += lines.count() as u64;
    }

    /// Returns the argument for `--from`: a number for a line, or the string `LINE:COLUMN`.
    pub(super) fn to_json(self) -> Value {
        if self.column == 1 { self.line.into() } else { self.to_string().into() }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.column == 1 { write!(f, "{}", self.line) } else { write!(f, "{}:{}", self.line, self.column) }
    }
}

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number =
            |text: &str| text.parse().map(NonZeroU64::get).map_err(|_| "write LINE or LINE:COLUMN, counted from 1");
        let (line, column) = text.split_once(':').unwrap_or((text, "1"));
        Ok(Position { line: number(line)?, column: number(column)? })
    }
}

/// Reads JSON objects that follow each other, or that are the elements of an array. The memory holds the text of about
/// one document.
pub(super) struct DocumentReader<R> {
    input: R,
    buffer: Vec<u8>,
    /// Number of bytes at the start of `buffer` that lie before `position`.
    consumed: usize,
    position: Position,
    /// Documents before this position are skipped.
    from: Position,
    has_met_from: bool,
    /// Whether reading has failed because the input has no position `from`.
    pub(super) lacks_from: bool,
    in_array: bool,
    /// Whether MongoDB's types, ids and long integers are converted.
    converts: bool,
    /// The field of `--id`.
    id_field: Option<String>,
}

impl<R: Read> DocumentReader<R> {
    pub(super) fn new(input: R, from: Position, converts: bool, id_field: Option<String>) -> Self {
        DocumentReader {
            input,
            buffer: Vec::new(),
            consumed: 0,
            position: Position::START,
            from,
            has_met_from: from == Position::START,
            lacks_from: false,
            in_array: false,
            converts,
            id_field,
        }
    }

    /// Returns the position of the first unread byte, or `from` as long as the reader has not met that position. After
    /// an error, the faulty document starts there.
    pub(super) fn position(&self) -> Position {
        if self.has_met_from { self.position } else { self.from }
    }

    /// Returns the next document; `None` at the end of the input.
    pub(super) fn next(&mut self) -> Result<Option<ReadDocument>, String> {
        while let Some(byte) = self.peek()? {
            match byte {
                _ if self.position > self.from && !self.has_met_from => break,
                b' ' | b'\t' | b'\r' | b'\n' => {}
                b'[' if !self.in_array => self.in_array = true,
                _ if self.position < self.from => {
                    self.skip()?;
                    continue;
                }
                b',' if self.in_array => {}
                b']' if self.in_array => self.in_array = false,
                b'{' => return self.document().map(Some),
                _ => {
                    let found = byte.escape_ascii();
                    return Err(format!(
                        "a document starts with '{{', not with '{found}': the file must be JSON; for a table, add --format csv"
                    ));
                }
            }
            self.consume(1);
        }
        // A last line without a line break can be skipped, too.
        if !self.has_met_from && self.from != (Position { line: self.position.line + 1, column: 1 }) {
            self.lacks_from = true;
            return Err(NO_SUCH_POSITION.into());
        }
        if self.in_array { Err("the array has no ']': the file is incomplete".into()) } else { Ok(None) }
    }

    /// Moves to `from` without parsing, so that an import can continue after a damaged document.
    fn skip(&mut self) -> Result<(), String> {
        while self.position < self.from {
            if self.peek()?.is_none() {
                self.in_array = false; // the closing bracket was skipped too
                break;
            }
            self.consume(1);
        }
        Ok(())
    }

    fn document(&mut self) -> Result<ReadDocument, String> {
        let (start, length, mut conversions) = (self.position, self.document_length()?, Conversions::default());
        let text = &self.unread()[..length];
        let text = if self.converts { conversions.quote_long_integers(text) } else { text.into() };
        conversions.count_rounded(&text);
        let mut text = compact_request(&text, TEXT_BYTES_MAX).map_err(|fault| match fault {
            JsonFault::Invalid(error, _) => self.invalid(&error),
            JsonFault::Repeated(name) => {
                format!("the document has two values for '{name}', so one would be lost: remove one")
            }
            fault => format!("the document {fault}"),
        })?;
        if let Some(field) = &self.id_field {
            text = with_id_from(field, text)?;
        }
        if self.converts {
            text = conversions.convert(&text);
        }
        if self.converts || self.id_field.is_some() {
            text = conversions.quote_id(text);
        }
        // Validate the document here: the server would refuse an oversized request as a whole, and could not name the
        // document.
        let document = Document::from_compact(&text).map_err(|error| error.to_string())?;
        self.consume(length);
        Ok(ReadDocument { start, document, conversions })
    }

    /// Reads until the buffer holds a whole document. Builds no values, because values need much more memory than text.
    fn document_length(&mut self) -> Result<usize, String> {
        loop {
            let known = self.unread().len();
            let mut values = serde_json::Deserializer::from_slice(self.unread()).into_iter::<IgnoredAny>();
            let Some(Err(error)) = values.next() else { return Ok(values.byte_offset()) };
            // The parser calls a number such as `1.` invalid, also if the buffer ends in the middle of the number.
            let mut end = self.position;
            end.advance(self.unread());
            let at = self.position_of(&error);
            if !error.is_eof() && (at.line, at.column + 1) < (end.line, end.column) {
                return Err(self.invalid(&error));
            }
            if known >= TEXT_BYTES_MAX {
                return Err(format!("the text of the document is longer than {TEXT_BYTES_MAX} bytes"));
            }
            // Each attempt parses from the start. Doubling keeps the total work linear.
            while self.fill()? && self.unread().len() < TEXT_BYTES_MAX.min(2 * known) {}
            if self.unread().len() == known {
                return Err(self.invalid(&error));
            }
        }
    }

    /// Returns the position of `error` in the input. The parser counts from the start of the document.
    fn position_of(&self, error: &serde_json::Error) -> Position {
        let (lines, column) = (error.line().saturating_sub(1) as u64, error.column() as u64);
        let before = if lines == 0 { self.position.column - 1 } else { 0 };
        Position { line: self.position.line + lines, column: before + column }
    }

    fn invalid(&self, error: &serde_json::Error) -> String {
        let (text, Position { line, column }) = (error.to_string(), self.position_of(error));
        let why = text.split(" at line ").next().unwrap_or_default();
        let advice = advice(self.unread(), error);
        format!("not JSON: {why} at line {line} column {column}{}{advice}", if advice.is_empty() { "" } else { "; " })
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.consumed..]
    }

    fn consume(&mut self, length: usize) {
        self.position.advance(&self.buffer[self.consumed..][..length]);
        self.consumed += length;
        self.has_met_from |= self.position == self.from;
    }

    fn peek(&mut self) -> Result<Option<u8>, String> {
        if self.unread().is_empty() {
            self.fill()?;
        }
        Ok(self.unread().first().copied())
    }

    /// Reads more bytes into the buffer. Returns `false` at the end of the input.
    fn fill(&mut self) -> Result<bool, String> {
        self.buffer.drain(..std::mem::take(&mut self.consumed));
        let mut chunk = [0; CHUNK_BYTES];
        loop {
            match self.input.read(&mut chunk) {
                Ok(length) => {
                    self.buffer.extend_from_slice(&chunk[..length]);
                    return Ok(length > 0);
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(format!("cannot read the input: {error}")),
            }
        }
    }
}

/// Copies the value of `field` into the id of a document, which is compact text.
fn with_id_from(field: &str, document: Vec<u8>) -> Result<Vec<u8>, String> {
    fn member<'t>(object: &'t [u8], name: &str) -> Option<&'t [u8]> {
        members(object).find(|(found, _)| found == name).map(|(_, value)| value)
    }
    let value = steps(field).iter().try_fold(&document[..], |object, name| member(object, name));
    let Some(value) = value.filter(|value| *value != b"null") else {
        return Err(format!("the document has no value in '{field}', the field of --id"));
    };
    if field == ID {
        return Ok(document);
    } else if member(&document, ID).is_some() {
        return Err(format!("the document has a field '{ID}': leave out --id, or rename that field"));
    }
    // Compacting moves the id to its place among the sorted fields.
    let text = [format!("{{\"{ID}\":").as_bytes(), value, b",", &document[1..]].concat();
    compact_request(&text, TEXT_BYTES_MAX).map_err(|fault| format!("the document {fault}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(input: impl Read, from: Position) -> Result<Vec<(Position, Document)>, String> {
        let mut reader = DocumentReader::new(input, from, true, None);
        std::iter::from_fn(|| reader.next().transpose()).map(|read| read.map(|it| (it.start, it.document))).collect()
    }

    #[test]
    fn a_read_may_end_at_any_byte_and_an_import_may_continue_at_any_document() {
        let one = "{\"a\": [-1.5e+3, true, null, {}],\r\n \"b\": \"ä\\\"}]\\ud83d\\ude00\", \"c\": -0.1}";
        for text in [format!("{one}\n\n{one}{one}"), format!(" [{one},{one},\n  {one}\n]\n")] {
            let documents = all(text.as_bytes(), Position::START).expect("valid");
            assert_eq!(documents.len(), 3);
            for cut in 0..text.len() {
                let (first, second) = text.as_bytes().split_at(cut);
                assert_eq!(all(first.chain(second), Position::START).as_ref(), Ok(&documents), "cut at {cut}");
            }
            for (number, (start, _)) in documents.iter().enumerate() {
                let from = start.to_string().parse().expect("a position");
                assert_eq!(all(text.as_bytes(), from).expect("valid"), documents[number..]);
            }
        }
    }

    #[test]
    fn damaged_input_is_refused_and_can_be_skipped() {
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(10_000), "]".repeat(10_000));
        for (text, why) in [
            ("[{},{}", "incomplete"),
            ("{\"a\":", "EOF"),
            ("[[{}]]", "not with '['"),
            ("{}\n{} {\"a\":x}", "at line 2 column 9"),
            (&deep, "recursion limit"),
            ("{}\n{\"a\":NaN}", "no NaN"),
        ] {
            let error = all(text.as_bytes(), Position::START).expect_err(text);
            assert!(error.contains(why), "{error}");
        }
        assert_eq!(all(&b"{\"a\":[\n{}"[..], Position { line: 2, column: 1 }).map(|it| it.len()), Ok(1));
    }

    #[test]
    fn the_buffer_is_bounded() {
        let endless = b"{\"a\":\"".chain(std::io::repeat(b'x'));
        assert!(all(endless, Position::START).expect_err("too long").contains("longer than"));
        let array = format!("[{}{{}}]", "{\"name\":\"Ada Lovelace\"},".repeat(20_000));
        let mut reader = DocumentReader::new(array.as_bytes(), Position::START, true, None);
        while reader.next().expect("valid").is_some() {
            assert!(reader.buffer.len() < 2 * CHUNK_BYTES);
        }
    }
}
