//! The calls that the document store answers on a node, and how the replies of the replicated log become their results.

use super::command::{CommandOutcome, CommandResult, StoreCommand};
use super::error::{DocumentError, StoreError};
use super::store_query::{IndexState, QueryAnswer, StoreQuery};
use crate::base::error::CallError;
use crate::base::error::texts::STILL_BUILDING;
use crate::protocol::replicated_log::{self as log, Consistency, FencingToken, IdempotencyKey};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Runs a command atomically, at one log index.
#[derive(Clone, Debug)]
pub struct RunCommand {
    /// The command.
    pub command: StoreCommand,
    /// Idempotency key. A command that is repeated with the same key, through any node, takes effect only
    /// once. The key is valid for at least 10 minutes.
    pub key: Option<IdempotencyKey>,
    /// The command is refused if the lease of this token has ended.
    pub fence: Option<FencingToken>,
}

/// Reads the outcome of the command with an idempotency key. The reply is `None` if no outcome
/// is stored.
#[derive(Clone, Copy, Debug)]
pub struct ReadCommandOutcome {
    /// The idempotency key of the command.
    pub key: IdempotencyKey,
}

/// Runs a query on the state at one index.
///
/// [`QueryAnswer::Refused`](super::QueryAnswer::Refused) is returned as an error. A [`StoreQuery::Watch`] waits for
/// changes. It fails with [`DocumentError::Unknown`](super::DocumentError::Unknown) if the deadline passes first.
#[derive(Clone, Debug)]
pub struct RunQuery {
    /// The query.
    pub query: StoreQuery,
    /// How recent the state must be. A watch accepts the state of any replica.
    pub level: Consistency,
}

/// Returns how many large writes this node has refused since its start, because too many of them waited.
#[derive(Clone, Copy, Debug)]
pub struct CountRefusedUploads;

/// Confirms that a write is synced on a majority of the voters and applied on this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct WriteReceipt<T> {
    /// Term of the leader that accepted the write.
    pub term: u64,
    /// Log index of the write, and the revision of the documents that it changed. Pass the index to
    /// [`Consistency::AtLeast`] to read this write.
    pub index: u64,
    /// Minimum number of nodes that have synced the write. The value is 0 (unknown) for an outcome that is read
    /// later; a majority has synced the write in that case, too.
    pub synced: usize,
    /// The result of the write.
    pub value: T,
}

impl<T> WriteReceipt<T> {
    /// Converts the value and keeps the other fields.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> WriteReceipt<U> {
        let WriteReceipt { term, index, synced, value } = self;
        WriteReceipt { term, index, synced, value: change(value) }
    }
}

/// The result of a read, with the log index and the consistency at which it was served.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct StoreReadResult<T> {
    /// Log index of the state that was read.
    pub applied: u64,
    /// The requested consistency.
    pub level: Consistency,
    /// The answer.
    pub value: T,
}

impl<T> StoreReadResult<T> {
    /// Converts the value and keeps the other fields.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> StoreReadResult<U> {
        let StoreReadResult { applied, level, value } = self;
        StoreReadResult { applied, level, value: change(value) }
    }
}

/// The log's answer to a query.
pub(super) type StoreRead = Result<log::QueryReply, CallError>;

fn unreadable() -> CallError {
    CallError::Failed("cannot decode the log's reply: check that all nodes run the same version".into())
}

fn decoded<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CallError> {
    postcard::from_bytes(bytes).map_err(|_| unreadable())
}

fn receipt_of(
    term: u64,
    index: u64,
    synced: usize,
    reply: &[u8],
) -> Result<WriteReceipt<CommandResult>, DocumentError> {
    match decoded::<CommandOutcome>(reply)? {
        CommandOutcome::Done(value) => Ok(WriteReceipt { term, index, synced, value }),
        CommandOutcome::Refused { step, why } => Err(DocumentError::Refused { at: index, step, why }),
        CommandOutcome::DocumentsForgotten(ids) if ids.is_empty() => {
            Err(DocumentError::Done("the batch is written, but its results were not kept".into()))
        }
        CommandOutcome::DocumentsForgotten(ids) => Err(DocumentError::Done(format!(
            "the write has changed '{}', but the returned copy was not kept",
            ids.join("', '")
        ))),
    }
}

/// Returns the result of a proposed command.
pub(super) fn committed(
    done: Result<log::ProposalReply, CallError>,
) -> Result<WriteReceipt<CommandResult>, DocumentError> {
    let log::ProposalReply { term, index, synced, reply } = done?;
    receipt_of(term, index, synced, &reply)
}

/// Decodes the outcome that the log has stored for an idempotency key. The bytes are the term, the index and the
/// command's reply; they are empty if the log does not know the key.
pub(super) fn remembered(answer: StoreRead) -> Result<Option<WriteReceipt<CommandResult>>, DocumentError> {
    let log::QueryReply { reply, .. } = answer?;
    let Some((term, rest)) = reply.split_first_chunk() else { return Ok(None) };
    let Some((index, rest)) = rest.split_first_chunk() else { return Err(unreadable().into()) };
    receipt_of(u64::from_le_bytes(*term), u64::from_le_bytes(*index), 0, rest).map(Some)
}

/// Returns the answer to a query, and the index of the state that gave it.
pub(super) fn indexed(read: StoreRead) -> Result<(u64, QueryAnswer), DocumentError> {
    let log::QueryReply { applied, reply } = read?;
    match decoded::<QueryAnswer>(&reply)? {
        QueryAnswer::Refused(why) => Err(DocumentError::Refused { at: applied, step: 0, why }),
        answer => Ok((applied, answer)),
    }
}

pub(super) fn answer(read: StoreRead) -> Result<QueryAnswer, DocumentError> {
    indexed(read).map(|(_, answer)| answer)
}

/// Returns the outcome of creating a unique index, from the state of the index.
pub(super) fn built(
    index: String,
    receipt: WriteReceipt<CommandResult>,
    state: Result<QueryAnswer, DocumentError>,
) -> Result<WriteReceipt<CommandResult>, DocumentError> {
    match state {
        Ok(QueryAnswer::Built(IndexState::Failed { holders: documents, values })) => {
            let why = StoreError::Duplicates { index, documents, values };
            Err(DocumentError::Refused { at: receipt.index, step: 0, why })
        }
        Ok(QueryAnswer::Built(IndexState::Refused(why))) => {
            Err(DocumentError::Refused { at: receipt.index, step: 0, why: StoreError::IndexRefused(why) })
        }
        Ok(_) => Ok(receipt),
        // The index or its collection was dropped meanwhile.
        Err(refused @ DocumentError::Refused { .. }) => Err(refused),
        Err(_) => {
            let why = format!("the unique index '{index}' {STILL_BUILDING}: create it again to wait for the result");
            Err(DocumentError::Unknown(why))
        }
    }
}

/// Converts the failure of a step that comes before a write's own entry. The write is certainly not done.
pub(super) fn not_proposed(step: &str, error: DocumentError) -> DocumentError {
    match error {
        DocumentError::Refused { .. } | DocumentError::Overloaded(_) => error,
        DocumentError::NotDone(why) | DocumentError::Done(why) | DocumentError::Unknown(why) => {
            DocumentError::NotDone(format!("{step}: {why}"))
        }
    }
}
