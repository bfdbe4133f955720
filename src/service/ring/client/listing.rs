//! Reads a list page by page.

use super::pool::Pool;
use crate::service::ring::client_rules::{FolderEntry, ListPage};
use crate::service::ring::text::{ClientError, ListRequest, RingRequest};
use std::sync::Arc;

/// The entries of a list, from its first page on. An error is the last item.
pub(super) struct Listing {
    pool: Arc<Pool>,
    verb: fn(ListRequest) -> RingRequest,
    entries: std::vec::IntoIter<FolderEntry>,
    next: Option<ListRequest>,
}

impl Listing {
    pub(super) fn new(pool: Arc<Pool>, verb: fn(ListRequest) -> RingRequest, first: ListRequest) -> Self {
        Listing { pool, verb, entries: Vec::new().into_iter(), next: Some(first) }
    }

    fn read_page(&mut self, list: ListRequest) -> Result<(), ClientError> {
        let request = self.pool.reading((self.verb)(list.clone()));
        let page = ListPage::read(&self.pool.retry(|| self.pool.with(|connection| connection.ask(&request)))?)?;
        (self.entries, self.next) = (page.entries.into_iter(), page.after.map(|after| ListRequest { after, ..list }));
        Ok(())
    }
}

impl Iterator for Listing {
    type Item = Result<FolderEntry, ClientError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.entries.as_slice().is_empty() {
            let list = self.next.take()?;
            if let Err(error) = self.read_page(list) {
                return Some(Err(error));
            }
        }
        self.entries.next().map(Ok)
    }
}
