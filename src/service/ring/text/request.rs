//! Requests as values, and as the lines that clients write.

use super::super::name::{FileName, percent_encode};
use super::super::rebalance::RebalanceRate;
use super::expected_version::ExpectedVersion;
use super::json::{JsonRequest, LabelledPush, to_json};
use crate::base::access_key::SignatureVersion;
use std::fmt;

/// Largest file that a line may announce, in bytes.
pub const SIZE_MAX: u64 = 1 << 50;

/// The name of a part in the older chunk commands: `<name>.part-002-of-003`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkName {
    /// The file.
    pub name: FileName,
    /// The part number, from 1.
    pub part: u16,
    /// The number of parts of the file.
    pub parts: u16,
}

/// A request for one page of the file list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListRequest {
    /// Lists only names with this prefix.
    pub prefix: Vec<u8>,
    /// Lists only names that sort after this name.
    pub after: Vec<u8>,
    /// Maximum number of names in the page.
    pub limit: u32,
    /// Whether all names with a further `/` after the prefix give one row for their folder.
    pub by_folder: bool,
}

/// A request of the text protocol. [The table](super) describes each request and its reply.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)] // each is a line of the table
pub enum RingRequest {
    Auth(String),
    Ping,
    Status,
    Next(String),
    Copies,
    Cluster,
    Heal,
    Rebuild,
    WhatIf(Vec<String>),
    Rebalance(RebalanceRate),
    Drain(String),
    Forget(String),
    Netmap {
        all: bool,
    },
    Discover,
    Walk,
    List,
    ListPage(ListRequest),
    ListDeleted(ListRequest),
    Push {
        size: u64,
        name: FileName,
    },
    PushIf {
        expected: ExpectedVersion,
        size: u64,
        name: FileName,
    },
    /// A push of unknown length, whose body comes in frames.
    PushStream {
        expected: Option<ExpectedVersion>,
        name: FileName,
    },
    Pull(FileName),
    Get {
        offset: u64,
        length: u64,
        name: FileName,
    },
    Stat(FileName),
    Manifest(FileName),
    Explain(FileName),
    Delete(FileName),
    DeleteIf {
        version: u64,
        name: FileName,
    },
    Undo(FileName),
    Undelete(FileName),
    Scrub(Option<FileName>),
    ScrubList(Option<FileName>),
    GetChunk(ChunkName),
    GetBackupChunk(ChunkName),
    GetChunkForBackup(ChunkName),
    /// A read request that is answered from this node's local state, without confirmation by a majority.
    Stale(Box<RingRequest>),
    PushLabelled(LabelledPush),
    Json(JsonRequest),
    SigningKeys(SignatureVersion),
}

/// A line that was refused. Nothing was done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InvalidRequest {
    /// The text after `ERR `.
    pub text: String,
    /// How the connection continues.
    pub then: AfterError,
}

/// How a connection continues after a refused line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AfterError {
    /// The next line is read.
    NextLine,
    /// A body of this many bytes is skipped, then the next line is read.
    SkipBody(u64),
    /// The line has no noun and verb of this protocol. As the first line of a connection it closes the connection,
    /// because the client speaks another protocol. After a request the next line is read.
    CloseIfFirst,
    /// The connection is closed: a body may follow, and its end is unknown.
    Close,
}

impl InvalidRequest {
    /// Refuses a request of this protocol. The next line is read.
    pub(super) fn line(text: impl Into<String>) -> Self {
        InvalidRequest { text: text.into(), then: AfterError::NextLine }
    }

    /// Refuses a line that is not a request of this protocol.
    pub(super) fn unknown(text: impl Into<String>) -> Self {
        InvalidRequest { text: text.into(), then: AfterError::CloseIfFirst }
    }

    /// Refuses a line after which the next request cannot be found.
    pub(super) fn close(text: impl Into<String>) -> Self {
        InvalidRequest { text: text.into(), then: AfterError::Close }
    }
}

impl RingRequest {
    /// Returns the push of a file with this size, which may be unknown.
    pub(crate) fn push(name: FileName, size: Option<u64>, expected: Option<ExpectedVersion>) -> Self {
        match (size, expected) {
            (None, expected) => RingRequest::PushStream { expected, name },
            (Some(size), None) => RingRequest::Push { size, name },
            (Some(size), Some(expected)) => RingRequest::PushIf { expected, size, name },
        }
    }

    /// Returns whether the request may be sent again, also to another node, after an unknown outcome.
    pub(crate) fn is_repeatable(&self) -> bool {
        use RingRequest::{Drain, Forget, Next, Rebuild};
        match self {
            Self::Json(request) => request.only_reads(),
            _ => !self.changes_file() && !matches!(self, Next(_) | Drain(_) | Forget(_) | Rebuild),
        }
    }

    /// Returns whether the request changes a file or a part of an upload. A session orders these requests.
    pub(crate) fn changes_file(&self) -> bool {
        use JsonRequest::{CompleteUpload, DeleteFolder, Relabel};
        use RingRequest::{Delete, DeleteIf, Json, Push, PushIf, PushLabelled, PushStream, Undelete, Undo};
        matches!(self, Push { .. } | PushIf { .. } | PushStream { .. } | PushLabelled(_))
            || matches!(self, Delete(_) | DeleteIf { .. } | Undo(_) | Undelete(_))
            || matches!(self, Json(Relabel { .. } | DeleteFolder(_) | CompleteUpload(_)))
    }

    /// Returns the file that the request is about.
    #[cfg(feature = "http")]
    pub(crate) fn name(&self) -> Option<&FileName> {
        use RingRequest::{Delete, Explain, Get, Manifest, Pull, Push, PushIf, PushStream, Scrub, Stat, Undo};
        match self {
            Push { name, .. } | PushIf { name, .. } | PushStream { name, .. } | Get { name, .. } => Some(name),
            Pull(name) | Stat(name) | Manifest(name) | Explain(name) | Delete(name) | Undo(name) => Some(name),
            Self::DeleteIf { name, .. } | Self::Undelete(name) => Some(name),
            Self::PushLabelled(push) => Some(&push.name),
            Self::Json(request) => request.name(),
            Scrub(name) | Self::ScrubList(name) => name.as_ref(),
            Self::GetChunk(chunk) | Self::GetBackupChunk(chunk) | Self::GetChunkForBackup(chunk) => Some(&chunk.name),
            _ => None,
        }
    }

    /// How many bytes follow the line, not counting frames.
    pub fn body(&self) -> u64 {
        match self {
            RingRequest::Push { size, .. } | RingRequest::PushIf { size, .. } => *size,
            RingRequest::PushLabelled(push) => push.size.unwrap_or(0),
            _ => 0,
        }
    }

    /// Returns whether frames follow the line.
    pub(crate) fn has_frames(&self) -> bool {
        matches!(self, RingRequest::PushStream { .. } | RingRequest::PushLabelled(LabelledPush { size: None, .. }))
    }
}

impl fmt::Display for ChunkName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.part-{:03}-of-{:03}", self.name, self.part, self.parts)
    }
}

/// Formats the request line, without a line ending.
impl fmt::Display for RingRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let field = |bytes: &[u8]| if bytes.is_empty() { "-".into() } else { escaped(bytes) };
        match self {
            RingRequest::Auth(token) => write!(f, "AUTH {token}"),
            RingRequest::Ping => f.write_str("NODE PING"),
            RingRequest::Status => f.write_str("NODE STATUS"),
            RingRequest::Next(address) => write!(f, "NODE NEXT {address}"),
            RingRequest::Cluster => f.write_str("NODE CLUSTER"),
            RingRequest::Copies => f.write_str("NODE COPIES"),
            RingRequest::Heal => f.write_str("NODE HEAL"),
            RingRequest::Rebuild => f.write_str("NODE REBUILD"),
            RingRequest::WhatIf(ports) => write!(f, "NODE WHATIF {}", ports.join(",")),
            RingRequest::Rebalance(RebalanceRate::Usual) => f.write_str("NODE REBALANCE"),
            RingRequest::Rebalance(RebalanceRate::Bytes(bytes)) => write!(f, "NODE REBALANCE {bytes}"),
            RingRequest::Rebalance(RebalanceRate::Stop) => f.write_str("NODE REBALANCE stop"),
            RingRequest::Rebalance(RebalanceRate::Status) => f.write_str("NODE REBALANCE status"),
            RingRequest::Drain(address) => write!(f, "NODE DRAIN {address}"),
            RingRequest::Forget(address) => write!(f, "NODE FORGET {address}"),
            RingRequest::Netmap { all: false } => f.write_str("NETMAP GET"),
            RingRequest::Netmap { all: true } => f.write_str("NETMAP GET-ALL"),
            RingRequest::Discover => f.write_str("NETMAP DISCOVER"),
            RingRequest::Walk => f.write_str("TOPOLOGY WALK"),
            RingRequest::List => f.write_str("FILE LIST"),
            RingRequest::ListPage(ListRequest { prefix, after, limit, by_folder }) => {
                let verb = if *by_folder { "LIST-DIR" } else { "LIST" };
                write!(f, "FILE {verb} {} {} {limit}", field(prefix), field(after))
            }
            RingRequest::ListDeleted(ListRequest { prefix, after, limit, .. }) => {
                write!(f, "FILE LIST-DELETED {} {} {limit}", field(prefix), field(after))
            }
            RingRequest::Push { size, name } => write!(f, "FILE PUSH {size} {name}"),
            RingRequest::PushIf { expected, size, name } => write!(f, "FILE PUSH-IF {expected} {size} {name}"),
            RingRequest::PushStream { expected: None, name } => write!(f, "FILE PUSH stream {name}"),
            RingRequest::PushStream { expected: Some(expected), name } => {
                write!(f, "FILE PUSH-IF {expected} stream {name}")
            }
            RingRequest::Pull(name) => write!(f, "FILE PULL {name}"),
            RingRequest::Get { offset, length, name } => write!(f, "FILE GET {offset} {length} {name}"),
            RingRequest::Stat(name) => write!(f, "FILE STAT {name}"),
            RingRequest::Manifest(name) => write!(f, "FILE MANIFEST {name}"),
            RingRequest::Explain(name) => write!(f, "FILE EXPLAIN {name}"),
            RingRequest::Delete(name) => write!(f, "FILE DELETE {name}"),
            RingRequest::Undo(name) => write!(f, "FILE UNDO {name}"),
            RingRequest::DeleteIf { version, name } => write!(f, "FILE DELETE-IF {version} {name}"),
            RingRequest::Undelete(name) => write!(f, "FILE UNDELETE {name}"),
            RingRequest::ScrubList(None) => f.write_str("FILE SCRUB-LIST"),
            RingRequest::ScrubList(Some(name)) => write!(f, "FILE SCRUB-LIST {name}"),
            RingRequest::Scrub(None) => f.write_str("FILE SCRUB"),
            RingRequest::Scrub(Some(name)) => write!(f, "FILE SCRUB {name}"),
            RingRequest::GetChunk(chunk) => write!(f, "FILE GET-CHUNK {chunk}"),
            RingRequest::GetBackupChunk(chunk) => write!(f, "FILE GET-BACKUP-CHUNK {chunk}"),
            RingRequest::GetChunkForBackup(chunk) => write!(f, "FILE GET-CHUNK-FOR-BACKUP {chunk}"),
            RingRequest::Stale(request) => write!(f, "STALE {request}"),
            RingRequest::PushLabelled(push) => write!(f, "FILE PUSH json {}", to_json(push)),
            RingRequest::Json(request) => write!(f, "FILE JSON {}", to_json(request)),
            RingRequest::SigningKeys(SignatureVersion::V2) => f.write_str("NODE SIGNING-KEYS 2"),
            RingRequest::SigningKeys(SignatureVersion::V4) => f.write_str("NODE SIGNING-KEYS 4"),
        }
    }
}

/// Encodes one field of a line. A single `-` is escaped, because it would mean an empty field.
pub(super) fn escaped(bytes: &[u8]) -> String {
    if bytes == b"-" { "%2D".into() } else { percent_encode(bytes, false) }
}
