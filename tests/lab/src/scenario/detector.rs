//! Tests failure detectors and membership under random faults: completeness, eventual accuracy, and that only
//! a majority excludes a peer.
//!
//! A calm phase follows the chaos phase. In half of the worlds, frames stay slow, below a bound that is unknown
//! to the detectors. Then one node fails permanently: it crashes, or its components hang while its links keep
//! acknowledging incoming frames.

use super::block_sender::{BlockSender, say};
use super::stacks::{NAMES, chosen, millis};
use super::{Goal, PlantedBug, Scenario};
use nodewright::component::{ComponentStack, Factory};
use nodewright::event::AnyEvent;
use nodewright::id::Incarnation;
use nodewright::protocol::failure_detector::{Algorithm, Config, Detector, Suspicion};
use nodewright::protocol::membership::{self, Membership};
use nodewright::sim::{FaultClass, FaultPlan, NodeIndex, RunResult, Setup, World, check};
use std::ops::RangeInclusive;
use std::time::Duration;

/// Returns one scenario for each algorithm, and one that picks the algorithm by seed.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    let each = (0..3).map(Some).chain([None]);
    each.map(|algorithm| Box::new(DetectorScenario { algorithm }) as Box<dyn Scenario>).collect()
}

struct DetectorScenario {
    /// Index into [`configs`]. With `None`, the seed selects the algorithm.
    algorithm: Option<usize>,
}

const NAMES_OF: [&str; 3] = ["detector.fixed", "detector.growing", "detector.phi"];
const PERIOD: Duration = Duration::from_millis(200);
/// Maximum delay in the calm phase; unknown to the detectors.
const SLOWEST: Duration = Duration::from_millis(900);

/// Returns the detector configurations. With slow frames, the growing timeout soon causes a false suspicion,
/// and then exceeds the maximum delay.
fn configs() -> [Config; 3] {
    [Config::fixed(millis(1500), PERIOD), Config::growing(millis(300), millis(1000), PERIOD), Config::phi(8.0, PERIOD)]
}

const GOALS: [Goal; 8] = [
    Goal { what: "crashes", by: &[] },
    Goal { what: "hangs", by: &[] },
    Goal { what: "suspicion", by: &[] },
    Goal { what: "life_ended", by: &[] },
    Goal { what: "partitions", by: &[FaultClass::Partition] },
    Goal { what: "pauses", by: &[FaultClass::Pause] },
    Goal { what: "clock jumps", by: &[FaultClass::Jump] },
    Goal { what: "lives ended by decision", by: &[] },
];

const NEVER_GROWS: PlantedBug = PlantedBug {
    name: "timeout-never-grows",
    property: "eventual accuracy",
    about: "a mistake makes the next one no rarer",
};
const ACKS_HEARD: PlantedBug = PlantedBug {
    name: "acks-feed-the-estimator",
    property: "completeness",
    about: "a link's acknowledgements count as signs of life",
};
const ONE_OPINION: PlantedBug =
    PlantedBug { name: "one-opinion-ends", property: "ended by majority", about: "one voter's opinion ends a life" };

const MUTANTS: [(PlantedBug, DetectorMutant); 3] = [
    (ACKS_HEARD, DetectorMutant::AcksHeard),
    (ONE_OPINION, DetectorMutant::OneOpinion),
    (NEVER_GROWS, DetectorMutant::NeverGrows),
];

#[derive(Copy, Clone, PartialEq, Eq)]
enum DetectorMutant {
    NeverGrows,
    AcksHeard,
    OneOpinion,
}

/// Reads a detector's opinion.
fn opinion(event: &AnyEvent) -> Option<(Incarnation, bool)> {
    event.get::<Suspicion>().map(|it| (it.incarnation, it.suspected))
}

impl Scenario for DetectorScenario {
    fn name(&self) -> String {
        self.algorithm.map_or("detector", |at| NAMES_OF[at]).to_string()
    }

    fn about(&self) -> &'static str {
        "the crashed are suspected, in the end nobody else is, and only a majority ends a life"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=NAMES.len()
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        match self.algorithm {
            Some(1) => &[ACKS_HEARD, ONE_OPINION, NEVER_GROWS],
            _ => &[ACKS_HEARD, ONE_OPINION],
        }
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let bug = chosen(&MUTANTS, planted);
        let algorithm = self.algorithm.unwrap_or((setup.seed % 3) as usize);
        let mut world = World::with_separate_randomness(setup.seed);
        if bug == Some(DetectorMutant::AcksHeard) {
            world.set_ack_mutant();
        }
        for name in &NAMES[..setup.nodes] {
            world.add_node(name, stack(configs()[algorithm], bug));
        }
        let mut drawn = world.rng().fork();
        let faults = setup.draw(&mut drawn, setup.nodes - 2);
        let slow = drawn.bool() && setup.faults.has(FaultClass::Delay);
        if drawn.u32(0..4) == 0 && setup.faults.has(FaultClass::Partition) {
            // One node misses a peer for longer than an exclusion takes, while all others hear it.
            world.run_for(millis(1000));
            world.block(NodeIndex(0), NodeIndex(1));
            world.run_for(millis(7000));
            world.unblock(NodeIndex(0), NodeIndex(1));
        }
        world.set_faults(faults);
        world.run_for(setup.chaos(millis(8000)));
        world.heal();
        if slow {
            world.set_faults(FaultPlan { delay: (millis(0), SLOWEST), ..FaultPlan::none() });
        }
        world.run_for(millis(1000));
        world.restart_all();
        world.run_for(millis(14_000));
        let peace = world.now();
        world.run_for(millis(5000));
        let fallen = NodeIndex(world.rng().usize(0..setup.nodes));
        if drawn.bool() {
            world.crash(fallen);
            world.run_for(millis(8000));
        } else {
            hang(&mut world, fallen);
        }
        let trace = world.trace();
        let result = check::decided_by_majority(trace, &world.voters(), &super::stacks::against)
            .and_then(|()| check::completeness(trace, &opinion))
            .and_then(|()| check::eventual_accuracy(trace, &opinion, peace));
        (world, result).into()
    }
}

/// Freezes the components of a node while its peers keep sending to it. The node is excluded and restarts.
/// The detectors have no history for the new incarnation, so frames are no longer delayed.
fn hang(world: &mut World, fallen: NodeIndex) {
    world.heal();
    world.freeze_components(fallen);
    for _ in 0..32 {
        let others: Vec<NodeIndex> = world.all().filter(|node| *node != fallen).collect();
        others.into_iter().for_each(|node| say(world, node));
        world.run_for(millis(250));
    }
}

fn stack(detector: Config, bug: Option<DetectorMutant>) -> ComponentStack {
    let detector = match detector.algorithm {
        Algorithm::GrowingTimeout { initial, .. } if bug == Some(DetectorMutant::NeverGrows) => {
            Config { algorithm: Algorithm::GrowingTimeout { initial, step: Duration::ZERO }, ..detector }
        }
        _ => detector,
    };
    let config = membership::Config::new(millis(3000));
    let membership = move || match bug {
        Some(DetectorMutant::OneOpinion) => Membership::mutant(config, membership::Mutant::OneOpinionEnds),
        _ => Membership::new(config),
    };
    let factories = vec![
        Factory::new(move || Detector::new(detector)),
        Factory::new(membership),
        Factory::new(BlockSender::default),
    ];
    ComponentStack { factories }
}
