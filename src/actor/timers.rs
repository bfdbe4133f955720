//! The timers of the actors in one shard.

use nodewright::Bytes;
use nodewright::component::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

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
}

impl Timers {
    /// Sets a timer, or removes it.
    pub(super) fn set(&mut self, name: Name, timer: Option<Timer>) {
        if let Some(old) = self.table.remove(&name) {
            self.unfired.remove(&(old.due, name.clone()));
        }
        if let Some(timer) = timer {
            self.unfired.insert((timer.due, name.clone()));
            self.table.insert(name, timer);
        }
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
