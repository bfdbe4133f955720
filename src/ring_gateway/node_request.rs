//! Sends a request to the first node that answers.

use super::node_connection::NodeConnection;
use super::nodes::Nodes;
use crate::service::ring::text::{ClientError, RingRequest};

/// Tries the nodes in order until one answers. Returns the lines of its reply, and the connection for the bytes behind.
pub(super) async fn ask(nodes: &Nodes, request: &RingRequest) -> Result<(Vec<String>, NodeConnection), ClientError> {
    let (mut order, mut earlier) = (nodes.order(request.name()), None);
    loop {
        let mut link = nodes.open(&mut order).await.map_err(|nobody| earlier.take().unwrap_or(nobody))?;
        let error = match link.ask(request, nodes.limits.answer_timeout).await {
            Ok(lines) => return Ok((lines, link)),
            Err(error) => error,
        };
        if let ClientError::Broken { .. } = error {
            nodes.failed(&link.node);
        }
        if !request.is_repeatable() || !error.is_temporary() {
            return Err(error);
        }
        earlier = Some(error);
    }
}

/// Like `ask`, for a request with a one-line reply.
pub(super) async fn ask_line(nodes: &Nodes, request: &RingRequest) -> Result<String, ClientError> {
    Ok(ask(nodes, request).await?.0.concat())
}
