//! TLS on the ports of the document store, the pages and the ring's gateway.

mod certificates;
mod clients;
mod commands;
mod connections;
mod nginx;

use crate::cli_docs::Directory;
use crate::wait::eventually;
use nodewright::documents::{HttpClient, TrustedRoots};
use nodewright::service::ring::gateway::{Gateway, GatewayOptions};
use nodewright::web::tls::ServerCertificate;
use nodewright::{Node, Running, Tls};
use nodewright_lab::certificates::{Authority, CertificateFiles};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(60);

/// An authority, and the nodes that use its certificates. The nodes stop before the folder is removed.
struct Scene {
    nodes: Vec<Running>,
    authority: Authority,
    /// A valid certificate for loopback.
    good: CertificateFiles,
    dir: Directory,
}

impl Scene {
    fn new() -> Self {
        let dir = Directory::new();
        let authority = Authority::new(dir.path(""), "ca").expect("an authority");
        let good = authority.issue("good", &["127.0.0.1", "localhost", "alpha.example"]).expect("a certificate");
        Scene { nodes: Vec::new(), authority, good, dir }
    }

    fn ca(&self) -> String {
        self.authority.files().cert.display().to_string()
    }

    fn client(&self, addresses: &[String]) -> HttpClient {
        HttpClient::new(addresses).trust(TrustedRoots::load(self.ca()).expect("an authority")).timeout(DEADLINE)
    }

    fn start(&mut self, node: &mut Node) -> Running {
        self.nodes.push(node.start().expect("it starts"));
        self.nodes[self.nodes.len() - 1].clone()
    }

    /// Starts a document store whose page shares its port.
    fn store(&mut self, files: Option<&CertificateFiles>) -> Running {
        let mut node = Node::new("alone", 0, 1);
        let dir = self.dir.path(&format!("store-{}", self.nodes.len()));
        node.has_documents(dir).has_http("127.0.0.1:0").has_pages("127.0.0.1:0");
        if let Some(files) = files {
            node.has_tls(tls(files));
        }
        self.start(&mut node)
    }

    /// Starts a store with the valid certificate.
    fn good_store(&mut self) -> Running {
        self.store(Some(&self.good.clone()))
    }

    /// Starts a ring of one node, and a gateway with or without the valid certificate.
    fn gateway(&mut self, has_tls: bool) -> Gateway {
        let dir = self.dir.path(&format!("ring-{}", self.nodes.len()));
        let node = self.start(Node::new("alone", 0, 1).has_ring(dir));
        eventually("the ring", || node.ring().list("").is_ok());
        let certificate = has_tls.then(|| ServerCertificate::load(&self.good.cert, &self.good.key).expect("valid"));
        let options = GatewayOptions {
            nodes: vec![node.local_addr().expect("it listens").to_string()],
            certificate,
            ..Default::default()
        };
        Gateway::start(TcpListener::bind("127.0.0.1:0").expect("a port"), options).expect("it starts")
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        self.nodes.iter().for_each(|node| node.stop());
    }
}

fn tls(files: &CertificateFiles) -> Tls {
    Tls::default().cert(&files.cert).key(&files.key)
}

fn address(store: &Running) -> SocketAddr {
    store.http_addr().expect("it serves")
}

fn https(store: &Running) -> String {
    format!("https://{}", address(store))
}

/// Sends `text` without TLS, and returns all that the server sends before it closes.
fn plain(to: SocketAddr, text: &str) -> String {
    let mut stream = TcpStream::connect(to).expect("it listens");
    stream.set_read_timeout(Some(DEADLINE)).expect("a socket");
    stream.write_all(text.as_bytes()).expect("is sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("the server closes");
    answer
}

/// Runs a program, and returns its exit status with all its output.
fn run(program: &str, args: &[&str]) -> (i32, String) {
    let output = Command::new(program).args(args).env("no_proxy", "*").stdin(Stdio::null()).output();
    let output = output.unwrap_or_else(|error| panic!("{program} does not start: {error}"));
    (output.status.code().unwrap_or(-1), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
}

fn nodewright(args: &[&str]) -> (i32, String) {
    run(env!("CARGO_BIN_EXE_nodewright"), args)
}

#[track_caller]
fn check((status, output): (i32, String), expected: i32, part: &str) {
    assert!(status == expected && output.contains(part), "expected {expected} and '{part}', got {status}: {output}");
}
