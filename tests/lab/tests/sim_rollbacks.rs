//! Disks that go back, and voters that forget a removal: a batch of random runs, and hand-written schedules.

use crate::worlds::worlds;
use nodewright::component::ComponentStack;
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{
    Config, Mutant, NAME, ReadOutcome, ReadStatus, RemoveMember, ReplicaDisabled, ReplicaStatus, ReplicatedLog,
};
use nodewright::sim::{NodeIndex, Setup, World};
use nodewright_lab::scenario;
use std::sync::atomic::Ordering;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(20);

#[test]
fn a_disk_that_goes_back_erases_no_write() {
    let scenario = scenario::find("log.rollbacks").expect("shipped");
    let goals: Vec<&str> = scenario.goals().iter().map(|goal| goal.what).collect();
    let batch = worlds("sim_rollbacks::a_disk_that_goes_back_erases_no_write", 25, &goals);
    let counts = batch.start_with(Setup::default(), scenario.smallest()).explore(|setup| scenario.run(setup, None));
    counts.unwrap_or_else(|failure| panic!("{failure}"));
}

fn cluster(seed: u64, configs: impl IntoIterator<Item = Config>) -> (World, Vec<NodeIndex>) {
    let mut world = World::new(seed);
    for (name, config) in ["alpha", "beta", "gamma", "delta"].into_iter().zip(configs) {
        world.add_node(name, ComponentStack::new(move || ReplicatedLog::new(config.clone())));
    }
    world.run_for(PATIENCE);
    let nodes = world.all().collect();
    (world, nodes)
}

fn status(world: &mut World, node: NodeIndex) -> ReplicaStatus {
    world.call(node, ReadStatus, PATIENCE).expect("a status")
}

fn serves(world: &mut World, node: NodeIndex) -> bool {
    world.call(node, ReadOutcome { key: 0 }, PATIENCE).is_ok()
}

/// No voter in reach has seen a later state, so only the operator knows of the rollback.
#[test]
fn a_node_that_was_told_of_its_restore_waits_for_the_absent_witness() {
    let configs = [(); 3].map(|()| Config::default());
    let is_restored = configs[0].is_restored.clone();
    let (mut world, nodes) = cluster(1, configs);
    world.crash(nodes[2]);
    let snapshot = world.save_disk(nodes[0]);
    world.run_for(PATIENCE);
    world.broadcast(nodes[0], Kind::of(NAME), "acknowledged");
    world.run_for(PATIENCE);
    nodes[..2].iter().for_each(|node| world.crash(*node));

    is_restored.store(true, Ordering::Relaxed);
    world.restart_from(nodes[0], snapshot);
    world.restart(nodes[2], true);
    assert!(!serves(&mut world, nodes[2]));
    assert!(status(&mut world, nodes[0]).unusable.is_some_and(|why| why.contains("was restored")));
    world.restart(nodes[1], true);
    world.run_for(PATIENCE);
    assert!(nodes.iter().all(|node| serves(&mut world, *node)));
    assert!(world.delivered(nodes[2]).any(|(.., body)| &body[..] == b"acknowledged"));
}

/// Removes the third running voter of four, and crashes the two others as soon as it stops. Returns whether they recover.
fn recovers_after_a_crash_during_a_removal(seed: u64, mutant: Option<Mutant>) -> bool {
    let (mut world, mut nodes) = cluster(seed, [(); 4].map(|()| Config { mutant, ..Config::default() }));
    nodes.sort_by_cached_key(|node| !status(&mut world, *node).leads);
    let (staying, removed) = (&nodes[..2], nodes[2]);
    world.crash(nodes[3]);
    staying.iter().for_each(|node| world.set_sync_time(*node, Duration::from_millis(250)));
    let node = world.incarnation(removed).node;
    world.call_later(staying[0], RemoveMember { node }, PATIENCE);
    assert!(world.run_until(|world| world.events::<ReplicaDisabled>(removed).next().is_some(), PATIENCE));
    staying.iter().for_each(|node| world.crash(*node));
    staying.iter().for_each(|node| world.restart(*node, true));
    world.run_for(PATIENCE);
    serves(&mut world, staying[0])
}

#[test]
fn a_removed_voter_stops_only_when_the_others_cannot_forget_its_removal() {
    assert_eq!((0..10).find(|seed| !recovers_after_a_crash_during_a_removal(*seed, None)), None);
    assert!((0..10).any(|seed| !recovers_after_a_crash_during_a_removal(seed, Some(Mutant::RemovalAppliedEarly))));
}
