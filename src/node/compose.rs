//! Builds the component stack from the builder calls. The services add their components as [parts](super::part).

use super::builder::{Node, Secret};
use super::callback_host::{CallbackHost, CallbackHostFactory, CallbackTimer, Callbacks, ClosureSlot, NodeState};
use super::part::{Assembly, Driver};
use super::request_handlers::{Handlers, Services};
use super::send_window::SendWindows;
use super::stats::StatsCollector;
use crate::base::settings::Wrong;
use crate::component::{
    Catalogue, ComponentStack, Factory, Manifest, Plan, RequestedComponent, WhenMissing, WiringFault, WiringReport,
    resolve,
};
use crate::protocol::clock::{Clocks, LamportClock, VectorTime};
use crate::protocol::delivery::{self, Broadcast, Delivery, Guarantee};
use crate::protocol::election::LeaderView;
use crate::protocol::failure_detector::{self, Detector};
use crate::protocol::link;
use crate::protocol::membership::{self, Membership};
use crate::protocol::request::{self, Requests};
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
        self.compose(self.no_closures(), Driver::Threads).map(|composed| composed.plan)
    }

    /// Returns the manifest and the routes of the closures, but leaves the closures in the node. That is enough for a
    /// plan or a check, after which the node can still be started.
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
    /// and directory have no meaning. Services take the date from the virtual time, which begins in 1970.
    ///
    /// # Errors
    /// Reports all problems, like [`Node::plan`].
    pub fn stack(&mut self) -> Result<ComponentStack, WiringReport> {
        let mut node = self.take();
        let closures = node.take_closures();
        let stack = node.compose(closures, Driver::Simulator)?.stack;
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

    /// Resolves the composition.
    pub(super) fn compose(&self, closures: Closures, driver: Driver) -> Result<ComposedNode, WiringReport> {
        let Closures { manifest, routes, callbacks, handlers } = closures;
        let timed = driver == Driver::Threads; // timing the callbacks needs a real clock
        let slot = ClosureSlot::new(callbacks);
        let closures = (slot.clone(), handlers.clone());
        let shared = Arc::new(NodeState {
            windows: Arc::new(SendWindows::new(self.limits.window_bytes)),
            peer_directory: Arc::default(),
            busy: CallbackTimer::default(),
            delivered: Arc::default(),
            #[cfg(feature = "pages")]
            http_load: Arc::default(),
            leader: LeaderView::default(),
            parts: self.parts.added.clone(),
            sender: self.sender.clone(),
            slow_after: self.limits.slow_callback_after,
            drop_closures: Box::new(move || {
                closures.0.clear();
                closures.1.clear();
            }),
        });
        shared.peer_directory.expect(self.peers.iter().filter_map(|peer| peer.name.as_deref()));
        #[cfg(feature = "pages")]
        let certificate = self.parts.web.in_use.clone();
        #[cfg(not(feature = "pages"))]
        let certificate = Default::default();
        let stats = StatsCollector::new(&self.name, shared.clone(), certificate);
        let clocks = self.clocks();
        // Private messages use the best-effort delivery, in FIFO order if the node has that.
        let asked = self.asked_deliveries().into_iter();
        let private = asked.filter(|it| it.guarantee() == Guarantee::BestEffort).max().unwrap_or(Delivery::BestEffort);
        let factory = CallbackHostFactory { manifest, slot, shared: shared.clone(), timed, private };
        let (threads, for_services) = (self.limits.service_threads, stats.clone());
        let mut components = vec![
            RequestedComponent::new(Factory::new(move || CallbackHost::new(factory.clone())), "Node::new(..)"),
            RequestedComponent::new(
                Factory::new(move || Services::new(handlers.clone(), threads, for_services.clone())),
                "Node::new(..)",
            ),
        ];
        components.extend(self.detectors.iter().map(|(config, call)| self.detector_component(*config, call)));
        components
            .extend(self.deliveries.iter().map(|(delivery, call)| self.delivery_component(*delivery, call, &clocks)));
        // The order in which the components are listed here does not decide their start order: `resolve` sorts them by
        // their requirements and their names. Simulator traces depend on that start order.
        let mut assembly = Assembly::new(driver, &shared, &stats);
        self.parts.iter().for_each(|part| part.add_components(self, &mut assembly));
        let mut between = Vec::from_iter(self.election_component(&shared.leader));
        between.extend(self.lamport_clock.then(|| lamport_component(&clocks)));
        between.extend(self.vector_clock.then(|| vector_component(&clocks)));
        between.extend(self.user_components.iter().cloned());
        components.extend(assembly.around(between));
        let routes = self.parts.iter().fold(routes, |routes, part| part.add_routes(routes));
        let others = self.peers.len().max(self.started_together).min(self.most_peers).max(1);
        let resolved = resolve(&self.name, components, &self.catalogue(routes, &clocks), others);
        let faults = self.value_faults();
        match resolved {
            Ok((stack, mut plan)) if faults.is_empty() => {
                plan.about = self.about(others);
                self.correct_memory_ceilings(&mut plan, &clocks);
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
        let required = |name| self.user_components.iter().any(|part| part.factory.manifest().requires.contains(&name));
        Clocks::new(self.lamport_clock || required("clock.lamport"), self.vector_clock || required("clock.vector"))
    }

    fn detector_component(&self, config: failure_detector::Config, call: &str) -> RequestedComponent {
        let config = if self.assume_synchrony { config.assuming_synchrony() } else { config };
        RequestedComponent::new(Factory::new(move || Detector::new(config)), call)
    }

    fn delivery_component(&self, delivery: Delivery, call: &str, clocks: &Clocks) -> RequestedComponent {
        let config = self.delivery_config(delivery, clocks);
        RequestedComponent::new(Factory::new(move || Broadcast::new(config.clone())), call)
    }

    /// Corrects the memory ceilings in the plan. A manifest states the ceiling for default settings, and does not know
    /// this node's limits, such as `window_bytes`.
    fn correct_memory_ceilings(&self, plan: &mut Plan, clocks: &Clocks) {
        let peers = plan.peers;
        for component in &mut plan.components {
            if let Ok(delivery) = component.name.parse() {
                component.memory_ceiling = Some(self.delivery_config(delivery, clocks).memory_ceiling(peers));
            }
            let of_parts = self.parts.iter().filter_map(|part| part.memory_ceiling(component.name));
            component.memory_ceiling = of_parts.reduce(u64::saturating_add).or(component.memory_ceiling);
        }
    }

    fn delivery_config(&self, delivery: Delivery, clocks: &Clocks) -> delivery::Config {
        let mut config = delivery::Config::new(delivery).clocks(clocks.clone());
        config.window_bytes = self.limits.window_bytes;
        config.origin_bytes_max = config.origin_bytes_max.max(4 * self.limits.window_bytes);
        config.unstable_bytes_max = self.limits.unstable_bytes_max;
        config.voters_from_log = self.has_log();
        config
    }

    /// Returns the catalogue, which defines how each missing capability is handled.
    fn catalogue(&self, routes: request::Config, clocks: &Clocks) -> Catalogue {
        let exclude_after = self.limits.exclude_after;
        let members = membership::Config { voters_from_log: self.has_log(), ..membership::Config::new(exclude_after) };
        let membership = Factory::new(move || Membership::new(members));
        let requests = Factory::new(move || Requests::new(routes.clone()));
        let phi = failure_detector::Config::default();
        let mut catalogue = Catalogue::from([
            (
                "failure_detector",
                WhenMissing::Add(self.detector_component(phi, ".has_phi_detector(8.0, Duration::from_millis(200))")),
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
            ("clock.lamport", WhenMissing::Add(lamport_component(clocks))),
            ("clock.vector", WhenMissing::Add(vector_component(clocks))),
        ]);
        for delivery in Delivery::ALL {
            let call = format!(".has_delivery(Delivery::{delivery:?})");
            catalogue.insert(delivery.capability(), WhenMissing::Add(self.delivery_component(delivery, &call, clocks)));
        }
        catalogue
    }

    /// Returns the faults for invalid values and for invalid combinations of builder calls.
    fn value_faults(&self) -> Vec<WiringFault> {
        let mut faults = self.faults.clone();
        let mut bad = |call: String, problem: String, fix: &str| {
            faults.push(WiringFault::BadValue { call, problem, fix: fix.into() });
        };
        let wrong = self.limits.check().into_iter().chain(self.parts.iter().flat_map(|part| part.check(self)));
        for Wrong { call, problem, fix } in wrong.chain(self.check_full_mesh()) {
            bad(call, problem, &fix);
        }
        let listed = self.peers.len();
        if listed > self.most_peers + 1 {
            bad(
                format!("Node::new(.., {})", self.most_peers),
                format!("has_peers names {listed} addresses, but the limit is {} peers (most_peers)", self.most_peers),
                &format!("Node::new(.., {listed})"),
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

    /// Refuses the services that need a link to every member, if this node is an observer.
    fn check_full_mesh(&self) -> impl Iterator<Item = Wrong> {
        let problem = "a node that joins without a log is an observer, and would reach only one other node";
        let fix = ".has_replicated_log(\"data\") on all nodes, or .has_peers([..]) instead of .join([..])";
        let is_observer = !self.joins.is_empty() && !self.is_joiner();
        self.full_mesh_calls.iter().filter(move |_| is_observer).map(move |call| Wrong::new(*call, problem, fix))
    }

    /// Returns the rows of the plan that describe the whole node.
    fn about(&self, others: usize) -> Vec<(String, String)> {
        let listen = self.listen_text();
        let links = match (&self.secret, self.insecure) {
            (Some(Secret::File(path) | Secret::New(_, path)), _) => {
                format!("encrypted with Noise, secret in {}", path.display())
            }
            (Some(Secret::Given(_) | Secret::Temporary(_)), _) => "encrypted with Noise".into(),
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
        listen_text(self.listen.as_deref(), self.port)
    }
}

/// Completes an address that may lack its port. Without an address, a node listens on loopback.
pub(crate) fn listen_text(listen: Option<&str>, port: u16) -> String {
    match listen {
        None => format!("127.0.0.1:{port}"),
        Some(address) if address.parse::<std::net::Ipv6Addr>().is_ok() => format!("[{address}]:{port}"),
        Some(address) if address.ends_with(']') || !address.contains(':') => format!("{address}:{port}"),
        Some(address) => address.into(),
    }
}

fn lamport_component(clocks: &Clocks) -> RequestedComponent {
    let clocks = clocks.clone();
    RequestedComponent::new(Factory::new(move || LamportClock::new(clocks.clone())), ".has_lamport_clock()")
}

fn vector_component(clocks: &Clocks) -> RequestedComponent {
    let clocks = clocks.clone();
    RequestedComponent::new(Factory::new(move || VectorTime::new(clocks.clone())), ".has_vector_clock()")
}
