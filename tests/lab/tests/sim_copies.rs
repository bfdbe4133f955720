//! A hand-written schedule in which copies from before the growth of a cluster start first.

use nodewright::component::ComponentStack;
use nodewright::protocol::replicated_log::{Config, Consistency, Propose, ReadStatus, ReplicatedLog};
use nodewright::protocol::replicated_map::{CHANNEL, Get, MapState, ReplicatedMap, Transaction};
use nodewright::sim::{NodeIndex, SurvivingDisk, World};
use nodewright_lab::scenario::CreationTime;
use std::sync::Arc;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(20);

fn stack(born: Arc<CreationTime>, copy_wait: Duration) -> ComponentStack {
    let config =
        Config { files: Some(born), copy_wait, ..Config::default() }.machine(CHANNEL, || Box::new(MapState::default()));
    ComponentStack::default().with(move || ReplicatedLog::new(config.clone())).with(ReplicatedMap::default)
}

fn reads(world: &mut World, node: NodeIndex, patience: Duration) -> Option<bool> {
    let get = Get { keys: vec!["late".into()], level: Consistency::Linearizable };
    Some(world.call(node, get, patience).ok()?.value[0].is_some())
}

/// Returns what a copy says of a later write: before it meets the three later members, and afterwards.
fn reads_of_copies(seed: u64, copy_wait: Duration) -> [Option<bool>; 2] {
    let (mut world, born) = (World::new(seed), Arc::<CreationTime>::default());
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
    born.renew();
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
