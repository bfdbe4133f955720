//! Lets an exhaustive model checker copy, compare and hash components.
//!
//! The comparison covers only data that can affect future behaviour. For example, timer ids always increase and
//! would make every state unique. So the checker compares only which timers are set.

use super::context::ContextState;
use super::parked::ParkedCalls;
use super::timers::TimerId;
use super::{Adapter, NetComponent};
use std::hash::{Hash, Hasher};
use std::ops::{Deref, DerefMut};

/// A component that can be part of a model's state. Equal components must behave identically from then on, and
/// clones must not share mutable data.
///
/// Two open calls are equal if they would return the same signal for an error. So the signal
/// must contain everything that the closure of [`Context::call`](super::Context::call) captured.
pub trait ModelState: NetComponent<Signal: Eq + Hash> + Clone + Eq + Hash {
    /// The type of all timers that the component sets.
    type Timer: Ord + Hash + Clone + 'static;
}

/// A value that comparisons ignore, because it cannot affect future behaviour.
/// Document the reason wherever you use this type.
#[derive(Copy, Clone, Default, Debug)]
pub struct NotCompared<T>(pub T);

impl<T> PartialEq for NotCompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for NotCompared<T> {}

impl<T> Hash for NotCompared<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl<T> Deref for NotCompared<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for NotCompared<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<C: ModelState> Adapter<C> {
    /// Returns the active timers in sorted order, with their ids for
    /// [`ErasedInput::Timer`](super::ErasedInput::Timer). A model has no clock and may fire any timer.
    #[cfg(feature = "lab")]
    pub fn timers(&self) -> Vec<(C::Timer, TimerId)> {
        self.state.sorted_timers().into_iter().map(|(timer, id)| (timer.clone(), id)).collect()
    }
}

impl<C: ModelState> Clone for Adapter<C> {
    fn clone(&self) -> Self {
        assert!(self.parked.is_empty(), "a model calls a component only when it is ready");
        Adapter {
            component: self.component.clone(),
            manifest: self.manifest.clone(),
            state: self.state.clone(),
            members: self.members.clone(),
            me: self.me,
            malformed: self.malformed,
            handled: self.handled,
            consumed: self.consumed.clone(),
            parked: ParkedCalls::default(),
        }
    }
}

impl<C: ModelState> PartialEq for Adapter<C> {
    fn eq(&self, other: &Self) -> bool {
        self.component == other.component
            && self.state == other.state
            && self.members == other.members
            && self.me == other.me
            && self.malformed == other.malformed
            && self.consumed == other.consumed
    }
}

impl<C: ModelState> Eq for Adapter<C> {}

impl<C: ModelState> Hash for Adapter<C> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.component.hash(state);
        self.state.hash(state);
        (self.me, &self.members, self.malformed, &self.consumed).hash(state);
    }
}

impl<C: NetComponent> Clone for ContextState<C> {
    fn clone(&self) -> Self {
        ContextState {
            timers: self.timers.clone(),
            ended: None,
            next_token: self.next_token,
            next_stream: self.next_stream,
            requested: self.requested.clone(),
            waiting: self.waiting.clone(),
            rng: self.rng.clone(),
            scratch: Vec::new(),
        }
    }
}

impl<C: ModelState> ContextState<C> {
    fn sorted_timers(&self) -> Vec<(&C::Timer, TimerId)> {
        let mut timers: Vec<_> = self.timers.of_type().collect();
        timers.sort();
        timers
    }

    fn set(&self) -> Vec<&C::Timer> {
        self.sorted_timers().into_iter().map(|(timer, _)| timer).collect()
    }
}

/// Compares the set of active timers, the state of the random generator, and the signals that open calls would
/// produce if refused. Tokens of disk operations and jobs are part of the component's state. Streams are not modelled.
impl<C: ModelState> PartialEq for ContextState<C> {
    fn eq(&self, other: &Self) -> bool {
        self.set() == other.set()
            && self.next_token == other.next_token
            && self.requested == other.requested
            && self.waiting.refused() == other.waiting.refused()
            && self.rng == other.rng
    }
}

impl<C: ModelState> Hash for ContextState<C> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.set(), self.next_token, &self.requested, self.waiting.refused(), self.rng.get_seed()).hash(state);
    }
}
