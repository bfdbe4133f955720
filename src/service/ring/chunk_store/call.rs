//! The settings of a chunk store, and the calls that it answers.

use crate::base::error::CallError;
use crate::base::event::Event;
use crate::service::ring::catalog::{ChunkRecord, File};
use crate::service::ring::durability::Durability;
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::name::FileName;
use crate::service::ring::part_layout::PartLayout;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Settings of a chunk store.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Bytes that are reserved for deletions on a full disk. Default: none.
    pub ballast_bytes: u64,
    /// A pack is closed at this length, in bytes. Default: 16 MiB.
    pub pack_bytes: u32,
    /// Whether small chunks get copies under the names of their files. Default: no.
    pub visible_parts: bool,
    #[cfg(feature = "lab")]
    pub mutant: Option<Mutant>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            ballast_bytes: 0,
            pack_bytes: 16 << 20,
            visible_parts: false,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }
}

/// A planted bug, that tests must catch.
#[cfg(feature = "lab")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// A strict put does not sync the pack.
    PackUnsynced,
    /// A strict put does not sync the file of a large chunk.
    FileUnsynced,
    /// The folder of a large chunk is not synced.
    FolderUnsynced,
    /// Chunks with group durability are never synced.
    GroupForgotten,
    /// A chunk is recorded whatever its bytes are.
    IgnoresDigest,
    /// A chunk is deleted although it was put or confirmed since.
    IgnoresMark,
    /// A compaction drops the deletions of records in other packs.
    DropsDeletions,
    /// The index keeps the old place of a record that a compaction has moved.
    IndexNotMoved,
}

/// Which chunk a put brings, and why.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Head {
    pub record: ChunkRecord,
    pub layout: PartLayout,
}

impl Head {
    pub(in crate::service::ring) fn id(&self) -> PartId {
        self.record.part
    }

    /// Returns the length of the chunk in bytes.
    pub fn bytes(&self) -> u64 {
        self.layout.bytes(self.id().part)
    }
}

/// Ends a put.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seal {
    pub digest: Hash,
    pub durability: Durability,
}

/// A request of a ring member to a chunk store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Writes the next bytes of a chunk. Offset 0 begins anew, and reserves the space. A refusal discards all bytes.
    /// The put with the seal may shorten a large chunk that is the only part, but not to a small one.
    Put { head: Head, offset: u64, seal: Option<Seal> },
    /// Verifies a chunk that is here, and then acts as a strict put of it. If the chunk is unknown, the file with
    /// this `name` in `unlisted/` may be it.
    Keep { head: Head, digest: Hash, name: Option<String> },
    /// Returns the hashes of the chunk's blocks.
    Has(PartId),
    /// Reads at most one block. The caller verifies it.
    Read { id: PartId, offset: u64, bytes: u64 },
    /// Verifies a chunk, and removes it if it is damaged. `at_ms` counts from 1970.
    Scrub { id: PartId, at_ms: u64 },
}

/// The answer to a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Response {
    Done,
    Held(PartInfo),
    Scrubbed(ScrubResult),
}

/// The description of a stored chunk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartInfo {
    pub bytes: u64,
    /// The hashes of its blocks.
    pub sums: Vec<Hash>,
    /// The time of the last scrub, in milliseconds since 1970; or [`PartInfo::UNREADABLE`].
    pub checked_ms: Option<u64>,
}

impl PartInfo {
    /// The last read of the chunk has failed. A download may still try it.
    pub const UNREADABLE: Option<u64> = Some(0);
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ScrubResult {
    /// The bytes that were read.
    pub bytes: u64,
    pub is_intact: bool,
}

/// Why a store has refused a request.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum StoreError {
    #[error("the node has no such part")]
    Unknown,
    #[error("too many parts are being written: try again")]
    Busy,
    #[error("the disk is full")]
    Full,
    /// Smaller chunks still fit.
    #[error("the part is larger than the free disk space")]
    TooLarge,
    #[error("the write must start at offset {0} and end within the part")]
    OutOfOrder(u64),
    #[error("the part is incomplete after {0} bytes and was deleted")]
    Short(u64),
    #[error("the part does not match its digest and was deleted")]
    Wrong,
    #[error("the disk failed: {0}")]
    Disk(String),
}

/// The error of an [`Ask`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreCallError {
    #[error(transparent)]
    Refused(#[from] StoreError),
    #[error(transparent)]
    NoAnswer(#[from] CallError),
}

/// The catalog was open at this index, so the store may convert a folder of the first ring. The event is retained.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CatalogOpened {
    pub since: u64,
}

impl Event for CatalogOpened {
    const NAME: &'static str = "ring.opened";
    const RETAINED: bool = true;
}

/// A request with the bytes of a put. The answer comes with the bytes of a read.
#[derive(Clone, Debug)]
pub struct Ask(pub Request, pub Bytes);

/// The state of a chunk at one moment. See [`Delete`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mark(pub(super) Option<(u32, u32)>);

/// A chunk on this disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Held {
    pub id: PartId,
    /// Why the chunk is here; `None` for a file whose record is lost.
    pub record: Option<ChunkRecord>,
    /// Whether the chunk is complete and recorded, and has not failed its last read.
    pub is_whole: bool,
    pub is_unreadable: bool,
    pub mark: Mark,
    /// The time of the last scrub, in milliseconds since 1970. A restart may forget it for a small chunk.
    pub checked_ms: Option<u64>,
}

/// Returns the chunks of these pushes, also incomplete ones.
#[derive(Clone, Debug)]
pub struct Survey(pub Vec<PushId>);

/// Returns the chunks of at most `limit` pushes behind `after`.
#[derive(Clone, Copy, Debug)]
pub struct Inventory {
    pub after: Option<PushId>,
    pub limit: usize,
}

/// Deletes chunks that were not put or confirmed since their marks. Returns the others.
#[derive(Clone, Debug)]
pub struct Delete(pub Vec<(PartId, Mark)>);

/// The name and the description of a current file, kept on disk for a rebuild.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Label {
    /// The id of the log that has the file.
    pub log: u64,
    pub name: FileName,
    pub file: File,
}

/// The label and the visible parts of a push, according to the catalog.
#[derive(Clone, Debug)]
pub struct Labelled {
    pub push: PushId,
    /// Set if a current file begins with this push, and this node holds a part of it.
    pub label: Option<Label>,
    /// The parts that get visible names, each with whether this node owns it.
    pub shown: Vec<(u16, bool)>,
}

/// Updates labels and visible names. A label of another log than `log` is never removed.
#[derive(Clone, Debug)]
pub struct Relabel {
    pub log: u64,
    pub pushes: Vec<Labelled>,
}

/// Returns the first labelled push after the given push, and its label. A damaged label is `None`.
#[derive(Clone, Copy, Debug)]
pub struct ReadLabels(pub Option<PushId>);

/// Brackets a [`Relabel`] of all pushes.
#[derive(Clone, Copy, Debug)]
pub enum Tidy {
    /// Each visible name is made again.
    Begin,
    /// Visible names that no push has claimed since the start are removed.
    End,
}

/// Returns the faults of the disk, and the pushes that have lost a chunk or a label since the last call.
#[derive(Clone, Copy, Debug)]
pub struct TakeDamage {
    /// Whether the node has all copies that the catalog gives it. Then it needs nothing from an unreadable pack.
    pub is_complete: bool,
    /// Begins a search for large chunks whose files are gone.
    pub checks_files: bool,
}

/// The faults of a disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Damage {
    /// The number of chunks whose last read has failed.
    pub unreadable: u64,
    /// Both count from the start of the node.
    pub read_errors: u64,
    pub lost_packs: u64,
    /// Set until all copies are repaired.
    pub warning: Option<String>,
    /// A search for lost files has not ended.
    pub is_checking: bool,
    /// While room is short: the bytes of deleted chunks that are not freed yet.
    pub deleted_bytes: u64,
    pub quarantine_bytes: u64,
}

/// Damages one byte of the n-th chunk, for tests. Returns whether there is such a chunk.
#[cfg(feature = "lab")]
#[derive(Clone, Copy, Debug)]
pub struct Rot(pub usize);
