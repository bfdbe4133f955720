//! Many clients at one node, and more than it has room for.

use crate::http_documents::Served;
use crate::wait::eventually;
use nodewright::documents::Http;
use nodewright::{Node, Running};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

type Connection = BufReader<TcpStream>;

fn connect(address: &str) -> Connection {
    let stream = TcpStream::connect(address).expect("it listens");
    stream.set_read_timeout(Some(Duration::from_secs(120))).expect("a socket");
    BufReader::new(stream)
}

fn send(connection: &mut Connection, line: &str, body: &str) {
    let request = format!("{line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    connection.get_mut().write_all(request.as_bytes()).expect("is sent");
}

/// Returns the next line that begins with `start`.
fn next_line(connection: &mut Connection, start: &str) -> String {
    connection.lines().map(|line| line.expect("is read")).find(|line| line.starts_with(start)).expect("it stays open")
}

fn status(connection: &mut Connection) -> u16 {
    next_line(connection, "HTTP/1.1")[9..12].parse().expect("a status")
}

fn watch(address: &str, query: &str) -> (u16, Connection) {
    let mut connection = connect(address);
    send(&mut connection, &format!("GET /v1/collections/c/watch{query}"), "");
    (status(&mut connection), connection)
}

/// Tests share their process's limit of open files, which may be the usual 1,024.
fn raise_open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).expect("the hard limit is allowed");
}

#[test]
fn more_writers_than_turns_are_all_served() {
    raise_open_files();
    let served = Served::start();
    served.client().create_collection("c").unwrap();
    let mut pool = Vec::from_iter((0..600).map(|_| connect(&served.address())));
    for (id, connection) in pool.iter_mut().enumerate() {
        send(connection, &format!("PUT /v1/collections/c/documents/{id}?within=4m"), "{}");
    }
    assert!(pool.iter_mut().all(|connection| status(connection) == 201));
}

#[test]
fn many_watches_get_each_change_in_order_also_around_one_that_is_too_large_to_share() {
    raise_open_files();
    let served = Served::start();
    let mut client = served.client();
    client.create_collection("c").unwrap();
    let open = |n: usize| watch(&served.address(), if n.is_multiple_of(2) { "" } else { "?filter=%7B%22v%22:1%7D" });
    let mut watches = Vec::from_iter((0..100).map(open));
    let mut large = Vec::from_iter((0..2).map(open));
    let put = |client: &mut nodewright::documents::HttpClient, text: &str| {
        client.put("c", "a", &json!({ "v": 1, "text": text }), None).unwrap().index
    };
    let expect = |watches: &mut [(u16, Connection)], indexes: &[u64]| {
        for (status, connection) in watches {
            assert_eq!(*status, 200);
            for index in indexes {
                next_line(connection, "event: change");
                assert_eq!(next_line(connection, "id: "), format!("id: {index}"));
            }
        }
    };
    let mut indexes = Vec::from_iter((0..20).map(|n| put(&mut client, &n.to_string())));
    expect(&mut watches, &indexes);
    drop(watches);
    indexes.extend([put(&mut client, &"x".repeat(1_500_000)), put(&mut client, "last")]);
    expect(&mut large, &indexes);
}

fn node_with(dir: &crate::cli_serving::Site, http: Http) -> (Running, String) {
    let mut node = Node::new("alone", 0, 1);
    let node = node.has_documents(dir.0.path("store")).has_overview().has_http(http.listen("127.0.0.1:0"));
    let node = node.start().expect("it starts");
    node.documents().timeout(Duration::from_secs(60)).create_collection("c").expect("is created");
    let address = node.http_addr().expect("it serves").to_string();
    (node, address)
}

#[test]
fn a_refused_watch_is_shown_and_a_closed_one_frees_its_place_without_a_write() {
    let site = crate::cli_serving::Site::new();
    let (node, address) = node_with(&site, Http::default().watches(1));
    let (first, second) = (watch(&address, ""), watch(&address, ""));
    assert_eq!((first.0, second.0), (200, 503));
    let gauges = node.gauges().unwrap().into_iter().find(|it| it.gauges.kind == "overload").unwrap().gauges;
    assert!(gauges.get("refused_total") == Some(1) && gauges.warning.is_some(), "{gauges:?}");

    let (_, mut first) = first;
    next_line(&mut first, "event: through");
    first.get_ref().shutdown(std::net::Shutdown::Write).unwrap();
    // A watch that learnt of the close only from its next sign of life would send that first.
    assert!(!std::io::read_to_string(first).unwrap_or_default().contains("nothing new"));
    eventually("the place is free", || watch(&address, "").0 == 200);
    node.stop();
}

#[test]
fn a_request_on_a_displaced_connection_is_refused_as_not_done_and_probes_are_answered() {
    let site = crate::cli_serving::Site::new();
    let (node, address) = node_with(&site, Http::default().connections(4));
    // A very slow machine may miss the time that a displaced connection has left.
    eventually("both displaced connections are answered", || {
        let mut pool = Vec::from_iter((0..6).map(|_| connect(&address)));
        // The server accepts in order, so the first two are displaced afterwards.
        send(&mut pool[5], "GET /livez", "");
        assert_eq!(status(&mut pool[5]), 200);
        send(&mut pool[0], "DELETE /v1/collections/c", "");
        send(&mut pool[1], "GET /livez", "");
        let mut responses = pool.drain(..2).map(|it| std::io::read_to_string(it).unwrap_or_default());
        let (write, probe) = (responses.next().unwrap(), responses.next().unwrap());
        write.starts_with("HTTP/1.1 503") && write.contains("not_done") && probe.starts_with("HTTP/1.1 200")
    });
    assert_eq!(node.documents().collections().unwrap().value.collections.len(), 1);
    node.stop();
}
