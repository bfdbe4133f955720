//! Runs many seeds on all cores. The result does not depend on the number of cores: worlds share no state, and results
//! are combined in the order of the seeds.

use super::check::{UNDECIDED, Violation};
use super::trace::SimTrace;
use super::world::{EventCounts, World};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

/// The combined results of all worlds of a [`ParallelRun`].
#[derive(Clone, Debug, Default)]
pub struct SeedSummary {
    /// Worlds that were run.
    pub seeds: u64,
    /// Worlds in which a property did not hold. [Undecided](SeedSummary::undecided) worlds are not among them.
    pub violations: u64,
    /// The lowest failing seed and its violation. Without a violation, the lowest undecided seed. So this is `None`
    /// only if all worlds have passed.
    pub first_bad: Option<(u64, Violation)>,
    /// Event counts, summed over all worlds.
    pub counts: EventCounts,
    /// The worlds' trace hashes, combined in the order of the seeds.
    pub trace_hash: u64,
}

impl SeedSummary {
    /// Returns the number of worlds in which a check has [given up](Violation::is_undecided).
    pub fn undecided(&self) -> u64 {
        self.counts.get(UNDECIDED).copied().unwrap_or(0)
    }
}

/// Options for running many seeds in parallel: see [`ParallelRun::run`].
pub struct ParallelRun<'a> {
    /// The seeds.
    pub range: Range<u64>,
    /// Number of threads; 0 means one per core.
    pub threads: usize,
    /// Whether to skip the seeds after the first failing seed.
    pub until_first_bad: bool,
    /// Called from any worker thread with the number of finished worlds.
    pub progress: Option<&'a (dyn Fn(u64) + Sync)>,
}

struct SeedResult {
    seed: u64,
    hash: u64,
    violation: Option<Violation>,
}

impl ParallelRun<'_> {
    /// Returns options that run all seeds of `range` on all cores.
    pub fn of(range: Range<u64>) -> Self {
        ParallelRun { range, threads: 0, until_first_bad: false, progress: None }
    }

    /// Runs a world for each seed. A world that panics has violated the
    /// property "no panic".
    pub fn run<R: Into<RunResult>>(&self, world: impl Fn(u64) -> R + Sync) -> SeedSummary {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        let threads = if self.threads == 0 { cores() } else { self.threads };
        let (next, first_bad, finished) =
            (AtomicU64::new(self.range.start), AtomicU64::new(u64::MAX), AtomicU64::new(0));
        let work = || {
            let (mut done, mut counts) = (Vec::new(), EventCounts::new());
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                let enough = self.until_first_bad && seed > first_bad.load(Ordering::Relaxed);
                if seed >= self.range.end || enough {
                    return (done, counts);
                }
                let outcome = catch_unwind(AssertUnwindSafe(|| world(seed).into()));
                let (hash, violation) = match outcome {
                    Ok(outcome) => {
                        add(&mut counts, outcome.counts);
                        (outcome.trace.hash(), outcome.result.err())
                    }
                    Err(_) => (0, Some(Violation::new("no panic", "a component or the test panicked"))),
                };
                if violation.as_ref().is_some_and(|it| !it.is_undecided()) {
                    first_bad.fetch_min(seed, Ordering::Relaxed);
                }
                done.push(SeedResult { seed, hash, violation });
                if let Some(progress) = self.progress {
                    progress(finished.fetch_add(1, Ordering::Relaxed) + 1);
                }
            }
        };
        let (mut all, mut counts) = (Vec::new(), EventCounts::new());
        std::thread::scope(|scope| {
            let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
            for worker in workers {
                let (done, counted) = worker.join().expect("a panic of a world is caught");
                all.extend(done);
                add(&mut counts, counted);
            }
        });
        all.sort_by_key(|done| done.seed);
        tally(all, counts)
    }
}

fn tally(all: Vec<SeedResult>, counts: EventCounts) -> SeedSummary {
    let mut tally = SeedSummary { counts, ..SeedSummary::default() };
    for SeedResult { seed, hash, violation } in all {
        tally.seeds += 1;
        tally.trace_hash = (tally.trace_hash.rotate_left(7) ^ hash).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        if let Some(violation) = violation {
            if violation.is_undecided() {
                *tally.counts.entry(UNDECIDED).or_insert(0) += 1;
            } else {
                tally.violations += 1;
                tally.first_bad.take_if(|(_, first)| first.is_undecided());
            }
            tally.first_bad.get_or_insert((seed, violation));
        }
    }
    tally
}

fn add(counts: &mut EventCounts, more: EventCounts) {
    for (what, count) in more {
        *counts.entry(what).or_insert(0) += count;
    }
}

/// The verdict, event counts and trace of one run.
pub struct RunResult {
    /// The first property that does not hold.
    pub result: Result<(), Violation>,
    /// Event counts: [`World::counts`] plus the scenario's own counts.
    pub counts: EventCounts,
    /// The trace of the run.
    pub trace: SimTrace,
}

impl RunResult {
    /// Returns whether the run failed by violating `property`.
    pub fn violates(&self, property: &str) -> bool {
        self.result.as_ref().is_err_and(|violation| violation.property == property)
    }
}

impl From<(World, Result<(), Violation>)> for RunResult {
    fn from((world, result): (World, Result<(), Violation>)) -> Self {
        RunResult { result, counts: world.counts(), trace: world.into_trace() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(seed: u64) -> RunResult {
        let result = if seed % 10 == 7 { Err(Violation::new("sevens", seed.to_string())) } else { Ok(()) };
        let mut trace = SimTrace::default();
        trace.mix(seed);
        RunResult { result, counts: EventCounts::from([("worlds", 1)]), trace }
    }

    #[test]
    fn the_order_of_results_is_that_of_the_seeds() {
        let tally = |threads| ParallelRun { threads, ..ParallelRun::of(3..100) }.run(outcome);
        let (one, many) = (tally(1), tally(5));
        assert_eq!((one.seeds, one.violations, one.counts["worlds"]), (97, 10, 97));
        assert_eq!(one.first_bad, Some((7, Violation::new("sevens", "7"))));
        assert_eq!((one.trace_hash, &one.first_bad), (many.trace_hash, &many.first_bad));
        assert_ne!(one.trace_hash, ParallelRun::of(3..99).run(outcome).trace_hash);
    }

    #[test]
    fn a_batch_may_end_with_its_first_bad_seed() {
        let tally = ParallelRun { threads: 4, until_first_bad: true, ..ParallelRun::of(8..10_000) }.run(outcome);
        assert_eq!(tally.first_bad.map(|(seed, _)| seed), Some(17));
        assert!(tally.seeds < 1000);
    }

    #[test]
    fn an_undecided_world_has_neither_passed_nor_failed_and_hides_nothing() {
        let world = |seed: u64| {
            let unsure = if seed % 2 == 1 { Err(Violation::undecided("too long")) } else { Ok(()) };
            RunResult { result: crate::sim::check::all_hold([unsure, outcome(seed).result]), ..outcome(seed) }
        };
        let tally = ParallelRun { until_first_bad: true, ..ParallelRun::of(0..8) }.run(world);
        assert_eq!((tally.undecided(), tally.violations, tally.first_bad.map(|it| it.0)), (3, 1, Some(7)));
        let batch = || crate::sim::seeds("test", 0..7);
        for failure in [batch().run(world), batch().explore(|setup| world(setup.seed))] {
            assert!(
                failure
                    .unwrap_err()
                    .starts_with("4 worlds passed, 3 are undecided, none is violated\nseed 1: too long")
            );
        }
        assert!(batch().expect_violation(world).is_err());
    }

    #[test]
    fn a_panic_is_a_violation_of_its_seed() {
        let tally = ParallelRun::of(0..9).run(|seed| {
            assert_ne!(seed, 5, "planted");
            outcome(seed)
        });
        assert_eq!(tally.violations, 2);
        assert_eq!(tally.first_bad.map(|(seed, violation)| (seed, violation.property)), Some((5, "no panic")));
    }
}
