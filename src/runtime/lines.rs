//! The asynchronous calls that wait for room in a mailbox, or for the end of a restart. They leave in their order.
//!
//! Each waiting future sends the calls of the whole line. So the line also moves past a future that is never polled again.
//!
//! **Bound.** Each entry belongs to a future, and goes with it.

use crate::base::id::Kind;
use crate::base::time::Time;
use crate::component::{AnswerReceiver, AnyCall};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A component, and the number of a call.
type Ticket = (Kind, u64);

/// The result of an attempt to send a call without blocking.
pub(super) enum Attempt {
    Sent(AnswerReceiver),
    /// The answer is the reason.
    Refused(AnswerReceiver, AnyCall),
    Later(AnyCall),
}

/// One line for each component.
#[derive(Default)]
pub(super) struct Lines {
    /// Spares most calls the lock.
    has_calls: AtomicBool,
    calls: Mutex<LinedCalls>,
}

#[derive(Default)]
struct LinedCalls {
    last_number: u64,
    /// With their deadlines.
    waiting: BTreeMap<Ticket, (AnyCall, Time)>,
    sent: BTreeMap<Ticket, AnswerReceiver>,
}

/// A call in its line. If this is dropped, the call is not sent any more.
pub(super) struct Place {
    lines: Arc<Lines>,
    ticket: Ticket,
}

impl Lines {
    fn calls(&self) -> MutexGuard<'_, LinedCalls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a new call to `component` must get in line.
    pub(super) fn has_calls(&self, component: Kind) -> bool {
        self.has_calls.load(Ordering::SeqCst) && self.calls().first(component).is_some()
    }

    pub(super) fn enter(self: &Arc<Self>, call: AnyCall, deadline: Time) -> Place {
        let mut calls = self.calls();
        calls.last_number += 1;
        let ticket: Ticket = (call.to(), calls.last_number);
        calls.waiting.insert(ticket, (call, deadline));
        self.has_calls.store(true, Ordering::SeqCst);
        Place { lines: self.clone(), ticket }
    }

    /// Passes the calls of a line to `send`, until one has to wait. `send` must run no component.
    pub(super) fn advance(&self, component: Kind, mut send: impl FnMut(AnyCall, Time) -> Attempt) {
        // Their destructors are the user's code, so they run after the lock is released.
        let mut refused: Vec<AnyCall> = Vec::new();
        let mut calls = self.calls();
        while let Some((ticket, (call, deadline))) =
            calls.first(component).and_then(|first| calls.waiting.remove_entry(&first))
        {
            match send(call, deadline) {
                Attempt::Sent(answered) => _ = calls.sent.insert(ticket, answered),
                Attempt::Refused(answered, call) => {
                    calls.sent.insert(ticket, answered);
                    refused.push(call);
                }
                Attempt::Later(call) => {
                    calls.waiting.insert(ticket, (call, deadline));
                    break;
                }
            }
        }
        drop(calls);
    }
}

impl LinedCalls {
    fn first(&self, component: Kind) -> Option<Ticket> {
        self.waiting.range((component, 0)..=(component, u64::MAX)).next().map(|(ticket, _)| *ticket)
    }
}

impl Place {
    /// Returns the call's answer if the call has left.
    pub(super) fn take_answer(&self) -> Option<AnswerReceiver> {
        self.lines.calls().sent.remove(&self.ticket)
    }

    /// Leaves the line. Returns the call's answer if another future has just sent it.
    pub(super) fn leave(&self) -> Option<AnswerReceiver> {
        let mut calls = self.lines.calls();
        let (_unsent, answered) = (calls.waiting.remove(&self.ticket), calls.sent.remove(&self.ticket));
        self.lines.has_calls.store(!calls.waiting.is_empty(), Ordering::SeqCst);
        // The call's destructor is the user's code.
        drop(calls);
        answered
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.leave();
    }
}
