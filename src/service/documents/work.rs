//! Limits the work of one query or one write.

use super::error::StoreError;

/// Maximum bytes of documents read per query: 1 GiB, the default memory budget of a store.
pub const QUERY_BYTES_MAX: u64 = 1 << 30;
/// Bytes of documents that one write may read and change: 64 MiB. All replicas do this
/// work while they apply the log, and do nothing else meanwhile.
pub(super) const WRITE_BYTES_MAX: u64 = 64 << 20;
/// Bytes that a query may read on the thread of the log. Longer queries run on the worker pool.
pub(super) const IN_PLACE_BYTES: u64 = 1 << 20;
/// Copying or skipping text is at least this many times faster than parsing.
pub(super) const COPY_SPEED: u64 = 4;
/// Bytes of documents that are added to an index with one entry of the log.
pub(super) const BUILD_BYTES: u64 = 4 << 20;

/// Counts the document bytes read by a query or a write.
///
/// The limit counts bytes and not time, so that all replicas refuse the same writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    done: u64,
    max: u64,
}

impl Work {
    pub(super) fn new(max: u64) -> Self {
        Work { done: 0, max }
    }

    /// Adds bytes that are about to be read.
    ///
    /// # Errors
    /// [`StoreError::Work`] if this is more than the limit.
    pub(super) fn add(&mut self, bytes: u64) -> Result<(), StoreError> {
        self.done = self.done.saturating_add(bytes);
        if self.done > self.max { Err(StoreError::Work { max: self.max }) } else { Ok(()) }
    }

    /// Adds work that must not fail. Only the next [`Work::add`] checks the limit.
    pub(super) fn record(&mut self, bytes: u64) {
        self.done = self.done.saturating_add(bytes);
    }

    /// Returns the bytes that were added so far.
    pub(super) fn done(self) -> u64 {
        self.done
    }
}
