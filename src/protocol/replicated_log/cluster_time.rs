//! The cluster's time: the wall-clock time on which a majority of the voters agrees. No minority can move it. The code
//! calls it the *date*, to tell it from monotonic time.
//!
//! Each replica asks the voters for their wall clocks, and stores each answer as an offset from its own monotonic
//! clock. The voter read its clock at some moment between request and reply, so each offset is an interval.
//!
//! | situation | date |
//! |---|---|
//! | a majority agrees with this node's wall clock | that clock |
//! | otherwise | this replica's last date, or a peer's, advanced by the monotonic clock |
//! | no reachable replica has a date | the earliest clock that is not older than this program |
//!
//! The last two are clamped between the time that a majority has reached, and the time that a majority has not passed.

use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::base::words::duration;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Clocks agree if they differ by at most this many milliseconds.
const AGREE_MS: i64 = 1000;
/// A clock that is this many milliseconds off is reported.
const WRONG_MS: u64 = 5000;
/// The start of 2026. A clock that shows an earlier time is wrong, for example because its battery is empty.
const EARLIEST_MS: u64 = 1_767_225_600_000;
const ASK_EVERY: Duration = Duration::from_secs(4);
const ASK_IN_DOUBT_EVERY: Duration = Duration::from_millis(400);
const SAMPLE_LIFE: Duration = Duration::from_secs(15);
/// A longer time without an input means that the process was paused, or that the monotonic clock has jumped.
const GAP: Duration = Duration::from_secs(1);
/// How long a replica without a date waits for further voters, if the first ones disagree.
const PATIENCE: Duration = Duration::from_secs(1);

/// One reading of this node's monotonic clock and wall clock.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub(super) now: Time,
    pub(super) wall_ms: u64,
}

/// A voter's answer. Its times are milliseconds since 1970.
#[derive(Serialize, Deserialize, Clone, Copy)]
pub(super) struct ClockReading {
    /// When the request was sent, by the monotonic clock of the asking node.
    asked: Time,
    wall_ms: u64,
    date_ms: Option<u64>,
}

/// The lowest and the highest offset that a clock can have.
#[derive(Clone, Copy)]
struct Span(i64, i64);

impl Span {
    fn agrees_with(self, offset: i64) -> bool {
        (self.0 - AGREE_MS..=self.1 + AGREE_MS).contains(&offset)
    }
}

struct Sample {
    asked: Time,
    wall: Span,
    date: Option<Span>,
}

fn offset(unix_ms: u64, at: Time) -> i64 {
    unix_ms.min(1 << 60) as i64 - (at.0 / 1_000_000) as i64
}

/// The samples of the voters' clocks, and this replica's estimate of the date.
#[derive(Default)]
pub(super) struct ClusterTime {
    samples: BTreeMap<NodeId, Sample>,
    asked: BTreeMap<NodeId, Time>,
    /// The offset of the last date.
    estimate: Option<i64>,
    /// Whether the estimate is based on samples from after `disturbed`.
    is_proven: bool,
    /// When one of this node's two clocks last jumped.
    disturbed: Time,
    /// The last reading of the monotonic clock, and the offset of the wall clock then.
    seen: (Time, i64),
    undecided_since: Option<Time>,
}

impl ClusterTime {
    /// Returns the date in milliseconds since 1970, if there is evidence for it. Must be called at each tick.
    pub(super) fn date(&mut self, Moment { now, wall_ms }: Moment) -> Option<u64> {
        let own = offset(wall_ms, now);
        let (before, own_before) = std::mem::replace(&mut self.seen, (now, own));
        let has_paused = now.since(before) > GAP;
        // Ask the voters again after any jump. The wall clock may be the correct one: the monotonic clock stops while a
        // machine is suspended.
        if has_paused || (own - own_before).abs() > AGREE_MS {
            let estimate = self.estimate.filter(|_| !has_paused);
            *self = ClusterTime { estimate, disturbed: now, seen: self.seen, ..ClusterTime::default() };
        }
        let error = self.error_ms()?;
        Some(if error.abs() <= AGREE_MS { wall_ms } else { wall_ms.saturating_add_signed(-error) })
    }

    /// Returns how far this node's wall clock is ahead of the date.
    pub(super) fn error_ms(&self) -> Option<i64> {
        self.estimate.filter(|_| self.is_proven).map(|estimate| self.seen.1 - estimate)
    }

    /// Returns whether a question to `voter` is due, and counts it as sent.
    pub(super) fn asks(&mut self, voter: NodeId, now: Time) -> bool {
        let is_calm = self.error_ms().is_some_and(|error| error.abs() <= AGREE_MS);
        let pause = if is_calm { ASK_EVERY } else { ASK_IN_DOUBT_EVERY };
        let is_due = self.asked.get(&voter).is_none_or(|asked| now.since(*asked) >= pause);
        self.asked.extend(is_due.then_some((voter, now)));
        is_due
    }

    pub(super) fn answer(&mut self, asked: Time, moment: Moment) -> ClockReading {
        ClockReading { asked, wall_ms: moment.wall_ms, date_ms: self.date(moment) }
    }

    pub(super) fn record(&mut self, voter: NodeId, ClockReading { asked, wall_ms, date_ms }: ClockReading, now: Time) {
        if (self.disturbed..=now).contains(&asked) {
            let span = |unix_ms: u64| Span(offset(unix_ms, now), offset(unix_ms, asked));
            self.samples.insert(voter, Sample { asked, wall: span(wall_ms), date: date_ms.map(span) });
        }
    }

    /// Updates the estimate from the samples, as of the last call of [`ClusterTime::date`].
    pub(super) fn review(&mut self, me: NodeId, voters: &[NodeId]) {
        let (now, own) = self.seen;
        self.samples.insert(me, Sample { asked: now, wall: Span(own, own), date: None });
        self.samples.retain(|node, sample| voters.contains(node) && now.since(sample.asked) < SAMPLE_LIFE);
        self.asked.retain(|node, _| voters.contains(node));
        if let Some(estimate) = self.judge(voters.len()) {
            (self.estimate, self.is_proven) = (Some(estimate), true);
        } else {
            self.undecided_since.get_or_insert(now);
        }
    }

    fn judge(&self, voters: usize) -> Option<i64> {
        let (own, majority) = (self.seen.1, voters / 2 + 1);
        let clocks = || self.samples.values().map(|sample| sample.wall);
        if clocks().filter(|clock| clock.agrees_with(own)).count() >= majority {
            return Some(own);
        }
        let dates = self.samples.values().filter_map(|sample| sample.date);
        let of_peers = dates.map(|date| if date.agrees_with(own) { own } else { date.0 }).min();
        let (mut lowest, mut highest): (Vec<i64>, Vec<i64>) = clocks().map(|clock| (clock.0, clock.1)).unzip();
        if lowest.len() < majority {
            // Use a peer's date. A node that reaches only the leader can write, so it must be able to date its writes.
            return of_peers;
        }
        lowest.sort_unstable();
        highest.sort_unstable();
        let (reached, not_passed) = (lowest[lowest.len() - majority], highest[majority - 1]);
        debug_assert!(reached <= not_passed, "two majorities share a clock");
        let earliest = lowest.iter().find(|clock| **clock >= offset(EARLIEST_MS, self.seen.0));
        let last_resort = (lowest.len() == voters || self.has_waited()).then_some(*earliest.unwrap_or(&reached));
        Some(self.estimate.or(of_peers).or(last_resort)?.clamp(reached, not_passed))
    }

    /// Returns whether the voters have had their time to answer.
    fn has_waited(&self) -> bool {
        self.undecided_since.is_some_and(|since| self.seen.0.since(since) >= PATIENCE)
    }

    /// Describes the wall clock of this node, `name`, if it is wrong.
    pub(super) fn warning(&self, name: &str) -> Option<String> {
        let error = self.error_ms().filter(|error| error.unsigned_abs() >= WRONG_MS)?;
        let (by, side) = (duration(error.unsigned_abs() + 500), if error > 0 { "ahead of" } else { "behind" });
        Some(format!("the clock of {name} is {by} {side} the cluster's time"))
    }
}
