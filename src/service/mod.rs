//! The services, one folder each.
//!
//! A service stands above the node, and joins it in one of two ways. `actor` and `topic` use only the public API, and have
//! their builder calls in `extensions`: do the same in a new service. The others need settings in files or ports of their
//! own, so their module `api` implements the private trait `Part` (`node/part.rs`).
//!
//! A service imports another one only if it is built on it: `sharing` on `ring` and `stego`, and `cloud` on all. What
//! several services need belongs in a lower layer.
//!
//! Only this file, `config` (configuration files) and `extensions` (the node's methods for actors and topics) know
//! which services exist.

#[cfg(feature = "actors")]
pub mod actor;
#[cfg(feature = "cloud")]
pub mod cloud;
pub mod config;
#[cfg(feature = "documents")]
pub mod documents;
mod extensions;
#[cfg(test)]
#[cfg(feature = "cloud")]
mod released;
#[cfg(feature = "ring")]
pub mod ring;
#[cfg(feature = "sharing")]
pub mod sharing;
#[cfg(feature = "stego")]
pub mod stego;
pub mod topic;

use crate::node::{DefaultParts, Node};
#[cfg(all(feature = "lab", feature = "cloud"))]
use crate::protocol::overview::{Composition, Sources};

impl DefaultParts for Node {
    fn add_default_parts(&mut self) {
        #[cfg(feature = "ring")]
        ring::api::add_catalog(self);
    }
}

#[cfg(feature = "replicated_log")]
impl Node {
    /// Runs the log in `dir` with the state machines of all services, but without the services. Commands use this to
    /// open the directory of a stopped node, whatever that node has run.
    pub(crate) fn opens_any_log(&mut self, dir: &std::path::Path) -> &mut Self {
        #[cfg(feature = "documents")]
        documents::api::add_state_machine(self);
        #[cfg(feature = "sharing")]
        sharing::api::add_state_machine(self);
        self.id_from(dir).keeps_limits().has_replicated_log(dir)
    }
}

/// Returns the overview's calls to the services in `has`, for scenarios that compose their stacks without a [`Node`].
#[cfg(all(feature = "lab", feature = "cloud"))]
pub fn overview_sources(has: &Composition) -> Sources {
    let mut sources = Sources::default();
    if has.log {
        sources.probes.extend(crate::node::overview::sources::LOG_PROBES);
    }
    if has.documents {
        sources.probes.push(documents::api::probe_collections);
    }
    if has.files {
        ring::api::overview::add_sources(&mut sources);
    }
    if has.tasks {
        sources.probes.push(stego::api::probe_tasks);
    }
    sources
}
