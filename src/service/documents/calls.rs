//! The calls that the document store answers on a node.

use super::command::StoreCommand;
use super::store_query::StoreQuery;
use crate::protocol::replicated_log::{Consistency, FencingToken, IdempotencyKey};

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
