//! The steganography service: its settings, the call that adds it to a node, and a client.

mod client;
mod settings;

pub use client::{StegoClient, TaskError, TaskImage, verify_payload};
pub use settings::Steganography;

use crate::base::settings::Wrong;
use crate::base::time::Time;
use crate::component::{Factory, RequestedComponent};
use crate::node::overview::sources::probe;
use crate::node::{Assembly, Node, Part, PartId};
use crate::protocol::client_access::ClientAccess;
use crate::protocol::election::RankBy;
use crate::protocol::overview::{Composition, Cx, Fact, Sources, TaskCounts};
use crate::service::stego::service::{Config, StegoService, TaskReply, TaskRequest};

impl Node {
    /// Adds the steganography service. A [`StegoClient`] reaches the service on the node's port.
    ///
    /// The call also adds the replicated log ([`Node::has_replicated_log`]) and an election by load. Use the same
    /// settings on all voters. Needs the feature `stego_service`, which is on by default.
    ///
    /// ```
    /// use nodewright::Node;
    /// use nodewright::stego::Steganography;
    ///
    /// assert!(Node::new("alpha", 8001, 5).has_steganography("data/alpha").plan().is_ok());
    /// let no_worker = Steganography::from("data/beta").workers(0);
    /// assert!(Node::new("beta", 8002, 5).has_steganography(no_worker).plan().is_err());
    /// ```
    pub fn has_steganography(&mut self, settings: impl Into<Steganography>) -> &mut Self {
        let settings = settings.into();
        let call = format!(".has_steganography({:?})", settings.dir);
        let config = settings.config();
        match &config {
            Err(wrong) => _ = self.reject(&wrong.call, &wrong.problem, &wrong.fix),
            Ok(_) => self.needs_workers(settings.workers),
        }
        self.log_at(settings.dir.clone(), call.clone());
        self.add_part(PartId::new(70, "stego"), StegoPart { settings, config: config.ok(), call });
        if self.elects_leader() { self } else { self.has_election(RankBy::Load) }
    }
}

/// The steganography service of a node.
struct StegoPart {
    settings: Steganography,
    /// `None` if the settings are wrong. The node then does not start.
    config: Option<Config>,
    /// The call that added the service.
    call: String,
}

impl StegoPart {
    fn access(&self, node: &Node) -> Result<ClientAccess, Wrong> {
        node.client_access("Steganography", self.settings.token_file.as_deref())
    }
}

impl Part for StegoPart {
    fn check(&self, node: &Node) -> Vec<Wrong> {
        Vec::from_iter(self.access(node).err())
    }

    fn has_token(&self) -> bool {
        self.settings.token_file.is_some()
    }

    fn lacks_token(&self) -> bool {
        !self.has_token()
    }

    fn has_port_clients(&self) -> bool {
        true
    }

    fn add_components(&self, node: &Node, assembly: &mut Assembly<'_>) {
        let StegoPart { settings, config: Some(config), call } = self else { return };
        let config = Config { access: self.access(node).unwrap_or(ClientAccess::Nobody), ..config.clone() };
        // The node's own address is known only after its port is bound.
        let (address, bound) = (settings.address.clone(), node.client_address());
        let service = Factory::new(move || {
            let address = address.as_ref().or(bound.get()).cloned().unwrap_or_default();
            StegoService::new(Config { address, ..config.clone() })
        });
        // Add the service last, so that it comes after the election component that it needs.
        assembly.add_last(RequestedComponent::new(service, call));
    }

    fn add_sources(&self, has: &mut Composition, sources: &mut Sources) {
        has.tasks = true;
        sources.probes.push(probe_tasks);
    }
}

/// Reads the numbers of tasks for the overview.
pub(crate) fn probe_tasks(deadline: Time, cx: Cx<'_, '_>) {
    probe(TaskRequest::Stats, deadline, cx, |reply| {
        let TaskReply::Stats(stats) = reply else { return None };
        let (running, waiting) = (stats.running.into(), stats.queued.into());
        Some(Fact::Tasks(TaskCounts { running, waiting, done: stats.served, failed: stats.failed }))
    });
}
