//! The active timers of one component.

use std::any::Any;

/// The number by which a driver knows a timer.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TimerId(pub u64);

/// A value that names a timer, and becomes the signal `S` when the timer fires.
trait TimerName<S>: Any + Send + Sync {
    fn signal(self: Box<Self>) -> S;
    /// Copies the name, for exhaustive models.
    fn copy(&self) -> Box<dyn TimerName<S>>;
}

impl<S, T: Into<S> + Clone + Send + Sync + 'static> TimerName<S> for T {
    fn signal(self: Box<Self>) -> S {
        (*self).into()
    }

    fn copy(&self) -> Box<dyn TimerName<S>> {
        Box::new(self.clone())
    }
}

/// Maps the component's names of timers to the driver's numbers.
pub(super) struct NamedTimers<S> {
    set: Vec<(Box<dyn TimerName<S>>, TimerId)>,
    next: u64,
}

impl<S: 'static> NamedTimers<S> {
    pub(super) fn new() -> Self {
        NamedTimers { set: Vec::new(), next: 0 }
    }

    /// Adds a timer. Numbers are never used twice, so a replaced timer that has already fired is recognised.
    pub(super) fn add(&mut self, name: impl Into<S> + Clone + Send + Sync + 'static) -> TimerId {
        let id = TimerId(self.next);
        self.next += 1;
        self.set.push((Box::new(name), id));
        id
    }

    /// Lists the timers whose names have the type `T`.
    pub(super) fn of_type<T: 'static>(&self) -> impl Iterator<Item = (&T, TimerId)> {
        self.set.iter().filter_map(|(name, id)| Some(((&**name as &dyn Any).downcast_ref()?, *id)))
    }

    pub(super) fn find<T: PartialEq + 'static>(&self, name: &T) -> Option<TimerId> {
        self.of_type::<T>().find(|(set, _)| *set == name).map(|(_, id)| id)
    }

    /// Removes a timer and returns its signal. Returns `None` if the timer was cancelled or replaced.
    pub(super) fn remove(&mut self, id: TimerId) -> Option<S> {
        let at = self.set.iter().position(|(_, set)| *set == id)?;
        Some(self.set.swap_remove(at).0.signal())
    }
}

impl<S: 'static> Clone for NamedTimers<S> {
    fn clone(&self) -> Self {
        NamedTimers { set: self.set.iter().map(|(name, id)| ((**name).copy(), *id)).collect(), next: self.next }
    }
}
