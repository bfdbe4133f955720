//! The timers of the actors in one shard, and the conversion of their times.
//!
//! A timer has a local time, at which it fires, and a stored time in the ledger, by which the next owner schedules and
//! orders it.

use super::retries::{Cause, Retries};
use nodewright::Bytes;
use nodewright::component::Time;
use nodewright::event::Event;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How far the stored time of a timer may still lie in the future when its handler begins. The next owner waits for
/// such timers before it opens the shard.
pub(super) const DELAY_MAX_MS: u64 = 100;
/// A new timer's stored time is compared with that of so many predecessors of the same actor. The earlier ones are
/// already ordered before these.
const PREDECESSORS_MAX: usize = 32;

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
    /// The pause before the next attempt. `None` if there is none: the timer of a durable actor is then
    /// [parked](super::Actors::park_after), and any other timer is lost with the state of its actor.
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
    /// Whether the timer comes from a former owner, so that `due` was computed from the stored time.
    pub(super) is_inherited: bool,
    pub(super) message: Bytes,
}

/// The names of each actor's timers, ordered by a time. One actor can have many thousands.
#[derive(Default)]
struct Order(BTreeSet<(Arc<str>, u64, Arc<str>)>);

impl Order {
    fn insert(&mut self, (key, name): &Name, time: u64) {
        self.0.insert((key.clone(), time, name.clone()));
    }

    fn remove(&mut self, (key, name): &Name, time: u64) {
        let was_listed: bool = self.0.remove(&(key.clone(), time, name.clone()));
        debug_assert!(was_listed, "each timer of the table is listed with its present time");
    }

    /// Lists an actor's timers, with the earliest first.
    fn of<'a>(&'a self, key: &'a Arc<str>) -> impl Iterator<Item = (u64, &'a Arc<str>)> {
        self.0.range((key.clone(), 0, Arc::default())..).take_while(move |it| it.0 == *key).map(|it| (it.1, &it.2))
    }

    /// Lists an actor's timers before this time and name, with the latest first.
    fn before(&self, key: &Arc<str>, time: u64, name: &Arc<str>) -> impl Iterator<Item = &Arc<str>> {
        self.0.range((key.clone(), 0, Arc::default())..(key.clone(), time, name.clone())).rev().map(|it| &it.2)
    }
}

/// A timer stays in the table after it has fired, until its message is handled.
#[derive(Default)]
pub(super) struct Timers {
    table: BTreeMap<Name, Timer>,
    unfired: BTreeSet<(Time, Name)>,
    by_due: Order,
    by_stored_time: Order,
    /// For each timer whose last attempt has failed.
    retries: BTreeMap<Name, Retries>,
}

impl Timers {
    /// Sets a timer, or removes it.
    pub(super) fn set(&mut self, name: Name, timer: Option<Timer>) {
        self.retries.remove(&name);
        if let Some(old) = self.table.remove(&name) {
            self.unfired.remove(&(old.due, name.clone()));
            self.by_due.remove(&name, old.due.0);
            self.by_stored_time.remove(&name, old.due_ms);
        }
        if let Some(timer) = timer {
            self.unfired.insert((timer.due, name.clone()));
            self.by_due.insert(&name, timer.due.0);
            self.by_stored_time.insert(&name, timer.due_ms);
            self.table.insert(name, timer);
        }
    }

    /// Returns the time to store for a new timer. `estimate_ms` alone is too coarse to keep the timer after the actor's
    /// earlier ones.
    pub(super) fn stored_time(&self, key: &Arc<str>, name: &Arc<str>, due: Time, estimate_ms: u64) -> u64 {
        let earlier = self.by_due.before(key, due.0, name).filter(|other| *other != name).take(PREDECESSORS_MAX);
        earlier
            .filter_map(|other| self.get(key, other))
            .map(|timer| timer.due_ms + 1)
            .fold(estimate_ms, u64::max)
            .min(estimate_ms + DELAY_MAX_MS)
    }

    /// Lowers the stored time of a timer that is about to run, so that the next owner would find it overdue and run it
    /// first. Returns the timer if it has changed, and must be stored.
    pub(super) fn promote(&mut self, key: &Arc<str>, name: &Arc<str>, now_ms: u64) -> Option<Timer> {
        let (first_ms, first_name): (u64, &Arc<str>) = self.by_stored_time.of(key).next()?;
        if first_name == name && first_ms <= now_ms + DELAY_MAX_MS {
            return None;
        }
        let due_ms = first_ms.checked_sub(1)?.min(now_ms);
        let name: Name = (key.clone(), name.clone());
        let timer = self.table.get_mut(&name)?;
        self.by_stored_time.remove(&name, timer.due_ms);
        self.by_stored_time.insert(&name, due_ms);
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

    /// Lets a timer that has failed fire again, with the same id. Returns the pause until then, or `None` if the caller
    /// must park the timer.
    pub(super) fn retry(&mut self, name: Name, cause: Cause, park_after: Option<u32>, now: Time) -> Option<Duration> {
        let mut retries = self.retries.remove(&name).unwrap_or_default();
        let pause = retries.fail(cause, park_after, now)?;
        let timer = Timer { due: now + pause, is_inherited: false, ..self.table.get(&name)?.clone() };
        self.set(name.clone(), Some(timer));
        self.retries.insert(name, retries);
        Some(pause)
    }

    /// Returns the number of timers whose messages wait, or are being handled.
    pub(super) fn fired(&self) -> usize {
        self.table.len() - self.unfired.len()
    }

    /// Returns the number of timers whose last attempt has failed.
    pub(super) fn failing(&self) -> usize {
        self.retries.len()
    }

    pub(super) fn get(&self, key: &Arc<str>, name: &Arc<str>) -> Option<&Timer> {
        self.table.get(&(key.clone(), name.clone()))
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
        let due = self.by_due.of(key).take_while(|(due, _)| *due <= now.0);
        let fired = due.filter_map(|(due, name)| self.unfired.take(&(Time(due), (key.clone(), name.clone()))));
        fired.map(|(_, name)| (name.1.clone(), self.table[&name].clone())).collect()
    }
}

/// Converts between this node's clock and the time of the replicated state machine, in which timers are stored.
///
/// One command serves as the reference: the log gave it the time `machine` at some local moment between `proposed_at`
/// and `decided_at`. Each conversion assumes the end of this interval that makes a timer fire later, never earlier.
#[derive(Clone, Copy, Default)]
pub(super) struct Clock {
    pub(super) machine: Duration,
    /// The state machine's time at this node's last command. That time never goes back, so no later owner starts at an
    /// earlier one, whatever the wall clocks say.
    pub(super) logged: Duration,
    pub(super) proposed_at: Time,
    pub(super) decided_at: Time,
}

impl Clock {
    /// Returns this clock, moved forward if it lags behind the fact that the state machine had reached `machine` at
    /// `now`. Use the result only for [`Clock::to_local`].
    pub(super) fn at_least(self, machine: Duration, now: Time) -> Self {
        let is_behind = self.machine + now.since(self.decided_at) < machine;
        if is_behind { Clock { machine, decided_at: now, ..self } } else { self }
    }

    pub(super) fn to_local(self, machine_ms: u64) -> Time {
        self.decided_at + Duration::from_millis(machine_ms).saturating_sub(self.machine)
    }

    /// Returns a lower bound of the time of the state machine at `now`.
    pub(super) fn reached_ms(self, now: Time) -> u64 {
        (self.machine + now.since(self.decided_at)).as_millis() as u64
    }

    pub(super) fn to_machine_ms(self, local: Time) -> u64 {
        // The time of the machine is rounded down, and a timer must not fire early.
        (self.machine + local.since(self.proposed_at)).as_millis() as u64 + 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_timers_of_an_actor_are_stored_and_fired_in_their_order() {
        let (mut timers, keys) = (Timers::default(), ["a", "b"].map(Arc::<str>::from));
        let name = |number: u64| Arc::<str>::from((999 - number).to_string());
        for (number, key) in (0..90).flat_map(|number| keys.iter().map(move |key| (number, key))) {
            let due_ms = timers.stored_time(key, &name(number), Time(number), 1000);
            assert_eq!(due_ms, 1000 + number);
            let timer =
                Timer { id: number.into(), due: Time(number), due_ms, is_inherited: false, message: Bytes::new() };
            timers.set((key.clone(), name(number)), Some(timer));
        }
        let promoted = [0, 7, 7, 0].map(|number| timers.promote(&keys[1], &name(number), 2000).map(|it| it.due_ms));
        assert_eq!(promoted, [None, Some(999), None, Some(998)]);
        timers.set((keys[1].clone(), name(0)), None);
        for (now, ids) in [(49, 1..50), (200, 50..90)] {
            assert!(timers.fire(&keys[1], Time(now)).iter().map(|(_, timer)| timer.id).eq(ids));
        }
        assert_eq!(timers.fired(), 89);
    }
}
