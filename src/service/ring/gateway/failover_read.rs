//! Reads a file, and continues on another node if the current node fails.

use super::node_connection::NodeConnection;
use super::nodes::{LongDownload, Nodes};
use crate::service::ring::client_rules::{AGAIN_AFTER, ReadPosition, broken};
use crate::service::ring::text::ClientError;
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use tokio::time::Instant;

/// A range of one version of a file that is being read.
pub(super) struct FailoverRead {
    nodes: Arc<Nodes>,
    position: ReadPosition,
    /// `None` after the last byte.
    connection: Option<NodeConnection>,
    _counted: Option<LongDownload>,
}

impl FailoverRead {
    pub(super) async fn begin(nodes: Arc<Nodes>, mut position: ReadPosition) -> Result<FailoverRead, ClientError> {
        let connection = request_rest(&nodes, &mut position).await?;
        Ok(FailoverRead::at(nodes, position, connection))
    }

    /// Takes over a connection whose node has accepted the read, and is about to send the bytes of `position`.
    pub(super) fn at(nodes: Arc<Nodes>, position: ReadPosition, connection: NodeConnection) -> FailoverRead {
        let counted = nodes.download_begins(position.name(), position.left());
        let mut read = FailoverRead { nodes, position, connection: Some(connection), _counted: counted };
        read.release_at_end();
        read
    }

    fn release_at_end(&mut self) {
        if let Some(mut connection) = self.connection.take_if(|_| self.position.left() == 0) {
            connection.shrink();
            self.nodes.release(connection);
        }
    }

    /// Returns the next bytes, or `None` at the end of the range.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let mut until = None;
        while let Some(connection) = &mut self.connection {
            let cause = match connection.bytes(self.position.left()).await {
                Ok(bytes) if !bytes.is_empty() => {
                    self.position.advance(bytes.len());
                    self.release_at_end();
                    return Ok(Some(bytes));
                }
                read => read.err().unwrap_or(io::ErrorKind::UnexpectedEof.into()),
            };
            let mut error = broken(&self.position.request(), true, &connection.node, cause);
            log::info!(target: "nodewright::ring_gateway", "{}: {error}", self.position.name());
            self.nodes.mark_suspect(&connection.node);
            // Request the rest again until `stall_timeout` has passed. Only data resets this deadline, so it also ends
            // a read whose nodes keep accepting the request but send nothing.
            *connection = loop {
                match until {
                    None => until = Some(Instant::now() + self.nodes.limits.stall_timeout),
                    Some(until) if Instant::now() > until || !error.is_temporary() => return Err(error),
                    Some(_) => tokio::time::sleep(AGAIN_AFTER).await,
                }
                match request_rest(&self.nodes, &mut self.position).await {
                    Ok(connection) => break connection,
                    Err(next) => error = next,
                }
            };
        }
        Ok(None)
    }
}

async fn request_rest(nodes: &Nodes, position: &mut ReadPosition) -> Result<NodeConnection, ClientError> {
    let (lines, connection) = nodes.ask(&position.request()).await.map_err(|error| position.explain(error))?;
    position.accept(&lines).map(|()| connection)
}
