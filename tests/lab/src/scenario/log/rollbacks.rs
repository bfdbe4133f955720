//! One disk goes back to a snapshot again and again, and sound folders move. The usual faults go on in between, and a
//! snapshot may be from before a node joined, or before the disk was replaced.
//!
//! Each rollback erases writes that only a bare majority has stored, and the node then meets the voters that lack them.
//! A witness is always in reach within 2 s, so no acknowledged write may be lost.

use super::{CRASHING, LogRun, config, faults, judge, status};
use crate::scenario::changes::Changes;
use crate::scenario::copies::CreationTime;
use crate::scenario::stacks::{NAMES, chosen, millis};
use crate::scenario::{Goal, PlantedBug, Scenario, bugs_of};
use nodewright::component::ComponentStack;
use nodewright::protocol::replicated_log::{Config, Mutant, VOTERS_MAX};
use nodewright::sim::check::Violation;
use nodewright::sim::{DiskSnapshot, EventCounts, FaultClass, NodeIndex, RunResult, Setup, SurvivingDisk, World};
use std::ops::RangeInclusive;
use std::sync::Arc;

pub(super) struct Rollbacks;

/// A majority must keep its synced data, so only this node's disk goes back.
const VICTIM: NodeIndex = NodeIndex(0);
const EARLY_WITNESS: &str = "rollbacks beside a witness that lacks the writes";
const LATE_WITNESS: &str = "rollbacks whose witness starts later";
const REPLACED: &str = "disks replaced after their snapshot";
const MOVES: &str = "folders moved";

const fn loses_writes(name: &'static str, about: &'static str) -> PlantedBug {
    PlantedBug { name, property: "durability", about }
}

const MUTANTS: [(PlantedBug, Mutant); 3] = [
    (loses_writes("marks-ignored", "a replica does not check the marks that return"), Mutant::MarksIgnored),
    (loses_writes("marks-not-stored", "a witness forgets the marks when it restarts"), Mutant::MarksNotStored),
    (loses_writes("votes-before-witnesses", "a replica votes as soon as it starts"), Mutant::VotesBeforeWitnesses),
];

const PLANTED: [PlantedBug; MUTANTS.len()] = bugs_of(&MUTANTS);

impl Scenario for Rollbacks {
    fn name(&self) -> String {
        "log.rollbacks".into()
    }

    fn about(&self) -> &'static str {
        "a disk that goes back erases no acknowledged write, and moved folders keep their data"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        2..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &[
            Goal { what: EARLY_WITNESS, by: CRASHING },
            Goal { what: LATE_WITNESS, by: CRASHING },
            Goal { what: MOVES, by: CRASHING },
            Goal { what: REPLACED, by: CRASHING },
        ]
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let short = Setup { calls: setup.calls.min(6), ..*setup };
        let mut run = RollbackRun::new(&short, chosen(&MUTANTS, planted));
        let played = (0..2).try_for_each(|_| run.round());
        let mut log = run.log;
        let settled = played.and_then(|()| log.settle());
        let result = judge::judge(&log.world, &log.operations, &log.wiped).and(settled);
        let mut outcome = RunResult::from((log.world, result));
        outcome.counts.append(&mut log.counts);
        outcome
    }
}

struct RollbackRun<'a> {
    log: LogRun<'a>,
    created: Vec<Arc<CreationTime>>,
}

impl<'a> RollbackRun<'a> {
    fn new(setup: &'a Setup, mutant: Option<Mutant>) -> Self {
        let (mut world, changes) = (World::with_separate_randomness(setup.seed), Changes::new(setup.seed));
        let created: Vec<Arc<CreationTime>> = (0..setup.nodes).map(|_| Arc::default()).collect();
        for (name, created) in NAMES.iter().zip(&created) {
            let config = Config { files: Some(created.clone()), ..config(mutant) };
            world.add_node(name, ComponentStack { factories: vec![changes.log(config)] });
        }
        let log = LogRun {
            setup,
            world,
            changes,
            operations: Vec::new(),
            next: 1,
            counts: EventCounts::new(),
            wiped: vec![VICTIM],
            faulty: None,
            leaving: None,
            mutant,
            joins: Vec::new(),
        };
        RollbackRun { log, created }
    }

    fn round(&mut self) -> Result<(), Violation> {
        let replicas = self.calm()?;
        let early = self.log.world.save_disk(VICTIM);
        let plan = faults(self.log.setup, &mut self.log.world.rng().fork());
        self.log.world.set_faults(plan);
        if self.log.world.len() == self.created.len()
            && self.created.len() < VOTERS_MAX
            && self.log.world.rng().u32(..3) == 0
        {
            self.log.joins.push(0);
        }
        self.log.chaos()?;
        self.keeps_replicas(&replicas, 0)?;
        if !self.log.setup.faults.has(FaultClass::Crash) {
            return Ok(());
        }
        self.move_some();
        self.keeps_replicas(&replicas, 0)?;
        if self.log.world.len() >= 3 && self.log.world.rng().u32(..4) == 0 {
            self.log.world.crash(VICTIM);
            self.log.world.restart_with(VICTIM, SurvivingDisk::Nothing);
            self.count(REPLACED);
            self.keeps_replicas(&replicas, 1)?;
        }
        self.roll_back(early);
        self.keeps_replicas(&replicas, 1)
    }

    /// Waits until all nodes serve and have stored the marks of each other. Returns their replica ids.
    fn calm(&mut self) -> Result<Vec<u64>, Violation> {
        let nodes: Vec<NodeIndex> = self.log.world.all().collect();
        for _ in 0..120 {
            nodes.iter().for_each(|node| self.log.world.restart(*node, true));
            self.log.world.run_for(millis(500));
            if self.log.is_whole(&nodes) {
                self.write(VICTIM, 2000);
                return Ok(nodes.iter().filter_map(|node| Some(status(&mut self.log.world, *node)?.replica)).collect());
            }
        }
        let told: Vec<String> = nodes.iter().map(|node| format!("{:?}", self.log.world.inspect(*node))).collect();
        Err(Violation::new("termination", format!("the group does not become whole: {told:#?}")))
    }

    /// Checks that the nodes from the index `first` on still have their replicas, and so have copied nothing.
    fn keeps_replicas(&mut self, before: &[u64], first: usize) -> Result<(), Violation> {
        let now = self.calm()?;
        match now.get(first..before.len()) == before.get(first..) {
            true => Ok(()),
            false => Err(Violation::new("honest disks serve", format!("the replicas {before:x?} became {now:x?}"))),
        }
    }

    fn write(&mut self, node: NodeIndex, then_ms: u64) {
        (0..3).for_each(|_| self.log.append(node));
        self.log.world.run_for(millis(then_ms));
        self.log.collect();
    }

    fn crash(&mut self, nodes: &[NodeIndex]) {
        nodes.iter().for_each(|node| self.log.world.crash(*node));
    }

    fn start(&mut self, nodes: &[NodeIndex]) {
        nodes.iter().for_each(|node| self.log.world.restart(*node, true));
    }

    fn count(&mut self, what: &'static str) {
        *self.log.counts.entry(what).or_insert(0) += 1;
    }

    /// Stops some nodes in the middle of writes, and starts copies of their folders.
    fn move_some(&mut self) {
        let mut nodes: Vec<NodeIndex> = self.log.world.all().take(self.created.len()).collect();
        self.log.world.rng().shuffle(&mut nodes);
        nodes.truncate(self.log.world.rng().usize(1..=self.log.setup.nodes));
        let moment = self.log.world.rng().u64(..20);
        self.write(nodes[0], moment);
        self.crash(&nodes);
        nodes.iter().for_each(|node| self.created[node.0].renew());
        self.start(&nodes);
        self.count(MOVES);
    }

    fn roll_back(&mut self, early: DiskSnapshot) {
        let mut others: Vec<NodeIndex> = self.log.world.all().skip(1).collect();
        self.log.world.rng().shuffle(&mut others);
        let (absent, writers) = others.split_at(others.len() / 2);
        let has_late_witness = self.log.world.rng().bool();
        let mut snapshot = if self.log.world.rng().bool() { early } else { self.log.world.save_disk(VICTIM) };
        if !has_late_witness {
            if self.log.world.rng().bool() {
                self.crash(&[VICTIM]);
                self.start(&[VICTIM]);
            }
            self.write(VICTIM, 4000);
        }
        self.crash(absent);
        if has_late_witness {
            snapshot = self.log.world.save_disk(VICTIM);
        }
        self.log.world.run_for(millis(2500));
        let moment = if has_late_witness { 3000 } else { self.log.world.rng().u64(20..500) };
        self.write(VICTIM, moment);
        self.crash(&[VICTIM]);
        self.crash(writers);
        if self.log.world.rng().u32(..4) == 0 {
            self.created[VICTIM.0].renew();
        }
        self.log.world.restart_from(VICTIM, snapshot);
        self.start(absent);
        let pause = if has_late_witness { self.log.world.rng().u64(..2000) } else { 5000 };
        self.write(VICTIM, pause);
        // A crash must not end a doubt.
        if !has_late_witness && !absent.is_empty() && self.log.world.rng().bool() {
            self.crash(&[VICTIM]);
            self.start(&[VICTIM]);
            self.write(VICTIM, 5000);
        }
        self.start(&writers[..1]);
        self.write(VICTIM, 4000);
        self.count(if has_late_witness { LATE_WITNESS } else { EARLY_WITNESS });
    }
}
