//! The client's connection to a node, which carries one request at a time.
//!
//! The timeout limits the time without progress, so a transfer on a slow link may last longer. A silent connection has
//! three possible causes, which the client tells apart by probes on a second connection:
//!
//! | cause | sign | the client |
//! |---|---|---|
//! | the query is slow | the node answers the probe | waits |
//! | the node's process is frozen | the kernel accepts the connection, but the probe gets no answer | fails over |
//! | the node is cut off from the majority | it knows no leader, while another node does | fails over |

use super::HttpResponse;
use crate::web::server::auth::BearerToken;
use crate::web::tls::{Endpoint, Endpoints, HandshakeError, TrustedRoots};
use axum::body::Body;
use axum::http::request::Builder;
use axum::http::{HeaderMap, Request, header};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Timeout for resolving a name. The system asks its second name server after 5 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(7);
/// Timeout for connecting to one name.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the TLS handshake with one address.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest answer, in bytes. The changes of one write may contain several of the largest documents.
const ANSWER_BYTES_MAX: usize = 128 << 20;
/// Longest status of a node, which lists its collections.
const STATUS_BYTES_MAX: usize = 8 << 20;
/// A transfer with fewer bytes in a second counts as stalled.
const RATE_MIN: u64 = 8 << 10;
/// The upload of a write adds at most this time, because the write must not outlast its idempotency key.
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(240);
/// Limit on the unsent bytes in the kernel. With a large buffer, the client would see no progress while the end of an
/// upload drains.
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// Interval at which a waiting request checks whether bytes have passed.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// A silent request waits so long for an election, before the client asks the nodes whether they know a leader.
const ELECTION_TIME: Duration = Duration::from_secs(2);
/// An address has so long to answer before the next one is dialled too (RFC 8305).
const HEAD_START: Duration = Duration::from_millis(250);

pub(super) struct HttpConnection {
    sender: SendRequest<Body>,
    monitor: ConnectionMonitor,
    /// The start of the last request.
    used: Instant,
}

/// Watches the progress of a connection, and probes its node when there is none.
struct ConnectionMonitor {
    endpoint: Endpoint,
    peer: SocketAddr,
    counter: ByteCounter,
}

/// How long a request waits.
#[derive(Clone, Copy)]
pub(super) struct WaitLimits<'a> {
    /// The longest time without progress.
    pub(super) silence: Duration,
    /// Set if another node could answer.
    pub(super) failover: Option<Failover<'a>>,
}

/// What is needed to decide whether to try another node.
#[derive(Clone, Copy)]
pub(super) struct Failover<'a> {
    /// The time in which a node must answer a probe.
    pub(super) probe_timeout: Duration,
    pub(super) endpoints: &'a Endpoints,
    pub(super) token: Option<&'a BearerToken>,
}

/// Why there is no answer.
pub(super) enum ConnectionError {
    NotSent(String),
    Sent(String),
    /// The handshake failed, so nothing was sent.
    Tls(HandshakeError),
}

fn not_sent(why: impl std::fmt::Display) -> ConnectionError {
    ConnectionError::NotSent(why.to_string())
}

impl HttpConnection {
    pub(super) async fn open(
        dialler: &mut Dialler,
        endpoint: &Endpoint,
        within: Duration,
    ) -> Result<Self, ConnectionError> {
        let addresses = timeout(within.min(LOOKUP_TIMEOUT), dialler.resolve(endpoint.address())).await;
        let addresses =
            addresses.map_err(|_| not_sent("the name server does not answer in time"))?.map_err(not_sent)?;
        let stream = timeout(within.min(CONNECT_TIMEOUT), dialler.dial(addresses)).await;
        Self::on_stream(stream.map_err(|_| not_sent("no answer in time"))?.map_err(not_sent)?, endpoint, within).await
    }

    async fn on_stream(stream: TcpStream, endpoint: &Endpoint, within: Duration) -> Result<Self, ConnectionError> {
        stream.set_nodelay(true).map_err(not_sent)?;
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX); // only a refinement
        let peer = stream.peer_addr().map_err(not_sent)?;
        let monitor = ConnectionMonitor { endpoint: endpoint.clone(), peer, counter: ByteCounter::default() };
        if !endpoint.is_tls() {
            return Self::start_http(stream, monitor).await;
        }
        let secured = timeout(within.min(HANDSHAKE_TIMEOUT), endpoint.handshake(stream)).await;
        let secured = secured.unwrap_or_else(|_| Err(HandshakeError::Broken(io::ErrorKind::TimedOut.into())));
        Self::start_http(secured.map_err(ConnectionError::Tls)?, monitor).await
    }

    async fn start_http(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        monitor: ConnectionMonitor,
    ) -> Result<Self, ConnectionError> {
        let (sender, connection) = handshake(TokioIo::new(monitor.counter.wrap(stream))).await.map_err(not_sent)?;
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                log::debug!(target: "nodewright::http", "a connection broke: {error}");
            }
        });
        Ok(HttpConnection { sender, monitor, used: Instant::now() })
    }

    pub(super) async fn is_open(&self) -> bool {
        // Nothing drives the runtime between two calls, so let it notice first if the server has closed the connection
        // meanwhile. A request on a closed connection would have an unknown outcome.
        for _ in 0..if self.used.elapsed() > PROGRESS_INTERVAL { 3 } else { 0 } {
            tokio::task::yield_now().await;
        }
        !self.sender.is_closed()
    }

    /// Sends a request and waits for the response head.
    pub(super) async fn begin(
        &mut self,
        method: &'static str,
        target: &str,
        headers: HeaderMap,
        body: Bytes,
        limits: WaitLimits<'_>,
    ) -> Result<hyper::Response<Incoming>, ConnectionError> {
        self.used = Instant::now();
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = method.parse().map_err(|_| not_sent(format!("{method} is not a method")))?;
        *request.uri_mut() = target.parse().map_err(|_| not_sent(format!("{target} is not a path")))?;
        *request.headers_mut() = headers;
        let ready = timeout(limits.silence, self.sender.ready()).await;
        ready.map_err(|_| not_sent("the connection is not ready in time"))?.map_err(not_sent)?;
        match self.monitor.wait(self.sender.send_request(request), limits, UPLOAD_TIME_MAX).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) if error.is_canceled() => Err(not_sent(error)),
            Ok(Err(error)) => Err(ConnectionError::Sent(error.to_string())),
            Err(waited) => Err(ConnectionError::Sent(format!("no answer within {waited:?}"))),
        }
    }

    /// Sends a request and reads the whole response.
    pub(super) async fn ask(
        &mut self,
        method: &'static str,
        target: &str,
        headers: HeaderMap,
        body: Bytes,
        limits: WaitLimits<'_>,
    ) -> Result<HttpResponse, ConnectionError> {
        let response = self.begin(method, target, headers, body, limits).await?;
        self.read_body(response, limits).await
    }

    /// Reads the whole body of a response.
    pub(super) async fn read_body(
        &self,
        response: hyper::Response<Incoming>,
        limits: WaitLimits<'_>,
    ) -> Result<HttpResponse, ConnectionError> {
        let (parts, body) = response.into_parts();
        match self.monitor.wait(Limited::new(body, ANSWER_BYTES_MAX).collect(), limits, Duration::MAX).await {
            Ok(Ok(body)) => {
                Ok(HttpResponse { status: parts.status.as_u16(), headers: parts.headers, body: body.to_bytes() })
            }
            Ok(Err(error)) => Err(ConnectionError::Sent(format!("the answer breaks off: {error}"))),
            Err(_) => Err(ConnectionError::Sent("the answer does not end in time".into())),
        }
    }
}

impl ConnectionMonitor {
    /// Waits for `work`. Each [`RATE_MIN`] bytes that pass extend the time limit by a second, by at most
    /// `extension_max` in total. The error is the limit that has ended the wait.
    async fn wait<T>(
        &self,
        work: impl Future<Output = T>,
        limits: WaitLimits<'_>,
        extension_max: Duration,
    ) -> Result<T, Duration> {
        let (began, first, mut work) = (Instant::now(), self.counter.bytes(), pin!(work));
        let (mut seen, mut last_progress, mut probe_after) = (first, Duration::ZERO, PROGRESS_INTERVAL);
        loop {
            let extension = Duration::from_secs((seen - first) / RATE_MIN).min(extension_max);
            let left = limits.silence.saturating_add(last_progress.min(extension)).saturating_sub(began.elapsed());
            if left.is_zero() {
                return Err(limits.silence);
            }
            if let Ok(done) = timeout(left.min(PROGRESS_INTERVAL), &mut work).await {
                return Ok(done);
            }
            if self.counter.bytes() != seen {
                (seen, last_progress) = (self.counter.bytes(), began.elapsed());
            } else if let Some(failover) = limits.failover.filter(|_| began.elapsed() - last_progress >= probe_after) {
                probe_after *= 2;
                let (within, silence) = (failover.probe_timeout.min(left), began.elapsed() - last_progress);
                let should_fail_over = Box::pin(async {
                    timeout(within, self.probe()).await.is_err()
                        || silence >= ELECTION_TIME
                            && timeout(within + LOOKUP_TIMEOUT, self.is_cut_off(failover)).await == Ok(true)
                });
                let should_fail_over = tokio::select! {
                    biased;
                    done = &mut work => return Ok(done),
                    should_fail_over = timeout(left, should_fail_over) => should_fail_over == Ok(true),
                };
                if should_fail_over && self.counter.bytes() == seen {
                    return Err(failover.probe_timeout);
                }
            }
        }
    }

    /// Sends a request on a second connection. Any reaction, even a refused connection, shows that the node is not
    /// frozen.
    async fn probe(&self) -> Option<()> {
        side_request(&self.endpoint, self.peer, Request::head("/v1")).await.map(drop)
    }

    /// Returns whether this node knows no leader, while another node does. If no node has a majority, the client stays,
    /// because only this node can tell that a write was not done.
    async fn is_cut_off(&self, failover: Failover<'_>) -> bool {
        if knows_leader(self.endpoint.clone(), self.peer, failover.token.cloned()).await != Some(false) {
            return false;
        }
        let mut answers = JoinSet::new();
        for endpoint in failover.endpoints.iter() {
            let (own, token) = (self.peer, failover.token.cloned());
            answers.spawn(async move {
                let (others, mut answers) = (lookup_host(endpoint.address().to_owned()).await.ok()?, JoinSet::new());
                for other in others.filter(|other| *other != own) {
                    answers.spawn(knows_leader(endpoint.clone(), other, token.clone()));
                }
                Some(any(answers).await)
            });
        }
        any(answers).await
    }
}

/// Returns as soon as one answer is yes.
async fn any(mut answers: JoinSet<Option<bool>>) -> bool {
    while let Some(answer) = answers.join_next().await {
        if matches!(answer, Ok(Some(true))) {
            return true;
        }
    }
    false
}

/// Sends a request without a body on a connection of its own.
async fn side_request(endpoint: &Endpoint, at: SocketAddr, request: Builder) -> Option<hyper::Response<Incoming>> {
    let stream = TcpStream::connect(at).await.ok()?;
    let mut connection = HttpConnection::on_stream(stream, endpoint, HANDSHAKE_TIMEOUT).await.ok()?;
    let request = request.header(header::HOST, endpoint.address()).body(Body::empty()).ok()?;
    connection.sender.send_request(request).await.ok()
}

/// Asks the node at `at` whether it knows a leader. Returns `None` if it gives no readable status.
async fn knows_leader(endpoint: Endpoint, at: SocketAddr, token: Option<BearerToken>) -> Option<bool> {
    let mut request = Request::get("/v1/status");
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.as_str()));
    }
    let body = side_request(&endpoint, at, request).await?.into_body();
    let body = Limited::new(body, STATUS_BYTES_MAX).collect().await.ok()?.to_bytes();
    let status: Value = serde_json::from_slice(&body).ok()?;
    Some(!status.get("log")?.get("leader")?.is_null())
}

/// Returns the time that a body adds to a timeout: one second for each whole MiB.
pub(super) fn extra_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64 >> 20)
}

/// Keeps the client's addresses in the order in which to try them, and connects to the first one.
pub(super) struct Dialler {
    endpoints: Endpoints,
    /// The address of the last connection.
    current: Option<SocketAddr>,
    /// The largest number of addresses that a name has had.
    most_addresses: usize,
}

impl Dialler {
    pub(super) fn new(endpoints: Endpoints) -> Self {
        Dialler { endpoints, current: None, most_addresses: 0 }
    }

    pub(super) fn endpoints(&self) -> &Endpoints {
        &self.endpoints
    }

    pub(super) fn trust(&mut self, roots: TrustedRoots) {
        self.endpoints.trust(roots);
    }

    /// Returns the address in use, or to be tried next, as the user has written it.
    pub(super) fn address(&self) -> &str {
        self.endpoints.addresses().first().map_or("", String::as_str)
    }

    pub(super) fn endpoint(&self) -> Endpoint {
        self.endpoints.endpoint(self.address())
    }

    /// Returns the number of addresses that the user has given.
    pub(super) fn names(&self) -> usize {
        self.endpoints.addresses().len()
    }

    /// Returns the IP addresses of `name`, with failed ones at the end. The caller limits the time.
    async fn resolve(&mut self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let addresses = self.endpoints.order_ips(lookup_host(name).await?);
        self.most_addresses = self.most_addresses.max(addresses.len());
        Ok(addresses)
    }

    /// Connects to the first address that answers. The caller limits the time.
    async fn dial(&mut self, addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
        let (mut waiting, mut dials) = (addresses.into_iter(), JoinSet::new());
        let mut failure = io::Error::other("the name has no address");
        loop {
            if let Some(address) = waiting.next() {
                dials.spawn(TcpStream::connect(address));
            }
            let Ok(ended) = timeout(HEAD_START, dials.join_next()).await else { continue };
            match ended.ok_or(failure)?.map_err(io::Error::other)? {
                Ok(stream) => {
                    self.current = stream.peer_addr().ok();
                    return Ok(stream);
                }
                Err(error) => failure = error,
            }
        }
    }

    /// Returns how many attempts it takes to try every node once. A name may resolve to several addresses.
    pub(super) fn round(&self) -> usize {
        self.names() * self.most_addresses.max(1)
    }

    /// Puts the current name, and the IP address of the last connection, behind the others.
    pub(super) fn demote_current(&mut self) {
        self.endpoints.demote(&self.endpoint());
        if let Some(address) = self.current.take() {
            self.endpoints.demote_ip(address);
        }
    }
}

/// Counts the bytes that a connection has sent and received, so that a slow transfer can be told from a silent node.
/// Clones share the count.
#[derive(Clone, Default)]
struct ByteCounter(Arc<AtomicU64>);

impl ByteCounter {
    fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn wrap<S>(&self, stream: S) -> Counted<S> {
        Counted { stream, counter: self.clone() }
    }

    fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn add_written(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written {
            self.add(bytes);
        }
        written
    }
}

/// A stream that counts into a [`ByteCounter`].
struct Counted<S> {
    stream: S,
    counter: ByteCounter,
}

impl<S: AsyncRead + Unpin> AsyncRead for Counted<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, into);
        self.counter.add(into.filled().len() - before);
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Counted<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.counter.add_written(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.counter.add_written(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
