//! A seed that fails, the command that replays it, and the smallest run that
//! fails in the same way.

use crate::scenario::{PlantedBug, Scenario};
use nodewright::cli::terminal::{Colour, Terminal};
use nodewright::sim::check::Violation;
use nodewright::sim::{RunResult, Setup, shrink};
use serde_json::json;

/// Maximum number of runs for shrinking.
const RUNS_MAX: usize = 1500;
/// Number of lines shown from the end of a transcript. A replay prints the whole transcript.
const LINES_MAX: usize = 60;

/// The scenario and the optional mutant that run for each seed.
pub(super) struct ReplayCommand<'a> {
    pub(super) scenario: &'a dyn Scenario,
    pub(super) planted: Option<&'a PlantedBug>,
}

impl ReplayCommand<'_> {
    pub(super) fn run(&self, setup: &Setup) -> RunResult {
        self.scenario.run(setup, self.planted)
    }

    /// Returns the command line that replays `setup`.
    pub(super) fn replay(&self, setup: &Setup) -> String {
        let mutant = self.planted.map(|planted| format!(" --mutant {}", planted.name)).unwrap_or_default();
        format!(
            "cargo run --profile worlds -p nodewright-lab -- sim --scenario {} {setup}{mutant}",
            self.scenario.name()
        )
    }
}

/// A run in which a property does not hold.
pub(super) struct FailedSeed<'a> {
    pub(super) command: &'a ReplayCommand<'a>,
    pub(super) setup: Setup,
    pub(super) violation: &'a Violation,
}

impl FailedSeed<'_> {
    /// Prints the violation and the replay command.
    pub(super) fn tell(&self, json: bool, terminal: &Terminal) {
        let FailedSeed { command, setup, violation } = self;
        let replay = command.replay(setup);
        if json {
            let Violation { property, what } = violation;
            return terminal
                .json(&json!({"seed": setup.seed, "property": property, "violation": what, "replay": replay}));
        }
        terminal.line(&format!("seed {}: {}", setup.seed, terminal.paint(Colour::Red, &violation.to_string())));
        terminal.line(&format!("replay: {replay}"));
    }

    /// Prints the violation, shrinks the run, and prints the shrunk run.
    pub(super) fn show(&self, json: bool, terminal: &Terminal) {
        self.tell(json, terminal);
        let FailedSeed { command, setup, violation } = self;
        if violation.is_undecided() {
            return;
        }
        terminal.progress("shrinking");
        let smallest = command.scenario.smallest();
        let shrunk = shrink(*setup, violation.property, smallest, RUNS_MAX, |setup| command.run(setup));
        terminal.progress_done();
        let Some(shrunk) = shrunk else {
            return terminal.complain("the run does not fail again: it depends on more than its seed");
        };
        let Err(violation) = &shrunk.outcome.result else { return };
        let replay = command.replay(&shrunk.setup);
        let events = |outcome: &RunResult| outcome.trace.records().len();
        let (before, after) = (events(&command.run(setup)), events(&shrunk.outcome));
        if json {
            let text = shrunk.outcome.trace.transcript();
            return terminal.json(&json!({
                "shrunk": replay, "violation": violation.what, "runs": shrunk.runs, "steps": shrunk.steps.len(),
                "events_before": before, "events": after, "transcript": text,
            }));
        }
        let steps = shrunk.steps.len();
        terminal.line(&format!("shrunk from {before} to {after} events in {steps} steps, {} runs", shrunk.runs));
        terminal.line(&format!("    {}", terminal.paint(Colour::Red, &violation.to_string())));
        terminal.line(&format!("replay: {replay}"));
        let text = shrunk.outcome.trace.transcript();
        let before = text.lines().count().saturating_sub(LINES_MAX);
        if before > 0 {
            terminal.line(&format!("... {before} before this: replay it"));
        }
        for line in text.lines().skip(before) {
            terminal.line(&terminal.paint(Colour::Dim, line));
        }
    }
}
