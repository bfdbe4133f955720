//! The commands of a peer, from the queue to their outcome.
//!
//! One command is in flight at a time. A command that was sent once is repeated until the directory answers, also after its
//! deadline. Otherwise the peer would not know whether a view was counted.

use crate::base::time::Time;
use crate::service::sharing::error::{Refusal, SharingError};
use crate::service::sharing::identity::{ExchangeKey, Identity};
use crate::service::sharing::wire::{Action, Command, CommandOutcome, PeerRequest, Reservation};
use std::collections::VecDeque;
use std::time::Duration;

const QUEUED_MAX: usize = 1024;
/// An outcome waits at most this long for the mirror, so that callers find their change in the lists.
const MIRROR_WAIT: Duration = Duration::from_millis(500);

pub(super) type CommandEnd = Result<Option<Box<Reservation>>, SharingError>;

struct QueuedCommand<T> {
    /// `None` only asks for the directory's position.
    action: Option<Action>,
    deadline: Time,
    then: T,
}

struct AnsweredCommand<T> {
    then: T,
    outcome: CommandEnd,
    position: u64,
    /// The time after which the outcome no longer waits for the mirror.
    release_at: Time,
    is_refresh: bool,
}

/// `T` says what to do with the outcome of a command.
pub(super) struct CommandOutbox<T> {
    queued: VecDeque<QueuedCommand<T>>,
    /// The command in flight, with its session.
    sent: Option<(QueuedCommand<T>, u64)>,
    last_number: u64,
    answered: Vec<AnsweredCommand<T>>,
}

impl<T> CommandOutbox<T> {
    pub(super) fn new() -> Self {
        CommandOutbox { queued: VecDeque::new(), sent: None, last_number: 0, answered: Vec::new() }
    }

    pub(super) fn push(&mut self, action: Option<Action>, deadline: Time, then: T) {
        if self.queued.len() >= QUEUED_MAX {
            return self.fail(then, Refusal::Busy.into());
        }
        self.queued.push_back(QueuedCommand { action, deadline, then });
    }

    fn fail(&mut self, then: T, error: SharingError) {
        let outcome = Err(error);
        self.answered.push(AnsweredCommand { then, outcome, position: 0, release_at: Time::ZERO, is_refresh: false });
    }

    /// Lists the commands without an answer, in their order.
    pub(super) fn open(&self) -> impl Iterator<Item = (Option<&Action>, &T)> {
        self.sent.iter().map(|(sent, _)| sent).chain(&self.queued).map(|it| (it.action.as_ref(), &it.then))
    }

    /// Withdraws the commands for which `conflict` returns an error and a substitute that changes nothing.
    ///
    /// The command in flight may already be applied, so it cannot just be dropped. The substitute is sent under its
    /// number: the directory then either answers with the outcome of the original, or applies the substitute and never
    /// the original.
    pub(super) fn withdraw(&mut self, conflict: impl Fn(&T) -> Option<(SharingError, Action)>) {
        if let Some((sent, _)) = &mut self.sent
            && let Some((_, substitute)) = conflict(&sent.then)
        {
            sent.action = Some(substitute);
        }
        while let Some((at, (error, _))) =
            self.queued.iter().enumerate().find_map(|(at, it)| Some((at, conflict(&it.then)?)))
            && let Some(queued) = self.queued.remove(at)
        {
            self.fail(queued.then, error);
        }
    }

    /// Returns the request to send: the unanswered command again, or else the next command.
    pub(super) fn next_request(&mut self, session: u64, cluster: ExchangeKey, me: &Identity) -> Option<PeerRequest> {
        // The directory has forgotten the old session, so a repetition could be applied twice.
        if let Some((lost, _)) = self.sent.take_if(|(_, sent_in)| *sent_in != session) {
            match lost.action {
                Some(_) => self.fail(lost.then, SharingError::Unknown),
                // A request for the position changes nothing, so it is safe to repeat in the new session.
                None => self.queued.push_front(lost),
            }
        }
        if self.sent.is_none() {
            self.sent = Some((self.queued.pop_front()?, session));
            self.last_number += 1;
        }
        let Some(action) = self.sent.as_ref()?.0.action.clone() else { return Some(PeerRequest::Position) };
        Some(PeerRequest::Command(Box::new(me.sign(Command { cluster, session, number: self.last_number, action }))))
    }

    pub(super) fn answer(&mut self, outcome: CommandOutcome, position: u64, now: Time) {
        let Some((QueuedCommand { action, deadline, then }, _)) = self.sent.take() else { return };
        let release_at = if action.is_some() { deadline.min(now + MIRROR_WAIT) } else { deadline };
        let outcome = outcome.map_err(SharingError::from);
        self.answered.push(AnsweredCommand { then, outcome, position, release_at, is_refresh: action.is_none() });
    }

    /// Returns whether an outcome waits for the mirror to advance beyond `mirrored`, its current position.
    pub(super) fn awaits_position_after(&self, mirrored: u64) -> bool {
        self.answered.iter().any(|answered| answered.position > mirrored)
    }

    /// Ends all commands, because the cluster rejects this person.
    pub(super) fn reject(&mut self, refusal: Refusal) {
        if let Some((sent, _)) = self.sent.take() {
            self.fail(sent.then, if sent.action.is_some() { SharingError::Unknown } else { refusal.into() });
        }
        while let Some(queued) = self.queued.pop_front() {
            self.fail(queued.then, refusal.into());
        }
    }

    /// Returns the next command that has ended. `mirrored` is the position of the mirror.
    pub(super) fn next_ended(&mut self, mirrored: u64, now: Time) -> Option<(T, CommandEnd)> {
        if let Some(at) = self.queued.iter().position(|queued| queued.deadline <= now) {
            return Some((self.queued.remove(at)?.then, Err(SharingError::Unreachable)));
        }
        let at =
            self.answered.iter().position(|answered| answered.position <= mirrored || answered.release_at <= now)?;
        let AnsweredCommand { then, outcome, position, is_refresh, .. } = self.answered.remove(at);
        Some((then, if is_refresh && position > mirrored { Err(SharingError::Unreachable) } else { outcome }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::sharing::identity::PictureId;
    use crate::service::sharing::secret::Secret;

    fn two_commands() -> CommandOutbox<&'static str> {
        let mut outbox = CommandOutbox::new();
        for name in ["first", "second"] {
            outbox.push(Some(Action::Withdraw(PictureId([0; 16]))), Time(10), name);
        }
        outbox
    }

    fn send(outbox: &mut CommandOutbox<&'static str>, session: u64) -> Option<u64> {
        let request = outbox.next_request(session, ExchangeKey([0; 32]), &Identity::new(Secret([1; 32])))?;
        if let PeerRequest::Command(command) = request { Some(command.value.number) } else { None }
    }

    #[test]
    fn only_an_unsent_command_ends_at_its_deadline() {
        let mut outbox = two_commands();
        assert_eq!(send(&mut outbox, 7), Some(1));
        assert_eq!(outbox.next_ended(0, Time(11)), Some(("second", Err(SharingError::Unreachable))));
        assert_eq!((outbox.next_ended(0, Time(11)), send(&mut outbox, 7)), (None, Some(1)));
    }

    #[test]
    fn a_refresh_is_repeated_in_another_session() {
        let mut outbox = CommandOutbox::new();
        outbox.push(None, Time(10), "refresh");
        [7, 8].into_iter().for_each(|session| _ = send(&mut outbox, session));
        outbox.answer(Ok(None), 5, Time(1));
        assert_eq!(outbox.next_ended(5, Time(2)), Some(("refresh", Ok(None))));
    }

    #[test]
    fn a_command_is_not_repeated_in_another_session_and_an_outcome_waits_for_the_mirror() {
        let mut outbox = two_commands();
        assert_eq!([send(&mut outbox, 7), send(&mut outbox, 8)], [Some(1), Some(2)]);
        assert_eq!(outbox.next_ended(0, Time(1)), Some(("first", Err(SharingError::Unknown))));
        outbox.answer(Ok(None), 5, Time(1));
        assert_eq!(outbox.next_ended(4, Time(2)), None);
        assert_eq!(outbox.next_ended(5, Time(2)), Some(("second", Ok(None))));
    }
}
