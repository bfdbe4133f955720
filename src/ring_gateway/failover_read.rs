//! Reads a file, and continues on another node if the current node fails.

use super::node_connection::NodeConnection;
use super::node_request::GatewayError;
use super::nodes::Nodes;
use crate::service::ring::name::FileName;
use crate::service::ring::text::RingRequest;
use crate::service::ring::text::client_replies::RangeHeader;
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Delay before all nodes are tried again.
const AGAIN_AFTER: Duration = Duration::from_millis(200);

/// A range of one version of a file that is being read.
pub(super) struct FailoverRead {
    nodes: Arc<Nodes>,
    name: FileName,
    /// Offset of the next byte.
    at: u64,
    end: u64,
    version: u64,
    size: u64,
    link: NodeConnection,
}

impl FailoverRead {
    /// Begins at `offset`, with at most `length` bytes.
    pub(super) async fn begin(
        nodes: Arc<Nodes>,
        name: FileName,
        offset: u64,
        length: u64,
    ) -> Result<FailoverRead, GatewayError> {
        let mut order = nodes.order(Some(name.as_str().as_bytes()));
        let mut trouble = None;
        loop {
            match FailoverRead::ask(&nodes, &mut order, &name, offset, length).await {
                Ok((link, RangeHeader { length, size, version })) => {
                    return Ok(FailoverRead { nodes, name, at: offset, end: offset + length, version, size, link });
                }
                Err(GatewayError::Nobody(why)) => return Err(trouble.unwrap_or(GatewayError::Nobody(why))),
                Err(failed) if failed.may_be_better_elsewhere() => trouble = Some(failed),
                Err(failed) => return Err(failed),
            }
        }
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Returns the next bytes, or `None` at the end of the range.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, GatewayError> {
        if self.at == self.end {
            return Ok(None);
        }
        let mut until = None;
        loop {
            let error = match self.link.bytes(self.end - self.at).await {
                Ok(bytes) if !bytes.is_empty() => {
                    self.at += bytes.len() as u64;
                    return Ok(Some(bytes));
                }
                Ok(_) => io::ErrorKind::UnexpectedEof.into(),
                Err(error) => error,
            };
            let node = &self.link.node;
            log::info!(target: "nodewright::ring_gateway", "lost {node} at byte {} of {}: {error}", self.at, self.name);
            self.nodes.failed(node);
            match until {
                None => until = Some(Instant::now() + self.nodes.limits.stall_timeout),
                // The nodes accept the request but send no data.
                Some(until) if Instant::now() > until => {
                    return Err(GatewayError::Broken { node: node.clone(), error });
                }
                Some(_) => tokio::time::sleep(AGAIN_AFTER).await,
            }
            self.go_on(error, until.unwrap_or_else(Instant::now)).await?;
        }
    }

    /// Resumes reading the same version on another node. Retries up to the deadline `until`.
    async fn go_on(&mut self, error: io::Error, until: Instant) -> Result<(), GatewayError> {
        let mut trouble = GatewayError::Broken { node: self.link.node.clone(), error };
        loop {
            let mut order = self.nodes.order(Some(self.name.as_str().as_bytes()));
            while !order.is_empty() {
                let (at, left) = (self.at, self.end - self.at);
                match FailoverRead::ask(&self.nodes, &mut order, &self.name, at, left).await {
                    Ok((link, ranged)) if ranged.version == self.version && ranged.length == left => {
                        self.link = link;
                        return Ok(());
                    }
                    Ok(_) => return Err(GatewayError::Changed),
                    Err(GatewayError::Nobody(_)) => break,
                    Err(failed) if failed.may_be_better_elsewhere() => trouble = failed,
                    Err(failed) => return Err(failed),
                }
            }
            if Instant::now() > until {
                return Err(trouble);
            }
            tokio::time::sleep(AGAIN_AFTER).await;
        }
    }

    /// Requests a range from the first reachable node in `order`. Removes that node and all earlier nodes from `order`.
    async fn ask(
        nodes: &Nodes,
        order: &mut Vec<String>,
        name: &FileName,
        offset: u64,
        length: u64,
    ) -> Result<(NodeConnection, RangeHeader), GatewayError> {
        let mut link = nodes.open(order.clone()).await.map_err(GatewayError::Nobody)?;
        let at = order.iter().position(|other| *other == link.node).unwrap_or(0);
        order.drain(..=at);
        let request = RingRequest::Get { offset, length, name: name.clone() };
        let line = async {
            link.say(format!("{request}\n")).await?;
            link.line().await
        };
        let line = timeout(nodes.limits.answer_timeout, line).await;
        let line = line.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(|error| {
            nodes.failed(&link.node);
            GatewayError::Broken { node: link.node.clone(), error }
        })?;
        Ok((link, RangeHeader::read(&line)?))
    }
}
