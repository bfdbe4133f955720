//! The user's request handlers, by name and version. Decodes their requests and encodes their answers.

use super::super::handle::NodeHandle;
use super::super::message_body::{BodyType, EXPECTED_ANSWER, MessageBody, decode, encode};
use crate::base::error::Effect;
use crate::base::error::texts::NO_SUCH_HANDLER;
use crate::base::id::{Incarnation, Kind};
use crate::component::Waiter;
use crate::protocol::request::{self, ComponentRoute, HandlerReply, Params, Request, service_name};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

/// A typed request as its handler gets it; dereferences to the value.
#[derive(Debug)]
pub struct TypedRequest<T> {
    /// The decoded request.
    pub value: T,
    /// The incarnation that sent the request: a member, a client, or this node.
    pub from: Incarnation,
    /// The caller's timeout, counted from when the request was sent. Any wait at this node is subtracted.
    pub timeout: Duration,
}

impl<T> Deref for TypedRequest<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

/// Answers one request of [`Node::on_deferred_request`](crate::Node::on_deferred_request), from any thread or task.
///
/// If it is dropped without an answer, the caller gets [`CallError::Failed`](crate::CallError::Failed) at once.
/// Until then the request counts towards the handler's limit, even if the caller has given up.
#[must_use = "the request fails when its responder is dropped"]
pub struct Responder<R> {
    respond: Option<Respond>,
    encode: fn(Result<R, String>) -> HandlerReply,
}

impl<R> Responder<R> {
    fn new(respond: Respond, encode: fn(Result<R, String>) -> HandlerReply) -> Self {
        Responder { respond: Some(respond), encode }
    }

    /// Sends the answer. An `Err` refuses the request: the caller learns that nothing was done.
    ///
    /// The answer is dropped if the caller has given up, or if either node has stopped or restarted.
    pub fn send(mut self, answer: Result<R, String>) {
        let reply = (self.encode)(answer);
        if let Some(respond) = self.respond.take() {
            respond(reply);
        }
    }
}

impl<R> Drop for Responder<R> {
    fn drop(&mut self) {
        if let Some(respond) = self.respond.take() {
            // The handler may have done a part of its work, so this is no refusal.
            respond(HandlerReply::Failed("the handler dropped its responder without an answer".into()));
        }
    }
}

impl<R> fmt::Debug for Responder<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Responder({})", std::any::type_name::<R>())
    }
}

/// Where and when a handler that returns its answer runs.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(in crate::node) enum Schedule {
    /// On the thread that receives the request.
    Short,
    /// On the pool, in order for each caller.
    Ordered,
    /// On separate threads. The number limits the concurrent requests.
    Concurrent(usize),
}

/// The [`Waiter`] shows whether the requester is still there.
type ReturningHandler = Arc<dyn Fn(&Request, &Waiter) -> HandlerReply + Send + Sync>;

type DeferredHandler = Arc<dyn Fn(&Request, Respond) + Send + Sync>;

/// A handler's closure, with the way to run it.
#[derive(Clone)]
pub(super) enum Handler {
    Returning(Schedule, ReturningHandler),
    /// Answers through `node`, and has at most `limit` requests without an answer.
    Deferred {
        limit: usize,
        node: NodeHandle,
        start: DeferredHandler,
    },
}

impl Handler {
    /// The number of requests that may run at once, if the handler has a limit of its own.
    pub(super) fn limit(&self) -> Option<usize> {
        match self {
            Handler::Returning(Schedule::Concurrent(limit), _) | Handler::Deferred { limit, .. } => Some(*limit),
            Handler::Returning(Schedule::Short | Schedule::Ordered, _) => None,
        }
    }
}

/// The handlers of one request name.
struct Versions {
    name: Arc<str>,
    /// Each handler with the version that it accepts. `None` accepts every version.
    handlers: Vec<(Option<u16>, Handler)>,
}

/// The handlers by the hash of their request's name. Clones share the handlers.
#[derive(Clone, Default)]
pub(in crate::node) struct Handlers {
    /// Written by the builder, and cleared when the node stops. Never locked while a handler runs.
    by_kind: Arc<RwLock<BTreeMap<Kind, Versions>>>,
}

/// Returns a function that decodes a request, or makes the reply that refuses it.
fn decoder<Q: MessageBody, R: MessageBody>() -> impl Fn(&Request) -> Result<TypedRequest<Q>, HandlerReply> + use<Q, R> {
    let answer = BodyType::of::<R>().label();
    move |request| {
        let expected = request.param(EXPECTED_ANSWER).unwrap_or("no type");
        if expected != answer {
            return Err(HandlerReply::Refused(format!("its answer is {answer}, but the caller expects {expected}")));
        }
        match decode::<Q>(&request.body) {
            Ok(value) => Ok(TypedRequest { value, from: request.from, timeout: request.timeout }),
            Err(why) => Err(HandlerReply::Refused(format!("the body is not a valid '{}': {why}", Q::KIND))),
        }
    }
}

fn done<R: MessageBody>(reply: Result<R, String>) -> HandlerReply {
    match reply.map(|reply| encode(&reply)) {
        Ok(Ok((_, bytes))) => HandlerReply::Done(bytes.into()),
        Ok(Err(error)) => HandlerReply::Failed(format!("done, but its answer of kind '{}' was {error}", R::KIND)),
        Err(why) => HandlerReply::Refused(why),
    }
}

impl Handlers {
    /// Adds a handler for requests of type `Q`. Fails with the request's name if this version has a handler already.
    pub(in crate::node) fn on_request<Q: MessageBody + 'static, R: MessageBody + 'static>(
        &mut self,
        schedule: Schedule,
        handle: impl Fn(TypedRequest<Q>) -> Result<R, String> + Send + Sync + 'static,
    ) -> Result<(), Arc<str>> {
        let decode = decoder::<Q, R>();
        let typed = move |request: &Request, _: &Waiter| match decode(request) {
            Ok(asked) => done(handle(asked)),
            Err(refusal) => refusal,
        };
        self.add(BodyType::of::<Q>().request_name(), Some(Q::VERSION), Handler::Returning(schedule, Arc::new(typed)))
    }

    pub(in crate::node) fn on_deferred_request<Q: MessageBody + 'static, R: MessageBody + 'static>(
        &mut self,
        limit: usize,
        node: NodeHandle,
        handle: impl Fn(TypedRequest<Q>, Responder<R>) + Send + Sync + 'static,
    ) -> Result<(), Arc<str>> {
        let decode = decoder::<Q, R>();
        let start = Arc::new(move |request: &Request, respond: Respond| match decode(request) {
            Ok(asked) => handle(asked, Responder::new(respond, done::<R>)),
            Err(refusal) => respond(refusal),
        });
        self.add(BodyType::of::<Q>().request_name(), Some(Q::VERSION), Handler::Deferred { limit, node, start })
    }

    pub(in crate::node) fn on_service(
        &mut self,
        name: &str,
        handle: impl Fn(&Params, &[u8]) -> Result<Vec<u8>, String> + Send + Sync + 'static,
    ) -> Result<(), Arc<str>> {
        self.on_raw_service(name, move |request, _| {
            handle(&request.params, &request.body).map_err(|why| (Effect::NotDone, why))
        })
    }

    /// Adds a named service that gets the whole request, and whose errors state their effect.
    pub(in crate::node) fn on_raw_service(
        &mut self,
        name: &str,
        handle: impl Fn(&Request, &Waiter) -> Result<Vec<u8>, (Effect, String)> + Send + Sync + 'static,
    ) -> Result<(), Arc<str>> {
        let on_bytes = move |request: &Request, requester: &Waiter| match handle(request, requester) {
            Ok(bytes) => HandlerReply::Done(Bytes::from(bytes)),
            Err((Effect::NotDone, why)) => HandlerReply::Refused(why),
            Err((_, why)) => HandlerReply::Failed(why),
        };
        self.add(service_name(name), None, Handler::Returning(Schedule::Ordered, Arc::new(on_bytes)))
    }

    fn add(&mut self, name: String, version: Option<u16>, handler: Handler) -> Result<(), Arc<str>> {
        let name: Arc<str> = name.into();
        let mut by_kind = self.by_kind.write().unwrap_or_else(PoisonError::into_inner);
        let known = by_kind.entry(Kind::of(&name)).or_insert(Versions { name: name.clone(), handlers: Vec::new() });
        if known.name != name || known.handlers.iter().any(|(known, _)| *known == version) {
            return Err(name);
        }
        known.handlers.push((version, handler));
        Ok(())
    }

    fn read<T>(&self, look: impl FnOnce(&BTreeMap<Kind, Versions>) -> T) -> T {
        look(&self.by_kind.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the handler of a request, or the reply that refuses the request.
    pub(super) fn find(&self, request: &Request) -> Result<Handler, HandlerReply> {
        self.read(|by_kind| {
            let Some(Versions { handlers, .. }) = by_kind.get(&request.kind) else {
                return Err(HandlerReply::Refused(NO_SUCH_HANDLER.into()));
            };
            let found = handlers.iter().find(|(version, _)| version.is_none_or(|version| version == request.version));
            found.map(|(_, handler)| handler.clone()).ok_or_else(|| {
                let known: Vec<_> = handlers.iter().filter_map(|(version, _)| Some((*version)?.to_string())).collect();
                HandlerReply::Refused(format!("it has version {}, not {}", known.join(" and "), request.version))
            })
        })
    }

    /// The request name with this hash.
    pub(super) fn name(&self, kind: Kind) -> Arc<str> {
        self.read(|by_kind| by_kind.get(&kind).map(|versions| versions.name.clone()).unwrap_or_default())
    }

    /// The number of threads that the handlers need, if ordered handlers share `ordered` threads.
    pub(super) fn threads(&self, ordered: usize) -> usize {
        self.read(|by_kind| {
            let pooled = by_kind.values().filter(|versions| !versions.are_short());
            let (mut shared, mut own) = (0, 0);
            for (_, handler) in pooled.flat_map(|versions| &versions.handlers) {
                match handler {
                    Handler::Returning(Schedule::Short | Schedule::Ordered, _) => shared = ordered,
                    Handler::Returning(Schedule::Concurrent(limit), _) => own += limit,
                    Handler::Deferred { .. } => {}
                }
            }
            shared + own
        })
    }

    /// The configuration of the component `request`. It runs short handlers itself, and sends other requests along
    /// `route`. Requests are routed by name, so a short handler runs on the pool if another version is not short.
    pub(super) fn routes_along(&self, route: ComponentRoute) -> request::Config {
        self.read(|by_kind| {
            by_kind.values().fold(request::Config::default(), |config, versions| {
                if !versions.are_short() {
                    return config.handle_by_component(&versions.name, route);
                }
                let handlers = self.clone();
                config.handle_inline(&versions.name, move |request| match handlers.find(request) {
                    Ok(Handler::Returning(_, handle)) => handle(request, &Waiter::default()),
                    Ok(Handler::Deferred { .. }) => HandlerReply::Refused("the handler is not short".into()),
                    Err(refusal) => refusal,
                })
            })
        })
    }

    /// Drops the handlers, and all that they have captured. A running handler is dropped when it returns.
    pub(in crate::node) fn clear(&self) {
        let handlers = std::mem::take(&mut *self.by_kind.write().unwrap_or_else(PoisonError::into_inner));
        drop(handlers); // after the lock, because the user's destructors run
    }
}

impl Versions {
    fn are_short(&self) -> bool {
        self.handlers.iter().all(|(_, handler)| matches!(handler, Handler::Returning(Schedule::Short, _)))
    }
}

/// Sends the reply to one request.
pub(super) type Respond = Box<dyn FnOnce(HandlerReply) + Send + Sync>;
