//! Disk faults. Each fault can be enabled separately.

use crate::sim::RecurringFault;
use std::time::Duration;

/// The faults of a world's disks. Probabilities are between 0 and 1. Disks use a separate random generator, so they do
/// not change the other random choices of a seed.
///
/// A component that returns a [`Fault`](crate::base::error::Fault) after a disk error restarts its node. Therefore errors are
/// injected only if [`FaultPlan::down_max`](super::super::FaultPlan::down_max) allows another node to be down.
#[derive(Clone, PartialEq, Debug)]
pub struct DiskFaults {
    /// Probability that some unsynced writes and directory changes survive a crash. Otherwise all are lost.
    pub spared: f64,
    /// Probability that the surviving changes are a random subset of the unsynced changes instead of a prefix.
    pub reordered: f64,
    /// Probability that the last surviving write of a file is torn: only some of its bytes are stored.
    pub torn: f64,
    /// Mean time between two failing writes (EIO) in the whole world.
    pub write_errors: Option<Duration>,
    /// Mean time between two failing syncs (EIO) in the whole world. A failed sync drops some or all unsynced
    /// changes, and later syncs do not retry them.
    pub sync_errors: Option<Duration>,
    /// Mean time between two failing reads (EIO) in the whole world.
    pub read_errors: Option<Duration>,
    /// A node's disk has no more room (ENOSPC).
    pub full: Option<RecurringFault>,
    /// Probability that a crash flips one bit of the synced data.
    pub flipped: f64,
    /// Probability that a restart without a wipe resets the disk to its state at the previous start.
    pub older: f64,
}

impl Default for DiskFaults {
    fn default() -> Self {
        DiskFaults::none()
    }
}

impl DiskFaults {
    /// No faults: a crash loses exactly the unsynced data.
    pub fn none() -> Self {
        DiskFaults {
            spared: 0.0,
            reordered: 0.0,
            torn: 0.0,
            write_errors: None,
            sync_errors: None,
            read_errors: None,
            full: None,
            flipped: 0.0,
            older: 0.0,
        }
    }

    /// A disk that can fail, but keeps all synced data intact. The fault rates are fixed, and high enough to matter
    /// within ten seconds.
    pub fn honest() -> Self {
        DiskFaults {
            spared: 0.8,
            reordered: 0.5,
            torn: 0.5,
            write_errors: Some(Duration::from_secs(3)),
            sync_errors: Some(Duration::from_secs(3)),
            read_errors: Some(Duration::from_secs(6)),
            full: Some(RecurringFault { every: Duration::from_secs(5), lasting: Duration::from_secs(1) }),
            ..DiskFaults::none()
        }
    }

    /// All faults: an honest disk's, flipped bits and older disks. Most protocols
    /// assume that the last two do not happen.
    pub fn all() -> Self {
        DiskFaults { flipped: 0.2, older: 0.2, ..DiskFaults::honest() }
    }

    /// Returns a random variant of [`DiskFaults::honest`]. Each fault is disabled in one of three worlds.
    pub fn draw(rng: &mut fastrand::Rng) -> Self {
        let mut faults = DiskFaults::honest();
        for probability in [&mut faults.spared, &mut faults.reordered, &mut faults.torn] {
            *probability = if rng.u32(0..3) > 0 { *probability } else { 0.0 };
        }
        for every in [&mut faults.write_errors, &mut faults.sync_errors, &mut faults.read_errors] {
            *every = every.filter(|_| rng.u32(0..3) > 0).map(|every| every.mul_f64(0.3 + rng.f64()));
        }
        faults.full = faults.full.filter(|_| rng.u32(0..3) > 0);
        faults
    }
}

/// An operation of a disk that fails with EIO: see
/// [`World::fail_next_disk`](crate::sim::World::fail_next_disk).
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// The next write, preallocation, renaming, removal or replacement. Some of
    /// the bytes of a write may be in the file.
    Write,
    /// The next sync, of a file or a directory, or the one inside a
    /// replacement. Some or all unsynced changes never become durable.
    Sync,
    /// The next read, list or chunk of a stream.
    Read,
}

/// The disk state that a node finds after a restart: see
/// [`World::restart_with`](crate::sim::World::restart_with).
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum SurvivingDisk {
    /// The disk as the previous incarnation left it.
    All,
    /// The durable state at the last [`World::snapshot_disk`](crate::sim::World::snapshot_disk).
    /// A snapshot is also taken at every start of the node.
    Older,
    /// An empty disk.
    Nothing,
}

/// Counts the damage that a crash did to a disk.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(in crate::sim) struct CrashLoss {
    /// Writes that were lost completely.
    pub(in crate::sim) writes: u64,
    /// Writes that survived in part.
    pub(in crate::sim) torn: u64,
    /// Files in which a write survived while an earlier write was lost.
    pub(in crate::sim) reordered: u64,
    /// Directory changes that were lost.
    pub(in crate::sim) names: u64,
    /// Bits flipped.
    pub(in crate::sim) flipped: u64,
}
