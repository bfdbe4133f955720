//! Ordinary files and ordinary mistakes, as tables over all commands and routes.

mod imports;
mod input;
mod limits;
mod meanings;
mod output;
mod pauses;
mod receipts;
mod sessions;
mod store_folders;
mod transfers;
mod uploads;

use crate::cli_serving::{Server, Site, said};
use crate::process::Port;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

/// A folder with a running store and a running ring. Both hold the text `kept`: in the collection `notes`, and in the
/// file `note`.
struct Desk {
    /// These stop before their folder is removed.
    servers: [Server; 2],
    site: Site,
    docs: SocketAddr,
    ring: SocketAddr,
    _ports: [Port; 3],
}

impl Desk {
    fn new() -> Self {
        let (site, ports) = (Site::new(), [(); 3].map(|()| Port::keep()));
        let [ring, link, docs] = ports.each_ref().map(|port| port.address);
        let servers = [
            site.start(&format!("ring serve --name n0 --dir n0 --listen {ring}")),
            site.start(&format!("docs serve --name n1 --dir n1 --listen {link} --http {docs}")),
        ];
        site.write("note", "kept");
        site.until(&format!("ring push note --at {ring}"), 0, "stored");
        site.until(&format!("docs add notes {{\"text\":\"kept\"}} --create --at {docs}"), 0, "");
        Desk { site, docs, ring, servers, _ports: ports }
    }

    /// Runs a script, in which `docs` and `ring` reach the servers. Asserts its exit status and a part of its output.
    #[track_caller]
    fn check(&self, script: &str, status: i32, text: &str) {
        let program = Path::new(env!("CARGO_BIN_EXE_nodewright")).parent().expect("a folder");
        let start = format!(
            "PATH={}:$PATH; RING={}; docs() {{ nodewright docs \"$@\" --at {} --timeout 90s; }}; \
             ring() {{ nodewright ring \"$@\" --at $RING; }}; DOCS={2}; set -o pipefail",
            program.display(),
            self.ring,
            self.docs,
        );
        let mut shell = Command::new("timeout");
        shell.args(["90", "bash", "-c", &format!("{start}\n{script}")]).current_dir(self.site.0.path(""));
        let output = shell.stdin(Stdio::null()).output().expect("bash");
        assert!(output.status.code() == Some(status) && said(&output).contains(text), "{script}: {output:?}");
    }
}

/// Sends a request, and asserts the status and a part of the response. `head` is the method, the path, and headers
/// after `|`.
#[track_caller]
fn check_http(address: SocketAddr, head: &str, body: impl AsRef<[u8]>, status: u16, text: &str) {
    let ((line, header), body) = (head.split_once('|').unwrap_or((head, "accept: */*")), body.as_ref());
    let head = format!(
        "{line} HTTP/1.1\r\nhost: localhost\r\n{header}\r\ncontent-length: {}\r\nconnection: close",
        body.len()
    );
    let (mut stream, mut response) = (TcpStream::connect(address).expect("it listens"), String::new());
    stream.write_all(&[head.as_bytes(), b"\r\n\r\n", body].concat()).expect("is sent");
    stream.read_to_string(&mut response).expect("a response");
    assert!(response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text), "{head}: {response}");
}
