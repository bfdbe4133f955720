//! When a delay in this process counts as a stall, as in a paused container or on a machine that swaps.
//!
//! Requests wait in the sockets meanwhile, and their clients may give up.

use crate::time::Time;
use std::time::Duration;

/// A longer delay is a stall.
const STALL: Duration = Duration::from_millis(1500);

/// Returns the time from `began` to `now`, if that is a stall; otherwise zero.
pub(crate) fn stall_between(began: Time, now: Time) -> Duration {
    Some(now.since(began)).filter(|delay| *delay > STALL).unwrap_or_default()
}
