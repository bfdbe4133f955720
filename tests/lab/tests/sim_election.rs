//! Election in the simulator: batches of whole runs, in both modes.

use crate::sim_delivery::holds;
use crate::sim_listed_delivery::stack;
use nodewright::Node;
use nodewright::protocol::election::{RankBy, ReadElectionStatus};
use nodewright::protocol::replicated_log::Consistency;
use nodewright::protocol::replicated_map::{Commit, Get, Transaction};
use nodewright::sim::{NodeIndex, World};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(30);

#[test]
fn textbook_mode() {
    holds("sim_election::textbook_mode", "election.textbook", 60);
}

#[test]
fn safe_mode() {
    holds("sim_election::safe_mode", "election.safe", 40);
}

fn elected(seed: u64) -> World {
    let mut world = World::new(seed);
    for name in ["a", "b", "c"] {
        world.add_node(name, stack(Node::new(name, 0, 8).has_replicated_log("data").has_election(RankBy::Id)));
    }
    world.run_for(PATIENCE);
    world
}

/// Commits, waits, and returns the epoch of the leader that each node knows then.
fn epochs_after(world: &mut World, transaction: Transaction) -> Vec<Option<u64>> {
    world.call(NodeIndex(0), Commit { transaction, key: None }, PATIENCE).expect("a majority");
    world.run_for(PATIENCE);
    let leader = |node| world.call(NodeIndex(node), ReadElectionStatus, PATIENCE).expect("an election").leader;
    (0..3).map(leader).map(|leader| leader.map(|it| it.epoch.number)).collect()
}

#[test]
fn deleting_the_leader_key_starts_an_election() {
    for mut world in (0..4).map(elected) {
        let before = epochs_after(&mut world, Transaction::default().put("other", "value"))[0];
        let after = epochs_after(&mut world, Transaction::default().delete("leader"));
        assert!(before.is_some() && after[0] > before && after == [after[0]; 3], "{before:?}, then {after:?}");
    }
}

#[test]
fn a_value_of_a_program_in_the_leader_key_is_kept() {
    let values: [&'static [u8]; 9] = [
        "Éva".as_bytes(),
        &[0xf1, 0xa8, 0xd2, 0x7b, 0xe4, 0xc3, 0x9a, 0x1f],
        b"1\n",
        &[3, 200, 1],
        b"the north team",
        b"n1",
        br#"{"name":"a"}"#,
        &[7, 0, 0, 0],
        b"",
    ];
    for (seed, value) in (0..).zip(values) {
        let mut world = elected(seed);
        assert_eq!(epochs_after(&mut world, Transaction::default().put("leader", value)), [None; 3]);
        let get = Get { keys: vec!["leader".into()], level: Consistency::Linearizable };
        assert_eq!(world.call(NodeIndex(1), get, PATIENCE).unwrap().value[0].as_ref().unwrap().value, value);
        assert!(world.inspect_row(NodeIndex(2), "election", "no elections").is_some());
        let after = epochs_after(&mut world, Transaction::default().delete("leader"));
        assert!(after[0].is_some() && after == [after[0]; 3], "{after:?}");
    }
}

#[test]
fn a_running_election_replaces_no_value_of_a_program() {
    for pause in (0..4000).step_by(100) {
        let mut world = elected(pause);
        world.crash(NodeIndex(2));
        world.run_for(Duration::from_millis(pause));
        let transaction = Transaction::default().put("leader", "the north team");
        if world.call(NodeIndex(0), Commit { transaction, key: None }, PATIENCE).is_ok() {
            world.run_for(PATIENCE);
            let get = Get { keys: vec!["leader".into()], level: Consistency::Linearizable };
            let found = world.call(NodeIndex(0), get, PATIENCE).unwrap().value.remove(0).unwrap();
            assert_eq!(found.value, "the north team", "after {pause} ms");
        }
    }
}

fn textbook() -> nodewright::LeaderElection {
    nodewright::LeaderElection::from(RankBy::Id).elect_in_minority(true)
}

#[test]
fn a_leader_that_has_lost_its_directory_repeats_no_epoch() {
    for seed in 0..4 {
        let mut world = World::new(seed);
        let node = world.add_node("a", stack(Node::new("a", 0, 8).has_election(textbook())));
        let epochs = [true, true, true, false, true, false].map(|keeps_disk| {
            world.run_for(PATIENCE);
            let leader = world.call(node, ReadElectionStatus, PATIENCE).expect("an election").leader;
            world.crash(node);
            world.restart(node, keeps_disk);
            leader.expect("it is alone").epoch
        });
        assert!(epochs.is_sorted_by(|earlier, later| earlier < later), "seed {seed}: {epochs:?}");
    }
}

/// The node loses its directory, stores the low epoch of a peer that was cut off, and restarts once more.
#[test]
fn a_node_that_has_followed_an_outdated_leader_repeats_no_epoch() {
    for seed in 0..4 {
        let mut world = World::new(seed);
        let [peer, node] = ["a", "b"].map(|it| world.add_node(it, stack(Node::new(it, 0, 8).has_election(textbook()))));
        let epoch = |world: &mut World| {
            world.run_for(PATIENCE);
            world.call(node, ReadElectionStatus, PATIENCE).expect("an election").leader.expect("it is calm").epoch
        };
        let restart = |world: &mut World, keeps_disk| {
            world.crash(node);
            world.restart(node, keeps_disk);
            epoch(world)
        };
        epoch(&mut world);
        world.partition(&[peer]);
        let [.., highest] = [true; 3].map(|keeps_disk| restart(&mut world, keeps_disk));
        world.crash(node);
        world.heal();
        [false, true].into_iter().for_each(|keeps_disk| _ = restart(&mut world, keeps_disk));
        world.crash(peer);
        assert!(epoch(&mut world) > highest, "seed {seed}");
    }
}
