//! Errors of the document store, and whether a failed request took effect.

use super::query::{PatchError, QueryError};
use crate::base::error::texts::{self, KEY_REUSED, NO_ANSWER};
use crate::base::error::{CallError, Effect, ErrorKind};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The reason why the store rejected a request. The store is unchanged.
#[derive(Error, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum StoreError {
    /// The collection does not exist.
    #[error("there is no collection '{0}': create it first")]
    NoCollection(String),
    /// The name of a collection or an index is invalid.
    #[error("'{name}' is not a valid name: {why}")]
    Name {
        /// The name, truncated to 80 characters.
        name: String,
        /// The rule that the name breaks.
        why: String,
    },
    /// The document does not exist.
    #[error("there is no document '{id}' in '{collection}'")]
    NoDocument {
        /// Name of the collection.
        collection: String,
        /// Id of the missing document.
        id: String,
    },
    /// A document with this id already exists.
    #[error("there is a document '{id}' already, at revision {revision}: replace, patch or upsert it")]
    Exists {
        /// Id of the existing document.
        id: String,
        /// Revision of the existing document.
        revision: u64,
    },
    /// The document's revision differs from the expected revision.
    #[error("'{id}' is at revision {found}, not at {wanted}: read it again")]
    Revision {
        /// Id of the document.
        id: String,
        /// The expected revision.
        wanted: u64,
        /// The current revision.
        found: u64,
    },
    /// Another document has these values in a unique index.
    #[error("'{holder}' holds {values} in the unique index '{index}' already")]
    Unique {
        /// Name of the index.
        index: String,
        /// Id of the other document.
        holder: String,
        /// The values, as JSON.
        values: String,
    },
    /// The memory budget is used up.
    #[error(
        "the store uses {held} of {budget} bytes and has no room for this: delete something, or raise the budget with \
         `nodewright limits --set documents.bytes_max=SIZE`"
    )]
    Full {
        /// Bytes in use.
        held: u64,
        /// The limit in bytes.
        budget: u64,
    },
    /// The document is malformed or exceeds a limit.
    #[error("invalid document: {0}")]
    Document(String),
    /// A filter, sort, projection or patch is invalid.
    #[error("{0}")]
    Query(String),
    /// The patch cannot be applied to the document.
    #[error("the patch does not fit '{id}': {why}")]
    Patch {
        /// Id of the document.
        id: String,
        /// The reason why the patch failed.
        why: String,
    },
    /// A count or a size exceeds its limit.
    #[error("{asked} {what}, at most {max} are allowed: split the request")]
    TooMany {
        /// Description of the counted items.
        what: String,
        /// The requested number.
        asked: u64,
        /// The limit.
        max: u64,
    },
    /// The index does not exist.
    #[error("there is no index '{index}' on '{collection}'")]
    NoIndex {
        /// Name of the collection.
        collection: String,
        /// Name of the missing index.
        index: String,
    },
    /// There is another index or collection of that name, with other options.
    #[error("'{0}' already exists with different options: drop it first, or choose another name")]
    Differs(String),
    /// The query would examine too many documents.
    #[error("more than {max} documents of '{collection}' would be examined: {fix}")]
    Scan {
        /// Name of the collection.
        collection: String,
        /// Maximum number of examined documents.
        max: u64,
        /// The suggested fix.
        fix: String,
    },
    /// The cursor's state is no longer stored.
    #[error("the cursor has expired: this node no longer has the state at index {at}; start again without a cursor")]
    CursorExpired {
        /// Log index of the cursor's state.
        at: u64,
    },
    /// The cursor belongs to another query, or is malformed.
    #[error("the cursor does not belong to this query ({0}): start again without a cursor")]
    CursorForeign(String),
    /// The command or query cannot be decoded; it may come from another version of the program.
    #[error("cannot decode the request: check that all nodes run the same version")]
    Unreadable,
    /// A unique index was not created.
    #[error(
        "the unique index '{index}' was not created: '{}' and '{}' both have {values}; change or delete one of them, \
         then create the index again", .documents.0, .documents.1
    )]
    Duplicates {
        /// The index.
        index: String,
        /// Ids of two documents with the same values.
        documents: (String, String),
        /// The values, as JSON.
        values: String,
    },
    /// A query or a write would read too many bytes of documents.
    #[error(
        "more than {} MiB of documents would be read: narrow the filter with an index, use fewer tests such as \
         '$contains', or split the write", .max >> 20
    )]
    Work {
        /// The limit in bytes.
        max: u64,
    },
    /// Too many documents changed while the filter of a write was evaluated.
    #[error("too many documents of '{0}' changed while the filter was evaluated; nothing was written: try again")]
    Outdated(String),
    /// The idempotency key was used for another request.
    #[error("{}", KEY_REUSED)]
    KeyReused,
    /// The groups or the distinct values of a query need too much memory.
    #[error("the result needs more than {} MiB of memory: narrow the filter, or use fields with fewer values", .max >> 20)]
    Memory {
        /// The limit in bytes.
        max: u64,
    },
    /// An atomic write by filter matches too many documents.
    #[error("more than {max} documents match, which is too many for one atomic write: write in batches")]
    TooManyMatches {
        /// The limit.
        max: u64,
    },
    /// A document has too many entries for an index, or too long entries.
    #[error("'{id}' needs more than 100,000 entries or 16 MiB in the index '{index}': shorten its indexed fields")]
    IndexEntries {
        /// Name of the index.
        index: String,
        /// Id of the document.
        id: String,
    },
    /// An index could not be built within the limits.
    #[error("the index was not created: {0}")]
    IndexRefused(String),
    /// The replicas have dropped the first parts of a large write.
    #[error("the transfer of a large write was interrupted; nothing was written: try again with a new key")]
    Interrupted,
}

impl StoreError {
    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }

    /// Returns the cause, in the terms that all errors share. [`StoreError::code`] is more specific.
    pub fn kind(&self) -> ErrorKind {
        use StoreError::*;
        match self {
            NoCollection(_) | NoDocument { .. } | NoIndex { .. } => ErrorKind::NotFound,
            Exists { .. } | Revision { .. } | Unique { .. } | Differs(_) | Duplicates { .. } | Outdated(_) => {
                ErrorKind::Conflict
            }
            Full { .. } => ErrorKind::NoSpace,
            KeyReused => ErrorKind::KeyReused,
            Interrupted => ErrorKind::Unavailable,
            Name { .. }
            | Document(_)
            | Query(_)
            | Patch { .. }
            | TooMany { .. }
            | Scan { .. }
            | CursorExpired { .. }
            | CursorForeign(_)
            | Work { .. }
            | Memory { .. }
            | TooManyMatches { .. }
            | IndexEntries { .. } => ErrorKind::InvalidInput,
            IndexRefused(_) | Unreadable => ErrorKind::Other,
        }
    }

    /// A short name for programs.
    pub fn code(&self) -> &'static str {
        match self {
            StoreError::NoCollection(_) => "no_collection",
            StoreError::Name { .. } => "name",
            StoreError::NoDocument { .. } => "no_document",
            StoreError::Exists { .. } => "exists",
            StoreError::Revision { .. } => "revision",
            StoreError::Unique { .. } => "unique",
            StoreError::Full { .. } => "full",
            StoreError::Document(_) => "document",
            StoreError::Query(_) => "query",
            StoreError::Patch { .. } => "patch",
            StoreError::TooMany { .. } => "too_many",
            StoreError::NoIndex { .. } => "no_index",
            StoreError::Differs(_) => "differs",
            StoreError::Scan { .. } => "scan",
            StoreError::CursorExpired { .. } => "cursor_expired",
            StoreError::CursorForeign(_) => "cursor_foreign",
            StoreError::Unreadable => "unreadable",
            StoreError::Duplicates { .. } => "duplicates",
            StoreError::Work { .. } => "work",
            StoreError::Outdated(_) => "outdated",
            StoreError::KeyReused => "key_reused",
            StoreError::Memory { .. } => "memory",
            StoreError::TooManyMatches { .. } => "too_many",
            StoreError::IndexEntries { .. } => "index_entries",
            StoreError::IndexRefused(_) => "index_refused",
            StoreError::Interrupted => "interrupted",
        }
    }

    pub(super) fn patch(id: &str, error: &PatchError) -> Self {
        StoreError::Patch { id: id.to_string(), why: error.to_string() }
    }
}

impl From<QueryError> for StoreError {
    fn from(error: QueryError) -> Self {
        StoreError::Query(error.to_string())
    }
}

/// The error of a call to the store. The variant shows whether the request took effect.
#[derive(Error, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DocumentError {
    /// The store rejected the request.
    #[error("not done: {why}")]
    Refused {
        /// Log index at which the request was rejected; 0 if the request never reached the log.
        at: u64,
        /// Position of the rejected write in the batch, counted from 0.
        step: usize,
        /// The reason for the rejection.
        why: StoreError,
    },
    /// The request had no effect, and the store itself has not rejected it. For example, it never reached the log, its
    /// fencing token had expired, or a read failed.
    #[error("not done: {0}")]
    NotDone(String),
    /// The node has more work than it can queue, so the request had no effect. The text names the queue.
    #[error("not done: the node is overloaded ({0}): try again later, or ask another node")]
    Overloaded(String),
    /// The write took effect, but its result is lost.
    #[error("done, but its answer is lost ({0}): read, or ask for the outcome by its key")]
    Done(String),
    /// The request may have taken effect, or may take effect later.
    #[error("it is unknown whether it is done ({0}): ask for the outcome by its key, or do it again with the same key")]
    Unknown(String),
}

impl DocumentError {
    /// Creates the error for a request that is rejected before it reaches the log.
    pub fn refused(why: StoreError) -> Self {
        DocumentError::Refused { at: 0, step: 0, why }
    }

    /// Returns whether the request took effect.
    pub fn effect(&self) -> Effect {
        match self {
            DocumentError::Refused { .. } | DocumentError::NotDone(_) | DocumentError::Overloaded(_) => Effect::NotDone,
            DocumentError::Done(_) => Effect::Done,
            DocumentError::Unknown(_) => Effect::Unknown,
        }
    }

    /// Returns the cause.
    pub fn kind(&self) -> ErrorKind {
        match self {
            DocumentError::Refused { why, .. } => why.kind(),
            DocumentError::NotDone(why) => texts::kind_of(why).unwrap_or(ErrorKind::Unavailable),
            DocumentError::Overloaded(_) => ErrorKind::Overloaded,
            DocumentError::Done(_) => ErrorKind::ReplyLost,
            DocumentError::Unknown(why) => texts::kind_of(why).unwrap_or(ErrorKind::Other),
        }
    }

    /// Returns the reason if the store rejected the request.
    pub fn refusal(&self) -> Option<&StoreError> {
        match self {
            DocumentError::Refused { why, .. } => Some(why),
            _ => None,
        }
    }
}

impl From<CallError> for DocumentError {
    fn from(error: CallError) -> Self {
        let kind = error.kind();
        match error {
            CallError::Refused(_) if kind == ErrorKind::KeyReused => DocumentError::refused(StoreError::KeyReused),
            // This attempt has changed nothing, but an earlier attempt with the same key may have taken effect.
            CallError::Refused(why) if kind == ErrorKind::KeySuperseded => DocumentError::Unknown(why),
            CallError::Refused(why) => DocumentError::NotDone(why),
            CallError::Overloaded(why) => DocumentError::Overloaded(why),
            CallError::NotReady => DocumentError::NotDone(error.to_string()),
            // A request that was in flight when the node stopped may be in the log.
            CallError::Stopping => DocumentError::Unknown("the node stopped meanwhile".into()),
            CallError::TimedOut(timeout) => DocumentError::Unknown(format!("{NO_ANSWER} {timeout:?}")),
            CallError::Failed(_) if kind == ErrorKind::ReplyLost => {
                DocumentError::Done("a snapshot replaced its log entry".into())
            }
            CallError::PeerGone(why) | CallError::Failed(why) | CallError::Waiting { reason: why, .. } => {
                DocumentError::Unknown(why)
            }
        }
    }
}

impl From<StoreError> for DocumentError {
    fn from(why: StoreError) -> Self {
        DocumentError::refused(why)
    }
}

impl From<std::convert::Infallible> for StoreError {
    fn from(never: std::convert::Infallible) -> Self {
        match never {}
    }
}
