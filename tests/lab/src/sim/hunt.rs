//! `nodewright-lab sim --hunt`: looks for violations in worlds that no test has run before.
//!
//! World number `k` of each scenario has the seed `first_seed + k`, and the cluster sizes take turns. So the first
//! seed and the sizes define all worlds. The time and the threads decide only how many of them run.

mod report;

use super::failure::ReplayCommand;
use crate::scenario::{PlantedBug, Scenario};
use nodewright::sim::Setup;
use nodewright::sim::check::Violation;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::{Duration, Instant};

pub(super) use report::run;

/// A scenario to search.
pub struct Ground<'a> {
    /// The scenario.
    pub scenario: &'a dyn Scenario,
    /// The mutant to enable.
    pub planted: Option<&'a PlantedBug>,
    /// The cluster sizes; not empty.
    pub sizes: Vec<usize>,
}

/// A search for violations. It ends at the first of its limits.
pub struct Hunt<'a> {
    /// The scenarios. Each gets the same time, and at least one world.
    pub grounds: Vec<Ground<'a>>,
    /// The first world of each scenario, apart from its size.
    pub first: Setup,
    /// No world starts after this time.
    pub time: Duration,
    /// Maximum number of worlds of each scenario.
    pub worlds: u64,
    /// Number of worlds that run at once; at least 1.
    pub threads: usize,
}

/// What the worlds of one scenario have shown.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// The number of finished worlds of each cluster size.
    pub sizes: BTreeMap<usize, u64>,
    /// The time of these worlds, summed over all threads.
    pub spent: Duration,
    /// The worlds that violate a property.
    pub violations: Vec<Find>,
    /// The worlds in which a check has given up.
    pub undecided: Vec<Find>,
    started: u64,
}

/// A world that violates a property.
#[derive(Clone, Debug)]
pub struct Find {
    /// The world.
    pub setup: Setup,
    /// The first property that does not hold; "no panic" after a panic.
    pub violation: Violation,
    /// The command line that runs this world again.
    pub replay: String,
}

impl Tally {
    /// Returns the number of finished worlds.
    pub fn worlds(&self) -> u64 {
        self.sizes.values().sum()
    }
}

impl Hunt<'_> {
    /// Runs the worlds, and returns one tally for each scenario. Calls `watch` after each world, with the tallies
    /// so far. A violation is passed with the index of its scenario.
    pub fn run(&self, watch: impl Fn(&[Tally], Option<(usize, &Find)>) + Sync) -> Vec<Tally> {
        let began = Instant::now();
        // The workers share the tallies, because the next world depends on the time that all have spent.
        let tallies = Mutex::new(vec![Tally::default(); self.grounds.len()]);
        let lock = || tallies.lock().expect("worlds run without the lock");
        let next = || self.next_world(&mut lock(), began.elapsed());
        let work = || {
            while let Some((at, setup)) = next() {
                let started = Instant::now();
                let find = self.grounds[at].search(&setup);
                let spent = started.elapsed();
                let mut tallies = lock();
                *tallies[at].sizes.entry(setup.nodes).or_insert(0) += 1;
                tallies[at].spent += spent;
                match find.clone() {
                    Some(find) if find.violation.is_undecided() => tallies[at].undecided.push(find),
                    find => tallies[at].violations.extend(find),
                }
                watch(&tallies, find.as_ref().map(|find| (at, find)));
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..self.threads {
                scope.spawn(work);
            }
        });
        std::mem::take(&mut lock())
    }

    /// Picks the next world of the scenario that has had the least time.
    fn next_world(&self, tallies: &mut [Tally], elapsed: Duration) -> Option<(usize, Setup)> {
        let due = |tally: &Tally| tally.started < self.worlds && (elapsed < self.time || tally.started == 0);
        let open = tallies.iter_mut().enumerate().filter(|(_, tally)| due(tally));
        let (at, tally) = open.min_by_key(|(_, tally)| (tally.spent, tally.started))?;
        let sizes = &self.grounds[at].sizes;
        let seed = self.first.seed.wrapping_add(tally.started);
        tally.started += 1;
        Some((at, Setup { seed, nodes: sizes[(seed % sizes.len() as u64) as usize], ..self.first }))
    }
}

impl Ground<'_> {
    fn search(&self, setup: &Setup) -> Option<Find> {
        let command = ReplayCommand { scenario: self.scenario, planted: self.planted };
        let result = catch_unwind(AssertUnwindSafe(|| command.run(setup).result)).unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            Err(Violation::new("no panic", text.unwrap_or("a component or the scenario panicked")))
        });
        result.err().map(|violation| Find { setup: *setup, violation, replay: command.replay(setup) })
    }
}
