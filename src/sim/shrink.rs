//! Makes a failing run smaller while it still violates the same property.
//!
//! The search is greedy. It tries fewer fault classes, nodes and calls, and a shorter chaos phase, smallest first.
//! The first candidate that still fails replaces the run, and the search repeats until no smaller run fails.
//! A smaller run makes different random choices from the same seed, so each candidate is tried with several seeds.
//! The search is deterministic, and limited by a number of runs instead of time.
//!
//! After Zeller and Hildebrandt, *Simplifying and Isolating Failure-Inducing
//! Input* (TSE 2002). The paper removes parts of the input; this module reduces parameters of the run.

use super::batch::RunResult;
use super::setup::{FaultClass, FaultClasses, Setup};
use std::ops::Range;

/// Number of seeds to try for each candidate, in addition to the failing seed.
const SEEDS_TRIED: u64 = 24;

/// A small failing run.
pub struct Shrunk {
    /// The parameters that replay the run.
    pub setup: Setup,
    /// The result of the run, which violates the same property.
    pub outcome: RunResult,
    /// Each smaller run that was taken, in order; the last is `setup`.
    pub steps: Vec<Setup>,
    /// How many runs it took.
    pub runs: usize,
}

/// Shrinks the run `failing`, in which `property` is violated, with at most
/// `runs_max` runs. `smallest` sets the lower limits.
/// Returns `None` if running `failing` again does not violate `property`.
pub fn shrink<R: Into<RunResult>>(
    failing: Setup,
    property: &str,
    smallest: Smallest,
    runs_max: usize,
    run: impl Fn(&Setup) -> R,
) -> Option<Shrunk> {
    let outcome = run(&failing).into();
    if !outcome.violates(property) {
        return None;
    }
    let mut shrunk = Shrunk { setup: failing, outcome, steps: Vec::new(), runs: 1 };
    'smaller: loop {
        for candidate in smaller(&shrunk.setup, smallest) {
            for seed in seeds(shrunk.setup.seed) {
                if shrunk.runs == runs_max {
                    return Some(shrunk);
                }
                shrunk.runs += 1;
                let setup = candidate.seeded(seed);
                let outcome = run(&setup).into();
                if outcome.violates(property) {
                    (shrunk.setup, shrunk.outcome) = (setup, outcome);
                    shrunk.steps.push(setup);
                    continue 'smaller;
                }
            }
        }
        return Some(shrunk);
    }
}

/// How small a run may become.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Smallest {
    /// Fewest nodes.
    pub nodes: usize,
    /// Fewest calls.
    pub calls: usize,
}

fn seeds(failed: u64) -> impl Iterator<Item = u64> {
    let others: Range<u64> = 0..SEEDS_TRIED;
    std::iter::once(failed).chain(others.filter(move |seed| *seed != failed))
}

/// Returns smaller setups, with the smallest value of each parameter first.
fn smaller(setup: &Setup, smallest: Smallest) -> Vec<Setup> {
    let mut all = Vec::new();
    if setup.faults != FaultClasses::none() {
        all.push(Setup { faults: FaultClasses::none(), ..*setup });
        let alone = |class: FaultClass| FaultClasses::none().with(class);
        let singles = setup.faults.iter().filter(|class| alone(*class) != setup.faults);
        all.extend(singles.map(|class| Setup { faults: alone(class), ..*setup }));
    }
    all.extend((smallest.nodes..setup.nodes).map(|nodes| Setup { nodes, ..*setup }));
    let calls = setup.calls.saturating_sub(smallest.calls);
    let fewer = [calls, calls - calls / 4, calls / 2, 1].into_iter().filter(|less| (1..=calls).contains(less));
    all.extend(fewer.map(|less| Setup { calls: setup.calls - less, ..*setup }));
    all.extend(setup.faults.iter().map(|class| Setup { faults: setup.faults.without(class), ..*setup }));
    all.extend([5, 20, 50].into_iter().filter(|chaos| *chaos < setup.chaos).map(|chaos| Setup { chaos, ..*setup }));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::check::Violation;
    use crate::sim::{EventCounts, SimTrace};

    const SMALLEST: Smallest = Smallest { nodes: 2, calls: 1 };

    fn outcome(property: Option<&'static str>) -> RunResult {
        let result = property.map_or(Ok(()), |property| Err(Violation::new(property, "planted")));
        RunResult { result, counts: EventCounts::new(), trace: SimTrace::default() }
    }

    /// Fails with loss and crashes, three nodes and four calls or more, for one
    /// seed in five; smaller runs fail in another way.
    fn planted(setup: &Setup) -> RunResult {
        let faults = setup.faults.has(FaultClass::Loss) && setup.faults.has(FaultClass::Crash);
        let fails = faults && setup.nodes >= 3 && setup.calls >= 4 && setup.seed % 5 == 2;
        outcome(Some(if fails { "mine" } else { "another" }))
    }

    #[test]
    fn the_smallest_run_that_fails_in_the_same_way() {
        let failing = Setup { seed: 1002, ..Setup::default() };
        let shrunk = shrink(failing, "mine", SMALLEST, 5000, planted).expect("it fails");
        let faults = FaultClasses::none().with(FaultClass::Loss).with(FaultClass::Crash);
        assert_eq!(shrunk.setup, Setup { seed: shrunk.setup.seed, nodes: 3, calls: 4, faults, chaos: 5 });
        assert_eq!(shrunk.steps.last(), Some(&shrunk.setup));
        assert!(shrunk.steps.iter().all(|step| planted(step).violates("mine")));
        let again = shrink(failing, "mine", SMALLEST, 5000, planted).expect("it fails");
        assert_eq!((again.setup, again.runs, again.steps), (shrunk.setup, shrunk.runs, shrunk.steps));
    }

    #[test]
    fn it_ends_after_so_many_runs() {
        let failing = Setup { seed: 2, ..Setup::default() };
        let shrunk = shrink(failing, "mine", SMALLEST, 40, planted).expect("it fails");
        assert!(shrunk.runs <= 40 && planted(&shrunk.setup).violates("mine"));
    }

    #[test]
    fn what_does_not_fail_is_not_shrunk() {
        assert!(shrink(Setup::default(), "mine", SMALLEST, 100, |_| outcome(None)).is_none());
    }
}
