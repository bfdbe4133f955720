//! The effect that the client reports when a refusal follows an attempt with an unknown outcome.

use crate::http_documents::Served;
use nodewright::documents::{BearerToken, Http, HttpClient, Problem};
use nodewright::error::Effect;
use serde_json::json;
use std::io::Read;
use std::net::TcpListener;
use std::time::Duration;

/// Sends a write to a server that never answers, and then to `second`.
fn retried_at(second: &Served) -> Problem {
    let first = TcpListener::bind("127.0.0.1:0").expect("a local socket");
    let addresses = [first.local_addr().expect("a local socket").to_string(), second.address()];
    std::thread::spawn(move || first.accept().expect("a local socket").0.read_exact(&mut [0]));
    HttpClient::new(addresses)
        .timeout(Duration::from_secs(60))
        .insert("missing", &json!({}))
        .expect_err("the collection is missing")
}

#[test]
fn a_refusal_before_the_log_leaves_the_outcome_unknown() {
    let problem = retried_at(&Served::with(Http::default().token(BearerToken::new("0123456789abcdef").unwrap())));
    assert_eq!(problem.state, Effect::Unknown, "{problem}");
    assert!(problem.message.contains("a token is missing") && problem.hint.contains("idempotency key"), "{problem}");
}

#[test]
fn a_refusal_by_the_log_holds_for_all_attempts() {
    let problem = retried_at(&Served::start());
    assert_eq!((problem.state, problem.code.as_str()), (Effect::NotDone, "no_collection"));
}
