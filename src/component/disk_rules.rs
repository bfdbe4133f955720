//! Validates disk operations. Every driver runs these checks first, so the simulator and a real machine apply the
//! same rules.

use super::DiskDone;
use super::effect::DiskOp;
use std::io::{self, ErrorKind};

/// Maximum length of a path segment in bytes. One byte below the limit of file systems, because a driver may
/// append [`RESERVED`].
const PART_BYTES_MAX: usize = 254;
/// Maximum length of a whole name in bytes.
const NAME_BYTES_MAX: usize = 1024;
/// Names that end with this character are reserved for the driver.
pub(crate) const RESERVED: char = '~';

/// A suffix of the old name that turns a [`DiskOp::Rename`] into a hard link. [`DiskOp`] is public and exhaustive, so
/// it cannot get a variant for that. The next two suffixes exist for the same reason.
const KEPT: &str = "/kept~";
/// A suffix of the file name that makes a [`DiskOp::Read`] bypass the page cache.
const UNCACHED: &str = "/uncached~";
/// A suffix of the file name that turns a [`DiskOp::WriteAt`] into a *confirmation*: a conditional write that happens
/// only if the last `count` operations have succeeded. The name has the form `file/count-confirmed~`.
const CONFIRMS: &str = "-confirmed~";

/// The number of consecutive successful operations in a component's directory, up to the latest one. It decides whether
/// a confirmation is written or skipped.
#[derive(Clone, Copy, Default)]
pub(crate) struct Successes(usize);

impl Successes {
    /// Passes `op` to `perform`, and counts the result. A confirmation that covers a failed operation is skipped, and
    /// returns `Ok`.
    pub(crate) fn perform(
        &mut self,
        op: DiskOp,
        perform: impl FnOnce(DiskOp) -> io::Result<DiskDone>,
    ) -> io::Result<DiskDone> {
        // A failed preallocation is harmless, because the file then grows with its writes. So it does not reset the
        // count.
        let may_fail = matches!(op, DiskOp::Allocate { .. });
        let result = match (op.as_confirmation().map(|(file, count)| (file.len(), count)), op) {
            (Some((_, count)), _) if count > self.0 => return Ok(DiskDone::Ok),
            (Some((length, _)), DiskOp::WriteAt { mut name, offset, bytes }) => {
                name.truncate(length);
                perform(DiskOp::WriteAt { name, offset, bytes })
            }
            (_, op) => perform(op),
        };
        self.0 = if result.is_ok() || may_fail { self.0.saturating_add(1) } else { 0 };
        result
    }
}

/// Returns the file that a [`DiskOp::Read`] names, and whether the read avoids the page cache.
pub(crate) fn file_to_read(name: &str) -> (&str, bool) {
    name.strip_suffix(UNCACHED).map_or((name, false), |file| (file, true))
}

impl DiskOp {
    /// Maximum number of bytes that one [`DiskOp::Read`] returns. Read longer files in several operations with
    /// increasing offsets.
    pub const READ_BYTES_MAX: u64 = 16 << 20;
    /// Maximum file size in bytes.
    pub const FILE_BYTES_MAX: u64 = 1 << 40;

    /// Returns the operation that creates the hard link `to` for the file `from`. The name `to` must not exist yet. It
    /// is durable once its directory is synced.
    #[cfg(feature = "ring")]
    pub(crate) fn link(from: &str, to: String) -> Self {
        DiskOp::Rename { from: format!("{from}{KEPT}"), to }
    }

    /// Returns the existing and the new name if this operation is a link.
    pub(crate) fn as_link(&self) -> Option<(&str, &str)> {
        let DiskOp::Rename { from, to } = self else { return None };
        Some((from.strip_suffix(KEPT)?, to))
    }

    /// Returns a write that happens only if the `count` operations before it have succeeded. So a component can record
    /// a sync without waiting for its result. A skipped write answers `Ok`.
    #[cfg(feature = "replicated_log")]
    pub(crate) fn confirm(count: usize, name: &str, offset: u64, bytes: bytes::Bytes) -> Self {
        DiskOp::WriteAt { name: format!("{name}/{count}{CONFIRMS}"), offset, bytes }
    }

    /// Returns a write over existing bytes. Unlike other writes, its success does not show that the disk has room.
    #[cfg(feature = "replicated_log")]
    pub(crate) fn overwrite(name: &str, offset: u64, bytes: bytes::Bytes) -> Self {
        DiskOp::confirm(0, name, offset, bytes)
    }

    /// Returns the file and the number of confirmed operations, if this operation is a confirmation.
    pub(crate) fn as_confirmation(&self) -> Option<(&str, usize)> {
        let DiskOp::WriteAt { name, .. } = self else { return None };
        let (file, count) = name.strip_suffix(CONFIRMS)?.rsplit_once('/')?;
        Some((file, count.parse().ok()?))
    }

    /// Returns a read that bypasses the page cache, which would hide damage on the device until the machine restarts.
    /// The driver drops the file's cached pages only for a read at offset 0, so the reads of a file must begin there.
    #[cfg(feature = "replicated_log")]
    pub(crate) fn read_uncached(name: &str, offset: u64, bytes: u64) -> Self {
        DiskOp::Read { name: format!("{name}{UNCACHED}"), offset, bytes }
    }

    /// Checks the names and sizes of the operation.
    ///
    /// # Errors
    /// `InvalidInput` for an invalid name, `FileTooLarge` for a file that
    /// would be longer than [`DiskOp::FILE_BYTES_MAX`].
    pub(crate) fn check(&self) -> io::Result<()> {
        match self {
            DiskOp::Append { name, .. }
            | DiskOp::Sync { name }
            | DiskOp::Replace { name, .. }
            | DiskOp::Remove { name } => check_name(name),
            DiskOp::Read { name, .. } => check_name(file_to_read(name).0),
            DiskOp::WriteAt { name, offset, bytes } => {
                check_name(name)?;
                check_length(offset.saturating_add(bytes.len() as u64))
            }
            DiskOp::Allocate { name, bytes } => {
                check_name(name)?;
                check_length(*bytes)
            }
            DiskOp::Rename { from, to } => {
                check_name(from.strip_suffix(KEPT).unwrap_or(from))?;
                check_name(to)
            }
            DiskOp::SyncDir { name } | DiskOp::List { name } if name.is_empty() => Ok(()),
            DiskOp::SyncDir { name } | DiskOp::List { name } => check_name(name),
        }
    }
}

/// Checks that `name` is a plain relative path inside a component's directory.
///
/// # Errors
/// `InvalidInput` for any other name.
pub(crate) fn check_name(name: &str) -> io::Result<()> {
    let plain = |part: &str| {
        !matches!(part, "" | "." | "..")
            && part.len() <= PART_BYTES_MAX
            && !part.contains('\0')
            && !part.ends_with(RESERVED)
    };
    if name.len() <= NAME_BYTES_MAX && name.split('/').all(plain) {
        return Ok(());
    }
    let text = format!("'{name}' is not a valid name inside the component's directory");
    Err(io::Error::new(ErrorKind::InvalidInput, text))
}

fn check_length(bytes: u64) -> io::Result<()> {
    if bytes <= DiskOp::FILE_BYTES_MAX { Ok(()) } else { Err(ErrorKind::FileTooLarge.into()) }
}

/// Returns whether a read has failed because the stored data is damaged (`EIO`), and not for lack of permission, memory
/// or file descriptors.
#[cfg(feature = "replicated_log")]
pub(crate) fn is_damage(error: &io::Error) -> bool {
    const EIO: i32 = 5;
    error.raw_os_error() == Some(EIO)
}
