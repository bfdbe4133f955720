//! The first node loses its folder, or is recovered or restored alone. Writes, restarts and cuts go on around that.
//!
//! In the end, one side serves; or both have taken writes, and the new one says so. No write crosses to the other side.

use super::stacks::{NAMES, millis};
use super::{Goal, PlantedBug, Scenario, chaos};
use nodewright::component::ComponentStack;
use nodewright::error::Effect;
use nodewright::protocol::replicated_log::{
    Config, Consistency, GroupSource, LevelRequest, Mutant, NewGroup, Propose, ReadStatus, ReplicatedLog,
};
use nodewright::protocol::replicated_map::{CHANNEL, Get, MapState, ReplicatedMap, Transaction};
use nodewright::sim::check::Violation;
use nodewright::sim::{FaultClass, NodeIndex, RunResult, Setup, World};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(Rivals)]
}

struct Rivals;

const ONE_CLUSTER: &str = "one cluster";
const FIRST: NodeIndex = NodeIndex(0);
const TIMEOUT: Duration = Duration::from_secs(3);

impl Scenario for Rivals {
    fn name(&self) -> String {
        "log.rivals".into()
    }

    fn about(&self) -> &'static str {
        "a second cluster in a member's place is fenced or reported, and no write crosses"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &[Goal { what: "one side serves", by: &[] }, Goal { what: "both sides serve", by: &[] }]
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &[PlantedBug { name: "rivals-ignored", property: ONE_CLUSTER, about: "an empty folder founds a second store" }]
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut world = World::with_separate_randomness(setup.seed);
        let (claim_wait, mutant) = (millis(3000) * world.rng().u32(..2), planted.map(|_| Mutant::SplitBrainIgnored));
        let config =
            Config { claim_wait, mutant, ..Config::default() }.machine(CHANNEL, || Box::new(MapState::default()));
        let next_group: Arc<Mutex<Option<NewGroup>>> = Arc::default();
        let taken = next_group.clone();
        let log =
            move || ReplicatedLog::new(Config { new_group: taken.lock().expect("no panic").take(), ..config.clone() });
        let stack = ComponentStack::default().with(log).with(ReplicatedMap::default);
        world.add_node(NAMES[0], stack.clone());
        NAMES[1..setup.nodes].iter().for_each(|name| _ = world.add_joiner(name, stack.clone()));
        world.run_for(millis(15_000));

        let mut run = RivalsRun { setup, world, writes: Vec::new() };
        let (old, mishap) = (run.cluster_of(FIRST), run.world.rng().u32(..3));
        run.write(FIRST);
        run.world.run_for(millis(1000));
        run.world.partition(&[FIRST]);
        let replaces = (mishap == 2).then_some(old);
        *next_group.lock().expect("no panic") =
            (mishap > 0).then_some(NewGroup { index: Some(999), source: GroupSource::Log, replaces });
        run.restart(&[FIRST], mishap > 0);
        run.world.run_for(millis(1000));
        run.restart(&[FIRST], true);
        (0..setup.calls.min(20)).for_each(|_| run.step());
        let sides = run.judge(old, replaces.is_some());
        let counted = if matches!(sides, Ok(2)) { "both sides serve" } else { "one side serves" };
        let mut outcome = RunResult::from((run.world, sides.map(drop)));
        outcome.counts.insert(counted, 1);
        outcome
    }
}

struct RivalsRun<'a> {
    setup: &'a Setup,
    world: World,
    /// The node and the effect of each write. Its position is its key. Only the first one precedes the second cluster.
    writes: Vec<(NodeIndex, Effect)>,
}

impl RivalsRun<'_> {
    fn cluster_of(&mut self, node: NodeIndex) -> u64 {
        self.world.call(node, ReadStatus, TIMEOUT).map_or(0, |status| status.group)
    }

    fn restart(&mut self, nodes: &[NodeIndex], keeps_disk: bool) {
        nodes.iter().for_each(|node| self.world.crash(*node));
        nodes.iter().for_each(|node| self.world.restart(*node, keeps_disk));
    }

    fn write(&mut self, node: NodeIndex) -> bool {
        let put = Transaction::default().put(self.writes.len().to_string(), "value");
        let command = postcard::to_vec(&put).expect("plain values").into();
        let done = self.world.call(node, Propose { channel: CHANNEL, command, key: None }, TIMEOUT);
        self.writes.push((node, done.as_ref().map_or_else(|error| error.effect(), |_| Effect::Done)));
        done.is_ok()
    }

    fn step(&mut self) {
        let (all, crashes) = (Vec::from_iter(self.world.all()), self.setup.faults.has(FaultClass::Crash));
        let node = all[self.world.rng().usize(..all.len())];
        match self.world.rng().u32(..8) {
            0 if crashes => self.restart(&[node], true),
            1 if crashes => self.restart(&all[1..], true),
            2 if self.setup.faults.has(FaultClass::Partition) => self.world.partition(&[node]),
            3 | 4 => self.world.heal(),
            _ => _ = self.write(node),
        }
        let pause = millis(1 << self.world.rng().u32(..12));
        self.world.run_for(pause);
    }

    /// Returns the number of clusters that serve.
    fn judge(&mut self, old: u64, is_replaced: bool) -> Result<usize, Violation> {
        chaos::end(&mut self.world);
        self.world.run_for(millis(12_000));
        let is_new_used = self.writes[1..].iter().any(|(node, effect)| *node == FIRST && *effect != Effect::NotDone);
        let serving = Vec::from_iter(self.world.all().filter(|node| self.write(*node)));
        let clusters = BTreeSet::from_iter(serving.iter().map(|node| self.cluster_of(*node)));
        let is_reported = self.world.call(FIRST, LevelRequest::Read, TIMEOUT).is_ok_and(|it| it.rival.is_some());
        if clusters.is_empty() || !is_replaced && !clusters.contains(&old) {
            return Err(Violation::new("termination", format!("only {serving:?} serve")));
        }
        if clusters.len() > 1 && !(is_new_used && is_reported) {
            return Err(Violation::new(ONE_CLUSTER, format!("two serve; used: {is_new_used}, told: {is_reported}")));
        }
        let has_returned = serving.contains(&FIRST) && self.cluster_of(FIRST) == old;
        serving.iter().try_for_each(|node| self.compare(*node, has_returned)).map(|()| clusters.len())
    }

    fn compare(&mut self, node: NodeIndex, has_returned: bool) -> Result<(), Violation> {
        let keys = (0..self.writes.len()).map(|key| key.to_string().into()).collect();
        let found = self.world.call(node, Get { keys, level: Consistency::Linearizable }, TIMEOUT);
        let found = found.map_err(|error| Violation::new("termination", error.to_string()))?.value;
        for (key, ((writer, effect), found)) in self.writes.iter().zip(found).enumerate().skip(1) {
            let is_own = has_returned || (*writer == FIRST) == (node == FIRST);
            if if found.is_some() { !is_own } else { is_own && *effect == Effect::Done } {
                return Err(Violation::new("durability", format!("{node:?} has {found:?} of {writer:?}'s key {key}")));
            }
        }
        Ok(())
    }
}
