//! The clock by which things expire in a replicated state.
//!
//! The replicas cannot use their own clocks: all of them have to delete a thing with the same entry of the log. So the
//! state has a clock of its own. While something can expire, the leader measures how much time passes, and adds it with a
//! command `Pass`.
//!
//! **Guarantee.** A thing is kept at least for its lifetime, counted from the moment at which its entry took effect. It is
//! deleted about two seconds later, and later still while the group has no leader or the leader is paused. The guarantee
//! assumes that the monotonic clocks of the nodes do not run too fast.
//!
//! **Why.** `Pass` names the time that the state's clock showed when the measurement began. It has no effect if the clock
//! shows another time by then, so that two leaders never count the same time. One entry adds at most [`STEP_MAX`]. The
//! entry that follows a write, and the one after it, may include time before the write; each lifetime is longer by
//! [`MARGIN`] for this reason.

use super::time::Time;

/// Maximum time that one entry adds to the clock, in milliseconds.
const STEP_MAX: u64 = 1000;
/// Milliseconds that are added to each lifetime.
pub(crate) const MARGIN: u64 = 2 * STEP_MAX;

/// Advances the state's `clock` by the time that `passed` since the clock showed `shown`. Returns false if another
/// leader has counted this time.
pub(crate) fn advance(clock: &mut u64, shown: u64, passed: u64) -> bool {
    let is_first = *clock == shown;
    if is_first {
        *clock = clock.saturating_add(passed.min(STEP_MAX));
    }
    is_first
}

/// Measures on the leader, with its monotonic clock, how long the state's clock has shown the same time.
#[derive(Default)]
pub(crate) struct Stopwatch {
    /// The time that the state's clock shows, and since when; `None` if that is unknown.
    shown: Option<(u64, Time)>,
}

/// A measurement that was proposed.
#[derive(Clone, Copy)]
pub struct Measured {
    pub(crate) clock: u64,
    pub(crate) passed: u64,
    at: Time,
}

impl Stopwatch {
    /// Measures for how long the state's clock has shown `clock`. The first measurement of a new value gives zero.
    pub(crate) fn measure(&mut self, clock: u64, now: Time) -> Measured {
        let since = self.shown.filter(|(shown, _)| *shown == clock).map_or(now, |(_, since)| since);
        self.shown = Some((clock, since));
        Measured { clock, passed: now.since(since).as_millis() as u64, at: now }
    }

    /// Records that the state has counted `measured`. The next measurement starts at its end.
    pub(crate) fn counted(&mut self, measured: Measured) {
        self.shown = Some((measured.clock + measured.passed.min(STEP_MAX), measured.at));
    }

    /// Starts a new measurement, because the state has not counted the last one, or its outcome is unknown.
    pub(crate) fn restart(&mut self) {
        self.shown = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn at(milliseconds: u64) -> Time {
        Time::ZERO + Duration::from_millis(milliseconds)
    }

    #[test]
    fn time_is_counted_once_and_never_before_the_measurement_began() {
        let (mut clock, mut first, mut second) = (0, Stopwatch::default(), Stopwatch::default());
        assert_eq!(first.measure(0, at(60_000)).passed, 0, "nothing is known of the time before");
        second.measure(0, at(60_000));
        let measured = first.measure(0, at(60_250));
        assert!(advance(&mut clock, measured.clock, measured.passed));
        first.counted(measured);
        // another node was paused and believes that it still leads
        let late = second.measure(0, at(72_000));
        assert!(!advance(&mut clock, late.clock, late.passed), "this time was counted");
        assert_eq!(clock, 250);
        assert_eq!(second.measure(clock, at(72_000)).passed, 0);
        // the time in which the entry was written counts as well
        assert_eq!(first.measure(clock, at(60_550)).passed, 300);
        let pause = first.measure(clock, at(90_000));
        assert!(advance(&mut clock, pause.clock, pause.passed));
        assert_eq!(clock, 250 + STEP_MAX, "a long pause counts as one step");
    }
}
