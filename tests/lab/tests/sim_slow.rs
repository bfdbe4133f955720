//! Slow networks and disks, links that carry only one direction, and members that stay silent.

use nodewright::protocol::election::{LeaderElected, ReadElectionStatus};
use nodewright::protocol::replicated_log::{ReadStatus, TransferLeadership};
use nodewright::sim::{NodeIndex, World};
use nodewright::{Node, RankBy};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);

#[test]
fn the_log_works_on_slow_networks_and_disks() {
    crate::sim_delivery::holds("sim_slow::the_log_works_on_slow_networks_and_disks", "slow", 12);
}

#[test]
fn each_protocol_sends_its_data_once_on_thin_links() {
    crate::sim_delivery::holds("sim_slow::each_protocol_sends_its_data_once_on_thin_links", "thin", 42);
}

fn elected(world: &mut World, at: NodeIndex) -> Option<LeaderElected> {
    world.call(at, ReadElectionStatus, TIMEOUT).expect("an election").leader
}

#[test]
fn a_leader_that_does_not_hear_the_leader_of_the_log_gives_up() {
    for seed in 0..5 {
        let mut world = World::new(seed);
        let names = ["n1", "n2", "n3", "n4", "n5"];
        let stack = |name| Node::new(name, 0, 8).has_replicated_log("data").has_election(RankBy::Id).stack();
        let nodes = names.map(|name| world.add_node(name, stack(name).expect("a valid node")));
        world.run_for(TIMEOUT);
        let to = world.incarnation(nodes[0]).node;
        world.call(nodes[0], TransferLeadership { to }, TIMEOUT).expect("a transfer");
        world.run_for(TIMEOUT);
        assert_eq!(elected(&mut world, nodes[1]).map(|it| it.name), Some("n5".into()));

        world.block(nodes[0], nodes[4]);
        world.run_for(TIMEOUT);
        assert!(world.call(nodes[0], ReadStatus, TIMEOUT).expect("a log").leads, "seed {seed}");
        assert_eq!(elected(&mut world, nodes[1]).map(|it| it.name), Some("n4".into()), "seed {seed}");
        assert!(world.call(nodes[3], ReadElectionStatus, TIMEOUT).expect("an election").leads, "seed {seed}");
    }
}

#[test]
fn dead_members_are_forgotten_in_time_until_three_voters_are_left() {
    let mut world = World::new(1);
    let stack = |name| Node::new(name, 0, 8).has_replicated_log("data").forget_after(6 * TIMEOUT).stack();
    let nodes = ["n1", "n2", "n3", "n4", "n5"].map(|name| world.add_node(name, stack(name).expect("a valid node")));
    let voters_after = |world: &mut World, seconds| {
        world.run_for(Duration::from_secs(seconds));
        world.call(nodes[0], ReadStatus, TIMEOUT).expect("a log").voters.len()
    };
    assert_eq!(voters_after(&mut world, 10), 5);
    nodes[3..].iter().for_each(|node| world.crash(*node));
    assert_eq!([voters_after(&mut world, 55), voters_after(&mut world, 15)], [5, 3]);
    world.crash(nodes[2]);
    assert_eq!(voters_after(&mut world, 100), 3);

    world.restart(nodes[4], true);
    world.run_for(TIMEOUT);
    let why = world.call(nodes[4], ReadStatus, TIMEOUT).expect("a log").unusable;
    assert!(why.is_some_and(|why| why.contains("removed from the group")), "a former member learns of its removal");
}
