//! Parses a client's byte stream into requests and bodies, however the input is split. [`parse`] reads a single line.

use super::super::name::{FileName, NameError, parse_part_file, percent_decode};
use super::expected_version::ExpectedVersion;
use super::json::{JsonRequest, LABELS_BYTES_MAX, LabelledPush, fit};
use super::request::{AfterError, ChunkName, InvalidRequest, ListRequest, RingRequest, SIZE_MAX};
use crate::base::access_key::SignatureVersion;
use crate::base::error::texts::INVALID_JSON;
use crate::service::ring::catalog::Labels;
use crate::service::ring::rebalance::RebalanceRate;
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
    /// Set if a line with labels follows the current body. Holds them after that line.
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
    /// After the body of a labelled push.
    Labels {
        is_skipped: bool,
    },
    Closed,
}

impl RequestParser {
    /// Returns a parser that yields `request` first, and then reads its body. Callers inside the process use this.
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

    /// Returns the labels of the current push, once its body has ended.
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

    /// Continues after the last byte of a body. Returns an item if the push ends here.
    fn body_ends(&mut self, is_skipped: bool) -> Option<ParsedInput> {
        self.state = if self.labels.is_some() { ParserState::Labels { is_skipped } } else { ParserState::Line };
        (self.state == ParserState::Line && !is_skipped).then_some(ParsedInput::BodyEnds)
    }

    /// Takes the line after the body of a labelled push.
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

/// Maximum number of names in one page of a list.
const LIST_MAX: u32 = 1000;

type Parsed = Result<RingRequest, InvalidRequest>;

/// Parses a line without its line ending.
///
/// # Errors
/// Returns the error text for the client, and how the connection continues.
pub fn parse(line: &[u8]) -> Parsed {
    let (noun, rest) = field(line);
    let noun = noun.to_ascii_uppercase();
    let (verb, rest) = match &noun[..] {
        b"AUTH" => return Ok(RingRequest::Auth(text(rest).filter(|token| !token.is_empty()).ok_or_else(no_token)?)),
        b"STALE" => return stale(rest.unwrap_or_default()),
        b"NODE" | b"NETMAP" | b"TOPOLOGY" | b"FILE" => field(rest.unwrap_or_default()),
        _ => {
            let noun = String::from_utf8_lossy(field(line).0).escape_debug().take(64).collect::<String>();
            return Err(InvalidRequest::unknown(format!("unknown command namespace: '{noun}'")));
        }
    };
    let verb = verb.to_ascii_uppercase();
    match &noun[..] {
        b"NODE" => node(&verb, rest),
        b"NETMAP" => netmap(&verb, rest),
        b"TOPOLOGY" => topology(&verb, rest),
        _ => file(&verb, rest),
    }
}

/// Parses the request after `STALE`. Only requests that read files may follow.
fn stale(line: &[u8]) -> Parsed {
    const WRONG: &str = "STALE expects FILE PULL, GET, LIST, STAT, MANIFEST or EXPLAIN";
    if !field(line).0.eq_ignore_ascii_case(b"FILE") {
        return Err(InvalidRequest::unknown(WRONG));
    }
    match parse(line)? {
        request @ (RingRequest::Pull(_) | RingRequest::Get { .. } | RingRequest::List | RingRequest::ListPage(_)) => {
            Ok(RingRequest::Stale(request.into()))
        }
        request @ (RingRequest::Stat(_)
        | RingRequest::Manifest(_)
        | RingRequest::Explain(_)
        | RingRequest::Json(JsonRequest::Describe(_))
        | RingRequest::ListDeleted(_)) => Ok(RingRequest::Stale(request.into())),
        RingRequest::PushStream { .. } | RingRequest::PushLabelled(_) => Err(InvalidRequest::close(WRONG)),
        request => Err(InvalidRequest { text: WRONG.into(), then: AfterError::SkipBody(request.body()) }),
    }
}

fn node(verb: &[u8], rest: Option<&[u8]>) -> Parsed {
    match verb {
        b"PING" => nothing("NODE PING", rest, RingRequest::Ping),
        b"STATUS" => nothing("NODE STATUS", rest, RingRequest::Status),
        b"CLUSTER" => nothing("NODE CLUSTER", rest, RingRequest::Cluster),
        b"COPIES" => nothing("NODE COPIES", rest, RingRequest::Copies),
        b"HEAL" => nothing("NODE HEAL", rest, RingRequest::Heal),
        b"REBUILD" => nothing("NODE REBUILD", rest, RingRequest::Rebuild),
        b"NEXT" => address("NODE NEXT", rest).map(RingRequest::Next),
        b"DRAIN" => address("NODE DRAIN", rest).map(RingRequest::Drain),
        b"FORGET" => address("NODE FORGET", rest).map(RingRequest::Forget),
        b"WHATIF" => {
            let ports = text(rest).unwrap_or_default();
            let ports: Vec<String> = ports.split(',').map(|port| port.trim().to_owned()).collect();
            if ports.iter().any(|port| !is_word(port)) {
                return Err(InvalidRequest::line("NODE WHATIF expects ports: NODE WHATIF 7001,7002"));
            }
            Ok(RingRequest::WhatIf(ports))
        }
        b"REBALANCE" => {
            let rate = rest.filter(|rest| !rest.is_empty());
            let rate = match rate {
                None => Some(RebalanceRate::Usual),
                Some(rest) if rest.eq_ignore_ascii_case(b"stop") => Some(RebalanceRate::Stop),
                Some(rest) if rest.eq_ignore_ascii_case(b"status") => Some(RebalanceRate::Status),
                Some(rest) => number(rest).filter(|bytes| *bytes > 0).map(RebalanceRate::Bytes),
            };
            let wrong = || InvalidRequest::line("NODE REBALANCE expects bytes per second, stop, status or no argument");
            rate.map(RingRequest::Rebalance).ok_or_else(wrong)
        }
        b"SIGNING-KEYS" => match rest {
            Some(b"2") => Ok(RingRequest::SigningKeys(SignatureVersion::V2)),
            Some(b"4") => Ok(RingRequest::SigningKeys(SignatureVersion::V4)),
            _ => Err(InvalidRequest::line("NODE SIGNING-KEYS expects 2 or 4")),
        },
        b"HEAL-HOP" | b"HEAL-DONE" => Err(InvalidRequest::line("node verb")),
        _ => Err(InvalidRequest::unknown("unknown NODE command")),
    }
}

fn netmap(verb: &[u8], rest: Option<&[u8]>) -> Parsed {
    match verb {
        b"GET" => nothing("NETMAP GET", rest, RingRequest::Netmap { all: false }),
        b"GET-ALL" => nothing("NETMAP GET-ALL", rest, RingRequest::Netmap { all: true }),
        b"DISCOVER" => nothing("NETMAP DISCOVER", rest, RingRequest::Discover),
        b"HOP" | b"DONE" | b"SET" => Err(InvalidRequest::line("node verb")),
        _ => Err(InvalidRequest::unknown("unknown NETMAP command")),
    }
}

fn topology(verb: &[u8], rest: Option<&[u8]>) -> Parsed {
    match verb {
        b"WALK" => nothing("TOPOLOGY WALK", rest, RingRequest::Walk),
        b"HOP" | b"DONE" | b"SET" => Err(InvalidRequest::line("node verb")),
        _ => Err(InvalidRequest::unknown("unknown TOPOLOGY command")),
    }
}

fn file(verb: &[u8], rest: Option<&[u8]>) -> Parsed {
    match verb {
        b"LIST" if rest.is_none_or(<[u8]>::is_empty) => Ok(RingRequest::List),
        b"LIST" => list("FILE LIST", rest, false).map(RingRequest::ListPage),
        b"LIST-DIR" => list("FILE LIST-DIR", rest, true).map(RingRequest::ListPage),
        b"LIST-DELETED" => list("FILE LIST-DELETED", rest, false).map(RingRequest::ListDeleted),
        b"PUSH" => push("FILE PUSH", rest, None),
        b"PUSH-IF" => {
            let (expected, rest) = field(rest.unwrap_or_default());
            let expected = match expected {
                none if none.eq_ignore_ascii_case(b"none") => Some(ExpectedVersion::Nothing),
                version => number(version).map(ExpectedVersion::Version),
            };
            let wrong = || InvalidRequest::close("invalid version for FILE PUSH-IF: a number, or none");
            push("FILE PUSH-IF", rest, Some(expected.ok_or_else(wrong)?))
        }
        b"GET" => {
            let (offset, rest) = field(rest.unwrap_or_default());
            let (length, rest) = field(rest.unwrap_or_default());
            let (Some(offset), Some(length)) = (number(offset), number(length)) else {
                return Err(InvalidRequest::line("invalid range for FILE GET: FILE GET <offset> <length> <name>"));
            };
            Ok(RingRequest::Get { offset, length, name: named("FILE GET", rest, 0)? })
        }
        b"JSON" => json_request(rest.unwrap_or_default()),
        b"PULL" => named("FILE PULL", rest, 0).map(RingRequest::Pull),
        b"STAT" => named("FILE STAT", rest, 0).map(RingRequest::Stat),
        b"MANIFEST" => named("FILE MANIFEST", rest, 0).map(RingRequest::Manifest),
        b"EXPLAIN" => named("FILE EXPLAIN", rest, 0).map(RingRequest::Explain),
        b"DELETE" => named("FILE DELETE", rest, 0).map(RingRequest::Delete),
        b"DELETE-IF" => {
            let (version, rest) = field(rest.unwrap_or_default());
            let wrong = || InvalidRequest::line("invalid version for FILE DELETE-IF: FILE DELETE-IF <version> <name>");
            let version = number(version).ok_or_else(wrong)?;
            Ok(RingRequest::DeleteIf { version, name: named("FILE DELETE-IF", rest, 0)? })
        }
        b"UNDELETE" => named("FILE UNDELETE", rest, 0).map(RingRequest::Undelete),
        b"UNDO" => named("FILE UNDO", rest, 0).map(RingRequest::Undo),
        b"SCRUB" if rest.is_none_or(<[u8]>::is_empty) => Ok(RingRequest::Scrub(None)),
        b"SCRUB" => named("FILE SCRUB", rest, 0).map(|name| RingRequest::Scrub(Some(name))),
        b"SCRUB-LIST" if rest.is_none_or(<[u8]>::is_empty) => Ok(RingRequest::ScrubList(None)),
        b"SCRUB-LIST" => named("FILE SCRUB-LIST", rest, 0).map(|name| RingRequest::ScrubList(Some(name))),
        b"GET-CHUNK" => chunk("FILE GET-CHUNK", rest).map(RingRequest::GetChunk),
        b"GET-BACKUP-CHUNK" => chunk("FILE GET-BACKUP-CHUNK", rest).map(RingRequest::GetBackupChunk),
        b"GET-CHUNK-FOR-BACKUP" => chunk("FILE GET-CHUNK-FOR-BACKUP", rest).map(RingRequest::GetChunkForBackup),
        b"TAGS-SET" | b"NOTIFY-CHUNK-SAVED" => Err(InvalidRequest::line("node verb")),
        b"RELAY-STREAM" => Err(InvalidRequest::close("node verb")),
        _ => Err(InvalidRequest::unknown("unknown FILE command")),
    }
}

fn list(verb: &str, rest: Option<&[u8]>, by_folder: bool) -> Result<ListRequest, InvalidRequest> {
    let rest = rest.filter(|rest| !rest.is_empty()).unwrap_or(b"-");
    let fields: Vec<&[u8]> = rest.split(|byte| *byte == b' ').collect();
    let name = |at: usize| match fields.get(at).copied() {
        None | Some(b"-") => Some(Vec::new()),
        Some(b"") => None,
        Some(text) => percent_decode(text),
    };
    let limit = match fields.get(2) {
        None => Some(LIST_MAX),
        Some(limit) => number(limit).filter(|limit| *limit > 0).map(|limit| limit.min(LIST_MAX.into()) as u32),
    };
    match (name(0), name(1), limit, fields.len()) {
        (Some(prefix), Some(after), Some(limit), 1..=3) => Ok(ListRequest { prefix, after, limit, by_folder }),
        _ => Err(InvalidRequest::line(format!(
            "{verb} expects no arguments, or <prefix> <after> <limit>: names percent-encoded, - for none"
        ))),
    }
}

/// Splits the line at its first space.
fn field(line: &[u8]) -> (&[u8], Option<&[u8]>) {
    match line.iter().position(|byte| *byte == b' ') {
        Some(space) => (&line[..space], Some(&line[space + 1..])),
        None => (line, None),
    }
}

/// Parses a number that consists only of digits.
pub(super) fn number(text: &[u8]) -> Option<u64> {
    let digits = !text.is_empty() && text.iter().all(u8::is_ascii_digit);
    std::str::from_utf8(text).ok().filter(|_| digits)?.parse().ok()
}

fn text(rest: Option<&[u8]>) -> Option<String> {
    let text = String::from_utf8(rest?.to_vec()).ok()?;
    (!text.chars().any(char::is_control)).then_some(text)
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_graphic() && c != ',')
}

fn no_token() -> InvalidRequest {
    InvalidRequest::line("AUTH the token is missing: AUTH <token>")
}

fn nothing(verb: &str, rest: Option<&[u8]>, request: RingRequest) -> Parsed {
    match rest {
        Some(rest) if !rest.trim_ascii().is_empty() => Err(InvalidRequest::line(format!("{verb} takes no arguments"))),
        _ => Ok(request),
    }
}

fn address(verb: &str, rest: Option<&[u8]>) -> Result<String, InvalidRequest> {
    let address = text(rest).unwrap_or_default();
    let address = address.trim();
    match address {
        "" => Err(InvalidRequest::line(format!("missing address for {verb}"))),
        address if is_word(address) => Ok(address.to_owned()),
        _ => Err(InvalidRequest::line(format!("invalid address for {verb}: host:port"))),
    }
}

/// Reads the size and the name of a push. Without a valid size the end of the body is unknown: the connection is closed,
/// so that the bytes of a file are never read as requests.
fn push(verb: &str, rest: Option<&[u8]>, expected: Option<ExpectedVersion>) -> Parsed {
    let (size, rest) = field(rest.unwrap_or_default());
    if size.eq_ignore_ascii_case(b"stream") {
        let name = named(verb, rest, 0).map_err(|refused| InvalidRequest::close(refused.text))?;
        return Ok(RingRequest::push(name, None, expected));
    }
    if size.eq_ignore_ascii_case(b"json") && expected.is_none() {
        return labelled_push(rest.unwrap_or_default());
    }
    let size = number(size).filter(|size| *size <= SIZE_MAX);
    let size = size.ok_or_else(|| InvalidRequest::close(format!("invalid size for {verb}")))?;
    Ok(RingRequest::push(named(verb, rest, size)?, Some(size), expected))
}

fn json_request(json: &[u8]) -> Parsed {
    let wrong = |why: &str| InvalidRequest::line(format!("{INVALID_JSON}: {why}"));
    match serde_json::from_slice::<JsonRequest>(json).map_err(|why| wrong(&why.to_string()))? {
        request if !request.is_valid() => Err(wrong("the labels are too long, or the file is not in the folder")),
        request => Ok(RingRequest::Json(request)),
    }
}

fn labelled_push(json: &[u8]) -> Parsed {
    let wrong = |why: &str| InvalidRequest::close(format!("invalid request for FILE PUSH json: {why}"));
    match serde_json::from_slice::<LabelledPush>(json).map_err(|why| wrong(&why.to_string()))? {
        push if push.size > Some(SIZE_MAX) => Err(wrong("the size is too large")),
        push if !push.is_valid() => Err(wrong("this target needs a size, a folder above the file, or no condition")),
        push => Ok(RingRequest::PushLabelled(push)),
    }
}

/// Reads the rest of a line as a file name. `body` is the number of bytes that follow the line, which are skipped if the
/// name is refused.
fn named(verb: &str, rest: Option<&[u8]>, body: u64) -> Result<FileName, InvalidRequest> {
    FileName::from_bytes(rest.unwrap_or_default()).map_err(|error| {
        let text = match error {
            NameError::Empty => format!("missing file name for {verb}"),
            error => format!("NAME {error}"),
        };
        InvalidRequest { text, then: if body > 0 { AfterError::SkipBody(body) } else { AfterError::NextLine } }
    })
}

fn chunk(verb: &str, rest: Option<&[u8]>) -> Result<ChunkName, InvalidRequest> {
    let rest = rest.unwrap_or_default();
    if rest.is_empty() {
        return Err(InvalidRequest::line(format!("missing file name for {verb}")));
    }
    let wrong = || InvalidRequest::line(format!("invalid chunk for {verb}: <name>.part-001-of-003"));
    let (name, part, parts) = std::str::from_utf8(rest).ok().and_then(parse_part_file).ok_or_else(wrong)?;
    Ok(ChunkName { name: named(verb, Some(name.as_bytes()), 0)?, part, parts })
}
