//! Decides which turns a shard that must move still begins.
//!
//! A running turn may wait for an actor of a halted shard. So each ask has a *depth*, the number of handlers that wait for
//! it, and a halt admits the asks that are deeper than a running turn. Their actors also handle the messages before them.
//!
//! A task's ask has no depth, and a turn can hang. So a halt is lifted after a time
//! that doubles, until the turns that have outlasted it have ended. Only the last halt is never lifted.

use nodewright::component::Time;
use std::collections::BTreeMap;
use std::time::Duration;

const FIRST_SPAN: Duration = Duration::from_millis(125);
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
        for Underway { shard, start, depth } in all {
            let Turns { first_start, least_depth } = shards.entry(shard).or_default();
            *first_start = first_start.iter().copied().chain([start]).min();
            *least_depth = least_depth.iter().copied().chain((now.since(start) < PATIENCE).then_some(depth)).min();
        }
        shards
    }
}

pub(super) struct Halt {
    is_lifted: bool,
    least_depth: Option<u8>,
    halted_at: Time,
    span: Duration,
    looked_at: Time,
    last_halt_at: Time,
}

impl Halt {
    pub(super) fn new(now: Time) -> Self {
        let last_halt_at: Time = now + PATIENCE;
        Halt { is_lifted: false, least_depth: None, halted_at: now, span: FIRST_SPAN, looked_at: now, last_halt_at }
    }

    pub(super) fn is_lifted(&self) -> bool {
        self.is_lifted
    }

    /// Returns whether an actor may have a turn. `depth` gives that of its deepest message.
    pub(super) fn admits(&self, depth: impl FnOnce() -> u8) -> bool {
        self.is_lifted || self.least_depth.is_some_and(|least| depth() > least)
    }

    pub(super) fn is_due(&self, now: Time) -> bool {
        now.since(self.looked_at) >= LOOK_EVERY
    }

    /// Lifts or renews the halt. Returns whether the shard must close although it is not quiet.
    pub(super) fn look(&mut self, turns: Turns, is_stored: bool, now: Time) -> bool {
        (self.looked_at, self.least_depth) = (now, turns.least_depth);
        if now >= self.last_halt_at {
            self.is_lifted = false;
            return turns.least_depth.is_none() && is_stored || now.since(self.last_halt_at) >= PATIENCE;
        }
        if !self.is_lifted {
            self.is_lifted = now.since(self.halted_at) >= self.span;
        } else if turns.first_start.is_none_or(|start| start > self.halted_at + self.span) {
            (self.is_lifted, self.halted_at, self.span) = (false, now, 2 * self.span);
        }
        false
    }
}
