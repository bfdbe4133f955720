//! How a service joins a node.
//!
//! The node imports no service. A service's builder call `has_X` passes a [`Part`] to [`Node::add_part`], and all that
//! the node needs to know about the service is a method of that trait. The log, the web servers, the election and the
//! overview are parts, too.
//!
//! Besides the public builder calls, a service can use these:
//!
//! | purpose | methods of [`Node`] |
//! |---|---|
//! | adding itself; finding a service that it is built on | `add_part`, `has_part` |
//! | the replicated log | `log_at`, `exchangeable_log_at`, `log_has_other_users`, `may_change_cluster` |
//! | clients on the node's port | `client_access`, `own_token`, `client_address`, `on_built_in_service` |
//! | an HTTP server of its own | `add_http_service` |
//! | shared resources | `needs_workers`, `elects_leader` |

use super::builder::Node;
use super::callback_host::NodeState;
#[cfg(feature = "replicated_log")]
use super::cluster::FileStore;
use super::running::Running;
use super::stats::StatsCollector;
use crate::base::error::{CallError, Effect};
use crate::base::settings::Wrong;
use crate::base::time::Time;
use crate::component::{Factory, RequestedComponent, Waiter, WiringFault};
use crate::protocol::overview::{Composition, Sources};
#[cfg(feature = "replicated_log")]
use crate::protocol::replicated_log;
use crate::protocol::request::{self, Request};
use crate::runtime::Handle;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// What a service contributes to a node. Each method has a default that contributes nothing.
///
/// The node calls a method on all its parts, in the order of their [`PartId`]s. A node may be composed several times,
/// for example for its plan and for its start, so the methods change nothing.
pub(crate) trait Part: Send + Sync {
    // Checks, before the start

    /// Returns all settings that cannot be used, alone or with the rest of the node.
    fn check(&self, _node: &Node) -> Vec<Wrong> {
        Vec::new()
    }

    /// Returns the faults that depend on this machine, such as a host name without an address. The plan and the
    /// simulator skip this check.
    fn check_host(&self, _node: &Node) -> Vec<WiringFault> {
        Vec::new()
    }

    /// Returns why the node must not join a cluster for the first time with the data in `dir`.
    fn objection_to_joining(&self, _dir: &Path) -> Option<String> {
        None
    }

    // Clients

    /// Returns whether the part's settings name a token for its clients.
    fn has_token(&self) -> bool {
        false
    }

    /// Returns whether the part has clients, but its settings name no token for them.
    fn lacks_token(&self) -> bool {
        false
    }

    /// Returns the mistake to report if a guarded node finds no token for this part. `None` means that the part has a
    /// token, or can run without one by admitting only access keys.
    fn missing_token(&self) -> Option<Wrong> {
        None
    }

    /// Returns whether the part stores the data of users who are not the node's operators. The node then does not trust
    /// a client merely because it runs on this machine.
    fn serves_strangers(&self) -> bool {
        false
    }

    /// Returns whether the part's clients connect to the node's own port, and may use TLS there.
    fn has_port_clients(&self) -> bool {
        false
    }

    // Composition

    /// Adds the part's state machines. Called only if the node has a log.
    #[cfg(feature = "replicated_log")]
    fn add_machines(&self, _node: &Node, log: replicated_log::Config) -> replicated_log::Config {
        log
    }

    /// Adds the part's components.
    fn add_components(&self, _node: &Node, _assembly: &mut Assembly<'_>) {}

    /// Adds the requests of other nodes and of clients that the part's components answer.
    fn add_routes(&self, routes: request::Config) -> request::Config {
        routes
    }

    /// Tells the overview that the service exists, and adds the calls with which the overview reads its state.
    fn add_sources(&self, _has: &mut Composition, _sources: &mut Sources) {}

    /// Returns the most bytes that the part's settings let `component` take. The plan shows the sum over all parts, in
    /// place of the figure in the component's manifest.
    fn memory_ceiling(&self, _component: &str) -> Option<u64> {
        None
    }

    /// Binds the part's own ports before the node starts.
    fn bind(&self, _node: &Node) -> Result<Option<Serve>, Vec<WiringFault>> {
        Ok(None)
    }

    // The running node. Only the parts of `Node::add_part` get these calls, which may block.

    /// Returns why the node must not count as ready yet, with the operator's next step. Called once the log is ready.
    fn readiness_problem(&self, _node: &Handle, _timeout: Duration) -> Option<String> {
        None
    }

    /// Returns metrics for the node's page. Each has a name without `nodewright_`, a sentence of help, and its value.
    fn metrics(&self, _node: &Running, _timeout: Duration) -> Vec<(&'static str, &'static str, u64)> {
        Vec::new()
    }

    /// Returns the rows of the section *Picture sharing* on the node's page. They are not in the overview, whose
    /// reports cannot gain fields.
    fn sharing_counts(&self, _node: &Running) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// Drops state that is no longer needed, before `nodewright cluster` compacts the log.
    fn before_compaction(&self, _node: &Running, _timeout: Duration) -> Result<(), CallError> {
        Ok(())
    }

    /// Returns the files that the part stores outside of the log. Removals and backups must take care of them.
    #[cfg(feature = "replicated_log")]
    fn file_store(&self) -> Option<&dyn FileStore> {
        None
    }
}

/// Names a part, and fixes its position among the parts of a node, whatever the order of the builder calls.
///
/// The position decides the order in which the node calls its parts, and so the order of reported mistakes. It does not
/// decide the start order of the components, on which simulator traces depend: the resolver sorts them by their
/// requirements and their names. An existing part keeps its place. A service picks a number between those of the
/// constants below.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct PartId {
    position: u8,
    name: &'static str,
}

impl PartId {
    pub(super) const LOG: Self = Self::new(10, "log");
    pub(super) const MACHINES: Self = Self::new(20, "machines");
    pub(super) const WEB: Self = Self::new(40, "web");
    pub(super) const ELECTION: Self = Self::new(60, "election");
    pub(super) const OVERVIEW: Self = Self::new(200, "overview");

    pub(crate) const fn new(position: u8, name: &'static str) -> Self {
        PartId { position, name }
    }
}

/// Starts to serve on the ports of [`Part::bind`], once the node runs.
pub(crate) type Serve = Box<dyn FnOnce(&Running) -> std::io::Result<()> + Send + Sync>;

impl Node {
    /// Adds a part, in place of an earlier one with this id.
    pub(crate) fn add_part(&mut self, id: PartId, part: impl Part + 'static) -> &mut Self {
        self.parts.added.0.insert(id, Arc::new(part));
        self
    }

    /// Returns whether [`Node::add_part`] was called with this id. The answer is final only in the methods of [`Part`].
    pub(crate) fn has_part(&self, id: PartId) -> bool {
        self.parts.added.0.contains_key(&id)
    }

    /// Returns the address at which clients reach the node. It is set when the node has bound its port.
    pub(crate) fn client_address(&self) -> Arc<OnceLock<String>> {
        self.client_address.clone()
    }

    /// Raises the number of [workers](Node::workers) to at least `count`.
    pub(crate) fn needs_workers(&mut self, count: usize) {
        self.limits.workers = self.limits.workers.max(count);
    }

    /// Returns whether [`Node::has_election`] was called.
    pub(crate) fn elects_leader(&self) -> bool {
        self.election.is_some()
    }

    /// Adds a named service whose handler uses the running node, and whose errors state their effect. The [`Waiter`]
    /// shows whether the client is still there. Returns false if the name has a handler already, which then stays.
    #[must_use]
    pub(crate) fn on_built_in_service(
        &mut self,
        name: &str,
        handle: impl Fn(&Running, &Request, &Waiter) -> Result<Vec<u8>, (Effect, String)> + Send + Sync + 'static,
    ) -> bool {
        let node = self.running.clone();
        let handler = move |request: &Request, client: &Waiter| {
            handle(node.get().ok_or_else(|| (Effect::NotDone, "the node is starting".to_owned()))?, request, client)
        };
        self.handlers.on_raw_service(name, handler).is_ok()
    }
}

/// What will run the components.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub(crate) enum Driver {
    /// Threads and sockets. The plan describes this composition.
    Threads,
    /// Virtual time. A component that reads the machine's clock would make a run unrepeatable.
    Simulator,
}

impl Driver {
    /// Returns the wall clock, in milliseconds since 1970. In the simulator, virtual time begins in 1970.
    pub(crate) fn wall_ms(self) -> fn(Time) -> u64 {
        match self {
            Driver::Threads => |_| std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            Driver::Simulator => |now| now.since(Time::ZERO).as_millis() as u64,
        }
    }
}

/// Collects the components of the parts, and shows the parts what the node's components share.
pub(crate) struct Assembly<'a> {
    driver: Driver,
    shared: &'a NodeState,
    stats: &'a StatsCollector,
    services: Vec<RequestedComponent>,
    last: Vec<RequestedComponent>,
}

impl<'a> Assembly<'a> {
    pub(super) fn new(driver: Driver, shared: &'a NodeState, stats: &'a StatsCollector) -> Self {
        Assembly { driver, shared, stats, services: Vec::new(), last: Vec::new() }
    }

    pub(crate) fn driver(&self) -> Driver {
        self.driver
    }

    pub(super) fn shared(&self) -> &NodeState {
        self.shared
    }

    pub(super) fn stats(&self) -> &StatsCollector {
        self.stats
    }

    /// Adds a component. The list for the resolver has it before the election, the clocks and the user's components.
    pub(crate) fn add(&mut self, factory: Factory, call: &str) {
        self.services.push(RequestedComponent::new(factory, call));
    }

    /// Adds a component at the end of the list for the resolver.
    pub(crate) fn add_last(&mut self, component: RequestedComponent) {
        self.last.push(component);
    }

    /// Returns the components of `add`, then `between`, and then those of `add_last`.
    pub(super) fn around(self, between: Vec<RequestedComponent>) -> impl Iterator<Item = RequestedComponent> + use<> {
        self.services.into_iter().chain(between).chain(self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_simulator_takes_the_date_from_the_virtual_time() {
        let now = Time::ZERO + Duration::from_millis(2500);
        assert_eq!(Driver::Simulator.wall_ms()(now), 2500);
        let year_2020 = 1_577_836_800;
        assert!(Driver::Threads.wall_ms()(now) > year_2020 * 1000);
    }
}
