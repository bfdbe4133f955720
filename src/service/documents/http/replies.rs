//! Successful responses: their JSON bodies and their headers.

use super::problem::Problem;
use super::{INDEX, RECEIPT};
use crate::service::documents::{DocumentError, FoundDocument, StoreError, WriteReceipt, Written};
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use serde::Serialize;
use std::io::Write;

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
pub(super) struct WriteReply {
    #[serde(flatten)]
    pub(super) written: Written,
    pub(super) receipt: ReceiptBody,
}

/// The response body for a batch.
#[derive(Serialize)]
pub(super) struct BatchReply {
    pub(super) results: Vec<Written>,
    pub(super) receipt: ReceiptBody,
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

pub(super) fn insert(headers: &mut HeaderMap, name: &'static str, value: String) {
    if let Ok(value) = HeaderValue::try_from(value) {
        headers.insert(HeaderName::from_static(name), value);
    }
}

/// Builds a JSON response.
pub(super) fn answer(status: u16, headers: HeaderMap, body: &impl Serialize) -> Result<Response, Problem> {
    let body = serde_json::to_vec(body).map_err(|error| answer_lost(&error.to_string()))?;
    Ok(json(status, headers, body))
}

/// Returns the error for a request that took effect but whose result cannot be returned.
pub(super) fn answer_lost(why: &str) -> Problem {
    DocumentError::Done(why.to_string()).into()
}

/// Returns the error for an answer whose type does not match the query. This indicates a bug.
pub(super) fn unexpected_answer() -> Problem {
    Problem::from(StoreError::Unreadable)
}

/// Appends a found document as JSON, without parsing its text again.
pub(super) fn append_found(out: &mut Vec<u8>, found: &FoundDocument) {
    out.extend_from_slice(b"{\"id\":");
    // A write to memory cannot fail.
    let _ = serde_json::to_writer(&mut *out, &found.id);
    let _ = write!(out, ",\"revision\":{},\"document\":", found.revision);
    out.extend_from_slice(found.document.as_bytes());
    out.push(b'}');
}

/// JSON with a status and headers.
pub(super) fn json(status: u16, headers: HeaderMap, body: Vec<u8>) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::OK);
    *response.headers_mut() = headers;
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}
