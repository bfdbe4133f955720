//! The request component: sends requests, enforces their deadlines and dispatches incoming requests to handlers.

use super::pending::{AwaitedPeers, Destination, PendingRequest, PendingRequests};
use super::{
    Addressee, ComponentRoute, Config, HandlerReply, Message, OutgoingRequest, PatientRequest, Register, ReplyStatus,
    Request, RequestHandler, RequestTarget, lane_for,
};
use crate::base::error::texts::NOT_CONNECTED;
use crate::base::error::{CallError, Fault, texts};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{
    Answers, Context, Input, Inspection, Manifest, Members, NetComponent, PeerChange, PeerRole, RemoteCaller, Reply,
    RestartPolicy, RunMode, To,
};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// The component's only timer, set to the earliest deadline. It stays set when a request is answered.
/// So consecutive requests set it once per timeout period instead of once per request.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct DeadlineTimer;

/// Request and reply: see [`super`].
pub struct Requests {
    config: Config,
    usage: BTreeMap<Incarnation, PeerUsage>,
    asked: PendingRequests,
    awaited: AwaitedPeers,
    /// Number of requests that local components are handling.
    serving: usize,
    armed: Option<Time>,
    counts: RequestCounts,
}

/// A peer's share of the limits.
#[derive(Default)]
struct PeerUsage {
    asked: usize,
    serving: usize,
    unacknowledged: u64,
    /// Dropped when the peer ends, which abandons the calls that serve its requests.
    caller: RemoteCaller,
}

#[derive(Default)]
struct RequestCounts {
    asked: u64,
    answered: u64,
    timed_out: u64,
    late: u64,
    served: u64,
    refused: u64,
    dropped: u64,
    panicked: u64,
}

impl Requests {
    /// Creates the component with this configuration.
    pub fn new(config: Config) -> Self {
        Requests {
            config,
            usage: BTreeMap::new(),
            asked: PendingRequests::default(),
            awaited: AwaitedPeers::default(),
            serving: 0,
            armed: None,
            counts: RequestCounts::default(),
        }
    }

    /// Returns the peer's state if `incarnation` is connected.
    fn linked(&mut self, incarnation: Incarnation) -> Option<&mut PeerUsage> {
        self.usage.get_mut(&incarnation)
    }

    fn ask(&mut self, ask: OutgoingRequest, reply: Reply<OutgoingRequest>, cx: &mut Context<'_, Self>) {
        let incarnation = match self.find_target(&ask, cx.me(), cx.members()) {
            Ok(incarnation) => incarnation,
            Err(why) => {
                self.counts.refused += 1;
                return reply.send(Err(CallError::Refused(why)), cx);
            }
        };
        self.counts.asked += 1;
        let OutgoingRequest { name, version, params, body, .. } = ask;
        let kind = Kind::of(&name);
        let deadline = reply.deadline();
        let timeout = deadline.since(cx.now());
        let id = self.asked.add(PendingRequest { to: incarnation, name, reply, timeout });
        self.set_deadline_timer(deadline, cx);
        if incarnation == cx.me() {
            self.serve(id, Request { from: incarnation, kind, version, params, body, timeout }, cx);
            return;
        }
        let within_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let head = Message::Request { id, kind, version, within_ms, params };
        let lane = self.asked.lane(id, (incarnation, kind), lane_for(body.len()));
        let bytes = cx.send_with(To::Incarnation(incarnation), lane, &head, &body);
        if let Some(linked) = self.linked(incarnation) {
            linked.asked += 1;
            linked.unacknowledged += bytes;
        }
    }

    /// Sends the request if its receiver is known, and keeps it if the receiver may still connect.
    fn ask_or_wait(&mut self, ask: PatientRequest, reply: Reply<PatientRequest>, cx: &mut Context<'_, Self>) {
        let why = match self.awaited.find(&ask.to, cx.members()) {
            Destination::At(node) => {
                let PatientRequest { name, version, params, body, .. } = ask;
                let ask = OutgoingRequest { to: RequestTarget::Node(node), name, version, params, body };
                return self.ask(ask, reply.cast(), cx);
            }
            Destination::Awaited if reply.deadline() > cx.now() => {
                let Config { asked_per_peer_max, unacknowledged_bytes_max, .. } = self.config;
                if self.awaited.len() < asked_per_peer_max && self.awaited.bytes() < unacknowledged_bytes_max {
                    self.set_deadline_timer(reply.deadline(), cx);
                    return self.awaited.add((ask, reply));
                }
                texts::busy(format_args!("{} requests wait for nodes that have not connected", self.awaited.len()))
            }
            Destination::Awaited | Destination::Unknown => match ask.to {
                Addressee::Id(node) => format!("{node} {NOT_CONNECTED}"),
                Addressee::Name(name) => {
                    let known: Vec<&str> = cx.members().iter().map(|peer| &*peer.name).collect();
                    format!("not sent: no node named '{name}' has connected; known nodes: {}", known.join(", "))
                }
            },
        };
        self.counts.refused += 1;
        reply.send(Err(CallError::Refused(why)), cx);
    }

    /// Decides again about the requests that wait for a connection. They keep their order.
    fn ask_awaited(&mut self, cx: &mut Context<'_, Self>) {
        for (ask, reply) in self.awaited.take_all() {
            self.ask_or_wait(ask, reply, cx);
        }
    }

    /// Returns the incarnation to send the request to, or the reason for refusing the request.
    fn find_target(&self, ask: &OutgoingRequest, me: Incarnation, members: &Members) -> Result<Incarnation, String> {
        let OutgoingRequest { to, name, params, body, .. } = ask;
        let config = &self.config;
        let bytes = body.len() + params.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        if bytes > config.body_bytes_max {
            return Err(format!("'{name}' has {bytes} bytes, at most {} are carried", config.body_bytes_max));
        }
        if self.asked.len() >= config.asked_max {
            return Err(texts::busy(format_args!("{} requests wait for an answer", config.asked_max)));
        }
        let node = match *to {
            RequestTarget::Node(node) => node,
            RequestTarget::Incarnation(incarnation) => incarnation.node,
        };
        let current = if node == me.node { Some(me) } else { members.get(node).map(|linked| linked.incarnation) };
        let Some(incarnation) = current else {
            return Err(format!("{node} {NOT_CONNECTED}"));
        };
        if let RequestTarget::Incarnation(wanted) = *to
            && wanted != incarnation
        {
            return Err(format!("{wanted} {NOT_CONNECTED}; its node now runs as {incarnation}"));
        }
        let (Some(peer), Some(linked)) = (members.get(node), self.usage.get(&incarnation)) else {
            return Ok(incarnation);
        };
        if peer.role == PeerRole::Client {
            return Err(format!("{} is a client: clients answer no requests", peer.name));
        }
        if linked.asked >= config.asked_per_peer_max {
            return Err(texts::busy(format_args!("{} requests wait for {}", linked.asked, peer.name)));
        }
        if linked.unacknowledged > config.unacknowledged_bytes_max {
            return Err(texts::busy(format_args!("{} bytes wait on the link to {}", linked.unacknowledged, peer.name)));
        }
        Ok(incarnation)
    }

    /// Handles the reply to the request `id`.
    fn complete(&mut self, id: u64, from: Incarnation, outcome: ReplyStatus, body: Bytes, cx: &mut Context<'_, Self>) {
        let Some(pending) = self.asked.take(id, from) else {
            self.counts.late += 1;
            return;
        };
        self.counts.answered += 1;
        if let Some(linked) = self.linked(from) {
            linked.asked -= 1;
        }
        let peer = cx.members().current(from).map_or("this node", |peer| &peer.name);
        let answer = match outcome {
            ReplyStatus::Done => Ok(body),
            ReplyStatus::NoHandler => Err(CallError::Refused(texts::no_handler(peer, &pending.name))),
            ReplyStatus::Busy => Err(CallError::Refused(texts::peer_busy(peer))),
            ReplyStatus::Refused(why) => {
                Err(CallError::Refused(texts::refused_by(peer, format_args!("'{}'", pending.name), &why)))
            }
            ReplyStatus::Failed(why) => Err(CallError::Failed(format!("'{}' at {peer}: {why}", pending.name))),
        };
        pending.reply.send(answer, cx);
    }

    /// Makes the timer fire at `deadline` at the latest.
    fn set_deadline_timer(&mut self, deadline: Time, cx: &mut Context<'_, Self>) {
        if self.armed.is_none_or(|armed| deadline < armed) {
            self.armed = Some(deadline);
            cx.set_timer(DeadlineTimer, deadline.since(cx.now()));
        }
    }

    fn expire_overdue(&mut self, cx: &mut Context<'_, Self>) {
        while let Some(pending) = self.asked.take_overdue(cx.now()) {
            self.counts.timed_out += 1;
            if let Some(linked) = self.linked(pending.to) {
                linked.asked -= 1;
            }
            pending.reply.send(Err(CallError::TimedOut(pending.timeout)), cx);
        }
        if let Some(deadline) = self.asked.next_deadline() {
            self.set_deadline_timer(deadline, cx);
        }
        self.ask_awaited(cx);
    }

    fn message(&mut self, from: Incarnation, head: Message, body: Bytes, cx: &mut Context<'_, Self>) {
        match head {
            Message::Reply { id, outcome } => self.complete(id, from, outcome, body, cx),
            Message::Request { id, kind, version, within_ms, params } => {
                let max = self.config.unacknowledged_bytes_max;
                let unacknowledged = self.linked(from).map_or(u64::MAX, |linked| linked.unacknowledged);
                let timeout = Duration::from_millis(u64::from(within_ms));
                if unacknowledged > 2 * max {
                    self.counts.dropped += 1; // The peer keeps sending requests without reading the replies.
                } else if unacknowledged > max {
                    self.answer(from, id, ReplyStatus::Busy, &[], cx);
                } else {
                    self.serve(id, Request { from, kind, version, params, body, timeout }, cx);
                }
            }
        }
    }

    fn ended(&mut self, incarnation: Incarnation, cx: &mut Context<'_, Self>) {
        let Some(name) = cx.ended_peer().map(|peer| peer.name.clone()) else { return };
        self.usage.remove(&incarnation);
        for pending in self.asked.take_all(incarnation) {
            pending.reply.send(Err(CallError::PeerGone(format!("{name} ({incarnation})"))), cx);
        }
        // Components see its open requests as abandoned. Replies that they still send are dropped.
    }

    fn serve(&mut self, id: u64, request: Request, cx: &mut Context<'_, Self>) {
        let from = request.from;
        match self.config.responders.get(&request.kind) {
            None => self.answer(from, id, ReplyStatus::NoHandler, &[], cx),
            Some(RequestHandler::Inline(respond)) => {
                // A panic in the handler must not affect other requests. Catching it is safe, because
                // the handler has no access to this component's state.
                let reply = catch_unwind(AssertUnwindSafe(|| respond(&request)));
                let reply = reply.unwrap_or_else(|_| {
                    self.counts.panicked += 1;
                    log::error!(target: "nodewright::request", "the handler of {:?}, asked by {from}, panicked", request.kind);
                    HandlerReply::Failed("the handler panicked".to_owned())
                });
                self.reply(from, id, reply, cx);
            }
            Some(RequestHandler::Component(route)) => {
                let route = *route;
                let per_peer = self.usage.get(&from).map_or(0, |linked| linked.serving);
                if self.serving >= self.config.serving_max || per_peer >= self.config.serving_per_peer_max {
                    self.answer(from, id, ReplyStatus::Busy, &[], cx);
                    return;
                }
                let timeout = request.timeout.min(self.config.serve_within_max);
                // The component must not keep the request longer than its call lasts.
                let request = Request { timeout, ..request };
                let waiter = self.usage.get(&from).map(|linked| linked.caller.waiter()).unwrap_or_default();
                let call = (route.wrap)(request).addressed_to(route.component).awaited_by(waiter);
                cx.call_any(call, cx.now() + timeout, move |reply| Signal::Answer(Served { asker: from, id, reply }));
                self.serving += 1;
                if let Some(linked) = self.linked(from) {
                    linked.serving += 1;
                }
            }
        }
    }

    /// Sends a component's reply to the requester.
    fn served(&mut self, Served { asker, id, reply }: Served, cx: &mut Context<'_, Self>) {
        self.serving -= 1;
        if let Some(linked) = self.linked(asker) {
            linked.serving -= 1;
        }
        let reply = match reply {
            Ok(reply) => reply,
            Err(CallError::Refused(why)) => HandlerReply::Refused(why),
            Err(error @ (CallError::Stopping | CallError::NotReady | CallError::Overloaded(_))) => {
                HandlerReply::Refused(error.to_string())
            }
            Err(unknown) => HandlerReply::Failed(unknown.to_string()),
        };
        self.reply(asker, id, reply, cx);
    }

    fn reply(&mut self, to: Incarnation, id: u64, reply: HandlerReply, cx: &mut Context<'_, Self>) {
        match reply {
            HandlerReply::Done(body) if body.len() > self.config.body_bytes_max => {
                let why = format!("done, but its answer of {} bytes is too long to be carried", body.len());
                self.answer(to, id, ReplyStatus::Failed(why), &[], cx);
            }
            HandlerReply::Done(body) => self.answer(to, id, ReplyStatus::Done, &body, cx),
            HandlerReply::Refused(why) => self.answer(to, id, ReplyStatus::Refused(why), &[], cx),
            HandlerReply::Failed(why) => self.answer(to, id, ReplyStatus::Failed(why), &[], cx),
        }
    }

    fn answer(&mut self, to: Incarnation, id: u64, outcome: ReplyStatus, body: &[u8], cx: &mut Context<'_, Self>) {
        match outcome {
            ReplyStatus::Done | ReplyStatus::Failed(_) => self.counts.served += 1,
            _ => self.counts.refused += 1,
        }
        if to == cx.me() {
            self.complete(id, to, outcome, Bytes::copy_from_slice(body), cx);
        } else if let Some(linked) = self.linked(to) {
            let head = Message::Reply { id, outcome };
            linked.unacknowledged += cx.send_with(To::Incarnation(to), lane_for(body.len()), &head, body);
        } else {
            self.counts.dropped += 1; // The requester's incarnation has ended.
        }
    }

    fn register(&mut self, name: &str, route: ComponentRoute) -> Result<(), CallError> {
        match self.config.responders.get(&Kind::of(name)) {
            Some(RequestHandler::Component(other)) if other.component == route.component => {}
            None => {}
            Some(_) => return Err(CallError::Refused(format!("requests named '{name}' are answered already"))),
        }
        self.config.responders.insert(Kind::of(name), RequestHandler::Component(route));
        Ok(())
    }
}

impl Answers<OutgoingRequest> for Requests {
    fn answer(&mut self, ask: OutgoingRequest, reply: Reply<OutgoingRequest>, cx: &mut Context<'_, Self>) {
        self.ask(ask, reply, cx);
    }
}

impl Answers<PatientRequest> for Requests {
    fn answer(&mut self, ask: PatientRequest, reply: Reply<PatientRequest>, cx: &mut Context<'_, Self>) {
        self.ask_or_wait(ask, reply, cx);
    }
}

impl Answers<Register> for Requests {
    fn answer(&mut self, Register { name, route }: Register, reply: Reply<Register>, cx: &mut Context<'_, Self>) {
        let registered = self.register(&name, route);
        reply.send(registered, cx);
    }
}

/// A component has answered a request.
pub struct Served {
    asker: Incarnation,
    id: u64,
    reply: Result<super::HandlerReply, CallError>,
}

/// The component's own inputs.
pub enum Signal {
    /// A timer has fired.
    Timer(DeadlineTimer),
    /// A component has answered a request.
    Answer(Served),
}

impl From<DeadlineTimer> for Signal {
    fn from(timer: DeadlineTimer) -> Self {
        Signal::Timer(timer)
    }
}

impl NetComponent for Requests {
    const NAME: &'static str = "request";
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Message;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec!["request"],
            run_mode: RunMode::Inline,
            restart_policy: RestartPolicy::RestartNode,
            wants_credit: true,
            guarantee: "a request is done at most once and its answer says whether it was: done, refused (not done), \
                        or unknown (timed out, failed, the peer ended); no detector and no majority needed",
            memory_ceiling: Some(|peers| {
                let config = Config::default();
                peers as u64 * 2 * config.unacknowledged_bytes_max + config.asked_max as u64 * 256
            }),
            ..Manifest::new(Self::NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Message { from, head, body } => self.message(from, head, body, cx),
            Input::Signal(Signal::Answer(served)) => self.served(served, cx),
            Input::Signal(Signal::Timer(DeadlineTimer)) => {
                self.armed = None;
                self.expire_overdue(cx);
            }
            Input::Credit { incarnation, bytes } => {
                if let Some(linked) = self.linked(incarnation) {
                    linked.unacknowledged = linked.unacknowledged.saturating_sub(bytes);
                }
            }
            Input::Started(start) => self.awaited.started(start),
            Input::Peer(PeerChange::Known { incarnation, name, role, .. }) => {
                self.usage.insert(*incarnation, PeerUsage::default());
                self.awaited.meet(incarnation.node, name, *role);
                self.ask_awaited(cx);
            }
            Input::Peer(PeerChange::Ended { incarnation, .. }) => self.ended(*incarnation, cx),
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        let RequestCounts { asked, answered, timed_out, late, served, refused, dropped, panicked } = self.counts;
        into.row("asked", format!("{asked}, answered {answered}, timed out {timed_out}, waiting {}", self.asked.len()));
        into.row("served", format!("{served}, refused {refused}, under way {}", self.serving));
        for (what, count) in [
            ("waiting for a node to connect", self.awaited.len() as u64),
            ("late answers dropped", late),
            ("requests dropped", dropped),
            ("handlers panicked", panicked),
        ] {
            if count > 0 {
                into.row(what, count);
            }
        }
    }
}
