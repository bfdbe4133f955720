//! Calls that wait because their component is not ready.

use super::call::AnyCall;
use super::effect::{Outbox, ReplyTo};
use super::timers::TimerId;
use crate::base::error::CallError;
use crate::base::time::Time;
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

/// The timer for the earliest deadline. Components number their timers from 0.
pub(super) const DEADLINE: TimerId = TimerId(u64::MAX);
/// Maximum number of waiting calls. Further calls are answered with `NotReady` at once.
const PARKED_MAX: usize = 4096;

struct ParkedCall {
    /// The lock is never contended: it lets models share components between threads.
    call: Mutex<AnyCall>,
    reply_to: ReplyTo,
    deadline: Time,
}

/// Accesses a call through an exclusive reference, without locking.
fn question(call: &mut Mutex<AnyCall>) -> &mut AnyCall {
    call.get_mut().unwrap_or_else(PoisonError::into_inner)
}

/// Waiting calls in arrival order.
#[derive(Default)]
pub(super) struct ParkedCalls(VecDeque<ParkedCall>);

impl ParkedCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Keeps a call until the component is ready.
    pub(super) fn add(&mut self, call: AnyCall, reply_to: ReplyTo, deadline: Time, out: &mut dyn Outbox) {
        if self.0.len() >= PARKED_MAX {
            return out.reply(reply_to, call.refusal(CallError::NotReady));
        }
        let earliest = self.earliest();
        self.0.push_back(ParkedCall { call: Mutex::new(call), reply_to, deadline });
        if earliest.is_none_or(|earliest| deadline < earliest) {
            out.timer(DEADLINE, Some(deadline));
        }
    }

    /// Returns the oldest call.
    pub(super) fn next(&mut self, out: &mut dyn Outbox) -> Option<(AnyCall, ReplyTo, Time)> {
        let ParkedCall { call, reply_to, deadline } = self.0.pop_front()?;
        if self.0.is_empty() {
            out.timer(DEADLINE, None);
        }
        Some((call.into_inner().unwrap_or_else(PoisonError::into_inner), reply_to, deadline))
    }

    /// Answers the calls whose deadline has passed.
    pub(super) fn expire(&mut self, now: Time, out: &mut dyn Outbox) {
        self.0.retain_mut(|it| {
            let expired = it.deadline <= now;
            if expired {
                out.reply(it.reply_to, question(&mut it.call).refusal(CallError::NotReady));
            }
            !expired
        });
        if let Some(earliest) = self.earliest() {
            out.timer(DEADLINE, Some(earliest));
        }
    }

    /// Answers all calls with `error`.
    pub(super) fn refuse_all(&mut self, error: &CallError, out: &mut dyn Outbox) {
        for mut it in self.0.drain(..) {
            out.reply(it.reply_to, question(&mut it.call).refusal(error.clone()));
        }
    }

    fn earliest(&self) -> Option<Time> {
        self.0.iter().map(|it| it.deadline).min()
    }
}
