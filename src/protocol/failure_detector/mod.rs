//! Failure detectors suspect peers of having crashed, and withdraw false suspicions.
//!
//! Every member sends heartbeats to all connected members. The
//! [`Detector`] of each node turns silence into [`Suspicion`] by one of three
//! algorithms (`estimator`): a fixed timeout, a growing one, or phi accrual, the default. With the default, members of a
//! large cluster that have no vote send each other fewer heartbeats (`pace`).
//!
//! - *Completeness*: a crashed member is eventually suspected by every correct
//!   member that was connected to it, under any timing.
//! - *Accuracy*: the fixed timeout is accurate if and only if the system is synchronous. The growing timeout is
//!   eventually accurate under partial synchrony. Phi is eventually accurate if delays become stable.
//!
//! A suspicion may be wrong, so it affects only the user's callbacks and how long components wait.
//! The decision to exclude a peer is made by [`super::membership`].
//!
//! Chandra and Toueg, JACM 43(2), 1996; Hayashibara et al., SRDS 2004; Cachin,
//! Guerraoui, Rodrigues, chapter 2.6.

mod config;
mod detector;
mod estimator;
mod pace;
#[cfg(test)]
mod tests;

pub use crate::component::Suspicion;
pub use config::{Algorithm, Config};
pub use detector::{Detector, Heartbeat, HeartbeatTimer};

use crate::base::event::Event;
use std::time::Duration;

/// The detector ran much later than scheduled: the process was paused, or its machine was asleep or overloaded.
/// The silence of peers during that time is ignored.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct SelfPaused {
    /// How late the detector was run.
    pub late: Duration,
}

impl Event for SelfPaused {
    const NAME: &'static str = "self_paused";
}
