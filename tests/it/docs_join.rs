//! New nodes join a running document store whose configuration does not list them. Uses real processes under load.

use crate::cli_docs::{DEADLINE, Directory, Up, command, ids, json};
use crate::wait;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A running `docs serve`; killed when dropped.
pub struct Member {
    process: Child,
    pub http: String,
    pub listen: String,
}

impl Member {
    fn start(name: &str, dir: &str, secret: &str, more: &[&str]) -> Member {
        let fixed = ["--name", name, "--dir", dir, "--secret-file", secret, "--listen", "127.0.0.1:0"];
        Member::serve(&[&fixed[..], more].concat())
    }

    /// Runs `docs serve` with these arguments.
    pub fn serve(args: &[&str]) -> Member {
        Member::serve_at("127.0.0.1:0", args)
    }

    pub fn serve_at(http: &str, args: &[&str]) -> Member {
        let mut process = command(&[&["serve", "--json", "--http", http], args].concat())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the command starts");
        let mut line = String::new();
        BufReader::new(process.stdout.take().expect("piped")).read_line(&mut line).expect("it says where it is");
        let up: Value = serde_json::from_str(&line).unwrap_or_else(|_| panic!("it started: {line}"));
        let address = |name: &str| up[name].as_str().expect("an address").to_string();
        Member { process, http: address("http"), listen: address("listen") }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill(); // it may be gone
        let _ = self.process.wait();
    }
}

/// Returns the link address of the cluster's first node.
fn sync_source(cluster: &str) -> String {
    let file = std::fs::read(format!("{cluster}/cluster.json")).expect("the cluster's file");
    let file: Value = serde_json::from_slice(&file).expect("JSON");
    file["nodes"][0]["listen"].as_str().expect("an address").to_string()
}

/// Waits until the member list of the node `at` satisfies `wanted`.
#[track_caller]
fn wait_for(at: &str, wanted: impl Fn(&[(String, bool)]) -> bool) -> Vec<(String, bool)> {
    let end = Instant::now() + DEADLINE;
    loop {
        let members = json(&["members", "--timeout", "30s", "--at", at]).remove(0);
        let members = members["members"].as_array().expect("members").clone();
        let members: Vec<(String, bool)> = members
            .iter()
            .map(|it| (it["name"].as_str().unwrap_or_default().to_string(), it["votes"] == true))
            .collect();
        if wanted(&members) {
            return members;
        }
        assert!(Instant::now() < end, "in time: {members:?}");
        std::thread::sleep(Duration::from_millis(100)); // polling interval
    }
}

fn votes(members: &[(String, bool)], name: &str) -> bool {
    members.iter().any(|(it, votes)| it == name && *votes)
}

/// A background thread that writes documents until it is stopped.
struct Load {
    at: Arc<Mutex<String>>,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<BTreeSet<String>>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Load {
    fn start(at: String) -> Load {
        let (stop, acknowledged) = (Arc::<AtomicBool>::default(), Arc::<Mutex<BTreeSet<String>>>::default());
        let at = Arc::new(Mutex::new(at));
        let (stopped, told, asked) = (stop.clone(), acknowledged.clone(), at.clone());
        let thread = std::thread::spawn(move || {
            for n in 0.. {
                if stopped.load(Ordering::SeqCst) {
                    return;
                }
                let document = format!("{{\"_id\":\"d{n:06}\",\"fill\":\"{}\"}}", "x".repeat(200));
                let at = asked.lock().expect("no panic").clone();
                json(&["add", "people", &document, "--timeout", "60s", "--at", &at]);
                told.lock().expect("no panic").insert(format!("d{n:06}"));
            }
        });
        Load { at, stop, acknowledged, thread: Some(thread) }
    }

    fn count(&self) -> usize {
        self.acknowledged.lock().expect("no panic").len()
    }

    /// Waits for `more` further writes.
    #[track_caller]
    fn goes_on(&self, more: usize) {
        let goal = self.count() + more;
        wait::state(&format!("{goal} writes"), || self.count(), |count| *count >= goal);
    }

    /// Stops writing and returns the acknowledged ids.
    fn stop(mut self) -> BTreeSet<String> {
        self.stop.store(true, Ordering::SeqCst);
        self.thread.take().expect("there").join().expect("every write is done");
        self.acknowledged.lock().expect("no panic").clone()
    }
}

#[test]
#[ignore = "slow"]
fn nodes_join_under_load_vote_and_the_group_outlives_some_that_began_it() {
    let dir = Directory::new();
    let (cluster, secret) = (dir.path("cluster"), dir.path("cluster/cluster.secret"));
    let up = Up::start(&cluster);
    json(&["create", "people", "--at", up.at(0)]);
    let sync_source = sync_source(&cluster);
    let four = Member::start("n4", &dir.path("n4"), &secret, &["--join", &sync_source]);
    wait_for(&four.http, |members| votes(members, "n4"));

    // All further writes go through the new node, which forwards them.
    let load = Load::start(four.http.clone());
    load.goes_on(20);
    let five = Member::start("n5", &dir.path("n5"), &secret, &["--join", &sync_source]);
    let members = wait_for(&five.http, |members| votes(members, "n5"));
    assert_eq!(members.iter().filter(|(_, votes)| *votes).count(), 5, "{members:?}");

    // The sixth node becomes a learner, because there are already five voters.
    let six = Member::start("n6", &dir.path("n6"), &secret, &["--join", &sync_source]);
    let members = wait_for(&six.http, |members| members.iter().any(|(name, _)| name == "n6"));
    assert!(!votes(&members, "n6"), "{members:?}");

    // Kill the seed node; the new nodes do not depend on it.
    up.kill(0);
    load.goes_on(10);

    // The leader is removed; the learner votes in its place.
    six.http.clone_into(&mut load.at.lock().expect("no panic"));
    load.goes_on(2);
    let leader = leader(&six.http);
    json(&["members", "--remove", &leader, "--timeout", "60s", "--at", &six.http]);
    load.goes_on(10);
    wait_for(&six.http, |members| votes(members, "n6") && members.iter().all(|(name, _)| *name != leader));
    let acknowledged = load.stop();

    // After a restart, a node that joined finds the members in its directory.
    drop(six);
    let six = Member::start("n6", &dir.path("n6"), &secret, &[]);
    let status = || json(&["status", "--at", &six.http]);
    wait::state("it knows a leader again", status, |status| !status[0]["log"]["leader"].is_null());
    assert_eq!(ids(&["--timeout", "60s", "--at", &six.http]), acknowledged, "everything acknowledged, each once");
}

fn leader(at: &str) -> String {
    wait::until("a leader", || {
        let members = json(&["members", "--timeout", "30s", "--at", at]).remove(0);
        let leader = members["members"].as_array().expect("members").iter().find(|it| it["leads"] == true);
        let name = leader.and_then(|it| it["name"].as_str());
        name.map(String::from).ok_or_else(|| members.to_string())
    })
}

#[test]
fn a_joiner_with_another_secret_is_refused_and_told_why() {
    let dir = Directory::new();
    let (cluster, other) = (dir.path("cluster"), dir.path("other.secret"));
    let up = Up::start(&cluster);
    let made = std::process::Command::new(env!("CARGO_BIN_EXE_nodewright"))
        .args(["keygen", "--secret", &other])
        .output()
        .expect("the command starts");
    assert!(made.status.success(), "{made:?}");
    let (sync_source, stranger) = (sync_source(&cluster), dir.path("stranger"));
    let mut process = command(&["serve", "--json", "--name", "n4", "--dir", &stranger, "--secret-file", &other])
        .args(["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--join", &sync_source])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the command starts");
    let stderr = BufReader::new(process.stderr.take().expect("piped"));
    let told = stderr.lines().map_while(Result::ok).find(|line| line.contains("is refused by"));
    process.kill().expect("it runs");
    process.wait().expect("it ends");
    let told = told.expect("told before the end");
    assert!(told.contains("the cluster secrets differ: give all nodes and commands the same secret file"), "{told}");
    let members = json(&["members", "--at", up.at(1)]).remove(0);
    assert_eq!(members["members"].as_array().map(Vec::len), Some(3), "{members}");
}
