//! Tests one delivery guarantee in isolation: broadcast cores over perfect queues, with a scripted failure detector.
//!
//! Without links and other components, the runs cover many more schedules. Arrivals, crashes between effects,
//! restarts, true and false suspicions, and exclusions happen in any order. Then crashed nodes restart,
//! all messages arrive, and each node broadcasts once more. The checks are the same as for the whole stack.

use super::delivery::{about, judge, mutant, name, planted};
use super::stacks::{NAMES, millis, missing};
use super::{Goal, PlantedBug, Scenario};
use crate::isolated_cluster::IsolatedCluster;
use nodewright::component::{ErasedInput, Factory};
use nodewright::event::AnyEvent;
use nodewright::id::Incarnation;
use nodewright::protocol::delivery::{Broadcast, Config, Delivery, Guarantee, Mutant};
use nodewright::protocol::failure_detector::Suspicion;
use nodewright::sim::check::{DeliveryHistory, SETTLED, Violation};
use nodewright::sim::{EventCounts, FaultClass, RunResult, Setup, SimTraceEvent};

/// Returns one scenario for each delivery guarantee.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    Delivery::ALL.into_iter().map(|rung| Box::new(BroadcastCore { rung }) as Box<dyn Scenario>).collect()
}

struct BroadcastCore {
    rung: Delivery,
}

const CRASH: &[FaultClass] = &[FaultClass::Crash];
const GOALS: [Goal; 6] = [
    Goal { what: "crashes", by: CRASH },
    Goal { what: "crashes between effects", by: CRASH },
    Goal { what: "restarts", by: CRASH },
    Goal { what: "decisions", by: CRASH },
    Goal { what: "suspicions", by: CRASH },
    Goal { what: "cuts", by: &[FaultClass::Cut, FaultClass::Partition] },
];

/// Maximum number of steps until all messages have arrived.
const STEPS_MAX: usize = 60_000;

impl Scenario for BroadcastCore {
    fn name(&self) -> String {
        format!("core.{}", name(self.rung))
    }

    fn about(&self) -> &'static str {
        about(self.rung)
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        planted(self.rung)
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut script = Script::new(self.rung, setup, mutant(planted));
        script.chaos();
        let settled = script.settle();
        let result = settled.and_then(|()| script.judge());
        let mut counts = script.counts;
        counts.insert("events", script.cores.steps);
        counts.insert("crashes between effects", script.cores.crashes_between_effects);
        RunResult { result, counts, trace: script.cores.trace }
    }
}

struct Script<'a> {
    rung: Delivery,
    setup: &'a Setup,
    cores: IsolatedCluster,
    /// Incarnations that crashed.
    fallen: Vec<Incarnation>,
    /// False suspicions, as pairs of suspecting and suspected node.
    mistaken: Vec<(usize, usize)>,
    counts: EventCounts,
}

impl<'a> Script<'a> {
    fn new(rung: Delivery, setup: &'a Setup, mutant: Option<Mutant>) -> Self {
        let config = move || Config { absent_after: millis(60_000), ..Config::new(rung) };
        let factory = Factory::new(move || match mutant {
            Some(mutant) => Broadcast::mutant(config(), mutant),
            None => Broadcast::new(config()),
        });
        let mut cores = IsolatedCluster::new(setup.seed, &NAMES[..setup.nodes], factory);
        for node in 0..setup.nodes {
            cores.start(node);
        }
        let counts = EventCounts::new();
        let mut script = Script { rung, setup, cores, fallen: Vec::new(), mistaken: Vec::new(), counts };
        if script.cores.rng.u32(0..4) > 0 {
            script.link_all();
            script.cores.run_for(millis(1000), STEPS_MAX);
        }
        script
    }

    fn any(&mut self) -> usize {
        self.cores.rng.usize(0..self.setup.nodes)
    }

    fn has(&self, class: FaultClass) -> bool {
        self.setup.faults.has(class)
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_insert(0) += 1;
    }

    fn chaos(&mut self) {
        let mut said = 0;
        let steps = (self.setup.chaos as usize * 12 / 100).max(1);
        while said < self.setup.calls {
            for _ in 0..self.cores.rng.usize(1..=2 * steps) {
                self.step();
            }
            let at = self.any();
            self.cores.broadcast(at, &format!("m{said}"));
            said += 1;
        }
    }

    fn step(&mut self) {
        let (node, other) = (self.any(), self.any());
        match self.cores.rng.u32(0..100) {
            0..70 => _ = self.cores.arrive(3),
            70..82 => _ = self.cores.link(node, other),
            82..85 if self.has(FaultClass::Crash) => self.strike(node),
            // No restarts with all-ack: a new incarnation is empty, and no majority is guaranteed to store the batches.
            85..90 if !self.cores.is_up(node) && self.rung.guarantee() != Guarantee::UniformAllAck => {
                self.cores.start(node);
                self.count("restarts");
            }
            90..92 if node != other && (self.has(FaultClass::Cut) || self.has(FaultClass::Partition)) => {
                let cut = !self.cores.is_cut(node, other);
                self.cores.set_cut(node, other, cut);
                self.count("cuts");
            }
            92..95 => self.suspect_fallen(node),
            95..96 if self.rung.guarantee() != Guarantee::UniformAllAck => self.mistake(node, other),
            96..98 => {
                if let Some(incarnation) =
                    self.some_fallen().filter(|incarnation| self.cores.is_linked(node, *incarnation))
                {
                    self.cores.end(node, incarnation);
                    self.count("decisions");
                }
            }
            98..100 => _ = self.cores.tick(millis(300)),
            _ => {}
        }
        let down: Vec<usize> = (0..self.setup.nodes).filter(|node| !self.cores.is_up(*node)).collect();
        for node in down {
            let incarnation = self.cores.incarnation(node);
            if !self.fallen.contains(&incarnation) {
                self.fallen.push(incarnation); // a crash between effects comes with a later step
            }
        }
    }

    fn strike(&mut self, node: usize) {
        let most = match self.rung.guarantee() {
            Guarantee::Uniform => (self.setup.nodes - 1) / 2,
            _ => self.setup.nodes - 1,
        };
        if !self.cores.is_up(node) || self.doomed_or_weak(node) >= most {
            return;
        }
        self.count("crashes");
        if self.cores.rng.bool() {
            self.cores.crash_between_effects(node);
        } else {
            self.cores.crash(node);
        }
    }

    /// Counts the other nodes that are down, about to crash, or not yet joined.
    fn doomed_or_weak(&mut self, node: usize) -> usize {
        let others = (0..self.setup.nodes).filter(|other| *other != node);
        let weak: Vec<usize> = others.collect();
        weak.into_iter().filter(|other| !self.counted_on(*other)).count()
    }

    fn counted_on(&mut self, node: usize) -> bool {
        let fit = self.cores.is_up(node) && !self.cores.is_doomed(node);
        let votes = self.rung.guarantee() == Guarantee::Uniform;
        fit && (!votes || self.cores.inspect_row(node, "joined").is_none_or(|row| row == "yes"))
    }

    fn some_fallen(&mut self) -> Option<Incarnation> {
        let fallen = self.fallen.len();
        (fallen > 0).then(|| self.fallen[self.cores.rng.usize(0..fallen)])
    }

    fn suspect_fallen(&mut self, node: usize) {
        if let Some(incarnation) = self.some_fallen().filter(|incarnation| self.cores.is_linked(node, *incarnation)) {
            self.opinion(node, incarnation, true);
            self.count("suspicions");
        }
    }

    /// Toggles the false suspicion of the running node `other` by `node`.
    fn mistake(&mut self, node: usize, other: usize) {
        let incarnation = self.cores.incarnation(other);
        if node == other || !self.cores.is_up(other) || !self.cores.is_linked(node, incarnation) {
            return;
        }
        match self.mistaken.iter().position(|pair| *pair == (node, other)) {
            Some(at) => {
                self.mistaken.swap_remove(at);
                self.opinion(node, incarnation, false);
            }
            None => {
                self.mistaken.push((node, other));
                self.opinion(node, incarnation, true);
            }
        }
    }

    fn opinion(&mut self, node: usize, incarnation: Incarnation, suspected: bool) {
        let event = AnyEvent::new(Suspicion { incarnation, name: "peer".into(), suspected });
        self.cores.give(node, ErasedInput::Event(event));
    }

    fn link_all(&mut self) {
        for a in 0..self.setup.nodes {
            for b in a + 1..self.setup.nodes {
                self.cores.link(a, b);
            }
        }
    }

    /// Starts and connects all nodes, withdraws false suspicions, and delivers all messages.
    fn settle(&mut self) -> Result<(), Violation> {
        let restless = || Violation::new("termination", "after all faults stopped, it does not come to rest");
        for a in 0..self.setup.nodes {
            self.cores.heal(a);
            if !self.cores.is_up(a) {
                self.cores.start(a);
                self.count("restarts");
            }
        }
        self.link_all();
        for (node, other) in std::mem::take(&mut self.mistaken) {
            let incarnation = self.cores.incarnation(other);
            self.opinion(node, incarnation, false);
        }
        if !self.cores.run_for(millis(5000), STEPS_MAX) {
            return Err(restless());
        }
        for node in 0..self.setup.nodes {
            if !self.counted_on(node) {
                return Err(Violation::new("termination", format!("{} never joins", self.cores.name(node))));
            }
        }
        let (now, first) = (self.cores.now, self.cores.incarnation(0));
        self.cores.trace.push(now, first, SimTraceEvent::Marked(SETTLED));
        for node in 0..self.setup.nodes {
            self.cores.broadcast(node, &format!("last of {node}"));
        }
        if self.cores.run_for(millis(5000), STEPS_MAX) { Ok(()) } else { Err(restless()) }
    }

    fn judge(&self) -> Result<(), Violation> {
        if let Some((incarnation, fault)) = &self.cores.fault {
            return Err(Violation::new("no fault", format!("{incarnation}: {fault}")));
        }
        let trace = &self.cores.trace;
        judge(self.rung, &DeliveryHistory::of(trace, self.rung.kind()).reporting(trace, &missing))
    }
}
