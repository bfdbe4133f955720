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
mod config;
#[cfg(test)]
mod tests;

pub use component::{LeaderBalancer, LeaderTransferAsked, Message, NAME, Timer};
pub use config::Config;
#[cfg(feature = "lab")]
pub use config::Mutant;
