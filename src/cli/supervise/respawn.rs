//! Restart delays and limits for child processes.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Delay after the first exit. The delay doubles with each further recent exit.
const FIRST: Duration = Duration::from_millis(100);
/// The longest wait.
const LONGEST: Duration = Duration::from_secs(10);
/// Exits older than this are forgotten.
const SPAN: Duration = Duration::from_secs(120);

/// Recent exits of one process.
#[derive(Clone, Debug, Default)]
pub(super) struct Respawn {
    deaths: VecDeque<Instant>,
}

impl Respawn {
    /// Records an exit. Returns the delay before the restart, or `None` after more than `limit` exits in two minutes.
    pub(super) fn died(&mut self, limit: usize, now: Instant) -> Option<Duration> {
        while self.deaths.front().is_some_and(|at| now.saturating_duration_since(*at) > SPAN) {
            self.deaths.pop_front();
        }
        self.deaths.push_back(now);
        let before = u32::try_from(self.deaths.len() - 1).unwrap_or(u32::MAX);
        let wait = FIRST.saturating_mul(2u32.saturating_pow(before)).min(LONGEST);
        (self.deaths.len() <= limit).then_some(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_a_bound_and_the_limit_gives_up() {
        let (mut respawn, now) = (Respawn::default(), Instant::now());
        let waits: Vec<_> = (0..10).map(|n| respawn.died(9, now + Duration::from_secs(n))).collect();
        let expected = [100, 200, 400, 800, 1600, 3200, 6400, 10_000, 10_000].map(Duration::from_millis);
        assert_eq!(waits[..9], expected.map(Some));
        assert_eq!(waits[9], None);
    }

    #[test]
    fn what_is_long_ago_is_forgotten() {
        let (mut respawn, now) = (Respawn::default(), Instant::now());
        assert_eq!(respawn.died(1, now), Some(FIRST));
        assert_eq!(respawn.died(1, now + SPAN * 2), Some(FIRST));
        assert_eq!(respawn.died(1, now + SPAN * 2 + FIRST), None);
    }
}
