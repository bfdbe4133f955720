//! The builder: calls on `&mut Node`, checked as a whole when the node is planned or started.

mod closures;
mod election;
pub(crate) mod keys;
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
    pub(crate) name: String,
    pub(crate) id: Option<NodeId>,
    pub(crate) port: u16,
    pub(crate) most_peers: usize,
    pub(crate) listen: Option<String>,
    pub(crate) advertise: Option<String>,
    pub(crate) secret: Option<Secret>,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) allowed_keys: Option<BTreeSet<PublicKey>>,
    pub(crate) pinned_keys: Vec<(String, PublicKey)>,
    pub(crate) insecure: bool,
    pub(crate) plain_http: bool,
    pub(crate) guard: Guard,
    pub(crate) own_token: Option<OwnToken>,
    pub(crate) peers: Vec<PeerAddr>,
    pub(crate) joins: Vec<PeerAddr>,
    pub(crate) dir: Option<PathBuf>,
    pub(crate) dir_unchanged: bool,
    pub(crate) trace: Option<PathBuf>,
    pub(crate) detectors: Vec<(failure_detector::Config, String)>,
    pub(crate) assume_synchrony: bool,
    pub(crate) deliveries: Vec<(Delivery, String)>,
    /// The builder call that requested total order.
    pub(crate) total: Option<String>,
    /// The services, each with its settings.
    pub(crate) parts: Parts,
    pub(crate) election: Option<(LeaderElection, String)>,
    pub(crate) lamport_clock: bool,
    pub(crate) vector_clock: bool,
    pub(crate) own: Vec<RequestedComponent>,
    pub(crate) callbacks: Callbacks,
    pub(crate) sender: NodeSender,
    pub(crate) later: LaterRunning,
    pub(crate) binding: HandleBinding,
    pub(crate) handlers: Handlers,
    pub(crate) before_leave: Vec<LeaveStep>,
    pub(crate) limits: Limits,
    /// Where clients reach the node's services, as soon as its port is known.
    pub(crate) reached_at: Arc<OnceLock<String>>,
    /// Number of nodes in `start_together`. The plan is made before their addresses are known.
    pub(crate) started_together: usize,
    pub(crate) faults: Vec<WiringFault>,
}

/// When a node demands credentials. [`Node::insecure`] overrides this.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(all(feature = "cli", feature = "cloud")), allow(dead_code, reason = "only the commands choose"))]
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
pub(crate) struct OwnToken {
    pub(crate) text: String,
    /// The file to write when the node starts, if the token is new.
    pub(crate) new_file: Option<PathBuf>,
}

/// Where the cluster secret comes from.
#[derive(Clone)]
pub(crate) enum Secret {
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
    pub(crate) fn bad(&mut self, call: impl Into<String>, problem: impl Display, fix: impl Into<String>) {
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
    pub(crate) fn asked_deliveries(&self) -> Vec<Delivery> {
        self.deliveries.iter().map(|(delivery, _)| *delivery).collect()
    }

    pub(crate) fn app_manifest(&self) -> Manifest {
        self.callbacks.manifest(&self.asked_deliveries())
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
