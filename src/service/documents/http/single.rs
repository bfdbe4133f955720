//! Routes for single documents.

use super::problem::Problem;
use super::replies::{
    BatchReply, WriteReply, answer, append_found, index_headers, insert, json, receipt_headers, strange,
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

pub(super) async fn add(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let collection = asked.param("collection");
    let text = asked.text()?;
    if !text.starts_with(b"[") {
        return front.write_one(Write::Insert(Document::from_compact(&text)?), &asked, 201).await;
    }
    check_writes(&text)?;
    let insert = |(at, document)| match Document::from_compact(document) {
        Ok(document) => Ok(BatchWrite { collection: collection.clone(), write: Write::Insert(document) }),
        Err(why) => Err(Problem::from(DocumentError::Refused { at: 0, step: at, why })),
    };
    let steps = elements(&text).enumerate().map(insert).collect::<Result<Vec<_>, _>>()?;
    let (receipt, written) = front.write(steps, &asked).await?;
    answer(201, receipt_headers(receipt), &BatchReply { results: written, receipt })
}

pub(super) async fn get(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let (collection, id) = (asked.param("collection"), asked.param("id"));
    let projection = asked.query.get("projection").map_or(Value::Null, |names| Value::from(names.as_str()));
    let projection = Projection::parse(&projection).map_err(StoreError::from)?;
    let question = StoreQuery::Get { collection: collection.clone(), ids: vec![id.clone()], projection };
    let got = front.ask(question, asked.level()?, &asked).await?;
    let QueryAnswer::Documents(mut found) = got.value else { return Err(strange()) };
    let Some(found) = found.pop().flatten() else {
        return Err(StoreError::NoDocument { collection, id }.into());
    };
    let tag = format!("\"{}\"", found.revision);
    let mut headers = index_headers(got.applied);
    insert(&mut headers, "etag", tag.clone());
    let known = asked.headers.get(header::IF_NONE_MATCH).and_then(|known| known.to_str().ok()).unwrap_or_default();
    if known.split(',').map(str::trim).any(|known| known == "*" || known.trim_start_matches("W/") == tag) {
        let mut unchanged = json(304, headers, Vec::new());
        unchanged.headers_mut().remove(header::CONTENT_TYPE);
        return Ok(unchanged);
    }
    let mut body = Vec::with_capacity(found.document.len() + 96);
    append_found(&mut body, &found);
    body.pop();
    body.extend_from_slice(format!(",\"index\":{}}}", got.applied).as_bytes());
    Ok(json(200, headers, body))
}

pub(super) async fn put(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let id = asked.param("id");
    let document = Document::from_compact(&asked.text()?)?.with_id(|| id.clone())?;
    if let Some(other) = document.id().filter(|other| *other != id) {
        return Err(Problem::bad(
            "id",
            format!("the path names '{id}', the document's '{ID}' is {}", Value::from(other)),
        ));
    }
    // An id from the path is not checked yet.
    let document = Document::from_compact(document.as_bytes())?;
    conditionally(&front, &asked, |condition| put_if(&front, &asked, document.clone(), condition)).await
}

async fn put_if(
    front: &AppState,
    asked: &HttpRequest,
    document: Document,
    condition: Precondition,
) -> Result<Response, Problem> {
    let write = match condition {
        Precondition::Absent if asked.flag("replace")? => {
            return Err(Problem::bad(
                "replace",
                "'replace' needs a document, If-None-Match needs none: send one of them",
            ));
        }
        Precondition::Absent => Write::Insert(document),
        Precondition::None if !asked.flag("replace")? => Write::Upsert(document),
        Precondition::None | Precondition::Exists => Write::Replace(document, None),
        Precondition::Revision(revision) => Write::Replace(document, Some(revision)),
    };
    front.write_one(write, asked, 200).await.map_err(|problem| condition.failed(problem))
}

pub(super) async fn patch(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let patch = asked.patch(&asked.param("id"))?;
    // A backend may forward its users' merge patches after it has checked their names. `$set` would evade that check.
    if patch.has_operators() && declares_merge_patch(&asked) {
        let why =
            format!("a body of the type {MERGE_PATCH} has no operators such as '$set': send it as application/json");
        return Err(Problem::bad("query", why));
    }
    conditionally(&front, &asked, |condition| patch_if(&front, &asked, patch.clone(), condition)).await
}

fn declares_merge_patch(asked: &HttpRequest) -> bool {
    asked.headers.get_all(header::CONTENT_TYPE).iter().any(|value| {
        let mut parts = value.as_bytes().split(|byte| b";,".contains(byte));
        parts.any(|part| part.trim_ascii().eq_ignore_ascii_case(MERGE_PATCH.as_bytes()))
    })
}

async fn patch_if(
    front: &AppState,
    asked: &HttpRequest,
    patch: Patch,
    condition: Precondition,
) -> Result<Response, Problem> {
    let (id, upsert) = (asked.param("id"), asked.flag("upsert")?);
    if upsert && condition != Precondition::None {
        return Err(Problem::bad("upsert", "a precondition needs a document, 'upsert' creates one: send one of them"));
    }
    let write = Write::Patch { id, patch, revision: condition.revision()?, upsert };
    front.write_one(write, asked, 200).await
}

pub(super) async fn delete(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    conditionally(&front, &asked, |condition| delete_if(&front, &asked, condition)).await
}

async fn delete_if(front: &AppState, asked: &HttpRequest, condition: Precondition) -> Result<Response, Problem> {
    let (collection, id) = (asked.param("collection"), asked.param("id"));
    let step = BatchWrite { collection: collection.clone(), write: Write::Delete(id.clone(), condition.revision()?) };
    let (receipt, mut written) = front.write(vec![step], asked).await.map_err(|problem| condition.failed(problem))?;
    let written = written.pop().unwrap_or_default();
    if condition == Precondition::Exists && written.deleted == 0 {
        return Err(condition.failed(StoreError::NoDocument { collection, id }.into()));
    }
    answer(200, receipt_headers(receipt), &WriteReply { written, receipt })
}

/// Calls `write` with the request's precondition. A command has room for one revision, so of a list it gets the
/// document's present revision. The store checks that revision again, atomically with the write.
async fn conditionally<F: Future<Output = Result<Response, Problem>>>(
    front: &AppState,
    asked: &HttpRequest,
    write: impl Fn(Precondition) -> F,
) -> Result<Response, Problem> {
    let mut conditions = asked.conditions()?;
    if conditions.len() > 1 {
        let present = present_revision(front, asked).await?.map(Precondition::Revision);
        conditions.sort_by_key(|condition| Some(*condition) != present);
    }
    let mut result = write(conditions[0]).await;
    // An earlier attempt with this idempotency key may have chosen another revision. Only the same command gets the
    // stored outcome.
    for condition in &conditions[1..] {
        if !result.as_ref().is_err_and(|problem| problem.code == StoreError::KeyReused.code()) {
            break;
        }
        result = write(*condition).await;
    }
    result
}

async fn present_revision(front: &AppState, asked: &HttpRequest) -> Result<Option<u64>, Problem> {
    let projection = Projection::parse(&Value::from(ID)).map_err(StoreError::from)?;
    let question = StoreQuery::Get { collection: asked.param("collection"), ids: vec![asked.param("id")], projection };
    match front.ask(question, Consistency::Linearizable, asked).await.map(|got| got.value) {
        Ok(QueryAnswer::Documents(mut found)) => Ok(found.pop().flatten().map(|found| found.revision)),
        Ok(_) => Err(strange()),
        // The write reports a missing collection, or repeats its stored outcome.
        Err(problem) if problem.status == 404 => Ok(None),
        Err(problem) => Err(problem),
    }
}
