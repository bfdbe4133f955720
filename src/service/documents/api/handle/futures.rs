//! The asynchronous twins of the store's functions.

use super::{
    CHANGES_MAX, DocumentsHandle, WriteBatch, all_written, as_changes, as_collections, as_count, as_documents, as_page,
    as_plan, as_rows, changed, one_written, updated,
};
use crate::protocol::replicated_log::IdempotencyKey;
use crate::service::documents::query::{Filter, Grouping, Patch, Projection};
use crate::service::documents::{
    AsDocument, CollectionOptions, CommandResult, Document, DocumentChanges, DocumentError, DocumentPage, Find,
    FindAndUpdate, FoundDocument, IndexSpec, QueryAnswer, QueryPlan, ReadCommandOutcome, RunQuery, StoreCommand,
    StoreQuery, StoreReadResult, StoreStats, WatchQuery, Write, WriteReceipt, Written,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The asynchronous twins. Each has the effect and the errors of its blocking function.
impl DocumentsHandle {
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
}
