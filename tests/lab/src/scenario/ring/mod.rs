//! Tests the file ring under random faults. Users push, read, delete, restore and list files on all nodes.
//! Meanwhile the network partitions, nodes crash, and disks tear writes, fill up and corrupt data.
//! Then the faults stop, and the ring must recover.
//!
//! | file | what |
//! |---|---|
//! | `users` | simulated users, their requests and the replies |
//! | `judge` | the checked properties |
//! | `damage` | corrupted and lost disks, lost packs, bad sectors |

pub mod damage;
mod judge;
mod users;

use super::log::faults;
use super::stacks::{NAMES, chosen, millis};
use super::{Goal, PlantedBug, Scenario, chaos};
use crate::scenario::changes::Changes;
use damage::Damage;
use nodewright::base::invariants;
use nodewright::component::{ComponentStack, Factory};
use nodewright::protocol::failure_detector::{self as detector, Detector};
use nodewright::protocol::replicated_log::Config as LogConfig;
use nodewright::protocol::replicated_map::{CHANNEL, MapState, ReplicatedMap};
use nodewright::service::ring::catalog::{self, Catalog};
use nodewright::service::ring::chunk_store::{self, ChunkStore};
use nodewright::service::ring::member::{Config, Mutant, RingMember};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, FaultPlan, NodeIndex, RunResult, Setup, World};
use std::ops::RangeInclusive;
use std::time::Duration;
use users::RingUsers;

/// The one scenario.
pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(RingScenario)]
}

struct RingScenario;

const CRASHING: &[FaultClass] = &[FaultClass::Crash];

const GOALS: [Goal; 16] = [
    Goal { what: "log_leader", by: &[] },
    Goal { what: "pushes acknowledged", by: &[] },
    Goal { what: "pushes refused", by: &[FaultClass::Crash, FaultClass::Partition] },
    Goal { what: "pushes unknown", by: CRASHING },
    Goal { what: "pushes broken off", by: &[] },
    Goal { what: "streams of several extents", by: &[] },
    Goal { what: "reads", by: &[] },
    Goal { what: "deletions", by: &[] },
    Goal { what: "brought back", by: &[] },
    Goal { what: "files moved", by: &[] },
    Goal { what: "parts rotted", by: &[] },
    Goal { what: "bad sectors", by: &[] },
    Goal { what: "packs lost", by: CRASHING },
    Goal { what: "long outages", by: CRASHING },
    Goal { what: "disks lost", by: CRASHING },
    Goal { what: "all crashed at once", by: CRASHING },
];

/// A mutant of the ring member, of its chunk store, or of the catalog.
#[derive(Clone, Copy)]
pub(super) enum RingMutant {
    Member(Mutant),
    Holder(chunk_store::Mutant),
    Catalog(catalog::Mutant),
}

const MUTANTS: [(PlantedBug, RingMutant); 7] = [
    (
        PlantedBug { name: "never-settles", property: judge::NO_GARBAGE, about: "a push that has failed stays open" },
        RingMutant::Member(Mutant::NeverSettles),
    ),
    (
        PlantedBug {
            name: "ack-before-sync",
            property: judge::READABLE,
            about: "a holder acknowledges a chunk before it is synced",
        },
        RingMutant::Holder(chunk_store::Mutant::PackUnsynced),
    ),
    (
        PlantedBug {
            name: "old-length",
            property: judge::NO_CREATION,
            about: "a read of a replaced file keeps the old length",
        },
        RingMutant::Member(Mutant::OldLength),
    ),
    (
        PlantedBug {
            name: "keeps-incomplete",
            property: judge::NOTHING_STAGED,
            about: "the incomplete chunks of a failed push are never deleted",
        },
        RingMutant::Member(Mutant::KeepsIncomplete),
    ),
    (
        PlantedBug {
            name: "stores-broken-stream",
            property: judge::NO_CREATION,
            about: "a stream that breaks off is stored as far as it came",
        },
        RingMutant::Member(Mutant::StoresBrokenStream),
    ),
    (
        PlantedBug { name: "totals-drift", property: invariants::EQUALS_RECOUNT, about: "removed chunks still count" },
        RingMutant::Catalog(catalog::Mutant::TotalsDrift),
    ),
    (
        PlantedBug {
            name: "index-not-moved",
            property: invariants::ENTRIES_HAVE_RECORDS,
            about: "the index does not follow a compaction",
        },
        RingMutant::Holder(chunk_store::Mutant::IndexNotMoved),
    ),
];

const PLANTED: [PlantedBug; MUTANTS.len()] = super::bugs_of(&MUTANTS);

/// Returns the components of a ring node, tuned for short runs.
fn stack(bug: Option<RingMutant>, copies: u8, undo: Duration, changes: &Changes) -> ComponentStack {
    let (member, holder, in_catalog) = match bug {
        Some(RingMutant::Member(mutant)) => (Some(mutant), None, None),
        Some(RingMutant::Holder(mutant)) => (None, Some(mutant), None),
        Some(RingMutant::Catalog(mutant)) => (None, None, Some(mutant)),
        None => (None, None, None),
    };
    let log = LogConfig { segment_bytes: 16384, snapshot_bytes: 20_000, ..LogConfig::default() };
    let (repair_after, extent_bytes) = (Some(millis(2000)), users::EXTENT_BYTES as u64);
    let config = Config { copies, undo, repair_after, extent_bytes, mutant: member, ..Config::default() };
    let detector = detector::Config::phi(8.0, millis(200));
    ComponentStack {
        factories: vec![
            Factory::new(move || Detector::new(detector)),
            changes.log(
                log.machine(CHANNEL, || Box::new(MapState::default()))
                    .machine(catalog::CHANNEL, move || Box::new(Catalog::default().planted(in_catalog))),
            ),
            Factory::new(ReplicatedMap::default),
            Factory::new(move || {
                ChunkStore::new(chunk_store::Config {
                    pack_bytes: 40_000,
                    visible_parts: true,
                    mutant: holder,
                    ..Default::default()
                })
            }),
            Factory::new(move || RingMember::new(config.clone())),
        ],
    }
}

impl Scenario for RingScenario {
    fn name(&self) -> String {
        "ring".to_string()
    }

    fn about(&self) -> &'static str {
        "acknowledged files are there, bit for bit; others are whole or absent; copies are repaired"
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=5
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut run = RingRun::new(setup, chosen(&MUTANTS, planted));
        run.chaos();
        let result = run.settle().and_then(|()| judge::judge(&mut run));
        let result = result.and_then(|()| run.changes.judge(&mut run.world, &mut run.counts));
        run.damage.count(&mut run.counts);
        run.users.count(&mut run.counts);
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.append(&mut run.counts);
        outcome
    }
}

pub(super) struct RingRun<'a> {
    setup: &'a Setup,
    world: World,
    faults: FaultPlan,
    changes: Changes,
    users: RingUsers,
    counts: EventCounts,
    damage: Damage,
    /// A node that starts late.
    late: Option<NodeIndex>,
    /// Whether the undo time is only 10 s, so that deleted files expire before the run ends.
    short_undo: bool,
}

impl<'a> RingRun<'a> {
    fn new(setup: &'a Setup, bug: Option<RingMutant>) -> Self {
        let mut world = World::with_separate_randomness(setup.seed);
        let changes = Changes::new(setup.seed);
        let mut drawn = world.rng().fork();
        let copies = world.rng().u8(2..=3);
        let short_undo = world.rng().bool();
        let undo = if short_undo { millis(10_000) } else { millis(600_000) };
        for name in &NAMES[..setup.nodes] {
            world.add_node(name, stack(bug, copies, undo, &changes));
        }
        let drawn = faults(setup, &mut drawn);
        let rots = NodeIndex(world.rng().usize(0..setup.nodes));
        // With more than three nodes, a node at any ring position may start after the first files were pushed.
        let late = (setup.nodes > 3 && world.rng().bool()).then(|| NodeIndex(world.rng().usize(0..setup.nodes)));
        if let Some(late) = late {
            world.crash(late);
        }
        world.run_for(millis(6000));
        let mut users = RingUsers::new(setup.nodes);
        users.first(&mut world, late);
        let faulty = chaos::faulty_machine(&mut world, setup, setup.nodes);
        world.set_faults(drawn.clone());
        RingRun {
            setup,
            world,
            faults: drawn,
            changes,
            users,
            counts: EventCounts::new(),
            damage: Damage::new(copies, rots).beside(faulty),
            late,
            short_undo,
        }
    }

    fn chaos(&mut self) {
        let longest = self.setup.chaos(millis(700)).as_nanos() as u64;
        let crashes = self.setup.faults.has(FaultClass::Crash);
        for call in 0..self.setup.calls {
            if call == 2
                && let Some(late) = self.late.take()
            {
                self.world.restart(late, true);
            }
            for _ in 0..self.world.rng().usize(1..=3) {
                self.users.ask_something(&mut self.world);
            }
            let pause = Duration::from_nanos(self.world.rng().u64(0..=longest));
            self.changes.strike(&mut self.world);
            self.run_for(pause);
            match self.world.rng().u32(0..30) {
                0 if crashes => chaos::crash_all(&mut self.world, &mut self.counts),
                1 if crashes => {
                    let node = NodeIndex(self.world.rng().usize(0..self.setup.nodes));
                    self.damage.lose_disk(&mut self.world, node);
                }
                2..=4 => self.damage.rot(&mut self.world),
                5 | 6 if crashes => self.damage.lose_pack(&mut self.world),
                7 => self.damage.spoil_sector(&mut self.world),
                8 if crashes && !self.counts.contains_key("long outages") => self.long_outage(),
                _ => {}
            }
        }
        chaos::end(&mut self.world);
    }

    /// Stops the ring for longer than a key lives, and than the usual time for undo. Only now and then a node stays up
    /// without a majority, because its minutes cost more than the rest of the world.
    fn long_outage(&mut self) {
        let survivor = NodeIndex(self.world.rng().usize(..8 * self.setup.nodes));
        self.world.heal();
        // Restarts that were planned before would end the outage.
        for seconds in [1, 4, 25, 630] {
            self.world.all().filter(|node| *node != survivor).for_each(|node| self.world.crash(node));
            self.world.run_for(Duration::from_secs(seconds));
            self.users.collect(&mut self.world);
        }
        chaos::end(&mut self.world);
        self.world.set_faults(self.faults.clone());
        self.counts.insert("long outages", 1);
    }

    fn run_for(&mut self, time: Duration) {
        chaos::run_sliced(&mut self.world, time, millis(50), |world| self.users.collect(world));
    }

    /// After the faults have stopped, lets pending requests, rebalancing and cleanup finish.
    fn settle(&mut self) -> Result<(), Violation> {
        let nodes: Vec<NodeIndex> = self.world.all().collect();
        self.damage.replace_refused_disk(&mut self.world);
        for _ in 0..20 {
            self.run_for(millis(1000));
            for node in &nodes {
                self.world.restart(*node, true); // nodes that gave up are started again
            }
        }
        if self.setup.faults.has(FaultClass::Crash) && self.world.rng().u32(0..3) == 0 {
            self.users.fail_last_push(&mut self.world);
        }
        judge::talk(&mut self.world, nodes[0], "NODE REBALANCE 50000000\n")?;
        self.run_for(millis(45_000)); // abandoned pushes are aborted
        // Files must stay in place during the checks.
        let told = judge::talk(&mut self.world, nodes[0], "NODE REBALANCE stop\n")?;
        let told = String::from_utf8_lossy(&told).into_owned();
        let moved = told.split(' ').find_map(|word| word.strip_prefix("moved=")?.parse().ok());
        self.counts.insert("files moved", moved.unwrap_or(0));
        self.run_for(millis(3000));
        Ok(())
    }
}
