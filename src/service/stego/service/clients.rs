//! Reads requests from client connections. Each connection handles one request at a time.
//!
//! The first 64 KiB of a frame are always read. The rest of a longer frame is read once its declared length fits
//! into a budget shared by all connections. If a frame is incomplete at its timeout, the connection is closed,
//! even if bytes are still arriving. Only a client that has sent 250 kB for each second gets the time once more.

use super::admission::Results;
use super::binary;
use super::component::{Cx, Signal, StegoService, Timer};
use super::dispatch::ReplyRecipient;
use super::frame::{FrameBuffer, HEAD_BYTES};
use super::jobs::StegoJob;
use super::json::{self, JsonNames};
use super::request::{TaskRejection, TaskRequest};
use crate::base::connection_limit::{ConnectionId, ConnectionLimit};
use crate::base::time::Time;
use crate::component::{StreamId, StreamInput, StreamOp};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Bytes that a connection reads ahead without reserving from the shared budget.
const AHEAD_BYTES: usize = 64 << 10;
/// A request without progress for this time may be aborted, if another client needs its place.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// The JSON protocol has no deadlines: its requests are valid whenever they arrive.
const NO_DEADLINE: Time = Time(u64::MAX);

/// A frame that arrives faster than this may outlast its timeout: a quarter of the rate of the thinnest link.
const BYTES_PER_MS_MIN: u128 = 250;

/// The client protocol of a request.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Dialect {
    Binary,
    Json(JsonNames),
}

pub(super) struct TaskConnection {
    pub(super) connection: ConnectionId,
    /// The client is on this machine or has sent the token.
    pub(super) admitted: bool,
    pub(super) results: Results,
    pub(super) frames: FrameBuffer,
    /// Bytes of read credit that are granted but not yet received.
    granted: usize,
    /// Bytes of the frame that had arrived when its timer was set.
    timed_from: usize,
    /// Declared length of the current frame, if it is reserved in the shared budget; otherwise 0.
    pub(super) declared: usize,
    /// A request that is not answered yet.
    pub(super) busy: Option<Dialect>,
    /// A worker is decoding the request.
    being_read: bool,
    pub(super) out: VecDeque<Bytes>,
    pub(super) writable: u64,
    /// The client has closed its sending side.
    pub(super) finished: bool,
    /// The connection is closing; further input is ignored.
    pub(super) closing: bool,
    /// `take_frames` is running further up the call stack.
    reading: bool,
    pub(super) timed: ConnectionTimer,
}

#[derive(Copy, Clone, PartialEq, Eq, Default)]
pub(super) enum ConnectionTimer {
    #[default]
    No,
    /// Waiting for the next message.
    Idle,
    /// Waiting for the rest of a message.
    Frame,
    /// Waiting for the client to read its reply.
    Answer,
}

impl TaskConnection {
    /// A new connection.
    pub(super) fn new(admitted: bool, connection: ConnectionId) -> Self {
        TaskConnection {
            connection,
            admitted,
            results: Results::default(),
            frames: FrameBuffer::default(),
            granted: 0,
            timed_from: 0,
            declared: 0,
            busy: None,
            being_read: false,
            out: VecDeque::new(),
            writable: 0,
            finished: false,
            closing: false,
            reading: false,
            timed: ConnectionTimer::No,
        }
    }
}

/// All connections of clients.
pub(super) struct TaskConnections {
    /// Decides which connections are kept.
    pub(super) limit: ConnectionLimit<StreamId>,
    pub(super) open: BTreeMap<StreamId, TaskConnection>,
    /// Sum of the reserved frame lengths, in bytes.
    declared: usize,
    /// Connections whose frame waits for room in the budget.
    waiting: VecDeque<StreamId>,
}

impl TaskConnections {
    /// Creates an empty table for at most `most` connections.
    pub(super) fn new(most: usize) -> Self {
        let limit = ConnectionLimit::new(most, STALLED_AFTER);
        TaskConnections { limit, open: BTreeMap::new(), declared: 0, waiting: VecDeque::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// The request id, if this client's task is to be answered in JSON.
    pub(super) fn task_in_json(&self, waiter: &ReplyRecipient) -> Option<u64> {
        let ReplyRecipient::Client(id) = waiter else { return None };
        match self.open.get(id)?.busy {
            Some(Dialect::Json(JsonNames::Task(request))) => Some(request),
            _ => None,
        }
    }
}

impl StegoService {
    pub(super) fn client_input(&mut self, id: StreamId, input: StreamInput, cx: Cx<'_, '_>) {
        match input {
            StreamInput::Opened { name, .. } => self.client_connected(id, &name, cx),
            StreamInput::Chunk(bytes) => {
                let Some(client) = self.clients.open.get_mut(&id) else { return };
                client.granted = client.granted.saturating_sub(bytes.len());
                if !client.closing {
                    client.frames.push(bytes);
                    if self.client_is_busy(id, cx) {
                        self.read_on(id, cx);
                    }
                }
            }
            StreamInput::Writable(bytes) => {
                let Some(client) = self.clients.open.get_mut(&id) else { return };
                client.writable = client.writable.saturating_add(bytes);
                self.clients.limit.progress(client.connection, cx.now());
                self.write_on(id, cx);
            }
            StreamInput::Finished => {
                let Some(client) = self.clients.open.get_mut(&id) else { return };
                client.finished = true;
                self.read_on(id, cx);
            }
            StreamInput::Reset(_) => self.forget_client(id, cx),
        }
    }

    /// Disconnects a client whose timer has expired.
    pub(super) fn client_silent(&mut self, id: StreamId, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.open.get_mut(&id) else { return };
        if client.timed == ConnectionTimer::Frame {
            let (held, timeout) = (client.frames.held(), self.config.frame_timeout);
            let arrived = held.saturating_sub(std::mem::replace(&mut client.timed_from, held));
            if arrived as u128 > BYTES_PER_MS_MIN * timeout.as_millis() {
                return cx.set_timer(Timer::Client(id), timeout);
            }
            self.stats.cut += 1;
            log::info!(
                target: "nodewright::steganography",
                "disconnecting a slow client: only {} bytes of a frame arrived within {:?}",
                client.frames.held(),
                self.config.frame_timeout
            );
        }
        cx.stream(id, StreamOp::Reset("the client timed out".into()));
        self.forget_client(id, cx);
    }

    pub(super) fn forget_client(&mut self, id: StreamId, cx: Cx<'_, '_>) {
        cx.cancel_timer(&Timer::Client(id));
        if let Some(client) = self.clients.open.remove(&id) {
            self.clients.limit.closed(client.connection);
            self.workers.forget(ReplyRecipient::Client(id));
            self.clients.waiting.retain(|waiting| *waiting != id);
            self.give_back(client.declared, cx);
        }
    }

    /// Returns the memory of one frame, so that the next client in the queue can send its frame.
    pub(super) fn give_back(&mut self, declared: usize, cx: Cx<'_, '_>) {
        self.clients.declared -= declared;
        if declared > 0
            && let Some(next) = self.clients.waiting.pop_front()
        {
            self.read_on(next, cx);
        }
    }

    /// Handles complete frames, and grants credit for more bytes. An immediate reply calls this function again; the
    /// `reading` flag keeps the stack from growing with each frame.
    pub(super) fn read_on(&mut self, id: StreamId, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.open.get_mut(&id) else { return };
        if !std::mem::replace(&mut client.reading, true) {
            self.take_frames(id, cx);
            if let Some(client) = self.clients.open.get_mut(&id) {
                client.reading = false;
            }
        }
    }

    fn take_frames(&mut self, id: StreamId, cx: Cx<'_, '_>) {
        while let Some(client) = self.clients.open.get_mut(&id) {
            if client.busy.is_some() || client.being_read || !client.out.is_empty() || client.closing {
                return;
            }
            match client.frames.next(self.config.frame_bytes_max) {
                Ok(Some(body)) => self.frame(id, body, cx),
                Ok(None) if client.finished => {
                    if client.frames.is_amid() {
                        self.stats.cut += 1;
                    }
                    return self.close(id, cx);
                }
                Ok(None) => return self.want_more(id, cx),
                Err(why) => return self.cut_with(id, TaskRejection::Bad(why.to_string()), cx),
            }
        }
    }

    fn want_more(&mut self, id: StreamId, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.open.get_mut(&id) else { return };
        let wanted = if client.frames.is_amid() { ConnectionTimer::Frame } else { ConnectionTimer::Idle };
        if wanted == ConnectionTimer::Idle {
            self.clients.limit.request_ends(client.connection, cx.now());
        }
        if client.timed != wanted {
            (client.timed, client.timed_from) = (wanted, client.frames.held());
            let soon = wanted == ConnectionTimer::Frame || !client.admitted;
            let timeout = if soon { self.config.frame_timeout } else { self.config.idle_timeout };
            cx.set_timer(Timer::Client(id), timeout);
        }
        let declared = client.frames.declared(self.config.frame_bytes_max).ok().flatten().unwrap_or(0);
        let mut most = AHEAD_BYTES;
        if declared + HEAD_BYTES > AHEAD_BYTES {
            if !client.admitted {
                return self.reject_stranger(id, cx);
            }
            if client.declared == 0 {
                if self.clients.declared + declared > self.config.declared_bytes_max {
                    if !self.clients.waiting.contains(&id) {
                        self.clients.waiting.push_back(id);
                    }
                    // The server causes this wait, so the client's timeout starts when there is room.
                    client.timed = ConnectionTimer::No;
                    return cx.cancel_timer(&Timer::Client(id));
                }
                client.declared = declared;
                self.clients.declared += declared;
            }
            most = declared + HEAD_BYTES;
        }
        let more = most.saturating_sub(client.frames.held() + client.granted);
        if more > 0 && (client.granted == 0 || more >= AHEAD_BYTES / 2 || most > AHEAD_BYTES) {
            client.granted += more;
            cx.stream(id, StreamOp::Grant(more as u64));
        }
    }

    fn frame(&mut self, id: StreamId, body: Bytes, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.open.get_mut(&id) else { return };
        client.timed = ConnectionTimer::No;
        cx.cancel_timer(&Timer::Client(id));
        if !json::is_json(&body) {
            client.busy = Some(Dialect::Binary);
            return match binary::decode(&body) {
                Ok((request, deadline)) => self.client_asks(id, request, deadline, cx),
                Err(why) => self.cut_with(id, why, cx),
            };
        }
        if body.len() <= json::LONG_BYTES {
            return self.client_asks_json(id, json::decode(&body), cx);
        }
        client.being_read = true;
        let job = StegoJob::Read(body, self.config.memory.clone());
        let token = cx.job(move || super::jobs::run(job), Signal::Done);
        self.workers.reads(token, id);
    }

    /// Handles a decoded request of the JSON protocol.
    pub(super) fn client_asks_json(
        &mut self,
        id: StreamId,
        read: Result<(TaskRequest, JsonNames), TaskRejection>,
        cx: Cx<'_, '_>,
    ) {
        let Some(client) = self.clients.open.get_mut(&id) else { return };
        client.being_read = false;
        match read {
            Ok((TaskRequest::Ack { task, .. }, JsonNames::Nothing)) if client.admitted => {
                let declared = std::mem::take(&mut client.declared);
                self.give_back(declared, cx);
                self.acknowledged_in_json(id, task, cx);
                self.read_on(id, cx);
            }
            Ok((request, words)) => {
                client.busy = Some(Dialect::Json(words));
                if let TaskRequest::Submit { task, .. } = &request {
                    client.results.submitted(task.clone());
                }
                self.client_asks(id, request, NO_DEADLINE, cx);
            }
            Err(why) => {
                client.busy = Some(Dialect::Json(JsonNames::Nothing));
                self.cut_with(id, why, cx);
            }
        }
    }
}
