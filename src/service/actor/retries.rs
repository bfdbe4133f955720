//! Decides when a failed timer or stored message runs again, and when it is *parked* as a dead letter.
//!
//! Parking lets the actor's later stored messages go on, so it breaks their order and needs an operator. It is
//! therefore used only for a failure that is unlikely to go away by itself.

use super::definition::Actor;
use super::ledger::Received;
use super::stored_value;
use nodewright::component::Time;
use nodewright::event::Event;
use nodewright::{Bytes, EncodingError};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The pause after a failure doubles from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Without `Actors::park_after`, a message is parked after so many bugs, or when it has failed for this time.
const BUGS_MAX: u32 = 5;
const RETRY_TIME_MAX: Duration = Duration::from_hours(24);

/// A [stored message](super::ActorContext::send) that is kept aside after its failures, until you retry or drop it.
///
/// A parked [timer](super::ActorContext::set_timer) appears as a message from its actor to itself. `why` has its name.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ParkedMessage {
    /// Identifies the message. It stays the same after a retry.
    pub id: u128,
    /// The key of the receiver.
    pub key: String,
    /// The [name](Actor::NAME) of the sender's type.
    pub sender_type: String,
    /// The key of the sender.
    pub sender_key: String,
    /// The cause of the last failure, cut to 1 KiB.
    pub why: String,
    /// The encoded message.
    pub body: Bytes,
}

impl ParkedMessage {
    /// Decodes the message for its receiver `A`.
    ///
    /// # Errors
    /// The message does not fit this program's `A::Message`.
    pub fn message<A: Actor>(&self) -> Result<A::Message, EncodingError> {
        stored_value::decode(A::ENCODING, stored_value::STORED_MESSAGE, &self.body)
    }

    pub(super) fn of(Received { from_type, message, parked }: &Received) -> Self {
        ParkedMessage {
            id: message.parked_id(),
            key: message.to.clone(),
            sender_type: from_type.clone(),
            sender_key: if message.from.is_empty() { &message.to } else { &message.from }.clone(),
            why: parked.clone().unwrap_or_default(),
            body: message.body.clone(),
        }
    }
}

/// An event: this node has parked a stored message or a timer. [`ActorHandle::parked`](super::ActorHandle::parked) lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct MessageParked {
    /// The [name](Actor::NAME) of the receiver's type.
    pub actor: &'static str,
    /// The key of the receiver.
    pub key: String,
    /// See [`ParkedMessage::id`].
    pub id: u128,
    /// The cause of the last failure.
    pub why: String,
}

impl Event for MessageParked {
    const NAME: &'static str = "message_parked";
}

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
        let is_overdue = cause != Cause::Blocked && now.since(*self.since.get_or_insert(now)) >= RETRY_TIME_MAX;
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
            if waited > 7 * RETRY_TIME_MAX {
                return None;
            }
        }
        Some(waited.as_secs())
    }

    #[test]
    fn only_a_bug_is_parked_early_unless_the_program_limits_the_failures() {
        let causes = [Cause::Bug, Cause::Temporary, Cause::UnknownMessage, Cause::Blocked];
        let day = Some(RETRY_TIME_MAX.as_secs() + 3);
        assert_eq!(causes.map(|cause| parked_after(cause, None)), [Some(15), day, day, None]);
        assert_eq!(causes.map(|cause| parked_after(cause, Some(2))), [Some(1), Some(1), day, None]);
        assert_eq!(causes.map(|cause| parked_after(cause, Some(u32::MAX))), [None; 4]);
    }
}
