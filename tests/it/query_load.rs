//! Long and abandoned work on real threads: it waits in bounded queues, ends with its client, and leaves the log free.

use crate::node_log::Directories;
use crate::proxy::Proxy;
use crate::wait::{HANG, eventually, state};
use bytes::Bytes;
use nodewright::component::{ComponentStack, Factory};
use nodewright::error::{CallError, Effect};
use nodewright::machine::{self, Applied};
use nodewright::protocol::replicated_log::{
    Allowance, Config, Consistency, LogFigures, LogId, Preparation, Propose, Query, QueryOutcome, ReadFigures,
    ReplicatedLog, StateMachine,
};
use nodewright::runtime::{self, Handle, Pending, RuntimeOptions};
use nodewright::service::documents::api::Documents;
use nodewright::service::documents::query::{Filter, Patch};
use nodewright::service::documents::{
    BatchWrite, CountRefusedUploads, Document, DocumentError, RunCommand, RunQuery, StoreCommand, StoreQuery,
    WatchQuery, Write,
};
use nodewright::sim::World;
use nodewright::{Node, NodeClient, Running, Security, start_together};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const CHANNEL: nodewright::id::Kind = nodewright::id::Kind::of("endless");
const HOUR: Duration = Duration::from_secs(3600);

/// The query `short` ends in its trial. Any other runs until it is cancelled; the number counts these runs.
struct Endless(Arc<AtomicU64>);

impl StateMachine for Endless {
    fn apply(&mut self, _: LogId, _: &[u8]) -> Bytes {
        Bytes::new()
    }

    fn query(&self, _: u64, query: &[u8]) -> QueryOutcome {
        let (is_short, scans) = (query == b"short", self.0.clone());
        QueryOutcome::Later(Arc::new(move |allowance: &Allowance| {
            if !allowance.is_trial() {
                scans.fetch_add(1, Ordering::SeqCst);
                eventually("the scan is cancelled", || allowance.is_cancelled());
            }
            is_short.then(Bytes::new)
        }))
    }

    fn snapshot(&self, _: &mut Vec<u8>) {}

    fn restore(&mut self, _: u64, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn hash(&self) -> u64 {
        0
    }
}

fn endless(dirs: &Directories) -> (Handle, Arc<AtomicU64>) {
    let scans = Arc::new(AtomicU64::new(0));
    let counted = scans.clone();
    let config = Config::default().machine(CHANNEL, move || Box::new(Endless(counted.clone())));
    let stack = ComponentStack { factories: vec![Factory::new(move || ReplicatedLog::new(config.clone()))] };
    let options = RuntimeOptions { dir: Some(dirs.path().join("alpha")), ..RuntimeOptions::new("alpha") };
    let node = runtime::start(stack, options).expect("it starts");
    ask(&node, "short", HANG).wait().expect("the log runs");
    (node, scans)
}

fn ask(node: &Handle, query: &'static str, timeout: Duration) -> Pending<Query> {
    node.call_later(Query { channel: CHANNEL, query: query.into(), level: Consistency::Linearizable }, timeout)
}

fn with_pooled(node: &Handle, count: u64) -> LogFigures {
    let figures = || node.call(ReadFigures, HANG).expect("the log runs");
    state("the number of queries on the pool", figures, |figures| figures.queries_pooled == count)
}

#[test]
fn scans_wait_in_a_bounded_queue_let_short_queries_pass_and_end_with_their_clients() {
    let dirs = Directories::new();
    let (node, scans) = endless(&dirs);
    let running = ask(&node, "scan", HOUR);
    eventually("the first scan runs", || scans.load(Ordering::SeqCst) == 1);
    let waiting = Vec::from_iter((0..256).map(|_| ask(&node, "scan", HOUR)));
    with_pooled(&node, 257);
    let refusal = ask(&node, "scan", HOUR).wait().expect_err("the queue is full");
    assert!(matches!(refusal, CallError::Overloaded(_)) && refusal.effect() == Effect::NotDone, "{refusal}");
    ask(&node, "short", HANG).wait().expect("it passes the scans");

    drop(waiting);
    with_pooled(&node, 1);
    drop(running);
    let figures = with_pooled(&node, 0);
    assert_eq!((scans.load(Ordering::SeqCst), figures.reads_overloaded, figures.queries_cancelled), (1, 1, 257));
    node.stop();
}

#[test]
fn a_scan_ends_at_its_deadline_and_does_not_start_just_before_it() {
    let dirs = Directories::new();
    let (node, scans) = endless(&dirs);
    let first = ask(&node, "scan", HOUR);
    eventually("the first scan runs", || scans.load(Ordering::SeqCst) == 1);
    let late = ask(&node, "scan", Duration::from_secs(4)).wait();
    assert!(matches!(late, Err(CallError::Overloaded(_))), "{late:?}");
    drop(first);
    with_pooled(&node, 0);
    // The handle stays, so only the deadline can end this scan.
    let _kept = ask(&node, "scan", Duration::from_secs(4));
    eventually("the second scan runs", || scans.load(Ordering::SeqCst) == 2);
    with_pooled(&node, 0);
    node.stop();
}

#[test]
fn the_log_forgets_a_read_of_the_store_whose_client_has_gone() {
    let dirs = Directories::new();
    let documents = Documents::from(dirs.path().join("alpha")).collections(["people"]);
    let node = Node::new("alpha", 0, 5).has_documents(documents).start().expect("it starts");
    let reads = || {
        let mut rows = node.inspect().into_iter().flat_map(|(_, inspection)| inspection.rows);
        let (_, counts) = rows.find(|(name, _)| name.starts_with("reads waiting"))?;
        counts.split(',').next()?.parse::<u32>().ok()
    };
    let after = node.documents().timeout(HANG).collections().expect("the store runs").applied;
    let query = StoreQuery::Watch(WatchQuery { collection: Some("people".into()), after, limit: 1 });
    let watch = |_| node.call_later(RunQuery { query: query.clone(), level: Consistency::Stale }, HOUR);
    let watches = Vec::from_iter((0..100).map(watch));
    state("the watches wait", reads, |count| count.is_some_and(|count| count >= 100));
    drop(watches);
    state("the watches are gone", reads, |count| count.is_some_and(|count| count < 10));
    node.stop();
}

/// Counts its commands, each of which takes longer than a turn of the log.
#[derive(Serialize, Deserialize, Default)]
struct Slow(u32);

impl machine::StateMachine for Slow {
    const NAME: &str = "slow";
    type Command = ();
    type Output = ();

    fn apply(&mut self, _: Applied, (): ()) {
        std::thread::sleep(Duration::from_millis(60));
        self.0 += 1;
    }
}

#[test]
fn the_log_handles_other_inputs_between_slow_entries_and_counts_a_slow_read() {
    const COMMANDS: u32 = 30;
    let dirs = Directories::new();
    let node =
        |name| Node::new(name, 0, 2).has_replicated_log(dirs.path().join(name)).has_state_machine(Slow::default).take();
    let nodes = start_together(["alpha", "beta"].map(node)).expect("they start");
    let slow = nodes[0].machine::<Slow>();
    slow.propose((), HANG).expect("a majority is up");
    let mut seen = std::collections::BTreeSet::new();
    std::thread::scope(|scope| {
        for _ in 1..COMMANDS {
            scope.spawn(|| slow.propose((), HANG).expect("a majority is up"));
        }
        eventually("all commands are applied", || {
            seen.insert(slow.read(Consistency::Stale, |slow| slow.0, HANG).expect("the replica runs"));
            seen.contains(&COMMANDS)
        });
    });
    // The commands are committed in a few batches. Without pauses, a read sees only the ends of those.
    assert!(seen.len() >= 8, "{seen:?}");

    let slow_reads = || nodes[0].call(ReadFigures, HANG).expect("the log runs").reads_slow;
    let before = slow_reads();
    slow.read(Consistency::Stale, |_| std::thread::sleep(Duration::from_millis(150)), HANG).expect("the replica runs");
    assert_eq!(slow_reads(), before + 1);
    nodes.iter().for_each(Running::stop);
}

/// Answers each command with the number of preparations that have run.
#[derive(Default)]
struct Prepared(Arc<AtomicU64>);

impl StateMachine for Prepared {
    fn apply(&mut self, _: LogId, _: &[u8]) -> Bytes {
        self.0.load(Ordering::SeqCst).to_string().into()
    }

    fn preparation(&self, command: &[u8]) -> Option<Preparation> {
        let count = self.0.clone();
        (command == b"slow").then(|| Box::new(move || _ = count.fetch_add(1, Ordering::SeqCst)) as Preparation)
    }

    fn query(&self, _: u64, _: &[u8]) -> QueryOutcome {
        QueryOutcome::Now(Bytes::new())
    }

    fn snapshot(&self, _: &mut Vec<u8>) {}

    fn restore(&mut self, _: u64, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn hash(&self) -> u64 {
        0
    }
}

#[test]
fn each_replica_prepares_an_entry_once_and_just_before_it_applies_it() {
    for seed in 0..5 {
        let (mut world, config) = (World::new(seed), Config::default().machine(CHANNEL, || Box::<Prepared>::default()));
        let nodes = ["alpha", "beta", "gamma"].map(|name| {
            let config = config.clone();
            let factories = vec![Factory::new(move || ReplicatedLog::new(config.clone()))];
            world.add_node(name, ComponentStack { factories })
        });
        let propose = |command: &'static str| Propose { channel: CHANNEL, command: command.into(), key: None };
        for node in nodes {
            world.call(node, propose("quick"), HANG).expect("a majority is up");
        }
        for (round, node) in nodes.into_iter().enumerate() {
            let calls = ["slow", "quick", "slow"].map(|command| world.call_later(node, propose(command), HANG));
            world.run_for(Duration::from_secs(5));
            let replies = calls.map(|call| world.outcome(&call).expect("it has ended").expect("it is applied").reply);
            assert_eq!(replies, [1, 1, 2].map(|count| Bytes::from((2 * round + count).to_string())), "seed {seed}");
        }
    }
}

#[test]
fn each_replica_pulls_by_a_pattern() {
    let dirs = Directories::new();
    let node = |name| Node::new(name, 0, 2).has_documents(dirs.path().join(name)).take();
    let nodes = start_together(["alpha", "beta"].map(node)).expect("they start");
    let store = nodes[0].documents().timeout(HANG);
    store.create_collection("notes").expect("a majority is up");
    store.insert("notes", serde_json::json!({"_id": "a", "tags": ["red", "7", "green"]})).expect("it is stored");
    let pull: Patch = r#"{"$pull": {"tags": {"$regex": "^[a-z]+$"}}}"#.parse().expect("a patch");
    store.patch_where("notes", Filter::default(), pull).expect("it is applied");
    for node in &nodes {
        let pulled: Filter = r#"{"tags": ["7"]}"#.parse().expect("a filter");
        assert_eq!(node.documents().timeout(HANG).count("notes", pulled).expect("it is read").value, 1);
    }
    nodes.iter().for_each(Running::stop);
}

#[test]
fn a_full_queue_of_proposals_or_uploads_is_an_overload_and_is_counted() {
    let dirs = Directories::new();
    let node = |name| Node::new(name, 0, 2).has_documents(dirs.path().join(name)).take();
    let nodes = start_together(["alpha", "beta"].map(node)).expect("they start");
    nodes[0].documents().timeout(HANG).create_collection("notes").expect("a majority is up");
    nodes[1].stop();

    // Sixteen writes of each size fit into their queue.
    let _waiting = [8_000_000, 1_000_000].map(|bytes| {
        let note = Document::new(&serde_json::json!({ "text": "x".repeat(bytes) })).expect("a document");
        let command = StoreCommand::Write(vec![BatchWrite { collection: "notes".into(), write: Write::Insert(note) }]);
        let add = || nodes[0].call_later(RunCommand { command: command.clone(), key: None, fence: None }, HOUR);
        let waiting = Vec::from_iter((0..16).map(|_| add()));
        let refusal = add().wait_until(Instant::now() + HANG).expect("an answer").expect_err("the queue is full");
        assert!(matches!(refusal, DocumentError::Overloaded(_)) && refusal.effect() == Effect::NotDone, "{refusal}");
        waiting
    });
    assert_eq!(nodes[0].call(CountRefusedUploads, HANG), Ok(1));
    assert_eq!(nodes[0].call(ReadFigures, HANG).expect("the log runs").writes_overloaded, 1);
    nodes[0].stop();
}

#[test]
fn a_named_service_ends_its_write_when_its_client_has_gone() {
    let dirs = Directories::new();
    let node = |name| Node::new(name, 0, 2).has_cloud(dirs.path().join(name)).take();
    let nodes = start_together(["alpha", "beta"].map(node)).expect("they start");
    nodes[0].documents().timeout(HANG).create_collection("notes").expect("a majority is up");
    nodes[1].stop();

    let running = || {
        let mut rows = nodes[0].inspect().into_iter().flat_map(|(_, inspection)| inspection.rows);
        rows.find(|(name, _)| name == "requests running").map(|(_, count)| count)
    };
    let proxy = Proxy::to(nodes[0].local_addr().expect("it listens"), 0);
    let mut client =
        NodeClient::connect([proxy.address.to_string()], Security::LoopbackOnly).expect("it connects").timeout(HOUR);
    std::thread::scope(|scope| {
        let call = scope.spawn(|| client.send_data_with_params(b"{}", "AddDocument", &[("collection", "notes")]));
        state("the write waits for a majority", running, |count| count.as_deref() == Some("1"));
        drop(proxy);
        assert!(call.join().is_ok_and(|answer| answer.is_err()));
    });
    state("the write has ended", running, |count| count.as_deref() == Some("0"));
    nodes[0].stop();
}

#[test]
fn the_plan_counts_the_budgets_of_the_http_server() {
    let ceiling = |node: &mut Node| node.has_documents("data").plan().expect("a plan").memory_ceiling();
    let http = nodewright::documents::Http::from("127.0.0.1:8080").connections(300).watches(100);
    let added = ceiling(Node::new("alpha", 7400, 1).has_http(http)) - ceiling(&mut Node::new("alpha", 7400, 1));
    // The rows of the table in the guide's page on sizing, in MiB.
    assert_eq!(added >> 20, 400 / 4 + 256 + 2 * (128 + 256) + 64);
}
