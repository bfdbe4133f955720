//! A ring of real processes, and clients that behave like `netcat`.

use crate::process::Port;
use crate::wait;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

pub(crate) const DEADLINE: Duration = Duration::from_secs(120);

/// `nodewright ring serve`, once for each node.
pub(crate) struct Cluster {
    dir: PathBuf,
    ports: Vec<Port>,
    nodes: Vec<Option<Child>>,
    more: Vec<String>,
    /// Number of initial members; the other nodes joined later.
    first: usize,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.kill(node));
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

impl Cluster {
    /// Waits until each node knows all others, because a file gets its parts from the nodes that are known at its push.
    pub(crate) fn start(nodes: usize, more: &[&str]) -> Cluster {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("nodewright-ring-{}-{number}", std::process::id()));
        let ports: Vec<Port> = (0..nodes).map(|_| Port::keep()).collect();
        let more = more.iter().map(ToString::to_string).collect();
        let mut cluster = Cluster { dir, ports, nodes: (0..nodes).map(|_| None).collect(), more, first: nodes };
        (0..nodes).for_each(|node| cluster.spawn(node));
        for node in 0..nodes {
            cluster.until(node, "NETMAP GET\n", |netmap| netmap.matches("=Alive").count() == nodes);
        }
        cluster
    }

    pub(crate) fn address(&self, node: usize) -> SocketAddr {
        self.ports[node].address
    }

    pub(crate) fn port(&self, node: usize) -> String {
        self.address(node).port().to_string()
    }

    pub(crate) fn dir(&self, node: usize) -> PathBuf {
        self.dir.join(self.port(node))
    }

    pub(crate) fn command(&self, node: usize, dir: &Path) -> Command {
        let peers: Vec<String> = self.ports[..self.first].iter().map(|port| port.address.to_string()).collect();
        let mut command = crate::process::insecure_program();
        command.args(["ring", "serve", "--json", "--supervised", "--listen", &self.address(node).to_string()]);
        command
            .arg("--dir")
            .arg(dir)
            .args([if node < self.first { "--peers" } else { "--join" }, &peers.join(",")])
            .args(&self.more);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
        command
    }

    pub(crate) fn spawn(&mut self, node: usize) {
        let mut child = self.command(node, &self.dir(node)).spawn().expect("the command starts");
        let stdout = child.stdout.take().expect("piped");
        self.nodes[node] = Some(child);
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line).expect("a line");
        let up: Value = serde_json::from_str(&line).expect("JSON");
        assert_eq!(up["event"], "up");
    }

    /// Starts another node that joins the ring, and returns its index.
    pub(crate) fn join(&mut self) -> usize {
        self.ports.push(Port::keep());
        self.nodes.push(None);
        let node = self.nodes.len() - 1;
        self.spawn(node);
        node
    }

    pub(crate) fn pid(&self, node: usize) -> rustix::process::Pid {
        rustix::process::Pid::from_child(self.nodes[node].as_ref().expect("it runs"))
    }

    /// As `kill -9` does.
    pub(crate) fn kill(&mut self, node: usize) {
        if let Some(mut child) = self.nodes[node].take() {
            let _ = child.kill(); // it may be gone already
            let _ = child.wait();
        }
    }

    /// Asks a node to stop, and waits until its process has ended.
    pub(crate) fn stop(&mut self, node: usize) {
        if let Some(mut child) = self.nodes[node].take() {
            drop(child.stdin.take()); // a supervised node ends with its standard input
            assert!(child.wait().expect("the process ends").success());
        }
    }

    pub(crate) fn connect(&self, node: usize) -> TcpStream {
        let until = Instant::now() + DEADLINE;
        loop {
            match TcpStream::connect(self.address(node)) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(DEADLINE)).expect("a timeout");
                    return stream;
                }
                Err(error) => assert!(Instant::now() < until, "node {node} is not reached: {error}"),
            }
        }
    }

    /// Sends all bytes, closes the sending side and reads the whole reply, like `nc -N`.
    pub(crate) fn say(&self, node: usize, bytes: &[u8]) -> Vec<u8> {
        let mut stream = self.connect(node);
        let mut saying = stream.try_clone().expect("a second descriptor");
        let mut heard = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                // a node that has answered already may not take the rest
                let _ = saying.write_all(bytes);
                let _ = saying.shutdown(Shutdown::Write);
            });
            let _ = stream.read_to_end(&mut heard);
        });
        heard
    }

    pub(crate) fn text(&self, node: usize, request: &str) -> String {
        String::from_utf8(self.say(node, request.as_bytes())).expect("text")
    }

    pub(crate) fn push(&self, node: usize, name: &str, content: &[u8]) -> String {
        let mut bytes = format!("FILE PUSH {} {name}\n", content.len()).into_bytes();
        bytes.extend_from_slice(content);
        String::from_utf8(self.say(node, &bytes)).expect("text")
    }

    /// Pushes a file. Retries while the push fails without effect because a part store is still starting.
    #[track_caller]
    pub(crate) fn stores(&self, node: usize, name: &str, content: &[u8]) {
        let until = Instant::now() + DEADLINE;
        let mut answer = self.push(node, name, content);
        while answer.starts_with("ERR UNAVAILABLE") && Instant::now() < until {
            answer = self.push(node, name, content);
        }
        let root = blake3::hash(content).to_hex();
        let stored = answer.contains(&format!("\nSTORED {} {root} v", content.len()));
        assert!(stored && answer.ends_with("\nOK\n"), "{name:?}: {answer}");
    }

    pub(crate) fn pull(&self, node: usize, name: &str) -> Vec<u8> {
        self.say(node, format!("FILE PULL {name}\n").as_bytes())
    }

    /// Repeats `request` until the reply satisfies `well`.
    #[track_caller]
    pub(crate) fn until(&self, node: usize, request: &str, well: impl Fn(&str) -> bool) -> String {
        wait::state(request, || self.text(node, request), |answer| well(answer))
    }

    /// Waits for the first part in a node's directory. Parts are moved there shortly after their commit.
    #[track_caller]
    pub(crate) fn part(&self, node: usize, directory: &str) -> PathBuf {
        let what = format!("a part in {directory}/ of node {node}");
        wait::state(&what, || self.files(node, directory), |parts| !parts.is_empty()).remove(0)
    }

    /// The files of a directory of a node.
    pub(crate) fn files(&self, node: usize, directory: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.dir(node).join(directory));
        let mut files: Vec<PathBuf> = entries.into_iter().flatten().flatten().map(|entry| entry.path()).collect();
        files.sort();
        files
    }
}

/// Returns random bytes.
pub(crate) fn content(bytes: usize) -> Vec<u8> {
    let mut content = vec![0; bytes];
    fastrand::fill(&mut content);
    content
}
