//! Long and abandoned work on real threads: it waits in bounded queues, ends with its client, and leaves the log free.

use crate::node_log::Directories;
use crate::wait::{HANG, eventually, state};
use bytes::Bytes;
use nodewright::component::{ComponentStack, Factory};
use nodewright::error::{CallError, Effect};
use nodewright::machine::{self, Applied};
use nodewright::node::Documents;
use nodewright::protocol::replicated_log::{
    Allowance, Config, Consistency, LogFigures, LogId, Query, QueryOutcome, ReadFigures, ReplicatedLog, StateMachine,
};
use nodewright::runtime::{self, Handle, Pending, RuntimeOptions};
use nodewright::service::documents::{RunQuery, StoreQuery, WatchQuery};
use nodewright::{Node, Running, start_together};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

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
fn the_log_handles_other_inputs_between_slow_entries() {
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
    nodes.iter().for_each(Running::stop);
}
