//! The store's queries and their answers.

use super::command::{CollectionOptions, IndexSpec};
use super::document::Document;
use super::error::{DocumentError, StoreError};
use super::query::{Filter, Grouping, Projection, Sort};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Default number of documents per page.
pub const LIMIT_DEFAULT: u32 = 100;
/// Maximum number of documents that a query may skip.
pub const SKIP_MAX: u32 = 10_000;
/// Maximum number of documents or changes in one answer. A page also ends at about 1 MiB.
pub const ANSWER_MAX: usize = 1000;
pub(super) const ANSWER_BYTES: usize = 1 << 20;
/// Documents that a query or an atomic write by filter examines at most, unless a query
/// asks for more. A query may also read at most 1 GiB of documents; `$contains`, `$regex` and comparisons with arrays or
/// objects read each document again.
pub const EXAMINED_DEFAULT: u64 = 100_000;

/// A query, answered from the state at one log index.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub enum StoreQuery {
    /// Reads documents by id, in the given order.
    Get {
        /// Name of the collection.
        collection: String,
        /// The ids to read; at most 1,000.
        ids: Vec<String>,
        /// The fields to return.
        projection: Projection,
    },
    /// Returns a page of matching documents.
    Find(String, Find),
    /// Counts the matching documents.
    Count(String, Find),
    /// Runs a [`StoreQuery::Find`], and returns its query plan and statistics instead of the documents.
    Explain(String, Find),
    /// All collections and their indexes.
    Collections,
    /// Waits for changes after a log index.
    Watch(WatchQuery),
    /// Checks whether maintenance is pending.
    Chores,
    /// The documents that match each filter of a write, with its collection.
    Match(Vec<(String, Selector)>),
    /// The state of an index, by its collection and name. The answer waits until the
    /// index is no longer being built.
    Built(String, String),
    /// As [`StoreQuery::Watch`], but answered at once, also if nothing has changed.
    Changes(WatchQuery),
    /// Returns the different values at a path in the matching documents, in ascending order.
    Distinct(String, Find, String),
    /// Groups the matching documents.
    Group(String, Find, Grouping),
    /// As [`StoreQuery::Find`], but the node keeps the state of the first page until the last page, for exports. It
    /// drops the state earlier only if too many states are held, if several of them together exceed the memory budget,
    /// or if no export has requested a page for an hour.
    FindHeld(String, Find),
    /// Frees the states that [`StoreQuery::FindHeld`] keeps.
    ReleaseHeld,
    /// Only checks a filter against a collection. The query is refused if a path lacks the escape for a field name such
    /// as `PM2.5`, or if a date has another form than the stored ones. Otherwise, the answer is the count 0.
    CheckNames(String, Filter),
}

/// The documents that a write by filter needs.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub enum Selector {
    /// All matching documents.
    All(Filter),
    /// The first matching document in this order.
    First(Filter, Sort),
    /// The next matching documents after an id, up to a number.
    Batch(Filter, String, u64),
}

/// The documents that matched a [`Selector`] on the proposing node.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct Matched {
    /// The index of the state in which the filter was evaluated.
    pub at: u64,
    /// The ids in the selector's order, or why the write is refused.
    pub ids: Result<Vec<String>, StoreError>,
    /// The id after which the search stopped; `None` if no further document matched. An empty id means that the node
    /// has left the whole search to the replicas.
    pub stopped_after: Option<String>,
}

/// A query with a filter, a sort order and a page size.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
#[serde(default)]
pub struct Find {
    /// Selects the documents.
    pub filter: Filter,
    /// The order of the results; the id is the last tie-break.
    pub sort: Sort,
    /// The fields to return.
    pub projection: Projection,
    /// Maximum number of documents per page, capped at 1,000. The store refuses 0.
    pub limit: u32,
    /// Number of documents to leave out before the first page; at most 10,000.
    pub skip: u32,
    /// Cursor of the previous page. The query resumes in the state of the first page.
    pub cursor: Option<String>,
    /// Rejects the query unless an index (or the id) narrows the search.
    pub require_index: bool,
    /// Rejects the query once it has examined more documents than this;
    /// 100,000 if not given.
    pub max_examined: Option<u64>,
}

impl Default for Find {
    fn default() -> Self {
        Find {
            filter: Filter::default(),
            sort: Sort::default(),
            projection: Projection::default(),
            limit: LIMIT_DEFAULT,
            skip: 0,
            cursor: None,
            require_index: false,
            max_examined: None,
        }
    }
}

impl From<Filter> for Find {
    fn from(filter: Filter) -> Self {
        Find::matching(filter)
    }
}

impl Find {
    /// All documents of a collection, ordered by id.
    ///
    /// ```
    /// use nodewright::documents::Find;
    ///
    /// let pages_of_ten = Find::all().limit(10);
    /// assert_eq!(pages_of_ten.limit, 10);
    /// ```
    pub fn all() -> Self {
        Find::default()
    }

    /// Selects the documents that match `filter`.
    pub fn matching(filter: Filter) -> Self {
        Find { filter, ..Find::default() }
    }

    /// Sets the sort order.
    #[must_use]
    pub fn sorted(self, sort: Sort) -> Self {
        Find { sort, ..self }
    }

    /// Selects the fields to return.
    #[must_use]
    pub fn projected(self, projection: Projection) -> Self {
        Find { projection, ..self }
    }

    /// Sets the maximum number of documents per page.
    ///
    /// `find` returns one page. `iter` reads all pages: use `.take(n)` to stop after `n` documents.
    #[must_use]
    pub fn limit(self, limit: u32) -> Self {
        Find { limit, ..self }
    }

    /// Leaves out the first documents, at most 10,000. The query still examines these documents; a cursor does not.
    #[must_use]
    pub fn skip(self, skip: u32) -> Self {
        Find { skip, ..self }
    }

    /// Resumes after the page that returned `cursor`.
    #[must_use]
    pub fn resume_at(self, cursor: impl Into<String>) -> Self {
        Find { cursor: Some(cursor.into()), ..self }
    }

    /// Makes the query fail unless an index (or the id) narrows the search.
    #[must_use]
    pub fn require_index(self) -> Self {
        Find { require_index: true, ..self }
    }

    /// Sets the maximum number of documents that the query may examine.
    #[must_use]
    pub fn max_examined(self, documents: u64) -> Self {
        Find { max_examined: Some(documents), ..self }
    }
}

/// A query for the changes after a log index.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub struct WatchQuery {
    /// The collection to watch; `None` for all collections.
    pub collection: Option<String>,
    /// Only changes after this log index are returned.
    pub after: u64,
    /// Approximate maximum number of changes. The changes of one log index are always returned together.
    pub limit: u32,
}

/// The store's answer to a query.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
pub enum QueryAnswer {
    /// Answers [`StoreQuery::Get`]; `None` for each missing document.
    Documents(Vec<Option<FoundDocument>>),
    /// Answers [`StoreQuery::Find`].
    Page(DocumentPage),
    /// Answers [`StoreQuery::Count`].
    Count(u64),
    /// Answers [`StoreQuery::Explain`].
    Plan(QueryPlan),
    /// Answers [`StoreQuery::Collections`].
    Collections(StoreStats),
    /// Answers [`StoreQuery::Watch`] and [`StoreQuery::Changes`].
    Watched(DocumentChanges),
    /// Answers [`StoreQuery::Chores`].
    Chores(MaintenanceNeeded),
    /// The query was rejected.
    Refused(StoreError),
    /// Answers [`StoreQuery::Match`].
    Matched(Vec<Matched>),
    /// Answers [`StoreQuery::Built`].
    Built(IndexState),
    /// Answers [`StoreQuery::Distinct`] and [`StoreQuery::Group`] with the text of a JSON array.
    Rows(String),
}

/// A document that a query returned.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct FoundDocument {
    /// Id of the document.
    pub id: String,
    /// Log index of the document's last change.
    pub revision: u64,
    /// The document, after the projection was applied.
    pub document: Document,
}

impl FoundDocument {
    /// Deserializes the document into `T`.
    ///
    /// # Errors
    /// The document does not fit the type.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, DocumentError> {
        super::json::read(self.document.as_bytes()).map_err(|error| {
            let id = &self.id;
            DocumentError::NotDone(format!("document '{id}' is not a valid {}: {error}", std::any::type_name::<T>()))
        })
    }
}

/// One page of query results.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct DocumentPage {
    /// The documents, in the requested order.
    pub documents: Vec<FoundDocument>,
    /// The index of the state that all pages show.
    pub at: u64,
    /// Number of documents examined for this page.
    pub examined: u64,
    /// Cursor for the next page; `None` on the last page.
    pub cursor: Option<String>,
}

/// The access path of a query, and how many documents the query examines.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct QueryPlan {
    /// The access path.
    pub access: Access,
    /// Whether the results need a separate sort. If so, every page examines all matching documents, unless
    /// the index serves the first fields of the sort.
    pub sorts: bool,
    /// Number of examined documents.
    pub examined: u64,
    /// Number of examined documents that matched.
    pub matched: u64,
    /// Number of documents in the collection.
    pub documents: u64,
    /// Names of rejected indexes, each with the reason.
    pub passed_over: Vec<(String, String)>,
}

/// The access path of a query.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum Access {
    /// Looks up this number of ids.
    Ids(u64),
    /// Reads a range of ids in order.
    IdRange,
    /// Reads ranges of an index.
    Index {
        /// Name of the index.
        name: String,
        /// Number of index fields that narrow the search.
        fields: u64,
        /// Number of key ranges.
        ranges: u64,
    },
    /// Reads all documents.
    Scan,
}

/// Statistics of the store.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct StoreStats {
    /// The collections, sorted by name.
    pub collections: Vec<CollectionStats>,
    /// Bytes in use, as counted against the budget.
    pub bytes: u64,
    /// The memory budget in bytes.
    pub budget: u64,
    /// Time on the store's clock, in milliseconds.
    pub clock_ms: u64,
    /// All changes after this index are available to watches.
    pub watch_from: u64,
    /// States that cursors are pinned to, on the node that answers.
    pub pins: u64,
}

/// Statistics of a collection.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct CollectionStats {
    /// Name of the collection.
    pub name: String,
    /// The options given at creation.
    pub options: CollectionOptions,
    /// Log index at which the collection was created.
    pub created: u64,
    /// Log index of the last change.
    pub changed: u64,
    /// Number of documents.
    pub documents: u64,
    /// Size of the documents and indexes in bytes, as counted against the budget.
    pub bytes: u64,
    /// Statistics of each index.
    pub indexes: Vec<IndexStats>,
}

/// Statistics of an index.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct IndexStats {
    /// Definition of the index.
    pub spec: IndexSpec,
    /// Number of entries: one for each indexed document, or for each element of its array.
    pub entries: u64,
    /// The build state.
    pub state: IndexState,
}

/// The build state of an index.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum IndexState {
    /// The index is complete and serves queries.
    Ready,
    /// The build is running and has added this number of entries.
    Building(u64),
    /// Two documents have the same values, so the unique index was not created. It has no
    /// effect, and is listed until it is dropped or created again.
    ///
    /// One exception has [`IndexStats::entries`] above 0: an index of the release 4a6ecef, for which the values
    /// differed. That index serves queries, refuses new duplicates, and is ready when the last duplicate is gone.
    Failed {
        /// Ids of the two documents.
        holders: (String, String),
        /// The values, as JSON.
        values: String,
    },
    /// The build has exceeded a limit, for this reason. The index has no effect, as after [`IndexState::Failed`].
    Refused(String),
}

/// A document was written or deleted.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct DocumentChange {
    /// The index of the command.
    pub index: u64,
    /// Name of the changed collection.
    pub collection: String,
    /// The kind of change, with its data.
    pub what: ChangeKind,
}

/// The kind of a change.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ChangeKind {
    /// The document was inserted or modified.
    Put(String, Document),
    /// The document was deleted.
    Deleted(String),
    /// The collection was dropped with all its documents.
    Dropped,
}

/// The answer to a watch.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum DocumentChanges {
    /// All changes up to a log index. The next watch resumes from that index.
    Changes {
        /// In the log's order.
        changes: Vec<DocumentChange>,
        /// All changes up to and including this index have been reported.
        through: u64,
    },
    /// The requested changes are no longer stored, or this store has never had the requested index: read the state
    /// again, and watch from its index.
    Gone {
        /// An index from which a watch can resume: the replica's last applied index.
        oldest: u64,
    },
}

/// The pending maintenance of the store.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MaintenanceNeeded {
    /// Indexes are being built.
    pub building: bool,
    /// There are documents that will expire.
    pub expiring: bool,
    /// The log index of the last deletion, if the change history still has copies of documents from before it.
    pub deletion: Option<u64>,
    /// The time that the store's clock shows, in milliseconds.
    pub clock_ms: u64,
}
