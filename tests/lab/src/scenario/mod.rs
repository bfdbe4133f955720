//! Scenarios: simulated runs of the real protocols and services, checked by [`nodewright::sim::check`].
//!
//! A [`Scenario`] builds a world for a [`Setup`], drives it through a chaos phase and a recovery phase,
//! and checks the result. The command `nodewright-lab sim`, the tests and CI all run the same scenarios.
//! Each family of scenarios has its own module and is registered in [`scenarios`].
//!
//! | file | what |
//! |---|---|
//! | `delivery` | each delivery guarantee under random faults, on whole stacks |
//! | `core` | the same guarantees in isolation, over perfect queues, with a scripted detector: many seeds |
//! | `detector` | detectors and membership |
//! | `election` | one leader, in textbook and in safe mode |
//! | `link` | perfect links between incarnations |
//! | `log` | the replicated log on faulty disks; a cluster that grows from one voter |
//! | `full_disks` | the way out of full disks |
//! | `rivals` `copies` | a second cluster, or a copy of a folder, in a member's place |
//! | `documents` | the document store on it: users, sessions, watches, pages |
//! | `ring` | the ring's file store: pushes, reads, repair |
//! | `bank` | a user's state machine, by `machine::check` |
//! | `map` | compare-and-set, reads and lists of the replicated map |
//! | `locks` | leases, locks and fenced writes |
//! | `actors` | durable actors, while nodes come and go |
//! | `leader_balancer` | the log's leader by load |
//! | `stego` | the steganography service: tasks, leaders, crashed servers |
//! | `sharing` | counted views on several devices |
//! | `overview` | "May I stop this node?" against a real stop |
//! | `voters` | members come and go as entries of the log, with and without a vote |
//! | `slow` | progress on slow networks and disks |
//! | `thin` | each protocol sends its data once, on links of 1 to 8 MB/s |
//! | `changes` | other settings, old levels and older copies, for the scenarios with a log |
//! | `exclusions` | excluded voters count as failed, and must stay a minority |
//! | `chaos` `stacks` | shared helpers: fault injection, and the components of simulated nodes |
//!
//! The planted bugs ([`PlantedBug`]) are for a person who wants to see a failure
//! and for the tests that must catch them.

mod actors;
mod bank;
mod block_sender;
pub mod changes;
mod chaos;
mod copies;
mod core;
mod delivery;
mod detector;
mod documents;
mod election;
mod exclusions;
mod full_disks;
mod leader_balancer;
mod link;
mod locks;
mod log;
mod map;
pub mod overview;
pub mod ring;
mod rivals;
pub mod sharing;
mod slow;
pub mod stacks;
pub mod stego;
mod thin;
mod voters;

pub use copies::CreationTime;

use nodewright::base::invariants;
use nodewright::sim::check::Violation;
use nodewright::sim::{EventCounts, FaultClass, RunResult, Setup, SimTrace, Smallest};
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// A simulation that can run with any [`Setup`].
pub trait Scenario: Send + Sync {
    /// Returns the name used on the command line, for example `uniform.fifo`.
    fn name(&self) -> String;
    /// Returns a one-line description of the tested property.
    fn about(&self) -> &'static str;
    /// Returns the supported cluster sizes.
    fn nodes(&self) -> RangeInclusive<usize> {
        2..=stacks::NAMES.len()
    }
    /// Returns the events that must occur at least once in a batch of seeds.
    fn goals(&self) -> &'static [Goal];
    /// Returns the mutants that this scenario must detect.
    fn mutants(&self) -> &'static [PlantedBug];
    /// Runs the scenario and checks its properties. The same setup gives the same trace.
    fn play(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult;

    /// Plays the scenario, and also checks the [`invariants`] inside its components.
    fn run(&self, setup: &Setup, planted: Option<&PlantedBug>) -> RunResult {
        let (played, mut broken) = invariants::watch(|| catch_unwind(AssertUnwindSafe(|| self.play(setup, planted))));
        let mut outcome = match played {
            Ok(outcome) => outcome,
            Err(panic) if broken.is_empty() => resume_unwind(panic),
            Err(_) => {
                broken.iter_mut().for_each(|(_, details)| details.push_str("; the world has also panicked"));
                RunResult { result: Ok(()), counts: EventCounts::new(), trace: SimTrace::default() }
            }
        };
        // A broken invariant is nearest to the cause. But a planted bug names the check that must find it.
        let all = broken.into_iter().map(|(name, details)| Violation::new(name, details)).chain(outcome.result.err());
        outcome.result =
            all.min_by_key(|it| planted.is_some_and(|bug| bug.property != it.property)).map_or(Ok(()), Err);
        outcome
    }

    /// Returns whether a batch of seeds with this setup must reach `goal`.
    fn reaches(&self, goal: &Goal, setup: &Setup) -> bool {
        goal.applies(setup)
    }

    /// Returns the lower limits for shrinking.
    fn smallest(&self) -> Smallest {
        Smallest { nodes: *self.nodes().start(), calls: 1 }
    }
}

/// A coverage goal: an event that must occur in some runs.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Goal {
    /// The name of a counter in [`RunResult::counts`].
    pub what: &'static str,
    /// The fault classes that can cause the event. The goal applies if the setup enables any of these classes.
    /// An empty list means that the goal always applies.
    pub by: &'static [FaultClass],
}

impl Goal {
    /// Returns whether the goal applies to `setup`.
    pub fn applies(&self, setup: &Setup) -> bool {
        self.by.is_empty() || self.by.iter().any(|class| setup.faults.has(*class))
    }
}

/// A bug that can be planted.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct PlantedBug {
    /// As people write it: `no-relay-no-pull`.
    pub name: &'static str,
    /// The property that it breaks.
    pub property: &'static str,
    /// A description of the bug.
    pub about: &'static str,
}

/// Returns the first column of a scenario's table of mutants.
const fn bugs_of<M, const N: usize>(mutants: &[(PlantedBug, M); N]) -> [PlantedBug; N] {
    let (mut bugs, mut at) = ([mutants[0].0; N], 1);
    while at < N {
        bugs[at] = mutants[at].0;
        at += 1;
    }
    bugs
}

/// All scenarios.
pub fn scenarios() -> Vec<Box<dyn Scenario>> {
    let mut all = delivery::scenarios();
    all.extend(core::scenarios());
    all.extend(detector::scenarios());
    all.extend(link::scenarios());
    all.extend(election::scenarios());
    all.extend(log::scenarios());
    all.extend(full_disks::scenarios());
    all.extend(rivals::scenarios());
    all.extend(copies::scenarios());
    all.extend(documents::scenarios());
    all.extend(bank::scenarios());
    all.extend(map::scenarios());
    all.extend(locks::scenarios());
    all.extend(actors::scenarios());
    all.extend(leader_balancer::scenarios());
    all.extend(voters::scenarios());
    all.extend(ring::scenarios());
    all.extend(stego::scenarios());
    all.extend(sharing::scenarios());
    all.extend(overview::scenarios());
    all.extend(slow::scenarios());
    all.extend(thin::scenarios());
    all
}

/// Returns the scenario with this name; `_` and `-` are equivalent.
///
/// # Errors
/// If the name is unknown, returns a message that lists the valid names.
pub fn find(name: &str) -> Result<Box<dyn Scenario>, String> {
    let wanted = name.replace('_', "-");
    scenarios().into_iter().find(|scenario| scenario.name() == wanted).ok_or_else(|| {
        let names: Vec<_> = scenarios().iter().map(|scenario| scenario.name()).collect();
        format!("no scenario '{name}': one of {}", names.join(", "))
    })
}
