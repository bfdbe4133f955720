//! Keeps the write of a client that has given up from undoing that client's next one.
//!
//! curl gives up by closing its connection, and its system still sends the buffered bytes. netcat closes in the same way, but
//! waits for the answer. So the gateway passes the close on, and the node refuses a write whose file has changed since
//! the request began. A node cannot see delays inside the gateway, so the gateway refuses a delayed write of a closed client.

use crate::http::server::shared_socket::SharedSocket;
use crate::http::server::socket::ByteStream;
use crate::service::ring::client::{CLOSE_FOLLOWS, FIRST_MOMENT};
use crate::service::ring::text::ClientError;
use std::ops::DerefMut;
use tokio::time::timeout;

/// The client of one write.
pub(super) struct WaitingClient<'a> {
    socket: &'a SharedSocket,
    is_held_up: bool,
}

/// Runs a step that comes before a node has the request. Also returns whether the step has held the request up, so that a
/// later close may come from a client that has given up.
pub(in crate::ring_gateway) async fn run_step<T, S: DerefMut<Target = dyn ByteStream>>(
    step: impl Future<Output = T>,
    socket: &SharedSocket<S>,
) -> (T, bool) {
    let mut step = std::pin::pin!(step);
    match timeout(FIRST_MOMENT, &mut step).await {
        Ok(done) => (done, false),
        Err(_) => {
            let is_held_up: bool = !socket.has_closed();
            (step.await, is_held_up)
        }
    }
}

impl<'a> WaitingClient<'a> {
    pub(super) fn new(socket: &'a SharedSocket) -> Self {
        WaitingClient { socket, is_held_up: false }
    }

    /// See [`run_step`].
    pub(super) async fn prepare<T>(&mut self, step: impl Future<Output = T>) -> T {
        let (done, is_held_up): (T, bool) = run_step(step, self.socket).await;
        self.is_held_up |= is_held_up;
        done
    }

    /// Comes before the last bytes of the write. Returns the socket whose close the node must learn of.
    ///
    /// # Errors
    /// The gateway has delayed the request, and the client has closed its side. Or the client has reset the connection.
    pub(super) async fn confirm(&self) -> Result<&SharedSocket, ClientError> {
        if self.socket.was_reset() || self.is_held_up && timeout(CLOSE_FOLLOWS, self.socket.closes()).await.is_ok() {
            let why = "the request was held up, and its client has closed, so it could undo a later write: try again";
            return Err(ClientError::Unreachable(why.into()));
        }
        Ok(self.socket)
    }
}
