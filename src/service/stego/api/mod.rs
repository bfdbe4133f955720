//! The steganography service: its settings, the call that adds it to a node, and a client.

mod client;
mod connection;
mod settings;

pub use client::{StegoClient, TaskError, TaskImage, verify_payload};
pub use settings::Steganography;

use crate::base::settings::Wrong;
use crate::component::{Factory, RequestedComponent};
use crate::node::Node;
use crate::node::part::{Assembly, Part, Tables};
use crate::protocol::client_access::ClientAccess;
use crate::protocol::election::RankBy;
use crate::protocol::overview::Composition;
use crate::service::stego::service::{Config, StegoService};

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
            Err(wrong) => self.bad(&wrong.call, &wrong.problem, &wrong.fix),
            Ok(_) => self.limits.workers = self.limits.workers.max(settings.workers),
        }
        self.log_at(settings.dir.clone(), call.clone());
        self.parts.stego.added = Some(AddedService { settings, config: config.ok(), call });
        if self.election.is_none() { self.has_election(RankBy::Load) } else { self }
    }
}

/// The service in a node under construction.
#[derive(Default)]
pub(crate) struct StegoPart {
    added: Option<AddedService>,
}

struct AddedService {
    settings: Steganography,
    /// `None` if the settings are wrong. The node then does not start.
    config: Option<Config>,
    /// The call that added the service.
    call: String,
}

impl AddedService {
    fn access(&self, node: &Node) -> Result<ClientAccess, Wrong> {
        node.client_access("Steganography", self.settings.token_file.as_deref())
    }
}

impl Part for StegoPart {
    fn tables(tables: &mut impl Tables) {
        tables.table::<Steganography>(Node::has_steganography);
    }

    fn check(&self, node: &Node) -> Vec<Wrong> {
        self.added.iter().filter_map(|added| added.access(node).err()).collect()
    }

    fn has_token(&self) -> bool {
        self.added.as_ref().is_some_and(|added| added.settings.token_file.is_some())
    }

    fn lacks_token(&self) -> bool {
        self.added.is_some() && !self.has_token()
    }

    fn add_components(&self, node: &Node, assembly: &mut Assembly<'_>) {
        let Some(added @ AddedService { settings, config: Some(config), call }) = &self.added else { return };
        let config = Config { access: added.access(node).unwrap_or(ClientAccess::Nobody), ..config.clone() };
        // The node's own address is known only after its port is bound.
        let (address, bound) = (settings.address.clone(), node.reached_at.clone());
        let service = Factory::new(move || {
            let address = address.as_ref().or(bound.get()).cloned().unwrap_or_default();
            StegoService::new(Config { address, ..config.clone() })
        });
        // The service stands after the election that it needs.
        assembly.add_last(RequestedComponent::new(service, call));
    }

    fn add_sources(&self, overview: &mut Composition) {
        overview.tasks = self.added.is_some();
    }
}
