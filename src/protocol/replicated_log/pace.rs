//! Slows the election timer down while votes are under way.
//!
//! A vote takes a round trip and up to four syncs. A replica whose timer ends earlier starts the next term, and
//! spoils the vote. Only this wait grows: a follower misses its leader as soon as on a fast machine.

use super::engine::Engine;

/// The largest factor by which the timer is slowed down.
const SLOWDOWN_MAX: u32 = 24;
/// So many terms without a leader are usual, because votes can be split.
const TERMS_USUAL: u32 = 2;
/// The shortest election timeout lasts for four syncs of this many ticks.
const SYNC_TICKS_USUAL: u32 = 5;
/// A vote that ends just too late gives a leader for one round trip. A leader that lasts so many ticks has really won.
const SETTLED_TICKS: u32 = 80;

/// See the module.
#[derive(Default)]
pub(super) struct Pace {
    terms: Terms,
    is_voting: bool,
    skipped: u32,
}

/// Counts the terms that an election has taken so far.
#[derive(Default)]
struct Terms {
    newest: Option<u64>,
    /// The ticks for which the newest term has had a leader.
    led_ticks: u32,
    count: u32,
}

impl Terms {
    /// Returns whether a term has begun since the last tick.
    fn tick(&mut self, term: u64, has_leader: bool) -> bool {
        let has_begun = self.newest.replace(term).is_some_and(|before| before < term);
        if has_begun {
            // A row of quick transfers says nothing about the time that a vote takes.
            self.count += u32::from(self.led_ticks == 0 || self.count == 0);
            self.led_ticks = 0;
        }
        self.led_ticks = self.led_ticks.saturating_add(has_leader.into());
        if self.led_ticks >= SETTLED_TICKS {
            self.count = 0;
        }
        has_begun
    }
}

impl Pace {
    /// Returns whether the engine gets this tick. `sync_ticks` is the time that the own disk takes for a write.
    pub(super) fn ticks(&mut self, engine: &Engine, sync_ticks: u32) -> bool {
        self.is_voting |= self.terms.tick(engine.term(), engine.leader() != 0);
        self.is_voting &= engine.leader() == 0 && !engine.asks_for_pre_votes();
        // The disks of the others, and the network, show only in terms that fail.
        let by_failures = 1 << self.terms.count.saturating_sub(TERMS_USUAL).min(5);
        let slowdown = (1 + sync_ticks / SYNC_TICKS_USUAL).max(by_failures).min(SLOWDOWN_MAX);
        self.skipped = if self.is_voting && self.skipped + 1 < slowdown { self.skipped + 1 } else { 0 };
        self.skipped == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each term has a leader for so many ticks.
    fn count_after(led_ticks: &[u32]) -> u32 {
        let mut terms = Terms::default();
        for (term, ticks) in (1..).zip(led_ticks) {
            (0..=*ticks).for_each(|tick| _ = terms.tick(term, tick > 0));
        }
        terms.count
    }

    #[test]
    fn only_a_leader_that_lasts_ends_the_back_off() {
        assert_eq!(count_after(&[0, 0, 0, 0, 18, 0]), 4);
        assert_eq!(count_after(&[0, 0, 0, 0, SETTLED_TICKS, 0]), 1);
        assert_eq!(count_after(&[5; 20]), 1);
    }
}
