//! Decides when a timer or a stored message that has failed runs again, and when it is parked.
//!
//! Parking lets the later stored messages of the actor go on, so it breaks their order and needs an operator. It is
//! therefore the answer only to a failure that is unlikely to go away by itself.

use nodewright::component::Time;
use std::time::Duration;

/// The pause after a failure doubles from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Without `Actors::park_after`, a message is parked after so many bugs, or when it has failed for this time.
const BUGS_MAX: u32 = 5;
const PATIENCE: Duration = Duration::from_hours(24);

/// Why a message was not handled to its end.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Cause {
    /// The handler has panicked, or its result can never be stored. The next run will probably end in the same way.
    Bug,
    /// The handler has called `fail`, has passed its deadline, or has found no room in the budget.
    Temporary,
    /// This program cannot decode a stored message. During a deployment, a later program will. But the variant may also
    /// have been removed for good, and then the message must not hold up its actor for ever.
    UnknownMessage,
    /// The message is not at fault, and parking it would help no other one. For example, this program cannot read the
    /// actor's state, the Tokio runtime has ended, or the log is full until the database returns.
    Blocked,
}

/// The failures of one message on this owner.
#[derive(Default)]
pub(super) struct Retries {
    failures: u32,
    /// The failures that have happened in the handler, and the bugs among them.
    in_handler: u32,
    bugs: u32,
    /// The time of the first failure that was not [`Cause::Blocked`].
    since: Option<Time>,
}

impl Retries {
    pub(super) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Counts a failure. Returns the pause before the next attempt, or `None` if the message must be parked.
    pub(super) fn fail(&mut self, cause: Cause, park_after: Option<u32>, now: Time) -> Option<Duration> {
        self.failures += 1;
        self.in_handler += u32::from(matches!(cause, Cause::Bug | Cause::Temporary));
        self.bugs += u32::from(cause == Cause::Bug);
        let is_overdue = cause != Cause::Blocked && now.since(*self.since.get_or_insert(now)) >= PATIENCE;
        let parks = match (cause, park_after) {
            (Cause::Blocked, _) => false,
            (_, None) => is_overdue || self.bugs >= BUGS_MAX,
            (Cause::UnknownMessage, Some(most)) => is_overdue && self.failures >= most,
            (Cause::Bug | Cause::Temporary, Some(most)) => self.in_handler >= most,
        };
        (!parks).then(|| FIRST_PAUSE.saturating_mul(1 << (self.failures - 1).min(16)).min(PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds until a message that always fails is parked, unless that takes more than a week.
    fn parked_after(cause: Cause, park_after: Option<u32>) -> Option<u64> {
        let (mut retries, mut waited) = (Retries::default(), Duration::ZERO);
        while let Some(pause) = retries.fail(cause, park_after, Time::ZERO + waited) {
            waited += pause;
            if waited > 7 * PATIENCE {
                return None;
            }
        }
        Some(waited.as_secs())
    }

    #[test]
    fn only_a_bug_is_parked_early_unless_the_program_limits_the_failures() {
        let causes = [Cause::Bug, Cause::Temporary, Cause::UnknownMessage, Cause::Blocked];
        let day = Some(PATIENCE.as_secs() + 3);
        assert_eq!(causes.map(|cause| parked_after(cause, None)), [Some(15), day, day, None]);
        assert_eq!(causes.map(|cause| parked_after(cause, Some(2))), [Some(1), Some(1), day, None]);
        assert_eq!(causes.map(|cause| parked_after(cause, Some(u32::MAX))), [None; 4]);
    }
}
