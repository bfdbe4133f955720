//! The store's commands, and their results.

use super::document::{Document, id_fault};
use super::error::StoreError;
use super::query::{Filter, PATTERNS_MAX, Patch, Path, Projection, Sort};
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
    /// Advances the store's clock, deletes expired documents and continues to build indexes. The leader proposes it.
    Pass {
        /// The time that the store's clock showed, in milliseconds.
        clock: u64,
        /// How much time has passed since then, in milliseconds. The clock advances only if it still shows `clock`, so
        /// that two leaders never count the same time.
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
/// two batches. No document is changed twice. A document that matches during the whole write is changed exactly once,
/// unless the limit is reached first.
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

/// Derives the idempotency key of the next batch from that of the previous batch. So a `WriteMany` that is retried from
/// its start uses the same keys again, and no batch is applied twice.
pub(crate) fn next_batch_key(key: u128) -> u128 {
    // Adding 1 would collide with callers that number their keys.
    key.wrapping_add(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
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
    /// The short outcome that the log stores under an idempotency key if it has no room for the full one. The command
    /// took effect and returned the documents with these ids, but a retry cannot get them again. An empty list means
    /// that the results of a batch were not kept.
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

/// Returns whether a replica accepts this character in the name of a collection or an index.
///
/// The node that gets a request checks a name with `char::is_alphanumeric`, which grows with the compiler's version of Unicode.
/// Replicas must decide alike with any compiler, and must accept each name that a node has accepted. So this function refuses only
/// the characters of Unicode 17.0 that are no letter or digit. An unassigned code point may be a letter for a later compiler.
fn may_be_letter(character: char) -> bool {
    !is_in(REFUSED, character)
}

/// Returns whether `character` is in a set of half-open ranges. `edges` lists the start and the end of each range, as
/// code points in ascending order.
fn is_in(edges: &[u32], character: char) -> bool {
    edges.partition_point(|edge| *edge <= u32::from(character)) % 2 == 1
}

/// The characters of Unicode 17.0 that have neither the property Alphabetic nor one of the categories Nd, Nl and No.
const REFUSED: &[u32] = &[
    0x0, 0x30, 0x3a, 0x41, 0x5b, 0x61, 0x7b, 0xaa, 0xab, 0xb2, 0xb4, 0xb5, 0xb6, 0xb9, 0xbb, 0xbc, 0xbf, 0xc0, 0xd7,
    0xd8, 0xf7, 0xf8, 0x2c2, 0x2c6, 0x2d2, 0x2e0, 0x2e5, 0x2ec, 0x2ed, 0x2ee, 0x2ef, 0x345, 0x346, 0x363, 0x375, 0x376,
    0x37e, 0x37f, 0x384, 0x386, 0x387, 0x388, 0x3f6, 0x3f7, 0x482, 0x48a, 0x55a, 0x560, 0x589, 0x58b, 0x58d, 0x590,
    0x591, 0x5b0, 0x5be, 0x5bf, 0x5c0, 0x5c1, 0x5c3, 0x5c4, 0x5c6, 0x5c7, 0x5f3, 0x5f5, 0x600, 0x610, 0x61b, 0x620,
    0x658, 0x659, 0x66a, 0x66e, 0x6d4, 0x6d5, 0x6dd, 0x6e1, 0x6e9, 0x6ed, 0x6fd, 0x6ff, 0x700, 0x70e, 0x70f, 0x710,
    0x740, 0x74b, 0x7eb, 0x7f4, 0x7f6, 0x7fa, 0x7fd, 0x800, 0x818, 0x81a, 0x82d, 0x82e, 0x830, 0x83f, 0x859, 0x85c,
    0x85e, 0x85f, 0x888, 0x889, 0x890, 0x892, 0x898, 0x8a0, 0x8ca, 0x8d4, 0x8e0, 0x8e3, 0x8ea, 0x8f0, 0x93c, 0x93d,
    0x94d, 0x94e, 0x951, 0x955, 0x964, 0x966, 0x970, 0x971, 0x9bc, 0x9bd, 0x9cd, 0x9ce, 0x9f2, 0x9f4, 0x9fa, 0x9fc,
    0x9fd, 0x9ff, 0xa3c, 0xa3d, 0xa4d, 0xa4e, 0xa76, 0xa77, 0xabc, 0xabd, 0xacd, 0xace, 0xaf0, 0xaf2, 0xafd, 0xb00,
    0xb3c, 0xb3d, 0xb4d, 0xb4e, 0xb55, 0xb56, 0xb70, 0xb71, 0xbcd, 0xbce, 0xbf3, 0xbfb, 0xc3c, 0xc3d, 0xc4d, 0xc4e,
    0xc77, 0xc78, 0xc7f, 0xc80, 0xc84, 0xc85, 0xcbc, 0xcbd, 0xccd, 0xcce, 0xd3b, 0xd3d, 0xd4d, 0xd4e, 0xd4f, 0xd50,
    0xd79, 0xd7a, 0xdca, 0xdcb, 0xdf4, 0xdf5, 0xe3f, 0xe40, 0xe47, 0xe4d, 0xe4e, 0xe50, 0xe5a, 0xe5c, 0xeba, 0xebb,
    0xec8, 0xecd, 0xece, 0xecf, 0xf01, 0xf20, 0xf34, 0xf40, 0xf84, 0xf88, 0xfbe, 0xfcd, 0xfce, 0xfdb, 0x1037, 0x1038,
    0x1039, 0x103b, 0x104a, 0x1050, 0x109e, 0x10a0, 0x10fb, 0x10fc, 0x135d, 0x1369, 0x1390, 0x139a, 0x1400, 0x1401,
    0x166d, 0x166f, 0x1680, 0x1681, 0x169b, 0x169d, 0x16eb, 0x16ee, 0x1714, 0x1716, 0x1734, 0x1737, 0x17b4, 0x17b6,
    0x17c9, 0x17d7, 0x17d8, 0x17dc, 0x17dd, 0x17de, 0x1800, 0x1810, 0x1939, 0x193c, 0x1940, 0x1941, 0x1944, 0x1946,
    0x19de, 0x1a00, 0x1a1e, 0x1a20, 0x1a60, 0x1a61, 0x1a75, 0x1a7d, 0x1a7f, 0x1a80, 0x1aa0, 0x1aa7, 0x1aa8, 0x1aae,
    0x1ab0, 0x1abf, 0x1ac1, 0x1acc, 0x1acf, 0x1ade, 0x1ae0, 0x1aec, 0x1b34, 0x1b35, 0x1b44, 0x1b45, 0x1b4e, 0x1b50,
    0x1b5a, 0x1b80, 0x1baa, 0x1bac, 0x1be6, 0x1be7, 0x1bf2, 0x1bf4, 0x1bfc, 0x1c00, 0x1c37, 0x1c38, 0x1c3b, 0x1c40,
    0x1c7e, 0x1c80, 0x1cc0, 0x1cc8, 0x1cd0, 0x1ce9, 0x1ced, 0x1cee, 0x1cf4, 0x1cf5, 0x1cf7, 0x1cfa, 0x1dc0, 0x1dd3,
    0x1df5, 0x1e00, 0x1fbd, 0x1fbe, 0x1fbf, 0x1fc2, 0x1fcd, 0x1fd0, 0x1fdd, 0x1fe0, 0x1fed, 0x1ff0, 0x1ffd, 0x1fff,
    0x2000, 0x2065, 0x2066, 0x2070, 0x207a, 0x207f, 0x208a, 0x208f, 0x20a0, 0x20c2, 0x20d0, 0x20f1, 0x2100, 0x2102,
    0x2103, 0x2107, 0x2108, 0x210a, 0x2114, 0x2115, 0x2116, 0x2119, 0x211e, 0x2124, 0x2125, 0x2126, 0x2127, 0x2128,
    0x2129, 0x212a, 0x212e, 0x212f, 0x213a, 0x213c, 0x2140, 0x2145, 0x214a, 0x214e, 0x214f, 0x2150, 0x218a, 0x218c,
    0x2190, 0x242a, 0x2440, 0x244b, 0x249c, 0x24b6, 0x2500, 0x2776, 0x2794, 0x2b74, 0x2b76, 0x2c00, 0x2ce5, 0x2ceb,
    0x2cef, 0x2cf2, 0x2cf9, 0x2cfd, 0x2cfe, 0x2d00, 0x2d70, 0x2d71, 0x2d7f, 0x2d80, 0x2e00, 0x2e2f, 0x2e30, 0x2e5e,
    0x2e80, 0x2e9a, 0x2e9b, 0x2ef4, 0x2f00, 0x2fd6, 0x2ff0, 0x3005, 0x3008, 0x3021, 0x302a, 0x3031, 0x3036, 0x3038,
    0x303d, 0x3040, 0x3099, 0x309d, 0x30a0, 0x30a1, 0x30fb, 0x30fc, 0x3190, 0x3192, 0x3196, 0x31a0, 0x31c0, 0x31e6,
    0x31ef, 0x31f0, 0x3200, 0x321f, 0x322a, 0x3248, 0x3250, 0x3251, 0x3260, 0x3280, 0x328a, 0x32b1, 0x32c0, 0x3400,
    0x4dc0, 0x4e00, 0xa490, 0xa4c7, 0xa4fe, 0xa500, 0xa60d, 0xa610, 0xa66f, 0xa674, 0xa67c, 0xa67f, 0xa6f0, 0xa6f8,
    0xa700, 0xa717, 0xa720, 0xa722, 0xa789, 0xa78b, 0xa806, 0xa807, 0xa828, 0xa82d, 0xa836, 0xa83a, 0xa874, 0xa878,
    0xa8c4, 0xa8c5, 0xa8ce, 0xa8d0, 0xa8e0, 0xa8f2, 0xa8f8, 0xa8fb, 0xa8fc, 0xa8fd, 0xa92b, 0xa930, 0xa953, 0xa954,
    0xa95f, 0xa960, 0xa9b3, 0xa9b4, 0xa9c0, 0xa9ce, 0xa9de, 0xa9e0, 0xaa5c, 0xaa60, 0xaa77, 0xaa7a, 0xaabf, 0xaac0,
    0xaac1, 0xaac2, 0xaade, 0xaae0, 0xaaf0, 0xaaf2, 0xaaf6, 0xaaf7, 0xab5b, 0xab5c, 0xab6a, 0xab6c, 0xabeb, 0xabee,
    0xd800, 0xf900, 0xfb29, 0xfb2a, 0xfbb2, 0xfbd3, 0xfd3e, 0xfd50, 0xfd90, 0xfd92, 0xfdc8, 0xfdd0, 0xfdfc, 0xfe1a,
    0xfe20, 0xfe53, 0xfe54, 0xfe67, 0xfe68, 0xfe6c, 0xfeff, 0xff00, 0xff01, 0xff10, 0xff1a, 0xff21, 0xff3b, 0xff41,
    0xff5b, 0xff66, 0xffe0, 0xffe7, 0xffe8, 0xffef, 0xfff9, 0xfffe, 0x10100, 0x10103, 0x10137, 0x10140, 0x10179,
    0x1018a, 0x1018c, 0x1018f, 0x10190, 0x1019d, 0x101a0, 0x101a1, 0x101d0, 0x101fe, 0x102e0, 0x102e1, 0x1039f,
    0x103a0, 0x103d0, 0x103d1, 0x1056f, 0x10570, 0x10857, 0x10858, 0x10877, 0x10879, 0x1091f, 0x10920, 0x1093f,
    0x10940, 0x10a38, 0x10a3b, 0x10a3f, 0x10a40, 0x10a50, 0x10a59, 0x10a7f, 0x10a80, 0x10ac8, 0x10ac9, 0x10ae5,
    0x10ae7, 0x10af0, 0x10af7, 0x10b39, 0x10b40, 0x10b99, 0x10b9d, 0x10d6a, 0x10d6f, 0x10d8e, 0x10d90, 0x10ead,
    0x10eae, 0x10ed0, 0x10ed9, 0x10efd, 0x10f00, 0x10f46, 0x10f51, 0x10f55, 0x10f5a, 0x10f82, 0x10f8a, 0x11046,
    0x1104e, 0x11070, 0x11071, 0x1107f, 0x11080, 0x110b9, 0x110c2, 0x110cd, 0x110ce, 0x11133, 0x11135, 0x11140,
    0x11144, 0x11173, 0x11176, 0x111c0, 0x111c1, 0x111c5, 0x111ce, 0x111db, 0x111dc, 0x111dd, 0x111e0, 0x11235,
    0x11237, 0x11238, 0x1123e, 0x112a9, 0x112aa, 0x112e9, 0x112eb, 0x1133b, 0x1133d, 0x1134d, 0x1134e, 0x11366,
    0x1136d, 0x11370, 0x11375, 0x113ce, 0x113d1, 0x113d2, 0x113d3, 0x113d4, 0x113d6, 0x113d7, 0x113d9, 0x113e1,
    0x113e3, 0x11442, 0x11443, 0x11446, 0x11447, 0x1144b, 0x11450, 0x1145a, 0x1145c, 0x1145d, 0x1145f, 0x114c2,
    0x114c4, 0x114c6, 0x114c7, 0x115bf, 0x115d8, 0x1163f, 0x11640, 0x11641, 0x11644, 0x11660, 0x1166d, 0x116b6,
    0x116b8, 0x116b9, 0x116ba, 0x1172b, 0x1172c, 0x1173c, 0x11740, 0x11839, 0x1183c, 0x1193d, 0x1193f, 0x11943,
    0x11947, 0x119e0, 0x119e1, 0x119e2, 0x119e3, 0x11a33, 0x11a35, 0x11a3f, 0x11a48, 0x11a98, 0x11a9d, 0x11a9e,
    0x11aa3, 0x11b00, 0x11b0a, 0x11be1, 0x11be2, 0x11c3f, 0x11c40, 0x11c41, 0x11c46, 0x11c70, 0x11c72, 0x11d42,
    0x11d43, 0x11d44, 0x11d46, 0x11d97, 0x11d98, 0x11ef7, 0x11ef9, 0x11f41, 0x11f50, 0x11f5a, 0x11f5b, 0x11fd5,
    0x11ff2, 0x11fff, 0x12000, 0x12470, 0x12475, 0x12ff1, 0x12ff3, 0x13430, 0x13441, 0x13447, 0x13456, 0x1612f,
    0x16130, 0x16a6e, 0x16a70, 0x16af0, 0x16af6, 0x16b30, 0x16b40, 0x16b44, 0x16b46, 0x16d6d, 0x16d70, 0x16e97,
    0x16e9b, 0x16fe2, 0x16fe3, 0x16fe4, 0x16fe5, 0x1bc9c, 0x1bc9e, 0x1bc9f, 0x1bca4, 0x1cc00, 0x1ccf0, 0x1ccfa,
    0x1ccfd, 0x1cd00, 0x1ceb4, 0x1ceba, 0x1ced1, 0x1cee0, 0x1cef1, 0x1cf00, 0x1cf2e, 0x1cf30, 0x1cf47, 0x1cf50,
    0x1cfc4, 0x1d000, 0x1d0f6, 0x1d100, 0x1d127, 0x1d129, 0x1d1eb, 0x1d200, 0x1d246, 0x1d300, 0x1d357, 0x1d6c1,
    0x1d6c2, 0x1d6db, 0x1d6dc, 0x1d6fb, 0x1d6fc, 0x1d715, 0x1d716, 0x1d735, 0x1d736, 0x1d74f, 0x1d750, 0x1d76f,
    0x1d770, 0x1d789, 0x1d78a, 0x1d7a9, 0x1d7aa, 0x1d7c3, 0x1d7c4, 0x1d800, 0x1da8c, 0x1da9b, 0x1daa0, 0x1daa1,
    0x1dab0, 0x1e130, 0x1e137, 0x1e14f, 0x1e150, 0x1e2ae, 0x1e2af, 0x1e2ec, 0x1e2f0, 0x1e2ff, 0x1e300, 0x1e4ec,
    0x1e4f0, 0x1e5ee, 0x1e5f0, 0x1e5ff, 0x1e600, 0x1e8d0, 0x1e8d7, 0x1e944, 0x1e947, 0x1e948, 0x1e94b, 0x1e95e,
    0x1e960, 0x1ecac, 0x1ecad, 0x1ecb0, 0x1ecb1, 0x1ed2e, 0x1ed2f, 0x1eef0, 0x1eef2, 0x1f000, 0x1f02c, 0x1f030,
    0x1f094, 0x1f0a0, 0x1f0af, 0x1f0b1, 0x1f0c0, 0x1f0c1, 0x1f0d0, 0x1f0d1, 0x1f0f6, 0x1f10d, 0x1f130, 0x1f14a,
    0x1f150, 0x1f16a, 0x1f170, 0x1f18a, 0x1f1ae, 0x1f1e6, 0x1f203, 0x1f210, 0x1f23c, 0x1f240, 0x1f249, 0x1f250,
    0x1f252, 0x1f260, 0x1f266, 0x1f300, 0x1f6d9, 0x1f6dc, 0x1f6ed, 0x1f6f0, 0x1f6fd, 0x1f700, 0x1f7da, 0x1f7e0,
    0x1f7ec, 0x1f7f0, 0x1f7f1, 0x1f800, 0x1f80c, 0x1f810, 0x1f848, 0x1f850, 0x1f85a, 0x1f860, 0x1f888, 0x1f890,
    0x1f8ae, 0x1f8b0, 0x1f8bc, 0x1f8c0, 0x1f8c2, 0x1f8d0, 0x1f8d9, 0x1f900, 0x1fa58, 0x1fa60, 0x1fa6e, 0x1fa70,
    0x1fa7d, 0x1fa80, 0x1fa8b, 0x1fa8e, 0x1fac7, 0x1fac8, 0x1fac9, 0x1facd, 0x1fadd, 0x1fadf, 0x1faeb, 0x1faef,
    0x1faf9, 0x1fb00, 0x1fb93, 0x1fb94, 0x1fbf0, 0x1fbfa, 0x1fbfb, 0xe0001, 0xe0002, 0xe0020, 0xe0080, 0xe0100,
    0xe01f0, 0xf0000, 0xffffe, 0x100000, 0x10fffe,
];

#[cfg(test)]
crate::base::codec::pinned::pinned!(documents_outcome: CommandOutcome);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_takes_each_letter_that_this_compiler_knows() {
        let refused: Vec<char> = ('\0'..=char::MAX).filter(|character| !may_be_letter(*character)).collect();
        assert_eq!(refused.iter().find(|character| character.is_alphanumeric()), None);
        assert!(REFUSED.is_sorted());
        assert_eq!(refused.len(), 148_228);
    }
}
