//! Moves the leadership of the replicated log to a less loaded node. A wrong decision only costs latency.
//!
//! ```text
//!   member ---- Report(score, sees a majority) ---> leader     periodically
//!   leader ---- transfer ------------------------> its own log, if a member stays much better
//!                                                  and the minimum time as leader has passed
//! ```
//!
//! The log elects its leader regardless of load. This component only requests the consensus engine's
//! own leadership transfer. The log transfers only to a voter that has caught up, and only between
//! membership changes. So a wrong score, a late report or a bug here may cause a needless transfer,
//! but cannot lose data.
//!
//! The target's score (see [`election::score`](crate::protocol::election::score)) must be better by
//! 15 points and by 30 %, in every report for [`Config::sustained`]. The target must report regularly,
//! be unsuspected, and reach a majority itself. The leader waits for [`Config::tenure`] after its election
//! and after each request. With the default of 15 minutes, a group has at most four transfers per hour,
//! without any shared counter.
//!
//! D. Ongaro, *Consensus: Bridging Theory and Practice*, 2014, section 3.10 (leadership
//! transfer extension).

mod component;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use component::{LeaderBalancer, LeaderTransferAsked, Message, NAME, Timer};

/// Settings of a [`LeaderBalancer`]. All members need equal settings.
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
    /// The leader requests a transfer after a single good report.
    AtOnce,
    /// A new leader requests a transfer without waiting for [`Config::tenure`].
    NoTenure,
    /// The leader never requests a transfer.
    NeverAsks,
}
