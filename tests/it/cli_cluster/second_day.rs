//! Access keys, probes, metrics, and the commands that move the leader and compact the log.

use super::Nodes;
use crate::cli_serving::Server;
use crate::process::{DEADLINE, Port};
use crate::wait;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

const TOKEN: &str = "a-token-of-sufficient-length";

fn send(to: SocketAddr, line: &str, header: &str) -> TcpStream {
    let mut stream = wait::until("a connection", || TcpStream::connect(to).map_err(|error| error.to_string()));
    stream.set_read_timeout(Some(DEADLINE)).expect("a socket");
    write!(stream, "{line} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\ncontent-length: 0\r\n{header}\r\n\r\n")
        .expect("sent");
    stream
}

/// Returns everything up to the end of the connection.
fn rest(mut stream: TcpStream) -> String {
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("the server ends the connection");
    answer
}

fn bearer(key: &str) -> String {
    format!("authorization: Bearer {key}")
}

fn status(to: SocketAddr, line: &str, key: &str) -> u16 {
    rest(send(to, line, &bearer(key)))[9..12].parse().expect("a status")
}

fn cloud() -> (Nodes, Vec<Server>) {
    let nodes = Nodes::new("cloud");
    let servers = (0..3).map(|node| nodes.founder(node)).collect();
    (0..3)
        .for_each(|node| wait::eventually("ready", || status(nodes.ports[node][1].address, "GET /readyz", "") == 200));
    (nodes, servers)
}

fn add_key(nodes: &Nodes, name: &str, options: &str) -> String {
    nodes.expect(&format!("cluster keys add {name} {options} --out {name}.key {}", nodes.at(0)), 0, "The key is in");
    std::fs::read_to_string(nodes.site.0.path(&format!("{name}.key"))).expect("written").trim().into()
}

#[test]
#[ignore = "slow"]
fn a_key_opens_only_its_places_and_ends_with_its_removal() {
    let (nodes, _servers) = cloud();
    let (at, http, gateway) = (nodes.at(1), nodes.ports[1][1].address, Port::keep());
    let _gateway = nodes.site.start(&format!(
        "ring gateway --listen {} --nodes {} --token-file token",
        gateway.address, nodes.ports[1][0].address
    ));
    let shop = add_key(&nodes, "shop", "--right write --collection orders --prefix shop/");
    let reader = add_key(&nodes, "reader", "--right read");
    nodes.expect(&format!("cluster keys add shop --right read --out other.key {at}"), 1, "a key named shop exists");
    assert!(std::fs::metadata(nodes.site.0.path("other.key")).is_err());
    assert!(!nodes.expect(&format!("cluster keys list {at} --json"), 0, "shop/").contains(&shop[10..]));

    let docs = |line: &str, key: &str| format!("docs {line} {} --token-file {key}.key", nodes.http(1));
    nodes.expect(&docs("create orders", "shop"), 0, "");
    nodes.expect(&docs("add orders {}", "shop"), 0, "added");
    nodes.expect(&docs("watch orders --for 100ms", "shop"), 0, "");
    nodes.expect(&format!("cluster keys remove {shop} {at}"), 2, "the name of a key has");
    nodes.expect(&docs("create people", "shop"), 1, "needs the right to write for the collection");
    nodes.expect(&docs("members --remove n2", "shop"), 1, "needs the right to operate");
    nodes.site.write("f", "content");
    for at in [at.clone(), format!("--at {}", gateway.address)] {
        let ring = |line: &str, key: &str| format!("ring {line} {at} --token-file {key}.key");
        nodes.site.until(&ring("push f --name shop/f", "shop"), 0, "stored");
        nodes.expect(&ring("push f --name shopping", "shop"), 1, "needs the right to write");
        nodes.expect(&ring("pull shop/f -o -", "reader"), 0, "content");
        nodes.expect(&ring("rm shop/f", "reader"), 1, "needs the right to write");
    }
    let files = ["GET /files/shop/f", "GET /files?prefix=shop/", "GET /files", "GET /api/files", "POST /network/heal"];
    assert_eq!(files.map(|line| status(gateway.address, line, &shop)), [200, 200, 403, 403, 403]);
    assert_eq!(["GET /", "GET /metrics", "POST /login"].map(|line| status(http, line, &shop)), [403; 3]);

    let login = rest(send(http, "POST /login", &bearer(&reader)));
    let code = &login[login.find("/login?code=").expect("an address")..].trim();
    let welcome = rest(send(http, &format!("GET {code}"), "accept: text/html"));
    let cookie = welcome.split("set-cookie: ").nth(1).and_then(|it| it.split(';').next()).expect("a cookie");
    nodes.site.write("large.json", &format!(r#"{{"_id":"large","text":"{}"}}"#, "x".repeat(1_000_000)));
    nodes.expect(&docs("import orders large.json", "shop"), 0, "");
    nodes.expect(&format!("ring push large.json --name shop/large {at} --token-file shop.key"), 0, "stored");
    let streams = [
        send(http, "GET /v1/collections/orders/watch", &bearer(&shop)),
        send(http, "GET /events", &format!("cookie: {cookie}")),
    ];
    let unread = [
        send(http, "GET /v1/collections/orders/documents/large", &bearer(&shop)),
        send(http, "GET /v1/collections/orders/watch?state", &bearer(&shop)),
        send(gateway.address, "GET /files/shop/large", &bearer(&shop)),
    ];
    for mut stream in streams.iter().chain(&unread) {
        let mut start = [0; 12];
        stream.read_exact(&mut start).unwrap();
        assert_eq!(&start, b"HTTP/1.1 200");
    }
    let waiting_read = send(http, "GET /v1/collections/orders?level=at_least:999999&within=5m", &bearer(&shop));
    nodes.expect(&format!("cluster backup all.nwc {at}"), 0, "");
    for name in ["shop", "reader"] {
        nodes.expect(&format!("cluster keys remove {name} {}", nodes.at(2)), 0, "is removed");
    }
    drop(streams.map(rest));
    // After a plain close, the system would still deliver the bytes that it has taken.
    unread.iter().for_each(|stream| wait::eventually("a reset", || stream.take_error().unwrap().is_some()));
    assert!(rest(waiting_read).starts_with("HTTP/1.1 401"));
    wait::eventually("the end of the key", || status(http, "GET /v1/collections/orders", &shop) == 401);
    wait::eventually("the same for files", || status(gateway.address, "GET /netmap", &shop) == 401);
    nodes.expect("cluster restore all.nwc --dir restored --name n9", 0, "reader  may read");
}

#[test]
#[ignore = "slow"]
fn a_node_that_was_paused_sends_a_removed_key_no_later_document() {
    let (nodes, servers) = cloud();
    let reader = add_key(&nodes, "reader", "--right read");
    let docs = |line: &str| nodes.site.until(&format!("docs {line} {} --token-file token", nodes.http(0)), 0, "");
    docs("create notes");
    let mut watch = send(nodes.ports[2][1].address, "GET /v1/collections/notes/watch", &bearer(&reader));
    let mut start = [0; 12];
    watch.read_exact(&mut start).unwrap();
    assert_eq!(&start, b"HTTP/1.1 200");
    let paused = Pid::from_child(&servers[2].0);
    kill_process(paused, Signal::STOP).unwrap();
    nodes.site.until(&format!("cluster members {}", nodes.at(0)), 0, "down");
    nodes.site.until(&format!("cluster lead n0 {}", nodes.at(0)), 0, "leads");
    nodes.expect(&format!("cluster keys remove reader {}", nodes.at(0)), 0, "is removed");
    // A removed key may work for this time.
    std::thread::sleep(std::time::Duration::from_secs(5));
    docs(r#"add notes {"text":"private"}"#);
    kill_process(paused, Signal::CONT).unwrap();
    // The server may also reset the connection.
    let mut received = Vec::new();
    let _ = watch.read_to_end(&mut received);
    assert!(!String::from_utf8_lossy(&received).contains("private"));
}

#[test]
fn the_verdict_names_a_node_that_cannot_follow_the_file_of_its_secret() {
    let nodes = Nodes::new("docs");
    let secret = std::fs::read_to_string(nodes.site.0.path("secret")).unwrap();
    std::fs::copy(nodes.site.0.path("secret"), nodes.site.0.path("own")).unwrap();
    let (_server, status) =
        (nodes.start(0, "--secret-file own"), format!("status {} --secret-file secret", nodes.at(0)));
    for (text, code, said) in [(&*secret, 0, "All is well"), ("", 1, "does not follow"), (&secret, 0, "All is well")] {
        nodes.site.write("own", text);
        nodes.site.until(&status, code, said);
    }
    nodes.expect("keygen --secret other", 0, "");
    let other = std::fs::read_to_string(nodes.site.0.path("other")).unwrap();
    nodes.site.write("own", &format!("{}\n{other}", secret.trim()));
    nodes.site.until(&status, 1, "n0 admits two secrets.");
    let _second = nodes.start(1, &format!("--secret-file secret --join {}", nodes.ports[0][0].address));
    nodes.site.until(&status, 1, "n0 admits two secrets, and other nodes only one");
}

#[test]
#[ignore = "slow"]
fn a_node_without_a_majority_is_alive_and_serves_metrics_but_no_key_for_data() {
    let (nodes, mut servers) = cloud();
    let (http, reader) = (nodes.ports[0][1].address, add_key(&nodes, "reader", "--right read"));
    for name in ["n1", "n0"] {
        nodes.site.until(&format!("cluster lead {name} {}", nodes.at(2)), 0, "leads");
    }
    nodes.expect(&format!("cluster lead n7 {}", nodes.at(2)), 1, "nothing was done");
    nodes.site.write("large.json", &format!(r#"{{"_id":"a","text":"{}"}}"#, "x".repeat(500_000)));
    for line in ["create quiet", "create notes", "import notes large.json", "delete notes a"] {
        nodes.expect(&format!("docs {line} {} --token-file token", nodes.http(0)), 0, "");
    }
    nodes.expect(&format!("cluster compact {}", nodes.at(2)), 0, "n0 is compacted");
    let resumed = |name: &str| {
        let mut watch = send(http, &format!("GET /v1/collections/{name}/watch?after=1"), &bearer(TOKEN));
        let mut lines = BufReader::new(&mut watch).lines().map(|line| line.expect("an event"));
        lines.find(|line| line.starts_with("event: ")).expect("an event")
    };
    assert_eq!(["quiet", "notes"].map(resumed), ["event: through", "event: gone"]);
    let sizes = || {
        let files = std::fs::read_dir(nodes.site.0.path("n0/replicated_log/snapshot")).expect("a folder");
        Vec::from_iter(files.flatten().filter_map(|file| Some(file.metadata().ok()?.len())))
    };
    wait::state("one small snapshot", sizes, |sizes| matches!(sizes[..], [..100_000]));
    let metrics =
        wait::state("a date", || rest(send(http, "GET /metrics", &bearer(&reader))), |it| it.contains("clock_offset"));
    let rules = include_str!("../../../docker/alerts.yml");
    for name in rules.split(|it: char| !it.is_ascii_lowercase() && it != '_').filter(|it| it.starts_with("nodewright_"))
    {
        assert!(metrics.contains(&format!("\n{name}{{")), "the alert rules name {name}:\n{metrics}");
    }
    assert!(metrics.contains(r#"nodewright_peer_sent_bytes_total{node="n0",peer="n1"}"#), "{metrics}");

    servers.truncate(1);
    wait::eventually("not ready", || status(http, "GET /readyz", "") == 503);
    let stale = "GET /v1/collections?level=stale";
    wait::eventually("the key is refused", || status(http, stale, &reader) == 503);
    assert_eq!([status(http, stale, TOKEN), status(http, "GET /metrics", &reader)], [200, 200]);
    assert!(rest(send(http, "GET /livez", "accept: */*")).starts_with("HTTP/1.1 200"));
    nodes.expect(&format!("cluster compact {}", nodes.at(0)), 1, "n1 may not be compacted");
}

#[test]
fn a_leader_without_a_majority_refuses_a_compaction_that_waits_for_its_last_entry() {
    use nodewright::protocol::replicated_log::{CompactLog, ReadStatus};
    use nodewright::sim::World;
    for seed in 0..3 {
        let mut world = World::new(seed);
        for name in ["a", "b", "c"] {
            world.add_node(name, nodewright::Node::new(name, 0, 2).has_replicated_log(name).stack().unwrap());
        }
        world.run_for(DEADLINE / 10);
        let nodes = Vec::from_iter(world.all());
        let leader = world.call(nodes[0], ReadStatus, DEADLINE).unwrap().leader.expect("a leader");
        let leader =
            nodes[["a", "b", "c"].iter().position(|it| nodewright::id::NodeId::from_name(it) == leader).unwrap()];
        nodes.iter().filter(|node| **node != leader).for_each(|node| world.crash(*node));
        let put = nodewright::map::Transaction::default().put("key", "value");
        assert!(world.block_on(world.handle(leader).map().commit_async(put, DEADLINE / 100)).is_err());
        let error = world.call(leader, CompactLog, DEADLINE).unwrap_err();
        assert!(matches!(&error, nodewright::CallError::Refused(why) if why.contains("majority")), "{error}");
    }
}

#[test]
fn add_asks_the_member_itself() {
    let nodes = Nodes::new("docs");
    let servers = [0, 1, 2].map(|node| nodes.founder(node));
    let add = format!("cluster add n2 --json {}", nodes.at(0));
    nodes.site.until(&add, 0, "\"confirmed\":true");
    // For a moment, the other nodes still take it for up.
    kill_process(Pid::from_child(&servers[2].0), Signal::STOP).expect("a process");
    let output = nodes.site.run(&format!("{add} --timeout 2s"));
    assert!(!output.status.success(), "{output:?}");
}

#[test]
#[ignore = "slow"]
fn add_tells_lost_parts_from_parts_on_a_silent_node() {
    let (nodes, servers) = Nodes::ring(3);
    drop(servers);
    (0..3).for_each(|node| nodes.remove(&format!("n{node}/ring/chunks")));
    let _majority = [nodes.founder(0), nodes.founder(1)];
    let add = format!("cluster add n0 {}", nodes.at(0));
    nodes.site.until(&format!("cluster members {}", nodes.at(0)), 0, "leads");
    nodes.expect(&add, 3, "the repair stalls");
    let _last = nodes.founder(2);
    nodes.site.until(&add, 0, "are missing");
}
