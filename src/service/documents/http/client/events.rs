//! Receives changes as server-sent events, and fails over to another node if necessary.

use super::connection::{ConnectionError, Failover, HttpConnection, WaitLimits};
use super::{
    HttpAttempt, HttpClient, HttpClientRequest, HttpResponse, ROUND_PAUSE, TLS, classify, no_handshake, probe_timeout,
    unreachable,
};
use crate::base::time::CENTURY;
use crate::service::documents::DOCUMENT_BYTES_MAX;
use crate::service::documents::http::problem::Problem;
use crate::service::documents::json;
use axum::http::{HeaderMap, HeaderValue, header};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Time without data after which the client switches to another node. A node sends data at least every 15 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(25);
/// Longest line of an event: a document, with room for its id and its collection.
const LINE_BYTES_MAX: usize = DOCUMENT_BYTES_MAX + (64 << 10);

/// An event of a watch.
#[derive(Clone, PartialEq, Debug)]
pub struct ServerEvent {
    /// `document`, `state`, `change`, `through` or `gone`. After `gone`, the full state follows: drop all documents so far.
    /// That also happens if a node fails before the state is complete.
    pub name: String,
    /// The token for resuming the watch after this event.
    pub token: Option<u64>,
    /// The event's JSON payload.
    pub data: Value,
}

/// The endless event stream of a watch. If a node goes silent, fails or loses the majority, the watch resumes on the next node, after the
/// last token.
pub struct ServerEvents<'c> {
    client: &'c mut HttpClient,
    path: String,
    filter: Option<String>,
    /// The position for resuming; `None` starts with the full state.
    token: Option<u64>,
    open: Option<OpenStream>,
    ready: VecDeque<ServerEvent>,
    /// Number of events since the last token. The server repeats them after a reconnect.
    since_token: usize,
    /// Number of repeated events to skip, because the caller has already received them.
    skip: usize,
}

struct OpenStream {
    _connection: HttpConnection,
    body: Incoming,
    /// How long the caller has waited since the last bytes, perhaps in several calls.
    silence: Duration,
    line: Vec<u8>,
    event: PartialEvent,
}

#[derive(Default)]
struct PartialEvent {
    name: String,
    token: Option<u64>,
    data: String,
}

impl HttpClient {
    /// Watches one collection, or all collections. Starts after the index `after`, or else with the full state.
    pub fn watch(&mut self, collection: Option<&str>, after: Option<u64>, filter: Option<&str>) -> ServerEvents<'_> {
        let path = match collection {
            Some(name) => format!("/v1/collections/{}/watch", super::segment(name)),
            None => "/v1/watch".to_string(),
        };
        let (filter, ready) = (filter.map(str::to_string), VecDeque::new());
        ServerEvents { client: self, path, filter, token: after, open: None, ready, since_token: 0, skip: 0 }
    }
}

impl ServerEvents<'_> {
    /// Waits up to `within` for the next event. Returns `None` on timeout.
    ///
    /// # Errors
    /// The watch is refused; or no node answers within the time.
    pub fn next_timeout(&mut self, within: Duration) -> Result<Option<ServerEvent>, Problem> {
        let until = Instant::now() + within.min(CENTURY);
        // Attempts in a row that failed at TLS.
        let mut tls_failures: usize = 0;
        loop {
            while let Some(event) = self.ready.pop_front() {
                if event.name == "problem" {
                    self.fail_over(); // this node cannot continue, so try the next node
                    match serde_json::from_value::<Problem>(event.data) {
                        // Each node would do the same work again, and refuse it too.
                        Ok(problem) if ["scan", "work"].contains(&problem.code.as_str()) => return Err(problem),
                        _ => continue,
                    }
                }
                if event.name == "gone" {
                    // A new state follows, which repeats no earlier event. The next node must send a state too, even
                    // if it still has the changes.
                    (self.token, self.since_token, self.skip) = (None, 0, 0);
                    return Ok(Some(event));
                }
                self.since_token = if event.token.is_some() { 0 } else { self.since_token + 1 };
                self.token = event.token.or(self.token);
                if self.skip > 0 && event.token.is_none() {
                    self.skip -= 1;
                    continue;
                }
                self.skip = 0;
                return Ok(Some(event));
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(None);
            }
            match self.open.take() {
                None => {
                    if let Err(problem) = self.connect(left)? {
                        tls_failures = if problem.code == TLS { tls_failures + 1 } else { 0 };
                        if Instant::now() + ROUND_PAUSE >= until || tls_failures >= self.client.round().max(1) {
                            return Err(problem);
                        }
                        std::thread::sleep(ROUND_PAUSE);
                    }
                }
                Some(open) => {
                    tls_failures = 0;
                    self.read(open, left);
                }
            }
        }
    }

    /// Drops the connection and selects the next node, which repeats the events after the last token.
    /// An incomplete state is returned again from its start, after `gone`. Repeated events of a batch are skipped.
    fn fail_over(&mut self) {
        self.open = None;
        self.ready.clear();
        // The next node sends a new state, which may lack documents that the caller has already received.
        if self.token.is_none() && self.since_token > 0 {
            self.ready.push_back(gone(0));
        }
        // A further break can come before all repeated events were skipped.
        self.skip = if self.token.is_some() { self.skip + self.since_token } else { 0 };
        self.since_token = 0;
        self.client.leave_node();
    }

    fn read(&mut self, mut open: OpenStream, left: Duration) {
        let client = &*self.client;
        let wait = left.min(SILENCE_MAX - open.silence);
        let frame = client.runtime.block_on(async { timeout(wait, open.body.frame()).await });
        open.silence += wait;
        match frame {
            Ok(Some(Ok(frame))) => {
                open.silence = Duration::ZERO;
                if let Ok(bytes) = frame.into_data() {
                    self.ready.extend(open.take(&bytes));
                }
                if open.line.len() > LINE_BYTES_MAX {
                    self.fail_over();
                } else {
                    self.open = Some(open);
                }
            }
            Err(_) if open.silence < SILENCE_MAX => self.open = Some(open),
            _ => self.fail_over(),
        }
    }

    /// Opens the watch on the current node. The outer error is final. After an inner error, a retry may succeed.
    fn connect(&mut self, left: Duration) -> Result<Result<(), Problem>, Problem> {
        let endpoint = self.client.dialler.endpoint();
        let mut headers = HeaderMap::new();
        let mut put = |name: header::HeaderName, value: String| {
            if let Ok(value) = HeaderValue::from_str(&value) {
                headers.insert(name, value);
            }
        };
        put(header::HOST, endpoint.address().into());
        if let Some(token) = &self.client.token {
            put(header::AUTHORIZATION, format!("Bearer {}", token.as_str()));
        }
        let mut request = HttpClientRequest::new("GET", self.path.clone());
        match self.token {
            Some(token) => put(header::HeaderName::from_static("last-event-id"), token.to_string()),
            None => request = request.query("state", "true"),
        }
        if let Some(filter) = &self.filter {
            request = request.query("filter", filter);
        }
        let target = format!("{}{}", request.path, request.query);
        let begun = self.client.runtime.block_on(async {
            let mut connection = HttpConnection::open(&mut self.client.dialler, &endpoint, left).await?;
            let failover = Failover {
                probe_timeout: probe_timeout(left),
                endpoints: self.client.dialler.endpoints(),
                token: self.client.token.as_ref(),
            };
            let can_fail_over = self.client.dialler.round() > 1;
            let limits = WaitLimits { silence: left.min(SILENCE_MAX), failover: can_fail_over.then_some(failover) };
            let response = connection.begin("GET", &target, headers, Bytes::new(), limits).await?;
            let kind = response.headers().get(header::CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
            if response.status().is_success() && kind.starts_with(b"text/event-stream") {
                return Ok(Ok((connection, response.into_body())));
            }
            connection.read_body(response, limits).await.map(Err::<(HttpConnection, Incoming), HttpResponse>)
        });
        let problem = match begun {
            Ok(Ok((connection, body))) => {
                let (line, event) = (Vec::new(), PartialEvent::default());
                self.open = Some(OpenStream { _connection: connection, body, silence: Duration::ZERO, line, event });
                return Ok(Ok(()));
            }
            Ok(Err(reply)) => match classify(&request, reply, &endpoint) {
                HttpAttempt::Foreign(problem) if self.client.dialler.names() == 1 => return Err(problem),
                // The token is from another store, such as the one before a restore. If the client waited until this
                // store has reached it, the caller would miss all differences.
                HttpAttempt::Refused(problem) if problem.code == "token" && self.token.is_some() => {
                    self.ready.push_back(gone(self.token.unwrap_or(0)));
                    return Ok(Ok(()));
                }
                HttpAttempt::Refused(problem) => return Err(problem),
                HttpAttempt::NotDone(problem) | HttpAttempt::Unknown(problem) | HttpAttempt::Foreign(problem) => {
                    problem
                }
                HttpAttempt::Answered(_) => unreachable("no stream", ""),
            },
            Err(ConnectionError::Tls(error)) => no_handshake(&endpoint, error),
            Err(ConnectionError::NotSent(why) | ConnectionError::Sent(why)) => {
                unreachable(&format!("{endpoint} cannot be watched: {why}"), "is a node running there?")
            }
        };
        self.fail_over();
        Ok(Err(problem))
    }
}

fn gone(after: u64) -> ServerEvent {
    ServerEvent { name: "gone".into(), token: None, data: serde_json::json!({ "after": after, "oldest": 0 }) }
}

impl OpenStream {
    /// Parses `bytes` and returns the events that are now complete.
    fn take(&mut self, bytes: &[u8]) -> Vec<ServerEvent> {
        let mut events = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if self.line.pop_if(|last| *last == b'\n').is_none() {
                continue;
            }
            let line = std::mem::take(&mut self.line);
            let line = String::from_utf8_lossy(&line);
            match line.split_once(": ").unwrap_or((&line, "")) {
                ("event", name) => self.event.name = name.to_string(),
                ("id", token) => self.event.token = token.parse().ok(),
                ("data", data) => self.event.data = data.to_string(),
                ("", "") if !self.event.name.is_empty() => {
                    let PartialEvent { name, token, data } = std::mem::take(&mut self.event);
                    let data = json::parse(data.as_bytes()).unwrap_or(Value::Null);
                    events.push(ServerEvent { name, token, data });
                }
                _ => {}
            }
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_break_in_a_state_announces_the_next_state_and_loses_no_document() {
        let event = |name: &str, number: u64| ServerEvent { name: name.into(), token: None, data: number.into() };
        for (after, first) in [(Some(7), Some(event("gone", 7))), (None, None)] {
            let mut client = HttpClient::new(["127.0.0.1:1"]);
            let mut events = client.watch(None, after, None);
            events.ready.extend(first.clone());
            assert_eq!(events.next_timeout(Duration::ZERO).expect("no error"), first);
            for state in [1, 2] {
                events.ready.push_back(event("document", state));
                assert_eq!(events.next_timeout(Duration::ZERO).expect("an event"), Some(event("document", state)));
                events.fail_over();
                assert_eq!(events.next_timeout(Duration::ZERO).expect("an event").expect("an event").name, "gone");
                assert_eq!(events.token, None);
            }
        }
    }

    #[test]
    fn short_waits_add_up_to_the_silence_after_which_a_node_is_left() {
        use std::io::{Read, Write};
        let server = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut client = HttpClient::new([server.local_addr().expect("bound").to_string()]);
        std::thread::spawn(move || {
            let (mut stream, _) = server.accept()?;
            _ = stream.read(&mut [0; 4096])?;
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n")?;
            stream.read_to_end(&mut Vec::new())
        });
        let (mut events, slice) = (client.watch(None, Some(7), None), Duration::from_millis(10));
        events.connect(Duration::from_secs(60)).expect("not refused").expect("a stream");
        events.open.as_mut().expect("a stream").silence = SILENCE_MAX - 3 * slice;
        for stays in [true, true, false] {
            let open = events.open.take().expect("a stream");
            events.read(open, slice);
            assert_eq!(events.open.is_some(), stays);
        }
    }

    #[test]
    fn two_breaks_in_a_row_repeat_no_event() {
        let change = |number: u64, token| ServerEvent { name: "change".into(), token, data: number.into() };
        let mut client = HttpClient::new(["127.0.0.1:1"]);
        let mut events = client.watch(None, Some(7), None);
        events.ready.push_back(change(1, None));
        assert_eq!(events.next_timeout(Duration::ZERO).expect("an event"), Some(change(1, None)));
        events.fail_over();
        events.fail_over();
        events.ready.extend([change(1, None), change(2, Some(8))]);
        assert_eq!(events.next_timeout(Duration::ZERO).expect("an event"), Some(change(2, Some(8))));
    }
}
