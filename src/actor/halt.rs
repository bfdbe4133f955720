//! Decides when a shard that must move begins no turns.
//!
//! A running turn may wait for an actor that is halted, or for ever. So a halt is lifted after a time that doubles, until
//! the turns that have outlasted it have ended. Only the last halt is never lifted.

use nodewright::component::Time;
use std::ops::RangeInclusive;
use std::time::Duration;

const FIRST_SPAN: Duration = Duration::from_millis(125);
/// The shortest lift, and the time between two looks at the turns.
const LIFT: Duration = Duration::from_millis(20);
/// A move waits so long for each turn. The last halt begins after this time, too.
const PATIENCE: Duration = Duration::from_secs(16);

pub(super) struct Halt {
    is_lifted: bool,
    halted_at: Time,
    span: Duration,
    /// The time of the next decision.
    until: Time,
    last_halt_at: Time,
}

impl Halt {
    pub(super) fn new(now: Time) -> Self {
        Halt {
            is_lifted: false,
            halted_at: now,
            span: FIRST_SPAN,
            until: now + FIRST_SPAN,
            last_halt_at: now + PATIENCE,
        }
    }

    pub(super) fn is_lifted(&self) -> bool {
        self.is_lifted
    }

    /// Lifts or renews the halt. Returns whether the shard must close although it is not quiet.
    ///
    /// `starts` gives the earliest and the latest start of the running turns. `is_stored`: no change waits for the log.
    pub(super) fn advance(
        &mut self,
        starts: &dyn Fn() -> Option<RangeInclusive<Time>>,
        is_stored: bool,
        now: Time,
    ) -> bool {
        if now < self.until {
            return false;
        }
        self.until = now + LIFT;
        if now >= self.last_halt_at {
            self.is_lifted = false;
            let all_hang: bool = starts().is_none_or(|starts| now.since(*starts.end()) >= PATIENCE);
            return all_hang && (is_stored || now.since(self.last_halt_at) >= PATIENCE);
        }
        if !self.is_lifted {
            self.is_lifted = true;
        } else if starts().is_none_or(|starts| *starts.start() > self.halted_at) {
            (self.is_lifted, self.halted_at, self.span) = (false, now, 2 * self.span);
            self.until = (now + self.span).min(self.last_halt_at);
        }
        false
    }
}
