//! Tests links, failure detectors and membership under random faults: completeness, eventual accuracy,
//! and that only a majority excludes a peer.

use crate::sim_delivery::{holds, millis};
use nodewright::component::{ComponentStack, Context, Factory, Input, NetComponent, PeerChange};
use nodewright::error::Fault;
use nodewright::event::AnyEvent;
use nodewright::id::Incarnation;
use nodewright::protocol::failure_detector::Suspicion;
use nodewright::sim::check::{self, Violation};
use nodewright::sim::{NodeIndex, World, seeds};

#[test]
fn fixed_timeout() {
    holds("sim_detector::fixed_timeout", "detector.fixed", 40);
}

#[test]
fn growing_timeout() {
    holds("sim_detector::growing_timeout", "detector.growing", 40);
}

#[test]
fn phi_accrual() {
    holds("sim_detector::phi_accrual", "detector.phi", 40);
}

#[test]
fn links_between_incarnations() {
    holds("sim_detector::links_between_lives", "link", 60);
}

/// A broken detector that suspects either every peer or no peer.
struct Stubborn {
    suspects: bool,
}

impl NetComponent for Stubborn {
    const NAME: &'static str = "stubborn";
    type Message = ();
    type Signal = ();

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let Input::Peer(PeerChange::Known { incarnation, name, .. }) = input {
            cx.publish(Suspicion { incarnation: *incarnation, name: name.clone(), suspected: self.suspects });
        }
        Ok(())
    }
}

fn opinion(event: &AnyEvent) -> Option<(Incarnation, bool)> {
    event.get::<Suspicion>().map(|it| (it.incarnation, it.suspected))
}

/// Runs three nodes with the broken detector, and crashes one node.
fn stubborn(seed: u64, suspects: bool) -> (World, Result<(), Violation>) {
    let mut world = World::new(seed);
    for name in ["alpha", "beta", "gamma"] {
        world.add_node(name, ComponentStack { factories: vec![Factory::new(move || Stubborn { suspects })] });
    }
    world.run_for(millis(100));
    world.crash(NodeIndex(2));
    world.run_for(millis(5000));
    let (trace, now) = (world.trace(), world.now());
    let result = check::completeness(trace, &opinion).and_then(|()| check::eventual_accuracy(trace, &opinion, now));
    (world, result)
}

#[test]
fn a_detector_that_never_changes_its_mind_is_caught() {
    for (suspects, property) in [(false, "completeness"), (true, "eventual accuracy")] {
        match seeds("sim_detector", 0..5).expect_violation(|seed| stubborn(seed, suspects)) {
            Ok((_, violation)) => assert_eq!(violation.property, property, "{violation}"),
            Err(missed) => panic!("{missed}"),
        }
    }
}
