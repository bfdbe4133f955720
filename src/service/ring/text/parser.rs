//! Parses a client's byte stream into requests and bodies, regardless of chunk boundaries.

use super::json::{LABELS_BYTES_MAX, fit};
use super::parse::{number, parse};
use super::request::{AfterError, InvalidRequest, RingRequest};
use crate::service::ring::catalog::Labels;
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
    /// Set if a line with labels follows the present body. Holds them after that line.
    labels: Option<Labels>,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum ParserState {
    #[default]
    Line,
    Body(u64),
    Skip(u64),
    /// Within a stream: the rest of a frame, or 0 before the length of the next one.
    Frames {
        left: u64,
        is_skipped: bool,
    },
    /// Behind the body of a labelled push.
    Labels {
        is_skipped: bool,
    },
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
                ParserState::Body(0) | ParserState::Skip(0) => {
                    if let Some(end) = self.body_ends(self.state == ParserState::Skip(0)) {
                        return Some(end);
                    }
                }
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
                ParserState::Frames { left: left @ 1.., is_skipped } => {
                    let body = bytes.split_to(fitting(left, bytes));
                    self.state = ParserState::Frames { left: left - body.len() as u64, is_skipped };
                    if !is_skipped {
                        return Some(ParsedInput::Body(body));
                    }
                }
                ParserState::Closed => bytes.clear(),
                ParserState::Line | ParserState::Frames { .. } | ParserState::Labels { .. } => {
                    let end = bytes.iter().position(|byte| *byte == b'\n');
                    let length = end.map_or(bytes.len(), |end| end + 1);
                    if self.line.len() + length > HEADER_BYTES_MAX {
                        self.line = Vec::new();
                        self.state = ParserState::Closed;
                        let text = format!("the line is longer than {HEADER_BYTES_MAX} bytes");
                        return Some(ParsedInput::Refused(InvalidRequest::close(text)));
                    }
                    self.line.extend_from_slice(&bytes.split_to(length));
                    match (end, self.state) {
                        (None, _) => {}
                        (_, ParserState::Frames { is_skipped, .. }) => {
                            if let Some(end) = self.length_ends(is_skipped) {
                                return Some(end);
                            }
                        }
                        (_, ParserState::Labels { is_skipped }) => {
                            if let Some(end) = self.labels_end(is_skipped) {
                                return Some(end);
                            }
                        }
                        _ => return Some(self.line_ends()),
                    }
                }
            }
        }
    }

    /// Handles the end of the input. A last line without a line ending is still parsed.
    pub fn end(&mut self) -> Option<ParsedInput> {
        (self.state == ParserState::Line && !self.line.is_empty()).then(|| self.line_ends())
    }

    /// Returns how many bytes the current body can still have.
    pub fn body_left(&self) -> Option<u64> {
        match self.state {
            ParserState::Body(left) => Some(left + self.labels.as_ref().map_or(0, |_| HEADER_BYTES_MAX as u64)),
            ParserState::Labels { is_skipped: false } => Some(HEADER_BYTES_MAX as u64),
            ParserState::Frames { is_skipped: false, .. } => Some(u64::MAX),
            _ => None,
        }
    }

    /// Returns the labels of the present push, once its body has ended.
    pub fn labels(&self) -> Labels {
        self.labels.clone().unwrap_or_default()
    }

    /// Returns whether the parser has lost its place, and ignores all further input.
    pub fn is_closed(&self) -> bool {
        self.state == ParserState::Closed
    }

    /// Returns whether the parser waits for the first byte of a new line.
    pub fn is_between_lines(&self) -> bool {
        self.state == ParserState::Line && self.line.is_empty()
    }

    /// Skips the rest of the current body, without returning [`ParsedInput::BodyEnds`].
    pub fn skip_body(&mut self) {
        self.state = match self.state {
            ParserState::Body(left) => ParserState::Skip(left),
            ParserState::Frames { left, .. } => ParserState::Frames { left, is_skipped: true },
            ParserState::Labels { .. } => ParserState::Labels { is_skipped: true },
            state => state,
        };
    }

    /// Returns the number of buffered bytes.
    #[cfg(feature = "lab")]
    pub(crate) fn kept(&self) -> usize {
        self.line.len()
    }

    /// Returns the request as an item, and prepares to read the body of a push.
    fn begins(&mut self, request: RingRequest) -> ParsedInput {
        self.labels = matches!(request, RingRequest::PushLabelled(_)).then(Labels::default);
        self.state = match request {
            _ if request.has_frames() => ParserState::Frames { left: 0, is_skipped: false },
            RingRequest::Push { .. } | RingRequest::PushIf { .. } | RingRequest::PushLabelled(_) => {
                ParserState::Body(request.body())
            }
            _ => ParserState::Line,
        };
        ParsedInput::Request(request)
    }

    /// Goes on behind the last byte of a body. Returns an item if the push ends here.
    fn body_ends(&mut self, is_skipped: bool) -> Option<ParsedInput> {
        self.state = if self.labels.is_some() { ParserState::Labels { is_skipped } } else { ParserState::Line };
        (self.state == ParserState::Line && !is_skipped).then_some(ParsedInput::BodyEnds)
    }

    /// Takes the line behind the body of a labelled push.
    fn labels_end(&mut self, is_skipped: bool) -> Option<ParsedInput> {
        self.labels =
            serde_json::from_slice(&std::mem::take(&mut self.line)).ok().filter(|it| fit(it, LABELS_BYTES_MAX));
        if self.labels.is_none() {
            self.state = ParserState::Closed;
            let text = format!("labels of up to {LABELS_BYTES_MAX} bytes must follow the body: nothing was stored");
            return Some(ParsedInput::Refused(InvalidRequest::close(text)));
        }
        self.state = ParserState::Line;
        (!is_skipped).then_some(ParsedInput::BodyEnds)
    }

    /// Takes the line before a frame. Returns an item if the stream ends here.
    fn length_ends(&mut self, is_skipped: bool) -> Option<ParsedInput> {
        let line = std::mem::take(&mut self.line);
        // An empty line keeps the connection open while the client's source is silent.
        match number(Some(line.trim_ascii()).filter(|length| !length.is_empty())?) {
            Some(0) => self.body_ends(is_skipped),
            Some(left) => {
                self.state = ParserState::Frames { left, is_skipped };
                None
            }
            None => {
                self.state = ParserState::Closed;
                let text = "a frame must begin with its length on a line of its own: nothing was stored";
                Some(ParsedInput::Refused(InvalidRequest::close(text)))
            }
        }
    }

    fn line_ends(&mut self) -> ParsedInput {
        let mut line = std::mem::take(&mut self.line);
        line.pop_if(|last| *last == b'\n');
        line.pop_if(|last| *last == b'\r');
        let first = !std::mem::replace(&mut self.begun, true);
        match parse(&line) {
            Ok(request) => self.begins(request),
            Err(mut refused) => {
                self.labels = None;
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
