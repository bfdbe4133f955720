//! Election of a leader under random faults, in textbook and in safe mode.
//!
//! The leader sends commands to the other nodes, which check its fencing token. Meanwhile the network partitions,
//! nodes pause and crash, and loads change. When the faults stop, all nodes must agree on a leader within three
//! timeouts. They must agree again after this leader is killed, and after it restarts.

mod judge;
mod leader_commands;

use super::stacks::{NAMES, chosen, millis};
use super::{Goal, PlantedBug, Scenario};
use leader_commands::Commander;
use nodewright::component::{ComponentStack, Factory, LoadSample};
use nodewright::protocol::election::{
    Config, Election, ElectionMode, ElectionStatus, LeaderElected, Mutant, RankBy, ReadElectionStatus,
};
use nodewright::protocol::failure_detector::{self as detector, Detector};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, NodeIndex, RunResult, Setup, World};
use std::ops::RangeInclusive;
use std::time::Duration;

/// Returns one scenario for each mode, and one that picks the mode by seed.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    let modes = [Some(ElectionMode::Textbook), Some(ElectionMode::Safe), None];
    modes.into_iter().map(|mode| Box::new(ElectionScenario { mode }) as Box<dyn Scenario>).collect()
}

struct ElectionScenario {
    /// With `None`, the seed selects the mode.
    mode: Option<ElectionMode>,
}

/// The default election timeout. Detecting a crash takes about the same time.
const TIMEOUT: Duration = Duration::from_secs(2);

const GOALS: [Goal; 7] = [
    Goal { what: "leader_elected", by: &[] },
    Goal { what: "leaders killed in calm", by: &[] },
    Goal { what: "command_obeyed", by: &[] },
    Goal { what: "leader_lost", by: &[] },
    Goal { what: "command_refused", by: &[FaultClass::Partition, FaultClass::Pause] },
    Goal { what: "crashes", by: &[FaultClass::Crash] },
    Goal { what: "partitions", by: &[FaultClass::Partition] },
];

/// A bug of the election, or of those whom the leader commands.
#[derive(Copy, Clone, PartialEq, Eq)]
enum ElectionMutant {
    Of(Mutant),
    NoFence,
}

const EPOCH_REUSED: PlantedBug = PlantedBug {
    name: "epoch-reused",
    property: "one leader an epoch",
    about: "a winner leads in the number of the last epoch",
};
const OLD_ACCEPTED: PlantedBug = PlantedBug {
    name: "old-coordinator-accepted",
    property: "lower epochs refused",
    about: "a Coordinator of an earlier epoch is believed",
};
const NO_FENCE: PlantedBug = PlantedBug {
    name: "no-fence",
    property: "lower epochs refused",
    about: "commands are obeyed whatever their epoch",
};
const NOT_FROZEN: PlantedBug = PlantedBug {
    name: "score-not-frozen",
    property: "one rank an election",
    about: "a node's rank in an election is that of the moment",
};
const NOT_PERSISTED: PlantedBug = PlantedBug {
    name: "epoch-not-persisted",
    property: "epochs only rise",
    about: "a new life forgets the last epoch",
};

const MUTANTS: [(PlantedBug, ElectionMutant); 5] = [
    (EPOCH_REUSED, ElectionMutant::Of(Mutant::EpochReused)),
    (OLD_ACCEPTED, ElectionMutant::Of(Mutant::OldCoordinatorAccepted)),
    (NO_FENCE, ElectionMutant::NoFence),
    (NOT_FROZEN, ElectionMutant::Of(Mutant::ScoreNotFrozen)),
    (NOT_PERSISTED, ElectionMutant::Of(Mutant::EpochNotPersisted)),
];

fn stack(config: Config, bug: Option<ElectionMutant>) -> ComponentStack {
    let mutant = if let Some(ElectionMutant::Of(mutant)) = bug { Some(mutant) } else { None };
    let config = Config { traced: true, mutant, ..config };
    let fenced = bug != Some(ElectionMutant::NoFence);
    let mut factories = vec![Factory::new(|| Detector::new(detector::Config::phi(8.0, millis(200))))];
    if config.mode == ElectionMode::Safe {
        factories.extend(map());
    }
    factories.push(Factory::new(move || Election::new(config)));
    factories.push(Factory::new(move || Commander::new(fenced)));
    ComponentStack { factories }
}

fn map() -> Vec<Factory> {
    use nodewright::protocol::replicated_log::{self as log, ReplicatedLog};
    use nodewright::protocol::replicated_map::{CHANNEL, MapState, ReplicatedMap};
    let config = || {
        let small = log::Config { segment_bytes: 4096, snapshot_bytes: 2500, ..log::Config::default() };
        small.machine(CHANNEL, || Box::new(MapState::default()))
    };
    vec![Factory::new(move || ReplicatedLog::new(config())), Factory::new(ReplicatedMap::default)]
}

impl Scenario for ElectionScenario {
    fn name(&self) -> String {
        match self.mode {
            None => "election",
            Some(ElectionMode::Textbook) => "election.textbook",
            Some(ElectionMode::Safe) => "election.safe",
        }
        .to_string()
    }

    fn about(&self) -> &'static str {
        "never two leaders in one epoch, and in calm one that is up and known to all within three timeouts"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        match self.mode {
            // In safe mode the epoch is a log index, so the log persists it.
            Some(ElectionMode::Safe) => &[EPOCH_REUSED, OLD_ACCEPTED, NO_FENCE, NOT_FROZEN],
            _ => &[EPOCH_REUSED, OLD_ACCEPTED, NO_FENCE, NOT_FROZEN, NOT_PERSISTED],
        }
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let alternate = if setup.seed.is_multiple_of(2) { ElectionMode::Textbook } else { ElectionMode::Safe };
        let mode = self.mode.unwrap_or(alternate);
        let mut run = ElectionRun::new(setup, mode, chosen(&MUTANTS, planted));
        run.chaos();
        let settled = run.settle();
        let result = judge::judge(&run.world, mode).and(settled).and_then(|()| no_fault(&run.world));
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.append(&mut run.counts);
        outcome
    }
}

/// Checks that no component failed, except a log whose disk failed.
fn no_fault(world: &World) -> Result<(), Violation> {
    let mut faults = world.all().flat_map(|node| world.component_faults(node));
    match faults.find(|(_, fault)| !fault.to_string().contains("the log's disk failed")) {
        Some((incarnation, fault)) => Err(Violation::new("no fault", format!("{incarnation}: {fault}"))),
        None => Ok(()),
    }
}

struct ElectionRun<'a> {
    setup: &'a Setup,
    mode: ElectionMode,
    world: World,
    counts: EventCounts,
}

impl<'a> ElectionRun<'a> {
    fn new(setup: &'a Setup, mode: ElectionMode, bug: Option<ElectionMutant>) -> Self {
        let mut world = World::with_separate_randomness(setup.seed);
        let mut drawn = world.rng().fork();
        let by = if drawn.u32(0..3) == 0 { RankBy::Id } else { RankBy::Load };
        let pre_emption = drawn.u32(0..4) == 0;
        let config = Config {
            by,
            mode,
            timeout: TIMEOUT,
            pre_emption,
            // Short, so that it expires during a run.
            tenure: millis(3000),
            sustained: millis(1500),
            ..Config::default()
        };
        for name in &NAMES[..setup.nodes] {
            world.add_node(name, stack(config, bug));
        }
        let mut run = ElectionRun { setup, mode, world, counts: EventCounts::new() };
        run.world.all().for_each(|node| run.load(node));
        run.world.run_for(millis(drawn.u64(0..6000)));
        let faults = setup.draw(&mut drawn, setup.nodes);
        run.world.set_faults(faults);
        run
    }

    /// Gives the node a random load, which is sometimes NaN.
    fn load(&mut self, node: NodeIndex) {
        let rng = self.world.rng();
        let mut percent = || if rng.u32(0..40) == 0 { f64::NAN } else { rng.f64() * 100.0 };
        let sample = LoadSample { cpu_percent: percent(), memory_percent: percent() };
        self.world.set_load(node, sample);
    }

    fn chaos(&mut self) {
        let longest = self.setup.chaos(millis(2000)).as_nanos() as u64;
        for _ in 0..self.setup.calls {
            let node = NodeIndex(self.world.rng().usize(0..self.setup.nodes));
            self.load(node);
            let pause = Duration::from_nanos(self.world.rng().u64(0..=longest));
            self.world.run_for(pause);
            if self.setup.faults.has(FaultClass::Crash) && self.world.rng().u32(0..40) == 0 {
                super::chaos::crash_all(&mut self.world, &mut self.counts);
            }
        }
    }

    /// Stops the faults and checks that the nodes agree on a leader, also after that leader crashes and restarts.
    fn settle(&mut self) -> Result<(), Violation> {
        self.world.heal();
        for node in self.world.all() {
            self.world.set_load(node, LoadSample { cpu_percent: 10.0 * node.0 as f64, memory_percent: 20.0 });
            self.world.restart(node, true);
        }
        self.log_has_a_leader()?;
        let first = self.one_leads("after all faults stopped")?;
        let place = self.place(&first);
        self.world.crash(place);
        self.log_has_a_leader()?;
        *self.counts.entry("leaders killed in calm").or_insert(0) += 1;
        let second = self.one_leads("after the leader fell")?;
        if second.epoch <= first.epoch {
            return Err(Violation::new("epochs only rise", format!("{second:?} after {first:?}")));
        }
        self.world.restart(place, true);
        self.world.run_for(TIMEOUT / 2);
        self.one_leads("after the former leader came back").map(drop)
    }

    fn place(&self, elected: &LeaderElected) -> NodeIndex {
        let of = |node: &NodeIndex| self.world.incarnation(*node).node == elected.leader.node;
        self.world.all().find(of).unwrap_or(NodeIndex(0))
    }

    /// In safe mode, waits until the replicated log has a leader. This has a separate time limit.
    fn log_has_a_leader(&mut self) -> Result<(), Violation> {
        if self.mode == ElectionMode::Safe {
            use nodewright::protocol::replicated_log as log;
            for _ in 0..300 {
                self.world.run_for(millis(100));
                let mut leaders = Vec::new();
                for node in self.up() {
                    let status = self.world.call(node, log::ReadStatus, millis(100));
                    leaders.push(status.ok().and_then(|status| status.leader));
                }
                let up: Vec<_> = self.up().into_iter().map(|node| self.world.incarnation(node).node).collect();
                if leaders[0].is_some_and(|leader| up.contains(&leader)) && leaders.iter().all(|it| *it == leaders[0]) {
                    return Ok(());
                }
            }
            return Err(Violation::new("termination", "the log has no leader"));
        }
        Ok(())
    }

    fn up(&self) -> Vec<NodeIndex> {
        self.world.all().filter(|node| self.world.is_up(*node)).collect()
    }

    /// Waits up to three timeouts until all running nodes agree on a running leader.
    fn one_leads(&mut self, when: &str) -> Result<LeaderElected, Violation> {
        let end = self.world.now() + 3 * TIMEOUT;
        loop {
            let known = self.known();
            if let Some(leader) = self.agreed(&known) {
                return Ok(leader);
            }
            if self.world.now() >= end {
                let components = Vec::from_iter(self.up().into_iter().map(|node| self.world.inspect(node)));
                let why = format!("{when}, within three timeouts: {known:#?}\n{components:?}");
                return Err(Violation::new("one leader in calm", why));
            }
            self.world.run_for(millis(50));
        }
    }

    fn known(&mut self) -> Vec<(NodeIndex, Option<ElectionStatus>)> {
        let mut known = Vec::new();
        for node in self.up() {
            known.push((node, self.world.call(node, ReadElectionStatus, millis(20)).ok()));
        }
        known
    }

    fn agreed(&self, known: &[(NodeIndex, Option<ElectionStatus>)]) -> Option<LeaderElected> {
        let leader = known.first()?.1.as_ref()?.leader.as_ref()?;
        let same = known.iter().all(|(_, status)| status.as_ref().is_some_and(|it| it.leader.as_ref() == Some(leader)));
        let leading: Vec<_> =
            known.iter().filter(|(_, it)| it.as_ref().is_some_and(|it| it.leads)).map(|(node, _)| *node).collect();
        (same && leading.len() == 1 && self.world.incarnation(leading[0]) == leader.leader).then(|| leader.clone())
    }
}
