//! One connection: one request at a time.
//!
//! A timeout counts silence, so a transfer on a thin link may last longer. A frozen node accepts connections, and a
//! slow query is silent too. Only a question on a second connection tells them apart. A node that is cut off from the
//! majority is silent too. It knows no leader, while another node does.

use super::HttpResponse;
use super::dialler::Dialler;
use super::flow::Flow;
use crate::web::server::auth::BearerToken;
use crate::web::tls::{Endpoint, Endpoints, HandshakeError};
use axum::body::Body;
use axum::http::request::Builder;
use axum::http::{HeaderMap, Request, header};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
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
/// The kernel holds only so many unsent bytes. Otherwise the end of an upload would look like silence.
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// Time between two looks at the bytes of a connection.
const LOOK: Duration = Duration::from_millis(500);
/// A request waits so long for an election, before the client asks who knows a leader.
const ELECTION_TIME: Duration = Duration::from_secs(2);

pub(super) struct HttpConnection {
    sender: SendRequest<Body>,
    line: Line,
    /// The start of the last request.
    used: Instant,
}

/// Where a connection leads, and what has passed it.
struct Line {
    endpoint: Endpoint,
    peer: SocketAddr,
    flow: Flow,
}

/// How long a request waits.
#[derive(Clone, Copy)]
pub(super) struct Patience<'a> {
    /// The longest silence.
    pub(super) silence: Duration,
    /// Set if another node could answer.
    pub(super) choice: Option<Choice<'a>>,
}

/// The nodes that a client could ask instead.
#[derive(Clone, Copy)]
pub(super) struct Choice<'a> {
    /// The time in which a node must answer a question about itself.
    pub(super) sign_of_life: Duration,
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
        Self::over(stream.map_err(|_| not_sent("no answer in time"))?.map_err(not_sent)?, endpoint, within).await
    }

    async fn over(stream: TcpStream, endpoint: &Endpoint, within: Duration) -> Result<Self, ConnectionError> {
        stream.set_nodelay(true).map_err(not_sent)?;
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX); // only a refinement
        let peer = stream.peer_addr().map_err(not_sent)?;
        let line = Line { endpoint: endpoint.clone(), peer, flow: Flow::default() };
        if !endpoint.is_tls() {
            return Self::speak(stream, line).await;
        }
        let secured = timeout(within.min(HANDSHAKE_TIMEOUT), endpoint.handshake(stream)).await;
        let secured = secured.unwrap_or_else(|_| Err(HandshakeError::Broken(io::ErrorKind::TimedOut.into())));
        Self::speak(secured.map_err(ConnectionError::Tls)?, line).await
    }

    async fn speak(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        line: Line,
    ) -> Result<Self, ConnectionError> {
        let (sender, connection) = handshake(TokioIo::new(line.flow.through(stream))).await.map_err(not_sent)?;
        tokio::spawn(async move {
            if let Err(error) = connection.await {
                log::debug!(target: "nodewright::http", "a connection broke: {error}");
            }
        });
        Ok(HttpConnection { sender, line, used: Instant::now() })
    }

    pub(super) async fn is_open(&self) -> bool {
        // Between two calls nobody drives the runtime, so a close by the server is still unread. A request on that
        // connection would have an unknown outcome.
        for _ in 0..if self.used.elapsed() > LOOK { 3 } else { 0 } {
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
        patience: Patience<'_>,
    ) -> Result<hyper::Response<Incoming>, ConnectionError> {
        self.used = Instant::now();
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = method.parse().map_err(|_| not_sent(format!("{method} is not a method")))?;
        *request.uri_mut() = target.parse().map_err(|_| not_sent(format!("{target} is not a path")))?;
        *request.headers_mut() = headers;
        let ready = timeout(patience.silence, self.sender.ready()).await;
        ready.map_err(|_| not_sent("the connection is not ready in time"))?.map_err(not_sent)?;
        match self.line.wait(self.sender.send_request(request), patience, UPLOAD_TIME_MAX).await {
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
        patience: Patience<'_>,
    ) -> Result<HttpResponse, ConnectionError> {
        let response = self.begin(method, target, headers, body, patience).await?;
        self.whole(response, patience).await
    }

    /// Reads the whole body of a response.
    pub(super) async fn whole(
        &self,
        response: hyper::Response<Incoming>,
        patience: Patience<'_>,
    ) -> Result<HttpResponse, ConnectionError> {
        let (parts, body) = response.into_parts();
        match self.line.wait(Limited::new(body, ANSWER_BYTES_MAX).collect(), patience, Duration::MAX).await {
            Ok(Ok(body)) => {
                Ok(HttpResponse { status: parts.status.as_u16(), headers: parts.headers, body: body.to_bytes() })
            }
            Ok(Err(error)) => Err(ConnectionError::Sent(format!("the answer breaks off: {error}"))),
            Err(_) => Err(ConnectionError::Sent("the answer does not end in time".into())),
        }
    }
}

impl Line {
    /// Waits for `work`. The bytes that flow add at most `more_max`. The error is the limit that has ended the wait.
    async fn wait<T>(
        &self,
        work: impl Future<Output = T>,
        patience: Patience<'_>,
        more_max: Duration,
    ) -> Result<T, Duration> {
        let (began, first, mut work) = (Instant::now(), self.flow.bytes(), pin!(work));
        let (mut seen, mut moved, mut ask_after) = (first, Duration::ZERO, LOOK);
        loop {
            let earned = Duration::from_secs((seen - first) / RATE_MIN).min(more_max);
            let left = patience.silence.saturating_add(moved.min(earned)).saturating_sub(began.elapsed());
            if left.is_zero() {
                return Err(patience.silence);
            }
            if let Ok(done) = timeout(left.min(LOOK), &mut work).await {
                return Ok(done);
            }
            if self.flow.bytes() != seen {
                (seen, moved) = (self.flow.bytes(), began.elapsed());
            } else if let Some(choice) = patience.choice.filter(|_| began.elapsed() - moved >= ask_after) {
                ask_after *= 2;
                let (within, silence) = (choice.sign_of_life.min(left), began.elapsed() - moved);
                let is_hopeless = Box::pin(async {
                    timeout(within, self.ask_again()).await.is_err()
                        || silence >= ELECTION_TIME
                            && timeout(within + LOOKUP_TIMEOUT, self.is_cut_off(choice)).await == Ok(true)
                });
                let is_hopeless = tokio::select! {
                    biased;
                    done = &mut work => return Ok(done),
                    is_hopeless = timeout(left, is_hopeless) => is_hopeless == Ok(true),
                };
                if is_hopeless && self.flow.bytes() == seen {
                    return Err(choice.sign_of_life);
                }
            }
        }
    }

    /// Returns when a second connection gets any reaction, even a refusal.
    async fn ask_again(&self) -> Option<()> {
        ask_aside(&self.endpoint, self.peer, Request::head("/v1")).await.map(drop)
    }

    /// Returns whether this node knows no leader, while another node does. If no node has a majority, the client stays,
    /// because only this node can tell that a write was not done.
    async fn is_cut_off(&self, choice: Choice<'_>) -> bool {
        if knows_leader(self.endpoint.clone(), self.peer, choice.token.cloned()).await != Some(false) {
            return false;
        }
        let mut answers = JoinSet::new();
        for endpoint in choice.endpoints.iter() {
            let (own, token) = (self.peer, choice.token.cloned());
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
async fn ask_aside(endpoint: &Endpoint, at: SocketAddr, request: Builder) -> Option<hyper::Response<Incoming>> {
    let stream = TcpStream::connect(at).await.ok()?;
    let mut connection = HttpConnection::over(stream, endpoint, HANDSHAKE_TIMEOUT).await.ok()?;
    let request = request.header(header::HOST, endpoint.address()).body(Body::empty()).ok()?;
    connection.sender.send_request(request).await.ok()
}

/// Returns `None` if the server does not tell.
async fn knows_leader(endpoint: Endpoint, at: SocketAddr, token: Option<BearerToken>) -> Option<bool> {
    let mut request = Request::get("/v1/status");
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.as_str()));
    }
    let body = ask_aside(&endpoint, at, request).await?.into_body();
    let body = Limited::new(body, STATUS_BYTES_MAX).collect().await.ok()?.to_bytes();
    let status: Value = serde_json::from_slice(&body).ok()?;
    Some(!status.get("log")?.get("leader")?.is_null())
}

/// Returns the time that a body adds to a timeout: one second for each whole MiB.
pub(super) fn extra_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64 >> 20)
}
