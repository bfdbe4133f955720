//! Tests leader balancing. Under faults and changing loads, transfers respect the minimum time as leader.
//! Without faults, each transfer is justified by the loads, and the least loaded node leads in the end.

use super::log::{faults, status};
use super::stacks::{NAMES, chosen, millis};
use super::{Goal, PlantedBug, Scenario, chaos};
use nodewright::base::time::Time;
use nodewright::component::{ComponentStack, Factory, LoadSample};
use nodewright::id::NodeId;
use nodewright::protocol::election::score;
use nodewright::protocol::failure_detector::{self as detector, Detector};
use nodewright::protocol::leader_balancer::{Config, LeaderBalancer, LeaderTransferAsked, Mutant};
use nodewright::protocol::replicated_log::{self as log, LogLeader, ReplicatedLog};
use nodewright::protocol::replicated_map::{CHANNEL, MapState, ReplicatedMap};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, FaultPlan, NodeIndex, RunResult, Setup, World};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The one scenario.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(BalancerScenario)]
}

struct BalancerScenario;

const GOALS: [Goal; 5] = [
    Goal { what: "leader_steered", by: &[] },
    Goal { what: "moves in calm", by: &[] },
    Goal { what: "the idlest led at the end", by: &[] },
    Goal { what: "crashes", by: &[FaultClass::Crash] },
    Goal { what: "partitions", by: &[FaultClass::Partition] },
];

const APART: &str = "moves are a tenure apart";
const REASON: &str = "an advantage lasts before a move";
const IDLEST: &str = "in calm the idlest leads";

const MUTANTS: [(PlantedBug, Mutant); 3] = [
    (PlantedBug { name: "no-tenure", property: APART, about: "a new leader asks like an old one" }, Mutant::NoTenure),
    (PlantedBug { name: "at-once", property: REASON, about: "one good report is enough" }, Mutant::AtOnce),
    (PlantedBug { name: "never-asks", property: IDLEST, about: "no move is asked for" }, Mutant::NeverAsks),
];

const PLANTED: [PlantedBug; 3] = [MUTANTS[0].0, MUTANTS[1].0, MUTANTS[2].0];

/// The intervals are short, so that a run contains many transfers.
const EVERY: Duration = millis(200);
const SUSTAINED: Duration = millis(1500);
const TENURE: Duration = millis(6000);

fn stack(bug: Option<Mutant>) -> ComponentStack {
    let config = || {
        let small = log::Config { segment_bytes: 4096, snapshot_bytes: 2500, ..log::Config::default() };
        small.machine(CHANNEL, || Box::new(MapState::default()))
    };
    let steering = Config { report_every: EVERY, sustained: SUSTAINED, tenure: TENURE, mutant: bug };
    ComponentStack {
        factories: vec![
            Factory::new(|| Detector::new(detector::Config::phi(8.0, millis(200)))),
            Factory::new(move || ReplicatedLog::new(config())),
            Factory::new(ReplicatedMap::default),
            Factory::new(move || LeaderBalancer::new(steering)),
        ],
    }
}

impl Scenario for BalancerScenario {
    fn name(&self) -> String {
        "steering".into()
    }

    fn about(&self) -> &'static str {
        "the log's leader is moved to a much less loaded voter, for a reason, and seldom"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut run = BalancerRun::new(setup, chosen(&MUTANTS, planted));
        run.storm();
        let calm = run.calm();
        let result = run.apart().and_then(|()| run.reasons(calm)).and_then(|()| run.idlest());
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.append(&mut run.counts);
        outcome
    }
}

struct BalancerRun<'a> {
    setup: &'a Setup,
    world: World,
    counts: EventCounts,
    /// Each node's scores, and since when it had them.
    scores: BTreeMap<NodeId, Vec<(Time, Option<u16>)>>,
}

impl<'a> BalancerRun<'a> {
    fn new(setup: &'a Setup, bug: Option<Mutant>) -> Self {
        let mut world = World::with_separate_randomness(setup.seed);
        let mut drawn = world.rng().fork();
        for name in &NAMES[..setup.nodes] {
            world.add_node(name, stack(bug));
        }
        let mut run = BalancerRun { setup, world, counts: EventCounts::new(), scores: BTreeMap::new() };
        run.world.all().for_each(|node| run.draw_load(node));
        run.world.run_for(millis(drawn.u64(0..6000)));
        // No clock jumps: the leader times its term with its own clock, but the check uses the world's clock.
        let drawn = FaultPlan { jumps: None, ..faults(setup, &mut drawn) };
        run.world.set_faults(drawn);
        run
    }

    fn set_load(&mut self, node: NodeIndex, load: LoadSample) {
        let incarnation = self.world.incarnation(node);
        let score = score::score(&load, 0).map(score::tenths);
        self.scores.entry(incarnation.node).or_default().push((self.world.now(), score));
        self.world.set_load(node, load);
    }

    /// Gives the node a random load, which is sometimes NaN.
    fn draw_load(&mut self, node: NodeIndex) {
        let rng = self.world.rng();
        let mut percent = || if rng.u32(0..40) == 0 { f64::NAN } else { rng.f64() * 100.0 };
        let load = LoadSample { cpu_percent: percent(), memory_percent: percent() };
        self.set_load(node, load);
    }

    fn change_a_load(&mut self) {
        let node = NodeIndex(self.world.rng().usize(0..self.setup.nodes));
        self.draw_load(node);
    }

    fn storm(&mut self) {
        let longest = self.setup.chaos(millis(3000)).as_nanos() as u64;
        let crashes = self.setup.faults.has(FaultClass::Crash);
        for _ in 0..self.setup.calls {
            self.change_a_load();
            let pause = Duration::from_nanos(self.world.rng().u64(0..=longest));
            self.world.run_for(pause);
            if crashes && self.world.rng().u32(0..30) == 0 {
                chaos::crash_all(&mut self.world, &mut self.counts);
            }
        }
        chaos::end(&mut self.world);
    }

    /// Keeps changing the loads, without faults. Returns the start time of this phase.
    fn calm(&mut self) -> Time {
        self.world.run_for(millis(5000)); // let all nodes learn the leader
        let began = self.world.now();
        for _ in 0..self.setup.calls {
            self.change_a_load();
            let pause = Duration::from_nanos(self.world.rng().u64(0..=3_000_000_000));
            self.world.run_for(pause);
        }
        began
    }

    /// Checks that a leader requests a transfer at least `TENURE` after its election and after its last request.
    fn apart(&self) -> Result<(), Violation> {
        for node in self.world.all() {
            let mut moments: Vec<(Time, bool, bool)> = Vec::new();
            let me = self.world.incarnation(node).node;
            moments.extend(self.world.events::<LogLeader>(node).map(|(at, _, it)| (at, false, it.node == Some(me))));
            moments.extend(self.world.events::<LeaderTransferAsked>(node).map(|(at, ..)| (at, true, true)));
            moments.sort_by_key(|(at, asks, _)| (*at, *asks));
            let mut since = None;
            for (at, asks, leads) in moments {
                if asks && since.is_none_or(|since| at.since(since) < TENURE) {
                    let why = format!("{me} asks at {at:?} for a move, and leads, or asked, since {since:?}");
                    return Err(Violation::new(APART, why));
                }
                let goes_on = !asks && leads && since.is_some();
                since = leads.then(|| if goes_on { since } else { None }.unwrap_or(at));
            }
        }
        Ok(())
    }

    /// Checks that each transfer in the calm phase goes to a node with a large and sustained load advantage.
    /// Allows for the delay of load reports.
    fn reasons(&mut self, calm: Time) -> Result<(), Violation> {
        let lag = 3 * EVERY;
        let begins = calm + SUSTAINED + 2 * lag;
        for node in self.world.all() {
            let me = self.world.incarnation(node).node;
            for (at, _, LeaderTransferAsked { to, .. }) in
                self.world.events::<LeaderTransferAsked>(node).filter(|(at, ..)| *at > begins)
            {
                *self.counts.entry("moves in calm").or_insert(0) += 1;
                let first = Time(at.0 - (SUSTAINED - lag).as_nanos() as u64);
                if self.changed_within(me, *to, first, at, lag) {
                    let why = format!("{me} asks at {at:?} that {to} may lead: {:?}", self.scores);
                    return Err(Violation::new(REASON, why));
                }
            }
        }
        Ok(())
    }

    /// Returns whether `other` lacked the advantage over `mine` for longer than `lag`, between `from` and `to`.
    fn changed_within(&self, mine: NodeId, other: NodeId, from: Time, to: Time, lag: Duration) -> bool {
        let mut at = from;
        let mut lacked = Duration::ZERO;
        let step = millis(10);
        while at < to {
            let better = match (self.score_at(mine, at), self.score_at(other, at)) {
                (Some(mine), Some(other)) => score::has_advantage(other, mine),
                _ => false,
            };
            lacked = if better { Duration::ZERO } else { lacked + step };
            if lacked > lag {
                return true;
            }
            at = at + step;
        }
        false
    }

    fn score_at(&self, node: NodeId, at: Time) -> Option<u16> {
        self.scores.get(&node)?.iter().rev().find(|(since, _)| *since <= at)?.1
    }

    /// Checks that the only idle node of a busy cluster becomes the leader.
    fn idlest(&mut self) -> Result<(), Violation> {
        let idle = NodeIndex(self.world.rng().usize(0..self.setup.nodes));
        for node in self.world.all() {
            let percent = if node == idle { 5.0 } else { 80.0 };
            self.set_load(node, LoadSample { cpu_percent: percent, memory_percent: 20.0 });
        }
        self.world.run_for(TENURE + SUSTAINED + millis(5000));
        let status = status(&mut self.world, idle);
        if !status.as_ref().is_some_and(|status| status.leads) {
            return Err(Violation::new(IDLEST, format!("{} does not lead: {status:?}", NAMES[idle.0])));
        }
        *self.counts.entry("the idlest led at the end").or_insert(0) += 1;
        Ok(())
    }
}
