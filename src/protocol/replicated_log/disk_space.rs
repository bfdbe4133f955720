//! Keeps a replica able to delete data when its disk is full, and stops new data in time.
//!
//! Deleted data frees disk space only after a *compaction*: one snapshot replaces all earlier snapshots and segments.
//! That snapshot needs space itself, so a completely full disk would stay full for good.
//!
//! | type | job |
//! |---|---|
//! | [`DiskReserve`] | preallocates the space for a compaction, and compacts when the disk is full |
//! | [`ManualCompaction`] | compacts on an operator's request |
//! | [`InterruptedCompaction`] | deletes the old files that a crash has left behind |
//! | [`VoterSpace`] | tracks whether a majority of the voters has space for new data |

use super::calls::CompactLog;
use super::config::Config;
use super::event::DisksFull;
use super::group::Group;
use super::load_directory::{RENAMED, SNAPSHOTS, snapshot_name};
use super::message::{LogMessage, Room};
use super::persist_queue::PersistQueue;
use super::signal::Host;
use super::snapshots::Snapshots;
use super::state::ReplicatedState;
use crate::base::error::CallError;
use crate::base::error::texts::NO_ROOM;
use crate::base::time::Time;
use crate::component::{Context, DiskDone, DiskOp, Reply, Token};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::Duration;

/// The reserve's file in the log's directory.
const RESERVE_FILE: &str = "ballast";
/// Time between two attempts to allocate the reserve. Also the longest wait until the entries of the closed segment are
/// applied.
const PAUSE: Duration = Duration::from_secs(1);
/// A disk counts as full after this time without space. Until then, writes are delayed but not refused.
const FULL_AFTER: Duration = Duration::from_secs(2);
/// Segments stay small for this time after a lack of space.
const SMALL_SEGMENTS_FOR: Duration = Duration::from_secs(600);
/// The compactions of a full disk write at most this many bytes a second.
const COMPACTION_RATE: u64 = 16 << 20;

pub(super) fn remove_reserve() -> DiskOp {
    DiskOp::Remove { name: RESERVE_FILE.into() }
}

#[derive(Clone, Copy, PartialEq)]
enum ReserveStage {
    Holding,
    /// Waits for an ordinary snapshot that is being written. It would use up the released reserve, and free nothing.
    Finishing,
    /// The current segment is closed. The snapshot should include its entries, up to `last`.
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
enum ResizePurpose {
    /// Allocates the whole reserve. Success proves that the disk has space again.
    Whole,
    /// Allocates only what the next compaction needs, so that other writers cannot take that space.
    Part,
    Release,
}

/// The last index of the log, and the last applied index.
#[derive(Clone, Copy)]
pub(super) struct Indexes {
    pub(super) last: u64,
    pub(super) applied: u64,
}

/// The file `ballast`, which reserves disk space for the next snapshot and for the entries of deletions.
///
/// ```text
///   Holding --disk full--> Finishing --> Rolling --> Compacting --> Waiting --the reserve fits again--> Holding
///                                           ^                          |
///                                           +------ new entries -------+
/// ```
///
/// A compaction leaves one snapshot and one small segment. The reserve is released for the compaction, except for a
/// *floor* of an eighth of a segment, which is released only for writes of the log.
pub(super) struct DiskReserve {
    segment_bytes: u64,
    stage: ReserveStage,
    /// The length of the file. At the start it is unknown, and counts as the floor.
    held: u64,
    /// The operation that is under way, with the new length.
    open: Option<(Token, ResizePurpose, u64)>,
    next_attempt: Time,
    was_refused: bool,
    /// Whether the next step shrinks the file to what the next snapshot needs, without the usual margin.
    is_trimmed: bool,
    /// When the disk last ran out of space. Segments stay small while this is set.
    short_since: Option<Time>,
    room: Room,
}

impl DiskReserve {
    pub(super) fn new(config: &Config) -> Self {
        DiskReserve {
            segment_bytes: config.segment_bytes,
            stage: ReserveStage::Holding,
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

    /// Returns the minimum length of the file: enough for a snapshot of this many bytes, and for the writes that are in
    /// flight when the disk fills up.
    fn needed(&self, snapshot: u64) -> u64 {
        snapshot + 2 * self.floor() + (snapshot / 2).min(2 * self.segment_bytes)
    }

    /// Returns [`Self::needed`] plus a margin, so that the file is not resized after every write.
    fn wanted(&self, snapshot: u64) -> u64 {
        self.needed(snapshot) + (self.floor() / 2).max(snapshot / 16)
    }

    /// Takes the next step. `indexes` is `None` if the replica keeps no reserve; it then only releases the file of an
    /// earlier run.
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
            return self.resize(0, ResizePurpose::Release, cx);
        }
        if self.stage == ReserveStage::Holding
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
        if self.stage == ReserveStage::Holding && (was_refused || log.lacks_room() || snapshots.lacks_room()) {
            (self.stage, self.room) = (ReserveStage::Finishing, Room::Short);
            self.keep_segments_small(now, log);
        }
        snapshots.allow_ordinary(self.stage == ReserveStage::Holding);
        match self.stage {
            ReserveStage::Holding => self.hold(snapshots, cx),
            ReserveStage::Finishing if snapshots.is_writing_ordinary() => {}
            ReserveStage::Finishing => self.begin_compaction(last, log, snapshots, cx),
            ReserveStage::Rolling { last, until } if applied >= last || now >= until => {
                snapshots.compact(cx);
                self.stage = ReserveStage::Compacting { applied };
            }
            ReserveStage::Compacting { applied } if !snapshots.is_compacting() => {
                let until = now + PAUSE + Duration::from_secs(snapshots.state_bytes() / COMPACTION_RATE);
                (self.stage, self.next_attempt) = (ReserveStage::Waiting { applied, until }, now);
            }
            ReserveStage::Rolling { .. } | ReserveStage::Compacting { .. } => {}
            ReserveStage::Waiting { .. } if log.lacks_room() && self.held > 0 => {
                self.begin_compaction(last, log, snapshots, cx)
            }
            // Compact again: a new entry may have deleted data, or somebody may have freed space for a snapshot that
            // did not fit.
            ReserveStage::Waiting { applied: before, until }
                if now >= until && (applied > before || snapshots.lacks_room()) =>
            {
                self.begin_compaction(last, log, snapshots, cx);
            }
            ReserveStage::Waiting { .. } if was_refused && !snapshots.lacks_room() => {
                self.resize(expected + self.floor(), ResizePurpose::Part, cx);
            }
            ReserveStage::Waiting { .. } if now >= self.next_attempt && !log.lacks_room() => {
                self.resize(self.wanted(expected), ResizePurpose::Whole, cx);
            }
            ReserveStage::Waiting { .. } => {}
        }
    }

    /// Resizes the file to follow the expected size of the next snapshot.
    fn hold(&mut self, snapshots: &Snapshots, cx: &mut Context<'_, impl Host>) {
        // The reserve is not released for an ordinary snapshot. That keeps the older files, so a compaction would need
        // the space again.
        let expected = snapshots.expected_bytes();
        let margin = if std::mem::take(&mut self.is_trimmed) { 0 } else { 2 * snapshots.interval() };
        if self.held > self.wanted(expected + margin) {
            self.resize(self.wanted(expected), ResizePurpose::Release, cx);
        } else if self.held < self.needed(expected) && cx.now() >= self.next_attempt {
            self.resize(self.wanted(expected), ResizePurpose::Whole, cx);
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
            self.resize(self.floor(), ResizePurpose::Release, cx);
        }
        // While no snapshot fits, closing the segment at each attempt would pile up segments.
        if !snapshots.lacks_room() || self.stage == ReserveStage::Finishing {
            log.close_segment();
        }
        self.stage = ReserveStage::Rolling { last, until: cx.now() + PAUSE };
    }

    fn resize(&mut self, bytes: u64, purpose: ResizePurpose, cx: &mut Context<'_, impl Host>) {
        let token =
            cx.disk(if bytes == 0 { remove_reserve() } else { DiskOp::Allocate { name: RESERVE_FILE.into(), bytes } });
        self.open = Some((token, purpose, bytes));
    }

    /// Takes the result of a disk operation. Returns whether it was the reserve's. No error is fatal: the file has no data.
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
            Err(_) if purpose != ResizePurpose::Release => self.next_attempt = cx.now() + PAUSE,
            _ => self.held = bytes,
        }
        match purpose {
            ResizePurpose::Whole if is_refused => self.was_refused = true,
            ResizePurpose::Whole => (self.stage, self.room) = (ReserveStage::Holding, Room::Enough),
            ResizePurpose::Release => _ = log.write_again(cx),
            ResizePurpose::Part => {}
        }
        true
    }
}

/// How long a manual compaction waits until the last entries of the log are applied. Without a majority, they never
/// are.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const NOT_APPLIED: &str = "its last entries are not applied: check that a majority of the voters runs, and try again";

enum ManualStage {
    /// The current segment is closed. The snapshot must include its entries, up to this index. The wait ends at this time.
    Rolling(u64, Time),
    Compacting,
}

/// A compaction that an operator has requested, with its caller. At most one runs at a time.
#[derive(Default)]
pub(super) struct ManualCompaction(Option<(Reply<CompactLog>, ManualStage)>);

impl ManualCompaction {
    /// Begins a compaction of a log that ends at the index `last`.
    pub(super) fn add(
        &mut self,
        reply: Reply<CompactLog>,
        last: u64,
        log: &mut PersistQueue,
        cx: &mut Context<'_, impl Host>,
    ) {
        if self.0.is_some() {
            return reply.send(Err(CallError::Refused("another compaction is under way: wait for it".into())), cx);
        }
        log.close_segment();
        self.0 = Some((reply, ManualStage::Rolling(last, cx.now() + APPLY_TIMEOUT)));
    }

    pub(super) fn advance(
        &mut self,
        applied: u64,
        snapshots: &mut Snapshots,
        reserve: &mut DiskReserve,
        cx: &mut Context<'_, impl Host>,
    ) {
        self.0 = match self.0.take().filter(|(reply, _)| cx.now() < reply.deadline()) {
            Some((reply, ManualStage::Rolling(last, _))) if applied >= last => {
                snapshots.compact(cx);
                Some((reply, ManualStage::Compacting))
            }
            Some((reply, ManualStage::Rolling(_, until))) if cx.now() >= until => {
                reply.send(Err(CallError::Refused(NOT_APPLIED.into())), cx);
                None
            }
            Some((reply, ManualStage::Compacting)) if !snapshots.is_compacting() => {
                let outcome = if snapshots.lacks_room() { Err(CallError::Refused(NO_ROOM.into())) } else { Ok(()) };
                reserve.trim();
                reply.send(outcome.map(|()| snapshots.newest()), cx);
                None
            }
            waiting => waiting,
        };
    }
}

/// Finishes a compaction that a crash has interrupted. The new snapshot has used up the reserve and the older files
/// still exist, so no further snapshot fits.
///
/// The older files may be deleted only if the directory entry of the newest snapshot is durable. A sync alone cannot
/// prove that, because an earlier sync may have failed, and there is no space for a second copy. So the entry is
/// written again:
///
/// ```text
///   rename the snapshot -> rename it back -> sync the directory -> delete the older files
/// ```
///
/// A start that finds the temporary name renames the snapshot back.
#[derive(Default)]
pub(super) struct InterruptedCompaction {
    /// The last snapshot whose name was written again.
    index: u64,
    /// The operations that are under way.
    steps: Option<[Token; 3]>,
    /// Whether the first of them has failed, so that nothing has changed.
    was_refused: bool,
}

impl InterruptedCompaction {
    /// Makes the directory entry of the snapshot `index` durable by renaming the file and renaming it back, unless that
    /// was done already.
    pub(super) fn renew(&mut self, index: u64, cx: &mut Context<'_, impl Host>) {
        if self.steps.is_some() || index == 0 || index == self.index && !self.was_refused {
            return;
        }
        let (name, second) = (snapshot_name(index), snapshot_name(index) + RENAMED);
        // Disk operations run in the order of their submission, so no reader of the snapshot sees the temporary name.
        let steps = [
            DiskOp::Rename { from: name.clone(), to: second.clone() },
            DiskOp::Rename { from: second, to: name },
            DiskOp::SyncDir { name: SNAPSHOTS.into() },
        ];
        *self = InterruptedCompaction { index, steps: Some(steps.map(|step| cx.disk(step))), was_refused: false };
    }

    pub(super) fn awaits(&self, token: Token) -> bool {
        self.steps.is_some_and(|steps| steps.contains(&token))
    }

    /// Takes the result of an awaited operation. Returns the snapshot's index once its name is durable.
    ///
    /// # Errors
    /// The disk has failed after the first operation.
    pub(super) fn finished(&mut self, token: Token, result: io::Result<DiskDone>) -> io::Result<Option<u64>> {
        let Some([first, _, last]) = self.steps else { return Ok(None) };
        // Some file systems need space even for a new name. The node can still serve reads.
        self.was_refused |= token == first && result.is_err();
        if !self.was_refused {
            result?;
        }
        if token != last {
            return Ok(None);
        }
        self.steps = None;
        // The next refused snapshot brings another attempt.
        Ok(if self.was_refused { None } else { Some(self.index) })
    }
}

/// Tracks whether a majority of the voters has disk space for new data. If not, each node holds back or refuses its own
/// proposals, before they get a number.
#[derive(Default)]
pub(super) struct VoterSpace {
    own: Room,
    /// The peers that lack space, by replica.
    peers: BTreeMap<u64, Room>,
    majority: Room,
}

impl VoterSpace {
    /// Returns the space that a majority of the voters has, counting only the reachable ones.
    pub(super) fn of_majority(&self) -> Room {
        self.majority
    }

    pub(super) fn peer_lacks_room(&self, replica: u64) -> bool {
        self.peers.contains_key(&replica)
    }

    pub(super) fn record(&mut self, replica: u64, room: Room) {
        match room {
            Room::Enough => self.peers.remove(&replica),
            _ => self.peers.insert(replica, room),
        };
    }

    /// Records the space of this replica, `me`, and recomputes that of the majority.
    pub(super) fn update(
        &mut self,
        (me, own): (u64, Room),
        state: &ReplicatedState,
        peers: &Group,
        cx: &mut Context<'_, impl Host>,
    ) {
        if std::mem::replace(&mut self.own, own) != own {
            self.tell(state, peers, cx);
        }
        if (own, self.majority) == (Room::Enough, Room::Enough) && self.peers.is_empty() {
            return;
        }
        let room_of = |voter: &u64| {
            let peer = peers.incarnation(*voter).and_then(|peer| cx.members().current(peer));
            let told = peer.filter(|it| it.connected && !it.suspected).map(|_| self.peers.get(voter).copied());
            if *voter == me { Some(own) } else { told.map(Option::unwrap_or_default) }
        };
        let mut voter_space: Vec<Room> = state.conf.voters.iter().filter_map(room_of).collect();
        voter_space.sort();
        // If no majority is reachable, assume enough space: writes should then fail for the lack of a quorum, not of
        // space.
        let majority = voter_space.get(state.conf.voters.len() / 2).copied().unwrap_or_default();
        let are_full = majority != Room::Enough;
        if are_full != (std::mem::replace(&mut self.majority, majority) != Room::Enough) {
            cx.publish(DisksFull { are_full });
        }
    }

    /// Announces a lack of space again, for peers that have started since.
    pub(super) fn repeat(&self, state: &ReplicatedState, peers: &Group, cx: &mut Context<'_, impl Host>) {
        if self.own != Room::Enough {
            self.tell(state, peers, cx);
        }
    }

    fn tell(&self, state: &ReplicatedState, peers: &Group, cx: &mut Context<'_, impl Host>) {
        for replica in peers.replicas() {
            peers.tell(replica, LogMessage::Room(state.founders.group(), self.own), cx);
        }
    }
}
