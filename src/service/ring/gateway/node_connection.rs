//! A connection from the gateway to a node, with or without TLS.

use super::dns_cache::DnsCache;
use super::options::{GatewayLimits, NodeEncryption};
use crate::service::ring::client_rules::{BLOCK_BYTES, LINE_BYTES_MAX, ReplyLines, broken};
use crate::service::ring::text::client_replies::accepted;
use crate::service::ring::text::reply::ErrorCode;
use crate::service::ring::text::{ClientError, RingRequest};
use crate::web::BearerToken;
use crate::web::server::socket::send;
use crate::web::tls::Endpoint;
use bytes::{Bytes, BytesMut};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout, timeout_at};

pub(super) struct NodeConnection {
    pub(super) node: String,
    stream: NodeStream,
    /// The id of the node's cluster: 0 if it has none yet, and `None` if the node is too old to report it.
    pub(super) cluster: Option<u64>,
    /// Bytes that were received but not consumed yet.
    read: BytesMut,
    stall_timeout: Duration,
}

/// Why a node cannot be used.
pub(super) enum OpenError {
    /// The node refuses the token or the access key.
    Denied(String),
    Failed(String),
}

impl From<String> for OpenError {
    fn from(why: String) -> Self {
        OpenError::Failed(why)
    }
}

impl NodeConnection {
    /// Connects to the first address of `node` that responds.
    pub(super) async fn open(
        node: &str,
        dns: &DnsCache,
        token: Option<&BearerToken>,
        encryption: &NodeEncryption,
        limits: &GatewayLimits,
    ) -> Result<NodeConnection, OpenError> {
        let mut last = OpenError::Failed("the name has no address".into());
        for address in dns.resolve(node, limits.connect_timeout).await? {
            match Self::open_at(node, address, token, encryption, limits).await {
                Err(failed @ OpenError::Failed(_)) => last = failed,
                decided => return decided,
            }
        }
        Err(last)
    }

    /// Connects, and checks with `NODE PING` that the process responds.
    async fn open_at(
        node: &str,
        address: SocketAddr,
        token: Option<&BearerToken>,
        encryption: &NodeEncryption,
        limits: &GatewayLimits,
    ) -> Result<NodeConnection, OpenError> {
        let stream = match timeout(limits.connect_timeout, connect(node, address, encryption)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(error.to_string().into()),
            Err(_) => return Err(format!("no connection within {:?}", limits.connect_timeout).into()),
        };
        let mut connection = NodeConnection {
            node: node.into(),
            stream,
            cluster: None,
            read: BytesMut::new(),
            stall_timeout: limits.stall_timeout,
        };
        let greeting = async {
            let hello = match token {
                Some(token) => format!("AUTH {}\nNODE PING\nNODE CLUSTER\n", token.as_str()),
                None => "NODE PING\nNODE CLUSTER\n".into(),
            };
            connection.send(&hello).await.map_err(|error| error.to_string())?;
            let expected: &[&str] = if token.is_some() { &["OK", "PONG"] } else { &["PONG"] };
            for expected in expected {
                let line = connection.line().await.map_err(|error| error.to_string())?;
                match accepted(&line) {
                    Ok(line) if line == *expected => {}
                    Ok(line) => return Err(format!("not a node of a ring: '{line}'").into()),
                    Err(error) if error.code() == Some(ErrorCode::Auth) => {
                        return Err(OpenError::Denied(error.to_string()));
                    }
                    Err(error) => return Err(error.to_string().into()),
                }
            }
            let line = connection.line().await.map_err(|error| error.to_string())?;
            Ok(line.trim_end().strip_prefix("OK cluster=").and_then(|id| u64::from_str_radix(id, 16).ok()))
        };
        match timeout(limits.connect_timeout, greeting).await {
            Ok(cluster) => cluster.map(|cluster| NodeConnection { cluster, ..connection }),
            Err(_) => Err(format!("it does not answer within {:?}", limits.connect_timeout).into()),
        }
    }

    /// Sends `bytes`. Times out after `stall_timeout`.
    pub(super) async fn send(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        let sent = timeout(self.stall_timeout, send(&mut self.stream, bytes.as_ref())).await;
        sent.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }

    /// Reads the next line, without its line break.
    pub(super) async fn line(&mut self) -> io::Result<String> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.read[searched..].iter().position(|byte| *byte == b'\n') {
                let line = self.read.split_to(searched + end + 1);
                let line = String::from_utf8_lossy(&line[..line.len() - 1]);
                return Ok(line.trim_end_matches('\r').to_owned());
            }
            searched = self.read.len();
            if searched > LINE_BYTES_MAX {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a reply line is too long"));
            }
            self.read.reserve(4 << 10);
            if self.stream.read_buf(&mut self.read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Sends a request without a body, and reads the lines of its reply `within` that time.
    pub(super) async fn ask(&mut self, request: &RingRequest, within: Duration) -> Result<Vec<String>, ClientError> {
        self.send(format!("{request}\n")).await.map_err(|error| broken(request, false, &self.node, error))?;
        self.reply(request, within).await
    }

    /// Reads the lines of the reply to a request that was sent whole.
    pub(super) async fn reply(&mut self, request: &RingRequest, within: Duration) -> Result<Vec<String>, ClientError> {
        let (mut reply, mut until) = (ReplyLines::to(request), Instant::now() + within);
        loop {
            let line = timeout_at(until, self.line()).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            let line = line.map_err(|error| broken(request, true, &self.node, error))?;
            if reply.is_progress(&line) {
                until = Instant::now() + within;
            } else if let Some(lines) = reply.add(line)? {
                return Ok(lines);
            }
        }
    }

    /// Reads at most `most` bytes; the result is empty at the end of the stream. Times out after `stall_timeout`.
    pub(super) async fn bytes(&mut self, most: u64) -> io::Result<Bytes> {
        if self.read.is_empty() {
            self.read.reserve(most.min(BLOCK_BYTES as u64) as usize);
            let read = timeout(self.stall_timeout, self.stream.read_buf(&mut self.read)).await;
            read.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        }
        let length = most.min(self.read.len() as u64) as usize;
        Ok(self.read.split_to(length).freeze())
    }

    /// Returns `false` if the node has sent unrequested bytes, or has closed the connection. Never waits, and keeps
    /// what it reads.
    pub(super) fn is_idle(&mut self) -> bool {
        // Without `unconstrained`, the read would always be pending in a task that has used up its Tokio budget.
        self.read.is_empty()
            && pin!(unconstrained(self.stream.read_buf(&mut self.read)))
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
    }

    /// Frees the buffer of a large read.
    pub(super) fn shrink(&mut self) {
        self.read = BytesMut::from(&self.read[..]);
    }

    /// Returns the unconsumed bytes and the socket.
    pub(super) fn into_parts(self) -> (Bytes, NodeStream) {
        (self.read.freeze(), self.stream)
    }
}

/// A TCP or TLS stream. Written bytes may stay in a buffer until a flush.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + Sync> Duplex for S {}

pub(super) type NodeStream = Box<dyn Duplex>;

/// Connects to `node`, which is `host:port`, at one of its IP addresses. The caller limits the time.
async fn connect(node: &str, address: SocketAddr, encryption: &NodeEncryption) -> io::Result<NodeStream> {
    // This is checked for each connection, because the gateway learns further addresses from the netmap after its
    // start.
    if matches!(encryption, NodeEncryption::LoopbackOnly) && !address.ip().to_canonical().is_loopback() {
        return Err(io::Error::other(
            "it is on another machine, and the token and the files would cross the network unencrypted: start the \
             gateway with --tls-ca, or with --plain-http",
        ));
    }
    let stream = TcpStream::connect(address).await?;
    let _ = stream.set_nodelay(true); // a failure only adds latency
    // A request that the gateway has given up may still wait in the socket of a paused node. Close with a reset, so
    // that the node drops that request when it resumes.
    socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    match encryption {
        NodeEncryption::LoopbackOnly | NodeEncryption::Plain => Ok(Box::new(stream)),
        NodeEncryption::Tls(roots) => {
            let endpoint = Endpoint::new(&format!("https://{node}"), roots.as_ref());
            Ok(Box::new(endpoint.handshake(stream).await.map_err(io::Error::other)?))
        }
    }
}
