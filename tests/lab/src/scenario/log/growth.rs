//! A cluster grows from one node, as it does after each restore or recovery.
//!
//! While the new nodes are learners, the only voter is a majority by itself, and wins each election without a message.
//! It crashes several times in this state, mostly while its disk hangs. Users write and read on all nodes meanwhile.

use super::{CRASHING, LogRun, judge, stack, status};
use crate::scenario::stacks::{NAMES, chosen, millis};
use crate::scenario::{Goal, PlantedBug, Scenario, bugs_of};
use nodewright::base::invariants;
use nodewright::protocol::replicated_log::{Mutant, SnapshotInstalled};
use nodewright::sim::{FaultClass, NodeIndex, RunResult, Setup, World};
use std::ops::RangeInclusive;
use std::time::Duration;

pub(super) struct Growth;

const VOTER: NodeIndex = NodeIndex(0);
const CRASHED_AS_LEADER: &str = "a lone voter leads learners, and crashes before its sync";

/// Both have the same cause. The first is found by the invariant, and the second by the entries that the replicas apply.
const MUTANTS: [(PlantedBug, Mutant); 2] = [
    (
        PlantedBug {
            name: "leads-early",
            property: invariants::LEADER_TERM_IS_DURABLE,
            about: "a leader sends entries before its term is synced",
        },
        Mutant::LeadsEarly,
    ),
    (
        PlantedBug {
            name: "term-led-twice",
            property: "log agreement",
            about: "a lone voter forgets a term in which it has sent entries, and leads it again",
        },
        Mutant::LeadsEarly,
    ),
];

const PLANTED: [PlantedBug; MUTANTS.len()] = bugs_of(&MUTANTS);

impl Scenario for Growth {
    fn name(&self) -> String {
        "log.growth".into()
    }

    fn about(&self) -> &'static str {
        "a lone voter and its learners keep one history through crashes"
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        2..=5
    }

    fn goals(&self) -> &'static [Goal] {
        &[Goal { what: CRASHED_AS_LEADER, by: CRASHING }]
    }

    fn mutants(&self) -> &'static [PlantedBug] {
        &PLANTED
    }

    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let founders = Setup { nodes: 1, calls: setup.calls.min(5), ..*setup };
        let mut run = LogRun::new(&founders, chosen(&MUTANTS, planted));
        run.joins.clear();
        run.append(VOTER);
        for name in &NAMES[1..setup.nodes] {
            run.world.add_joiner(name, stack(run.mutant, &run.changes));
        }
        // The first joiner that has the state is a learner until the leader's next round.
        let has_state = |world: &World, node| world.events::<SnapshotInstalled>(node).next().is_some();
        run.world.run_until(|world| world.all().any(|node| has_state(world, node)), millis(5000));
        if setup.faults.has(FaultClass::Crash) {
            for _ in 0..run.world.rng().u32(1..=2) {
                run.restart_with_hanging_disk();
            }
            run.restart_and_serve();
        }
        let settled = run.chaos().and_then(|()| run.settle());
        let result = judge::judge(&run.world, &run.operations, &run.wiped).and(settled);
        let mut outcome = RunResult::from((run.world, result));
        outcome.counts.append(&mut run.counts);
        outcome
    }
}

impl LogRun<'_> {
    fn restart_voter(&mut self) {
        self.world.crash(VOTER);
        self.world.set_sync_time(VOTER, Duration::ZERO);
        self.world.restart(VOTER, true);
    }

    /// The disk hangs from a moment between the start and the first election, which is at least 500 ms later.
    fn restart_with_hanging_disk(&mut self) {
        self.restart_voter();
        self.world.run_for(millis(400));
        self.world.set_sync_time(VOTER, millis(10_000));
        self.append(VOTER);
        self.world.run_for(millis(2500));
        self.collect();
        if status(&mut self.world, VOTER).is_some_and(|it| it.leads && it.voters.len() == 1 && !it.learners.is_empty())
        {
            *self.counts.entry(CRASHED_AS_LEADER).or_insert(0) += 1;
        }
    }

    /// Writes at the earliest moment, and then reads everywhere, before the replicas compare their histories.
    fn restart_and_serve(&mut self) {
        self.restart_voter();
        self.append(VOTER);
        for _ in 0..20 {
            self.world.run_for(millis(100));
            self.collect();
            self.world.all().for_each(|node| self.read(node));
        }
    }
}
