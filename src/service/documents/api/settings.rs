//! The document store: its settings, and the calls that add it to a node.

use crate::base::settings::{Wrong, settings};
use crate::node::builder::Node;
#[cfg(feature = "documents")]
use crate::node::part::{Assembly, Driver};
use crate::node::part::{Part, Tables};
use crate::protocol::overview::Composition;
#[cfg(feature = "documents")]
use crate::{
    component::Factory,
    protocol::replicated_log,
    service::documents::{CHANNEL, DocumentState, DocumentStore, StoreLimits},
};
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
    fn check(&self) -> Vec<Wrong> {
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
        self.parts.documents.added = Some((documents, call));
        self
    }
}

/// The document store in a node under construction.
#[derive(Default)]
pub(crate) struct DocumentsPart {
    /// The settings, with the call that added the store.
    added: Option<(Documents, String)>,
}

impl DocumentsPart {
    /// Returns the most memory that the store can take, in bytes.
    #[cfg(feature = "documents")]
    pub(crate) fn memory_ceiling(&self) -> Option<u64> {
        let (settings, _) = self.added.as_ref()?;
        Some(StoreLimits { bytes_max: settings.bytes_max, ..StoreLimits::default() }.memory_ceiling())
    }

    pub(crate) fn is_added(&self) -> bool {
        self.added.is_some()
    }
}

impl Part for DocumentsPart {
    fn tables(tables: &mut impl Tables) {
        tables.table::<Documents>(Node::has_documents);
    }

    fn check(&self, _: &Node) -> Vec<Wrong> {
        let Some((settings, call)) = &self.added else { return Vec::new() };
        let mut wrong = settings.check();
        if cfg!(not(feature = "documents")) {
            let problem = "this program was built without the document store";
            wrong.push(Wrong::new(call, problem, "build it with the feature `documents`"));
        }
        wrong
    }

    /// A replica never changes its group.
    #[cfg(feature = "documents")]
    fn objection_to_joining(&self, dir: &std::path::Path) -> Option<String> {
        let why = "has a store of its own and cannot join another one: name an empty directory to join, or leave \
                   out the members to join to continue this store (nothing was changed)";
        (self.is_added() && crate::node::identity::has_group(dir)).then(|| format!("{} {why}", dir.display()))
    }

    #[cfg(feature = "documents")]
    fn add_machines(&self, node: &Node, _: Driver, log: replicated_log::Config) -> replicated_log::Config {
        let bytes_max = match &self.added {
            Some((settings, _)) => settings.bytes_max,
            None if node.parts.log.has_every_machine() => Documents::default().bytes_max,
            None => return log,
        };
        let limits = StoreLimits { bytes_max, ..StoreLimits::default() };
        log.machine(CHANNEL, move || Box::new(DocumentState::new(limits)))
    }

    #[cfg(feature = "documents")]
    fn add_components(&self, _: &Node, assembly: &mut Assembly<'_>) {
        let Some((settings, call)) = &self.added else { return };
        let (collections, clock) = (settings.collections.clone(), assembly.driver().wall_ms());
        assembly.add(Factory::new(move || DocumentStore::new(collections.clone()).with_clock(clock)), call);
    }

    fn add_sources(&self, overview: &mut Composition) {
        overview.documents = self.is_added();
    }
}
