//! Loads a replica from its data directory, one file at a time.
//!
//! ```text
//!   FORMAT -> LIMITS -> NAMES -> FENCE -> IDENTITY -> WITNESS -> EXTENT
//!     -> list log, snapshot -> snapshots -> headers -> segments
//! ```
//!
//! `FORMAT` is a line of text with the version of the files, which is the cluster level that a program must know to
//! read them. A directory of a higher level than this program knows is rejected; lower levels are accepted.

use super::config::{Config, GroupSource};
use super::engine::{DurableState, Engine};
use super::event::LogLoading;
use super::extent::{EXTENT, EXTENT_LEVEL, Extent, LogEnd};
use super::level::Limits;
use super::marker_files::{DirectoryMarkers, FORMAT, IDENTITY, LIMITS, NAMES, Names, format_level, read_identity};
use super::old_data::place::{PLACE, read_place};
use super::recovery::{HEADER_BYTES, RecoveredLog, Recovery, Salvage};
use super::snapshot::{Decoder, is_newer};
use super::split_brain::{ClusterFence, FENCE};
use super::state::{ReplicatedState, SnapshotContent, decode_change};
use super::state_machine::LogId;
use super::wire::{EntryKind, SnapshotMeta, WireEntry};
use super::witness_file::{Record, WITNESS};
use super::{MOVE_ASIDE, wal};
use crate::base::id::NodeId;
use crate::component::{DiskDone, DiskOp, is_damage};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;

/// The directory of the snapshots.
pub const SNAPSHOTS: &str = "snapshot";
/// A snapshot under construction.
pub(super) const UNFINISHED: &str = "snapshot/unfinished";
/// The suffix of a snapshot's temporary name: see [`super::disk_space::InterruptedCompaction`].
pub(super) const RENAMED: &str = ".renamed";

/// Reading this many bytes takes long enough for a progress bar.
const NOTICED_BYTES: u64 = 64 << 20;

/// The file of a snapshot.
pub(super) fn snapshot_name(index: u64) -> String {
    format!("{SNAPSHOTS}/{index:016x}")
}

/// The data loaded so far, and the current step.
pub(super) struct DirectoryLoader {
    node: NodeId,
    config: Config,
    asked: LoadStep,
    /// The operation that is under way.
    operation: DiskOp,
    errors: ReadErrors,
    /// The first proof that synced data is lost. The snapshots are still read, because they name the group.
    damage: Option<String>,
    extent: Option<Extent>,
    markers: DirectoryMarkers,
    names: Names,
    fence: Option<ClusterFence>,
    witness: Option<Record>,
    replica: Option<u64>,
    /// The first bytes of each segment.
    starts: BTreeMap<u64, wal::SegmentBytes>,
    segments: Segments,
    /// The indexes of all snapshot files, the oldest first.
    snapshots: Vec<u64>,
    /// The intact snapshots that recovery may choose, the best first: the one that `LIMITS` names as `replay_from`, if
    /// any, and then the newest.
    whole: Vec<(SnapshotMeta, SnapshotContent)>,
    /// The state of the best snapshot, once entries have been applied to it.
    state: Option<LoadedState>,
    /// The files that have yet to be read, from the end.
    files: Vec<LogFile>,
    /// The sizes of the files that have yet to be read, and of all files.
    sizes: BTreeMap<LogFile, u64>,
    total_bytes: u64,
    /// The number and the size of the last segment.
    last_segment: Option<(u64, u64)>,
    /// The position in the current file, and its content so far.
    offset: u64,
    segment: Vec<u8>,
    snapshot: Decoder,
}

#[derive(Clone, Copy, PartialEq)]
enum LoadStep {
    Format,
    Limits,
    Names,
    Fence,
    Identity,
    Witness,
    Place,
    Extent,
    ExtentSync,
    Logs,
    Snapshots,
    /// A snapshot that an interrupted compaction has left under its temporary name gets its regular name back.
    Renaming,
    File,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LogFile {
    /// The start of a segment.
    Header(u64),
    Segment(u64),
    Snapshot(u64),
}

/// The consumer of the segments' bytes.
enum Segments {
    Unread,
    Recovering(Box<Recovery>),
    Salvaging(Box<Salvage>),
}

/// The next action of the loader.
pub(super) enum LoadAction {
    /// Perform this operation and pass the result to [`DirectoryLoader::done`].
    Ask(DiskOp),
    /// Loading is complete.
    Loaded(Box<LoadedDirectory>),
    /// The directory cannot be used, for this reason.
    Refused(String),
    /// The directory has lost synced data, and its group may replace it. The text names the cause and the remedy.
    Damaged(String, Damage),
}

/// What is known of a directory whose replica must be replaced.
pub(super) struct Damage {
    pub(super) replica: Option<u64>,
    /// `None` if the replica has never had a group.
    pub(super) group: Option<u64>,
    /// The files that belong to this replica only.
    pub(super) files: Vec<String>,
    /// Whether its files are intact, but a copy.
    pub(super) is_copy: bool,
}

impl Damage {
    /// Returns whether the replica has never had a group. The extent alone cannot prove that, because it may lag. But a
    /// group's first snapshot is written before any of its entries.
    pub(super) fn is_blank(&self) -> bool {
        self.group.is_none() && !self.files.iter().any(|file| file.starts_with(SNAPSHOTS))
    }
}

/// A directory as it was found.
#[derive(Default)]
pub(super) struct LoadedDirectory {
    /// Its replica; `None` for a new directory.
    pub(super) replica: Option<u64>,
    pub(super) extent: Option<Extent>,
    /// What was wrong with a salvaged directory.
    pub(super) damage: Option<String>,
    pub(super) recovered: Option<RecoveredLog>,
    /// The state that the recovered entries follow.
    pub(super) state: Option<LoadedState>,
    /// The indexes of the snapshot files.
    pub(super) snapshots: Vec<u64>,
    /// Whether the last segment lacks the full size, as after a lack of space.
    pub(super) ends_small: bool,
    pub(super) markers: DirectoryMarkers,
    pub(super) names: Names,
    pub(super) fence: Option<ClusterFence>,
    pub(super) witness: Record,
    /// See [`Damage::files`].
    files: Vec<String>,
}

impl LoadedDirectory {
    /// Describes a quarantined directory for `Repair`, which replaces its replica like a damaged one.
    pub(super) fn damage_of_copy(&self) -> Damage {
        let group: Option<u64> =
            self.state.as_ref().map(|it| it.state.founders.group()).or_else(|| self.extent?.group());
        Damage { replica: self.replica, group, files: self.files.clone(), is_copy: true }
    }
}

impl DirectoryLoader {
    /// Returns a loader for this node's directory, and the first disk operation.
    pub(super) fn new(node: NodeId, config: &Config) -> (Self, DiskOp) {
        let loader = DirectoryLoader {
            node,
            asked: LoadStep::Format,
            operation: read(FORMAT.into(), 0),
            errors: ReadErrors::default(),
            damage: None,
            extent: None,
            config: config.clone(),
            markers: DirectoryMarkers::default(),
            names: Names::default(),
            fence: None,
            witness: None,
            replica: None,
            starts: BTreeMap::new(),
            segments: Segments::Unread,
            snapshots: Vec::new(),
            whole: Vec::new(),
            state: None,
            files: Vec::new(),
            sizes: BTreeMap::new(),
            total_bytes: 0,
            last_segment: None,
            offset: 0,
            segment: Vec::new(),
            snapshot: Decoder::new(config),
        };
        (loader, read(FORMAT.into(), 0))
    }

    /// Handles the result of a disk operation.
    ///
    /// # Errors
    /// Returns the disk errors that prove no damage.
    pub(super) fn done(&mut self, result: io::Result<DiskDone>) -> io::Result<LoadAction> {
        // Ignore a failed sync of the extent. It only makes the extent lag, and must not stop a node with a full disk
        // from starting.
        let result = if self.asked == LoadStep::ExtentSync { Ok(DiskDone::Ok) } else { result };
        let done = match self.errors.judge(result)? {
            Reading::Done(done) => Some(done),
            Reading::Missing => None,
            Reading::Again => return Ok(LoadAction::Ask(self.operation.clone())),
            // These results must not be treated as empty, because empty content is valid and the loss would go
            // unnoticed. For all other files, later checks notice what is missing.
            Reading::Unreadable(error)
                if matches!(
                    self.asked,
                    LoadStep::Limits | LoadStep::Fence | LoadStep::Logs | LoadStep::Snapshots | LoadStep::Renaming
                ) =>
            {
                return Err(error);
            }
            Reading::Unreadable(_) => {
                // An unreadable segment before the synced end may be obsolete, and recovery will tell. One at or after
                // that end is damage, because it may hold more than the extent records.
                if let Some(LogFile::Header(number) | LogFile::Segment(number)) = self.files.last()
                    && self.synced().is_none_or(|end| end.position.segment <= *number)
                {
                    self.damage.get_or_insert(format!("reading segment {number:016x} gives I/O errors"));
                }
                Some(DiskDone::Read(wal::SegmentBytes::new()))
            }
        };
        let action = self.step(done).unwrap_or_else(LoadAction::Refused);
        if let LoadAction::Ask(operation) = &action {
            self.operation = operation.clone();
        }
        Ok(action)
    }

    /// Handles the result of the current step and chooses the next one, or returns why the directory cannot be used.
    fn step(&mut self, done: Option<DiskDone>) -> Result<LoadAction, String> {
        let bytes = match &done {
            Some(DiskDone::Read(bytes)) => Some(bytes.clone()),
            _ => None,
        };
        let (step, operation) = match self.asked {
            LoadStep::Format => {
                match bytes.map(|bytes| (self.markers.read_format(&bytes, self.config.level_max), format_level(&bytes)))
                {
                    Some((Err(why), None)) => self.damage = Some(why),
                    Some((result, _)) => result?,
                    None => {}
                }
                (LoadStep::Limits, read(LIMITS.into(), 0))
            }
            LoadStep::Limits => {
                self.markers.read_limits(&bytes.unwrap_or_default())?;
                (LoadStep::Names, read(NAMES.into(), 0))
            }
            LoadStep::Names => {
                self.names = Names::read(&bytes.unwrap_or_default());
                (LoadStep::Fence, read(FENCE.into(), 0))
            }
            LoadStep::Fence => {
                self.fence = bytes.as_deref().and_then(ClusterFence::read);
                if bytes.is_some() && self.fence.is_none() {
                    return Err(format!(
                        "{FENCE} is damaged, so another cluster may serve in the place of this one (nothing was \
                         changed): copy that file from another node, or delete it to serve this data"
                    ));
                }
                (LoadStep::Identity, read(IDENTITY.into(), 0))
            }
            LoadStep::Identity => {
                bytes.map_or(Ok(()), |bytes| self.identity(&bytes))?;
                (LoadStep::Witness, read(WITNESS.into(), 0))
            }
            LoadStep::Witness => {
                let created = self.config.files.as_ref().and_then(|files| files.created(WITNESS));
                let record = bytes.and_then(|bytes| Record::read(&bytes, created));
                // After a repair, the file is still that of the replaced replica.
                self.witness = record.filter(|record| Some(record.replica) == self.replica);
                match self.witness {
                    None if self.config.files.is_some() => (LoadStep::Place, read(PLACE.into(), 0)),
                    _ => (LoadStep::Extent, read(EXTENT.into(), 0)),
                }
            }
            LoadStep::Place => {
                if let (Some(bytes), Some(replica), Some(files)) = (bytes, self.replica, &self.config.files) {
                    self.witness = Some(read_place(&bytes, replica, &**files));
                }
                (LoadStep::Extent, read(EXTENT.into(), 0))
            }
            LoadStep::Extent => {
                self.extent = bytes.as_deref().and_then(Extent::read);
                if bytes.is_some() && self.extent.is_none() {
                    log::warn!(target: "nodewright::replicated_log", "{EXTENT} is damaged: check this disk");
                }
                // Sync the extent now. The last process may have ended before it did, and a series of quick restarts
                // would postpone the sync again and again.
                match self.extent.is_some() && !self.config.only_reads() {
                    true => (LoadStep::ExtentSync, DiskOp::Sync { name: EXTENT.into() }),
                    false => (LoadStep::Logs, DiskOp::List { name: wal::DIR.into() }),
                }
            }
            LoadStep::ExtentSync => (LoadStep::Logs, DiskOp::List { name: wal::DIR.into() }),
            LoadStep::Logs => {
                self.list(done, |name| wal::number(name).map(LogFile::Segment));
                (LoadStep::Snapshots, DiskOp::List { name: SNAPSHOTS.into() })
            }
            LoadStep::Snapshots if let Some(op) = undo_renaming(done.as_ref()) => (LoadStep::Renaming, op),
            LoadStep::Renaming => (LoadStep::Snapshots, DiskOp::List { name: SNAPSHOTS.into() }),
            LoadStep::Snapshots => {
                self.list(done, |name| wal::number(name).map(LogFile::Snapshot));
                self.asked = LoadStep::File;
                self.total_bytes = self.sizes.values().sum();
                self.damage = self.damage.take().or_else(|| self.mismatch());
                if self.damage.is_none() && self.files.is_empty() && self.own_extent().is_none() {
                    // Draw a new replica id. The directory is empty and has no extent, so nothing proves that the old
                    // id has never voted.
                    self.replica = None;
                }
                return self.next();
            }
            LoadStep::File => {
                self.file(&bytes.unwrap_or_default())?;
                return self.next();
            }
        };
        self.asked = step;
        Ok(LoadAction::Ask(operation))
    }

    /// Describes the damage if the marker files contradict each other, or contradict the listed segments and snapshots.
    fn mismatch(&self) -> Option<String> {
        let used = self.extent.filter(|extent| extent.group().is_some() || extent.end().is_some());
        // A restored backup has only its snapshot.
        let has_log = self.files.iter().any(|file| matches!(file, LogFile::Header(_)));
        if self.replica.is_none() && (used.is_some() || !self.files.is_empty()) {
            Some(format!("{IDENTITY} is missing: restore that file from a backup"))
        } else if used.is_some() && self.own_extent().is_none() {
            Some(format!("{IDENTITY} and {EXTENT} belong to different replicas"))
        } else {
            let needs_extent = has_log || self.replica.is_some() && self.files.is_empty();
            (needs_extent && self.own_extent().is_none() && self.markers.level() >= EXTENT_LEVEL)
                .then(|| format!("{EXTENT} is missing or damaged, so the log may be incomplete"))
        }
    }

    fn own_extent(&self) -> Option<Extent> {
        self.extent.filter(|extent| Some(extent.replica()) == self.replica)
    }

    fn synced(&self) -> Option<LogEnd> {
        self.own_extent()?.end().filter(|_| !planted!(self.config.mutant, ExtentIgnored))
    }

    /// Returns how far the files are read, if there is so much that people notice the wait.
    pub(super) fn progress(&self) -> Option<LogLoading> {
        let (total, left) = (self.total_bytes, self.sizes.values().sum::<u64>());
        (total > NOTICED_BYTES).then(|| LogLoading { done: (total - left + self.offset).min(total), total })
    }

    fn list(&mut self, done: Option<DiskDone>, file: impl Fn(&str) -> Option<LogFile>) {
        let Some(DiskDone::List(names)) = done else { return };
        for (file, size) in names.iter().filter_map(|(name, size)| Some((file(name)?, *size))) {
            self.files.push(if let LogFile::Segment(number) = file { LogFile::Header(number) } else { file });
            self.sizes.insert(file, size);
            if let LogFile::Segment(number) = file {
                self.last_segment = self.last_segment.max(Some((number, size)));
            }
        }
    }

    fn next(&mut self) -> Result<LoadAction, String> {
        if self.files.is_empty() && matches!(self.segments, Segments::Unread) && self.damage.is_none() {
            let recovery = Recovery::new(self.replica.unwrap_or(0), &self.starts).reaching(self.synced());
            self.files = recovery.order().into_iter().rev().map(LogFile::Segment).collect();
            self.segments = Segments::Recovering(Box::new(recovery));
        }
        Ok(LoadAction::Ask(match self.files.last() {
            Some(LogFile::Header(number)) => DiskOp::Read { name: wal::name(*number), offset: 0, bytes: HEADER_BYTES },
            Some(LogFile::Segment(number)) => {
                DiskOp::Read { name: wal::name(*number), offset: self.offset, bytes: self.read_bytes() }
            }
            Some(LogFile::Snapshot(index)) => read(snapshot_name(*index), self.offset),
            None => return self.finish(),
        }))
    }

    /// Returns the size of a read. A bad sector fails its whole read, so a salvage reads page by page.
    fn read_bytes(&self) -> u64 {
        if matches!(self.segments, Segments::Salvaging(_)) { 4096 } else { DiskOp::READ_BYTES_MAX }
    }

    /// Takes the next bytes of the current file, or returns why the directory cannot be used.
    fn file(&mut self, bytes: &wal::SegmentBytes) -> Result<(), String> {
        let (Some(&file), mut is_done) = (self.files.last(), (bytes.len() as u64) < self.read_bytes()) else {
            return Ok(());
        };
        match file {
            LogFile::Header(number) => _ = self.starts.insert(number, bytes.clone()),
            LogFile::Segment(number) => {
                let size = self.sizes.get(&file).and_then(|size| usize::try_from(*size).ok()).unwrap_or(0);
                self.segment.reserve_exact(size.saturating_sub(self.segment.len()));
                self.segment.extend_from_slice(bytes);
                if is_done {
                    self.segment_read(number)?;
                }
            }
            LogFile::Snapshot(_) if self.offset == 0 && is_newer(bytes) => {
                return Err(
                    "a snapshot was written by a newer version (nothing was changed): use a newer program".into()
                );
            }
            LogFile::Snapshot(index) => {
                // Skip this snapshot if a newer one is intact, unless the replay must start from it. If there is a gap
                // between the newer snapshot and the log, there is one after each older snapshot too.
                let has_newer = self.whole.iter().any(|(meta, _)| meta.index > index);
                if has_newer && self.markers.replay_from() != Some(index) {
                    is_done = true;
                } else {
                    self.snapshot.push(bytes);
                }
                if is_done {
                    self.snapshots.insert(0, index);
                    let whole = std::mem::replace(&mut self.snapshot, Decoder::new(&self.config)).finish();
                    if whole.is_none() && !has_newer {
                        let name: String = snapshot_name(index);
                        log::warn!(target: "nodewright::replicated_log", "{name} is damaged: check this disk");
                    }
                    self.whole.extend(whole);
                    self.whole.sort_by_key(|(meta, _)| Some(meta.index) != self.markers.replay_from());
                }
            }
        }
        self.offset += bytes.len() as u64;
        if is_done {
            self.files.pop();
            self.sizes.remove(&file);
            self.offset = 0;
        }
        Ok(())
    }

    /// Adds a segment to the log, and frees the entries that the state no longer needs.
    fn segment_read(&mut self, number: u64) -> Result<(), String> {
        let bytes = std::mem::take(&mut self.segment).into();
        if let Segments::Salvaging(salvage) = &mut self.segments {
            salvage.read(number, &bytes);
        }
        let Segments::Recovering(recovery) = &mut self.segments else { return Ok(()) };
        self.damage = self.damage.take().or_else(|| recovery.read(number, bytes).err());
        if self.damage.is_some() {
            return Ok(());
        }
        let best = self.state.as_ref().map(LoadedState::meta).or(self.whole.first().map(|(meta, _)| meta.clone()));
        let Some(best) = best.filter(|_| self.markers.replay_from().is_none()) else { return Ok(()) };
        let old = recovery.old_entries(LogId { index: best.index, term: best.term }, self.config.snapshot_bytes);
        if self.state.is_none() && !old.is_empty() {
            let (meta, content) = self.whole.remove(0);
            self.state = Some(LoadedState::restored(meta, content, self.markers.limits(), &self.config)?);
        }
        if let Some(state) = &mut self.state {
            state.advance(self.replica.unwrap_or(0), old)?;
        }
        recovery.forget_before(self.state.as_ref().map_or(best.index, |it| it.state.applied));
        Ok(())
    }

    /// Decides whether the directory is usable, after its last file was read.
    fn finish(&mut self) -> Result<LoadAction, String> {
        let metas = self.state.iter().map(LoadedState::meta).chain(self.whole.iter().map(|(meta, _)| meta.clone()));
        let mut metas: Vec<_> = metas.collect();
        let is_backup = self.config.starts_from(GroupSource::Backup) && self.starts.is_empty();
        let recovered = match (std::mem::replace(&mut self.segments, Segments::Unread), self.damage.clone()) {
            (Segments::Salvaging(salvage), _) => {
                // The directory must stay damaged if the recovery is interrupted.
                if let (None, Some(replica)) = (self.synced(), self.replica) {
                    self.extent = Some(Extent::demanding(replica, self.starts.keys().max().map_or(1, |last| last + 1)));
                }
                // The new segment must lie after the recorded end, even if that end's segment is missing.
                let synced = self.synced().map(|end| end.position.segment);
                Some(salvage.finish(self.starts.keys().copied().chain(synced).collect()))
            }
            (_, Some(cause)) => return self.damaged(cause),
            (Segments::Recovering(recovery), None) if !is_backup => match recovery.finish(metas) {
                Ok(recovered) => recovered,
                Err(cause) => return self.damaged(cause),
            },
            // A snapshot without a log is enough, because a new group starts from it.
            _ => Some(RecoveredLog { snapshot: metas.drain(..).next(), ..RecoveredLog::empty() }),
        };
        self.restore(recovered.as_ref().and_then(|log| log.snapshot.as_ref()))?;
        let witness = self.witness.take().filter(|_| self.replica.is_some());
        Ok(LoadAction::Loaded(Box::new(LoadedDirectory {
            replica: self.replica,
            files: self.own_files(),
            witness: Record { replica: self.replica.unwrap_or(0), ..witness.unwrap_or_default() },
            extent: self.own_extent(),
            damage: self.damage.take(),
            recovered,
            state: self.state.take(),
            snapshots: std::mem::take(&mut self.snapshots),
            ends_small: self.last_segment.is_some_and(|(_, size)| size < self.config.segment_bytes),
            markers: std::mem::take(&mut self.markers),
            names: std::mem::take(&mut self.names),
            fence: self.fence.take(),
        })))
    }

    /// Restores the state from the `chosen` snapshot, unless there is a state already.
    fn restore(&mut self, chosen: Option<&SnapshotMeta>) -> Result<(), String> {
        if self.state.is_none()
            && let Some((meta, content)) = self.whole.drain(..).find(|(meta, _)| Some(meta) == chosen)
        {
            self.state = Some(LoadedState::restored(meta, content, self.markers.limits(), &self.config)?);
        }
        Ok(())
    }

    /// Chooses between salvage, automatic repair and refusal, for a directory that has lost synced data.
    fn damaged(&mut self, cause: String) -> Result<LoadAction, String> {
        self.restore(self.whole.first().map(|(meta, _)| meta.clone()).as_ref())?;
        let salvage = self.replica.zip(self.state.as_ref()).map(|(replica, state)| Salvage::new(replica, state.meta()));
        let last_resort = match salvage {
            Some(salvage) if self.config.starts_from(GroupSource::Remains) => {
                (self.segments, self.damage) = (Segments::Salvaging(Box::new(salvage)), Some(cause));
                self.files = self.starts.keys().rev().copied().map(LogFile::Segment).collect();
                return self.next();
            }
            Some(_) => "stop the node, and see with `nodewright cluster recover --dry-run` what is left",
            None => "restore a backup elsewhere",
        };
        let group = self.state.as_ref().map(|it| it.state.founders.group()).or_else(|| self.extent?.group());
        // An automatic repair needs the id of the group, or the replica could take the data of another cluster. An
        // intact extent without an id proves that it had no group.
        if self.config.new_group.is_some() || group.is_none() && self.extent.is_none() {
            return Err(format!("the log is corrupt ({cause}). {MOVE_ASIDE}. Otherwise {last_resort}"));
        }
        let why = format!(
            "the log is corrupt ({cause}). Keep this directory, and check its disk. The node repairs itself as soon as \
             a majority of the voters runs without it. If there are too few for that, {last_resort}"
        );
        Ok(LoadAction::Damaged(why, Damage { replica: self.replica, group, files: self.own_files(), is_copy: false }))
    }

    fn own_files(&self) -> Vec<String> {
        let segments = self.starts.keys().copied().map(wal::name);
        let snapshots = self.snapshots.iter().copied().map(snapshot_name);
        segments.chain(snapshots).chain([PLACE.into()]).collect()
    }

    /// Reads the file `IDENTITY`, or returns why this node cannot use the directory.
    fn identity(&mut self, bytes: &[u8]) -> Result<(), String> {
        match read_identity(bytes) {
            Some((node, replica)) if node == self.node => self.replica = Some(replica),
            Some((node, _)) => {
                return Err(format!("this directory belongs to {node}, not to {}: were two exchanged?", self.node));
            }
            None => self.damage = Some(format!("{IDENTITY} is damaged: restore that file from a backup")),
        }
        Ok(())
    }
}

/// If the `listed` files include a snapshot under its temporary name, returns the operation that restores the regular
/// name, or deletes a redundant file.
fn undo_renaming(listed: Option<&DiskDone>) -> Option<DiskOp> {
    let Some(DiskDone::List(files)) = listed else { return None };
    let index: u64 = files.iter().find_map(|(name, _)| wal::number(name.strip_suffix(RENAMED)?))?;
    let (from, to) = (snapshot_name(index) + RENAMED, snapshot_name(index));
    // If a file with the regular name exists too, it was written later, and the renamed one is redundant.
    let is_replaced: bool = files.iter().any(|(name, _)| wal::number(name) == Some(index));
    Some(if is_replaced { DiskOp::Remove { name: from } } else { DiskOp::Rename { from, to } })
}

fn read(name: String, offset: u64) -> DiskOp {
    DiskOp::Read { name, offset, bytes: DiskOp::READ_BYTES_MAX }
}

/// The replicated state while its directory is being read.
///
/// The log after a snapshot can be half as large as the state. To save memory, its older committed entries are applied
/// as soon as their segment is read, and then freed. To the rest of the replica, the result looks like a later
/// snapshot.
pub(super) struct LoadedState {
    pub(super) state: ReplicatedState,
    /// The snapshot that the state comes from.
    pub(super) snapshot: SnapshotMeta,
    /// The bytes of the state in that snapshot, unless they were too many to keep.
    pub(super) stored: Option<Bytes>,
    pub(super) stored_bytes: u64,
    /// The term of the last applied entry.
    term: u64,
    /// Bytes of the entries that were applied after the snapshot.
    pub(super) applied_bytes: u64,
}

impl LoadedState {
    /// See [`ReplicatedState::restored`].
    pub(super) fn restored(
        snapshot: SnapshotMeta,
        content: SnapshotContent,
        limits: &Limits,
        config: &Config,
    ) -> Result<Self, String> {
        let (stored, stored_bytes) = (content.whole(), content.length);
        let state = ReplicatedState::restored(&snapshot, content, limits, config)?;
        Ok(LoadedState { stored, stored_bytes, ..LoadedState::unsaved(state, snapshot) })
    }

    /// Wraps a state whose snapshot has yet to be written.
    pub(super) fn unsaved(state: ReplicatedState, snapshot: SnapshotMeta) -> Self {
        LoadedState { state, term: snapshot.term, snapshot, stored: None, stored_bytes: 0, applied_bytes: 0 }
    }

    /// Returns the metadata that a snapshot of the current state would have.
    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { index: self.state.applied, term: self.term, conf: self.state.conf.clone() }
    }

    /// Applies the committed entries that follow the state.
    ///
    /// # Errors
    /// This program cannot apply an entry.
    pub(super) fn advance(&mut self, replica: u64, entries: &[WireEntry]) -> Result<(), String> {
        // Leave entries of level 1 to the running replica. Their replay may have to choose between the results of two
        // releases, or check the recorded limits.
        if self.state.rules().level == 1 {
            return Ok(());
        }
        for entry in entries {
            match entry.kind {
                EntryKind::Normal if entry.payload.is_empty() => self.state.applied = entry.index,
                EntryKind::Normal => {
                    _ = self.state.apply(LogId { index: entry.index, term: entry.term }, &entry.payload)?
                }
                EntryKind::Change => {
                    // Only an engine knows which configuration a change gives.
                    let hard = DurableState { term: self.term, vote: 0, commit: self.state.applied };
                    let change = decode_change(entry, &self.state)?;
                    let conf = Engine::new(replica, 0, hard, self.meta(), &[])
                        .and_then(|mut engine| engine.apply_change(change.as_ref()));
                    self.state.change(entry.index, change.as_ref(), conf.map_err(|fault| fault.to_string())?);
                }
            }
            self.term = entry.term;
            self.applied_bytes += entry.memory();
        }
        Ok(())
    }
}

/// A file counts as damaged after this many I/O errors of one read.
const READ_TRIES: u32 = 4;

/// Counts the I/O errors of one read, to tell a bad sector from an error that says nothing about the data, such as a
/// lack of permission, memory or file descriptors.
#[derive(Default)]
pub(super) struct ReadErrors(u32);

/// What a read has shown about its file.
pub(super) enum Reading<T> {
    Done(T),
    Missing,
    /// The same read must be repeated.
    Again,
    Unreadable(io::Error),
}

impl ReadErrors {
    /// Judges the result of a read.
    ///
    /// # Errors
    /// The read has failed for a reason that says nothing about the file's data.
    pub(super) fn judge<T>(&mut self, result: io::Result<T>) -> io::Result<Reading<T>> {
        let tries = std::mem::take(&mut self.0) + 1;
        match result {
            Ok(done) => Ok(Reading::Done(done)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Reading::Missing),
            Err(error) if !is_damage(&error) => Err(error),
            Err(error) if tries == READ_TRIES => Ok(Reading::Unreadable(error)),
            Err(_) => {
                self.0 = tries;
                Ok(Reading::Again)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(op: &DiskOp) -> bytes::Bytes {
        match op {
            DiskOp::Replace { bytes, .. } => bytes.clone(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn trap_5_an_exchanged_and_a_damaged_directory_are_recognised() {
        let identity = bytes(&super::super::marker_files::write_identity(IDENTITY, NodeId(1), 77));
        let (mut mine, _) = DirectoryLoader::new(NodeId(1), &Config { level_max: 1, ..Config::default() });
        let (mut other, _) = DirectoryLoader::new(NodeId(2), &Config { level_max: 1, ..Config::default() });
        assert_eq!((mine.identity(&identity), mine.replica), (Ok(()), Some(77)));
        assert!(other.identity(&identity).is_err_and(|why| why.contains("exchanged")));
        let mut damaged = identity.to_vec();
        damaged[30] ^= 1;
        assert!(mine.identity(&damaged).is_ok() && mine.damage.is_some_and(|why| why.contains("damaged")));
    }
}
