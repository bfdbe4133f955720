//! The same component in the simulated world.

use super::courier::{Courier, Keep, Receipt, Ship, WINDOW};
use bytes::Bytes;
use nodewright::component::{ComponentStack, Factory};
use nodewright::sim::{CallTicket, NodeIndex, World};
use std::time::Duration;

const BYTES: u64 = 2 * WINDOW + 12_345;

/// Two nodes, of which the first ships a file to the second.
fn shipping(seed: u64) -> (World, [NodeIndex; 2], CallTicket<Ship>) {
    let mut world = World::new(seed);
    let stack = || ComponentStack { factories: vec![Factory::new(Courier::default)] };
    let nodes = ["alpha", "beta"].map(|name| world.add_node(name, stack()));
    world.run_for(Duration::from_secs(1));
    let content: Vec<u8> = (0..BYTES).map(super::byte_at).collect();
    world.call_later(nodes[0], Keep { file: "film".into(), content: Bytes::from(content) }, Duration::from_secs(1));
    world.run_for(Duration::from_millis(100));
    let ship = Ship { file: "film".into(), to: world.incarnation(nodes[1]) };
    let pending = world.call_later(nodes[0], ship, Duration::from_secs(30));
    (world, nodes, pending)
}

#[test]
fn a_file_crosses_the_world_whole() {
    let (mut world, _, pending) = shipping(1);
    world.run_for(Duration::from_secs(20));
    let receipt = world.outcome(&pending).expect("answered");
    assert_eq!(receipt, Ok(Receipt { name: "film".into(), bytes: BYTES, crc: super::expected(BYTES) }));
}

#[test]
fn a_receiver_that_crashes_leaves_the_outcome_unknown() {
    let (mut world, nodes, pending) = shipping(2);
    world.run_for(Duration::from_millis(1));
    world.crash(nodes[1]);
    world.restart(nodes[1], true);
    world.run_for(Duration::from_secs(20));
    let answer = world.outcome(&pending).expect("answered");
    let failure = answer.expect_err("the receiver was gone").to_string();
    assert!(failure.contains("outcome unknown"), "{failure}");
}

#[test]
#[ignore = "slow"]
fn a_cut_session_leaves_no_sender_waiting() {
    for seed in 0..24 {
        let (mut world, nodes, pending) = shipping(seed);
        world.run_for(Duration::from_micros(500));
        world.disconnect(nodes[0], nodes[1]);
        world.run_for(Duration::from_secs(5));
        assert!(world.outcome(&pending).is_some(), "seed {seed}");
    }
}
