//! Starts a checked node.

use super::builder::{Node, Secret};
use super::check::{CheckedSettings, DirectoryAccess, MEMBERS};
use super::compose::ComposedNode;
use super::error::{StartError, refused};
use super::part::Serve;
use super::running::{LaterRunning, LeaveStep, Running, StartedNode};
use super::send_path::SendPath;
use super::{callback_host, callback_watchdog, credentials};
use crate::base::id::{Incarnation, Kind};
use crate::component::WiringReport;
use crate::protocol;
use crate::runtime::transport::{self, PeerAddr};
use crate::runtime::{self, Recording};
use std::borrow::BorrowMut;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// A node that has bound its port but is not running yet. Useful if the peers' addresses are known only after all
/// nodes have bound their ports.
pub struct BoundNode {
    prepared: runtime::BoundRuntime,
    composed: ComposedNode,
    binding: super::handle::HandleBinding,
    later: LaterRunning,
    before_leave: Vec<LeaveStep>,
    name: String,
    /// Where clients reach the node's services, to be filled in.
    reached_at: std::sync::Arc<std::sync::OnceLock<String>>,
    /// The servers of the parts, with their own ports.
    servers: Vec<Serve>,
    has_own_token: bool,
}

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
        self.take().bound()
    }

    fn bound(mut self) -> Result<BoundNode, StartError> {
        let CheckedSettings { composed, listen, advertise, security } = self.checked(DirectoryAccess::Write)?;
        let servers = self.parts.iter().filter_map(|part| part.bind(&self).transpose()).collect::<Result<_, _>>();
        let servers = servers.map_err(|faults| WiringReport { node: self.name.clone(), faults })?;
        self.store_credentials().map_err(|why| refused(&self.name, why))?;
        let reached_at = self.reached_at.clone();
        if let Some(advertised) = &self.advertise {
            // Without an advertised address, `start` sets the listening address once the port is known.
            let _ = reached_at.set(advertised.clone());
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
            links.is_founded = self.dir.as_deref().is_some_and(super::identity::has_group);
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
            user: Kind::of(callback_host::NAME),
            event: protocol::traced_events::record,
        });
        let prepared = runtime::BoundRuntime::new(composed.stack.clone(), options);
        let prepared = prepared.map_err(|why| refused(&self.name, why))?;
        Ok(BoundNode {
            prepared,
            composed,
            binding: self.binding,
            later: self.later,
            before_leave: self.before_leave,
            name: self.name,
            reached_at,
            servers,
            has_own_token,
        })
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
        let _ = self.reached_at.set(self.local_addr().to_string()); // unless it was advertised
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
        let _ = self.later.set(Running { node: node.clone() }); // only once, because starting consumes the node
        node.shared.sender.started(node.path.clone());
        callback_watchdog::over(&node).map_err(|why| refused(&node.name, why))?;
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
