//! The ring of files: its settings, the call that adds it to a node, and its handle in a running node.

mod cluster;
mod handle;
pub(crate) mod overview;

pub use crate::service::ring::durability::Durability;
pub(crate) use handle::checked;
pub use handle::{RingError, RingHandle};

use crate::base::settings::{Setting, Wrong, settings};
use crate::component::Factory;
use crate::node::cluster::FileStore;
use crate::node::{Assembly, Node, Part, PartId};
use crate::protocol::client_access::ClientAccess;
use crate::protocol::overview::{Composition, Sources};
use crate::protocol::replicated_log;
use crate::runtime::Handle;
use crate::service::ring::catalog::{self, Catalog};
use crate::service::ring::chunk_store::{self, ChunkStore};
use crate::service::ring::member;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use toml::Value;

/// The id of the part that [`Node::has_ring`] adds.
pub(crate) const PART: PartId = PartId::new(50, "ring");

/// Size of the disk reserve, which allows deletions on a full disk.
const RESERVE_BYTES: u64 = 16 << 20;

settings! {
    /// File store: large files in parts, with copies on several nodes. Clients use the node's port.
    Ring = "ring" {
        /// The node's directory. It also contains the replicated log.
        dir: PathBuf = "data".into(), from |dir: impl Into<PathBuf>| dir.into();
        /// Number of copies of each part, 1 to 8. Without this setting: 3 in a ring that was founded by five or more
        /// voters, and otherwise 2.
        copies: Option<u8> = None, from |copies: u8| Some(copies), as "3";
        /// Stores a file even if only one of several nodes can take it. Until the ring has made a second copy, the loss
        /// of that node loses the file.
        allow_one_copy: bool = false;
        /// Smallest part of a file. Small files are stored on fewer nodes then. 0: one part for each node.
        min_part: u64 = 0;
        /// Cuts files into parts of exactly equal size. Otherwise, parts end at whole MiB.
        exact_split: bool = false;
        /// When to acknowledge a file. strict: all copies are synced to disk; group: all copies are written, and synced
        /// within 100 ms; none: all copies are written.
        durability: Durability = Durability::Strict;
        /// Time in which deleted and overwritten files can be restored.
        undo: Duration = Duration::from_secs(600);
        /// Time after which other nodes get the copies of a node that stays dead. 0: never.
        repair_after: Duration = Duration::from_secs(600);
        /// Parts below 64 KiB also get a file in `content/` or `backup/`, for people who look into the directory.
        visible_parts: bool = false;
        /// Larger files are refused. Without this setting: 1 PiB.
        max_file_size: Option<u64> = None, from |bytes: u64| Some(bytes), as "\"10GiB\"";
        /// File with a token, in one line. Every client must send `AUTH <token>` first. Without a token, clients on
        /// other machines are rejected.
        token_file: Option<PathBuf> = None, from |path: impl Into<PathBuf>| Some(path.into()), as "\"ring.token\"";
    }
}

/// The ring's store in this directory, with the default settings.
impl<P: Into<PathBuf>> From<P> for Ring {
    fn from(dir: P) -> Self {
        Ring::default().dir(dir)
    }
}

impl Setting for Durability {
    fn accepts() -> String {
        "one of \"strict\", \"group\", \"none\"".into()
    }

    fn read(value: &Value) -> Option<Self> {
        value.as_str()?.parse().ok()
    }

    fn write(&self) -> Option<String> {
        Some(format!("\"{self}\""))
    }

    fn variable(text: &str) -> Value {
        String::variable(text)
    }
}

impl Node {
    /// Adds the ring's file store. Files are stored in parts, with copies on several nodes, under names
    /// that all nodes know. Clients send its text protocol to the node's port; `netcat` is such a client.
    ///
    /// The store uses the replicated log, which is added too ([`Node::has_replicated_log`]). Use the
    /// same settings on all voters. Needs the feature `ring`, which is on by default.
    ///
    /// ```
    /// use nodewright::Node;
    /// use nodewright::ring::Ring;
    ///
    /// assert!(Node::new("alpha", 7000, 5).has_ring("nodes/7000").plan().is_ok());
    /// assert!(Node::new("beta", 7001, 5).has_ring(Ring::from("nodes/7001").copies(3)).plan().is_ok());
    /// ```
    pub fn has_ring(&mut self, ring: impl Into<Ring>) -> &mut Self {
        crate::runtime::keep_freed_blocks();
        let ring = ring.into();
        let call = format!(".has_ring({:?})", ring.dir);
        self.exchangeable_log_at(ring.dir.clone(), call.clone());
        self.add_part(PART, RingPart { ring, call })
    }
}

impl Ring {
    /// Returns all values that cannot be used.
    fn check(&self, node: &Node) -> Vec<Wrong> {
        let copies = self.copies.filter(|copies| !(1..=8).contains(copies));
        let copies =
            copies.map(|it| Wrong::new(format!("Ring::copies({it})"), "a part has 1 to 8 copies", "copies(2)"));
        copies.into_iter().chain(self.access(node).err()).collect()
    }

    /// Returns which clients the ring serves on `node`.
    fn access(&self, node: &Node) -> Result<ClientAccess, Wrong> {
        node.client_access("Ring", self.token_file.as_deref())
    }
}

/// The ring's catalog in the log. Every node has this part, because a node without the ring may share its log with
/// nodes that have one.
struct CatalogPart;

/// Adds the part that a node needs even without [`Node::has_ring`].
pub(crate) fn add_catalog(node: &mut Node) {
    node.add_part(PartId::new(51, "ring.catalog"), CatalogPart);
}

impl Part for CatalogPart {
    fn add_machines(&self, node: &Node, log: replicated_log::Config) -> replicated_log::Config {
        let has_ring = node.has_part(PART);
        let catalog = if has_ring { Catalog::default } else { Catalog::without_ring };
        let log = log.machine(catalog::CHANNEL, move || Box::new(catalog()));
        replicated_log::Config { asks_before_forgetting: has_ring, ..log }
    }

    fn file_store(&self) -> Option<&dyn FileStore> {
        Some(&cluster::RingFiles)
    }
}

/// The ring of a node.
struct RingPart {
    ring: Ring,
    /// The builder call that has added the ring.
    call: String,
}

impl Part for RingPart {
    fn check(&self, node: &Node) -> Vec<Wrong> {
        self.ring.check(node)
    }

    fn has_token(&self) -> bool {
        self.ring.token_file.is_some()
    }

    fn lacks_token(&self) -> bool {
        !self.has_token()
    }

    fn has_port_clients(&self) -> bool {
        true
    }

    fn add_components(&self, node: &Node, assembly: &mut Assembly<'_>) {
        let RingPart { ring, call } = self;
        let usual = member::Config::default();
        let config = member::Config {
            extent_bytes: usual.extent_bytes,
            address: node.client_address(),
            wall_ms: Arc::new(assembly.driver().wall_ms()),
            copies: ring.copies.unwrap_or(usual.copies),
            takes_default_copies: ring.copies.is_none(),
            allows_one_copy: ring.allow_one_copy,
            min_part: ring.min_part,
            exact: ring.exact_split,
            durability: ring.durability,
            undo: ring.undo,
            repair_after: Some(ring.repair_after).filter(|time| !time.is_zero()),
            size_max: ring.max_file_size.map_or(usual.size_max, |bytes| bytes.min(usual.size_max)),
            access: ring.access(node).unwrap_or(ClientAccess::Nobody), // a node with a wrong token file does not start
            may_join: node.may_change_cluster(),
            shares_log: node.log_has_other_users(),
            #[cfg(feature = "lab")]
            mutant: None,
        };
        let store = chunk_store::Config {
            reserve_bytes: RESERVE_BYTES,
            visible_parts: ring.visible_parts,
            ..Default::default()
        };
        assembly.add(Factory::new(move || ChunkStore::new(store)), call);
        assembly.add(Factory::new(move || member::RingMember::new(config.clone())), call);
    }

    fn add_sources(&self, has: &mut Composition, sources: &mut Sources) {
        has.files = true;
        overview::add_sources(sources);
    }

    fn readiness_problem(&self, node: &Handle, timeout: Duration) -> Option<String> {
        overview::missing_copies(node, timeout)
    }
}
