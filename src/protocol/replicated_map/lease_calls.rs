//! The calls with which a component takes, uses and gives up a lease.

use super::command::{KEY_BYTES_MAX, Transaction};
use crate::base::time::Time;
use crate::protocol::replicated_log::FencingToken;
use bytes::Bytes;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The allowed times to live of a lease.
const TTL: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(24 * 3600);

/// A lease as a component holds it. Programs use [`Lease`](crate::map::Lease).
///
/// The node renews the lease until [`ReleaseLease`], or until all clones are dropped.
#[derive(Clone, Debug)]
pub struct HeldLease(Arc<LeaseState>);

/// The state that the holder shares with the map's component. The holder reads it directly, so its answer cannot become
/// outdated in a queue.
#[derive(Debug)]
struct LeaseState {
    lock: Option<Bytes>,
    ttl: Duration,
    id: AtomicU64,
    valid_until: AtomicU64,
    is_over: AtomicBool,
}

impl HeldLease {
    /// Returns the token for fenced writes. Each holder of a lock has a higher number than the holders before it.
    pub fn token(&self) -> FencingToken {
        FencingToken::new(self.0.lock.clone().unwrap_or_default(), self.id())
    }

    /// Returns whether the lease is surely still held at `now`, the current time of this node. `false` is final.
    pub fn is_valid(&self, now: Time) -> bool {
        if now.0 >= self.0.valid_until.load(Ordering::SeqCst) {
            self.give_up();
        }
        !self.is_over()
    }

    pub(crate) fn give_up(&self) {
        self.0.is_over.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_over(&self) -> bool {
        self.0.is_over.load(Ordering::SeqCst)
    }

    /// Returns whether no other clone exists.
    pub(super) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    pub(super) fn is_same(&self, other: &HeldLease) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub(super) fn id(&self) -> u64 {
        self.0.id.load(Ordering::SeqCst)
    }

    pub(super) fn lock(&self) -> Option<&Bytes> {
        self.0.lock.as_ref()
    }

    pub(super) fn ttl(&self) -> Duration {
        self.0.ttl
    }

    pub(super) fn confirm(&self, id: u64, valid_until: Time) {
        self.0.id.store(id, Ordering::SeqCst);
        self.0.valid_until.store(valid_until.0, Ordering::SeqCst);
    }
}

/// Takes a lease, or a lock. The reply is `None` if the lock did not become free.
///
/// `ttl` is the time without a renewal after which the lease ends: 1 s to 24 h. [The guide](crate::guide::map) states
/// the guarantees.
#[derive(Debug)]
pub struct AcquireLease {
    pub(super) lease: HeldLease,
    pub(super) waits: bool,
}

impl AcquireLease {
    /// Asks for a lease without a lock.
    pub fn new(ttl: Duration) -> Self {
        Self::of(None, ttl, false)
    }

    /// Asks for the lock `name`, and waits for it until the deadline of the call.
    pub fn lock(name: impl Into<Bytes>, ttl: Duration) -> Self {
        Self::of(Some(name.into()), ttl, true)
    }

    /// Asks for the lock `name`, if it is free.
    pub fn try_lock(name: impl Into<Bytes>, ttl: Duration) -> Self {
        Self::of(Some(name.into()), ttl, false)
    }

    fn of(lock: Option<Bytes>, ttl: Duration, waits: bool) -> Self {
        let state = LeaseState { lock, ttl, id: 0.into(), valid_until: 0.into(), is_over: false.into() };
        AcquireLease { lease: HeldLease(Arc::new(state)), waits }
    }

    /// Returns the lease that the reply will contain. Releasing it before the reply cancels the call.
    pub(crate) fn lease(&self) -> HeldLease {
        self.lease.clone()
    }

    /// Returns why the call can never succeed.
    pub(super) fn mistake(&self) -> Option<String> {
        match (self.lease.ttl(), self.lease.lock().map(Bytes::len)) {
            (ttl, _) if !TTL.contains(&ttl) => Some(format!("a lease cannot live for {ttl:?}: choose 1 s to 24 h")),
            (_, Some(bytes)) if !(1..=KEY_BYTES_MAX).contains(&bytes) => {
                Some(format!("the name of the lock has {bytes} bytes: choose a name of 1 to {KEY_BYTES_MAX} bytes"))
            }
            _ => None,
        }
    }
}

/// Ends a lease, deletes its keys and frees its lock. After an error, the lease ends with its time to live.
#[derive(Debug)]
pub struct ReleaseLease(pub(super) HeldLease);

impl ReleaseLease {
    /// Creates the call. The lease is invalid from now on.
    pub fn new(lease: &HeldLease) -> Self {
        lease.give_up();
        ReleaseLease(lease.clone())
    }
}

/// Waits until a lease is no longer valid. The reply is `false` if it is still valid at the deadline, or when 64
/// later calls wait for the same lease.
#[derive(Debug)]
pub struct AwaitLeaseEnd(pub(super) HeldLease);

impl AwaitLeaseEnd {
    /// Creates the call.
    pub fn new(lease: &HeldLease) -> Self {
        AwaitLeaseEnd(lease.clone())
    }
}

/// Applies a transaction whose written keys end with a lease. Refused if the lease has ended.
#[derive(Debug)]
pub struct CommitLeased {
    pub(super) lease: u64,
    pub(super) transaction: Transaction,
}

impl CommitLeased {
    /// Creates the call.
    pub fn new(transaction: Transaction, lease: &HeldLease) -> Self {
        CommitLeased { lease: lease.id(), transaction }
    }
}
