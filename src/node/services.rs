//! The component `services`: runs the user's handlers of requests and named services on a pool of
//! threads, and collects the node's statistics.
//!
//! ```text
//! caller's `request` --Request--> `request` of this node --call--> `services` --job--> the handler, on a thread
//!                    <---Reply---                        <-reply--            <-done--
//! ```
//!
//! Requests from one caller to one service run in arrival order. Other requests run concurrently, up to the number
//! of threads. Statistics use separate threads, so a slow handler never delays them.

mod queue;

use super::message::MessageBody;
use super::stats::StatsCollector;
use crate::component::{
    self, Answers, AnyCall, Call, Context, Input, Inspection, Manifest, NetComponent, RestartPolicy, RunMode, Token,
};
use crate::error::{CallError, Effect, Fault};
use crate::id::{Incarnation, Kind};
use crate::protocol::request::{self, ComponentRoute, HandlerReply, InlineHandler, Params, Request, service_name};
use bytes::Bytes;
use queue::{Pair, Queue};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "services";

/// Name of the built-in request for a node's statistics in JSON. With the parameter `all`, the answer includes all
/// reachable nodes.
pub const STATS: &str = "nodewright.stats";

/// A typed request as its handler gets it; dereferences to the value.
#[derive(Debug)]
pub struct TypedRequest<T> {
    /// The decoded request.
    pub value: T,
    /// The incarnation that sent the request: a member, a client, or this node.
    pub from: Incarnation,
    /// The caller's timeout, counted from when the request was sent.
    pub timeout: Duration,
}

impl<T> Deref for TypedRequest<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// The handlers by the hash of their request's name.
#[derive(Default)]
pub(super) struct Handlers {
    /// Handlers that run on the pool.
    by_kind: BTreeMap<Kind, (Arc<str>, InlineHandler)>,
    /// Short handlers, which the component `request` runs inline.
    short: BTreeMap<Arc<str>, InlineHandler>,
}

/// The request name of typed requests of kind `kind`.
pub(super) fn request_name(kind: &str) -> Arc<str> {
    format!("request:{kind}").into()
}

/// Decodes a typed request, or returns the reply that refuses it.
fn asked<Q: MessageBody>(request: &Request) -> Result<TypedRequest<Q>, HandlerReply> {
    if request.version != Q::VERSION {
        return Err(HandlerReply::Refused(format!("only version {} of '{}' is supported", Q::VERSION, Q::KIND)));
    }
    match postcard::from_bytes::<Q>(&request.body) {
        Ok(value) => Ok(TypedRequest { value, from: request.from, timeout: request.timeout }),
        Err(_) => Err(HandlerReply::Refused(format!("the body is not a valid '{}'", Q::KIND))),
    }
}

fn done<R: MessageBody>(reply: Result<R, String>) -> HandlerReply {
    match reply.map(|reply| postcard::to_stdvec(&reply)) {
        Ok(Ok(bytes)) => HandlerReply::Done(bytes.into()),
        Ok(Err(error)) => HandlerReply::Failed(format!("its answer of kind '{}' cannot be encoded: {error}", R::KIND)),
        Err(why) => HandlerReply::Refused(why),
    }
}

/// Decodes typed requests for `handle` and encodes its answers.
fn typed<Q: MessageBody, R: MessageBody>(
    handle: impl Fn(TypedRequest<Q>) -> Result<R, String> + Send + Sync + 'static,
) -> InlineHandler {
    Arc::new(move |request| match asked(request) {
        Ok(asked) => done(handle(asked)),
        Err(refusal) => refusal,
    })
}

impl Handlers {
    /// Returns the name if it has a handler already.
    pub(super) fn on_request<Q: MessageBody, R: MessageBody>(
        &mut self,
        handle: impl Fn(TypedRequest<Q>) -> Result<R, String> + Send + Sync + 'static,
    ) -> Result<(), Arc<str>> {
        self.add(request_name(Q::KIND), typed(handle))
    }

    pub(super) fn on_short_request<Q: MessageBody, R: MessageBody>(
        &mut self,
        handle: impl Fn(TypedRequest<Q>) -> Result<R, String> + Send + Sync + 'static,
    ) -> Result<(), Arc<str>> {
        let name = request_name(Q::KIND);
        self.free(&name)?;
        self.short.insert(name, typed(handle));
        Ok(())
    }

    pub(super) fn on_service(
        &mut self,
        name: &str,
        handle: impl Fn(&Params, &[u8]) -> Result<Vec<u8>, String> + Send + Sync + 'static,
    ) -> Result<(), Arc<str>> {
        self.on_built_in_service(name, move |request| {
            handle(&request.params, &request.body).map_err(|why| (Effect::NotDone, why))
        })
    }

    /// Adds a named service whose errors state their effect.
    pub(super) fn on_built_in_service(
        &mut self,
        name: &str,
        handle: impl Fn(&Request) -> Result<Vec<u8>, (Effect, String)> + Send + Sync + 'static,
    ) -> Result<(), Arc<str>> {
        let on_bytes = move |request: &Request| match handle(request) {
            Ok(bytes) => HandlerReply::Done(Bytes::from(bytes)),
            Err((Effect::NotDone, why)) => HandlerReply::Refused(why),
            Err((_, why)) => HandlerReply::Failed(why),
        };
        self.add(service_name(name).into(), Arc::new(on_bytes))
    }

    fn free(&self, name: &Arc<str>) -> Result<(), Arc<str>> {
        let taken = self.by_kind.contains_key(&Kind::of(name)) || self.short.contains_key(name);
        if taken { Err(name.clone()) } else { Ok(()) }
    }

    fn add(&mut self, name: Arc<str>, handler: InlineHandler) -> Result<(), Arc<str>> {
        self.free(&name)?;
        self.by_kind.insert(Kind::of(&name), (name, handler));
        Ok(())
    }

    /// The configuration of the component `request`, which sends requests with these names to this component.
    pub(super) fn routes(&self) -> request::Config {
        let route = ComponentRoute { component: Kind::of(NAME), wrap: |request| AnyCall::new(Serve(request)) };
        let names = self.by_kind.values().map(|(name, _)| name.as_ref()).chain([STATS]);
        let config = names.fold(request::Config::default(), |config, name| config.handle_by_component(name, route));
        self.short.iter().fold(config, |config, (name, respond)| {
            let respond = respond.clone();
            config.handle_inline(name, move |request| respond(request))
        })
    }
}

/// A job that has not ended.
enum RunningHandler {
    Handler(Pair, ServiceCaller),
    /// The statistics of all nodes if true, else of this one.
    Statistics(bool),
}

/// The component that runs request handlers and collects statistics.
pub(super) struct Services {
    handlers: Arc<Handlers>,
    /// Maximum number of handlers that run at the same time.
    threads: usize,
    queue: Queue,
    stats: StatsCollector,
    /// Callers that wait for the statistics of this node (`false`) or of all nodes (`true`). All callers that
    /// wait for the same statistics get the result of one job.
    collecting: BTreeMap<bool, Vec<ServiceCaller>>,
    running: BTreeMap<Token, RunningHandler>,
    handled: u64,
    panicked: u64,
}

/// One thread collects local statistics, and one collects cluster-wide statistics. With a single thread, two nodes
/// that collect cluster-wide statistics at the same time would block each other.
const STATISTICS_THREADS: usize = 2;

impl Services {
    /// Runs at most `threads` of the handlers at once.
    pub(super) fn new(handlers: Arc<Handlers>, threads: usize, stats: StatsCollector) -> Self {
        Services {
            handlers,
            threads,
            queue: Queue::new(threads),
            stats,
            collecting: BTreeMap::new(),
            running: BTreeMap::new(),
            handled: 0,
            panicked: 0,
        }
    }

    fn collect(&mut self, of_all: bool, caller: ServiceCaller, cx: &mut Context<'_, Self>) {
        let callers = self.collecting.entry(of_all).or_default();
        callers.push(caller);
        if callers.len() == 1 {
            let stats = self.stats.clone().of_all(of_all);
            let token = cx.job(move || stats.collect(), |token, reply| (token, reply));
            self.running.insert(token, RunningHandler::Statistics(of_all));
        }
    }

    /// Starts the handlers of all requests that may run now.
    fn start_handlers(&mut self, cx: &mut Context<'_, Self>) {
        while let Some(next) = self.queue.next(cx.now()) {
            let pair = next.pair();
            let Some((_, handler)) = self.handlers.by_kind.get(&pair.service) else {
                self.queue.ended(pair);
                next.caller.send(Ok(HandlerReply::Refused("there is no such handler".into())), cx);
                continue;
            };
            self.handled += 1;
            let handler = handler.clone();
            let token = cx.job(move || handler(&next.request), |token, reply| (token, reply));
            self.running.insert(token, RunningHandler::Handler(pair, next.caller));
        }
    }

    /// Sends the result of a job to its callers. `None` means that the job panicked.
    fn ended(&mut self, token: Token, reply: Option<HandlerReply>, cx: &mut Context<'_, Self>) {
        match self.running.remove(&token) {
            Some(RunningHandler::Handler(pair, caller)) => {
                self.queue.ended(pair);
                let reply = reply.unwrap_or_else(|| self.handler_panicked(pair.service));
                caller.send(Ok(reply), cx);
                self.start_handlers(cx);
            }
            Some(RunningHandler::Statistics(of_all)) => {
                let reply = reply.unwrap_or_else(|| HandlerReply::Failed("the statistics panicked".into()));
                for caller in self.collecting.remove(&of_all).unwrap_or_default() {
                    caller.send(Ok(reply.clone()), cx);
                }
            }
            None => {}
        }
    }

    fn handler_panicked(&mut self, service: Kind) -> HandlerReply {
        self.panicked += 1;
        let name = self.handlers.by_kind.get(&service).map_or("", |(name, _)| name);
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
            return self.collect(request.param("all").is_some(), caller, cx);
        }
        self.queue.push(request, caller, cx.now());
        self.start_handlers(cx);
    }
}

impl NetComponent for Services {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = (Token, Option<HandlerReply>);

    fn manifest(&self) -> Manifest {
        let for_handlers = if self.handlers.by_kind.is_empty() { 0 } else { self.threads };
        Manifest {
            requires: vec!["request"],
            run_mode: RunMode::Thread,
            restart_policy: RestartPolicy::RestartComponent,
            job_threads: for_handlers + STATISTICS_THREADS,
            guarantee: "a handler runs at most once for a request, and one caller's requests to a service run in \
                        order; a handler that panics fails that request and no other",
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let Input::Signal((token, done)) = input {
            self.ended(token, done, cx);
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
