//! Reads that pass a state machine to a closure, for results that have no encoding.

use super::calls::Consistency;
use super::message::QueryReply;
use super::state_machine::StateMachine;
use crate::component::with_type;
use crate::error::CallError;
use crate::id::Kind;
use std::sync::{Arc, Mutex, PoisonError};

pub(super) type Visitor = Arc<dyn Fn(&dyn StateMachine) + Send + Sync>;

/// Runs a closure on the state machine of a channel, when a query would be answered.
pub struct Visit {
    pub(super) channel: Kind,
    pub(super) level: Consistency,
    pub(super) visitor: Visitor,
}

/// Receives the result of a [`Visit`]. The log fills it before it answers, so nobody waits for the lock.
pub struct Visited<R>(Arc<Mutex<Option<R>>>);

impl Visit {
    /// Returns the call, and the place of its result.
    pub fn new<M: StateMachine, R: Send + 'static>(
        channel: Kind,
        level: Consistency,
        read: impl FnOnce(&M) -> R + Send + 'static,
    ) -> (Self, Visited<R>) {
        let (read, result) = (Mutex::new(Some(read)), Visited(Arc::default()));
        let place = result.0.clone();
        let visitor = Arc::new(move |machine: &dyn StateMachine| {
            let read = read.lock().unwrap_or_else(PoisonError::into_inner).take();
            let value = read.zip(with_type(machine)).map(|(read, machine)| read(machine));
            *place.lock().unwrap_or_else(PoisonError::into_inner) = value;
        });
        (Visit { channel, level, visitor }, result)
    }
}

impl<R> Visited<R> {
    /// Returns the closure's result, given the answer to the call.
    ///
    /// # Errors
    /// Nothing was read.
    pub fn take(self, answer: Result<QueryReply, CallError>) -> Result<R, CallError> {
        answer?;
        let value = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        value.ok_or_else(|| CallError::Refused(super::NO_MACHINE.into()))
    }
}

impl<R> Clone for Visited<R> {
    fn clone(&self) -> Self {
        Visited(self.0.clone())
    }
}
