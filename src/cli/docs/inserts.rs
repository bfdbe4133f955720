//! The writes of a restore. The store runs meanwhile, so they never replace a document that another client has stored.

use super::batch::ImportBatch;
use super::failed_after_part;
use super::routes::of;
use crate::cli::CliError;
use crate::service::documents::Document;
use crate::service::documents::http::Problem;
use crate::service::documents::http::client::{HttpClient, HttpClientRequest};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Maximum number of writes per batch.
const BATCH: usize = 500;
/// So many of the taken ids are named.
const NAMED_MAX: usize = 10;

pub(super) struct Inserts<'a> {
    batch: ImportBatch,
    /// The collections and documents in `batch`.
    pending: Vec<(&'a str, String)>,
    /// The log indexes of the stored batches, which are the revisions of their documents.
    revisions: BTreeSet<u64>,
    /// The number of documents whose ids another client has taken, and the first names.
    taken: (u64, Vec<String>),
    /// The routes of the indexes that exist before their documents.
    early_indexes: Vec<String>,
}

pub(super) fn id_of(document: &str) -> Option<String> {
    Document::from_compact(document.as_bytes()).ok()?.id()
}

impl<'a> Inserts<'a> {
    pub(super) fn new() -> Self {
        Inserts {
            batch: ImportBatch::new(BATCH),
            pending: Vec::new(),
            revisions: BTreeSet::new(),
            taken: Default::default(),
            early_indexes: Vec::new(),
        }
    }

    /// Allows the index at `route` to be dropped if it keeps a document out.
    pub(super) fn may_drop(&mut self, route: String) {
        self.early_indexes.push(route);
    }

    /// Adds a document, and sends the earlier ones if their batch is full.
    pub(super) fn add(&mut self, collection: &'a str, document: &str, client: &mut HttpClient) -> Result<(), Problem> {
        if !self.batch.has_room(document) {
            self.send(client)?;
        }
        self.batch.add("insert", collection, "document", document);
        self.pending.push((collection, document.into()));
        Ok(())
    }

    pub(super) fn send(&mut self, client: &mut HttpClient) -> Result<(), Problem> {
        let mut pending = std::mem::take(&mut self.pending);
        loop {
            let problem = match self.batch.send(client) {
                Ok(index) => {
                    self.revisions.extend(index);
                    return Ok(());
                }
                Err(problem) => problem,
            };
            // A problem names no position for the first write.
            let at: usize = problem.write.unwrap_or(0);
            match problem.code.as_str() {
                "exists" if at < pending.len() => {
                    let (collection, document) = pending.remove(at);
                    let (count, named) = &mut self.taken;
                    *count += 1;
                    let id: Option<String> = id_of(&document).filter(|_| named.len() < NAMED_MAX);
                    named.extend(id.map(|id| format!("{collection}/{id}")));
                }
                "unique" | "index_entries" | "work" if !self.early_indexes.is_empty() => {
                    for route in std::mem::take(&mut self.early_indexes) {
                        client.call(HttpClientRequest::new("DELETE", route))?;
                    }
                }
                _ => return Err(problem),
            }
            pending
                .iter()
                .for_each(|(collection, document)| self.batch.add("insert", collection, "document", document));
        }
    }

    /// # Errors
    /// Documents of the backup were left out.
    pub(super) fn check_taken(&self) -> Result<(), CliError> {
        let (count @ 1.., named) = &self.taken else { return Ok(()) };
        let why = format!(
            "another client has stored {count} of the backup's ids during the restore, first {}",
            named.join(", ")
        );
        let part = "its documents stay, and all others are restored. For the backup's versions, stop the writers and restore again";
        Err(failed_after_part(CliError::failed(why), part))
    }

    /// Returns whether each document of a collection is proven to be as this restore has stored it, and each index is
    /// among the backup's `indexes`.
    pub(super) fn owns(&self, collection: &str, indexes: &Value, client: &mut HttpClient) -> Result<bool, Problem> {
        let about = |client: &mut HttpClient| -> Result<Value, Problem> {
            client.call(HttpClientRequest::new("GET", of(collection, "")))?.value()
        };
        let (before, mut query) = (about(client)?, json!({ "limit": 1000, "projection": ["_id"] }));
        loop {
            let mut page: Value = client.find(collection, &query)?;
            let is_own = |found: &Value| found["revision"].as_u64().is_some_and(|it| self.revisions.contains(&it));
            if !page["documents"].as_array().is_some_and(|documents| documents.iter().all(is_own)) {
                return Ok(false);
            }
            query["cursor"] = page["cursor"].take();
            if query["cursor"].is_null() {
                let after: Value = about(client)?;
                let is_restored =
                    |it: &Value| indexes.as_array().into_iter().flatten().any(|own| own["name"] == it["name"]);
                let has_own_indexes: bool = after["indexes"].as_array().into_iter().flatten().all(is_restored);
                return Ok(has_own_indexes && after["changed"] == before["changed"]);
            }
        }
    }
}
