//! Damage to synced data, as failing devices, repairs of a file system and operators cause it.

use super::SimDisk;
use super::file::SimFile;
use super::names::parent;
use fastrand::Rng;
use rustix::io::Errno;

/// People edit this file, so it has no checksum.
const EDITED: &str = "LIMITS";
/// This file has no data.
const BALLAST: &str = "ballast";

impl SimDisk {
    /// Lists the files that may be damaged.
    pub(super) fn targets(&self) -> impl Iterator<Item = &str> {
        self.names.paths().filter(|path| ![EDITED, BALLAST].contains(path))
    }

    /// Stores all writes, as the kernel does after some seconds.
    pub(super) fn write_back(&mut self) {
        self.files.values_mut().for_each(SimFile::sync);
    }

    /// Damages a file in a random way, and returns the name of that fault. `older` is an earlier state of this disk.
    pub(super) fn damage(&mut self, name: &str, older: Option<&SimDisk>, rng: &mut Rng) -> Option<&'static str> {
        let inode = self.names.find(name).ok()?;
        let content = self.files[&inode].read(0, self.files[&inode].len());
        // A preallocated file ends in zeros that nobody needs.
        let at = rng.usize(..=content.iter().rposition(|byte| *byte != 0)?);
        let (older, file) = (older.and_then(|disk| disk.files.get(&disk.names.find(name).ok()?)), self.file(inode));
        let fault = match (rng.u32(..6), older) {
            (0, _) => {
                file.write(at as u64, vec![!content[at]].into());
                "files rotten"
            }
            (1, _) => {
                self.unreadable.insert(inode, (at as u64..at as u64 + 1, Errno::IO));
                "files unreadable"
            }
            (2, _) => {
                self.names.remove(name);
                self.names.sync(parent(name)).ok()?;
                "files missing"
            }
            (3, Some(older)) => {
                *file = older.clone();
                "files put back"
            }
            _ => {
                file.set_len(at as u64);
                "files shortened"
            }
        };
        self.file(inode).sync();
        Some(fault)
    }
}
