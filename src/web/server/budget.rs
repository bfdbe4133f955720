//! Limits the total memory of large bodies. The number of connections limits the memory of small bodies.

use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A number of bytes that requests share. A request for more than the total gets the whole budget.
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    total: u32,
}

impl Budget {
    pub(crate) fn new(total: u32) -> Self {
        Budget { free: Arc::new(Semaphore::new(total as usize)), total }
    }

    /// Waits until `bytes` are free. Callers are served in their order.
    pub(crate) async fn reserve(&self, bytes: usize) -> Reservation {
        // The semaphore is never closed, so there is always a permit.
        Reservation { bytes, permit: self.free.clone().acquire_many_owned(self.share(bytes)).await.ok() }
    }

    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let permit = self.free.clone().try_acquire_many_owned(self.share(bytes)).ok()?;
        Some(Reservation { bytes, permit: Some(permit) })
    }

    fn share(&self, bytes: usize) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.total)
    }
}

/// The memory budget for what a server sends. Large and ordinary bodies have separate budgets, so that slow readers of
/// large documents cannot use up the memory for ordinary pages.
pub(crate) struct SendBudget {
    ordinary: Budget,
    large: Budget,
}

impl SendBudget {
    /// A body up to this size needs no reservation, because the number of connections limits the sum.
    const SMALL_BYTES_MAX: usize = 16 << 10;
    pub(crate) const ORDINARY_BYTES_MAX: usize = 2 << 20;
    pub(crate) const ORDINARY_TOTAL: u32 = 128 << 20;

    pub(crate) fn new(large_total: u32) -> Self {
        SendBudget { ordinary: Budget::new(Self::ORDINARY_TOTAL), large: Budget::new(large_total) }
    }

    pub(crate) fn counts(bytes: usize) -> bool {
        bytes > Self::SMALL_BYTES_MAX
    }

    fn part_for(&self, bytes: usize) -> &Budget {
        if bytes > Self::ORDINARY_BYTES_MAX { &self.large } else { &self.ordinary }
    }

    /// See [`Budget::reserve`].
    pub(crate) async fn reserve(&self, bytes: usize) -> Reservation {
        if Self::counts(bytes) { self.part_for(bytes).reserve(bytes).await } else { Reservation::default() }
    }

    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        if Self::counts(bytes) { self.part_for(bytes).try_reserve(bytes) } else { Some(Reservation::default()) }
    }
}

/// A part of a budget, which is given back when dropped. The default is empty.
#[derive(Default)]
pub(crate) struct Reservation {
    bytes: usize,
    permit: Option<OwnedSemaphorePermit>,
}

impl Reservation {
    pub(crate) fn covers(&self, bytes: usize) -> bool {
        bytes <= self.bytes
    }

    /// Keeps the size of `content` reserved for as long as the result lives, also in a connection's write buffer.
    pub(crate) fn attach(self, content: Bytes) -> Bytes {
        let Some(mut permit) = self.permit else { return content };
        Bytes::from_owner(ReservedBytes { _permit: permit.split(content.len()).unwrap_or(permit), content })
    }
}

struct ReservedBytes {
    content: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}
