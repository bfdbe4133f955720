//! `nodewright status` and the overview on real nodes.

use crate::process::{DEADLINE, Port, Process};
use crate::wait;
use nodewright::overview::{HistorySpan, Overview, Situation};
use nodewright::{Delivery, Node};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

fn nodewright(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_nodewright"));
    command.args(args).stdin(Stdio::null());
    command
}

/// Repeats `attempt` until its text contains `wanted`.
#[track_caller]
fn wait_for(wanted: &str, attempt: impl FnMut() -> String) {
    wait::state(wanted, attempt, |text| text.contains(wanted));
}

/// Returns the exit status, and the output from the headline on.
fn status(option: &str, value: &str) -> String {
    let output = nodewright(&["status", option, value]).output().expect("it runs");
    let (text, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    format!("{} {}{errors}", output.status.code().expect("no signal"), text.split_once('\n').unwrap_or_default().1)
}

#[test]
fn the_exit_status_follows_the_cluster() {
    let ports = [(); 3].map(|()| Port::keep());
    let addresses = ports.each_ref().map(|port| port.address.to_string());
    let all = addresses.join(",");
    let [alpha, beta, gamma] = [("alpha", 0), ("beta", 1), ("gamma", 2)].map(|(name, at)| {
        Process::start(&["--name", name, "--listen", &addresses[at], "--peers", &all, "--delivery", "uniform"])
    });
    wait_for("0 All three nodes are up and hear one another.", || status("--at", &all));
    let watch = nodewright(&["status", "--watch", "--json", "--at", &all]).stdout(Stdio::piped()).spawn();
    let mut watch = watch.expect("it runs");
    let mut lines = BufReader::new(watch.stdout.take().expect("piped")).lines();
    let mut next_headline = move || {
        let line = lines.next().expect("a line").expect("text");
        serde_json::from_str(&line).map_or(line.clone(), |overview: Overview| overview.verdict.headline)
    };
    wait_for("All three", &mut next_headline);
    drop(alpha);
    wait_for("alpha is down.", next_headline);
    assert!(watch.wait().expect("it ends with its reader").success());
    wait_for("1 alpha is down.", || status("--at", &all));
    drop(beta);
    wait_for("2 Broadcasts have stopped: only one of three nodes is up.", || status("--at", &all));
    drop(gamma);
    wait_for("2 nodewright: no node answers", || status("--at", &all));
}

#[cfg(feature = "replicated_log")]
#[test]
fn a_node_measures_its_disk_its_deliveries_and_its_writes() {
    let dir = std::env::temp_dir().join(format!("nodewright-overview-{}", std::process::id()));
    let mut node = Node::new("alpha", 0, 5);
    node.has_replicated_log(&dir).has_reliable_delivery().has_overview().disk_warning_bytes(u64::MAX);
    let node = node.start().expect("it starts");
    let verdict = || node.overview().expect("an answer").verdict;
    wait_for(&format!("{:?}", Situation::NearlyFull), || format!("{:?}", verdict()));
    wait_for("true", || {
        node.broadcast(Delivery::Reliable, "hello").expect("sent");
        let _ = node.map().commit(nodewright::map::Transaction::default().put("key", "value"), DEADLINE); // a timeout only delays the test
        let points = node.history(HistorySpan::Seconds).expect("an answer").points;
        points.iter().any(|point| point.delivered_per_second > Some(0.0) && point.write_p50_ms > Some(0.0)).to_string()
    });
    node.stop();
    std::fs::remove_dir_all(dir).expect("removed");
}
