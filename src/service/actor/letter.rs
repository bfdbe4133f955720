//! A message in a mailbox, and what its handler gets.

use super::definition::Actor;
use super::holds::{Hold, ScopedKey};
use super::ledger::Receipt;
use super::mail::{Number, StoredMessage};
use super::origin::{Origin, SURELY_HELD};
use super::settings::Limits;
use super::storage::{Caller, UsedKey};
use super::timers::Timer;
use super::turn::{Input, InputKind, OverBudget};
use super::wire::{hash, mix};
use nodewright::component::Time;
use std::sync::Arc;
use std::time::Duration;

/// Counted for each waiting message, beside its content.
const LETTER_BYTES: usize = 192;
/// A caller may retry within the life of its idempotency key, and that call may last for this time.
const CALL_MINUTES: u32 = 10;

pub(super) struct Letter {
    pub(super) source: Source,
    pub(super) kind: InputKind,
    pub(super) message: Arc<[u8]>,
    pub(super) deadline: Time,
    /// The holds for its idempotency key, and for those that its handler uses.
    pub(super) holds: Box<[Hold]>,
    /// See [`Rider::grace_ms`](super::wire::Rider::grace_ms).
    pub(super) grace_ms: Option<u32>,
    /// The number of handlers that wait for this letter, as far as it is known.
    pub(super) depth: u8,
}

pub(super) enum Source {
    Call(Caller),
    Timer { name: Arc<str>, id: u128 },
    Stored { number: Number, id: u128 },
}

impl Letter {
    pub(super) fn of_timer(name: Arc<str>, timer: &Timer) -> Self {
        let source = Source::Timer { name, id: timer.id };
        let message = timer.message[..].into();
        Letter::uncalled(source, InputKind::Timer, message)
    }

    pub(super) fn of_stored(number: Number, id: u128, message: &StoredMessage) -> Self {
        Letter::uncalled(Source::Stored { number, id }, InputKind::Stored, message.body[..].into())
    }

    fn uncalled(source: Source, kind: InputKind, message: Arc<[u8]>) -> Self {
        Letter { source, kind, message, deadline: Time(u64::MAX), holds: Box::default(), grace_ms: None, depth: 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        LETTER_BYTES + self.message.len() + size_of_val(&*self.holds)
    }

    pub(super) fn caller(&self) -> Option<Caller> {
        if let Source::Call(caller) = self.source { Some(caller) } else { None }
    }

    /// Returns whether the letter is surely new.
    pub(super) fn is_plain(&self) -> bool {
        matches!(&self.source, Source::Call((_, head)) if !head.may_have_twin())
    }

    /// Returns whether a stored timer or message holds the idempotency key of this call.
    pub(super) fn has_key_of_timer(&self) -> bool {
        self.caller().is_some_and(|(_, head)| head.idempotency_key.is_some())
            && self.holds.iter().any(|hold| hold.timer.is_some())
    }

    pub(super) fn scoped_key(&self, key: &str) -> Option<ScopedKey> {
        self.caller()?.1.idempotency_key.map(|id| (hash(key.as_bytes()), id))
    }

    /// Returns the holds of the callers, each for at least this time. That of a timer lasts while the timer is stored.
    fn holds_for(&self, minutes: u32) -> Vec<Hold> {
        let longer = |hold: &Hold| Hold { minutes: hold.minutes.max(minutes), ..*hold };
        self.holds.iter().map(|hold| if hold.timer.is_some() { *hold } else { longer(hold) }).collect()
    }

    /// The callers may repeat the letter for so many `minutes`.
    pub(super) fn used_key(&self, key: ScopedKey, receipt: Receipt, minutes: u32) -> Box<UsedKey> {
        Box::new(UsedKey { key, receipt, holds: self.holds_for(minutes) })
    }

    /// Describes how the handler of this letter can come to run again.
    fn origin<A: Actor>(&self, key_minutes: u32, now: Time) -> Arc<Origin> {
        let holder = hash(A::NAME.as_bytes());
        match &self.source {
            Source::Timer { id, .. } | Source::Stored { id, .. } => {
                Origin::new(&[], Hold { holder, timer: Some(*id as u64), minutes: 0 }, None)
            }
            Source::Call((_, head)) => {
                let minutes = u32::try_from(self.deadline.since(now).as_secs().div_ceil(60)).unwrap_or(u32::MAX);
                let life = if head.idempotency_key.is_some() { key_minutes + CALL_MINUTES } else { 0 };
                // An outage of this type stops the ageing of a key only while this type holds it.
                let minutes = self.holds.iter().map(|hold| hold.minutes).fold(minutes.saturating_add(life), u32::max);
                let grace = self.grace_ms.map_or(SURELY_HELD, |ms| Duration::from_millis(ms.into()));
                // A retry with an idempotency key looks like a first call.
                let safe_until = head.may_have_twin().then(|| self.deadline + grace);
                Origin::new(&self.holds_for(minutes), Hold { holder, timer: None, minutes }, safe_until)
            }
        }
    }

    pub(super) fn input<A: Actor>(
        &self,
        limits: &Limits,
        over_budget: Option<Box<OverBudget>>,
        may_send: bool,
        now: Time,
    ) -> Input {
        let (id, wants_answer) = match &self.source {
            Source::Timer { id, .. } | Source::Stored { id, .. } => (*id, false),
            Source::Call((sender, head)) => {
                let session = u128::from(mix(mix(sender.node.0) ^ sender.number.0));
                let id = session << 64 | u128::from(head.ticket.shard) << 48 | u128::from(head.ticket.number);
                (head.idempotency_key.unwrap_or(id), !head.is_tell)
            }
        };
        let has_idempotency_key = self.caller().is_some_and(|(_, head)| head.idempotency_key.is_some());
        let may_run_again: bool = limits.is_durable || has_idempotency_key || !self.holds.is_empty();
        let origin = may_run_again.then(|| self.origin::<A>(limits.key_minutes, now));
        let (message, deadline, kind, depth) = (self.message.clone(), self.deadline, self.kind, self.depth);
        Input { message, id, deadline, kind, depth, may_send, wants_answer, has_idempotency_key, origin, over_budget }
    }
}
