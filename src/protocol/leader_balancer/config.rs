//! Settings of the leader balancer. All members need equal settings.

use std::time::Duration;

/// Settings of a [`LeaderBalancer`](super::LeaderBalancer).
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub struct Config {
    /// Interval between load reports, and between the leader's comparisons. Default: 2 s.
    pub report_every: Duration,
    /// How long a member must have the better score. Default: 30 s.
    /// Choose several report intervals; a longer time ignores longer bursts of work.
    pub sustained: Duration,
    /// Minimum time as leader before a transfer, and between two transfer requests.
    /// Default: 15 min, so at most four transfers per hour. Choose more than `sustained`.
    pub tenure: Duration,
    #[cfg(feature = "lab")]
    pub mutant: Option<Mutant>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            report_every: Duration::from_secs(2),
            sustained: Duration::from_secs(30),
            tenure: Duration::from_secs(15 * 60),
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }
}

/// Bugs for the tests to catch.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug, Hash)]
pub enum Mutant {
    /// One good report is enough.
    AtOnce,
    /// A new leader asks like an old one.
    NoTenure,
    /// No move is asked for.
    NeverAsks,
}
