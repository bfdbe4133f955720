//! The document store: its settings, and the calls that add it to a node.

use crate::base::error::CallError;
use crate::base::settings::{Wrong, settings};
use crate::base::time::Time;
use crate::component::Factory;
use crate::node::overview::sources::probe;
use crate::node::{Assembly, Node, Part, PartId, Running, has_group};
use crate::protocol::overview::{BudgetUse, CollectionOverview, Composition, Cx, Fact, Sources};
use crate::protocol::replicated_log::{self, Consistency};
use crate::service::documents::{
    CHANNEL, CollectionStats, CountRefusedUploads, DocumentState, DocumentStore, NAME, QueryAnswer, RunQuery,
    StoreLimits, StoreQuery, forget_through,
};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The id of the part that [`Node::has_documents`] adds.
pub(super) const PART: PartId = PartId::new(30, "documents");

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
        for name in &self.collections {
            if let Err(why) = crate::service::documents::check_name(name) {
                wrong.push(Wrong::new(format!("Documents::collections([{name:?}])"), why, "collections([\"people\"])"));
            }
        }
        wrong
    }

    fn limits(&self) -> StoreLimits {
        StoreLimits { bytes_max: self.bytes_max, ..StoreLimits::default() }
    }

    fn add_machine(&self, log: replicated_log::Config) -> replicated_log::Config {
        let limits = self.limits();
        log.machine(CHANNEL, move || Box::new(DocumentState::new(limits)))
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
        self.add_part(PART, DocumentsPart { settings: documents, call })
    }
}

/// The document store of a node.
struct DocumentsPart {
    settings: Documents,
    /// The builder call that has added the store.
    call: String,
}

impl Part for DocumentsPart {
    fn check(&self, _: &Node) -> Vec<Wrong> {
        self.settings.check()
    }

    /// A replica never moves to another cluster, because it would lose its documents.
    fn objection_to_joining(&self, dir: &Path) -> Option<String> {
        let why = "has a store of its own and cannot join another one: name an empty directory to join, or leave \
                   out the members to join to continue this store (nothing was changed)";
        has_group(dir).then(|| format!("{} {why}", dir.display()))
    }

    fn add_machines(&self, _: &Node, log: replicated_log::Config) -> replicated_log::Config {
        self.settings.add_machine(log)
    }

    fn add_components(&self, _: &Node, assembly: &mut Assembly<'_>) {
        let (collections, clock) = (self.settings.collections.clone(), assembly.driver().wall_ms());
        assembly.add(Factory::new(move || DocumentStore::new(collections.clone()).with_clock(clock)), &self.call);
    }

    fn add_sources(&self, has: &mut Composition, sources: &mut Sources) {
        has.documents = true;
        sources.probes.push(probe_collections);
    }

    fn memory_ceiling(&self, component: &str) -> Option<u64> {
        (component == NAME).then(|| self.settings.limits().memory_ceiling())
    }

    fn metrics(&self, node: &Running, timeout: Duration) -> Vec<(&'static str, &'static str, u64)> {
        let (name, help) = ("documents_uploads_overloaded_total", "Writes above 1 MiB that found their queue full.");
        Vec::from_iter(node.node_handle().call(CountRefusedUploads, timeout).ok().map(|refused| (name, help, refused)))
    }

    /// Snapshots hold the history of changes, so a deleted document takes space until that history is dropped.
    fn before_compaction(&self, node: &Running, timeout: Duration) -> Result<(), CallError> {
        let chores = node.call(RunQuery { query: StoreQuery::Chores, level: Consistency::Stale }, timeout);
        let Ok(QueryAnswer::Chores(chores)) = chores.map(|read| read.value) else { return Ok(()) };
        chores.deletion.map(|deletion| node.call(forget_through(deletion), timeout)).transpose().map(drop)
    }
}

/// The store's state machine, without the service.
struct MachinePart;

/// Lets the node's log apply the store's entries, even if the node does not serve documents.
pub(crate) fn add_state_machine(node: &mut Node) {
    node.add_part(PartId::new(31, "documents.machine"), MachinePart);
}

impl Part for MachinePart {
    fn add_machines(&self, node: &Node, log: replicated_log::Config) -> replicated_log::Config {
        if node.has_part(PART) { log } else { Documents::default().add_machine(log) }
    }
}

/// Reads the sizes of the collections for the overview.
pub(crate) fn probe_collections(deadline: Time, cx: Cx<'_, '_>) {
    probe(RunQuery { query: StoreQuery::Collections, level: Consistency::Stale }, deadline, cx, |answer| {
        let QueryAnswer::Collections(stats) = answer.value else { return None };
        let describe = |CollectionStats { name, documents, bytes, changed, .. }| {
            (CollectionOverview { name, documents, bytes, behind: String::new() }, changed)
        };
        let budget = BudgetUse { bytes: stats.bytes, bytes_max: stats.budget };
        Some(Fact::Collections(stats.collections.into_iter().map(describe).collect(), budget))
    });
}
