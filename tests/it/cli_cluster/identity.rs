//! Clusters that share a secret and addresses, and numbers from a wrong clock.

use super::*;

impl Nodes {
    pub(super) fn create(&self, node: usize, collection: &str) {
        self.site.until(&format!("docs create {collection} {}", self.http(node)), 0, "");
    }

    pub(super) fn health(&self, node: usize, status: i32, text: &str) {
        self.site.until(&format!("health --addr {}", self.ports[node][0].address), status, text);
    }

    fn members(&self, node: usize) -> Value {
        self.json(&format!("cluster members {}", self.at(node)), 0)
    }
}

#[test]
fn a_new_node_at_a_removed_member_s_address_is_not_drawn_into_the_cluster() {
    let nodes = Nodes::new("docs");
    let (first, second) = (nodes.start(0, ""), nodes.joiner(3, 0));
    nodes.create(0, "old");
    nodes.site.until(&format!("cluster add n3 {}", nodes.at(0)), 0, "with a vote");
    nodes.site.until(&format!("cluster remove n0 {}", nodes.at(3)), 0, "");
    drop((first, second));
    nodes.remove("n0");

    // n3 dials its seed node as soon as it starts, while that one waits for its peers.
    let mut servers = vec![nodes.founder(0)];
    nodes.health(0, 1, "no majority");
    servers.push(nodes.joiner(3, 0));
    nodes.create(3, "older");
    servers.extend([nodes.founder(1), nodes.founder(2)]);
    nodes.create(0, "new");
    nodes.health(3, 0, "");
    assert_eq!([0, 3].map(|node| nodes.members(node)["members"].as_array().map(Vec::len)), [Some(3), Some(1)]);
}

#[test]
#[ignore = "slow"]
fn a_cluster_with_the_same_node_names_reuses_a_removed_founder_s_address_in_peace() {
    let nodes = Nodes::new("docs");
    let [_first, second, third] = [0, 1, 2].map(|node| nodes.founder(node));
    nodes.create(0, "old");
    nodes.site.until(&format!("cluster remove n2 {}", nodes.at(0)), 0, "");
    drop((second, third));
    let [link, http] = nodes.ports[2].each_ref().map(|port| port.address);
    let _other = nodes.site.start(&format!("docs serve --name n0 --dir other --listen {link} --http {http}"));
    nodes.health(2, 0, "");

    // n1 still lists the address, and dials it from its start on.
    let _second = nodes.founder(1);
    nodes.create(1, "older");
    for _ in 0..10 {
        std::thread::sleep(std::time::Duration::from_millis(200));
        [0, 1, 2].into_iter().for_each(|node| nodes.health(node, 0, ""));
    }
    nodes.create(2, "new");
}

#[test]
#[ignore = "slow"]
fn old_members_stop_for_their_successor_without_a_link_until_the_fence_is_lifted() {
    let nodes = Nodes::new("docs");
    let servers = [0, 1, 2].map(|node| nodes.founder(node));
    (0..3).for_each(|node| nodes.create(node, &format!("c{node}")));
    nodes.expect(&format!("cluster backup all.nwc {}", nodes.at(0)), 0, "");
    drop(servers);
    nodes.remove("n0");
    nodes.expect("cluster restore all.nwc --dir n0 --name n0 --replace", 0, "Restored");
    let successor = nodes.start(0, "");
    nodes.create(0, "new");
    let old = [nodes.founder(1), nodes.founder(2)];
    (1..3).for_each(|node| nodes.health(node, 1, "fenced"));
    nodes.health(0, 0, "");

    nodes.expect("cluster unfence --dir n0", 1, "has no fence");
    (1..3).for_each(|node| _ = nodes.site.until(&format!("cluster unfence --dir n{node}"), 0, "lifted"));
    drop(old);
    let old = [nodes.founder(1), nodes.founder(2)];
    (0..2).for_each(|node| nodes.health(node, 1, "both clusters take writes"));
    drop(successor);
    nodes.health(1, 0, "");

    drop(old);
    std::fs::write(nodes.site.0.path("n1/replicated_log/FENCE"), "").unwrap();
    let _old = [nodes.founder(1), nodes.founder(2)];
    nodes.health(1, 1, "FENCE is damaged");
}

#[test]
fn a_node_with_a_cluster_id_serves_only_that_cluster() {
    let nodes = Nodes::new("docs");
    let server = nodes.start(0, "");
    nodes.create(0, "c");
    let own = format!("--cluster {}", nodes.members(0)["cluster"].as_str().unwrap());
    drop(server);
    for (node, option, status, text) in
        [(0, "--cluster 0123456789012345", 1, "not to 0123456789012345"), (0, &own, 0, ""), (1, &own, 1, "is mounted")]
    {
        let _server = nodes.start(node, option);
        nodes.health(node, status, text);
    }
}

#[test]
fn an_incarnation_from_a_fast_clock_locks_no_node_out() {
    let nodes = Nodes::new("docs");
    std::fs::create_dir(nodes.site.0.path("n2")).unwrap();
    nodes.site.write("n2/incarnation", "9000000000000");
    for collection in ["ahead", "after"] {
        let servers = [0, 1, 2].map(|node| nodes.founder(node));
        nodes.create(2, collection);
        drop(servers);
        nodes.remove("n2");
    }
}

#[test]
fn versions_rise_in_the_restore_of_a_cluster_that_was_ahead_of_the_clock() {
    let (nodes, mut last) = (Nodes::new("docs"), 0);
    for (round, above) in ["--above 8000000000000000", "", ""].into_iter().enumerate() {
        let server = nodes.start(0, "");
        nodes.create(0, &format!("c{round}"));
        let index = nodes.json(&format!("docs add c0 {{}} {}", nodes.http(0)), 0)["receipt"]["index"].as_u64().unwrap();
        assert!(index > last, "{index} after {last}");
        last = (index + 1_000_000).max(8_000_000_000_000_000);
        nodes.expect(&format!("cluster backup {round}.nwc {}", nodes.at(0)), 0, "");
        drop(server);
        nodes.remove("n0");
        nodes.expect(&format!("cluster restore {round}.nwc --dir n0 --name n0 {above}"), 0, "Restored");
    }
}

#[test]
fn a_member_keeps_the_address_of_a_first_node_that_has_started_without_its_disk() {
    let nodes = Nodes::new("docs");
    let servers = [nodes.start(0, ""), nodes.joiner(1, 0)];
    nodes.site.until(&format!("cluster add n1 {}", nodes.at(0)), 0, "with a vote");
    nodes.create(1, "c");
    drop(servers);
    let rename = |from, to| std::fs::rename(nodes.site.0.path(from), nodes.site.0.path(to)).unwrap();
    rename("n0", "unmounted");
    let empty = nodes.start(0, "");
    nodes.health(0, 0, "");
    let member = nodes.start(1, "");
    nodes.health(0, 1, "is mounted");
    drop((empty, member));
    nodes.remove("n0");
    rename("unmounted", "n0");
    let _servers = [nodes.start(0, ""), nodes.start(1, "")];
    nodes.health(1, 0, "");
}

#[test]
#[ignore = "slow"]
fn a_cluster_on_empty_disks_names_the_member_that_has_the_old_data() {
    let nodes = Nodes::new("docs");
    let servers = [nodes.start(0, ""), nodes.joiner(1, 0), nodes.joiner(2, 0)];
    for name in ["n1", "n2"] {
        nodes.site.until(&format!("cluster add {name} {}", nodes.at(0)), 0, "with a vote");
    }
    nodes.create(1, "old");
    drop(servers);
    ["n0", "n2"].into_iter().for_each(|dir| nodes.remove(dir));
    let _empty = [nodes.start(0, ""), nodes.joiner(2, 0)];
    nodes.site.until(&format!("cluster add n2 {}", nodes.at(0)), 0, "with a vote");
    nodes.create(0, "new");
    let _old = nodes.joiner(1, 0);
    nodes.site.until(&format!("status {}", nodes.at(0)), 1, "keep n1's directory");
    nodes.health(0, 0, "");
}

#[test]
#[ignore = "slow"]
fn a_cloud_s_first_node_without_its_disk_is_fenced_although_its_services_have_written() {
    let nodes = Nodes::new("cloud");
    let servers = [nodes.start(0, ""), nodes.joiner(1, 0), nodes.joiner(2, 0)];
    for name in ["n1", "n2"] {
        nodes.site.until(&format!("cluster add {name} {}", nodes.at(0)), 0, "with a vote");
    }
    drop(servers);
    nodes.remove("n0");
    let _empty = nodes.start(0, "");
    let at = format!("--token-file token {}", nodes.at(0));
    nodes.site.until(&format!("ring status {at}"), 0, "ring of 1");
    // The election writes last.
    let segment = nodes.site.0.path("n0/replicated_log/log/0000000000000001");
    let is_elected = || std::fs::read(&segment).unwrap().windows(6).any(|bytes| bytes == b"leader");
    crate::wait::eventually("an election", is_elected);
    let _members = [nodes.joiner(1, 0), nodes.joiner(2, 0)];
    nodes.health(0, 1, "fenced");
    nodes.health(1, 0, "");
    nodes.site.until(&format!("ring list {at}"), 4, "this node is fenced");
    nodes.site.until(&format!("ring list {at},{}", nodes.ports[1][0].address), 0, "");
}

#[test]
#[ignore = "slow"]
fn an_empty_node_that_has_named_no_cluster_waits_for_an_order_when_it_is_missed() {
    let nodes = Nodes::new("docs");
    let start = |node: usize, more: &str| nodes.start(node, &format!("--secret-file secret {more}"));
    let secured =
        |line: &str, status: i32, text: &str| nodes.site.until(&format!("{line} --secret-file secret"), status, text);
    let mut servers = vec![start(0, "")];
    for node in [1, 2] {
        servers.push(start(node, &format!("--join {}", nodes.ports[0][0].address)));
        secured(&format!("cluster add n{node} {}", nodes.at(0)), 0, "with a vote");
    }
    let members: Value =
        serde_json::from_str(&secured(&format!("cluster members --json {}", nodes.at(0)), 0, "")).unwrap();
    let order = format!("--cluster {}", members["cluster"].as_str().unwrap());
    // Only n1 dials the last node, and has never been told of it.
    drop(servers.pop());
    nodes.remove("n2");
    let (waiting, health) = (start(2, ""), format!("health --addr {}", nodes.ports[2][0].address));
    let said = crate::wait::state(
        "a refusal",
        || said(&nodes.site.run(&format!("{health} --secret-file secret"))),
        |it| it.contains(&order) || it.contains("fenced"),
    );
    let add = nodes.site.run(&format!("cluster add n2 --timeout 3s {} --secret-file secret", nodes.at(1)));
    assert!(!add.status.success(), "{add:?}");
    drop(waiting);
    // On a busy machine, the dial may come after the founding.
    if said.contains("fenced") {
        nodes.remove("n2");
    }
    let _repaired = start(2, &format!("{order} --join {}", nodes.ports[1][0].address));
    secured(&health, 0, "");
}

#[test]
#[ignore = "slow"]
fn a_copy_of_a_running_member_stops_and_never_gets_its_vote() {
    let nodes = Nodes::new("docs");
    let [_first, _second, third] = [0, 1, 2].map(|node| nodes.founder(node));
    (0..3).for_each(|node| nodes.create(node, &format!("c{node}")));
    drop(third);
    let copied = std::process::Command::new("cp").args(["-a", "n2", "n3"]).current_dir(nodes.site.0.path("")).status();
    assert!(copied.expect("cp runs").success());
    let third = nodes.founder(2);
    nodes.create(2, "newer");
    let [link, seed] = [3, 0].map(|node| nodes.ports[node][0].address);
    let serve = format!("docs serve --name n3 --dir n3 --listen {link} --http 127.0.0.1:0 --join {seed}");
    let serve = format!("{serve} --advertise {}", nodes.ports[2][0].address);
    nodes.expect(&serve, 1, "may be a copy");
    drop(third);
    nodes.expect(&serve, 1, "may be a copy");
    let _third = nodes.founder(2);
    nodes.create(2, "newest");
}

#[test]
fn a_member_returns_although_a_node_of_another_cluster_has_come_with_its_name() {
    let nodes = Nodes::new("docs");
    let [_first, _second, third] = [0, 1, 2].map(|node| nodes.founder(node));
    (0..3).for_each(|node| nodes.create(node, &format!("c{node}")));
    let [link, http] = nodes.ports[3].each_ref().map(|port| port.address);
    let serve = format!("docs serve --name n2 --dir other --listen {link} --http {http}");
    let other = nodes.site.start(&serve);
    nodes.create(3, "other");
    drop((other, third));
    let peers = [0, 1].map(|node| nodes.ports[node][0].address.to_string()).join(",");
    let _other = nodes.site.start(&format!("{serve} --peers {peers}"));
    nodes.site.until(&format!("status {}", nodes.at(3)), 1, "different logs");
    let _third = nodes.founder(2);
    nodes.create(2, "newer");
}

#[test]
fn the_recovered_folder_of_a_removed_member_is_a_rival() {
    let nodes = Nodes::new("docs");
    let servers = [0, 1, 2].map(|node| nodes.founder(node));
    (0..3).for_each(|node| nodes.create(node, &format!("c{node}")));
    nodes.site.until(&format!("cluster remove n2 {}", nodes.at(0)), 0, "");
    drop(servers);
    nodes.expect("cluster recover --dir n2", 0, "");
    let _recovered = nodes.founder(2);
    nodes.create(2, "new");
    let _old = [nodes.founder(0), nodes.founder(1)];
    [0, 2].into_iter().for_each(|node| nodes.health(node, 1, "both clusters take writes"));
}

#[test]
fn a_node_without_the_ring_removes_no_member_that_has_files() {
    let mut nodes = Nodes::new("cloud");
    let servers = [0, 1, 2].map(|node| nodes.founder(node));
    let at = format!("--token-file token {}", nodes.at(0));
    nodes.site.until(&format!("ring status {at}"), 0, "ring of 3");
    std::fs::write(nodes.site.0.path("large"), vec![7; 3 << 20]).expect("written");
    nodes.site.until(&format!("ring push large {at}"), 0, "");
    drop(servers);
    nodes.service = "docs";
    let _servers = [0, 1, 2].map(|node| nodes.founder(node));
    nodes.site.until(&format!("cluster remove n2 {}", nodes.at(0)), 1, "runs without the ring");
}
