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

/// See the module.
#[derive(Default)]
pub(super) struct Pace {
    term: Option<u64>,
    /// The terms that began since this replica last knew a leader.
    terms_without_leader: u32,
    is_voting: bool,
    skipped: u32,
}

impl Pace {
    /// Returns whether the engine gets this tick. `sync_ticks` is the time that the own disk takes for a write.
    pub(super) fn ticks(&mut self, engine: &Engine, sync_ticks: u32) -> bool {
        if self.term.replace(engine.term()).is_some_and(|before| before < engine.term()) {
            self.terms_without_leader += 1;
            self.is_voting = true;
        }
        if engine.leader() != 0 {
            self.terms_without_leader = 0;
        }
        self.is_voting &= engine.leader() == 0 && !engine.asks_for_pre_votes();
        // The disks of the others, and the network, show only in terms that fail.
        let by_failures = 1 << self.terms_without_leader.saturating_sub(TERMS_USUAL).min(5);
        let slowdown = (1 + sync_ticks / SYNC_TICKS_USUAL).max(by_failures).min(SLOWDOWN_MAX);
        self.skipped = if self.is_voting && self.skipped + 1 < slowdown { self.skipped + 1 } else { 0 };
        self.skipped == 0
    }
}
