//! One machine whose faults go beyond a [`FaultPlan`](super::FaultPlan). Only the other machines can make up for them.

use super::disk::SurvivingDisk;
use super::faults::InjectedFault;
use super::node::Restart;
use super::wall_clock::WallClock;
use super::world::{NodeIndex, World};
use std::time::Duration;

/// Mean time until the damage, and between two changes of the wall clock.
const FAULT_AFTER: Duration = Duration::from_secs(3);

impl World {
    /// Lets the machine of `node` lose synced data and show wrong dates. Call this before [`World::set_faults`].
    ///
    /// After about three seconds of chaos, [one of its files is damaged](World::damage_file). In most worlds the node
    /// also restarts then. A service with a replicated log survives that if it has three voters, and the others keep
    /// their disks. Its [wall clock](World::set_wall_clock) steps by up to 50 days and drifts, until [`World::heal`].
    /// In some worlds its disk also becomes full, and stays so until then. A world has at most one such machine.
    pub fn set_faulty_machine(&mut self, node: NodeIndex) {
        (self.faulty_machine, self.awaits_damage) = (Some(node), Some(node));
    }

    /// Puts the node's wall clock `error_ms` milliseconds ahead, or behind if that is negative, but not before 1970.
    /// From now on, it gains `drift` seconds in each second. Two zeros correct it.
    ///
    /// Wall clocks feed the cluster's time: that of state machines, durable timers and grants. Timeouts and leases use
    /// the clock that [`World::advance_clock`] moves.
    pub fn set_wall_clock(&mut self, node: NodeIndex, error_ms: i64, drift: f64) {
        self.nodes[node.0].wall_clock = WallClock::new(error_ms, drift, self.now);
    }

    /// Returns the mean time until the faulty machine's next fault of this kind.
    pub(super) fn faulty_every(&self, class: InjectedFault) -> Option<Duration> {
        match class {
            InjectedFault::Damage => self.awaits_damage.and(Some(FAULT_AFTER)),
            InjectedFault::WallClock => self.faulty_machine.and(Some(FAULT_AFTER)),
            _ => None,
        }
    }

    pub(super) fn strike_wall_clock(&mut self) {
        let Some(node) = self.faulty_machine else { return };
        let rng = self.rng_of(InjectedFault::WallClock);
        let step_ms: i64 = 1 << rng.u32(8..=32);
        let (error_ms, drift) = match rng.u32(..4) {
            0 => (0, rng.f64() - 0.5),
            1 => (-step_ms, 0.0),
            _ => (step_ms, 0.0),
        };
        self.set_wall_clock(node, error_ms, drift);
        self.count("wall clocks set");
    }

    pub(super) fn strike_file(&mut self) {
        let Some(node) = self.awaits_damage else { return };
        if !self.is_up(node) || !self.damage_file(node) {
            return;
        }
        self.awaits_damage = None;
        if self.rng_of(InjectedFault::Damage).u32(..4) == 0 {
            self.nodes[node.0].storage.fill_until_healed();
            self.count("disks that stay full");
        }
        if self.rng_of(InjectedFault::Damage).u32(..4) > 0 {
            self.crash(node);
            self.plan_restart(node, Restart { at: self.now, kept: SurvivingDisk::All });
        }
    }
}
