//! How often a node or a component may restart.

use crate::base::time::Time;
use std::collections::VecDeque;
use std::time::Duration;

/// Limits the number of restarts within a time span. The pause before each restart gets longer.
pub(super) struct RestartBudget {
    max: usize,
    within: Duration,
    rest: Duration,
    taken: VecDeque<Time>,
}

impl RestartBudget {
    pub(super) fn new(max: usize, within: Duration, rest: Duration) -> Self {
        RestartBudget { max, within, rest, taken: VecDeque::new() }
    }

    /// Counts a restart and returns the pause before it. Returns `None` if the budget is used up.
    pub(super) fn take(&mut self, now: Time) -> Option<Duration> {
        while self.taken.front().is_some_and(|taken| now.since(*taken) > self.within) {
            self.taken.pop_front();
        }
        if self.taken.len() >= self.max {
            return None;
        }
        self.taken.push_back(now);
        let doublings = self.taken.len() as u32 - 1;
        Some(if doublings == 0 { Duration::ZERO } else { self.rest * (1 << (doublings - 1)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_rests_longer_each_time_and_ends() {
        let second = Duration::from_secs(1);
        let mut budget = RestartBudget::new(3, 30 * second, second);
        let at = |s| Time::ZERO + s * second;
        assert_eq!(budget.take(at(0)), Some(Duration::ZERO));
        assert_eq!(budget.take(at(1)), Some(second));
        assert_eq!(budget.take(at(2)), Some(2 * second));
        assert_eq!(budget.take(at(3)), None);
        assert_eq!(budget.take(at(31)), Some(2 * second), "the first is forgotten");
    }
}
