//! Reads that pass a state machine to a closure, for queries and results that need no encoding.

use super::calls::Consistency;
use super::message::QueryReply;
use super::state::ReplicatedState;
use super::state_image::StateImage;
use super::state_machine::{QueryOutcome, StateMachine};
use crate::base::error::CallError;
use crate::base::error::texts::NO_MACHINE;
use crate::base::id::Kind;
use crate::component::with_type;
use bytes::Bytes;
use std::sync::{Arc, Mutex, PoisonError};

/// Returns `None` if the state has no such machine.
type StateRead = Arc<dyn Fn(&ReplicatedState) -> Option<QueryOutcome> + Send + Sync>;

/// What a [`Visit`] runs.
#[derive(Clone)]
pub(super) struct Visitor {
    pub(super) run: StateRead,
    /// The name of the user's closure that `run` calls, for the warning if it is slow.
    pub(super) closure: Option<&'static str>,
}

/// Runs a closure on the state machine of a channel, when a query would be answered.
pub struct Visit {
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
        Visit::of_state(level, move |state| with_type(state.machine(channel)?).map(read))
    }

    /// Returns a call that works like a [`Query`](super::Query), with `answer` in place of [`StateMachine::query`]. So the
    /// log's thread need not decode a query that is costly to parse.
    pub fn query<M: StateMachine>(
        channel: Kind,
        level: Consistency,
        answer: impl Fn(&M, u64) -> QueryOutcome + Send + Sync + 'static,
    ) -> Self {
        let run = Arc::new(move |state: &ReplicatedState| {
            let machine = state.machine(channel)?;
            let machine = machine.wrapped().unwrap_or(machine);
            // While a log of the first release is replayed, the machine has another type, and answers no queries.
            Some(with_type(machine).map_or(QueryOutcome::NotYet, |it| answer(it, state.applied)))
        });
        Visit { level, visitor: Visitor { run, closure: None } }
    }

    /// Returns the call that copies the state of all machines, with everything that was acknowledged before.
    pub fn image() -> (Self, Visited<StateImage>) {
        Visit::of_state(Consistency::Linearizable, |state| Some(StateImage::of(state)))
    }

    /// Names the user's closure that the call runs. The log then warns if that closure holds it up.
    pub(crate) fn of_closure(mut self, name: &'static str) -> Self {
        self.visitor.closure = Some(name);
        self
    }

    fn of_state<R: Send + 'static>(
        level: Consistency,
        read: impl FnOnce(&ReplicatedState) -> Option<R> + Send + 'static,
    ) -> (Self, Visited<R>) {
        let (read, result) = (Mutex::new(Some(read)), Visited(Arc::default()));
        let place = result.0.clone();
        let run = Arc::new(move |state: &ReplicatedState| {
            let read = read.lock().unwrap_or_else(PoisonError::into_inner).take();
            let value = read.and_then(|read| read(state));
            *place.lock().unwrap_or_else(PoisonError::into_inner) = value;
            Some(QueryOutcome::Now(Bytes::new()))
        });
        (Visit { level, visitor: Visitor { run, closure: None } }, result)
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
        value.ok_or_else(|| CallError::Refused(NO_MACHINE.into()))
    }
}

impl<R> Clone for Visited<R> {
    fn clone(&self) -> Self {
        Visited(self.0.clone())
    }
}
