//! Loads a replica from its data directory, one file at a time.
//!
//! ```text
//!   FORMAT -> LIMITS -> NAMES -> IDENTITY -> list log, snapshot -> each snapshot, each segment -> recover
//! ```
//!
//! `FORMAT` contains the version of the files as a line of text. Older versions are accepted, newer versions
//! are rejected. `IDENTITY` contains the replica's random id and its node. So a node detects another node's
//! directory, and an emptied directory becomes a new replica.

use super::config::Config;
use super::folder_marks::{FORMAT, FolderMarks, LIMITS, write_format};
use super::names::{NAMES, Names};
use super::recovery::{RecoveredLog, recover};
use super::snapshot::{Decoder, SnapshotMeta, is_newer};
use super::{MOVE_ASIDE, wal};
use crate::component::{DiskDone, DiskOp};
use crate::id::NodeId;
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

/// The file in the log's directory that names the node and the replica.
pub const IDENTITY: &str = "IDENTITY";
/// The directory of the snapshots.
pub const SNAPSHOTS: &str = "snapshot";
/// A snapshot under construction.
pub(super) const UNFINISHED: &str = "snapshot/unfinished";

/// The file of a snapshot.
pub(super) fn snapshot_name(index: u64) -> String {
    format!("{SNAPSHOTS}/{index:016x}")
}

/// The data loaded so far, and the current step.
pub(super) struct DirectoryLoader {
    node: NodeId,
    asked: LoadStep,
    level_max: u8,
    /// A snapshot without a log is enough, because a new group starts from it.
    needs_no_log: bool,
    marks: FolderMarks,
    names: Names,
    replica: Option<u64>,
    segments: BTreeMap<u64, wal::SegmentBytes>,
    /// The indexes of all snapshot files, the oldest first.
    snapshots: Vec<u64>,
    /// The intact snapshots that recovery may choose, the newest first.
    whole: Vec<(SnapshotMeta, Bytes)>,
    /// The files that have yet to be read, from the end.
    files: Vec<LogFile>,
    /// The position in the present file, and its content so far.
    offset: u64,
    segment: BytesMut,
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

#[derive(Clone, Copy)]
enum LogFile {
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
            level_max: config.level_max,
            needs_no_log: config.new_group.is_some(),
            marks: FolderMarks::default(),
            names: Names::default(),
            replica: None,
            segments: BTreeMap::new(),
            snapshots: Vec::new(),
            whole: Vec::new(),
            files: Vec::new(),
            offset: 0,
            segment: BytesMut::new(),
            snapshot: Decoder::default(),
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
                let fault = bytes.and_then(|bytes| self.marks.read_format(&bytes, self.level_max).err());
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
                self.next()
            }
            LoadStep::File => self.file(&bytes.unwrap_or_default()),
        })
    }

    fn list(&mut self, done: Option<DiskDone>, file: impl Fn(&str) -> Option<LogFile>) {
        if let Some(DiskDone::List(names)) = done {
            self.files.extend(names.iter().filter_map(|(name, _)| file(name)));
        }
    }

    fn next(&mut self) -> LoadAction {
        match self.files.last() {
            Some(LogFile::Segment(number)) => LoadAction::Ask(read(wal::name(*number), self.offset)),
            Some(LogFile::Snapshot(index)) => LoadAction::Ask(read(snapshot_name(*index), self.offset)),
            None => self.loaded(),
        }
    }

    fn file(&mut self, bytes: &[u8]) -> LoadAction {
        let mut is_done = (bytes.len() as u64) < DiskOp::READ_BYTES_MAX;
        match self.files.last() {
            Some(&LogFile::Segment(number)) => {
                self.segment.extend_from_slice(bytes);
                if is_done {
                    self.segments.insert(number, std::mem::take(&mut self.segment).freeze());
                }
            }
            Some(LogFile::Snapshot(_)) if self.offset == 0 && is_newer(bytes) => {
                let why = "a snapshot was written by a newer version (nothing was changed): use a newer program";
                return LoadAction::Refused(why.into());
            }
            Some(&LogFile::Snapshot(index)) => {
                // If the log does not connect with a snapshot, it connects with no older one either.
                let has_newer = self.whole.iter().any(|(meta, _)| meta.index > index);
                if has_newer && self.marks.replay_from() != Some(index) {
                    is_done = true;
                } else {
                    self.snapshot.push(bytes);
                }
                if is_done {
                    self.snapshots.insert(0, index);
                    self.whole.extend(std::mem::take(&mut self.snapshot).finish());
                }
            }
            None => {}
        }
        self.offset += bytes.len() as u64;
        if is_done {
            self.files.pop();
            self.offset = 0;
        }
        self.next()
    }

    fn loaded(&mut self) -> LoadAction {
        let snapshots = std::mem::take(&mut self.snapshots);
        let Some(replica) = self.replica else {
            return if self.segments.is_empty() && snapshots.is_empty() {
                LoadAction::Loaded(Box::default())
            } else {
                LoadAction::Refused(format!(
                    "{IDENTITY} is missing, and there is a log: restore that file from a backup. {MOVE_ASIDE}"
                ))
            };
        };
        let (marks, mut whole) = (std::mem::take(&mut self.marks), std::mem::take(&mut self.whole));
        whole.sort_by_key(|(meta, _)| Some(meta.index) != marks.replay_from());
        let recovered = match self.needs_no_log && self.segments.is_empty() {
            true => Ok(Some(RecoveredLog { snapshot: whole.into_iter().next(), ..RecoveredLog::empty() })),
            false => recover(replica, &self.segments, whole),
        };
        let (replica, names) = (Some(replica), std::mem::take(&mut self.names));
        match recovered {
            Err(why) => LoadAction::Refused(format!(
                "the log is corrupt ({why}). {MOVE_ASIDE}. Otherwise restore a backup elsewhere"
            )),
            Ok(recovered) => {
                LoadAction::Loaded(Box::new(LoadedDirectory { replica, recovered, snapshots, marks, names }))
            }
        }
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

    fn bytes(op: &DiskOp) -> Bytes {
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
