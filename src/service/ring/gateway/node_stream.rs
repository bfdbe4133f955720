//! The bytes between the gateway and a node, with or without TLS.

use super::options::NodeEncryption;
use crate::web::tls::Endpoint;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// Bytes in both directions. Written bytes may stay in a buffer until a flush.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + Sync> Duplex for S {}

pub(super) type NodeStream = Box<dyn Duplex>;

/// Connects to `node`, which is `host:port`, at one of its IP addresses. The caller limits the time.
pub(super) async fn connect(node: &str, address: SocketAddr, encryption: &NodeEncryption) -> io::Result<NodeStream> {
    // The gateway also learns addresses from the nodes, so a check at its start cannot know them all.
    if matches!(encryption, NodeEncryption::LoopbackOnly) && !address.ip().to_canonical().is_loopback() {
        return Err(io::Error::other(
            "it is on another machine, and the token and the files would cross the network unencrypted: start the \
             gateway with --tls-ca, or with --plain-http",
        ));
    }
    let stream = TcpStream::connect(address).await?;
    let _ = stream.set_nodelay(true); // a failure only adds latency
    // Closing sends a reset, so that a paused node drops the request that waits for it.
    socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    match encryption {
        NodeEncryption::LoopbackOnly | NodeEncryption::Plain => Ok(Box::new(stream)),
        NodeEncryption::Tls(roots) => {
            let endpoint = Endpoint::new(&format!("https://{node}"), roots.as_ref());
            Ok(Box::new(endpoint.handshake(stream).await.map_err(io::Error::other)?))
        }
    }
}
