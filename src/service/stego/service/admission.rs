//! Access control for client requests and task acknowledgements.
//!
//! A local connection is admitted immediately. A remote connection must first send the server's token, in a `Hello`
//! of the binary protocol or an `Auth` of the JSON protocol. Until then it may send only short messages.
//!
//! At the connection limit, a new connection replaces an idle connection:
//! [`ConnectionLimit`](crate::base::connection_limit::ConnectionLimit) decides which.

use super::clients::TaskConnection;
use super::component::{Cx, StegoService};
use super::dispatch::ReplyRecipient;
use super::request::{TaskRejection, TaskReply, TaskRequest};
use super::task::TaskId;
use crate::base::connection_limit::NoRoom;
use crate::base::time::Time;
use crate::component::{StreamId, StreamOp};
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};

/// Maximum number of unacknowledged results remembered per JSON connection.
const RESULTS_MAX: usize = 64;

/// Results that were sent on one connection of the JSON protocol.
///
/// This protocol has no keys. Only the connection that has received a result can acknowledge the task.
#[derive(Default)]
pub(super) struct Results {
    submitted: Option<TaskId>,
    received: VecDeque<TaskId>,
}

impl Results {
    /// The connection has sent a task.
    pub(super) fn submitted(&mut self, task: TaskId) {
        self.submitted = Some(task);
    }

    /// The request of the connection is answered.
    pub(super) fn answered(&mut self, answer: &TaskReply) {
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

impl StegoService {
    /// A client has connected from `address`, which is `ip:port`.
    pub(super) fn client_connected(&mut self, id: StreamId, address: &str, cx: Cx<'_, '_>) {
        let admitted = self.config.access.admits_address(address);
        let from = address.parse().map_or(Ipv4Addr::UNSPECIFIED.into(), |from: SocketAddr| from.ip());
        let (connection, idle) = self.clients.limit.connected(from, id, cx.now());
        if let Some(idle) = idle {
            self.reset_client(idle, "the connection was idle, and another client needs its place", cx);
        }
        self.clients.open.insert(id, TaskConnection::new(admitted, connection));
        self.read_on(id, cx);
    }

    /// Counts a client as busy, because a part of a request has arrived. Returns whether there is room for the
    /// request; if not, the client is disconnected.
    pub(super) fn client_is_busy(&mut self, id: StreamId, cx: Cx<'_, '_>) -> bool {
        let Some(client) = self.clients.open.get(&id) else { return false };
        match self.clients.limit.request_begins(client.connection, cx.now()) {
            Ok(None) => true,
            Ok(Some(stalled)) => {
                self.reset_client(stalled, "the request made no progress, and another client needs its place", cx);
                true
            }
            Err(NoRoom) => {
                self.reset_client(id, "too many clients send requests: try again later", cx);
                false
            }
        }
    }

    /// Disconnects a client at once.
    pub(super) fn reset_client(&mut self, id: StreamId, why: &str, cx: Cx<'_, '_>) {
        self.stats.cut += 1;
        cx.stream(id, StreamOp::Reset(why.into()));
        self.forget_client(id, cx);
    }

    /// Handles a request of a client, if the client is admitted.
    pub(super) fn client_asks(&mut self, id: StreamId, request: TaskRequest, deadline: Time, cx: Cx<'_, '_>) {
        let Some(client) = self.clients.open.get_mut(&id) else { return };
        if let (false, TaskRequest::Hello { token: Some(token) }) = (client.admitted, &request) {
            client.admitted = self.config.access.admits_token(token);
        }
        if !client.admitted {
            return self.reject_stranger(id, cx);
        }
        self.ask(request, deadline, ReplyRecipient::Client(id), cx);
    }

    /// Closes the connection of a client that has not sent the token.
    pub(super) fn reject_stranger(&mut self, id: StreamId, cx: Cx<'_, '_>) {
        self.stats.unauthorized += 1;
        self.cut_with(id, TaskRejection::NoToken, cx);
    }

    /// Handles an acknowledgement of the JSON protocol, which has no reply.
    pub(super) fn acknowledged_in_json(&mut self, id: StreamId, task: TaskId, cx: Cx<'_, '_>) {
        let owns = self.clients.open.get_mut(&id).is_some_and(|client| client.results.acknowledge(&task));
        if owns {
            return self.acknowledge(task, None, ReplyRecipient::Nobody, cx);
        }
        self.stats.forged += 1;
        log::info!(target: "nodewright::steganography", "ignored the acknowledgement of {task}: this connection has not received its result");
    }
}
