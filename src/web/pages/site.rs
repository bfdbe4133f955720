//! Answers the requests for one page. Each response, except to a health probe, has `default-src 'self'` and
//! `Cache-Control: no-store`.

use super::cluster::states;
use super::form::Fields;
use super::gate::{self, Gate};
use super::live::Streams;
use super::page::{self, FORM_BYTES_MAX, Page, PageReply, PageRequest, PageView, Scripts};
use crate::base::access_key::{AccessKey, Need, Right};
use crate::web::server::auth::{self, AccessError, BearerToken};
use crate::web::server::connections::{PERMIT_TIMEOUT, keep_until_sent};
use crate::web::server::exchange::{self, AfterClose, EVENT_STREAM, ExchangeRules, UNBUFFERED};
use crate::web::server::fair_semaphore::{FairSemaphore, Owner};
use crate::web::server::keys::KeyChecker;
use crate::web::server::limits::HttpLimits;
use crate::web::server::listener::{self, Client, Front, PortRules};
use crate::web::server::meaning::{self, OtherMeaning};
use crate::web::server::origins::WebOrigin;
use crate::web::server::probes::{Probe, Probes};
use crate::web::server::socket::Socket;
use crate::web::server::thread::ServerThread;
use axum_core::body::Body;
use axum_core::extract::Request;
use axum_core::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Body as _;
use hyper::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of requests on worker threads. Further requests wait for their turn.
const WORKERS_MAX: usize = 24;
/// Maximum number of uploads in memory.
const UPLOADS_MAX: usize = 2;
const BUSY: &str = "Too many requests are being answered. Nothing was done. Try again.";
const METRICS: &str = "/metrics";
const BODY_TIMEOUT: Duration = Duration::from_secs(120);

/// Headers of every response, except to a health probe.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'self'; img-src 'self' blob:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    // With `no-referrer`, browsers would send `Origin: null` for forms.
    ("referrer-policy", "same-origin"),
];

/// A page behind its gate.
pub struct Site {
    page: Arc<dyn Page>,
    gate: Gate,
    keys: Option<Arc<KeyChecker>>,
    probes: Option<Arc<Probes>>,
    streams: Streams,
    workers: FairSemaphore,
    uploads: FairSemaphore,
}

impl Site {
    /// Protects `page` with `token`. Requests may name an IP address, `localhost`, or one of `hosts`.
    /// Login addresses begin with `public_url`, if there is one.
    pub fn new(
        page: Arc<dyn Page>,
        token: BearerToken,
        hosts: Vec<String>,
        public_url: Option<WebOrigin>,
    ) -> Arc<Self> {
        Arc::new(Site {
            keys: page.keys(),
            probes: page.probes(),
            page,
            gate: Gate::new(token, hosts, public_url),
            streams: Streams::default(),
            workers: FairSemaphore::new(WORKERS_MAX),
            uploads: FairSemaphore::new(UPLOADS_MAX),
        })
    }

    /// Returns a new address with a one-time login, for a server that listens on `address`.
    pub(crate) fn login_url(&self, mut address: SocketAddr, is_tls: bool) -> io::Result<String> {
        if address.ip().is_unspecified() {
            address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
        }
        self.login_url_at(&address.to_string(), is_tls, None)
    }

    fn login_url_at(&self, host: &str, is_https: bool, key: Option<AccessKey>) -> io::Result<String> {
        let scheme = if is_https { "https" } else { "http" };
        self.gate.new_login(&format!("{scheme}://{host}"), key, now())
    }

    /// Returns whether the path belongs to the page, on a port that also has the REST API.
    pub(crate) fn takes(&self, path: &str) -> bool {
        matches!(path, "/" | "/login" | "/events") || path.starts_with("/assets/") || self.page.paths().contains(&path)
    }

    /// Answers one request.
    pub(crate) async fn answer(&self, client: &Client, request: Request) -> Response {
        if let Some((probe, probes)) = Probe::of(&request).zip(self.probes.as_ref()) {
            return probes.answer(probe).await;
        }
        let mut response = match client.connection.request() {
            Ok(in_progress) => self.route(client, request).await.map(|body| Body::new(in_progress.until_sent(body))),
            Err(_) => self.text(503, BUSY),
        };
        for (name, value) in HEADERS {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    async fn route(&self, client: &Client, request: Request) -> Response {
        let (head, body) = request.into_parts();
        let (headers, path, is_post) = (head.headers, head.uri.path(), head.method == Method::POST);
        if let Err(reason) = self.gate.check_source(&headers, is_post, client.is_tls) {
            return self.text(403, reason);
        }
        // HEAD is answered like GET, and the server drops the body. `/login` is excepted, because a link checker would
        // use up the one-time code.
        let is_head = head.method == Method::HEAD && path != "/login";
        if !is_post && !is_head && head.method != Method::GET {
            let allowed = if path == "/login" { "GET, POST" } else { "GET, HEAD, POST" };
            let refusal = self.text(405, &format!("This address takes only {allowed}."));
            return ([(header::ALLOW, allowed)], refusal).into_response();
        }
        if let Some(asset) = path.strip_prefix("/assets/").and_then(|name| page::asset(&*self.page, name)) {
            return self.response(asset);
        }
        let query = Fields::parse(head.uri.query().unwrap_or_default().as_bytes());
        let is_https = client.is_tls || forwarded(&headers, "x-forwarded-proto") == Some("https");
        if (is_post, path) == (false, "/login") {
            return self.log_in(query.get("code").unwrap_or_default(), &headers, is_https).await;
        }
        let key = match self.admit(&headers, path).await {
            Ok(key) => key,
            Err(why @ AccessError::UnconfirmedKey) => return self.text(503, &format!("Nothing was done: {why}.")),
            Err(_) => return self.refuse(&headers, is_https),
        };
        let right = match path {
            METRICS => Right::Monitor,
            states::PATH if is_post => Right::Operate,
            _ => Right::Read,
        };
        if let Some(Err(why)) = key.as_ref().map(|key| key.allows(Need::Everywhere(right))) {
            return self.text(403, &format!("Nothing was done: {why}."));
        }
        let owner = Owner::new(client.address.ip(), key.as_ref().map(AccessKey::name));
        match (is_post, path) {
            (true, "/login") => self.new_login(&headers, is_https, key),
            (false, "/events") => self.stream(client, &owner, key),
            _ => {
                let check =
                    || meaning::check_headers(&head.method, &headers).and(meaning::check_unconditional(&headers));
                if is_post && let Err(OtherMeaning { status, cause, remedy, .. }) = check() {
                    return self.text(status.as_u16(), &format!("Nothing was done, because {cause}: {remedy}."));
                }
                let request = PageRequest { is_post, path: path.into(), query, headers, body: Bytes::new() };
                self.response(self.ask_page(request, body, client, &owner).await)
            }
        }
    }

    /// Returns the access key behind a request, or `None` if the token is behind it.
    async fn admit(&self, headers: &HeaderMap, path: &str) -> Result<Option<AccessKey>, AccessError> {
        let keys = self.keys.as_ref().ok_or(AccessError::NoToken);
        match self.gate.key_in(headers) {
            // Alerts are needed most while there is no majority. So for `/metrics`, this node's own copy of the keys
            // then decides.
            Some(text) if path == METRICS => keys?.check_leniently(text).await.map(Some),
            Some(text) => keys?.check(text).await.map(Some),
            None if self.gate.has_token(headers) || self.gate.has_cookie(headers, now()) => Ok(None),
            None => {
                let cookies = gate::cookies(headers, now());
                let (name, cookie) = cookies.iter().find_map(|it| Some((it.key()?, it))).ok_or(AccessError::NoToken)?;
                keys?.find(name, |key| cookie.is_signed_by(&BearerToken::of_key(key))).await.map(Some)
            }
        }
    }

    async fn log_in(&self, code: &str, headers: &HeaderMap, is_https: bool) -> Response {
        // The redirect removes the code from the address bar.
        let to_page = self.response(PageReply::SeeOther("/".into()));
        match self.gate.log_in(code, headers, is_https, now()) {
            Some(cookie) => ([(header::SET_COOKIE, cookie)], to_page).into_response(),
            // The same browser opens the used address again.
            None if self.admit(headers, "/").await.is_ok() => to_page,
            None => self.refuse(headers, is_https),
        }
    }

    /// Responds with a new login address. The request must carry the token or an access key: if a cookie were enough, a
    /// stolen one could renew itself for ever.
    fn new_login(&self, headers: &HeaderMap, is_https: bool, key: Option<AccessKey>) -> Response {
        if !self.gate.has_token(headers) && self.gate.key_in(headers).is_none() {
            return self.refuse(headers, is_https);
        }
        match self.login_url_at(public_host(headers), is_https, key) {
            Ok(url) => self.text(200, &url),
            Err(error) => self.text(500, &error.to_string()),
        }
    }

    fn refuse(&self, headers: &HeaderMap, is_https: bool) -> Response {
        let own_address = format!("{}{}", if is_https { "https://" } else { "" }, public_host(headers));
        let is_browser = headers.get(header::ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"));
        let reply = match is_browser {
            true => document(&*self.page, 401, &page::login_needed(&own_address), Scripts::None),
            false => PageReply::text(401, "The token is missing or wrong. Nothing was done."),
        };
        ([(header::WWW_AUTHENTICATE, "Bearer")], self.response(reply)).into_response()
    }

    fn stream(&self, client: &Client, owner: &Owner, key: Option<AccessKey>) -> Response {
        let Ok(place) = client.connection.watch(owner) else {
            return self.text(503, "Too many tabs watch this page. Close some of them.");
        };
        let events = self.streams.open(&self.page, client.stopping.clone(), key.zip(self.keys.clone()));
        ([(header::CONTENT_TYPE, EVENT_STREAM)], UNBUFFERED, Body::new(keep_until_sent(place, events))).into_response()
    }

    /// Reads the body, and calls the page on a worker thread.
    async fn ask_page(&self, mut request: PageRequest, body: Body, client: &Client, owner: &Owner) -> PageReply {
        let (bytes_max, upload) = match self.page.upload_bytes_max(&request.path).filter(|_| request.is_post) {
            Some(bytes_max) => match client.connection.permit(&self.uploads, owner, BODY_TIMEOUT).await {
                Ok(permit) => (bytes_max, Some(permit)),
                Err(_) => return PageReply::text(503, BUSY),
            },
            None => (FORM_BYTES_MAX, None),
        };
        if body.size_hint().lower() > bytes_max as u64 {
            return PageReply::text(413, &format!("The request has more than {bytes_max} bytes. Nothing was done."));
        }
        match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, bytes_max).collect()).await {
            Ok(Ok(body)) => request.body = body.to_bytes(),
            Ok(Err(_)) => return PageReply::text(400, "The request is incomplete or too large. Nothing was done."),
            Err(_) => {
                let why: String = format!("The request did not arrive within {BODY_TIMEOUT:?}. Nothing was done.");
                return PageReply::text(400, &format!("{why} Send fewer files at once."));
            }
        }
        let Ok(worker) = client.connection.permit(&self.workers, owner, PERMIT_TIMEOUT).await else {
            return PageReply::text(503, BUSY);
        };
        let page = self.page.clone();
        let work = tokio::task::spawn_blocking(move || {
            // The thread keeps the permits, because the work goes on if the client disconnects.
            let _turns = (worker, upload);
            page.answer(&request).unwrap_or_else(|| match (request.is_post, request.path.as_str()) {
                (false, "/") => document(&*page, 200, &page.view(), Scripts::Live),
                _ => PageReply::text(404, "Nothing is at this address."),
            })
        });
        work.await.unwrap_or_else(|_| PageReply::text(500, "It is unknown whether this was done. Reload the page."))
    }

    fn text(&self, status: u16, line: &str) -> Response {
        self.response(PageReply::text(status, line))
    }

    fn response(&self, reply: PageReply) -> Response {
        match reply {
            PageReply::Content(status, content_type, content) => {
                let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
                (status, [(header::CONTENT_TYPE, content_type)], content).into_response()
            }
            PageReply::View(status, view) => self.response(document(&*self.page, status, &view, Scripts::Static)),
            PageReply::SeeOther(path) => (StatusCode::SEE_OTHER, [(header::LOCATION, path)]).into_response(),
        }
    }
}

impl Front for Site {
    async fn serve(self: Arc<Self>, socket: Socket, client: Client) -> io::Result<()> {
        let rules = ExchangeRules::new(&HttpLimits::default(), AfterClose::by_method);
        exchange::serve(socket, &client, rules, |request| self.answer(&client, request)).await
    }
}

impl std::fmt::Debug for Site {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Site({})", self.page.name())
    }
}

fn document(page: &dyn Page, status: u16, view: &PageView, scripts: Scripts) -> PageReply {
    let markup = page::document(page, view, scripts).as_str().to_owned();
    PageReply::Content(status, "text/html; charset=utf-8", markup.into())
}

/// Returns what the proxy next to the client says about the request. Any client can send these headers, so they must
/// never grant access.
fn forwarded<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()?.split(',').next().map(str::trim)
}

/// Returns the host and the port that the client has asked for.
fn public_host(headers: &HeaderMap) -> &str {
    forwarded(headers, "x-forwarded-host").unwrap_or(auth::host(headers))
}

fn now() -> u64 {
    auth::since_1970().as_secs()
}

/// A server for one page. Dropping the server stops it, and waits for calls of the page that are in progress.
pub struct PageServer {
    site: Arc<Site>,
    thread: ServerThread,
    is_tls: bool,
}

impl std::fmt::Debug for PageServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PageServer({})", self.local_addr())
    }
}

impl PageServer {
    /// Serves on a bound listener, on a thread of its own.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub(crate) fn start(listener: TcpListener, site: Arc<Site>, rules: PortRules) -> io::Result<Self> {
        let (served, is_tls) = (site.clone(), rules.certificate.is_some());
        let thread = ServerThread::start("pages", listener, Some(site.gate.token()), |listener, stopping| {
            listener::serve(listener, stopping, rules, served)
        })?;
        Ok(PageServer { site, thread, is_tls })
    }

    /// Returns the address on which the server listens.
    pub fn local_addr(&self) -> SocketAddr {
        self.thread.address()
    }

    /// Returns a new address that logs one browser in.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn login_url(&self) -> io::Result<String> {
        self.site.login_url(self.local_addr(), self.is_tls)
    }
}
