//! The time in which the timers of durable actors are stored.

use nodewright::component::Time;
use std::time::Duration;

/// Converts between this node's time and that of the state machine, in which timers are stored.
///
/// A command has got the time `machine` between its proposal and its outcome. Each direction takes the end of this span
/// that makes a timer later.
#[derive(Clone, Copy, Default)]
pub(super) struct Clock {
    pub(super) machine: Duration,
    /// The time of this node's last command. No later owner starts before it, whatever the wall clocks say.
    pub(super) logged: Duration,
    pub(super) proposed_at: Time,
    pub(super) decided_at: Time,
}

impl Clock {
    /// Returns a clock for [`Clock::to_local`] that knows that the machine has reached `machine` at `now`.
    pub(super) fn at_least(self, machine: Duration, now: Time) -> Self {
        let is_behind = self.machine + now.since(self.decided_at) < machine;
        if is_behind { Clock { machine, decided_at: now, ..self } } else { self }
    }

    pub(super) fn to_local(self, machine_ms: u64) -> Time {
        self.decided_at + Duration::from_millis(machine_ms).saturating_sub(self.machine)
    }

    /// Returns a time that the machine has reached at `now`.
    pub(super) fn reached_ms(self, now: Time) -> u64 {
        (self.machine + now.since(self.decided_at)).as_millis() as u64
    }

    pub(super) fn to_machine_ms(self, local: Time) -> u64 {
        // The time of the machine is rounded down, and a timer must not fire early.
        (self.machine + local.since(self.proposed_at)).as_millis() as u64 + 2
    }
}
