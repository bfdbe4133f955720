//! Typed client methods for the common routes.

use super::proof::ReceiptBody;
use super::{HttpClient, HttpClientRequest, HttpResponse, Problem, foreign, segment};
use crate::protocol::replicated_log::IdempotencyKey;
use crate::service::documents::{IndexSpec, WriteReceipt, Written};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
struct WriteReply {
    receipt: ReceiptBody,
    #[serde(default)]
    changed: Value,
}

/// A document as a node returns it.
#[derive(Deserialize, Clone, PartialEq, Debug)]
pub struct RemoteDocument {
    /// Its id.
    pub id: String,
    /// The log index of the document's last change.
    pub revision: u64,
    /// The document.
    #[serde(deserialize_with = "crate::service::documents::json::value")]
    pub document: Value,
}

fn read<T: for<'de> Deserialize<'de>>(reply: &HttpResponse) -> Result<T, Problem> {
    serde_json::from_slice(&reply.body).map_err(|error| foreign(&error.to_string()))
}

fn receipt<T: for<'de> Deserialize<'de>>(reply: &HttpResponse) -> Result<WriteReceipt<T>, Problem> {
    let WriteReply { receipt: ReceiptBody { term, index, synced }, .. } = read(reply)?;
    Ok(WriteReceipt { term, index, synced, value: read(reply)? })
}

fn changed(reply: &HttpResponse) -> Result<WriteReceipt<bool>, Problem> {
    let WriteReply { receipt: ReceiptBody { term, index, synced }, changed } = read(reply)?;
    Ok(WriteReceipt { term, index, synced, value: changed == Value::Bool(true) })
}

fn of(collection: &str, rest: &str) -> String {
    format!("/v1/collections/{}{rest}", segment(collection))
}

fn one(collection: &str, id: &str) -> String {
    of(collection, &format!("/documents/{}", segment(id)))
}

/// If one of these methods fails, [`Problem::state`] says whether the request took effect.
#[allow(clippy::missing_errors_doc, reason = "said once, above")]
impl HttpClient {
    /// Creates a collection. The receipt's value says whether the collection is new.
    pub fn create_collection(&mut self, name: &str) -> Result<WriteReceipt<bool>, Problem> {
        changed(&self.call(HttpClientRequest::new("PUT", of(name, "")))?)
    }

    /// Drops a collection and its documents. The receipt's value says whether the collection existed.
    pub fn drop_collection(&mut self, name: &str) -> Result<WriteReceipt<bool>, Problem> {
        changed(&self.call(HttpClientRequest::new("DELETE", of(name, "")))?)
    }

    /// Returns the statistics of all collections.
    pub fn collections(&mut self) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("GET", "/v1/collections"))?.value()
    }

    /// Creates an index. The receipt's value says whether the index is new.
    pub fn create_index(&mut self, collection: &str, index: &IndexSpec) -> Result<WriteReceipt<bool>, Problem> {
        let IndexSpec { name, fields, unique, sparse } = index;
        let body = json!({ "fields": fields, "unique": unique, "sparse": sparse });
        let path = of(collection, &format!("/indexes/{}", segment(name)));
        changed(&self.call(HttpClientRequest::new("PUT", path).json(&body))?)
    }

    /// Inserts a document. A missing `_id` is generated.
    pub fn insert(&mut self, collection: &str, document: &Value) -> Result<WriteReceipt<Written>, Problem> {
        receipt(&self.call(HttpClientRequest::new("POST", of(collection, "/documents")).json(document))?)
    }

    /// Replaces or inserts the document with this id. If `revision` is given, the document must have that revision.
    pub fn put(
        &mut self,
        collection: &str,
        id: &str,
        document: &Value,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, Problem> {
        let request = HttpClientRequest::new("PUT", one(collection, id)).json(document);
        receipt(&self.call(at_revision(request, revision))?)
    }

    /// The document with this id, if there is one.
    pub fn get(&mut self, collection: &str, id: &str) -> Result<Option<RemoteDocument>, Problem> {
        match self.call(HttpClientRequest::new("GET", one(collection, id))) {
            Ok(reply) => read(&reply).map(Some),
            Err(problem) if problem.code == "no_document" => Ok(None),
            Err(problem) => Err(problem),
        }
    }

    /// Changes a document, at `revision` if one is given.
    pub fn patch(
        &mut self,
        collection: &str,
        id: &str,
        patch: &Value,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, Problem> {
        let request = HttpClientRequest::new("PATCH", one(collection, id)).json(patch);
        receipt(&self.call(at_revision(request, revision))?)
    }

    /// Deletes a document, at `revision` if one is given.
    pub fn delete(
        &mut self,
        collection: &str,
        id: &str,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, Problem> {
        receipt(&self.call(at_revision(HttpClientRequest::new("DELETE", one(collection, id)), revision))?)
    }

    /// Deletes all documents that match a filter.
    pub fn delete_where(&mut self, collection: &str, filter: &Value) -> Result<WriteReceipt<Written>, Problem> {
        let body = json!({ "filter": filter });
        receipt(&self.call(HttpClientRequest::new("POST", of(collection, "/delete")).json(&body))?)
    }

    /// Applies `writes` atomically. Each write has the format of `/v1/batch`.
    pub fn batch(&mut self, writes: &[Value]) -> Result<WriteReceipt<Vec<Written>>, Problem> {
        #[derive(Deserialize)]
        struct BatchResults {
            results: Vec<Written>,
        }
        let reply = self.call(HttpClientRequest::new("POST", "/v1/batch").json(&json!({ "writes": writes })))?;
        Ok(receipt::<BatchResults>(&reply)?.map(|it| it.results))
    }

    /// Returns a page of matching documents. Query and result have the format of the route `find`.
    pub fn find(&mut self, collection: &str, query: &Value) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("POST", of(collection, "/find")).json(query).idempotent())?.value()
    }

    /// Changes the first matching document, and returns it in [`Written::document`]. `update` has the format of the
    /// route `find_and_update`.
    pub fn find_and_update(&mut self, collection: &str, update: &Value) -> Result<WriteReceipt<Written>, Problem> {
        receipt(&self.call(HttpClientRequest::new("POST", of(collection, "/find_and_update")).json(update))?)
    }

    /// Returns the different values of a field. Query and result have the format of the route `distinct`.
    pub fn distinct(&mut self, collection: &str, query: &Value) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("POST", of(collection, "/distinct")).json(query).idempotent())?.value()
    }

    /// Groups documents. Query and result have the format of the route `group`.
    pub fn group(&mut self, collection: &str, query: &Value) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("POST", of(collection, "/group")).json(query).idempotent())?.value()
    }

    /// Counts the documents that match a filter.
    pub fn count(&mut self, collection: &str, filter: &Value) -> Result<u64, Problem> {
        let body = json!({ "filter": filter });
        let reply = self.call(HttpClientRequest::new("POST", of(collection, "/count")).json(&body).idempotent())?;
        reply.value()?["count"].as_u64().ok_or_else(|| foreign("no count"))
    }

    /// Returns the outcome of the write with this idempotency key.
    pub fn outcome(&mut self, key: IdempotencyKey) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("GET", format!("/v1/outcome/{key:032x}")))?.value()
    }

    /// The node that answers, and its view of the group.
    pub fn status(&mut self) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("GET", "/v1/status"))?.value()
    }
}

fn at_revision(request: HttpClientRequest, revision: Option<u64>) -> HttpClientRequest {
    match revision {
        Some(revision) => request.header("if-match", format!("\"{revision}\"")),
        None => request,
    }
}
