//! `nodewright cluster` on real processes: members, backups, restores and recoveries.

mod busy_backup;
mod copied_folders;
mod identity;
mod second_day;

use crate::cli_serving::{Server, Site, said};
use crate::process::{DEADLINE, Port};
use nodewright::machine::{Applied, StateMachine};
use nodewright::map::{Consistency, Transaction};
use nodewright::{Node, Running};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Nodes `n0`, `n1`, ... of one service, each with a port for its peers and one for HTTP.
struct Nodes {
    site: Site,
    service: &'static str,
    ports: Vec<[Port; 2]>,
}

impl Nodes {
    fn new(service: &'static str) -> Self {
        Nodes { site: Site::new(), service, ports: (0..6).map(|_| [Port::keep(), Port::keep()]).collect() }
    }

    fn at(&self, node: usize) -> String {
        format!("--at {}", self.ports[node][0].address)
    }

    fn http(&self, node: usize) -> String {
        format!("--at {}", self.ports[node][1].address)
    }

    fn start(&self, node: usize, more: &str) -> Server {
        let (service, [link, http]) = (self.service, &self.ports[node]);
        let (link, http) = (link.address, http.address);
        let more = if service == "cloud" { format!("--token-file token {more}") } else { more.into() };
        self.site.start(&format!("{service} serve --name n{node} --dir n{node} --listen {link} --http {http} {more}"))
    }

    fn founder(&self, node: usize) -> Server {
        let peers: Vec<String> = self.ports[..3].iter().map(|ports| ports[0].address.to_string()).collect();
        self.start(node, &format!("--peers {}", peers.join(",")))
    }

    fn joiner(&self, node: usize, seed: usize) -> Server {
        self.start(node, &format!("--join {}", self.ports[seed][0].address))
    }

    /// Runs a command once, and returns its output.
    #[track_caller]
    fn expect(&self, line: &str, status: i32, text: &str) -> String {
        let output = self.site.run(line);
        assert!(output.status.code() == Some(status) && said(&output).contains(text), "{line}: {output:?}");
        said(&output)
    }

    #[track_caller]
    fn json(&self, line: &str, status: i32) -> Value {
        let output = self.site.run(&format!("{line} --json"));
        assert_eq!(output.status.code(), Some(status), "{line}: {output:?}");
        // A warning can appear on standard error at any time.
        serde_json::from_slice(&output.stdout).expect("one object")
    }

    fn remove(&self, dir: &str) {
        std::fs::remove_dir_all(self.site.0.path(dir)).expect("a directory");
    }

    /// Starts a ring of three, and stores `count` files.
    fn ring(count: usize) -> (Self, Vec<Server>) {
        let nodes = Nodes::new("ring");
        let servers = (0..3).map(|node| nodes.founder(node)).collect();
        nodes.site.until(&format!("ring status {}", nodes.at(0)), 0, "ring of 3");
        for number in 0..count {
            nodes.site.write(&format!("f{number}"), &content(number));
            nodes.expect(&format!("ring push f{number} {}", nodes.at(0)), 0, "2 copies");
        }
        (nodes, servers)
    }

    #[track_caller]
    fn has_files(&self, node: usize, count: usize) {
        for number in 0..count {
            let pulled = self.site.until(&format!("ring pull f{number} -o - {}", self.at(node)), 0, "");
            assert!(pulled.starts_with(&content(number)), "f{number}");
        }
    }
}

/// The first file is empty, and the second needs two answers of a node.
fn content(number: usize) -> String {
    format!("file {number};").repeat([0, 700_000].get(number).copied().unwrap_or(number))
}

#[test]
#[ignore = "slow"]
fn a_ring_replaces_a_live_node_and_a_dead_one_at_the_same_address() {
    let (nodes, mut servers) = Nodes::ring(4);
    let at = nodes.at(1);
    servers.push(nodes.joiner(3, 0));
    nodes.expect(&format!("cluster add n3 {at}"), 0, "n3 is a member, with a vote.");
    nodes.expect(&format!("cluster remove n9 {at}"), 1, "the members are n0, n1, n2 and n3");
    nodes.expect(&format!("cluster remove n0 --force {at}"), 1, "leave out --force");
    nodes.expect(&format!("cluster remove n0 {}", nodes.at(0)), 0, "n0 is removed");
    drop(servers.remove(0));

    drop(servers.remove(1));
    nodes.site.until(&format!("cluster members {at}"), 0, "down   votes");
    nodes.expect(&format!("cluster remove n3 {at}"), 1, "start or remove n2 first");
    nodes.expect(&format!("cluster remove n2 {at}"), 0, "n2 is removed");
    let returned = nodes.founder(2);
    nodes.site.until(&format!("health --addr {}", nodes.ports[2][0].address), 1, "removed from the group");
    let removed_first = format!("{},{}", nodes.at(2), nodes.ports[1][0].address);
    nodes.expect(&format!("limits {removed_first}"), 0, "");
    // A paused node accepts connections, as this listener does.
    let paused = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let paused_first = format!("--at {},{}", paused.local_addr().expect("bound"), &removed_first[5..]);
    nodes.expect(&format!("ring push f2 --timeout 1000s {paused_first}"), 0, "stored");
    drop(returned);

    // The new machine enters the ring by itself, although the ring knows that a node with its name has left.
    nodes.remove("n2");
    servers.push(nodes.joiner(2, 1));
    nodes.site.until(&format!("ring status {at}"), 0, "ring of 3");
    nodes.site.until(&format!("status {at}"), 0, "");
    nodes.has_files(2, 4);
}

#[test]
#[ignore = "slow"]
fn status_names_the_way_out_of_lost_disks_and_is_green_after_it() {
    let (nodes, servers) = Nodes::ring(2);
    drop(servers);
    let (first, status) = (nodes.founder(0), format!("status {}", nodes.at(0)));
    nodes.site.until(&status, 2, "n1 and n2 are down");
    nodes.remove("n1");
    nodes.remove("n2");
    let empty = [nodes.founder(1), nodes.founder(2)];
    for node in 0..2 {
        nodes.site.until(&format!("status {}", nodes.at(node)), 2, "nodewright cluster recover");
    }
    drop(first);
    // From outside, these two look like members that are still loading their logs.
    nodes.expect("cluster recover --dir n0", 1, "n1 and n2 run");
    drop(empty);

    nodes.expect("cluster recover --dir n0", 0, "");
    let _servers = [nodes.start(0, ""), nodes.joiner(3, 0)];
    nodes.site.until(&format!("cluster add n3 {}", nodes.at(0)), 0, "is a member");
    for node in 1..3 {
        nodes.expect(&format!("cluster remove n{node} --force {}", nodes.at(0)), 0, "is removed");
    }
    nodes.expect(&format!("ring pull f1 -o - {}", nodes.at(0)), 4, "no node that answers has this part");
    for number in 0..2 {
        nodes.expect(&format!("ring rm f{number} {}", nodes.at(0)), 0, "");
    }
    // Undo could restore the files, but their lost parts are no repair that makes progress.
    nodes.site.until(&status, 0, "All is well");
}

#[test]
#[ignore = "slow"]
fn disks_that_are_replaced_after_each_add_lose_no_file() {
    let (nodes, mut servers) = Nodes::ring(12);
    for node in 0..3 {
        drop(servers.remove(0));
        nodes.remove(&format!("n{node}"));
        servers.push(nodes.founder(node));
        let at = nodes.at((node + 1) % 3);
        nodes.site.until(&format!("cluster add n{node} {at}"), 0, "with a vote");
    }
    nodes.has_files(0, 12);
}

#[test]
fn an_address_that_a_dead_member_had_too_removes_nobody() {
    let mut nodes = Nodes::new("docs");
    let mut servers = vec![nodes.start(0, ""), nodes.joiner(1, 0), nodes.joiner(2, 0)];
    (1..3).for_each(|node| _ = nodes.site.until(&format!("cluster add n{node} {}", nodes.at(0)), 0, "with a vote"));
    servers.pop();
    nodes.ports.swap(2, 3);
    let (_replacement, address) = (nodes.joiner(3, 0), nodes.ports[3][0].address);
    nodes.site.until(&format!("cluster add {address} {}", nodes.at(0)), 0, "n3 is a member");
    drop(servers.remove(0));
    let _restarted = nodes.start(0, "");
    nodes.site.until(&format!("cluster add n3 {}", nodes.at(0)), 0, "n3 is a member");
    nodes.expect(&format!("cluster remove {address} {}", nodes.at(0)), 1, "fits several");
}

#[test]
#[ignore = "slow"]
fn a_sixth_member_is_well_without_a_vote() {
    let nodes = Nodes::new("docs");
    let _servers: Vec<Server> =
        (0..6).map(|node| if node < 3 { nodes.founder(node) } else { nodes.joiner(node, 0) }).collect();
    nodes.site.until(&format!("cluster members {}", nodes.at(0)), 0, "leads");
    for node in 3..6 {
        nodes.site.until(&format!("cluster add n{node} {}", nodes.at(0)), 0, "is a member");
    }
    nodes.expect(&format!("cluster members {}", nodes.at(0)), 0, "learns");
    nodes.site.until(&format!("status {}", nodes.at(0)), 0, "");
}

#[test]
#[ignore = "slow"]
fn a_backup_of_a_ring_becomes_a_new_ring_with_all_copies() {
    let (nodes, servers) = Nodes::ring(4);
    // A budget below its use deletes nothing, so it must not keep the files from their restore.
    nodes.expect(&format!("limits --set ring.catalog_bytes_max=100 {}", nodes.at(1)), 0, "");
    assert_eq!(nodes.json(&format!("cluster backup all.nwc {}", nodes.at(1)), 0)["files"], 4);
    nodes.expect(&format!("cluster backup all.nwc {}", nodes.at(1)), 2, "exists");
    // The folder of a running member leads to its cluster, so this backup is whole.
    assert_eq!(nodes.json("cluster backup live.nwc --dir n0", 0)["files"], 4);
    drop(servers);
    // One disk has only two of the three parts of a file.
    let alone = nodes.json("cluster backup alone.nwc --dir n0", 1);
    let dry_run = nodes.json("cluster recover --dir n0 --dry-run", 0);
    assert!(alone["missing"].as_array().is_some_and(|names| names.contains(&json!("f1"))), "{alone}");
    assert!(dry_run["partial_files"].as_array().is_some_and(|names| names.contains(&json!("f1"))), "{dry_run}");

    nodes.expect("cluster restore all.nwc --dir n0 --name n0", 1, "is not empty");
    ["n0", "n1", "n2"].into_iter().for_each(|dir| nodes.remove(dir));
    let whole = std::fs::read(nodes.site.0.path("all.nwc")).expect("a file");
    std::fs::write(nodes.site.0.path("cut.nwc"), &whole[..whole.len() / 2]).expect("room");
    nodes.expect("cluster restore cut.nwc --dir n0 --name n0", 1, "ends too early");
    // A killed restore leaves this folder behind.
    std::fs::create_dir_all(nodes.site.0.path("n0/restore.partial/log")).expect("room");
    for service in ["ring", "docs", "cloud"] {
        let link = nodes.ports[0][0].address;
        nodes.expect(
            &format!("{service} serve --name n0 --dir n0 --listen {link} --secret-file secret"),
            1,
            "restore into it has not finished",
        );
    }
    nodes.expect("cluster restore all.nwc --dir n0 --name n0", 0, "4 files");
    let mut servers: Vec<Server> = (0..3).map(|node| nodes.founder(node)).collect();
    let limits = nodes.site.until_json(&format!("limits {}", nodes.at(0)), 0, "ring.catalog_bytes_max");
    assert_eq!(limits["limits"]["ring.catalog_bytes_max"], 100);
    nodes.site.until(&format!("limits --set ring.catalog_bytes_max=1000000 {}", nodes.at(0)), 0, "");
    nodes.site.until(&format!("ring status {}", nodes.at(0)), 0, "ring of 3");
    nodes.site.until(&format!("ring whatif {} {}", nodes.ports[0][0].address, nodes.at(1)), 0, "0 of 4 files");
    nodes.site.until(&format!("cluster add n1 {}", nodes.at(1)), 0, "with a vote");
    nodes.site.until(&format!("cluster add n2 {}", nodes.at(1)), 0, "with a vote");
    drop(servers.remove(0));
    nodes.has_files(1, 4);
}

#[test]
#[ignore = "slow"]
fn a_dry_run_counts_the_copies_that_a_recovery_takes_back() {
    let nodes = Nodes::new("ring");
    let mut servers = vec![nodes.start(0, "")];
    nodes.site.until(&format!("ring status {}", nodes.at(0)), 0, "ring of 1");
    let names = ["a", "b", "c", "d", "e", "f"];
    for name in names {
        nodes.site.write(name, &name.repeat(5_000_000));
        nodes.site.until(&format!("ring push {name} {}", nodes.at(0)), 0, "stored");
    }
    for node in 1..3 {
        servers.push(nodes.joiner(node, 0));
        nodes.site.until(&format!("cluster add n{node} {}", nodes.at(0)), 0, "with a vote");
    }
    // The first node keeps the copies that have moved away for a while. If they are gone, both sides of the test say so.
    drop(servers);
    let dry_run = nodes.json("cluster recover --dir n0 --dry-run", 0);
    nodes.expect("cluster recover --dir n0", 0, "Recovered");
    let _survivor = nodes.start(0, "");
    nodes.site.until(&format!("cluster members {}", nodes.at(0)), 0, "leads");
    (1..3).for_each(|node| _ = nodes.site.until(&format!("cluster remove n{node} --force {}", nodes.at(0)), 0, ""));
    let is_partial = |name: &&str| dry_run["partial_files"].as_array().expect("names").contains(&json!(name));
    let (partial, whole): (Vec<_>, Vec<_>) = names.into_iter().partition(is_partial);
    let pull = |name| format!("ring pull {name} -o {name}.pulled {}", nodes.at(0));
    whole.into_iter().for_each(|name| _ = nodes.site.until(&pull(name), 0, ""));
    for name in partial {
        assert!(!nodes.site.run(&pull(name)).status.success(), "{name} is readable: {dry_run}");
    }
}

#[test]
#[ignore = "slow"]
fn no_node_is_recovered_while_the_others_have_a_majority() {
    for (secret, first_answer) in [("", "still works"), ("--secret-file secret", "may still work")] {
        let nodes = Nodes::new("docs");
        // The first node has no configured address of the others.
        let (first, join) = (nodes.start(0, secret), format!("{secret} --join {}", nodes.ports[0][0].address));
        nodes.site.until(&format!("docs create notes {}", nodes.http(0)), 0, "");
        let mut others = Vec::new();
        for node in 1..3 {
            others.push(nodes.start(node, &join));
            nodes.site.until(&format!("cluster add n{node} {} {secret}", nodes.at(0)), 0, "with a vote");
        }
        // A write through each node shows that it knows the voters.
        for node in [1, 2, 0] {
            nodes.site.until(&format!("docs add notes {{}} {}", nodes.http(node)), 0, "");
        }
        drop(first);
        nodes.site.until(&format!("docs add notes {{}} {}", nodes.http(1)), 0, "");

        nodes.expect("cluster recover --dir n0", 1, first_answer);
        nodes.expect(&format!("cluster recover --dir n0 {secret}"), 1, "still works");
        nodes.expect("cluster recover --dir n0 --dry-run", 0, "A recovery is refused now");
        nodes.expect("cluster recover --dir n0 --dry-run --force", 0, "Not asked whether they still run: n1 and n2");
        // Only the member can say that it has no majority: the folder may lack newer members.
        others.pop();
        if !secret.is_empty() {
            nodes.expect("cluster recover --dir n0", 1, first_answer);
        }
        nodes.expect(&format!("cluster recover --dir n0 {secret}"), 1, "this node and n1 would have a majority");
        others.pop();
        let done = nodes.json(&format!("cluster recover --dir n0 {secret}"), 0);
        assert_eq!((&done["recovered"], &done["unasked_members"]), (&json!(true), &json!([])));
    }
}

#[test]
fn no_node_is_recovered_beside_a_member_that_was_recovered_before() {
    let nodes = Nodes::new("docs");
    let servers: Vec<Server> = (0..3).map(|node| nodes.founder(node)).collect();
    (0..3).for_each(|node| _ = nodes.site.until(&format!("docs create c{node} {}", nodes.http(node)), 0, ""));
    drop(servers);
    nodes.expect("cluster recover --dir n1", 0, "Recovered.");
    let _recovered = nodes.start(1, "");
    nodes.site.until(&format!("docs add c1 {{}} {}", nodes.http(1)), 0, "");
    nodes.expect("cluster recover --dir n0", 1, "n1 serves in another cluster");
}

#[test]
fn a_replica_that_keeps_only_its_identity_never_votes_again() {
    let nodes = Nodes::new("docs");
    let mut servers: Vec<Server> = (0..3).map(|node| nodes.founder(node)).collect();
    nodes.site.until(&format!("docs create notes {}", nodes.http(2)), 0, "");
    servers.pop();
    nodes.site.until(&format!(r#"docs add notes {{"text":"kept"}} {}"#, nodes.http(1)), 0, "");
    drop(servers);
    ["n1/replicated_log/log", "n1/replicated_log/snapshot"].into_iter().for_each(|dir| nodes.remove(dir));
    let lose = |file| std::fs::remove_file(nodes.site.0.path(&format!("n1/replicated_log/{file}"))).unwrap();
    lose("EXTENT");
    let (_behind, emptied) = (nodes.founder(2), nodes.founder(1));
    nodes.site.until(&format!("health --addr {}", nodes.ports[1][0].address), 1, "EXTENT is missing");

    // Without this file, nothing shows that the folder was ever used.
    drop(emptied);
    lose("FORMAT");
    let _emptied = nodes.founder(1);
    let late = nodes.site.run(&format!("docs add notes {{}} --timeout 5s {}", nodes.http(2)));
    assert!(!late.status.success(), "{late:?}");
    let _whole = nodes.founder(0);
    for node in 0..3 {
        nodes.site.until(&format!("docs export notes {}", nodes.http(node)), 0, "kept");
    }
}

#[test]
fn a_joined_node_returns_without_its_list_of_members() {
    let nodes = Nodes::new("docs");
    let _first = nodes.start(0, "");
    nodes.site.until(&format!("docs create notes {}", nodes.http(0)), 0, "");
    for damage in ["", "\0\0\0\0", ""] {
        let joined = nodes.joiner(1, 0);
        nodes.site.until(&format!("docs add notes {{}} {}", nodes.http(1)), 0, "");
        drop(joined);
        nodes.site.write("n1/members", damage);
    }
}

#[test]
#[ignore = "slow"]
fn a_lone_survivor_gives_up_its_documents_and_fences_the_old_members() {
    let nodes = Nodes::new("docs");
    let servers: Vec<Server> = (0..3).map(|node| nodes.founder(node)).collect();
    let add = |node, id: &str| format!(r#"docs add notes {{"_id":"{id}"}} {}"#, nodes.http(node));
    nodes.site.until(&format!("docs create notes {}", nodes.http(0)), 0, "");
    nodes.expect(&add(0, "before"), 0, "");
    drop(servers);

    nodes.expect("docs export notes --dir n0", 0, r#"{"_id":"before"}"#);
    nodes.expect("docs backup documents.backup --dir n0", 0, "only on n1 and n2");
    let dry_run = nodes.json("cluster recover --dir n0 --dry-run", 0);
    assert_eq!(
        (&dry_run["collections"], &dry_run["old_members"].as_array().map(Vec::len)),
        (&json!({ "notes": 1 }), &Some(2))
    );
    nodes.expect("cluster recover --dir n0", 0, "Recovered.");

    // The worst case: all three start as before, and the old members have a majority.
    let mut servers: Vec<Server> = (0..3).map(|node| nodes.founder(node)).collect();
    nodes.site.until(&format!("health --addr {}", nodes.ports[1][0].address), 1, "fenced");
    nodes.expect(&add(1, "old"), 4, "fenced");
    nodes.site.until(&format!("status {}", nodes.at(0)), 1, "it is fenced, because");
    nodes.site.until(&add(0, "after"), 0, "");
    servers.truncate(1);
    nodes.remove("n1");
    servers.push(nodes.founder(1));
    nodes.expect(&format!("cluster add n1 {}", nodes.at(0)), 0, "with a vote");
    let found = nodes.expect(&format!("docs export notes {}", nodes.http(1)), 0, "before");
    assert!(found.contains("after") && !found.contains("old"), "{found}");
}

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    const NAME: &'static str = "sum";
    type Command = u64;
    type Output = u64;

    fn apply(&mut self, _: Applied, more: u64) -> u64 {
        self.0 += more;
        self.0
    }
}

#[test]
fn a_backup_holds_the_map_and_the_machines_of_a_program() -> Result<(), Box<dyn std::error::Error>> {
    let nodes = Nodes::new("");
    let start = |dir| {
        Node::new("alpha", 0, 2).has_replicated_log(nodes.site.0.path(dir)).has_state_machine(Sum::default).start()
    };
    let version = |node: &Running, key: &'static str| -> Result<u64, Box<dyn std::error::Error>> {
        node.map().commit(Transaction::default().put(key, "value"), DEADLINE)?;
        Ok(node.map().get(key, DEADLINE)?.ok_or("the key is missing")?.version)
    };
    let old = start("old")?;
    old.machine::<Sum>().propose(40, DEADLINE)?;
    version(&old, "ring/own")?;
    nodes.expect(&format!("cluster backup b.nwc --at {}", old.local_addr().ok_or("no address")?), 0, "0 files");
    let lost = version(&old, "later")?;
    old.stop();

    nodes.expect("cluster restore b.nwc --dir new --name alpha", 0, "Restored");
    let new = start("new")?;
    new.machine::<Sum>().propose(2, DEADLINE)?;
    assert_eq!(new.machine::<Sum>().read(Consistency::Linearizable, |sum| sum.0, DEADLINE)?, 42);
    assert!(new.map().get("ring/own", DEADLINE)?.is_some() && new.map().get("later", DEADLINE)?.is_none());
    assert!(version(&new, "later")? > lost, "no version is given out twice");
    new.stop();
    Ok(())
}

#[test]
fn a_shortened_log_is_refused_until_a_recovery_which_also_ends_old_watches() {
    let nodes = Nodes::new("docs");
    let (server, at) = (nodes.start(0, ""), nodes.http(0));
    nodes.site.until(&format!("docs list {at}"), 0, "");
    nodes.expect(&format!("docs create c {at}"), 0, "");
    for id in ["kept", "gone"] {
        nodes.expect(&format!(r#"docs add c {{"_id":"{id}"}} {at}"#), 0, "added");
    }
    drop(server);
    let segment = nodes.site.0.path("n0/replicated_log/log/0000000000000001");
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes.truncate(bytes.windows(4).position(|word| word == b"gone").unwrap());
    std::fs::write(&segment, &bytes).unwrap();

    nodes.expect("cluster backup saved --dir n0", 1, "the log is corrupt");
    nodes.expect("cluster recover --dir n0 --dry-run", 0, "Lost: at least the last");
    assert_eq!(nodes.json("cluster recover --dir n0", 0)["collections"], json!({"c": 1}));
    let aside = std::fs::read_dir(nodes.site.0.path("n0/replicated_log/damaged")).unwrap().next().unwrap().unwrap();
    assert_eq!(std::fs::read(aside.path().join("log/0000000000000001")).unwrap(), bytes);

    let _server = nodes.start(0, "");
    nodes.site.until(&format!("docs get c kept {at}"), 0, "kept");
    let mut watch = std::net::TcpStream::connect(nodes.ports[0][1].address).unwrap();
    let request = b"GET /v1/changes?after=4 HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    std::io::Write::write_all(&mut watch, request).unwrap();
    let answer = std::io::read_to_string(watch).unwrap();
    assert!(answer.starts_with("HTTP/1.1 410"), "{answer}");
}
