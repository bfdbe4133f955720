//! The store's commands as they are stored in the log, and their results.

use super::document::{Document, id_fault};
use super::error::StoreError;
use super::query::{Filter, Patch};
use serde::{Deserialize, Serialize};

/// Maximum number of writes in a batch.
pub const STEPS_MAX: usize = 10_000;
/// Longest name of a collection or an index, in bytes.
pub const NAME_BYTES_MAX: usize = 64;
/// Maximum number of collections.
pub const COLLECTIONS_MAX: usize = 1_000;
/// Maximum number of indexes per collection.
pub const INDEXES_MAX: usize = 32;
/// Maximum number of fields per index.
pub const INDEX_FIELDS_MAX: usize = 8;

/// A log entry. Each command is applied atomically at one index.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub enum StoreCommand {
    /// Applies writes in order. Each write sees the effects of the earlier writes.
    Write(Vec<BatchWrite>),
    /// Creates a collection. Also succeeds if the collection exists with the same options.
    CreateCollection(String, CollectionOptions),
    /// Drops a collection with its documents and indexes. Also succeeds if the collection does not exist.
    DropCollection(String),
    /// Creates an index. Also succeeds if an equal index exists; an index whose build failed is
    /// built again. The index is built while the following entries are applied.
    CreateIndex(String, IndexSpec),
    /// Drops an index. Also succeeds if the index does not exist.
    DropIndex(String, String),
    /// Deletes expired documents and continues to build indexes.
    Pass {
        /// The time that the store's clock showed, in milliseconds.
        clock: u64,
        /// How much time has passed since then, in milliseconds. It counts only if the
        /// clock still shows `clock`.
        passed: u64,
    },
    /// [`StoreCommand::Write`] as it is stored in the log if some of the writes have a filter:
    /// with the documents that matched, for each of these writes in their order.
    WriteMatched(Vec<BatchWrite>, Vec<Matched>),
}

/// The documents that matched the filter of a write when the proposing node evaluated it.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Matched {
    /// The index of the state in which the filter was evaluated.
    pub at: u64,
    /// The ids, or why the write is refused.
    pub ids: Result<Vec<String>, StoreError>,
}

/// A write of a batch.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct BatchWrite {
    /// Name of the collection to write to.
    pub collection: String,
    /// The operation to apply.
    pub write: Write,
}

/// A write operation on documents.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub enum Write {
    /// Inserts a new document. If the id is missing, the node that receives the write generates an id.
    Insert(Document),
    /// Replaces the document with the same id. If a revision is given, the stored document must have this revision.
    Replace(Document, Option<u64>),
    /// Replaces the document with the same id, or inserts a new document.
    Upsert(Document),
    /// Changes the document with this id.
    Patch {
        /// Id of the document.
        id: String,
        /// The changes to apply.
        patch: Patch,
        /// If set, the document must have this revision.
        revision: Option<u64>,
        /// If the document is missing, patches a new document that has only the id.
        upsert: bool,
    },
    /// Changes all documents that match the filter at the index of the write.
    PatchWhere(Filter, Patch),
    /// Deletes the document with this id. If a revision is given, the document must exist with this revision.
    /// Otherwise, deleting a missing document succeeds.
    Delete(String, Option<u64>),
    /// Deletes all documents that match the filter at the index of the write.
    DeleteWhere(Filter),
}

/// Settings of a collection.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct CollectionOptions {
    /// Deletes documents that were not written for this time, in milliseconds. A write
    /// that changes nothing counts, too. A document never expires early; it expires about
    /// two seconds late, and later while the group has no leader.
    #[serde(default)]
    pub expire_after_ms: Option<u64>,
}

/// An index over one or several fields.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct IndexSpec {
    /// Name of the index, unique in the collection.
    pub name: String,
    /// Paths of the indexed fields, most significant first.
    pub fields: Vec<String>,
    /// Whether all documents must have different values. A missing field counts as a value
    /// too, unless the index is sparse.
    #[serde(default)]
    pub unique: bool,
    /// Whether the index skips documents that lack the first field.
    #[serde(default)]
    pub sparse: bool,
}

impl IndexSpec {
    /// Describes an index over `fields`. The name is derived from the fields: `age`, `city_age`.
    pub fn over<S: Into<String>>(fields: impl IntoIterator<Item = S>) -> Self {
        let fields: Vec<String> = fields.into_iter().map(Into::into).collect();
        IndexSpec { name: fields.join("_"), fields, unique: false, sparse: false }
    }

    /// Sets the name of the index.
    #[must_use]
    pub fn named(self, name: impl Into<String>) -> Self {
        IndexSpec { name: name.into(), ..self }
    }

    /// Requires all documents to have different values in the indexed fields.
    #[must_use]
    pub fn unique(self) -> Self {
        IndexSpec { unique: true, ..self }
    }

    /// Skips documents that lack the first field.
    #[must_use]
    pub fn sparse(self) -> Self {
        IndexSpec { sparse: true, ..self }
    }
}

/// The outcome of applying a command.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum CommandOutcome {
    /// The command took effect.
    Done(CommandResult),
    /// The command was rejected and changed nothing.
    Refused {
        /// Position of the rejected write in the batch, counted from 0.
        step: usize,
        /// The reason for the rejection.
        why: StoreError,
    },
}

/// The result of a successful command.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum CommandResult {
    /// One result for each write of the batch.
    Written(Vec<Written>),
    /// Whether the command changed the store; `false` if the store was already in the requested state.
    Changed(bool),
}

/// The result of one write.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct Written {
    /// The document's id, if the write targets a single document.
    pub id: Option<String>,
    /// The document's current revision: the log index of its last change. The value is 0 for a write by filter
    /// and for a deleted document.
    pub revision: u64,
    /// Number of existing documents that the write selected.
    pub matched: u64,
    /// Number of inserted documents.
    pub inserted: u64,
    /// Number of modified documents. A write that changes nothing keeps the revision.
    pub changed: u64,
    /// Number of deleted documents.
    pub deleted: u64,
}

impl StoreCommand {
    /// Runs the checks that are independent of the store's contents.
    ///
    /// # Errors
    /// Returns the position of the invalid write, and the reason.
    pub fn check(&self) -> Result<(), (usize, StoreError)> {
        let first = |result: Result<(), StoreError>| result.map_err(|why| (0, why));
        match self {
            StoreCommand::Write(steps) | StoreCommand::WriteMatched(steps, _) if steps.len() > STEPS_MAX => {
                let (what, asked, max) = ("writes in a batch".into(), steps.len() as u64, STEPS_MAX as u64);
                Err((STEPS_MAX, StoreError::TooMany { what, asked, max }))
            }
            StoreCommand::Write(steps) | StoreCommand::WriteMatched(steps, _) => {
                steps.iter().enumerate().try_for_each(|(at, step)| step.check().map_err(|why| (at, why)))
            }
            StoreCommand::CreateCollection(name, _) => first(check_name(name)),
            StoreCommand::CreateIndex(collection, spec) => {
                first(check_name(collection).and_then(|()| check_name(&spec.name)).and_then(|()| spec.check()))
            }
            StoreCommand::DropCollection(_) | StoreCommand::DropIndex(..) | StoreCommand::Pass { .. } => Ok(()),
        }
    }
}

impl BatchWrite {
    fn check(&self) -> Result<(), StoreError> {
        match &self.write {
            Write::Patch { id, .. } | Write::Delete(id, _) => match id_fault(id) {
                Some(why) => Err(StoreError::Document(format!("the id {why}"))),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

impl IndexSpec {
    fn check(&self) -> Result<(), StoreError> {
        let (asked, max) = (self.fields.len() as u64, INDEX_FIELDS_MAX as u64);
        if asked > max {
            return Err(StoreError::TooMany { what: "fields of an index".into(), asked, max });
        }
        if self.fields.is_empty() {
            return Err(StoreError::Query("an index needs at least one field".into()));
        }
        self.paths().map(|_| ())
    }

    pub(super) fn paths(&self) -> Result<Vec<super::query::Path>, StoreError> {
        self.fields.iter().map(|field| field.parse().map_err(StoreError::from)).collect()
    }
}

/// Validates the name of a collection or an index. A name has at most [`NAME_BYTES_MAX`] bytes: letters, digits,
/// and, after the first character, `_-.`.
///
/// # Errors
/// Returns [`StoreError::Name`] if the name is invalid.
pub fn check_name(name: &str) -> Result<(), StoreError> {
    let why = if name.is_empty() {
        "it is empty"
    } else if name.len() > NAME_BYTES_MAX {
        "it is longer than 64 bytes"
    } else if name.starts_with(['-', '.', '_']) {
        "it begins with one of '_-.'"
    } else if !name.chars().all(|c| c.is_alphanumeric() || "_-.".contains(c)) {
        "it has other characters than letters, digits and '_-.'"
    } else {
        return Ok(());
    };
    Err(StoreError::Name { name: name.chars().take(80).collect(), why: why.into() })
}
