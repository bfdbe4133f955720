//! Replies of a node. A client on a connection gets them as text, in which every line ends with LF. A caller inside the
//! process gets them as values.

use super::super::durability::Durability;
use super::super::hashing::Hash;
use super::super::manifest::{FileManifest, ManifestError, ManifestState};
use super::super::netmap::Netmap;
use super::super::rebalance::{RebalanceState, RebalanceStatus};
use super::super::what_if::AvailabilitySummary;
use super::client_replies::{FileRow, FileStat, ListLine, PushReceipt, RangeHeader};
use super::request::{ChunkName, escaped};
use crate::error::Effect;
use crate::id::NodeId;
use bytes::Bytes;
use std::fmt::{self, Write};
use thiserror::Error;

/// The first line of `FILE LIST`.
pub const CSV_HEADER: &str = "name,start,size,version,parts,copies,mtime,root\n";

/// A reply, or a piece of a long one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RingReply {
    /// A push was committed.
    Pushed(PushReceipt),
    /// The range of a file whose bytes follow.
    Ranged(RangeHeader),
    /// The state of a file.
    Stat(FileStat),
    /// The version that a deletion or an undo made.
    Version(u64),
    /// Lines of a list.
    Listed(Vec<ListLine>),
    /// The request failed.
    Error(RequestError),
    /// Bytes of a file, or a reply that has no type of its own.
    Bytes(Bytes),
}

/// These words are in the text of every error after which a request may have had an effect.
pub const UNKNOWN: &str = "not known whether";

/// Returns whether a request that failed with this error text took effect.
pub fn effect(text: &str) -> Effect {
    if text.contains(UNKNOWN) { Effect::Unknown } else { Effect::NotDone }
}

/// The reason why a request failed. [`RequestError::effect`] returns whether the request took effect.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub struct RequestError {
    /// For programs; the errors of the first protocol version have none.
    pub code: Option<ErrorCode>,
    /// For people, in one line.
    pub text: String,
}

/// Why a request failed, for programs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ErrorCode {
    /// Too few nodes answer. The text says whether the request may have had an effect.
    Unavailable,
    /// The file has another version.
    Conflict,
    /// The node has too many requests: try again.
    Busy,
    /// The disks are full.
    Full,
    /// There is no such file.
    NotFound,
    /// The range is not in the file.
    Range,
    /// The token is missing or wrong.
    Auth,
}

impl ErrorCode {
    /// All codes.
    pub const ALL: [ErrorCode; 7] = [
        ErrorCode::Unavailable,
        ErrorCode::Conflict,
        ErrorCode::Busy,
        ErrorCode::Full,
        ErrorCode::NotFound,
        ErrorCode::Range,
        ErrorCode::Auth,
    ];

    pub(super) fn text(self) -> &'static str {
        match self {
            ErrorCode::Unavailable => "UNAVAILABLE",
            ErrorCode::Conflict => "CONFLICT",
            ErrorCode::Busy => "BUSY",
            ErrorCode::Full => "FULL",
            ErrorCode::NotFound => "NOT-FOUND",
            ErrorCode::Range => "RANGE",
            ErrorCode::Auth => "AUTH",
        }
    }
}

/// An error without a code.
pub fn error(text: &str) -> RequestError {
    RequestError { code: None, text: text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect() }
}

/// An error with a code.
pub fn error_with_code(code: ErrorCode, text: &str) -> RequestError {
    RequestError { code: Some(code), ..error(text) }
}

impl RequestError {
    /// Returns whether the request took effect.
    pub fn effect(&self) -> Effect {
        effect(&self.text)
    }

    /// The line `ERR <text>` or `ERR <CODE> <text>`, with its end.
    pub(crate) fn line(&self) -> String {
        format!("ERR {self}\n")
    }
}

/// Returns what a person needs to understand an error whose wording the protocol fixes. Empty for all other errors.
pub(crate) fn explanation(text: &str) -> &'static str {
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["UNAVAILABLE", "part", _, "holders", ..] => {
            ": no node that answers has this part of the file. `nodewright status` says which nodes to start"
        }
        _ => "",
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(code) = self.code {
            write!(f, "{} ", code.text())?;
        }
        f.write_str(&self.text)
    }
}

impl RingReply {
    /// The reply as clients on a connection read it.
    pub fn into_text(self) -> Bytes {
        match self {
            RingReply::Pushed(pushed) => pushed.to_string().into(),
            RingReply::Ranged(ranged) => ranged.to_string().into(),
            RingReply::Stat(stat) => stat.to_string().into(),
            RingReply::Version(version) => format!("OK v{version}\n").into(),
            RingReply::Listed(lines) => lines.iter().fold(String::new(), |text, line| text + &line.to_string()).into(),
            RingReply::Error(error) => error.line().into(),
            RingReply::Bytes(bytes) => bytes,
        }
    }
}

impl From<RequestError> for RingReply {
    fn from(error: RequestError) -> Self {
        RingReply::Error(error)
    }
}

impl From<Bytes> for RingReply {
    fn from(bytes: Bytes) -> Self {
        RingReply::Bytes(bytes)
    }
}

impl From<String> for RingReply {
    fn from(text: String) -> Self {
        RingReply::Bytes(text.into())
    }
}

impl From<&'static str> for RingReply {
    fn from(text: &'static str) -> Self {
        RingReply::Bytes(text.into())
    }
}

impl PushReceipt {
    /// The reply to a push that was committed.
    pub(crate) fn of(manifest: &FileManifest, copies: u8, durability: Durability) -> Self {
        let (size, chunks, root) = (manifest.cuts.size(), manifest.cuts.parts().into(), hex(&manifest.root));
        PushReceipt { size, chunks, root, version: manifest.version, copies: copies.into(), durability }
    }
}

impl fmt::Display for PushReceipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PushReceipt { size, chunks, root, version, copies, durability } = self;
        writeln!(f, "FILE {size} bytes split into {chunks} chunks and distributed")?;
        writeln!(f, "STORED {size} {root} v{version} copies={copies} durability={durability}")?;
        writeln!(f, "OK")
    }
}

impl RangeHeader {
    /// `length` bytes of a file.
    pub fn of(length: u64, manifest: &FileManifest) -> Self {
        RangeHeader { length, size: manifest.cuts.size(), version: manifest.version }
    }
}

impl fmt::Display for RangeHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "OK {} of {} v{}", self.length, self.size, self.version)
    }
}

impl FileStat {
    /// The state of a file.
    pub(crate) fn of(manifest: &FileManifest) -> Self {
        let FileManifest { version, cuts, root, replication_factor: copies, mtime_ms, state, .. } = manifest;
        FileStat {
            size: cuts.size(),
            root: hex(root),
            version: *version,
            parts: cuts.parts().into(),
            copies: (*copies).into(),
            mtime_ms: *mtime_ms,
            deleted: *state != ManifestState::Live,
        }
    }
}

impl fmt::Display for FileStat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FileStat { size, root, version, parts, copies, mtime_ms, deleted } = self;
        let state = if *deleted { "deleted" } else { "live" };
        writeln!(f, "OK {size} {root} v{version} parts={parts} copies={copies} mtime={mtime_ms} state={state}")
    }
}

impl FileRow {
    /// The row of a file; `start` is the port of the node with its first part.
    pub(crate) fn of(manifest: &FileManifest, start: String) -> Self {
        let FileManifest { name, version, cuts, root, replication_factor: copies, mtime_ms, .. } = manifest;
        FileRow {
            name: name.as_str().to_owned(),
            start,
            size: cuts.size(),
            version: *version,
            parts: cuts.parts().into(),
            copies: (*copies).into(),
            mtime_ms: *mtime_ms,
            root: hex(root),
        }
    }
}

/// A line of the CSV, or the last line of a page, which names the file after which the next page starts.
impl fmt::Display for ListLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListLine::Header => f.write_str(CSV_HEADER),
            ListLine::Row(FileRow { name, start, size, version, parts, copies, mtime_ms, root }) => {
                let (name, start) = (quoted(name), quoted(start));
                writeln!(f, "{name},{start},{size},{version},{parts},{copies},{mtime_ms},{root}")
            }
            ListLine::End(None) => writeln!(f, "OK"),
            ListLine::End(Some(name)) => writeln!(f, "OK after={}", escaped(name)),
        }
    }
}

/// The answer to a request that reads files, while no majority of the nodes answers.
pub fn unconfirmed() -> RequestError {
    let text = "no majority of the nodes answers, so this node may not know the newest files: nothing was read. Try \
                again, or put STALE before the request to read what this node knows";
    error_with_code(ErrorCode::Unavailable, text)
}

/// The answer to a request that needs the map entry `key`, which this program cannot read.
pub fn unreadable(key: &[u8], why: ManifestError) -> RequestError {
    let cause = match why {
        ManifestError::Newer(format) => format!("was written by a newer version (format {format})"),
        ManifestError::Damaged | ManifestError::Misplaced => "was written by a newer version or another program".into(),
    };
    error(&format!("the entry '{}' {cause}: use a newer program. Its data is kept", String::from_utf8_lossy(key)))
}

/// The answer to `NODE DRAIN` while only parts of old contents are left, the last of which expires in `time_ms`.
pub(crate) fn old_parts_left(left: usize, time_ms: u64) -> RingReply {
    let text = format!(
        "{left} parts are left of deleted, overwritten or moved files, which stay for another {}: keep the node \
         running, and repeat NODE DRAIN until the answer is OK",
        crate::words::duration(time_ms.max(1000))
    );
    error_with_code(ErrorCode::Busy, &text).into()
}

/// The answer to `NODE DRAIN` while `left` parts lack a copy on another node.
pub fn parts_left(left: usize) -> RingReply {
    let text = format!(
        "{left} parts are left that have too few copies on other nodes: keep the node running, and repeat NODE DRAIN \
         until the answer is OK. The node takes no new files, and copying goes on"
    );
    error_with_code(ErrorCode::Busy, &text).into()
}

/// The answer to `NODE DRAIN` while no majority of the nodes answers.
pub fn drain_unknown() -> RequestError {
    let text = "no majority of the nodes answers, so it is not known whether parts are left: keep the node running, and \
                repeat NODE DRAIN until the answer is OK";
    error_with_code(ErrorCode::Unavailable, text)
}

/// The answer to `NODE DRAIN` and `NODE FORGET` if the log has not confirmed the removal.
pub fn vote_unknown() -> RequestError {
    let text = "the node has left the ring, but it is not known whether it still votes: a majority of the other nodes \
                must answer. Keep the node running if you can, and repeat the request at another node";
    error_with_code(ErrorCode::Unavailable, text)
}

/// The answer to `NODE DRAIN` and `NODE FORGET` if other services use the log.
pub fn still_votes(node: NodeId) -> String {
    format!(
        "OK the node has left the ring, but it still votes, because other services use its log. Before you switch it off \
         for good, remove its vote: `nodewright cluster remove {}`, or `Running::remove_member` in a program\n",
        node.0
    )
}

/// These words are in every answer of a node that was removed.
pub const REMOVED: &str = "this node was removed from the ring";

/// The answer to every request at a node that was removed.
pub fn removed() -> RequestError {
    error_with_code(ErrorCode::Unavailable, &format!("{REMOVED}: nothing was done. Ask another node"))
}

/// The answer to `NODE DRAIN` and `NODE FORGET` if too few nodes would remain.
pub fn too_few_nodes(nodes: usize, copies: u8) -> RequestError {
    let text = format!("the ring has {nodes} nodes and keeps {copies} copies: nothing was changed. Add a node first");
    error_with_code(ErrorCode::Conflict, &text)
}

/// The answer to `NODE STATUS`.
pub fn status(port: &str, next: Option<&str>) -> String {
    format!("PORT {port}\nNEXT {}\nOK\n", next.unwrap_or("<unset>"))
}

/// The answer to `NETMAP GET` and `NETMAP GET-ALL`.
pub fn netmap(map: &Netmap, all: bool) -> String {
    lines(map.lines(all))
}

/// The answer to `TOPOLOGY WALK`: one hop from each node to the next, and from the
/// last to the first.
pub fn walk(ports: &[String]) -> String {
    let next = ports.iter().cycle().skip(1);
    lines(ports.iter().zip(next).map(|(from, to)| format!("{from}->{to}")))
}

/// The answer to `FILE MANIFEST`.
pub fn manifest(manifest: &FileManifest, port: impl Fn(NodeId) -> String) -> String {
    let parts = (1..=manifest.cuts.parts()).zip(manifest.placement.iter().zip(&manifest.digests));
    lines(parts.map(|(part, (slot, digest))| {
        let (start, size) = (manifest.cuts.start(part), manifest.cuts.bytes(part));
        format!("part {part} start={start} size={size} digest={} slot={}", hex(digest), port(*slot))
    }))
}

/// The answer to `NODE WHATIF`.
pub fn what_if(tally: &AvailabilitySummary) -> String {
    let AvailabilitySummary { files, unreadable, unreadable_bytes, degraded } = tally;
    format!("files={files} unreadable={unreadable} bytes={unreadable_bytes} degraded={degraded}\nOK\n")
}

/// The answer to `NODE REBALANCE`.
pub fn rebalanced(progress: &RebalanceStatus) -> String {
    let RebalanceStatus { state, rate, moved, bytes, left } = progress;
    let state = match state {
        RebalanceState::None => "none",
        RebalanceState::Running => "running",
        RebalanceState::Done => "done",
        RebalanceState::Stopped => "stopped",
    };
    format!("OK state={state} moved={moved} bytes={bytes} left={left} rate={rate}\n")
}

/// The line before the bytes of `FILE GET-CHUNK`; `next` is the address of the next node.
pub fn chunk(next: &str, size: u64, chunk: &ChunkName) -> String {
    format!("FILE RESP-CHUNK {next} {size} {chunk}\n")
}

/// A hash as `b3sum` prints it.
pub fn hex(hash: &Hash) -> String {
    hash.iter().fold(String::new(), |mut text, byte| {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn lines(lines: impl IntoIterator<Item = String>) -> String {
    let text: String = lines.into_iter().map(|line| line + "\n").collect();
    text + "OK\n"
}

/// Formats a CSV field (RFC 4180). Quotes preserve leading and trailing spaces, which belong to the name.
fn quoted(text: &str) -> String {
    if text.contains([',', '"']) || text.starts_with(' ') || text.ends_with(' ') {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text.to_owned()
    }
}
