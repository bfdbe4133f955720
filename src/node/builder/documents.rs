//! The document store: its settings, and the calls that add it to a node.

use super::Node;
use crate::settings::{Wrong, settings};
use std::path::PathBuf;

settings! {
    /// Document store: collections of JSON documents on all voters. A write is acknowledged when a majority has synced it.
    Documents = "documents" {
        /// The node's directory. It also contains the replicated log.
        dir: PathBuf = "data".into(), from |dir: impl Into<PathBuf>| dir.into();
        /// Collections that the node creates at its start if they do not exist.
        collections: Vec<String> = Vec::new(),
            from |names: impl IntoIterator<Item: Into<String>>| names.into_iter().map(Into::into).collect();
        /// Memory limit in bytes, including all indexes. Writes beyond the limit are refused. A new value holds for
        /// later writes once all voters have it; a lower value deletes nothing.
        bytes_max: u64 = 1 << 30;
    }
}

/// The store in this directory, with the default settings.
impl<P: Into<PathBuf>> From<P> for Documents {
    fn from(dir: P) -> Self {
        Documents::default().dir(dir)
    }
}

impl Documents {
    /// Returns all values that cannot be used.
    pub(in crate::node) fn check(&self) -> Vec<Wrong> {
        let mut wrong = Vec::new();
        if self.bytes_max < 1 << 20 {
            let problem = "the store needs at least 1 MiB";
            wrong.push(Wrong::new(format!("Documents::bytes_max({})", self.bytes_max), problem, "bytes_max(1 << 30)"));
        }
        #[cfg(feature = "documents")]
        for name in &self.collections {
            if let Err(why) = crate::service::documents::check_name(name) {
                wrong.push(Wrong::new(format!("Documents::collections([{name:?}])"), why, "collections([\"people\"])"));
            }
        }
        wrong
    }
}

impl Node {
    /// Adds the document store: collections of JSON documents on all voters. A write is acknowledged
    /// when a majority of the voters has synced it.
    ///
    /// The store uses the replicated log, which is added too ([`Node::has_replicated_log`]). Use the
    /// same settings on all voters. Needs the feature `documents`, which is on by default.
    ///
    /// ```
    /// use nodewright::documents::Documents;
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_documents("data/alpha").plan().is_ok());
    ///
    /// let documents = Documents::from("data/beta").collections(["people"]);
    /// assert!(Node::new("beta", 0, 5).has_documents(documents).plan().is_ok());
    /// ```
    pub fn has_documents(&mut self, documents: impl Into<Documents>) -> &mut Self {
        let documents = documents.into();
        let call = format!(".has_documents({:?})", documents.dir);
        self.log_at(documents.dir.clone(), call.clone());
        self.documents = Some((documents, call));
        self.apply_changes()
    }
}
