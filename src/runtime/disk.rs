//! Disk operations on real files, inside a component's own directory.
//!
//! **Guarantee.** `Sync`, `Replace` and `SyncDir` are durable when they answer
//! `Ok`. A failed sync is reported and never tried again: the kernel may have
//! dropped the pages that it could not write and would then report success
//! (Rebello et al., *Can Applications Recover from fsync Failures?*, 2020).
//! `Replace` writes a temporary file, syncs it, renames it and syncs the
//! directory, so a crash leaves the old content or the new one.
//!
//! Files that are written stay open from one operation to the next ([`OpenFiles`]), because opening a file costs more
//! than a write. A sync therefore also reports the kernel's write errors since the file was opened. If somebody
//! removes, moves or replaces an open file, the next start would not find its data. So the next write or sync of that
//! file fails.
//!
//! **No room.** A full disk, a lack of inodes and an exceeded quota all give `StorageFull`. An operation that begins or
//! replaces a file may use the node's [`Reserve`]. `Allocate` and the growth of a file never do.

use super::disk_space::{Reserve, allocate, lacks_room, occupy};
use super::transport::private;
use crate::component::{DiskDone, DiskOp, RESERVED, check_name, file_to_read};
use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::io::{pread, retry_on_intr};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Opens the file `name` in `dir` for reading.
///
/// # Errors
/// Any I/O error. `IsADirectory` for a directory, although the operating system would open it.
pub(super) fn open(dir: &Path, name: &str) -> io::Result<File> {
    check_name(name)?;
    let file = File::open(dir.join(name))?;
    if file.metadata()?.is_dir() { Err(ErrorKind::IsADirectory.into()) } else { Ok(file) }
}

/// Returns the path of a file and creates its missing parent directories.
fn writable(dir: &Path, name: &str) -> io::Result<PathBuf> {
    let path = dir.join(name);
    if let Some(parent) = path.parent()
        && !parent.is_dir()
    {
        make_dir(parent)?;
    }
    Ok(path)
}

/// Creates a directory and its parents durably, readable only by the current user.
pub(super) fn make_dir(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    if let Some(above) = dir.parent()
        && !above.as_os_str().is_empty()
    {
        make_dir(above)?;
    }
    match private::create_dir_all(dir) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        other => other?,
    }
    // Callers retry this function after an error of the kind `StorageFull`. If the sync has failed, the retry would
    // find the directory and succeed, although the directory is not durable. So hide the kind of the sync's error.
    sync_dir(dir.parent().unwrap_or(dir)).map_err(io::Error::other)
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    let here = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
    let dir = File::open(here)?;
    // `sync_all` would also succeed on a regular file.
    if dir.metadata()?.is_dir() { dir.sync_all() } else { Err(ErrorKind::NotADirectory.into()) }
}

/// Replaces a file's content atomically and durably. A crash may leave a temporary file, whose name is invalid
/// for components. The next replacement overwrites that file.
pub(super) fn replace(path: &Path, bytes: &[u8], reserve: &Reserve) -> io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(RESERVED.encode_utf8(&mut [0; 4]));
    let new = path.with_file_name(name);
    reserve.lend_to_replace(path, bytes.len() as u64, || {
        let written = private::file_options().write(true).create(true).truncate(true).open(&new);
        match written.and_then(|file| write_synced(&file, bytes)).and_then(|()| fs::rename(&new, path)) {
            Err(error) if lacks_room(&error) => {
                let _ = fs::remove_file(&new); // it may not exist
                rewrite_if_equal(path, bytes).unwrap_or(Err(error))
            }
            result => result,
        }
    })?;
    sync_dir(path.parent().unwrap_or(path))
}

fn write_synced(file: &File, bytes: &[u8]) -> io::Result<()> {
    file.write_all_at(bytes, 0)?;
    file.sync_all()
}

/// Overwrites and syncs the file in place, if it holds exactly `bytes` already. A torn write then changes nothing.
/// Returns `None` if the content differs or cannot be read.
///
/// At a start, components rewrite large files with the same content, because an earlier sync may have failed. On a full
/// disk, there is no room for the temporary copy that an atomic replacement needs.
fn rewrite_if_equal(path: &Path, bytes: &[u8]) -> Option<io::Result<()>> {
    let is_equal = fs::metadata(path).ok()?.len() == bytes.len() as u64 && fs::read(path).ok()? == bytes;
    is_equal.then(|| write_synced(&File::options().write(true).open(path)?, bytes))
}

/// Gives an exceeded quota the kind of a full disk, so that components know only one kind.
fn quota_as_full(error: io::Error) -> io::Error {
    if error.kind() == ErrorKind::QuotaExceeded { io::Error::new(ErrorKind::StorageFull, error) } else { error }
}

/// Renames a file. Fails for directories.
fn rename(dir: &Path, from: &str, to: &str) -> io::Result<()> {
    let from = dir.join(from);
    if fs::symlink_metadata(&from)?.is_dir() {
        return Err(ErrorKind::IsADirectory.into()); // before the target's directories are created
    }
    let to = writable(dir, to)?;
    if to.is_dir() { Err(ErrorKind::IsADirectory.into()) } else { fs::rename(from, to) }
}

/// The name of the file with which a component reserves disk space. See [`DiskOp::Allocate`].
const BALLAST: &str = "ballast";
/// Maximum number of files kept open per component.
const OPEN_MAX: usize = 8;

/// What a write does if its file does not exist.
#[derive(Copy, Clone)]
enum Missing {
    Fail,
    Create,
    CreateFromReserve,
}

/// A component's directory and the files in it that are open for writing.
pub(super) struct OpenFiles {
    dir: PathBuf,
    reserve: Reserve,
    /// The most recently used file is last.
    open: Vec<(String, File, FileId)>,
}

impl OpenFiles {
    pub(super) fn new(dir: PathBuf, reserve: Reserve) -> Self {
        OpenFiles { dir, reserve, open: Vec::new() }
    }

    /// Performs one operation.
    ///
    /// # Errors
    /// Any I/O error. The file is then in an unknown state between the old and the new content.
    /// After a failed `Replace`, the file has either the old or the new content.
    pub(super) fn perform(&mut self, op: DiskOp) -> io::Result<DiskDone> {
        op.check()?;
        self.perform_checked(op).map_err(quota_as_full)
    }

    fn perform_checked(&mut self, op: DiskOp) -> io::Result<DiskDone> {
        if let Some((from, to)) = op.as_link() {
            return fs::hard_link(self.dir.join(from), writable(&self.dir, to)?).map(|()| DiskDone::Ok);
        }
        match op {
            DiskOp::Append { name, bytes } => {
                self.write(name, Missing::CreateFromReserve, |file| file.write_all_at(&bytes, file.metadata()?.len()))?;
            }
            DiskOp::WriteAt { name, offset: 0, bytes } => {
                let reserve = self.reserve.clone();
                self.write(name, Missing::CreateFromReserve, |file| reserve.lend(|| file.write_all_at(&bytes, 0)))?;
            }
            DiskOp::WriteAt { name, offset, bytes } => {
                self.write(name, Missing::Create, |file| file.write_all_at(&bytes, offset))?;
            }
            DiskOp::Sync { name } => self.write(name, Missing::Fail, File::sync_data)?,
            DiskOp::Allocate { name, bytes } => {
                let grows = || bytes > fs::metadata(self.dir.join(&name)).map_or(0, |file| file.len());
                if !self.reserve.refill() && grows() {
                    return Err(ErrorKind::StorageFull.into());
                }
                let resize = if name == BALLAST { occupy } else { allocate };
                self.write(name, Missing::Create, |file| resize(file, bytes))?;
            }
            DiskOp::Replace { name, bytes } => {
                self.close(&name);
                replace(&self.reserve.lend(|| writable(&self.dir, &name))?, &bytes, &self.reserve)?;
            }
            DiskOp::Rename { from, to } => {
                self.close(&from);
                self.close(&to);
                self.reserve.lend(|| rename(&self.dir, &from, &to))?;
            }
            DiskOp::SyncDir { name } => {
                self.reserve.lend(|| make_dir(&self.dir))?;
                sync_dir(&self.dir.join(name))?;
            }
            DiskOp::Read { name, offset, bytes } => {
                let (name, is_uncached) = file_to_read(&name);
                let file = open(&self.dir, name)?;
                if is_uncached && offset == 0 {
                    drop_cached_pages(&file);
                }
                return read(&file, offset, bytes).map(DiskDone::Read);
            }
            DiskOp::List { name } => return list(&self.dir.join(name)).map(DiskDone::List),
            DiskOp::Remove { name } => {
                self.close(&name);
                match fs::remove_file(self.dir.join(name)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => check_writable(&self.dir)?,
                    other => other?,
                }
            }
        }
        Ok(DiskDone::Ok)
    }

    /// Calls `act` on a file, opening it for writing if necessary. After an error the file is closed, so the next
    /// operation reopens it.
    fn write(&mut self, name: String, missing: Missing, act: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let open = self.take(&name)?;
        let options = |create| private::file_options().write(true).create(create).truncate(false).clone();
        let create = || options(true).open(writable(&self.dir, &name)?);
        let identified = |file: File| file_id(&file, Path::new("")).map(|id| (file, id));
        let (file, id) = match (open, missing) {
            (Some(open), _) => open,
            (None, Missing::Fail) => identified(options(false).open(self.dir.join(&name))?)?,
            (None, Missing::Create) => identified(create()?)?,
            (None, Missing::CreateFromReserve) => identified(self.reserve.lend(create)?)?,
        };
        act(&file)?;
        if self.open.len() >= OPEN_MAX {
            self.open.remove(0);
        }
        self.open.push((name, file, id));
        Ok(())
    }

    /// Takes the file `name` from the list of open files. If that name no longer leads to the file, its durable data is
    /// lost, so this returns an error instead of creating the file again.
    fn take(&mut self, name: &str) -> io::Result<Option<(File, FileId)>> {
        let Some(at) = self.open.iter().rposition(|(open, ..)| open == name) else { return Ok(None) };
        let (_, file, id) = self.open.remove(at);
        match file_id(rustix::fs::CWD, &self.dir.join(name)) {
            Ok(named) if named == id => Ok(Some((file, id))),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Err(io::Error::new(
                ErrorKind::NotFound,
                format!("'{name}' was removed or replaced while it was in use"),
            )),
        }
    }

    pub(super) fn close_all(&mut self) {
        self.open.clear();
    }

    /// Closes the file `name` before it is replaced, renamed or removed.
    fn close(&mut self, name: &str) {
        self.open.retain(|(open, ..)| open != name);
    }
}

/// The device and the inode of a file.
type FileId = (u64, u64);

/// Returns the id of the file at `path`, relative to the directory `at`. With an empty path, returns the id of the open
/// file `at`.
fn file_id(at: impl AsFd, path: &Path) -> io::Result<FileId> {
    // Once a file's timestamps have been queried, Linux updates them at the very next write, which costs a write of the
    // inode. So ask only for the inode number.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, StatxFlags, makedev, statx};
        if let Ok(status) = statx(&at, path, AtFlags::EMPTY_PATH, StatxFlags::INO) {
            return Ok((makedev(status.stx_dev_major, status.stx_dev_minor), status.stx_ino));
        }
    }
    let metadata = match path.as_os_str().is_empty() {
        true => File::from(at.as_fd().try_clone_to_owned()?).metadata()?,
        false => fs::metadata(path)?,
    };
    Ok((metadata.dev(), metadata.ino()))
}

/// Makes the next reads of the file go to the device. That is only advice, and other systems than Linux lack it.
fn drop_cached_pages(_file: &File) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(_file, 0, None, rustix::fs::Advice::DontNeed);
}

/// Reads at most `bytes` from `offset`; less only at the end of the file.
pub(super) fn read(file: &File, offset: u64, bytes: u64) -> io::Result<Bytes> {
    let left = file.metadata()?.len().saturating_sub(offset);
    let wanted = left.min(bytes).min(DiskOp::READ_BYTES_MAX) as usize;
    let mut buffer = Vec::with_capacity(wanted);
    while buffer.len() < wanted {
        let at = offset + buffer.len() as u64;
        if retry_on_intr(|| pread(file, spare_capacity(&mut buffer), at))? == 0 {
            break;
        }
    }
    buffer.truncate(wanted);
    Ok(buffer.into())
}

/// Lists a directory's files, sorted by name. A missing directory gives an empty list.
pub(super) fn list(dir: &Path) -> io::Result<Vec<(String, u64)>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        other => other?,
    };
    files_among(entries)
}

fn files_among(entries: impl Iterator<Item = io::Result<fs::DirEntry>>) -> io::Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        let metadata = match entry.metadata() {
            // Another thread has renamed or removed the file since the directory was read.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            other => other?,
        };
        let name = entry.file_name().to_string_lossy().into_owned();
        if metadata.is_file() && !name.ends_with(RESERVED) {
            files.push((name, metadata.len()));
        }
    }
    files.sort();
    Ok(files)
}

/// Fails if the file system of `dir` has become read-only after an error. Such a file system may still report that it
/// is writable, so the check tries to create a file. That file has no name (`O_TMPFILE`), so nothing remains of it.
fn check_writable(dir: &Path) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{Mode, OFlags, open};
        if let Err(rustix::io::Errno::ROFS) = open(dir, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::WUSR)
        {
            return Err(rustix::io::Errno::ROFS.into());
        }
    }
    let _ = dir;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_goes_during_a_listing_is_left_out() {
        let dir = std::env::temp_dir().join(format!("nodewright-listing-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        ["goes", "stays"].into_iter().for_each(|name| fs::write(dir.join(name), name).unwrap());
        let entries = Vec::from_iter(fs::read_dir(&dir).unwrap());
        fs::remove_file(dir.join("goes")).unwrap();
        assert_eq!(files_among(entries.into_iter()).unwrap(), [("stays".into(), 5)]);
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn an_exceeded_quota_is_a_full_disk_and_keeps_its_text() {
        let quota = io::Error::from(rustix::io::Errno::DQUOT);
        let text = quota.to_string();
        let full = quota_as_full(quota);
        assert_eq!((full.kind(), full.to_string()), (ErrorKind::StorageFull, text));
        assert_eq!(quota_as_full(ErrorKind::NotFound.into()).kind(), ErrorKind::NotFound);
    }
}
