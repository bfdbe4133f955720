//! Limits the work of one query or one write.

use super::error::StoreError;
use crate::protocol::replicated_log::{Allowance, QueryJob};
use bytes::Bytes;
use std::sync::Arc;

/// Maximum bytes of documents read per query: 1 GiB, the default memory budget of a store.
pub const QUERY_BYTES_MAX: u64 = 1 << 30;
/// Bytes of documents that one write may read and change: 64 MiB. All replicas do this
/// work while they apply the log, and do nothing else meanwhile.
pub(super) const WRITE_BYTES_MAX: u64 = 64 << 20;
/// Bytes that a query may read on the thread of the log. Longer queries run on the worker pool.
pub(super) const IN_PLACE_BYTES: u64 = 1 << 20;
/// Factor by which copying or skipping text is faster than parsing it, at least.
pub(super) const COPY_SPEED: u64 = 4;
/// Bytes of documents that are added to an index with one entry of the log.
pub(super) const BUILD_BYTES: u64 = 4 << 20;
/// Bytes that a query may read in its [trial](Allowance::is_trial). That is enough for a full page.
const TRIAL_BYTES: u64 = 4 << 20;
/// Minimum work that each step counts against `TRIAL_BYTES`, because a small document costs more than its size
/// suggests.
const STEP_BYTES_MIN: u64 = 1 << 10;
/// Number of steps that testing one document counts: one for its text, and one for its arrays.
const STEPS_PER_DOCUMENT: u64 = 2;

/// Counts the document bytes read by a query or a write.
///
/// The limit counts bytes and not time, so that all replicas refuse the same writes.
#[derive(Debug)]
pub(super) struct Work {
    done: u64,
    max: u64,
    /// Tells a job on the worker pool when to give up. `None` on the log's thread, so applying a write is never
    /// interrupted.
    allowance: Option<Allowance>,
    /// The work that counts against [`TRIAL_BYTES`].
    spent: u64,
    is_interrupted: bool,
}

impl Work {
    pub(super) fn new(max: u64) -> Self {
        Work { done: 0, max, allowance: None, spent: 0, is_interrupted: false }
    }

    /// Runs `run` as a part of a job on the worker pool. If the job is cancelled or exceeds its trial, `Work::add`
    /// fails inside `run`; the result of `run` is then discarded, and this function returns `None`.
    pub(super) fn within<T>(allowance: &Allowance, run: impl FnOnce(&mut Work) -> T) -> Option<T> {
        let mut work = Work { allowance: Some(allowance.clone()), ..Work::new(QUERY_BYTES_MAX) };
        let result = run(&mut work);
        (!work.is_interrupted).then_some(result)
    }

    /// Returns the job that computes `answer` [within](Work::within) its allowance.
    pub(super) fn job(answer: impl Fn(&mut Work) -> Bytes + Send + Sync + 'static) -> QueryJob {
        Arc::new(move |allowance: &Allowance| Work::within(allowance, &answer))
    }

    /// Adds bytes that are about to be read.
    ///
    /// # Errors
    /// [`StoreError::Work`] if this is more than the limit, or than the allowance.
    pub(super) fn add(&mut self, bytes: u64) -> Result<(), StoreError> {
        self.done = self.done.saturating_add(bytes);
        if self.done > self.max { Err(StoreError::Work { max: self.max }) } else { self.proceed(bytes) }
    }

    /// Like [`Work::add`], for work that counts only against the allowance.
    pub(super) fn proceed(&mut self, bytes: u64) -> Result<(), StoreError> {
        let Some(allowance) = &self.allowance else { return Ok(()) };
        self.spent = self.spent.saturating_add(bytes.max(STEP_BYTES_MIN));
        self.is_interrupted |= allowance.is_cancelled() || allowance.is_trial() && self.spent > TRIAL_BYTES;
        if self.is_interrupted { Err(StoreError::Work { max: self.max }) } else { Ok(()) }
    }

    /// Ends a trial, the short first run of a query on the worker pool, at once if testing this many documents would
    /// exceed its limit. That keeps a burst of scans from delaying short queries.
    pub(super) fn foresee(&mut self, documents: u64) -> Result<(), StoreError> {
        let bytes = documents.saturating_mul(STEP_BYTES_MIN * STEPS_PER_DOCUMENT);
        if bytes > TRIAL_BYTES { self.proceed(bytes) } else { Ok(()) }
    }

    /// Adds work that must not fail. Only the next [`Work::add`] checks the limit.
    pub(super) fn record(&mut self, bytes: u64) {
        self.done = self.done.saturating_add(bytes);
    }

    /// Returns the bytes that were added so far.
    pub(super) fn done(&self) -> u64 {
        self.done
    }
}
