//! Tests the document store under random faults. Users write, read, page, watch and retry on all nodes, during
//! partitions, crashes and torn disk writes. Then the faults stop, and the cluster must recover.
//!
//! | file | what |
//! |---|---|
//! | `users` | simulated users, their requests and the replies |
//! | `collection_watcher` | reconstructs the collection at each index from watched changes |
//! | `judge` | the checked properties |

mod collection_watcher;
mod judge;
mod users;

use super::log::faults;
use super::stacks::{NAMES, chosen, millis};
use super::{Goal, PlantedBug, Scenario, chaos};
use crate::scenario::changes::Changes;
use collection_watcher::Watcher;
use nodewright::base::invariants;
use nodewright::component::{ComponentStack, Factory};
use nodewright::protocol::replicated_log::{self as log, Config};
use nodewright::service::documents::{CHANNEL, DocumentState, DocumentStore, IndexSpec, Mutant, StoreLimits};
use nodewright::sim::check::{Violation, all_hold};
use nodewright::sim::{EventCounts, FaultClass, NodeIndex, RunResult, Setup, SurvivingDisk, World};
use std::ops::RangeInclusive;
use std::time::Duration;
use users::StoreUsers;

/// The one scenario.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(DocumentsScenario)]
}

struct DocumentsScenario;

const CRASHING: &[FaultClass] = &[FaultClass::Crash];

const GOALS: [Goal; 16] = [
    Goal { what: "log_leader", by: &[] },
    Goal { what: "writes done", by: &[] },
    Goal { what: "writes refused", by: &[] },
    Goal { what: "writes unknown", by: &[FaultClass::Crash, FaultClass::Partition] },
    Goal { what: "asked again by key", by: &[] },
    Goal { what: "writes by filter", by: &[] },
    Goal { what: "reads", by: &[] },
    Goal { what: "session reads", by: &[] },
    Goal { what: "reads by index", by: &[] },
    Goal { what: "further pages", by: &[] },
    Goal { what: "cursors expired", by: &[] },
    Goal { what: "changes watched", by: &[] },
    Goal { what: "histories gone", by: &[] },
    Goal { what: "log_snapshot_installed", by: CRASHING },
    Goal { what: "log_torn_tail", by: CRASHING },
    Goal { what: "all crashed at once", by: CRASHING },
];

/// A bug in the store (on all nodes, or on the first one alone), or under it.
#[derive(Clone, Copy)]
pub(super) enum StoreMutant {
    Store(Mutant),
    OfOne(Mutant),
    Log(log::Mutant),
}

const MUTANTS: [(PlantedBug, StoreMutant); 13] = [
    (
        PlantedBug {
            name: "read-without-quorum",
            property: "linearizability",
            about: "a read is answered from whatever its node has",
        },
        StoreMutant::Store(Mutant::ReadStale),
    ),
    (
        PlantedBug {
            name: "lease-read",
            property: "linearizability",
            about: "a leader reads without asking a majority",
        },
        StoreMutant::Log(log::Mutant::LeaseRead),
    ),
    (
        PlantedBug { name: "applied-twice", property: "exactly once", about: "a write that comes again is done again" },
        StoreMutant::Log(log::Mutant::ApplyTwice),
    ),
    (
        PlantedBug {
            name: "index-not-updated",
            property: "index and scan agree",
            about: "an index is not kept up when a document is patched",
        },
        StoreMutant::Store(Mutant::IndexStale),
    ),
    (
        PlantedBug { name: "watch-late", property: "watch without gap", about: "a watch resumes one index late" },
        StoreMutant::Store(Mutant::WatchLate),
    ),
    (
        PlantedBug { name: "unique-blind", property: "one holder", about: "a unique index keeps nothing out" },
        StoreMutant::Store(Mutant::UniqueBlind),
    ),
    (
        PlantedBug { name: "half-a-batch", property: "atomicity", about: "a batch that is refused is not taken back" },
        StoreMutant::Store(Mutant::HalfBatch),
    ),
    (
        PlantedBug {
            name: "cursor-unpinned",
            property: "pages show one state",
            about: "later pages show the state as it is by then",
        },
        StoreMutant::Store(Mutant::CursorUnpinned),
    ),
    (
        PlantedBug { name: "one-replica-differs", property: "log agreement", about: "one node takes no batch back" },
        StoreMutant::OfOne(Mutant::HalfBatch),
    ),
    (
        PlantedBug {
            name: "snapshot-unsynced",
            property: "honest disks serve",
            about: "the log is truncated behind a snapshot that was not synced",
        },
        StoreMutant::Log(log::Mutant::SnapshotUnsynced),
    ),
    (
        PlantedBug {
            name: "filter-unchecked",
            property: "writes by filter",
            about: "a write by filter ignores documents that changed since the filter was evaluated",
        },
        StoreMutant::Store(Mutant::FilterUnchecked),
    ),
    (
        PlantedBug {
            name: "local-limits",
            property: "equal replays",
            about: "a replica decides entries by its own memory budget",
        },
        StoreMutant::Log(log::Mutant::LocalLimits),
    ),
    (
        PlantedBug {
            name: "index-drifts",
            property: invariants::EQUALS_RECOUNT,
            about: "an index keeps old entries, also where no query looks",
        },
        StoreMutant::Store(Mutant::IndexStale),
    ),
];

const PLANTED: [PlantedBug; MUTANTS.len()] = super::bugs_of(&MUTANTS);

/// Returns the components of a document store node, with small limits for short runs.
fn stack(bug: Option<StoreMutant>, first: bool, history_max: usize, changes: &Changes) -> ComponentStack {
    let (store, log) = match bug {
        Some(StoreMutant::Store(mutant)) => (Some(mutant), None),
        Some(StoreMutant::OfOne(mutant)) => (first.then_some(mutant), None),
        Some(StoreMutant::Log(mutant)) => (None, Some(mutant)),
        None => (None, None),
    };
    let limits = StoreLimits {
        history_max,
        build_step: 3,
        examined_in_place: 4,
        pins_max: 3,
        mutant: store,
        ..StoreLimits::default()
    };
    let config = move || {
        let small =
            Config { segment_bytes: 16384, snapshot_bytes: 8000, traced: true, mutant: log, ..Config::default() };
        small.machine(CHANNEL, move || Box::new(DocumentState::new(limits)))
    };
    let names = users::COLLECTIONS.map(str::to_string).to_vec();
    let service = Factory::new(move || DocumentStore::new(names.clone()).planted(store));
    ComponentStack { factories: vec![changes.log(config()), service] }
}

impl Scenario for DocumentsScenario {
    fn name(&self) -> String {
        "documents".to_string()
    }

    fn about(&self) -> &'static str {
        "documents are written once, read as they are, paged as they were, watched without a gap"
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
        let mut run = DocumentsRun::new(setup, chosen(&MUTANTS, planted));
        run.chaos();
        let settled = run.settle();
        let watched = run.watcher.last_known(&run.users);
        let result = all_hold([judge::judge(&run.world, &run.users, &run.watcher, &run.wiped), settled, watched]);
        let replays = run.changes.judge(&mut run.world, &mut run.counts);
        // Different replays break other properties too. A run reports one, and a planted bug names its own.
        let is_aimed = planted.is_some_and(|bug| bug.property == "equal replays");
        let result = all_hold(if is_aimed { [replays, result] } else { [result, replays] });
        run.count();
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.append(&mut run.counts);
        outcome
    }
}

struct DocumentsRun<'a> {
    setup: &'a Setup,
    world: World,
    changes: Changes,
    users: StoreUsers,
    watcher: Watcher,
    counts: EventCounts,
    wiped: Vec<NodeIndex>,
}

impl<'a> DocumentsRun<'a> {
    fn new(setup: &'a Setup, bug: Option<StoreMutant>) -> Self {
        let mut world = World::with_separate_randomness(setup.seed);
        let changes = Changes::new(setup.seed);
        let mut drawn = world.rng().fork();
        let history_max = if world.rng().bool() { 8 } else { 4096 };
        for (at, name) in NAMES[..setup.nodes].iter().enumerate() {
            world.add_node(name, stack(bug, at == 0, history_max, &changes));
        }
        let drawn = faults(setup, &mut drawn);
        world.run_for(millis(4000));
        let mut users = StoreUsers::new(setup.nodes);
        users.open(&mut world);
        let faulty = chaos::faulty_machine(&mut world, setup, setup.nodes);
        world.set_faults(drawn);
        DocumentsRun {
            setup,
            world,
            changes,
            users,
            watcher: Watcher::default(),
            counts: EventCounts::new(),
            wiped: Vec::from_iter(faulty),
        }
    }

    fn chaos(&mut self) {
        let longest = self.setup.chaos(millis(600)).as_nanos() as u64;
        let crashes = self.setup.faults.has(FaultClass::Crash);
        for call in 0..self.setup.calls {
            for _ in 0..self.world.rng().usize(1..=6) {
                self.users.ask_something(&mut self.world);
            }
            if call == self.setup.calls / 3 {
                self.users.create_index(&mut self.world, "docs", IndexSpec::over(["tag"]));
            }
            let pause = Duration::from_nanos(self.world.rng().u64(0..=longest));
            self.changes.strike(&mut self.world);
            self.run_for(pause);
            match self.world.rng().u32(0..30) {
                0 if crashes => chaos::crash_all(&mut self.world, &mut self.counts),
                1 if crashes => self.wipe(),
                _ => {}
            }
        }
        chaos::end(&mut self.world);
    }

    fn run_for(&mut self, time: Duration) {
        chaos::run_sliced(&mut self.world, time, millis(40), |world| {
            self.users.collect(world);
            self.watcher.go_on(world);
        });
    }

    /// Erases a node's disk, at most once per world, so that a majority keeps its synced data.
    fn wipe(&mut self) {
        let node = NodeIndex(self.world.rng().usize(0..self.setup.nodes));
        if self.wiped.is_empty() && self.setup.nodes >= 3 {
            self.wiped.push(node);
            self.world.crash(node);
            self.world.restart_with(node, SurvivingDisk::Nothing);
        }
    }

    /// After the faults have stopped, checks that all replicas rejoin and answer requests.
    fn settle(&mut self) -> Result<(), Violation> {
        let nodes: Vec<NodeIndex> = self.world.all().collect();
        let mut whole = false;
        for _ in 0..60 {
            self.run_for(millis(500));
            for node in &nodes {
                self.world.restart(*node, true); // nodes that gave up are started again
            }
            whole = self.is_whole(&nodes);
            if whole {
                break;
            }
        }
        self.run_for(millis(4000)); // let pending calls finish
        if !whole {
            let told: Vec<String> = nodes.iter().map(|node| format!("{:?}", self.world.inspect(*node))).collect();
            let why = format!("after all faults stopped, the group is not whole: {told:#?}");
            return Err(Violation::new("termination", why));
        }
        for node in &nodes {
            self.users.ask_all(&mut self.world, *node);
            self.run_for(millis(2000));
            if self.users.is_waiting() {
                return Err(Violation::new("termination", format!("{node:?} answers no more")));
            }
        }
        self.run_for(millis(2000));
        Ok(())
    }

    fn is_whole(&mut self, nodes: &[NodeIndex]) -> bool {
        let mut seen = Vec::new();
        for node in nodes {
            if !self.world.is_up(*node) {
                return false;
            }
            match self.world.call(*node, log::ReadStatus, millis(100)) {
                Ok(status) if status.voters.len() == nodes.len() && status.leader.is_some() => seen.push(status),
                _ => return false,
            }
        }
        seen.iter().all(|status| (status.applied, status.hash) == (seen[0].applied, seen[0].hash))
    }

    fn count(&mut self) {
        self.users.count(&mut self.counts);
        self.counts.insert("changes watched", self.watcher.told);
        self.counts.insert("histories gone", self.watcher.gone);
    }
}
