//! Kills a sender process that only one peer can reach, and checks that all peers or none deliver each message.
//!
//! The sender and the other nodes are configured with unreachable addresses for each other.
//! Its broadcasts can therefore reach these nodes only through the connected peer.

use crate::wait;
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(60);
const NAMES: [&str; 4] = ["alpha", "beta", "gamma", "delta"];

/// A running node and the lines that it prints.
struct Node {
    child: Child,
    lines: Receiver<Value>,
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill(); // it may be gone already
        let _ = self.child.wait();
    }
}

impl Node {
    fn start(name: &str, listen: &str, peers: &[String], delivery: &str, records: &Path, sends: bool) -> Node {
        let mut command = crate::process::insecure_program();
        command.args(["node", "--json", "--name", name, "--listen", listen, "--delivery", delivery]);
        command.args(["--peers", &peers.join(","), "--linger", "2s"]).arg("--record").arg(records);
        if sends {
            command.args(["--broadcast-every", "20ms"]);
        }
        let command = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().expect("the command starts");
        let (sender, lines) = channel();
        let stdout = child.stdout.take().expect("piped");
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if let Ok(line) = serde_json::from_str(&line) {
                    let _ = sender.send(line); // the receiver is gone after the test
                }
            }
        });
        Node { child, lines }
    }

    fn wait_for(&self, what: &str, holds: impl Fn(&Value) -> bool) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let line = self.lines.recv_timeout(left).unwrap_or_else(|_| panic!("not in time: {what}"));
            if holds(&line) {
                return;
            }
        }
    }

    fn stop(mut self) {
        let id = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(id, rustix::process::Signal::INT).expect("it runs");
        assert!(self.child.wait().expect("it ends").success());
    }
}

/// Returns a separate address in the loopback network for each node.
fn address(host: u8) -> String {
    let pid = std::process::id();
    let ip = format!("127.{}.{}.{host}", 64 + pid / 256 % 64, pid % 256);
    let port = TcpListener::bind((ip.as_str(), 0)).and_then(|socket| socket.local_addr()).expect("a port").port();
    format!("{ip}:{port}")
}

fn all_or_none(delivery: &str, host: u8) {
    let records = std::env::temp_dir().join(format!("nodewright-sender-{delivery}-{}", std::process::id()));
    let _ = std::fs::remove_dir_all(&records);
    std::fs::create_dir_all(&records).expect("a directory");
    let real: Vec<String> = (0..4).map(|at| address(host + at)).collect();
    let dead: Vec<String> = (4..8).map(|at| address(host + at)).collect();
    let reaches = |from: usize, to: usize| from == to || from == 1 || to == 1 || (from > 0 && to > 0);
    let start = |from: usize| {
        let peers: Vec<String> = (0..4)
            .map(|to| format!("{}@{}", NAMES[to], if reaches(from, to) { &real[to] } else { &dead[to] }))
            .collect();
        Node::start(NAMES[from], &real[from], &peers, delivery, &records, from == 0)
    };
    let mut others: Vec<Node> = (1..4).map(start).collect();
    let mut sender = start(0);
    others[0].wait_for("beta delivers", |line| line["delivered"].as_u64().is_some_and(|delivered| delivered > 0));
    sender.child.kill().expect("it runs"); // SIGKILL, in the midst of sending
    sender.child.wait().expect("it is gone");
    let mut delivered = [0; 3];
    let counts = || {
        for (count, other) in delivered.iter_mut().zip(&others) {
            *count = other.lines.try_iter().filter_map(|line| line["delivered"].as_u64()).last().unwrap_or(*count);
        }
        delivered
    };
    wait::state("gamma and delta deliver as much as beta", counts, |counts| counts[0] > 0 && *counts == [counts[0]; 3]);
    others.drain(..).for_each(Node::stop);
    let judged = Command::new(env!("CARGO_BIN_EXE_nodewright"))
        .args(["verdict", "--json", "--nodes", "4"])
        .arg(&records)
        .output()
        .expect("the command starts");
    let text = String::from_utf8(judged.stdout).expect("text");
    let verdict: Value = serde_json::from_str(text.lines().last().expect("a verdict")).expect("JSON");
    assert_eq!((judged.status.code(), verdict["verdict"].as_str()), (Some(0), Some("ok")), "{text}");
    assert_eq!(verdict["lost"], 0, "{text}");
    assert!(verdict["deliveries"].as_u64() >= Some(3), "{text}");
    let _ = std::fs::remove_dir_all(&records);
}

#[test]
fn reliable_a_killed_sender_that_one_peer_heard() {
    all_or_none("reliable", 10);
}

#[test]
fn uniform_a_killed_sender_that_one_peer_heard() {
    all_or_none("uniform", 30);
}
