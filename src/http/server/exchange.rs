//! HTTP/1.1 on one connection: one request at a time.

use super::connections::AcceptedConnection;
use super::limits::HttpLimits;
use super::listener::Client;
use super::shared_socket::SharedSocket;
use super::socket::Socket;
use super::unread::UnreadBody;
use super::write_timeout::WriteTimeout;
use axum_core::extract::Request;
use axum_core::response::Response;
use hyper::body::Incoming;
use hyper::http::{HeaderValue, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::SockRef;
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// Longest head of a request, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The header that makes nginx pass each event of a stream on at once. By default, nginx fills a buffer first.
pub(crate) const UNBUFFERED: [(&str, &str); 1] = [("x-accel-buffering", "no")];

/// When a connection ends.
#[derive(Clone, Copy)]
pub(crate) struct ExchangeRules {
    /// Timeout for the head of a request, and for the idle time between requests.
    pub(crate) head_timeout: Duration,
    /// Timeout for a client that stops reading its response.
    pub(crate) write_timeout: Duration,
    /// Whether a client that has closed its write side still gets its response. Otherwise its request is cancelled.
    pub(crate) half_close: bool,
}

impl From<&HttpLimits> for ExchangeRules {
    fn from(limits: &HttpLimits) -> Self {
        ExchangeRules { head_timeout: limits.head_timeout, write_timeout: limits.write_timeout, half_close: false }
    }
}

/// A socket that discards its unsent bytes if its connection is cut. The system would still deliver them.
struct ResetIfCut<'a> {
    socket: SharedSocket,
    connection: &'a AcceptedConnection,
}

impl Drop for ResetIfCut<'_> {
    fn drop(&mut self) {
        if self.connection.is_cut() {
            // The socket closes in any case.
            let _ = SockRef::from(self.socket.lock().tcp()).set_linger(Some(Duration::ZERO));
        }
    }
}

/// Calls `answer` for each request. When the server stops, the request in progress is the last one.
pub(crate) async fn serve<F: Future<Output = Response> + Send>(
    socket: Socket,
    client: &Client,
    rules: ExchangeRules,
    answer: impl Fn(Request) -> F + Send,
) -> io::Result<()> {
    let guarded = ResetIfCut { socket: SharedSocket::new(socket), connection: &client.connection };
    serve_stream(guarded.socket.clone(), &guarded.socket, client, rules, answer).await
}

/// Like [`serve`], for a socket from which the bytes `said` were read already.
#[cfg(all(feature = "ring", feature = "http"))]
pub(crate) async fn serve_after<F: Future<Output = Response> + Send>(
    socket: SharedSocket,
    said: bytes::Bytes,
    client: &Client,
    rules: ExchangeRules,
    answer: impl Fn(Request) -> F + Send,
) -> io::Result<()> {
    let (read, write) = (socket.clone(), socket.clone());
    let guarded = ResetIfCut { socket, connection: &client.connection };
    let rewound = tokio::io::join(tokio::io::AsyncReadExt::chain(io::Cursor::new(said), read), write);
    serve_stream(rewound, &guarded.socket, client, rules, answer).await
}

async fn serve_stream<F: Future<Output = Response> + Send>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send,
    socket: &SharedSocket,
    client: &Client,
    rules: ExchangeRules,
    answer: impl Fn(Request) -> F + Send,
) -> io::Result<()> {
    client.stalls.watch(socket.close_watch());
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        client.stalls.request_begins();
        let (request, unread) = UnreadBody::track(request);
        let response = answer(request);
        async move {
            let mut response = response.await;
            // Nothing tells later requests from those that have waited behind this one.
            if client.may_have_waited() {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            unread.settle(&mut response).await;
            Ok::<_, Infallible>(response)
        }
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(rules.head_timeout)
        .max_buf_size(HEAD_BYTES_MAX)
        .half_close(rules.half_close);
    let io = TokioIo::new(WriteTimeout::new(stream, client.connection.clone(), rules.write_timeout));
    let mut http = std::pin::pin!(http.serve_connection(io, service));
    let mut stopping = client.stopping.clone();
    let ended = tokio::select! {
        ended = http.as_mut() => ended,
        _ = stopping.changed() => {
            http.as_mut().graceful_shutdown();
            http.await
        }
    };
    ended.map_err(io::Error::other)
}
