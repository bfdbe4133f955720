//! The interface between the user's threads and a running node.

use super::call_queue::{Attempt, CallQueues};
use super::calls::Pending;
use super::clock::NodeClock;
use super::counters::NodeCounters;
use super::dead_letters::DeadLetter;
use super::mailbox::{ComponentGuard, Mailbox};
use super::node::{ActiveIncarnation, ExitReason, NodePhase, NodeShared, Stopped, SupervisorEvent};
use super::pool::on_worker;
use super::router::Router;
use super::streams::StreamHost;
use super::tasks;
use super::transport::Links;
use crate::base::codec::Batch;
use crate::base::error::CallError;
use crate::base::error::texts::NO_SUCH_COMPONENT;
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::{Incarnation, Kind, MessageId};
use crate::base::time::Time;
use crate::component::{
    AnswerReceiver, AnyCall, BoxedTask, Call, ComponentName, Erased, ErasedInput, Inspection, ReplyTo, RequestNumber,
    RequestState, SLACK, Target, TaskLimit, Waiter, description,
};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::Poll;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Timeout for a component to describe its state.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Replaces `DESCRIBE_TIMEOUT` if the caller's thread is running a component. That component cannot answer while its
/// thread waits, so the timeout is short.
const DESCRIBE_HERE_TIMEOUT: Duration = Duration::from_millis(100);

/// The first and the longest pause of a future that waits for room in a mailbox, or for the end of a restart.
const RETRY_MIN: Duration = Duration::from_millis(1);
const RETRY_MAX: Duration = Duration::from_millis(50);
/// Longer sleeps mean "for ever", and would overflow the platform's clock.
const SLEEP_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// A handle to a running node, for the user's threads. Clones refer to the same node. The node keeps running
/// when all handles are dropped; use [`Handle::stop`] to stop it.
///
/// During a restart, calls wait for the new incarnation. Open calls to the old incarnation fail with
/// [`CallError::PeerGone`].
#[derive(Clone)]
pub struct Handle {
    shared: Arc<HandleState>,
}

struct HandleState {
    node: Arc<NodeShared>,
    /// Closed when the node has stopped.
    ended: flume::Receiver<()>,
    supervisor: Mutex<Option<JoinHandle<Result<(), ExitReason>>>>,
    result: Mutex<Option<Result<(), ExitReason>>>,
}

impl Handle {
    pub(super) fn new(
        node: Arc<NodeShared>,
        ended: flume::Receiver<()>,
        supervisor: JoinHandle<Result<(), ExitReason>>,
    ) -> Self {
        let (supervisor, result) = (Mutex::new(Some(supervisor)), Mutex::new(None));
        Handle { shared: Arc::new(HandleState { node, ended, supervisor, result }) }
    }

    pub(super) fn node(&self) -> &Arc<NodeShared> {
        &self.shared.node
    }

    /// Sends an item to the component of kind `to`, and runs the component inline if it is idle and allows that.
    /// Blocks while the mailbox holds 1,024 items, except on a thread that is running a component.
    ///
    /// # Errors
    /// [`Stopped`].
    #[cfg(any(test, feature = "lab"))]
    pub fn send_input(&self, to: Kind, item: ErasedInput) -> Result<(), Stopped> {
        let live = self.node().current()?;
        match live.index(to) {
            Some(to) => {
                live.mailbox(to).wait_for_room();
                live.send_input(to, item);
            }
            None => live.unaddressed(to),
        }
        Ok(())
    }

    /// Asks the delivery component `via` to broadcast `batch` on the channel
    /// `from`. Blocks like [`Handle::send_input`].
    ///
    /// The delivery component numbers the requests per incarnation, channel and target, in the order in which it
    /// receives them. So that the caller can keep the same count, `number` is called with the current incarnation under
    /// the lock that orders the batches in the mailbox: two calls of `number` never overlap. The closure may take
    /// locks, but must not call the node. Components may run on this thread afterwards, so do not hold a lock that a
    /// component needs.
    ///
    /// # Errors
    /// [`Stopped`]; `number` was not called.
    pub fn request<T>(
        &self,
        via: Kind,
        from: Kind,
        target: Target,
        batch: Batch,
        number: impl FnOnce(Incarnation) -> T,
    ) -> Result<T, Stopped> {
        let live = self.node().current()?;
        let Some(index) = live.index(via) else {
            live.unaddressed(via);
            return Ok(number(live.me()));
        };
        let mailbox = live.mailbox(index);
        mailbox.wait_for_room();
        let recorded = live.node().recorder.as_ref().map(|recorder| (recorder, batch.clone()));
        let item = ErasedInput::Request { from, target, batch };
        Ok(mailbox.send_numbered(&*live, item, || {
            // Recording here keeps the order of the requests and precedes any delivery of the batch.
            if let Some((recorder, batch)) = recorded {
                recorder.broadcast(live.now(), live.me(), from, via, target, &batch);
            }
            number(live.me())
        }))
    }

    /// Calls a component of this node and waits for the answer, for at most `timeout` and
    /// [`SLACK`].
    ///
    /// # Errors
    /// The component's error, or any [`CallError`]. [`CallError::Refused`] on a thread that runs a component,
    /// because blocking that component could prevent the answer.
    pub fn call<Q: Call>(&self, call: Q, timeout: Duration) -> Result<Q::Reply, Q::Error> {
        may_wait()?;
        self.call_later(call, timeout).wait()
    }

    /// Calls a component of this node without waiting. Dropping the result drops the answer.
    pub fn call_later<Q: Call>(&self, call: Q, timeout: Duration) -> Pending<Q> {
        Pending::new(self.send(AnyCall::new(call), timeout))
    }

    pub(super) fn send(&self, call: AnyCall, timeout: Duration) -> AnswerReceiver {
        send_call(self.node(), call, timeout)
    }

    fn ask(&self, to: Kind, deadline: Duration, item: impl FnOnce(ReplyTo) -> ErasedInput) -> AnswerReceiver {
        open_and_send(self.node(), to, (self.now(), deadline, Duration::ZERO), |reply_to, _| item(reply_to))
    }

    /// Subscribes to an event type. Retained events arrive first. Up to 1,024 events are queued; then the oldest
    /// is dropped and counted in `events_missed`, because the newest retained event describes the current state.
    /// The subscription survives restarts and ends when the receiver is dropped or the node stops.
    pub fn subscribe(&self, wanted: EventType) -> flume::Receiver<AnyEvent> {
        self.node().event_bus.subscribe(wanted, &self.node().counts)
    }

    /// Returns a readable description of every component's state. Components that do not answer within five seconds
    /// (100 ms if this thread is running a component) are marked in the result.
    pub fn inspect(&self) -> Vec<(ComponentName, Inspection)> {
        let described = self.describe(ErasedInput::Inspect);
        let Ok(live) = self.node().current() else { return Vec::new() };
        let mut all = Vec::new();
        for (name, answer) in described {
            let mut inspection = match answer.and_then(description::<Inspection>) {
                Some(inspection) => inspection,
                None => {
                    let mut silent = Inspection::default();
                    silent.row("state", "does not answer");
                    silent
                }
            };
            if let Some(index) = live.index(Kind::of(name)) {
                inspection.row("mailbox items", live.mailbox(index).pending());
            }
            all.push((name, inspection));
        }
        all
    }

    /// Returns each component's name, number of waiting inputs, and number of restarts. Sends no input to the
    /// components, so a busy one does not delay the result. Blocks while the node restarts.
    pub fn mailboxes(&self) -> Vec<(ComponentName, u64, u64)> {
        let Ok(live) = self.node().current() else { return Vec::new() };
        let names = self.node().stack.factories.iter().map(|factory| factory.manifest().name);
        let rows = names.zip(live.mailboxes());
        rows.map(|(name, it)| (name, it.pending() as u64, it.restarts.load(Ordering::Relaxed) as u64)).collect()
    }

    /// Whether some component's latest write failed within the last 10 s because the disk or the user's quota is full.
    pub(crate) fn has_refused_write(&self) -> bool {
        self.node().refusals.is_full()
    }

    /// Returns the node's directory.
    pub(crate) fn dir(&self) -> Option<&std::path::Path> {
        self.node().options.dir.as_deref()
    }

    /// Returns a description of `message` from each component that has information about it.
    pub fn explain(&self, message: MessageId) -> Vec<(ComponentName, String)> {
        let described = self.describe(|reply_to| ErasedInput::Explain(message, reply_to));
        let known = described.into_iter().filter_map(|(name, answer)| {
            let text = description::<Option<String>>(answer?)?;
            Some((name, text?))
        });
        known.collect()
    }

    /// The state of a broadcast that was requested from the delivery component `via` and is still in progress.
    /// Waits for the component, at most for `timeout`.
    pub fn explain_request(&self, via: Kind, request: RequestNumber, timeout: Duration) -> Option<RequestState> {
        let answered = self.ask(via, timeout, |reply_to| ErasedInput::ExplainRequest(request, reply_to));
        let answer = answered.wait_timeout(timeout)?.ok()?;
        description::<Option<RequestState>>(answer)?
    }

    fn describe(&self, item: impl Fn(ReplyTo) -> ErasedInput) -> Vec<(ComponentName, Option<Erased>)> {
        let timeout = if ComponentGuard::here() { DESCRIBE_HERE_TIMEOUT } else { DESCRIBE_TIMEOUT };
        let until = Instant::now() + timeout;
        let names = self.node().stack.factories.iter().map(|factory| factory.manifest().name);
        let asked: Vec<_> = names.map(|name| (name, self.ask(Kind::of(name), timeout, &item))).collect();
        let left = || until.saturating_duration_since(Instant::now());
        let answers =
            asked.into_iter().map(|(name, answered)| (name, answered.wait_timeout(left()).and_then(Result::ok)));
        answers.collect()
    }

    /// Returns the current incarnation, or the last one if the node is stopped.
    pub fn incarnation(&self) -> Incarnation {
        self.node().incarnation()
    }

    /// Returns a channel that receives every future incarnation. The channel closes when the node stops.
    pub fn incarnations(&self) -> flume::Receiver<Incarnation> {
        let (watcher, incarnations) = flume::unbounded(); // Restarts are rare and limited by a budget.
        self.node().watchers.lock().unwrap_or_else(PoisonError::into_inner).push(watcher);
        incarnations
    }

    /// The time of the node's clock, by which its components set timers and leases.
    pub fn now(&self) -> Time {
        self.node().clock.now()
    }

    /// Returns the listen address; `None` without links.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.links().map(|links| links.local_addr())
    }

    /// Returns the links of the current incarnation, to inspect peers or close connections; `None` without links.
    /// Do not keep the result across a restart.
    pub fn links(&self) -> Option<Arc<Links>> {
        self.node().current().ok().and_then(|live: Arc<ActiveIncarnation>| live.network().links())
    }

    /// Counts since the start.
    pub fn counters(&self) -> NodeCounters {
        self.node().counts.read()
    }

    /// Returns the most recent dead letters: inputs on which a component failed twice, and messages that could not be
    /// decoded or sent.
    pub fn dead_letters(&self) -> Vec<DeadLetter> {
        self.node().dead_letters.list()
    }

    /// Returns whether an incarnation has ended, and the next one has not begun.
    pub(crate) fn is_restarting(&self) -> bool {
        matches!(self.node().now(), NodePhase::Restarting)
    }

    /// Returns whether the node has stopped or is stopping. During a restart, this waits for the outcome. A thread that
    /// runs a component or tasks cannot wait, and gets `true` then.
    pub fn has_stopped(&self) -> bool {
        self.node().current().is_err()
    }

    /// Stops the node gracefully and waits for its end. On one of the node's own
    /// threads (in a callback, or in a handler of requests) the call does not wait.
    pub fn stop(&self) {
        self.node().notify(SupervisorEvent::Stop);
        if !ComponentGuard::here() && !on_worker() {
            let _ = self.join();
        }
    }

    /// Blocks until the node has stopped, for any reason.
    ///
    /// # Errors
    /// The reason why the node ended, unless the user stopped it.
    pub fn join(&self) -> Result<(), ExitReason> {
        let _ = self.shared.ended.recv();
        let mut result = self.shared.result.lock().unwrap_or_else(PoisonError::into_inner);
        let supervisor = self.shared.supervisor.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(supervisor) = supervisor {
            // The supervisor constructs the components, but runs none of their steps. If it panics, the result is `Ok`.
            *result = Some(supervisor.join().unwrap_or(Ok(())));
        }
        result.clone().unwrap_or(Ok(()))
    }

    /// Like [`Handle::call_later`], but only queues the call, so that one run of the component handles a batch of
    /// calls. The first call of a batch returns a [`GatheredCalls`], and dropping that runs the component. If the batch
    /// or the mailbox is full, the component runs at once.
    pub(crate) fn call_gathered(&self, call: AnyCall, timeout: Duration) -> (AnswerReceiver, Option<GatheredCalls>) {
        let (to, now, mut gathered) = (call.to(), self.now(), None);
        let answered = open_and_send_with(self.node(), to, (now, timeout, SLACK), |live, to, reply_to, waiter| {
            let call = call.awaited_by(waiter);
            let is_left = live.mailbox(to).gather(live, ErasedInput::Call { call, reply_to, deadline: now + timeout });
            gathered =
                (is_left && live.mailbox(to).promise_run()).then(|| GatheredCalls { live: live.weak(), component: to });
        });
        (answered, gathered)
    }
}

fn send_call(node: &NodeShared, call: AnyCall, timeout: Duration) -> AnswerReceiver {
    let (to, now): (Kind, Time) = (call.to(), node.clock.now());
    open_and_send(node, to, (now, timeout, SLACK), |reply_to, waiter| ErasedInput::Call {
        call: call.awaited_by(waiter),
        reply_to,
        deadline: now + timeout,
    })
}

/// A call's start time, its timeout, and its slack: the extra time for which the caller waits after the timeout.
type Times = (Time, Duration, Duration);

/// Opens a call and sends it. Blocks like [`Handle::send_input`].
fn open_and_send(
    node: &NodeShared,
    to: Kind,
    times: Times,
    item: impl FnOnce(ReplyTo, Waiter) -> ErasedInput,
) -> AnswerReceiver {
    open_and_send_with(node, to, times, |live, to, reply_to, waiter| {
        live.mailbox(to).wait_for_room();
        live.send_input(to, item(reply_to, waiter));
    })
}

/// Opens a call, which `send` passes to the component with that index.
fn open_and_send_with(
    node: &NodeShared,
    to: Kind,
    times: Times,
    send: impl FnOnce(&ActiveIncarnation, usize, ReplyTo, Waiter),
) -> AnswerReceiver {
    // A restart joins the threads of the old components, so a callback that hangs can block it for ever. Therefore wait
    // for the restart only as long as the call's timeout.
    if !node.await_restart(times.1) {
        return AnswerReceiver::failed(CallError::NotReady);
    }
    let (reply_to, answered) = open(node, times);
    let sent = node.current().map_err(|Stopped| CallError::Stopping).and_then(|live| {
        let to = live.index(to).ok_or_else(no_such_component)?;
        send(&live, to, reply_to, answered.waiter());
        Ok(())
    });
    if let Err(refusal) = sent {
        node.calls.answer(reply_to.token, Err(refusal));
    }
    answered
}

fn open(node: &NodeShared, (now, timeout, slack): Times) -> (ReplyTo, AnswerReceiver) {
    let (token, answered, sooner) = node.calls.open(now, timeout, slack);
    if sooner {
        node.notify(SupervisorEvent::Deadline);
    }
    (ReplyTo { component: ReplyTo::USER, token }, answered)
}

/// Puts a task's call into the mailbox. The component runs later, after the other ready tasks have been polled.
fn gather(live: &ActiveIncarnation, to: usize, call: ErasedInput) {
    // Do not use `Mailbox::promise_run` here. Other threads would rely on that promise, and a task that blocks would
    // delay their calls.
    if live.mailbox(to).gather(live, call) {
        let weak: Weak<ActiveIncarnation> = live.weak();
        tasks::run_later((weak.as_ptr().addr(), to), move || {
            weak.upgrade().into_iter().for_each(|live| live.mailbox(to).run_gathered(&*live));
        });
    }
}

fn no_such_component() -> CallError {
    CallError::Refused(format!("this node {NO_SUCH_COMPONENT}"))
}

/// Calls a node without keeping it alive, so that the node's own callbacks and tasks can hold it.
pub(crate) struct Caller {
    node: Weak<NodeShared>,
    queues: Arc<CallQueues>,
    name: Arc<str>,
    components: Vec<Kind>,
    clock: NodeClock,
    tasks: TaskLimit,
}

impl Caller {
    pub(super) fn new(node: &Arc<NodeShared>) -> Self {
        Caller {
            node: Arc::downgrade(node),
            queues: Arc::default(),
            name: node.options.name.clone(),
            components: node.stack.factories.iter().map(|factory| factory.manifest().kind()).collect(),
            clock: node.clock,
            tasks: TaskLimit::default(),
        }
    }

    /// Refuses to wait on a thread that runs a component.
    pub(crate) fn may_wait(&self) -> Result<(), CallError> {
        may_wait()
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn has(&self, component: Kind) -> bool {
        self.components.contains(&component)
    }

    /// Whether the node has stopped for good.
    pub(crate) fn has_stopped(&self) -> bool {
        self.node.upgrade().is_none_or(|node| matches!(node.now(), NodePhase::Stopped))
    }

    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    pub(crate) fn spawn(&self, task: BoxedTask) -> Result<(), CallError> {
        self.node.upgrade().ok_or(CallError::Stopping)?.tasks.spawn(&self.name, self.tasks.admit(task)?)
    }

    pub(crate) async fn sleep(time: Duration) {
        futures_timer::Delay::new(time.min(SLEEP_MAX)).await;
    }

    /// As [`Handle::call_later`].
    pub(crate) fn send(&self, call: AnyCall, timeout: Duration) -> AnswerReceiver {
        let Some(node) = self.node.upgrade() else { return AnswerReceiver::failed(CallError::Stopping) };
        // The queued calls were made first, so they go first. Their memory is allocated already, so they may exceed the
        // mailbox's limit.
        if self.queues.has_calls(call.to()) {
            if !node.await_restart(timeout) {
                return AnswerReceiver::failed(CallError::NotReady);
            }
            self.advance_queue(call.to(), |_| true);
        }
        send_call(&node, call, timeout)
    }

    /// Sends a call as soon as the node runs and the mailbox has room. Earlier calls that are waiting for the same
    /// component go first. Never blocks the thread.
    pub(crate) async fn send_when_free(&self, mut call: AnyCall, timeout: Duration) -> AnswerReceiver {
        let (to, deadline): (Kind, Time) = (call.to(), self.now() + timeout);
        if !self.queues.has_calls(to) {
            let gathers: bool = std::future::poll_fn(|cx| Poll::Ready(tasks::gathers(cx.waker()))).await;
            let pass = if gathers { gather } else { ActiveIncarnation::send_input };
            call = match self.try_send(call, timeout, deadline, has_room, pass) {
                Attempt::Sent(answered) | Attempt::Refused(answered, _) => return answered,
                Attempt::Later(call) => call,
            };
        }
        let (place, mut pause) = (self.queues.enter(call, deadline), RETRY_MIN);
        loop {
            self.advance_queue(to, has_room);
            if let Some(answered) = place.take_answer() {
                return answered;
            }
            let left: Duration = deadline.since(self.now());
            if left.is_zero() {
                return place.leave().unwrap_or_else(|| AnswerReceiver::failed(CallError::NotReady));
            }
            Caller::sleep(pause.min(left)).await;
            pause = (2 * pause).min(RETRY_MAX);
        }
    }

    fn advance_queue(&self, to: Kind, takes_call: fn(&Mailbox) -> bool) {
        // Keep the node alive until the queue is unlocked. Otherwise `try_send` could drop the last reference under the
        // queue's lock, and run the user's destructors there.
        let _alive = self.node.upgrade().map(|node| (node.now(), node));
        self.queues.advance(to, |call, deadline| match deadline.since(self.now()) {
            Duration::ZERO => Attempt::Refused(AnswerReceiver::failed(CallError::NotReady), call),
            left => self.try_send(call, left, deadline, takes_call, |live, to, call| live.mailbox(to).queue(call)),
        });
    }

    fn try_send(
        &self,
        call: AnyCall,
        timeout: Duration,
        deadline: Time,
        takes_call: fn(&Mailbox) -> bool,
        pass: fn(&ActiveIncarnation, usize, ErasedInput),
    ) -> Attempt {
        let Some(node) = self.node.upgrade() else {
            return Attempt::Refused(AnswerReceiver::failed(CallError::Stopping), call);
        };
        // Open the call before reading the phase. If the node stops after the read, it then finds the call and ends it.
        let (reply_to, answered) = open(&node, (self.now(), timeout, SLACK));
        let why: CallError = match node.now() {
            NodePhase::Running(live) => match live.index(call.to()) {
                Some(to) if takes_call(live.mailbox(to)) => {
                    pass(&live, to, ErasedInput::Call { call: call.awaited_by(answered.waiter()), reply_to, deadline });
                    return Attempt::Sent(answered);
                }
                Some(_) => CallError::NotReady,
                None => no_such_component(),
            },
            NodePhase::Restarting => CallError::NotReady,
            NodePhase::Stopped => CallError::Stopping,
        };
        let may_wait: bool = why == CallError::NotReady;
        node.calls.answer(reply_to.token, Err(why));
        if may_wait { Attempt::Later(call) } else { Attempt::Refused(answered, call) }
    }
}

fn has_room(mailbox: &Mailbox) -> bool {
    !mailbox.is_full()
}

/// Refuses to wait on a thread that runs a component.
fn may_wait() -> Result<(), CallError> {
    if ComponentGuard::here() {
        let why = "a component, callback or task cannot wait for an answer: take it later, or on another thread, \
                   or await the function's `_async` twin in `NodeHandle::spawn`";
        return Err(CallError::Refused(why.to_owned()));
    }
    Ok(())
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Handle({} as {})", self.node().options.name, self.incarnation())
    }
}

/// A batch of calls that wait in a mailbox. Dropping this value runs their component once for all of them.
///
/// A server that has read many requests then needs one run of each component, and the log one round of messages.
#[must_use = "dropping it at once gathers nothing"]
pub(crate) struct GatheredCalls {
    live: Weak<ActiveIncarnation>,
    component: usize,
}

impl Drop for GatheredCalls {
    fn drop(&mut self) {
        if let Some(live) = self.live.upgrade() {
            live.mailbox(self.component).run_gathered(&*live);
        }
    }
}
