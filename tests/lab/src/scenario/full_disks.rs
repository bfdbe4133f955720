//! Writers fill all disks, several times. Reads and deletions must go on, and deleting must make room.
//!
//! In half of the rounds, another program takes the free space first. Nodes crash at any moment, also all at once.

use super::stacks::{NAMES, millis};
use super::{Goal, PlantedBug, Scenario, chaos};
use nodewright::CallError;
use nodewright::component::{ComponentStack, DiskOp};
use nodewright::error::{Effect, ErrorKind};
use nodewright::id::Kind;
use nodewright::protocol::replicated_log::{self as log, Consistency, Mutant, Propose, ReplicatedLog};
use nodewright::protocol::replicated_map::{CHANNEL, Get, MapState, ReplicatedMap, Transaction};
use nodewright::sim::check::Violation;
use nodewright::sim::{DiskFaults, EventCounts, FaultClass, FaultPlan, NodeIndex, RunResult, Setup, World};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(FullDisks)]
}

struct FullDisks;

const WAY_OUT: &str = "deleting makes room";
const TIMEOUT: Duration = Duration::from_secs(15);
const SEGMENT_BYTES: u64 = 128 << 10;

impl Scenario for FullDisks {
    fn name(&self) -> String {
        "log.full".into()
    }

    fn about(&self) -> &'static str {
        "with all disks full, reads and deletions work, and deleting makes room"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        1..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &[
            Goal { what: "refusals", by: &[] },
            Goal { what: "disks filled from outside", by: &[] },
            Goal { what: "all crashed at once", by: &[FaultClass::Crash] },
        ]
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &[PlantedBug { name: "no-ballast", property: WAY_OUT, about: "new data takes the last bytes of a disk" }]
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut world = World::with_separate_randomness(setup.seed);
        let (snapshot_bytes, mutant) = (world.rng().u64(20_000..300_000), planted.map(|_| Mutant::NoDiskReserve));
        let config = log::Config { segment_bytes: SEGMENT_BYTES, snapshot_bytes, mutant, ..log::Config::default() }
            .machine(CHANNEL, || Box::new(MapState::default()));
        let stack =
            ComponentStack::default().with(move || ReplicatedLog::new(config.clone())).with(ReplicatedMap::default);
        NAMES[..setup.nodes].iter().for_each(|name| _ = world.add_node(name, stack.clone()));
        let space = world.rng().u64(200_000..600_000);
        for node in world.all() {
            let more = world.rng().u64(..space / 20);
            world.set_disk_space(node, Some(space + more));
        }
        let disk = DiskFaults { spared: 0.8, reordered: 0.5, torn: 0.5, ..DiskFaults::none() };
        world.set_faults(FaultPlan { disk, ..FaultPlan::default() });
        world.run_for(millis(3000));
        let mut run = FullRun { setup, world, counts: EventCounts::new(), exists: BTreeMap::new() };
        let result = (0..setup.calls.div_ceil(10)).try_for_each(|_| run.round());
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.extend(run.counts);
        outcome
    }
}

struct FullRun<'a> {
    setup: &'a Setup,
    world: World,
    counts: EventCounts,
    /// Whether each key must exist; `None` after an unknown outcome.
    exists: BTreeMap<String, Option<bool>>,
}

impl FullRun<'_> {
    fn round(&mut self) -> Result<(), Violation> {
        let outsider_comes = self.world.rng().bool().then(|| self.world.rng().usize(5..30));
        let mut failures = 0;
        for write in 0.. {
            if outsider_comes == Some(write) {
                // A compaction sets the disk reserve free. A program that takes it at that moment is outside the promise.
                self.world.run_for(millis(3000));
                *self.counts.entry("disks filled from outside").or_default() += 1;
                self.as_outsider(&DiskOp::Append { name: "file".into(), bytes: vec![1; 1 << 20].into() });
            }
            let node = self.any_node();
            match self.put(node) {
                Err(error @ CallError::Refused(_)) if error.kind() == ErrorKind::NoSpace => break,
                Err(error) if failures == 30 => {
                    return Err(Violation::new(WAY_OUT, format!("no refusal, but: {error}")));
                }
                // A minority without disk reserve fails each write, but another node takes the next one.
                done => failures = if done.is_ok() { 0 } else { failures + 1 },
            }
            self.may_crash(60);
        }
        *self.counts.entry("refusals").or_default() += 1;
        self.may_crash(2);
        self.compare()?;
        let keys = Vec::from_iter(self.exists.iter().filter(|it| *it.1 != Some(false)).map(|it| it.0.clone()));
        for keys in keys.chunks(10) {
            let deletion = keys.iter().fold(Transaction::default(), |all, key| all.delete(key.clone()));
            self.insist("a deletion", |run, node| run.commit(node, &deletion))?;
            self.exists.extend(keys.iter().map(|key| (key.clone(), Some(false))));
            self.may_crash(15);
        }
        self.insist("a write after the deletions", Self::put)?;
        self.as_outsider(&DiskOp::Remove { name: "file".into() });
        self.world.run_for(millis(3000));
        self.compare()
    }

    fn as_outsider(&mut self, op: &DiskOp) {
        let (sync, sync_dir) = (DiskOp::Sync { name: "file".into() }, DiskOp::SyncDir { name: String::new() });
        for node in self.world.all() {
            for op in [op, &sync, &sync_dir] {
                let _ = self.world.use_disk(node, Kind::of("outsider"), op.clone()); // it takes what fits
            }
        }
    }

    fn any_node(&mut self) -> NodeIndex {
        NodeIndex(self.world.rng().usize(..self.setup.nodes))
    }

    fn may_crash(&mut self, one_in: u32) {
        if !self.setup.faults.has(FaultClass::Crash) || self.world.rng().u32(..one_in) > 0 {
            return;
        }
        let node = self.any_node();
        self.world.run_until(|world| world.has_unsynced_writes(node), millis(1500));
        // No file system gives a block to two files. The simulated one would, if a crash undid a release of the disk reserve.
        for node in self.world.all() {
            for op in [DiskOp::Sync { name: "ballast".into() }, DiskOp::SyncDir { name: String::new() }] {
                let _ = self.world.use_disk(node, Kind::of(log::NAME), op); // it may be used up
            }
        }
        if self.world.rng().bool() {
            return chaos::crash_all(&mut self.world, &mut self.counts);
        }
        self.world.crash(node);
        self.world.restart(node, true);
    }

    fn commit(&mut self, node: NodeIndex, transaction: &Transaction) -> Result<(), CallError> {
        let command = postcard::to_vec(transaction).expect("plain values").into();
        self.world.call(node, Propose { channel: CHANNEL, command, key: None }, TIMEOUT).map(drop)
    }

    fn put(&mut self, node: NodeIndex) -> Result<(), CallError> {
        let (key, bytes) = (self.exists.len().to_string(), self.world.rng().usize(1..5000));
        let done = self.commit(node, &Transaction::default().put(key.clone(), vec![7; bytes]));
        let effect = done.as_ref().err().map_or(Effect::Done, CallError::effect);
        self.exists.insert(key, (effect != Effect::Unknown).then_some(effect == Effect::Done));
        done
    }

    /// Tries the nodes in turn, because a minority may have used up its disk reserve. Chance could pick only that minority.
    fn insist<T>(
        &mut self,
        what: &str,
        attempt: impl Fn(&mut Self, NodeIndex) -> Result<T, CallError>,
    ) -> Result<T, Violation> {
        let first = self.any_node();
        let mut outcome = attempt(self, first);
        for turn in 1..=15 {
            outcome = outcome.or_else(|_| {
                self.world.run_for(millis(1000));
                attempt(self, NodeIndex((first.0 + turn) % self.setup.nodes))
            });
        }
        outcome.map_err(|error| Violation::new(WAY_OUT, format!("{what} fails: {error}")))
    }

    fn compare(&mut self) -> Result<(), Violation> {
        for keys in Vec::from_iter(self.exists.clone()).chunks(100) {
            let found = self.insist("a read", |run, node| {
                let keys = keys.iter().map(|(key, _)| key.clone().into()).collect();
                run.world.call(node, Get { keys, level: Consistency::Linearizable }, TIMEOUT)
            })?;
            if let Some((key, _)) = keys.iter().zip(found.value).find(|(key, found)| key.1 == Some(found.is_none())) {
                return Err(Violation::new("durability", format!("the map contradicts {key:?}")));
            }
        }
        Ok(())
    }
}
