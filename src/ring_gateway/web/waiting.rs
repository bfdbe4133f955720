//! Keeps the write of a client that has given up from undoing that client's next one.
//!
//! curl gives up by closing its connection, and its system still sends the buffered bytes. netcat closes in the same way, but
//! waits for the answer. So the gateway passes the close on, and the node refuses a write whose file has changed since
//! the request began. A node cannot see delays inside the gateway, so the gateway refuses a delayed write of a closed client.

use crate::http::server::listener::Client;
use crate::http::server::shared_socket::SharedSocket;
use crate::service::ring::client::{CLOSE_FOLLOWS, FIRST_MOMENT};
use crate::service::ring::text::ClientError;
use tokio::time::timeout;

/// The client of one write.
pub(super) struct WaitingClient<'a> {
    client: &'a Client,
    socket: &'a SharedSocket,
    is_held_up: bool,
}

impl<'a> WaitingClient<'a> {
    pub(super) fn new(client: &'a Client, socket: &'a SharedSocket) -> Self {
        WaitingClient { client, socket, is_held_up: client.may_have_waited() }
    }

    /// Runs a step that comes before a node has the request.
    pub(super) async fn prepare<T>(&mut self, step: impl Future<Output = T>) -> T {
        let mut step = std::pin::pin!(step);
        let done = match timeout(FIRST_MOMENT, &mut step).await {
            Ok(done) => done,
            Err(_) => {
                self.is_held_up |= !self.socket.has_closed() || self.client.may_have_waited();
                step.await
            }
        };
        self.is_held_up |= self.client.may_have_waited();
        done
    }

    /// Comes before the last bytes of the write. Returns the socket whose close the node must learn of.
    ///
    /// # Errors
    /// The gateway has delayed the request, and the client has closed its side.
    pub(super) async fn confirm(&self) -> Result<&SharedSocket, ClientError> {
        if self.is_held_up && timeout(CLOSE_FOLLOWS, self.socket.closes()).await.is_ok() {
            let why = "the request was held up, and its client has closed, so it could undo a later write: try again";
            return Err(ClientError::Unreachable(why.into()));
        }
        Ok(self.socket)
    }
}
