//! The steganography service: its settings, the call that adds it to a node, and a client.

mod client;
mod connection;
mod settings;

pub use client::{StegoClient, TaskError, TaskImage, verify_payload};
pub use settings::Steganography;

use super::Node;
use super::part::{Part, Tables};
use crate::component::{Factory, RequestedComponent};
use crate::protocol::election::RankBy;
use crate::service::overview::Composition;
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
        match settings.config() {
            Err(wrong) => self.bad(&wrong.call, wrong.problem, &wrong.fix),
            Ok(config) => {
                self.limits.workers = self.limits.workers.max(settings.workers);
                // The node's own address is known only after its port is bound.
                let (address, bound) = (settings.address, self.reached_at.clone());
                let service = Factory::new(move || {
                    let address = address.as_ref().or(bound.get()).cloned().unwrap_or_default();
                    StegoService::new(Config { address, ..config.clone() })
                });
                self.own.push(RequestedComponent::new(service, &call));
            }
        }
        self.parts.stego.is_added = true;
        self.log_at(settings.dir, call);
        if self.election.is_none() { self.has_election(RankBy::Load) } else { self }
    }
}

/// The service in a node under construction. Its component stands among the user's, after the election that it needs.
#[derive(Default)]
pub(super) struct StegoPart {
    is_added: bool,
}

impl Part for StegoPart {
    fn tables(tables: &mut impl Tables) {
        tables.table::<Steganography>(Node::has_steganography);
    }

    fn add_sources(&self, overview: &mut Composition) {
        overview.tasks = self.is_added;
    }
}
