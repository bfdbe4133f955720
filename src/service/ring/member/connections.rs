//! Client connections: reads request lines and bodies, and writes replies.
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
//! request or reply is disconnected after [`STALLED_AFTER`], an idle client after
//! [`IDLE_AFTER`]. If more than [`CLIENTS_MAX`] connect, idle ones are disconnected
//! earlier: [`ConnectionLimit`] decides which.

use super::ClientId;
use super::caller::Caller;
use super::component::{Cx, RingMember};
use super::view::RingView;
use crate::component::{StreamId, StreamOp};
use crate::connection_limit::{ConnectionId, ConnectionLimit, NoRoom};
use crate::error::Effect;
use crate::protocol::replicated_log::Consistency;
use crate::service::ring::text::reply::{
    ErrorCode, RequestError, RingReply, error, error_with_code, removed, unconfirmed,
};
use crate::service::ring::text::{AfterError, InvalidRequest, ParsedInput, RequestParser, RingRequest};
use crate::time::Time;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Maximum number of connections. At most three quarters of them may have a request in progress.
pub(super) const CLIENTS_MAX: usize = 200;
/// A request without progress for this time may be aborted to make room for another request.
const YIELDS_AFTER: Duration = Duration::from_secs(5);
/// Number of bytes that a client may send ahead of the parser.
const LINE_CREDIT: u64 = 64 << 10;
/// Time after which a client that stalls during a request or reply is disconnected.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// Time after which an idle client is disconnected.
const IDLE_AFTER: Duration = Duration::from_secs(600);
/// How long a starting node waits for all ring members. After that, more than half of them are enough.
const SOON: Duration = Duration::from_secs(3);
/// Time after which a starting node serves requests, regardless of how many members it sees.
const EARLY: Duration = Duration::from_secs(6);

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

/// Where the replies to a client go.
enum ClientTransport {
    Stream(StreamId),
    Caller(Caller),
}

/// The state of a client connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ConnectionState {
    Line,
    Body,
    Busy,
    Closing,
    /// All output is written, but the client has not closed its side yet.
    Said,
}

pub(super) struct ClientConnection {
    wire: ClientTransport,
    reader: RequestParser,
    /// Received bytes that are not parsed yet.
    pending: VecDeque<Bytes>,
    pending_bytes: u64,
    /// Remaining credit: the number of bytes that the client may still send.
    granted: u64,
    out: VecDeque<Bytes>,
    writable: u64,
    pub(super) at: ConnectionState,
    ended: bool,
    admitted: bool,
    heard: Time,
    /// The id in the connection limit; `None` for a client inside the process.
    connection: Option<ConnectionId>,
    /// The consistency of map reads for the current request.
    level: Consistency,
}

/// All client connections of this node.
pub(super) struct ClientConnections {
    connections: ConnectionLimit<ClientId>,
    next: u64,
    all: BTreeMap<ClientId, ClientConnection>,
    streams: BTreeMap<StreamId, ClientId>,
    /// Clients whose reply is complete and that may have sent further requests.
    ready: VecDeque<ClientId>,
}

impl Default for ClientConnections {
    fn default() -> Self {
        ClientConnections {
            connections: ConnectionLimit::new(CLIENTS_MAX, YIELDS_AFTER),
            next: 0,
            all: BTreeMap::new(),
            streams: BTreeMap::new(),
            ready: VecDeque::new(),
        }
    }
}

impl ClientConnections {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Returns the deadline of a client inside the process. Clients on connections have no deadline.
    pub(super) fn deadline(&self, id: ClientId) -> Option<Time> {
        match &self.all.get(&id)?.wire {
            ClientTransport::Caller(caller) => Some(caller.deadline()),
            ClientTransport::Stream(_) => None,
        }
    }

    pub(super) fn get(&mut self, id: ClientId) -> Option<&mut ClientConnection> {
        self.all.get_mut(&id)
    }

    fn add(&mut self, wire: ClientTransport, reader: RequestParser, admitted: bool, now: Time) -> ClientId {
        self.next += 1;
        let (id, writable) = (ClientId(self.next), if let ClientTransport::Caller(_) = wire { u64::MAX } else { 0 });
        if let ClientTransport::Stream(stream) = wire {
            self.streams.insert(stream, id);
        }
        let client = ClientConnection {
            wire,
            reader,
            pending: VecDeque::new(),
            pending_bytes: 0,
            granted: 0,
            out: VecDeque::new(),
            writable,
            at: ConnectionState::Line,
            ended: false,
            admitted,
            heard: now,
            connection: None,
            level: Consistency::Linearizable,
        };
        self.all.insert(id, client);
        id
    }

    fn remove(&mut self, id: ClientId) -> Option<ClientConnection> {
        let client = self.all.remove(&id)?;
        if let ClientTransport::Stream(stream) = client.wire {
            self.streams.remove(&stream);
        }
        if let Some(connection) = client.connection {
            self.connections.closed(connection);
        }
        Some(client)
    }

    /// Registers a new connection. If the limit is reached, returns the client to disconnect.
    fn connect(&mut self, id: ClientId, from: IpAddr, now: Time) -> Option<ClientId> {
        let (connection, closed) = self.connections.connected(from, id, now);
        if let Some(client) = self.all.get_mut(&id) {
            client.connection = Some(connection);
        }
        closed
    }

    /// Registers the start of a request. If the limit is reached, returns the client to disconnect.
    fn request_begins(&mut self, id: ClientId, now: Time) -> Result<Option<ClientId>, NoRoom> {
        match self.all.get(&id).and_then(|client| client.connection) {
            Some(connection) => self.connections.request_begins(connection, now),
            None => Ok(None),
        }
    }

    fn request_ends(&mut self, id: ClientId, now: Time) {
        if let Some(connection) = self.all.get(&id).and_then(|client| client.connection) {
            self.connections.request_ends(connection, now);
        }
    }

    /// Records that the client of a stream has sent or read bytes, and returns that client.
    fn moved(&mut self, stream: StreamId, now: Time) -> Option<(ClientId, &mut ClientConnection)> {
        let id = *self.streams.get(&stream)?;
        let client = self.all.get_mut(&id)?;
        client.heard = now;
        client.connection.inspect(|connection| self.connections.progress(*connection, now));
        Some((id, client))
    }
}

impl ClientConnection {
    /// Returns how many more bytes can be written to the client now.
    pub(super) fn room(&self) -> u64 {
        let waiting: usize = self.out.iter().map(Bytes::len).sum();
        self.writable.min(1 << 40).saturating_sub(waiting as u64)
    }

    /// Returns the remaining length of the body, and the number of bytes that are granted or buffered.
    pub(super) fn body(&self) -> (u64, u64) {
        (self.reader.body_left().unwrap_or(0), self.granted + self.pending_bytes)
    }

    fn grant(&mut self, bytes: u64, cx: Cx<'_, '_>) {
        if let (ClientTransport::Stream(stream), true) = (&self.wire, bytes > 0 && !self.ended) {
            self.granted += bytes;
            cx.stream(*stream, StreamOp::Grant(bytes));
        }
    }

    /// Grants credit until the granted and buffered bytes add up to `bytes`.
    pub(super) fn grant_up_to(&mut self, bytes: u64, cx: Cx<'_, '_>) {
        let more = bytes.saturating_sub(self.granted + self.pending_bytes);
        // Avoid small grants: each one costs a message to the socket's reader.
        if more >= LINE_CREDIT / 2 || more > 0 && self.granted == 0 {
            self.grant(more, cx);
        }
    }

    fn hear(&mut self) -> Option<ParsedInput> {
        while let Some(first) = self.pending.front_mut() {
            let before = first.len();
            let heard = self.reader.read(first);
            self.pending_bytes -= (before - first.len()) as u64;
            if first.is_empty() {
                self.pending.pop_front();
            }
            if heard.is_some() {
                return heard;
            }
        }
        // An empty body ends without further input.
        self.reader.read(&mut Bytes::new()).or_else(|| if self.ended { self.reader.end() } else { None })
    }

    /// Writes as much as the connection accepts now.
    fn write(&mut self, cx: Cx<'_, '_>) {
        let ClientTransport::Stream(stream) = self.wire else { return };
        while let Some(mut bytes) = self.out.pop_front() {
            let fits = self.writable.min(bytes.len() as u64) as usize;
            let rest = bytes.split_off(fits);
            if !rest.is_empty() {
                self.out.push_front(rest);
            }
            if fits == 0 {
                return;
            }
            self.writable -= fits as u64;
            cx.stream(stream, StreamOp::Write(bytes));
        }
    }
}

impl RingMember {
    pub(super) fn connected(&mut self, stream: StreamId, name: &str, cx: Cx<'_, '_>) {
        let near = self.config.access.admits_address(name);
        let id = self.clients.add(ClientTransport::Stream(stream), RequestParser::default(), near, cx.now());
        let from = name.parse().map_or(Ipv4Addr::UNSPECIFIED.into(), |from: SocketAddr| from.ip());
        if let Some(idle) = self.clients.connect(id, from, cx.now()) {
            self.cut(idle, "the connection was idle, and another client needs its place", cx);
        }
        if let Some(client) = self.clients.get(id) {
            client.grant(LINE_CREDIT, cx);
        }
    }

    /// Serves a client inside the process, which sends `bytes` and nothing more.
    pub(super) fn called(&mut self, caller: Caller, reader: RequestParser, bytes: Bytes, cx: Cx<'_, '_>) {
        let id = self.clients.add(ClientTransport::Caller(caller), reader, true, cx.now());
        if let Some(client) = self.clients.get(id) {
            client.pending_bytes = bytes.len() as u64;
            client.pending.push_back(bytes);
            client.ended = true;
        }
        self.process_input(id, cx);
        self.advance(cx);
    }

    pub(super) fn client_said(&mut self, stream: StreamId, bytes: Bytes, cx: Cx<'_, '_>) {
        let Some((id, client)) = self.clients.moved(stream, cx.now()) else { return };
        client.granted = client.granted.saturating_sub(bytes.len() as u64);
        client.pending_bytes += bytes.len() as u64;
        client.pending.push_back(bytes);
        self.process_input(id, cx);
    }

    pub(super) fn client_takes(&mut self, stream: StreamId, bytes: u64, cx: Cx<'_, '_>) {
        let Some((id, client)) = self.clients.moved(stream, cx.now()) else { return };
        client.writable += bytes;
        client.write(cx);
        if client.at == ConnectionState::Line {
            self.clients.ready.push_back(id);
        }
        self.read_on(id, cx);
        self.list_on(id, cx);
        self.end_if_said(id, cx);
    }

    pub(super) fn client_finished(&mut self, stream: StreamId, cx: Cx<'_, '_>) {
        let Some(id) = self.clients.streams.get(&stream).copied() else { return };
        let Some(client) = self.clients.get(id) else { return };
        client.ended = true;
        if client.at == ConnectionState::Said {
            self.clients.remove(id);
            return;
        }
        self.process_input(id, cx);
    }

    pub(super) fn client_gone(&mut self, stream: StreamId, cx: Cx<'_, '_>) {
        let Some(id) = self.clients.streams.get(&stream).copied() else { return };
        self.clients.remove(id);
        self.forget(id, cx);
    }

    /// Cancels all work for the client.
    fn forget(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        self.asking.drop_client(id);
        self.verbs.remove(&id);
        self.chores.remove(&id);
        self.invited.remove(id);
        self.give_up_push(id, cx);
        self.readings.remove(&id);
        self.queue.retain(|waiting| *waiting != id);
        self.early.retain(|(waiting, _)| *waiting != id);
        self.admit(cx);
    }

    /// Processes as much of the client's buffered input as possible.
    pub(super) fn process_input(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        loop {
            let Some(client) = self.clients.get(id) else { return };
            match client.at {
                // Read the next request only after the client has accepted the earlier replies.
                ConnectionState::Line if !client.out.is_empty() => return,
                ConnectionState::Line => match client.hear() {
                    Some(ParsedInput::Request(request)) => self.requested(id, request, cx),
                    Some(ParsedInput::Refused(InvalidRequest { text, then })) => {
                        self.write_to_client(id, error(&text), cx);
                        if then == AfterError::Close {
                            return self.close(id, cx);
                        }
                    }
                    Some(ParsedInput::Body(_) | ParsedInput::BodyEnds) => {} // the body of a rejected request
                    None if client.ended => return self.close(id, cx),
                    None => return client.grant_up_to(LINE_CREDIT, cx),
                },
                ConnectionState::Body => match client.hear() {
                    Some(ParsedInput::Body(bytes)) => self.push_bytes(id, bytes, cx),
                    Some(_) => self.push_ends(id, cx),
                    None if client.ended => return self.push_breaks_off(id, cx),
                    None => return self.push_grants(id, cx),
                },
                ConnectionState::Busy | ConnectionState::Closing | ConnectionState::Said => return,
            }
        }
    }

    fn requested(&mut self, id: ClientId, request: RingRequest, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.get(id) else { return };
        let (request, level) = match request {
            RingRequest::Stale(request) => (*request, Consistency::Stale),
            request => (request, Consistency::Linearizable),
        };
        client.level = level;
        if let RingRequest::Auth(token) = &request {
            if !self.config.access.admits_token(token) {
                self.write_to_client(id, error_with_code(ErrorCode::Auth, "the token is wrong"), cx);
                return self.close(id, cx);
            }
            client.admitted = true;
            return self.write_to_client(id, "OK\n", cx);
        }
        if !client.admitted {
            client.reader.skip_body();
            self.write_to_client(id, error_with_code(ErrorCode::Auth, "send AUTH <token> first"), cx);
            return self.close(id, cx);
        }
        client.at = ConnectionState::Busy;
        match self.clients.request_begins(id, cx.now()) {
            Ok(None) => {}
            Ok(Some(stalled)) => self.cut(stalled, "the request stalled, and another one needs its place", cx),
            Err(NoRoom) => {
                let text = "too many other requests are being answered: nothing was done, try again";
                return self.answer(id, error_with_code(ErrorCode::Busy, text), cx);
            }
        }
        if !matches!(request, RingRequest::Ping | RingRequest::Status) && !self.sees_enough_members(cx) {
            return self.early.push((id, request));
        }
        self.admitted(id, request, cx);
    }

    /// Returns whether this node is in the ring and sees all members, or most of them after `SOON`. Always true after
    /// `EARLY`. Requests wait for this, so that new files are placed on their final nodes.
    fn sees_enough_members(&mut self, cx: Cx<'_, '_>) -> bool {
        let age = cx.now().since(self.started);
        if age >= EARLY || self.is_retired(cx.me().node) {
            return true;
        }
        let (me, now, ring) = (cx.me().node, cx.now(), self.topology.ring());
        let there = ring.iter().filter(|node| self.health.takes(**node, me, now, cx.members())).count();
        let most = there > ring.len() / 2 && there >= ring.len().min(usize::from(self.config.copies));
        let all = self.topology.len() >= self.voters && there == ring.len();
        ring.contains(&me) && if age < SOON { all } else { most }
    }

    /// Starts the requests that waited until this node sees enough members.
    pub(super) fn early_tick(&mut self, cx: Cx<'_, '_>) {
        if self.early.is_empty() || !self.sees_enough_members(cx) {
            return;
        }
        for (id, request) in std::mem::take(&mut self.early) {
            self.admitted(id, request, cx);
        }
    }

    fn admitted(&mut self, id: ClientId, request: RingRequest, cx: Cx<'_, '_>) {
        match request {
            _ if self.is_retired(cx.me().node) => self.answer(id, removed(), cx),
            RingRequest::Push { size, name } => self.push(id, name, size, None, cx),
            RingRequest::PushIf { expected, size, name } => self.push(id, name, size, Some(expected), cx),
            RingRequest::Pull(name) => self.pull(id, name, RingView::Whole, cx),
            RingRequest::Get { offset, length, name } => self.pull(id, name, RingView::Range(offset, length), cx),
            RingRequest::GetChunk(chunk) | RingRequest::GetBackupChunk(chunk) => {
                self.pull(id, chunk.name.clone(), RingView::Chunk(chunk), cx);
            }
            RingRequest::GetChunkForBackup(chunk) => {
                self.pull(id, chunk.name.clone(), RingView::CountedChunk(chunk), cx);
            }
            other => self.verb(id, other, cx),
        }
    }

    /// Returns the consistency of map reads for the client's current request.
    pub(super) fn level(&mut self, id: ClientId) -> Consistency {
        self.clients.get(id).map_or(Consistency::Linearizable, |client| client.level)
    }

    /// Returns the error for a client's read request that the map did not answer.
    pub(super) fn unread(&mut self, id: ClientId) -> RequestError {
        match self.level(id) {
            Consistency::Stale => error_with_code(
                ErrorCode::Unavailable,
                "this node is still reading its log: nothing was read, try again",
            ),
            _ => unconfirmed(),
        }
    }

    /// Sends a reply, or a piece of one.
    pub(super) fn write_to_client(&mut self, id: ClientId, reply: impl Into<RingReply>, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.get(id) else { return };
        match &mut client.wire {
            ClientTransport::Caller(caller) => caller.add(reply.into()),
            ClientTransport::Stream(_) => {
                client.out.push_back(reply.into().into_text());
                client.write(cx);
            }
        }
    }

    /// Sends the last piece of a reply, and reads the next request.
    pub(super) fn answer(&mut self, id: ClientId, reply: impl Into<RingReply>, cx: Cx<'_, '_>) {
        self.write_to_client(id, reply, cx);
        self.answered(id, cx);
    }

    /// The reply is complete: reads the next request.
    pub(super) fn answered(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        if let Some(client) = self.clients.get(id) {
            // Skip the rest of the body of a rejected push.
            client.reader.skip_body();
            client.at = ConnectionState::Line;
            self.clients.ready.push_back(id);
        }
        self.clients.request_ends(id, cx.now());
    }

    /// Processes further input of the next ready client. Returns `false` if no client is ready.
    pub(super) fn serve_ready(&mut self, cx: Cx<'_, '_>) -> bool {
        let Some(id) = self.clients.ready.pop_front() else { return false };
        self.process_input(id, cx);
        true
    }

    /// Closes the connection after all output is written.
    pub(super) fn close(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        if let Some(client) = self.clients.get(id) {
            client.at = ConnectionState::Closing;
        }
        self.end_if_said(id, cx);
    }

    fn end_if_said(&mut self, id: ClientId, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.get(id) else { return };
        if client.at != ConnectionState::Closing || !client.out.is_empty() {
            return;
        }
        client.at = ConnectionState::Said;
        match &mut client.wire {
            ClientTransport::Stream(stream) => {
                cx.stream(*stream, StreamOp::Finish);
                if !client.ended {
                    // Further input is ignored, but credit is needed to receive the end of the stream.
                    return client.grant(LINE_CREDIT, cx);
                }
            }
            ClientTransport::Caller(_) => {}
        }
        if let Some(ClientTransport::Caller(caller)) = self.clients.remove(id).map(|client| client.wire) {
            caller.finish(cx);
        }
    }

    /// Resets the connection, so that the client can detect that the reply is incomplete.
    pub(super) fn cut(&mut self, id: ClientId, why: &str, cx: Cx<'_, '_>) {
        match self.clients.remove(id).map(|client| client.wire) {
            Some(ClientTransport::Stream(stream)) => cx.stream(stream, StreamOp::Reset(why.into())),
            Some(ClientTransport::Caller(caller)) => caller.cut(why, cx),
            None => {}
        }
        self.forget(id, cx);
    }

    pub(super) fn clients_tick(&mut self, cx: Cx<'_, '_>) {
        let now = cx.now();
        let silent = |client: &ClientConnection| {
            let idle = now.since(client.heard);
            match client.at {
                ConnectionState::Line if client.reader.is_between_lines() => idle > IDLE_AFTER,
                // While the client accepts output, any delay is caused by this node.
                ConnectionState::Busy => client.room() == 0 && idle > STALLED_AFTER,
                _ => idle > STALLED_AFTER,
            }
        };
        let over: Vec<ClientId> =
            self.clients.all.iter().filter(|(_, client)| silent(client)).map(|(id, _)| *id).collect();
        for id in over {
            self.cut(id, "the client was inactive for too long", cx);
        }
    }
}
