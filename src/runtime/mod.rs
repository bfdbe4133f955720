//! The threaded driver: runs a [`ComponentStack`] of components on threads, sockets,
//! files and the real clock.
//!
//! ```text
//!   user's threads --- Handle (blocks or returns an error) ----+
//!   readers of links --- blocks, credits, peers' changes ------+--> mailboxes
//!   workers, disk, streams --- results of operations ----------+       |
//!                                                                      v
//!   supervisor: restarts, deadlines             one thread per component: drain,
//!   event bus: retained events, subscribers     step one by one, flush, perform
//! ```
//!
//! **Guarantees.** Only one thread runs a component at a time. The inputs from one producer keep their order.
//! Effects are performed in the order in which they were requested, apart from the exceptions that `outbox` lists. If a
//! protocol component fails, the node restarts as a new incarnation, because the component cannot keep its promises
//! after losing its state.
//!
//! | file | content |
//! |---|---|
//! | `handle` `calls` `call_queue` | the user's way in; the open calls; asynchronous calls that wait for room |
//! | `supervisor` | the loop of a component's thread; restarts of components and of the node |
//! | `node` | the state of a node and of its current incarnation, which routes inputs and effects |
//! | `mailbox` `outbox` `router` | a component's inputs and one turn of its loop; its effects; where they go |
//! | `network` `transport` | data from the links; the links over TCP |
//! | `streams` | bulk data to and from files, peers and clients |
//! | `disk` `directory` `disk_space` | disk operations; read-only directories; full disks |
//! | `incarnation_number` | incarnation numbers, and the lock of the data directory |
//! | `pool` `tasks` | threads for jobs; the executor of the user's futures |
//! | `event_bus` `dead_letters` `recorder` `counters` | events; skipped inputs; traces; statistics |
//! | `clock` `load` `load_limits` `allocator` `stop_signals` | the operating system |

mod allocator;
mod call_queue;
mod calls;
mod clock;
mod counters;
mod dead_letters;
mod directory;
mod disk;
mod disk_space;
mod event_bus;
mod handle;
mod incarnation_number;
mod load;
#[cfg(feature = "load")]
mod load_limits;
mod mailbox;
mod network;
mod node;
mod outbox;
mod pool;
mod recorder;
mod router;
#[cfg(feature = "cli")]
pub(crate) mod stop_signals;
mod streams;
mod supervisor;
mod tasks;
#[cfg(test)]
mod tests;
pub mod transport;

#[cfg(feature = "ring")]
pub(crate) use allocator::keep_freed_blocks;
pub use allocator::use_one_arena;
pub use calls::{CallResult, Pending};
pub use counters::NodeCounters;
pub use dead_letters::DeadLetter;
pub use handle::Handle;
pub use incarnation_number::DirError;
pub use node::ExitReason;
pub use node::Stopped;
pub use recorder::Recording;
pub use supervisor::{ComponentRestarted, NodeRestarted};

use crate::base::envelope::PRIVATE_MESSAGES;
use crate::base::id::{Incarnation, Kind, NodeId};
use crate::component::{ComponentName, ComponentStack};
use clock::NodeClock;
pub(crate) use handle::Caller;
use incarnation_number::IncarnationCounter;
#[cfg(all(feature = "cli", feature = "ring"))]
pub(crate) use incarnation_number::UNFINISHED_RESTORE;
use node::NodeShared;
use recorder::TraceRecorder;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use supervisor::Supervisor;
pub(crate) use tasks::share_thread;
use transport::{Links, PeerAddr};

/// Settings of a node that are independent of its components.
#[derive(Clone, Debug)]
pub struct RuntimeOptions {
    /// The node's name: in the handshake, in logs and in threads' names.
    pub name: Arc<str>,
    /// The node's id.
    pub id: NodeId,
    /// The node's directory. Each component uses the subdirectory with its name, unless its manifest sets
    /// `uses_node_directory`. Without a directory, disk operations fail and incarnation numbers come from the wall
    /// clock.
    pub dir: Option<PathBuf>,
    /// Keeps all changes of the directory in memory. They are lost when the node stops.
    pub dir_unchanged: bool,
    /// The link configuration; `None` gives a single voter without a network. The runtime overwrites its fields `me`,
    /// `name`, `provides`, `dialects`, `clock` and `watch`.
    pub links: Option<transport::Config>,
    /// Number of threads for the components' jobs.
    pub workers: usize,
    /// Seed for the components' random number generators.
    pub seed: u64,
    /// Trace settings; `None` disables recording.
    pub recording: Option<Recording>,
    /// Pause between the two steps that start the links. Tests check that no message is lost during this pause.
    #[cfg(test)]
    pub(crate) pause_before_connections: std::time::Duration,
}

impl RuntimeOptions {
    /// Returns options for a single voter without directory or links, with two workers and a random seed.
    pub fn new(name: &str) -> Self {
        RuntimeOptions {
            name: name.into(),
            id: NodeId::from_name(name),
            dir: None,
            dir_unchanged: false,
            links: None,
            workers: 2,
            seed: RandomState::new().build_hasher().finish(),
            recording: None,
            #[cfg(test)]
            pause_before_connections: std::time::Duration::ZERO,
        }
    }
}

/// The reason why a node did not start. No part of the node is left running.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeStartError {
    /// Two components have the same kind (their number on the wire).
    #[error("the components {0} and {1} have the same kind: rename one")]
    KindClash(ComponentName, ComponentName),
    /// The node's directory cannot be used.
    #[error(transparent)]
    Dir(#[from] DirError),
    /// The node's links could not be started.
    #[error(transparent)]
    Links(#[from] transport::LinkStartError),
    /// The trace file could not be created.
    #[error("the trace {path} cannot be created: {error}; a trace is never overwritten: choose a new file")]
    Trace {
        /// Path of the trace file.
        path: PathBuf,
        /// The error from the operating system.
        error: io::Error,
    },
    /// A thread could not be started.
    #[error("no thread could be started: {0}")]
    Thread(io::Error),
}

/// Starts a node: its components in the stack's order.
///
/// # Errors
/// See [`RuntimeStartError`].
#[cfg(feature = "lab")]
pub fn start(stack: ComponentStack, options: RuntimeOptions) -> Result<Handle, RuntimeStartError> {
    BoundRuntime::new(stack, options)?.start()
}

/// A node that has bound its port but is not running yet. Useful when the peers' addresses are known only after
/// all nodes have bound their ports.
#[derive(Debug)]
pub struct BoundRuntime {
    stack: ComponentStack,
    options: RuntimeOptions,
    incarnation_counter: IncarnationCounter,
    first: FirstStart,
}

impl BoundRuntime {
    /// Locks the directory, assigns the first incarnation number and binds the port.
    ///
    /// # Errors
    /// See [`RuntimeStartError`].
    pub fn new(stack: ComponentStack, mut options: RuntimeOptions) -> Result<Self, RuntimeStartError> {
        let mut kinds: BTreeMap<Kind, ComponentName> = BTreeMap::new();
        for manifest in stack.factories.iter().map(|factory| factory.manifest()) {
            if let Some(other) = kinds.insert(manifest.kind(), manifest.name) {
                return Err(RuntimeStartError::KindClash(other, manifest.name));
            }
        }
        let clock = NodeClock::start();
        if let Some(links) = &mut options.links {
            links.name = options.name.clone();
            links.clock = clock.for_links();
            links.provides = kinds.iter().map(|(kind, name)| (*kind, (*name).to_owned())).collect();
            links.provides.push((streams::STREAM, "stream".to_owned()));
            links.provides.push((Kind::of(PRIVATE_MESSAGES), PRIVATE_MESSAGES.to_owned()));
            let dialects = stack.factories.iter().map(|factory| factory.manifest());
            links.dialects = dialects
                .flat_map(|manifest| manifest.client_protocols.iter().map(|first| (*first, manifest.kind())))
                .collect();
        }
        let mut incarnation_counter = match (&options.dir, options.dir_unchanged) {
            (None, _) => IncarnationCounter::by_clock(),
            (Some(dir), false) => IncarnationCounter::open(dir)?,
            (Some(dir), true) => IncarnationCounter::read(dir)?,
        };
        let me = Incarnation { node: options.id, number: incarnation_counter.next(0)? };
        let recorder = options.recording.as_ref().map(|recording| {
            let names: Vec<_> = kinds.values().copied().collect();
            let made = TraceRecorder::start(recording, &options.name, &names, clock);
            made.map(Arc::new).map_err(|error| RuntimeStartError::Trace { path: recording.path.clone(), error })
        });
        let recorder = recorder.transpose()?;
        let bound = options.bind(me, recorder.as_ref()).inspect_err(|_| {
            // Nothing was recorded. Remove the file so that the next attempt can use the same name.
            _ = options.recording.as_ref().map(|recording| std::fs::remove_file(&recording.path));
        })?;
        if let (Some(links), Some(bound)) = (&mut options.links, &bound) {
            links.listen = bound.local_addr(); // Later incarnations use the same port.
        }
        Ok(BoundRuntime { stack, options, incarnation_counter, first: FirstStart { clock, me, bound, recorder } })
    }

    /// Returns the listen address.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.first.bound.as_ref().map(transport::BoundLinks::local_addr)
    }

    /// Replaces the voters' addresses. The list may include this node's address.
    ///
    /// # Errors
    /// [`transport::LinkStartError::TooManyPeers`].
    pub fn set_peers(&mut self, peers: Vec<PeerAddr>) -> Result<(), RuntimeStartError> {
        if let (Some(links), Some(bound)) = (&mut self.options.links, &mut self.first.bound) {
            links.peers.clone_from(&peers);
            bound.set_peers(peers)?;
        }
        Ok(())
    }

    /// Starts the node's first incarnation.
    ///
    /// # Errors
    /// See [`RuntimeStartError`].
    #[cfg(any(test, feature = "lab"))]
    pub fn start(self) -> Result<Handle, RuntimeStartError> {
        self.start_with(drop)
    }

    /// Starts the node. Before any component runs, `announce` receives a [`Caller`] with which callbacks can call the
    /// node.
    pub(crate) fn start_with(self, announce: impl FnOnce(Caller)) -> Result<Handle, RuntimeStartError> {
        let BoundRuntime { stack, options, incarnation_counter, first } = self;
        let name = options.name.clone();
        let (node, notices) = NodeShared::new(stack, options, &first).map_err(RuntimeStartError::Thread)?;
        let node = Arc::new(node);
        announce(Caller::new(&node));
        let supervisor = Supervisor::new(node.clone(), notices, incarnation_counter);
        let (started, outcome) = flume::bounded(1);
        let (end, ended) = flume::bounded(0);
        let thread = std::thread::Builder::new().name(format!("nw-{name}")).spawn(move || {
            let result = supervisor.run(first, &started);
            drop(end);
            result
        });
        let thread = thread.inspect_err(|_| node.tasks.stop()).map_err(RuntimeStartError::Thread)?;
        let handle = Handle::new(node, ended, thread);
        match outcome.recv() {
            Ok(Ok(())) => Ok(handle),
            Ok(Err(error)) => {
                let _ = handle.join();
                Err(error)
            }
            Err(_) => Err(RuntimeStartError::Thread(io::Error::other("the supervisor failed during startup"))),
        }
    }
}

/// Resources prepared for the first incarnation.
#[derive(Debug)]
struct FirstStart {
    clock: NodeClock,
    me: Incarnation,
    bound: Option<transport::BoundLinks>,
    recorder: Option<Arc<TraceRecorder>>,
}

impl RuntimeOptions {
    /// Binds the links of the incarnation `me`.
    fn bind(
        &self,
        me: Incarnation,
        recorder: Option<&Arc<TraceRecorder>>,
    ) -> Result<Option<transport::BoundLinks>, transport::LinkStartError> {
        let Some(links) = &self.links else { return Ok(None) };
        let watch = recorder.map(|recorder| recorder.frames(me));
        Links::bind(transport::Config { me, watch, ..links.clone() }).map(Some)
    }
}
