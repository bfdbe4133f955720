//! The handle by which a program uses the document store, with blocking and asynchronous functions.

use crate::node::{NodeHandle, Running};
use crate::protocol::replicated_log::{Consistency, FencingToken, IdempotencyKey};
use crate::service::documents::query::{Filter, Grouping, Patch, Projection};
use crate::service::documents::{
    AsDocument, BatchWrite, CollectionOptions, CommandResult, Document, DocumentChanges, DocumentError, DocumentPage,
    Find, FindAndUpdate, FoundDocument, IndexSpec, QueryAnswer, QueryPlan, ReadCommandOutcome, RunCommand, RunQuery,
    StoreCommand, StoreError, StoreQuery, StoreReadResult, StoreStats, WatchQuery, Write, WriteReceipt, Written, json,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::any::{TypeId, type_name};
use std::time::Duration;

/// Maximum number of changes in one answer.
const CHANGES_MAX: u32 = 1000;
/// Default timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The document store of a node: see [`Running::documents`] and [`NodeHandle::documents`].
///
/// Set the timeout, the read consistency and the idempotency key before a call:
/// `documents.timeout(time).key(42).insert(..)`.
///
/// ```no_run
/// use nodewright::Node;
/// use nodewright::documents::{Documents, Filter, Find};
/// use serde::{Deserialize, Serialize};
/// use serde_json::json;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::new("alpha", 0, 5).has_documents(Documents::from("data/alpha").collections(["people"])).start()?;
/// let documents = node.documents();
///
/// #[derive(Serialize, Deserialize)]
/// struct Person {
///     #[serde(rename = "_id")]
///     id: String,
///     born: u32,
/// }
/// let ada = Person { id: "ada".into(), born: 1815 };
/// let written = documents.upsert("people", &ada)?;
/// println!("synced on {} nodes, at index {}", written.synced, written.index);
/// let found: Option<Person> = documents.get("people", "ada")?;
/// assert_eq!(found.map(|person| person.born), Some(1815));
///
/// let old = Filter::parse(&json!({"born": {"$lt": 1900}}))?;
/// for person in documents.iter::<Person>("people", Find::matching(old)) {
///     println!("{}", person?.id);
/// }
/// node.stop();
/// # Ok(())
/// # }
/// ```
///
/// The functions block until the store answers, at most for the time of [`DocumentsHandle::timeout`]. They are refused in
/// callbacks, which would wait for themselves, and in the simulator. Each function that makes a single call has a twin
/// `.._async`, which works on any executor, in tasks of the node and in the simulator. Changes come as an iterator or as
/// a stream for asynchronous programs: [`DocumentsHandle::changes`].
#[derive(Clone, Debug)]
pub struct DocumentsHandle {
    node: NodeHandle,
    timeout: Duration,
    level: Consistency,
    key: Option<IdempotencyKey>,
    fence: Option<FencingToken>,
}

/// Writes that are applied atomically, as one log entry.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch(Vec<BatchWrite>);

impl WriteBatch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        WriteBatch::default()
    }

    /// Adds a write and returns the batch.
    #[must_use]
    pub fn with(mut self, collection: impl Into<String>, write: Write) -> Self {
        self.0.push(BatchWrite { collection: collection.into(), write });
        self
    }

    /// Adds a write.
    pub fn push(&mut self, collection: impl Into<String>, write: Write) {
        self.0.push(BatchWrite { collection: collection.into(), write });
    }

    /// Returns the number of writes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the batch is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Running {
    /// Returns a handle to the document store. If the node has no store ([`Node::has_documents`]), all calls on the
    /// handle are refused.
    ///
    /// [`Node::has_documents`]: crate::node::Node::has_documents
    pub fn documents(&self) -> DocumentsHandle {
        self.node_handle().documents()
    }
}

impl NodeHandle {
    /// Returns a handle to the document store. If the node has no store ([`Node::has_documents`]), all calls on the
    /// handle are refused.
    ///
    /// [`Node::has_documents`]: crate::node::Node::has_documents
    pub fn documents(&self) -> DocumentsHandle {
        DocumentsHandle {
            node: self.clone(),
            timeout: TIMEOUT,
            level: Consistency::Linearizable,
            key: None,
            fence: None,
        }
    }
}

/// Extracts the expected kind of answer with `pick`. Any other kind is an error.
fn expected<T>(
    got: StoreReadResult<QueryAnswer>,
    pick: impl FnOnce(QueryAnswer) -> Option<T>,
) -> Result<StoreReadResult<T>, DocumentError> {
    let StoreReadResult { applied, level, value } = got;
    let value = pick(value).ok_or_else(|| DocumentError::refused(StoreError::Unreadable))?;
    Ok(StoreReadResult { applied, level, value })
}

fn changed(receipt: WriteReceipt<CommandResult>) -> WriteReceipt<bool> {
    receipt.map(|done| done == CommandResult::Changed(true))
}

fn all_written(receipt: WriteReceipt<CommandResult>) -> WriteReceipt<Vec<Written>> {
    receipt.map(|done| match done {
        CommandResult::Written(written) => written,
        CommandResult::Changed(_) => Vec::new(),
    })
}

fn one_written(receipt: WriteReceipt<Vec<Written>>) -> WriteReceipt<Written> {
    receipt.map(|mut written| written.pop().unwrap_or_default())
}

fn updated<T: DeserializeOwned>(receipt: WriteReceipt<Written>) -> Result<WriteReceipt<Option<T>>, DocumentError> {
    let Written { id, document, .. } = &receipt.value;
    let value = document.as_ref().map(|it| json::read(it.as_bytes())).transpose().map_err(|error| {
        DocumentError::Done(format!("'{}' does not fit the type: {error}", id.as_deref().unwrap_or_default()))
    })?;
    Ok(receipt.map(|_| value))
}

fn as_collections(got: StoreReadResult<QueryAnswer>) -> Result<StoreReadResult<StoreStats>, DocumentError> {
    expected(got, |answer| match answer {
        QueryAnswer::Collections(value) => Some(value),
        _ => None,
    })
}

fn as_documents(
    got: StoreReadResult<QueryAnswer>,
) -> Result<StoreReadResult<Vec<Option<FoundDocument>>>, DocumentError> {
    expected(got, |answer| match answer {
        QueryAnswer::Documents(value) => Some(value),
        _ => None,
    })
}

fn as_page(got: StoreReadResult<QueryAnswer>) -> Result<StoreReadResult<DocumentPage>, DocumentError> {
    expected(got, |answer| match answer {
        QueryAnswer::Page(value) => Some(value),
        _ => None,
    })
}

fn as_count(got: StoreReadResult<QueryAnswer>) -> Result<StoreReadResult<u64>, DocumentError> {
    expected(got, |answer| match answer {
        QueryAnswer::Count(value) => Some(value),
        _ => None,
    })
}

fn as_plan(got: StoreReadResult<QueryAnswer>) -> Result<StoreReadResult<QueryPlan>, DocumentError> {
    expected(got, |answer| match answer {
        QueryAnswer::Plan(value) => Some(value),
        _ => None,
    })
}

fn as_changes(got: StoreReadResult<QueryAnswer>) -> Result<StoreReadResult<DocumentChanges>, DocumentError> {
    expected(got, |answer| match answer {
        QueryAnswer::Watched(value) => Some(value),
        _ => None,
    })
}

fn as_rows<T: DeserializeOwned>(
    answer: StoreReadResult<QueryAnswer>,
) -> Result<StoreReadResult<Vec<T>>, DocumentError> {
    let QueryAnswer::Rows(text) = &answer.value else { return Err(StoreError::Unreadable.into()) };
    let rows = json::read(text.as_bytes());
    let rows = rows.map_err(|error| DocumentError::NotDone(format!("a result does not fit the type: {error}")))?;
    Ok(answer.map(|_| rows))
}

impl DocumentsHandle {
    /// Returns a handle whose calls use this timeout. Default: 10 s.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        DocumentsHandle { timeout, ..self.clone() }
    }

    /// Returns a handle whose reads use this consistency. Default: linearizable.
    #[must_use]
    pub fn consistency(&self, level: Consistency) -> Self {
        DocumentsHandle { level, ..self.clone() }
    }

    /// Returns a handle that uses this idempotency key for writing.
    ///
    /// A write that is repeated with the same key, on any node, is applied once and returns the first outcome. The key
    /// is valid for at least 10 minutes. Use a new random key for each write: a different write with the same key is
    /// refused. The timeout is cut to 5 minutes, so that the key outlasts the call.
    #[must_use]
    pub fn key(&self, key: IdempotencyKey) -> Self {
        DocumentsHandle { key: Some(key), ..self.clone() }
    }

    /// Returns a handle whose writes are done only while the [lease](crate::map::Lease) of `token` exists. Afterwards
    /// they fail with [`DocumentError::NotDone`]. Reads do not depend on the token.
    #[must_use]
    pub fn fenced(&self, token: &FencingToken) -> Self {
        DocumentsHandle { fence: Some(token.clone()), ..self.clone() }
    }

    pub(super) fn idempotency_key(&self) -> Option<IdempotencyKey> {
        self.key
    }

    pub(super) fn node(&self) -> &NodeHandle {
        &self.node
    }

    /// Returns the query for changes after an index, and its timeout.
    pub(super) fn watch_call(&self, collection: &str, after: u64) -> (RunQuery, Duration) {
        let watch = WatchQuery { collection: Some(collection.into()), after, limit: CHANGES_MAX };
        (RunQuery { query: StoreQuery::Watch(watch), level: self.level }, self.timeout)
    }

    /// Commits a command and returns its result.
    ///
    /// # Errors
    /// [`DocumentError::effect`] returns whether the command took effect.
    pub(crate) fn commit(&self, command: StoreCommand) -> Result<WriteReceipt<CommandResult>, DocumentError> {
        self.node.call(self.command_call(command), self.timeout)
    }

    /// Adds the handle's settings to a command.
    fn command_call(&self, command: StoreCommand) -> RunCommand {
        RunCommand { command, key: self.key, fence: self.fence.clone() }
    }

    /// Runs a query.
    ///
    /// # Errors
    /// Nothing was read.
    pub(crate) fn query(&self, question: StoreQuery) -> Result<StoreReadResult<QueryAnswer>, DocumentError> {
        self.node.call(RunQuery { query: question, level: self.level }, self.timeout)
    }

    /// Returns the outcome of the write with this idempotency key, or `None` if the store has no record of the key.
    ///
    /// # Errors
    /// [`DocumentError::Refused`]: the write was refused. After any other error, its outcome is still unknown.
    pub fn outcome(&self, key: IdempotencyKey) -> Result<Option<WriteReceipt<CommandResult>>, DocumentError> {
        self.node.call(ReadCommandOutcome { key }, self.timeout)
    }

    // --- collections and indexes ---

    fn change(&self, command: StoreCommand) -> Result<WriteReceipt<bool>, DocumentError> {
        self.commit(command).map(changed)
    }

    /// Creates a collection, and returns whether it is new.
    ///
    /// # Errors
    /// The name is invalid, or the collection exists with different options.
    pub fn create_collection(&self, name: impl Into<String>) -> Result<WriteReceipt<bool>, DocumentError> {
        self.create_collection_with(name, CollectionOptions::default())
    }

    /// Creates a collection with options, and returns whether it is new.
    ///
    /// # Errors
    /// As [`DocumentsHandle::create_collection`].
    pub fn create_collection_with(
        &self,
        name: impl Into<String>,
        options: CollectionOptions,
    ) -> Result<WriteReceipt<bool>, DocumentError> {
        self.change(StoreCommand::CreateCollection(name.into(), options))
    }

    /// Deletes a collection with all its documents, and returns whether it existed.
    ///
    /// # Errors
    /// [`DocumentError::effect`] returns whether the command took effect.
    pub fn drop_collection(&self, name: impl Into<String>) -> Result<WriteReceipt<bool>, DocumentError> {
        self.change(StoreCommand::DropCollection(name.into()))
    }

    /// Returns statistics for all collections and their indexes.
    ///
    /// # Errors
    /// Nothing was read.
    pub fn collections(&self) -> Result<StoreReadResult<StoreStats>, DocumentError> {
        as_collections(self.query(StoreQuery::Collections)?)
    }

    /// Creates an index, and returns whether it is new. Queries use the index once it is built;
    /// [`DocumentsHandle::collections`] shows its state. For a unique index, the call waits until the index is built.
    ///
    /// # Errors
    /// - A different index has the same name, or the collection has too many indexes.
    /// - [`StoreError::Duplicates`]: two documents have the same values, and the unique index has no effect.
    /// - [`DocumentError::Unknown`]: a unique index is still being built. Repeat the call to keep waiting.
    pub fn create_index(
        &self,
        collection: impl Into<String>,
        index: IndexSpec,
    ) -> Result<WriteReceipt<bool>, DocumentError> {
        self.change(StoreCommand::CreateIndex(collection.into(), index))
    }

    /// Deletes an index, and returns whether it existed.
    ///
    /// # Errors
    /// There is no such collection.
    pub fn drop_index(
        &self,
        collection: impl Into<String>,
        index: impl Into<String>,
    ) -> Result<WriteReceipt<bool>, DocumentError> {
        self.change(StoreCommand::DropIndex(collection.into(), index.into()))
    }

    // --- writes ---

    /// Applies a batch atomically: either all writes take effect at one log index, or the store is unchanged.
    ///
    /// # Errors
    /// [`DocumentError::Refused`] identifies the write that was refused.
    pub fn batch(&self, batch: WriteBatch) -> Result<WriteReceipt<Vec<Written>>, DocumentError> {
        self.commit(StoreCommand::Write(batch.0)).map(all_written)
    }

    /// Applies one write.
    ///
    /// # Errors
    /// [`DocumentError::effect`] returns whether the write took effect.
    pub fn write(&self, collection: impl Into<String>, write: Write) -> Result<WriteReceipt<Written>, DocumentError> {
        self.batch(WriteBatch::new().with(collection, write)).map(one_written)
    }

    /// Stores a new document: any value with fields, for example a struct or `json!({..})`. A document without the
    /// field `_id` gets an id.
    ///
    /// # Errors
    /// The value fails [`Document::from_typed`], the id exists, or a unique index has these values: nothing was stored.
    pub fn insert<T: Serialize + DeserializeOwned>(
        &self,
        collection: impl Into<String>,
        document: impl AsDocument<T>,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write(collection, Write::Insert(Document::from_typed::<T>(document.borrow())?))
    }

    /// Replaces the document with the same `_id`. If `revision` is given, the document must have that revision.
    ///
    /// A typed read ignores the fields that `T` lacks, and the replacement would delete them. So this function first reads
    /// the stored document, and refuses if it has such a field. The timeout applies to that read and to the write. A
    /// [`Document`] or a `serde_json::Value` replaces the stored document without this check.
    ///
    /// # Errors
    /// The value fails [`Document::from_typed`], or the document is missing, has another revision, or has a field that `T`
    /// lacks: nothing was changed.
    pub fn replace<T: Serialize + DeserializeOwned + 'static>(
        &self,
        collection: impl Into<String>,
        document: impl AsDocument<T>,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        let (collection, document) = (collection.into(), Document::from_typed::<T>(document.borrow())?);
        self.check_replacement::<T>(&collection, &document)?;
        self.write(collection, Write::Replace(document, revision))
    }

    /// Replaces the document with the same `_id`, or stores a new one. It has the checks of [`DocumentsHandle::replace`].
    ///
    /// # Errors
    /// The value fails [`Document::from_typed`], the stored document has a field that `T` lacks, or a unique index has
    /// these values: nothing was changed.
    pub fn upsert<T: Serialize + DeserializeOwned + 'static>(
        &self,
        collection: impl Into<String>,
        document: impl AsDocument<T>,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        let (collection, document) = (collection.into(), Document::from_typed::<T>(document.borrow())?);
        self.check_replacement::<T>(&collection, &document)?;
        self.write(collection, Write::Upsert(document))
    }

    /// Applies a patch to a document. If `revision` is given, the document must have that revision.
    ///
    /// The patch is atomic in the cluster: concurrent `$inc` operators lose no increment. To create a missing document,
    /// pass [`Write::Patch`] with `upsert: true` to [`DocumentsHandle::write`].
    ///
    /// # Errors
    /// The document is missing or has another revision, or the patch cannot be applied to it.
    pub fn patch(
        &self,
        collection: impl Into<String>,
        id: impl Into<String>,
        patch: Patch,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write(collection, Write::Patch { id: id.into(), patch, revision, upsert: false })
    }

    /// Patches each document that matches the filter at the time of the write, exactly once.
    /// [`Written::changed`] is the number of changed documents.
    ///
    /// The write is atomic, for at most 10,000 documents. [`DocumentsHandle::write_many`] has no such limit.
    ///
    /// # Errors
    /// The patch cannot be applied to one of the documents, or the write exceeds the work limit. All documents
    /// remain unchanged.
    pub fn patch_where(
        &self,
        collection: impl Into<String>,
        filter: Filter,
        patch: Patch,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write(collection, Write::PatchWhere(filter, patch))
    }

    /// Deletes a document. If `revision` is given, the document must have that revision. [`Written::deleted`] shows
    /// whether the document existed.
    ///
    /// # Errors
    /// The document has another revision.
    pub fn delete(
        &self,
        collection: impl Into<String>,
        id: impl Into<String>,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write(collection, Write::Delete(id.into(), revision))
    }

    /// Deletes all documents that match the filter when the write is done.
    /// [`Written::deleted`] is their number.
    ///
    /// The write is atomic, for at most 10,000 documents. [`DocumentsHandle::write_many`] has no such limit.
    ///
    /// # Errors
    /// The write exceeds the work limit. No document is deleted.
    pub fn delete_where(
        &self,
        collection: impl Into<String>,
        filter: Filter,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write(collection, Write::DeleteWhere(filter))
    }

    /// Patches all matching documents, or inserts one document if none matches. See [`FindAndUpdate::upsert`].
    ///
    /// The write is atomic: concurrent upserts insert only one matching document, even without a unique index.
    ///
    /// # Errors
    /// As [`DocumentsHandle::patch_where`].
    pub fn upsert_where(
        &self,
        collection: impl Into<String>,
        filter: Filter,
        patch: Patch,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write(collection, Write::UpsertWhere(filter, patch))
    }

    /// Atomically changes or deletes the first matching document. Returns the document, or `None` if nothing matches.
    ///
    /// # Errors
    /// [`DocumentError::Done`] names the changed document if the document does not fit the type `T`, or if a repeated
    /// request finds no stored copy. For other errors, see [`DocumentError::effect`].
    pub fn find_and_update<T: DeserializeOwned>(
        &self,
        collection: impl Into<String>,
        update: FindAndUpdate,
    ) -> Result<WriteReceipt<Option<T>>, DocumentError> {
        updated(self.write(collection, Write::First(Box::new(update)))?)
    }

    // --- reads ---

    /// Returns the document with this id as a value of your program, or `None` if it does not exist.
    ///
    /// # Errors
    /// Nothing was read, or the document does not fit the type.
    pub fn get<T: DeserializeOwned>(
        &self,
        collection: impl Into<String>,
        id: impl Into<String>,
    ) -> Result<Option<T>, DocumentError> {
        self.get_with_revision(collection, id)?.value.map(|found| found.read()).transpose()
    }

    /// Returns the document with this id and its revision, for a later [`DocumentsHandle::replace`] or
    /// [`DocumentsHandle::patch`].
    ///
    /// # Errors
    /// Nothing was read.
    pub fn get_with_revision(
        &self,
        collection: impl Into<String>,
        id: impl Into<String>,
    ) -> Result<StoreReadResult<Option<FoundDocument>>, DocumentError> {
        let got = self.get_all(collection, vec![id.into()])?;
        Ok(got.map(|mut found| found.pop().flatten()))
    }

    /// Returns the documents with these ids, in the order of `ids`. All documents are read at the same log index.
    ///
    /// # Errors
    /// Nothing was read.
    pub fn get_all(
        &self,
        collection: impl Into<String>,
        ids: Vec<String>,
    ) -> Result<StoreReadResult<Vec<Option<FoundDocument>>>, DocumentError> {
        let question = StoreQuery::Get { collection: collection.into(), ids, projection: Projection::default() };
        as_documents(self.query(question)?)
    }

    /// Returns one page of the matching documents. To read the next page, pass this page's cursor to
    /// [`Find::resume_at`]. All pages show the same state of the collection.
    ///
    /// # Errors
    /// Nothing was read: the cursor has expired or belongs to another query, or too many
    /// documents would be examined.
    pub fn find(
        &self,
        collection: impl Into<String>,
        find: Find,
    ) -> Result<StoreReadResult<DocumentPage>, DocumentError> {
        as_page(self.query(StoreQuery::Find(collection.into(), find))?)
    }

    /// Returns the number of documents that match the filter.
    ///
    /// # Errors
    /// Nothing was read: too many documents would be examined.
    pub fn count(&self, collection: impl Into<String>, filter: Filter) -> Result<StoreReadResult<u64>, DocumentError> {
        as_count(self.query(StoreQuery::Count(collection.into(), Find::matching(filter)))?)
    }

    /// Returns the different values at `path` in the matching documents, in ascending order. An array gives its elements.
    ///
    /// `matching` is a [`Filter`], or a [`Find`] to set `max_examined`. The sort and the pages of a `Find` have no effect.
    ///
    /// # Errors
    /// Nothing was read: too many documents would be examined, or the values need more than 32 MiB or do not fit `T`.
    pub fn distinct<T: DeserializeOwned>(
        &self,
        collection: impl Into<String>,
        path: impl Into<String>,
        matching: impl Into<Find>,
    ) -> Result<StoreReadResult<Vec<T>>, DocumentError> {
        as_rows(self.query(StoreQuery::Distinct(collection.into(), matching.into(), path.into()))?)
    }

    /// Groups the matching documents, and returns one value for each group. See [`Grouping`].
    ///
    /// # Errors
    /// As [`DocumentsHandle::distinct`].
    pub fn group<T: DeserializeOwned>(
        &self,
        collection: impl Into<String>,
        matching: impl Into<Find>,
        grouping: Grouping,
    ) -> Result<StoreReadResult<Vec<T>>, DocumentError> {
        as_rows(self.query(StoreQuery::Group(collection.into(), matching.into(), grouping))?)
    }

    /// Returns the query plan: the access path, and how many documents the query examines.
    ///
    /// # Errors
    /// Nothing was read: too many documents would be examined.
    pub fn explain(
        &self,
        collection: impl Into<String>,
        find: Find,
    ) -> Result<StoreReadResult<QueryPlan>, DocumentError> {
        as_plan(self.query(StoreQuery::Explain(collection.into(), find))?)
    }

    /// Waits for changes after the index `after`, in one collection or, with `None`, in all collections. The answer
    /// contains the index from which the next call can resume, on any node.
    ///
    /// # Errors
    /// [`DocumentError::Unknown`]: no change arrived before the timeout.
    pub fn watch(
        &self,
        collection: Option<&str>,
        after: u64,
    ) -> Result<StoreReadResult<DocumentChanges>, DocumentError> {
        let watch = WatchQuery { collection: collection.map(str::to_string), after, limit: CHANGES_MAX };
        as_changes(self.query(StoreQuery::Watch(watch))?)
    }

    // --- asynchronous functions: each has the effect and the errors of its blocking function ---

    async fn commit_async(&self, command: StoreCommand) -> Result<WriteReceipt<CommandResult>, DocumentError> {
        self.node.call_async(self.command_call(command), self.timeout).await
    }

    async fn query_async(&self, query: StoreQuery) -> Result<StoreReadResult<QueryAnswer>, DocumentError> {
        self.node.call_async(RunQuery { query, level: self.level }, self.timeout).await
    }

    /// As [`DocumentsHandle::outcome`], without blocking.
    pub async fn outcome_async(
        &self,
        key: IdempotencyKey,
    ) -> Result<Option<WriteReceipt<CommandResult>>, DocumentError> {
        self.node.call_async(ReadCommandOutcome { key }, self.timeout).await
    }

    async fn change_async(&self, command: StoreCommand) -> Result<WriteReceipt<bool>, DocumentError> {
        self.commit_async(command).await.map(changed)
    }

    /// As [`DocumentsHandle::create_collection`], without blocking.
    pub async fn create_collection_async(&self, name: impl Into<String>) -> Result<WriteReceipt<bool>, DocumentError> {
        self.create_collection_with_async(name, CollectionOptions::default()).await
    }

    /// As [`DocumentsHandle::create_collection_with`], without blocking.
    pub async fn create_collection_with_async(
        &self,
        name: impl Into<String>,
        options: CollectionOptions,
    ) -> Result<WriteReceipt<bool>, DocumentError> {
        self.change_async(StoreCommand::CreateCollection(name.into(), options)).await
    }

    /// As [`DocumentsHandle::drop_collection`], without blocking.
    pub async fn drop_collection_async(&self, name: impl Into<String>) -> Result<WriteReceipt<bool>, DocumentError> {
        self.change_async(StoreCommand::DropCollection(name.into())).await
    }

    /// As [`DocumentsHandle::collections`], without blocking.
    pub async fn collections_async(&self) -> Result<StoreReadResult<StoreStats>, DocumentError> {
        as_collections(self.query_async(StoreQuery::Collections).await?)
    }

    /// As [`DocumentsHandle::create_index`], without blocking.
    pub async fn create_index_async(
        &self,
        collection: impl Into<String>,
        index: IndexSpec,
    ) -> Result<WriteReceipt<bool>, DocumentError> {
        self.change_async(StoreCommand::CreateIndex(collection.into(), index)).await
    }

    /// As [`DocumentsHandle::drop_index`], without blocking.
    pub async fn drop_index_async(
        &self,
        collection: impl Into<String>,
        index: impl Into<String>,
    ) -> Result<WriteReceipt<bool>, DocumentError> {
        self.change_async(StoreCommand::DropIndex(collection.into(), index.into())).await
    }

    /// As [`DocumentsHandle::batch`], without blocking.
    pub async fn batch_async(&self, batch: WriteBatch) -> Result<WriteReceipt<Vec<Written>>, DocumentError> {
        self.commit_async(StoreCommand::Write(batch.0)).await.map(all_written)
    }

    /// As [`DocumentsHandle::write`], without blocking.
    pub async fn write_async(
        &self,
        collection: impl Into<String>,
        write: Write,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.batch_async(WriteBatch::new().with(collection, write)).await.map(one_written)
    }

    /// As [`DocumentsHandle::insert`], without blocking.
    pub async fn insert_async<T: Serialize + DeserializeOwned>(
        &self,
        collection: impl Into<String>,
        document: impl AsDocument<T>,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write_async(collection, Write::Insert(Document::from_typed::<T>(document.borrow())?)).await
    }

    /// As [`DocumentsHandle::replace`], without blocking.
    pub async fn replace_async<T: Serialize + DeserializeOwned + 'static>(
        &self,
        collection: impl Into<String>,
        document: impl AsDocument<T>,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        let (collection, document) = (collection.into(), Document::from_typed::<T>(document.borrow())?);
        self.check_replacement_async::<T>(&collection, &document).await?;
        self.write_async(collection, Write::Replace(document, revision)).await
    }

    /// As [`DocumentsHandle::upsert`], without blocking.
    pub async fn upsert_async<T: Serialize + DeserializeOwned + 'static>(
        &self,
        collection: impl Into<String>,
        document: impl AsDocument<T>,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        let (collection, document) = (collection.into(), Document::from_typed::<T>(document.borrow())?);
        self.check_replacement_async::<T>(&collection, &document).await?;
        self.write_async(collection, Write::Upsert(document)).await
    }

    /// As [`DocumentsHandle::patch`], without blocking.
    pub async fn patch_async(
        &self,
        collection: impl Into<String>,
        id: impl Into<String>,
        patch: Patch,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write_async(collection, Write::Patch { id: id.into(), patch, revision, upsert: false }).await
    }

    /// As [`DocumentsHandle::patch_where`], without blocking.
    pub async fn patch_where_async(
        &self,
        collection: impl Into<String>,
        filter: Filter,
        patch: Patch,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write_async(collection, Write::PatchWhere(filter, patch)).await
    }

    /// As [`DocumentsHandle::delete`], without blocking.
    pub async fn delete_async(
        &self,
        collection: impl Into<String>,
        id: impl Into<String>,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write_async(collection, Write::Delete(id.into(), revision)).await
    }

    /// As [`DocumentsHandle::delete_where`], without blocking.
    pub async fn delete_where_async(
        &self,
        collection: impl Into<String>,
        filter: Filter,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write_async(collection, Write::DeleteWhere(filter)).await
    }

    /// As [`DocumentsHandle::upsert_where`], without blocking.
    pub async fn upsert_where_async(
        &self,
        collection: impl Into<String>,
        filter: Filter,
        patch: Patch,
    ) -> Result<WriteReceipt<Written>, DocumentError> {
        self.write_async(collection, Write::UpsertWhere(filter, patch)).await
    }

    /// As [`DocumentsHandle::find_and_update`], without blocking.
    pub async fn find_and_update_async<T: DeserializeOwned>(
        &self,
        collection: impl Into<String>,
        update: FindAndUpdate,
    ) -> Result<WriteReceipt<Option<T>>, DocumentError> {
        updated(self.write_async(collection, Write::First(Box::new(update))).await?)
    }

    /// As [`DocumentsHandle::get`], without blocking.
    pub async fn get_async<T: DeserializeOwned>(
        &self,
        collection: impl Into<String>,
        id: impl Into<String>,
    ) -> Result<Option<T>, DocumentError> {
        self.get_with_revision_async(collection, id).await?.value.map(|found| found.read()).transpose()
    }

    /// As [`DocumentsHandle::get_with_revision`], without blocking.
    pub async fn get_with_revision_async(
        &self,
        collection: impl Into<String>,
        id: impl Into<String>,
    ) -> Result<StoreReadResult<Option<FoundDocument>>, DocumentError> {
        let got = self.get_all_async(collection, vec![id.into()]).await?;
        Ok(got.map(|mut found| found.pop().flatten()))
    }

    /// As [`DocumentsHandle::get_all`], without blocking.
    pub async fn get_all_async(
        &self,
        collection: impl Into<String>,
        ids: Vec<String>,
    ) -> Result<StoreReadResult<Vec<Option<FoundDocument>>>, DocumentError> {
        let question = StoreQuery::Get { collection: collection.into(), ids, projection: Projection::default() };
        as_documents(self.query_async(question).await?)
    }

    /// As [`DocumentsHandle::find`], without blocking.
    pub async fn find_async(
        &self,
        collection: impl Into<String>,
        find: Find,
    ) -> Result<StoreReadResult<DocumentPage>, DocumentError> {
        as_page(self.query_async(StoreQuery::Find(collection.into(), find)).await?)
    }

    /// As [`DocumentsHandle::count`], without blocking.
    pub async fn count_async(
        &self,
        collection: impl Into<String>,
        filter: Filter,
    ) -> Result<StoreReadResult<u64>, DocumentError> {
        as_count(self.query_async(StoreQuery::Count(collection.into(), Find::matching(filter))).await?)
    }

    /// As [`DocumentsHandle::distinct`], without blocking.
    pub async fn distinct_async<T: DeserializeOwned>(
        &self,
        collection: impl Into<String>,
        path: impl Into<String>,
        matching: impl Into<Find>,
    ) -> Result<StoreReadResult<Vec<T>>, DocumentError> {
        as_rows(self.query_async(StoreQuery::Distinct(collection.into(), matching.into(), path.into())).await?)
    }

    /// As [`DocumentsHandle::group`], without blocking.
    pub async fn group_async<T: DeserializeOwned>(
        &self,
        collection: impl Into<String>,
        matching: impl Into<Find>,
        grouping: Grouping,
    ) -> Result<StoreReadResult<Vec<T>>, DocumentError> {
        as_rows(self.query_async(StoreQuery::Group(collection.into(), matching.into(), grouping)).await?)
    }

    /// As [`DocumentsHandle::explain`], without blocking.
    pub async fn explain_async(
        &self,
        collection: impl Into<String>,
        find: Find,
    ) -> Result<StoreReadResult<QueryPlan>, DocumentError> {
        as_plan(self.query_async(StoreQuery::Explain(collection.into(), find)).await?)
    }

    /// As [`DocumentsHandle::watch`], without blocking.
    pub async fn watch_async(
        &self,
        collection: Option<&str>,
        after: u64,
    ) -> Result<StoreReadResult<DocumentChanges>, DocumentError> {
        let watch = WatchQuery { collection: collection.map(str::to_string), after, limit: CHANGES_MAX };
        as_changes(self.query_async(StoreQuery::Watch(watch)).await?)
    }

    // --- the check before a typed replacement ---

    /// Fails if `new`, which comes from a `T`, would replace a document with a field that `T` lacks.
    ///
    /// A typed read ignores unknown fields. While two versions of a program run, the older one would read a document, change it,
    /// and write it back without the fields of the newer one. So the stored document is read first.
    fn check_replacement<T>(&self, collection: &str, new: &Document) -> Result<(), DocumentError>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        let Some(id) = id_to_check::<T>(new) else { return Ok(()) };
        let stored = self.consistency(Consistency::Linearizable).get_with_revision(collection, id);
        match (check_stored::<T>(stored), self.key) {
            (Err(DocumentError::Refused { .. }), Some(key)) if is_decided(&self.outcome(key))? => Ok(()),
            (checked, _) => checked,
        }
    }

    /// As [`DocumentsHandle::check_replacement`], without blocking.
    async fn check_replacement_async<T>(&self, collection: &str, new: &Document) -> Result<(), DocumentError>
    where
        T: Serialize + DeserializeOwned + 'static,
    {
        let Some(id) = id_to_check::<T>(new) else { return Ok(()) };
        let stored = self.consistency(Consistency::Linearizable).get_with_revision_async(collection, id).await;
        match (check_stored::<T>(stored), self.key) {
            (Err(DocumentError::Refused { .. }), Some(key)) if is_decided(&self.outcome_async(key).await)? => Ok(()),
            (checked, _) => checked,
        }
    }
}

/// Returns the id of the document to read. `Value` and `Document` hold any field, so they need no check.
fn id_to_check<T: 'static>(new: &Document) -> Option<String> {
    new.id().filter(|_| ![TypeId::of::<Value>(), TypeId::of::<Document>()].contains(&TypeId::of::<T>()))
}

fn check_stored<T: Serialize + DeserializeOwned>(
    stored: Result<StoreReadResult<Option<FoundDocument>>, DocumentError>,
) -> Result<(), DocumentError> {
    let found = match stored.map(|stored| stored.value) {
        Ok(Some(found)) => found,
        // The write itself reports a missing document or collection.
        Ok(None) | Err(DocumentError::Refused { .. }) => return Ok(()),
        Err(overloaded @ DocumentError::Overloaded(_)) => return Err(overloaded),
        Err(DocumentError::NotDone(why) | DocumentError::Done(why) | DocumentError::Unknown(why)) => {
            return Err(DocumentError::NotDone(format!("the stored document was not read: {why}")));
        }
    };
    let Some(field) = found.document.field_unknown_to::<T>() else { return Ok(()) };
    Err(DocumentError::refused(StoreError::Document(format!(
        "it would delete the field '{field}' of '{}', which the type {} lacks. Add the field to the type, or use a \
         patch. To delete the field, pass `Document::from_typed(&value)?`",
        found.id,
        type_name::<T>()
    ))))
}

/// Returns whether the log has an outcome for a key. A repeated write must then get that outcome, and no new refusal.
fn is_decided<R>(outcome: &Result<Option<R>, DocumentError>) -> Result<bool, DocumentError> {
    match outcome {
        Ok(receipt) => Ok(receipt.is_some()),
        Err(DocumentError::Refused { .. } | DocumentError::Done(_)) => Ok(true),
        Err(error) => Err(error.clone()),
    }
}
