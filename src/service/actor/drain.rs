//! Decides which turns may still begin in a shard that is about to move.
//!
//! A shard can close when it has no running turn. So it *drains*: no new turn begins. But a running handler may be
//! waiting for an actor of the draining shard, which would be a deadlock. Two rules prevent that.
//!
//! 1. Each ask has a *depth*, the number of handlers that wait for it. The drain admits an actor that has an ask deeper
//!    than a running turn, because that turn may be waiting for it. The actor must first handle the messages ahead of
//!    that ask. These inherit its depth, so that their turns do not admit further asks of the same depth.
//! 2. An ask from a spawned task has no depth, and a handler can hang. So if no turn ends for a while, the drain is
//!    *paused*: any turn may begin, until all turns that were running at that moment have ended. The time before a
//!    pause, the *span*, doubles each round. After 16 s, the final round begins, which has no pause.

use nodewright::component::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// The drain is first paused if no turn ends for this time.
const FIRST_SPAN: Duration = Duration::from_millis(500);
/// Admitted turns may keep ending while the oldest turn hangs. So the drain is also paused when a turn has run for so
/// many spans.
const OLDEST_SPANS: u32 = 6;
/// If no turn ends for this time in the final round, all asks of handlers are admitted.
const DEADLOCK_AFTER: Duration = Duration::from_secs(2);
const REVIEW_EVERY: Duration = Duration::from_millis(20);
/// A turn that takes longer *hangs*, and a move does not wait for it. The final round also begins after this time, and
/// lasts at most as long.
const HANGS_AFTER: Duration = Duration::from_secs(16);

/// A turn whose result has not reached the owner yet.
#[derive(Clone, Copy)]
pub(super) struct ActiveTurn {
    pub(super) shard: u16,
    /// When the turn began to run or, if it has been suspended, to wait. Otherwise the current time if it has no
    /// thread.
    pub(super) start: Time,
    pub(super) depth: u8,
}

impl ActiveTurn {
    pub(super) fn hangs(self, now: Time) -> bool {
        now.since(self.start) >= HANGS_AFTER
    }
}

/// A summary of the active turns of one shard.
#[derive(Clone, Copy, Default)]
pub(super) struct Turns {
    first_start: Option<Time>,
    /// The least depth among the turns that do not hang.
    least_depth: Option<u8>,
}

impl Turns {
    pub(super) fn by_shard(all: Vec<ActiveTurn>, now: Time) -> BTreeMap<u16, Turns> {
        let mut shards: BTreeMap<u16, Turns> = BTreeMap::new();
        for turn @ ActiveTurn { shard, start, depth } in all {
            let Turns { first_start, least_depth } = shards.entry(shard).or_default();
            *first_start = first_start.iter().copied().chain([start]).min();
            *least_depth = least_depth.iter().copied().chain((!turn.hangs(now)).then_some(depth)).min();
        }
        shards
    }
}

pub(super) struct Drain {
    is_paused: bool,
    least_depth: Option<u8>,
    /// When the drain last began, paused or resumed.
    changed_at: Time,
    turn_ended_at: Time,
    span: Duration,
    reviewed_at: Time,
    final_round_at: Time,
}

impl Drain {
    pub(super) fn new(now: Time) -> Self {
        let [changed_at, turn_ended_at, reviewed_at, final_round_at]: [Time; 4] = [now, now, now, now + HANGS_AFTER];
        Drain {
            is_paused: false,
            least_depth: None,
            changed_at,
            turn_ended_at,
            span: FIRST_SPAN,
            reviewed_at,
            final_round_at,
        }
    }

    pub(super) fn turn_ended(&mut self, now: Time) {
        self.turn_ended_at = now;
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// Returns whether an actor may begin a turn. `depth` returns that of the deepest message in its mailbox.
    ///
    /// `least_depth` dates from the last [`Drain::review`], and that turn may have ended since. So `has_turns` must
    /// confirm that some turn still runs; otherwise an actor could be admitted because of its own former turn.
    pub(super) fn admits(&self, has_turns: bool, depth: impl FnOnce() -> u8) -> bool {
        self.is_paused || has_turns && self.least_depth.is_some_and(|least| depth() > least)
    }

    pub(super) fn is_due(&self, now: Time) -> bool {
        now.since(self.reviewed_at) >= REVIEW_EVERY
    }

    /// Pauses or resumes the drain. Returns whether the shard must close now, although it still has turns or unstored
    /// changes.
    pub(super) fn review(&mut self, turns: Turns, is_stored: bool, now: Time) -> bool {
        (self.reviewed_at, self.least_depth) = (now, turns.least_depth);
        let quiet: Duration = now.since(self.turn_ended_at.max(self.changed_at));
        if now >= self.final_round_at {
            self.is_paused = false;
            // A turn may wait for an actor in another shard, whose handler waits for an ask of low depth to this shard.
            // So if no turn has ended for a while, assume such a deadlock, and admit all asks of handlers.
            self.least_depth = turns.least_depth.map(|least| if quiet >= DEADLOCK_AFTER { 0 } else { least });
            return turns.least_depth.is_none() && is_stored || now.since(self.final_round_at) >= HANGS_AFTER;
        }
        let has_outlasted = |start: Time| now.since(start.max(self.changed_at)) >= OLDEST_SPANS * self.span;
        if !self.is_paused && (quiet >= self.span || turns.first_start.is_some_and(has_outlasted)) {
            (self.is_paused, self.changed_at) = (true, now);
        } else if self.is_paused && turns.first_start.is_none_or(|start| start > self.changed_at) {
            (self.is_paused, self.changed_at, self.span) = (false, now, 2 * self.span);
        }
        false
    }
}
