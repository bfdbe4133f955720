//! One handle for calls, time and tasks, which works on threads and in the simulator.

#[cfg(feature = "tokio")]
use super::tokio_runtime::TokioRuntime;
use crate::base::error::{CallError, texts};
use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::call::outcome;
use crate::component::{AnswerReceiver, AnyCall, BoxedTask, Call, CallResult, ComponentStack, TaskLimit, Waiter};
use crate::runtime::{Caller, Pending};
use crate::sim::{NodeIndex, Port, PortWanted, World};
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// How often a call [on behalf of a client](NodeHandle::on_behalf_of) checks whether that client is still there.
const REQUESTER_CHECK: Duration = Duration::from_millis(10);

/// Calls the components of one node, tells its time and runs tasks on it. Code that uses only this handle runs
/// unchanged on threads and in the [simulator](crate::sim).
///
/// | from | for |
/// |---|---|
/// | [`Running::node_handle`](crate::Running::node_handle) | a running node |
/// | [`Node::handle`](crate::Node::handle) | callbacks, which are written before the node starts |
/// | [`World::handle`] | a simulated node |
///
/// The futures work on any executor. They never block its thread, and do nothing until they are polled. If you drop a
/// future after its first poll, its call may still take effect. In the simulator, they progress while the world runs:
/// see [`World::block_on`].
///
/// Clones refer to the same node. A handle does not keep its node alive.
#[derive(Clone)]
pub struct NodeHandle {
    slot: Arc<Slot>,
    tag: Option<(Kind, Arc<[u8]>)>,
    requester: Option<Waiter>,
}

#[derive(Default)]
struct Slot {
    driver: OnceLock<Driver>,
    /// Tasks that were spawned before the node's start. `None` once the node has started or its builder was dropped,
    /// and for the handles of `World::handle`.
    early: Mutex<Option<(TaskLimit, Vec<BoxedTask>)>>,
    /// The Tokio runtime in whose context tasks run. It is set before `driver`, and never in the simulator.
    #[cfg(feature = "tokio")]
    tokio: OnceLock<TokioRuntime>,
}

impl Slot {
    fn spawn(&self, task: BoxedTask) -> Result<(), CallError> {
        #[cfg(feature = "tokio")]
        let task = match self.tokio.get() {
            Some(runtime) => runtime.around(task),
            None => task,
        };
        match self.driver.get() {
            Some(Driver::Threads(caller)) => caller.spawn(task),
            Some(Driver::Simulated(port)) => port.spawn(task),
            None => Err(CallError::Stopping),
        }
    }
}

enum Driver {
    Threads(Caller),
    Simulated(Arc<Port>),
}

impl NodeHandle {
    /// Calls a component and blocks until it answers: at most for `timeout` and [`SLACK`](crate::component::SLACK).
    ///
    /// # Errors
    /// The component's error, or any [`CallError`]. Callbacks, tasks and the simulator cannot block, and get
    /// [`CallError::Refused`]: use [`NodeHandle::call_async`] there.
    pub fn call<Q: Call>(&self, call: Q, timeout: Duration) -> Result<Q::Reply, Q::Error> {
        let call = AnyCall::new(call);
        match self.driver_of(&call)? {
            Driver::Threads(caller) => caller.may_wait()?,
            Driver::Simulated(_) => return Err(cannot_block().into()),
        }
        match &self.requester {
            None => Pending::<Q>::new(self.send(call, timeout)?).wait(),
            Some(requester) => outcome(self.answer_for(requester, call, timeout)),
        }
    }

    /// Blocks until the answer arrives, or `requester` has gone.
    fn answer_for(&self, requester: &Waiter, call: AnyCall, timeout: Duration) -> CallResult {
        if requester.has_gone() {
            return Err(CallError::Refused("the client has gone".into()));
        }
        let answered = self.send(call, timeout)?;
        while !requester.has_gone() {
            if let Some(answer) = answered.wait_timeout(REQUESTER_CHECK) {
                return answer;
            }
        }
        // Returning drops the receiver, which marks the call as abandoned for the component.
        Err(CallError::PeerGone("the client".into()))
    }

    /// Sends a call at once, and returns its future answer. The call goes on if you drop the result.
    ///
    /// Outside of callbacks and tasks, this blocks while the component has 1,024 unhandled inputs or the node restarts.
    /// In the simulator, use [`Pending::answer`] or [`Pending::try_take`]: a blocked thread cannot run the world.
    pub fn call_later<Q: Call>(&self, call: Q, timeout: Duration) -> Pending<Q> {
        self.send(AnyCall::new(call), timeout).map_or_else(Pending::failed, Pending::new)
    }

    /// Calls a component without blocking the thread. `timeout` counts from the first poll.
    ///
    /// # Errors
    /// The component's error, or any [`CallError`]. [`CallError::NotReady`] if the component was overloaded or the
    /// node was restarting for the whole `timeout`, or if the node has not started yet.
    pub fn call_async<Q: Call>(
        &self,
        call: Q,
        timeout: Duration,
    ) -> impl Future<Output = Result<Q::Reply, Q::Error>> + Send + use<Q> {
        let answer = self.clone().answer(AnyCall::new(call), timeout);
        async move { outcome(answer.await) }
    }

    // This function takes a call with its type erased, so that it is compiled once and not for each type of call.
    fn send(&self, call: AnyCall, timeout: Duration) -> Result<AnswerReceiver, CallError> {
        Ok(match self.driver_of(&call)? {
            Driver::Threads(caller) => caller.send(call, timeout),
            Driver::Simulated(port) => port.call(call, timeout),
        })
    }

    async fn answer(self, call: AnyCall, timeout: Duration) -> CallResult {
        let answered = match self.driver_of(&call)? {
            Driver::Threads(caller) => caller.send_when_free(call, timeout).await,
            Driver::Simulated(port) => port.call(call, timeout),
        };
        if answered.has_ended() {
            self.share_thread().await;
        }
        answered.answer().await
    }

    /// Yields now and then, so that a task whose calls are answered at once cannot starve the others. The simulator
    /// needs no yield, because each call waits there.
    pub(super) async fn share_thread(&self) {
        if let Some(Driver::Threads(_)) = self.slot.driver.get() {
            crate::runtime::share_thread().await;
        }
    }

    /// Returns the time of the node's monotonic clock, which its components see too. Zero before the start.
    pub fn now(&self) -> Time {
        match self.slot.driver.get() {
            Some(Driver::Threads(caller)) => caller.now(),
            Some(Driver::Simulated(port)) => port.now(),
            None => Time::ZERO,
        }
    }

    /// Waits for `time` on the node's clock, counted from the first poll. Needs no asynchronous runtime.
    pub fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send + use<> {
        let this = self.clone();
        async move {
            match this.slot.driver.get() {
                Some(Driver::Simulated(port)) => port.sleep(time).await,
                Some(Driver::Threads(_)) | None => Caller::sleep(time).await,
            }
        }
    }

    /// Runs a future on the node, until it ends or the node stops. A task that is spawned before the start begins
    /// with the start. Callbacks use tasks to wait for answers.
    ///
    /// All tasks of a node share one thread, so they must not block. Blocking calls are refused there. A broadcast with
    /// a full window, or the wait for a receipt, holds up all tasks: use their `try_` or `_async` forms.
    /// If the node was built or started inside a Tokio runtime, tasks can use its sockets and timers; that needs the
    /// feature `tokio`. A task that panics is logged and dropped.
    ///
    /// In the simulator, a task halts while its node is paused and is dropped when its node crashes. Its panic fails
    /// the run.
    ///
    /// # Errors
    /// The node has stopped, or has 65,536 tasks. The future is dropped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), CallError> {
        let task: BoxedTask = Box::pin(task);
        // The node's start takes the early tasks under the same lock. So this task is either queued in time, or finds
        // the driver already set.
        let mut early = self.slot.early.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((limit, tasks)) = early.as_mut().filter(|(limit, _)| limit.has_room()) {
            tasks.push(limit.admit(task)?);
            return Ok(());
        }
        let full = early.is_some();
        drop(early);
        if full && self.slot.driver.get().is_none() { Err(TaskLimit::refusal()) } else { self.slot.spawn(task) }
    }

    /// Returns the Tokio runtime in which the node was started, or else built. `None` before the start, in the simulator,
    /// and once that runtime has shut down. Needs the feature `tokio`.
    #[cfg(feature = "tokio")]
    pub fn tokio(&self) -> Option<&tokio::runtime::Handle> {
        self.slot.tokio.get()?.handle()
    }

    /// Returns whether the node has started with a Tokio runtime that has shut down since.
    #[cfg(feature = "tokio")]
    pub fn has_lost_tokio(&self) -> bool {
        self.slot.tokio.get().is_some_and(TokioRuntime::is_lost)
    }

    /// Returns a handle to the same node that carries `tag` in place of any earlier one, as all its clones do. With it,
    /// a service learns on whose behalf a call is made, also from another task. The handle of an actor has such a tag.
    #[must_use]
    pub fn tagged(&self, kind: Kind, tag: Arc<[u8]>) -> Self {
        NodeHandle { slot: self.slot.clone(), tag: Some((kind, tag)), requester: self.requester.clone() }
    }

    /// Returns a handle whose blocking calls are [abandoned](crate::component::Reply::is_abandoned) when `requester` has gone.
    pub(crate) fn on_behalf_of(&self, requester: &Waiter) -> Self {
        NodeHandle { requester: Some(requester.clone()), ..self.clone() }
    }

    /// Returns the bytes of [`NodeHandle::tagged`], if they are of this kind.
    pub fn tag(&self, kind: Kind) -> Option<&[u8]> {
        self.tag.as_ref().filter(|tag| tag.0 == kind).map(|tag| &*tag.1)
    }

    /// Fails in the simulator, where a blocked thread would stop the world that has to produce the answer.
    pub(crate) fn may_block(&self) -> Result<(), CallError> {
        match self.slot.driver.get() {
            Some(Driver::Simulated(_)) => Err(cannot_block()),
            Some(Driver::Threads(_)) | None => Ok(()),
        }
    }

    /// Whether the node has stopped for good. A simulated node can always restart.
    pub(crate) fn has_stopped(&self) -> bool {
        matches!(self.slot.driver.get(), Some(Driver::Threads(caller)) if caller.has_stopped())
    }

    /// Returns the driver, if the node has the component that answers `call`.
    fn driver_of(&self, call: &AnyCall) -> Result<&Driver, CallError> {
        let driver = self.slot.driver.get().ok_or(CallError::NotReady)?;
        let has = match driver {
            Driver::Threads(caller) => caller.has(call.to()),
            Driver::Simulated(port) => port.has(call.to()),
        };
        if has { Ok(driver) } else { Err(missing(call.component())) }
    }
}

fn cannot_block() -> CallError {
    CallError::Refused(
        "a simulated node cannot block: give the `_async` twin or the stream to `World::block_on`".into(),
    )
}

/// The refusal of a call to a component that the node does not have. Names the builder call that adds it.
pub(super) fn missing(component: &str) -> CallError {
    let builder_call = match component {
        "replicated_log" | "replicated_map" => ".has_replicated_log(\"data\")",
        "documents" => ".has_documents(\"data\")",
        "state_machines" => ".has_state_machine(..)",
        "ring" => ".has_ring(\"data\")",
        "steganography" => ".has_steganography(..)",
        "overview" => ".has_overview()",
        "election" => ".has_election(RankBy::Id)",
        "topics" => ".has_topics(..)",
        _ if component.starts_with("actor.") => ".has_actors(..)",
        _ => ".has_component(..)",
    };
    CallError::Refused(texts::not_composed(component, builder_call))
}

impl fmt::Debug for NodeHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.slot.driver.get() {
            Some(Driver::Threads(caller)) => write!(f, "NodeHandle({})", caller.name()),
            Some(Driver::Simulated(port)) => write!(f, "NodeHandle({}, simulated)", port.name()),
            None => f.write_str("NodeHandle(not started)"),
        }
    }
}

impl World {
    /// Returns a handle to a node, for all its incarnations. While the node is down, calls fail with
    /// [`CallError::Stopping`]. Calls that are open at a crash fail with [`CallError::PeerGone`].
    pub fn handle(&self, node: NodeIndex) -> NodeHandle {
        let driver = OnceLock::from(Driver::Simulated(self.port(node)));
        NodeHandle { slot: Arc::new(Slot { driver, ..Slot::default() }), tag: None, requester: None }
    }
}

/// Connects the handles that a builder gives out with the driver that later runs the node.
pub(super) struct HandleBinding {
    node: NodeHandle,
    #[cfg(feature = "tokio")]
    built_in: Option<tokio::runtime::Handle>,
}

impl Default for HandleBinding {
    fn default() -> Self {
        let slot = Slot { early: Mutex::new(Some(Default::default())), ..Slot::default() };
        HandleBinding {
            node: NodeHandle { slot: Arc::new(slot), tag: None, requester: None },
            #[cfg(feature = "tokio")]
            built_in: tokio::runtime::Handle::try_current().ok(),
        }
    }
}

impl HandleBinding {
    pub(super) fn handle(&self) -> NodeHandle {
        self.node.clone()
    }

    pub(super) fn to_threads(&self, caller: Caller) {
        #[cfg(feature = "tokio")]
        if let Some(runtime) = tokio::runtime::Handle::try_current().ok().or_else(|| self.built_in.clone()) {
            self.node.slot.tokio.get_or_init(|| TokioRuntime::new(runtime));
        }
        self.bind(Driver::Threads(caller));
    }

    /// Attaches this binding to `stack`. The first simulated world to which the stack is added becomes the driver of
    /// the handles.
    pub(super) fn attach_to(self, mut stack: ComponentStack) -> ComponentStack {
        stack.attach(PortWanted(Box::new(move |port| self.bind(Driver::Simulated(port)))));
        stack
    }

    fn bind(&self, driver: Driver) {
        self.node.slot.driver.get_or_init(|| driver);
        for task in self.take_early() {
            if let Err(why) = self.node.slot.spawn(task) {
                log::error!(target: "nodewright::node", "a task that was spawned before the start is dropped: {why}");
            }
        }
    }

    fn take_early(&self) -> Vec<BoxedTask> {
        let early = self.node.slot.early.lock().unwrap_or_else(PoisonError::into_inner).take();
        early.map(|(_, tasks)| tasks).unwrap_or_default()
    }
}

impl Drop for HandleBinding {
    /// Drops the tasks of a node that never started. They may hold the node's handle, which in turn holds them, so they
    /// would otherwise never be freed.
    fn drop(&mut self) {
        drop(self.take_early());
    }
}
