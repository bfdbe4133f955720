//! The catalog's entries in the log, and their outcomes.

use super::content::{Extent, File, Labels};
use super::query::RingNode;
use crate::base::error::texts::{FILE_NOT_FOUND, FILE_OUTDATED, FOLDER_NOT_EMPTY, NO_FOLDER, NO_UPLOAD};
use crate::base::id::{Incarnation, NodeId};
use crate::service::ring::hashing::Hash;
use crate::service::ring::ids::{PartId, PushId};
use crate::service::ring::name::FileName;
use crate::service::ring::rebalance::RebalanceStatus;
use crate::service::ring::text::ExpectedVersion;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A change of the catalog. `undo_ms` is the time for which the replaced or deleted content can be brought back. A
/// "level" is the [cluster level](crate::protocol::replicated_log) from which on all replicas know the command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Opens all pushes of an entry node with a number of at least `first`. The node must never have used these
    /// numbers. Ends all other pushes of that node, also those of earlier incarnations.
    Register {
        entry: Incarnation,
        first: u64,
    },
    /// Ends all pushes of an entry node that has died or restarted.
    Revoke(Incarnation),
    /// Ends the pushes that an entry node has given up.
    Settle(Incarnation, Settlement),
    /// Makes an open push the content of a file. The settlement must end that push. The settlement takes effect even if
    /// the file is refused.
    Store {
        file: NewFile,
        extent: Extent,
        settlement: Settlement,
    },
    /// Deletes a file, if it has the `expected` version or none is expected.
    Delete {
        name: FileName,
        expected: Option<u64>,
        undo_ms: u64,
    },
    /// Brings back the content from before the last deletion or replacement.
    Undo {
        name: FileName,
        undo_ms: u64,
    },
    /// For `NODE REBUILD`: adds a file that a disk knows from a lost log, at most once. An existing file is replaced
    /// only if it is older, and was restored too or (from level 3 on) the disk's content comes from the lost tail of a
    /// recovered log. If it is unknown which of the two is older, the outcome is `Done` instead of a version, and an
    /// undo switches to the other content.
    Restore {
        name: FileName,
        file: File,
    },
    /// Begins an upload, whose id is that of an open push without chunks. With `follows_push`, the upload ends when
    /// that push does. Otherwise it ends after seven idle days.
    BeginUpload {
        id: PushId,
        name: FileName,
        labels: Labels,
        follows_push: bool,
    },
    /// Adds an open push to an upload, as the extent with a number from 1 to 10,000. A repeated number replaces its extent.
    AddExtent {
        upload: PushId,
        number: u16,
        tag: Option<String>,
        extent: Extent,
        settlement: Settlement,
    },
    /// Makes a content of an upload's extents. Repeating it succeeds while that content is current.
    CompleteUpload(Completion),
    /// Ends an upload, and gives up its extents.
    AbortUpload(PushId),
    /// Begins to move up to 1,000 parts. It replaces earlier moves of these parts.
    Move(Vec<PartMove>),
    /// Finishes the `Move` at the log index `begun` for these parts: their targets have the chunks, and become the
    /// holders.
    Moved {
        begun: u64,
        parts: Vec<PartId>,
    },
    SetNode(NodeId, NodeChange),
    /// Sets the status of the rebalance, if it is still `from`.
    SetRebalance {
        from: RebalanceStatus,
        to: RebalanceStatus,
    },
    /// Adds files from the [old format](crate::service::ring::old_data), regardless of the memory limit. Allowed only
    /// before `Open`.
    Import(Vec<FirstFile>),
    /// Ends the import. Until then, members serve no files.
    Open {
        nodes: Vec<RingNode>,
        rebalance: RebalanceStatus,
    },
    /// Forgets all files and nodes, because the state was restored from a backup without their disks.
    Clear,
    /// Advances the catalog's clock by `passed` milliseconds, if it still shows `clock`, and expires what is due.
    Pass {
        clock: u64,
        passed: u64,
    },
    /// As `Undo`, but only while the file is deleted. Needs level 3.
    Undelete {
        name: FileName,
        undo_ms: u64,
    },
    /// As `Store`, but only while the name of some file begins with `folder`. Needs level 3.
    StoreIn {
        folder: FileName,
        file: NewFile,
        extent: Extent,
        settlement: Settlement,
    },
    /// As `CompleteUpload`, but only once, and only while the name of some file begins with `folder`. Needs level 3.
    CompleteIn {
        folder: FileName,
        completion: Completion,
    },
    /// Deletes the file that marks a folder, unless the name of another file begins with its name. Also ends the
    /// uploads of clients into that folder. Needs level 3.
    DeleteFolder {
        name: FileName,
        undo_ms: u64,
    },
    /// Gives the `expected` version of a file other labels. The version stays, so running downloads can go on at another
    /// node. No undo reverses the change. Needs level 3.
    SetLabels {
        name: FileName,
        expected: u64,
        /// The [digest](Labels::digest) of the current labels. It is compared too, because a change of labels leaves
        /// the version as it is.
        replaces: Hash,
        labels: Labels,
        mtime_ms: u64,
    },
    /// Applies the encoded `command`, unless its [target](Command::target) has changed after the index `seen`. A
    /// refusal for that reason leaves the command's push open, so that the node can propose it again. Needs level 3.
    Guarded {
        seen: u64,
        command: Bytes,
    },
    /// Needs level 3.
    Barrier(Barrier),
    /// For a running backup: keeps the extents of all contents up to the version `through`, even if their files change.
    /// The hold ends after five minutes unless the command is repeated. With `through` set to `None`, it ends at once.
    /// Needs level 3.
    Hold {
        backup: u64,
        through: Option<u64>,
    },
}

impl Command {
    /// Returns what a client's command changes.
    pub fn target(&self) -> Option<Target<'_>> {
        use Command::*;
        let (name, expected) = match self {
            // Only a client's parts have a tag. The extents of a stream are never replaced, so they need no guard.
            AddExtent { upload, number, tag: Some(_), .. } => return Some(Target::Part(*upload, *number)),
            Store { file, .. }
            | StoreIn { file, .. }
            | CompleteUpload(Completion { file, .. })
            | CompleteIn { completion: Completion { file, .. }, .. } => (&file.name, file.expected),
            Delete { name, expected, .. } => (name, expected.map(ExpectedVersion::Version)),
            Undo { name, .. } | DeleteFolder { name, .. } => (name, None),
            Undelete { name, .. } => (name, Some(ExpectedVersion::Nothing)),
            SetLabels { name, expected, .. } => (name, Some(ExpectedVersion::Version(*expected))),
            _ => return None,
        };
        Some(Target::File(name, expected))
    }
}

/// See [`Command::target`].
pub enum Target<'a> {
    /// A file, with the version that the client expects.
    File(&'a FileName, Option<ExpectedVersion>),
    /// The numbered part of an upload.
    Part(PushId, u16),
}

/// A content that is imported from the old format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FirstFile {
    pub name: FileName,
    pub file: File,
    pub place: Place,
}

/// Whether an imported content is current. Otherwise, the milliseconds for which an undo can bring it back.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Place {
    Current,
    Deleted(u64),
    Replaced(u64),
}

/// Ends the pushes of an entry node with a number below `below`, except those that still run.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Settlement {
    pub below: u64,
    pub except: BTreeSet<u64>,
}

/// The name and the metadata of a file that is being stored. The catalog makes a [`Content`](super::content::Content)
/// of it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewFile {
    pub name: FileName,
    /// The BLAKE3 hash of all bytes.
    pub root: Hash,
    /// Milliseconds since 1970.
    pub mtime_ms: u64,
    pub labels: Labels,
    pub expected: Option<ExpectedVersion>,
    pub undo_ms: u64,
}

/// See [`Command::CompleteUpload`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Completion {
    pub upload: PushId,
    /// The chosen extents, in the order of their numbers. The others are given up.
    pub pushes: Vec<PushId>,
    /// Its labels are added to those of the upload.
    pub file: NewFile,
}

/// New holders for a part. The nodes of `to` that are not in `from` must get a put before [`Command::Moved`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartMove {
    pub part: PartId,
    /// The holders as the leader has read them. If they have changed since, the part is skipped. Otherwise a node that
    /// has stopped being a holder could become one again without getting the chunk.
    pub from: Vec<NodeId>,
    /// The new holders. If they equal `from`, the command only cancels the part's pending move.
    pub to: Vec<NodeId>,
}

/// A write barrier: counts as a change of some files, without changing them. So [guarded](Command::Guarded) writes that
/// are still in flight are refused, and a client can rely on what it reads next.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Barrier {
    /// The name of a file, or of a folder with its `/`. The empty name is the whole ring.
    pub place: String,
    /// Whether the barrier also stops writes that would create a file.
    pub stops_new: bool,
}

/// A change of one node of the ring.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum NodeChange {
    /// The node has this address. A new node, or one that has left, becomes a member, and its address decides its
    /// position in the ring.
    Enter(String),
    /// Moves the node directly before the given node in the ring's order.
    Precede(NodeId),
    /// The member has been dead for too long.
    Away,
    /// The node that was away answers again.
    Back,
    /// The node gets no new chunks.
    Drain,
    /// The draining node leaves, if it holds nothing.
    Drained,
    /// The node leaves at once, because it will never return.
    Forget,
    /// The draining node is a member again.
    Stay,
}

/// The result of a command that was not refused.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// The file has this version now.
    Version(u64),
    /// The command applied to these of its parts.
    Parts(Vec<PartId>),
}

/// Why a command has changed no file, upload or node.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    #[error("the command is invalid")]
    Invalid,
    #[error("the push was given up")]
    PushEnded,
    #[error("{FILE_NOT_FOUND}")]
    NotFound,
    #[error("the file has version {0}")]
    Version(u64),
    #[error("nothing can be undone: the undo period has expired, or there is no earlier version")]
    NothingBefore,
    #[error("the ring knows this file already")]
    Known,
    #[error("the catalog has {held} bytes, and its budget is {budget}")]
    Full { held: u64, budget: u64 },
    #[error("the node {0} is no member of the ring")]
    NoMember(NodeId),
    #[error("the node still holds or receives {0} parts")]
    HoldsParts(u64),
    #[error("the ring has had too many nodes")]
    TooManyNodes,
    #[error("{NO_UPLOAD}")]
    NoUpload,
    #[error("{FILE_OUTDATED}")]
    Outdated,
    #[error("{NO_FOLDER}")]
    NoFolder,
    #[error("{FOLDER_NOT_EMPTY}")]
    NotEmpty,
    /// The guard has stopped the command, because its target was changed at this index.
    #[error("another change of the file came first")]
    Overtaken(u64),
}

impl Refusal {
    /// Compares the version of a file, if it exists, with what a client has `expected`.
    ///
    /// # Errors
    /// They differ.
    pub fn check_version(expected: Option<ExpectedVersion>, found: Option<u64>) -> Result<(), Refusal> {
        match (expected, found) {
            (Some(ExpectedVersion::Version(_)), None) => Err(Refusal::NotFound),
            (Some(expected), Some(found)) if expected != ExpectedVersion::Version(found) => {
                Err(Refusal::Version(found))
            }
            _ => Ok(()),
        }
    }
}
