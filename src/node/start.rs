//! Checks a node on this machine, binds its ports, and starts it.
//!
//! `compose` checks the composition. The checks here also need the machine: addresses, the secret, keys, and the files
//! of an earlier run. [`Node::start`] and [`Node::check`] run the same checks, so after a successful check the start
//! can fail only for a cause such as a port in use or a read-only directory.

use super::builder::{Node, Secret};
use super::callback_host::start_watchdog;
use super::compose::ComposedNode;
use super::credentials;
use super::error::{StartError, refused};
use super::part::{Driver, Serve};
use super::running::{LeaveStep, Running, RunningCell, StartedNode};
use super::sending::SendPath;
use crate::base::error::Effect;
use crate::base::id::{Incarnation, Kind};
use crate::component::{Plan, WiringFault, WiringReport};
use crate::protocol;
use crate::runtime::transport::keys::{ClusterSecret, KeyPair};
use crate::runtime::transport::{self, Credentials, PeerAddr, Security, private};
use crate::runtime::{self, ExitReason, Recording};
use std::borrow::BorrowMut;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use thiserror::Error;

/// The file in a joining node's directory that lists the members' addresses.
pub(crate) const MEMBERS: &str = "members";

impl Node {
    /// Starts the node and returns its handle. The components and callbacks move into the running
    /// node, so a second start needs a new [`Node::new`].
    ///
    /// # Errors
    /// Reports all invalid settings and composition errors together. The start can also fail on this machine, for
    /// example if the port is in use or the directory is read-only. After an error, the node is not running.
    pub fn start(&mut self) -> Result<Running, StartError> {
        self.bind()?.start()
    }

    /// Binds the node's port without starting the node. Connections are answered only after [`BoundNode::start`].
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn bind(&mut self) -> Result<BoundNode, StartError> {
        self.take().into_bound()
    }

    fn into_bound(mut self) -> Result<BoundNode, StartError> {
        let CheckedSettings { composed, listen, advertise, security } = self.checked(DirectoryAccess::Write)?;
        let servers = self.parts.iter().filter_map(|part| part.bind(&self).transpose()).collect::<Result<_, _>>();
        let servers = servers.map_err(|faults| WiringReport { node: self.name.clone(), faults })?;
        // The credentials are stored only now, so that a start that fails a check or finds a web port in use leaves no
        // new secret behind.
        self.store_credentials().map_err(|why| refused(&self.name, why))?;
        let client_address = self.client_address.clone();
        if let Some(advertised) = &self.advertise {
            // Without an advertised address, `start` sets the listening address once the port is known.
            let _ = client_address.set(advertised.clone());
        }
        let (id, has_own_token) = (self.own_id(), self.own_token().is_some());
        let joiner = self.is_joiner();
        let mut links = transport::Config::new(Incarnation::new(id, 0), &self.name, listen);
        #[cfg(feature = "tls")]
        if self.has_port_clients() {
            let certificate = self.parts.web.in_use.get().cloned();
            links.client_cipher = certificate.map(|it| Arc::new(crate::web::tls::PortCipher::new(it)) as _);
        }
        links.has_cluster = self.has_log();
        #[cfg(feature = "replicated_log")]
        {
            links.is_founded = self.dir.as_deref().is_some_and(super::log_directory::has_group);
        }
        links.last_addresses_in = self.dir.clone().filter(|_| links.has_cluster && !self.dir_unchanged);
        links.advertise = advertise;
        links.advertised_host = self.advertise.and_then(|text| text.parse::<PeerAddr>().ok()?.host_name());
        if let Some(Secret::File(path)) = &self.secret {
            links.secret_file = std::path::absolute(path).ok();
        }
        links.peers = self.peers;
        links.members_file = self.dir.as_ref().map(|dir| dir.join(MEMBERS));
        links.joiner = joiner;
        links.join = self.joins;
        links.max_peers = self.most_peers;
        links.security = security;
        let mut options = runtime::RuntimeOptions::new(&self.name);
        options.id = id;
        options.dir = self.dir;
        options.dir_unchanged = self.dir_unchanged;
        options.links = Some(links);
        options.workers = self.limits.workers;
        options.recording = self.trace.map(|path| Recording {
            path: trace_file(path, &self.name),
            bytes_max: self.limits.trace_bytes_max,
            user: Kind::of(super::sending::NAME),
            event: protocol::traced_events::record,
        });
        let prepared = runtime::BoundRuntime::new(composed.stack.clone(), options);
        let prepared = prepared.map_err(|why| refused(&self.name, why))?;
        Ok(BoundNode {
            prepared,
            composed,
            binding: self.binding,
            running: self.running,
            before_leave: self.before_leave,
            name: self.name,
            client_address,
            servers,
            has_own_token,
        })
    }

    /// Runs all checks of [`Node::start`] and returns the plan. Starts nothing and writes nothing.
    ///
    /// [`Node::plan`] looks at the composition alone. This function also reads key files, resolves addresses, and
    /// refuses a node that others can reach without a secret.
    ///
    /// # Errors
    /// Reports all problems, each with the line of code that fixes it.
    ///
    /// ```
    /// use nodewright::Node;
    ///
    /// assert!(Node::new("alpha", 0, 5).check().is_ok());
    /// assert!(Node::new("alpha", 0, 5).listen("0.0.0.0").check().is_err(), "others can reach it: a secret is needed");
    /// ```
    pub fn check(&mut self) -> Result<Plan, StartError> {
        self.checked(DirectoryAccess::ReadOnly).map(|checked| checked.composed.plan)
    }

    fn checked(&mut self, access: DirectoryAccess) -> Result<CheckedSettings, StartError> {
        self.add_remembered_members()?;
        let mut of_host = self.find_credentials();
        let closures = match access {
            DirectoryAccess::ReadOnly => self.no_closures(),
            DirectoryAccess::Write => self.take_closures(),
        };
        let composed = self.compose(closures, Driver::Threads);
        let network = self.network_settings(access);
        of_host.extend(self.parts.iter().flat_map(|part| part.check_host(self)));
        match (composed, network) {
            (Ok(composed), Ok((listen, advertise, security))) if of_host.is_empty() => {
                Ok(CheckedSettings { composed, listen, advertise, security })
            }
            (composed, network) => {
                let composed = composed.err().map(|report| report.faults);
                let faults = [composed, network.err(), Some(of_host)].into_iter().flatten().flatten().collect();
                Err(WiringReport { node: self.name.clone(), faults }.into())
            }
        }
    }

    /// Adds the members that a joining node has stored in its directory to its seed nodes, so that only its first start
    /// needs `Node::join`. At that first join, fails if a part objects to the data in the directory.
    fn add_remembered_members(&mut self) -> Result<(), StartError> {
        let may_join = self.has_log() && self.peers.is_empty() && !self.parts.log.founds_group();
        let Some(dir) = self.dir.as_ref().filter(|_| may_join) else {
            return Ok(());
        };
        let file = dir.join(MEMBERS);
        let kept = match transport::known_members(&file) {
            Ok(kept) => kept,
            Err(why) if self.joins.is_empty() => {
                let fix = "name a member with .join([..])";
                return Err(refused(&self.name, format!("{}: {why}: {fix}", file.display())));
            }
            Err(why) => {
                log::warn!(target: "nodewright::link", "{}: {why}: check this disk", file.display());
                Vec::new()
            }
        };
        if !self.joins.is_empty()
            && kept.is_empty()
            // A node with addresses from an earlier run has joined before, and has only lost its list of members.
            && transport::last_addresses(dir).is_empty()
            && let Some(why) = self.parts.iter().find_map(|part| part.objection_to_joining(dir))
        {
            return Err(refused(&self.name, why));
        }
        for member in kept {
            if !self.joins.contains(&member) {
                self.joins.push(member);
            }
        }
        Ok(())
    }

    /// Resolves the addresses and reads the key files.
    fn network_settings(
        &self,
        access: DirectoryAccess,
    ) -> Result<(SocketAddr, Option<SocketAddr>, Security), WiringFaults> {
        let listen = address("listen", &self.listen_text());
        let advertise = self.advertise.as_ref().map(|text| address("advertise", text)).transpose();
        match (listen, advertise, self.security(access)) {
            (Ok(listen), Ok(_), Ok(Security::LoopbackOnly)) if !listen.ip().is_loopback() => Err(bad_value(
                format!(".listen(\"{listen}\")"),
                "others can reach this address, and there is no secret",
                ".secret_file(\"cluster.secret\") (`nodewright keygen` makes one), or .insecure()",
            )),
            (Ok(listen), Ok(advertise), Ok(security)) => Ok((listen, advertise, security)),
            (listen, advertise, security) => {
                Err([listen.err(), advertise.err(), security.err()].into_iter().flatten().flatten().collect())
            }
        }
    }

    fn security(&self, access: DirectoryAccess) -> Result<Security, WiringFaults> {
        let secret = match &self.secret {
            None if self.insecure => return Ok(Security::Insecure),
            None => return Ok(Security::LoopbackOnly),
            Some(Secret::Given(secret) | Secret::Temporary(secret) | Secret::New(secret, _)) => Ok(secret.clone()),
            Some(Secret::File(path)) => ClusterSecret::load(path).map_err(|error| {
                bad_value(format!(".secret_file({path:?})"), error, "`nodewright keygen` makes a secret")
            }),
        };
        let keys = self.keys(access);
        match (secret, keys) {
            (Ok(secret), Ok(keys)) => {
                let own = self.pinned_keys.iter().find(|(name, key)| *name == self.name && *key != keys.public());
                if let Some((name, pinned)) = own {
                    return Err(bad_value(
                        format!(".pin_key({name:?}, \"{pinned}\")"),
                        format!("this node's own key is {}", keys.public()),
                        ".key_file(\"node.key\") with the matching private key, or pin this node's current key",
                    ));
                }
                let mut credentials = Credentials::new(secret, keys);
                credentials.allowed = self.allowed_keys.clone();
                credentials.pinned = self.pinned_keys.iter().cloned().collect();
                Ok(Security::Secured(Arc::new(credentials)))
            }
            (secret, keys) => Err([secret.err(), keys.err()].into_iter().flatten().flatten().collect()),
        }
    }

    /// Returns the key of the key file, else the one in the directory, else a new one.
    fn keys(&self, access: DirectoryAccess) -> Result<KeyPair, WiringFaults> {
        if let Some(path) = &self.key_file {
            let no_key = |error| bad_value(format!(".key_file({path:?})"), error, "`nodewright keygen` makes a key");
            return KeyPair::load(path).map_err(no_key);
        }
        let made = match (&self.dir, &self.secret) {
            (Some(dir), Some(Secret::File(_) | Secret::Given(_) | Secret::New(..))) => stored_key(dir, access),
            _ => KeyPair::generate().map_err(|error| error.to_string()),
        };
        made.map_err(|error| bad_value(".secret(..)".into(), error, ".key_file(\"node.key\")"))
    }
}

/// A node that has bound its port but is not running yet. Useful if the peers' addresses are known only after all
/// nodes have bound their ports.
pub struct BoundNode {
    prepared: runtime::BoundRuntime,
    composed: ComposedNode,
    binding: super::handle::HandleBinding,
    running: RunningCell,
    before_leave: Vec<LeaveStep>,
    name: String,
    /// The address at which clients reach the node's services. Unless an advertised address has set it, `start` does.
    client_address: std::sync::Arc<std::sync::OnceLock<String>>,
    /// The servers of the parts, with their own ports.
    servers: Vec<Serve>,
    has_own_token: bool,
}

impl BoundNode {
    /// Returns the address that the node listens on.
    pub fn local_addr(&self) -> SocketAddr {
        let unset = SocketAddr::from(([0, 0, 0, 0], 0));
        self.prepared.local_addr().unwrap_or(unset) // a node always has links, so the address is set
    }

    /// Returns whether clients need the token in the node's directory.
    pub(crate) fn has_own_token(&self) -> bool {
        self.has_own_token
    }

    /// Replaces the voters' addresses. The list may contain this node's address.
    ///
    /// # Errors
    /// The list exceeds the maximum number of peers.
    pub fn has_peers(mut self, addresses: impl IntoIterator<Item = SocketAddr>) -> Result<Self, StartError> {
        let peers = addresses.into_iter().map(PeerAddr::from).collect();
        self.prepared.set_peers(peers).map_err(|why| refused(&self.name, why))?;
        Ok(self)
    }

    /// Starts the node.
    ///
    /// # Errors
    /// The start failed on this machine, for example because a thread could not be created.
    pub fn start(self) -> Result<Running, StartError> {
        if cfg!(panic = "abort") {
            log::warn!(
                target: "nodewright::node",
                "this program is built with `panic = \"abort\"`, so a panic in a handler, callback, task, component or \
                 state machine ends the process, and a stored command or timer repeats that on each node and at each \
                 start: remove the setting from the profile in Cargo.toml"
            );
        }
        let _ = self.client_address.set(self.local_addr().to_string()); // unless it was advertised
        let ComposedNode { plan, shared, stats, clocks, .. } = self.composed;
        let handle = self.prepared.start_with(|caller| self.binding.to_threads(caller));
        let handle = handle.map_err(|why| refused(&self.name, why))?;
        stats.started(handle.clone());
        shared.windows.open_first(handle.incarnation());
        let (windows, peers) = (shared.windows.clone(), shared.peer_directory.clone());
        let path = Arc::new(SendPath::new(self.name.clone(), handle.clone(), &plan, windows, peers));
        let node = Arc::new(StartedNode {
            handle,
            path,
            node_handle: self.binding.handle(),
            shared,
            plan,
            stats,
            clocks,
            name: self.name,
            before_leave: self.before_leave,
            #[cfg(feature = "pages")]
            serving: std::sync::Mutex::default(),
        });
        let _ = self.running.set(Running { node: node.clone() }); // only once, because starting consumes the node
        node.shared.sender.started(node.path.clone());
        start_watchdog(&node.handle, &node.shared, &node.name).map_err(|why| refused(&node.name, why))?;
        if let Err(why) = self.servers.into_iter().try_for_each(|serve| serve(&Running { node: node.clone() })) {
            node.handle.stop();
            return Err(refused(&node.name, why));
        }
        Ok(Running { node })
    }
}

impl std::fmt::Debug for BoundNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Bound({} at {})", self.name, self.local_addr())
    }
}

/// Starts all `nodes` in this process. Each node is a voter. For port 0, the system chooses a free port.
///
/// The function can return before the nodes are connected. Broadcasts wait for the connections; before a private
/// message, wait for the event [`Online`](crate::Online).
///
/// Nodes with a token for their clients also need a secret. If none of the nodes has one, they get a common secret that
/// exists only in this process.
///
/// # Errors
/// A node failed to start: see [`Node::start`]. The nodes that had already started are stopped.
pub fn start_together<N: BorrowMut<Node>>(nodes: impl IntoIterator<Item = N>) -> Result<Vec<Running>, StartError> {
    let mut nodes: Vec<N> = nodes.into_iter().collect();
    let count = nodes.len();
    let mut nodes: Vec<&mut Node> = nodes.iter_mut().map(BorrowMut::borrow_mut).collect();
    nodes.iter_mut().for_each(|node| node.started_together = count);
    credentials::share_secret(&mut nodes).map_err(|why| refused(&nodes[0].name, why))?;
    let bound = nodes.into_iter().map(Node::bind).collect::<Result<Vec<_>, _>>()?;
    let addresses: Vec<_> = bound.iter().map(BoundNode::local_addr).collect();
    let mut running = Vec::<Running>::new();
    for node in bound {
        match node.has_peers(addresses.iter().copied()).and_then(BoundNode::start) {
            Ok(started) => running.push(started),
            Err(why) => {
                running.iter().for_each(Running::stop);
                return Err(why);
            }
        }
    }
    Ok(running)
}

/// Lets `node.start().join()` wait for the end of the node in one line.
///
/// ```no_run
/// use nodewright::{Join, Node};
///
/// Node::new("alpha", 8888, 5).start().join().expect("the node runs until it is stopped");
/// ```
pub trait Join {
    /// Waits until the node has ended.
    ///
    /// # Errors
    /// The node did not start, or it ended by a failure.
    fn join(self) -> Result<(), NodeError>;
}

impl Join for Result<Running, StartError> {
    fn join(self) -> Result<(), NodeError> {
        Ok(self?.join()?)
    }
}

/// The reason why a node did not start or did not keep running.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The node did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The node started and failed later.
    #[error(transparent)]
    Ended(#[from] ExitReason),
}

impl NodeError {
    /// Returns whether messages and requests of the program took effect.
    pub fn effect(&self) -> Effect {
        match self {
            NodeError::Start(error) => error.effect(),
            NodeError::Ended(_) => Effect::Unknown,
        }
    }
}

/// Returns the path of the trace file. If `path` is a directory, appends the node's name and start time.
fn trace_file(path: PathBuf, name: &str) -> PathBuf {
    if !path.is_dir() {
        return path;
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    path.join(format!("{name}.{}.trace", since.as_millis()))
}

type WiringFaults = Vec<WiringFault>;

/// Whether the checks may write into the node's directory.
#[derive(Copy, Clone, PartialEq, Eq)]
enum DirectoryAccess {
    /// Nothing is written.
    ReadOnly,
    /// A missing key is created and stored.
    Write,
}

/// A node that passed all checks.
struct CheckedSettings {
    composed: ComposedNode,
    listen: SocketAddr,
    advertise: Option<SocketAddr>,
    security: Security,
}

fn address(call: &str, text: &str) -> Result<SocketAddr, WiringFaults> {
    let fix = format!(".{call}(\"127.0.0.1:8888\")");
    let mut addresses = text.to_socket_addrs().map_err(|why| bad_value(format!(".{call}(\"{text}\")"), why, &fix))?;
    addresses.next().ok_or_else(|| bad_value(format!(".{call}(\"{text}\")"), "the host has no address", fix))
}

fn stored_key(dir: &Path, access: DirectoryAccess) -> Result<KeyPair, String> {
    let path = dir.join("node.key");
    if path.exists() {
        let remedy = "Restore it from a backup, or delete it: the node then makes a new key, which pins must name";
        return KeyPair::load(&path).map_err(|error| format!("{error}. {remedy}"));
    }
    let keys = KeyPair::generate().map_err(|error| error.to_string())?;
    if access == DirectoryAccess::Write {
        private::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        keys.create(&path).map_err(|error| error.to_string())?;
    }
    Ok(keys)
}

fn bad_value(call: String, problem: impl ToString, fix: impl Into<String>) -> WiringFaults {
    vec![WiringFault::BadValue { call, problem: problem.to_string(), fix: fix.into() }]
}
