//! The ring of files: its settings, the call that adds it to a node, and its handle in a running node.

mod handle;

pub use crate::service::ring::durability::Durability;
pub use handle::{RingError, RingHandle};

use super::builder::Node;
use crate::component::{Factory, RequestedComponent};
use crate::protocol::client_access::ClientAccess;
use crate::service::ring::member;
use crate::service::ring::part_store::PartStore;
use crate::settings::{Setting, Wrong, settings};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use toml::Value;

/// Size of the ballast file, which reserves space for deletions on a full disk.
const BALLAST_BYTES: u64 = 16 << 20;

settings! {
    /// File store: large files in parts, with copies on several nodes. Clients use the node's port.
    Ring = "ring" {
        /// The node's directory. It also contains the replicated log.
        dir: PathBuf = "data".into(), from |dir: impl Into<PathBuf>| dir.into();
        /// Number of copies of each part, 1 to 8.
        copies: u8 = 2;
        /// Smallest part of a file. Small files are stored on fewer nodes then. 0: one part for each node.
        min_part: u64 = 0;
        /// Cuts files into parts of exactly equal size. Otherwise, parts end at whole MiB.
        exact_split: bool = false;
        /// When to acknowledge a file. strict: all copies are synced to disk; group: all copies are written, and synced
        /// within 100 ms; none: all copies are written.
        durability: Durability = Durability::Strict;
        /// Time in which deleted and overwritten files can be restored.
        undo: Duration = Duration::from_secs(600);
        /// Larger files are refused. Without this setting: 1 PiB.
        max_file_size: Option<u64> = None, from |bytes: u64| Some(bytes), as "\"10GiB\"";
        /// File with a token, in one line. Clients on other machines must send `AUTH <token>` first; without a token,
        /// they are rejected.
        token_file: Option<PathBuf> = None, from |path: impl Into<PathBuf>| Some(path.into()), as "\"ring.token\"";
        /// Clients on this machine need the token, too.
        token_on_loopback: bool = false;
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
        let ring = ring.into();
        let call = format!(".has_ring({:?})", ring.dir);
        self.log_at(ring.dir.clone(), call.clone());
        self.ring = Some((ring, call));
        self.apply_changes()
    }

    /// The same as [`Node::has_ring`].
    #[deprecated(note = "renamed to `has_ring`")]
    pub fn has_ring_store(&mut self, dir: impl Into<PathBuf>) -> &mut Self {
        self.has_ring(dir.into())
    }

    /// Returns whether anything besides the ring depends on this node's replica of the log.
    pub(in crate::node) fn shares_log_with_ring(&self) -> bool {
        #[cfg(feature = "sharing")]
        if self.sharing.is_some() {
            return true;
        }
        let is_of_log = |need: &&str| ["replicated_log", "replicated_map", "delivery.total"].contains(need);
        self.log_asked
            || self.documents.is_some()
            || self.total.is_some()
            || self.election.is_some()
            || self.own.iter().any(|part| part.factory.manifest().requires.iter().any(is_of_log))
    }

    /// Lets `NODE NEXT` connect this node with the ring of a node that was started separately. The program has to act on
    /// the events [`Meeting`](member::Meeting), as `nodewright run` does.
    #[cfg(feature = "cli")]
    pub(crate) fn ring_may_join(&mut self) {
        self.ring_may_join = true;
    }
}

impl Ring {
    /// Returns all values that cannot be used.
    pub(in crate::node) fn check(&self) -> Vec<Wrong> {
        let copies = (!(1..=8).contains(&self.copies))
            .then(|| Wrong::new(format!("Ring::copies({})", self.copies), "a part has 1 to 8 copies", "copies(2)"));
        copies.into_iter().chain(self.access().err()).collect()
    }

    /// Reads the token for clients on other machines.
    fn access(&self) -> Result<ClientAccess, Wrong> {
        let access = super::token_file::client_access("Ring", self.token_file.as_deref())?;
        Ok(access.token_on_loopback(self.token_on_loopback))
    }

    /// The components. `address` is where clients reach this node, as soon as its port is known.
    pub(in crate::node) fn parts(
        &self,
        call: &str,
        address: &Arc<OnceLock<String>>,
        may_join: bool,
        shares_log: bool,
    ) -> Vec<RequestedComponent> {
        let usual = member::Config::default();
        let config = member::Config {
            address: address.clone(),
            wall_ms: Arc::new(|_| {
                let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
                u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
            }),
            copies: self.copies,
            min_part: self.min_part,
            exact: self.exact_split,
            durability: self.durability,
            undo: self.undo,
            size_max: self.max_file_size.map_or(usual.size_max, |bytes| bytes.min(usual.size_max)),
            access: self.access().unwrap_or_default(), // a node with a wrong token file does not start
            may_join,
            shares_log,
            #[cfg(feature = "lab")]
            mutant: None,
        };
        let ring = Factory::new(move || member::RingMember::new(config.clone()));
        vec![
            RequestedComponent::new(Factory::new(|| PartStore::with_ballast(BALLAST_BYTES)), call),
            RequestedComponent::new(ring, call),
        ]
    }
}
