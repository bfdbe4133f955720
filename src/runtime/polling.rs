//! Polls for an answer that is expected sooner than a thread can sleep and wake up again.
//!
//! Waking a thread is a good part of a round trip to a nearby node. So a thread whose answers come quickly stays awake,
//! and yields its core between two looks. A thread whose answers come late, for example on a busy machine, hardly ever
//! polls.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// A later answer is a miss.
const POLL_TIME: Duration = Duration::from_micros(200);
/// After many misses, a thread polls once in so many waits.
const PAUSE_MAX: u32 = 1024;

thread_local! {
    static HABIT: Cell<Habit> = const { Cell::new(Habit { pause: 0, left: 0 }) };
}

/// Decides which waits of a thread begin with polling.
#[derive(Clone, Copy, Default)]
struct Habit {
    /// The waits without polling that follow a miss.
    pause: u32,
    left: u32,
}

impl Habit {
    /// Calls `poll`, unless this wait is part of a pause. `poll` returns whether the answer came in time.
    fn wait(self, poll: impl FnOnce() -> bool) -> Self {
        if self.left > 0 {
            return Habit { left: self.left - 1, ..self };
        }
        if poll() {
            return Habit { pause: self.pause * 15 / 16, left: 0 };
        }
        let pause = (2 * self.pause + 8).min(PAUSE_MAX);
        Habit { pause, left: pause }
    }
}

/// Returns when `has_arrived` holds, or when the thread should rather sleep.
pub(super) fn poll_briefly(has_arrived: impl Fn() -> bool) {
    if has_arrived() {
        return;
    }
    HABIT.set(HABIT.get().wait(|| {
        let begun = Instant::now();
        loop {
            std::thread::yield_now();
            let is_in_time = begun.elapsed() < POLL_TIME;
            if !is_in_time || has_arrived() {
                return is_in_time;
            }
        }
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many of 100,000 waits poll, if one of `misses_every` polls is a miss.
    fn polls(mut habit: Habit, misses_every: u32) -> u32 {
        let mut polls = 0;
        for _ in 0..100_000 {
            habit = habit.wait(|| {
                polls += 1;
                polls % misses_every > 0
            });
        }
        polls
    }

    #[test]
    fn a_thread_polls_only_as_long_as_most_answers_come_in_time() {
        assert!(polls(Habit::default(), 1) < 120);
        assert!(polls(Habit::default(), 5) < 600);
        assert!(polls(Habit { pause: PAUSE_MAX, left: PAUSE_MAX }, 100) > 90_000);
    }
}
