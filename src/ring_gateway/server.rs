//! The gateway's server, which handles all connections on a single thread.

use super::nodes::Nodes;
use super::{proxy, web};
use crate::http::BearerToken;
use crate::http::connections::{AcceptedConnection, Connections};
use crate::http::origins::{AllowedOrigins, WebOrigin};
use crate::http::rate::Rates;
use crate::http::server_thread::{ServerThread, accept, drain};
use crate::service::ring::text::HEADER_BYTES_MAX;
use bytes::{Bytes, BytesMut};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Limits and timeouts of a gateway.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GatewayLimits {
    /// Open connections. Default: 256. If more clients connect, idle connections are closed. At most three quarters may
    /// have a request in progress; a further request is answered with an error. See
    /// [`ConnectionLimit`](crate::connection_limit::ConnectionLimit).
    pub connections: usize,
    /// New connections and HTTP requests per second from one address; also the burst size. Default: 50,000.
    pub requests_per_second: u32,
    /// Timeout for a client's first line, or for the head of an HTTP request. Default: 30 s.
    pub head_timeout: Duration,
    /// Time after which a client or node is disconnected if a transfer makes no progress. Default: 30 s.
    pub stall_timeout: Duration,
    /// Time after which an idle connection is closed. Default: 10 min, as on a node.
    pub idle_timeout: Duration,
    /// Timeout for connecting to a node, and again for its reply to the ping. If a node is paused, a client waits this
    /// long before the next node is tried. Default: 1 s.
    pub connect_timeout: Duration,
    /// Timeout for a node's reply, excluding file transfers. Default: 75 s, because a heal may take 60 s.
    pub answer_timeout: Duration,
    /// Maximum size of an HTTP body without a declared length, in bytes. The body is buffered in memory, because a push
    /// must begin with its size. Default: 256 KiB.
    pub unsized_body_bytes: usize,
}

impl Default for GatewayLimits {
    fn default() -> Self {
        GatewayLimits {
            connections: 256,
            requests_per_second: 50_000,
            head_timeout: Duration::from_secs(30),
            stall_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(600),
            connect_timeout: Duration::from_secs(1),
            answer_timeout: Duration::from_secs(75),
            unsized_body_bytes: 256 << 10,
        }
    }
}

/// Configuration of a gateway.
#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// Some nodes of the ring, as `host:port`. The gateway discovers the other nodes through them.
    pub nodes: Vec<String>,
    /// Interval for polling the netmap. Default: 5 s. A node that fails is skipped immediately.
    pub poll: Duration,
    /// Token that clients must send, and that the gateway sends to the nodes. Without a token, only loopback is served.
    pub token: Option<BearerToken>,
    /// Web pages that may send requests. Default: none.
    pub origins: Vec<WebOrigin>,
    /// Limits and timeouts.
    pub limits: GatewayLimits,
}

impl Default for GatewayOptions {
    fn default() -> Self {
        let (nodes, origins) = (Vec::new(), Vec::new());
        GatewayOptions { nodes, poll: Duration::from_secs(5), token: None, origins, limits: GatewayLimits::default() }
    }
}

/// State shared by all connections.
pub(super) struct GatewayState {
    pub(super) nodes: Arc<Nodes>,
    pub(super) token: Option<BearerToken>,
    pub(super) origins: AllowedOrigins,
    pub(super) limits: GatewayLimits,
    /// Rate limits per address. Only the server thread takes the lock, for one lookup at a time.
    rates: Mutex<Rates>,
    pub(super) stopping: watch::Receiver<bool>,
}

impl GatewayState {
    /// Counts a request from `from`, and returns whether the rate limit allows it.
    pub(super) fn may(&self, from: SocketAddr) -> bool {
        self.rates.lock().unwrap_or_else(PoisonError::into_inner).take(from.ip(), Instant::now())
    }
}

/// A running gateway. Stops when dropped.
pub struct Gateway(ServerThread);

impl Gateway {
    /// Serves on a bound listener, on a thread of its own.
    ///
    /// # Errors
    /// Fails if the thread cannot be started or `options.nodes` is empty. Also fails if other machines can reach the
    /// address and no token is set.
    pub fn start(listener: TcpListener, options: GatewayOptions) -> io::Result<Self> {
        if options.nodes.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "no node of the ring is named"));
        }
        let GatewayOptions { nodes, poll, token, origins, limits } = options;
        let clients = token.clone();
        let serving = ServerThread::start("ring gateway", listener, clients.as_ref(), move |listener, stopping| {
            let shared = Arc::new(GatewayState {
                nodes: Arc::new(Nodes::new(nodes, token.clone(), limits.clone(), poll)),
                token,
                origins: AllowedOrigins::new(origins),
                rates: Mutex::new(Rates::new(limits.requests_per_second)),
                limits,
                stopping,
            });
            serve(listener, shared)
        });
        serving.map(Gateway)
    }

    /// Returns the address that the gateway listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.address()
    }

    /// Stops accepting connections, gives running HTTP requests two seconds to finish, and stops.
    pub fn stop(&mut self) {
        self.0.stop();
    }
}

impl std::fmt::Debug for Gateway {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Gateway({})", self.0.address())
    }
}

async fn serve(listener: tokio::net::TcpListener, shared: Arc<GatewayState>) {
    let (connections, mut tasks) = (Connections::new(shared.limits.connections), JoinSet::new());
    let mut stopping = shared.stopping.clone();
    let nodes = shared.nodes.clone();
    tokio::spawn(async move { nodes.watch().await });
    while let Some((stream, from)) = accept(&listener, &mut stopping).await {
        while tasks.try_join_next().is_some() {} // collect finished tasks
        if !shared.may(from) {
            // A new socket's buffer is empty, so the write is never partial.
            // The client's protocol is not known yet.
            let _ = stream.try_write(b"ERR BUSY too many connections within a second: try again\n");
            continue;
        }
        let connection = connections.connected(from.ip());
        let _ = stream.set_nodelay(true); // a failure only adds latency
        let shared = shared.clone();
        tasks.spawn(async move {
            match connection.serve(connected(stream, from, &connection, &shared)).await {
                Some(Ok(())) => {}
                Some(Err(error)) => {
                    log::debug!(target: "nodewright::ring_gateway", "the connection of {from} broke: {error}");
                }
                None => {
                    log::debug!(target: "nodewright::ring_gateway", "the connection of {from} made room for another one");
                }
            }
        });
    }
    drop(listener);
    drain(tasks).await;
}

/// Detects the client's protocol and serves the connection.
async fn connected(
    mut stream: TcpStream,
    from: SocketAddr,
    connection: &AcceptedConnection,
    shared: &Arc<GatewayState>,
) -> io::Result<()> {
    let mut said = BytesMut::new();
    let first = tokio::time::timeout(shared.limits.head_timeout, first_line(&mut stream, &mut said)).await;
    match first {
        Err(_) => Ok(()), // no request arrived in time, so no reply is needed
        Ok(Ok(())) if web::speaks_http(&said) => web::serve(stream, said.freeze(), from, connection, shared).await,
        Ok(Ok(())) => match connection.request() {
            // A session counts as one request. It loses its place only if it stalls and another request needs the place.
            Ok(_in_progress) => proxy::serve(stream, said.freeze(), connection, shared).await,
            Err(full) => {
                stream.write_all(format!("ERR BUSY {full}: nothing was done, try again\n").as_bytes()).await?;
                proxy::linger(&mut stream).await;
                Ok(())
            }
        },
        Ok(Err(error)) => {
            if error.kind() == io::ErrorKind::InvalidData {
                stream.write_all(format!("ERR {error}\n").as_bytes()).await?;
                proxy::linger(&mut stream).await;
            }
            Err(error)
        }
    }
}

/// Reads until `said` contains a complete line or the input ends.
pub(super) async fn first_line(stream: &mut TcpStream, said: &mut BytesMut) -> io::Result<()> {
    let mut looked = 0;
    loop {
        if said[looked..].contains(&b'\n') {
            return Ok(());
        }
        looked = said.len();
        if looked >= HEADER_BYTES_MAX {
            let why = format!("the line is longer than {HEADER_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        said.reserve(4 << 10);
        if stream.read_buf(said).await? == 0 {
            return Ok(());
        }
    }
}

/// Splits `said` after its first line break.
pub(super) fn split_line(said: &Bytes) -> (Bytes, Bytes) {
    let end = said.iter().position(|byte| *byte == b'\n').map_or(said.len(), |end| end + 1);
    (said.slice(..end), said.slice(end..))
}
