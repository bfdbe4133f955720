//! A node's whole disk, with one directory per component. The directories share the free space and crash together.
//!
//! Also damages synced data, as failing devices, repairs of a file system and operators do.

use super::file::SimFile;
use super::names::parent;
use super::{SimDisk, SimFileRead};
use crate::base::id::Kind;
use crate::component::{DiskDone, DiskOp};
use crate::sim::faults::{CrashLoss, DiskFault, DiskFaults, SurvivingDisk};
use bytes::Bytes;
use fastrand::Rng;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::io;

/// Never damaged: operators edit this file, so it has no checksum that could reveal damage.
const LIMITS_FILE: &str = "LIMITS";
/// Never damaged: this file only reserves disk space, and holds no data.
const RESERVE_FILE: &str = "ballast";

/// The durable state of a node's disk at one moment: see [`World::save_disk`](crate::sim::World::save_disk).
#[derive(Clone)]
#[non_exhaustive]
pub struct DiskSnapshot(BTreeMap<Kind, SimDisk>);

impl std::fmt::Debug for DiskSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DiskSnapshot").finish_non_exhaustive()
    }
}

/// A node's disk.
#[derive(Default)]
pub(in crate::sim) struct Storage {
    /// Number of performed operations.
    pub(in crate::sim) operations: u64,
    disks: BTreeMap<Kind, SimDisk>,
    /// The durable state at the last snapshot.
    older: BTreeMap<Kind, SimDisk>,
    /// Capacity in bytes, if the test has set a limit.
    space: Option<u64>,
    /// Incremented at the start and end of each random disk-full period. The disk is full while this is odd.
    pub(in crate::sim) full: u32,
}

impl Storage {
    /// # Errors
    /// See [`SimDisk::perform`].
    pub(in crate::sim) fn perform(&mut self, component: Kind, op: DiskOp, rng: &mut Rng) -> io::Result<DiskDone> {
        self.operations += 1;
        let room = self.room();
        self.disks.entry(component).or_default().perform(op, room, rng)
    }

    /// # Errors
    /// See [`SimDisk::open`].
    pub(in crate::sim) fn open(&mut self, component: Kind, name: &str, offset: u64) -> io::Result<SimFileRead> {
        self.disks.entry(component).or_default().open(name, offset)
    }

    /// # Errors
    /// See [`SimDisk::read_on`].
    pub(in crate::sim) fn read_on(
        &mut self,
        component: Kind,
        reading: &mut SimFileRead,
        bytes: u64,
    ) -> io::Result<Bytes> {
        self.disks.entry(component).or_default().read_on(reading, bytes)
    }

    /// Returns the free space in bytes, or `None` if it is unlimited.
    fn room(&self) -> Option<u64> {
        if self.full % 2 == 1 {
            return Some(0);
        }
        self.space.map(|space| space.saturating_sub(self.disks.values().map(SimDisk::used).sum()))
    }

    pub(in crate::sim) fn set_space(&mut self, bytes: Option<u64>) {
        self.space = bytes;
    }

    pub(in crate::sim) fn has_unsynced_writes(&self) -> bool {
        self.disks.values().any(SimDisk::has_unsynced_writes)
    }

    #[cfg(feature = "lab")]
    pub(in crate::sim) fn writes_in(&self, directory: &str) -> bool {
        self.disks.values().any(|disk| disk.written_file(directory).is_some())
    }

    #[cfg(feature = "lab")]
    pub(in crate::sim) fn tear_write(&mut self, directory: &str, rng: &mut Rng) {
        self.disks.values_mut().for_each(|disk| disk.tear_write(directory, rng));
    }

    #[cfg(feature = "lab")]
    pub(in crate::sim) fn disk(&mut self, component: Kind) -> &mut SimDisk {
        self.disks.entry(component).or_default()
    }

    pub(in crate::sim) fn arm(&mut self, component: Kind, fault: DiskFault) {
        self.disks.entry(component).or_default().arm(fault);
    }

    /// Begins a disk-full period for which no end is planned.
    pub(in crate::sim) fn fill_until_healed(&mut self) {
        self.full += 1 + self.full % 2;
    }

    /// Cancels pending faults and ends a disk-full period. The test's capacity limit stays.
    pub(in crate::sim) fn heal(&mut self) {
        self.disks.values_mut().for_each(SimDisk::disarm);
        self.full += self.full % 2;
    }

    /// Returns the components that have used the disk.
    pub(in crate::sim) fn components(&self) -> impl ExactSizeIterator<Item = Kind> {
        self.disks.keys().copied()
    }

    pub(in crate::sim) fn flip(&mut self, component: Kind, name: &str, bit: u64) -> bool {
        self.disks.get_mut(&component).is_some_and(|disk| disk.flip(name, bit))
    }

    /// Damages a random file. Returns the names of the file and of the fault.
    pub(in crate::sim) fn damage(&mut self, rng: &mut Rng) -> Option<(String, &'static str)> {
        self.disks.values_mut().for_each(SimDisk::write_back);
        let files = self.disks.iter().flat_map(|(component, disk)| disk.targets().map(|name| (*component, name)));
        let (component, name) = rng.choice(Vec::from_iter(files)).map(|(it, name)| (it, name.to_owned()))?;
        let fault = self.disks.get_mut(&component)?.damage(&name, self.older.get(&component), rng)?;
        Some((name, fault))
    }

    /// Simulates a machine crash and returns the damage.
    pub(in crate::sim) fn crash(&mut self, faults: &DiskFaults, rng: &mut Rng) -> CrashLoss {
        let mut loss = CrashLoss::default();
        for disk in self.disks.values_mut() {
            disk.crash(faults, rng, &mut loss);
        }
        let bytes: u64 = self.disks.values().map(SimDisk::durable_bytes).sum();
        if bytes > 0 && rng.f64() < faults.flipped {
            let mut bit = rng.u64(0..8 * bytes);
            for disk in self.disks.values_mut() {
                let bits = 8 * disk.durable_bytes();
                if bit < bits {
                    disk.flip_any(bit);
                    loss.flipped += 1;
                    break;
                }
                bit -= bits;
            }
        }
        loss
    }

    /// Saves the current durable state.
    pub(in crate::sim) fn snapshot(&mut self) {
        self.older = self.durable();
    }

    fn durable(&self) -> BTreeMap<Kind, SimDisk> {
        let mut disks = self.disks.clone();
        for disk in disks.values_mut() {
            disk.disarm();
            disk.crash(&DiskFaults::none(), &mut Rng::with_seed(0), &mut CrashLoss::default());
        }
        disks
    }

    pub(in crate::sim) fn save(&self) -> DiskSnapshot {
        DiskSnapshot(self.durable())
    }

    /// Makes `snapshot` the state that [`SurvivingDisk::Older`] selects.
    pub(in crate::sim) fn set_older(&mut self, snapshot: DiskSnapshot) {
        self.older = snapshot.0;
    }

    /// Prepares the disk for the next incarnation.
    pub(in crate::sim) fn keep(&mut self, kept: SurvivingDisk) {
        match kept {
            SurvivingDisk::All => {}
            SurvivingDisk::Older => self.disks = self.older.clone(),
            SurvivingDisk::Nothing => self.disks.clear(),
        }
    }
}

impl SimDisk {
    /// Lists the files that may be damaged.
    fn targets(&self) -> impl Iterator<Item = &str> {
        self.names.paths().filter(|path| ![LIMITS_FILE, RESERVE_FILE].contains(path))
    }

    /// Stores all writes, as the kernel does after some seconds.
    fn write_back(&mut self) {
        self.files.values_mut().for_each(SimFile::sync);
    }

    /// Damages a file in a random way, and returns the name of that fault. `older` is an earlier state of this disk.
    fn damage(&mut self, name: &str, older: Option<&SimDisk>, rng: &mut Rng) -> Option<&'static str> {
        let inode = self.names.find(name).ok()?;
        let content = self.files[&inode].read(0, self.files[&inode].len());
        // A preallocated file ends in unused zeros, where damage would have no effect. So choose a position before
        // them.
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
