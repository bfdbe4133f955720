//! A lock that keeps other processes out of a folder.

use std::fs::{File, TryLockError};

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
