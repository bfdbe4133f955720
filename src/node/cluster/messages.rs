//! The requests of `nodewright cluster`, and their answers, in postcard. Variants are only appended.

use crate::base::id::{Incarnation, NodeId};
use crate::protocol::access_keys::KeyChange;
use crate::protocol::replicated_log::ImageHead;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The name of the service.
pub const SERVICE: &str = "nodewright.cluster";
/// The start of the error text for a request that this version cannot decode, such as one from a later version.
pub const UNKNOWN_REQUEST: &str = "this version does not know the request";
/// How long a component may take to answer from its memory.
pub(crate) const LOCAL_TIMEOUT: Duration = Duration::from_secs(5);

/// A request. Each variant names its answer.
#[derive(Serialize, Deserialize, Debug)]
pub enum ClusterRequest {
    /// The members, as the node knows them; with `true`, as a majority confirms them.
    Members(bool),
    /// Advances the removal of a member, until about half of the request's timeout: [`Removal`](super::Removal).
    Remove {
        /// The member.
        id: NodeId,
        /// If true, the removal does not wait until the member's files are copied to other nodes.
        skips_files: bool,
    },
    /// Lets a member that has left the ring store files again. The answer is empty.
    Admit(NodeId),
    /// Copies the replicated state: [`OpenImage`].
    OpenImage,
    /// The next bytes of the image with this number. The answer is empty after the last bytes.
    ReadImage(u64),
    /// A [`FileAnswer`].
    Files(FileRequest),
    /// The cluster's id; 0 if the node belongs to no cluster.
    Id,
    /// Moves the leadership of the log to this voter. The answer is empty.
    Lead(NodeId),
    /// Compacts the log of the asked node: the index of its snapshot.
    Compact,
    /// The access keys without their secrets, as a majority confirms them.
    Keys,
    /// Adds or removes an access key. The answer is empty.
    ChangeKey(KeyChange),
    /// Whether a node has caught up with the log, and is a voter unless the cluster has enough voters. That node itself answers.
    IsSeated(NodeId),
    /// The [`OwnCopies`] of a node. That node itself answers, from what the others have told it within this time.
    HasCopies(NodeId, Duration),
}

/// A node's progress in fetching the copies of the ring's files that it should store. The default value is the answer
/// for a node that does not respond.
#[derive(Serialize, Deserialize, Clone, Copy, Default, Debug)]
pub struct OwnCopies {
    /// Whether the node has each of these copies that any node can supply, including those of files that `ring undo`
    /// can restore.
    pub has_all: bool,
    /// The bytes that it has fetched since its start.
    pub fetched_bytes: u64,
}

/// A copy of the replicated state that a node keeps for one reader.
#[derive(Serialize, Deserialize, Debug)]
pub struct OpenImage {
    /// The number with which `ClusterRequest::ReadImage` names this copy.
    pub number: u64,
    /// Its index, level and limits.
    pub head: ImageHead,
    /// Its approximate size.
    pub bytes: u64,
}

/// A request about the files of the ring.
#[derive(Serialize, Deserialize, Debug)]
#[allow(missing_docs, reason = "the names say it")]
pub enum FileRequest {
    List {
        after: Vec<u8>,
    },
    Describe {
        name: String,
    },
    Read {
        name: String,
        offset: u64,
    },
    /// Reads the progress of the rebalance, after starting (`true`) or stopping it.
    Spread(Option<bool>),
    /// As `Read`, within one extent of a file. The push is given by its entry node and its number.
    ReadExtent {
        name: String,
        push: (Incarnation, u64),
        offset: u64,
    },
    /// Keeps the contents of files up to the version `through` from being deleted, while the backup `backup` reads
    /// them. `through: None` releases this hold.
    Hold {
        backup: u64,
        through: Option<u64>,
    },
}

/// The answer to a [`FileRequest`].
#[derive(Serialize, Deserialize, Debug)]
#[allow(missing_docs, reason = "the names say it")]
pub enum FileAnswer {
    NoRing,
    /// File names with their sizes. `next` is the `after` of the request for the next page.
    Names {
        files: Vec<(String, u64)>,
        next: Option<Vec<u8>>,
    },
    File {
        size: u64,
        root: String,
        copies: u64,
    },
    Range(Bytes),
    /// The file was deleted, or has become shorter.
    Gone,
    Unreadable(String),
    Spreading {
        goes_on: bool,
        moved: u64,
        left: u64,
    },
    /// Whether the log has accepted the `FileRequest::Hold`.
    Held(bool),
}

/// Encodes a request or an answer.
pub fn encoded(value: &impl Serialize) -> Vec<u8> {
    // Encoding plain values into memory cannot fail.
    postcard::to_vec(value).unwrap_or_default()
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(cluster_service: ClusterRequest, OpenImage, FileAnswer, super::ClusterMember, super::Removal, OwnCopies);
