//! Reads the files of a running replica again. Otherwise damage would show only at the next start, perhaps on all
//! nodes at once. The replica still has everything in memory, and writes its files anew.

use super::config::Config;
use super::extent::{EXTENT, Extent};
use super::folder_marks::{FORMAT, format_level};
use super::identity::{IDENTITY, read_identity};
use super::load_directory::snapshot_name;
use super::read_errors::{ReadErrors, Reading};
use super::record::{WalPosition, WalRecord, take};
use super::signal::Host;
use super::snapshot::Decoder;
use super::wal::{self, Wal};
use crate::component::{Context, DiskDone, DiskOp, Token};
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

/// See the module.
pub(super) struct Scrubber {
    replica: u64,
    /// The ticks between two rounds, and those since the last round.
    pause_ticks: u128,
    idle_ticks: u128,
    /// The rest of the present round. The last file is being read.
    files: Vec<NeededFile>,
    progress: Progress,
    reading: Option<Token>,
    /// Why a file of the last round could not be read.
    unchecked: Option<String>,
}

/// How far the present file is checked.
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
        // A warning must end soon after its cause.
        if self.files.is_empty() && self.idle_ticks > self.pause_ticks / if self.unchecked.is_some() { 60 } else { 1 } {
            use NeededFile::{Extent, Format, Identity, Segment, Snapshot};
            (self.idle_ticks, self.unchecked) = (0, None);
            self.files = vec![Snapshot(snapshot), Segment(wal.synced()), Extent, Identity, Format];
        }
        if let Some(file) = self.files.last().filter(|_| self.reading.is_none()) {
            self.reading = Some(cx.disk(DiskOp::read_uncached(&file.name(), self.progress.offset, READ_BYTES)));
        }
    }

    /// Begins the next round as soon as the present one has ended.
    pub(super) fn hurry(&mut self) {
        self.idle_ticks = self.pause_ticks + 1;
    }

    pub(super) fn unchecked(&self) -> Option<&str> {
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
                    // Only this header knows where the segment before it ends.
                    if let WalRecord::Header(header) = record {
                        self.files.splice(..0, header.after.map(NeededFile::Segment));
                    }
                }
                (is_last || *offset == end.offset).then(|| *offset == end.offset && partial.is_empty())
            }
        }
    }
}
