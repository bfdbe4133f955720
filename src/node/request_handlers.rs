//! The component `services`: runs the user's handlers of requests and named services on a pool of
//! threads, and collects the node's statistics.
//!
//! ```text
//! caller's `request` --Request--> `request` of this node --call--> `services` --job--> the handler, on a thread
//!                    <---Reply---                        <-reply--            <-done--
//! ```
//!
//! Requests from one caller to one service run in arrival order. Other requests run concurrently, up to the number
//! of threads. A concurrent handler has threads of its own, and a deferred handler needs none: it starts on this
//! component's thread, and its answer comes back as a call. Statistics use separate threads, so a slow handler never
//! delays them. A request whose caller has gone does not start.

mod queue;
mod registry;

use super::handle::NodeHandle;
use super::message_body::MessageBody;
use super::outgoing_request::{NodeRef, typed_answer, typed_request};
use super::send_window::as_callback;
use super::stats::{StatsCollector, StatsScope};
use crate::base::error::{CallError, Fault};
use crate::base::id::Kind;
use crate::component::{
    self, Answers, AnyCall, Call, Context, Input, Inspection, Manifest, NetComponent, Reply, RestartPolicy, RunMode,
    Token,
};
use crate::protocol::request::{self, ComponentRoute, HandlerReply, PatientRequest, Request};
use crate::runtime::Handle;
use queue::{Permit, Queue, shortened, started_at};
use registry::{Handler, Respond};
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(super) use registry::{Handlers, Schedule};
pub use registry::{Responder, TypedRequest};

pub use super::stats::STATS;

/// The component's name.
pub const NAME: &str = "services";

/// A typed request as a [`Call`], for components: `R` is the answer. The call's deadline is the request's deadline.
///
/// It behaves as [`Running::request`](crate::Running::request), on any node that a [`Node`](crate::Node) has built.
///
/// ```
/// # use nodewright::component::{Context, Input, NetComponent};
/// # use nodewright::{Ask, CallError, Encoding, MessageBody, error::Fault};
/// # use std::time::Duration;
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// # struct Number(u64);
/// # impl MessageBody for Number {
/// #     const KIND: &'static str = "number";
/// #     const ENCODING: Encoding = Encoding::SelfDescribing;
/// # }
/// struct Curious(Option<Number>);
///
/// impl NetComponent for Curious {
///     const NAME: &'static str = "curious";
///     type Message = ();
///     type Signal = Result<Number, CallError>;
///
///     fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
///         match input {
///             Input::Started(_) => {
///                 let deadline = cx.now() + Duration::from_secs(5);
///                 cx.call(Ask::<Number>::new("beta", &Number(12)), deadline, |answer| answer);
///             }
///             Input::Signal(answer) => self.0 = answer.ok(),
///             _ => {}
///         }
///         Ok(())
///     }
/// }
/// ```
pub struct Ask<R> {
    request: Result<PatientRequest, CallError>,
    answer: PhantomData<fn() -> R>,
}

impl<R: MessageBody> Ask<R> {
    /// Encodes `request` for the node `to`. If it cannot be encoded, the call is refused.
    pub fn new<'w, Q: MessageBody>(to: impl Into<NodeRef<'w>>, request: &Q) -> Self {
        Ask { request: typed_request::<Q, R>(to.into(), request), answer: PhantomData }
    }
}

// Decoding the answer runs the user's `Deserialize`, which may be slow or panic. The component `request` runs on the
// threads of the links, and restarts the node if it fails. So `Ask` goes to `services`, which decodes the answer.
impl<R: MessageBody + Send + 'static> Call for Ask<R> {
    type To = Services;
    type Reply = R;
    type Error = CallError;
}

impl<R> fmt::Debug for Ask<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.request {
            Ok(request) => write!(f, "Ask({} to {:?})", request.name, request.to),
            Err(refusal) => write!(f, "Ask({refusal})"),
        }
    }
}

/// Highest limit of a concurrent or deferred handler: as many requests as one peer may have open.
pub(super) const CONCURRENCY_MAX: usize = 1024;

impl Handlers {
    /// The configuration of the component `request`, which sends requests with these names to this component.
    pub(super) fn routes(&self) -> request::Config {
        let route = ComponentRoute { component: Kind::of(NAME), wrap: |request| AnyCall::new(Serve(request)) };
        self.routes_along(route).handle_by_component(STATS, route)
    }
}

/// Numbers the deferred requests. The counter is global because a responder can outlive a restart of the component,
/// and its late answer must not match a request of the new instance.
static TICKETS: AtomicU64 = AtomicU64::new(0);

/// The component's own inputs.
#[cfg_attr(not(feature = "lab"), expect(unnameable_types, reason = "only the target of `Ask` shows it"))]
pub struct ServicesSignal(Signal);

type Continuation = Box<dyn FnOnce(&mut Context<'_, Services>) + Send>;

enum Signal {
    /// A job has ended; `None` if it panicked.
    Ended(Token, Option<HandlerReply>),
    Then(Continuation),
}

impl ServicesSignal {
    /// A signal that runs `then` in the component.
    fn then(then: impl FnOnce(&mut Context<'_, Services>) + Send + 'static) -> Self {
        ServicesSignal(Signal::Then(Box::new(then)))
    }

    fn ended(token: Token, reply: Option<HandlerReply>) -> Self {
        ServicesSignal(Signal::Ended(token, reply))
    }
}

/// A job that has not ended.
enum RunningHandler {
    Handler(Permit, ServiceCaller),
    Statistics(StatsScope),
}

/// The component that runs request handlers and collects statistics.
#[cfg_attr(not(feature = "lab"), expect(unnameable_types, reason = "only the target of `Ask` shows it"))]
pub struct Services {
    handlers: Handlers,
    /// Maximum number of ordered handlers that run at the same time.
    threads: usize,
    queue: Queue,
    stats: StatsCollector,
    /// Callers that wait for statistics. All callers with the same scope get the result of one job.
    collecting: BTreeMap<StatsScope, Vec<ServiceCaller>>,
    running: BTreeMap<Token, RunningHandler>,
    /// Requests whose responders have not answered, by ticket.
    deferred: BTreeMap<u64, (Permit, ServiceCaller)>,
    handled: u64,
    panicked: u64,
}

/// Threads for statistics jobs. A job for cluster-wide statistics waits for the local statistics of the other nodes.
/// With a single thread, two nodes that collect cluster-wide statistics at the same time would block each other. Health
/// checks share these threads.
const STATISTICS_THREADS: usize = 2;

impl Services {
    /// Runs at most `threads` of the ordered handlers at once.
    pub(super) fn new(handlers: Handlers, threads: usize, stats: StatsCollector) -> Self {
        Services {
            handlers,
            threads,
            queue: Queue::new(threads),
            stats,
            collecting: BTreeMap::new(),
            running: BTreeMap::new(),
            deferred: BTreeMap::new(),
            handled: 0,
            panicked: 0,
        }
    }

    fn collect(&mut self, request: &Request, caller: ServiceCaller, cx: &mut Context<'_, Self>) {
        let (scope, timeout) = (StatsScope::of(request), request.timeout);
        let callers = self.collecting.entry(scope).or_default();
        callers.push(caller);
        if callers.len() == 1 {
            let stats = self.stats.clone();
            let token = cx.job(move || stats.collect(scope, timeout), ServicesSignal::ended);
            self.running.insert(token, RunningHandler::Statistics(scope));
        }
    }

    /// Starts the handlers of all requests that may run now.
    fn start_handlers(&mut self, cx: &mut Context<'_, Self>) {
        while let Some(next) = self.queue.next(cx.now()) {
            let (permit, request, caller) = (next.permit, next.request, next.caller);
            let gone = || HandlerReply::Refused("its caller has gone before it could start".into());
            match if caller.is_abandoned() { Err(gone()) } else { self.handlers.find(&request) } {
                Ok(Handler::Returning(_, handle)) => {
                    // On a slow machine the job may start long after `now`, so it reads the clock again. A simulated node
                    // has no such clock, and uses `now`.
                    let (runtime, now, deadline) = (self.stats.runtime(), cx.now(), next.deadline);
                    let requester = caller.waiter();
                    let run = move || match started_at(request, deadline, runtime.get().map_or(now, Handle::now)) {
                        Some(request) => handle(&request, &requester),
                        None => HandlerReply::Refused("its timeout has passed before it could start".into()),
                    };
                    let token = cx.job(run, ServicesSignal::ended);
                    self.running.insert(token, RunningHandler::Handler(permit, caller));
                }
                Ok(Handler::Deferred { node, start, .. }) => {
                    let ticket = TICKETS.fetch_add(1, Ordering::Relaxed);
                    self.deferred.insert(ticket, (permit, caller));
                    let request: Request = shortened(request, next.deadline, cx.now());
                    let start = AssertUnwindSafe(|| start(&request, respond_to(ticket, node)));
                    if as_callback(|| catch_unwind(start)).is_err() {
                        // No reply is sent here: the handler may have passed its responder on, and a dropped one replies itself.
                        self.handler_panicked(permit.service());
                    }
                }
                Err(refusal) => {
                    self.queue.ended(permit);
                    caller.send(Ok(refusal), cx);
                    continue;
                }
            }
            self.handled += 1;
        }
    }

    /// Sends the result of a job to its callers. `None` means that the job panicked.
    fn ended(&mut self, token: Token, reply: Option<HandlerReply>, cx: &mut Context<'_, Self>) {
        match self.running.remove(&token) {
            Some(RunningHandler::Handler(permit, caller)) => {
                self.queue.ended(permit);
                let reply = reply.unwrap_or_else(|| self.handler_panicked(permit.service()));
                caller.send(Ok(reply), cx);
                self.start_handlers(cx);
            }
            Some(RunningHandler::Statistics(scope)) => {
                let reply = reply.unwrap_or_else(|| HandlerReply::Failed("the statistics panicked".into()));
                for caller in self.collecting.remove(&scope).unwrap_or_default() {
                    caller.send(Ok(reply.clone()), cx);
                }
            }
            None => {}
        }
    }

    fn handler_panicked(&mut self, service: Kind) -> HandlerReply {
        self.panicked += 1;
        let name = self.handlers.name(service);
        log::error!(target: "nodewright::services", "the handler of {name} panicked ({} so far)", self.panicked);
        HandlerReply::Failed("the handler panicked".into())
    }
}

/// Runs the handler of a request.
pub(super) struct Serve(Request);

/// The handle for replying to the component `request`.
type ServiceCaller = component::Reply<Serve>;

impl Call for Serve {
    type To = Services;
    type Reply = HandlerReply;
    type Error = CallError;
}

impl Answers<Serve> for Services {
    fn answer(&mut self, Serve(request): Serve, caller: ServiceCaller, cx: &mut Context<'_, Self>) {
        if request.kind == Kind::of(STATS) {
            return self.collect(&request, caller, cx);
        }
        match self.handlers.find(&request) {
            Ok(handler) => self.queue.push(request, handler.limit(), caller, cx.now()),
            Err(refusal) => caller.send(Ok(refusal), cx),
        }
        self.start_handlers(cx);
    }
}

/// A responder's answer.
#[derive(Clone)]
struct Deferred {
    ticket: u64,
    reply: HandlerReply,
}

impl Call for Deferred {
    type To = Services;
    type Reply = ();
    type Error = CallError;
}

impl Answers<Deferred> for Services {
    fn answer(&mut self, deferred: Deferred, responder: component::Reply<Deferred>, cx: &mut Context<'_, Self>) {
        if let Some((permit, caller)) = self.deferred.remove(&deferred.ticket) {
            self.queue.ended(permit);
            caller.send(Ok(deferred.reply), cx);
            self.start_handlers(cx);
        }
        responder.send(Ok(()), cx);
    }
}

/// Returns the function that brings the answer for `ticket` to the component.
fn respond_to(ticket: u64, node: NodeHandle) -> Respond {
    /// The value hardly matters: nobody waits for this call, and the component handles it even after its deadline.
    const TIMEOUT: Duration = Duration::from_secs(60);
    Box::new(move |reply| {
        let deferred = Deferred { ticket, reply };
        // While the node starts, a request can arrive before `node` is bound to the runtime, and the call then fails
        // with `NotReady`. A task that is spawned now begins only after that binding, so repeat the call in a task.
        if node.call_later(deferred.clone(), TIMEOUT).try_take() == Some(Err(CallError::NotReady)) {
            let call = node.call_async(deferred, TIMEOUT);
            let _ = node.spawn(async { drop(call.await) }); // fails only if the node has stopped
        }
    })
}

impl NetComponent for Services {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = ServicesSignal;

    fn manifest(&self) -> Manifest {
        Manifest {
            requires: vec!["request"],
            run_mode: RunMode::Thread,
            restart_policy: RestartPolicy::RestartComponent,
            job_threads: self.handlers.threads(self.threads) + STATISTICS_THREADS,
            guarantee: "a handler runs at most once for a request, and one caller's requests to a service run in \
                        order; a handler that panics fails that request and no other",
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Signal(ServicesSignal(Signal::Ended(token, reply))) => self.ended(token, reply, cx),
            Input::Signal(ServicesSignal(Signal::Then(then))) => then(cx),
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("requests handled", self.handled);
        into.row("requests running", self.queue.running());
        into.row("requests waiting", self.queue.waiting());
        into.row("handlers panicked", self.panicked);
    }
}

impl<R: MessageBody + Send + 'static> Answers<Ask<R>> for Services {
    fn answer(&mut self, ask: Ask<R>, reply: Reply<Ask<R>>, cx: &mut Context<'_, Self>) {
        match ask.request {
            Ok(request) => cx.call(request, reply.deadline(), move |answer| {
                ServicesSignal::then(move |cx| reply.send(typed_answer(answer), cx))
            }),
            Err(refusal) => reply.send(Err(refusal), cx),
        }
    }
}
