//! Sends a request to the first node that answers.

use super::node_connection::NodeConnection;
use super::nodes::Nodes;
use crate::service::ring::client::broken;
use crate::service::ring::member::{COMMAND_LIFE, WRITES_END_AFTER};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};
use std::time::Duration;

/// Tries the nodes in order until one answers. Returns the lines of its reply, and the connection for the bytes behind.
pub(super) async fn ask(nodes: &Nodes, request: &RingRequest) -> Result<(Vec<String>, NodeConnection), ClientError> {
    let (mut order, mut earlier) = (nodes.order(request.name()), None);
    loop {
        let mut link = nodes.open(&mut order).await.map_err(|nobody| earlier.take().unwrap_or(nobody))?;
        let error = match send_last(nodes, &mut link, request, format!("{request}\n").as_bytes()).await {
            Ok(lines) => return Ok((lines, link)),
            Err(error) => error,
        };
        if error.code() == Some(ErrorCode::NotFound) {
            nodes.give_back(link);
        }
        if !request.is_repeatable() || !error.is_temporary() {
            return Err(error);
        }
        earlier = Some(error);
    }
}

/// Sends the `last` bytes of a request, and reads the lines of its reply.
pub(super) async fn send_last(
    nodes: &Nodes,
    link: &mut NodeConnection,
    request: &RingRequest,
    last: &[u8],
) -> Result<Vec<String>, ClientError> {
    let node = link.node.clone();
    // A client repeats a failed write at once. The first attempt must not arrive behind the client's next write.
    let is_write = !request.is_repeatable();
    let exchange = async {
        link.say(last).await.map_err(|error| broken(request, false, &node, error))?;
        let reply = link.reply(request, nodes.limits.answer_timeout).await;
        // The system of a crashed node still delivers its command to the leader.
        if is_write && matches!(reply, Err(ClientError::Broken { .. })) {
            nodes.failed(&node);
            tokio::time::sleep(COMMAND_LIFE).await;
        }
        reply
    };
    let reply = tokio::select! {
        biased;
        reply = exchange => reply,
        () = nodes.falls_silent(&node, if is_write { WRITES_END_AFTER } else { Duration::ZERO }) => {
            Err(broken(request, true, &node, "the other nodes do not hear it"))
        }
    };
    if let Err(ClientError::Broken { .. }) = reply {
        nodes.failed(&node);
    }
    reply
}

/// Like `ask`, for a request with a one-line reply.
pub(super) async fn ask_line(nodes: &Nodes, request: &RingRequest) -> Result<String, ClientError> {
    Ok(ask(nodes, request).await?.0.concat())
}
