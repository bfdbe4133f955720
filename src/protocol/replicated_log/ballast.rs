//! The ballast: a file that keeps room for the next snapshot and for deletions. Only a snapshot frees the space of
//! deleted data, so a disk without that room would stay full for good.
//!
//! ```text
//!   Holding --no room--> Finishing --> Rolling --> Compacting --> Waiting --the ballast fits--> Holding
//!                                         ^                          |
//!                                         +------ new entries -------+
//! ```
//!
//! A compaction leaves one snapshot and one small segment. It gets the ballast except for a *floor*, which only the
//! log's own writes get.

use super::config::Config;
use super::message::Room;
use super::persist_queue::PersistQueue;
use super::signal::Host;
use super::snapshots::Snapshots;
use crate::base::time::Time;
use crate::component::{Context, DiskDone, DiskOp, Token};
use std::io::{self, ErrorKind};
use std::time::Duration;

/// The ballast's file in the log's directory.
const BALLAST: &str = "ballast";
/// Time between two attempts, and the longest wait for the entries of the closed segment.
const PAUSE: Duration = Duration::from_secs(1);
/// A shorter lack of room delays writes, and refuses none.
const FULL_AFTER: Duration = Duration::from_secs(2);
/// Segments stay small for this time after a lack of room.
const SMALL_SEGMENTS_FOR: Duration = Duration::from_secs(600);
/// The compactions of a full disk write at most so many bytes a second.
const COMPACTION_RATE: u64 = 16 << 20;

pub(super) fn remove_ballast() -> DiskOp {
    DiskOp::Remove { name: BALLAST.into() }
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Holding,
    /// An ordinary snapshot may be under way. It would take the room of the compaction, and free none.
    Finishing,
    /// The present segment is closed. The snapshot should include its entries, up to `last`.
    Rolling {
        last: u64,
        until: Time,
    },
    /// The snapshot includes at least the entries up to `applied`.
    Compacting {
        applied: u64,
    },
    Waiting {
        applied: u64,
        until: Time,
    },
}

/// Why the file changes its length.
#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    /// Its success proves that the disk has room.
    Whole,
    /// Keeps other writers from the room for the next compaction.
    Part,
    Release,
}

/// The last index of a replica's log, and that of its state.
#[derive(Clone, Copy)]
pub(super) struct Indexes {
    pub(super) last: u64,
    pub(super) applied: u64,
}

/// See the module.
pub(super) struct Ballast {
    segment_bytes: u64,
    stage: Stage,
    /// The length of the file. At the start it is unknown, and counts as the floor.
    held: u64,
    /// The operation that is under way, with the new length.
    open: Option<(Token, Purpose, u64)>,
    next_attempt: Time,
    was_refused: bool,
    /// Whether the file gives up its margin for growth at the next step.
    is_trimmed: bool,
    /// The start of the last lack of room, while segments are small.
    short_since: Option<Time>,
    room: Room,
}

impl Ballast {
    pub(super) fn new(config: &Config) -> Self {
        Ballast {
            segment_bytes: config.segment_bytes,
            stage: Stage::Holding,
            held: config.segment_bytes / 8,
            open: None,
            next_attempt: Time::ZERO,
            was_refused: false,
            is_trimmed: false,
            short_since: None,
            room: Room::Enough,
        }
    }

    pub(super) fn room(&self) -> Room {
        self.room
    }

    pub(super) fn is_used_up(&self) -> bool {
        self.room == Room::None && self.held == 0
    }

    pub(super) fn keep_segments_small(&mut self, now: Time, log: &mut PersistQueue) {
        self.short_since = Some(now);
        log.set_segment_bytes(self.segment_bytes / 16);
    }

    /// Releases what the next snapshot does not need.
    pub(super) fn trim(&mut self) {
        self.is_trimmed = true;
    }

    fn floor(&self) -> u64 {
        self.segment_bytes / 8
    }

    /// Returns the length for a `snapshot` of so many bytes, and for the writes that are under way when room runs out.
    fn needed(&self, snapshot: u64) -> u64 {
        snapshot + 2 * self.floor() + (snapshot / 2).min(2 * self.segment_bytes)
    }

    /// Returns a length that lasts for a while.
    fn wanted(&self, snapshot: u64) -> u64 {
        self.needed(snapshot) + (self.floor() / 2).max(snapshot / 16)
    }

    /// Takes the next step. If `indexes` is `None`, the only possible step is to release an earlier ballast.
    pub(super) fn advance(
        &mut self,
        indexes: Option<Indexes>,
        log: &mut PersistQueue,
        snapshots: &mut Snapshots,
        cx: &mut Context<'_, impl Host>,
    ) {
        if self.open.is_some() {
            return;
        }
        if log.lacks_room() && (1..=self.floor()).contains(&self.held) {
            return self.resize(0, Purpose::Release, cx);
        }
        if self.stage == Stage::Holding
            && self.short_since.take_if(|it| cx.now().since(*it) > SMALL_SEGMENTS_FOR).is_some()
        {
            log.set_segment_bytes(self.segment_bytes);
        }
        let Some(Indexes { last, applied }) = indexes else { return };
        let (now, expected, was_refused) =
            (cx.now(), snapshots.expected_bytes(), std::mem::take(&mut self.was_refused));
        if self.room == Room::Short
            && (was_refused || log.lacks_room() && self.held == 0)
            && self.short_since.is_some_and(|since| now.since(since) >= FULL_AFTER)
        {
            log::error!(target: "nodewright::replicated_log", "the disk is full: delete data, or enlarge the disk");
            self.room = Room::None;
        }
        if self.stage == Stage::Holding && (was_refused || log.lacks_room() || snapshots.lacks_room()) {
            (self.stage, self.room) = (Stage::Finishing, Room::Short);
            self.keep_segments_small(now, log);
        }
        snapshots.allow_ordinary(self.stage == Stage::Holding);
        match self.stage {
            Stage::Holding => self.hold(snapshots, cx),
            Stage::Finishing if snapshots.is_writing_ordinary() => {}
            Stage::Finishing => self.begin_compaction(last, log, snapshots, cx),
            Stage::Rolling { last, until } if applied >= last || now >= until => {
                snapshots.compact(cx);
                self.stage = Stage::Compacting { applied };
            }
            Stage::Compacting { applied } if !snapshots.is_compacting() => {
                let until = now + PAUSE + Duration::from_secs(snapshots.state_bytes() / COMPACTION_RATE);
                (self.stage, self.next_attempt) = (Stage::Waiting { applied, until }, now);
            }
            Stage::Rolling { .. } | Stage::Compacting { .. } => {}
            Stage::Waiting { .. } if log.lacks_room() && self.held > 0 => {
                self.begin_compaction(last, log, snapshots, cx)
            }
            // A new entry may have deleted something. Or somebody has made room for a snapshot that was refused.
            Stage::Waiting { applied: before, until }
                if now >= until && (applied > before || snapshots.lacks_room()) =>
            {
                self.begin_compaction(last, log, snapshots, cx);
            }
            Stage::Waiting { .. } if was_refused && !snapshots.lacks_room() => {
                self.resize(expected + self.floor(), Purpose::Part, cx);
            }
            Stage::Waiting { .. } if now >= self.next_attempt && !log.lacks_room() => {
                self.resize(self.wanted(expected), Purpose::Whole, cx);
            }
            Stage::Waiting { .. } => {}
        }
    }

    /// Lets the length follow the size of the next snapshot.
    fn hold(&mut self, snapshots: &Snapshots, cx: &mut Context<'_, impl Host>) {
        // An ordinary snapshot gets no ballast: it keeps the older files, so a compaction would need the room again.
        let expected = snapshots.expected_bytes();
        let margin = if std::mem::take(&mut self.is_trimmed) { 0 } else { 2 * snapshots.interval() };
        if self.held > self.wanted(expected + margin) {
            self.resize(self.wanted(expected), Purpose::Release, cx);
        } else if self.held < self.needed(expected) && cx.now() >= self.next_attempt {
            self.resize(self.wanted(expected), Purpose::Whole, cx);
        }
    }

    fn begin_compaction(
        &mut self,
        last: u64,
        log: &mut PersistQueue,
        snapshots: &Snapshots,
        cx: &mut Context<'_, impl Host>,
    ) {
        if self.held > 0 || !log.lacks_room() {
            self.resize(self.floor(), Purpose::Release, cx);
        }
        // While no snapshot fits, each attempt would add a segment.
        if !snapshots.lacks_room() || self.stage == Stage::Finishing {
            log.close_segment();
        }
        self.stage = Stage::Rolling { last, until: cx.now() + PAUSE };
    }

    fn resize(&mut self, bytes: u64, purpose: Purpose, cx: &mut Context<'_, impl Host>) {
        let token =
            cx.disk(if bytes == 0 { remove_ballast() } else { DiskOp::Allocate { name: BALLAST.into(), bytes } });
        self.open = Some((token, purpose, bytes));
    }

    /// Takes the result of a disk operation. Returns whether it was the ballast's. No error is fatal: the file has no data.
    pub(super) fn finished(
        &mut self,
        token: Token,
        result: &io::Result<DiskDone>,
        log: &mut PersistQueue,
        cx: &mut Context<'_, impl Host>,
    ) -> bool {
        let Some((_, purpose, bytes)) = self.open.take_if(|open| open.0 == token) else { return false };
        let is_refused = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::StorageFull);
        match result {
            Err(_) if purpose != Purpose::Release => self.next_attempt = cx.now() + PAUSE,
            _ => self.held = bytes,
        }
        match purpose {
            Purpose::Whole if is_refused => self.was_refused = true,
            Purpose::Whole => (self.stage, self.room) = (Stage::Holding, Room::Enough),
            Purpose::Release => _ = log.write_again(cx),
            Purpose::Part => {}
        }
        true
    }
}
