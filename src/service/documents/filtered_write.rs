//! The options of writes that select their documents by a filter.

use super::query::{Filter, Patch, Projection, Sort};
use serde::{Deserialize, Serialize};

/// Changes or deletes the first document that matches a filter, and returns the document.
///
/// The search and the change are one atomic step. So two workers never claim the same job:
///
/// ```
/// use nodewright::documents::{FindAndUpdate, Sort};
///
/// let claim = FindAndUpdate::patch(r#"{"state": "new"}"#.parse()?, r#"{"$set": {"state": "taken"}}"#.parse()?)
///     .sorted(Sort::parse(&"-priority".into())?);
/// # Ok::<(), nodewright::documents::QueryError>(())
/// ```
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct FindAndUpdate {
    pub(super) filter: Filter,
    pub(super) sort: Sort,
    /// `None` deletes the document.
    pub(super) patch: Option<Patch>,
    pub(super) upsert: bool,
    pub(super) returns: Returned,
    pub(super) projection: Projection,
}

/// The version of the document that a [`FindAndUpdate`] returns.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(rename_all = "snake_case")]
pub enum Returned {
    /// The document before the change. An inserted document has no such version.
    Before,
    /// The document after the change. A deleted document has no such version.
    #[default]
    After,
    /// Only the id and the revision.
    Nothing,
}

impl FindAndUpdate {
    /// Patches the first matching document, and returns the changed document.
    pub fn patch(filter: Filter, patch: Patch) -> Self {
        FindAndUpdate { patch: Some(patch), returns: Returned::After, ..Self::delete(filter) }
    }

    /// Deletes the first matching document, and returns the deleted document.
    pub fn delete(filter: Filter) -> Self {
        let (sort, projection) = Default::default();
        FindAndUpdate { filter, sort, patch: None, upsert: false, returns: Returned::Before, projection }
    }

    /// Sets the order that decides which document is the first. Default: by id.
    #[must_use]
    pub fn sorted(self, sort: Sort) -> Self {
        FindAndUpdate { sort, ..self }
    }

    /// Sets whether a patch inserts a document if no document matches. The new document has the values that the filter
    /// tests for equality, changed by the patch.
    #[must_use]
    pub fn upsert(self, upsert: bool) -> Self {
        FindAndUpdate { upsert, ..self }
    }

    /// Selects the version to return.
    #[must_use]
    pub fn returning(self, returns: Returned) -> Self {
        FindAndUpdate { returns, ..self }
    }

    /// Selects the fields to return.
    #[must_use]
    pub fn projected(self, projection: Projection) -> Self {
        FindAndUpdate { projection, ..self }
    }
}

/// Changes or deletes any number of matching documents, in batches and in the order of their ids.
///
/// **Guarantee.** Each batch is atomic, and has at most 10,000 documents or about 4 MiB. Other writes may run between
/// two batches. No document is changed twice. Up to the limit, a document that matches all the time is changed once.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct WriteMany {
    pub(super) filter: Filter,
    /// `None` deletes the documents.
    pub(super) patch: Option<Patch>,
    pub(super) after: String,
    pub(super) limit: u64,
}

impl WriteMany {
    /// Patches the matching documents.
    pub fn patch(filter: Filter, patch: Patch) -> Self {
        WriteMany { patch: Some(patch), ..Self::delete(filter) }
    }

    /// Deletes the matching documents.
    pub fn delete(filter: Filter) -> Self {
        WriteMany { filter, patch: None, after: String::new(), limit: u64::MAX }
    }

    /// Stops after this number of matching documents. The store rejects the limit 0.
    #[must_use]
    pub fn limit(self, limit: u64) -> Self {
        WriteMany { limit, ..self }
    }

    /// Continues after this id, which an earlier batch has returned as `next`.
    #[must_use]
    pub fn after(self, id: impl Into<String>) -> Self {
        WriteMany { after: id.into(), ..self }
    }

    /// Returns the work that remains after a batch with this result.
    pub(crate) fn remainder(self, matched: u64, next: Option<String>) -> Option<Self> {
        let limit = self.limit.checked_sub(matched).filter(|left| *left > 0)?;
        Some(WriteMany { after: next?, limit, ..self })
    }
}

/// Returns the idempotency key of the next batch. A write that is repeated from its start then repeats all its keys.
pub(crate) fn next_batch_key(key: u128) -> u128 {
    // Adding 1 would collide with callers that number their keys.
    key.wrapping_add(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
}
