//! Tests "May I stop this node?": takes the answer, stops the node, and tries all services.
//!
//! A world passes through one state for five calls of the setup. A state has crashed, paused or wiped nodes, one-way links
//! or a partition. The faults stay the same from the question to the end of the comparison.
//!
//! Each *Yes* is compared. A *No* may be too careful while links are broken or a repair runs, so only the other
//! cases are compared.

pub mod cluster;
mod services;

use super::stacks::{NAMES, chosen, millis};
use super::stego::clients::SimulatedClients;
use super::{Goal, PlantedBug, Scenario, chaos};
use cluster::{running, unreadable, writes_work};
use nodewright::overview::{Health, MayStop, Overview, StopAdvice};
use nodewright::protocol::overview::{Mutant, ReadOverview};
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, NodeIndex, RunResult, Setup, World};
use std::ops::RangeInclusive;

pub(super) fn scenarios() -> Vec<Box<dyn Scenario>> {
    vec![Box::new(OverviewScenario), Box::new(services::ServicesScenario)]
}

struct OverviewScenario;

const SERVICES_GO_ON: &str = "services go on after a yes";
const FILES_STAY: &str = "the number of lost files is right";
const NO_HAS_A_CAUSE: &str = "a no has a cause";

const GOALS: [Goal; 5] = [
    Goal { what: "states compared", by: &[] },
    Goal { what: "yes", by: &[] },
    Goal { what: "yes with broken links", by: &[FaultClass::Partition] },
    Goal { what: "no, for files", by: &[FaultClass::Crash] },
    Goal { what: "no, for writes", by: &[FaultClass::Crash] },
];

const PLANTED: [PlantedBug; 3] = [
    PlantedBug { name: "own-vote-counts", property: SERVICES_GO_ON, about: "the node that stops counts as a voter" },
    PlantedBug { name: "files-ignored", property: FILES_STAY, about: "files do not matter for a stop" },
    PlantedBug { name: "spare-voter-needed", property: NO_HAS_A_CAUSE, about: "a stop needs more than a majority" },
];
const MUTANTS: [(PlantedBug, Mutant); 3] =
    [(PLANTED[0], Mutant::OwnVoteCounts), (PLANTED[1], Mutant::FilesIgnored), (PLANTED[2], Mutant::SpareVoterNeeded)];

impl Scenario for OverviewScenario {
    fn name(&self) -> String {
        "overview".into()
    }

    fn about(&self) -> &'static str {
        "the answer to \"May I stop this node?\" agrees with the services after the stop"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        3..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &GOALS
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let mut world = World::with_separate_randomness(setup.seed);
        let copies = [1, 2, 2, 2, 3][world.rng().usize(0..5)];
        // With image tasks, broken links allow fewer answers of yes.
        let has_tasks = setup.seed % 2 == 1;
        cluster::start(&mut world, setup.nodes, copies, has_tasks, chosen(&MUTANTS, planted));
        let files = world.rng().usize(1..=4);
        for file in 0..files {
            let entry = NodeIndex(world.rng().usize(0..setup.nodes));
            cluster::push(&mut world, entry, file);
        }
        let (tasks, counts) = (SimulatedClients::new(setup.nodes), EventCounts::new());
        let mut run = StopRun { setup, world, tasks, counts, files, has_tasks, has_broken_links: false };
        let result = (0..setup.calls.div_ceil(5)).try_for_each(|_| run.next_state());
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.extend(run.counts);
        outcome
    }
}

struct StopRun<'a> {
    setup: &'a Setup,
    world: World,
    tasks: SimulatedClients,
    counts: EventCounts,
    /// Number of files whose push was tried.
    files: usize,
    has_tasks: bool,
    has_broken_links: bool,
}

impl StopRun<'_> {
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn any_running(&mut self) -> NodeIndex {
        let nodes = running(&self.world);
        nodes[self.world.rng().usize(0..nodes.len())]
    }

    fn next_state(&mut self) -> Result<(), Violation> {
        self.inject_faults();
        let (asker, node) = (self.any_running(), self.any_running());
        let overview = self.world.call(asker, ReadOverview, millis(600));
        let overview = overview.map_err(|error| Violation::new("termination", format!("no overview: {error}")))?;
        self.compare(&overview, node)?;
        for node in self.world.all() {
            self.world.resume(node);
        }
        chaos::end(&mut self.world);
        self.world.run_for(millis(2000));
        Ok(())
    }

    fn inject_faults(&mut self) {
        let (crashes, cuts) = (self.setup.faults.has(FaultClass::Crash), self.setup.faults.has(FaultClass::Partition));
        self.has_broken_links = false;
        for _ in 0..self.world.rng().usize(0..=4).min(2) {
            let (node, other, kind) = (self.any_running(), self.any_running(), self.world.rng().u32(0..8));
            match kind {
                0..3 if crashes => self.world.crash(node),
                3 if crashes => self.world.stop(node),
                4 if self.setup.faults.has(FaultClass::Pause) => self.world.pause(node),
                5 if cuts && node != other => self.world.block(node, other),
                6 if cuts => self.world.partition(&[node, other]),
                _ => continue,
            }
            self.has_broken_links |= kind >= 5;
        }
        // An answer can only consider the faults that the failure detectors have noticed.
        self.world.run_for(millis(3500));
        if crashes && !self.counts.contains_key("disks lost") && self.world.rng().u32(0..6) == 0 {
            let (node, pause) = (self.any_running(), millis(self.world.rng().u64(0..1500)));
            self.world.crash(node);
            self.world.restart(node, false);
            self.world.run_for(pause);
            self.count("disks lost");
        }
    }

    fn compare(&mut self, overview: &Overview, node: NodeIndex) -> Result<(), Violation> {
        let row = overview.nodes.iter().find(|row| row.name == NAMES[node.0]);
        let advice = row.map(|row| row.stop.clone()).unwrap_or_default();
        let is_steady = |health, runs: bool| health == Health::Well || health == Health::Down && !runs;
        let is_running = |name: &str| running(&self.world).iter().any(|node| NAMES[node.0] == name);
        let is_exact =
            !self.has_broken_links && overview.nodes.iter().all(|row| is_steady(row.health, is_running(&row.name)));
        let kind = match advice.answer {
            MayStop::Yes if self.has_broken_links => "yes with broken links",
            MayStop::Yes => "yes",
            MayStop::No if is_exact && advice.writes_stop => "no, for writes",
            MayStop::No if is_exact => "no, for files",
            _ => {
                self.count("states not compared");
                return Ok(());
            }
        };
        self.count(kind);
        self.count("states compared");
        let asked_at = self.world.now();
        self.stop_and_try(node, &advice).map_err(|(property, found)| {
            let (asker, headline, name) = (&overview.seen_from, &overview.verdict.headline, NAMES[node.0]);
            Violation::new(
                property,
                format!("{asker} at {asked_at:?}: \"{headline}\"; {name}: {advice:?}; but {found}"),
            )
        })
    }

    fn stop_and_try(&mut self, node: NodeIndex, advice: &StopAdvice) -> Result<(), (&'static str, String)> {
        if self.has_tasks && !advice.writes_stop {
            // These tasks are in progress during the stop.
            (0..2).for_each(|_| self.tasks.begin(&mut self.world));
            chaos::run_sliced(&mut self.world, millis(12), millis(3), |world| self.tasks.go_on(world));
        }
        if self.world.rng().bool() {
            self.world.stop(node)
        } else {
            self.world.crash(node)
        }
        let old_files = (0..self.files).collect();
        self.files += 1;
        match (
            advice.writes_stop,
            writes_work(&mut self.world, self.files - 1, if advice.writes_stop { 3 } else { 20 }),
        ) {
            (true, false) => return Ok(()),
            (true, true) => return Err((NO_HAS_A_CAUSE, "writes work".into())),
            (false, false) => return Err((SERVICES_GO_ON, "writes fail".into())),
            (false, true) => {}
        }
        if !self.tasks_finish() {
            return Err((SERVICES_GO_ON, "image tasks do not finish".into()));
        }
        let lost = self.files_lost_with(node, old_files);
        if lost == advice.files_lost { Ok(()) } else { Err((FILES_STAY, format!("{lost} files were lost"))) }
    }

    fn tasks_finish(&mut self) -> bool {
        let are_done = (1..=1200).any(|step| {
            if step % 60 == 0 {
                self.tasks.time_out(&mut self.world);
            }
            self.tasks.go_on(&mut self.world);
            self.world.run_for(millis(50));
            self.tasks.are_done()
        });
        are_done && self.tasks.misled().next().is_none()
    }

    /// Counts the files that are unreadable now, and readable after a restart of the stopped node.
    fn files_lost_with(&mut self, node: NodeIndex, files: Vec<usize>) -> u64 {
        let without = unreadable(&mut self.world, files);
        if without.is_empty() {
            return 0;
        }
        self.world.restart(node, true);
        self.world.run_for(millis(3000));
        (without.len() - unreadable(&mut self.world, without.clone()).len()) as u64
    }
}
