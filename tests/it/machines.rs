//! Users' state machines: in the simulator where the types stay, and on threads where a program is replaced.

use crate::node_log::Directories;
use nodewright::error::{CallError, Effect};
use nodewright::machine::{Applied, Consistency, MachineStopped, StateMachine};
use nodewright::map::Transaction;
use nodewright::sim::{NodeIndex, World};
use nodewright::{Node, Running, start_together};
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

const T: Duration = Duration::from_secs(60);
const SETTLE: Duration = Duration::from_secs(5);
const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

thread_local! {
    static HAS_BUGS: Cell<bool> = const { Cell::new(true) };
    static FIRST_TOTAL: Cell<u64> = const { Cell::new(0) };
    static OUTSIDE: Cell<u64> = const { Cell::new(0) };
}

#[derive(Serialize, Deserialize, Default)]
struct Sum {
    total: u64,
    seen: HashSet<u64>,
    counts: HashMap<u64, u64>,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Add(u64),
    Panics(u64),
    Differs(u64),
    Large(String),
    Changes(u64),
}

impl StateMachine for Sum {
    const NAME: &str = "sum";
    type Command = Step;
    type Output = u64;

    fn apply(&mut self, _: Applied, step: Step) -> u64 {
        let more = match step {
            Step::Panics(_) if HAS_BUGS.get() => panic!("my bug"),
            Step::Differs(more) if HAS_BUGS.get() => more + OUTSIDE.replace(OUTSIDE.get() + 1),
            Step::Changes(more) if !HAS_BUGS.get() => 2 * more,
            Step::Add(more) | Step::Changes(more) | Step::Panics(more) | Step::Differs(more) => more,
            Step::Large(_) => 0,
        };
        self.total += more;
        self.seen.insert(more);
        *self.counts.entry(more).or_default() += 1;
        self.total
    }
}

fn world(seed: u64) -> (World, [NodeIndex; 3]) {
    HAS_BUGS.set(true);
    FIRST_TOTAL.set(0);
    let mut world = World::new(seed);
    let first = || Sum { total: FIRST_TOTAL.get(), ..Sum::default() };
    let nodes = NAMES.map(|name| {
        let stack = Node::new(name, 0, 2).has_replicated_log(name).has_state_machine(first).small_snapshots().stack();
        world.add_node(name, stack.expect("a valid node"))
    });
    (world, nodes)
}

fn propose(world: &mut World, node: NodeIndex, step: Step) -> Result<u64, CallError> {
    world.block_on(world.handle(node).machine::<Sum>().propose_async(step, T))
}

fn total(world: &mut World, node: NodeIndex) -> Result<u64, CallError> {
    world.block_on(world.handle(node).machine::<Sum>().read_async(Consistency::Linearizable, |sum| sum.total, T))
}

fn stops(world: &World, node: NodeIndex) -> Vec<MachineStopped> {
    world.events::<MachineStopped>(node).map(|(.., stop)| stop.clone()).collect()
}

/// Writes so much to the map that the log takes a snapshot.
fn fill_log(world: &mut World, node: NodeIndex) {
    for _ in 0..70 {
        let write = Transaction::default().put("other", vec![1; 1 << 10]);
        world.block_on(world.handle(node).map().commit_async(write, T)).expect("the map works");
    }
    world.run_for(SETTLE);
    let newest = world.inspect_row(node, "replicated_log", "newest snapshot").and_then(|it| it.parse::<u64>().ok());
    assert!(newest > Some(50));
}

fn restart_one_by_one(world: &mut World) {
    for node in world.all() {
        world.crash(node);
        world.restart(node, true);
        world.run_for(SETTLE * 2);
    }
}

#[test]
fn hash_maps_in_a_state_are_no_difference_and_a_key_applies_once() {
    let (mut world, nodes) = world(1);
    for more in 1..=40 {
        let sum = world.handle(nodes[more as usize % 3]).machine::<Sum>();
        let first = world.block_on(sum.commit_async(Some(more.into()), Step::Add(more), T)).unwrap();
        world.run_for(Duration::from_millis(200));
        let other = world.handle(nodes[0]).machine::<Sum>();
        assert_eq!(world.block_on(other.commit_async(Some(more.into()), Step::Add(more), T)), Ok(first));
    }
    let reused = world.block_on(world.handle(nodes[0]).machine::<Sum>().propose_with_key_async(1, Step::Add(2), T));
    assert_eq!(reused.unwrap_err().effect(), Effect::Unknown);
    restart_one_by_one(&mut world);
    for node in nodes {
        assert_eq!((total(&mut world, node), stops(&world, node)), (Ok(820), vec![]));
    }
}

#[test]
fn a_panic_stops_only_the_machine_and_a_corrected_program_loses_nothing() {
    let (mut world, nodes) = world(2);
    assert_eq!(propose(&mut world, nodes[0], Step::Add(1)), Ok(1));
    world.run_for(SETTLE);
    let sums = nodes.map(|node| world.handle(node).machine::<Sum>());
    let error = world.block_on(sums[1].propose_with_key_async(7, Step::Panics(10), T)).unwrap_err();
    assert!(error.effect() == Effect::Unknown && error.to_string().contains("my bug"), "{error}");
    world.run_for(SETTLE);
    for node in nodes {
        let [stop] = &stops(&world, node)[..] else { panic!("one event") };
        assert!(stop.name == "sum" && error.to_string().contains(&format!("index {}", stop.index)), "{stop:?}");
        assert_eq!(propose(&mut world, node, Step::Add(1000)).unwrap_err().effect(), Effect::NotDone);
        assert!(total(&mut world, node).is_err(), "the state may be half changed");
    }
    for (key, effect) in [(7, Effect::Unknown), (8, Effect::NotDone)] {
        assert_eq!(
            world.block_on(sums[2].propose_with_key_async(key, Step::Panics(10), T)).unwrap_err().effect(),
            effect
        );
    }
    fill_log(&mut world, nodes[0]);
    HAS_BUGS.set(false);
    restart_one_by_one(&mut world);
    assert_eq!(propose(&mut world, nodes[2], Step::Add(100)), Ok(111));
}

#[test]
#[ignore = "slow"]
fn replicas_that_differ_are_reported_and_a_corrected_program_continues() {
    for seed in 0..4 {
        let (mut world, nodes) = world(seed);
        assert_eq!(propose(&mut world, nodes[0], Step::Add(1)), Ok(1));
        world.run_for(SETTLE);
        propose(&mut world, nodes[0], Step::Differs(10)).unwrap();
        world.run_for(SETTLE);
        for node in nodes {
            assert!(stops(&world, node)[0].why.contains("different states"), "seed {seed}");
            assert_eq!(propose(&mut world, node, Step::Add(1000)).unwrap_err().effect(), Effect::NotDone);
        }
        restart_one_by_one(&mut world);
        assert!(total(&mut world, nodes[0]).is_err(), "seed {seed}: the same program differs again");
        HAS_BUGS.set(false);
        restart_one_by_one(&mut world);
        assert_eq!(propose(&mut world, nodes[1], Step::Add(100)), Ok(111), "seed {seed}");
        assert_eq!(nodes.map(|node| total(&mut world, node)), [Ok(111), Ok(111), Ok(111)], "seed {seed}");
    }
}

#[test]
fn a_program_with_another_first_state_changes_no_result() {
    let (mut world, nodes) = world(6);
    FIRST_TOTAL.set(100);
    assert_eq!(propose(&mut world, nodes[0], Step::Add(1)), Ok(101));
    FIRST_TOTAL.set(0);
    restart_one_by_one(&mut world);
    assert_eq!(nodes.map(|node| total(&mut world, node)), [Ok(101), Ok(101), Ok(101)]);
}

#[test]
fn a_restarted_replica_with_another_result_serves_no_read_and_is_named() {
    let (mut world, nodes) = world(7);
    assert_eq!(propose(&mut world, nodes[0], Step::Changes(1)), Ok(1));
    world.run_for(SETTLE);
    HAS_BUGS.set(false);
    world.crash(nodes[2]);
    world.restart(nodes[2], true);
    assert!(total(&mut world, nodes[2]).is_err());
    world.run_for(SETTLE);
    let why = stops(&world, nodes[0]).pop().unwrap().why;
    assert!(why.contains("(gamma against") || why.contains("against gamma;"), "{why}");
}

#[test]
fn a_node_that_was_down_gets_the_state_from_a_snapshot() {
    let (mut world, nodes) = world(3);
    assert_eq!(propose(&mut world, nodes[2], Step::Add(1)), Ok(1));
    world.crash(nodes[2]);
    assert_eq!(propose(&mut world, nodes[0], Step::Add(10)), Ok(11));
    fill_log(&mut world, nodes[0]);
    fill_log(&mut world, nodes[0]);
    assert_eq!(propose(&mut world, nodes[0], Step::Add(100)), Ok(111));
    world.restart(nodes[2], true);
    assert_eq!(total(&mut world, nodes[2]), Ok(111));
}

#[test]
fn a_former_holder_of_a_lock_changes_nothing_but_learns_its_earlier_outcomes() {
    let (mut world, nodes) = world(5);
    let handle = world.handle(nodes[0]);
    let lock = world.block_on(handle.map().lock_async("sum", SETTLE, T)).unwrap();
    let sum = handle.machine::<Sum>().fenced(&lock.token());
    assert_eq!(world.block_on(sum.propose_with_key_async(1, Step::Add(1), T)), Ok(1));
    world.block_on(lock.release_async(T)).unwrap();
    assert_eq!(world.block_on(sum.propose_async(Step::Add(10), T)).unwrap_err().effect(), Effect::NotDone);
    assert_eq!(world.block_on(sum.propose_with_key_async(1, Step::Add(1), T)), Ok(1));
    assert_eq!(total(&mut world, nodes[1]), Ok(1));
}

#[test]
fn mistakes_are_refused_and_change_nothing() {
    let (mut world, nodes) = world(4);
    let large = propose(&mut world, nodes[0], Step::Large("x".repeat(2 << 20))).unwrap_err();
    assert!(large.effect() == Effect::NotDone && large.to_string().contains("limit"), "{large}");
    let handle = world.handle(nodes[0]);
    let missing = world.block_on(handle.machine::<Old>().propose_async(OldNote { text: "a".into() }, T)).unwrap_err();
    assert!(missing.to_string().contains("no state machine 'notes'"), "{missing}");
    let read = handle.machine::<Sum>().read_async(Consistency::Stale, |sum| sum.counts[&7], T);
    assert!(world.block_on(read).unwrap_err().to_string().contains("panicked"));
    assert_eq!(propose(&mut world, nodes[0], Step::Add(1)), Ok(1));

    let plan = Node::new("a", 0, 2).has_state_machine(Old::default).has_state_machine(New::default).plan();
    let report = plan.unwrap_err().to_string();
    assert!(report.contains("two state machines") && report.contains("has_replicated_log"), "{report}");
}

#[derive(Serialize, Deserialize, Default)]
struct Old {
    notes: Vec<OldNote>,
}

#[derive(Serialize, Deserialize)]
struct OldNote {
    text: String,
}

impl StateMachine for Old {
    const NAME: &str = "notes";
    type Command = OldNote;
    type Output = usize;

    fn apply(&mut self, _: Applied, note: OldNote) -> usize {
        self.notes.push(note);
        self.notes.len()
    }
}

#[derive(Serialize, Deserialize, Default)]
struct New {
    notes: Vec<NewNote>,
    #[serde(default)]
    stars: u32,
}

#[derive(Serialize, Deserialize)]
struct NewNote {
    text: String,
    #[serde(default)]
    stars: u32,
}

impl StateMachine for New {
    const NAME: &str = "notes";
    type Command = NewNote;
    type Output = usize;

    fn apply(&mut self, _: Applied, note: NewNote) -> usize {
        self.stars += note.stars;
        self.notes.push(note);
        self.notes.len()
    }
}

/// Runs `test` on three nodes with these versions of the program. Version 0 has no machine.
fn with_versions(dirs: &Directories, versions: [u8; 3], test: impl FnOnce(&[Running])) {
    let nodes = NAMES.iter().zip(versions).map(|(name, version)| {
        let mut node = Node::new(*name, 0, 2).has_replicated_log(dirs.path().join(name)).take();
        match version {
            0 => node,
            1 => node.has_state_machine(Old::default).take(),
            _ => node.has_state_machine(New::default).take(),
        }
    });
    let nodes = start_together(nodes).expect("valid nodes");
    test(&nodes);
    nodes.iter().for_each(Running::stop);
}

#[test]
fn a_machine_is_added_node_by_node_and_gains_fields() {
    let dirs = Directories::new();
    let note = |stars| NewNote { text: "new".into(), stars };
    with_versions(&dirs, [0, 0, 0], |nodes| {
        nodes[0].map().commit(Transaction::default().put("a", "b"), T).unwrap();
    });
    with_versions(&dirs, [1, 0, 0], |nodes| {
        assert_eq!(nodes[0].machine::<Old>().propose(OldNote { text: "old".into() }, T), Ok(1));
    });
    with_versions(&dirs, [2, 1, 0], |nodes| {
        let old = || nodes[1].machine::<Old>().read(Consistency::Linearizable, |it| it.notes.len(), T);
        assert_eq!(nodes[0].machine::<New>().propose(note(0), T), Ok(2));
        assert_eq!(old(), Ok(2), "an empty field changes nothing for the old program");
        assert_eq!(nodes[0].machine::<New>().propose(note(5), T), Ok(3));
        assert!(old().unwrap_err().to_string().contains("field `stars`"));
        assert!(nodes[1].map().get("a", T).unwrap().is_some());
    });
    with_versions(&dirs, [2, 2, 2], |nodes| {
        for node in nodes {
            let read = node.machine::<New>().read(Consistency::Linearizable, |it| (it.notes.len(), it.stars), T);
            assert_eq!(read, Ok((3, 5)));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_retry_that_begins_in_time_does_not_outlast_its_key() {
    for (seed, begin, cut) in [(1, 540, 150), (2, 1, 1100)] {
        let (mut world, [first, _, second]) = world(seed);
        let add =
            |world: &World, node| world.handle(node).machine::<Sum>().propose_with_key_async(7, Step::Add(100), 30 * T);
        assert_eq!(world.block_on(add(&world, first)), Ok(100));
        world.run_for(Duration::from_secs(begin));
        world.partition(&[second]);
        let retry = add(&world, second);
        world.spawn(async move { _ = retry.await });
        world.run_for(Duration::from_secs(cut));
        world.heal();
        world.run_for(T);
        assert_eq!(total(&mut world, first), Ok(100));
    }
}
