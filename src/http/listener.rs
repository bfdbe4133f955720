//! Accepts HTTP connections within their limits, for the REST API and for the pages.

use super::connections::{AcceptedConnection, Connections};
use super::server_thread::{accept, drain};
use super::write_timeout::WriteTimeout;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Longest head of a request, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Resource limits and timeouts of an HTTP server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HttpLimits {
    /// Maximum size of a request body, in bytes. A larger declared size is refused before reading.
    /// Default: 64 MiB, because escapes such as `\u00e9` can triple the size of a document.
    pub body_bytes: usize,
    /// Maximum total size of large request bodies, in bytes. Large responses have the same limit, and so have large
    /// events. Default: 256 MiB.
    pub transit_bytes: u32,
    /// Open connections, including watches. Default: 256. If more clients connect, idle connections are closed. At most
    /// three quarters may have a request in progress; a further request is answered with 503. See
    /// [`ConnectionLimit`](crate::connection_limit::ConnectionLimit).
    pub connections: usize,
    /// Maximum number of open watches. Default: 64.
    pub watches: usize,
    /// Maximum requests per second from one address, and also the burst size. Default: 50,000.
    pub requests_per_second: u32,
    /// Timeout for the head of a request, and for the idle time between requests. Default: 30 s.
    pub head_timeout: Duration,
    /// Timeout for a pause in the body of a request. The whole body has one more second for each 128 KiB. Default: 30 s.
    pub body_timeout: Duration,
    /// Timeout for a client that stops reading its response. Default: 30 s.
    pub write_timeout: Duration,
}

impl Default for HttpLimits {
    fn default() -> Self {
        let half_a_minute = Duration::from_secs(30);
        HttpLimits {
            body_bytes: 64 << 20,
            transit_bytes: 256 << 20,
            connections: 256,
            watches: 64,
            requests_per_second: 50_000,
            head_timeout: half_a_minute,
            body_timeout: half_a_minute,
            write_timeout: half_a_minute,
        }
    }
}

/// The sender of a request.
#[derive(Clone)]
pub(crate) struct Client {
    pub(super) address: SocketAddr,
    pub(super) connection: AcceptedConnection,
    /// Changes when the server stops.
    pub(super) stopping: watch::Receiver<bool>,
}

pub(super) type RequestHandler =
    Arc<dyn Fn(Client, Request) -> Pin<Box<dyn Future<Output = Response> + Send>> + Send + Sync>;

/// Serves connections until `stopping` changes.
pub(super) async fn serve(
    listener: tokio::net::TcpListener,
    mut stopping: watch::Receiver<bool>,
    limits: HttpLimits,
    handler: RequestHandler,
) {
    let (connections, mut tasks) = (Connections::new(limits.connections), JoinSet::new());
    while let Some((stream, from)) = accept(&listener, &mut stopping).await {
        while tasks.try_join_next().is_some() {} // remove finished tasks
        let connection = connections.connected(from.ip());
        let _ = stream.set_nodelay(true); // a failure only delays responses
        let client = Client { address: from, connection: connection.clone(), stopping: stopping.clone() };
        let handler = handler.clone();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let response = handler(client.clone(), request.map(Body::new));
            async move { Ok::<_, Infallible>(response.await) }
        });
        let mut http = hyper::server::conn::http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(limits.head_timeout).max_buf_size(HEAD_BYTES_MAX);
        let io = TokioIo::new(WriteTimeout::new(stream, connection.clone(), limits.write_timeout));
        let mut stopping = stopping.clone();
        tasks.spawn(async move {
            let serve = async {
                let mut http = std::pin::pin!(http.serve_connection(io, service));
                tokio::select! {
                    ended = http.as_mut() => ended,
                    _ = stopping.changed() => {
                        http.as_mut().graceful_shutdown();
                        http.await
                    }
                }
            };
            match connection.serve(serve).await {
                Some(Ok(())) => {}
                Some(Err(error)) => log::debug!(target: "nodewright::http", "the connection of {from} broke: {error}"),
                None => log::debug!(target: "nodewright::http", "the connection of {from} made room for another one"),
            }
        });
    }
    drop(listener);
    drain(tasks).await;
}
