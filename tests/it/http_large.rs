//! The largest documents pass the server, the client and watches.

use crate::http_documents::Served;
use nodewright::service::documents::DOCUMENT_BYTES_MAX;
use nodewright::service::documents::http::client::HttpClientRequest;
use nodewright::service::documents::http::{HttpClient, HttpOptions, HttpServer};
use nodewright::web::HttpLimits;
use serde_json::json;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(120);

#[test]
#[ignore = "slow"]
fn the_largest_document_reaches_readers_and_watches_that_share_a_small_budget() {
    let served = Served::start();
    let options = HttpOptions {
        limits: HttpLimits { transit_bytes: 1 << 20, ..HttpLimits::default() },
        ..HttpOptions::default()
    };
    let server =
        HttpServer::start(TcpListener::bind("127.0.0.1:0").unwrap(), options, Arc::new(served.node().clone())).unwrap();
    let client = || HttpClient::new([server.local_addr().to_string()]).timeout(DEADLINE);
    let created = client().create_collection("c").unwrap().index;

    // Python's `json.dumps` writes the two bytes of this letter as six bytes.
    let letters = (DOCUMENT_BYTES_MAX - r#"{"_id":"id","text":""}"#.len()) / 2;
    let body = format!(r#"{{"_id": "id", "text": "{}"}}"#, r"\u00e9".repeat(letters));
    client().call(HttpClientRequest::new("POST", "/v1/collections/c/documents").body(body)).unwrap();

    let document = json!({ "_id": "id", "text": "é".repeat(letters) });
    let watch = |after, filter, pointer| {
        let event = client().watch(Some("c"), after, filter).next_timeout(DEADLINE).unwrap().expect("an event");
        assert!(event.data.pointer(pointer) == Some(&document), "the event '{}' lacks the document", event.name);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| watch(None, None, "/found/document"));
        scope.spawn(|| watch(Some(created), None, "/document"));
        scope.spawn(|| watch(Some(created), Some(r#"{"_id":"id"}"#), "/document"));
        assert!(client().get("c", "id").unwrap().expect("it exists").document == document);
    });
}
