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
    /// The size of the disk reserve, which allows deletions on a full disk. Default: none.
    pub reserve_bytes: u64,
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
            reserve_bytes: 0,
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

/// Identifies the chunk of a put, and the log entry that justifies storing it.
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

/// Sent with the last piece of a chunk: the digest that its bytes must have, and how durably to store them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seal {
    pub digest: Hash,
    pub durability: Durability,
}

/// A request of a ring member to a chunk store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Writes the next bytes of a chunk. Offset 0 starts the chunk over, and reserves its space. A refusal discards all
    /// bytes so far.
    ///
    /// A stream does not know its length in advance. So the last put, which has the seal, may declare a shorter chunk
    /// than the first put did. That is allowed if the chunk is the only part of its extent, and is still large enough
    /// for a file of its own.
    Put { head: Head, offset: u64, seal: Option<Seal> },
    /// Confirms a copy: verifies the stored chunk, and then records it as a strict put would. If the store does not
    /// know the chunk, it tries the file `name` in `unlisted/`.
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
    /// The value of `checked_ms` which means that the last read of the chunk has failed. A download may still try it.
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

/// Announces that the catalog was open at the log index `since`. From then on, the store may convert a directory of the
/// [old format](crate::service::ring::old_data). The event is retained.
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

/// A token that changes with each put or confirmation of a chunk. [`Delete`] compares it, like a compare-and-swap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mark(pub(super) Option<(u32, u32)>);

/// A chunk on this disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Held {
    pub id: PartId,
    /// The log entry that justifies the chunk; `None` for a file whose record is lost.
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

/// Returns the chunks of at most `limit` pushes after `after`.
#[derive(Clone, Copy, Debug)]
pub struct Inventory {
    pub after: Option<PushId>,
    pub limit: usize,
}

/// Deletes each chunk whose [`Mark`] is unchanged. Returns the chunks that were kept.
#[derive(Clone, Debug)]
pub struct Delete(pub Vec<(PartId, Mark)>);

/// A copy of a file's catalog entry, stored beside its chunks so that `NODE REBUILD` can restore the entry after the
/// log is lost. Not to be confused with a client's [`Labels`](crate::service::ring::catalog::Labels).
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
    /// Set if this push is the first extent of a current file, and this node holds a part of it.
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

/// Marks the beginning and the end of a scan in which the member sends a [`Relabel`] for every push.
#[derive(Clone, Copy, Debug)]
pub enum Tidy {
    /// Makes each following [`Relabel`] create its visible names again.
    Begin,
    /// Removes the visible names that were found at startup, and that no [`Relabel`] has asked for since.
    End,
}

/// Returns the faults of the disk, and the pushes that have lost a chunk or a label since the last call.
#[derive(Clone, Copy, Debug)]
pub struct TakeDamage {
    /// Whether the node has all copies that the catalog assigns to it. If so, an unreadable pack holds nothing that is
    /// still needed.
    pub is_complete: bool,
    /// Begins a search for large chunks whose files are gone.
    pub checks_files: bool,
}

/// The faults of a disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Damage {
    /// The number of chunks whose last read has failed.
    pub unreadable: u64,
    /// The number of failed reads. Like `lost_packs`, it counts since the node started.
    pub read_errors: u64,
    pub lost_packs: u64,
    /// Describes the newest fault for the operator, until all copies are repaired.
    pub warning: Option<String>,
    /// Whether a search for lost files is still running.
    pub is_checking: bool,
    /// The bytes of deleted chunks that compaction has not freed yet. Reported only while space is low.
    pub deleted_bytes: u64,
    pub quarantine_bytes: u64,
}

/// Damages one byte of the n-th chunk, for tests. Returns whether there is such a chunk.
#[cfg(feature = "lab")]
#[derive(Clone, Copy, Debug)]
pub struct Rot(pub usize);
