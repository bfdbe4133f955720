//! Sends a request to the first node that answers.

use super::nodes::Nodes;
use crate::service::ring::text::client_replies::{ReplyError, accepted};
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{RebalanceRate, RingRequest};
use std::io;
use thiserror::Error;
use tokio::time::timeout;

/// Maximum number of lines in a reply; enough for one page of a file list.
const LINES_MAX: usize = 1200;

/// Reason why a request failed completely or partly.
#[derive(Debug, Error)]
pub(super) enum GatewayError {
    /// No node answered.
    #[error("{0}")]
    Nobody(String),
    /// A node rejected the request.
    #[error("{0}")]
    Refused(#[from] ReplyError),
    /// The connection to the node broke during the request, so the outcome is unknown.
    #[error("lost the connection to {node}: {error}")]
    Broken { node: String, error: io::Error },
    /// The file was overwritten or deleted while it was read.
    #[error("the file has changed while it was read")]
    Changed,
    /// The client's request is invalid. Nothing was done.
    #[error("{0}")]
    Client(String),
}

impl GatewayError {
    /// Returns the error code that the node sent, if any.
    pub(super) fn code(&self) -> Option<ErrorCode> {
        match self {
            GatewayError::Refused(ReplyError::Refused { code, .. }) => *code,
            _ => None,
        }
    }

    /// Returns whether the request may succeed on another node.
    pub(super) fn may_be_better_elsewhere(&self) -> bool {
        match self {
            GatewayError::Broken { .. } => true,
            trouble => matches!(trouble.code(), Some(ErrorCode::Unavailable | ErrorCode::Busy)),
        }
    }
}

/// Returns whether `request` is safe to repeat.
pub(super) fn is_harmless(request: &RingRequest) -> bool {
    !matches!(
        request,
        RingRequest::Push { .. }
            | RingRequest::PushIf { .. }
            | RingRequest::Delete(_)
            | RingRequest::Undo(_)
            | RingRequest::Next(_)
            | RingRequest::Drain(_)
            | RingRequest::Forget(_)
            | RingRequest::Rebalance(RebalanceRate::Usual | RebalanceRate::Bytes(_) | RebalanceRate::Stop)
            | RingRequest::Rebuild
    )
}

/// Returns the name of the file that `request` refers to.
pub(super) fn name_of(request: &RingRequest) -> Option<&[u8]> {
    let name = match request {
        RingRequest::Push { name, .. } | RingRequest::PushIf { name, .. } | RingRequest::Get { name, .. } => name,
        RingRequest::Pull(name)
        | RingRequest::Stat(name)
        | RingRequest::Manifest(name)
        | RingRequest::Explain(name) => name,
        RingRequest::Delete(name) | RingRequest::Undo(name) | RingRequest::Scrub(Some(name)) => name,
        RingRequest::GetChunk(chunk) | RingRequest::GetBackupChunk(chunk) | RingRequest::GetChunkForBackup(chunk) => {
            &chunk.name
        }
        _ => return None,
    };
    Some(name.as_str().as_bytes())
}

/// Tries the nodes in order until one answers. Returns the reply up to the line for which `last` returns true.
pub(super) async fn ask(
    nodes: &Nodes,
    request: &RingRequest,
    last: impl Fn(&str) -> bool,
) -> Result<Vec<String>, GatewayError> {
    let mut order: Vec<String> = nodes.order(name_of(request));
    let mut trouble = None;
    while !order.is_empty() {
        let mut link = match nodes.open(order.clone()).await {
            Ok(link) => link,
            Err(why) => return Err(trouble.unwrap_or(GatewayError::Nobody(why))),
        };
        let node = link.node.clone();
        let answer = async {
            link.say(format!("{request}\n")).await?;
            link.lines(LINES_MAX, &last).await
        };
        let answer = timeout(nodes.limits.answer_timeout, answer).await;
        let lines = answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let failed = match lines {
            Ok(lines) => match accepted(lines.first().map_or("", String::as_str)) {
                Ok(_) => return Ok(lines),
                Err(refused) => refused.into(),
            },
            Err(error) => {
                nodes.failed(&node);
                GatewayError::Broken { node: node.clone(), error }
            }
        };
        if !is_harmless(request) || !failed.may_be_better_elsewhere() {
            return Err(failed);
        }
        trouble = Some(failed);
        // Also skip the earlier nodes, which were unreachable.
        let at = order.iter().position(|other| *other == node).unwrap_or(order.len() - 1);
        order.drain(..=at);
    }
    Err(trouble.unwrap_or_else(|| GatewayError::Nobody("no node is known".into())))
}

/// Like `ask`, for a request with a one-line reply.
pub(super) async fn ask_line(nodes: &Nodes, request: &RingRequest) -> Result<String, GatewayError> {
    Ok(ask(nodes, request, |_| true).await?.pop().unwrap_or_default())
}
