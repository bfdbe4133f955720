//! Decides which turns a shard that must move still begins.
//!
//! A running turn may wait for an actor of a halted shard. So each ask has a *depth*, the number of handlers that wait for
//! it, and a halt admits the asks that are deeper than a running turn. Their actors must first handle the messages before
//! them. These inherit the depth, so that they admit no further asks of that depth.
//!
//! A task's ask has no depth, and a turn can hang. So a halt is lifted when no turn has ended for a time that doubles,
//! until the turns of that moment have ended. Only the last halt is never lifted.

use nodewright::component::Time;
use std::collections::BTreeMap;
use std::time::Duration;

const FIRST_SPAN: Duration = Duration::from_millis(500);
/// Admitted turns may keep ending while the oldest one hangs. It lifts the halt after so many spans.
const OLDEST_SPANS: u32 = 6;
/// If no turn ends for this time, the last halt admits all asks of handlers.
const DEADLOCK_AFTER: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// A turn that takes longer *hangs*, and a move does not wait for it. The last halt begins after this time, too.
const PATIENCE: Duration = Duration::from_secs(16);

/// A turn that is not collected yet.
#[derive(Clone, Copy)]
pub(super) struct Underway {
    pub(super) shard: u16,
    /// A turn that waits for a thread has not started, and has the present time.
    pub(super) start: Time,
    pub(super) depth: u8,
}

impl Underway {
    pub(super) fn hangs(self, now: Time) -> bool {
        now.since(self.start) >= PATIENCE
    }
}

/// The turns of one shard.
#[derive(Clone, Copy, Default)]
pub(super) struct Turns {
    first_start: Option<Time>,
    /// The least depth among the turns that do not hang.
    least_depth: Option<u8>,
}

impl Turns {
    pub(super) fn by_shard(all: Vec<Underway>, now: Time) -> BTreeMap<u16, Turns> {
        let mut shards: BTreeMap<u16, Turns> = BTreeMap::new();
        for turn @ Underway { shard, start, depth } in all {
            let Turns { first_start, least_depth } = shards.entry(shard).or_default();
            *first_start = first_start.iter().copied().chain([start]).min();
            *least_depth = least_depth.iter().copied().chain((!turn.hangs(now)).then_some(depth)).min();
        }
        shards
    }
}

pub(super) struct Halt {
    is_lifted: bool,
    least_depth: Option<u8>,
    /// When the halt has begun or was lifted.
    changed_at: Time,
    turn_ended_at: Time,
    span: Duration,
    looked_at: Time,
    last_halt_at: Time,
}

impl Halt {
    pub(super) fn new(now: Time) -> Self {
        let [changed_at, turn_ended_at, looked_at, last_halt_at]: [Time; 4] = [now, now, now, now + PATIENCE];
        Halt {
            is_lifted: false,
            least_depth: None,
            changed_at,
            turn_ended_at,
            span: FIRST_SPAN,
            looked_at,
            last_halt_at,
        }
    }

    pub(super) fn turn_ended(&mut self, now: Time) {
        self.turn_ended_at = now;
    }

    pub(super) fn is_lifted(&self) -> bool {
        self.is_lifted
    }

    /// Returns whether an actor may have a turn. `depth` gives that of its deepest message.
    ///
    /// The last look may be outdated, and an actor must not be admitted for the sake of its own former turn.
    pub(super) fn admits(&self, has_turns: bool, depth: impl FnOnce() -> u8) -> bool {
        self.is_lifted || has_turns && self.least_depth.is_some_and(|least| depth() > least)
    }

    pub(super) fn is_due(&self, now: Time) -> bool {
        now.since(self.looked_at) >= LOOK_EVERY
    }

    /// Lifts or renews the halt. Returns whether the shard must close although it is not quiet.
    pub(super) fn look(&mut self, turns: Turns, is_stored: bool, now: Time) -> bool {
        (self.looked_at, self.least_depth) = (now, turns.least_depth);
        let still: Duration = now.since(self.turn_ended_at.max(self.changed_at));
        if now >= self.last_halt_at {
            self.is_lifted = false;
            // A turn may wait for an actor elsewhere, whose handler waits for a shallow ask to this shard.
            self.least_depth = turns.least_depth.map(|least| if still >= DEADLOCK_AFTER { 0 } else { least });
            return turns.least_depth.is_none() && is_stored || now.since(self.last_halt_at) >= PATIENCE;
        }
        let has_outlasted = |start: Time| now.since(start.max(self.changed_at)) >= OLDEST_SPANS * self.span;
        if !self.is_lifted && (still >= self.span || turns.first_start.is_some_and(has_outlasted)) {
            (self.is_lifted, self.changed_at) = (true, now);
        } else if self.is_lifted && turns.first_start.is_none_or(|start| start > self.changed_at) {
            (self.is_lifted, self.changed_at, self.span) = (false, now, 2 * self.span);
        }
        false
    }
}
