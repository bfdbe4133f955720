//! The replicated map with its leases and locks, for the user's threads and tasks.

use super::handle::NodeHandle;
use super::running::Running;
use crate::base::error::CallError;
use crate::base::id::NodeId;
use crate::protocol::replicated_log::{self as log, Consistency, FencingToken, IdempotencyKey, ReplicaStatus};
use crate::protocol::replicated_map::{
    AcquireLease, AwaitLeaseEnd, Commit, CommitFenced, CommitLeased, Get, HeldLease, KeyPage, KeyValue, List,
    MapChanges, ReadResult, ReleaseLease, Transaction, TxnOutcome, Watch,
};
use bytes::Bytes;
use std::fmt;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// How long a caller waits for the status of the log. The replica reads it from memory.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of changes in one answer.
const CHANGES_MAX: u32 = 1000;

/// A call needs a timeout, so an unlimited wait is a loop of calls with this timeout.
const LONG_WAIT: Duration = Duration::from_secs(24 * 3600);

/// Pause before such a call is repeated.
const PAUSE: Duration = Duration::from_millis(100);

/// The replicated map of a node: see [`Running::map`] and [`NodeHandle::map`].
///
/// Each blocking function has an `_async` form, whose future works on any executor, in tasks of the node and in the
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
    node: NodeHandle,
    fence: Option<FencingToken>,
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
    /// Nothing was read. More than 1000 keys are refused.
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

/// The asynchronous forms.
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

/// Leases and locks. `ttl` is the time without a renewal after which a lease ends: 1 s to 24 h.
impl MapHandle {
    /// Takes a lease. Keys that [`Lease::commit`] writes end with it.
    ///
    /// # Errors
    /// The caller has no lease. `Refused` names the cause: a wrong `ttl`, or too many leases.
    pub fn lease(&self, ttl: Duration, timeout: Duration) -> Result<Lease, CallError> {
        self.acquire(AcquireLease::new(ttl), timeout)?.ok_or(CallError::NotReady)
    }

    /// As [`MapHandle::lease`], without blocking.
    ///
    /// # Errors
    /// As [`MapHandle::lease`].
    pub fn lease_async(
        &self,
        ttl: Duration,
        timeout: Duration,
    ) -> impl Future<Output = Result<Lease, CallError>> + Send + use<> {
        let lease = self.acquire_async(AcquireLease::new(ttl), timeout);
        async move { lease.await?.ok_or(CallError::NotReady) }
    }

    /// Waits for the lock `name`, which has 1 to 512 bytes and is no key of the map. Waiters are served in the order
    /// of their arrival in the log. The lock is not reentrant: a second call of the holder waits too.
    ///
    /// A waiter whose node is cut off for `ttl` loses its place, and queues again.
    ///
    /// # Errors
    /// `Refused` if the lock did not become free within `timeout`. Otherwise as [`MapHandle::lease`].
    pub fn lock(&self, name: impl Into<Bytes>, ttl: Duration, timeout: Duration) -> Result<Lease, CallError> {
        self.acquire(AcquireLease::lock(name, ttl), timeout)?.ok_or_else(|| still_taken(timeout))
    }

    /// As [`MapHandle::lock`], without blocking. Dropping the future leaves the queue of the lock.
    ///
    /// # Errors
    /// As [`MapHandle::lock`].
    pub fn lock_async<N: Into<Bytes>>(
        &self,
        name: N,
        ttl: Duration,
        timeout: Duration,
    ) -> impl Future<Output = Result<Lease, CallError>> + Send + use<N> {
        let lease = self.acquire_async(AcquireLease::lock(name, ttl), timeout);
        async move { lease.await?.ok_or_else(|| still_taken(timeout)) }
    }

    /// Takes the lock `name`, or returns `None` if it has a holder. `timeout` limits the wait for the log.
    ///
    /// # Errors
    /// As [`MapHandle::lease`].
    pub fn try_lock(
        &self,
        name: impl Into<Bytes>,
        ttl: Duration,
        timeout: Duration,
    ) -> Result<Option<Lease>, CallError> {
        self.acquire(AcquireLease::try_lock(name, ttl), timeout)
    }

    /// As [`MapHandle::try_lock`], without blocking.
    ///
    /// # Errors
    /// As [`MapHandle::lease`].
    pub fn try_lock_async<N: Into<Bytes>>(
        &self,
        name: N,
        ttl: Duration,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<Lease>, CallError>> + Send + use<N> {
        self.acquire_async(AcquireLease::try_lock(name, ttl), timeout)
    }

    /// Runs a job on exactly one of the nodes that call this with the same `name`.
    ///
    /// Waits for the lock `name`, and then calls `step` again and again while the lock is valid. `step` gets the lock as
    /// its *term*: [`Lease::token`] fences its writes, and [`Lease::wait_lost`] pauses between steps. After a loss, the
    /// node waits for a new term. When `step` returns `Break`, the lock passes on, and the value is returned.
    ///
    /// # Errors
    /// The node stops, or the lock is refused as in [`MapHandle::lease`]. A missing majority only delays the job.
    pub fn while_leader<T>(
        &self,
        name: impl Into<Bytes>,
        ttl: Duration,
        mut step: impl FnMut(&Lease) -> ControlFlow<T>,
    ) -> Result<T, CallError> {
        let name = name.into();
        loop {
            let deadline = self.node.now() + LONG_WAIT;
            let term = self.acquire(AcquireLease::lock(name.clone(), ttl), LONG_WAIT);
            let Some(term) = unless_final(term, self.node.now() >= deadline)? else {
                std::thread::sleep(PAUSE);
                continue;
            };
            while term.is_valid() {
                if let ControlFlow::Break(value) = step(&term) {
                    return Ok(value);
                }
            }
        }
    }

    /// As [`MapHandle::while_leader`], without blocking. When the term is lost, the running step is dropped.
    ///
    /// # Errors
    /// As [`MapHandle::while_leader`].
    pub fn while_leader_async<N, S, F, T>(
        &self,
        name: N,
        ttl: Duration,
        mut step: S,
    ) -> impl Future<Output = Result<T, CallError>> + use<N, S, F, T>
    where
        N: Into<Bytes>,
        S: FnMut(Lease) -> F,
        F: Future<Output = ControlFlow<T>>,
    {
        let (map, name) = (self.clone(), name.into());
        async move {
            loop {
                let deadline = map.node.now() + LONG_WAIT;
                let term = map.acquire_async(AcquireLease::lock(name.clone(), ttl), LONG_WAIT).await;
                let Some(term) = unless_final(term, map.node.now() >= deadline)? else {
                    map.node.sleep(PAUSE).await;
                    continue;
                };
                let mut lost = pin!(term.lost());
                while term.is_valid() {
                    let mut running = pin!(step(term.clone()));
                    let first = poll_fn(|cx| match lost.as_mut().poll(cx) {
                        Poll::Ready(()) => Poll::Ready(None),
                        Poll::Pending => running.as_mut().poll(cx).map(Some),
                    });
                    match first.await {
                        Some(ControlFlow::Break(value)) => return Ok(value),
                        Some(ControlFlow::Continue(())) => map.node.share_thread().await,
                        None => break,
                    }
                }
            }
        }
    }

    /// Returns the handle of the lease that `call` asks for. The handle is created before the call is sent: if the
    /// caller gives up, dropping the handle withdraws the request. So a lease that is granted late does not stay
    /// without an owner.
    fn expected(&self, call: &AcquireLease) -> Lease {
        Lease { node: self.node.clone(), guard: Arc::new(ReleaseOnDrop(call.lease())) }
    }

    fn acquire(&self, call: AcquireLease, timeout: Duration) -> Result<Option<Lease>, CallError> {
        let lease = self.expected(&call);
        Ok(self.node.call(call, timeout)?.map(|_| lease))
    }

    fn acquire_async(
        &self,
        call: AcquireLease,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<Lease>, CallError>> + Send + use<> {
        let lease = self.expected(&call);
        let answer = self.node.call_async(call, timeout);
        async move { Ok(answer.await?.map(|_| lease)) }
    }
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

/// A lease, or a lock: the node renews it in the background, and it ends if the node cannot.
///
/// [`MapHandle::lease`] and [`MapHandle::lock`] return it. [The guide](crate::guide::map) states the guarantees.
///
/// Clones are the same lease. When the last clone is dropped, the node releases the lease within 50 ms and one write.
///
/// The node renews the lease after each quarter of its time to live. `Running::stop` ends it at once if a connected
/// majority remains. Otherwise, as after a crash, it ends when another node has seen no renewal for its time to live.
/// Its keys are deleted in one entry of the log.
///
/// Renewals fail while the log has no leader. An election begins after 0.5 to 1.5 s of silence, and may need several
/// rounds.
#[derive(Clone)]
#[must_use = "dropping a lease releases it"]
pub struct Lease {
    node: NodeHandle,
    guard: Arc<ReleaseOnDrop>,
}

impl Lease {
    /// Returns the token for fenced writes, such as those of [`MapHandle::fenced`].
    ///
    /// The log checks the token at the index of the write. A token can be sent to other nodes. A repeated write with an
    /// idempotency key returns its first outcome, also after the lease has ended.
    pub fn token(&self) -> FencingToken {
        self.guard.0.token()
    }

    /// Returns whether the lease is surely held at this moment. `false` is final.
    ///
    /// The process can be paused right after the answer. Only a write with [`Lease::token`] is safe against that.
    ///
    /// The answer turns `false` before the lease expires for others: the holder counts from before it sent its renewal,
    /// and other nodes count from after they applied it. The clock also counts the time in suspend. If a virtual
    /// machine's clock stands still during a pause, the answer can be wrong until the node hears from the log again.
    pub fn is_valid(&self) -> bool {
        self.guard.0.is_valid(self.node.now())
    }

    /// Completes when the lease is no longer valid.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let (node, lease) = (self.node.clone(), self.guard.0.clone());
        async move {
            while lease.is_valid(node.now()) {
                if node.call_async(AwaitLeaseEnd::new(&lease), LONG_WAIT).await != Ok(true) {
                    node.sleep(PAUSE).await;
                }
            }
        }
    }

    /// Blocks until the lease is no longer valid, at most for `timeout`. Returns whether it is lost.
    ///
    /// # Errors
    /// `Refused` in callbacks, tasks and the simulator, which cannot block: use [`Lease::lost`] there.
    pub fn wait_lost(&self, timeout: Duration) -> Result<bool, CallError> {
        match self.node.call(AwaitLeaseEnd::new(&self.guard.0), timeout) {
            Err(refused @ CallError::Refused(_)) => Err(refused),
            _ => Ok(!self.is_valid()),
        }
    }

    /// Commits a transaction whose keys end with this lease. Watches see that end as a deletion. A later write to a key
    /// replaces its lease, so a key that [`MapHandle::commit`] writes again stays.
    ///
    /// # Errors
    /// `Refused`, among other causes, if the lease has ended. Otherwise as [`MapHandle::commit`].
    pub fn commit(&self, transaction: Transaction, timeout: Duration) -> Result<TxnOutcome, CallError> {
        self.node.call(CommitLeased::new(transaction, &self.guard.0), timeout)
    }

    /// As [`Lease::commit`], without blocking.
    ///
    /// # Errors
    /// As [`Lease::commit`].
    pub fn commit_async(
        &self,
        transaction: Transaction,
        timeout: Duration,
    ) -> impl Future<Output = Result<TxnOutcome, CallError>> + Send + use<> {
        self.node.call_async(CommitLeased::new(transaction, &self.guard.0), timeout)
    }

    /// Ends the lease for all clones, and waits until its keys are deleted and its lock is free.
    ///
    /// # Errors
    /// The end was not confirmed. The lease is invalid anyway, and ends at the latest with its time to live.
    pub fn release(self, timeout: Duration) -> Result<(), CallError> {
        self.node.call(ReleaseLease::new(&self.guard.0), timeout)
    }

    /// As [`Lease::release`], without blocking. The lease is invalid even before the first poll.
    ///
    /// # Errors
    /// As [`Lease::release`].
    pub fn release_async(self, timeout: Duration) -> impl Future<Output = Result<(), CallError>> + Send + use<> {
        self.node.call_async(ReleaseLease::new(&self.guard.0), timeout)
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease").field("token", &self.token()).field("is_valid", &self.is_valid()).finish()
    }
}

/// Gives a lease up when it is dropped. It makes no call to the component, so that the drop never blocks.
struct ReleaseOnDrop(HeldLease);

impl Drop for ReleaseOnDrop {
    fn drop(&mut self) {
        self.0.give_up();
    }
}

fn still_taken(timeout: Duration) -> CallError {
    CallError::Refused(format!(
        "the lock was held, by this node or another, for {timeout:?}: wait longer, or try again later"
    ))
}

/// Turns an error after which the wait for the lock should go on into `None`. A refusal is final, unless the call has
/// run into its deadline (`is_overdue`): it is then refused only because no majority has answered.
fn unless_final(term: Result<Option<Lease>, CallError>, is_overdue: bool) -> Result<Option<Lease>, CallError> {
    match term {
        Err(CallError::Refused(_)) if is_overdue => Ok(None),
        Err(CallError::Refused(_) | CallError::Stopping) | Ok(_) => term,
        Err(_) => Ok(None),
    }
}
