//! Gives a file its disk space before it is written.
//!
//! `fallocate` does that on ext4, XFS and btrfs. Others lack it, such as ext3 and NFS 3, and ZFS answers it with a sparse
//! file. That is harmless for data: the later write reports a full disk. But a sparse file frees nothing when it is deleted,
//! so a file that holds room back is filled there.

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};

const WRITE_BYTES: u64 = 1 << 20;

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
}
