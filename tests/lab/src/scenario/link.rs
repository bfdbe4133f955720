//! Tests perfect links between incarnations, under network faults and crashes.
//!
//! Each node sends numbered blocks to its connected peers, on the three reliable lanes.
//! After the faults have stopped, all outstanding blocks must arrive.

use super::block_sender::{BlockSender, say};
use super::stacks::{NAMES, chosen, millis};
use super::{Goal, PlantedBug, Scenario};
use nodewright::component::{ComponentStack, Factory};
use nodewright::protocol::link::{Config, Mutant};
use nodewright::sim::recorded::passed;
use nodewright::sim::{FaultClass, FaultPlan, NodeIndex, RunResult, Setup, World, check};
use std::time::Duration;

/// The one scenario.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(LinkScenario)]
}

struct LinkScenario;

const GOALS: [Goal; 6] = [
    Goal { what: "retransmissions", by: &[FaultClass::Loss] },
    Goal { what: "frames duplicated", by: &[FaultClass::Duplication] },
    Goal { what: "frames reordered", by: &[FaultClass::Reordering] },
    Goal { what: "reconnects", by: &[FaultClass::Cut] },
    Goal { what: "restarts", by: &[FaultClass::Crash] },
    Goal { what: "block", by: &[] },
];

const MUTANTS: [(PlantedBug, LinkMutant); 5] = [
    (
        PlantedBug {
            name: "dedupe-dropped",
            property: "link no duplication",
            about: "a block that comes again is delivered again",
        },
        LinkMutant::Link(Mutant::DedupeDropped),
    ),
    (
        PlantedBug {
            name: "incarnation-forgotten",
            property: "link no creation",
            about: "a new life goes on with the old one's numbers and queue",
        },
        LinkMutant::Link(Mutant::IncarnationForgotten),
    ),
    (
        PlantedBug {
            name: "earlier-life-heard",
            property: "link no creation",
            about: "frames of sessions that are over are taken, also those of an earlier life",
        },
        LinkMutant::Link(Mutant::EarlierIncarnationHeard),
    ),
    (
        PlantedBug {
            name: "early-taken",
            property: "link order",
            about: "a block is delivered before its predecessors",
        },
        LinkMutant::Link(Mutant::EarlyTaken),
    ),
    (
        PlantedBug {
            name: "never-resent",
            property: "link reliable delivery",
            about: "what was lost is sent again after a reconnect only",
        },
        LinkMutant::NeverResent,
    ),
];

const PLANTED: [PlantedBug; 5] = [MUTANTS[0].0, MUTANTS[1].0, MUTANTS[2].0, MUTANTS[3].0, MUTANTS[4].0];

#[derive(Copy, Clone)]
enum LinkMutant {
    Link(Mutant),
    NeverResent,
}

impl Scenario for LinkScenario {
    fn name(&self) -> String {
        "link".to_string()
    }

    fn about(&self) -> &'static str {
        "what one life sends another arrives once, in its order, and nothing else does"
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut world = World::with_separate_randomness(setup.seed);
        let resend_after = match chosen(&MUTANTS, planted) {
            Some(LinkMutant::NeverResent) => Duration::from_secs(3600),
            Some(LinkMutant::Link(mutant)) => {
                world.set_link_mutant(mutant);
                millis(200)
            }
            None => millis(200),
        };
        world.set_link_config(Config { resend_after, ..Config::default() });
        for name in &NAMES[..setup.nodes] {
            world.add_node(name, ComponentStack { factories: vec![Factory::new(BlockSender::default)] });
        }
        world.set_ready_check(|world, node| world.is_up(node));
        let faults = setup.draw(&mut world.rng().fork(), setup.nodes - 1);
        world.run_for(millis(20));
        world.set_faults(faults);
        let longest = setup.chaos(millis(400)).as_nanos() as u64;
        for _ in 0..setup.calls {
            for _ in 0..world.rng().usize(1..=4) {
                let at = NodeIndex(world.rng().usize(0..setup.nodes));
                say(&mut world, at);
            }
            let pause = Duration::from_nanos(world.rng().u64(0..=longest));
            world.run_for(pause);
        }
        world.heal();
        world.restart_all();
        if setup.faults.has(FaultClass::Crash) && setup.faults.has(FaultClass::Delay) && world.rng().u32(0..3) == 0 {
            outrun_frames(&mut world);
        }
        world.run_for(millis(8000));
        let result = check::perfect_link(world.trace(), &passed);
        (world, result).into()
    }
}

/// A node restarts faster than its frames travel. So they arrive in the next session, with the numbers that it expects.
fn outrun_frames(world: &mut World) {
    let node = NodeIndex(world.rng().usize(..) % world.len());
    world.set_faults(FaultPlan { delay: (millis(20), millis(40)), ..FaultPlan::none() });
    for _ in 0..2 {
        say(world, node);
        world.run_for(millis(1));
        world.crash(node);
        world.restart(node, true);
        world.run_for(millis(10));
    }
    world.heal();
}
