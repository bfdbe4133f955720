//! A hand-written schedule in which copies from before the growth of a cluster start first.

use nodewright::component::ComponentStack;
use nodewright::protocol::replicated_log::{
    Config, Consistency, Place, PlaceFinder, Propose, ReadStatus, ReplicatedLog,
};
use nodewright::protocol::replicated_map::{CHANNEL, Get, MapState, ReplicatedMap, Transaction};
use nodewright::sim::{NodeIndex, SurvivingDisk, World};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(20);

fn stack(born: Arc<AtomicU64>, copy_wait: Duration) -> ComponentStack {
    let find: PlaceFinder = Arc::new(move |_| Place::new(Some(born.load(Ordering::Relaxed)), None));
    let config =
        Config { place: Some(find), copy_wait, ..Config::default() }.machine(CHANNEL, || Box::new(MapState::default()));
    ComponentStack::default().with(move || ReplicatedLog::new(config.clone())).with(ReplicatedMap::default)
}

fn reads(world: &mut World, node: NodeIndex, patience: Duration) -> Option<bool> {
    let get = Get { keys: vec!["late".into()], level: Consistency::Linearizable };
    Some(world.call(node, get, patience).ok()?.value[0].is_some())
}

/// Returns what a copy says of a later write: before it meets the three later members, and afterwards.
fn reads_of_copies(seed: u64, copy_wait: Duration) -> [Option<bool>; 2] {
    let (mut world, born) = (World::new(seed), Arc::<AtomicU64>::default());
    let founders = ["alpha", "beta"].map(|name| world.add_node(name, stack(born.clone(), copy_wait)));
    world.run_for(PATIENCE);
    founders.iter().for_each(|node| world.snapshot_disk(*node));
    let later = ["gamma", "delta", "epsilon"].map(|name| world.add_joiner(name, stack(Arc::default(), copy_wait)));
    world.run_for(PATIENCE);
    assert_eq!(world.call(later[0], ReadStatus, PATIENCE).expect("a status").voters.len(), 5);
    let command = postcard::to_vec(&Transaction::default().put("late", "value")).expect("plain values").into();
    world.call(later[0], Propose { channel: CHANNEL, command, key: None }, PATIENCE).expect("a majority");

    founders.iter().for_each(|node| world.crash(*node));
    world.partition(&founders);
    born.store(1, Ordering::Relaxed);
    founders.iter().for_each(|node| world.restart_with(*node, SurvivingDisk::Older));
    let early = reads(&mut world, founders[0], Duration::from_secs(5));
    world.heal();
    world.run_for(2 * PATIENCE);
    [early, reads(&mut world, founders[0], PATIENCE)]
}

#[test]
fn copies_that_meet_only_each_other_wait_for_later_members() {
    for seed in 0..5 {
        assert_eq!(reads_of_copies(seed, PATIENCE), [None, Some(true)], "{seed}");
        assert_eq!(reads_of_copies(seed, Duration::ZERO)[0], Some(false), "{seed}: without the wait");
    }
}

/// A long replay or a slow disk creates a file long after the replica has read its clock.
#[test]
fn a_replica_does_not_take_its_own_late_file_for_a_copy() {
    for seed in 0..5 {
        let mut world = World::new(seed);
        let node = world.add_node("alpha", stack(Arc::new(AtomicU64::new(u64::MAX)), Duration::ZERO));
        world.run_for(PATIENCE);
        assert_eq!(reads(&mut world, node, PATIENCE), Some(false), "{seed}");
    }
}
