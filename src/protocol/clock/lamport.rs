//! Lamport's clock. Source: Lamport, *Time, Clocks, and the Ordering of Events
//! in a Distributed System*, 1978, implementation rules IR1 and IR2.

use serde::{Deserialize, Serialize};

/// A Lamport time: a lower bound on the number of events known to the node.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Lamport(pub u64);

impl Lamport {
    /// Counts `events` local events and returns the time of the first event. The others have consecutive times.
    pub fn tick(&mut self, events: u32) -> u64 {
        let first = self.0.saturating_add(1);
        self.0 = self.0.saturating_add(u64::from(events));
        first
    }

    /// Counts a received message. The new time is greater than both the old time and `stamp`.
    pub fn observe(&mut self, stamp: u64) {
        self.0 = self.0.max(stamp).saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_happened_before_has_the_smaller_time() {
        let (mut a, mut b) = (Lamport::default(), Lamport::default());
        let first = a.tick(3);
        assert_eq!(first, 1);
        b.observe(first + 2);
        let answer = b.tick(1);
        assert!(answer > first + 2);
        a.observe(answer);
        assert!(a.0 > answer);
    }

    #[test]
    fn a_stamp_at_the_end_of_time_does_not_overflow() {
        let mut clock = Lamport::default();
        clock.observe(u64::MAX);
        assert_eq!(clock.tick(7), u64::MAX);
    }
}
