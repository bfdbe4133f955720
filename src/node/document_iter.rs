//! All documents that a query finds, page by page.

use super::documents::DocumentsHandle;
use crate::protocol::replicated_log::Consistency;
use crate::service::documents::{DocumentError, Find, FoundDocument};
use serde::de::DeserializeOwned;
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
    /// each page, and ends after an error.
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
