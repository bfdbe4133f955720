//! The timers of the actors in one shard.

use nodewright::Bytes;
use nodewright::component::Time;
use nodewright::event::Event;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The pause after a failure doubles from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// An event: the message of a [timer](super::ActorContext::set_timer) was not handled to its end on this node.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct TimerFailed {
    /// The [name](super::Actor::NAME) of the actor's type.
    pub actor: &'static str,
    /// The actor's key.
    pub key: String,
    /// The timer's name.
    pub name: String,
    /// The cause, such as a panic, or a state that cannot be loaded or stored.
    pub why: String,
    /// The pause before the next attempt. `None` if the timer is used up: see
    /// [`Actors::retry_timers`](super::Actors::retry_timers).
    pub retry_after: Option<Duration>,
}

impl Event for TimerFailed {
    const NAME: &'static str = "timer_failed";
}

/// The key of an actor, and the name of its timer.
type Name = (Arc<str>, Arc<str>);

#[derive(Clone)]
pub(super) struct Timer {
    /// The id of the timer's message. A replaced timer and its successor have different ids.
    pub(super) id: u128,
    pub(super) due: Time,
    pub(super) message: Bytes,
}

/// A timer stays in the table after it has fired, until its message is handled.
#[derive(Default)]
pub(super) struct Timers {
    table: BTreeMap<Name, Timer>,
    unfired: BTreeSet<(Time, Name)>,
    /// The last pause of each timer that has failed.
    pauses: BTreeMap<Name, Duration>,
}

impl Timers {
    /// Sets a timer, or removes it.
    pub(super) fn set(&mut self, name: Name, timer: Option<Timer>) {
        self.pauses.remove(&name);
        if let Some(old) = self.table.remove(&name) {
            self.unfired.remove(&(old.due, name.clone()));
        }
        if let Some(timer) = timer {
            self.unfired.insert((timer.due, name.clone()));
            self.table.insert(name, timer);
        }
    }

    /// Lets a fired timer fire again, with the same id. Returns the pause until then.
    pub(super) fn retry(&mut self, name: Name, now: Time) -> Option<Duration> {
        let pause = self.pauses.get(&name).map_or(FIRST_PAUSE, |last| (2 * *last).min(PAUSE_MAX));
        let timer = Timer { due: now + pause, ..self.table.get(&name)?.clone() };
        self.set(name.clone(), Some(timer));
        self.pauses.insert(name, pause);
        Some(pause)
    }

    /// Returns the number of timers whose messages wait, or are being handled.
    pub(super) fn fired(&self) -> usize {
        self.table.len() - self.unfired.len()
    }

    /// Returns the number of timers whose last attempt has failed.
    pub(super) fn failing(&self) -> usize {
        self.pauses.len()
    }

    /// Lists the timers of one actor.
    pub(super) fn of<'a>(&'a self, key: &'a Arc<str>) -> impl Iterator<Item = (&'a Arc<str>, &'a Timer)> {
        let from = self.table.range((key.clone(), Arc::default())..);
        from.take_while(move |(name, _)| name.0 == *key).map(|(name, timer)| (&name.1, timer))
    }

    /// Returns the timer that fires next.
    pub(super) fn first(&self) -> Option<(&Name, &Timer)> {
        self.table.get_key_value(&self.unfired.first()?.1)
    }

    pub(super) fn fire_first(&mut self) {
        self.unfired.pop_first();
    }
}
