//! Limits the total memory of large bodies. The number of connections limits the memory of small bodies.

use super::problem::Problem;
use axum::http::StatusCode;
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Responses and events up to this size need no reservation. So pages of small documents never wait for large documents.
pub(super) const UNCOUNTED_BYTES_MAX: usize = 2 << 20;

/// Each purpose has its own budget, so slow readers cannot stop writers.
pub(super) struct Budgets {
    pub(super) requests: Budget,
    /// Counts the JSON text that handlers and filters parse. Parsed values need many times the memory of their text.
    pub(super) parsed: Budget,
    pub(super) responses: Budget,
    pub(super) events: Budget,
}

impl Budgets {
    pub(super) fn new(bytes: u32) -> Self {
        let [requests, parsed, responses, events] = [bytes, bytes / 8, bytes, bytes].map(Budget::new);
        Budgets { requests, parsed, responses, events }
    }
}

/// A number of bytes that requests share. A request for more than the total gets the whole budget.
pub(super) struct Budget {
    free: Arc<Semaphore>,
    total: u32,
}

impl Budget {
    fn new(total: u32) -> Self {
        Budget { free: Arc::new(Semaphore::new(total as usize)), total }
    }

    /// Waits until `bytes` are free. Callers are served in their order.
    pub(super) async fn reserve(&self, bytes: usize) -> Reservation {
        // The semaphore is never closed, so there is always a permit.
        Reservation { bytes, permit: self.free.clone().acquire_many_owned(self.share(bytes)).await.ok() }
    }

    pub(super) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let permit = self.free.clone().try_acquire_many_owned(self.share(bytes)).ok()?;
        Some(Reservation { bytes, permit: Some(permit) })
    }

    fn share(&self, bytes: usize) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.total)
    }
}

/// A part of a budget, which is given back when dropped. The default is empty.
#[derive(Default)]
pub(super) struct Reservation {
    bytes: usize,
    permit: Option<OwnedSemaphorePermit>,
}

impl Reservation {
    pub(super) fn covers(&self, bytes: usize) -> bool {
        bytes <= self.bytes
    }

    /// Keeps the size of `content` reserved for as long as the result lives, also in a connection's write buffer.
    pub(super) fn attach(self, content: Bytes) -> Bytes {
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

/// Returns the error for a request that found no room in a budget.
pub(super) fn busy() -> Problem {
    let why = "too many large bodies are in transit: nothing was done";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", why, "try again, or ask another node")
}
