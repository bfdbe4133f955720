//! The document store behind REST, on one node with its real store.

use nodewright::node::{Node, Running};
use nodewright::service::documents::api::Http;
use nodewright::service::documents::http::client::HttpClientRequest;
use nodewright::service::documents::http::{HttpClient, Problem};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(60);

/// A node with a temporary directory.
pub struct Served {
    node: Option<Running>,
    dir: PathBuf,
}

impl Served {
    pub fn start() -> Self {
        Served::with(Http::default())
    }

    /// Starts with these settings, on a free port.
    pub fn with(http: Http) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("nodewright-http-{}-{number}", std::process::id()));
        let http = http.listen("127.0.0.1:0");
        let node = Node::new("alone", 0, 5).has_documents(&dir).has_http(http).start().expect("it starts");
        Served { node: Some(node), dir }
    }

    pub fn node(&self) -> &Running {
        self.node.as_ref().expect("it runs")
    }

    pub fn address(&self) -> String {
        self.node().http_addr().expect("it serves").to_string()
    }

    pub fn client(&self) -> HttpClient {
        HttpClient::new([self.address()]).timeout(DEADLINE)
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop();
        }
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn fill(client: &mut HttpClient, collection: &str, from: u64, count: u64) {
    for first in (from..from + count).step_by(1000) {
        let put =
            |n: u64| json!({"op": "insert", "collection": collection, "document": {"_id": format!("{n:06}"), "n": n}});
        let writes: Vec<Value> = (first..(from + count).min(first + 1000)).map(put).collect();
        client.batch(&writes).expect("they are new");
    }
}

#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T, Problem>, status: u16, code: &str) {
    let problem = result.expect_err("it is refused");
    assert_eq!((problem.status, problem.code.as_str()), (status, code), "{problem}");
    assert!(!problem.hint.is_empty());
}

#[test]
fn pages_stay_in_their_state_until_the_node_lets_it_go_and_then_say_so() {
    let served = Served::start();
    let mut client = served.client();
    client.create_collection("numbers").expect("new");
    fill(&mut client, "numbers", 0, 100);
    let first = client.find("numbers", &json!({"limit": 10})).expect("a page");
    let next = |cursor: &Value| json!({"limit": 10, "cursor": cursor});
    client.delete("numbers", "000015", None).expect("it was there");
    let second = client.find("numbers", &next(&first["cursor"])).expect("the same state");
    assert_eq!(second["documents"][5]["id"], "000015", "as it was at the first page");
    refused(client.find("numbers", &json!({"limit": 10, "cursor": "nwc1-00"})), 400, "cursor_foreign");
    let other = json!({"limit": 10, "filter": {"n": 3}, "cursor": first["cursor"]});
    refused(client.find("numbers", &other), 400, "cursor_foreign");
    // Open enough other cursors to evict this cursor's state.
    for n in 0..70 {
        client.put("numbers", "000000", &json!({"n": -n}), None).expect("it is put");
        client.find("numbers", &json!({"limit": 10})).expect("a page");
    }
    refused(client.find("numbers", &next(&first["cursor"])), 410, "cursor_expired");
}

#[test]
#[ignore = "slow"]
fn a_watch_behind_what_is_held_is_told_so_and_goes_on_from_the_state() {
    let served = Served::start();
    let mut client = served.client();
    let made = client.create_collection("numbers").expect("new").index;
    fill(&mut client, "numbers", 0, 3);
    let held = client.watch(Some("numbers"), Some(made), None).next_timeout(DEADLINE).expect("it answers");
    assert_eq!(held.expect("an event").name, "change");
    fill(&mut client, "numbers", 3, 66_000);
    let mut watch = client.watch(Some("numbers"), Some(made), None);
    let mut next = || watch.next_timeout(DEADLINE).expect("it answers").expect("an event");
    let gone = next();
    assert_eq!((gone.name.as_str(), &gone.data["after"]), ("gone", &json!(made)), "{gone:?}");
    let mut documents = 0;
    let state = loop {
        let event = next();
        match event.name.as_str() {
            "document" => documents += 1,
            _ => break event,
        }
    };
    assert_eq!((state.name.as_str(), documents), ("state", 66_003));
}

/// Scans run on the pool: writes are done meanwhile, and each scan shows one state.
#[test]
#[ignore = "slow"]
fn many_long_queries_at_once_are_all_answered_and_hold_up_no_write() {
    let served = Served::start();
    let mut client = served.client();
    client.create_collection("numbers").expect("new");
    fill(&mut client, "numbers", 0, 5000);
    std::thread::scope(|scope| {
        let counts: Vec<_> = (0..24)
            .map(|_| {
                let mut client = served.client();
                scope.spawn(move || {
                    let all = json!({"n": {"$gte": 0}});
                    (0..4).map(|_| client.count("numbers", &all).expect("it is counted")).collect::<Vec<u64>>()
                })
            })
            .collect();
        // Each batch adds ten documents atomically.
        for first in (5000..6000).step_by(10) {
            fill(&mut client, "numbers", first, 10);
        }
        for counted in counts.into_iter().flat_map(|it| it.join().expect("no panic")) {
            assert!((5000..=6000).contains(&counted) && counted.is_multiple_of(10), "{counted}");
        }
    });
    assert_eq!(client.count("numbers", &json!({"n": {"$gte": 0}})).expect("it is counted"), 6000);
}

#[test]
fn a_write_with_a_precondition_that_is_false_changes_nothing() {
    let served = Served::start();
    let mut client = served.client();
    client.create_collection("people").expect("new");
    let mut ask = |method, header: &'static str, value: &str| {
        let request = HttpClientRequest::new(method, "/v1/collections/people/documents/ada").header(header, value);
        let request = if ["PUT", "PATCH"].contains(&method) { request.json(&json!({"by": value})) } else { request };
        client.call(request).map_or_else(|problem| problem.status, |reply| reply.status)
    };
    assert_eq!(ask("PUT", "if-match", "*"), 412, "it does not exist");
    assert_eq!(ask("DELETE", "if-match", "*"), 412);
    assert_eq!(ask("DELETE", "if-match", "\"1\""), 412);
    assert_eq!(ask("PUT", "if-none-match", "*"), 201);
    assert_eq!(ask("PUT", "if-none-match", "*"), 412, "it exists");
    assert_eq!(ask("PUT", "if-match", "\"1\""), 412, "it has another revision");
    assert_eq!(ask("PATCH", "if-none-match", "*"), 400);
    let ada = served.client().get("people", "ada").expect("it answers").expect("it exists");
    assert_eq!(ada.document["by"], "*");
    assert_eq!(ask("GET", "if-none-match", &format!("\"{}\"", ada.revision)), 304);
    assert_eq!(ask("GET", "if-none-match", "\"1\""), 200);
    assert_eq!(ask("PATCH", "if-match", "*"), 200);
    assert_eq!(ask("PUT", "if-match", "*"), 200);
    assert_eq!(ask("DELETE", "if-match", "*"), 200);
    assert!(served.client().get("people", "ada").expect("it answers").is_none());
}

#[test]
fn if_match_takes_weak_tags_and_lists_also_in_a_retry() {
    let served = Served::start();
    let mut client = served.client();
    client.create_collection("people").expect("new");
    let first = client.insert("people", &json!({"_id": "ada", "n": 0})).expect("new").value.revision;
    let mut count = |tags: String, key: u128| {
        let request = HttpClientRequest::new("PATCH", "/v1/collections/people/documents/ada");
        let request = request.header("if-match", tags).header("idempotency-key", format!("\"{key:032x}\""));
        let reply = client.call(request.json(&json!({"$inc": {"n": 1}}))).map_err(|problem| problem.status)?;
        Ok::<u64, u16>(reply.value().expect("JSON")["revision"].as_u64().expect("a revision"))
    };
    let second = count(format!("W/\"{first}\""), 1).expect("a proxy has weakened the tag");
    let list = format!("\"{first}\", \"{second}\", \"999999\"");
    let third = count(list.clone(), 2).expect("one tag fits");
    assert_eq!(count(list.clone(), 2), Ok(third), "the retry gets the stored outcome");
    assert_eq!(count(list, 3), Err(412));
    assert_eq!(count(vec!["\"1\""; 17].join(","), 4), Err(400));
    assert_eq!(client.get("people", "ada").expect("it answers").expect("it exists").document["n"], 2);
}

#[test]
fn an_idempotency_key_does_a_write_once_and_is_refused_for_another_write() {
    let served = Served::start();
    let mut client = served.client();
    client.create_collection("people").expect("new");
    let ada = json!({"name": "Ada"});
    client.idempotency_key(42);
    let first = client.insert("people", &ada).expect("done");
    for n in 0..3 {
        client.put("people", "other", &json!({"n": n}), None).expect("done");
    }
    client.idempotency_key(42);
    let again = client.insert("people", &ada).expect("done before");
    assert_eq!((again.index, &again.value), (first.index, &first.value));
    assert_eq!(client.count("people", &json!({})).expect("counted"), 2);
    client.idempotency_key(42);
    refused(client.insert("people", &json!({"name": "Bo"})), 422, "key_reused");
    assert_eq!(client.count("people", &json!({})).expect("counted"), 2);

    let [older, newer] = [5, 6].map(|number| 0x6e77_6e6f_1111_1111_1111_1111_0000_0000 + number);
    let mut insert = |key| {
        client.idempotency_key(key);
        client.insert("people", &ada)
    };
    assert!(insert(older).is_ok() && insert(newer).is_ok());
    let late = insert(older).expect_err("its outcome is forgotten");
    assert_eq!((late.status, &*late.code, late.state), (409, "key_superseded", nodewright::error::Effect::Unknown));
    assert_eq!(client.count("people", &json!({})).expect("counted"), 4);
}

#[test]
fn a_write_of_a_batch_that_is_a_list_is_refused() {
    let served = Served::start();
    let mut client = served.client();
    client.create_collection("people").expect("new");
    refused(client.batch(&[json!(["insert", "people", r#"{"_id":"bad","x":nonsense}"#])]), 400, "request");
    assert_eq!(client.find("people", &json!({})).expect("valid JSON")["documents"], json!([]));
}

#[test]
fn a_watch_with_the_token_of_another_store_starts_again_with_the_state() {
    let served = Served::start();
    let mut client = served.client().timeout(Duration::MAX);
    client.create_collection("numbers").expect("new");
    fill(&mut client, "numbers", 0, 1);
    let mut watch = client.watch(Some("numbers"), Some(999_999), None);
    let names = [(); 3].map(|()| watch.next_timeout(DEADLINE).expect("it answers").expect("an event").name);
    assert_eq!(names, ["gone", "document", "state"]);
}

#[test]
fn a_cursor_outlives_those_that_nobody_uses_and_is_refused_by_a_store_that_is_behind_it() {
    let (served, other) = (Served::start(), Served::start());
    let (mut client, mut behind) = (served.client(), other.client());
    client.create_collection("numbers").expect("new");
    behind.create_collection("numbers").expect("new");
    fill(&mut client, "numbers", 0, 100);
    let mut page = client.find("numbers", &json!({"limit": 1})).expect("a page");
    for n in 0..70 {
        client.put("numbers", "000000", &json!({"n": -n}), None).expect("it is put");
        client.find("numbers", &json!({"limit": 10})).expect("a page");
        page = client.find("numbers", &json!({"limit": 1, "cursor": page["cursor"]})).expect("the state is kept");
    }
    let newest = client.find("numbers", &json!({"limit": 1})).expect("a page");
    refused(behind.find("numbers", &json!({"limit": 1, "cursor": newest["cursor"]})), 410, "cursor_expired");
}

#[test]
#[ignore = "slow"]
fn a_watch_of_all_collections_gets_one_that_is_created_during_its_state() {
    let served = Served::start();
    let (mut reader, mut writer) = (served.client(), served.client());
    writer.create_collection("first").expect("new");
    for round in 0..100 {
        let name = format!("new{round}");
        std::thread::scope(|scope| {
            scope.spawn(|| {
                writer.create_collection(&name).expect("new");
                writer.insert(&name, &json!({})).expect("new");
            });
            let mut watch = reader.watch(None, None, None);
            let mut events = std::iter::from_fn(|| watch.next_timeout(DEADLINE).expect("it answers"));
            assert!(events.any(|event| event.data["collection"] == name.as_str()), "{name} is missing");
        });
        writer.drop_collection(&name).expect("it is there");
    }
}

#[test]
fn a_client_notices_that_its_idle_connection_was_closed() {
    use std::io::{Read, Write};
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut client = HttpClient::new([server.local_addr().expect("bound").to_string()]).timeout(DEADLINE);
    let ((close, closing), (closed, is_closed)) = (flume::bounded::<()>(0), flume::bounded(0));
    std::thread::spawn(move || {
        let body = r#"{"code":"exists","message":"","state":"not_done","hint":"none"}"#;
        for mut stream in server.incoming().flatten() {
            _ = stream.read(&mut [0; 4096]);
            _ = write!(stream, "HTTP/1.1 409 Conflict\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            _ = closing.recv();
            drop(stream);
            _ = closed.send(());
        }
    });
    refused(client.create_collection("a"), 409, "exists");
    close.send(()).expect("it serves");
    is_closed.recv().expect("it serves");
    drop((close, is_closed));
    // A client looks only after a pause.
    std::thread::sleep(Duration::from_millis(600));
    refused(client.create_collection("a"), 409, "exists");
}
