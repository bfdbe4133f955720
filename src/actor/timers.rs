//! The timers of the actors in one shard.

use super::clock::Clock;
use nodewright::Bytes;
use nodewright::component::Time;
use nodewright::event::Event;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The pause after a failure doubles from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// How far the stored time of a running timer may lie ahead. The next owner waits for such timers.
pub(super) const DELAY_MAX_MS: u64 = 100;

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
    /// The stored time, by which the next owner orders the timers. A new timer gets it from [`Timers::stored_time`].
    pub(super) due_ms: u64,
    /// Whether `due` was computed from the stored time.
    pub(super) is_inherited: bool,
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

    /// Returns the time to store for a new timer. `estimate_ms` is too coarse to keep it behind the actor's earlier ones.
    pub(super) fn stored_time(&self, key: &Arc<str>, name: &Arc<str>, due: Time, estimate_ms: u64) -> u64 {
        let earlier = self.of(key).filter(|(other, timer)| *other != name && (timer.due, *other) < (due, name));
        earlier.map(|(_, timer)| timer.due_ms + 1).fold(estimate_ms, u64::max).min(estimate_ms + DELAY_MAX_MS)
    }

    /// Makes sure that the next owner would find a due timer overdue, and first. Returns the timer if that has changed it.
    pub(super) fn promote(&mut self, key: &Arc<str>, name: &Arc<str>, now_ms: u64) -> Option<Timer> {
        let (first_name, first) = self.of(key).min_by_key(|(_, timer)| timer.due_ms)?;
        if first_name == name && first.due_ms <= now_ms + DELAY_MAX_MS {
            return None;
        }
        let due_ms = first.due_ms.checked_sub(1)?.min(now_ms);
        let timer = self.table.get_mut(&(key.clone(), name.clone()))?;
        timer.due_ms = due_ms;
        Some(timer.clone())
    }

    /// Brings the inherited timers forward, after the cluster's time has jumped ahead.
    pub(super) fn catch_up(&mut self, clock: Clock, now: Time) {
        let unfired = self.unfired.iter().map(|(_, name)| (name.clone(), self.table[name].clone()));
        for (rank, (name, timer)) in (0..).zip(Vec::from_iter(unfired.filter(|(_, timer)| timer.is_inherited))) {
            let due = Some(clock.to_local(timer.due_ms)).filter(|due| *due > now).unwrap_or(Time(rank).min(now));
            self.set(name, Some(Timer { due: due.min(timer.due), ..timer }));
        }
    }

    /// Lets a fired timer fire again, with the same id. Returns the pause until then.
    pub(super) fn retry(&mut self, name: Name, now: Time) -> Option<Duration> {
        let pause = self.pauses.get(&name).map_or(FIRST_PAUSE, |last| (2 * *last).min(PAUSE_MAX));
        let timer = Timer { due: now + pause, is_inherited: false, ..self.table.get(&name)?.clone() };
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

    /// Fires the timers of one actor that are due, and returns them with the earliest first.
    pub(super) fn fire(&mut self, key: &Arc<str>, now: Time) -> Vec<(Arc<str>, Timer)> {
        if self.unfired.first().is_none_or(|(due, _)| *due > now) {
            return Vec::new();
        }
        let due = self.of(key).filter(|(_, timer)| timer.due <= now);
        let mut due: Vec<_> = due.map(|(name, timer)| (name.clone(), timer.clone())).collect();
        due.retain(|(name, timer)| self.unfired.remove(&(timer.due, (key.clone(), name.clone()))));
        due.sort_by_key(|(_, timer)| timer.due);
        due
    }
}
