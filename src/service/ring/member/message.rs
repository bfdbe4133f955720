//! Messages between ring members.
//!
//! ```text
//!   Ask 7 Put + bytes --------->  writes
//!                     <---------  Answer 7 Done
//!   Ask 8 Read ---------------->  reads
//!                     <---------  Answer 8 Done + bytes
//! ```
//!
//! Every request ends with one answer, with the end of the receiving incarnation, or at its deadline.

use crate::base::id::{Incarnation, NodeId};
use crate::service::ring::catalog::Extent;
use crate::service::ring::chunk_store::{self, Response, StoreError};
use crate::service::ring::ids::{PartId, PushId};
use serde::{Deserialize, Serialize};

/// A message between ring members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Only the first releases sent this variant and the next. Both stay, because the encoding numbers variants by
    /// position.
    FirstAsk(u64),
    FirstAnswer(u64, [u8; 3]),
    Ask(u64, Request),
    Answer(u64, Result<Response, StoreError>),
}

/// What a member asks of another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    Store(chunk_store::Request),
    /// Answers when the node has a verified, synced copy.
    Fetch(Fetch),
    /// Makes the node compare this push, or all, with the catalog.
    Check(Option<PushId>),
    /// Answers `Done` only if the node has no chunks of open pushes.
    IsSettled,
}

impl Request {
    /// Asks whether a node has all its copies. The answer is `Done`, `Busy`, or the reason why its repairs fail. It is
    /// encoded as `Has` for part 0, which never exists, because nodes of version 0.3.0 use this form.
    pub(super) fn completeness(requester: Incarnation) -> Self {
        Request::Store(chunk_store::Request::Has(PartId {
            push: PushId { incarnation: requester, number: 0 },
            part: 0,
        }))
    }

    /// Asks which of the pushes in the body a node's downloads still need, before the [collector](super::collector)
    /// deletes. Nodes of version 0.3.0 take this for [`Request::completeness`], and name none.
    pub(super) fn readers(requester: Incarnation) -> Self {
        Request::Store(chunk_store::Request::Has(PartId {
            push: PushId { incarnation: requester, number: 1 },
            part: 0,
        }))
    }

    pub(super) fn adds_copy(&self) -> bool {
        use chunk_store::Request::{Keep, Put};
        matches!(self, Request::Fetch(_) | Request::Store(Put { .. } | Keep { .. }))
    }

    pub(super) fn is_completeness(&self) -> bool {
        matches!(self, Request::Store(chunk_store::Request::Has(PartId { part: 0, push })) if push.number == 0)
    }

    pub(super) fn is_readers(&self) -> bool {
        matches!(self, Request::Store(chunk_store::Request::Has(PartId { part: 0, push })) if push.number == 1)
    }
}

/// A chunk that a node must get.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fetch {
    pub(super) extent: Extent,
    pub(super) part: u16,
    /// The log index that justifies the copy.
    pub(super) since: u64,
    pub(super) sources: Vec<NodeId>,
    /// Bytes per second.
    pub(super) rate: Option<u64>,
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(ring_chunk_message: Message);
