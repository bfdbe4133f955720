//! The state of a running node.
//!
//! [`NodeShared`] lasts until the node stops: settings, thread pools, open calls. [`ActiveIncarnation`] lasts until the
//! next restart: it owns the components' mailboxes, and routes inputs and effects between them. Each refers to the
//! other.

use super::calls::Calls;
use super::clock::NodeClock;
use super::counters::{AtomicCounters, count};
use super::dead_letters::DeadLetters;
use super::directory::Directory;
use super::disk_space::{DiskRefusals, Reserve};
use super::event_bus::EventBus;
use super::mailbox::{ComponentCell, ComponentGuard, Mailbox};
use super::pool::Pool;
use super::recorder::TraceRecorder;
use super::router::{LinkAccess, NoNetwork, Router};
use super::streams::{StreamHost, StreamTable, Streams};
use super::tasks::Tasks;
use super::{FirstStart, RuntimeOptions};
use crate::base::error::Fault;
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::base::trace::TraceEvent;
use crate::component::effect::ErasedJob;
use crate::component::{
    CallResult, ComponentName, ComponentStack, DiskDone, DiskOp, ErasedInput, Manifest, PeerChange, ReplyTo, StartInfo,
    StreamId, StreamOp, Successes, Token,
};
use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, RwLock, Weak};
use std::time::Duration;

/// A notification for the supervisor.
pub(super) enum SupervisorEvent {
    /// A component failed and cannot be restarted on its own.
    Failed { incarnation: Incarnation, component: ComponentName, fault: Fault },
    /// The node needs a new incarnation, with a number of at least `at_least`: the peers reject this one, the log knows
    /// a higher number, or the voters must be counted again.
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

/// State shared by all incarnations of a node.
pub(super) struct NodeShared {
    pub(super) options: RuntimeOptions,
    pub(super) stack: ComponentStack,
    pub(super) clock: NodeClock,
    pub(super) counts: AtomicCounters,
    pub(super) dead_letters: DeadLetters,
    pub(super) event_bus: EventBus,
    pub(super) recorder: Option<Arc<TraceRecorder>>,
    pub(super) calls: Calls,
    pub(super) tasks: Tasks,
    /// For jobs of components without threads of their own.
    pool: Pool,
    /// For jobs of components with threads of their own, by index in the stack.
    own_pools: BTreeMap<usize, Pool>,
    /// The one thread for disk operations, which keeps their order.
    pub(super) disk: Pool,
    /// The thread that reads file streams, so that no sync waits for a long read.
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
    /// An incarnation has ended, and the next one has not begun.
    Restarting,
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
            dead_letters: DeadLetters::default(),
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
            now: RwLock::new(NodePhase::Restarting),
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
            NodePhase::Restarting if !ComponentGuard::here() => {}
            NodePhase::Restarting | NodePhase::Stopped => return Err(Stopped),
        }
        let (between, changed) = &self.between;
        let mut waiting = between.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            match self.now() {
                NodePhase::Running(live) => return Ok(live),
                NodePhase::Stopped => return Err(Stopped),
                NodePhase::Restarting => waiting = changed.wait(waiting).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }

    /// Waits for the end of a restart, for at most `timeout`. Returns false on a timeout. On a thread that runs a
    /// component, returns true without waiting, because the restart waits for that thread.
    pub(super) fn await_restart(&self, timeout: Duration) -> bool {
        let is_between = || matches!(self.now(), NodePhase::Restarting);
        if !is_between() || ComponentGuard::here() {
            return true;
        }
        let waiting = self.between.0.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.between.1.wait_timeout_while(waiting, timeout, |()| is_between());
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    pub(super) fn set_phase(&self, now: NodePhase) {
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
    fn job_pool(&self, me: usize) -> &Pool {
        self.own_pools.get(&me).unwrap_or(&self.pool)
    }

    /// Stops all worker threads after they have finished the queued tasks.
    pub(super) fn stop_pools(&self) {
        self.own_pools.values().chain([&self.pool, &self.disk, &self.files]).for_each(Pool::stop);
    }

    /// Closes the open files of all components, after the disk operations that are queued already. The directory may
    /// have been replaced since the files were opened. Reads go by path, so a new incarnation would otherwise read the
    /// new files while it still holds the old ones open for writing.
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

/// The node is stopped or stopping: nothing was done.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the node is stopped (not done)")]
pub struct Stopped;

/// State shared by all threads of one incarnation.
pub(super) struct ActiveIncarnation {
    me: Incarnation,
    start_info: StartInfo,
    this: Weak<ActiveIncarnation>,
    node: Arc<NodeShared>,
    /// In start order, as the stack's factories.
    mailboxes: Vec<Mailbox>,
    kinds: Vec<(Kind, usize)>,
    /// For each component: whether it has delivered a batch.
    is_delivery: Vec<AtomicBool>,
    subscribers: Vec<(EventType, usize)>,
    network: OnceLock<Box<dyn LinkAccess>>,
    streams: StreamTable,
    over: AtomicBool,
    /// Dropped when the incarnation ends, which wakes the threads in [`ActiveIncarnation::sleep`]. Locked only for
    /// that.
    end_signal: Mutex<Option<flume::Sender<()>>>,
    ended_signal: flume::Receiver<()>,
}

/// The network of an incarnation without links.
static NO_NETWORK: NoNetwork = NoNetwork;

impl ActiveIncarnation {
    pub(super) fn new(node: Arc<NodeShared>, start_info: StartInfo) -> Arc<Self> {
        let me = start_info.me;
        let factories = &node.stack.factories;
        let mailboxes = factories.iter().enumerate().map(|(index, factory)| {
            let manifest = factory.manifest();
            let component = factory.make(node.seed(me, index, 0));
            Mailbox::new(manifest, ComponentCell::new(manifest.name, manifest.restart_policy, component, index))
        });
        let mailboxes = mailboxes.collect();
        let kinds = factories.iter().enumerate().map(|(index, factory)| (factory.manifest().kind(), index)).collect();
        let subscriptions = |(index, manifest): (usize, &Manifest)| {
            manifest.events().iter().map(|wanted| (*wanted, index)).collect::<Vec<_>>()
        };
        let subscribers =
            factories.iter().map(|factory| factory.manifest()).enumerate().flat_map(subscriptions).collect();
        let (end_signal, ended_signal) = flume::bounded(0);
        Arc::new_cyclic(|this| ActiveIncarnation {
            me,
            start_info,
            this: this.clone(),
            mailboxes,
            kinds,
            is_delivery: node.stack.factories.iter().map(|_| AtomicBool::new(false)).collect(),
            subscribers,
            network: OnceLock::new(),
            streams: StreamTable::new(node.stack.factories.len()),
            over: AtomicBool::new(false),
            end_signal: Mutex::new(Some(end_signal)),
            ended_signal,
            node,
        })
    }

    pub(super) fn node(&self) -> &NodeShared {
        &self.node
    }

    pub(super) fn start_info(&self) -> &StartInfo {
        &self.start_info
    }

    pub(super) fn mailbox(&self, component: usize) -> &Mailbox {
        &self.mailboxes[component]
    }

    pub(super) fn mailboxes(&self) -> &[Mailbox] {
        &self.mailboxes
    }

    pub(super) fn streams(&self) -> Streams<'_, Self> {
        Streams::of(self)
    }

    /// Adds an event to the trace, if recording is enabled.
    pub(super) fn record(&self, what: TraceEvent) {
        if let Some(recorder) = &self.node.recorder {
            recorder.record(self.now(), self.me, what);
        }
    }

    /// Installs the links. They are used until the incarnation ends.
    pub(super) fn set_network(&self, network: Box<dyn LinkAccess>) {
        // Only the supervisor calls this, and only once.
        let _ = self.network.set(network);
    }

    /// Sends one input, and runs its component inline if that is possible.
    pub(super) fn send_input(&self, to: usize, item: ErasedInput) {
        self.send_and_run(to, &mut std::iter::once(item));
    }

    /// Passes an event to the components that subscribe to it.
    fn tell_components(&self, event: &AnyEvent) {
        for (_, subscriber) in self.subscribers.iter().filter(|(wanted, _)| *wanted == event.event_type()) {
            self.mailboxes[*subscriber].queue(ErasedInput::Event(event.clone()));
        }
    }

    /// Passes a change of a peer to all components, and resets the streams to a peer that has ended.
    pub(super) fn peer(&self, change: PeerChange) {
        if let Some(recorder) = &self.node.recorder {
            recorder.peer(self.now(), self.me, &change);
        }
        let ended = if let PeerChange::Ended { incarnation, .. } = &change { Some(*incarnation) } else { None };
        self.node.event_bus.peer(self.me, change, |change| {
            for mailbox in &self.mailboxes {
                mailbox.queue(ErasedInput::Peer(change.clone()));
            }
        });
        if let Some(incarnation) = ended {
            self.streams().peer_ended(incarnation);
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// Ends the incarnation and all its threads, without sending `Stop` to the components.
    pub(super) fn end(&self) {
        self.over.store(true, Ordering::SeqCst);
        drop(self.end_signal.lock().unwrap_or_else(PoisonError::into_inner).take());
        for mailbox in &self.mailboxes {
            mailbox.close();
        }
    }

    /// Sleeps for `time`, or until the incarnation ends.
    pub(super) fn sleep(&self, time: Duration) {
        let _ = self.ended_signal.recv_timeout(time);
    }
}

impl Router for ActiveIncarnation {
    fn me(&self) -> Incarnation {
        self.me
    }

    fn recorder(&self) -> Option<&TraceRecorder> {
        self.node.recorder.as_deref()
    }

    fn now(&self) -> Time {
        self.node.clock.now()
    }

    fn counts(&self) -> &AtomicCounters {
        &self.node.counts
    }

    fn network(&self) -> &dyn LinkAccess {
        self.network.get().map_or(&NO_NETWORK, |network| &**network)
    }

    fn index(&self, kind: Kind) -> Option<usize> {
        self.kinds.iter().find(|(known, _)| *known == kind).map(|(_, index)| *index)
    }

    fn manifest(&self, index: usize) -> &Manifest {
        self.node.stack.factories[index].manifest()
    }

    fn send_and_run(&self, to: usize, items: &mut dyn Iterator<Item = ErasedInput>) {
        self.mailboxes[to].send_and_run(self, items);
    }

    fn unaddressed(&self, to: Kind) {
        count(&self.counts().unaddressed);
        log::debug!(target: "nodewright::runtime", "no component has kind {to:?}");
    }

    fn answer(&self, to: ReplyTo, answer: CallResult) {
        if to.component == ReplyTo::USER {
            if !self.node.calls.answer(to.token, answer) {
                count(&self.counts().late_answers);
            }
            return;
        }
        match self.index(to.component) {
            Some(caller) => self.send_input(caller, ErasedInput::Reply { token: to.token, value: answer }),
            None => self.unaddressed(to.component),
        }
    }

    fn consumed(&self, via: Kind, channel: Kind, bytes: u64) {
        if let Some(via) = self.index(via) {
            self.mailboxes[via].queue(ErasedInput::Consumed { channel, bytes });
        }
    }

    fn mark_as_delivery(&self, component: usize) {
        // This runs for every batch. Reading first avoids a write, which would evict the flag from the caches of the
        // other cores.
        if !self.is_delivery[component].load(Ordering::Relaxed) {
            self.is_delivery[component].store(true, Ordering::Relaxed);
        }
    }

    fn report_consuming(&self, channel: Kind) {
        for (mailbox, _) in self.mailboxes.iter().zip(&self.is_delivery).filter(|(_, is)| is.load(Ordering::Relaxed)) {
            mailbox.queue(ErasedInput::Consumed { channel, bytes: 0 });
        }
    }

    fn publish(&self, event: AnyEvent) {
        if self.node.dead_letters.add_lost(&self.node.options.name, &event, || self.now()) {
            count(&self.counts().dead_letters);
        }
        if let Some(recorder) = &self.node.recorder {
            recorder.published(self.now(), self.me, &event);
        }
        self.node.event_bus.publish(self.me, event, self.counts(), |event| self.tell_components(&event));
    }

    fn dead_letter(&self, component: ComponentName, item: &ErasedInput, why: &str) {
        count(&self.counts().dead_letters);
        log::error!(target: "nodewright::runtime", "{component} failed twice on an input, which is skipped: {why}");
        self.node.dead_letters.add(component, item, why);
    }

    fn job(&self, me: usize, token: Token, job: ErasedJob) {
        let live = self.weak();
        self.node.job_pool(me).run(Box::new(move || {
            let done = catch_unwind(AssertUnwindSafe(job));
            let Some(live) = live.upgrade() else { return };
            if done.is_err() {
                count(&live.counts().job_panics);
            }
            live.send_input(me, ErasedInput::Done { token, done: done.ok() });
        }));
    }

    fn disk(&self, me: usize, ops: Vec<(Token, DiskOp)>) {
        let (live, node) = (self.weak(), self.node.clone());
        self.node.disk.run(Box::new(move || {
            let done = node.perform(me, ops);
            let Some(live) = live.upgrade() else { return };
            for (_, result) in &done {
                if let Err(error) = result {
                    let text = format!("{}: {error}", live.manifest(me).name);
                    live.record(TraceEvent::Disk { text });
                }
            }
            live.send_and_run(me, &mut done.into_iter().map(|(token, result)| ErasedInput::Disk { token, result }));
        }));
    }

    fn stream(&self, me: usize, id: StreamId, op: StreamOp) {
        self.streams().perform(me, id, op);
    }

    fn abandon_streams(&self, me: usize, restarts: u64) {
        self.streams().abandon(me, restarts);
    }

    fn restart_node(&self, at_least: u64, why: String) {
        self.node.notify(SupervisorEvent::Superseded { incarnation: self.me, at_least, why });
    }
}

impl StreamHost for ActiveIncarnation {
    fn weak(&self) -> Weak<ActiveIncarnation> {
        self.this.clone()
    }

    fn stream_table(&self) -> &StreamTable {
        &self.streams
    }

    fn queue(&self, component: usize, input: ErasedInput) {
        self.mailboxes[component].queue(input);
    }

    fn node_name(&self) -> &str {
        &self.node.options.name
    }

    fn is_linked(&self, peer: Incarnation) -> bool {
        self.node.event_bus.is_linked(peer)
    }

    fn component_dir(&self, component: usize) -> Option<PathBuf> {
        self.node.component_dir(self.manifest(component))
    }

    fn file_thread(&self) -> &Pool {
        &self.node.files
    }
}
