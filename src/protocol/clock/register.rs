//! The logical clocks of one node, shared between its components.

use super::{Lamport, VectorClock};
use crate::base::id::{Incarnation, IncarnationNumber, NodeId};
use crate::component::Timestamps;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A node's logical clocks. Clones share their state. The default value has no clocks and creates empty timestamps.
///
/// All delivery components and the user must see the same clock. A lock is cheaper than calling a clock component:
/// it is held for a few nanoseconds, once per batch.
#[derive(Clone, Default)]
pub struct Clocks {
    shared: Option<Arc<Mutex<ClockState>>>,
}

#[derive(Default)]
struct ClockState {
    me: Option<Incarnation>,
    lamport: Option<Lamport>,
    vector: Option<VectorClock>,
    /// Highest ended incarnation number per node. Vector entries up to this number are ignored.
    ended: BTreeMap<NodeId, IncarnationNumber>,
}

impl Clocks {
    /// Creates a node's clocks. The flags enable the Lamport clock and the vector clock.
    pub fn new(lamport: bool, vector: bool) -> Self {
        let register = ClockState {
            lamport: lamport.then(Lamport::default),
            vector: vector.then(VectorClock::default),
            ..ClockState::default()
        };
        Clocks { shared: (lamport || vector).then(|| Arc::new(Mutex::new(register))) }
    }

    /// Resets the clocks to zero if `me` is a new incarnation. Repeated calls have no effect.
    pub fn begin(&self, me: Incarnation) {
        if let Some(mut register) = self.lock()
            && register.me != Some(me)
        {
            *register = ClockState {
                me: Some(me),
                lamport: register.lamport.map(|_| Lamport::default()),
                vector: register.vector.is_some().then(VectorClock::default),
                ended: BTreeMap::new(),
            };
        }
    }

    /// Counts the broadcast of `messages` messages by this node and returns their timestamps.
    pub fn stamp(&self, messages: u32) -> Timestamps {
        let Some(mut register) = self.lock() else { return Timestamps::default() };
        let lamport = register.lamport.as_mut().map(|clock| clock.tick(messages));
        let me = register.me;
        let vector = register.vector.as_mut().zip(me).map(|(clock, me)| {
            clock.tick(me, messages);
            clock.entries().collect()
        });
        Timestamps { lamport, vector }
    }

    /// Counts the delivery of a batch of `messages` messages stamped `stamp`.
    pub fn observe(&self, stamp: &Timestamps, messages: u32) {
        let Some(mut register) = self.lock() else { return };
        if let (Some(clock), Some(first)) = (register.lamport.as_mut(), stamp.lamport) {
            clock.observe(first.saturating_add(u64::from(messages.saturating_sub(1))));
        }
        let ClockState { vector, ended, .. } = &mut *register;
        if let (Some(clock), Some(entries)) = (vector, &stamp.vector) {
            for (incarnation, count) in entries.iter() {
                if ended.get(&incarnation.node).is_none_or(|ended| incarnation.number > *ended) {
                    clock.raise(*incarnation, *count);
                }
            }
        }
    }

    /// Counts `events` local user events. Returns the first event's Lamport time, if that clock is enabled.
    pub fn local(&self, events: u32) -> Option<u64> {
        self.stamp(events).lamport
    }

    /// Permanently drops the vector entries of the ended `incarnation` and of its node's earlier incarnations.
    pub fn forget(&self, incarnation: Incarnation) {
        let Some(mut register) = self.lock() else { return };
        let ended = register.ended.entry(incarnation.node).or_default();
        *ended = incarnation.number.max(*ended);
        if let Some(clock) = register.vector.as_mut() {
            clock.retain(|entry| entry.node != incarnation.node || entry.number > incarnation.number);
        }
    }

    /// The Lamport time now, if there is such a clock.
    pub fn lamport(&self) -> Option<Lamport> {
        self.lock()?.lamport
    }

    /// The vector time now, if there is such a clock.
    pub fn vector(&self) -> Option<VectorClock> {
        self.lock()?.vector.clone()
    }

    fn lock(&self) -> Option<MutexGuard<'_, ClockState>> {
        // The code under the lock cannot panic, so the state is consistent even if the lock is poisoned.
        self.shared.as_ref().map(|shared| shared.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl fmt::Debug for Clocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clocks").field("lamport", &self.lamport()).field("vector", &self.vector()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn incarnation(n: u64, incarnation_number: u64) -> Incarnation {
        Incarnation::new(NodeId(n), incarnation_number)
    }

    #[test]
    fn stamps_follow_causality() {
        let (a, b) = (Clocks::new(true, true), Clocks::new(true, true));
        a.begin(incarnation(1, 1));
        b.begin(incarnation(2, 1));
        let first = a.stamp(10);
        b.observe(&first, 10);
        let second = b.stamp(1);
        assert!(second.lamport > first.lamport.map(|t| t + 9));
        let time =
            |stamp: &Timestamps| stamp.vector.as_ref().expect("stamped").iter().copied().collect::<VectorClock>();
        assert!(time(&first) < time(&second));
    }

    #[test]
    fn an_ended_incarnation_does_not_come_back() {
        let clocks = Clocks::new(false, true);
        clocks.begin(incarnation(1, 1));
        let old = Timestamps { lamport: None, vector: Some(Arc::from([(incarnation(2, 5), 3)])) };
        clocks.observe(&old, 1);
        assert_eq!(clocks.vector().expect("has one").get(incarnation(2, 5)), 3);
        clocks.forget(incarnation(2, 5));
        clocks.observe(&old, 1);
        assert_eq!(clocks.vector().expect("has one").entries().len(), 0);
    }

    #[test]
    fn a_new_incarnation_starts_from_zero_and_no_clock_stamps_nothing() {
        let clocks = Clocks::new(true, false);
        clocks.begin(incarnation(1, 1));
        clocks.local(4);
        clocks.begin(incarnation(1, 1));
        assert_eq!(clocks.lamport(), Some(Lamport(4)));
        clocks.begin(incarnation(1, 2));
        assert_eq!(clocks.lamport(), Some(Lamport(0)));
        assert_eq!(Clocks::default().stamp(3), Timestamps::default());
    }
}
