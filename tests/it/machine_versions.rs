//! State machines that change the type of their state, node by node.

use nodewright::machine::{self, Applied, Consistency, MachineStopped, StateMachine, Versions};
use nodewright::map::Transaction;
use nodewright::sim::{NodeIndex, Setup, World};
use nodewright::{CallError, Node};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::io;
use std::time::Duration;

const T: Duration = Duration::from_secs(60);
const SETTLE: Duration = Duration::from_secs(4);
const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

/// Counts in parts of a euro. All versions have the same field, so only the version tells them apart.
#[derive(Serialize, Deserialize, Default)]
struct Till<const PARTS: u64> {
    amount: u64,
}

impl<const PARTS: u64> StateMachine for Till<PARTS> {
    const NAME: &str = "till";
    type Command = u64;
    type Output = u64;

    fn apply(&mut self, _: Applied, euros: u64) -> u64 {
        self.amount += euros * PARTS;
        self.amount / PARTS
    }
}

/// The first version, with a snapshot that is shorter than the mark of a version.
#[derive(Serialize, Deserialize, Default)]
struct Packed(u8);

impl StateMachine for Packed {
    const NAME: &str = "till";
    type Command = u64;
    type Output = u64;

    fn apply(&mut self, _: Applied, euros: u64) -> u64 {
        self.0 += euros as u8;
        self.0.into()
    }

    fn snapshot(&self, out: &mut dyn io::Write) -> io::Result<()> {
        out.write_all(&[self.0])
    }

    fn restore(snapshot: &mut dyn io::Read) -> io::Result<Self> {
        let mut byte = [0];
        snapshot.read_exact(&mut byte).map(|()| Packed(byte[0]))
    }
}

fn to_cents(old: Till<1>) -> Till<100> {
    Till { amount: 100 * old.amount }
}

fn euros(node: &mut Node) {
    node.has_state_machine(Till::<1>::default);
}

fn cents(node: &mut Node) {
    node.has_versioned_machine(Till::default, Versions::new(1).migrate(0, to_cents));
}

fn stack(index: usize, program: fn(&mut Node)) -> nodewright::component::ComponentStack {
    let mut node = Node::new(NAMES[index], 0, 3);
    program(node.has_replicated_log("data").small_snapshots());
    node.stack().expect("a valid node")
}

fn cluster(seed: u64, program: fn(&mut Node)) -> World {
    let mut world = World::new(seed);
    (0..3).for_each(|index| _ = world.add_node(NAMES[index], stack(index, program)));
    world.run_for(SETTLE);
    world
}

fn deploy(world: &mut World, nodes: &[usize], program: fn(&mut Node)) {
    for &node in nodes {
        world.stop(NodeIndex(node));
        world.replace_stack(NodeIndex(node), stack(node, program));
        world.restart(NodeIndex(node), true);
        world.run_for(SETTLE);
    }
}

/// Adds a euro, and lets the log store the compared state in a snapshot.
fn add<M: StateMachine<Command = u64, Output = u64>>(world: &mut World, node: usize) -> Result<u64, CallError> {
    let node = world.handle(NodeIndex(node));
    let total = world.block_on(node.machine::<M>().propose_async(1, T));
    world.run_for(SETTLE);
    for _ in 0..40 {
        let write = Transaction::default().put("other", vec![1; 1 << 10]);
        world.block_on(node.map().commit_async(write, T)).expect("the map works");
    }
    total
}

fn amount(world: &mut World, node: usize) -> Result<u64, CallError> {
    let till = world.handle(NodeIndex(node)).machine::<Till<100>>();
    world.block_on(till.read_async(Consistency::Linearizable, |till| till.amount, T))
}

#[test]
#[ignore = "slow"]
fn old_and_new_programs_serve_together_and_the_migration_runs_once() {
    for seed in 0..3 {
        let mut world = cluster(seed, euros);
        assert_eq!(add::<Till<1>>(&mut world, 0).unwrap(), 1);
        deploy(&mut world, &[0], cents);
        assert_eq!([add::<Till<100>>(&mut world, 0).unwrap(), add::<Till<1>>(&mut world, 2).unwrap()], [2, 3]);
        deploy(&mut world, &[1, 2], cents);
        assert_eq!(add::<Till<100>>(&mut world, 2).unwrap(), 4);
        deploy(&mut world, &[0, 1, 2], cents);
        assert_eq!([0, 1, 2].map(|node| amount(&mut world, node).unwrap()), [400; 3], "seed {seed}");
        assert_eq!(world.all().flat_map(|node| world.events::<MachineStopped>(node)).count(), 0, "seed {seed}");

        // The old type could decode these cents, and would take them for euros.
        deploy(&mut world, &[0], euros);
        let refusal = add::<Till<1>>(&mut world, 0).unwrap_err().to_string();
        assert!(refusal.contains("it has version 1, and this program only 0"), "{refusal}");
    }
}

#[test]
fn a_state_that_cannot_be_migrated_is_kept() {
    #[derive(Serialize, Deserialize)]
    struct Wrong {}
    type Program = fn(&mut Node);
    fn with(node: &mut Node, versions: Versions<Till<100>>) {
        node.has_versioned_machine(Till::default, versions);
    }

    let mut world = cluster(1, euros);
    add::<Till<1>>(&mut world, 0).unwrap();
    let programs: [(Program, &str); 3] = [
        (|node| with(node, Versions::new(1)), "lacks `Versions::migrate(0"),
        (|node| with(node, Versions::new(1).migrate(0, |_: Wrong| Till::default())), "from version 0 fails"),
        (|node| with(node, Versions::new(1).migrate(0, |_: Till<1>| panic!("my bug"))), "my bug"),
    ];
    for (program, cause) in programs {
        deploy(&mut world, &[0, 1, 2], program);
        let refusal = amount(&mut world, 0).unwrap_err().to_string();
        assert!(refusal.contains(cause), "{refusal}");
    }
    deploy(&mut world, &[0, 1, 2], cents);
    assert_eq!(amount(&mut world, 0).unwrap(), 100);

    let mut node = Node::new("alpha", 0, 1);
    with(node.has_replicated_log("data"), Versions::new(0).migrate(0, to_cents));
    assert!(node.plan().unwrap_err().to_string().contains("above the version of each migration"));
}

#[test]
fn migrations_that_differ_stop_an_idle_machine() {
    let mut world = cluster(1, euros);
    add::<Till<1>>(&mut world, 0).unwrap();
    deploy(&mut world, &[0], cents);
    deploy(&mut world, &[1], |node| {
        node.has_versioned_machine(Till::<100>::default, Versions::new(1).migrate(0, |_: Till<1>| Till::default()));
    });
    let refusal = amount(&mut world, 1).unwrap_err().to_string();
    assert!(refusal.contains("different states"), "{refusal}");
}

#[test]
fn a_snapshot_in_a_format_of_its_own_is_migrated() {
    let mut world = cluster(1, |node| _ = node.has_state_machine(Packed::default));
    add::<Packed>(&mut world, 0).unwrap();
    deploy(&mut world, &[0, 1, 2], |node| {
        let migrate = |bytes: &mut dyn io::Read| Ok(Till::<100> { amount: 100 * u64::from(Packed::restore(bytes)?.0) });
        node.has_versioned_machine(Till::default, Versions::new(1).migrate_snapshot(0, migrate));
    });
    assert_eq!(amount(&mut world, 0).unwrap(), 100);
}

#[test]
fn the_check_finds_a_migration_whose_moment_matters() {
    let check = |migrate: fn(Till<1>) -> Till<100>| {
        let check = machine::check(Till::default, |rng| rng.u64(1..9)).migrated_from(Till::default, migrate);
        check.run_one(&Setup { calls: 2, ..Setup::default() }).result.map_err(|violation| violation.to_string())
    };
    assert_eq!(check(to_cents), Ok(()));
    let violation = check(|old| Till { amount: old.amount }).unwrap_err();
    assert!(violation.contains("before the migration"), "{violation}");
}

/// Keeps a hold only for commands of at least `LEAST`. Nodes with different values stand for an `apply` with a clock.
#[derive(Serialize, Deserialize, Default)]
struct Holds<H, const LEAST: u64> {
    holds: Vec<H>,
    /// With these, a renamed field of a hold does not change the set of all names.
    euros: u64,
    amount: u64,
}

#[derive(Serialize, Deserialize, Default)]
struct Hold {
    #[serde(alias = "amount")]
    euros: u64,
}

#[derive(Serialize, Deserialize, Default)]
struct RenamedHold {
    #[serde(alias = "euros")]
    amount: u64,
}

impl<H: Serialize + DeserializeOwned + Send + 'static, const LEAST: u64> StateMachine for Holds<H, LEAST> {
    const NAME: &str = "holds";
    type Command = u64;
    type Output = u64;

    fn apply(&mut self, _: Applied, euros: u64) -> u64 {
        self.holds.extend((euros >= LEAST).then(|| serde_json::from_value(json!({ "euros": euros })).expect("a hold")));
        euros
    }
}

#[test]
fn an_empty_and_a_filled_list_stop_the_machine() {
    let filled: fn(&mut Node) = |node| _ = node.has_state_machine(Holds::<Hold, 1>::default);
    let empty: fn(&mut Node) = |node| _ = node.has_state_machine(Holds::<Hold, 2>::default);
    for odd in 0..3 {
        let mut world = cluster(odd as u64, filled);
        deploy(&mut world, &[odd], empty);
        add::<Holds<Hold, 1>>(&mut world, (odd + 1) % 3).unwrap();
        let refusal = add::<Holds<Hold, 2>>(&mut world, odd).unwrap_err().to_string();
        assert!(refusal.contains("different states"), "{refusal}");
    }
}

#[test]
fn a_renamed_field_in_a_list_stops_nothing_during_its_deployment() {
    let mut world = cluster(1, |node| _ = node.has_state_machine(Holds::<Hold, 1>::default));
    deploy(&mut world, &[0], |node| _ = node.has_state_machine(Holds::<RenamedHold, 1>::default));
    (0..2).for_each(|_| assert_eq!(add::<Holds<Hold, 1>>(&mut world, 1).unwrap(), 1));
    assert_eq!(world.all().flat_map(|node| world.events::<MachineStopped>(node)).count(), 0);
}
