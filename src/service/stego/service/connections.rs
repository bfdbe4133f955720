//! The connections of clients: who may send requests, how frames are read, and how replies are written.
//!
//! **Access.** A connection is admitted at once if [`ClientAccess`](crate::protocol::client_access::ClientAccess)
//! accepts its address. Otherwise it must first send the server's token, in a `Hello` of the binary protocol or an
//! `Auth` of the JSON protocol. Until then it may send only short messages.
//!
//! **Limits.** A connection has one open request at a time. The first 64 KiB of a frame are always read. The rest of a
//! longer frame is read once its declared length fits into a budget that all connections share. A frame that is
//! incomplete at its timeout closes the connection, unless at least 250 kB have arrived for each second. At the limit
//! of connections, [`ConnectionLimit`] chooses an idle one to make way for the new one.
//!
//! This module handles no request. It returns each one as [`Incoming`], and a [`Next`] step where the component must
//! act.

use super::binary;
use super::config::Config;
use super::frame::{FrameBuffer, HEAD_BYTES, head};
use super::json::{self, JsonReply};
use super::request::{ReplyRecipient, StegoStats, TaskRejection, TaskReply, TaskRequest};
use super::task::TaskId;
use crate::base::connection_limit::{ConnectionId, ConnectionLimit, NoRoom};
use crate::base::time::Time;
use crate::component::{Context, NetComponent, StreamId, StreamInput, StreamOp};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Bytes that a connection reads ahead without reserving from the shared budget.
const AHEAD_BYTES: usize = 64 << 10;
/// A request without progress for this time may be aborted, if another client needs its place.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// How long a client has to read the last reply and close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The JSON protocol has no deadlines: its requests are valid whenever they arrive.
const NO_DEADLINE: Time = Time(u64::MAX);
/// A frame that arrives faster than this gets more time: 2 Mbit/s, a quarter of the slowest supported link.
const BYTES_PER_MS_MIN: u128 = 250;
/// Maximum number of unacknowledged results remembered per JSON connection.
const RESULTS_MAX: usize = 64;

/// The timer of one connection. The component passes it to [`Connections::timed_out`].
#[derive(Copy, Clone, PartialEq)]
pub struct ClientTimeout(StreamId);

/// A component that can run the timers of connections.
pub(super) trait Host: NetComponent<Signal: From<ClientTimeout>> {}

impl<C: NetComponent<Signal: From<ClientTimeout>>> Host for C {}

/// What the component must do after a call.
#[must_use]
pub(super) enum Next {
    Nothing,
    /// Take the requests of this connection, with [`Connections::next_request`].
    Read(StreamId),
    /// Call [`Connections::remove`], and drop the tasks that only this client waits for.
    Remove(StreamId),
}

/// What a connection has sent.
pub(super) enum Incoming {
    /// A request of an admitted client, with its deadline. It needs a [reply](Connections::queue_reply).
    Request(TaskRequest, Time),
    /// An acknowledgement of the JSON protocol, which gets no reply. `task` is `None` if this connection has not
    /// received that task's result. The component must take the step `released` before it handles the acknowledgement.
    JsonAck { task: Option<TaskId>, released: Next },
    /// A JSON body that is too long to decode on this thread. The result goes to [`Connections::decoded_json`].
    LongJson(Bytes),
    /// The connection has no request now.
    None(Next),
}

/// All connections of clients.
pub(super) struct Connections {
    config: Config,
    limit: ConnectionLimit<StreamId>,
    open: BTreeMap<StreamId, Connection>,
    /// Sum of the reserved frame lengths, in bytes.
    reserved: usize,
    /// Connections whose frame waits for room in the budget.
    waiting: VecDeque<StreamId>,
    /// Counters for [`StegoStats`].
    cut: u64,
    unauthorized: u64,
    forged: u64,
}

struct Connection {
    limit_id: ConnectionId,
    is_admitted: bool,
    results: JsonResults,
    frames: FrameBuffer,
    /// Bytes of read credit that are granted but not yet received.
    granted: usize,
    /// Declared length of the current frame, if it is reserved in the shared budget; otherwise 0.
    reserved: usize,
    /// The protocol of the request that is not answered yet.
    open_request: Option<Protocol>,
    /// A worker is decoding the request.
    is_decoding: bool,
    /// See [`Connections::begin_reading`].
    is_reading: bool,
    out: VecDeque<Bytes>,
    /// Bytes that the stream accepts now.
    writable: u64,
    /// The client has closed its sending side.
    is_finished: bool,
    /// The server is closing the connection, and ignores further input.
    is_closing: bool,
    timer: Awaited,
    /// Bytes of the frame that had arrived when its timer was set.
    timed_from: usize,
}

/// The client protocol of a request.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Protocol {
    Binary,
    Json(JsonReply),
}

/// What the timer of a connection waits for.
#[derive(Copy, Clone, PartialEq, Eq)]
enum Awaited {
    Nothing,
    NextFrame,
    RestOfFrame,
    /// The client must read its reply.
    Reading,
}

/// The results that were sent on one connection of the JSON protocol.
///
/// This protocol has no keys, so only the connection that has received a result may acknowledge the task.
#[derive(Default)]
struct JsonResults {
    /// The task of the open request.
    submitted: Option<TaskId>,
    received: VecDeque<TaskId>,
}

impl Connections {
    pub(super) fn new(config: Config) -> Self {
        Connections {
            limit: ConnectionLimit::new(config.clients_max, STALLED_AFTER),
            config,
            open: BTreeMap::new(),
            reserved: 0,
            waiting: VecDeque::new(),
            cut: 0,
            unauthorized: 0,
            forged: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// Returns `stats` with the numbers of the connections added.
    pub(super) fn add_stats(&self, stats: StegoStats) -> StegoStats {
        let (clients, forged) = (self.len() as u64, stats.forged + self.forged);
        StegoStats { clients, forged, cut: self.cut, unauthorized: self.unauthorized, ..stats }
    }

    /// Returns the request id if `waiter` is a client whose task must be answered in JSON.
    pub(super) fn json_task_of(&self, waiter: &ReplyRecipient) -> Option<u64> {
        let ReplyRecipient::Client(id) = waiter else { return None };
        match self.open.get(id)?.open_request {
            Some(Protocol::Json(JsonReply::Task(request))) => Some(request),
            _ => None,
        }
    }

    /// Handles an input of a stream. The first step may concern another connection, which must make way for this one.
    pub(super) fn input(&mut self, id: StreamId, input: StreamInput, cx: &mut Context<'_, impl Host>) -> [Next; 2] {
        match (input, self.open.get_mut(&id)) {
            (StreamInput::Opened { name, .. }, _) => [self.connected(id, &name, cx), Next::Read(id)],
            (StreamInput::Reset(_), _) => [Next::Remove(id), Next::Nothing],
            (_, None) => [Next::Nothing, Next::Nothing],
            (StreamInput::Chunk(bytes), Some(client)) => {
                client.granted = client.granted.saturating_sub(bytes.len());
                if client.is_closing {
                    return [Next::Nothing, Next::Nothing];
                }
                client.frames.push(bytes);
                match self.limit.request_begins(client.limit_id, cx.now()) {
                    Ok(None) => [Next::Nothing, Next::Read(id)],
                    Ok(Some(stalled)) => {
                        let why = "the request made no progress, and another client needs its place";
                        [self.reset(stalled, why, cx), Next::Read(id)]
                    }
                    Err(NoRoom) => {
                        [self.reset(id, "too many clients send requests: try again later", cx), Next::Nothing]
                    }
                }
            }
            (StreamInput::Writable(bytes), Some(client)) => {
                client.writable = client.writable.saturating_add(bytes);
                self.limit.progress(client.limit_id, cx.now());
                [self.write(id, cx), Next::Nothing]
            }
            (StreamInput::Finished, Some(client)) => {
                client.is_finished = true;
                [Next::Read(id), Next::Nothing]
            }
        }
    }

    /// Disconnects a client whose timer has expired, unless its frame is arriving fast enough.
    pub(super) fn timed_out(&mut self, ClientTimeout(id): ClientTimeout, cx: &mut Context<'_, impl Host>) -> Next {
        let Some(client) = self.open.get_mut(&id) else { return Next::Nothing };
        if client.timer == Awaited::RestOfFrame {
            let (held, timeout) = (client.frames.held(), self.config.frame_timeout);
            let arrived = held.saturating_sub(std::mem::replace(&mut client.timed_from, held));
            if arrived as u128 > BYTES_PER_MS_MIN * timeout.as_millis() {
                cx.set_timer(ClientTimeout(id), timeout);
                return Next::Nothing;
            }
            self.cut += 1;
            log::info!(
                target: "nodewright::steganography",
                "disconnecting a slow client: only {held} bytes of a frame arrived within {timeout:?}"
            );
        }
        cx.stream(id, StreamOp::Reset("the client timed out".into()));
        Next::Remove(id)
    }

    /// Forgets a connection. Returns `None` if it was unknown.
    pub(super) fn remove(&mut self, id: StreamId, cx: &mut Context<'_, impl Host>) -> Option<Next> {
        cx.cancel_timer(&ClientTimeout(id));
        let client = self.open.remove(&id)?;
        self.limit.closed(client.limit_id);
        self.waiting.retain(|waiting| *waiting != id);
        Some(self.release(client.reserved))
    }

    /// Returns whether the caller may loop over [`Connections::next_request`], until [`Connections::end_reading`].
    ///
    /// A request that is answered at once leads to another [`Next::Read`] inside that loop. Without this guard, the
    /// stack would grow with each frame that a client has sent ahead.
    pub(super) fn begin_reading(&mut self, id: StreamId) -> bool {
        self.open.get_mut(&id).is_some_and(|client| !std::mem::replace(&mut client.is_reading, true))
    }

    pub(super) fn end_reading(&mut self, id: StreamId) {
        if let Some(client) = self.open.get_mut(&id) {
            client.is_reading = false;
        }
    }

    /// Decodes the next complete frame. If there is none, grants the client credit for more bytes.
    pub(super) fn next_request(&mut self, id: StreamId, cx: &mut Context<'_, impl Host>) -> Incoming {
        let Some(client) = self.open.get_mut(&id) else { return Incoming::None(Next::Nothing) };
        if client.open_request.is_some() || client.is_decoding || !client.out.is_empty() || client.is_closing {
            return Incoming::None(Next::Nothing);
        }
        let body = match client.frames.next(self.config.frame_bytes_max) {
            Ok(Some(body)) => body,
            Ok(None) if client.is_finished => {
                self.cut += u64::from(client.frames.has_partial_frame());
                return Incoming::None(self.close(id, cx));
            }
            Ok(None) => return Incoming::None(self.await_bytes(id, cx)),
            Err(why) => return Incoming::None(self.reject(id, TaskRejection::Bad(why.to_string()), cx)),
        };
        client.timer = Awaited::Nothing;
        cx.cancel_timer(&ClientTimeout(id));
        if !json::is_json(&body) {
            client.open_request = Some(Protocol::Binary);
            return match binary::decode(&body) {
                Ok((request, deadline)) => self.admit(id, request, deadline, cx),
                Err(why) => Incoming::None(self.reject(id, why, cx)),
            };
        }
        if body.len() <= json::LONG_BYTES {
            return self.decoded_json(id, json::decode(&body), cx);
        }
        client.is_decoding = true;
        Incoming::LongJson(body)
    }

    /// Takes a decoded request of the JSON protocol.
    pub(super) fn decoded_json(
        &mut self,
        id: StreamId,
        decoded: Result<(TaskRequest, JsonReply), TaskRejection>,
        cx: &mut Context<'_, impl Host>,
    ) -> Incoming {
        let Some(client) = self.open.get_mut(&id) else { return Incoming::None(Next::Nothing) };
        client.is_decoding = false;
        match decoded {
            Ok((TaskRequest::Ack { task, .. }, JsonReply::Nothing)) if client.is_admitted => {
                let is_own = client.results.acknowledge(&task);
                if !is_own {
                    self.forged += 1;
                    log::info!(target: "nodewright::steganography", "ignored the acknowledgement of {task}: this connection has not received its result");
                }
                let reserved = std::mem::take(&mut client.reserved);
                Incoming::JsonAck { task: is_own.then_some(task), released: self.release(reserved) }
            }
            Ok((request, expected)) => {
                client.open_request = Some(Protocol::Json(expected));
                if let TaskRequest::Submit { task, .. } = &request {
                    client.results.submitted = Some(task.clone());
                }
                self.admit(id, request, NO_DEADLINE, cx)
            }
            Err(why) => {
                client.open_request = Some(Protocol::Json(JsonReply::Nothing));
                Incoming::None(self.reject(id, why, cx))
            }
        }
    }

    /// Encodes the reply to the open request of a client, for [`Connections::write`]. `text` is the reply in JSON, if a
    /// worker has already encoded it. Returns `None` if the client has no open request.
    pub(super) fn queue_reply(&mut self, id: StreamId, answer: TaskReply, text: Option<Bytes>) -> Option<Next> {
        let client = self.open.get_mut(&id)?;
        let protocol = client.open_request.take()?;
        client.results.answered(&answer);
        match protocol {
            Protocol::Binary => {
                let (first, file) = binary::encode_answer(answer);
                let length = first.len() + file.as_ref().map_or(0, Bytes::len);
                client.out.push_back([&head(length)[..], &first].concat().into());
                client.out.extend(file);
            }
            Protocol::Json(expected) => match text.or_else(|| json::encode_answer(&answer, expected)) {
                Some(text) => client.out.extend([Bytes::copy_from_slice(&head(text.len())), text]),
                // The JSON protocol has no form for this reply. Its clients try another server after a disconnect.
                None => client.is_closing = true,
            },
        }
        let reserved = std::mem::take(&mut client.reserved);
        Some(self.release(reserved))
    }

    /// Writes as much as the connection accepts. When all is written, the connection reads on or closes.
    pub(super) fn write(&mut self, id: StreamId, cx: &mut Context<'_, impl Host>) -> Next {
        let Some(client) = self.open.get_mut(&id) else { return Next::Nothing };
        while client.writable > 0
            && let Some(front) = client.out.front_mut()
        {
            let part = front.len().min(usize::try_from(client.writable).unwrap_or(usize::MAX));
            let bytes = front.split_to(part);
            client.writable -= part as u64;
            if front.is_empty() {
                client.out.pop_front();
            }
            if !bytes.is_empty() {
                cx.stream(id, StreamOp::Write(bytes));
            }
        }
        if !client.out.is_empty() {
            // A client that reads nothing of its reply for this time is disconnected.
            client.timer = Awaited::Reading;
            cx.set_timer(ClientTimeout(id), self.config.frame_timeout);
            return Next::Nothing;
        }
        if client.is_closing {
            return self.close(id, cx);
        }
        if client.timer == Awaited::Reading {
            client.timer = Awaited::Nothing;
            cx.cancel_timer(&ClientTimeout(id));
        }
        Next::Read(id)
    }

    /// Adds the connection of a client at `address`, which is `ip:port`.
    fn connected(&mut self, id: StreamId, address: &str, cx: &mut Context<'_, impl Host>) -> Next {
        let from = address.parse().map_or(Ipv4Addr::UNSPECIFIED.into(), |from: SocketAddr| from.ip());
        let (limit_id, evicted) = self.limit.connected(from, id, cx.now());
        self.open.insert(id, Connection::new(self.config.access.admits_address(address), limit_id));
        let why = "the connection was idle, and another client needs its place";
        evicted.map_or(Next::Nothing, |idle| self.reset(idle, why, cx))
    }

    /// Passes a request on if the client is already admitted, or if the request is a `Hello` with the right token.
    /// Otherwise rejects the client.
    fn admit(
        &mut self,
        id: StreamId,
        request: TaskRequest,
        deadline: Time,
        cx: &mut Context<'_, impl Host>,
    ) -> Incoming {
        let Some(client) = self.open.get_mut(&id) else { return Incoming::None(Next::Nothing) };
        if let (false, TaskRequest::Hello { token: Some(token) }) = (client.is_admitted, &request) {
            client.is_admitted = self.config.access.admits_token(token);
        }
        if client.is_admitted {
            Incoming::Request(request, deadline)
        } else {
            Incoming::None(self.reject_unauthorized(id, cx))
        }
    }

    /// Sets the timer for the next bytes, and grants as much credit as the frame and the shared budget allow.
    fn await_bytes(&mut self, id: StreamId, cx: &mut Context<'_, impl Host>) -> Next {
        let Some(client) = self.open.get_mut(&id) else { return Next::Nothing };
        let awaited = if client.frames.has_partial_frame() { Awaited::RestOfFrame } else { Awaited::NextFrame };
        if awaited == Awaited::NextFrame {
            self.limit.request_ends(client.limit_id, cx.now());
        }
        if client.timer != awaited {
            (client.timer, client.timed_from) = (awaited, client.frames.held());
            let may_idle = awaited == Awaited::NextFrame && client.is_admitted;
            cx.set_timer(
                ClientTimeout(id),
                if may_idle { self.config.idle_timeout } else { self.config.frame_timeout },
            );
        }
        let declared = client.frames.declared(self.config.frame_bytes_max).ok().flatten().unwrap_or(0);
        let mut window = AHEAD_BYTES;
        if declared + HEAD_BYTES > AHEAD_BYTES {
            if !client.is_admitted {
                return self.reject_unauthorized(id, cx);
            }
            if client.reserved == 0 {
                if self.reserved + declared > self.config.declared_bytes_max {
                    if !self.waiting.contains(&id) {
                        self.waiting.push_back(id);
                    }
                    // The server causes this wait, so the client's timeout starts only when there is room.
                    client.timer = Awaited::Nothing;
                    cx.cancel_timer(&ClientTimeout(id));
                    return Next::Nothing;
                }
                client.reserved = declared;
                self.reserved += declared;
            }
            window = declared + HEAD_BYTES;
        }
        let more = window.saturating_sub(client.frames.held() + client.granted);
        if more > 0 && (client.granted == 0 || more >= AHEAD_BYTES / 2 || window > AHEAD_BYTES) {
            client.granted += more;
            cx.stream(id, StreamOp::Grant(more as u64));
        }
        Next::Nothing
    }

    /// Returns the reservation of one frame to the budget, so that the next waiting client can send its frame.
    fn release(&mut self, reserved: usize) -> Next {
        self.reserved -= reserved;
        self.waiting.pop_front_if(|_| reserved > 0).map_or(Next::Nothing, Next::Read)
    }

    fn reject_unauthorized(&mut self, id: StreamId, cx: &mut Context<'_, impl Host>) -> Next {
        self.unauthorized += 1;
        self.reject(id, TaskRejection::NoToken, cx)
    }

    /// Sends the reason for a rejection to a client, and closes the connection.
    fn reject(&mut self, id: StreamId, why: TaskRejection, cx: &mut Context<'_, impl Host>) -> Next {
        log::info!(target: "nodewright::steganography", "disconnecting a client: {why}");
        let Some(client) = self.open.get_mut(&id) else { return Next::Nothing };
        let text = match client.open_request.take() {
            Some(Protocol::Json(_)) => {
                serde_json::json!({ "Error": { "message": why.to_string() } }).to_string().into()
            }
            _ => Bytes::from(binary::encode_answer(TaskReply::Refused(why)).0),
        };
        self.cut += 1;
        client.is_closing = true;
        client.out.extend([Bytes::copy_from_slice(&head(text.len())), text]);
        self.write(id, cx)
    }

    /// Closes a connection. The client still receives what was written before.
    fn close(&mut self, id: StreamId, cx: &mut Context<'_, impl Host>) -> Next {
        let Some(client) = self.open.get_mut(&id) else { return Next::Nothing };
        cx.stream(id, StreamOp::Finish);
        if client.is_finished {
            return Next::Remove(id); // both sides are done
        }
        (client.is_closing, client.timer) = (true, Awaited::NextFrame);
        cx.set_timer(ClientTimeout(id), CLOSE_TIMEOUT);
        let reserved = std::mem::take(&mut client.reserved);
        self.release(reserved)
    }

    /// Disconnects a client at once.
    fn reset(&mut self, id: StreamId, why: &str, cx: &mut Context<'_, impl Host>) -> Next {
        self.cut += 1;
        cx.stream(id, StreamOp::Reset(why.into()));
        Next::Remove(id)
    }
}

impl Connection {
    fn new(is_admitted: bool, limit_id: ConnectionId) -> Self {
        Connection {
            limit_id,
            is_admitted,
            results: JsonResults::default(),
            frames: FrameBuffer::default(),
            granted: 0,
            reserved: 0,
            open_request: None,
            is_decoding: false,
            is_reading: false,
            out: VecDeque::new(),
            writable: 0,
            is_finished: false,
            is_closing: false,
            timer: Awaited::Nothing,
            timed_from: 0,
        }
    }
}

impl JsonResults {
    /// Notes the reply to the open request.
    fn answered(&mut self, answer: &TaskReply) {
        let Some(task) = self.submitted.take().filter(|_| matches!(answer, TaskReply::Image(_))) else { return };
        if self.received.len() == RESULTS_MAX {
            self.received.pop_front();
        }
        self.received.push_back(task);
    }

    /// Returns whether the connection has received the result of this task and not acknowledged it yet.
    fn acknowledge(&mut self, task: &TaskId) -> bool {
        let at = self.received.iter().position(|received| received == task);
        at.and_then(|at| self.received.remove(at)).is_some()
    }
}
