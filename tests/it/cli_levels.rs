//! `nodewright limits` and `nodewright upgrade`, changed settings, and directories that do not belong together.

use crate::cli_docs::{DEADLINE, Directory, Up, json, refused};
use crate::docs_join::Member;
use crate::process::Port;
use crate::wait;
use nodewright::documents::{Documents, Filter};
use nodewright::map::Transaction;
use nodewright::{Node, Running};
use serde_json::{Value, json};
use std::process::{Child, Command, Stdio};

const BUDGET: &str = "documents.bytes_max";

fn run(args: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_nodewright")).args(args).output().expect("the command starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Asserts success without a warning.
#[track_caller]
fn levels(args: &[&str]) -> Value {
    let (status, text) = run(&[args, &["--json", "--timeout", "90s"]].concat());
    assert_eq!(status, Some(0), "{text}");
    serde_json::from_str(&text).unwrap_or_else(|_| panic!("only JSON: {text}"))
}

/// Unpacks the folders that a release has written.
fn unpack(name: &str, dir: &Directory) {
    let archive = format!("{}/tests/golden/folders/{name}.tar.xz", env!("CARGO_MANIFEST_DIR"));
    assert!(Command::new("tar").args(["-xJf", &archive, "-C", &dir.path("")]).status().expect("tar").success());
}

fn store(dir: &str, bytes_max: u64) -> Running {
    let documents = Documents::from(dir).bytes_max(bytes_max);
    let node = Node::new("alpha", 0, 1).has_documents(documents).start().expect("it starts");
    node.documents().timeout(DEADLINE).create_collection("c").expect("it is there");
    node
}

/// Inserts documents of 300 kB until one is refused or five are stored. Returns the number of all documents.
fn fill(node: &Running) -> u64 {
    let documents = node.documents().timeout(DEADLINE);
    let refusal = (0..5).find_map(|_| documents.insert("c", json!({ "text": "x".repeat(300_000) })).err());
    assert!(refusal.as_ref().is_none_or(|why| why.to_string().contains("no room")), "{refusal:?}");
    let count = documents.count("c", Filter::default()).expect("a count").value;
    node.stop();
    count
}

#[test]
fn a_restart_with_another_budget_changes_only_later_writes() {
    let dir = Directory::new();
    let path = dir.path("store");
    assert_eq!(fill(&store(&path, 1 << 20)), 3);
    assert_eq!(fill(&store(&path, 8 << 20)), 8);
    assert_eq!(fill(&store(&path, 1 << 20)), 8);
    // Commands without the setting keep the budget.
    let add = ["add", "c", "{}", "--timeout", "90s", "--dir", &path];
    refused(&add, 1, "nodewright limits --set documents.bytes_max=");
    assert_eq!(levels(&["limits", "--dir", &path])["limits"][BUDGET], 1 << 20);
    assert_eq!(levels(&["limits", "--set", "documents.bytes_max=8MiB", "--dir", &path])["limits"][BUDGET], 8 << 20);
    assert_eq!(fill(&store(&path, 1 << 20)), 13);
}

#[test]
fn the_budget_of_a_running_cluster_changes_on_all_nodes() {
    let dir = Directory::new();
    let cluster = dir.path("cluster");
    let up = Up::start(&cluster);
    json(&["add", "c", "{}", "--create", "--at", up.at(0)]);
    assert_eq!(levels(&["upgrade", "--dir", &cluster])["level"], 4);
    levels(&["limits", "--set", "documents.bytes_max=1", "--dir", &cluster]);
    (0..3).for_each(|node| refused(&["add", "c", "{}", "--at", up.at(node)], 1, "no room"));
    let (status, text) = run(&["limits", "--set", "documents.bytes=1GiB", "--dir", &cluster]);
    assert!(status == Some(1) && text.contains(BUDGET), "{text}");
    levels(&["limits", "--set", "documents.bytes_max=1GiB", "--dir", &cluster]);
    json(&["add", "c", "{}", "--at", up.at(2)]);
}

#[test]
fn the_directory_of_a_single_node_opens_with_any_services_and_gains_none() {
    let dir = Directory::new();
    let path = dir.path("node");
    let start = || Node::new("alpha", 0, 1).has_replicated_log(&path).start().expect("it starts");
    let node = start();
    node.map().commit(Transaction::default().put("key", "value"), DEADLINE).expect("done");
    node.stop();
    refused(&["add", "c", "{}", "--create", "--dir", &path], 1, "belongs to another service");
    assert_eq!(levels(&["upgrade", "--dir", &path])["level"], 4);
    assert_eq!(levels(&["limits", "--set", "map.bytes_max=1MiB", "--dir", &path])["limits"]["map.bytes_max"], 1 << 20);
    let node = start();
    node.map().commit(Transaction::default().put("other", "value"), DEADLINE).expect("done");
    assert_eq!(node.level_status().expect("known").limits["map.bytes_max"], 1 << 20);
    node.stop();
}

#[test]
fn nodes_that_began_alone_refuse_to_serve_together_and_keep_their_data() {
    let dir = Directory::new();
    let dirs = ["a", "b", "c"].map(|name| dir.path(name));
    let ports = [(); 3].map(|()| Port::keep());
    let addresses = ports.each_ref().map(|port| port.address.to_string());
    let serve = |node: usize, more: &[&str]| {
        Member::serve(&[&["--dir", &dirs[node], "--listen", &addresses[node]], more].concat())
    };
    for node in 0..3 {
        let alone = serve(node, &[]);
        json(&["add", "c", &json!({ "_id": "same", "by": node }).to_string(), "--create", "--at", &alone.http]);
    }
    let together = [0, 1, 2].map(|node| serve(node, &["--peers", &addresses.join(",")]));
    let status = || run(&["status", "--at", &addresses[0]]).1;
    wait::state("all nodes notice it without a write", status, |text| text.matches("Disabled").count() >= 3);
    for member in together {
        // On a busy machine, the first answer may take longer than the timeout.
        let add = || run(&["docs", "add", "c", "{}", "--timeout", "1s", "--at", &member.http]);
        let (status, text) = wait::state("an answer", add, |(_, text)| !text.contains("no answer in time"));
        assert!(status == Some(4) && text.contains("hold different logs"), "{text}");
    }
    for (node, dir) in dirs.iter().enumerate() {
        assert_eq!(json(&["get", "c", "same", "--dir", dir])[0]["document"]["by"], node);
    }
}

#[test]
fn a_budget_that_the_release_did_not_record_is_not_guessed_and_can_be_corrected() {
    let dir = Directory::new();
    unpack("c7e58cf-docs-1-killed", &dir);
    let (path, limits) = (dir.path("n1"), dir.path("n1/replicated_log/LIMITS"));
    let documents = |place: &str, at: &str| -> u64 {
        let listed = json(&["list", "--timeout", "90s", place, at]).remove(0);
        listed["collections"].as_array().expect("a list").iter().filter_map(|it| it["documents"].as_u64()).sum()
    };
    let all = documents("--dir", &path);
    let (status, text) = run(&["upgrade", "--dir", &path]);
    assert!(status == Some(1) && text.contains("has not recorded the memory budget"), "{text}");

    // What a first start with a tiny budget records.
    std::fs::write(&limits, "documents.bytes_max = 500\nreplay_from = 1\n").expect("written");
    let node = Member::serve(&["--dir", &path, "--listen", "127.0.0.1:0"]);
    assert!(documents("--at", &node.http) < all);
    let (status, text) = run(&["status", "--at", &node.listen]);
    assert!(status == Some(1) && text.contains("may lack old writes"), "{text}");
    let (status, text) = run(&["upgrade", "--at", &node.listen]);
    assert!(status == Some(1) && text.contains("--accept-limits"), "{text}");
    let add = || run(&["docs", "add", "new", "{}", "--create", "--timeout", "2s", "--at", &node.http]).1;
    wait::state("a write names the remedy", add, |text| text.contains("--accept-limits"));
    drop(node);

    let recorded = std::fs::read_to_string(&limits).expect("read");
    std::fs::write(&limits, recorded.replace("= 500\n", "= 1073741824\n")).expect("written");
    assert_eq!(levels(&["upgrade", "--dir", &path])["level"], 4);
    assert_eq!(documents("--dir", &path), all);
}

#[test]
fn a_folder_of_an_old_release_does_not_keep_its_wrong_results() {
    let dir = Directory::new();
    unpack("ec0bfb9-docs-1-stopped-snapshot", &dir);
    let path = dir.path("n1");
    json(&["add", "big", r#"{"_id":"a","n":9007199254740993}"#, "--create", "--timeout", "90s", "--dir", &path]);
    // Level 2 has stored this sum as 9007199254740992.0.
    let (status, text) =
        run(&["docs", "patch", "big", "a", r#"{"$inc":{"n":1.0}}"#, "--timeout", "90s", "--dir", &path]);
    assert_eq!(status, Some(1), "{text}");
    assert_eq!(
        json(&["get", "big", "a", "--timeout", "90s", "--dir", &path])[0]["document"]["n"],
        9007199254740993_u64
    );
}

/// A node of an unpacked archive, which is killed when it is dropped.
struct OldNode(Child);

impl Drop for OldNode {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may be gone already
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "slow"]
fn an_old_ring_names_a_dead_member_and_rises_after_its_removal() {
    // The folders remember these addresses, and the replay of the same archive takes the same lock.
    const HOST: &str = "127.77.80.121";
    let lock = std::fs::File::create(std::env::temp_dir().join(format!("nodewright-{HOST}.lock"))).expect("a file");
    lock.lock().expect("a file can be locked");
    let dir = Directory::new();
    unpack("ec0bfb9-ring-3-killed", &dir);
    let addresses = [1, 2, 3].map(|node| format!("{HOST}:2700{node}"));
    let _nodes = [("n1", &addresses[0]), ("n2", &addresses[1])].map(|(name, address)| {
        let mut command = crate::process::program();
        command.args(["ring", "serve", "--name", name, "--dir", &dir.path(name), "--listen", address]);
        command.args(["--insecure", "--peers", &addresses.join(",")]).stdout(Stdio::null()).stderr(Stdio::null());
        OldNode(command.spawn().expect("the command starts"))
    });
    let at = addresses[0].as_str();
    let status = || run(&["status", "--at", at]).1;
    wait::state("the cause", status, |text| text.contains("from level 2 to level 3, but n3 does not answer"));
    wait::state("the verdict", status, |text| text.contains("Writes wait until the cluster level has risen"));
    let health = || run(&["health", "--addr", at]);
    wait::state("the node is not ready", health, |(code, text)| *code != Some(0) && text.contains("writes wait"));

    let (code, text) = run(&["cluster", "remove", "n3", "--at", at]);
    assert!(code == Some(1) && text.contains("--force"), "{text}");
    let (code, text) = run(&["cluster", "remove", "n3", "--force", "--at", at]);
    assert_eq!(code, Some(0), "{text}");
    wait::state("level 3", status, |text| text.contains("Cluster level 3."));
    let members = || run(&["cluster", "members", "--at", at]).1;
    wait::state("the ring has forgotten the node", members, |text| text.contains("n2") && !text.contains("n3"));
}
