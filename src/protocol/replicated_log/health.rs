//! Watches the disk of a running replica, and reports the replica's health to the overview.
//!
//! The [`Scrubber`] finds damaged files, and the [`DiskProbe`] finds a disk that has stopped working. [`proof`] sums
//! up.

use super::config::Config;
use super::extent::{EXTENT, Extent};
use super::load_directory::{ReadErrors, Reading, snapshot_name};
use super::marker_files::{FORMAT, IDENTITY, format_level, read_identity};
use super::message::Room;
use super::persist_queue::PersistQueue;
use super::record::{WalPosition, WalRecord, take};
use super::signal::Host;
use super::snapshot::Decoder;
use super::snapshot_transfer::CatchUps;
use super::snapshots::Snapshots;
use super::state::ReplicatedState;
use super::wal::{self, Wal};
use super::{DAMAGED, NAME};
use crate::base::words::size;
use crate::component::{Context, DiskDone, DiskOp, Proof, Token};
use bytes::Bytes;
use std::io;

/// The bytes that are read in one tick: 10 MiB a second. The log's writes wait behind each read.
const READ_BYTES: u64 = 256 << 10;

/// A file that the next start needs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum NeededFile {
    Format,
    Identity,
    Extent,
    Snapshot(u64),
    /// A segment, up to this position.
    Segment(WalPosition),
}

impl NeededFile {
    pub(super) fn name(self) -> String {
        match self {
            NeededFile::Format => FORMAT.into(),
            NeededFile::Identity => IDENTITY.into(),
            NeededFile::Extent => EXTENT.into(),
            NeededFile::Snapshot(index) => snapshot_name(index),
            NeededFile::Segment(end) => wal::name(end.segment),
        }
    }
}

/// Periodically reads the replica's files and verifies their checksums. Otherwise damage would show only at the next
/// start, perhaps on all nodes at once. A running replica still has everything in memory, and can rewrite a damaged
/// file.
pub(super) struct Scrubber {
    replica: u64,
    /// The ticks between two rounds, and those since the last round.
    pause_ticks: u128,
    idle_ticks: u128,
    /// The rest of the current round. The last file is being read.
    files: Vec<NeededFile>,
    progress: Progress,
    reading: Option<Token>,
    /// Why a file of the last round could not be read.
    unchecked: Option<String>,
}

/// How far the current file is checked.
#[derive(Default)]
struct Progress {
    offset: u64,
    errors: ReadErrors,
    snapshot: Decoder,
    /// The beginning of a segment's next record.
    partial: Bytes,
}

impl Scrubber {
    pub(super) fn new(replica: u64, config: &Config) -> Self {
        let pause_ticks = config.scrub_every.as_nanos() / config.tick.as_nanos().max(1);
        Scrubber {
            replica,
            pause_ticks,
            idle_ticks: 0,
            files: vec![],
            progress: Progress::default(),
            reading: None,
            unchecked: None,
        }
    }

    /// Begins the next read, if one is due. `snapshot` is the index of the newest one.
    pub(super) fn tick(&mut self, wal: &Wal, snapshot: u64, cx: &mut Context<'_, impl Host>) {
        self.idle_ticks += u128::from(self.files.is_empty());
        // After a failed read, scrub 60 times as often, so that the warning ends soon after its cause.
        if self.files.is_empty() && self.idle_ticks > self.pause_ticks / if self.unchecked.is_some() { 60 } else { 1 } {
            use NeededFile::{Extent, Format, Identity, Segment, Snapshot};
            (self.idle_ticks, self.unchecked) = (0, None);
            self.files = vec![Snapshot(snapshot), Segment(wal.synced()), Extent, Identity, Format];
        }
        if let Some(file) = self.files.last().filter(|_| self.reading.is_none()) {
            self.reading = Some(cx.disk(DiskOp::read_uncached(&file.name(), self.progress.offset, READ_BYTES)));
        }
    }

    /// Begins the next round as soon as the current one has ended.
    pub(super) fn hurry(&mut self) {
        self.idle_ticks = self.pause_ticks + 1;
    }

    fn unchecked(&self) -> Option<&str> {
        self.unchecked.as_deref()
    }

    pub(super) fn is_reading(&self, token: Token) -> bool {
        self.reading == Some(token)
    }

    /// Checks the result of the read. Returns its file if that is damaged.
    pub(super) fn read_done(&mut self, result: io::Result<DiskDone>, wal: &Wal, snapshot: u64) -> Option<NeededFile> {
        self.reading = None;
        let file = *self.files.last()?;
        let is_obsolete = match file {
            NeededFile::Snapshot(index) => index != snapshot,
            NeededFile::Segment(end) => !wal.has_segment(end.segment),
            _ => false,
        };
        let is_damaged = match self.progress.errors.judge(result) {
            _ if is_obsolete => false,
            Ok(Reading::Again) => return None,
            Ok(Reading::Done(DiskDone::Read(bytes))) => !self.is_whole(file, &bytes)?,
            Ok(_) => true,
            Err(error) => {
                let why = self.unchecked.insert(format!("{} was not checked: {error}", file.name()));
                log::warn!(target: "nodewright::replicated_log", "{why}");
                false
            }
        };
        self.files.pop();
        self.progress = Progress::default();
        is_damaged.then_some(file)
    }

    /// Takes the next bytes of `file`. Returns `None` if more are needed.
    fn is_whole(&mut self, file: NeededFile, bytes: &[u8]) -> Option<bool> {
        let (Progress { offset, snapshot, partial, .. }, replica) = (&mut self.progress, self.replica);
        let is_last = (bytes.len() as u64) < READ_BYTES;
        match file {
            NeededFile::Format => Some(format_level(bytes).is_some()),
            NeededFile::Identity => Some(read_identity(bytes).is_some_and(|(_, id)| id == replica)),
            NeededFile::Extent => {
                Some(Extent::read(bytes).is_some_and(|it| it.replica() == replica && !it.needs_creation()))
            }
            NeededFile::Snapshot(_) => {
                *offset += bytes.len() as u64;
                snapshot.push(bytes);
                is_last.then(|| snapshot.is_whole())
            }
            NeededFile::Segment(end) => {
                let bytes = &bytes[..bytes.len().min((end.offset - *offset) as usize)];
                *offset += bytes.len() as u64;
                *partial = [partial, bytes].concat().into();
                while let Some((record, length)) = take(partial, 0, replica, end.segment) {
                    *partial = partial.slice(length..);
                    // Queue the previous segment now, because only this header says where it ends.
                    if let WalRecord::Header(header) = record {
                        self.files.splice(..0, header.after.map(NeededFile::Segment));
                    }
                }
                (is_last || *offset == end.offset).then(|| *offset == end.offset && partial.is_empty())
            }
        }
    }
}

/// Ticks between two checks, and until an unanswered check counts as hanging: 10 s.
const PAUSE_TICKS: u32 = 400;
/// Ticks until a failed check is repeated: 1 s.
const RETRY_TICKS: u32 = 40;
/// A file that never exists. Removing it needs no space and changes nothing, but only a writable disk allows it.
const ABSENT: &str = "PULSE";

/// Checks every 10 s that the disk still works. Otherwise an idle replica would count as healthy although its disk
/// hangs, has become read-only, or has lost the directory.
#[derive(Default)]
pub(super) struct DiskProbe {
    /// Ticks since the last check has begun.
    ticks: u32,
    reading: Option<Token>,
    removing: Option<Token>,
    /// The error of the last removal.
    refusal: Option<String>,
}

impl DiskProbe {
    /// Begins a check, if one is due.
    pub(super) fn tick(&mut self, cx: &mut Context<'_, impl Host>) {
        self.ticks = self.ticks.saturating_add(1);
        if !self.is_checking() && self.ticks >= if self.refusal.is_some() { RETRY_TICKS } else { PAUSE_TICKS } {
            self.ticks = 0;
            self.reading = Some(cx.disk(DiskOp::read_uncached(IDENTITY, 0, 1)));
            self.removing = Some(cx.disk(DiskOp::Remove { name: ABSENT.into() }));
        }
    }

    pub(super) fn awaits(&self, token: Token) -> bool {
        self.reading == Some(token) || self.removing == Some(token)
    }

    /// Takes the result of an operation. Returns whether the replica's files may be gone.
    pub(super) fn finished(&mut self, token: Token, result: &io::Result<DiskDone>) -> bool {
        if self.removing.take_if(|removing| *removing == token).is_some() {
            let error = result.as_ref().err().filter(|error| error.kind() != io::ErrorKind::StorageFull);
            self.refusal = error.map(|error| format!("the disk refuses changes: {error}"));
            return false;
        }
        self.reading = None;
        !matches!(result, Ok(DiskDone::Read(bytes)) if !bytes.is_empty())
    }

    /// Returns what is wrong with the disk.
    pub(super) fn fault(&self) -> Option<&str> {
        let hangs = self.is_checking() && self.ticks >= PAUSE_TICKS;
        hangs.then_some("the disk has not answered for 10 s").or(self.refusal.as_deref())
    }

    fn is_checking(&self) -> bool {
        self.reading.is_some() || self.removing.is_some()
    }
}

/// Returns the health check of a running replica, for the overview: its worst finding. The overview itself sees whether
/// the cluster has a leader.
pub(super) fn proof(
    (room, config): (Room, &Config),
    log: &PersistQueue,
    snapshots: &Snapshots,
    scrubber: &Scrubber,
    disk_probe: &DiskProbe,
    catch_ups: &CatchUps,
    state: Option<&ReplicatedState>,
) -> Proof {
    if room == Room::None || log.lacks_room() {
        let next_step = match config.files.as_ref().map_or(0, |files| files.bytes_in(DAMAGED)) {
            0 => "Delete data, or enlarge the disk.".into(),
            bytes => {
                format!("Delete data or the {} of old logs in {NAME}/{DAMAGED}, or enlarge the disk.", size(bytes))
            }
        };
        Proof::fails(Proof::LOG, "the disk is full", &next_step)
    } else if log.is_stalled() {
        Proof::fails(Proof::LOG, "a write has waited for 10 s", "Check the disk.")
    } else if let Some(fault) = disk_probe.fault() {
        Proof::fails(Proof::LOG, fault, "Check the disk.")
    } else if room == Room::Short || snapshots.is_repairing() {
        Proof::pending(Proof::LOG)
    } else if let Some(why) = scrubber.unchecked() {
        Proof::warns(Proof::LOG, why, "Correct that before the node restarts.")
    } else if let Some(budget) = state.and_then(ReplicatedState::tight_budget) {
        let next_step = format!("Delete data, or run `nodewright limits --set {budget}=SIZE`.");
        Proof::warns(Proof::LOG, &format!("{budget} is nearly or wholly used up"), &next_step)
    } else if catch_ups.looping().next().is_some() {
        let next_step = "Write less until it has caught up, or give it a faster link or disk.";
        Proof::warns(Proof::LOG, "a follower gets one snapshot after the other", next_step)
    } else {
        Proof::works(Proof::LOG)
    }
}
