//! Parses a client's byte stream into requests and bodies, regardless of chunk boundaries.

use super::parse::parse;
use super::request::{AfterError, InvalidRequest, RingRequest};
use bytes::{Buf, Bytes};

/// Maximum length of a line including its line ending, in bytes.
pub const HEADER_BYTES_MAX: usize = 8 << 10;

/// An item that was parsed from the input.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParsedInput {
    /// A request. A push is followed by its body and by [`ParsedInput::BodyEnds`], even if the body is empty.
    Request(RingRequest),
    /// The next bytes of the body.
    Body(Bytes),
    /// The body is complete.
    BodyEnds,
    /// A line that was refused. Its body is skipped. [`AfterError::CloseIfFirst`] never arrives here: the reader replaces it
    /// by [`AfterError::Close`] or [`AfterError::NextLine`].
    Refused(InvalidRequest),
}

/// Reads the requests of one connection. Stores less than one line.
#[derive(Default)]
pub struct RequestParser {
    line: Vec<u8>,
    state: ParserState,
    /// The first line of the connection was read.
    begun: bool,
    /// A request that was given as a value, until [`RequestParser::read`] returns it.
    given: Option<RingRequest>,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum ParserState {
    #[default]
    Line,
    Body(u64),
    Skip(u64),
    Closed,
}

impl RequestParser {
    /// Reads the body of a request that is known already.
    pub fn of(request: RingRequest) -> Self {
        RequestParser { begun: true, given: Some(request), ..RequestParser::default() }
    }

    /// Consumes input from `bytes` and returns the next item. Returns `None` when more input is needed.
    pub fn read(&mut self, bytes: &mut Bytes) -> Option<ParsedInput> {
        if let Some(request) = self.given.take() {
            return Some(self.begins(request));
        }
        loop {
            match self.state {
                ParserState::Body(0) => {
                    self.state = ParserState::Line;
                    return Some(ParsedInput::BodyEnds);
                }
                ParserState::Skip(0) => self.state = ParserState::Line,
                _ if bytes.is_empty() => return None,
                ParserState::Body(left) => {
                    let body = bytes.split_to(fitting(left, bytes));
                    self.state = ParserState::Body(left - body.len() as u64);
                    return Some(ParsedInput::Body(body));
                }
                ParserState::Skip(left) => {
                    let skipped = fitting(left, bytes);
                    bytes.advance(skipped);
                    self.state = ParserState::Skip(left - skipped as u64);
                }
                ParserState::Closed => bytes.clear(),
                ParserState::Line => {
                    let end = bytes.iter().position(|byte| *byte == b'\n');
                    let length = end.map_or(bytes.len(), |end| end + 1);
                    if self.line.len() + length > HEADER_BYTES_MAX {
                        self.line = Vec::new();
                        self.state = ParserState::Closed;
                        let text = format!("the line is longer than {HEADER_BYTES_MAX} bytes");
                        return Some(ParsedInput::Refused(InvalidRequest::close(text)));
                    }
                    self.line.extend_from_slice(&bytes.split_to(length));
                    if end.is_some() {
                        return Some(self.line_ends());
                    }
                }
            }
        }
    }

    /// Handles the end of the input. A last line without a line ending is still parsed.
    pub fn end(&mut self) -> Option<ParsedInput> {
        (self.state == ParserState::Line && !self.line.is_empty()).then(|| self.line_ends())
    }

    /// Returns the remaining length of the current body, in bytes.
    pub fn body_left(&self) -> Option<u64> {
        match self.state {
            ParserState::Body(left) => Some(left),
            _ => None,
        }
    }

    /// Returns whether the parser waits for the first byte of a new line.
    pub fn is_between_lines(&self) -> bool {
        self.state == ParserState::Line && self.line.is_empty()
    }

    /// Skips the rest of the current body, without returning [`ParsedInput::BodyEnds`].
    pub fn skip_body(&mut self) {
        if let ParserState::Body(left) = self.state {
            self.state = ParserState::Skip(left);
        }
    }

    /// Returns the number of buffered bytes.
    #[cfg(feature = "lab")]
    pub(crate) fn kept(&self) -> usize {
        self.line.len()
    }

    /// Returns the request as an item, and prepares to read the body of a push.
    fn begins(&mut self, request: RingRequest) -> ParsedInput {
        if matches!(request, RingRequest::Push { .. } | RingRequest::PushIf { .. }) {
            self.state = ParserState::Body(request.body());
        }
        ParsedInput::Request(request)
    }

    fn line_ends(&mut self) -> ParsedInput {
        let mut line = std::mem::take(&mut self.line);
        line.pop_if(|last| *last == b'\n');
        line.pop_if(|last| *last == b'\r');
        let first = !std::mem::replace(&mut self.begun, true);
        match parse(&line) {
            Ok(request) => self.begins(request),
            Err(mut refused) => {
                if refused.then == AfterError::CloseIfFirst {
                    refused.then = if first { AfterError::Close } else { AfterError::NextLine };
                }
                self.state = match refused.then {
                    AfterError::Close => ParserState::Closed,
                    AfterError::SkipBody(bytes) => ParserState::Skip(bytes),
                    AfterError::NextLine | AfterError::CloseIfFirst => ParserState::Line,
                };
                ParsedInput::Refused(refused)
            }
        }
    }
}

fn fitting(left: u64, bytes: &Bytes) -> usize {
    left.min(bytes.len() as u64) as usize
}
