//! The builder: calls on `&mut Node`, checked as a whole when the node is planned or started.

mod closures;
mod election;
pub(in crate::node) mod keys;
mod limits;
mod links;
#[cfg(feature = "pages")]
mod pages;
mod parts;
#[cfg(feature = "pages")]
mod tls;

pub(super) use election::ElectionPart;
pub use election::LeaderElection;
#[cfg(feature = "pages")]
pub use pages::Pages;
#[cfg(feature = "pages")]
pub use tls::Tls;

use limits::Limits;

use super::Parts;
use super::callbacks::Callbacks;
use super::handle::{HandleBinding, NodeHandle};
use super::running::{LaterRunning, LeaveStep};
use super::sender::NodeSender;
use super::services::Handlers;
use crate::base::id::NodeId;
use crate::component::{Manifest, RequestedComponent, WiringFault};
use crate::protocol::delivery::Delivery;
use crate::protocol::failure_detector;
use crate::runtime::transport::PeerAddr;
use crate::runtime::transport::keys::{ClusterSecret, PublicKey};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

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
    pub(in crate::node) name: String,
    pub(in crate::node) id: Option<NodeId>,
    pub(in crate::node) port: u16,
    pub(in crate::node) most_peers: usize,
    pub(in crate::node) listen: Option<String>,
    pub(in crate::node) advertise: Option<String>,
    pub(in crate::node) secret: Option<Secret>,
    pub(in crate::node) key_file: Option<PathBuf>,
    pub(in crate::node) allowed_keys: Option<BTreeSet<PublicKey>>,
    pub(in crate::node) pinned_keys: Vec<(String, PublicKey)>,
    pub(in crate::node) insecure: bool,
    pub(in crate::node) plain_http: bool,
    pub(in crate::node) guard: Guard,
    pub(in crate::node) own_token: Option<OwnToken>,
    pub(in crate::node) peers: Vec<PeerAddr>,
    pub(in crate::node) joins: Vec<PeerAddr>,
    pub(in crate::node) dir: Option<PathBuf>,
    pub(in crate::node) dir_unchanged: bool,
    pub(in crate::node) trace: Option<PathBuf>,
    pub(in crate::node) detectors: Vec<(failure_detector::Config, String)>,
    pub(in crate::node) assume_synchrony: bool,
    pub(in crate::node) deliveries: Vec<(Delivery, String)>,
    /// The builder call that requested total order.
    pub(in crate::node) total: Option<String>,
    /// The services, each with its settings.
    pub(in crate::node) parts: Parts,
    pub(in crate::node) election: Option<(LeaderElection, String)>,
    pub(in crate::node) lamport_clock: bool,
    pub(in crate::node) vector_clock: bool,
    pub(in crate::node) own: Vec<RequestedComponent>,
    pub(in crate::node) callbacks: Callbacks,
    pub(in crate::node) sender: NodeSender,
    pub(in crate::node) later: LaterRunning,
    pub(in crate::node) binding: HandleBinding,
    pub(in crate::node) handlers: Handlers,
    pub(in crate::node) before_leave: Vec<LeaveStep>,
    pub(in crate::node) limits: Limits,
    /// Where clients reach the node's services, as soon as its port is known.
    pub(in crate::node) reached_at: Arc<OnceLock<String>>,
    /// Number of nodes in `start_together`. The plan is made before their addresses are known.
    pub(in crate::node) started_together: usize,
    pub(in crate::node) faults: Vec<WiringFault>,
}

/// Adds the parts that each node has, although no builder call asks for them.
///
/// Nodes with and without a service may share one log, so each replica may need that service's state machine. `node`
/// imports no service, so the module `service` implements this trait for [`Node`].
pub(crate) trait DefaultParts {
    fn add_default_parts(&mut self);
}

/// When a node demands credentials. [`Node::insecure`] overrides this.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Guard {
    /// If it has a secret or a token. This is the rule for programs, whose tests start nodes without any setup.
    WithCredentials,
    /// Always. This is the rule for the servers of the command, which also make a missing token.
    Always,
    /// Only if it has a token. This is the rule for the commands and files of OuroborosFS and CloudP2P, whose own clients
    /// cannot send one.
    WithToken,
}

/// The token of all services whose settings name none.
pub(in crate::node) struct OwnToken {
    pub(in crate::node) text: String,
    /// The file to write when the node starts, if the token is new.
    pub(in crate::node) new_file: Option<PathBuf>,
}

/// Where the cluster secret comes from.
#[derive(Clone)]
pub(in crate::node) enum Secret {
    File(PathBuf),
    Given(ClusterSecret),
    /// Made by this process for its own nodes. Neither the secret nor the node's key is stored.
    Temporary(ClusterSecret),
    /// Made by a lone node, which writes it to this file when it starts.
    New(ClusterSecret, PathBuf),
}

/// Maximum length of a node name. Names are sent in the handshake and used in file and thread names.
const NAME_BYTES_MAX: usize = 64;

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
            total: None,
            parts: Parts::default(),
            election: None,
            lamport_clock: false,
            vector_clock: false,
            own: Vec::new(),
            callbacks: Callbacks::default(),
            sender: NodeSender::default(),
            later: LaterRunning::default(),
            binding: HandleBinding::default(),
            handlers: Handlers::default(),
            before_leave: Vec::new(),
            limits: Limits::default(),
            reached_at: Arc::default(),
            started_together: 0,
            faults: Vec::new(),
            name,
        };
        if let Some(problem) = name_fault(&node.name) {
            node.bad(format!("Node::new({:?}, ..)", node.name), problem, "Node::new(\"alpha\", 8888, 5)");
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
        spent.bad(".start()", problem, "create a new one by Node::new for each start");
        std::mem::replace(self, spent)
    }

    /// Records an invalid value, to be reported when the node is planned or started.
    pub(in crate::node) fn bad(&mut self, call: impl Into<String>, problem: impl Display, fix: impl Into<String>) {
        let (call, problem, fix) = (call.into(), problem.to_string(), fix.into());
        self.faults.push(WiringFault::BadValue { call, problem, fix });
    }

    /// Rejects a setting of your own service. [`Node::plan`] and [`Node::start`] then fail, and report it among all other
    /// mistakes. `call` is the wrong call, and `fix` an example of a right one.
    pub fn reject(&mut self, call: impl Into<String>, problem: impl Display, fix: impl Into<String>) -> &mut Self {
        self.bad(call, problem, fix);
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
            self.bad(format!(".id({id})"), "this is a client's id", "an id below 2^63");
        }
        self.id = Some(id);
        self
    }

    /// Returns the id with which the node will start.
    pub(crate) fn own_id(&self) -> NodeId {
        self.id.unwrap_or_else(|| NodeId::from_name(&self.name))
    }

    /// Returns the deliveries that were requested explicitly.
    pub(in crate::node) fn asked_deliveries(&self) -> Vec<Delivery> {
        self.deliveries.iter().map(|(delivery, _)| *delivery).collect()
    }

    pub(in crate::node) fn app_manifest(&self) -> Manifest {
        self.callbacks.manifest(&self.asked_deliveries())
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
