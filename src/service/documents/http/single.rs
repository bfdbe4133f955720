//! Routes for single documents.

use super::problem::Problem;
use super::replies::{
    BatchReply, WriteReply, answer, append_found, index_headers, insert, json, receipt_headers, unexpected_answer,
};
use super::request::{HttpRequest, Precondition, check_writes};
use super::state::AppState;
use crate::protocol::replicated_log::Consistency;
use crate::service::documents::query::text::elements;
use crate::service::documents::query::{ID, Patch, Projection};
use crate::service::documents::{BatchWrite, Document, DocumentError, QueryAnswer, StoreError, StoreQuery, Write};
use axum::http::header;
use axum::response::Response;
use serde_json::Value;
use std::sync::Arc;

/// The media type of RFC 7396.
const MERGE_PATCH: &str = "application/merge-patch+json";

pub(super) async fn add(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let collection = request.param("collection");
    let text = request.text()?;
    if !text.starts_with(b"[") {
        return app.write_one(Write::Insert(Document::from_compact(&text)?), &request, 201).await;
    }
    check_writes(&text)?;
    let insert = |(at, document)| match Document::from_compact(document) {
        Ok(document) => Ok(BatchWrite { collection: collection.clone(), write: Write::Insert(document) }),
        Err(why) => Err(Problem::from(DocumentError::Refused { at: 0, step: at, why })),
    };
    let steps = elements(&text).enumerate().map(insert).collect::<Result<Vec<_>, _>>()?;
    let (receipt, written) = app.write(steps, &request).await?;
    answer(201, receipt_headers(receipt), &BatchReply { results: written, receipt })
}

pub(super) async fn get(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let (collection, id) = (request.param("collection"), request.param("id"));
    let projection = request.query.get("projection").map_or(Value::Null, |names| Value::from(names.as_str()));
    let projection = Projection::parse(&projection).map_err(StoreError::from)?;
    let query = StoreQuery::Get { collection: collection.clone(), ids: vec![id.clone()], projection };
    let result = app.ask(query, request.level()?, &request).await?;
    let QueryAnswer::Documents(mut found) = result.value else { return Err(unexpected_answer()) };
    let Some(found) = found.pop().flatten() else {
        return Err(StoreError::NoDocument { collection, id }.into());
    };
    let tag = format!("\"{}\"", found.revision);
    let mut headers = index_headers(result.applied);
    insert(&mut headers, "etag", tag.clone());
    let known = request.headers.get(header::IF_NONE_MATCH).and_then(|known| known.to_str().ok()).unwrap_or_default();
    if known.split(',').map(str::trim).any(|known| known == "*" || known.trim_start_matches("W/") == tag) {
        let mut unchanged = json(304, headers, Vec::new());
        unchanged.headers_mut().remove(header::CONTENT_TYPE);
        return Ok(unchanged);
    }
    let mut body = Vec::with_capacity(found.document.len() + 96);
    append_found(&mut body, &found);
    body.pop();
    body.extend_from_slice(format!(",\"index\":{}}}", result.applied).as_bytes());
    Ok(json(200, headers, body))
}

pub(super) async fn put(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let id = request.param("id");
    let document = Document::from_compact(&request.text()?)?.with_id(|| id.clone())?;
    if let Some(other) = document.id().filter(|other| *other != id) {
        return Err(Problem::bad(
            "id",
            format!("the path names '{id}', the document's '{ID}' is {}", Value::from(other)),
        ));
    }
    // Validate the document again, because its id may have come from the path.
    let document = Document::from_compact(document.as_bytes())?;
    conditionally(&app, &request, |condition| put_if(&app, &request, document.clone(), condition)).await
}

async fn put_if(
    app: &AppState,
    request: &HttpRequest,
    document: Document,
    condition: Precondition,
) -> Result<Response, Problem> {
    let write = match condition {
        Precondition::Absent if request.flag("replace")? => {
            return Err(Problem::bad(
                "replace",
                "'replace' needs a document, If-None-Match needs none: send one of them",
            ));
        }
        Precondition::Absent => Write::Insert(document),
        Precondition::None if !request.flag("replace")? => Write::Upsert(document),
        Precondition::None | Precondition::Exists => Write::Replace(document, None),
        Precondition::Revision(revision) => Write::Replace(document, Some(revision)),
    };
    app.write_one(write, request, 200).await.map_err(|problem| condition.failed(problem))
}

pub(super) async fn patch(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    let patch = request.patch(&request.param("id"))?;
    // An application server may forward its users' merge patches after it has checked their field names. An operator
    // such as `$set` would evade that check, so a body that is declared as a merge patch must have none.
    if patch.has_operators() && declares_merge_patch(&request) {
        let why =
            format!("a body of the type {MERGE_PATCH} has no operators such as '$set': send it as application/json");
        return Err(Problem::bad("query", why));
    }
    conditionally(&app, &request, |condition| patch_if(&app, &request, patch.clone(), condition)).await
}

fn declares_merge_patch(request: &HttpRequest) -> bool {
    request.headers.get_all(header::CONTENT_TYPE).iter().any(|value| {
        let mut parts = value.as_bytes().split(|byte| b";,".contains(byte));
        parts.any(|part| part.trim_ascii().eq_ignore_ascii_case(MERGE_PATCH.as_bytes()))
    })
}

async fn patch_if(
    app: &AppState,
    request: &HttpRequest,
    patch: Patch,
    condition: Precondition,
) -> Result<Response, Problem> {
    let (id, upsert) = (request.param("id"), request.flag("upsert")?);
    if upsert && condition != Precondition::None {
        return Err(Problem::bad("upsert", "a precondition needs a document, 'upsert' creates one: send one of them"));
    }
    let write = Write::Patch { id, patch, revision: condition.revision()?, upsert };
    app.write_one(write, request, 200).await
}

pub(super) async fn delete(app: Arc<AppState>, request: HttpRequest) -> Result<Response, Problem> {
    conditionally(&app, &request, |condition| delete_if(&app, &request, condition)).await
}

async fn delete_if(app: &AppState, request: &HttpRequest, condition: Precondition) -> Result<Response, Problem> {
    let (collection, id) = (request.param("collection"), request.param("id"));
    let step = BatchWrite { collection: collection.clone(), write: Write::Delete(id.clone(), condition.revision()?) };
    let (receipt, mut written) = app.write(vec![step], request).await.map_err(|problem| condition.failed(problem))?;
    let written = written.pop().unwrap_or_default();
    if condition == Precondition::Exists && written.deleted == 0 {
        return Err(condition.failed(StoreError::NoDocument { collection, id }.into()));
    }
    answer(200, receipt_headers(receipt), &WriteReply { written, receipt })
}

/// Calls `write` with the request's precondition. A store command holds only one revision. If `If-Match` lists several,
/// the command gets the one that the document has now, and the store checks it again, atomically with the write.
async fn conditionally<F: Future<Output = Result<Response, Problem>>>(
    app: &AppState,
    request: &HttpRequest,
    write: impl Fn(Precondition) -> F,
) -> Result<Response, Problem> {
    let mut conditions = request.conditions()?;
    if conditions.len() > 1 {
        let present = present_revision(app, request).await?.map(Precondition::Revision);
        conditions.sort_by_key(|condition| Some(*condition) != present);
    }
    let mut result = write(conditions[0]).await;
    // An earlier attempt with this idempotency key may have chosen another revision from the list, and the log returns
    // the stored outcome only for an identical command. So after `KeyReused`, try the other revisions.
    for condition in &conditions[1..] {
        if !result.as_ref().is_err_and(|problem| problem.code == StoreError::KeyReused.code()) {
            break;
        }
        result = write(*condition).await;
    }
    result
}

async fn present_revision(app: &AppState, request: &HttpRequest) -> Result<Option<u64>, Problem> {
    let projection = Projection::parse(&Value::from(ID)).map_err(StoreError::from)?;
    let query = StoreQuery::Get { collection: request.param("collection"), ids: vec![request.param("id")], projection };
    match app.ask(query, Consistency::Linearizable, request).await.map(|result| result.value) {
        Ok(QueryAnswer::Documents(mut found)) => Ok(found.pop().flatten().map(|found| found.revision)),
        Ok(_) => Err(unexpected_answer()),
        // The write reports a missing collection, or repeats its stored outcome.
        Err(problem) if problem.status == 404 => Ok(None),
        Err(problem) => Err(problem),
    }
}
