//! The store's commands, and their results.

use super::document::{Document, id_fault};
use super::error::StoreError;
use super::filtered_write::{FindAndUpdate, WriteMany};
use super::name_letters::may_be_letter;
use super::query::{Filter, PATTERNS_MAX, Patch, Path};
use serde::ser::SerializeStruct;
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

/// A request to change the store. Each command is applied atomically at one index.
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
    /// Like [`Write::PatchWhere`], but inserts a document if no document matches. See [`FindAndUpdate::upsert`].
    UpsertWhere(Filter, Patch),
    /// Changes or deletes the first matching document. [`Written::document`] has the document.
    First(Box<FindAndUpdate>),
    /// Writes the next batch of many documents. [`Written::next`] says where to continue.
    Many(WriteMany),
}

impl Write {
    pub(super) fn filter(&self) -> Option<&Filter> {
        match self {
            Write::PatchWhere(filter, _) | Write::UpsertWhere(filter, _) | Write::DeleteWhere(filter) => Some(filter),
            Write::First(write) => Some(&write.filter),
            Write::Many(write) => Some(&write.filter),
            _ => None,
        }
    }

    pub(super) fn patch(&self) -> Option<&Patch> {
        match self {
            Write::Patch { patch, .. } | Write::PatchWhere(_, patch) | Write::UpsertWhere(_, patch) => Some(patch),
            Write::First(write) => write.patch.as_ref(),
            Write::Many(write) => write.patch.as_ref(),
            _ => None,
        }
    }

    fn patterns(&self) -> u64 {
        self.filter().map_or(0, |it| it.cost().patterns) + self.patch().map_or(0, |it| it.cost().patterns)
    }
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

/// An index over one or several fields. The index serves sorts by these fields, in any mix of directions.
///
/// An array field gets one entry for each element. Several array fields get one entry for each combination. A document
/// may have 100,000 entries in an index.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct IndexSpec {
    /// Name of the index, unique in the collection.
    pub name: String,
    /// Paths of the indexed fields, most significant first. A `-` before a path has no effect.
    pub fields: Vec<String>,
    /// Whether all documents must have different values. Two arrays must have no common element.
    /// A missing field counts as null, unless the index is sparse.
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
        let name = fields.iter().map(|field| unsigned(field)).collect::<Vec<_>>().join("_");
        IndexSpec { name, fields, unique: false, sparse: false }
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
    /// The command took effect and returned the documents with these ids. The log had no room to remember the documents
    /// for a repeated request. Without ids, it had no room for the results of a batch.
    DocumentsForgotten(Vec<String>),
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
#[derive(Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct Written {
    /// The document's id, if the write targets a single document.
    pub id: Option<String>,
    /// The document's current revision: the log index of its last change. The value is 0 for a write of many documents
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
    /// The document that [`Write::First`] returns.
    pub document: Option<Document>,
    /// For [`Write::Many`]: the id after which further documents may match. `None` after the last batch.
    pub next: Option<String>,
}

impl Written {
    /// Adds the counters of another write.
    pub(crate) fn add(&mut self, other: &Written) {
        self.matched += other.matched;
        self.inserted += other.inserted;
        self.changed += other.changed;
        self.deleted += other.deleted;
    }
}

/// JSON leaves out an empty `document` and `next`. Binary formats need all fields.
impl Serialize for Written {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_binary = !serializer.is_human_readable();
        let mut fields = serializer.serialize_struct("Written", 8)?;
        fields.serialize_field("id", &self.id)?;
        fields.serialize_field("revision", &self.revision)?;
        fields.serialize_field("matched", &self.matched)?;
        fields.serialize_field("inserted", &self.inserted)?;
        fields.serialize_field("changed", &self.changed)?;
        fields.serialize_field("deleted", &self.deleted)?;
        if is_binary || self.document.is_some() {
            fields.serialize_field("document", &self.document)?;
        }
        if is_binary || self.next.is_some() {
            fields.serialize_field("next", &self.next)?;
        }
        fields.end()
    }
}

impl StoreCommand {
    /// Returns whether a path has the escape `\$`, which needs cluster level 3.
    pub(super) fn has_dollar_name(&self) -> bool {
        match self {
            StoreCommand::Write(steps) => steps.iter().any(|BatchWrite { write, .. }| {
                write.filter().is_some_and(|it| it.cost().has_dollar_name)
                    || write.patch().is_some_and(|it| it.cost().has_dollar_name)
                    || matches!(write, Write::First(it) if it.sort.paths().chain(it.projection.paths()).any(Path::has_dollar_name))
            }),
            StoreCommand::CreateIndex(_, spec) => spec.paths().is_ok_and(|it| it.iter().any(Path::has_dollar_name)),
            _ => false,
        }
    }

    /// Returns whether a filter or a patch exceeds the limits of cluster level 1.
    pub(super) fn has_large_condition(&self) -> bool {
        let StoreCommand::Write(steps) = self else { return false };
        steps.iter().any(|BatchWrite { write, .. }| {
            write.filter().is_some_and(|it| it.cost().is_large) || write.patch().is_some_and(|it| it.cost().is_large)
        })
    }

    /// Runs the checks that are independent of the store's contents.
    ///
    /// # Errors
    /// Returns the position of the invalid write, and the reason.
    pub fn check(&self) -> Result<(), (usize, StoreError)> {
        self.check_with(check_name)
    }

    /// As [`Self::check`], for a command from the log. The result is the same with each compiler.
    pub(super) fn check_logged(&self) -> Result<(), (usize, StoreError)> {
        self.check_with(check_logged_name)
    }

    fn check_with(&self, check_name: fn(&str) -> Result<(), StoreError>) -> Result<(), (usize, StoreError)> {
        let first = |result: Result<(), StoreError>| result.map_err(|why| (0, why));
        match self {
            StoreCommand::Write(steps) if steps.len() > STEPS_MAX => {
                let (what, asked, max) = ("writes in a batch".into(), steps.len() as u64, STEPS_MAX as u64);
                Err((STEPS_MAX, StoreError::TooMany { what, asked, max }))
            }
            StoreCommand::Write(steps) => {
                let (asked, max) = (steps.iter().map(|step| step.write.patterns()).sum(), PATTERNS_MAX);
                if asked > max {
                    return first(Err(StoreError::TooMany { what: "patterns in a write".into(), asked, max }));
                }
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
            Write::Many(write) if write.limit == 0 => {
                Err(StoreError::Query("a write's limit must be at least 1".into()))
            }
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

    /// Converts an index of the first release, in which a leading sign belonged to the name of a field.
    pub(crate) fn of_first_release(mut self) -> Self {
        self.fields.iter_mut().filter(|field| field.starts_with(['-', '+'])).for_each(|field| field.insert(0, '+'));
        self
    }

    pub(super) fn paths(&self) -> Result<Vec<Path>, StoreError> {
        self.fields.iter().map(|field| unsigned(field).parse().map_err(StoreError::from)).collect()
    }
}

fn unsigned(field: &str) -> &str {
    field.strip_prefix(['-', '+']).unwrap_or(field)
}

/// Validates the name of a collection or an index. A name has at most [`NAME_BYTES_MAX`] bytes: letters, digits,
/// and, after the first character, `_-.`.
///
/// # Errors
/// Returns [`StoreError::Name`] if the name is invalid.
pub fn check_name(name: &str) -> Result<(), StoreError> {
    check_name_with(name, char::is_alphanumeric)
}

/// As [`check_name`], for a name from the log.
pub(super) fn check_logged_name(name: &str) -> Result<(), StoreError> {
    check_name_with(name, may_be_letter)
}

fn check_name_with(name: &str, is_letter: fn(char) -> bool) -> Result<(), StoreError> {
    let why = if name.is_empty() {
        "it is empty"
    } else if name.len() > NAME_BYTES_MAX {
        "it is longer than 64 bytes"
    } else if name.starts_with(['-', '.', '_']) {
        "it begins with one of '_-.'"
    } else if !name.chars().all(|c| is_letter(c) || "_-.".contains(c)) {
        "it has other characters than letters, digits and '_-.'"
    } else {
        return Ok(());
    };
    Err(StoreError::Name { name: name.chars().take(80).collect(), why: why.into() })
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(documents_outcome: CommandOutcome);
