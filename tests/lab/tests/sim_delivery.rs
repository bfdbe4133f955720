//! Tests each delivery guarantee under random faults, on whole stacks and in isolation.
//! The scenarios come from the lab library, and `mutants.rs` lists the mutants that they must detect.

use crate::worlds::worlds;
use nodewright::component::ComponentStack;
use nodewright::protocol::delivery::{Delivery, Gap, Mutant};
use nodewright::sim::{FaultPlan, World};
use nodewright_lab::scenario::{self, stacks};
use std::time::Duration;

pub use nodewright_lab::scenario::stacks::{EXCLUDE_AFTER, joined, millis};

/// Returns the components of a node for the hand-written schedules.
pub fn stack(rung: Delivery, mutant: Option<Mutant>) -> ComponentStack {
    stacks::stack(rung, mutant, EXCLUDE_AFTER)
}

/// Runs a scenario in `seeds_each` [`worlds`].
pub fn holds(test: &str, what: &str, seeds_each: u64) {
    let scenario = scenario::find(what).expect("a shipped scenario");
    let goals: Vec<_> = scenario.goals().iter().map(|goal| goal.what).collect();
    if let Err(failure) = worlds(test, seeds_each, &goals).explore(|setup| scenario.run(setup, None)) {
        panic!("{what}: {failure}");
    }
}

fn rung(test: &str, what: &str) {
    holds(&format!("sim_delivery::{test}"), what, 40);
    holds(&format!("sim_delivery::{test}"), &format!("core.{what}"), 200);
}

#[test]
fn best_effort() {
    rung("best_effort", "best-effort");
}

#[test]
fn best_effort_fifo() {
    rung("best_effort_fifo", "best-effort.fifo");
}

#[test]
fn reliable() {
    rung("reliable", "reliable");
}

#[test]
fn reliable_fifo() {
    rung("reliable_fifo", "reliable.fifo");
}

#[test]
fn reliable_causal() {
    rung("reliable_causal", "reliable.causal");
}

#[test]
fn uniform() {
    rung("uniform", "uniform");
}

#[test]
fn uniform_fifo() {
    rung("uniform_fifo", "uniform.fifo");
}

#[test]
fn uniform_causal() {
    rung("uniform_causal", "uniform.causal");
}

#[test]
fn uniform_all_ack_under_synchrony() {
    rung("uniform_all_ack_under_synchrony", "uniform.all-ack");
}

/// The restarted sender stores 2 MiB, and so stops waiting for the voter that it has never met. If a frame is lost
/// when they meet, its state overtakes the batches that its link has kept.
#[test]
fn a_short_pause_costs_a_voter_no_message_of_a_restarted_peer() {
    let play = |seed: u64, mutant: Option<Mutant>| {
        let mut world = World::new(seed);
        let [paused, sender] = ["alpha", "beta"].map(|name| world.add_node(name, stack(Delivery::Reliable, mutant)));
        world.run_for(millis(2000));
        world.pause(paused);
        world.crash(sender);
        world.restart(sender, true);
        for number in 0..50 {
            assert!(world.broadcast(sender, Delivery::Reliable.kind(), vec![number; 60_000]));
            world.run_for(millis(20));
        }
        let mut lossy = FaultPlan::none();
        lossy.loss = 0.4;
        world.set_faults(lossy);
        world.resume(paused);
        world.run_for(millis(1000));
        world.set_faults(FaultPlan::none());
        world.run_for(millis(30_000));
        (world.delivered(paused).count(), world.events::<Gap>(paused).count())
    };
    (0..20).for_each(|seed| assert_eq!(play(seed, None), (50, 0), "seed {seed}"));
    assert!((0..20).any(|seed| play(seed, Some(Mutant::TrustsRestartedOrigin)).1 > 0));
}

#[test]
fn the_rungs_of_a_scenario_are_those_of_the_ladder() {
    for rung in Delivery::ALL {
        for what in [rung.name().to_string(), format!("core.{}", rung.name())] {
            assert!(scenario::find(&what).is_ok_and(|it| it.name() == what.replace('_', "-")), "{what}");
        }
    }
    assert_eq!(EXCLUDE_AFTER, Duration::from_secs(3));
    assert!(scenario::find("rumour").is_err_and(|why| why.contains("one of best-effort,")));
}
