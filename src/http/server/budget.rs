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
