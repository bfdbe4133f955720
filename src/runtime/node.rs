//! State shared by all incarnations of a node.

use super::active_incarnation::ActiveIncarnation;
use super::calls::Calls;
use super::clock::NodeClock;
use super::counters::AtomicCounters;
use super::dead_letters::DeadLetters;
use super::directory::Directory;
use super::disk_refusals::DiskRefusals;
use super::disk_reserve::Reserve;
use super::event_bus::EventBus;
use super::mailbox::ComponentGuard;
use super::pool::Pool;
use super::recorder::TraceRecorder;
use super::tasks::Tasks;
use super::{FirstStart, RuntimeOptions, Stopped};
use crate::base::error::Fault;
use crate::base::id::Incarnation;
use crate::component::{ComponentName, ComponentStack, DiskDone, DiskOp, Manifest, Successes, Token};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, PoisonError, RwLock};
use std::time::Duration;

/// A notification for the supervisor.
pub(super) enum SupervisorEvent {
    /// A component failed and cannot be restarted on its own.
    Failed { incarnation: Incarnation, component: ComponentName, fault: Fault },
    /// The peers reject this incarnation.
    Superseded { incarnation: Incarnation, at_least: u64, why: String },
    /// The user requests a stop.
    Stop,
    /// A user's call expires before the supervisor's next deadline check.
    Deadline,
}

/// Why a node is no longer running.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExitReason {
    /// The node restarted too often.
    #[error("the node restarted {incarnations} times within {within:?} and gives up: {why}")]
    FailedTooOften {
        /// Number of restarts.
        incarnations: usize,
        /// Time span in which the restarts happened.
        within: Duration,
        /// The reason for the last failure.
        why: String,
    },
    /// A component stopped the node.
    #[error("{component} stopped the node: {why}")]
    Asked {
        /// The component that requested the stop.
        component: ComponentName,
        /// Its reason.
        why: String,
    },
    /// A new incarnation could not be started.
    #[error("the node could not restart: {0}")]
    RestartFailed(String),
}

pub(super) struct NodeShared {
    pub(super) options: RuntimeOptions,
    pub(super) stack: ComponentStack,
    pub(super) clock: NodeClock,
    pub(super) counts: AtomicCounters,
    pub(super) letters: DeadLetters,
    pub(super) event_bus: EventBus,
    pub(super) recorder: Option<Arc<TraceRecorder>>,
    pub(super) calls: Calls,
    pub(super) tasks: Tasks,
    /// For jobs of components without threads of their own.
    pool: Pool,
    /// For jobs of components with threads of their own, by index in the stack.
    own_pools: BTreeMap<usize, Pool>,
    pub(super) disk: Pool,
    pub(super) files: Pool,
    /// The components' files, by index in the stack. Only the disk thread uses them; the lock exists to satisfy
    /// the compiler.
    open: Mutex<BTreeMap<usize, (Directory, Successes)>>,
    pub(super) refusals: DiskRefusals,
    pub(super) supervisor: flume::Sender<SupervisorEvent>,
    /// Read by every user call; written when an incarnation starts or ends. The read lock costs about 20 ns.
    now: RwLock<NodePhase>,
    /// User calls wait on this condition variable for the next incarnation.
    between: (Mutex<()>, Condvar),
    /// The newest incarnation, for display.
    last: Mutex<Incarnation>,
    /// Channels that receive each new incarnation. Rarely changed.
    pub(super) watchers: Mutex<Vec<flume::Sender<Incarnation>>>,
}

/// Whether the node is running, restarting or stopped.
#[derive(Clone)]
pub(super) enum NodePhase {
    Running(Arc<ActiveIncarnation>),
    Between,
    Stopped,
}

impl NodeShared {
    pub(super) fn new(
        stack: ComponentStack,
        options: RuntimeOptions,
        first: &FirstStart,
    ) -> io::Result<(Self, flume::Receiver<SupervisorEvent>)> {
        // Unbounded, because failures, earlier deadlines and stop requests are rare.
        let (supervisor, notices) = flume::unbounded();
        let pool = Pool::start(&format!("nw-{}-job", options.name), options.workers.max(1))?;
        let mut own_pools = BTreeMap::new();
        for (place, factory) in stack.factories.iter().enumerate() {
            let Manifest { name, job_threads, .. } = *factory.manifest();
            if job_threads > 0 {
                own_pools.insert(place, Pool::start(&format!("nw-{}-{name}", options.name), job_threads)?);
            }
        }
        let disk = Pool::start(&format!("nw-{}-disk", options.name), 1)?;
        let files = Pool::start(&format!("nw-{}-file", options.name), 1)?;
        let node = NodeShared {
            last: Mutex::new(first.me),
            options,
            stack,
            clock: first.clock,
            counts: AtomicCounters::default(),
            letters: DeadLetters::default(),
            event_bus: EventBus::default(),
            recorder: first.recorder.clone(),
            calls: Calls::default(),
            tasks: Tasks::default(),
            pool,
            own_pools,
            disk,
            files,
            open: Mutex::default(),
            refusals: DiskRefusals::default(),
            supervisor,
            now: RwLock::new(NodePhase::Between),
            between: (Mutex::new(()), Condvar::new()),
            watchers: Mutex::new(Vec::new()),
        };
        Ok((node, notices))
    }

    pub(super) fn now(&self) -> NodePhase {
        self.now.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the current incarnation. Blocks during a restart. On a thread that runs a component it fails
    /// instead, because the restart waits for that thread.
    pub(super) fn current(&self) -> Result<Arc<ActiveIncarnation>, Stopped> {
        match self.now() {
            NodePhase::Running(live) => return Ok(live),
            NodePhase::Between if !ComponentGuard::here() => {}
            NodePhase::Between | NodePhase::Stopped => return Err(Stopped),
        }
        let (between, changed) = &self.between;
        let mut waiting = between.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            match self.now() {
                NodePhase::Running(live) => return Ok(live),
                NodePhase::Stopped => return Err(Stopped),
                NodePhase::Between => waiting = changed.wait(waiting).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }

    /// Waits for the end of a restart, for at most `timeout`. Returns false if the restart goes on.
    pub(super) fn await_restart(&self, timeout: Duration) -> bool {
        let is_between = || matches!(self.now(), NodePhase::Between);
        if !is_between() || ComponentGuard::here() {
            return true;
        }
        let waiting = self.between.0.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.between.1.wait_timeout_while(waiting, timeout, |()| is_between());
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    pub(super) fn set_now(&self, now: NodePhase) {
        if let NodePhase::Running(live) = &now {
            *self.last.lock().unwrap_or_else(PoisonError::into_inner) = live.me;
        }
        let _between = self.between.0.lock().unwrap_or_else(PoisonError::into_inner);
        *self.now.write().unwrap_or_else(PoisonError::into_inner) = now;
        self.between.1.notify_all();
    }

    /// Returns the current incarnation, or the last one.
    pub(super) fn incarnation(&self) -> Incarnation {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn notify(&self, notice: SupervisorEvent) {
        // Sending fails only after the node has stopped, when the event no longer matters.
        let _ = self.supervisor.send(notice);
    }

    pub(super) fn component_dir(&self, manifest: &Manifest) -> Option<PathBuf> {
        let below = |dir: &PathBuf| if manifest.uses_node_directory { dir.clone() } else { dir.join(manifest.name) };
        self.options.dir.as_ref().map(below)
    }

    /// Returns the job pool of the component with index `me`.
    pub(super) fn job_pool(&self, me: usize) -> &Pool {
        self.own_pools.get(&me).unwrap_or(&self.pool)
    }

    /// Stops all worker threads after they have finished the queued tasks.
    pub(super) fn stop_pools(&self) {
        self.own_pools.values().chain([&self.pool, &self.disk, &self.files]).for_each(Pool::stop);
    }

    /// Closes the files of all components, after the operations so far. A new incarnation must write to the files that it
    /// reads, also if the directory was exchanged.
    pub(super) fn close_files(self: &Arc<Self>) {
        let node = self.clone();
        self.disk.run(Box::new(move || {
            let mut open = node.open.lock().unwrap_or_else(PoisonError::into_inner);
            open.values_mut().for_each(|(directory, _)| directory.close_files());
        }));
    }

    /// Performs a component's disk operations in order and returns their results.
    pub(super) fn perform(&self, me: usize, ops: Vec<(Token, DiskOp)>) -> Vec<(Token, io::Result<DiskDone>)> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let manifest = self.stack.factories[me].manifest();
        if let (None, Some(dir), Some(node_dir)) = (open.get(&me), self.component_dir(manifest), &self.options.dir) {
            let directory = Directory::new(dir, Reserve::of(node_dir), self.options.dir_unchanged);
            open.insert(me, (directory, Successes::default()));
        }
        let missing = || io::Error::new(io::ErrorKind::Unsupported, "this node has no directory");
        let mut perform = |op: DiskOp| {
            let (directory, successes) = open.get_mut(&me).ok_or_else(missing)?;
            successes.perform(op, |op| directory.perform(op))
        };
        ops.into_iter().map(|(token, op)| (token, self.refusals.watch(me, op, &mut perform))).collect()
    }

    /// Returns a component's random seed, which differs for each incarnation, index and restart.
    pub(super) fn seed(&self, me: Incarnation, index: usize, restarts: u64) -> u64 {
        let mut rng = fastrand::Rng::with_seed(self.options.seed ^ me.number.0.rotate_left(32));
        rng.fork().u64(..) ^ (index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ restarts.rotate_left(48)
    }
}
