//! Disk space: preallocation, a reserve for a full disk, and how the node notices that the disk is full.
//!
//! `fallocate` preallocates space on ext4, XFS and btrfs. Other file systems lack it, such as ext3 and NFS 3, and ZFS
//! only makes a sparse file. That is harmless for data files: the later write reports a full disk. But deleting a
//! sparse file frees nothing. So on those file systems, a file whose purpose is to reserve space is filled with random
//! bytes.

use super::transport::private;
use crate::component::{DiskDone, DiskOp};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const WRITE_BYTES: u64 = 1 << 20;
/// The reserve's folder in the node's directory. No component can use a name that ends in `~`.
const FOLDER: &str = "reserve~";
const FILES: usize = 16;
/// The last files of the reserve are deleted only for operations that free as much space as they use, such as the
/// replacements at a start. This is their number.
const KEPT_FILES: usize = 4;
const FILE_BYTES: u64 = 64 << 10;
/// How long a write that failed for lack of space counts as evidence of a full disk. A component that waits for space
/// retries within this time, so an older failure says nothing about the present.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(10);

/// Sets the length of a file. New bytes are zeros, and have their space if the file system can preallocate.
pub(super) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    let now = file.metadata()?.len();
    if bytes > now {
        check_room(file, bytes - now)?;
        match fallocate(file, FallocateFlags::empty(), now, bytes - now) {
            Err(rustix::io::Errno::OPNOTSUPP) => {}
            other => return other.map_err(io::Error::from),
        }
    }
    file.set_len(bytes)
}

/// Sets the length of a file whose content does not matter, and makes it occupy that much space on any file system.
/// After an error, the file is no longer than before.
pub(super) fn occupy(file: &File, bytes: u64) -> io::Result<()> {
    let before = file.metadata()?.len().min(bytes);
    allocate(file, bytes).and_then(|()| fill_if_sparse(file, before)).inspect_err(|_| _ = file.set_len(before))
}

/// Fills the part of a file that has no space. The first `filled` bytes may have theirs already.
fn fill_if_sparse(file: &File, filled: u64) -> io::Result<()> {
    let metadata = file.metadata()?;
    let (length, occupied) = (metadata.len(), metadata.blocks() * 512);
    if occupied >= length {
        return Ok(());
    }
    // The file is always filled from its start. Its blocks also count metadata, so they can exceed the filled part.
    let from = occupied.min(filled);
    check_room(file, length - from)?;
    // Zeros would be compressed away, and equal blocks deduplicated.
    let mut random = fastrand::Rng::with_seed(RandomState::new().hash_one(length));
    let mut noise = vec![0; WRITE_BYTES.min(length) as usize];
    for at in (from..length).step_by(WRITE_BYTES as usize) {
        random.fill(&mut noise);
        file.write_all_at(&noise[..WRITE_BYTES.min(length - at) as usize], at)?;
    }
    // A network file system reports a lack of room only now.
    file.sync_data()
}

/// A file system may fill the disk before it notices that there is not enough room, so this check comes first.
fn check_room(file: &File, bytes: u64) -> io::Result<()> {
    let space = fstatvfs(file)?;
    // File systems without a size report no blocks.
    if space.f_blocks > 0 && bytes > space.f_bfree.saturating_mul(space.f_frsize) {
        return Err(ErrorKind::StorageFull.into());
    }
    Ok(())
}

/// A few files that hold back inodes and space, so that a node on a full disk can start and can delete.
///
/// A start replaces some small files, and a deletion may need a new folder or log segment before it frees anything.
/// If such an operation finds the disk full, the reserve's files are deleted one by one until it succeeds. New data
/// cannot use up the reserve: space for data is allocated only while the reserve is complete.
///
/// A snapshot of the file system keeps the blocks of deleted files. So deleting the reserve's files frees nothing while
/// a snapshot contains them.
///
/// The files are the reserve's only state, so it also survives a crash.
#[derive(Clone, Debug)]
pub(super) struct Reserve(PathBuf);

impl Reserve {
    pub(super) fn of(node_dir: &Path) -> Self {
        Reserve(node_dir.join(FOLDER))
    }

    /// Calls `act`. Each time it fails for lack of space, deletes one more file of the reserve and retries. Leaves the
    /// last `KEPT_FILES` files alone.
    pub(super) fn lend<T>(&self, act: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        self.lend_files(FILES - KEPT_FILES, act)
    }

    /// Like [`Reserve::lend`], for an `act` that replaces the file `path` by so many `bytes`.
    pub(super) fn lend_to_replace(
        &self,
        path: &Path,
        bytes: u64,
        act: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        let gives_back = fs::metadata(path).is_ok_and(|old| bytes <= old.len().next_multiple_of(512).min(FILE_BYTES));
        let done = if gives_back { self.lend_files(FILES, act) } else { self.lend(act) };
        // Replacing the file has freed the space of its old content, so the reserve may fit again.
        self.refill();
        done
    }

    fn lend_files<T>(&self, files: usize, mut act: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut numbers = 0..files;
        loop {
            match act() {
                Err(error) if lacks_room(&error) && numbers.any(|it| fs::remove_file(self.file(it)).is_ok()) => {}
                result => return result,
            }
        }
    }

    /// Creates the missing files. Returns false if there is no room for them. Other errors leave the node without a
    /// reserve, and do not stop its work.
    pub(super) fn refill(&self) -> bool {
        // File 0 is deleted first and created last. So if it exists, all files exist.
        if self.file(0).exists() {
            return true;
        }
        // Not recursive: a node's directory that somebody has removed must not come back.
        let made = DirBuilder::new().mode(0o700).create(&self.0);
        let made = made.or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) });
        let made = made.and_then(|()| (0..FILES).rev().try_for_each(|number| self.create(number)));
        !made.is_err_and(|error| lacks_room(&error))
    }

    /// Fills the reserve's files if they are sparse. Release 0.3.0 left them sparse on file systems without
    /// preallocation.
    pub(super) fn fill_sparse_files(&self) {
        for file in (0..FILES).filter_map(|number| fs::File::options().write(true).open(self.file(number)).ok()) {
            // A file that finds no room still reserves its inode.
            let _ = occupy(&file, FILE_BYTES);
        }
    }

    fn create(&self, number: usize) -> io::Result<()> {
        let path = self.file(number);
        let file = private::file_options().write(true).create(true).truncate(false).open(&path)?;
        occupy(&file, FILE_BYTES).or_else(|error| fs::remove_file(path).and(Err(error)))
    }

    fn file(&self, number: usize) -> PathBuf {
        self.0.join(number.to_string())
    }
}

/// Whether the file system is out of space or inodes, or the user's quota is.
pub(super) fn lacks_room(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Notices a full disk by the outcome of writes. The size of the file system does not show a quota.
///
/// Holds the components whose latest write found no room, by index in the stack, each with the time of that write. The
/// disk thread writes, and the overview reads.
#[derive(Default)]
pub(super) struct DiskRefusals(Mutex<BTreeMap<usize, Instant>>);

impl DiskRefusals {
    /// Performs a component's operation and notes its outcome.
    pub(super) fn watch(
        &self,
        component: usize,
        op: DiskOp,
        perform: impl FnOnce(DiskOp) -> io::Result<DiskDone>,
    ) -> io::Result<DiskDone> {
        use DiskOp::{Allocate, Append, Replace, WriteAt};
        let needs_room = matches!(op, Allocate { .. } | Append { .. } | Replace { .. } | WriteAt { .. })
            && op.as_confirmation().is_none();
        let result = perform(op);
        if needs_room {
            let mut refused = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            match &result {
                Err(error) if error.kind() == ErrorKind::StorageFull => _ = refused.insert(component, Instant::now()),
                _ => _ = refused.remove(&component),
            }
        }
        result
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).values().any(|at| at.elapsed() < REFUSAL_LIFETIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sparse file is what a file system without preallocation makes of [`allocate`].
    #[test]
    fn a_sparse_file_is_filled_with_bytes_that_do_not_compress() {
        let path = std::env::temp_dir().join(format!("nodewright-space-{}", std::process::id()));
        let file = File::create(&path).expect("a new file");
        for length in [WRITE_BYTES + 5000, 3 * WRITE_BYTES] {
            file.set_len(length).expect("it grows");
            occupy(&file, length).expect("there is room");
            let content = std::fs::read(&path).expect("it is readable");
            let blocks = std::collections::BTreeSet::from_iter(content.chunks(1 << 16));
            assert_eq!((content.len() as u64, blocks.len() as u64), (length, length.div_ceil(1 << 16)));
            assert!(blocks.iter().all(|block| block.iter().any(|byte| *byte != 0)));
        }
        assert!(occupy(&file, 1 << 60).is_err());
        assert_eq!(file.metadata().expect("it exists").len(), 3 * WRITE_BYTES);
        std::fs::remove_file(path).expect("it is removed");
    }

    #[test]
    fn the_reserve_gives_as_many_files_as_an_operation_needs_and_only_for_lack_of_room() {
        let dir = std::env::temp_dir().join(format!("nodewright-reserve-{}", std::process::id()));
        fs::create_dir_all(&dir).expect("a directory");
        let (reserve, left) = (Reserve::of(&dir), || fs::read_dir(dir.join(FOLDER)).expect("exists").count());
        let needs = |files: usize, kind: ErrorKind| {
            reserve.lend(|| if left() + files <= FILES { Ok(()) } else { Err(kind.into()) }).is_ok()
        };
        assert!(reserve.refill());
        assert_eq!((needs(1, ErrorKind::PermissionDenied), left()), (false, FILES));
        assert_eq!((needs(2, ErrorKind::QuotaExceeded), left()), (true, FILES - 2));
        assert_eq!((needs(FILES + 1, ErrorKind::StorageFull), left()), (false, KEPT_FILES));
        let needs_all = || if left() == 0 { Ok(()) } else { Err(ErrorKind::StorageFull.into()) };
        fs::write(dir.join("file"), "old").expect("is written");
        assert!(reserve.lend_to_replace(&dir.join("file"), 5000, needs_all).is_err());
        assert!(reserve.lend_to_replace(&dir.join("file"), 4, needs_all).is_ok());
        assert_eq!((reserve.refill(), left()), (true, FILES));
        fs::write(reserve.file(3), "").expect("is emptied");
        reserve.fill_sparse_files();
        assert_eq!(fs::metadata(reserve.file(3)).expect("exists").len(), FILE_BYTES);
        fs::remove_dir_all(&dir).expect("is removed");
        assert!(reserve.refill() && !dir.exists());
    }

    #[test]
    fn the_disk_is_full_until_the_same_component_writes_again() {
        let refusals = DiskRefusals::default();
        let write = || DiskOp::Allocate { name: "a".into(), bytes: 1 };
        let is_full_after = |component, op, result| {
            let _ = refusals.watch(component, op, |_| result);
            refusals.is_full()
        };
        assert!(!is_full_after(0, write(), Err(ErrorKind::PermissionDenied.into())));
        assert!(is_full_after(0, write(), Err(ErrorKind::StorageFull.into())));
        assert!(is_full_after(1, write(), Ok(DiskDone::Ok)));
        assert!(is_full_after(0, DiskOp::Remove { name: "a".into() }, Ok(DiskDone::Ok)));
        assert!(!is_full_after(0, write(), Ok(DiskDone::Ok)));
    }
}
