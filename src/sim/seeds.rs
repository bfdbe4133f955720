//! Checks a property in many worlds. For a failing seed, prints the replay command and the smallest run that fails in
//! the same way.

use super::batch::{ParallelRun, RunResult, SeedSummary};
use super::check::Violation;
use super::setup::Setup;
use super::shrink::{Smallest, shrink};
use super::world::{EventCounts, with_messages};
use std::fmt::Write;
use std::ops::Range;

/// Environment variable with a single seed to replay.
const SEED: &str = "NODEWRIGHT_SEED";
/// Environment variable that says how many seeds a batch has.
const SEEDS: &str = "NODEWRIGHT_SEEDS";
/// Environment variable with a single setup to replay, in its printed form.
const SETUP: &str = "NODEWRIGHT_SETUP";
/// Environment variable that names the file for a diagram of the replayed run.
const DIAGRAM: &str = "NODEWRIGHT_DIAGRAM";
/// Maximum number of runs for shrinking a failure.
const SHRINK_RUNS_MAX: usize = 1500;

/// A batch of seeds to be run: see [`seeds`].
#[derive(Clone, Debug)]
pub struct Seeds {
    replay: String,
    range: Range<u64>,
    sometimes: Vec<&'static str>,
    setup: Setup,
    smallest: Smallest,
}

/// A batch of worlds for the test named `test` (its full path, such as `tests::counter`).
/// The name appears in the command that replays a failure; see [`Seeds::replayed_by`].
///
/// `NODEWRIGHT_SEED=17` runs that seed alone and shows its transcript when it
/// fails; `NODEWRIGHT_SEEDS=50000` changes the number of seeds. With `NODEWRIGHT_DIAGRAM=run.html`, the failing
/// run is also drawn.
pub fn seeds(test: &str, range: Range<u64>) -> Seeds {
    Seeds {
        replay: format!("cargo test {test} -- --exact"),
        range,
        sometimes: Vec::new(),
        setup: Setup::default(),
        smallest: Smallest { nodes: 2, calls: 1 },
    }
}

impl Seeds {
    /// Requires each of `goals` to happen at least once in the batch, to prove that the test reaches these cases.
    /// Goals are keys of [`super::World::counts`], which also counts published events by name.
    pub fn must_happen(mut self, goals: &[&'static str]) -> Self {
        self.sometimes.extend_from_slice(goals);
        self
    }

    /// The command that runs this batch again, if the command is not `cargo test`.
    /// The command is printed behind the variable that names the failing run.
    pub fn replayed_by(mut self, command: &str) -> Self {
        command.clone_into(&mut self.replay);
        self
    }

    /// Sets the initial setup for [`Seeds::explore`] (its seed is ignored) and the lower limits for shrinking.
    pub fn start_with(mut self, setup: Setup, smallest: Smallest) -> Self {
        (self.setup, self.smallest) = (setup, smallest);
        self
    }

    /// Runs the batch on all cores and returns the total event counts.
    ///
    /// # Errors
    /// The first seed that fails, why, and how to replay it; or the goals that
    /// were never met. [Undecided](Violation::is_undecided) worlds are an error too, which counts them apart.
    pub fn run<R: Into<RunResult>>(self, world: impl Fn(u64) -> R + Sync) -> Result<EventCounts, String> {
        if let Some(seed) = variable(SEED)?.map(|text| number(SEED, &text)).transpose()? {
            return self.alone(&format!("{SEED}={seed}"), with_messages(|| world(seed)).into());
        }
        let tally = self.tally(&world)?;
        self.all_decided(&tally)?;
        match &tally.first_bad {
            Some((seed, violation)) => {
                draw(&with_messages(|| world(*seed)).into(), &format!("{SEED}={seed}"), &self.replay)?;
                Err(format!("seed {seed}: {violation}\nreplay: {SEED}={seed} {}", self.replay))
            }
            None => self.goals_met(tally),
        }
    }

    /// Like [`Seeds::run`], for runs that take a [`Setup`] as an argument. A
    /// failure is also shrunk, and the smallest run is shown with the command
    /// that replays it and its transcript.
    ///
    /// # Errors
    /// As [`Seeds::run`].
    pub fn explore<R: Into<RunResult>>(self, run: impl Fn(&Setup) -> R + Sync) -> Result<EventCounts, String> {
        if let Some(text) = variable(SETUP)? {
            let setup: Setup = text.parse().map_err(|why| format!("{SETUP}: {why}"))?;
            return self.alone(&format!("{SETUP}='{setup}'"), with_messages(|| run(&setup)).into());
        }
        if variable(SEED)?.is_some() {
            let setup = self.setup;
            return self.run(|seed| run(&setup.seeded(seed)));
        }
        let tally = self.tally(&|seed| run(&self.setup.seeded(seed)))?;
        self.all_decided(&tally)?;
        let Some((seed, violation)) = &tally.first_bad else { return self.goals_met(tally) };
        let failing = self.setup.seeded(*seed);
        let mut text = format!("seed {seed}: {violation}\nreplay: {SETUP}='{failing}' {}", self.replay);
        if let Some(shrunk) = shrink(failing, violation.property, self.smallest, SHRINK_RUNS_MAX, &run)
            && let Err(violation) = &shrunk.outcome.result
        {
            let shown: RunResult = with_messages(|| run(&shrunk.setup)).into();
            draw(&shown, &format!("{SETUP}='{}'", shrunk.setup), &self.replay)?;
            // writing to a String cannot fail
            let _ = write!(
                text,
                "\nshrunk by {} runs: {violation}\nreplay: {SETUP}='{}' {}\n{}",
                shrunk.runs,
                shrunk.setup,
                self.replay,
                shown.trace.transcript()
            );
        }
        Err(text)
    }

    /// Runs worlds with a planted bug until one fails, to show that the checks catch the bug. Returns the first failing
    /// seed and its violation.
    ///
    /// # Errors
    /// The bug was not caught within the batch.
    pub fn expect_violation<R: Into<RunResult>>(
        self,
        world: impl Fn(u64) -> R + Sync,
    ) -> Result<(u64, Violation), String> {
        let tally = ParallelRun { until_first_bad: true, ..ParallelRun::of(self.range.clone()) }.run(world);
        let caught = tally.first_bad.filter(|(_, violation)| !violation.is_undecided());
        caught.ok_or_else(|| format!("the planted bug was not caught with the seeds {:?}", self.range))
    }

    fn tally<R: Into<RunResult>>(&self, world: &(impl Fn(u64) -> R + Sync)) -> Result<SeedSummary, String> {
        let count = variable(SEEDS)?.map(|text| number(SEEDS, &text)).transpose()?;
        let end = count.map_or(self.range.end, |count| self.range.start + count);
        if end <= self.range.start {
            return Err(format!("no world was run, so nothing is checked: give at least one seed, also in {SEEDS}"));
        }
        Ok(ParallelRun { until_first_bad: true, ..ParallelRun::of(self.range.start..end) }.run(world))
    }

    /// Fails if no world is violated, but some are undecided.
    fn all_decided(&self, tally: &SeedSummary) -> Result<(), String> {
        let Some((seed, why)) = tally.first_bad.as_ref().filter(|(_, it)| it.is_undecided()) else { return Ok(()) };
        let (passed, undecided) = (tally.seeds - tally.undecided(), tally.undecided());
        Err(format!(
            "{passed} worlds passed, {undecided} are undecided, none is violated\nseed {seed}: {why}\n\
             make fewer calls, or let the check search longer\nreplay: {SEED}={seed} {}",
            self.replay
        ))
    }

    fn goals_met(&self, tally: SeedSummary) -> Result<EventCounts, String> {
        let met = |goal: &&&'static str| tally.counts.get(**goal).is_some_and(|count| *count > 0);
        let missed: Vec<_> = self.sometimes.iter().filter(|goal| !met(goal)).collect();
        if missed.is_empty() {
            return Ok(tally.counts);
        }
        Err(format!("never happened in {} worlds: {missed:?}; happened: {:?}", tally.seeds, tally.counts))
    }

    /// Reports a single run. A failure includes the full transcript, and writes a diagram if requested.
    fn alone(&self, which: &str, outcome: RunResult) -> Result<EventCounts, String> {
        match &outcome.result {
            Ok(()) => Ok(outcome.counts),
            Err(violation) => {
                draw(&outcome, which, &self.replay)?;
                Err(format!("{violation}\nreplay: {which} {}\n{}", self.replay, outcome.trace.transcript()))
            }
        }
    }
}

/// Writes the diagram of a failing run, if the environment names a file.
fn draw(run: &RunResult, which: &str, command: &str) -> Result<(), String> {
    let Some(file) = variable(DIAGRAM)? else { return Ok(()) };
    let mut trace = run.trace.with_notes(which);
    trace.header.command = Some(format!("{which} {command}"));
    trace.header.violation = run.result.as_ref().err().map(ToString::to_string);
    std::fs::write(&file, super::diagram::Replay::of(&trace).html())
        .map_err(|error| format!("{DIAGRAM}={file}: {error}"))
}

fn variable(name: &str) -> Result<Option<String>, String> {
    match std::env::var(name) {
        Ok(text) => Ok(Some(text)),
        Err(std::env::VarError::NotPresent) => Ok(None),
        Err(error) => Err(format!("{name}: {error}")),
    }
}

fn number(name: &str, text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("{name}={text}: expected an integer"))
}
