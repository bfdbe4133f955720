//! Loads a replica from its data directory, one file at a time.
//!
//! ```text
//!   FORMAT -> LIMITS -> NAMES -> IDENTITY -> list log, snapshot -> snapshots -> headers -> segments
//! ```
//!
//! `FORMAT` contains the version of the files as a line of text. Older versions are accepted, newer versions
//! are rejected. `IDENTITY` contains the replica's random id and its node. So a node detects another node's
//! directory, and an emptied directory becomes a new replica.

use super::config::Config;
use super::event::LogLoading;
use super::folder_marks::{FORMAT, FolderMarks, LIMITS, write_format};
use super::loaded_state::LoadedState;
use super::names::{NAMES, Names};
use super::recovery::{HEADER_BYTES, RecoveredLog, Recovery};
use super::snapshot::{Decoder, is_newer};
use super::snapshot_meta::SnapshotMeta;
use super::state::SnapshotContent;
use super::state_machine::LogId;
use super::{MOVE_ASIDE, wal};
use crate::component::{DiskDone, DiskOp};
use crate::id::NodeId;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

/// The file in the log's directory that names the node and the replica.
pub const IDENTITY: &str = "IDENTITY";
/// The directory of the snapshots.
pub const SNAPSHOTS: &str = "snapshot";
/// A snapshot under construction.
pub(super) const UNFINISHED: &str = "snapshot/unfinished";

/// Reading so many bytes takes long enough for a progress bar.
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
    marks: FolderMarks,
    names: Names,
    replica: Option<u64>,
    /// The first bytes of each segment.
    starts: BTreeMap<u64, wal::SegmentBytes>,
    recovery: Option<Recovery>,
    /// The indexes of all snapshot files, the oldest first.
    snapshots: Vec<u64>,
    /// The intact snapshots that recovery may choose, the best first.
    whole: Vec<(SnapshotMeta, SnapshotContent)>,
    /// The state of the best snapshot, once entries have been applied to it.
    state: Option<LoadedState>,
    /// The files that have yet to be read, from the end.
    files: Vec<LogFile>,
    /// The sizes of the files that have yet to be read, and of all files.
    sizes: BTreeMap<LogFile, u64>,
    total_bytes: u64,
    /// The position in the present file, and its content so far.
    offset: u64,
    segment: Vec<u8>,
    snapshot: Decoder,
}

#[derive(Clone, Copy, PartialEq)]
enum LoadStep {
    Format,
    Limits,
    Names,
    Identity,
    Logs,
    Snapshots,
    File,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LogFile {
    /// The start of a segment.
    Header(u64),
    Segment(u64),
    Snapshot(u64),
}

/// The next action of the loader.
pub(super) enum LoadAction {
    /// Perform this operation and pass the result to [`DirectoryLoader::done`].
    Ask(DiskOp),
    /// Loading is complete.
    Loaded(Box<LoadedDirectory>),
    /// The directory cannot be used, for this reason.
    Refused(String),
}

/// A directory as it was found.
#[derive(Default)]
pub(super) struct LoadedDirectory {
    /// Its replica; `None` for a new directory.
    pub(super) replica: Option<u64>,
    pub(super) recovered: Option<RecoveredLog>,
    /// The state that the recovered entries follow.
    pub(super) state: Option<LoadedState>,
    /// The indexes of the snapshot files.
    pub(super) snapshots: Vec<u64>,
    pub(super) marks: FolderMarks,
    pub(super) names: Names,
}

impl DirectoryLoader {
    /// Returns a loader for this node's directory, and the first disk operation.
    pub(super) fn new(node: NodeId, config: &Config) -> (Self, DiskOp) {
        let loader = DirectoryLoader {
            node,
            asked: LoadStep::Format,
            config: config.clone(),
            marks: FolderMarks::default(),
            names: Names::default(),
            replica: None,
            starts: BTreeMap::new(),
            recovery: None,
            snapshots: Vec::new(),
            whole: Vec::new(),
            state: None,
            files: Vec::new(),
            sizes: BTreeMap::new(),
            total_bytes: 0,
            offset: 0,
            segment: Vec::new(),
            snapshot: Decoder::new(config),
        };
        (loader, read(FORMAT.into(), 0))
    }

    /// Handles the result of a disk operation.
    ///
    /// # Errors
    /// Returns any disk error except a missing file.
    pub(super) fn done(&mut self, result: io::Result<DiskDone>) -> io::Result<LoadAction> {
        let done = match result {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            other => Some(other?),
        };
        let bytes = match &done {
            Some(DiskDone::Read(bytes)) => Some(bytes.clone()),
            _ => None,
        };
        Ok(match self.asked {
            LoadStep::Format => {
                self.asked = LoadStep::Limits;
                let fault = bytes.and_then(|bytes| self.marks.read_format(&bytes, self.config.level_max).err());
                fault.map_or(LoadAction::Ask(read(LIMITS.into(), 0)), LoadAction::Refused)
            }
            LoadStep::Limits => {
                self.asked = LoadStep::Names;
                let fault = bytes.and_then(|bytes| self.marks.read_limits(&bytes).err());
                fault.map_or(LoadAction::Ask(read(NAMES.into(), 0)), LoadAction::Refused)
            }
            LoadStep::Names => {
                (self.asked, self.names) = (LoadStep::Identity, Names::read(&bytes.unwrap_or_default()));
                LoadAction::Ask(read(IDENTITY.into(), 0))
            }
            LoadStep::Identity => match bytes.as_deref().map(|bytes| self.identity(bytes)) {
                Some(Err(fault)) => LoadAction::Refused(fault),
                there => {
                    self.replica = there.and_then(Result::ok);
                    self.asked = LoadStep::Logs;
                    LoadAction::Ask(DiskOp::List { name: wal::DIR.into() })
                }
            },
            LoadStep::Logs => {
                self.list(done, |name| wal::number(name).map(LogFile::Segment));
                self.asked = LoadStep::Snapshots;
                LoadAction::Ask(DiskOp::List { name: SNAPSHOTS.into() })
            }
            LoadStep::Snapshots => {
                self.list(done, |name| wal::number(name).map(LogFile::Snapshot));
                self.asked = LoadStep::File;
                self.total_bytes = self.sizes.values().sum();
                match self.replica {
                    Some(_) => self.next(),
                    None if self.files.is_empty() => LoadAction::Loaded(Box::default()),
                    None => LoadAction::Refused(format!(
                        "{IDENTITY} is missing, and there is a log: restore that file from a backup. {MOVE_ASIDE}"
                    )),
                }
            }
            LoadStep::File => self.file(&bytes.unwrap_or_default()).map_or_else(LoadAction::Refused, |()| self.next()),
        })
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
        }
    }

    fn next(&mut self) -> LoadAction {
        if self.files.is_empty() && self.recovery.is_none() {
            let recovery = self.recovery.insert(Recovery::new(self.replica.unwrap_or(0), &self.starts));
            self.files = recovery.order().into_iter().rev().map(LogFile::Segment).collect();
        }
        LoadAction::Ask(match self.files.last() {
            Some(LogFile::Header(number)) => DiskOp::Read { name: wal::name(*number), offset: 0, bytes: HEADER_BYTES },
            Some(LogFile::Segment(number)) => read(wal::name(*number), self.offset),
            Some(LogFile::Snapshot(index)) => read(snapshot_name(*index), self.offset),
            None => return self.loaded().map_or_else(LoadAction::Refused, |it| LoadAction::Loaded(Box::new(it))),
        })
    }

    /// Takes the next bytes of the present file, or returns why the directory cannot be used.
    fn file(&mut self, bytes: &wal::SegmentBytes) -> Result<(), String> {
        let (Some(&file), mut is_done) = (self.files.last(), (bytes.len() as u64) < DiskOp::READ_BYTES_MAX) else {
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
                // If the log does not connect with a snapshot, it connects with no older one either.
                let has_newer = self.whole.iter().any(|(meta, _)| meta.index > index);
                if has_newer && self.marks.replay_from() != Some(index) {
                    is_done = true;
                } else {
                    self.snapshot.push(bytes);
                }
                if is_done {
                    self.snapshots.insert(0, index);
                    self.whole.extend(std::mem::replace(&mut self.snapshot, Decoder::new(&self.config)).finish());
                    self.whole.sort_by_key(|(meta, _)| Some(meta.index) != self.marks.replay_from());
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
        let Some(recovery) = &mut self.recovery else { return Ok(()) };
        recovery.read(number, std::mem::take(&mut self.segment).into()).map_err(corrupt)?;
        let best = self.state.as_ref().map(LoadedState::meta).or(self.whole.first().map(|(meta, _)| meta.clone()));
        let Some(best) = best.filter(|_| self.marks.replay_from().is_none()) else { return Ok(()) };
        let old = recovery.old_entries(LogId { index: best.index, term: best.term }, self.config.snapshot_bytes);
        if self.state.is_none() && !old.is_empty() {
            let (meta, content) = self.whole.remove(0);
            self.state = Some(LoadedState::restored(meta, content, self.marks.limits(), &self.config)?);
        }
        if let Some(state) = &mut self.state {
            state.advance(self.replica.unwrap_or(0), old)?;
        }
        recovery.forget_before(self.state.as_ref().map_or(best.index, |it| it.state.applied));
        Ok(())
    }

    fn loaded(&mut self) -> Result<LoadedDirectory, String> {
        let (mut state, whole) = (self.state.take(), std::mem::take(&mut self.whole));
        let metas = state.iter().map(LoadedState::meta).chain(whole.iter().map(|(meta, _)| meta.clone()));
        let mut metas: Vec<_> = metas.collect();
        let recovered = match self.recovery.take() {
            // A snapshot without a log is enough, because a new group starts from it.
            Some(recovery) if self.config.new_group.is_none() || !self.starts.is_empty() => {
                recovery.finish(metas).map_err(corrupt)?
            }
            _ => Some(RecoveredLog { snapshot: metas.drain(..).next(), ..RecoveredLog::empty() }),
        };
        let chosen = recovered.as_ref().and_then(|log| log.snapshot.as_ref());
        if state.is_none()
            && let Some((meta, content)) = whole.into_iter().find(|(meta, _)| Some(meta) == chosen)
        {
            state = Some(LoadedState::restored(meta, content, self.marks.limits(), &self.config)?);
        }
        let (marks, names) = (std::mem::take(&mut self.marks), std::mem::take(&mut self.names));
        let snapshots = std::mem::take(&mut self.snapshots);
        Ok(LoadedDirectory { replica: self.replica, recovered, state, snapshots, marks, names })
    }

    /// Returns the replica id in the file `IDENTITY`, or why this node cannot use the directory.
    fn identity(&self, bytes: &[u8]) -> Result<u64, String> {
        match read_identity(bytes) {
            Some((node, replica)) if node == self.node => Ok(replica),
            Some((node, _)) => {
                Err(format!("this directory belongs to {node}, not to {}: were two exchanged?", self.node))
            }
            None => Err(format!("{IDENTITY} is damaged: restore that file from a backup. {MOVE_ASIDE}")),
        }
    }
}

fn corrupt(why: String) -> String {
    format!("the log is corrupt ({why}). {MOVE_ASIDE}. Otherwise restore a backup elsewhere")
}

/// Returns the node and the replica id in the content of the file [`IDENTITY`]; `None` if it is damaged.
pub fn read_identity(bytes: &[u8]) -> Option<(NodeId, u64)> {
    let (said, sum) = std::str::from_utf8(bytes).ok()?.split_once("sum ")?;
    let mut numbers = said.lines().filter_map(|line| u64::from_str_radix(line.split_once(' ')?.1, 16).ok());
    let identity = (NodeId(numbers.next()?), numbers.next()?);
    (sum.trim() == format!("{:08x}", crc32c::crc32c(said.as_bytes()))).then_some(identity)
}

/// Returns the writes that initialise a directory for this replica. The identity is written last.
pub(super) fn make(node: NodeId, replica: u64) -> [DiskOp; 2] {
    let said = format!("node {:016x}\nreplica {replica:016x}\n", node.0);
    let sum = crc32c::crc32c(said.as_bytes());
    [write_format(1), DiskOp::Replace { name: IDENTITY.into(), bytes: format!("{said}sum {sum:08x}\n").into() }]
}

fn read(name: String, offset: u64) -> DiskOp {
    DiskOp::Read { name, offset, bytes: DiskOp::READ_BYTES_MAX }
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
        let [_, identity] = make(NodeId(1), 77).map(|op| bytes(&op));
        let (mine, _) = DirectoryLoader::new(NodeId(1), &Config { level_max: 1, ..Config::default() });
        let (other, _) = DirectoryLoader::new(NodeId(2), &Config { level_max: 1, ..Config::default() });
        assert_eq!(mine.identity(&identity), Ok(77));
        assert!(other.identity(&identity).is_err_and(|why| why.contains("exchanged")));
        let mut damaged = identity.to_vec();
        damaged[30] ^= 1;
        assert!(mine.identity(&damaged).is_err_and(|why| why.contains("damaged")));
    }
}
