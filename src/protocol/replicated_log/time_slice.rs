//! Limits how long the log works without handling its messages.
//!
//! The log applies entries and answers reads on the thread that also sends its heartbeats. Each entry and each read is
//! bounded, but their number is not: a thousand reads of 2 ms would cause an election. So the log stops at the end of a
//! time slice, handles its messages and timers, and then continues.

use super::signal::{Host, Timer};
use crate::component::Context;
use std::time::Duration;

/// One stretch of uninterrupted work. In the simulator, work takes no time, so a slice never ends early there.
pub(super) struct TimeSlice {
    began_ms: u64,
    length_ms: u64,
}

impl TimeSlice {
    /// Begins a time slice for applying entries. It is half as long as the default time between two heartbeats.
    pub(super) fn of_entries(cx: &Context<'_, impl Host>) -> Self {
        TimeSlice { began_ms: cx.wall_ms(), length_ms: 50 }
    }

    /// Begins a time slice for answering reads. It is short, because writes wait for its end.
    pub(super) fn of_reads(cx: &Context<'_, impl Host>) -> Self {
        TimeSlice { began_ms: cx.wall_ms(), length_ms: 2 }
    }

    /// Returns whether the work must pause, and then schedules the next time slice.
    pub(super) fn pauses(&self, cx: &mut Context<'_, impl Host>) -> bool {
        // `cx.now()` does not advance during a run of inputs. A jump of the wall clock only ends one time slice early.
        let is_over = cx.wall_ms().abs_diff(self.began_ms) >= self.length_ms;
        if is_over && !cx.has_timer(&Timer::NextTurn) {
            cx.set_timer(Timer::NextTurn, Duration::ZERO);
        }
        is_over
    }
}
