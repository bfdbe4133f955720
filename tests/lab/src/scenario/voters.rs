//! The voters of a delivery change as entries of the log, under random faults.
//!
//! The cluster starts with three nodes, and up to four others join during the run, so two may stay without a vote. They
//! take the votes of silent voters. Sometimes a member is removed and added again with an empty disk. Meanwhile all
//! members broadcast. Then the faults stop, all nodes become members, and each node broadcasts once more.

use super::delivery::judge;
use super::exclusions::is_being_excluded;
use super::log::status;
use super::stacks::{EXCLUDE_AFTER, NAMES, against, chosen, joined, last_words, millis, missing, no_fault};
use super::{Goal, PlantedBug, Scenario, chaos};
use nodewright::component::{ComponentStack, Factory};
use nodewright::id::Kind;
use nodewright::protocol::delivery::{Broadcast, Config, Delivery, Mutant};
use nodewright::protocol::failure_detector::{self as detector, Detector};
use nodewright::protocol::membership::{self, MemberSet, Membership, VoterSet};
use nodewright::protocol::replicated_log::{self as log, Propose, RemoveMember, ReplicatedLog, VOTERS_MAX};
use nodewright::sim::check::{self, DeliveryHistory, Violation};
use nodewright::sim::{
    DiskFaults, EventCounts, FaultClass, FaultPlan, NodeIndex, RunResult, Setup, SurvivingDisk, World,
};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The one scenario.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(VotersScenario)]
}

struct VotersScenario;

const VOTES_PASSED_ON: Goal = Goal { what: "votes passed on", by: &[] };
const GOALS: [Goal; 9] = [
    Goal { what: "lists with learners", by: &[] },
    VOTES_PASSED_ON,
    Goal { what: "lists of voters", by: &[] },
    Goal { what: "joiners", by: &[] },
    Goal { what: "removed", by: &[] },
    Goal { what: "taken in again", by: &[] },
    Goal { what: "log_snapshot_installed", by: &[FaultClass::Crash, FaultClass::Partition] },
    Goal { what: "crashes", by: &[FaultClass::Crash] },
    Goal { what: "partitions", by: &[FaultClass::Partition] },
];

const MUTANTS: [(PlantedBug, Mutant); 1] = [(
    PlantedBug { name: "first-copy", property: "uniform agreement", about: "delivers at the first copy" },
    Mutant::DeliverFirstCopy,
)];

const PLANTED: [PlantedBug; 1] = [MUTANTS[0].0];

/// Names of the joining nodes.
const JOINERS: [&str; 4] = ["zeta", "eta", "theta", "iota"];
/// The initial and minimum number of voters. Every voter set must tolerate one failure.
const VOTERS_MIN: usize = 3;

fn stack(rung: Delivery, mutant: Option<Mutant>) -> ComponentStack {
    let config = move || Config { absent_after: millis(60_000), voters_from_log: true, ..Config::new(rung) };
    let broadcast = Factory::new(move || match mutant {
        Some(mutant) => Broadcast::mutant(config(), mutant),
        None => Broadcast::new(config()),
    });
    let members = membership::Config { voters_from_log: true, ..membership::Config::new(EXCLUDE_AFTER) };
    let small = || log::Config {
        segment_bytes: 4096,
        snapshot_bytes: 2500,
        replace_after: millis(1000),
        ..log::Config::default()
    };
    ComponentStack {
        factories: vec![
            Factory::new(|| Detector::new(detector::Config::phi(8.0, millis(200)))),
            Factory::new(move || Membership::new(members)),
            Factory::new(move || ReplicatedLog::new(small())),
            broadcast,
        ],
    }
}

impl Scenario for VotersScenario {
    fn name(&self) -> String {
        "voters".into()
    }

    fn about(&self) -> &'static str {
        "what anyone delivered, every correct node delivers, while the voters change as entries of the log"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        VOTERS_MIN..=VOTERS_MIN + JOINERS.len()
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn reaches(&self, goal: &Goal, setup: &Setup) -> bool {
        goal.applies(setup) && (*goal != VOTES_PASSED_ON || setup.nodes > VOTERS_MAX)
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut run = VotersRun::new(setup, chosen(&MUTANTS, planted));
        run.chaos();
        let result =
            run.gather().and_then(|()| run.lose_broadcast()).and_then(|()| run.outage()).and_then(|()| run.judge());
        let lists = run.world.all().map(|node| run.world.events::<VoterSet>(node).count() as u64).max();
        run.counts.insert("lists of voters", lists.unwrap_or(0).saturating_sub(1));
        run.count_learners();
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.append(&mut run.counts);
        outcome
    }
}

struct VotersRun<'a> {
    setup: &'a Setup,
    rung: Delivery,
    mutant: Option<Mutant>,
    world: World,
    counts: EventCounts,
    /// The numbers of the calls before which a node joins.
    joins: Vec<usize>,
    /// The node that is being removed and will be added again.
    leaving: Option<NodeIndex>,
    removed: bool,
}

impl<'a> VotersRun<'a> {
    fn new(setup: &'a Setup, mutant: Option<Mutant>) -> Self {
        let mut world = World::with_separate_randomness(setup.seed);
        let mut drawn = world.rng().fork();
        let rungs = [Delivery::Uniform, Delivery::UniformFifo, Delivery::UniformCausal, Delivery::ReliableCausal];
        let rung = if mutant.is_some() { Delivery::Uniform } else { rungs[drawn.usize(0..rungs.len())] };
        for name in &NAMES[..VOTERS_MIN] {
            world.add_node(name, stack(rung, mutant));
        }
        // A voter counts as failed until it has joined under its current voter set.
        world.set_ready_check(move |world, node| match world.inspect_row(node, rung.name(), "joined") {
            Some(row) => row == "yes" && !is_being_excluded(world, node) || row.ends_with("does not vote"),
            None => false,
        });
        // No disk faults: they would end incarnations in addition to the tolerated crashes.
        let drawn_faults = FaultPlan { disk: DiskFaults::none(), disk_kept: 1.0, ..setup.draw(&mut drawn, 1) };
        world.run_for(millis(3000));
        world.set_faults(drawn_faults);
        let joins = (VOTERS_MIN..setup.nodes).map(|_| drawn.usize(0..=setup.calls)).collect();
        VotersRun { setup, rung, mutant, world, counts: EventCounts::new(), joins, leaving: None, removed: false }
    }

    fn count_learners(&mut self) {
        let lists: Vec<&MemberSet> = self.world.events::<MemberSet>(NodeIndex(0)).map(|(.., list)| list).collect();
        let loses_vote = |pair: &&[&MemberSet]| pair[1].learners.iter().any(|node| pair[0].votes(*node));
        self.counts.insert("lists with learners", lists.iter().filter(|it| !it.learners.is_empty()).count() as u64);
        self.counts.insert("votes passed on", lists.windows(2).filter(loses_vote).count() as u64);
    }

    fn any(&mut self) -> NodeIndex {
        let there = self.world.all().count();
        NodeIndex(self.world.rng().usize(0..there))
    }

    /// Whether this node may broadcast.
    fn votes(&mut self, node: NodeIndex) -> bool {
        let row = self.world.inspect_row(node, self.rung.name(), "joined");
        row.is_some_and(|row| !row.contains("vote"))
    }

    fn broadcast(&mut self, body: String) {
        let at = self.any();
        if self.votes(at) {
            self.world.broadcast(at, self.rung.kind(), body);
        }
    }

    fn chaos(&mut self) {
        let longest = self.setup.chaos(millis(600)).as_nanos() as u64;
        for call in 0..self.setup.calls {
            self.join(call);
            for n in 0..self.world.rng().usize(1..=3) {
                self.broadcast(format!("m{call}.{n}"));
            }
            self.fill_log();
            if self.world.rng().u32(0..6) == 0 {
                self.remove();
            }
            let pause = Duration::from_nanos(self.world.rng().u64(0..=longest));
            self.world.run_for(pause);
            self.take_in_again();
        }
        self.join(self.setup.calls);
        chaos::end(&mut self.world);
    }

    fn join(&mut self, call: usize) {
        for _ in self.joins.extract_if(.., |at| *at == call) {
            let name = JOINERS[self.world.all().count() - VOTERS_MIN];
            self.world.add_joiner(name, stack(self.rung, self.mutant));
            *self.counts.entry("joiners").or_insert(0) += 1;
        }
    }

    /// Proposes filler data, so that the log gets compacted into snapshots.
    fn fill_log(&mut self) {
        let (at, command) = (self.any(), vec![7; 600].into());
        self.world.call_later(at, Propose { channel: Kind::of("nobody"), command, key: None }, millis(3000));
    }

    /// Requests the removal of a voter, if enough other voters have joined.
    fn remove(&mut self) {
        let (leaving, by) = (self.any(), self.any());
        if self.leaving.is_some() {
            return;
        }
        let voters = status(&mut self.world, by).map_or(0, |status| status.voters.len());
        let others: Vec<NodeIndex> = self.world.all().filter(|node| *node != leaving).collect();
        let rung = self.rung;
        let counted = others.into_iter().filter(|node| joined(&mut self.world, *node, rung)).count();
        if voters > VOTERS_MIN && counted >= VOTERS_MIN {
            (self.leaving, self.removed) = (Some(leaving), true);
            *self.counts.entry("removed").or_insert(0) += 1;
            let node = self.world.incarnation(leaving).node;
            self.world.call_later(by, RemoveMember { node }, millis(3000));
        }
    }

    /// Restarts a removed node with an empty disk.
    fn take_in_again(&mut self) {
        let Some(leaving) = self.leaving else { return };
        let node = self.world.incarnation(leaving).node;
        let others: Vec<NodeIndex> = self.world.all().filter(|other| *other != leaving).collect();
        for other in others {
            let Some(status) = status(&mut self.world, other) else { continue };
            let mut members = status.voters.iter().chain(&status.learners).peekable();
            if members.peek().is_some() && members.all(|member| member.node != node) {
                self.leaving = None;
                *self.counts.entry("taken in again").or_insert(0) += 1;
                self.world.crash(leaving);
                self.world.restart_with(leaving, SurvivingDisk::Nothing);
                return;
            }
        }
    }

    /// In some worlds, a node is cut off, broadcasts and crashes. With uniform delivery, it must not have delivered.
    fn lose_broadcast(&mut self) -> Result<(), Violation> {
        let may = [FaultClass::Crash, FaultClass::Partition].into_iter().all(|class| self.setup.faults.has(class));
        if !may || self.world.rng().u32(0..4) > 0 {
            return Ok(());
        }
        let lonely = self.any();
        self.world.partition(&[lonely]);
        self.world.broadcast(lonely, self.rung.kind(), "heard by nobody");
        self.world.run_for(millis(100));
        self.world.crash(lonely);
        self.world.heal();
        self.gather()
    }

    /// If there are learners, a node stays silent long enough to lose its vote. Then all send their final broadcasts.
    fn outage(&mut self) -> Result<(), Violation> {
        if self.world.len() > VOTERS_MAX {
            let silent = self.any();
            if self.world.rng().bool() {
                self.world.crash(silent)
            } else {
                self.world.partition(&[silent])
            }
            for call in 0..self.world.rng().u32(10..30) {
                self.broadcast(format!("outage {call}"));
                self.world.run_for(millis(200));
            }
            self.world.heal();
            self.gather()?;
        }
        let members = self.world.len();
        last_words(&mut self.world, members, self.rung.kind());
        Ok(())
    }

    /// Waits until all nodes are members and have joined.
    fn gather(&mut self) -> Result<(), Violation> {
        for _ in 0..60 {
            self.world.run_for(millis(500));
            self.take_in_again();
            for node in self.world.all() {
                self.world.restart(node, true);
            }
            if self.all_vote() {
                self.world.run_for(EXCLUDE_AFTER + millis(1500));
            }
            if self.all_vote() {
                return Ok(());
            }
        }
        let told: Vec<String> = self.world.all().map(|node| format!("{:?}", self.world.inspect(node))).collect();
        Err(Violation::new("termination", format!("after all faults stopped, not everyone votes: {told:#?}")))
    }

    fn all_vote(&mut self) -> bool {
        let nodes: Vec<NodeIndex> = self.world.all().collect();
        let (voters, learners) = (nodes.len().min(VOTERS_MAX), nodes.len().saturating_sub(VOTERS_MAX));
        nodes.into_iter().all(|node| {
            let mut row = |name| self.world.inspect_row(node, self.rung.name(), name);
            row("voters seen") == Some(format!("{voters} of {voters}"))
                && row("members without a vote").unwrap_or("0".into()) == learners.to_string()
                && joined(&mut self.world, node, self.rung)
        })
    }

    fn judge(&self) -> Result<(), Violation> {
        no_fault(&self.world)?;
        let trace = self.world.trace();
        let history = DeliveryHistory::of(trace, self.rung.kind()).reporting(trace, &missing);
        judge(self.rung, &history.listening(self.world.observers(), true))?;
        if self.removed || self.world.len() > VOTERS_MAX {
            return Ok(()); // each node excludes a node without a vote on its own, without a majority
        }
        check::decided_by_majority(trace, &self.world.voters(), &against)
    }
}
