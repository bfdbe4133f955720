//! Five node processes with documents, files and a page. Every link passes a proxy.

use crate::process::{DEADLINE, Port, Process};
use crate::proxy::{Faults, Proxy, Way};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub(super) const NAMES: [&str; 5] = ["alpha", "beta", "gamma", "delta", "epsilon"];

pub(super) struct Cluster {
    processes: [Option<Process>; 5],
    /// The proxy for each pair of dialling node and target node.
    proxies: Vec<((usize, usize), Proxy)>,
    ports: [Port; 5],
    page_ports: [Port; 5],
    dir: PathBuf,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.processes = Default::default();
        let _ = std::fs::remove_dir_all(&self.dir); // leftovers are harmless
    }
}

impl Cluster {
    pub(super) fn start() -> Self {
        let (ports, page_ports) = (NAMES.map(|_| Port::keep()), NAMES.map(|_| Port::keep()));
        let pairs = (0..5).flat_map(|from| (0..5).map(move |to| (from, to))).filter(|(from, to)| from != to);
        let proxies = pairs.map(|(from, to): (usize, usize)| ((from, to), Proxy::to(ports[to].address, 0))).collect();
        let dir = super::directory(&ports[0].address.port().to_string());
        let mut cluster = Cluster { processes: Default::default(), proxies, ports, page_ports, dir };
        (0..5).for_each(|node| cluster.start_node(node, &[]));
        cluster
    }

    pub(super) fn start_node(&mut self, node: usize, more: &[(&str, &str)]) {
        let proxies = self.proxies.iter().filter(|((from, _), _)| *from == node);
        let peers: Vec<_> = proxies.map(|((_, to), proxy)| format!("{}@{}", NAMES[*to], proxy.address)).collect();
        let (listen, http) = (self.ports[node].address.to_string(), self.page_ports[node].address.to_string());
        let dir = self.dir.join(NAMES[node]).display().to_string();
        let variables = [
            ("NODEWRIGHT_HAS_FAILURE_DETECTOR", "{ timeout = \"1s\", period = \"200ms\" }"),
            // Faults last long on a slow machine, and must not cause an exclusion.
            ("NODEWRIGHT_EXCLUDE_AFTER", "1h"),
            ("NODEWRIGHT_DISK_WARNING_BYTES", "1"),
            ("NODEWRIGHT_DOCUMENTS_DIR", &dir),
            ("NODEWRIGHT_DOCUMENTS_COLLECTIONS", "notes"),
            ("NODEWRIGHT_RING_DIR", &dir),
            // Files stay readable while two nodes are away.
            ("NODEWRIGHT_RING_COPIES", "3"),
        ];
        let arguments = ["--name", NAMES[node], "--listen", &listen, "--http", &http, "--peers", &peers.join(",")];
        self.processes[node] = Some(Process::supervised(&arguments, &[&variables, more].concat()));
    }

    pub(super) fn process(&self, node: usize) -> &Process {
        self.processes[node].as_ref().expect("the node runs")
    }

    pub(super) fn kill(&mut self, node: usize) {
        self.processes[node] = None;
    }

    /// Deletes the directory of a killed node.
    pub(super) fn wipe(&self, node: usize) {
        std::fs::remove_dir_all(self.dir.join(NAMES[node])).expect("the node has a directory");
    }

    /// Returns the login address that the node has printed.
    pub(super) fn login(&self, node: usize) -> String {
        let mut url = None;
        self.process(node).wait_for("the login address", |line| {
            url = line["url"].as_str().map(String::from);
            url.is_some()
        });
        url.expect("just found")
    }

    /// Sets the faults of everything that `senders` send to `receivers`.
    pub(super) fn set(&self, senders: &[usize], receivers: &[usize], faults: Faults) {
        for ((dialler, target), proxy) in &self.proxies {
            for (from, to, way) in [(dialler, target, Way::Up), (target, dialler, Way::Down)] {
                if senders.contains(from) && receivers.contains(to) {
                    proxy.set(way, faults);
                }
            }
        }
    }

    /// Stores a small file. Tries again while the ring starts.
    pub(super) fn push(&self, name: &str) {
        let started = Instant::now();
        loop {
            let mut stream = TcpStream::connect(self.ports[0].address).expect("alpha listens");
            stream.set_read_timeout(Some(DEADLINE)).expect("a socket");
            stream.write_all(format!("FILE PUSH 10 {name}\n0123456789").as_bytes()).expect("alpha reads");
            let answer = BufReader::new(stream).lines().next().expect("a line").expect("in time");
            if !answer.starts_with("ERR") {
                return;
            }
            assert!(started.elapsed() < DEADLINE, "{answer}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}
