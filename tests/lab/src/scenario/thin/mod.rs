//! Thin links: each protocol must finish its work, and send its data about once.
//!
//! The seed chooses the protocol, so seven seeds in a row cover all of them.

mod log;
mod messages;
mod meter;
mod stores;

use super::stacks::no_fault;
use super::{Goal, PlantedBug, Scenario};
use nodewright::sim::check::Violation;
use nodewright::sim::{RunResult, Setup, World};
use std::ops::RangeInclusive;

/// Fills an empty world with so many nodes, and checks one protocol.
type Protocol = fn(&mut World, usize) -> Result<(), Violation>;

const PROTOCOLS: [Protocol; 7] = [
    log::entries,
    log::snapshot,
    messages::broadcasts,
    stores::ring,
    messages::actors,
    messages::topics,
    stores::sharing,
];

/// One for each of [`PROTOCOLS`].
const GOALS: [Goal; 7] = [
    Goal { what: "thin: entries", by: &[] },
    Goal { what: "thin: snapshot", by: &[] },
    Goal { what: "thin: broadcasts", by: &[] },
    Goal { what: "thin: ring", by: &[] },
    Goal { what: "thin: actors", by: &[] },
    Goal { what: "thin: topics", by: &[] },
    Goal { what: "thin: sharing", by: &[] },
];

/// The one scenario.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(ThinScenario)]
}

struct ThinScenario;

impl Scenario for ThinScenario {
    fn name(&self) -> String {
        "thin".into()
    }

    fn about(&self) -> &'static str {
        "on links of 1 to 8 MB/s, each protocol finishes its work and sends its data once"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &[]
    }

    fn play(&self, setup: &Setup, _: Option<&PlantedBug>) -> RunResult {
        let mut world = World::with_separate_randomness(setup.seed);
        let chosen = (setup.seed % PROTOCOLS.len() as u64) as usize;
        let result = PROTOCOLS[chosen](&mut world, setup.nodes).and_then(|()| no_fault(&world));
        let mut outcome = RunResult::from((world, result));
        outcome.counts.insert(GOALS[chosen].what, 1);
        outcome
    }
}
