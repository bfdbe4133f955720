//! Tests the HTTP server over real sockets, with a stub store that answers at once.

mod cut_off;
mod keys;
mod large_bodies;
mod proxies;
mod web_pages;

use super::backend::{StoreBackend, StoreFuture};
use super::routes::{HttpRoute, NO_SCHEMA, ROUTES};
use super::{HttpOptions, HttpServer, openapi};
use crate::base::id::NodeId;
use crate::protocol::replicated_log::{Consistency, FencingToken, IdempotencyKey, ReplicaStatus};
use crate::service::documents::{
    CommandResult, DocumentChanges, DocumentError, QueryAnswer, StoreCommand, StoreQuery, StoreReadResult,
    WriteReceipt, Written,
};
use crate::web::{BearerToken, HttpLimits};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// The time of the stub's cluster. The machine's clock is far ahead of it.
const DATE_MS: u64 = 1_000_000_000_000;

/// A stub store that accepts every write and stores nothing.
struct Yes;

impl StoreBackend for Yes {
    fn commit(
        &self,
        command: StoreCommand,
        _: Option<IdempotencyKey>,
        _: Option<FencingToken>,
        _: Duration,
    ) -> StoreFuture<WriteReceipt<CommandResult>> {
        let value = match command {
            StoreCommand::Write(steps) => CommandResult::Written(vec![Written::default(); steps.len()]),
            _ => CommandResult::Changed(true),
        };
        Box::pin(async { Ok(WriteReceipt { term: 1, index: 7, synced: 2, value }) })
    }

    fn ask(
        &self,
        question: StoreQuery,
        level: Consistency,
        _: Duration,
    ) -> StoreFuture<Option<StoreReadResult<QueryAnswer>>> {
        let value = match question {
            StoreQuery::Collections => QueryAnswer::Collections(Default::default()),
            StoreQuery::Changes(watch) => {
                QueryAnswer::Watched(DocumentChanges::Changes { changes: Vec::new(), through: watch.after.max(7) })
            }
            StoreQuery::Count(..) => QueryAnswer::Count(0),
            _ => return Box::pin(async { Err(DocumentError::NotDone("there is no leader".into())) }),
        };
        Box::pin(async move { Ok(Some(StoreReadResult { applied: 7, level, value })) })
    }

    fn outcome(&self, _: IdempotencyKey, _: Duration) -> StoreFuture<Option<WriteReceipt<CommandResult>>> {
        Box::pin(async { Ok(None) })
    }

    fn status(&self) -> StoreFuture<ReplicaStatus> {
        Box::pin(async { Ok(ReplicaStatus { leader: Some(NodeId::from_name("yes")), ..ReplicaStatus::default() }) })
    }

    fn date(&self, _: Duration) -> StoreFuture<u64> {
        Box::pin(async { Ok(DATE_MS) })
    }

    fn about(&self) -> Value {
        json!({ "name": "yes" })
    }

    fn name_of(&self, _: NodeId) -> Option<String> {
        None
    }

    fn remove(&self, _: NodeId, _: Duration) -> StoreFuture<()> {
        Box::pin(async { Ok(()) })
    }
}

fn serve(options: HttpOptions) -> HttpServer {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    HttpServer::start(listener, options, Arc::new(Yes)).expect("serves")
}

fn limited(change: impl FnOnce(&mut HttpLimits)) -> HttpServer {
    let mut options = HttpOptions::default();
    change(&mut options.limits);
    serve(options)
}

/// Sends a request as it is. Returns the status and the body, read until the other side closes.
fn raw(to: SocketAddr, request: &str) -> (u16, String) {
    raw_on(TcpStream::connect(to).expect("listens"), request)
}

fn raw_on(mut stream: TcpStream, request: &str) -> (u16, String) {
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a socket");
    let _ = stream.write_all(request.as_bytes()); // it may be refused before all is sent
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer); // or reset
    let answer = String::from_utf8_lossy(&answer).into_owned();
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    (status, answer.split_once("\r\n\r\n").map(|(_, body)| body.to_string()).unwrap_or_default())
}

fn ask_with(to: SocketAddr, method: &str, path: &str, headers: &str, body: &str) -> (u16, Value) {
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    );
    let (status, body) = raw(to, &request);
    (status, serde_json::from_str(&body).unwrap_or(Value::Null))
}

fn ask(to: SocketAddr, method: &str, path: &str, body: &str) -> (u16, Value) {
    ask_with(to, method, path, "", body)
}

#[track_caller]
fn refused(answer: (u16, Value), status: u16, code: &str) -> String {
    assert_eq!((answer.0, answer.1["code"].as_str()), (status, Some(code)), "{}", answer.1);
    assert_eq!(answer.1["state"], "not_done", "{}", answer.1);
    assert!(answer.1["hint"].is_string() && !answer.1["message"].as_str().unwrap_or_default().is_empty());
    answer.1["message"].as_str().unwrap_or_default().to_string()
}

fn path_of(route: &HttpRoute) -> String {
    route.path.replace("{key}", &"a".repeat(32)).replace(['{', '}'], "")
}

#[test]
fn the_description_has_every_route_of_the_router_and_nothing_else() {
    let server = serve(HttpOptions::default());
    let described = ask(server.local_addr(), "GET", "/v1/openapi.json", "").1;
    assert_eq!(described, openapi::description(false));
    let mut found = BTreeSet::new();
    for (path, operations) in described["paths"].as_object().expect("paths") {
        for method in operations.as_object().expect("operations").keys() {
            found.insert((path.clone(), method.clone()));
        }
    }
    let table = ROUTES.iter().map(|route| (route.path.to_string(), route.method.to_string()));
    assert_eq!(found, table.collect());
    let names: BTreeSet<_> = ROUTES.iter().map(|route| route.name).collect();
    assert_eq!(names.len(), ROUTES.len(), "names are unique");
    // Try each path with each method, to see which the router really accepts.
    for path in ROUTES.iter().map(path_of).collect::<BTreeSet<_>>() {
        for method in ["get", "put", "post", "patch", "delete"] {
            let described = ROUTES.iter().any(|route| path_of(route) == path && route.method == method);
            if described && path.ends_with("watch") {
                continue; // a stream does not end
            }
            let (status, body) = ask(server.local_addr(), &method.to_uppercase(), &path, "");
            let nothing_there = status == 405 || status == 404 && body["code"] == "route";
            assert_eq!(!nothing_there, described, "{method} {path}: {status} {body}");
        }
    }
    for route in ROUTES {
        let example = serde_json::from_str::<Value>(route.body);
        assert_eq!(
            example.is_ok(),
            route.request_schema != NO_SCHEMA,
            "{} has an example if it takes a body",
            route.name
        );
        for name in [route.request_schema, route.response_schema].into_iter().filter(|name| *name != NO_SCHEMA) {
            assert!(described["components"]["schemas"][name].is_object(), "{}: there is no schema {name}", route.name);
        }
    }
}

/// The server accepts the example body of every write route.
#[test]
fn the_examples_of_the_description_are_taken() {
    let server = serve(HttpOptions::default());
    for route in ROUTES.iter().filter(|route| route.kind == super::routes::RouteKind::Writes) {
        let (status, body) = ask(server.local_addr(), &route.method.to_uppercase(), &path_of(route), route.body);
        let created = route.name.starts_with("create_");
        assert_eq!(status, if created { 201 } else { route.status }, "{}: {body}", route.name);
        assert_eq!(body["receipt"], json!({"term": 1, "index": 7, "synced": 2}), "{}", route.name);
    }
}

#[test]
fn bad_bodies_are_refused_and_say_why() {
    let server = serve(HttpOptions::default());
    let to = server.local_addr();
    let add = |body: &str| ask(to, "POST", "/v1/collections/c/documents", body);
    assert!(refused(add("{\"a\":"), 400, "json").contains("not valid JSON"));
    refused(add("{\"a\": NaN}"), 400, "json");
    assert!(refused(add(r#"{"tel":"1","tel":"2"}"#), 400, "json").contains("'tel' twice"));
    refused(add("{\"a\": 1e400}"), 400, "json");
    refused(add(""), 400, "json");
    let deep = |depth: usize| format!("{}1{}", "[".repeat(depth), "]".repeat(depth));
    refused(add(&format!("{{\"a\":{}}}", deep(1000))), 400, "too_deep");
    refused(add(&format!("{{\"a\":{}}}", deep(63))), 400, "document");
    assert_eq!(add(&format!("{{\"a\":{}}}", deep(62))).0, 201, "64 levels, with the document and the number");
    refused(add("3"), 400, "document");
    refused(add("{\"_id\": 3}"), 400, "document");
    refused(
        add(&format!("{{\"a\":\"{}\"}}", "x".repeat(crate::service::documents::DOCUMENT_BYTES_MAX))),
        400,
        "document",
    );
    let second = ask(to, "POST", "/v1/collections/c/documents", "[{\"a\":1},{\"_id\":\"\"}]");
    assert_eq!(second.1["write"], 1, "{}", second.1);
    for fine in ["{\"a\":-0.0}", "{\"a\":1e308}", "{\"a\":18446744073709551615,\"b\":-9223372036854775808}"] {
        assert_eq!(add(fine).0, 201, "{fine}");
    }
    let find = |body: &str| ask(to, "POST", "/v1/collections/c/find", body);
    assert!(refused(find("{\"filter\":{\"a\":{\"$near\":1}}}"), 400, "query").contains("'$near'"));
    assert!(refused(find("{\"filtre\":{}}"), 400, "request").contains("filtre"));
    refused(find("{\"limit\":-1}"), 400, "request");
    refused(find("[{}, \"n\"]"), 400, "request");
    refused(ask(to, "POST", "/v1/collections/c/delete", "{}"), 400, "request");
    refused(ask(to, "POST", "/v1/batch", "{\"writes\":[{\"op\":\"explode\"}]}"), 400, "request");
    refused(ask(to, "PUT", "/v1/collections/c/documents/x", "{\"_id\":\"y\"}"), 400, "id");
    refused(ask(to, "PATCH", "/v1/collections/c/documents/x", "{\"$set\":{\"_id\":\"y\"}}"), 400, "query");
    refused(ask(to, "GET", "/v1/status", "{}"), 400, "body");
}

#[test]
fn a_timeout_has_a_unit_or_is_in_seconds() {
    let server = serve(HttpOptions::default());
    let status = |within: &str| ask(server.local_addr(), "GET", &format!("/v1/collections?within={within}"), "").0;
    assert_eq!(["90", "500ms", "10s", "5m", "1m30s"].map(status), [200; 5]);
    assert_eq!(["0", "301", "6m", "1us", "-1s", "soon", ""].map(status), [400; 7]);
}

#[test]
fn a_body_is_utf8_or_has_a_byte_order_mark() {
    let server = serve(HttpOptions::default());
    let add = |body: &[u8]| {
        let mut stream = TcpStream::connect(server.local_addr()).expect("listens");
        let head = "POST /v1/collections/c/documents HTTP/1.1\r\nhost: localhost\r\nconnection: close";
        write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n", body.len()).expect("is sent");
        stream.write_all(body).expect("is sent");
        raw_on(stream, "")
    };
    let marked = "\u{feff}{\"city\":\"Köln\"}";
    let little_endian = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
    let big_endian = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_be_bytes));
    assert_eq!([marked.as_bytes(), &little_endian[..], &big_endian[..]].map(|body| add(body).0), [201; 3]);
    for (body, why) in [(&b"{\"city\":\"K\xf6ln\"}"[..], "is not UTF-8"), (&big_endian[..5], "is not UTF-16BE")] {
        let (status, problem) = add(body);
        assert!(status == 400 && problem.contains(why), "{problem}");
    }
}

#[test]
fn bad_heads_are_refused_and_say_why() {
    let server = serve(HttpOptions::default());
    let to = server.local_addr();
    refused(ask(to, "GET", "/v2/collections", ""), 404, "route");
    refused(ask(to, "POST", "/v1/status", ""), 405, "method");
    refused(ask(to, "GET", "/v1/collections?lvel=stale", ""), 400, "query");
    refused(ask(to, "GET", "/v1/collections?level=fresh", ""), 400, "level");
    refused(ask(to, "GET", "/v1/collections?within=1y", ""), 400, "within");
    refused(ask(to, "GET", "/v1/status?within=1y", ""), 400, "within");
    refused(ask(to, "GET", "/v1/collections?within=1s&within=2s", ""), 400, "query");
    refused(ask(to, "GET", "/v1/collections?within=0s", ""), 400, "within");
    refused(ask(to, "GET", "/v1/collections?within=18446744073709551615s1000ms", ""), 400, "within");
    refused(ask(to, "GET", "/v1/outcome/zz", ""), 400, "idempotency_key");
    refused(ask(to, "GET", "/v1/collections/%ff", ""), 400, "path");
    refused(ask(to, "GET", "/v1/collections/c/documents/%c3%28", ""), 400, "path");
    let delete = |headers: &str| ask_with(to, "DELETE", "/v1/collections/c/documents/x", headers, "");
    refused(delete("idempotency-key: me\r\n"), 400, "idempotency_key");
    refused(delete("if-match: W/x\r\n"), 400, "revision");
    assert_eq!(delete("idempotency-key: 6fa459ea-ee8a-3ca4-894e-db77e160355e\r\nif-match: \"41\"\r\n").0, 200);
    refused(ask(to, "GET", "/v1/collections/c/documents/x", ""), 503, "unavailable");
    refused(ask_with(to, "GET", "/v1/watch", "last-event-id: x\r\n", ""), 400, "token");
    refused(ask(to, "GET", "/v1/watch?after=8", ""), 400, "token");
    refused(ask(to, "GET", "/v1/changes?after=8", ""), 400, "token");
    refused(ask(to, "GET", "/v1/collections/c/watch", ""), 404, "no_collection");
    assert_eq!(raw(to, "no http at all\r\n\r\n").0, 400);
    let long = format!("GET /{} HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n", "x".repeat(100 << 10));
    assert!([414, 431].contains(&raw(to, &long).0));
}

#[test]
fn strangers_do_not_get_in() {
    let open = serve(HttpOptions::default());
    let foreign = "GET /v1/status HTTP/1.1\r\nhost: evil.example\r\nconnection: close\r\n\r\n";
    assert_eq!(raw(open.local_addr(), foreign).0, 403);
    refused(ask_with(open.local_addr(), "GET", "/v1/status", "origin: http://evil.example\r\n", ""), 403, "foreign");
    let token = Some(BearerToken::new("0123456789abcdef").expect("one"));
    let secured = serve(HttpOptions { token: token.clone(), ..HttpOptions::default() });
    let with = |headers: &str| ask_with(secured.local_addr(), "GET", "/v1/status", headers, "");
    refused(with(""), 401, "unauthorized");
    refused(with("authorization: Bearer 0123456789abcdeX\r\n"), 401, "unauthorized");
    assert_eq!(with("authorization: Bearer 0123456789abcdef\r\n").0, 200);
    let everywhere = || TcpListener::bind("0.0.0.0:0").expect("a port");
    let refusal = HttpServer::start(everywhere(), HttpOptions::default(), Arc::new(Yes)).expect_err("no token");
    assert!(refusal.to_string().contains("there is no token"), "{refusal}");
    assert!(HttpServer::start(everywhere(), HttpOptions { token, ..HttpOptions::default() }, Arc::new(Yes)).is_ok());
}

#[test]
fn a_body_has_a_bound_whether_it_is_declared_or_not() {
    let server = limited(|limits| limits.body_bytes = 1000);
    let to = server.local_addr();
    refused(ask(to, "POST", "/v1/batch", &"x".repeat(1001)), 413, "body");
    let head = "POST /v1/batch HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n";
    let (status, _) = raw(to, &format!("{head}content-length: 99999999999999\r\n\r\n"));
    assert_eq!(status, 413, "before it is sent");
    let chunks = format!(
        "{head}transfer-encoding: chunked\r\n\r\n{}0\r\n\r\n",
        format!("1f4\r\n{}\r\n", "x".repeat(500)).repeat(3)
    );
    assert_eq!(raw(to, &chunks).0, 413);
}

/// A refusal once closed the connection without saying so if the body came later than the head.
#[test]
fn after_a_refusal_the_connection_stays_usable_or_the_response_says_that_it_ends() {
    let server = serve(HttpOptions::default());
    let head = |path: &str, more: &str| format!("POST {path} HTTP/1.1\r\nhost: 127.0.0.1\r\n{more}\r\n\r\n");
    let exchange = |first: &str, second: &str| {
        let mut stream = TcpStream::connect(server.local_addr()).expect("listens");
        stream.write_all(first.as_bytes()).expect("is sent");
        // A whole request on another connection, so that the server has seen the head alone.
        assert_eq!(ask(server.local_addr(), "GET", "/v1/status", "").0, 200);
        stream.write_all(second.as_bytes()).expect("is sent");
        let mut answers = Vec::new();
        let _ = stream.read_to_end(&mut answers); // or reset
        String::from_utf8_lossy(&answers).into_owned()
    };
    for path in ["/v1/nothing", "/v1/status", "/v1/batch?unknown=1"] {
        let next = "{}GET /v1/status HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n";
        let answers = exchange(&head(path, "content-length: 2"), next);
        // A very slow machine may miss the time for the body.
        assert!(answers.contains("HTTP/1.1 200") || answers.contains("connection: close"), "{answers}");
    }
    for rest in ["content-length: 1000000", "content-length: 2\r\nexpect: 100-continue", "content-length: 2"] {
        let answer = exchange(&head("/v1/nothing", rest), "");
        assert!(answer.starts_with("HTTP/1.1 404") && answer.contains("connection: close"), "{answer}");
    }
}

#[test]
fn who_is_slow_is_closed() {
    let server = limited(|limits| {
        limits.head_timeout = Duration::from_millis(200);
        limits.body_timeout = Duration::from_millis(200);
    });
    let to = server.local_addr();
    let (status, _) = raw(to, "GET /v1/status HTTP/1.1\r\nhost:");
    assert!([0, 408].contains(&status), "half a head: {status}");
    let half = "POST /v1/batch HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\ncontent-length: 10\r\n\r\n{";
    let (status, body) = raw(to, half);
    assert_eq!((status, body.contains("\"slow\"")), (408, true), "{body}");
}

#[test]
fn connections_that_send_nothing_do_not_keep_a_client_out() {
    let server = limited(|limits| limits.connections = 8);
    let to = server.local_addr();
    let mut used = TcpStream::connect(to).expect("listens");
    used.write_all(b"GET /v1/status HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n").expect("is sent");
    used.read_exact(&mut [0; 12]).expect("is answered");
    let silent: Vec<_> = (0..40).map(|_| TcpStream::connect(to).expect("listens")).collect();
    assert_eq!(ask(to, "GET", "/v1/status", "").0, 200);
    drop(silent);
}

/// Connects from another address of this machine, as another client would.
fn connect_from(host: u8, to: SocketAddr) -> TcpStream {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).expect("a socket");
    socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).expect("loopback has this address");
    socket.connect(&to.into()).expect("listens");
    socket.into()
}

#[test]
fn slow_requests_of_one_address_do_not_keep_another_one_out() {
    let server = limited(|limits| limits.connections = 4);
    let to = server.local_addr();
    let slow = |_| {
        let mut stream = TcpStream::connect(to).expect("listens");
        let head = "POST /v1/batch HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: 9\r\nexpect: 100-continue\r\n\r\n";
        stream.write_all(head.as_bytes()).expect("is sent");
        let mut go_on = [0; 12];
        stream.read_exact(&mut go_on).expect("the body is awaited");
        assert_eq!(&go_on, b"HTTP/1.1 100");
        stream
    };
    let slow: Vec<_> = (0..3).map(slow).collect();
    refused(ask(to, "GET", "/v1/status", ""), 503, "connections");
    let request = "GET /v1/status HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n\r\n";
    assert_eq!(raw_on(connect_from(2, to), request).0, 200);
    drop(slow);
}

#[test]
fn requests_have_a_bound() {
    let few = limited(|limits| limits.requests_per_second = 3);
    let statuses: Vec<u16> = (0..6).map(|_| ask(few.local_addr(), "GET", "/v1/status", "").0).collect();
    assert!(statuses.contains(&200) && statuses.contains(&429), "{statuses:?}");
}

#[test]
fn an_address_has_one_rate_however_many_connections_it_asks_on() {
    let (per_second, threads, each) = (5, 8, 5);
    let few = limited(|limits| limits.requests_per_second = per_second);
    let (to, began) = (few.local_addr(), std::time::Instant::now());
    let asked =
        |_| std::thread::spawn(move || (0..each).map(|_| ask(to, "GET", "/v1/status", "").0).collect::<Vec<_>>());
    let threads: Vec<_> = (0..threads).map(asked).collect();
    let statuses: Vec<u16> = threads.into_iter().flat_map(|it| it.join().expect("no panic")).collect();
    // the bucket's content, and what flowed in meanwhile
    let most = f64::from(per_second) * (1.0 + began.elapsed().as_secs_f64());
    let let_in = statuses.iter().filter(|status| **status == 200).count();
    assert!(let_in >= 5 && let_in as f64 <= most, "{let_in} of {}, at most {most}", statuses.len());
    assert!(statuses.iter().all(|status| [200, 429].contains(status)), "{statuses:?}");
}

#[test]
fn a_stopped_server_is_gone_and_its_streams_end() {
    let mut server = serve(HttpOptions::default());
    let to = server.local_addr();
    let mut stream = TcpStream::connect(to).expect("listens");
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a socket");
    stream.write_all(b"GET /v1/collections HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n").expect("is sent");
    let mut some = [0; 12];
    stream.read_exact(&mut some).expect("is answered");
    server.stop();
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest); // ends, one way or the other
    assert!(TcpStream::connect(to).is_err());
}
