//! Queues of asynchronous calls that wait for room in a mailbox, or for the end of a restart. The calls to one
//! component are sent in their order.
//!
//! Whichever waiting future is polled sends the calls of the whole queue. So a future that is never polled again does
//! not block the others.
//!
//! **Bound.** Each entry belongs to a future, and is removed when that future is dropped.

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
    /// The call has failed, and the receiver holds the error. The call is returned so that it is dropped outside of the
    /// lock.
    Refused(AnswerReceiver, AnyCall),
    Later(AnyCall),
}

/// One queue for each component.
#[derive(Default)]
pub(super) struct CallQueues {
    /// Whether any call waits. Most calls read only this flag, and take no lock.
    has_calls: AtomicBool,
    calls: Mutex<QueuedCalls>,
}

#[derive(Default)]
struct QueuedCalls {
    last_number: u64,
    /// The calls that have not been sent yet, each with its deadline.
    waiting: BTreeMap<Ticket, (AnyCall, Time)>,
    sent: BTreeMap<Ticket, AnswerReceiver>,
}

/// A call's position in its queue. If this is dropped, the call is not sent any more.
pub(super) struct QueuedCall {
    queues: Arc<CallQueues>,
    ticket: Ticket,
}

impl CallQueues {
    fn calls(&self) -> MutexGuard<'_, QueuedCalls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether calls to `component` are waiting, so that a new one must queue behind them.
    pub(super) fn has_calls(&self, component: Kind) -> bool {
        self.has_calls.load(Ordering::SeqCst) && self.calls().first(component).is_some()
    }

    pub(super) fn enter(self: &Arc<Self>, call: AnyCall, deadline: Time) -> QueuedCall {
        let mut calls = self.calls();
        calls.last_number += 1;
        let ticket: Ticket = (call.to(), calls.last_number);
        calls.waiting.insert(ticket, (call, deadline));
        self.has_calls.store(true, Ordering::SeqCst);
        QueuedCall { queues: self.clone(), ticket }
    }

    /// Passes the calls of a queue to `send`, until one has to wait. `send` runs under the lock, so it must run no
    /// component.
    pub(super) fn advance(&self, component: Kind, mut send: impl FnMut(AnyCall, Time) -> Attempt) {
        // Dropping a call runs the user's code, so the refused calls are kept here until the lock is released.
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

impl QueuedCalls {
    fn first(&self, component: Kind) -> Option<Ticket> {
        self.waiting.range((component, 0)..=(component, u64::MAX)).next().map(|(ticket, _)| *ticket)
    }
}

impl QueuedCall {
    /// Returns the receiver of the answer, if the call has been sent.
    pub(super) fn take_answer(&self) -> Option<AnswerReceiver> {
        self.queues.calls().sent.remove(&self.ticket)
    }

    /// Leaves the queue. Returns the receiver of the answer if another future has just sent the call.
    pub(super) fn leave(&self) -> Option<AnswerReceiver> {
        let mut calls = self.queues.calls();
        let (_unsent, answered) = (calls.waiting.remove(&self.ticket), calls.sent.remove(&self.ticket));
        self.queues.has_calls.store(!calls.waiting.is_empty(), Ordering::SeqCst);
        // Dropping `_unsent` runs the user's code, so release the lock first.
        drop(calls);
        answered
    }
}

impl Drop for QueuedCall {
    fn drop(&mut self) {
        self.leave();
    }
}
