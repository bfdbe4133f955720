//! The interface between the HTTP server and a node's document store.

use crate::base::id::NodeId;
use crate::protocol::replicated_log::{Consistency, FencingToken, IdempotencyKey, ReplicaStatus};
use crate::service::documents::{
    CommandResult, DocumentError, QueryAnswer, StoreCommand, StoreQuery, StoreReadResult, WriteReceipt,
};
use serde_json::Value;
use std::pin::Pin;
use std::time::Duration;

/// The result of a store operation. Completes no later than the operation's deadline.
pub type StoreFuture<T> = Pin<Box<dyn Future<Output = Result<T, DocumentError>> + Send>>;

/// Asynchronous access to a node's document store.
pub trait StoreBackend: Send + Sync + 'static {
    /// Executes a command, at most once per idempotency key, and only while its `fence` holds.
    fn commit(
        &self,
        command: StoreCommand,
        key: Option<IdempotencyKey>,
        fence: Option<FencingToken>,
        timeout: Duration,
    ) -> StoreFuture<WriteReceipt<CommandResult>>;

    /// Runs a query. [`StoreQuery::Watch`] returns `None` if no change happens before the timeout.
    fn ask(
        &self,
        question: StoreQuery,
        level: Consistency,
        timeout: Duration,
    ) -> StoreFuture<Option<StoreReadResult<QueryAnswer>>>;

    /// Returns the outcome of the command with this key, or `None` if the key is unknown.
    fn outcome(&self, key: IdempotencyKey, timeout: Duration) -> StoreFuture<Option<WriteReceipt<CommandResult>>>;

    /// This node's view of the group.
    fn status(&self) -> StoreFuture<ReplicaStatus>;

    /// Returns the cluster's time in milliseconds since 1970.
    fn date(&self, timeout: Duration) -> StoreFuture<u64>;

    /// Returns a human-readable description of the node.
    fn about(&self) -> Value;

    /// A node's name, where it is known.
    fn name_of(&self, node: NodeId) -> Option<String>;

    /// Removes a node from the group.
    fn remove(&self, node: NodeId, timeout: Duration) -> StoreFuture<()>;
}
