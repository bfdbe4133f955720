//! The replicated map and its log, for the user's threads.

use super::handle::NodeHandle;
use super::running::Running;
use crate::base::error::CallError;
use crate::base::id::NodeId;
use crate::protocol::replicated_log::{self as log, Consistency, FencingToken, IdempotencyKey, ReplicaStatus};
use crate::protocol::replicated_map::{
    Commit, CommitFenced, Get, KeyPage, KeyValue, List, MapChanges, ReadResult, Transaction, TxnOutcome, Watch,
};
use bytes::Bytes;
use std::time::Duration;

/// How long a caller waits for the status of the log. The replica reads it from memory.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of changes in one answer.
const CHANGES_MAX: u32 = 1000;

/// The replicated map of a node: see [`Running::map`] and [`NodeHandle::map`].
///
/// Each blocking function has a twin `.._async`, whose future works on any executor, in tasks of the node and in the
/// simulator. The futures own their arguments, and do nothing until they are polled.
///
/// ```no_run
/// use nodewright::Node;
/// use nodewright::map::{Condition, Transaction};
/// use std::time::Duration;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::new("alpha", 0, 5).has_replicated_log("data/alpha").start()?;
/// let map = node.map();
/// let take = Transaction::default().when(Condition::Absent("lock".into())).put("lock", "alpha");
/// println!("{:?}", map.commit(take, Duration::from_secs(10))?);
/// println!("{:?}", map.get("lock", Duration::from_secs(10))?);
/// node.stop();
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct MapHandle {
    pub(super) node: NodeHandle,
    fence: Option<FencingToken>,
}

impl NodeHandle {
    /// Returns a handle to the replicated map. If the node has no replicated log, all calls on the handle are refused.
    pub fn map(&self) -> MapHandle {
        MapHandle { node: self.clone(), fence: None }
    }
}

impl Running {
    /// Returns a handle to the replicated map. If the node has no replicated log, all calls on the handle are refused.
    pub fn map(&self) -> MapHandle {
        self.node_handle().map()
    }

    /// Returns this node's view of the replicated log: the leader, the applied index and the members.
    ///
    /// # Errors
    /// The node has no log, or is stopping.
    pub fn log_status(&self) -> Result<ReplicaStatus, CallError> {
        self.call(log::ReadStatus, STATUS_TIMEOUT)
    }

    /// Removes a node from the group of the replicated log. You can call this on any member. If the removed node is
    /// the leader, it transfers the leadership first.
    ///
    /// # Errors
    /// `TimedOut`: the node may still be removed later.
    pub fn log_remove(&self, node: NodeId, timeout: Duration) -> Result<(), CallError> {
        self.call(log::RemoveMember { node }, timeout)
    }

    /// Transfers the leadership of the replicated log to the node `to`.
    ///
    /// # Errors
    /// `TimedOut`: the transfer may still happen later.
    pub fn log_transfer(&self, to: NodeId, timeout: Duration) -> Result<(), CallError> {
        self.call(log::TransferLeadership { to }, timeout)
    }
}

impl MapHandle {
    /// Returns a handle whose transactions are done only while the lease of `token` exists. Afterwards they fail with
    /// [`CallError::Refused`] and change nothing. Reads, leases and locks do not depend on the token.
    #[must_use]
    pub fn fenced(&self, token: &FencingToken) -> Self {
        MapHandle { node: self.node.clone(), fence: Some(token.clone()) }
    }

    fn commit_call(&self, transaction: Transaction, key: Option<IdempotencyKey>) -> CommitFenced {
        Commit { transaction, key }.fenced_if(self.fence.clone())
    }

    /// Commits a transaction. The outcome shows whether the transaction was applied, or why it was rejected.
    ///
    /// # Errors
    /// `Refused`: the transaction had no effect. After any other error, the outcome is unknown. Use
    /// [`MapHandle::commit_with_key`] to make retries safe.
    pub fn commit(&self, transaction: Transaction, timeout: Duration) -> Result<TxnOutcome, CallError> {
        self.node.call(self.commit_call(transaction, None), timeout)
    }

    /// Commits a transaction once, even if the call is repeated with the same key, on any
    /// node. The key is valid for at least 10 minutes; another transaction with the same
    /// key is refused. `timeout` is cut to 5 minutes, so that the key outlasts the call.
    ///
    /// # Errors
    /// As [`MapHandle::commit`].
    pub fn commit_with_key(
        &self,
        key: IdempotencyKey,
        transaction: Transaction,
        timeout: Duration,
    ) -> Result<TxnOutcome, CallError> {
        self.node.call(self.commit_call(transaction, Some(key)), timeout)
    }

    /// Returns the value of a key. The read is linearizable: it sees every write acknowledged before the call.
    ///
    /// # Errors
    /// Nothing was read.
    pub fn get(&self, key: impl Into<Bytes>, timeout: Duration) -> Result<Option<KeyValue>, CallError> {
        let mut got = self.get_all(vec![key.into()], Consistency::Linearizable, timeout)?;
        Ok(got.value.pop().flatten())
    }

    /// Returns the values of several keys, all read at the same log index.
    ///
    /// # Errors
    /// Nothing was read.
    pub fn get_all(
        &self,
        keys: Vec<Bytes>,
        level: Consistency,
        timeout: Duration,
    ) -> Result<ReadResult<Vec<Option<KeyValue>>>, CallError> {
        self.node.call(Get { keys, level }, timeout)
    }

    /// Returns a page of the keys that begin with `prefix`, starting after the key `after`. A page has at most
    /// 1000 keys, and about 1 MiB.
    ///
    /// # Errors
    /// Nothing was read.
    pub fn list(
        &self,
        prefix: impl Into<Bytes>,
        after: Option<Bytes>,
        limit: u32,
        level: Consistency,
        timeout: Duration,
    ) -> Result<ReadResult<KeyPage>, CallError> {
        self.node.call(List { prefix: prefix.into(), after, limit, level }, timeout)
    }

    /// Waits for changes after the index `after` to keys that begin with `prefix`. The answer contains the index from
    /// which the next call can resume.
    ///
    /// An answer has at most 1,000 changes, and about 1 MiB.
    ///
    /// # Errors
    /// `TimedOut`: no change arrived before the timeout.
    pub fn watch(&self, prefix: impl Into<Bytes>, after: u64, timeout: Duration) -> Result<MapChanges, CallError> {
        let watch = Watch { prefix: prefix.into(), after, limit: CHANGES_MAX };
        self.node.call(watch, timeout).map(|got| got.value)
    }
}

/// The asynchronous twins.
impl MapHandle {
    /// As [`MapHandle::commit`], without blocking.
    ///
    /// # Errors
    /// As [`MapHandle::commit`].
    pub fn commit_async(
        &self,
        transaction: Transaction,
        timeout: Duration,
    ) -> impl Future<Output = Result<TxnOutcome, CallError>> + Send + use<> {
        self.node.call_async(self.commit_call(transaction, None), timeout)
    }

    /// As [`MapHandle::commit_with_key`], without blocking.
    ///
    /// # Errors
    /// As [`MapHandle::commit_with_key`].
    pub fn commit_with_key_async(
        &self,
        key: IdempotencyKey,
        transaction: Transaction,
        timeout: Duration,
    ) -> impl Future<Output = Result<TxnOutcome, CallError>> + Send + use<> {
        self.node.call_async(self.commit_call(transaction, Some(key)), timeout)
    }

    /// As [`MapHandle::get`], without blocking.
    ///
    /// # Errors
    /// As [`MapHandle::get`].
    pub fn get_async<K: Into<Bytes>>(
        &self,
        key: K,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<KeyValue>, CallError>> + Send + use<K> {
        let got = self.get_all_async(vec![key.into()], Consistency::Linearizable, timeout);
        async move { Ok(got.await?.value.pop().flatten()) }
    }

    /// As [`MapHandle::get_all`], without blocking.
    ///
    /// # Errors
    /// As [`MapHandle::get_all`].
    pub fn get_all_async(
        &self,
        keys: Vec<Bytes>,
        level: Consistency,
        timeout: Duration,
    ) -> impl Future<Output = Result<ReadResult<Vec<Option<KeyValue>>>, CallError>> + Send + use<> {
        self.node.call_async(Get { keys, level }, timeout)
    }

    /// As [`MapHandle::list`], without blocking.
    ///
    /// # Errors
    /// As [`MapHandle::list`].
    pub fn list_async<K: Into<Bytes>>(
        &self,
        prefix: K,
        after: Option<Bytes>,
        limit: u32,
        level: Consistency,
        timeout: Duration,
    ) -> impl Future<Output = Result<ReadResult<KeyPage>, CallError>> + Send + use<K> {
        self.node.call_async(List { prefix: prefix.into(), after, limit, level }, timeout)
    }

    /// As [`MapHandle::watch`], without blocking.
    ///
    /// # Errors
    /// As [`MapHandle::watch`].
    pub fn watch_async<K: Into<Bytes>>(
        &self,
        prefix: K,
        after: u64,
        timeout: Duration,
    ) -> impl Future<Output = Result<MapChanges, CallError>> + Send + use<K> {
        let got = self.node.call_async(Watch { prefix: prefix.into(), after, limit: CHANGES_MAX }, timeout);
        async move { Ok(got.await?.value) }
    }
}
