//! The result of running and checking a world.

use super::check::Violation;
use super::trace::SimTrace;
use super::world::{EventCounts, World};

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
        RunResult { result, counts: world.counts(), trace: world.trace }
    }
}
