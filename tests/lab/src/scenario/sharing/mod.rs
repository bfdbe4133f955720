//! Picture sharing under random faults. One viewer looks on three machines, while the owner grants, changes and revokes.
//!
//! Besides the random faults, the scenario strikes at the worst moment: while a peer opens a view. Viewers also restart with
//! an old or empty disk, and one node of the cluster may lose its disk. Some looks go in steps, as on the page and in
//! the command, and half of these deliveries break off. A virtual second is two days on the cluster's clock.

mod judge;
pub mod stacks;
mod users;

use super::changes::Changes;
use super::log::faults;
use super::stacks::{chosen, millis};
use super::{Goal, PlantedBug, Scenario, chaos};
use judge::{AT_MOST_N, NO_LOST_VIEW, REQUESTS_END, REVOCATION, SAME_COUNT, SHARES_COUNTED, stuck};
use nodewright::service::sharing::peer::ViewOpening;
use nodewright::service::sharing::{directory, peer};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, NodeIndex, RunResult, Setup, SimTraceEvent, SurvivingDisk, World};
use std::ops::RangeInclusive;
use users::SharingUsers;

pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(SharingScenario)]
}

struct SharingScenario;

const GOALS: [Goal; 9] = [
    Goal { what: "deliveries broken", by: &[] },
    Goal { what: "displays during faults", by: &[] },
    Goal { what: "revocations", by: &[] },
    Goal { what: "looks unknown", by: &[FaultClass::Partition] },
    Goal { what: "connections broken", by: &[FaultClass::Partition] },
    Goal { what: "views lost in crashes", by: &[FaultClass::Crash] },
    Goal { what: "crashes between effects", by: &[FaultClass::Crash] },
    Goal { what: "disks older", by: &[FaultClass::Crash] },
    Goal { what: "disks lost", by: &[FaultClass::Crash] },
];

type Mutants = (Option<directory::Mutant>, Option<peer::Mutant>);

macro_rules! mutants {
    ($($name:literal, $property:ident, $about:literal => $mutants:expr;)*) => {
        const PLANTED: &[PlantedBug] = &[$(PlantedBug { name: $name, property: $property, about: $about }),*];
        const MUTANTS: &[(PlantedBug, Mutants)] =
            &[$((PlantedBug { name: $name, property: $property, about: $about }, $mutants)),*];
    };
}

mutants! {
    "ticket-opens-twice", AT_MOST_N, "two devices can open the same ticket"
        => (Some(directory::Mutant::TicketOpensTwice), None);
    "grant-resets-count", AT_MOST_N, "a changed grant starts with no used view"
        => (Some(directory::Mutant::GrantResetsCount), None);
    "share-without-count", SHARES_COUNTED, "a reservation is not recorded"
        => (Some(directory::Mutant::ShareWithoutCount), None);
    "revocation-ignored", REVOCATION, "a revocation is acknowledged, but ignored"
        => (Some(directory::Mutant::RevocationIgnored), None);
    "repetition-applied", NO_LOST_VIEW, "a repeated command is applied again"
        => (Some(directory::Mutant::RepetitionApplied), None);
    "requests-wait-forever", REQUESTS_END, "waiting requests never expire"
        => (Some(directory::Mutant::RequestsWaitForever), None);
    "refusal-ignored", AT_MOST_N, "a peer displays a ticket that the directory did not open"
        => (None, Some(peer::Mutant::RefusalIgnored));
    "late-view-dropped", NO_LOST_VIEW, "a peer drops a view that opens after the caller's deadline"
        => (None, Some(peer::Mutant::LateViewDropped));
    "view-taken-twice", AT_MOST_N, "a peer gives a kept view to two callers"
        => (None, Some(peer::Mutant::ViewTakenTwice));
    "stale-counts", SAME_COUNT, "the owner's mirror ignores used views"
        => (None, Some(peer::Mutant::StaleCounts));
}

impl Scenario for SharingScenario {
    fn name(&self) -> String {
        "sharing".into()
    }

    fn about(&self) -> &'static str {
        "a grant of N views gives at most N displays on all devices; only a crash before the display loses a view"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let (mut world, mut counts) = (World::with_separate_randomness(setup.seed), EventCounts::new());
        let result = run(&mut world, setup, chosen(MUTANTS, planted).unwrap_or_default(), &mut counts);
        let mut outcome = RunResult::from((world, result));
        outcome.counts.extend(counts.into_iter().filter(|(_, count)| *count > 0));
        outcome
    }
}

fn run(world: &mut World, setup: &Setup, mutants: Mutants, counts: &mut EventCounts) -> Result<(), Violation> {
    let plan = faults(setup, &mut world.rng().fork());
    let changes = Changes::new(setup.seed);
    let invitation =
        stacks::start_cluster(world, &changes, setup.nodes, |time| time.0 / 5787, mutants.0).map_err(stuck)?;
    let mut users = SharingUsers::start(world, &invitation, mutants.1).map_err(stuck)?;
    super::chaos::faulty_machine(world, setup, setup.nodes);
    world.set_faults(plan);
    for _ in 0..setup.calls {
        users.change_something(world);
        users.look(world);
        changes.strike(world);
        strike(world, setup, &users, counts);
    }
    chaos::end(world);
    for _ in 0..8 {
        world.run_for(millis(1000));
        world.all().for_each(|node| world.restart(node, true)); // nodes that gave up
    }
    users.collect(world);
    counts.insert("displays during faults", users.displays.len() as u64);
    counts.insert("deliveries broken", users.broken_deliveries);
    counts.insert("looks unknown", users.unknown_looks);
    counts.insert("revocations", users.is_revoked.into());
    judge::judge(world, &mut users, counts)?;
    changes.judge(world, counts)
}

/// Lets time pass, perhaps with an aimed fault.
fn strike(world: &mut World, setup: &Setup, users: &SharingUsers, counts: &mut EventCounts) {
    let is_opening = |world: &World| {
        let last = world.trace().records().last().map(|record| &record.what);
        matches!(last, Some(SimTraceEvent::Published(event)) if event.get::<ViewOpening>().is_some())
    };
    if world.rng().bool() {
        world.run_until(is_opening, setup.chaos(millis(500)));
    }
    let (moment, pause) = (millis(15).mul_f64(world.rng().f64()), setup.chaos(millis(1500)).mul_f64(world.rng().f64()));
    world.run_for(moment);
    let (device, node) = (users.devices[world.rng().usize(..3)], NodeIndex(world.rng().usize(..setup.nodes)));
    let (victim, disk) = match world.rng().u32(..24) {
        0..4 if setup.faults.has(FaultClass::Partition) => {
            // The command arrives, but its answer is lost.
            (0..setup.nodes).for_each(|node| world.block(NodeIndex(node), device));
            world.run_for(pause);
            return (0..setup.nodes).for_each(|node| world.unblock(NodeIndex(node), device));
        }
        _ if !setup.faults.has(FaultClass::Crash) => return world.run_for(pause),
        4..7 => (device, SurvivingDisk::All),
        7 => (device, SurvivingDisk::Older),
        8 => (device, SurvivingDisk::Nothing),
        9 => (users.owner, SurvivingDisk::All),
        10 => (node, SurvivingDisk::All),
        11 if super::chaos::has_faulty_machine(setup, setup.nodes) => return world.run_for(pause),
        11 if counts.insert("disks lost", 1).is_none() => (node, SurvivingDisk::Nothing),
        _ => return world.run_for(pause),
    };
    world.crash_between_effects(victim);
    world.run_for(pause);
    world.crash(victim);
    world.restart_with(victim, disk);
}
