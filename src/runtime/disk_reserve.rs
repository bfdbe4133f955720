//! A few files that hold back inodes and space, so that a node on a full disk can start and can delete.
//!
//! A start replaces some small files, and a deletion may need a new folder or log segment before it frees anything.
//! Such an operation gets the reserve, file by file. New data cannot use it up: space for data is allocated only
//! while the reserve is complete.
//!
//! A snapshot of the file system keeps the blocks of deleted files, so the reserve frees nothing while it is in one.

use super::disk_space::occupy;
use super::transport::private;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The folder in the node's directory. No component can use a name that ends in `~`.
const FOLDER: &str = "reserve~";
const FILES: usize = 16;
/// So many files stay for operations that give them back, as those of a start do.
const KEPT_FILES: usize = 4;
const FILE_BYTES: u64 = 64 << 10;

/// The reserve of one node's directory. The files are its only state, so it also survives a crash.
#[derive(Clone, Debug)]
pub(super) struct Reserve(PathBuf);

impl Reserve {
    pub(super) fn of(node_dir: &Path) -> Self {
        Reserve(node_dir.join(FOLDER))
    }

    /// Repeats `act` with more and more of the reserve, as long as `act` lacks room.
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
        // The old content has made room.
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
        // File 0 goes first and returns last, so it stands for all files.
        if self.file(0).exists() {
            return true;
        }
        // Not recursive: a node's directory that somebody has removed must not come back.
        let made = DirBuilder::new().mode(0o700).create(&self.0);
        let made = made.or_else(|error| if error.kind() == ErrorKind::AlreadyExists { Ok(()) } else { Err(error) });
        let made = made.and_then(|()| (0..FILES).rev().try_for_each(|number| self.create(number)));
        !made.is_err_and(|error| lacks_room(&error))
    }

    /// Gives space to the files that have none: the release 0.3.0 left them so on file systems without preallocation.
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
