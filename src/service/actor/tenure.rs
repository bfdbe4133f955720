//! This node's right to run the actors of one shard, in one epoch.

use nodewright::NodeHandle;
use nodewright::component::Time;
use nodewright::map::calls::HeldLease;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) struct Tenure {
    lease: HeldLease,
    node: NodeHandle,
    is_over: AtomicBool,
}

impl Tenure {
    pub(super) fn new(lease: HeldLease, node: NodeHandle) -> Arc<Self> {
        Arc::new(Tenure { lease, node, is_over: AtomicBool::new(false) })
    }

    /// Returns the time of the node that holds the lease.
    pub(super) fn now(&self) -> Time {
        self.node.now()
    }

    pub(super) fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_valid(&self, now: Time) -> bool {
        !self.is_over.load(Ordering::Relaxed) && self.lease.is_valid(now)
    }
}
