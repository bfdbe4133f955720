//! The web page of a node.

mod browser;
mod cluster;

use crate::process::DEADLINE;
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

fn directory(name: &str) -> PathBuf {
    let dir = std::env::temp_dir().join(format!("nodewright-page-{name}-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("a directory");
    dir
}

/// Returns the status and the body.
pub fn get(url: &str, token: &str) -> (u16, String) {
    let (host, path) = url.trim().trim_start_matches("http://").split_once('/').expect("a URL");
    let mut stream = TcpStream::connect(host).expect("listens");
    stream.set_read_timeout(Some(DEADLINE)).expect("a socket");
    write!(stream, "GET /{path} HTTP/1.0\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n\r\n").expect("reads");
    let answer = std::io::read_to_string(stream).expect("answers");
    (answer[9..12].parse().expect("a status"), answer.split_once("\r\n\r\n").expect("a head").1.into())
}

#[test]
fn the_page_and_the_metrics_count_the_records_of_picture_sharing() {
    use nodewright::sharing::{Peer, PeerOptions};
    let dir = directory("sharing");
    let mut node = nodewright::Node::new("alpha", 0, 1);
    let node = node.has_sharing_directory(dir.join("node")).has_pages("127.0.0.1:0").start().expect("starts");
    let server = node.local_addr().expect("listens").to_string();
    let invitation = node.create_circle([server], 1, DEADLINE).expect("a circle");
    let options = PeerOptions::from(dir.join("owner")).invitation(invitation).copy(false);
    let owner = Peer::start(options.timeout(DEADLINE)).expect("joins");
    let picture = include_bytes!("../../corpus/images/a-png").to_vec();
    owner.publish(picture, "harbour").expect("is published");

    let token = std::fs::read_to_string(dir.join("node/pages.token")).expect("is created");
    let ask = |path: &str| get(&format!("http://{}{path}", node.page_addr().expect("serves")), token.trim()).1;
    // A busy node may miss the time limit of one look at the directory.
    let shows = |path, text| (0..100).any(|_| ask(path).contains(text));
    assert!(shows("/metrics", "nodewright_sharing{kind=\"pictures\"} 1\n") && shows("/", "<dt>People</dt><dd>1</dd>"));
    let taken = PeerOptions::from(dir.join("second")).listen(owner.local_addr().expect("listens").to_string());
    let refusal = Peer::start(taken.cluster_listen("127.0.0.1:0")).expect_err("the port is taken").to_string();
    assert!(refusal.contains("choose another with 'listen'"), "{refusal}");
    owner.stop();
}

#[test]
fn the_page_and_the_rest_api_share_a_port_but_not_their_rules() {
    let dir = directory("shared");
    let mut node = nodewright::Node::new("al\"pha", 0, 2);
    let node = node.has_documents(&dir).has_http("127.0.0.1:0").has_pages("127.0.0.1:0").start().expect("starts");
    let address = node.http_addr().expect("serves");
    let token = std::fs::read_to_string(dir.join("pages.token")).expect("is created");
    let ask = |path: &str, token: &str| get(&format!("http://{address}{path}"), token.trim());
    assert_eq!((ask("/v1/openapi.json", "none").0, ask("/nothing", "none").0), (200, 404));
    for path in ["/", "/cluster.json", "/history.json", "/metrics"] {
        assert_eq!((ask(path, "wrong").0, ask(path, &token).0), (401, 200), "{path}");
    }
    let json = |path| serde_json::from_str::<Value>(&ask(path, &token).1).expect("JSON");
    assert_eq!(json("/cluster.json")["seen_from"], "al\"pha");
    assert_eq!(json("/history.json?span=24h")["step_ms"], 60_000);
    let metrics = ask("/metrics", &token).1;
    assert!(
        metrics.contains("# TYPE nodewright_node_up gauge\nnodewright_node_up{node=\"al\\\"pha\"} 1\n"),
        "{metrics}"
    );

    let mut login = Command::new(env!("CARGO_BIN_EXE_nodewright"));
    login.current_dir(&dir).args(["login", &address.to_string(), "--token-file", "pages.token"]);
    let url = String::from_utf8(login.output().expect("runs").stdout).expect("text");
    assert_eq!((get(&url, "none").0, get(&url, "none").0), (303, 401));
    node.stop();
    assert!(node.page_login().is_none());
    std::fs::remove_dir_all(dir).expect("exists");
}

#[test]
fn each_local_cluster_prints_a_login_that_works() {
    let dir = directory("up");
    for arguments in [
        "docs up --nodes 1 --dir docs",
        "ring up --nodes 1 --base-port 0 --no-gateway",
        "stego up --servers 1",
        "cloud up --nodes 1",
        "mesh --nodes 1 --for 60s --dir mesh --http 127.0.0.1:0",
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
        command.current_dir(&dir).args(arguments.split(' '));
        let (_process, output) =
            nodewright::cli::supervise::Supervised::start(&mut command, &dir.join("log")).expect("starts");
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        let line = lines.find(|line| line.contains("/login") || line.starts_with("ready")).expect(arguments);
        assert_eq!(get(line.split_once("shows the cluster at ").expect(arguments).1, "none").0, 303, "{arguments}");
    }
    let _ = std::fs::remove_dir_all(dir); // the nodes may still be dying
}
