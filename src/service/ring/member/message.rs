//! Messages between ring members.
//!
//! ```text
//!   entry node                    replica node
//!   Ask 7 Prepare ------------->  reserves space
//!                 <-------------  Answer 7 Done
//!   Ask 8 Write + bytes ------->  writes
//!                 <-------------  Answer 8 Done
//!   Ask 9 Read ---------------->  reads
//!                 <-------------  Answer 9 Bytes + bytes
//! ```
//!
//! Every request ends with one reply, with the end of the receiving incarnation, or at its deadline.
//! The sender limits the number of requests in flight.

use super::super::durability::Durability;
use super::super::hashing::Hash;
use super::super::manifest::PushId;
use super::super::name::FileName;
use super::super::part_layout::PartLayout;
use super::super::part_log::{PartId, PartLocation};
use super::super::part_store::{PartInfo, PartStoreError, ScrubResult};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A message between ring members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Message {
    /// A numbered request; for [`PartRequest::Write`] the bytes follow.
    Ask(u64, PartRequest),
    /// The reply to the request with this number; for [`PartReply::Bytes`] the bytes follow.
    Answer(u64, PartReply),
}

/// A request to a member's part store. See the calls of [`PartStore`](super::super::part_store::PartStore).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs)] // each variant is a call of the part store
pub enum PartRequest {
    Prepare {
        id: PartId,
        name: FileName,
        cuts: PartLayout,
        role: PartLocation,
        /// The log index at which the push was registered in the map.
        begun: u64,
    },
    Write {
        id: PartId,
        offset: u64,
    },
    Seal {
        id: PartId,
        digest: Hash,
        durability: Durability,
    },
    Has(PartId),
    Read {
        id: PartId,
        offset: u64,
        bytes: u64,
    },
    Scrub(PartId),
    /// Of a planted bug.
    Abort(PushId),
    /// Starts an inventory check: the member finds and fetches its missing parts.
    Sweep,
}

/// The reply to a [`PartRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(missing_docs)] // the replies to the part store's calls
pub enum PartReply {
    Done(Result<(), PartStoreError>),
    Held(Result<PartInfo, PartStoreError>),
    Bytes(Result<(), PartStoreError>),
    Scrubbed(Result<ScrubResult, PartStoreError>),
}

/// A reply with its payload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplyWithBytes {
    pub(super) answer: PartReply,
    pub(super) bytes: Bytes,
}

impl ReplyWithBytes {
    /// Returns whether this answer to [`PartRequest::Has`] confirms an intact copy.
    pub(super) fn has_copy(&self) -> bool {
        matches!(&self.answer, PartReply::Held(Ok(held)) if held.place != PartLocation::Quarantine)
    }
}

impl From<PartReply> for ReplyWithBytes {
    fn from(answer: PartReply) -> Self {
        ReplyWithBytes { answer, bytes: Bytes::new() }
    }
}

/// The type of a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReplyKind {
    Done,
    Held,
    Bytes,
    Scrubbed,
}

impl PartRequest {
    pub(super) fn form(&self) -> ReplyKind {
        match self {
            PartRequest::Has(_) => ReplyKind::Held,
            PartRequest::Read { .. } => ReplyKind::Bytes,
            PartRequest::Scrub(_) => ReplyKind::Scrubbed,
            _ => ReplyKind::Done,
        }
    }
}

#[cfg(test)]
crate::codec::pinned::pinned!(ring_message: Message);
