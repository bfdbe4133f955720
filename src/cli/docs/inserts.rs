//! The writes of a restore. The store runs meanwhile, so they never replace a document that another client has stored.

use super::batch::ImportBatch;
use super::routes::of;
use crate::cli::CliError;
use crate::http::Problem;
use crate::http::client::{HttpClient, HttpClientRequest};
use crate::service::documents::Document;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of writes per batch.
const BATCH: usize = 500;
/// So many of the taken ids are named.
const NAMED_MAX: usize = 10;

pub(super) struct Inserts<'a> {
    batch: ImportBatch,
    /// The collections and documents in `batch`.
    pending: Vec<(&'a str, String)>,
    /// For each collection, the number of documents that may have been stored.
    sent: BTreeMap<&'a str, u64>,
    /// The documents whose ids another client has taken: their number, the first names, and their collections.
    taken: (u64, Vec<String>, BTreeSet<&'a str>),
}

pub(super) fn id_of(document: &str) -> Option<String> {
    Document::from_compact(document.as_bytes()).ok()?.id()
}

impl<'a> Inserts<'a> {
    pub(super) fn new() -> Self {
        Inserts {
            batch: ImportBatch::new(BATCH),
            pending: Vec::new(),
            sent: BTreeMap::new(),
            taken: Default::default(),
        }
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
        pending.iter().for_each(|(collection, _)| *self.sent.entry(collection).or_default() += 1);
        while let Err(problem) = self.batch.send(client) {
            let at = problem.write.filter(|at| problem.code == "exists" && *at < pending.len());
            let (collection, document) = pending.remove(at.ok_or(problem)?);
            let (count, named, collections) = &mut self.taken;
            *count += 1;
            named.extend(id_of(&document).filter(|_| named.len() < NAMED_MAX).map(|id| format!("{collection}/{id}")));
            collections.insert(collection);
            pending
                .iter()
                .for_each(|(collection, document)| self.batch.add("insert", collection, "document", document));
        }
        Ok(())
    }

    /// # Errors
    /// Documents of the backup were left out.
    pub(super) fn check_taken(&self) -> Result<(), CliError> {
        let (count @ 1.., named, _) = &self.taken else { return Ok(()) };
        Err(CliError::failed(format!(
            "another client has stored {count} of the backup's ids during the restore, first {}: its documents stay, \
             and all others are restored. For the backup's versions, stop the writers and restore again",
            named.join(", ")
        )))
    }

    /// Returns whether a collection is seen to have documents that are not from the backup.
    pub(super) fn has_other_writer(&self, collection: &str, client: &mut HttpClient) -> bool {
        let stats = client.call(HttpClientRequest::new("GET", of(collection, ""))).and_then(|reply| reply.value());
        let stored: u64 = stats.ok().and_then(|stats| stats["documents"].as_u64()).unwrap_or(0);
        self.taken.2.contains(collection) || stored > self.sent.get(collection).copied().unwrap_or(0)
    }
}
