//! A job that runs on the leader only. The leader stops, and another node continues the job.
//!
//! `cargo run --example election`
#![expect(clippy::print_stdout, reason = "an example shows its point")]

use nodewright::{LeaderElection, Node, RankBy, Running, start_together};
use std::error::Error;
use std::sync::mpsc::{Sender, channel};
use std::thread::{sleep, spawn};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Every node runs this loop. Only the leader works.
fn job(node: &Running, done: &Sender<String>) {
    loop {
        if node.is_leader() && done.send(node.name().to_string()).is_err() {
            return; // the program ends
        }
        sleep(Duration::from_millis(100));
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let (done, jobs) = channel();
    let nodes = ["alpha", "beta", "gamma"].map(|name| {
        Node::new(name, 0, 2)
            .has_failure_detector(Duration::from_millis(1000), Duration::from_millis(100))
            // The node with the highest name wins. Without a replicated log, a partition can give two leaders.
            .has_election(LeaderElection::from(RankBy::Id).elect_in_minority(true).timeout(Duration::from_millis(400)))
            .take()
    });
    let mesh = start_together(nodes)?;
    for node in mesh.clone() {
        let done = done.clone();
        spawn(move || job(&node, &done));
    }

    let first = jobs.recv_timeout(TIMEOUT)?;
    println!("{first} leads and does the job");
    for node in mesh.iter().filter(|node| node.name() == first) {
        node.stop();
    }
    let second = loop {
        let name = jobs.recv_timeout(TIMEOUT)?;
        if name != first {
            break name;
        }
    };
    println!("{first} has stopped, {second} continues the job");

    let epochs: Vec<_> = mesh.iter().filter_map(|node| node.leader()).map(|leader| leader.epoch.number).collect();
    println!("epoch of the new leader, as the nodes see it: {epochs:?}");
    mesh.iter().for_each(|node| node.stop());
    Ok(())
}
