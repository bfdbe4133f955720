//! The size of the tests that run many random worlds.

use nodewright::sim::{Seeds, seeds};
use nodewright_lab::scenario::Scenario;

/// Returns the first `count` seeds, which must reach all `goals`.
pub fn worlds(test: &str, count: u64, goals: &[&'static str]) -> Seeds {
    seeds(test, 0..count)
        .must_happen(goals)
        .replayed_by(&format!("cargo test --profile worlds --test lab -- --exact {test}"))
}

/// Returns the number of worlds for a test that covers each scenario. A world with a log takes far longer than the others, so
/// those get all their worlds only with `NODEWRIGHT_WORLDS=all`.
pub fn worlds_of(scenario: &dyn Scenario) -> u64 {
    const WITHOUT_LOG: [&str; 7] =
        ["best-effort", "reliable", "uniform", "core.", "detector", "link", "election.textbook"];
    let is_short = WITHOUT_LOG.iter().any(|start| scenario.name().starts_with(start));
    if is_short || std::env::var("NODEWRIGHT_WORLDS").is_ok_and(|size| size == "all") { 20 } else { 3 }
}
