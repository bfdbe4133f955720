//! Disks that go back, and voters that forget a removal: a batch of random runs, and hand-written schedules.

use crate::worlds::worlds;
use nodewright::component::ComponentStack;
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{
    Config, Mutant, NAME, ReadOutcome, ReadStatus, RemoveMember, ReplicaDisabled, ReplicaStatus, ReplicatedLog,
};
use nodewright::sim::{NodeIndex, Setup, SurvivingDisk, World};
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

fn join(world: &mut World, name: &str) -> NodeIndex {
    let node = world.add_joiner(name, ComponentStack::new(|| ReplicatedLog::new(Config::default())));
    world.run_for(PATIENCE);
    node
}

fn replace_disk(world: &mut World, node: NodeIndex) {
    world.crash(node);
    world.restart_with(node, SurvivingDisk::Nothing);
    world.run_for(PATIENCE);
}

#[test]
fn the_snapshot_of_a_replaced_disk_takes_the_data_of_the_others() {
    let (mut world, nodes) = cluster(2, [(); 3].map(|()| Config::default()));
    let snapshot = world.save_disk(nodes[0]);
    replace_disk(&mut world, nodes[0]);
    world.crash(nodes[0]);
    world.restart_from(nodes[0], snapshot);
    world.run_for(PATIENCE);
    assert!(serves(&mut world, nodes[0]));
}

/// The third node has never met the replicas of the snapshots, so it has no mark of them.
#[test]
fn snapshots_of_replaced_disks_form_no_majority() {
    let (mut world, nodes) = cluster(3, [(); 3].map(|()| Config::default()));
    let snapshots = [0, 1].map(|at| (nodes[at], world.save_disk(nodes[at])));
    nodes.iter().for_each(|node| replace_disk(&mut world, *node));
    nodes[..2].iter().for_each(|node| world.crash(*node));
    snapshots.into_iter().for_each(|(node, snapshot)| world.restart_from(node, snapshot));
    assert!(!serves(&mut world, nodes[0]) && !serves(&mut world, nodes[1]));
    assert_eq!(status(&mut world, nodes[2]).unusable, None);
}

#[test]
fn snapshots_from_before_the_growth_stop_when_they_meet_a_later_member() {
    for is_restored in [false, true] {
        let configs = [(); 2].map(|()| Config::default());
        let options = configs.each_ref().map(|config| config.is_restored.clone());
        let (mut world, founders) = cluster(4, configs);
        let snapshots = [0, 1].map(|at| (founders[at], world.save_disk(founders[at])));
        let later = ["gamma", "delta", "epsilon"].map(|name| join(&mut world, name));
        world.all().for_each(|node| world.crash(node));

        options.iter().for_each(|option| option.store(is_restored, Ordering::Relaxed));
        snapshots.into_iter().for_each(|(node, snapshot)| world.restart_from(node, snapshot));
        assert!(serves(&mut world, founders[0]), "nothing shows the growth yet");
        // The first ones cannot elect a leader yet, and must not yield to the side that has one.
        for node in later {
            world.restart(node, true);
            world.run_for(PATIENCE);
        }
        assert!(founders.iter().all(|node| status(&mut world, *node).unusable.is_some()), "{is_restored}");
        assert!(serves(&mut world, later[0]));

        // They remember that, also without the later members.
        world.all().for_each(|node| world.crash(node));
        founders.iter().for_each(|node| world.restart(*node, true));
        assert!(!serves(&mut world, founders[0]));
    }
}

/// With many elections, the snapshot's own history has the newer log.
#[test]
fn a_snapshot_that_has_served_alone_keeps_its_writes_after_a_restart() {
    for elections in [1, 8] {
        let (mut world, nodes) = cluster(6, [Config::default()]);
        let snapshot = world.save_disk(nodes[0]);
        let later = ["beta", "gamma"].map(|name| join(&mut world, name));
        world.all().for_each(|node| world.crash(node));

        world.restart_from(nodes[0], snapshot);
        for _ in 0..elections {
            world.restart(nodes[0], true);
            world.broadcast(nodes[0], Kind::of(NAME), "apart");
            world.run_for(PATIENCE);
            world.crash(nodes[0]);
        }
        later.iter().for_each(|node| world.restart(*node, true));
        assert!(serves(&mut world, later[0]));
        world.restart(nodes[0], true);
        world.run_for(PATIENCE);
        let why = status(&mut world, nodes[0]).unusable;
        assert!(why.as_ref().is_some_and(|why| why.contains("may also hold writes")), "{elections}: {why:?}");
        assert!(serves(&mut world, later[0]));
    }
}

#[test]
fn a_restored_single_store_waits_for_the_nodes_that_have_joined_it() {
    let config = Config::default();
    let is_restored = config.is_restored.clone();
    let (mut world, nodes) = cluster(5, [config]);
    let snapshot = world.save_disk(nodes[0]);
    let later = ["beta", "gamma"].map(|name| join(&mut world, name));
    world.all().for_each(|node| world.crash(node));

    is_restored.store(true, Ordering::Relaxed);
    world.restart_from(nodes[0], snapshot);
    assert!(!serves(&mut world, nodes[0]));
    later.iter().for_each(|node| world.restart(*node, true));
    world.run_for(PATIENCE);
    assert!(serves(&mut world, nodes[0]));
    assert_eq!(status(&mut world, nodes[0]).voters.len(), 3);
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
