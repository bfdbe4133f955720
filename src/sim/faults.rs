//! The faults of a world: those of the network and the nodes ([`FaultPlan`]), and those of the disks ([`DiskFaults`]).
//! Each fault can be enabled separately.

use std::time::Duration;

/// A fault that is injected repeatedly and lasts for a while.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct RecurringFault {
    /// Mean time between two injections.
    pub every: Duration,
    /// Maximum duration of the fault; for a clock jump, the maximum distance.
    pub lasting: Duration,
}

/// The faults of a world's chaos phase. Probabilities are between 0 and 1.
#[derive(Clone, PartialEq, Debug)]
pub struct FaultPlan {
    /// Minimum and maximum network delay of a frame.
    pub delay: (Duration, Duration),
    /// Probability that a frame is lost.
    pub loss: f64,
    /// Probability that a frame arrives twice.
    pub duplication: f64,
    /// Probability that a frame is overtaken by later ones.
    pub reordering: f64,
    /// Mean time between two broken sessions in the whole world.
    pub cuts: Option<Duration>,
    /// Some nodes cannot reach others.
    pub partitions: Option<RecurringFault>,
    /// Whether partitions may stop only one direction.
    pub one_way: bool,
    /// A node is paused, while its clock keeps running.
    pub pauses: Option<RecurringFault>,
    /// A node crashes and loses its memory; `lasting` is the longest time until its restart.
    pub crashes: Option<RecurringFault>,
    /// Whether crashes may also happen between the effects of one step, instead of only between steps.
    pub crashes_between_effects: bool,
    /// Probability that a crashed node restarts with its disk instead of an empty disk.
    pub disk_kept: f64,
    /// Further disk faults.
    pub disk: DiskFaults,
    /// Maximum number of nodes that are down, or restarted but not yet ready (see [`super::World::set_ready_check`]).
    /// Both crashed and excluded nodes count. This is the `f` that protocols assume, so the chaos phase respects it.
    pub down_max: usize,
    /// A node's clock jumps forward.
    pub jumps: Option<RecurringFault>,
}

impl Default for FaultPlan {
    fn default() -> Self {
        FaultPlan::none()
    }
}

impl FaultPlan {
    /// No fault: frames take 50 us to 1 ms and keep their order.
    pub fn none() -> Self {
        FaultPlan {
            delay: (Duration::from_micros(50), Duration::from_millis(1)),
            loss: 0.0,
            duplication: 0.0,
            reordering: 0.0,
            cuts: None,
            partitions: None,
            one_way: false,
            pauses: None,
            crashes: None,
            crashes_between_effects: false,
            disk_kept: 0.0,
            disk: DiskFaults::none(),
            down_max: 0,
            jumps: None,
        }
    }

    /// Enables all faults, with fixed rates that are high enough to matter within ten seconds. `down_max` is 1. Half of
    /// the crashed nodes restart with an empty disk. The other disks keep their synced data intact: flipped bits and
    /// disks that return to an older state need [`DiskFaults::all`].
    pub fn all() -> Self {
        let fault = |every, lasting| RecurringFault { every: millis(every), lasting: millis(lasting) };
        FaultPlan {
            delay: (Duration::from_micros(50), millis(30)),
            loss: 0.05,
            duplication: 0.05,
            reordering: 0.1,
            cuts: Some(millis(400)),
            partitions: Some(fault(2000, 2000)),
            one_way: true,
            pauses: Some(fault(2000, 1500)),
            crashes: Some(fault(2000, 1500)),
            crashes_between_effects: true,
            disk_kept: 0.5,
            disk: DiskFaults::honest(),
            down_max: 1,
            jumps: Some(fault(3000, 1000)),
        }
    }

    /// Returns a random plan. Each fault is disabled in one of three worlds, and otherwise has a random strength.
    /// The plan's `down_max` is between 0 and the argument. A crashed node restarts with its disk, and synced data
    /// stays intact. If a protocol tolerates more, set `disk_kept`, [`DiskFaults::flipped`] and [`DiskFaults::older`].
    pub fn draw(rng: &mut fastrand::Rng, down_max: usize) -> Self {
        let mut faults = FaultPlan::all();
        let strength = [0.2, 0.5, 1.0, 2.0][rng.usize(0..4)];
        let mut some = |fault: Option<RecurringFault>| {
            let fault = fault.filter(|_| rng.u32(0..3) > 0)?;
            Some(RecurringFault {
                every: fault.every.mul_f64(0.3 + rng.f64()),
                lasting: fault.lasting.mul_f64(0.1 + 2.0 * rng.f64()),
            })
        };
        faults.partitions = some(faults.partitions);
        faults.pauses = some(faults.pauses);
        faults.crashes = some(faults.crashes);
        faults.jumps = some(faults.jumps);
        let mut probability = |p: f64| if rng.u32(0..3) > 0 { (p * strength * 2.0 * rng.f64()).min(0.4) } else { 0.0 };
        faults.loss = probability(faults.loss);
        faults.duplication = probability(faults.duplication);
        faults.reordering = probability(faults.reordering);
        faults.cuts = faults.cuts.filter(|_| rng.u32(0..3) > 0).map(|every| every.mul_f64(0.2 + 2.0 * rng.f64()));
        faults.delay.1 = Duration::from_micros([200, 2000, 20_000, 100_000][rng.usize(0..4)]);
        faults.one_way = rng.bool();
        faults.crashes_between_effects = rng.u32(0..4) > 0;
        let _ = rng.usize(0..3); // unused, but removing it would change the runs of known seeds
        faults.disk_kept = 1.0;
        faults.down_max = rng.usize(0..=down_max);
        // Use a copy of the generator, so that the caller's next random numbers are unaffected.
        faults.disk = DiskFaults::draw(&mut rng.clone().fork());
        faults
    }

    /// Returns the mean time between two faults of this kind.
    pub(super) fn every(&self, class: InjectedFault) -> Option<Duration> {
        match class {
            InjectedFault::Cut => self.cuts,
            InjectedFault::Partition => self.partitions.map(|fault| fault.every),
            InjectedFault::Pause => self.pauses.map(|fault| fault.every),
            InjectedFault::Crash => self.crashes.map(|fault| fault.every),
            InjectedFault::Jump => self.jumps.map(|fault| fault.every),
            InjectedFault::DiskWrite => self.disk.write_errors,
            InjectedFault::DiskSync => self.disk.sync_errors,
            InjectedFault::DiskRead => self.disk.read_errors,
            InjectedFault::DiskFull => self.disk.full.map(|fault| fault.every),
            InjectedFault::Damage | InjectedFault::WallClock => None,
        }
    }
}

fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// The kinds of faults that the chaos phase injects.
#[derive(Copy, Clone, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum InjectedFault {
    Cut,
    Partition,
    Pause,
    Crash,
    Jump,
    DiskWrite,
    DiskSync,
    DiskRead,
    DiskFull,
    Damage,
    WallClock,
}

impl InjectedFault {
    pub(super) const ALL: [InjectedFault; 11] = [
        InjectedFault::Cut,
        InjectedFault::Partition,
        InjectedFault::Pause,
        InjectedFault::Crash,
        InjectedFault::Jump,
        InjectedFault::DiskWrite,
        InjectedFault::DiskSync,
        InjectedFault::DiskRead,
        InjectedFault::DiskFull,
        InjectedFault::Damage,
        InjectedFault::WallClock,
    ];

    /// Returns whether this is a disk error or a full disk. In `Randomness::Shared`, these use the disks' generator.
    pub(super) fn is_of_disks(self) -> bool {
        matches!(
            self,
            InjectedFault::DiskWrite | InjectedFault::DiskSync | InjectedFault::DiskRead | InjectedFault::DiskFull
        )
    }
}

/// The faults of a world's disks. Probabilities are between 0 and 1. Disks use a separate random generator, so they do
/// not change the other random choices of a seed.
///
/// A component that returns a [`Fault`](crate::base::error::Fault) after a disk error restarts its node. Therefore errors are
/// injected only if [`FaultPlan::down_max`] allows another node to be down.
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
pub(super) struct CrashLoss {
    /// Writes that were lost completely.
    pub(super) writes: u64,
    /// Writes that survived in part.
    pub(super) torn: u64,
    /// Files in which a write survived while an earlier write was lost.
    pub(super) reordered: u64,
    /// Directory changes that were lost.
    pub(super) names: u64,
    /// Bits flipped.
    pub(super) flipped: u64,
}
