//! Collections and their indexes.

use super::problem::Problem;
use super::replies::{ReceiptBody, answer, index_headers, lost, receipt_headers, strange};
use super::request::HttpRequest;
use super::state::AppState;
use crate::service::documents::{
    CollectionOptions, CollectionStats, CommandResult, IndexSpec, QueryAnswer, StoreCommand, StoreError, StoreQuery,
    StoreStats,
};
use axum::response::Response;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;

pub(super) async fn list(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let (index, stats) = all_stats(&front, &asked).await?;
    answer(200, index_headers(index), &json!({ "collections": stats.collections, "index": index }))
}

pub(super) async fn show(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let (index, collection) = stats_of_one(&front, &asked).await?;
    answer(200, index_headers(index), &collection)
}

pub(super) async fn create(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    #[derive(Deserialize, Default)]
    #[serde(deny_unknown_fields, default)]
    struct Body {
        expire_after_ms: Option<u64>,
    }
    let Body { expire_after_ms } = asked.json_or_default()?;
    let options = CollectionOptions { expire_after_ms };
    change(&front, StoreCommand::CreateCollection(asked.param("collection"), options), &asked).await
}

pub(super) async fn remove(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    change(&front, StoreCommand::DropCollection(asked.param("collection")), &asked).await
}

pub(super) async fn indexes(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let (index, collection) = stats_of_one(&front, &asked).await?;
    answer(200, index_headers(index), &json!({ "indexes": collection.indexes, "index": index }))
}

pub(super) async fn create_index(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        fields: Vec<String>,
        #[serde(default)]
        unique: bool,
        #[serde(default)]
        sparse: bool,
    }
    let Body { fields, unique, sparse } = asked.json()?;
    let spec = IndexSpec { name: asked.param("index"), fields, unique, sparse };
    change(&front, StoreCommand::CreateIndex(asked.param("collection"), spec), &asked).await
}

pub(super) async fn drop_index(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    change(&front, StoreCommand::DropIndex(asked.param("collection"), asked.param("index")), &asked).await
}

async fn change(front: &AppState, command: StoreCommand, asked: &HttpRequest) -> Result<Response, Problem> {
    let makes = matches!(command, StoreCommand::CreateCollection(..) | StoreCommand::CreateIndex(..));
    let receipt = front.commit(command, asked).await?;
    let synced = ReceiptBody::from(&receipt);
    let CommandResult::Changed(changed) = receipt.value else { return Err(lost("an answer of another kind")) };
    let status = if changed && makes { 201 } else { 200 };
    answer(status, receipt_headers(synced), &json!({ "changed": changed, "receipt": synced }))
}

/// Returns the applied log index and the statistics of all collections.
async fn all_stats(front: &AppState, asked: &HttpRequest) -> Result<(u64, StoreStats), Problem> {
    let got = front.ask(StoreQuery::Collections, asked.level()?, asked).await?;
    match got.value {
        QueryAnswer::Collections(stats) => Ok((got.applied, stats)),
        _ => Err(strange()),
    }
}

async fn stats_of_one(front: &AppState, asked: &HttpRequest) -> Result<(u64, CollectionStats), Problem> {
    let (index, stats) = all_stats(front, asked).await?;
    let name = asked.param("collection");
    match stats.collections.into_iter().find(|collection| collection.name == name) {
        Some(collection) => Ok((index, collection)),
        None => Err(StoreError::NoCollection(name).into()),
    }
}
