//! The HTTP server, which serves all connections on one thread.

use super::auth::{self, BearerToken};
use super::backend::StoreBackend;
use super::connections::{AcceptedConnection, Connections};
use super::problem::Problem;
use super::rate::Rates;
use super::routes;
use super::server_thread::{ServerThread, accept, drain};
use super::write_timeout::WriteTimeout;
use axum::body::Body;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

/// Longest head of a request, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Resource limits and timeouts of an HTTP server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HttpLimits {
    /// Maximum size of a request body, in bytes. Default: 4 MiB. A larger declared size is refused before reading.
    pub body_bytes: usize,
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
    /// Timeout for the body of a request. Default: 30 s.
    pub body_timeout: Duration,
    /// Timeout for a client that stops reading its response. Default: 30 s.
    pub write_timeout: Duration,
}

impl Default for HttpLimits {
    fn default() -> Self {
        let half_a_minute = Duration::from_secs(30);
        HttpLimits {
            body_bytes: 4 << 20,
            connections: 256,
            watches: 64,
            requests_per_second: 50_000,
            head_timeout: half_a_minute,
            body_timeout: half_a_minute,
            write_timeout: half_a_minute,
        }
    }
}

/// The configuration of an HTTP server.
#[derive(Clone, Debug, Default)]
pub struct HttpOptions {
    /// The token that every request must include. Required unless the server listens on a loopback address.
    pub token: Option<BearerToken>,
    /// Resource limits and timeouts.
    pub limits: HttpLimits,
}

/// State that all route handlers share.
pub(super) struct AppState {
    pub(super) store: Arc<dyn StoreBackend>,
    pub(super) options: HttpOptions,
    pub(super) watches: Arc<Semaphore>,
    /// Locked only briefly, and only by the server thread.
    rates: Mutex<Rates>,
    /// Changes when the server stops: streams end then.
    pub(super) stopping: watch::Receiver<bool>,
}

/// A running HTTP server, which stops when it is dropped.
pub struct HttpServer(ServerThread);

impl HttpServer {
    /// Serves on a bound listener, on a thread of its own.
    ///
    /// # Errors
    /// The thread cannot be started, or the token is missing for a non-loopback address.
    pub fn start(listener: TcpListener, options: HttpOptions, store: Arc<dyn StoreBackend>) -> io::Result<Self> {
        let token = options.token.clone();
        let serving = ServerThread::start("http", listener, token.as_ref(), |listener, stopping| {
            let front = Arc::new(AppState {
                store,
                watches: Arc::new(Semaphore::new(options.limits.watches)),
                rates: Mutex::new(Rates::new(options.limits.requests_per_second)),
                options,
                stopping,
            });
            serve(listener, front)
        });
        serving.map(HttpServer)
    }

    /// Returns the address on which the server listens.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.address()
    }

    /// Stops the server. Blocks for up to two seconds, so that requests in progress can finish.
    #[cfg(feature = "lab")]
    pub fn stop(&mut self) {
        self.0.stop();
    }
}

impl std::fmt::Debug for HttpServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Server({})", self.0.address())
    }
}

async fn serve(listener: tokio::net::TcpListener, front: Arc<AppState>) {
    let limits = &front.options.limits;
    let (connections, mut tasks) = (Connections::new(limits.connections), JoinSet::new());
    let (mut stopping, router) = (front.stopping.clone(), routes::router(&front));
    while let Some((stream, from)) = accept(&listener, &mut stopping).await {
        while tasks.try_join_next().is_some() {} // remove finished tasks
        let connection = connections.connected(from.ip());
        let _ = stream.set_nodelay(true); // a failure only delays responses
        let gate = (front.clone(), connection.clone());
        let service = router.clone().layer(middleware::from_fn(move |request: Request, next: Next| {
            let (front, connection) = gate.clone();
            async move { front.let_in(from, &connection, request, next).await }
        }));
        let mut http = hyper::server::conn::http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(limits.head_timeout).max_buf_size(HEAD_BYTES_MAX);
        let io = TokioIo::new(WriteTimeout::new(stream, connection.clone(), limits.write_timeout));
        let mut stopping = front.stopping.clone();
        tasks.spawn(async move {
            let serve = async {
                let mut http = std::pin::pin!(http.serve_connection(io, TowerToHyperService::new(service)));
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

impl AppState {
    /// Answers a request, if its client may send one now.
    async fn let_in(
        &self,
        from: SocketAddr,
        connection: &AcceptedConnection,
        request: Request,
        next: Next,
    ) -> Response {
        let Ok(in_progress) = connection.request() else {
            let why = "too many other requests are being answered: nothing was done";
            let hint = "try again, or ask another node";
            return Problem::new(StatusCode::SERVICE_UNAVAILABLE, "connections", why, hint).into_response();
        };
        self.answer(from, request, next).await.map(|body| Body::new(in_progress.until_sent(body)))
    }

    async fn answer(&self, from: SocketAddr, request: Request, next: Next) -> Response {
        let may = self.rates.lock().unwrap_or_else(PoisonError::into_inner).take(from.ip(), Instant::now());
        if !may {
            let most = self.options.limits.requests_per_second;
            let why = format!("more than {most} requests a second come from {}", from.ip());
            let hint = "wait a second, and combine writes into batches";
            return Problem::new(StatusCode::TOO_MANY_REQUESTS, "rate", why, hint).into_response();
        }
        match auth::check(self.options.token.as_ref(), request.headers()) {
            Ok(()) => next.run(request).await,
            Err(problem) => problem.into_response(),
        }
    }
}
