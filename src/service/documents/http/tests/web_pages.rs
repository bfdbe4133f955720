//! Allowed origins and watch tokens.

use super::*;
use crate::web::AllowedOrigins;

const TOKEN: &str = "0123456789abcdef";
const AUTHORIZED: &str = "authorization: Bearer 0123456789abcdef\r\n";
const APP: &str = "https://app.example";

fn server(origin: &str, token: Option<&str>) -> HttpServer {
    let origins = AllowedOrigins::parse(&[origin.into()], token.is_some()).expect("an origin");
    serve(HttpOptions {
        origins,
        token: token.map(|it| BearerToken::new(it).expect("a token")),
        ..HttpOptions::default()
    })
}

/// Returns the status, and whether the page of `origin` may read the response.
fn from_page(server: &HttpServer, request: &str, host: &str, origin: &str) -> (u16, bool) {
    let mut stream = TcpStream::connect(server.local_addr()).expect("listens");
    let headers = "connection: close\r\nsec-fetch-site: cross-site\r\naccess-control-request-method: PUT";
    write!(stream, "{request} HTTP/1.1\r\nhost: {host}\r\norigin: {origin}\r\n{headers}\r\n\r\n").expect("is sent");
    let response = std::io::read_to_string(stream).expect("is answered");
    assert!(response.contains("vary: origin\r\n") && !response.contains("credentials"), "{response}");
    (response[9..12].parse().expect("a status"), response.contains("access-control-allow-origin"))
}

#[test]
fn only_allowed_origins_read_responses_and_errors() {
    let (open, secured) = (server(APP, None), server(APP, Some(TOKEN)));
    for (request, without_token, with_token) in
        [("OPTIONS /v1/batch", 204, 204), ("GET /v1/status", 200, 401), ("GET /v2", 404, 401)]
    {
        assert_eq!(from_page(&open, request, "localhost", APP), (without_token, true));
        assert_eq!(from_page(&secured, request, "db.example", APP), (with_token, true));
        assert_eq!(from_page(&open, request, "rebound.example", APP).0, 403);
        for other in ["null", "http://app.example", "https://app.example.evil.example", "https://app.example:1"] {
            assert_eq!(from_page(&open, request, "localhost", other), (403, false));
            assert!(matches!(from_page(&secured, request, "localhost", other), (401 | 403, false)));
        }
    }
    assert_eq!(from_page(&server("*", Some(TOKEN)), "GET /v1/status", "localhost", APP), (401, true));
}

#[test]
fn a_watch_token_opens_only_its_watches_on_each_server_with_the_same_token() {
    let create = |body| ask_with(server(APP, Some(TOKEN)).local_addr(), "POST", "/v1/watch_tokens", AUTHORIZED, body);
    let [all, one] =
        ["", r#"{"collection":"ä"}"#].map(|body| create(body).1["token"].as_str().expect("a token").to_string());
    refused(create(r#"{"expire_after_ms":18446744073709551615}"#), 400, "request");

    let (same, other) = (server(APP, Some(TOKEN)), server(APP, Some("another-bearer-token")));
    let with = |method: &str, path: &str, token: &str| {
        ask(same.local_addr(), method, &format!("{path}?after=1&watch_token={token}"), "")
    };
    for route in ROUTES {
        let (method, path) = (route.method.to_uppercase(), path_of(route));
        assert_eq!(with(&method, &path, &all).0, if route.response_schema == NO_SCHEMA { 200 } else { 401 }, "{path}");
        assert_eq!(with(&method, &path, &one).0, 401, "{path}");
    }
    assert_eq!(with("GET", "/v1/collections/%C3%A4/watch", &one).0, 200);
    for path in ["/v1/collections/watch", "/v1/collections/c/documents/watch"] {
        refused(with("DELETE", path, &all), 401, "unauthorized");
    }
    for forged in [TOKEN, "", "9999999999999.unsigned", &format!("9{all}")] {
        refused(with("GET", "/v1/watch", forged), 401, "unauthorized");
    }
    refused(ask(other.local_addr(), "GET", &format!("/v1/watch?watch_token={all}"), ""), 401, "unauthorized");
}

#[test]
fn an_event_source_is_not_sent_away_for_ever_by_a_busy_node() {
    let server = limited(|limits| limits.watches = 0);
    refused(ask(server.local_addr(), "GET", "/v1/watch", ""), 503, "watches");
    let request = "GET /v1/watch HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\naccept: text/event-stream\r\n\r\n";
    let (status, events) = raw(server.local_addr(), request);
    assert!(status == 200 && events.starts_with("event: problem\n"), "{status} {events}");
}

#[test]
fn a_watch_token_expires_by_the_time_of_the_cluster() {
    let server = server(APP, Some(TOKEN));
    let created = ask_with(server.local_addr(), "POST", "/v1/watch_tokens", AUTHORIZED, r#"{"expire_after_ms":1000}"#);
    assert_eq!(created.1["expires_at_ms"], DATE_MS + 1000);
    let watch = |end_ms: u64| {
        let signature = BearerToken::new(TOKEN).expect("a token").sign(&format!("watch {end_ms} /v1/watch"));
        let token = format!("{end_ms}.{}", signature.expect("a hash").as_str());
        ask(server.local_addr(), "GET", &format!("/v1/watch?after=1&watch_token={token}"), "")
    };
    assert_eq!(watch(DATE_MS + 1000).0, 200);
    assert!(refused(watch(DATE_MS), 401, "unauthorized").contains("expired"));
}
