//! A node's whole disk, with one directory per component. The directories share the free space and crash together.

use super::{CrashLoss, DiskFault, DiskFaults, SimDisk, SimFileRead, SurvivingDisk};
use crate::base::id::Kind;
use crate::component::{DiskDone, DiskOp};
use bytes::Bytes;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::io;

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
    pub(super) operations: u64,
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

    pub(super) fn set_space(&mut self, bytes: Option<u64>) {
        self.space = bytes;
    }

    pub(super) fn has_unsynced_writes(&self) -> bool {
        self.disks.values().any(SimDisk::has_unsynced_writes)
    }

    #[cfg(feature = "lab")]
    pub(super) fn writes_in(&self, directory: &str) -> bool {
        self.disks.values().any(|disk| disk.written_file(directory).is_some())
    }

    #[cfg(feature = "lab")]
    pub(super) fn tear_write(&mut self, directory: &str, rng: &mut Rng) {
        self.disks.values_mut().for_each(|disk| disk.tear_write(directory, rng));
    }

    #[cfg(feature = "lab")]
    pub(super) fn disk(&mut self, component: Kind) -> &mut SimDisk {
        self.disks.entry(component).or_default()
    }

    pub(super) fn arm(&mut self, component: Kind, fault: DiskFault) {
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
    pub(super) fn components(&self) -> impl ExactSizeIterator<Item = Kind> {
        self.disks.keys().copied()
    }

    pub(super) fn flip(&mut self, component: Kind, name: &str, bit: u64) -> bool {
        self.disks.get_mut(&component).is_some_and(|disk| disk.flip(name, bit))
    }

    /// Damages a random file. Returns its name and that of the fault.
    pub(super) fn damage(&mut self, rng: &mut Rng) -> Option<(String, &'static str)> {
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

    pub(super) fn save(&self) -> DiskSnapshot {
        DiskSnapshot(self.durable())
    }

    /// Makes `snapshot` the state that [`SurvivingDisk::Older`] selects.
    pub(super) fn set_older(&mut self, snapshot: DiskSnapshot) {
        self.older = snapshot.0;
    }

    /// Prepares the disk for the next incarnation.
    pub(super) fn keep(&mut self, kept: SurvivingDisk) {
        match kept {
            SurvivingDisk::All => {}
            SurvivingDisk::Older => self.disks = self.older.clone(),
            SurvivingDisk::Nothing => self.disks.clear(),
        }
    }
}
