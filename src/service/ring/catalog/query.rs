//! Queries to a replica of the catalog, and their answers.

use super::content::{Description, Extent, File};
use crate::base::id::{Incarnation, NodeId};
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::name::FileName;
use crate::service::ring::rebalance::RebalanceStatus;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of rows that one query reads or returns.
pub(super) const PAGE_ROWS_MAX: usize = 1000;

/// A query. Each has the [`Answer`] of the same name unless it says otherwise, and a cost that does not grow with the
/// catalog.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Query {
    /// The current content of a file.
    File(FileName),
    List(ListQuery),
    /// The extent of a push. After an unknown outcome, it shows whether the push was stored.
    Extent(PushId),
    /// All extents after this push, also those of older contents and of uploads.
    Extents(Option<PushId>),
    /// The extents of an upload after this number.
    Upload(PushId, u16),
    /// The moves that have begun, after this part.
    Moves(Option<PartId>),
    /// For the reconciler: the state of these pushes, and whether `node` needs these chunks. `log` is the id of the log
    /// that is asked.
    Inspect {
        node: NodeId,
        log: u64,
        pushes: Vec<PushId>,
        chunks: Vec<ChunkRecord>,
    },
    /// The current files after this name.
    Files(Vec<u8>),
    /// What the entries after this index have changed. The answer waits until there is a change.
    Changes(u64),
    Overview,
    /// The deleted files that an undo can bring back, as [`Answer::List`] without folders.
    Deleted(ListQuery),
    /// As `List`, with the tag of each file.
    Described(ListQuery),
    /// The parts of a client's upload for this name, after the number `after`.
    Parts {
        upload: PushId,
        name: FileName,
        after: u16,
        limit: u16,
    },
    /// The uploads of clients whose names begin with `prefix`, in the order of their ids.
    Uploads {
        prefix: String,
        after: Option<PushId>,
    },
    /// The chosen parts of an upload, as an [`Answer::File`] with a placeholder for the root. The answer has no file if
    /// the parts have changed.
    Assembly {
        upload: PushId,
        name: FileName,
        choice: PartChoice,
    },
}

/// The answer to a [`Query`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    File(Option<File>),
    List(Page<Listed>),
    /// The extent with the name of its file, and whether the push is open.
    Extent(Option<(FileName, Extent)>, bool),
    Extents(Page<(FileName, Extent)>),
    /// The number, the tag and the push of each extent; `None` if the upload has ended.
    Upload(Option<Page<(u16, Option<String>, PushId)>>),
    Moves(Page<PendingMove>),
    Inspect(Vec<Option<StoredPush>>, Vec<Verdict>),
    Files(Page<(FileName, File)>),
    /// The changes up to an index; `None` if some are forgotten, and the member must read everything again.
    Changes(Option<(Vec<Change>, u64)>),
    Overview(Overview),
    /// The query cannot be decoded.
    Invalid,
    Described(Page<ListEntry>),
    /// The upload's tag and its parts; `None` if the name has no such upload.
    Parts(Option<(Option<String>, Page<UploadPart>)>),
    /// The rows, and the id after which the list goes on. A page may be empty.
    Uploads(Vec<UploadRow>, Option<PushId>),
}

/// Up to 1,000 rows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Page<T> {
    pub rows: Vec<T>,
    pub has_more: bool,
}

impl<T> Page<T> {
    pub(super) fn of(mut all: impl Iterator<Item = T>, limit: usize) -> Self {
        Page { rows: all.by_ref().take(limit.min(PAGE_ROWS_MAX)).collect(), has_more: all.next().is_some() }
    }
}

/// Asks for files in the order of the bytes of their names.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ListQuery {
    pub prefix: Vec<u8>,
    /// The last file or folder of the previous page.
    pub after: Vec<u8>,
    /// If not empty, names that contain the delimiter after the prefix are grouped into one folder row, as in S3.
    pub delimiter: String,
    pub limit: u32,
}

/// A row of a list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Listed {
    /// `start` is the owner of the first chunk.
    File {
        name: FileName,
        version: u64,
        size: u64,
        root: Hash,
        mtime_ms: u64,
        start: Option<NodeId>,
        parts: u64,
        copies: u8,
    },
    /// The common start of some names. It ends with the delimiter.
    Folder(String),
}

/// A row of a list with tags.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListEntry {
    /// The description has no attributes.
    File(FileName, Description),
    /// The common start of some names. It ends with the delimiter.
    Folder(String),
}

/// A multipart upload in a listing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UploadRow {
    pub id: PushId,
    pub name: FileName,
    /// The tag with which the upload has begun.
    pub tag: Option<String>,
    /// The length of all its parts. A node of version 0.3 reports neither this nor `idle_ms`.
    pub bytes: Option<u64>,
    /// The time since its last part, or since its start.
    pub idle_ms: Option<u64>,
}

/// A stored part of a multipart upload. Each part is one extent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UploadPart {
    /// From 1 to 10,000.
    pub number: u16,
    pub tag: Option<String>,
    /// The length in bytes.
    pub size: u64,
}

/// The parts with which a client completes an upload. The form is compact, so that 10,000 parts fit into one request
/// line.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartChoice {
    /// One bit for each number.
    numbers: Vec<u64>,
    /// The hash of the parts' tags, which shows whether a part was replaced.
    tags: Hash,
}

impl PartChoice {
    /// Chooses the parts with these numbers and tags. The numbers must rise.
    pub fn of<'t>(parts: impl IntoIterator<Item = (u16, Option<&'t str>)>) -> Self {
        let (mut numbers, mut tags) = (Vec::new(), blake3::Hasher::new());
        for (number, tag) in parts {
            let word = usize::from(number / 64);
            numbers.resize(numbers.len().max(word + 1), 0);
            numbers[word] |= 1 << (number % 64);
            tags.update(blake3::hash(tag.unwrap_or_default().as_bytes()).as_bytes());
        }
        PartChoice { numbers, tags: tags.finalize().into() }
    }

    pub(super) fn contains(&self, number: u16) -> bool {
        self.numbers.get(usize::from(number / 64)).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }
}

/// A move that has begun.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PendingMove {
    pub part: PartId,
    /// The index of its `Move`.
    pub begun: u64,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
}

/// What the catalog knows about a stored push.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredPush {
    pub name: FileName,
    pub extent: Extent,
    /// The current file, if it begins with this extent.
    pub file: Option<File>,
}

/// The log entry that justifies a chunk on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChunkRecord {
    pub part: PartId,
    /// The id of the log that the chunk's last put named.
    pub log: u64,
    /// The highest index of that log that a put named.
    pub since: u64,
}

/// Whether a node may delete a chunk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Verdict {
    /// No: the chunk belongs to a lost log, and waits for a rebuild.
    OtherLog,
    /// No: this replica does not know yet why the chunk is there.
    TooEarly,
    /// No: the push is open, or the node holds or receives the chunk.
    Needed,
    /// Yes, after all these holders have confirmed their copies.
    Surplus(Vec<NodeId>),
    /// Yes.
    Garbage,
}

/// What a member must read again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// The extent is new or gone, has other holders or moves, or has begun or stopped being current.
    Extent(PushId),
    /// The nodes or the status of the rebalance have changed.
    Overview,
}

/// The state of a node in the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum NodeState {
    Member,
    /// The node has been dead for so long that others get its chunks.
    Away,
    Draining,
    Left,
}

/// A node that is or was in the ring.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RingNode {
    pub node: NodeId,
    pub address: String,
    pub state: NodeState,
}

/// A number of files or chunks, and their length.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Totals {
    pub count: u64,
    pub bytes: u64,
}

impl Totals {
    // The sums wrap, so that each removal undoes its addition whatever sizes the commands name.
    pub(super) fn add(&mut self, bytes: u64) {
        *self = Totals { count: self.count.wrapping_add(1), bytes: self.bytes.wrapping_add(bytes) };
    }

    pub(super) fn remove(&mut self, bytes: u64) {
        *self = Totals { count: self.count.wrapping_sub(1), bytes: self.bytes.wrapping_sub(bytes) };
    }
}

/// The bytes that belong to no current file, without their copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OtherBytes {
    /// Of unfinished uploads.
    pub uploads: u64,
    /// Of deleted and replaced contents, which an undo or a running backup needs.
    pub undo: u64,
}

/// The small parts of the catalog, and sums of the large ones.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Overview {
    /// In the order of the ring.
    pub nodes: Vec<RingNode>,
    pub rebalance: RebalanceStatus,
    /// Whether the catalog serves files: the import from the old format has ended, or was not needed.
    pub is_open: bool,
    /// The entry nodes with open pushes.
    pub entries: Vec<Incarnation>,
    /// The current contents.
    pub files: Totals,
    pub other_bytes: OtherBytes,
    /// An upload whose S3 bucket is gone, for the leader to abort.
    pub orphan: Option<PushId>,
    /// The chunks of each holder.
    pub chunks: BTreeMap<NodeId, Totals>,
    /// The number of parts that are being moved.
    pub moves: u64,
    /// The memory of the catalog and its limit, in bytes.
    pub bytes: u64,
    pub bytes_max: u64,
    /// The catalog's clock in milliseconds. `None` if nothing can expire, so that the leader need not advance the
    /// clock.
    pub clock: Option<u64>,
}
