//! Routes for single documents.

use super::problem::Problem;
use super::request::{HttpRequest, Precondition};
use super::routes::json;
use super::server::AppState;
use super::{INDEX, RECEIPT, worker};
use crate::protocol::replicated_log::Consistency;
use crate::service::documents::query::{ID, Projection};
use crate::service::documents::{
    BatchWrite, CommandResult, Document, DocumentError, FoundDocument, QueryAnswer, StoreCommand, StoreError,
    StoreQuery, StoreReadResult, Write, WriteReceipt, Written,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::Response;
use serde::Serialize;
use serde_json::Value;
use std::sync::Arc;

/// A receipt in an answer's body.
#[derive(Serialize, Clone, Copy)]
pub(super) struct ReceiptBody {
    pub(super) term: u64,
    pub(super) index: u64,
    pub(super) synced: usize,
}

impl<T> From<&WriteReceipt<T>> for ReceiptBody {
    fn from(receipt: &WriteReceipt<T>) -> Self {
        ReceiptBody { term: receipt.term, index: receipt.index, synced: receipt.synced }
    }
}

/// The response body for a single write.
#[derive(Serialize)]
struct WriteReply {
    #[serde(flatten)]
    written: Written,
    receipt: ReceiptBody,
}

/// The headers of an acknowledgement.
pub(super) fn receipt_headers(receipt: ReceiptBody) -> HeaderMap {
    let ReceiptBody { term, index, synced } = receipt;
    let mut headers = index_headers(index);
    insert(&mut headers, RECEIPT, format!("term={term},index={index},synced={synced}"));
    headers
}

/// The header of a read.
pub(super) fn index_headers(index: u64) -> HeaderMap {
    let mut headers = HeaderMap::new();
    insert(&mut headers, INDEX, index.to_string());
    headers
}

fn insert(headers: &mut HeaderMap, name: &'static str, value: String) {
    if let Ok(value) = HeaderValue::from_str(&value) {
        headers.insert(HeaderName::from_static(name), value);
    }
}

/// Builds a JSON response.
pub(super) fn answer(status: u16, headers: HeaderMap, body: &impl Serialize) -> Result<Response, Problem> {
    let body = serde_json::to_vec(body).map_err(|error| lost(&error.to_string()))?;
    Ok(json(status, headers, body))
}

/// Returns the error for a request that took effect but whose result cannot be returned.
pub(super) fn lost(why: &str) -> Problem {
    DocumentError::Done(why.to_string()).into()
}

impl AppState {
    /// Commits writes.
    pub(super) async fn write(
        &self,
        steps: Vec<BatchWrite>,
        asked: &HttpRequest,
    ) -> Result<(ReceiptBody, Vec<Written>), Problem> {
        let receipt = self.store.commit(StoreCommand::Write(steps), asked.key()?, asked.timeout()?).await?;
        worker::move_if_large(worker::result_bytes(&receipt.value)).await;
        let synced = ReceiptBody::from(&receipt);
        match receipt.value {
            CommandResult::Written(written) => Ok((synced, written)),
            CommandResult::Changed(_) => Err(lost("an answer of another kind")),
        }
    }

    /// Commits one write. The answer has this `status`, or 201 if there is a new document.
    pub(super) async fn write_one(&self, write: Write, asked: &HttpRequest, status: u16) -> Result<Response, Problem> {
        let step = BatchWrite { collection: asked.param("collection"), write };
        let (receipt, mut written) = self.write(vec![step], asked).await?;
        let written = written.pop().unwrap_or_default();
        let status = if written.inserted > 0 { 201 } else { status };
        let mut headers = receipt_headers(receipt);
        if written.revision > 0
            && let Ok(tag) = HeaderValue::from_str(&format!("\"{}\"", written.revision))
        {
            headers.insert(header::ETAG, tag);
        }
        answer(status, headers, &WriteReply { written, receipt })
    }

    /// Runs a query. A missing result is reported as a timeout.
    pub(super) async fn ask(
        &self,
        question: StoreQuery,
        level: Consistency,
        asked: &HttpRequest,
    ) -> Result<StoreReadResult<QueryAnswer>, Problem> {
        match self.store.ask(question, level, asked.timeout()?).await? {
            Some(got) => {
                worker::move_if_large(worker::answer_bytes(&got.value)).await;
                Ok(got)
            }
            None => Err(DocumentError::NotDone("nothing was read in time".into()).into()),
        }
    }
}

/// Returns the error for an answer whose type does not match the query. This indicates a bug.
pub(super) fn strange() -> Problem {
    Problem::from(StoreError::Unreadable)
}

/// Appends a found document as JSON, without parsing its text again.
pub(super) fn append_found(out: &mut Vec<u8>, found: &FoundDocument) {
    out.extend_from_slice(b"{\"id\":");
    out.extend_from_slice(Value::from(found.id.as_str()).to_string().as_bytes());
    out.extend_from_slice(format!(",\"revision\":{},\"document\":", found.revision).as_bytes());
    out.extend_from_slice(found.document.as_bytes());
    out.push(b'}');
}

pub(super) async fn add(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let collection = asked.param("collection");
    let documents = match asked.value()? {
        Value::Array(documents) => documents,
        document => return front.write_one(Write::Insert(Document::new(&document)?), &asked, 201).await,
    };
    let insert = |(at, document): (usize, Value)| match Document::new(&document) {
        Ok(document) => Ok(BatchWrite { collection: collection.clone(), write: Write::Insert(document) }),
        Err(why) => Err(Problem::from(DocumentError::Refused { at: 0, step: at, why })),
    };
    let steps = documents.into_iter().enumerate().map(insert).collect::<Result<Vec<_>, _>>()?;
    let (receipt, written) = front.write(steps, &asked).await?;
    answer(201, receipt_headers(receipt), &super::batch::BatchReply { results: written, receipt })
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
    let mut value = asked.value()?;
    if let Value::Object(fields) = &mut value {
        match fields.get(ID) {
            Some(other) if other.as_str() != Some(&id) => {
                return Err(Problem::bad("id", format!("the path names '{id}', the document's '{ID}' is {other}")));
            }
            _ => _ = fields.insert(ID.into(), Value::from(id)),
        }
    }
    let document = Document::new(&value)?;
    let condition = asked.condition()?;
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
    front.write_one(write, &asked, 200).await.map_err(|problem| condition.failed(problem))
}

pub(super) async fn patch(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let patch = asked.value()?;
    let patch = crate::service::documents::query::Patch::parse(&patch).map_err(StoreError::from)?;
    let (id, condition, upsert) = (asked.param("id"), asked.condition()?, asked.flag("upsert")?);
    if upsert && condition != Precondition::None {
        return Err(Problem::bad("upsert", "a precondition needs a document, 'upsert' creates one: send one of them"));
    }
    let write = Write::Patch { id, patch, revision: condition.revision()?, upsert };
    front.write_one(write, &asked, 200).await
}

pub(super) async fn delete(front: Arc<AppState>, asked: HttpRequest) -> Result<Response, Problem> {
    let (collection, id, condition) = (asked.param("collection"), asked.param("id"), asked.condition()?);
    let step = BatchWrite { collection: collection.clone(), write: Write::Delete(id.clone(), condition.revision()?) };
    let (receipt, mut written) = front.write(vec![step], &asked).await.map_err(|problem| condition.failed(problem))?;
    let written = written.pop().unwrap_or_default();
    if condition == Precondition::Exists && written.deleted == 0 {
        return Err(condition.failed(StoreError::NoDocument { collection, id }.into()));
    }
    answer(200, receipt_headers(receipt), &WriteReply { written, receipt })
}
