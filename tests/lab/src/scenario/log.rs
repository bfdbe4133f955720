//! The replicated log under faults of the network, the nodes and their disks.
//!
//! Users propose, broadcast and read on all nodes. Meanwhile the network partitions, and any number of nodes pause
//! and crash. Disks tear, lose and reject writes, and one may be wiped or damaged. In half of the worlds, one or two new
//! nodes join and crash like the initial members. Then the faults stop, and the cluster must recover.
//!
//! The state machine is a *register* that appends each command to a list.
//! A read therefore returns all applied commands in their order.

mod growth;
pub(super) mod judge;
mod register;
mod rollbacks;

use super::changes::{Changes, older_copies};
use super::stacks::{NAMES, chosen, millis};
use super::{Goal, PlantedBug, Scenario, chaos};
use bytes::Bytes;
use nodewright::base::invariants;
use nodewright::base::time::Time;
use nodewright::component::{ComponentStack, DiskDone, DiskOp};
use nodewright::error::CallError;
use nodewright::id::{Kind, NodeId};
use nodewright::protocol::replicated_log::{
    Config, Consistency, LogVote, Mutant, NAME, Propose, Query, ReadDate, ReadStatus, RemoveMember, ReplicaStatus,
    SnapshotInstalled, VOTERS_MAX,
};
use nodewright::sim::check::Violation;
use nodewright::sim::{
    CallTicket, EventCounts, FaultClass, FaultPlan, NodeIndex, RecurringFault, RunResult, Setup, SimTraceEvent,
    SurvivingDisk, World,
};
use register::CommandRegister;
use std::ops::RangeInclusive;
use std::time::Duration;

pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(LogScenario), Box::new(growth::Growth), Box::new(rollbacks::Rollbacks)]
}

struct LogScenario;

const ONE_TIME: &str = "one time";

const CRASHING: &[FaultClass] = &[FaultClass::Crash];

const GOALS: [Goal; 28] = [
    Goal { what: "wall clocks set", by: CRASHING },
    Goal { what: "dates read", by: CRASHING },
    Goal { what: "files rotten", by: CRASHING },
    Goal { what: "files unreadable", by: CRASHING },
    Goal { what: "files missing", by: CRASHING },
    Goal { what: "files put back", by: CRASHING },
    Goal { what: "files shortened", by: CRASHING },
    Goal { what: "log_file_damaged", by: CRASHING },
    Goal { what: "needed copies damaged", by: CRASHING },
    Goal { what: "levels raised", by: CRASHING },
    Goal { what: "disks older", by: CRASHING },
    Goal { what: "log_leader", by: &[] },
    Goal { what: "acknowledged", by: &[] },
    Goal { what: "reads", by: &[] },
    Goal { what: "unknown outcomes", by: &[FaultClass::Crash, FaultClass::Partition] },
    Goal { what: "log_snapshot_installed", by: CRASHING },
    Goal { what: "log_torn_tail", by: CRASHING },
    Goal { what: "writes torn", by: CRASHING },
    Goal { what: "first writes of a new log torn", by: CRASHING },
    Goal { what: "writes lost", by: CRASHING },
    Goal { what: "disk errors", by: CRASHING },
    Goal { what: "disks wiped", by: CRASHING },
    Goal { what: "members replaced", by: CRASHING },
    Goal { what: "joiners", by: &[] },
    Goal { what: "joiners vote", by: &[] },
    Goal { what: "joiners learn", by: &[] },
    Goal { what: "all crashed at once", by: CRASHING },
    Goal { what: "partitions", by: &[FaultClass::Partition] },
];

const MUTANTS: [(PlantedBug, Mutant); 12] = [
    (
        PlantedBug { name: "own-clock-trusted", property: ONE_TIME, about: "one wall clock is the cluster's time" },
        Mutant::OwnClockTrusted,
    ),
    (
        PlantedBug { name: "extent-ignored", property: "durability", about: "a shortened log counts as a torn write" },
        Mutant::ExtentIgnored,
    ),
    (
        PlantedBug {
            name: "sync-dropped",
            property: "terms only rise",
            about: "what rests on a sync leaves before it, also acknowledgements",
        },
        Mutant::SyncDropped,
    ),
    (
        PlantedBug {
            name: "vote-not-persisted",
            property: "votes are kept",
            about: "a vote is not written, so that a new life votes once more",
        },
        Mutant::VoteNotPersisted,
    ),
    (
        PlantedBug {
            name: "lease-read",
            property: "linearizability",
            about: "a leader reads without asking a majority",
        },
        Mutant::LeaseRead,
    ),
    (
        PlantedBug {
            name: "applied-twice",
            property: "no duplication",
            about: "a proposal that comes again is done again",
        },
        Mutant::ApplyTwice,
    ),
    (
        PlantedBug {
            name: "ack-before-majority",
            property: "durability",
            about: "a leader acknowledges what it alone has",
        },
        Mutant::AckBeforeMajority,
    ),
    (
        PlantedBug {
            name: "snapshot-unsynced",
            property: "honest disks serve",
            about: "the log is truncated behind a snapshot that was not synced",
        },
        Mutant::SnapshotUnsynced,
    ),
    (
        PlantedBug { name: "term-forgotten", property: "votes are kept", about: "a new life forgets term and vote" },
        Mutant::TermForgotten,
    ),
    (
        PlantedBug {
            name: "segment-torn",
            property: "votes are kept",
            about: "a segment that replaces the log is written in place",
        },
        Mutant::SegmentTorn,
    ),
    (
        PlantedBug {
            name: "votes-early",
            property: invariants::PROMISES_ARE_DURABLE,
            about: "a vote leaves before its sync",
        },
        Mutant::VotesEarly,
    ),
    (
        PlantedBug {
            name: "empty-entries-dropped",
            property: invariants::NO_GAP,
            about: "the first entry of a leader is not applied",
        },
        Mutant::EmptyEntriesDropped,
    ),
];

const PLANTED: [PlantedBug; MUTANTS.len()] = super::bugs_of(&MUTANTS);

/// Names of the joining nodes.
const JOINERS: [&str; 2] = ["zeta", "eta"];

/// How long users wait for an answer.
const TIMEOUT: Duration = millis(3000);

/// The longest wait of a link before it sends lost frames again.
const LINK_SILENCE_MAX: Duration = millis(32_000);

/// The channel of the register.
const CHANNEL: Kind = Kind::of("register");

/// Returns the settings of a log node, tuned for short runs: small segments, many snapshots.
fn config(mutant: Option<Mutant>) -> Config {
    Config { segment_bytes: 4096, snapshot_bytes: 2500, traced: true, mutant, ..Config::default() }
        .machine(CHANNEL, || Box::new(CommandRegister::default()))
}

fn stack(mutant: Option<Mutant>, changes: &Changes) -> ComponentStack {
    ComponentStack { factories: vec![changes.log(config(mutant))] }
}

/// A call that is not answered yet.
enum Open {
    Append(CallTicket<Propose>),
    Read(CallTicket<Query>),
}

/// A user's call and its outcome.
pub(super) struct LogOperation {
    at: NodeIndex,
    open: Option<Open>,
    asked: Time,
    answered: Time,
    what: UserCall,
}

pub(super) enum UserCall {
    /// The number of a command, and the reply if one was received.
    Append(u64, Option<Result<u64, CallError>>),
    /// The content of the register, if the read succeeded.
    Read(Option<Vec<u64>>),
}

impl Scenario for LogScenario {
    fn name(&self) -> String {
        "log".to_string()
    }

    fn about(&self) -> &'static str {
        "what is acknowledged stands in one order on a majority's disks, and reads show it"
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        1..=5
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut run = LogRun::new(setup, chosen(&MUTANTS, planted));
        let settled = run.chaos().and_then(|()| run.settle());
        let result = judge::judge(&run.world, &run.operations, &run.wiped).and(settled);
        let mut result = result.and_then(|()| run.changes.judge(&mut run.world, &mut run.counts));
        if setup.faults.has(FaultClass::Crash) && run.world.len() <= VOTERS_MAX && run.world.rng().u32(..4) == 0 {
            result = result.and_then(|()| older_copies::put_back(&mut run.world, &mut run.counts));
        }
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.append(&mut run.counts);
        outcome
    }
}

struct LogRun<'a> {
    setup: &'a Setup,
    world: World,
    changes: Changes,
    operations: Vec<LogOperation>,
    next: u64,
    counts: EventCounts,
    /// Nodes whose disk is wiped or damaged.
    wiped: Vec<NodeIndex>,
    faulty: Option<NodeIndex>,
    /// A node that is being removed.
    leaving: Option<NodeIndex>,
    mutant: Option<Mutant>,
    /// The numbers of the calls before which a node joins.
    joins: Vec<usize>,
}

impl<'a> LogRun<'a> {
    fn new(setup: &'a Setup, mutant: Option<Mutant>) -> Self {
        let mut world = World::with_separate_randomness(setup.seed);
        let changes = Changes::new(setup.seed).sometimes_old(setup);
        let mut drawn = world.rng().fork();
        for name in &NAMES[..setup.nodes] {
            world.add_node(name, stack(mutant, &changes));
        }
        let drawn = faults(setup, &mut drawn);
        world.run_for(millis(4000));
        let faulty = chaos::faulty_machine(&mut world, setup, setup.nodes);
        world.set_faults(drawn);
        let mut joins = Vec::new();
        if world.rng().bool() {
            joins = (0..world.rng().usize(1..=2)).map(|_| world.rng().usize(0..=setup.calls)).collect();
        }
        let (counts, wiped, operations) = (EventCounts::new(), Vec::from_iter(faulty), Vec::new());
        LogRun { setup, world, changes, operations, next: 1, counts, wiped, faulty, leaving: None, mutant, joins }
    }

    fn chaos(&mut self) -> Result<(), Violation> {
        let longest = self.setup.chaos(millis(600)).as_nanos() as u64;
        let crashes = self.setup.faults.has(FaultClass::Crash);
        // A world may lose only one disk, and later on another fault has mostly taken it.
        if crashes && self.world.rng().u32(..3) == 0 {
            self.damage_needed_copy();
        }
        for call in 0..self.setup.calls {
            self.join(call);
            self.changes.strike(&mut self.world);
            for _ in 0..self.world.rng().usize(1..=6) {
                let there = self.world.all().count();
                let at = NodeIndex(self.world.rng().usize(0..there));
                if self.world.rng().u32(0..4) == 0 { self.read(at) } else { self.append(at) }
            }
            let pause = Duration::from_nanos(self.world.rng().u64(0..=longest));
            self.world.run_for(pause);
            self.collect();
            match self.world.rng().u32(0..24) {
                0 if crashes => chaos::crash_all(&mut self.world, &mut self.counts),
                1 if crashes => self.wipe(),
                2 if crashes => self.remove(),
                3 | 4 if crashes => self.crash_before_sync(),
                5 if crashes => self.crash_while_log_is_replaced(),
                6 if crashes => self.damage_needed_copy(),
                _ => {}
            }
            self.replace();
            self.check_date()?;
        }
        self.join(self.setup.calls);
        self.changes.replace_old_program(&mut self.world);
        chaos::end(&mut self.world);
        Ok(())
    }

    /// Checks that the date on the faulty machine is at most 2 s ahead of the fastest right clock.
    fn check_date(&mut self) -> Result<(), Violation> {
        let Some(node) = self.faulty.filter(|node| self.world.is_up(*node) && !self.world.is_paused(*node)) else {
            return Ok(());
        };
        let incarnation = self.world.incarnation(node);
        let date = self.world.call(node, ReadDate, millis(100)).ok();
        let Some(date_ms) = date.filter(|_| self.world.incarnation(node) == incarnation) else {
            return Ok(());
        };
        *self.counts.entry("dates read").or_insert(0) += 1;
        let records = self.world.trace().records().iter();
        let jumped: u64 = records.map(|it| if let SimTraceEvent::Jumped(nanos) = it.what { nanos } else { 0 }).sum();
        let latest_ms = (self.world.now().0 + jumped) / 1_000_000 + 2000;
        if date_ms > latest_ms {
            return Err(Violation::new(ONE_TIME, format!("{node:?} has the date {date_ms} ms, after {latest_ms} ms")));
        }
        Ok(())
    }

    /// Adds the nodes that are scheduled to join before this call.
    fn join(&mut self, call: usize) {
        for _ in self.joins.extract_if(.., |at| *at == call) {
            let name = JOINERS[self.world.all().count() - self.setup.nodes];
            self.world.add_joiner(name, stack(self.mutant, &self.changes));
            *self.counts.entry("joiners").or_insert(0) += 1;
        }
    }

    /// Crashes a node between a disk write and its sync.
    fn crash_before_sync(&mut self) {
        let there = self.world.all().count();
        let node = NodeIndex(self.world.rng().usize(0..there));
        self.append(node);
        self.world.run_until(|world| world.has_unsynced_writes(node), millis(500));
        self.world.crash(node);
        self.world.restart(node, true);
    }

    /// Lets a node miss enough entries to need a snapshot. Then crashes the node at one of the writes that follow.
    fn crash_while_log_is_replaced(&mut self) {
        let there = self.world.len();
        let node = NodeIndex(self.world.rng().usize(0..there));
        self.world.crash(node);
        for _ in 0..6 {
            (0..5).for_each(|_| self.append(NodeIndex((node.0 + 1) % there)));
            self.world.run_for(millis(60));
        }
        self.world.restart(node, true);
        let mut seen = self.world.trace().records().len();
        let installs = |world: &World| {
            let records = world.trace().records();
            let mut new = records.iter().skip(std::mem::replace(&mut seen, records.len()));
            new.any(
                |it| matches!(&it.what, SimTraceEvent::Published(event) if event.get::<SnapshotInstalled>().is_some()),
            )
        };
        let is_replaced = self.world.run_until(installs, millis(1000));
        if is_replaced && self.world.rng().bool() && self.world.crash_in_write(node, "log", millis(100)) {
            *self.counts.entry("first writes of a new log torn").or_insert(0) += 1;
        }
        self.world.restart(node, true);
        for _ in 0..2 {
            let moment = millis(8).mul_f64(self.world.rng().f64());
            self.world.run_for(moment);
            self.world.run_until(|world| world.has_unsynced_writes(node), millis(50));
            self.world.crash(node);
            self.world.restart(node, true);
        }
    }

    /// Erases a node's disk, at most once per world, because a majority must keep its synced data.
    fn wipe(&mut self) {
        let there = self.world.all().count();
        let node = NodeIndex(self.world.rng().usize(0..there));
        if self.wiped.is_empty() && self.setup.nodes >= 3 {
            self.wiped.push(node);
            self.world.crash(node);
            self.world.restart_with(node, SurvivingDisk::Nothing);
        }
    }

    /// Writes with a bare majority, and damages one of its nodes. That node then meets only those that lack the writes.
    fn damage_needed_copy(&mut self) {
        if !self.wiped.is_empty() || self.setup.nodes < 3 {
            return;
        }
        let mut nodes = Vec::from_iter(self.world.all());
        self.world.rng().shuffle(&mut nodes);
        let (absent, writers) = nodes.split_at((nodes.len() - 1) / 2);
        self.wiped.push(writers[0]);
        absent.iter().for_each(|node| self.world.crash(*node));
        self.world.run_for(millis(1500));
        (0..3).for_each(|_| self.append(writers[0]));
        self.world.run_for(millis(500));
        self.collect();
        // The last second before a power cut is outside the promise, until the next start has written the extent again.
        let last_vote = self.world.events::<LogVote>(writers[0]).last();
        let has_started = last_vote.is_some_and(|(_, by, _)| by == self.world.incarnation(writers[0]));
        if self.world.is_up(writers[0]) && has_started && self.damage_one_file(writers[0]) {
            self.counts.insert("needed copies damaged", 1);
        }
        writers.iter().for_each(|node| self.world.crash(*node));
        nodes[..=absent.len()].iter().for_each(|node| self.world.restart(*node, true));
        self.world.run_for(millis(2500));
        self.append(writers[0]);
        self.world.run_for(millis(300));
        self.read(writers[0]);
        self.world.run_for(millis(300));
        self.collect();
        nodes.iter().for_each(|node| self.world.restart(*node, true));
    }

    /// Damages one file of the node, and returns whether that has worked. Mostly, the node stops and loses the end of
    /// its log, because a random file is seldom that one.
    fn damage_one_file(&mut self, node: NodeIndex) -> bool {
        let (log, folder) = (Kind::of(NAME), DiskOp::List { name: "log".into() });
        let Ok(DiskDone::List(mut segments)) = self.world.use_disk(node, log, folder) else {
            return self.world.damage_file(node);
        };
        let Some((newest, _)) = segments.pop().filter(|_| self.world.rng().u32(..4) > 0) else {
            return self.world.damage_file(node);
        };
        self.world.stop(node);
        // A power cut right after the stop could undo the last writes of the extent, which is outside the promise.
        if self.world.use_disk(node, log, DiskOp::Sync { name: "EXTENT".into() }).is_err() {
            return false;
        }
        // The disk may fail the next steps after they took effect. No other file is damaged then: below level 3, a log
        // that loses both its end and its extent is outside the promise.
        let name = format!("log/{newest}");
        if segments.is_empty() || self.world.rng().bool() {
            let bytes = self.world.rng().u64(70..300); // the header stays
            // Without the sync, the next crash could bring the lost bytes back.
            return self.world.shorten_file(node, log, &name, bytes)
                && self.world.use_disk(node, log, DiskOp::Sync { name }).is_ok();
        }
        self.world.remove_file(node, log, &name)
            && self.world.use_disk(node, log, DiskOp::SyncDir { name: "log".into() }).is_ok()
    }

    /// Requests the removal of a node from the group. Its disk is wiped later.
    fn remove(&mut self) {
        let there = self.world.all().count();
        let (leaving, by) = (self.world.rng().usize(0..there), self.world.rng().usize(0..there));
        if self.wiped.is_empty() && self.setup.nodes >= 3 {
            self.wiped.push(NodeIndex(leaving));
            self.leaving = Some(NodeIndex(leaving));
            let node = self.world.incarnation(NodeIndex(leaving)).node;
            self.world.call_later(NodeIndex(by), RemoveMember { node }, TIMEOUT);
        }
    }

    /// A node that has left comes back with an empty disk.
    fn replace(&mut self) {
        let Some(leaving) = self.leaving else { return };
        let node = self.world.incarnation(leaving).node;
        for other in self.world.all().filter(|other| *other != leaving) {
            let status = status(&mut self.world, other);
            let members = status.iter().flat_map(|status| status.voters.iter().chain(&status.learners));
            // An applied removal is final, even if this replica lags behind.
            let (known, there) = members.fold((false, false), |(_, there), it| (true, there || it.node == node));
            if known && !there {
                self.leaving = None;
                self.counts.insert("members replaced", 1);
                self.world.crash(leaving);
                self.world.restart_with(leaving, SurvivingDisk::Nothing);
                return;
            }
        }
    }

    fn append(&mut self, at: NodeIndex) {
        let number = self.next;
        self.next += 1;
        let length = if number.is_multiple_of(5) { 700 } else { 24 };
        let mut command = number.to_le_bytes().to_vec();
        command.resize(length, number as u8);
        let propose = Propose { channel: CHANNEL, command: command.into(), key: None };
        let open = Open::Append(self.world.call_later(at, propose, TIMEOUT));
        self.opened(at, open, UserCall::Append(number, None));
    }

    fn read(&mut self, at: NodeIndex) {
        let query = Query { channel: CHANNEL, query: Bytes::new(), level: Consistency::Linearizable };
        let open = Open::Read(self.world.call_later(at, query, TIMEOUT));
        self.opened(at, open, UserCall::Read(None));
    }

    fn opened(&mut self, at: NodeIndex, open: Open, what: UserCall) {
        let asked = self.world.now();
        self.operations.push(LogOperation { at, open: Some(open), asked, answered: asked, what });
    }

    /// Collects the available replies.
    fn collect(&mut self) {
        let now = self.world.now();
        for operation in &mut self.operations {
            let there = match (&operation.open, &mut operation.what) {
                (Some(Open::Append(pending)), UserCall::Append(_, outcome)) => {
                    *outcome = self.world.outcome(pending).map(|answer| answer.map(|done| done.index));
                    outcome.is_some()
                }
                (Some(Open::Read(pending)), UserCall::Read(seen)) => {
                    let answer = self.world.outcome(pending);
                    let there = answer.is_some();
                    *seen = answer.and_then(Result::ok).map(|it| register::numbers(&it.reply));
                    there
                }
                _ => false,
            };
            if there {
                (operation.open, operation.answered) = (None, now);
            }
        }
    }

    /// After the faults have stopped, checks that a leader is elected, all replicas rejoin, and requests succeed.
    fn settle(&mut self) -> Result<(), Violation> {
        let nodes: Vec<NodeIndex> = self.world.all().collect();
        let mut whole = false;
        if self.leaving.is_some() {
            self.world.run_for(millis(3000)); // let the removal request time out
        }
        for _ in 0..60 {
            self.world.run_for(millis(500));
            for node in &nodes {
                self.world.restart(*node, true); // nodes that gave up are started again
            }
            self.replace();
            whole = self.is_whole(&nodes);
            if whole {
                break;
            }
        }
        self.collect();
        if !whole {
            let told: Vec<String> = nodes.iter().map(|node| format!("{:?}", self.world.inspect(*node))).collect();
            let why = format!("after all faults stopped, the group is not whole: {told:#?}");
            return Err(Violation::new("termination", why));
        }
        if self.serves(&nodes).is_err() {
            // A lane that lost frames before the faults ended stays silent until its next retransmission.
            self.world.run_for(LINK_SILENCE_MAX);
            self.serves(&nodes)?;
        }
        let count = |wanted: fn(&UserCall) -> bool| self.operations.iter().filter(|it| wanted(&it.what)).count() as u64;
        self.counts.insert("acknowledged", count(|it| matches!(it, UserCall::Append(_, Some(Ok(_))))));
        self.counts.insert("reads", count(|it| matches!(it, UserCall::Read(Some(_)))));
        let unknown = |it: &UserCall| matches!(it, UserCall::Append(_, None | Some(Err(_))));
        self.counts.insert("unknown outcomes", count(unknown));
        Ok(())
    }

    /// Checks that a write and two reads succeed on each node.
    fn serves(&mut self, nodes: &[NodeIndex]) -> Result<(), Violation> {
        for node in nodes {
            self.append(*node);
            self.read(*node);
        }
        self.world.run_for(millis(3000));
        self.collect();
        for node in nodes {
            self.read(*node);
        }
        self.world.run_for(millis(3000));
        self.collect();
        let last = self.operations.iter().rev().take(3 * nodes.len());
        for operation in last {
            match &operation.what {
                UserCall::Append(_, Some(Ok(_))) | UserCall::Read(Some(_)) => {}
                UserCall::Append(number, outcome) => {
                    return Err(Violation::new("termination", format!("{number} at {:?}: {outcome:?}", operation.at)));
                }
                UserCall::Read(None) => {
                    return Err(Violation::new("termination", format!("a read at {:?} is not answered", operation.at)));
                }
            }
        }
        Ok(())
    }

    /// Returns whether up to `VOTERS_MAX` nodes are voters, the rest are learners, and all have the same state.
    fn is_whole(&mut self, nodes: &[NodeIndex]) -> bool {
        let mut seen = Vec::new();
        let voters = nodes.len().min(VOTERS_MAX);
        for node in nodes {
            match status(&mut self.world, *node) {
                Some(status) if status.voters.len() == voters && status.leader.is_some() => seen.push(status),
                _ => return false,
            }
        }
        let joined: Vec<NodeId> =
            nodes[self.setup.nodes..].iter().map(|node| self.world.incarnation(*node).node).collect();
        let vote = joined.iter().filter(|node| seen[0].voters.iter().any(|it| it.node == **node)).count();
        self.counts.insert("joiners vote", vote as u64);
        self.counts.insert("joiners learn", (joined.len() - vote) as u64);
        seen.iter().all(|status| {
            let all = status.voters.len() + status.learners.len() == nodes.len();
            all && (status.applied, status.hash) == (seen[0].applied, seen[0].hash)
        })
    }
}

/// Returns what `node` knows about the log, or `None` while the node is down or paused.
pub(super) fn status(world: &mut World, node: NodeIndex) -> Option<ReplicaStatus> {
    // A call to a paused node would let the world run until the deadline.
    if !world.is_up(node) || world.is_paused(node) {
        return None;
    }
    world.call(node, ReadStatus, millis(100)).ok()
}

/// Draws a fault plan in which all nodes may crash. The log relies only on disks keeping their synced data.
pub(super) fn faults(setup: &Setup, rng: &mut fastrand::Rng) -> FaultPlan {
    let drawn = setup.draw(rng, setup.nodes);
    let faults = match rng.u32(0..3) {
        0 => FaultPlan {
            crashes: Some(RecurringFault { every: millis(rng.u64(300..1500)), lasting: millis(300) }),
            crashes_between_effects: true,
            down_max: setup.nodes,
            ..drawn
        },
        _ => drawn,
    };
    setup.faults.allow(faults)
}
