//! Writes that take effect together.

use crate::base::error::Effect;
use crate::service::documents::BATCH_BYTES_MAX;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{HttpClient, HttpClientRequest};
use serde_json::Value;

/// Space of one write in a log entry besides its document: the names of the collection and of the operation, the
/// document's length, and the id that a new document gets.
const WRITE_BYTES: usize = 160;

/// Writes for `POST /v1/batch`. The writes stay within the limits of a batch, and take effect together or not at all.
pub(super) struct ImportBatch {
    /// The start of the request's body, as JSON text.
    body: String,
    writes: usize,
    writes_max: usize,
    /// Upper bound for the size of the writes in the log, in bytes.
    bytes: usize,
}

impl ImportBatch {
    /// An empty batch for at most `writes_max` writes.
    pub(super) fn new(writes_max: usize) -> Self {
        ImportBatch { body: String::new(), writes: 0, writes_max, bytes: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes == 0
    }

    /// Whether a further write with `value` fits. Every document that the store accepts fits into an empty batch.
    pub(super) fn has_room(&self, value: &str) -> bool {
        self.is_empty() || self.writes < self.writes_max && self.bytes + WRITE_BYTES + value.len() <= BATCH_BYTES_MAX
    }

    /// Adds the operation `op` on `collection`. `value` is the JSON text of its `field`: a document or an id.
    pub(super) fn add(&mut self, op: &str, collection: &str, field: &str, value: &str) {
        self.body += if self.is_empty() { "{\"writes\":[" } else { "," };
        let collection = Value::from(collection);
        self.body += &format!("{{\"op\":\"{op}\",\"collection\":{collection},\"{field}\":{value}}}");
        self.writes += 1;
        self.bytes += WRITE_BYTES + value.len();
    }

    /// Sends the writes and empties the batch. Returns their log index, if the answer has one.
    pub(super) fn send(&mut self, client: &mut HttpClient) -> Result<Option<u64>, Problem> {
        if self.is_empty() {
            return Ok(None);
        }
        let ImportBatch { body, .. } = std::mem::replace(self, ImportBatch::new(self.writes_max));
        match client.call(HttpClientRequest::new("POST", "/v1/batch").body(body + "]}")) {
            Err(problem) if problem.state != Effect::Done => Err(problem),
            reply => Ok(reply
                .ok()
                .and_then(|it| it.headers.get(crate::service::documents::http::INDEX)?.to_str().ok()?.parse().ok())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::documents::DOCUMENT_BYTES_MAX;

    #[test]
    fn a_batch_holds_any_document_and_a_large_document_stays_alone() {
        let largest = "x".repeat(DOCUMENT_BYTES_MAX);
        let mut batch = ImportBatch::new(500);
        assert!(batch.has_room(&largest));
        batch.add("insert", "people", "document", &largest);
        assert!(!batch.has_room("{}"));
        let (half, mut batch) = ("x".repeat(BATCH_BYTES_MAX / 2), ImportBatch::new(500));
        batch.add("insert", "people", "document", &half);
        assert!(!batch.has_room(&half) && batch.has_room("{}"));
        let mut few = ImportBatch::new(1);
        few.add("delete", "people", "id", "\"ada\"");
        assert!(!few.has_room("{}"));
    }
}
