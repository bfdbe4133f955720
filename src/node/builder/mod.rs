//! The builder: calls on `&mut Node` that only record what the user wants.
//!
//! No call fails. A wrong value is stored as a fault, and `compose` reports all faults together when the node is
//! planned or started. The builder calls for the log, the web servers, the overview and the services are defined in the
//! files of those parts.

mod election;
pub(super) mod keys;

use super::Parts;
use super::callback_host::Callbacks;
use super::handle::{HandleBinding, NodeHandle};
use super::message::{Message, MessageType, TypedMessage};
use super::message_body::MessageBody;
use super::request_handlers::{CONCURRENCY_MAX, Handlers, Responder, Schedule, TypedRequest};
use super::running::{LeaveStep, RunningCell};
use super::sending::NodeSender;
use crate::base::event::Event;
use crate::base::id::NodeId;
use crate::base::settings::{Key, Wrong, key};
use crate::component::{Factory, Manifest, NetComponent, RequestedComponent, WiringFault};
use crate::protocol::delivery::Delivery;
use crate::protocol::overview::{PageAccess, StateSource};
use crate::protocol::{failure_detector, membership};
use crate::runtime::transport::PeerAddr;
use crate::runtime::transport::keys::{ClusterSecret, PublicKey};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub(super) use election::ElectionPart;
pub use election::LeaderElection;

/// A node under construction: see [the guide](crate::guide::library) for a complete program.
///
/// The calls may come in any order. Wrong values do not stop the program: [`Node::plan`] and
/// [`Node::start`] report them, together with everything that is wrong with the composition.
///
/// The builder works like [`std::process::Command`]. Put the node into a variable, or chain all
/// calls. [`Node::take`] moves the node out of a chain:
///
/// ```
/// use nodewright::Node;
///
/// let mut alpha = Node::new("alpha", 0, 5);
/// alpha.has_uniform_reliable_delivery();
/// if std::env::args().len() > 1 {
///     alpha.has_lamport_clock();
/// }
/// let running = alpha.start()?;
/// running.stop();
///
/// Node::new("beta", 0, 5).has_uniform_reliable_delivery().start()?.stop();
///
/// let nodes = ["gamma", "delta"].map(|name| Node::new(name, 0, 5).has_reliable_delivery().take());
/// # assert!(nodes.iter().all(|node| node.plan().is_ok()));
/// # Ok::<(), nodewright::StartError>(())
/// ```
pub struct Node {
    pub(super) name: String,
    pub(super) id: Option<NodeId>,
    pub(super) port: u16,
    pub(super) most_peers: usize,
    pub(super) listen: Option<String>,
    pub(super) advertise: Option<String>,
    pub(super) secret: Option<Secret>,
    pub(super) key_file: Option<PathBuf>,
    pub(super) allowed_keys: Option<BTreeSet<PublicKey>>,
    pub(super) pinned_keys: Vec<(String, PublicKey)>,
    pub(super) insecure: bool,
    pub(super) plain_http: bool,
    pub(super) guard: Guard,
    pub(super) own_token: Option<OwnToken>,
    pub(super) peers: Vec<PeerAddr>,
    pub(super) joins: Vec<PeerAddr>,
    pub(super) dir: Option<PathBuf>,
    pub(super) dir_unchanged: bool,
    pub(super) trace: Option<PathBuf>,
    /// Here and below, each text is the builder call, as plans and errors quote it.
    pub(super) detectors: Vec<(failure_detector::Config, String)>,
    pub(super) assume_synchrony: bool,
    pub(super) deliveries: Vec<(Delivery, String)>,
    /// The builder call that requested total order.
    pub(super) total_order_call: Option<String>,
    pub(super) parts: Parts,
    pub(super) election: Option<(LeaderElection, String)>,
    /// The calls of [`Node::needs_full_mesh`].
    pub(super) full_mesh_calls: Vec<&'static str>,
    pub(super) lamport_clock: bool,
    pub(super) vector_clock: bool,
    pub(super) user_components: Vec<RequestedComponent>,
    pub(super) callbacks: Callbacks,
    pub(super) sender: NodeSender,
    /// The running node, set when the node starts. The handlers of built-in services are created earlier, and reach the
    /// node through this cell.
    pub(super) running: RunningCell,
    pub(super) binding: HandleBinding,
    pub(super) handlers: Handlers,
    pub(super) before_leave: Vec<LeaveStep>,
    pub(super) limits: Limits,
    /// Where clients reach the node's services, as soon as its port is known.
    pub(super) client_address: Arc<OnceLock<String>>,
    /// Number of nodes in `start_together`. The plan is made before their addresses are known.
    pub(super) started_together: usize,
    pub(super) faults: Vec<WiringFault>,
}

impl Node {
    /// Creates a builder for a node named `name` that listens on `port` (0: the system chooses).
    ///
    /// The node connects to at most `most_peers` other nodes, and always to those in [`Node::has_peers`] and to the
    /// members of its log. Further nodes are rejected and reported by name. A node must connect before it can join the
    /// log, so choose a number above the largest size of the cluster. Unused places cost nothing.
    /// The node listens on loopback only, unless [`Node::listen`] sets another address.
    pub fn new(name: impl Into<String>, port: u16, most_peers: usize) -> Self {
        let name = name.into();
        let mut node = Node {
            id: None,
            port,
            most_peers,
            listen: None,
            advertise: None,
            secret: None,
            key_file: None,
            allowed_keys: None,
            pinned_keys: Vec::new(),
            insecure: false,
            plain_http: false,
            guard: Guard::WithCredentials,
            own_token: None,
            peers: Vec::new(),
            joins: Vec::new(),
            dir: None,
            dir_unchanged: false,
            trace: None,
            detectors: Vec::new(),
            assume_synchrony: false,
            deliveries: Vec::new(),
            total_order_call: None,
            parts: Parts::default(),
            election: None,
            full_mesh_calls: Vec::new(),
            lamport_clock: false,
            vector_clock: false,
            user_components: Vec::new(),
            callbacks: Callbacks::default(),
            sender: NodeSender::default(),
            running: RunningCell::default(),
            binding: HandleBinding::default(),
            handlers: Handlers::default(),
            before_leave: Vec::new(),
            limits: Limits::default(),
            client_address: Arc::default(),
            started_together: 0,
            faults: Vec::new(),
            name,
        };
        if let Some(problem) = name_fault(&node.name) {
            node.add_fault(format!("Node::new({:?}, ..)", node.name), problem, "Node::new(\"alpha\", 8888, 5)");
        }
        node.add_default_parts();
        node
    }

    /// Moves the node out of a chain of calls, to keep it or to return it from a function. The
    /// builder that remains cannot be started.
    #[must_use]
    pub fn take(&mut self) -> Node {
        let mut spent = Node::new(self.name.clone(), self.port, self.most_peers);
        let problem = "this node was started before, or moved by `take`";
        spent.add_fault(".start()", problem, "create a new one by Node::new for each start");
        std::mem::replace(self, spent)
    }

    /// Records an invalid value, to be reported when the node is planned or started.
    pub(super) fn add_fault(&mut self, call: impl Into<String>, problem: impl Display, fix: impl Into<String>) {
        let (call, problem, fix) = (call.into(), problem.to_string(), fix.into());
        self.faults.push(WiringFault::BadValue { call, problem, fix });
    }

    /// Rejects a setting of your own service. [`Node::plan`] and [`Node::start`] then fail, and report it among all other
    /// mistakes. `call` is the wrong call, and `fix` an example of a right one.
    pub fn reject(&mut self, call: impl Into<String>, problem: impl Display, fix: impl Into<String>) -> &mut Self {
        self.add_fault(call, problem, fix);
        self
    }

    /// Returns the node's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns a handle for the node's callbacks. It works from the node's start on, on threads and in the simulator.
    pub fn handle(&self) -> NodeHandle {
        self.binding.handle()
    }

    /// Sets the node's id. By default, the id is derived from the name. Ids are totally ordered, and two nodes with
    /// the same id reject each other.
    pub fn id(&mut self, id: NodeId) -> &mut Self {
        if id.is_client() {
            self.add_fault(format!(".id({id})"), "this is a client's id", "an id below 2^63");
        }
        self.id = Some(id);
        self
    }

    /// Returns the id with which the node will start.
    pub(crate) fn own_id(&self) -> NodeId {
        self.id.unwrap_or_else(|| NodeId::from_name(&self.name))
    }

    /// Returns the deliveries that were requested explicitly.
    pub(super) fn asked_deliveries(&self) -> Vec<Delivery> {
        self.deliveries.iter().map(|(delivery, _)| *delivery).collect()
    }

    pub(super) fn app_manifest(&self) -> Manifest {
        self.callbacks.manifest(&self.asked_deliveries())
    }

    // Addresses, security, peers and the directory

    /// Sets the address to listen on: `host:port`, or only a host to use the port given to [`Node::new`].
    /// Any address other than loopback needs a secret or [`Node::insecure`].
    pub fn listen(&mut self, address: impl Into<String>) -> &mut Self {
        self.listen = Some(address.into());
        self
    }

    /// Announces this address to peers instead of the listening address. Use this for a node behind NAT.
    pub fn advertise(&mut self, address: impl Into<String>) -> &mut Self {
        self.advertise = Some(address.into());
        self
    }

    /// Encrypts connections with the cluster secret in this file. All nodes need the same secret.
    /// `nodewright keygen` creates the file.
    ///
    /// A node with a secret serves no client without a token or an access key, not even on this machine.
    pub fn secret_file(&mut self, path: impl Into<PathBuf>) -> &mut Self {
        self.secret = Some(Secret::File(path.into()));
        self
    }

    /// Encrypts connections with this cluster secret.
    pub fn secret(&mut self, secret: ClusterSecret) -> &mut Self {
        self.secret = Some(Secret::Given(secret));
        self
    }

    /// Sets the file with this node's private key. The file is needed if other nodes list the keys that they allow.
    /// By default, the key is stored in the node's directory. Without a directory, a key is generated at startup.
    pub fn key_file(&mut self, path: impl Into<PathBuf>) -> &mut Self {
        self.key_file = Some(path.into());
        self
    }

    /// Connects only to nodes with these public keys (`nwp1-...`). By default, every node that has the secret
    /// may connect.
    pub fn allow_keys<K: AsRef<str>>(&mut self, keys: impl IntoIterator<Item = K>) -> &mut Self {
        let keys = keys.into_iter().filter_map(|key| self.read::<PublicKey>("allow_keys", key.as_ref(), "nwp1-..."));
        let keys: Vec<_> = keys.collect();
        self.allowed_keys.get_or_insert_default().extend(keys);
        self
    }

    /// Binds a node name to a public key (`nwp1-...`).
    ///
    /// A peer that uses this name, or the id derived from it, with another key is rejected, counted and reported.
    /// A pinned key need not be listed in [`Node::allow_keys`]. You may also pin this node's name to its own key,
    /// so that all nodes can use the same list.
    ///
    /// Pinning protects only the name. To prevent a node with another name from replacing a voter, list the voter
    /// as `name@host:port` in [`Node::has_peers`].
    ///
    /// ```
    /// use nodewright::{ClusterSecret, KeyPair, Node};
    ///
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let beta = KeyPair::generate()?.public().to_string(); // printed by `nodewright keygen` on beta
    /// let mut node = Node::new("alpha", 0, 5);
    /// node.secret(ClusterSecret::generate()?).has_peers(["beta@127.0.0.1:8888"]).pin_key("beta", beta);
    /// assert!(node.plan().is_ok());
    /// # Ok(())
    /// # }
    /// ```
    pub fn pin_key(&mut self, name: impl Into<String>, key: impl AsRef<str>) -> &mut Self {
        let (name, key) = (name.into(), key.as_ref());
        let doubled = self.pinned_keys.iter().any(|(pinned, _)| *pinned == name);
        let fault = name_fault(&name).or_else(|| doubled.then(|| "this name is pinned already".to_string()));
        let read = key.parse::<PublicKey>().map_err(|error| error.to_string());
        let call = format!(".pin_key({name:?}, {key:?})");
        for problem in fault.iter().chain(read.as_ref().err()) {
            self.add_fault(&call, problem, ".pin_key(\"beta\", \"nwp1-...\"), once for each name");
        }
        if let (None, Ok(key)) = (fault, read) {
            self.pinned_keys.push((name, key));
        }
        self
    }

    /// Lets the node run without the credentials that it was not given. Without a secret, its connections are not
    /// encrypted, on any address, and everyone who reaches the port can read and write. A service without a token
    /// serves all programs on this machine. If the node was given a secret or a token, it still demands that one.
    pub fn insecure(&mut self) -> &mut Self {
        self.insecure = true;
        self
    }

    /// Lets the page and the REST API serve other machines without TLS. Everybody who can read that network then sees the
    /// token and the data. Use it behind a proxy that has the certificate, or in a private network of containers.
    pub fn plain_http(&mut self) -> &mut Self {
        self.plain_http = true;
        self
    }

    /// Adds voters, each as `host:port` or `name@host:port`. Use the same list on all nodes: a node recognises and
    /// skips its own address. Majorities are counted among these voters.
    ///
    /// Without a replicated log, the voter set is fixed while the cluster runs. With a log, this list is only the
    /// initial voter set. A node added by [`Node::join`] can become a voter in all deliveries. A node that is removed
    /// from the log loses its vote in all deliveries.
    pub fn has_peers<A: AsRef<str>>(&mut self, addresses: impl IntoIterator<Item = A>) -> &mut Self {
        for address in addresses {
            let read = self.read("has_peers", address.as_ref(), "host:port");
            self.peers.extend(read);
        }
        self
    }

    /// Joins a running cluster whose configuration does not list this node. `seed_nodes` are the addresses of
    /// members to contact first.
    ///
    /// With a replicated log, the node becomes a member of the log. The node connects to all members, catches up,
    /// and then becomes a voter if there are fewer than five voters. With or without a vote, it uses all other
    /// deliveries, which must be the same on all nodes.
    /// The members are stored in the node's directory, so later starts do not need this call.
    ///
    /// Without a log, the node is an *observer*: it receives broadcasts, but cannot vote or broadcast.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// let mut delta = Node::new("delta", 0, 8);
    /// delta.join(["127.0.0.1:7001"]).has_replicated_log("data");
    /// assert!(delta.plan().is_ok());
    /// ```
    pub fn join<A: AsRef<str>>(&mut self, seed_nodes: impl IntoIterator<Item = A>) -> &mut Self {
        for address in seed_nodes {
            let read = self.read("join", address.as_ref(), "host:port");
            self.joins.extend(read);
        }
        self
    }

    /// Returns whether the node joins a replicated log.
    pub(super) fn is_joiner(&self) -> bool {
        !self.joins.is_empty() && self.has_log()
    }

    /// Parses one value of a list. An invalid value is recorded as a fault.
    fn read<T: FromStr<Err: Display>>(&mut self, call: &str, text: &str, shape: &str) -> Option<T> {
        match text.parse() {
            Ok(value) => Some(value),
            Err(why) => {
                self.add_fault(format!(".{call}([\"{text}\"])"), why, format!(".{call}([\"{shape}\"])"));
                None
            }
        }
    }

    /// Sets the node's directory, which stores its incarnation number, its key and the data of its components.
    ///
    /// Without a directory, the node loses its state at every restart, and derives its incarnation number from the
    /// wall clock.
    pub fn dir(&mut self, path: impl Into<PathBuf>) -> &mut Self {
        self.dir = Some(path.into());
        self
    }

    /// Opens the node's directory without changing it, to read a store that is not in
    /// use. All that the node writes is kept in memory, and is lost when the node stops.
    pub fn dir_unchanged(&mut self) -> &mut Self {
        self.dir_unchanged = true;
        self
    }

    /// Records the node's broadcasts, deliveries, suspicions, frames and incarnations in a new file. Off by default.
    ///
    /// The file is a trace: `nodewright check` verifies it and `nodewright trace` draws it.
    /// If `path` is a directory, the file `<name>.<milliseconds>.trace` is created there.
    ///
    /// A separate thread writes the file, so recording never blocks the node. If that thread is too slow, records
    /// are dropped and counted, and the gap is marked in the trace.
    pub fn trace(&mut self, path: impl Into<PathBuf>) -> &mut Self {
        self.trace = Some(path.into());
        self
    }

    // Failure detectors

    fn detector(&mut self, config: failure_detector::Config, call: String) -> &mut Self {
        if let Some(problem) = config.fault() {
            self.add_fault(&call, problem, ".has_failure_detector(Duration::from_secs(5), Duration::from_millis(500))");
        }
        self.detectors.push((config, call));
        self
    }

    /// Adds a failure detector that suspects a node after a silence of `timeout`, but never before
    /// two heartbeats are missing. A heartbeat is sent every `period`.
    ///
    /// A shorter timeout detects crashes sooner and causes more false suspicions. The detector is
    /// accurate only if [`Node::assume_synchrony`] holds.
    ///
    /// ```
    /// use nodewright::Node;
    /// use std::time::Duration;
    ///
    /// let (timeout, period) = (Duration::from_secs(5), Duration::from_millis(500));
    /// assert!(Node::new("alpha", 0, 5).has_failure_detector(timeout, period).plan().is_ok());
    /// ```
    pub fn has_failure_detector(&mut self, timeout: Duration, period: Duration) -> &mut Self {
        let call = format!(".has_failure_detector({timeout:?}, {period:?})");
        self.detector(failure_detector::Config::fixed(timeout, period), call)
    }

    /// Deprecated spelling of [`Node::has_failure_detector`].
    #[deprecated(note = "spelt `has_failure_detector`")]
    pub fn has_faillure_detector(&mut self, timeout: Duration, period: Duration) -> &mut Self {
        self.has_failure_detector(timeout, period)
    }

    /// Adds a failure detector that suspects a peer after a silence of `initial`. Each false suspicion increases
    /// that peer's timeout by `step`. If delays are bounded, false suspicions eventually stop: the detector is
    /// eventually perfect.
    ///
    /// ```
    /// use nodewright::Node;
    /// use std::time::Duration;
    ///
    /// let (initial, step, period) = (Duration::from_secs(1), Duration::from_millis(500), Duration::from_millis(200));
    /// assert!(Node::new("alpha", 0, 5).has_growing_detector(initial, step, period).plan().is_ok());
    /// ```
    pub fn has_growing_detector(&mut self, initial: Duration, step: Duration, period: Duration) -> &mut Self {
        let call = format!(".has_growing_detector({initial:?}, {step:?}, {period:?})");
        self.detector(failure_detector::Config::growing(initial, step, period), call)
    }

    /// Adds a phi accrual failure detector, which compares a silence with earlier heartbeat intervals.
    ///
    /// A peer is suspected when phi reaches `threshold`. A threshold of 8 means one false suspicion in 10^8 regular
    /// intervals. This is the default detector, with a threshold of 8 and a heartbeat every 200 ms.
    ///
    /// The default is added only if a part requires a detector, such as a reliable delivery or an election.
    ///
    /// ```
    /// use nodewright::Node;
    /// use std::time::Duration;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_phi_detector(8.0, Duration::from_millis(200)).plan().is_ok());
    /// ```
    pub fn has_phi_detector(&mut self, threshold: f64, period: Duration) -> &mut Self {
        let call = format!(".has_phi_detector({threshold:?}, {period:?})");
        self.detector(failure_detector::Config::phi(threshold, period), call)
    }

    /// Declares that every correct node answers within the fixed timeout. All-ack delivery depends on this: if a
    /// correct node or a link is slower, its guarantee is lost.
    ///
    /// ```
    /// use nodewright::Node;
    /// use std::time::Duration;
    ///
    /// let (timeout, period) = (Duration::from_secs(5), Duration::from_millis(500));
    /// assert!(Node::new("alpha", 0, 5).has_failure_detector(timeout, period).assume_synchrony().plan().is_ok());
    /// ```
    pub fn assume_synchrony(&mut self) -> &mut Self {
        self.assume_synchrony = true;
        self
    }

    // Deliveries

    /// Adds a delivery. A second call for the same delivery has no effect.
    fn delivery(&mut self, delivery: Delivery, call: impl Into<String>) -> &mut Self {
        if delivery == Delivery::Total {
            self.total_order_call = Some(call.into()); // the replicated log provides total order
        } else if !self.asked_deliveries().contains(&delivery) {
            self.deliveries.push((delivery, call.into()));
        }
        self
    }

    /// Adds best-effort broadcast: if the sender is correct, every correct node delivers the message.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_best_effort_delivery().plan().is_ok());
    /// ```
    pub fn has_best_effort_delivery(&mut self) -> &mut Self {
        self.delivery(Delivery::BestEffort, ".has_best_effort_delivery()")
    }

    /// Adds reliable broadcast: all correct nodes deliver the same messages, even if the sender fails.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_reliable_delivery().plan().is_ok());
    /// ```
    pub fn has_reliable_delivery(&mut self) -> &mut Self {
        self.delivery(Delivery::Reliable, ".has_reliable_delivery()")
    }

    /// Adds uniform reliable broadcast: if any node delivers a message, every correct node delivers it. This holds
    /// even if the first node fails afterwards. A majority of the voters must be running.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_uniform_reliable_delivery().plan().is_ok());
    /// ```
    pub fn has_uniform_reliable_delivery(&mut self) -> &mut Self {
        self.delivery(Delivery::Uniform, ".has_uniform_reliable_delivery()")
    }

    /// Adds all-ack uniform broadcast: a message is delivered when all unsuspected nodes store it.
    /// Needs [`Node::assume_synchrony`] and the failure detector with a fixed timeout.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// let plan = Node::new("alpha", 0, 5).has_uniform_reliable_delivery_all_ack().plan();
    /// assert!(plan.is_err(), "`assume_synchrony` is missing");
    /// ```
    pub fn has_uniform_reliable_delivery_all_ack(&mut self) -> &mut Self {
        self.delivery(Delivery::UniformAllAck, ".has_uniform_reliable_delivery_all_ack()")
    }

    /// Adds a delivery with any combination of guarantee and order, for example `Delivery::Uniform.causal()`.
    ///
    /// ```
    /// use nodewright::{Delivery, Node};
    ///
    /// assert!(Node::new("alpha", 0, 5).has_delivery(Delivery::Uniform.causal()).plan().is_ok());
    /// ```
    pub fn has_delivery(&mut self, delivery: Delivery) -> &mut Self {
        self.delivery(delivery, format!(".has_delivery(Delivery::{delivery:?})"))
    }

    // Clocks

    /// Adds a Lamport clock, which timestamps delivered messages. Read the clock with
    /// [`Running::lamport`](crate::node::Running::lamport).
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_lamport_clock().plan().is_ok());
    /// ```
    pub fn has_lamport_clock(&mut self) -> &mut Self {
        self.lamport_clock = true;
        self
    }

    /// Adds a vector clock, which timestamps delivered messages. Read the clock with
    /// [`Running::vector`](crate::node::Running::vector).
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).has_vector_clock().plan().is_ok());
    /// ```
    pub fn has_vector_clock(&mut self) -> &mut Self {
        self.vector_clock = true;
        self
    }

    // The user's components, callbacks and request handlers

    /// Adds your own component. Like the built-in components, it runs on a real node and in the simulator.
    /// `make` is called for every incarnation of the node.
    pub fn has_component<C: NetComponent>(&mut self, make: impl Fn() -> C + Send + Sync + 'static) -> &mut Self {
        let factory = Factory::new(make);
        let call = format!(".has_component(|| {})", factory.manifest().name);
        self.user_components.push(RequestedComponent::new(factory, call));
        self
    }

    /// Runs `add`, and attributes the components and state machines that it adds to the builder call `call`, which
    /// errors and plans then name. This lets a library offer its service as one builder call.
    ///
    /// ```
    /// # use nodewright::component::{Context, Input, Manifest, NetComponent};
    /// # use nodewright::error::Fault;
    /// use nodewright::Node;
    /// # struct Presence;
    /// # impl NetComponent for Presence {
    /// #     const NAME: &'static str = "presence";
    /// #     type Message = ();
    /// #     type Signal = ();
    /// #     fn manifest(&self) -> Manifest { Manifest::new(Self::NAME) }
    /// #     fn handle(&mut self, _: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> { Ok(()) }
    /// # }
    ///
    /// trait HasPresence {
    ///     fn has_presence(&mut self) -> &mut Self;
    /// }
    ///
    /// impl HasPresence for Node {
    ///     fn has_presence(&mut self) -> &mut Self {
    ///         const CALL: &str = ".has_presence()";
    ///         self.needs_full_mesh(CALL).as_call(CALL, |node| _ = node.has_component(|| Presence))
    ///     }
    /// }
    ///
    /// let observer = Node::new("alpha", 0, 2).has_presence().join(["127.0.0.1:7001"]).plan();
    /// assert!(observer.unwrap_err().to_string().contains(".has_presence()"));
    /// ```
    pub fn as_call(&mut self, call: &'static str, add: impl FnOnce(&mut Self)) -> &mut Self {
        let components = self.user_components.len();
        #[cfg(feature = "replicated_log")]
        let outer = self.parts.machines.set_call(Some(call));
        add(self);
        #[cfg(feature = "replicated_log")]
        self.parts.machines.set_call(outer);
        self.user_components[components..].iter_mut().for_each(|component| component.call = call.into());
        self
    }

    /// Calls `call` with every message of this type when it is *delivered*, or with notifications about
    /// nodes. If the node has no delivery with that guarantee, the unordered delivery is added.
    ///
    /// Callbacks run one at a time on a thread of their own. A slow callback delays the other
    /// callbacks ([`Node::slow_callback_after`]). A panic is logged and the node runs on; in the simulator it
    /// fails the run. Callbacks and handlers are dropped when the node has stopped.
    ///
    /// ```
    /// use nodewright::{MessageType, Node};
    ///
    /// let mut node = Node::new("alpha", 0, 5);
    /// node.on_receive_message(MessageType::UniformReliableDelivery, |message| println!("{message}"));
    /// ```
    pub fn on_receive_message(
        &mut self,
        message_type: MessageType,
        call: impl FnMut(Message) + Send + 'static,
    ) -> &mut Self {
        self.callbacks.on_message(message_type, call);
        self
    }

    /// Returns a sender for callbacks: it can be moved into them before the node starts. To answer a message,
    /// [`Message::reply`] is shorter.
    pub fn sender(&self) -> NodeSender {
        self.sender.clone()
    }

    /// Calls `call` with every message of type `T` that `delivery` delivers. The delivery is
    /// added if the node does not have it.
    ///
    /// Each [version](MessageBody::VERSION) of a kind can have its own callbacks. A message of this kind that no
    /// callback can read is reported as [`Undecodable`](crate::Undecodable).
    pub fn on<T: MessageBody + 'static>(
        &mut self,
        delivery: Delivery,
        call: impl FnMut(TypedMessage<T>) + Send + 'static,
    ) -> &mut Self {
        self.callbacks.on_typed(delivery, call);
        self
    }

    /// Calls `call` on every event of type `E` that a component of this node
    /// publishes; retained ones come first.
    ///
    /// ```
    /// use nodewright::{Node, Suspicion};
    ///
    /// Node::new("alpha", 0, 5).on_event(|opinion: &Suspicion| println!("{opinion:?}"));
    /// ```
    pub fn on_event<E: Event>(&mut self, call: impl FnMut(&E) + Send + 'static) -> &mut Self {
        self.callbacks.on_event(call);
        self
    }

    /// Answers requests of type `Q`. An `Err` refuses the request: the caller learns that
    /// nothing was done.
    ///
    /// Handlers run on a pool of threads ([`Node::service_threads`]). Requests of one caller
    /// to one handler run in order, so a small one waits behind large ones. Requests of different callers run at the same time, so a
    /// handler keeps its state in an atomic or behind a lock. A handler that is slow delays
    /// its own callers only. A handler may wait: for a receipt, or for another node's answer.
    ///
    /// A caller is a whole node, with all its threads. If their order does not matter, use
    /// [`Node::on_concurrent_request`]. Each [version](MessageBody::VERSION) of a kind can have its own handler.
    pub fn on_request<Q: MessageBody + 'static, R: MessageBody + 'static>(
        &mut self,
        handle: impl Fn(TypedRequest<Q>) -> Result<R, String> + Send + Sync + 'static,
    ) -> &mut Self {
        let added = self.handlers.on_request(Schedule::Ordered, handle);
        self.one_handler(added, "on_request")
    }

    /// Answers requests of type `Q` as [`Node::on_request`] does, but up to `limit` at once and in any order, also
    /// those of one caller. Further requests wait for their turn until their deadline.
    ///
    /// The node starts `limit` threads for this handler, so it may block without delaying other handlers. `limit` is
    /// 1 to 1,024.
    pub fn on_concurrent_request<Q: MessageBody + 'static, R: MessageBody + 'static>(
        &mut self,
        limit: usize,
        handle: impl Fn(TypedRequest<Q>) -> Result<R, String> + Send + Sync + 'static,
    ) -> &mut Self {
        let limit = self.checked_concurrency(limit, "on_concurrent_request");
        let added = self.handlers.on_request(Schedule::Concurrent(limit), handle);
        self.one_handler(added, "on_concurrent_request")
    }

    /// Gives each request of type `Q` to `handle`, with a [`Responder`] that answers later, from any thread or task.
    ///
    /// At most `limit` (1 to 1,024) requests are without an answer. Further requests wait for their turn until their
    /// deadline. `handle` starts the requests one at a time and must not block, because all handlers that are not
    /// [short](Node::on_short_request) wait for it.
    ///
    /// ```
    /// # use nodewright::{Encoding, MessageBody, Node, Responder, TypedRequest};
    /// # use std::time::Duration;
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct Nap(u64);
    /// # impl MessageBody for Nap {
    /// #     const KIND: &'static str = "nap";
    /// #     const ENCODING: Encoding = Encoding::SelfDescribing;
    /// # }
    /// let mut node = Node::new("alpha", 0, 5);
    /// let handle = node.handle();
    /// node.on_deferred_request(256, move |nap: TypedRequest<Nap>, responder: Responder<Nap>| {
    ///     let slept = handle.sleep(Duration::from_millis(nap.0));
    ///     // Or `tokio::runtime::Handle::spawn`. If the task is dropped, the request fails.
    ///     let _ = handle.spawn(async move {
    ///         slept.await;
    ///         responder.send(Ok(nap.value));
    ///     });
    /// });
    /// ```
    pub fn on_deferred_request<Q: MessageBody + 'static, R: MessageBody + 'static>(
        &mut self,
        limit: usize,
        handle: impl Fn(TypedRequest<Q>, Responder<R>) + Send + Sync + 'static,
    ) -> &mut Self {
        let (limit, node) = (self.checked_concurrency(limit, "on_deferred_request"), self.handle());
        let added = self.handlers.on_deferred_request(limit, node, handle);
        self.one_handler(added, "on_deferred_request")
    }

    /// Records a fault if `limit` is out of range. Returns the nearest valid limit, so that the other checks can
    /// continue.
    fn checked_concurrency(&mut self, limit: usize, call: &str) -> usize {
        let allowed = limit.clamp(1, CONCURRENCY_MAX);
        if allowed != limit {
            let problem = format!("the limit must be 1 to {CONCURRENCY_MAX}");
            self.add_fault(format!(".{call}({limit}, ..)"), problem, format!(".{call}({allowed}, ..)"));
        }
        allowed
    }

    /// Answers requests of type `Q` on the thread that receives them, which saves a thread switch (about 20 us).
    /// Use this only for short handlers that never block: all other messages from that peer wait for the handler.
    pub fn on_short_request<Q: MessageBody + 'static, R: MessageBody + 'static>(
        &mut self,
        handle: impl Fn(TypedRequest<Q>) -> Result<R, String> + Send + Sync + 'static,
    ) -> &mut Self {
        let added = self.handlers.on_request(Schedule::Short, handle);
        self.one_handler(added, "on_short_request")
    }

    /// Adds a named service that takes and returns bytes. Clients and nodes can call it.
    ///
    /// An `Err` refuses the request: the caller learns that nothing was done. The handler runs on the thread pool
    /// described in [`Node::on_request`].
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// Node::new("alpha", 0, 5).on_service("shout", |_params, text| Ok(text.to_ascii_uppercase()));
    /// ```
    pub fn on_service(
        &mut self,
        name: &str,
        handle: impl Fn(&Vec<(String, String)>, &[u8]) -> Result<Vec<u8>, String> + Send + Sync + 'static,
    ) -> &mut Self {
        let added = self.handlers.on_service(name, handle);
        self.one_handler(added, "on_service")
    }

    fn one_handler(&mut self, added: Result<(), Arc<str>>, call: &str) -> &mut Self {
        if let Err(name) = added {
            self.add_fault(
                format!(".{call}(..)"),
                format!("'{name}' has a handler already"),
                "keep one of the two calls",
            );
        }
        self
    }

    /// Declares that a service needs a link to every member. If the node is an observer, which [joins](Node::join)
    /// without a log, [`Node::plan`] and [`Node::start`] fail with an error that names `call`.
    ///
    /// [`Node::as_call`] has an example.
    pub fn needs_full_mesh(&mut self, call: &'static str) -> &mut Self {
        self.full_mesh_calls.push(call);
        self
    }

    /// Lets the node's [page](crate::guide::pages) list and show the states of `source` under `name`, and delete them
    /// if `access` allows that. Without a page, the call has no effect. For actors, use `Actors::page`.
    #[cfg_attr(not(feature = "pages"), allow(unused_variables))]
    pub fn shows_states(&mut self, name: &str, access: PageAccess, source: impl StateSource) -> &mut Self {
        #[cfg(feature = "pages")]
        if !self.parts.web.states.add(name, access, std::sync::Arc::new(source)) {
            self.add_fault(
                format!(".shows_states({name:?}, ..)"),
                "this name is shown already",
                "keep one of the two calls",
            );
        }
        self
    }
}

/// Declares fields of [`Limits`], calls on [`Node`] with the same names, and keys of a configuration.
macro_rules! limits {
    ($($(#[doc = $about:literal])+ $key:ident: $type:ty = $default:expr;)*) => {
        /// The limits and times of a node.
        #[derive(Clone, Debug)]
        pub(super) struct Limits { $(pub(super) $key: $type,)* }

        impl Default for Limits {
            fn default() -> Self {
                Limits { $($key: $default,)* }
            }
        }

        impl Node {
            $(
                $(#[doc = $about])+
                pub fn $key(&mut self, $key: $type) -> &mut Self {
                    self.limits.$key = $key;
                    self
                }
            )*
        }

        const LIMITS: &[Key<Node>] =
            &[$(key! { [$($about)+] $key: $type, "", |node| node.limits.$key }),*];
    };
}

limits! {
    /// Time after which the other voters exclude a node that is suspected or does not acknowledge.
    ///
    /// Use many times the timeout of the failure detector. A longer time tolerates longer pauses, a shorter one frees
    /// memory sooner. At least 100 ms; default: 30 s.
    exclude_after: Duration = Duration::from_secs(30);
    /// Time after which a member of the log without a vote takes the vote of a voter that does not answer. At least 1 s.
    replace_after: Duration = Duration::from_secs(10);
    /// Time after which a member of the log that is down is removed, as long as three voters stay and all files have
    /// a copy elsewhere. Its directory cannot be used afterwards. The time starts again with each leader of the log.
    /// At least 1 s; default: 0, which means never.
    forget_after: Duration = Duration::ZERO;
    /// Maximum number of bytes that one delivery stores for a node that does not acknowledge. Above this limit, the
    /// voters exclude that node. If the limit is at most `window_bytes`, half a window is enough, because a sender of
    /// large messages waits from there on.
    ///
    /// A larger limit tolerates longer pauses and costs memory. At least 64 KiB.
    unstable_bytes_max: u64 = 4 << 20;
    /// Maximum number of bytes that one delivery has broadcast and not yet released. Above this limit, `broadcast`
    /// waits and `try_broadcast` fails.
    ///
    /// A larger window is faster over long links and costs memory. At least 64 KiB. The thread that has waited longest
    /// may exceed it by one batch.
    window_bytes: u64 = 4 << 20;
    /// Time after which a running callback is reported as slow.
    slow_callback_after: Duration = Duration::from_secs(1);
    /// Maximum size of the file that `trace` names. When the file is full, recording ends. At least 1 MiB.
    trace_bytes_max: u64 = 256 << 20;
    /// Number of threads for long jobs of components. All but one may run long queries of the document store.
    workers: usize = 2;
    /// Number of threads for request handlers and services. Limits how many requests run at the same time.
    service_threads: usize = 8;
    /// Free disk space below which the overview warns. The overview always warns below 5 % or 1 GiB, whichever is less.
    disk_warning_bytes: u64 = 0;
}

impl Limits {
    /// Returns all values that cannot be used.
    pub(super) fn check(&self) -> Vec<Wrong> {
        let mut wrong: Vec<_> = [
            ("unstable_bytes_max", self.unstable_bytes_max, 64 << 10),
            ("window_bytes", self.window_bytes, 64 << 10),
            ("trace_bytes_max", self.trace_bytes_max, 1 << 20),
            ("workers", self.workers as u64, 1),
            ("service_threads", self.service_threads as u64, 1),
        ]
        .into_iter()
        .filter(|(_, value, least)| value < least)
        .map(|(call, value, least)| {
            Wrong::new(format!(".{call}({value})"), format!("at least {least} is needed"), format!(".{call}({least})"))
        })
        .collect();
        let second = Duration::from_secs(1);
        for (call, time, may_be_zero) in
            [("replace_after", self.replace_after, false), ("forget_after", self.forget_after, true)]
        {
            if time < second && !(may_be_zero && time.is_zero()) {
                let fix = format!(".{call}(Duration::from_secs(60))");
                wrong.push(Wrong::new(format!(".{call}({time:?})"), "at least 1 s is needed", fix));
            }
        }
        if let Some(problem) = membership::Config::new(self.exclude_after).fault() {
            let call = format!(".exclude_after({:?})", self.exclude_after);
            wrong.push(Wrong::new(call, problem, ".exclude_after(Duration::from_secs(30))"));
        }
        wrong
    }
}

/// When a node demands credentials. [`Node::insecure`] overrides this.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Guard {
    /// Only if the node has a secret or a token. This is the rule for programs that use the library, whose tests start
    /// nodes without any setup.
    WithCredentials,
    /// Always. This is the rule for the servers that the command `nodewright` starts. They also generate a missing
    /// token.
    Always,
    /// Only if it has a token. This is the rule for the commands that replace the earlier programs OuroborosFS and CloudP2P,
    /// whose clients cannot send a token.
    WithToken,
}

/// The token of all services whose settings name none.
pub(super) struct OwnToken {
    pub(super) text: String,
    /// The file to write when the node starts, if the token is new.
    pub(super) new_file: Option<PathBuf>,
}

/// Where the cluster secret comes from.
#[derive(Clone)]
pub(super) enum Secret {
    File(PathBuf),
    Given(ClusterSecret),
    /// Made by this process for its own nodes. Neither the secret nor the node's key is stored.
    Temporary(ClusterSecret),
    /// Made by a lone node, which writes it to this file when it starts.
    New(ClusterSecret, PathBuf),
}

/// Adds the parts that each node has, although no builder call asks for them.
///
/// Nodes with and without a service may share one log, so each replica may need that service's state machine. `node`
/// imports no service, so the module `service` implements this trait for [`Node`].
pub(crate) trait DefaultParts {
    fn add_default_parts(&mut self);
}

/// Maximum length of a node name. Names are sent in the handshake and used in file and thread names.
const NAME_BYTES_MAX: usize = 64;

/// Returns the reason why `name` is invalid, or `None` if it is valid.
fn name_fault(name: &str) -> Option<String> {
    if name.is_empty() {
        Some("the name is empty".to_string())
    } else if name.len() > NAME_BYTES_MAX {
        Some(format!("the name has more than {NAME_BYTES_MAX} bytes"))
    } else if name.contains(|c: char| c.is_control() || c.is_whitespace() || "@/\\".contains(c)) {
        Some("the name has blanks, control characters, '@', '/' or '\\'".to_string())
    } else {
        None
    }
}

/// Private settings of a node, for the tests of configuration files.
#[cfg(test)]
impl Node {
    pub(crate) fn port_and_peer_count(&self) -> (u16, usize) {
        (self.port, self.peers.len())
    }

    pub(crate) fn detector_calls(&self) -> Vec<String> {
        self.detectors.iter().map(|(_, call)| call.clone()).collect()
    }

    pub(crate) fn configured_window_bytes(&self) -> u64 {
        self.limits.window_bytes
    }
}
