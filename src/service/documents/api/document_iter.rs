//! Iterators that read many documents page by page, or write them batch by batch.

use super::handle::DocumentsHandle;
use crate::protocol::replicated_log::{Consistency, IdempotencyKey};
use crate::service::documents::{DocumentError, Find, FoundDocument, Write, WriteMany, Written, next_batch_key};
use serde::de::DeserializeOwned;
use std::hash::{BuildHasher, RandomState};
use std::marker::PhantomData;

/// The documents of a query as values of type `T`: see [`DocumentsHandle::iter`].
#[derive(Debug)]
pub struct DocumentIter<T> {
    documents: DocumentsHandle,
    collection: String,
    /// The query of the next page, unless the last page was read.
    next: Option<Find>,
    page: std::vec::IntoIter<FoundDocument>,
    value: PhantomData<fn() -> T>,
}

impl DocumentsHandle {
    /// Returns all documents that a query finds, as values of your program. The iterator reads page by page
    /// ([`Find::limit`] documents each), and all pages show the same state of the collection. It blocks at the start of
    /// each page, and ends if a page cannot be read. A document that does not fit `T` gives an error, and the iterator
    /// continues with the next one.
    ///
    /// ```no_run
    /// use nodewright::documents::Find;
    /// use serde_json::Value;
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let node = nodewright::Node::new("alpha", 0, 5).has_documents(nodewright::documents::Documents::from("data/alpha").collections(["people"])).start()?;
    /// for person in node.documents().iter::<Value>("people", Find::all()) {
    ///     println!("{}", person?);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn iter<T: DeserializeOwned>(&self, collection: impl Into<String>, find: Find) -> DocumentIter<T> {
        let (documents, collection) = (self.clone(), collection.into());
        DocumentIter { documents, collection, next: Some(find), page: Vec::new().into_iter(), value: PhantomData }
    }

    /// Changes or deletes any number of documents. Each step of the iterator blocks for one atomic batch, and returns
    /// the sums so far. See [`WriteMany`] for the guarantee. The timeout applies to each batch.
    ///
    /// ```no_run
    /// use nodewright::documents::WriteMany;
    ///
    /// # let node = nodewright::Node::new("alpha", 0, 5).has_documents("data/alpha").start()?;
    /// for progress in node.documents().write_many("events", WriteMany::delete(r#"{"year": 2020}"#.parse()?)) {
    ///     println!("{} deleted", progress?.deleted);
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn write_many(&self, collection: impl Into<String>, write: WriteMany) -> WriteProgress {
        let random = || u128::from(RandomState::new().hash_one(()));
        let key = self.idempotency_key().unwrap_or_else(|| random() << 64 | random());
        let (documents, collection) = (self.clone(), collection.into());
        WriteProgress { documents, collection, rest: Some(write), key, sum: Written::default(), has_failed: false }
    }
}

impl<T: DeserializeOwned> Iterator for DocumentIter<T> {
    type Item = Result<T, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(found) = self.page.next() {
                return Some(found.read());
            }
            let find = self.next.take()?;
            let page = match self.documents.find(&self.collection, find.clone()) {
                Ok(page) => page.value,
                Err(error) => return Some(Err(error)),
            };
            // The cursor names the state of the first page. Every replica that has the state can continue.
            self.documents = self.documents.consistency(Consistency::Stale);
            self.next = page.cursor.map(|cursor| find.resume_at(cursor));
            self.page = page.documents.into_iter();
        }
    }
}

/// A write of many documents: see [`DocumentsHandle::write_many`].
///
/// The iterator ends after an error. The error describes only the last batch: the earlier batches are done.
#[derive(Debug)]
#[must_use = "the batches are written only when the iterator advances"]
pub struct WriteProgress {
    documents: DocumentsHandle,
    collection: String,
    rest: Option<WriteMany>,
    /// The idempotency key of the next batch.
    key: IdempotencyKey,
    sum: Written,
    has_failed: bool,
}

impl WriteProgress {
    /// Writes all remaining batches, and returns the sums.
    ///
    /// # Errors
    /// A batch has failed. Call this function again to continue. Within 10 minutes, a batch with an unknown outcome is
    /// not written twice.
    pub fn finish(&mut self) -> Result<Written, DocumentError> {
        self.has_failed = false;
        self.try_for_each(|batch| batch.map(drop))?;
        Ok(self.sum.clone())
    }
}

impl Iterator for WriteProgress {
    type Item = Result<Written, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        let write = self.rest.clone().filter(|_| !self.has_failed)?;
        let batch = self.documents.key(self.key).write(&self.collection, Write::Many(write.clone()));
        // The log also remembers a rejection under its key, so the next attempt needs a new key.
        if matches!(batch, Ok(_) | Err(DocumentError::Refused { at: 1.., .. })) {
            self.key = next_batch_key(self.key);
        }
        self.has_failed = batch.is_err();
        Some(batch.map(|receipt| {
            self.sum.add(&receipt.value);
            self.sum.next = receipt.value.next;
            self.rest = write.remainder(receipt.value.matched, self.sum.next.clone());
            self.sum.clone()
        }))
    }
}
