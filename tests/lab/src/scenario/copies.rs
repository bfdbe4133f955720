//! Folders move, and a minority of them is put back from older copies. Writes, restarts and cuts go on around that.
//!
//! In the end, all nodes serve, and hold each acknowledged write.

use super::stacks::{NAMES, millis};
use super::{Goal, PlantedBug, Scenario, chaos};
use nodewright::component::ComponentStack;
use nodewright::protocol::replicated_log::{Config, Consistency, FileFacts, Propose, ReadStatus, ReplicatedLog};
use nodewright::protocol::replicated_map::{CHANNEL, Get, MapState, ReplicatedMap, Transaction};
use nodewright::sim::check::Violation;
use nodewright::sim::{FaultClass, NodeIndex, RunResult, Setup, SurvivingDisk, World};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(Copies)]
}

struct Copies;

/// The creation time of all files of a simulated node.
#[derive(Default)]
pub struct CreationTime(AtomicU64);

impl CreationTime {
    /// Makes the node's folder a copy.
    pub fn renew(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl FileFacts for CreationTime {
    fn created(&self, _: &str) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed))
    }
}

const DURABILITY: &str = "durability";
const PUT_BACK: &str = "a copy lacks an acknowledged write";
const MOVED: &str = "a majority has moved";
const TIMEOUT: Duration = Duration::from_secs(3);

impl Scenario for Copies {
    fn name(&self) -> String {
        "log.copies".into()
    }

    fn about(&self) -> &'static str {
        "moved folders serve again, and older copies of folders erase no acknowledged write"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        2..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &[Goal { what: PUT_BACK, by: &[] }, Goal { what: MOVED, by: &[] }]
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &[PlantedBug { name: "copies-trusted", property: DURABILITY, about: "a copy is taken for the member" }]
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut world = World::with_separate_randomness(setup.seed);
        let births: Vec<Arc<CreationTime>> = (0..setup.nodes).map(|_| Arc::default()).collect();
        let has_joiners: bool = world.rng().bool();
        for (at, (name, born)) in NAMES.iter().zip(births.iter().cloned()).enumerate() {
            let config = Config { files: planted.is_none().then_some(born as _), ..Config::default() }
                .machine(CHANNEL, || Box::new(MapState::default()));
            let stack =
                ComponentStack::default().with(move || ReplicatedLog::new(config.clone())).with(ReplicatedMap::default);
            _ = if has_joiners && at > 0 { world.add_joiner(name, stack) } else { world.add_node(name, stack) };
        }
        world.run_for(millis(15_000));

        let mut run = CopiesRun { setup, world, births, is_done: Vec::new(), put_back: 0, moved: 0 };
        (0..setup.calls.min(20)).for_each(|_| run.step());
        let verdict: Result<(), Violation> = run.judge();
        let mut outcome = RunResult::from((run.world, verdict));
        outcome.counts.extend([(PUT_BACK, run.put_back), (MOVED, run.moved)]);
        outcome
    }
}

struct CopiesRun<'a> {
    setup: &'a Setup,
    world: World,
    births: Vec<Arc<CreationTime>>,
    /// Whether each write was acknowledged. Its position is its key.
    is_done: Vec<bool>,
    put_back: u64,
    moved: u64,
}

impl CopiesRun<'_> {
    fn any_node(&mut self) -> NodeIndex {
        NodeIndex(self.world.rng().usize(..self.setup.nodes))
    }

    fn write(&mut self, node: NodeIndex) -> bool {
        let put = Transaction::default().put(self.is_done.len().to_string(), "value");
        let command = postcard::to_vec(&put).expect("plain values").into();
        let is_done: bool = self.world.call(node, Propose { channel: CHANNEL, command, key: None }, TIMEOUT).is_ok();
        self.is_done.push(is_done);
        is_done
    }

    fn start_copy(&mut self, node: NodeIndex) {
        self.births[node.0].renew();
        self.world.restart(node, true);
    }

    fn step(&mut self) {
        let node: NodeIndex = self.any_node();
        match self.world.rng().u32(..10) {
            0 if self.setup.faults.has(FaultClass::Crash) => {
                self.world.crash(node);
                self.world.restart(node, true);
            }
            1 if self.setup.faults.has(FaultClass::Partition) => self.world.partition(&[node]),
            2 | 3 => self.world.heal(),
            4 => self.move_some(),
            5 | 6 => self.put_back(),
            _ => _ = self.write(node),
        }
        let pause: Duration = millis(1 << self.world.rng().u32(..13));
        self.world.run_for(pause);
    }

    /// Stops some nodes together, and starts copies of their newest folders.
    fn move_some(&mut self) {
        let mut nodes: Vec<NodeIndex> = self.world.all().collect();
        self.world.rng().shuffle(&mut nodes);
        nodes.truncate(self.world.rng().usize(1..=self.setup.nodes));
        self.moved += u64::from(2 * nodes.len() > self.setup.nodes);
        nodes.iter().for_each(|node| self.world.crash(*node));
        nodes.iter().for_each(|node| self.start_copy(*node));
    }

    /// Copies a folder, writes without some nodes, and lets the copy meet these first.
    fn put_back(&mut self) {
        // Only the first node returns to the past, so each write stays on another disk.
        let node = NodeIndex(0);
        self.world.heal();
        self.world.run_for(millis(4000));
        let status = self.world.call(node, ReadStatus, TIMEOUT).unwrap_or_default();
        if status.voters.len() < self.setup.nodes || status.leader.is_none() {
            return;
        }
        self.world.snapshot_disk(node);
        let mut side: Vec<NodeIndex> = self.world.all().skip(1).collect();
        self.world.rng().shuffle(&mut side);
        side.truncate((self.setup.nodes - 1) / 2);
        self.world.partition(&side);
        self.world.run_for(millis(2000));
        self.put_back += u64::from(self.write(node));
        self.world.crash(node);
        side.push(node);
        self.world.partition(&side);
        self.births[node.0].renew();
        self.world.restart_with(node, SurvivingDisk::Older);
        self.world.run_for(millis(3000));
        self.write(node);
    }

    fn judge(&mut self) -> Result<(), Violation> {
        chaos::end(&mut self.world);
        self.world.run_for(millis(20_000));
        let nodes: Vec<NodeIndex> = self.world.all().collect();
        let mut failure: Result<(), Violation> = Ok(());
        for node in nodes {
            let keys = (0..self.is_done.len()).map(|key| key.to_string().into()).collect();
            match self.world.call(node, Get { keys, level: Consistency::Linearizable }, TIMEOUT) {
                Ok(found) => {
                    if let Some(key) =
                        found.value.iter().zip(&self.is_done).position(|(it, done)| *done && it.is_none())
                    {
                        return Err(Violation::new(DURABILITY, format!("{node:?} lacks the key {key}")));
                    }
                }
                Err(error) => {
                    let why: Option<String> = self.world.call(node, ReadStatus, TIMEOUT).unwrap_or_default().unusable;
                    failure =
                        Err(Violation::new("termination", format!("{node:?}: {}", why.unwrap_or(error.to_string()))));
                }
            }
        }
        failure
    }
}
