//! Exclusions on whole stacks: they leave a majority, and they still happen.

use crate::sim_delivery::{EXCLUDE_AFTER, joined, millis};
use nodewright::protocol::delivery::Delivery;
use nodewright::protocol::membership::{Mutant, PeerEnded};
use nodewright::sim::{NodeIndex, World};
use nodewright_lab::scenario::stacks::{NAMES, meet_briefly, stack_with};

/// Starts voters of which the first `old` exclude like version 0.1.0: on votes alone, and without reading reports.
fn mesh(seed: u64, rung: Delivery, voters: usize, old: usize) -> World {
    let mut world = World::new(seed);
    for (at, name) in NAMES[..voters].iter().enumerate() {
        world.add_node(name, stack_with(rung, None, (at < old).then_some(Mutant::VotesEndAtOnce), EXCLUDE_AFTER));
    }
    world.run_for(millis(2000));
    world
}

fn has_seen_the_end(world: &World, at: NodeIndex, of: NodeIndex) -> bool {
    world.events::<PeerEnded>(at).any(|(_, _, ended)| ended.incarnation == world.incarnation(of))
}

#[test]
fn a_dead_minority_is_excluded_and_returns_in_every_mix_of_versions() {
    for (voters, dead) in [(3, 1), (4, 1), (5, 2)] {
        for (old, first_dead) in (0..=voters).flat_map(|old| [(old, 0), (old, voters - dead)]) {
            let mut world = mesh(old as u64, Delivery::Uniform, voters, old);
            let dead: Vec<NodeIndex> = (first_dead..first_dead + dead).map(NodeIndex).collect();
            dead.iter().for_each(|node| world.crash(*node));
            world.run_for(3 * EXCLUDE_AFTER);
            for node in world.all().filter(|node| !dead.contains(node)) {
                let excluded = dead.iter().all(|dead| has_seen_the_end(&world, node, *dead));
                assert!(excluded, "{voters} voters, {old} old: {:?}", world.inspect(node));
            }
            world.restart_all();
            world.run_for(EXCLUDE_AFTER);
            assert!(world.all().all(|node| joined(&mut world, node, Delivery::Uniform)), "{voters} voters, {old} old");
        }
    }
}

/// Returns whether a voter that has once left gets what is sent while it is cut off, and while another one restarts.
/// If the restarted voter `is_last_holder`, the others restart before the cut ends.
fn catches_up(seed: u64, rung: Delivery, voters: usize, mutant: Option<Mutant>, is_last_holder: bool) -> bool {
    let (restarting, returned, sender) = (NodeIndex(0), NodeIndex(1), NodeIndex(2));
    let mut world = World::new(seed);
    for name in &NAMES[..voters] {
        world.add_node(name, stack_with(rung, None, mutant, millis(60_000)));
    }
    world.run_for(millis(2000));
    world.stop(returned);
    world.restart(returned, true);
    world.run_for(millis(3000));
    world.partition(&[returned]);
    world.crash(restarting);
    world.restart(restarting, true);
    world.run_for(millis(500));
    world.broadcast(sender, rung.kind(), "during the cut");
    world.run_for(millis(2000));
    for node in (sender.0..voters).map(NodeIndex).filter(|_| is_last_holder) {
        world.crash(node);
        world.restart(node, true);
    }
    world.unblock(restarting, returned);
    world.unblock(returned, restarting);
    world.run_for(millis(1500));
    world.heal();
    world.run_for(millis(5000));
    world.delivered(returned).count() == 1
}

#[test]
fn a_new_voter_waits_for_one_that_has_left_and_returned() {
    for (rung, voters) in [(Delivery::ReliableCausal, 3), (Delivery::Reliable, 4)] {
        let caught_up = |mutant| (0..8).filter(|seed| catches_up(*seed, rung, voters, mutant, true)).count();
        assert_eq!(caught_up(None), 8, "{rung}");
        assert!(caught_up(Some(Mutant::OutdatedEndsTold)) < 4, "{rung}");
    }
}

/// Voters of version 0.2.0 tell such ends, and so does a voter that has missed the return.
#[test]
fn an_outdated_end_costs_no_message_of_a_sender_that_knows_better() {
    for (rung, voters) in [(Delivery::ReliableCausal, 3), (Delivery::Reliable, 4), (Delivery::UniformCausal, 5)] {
        assert!((0..8).all(|seed| catches_up(seed, rung, voters, Some(Mutant::OutdatedEndsTold), false)), "{rung}");
    }
}

/// Alpha and gamma deliver a message that beta lacks. Alpha restarts, and cannot join without gamma.
/// If alpha and beta excluded gamma now, gamma would restart too, and the message would be gone.
#[test]
fn a_voter_that_cannot_join_does_not_help_to_exclude_the_last_copy() {
    let [alpha, beta, gamma] = [0, 1, 2].map(NodeIndex);
    let keeps_the_message = |old| {
        let mut world = mesh(1, Delivery::Uniform, 3, old);
        world.partition(&[beta]);
        world.broadcast(gamma, Delivery::Uniform.kind(), "precious");
        world.run_for(millis(100));
        assert_eq!(world.delivered(gamma).count(), 1);
        world.crash(alpha);
        world.heal();
        world.partition(&[gamma]);
        world.restart(alpha, false);
        meet_briefly(&mut world, alpha, gamma);
        world.run_for(5 * EXCLUDE_AFTER);
        world.heal();
        world.run_for(5 * EXCLUDE_AFTER);
        world.delivered(beta).count() == 1
    };
    assert!(keeps_the_message(0));
    assert!(!keeps_the_message(3), "votes alone lose it");
}
