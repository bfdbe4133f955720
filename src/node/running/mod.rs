//! A running node, for the user's threads.

mod events;
mod leader;
mod requests;
mod sending;

pub use events::{AsyncEvents, EventStream};

use super::callback_host::NodeState;
use super::handle::{NodeHandle, missing};
use super::send_path::SendPath;
use super::stats::StatsCollector;
use crate::base::error::CallError;
use crate::base::id::{Incarnation, MessageId};
use crate::component::{ComponentName, Inspection, Peer, Plan, Target};
use crate::protocol::clock::{Clocks, Lamport, VectorClock};
use crate::protocol::delivery::Delivery;
use crate::runtime::{DeadLetter, ExitReason, Handle, NodeCounters};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

/// A handle to a running node. Clones refer to the same node. Dropping the handles does not stop the node:
/// call [`Running::stop`].
///
/// # Which functions block
///
/// | functions | block |
/// |---|---|
/// | [`name`](Running::name), [`incarnation`](Running::incarnation), [`leader`](Running::leader), [`is_leader`](Running::is_leader), [`peers`](Running::peers), [`plan`](Running::plan), [`counters`](Running::counters), [`events`](Running::events), clocks, [`try_broadcast`](Running::try_broadcast) | never |
/// | [`broadcast`](Running::broadcast), [`send`](Running::send) and their typed forms | while the window is full, or the node restarts |
/// | [`request`](Running::request), [`call_service`](Running::call_service), and the functions of [`documents`](Running::documents), [`map`](Running::map) and [`ring`](Running::ring) | until the answer arrives, at most for their timeout |
/// | [`inspect`](Running::inspect), [`stats`](Running::stats), [`explain`](Running::explain) | until all components have answered, at most 5 s |
/// | [`node_handle`](Running::node_handle), and all functions whose name ends in `_async` | never |
/// | [`stop`](Running::stop), [`join`](Running::join) | until the node has ended |
///
/// In a callback or a [task](NodeHandle::spawn), functions that would have to wait return an error instead.
///
/// Asynchronous programs use the twins `.._async`, and wait for [receipts](crate::node::Receipt),
/// [events](EventStream::into_stream) and changes of documents with `.await`. A blocking function without a twin, such
/// as those of the ring, needs a thread that may block: for example `tokio::task::spawn_blocking`.
#[derive(Clone)]
pub struct Running {
    pub(in crate::node) node: Arc<StartedNode>,
}

/// State shared by all clones of a [`Running`].
pub(super) struct StartedNode {
    pub(in crate::node) handle: Handle,
    pub(in crate::node) node_handle: NodeHandle,
    pub(in crate::node) shared: Arc<NodeState>,
    pub(in crate::node) path: Arc<SendPath>,
    pub(in crate::node) plan: Plan,
    pub(in crate::node) stats: StatsCollector,
    pub(in crate::node) clocks: Clocks,
    pub(in crate::node) name: String,
    pub(in crate::node) before_leave: Vec<LeaveStep>,
    #[cfg(feature = "pages")]
    pub(in crate::node) serving: std::sync::Mutex<super::web_servers::WebServers>,
}

/// What a service does before its node leaves the cluster, within a timeout.
pub(super) type LeaveStep = Box<dyn Fn(&NodeHandle, std::time::Duration) -> Result<(), CallError> + Send + Sync>;

/// The running node, for built-in handlers that are created before the start. Only handlers keep a clone, and they are
/// dropped when the node stops. So the node does not keep itself alive.
pub(super) type LaterRunning = Arc<OnceLock<Running>>;

impl Running {
    /// Refuses a call to a component that the node does not have, and names the builder call that adds it.
    pub(in crate::node) fn requires(&self, component: &str) -> Result<(), CallError> {
        self.plan().component(component).map(|_| ()).ok_or_else(|| missing(component))
    }

    /// Returns the handle with which the same code runs on this node and on a simulated one.
    pub fn node_handle(&self) -> NodeHandle {
        self.node.node_handle.clone()
    }

    /// Returns the node's components and the reason why each is included.
    pub fn plan(&self) -> &Plan {
        &self.node.plan
    }

    /// Returns the state of every component in human-readable form.
    pub fn inspect(&self) -> Vec<(ComponentName, Inspection)> {
        self.node.handle.inspect()
    }

    /// Returns the data of [`Running::inspect`], the counters and the peers as JSON.
    pub fn stats(&self) -> serde_json::Value {
        self.node.stats.own(&self.node.handle)
    }

    /// Describes the state of a message and the reason for any delay, for each component that knows the message.
    pub fn explain(&self, message: MessageId) -> String {
        let known = self.node.handle.explain(message);
        if known.is_empty() {
            return format!("{message}: never seen");
        }
        let lines: Vec<_> = known.into_iter().map(|(name, text)| format!("{name}: {text}")).collect();
        lines.join("\n")
    }

    /// Returns the peers that are or were connected.
    pub fn peers(&self) -> Vec<Peer> {
        self.node.shared.peer_directory.list()
    }

    /// Returns the Lamport time, if the node has a Lamport clock.
    pub fn lamport(&self) -> Option<Lamport> {
        self.node.clocks.lamport()
    }

    /// Returns the vector time, if the node has a vector clock.
    pub fn vector(&self) -> Option<VectorClock> {
        self.node.clocks.vector()
    }

    /// Advances the node's logical clocks by one local event.
    pub fn tick(&self) {
        self.node.clocks.local(1);
    }

    /// Bytes broadcast by `delivery` and not yet released.
    pub fn unreleased_bytes(&self, delivery: Delivery) -> u64 {
        self.node.shared.windows.outstanding_bytes(delivery.kind(), Target::All)
    }

    /// The node's name.
    pub fn name(&self) -> &str {
        &self.node.name
    }

    /// Returns the current incarnation, or the last one if the node has stopped.
    pub fn incarnation(&self) -> Incarnation {
        self.node.handle.incarnation()
    }

    /// Returns the address that the node listens on.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.node.handle.local_addr()
    }

    /// Returns the runtime's counters since the node started.
    pub fn counters(&self) -> NodeCounters {
        self.node.handle.counters()
    }

    /// Returns the last 64 dead letters: inputs on which a component failed twice, and messages that were
    /// [`Undecodable`](crate::Undecodable) or [`Unsent`](crate::Unsent).
    pub fn dead_letters(&self) -> Vec<DeadLetter> {
        self.node.handle.dead_letters()
    }

    /// The runtime's handle, for calls to components of your own.
    pub(crate) fn handle(&self) -> &Handle {
        &self.node.handle
    }

    /// Returns the runtime, for tests that close connections.
    #[cfg(feature = "lab")]
    pub fn runtime(&self) -> &Handle {
        self.handle()
    }

    /// Stops the node gracefully and blocks until it has stopped. In a callback or a request handler, the call
    /// returns without waiting.
    pub fn stop(&self) {
        #[cfg(feature = "pages")]
        self.stop_web_servers();
        self.node.handle.stop();
    }

    /// Blocks until the node has stopped or failed.
    ///
    /// # Errors
    /// The node failed. The error gives the reason.
    pub fn join(&self) -> Result<(), ExitReason> {
        let ended = self.node.handle.join();
        #[cfg(feature = "pages")]
        self.stop_web_servers();
        ended
    }

    /// Installs a handler that stops the node gracefully on Ctrl-C or SIGTERM. A second signal exits the process
    /// immediately. Only one node per process can use this method.
    ///
    /// # Errors
    /// The process has called this method before, or the system refuses a pipe or a thread.
    #[cfg(feature = "cli")]
    pub fn stop_on_ctrl_c(&self) -> std::io::Result<()> {
        let (node, asked) = (self.clone(), std::sync::atomic::AtomicBool::new(false));
        crate::runtime::stop_signals::on_stop_signal(move || {
            if asked.swap(true, std::sync::atomic::Ordering::SeqCst) {
                std::process::exit(130);
            }
            let node = node.clone(); // `stop` blocks, but this thread must stay free for a second signal
            std::thread::spawn(move || node.stop());
        })
    }
}

impl fmt::Debug for Running {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Running({} as {})", self.node.name, self.incarnation())
    }
}
