//! Builds the component stack from the builder calls. Only this module knows all components.

use super::builder::{Node, Secret};
use super::callback_host::{CallbackHost, CallbackHostFactory, NodeState};
use super::callback_watchdog::CallbackTimer;
use super::callbacks::Callbacks;
use super::closure_slot::ClosureSlot;
use super::overview::host::ThisMachine;
use super::peer_directory::PeerDirectory;
use super::send_window::SendWindows;
use super::services::{Handlers, Services};
use super::stats::StatsCollector;
use crate::component::{
    Catalogue, ComponentStack, Factory, Manifest, Plan, RequestedComponent, WhenMissing, WiringFault, WiringReport,
    resolve,
};
use crate::protocol::clock::{Clocks, LamportClock, VectorTime};
use crate::protocol::delivery::{self, Broadcast, Delivery, Guarantee};
use crate::protocol::election::{self, Election, ElectionMode, LeaderView};
use crate::protocol::failure_detector::{self, Detector};
use crate::protocol::link;
use crate::protocol::membership::{self, Membership};
use crate::protocol::request::{self, Requests};
use crate::service::overview::{self, ClusterMonitor};
use crate::settings::Wrong;
use std::sync::Arc;

/// A resolved node: the stack that a driver runs, the plan, and the state shared by the handle and the components.
pub(super) struct ComposedNode {
    pub(super) stack: ComponentStack,
    pub(super) plan: Plan,
    pub(super) shared: Arc<NodeState>,
    pub(super) stats: StatsCollector,
    pub(super) clocks: Clocks,
}

/// The user's closures, with the manifest and the request routes derived from them.
pub(super) struct Closures {
    manifest: Manifest,
    routes: request::Config,
    callbacks: Callbacks,
    handlers: Handlers,
}

impl Node {
    /// Returns the node's components and the reason why each is included. Does not start the node.
    ///
    /// # Errors
    /// Reports all problems, each with the line of code that fixes it.
    pub fn plan(&self) -> Result<Plan, WiringReport> {
        self.compose(self.no_closures(), false).map(|composed| composed.plan)
    }

    /// The description of the closures without the closures, to check a node that does not run yet.
    pub(super) fn no_closures(&self) -> Closures {
        Closures {
            manifest: self.app_manifest(),
            routes: self.handlers.routes(),
            callbacks: Callbacks::default(),
            handlers: Handlers::default(),
        }
    }

    /// Moves the components into a stack for [`sim::World`](crate::sim::World), which runs the same
    /// composition in virtual time. There, callbacks run inline, and the node's addresses, secret
    /// and directory have no meaning.
    ///
    /// # Errors
    /// Reports all problems, like [`Node::plan`].
    pub fn stack(&mut self) -> Result<ComponentStack, WiringReport> {
        let mut node = self.take();
        let closures = node.take_closures();
        let stack = node.compose(closures, false)?.stack;
        Ok(node.binding.attach_to(stack))
    }

    pub(super) fn take_closures(&mut self) -> Closures {
        Closures {
            manifest: self.app_manifest(),
            routes: self.handlers.routes(),
            callbacks: std::mem::take(&mut self.callbacks),
            handlers: std::mem::take(&mut self.handlers),
        }
    }

    /// Resolves the composition. `timed` enables the timing of callbacks, which needs a real clock.
    pub(super) fn compose(&self, closures: Closures, timed: bool) -> Result<ComposedNode, WiringReport> {
        let Closures { manifest, mut routes, callbacks, handlers } = closures;
        let shared = Arc::new(NodeState {
            windows: SendWindows::new(self.limits.window_bytes),
            peer_directory: PeerDirectory::default(),
            busy: CallbackTimer::default(),
            delivered: Arc::default(),
            leader: LeaderView::default(),
            sender: self.sender.clone(),
            slow_after: self.limits.slow_callback_after,
        });
        shared.peer_directory.expect(self.peers.iter().filter_map(|peer| peer.name.as_deref()));
        let stats = StatsCollector::new(&self.name, shared.clone());
        let clocks = self.clocks();
        let asked = self.asked_deliveries().into_iter();
        let private = asked.filter(|it| it.guarantee() == Guarantee::BestEffort).max().unwrap_or(Delivery::BestEffort);
        let recipe = CallbackHostFactory {
            manifest,
            shelf: ClosureSlot::new(callbacks),
            shared: shared.clone(),
            timed,
            private,
        };
        let (handlers, threads, for_services) = (Arc::new(handlers), self.limits.service_threads, stats.clone());
        let mut parts = vec![
            RequestedComponent::new(Factory::new(move || CallbackHost::new(recipe.clone())), "Node::new(..)"),
            RequestedComponent::new(
                Factory::new(move || Services::new(handlers.clone(), threads, for_services.clone())),
                "Node::new(..)",
            ),
        ];
        parts.extend(self.detectors.iter().map(|(config, call)| self.detector_part(*config, call)));
        parts.extend(self.deliveries.iter().map(|(delivery, call)| self.delivery_part(*delivery, call, &clocks)));
        parts.extend(self.log_parts());
        parts.extend(self.election_part(&shared.leader));
        parts.extend(self.lamport_clock.then(|| lamport_part(&clocks)));
        parts.extend(self.vector_clock.then(|| vector_part(&clocks)));
        parts.extend(self.own.iter().cloned());
        #[cfg(feature = "replicated_log")]
        if self.log.is_some() {
            use crate::protocol::replicated_log::{REQUEST, route};
            routes = routes.handle_by_component(REQUEST, route());
        }
        if self.overview {
            let host =
                ThisMachine { dir: self.dir.clone(), delivered: shared.delivered.clone(), runtime: stats.runtime() };
            parts.push(self.overview_part(&parts, timed.then_some(host)));
            routes = routes.handle_by_component(overview::REQUEST, overview::route());
        }
        let others = self.peers.len().max(self.started_together).min(self.most_peers).max(1);
        let resolved = resolve(&self.name, parts, &self.catalogue(routes, &clocks), others);
        let faults = self.value_faults();
        match resolved {
            Ok((stack, mut plan)) if faults.is_empty() => {
                plan.about = self.about(others);
                self.state_memory(&mut plan, &clocks);
                Ok(ComposedNode { stack, plan, shared, stats, clocks })
            }
            Ok(_) => Err(WiringReport { node: self.name.clone(), faults }),
            Err(mut report) => {
                report.faults.splice(0..0, faults);
                Err(report)
            }
        }
    }

    /// Returns the clocks that the user requested or that a component requires.
    fn clocks(&self) -> Clocks {
        let required = |name| self.own.iter().any(|part| part.factory.manifest().requires.contains(&name));
        Clocks::new(self.lamport_clock || required("clock.lamport"), self.vector_clock || required("clock.vector"))
    }

    fn detector_part(&self, config: failure_detector::Config, call: &str) -> RequestedComponent {
        let config = if self.assume_synchrony { config.assuming_synchrony() } else { config };
        RequestedComponent::new(Factory::new(move || Detector::new(config)), call)
    }

    fn delivery_part(&self, delivery: Delivery, call: &str, clocks: &Clocks) -> RequestedComponent {
        let config = self.delivery_config(delivery, clocks);
        RequestedComponent::new(Factory::new(move || Broadcast::new(config.clone())), call)
    }

    /// Returns the replicated log and the components built on it. Every log has the replicated map.
    #[cfg(feature = "replicated_log")]
    fn log_parts(&self) -> Vec<RequestedComponent> {
        use crate::protocol::replicated_log::{Config, ReplicatedLog};
        use crate::protocol::replicated_map::{CHANNEL, MapState, ReplicatedMap};
        let Some(call) = &self.log else { return Vec::new() };
        let config = Config { keeps_limits: self.keeps_limits, ..Config::default() };
        let config = config.machine(CHANNEL, || Box::new(MapState::default()));
        let unconfigured = self.has_every_machine.then(super::Documents::default);
        let config = documents_machine(self.documents.as_ref().map(|it| &it.0).or(unconfigured.as_ref()), config);
        #[cfg(feature = "sharing")]
        let config = if self.sharing.is_some() || self.has_every_machine {
            super::sharing::DirectoryPart::add_machine(config)
        } else {
            config
        };
        let log = Factory::new(move || ReplicatedLog::new(config.clone()));
        let mut parts = vec![
            RequestedComponent::new(log, call),
            RequestedComponent::new(Factory::new(ReplicatedMap::default), call),
        ];
        parts.extend(self.steered.as_ref().map(|call| {
            use crate::protocol::leader_balancer::{Config, LeaderBalancer};
            RequestedComponent::new(Factory::new(|| LeaderBalancer::new(Config::default())), call)
        }));
        parts.extend(self.documents_part());
        #[cfg(feature = "ring")]
        if let Some((ring, call)) = &self.ring {
            parts.extend(ring.parts(call, &self.reached_at, self.ring_may_join, self.shares_log_with_ring()));
        }
        #[cfg(feature = "sharing")]
        parts.extend(self.sharing.as_ref().map(|sharing| sharing.component(self.ring.is_some())));
        parts
    }

    #[cfg(feature = "documents")]
    fn documents_part(&self) -> Option<RequestedComponent> {
        use crate::service::documents::DocumentStore;
        let (documents, call) = self.documents.as_ref()?;
        let collections = documents.collections.clone();
        let clock = |_| std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        let store = move || DocumentStore::new(collections.clone()).with_clock(clock);
        Some(RequestedComponent::new(Factory::new(store), call))
    }

    #[cfg(not(feature = "documents"))]
    #[cfg(feature = "replicated_log")]
    fn documents_part(&self) -> Option<RequestedComponent> {
        None
    }

    #[cfg(not(feature = "replicated_log"))]
    fn log_parts(&self) -> Vec<RequestedComponent> {
        Vec::new()
    }

    fn overview_part(&self, others: &[RequestedComponent], host: Option<ThisMachine>) -> RequestedComponent {
        let names: Vec<_> = others.iter().map(|part| part.factory.manifest().name).collect();
        let config = overview::Config { host: host.map(|host| Arc::new(host) as _), ..self.overview_config(&names) };
        RequestedComponent::new(Factory::new(move || ClusterMonitor::new(config.clone())), ".has_overview()")
    }

    fn election_part(&self, leader: &LeaderView) -> Option<RequestedComponent> {
        let (_, call) = self.election.as_ref()?;
        let (config, leader) = (self.election_config(), leader.clone());
        Some(RequestedComponent::new(Factory::new(move || Election::new(config).shown_in(leader.clone())), call))
    }

    /// Safe mode if there is a log, unless a minority may elect a leader.
    fn election_config(&self) -> election::Config {
        let settings = self.election.as_ref().map(|(settings, _)| settings.clone()).unwrap_or_default();
        let safe = self.log.is_some() && !settings.elect_in_minority;
        election::Config {
            by: settings.by,
            mode: if safe { ElectionMode::Safe } else { ElectionMode::Textbook },
            timeout: settings.timeout,
            start_delay: settings.timeout / 8,
            lease: settings.timeout * 3 / 4,
            pre_emption: settings.pre_emption,
            ..election::Config::default()
        }
    }

    /// Corrects the memory limits in the plan: manifests assume the default window, but this node's may differ.
    fn state_memory(&self, plan: &mut Plan, clocks: &Clocks) {
        let peers = plan.peers;
        for component in &mut plan.components {
            if let Ok(delivery) = component.name.parse() {
                component.memory_ceiling = Some(self.delivery_config(delivery, clocks).memory_ceiling(peers));
            }
        }
    }

    fn delivery_config(&self, delivery: Delivery, clocks: &Clocks) -> delivery::Config {
        let mut config = delivery::Config::new(delivery).clocks(clocks.clone());
        config.window_bytes = self.limits.window_bytes;
        config.origin_bytes_max = config.origin_bytes_max.max(4 * self.limits.window_bytes);
        config.unstable_bytes_max = self.limits.unstable_bytes_max;
        config.voters_from_log = self.log.is_some();
        config
    }

    /// Returns the catalogue, which defines how each missing capability is handled.
    fn catalogue(&self, routes: request::Config, clocks: &Clocks) -> Catalogue {
        let exclude_after = self.limits.exclude_after;
        let members =
            membership::Config { voters_from_log: self.log.is_some(), ..membership::Config::new(exclude_after) };
        let membership = Factory::new(move || Membership::new(members));
        let requests = Factory::new(move || Requests::new(routes.clone()));
        let phi = failure_detector::Config::default();
        let mut catalogue = Catalogue::from([
            (
                "failure_detector",
                WhenMissing::Add(self.detector_part(phi, ".has_phi_detector(8.0, Duration::from_millis(200))")),
            ),
            (
                "failure_detector.accurate",
                WhenMissing::Assume {
                    assumption: "no correct node or link is ever slower than a fixed timeout",
                    fix: ".has_failure_detector(timeout, period).assume_synchrony()".into(),
                },
            ),
            (
                "delivery.total",
                WhenMissing::Assume {
                    assumption: "every voter keeps the log in a directory",
                    fix: ".has_replicated_log(\"data\")".into(),
                },
            ),
            (
                "membership",
                WhenMissing::Add(RequestedComponent::new(membership, format!(".exclude_after({exclude_after:?})"))),
            ),
            ("request", WhenMissing::Add(RequestedComponent::new(requests, ".on_request(..)"))),
            ("clock.lamport", WhenMissing::Add(lamport_part(clocks))),
            ("clock.vector", WhenMissing::Add(vector_part(clocks))),
        ]);
        for delivery in Delivery::ALL {
            let call = format!(".has_delivery(Delivery::{delivery:?})");
            catalogue.insert(delivery.capability(), WhenMissing::Add(self.delivery_part(delivery, &call, clocks)));
        }
        catalogue
    }

    /// Returns the faults for invalid values and for invalid combinations of builder calls.
    fn value_faults(&self) -> Vec<WiringFault> {
        let mut faults: Vec<_> = self.faults.iter().cloned().chain(self.change_faults()).collect();
        let mut bad = |call: String, problem: String, fix: &str| {
            faults.push(WiringFault::BadValue { call, problem, fix: fix.into() });
        };
        let wrong = self.limits.check().into_iter();
        let wrong = wrong.chain(self.documents.iter().flat_map(|(documents, _)| documents.check()));
        #[cfg(feature = "ring")]
        let wrong = wrong.chain(self.ring.iter().flat_map(|(ring, _)| ring.check()));
        for Wrong { call, problem, fix } in wrong {
            bad(call, problem, &fix);
        }
        if let Some(problem) = self.election_config().fault() {
            let timeout = self.election_config().timeout;
            bad(format!("LeaderElection::timeout({timeout:?})"), problem, "timeout(Duration::from_secs(2))");
        }
        if let (Some(call), None) = (&self.steered, &self.log) {
            let problem = "there is no replicated log whose leader could move".to_string();
            bad(call.clone(), problem, ".has_replicated_log(\"data\")");
        }
        let listed = self.peers.len();
        if listed > self.most_peers + 1 {
            bad(
                format!("Node::new(.., {})", self.most_peers),
                format!("has_peers names {listed} addresses, but the limit is {} peers", self.most_peers),
                "raise the third value of Node::new, in a configuration file most_peers",
            );
        }
        if let (Some(call), None) = (&self.total, &self.log) {
            bad(
                call.clone(),
                "total order needs a replicated log, and this node has none".into(),
                ".has_replicated_log(\"data\")",
            );
        }
        if let (Some((_, call)), true) = (&self.election, self.is_joiner()) {
            bad(
                call.clone(),
                "this node joins a replicated log, but only configured voters take part in an election".into(),
                "remove the election from a node that uses .join([..])",
            );
        }
        if let (Some(call), false) = (&self.log, cfg!(feature = "replicated_log")) {
            let problem = "this program was built without the replicated log".into();
            bad(call.clone(), problem, "build it with the feature `replicated_log`");
        }
        if let (Some((_, call)), false) = (&self.documents, cfg!(feature = "documents")) {
            let problem = "this program was built without the document store".into();
            bad(call.clone(), problem, "build it with the feature `documents`");
        }
        #[cfg(feature = "http")]
        if let (Some(http), None) = (&self.http, &self.documents) {
            let problem = "the HTTP server is for the document store, and this node has none".into();
            bad(format!(".has_http({:?})", http.listen), problem, ".has_documents(\"data\")");
        }
        if self.secret.is_some() && self.insecure {
            bad(
                ".insecure()".into(),
                "a secret is set, but this call disables encryption".into(),
                "remove one of the two",
            );
        }
        if self.secret.is_none() {
            for (call, set) in [
                ("key_file", self.key_file.is_some()),
                ("allow_keys", self.allowed_keys.is_some()),
                ("pin_key", !self.pinned_keys.is_empty()),
            ] {
                if set {
                    bad(
                        format!(".{call}(..)"),
                        "keys have no effect without a secret".into(),
                        ".secret_file(\"cluster.secret\")",
                    );
                }
            }
        }
        // A pin with a misspelled name gives no protection. The check is skipped if an address has no name,
        // because that peer could have any name.
        let known: Option<Vec<_>> = self.peers.iter().chain(&self.joins).map(|peer| peer.name.as_deref()).collect();
        let known = known.filter(|known| !known.is_empty()).unwrap_or_default();
        for (name, _) in &self.pinned_keys {
            if !known.is_empty() && *name != self.name && !known.contains(&name.as_str()) {
                bad(
                    format!(".pin_key({name:?}, ..)"),
                    format!("no peer has this name: the peers are {}", known.join(", ")),
                    "pin one of these; put the key of an observer into .allow_keys([..])",
                );
            }
        }
        faults
    }

    /// Returns the rows of the plan that describe the whole node.
    fn about(&self, others: usize) -> Vec<(String, String)> {
        let listen = self.listen_text();
        let links = match (&self.secret, self.insecure) {
            (Some(Secret::File(path)), _) => format!("encrypted with Noise, secret in {}", path.display()),
            (Some(Secret::Given(_)), _) => "encrypted with Noise".into(),
            (None, true) => "not encrypted: everyone who reaches the port can connect".into(),
            (None, false) => "not encrypted, loopback only".into(),
        };
        let role = match self.joins.len() {
            0 => format!("voter, {} addresses listed", self.peers.len().max(self.started_together)),
            n if self.is_joiner() => format!("joins the log through {n} members"),
            n => format!("observer, joins through one of {n} seed nodes"),
        };
        let in_flight = link::Config::default().window_bytes / (1 << 20);
        let memory =
            format!("at most {in_flight} MiB in flight per lane and peer, {} MiB in all", 3 * in_flight * others);
        [
            ("node", self.name.clone()),
            ("listens on", listen),
            ("links", links),
            ("role", role),
            ("links' memory", memory),
        ]
        .map(|(name, value)| (name.to_string(), value))
        .to_vec()
    }

    /// The address to listen on, as text.
    pub(super) fn listen_text(&self) -> String {
        match &self.listen {
            None => format!("127.0.0.1:{}", self.port),
            Some(address) if address.parse::<std::net::Ipv6Addr>().is_ok() => format!("[{address}]:{}", self.port),
            Some(address) if address.ends_with(']') || !address.contains(':') => format!("{address}:{}", self.port),
            Some(address) => address.clone(),
        }
    }
}

/// Adds the state machine of the document store to the log's configuration, if the node has a store.
#[cfg(feature = "documents")]
fn documents_machine(
    documents: Option<&super::Documents>,
    config: crate::protocol::replicated_log::Config,
) -> crate::protocol::replicated_log::Config {
    use crate::service::documents::{CHANNEL, DocumentState, StoreLimits};
    let Some(documents) = documents else { return config };
    let limits = StoreLimits { bytes_max: documents.bytes_max, ..StoreLimits::default() };
    config.machine(CHANNEL, move || Box::new(DocumentState::new(limits)))
}

#[cfg(not(feature = "documents"))]
#[cfg(feature = "replicated_log")]
fn documents_machine(
    _: Option<&super::Documents>,
    config: crate::protocol::replicated_log::Config,
) -> crate::protocol::replicated_log::Config {
    config
}

fn lamport_part(clocks: &Clocks) -> RequestedComponent {
    let clocks = clocks.clone();
    RequestedComponent::new(Factory::new(move || LamportClock::new(clocks.clone())), ".has_lamport_clock()")
}

fn vector_part(clocks: &Clocks) -> RequestedComponent {
    let clocks = clocks.clone();
    RequestedComponent::new(Factory::new(move || VectorTime::new(clocks.clone())), ".has_vector_clock()")
}
