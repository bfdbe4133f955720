//! A file that is open for writing.
//!
//! A file system reserves allocated blocks, but marks them as unwritten. The first sync of each block must then also write
//! the changed mark, which almost doubles the time of a small sync. So a small write into such blocks also writes the
//! zeros behind it, and the following writes only overwrite. The content of the file is the same.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};

/// For a longer write, the zeros would cost more than the marks.
const SMALL_WRITE_BYTES: usize = 32 << 10;
/// So many zeros are written at once.
const ZERO_BYTES: u64 = 256 << 10;

/// See the module.
pub(super) struct DiskFile {
    file: File,
    /// Allocated bytes that nothing has written since.
    unwritten: Range<u64>,
}

impl DiskFile {
    pub(super) fn new(file: File) -> Self {
        DiskFile { file, unwritten: 0..0 }
    }

    /// Returns whether the file has lost its name.
    pub(super) fn is_removed(&self) -> io::Result<bool> {
        Ok(self.file.metadata()?.nlink() == 0)
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_at(bytes, self.file.metadata()?.len())
    }

    pub(super) fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let end = offset.saturating_add(bytes.len() as u64);
        let is_first = end > self.unwritten.start;
        self.unwritten.start = self.unwritten.start.max(end);
        self.file.write_all_at(bytes, offset)?;
        if is_first && bytes.len() < SMALL_WRITE_BYTES && !self.unwritten.is_empty() {
            self.unwritten.start = self.unwritten.end.min(end + ZERO_BYTES);
            // These bytes read as zeros whether or not this succeeds.
            let _ = self.file.write_all_at(&vec![0; (self.unwritten.start - end) as usize], end);
        }
        Ok(())
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Sets the length, and reserves room for the new bytes.
    pub(super) fn allocate(&mut self, bytes: u64) -> io::Result<()> {
        let now = self.file.metadata()?.len();
        self.unwritten = 0..0;
        if bytes > now {
            // A file system may fill the disk before it notices that there is not enough room.
            let space = rustix::fs::fstatvfs(&self.file)?;
            // file systems without a size report no blocks
            if space.f_blocks > 0 && bytes - now > space.f_bfree.saturating_mul(space.f_frsize) {
                return Err(ErrorKind::StorageFull.into());
            }
            match rustix::fs::fallocate(&self.file, rustix::fs::FallocateFlags::empty(), now, bytes - now) {
                // The file system cannot preallocate: only set the length.
                Err(rustix::io::Errno::OPNOTSUPP) => {}
                other => return other.map(|()| self.unwritten = now..bytes).map_err(io::Error::from),
            }
        }
        self.file.set_len(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_zeros_change_no_byte_in_any_order_of_writes() {
        let path = std::env::temp_dir().join(format!("nodewright-disk-file-{}", std::process::id()));
        let (mut file, mut model) = (DiskFile::new(File::create(&path).unwrap()), Vec::new());
        let mut random = fastrand::Rng::with_seed(1);
        for step in 0..400 {
            let (offset, length) = (random.usize(..1 << 20), random.usize(1..40_000));
            if step % 5 == 0 {
                file.allocate(offset as u64).unwrap();
                model.resize(offset, 0);
            } else {
                file.write_at(&vec![step as u8 | 1; length], offset as u64).unwrap();
                model.resize(model.len().max(offset + length), 0);
                model[offset..offset + length].fill(step as u8 | 1);
            }
            assert!(std::fs::read(&path).unwrap() == model, "step {step}");
        }
        std::fs::remove_file(path).unwrap();
    }
}
