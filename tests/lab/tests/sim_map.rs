//! The replicated map under faults: transfers between accounts, read and watched
//! at all nodes.
//!
//! Every reply contains its log index, so the order of operations is known. The watched changes are replayed in
//! that order. Each reply must match the replayed state at its index. That index must be at least the highest index
//! known when the call started.

use crate::worlds::worlds;
use bytes::Bytes;
use nodewright::component::{ComponentStack, Factory};
use nodewright::error::CallError;
use nodewright::protocol::replicated_log::{self as log, Config, Consistency, Mutant, ReplicatedLog};
use nodewright::protocol::replicated_map::{
    CHANNEL, Commit, Condition, Get, KeyChange, KeyValue, List, MapChanges, MapState, ReplicatedMap, Transaction,
    TxnOutcome, Watch,
};
use nodewright::sim::check::Violation;
use nodewright::sim::{CallTicket, NodeIndex, RunResult, Setup, Smallest, World, seeds};
use std::collections::BTreeMap;
use std::time::Duration;

const ACCOUNTS: u64 = 4;
const EACH: u64 = 100;
const TIMEOUT: Duration = Duration::from_secs(3);

/// Mutants that the checks must detect.
#[derive(Copy, Clone, PartialEq)]
enum Bug {
    InTheLog(Mutant),
    /// A watch resumes one index too late.
    WatchResumesLate,
}

fn stack(bug: Option<Bug>) -> ComponentStack {
    let mutant = match bug {
        Some(Bug::InTheLog(mutant)) => Some(mutant),
        _ => None,
    };
    let config = move || {
        let small = Config { segment_bytes: 4096, snapshot_bytes: 2500, mutant, ..Config::default() };
        small.machine(CHANNEL, || Box::new(MapState::default()))
    };
    let log = Factory::new(move || ReplicatedLog::new(config()));
    ComponentStack { factories: vec![log, Factory::new(ReplicatedMap::default)] }
}

fn account(n: u64) -> Bytes {
    Bytes::from(format!("account/{n}"))
}

fn amount(value: &Bytes) -> u64 {
    std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).expect("an amount")
}

fn accounts() -> Vec<Bytes> {
    (0..ACCOUNTS).map(account).collect()
}

/// Key, amount, version.
type Account = (Bytes, u64, u64);

/// A call that is waiting for its reply.
struct Asked<Q, T> {
    pending: CallTicket<Q>,
    /// The highest index that any user had seen when the call started.
    known: u64,
    about: T,
}

#[derive(Default)]
struct Bank {
    /// The highest index that any user has seen.
    known: u64,
    reads: Vec<Asked<Get, ()>>,
    transfers: Vec<Asked<Commit, Vec<(Bytes, u64)>>>,
    /// The index and result of each read.
    seen: Vec<(u64, Vec<Account>)>,
    done: Vec<(u64, Vec<(Bytes, u64)>)>,
    failed: u64,
}

impl Bank {
    fn read(&mut self, world: &mut World, at: NodeIndex) {
        let pending = world.call_later(at, Get { keys: accounts(), level: Consistency::Linearizable }, TIMEOUT);
        self.reads.push(Asked { pending, known: self.known, about: () });
    }

    /// Collects replies. Each read triggers a transfer that is conditional on the state that was read.
    fn collect(&mut self, world: &mut World, nodes: usize) -> Result<(), Violation> {
        for asked in std::mem::take(&mut self.reads) {
            match world.outcome(&asked.pending) {
                None => self.reads.push(asked),
                Some(Ok(got)) => {
                    if got.applied < asked.known {
                        let why = format!("a read at index {} when {} was known", got.applied, asked.known);
                        return Err(Violation::new("linearizability", why));
                    }
                    let entries: Vec<KeyValue> = got.value.into_iter().flatten().collect();
                    let sum: u64 = entries.iter().map(|entry| amount(&entry.value)).sum();
                    if sum != ACCOUNTS * EACH {
                        return Err(Violation::new("atomicity", format!("the sum is {sum}: {entries:?}")));
                    }
                    self.known = self.known.max(got.applied);
                    let all = entries.iter().map(|it| (it.key.clone(), amount(&it.value), it.version)).collect();
                    self.seen.push((got.applied, all));
                    self.transfer(world, &entries, nodes);
                }
                Some(_) => {}
            }
        }
        for asked in std::mem::take(&mut self.transfers) {
            match world.outcome(&asked.pending) {
                None => self.transfers.push(asked),
                Some(Ok(TxnOutcome::Done { version })) => {
                    if version <= asked.known {
                        let why = format!("done at index {version}, asked for when {} was known", asked.known);
                        return Err(Violation::new("linearizability", why));
                    }
                    self.known = self.known.max(version);
                    self.done.push((version, asked.about));
                }
                Some(Ok(TxnOutcome::Failed { at, .. })) => {
                    self.known = self.known.max(at);
                    self.failed += 1;
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    fn transfer(&mut self, world: &mut World, entries: &[KeyValue], nodes: usize) {
        let (from, to) = (world.rng().usize(0..entries.len()), world.rng().usize(0..entries.len()));
        let much = world.rng().u64(0..=amount(&entries[from].value));
        if from == to {
            return;
        }
        let after = [
            (entries[from].key.clone(), amount(&entries[from].value) - much),
            (entries[to].key.clone(), amount(&entries[to].value) + much),
        ];
        let mut transaction = Transaction::default();
        for entry in [&entries[from], &entries[to]] {
            transaction = transaction.when(Condition::Version(entry.key.clone(), entry.version));
        }
        for (key, value) in &after {
            transaction = transaction.put(key.clone(), value.to_string());
        }
        let at = NodeIndex(world.rng().usize(0..nodes));
        let key = world.rng().bool().then(|| u128::from(world.rng().u64(..)));
        let pending = world.call_later(at, Commit { transaction: transaction.clone(), key }, TIMEOUT);
        self.transfers.push(Asked { pending, known: self.known, about: after.to_vec() });
        if key.is_some() {
            // Send the transaction again through another node; it must still be applied only once.
            let other = NodeIndex(world.rng().usize(0..nodes));
            let _ = world.call_later(other, Commit { transaction, key }, TIMEOUT);
        }
    }
}

/// A user that watches the map through any node.
struct Watcher {
    pending: Option<CallTicket<Watch>>,
    through: u64,
    changes: Vec<KeyChange>,
    gone: u64,
    late: bool,
}

impl Watcher {
    fn go_on(&mut self, world: &mut World, nodes: usize) {
        if let Some(pending) = &self.pending {
            match world.outcome(pending) {
                None => return,
                Some(Ok(got)) => match got.value {
                    MapChanges::Changes { changes, through } => {
                        self.changes.extend(changes);
                        self.through = through;
                    }
                    MapChanges::Gone { oldest } => {
                        self.gone += 1;
                        self.through = oldest;
                        self.changes.clear();
                    }
                },
                Some(_) => {}
            }
        }
        let at = NodeIndex(world.rng().usize(0..nodes));
        let (prefix, after) = (Bytes::from("account/"), self.through + u64::from(self.late));
        self.pending = Some(world.call_later(at, Watch { prefix, after, limit: 3 }, TIMEOUT));
    }
}

fn run(setup: &Setup, bug: Option<Bug>) -> RunResult {
    let mut world = World::new(setup.seed);
    for name in &["alpha", "beta", "gamma", "delta", "epsilon"][..setup.nodes] {
        world.add_node(name, stack(bug));
    }
    let late = bug == Some(Bug::WatchResumesLate);
    let mut watch = Watcher { pending: None, through: 0, changes: Vec::new(), gone: 0, late };
    let mut bank = Bank::default();
    let result = drive(&mut world, setup, &mut bank, &mut watch);
    let mut outcome = RunResult::from((world, result));
    let counted = [
        ("reads", bank.seen.len() as u64),
        ("transfers done", bank.done.len() as u64),
        ("transfers refused", bank.failed),
        ("watched", watch.changes.len() as u64),
        ("watched histories gone", watch.gone),
    ];
    outcome.counts.extend(counted);
    outcome
}

fn drive(world: &mut World, setup: &Setup, bank: &mut Bank, watch: &mut Watcher) -> Result<(), Violation> {
    world.run_for(Duration::from_secs(4));
    let mut open = Transaction::default();
    for key in accounts() {
        open = open.when(Condition::Absent(key.clone())).put(key, EACH.to_string());
    }
    let opened = world.call(NodeIndex(0), Commit { transaction: open, key: None }, TIMEOUT);
    if !matches!(opened, Ok(TxnOutcome::Done { .. })) {
        return Err(Violation::new("termination", format!("{opened:?}")));
    }
    let faults = setup.draw(&mut world.rng().fork(), setup.nodes);
    world.set_faults(faults);
    let longest = setup.chaos(Duration::from_millis(400)).as_nanos() as u64;
    for _ in 0..2 * setup.calls {
        for _ in 0..world.rng().usize(1..4) {
            let at = NodeIndex(world.rng().usize(0..setup.nodes));
            bank.read(world, at);
        }
        let pause = Duration::from_nanos(world.rng().u64(0..=longest));
        world.run_for(pause);
        bank.collect(world, setup.nodes)?;
        watch.go_on(world, setup.nodes);
    }
    world.heal();
    for _ in 0..40 {
        for node in world.all() {
            world.restart(node, true);
        }
        world.run_for(Duration::from_millis(500));
        bank.collect(world, setup.nodes)?;
        watch.go_on(world, setup.nodes);
    }
    let (prefix, level) = (Bytes::from("account/"), Consistency::Linearizable);
    let listed = world.call(NodeIndex(0), List { prefix, after: None, limit: 100, level }, TIMEOUT);
    let Ok(listed) = listed else { return Err(Violation::new("termination", format!("{listed:?}"))) };
    world.run_for(Duration::from_secs(4));
    watch.go_on(world, setup.nodes);
    judge(bank, watch, &listed.value.entries)
}

/// Replays the watched changes and compares them with the replies.
fn judge(bank: &Bank, watch: &Watcher, last: &[KeyValue]) -> Result<(), Violation> {
    if !watch.changes.is_sorted_by_key(|change| change.index) {
        return Err(Violation::new("watch order", format!("{:?}", watch.changes)));
    }
    let mut at: BTreeMap<u64, BTreeMap<Bytes, (u64, u64)>> = BTreeMap::new();
    let mut state = BTreeMap::new();
    for change in &watch.changes {
        let value = change.value.as_ref().map(amount).ok_or_else(|| Violation::new("no creation", "a deletion"))?;
        state.insert(change.key.clone(), (value, change.index));
        at.insert(change.index, state.clone());
    }
    if watch.gone > 0 {
        return Ok(()); // the history was discarded, so only the checks above apply
    }
    let end: Vec<_> = state.iter().map(|(key, (value, version))| (key.clone(), *value, *version)).collect();
    let listed: Vec<_> = last.iter().map(|it| (it.key.clone(), amount(&it.value), it.version)).collect();
    if end != listed {
        return Err(Violation::new("watch without gap", format!("watched {end:?}, listed {listed:?}")));
    }
    for (index, seen) in &bank.seen {
        let then = at.range(..=index).next_back().map(|(_, state)| state);
        let then: Vec<_> =
            then.into_iter().flatten().map(|(key, (value, version))| (key.clone(), *value, *version)).collect();
        if then != *seen {
            return Err(Violation::new("linearizability", format!("at {index}: {then:?}, read {seen:?}")));
        }
    }
    for (version, after) in &bank.done {
        let there = |(key, value): &(Bytes, u64)| {
            at.get(version).is_some_and(|state| state.get(key) == Some(&(*value, *version)))
        };
        if !after.iter().all(there) {
            return Err(Violation::new(
                "durability",
                format!("the transfer done at {version} is not there: {after:?}"),
            ));
        }
    }
    Ok(())
}

#[test]
fn transfers_are_atomic_reads_are_linearizable_and_watches_have_no_gap() {
    let test = "sim_map::transfers_are_atomic_reads_are_linearizable_and_watches_have_no_gap";
    let goals = [
        "crashes",
        "partitions",
        "log_leader",
        "log_snapshot_installed",
        "reads",
        "transfers done",
        "transfers refused",
        "watched",
        "watched histories gone",
    ];
    let setup = Setup { nodes: 3, ..Setup::default() };
    let smallest = Smallest { nodes: 1, calls: 1 };
    match worlds(test, 120, &goals).start_with(setup, smallest).explore(|setup| run(setup, None)) {
        Ok(counts) => println!("{counts:?}"),
        Err(failure) => panic!("{failure}"),
    }
}

/// Runs the `map` scenario, which searches for a linearization of the replies.
#[test]
fn what_users_are_told_is_linearizable() {
    let scenario = nodewright_lab::scenario::find("map").expect("shipped");
    let goals: Vec<&str> = scenario.goals().iter().map(|goal| goal.what).collect();
    let batch = worlds("sim_map::what_users_are_told_is_linearizable", 75, &goals);
    let run = batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None));
    match run {
        Ok(counts) => println!("{counts:?}"),
        Err(failure) => panic!("{failure}"),
    }
}

#[track_caller]
fn check_caught(bug: Bug, properties: &[&str]) {
    let setup = Setup { nodes: 3, ..Setup::default() };
    let (seed, violation) =
        seeds("sim_map", 0..300).expect_violation(|seed| run(&setup.seeded(seed), Some(bug))).expect("it is caught");
    assert!(properties.contains(&violation.property), "seed {seed}: {violation}");
    println!("{}: caught by seed {seed}", violation.property);
}

#[test]
fn a_read_without_a_quorum_is_caught() {
    check_caught(Bug::InTheLog(Mutant::LeaseRead), &["linearizability"]);
}

#[test]
fn a_watch_that_resumes_one_late_is_caught() {
    // reads are compared with what was watched: a gap shows there, if it closes before the end
    check_caught(Bug::WatchResumesLate, &["watch without gap", "linearizability"]);
}

/// Does a transaction at this node, which must succeed.
fn done(world: &mut World, at: NodeIndex, transaction: Transaction) {
    let answer = world.call(at, Commit { transaction, key: None }, TIMEOUT);
    assert!(matches!(answer, Ok(TxnOutcome::Done { .. })), "{answer:?}");
}

fn value(world: &mut World, at: NodeIndex) -> Option<Bytes> {
    let get = Get { keys: vec!["key".into()], level: Consistency::Linearizable };
    let got = world.call(at, get, TIMEOUT).expect("a majority");
    got.value.into_iter().flatten().next().map(|entry| entry.value)
}

/// A node that is cut off proposes a write and gives it up. Others write a newer value.
/// After 120 s the links work again. Returns what the key then holds.
fn after_a_late_write(seed: u64, late: Transaction, bug: Option<Bug>) -> Option<Bytes> {
    let mut world = World::new(seed);
    let nodes = ["alpha", "beta", "gamma"].map(|name| world.add_node(name, stack(bug)));
    world.run_for(Duration::from_secs(4));
    let leads = |world: &mut World, node: &NodeIndex| {
        let status = world.call(*node, log::ReadStatus, TIMEOUT);
        status.is_ok_and(|status| status.leads)
    };
    let leader = nodes.into_iter().find(|node| leads(&mut world, node)).expect("one leads");
    let cut_off = nodes.into_iter().find(|node| *node != leader).expect("three nodes");
    done(&mut world, cut_off, Transaction::default().put("key", "first"));

    // In half of the worlds, the node still receives messages.
    for other in nodes.into_iter().filter(|node| *node != cut_off) {
        world.block(cut_off, other);
        if seed.is_multiple_of(2) {
            world.block(other, cut_off);
        }
    }
    let pending = world.call_later(cut_off, Commit { transaction: late, key: None }, TIMEOUT);
    world.run_for(TIMEOUT + Duration::from_secs(1));
    let answer = world.outcome(&pending);
    assert!(matches!(answer, Some(Err(CallError::TimedOut(_)))), "seed {seed}: {answer:?}");
    done(&mut world, leader, Transaction::default().put("key", "newer"));
    world.run_for(Duration::from_secs(120));
    world.heal();
    world.run_for(Duration::from_secs(10));
    let held = value(&mut world, leader);

    // The node can write again, and nothing of the old write is left.
    done(&mut world, cut_off, Transaction::default().put("key", "newest"));
    assert_eq!(value(&mut world, leader).as_deref(), Some(&b"newest"[..]), "seed {seed}");
    let open = world.inspect_row(cut_off, log::NAME, "proposals open");
    assert_eq!(open.as_deref(), Some("0"), "seed {seed}");
    held
}

#[test]
fn a_write_that_was_given_up_never_replaces_a_newer_one_when_the_link_works_again() {
    let (put, delete) = (Transaction::default().put("key", "late"), Transaction::default().delete("key"));
    for seed in 0..4 {
        for late in [&put, &delete] {
            let held = after_a_late_write(seed, late.clone(), None);
            assert_eq!(held.as_deref(), Some(&b"newer"[..]), "seed {seed}, {late:?}");
        }
    }
    let planted = Some(Bug::InTheLog(Mutant::DeadlineIgnored));
    assert_eq!(after_a_late_write(0, put, planted).as_deref(), Some(&b"late"[..]), "the planted bug is seen");
}
