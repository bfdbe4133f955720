//! Backups of a ring whose files change meanwhile.

use super::Nodes;
use crate::cli_serving::Server;
use crate::wait::{HANG, eventually, until};
use nodewright::ring::Client;
use rustix::process::{Pid, Signal, kill_process};

const NAMES: [&str; 4] = ["deleted", "kept", "renamed", "replaced"];

fn client(nodes: &Nodes) -> Client {
    Client::new([nodes.ports[0][0].address.to_string()]).timeout(HANG)
}

fn content(name: &str) -> String {
    format!("the first content of {name};")
}

/// Starts a backup through the second node, and suspends it in its first file.
fn suspended_backup(nodes: &Nodes) -> Server {
    client(nodes).push("a-large-first-file", vec![7; 24 << 20]).expect("stored");
    NAMES.into_iter().for_each(|name| _ = client(nodes).push(name, content(name)).expect("stored"));
    let backup = nodes.site.start(&format!("cluster backup all.nwc {},{}", nodes.at(1), nodes.ports[0][0].address));
    let paths = [format!("all.nwc.partial-{}", backup.0.id()), "all.nwc".into()].map(|name| nodes.site.0.path(&name));
    let has_begun = |path| std::fs::metadata(path).is_ok_and(|file| file.len() > 1 << 19);
    eventually("the copy has begun", || paths.iter().any(has_begun));
    let _ = kill_process(Pid::from_child(&backup.0), Signal::STOP);
    backup
}

fn succeeds(backup: &mut Server) -> bool {
    until("the backup ends", || backup.0.try_wait().expect("a child").ok_or("it runs".into())).success()
}

#[test]
#[ignore = "slow"]
fn a_backup_has_the_files_of_one_moment_and_outlives_its_node() {
    let nodes = Nodes::new("ring");
    let peers = Vec::from_iter(nodes.ports[..3].iter().map(|ports| ports[0].address.to_string())).join(",");
    // Without a time for undo, only the backup keeps the nodes from deleting the earlier contents.
    let mut servers = Vec::from_iter((0..3).map(|node| nodes.start(node, &format!("--peers {peers} --undo 0s"))));
    nodes.site.until(&format!("ring status {}", nodes.at(0)), 0, "ring of 3");
    let (mut backup, ring) = (suspended_backup(&nodes), client(&nodes));
    ring.push("a-new-name", content("renamed")).expect("stored");
    ["deleted", "renamed"].into_iter().for_each(|name| _ = ring.delete(name).expect("deleted"));
    ["second", "third", "fourth"].into_iter().for_each(|text| _ = ring.push("replaced", text).expect("stored"));
    drop(servers.remove(1));
    let _ = kill_process(Pid::from_child(&backup.0), Signal::CONT);
    assert!(succeeds(&mut backup));

    drop(servers);
    nodes.remove("n0");
    nodes.expect("cluster restore all.nwc --dir n0 --name n0", 0, "5 files");
    let _restored = nodes.start(0, "");
    for name in NAMES {
        nodes.site.until(&format!("ring pull {name} -o - {}", nodes.at(0)), 0, &content(name));
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_leaves_a_node_that_is_removed_meanwhile() {
    let (nodes, _servers) = Nodes::ring(0);
    let mut backup = suspended_backup(&nodes);
    nodes.site.until(&format!("cluster remove n1 {}", nodes.at(0)), 0, "n1 is removed");
    let _ = kill_process(Pid::from_child(&backup.0), Signal::CONT);
    assert!(succeeds(&mut backup));
}

#[test]
#[ignore = "slow"]
fn a_backup_through_a_node_without_a_ring_names_the_files_that_it_lacks() {
    let (nodes, _servers) = Nodes::ring(2);
    let mut node = nodewright::Node::new("plain", 0, 8);
    node.has_replicated_log(nodes.site.0.path("plain")).join([nodes.ports[0][0].address.to_string()]);
    let node = node.start().expect("it starts");
    let at = node.local_addr().expect("it listens");
    nodes.site.until(&format!("cluster members --at {at}"), 0, "plain");
    nodes.site.until(&format!("cluster backup all.nwc --at {at}"), 1, "\"f1\": this node has no ring");
}
