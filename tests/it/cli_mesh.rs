//! The mesh of real processes, run by the built command.

use crate::mesh_run::{MeshRun, Printed};
use crate::wait;
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

fn nodewright(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
    command.args(args).stdin(Stdio::null()).env("RUST_LOG", "info");
    command
}

/// Runs a mesh to its end: its exit status and its lines.
fn mesh(args: &[&str]) -> (Option<i32>, Vec<Value>) {
    let output = nodewright(&["mesh", "--json"]).args(args).output().expect("the command starts");
    let text = String::from_utf8(output.stdout).expect("text");
    let lines: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("no JSON: {line}"))).collect();
    if output.status.code() != Some(0) {
        eprintln!("{text}\n{}", String::from_utf8_lossy(&output.stderr));
    }
    (output.status.code(), lines)
}

/// Runs a mesh until `is_enough` holds, and returns its lines. The exit status was 0.
#[track_caller]
fn mesh_until(args: &[&str], what: &str, is_enough: impl Fn(&Printed) -> bool) -> Vec<Value> {
    let printed = MeshRun::start(&[&["--json"], args].concat()).until(what, is_enough);
    assert_eq!(printed.reports.len(), printed.text.lines().count(), "each line is JSON: {}", printed.text);
    printed.reports
}

fn count(verdict: &Value, key: &str) -> u64 {
    verdict[key].as_u64().unwrap_or_else(|| panic!("{key} in {verdict}"))
}

/// Checks that the last line is a successful verdict with exactly the documented keys.
fn well(status: Option<i32>, lines: &[Value]) -> &Value {
    let verdict = lines.last().expect("a verdict");
    let keys: Vec<_> = verdict.as_object().expect("an object").keys().map(String::as_str).collect();
    let mut promised = [
        "verdict",
        "nodes",
        "broadcasts",
        "deliveries",
        "lost",
        "duplicated",
        "out_of_order",
        "suspected",
        "restored",
        "rss_bytes_max",
    ];
    promised.sort_unstable();
    assert_eq!(keys, promised);
    assert_eq!((status, verdict["verdict"].as_str()), (Some(0), Some("ok")), "{verdict}");
    for none in ["lost", "duplicated", "out_of_order"] {
        assert_eq!(count(verdict, none), 0, "{verdict}");
    }
    assert!(count(verdict, "rss_bytes_max") > 1 << 20, "{verdict}");
    verdict
}

#[test]
fn a_mesh_ends_by_itself_with_its_verdict() {
    let (status, lines) = mesh(&["--nodes", "2", "--for", "200ms", "--rate", "20"]);
    well(status, &lines);
}

#[test]
fn a_mesh_that_no_node_has_finished_is_not_ok() {
    let (status, lines) = mesh(&["--nodes", "2", "--for", "1s", "--kill", "1@0s", "--kill", "2@0s"]);
    assert_eq!((status, &lines[lines.len() - 1]["verdict"]), (Some(1), &"failed".into()), "{lines:?}");
}

#[test]
#[ignore = "slow"]
fn a_killed_node_comes_back_as_a_new_incarnation_and_nothing_is_lost() {
    let plan = ["--rate", "100", "--kill", "2@1s", "--restart", "2@5s"];
    let lines = mesh_until(&plan, "beta is back, after 500 broadcasts and 2000 deliveries", |printed| {
        printed.is_back("beta") && printed.total("broadcasts") > 500 && printed.total("delivered") > 2000
    });
    let verdict = well(Some(0), &lines);
    assert_eq!(count(verdict, "nodes"), 4);
    assert!(count(verdict, "broadcasts") > 500 && count(verdict, "deliveries") > 2000, "{verdict}");
    let incarnations: Vec<_> =
        lines.iter().filter(|line| line["node"] == "beta" && line.get("up_throughout").is_some()).collect();
    assert_eq!(incarnations.len(), 2, "{incarnations:?}");
    assert!(incarnations[0]["incarnation"].as_u64() < incarnations[1]["incarnation"].as_u64());
    assert_eq!(
        (&incarnations[0]["ended_well"], &incarnations[1]["ended_well"]),
        (&Value::Bool(false), &Value::Bool(true))
    );
    assert!(count(incarnations[1], "deliveries") > 0, "the new life delivers: {:?}", incarnations[1]);
}

#[test]
#[ignore = "slow"]
fn cut_links_lose_duplicate_and_reorder_nothing() {
    // In each round, each of the four nodes reports how many connections it has cut.
    let cut = |line: &Value| line["text"].as_str()?.strip_prefix("cut ")?.split(' ').next()?.parse::<u64>().ok();
    let plan = ["--cut-links", "300ms", "--rate", "300"];
    let lines = mesh_until(&plan, "20 rounds, 10 cut connections and 1000 broadcasts", |printed| {
        let cuts: Vec<u64> = printed.reports.iter().filter_map(cut).collect();
        cuts.len() >= 4 * 20 && cuts.iter().sum::<u64>() >= 10 && printed.total("broadcasts") >= 1000
    });
    let verdict = well(Some(0), &lines);
    // Nobody was killed: whatever was broadcast was delivered everywhere.
    assert_eq!(count(verdict, "deliveries"), 4 * count(verdict, "broadcasts"));
}

#[test]
fn each_received_message_is_printed_at_low_rates_or_if_asked_for() {
    let received = |printed: &Printed| {
        let others = printed.text.lines().filter(|line| line.contains("received message 1 from ")).count();
        let own = printed.text.lines().filter(|line| line.ends_with("received its own message 1")).count();
        (others, own)
    };
    let [slow, asked, fast] = [&["--rate", "1"][..], &["--rate", "20", "--show-messages"], &["--rate", "20"]]
        .map(|args| MeshRun::start(&[&["--nodes", "2"], args].concat()));
    for mesh in [slow, asked] {
        let printed =
            mesh.until("two nodes deliver the first message of each", |it| matches!(received(it), (2.., 2..)));
        assert_eq!(received(&printed), (2, 2), "{}", printed.text);
    }
    let printed = fast.until("both nodes have received messages", |printed| {
        let mut summaries = printed.text.lines().filter_map(|line| line.split_once("messages received so far: "));
        summaries.any(|(_, nodes)| nodes.split(", ").all(|node| !node.ends_with(" 0")))
    });
    assert_eq!(received(&printed), (0, 0), "{}", printed.text);
}

#[test]
fn what_cannot_be_done_is_refused_before_anything_starts() {
    for wrong in [
        &["--kill", "9@5s"][..],
        &["--restart", "2@5s"],
        &["--kill", "2@30s"],
        &["--delivery", "exactly_once"],
        &["--size", "5"],
        &["--size", "17000000"],
        &["--nodes", "0"],
    ] {
        let output = nodewright(&["mesh"]).args(wrong).output().expect("the command starts");
        assert_eq!(output.status.code(), Some(2), "{wrong:?}: {}", String::from_utf8_lossy(&output.stderr));
        assert!(output.stdout.is_empty(), "{wrong:?}");
    }
}

/// Starts a long-running mesh and waits until its nodes are connected. Also returns their process ids.
fn long_mesh() -> (Child, impl Iterator<Item = String>, Vec<String>) {
    let mut parent =
        nodewright(&["mesh", "--json", "--for", "10m"]).stdout(Stdio::piped()).spawn().expect("the command starts");
    let stdout = parent.stdout.take().expect("piped");
    let mut lines = BufReader::new(stdout).lines().map_while(Result::ok);
    let linked = lines.find(|line| line.contains("are connected to each other"));
    assert!(linked.is_some(), "the mesh ended before all were linked");
    let id = parent.id().to_string();
    let children: Vec<_> = processes().into_iter().filter(|(_, ppid)| *ppid == id).map(|(pid, _)| pid).collect();
    assert_eq!(children.len(), 4, "each node is a process");
    (parent, lines, children)
}

/// The live processes and their parents.
fn processes() -> Vec<(String, String)> {
    let of = |pid: String| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
        let alive = fields.next()? != "Z";
        let ppid = fields.next()?.to_string();
        alive.then_some((pid, ppid))
    };
    let entries = std::fs::read_dir("/proc").expect("/proc");
    entries.filter_map(|entry| of(entry.ok()?.file_name().into_string().ok()?)).collect()
}

fn wait_until_gone(pids: &[String]) {
    let left = || processes().into_iter().map(|(pid, _)| pid).filter(|pid| pids.contains(pid)).collect();
    wait::state("no node is left", left, Vec::<String>::is_empty);
}

fn signal(pid: &str, name: &str) {
    let sent = Command::new("kill").args([name, pid]).status().expect("kill");
    assert!(sent.success());
}

#[test]
fn ctrl_c_ends_the_mesh_with_its_verdict_and_no_node_stays() {
    let (mut parent, lines, children) = long_mesh();
    signal(&parent.id().to_string(), "-INT");
    let lines: Vec<Value> = lines.map(|line| serde_json::from_str(&line).expect("JSON")).collect();
    let status = parent.wait().expect("it ends");
    well(status.code(), &lines);
    wait_until_gone(&children);
}

#[test]
fn a_killed_command_leaves_no_node_behind_not_even_a_paused_one() {
    let (mut parent, _lines, children) = long_mesh();
    signal(&children[0], "-STOP");
    parent.kill().expect("it is there");
    parent.wait().expect("it ends");
    wait_until_gone(&children);
}
