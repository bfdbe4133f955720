//! Replies of a node. A client on a connection gets them as text, in which every line ends with LF. A caller inside the
//! process gets them as values.

use super::super::catalog::{File, Refusal};
use super::super::hashing::Hash;
use super::super::netmap::Netmap;
use super::super::rebalance::{RebalanceState, RebalanceStatus};
use super::super::what_if::AvailabilitySummary;
use super::client_replies::{FOLDER_COLUMNS, FileRow, FileStat, ListLine, PushReceipt, RangeHeader};
use super::request::{ChunkName, escaped};
use crate::base::access_key::KeyRing;
use crate::base::error::texts::{FILE_NOT_FOUND, OUTCOME_UNKNOWN, RING_NODE_FENCED, RING_NODE_REMOVED};
use crate::base::id::NodeId;
use bytes::Bytes;
use std::fmt::{self, Write};

pub use super::client_replies::CSV_HEADER;
pub(crate) use super::errors::explanation;
pub use super::errors::{ErrorCode, RequestError, effect, error, error_with_code};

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

impl fmt::Display for PushReceipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PushReceipt { size, chunks, root, version, copies, durability } = self;
        writeln!(f, "FILE {size} bytes split into {chunks} chunks and distributed")?;
        writeln!(f, "STORED {size} {root} v{version} copies={copies} durability={durability}")?;
        writeln!(f, "OK")
    }
}

impl fmt::Display for RangeHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "OK {} of {} v{}", self.length, self.size, self.version)
    }
}

impl fmt::Display for FileStat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FileStat { size, root, version, parts, copies, mtime_ms, deleted } = self;
        let state = if *deleted { "deleted" } else { "live" };
        writeln!(f, "OK {size} {root} v{version} parts={parts} copies={copies} mtime={mtime_ms} state={state}")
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
            ListLine::Folder(name) => writeln!(f, "{}{FOLDER_COLUMNS}", quoted(name)),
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

pub fn not_found() -> RequestError {
    error_with_code(ErrorCode::NotFound, FILE_NOT_FOUND)
}

/// The answer to a request whose command the catalog has refused.
pub fn refused(why: &Refusal) -> RequestError {
    match why {
        Refusal::NotFound => not_found(),
        Refusal::NoFolder | Refusal::NoUpload => error_with_code(ErrorCode::NotFound, &why.to_string()),
        Refusal::Version(_) | Refusal::NothingBefore | Refusal::NotEmpty => {
            error_with_code(ErrorCode::Conflict, &why.to_string())
        }
        Refusal::Full { .. } => {
            let remedy = "Delete files, or raise ring.catalog_bytes_max with `nodewright limits`";
            error_with_code(ErrorCode::Full, &format!("{why}: nothing was stored. {remedy}"))
        }
        _ => error_with_code(ErrorCode::Unavailable, &format!("{why}: nothing was stored, try again")),
    }
}

/// The answer to a conditional request whose file has another version, or is gone.
pub fn conflict(why: &Refusal) -> RequestError {
    error_with_code(ErrorCode::Conflict, &why.to_string())
}

/// The answer to `NODE DRAIN` while `left` parts lack a copy on another node.
pub fn parts_left(left: u64) -> RingReply {
    let text = format!(
        "{left} parts are left that have too few copies on other nodes: keep the node running, and repeat NODE DRAIN \
         until the answer is OK. The node takes no new files, and copying goes on"
    );
    error_with_code(ErrorCode::Busy, &text).into()
}

/// The answer to `NODE DRAIN` while no majority of the nodes answers.
pub fn drain_unknown() -> RequestError {
    let text = format!(
        "no majority of the nodes answers, so it is {OUTCOME_UNKNOWN} parts are left: keep the node running, and \
                repeat NODE DRAIN until the answer is OK"
    );
    error_with_code(ErrorCode::Unavailable, &text)
}

/// The answer to every request at a fenced node.
pub(crate) fn fenced() -> RequestError {
    let text =
        "because another cluster serves in its place: nothing was done. Ask another node, and see `nodewright status`";
    error_with_code(ErrorCode::Unavailable, &format!("{RING_NODE_FENCED}, {text}"))
}

/// The answer to `NODE DRAIN` and `NODE FORGET` if the log has not confirmed the removal.
pub fn vote_unknown() -> RequestError {
    let text = format!(
        "the node has left the ring, but it is {OUTCOME_UNKNOWN} it still votes: a majority of the other nodes \
                must answer. Keep the node running if you can, and repeat the request at another node"
    );
    error_with_code(ErrorCode::Unavailable, &text)
}

/// The answer to `NODE DRAIN` and `NODE FORGET` if other services use the log.
pub fn still_votes(node: NodeId) -> String {
    format!(
        "OK the node has left the ring, but it still votes, because other services use its log. Before you switch it off \
         for good, remove its vote: `nodewright cluster remove {}`, or `Running::remove_member` in a program\n",
        node.0
    )
}

/// The answer to every request at a node that was removed.
pub fn removed() -> RequestError {
    error_with_code(ErrorCode::Unavailable, &format!("{RING_NODE_REMOVED}: nothing was done. Ask another node"))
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
pub fn manifest(file: &File, port: impl Fn(NodeId) -> String) -> String {
    lines((1..).zip(file.parts()).map(|(number, part): (u64, _)| {
        let (digest, owner) =
            (hex(&part.chunk.digest), part.chunk.holders.first().copied().map(&port).unwrap_or_default());
        format!("part {number} start={} size={} digest={digest} slot={owner}", part.start, part.bytes)
    }))
}

/// The answer to `NODE SIGNING-KEYS`.
pub fn signing_keys(keys: &KeyRing) -> String {
    let encoded = postcard::to_vec(keys).expect("plain values can be encoded into memory");
    lines(encoded.chunks(2048).map(|line| data_encoding::HEXLOWER.encode(line)))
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
