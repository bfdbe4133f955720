//! When the client leaves a node, and the effect that it reports after an attempt with an unknown outcome.

use crate::http_documents::Served;
use nodewright::documents::{BearerToken, Http, HttpClient, HttpClientRequest, Problem};
use nodewright::error::Effect;
use serde_json::json;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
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

/// Passes connections on to `node`, except the one after a message on `holds`. That one is sent to `held`, unread.
fn holding_proxy(node: String, holds: flume::Receiver<()>, held: flume::Sender<TcpStream>) -> String {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a local socket");
    let address = proxy.local_addr().expect("a local socket").to_string();
    std::thread::spawn(move || {
        for client in proxy.incoming().flatten() {
            if holds.try_recv().is_ok() {
                _ = held.send(client);
                continue;
            }
            let (client, node) = (Arc::new(client), Arc::new(TcpStream::connect(&node).expect("it listens")));
            for (from, to) in [(client.clone(), node.clone()), (node, client)] {
                std::thread::spawn(move || std::io::copy(&mut &*from, &mut &*to));
            }
        }
    });
    address
}

#[test]
fn a_write_that_a_proxy_has_held_back_does_not_replace_the_next_write_of_its_client() {
    let (served, (hold, holds), (keep, held)) = (Served::start(), flume::unbounded(), flume::unbounded());
    served.client().create_collection("c").unwrap();
    hold.send(()).unwrap();
    let mut client = HttpClient::new([holding_proxy(served.address(), holds, keep)]).timeout(Duration::from_secs(5));
    assert_eq!(client.put("c", "a", &json!({"v": "old"}), None).unwrap_err().state, Effect::Unknown);
    let mut client = client.timeout(Duration::from_secs(60));
    client.put("c", "a", &json!({"v": "new"}), None).unwrap();

    let (mut late, mut node) = (held.recv().unwrap(), TcpStream::connect(served.address()).unwrap());
    std::io::copy(&mut late, &mut node).unwrap();
    assert_eq!(std::io::read_to_string(node.take(12)).unwrap(), "HTTP/1.1 409");
    assert_eq!(client.count("c", &json!({"v": "new"})).unwrap(), 1);
}

#[test]
fn writes_reads_and_watches_pass_a_frozen_node() {
    // The kernel accepts connections for a process that does not run.
    let (frozen, served) = (TcpListener::bind("127.0.0.1:0").unwrap(), Served::start());
    let addresses = [frozen.local_addr().unwrap().to_string(), served.address()];
    let (client, long) = (|| HttpClient::new(&addresses).timeout(Duration::from_secs(60)), Duration::from_secs(20));
    client().create_collection("c").unwrap();
    client().status().unwrap();
    assert!(client().watch(None, None, None).next_timeout(long).unwrap().is_some());
}

/// Answers with the pieces, and pauses before each one.
fn answer_slowly(listener: TcpListener, pieces: Vec<Vec<u8>>, pause: impl Fn(&TcpListener)) {
    let (mut stream, _) = listener.accept().expect("a client");
    _ = stream.read(&mut [0; 4096]).expect("a request");
    for piece in pieces {
        pause(&listener);
        stream.write_all(&piece).expect("the client waits");
    }
}

fn head(bytes: usize) -> Vec<u8> {
    format!("HTTP/1.1 200 OK\r\ncontent-length: {bytes}\r\n\r\n").into()
}

#[test]
fn a_slow_node_that_shows_life_is_not_left() {
    let [slow, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = [&slow, &other].map(|it| it.local_addr().unwrap().to_string());
    let three_signs = |it: &TcpListener| it.incoming().take(3).for_each(drop);
    std::thread::spawn(move || answer_slowly(slow, vec![head(0)], three_signs));
    let mut client = HttpClient::new(&addresses).timeout(Duration::from_secs(60));
    client.call(HttpClientRequest::new("GET", "/")).unwrap();
    assert_eq!(client.address(), addresses[0]);
}

#[test]
fn an_answer_may_outlast_the_timeout_while_its_bytes_flow() {
    let thin = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = HttpClient::new([thin.local_addr().unwrap().to_string()]).timeout(Duration::from_secs(3));
    let pieces = [vec![head(900_000)], vec![vec![b' '; 10_000]; 90]].concat();
    std::thread::spawn(move || answer_slowly(thin, pieces, |_| std::thread::sleep(Duration::from_millis(100))));
    assert_eq!(client.call(HttpClientRequest::new("GET", "/")).unwrap().body.len(), 900_000);
}
