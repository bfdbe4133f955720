//! Assigns incarnation numbers, and locks the node's directory against other processes.

use super::disk;
use super::disk_space::{Reserve, lacks_room};
use super::transport::{FileLock, private};
use crate::base::error::texts::{DIRECTORY_IN_USE, USE_OWN_DIRECTORY};
use crate::base::id::IncarnationNumber;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Generates strictly increasing incarnation numbers. The last number is stored in the file `incarnation` in the
/// node's directory. Without a directory, the wall clock in milliseconds is used. The first number of each start
/// is at least the wall clock, so old numbers are not reused after a directory was lost or replaced by an older copy.
#[derive(Debug)]
pub(super) struct IncarnationCounter {
    file: Option<PathBuf>,
    last: u64,
    has_counted: bool,
    /// Locked while the node runs, so that two processes cannot share the directory.
    _lock: Option<FileLock>,
}

/// Why a node's directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirError {
    /// Another process uses the directory.
    #[error("the directory {0} {DIRECTORY_IN_USE}{USE_OWN_DIRECTORY}")]
    InUse(PathBuf),
    /// The incarnation file does not contain a number.
    #[error("{0} holds no number: put a number greater than every earlier incarnation into it, or remove it")]
    NoNumber(PathBuf),
    /// The incarnation number has reached its maximum.
    #[error("the incarnation number has reached its maximum of 2^64 - 1 ({0}); give the node another id")]
    NoneLeft(PathBuf),
    /// An I/O operation failed.
    #[error("the directory {dir} cannot be used: {error}")]
    Io {
        /// The directory.
        dir: PathBuf,
        /// The error from the operating system.
        error: io::Error,
    },
}

/// Adds advice to an error that reports a full disk. The start has tried the [`Reserve`] already, so deleting the
/// reserve's files has probably freed nothing, as happens if a snapshot of the file system contains them.
fn with_remedy(error: io::Error) -> io::Error {
    if !lacks_room(&error) {
        return error;
    }
    let remedy =
        "enlarge the disk, or delete the file system's snapshots: they keep the space that the node has held back";
    io::Error::new(error.kind(), format!("{error}; {remedy}"))
}

/// The folder in which a restore builds a node's directory.
pub(crate) const UNFINISHED_RESTORE: &str = "restore.partial";

impl IncarnationCounter {
    /// Creates a counter for a node without a directory.
    pub(super) fn by_clock() -> Self {
        IncarnationCounter { file: None, last: 0, has_counted: false, _lock: None }
    }

    /// Opens the counter in `dir`, and creates the directory if necessary.
    pub(super) fn open(dir: &Path) -> Result<Self, DirError> {
        let refused = |error| DirError::Io { dir: dir.to_owned(), error };
        if dir.join(UNFINISHED_RESTORE).exists() {
            let why = "a restore into it has not finished: wait for `nodewright cluster restore`, or move this \
                       directory aside and repeat it";
            return Err(refused(io::Error::other(why)));
        }
        disk::make_dir(dir).map_err(refused)?;
        let lock = private::file_options().write(true).create(true).truncate(false).open(dir.join("lock"));
        let lock = locked(lock.map_err(refused)?, dir)?;
        warn_of_other_owner(dir);
        Ok(IncarnationCounter {
            file: Some(dir.join("incarnation")),
            last: last(dir)?,
            has_counted: false,
            _lock: Some(lock),
        })
    }

    /// Reads the counter in `dir` without ever changing the directory.
    pub(super) fn read(dir: &Path) -> Result<Self, DirError> {
        let lock = match File::open(dir.join("lock")) {
            Err(error) if error.kind() == ErrorKind::NotFound => None, // no node ever ran here
            other => Some(locked(other.map_err(|error| DirError::Io { dir: dir.to_owned(), error })?, dir)?),
        };
        Ok(IncarnationCounter { file: None, last: last(dir)?, has_counted: false, _lock: lock })
    }

    /// Returns the next number, at least `at_least`. Stores it durably if there is a directory.
    pub(super) fn next(&mut self, at_least: u64) -> Result<IncarnationNumber, DirError> {
        // A peer or the file may have supplied the maximum number, which has no successor.
        let next = self.last.checked_add(1).ok_or_else(|| DirError::NoneLeft(self.file.clone().unwrap_or_default()))?;
        let mut next = next.max(at_least);
        if !std::mem::replace(&mut self.has_counted, true) || self.file.is_none() {
            let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            next = next.max(since.as_millis() as u64);
        }
        self.last = next;
        if let Some(file) = &self.file {
            let reserve = Reserve::of(file.parent().unwrap_or(file));
            disk::replace(file, format!("{next}\n").as_bytes(), &reserve)
                .map_err(|error| DirError::Io { dir: file.clone(), error: with_remedy(error) })?;
            reserve.fill_sparse_files();
        }
        Ok(IncarnationNumber(next))
    }
}

/// The lock file of `dir`, locked by this process.
fn locked(lock: File, dir: &Path) -> Result<FileLock, DirError> {
    match FileLock::take(lock) {
        Ok(lock) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(DirError::InUse(dir.to_owned())),
        Err(TryLockError::Error(error)) => Err(DirError::Io { dir: dir.to_owned(), error }),
    }
}

/// Warns if root uses the directory of another user's node. Only root could read the new files.
fn warn_of_other_owner(dir: &Path) {
    // A mounted directory often belongs to the host's user, but the lock belongs to the user of the node.
    let Ok(owner) = fs::metadata(dir.join("lock")).map(|lock| lock.uid()) else { return };
    if owner != 0 && rustix::process::geteuid().is_root() {
        log::warn!(
            target: "nodewright::runtime",
            "{} belongs to the user {owner}, who cannot read the files that root adds now: afterwards, run `chown -R {owner}` on it",
            dir.display()
        );
    }
}

/// The last incarnation of a directory, 0 for a new one.
fn last(dir: &Path) -> Result<u64, DirError> {
    let file = dir.join("incarnation");
    match fs::read_to_string(&file) {
        Ok(text) => text.trim().parse().map_err(|_| DirError::NoNumber(file)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        Err(error) => Err(DirError::Io { dir: dir.to_owned(), error }),
    }
}
