//! Collections and their indexes.

use super::problem::Problem;
use super::replies::{ReceiptBody, answer, answer_lost, index_headers, receipt_headers, unexpected_answer};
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

pub(super) async fn list(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let (index, stats) = all_stats(&app, &request).await?;
    answer(200, index_headers(index), &json!({ "collections": stats.collections, "index": index }))
}

pub(super) async fn show(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let (index, collection) = stats_of_one(&app, &request).await?;
    answer(200, index_headers(index), &collection)
}

pub(super) async fn create(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    #[derive(Deserialize, Default)]
    #[serde(deny_unknown_fields, default)]
    struct Body {
        expire_after_ms: Option<u64>,
    }
    let Body { expire_after_ms } = request.json_or_default()?;
    let options = CollectionOptions { expire_after_ms };
    change(&app, StoreCommand::CreateCollection(request.param("collection"), options), &request).await
}

pub(super) async fn remove(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    change(&app, StoreCommand::DropCollection(request.param("collection")), &request).await
}

pub(super) async fn indexes(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let (index, collection) = stats_of_one(&app, &request).await?;
    answer(200, index_headers(index), &json!({ "indexes": collection.indexes, "index": index }))
}

pub(super) async fn create_index(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Body {
        fields: Vec<String>,
        #[serde(default)]
        unique: bool,
        #[serde(default)]
        sparse: bool,
    }
    let Body { fields, unique, sparse } = request.json()?;
    let spec = IndexSpec { name: request.param("index"), fields, unique, sparse };
    change(&app, StoreCommand::CreateIndex(request.param("collection"), spec), &request).await
}

pub(super) async fn drop_index(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    change(&app, StoreCommand::DropIndex(request.param("collection"), request.param("index")), &request).await
}

async fn change(app: &AppState, command: StoreCommand, request: &HttpRequest) -> Result<Response, Problem> {
    let creates = matches!(command, StoreCommand::CreateCollection(..) | StoreCommand::CreateIndex(..));
    let receipt = app.commit(command, request).await?;
    let synced = ReceiptBody::from(&receipt);
    let CommandResult::Changed(changed) = receipt.value else { return Err(answer_lost("an answer of another kind")) };
    let status = if changed && creates { 201 } else { 200 };
    answer(status, receipt_headers(synced), &json!({ "changed": changed, "receipt": synced }))
}

/// Returns the applied log index and the statistics of all collections.
async fn all_stats(app: &AppState, request: &HttpRequest) -> Result<(u64, StoreStats), Problem> {
    let result = app.ask(StoreQuery::Collections, request.level()?, request).await?;
    match result.value {
        QueryAnswer::Collections(stats) => Ok((result.applied, stats)),
        _ => Err(unexpected_answer()),
    }
}

async fn stats_of_one(app: &AppState, request: &HttpRequest) -> Result<(u64, CollectionStats), Problem> {
    let (index, stats) = all_stats(app, request).await?;
    let name = request.param("collection");
    match stats.collections.into_iter().find(|collection| collection.name == name) {
        Some(collection) => Ok((index, collection)),
        None => Err(StoreError::NoCollection(name).into()),
    }
}
