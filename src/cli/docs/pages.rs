//! Reads all pages of a query.

use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{HttpClient, HttpClientRequest, segment};
use serde_json::{Value, json};

/// A query that may scan the whole collection. All its pages show one state.
pub(super) struct Pages {
    path: String,
    /// `None` after the last page.
    query: Option<Value>,
    is_held: bool,
    at: u64,
}

impl Pages {
    pub(super) fn new(collection: &str, filter: &Value, fields: Option<&str>) -> Self {
        let query = json!({ "filter": filter, "projection": fields, "limit": 1000, "max_examined": u64::MAX });
        Pages {
            path: format!("/v1/collections/{}/find", segment(collection)),
            query: Some(query),
            is_held: false,
            at: 0,
        }
    }

    /// Lets the node keep the state until the last page, however much is written.
    pub(super) fn held(self) -> Self {
        Pages { is_held: true, ..self }
    }

    /// Returns the id and the text of each document of the next page.
    pub(super) fn next(&mut self, client: &mut HttpClient) -> Result<Option<Vec<(String, String)>>, Problem> {
        let Some(query) = &mut self.query else { return Ok(None) };
        let request = HttpClientRequest::new("POST", &self.path).json(query).idempotent();
        let request = if self.is_held { request.header(crate::service::documents::http::HOLD, "yes") } else { request };
        let mut reply = client.call(request.clone());
        // After a broken connection the client has moved on, but only the first node holds the state.
        for _ in 1..client.round() {
            if reply.as_ref().is_err_and(|problem| problem.code == "cursor_expired") {
                client.leave_node();
                reply = client.call(request.clone());
            }
        }
        let mut page = reply?.page("documents")?;
        (query["cursor"], self.at) = (page["cursor"].clone(), page["at"].as_u64().unwrap_or(0));
        self.query.take_if(|query| query["cursor"].is_null());
        let text = |found: &mut Value, name| match found.get_mut(name) {
            Some(Value::String(text)) => std::mem::take(text),
            _ => String::new(),
        };
        let all = page.get_mut("documents").and_then(Value::as_array_mut).into_iter().flatten();
        Ok(Some(all.map(|found| (text(found, "id"), text(found, "document"))).collect()))
    }

    /// Returns the index of the state that the pages show.
    pub(super) fn at(&self) -> u64 {
        self.at
    }
}
