//! The HTTP server, which serves all connections on one thread.

use super::auth::{self, AccessError, BearerToken};
use super::backend::StoreBackend;
use super::budget::Budgets;
use super::connections::AcceptedConnection;
use super::listener::{self, HttpLimits, RequestHandler};
use super::origins::{self, AllowedOrigins};
use super::pages::Site;
use super::problem::Problem;
use super::rate::Rates;
use super::server_thread::ServerThread;
use super::{routes, watch_token};
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;
use tokio::sync::{Semaphore, watch};

/// The response headers that pages of allowed origins can read.
const EXPOSED_HEADERS: &str = "etag, nodewright-index, nodewright-receipt, retry-after, www-authenticate";

/// The configuration of an HTTP server.
#[derive(Clone, Debug, Default)]
pub struct HttpOptions {
    /// The token that every request must include. Required unless the server listens on a loopback address.
    pub token: Option<BearerToken>,
    /// The origins whose web pages may use the REST API.
    pub origins: AllowedOrigins,
    /// Resource limits and timeouts.
    pub limits: HttpLimits,
    /// A page that shares the port.
    pub site: Option<Arc<Site>>,
}

/// State that all route handlers share.
pub(super) struct AppState {
    pub(super) store: Arc<dyn StoreBackend>,
    pub(super) options: HttpOptions,
    pub(super) watches: Arc<Semaphore>,
    pub(super) budgets: Budgets,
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
                budgets: Budgets::new(options.limits.transit_bytes),
                rates: Mutex::new(Rates::new(options.limits.requests_per_second)),
                options,
                stopping: stopping.clone(),
            });
            listener::serve(listener, stopping, front.options.limits.clone(), handler(front))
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

/// Sends each request to the page or to the REST API. Both have their own access rules.
fn handler(front: Arc<AppState>) -> RequestHandler {
    let router = routes::router(&front).with_state(());
    Arc::new(move |client, request| match &front.options.site {
        Some(site) if site.takes(request.uri().path()) => Box::pin(site.clone().answer(client, request)),
        _ => {
            let (front, router) = (front.clone(), router.clone());
            Box::pin(async move {
                let origin = front.options.origins.find(request.headers());
                let mut response = front.let_in(client.address, &client.connection, request, router).await;
                front.options.origins.expose(response.headers_mut(), origin, EXPOSED_HEADERS);
                response
            })
        }
    })
}

impl AppState {
    /// Answers a request, if its client may send one now.
    async fn let_in(
        &self,
        from: SocketAddr,
        connection: &AcceptedConnection,
        request: Request,
        router: Router,
    ) -> Response {
        let Ok(in_progress) = connection.request() else {
            let why = "too many other requests are being answered: nothing was done";
            let hint = "try again, or ask another node";
            return Problem::new(StatusCode::SERVICE_UNAVAILABLE, "connections", why, hint).into_response();
        };
        self.answer(from, request, router).await.map(|body| Body::new(in_progress.until_sent(body)))
    }

    async fn answer(&self, from: SocketAddr, request: Request, router: Router) -> Response {
        let may = self.rates.lock().unwrap_or_else(PoisonError::into_inner).take(from.ip(), Instant::now());
        if !may {
            let most = self.options.limits.requests_per_second;
            let why = format!("more than {most} requests a second come from {}", from.ip());
            let hint = "wait a second, and combine writes into batches";
            return Problem::new(StatusCode::TOO_MANY_REQUESTS, "rate", why, hint).into_response();
        }
        let is_preflight = origins::is_preflight(&request);
        match self.admit(&request, is_preflight) {
            Ok(()) if is_preflight => origins::preflight(request.headers()),
            Ok(()) => TowerToHyperService::new(router).call(request).await.into_response(),
            Err(error) => Problem::from(error).into_response(),
        }
    }

    fn admit(&self, request: &Request, is_preflight: bool) -> Result<(), AccessError> {
        let headers = request.headers();
        let is_allowed = self.options.origins.find(headers).is_some();
        match &self.options.token {
            None if is_allowed => auth::names_this_machine(headers),
            None if headers.contains_key(header::ORIGIN) => Err(AccessError::ForeignOrigin),
            None => auth::admit(None, headers),
            // Browsers send a preflight without the token.
            Some(_) if is_preflight => is_allowed.then_some(()).ok_or(AccessError::ForeignOrigin),
            Some(token) => match auth::admit(Some(token), headers) {
                Err(AccessError::NoToken) => watch_token::admit(token, request.uri()),
                checked => checked,
            },
        }
    }
}
