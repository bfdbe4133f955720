//! An HTTP client for a cluster. Sends each request to one node, and retries on the next node when that is safe.
//!
//! ```no_run
//! use nodewright::documents::HttpClient;
//! use serde_json::json;
//!
//! # fn main() -> Result<(), nodewright::documents::Problem> {
//! let mut client = HttpClient::new(["127.0.0.1:8080", "127.0.0.1:8081"]);
//! client.create_collection("people")?;
//! let ada = client.insert("people", &json!({"name": "Ada", "born": 1815}))?;
//! println!("{:?} is synced on {} nodes, at index {}", ada.value.id, ada.synced, ada.index);
//! let page = client.find("people", &json!({"filter": {"born": {"$lt": 1900}}}))?;
//! println!("{}", page["documents"]);
//! # Ok(())
//! # }
//! ```
//!
//! **Guarantee.** Each write has its own idempotency key, so it takes effect at most once, even with retries on other
//! nodes. The client retries until the timeout. The error then says whether the outcome is *not done* or *unknown*.
//! For an unknown outcome, the error includes the key.
//!
//! **Order.** A client is one *session*: it numbers its keys, and the log refuses a number below the last one that it has
//! applied. So a write with an unknown outcome takes effect before the client's next successful write, or never.
//!
//! Only a node's receipt makes a write a success. The answer of any other server is an error with the code `foreign`.
//! The client follows no redirect.

mod connection;
mod events;
mod proof;

use super::problem::Problem;
use super::{IDEMPOTENCY_KEY, RECEIPT, body};
use crate::base::error::Effect;
use crate::base::time::{CENTURY, Time};
use crate::protocol::replicated_log::{IdempotencyKey, KEYED_TIMEOUT_MAX, NumberedKeys};
use crate::runtime::transport::TransportClock;
use crate::service::documents::{IndexSpec, WriteReceipt, Written, json};
use crate::web::server::auth::BearerToken;
use crate::web::server::limits::BODY_BYTES_MAX;
use crate::web::tls::{Endpoint, Endpoints, HandshakeError, TrustedRoots};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use bytes::Bytes;
use connection::{ConnectionError, Dialler, Failover, HttpConnection, WaitLimits};
use proof::{Proof, ReceiptBody};
use serde::Deserialize;
use serde_json::{Value, json};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::time::{Duration, Instant};

pub use events::{ServerEvent, ServerEvents};

/// Default timeout of a call, including retries.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A node answers at its deadline; the client waits a little longer.
const GRACE: Duration = Duration::from_secs(3);
/// The longest wait for the answer to a probe, if another node could take the request.
const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(3);
/// Pause after each round of attempts on all nodes.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
/// The error code of a refused TLS handshake. Only other certificates or addresses can fix that, and no retry.
const TLS: &str = "tls";

/// A blocking client that makes one call at a time. Create one client per thread.
pub struct HttpClient {
    token: Option<BearerToken>,
    timeout: Duration,
    /// The idempotency key of the next write, and whether an earlier call may have sent it.
    key: Option<(IdempotencyKey, bool)>,
    numbered: NumberedKeys,
    /// Whether a problem names a key that the client has chosen itself.
    names_own_keys: bool,
    runtime: tokio::runtime::Runtime,
    connection: Option<HttpConnection>,
    dialler: Dialler,
}

/// A request to a route.
#[derive(Clone, Debug)]
pub struct HttpClientRequest {
    method: &'static str,
    path: String,
    query: String,
    body: Bytes,
    /// Whether the request is safe to retry without an idempotency key.
    reads: bool,
    headers: Vec<(&'static str, String)>,
}

impl HttpClientRequest {
    /// A request without a body. Parts of the path are encoded by [`segment`].
    pub fn new(method: &'static str, path: impl Into<String>) -> Self {
        let (path, reads) = (path.into(), method == "GET");
        HttpClientRequest { method, path, query: String::new(), body: Bytes::new(), reads, headers: Vec::new() }
    }

    /// Sets a JSON body.
    #[must_use]
    pub fn json(self, body: &Value) -> Self {
        HttpClientRequest { body: body.to_string().into(), ..self }
    }

    /// Sets a body that is already serialized as JSON.
    #[must_use]
    pub fn body(self, body: impl Into<Bytes>) -> Self {
        HttpClientRequest { body: body.into(), ..self }
    }

    /// Marks the request as a read, regardless of its method. Reads are retried without an idempotency key.
    #[must_use]
    pub fn idempotent(self) -> Self {
        HttpClientRequest { reads: true, ..self }
    }

    /// Adds the query parameter `name=value`.
    #[must_use]
    pub fn query(mut self, name: &str, value: &str) -> Self {
        self.query += if self.query.is_empty() { "?" } else { "&" };
        self.query += &format!("{name}={}", segment(value));
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }
}

/// Percent-encodes `text` as a path segment. Only ASCII letters, digits and `-_.~` stay unchanged.
pub fn segment(text: &str) -> String {
    crate::base::words::percent_encoded(text)
}

/// A successful response.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    /// Its status.
    pub status: u16,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body.
    pub body: Bytes,
}

impl HttpResponse {
    /// The body as JSON.
    ///
    /// # Errors
    /// The body is not valid JSON, so the server is probably another program.
    pub fn value(&self) -> Result<Value, Problem> {
        json::parse(&self.body).map_err(|error| foreign(&error.to_string()))
    }

    /// Like [`HttpResponse::value`], but each `document` in the member `list` stays JSON text, in a string. Parsing a large
    /// document would take many times its size.
    #[cfg(feature = "cli")]
    pub(crate) fn page(&self, list: &str) -> Result<Value, Problem> {
        Ok(crate::service::documents::compact::outline(&self.compact()?, &["document"], list))
    }

    /// Returns the body as checked, compact text.
    #[cfg(feature = "cli")]
    pub(crate) fn compact(&self) -> Result<Vec<u8>, Problem> {
        let text = crate::service::documents::compact::compact(&self.body, usize::MAX);
        text.map_err(|fault| foreign(&fault.to_string()))
    }

    /// Returns the receipt header of a write.
    pub fn receipt(&self) -> Option<&str> {
        self.headers.get(RECEIPT)?.to_str().ok()
    }
}

/// The result of one attempt on one node.
enum HttpAttempt {
    Answered(HttpResponse),
    /// The refusal is final.
    Refused(Problem),
    /// Nothing was done; another node may do it.
    NotDone(Problem),
    /// The request may have taken effect.
    Unknown(Problem),
    /// Another program has answered, and would give that answer again.
    Foreign(Problem),
}

impl HttpClient {
    /// Creates a client for the nodes with these HTTP addresses. Connects on the first call.
    ///
    /// An address is `host:port`, `http://host:port` or `https://host:port`. With `https://`, the client trusts the
    /// system's certificate authorities, or those of [`HttpClient::trust`]. If no node has an acceptable certificate,
    /// a call fails at once as *not done*, with the code `tls` and the cause.
    ///
    /// # Panics
    /// If the process has no file descriptors left for a tokio runtime.
    pub fn new<A: Into<String>>(addresses: impl IntoIterator<Item = A>) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build();
        HttpClient {
            token: None,
            timeout: TIMEOUT,
            key: None,
            numbered: NumberedKeys::new(new_key() as u64),
            names_own_keys: true,
            runtime: runtime.expect("a process has a few descriptors left"),
            connection: None,
            dialler: Dialler::new(Endpoints::new(addresses)),
        }
    }

    /// Sets the bearer token that the nodes require.
    #[must_use]
    pub fn token(mut self, token: BearerToken) -> Self {
        self.token = Some(token);
        self
    }

    /// Trusts only these certificate authorities. Addresses without a scheme then use TLS, too.
    ///
    /// ```no_run
    /// use nodewright::documents::{HttpClient, TrustedRoots};
    ///
    /// let client = HttpClient::new(["https://alpha.example:8080"]).trust(TrustedRoots::load("ca.crt")?);
    /// # Ok::<(), nodewright::documents::TlsError>(())
    /// ```
    #[must_use]
    pub fn trust(mut self, roots: TrustedRoots) -> Self {
        self.dialler.trust(roots);
        // An open connection was not checked against these authorities.
        self.connection = None;
        self
    }

    /// Sets the timeout of each call, including retries. Default: 10 s. Each whole MiB of a body adds one second,
    /// and a transfer goes on while at least 8 KiB a second flow. If there is another node, a frozen or cut-off one is
    /// left after about 4 s. A write is sent only in the first 5 minutes, so that it does not outlast its
    /// idempotency key.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(CENTURY);
        self
    }

    /// Sets the idempotency key of the next call. Use this to retry a write whose outcome is unknown. If the client has chosen
    /// that key, retry before the next other write, which replaces the outcome. A key of your own is outside the client's order.
    pub fn idempotency_key(&mut self, key: IdempotencyKey) {
        self.key = Some((key, true));
    }

    /// Like [`HttpClient::idempotency_key`], for a key that nobody has sent yet.
    #[cfg(feature = "cli")]
    pub(crate) fn unused_key(&mut self, key: IdempotencyKey) {
        self.key = Some((key, false));
    }

    /// Makes errors name only the idempotency keys that the caller has set, and not those that the client generates. On
    /// the command line, a user would pass a generated key to `--key`, where it would replace the key of a write that
    /// may have been done.
    #[cfg(feature = "cli")]
    #[must_use]
    pub(crate) fn hiding_own_keys(self) -> Self {
        HttpClient { names_own_keys: false, ..self }
    }

    /// The address in use, or to be tried next.
    pub fn address(&self) -> &str {
        self.dialler.address()
    }

    /// Sends a request and blocks until the response arrives. Retries until the timeout when that is safe.
    ///
    /// # Errors
    /// [`Problem::state`] says whether the request took effect.
    pub fn call(&mut self, request: HttpClientRequest) -> Result<HttpResponse, Problem> {
        if request.reads {
            return self.call_with_key(&request, 0, KeyLifetime::new(false));
        }
        let names_key: bool = self.names_own_keys || self.key.is_some();
        let (key, may_be_used) =
            self.key.take().unwrap_or_else(|| (self.numbered.next_key().unwrap_or_else(new_key), false));
        let outcome = self.call_with_key(&request, key, KeyLifetime::new(may_be_used));
        outcome.map_err(|problem| match problem.state {
            Effect::Unknown if !names_key => Problem { hint: String::new(), ..problem },
            _ => problem,
        })
    }

    fn call_with_key(
        &mut self,
        request: &HttpClientRequest,
        key: IdempotencyKey,
        mut lifetime: KeyLifetime,
    ) -> Result<HttpResponse, Problem> {
        // The server would close the connection during the upload, and the outcome would seem unknown.
        if request.body.len() > BODY_BYTES_MAX {
            return Err(body::too_long(BODY_BYTES_MAX));
        }
        let until = Instant::now() + self.timeout + connection::extra_time(request.body.len());
        let (mut tried, mut unknown): (usize, Option<Problem>) = (0, None);
        // Attempts in a row that failed at TLS or at another program. One bad address must not stop the client.
        let mut permanent_failures: usize = 0;
        loop {
            lifetime.begin_attempt();
            let time_to_send = || if request.reads { Duration::MAX } else { lifetime.left() };
            let left = until.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
            // Fail over early only in the first round. If all nodes were silent, they are probably just slow.
            let may_fail_over = tried < self.round().max(2);
            let attempt = self.attempt(request, key, left, may_fail_over, time_to_send);
            let is_foreign = matches!(attempt, HttpAttempt::Foreign(_));
            let problem = match attempt {
                HttpAttempt::Answered(reply) => return Ok(reply),
                HttpAttempt::Refused(problem) => {
                    return Err(match unknown {
                        Some(unknown) if !request.reads && !self.settles_all_attempts(&problem, key, until) => {
                            let message = format!("{}; a retry was refused: {}", unknown.message, problem.message);
                            with_key(Problem { message, ..unknown }, key)
                        }
                        _ => problem,
                    });
                }
                HttpAttempt::NotDone(problem) => problem,
                HttpAttempt::Foreign(problem) if problem.state == Effect::NotDone => problem,
                HttpAttempt::Unknown(problem) | HttpAttempt::Foreign(problem) => unknown.insert(problem).clone(),
            };
            self.leave_node();
            tried += 1;
            permanent_failures = if is_foreign || problem.code == TLS { permanent_failures + 1 } else { 0 };
            if unknown.is_some() {
                lifetime.mark_used();
            }
            let over = Instant::now() + ROUND_PAUSE >= until || !request.reads && lifetime.is_over();
            if over || permanent_failures >= self.round() {
                return Err(match unknown {
                    Some(unknown) if !request.reads => with_key(unknown, key),
                    _ => problem,
                });
            }
            if tried.is_multiple_of(self.dialler.names()) {
                std::thread::sleep(ROUND_PAUSE); // all nodes were tried: wait for an election or a restart
            }
        }
    }

    /// Returns how many attempts it takes to try every node once.
    pub(crate) fn round(&self) -> usize {
        self.dialler.round()
    }

    /// Closes the connection, and makes the next call try another node first.
    pub(crate) fn leave_node(&mut self) {
        self.connection = None;
        self.dialler.demote_current();
    }

    /// Returns whether `refusal` also holds for the earlier attempts with `key`. Only the log knows these attempts, so a
    /// refusal before the log, such as a wrong token, proves nothing.
    fn settles_all_attempts(&mut self, refusal: &Problem, key: IdempotencyKey, until: Instant) -> bool {
        // These refusals come after the log, but differ from the outcome that the log stores for the key.
        if refusal.state == Effect::Done
            || ["key_reused", "duplicates", "index_refused"].contains(&refusal.code.as_str())
        {
            return true;
        }
        let request = HttpClientRequest::new("GET", format!("/v1/outcome/{key:032x}"));
        let left = until.saturating_duration_since(Instant::now()).max(ROUND_PAUSE);
        match self.attempt(&request, key, left, false, || Duration::MAX) {
            HttpAttempt::Answered(reply) => reply.value().is_ok_and(|outcome| outcome["state"] == "not_done"),
            _ => false,
        }
    }

    /// Sends the request to the current node once. With `may_fail_over`, a node that is frozen or partitioned is given
    /// up before `left` has passed. `time_to_send` returns for how much longer the request may still enter the log.
    fn attempt(
        &mut self,
        request: &HttpClientRequest,
        key: IdempotencyKey,
        left: Duration,
        may_fail_over: bool,
        time_to_send: impl Fn() -> Duration,
    ) -> HttpAttempt {
        if self.dialler.names() == 0 {
            return HttpAttempt::Refused(unreachable("no address is known", "name one"));
        }
        let endpoint = self.dialler.endpoint();
        let mut headers = HeaderMap::new();
        let mut put = |name: header::HeaderName, value: &str| {
            if let Ok(value) = HeaderValue::from_str(value) {
                headers.insert(name, value);
            }
        };
        put(header::HOST, endpoint.address());
        put(header::CONTENT_TYPE, "application/json");
        if let Some(token) = &self.token {
            put(header::AUTHORIZATION, &format!("Bearer {}", token.as_str()));
        }
        if !request.reads {
            put(header::HeaderName::from_static(IDEMPOTENCY_KEY), &format!("{key:032x}"));
        }
        for (name, value) in &request.headers {
            // Without its header, a conditional write would become an unconditional one.
            if HeaderValue::from_str(value).is_err() {
                let why = format!("the header {name} has a control character (nothing was sent)");
                return HttpAttempt::Refused(Problem::new(StatusCode::BAD_REQUEST, "bad_header", why, "remove it"));
            }
            put(header::HeaderName::from_static(name), value);
        }
        let (kept, began) = (self.connection.take(), Instant::now());
        let result = self.runtime.block_on(async {
            let kept = match kept {
                Some(connection) if connection.is_open().await => Some(connection),
                _ => None,
            };
            let mut connection = match kept {
                Some(connection) => connection,
                None => HttpConnection::open(&mut self.dialler, &endpoint, left).await?,
            };
            // Check just before sending, because the process may have been paused until after the key's lifetime.
            if time_to_send().is_zero() {
                return Err(ConnectionError::NotSent("the 5 minutes for a write are over".into()));
            }
            let left = left.saturating_sub(began.elapsed());
            let separator = if request.query.is_empty() { '?' } else { '&' };
            let within = left.min(time_to_send()).min(Duration::from_secs(290)).as_millis().max(1);
            let target = format!("{}{}{separator}within={within}ms", request.path, request.query);
            let failover = Failover {
                probe_timeout: probe_timeout(left),
                endpoints: self.dialler.endpoints(),
                token: self.token.as_ref(),
            };
            let can_fail_over = may_fail_over && self.dialler.round() > 1;
            let limits = WaitLimits { silence: left + GRACE, failover: can_fail_over.then_some(failover) };
            let reply = connection.ask(request.method, &target, headers, request.body.clone(), limits).await?;
            Ok((connection, reply))
        });
        match result {
            Ok((connection, reply)) => {
                self.connection = Some(connection);
                classify(request, reply, &endpoint)
            }
            Err(ConnectionError::NotSent(why)) => HttpAttempt::NotDone(unreachable(
                &format!("{endpoint} cannot be reached: {why}"),
                "is a node running there?",
            )),
            Err(ConnectionError::Tls(error)) => HttpAttempt::NotDone(no_handshake(&endpoint, error)),
            Err(ConnectionError::Sent(why)) => HttpAttempt::Unknown(Problem {
                state: Effect::Unknown,
                ..unreachable(&format!("{endpoint} did not answer: {why}"), "")
            }),
        }
    }
}

/// Returns the part of the time `left` in which a node must answer a probe.
fn probe_timeout(left: Duration) -> Duration {
    (left / 3).clamp(Duration::from_millis(500), PROBE_TIMEOUT_MAX)
}

fn classify(request: &HttpClientRequest, reply: HttpResponse, endpoint: &Endpoint) -> HttpAttempt {
    let proof = Proof::of(request.method, &request.path);
    let is_answer = match reply.status {
        200..300 => proof.is_in(&reply.headers, &reply.body),
        304 => proof != Proof::Receipt && request.headers.iter().any(|(name, _)| *name == "if-none-match"),
        // The node's web pages answer a form or a login with this redirect.
        303 => proof == Proof::Nothing,
        _ => false,
    };
    if is_answer {
        return HttpAttempt::Answered(reply);
    }
    let problem = match serde_json::from_slice::<Problem>(&reply.body) {
        Ok(problem) if reply.status >= 400 => Problem { status: reply.status, ..problem },
        _ => return classify_foreign(request, &reply, endpoint),
    };
    match (problem.state, problem.code.as_str()) {
        (_, super::problem::SUPERSEDED) => HttpAttempt::Refused(problem),
        (Effect::Unknown, _) => HttpAttempt::Unknown(problem),
        (Effect::NotDone, "unavailable" | "connections" | "watches" | "rate" | "busy" | TLS) => {
            HttpAttempt::NotDone(problem)
        }
        _ => HttpAttempt::Refused(problem),
    }
}

/// Classifies a response that no node has written. A proxy may have passed the request on, and after a node's crash its
/// error page can have any status, such as 404 if that page is missing.
fn classify_foreign(request: &HttpClientRequest, reply: &HttpResponse, endpoint: &Endpoint) -> HttpAttempt {
    let status = reply.status;
    let location = reply.headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
    let (what, hint) = match (status, location) {
        (300..400, Some(to)) => {
            (format!("and redirects to {to:.300}"), "if the store is there, use that scheme and host")
        }
        (413, _) => (
            format!("for a body of {} bytes", request.body.len()),
            "raise the proxy's limit, such as client_max_body_size in nginx, or send smaller batches",
        ),
        (200..300, _) if !request.reads => ("without a node's receipt".into(), "is that a node's address?"),
        _ => ("but not as a node does".into(), "is that a node's address?"),
    };
    let message = format!("unexpected response: {endpoint} answers with status {status} {what}");
    let problem = Problem::new(StatusCode::BAD_GATEWAY, "foreign", message, hint);
    match status {
        429 => HttpAttempt::NotDone(Problem { code: "rate".into(), status, ..problem }),
        // A proxy has given up, perhaps while a node was working.
        408 | 499.. => HttpAttempt::Unknown(Problem { state: Effect::Unknown, ..problem }),
        // A request that is too large is not passed on.
        413 | 414 | 431 => HttpAttempt::Foreign(problem),
        _ if request.reads => HttpAttempt::Foreign(problem),
        _ => HttpAttempt::Foreign(Problem { state: Effect::Unknown, ..problem }),
    }
}

fn with_key(unknown: Problem, key: IdempotencyKey) -> Problem {
    Problem { hint: format!("ask again with the idempotency key {key:032x}, or for its outcome"), ..unknown }
}

fn unreachable(message: &str, hint: &str) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unreachable", message, hint)
}

fn no_handshake(endpoint: &Endpoint, error: HandshakeError) -> Problem {
    match error {
        HandshakeError::Refused { cause, remedy } => {
            Problem::new(StatusCode::BAD_GATEWAY, TLS, format!("{endpoint}: {cause}"), remedy)
        }
        broken => unreachable(&format!("{endpoint} cannot be reached: {broken}"), "is a node with TLS running there?"),
    }
}

fn foreign(why: &str) -> Problem {
    let message = format!("unexpected response: {why}");
    Problem {
        state: Effect::Unknown,
        ..Problem::new(StatusCode::BAD_GATEWAY, "foreign", message, "is that a node's address?")
    }
}

/// A random key. The standard library's hashers are keyed by the system's randomness.
pub fn new_key() -> IdempotencyKey {
    let half = || u128::from(RandomState::new().build_hasher().finish());
    half() << 64 | half()
}

impl std::fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Client({})", self.dialler.endpoints().addresses().join(", "))
    }
}

#[derive(Deserialize)]
struct WriteReply {
    receipt: ReceiptBody,
    #[serde(default)]
    changed: Value,
}

/// A document as a node returns it.
#[derive(Deserialize, Clone, PartialEq, Debug)]
pub struct RemoteDocument {
    /// Its id.
    pub id: String,
    /// The log index of the document's last change.
    pub revision: u64,
    /// The document.
    #[serde(deserialize_with = "crate::service::documents::json::value")]
    pub document: Value,
}

fn parse_reply<T: for<'de> Deserialize<'de>>(reply: &HttpResponse) -> Result<T, Problem> {
    serde_json::from_slice(&reply.body).map_err(|error| foreign(&error.to_string()))
}

fn parse_receipt<T: for<'de> Deserialize<'de>>(reply: &HttpResponse) -> Result<WriteReceipt<T>, Problem> {
    let WriteReply { receipt: ReceiptBody { term, index, synced }, .. } = parse_reply(reply)?;
    Ok(WriteReceipt { term, index, synced, value: parse_reply(reply)? })
}

fn parse_changed(reply: &HttpResponse) -> Result<WriteReceipt<bool>, Problem> {
    let WriteReply { receipt: ReceiptBody { term, index, synced }, changed } = parse_reply(reply)?;
    Ok(WriteReceipt { term, index, synced, value: changed == Value::Bool(true) })
}

fn collection_path(collection: &str, rest: &str) -> String {
    format!("/v1/collections/{}{rest}", segment(collection))
}

fn document_path(collection: &str, id: &str) -> String {
    collection_path(collection, &format!("/documents/{}", segment(id)))
}

/// If one of these methods fails, [`Problem::state`] says whether the request took effect.
#[allow(clippy::missing_errors_doc, reason = "said once, above")]
impl HttpClient {
    /// Creates a collection. The receipt's value says whether the collection is new.
    pub fn create_collection(&mut self, name: &str) -> Result<WriteReceipt<bool>, Problem> {
        parse_changed(&self.call(HttpClientRequest::new("PUT", collection_path(name, "")))?)
    }

    /// Drops a collection and its documents. The receipt's value says whether the collection existed.
    pub fn drop_collection(&mut self, name: &str) -> Result<WriteReceipt<bool>, Problem> {
        parse_changed(&self.call(HttpClientRequest::new("DELETE", collection_path(name, "")))?)
    }

    /// Returns the statistics of all collections.
    pub fn collections(&mut self) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("GET", "/v1/collections"))?.value()
    }

    /// Creates an index. The receipt's value says whether the index is new.
    pub fn create_index(&mut self, collection: &str, index: &IndexSpec) -> Result<WriteReceipt<bool>, Problem> {
        let IndexSpec { name, fields, unique, sparse } = index;
        let body = json!({ "fields": fields, "unique": unique, "sparse": sparse });
        let path = collection_path(collection, &format!("/indexes/{}", segment(name)));
        parse_changed(&self.call(HttpClientRequest::new("PUT", path).json(&body))?)
    }

    /// Inserts a document. A missing `_id` is generated.
    pub fn insert(&mut self, collection: &str, document: &Value) -> Result<WriteReceipt<Written>, Problem> {
        parse_receipt(
            &self.call(HttpClientRequest::new("POST", collection_path(collection, "/documents")).json(document))?,
        )
    }

    /// Replaces or inserts the document with this id. If `revision` is given, the document must have that revision.
    pub fn put(
        &mut self,
        collection: &str,
        id: &str,
        document: &Value,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, Problem> {
        let request = HttpClientRequest::new("PUT", document_path(collection, id)).json(document);
        parse_receipt(&self.call(at_revision(request, revision))?)
    }

    /// The document with this id, if there is one.
    pub fn get(&mut self, collection: &str, id: &str) -> Result<Option<RemoteDocument>, Problem> {
        match self.call(HttpClientRequest::new("GET", document_path(collection, id))) {
            Ok(reply) => parse_reply(&reply).map(Some),
            Err(problem) if problem.code == "no_document" => Ok(None),
            Err(problem) => Err(problem),
        }
    }

    /// Changes a document, at `revision` if one is given.
    pub fn patch(
        &mut self,
        collection: &str,
        id: &str,
        patch: &Value,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, Problem> {
        let request = HttpClientRequest::new("PATCH", document_path(collection, id)).json(patch);
        parse_receipt(&self.call(at_revision(request, revision))?)
    }

    /// Deletes a document, at `revision` if one is given.
    pub fn delete(
        &mut self,
        collection: &str,
        id: &str,
        revision: Option<u64>,
    ) -> Result<WriteReceipt<Written>, Problem> {
        parse_receipt(
            &self.call(at_revision(HttpClientRequest::new("DELETE", document_path(collection, id)), revision))?,
        )
    }

    /// Deletes all documents that match a filter.
    pub fn delete_where(&mut self, collection: &str, filter: &Value) -> Result<WriteReceipt<Written>, Problem> {
        let body = json!({ "filter": filter });
        parse_receipt(&self.call(HttpClientRequest::new("POST", collection_path(collection, "/delete")).json(&body))?)
    }

    /// Applies `writes` atomically. Each write has the format of `/v1/batch`.
    pub fn batch(&mut self, writes: &[Value]) -> Result<WriteReceipt<Vec<Written>>, Problem> {
        #[derive(Deserialize)]
        struct BatchResults {
            results: Vec<Written>,
        }
        let reply = self.call(HttpClientRequest::new("POST", "/v1/batch").json(&json!({ "writes": writes })))?;
        Ok(parse_receipt::<BatchResults>(&reply)?.map(|it| it.results))
    }

    /// Returns a page of matching documents. Query and result have the format of the route `find`.
    pub fn find(&mut self, collection: &str, query: &Value) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("POST", collection_path(collection, "/find")).json(query).idempotent())?
            .value()
    }

    /// Changes the first matching document, and returns it in [`Written::document`]. `update` has the format of the
    /// route `find_and_update`.
    pub fn find_and_update(&mut self, collection: &str, update: &Value) -> Result<WriteReceipt<Written>, Problem> {
        parse_receipt(
            &self.call(HttpClientRequest::new("POST", collection_path(collection, "/find_and_update")).json(update))?,
        )
    }

    /// Returns the different values of a field. Query and result have the format of the route `distinct`.
    pub fn distinct(&mut self, collection: &str, query: &Value) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("POST", collection_path(collection, "/distinct")).json(query).idempotent())?
            .value()
    }

    /// Groups documents. Query and result have the format of the route `group`.
    pub fn group(&mut self, collection: &str, query: &Value) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("POST", collection_path(collection, "/group")).json(query).idempotent())?
            .value()
    }

    /// Counts the documents that match a filter.
    pub fn count(&mut self, collection: &str, filter: &Value) -> Result<u64, Problem> {
        let body = json!({ "filter": filter });
        let reply =
            self.call(HttpClientRequest::new("POST", collection_path(collection, "/count")).json(&body).idempotent())?;
        reply.value()?["count"].as_u64().ok_or_else(|| foreign("no count"))
    }

    /// Returns the outcome of the write with this idempotency key.
    pub fn outcome(&mut self, key: IdempotencyKey) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("GET", format!("/v1/outcome/{key:032x}")))?.value()
    }

    /// The node that answers, and its view of the group.
    pub fn status(&mut self) -> Result<Value, Problem> {
        self.call(HttpClientRequest::new("GET", "/v1/status"))?.value()
    }
}

fn at_revision(request: HttpClientRequest, revision: Option<u64>) -> HttpClientRequest {
    match revision {
        Some(revision) => request.header("if-match", format!("\"{revision}\"")),
        None => request,
    }
}

/// How long a write may still be sent. The log forgets an idempotency key after a while, and a later attempt would be
/// applied as a second write.
struct KeyLifetime {
    /// Unlike `Instant`, this clock counts the time in suspend.
    clock: TransportClock,
    span: Duration,
    /// Whether an attempt with this key may be in the log.
    may_be_used: bool,
}

impl KeyLifetime {
    fn new(may_be_used: bool) -> Self {
        KeyLifetime { clock: TransportClock::start(), span: KEYED_TIMEOUT_MAX, may_be_used }
    }

    /// Restarts the clock if no attempt with this key can have reached the log yet.
    fn begin_attempt(&mut self) {
        if !self.may_be_used {
            self.clock = TransportClock::start();
        }
    }

    fn mark_used(&mut self) {
        self.may_be_used = true;
    }

    fn left(&self) -> Duration {
        (Time::ZERO + self.span).since(self.clock.now())
    }

    fn is_over(&self) -> bool {
        self.may_be_used && self.left().is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_not_sent_when_its_key_may_have_expired() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = HttpClient::new([server.local_addr().unwrap().to_string()]);
        let attempt =
            client.attempt(&HttpClientRequest::new("PUT", "/v1/collections/a"), 7, TIMEOUT, false, || Duration::ZERO);
        assert!(matches!(attempt, HttpAttempt::NotDone(_)));
    }

    #[test]
    fn a_request_is_not_sent_without_one_of_its_headers() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = HttpClient::new([server.local_addr().unwrap().to_string()]);
        let mut request = HttpClientRequest::new("DELETE", "/v1/collections/a");
        request.headers.push(("if-match", "7\n".into()));
        let attempt = client.attempt(&request, 7, TIMEOUT, false, || TIMEOUT);
        assert!(matches!(attempt, HttpAttempt::Refused(problem) if problem.code == "bad_header"));
    }

    #[test]
    fn a_read_leaves_the_idempotency_key_for_the_next_write() {
        let mut client = HttpClient::new(Vec::<String>::new());
        client.idempotency_key(7);
        assert!(client.call(HttpClientRequest::new("GET", "/v1/status")).is_err());
        assert_eq!(client.key, Some((7, true)));
        assert!(client.call(HttpClientRequest::new("PUT", "/v1/collections/a")).is_err());
        assert_eq!(client.key, None);
    }

    #[test]
    fn attempts_that_reach_nobody_prolong_only_an_unused_key() {
        for may_be_used in [true, false] {
            let mut lifetime = KeyLifetime { span: Duration::from_millis(20), ..KeyLifetime::new(may_be_used) };
            std::thread::sleep(2 * lifetime.span);
            lifetime.begin_attempt();
            assert_eq!(lifetime.is_over(), may_be_used);
            lifetime.mark_used();
            std::thread::sleep(2 * lifetime.span);
            lifetime.begin_attempt();
            assert!(lifetime.is_over());
        }
    }
}
