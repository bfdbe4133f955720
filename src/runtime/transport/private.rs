//! Files and folders that only the user who runs the node can read (modes 0600 and 0700), and the lock that keeps other
//! processes out of a folder.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// Options for a file of this node. The mode applies when the file is created.
pub fn file_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600);
    options
}

/// Creates a folder and its missing parents. An existing folder keeps its mode.
///
/// # Errors
/// As [`std::fs::create_dir_all`].
pub fn create_dir_all(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Replaces a small file atomically and durably. The caller must be the only writer of `path`.
///
/// # Errors
/// The file then has its old or its new content.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let new = path.with_added_extension("new");
    // A leftover temporary file may be a link to another file, which must get neither this content nor another owner.
    // So remove it, and create a new file.
    _ = fs::remove_file(&new);
    let mut file = file_options().create_new(true).write(true).open(&new)?;
    // Keep the old file's owner: an operator may run a command as root, and the node must still be able to read the
    // file. Only root may change the owner, so ignore a failure.
    _ = fs::metadata(path).and_then(|old| fchown(&file, Some(old.uid()), Some(old.gid())));
    file.write_all(content)?;
    // Without this sync, a power failure could leave the new name with no content.
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")))?.sync_all()
}

/// An exclusive lock on a file. It ends with the value.
#[derive(Debug)]
pub(crate) struct FileLock(File);

impl FileLock {
    pub(crate) fn take(file: File) -> Result<Self, TryLockError> {
        file.try_lock().map(|()| FileLock(file))
    }

    pub(crate) fn release(&self) {
        let _ = self.0.unlock(); // after a failure, closing the file is left
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that another thread is starting has a copy of the descriptor.
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_at_the_name_of_the_draft_is_not_followed() {
        let dir = std::env::temp_dir().join(format!("nodewright-private-{}", std::process::id()));
        create_dir_all(&dir).unwrap();
        fs::write(dir.join("other"), "kept").unwrap();
        std::os::unix::fs::symlink("other", dir.join("file.new")).unwrap();
        replace(&dir.join("file"), b"new").unwrap();
        assert_eq!(["other", "file"].map(|name| fs::read_to_string(dir.join(name)).unwrap()), ["kept", "new"]);
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_lock_ends_although_a_copy_of_its_descriptor_is_open() {
        let path = std::env::temp_dir().join(format!("nodewright-file-lock-{}", std::process::id()));
        let open = || File::create(&path).expect("a file");
        let file = open();
        let _of_a_child = file.try_clone().expect("a descriptor");
        let lock = FileLock::take(file).expect("it is free");
        assert!(matches!(FileLock::take(open()), Err(TryLockError::WouldBlock)));
        drop(lock);
        assert!(FileLock::take(open()).is_ok());
        std::fs::remove_file(&path).expect("is removed");
    }
}
