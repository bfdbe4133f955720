//! The rules of the text protocol for a client, without sockets. [`Client`](super::client::Client) applies them on a
//! blocking connection, and the gateway on Tokio.
//!
//! **Guarantee.** A download continues only with the version that it has begun with. A request counts as *not done* only if
//! it changes nothing, or if no node can have got all of it.

use super::catalog::Labels;
use super::name::FileName;
use super::text::client_replies::{FileRow, ListLine, OK, RangeHeader, accepted};
use super::text::json::{JsonRequest, LabelledPush, labels_line};
use super::text::reply::ErrorCode;
use super::text::{ClientError, ExpectedVersion, RingRequest};
use crate::base::error::Effect;
use std::fmt::Display;
use std::time::Duration;

/// Delay before all nodes are tried again.
pub(crate) const AGAIN_AFTER: Duration = Duration::from_millis(200);

/// A connection that has been idle for longer is not used again, because a firewall may have dropped it silently.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(5);

/// Size of the buffers for bodies, in bytes.
pub(crate) const BLOCK_BYTES: usize = 256 << 10;

/// Maximum length of a reply's line, in bytes. A row with a quoted name of 1,024 bytes fits.
pub(crate) const LINE_BYTES_MAX: usize = 16 << 10;

/// Maximum length of all lines of a reply, in bytes.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// Returns the request that stores a file, and the text that must follow the file's bytes. Without a `size`, the bytes
/// are sent as a stream of frames.
pub(crate) fn push_request(
    name: FileName,
    size: Option<u64>,
    expected: Option<ExpectedVersion>,
    labels: &Labels,
) -> (RingRequest, String) {
    match *labels == Labels::default() {
        true => (RingRequest::push(name, size, expected), String::new()),
        false => (RingRequest::PushLabelled(LabelledPush::of_file(name, size, expected)), labels_line(labels)),
    }
}

/// Returns the length line that precedes a frame of a streamed push. A frame of length 0 completes the file.
pub(crate) fn frame_head(bytes: usize) -> String {
    format!("{bytes}\n")
}

/// Returns the error for a connection to `node` that broke during a request. `is_fully_sent` says whether all of the request
/// may have been sent.
pub(crate) fn broken(
    request: &RingRequest,
    is_fully_sent: bool,
    node: impl Display,
    cause: impl Display,
) -> ClientError {
    let effect = if is_fully_sent && !request.is_repeatable() { Effect::Unknown } else { Effect::NotDone };
    ClientError::Broken { cause: format!("{node}: {cause}"), effect }
}

/// Collects the lines of the reply to a request.
pub(crate) struct ReplyLines<'r> {
    request: &'r RingRequest,
    lines: Vec<String>,
    bytes: usize,
}

impl<'r> ReplyLines<'r> {
    pub(crate) fn to(request: &'r RingRequest) -> Self {
        let request = if let RingRequest::Stale(read) = request { read } else { request };
        ReplyLines { request, lines: Vec::new(), bytes: 0 }
    }

    /// Returns whether the line is a keepalive, which a node sends while it still works on the request.
    pub(crate) fn is_progress(&self, line: &str) -> bool {
        line.is_empty() && matches!(self.request, RingRequest::Json(_))
    }

    /// Adds a line without its line break. Returns all lines with the last one.
    ///
    /// # Errors
    /// The node has refused the request, or the reply does not end.
    pub(crate) fn add(&mut self, line: String) -> Result<Option<Vec<String>>, ClientError> {
        use RingRequest::{Explain, ListPage, Manifest, Netmap, Push, PushIf, PushStream, Status, Walk, WhatIf};
        if self.is_progress(&line) {
            return Ok(None);
        }
        if self.lines.is_empty() {
            accepted(&line)?;
        }
        self.bytes += line.len() + size_of::<String>();
        let is_last = match self.request {
            _ if self.bytes > REPLY_BYTES_MAX => return Err(ClientError::Unexpected("lines without an end".into())),
            RingRequest::Json(JsonRequest::Session(_) | JsonRequest::EndSession(_)) => true,
            RingRequest::ScrubList(_) | RingRequest::Json(_) => line.starts_with(OK),
            RingRequest::PushLabelled(_) | RingRequest::SigningKeys(_) => line == OK,
            ListPage(_) | RingRequest::ListDeleted(_) => matches!(ListLine::read(&line)?, ListLine::End(_)),
            Push { .. } | PushIf { .. } | PushStream { .. } | Manifest(_) | Explain(_) => line == OK,
            Status | Netmap { .. } | Walk | WhatIf(_) => line == OK,
            _ => true,
        };
        self.lines.push(line);
        Ok(is_last.then(|| std::mem::take(&mut self.lines)))
    }
}

/// A row of a list by folder.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum FolderEntry {
    /// A file directly in the folder.
    File(FileRow),
    /// The common start of the names of further files, such as `photos/2026/`. It ends with `/`.
    Folder(String),
}

/// One page of a list.
pub(crate) struct ListPage {
    pub(crate) entries: Vec<FolderEntry>,
    /// The name after which the next page begins, if there is one.
    pub(crate) after: Option<Vec<u8>>,
}

impl ListPage {
    pub(crate) fn read(lines: &[String]) -> Result<Self, ClientError> {
        let mut page = ListPage { entries: Vec::new(), after: None };
        for line in lines {
            match ListLine::read(line)? {
                ListLine::Header => {}
                ListLine::Row(row) => page.entries.push(FolderEntry::File(row)),
                ListLine::Folder(name) => page.entries.push(FolderEntry::Folder(name)),
                ListLine::End(after) => page.after = after,
            }
        }
        Ok(page)
    }
}

/// The position in a range of one version of a file. Any node can send the rest.
#[derive(Debug)]
pub(crate) struct ReadPosition {
    name: FileName,
    at: u64,
    left: u64,
    /// `None` until a node has answered.
    version: Option<u64>,
}

impl ReadPosition {
    /// Begins at `offset`, with at most `length` bytes. If `version` is given, the range must end within that version
    /// of the file.
    pub(crate) fn new(name: FileName, (offset, length): (u64, u64), version: Option<u64>) -> Self {
        ReadPosition { name, at: offset, left: length, version }
    }

    pub(crate) fn name(&self) -> &FileName {
        &self.name
    }

    /// Returns how many bytes are missing.
    pub(crate) fn left(&self) -> u64 {
        self.left
    }

    /// Returns the request for the missing bytes.
    pub(crate) fn request(&self) -> RingRequest {
        RingRequest::Get { offset: self.at, length: self.left, name: self.name.clone() }
    }

    /// Checks the reply to [`ReadPosition::request`]. On the connection, the missing bytes follow this reply.
    ///
    /// # Errors
    /// The node has another version.
    pub(crate) fn accept(&mut self, reply: &[String]) -> Result<(), ClientError> {
        let RangeHeader { length, version, .. } = RangeHeader::read(&reply.concat())?;
        if self.version.is_some_and(|known| (known, self.left) != (version, length)) {
            return Err(ClientError::Changed);
        }
        (self.version, self.left) = (Some(version), length.min(self.left));
        Ok(())
    }

    /// Translates the error of [`ReadPosition::request`]. If the version is already known, a file that is gone or too
    /// short has changed during the read.
    pub(crate) fn explain(&self, error: ClientError) -> ClientError {
        let is_gone = matches!(error.code(), Some(ErrorCode::NotFound | ErrorCode::Range));
        if is_gone && self.version.is_some() { ClientError::Changed } else { error }
    }

    /// Counts bytes that have arrived: at most [`ReadPosition::left`].
    pub(crate) fn advance(&mut self, bytes: usize) {
        (self.at, self.left) = (self.at + bytes as u64, self.left - bytes as u64);
    }
}
