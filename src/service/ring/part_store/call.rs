//! The calls that a part store answers, with their replies and errors.

use super::super::durability::Durability;
use super::super::hashing::Hash;
use super::super::manifest::{FileManifest, PushId};
use super::super::name::FileName;
use super::super::part_layout::PartLayout;
use super::super::part_log::{PartId, PartLocation};
use crate::error::CallError;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Reserves space for a part.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prepare {
    /// The part.
    pub id: PartId,
    /// Name of the file.
    pub name: FileName,
    /// Layout of the file's parts.
    pub cuts: PartLayout,
    /// [`PartLocation::Content`] for the owner, else [`PartLocation::Backup`].
    pub role: PartLocation,
}

/// Writes the next bytes of a part. They may be lost in a crash until the part is sealed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WritePart {
    /// The part.
    pub id: PartId,
    /// Position of the first byte in the part: the end of the write before.
    pub offset: u64,
    /// The bytes.
    pub bytes: Bytes,
}

/// Completes a part. The part is as durable as requested when the call is answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Seal {
    /// The part.
    pub id: PartId,
    /// Digest over the hashes of the part's blocks.
    pub digest: Hash,
    /// When to answer.
    pub durability: Durability,
}

/// Makes the parts of a committed push visible to readers. Returns how many parts of the push are
/// stored here. The call can be repeated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitPush(pub Box<FileManifest>);

/// Deletes the parts of a push that will never be committed. Only the map may decide this.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Abort(pub PushId);

/// Hides the parts of a replaced or deleted file. The file can still be restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retire(pub PushId);

/// Deletes the parts of a file that can no longer be restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Purge(pub PushId);

/// Deletes a part that was not sealed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GiveUp(pub PartId);

/// Lists all complete parts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inventory;

/// Lists the current files of which a part is stored here, as far as this disk knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Files;

/// Lists all committed versions of files of which a part is stored here, also replaced and deleted ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Contents;

/// Looks for a part among the files without a record. A file with the right digest becomes a sealed part again.
/// Fails with [`PartStoreError::Unknown`] if there is no such file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Find {
    /// The content.
    pub manifest: Box<FileManifest>,
    /// The part number, from 1.
    pub part: u16,
    /// See [`Prepare::role`].
    pub role: PartLocation,
    /// The content is the current content of its file. Only such a content may take a file that is named after the
    /// file: an older content can have the same bytes, and would be deleted with them.
    pub is_current: bool,
}

/// Describes a part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Has(pub PartId);

/// Reads bytes of a part. The caller verifies their hashes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Read {
    /// The part.
    pub id: PartId,
    /// Position of the first byte in the part.
    pub offset: u64,
    /// Maximum number of bytes; a block at most.
    pub bytes: u64,
}

/// Damages one byte of the n-th visible part, for tests. Returns whether there is such a part.
#[cfg(feature = "lab")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rot(pub usize);

/// Reads a part and compares its hashes. A damaged part goes into quarantine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Scrub {
    /// The part.
    pub id: PartId,
    /// The current time, in milliseconds since 1970: see [`PartInfo::checked_ms`].
    pub at_ms: u64,
}

/// The error of a call to a part store.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PartCallError {
    /// The part store rejected the call.
    #[error(transparent)]
    Refused(#[from] PartStoreError),
    /// The part store did not answer.
    #[error(transparent)]
    NoAnswer(#[from] CallError),
}

/// The inventory entry of a complete part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredPartInfo {
    /// The push and the part number.
    pub id: PartId,
    /// The folder that contains the part.
    pub place: PartLocation,
    /// The version of the file; `None` until the push is committed.
    pub version: Option<u64>,
    /// See [`PartInfo::checked_ms`].
    pub checked_ms: Option<u64>,
}

/// The description of a stored part.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartInfo {
    /// The folder that contains the part.
    pub place: PartLocation,
    /// Length, in bytes.
    pub bytes: u64,
    /// The digest of `sums`.
    pub digest: Hash,
    /// The hashes of the part's blocks.
    pub sums: Vec<Hash>,
    /// Time of the last successful scrub, in milliseconds since 1970.
    pub checked_ms: Option<u64>,
}

/// The result of a scrub.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ScrubResult {
    /// Bytes that were really read.
    pub bytes: u64,
    /// The first corrupt block, from 0.
    pub bad: Option<u64>,
}

/// The reason why a part store rejected a call. The store is unchanged, except where a variant documents a deletion.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum PartStoreError {
    /// The part store is still reading its directory. Only nodes of older versions send this error.
    #[error("the part store is still reading its directory: try again")]
    Starting,
    /// The part is not stored here.
    #[error("the part store has no such part")]
    Unknown,
    /// The part is already stored or is being written.
    #[error("the part store already has this part")]
    Twice,
    /// Too many parts are being written.
    #[error("too many parts are being written: try again")]
    Busy,
    /// The disk is full. The written bytes of the part were deleted.
    #[error("the part store's disk is full (the incomplete part was deleted)")]
    Full,
    /// The write does not start at the end of the previous write, or extends past the part's end.
    #[error("the write must start at offset {0} and end within the part")]
    OutOfOrder(u64),
    /// Bytes of the part are missing. The written bytes were deleted.
    #[error("the part is incomplete after {0} bytes and was deleted")]
    Short(u64),
    /// The written bytes do not match the digest. They were deleted.
    #[error("the part does not match its digest and was deleted")]
    Wrong,
    /// The call is invalid in the push's current state: committed or uncommitted.
    #[error("the push is {0}")]
    State(PushState),
    /// The disk failed. The written bytes of the part were deleted.
    #[error("the part store's disk failed: {0}")]
    Disk(String),
    /// The part is larger than the free space. Smaller parts still fit.
    #[error("the part is larger than the free disk space")]
    TooLarge,
}

/// Whether a push is committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PushState {
    /// The push was committed.
    Yes,
    /// The push is not committed yet.
    No,
}

impl std::fmt::Display for PushState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            PushState::Yes => "committed",
            PushState::No => "not committed",
        })
    }
}
