//! Starts the REST API, and decides which requests reach its routes.

use super::backend::StoreBackend;
use super::body::{self, Budgets};
use super::feed::Feeds;
use super::problem::Problem;
use super::request::Caller;
use super::state::{AppState, HttpOptions, WorkPermits};
use super::{openapi, routes, watch_token};
use crate::web::server::auth::{self, AccessError};
use crate::web::server::exchange::ExchangeRules;
use crate::web::server::listener::{self, Client, Front, PortRules};
use crate::web::server::meter::Load;
use crate::web::server::probes::Probe;
use crate::web::server::rate::RateLimit;
use crate::web::server::socket::Socket;
use crate::web::server::thread::ServerThread;
use crate::web::server::{exchange, origins};
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

/// The response headers that pages of allowed origins can read.
const EXPOSED_HEADERS: &str = "etag, nodewright-index, nodewright-receipt, retry-after, www-authenticate";
/// All requests pass through the log, which runs on one thread at a time. So further threads would add little.
const THREADS_MAX: usize = 4;

/// A running HTTP server, which stops when it is dropped.
pub struct HttpServer(ServerThread);

impl HttpServer {
    /// Serves on a bound listener, on threads of its own.
    ///
    /// # Errors
    /// The thread cannot be started, or the token is missing for a non-loopback address.
    pub fn start(listener: TcpListener, options: HttpOptions, store: Arc<dyn StoreBackend>) -> io::Result<Self> {
        let token = options.token.clone();
        let serving = ServerThread::start("http", listener, token.as_ref(), |listener, stopping| {
            let limits = options.limits.clone();
            let threads_max = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(THREADS_MAX));
            let rules = PortRules {
                threads_max,
                meter: options.meter.clone(),
                ..PortRules::new(&limits, options.certificate.clone())
            };
            let state = Arc::new(AppState {
                feeds: Feeds::new(store.clone()),
                store,
                description: openapi::description(options.token.is_some()).to_string(),
                permits: WorkPermits::default(),
                budgets: Budgets::new(limits.transit_bytes),
                options,
                stopping: stopping.clone(),
            });
            let rates = RateLimit::new(limits.requests_per_second);
            listener::serve(listener, stopping, rules, Arc::new(RestFront { state, rates }))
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

/// The routes behind their access rules.
struct RestFront {
    state: Arc<AppState>,
    rates: RateLimit,
}

impl Front for RestFront {
    async fn serve(self: Arc<Self>, socket: Socket, client: Client) -> io::Result<()> {
        let rules = ExchangeRules::new(&self.state.options.limits, routes::after_close);
        exchange::serve(socket, &client, rules, |request| self.dispatch(&client, request)).await
    }
}

impl RestFront {
    /// Sends a request to the page or to the REST API. Both have their own access rules.
    async fn dispatch(&self, client: &Client, request: Request) -> Response {
        let HttpOptions { site, origins, probes, .. } = &self.state.options;
        if let Some((probe, probes)) = Probe::of(&request).zip(probes.as_ref()) {
            return Box::pin(probes.answer(probe)).await;
        }
        if let Some(site) = site.as_ref().filter(|site| site.takes(request.uri().path())) {
            // Boxed, because this large future would otherwise enlarge the future of every request.
            return Box::pin(site.answer(client, request)).await;
        }
        let origin = origins.find(request.headers());
        let mut response = self.serve_request(client, request).await;
        origins.expose(response.headers_mut(), origin, EXPOSED_HEADERS);
        // Without this header, a cache may guess a lifetime, and serve an old document (RFC 9111, section 4.2.2).
        response.headers_mut().entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache"));
        response
    }

    /// Answers a request, unless too many others are in progress.
    async fn serve_request(&self, client: &Client, request: Request) -> Response {
        let in_progress = match client.connection.request() {
            Ok(in_progress) => in_progress,
            Err(no_room) => return Problem::from(no_room).into_response(),
        };
        self.answer(client, request).await.map(|body| Body::new(in_progress.until_sent(body)))
    }

    async fn answer(&self, client: &Client, request: Request) -> Response {
        let from = client.address;
        if !self.rates.allows(from.ip()) {
            self.state.options.meter.record(Load::Refused);
            let most = self.state.options.limits.requests_per_second;
            let why = format!("more than {most} requests a second come from {}", from.ip());
            let hint = "wait a second, and combine writes into batches";
            return Problem::new(StatusCode::TOO_MANY_REQUESTS, "rate", why, hint).into_response();
        }
        let is_preflight = origins::is_preflight(&request);
        match self.admit(request.headers(), request.uri(), is_preflight).await {
            Ok(_) if is_preflight => origins::preflight(request.headers()),
            Ok(caller) => {
                let key = caller.key().cloned().zip(self.state.options.keys.clone());
                let response = routes::answer(&self.state, caller, client, request).await;
                let Some((key, checker)) = key else { return response };
                let key_ends = move || {
                    let (key, checker) = (key.clone(), checker.clone());
                    async move { _ = checker.ended(&key).await }
                };
                body::cut_off(response, &client.connection, key_ends).await.unwrap_or_else(IntoResponse::into_response)
            }
            Err(error) => Problem::from(error).into_response(),
        }
    }

    async fn admit(&self, headers: &HeaderMap, uri: &Uri, is_preflight: bool) -> Result<Caller, AccessError> {
        let HttpOptions { token, keys, origins, .. } = &self.state.options;
        let is_allowed = origins.find(headers).is_some();
        let by_token = match token {
            None if is_allowed => auth::names_this_machine(headers),
            None if headers.contains_key(header::ORIGIN) => Err(AccessError::ForeignOrigin),
            None => auth::admit(None, headers),
            // Browsers send a preflight without the token.
            Some(_) if is_preflight => {
                return is_allowed.then_some(Caller::Unlimited).ok_or(AccessError::ForeignOrigin);
            }
            Some(token) => auth::admit(Some(token), headers),
        };
        // A key's rights apply even where no token is needed. Otherwise a test on the local machine would succeed with
        // rights that the key lacks.
        if let Some((text, keys)) = auth::key_in(token.as_ref(), headers).zip(keys.as_ref())
            && (token.is_some() || by_token.is_ok())
        {
            return Ok(Caller::Key(Arc::new(keys.check(text).await?)));
        }
        match (by_token, token) {
            (Err(AccessError::NoToken), Some(token)) => watch_token::admit(token, keys.as_deref(), uri).await,
            (checked, _) => checked.map(|()| Caller::Unlimited),
        }
    }
}
