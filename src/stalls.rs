//! Notices that this process has stood still, as in a paused container or a suspended machine.
//!
//! Requests wait in the sockets meanwhile, and their clients may give up.

use crate::time::Time;
use std::time::Duration;

/// A longer time between two looks is a stall. The owner must look much more often while it runs.
const STALL: Duration = Duration::from_millis(1500);

/// See the module.
#[derive(Clone, Copy)]
pub(crate) struct Stalls {
    backlog_time: Duration,
    looked_at: Time,
    backlog_until: Time,
}

impl Stalls {
    /// For `backlog_time` after a stall, the process may still be reading requests that have waited through it.
    pub(crate) fn new(backlog_time: Duration) -> Self {
        Stalls { backlog_time, looked_at: Time::ZERO, backlog_until: Time::ZERO }
    }

    /// Notes that the process runs. Returns the start of the stall that has just ended, if there was one.
    pub(crate) fn look(&mut self, now: Time) -> Option<Time> {
        let before: Time = std::mem::replace(&mut self.looked_at, now);
        (now.since(before) > STALL).then(|| {
            self.backlog_until = now + self.backlog_time;
            before
        })
    }

    pub(crate) fn looked_at(self) -> Time {
        self.looked_at
    }

    /// Returns whether a request that was read at the last look may have waited through a stall.
    pub(crate) fn has_backlog(self) -> bool {
        self.looked_at < self.backlog_until
    }
}
