//! Tests draining running members, forgetting dead members, and rebuilding file metadata from the disks.

use super::cluster::{Cluster, content};
use super::faults::read;
use crate::wait::eventually;
use std::fs;

const MIB: usize = 1 << 20;

/// Returns whether `copies` copies exist, all on nodes other than `gone`.
fn all_but(explained: &str, copies: usize, gone: &str) -> bool {
    explained.matches(" there ").count() == copies && !explained.contains(gone)
}

#[test]
#[ignore = "slow"]
fn a_drained_node_hands_its_parts_over_and_is_not_missed() {
    let mut ring = Cluster::start(4, &[]);
    let bytes = content(5 * MIB + 1);
    ring.stores(0, "precious", &bytes);
    ring.until(0, "FILE EXPLAIN precious\n", |explained| explained.matches(" there ").count() == 8);
    let gone = ring.port(3);
    let drained = ring.text(1, &format!("NODE DRAIN {}\n", ring.address(3)));
    assert!(drained.starts_with("OK"), "{drained}");
    ring.until(0, "FILE EXPLAIN precious\n", |explained| all_but(explained, 8, &gone));
    ring.kill(3);
    for node in 0..3 {
        assert!(read(&ring, node, "precious").is_some_and(|found| found == bytes), "at node {node}");
    }
    ring.stores(1, "later", &bytes);
    let walk = ring.until(2, "TOPOLOGY WALK\n", |walk| walk.ends_with("OK\n"));
    assert!(!walk.contains(&gone), "{walk}");
}

#[test]
fn what_a_forgotten_node_held_is_made_anew() {
    let mut ring = Cluster::start(4, &[]);
    let bytes = content(3 * MIB);
    ring.stores(0, "precious", &bytes);
    ring.until(0, "FILE EXPLAIN precious\n", |explained| explained.matches(" there ").count() == 8);
    ring.kill(2);
    let gone = ring.port(2);
    // A dead node keeps its place in the ring until an operator removes it.
    let forgotten =
        ring.until(0, &format!("NODE FORGET {}\n", ring.address(2)), |answer| !answer.contains("UNAVAILABLE"));
    assert!(forgotten.starts_with("OK"), "{forgotten}");
    ring.until(1, "FILE EXPLAIN precious\n", |explained| all_but(explained, 8, &gone));
    // Every part survives the loss of another node, but two of four nodes are no majority.
    ring.kill(3);
    eventually("the file is read without a majority", || ring.say(0, b"STALE FILE PULL precious\n") == bytes);
}

#[test]
#[ignore = "slow"]
fn a_node_that_stays_dead_is_replaced_by_new_copies() {
    let mut ring = Cluster::start(5, &["--repair-after", "1s", "--replicas", "2"]);
    let files = Vec::from_iter((0..40).map(|number| (format!("f{number}"), content(number * number * 997 + 1))));
    files.iter().enumerate().for_each(|(at, (name, bytes))| ring.stores(at % 5, name, bytes));
    let unreadable = format!("NODE WHATIF {}\n", ring.port(3));
    let neighbours = (0..3).chain([4]).map(|node| (node, format!("{},{}\n", unreadable.trim_end(), ring.port(node))));
    let (second, both) = Vec::from_iter(neighbours)
        .into_iter()
        .find(|(_, both)| !ring.text(0, both).contains(" unreadable=0 "))
        .expect("a neighbour has the other copies");
    let asked = (0..3).find(|node| *node != second).expect("a third node");
    ring.kill(3);
    ring.until(asked, &unreadable, |answer| answer.starts_with("files=40 unreadable=0 bytes=0 degraded=0"));
    assert!(ring.text(asked, &both).contains(" unreadable=0 "));
    ring.kill(second);
    for (name, bytes) in &files {
        assert!(read(&ring, asked, name).as_ref() == Some(bytes), "{name}");
    }
}

#[test]
fn files_are_found_again_from_the_disks_alone() {
    let mut ring = Cluster::start(3, &[]);
    let contents: Vec<Vec<u8>> = [1, 2, 700, 4 * MIB + 3].map(content).into();
    for (number, bytes) in contents.iter().enumerate() {
        ring.stores(number % 3, &format!("f{number}"), bytes);
    }
    eventually("what was committed lies in its place", || (0..3).all(|node| !ring.files(node, "content").is_empty()));
    (0..3).for_each(|node| ring.kill(node));
    for node in 0..3 {
        let log = ring.dir(node).join("replicated_log");
        fs::remove_dir_all(&log).unwrap_or_else(|error| panic!("{}: {error}", log.display()));
        ring.spawn(node);
    }
    let list = ring.until(0, "FILE LIST\n", |list| !list.contains("ERR"));
    assert!(!list.contains("f3"), "the map knows nothing: {list}");
    for node in 0..3 {
        let rebuilt = ring.until(node, "NODE REBUILD\n", |answer| !answer.starts_with("ERR UNAVAILABLE"));
        assert!(rebuilt.starts_with("OK files="), "{rebuilt}");
    }
    for (number, bytes) in contents.iter().enumerate() {
        let name = format!("f{number}");
        assert!(read(&ring, (number + 1) % 3, &name).is_some_and(|found| found == *bytes), "{name}");
    }
}

#[test]
fn a_command_skips_a_removed_node_that_still_runs() {
    let ring = Cluster::start(3, &[]);
    ring.stores(0, "file", b"content");
    let (removed, other) = (ring.address(0), ring.address(1));
    ring.until(1, &format!("NODE DRAIN {removed}\n"), |answer| answer == "OK\n");
    ring.until(0, "NODE PING\n", |answer| answer.contains("was removed from the ring"));
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_nodewright"));
    let output = command.args(["ring", "stat", "file", "--at", &format!("{removed},{other}")]).output().expect("runs");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_ring_of_one_node_has_a_status_and_a_topology() {
    let ring = Cluster::start(1, &[]);
    ring.stores(0, "file", b"content");
    for verb in ["status", "topology"] {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_nodewright"));
        let output = command.args(["ring", verb, "--at", &ring.address(0).to_string()]).output().expect("runs");
        let shows_node = String::from_utf8_lossy(&output.stdout).contains(&ring.port(0));
        assert!(output.status.success() && shows_node, "{output:?}");
    }
}
