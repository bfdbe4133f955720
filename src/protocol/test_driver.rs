//! One component driven by hand, in virtual time: for unit tests of protocols.

use crate::base::codec::{put_item, take_head};
use crate::base::error::Fault;
use crate::base::event::{AnyEvent, Event};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use crate::component::{
    Adapter, Answers, AnyCall, AnyComponent, Call, ComponentEffect, Effects, EndReason, ErasedInput, Lane,
    NetComponent, PeerChange, PeerRole, ReplyTo, StartInfo, TimerId, To, Token,
};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;

/// A component with a virtual clock, its timers and its recorded effects.
pub(crate) struct TestDriver<C: NetComponent> {
    adapter: Adapter<C>,
    out: Effects,
    pub(crate) now: Time,
    timers: BTreeMap<TimerId, Time>,
    calls: u64,
    timer_changes: u64,
}

/// A component's effects in order, excluding timer changes.
#[derive(Default)]
pub(crate) struct Did(pub(crate) Vec<ComponentEffect>);

impl<C: NetComponent> TestDriver<C> {
    /// Starts `component` as the incarnation `me` in a cluster with `voters` voters.
    pub(crate) fn start(component: C, me: Incarnation, voters: usize, voter: bool) -> Self {
        let mut driven = TestDriver {
            adapter: Adapter::new(component, 1),
            out: Effects::default(),
            now: Time::ZERO,
            timers: BTreeMap::new(),
            calls: 0,
            timer_changes: 0,
        };
        driven.give(ErasedInput::Started(StartInfo { me, name: "me".into(), voters, voter }));
        driven
    }

    /// Passes one item to the component and flushes it.
    pub(crate) fn try_give(&mut self, item: ErasedInput) -> Result<Did, Fault> {
        self.adapter.step(item, self.now, &mut self.out)?;
        self.adapter.flush(self.now, &mut self.out)?;
        let mut did = Vec::new();
        for effect in self.out.list.drain(..) {
            self.timer_changes += u64::from(matches!(effect, ComponentEffect::Timer(..)));
            match effect {
                ComponentEffect::Timer(id, Some(at)) => drop(self.timers.insert(id, at)),
                ComponentEffect::Timer(id, None) => drop(self.timers.remove(&id)),
                other => did.push(other),
            }
        }
        Ok(Did(did))
    }

    pub(crate) fn give(&mut self, item: ErasedInput) -> Did {
        self.try_give(item).expect("no fault")
    }

    pub(crate) fn message(&mut self, from: Incarnation, head: &C::Message, body: &[u8]) -> Did {
        self.try_message(from, head, body).expect("no fault")
    }

    pub(crate) fn try_message(&mut self, from: Incarnation, head: &C::Message, body: &[u8]) -> Result<Did, Fault> {
        let mut block = Vec::new();
        put_item(&mut block, |out| {
            crate::base::codec::put_head(out, head);
            out.extend_from_slice(body);
        });
        self.try_give(ErasedInput::Messages { from, block: Bytes::from(block) })
    }

    pub(crate) fn joined(&mut self, incarnation: Incarnation, role: PeerRole, name: &str) -> Did {
        self.give(ErasedInput::Peer(PeerChange::Known { incarnation, role, name: name.into() }))
    }

    pub(crate) fn ended(&mut self, incarnation: Incarnation, why: EndReason) -> Did {
        self.give(ErasedInput::Peer(PeerChange::Ended { incarnation, why }))
    }

    pub(crate) fn event(&mut self, event: impl Event) -> Did {
        self.give(ErasedInput::Event(AnyEvent::new(event)))
    }

    /// Calls the component as another component does.
    pub(crate) fn call<Q: Call<To = C>>(&mut self, call: Q, timeout: Duration) -> (ReplyTo, Did)
    where
        C: Answers<Q>,
    {
        self.calls += 1;
        let reply_to = ReplyTo { component: Kind::of("test"), token: Token(self.calls) };
        let deadline = self.now + timeout;
        (reply_to, self.give(ErasedInput::Call { call: AnyCall::new(call), reply_to, deadline }))
    }

    /// Simulates that data (other than link acknowledgements) arrives from `incarnation` now.
    pub(crate) fn hear(&mut self, incarnation: Incarnation) {
        self.out.heard.insert(incarnation, self.now);
    }

    /// Lets time pass, firing timers when they are due.
    pub(crate) fn try_run_for(&mut self, time: Duration) -> Result<Did, Fault> {
        let end = self.now + time;
        let mut did = Did::default();
        while let Some((id, at)) = self.next_timer().filter(|(_, at)| *at <= end) {
            self.timers.remove(&id);
            self.now = self.now.max(at);
            did.0.extend(self.try_give(ErasedInput::Timer(id))?.0);
        }
        self.now = end;
        Ok(did)
    }

    pub(crate) fn run_for(&mut self, time: Duration) -> Did {
        self.try_run_for(time).expect("no fault")
    }

    /// Advances the time without running the component.
    pub(crate) fn pause(&mut self, time: Duration) {
        self.now = self.now + time;
    }

    pub(crate) fn timers(&self) -> usize {
        self.timers.len()
    }

    /// How often a timer was set or cancelled.
    pub(crate) fn timer_changes(&self) -> u64 {
        self.timer_changes
    }

    /// Returns the value of the first inspection row whose name contains `name`.
    pub(crate) fn row(&self, name: &str) -> Option<String> {
        let inspection = self.adapter.inspect();
        inspection.rows.into_iter().find(|(row, _)| row.contains(name)).map(|(_, value)| value)
    }

    fn next_timer(&self) -> Option<(TimerId, Time)> {
        self.timers.iter().map(|(id, at)| (*id, *at)).min_by_key(|(id, at)| (*at, *id))
    }
}

impl Did {
    /// The published events of this type.
    pub(crate) fn events<E: Event + Clone>(&self) -> Vec<E> {
        let events = self.0.iter().filter_map(|effect| match effect {
            ComponentEffect::Publish(event) => event.get::<E>().cloned(),
            _ => None,
        });
        events.collect()
    }

    /// The messages sent.
    pub(crate) fn sent<M: serde::de::DeserializeOwned>(&self) -> Vec<(To, Lane, M, Bytes)> {
        let sent = self.0.iter().filter_map(|effect| match effect {
            ComponentEffect::Send { to, lane, message } => {
                let (head, body) = take_head::<M>(message).expect("well-formed");
                Some((*to, *lane, head, message.slice(body..)))
            }
            _ => None,
        });
        sent.collect()
    }

    /// Returns the incarnations that the component excluded.
    pub(crate) fn ended(&self) -> Vec<Incarnation> {
        let ended = self.0.iter().filter_map(|effect| match effect {
            ComponentEffect::Exclude(incarnation) => Some(*incarnation),
            _ => None,
        });
        ended.collect()
    }

    /// The answers to calls, of this type.
    pub(crate) fn replies<T: 'static>(self) -> Vec<(ReplyTo, T)> {
        let replies = self.0.into_iter().filter_map(|effect| match effect {
            ComponentEffect::Reply(to, value) => Some((to, *value.downcast::<T>().ok()?)),
            _ => None,
        });
        replies.collect()
    }
}
