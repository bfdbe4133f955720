//! Reads a regular file that another program may write meanwhile.
//!
//! **Guarantee.** Each read of a block gives the same bytes, or fails. If the file's size or times have changed, the last
//! block is returned only after all blocks were compared again. So a file may grow, as a log does, but two versions never
//! mix.
//!
//! A file that is overwritten ahead of the reader and also grows would look like a file that is only appended to. To
//! notice the change, the first and the last block are hashed at once, and a thread hashes the others ahead of the
//! reader. A block that is first read after the file has grown is *late*: it may belong to the longer version. That
//! harms only a reader that stops at the original length, so such a reader starts again.
//!
//! Timestamps miss writes through a memory map, and the rest of a long write that has already begun. So timestamps are
//! not trusted for a file that is small enough to be hashed ahead as a whole, or that lies in tmpfs: there, each block
//! is compared again once all blocks have been read. Any other file is synced first. Linux then write-protects its
//! mapped pages, and the next write to one of them updates the timestamps.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const BLOCK_BYTES: u64 = 1 << 20;
/// Number of blocks that are hashed ahead. They stay in the system's cache, so the disk reads them only once.
const AHEAD_MAX: u64 = 1024;
/// The type of Linux's file system in memory.
const TMPFS: i128 = 0x0102_1994;
/// Longer than one tick of the coarse clock from which files get their timestamps.
const CLOCK_STEP: std::time::Duration = std::time::Duration::from_millis(20);

/// A reader with the guarantee of this module. Bytes beyond the file's original length are read without a check.
pub(super) struct SteadyFile {
    version: Arc<Version>,
    position: u64,
    block: Vec<u8>,
    /// The number of the checked block that `block` holds.
    loaded: Option<u64>,
    /// The number of blocks that were returned before all blocks had a hash. They are compared again at the end.
    early_blocks: u64,
    /// Whether unchanged timestamps prove that the file is unchanged. If so, `early_blocks` stays 0.
    trusts_times: bool,
    refuses_late: bool,
    has_refused_late: bool,
}

impl SteadyFile {
    /// `about` describes `file`, which is not empty.
    pub(super) fn new(file: File, about: &Metadata) -> io::Result<Self> {
        debug_assert!(about.len() > 0, "the file has a last block");
        let version = Arc::new(Version { file, stamp: Stamp::of(about), seen: Mutex::default() });
        let is_in_memory = || rustix::fs::fstatfs(&version.file).is_ok_and(|it| i128::from(it.f_type) == TMPFS);
        let trusts_times = version.blocks() > AHEAD_MAX && !is_in_memory();
        if trusts_times {
            // Timestamps are coarse. Wait for the next tick, so that a write after the sync gets another time than
            // `stamp` has.
            std::thread::sleep(CLOCK_STEP);
            let _ = version.file.sync_data(); // a read-only file system may refuse it
        }
        let (last, mut block) = (version.blocks() - 1, Vec::new());
        version.read(0, &mut block)?;
        if last > 0 {
            version.read(last, &mut block)?;
        }
        if last > 1 {
            let (version, mut block) = (Arc::downgrade(&version), Vec::new());
            // The thread ends when the reader is dropped. It can ignore errors, because the reader runs into them too.
            let hash = move |number| version.upgrade()?.read(number, &mut block).ok();
            std::thread::Builder::new().spawn(move || (1..last.min(AHEAD_MAX)).try_for_each(hash))?;
        }
        Ok(SteadyFile {
            version,
            position: 0,
            block,
            loaded: None,
            early_blocks: 0,
            trusts_times,
            refuses_late: false,
            has_refused_late: false,
        })
    }

    pub(super) fn rewind(&mut self) {
        (self.position, self.loaded) = (0, None);
    }

    /// Fails unless the file still starts with the bytes that it had at first.
    pub(super) fn check_whole(&self) -> io::Result<()> {
        let (version, mut block) = (&self.version, Vec::new());
        let doubtful = if version.stamp_now()? == version.stamp { self.early_blocks } else { version.blocks() };
        (0..doubtful).try_for_each(|number| version.read(number, &mut block))
    }
}

#[cfg(feature = "ring")]
impl SteadyFile {
    /// Makes reads fail once a block is late, that is, first read after the file has grown.
    pub(super) fn refuse_late(&mut self) {
        self.refuses_late = true;
    }

    pub(super) fn has_refused_late(&self) -> bool {
        self.has_refused_late
    }

    /// Hashes the file up to its present end, and returns that length. No block of this version can be late.
    /// An error of `go_on` ends the work.
    pub(super) fn catch_up(&mut self, go_on: impl Fn() -> io::Result<()>) -> io::Result<u64> {
        let (old, mut block) = (&self.version, Vec::new());
        (0..old.blocks()).try_for_each(|number| go_on().and_then(|()| old.read(number, &mut block)))?;
        let (mut hashes, mut file) = (old.seen().hashes.clone(), old.file.try_clone()?);
        file.seek(SeekFrom::Start(old.stamp.length))?;
        // The loop is bounded, because a writer may append faster than this thread hashes.
        for number in old.blocks() - 1..old.stamp_now()?.length / BLOCK_BYTES + AHEAD_MAX {
            go_on()?;
            (&file).take(BLOCK_BYTES - block.len() as u64).read_to_end(&mut block)?;
            hashes.insert(number, blake3::hash(&block));
            if (block.len() as u64) < BLOCK_BYTES {
                let stamp = Stamp { length: number * BLOCK_BYTES + block.len() as u64, ..old.stamp };
                self.version = Arc::new(Version { file, stamp, seen: Mutex::new(Seen { hashes, has_late: false }) });
                self.has_refused_late = false;
                self.rewind();
                return Ok(stamp.length);
            }
            block.clear();
        }
        Err(changed())
    }
}

impl Drop for SteadyFile {
    fn drop(&mut self) {
        // Positional reads do not move the file's offset. If the file is standard input, the next command of a script
        // shares that offset, so move it past the bytes that were read.
        let _ = (&self.version.file).seek(SeekFrom::Start(self.position));
    }
}

fn changed() -> io::Error {
    io::Error::other("the file has changed while it was read: wait for its writer, or use a copy")
}

impl Read for SteadyFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = if self.position < self.version.stamp.length {
            let number = self.position / BLOCK_BYTES;
            if self.loaded.take() != Some(number) {
                let (hashed, blocks) = (self.version.seen().hashes.len() as u64, self.version.blocks());
                if hashed < blocks && !self.trusts_times {
                    self.early_blocks = number + 1;
                }
                self.version.read(number, &mut self.block)?;
                self.has_refused_late = self.refuses_late && self.version.seen().has_late;
                if self.has_refused_late {
                    return Err(changed());
                }
                if number + 1 == self.version.blocks() {
                    self.check_whole()?;
                }
            }
            self.loaded = Some(number);
            self.block.get((self.position % BLOCK_BYTES) as usize..).unwrap_or_default().read(buffer)?
        } else {
            let read = self.version.file.read_at(buffer, self.position)?;
            // Further bytes belong to this version only if they were appended.
            if read > 0 && self.position == self.version.stamp.length {
                self.check_whole()?;
            }
            read
        };
        self.position += read as u64;
        Ok(read)
    }
}

/// The length, mtime (`modified`) and ctime (`changed`) of a file. A writer can set the mtime back, but not the ctime.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    length: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Stamp {
    fn of(about: &Metadata) -> Self {
        let (modified, changed) = ((about.mtime(), about.mtime_nsec()), (about.ctime(), about.ctime_nsec()));
        Stamp { length: about.len(), modified, changed }
    }
}

/// The file as it was when it was opened.
struct Version {
    file: File,
    stamp: Stamp,
    /// Shared by the reader and the thread that hashes ahead. Either may be the first to read a block.
    seen: Mutex<Seen>,
}

/// The hash of each block at its first read, and whether any block was late.
#[derive(Default)]
struct Seen {
    hashes: BTreeMap<u64, blake3::Hash>,
    has_late: bool,
}

impl Version {
    fn blocks(&self) -> u64 {
        self.stamp.length.div_ceil(BLOCK_BYTES)
    }

    fn stamp_now(&self) -> io::Result<Stamp> {
        self.file.metadata().map(|about| Stamp::of(&about))
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads a block, and compares it with its first read.
    fn read(&self, number: u64, block: &mut Vec<u8>) -> io::Result<()> {
        let (start, mut filled) = (number * BLOCK_BYTES, 0);
        let length = (self.stamp.length - start).min(BLOCK_BYTES) as usize;
        if block.len() != length {
            *block = vec![0; length];
        }
        while filled < block.len() {
            match self.file.read_at(&mut block[filled..], start + filled as u64) {
                // The files of /sys are shorter than they claim.
                Ok(0) => block.truncate(filled),
                Ok(read) => filled += read,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let (hash, mut now) = (blake3::hash(block), self.stamp_now()?);
        let is_overwritten = |now: Stamp| now.length == self.stamp.length && now.modified != self.stamp.modified;
        let is_first = !self.seen().hashes.contains_key(&number);
        if is_first && is_overwritten(now) {
            // An append updates the timestamp just before the length, so for a moment it looks like an overwrite.
            std::thread::sleep(std::time::Duration::from_millis(50));
            now = self.stamp_now()?;
        }
        let is_doubtful = now.length < self.stamp.length || is_first && is_overwritten(now);
        let mut seen = self.seen();
        seen.has_late |= now.length > self.stamp.length && !seen.hashes.contains_key(&number);
        if is_doubtful || *seen.hashes.entry(number).or_insert(hash) != hash {
            return Err(changed());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    const LENGTH: u64 = 3 * BLOCK_BYTES + 5;

    /// Returns a file and its reader, which has read the first block.
    fn begun() -> (File, SteadyFile) {
        let file = crate::cli::scratch_file::temporary().unwrap();
        file.set_len(LENGTH).and_then(|()| file.set_modified(SystemTime::UNIX_EPOCH)).unwrap();
        let mut reader = SteadyFile::new(file.try_clone().unwrap(), &file.metadata().unwrap()).unwrap();
        reader.read_exact(&mut [0]).unwrap();
        while reader.version.seen().hashes.len() < 4 {
            std::thread::yield_now();
        }
        (file, reader)
    }

    fn reads_rest(reader: &mut SteadyFile) -> bool {
        reader.read_exact(&mut vec![0; LENGTH as usize - 1]).is_ok()
    }

    #[test]
    fn a_change_anywhere_fails_the_read_also_if_the_file_grows_or_keeps_its_time() {
        for (at, growth) in [0, BLOCK_BYTES + 7, LENGTH - 1].into_iter().flat_map(|at| [(at, 0), (at, 1)]) {
            let (file, mut reader) = begun();
            // The clock of a file system moves in steps.
            while reader.version.stamp_now().unwrap() == reader.version.stamp {
                file.write_all_at(b"x", at).and_then(|()| file.set_len(LENGTH + growth)).unwrap();
                file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
            }
            assert!(!reads_rest(&mut reader), "at {at}, {growth} longer");
        }
    }

    #[test]
    fn a_write_that_changes_no_time_does_not_mix_two_versions() {
        let (file, mut reader) = begun();
        let unstamped = |seen| {
            let stamp = Stamp::of(&file.metadata().unwrap());
            Arc::new(Version { file: file.try_clone().unwrap(), stamp, seen: Mutex::new(seen) })
        };
        // No thread hashes this version, so the reader is ahead.
        reader.version = unstamped(Seen::default());
        reader.rewind();
        reader.read_exact(&mut [0]).unwrap();
        file.write_all_at(&vec![1; LENGTH as usize], 0).unwrap();
        let seen = std::mem::take(&mut *reader.version.seen());
        reader.version = unstamped(seen);
        assert!(!reads_rest(&mut reader));
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "needs python3; .ci/run runs it"]
    fn python_maps_a_large_file_and_its_write_is_noticed() {
        use std::process::{Command, Stdio};
        // Rust has no safe memory map. The script's standard error is the file.
        const WRITER: &str =
            "import mmap, os; m = mmap.mmap(2, 1); m[0] = 1; os.write(1, b'.'); os.read(0, 1); m[0] = 2";
        let in_memory = rustix::fs::memfd_create("large", rustix::fs::MemfdFlags::CLOEXEC).unwrap();
        for file in [crate::cli::scratch_file::temporary().unwrap(), File::from(in_memory)] {
            file.set_len((AHEAD_MAX + 2) * BLOCK_BYTES).unwrap();
            let mut python = Command::new("python3");
            python.args(["-c", WRITER]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(file.try_clone().unwrap());
            let mut writer = python.spawn().unwrap();
            writer.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            let mut reader = SteadyFile::new(file.try_clone().unwrap(), &file.metadata().unwrap()).unwrap();
            reader.read_exact(&mut [0]).unwrap();
            assert!(writer.wait().unwrap().success());
            assert!(reader.check_whole().is_err());
        }
    }

    #[test]
    fn a_file_may_grow_or_be_touched_but_not_shrink() {
        for (length, is_read) in [(LENGTH + 9, true), (LENGTH, true), (LENGTH - 1, false)] {
            let (file, mut reader) = begun();
            file.set_len(length).and_then(|()| file.set_modified(SystemTime::now())).unwrap();
            assert_eq!(reads_rest(&mut reader), is_read, "{length}");
        }
    }

    #[test]
    fn a_shared_descriptor_goes_on_behind_the_bytes_that_were_read() {
        let (mut file, reader) = begun();
        drop(reader);
        assert_eq!(file.stream_position().unwrap(), 1);
    }

    #[test]
    fn a_second_pass_gives_no_changed_byte() {
        let (file, mut reader) = begun();
        assert!(reads_rest(&mut reader));
        file.write_all_at(b"x", 0).and_then(|()| file.set_len(LENGTH + 1)).unwrap();
        reader.rewind();
        assert!(reader.read(&mut [0]).is_err());
    }
}
