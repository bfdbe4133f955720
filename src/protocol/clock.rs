//! Logical clocks, which relate events without a shared physical clock.
//!
//! - [`Lamport`]: one counter per node; if one event happened before another,
//!   its reading is smaller. The reverse does not hold.
//! - [`VectorClock`]: one counter per incarnation. Captures exactly the happened-before relation, a partial order.
//! - [`Clocks`]: the clocks of one node, shared by all components that create timestamps.
//! - [`LamportClock`], [`VectorTime`]: the components through which users read the clocks.
//!
//! Clocks do not affect the delivery order. Causal delivery uses its own broadcast counters
//! ([`super::ordering::causal`]).
//!
//! Sources: Lamport, *Time, Clocks, and the Ordering of Events in a Distributed System*, 1978, implementation rules IR1
//! and IR2; Fidge 1988; Mattern, *Virtual Time and Global States of Distributed Systems*, 1989.

use crate::base::error::{CallError, Fault};
use crate::base::id::{Incarnation, IncarnationNumber, NodeId};
use crate::component::{
    Answers, Call, Context, Input, Inspection, Manifest, NetComponent, Reply, RestartPolicy, RunMode, Timestamps,
};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A Lamport time: a lower bound on the number of events known to the node.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
pub struct Lamport(pub u64);

impl Lamport {
    /// Counts `events` local events and returns the time of the first event. The others have consecutive times.
    pub fn tick(&mut self, events: u32) -> u64 {
        let first = self.0.saturating_add(1);
        self.0 = self.0.saturating_add(u64::from(events));
        first
    }

    /// Counts a received message. The new time is greater than both the old time and `stamp`.
    pub fn observe(&mut self, stamp: u64) {
        self.0 = self.0.max(stamp).saturating_add(1);
    }
}

/// A vector time. Two times compare only if one happened before the other;
/// concurrent ones do not, which is why there is no total order here.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug, Serialize, Deserialize)]
pub struct VectorClock {
    entries: BTreeMap<Incarnation, u64>,
}

impl VectorClock {
    /// How many events of `incarnation` this time includes.
    pub fn get(&self, incarnation: Incarnation) -> u64 {
        self.entries.get(&incarnation).copied().unwrap_or(0)
    }

    /// Counts `events` events of `incarnation`.
    pub fn tick(&mut self, incarnation: Incarnation, events: u32) {
        let entry = self.entries.entry(incarnation).or_insert(0);
        *entry = entry.saturating_add(u64::from(events));
    }

    /// Raises the entry of `incarnation` to `count`.
    pub fn raise(&mut self, incarnation: Incarnation, count: u64) {
        if count > 0 {
            let entry = self.entries.entry(incarnation).or_insert(0);
            *entry = count.max(*entry);
        }
    }

    /// Raises every entry to at least that of `other`.
    pub fn merge(&mut self, other: &VectorClock) {
        for (incarnation, count) in &other.entries {
            self.raise(*incarnation, *count);
        }
    }

    /// Drops the entries of incarnations for which `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(Incarnation) -> bool) {
        self.entries.retain(|incarnation, _| keep(*incarnation));
    }

    /// Returns the entries, ordered by incarnation.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = (Incarnation, u64)> {
        self.entries.iter().map(|(incarnation, count)| (*incarnation, *count))
    }

    fn within(&self, other: &VectorClock) -> bool {
        self.entries.iter().all(|(incarnation, count)| *count <= other.get(*incarnation))
    }
}

impl FromIterator<(Incarnation, u64)> for VectorClock {
    fn from_iter<I: IntoIterator<Item = (Incarnation, u64)>>(entries: I) -> Self {
        let mut clock = VectorClock::default();
        for (incarnation, count) in entries {
            clock.raise(incarnation, count);
        }
        clock
    }
}

impl PartialOrd for VectorClock {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        match (self.within(other), other.within(self)) {
            (true, true) => Some(Ordering::Equal),
            (true, false) => Some(Ordering::Less),
            (false, true) => Some(Ordering::Greater),
            (false, false) => None,
        }
    }
}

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

/// Counts this many local events, then returns the Lamport time. `TickLamport(0)` only reads.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct TickLamport(pub u32);

impl Call for TickLamport {
    type To = LamportClock;
    type Reply = Lamport;
    type Error = CallError;
}

/// Counts this many local events, then returns the vector time. `TickVector(0)` only reads.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct TickVector(pub u32);

impl Call for TickVector {
    type To = VectorTime;
    type Reply = VectorClock;
    type Error = CallError;
}

/// The component `lamport_clock`: answers [`TickLamport`].
#[derive(Debug)]
pub struct LamportClock {
    clocks: Clocks,
}

impl LamportClock {
    /// Reads from `clocks`, which the node's delivery components share.
    pub fn new(clocks: Clocks) -> Self {
        LamportClock { clocks }
    }
}

/// The component `vector_clock`: answers [`TickVector`].
#[derive(Debug)]
pub struct VectorTime {
    clocks: Clocks,
}

impl VectorTime {
    /// Reads from `clocks`, which the node's delivery components share.
    pub fn new(clocks: Clocks) -> Self {
        VectorTime { clocks }
    }
}

fn clock_manifest(name: &'static str, provides: &'static str, guarantee: &'static str) -> Manifest {
    Manifest {
        provides: vec![provides],
        run_mode: RunMode::Inline,
        restart_policy: RestartPolicy::RestartComponent,
        guarantee,
        ..Manifest::new(name)
    }
}

impl Answers<TickLamport> for LamportClock {
    fn answer(&mut self, TickLamport(events): TickLamport, reply: Reply<TickLamport>, cx: &mut Context<'_, Self>) {
        if events > 0 {
            self.clocks.local(events);
        }
        reply.send(Ok(self.clocks.lamport().unwrap_or_default()), cx);
    }
}

impl NetComponent for LamportClock {
    const NAME: &'static str = "lamport_clock";
    type Message = ();
    type Signal = ();

    fn manifest(&self) -> Manifest {
        clock_manifest(Self::NAME, "clock.lamport", "what happened before has a smaller time; no failure assumption")
    }

    fn handle(&mut self, input: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let Input::Started(boot) = input {
            self.clocks.begin(boot.me);
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("time", self.clocks.lamport().unwrap_or_default().0);
    }
}

impl Answers<TickVector> for VectorTime {
    fn answer(&mut self, TickVector(events): TickVector, reply: Reply<TickVector>, cx: &mut Context<'_, Self>) {
        if events > 0 {
            self.clocks.local(events);
        }
        reply.send(Ok(self.clocks.vector().unwrap_or_default()), cx);
    }
}

impl NetComponent for VectorTime {
    const NAME: &'static str = "vector_clock";
    type Message = ();
    type Signal = ();

    fn manifest(&self) -> Manifest {
        clock_manifest(Self::NAME, "clock.vector", "times compare exactly as events happened; no failure assumption")
    }

    fn handle(&mut self, input: Input<'_, Self>, _: &mut Context<'_, Self>) -> Result<(), Fault> {
        if let Input::Started(boot) = input {
            self.clocks.begin(boot.me);
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        for (incarnation, count) in self.clocks.vector().unwrap_or_default().entries() {
            into.row(incarnation.to_string(), count);
        }
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(vector_clock: VectorClock);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{Incarnation, NodeId};
    use crate::base::time::Time;
    use crate::component::{
        Adapter, AnyCall, AnyComponent, ComponentEffect, Effects, ErasedInput, ReplyTo, StartInfo, Token,
    };

    #[test]
    fn what_happened_before_has_the_smaller_time() {
        let (mut a, mut b) = (Lamport::default(), Lamport::default());
        let first = a.tick(3);
        assert_eq!(first, 1);
        b.observe(first + 2);
        let answer = b.tick(1);
        assert!(answer > first + 2);
        a.observe(answer);
        assert!(a.0 > answer);
    }

    #[test]
    fn a_stamp_at_the_end_of_time_does_not_overflow() {
        let mut clock = Lamport::default();
        clock.observe(u64::MAX);
        assert_eq!(clock.tick(7), u64::MAX);
    }

    #[test]
    fn concurrent_times_do_not_compare() {
        let (mut a, mut b) = (VectorClock::default(), VectorClock::default());
        a.tick(incarnation(1, 1), 1);
        b.tick(incarnation(2, 1), 1);
        assert_eq!(a.partial_cmp(&b), None);
        let before = b.clone();
        b.merge(&a);
        b.tick(incarnation(2, 1), 1);
        assert!(a < b && before < b);
        assert_eq!(b.partial_cmp(&b.clone()), Some(Ordering::Equal));
    }

    #[test]
    fn a_zero_entry_is_no_entry() {
        let with: VectorClock = [(incarnation(1, 1), 0)].into_iter().collect();
        assert_eq!(with, VectorClock::default());
    }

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

    #[test]
    fn users_read_and_tick() {
        let mut clock = Adapter::new(LamportClock::new(Clocks::new(true, true)), 1);
        let mut out = Effects::default();
        let boot = StartInfo { me: Incarnation::new(NodeId(1), 1), name: "a".into(), voters: 1, voter: true };
        let reply_to = ReplyTo { component: ReplyTo::USER, token: Token(1) };
        clock.step(ErasedInput::Started(boot), Time::ZERO, &mut out).expect("no fault");
        let call = ErasedInput::Call { call: AnyCall::new(TickLamport(3)), reply_to, deadline: Time::ZERO };
        clock.step(call, Time::ZERO, &mut out).expect("no fault");
        let Some(ComponentEffect::Reply(_, value)) = out.list.pop() else { panic!("no answer") };
        assert_eq!(value.downcast_ref::<Result<Lamport, CallError>>(), Some(&Ok(Lamport(3))));
    }
}
