//! Keeps the write of a client that has given up from undoing that client's next one.
//!
//! curl gives up by closing its connection, and its system still sends the buffered bytes. netcat closes in the same way, but
//! waits for the answer. So the write goes on, but only if its file has not changed since the request began. The node checks
//! that when the gateway passes the close on. This module covers the time before the node has the request.

use super::problem::GatewayProblem;
use crate::http::server::shared_socket::SharedSocket;
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, ExpectedVersion};
use hyper::StatusCode;
use std::time::Duration;
use tokio::time::Instant;

/// A change within this time after the start of a request is a write of the same moment.
const SAME_MOMENT: Duration = Duration::from_secs(1);

/// The client of one write.
pub(super) struct WaitingClient {
    socket: SharedSocket,
    began: Instant,
    /// The file at the start of the request, if a node has told that at once.
    found: Option<ExpectedVersion>,
    has_own_condition: bool,
}

impl WaitingClient {
    pub(super) fn new(socket: &SharedSocket) -> Self {
        WaitingClient { socket: socket.clone(), began: Instant::now(), found: None, has_own_condition: false }
    }

    pub(super) fn socket(&self) -> &SharedSocket {
        &self.socket
    }

    /// Records what a node has said about the file.
    pub(super) fn found(&mut self, file: ExpectedVersion) {
        self.found = (self.began.elapsed() <= SAME_MOMENT).then_some(file);
    }

    /// Returns the condition with which the request must go to a node now. `asked` is that of the client.
    ///
    /// # Errors
    /// The client may have given up, and nothing shows that it has not written the file since.
    pub(super) fn condition(
        &mut self,
        asked: Option<ExpectedVersion>,
    ) -> Result<Option<ExpectedVersion>, GatewayProblem> {
        if asked.is_some() || self.began.elapsed() <= SAME_MOMENT || !self.socket.has_closed() {
            return Ok(asked);
        }
        self.has_own_condition = true;
        self.found.map(Some).ok_or_else(may_have_given_up)
    }

    /// Explains a node's refusal. The client does not know of a condition that the gateway has added.
    pub(super) fn explain(&self, error: ClientError) -> GatewayProblem {
        match error.code() {
            Some(ErrorCode::Conflict) if self.has_own_condition => may_have_given_up(),
            _ => error.into(),
        }
    }
}

fn may_have_given_up() -> GatewayProblem {
    let why = "the client closed its side while the request was held up, so a later write could be undone: \
               nothing was done, try again";
    GatewayProblem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", why)
}
