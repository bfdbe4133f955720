//! Client connections: reads request lines and bodies, and writes replies. A client is either a stream, or a [`Caller`]
//! inside the process.
//!
//! ```text
//!   line     reads a request line, or reports its error -> busy, or body
//!   body     reads the bytes of a push, as far as the push has room for them
//!   busy     a request is running; further input is buffered
//!   closing  writes the remaining output, then closes the connection
//! ```
//!
//! **Bounds.** A client may send [`LINE_CREDIT`] bytes ahead, or as many as its push has room for.
//! Replies are written only as fast as the client reads them. A client that stops in the middle of a
//! request is disconnected after [`STALLED_AFTER`]; one that is idle, or takes nothing of a reply, after
//! [`IDLE_AFTER`]. If more than [`CLIENTS_MAX`] connect, idle ones are disconnected
//! earlier: [`ConnectionLimit`] decides which.

use super::signal::ClientId;
use crate::base::access_key::{AccessKey, name_in};
use crate::base::connection_limit::{ConnectionId, ConnectionLimit, NoRoom};
use crate::base::error::texts::{TOKEN_MISSING, TOKEN_WRONG};
use crate::base::error::{CallError, Effect};
use crate::base::time::Time;
use crate::component::{Reply as ReplyTo, StreamId, StreamInput, StreamOp};
use crate::protocol::client_access::ClientAccess;
use crate::protocol::replicated_log::{Consistency, IdempotencyKey, NumberedKeys};
use crate::service::ring::catalog::Labels;
use crate::service::ring::text::json::JsonRequest;
use crate::service::ring::text::reply::{ErrorCode, RingReply, error, error_with_code};
use crate::service::ring::text::{AfterError, InvalidRequest, ParsedInput, RequestParser, RingRequest};
use bytes::{Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Maximum number of connections. At most three quarters of them may have a request in progress.
pub(super) const CLIENTS_MAX: usize = 200;
/// A request without progress for this time may be aborted to make room for another request.
const YIELDS_AFTER: Duration = Duration::from_secs(5);
/// Number of bytes that a client may send ahead of the parser.
const LINE_CREDIT: u64 = 64 << 10;
/// Short pieces of a reply share one write up to this length, because each write wakes the client.
const JOINED_BYTES_MAX: usize = 8 << 10;
/// Time after which a client that stalls during a request is disconnected.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// Time after which an idle client is disconnected, or one that takes nothing of a reply. The buffers of a gateway or a
/// proxy hold megabytes, so a slow but steady reader behind them shows no progress for minutes.
const IDLE_AFTER: Duration = Duration::from_secs(600);
/// A longer time without any input, not even a tick, means that this node was paused.
const GAP_MAX: Duration = Duration::from_secs(30);
/// For this time after a pause, writes are refused. A connection that looks new may have been accepted by a port
/// forwarder during the pause, and its client may have given up long ago.
const BACKLOG_TIME: Duration = Duration::from_secs(3);

/// Runs one request of the text protocol, and returns its replies: at most 64 MiB.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Execute {
    /// The request.
    pub request: RingRequest,
    /// The bytes that follow a push; otherwise empty.
    pub body: Bytes,
}

/// Sends everything that a client would send on one connection, as text. Returns all replies as
/// text, at most 64 MiB, when the last request is done.
///
/// The simulator has no sockets. Its clients use this call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Talk(pub Bytes);

/// The node ended a request before its answer was complete. Nothing of the answer is returned.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the answer is not complete: {0}")]
pub struct ConnectionReset(pub String);

impl ConnectionReset {
    /// Returns [`Effect::Unknown`]: the request may have taken effect.
    pub fn effect(&self) -> Effect {
        Effect::Unknown
    }
}

/// Why a call to the ring has no complete answer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[allow(unnameable_types, reason = "appears only in a conversion that users never call")]
pub enum RingCallError {
    /// The answer is not complete.
    #[error(transparent)]
    Cut(#[from] ConnectionReset),
    /// The ring did not answer.
    #[error(transparent)]
    NoAnswer(#[from] CallError),
}

/// Where the replies to a client go.
enum Wire {
    Stream(StreamId, ConnectionId),
    Caller(Caller),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Line,
    Body,
    Busy,
    Closing,
    /// All output is written and this side is closed, but the client has not closed its side yet.
    HalfClosed,
}

/// The next input of a push.
pub(super) enum Body {
    Bytes(Bytes),
    End,
    /// The client's input has ended within the body.
    Broken,
    /// A frame is invalid, for this reason.
    Invalid(String),
    Later,
}

/// What the component must do for the clients.
pub(super) enum Output {
    Stream(StreamId, StreamOp),
    Call(Form, Ending),
}

struct Connection {
    wire: Wire,
    parser: RequestParser,
    /// Received bytes that are not parsed yet.
    pending: VecDeque<Bytes>,
    pending_bytes: u64,
    /// Remaining credit: the number of bytes that the client may still send.
    granted: u64,
    out: VecDeque<Bytes>,
    writable: u64,
    state: State,
    has_ended: bool,
    is_admitted: bool,
    /// The access key whose rights the client has. Without one, an admitted client has all rights.
    key: Option<AccessKey>,
    /// When the client last sent or read something.
    last_active: Time,
    /// The number and the consistency of the current request.
    request: u64,
    level: Consistency,
    is_write: bool,
    /// Numbers the writes, after the client has named its session.
    session: Option<NumberedKeys>,
    /// The key of the current request, if that is a write within a session.
    write_key: Option<IdempotencyKey>,
}

/// All client connections of this node.
pub(super) struct Connections {
    limit: ConnectionLimit<u64>,
    /// The number of requests that the limit has refused.
    refused: u64,
    numbered: u64,
    all: BTreeMap<u64, Connection>,
    streams: BTreeMap<StreamId, u64>,
    /// Connections that may have a further request.
    ready: VecDeque<u64>,
    /// Requests whose client has sent or read bytes, or is gone.
    woken: BTreeSet<ClientId>,
    outputs: Vec<Output>,
    now: Time,
    /// After a pause of this node, writes of clients on connections are refused until this time: see [`BACKLOG_TIME`].
    backlog_until: Time,
}

impl Default for Connections {
    fn default() -> Self {
        Connections {
            limit: ConnectionLimit::new(CLIENTS_MAX, YIELDS_AFTER),
            refused: 0,
            numbered: 0,
            all: BTreeMap::new(),
            streams: BTreeMap::new(),
            ready: VecDeque::new(),
            woken: BTreeSet::new(),
            outputs: Vec::new(),
            now: Time::ZERO,
            backlog_until: Time::ZERO,
        }
    }
}

impl Connection {
    fn room(&self) -> u64 {
        self.writable.min(1 << 40).saturating_sub(self.out.iter().map(|bytes| bytes.len() as u64).sum())
    }

    /// Grants credit until the granted and buffered bytes add up to `bytes`.
    fn grant_up_to(&mut self, bytes: u64, outputs: &mut Vec<Output>) {
        let more = bytes.saturating_sub(self.granted + self.pending_bytes);
        // Avoid small grants: each one costs a message to the socket's reader.
        let is_worth = more >= LINE_CREDIT / 2 || more > 0 && self.granted == 0;
        if let (Wire::Stream(stream, _), true) = (&self.wire, is_worth && !self.has_ended) {
            self.granted += more;
            outputs.push(Output::Stream(*stream, StreamOp::Grant(more)));
        }
    }

    fn parse(&mut self) -> Option<ParsedInput> {
        while let Some(first) = self.pending.front_mut() {
            let before = first.len();
            let parsed = self.parser.read(first);
            self.pending_bytes -= (before - first.len()) as u64;
            self.pending.pop_front_if(|first| first.is_empty());
            if parsed.is_some() {
                return parsed;
            }
        }
        // An empty body ends without further input.
        self.parser.read(&mut Bytes::new()).or_else(|| if self.has_ended { self.parser.end() } else { None })
    }

    fn reply(&mut self, reply: impl Into<RingReply>, outputs: &mut Vec<Output>) {
        match &mut self.wire {
            Wire::Caller(caller) => caller.add(reply.into()),
            Wire::Stream(..) => self.out.push_back(reply.into().into_text()),
        }
        self.write(outputs);
    }

    /// Writes as much as the connection accepts now.
    fn write(&mut self, outputs: &mut Vec<Output>) {
        let Wire::Stream(stream, _) = self.wire else { return };
        while let Some(bytes) = self.out.front_mut().filter(|bytes| self.writable > 0 || bytes.is_empty()) {
            let fitting = bytes.split_to(self.writable.min(bytes.len() as u64) as usize);
            self.out.pop_front_if(|rest| rest.is_empty());
            self.writable -= fitting.len() as u64;
            match outputs.last_mut() {
                _ if fitting.is_empty() => {}
                Some(Output::Stream(to, StreamOp::Write(earlier)))
                    if *to == stream && earlier.len() + fitting.len() <= JOINED_BYTES_MAX =>
                {
                    *earlier = [&earlier[..], &fitting].concat().into();
                }
                _ => outputs.push(Output::Stream(stream, StreamOp::Write(fitting))),
            }
        }
    }
}

impl Connections {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn refused(&self) -> u64 {
        self.refused
    }

    /// Sets the time of all calls that follow.
    ///
    /// After a long pause of this node, all connections are reset, for two reasons. A write that has waited through the
    /// pause could reach the log after the log has forgotten its session. And a suspended machine misses the resets of
    /// clients that have given up.
    pub(super) fn set_time(&mut self, now: Time) {
        // The time before the first input is no pause.
        if self.now > Time::ZERO && now.since(self.now) > GAP_MAX {
            self.backlog_until = now + BACKLOG_TIME;
            for number in Vec::from_iter(self.streams.values().copied()) {
                self.reset(number, "this node was paused");
            }
        }
        self.now = now;
    }

    pub(super) fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    pub(super) fn next_woken(&mut self) -> Option<ClientId> {
        self.woken.pop_first()
    }

    /// Lets the machine of this request continue.
    pub(super) fn wake(&mut self, id: ClientId) {
        self.woken.insert(id);
    }

    // --- inputs ---

    fn add(&mut self, wire: Wire, parser: RequestParser, is_admitted: bool, input: Option<Bytes>) {
        let connection = Connection {
            writable: if let Wire::Caller(_) = wire { u64::MAX } else { 0 },
            wire,
            parser,
            pending_bytes: input.as_ref().map_or(0, |bytes| bytes.len() as u64),
            has_ended: input.is_some(),
            pending: input.into_iter().collect(),
            granted: 0,
            out: VecDeque::new(),
            state: State::Line,
            is_admitted,
            key: None,
            last_active: self.now,
            request: 0,
            level: Consistency::Linearizable,
            is_write: false,
            session: None,
            write_key: None,
        };
        self.all.insert(self.numbered, connection);
        self.ready.push_back(self.numbered);
    }

    /// Serves a client inside the process, which sends `bytes` and nothing more.
    pub(super) fn called(&mut self, caller: Caller, parser: RequestParser, bytes: Bytes) {
        self.numbered += 1;
        self.add(Wire::Caller(caller), parser, true, Some(bytes));
    }

    pub(super) fn stream(&mut self, stream: StreamId, input: StreamInput, access: &ClientAccess) {
        if let StreamInput::Opened { peer, name } = input {
            if peer.is_some() {
                let reset = StreamOp::Reset("ring members must send messages, not streams".into());
                return self.outputs.push(Output::Stream(stream, reset));
            }
            self.numbered += 1;
            let from = name.parse().map_or(Ipv4Addr::UNSPECIFIED.into(), |from: SocketAddr| from.ip());
            let (counted, idle) = self.limit.connected(from, self.numbered, self.now);
            self.streams.insert(stream, self.numbered);
            self.add(Wire::Stream(stream, counted), RequestParser::default(), access.admits_address(&name), None);
            return idle
                .into_iter()
                .for_each(|it| self.reset(it, "the connection was idle, and another client needs its place"));
        }
        let Some((number, client)) = self.streams.get(&stream).and_then(|it| Some((*it, self.all.get_mut(it)?))) else {
            return;
        };
        match input {
            StreamInput::Chunk(bytes) => {
                client.granted = client.granted.saturating_sub(bytes.len() as u64);
                client.pending_bytes += bytes.len() as u64;
                client.pending.push_back(bytes);
            }
            StreamInput::Writable(bytes) => {
                client.writable += bytes;
                client.write(&mut self.outputs);
            }
            StreamInput::Finished if client.state != State::HalfClosed => client.has_ended = true,
            _ => return drop(self.remove(number)),
        }
        client.last_active = self.now;
        if let Wire::Stream(_, counted) = client.wire {
            self.limit.progress(counted, self.now);
        }
        match client.state {
            State::Body | State::Busy => {
                _ = self.woken.insert(ClientId { connection: number, request: client.request })
            }
            State::Line | State::Closing => self.ready.push_back(number),
            State::HalfClosed => {}
        }
    }

    /// Disconnects the clients that have been inactive for too long.
    pub(super) fn tick(&mut self) {
        let is_silent = |client: &Connection| {
            let idle = self.now.since(client.last_active);
            match client.state {
                State::Line if client.parser.is_between_lines() => idle > IDLE_AFTER,
                // While the client accepts output and has no credit, any delay is caused by this node.
                State::Busy => client.room() == 0 && idle > IDLE_AFTER,
                State::Body => client.granted > 0 && idle > STALLED_AFTER,
                _ => idle > STALLED_AFTER,
            }
        };
        for number in Vec::from_iter(self.all.iter().filter(|(_, client)| is_silent(client)).map(|(it, _)| *it)) {
            self.reset(number, "the client was inactive for too long");
        }
    }

    // --- requests ---

    /// Returns the next request of any client.
    pub(super) fn next_request(&mut self, access: &ClientAccess) -> Option<(ClientId, RingRequest)> {
        loop {
            let number = self.ready.pop_front()?;
            if let Some(request) = self.read_line(number, access) {
                return Some(request);
            }
        }
    }

    fn read_line(&mut self, number: u64, access: &ClientAccess) -> Option<(ClientId, RingRequest)> {
        loop {
            // The next request is read only after the client has accepted the earlier replies.
            let (client, outputs) = (self.all.get_mut(&number).filter(|it| it.out.is_empty())?, &mut self.outputs);
            match client.state {
                State::Line => {}
                State::Closing => return self.finish(number),
                _ => return None,
            }
            let final_error = match client.parse() {
                Some(ParsedInput::Request(RingRequest::Auth(token))) if access.admits_token(&token) => {
                    (client.is_admitted, client.key) = (true, None);
                    client.reply("OK\n", outputs);
                    continue;
                }
                Some(ParsedInput::Request(RingRequest::Auth(key))) if name_in(&key).is_some() => {
                    // Until the key is confirmed, the client has no rights, not even those of this machine.
                    (client.is_admitted, client.key) = (false, None);
                    return self.begin(number, RingRequest::Auth(key));
                }
                Some(ParsedInput::Request(RingRequest::Auth(_))) => error_with_code(ErrorCode::Auth, TOKEN_WRONG),
                Some(ParsedInput::Request(RingRequest::Json(JsonRequest::Session(id)))) if client.is_admitted => {
                    client.session = Some(NumberedKeys::new(id));
                    client.reply("OK\n", outputs);
                    continue;
                }
                Some(ParsedInput::Request(request)) if client.is_admitted => return self.begin(number, request),
                Some(ParsedInput::Request(_)) => error_with_code(ErrorCode::Auth, TOKEN_MISSING),
                Some(ParsedInput::Refused(InvalidRequest { text, then: AfterError::Close })) => error(&text),
                Some(ParsedInput::Refused(InvalidRequest { text, .. })) => {
                    client.reply(error(&text), outputs);
                    continue;
                }
                // The body of a rejected request.
                Some(ParsedInput::Body(_) | ParsedInput::BodyEnds) => continue,
                None if client.has_ended => return self.finish(number),
                None => {
                    client.grant_up_to(LINE_CREDIT, outputs);
                    return None;
                }
            };
            client.reply(final_error, outputs);
            client.state = State::Closing;
        }
    }

    fn begin(&mut self, connection: u64, request: RingRequest) -> Option<(ClientId, RingRequest)> {
        let client = self.all.get_mut(&connection)?;
        let (request, level) = match request {
            RingRequest::Stale(request) => (*request, Consistency::Stale),
            request => (request, Consistency::Linearizable),
        };
        (client.state, client.level, client.request) = (State::Busy, level, client.request + 1);
        client.is_write = !request.is_repeatable();
        let id = ClientId { connection, request: client.request };
        client.write_key = None;
        if let Some(session) = client.session.as_mut().filter(|_| request.changes_file()) {
            client.write_key = session.next_key();
            if client.write_key.is_none() {
                let text = "this session has used up its numbers: nothing was done, begin another one";
                self.answer(id, error_with_code(ErrorCode::Busy, text));
                return None;
            }
        }
        if let Wire::Stream(_, counted) = client.wire {
            match self.limit.request_begins(counted, self.now) {
                Ok(None) => {}
                Ok(Some(stalled)) => self.reset(stalled, "the request stalled, and another one needs its place"),
                Err(NoRoom) => {
                    self.refused += 1;
                    let text = "too many other requests are being answered: nothing was done, try again";
                    self.answer(id, error_with_code(ErrorCode::Busy, text));
                    return None;
                }
            }
            // This client may have given up during the pause. That cannot be seen, because a port forwarder turns its
            // reset into an ordinary close.
            if self.now < self.backlog_until && !request.is_repeatable() {
                self.answer(id, error_with_code(ErrorCode::Busy, "this node was paused: nothing was done, try again"));
                return None;
            }
        }
        Some((id, request))
    }

    fn get(&self, id: ClientId) -> Option<&Connection> {
        self.all
            .get(&id.connection)
            .filter(|it| it.request == id.request && matches!(it.state, State::Body | State::Busy))
    }

    fn get_mut(&mut self, id: ClientId) -> Option<(&mut Connection, &mut Vec<Output>)> {
        self.get(id)?;
        Some((self.all.get_mut(&id.connection)?, &mut self.outputs))
    }

    /// Returns whether the client still waits for the answer to this request.
    pub(super) fn is_open(&self, id: ClientId) -> bool {
        self.get(id).is_some()
    }

    pub(super) fn admit_with_key(&mut self, id: ClientId, key: AccessKey) {
        if let Some((client, _)) = self.get_mut(id) {
            (client.is_admitted, client.key) = (true, Some(key));
        }
    }

    /// Returns the access key with which the client has sent this request.
    pub(super) fn key(&self, id: ClientId) -> Option<&AccessKey> {
        self.get(id)?.key.as_ref()
    }

    /// Returns the open requests of clients with an access key.
    pub(super) fn with_keys(&self) -> impl Iterator<Item = (ClientId, &AccessKey)> {
        let ids = self.all.iter().map(|(number, client)| ClientId { connection: *number, request: client.request });
        ids.filter_map(|id| Some((id, self.key(id)?)))
    }

    /// Returns whether the request is a write whose bytes have all arrived.
    pub(super) fn is_whole_write(&self, id: ClientId) -> bool {
        self.get(id).is_some_and(|client| client.is_write && client.state == State::Busy)
    }

    /// Returns the key by which the log orders this write within its client's session.
    pub(super) fn write_key(&self, id: ClientId) -> Option<IdempotencyKey> {
        self.get(id)?.write_key
    }

    /// Returns the deadline of a client inside the process. Clients on connections have none.
    pub(super) fn deadline(&self, id: ClientId) -> Option<Time> {
        if let Wire::Caller(caller) = &self.get(id)?.wire { Some(caller.deadline()) } else { None }
    }

    pub(super) fn level(&self, id: ClientId) -> Consistency {
        self.get(id).map_or(Consistency::Linearizable, |client| client.level)
    }

    /// Returns how many more bytes can be written to the client now.
    pub(super) fn room(&self, id: ClientId) -> u64 {
        self.get(id).map_or(0, Connection::room)
    }

    /// Returns how many bytes the client may still send.
    pub(super) fn credit(&self, id: ClientId) -> u64 {
        self.get(id).map_or(0, |client| client.granted)
    }

    /// Returns the next input of a push. If there is none, the client may send up to `room` bytes.
    pub(super) fn body(&mut self, id: ClientId, room: u64) -> Body {
        let now = self.now;
        let Some((client, outputs)) = self.get_mut(id) else { return Body::Broken };
        if client.state != State::Body || client.granted == 0 {
            (client.state, client.last_active) = (State::Body, now);
        }
        match client.parse() {
            Some(ParsedInput::Body(bytes)) => Body::Bytes(bytes),
            Some(ParsedInput::Refused(refused)) => Body::Invalid(refused.text),
            Some(_) => {
                client.state = State::Busy;
                client.grant_up_to(1, outputs);
                Body::End
            }
            None if client.has_ended => Body::Broken,
            None => {
                // Without credit for one more byte, a close or a reset after the body would not be seen.
                client
                    .grant_up_to(client.parser.body_left().map_or(0, |left| left.saturating_add(1)).min(room), outputs);
                Body::Later
            }
        }
    }

    /// Returns the labels that have followed the body of a push.
    pub(super) fn labels(&self, id: ClientId) -> Labels {
        self.get(id).map(|client| client.parser.labels()).unwrap_or_default()
    }

    // --- replies ---

    /// Sends a reply, or a piece of one.
    pub(super) fn write(&mut self, id: ClientId, reply: impl Into<RingReply>) {
        if let Some((client, outputs)) = self.get_mut(id) {
            client.reply(reply, outputs);
        }
    }

    /// Sends the last piece of a reply, and reads the next request.
    pub(super) fn answer(&mut self, id: ClientId, reply: impl Into<RingReply>) {
        self.write(id, reply);
        self.end(id, false);
    }

    /// Ends a request whose reply is complete. If it `closes`, the connection ends after all output is written.
    pub(super) fn end(&mut self, id: ClientId, closes: bool) {
        let Some((client, _)) = self.get_mut(id) else { return };
        client.parser.skip_body();
        let closes = closes || client.parser.is_closed();
        client.state = if closes { State::Closing } else { State::Line };
        if let (Wire::Stream(_, counted), false) = (&client.wire, closes) {
            let counted = *counted;
            self.limit.request_ends(counted, self.now);
        }
        self.ready.push_back(id.connection);
    }

    /// Resets the connection, so that the client can detect that the reply is incomplete.
    pub(super) fn cut(&mut self, id: ClientId, why: &str) {
        if self.is_open(id) {
            self.reset(id.connection, why);
        }
    }

    fn reset(&mut self, number: u64, why: &str) {
        let output = self.remove(number).map(|wire| match wire {
            Wire::Stream(stream, _) => Output::Stream(stream, StreamOp::Reset(why.into())),
            Wire::Caller(caller) => call_ends(caller, Some(why)),
        });
        self.outputs.extend(output);
    }

    /// Closes a connection whose output is written.
    fn finish<T>(&mut self, number: u64) -> Option<T> {
        let client = self.all.get_mut(&number)?;
        client.state = State::HalfClosed;
        if let Wire::Stream(stream, _) = client.wire {
            self.outputs.push(Output::Stream(stream, StreamOp::Finish));
            if !client.has_ended {
                // Further input is ignored, but credit is needed to receive the end of the stream.
                self.outputs.push(Output::Stream(stream, StreamOp::Grant(LINE_CREDIT)));
                return None;
            }
        }
        if let Some(Wire::Caller(caller)) = self.remove(number) {
            self.outputs.push(call_ends(caller, None));
        }
        None
    }

    fn remove(&mut self, number: u64) -> Option<Wire> {
        let client = self.all.remove(&number)?;
        self.woken.insert(ClientId { connection: number, request: client.request });
        if let Wire::Stream(stream, counted) = client.wire {
            self.streams.remove(&stream);
            self.limit.closed(counted);
        }
        Some(client.wire)
    }
}

fn call_ends(caller: Caller, cut: Option<&str>) -> Output {
    let (form, ending) = caller.end(cut);
    Output::Call(form, ending)
}

/// Maximum length of all replies to one call, in bytes.
const CALL_BYTES_MAX: usize = 64 << 20;

/// The end of a call: all its replies, or why they are incomplete.
pub(super) type Ending = Result<Vec<RingReply>, RingCallError>;

/// A client inside the process. All replies to its call are collected, and returned together.
pub(super) struct Caller {
    deadline: Time,
    replies: Vec<RingReply>,
    bytes: usize,
    reply: Form,
}

/// How a caller reads its replies.
pub(super) enum Form {
    /// As values.
    Typed(ReplyTo<Execute>),
    /// As the text that a client on a connection reads.
    Text(ReplyTo<Talk>),
}

impl Caller {
    pub(super) fn new(reply: Form, deadline: Time) -> Self {
        Caller { deadline, replies: Vec::new(), bytes: 0, reply }
    }

    pub(super) fn deadline(&self) -> Time {
        self.deadline
    }

    /// Stores a reply. Only its length is counted once there is more than [`CALL_BYTES_MAX`].
    pub(super) fn add(&mut self, reply: RingReply) {
        if let RingReply::Bytes(bytes) = &reply {
            self.bytes = self.bytes.saturating_add(bytes.len());
        }
        if self.bytes <= CALL_BYTES_MAX {
            self.replies.push(reply);
        }
    }

    /// Ends the call. `cut` is the reason if it was aborted.
    pub(super) fn end(self, cut: Option<&str>) -> (Form, Ending) {
        let too_long =
            (self.bytes > CALL_BYTES_MAX).then_some("the answer has more than 64 MiB: read the file in ranges");
        (self.reply, cut.or(too_long).map_or(Ok(self.replies), |why| Err(ConnectionReset(why.into()).into())))
    }
}

/// Returns the replies as a client on a connection reads them.
pub(super) fn text(replies: Vec<RingReply>) -> Bytes {
    let mut text = BytesMut::new();
    replies.into_iter().for_each(|reply| text.extend_from_slice(&reply.into_text()));
    text.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_ends_the_requests_in_progress() {
        let (mut clients, access) = (Connections::default(), ClientAccess::default());
        clients.stream(StreamId(1), StreamInput::Opened { peer: None, name: "127.0.0.1:9".into() }, &access);
        clients.stream(StreamId(1), StreamInput::Chunk(Bytes::from_static(b"FILE PUSH 3 a\nold")), &access);
        let (id, _) = clients.next_request(&access).expect("a push");
        (1..=3).for_each(|gaps| clients.set_time(Time::ZERO + GAP_MAX * gaps));
        assert!(clients.is_open(id));
        clients.set_time(Time::ZERO + GAP_MAX * 5);
        assert!(!clients.is_open(id) && clients.next_woken() == Some(id));
    }

    #[test]
    fn a_connection_that_has_waited_through_a_pause_changes_nothing() {
        let (mut clients, access) = (Connections::default(), ClientAccess::default());
        let mut runs = |stream, now, request: &'static str| {
            clients.set_time(now);
            clients.stream(StreamId(stream), StreamInput::Opened { peer: None, name: "127.0.0.1:9".into() }, &access);
            clients.stream(StreamId(stream), StreamInput::Chunk(Bytes::from_static(request.as_bytes())), &access);
            clients.next_request(&access).is_some()
        };
        let (push, start) = ("FILE PUSH-IF none 3 a\nold", Time::ZERO + GAP_MAX * 2);
        let awake = start + GAP_MAX * 2;
        assert!(runs(1, start, push));
        assert!(!runs(2, awake, push));
        assert!(runs(3, awake, "FILE STAT a\n"));
        assert!(runs(4, awake + BACKLOG_TIME, push));
    }
}
