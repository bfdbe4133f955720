//! Sends a request to the first node that answers.

use super::node_connection::NodeConnection;
use super::nodes::Nodes;
use crate::service::ring::client_rules::broken;
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};

/// Tries the nodes in order until one answers. Returns the lines of its reply, and the connection for the bytes behind.
pub(super) async fn ask(nodes: &Nodes, request: &RingRequest) -> Result<(Vec<String>, NodeConnection), ClientError> {
    let (mut order, mut earlier) = (nodes.order_for(request), None);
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
    let exchange = async {
        link.say(last).await.map_err(|error| broken(request, false, &node, error))?;
        link.reply(request, nodes.limits.answer_timeout).await
    };
    let reply = tokio::select! {
        biased;
        reply = exchange => reply,
        () = nodes.falls_silent(&node) => Err(broken(request, true, &node, "the other nodes do not hear it")),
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
