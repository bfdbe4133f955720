//! The size of the tests that run many random worlds.

use nodewright::sim::{Seeds, seeds};

/// Returns the first `count` seeds, which must reach all `goals`.
///
/// A world takes ten times as long without optimisation. Such a build runs only a quarter of the seeds, which is too few
/// for the goals. `.ci/run` runs both builds.
pub fn worlds(test: &str, count: u64, goals: &[&'static str]) -> Seeds {
    if cfg!(debug_assertions) { seeds(test, 0..count.div_ceil(4)) } else { seeds(test, 0..count).must_happen(goals) }
}
