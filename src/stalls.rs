//! Notices that this process has stood still, as in a paused container or a suspended machine.
//!
//! Requests wait in the sockets meanwhile, and their clients may give up.

use crate::time::Time;
use std::time::Duration;

/// A longer time between two looks is a stall. The owner must look much more often while it runs.
const STALL: Duration = Duration::from_millis(1500);

/// See the module.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stalls {
    looked_at: Time,
}

impl Stalls {
    /// Notes that the process runs. Returns the start of the stall that has just ended, if there was one.
    pub(crate) fn look(&mut self, now: Time) -> Option<Time> {
        Some(std::mem::replace(&mut self.looked_at, now)).filter(|before| now.since(*before) > STALL)
    }

    pub(crate) fn looked_at(self) -> Time {
        self.looked_at
    }
}
