//! The faults of a world. Each fault can be enabled separately.

use super::disk::DiskFaults;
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

    /// Enables all faults, with fixed rates that are high enough to matter
    /// within ten seconds. `down_max` is 1. Disks are honest when they are kept:
    /// flipped bits and older disks are in [`DiskFaults::all`].
    pub fn all() -> Self {
        let spell = |every, lasting| RecurringFault { every: millis(every), lasting: millis(lasting) };
        FaultPlan {
            delay: (Duration::from_micros(50), millis(30)),
            loss: 0.05,
            duplication: 0.05,
            reordering: 0.1,
            cuts: Some(millis(400)),
            partitions: Some(spell(2000, 2000)),
            one_way: true,
            pauses: Some(spell(2000, 1500)),
            crashes: Some(spell(2000, 1500)),
            crashes_between_effects: true,
            disk_kept: 0.5,
            disk: DiskFaults::honest(),
            down_max: 1,
            jumps: Some(spell(3000, 1000)),
        }
    }

    /// Returns a random plan. Each fault is disabled in one of three worlds, and otherwise has a random strength.
    /// The plan's `down_max` is between 0 and the argument. Disks are kept and honest. If a protocol tolerates more,
    /// set `disk_kept`, [`DiskFaults::flipped`] and [`DiskFaults::older`].
    pub fn draw(rng: &mut fastrand::Rng, down_max: usize) -> Self {
        let mut faults = FaultPlan::all();
        let strength = [0.2, 0.5, 1.0, 2.0][rng.usize(0..4)];
        let mut some = |spell: Option<RecurringFault>| {
            let spell = spell.filter(|_| rng.u32(0..3) > 0)?;
            Some(RecurringFault {
                every: spell.every.mul_f64(0.3 + rng.f64()),
                lasting: spell.lasting.mul_f64(0.1 + 2.0 * rng.f64()),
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

    /// Returns whether this is a disk fault. Disk faults use a separate random generator.
    pub(super) fn is_of_disks(self) -> bool {
        matches!(
            self,
            InjectedFault::DiskWrite | InjectedFault::DiskSync | InjectedFault::DiskRead | InjectedFault::DiskFull
        )
    }
}

impl FaultPlan {
    /// Returns the mean time between two faults of this kind.
    pub(super) fn every(&self, class: InjectedFault) -> Option<Duration> {
        match class {
            InjectedFault::Cut => self.cuts,
            InjectedFault::Partition => self.partitions.map(|spell| spell.every),
            InjectedFault::Pause => self.pauses.map(|spell| spell.every),
            InjectedFault::Crash => self.crashes.map(|spell| spell.every),
            InjectedFault::Jump => self.jumps.map(|spell| spell.every),
            InjectedFault::DiskWrite => self.disk.write_errors,
            InjectedFault::DiskSync => self.disk.sync_errors,
            InjectedFault::DiskRead => self.disk.read_errors,
            InjectedFault::DiskFull => self.disk.full.map(|spell| spell.every),
            InjectedFault::Damage | InjectedFault::WallClock => None,
        }
    }
}
