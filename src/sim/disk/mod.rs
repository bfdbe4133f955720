//! The simulated disk: models the visible state of files, and the state that survives a crash.
//!
//! **Idea.** A file consists of its durable content and its unsynced writes. Likewise, a directory consists of durable
//! names and unsynced changes. A sync makes the unsynced part durable. A crash keeps the durable part, and the seed
//! decides how much of the unsynced part survives ([`DiskFaults`]).
//!
//! **Guarantee.** After a sync returns `Ok`, the synced data survives every crash, unless the test flips a bit or
//! replaces the disk. There are no other guarantees:
//!
//! - A crash keeps none of a file's unsynced writes, a prefix of them, or any subset. The last surviving write may be
//!   torn. It is then truncated at any byte, or loses some 512 B sectors
//!   (Pillai et al., *All File Systems Are Not Created Equal*, OSDI 2014: size
//!   and data, and the blocks of one write, reach the disk in any order).
//! - A lost write may still extend the file, which then contains zeros (same paper: appends under ext4 without
//!   `data=ordered`, and under XFS).
//! - Syncing a file does not make its name durable. Creations, renames and removals are atomic changes of a directory.
//!   Each may be lost until the directory is synced (same paper: ext4, XFS and Btrfs order them differently).
//! - A rename is atomic: a crash leaves either the old or the new state. A rename does not sync the content, so an
//!   unsynced file may be empty after a crash (same paper: "replace via rename").
//! - A failed sync drops some unsynced writes, but reads may still return them from memory. The next sync has nothing
//!   to do and succeeds (Rebello et al., *Can Applications Recover from fsync Failures?*, ATC 2020).
//!   A component that restarts without a machine crash may therefore read data that is not on the disk.
//! - A failed write may have stored a prefix of its data, at most up to the end of the free space.
//! - A bit may flip in synced data, which checksums detect. A disk may also be older or empty after a restart.
//!   Only state that is stored elsewhere can reveal this (Alagappan et
//!   al., *Protocol-Aware Recovery for Consensus-Based Storage*, FAST 2018).
//!
//! Not modelled:
//!
//! - The kernel's writeback after some seconds, which makes old writes likely to survive.
//! - Rewriting a page also stores dropped data in the same page.
//! - Reads that return blocks of another file.
//!
//! New directories are durable at once, as in the runtime.

mod file;
mod names;
mod storage;
#[cfg(test)]
mod tests;

pub use storage::DiskSnapshot;
pub(super) use storage::Storage;

use super::faults::{CrashLoss, DiskFault, DiskFaults};
use crate::component::{DiskDone, DiskOp, Successes, check_name, file_to_read};
use bytes::Bytes;
use fastrand::Rng;
use file::SimFile;
use names::{Inode, Names, parent};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// A component's directory.
#[derive(Clone, Default)]
pub(super) struct SimDisk {
    names: Names,
    files: BTreeMap<Inode, SimFile>,
    last_inode: Inode,
    /// Pending faults. Each makes the next operation of its kind fail.
    armed: Vec<DiskFault>,
    /// The bytes of files whose reads fail, also after a crash.
    unreadable: BTreeMap<Inode, (std::ops::Range<u64>, Errno)>,
    successes: Successes,
    /// The file to which the component writes its confirmations (see `DiskOp::as_confirmation`). These writes are never
    /// synced, so `has_unsynced_writes` ignores the file.
    confirmations: Option<Inode>,
}

/// A file that a stream reads. The inode and the length are fixed when the file is opened.
#[derive(Clone)]
pub(super) struct SimFileRead {
    inode: Inode,
    offset: u64,
    end: u64,
    _reader: Arc<()>,
}

impl SimFileRead {
    pub(super) fn is_over(&self) -> bool {
        self.offset >= self.end
    }
}

impl SimDisk {
    /// Performs one operation. Files may grow by at most `room` bytes in total.
    ///
    /// # Errors
    /// The same errors as the disk of [`crate::runtime`]; EIO if a fault is pending, ENOSPC if the disk is full.
    pub(super) fn perform(&mut self, op: DiskOp, room: Option<u64>, rng: &mut Rng) -> io::Result<DiskDone> {
        if let Some((file, _)) = op.as_confirmation() {
            self.confirmations = self.names.find(file).ok();
        }
        let mut successes = self.successes;
        let result = successes.perform(op, |op| self.perform_plain(op, room, rng));
        self.successes = successes;
        result
    }

    fn perform_plain(&mut self, op: DiskOp, room: Option<u64>, rng: &mut Rng) -> io::Result<DiskDone> {
        op.check()?;
        if let Some((from, to)) = op.as_link() {
            self.take_fault(DiskFault::Write)?;
            return self.names.link(from, to).map(|()| DiskDone::Ok);
        }
        let renames = matches!(
            op,
            DiskOp::Replace { .. } | DiskOp::Rename { .. } | DiskOp::SyncDir { .. } | DiskOp::Remove { .. }
        );
        match op {
            DiskOp::Append { name, bytes } => {
                let inode = self.file_for_writing(&name)?;
                let end = self.files[&inode].len();
                self.write(inode, end, bytes, room, rng)?;
            }
            DiskOp::WriteAt { name, offset, bytes } => {
                let inode = self.file_for_writing(&name)?;
                self.write(inode, offset, bytes, room, rng)?;
            }
            DiskOp::Allocate { name, bytes } => {
                let inode = self.file_for_writing(&name)?;
                self.take_fault(DiskFault::Write)?;
                let file = self.file(inode);
                if room.is_some_and(|room| bytes.saturating_sub(file.len()) > room) {
                    return Err(Errno::NOSPC.into());
                }
                file.set_len(bytes);
            }
            DiskOp::Sync { name } => {
                let inode = self.names.find(&name)?;
                match self.take_fault(DiskFault::Sync) {
                    Ok(()) => self.file(inode).sync(),
                    Err(error) => {
                        self.file(inode).fail_sync(rng);
                        return Err(error);
                    }
                }
            }
            DiskOp::Replace { name, bytes } => self.replace(&name, bytes, room, rng)?,
            DiskOp::Rename { from, to } => {
                self.take_fault(DiskFault::Write)?;
                self.names.rename(&from, &to)?;
            }
            DiskOp::SyncDir { name } => self.sync_directory(&name, rng)?,
            DiskOp::Read { name, offset, bytes } => {
                let inode = self.names.find(file_to_read(&name).0)?;
                self.take_fault(DiskFault::Read)?;
                if let Some((bad, errno)) = self.unreadable.get(&inode)
                    && offset.max(bad.start) < offset.saturating_add(bytes).min(bad.end)
                {
                    return Err((*errno).into());
                }
                let bytes = self.files[&inode].read(offset, bytes.min(DiskOp::READ_BYTES_MAX));
                return Ok(DiskDone::Read(bytes));
            }
            DiskOp::List { name } => {
                self.take_fault(DiskFault::Read)?;
                let files = self.names.list(&name)?;
                let sized = files.into_iter().map(|(name, inode)| (name.to_owned(), self.files[&inode].len()));
                return Ok(DiskDone::List(sized.collect()));
            }
            DiskOp::Remove { name } => {
                self.take_fault(DiskFault::Write)?;
                match self.names.find(&name) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    found => {
                        found?;
                        self.names.remove(&name);
                    }
                }
            }
        }
        if renames {
            self.delete_unnamed_files();
        }
        Ok(DiskDone::Ok)
    }

    /// Opens a file for a stream.
    ///
    /// # Errors
    /// The same errors as [`DiskOp::Read`].
    pub(super) fn open(&self, name: &str, offset: u64) -> io::Result<SimFileRead> {
        check_name(name)?;
        let inode = self.names.find(name)?;
        let file = &self.files[&inode];
        Ok(SimFileRead { inode, offset, end: file.len(), _reader: file.reader() })
    }

    /// Reads up to `bytes` more bytes of an open file. The result may be empty if the file was truncated meanwhile.
    ///
    /// # Errors
    /// EIO if a fault is pending.
    pub(super) fn read_on(&mut self, reading: &mut SimFileRead, bytes: u64) -> io::Result<Bytes> {
        self.take_fault(DiskFault::Read)?;
        let wanted = bytes.min(reading.end.saturating_sub(reading.offset));
        let read = self.files.get(&reading.inode).map(|file| file.read(reading.offset, wanted)).unwrap_or_default();
        reading.offset = if (read.len() as u64) < wanted { reading.end } else { reading.offset + read.len() as u64 };
        Ok(read)
    }

    /// Returns whether any file has writes that wait for a sync.
    pub(super) fn has_unsynced_writes(&self) -> bool {
        self.files.iter().any(|(inode, file)| file.has_unsynced_writes() && Some(*inode) != self.confirmations)
    }

    /// Returns a file of `directory` with an unsynced write.
    #[cfg(feature = "lab")]
    fn written_file(&self, directory: &str) -> Option<Inode> {
        let files = self.names.list(directory).unwrap_or_default();
        files.into_iter().map(|(_, inode)| inode).find(|inode| self.files[inode].is_being_written())
    }

    /// Makes the names in `directory` durable, and a part of the write that is under way there.
    #[cfg(feature = "lab")]
    fn tear_write(&mut self, directory: &str, rng: &mut Rng) {
        if let Some(inode) = self.written_file(directory).filter(|_| self.names.sync(directory).is_ok()) {
            self.file(inode).tear_last_write(rng);
        }
    }

    /// Lets each read of these `bytes` of `file` fail with `errno`, if the file exists.
    #[cfg(feature = "lab")]
    pub(super) fn fail_reads(&mut self, file: &str, bytes: std::ops::Range<u64>, errno: Errno) {
        if let Ok(inode) = self.names.find(file) {
            self.unreadable.insert(inode, (bytes, errno));
        }
    }

    /// Returns the total length of all named files in bytes, including holes.
    pub(super) fn used(&self) -> u64 {
        BTreeSet::from_iter(self.names.seen()).iter().map(|inode| self.files[inode].len()).sum()
    }

    /// Makes the next operation of this kind fail.
    pub(super) fn arm(&mut self, fault: DiskFault) {
        if !self.armed.contains(&fault) {
            self.armed.push(fault);
        }
    }

    pub(super) fn disarm(&mut self) {
        self.armed.clear();
    }

    /// Simulates a machine crash: unsynced changes are lost, according to `faults`.
    pub(super) fn crash(&mut self, faults: &DiskFaults, rng: &mut Rng, loss: &mut CrashLoss) {
        self.names.crash(faults, rng, loss);
        for file in self.files.values_mut() {
            file.crash(faults, rng, loss);
        }
        self.delete_unnamed_files();
    }

    /// Flips a bit in a file's durable content. Returns false if the bit does not exist.
    pub(super) fn flip(&mut self, name: &str, bit: u64) -> bool {
        match self.names.find(name) {
            Ok(inode) => self.file(inode).flip(bit),
            Err(_) => false,
        }
    }

    /// Durable bytes of all files that have a name.
    pub(super) fn durable_bytes(&self) -> u64 {
        self.names.seen().map(|inode| self.files[&inode].durable_len()).sum()
    }

    /// Flips one bit, counted across all bytes of [`SimDisk::durable_bytes`].
    pub(super) fn flip_any(&mut self, mut bit: u64) {
        let named: Vec<Inode> = self.names.seen().collect();
        for inode in named {
            let bits = 8 * self.files[&inode].durable_len();
            if bit < bits {
                self.file(inode).flip(bit);
                return;
            }
            bit -= bits;
        }
    }

    fn file(&mut self, inode: Inode) -> &mut SimFile {
        self.files.get_mut(&inode).expect("every named file is stored")
    }

    fn file_for_writing(&mut self, name: &str) -> io::Result<Inode> {
        self.names.make_room(name)?;
        if let Ok(inode) = self.names.find(name) {
            return Ok(inode);
        }
        self.last_inode += 1;
        self.files.insert(self.last_inode, SimFile::default());
        self.names.create(name, self.last_inode);
        Ok(self.last_inode)
    }

    fn write(&mut self, inode: Inode, offset: u64, bytes: Bytes, room: Option<u64>, rng: &mut Rng) -> io::Result<()> {
        let injected = self.take_fault(DiskFault::Write);
        let file = self.file(inode);
        let fitting = room.map_or(u64::MAX, |room| (file.len() + room).saturating_sub(offset));
        let fitting = fitting.min(bytes.len() as u64) as usize;
        let written = if injected.is_ok() { fitting } else { rng.usize(0..=fitting) };
        let whole = written == bytes.len();
        file.write(offset, bytes.slice(..written));
        injected?;
        if whole { Ok(()) } else { Err(Errno::NOSPC.into()) }
    }

    /// Writes and syncs a new file, renames it over the old file, and syncs the directory.
    fn replace(&mut self, name: &str, bytes: Bytes, room: Option<u64>, rng: &mut Rng) -> io::Result<()> {
        self.names.make_room(name)?;
        self.take_fault(DiskFault::Write)?;
        if room.is_some_and(|room| bytes.len() as u64 > room) {
            return Err(Errno::NOSPC.into());
        }
        let on_the_directory = rng.bool();
        if !on_the_directory {
            self.take_fault(DiskFault::Sync)?;
        }
        let mut file = SimFile::default();
        file.write(0, bytes);
        file.sync();
        self.last_inode += 1;
        self.files.insert(self.last_inode, file);
        self.names.create(name, self.last_inode);
        self.sync_directory(parent(name), rng)
    }

    fn sync_directory(&mut self, name: &str, rng: &mut Rng) -> io::Result<()> {
        match self.take_fault(DiskFault::Sync) {
            Ok(()) => self.names.sync(name),
            Err(error) => {
                self.names.fail_sync(name, rng)?;
                Err(error)
            }
        }
    }

    /// Fails with EIO if `fault` is pending, and clears the fault.
    fn take_fault(&mut self, fault: DiskFault) -> io::Result<()> {
        match self.armed.iter().position(|armed| *armed == fault) {
            Some(at) => {
                self.armed.remove(at);
                Err(Errno::IO.into())
            }
            None => Ok(()),
        }
    }

    /// Deletes all unnamed files, except files that a stream still reads.
    fn delete_unnamed_files(&mut self) {
        let named = self.names.in_use();
        self.files.retain(|inode, file| named.contains(inode) || file.is_read());
    }
}
