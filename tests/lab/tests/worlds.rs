//! The size of the tests that run many random worlds.

use nodewright::sim::{Seeds, seeds};

/// Returns the first `count` seeds, which must reach all `goals`.
pub fn worlds(test: &str, count: u64, goals: &[&'static str]) -> Seeds {
    seeds(test, 0..count)
        .must_happen(goals)
        .replayed_by(&format!("cargo test --profile worlds --test lab -- --exact {test}"))
}
