//! Task ids and assignments.

use crate::base::id::Incarnation;
use crate::protocol::election::Epoch;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum length of a client's name, in bytes. A name must not be empty.
pub const CLIENT_BYTES_MAX: usize = 128;
/// Key prefix of the task history in the replicated map.
pub const PREFIX: &[u8] = b"stego/task/";

/// Identifies a task by client name and request number. Chosen by the client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct TaskId {
    /// The client's name.
    pub client: String,
    /// The client's number for this request.
    pub request: u64,
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.client, self.request)
    }
}

impl TaskId {
    /// Returns whether the client's name has a valid length.
    pub fn has_valid_name(&self) -> bool {
        !self.client.is_empty() && self.client.len() <= CLIENT_BYTES_MAX
    }

    /// Returns the task's key in the replicated map.
    pub(super) fn key(&self) -> Bytes {
        [PREFIX, &self.request.to_be_bytes(), self.client.as_bytes()].concat().into()
    }

    /// Parses a key of the replicated map.
    pub(super) fn of_key(key: &[u8]) -> Option<Self> {
        let (request, client) = key.strip_prefix(PREFIX)?.split_first_chunk()?;
        let client = String::from_utf8(client.to_vec()).ok()?;
        Some(TaskId { client, request: u64::from_be_bytes(*request) }).filter(TaskId::has_valid_name)
    }
}

/// BLAKE3 hash of the client's cover file.
pub type ImageHash = [u8; 32];

/// A secret that a client chooses for its tasks. Acknowledging a task requires this key.
#[derive(Copy, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerKey(pub [u8; 32]);

/// BLAKE3 hash of an [`OwnerKey`]. Servers store it with the task; it does not reveal the key.
pub type OwnerHash = [u8; 32];

impl OwnerKey {
    /// Returns the hash that an assignment request carries.
    pub fn hash(&self) -> OwnerHash {
        *blake3::hash(&self.0).as_bytes()
    }
}

/// Does not show the key.
impl fmt::Debug for OwnerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OwnerKey(..)")
    }
}

/// A token that increases with each assignment of a task. Servers reject submissions with a stale token.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct FencingToken {
    /// The epoch of the assigning leader.
    pub epoch: u64,
    /// How often the task has been assigned, from 1.
    pub attempt: u32,
}

/// The history's entry for an open task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Assignment {
    /// The server incarnation that must run the task.
    pub server: Incarnation,
    /// The server's address for clients.
    pub address: String,
    /// The leader's epoch.
    pub epoch: Epoch,
    /// Number of this assignment, counted from 1.
    pub attempt: u32,
    /// Hash of the cover, if the client provided a hash.
    pub image: Option<ImageHash>,
    /// Hash of the key that acknowledges the task; `None` for clients of the JSON protocol.
    pub owner: Option<OwnerHash>,
}

impl Assignment {
    /// Returns the fencing token of this assignment.
    pub fn fence(&self) -> FencingToken {
        FencingToken { epoch: self.epoch.number, attempt: self.attempt }
    }

    pub(super) fn encoded(&self) -> Bytes {
        postcard::to_vec(self).unwrap_or_default().into() // serializing plain values cannot fail
    }

    /// Returns `None` for a value of a later format, also if that format only appends bytes.
    pub(super) fn decoded(value: &[u8]) -> Option<Self> {
        let whole = |value: &[u8]| match postcard::take_from_bytes(value) {
            Ok((assignment, [])) => Some(assignment),
            _ => None,
        };
        // Data folders of earlier versions have no owner: a zero byte stands for `None`.
        whole(value).or_else(|| whole(&[value, &[0]].concat()))
    }

    /// Returns whether both image hashes are known and differ.
    pub(super) fn has_other_image(&self, image: Option<&ImageHash>) -> bool {
        matches!((&self.image, image), (Some(mine), Some(theirs)) if mine != theirs)
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(stego_history: Assignment);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_says_which_task_it_is_of() {
        let task = TaskId { client: "Client1".into(), request: 300 };
        assert_eq!(TaskId::of_key(&task.key()), Some(task));
        for junk in [&b"stego/task/"[..], b"stego/task/1234567", b"other", b"stego/task/12345678\xff"] {
            assert_eq!(TaskId::of_key(junk), None, "{junk:?}");
        }
    }

    #[test]
    fn assignments_of_earlier_versions_are_read() {
        let epoch = Epoch { number: 7, leader: crate::base::id::NodeId(1) };
        let server = Incarnation::new(crate::base::id::NodeId(2), 3);
        let assignment =
            Assignment { server, address: "a:1".into(), epoch, attempt: 2, image: Some([9; 32]), owner: None };
        let encoded = assignment.encoded();
        assert_eq!(Assignment::decoded(&encoded), Some(assignment.clone()));
        assert_eq!(Assignment::decoded(&encoded[..encoded.len() - 1]), Some(assignment));
    }

    #[test]
    fn a_task_of_a_nameless_or_long_named_client_is_none() {
        let named = |client: String| TaskId { client, request: 1 };
        assert!(!named(String::new()).has_valid_name());
        assert!(!named("x".repeat(CLIENT_BYTES_MAX + 1)).has_valid_name());
        assert!(named("x".repeat(CLIENT_BYTES_MAX)).has_valid_name());
    }
}
