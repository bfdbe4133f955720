//! Validates disk operations. Every driver runs these checks first, so the simulator and a real machine apply the
//! same rules.

use super::effect::DiskOp;
use std::io::{self, ErrorKind};

/// Maximum length of a path segment in bytes. One byte below the limit of file systems, because a driver may
/// append [`RESERVED`].
const PART_BYTES_MAX: usize = 254;
/// Maximum length of a whole name in bytes.
const NAME_BYTES_MAX: usize = 1024;
/// Names that end with this character are reserved for the driver.
pub(crate) const RESERVED: char = '~';

/// Ends the old name of a [`DiskOp::Rename`] that keeps this name. The enum is public, and cannot get a variant.
const KEPT: &str = "/kept~";

impl DiskOp {
    /// Maximum number of bytes that one [`DiskOp::Read`] returns. Read longer files in several operations with
    /// increasing offsets.
    pub const READ_BYTES_MAX: u64 = 16 << 20;
    /// Maximum file size in bytes.
    pub const FILE_BYTES_MAX: u64 = 1 << 40;

    /// Returns the operation that gives the file `from` a second name, which must be free. The name is durable once its
    /// directory is synced.
    #[cfg(feature = "ring")]
    pub(crate) fn link(from: &str, to: String) -> Self {
        DiskOp::Rename { from: format!("{from}{KEPT}"), to }
    }

    /// Returns the existing and the new name if this operation is a link.
    pub(crate) fn as_link(&self) -> Option<(&str, &str)> {
        let DiskOp::Rename { from, to } = self else { return None };
        Some((from.strip_suffix(KEPT)?, to))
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
            | DiskOp::Read { name, .. }
            | DiskOp::Remove { name } => check_name(name),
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
