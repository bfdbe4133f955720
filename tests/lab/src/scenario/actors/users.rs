//! The users on all nodes, and the history of their calls.

use super::super::stacks::millis;
use super::tab::{KEYS, Order, Tab};
use nodewright::CallError;
use nodewright::component::Time;
use nodewright::id::Incarnation;
use nodewright::sim::{EventCounts, NodeIndex, World};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A future that the scenario polls between the steps of the world.
pub(super) struct Awaited<T>(Pin<Box<dyn Future<Output = Result<T, CallError>>>>);

impl<T> Awaited<T> {
    pub(super) fn new(future: impl Future<Output = Result<T, CallError>> + 'static) -> Self {
        Awaited(Box::pin(future))
    }

    pub(super) fn poll(&mut self) -> Poll<Result<T, CallError>> {
        self.0.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Manner {
    Ask,
    AskWithKey,
    Tell,
}

#[derive(Clone, Debug)]
pub(super) struct UserCall {
    pub(super) sender: Incarnation,
    pub(super) key: usize,
    pub(super) order: Order,
    pub(super) manner: Manner,
    pub(super) timeout: Duration,
    pub(super) asked: Time,
    /// The answer of a tell is empty.
    pub(super) ended: Option<(Time, Result<Vec<u32>, CallError>)>,
}

#[derive(Default)]
pub(super) struct Users {
    calls: Vec<UserCall>,
    open: Vec<(usize, Awaited<Vec<u32>>)>,
}

impl Users {
    pub(super) fn calls(&self) -> &[UserCall] {
        &self.calls
    }

    /// Sometimes lets one node make a few calls for one key, without waiting between them.
    pub(super) fn act(&mut self, world: &mut World, counts: &mut EventCounts) {
        if world.rng().u32(0..8) > 0 {
            return;
        }
        let (node, key) = (NodeIndex(world.rng().usize(..) % world.len()), world.rng().usize(0..KEYS.len()));
        for _ in 0..world.rng().u32(1..=3) {
            let id = self.calls.len() as u32 + 1;
            let keyed = self.calls.iter().rev().filter(|call| call.manner == Manner::AskWithKey).nth(id as usize % 4);
            let (key, order, manner) = match (world.rng().u32(0..20), keyed) {
                (0..2, Some(earlier)) => {
                    *counts.entry("keys repeated").or_insert(0) += 1;
                    (earlier.key, earlier.order, Manner::AskWithKey)
                }
                (0..5, _) => (key, Order::Append(id), Manner::AskWithKey),
                (5..8, _) => (key, Order::Append(id), Manner::Tell),
                (8..12, _) => (key, Order::Count, Manner::Ask),
                (12, _) => (key, Order::Panic(id), Manner::Ask),
                (13, _) => (key, Order::Remind(id), Manner::Ask),
                (14, _) if key + 1 < KEYS.len() => (key, Order::Relay(id), Manner::Ask),
                _ => (key, Order::Append(id), Manner::Ask),
            };
            let timeout = millis([300, 2000, 6000][world.rng().usize(0..3)]);
            let (sender, asked) = (world.incarnation(node), world.now());
            self.begin(UserCall { sender, key, order, manner, timeout, asked, ended: None }, world, node);
        }
    }

    /// Appends to each key through one node, and counts it through another.
    pub(super) fn write_and_read(&mut self, world: &World, writer: NodeIndex, reader: NodeIndex) {
        for key in 0..KEYS.len() {
            for (node, order) in [(writer, Order::Append(self.calls.len() as u32 + 1)), (reader, Order::Count)] {
                let (sender, asked, timeout) = (world.incarnation(node), world.now(), millis(2000));
                let call = UserCall { sender, key, order, manner: Manner::Ask, timeout, asked, ended: None };
                self.begin(call, world, node);
            }
        }
    }

    /// Sets a timer of each key, so that a move has timers to take along.
    pub(super) fn remind_all(&mut self, world: &World, node: NodeIndex) {
        for key in 0..KEYS.len() {
            let (sender, asked, timeout) = (world.incarnation(node), world.now(), millis(2000));
            let order = Order::Remind(self.calls.len() as u32 + 1);
            self.begin(UserCall { sender, key, order, manner: Manner::Ask, timeout, asked, ended: None }, world, node);
        }
    }

    fn begin(&mut self, call: UserCall, world: &World, node: NodeIndex) {
        let (tabs, key) = (world.handle(node).actors::<Tab>(), KEYS[call.key]);
        let answer = match (call.manner, call.order) {
            (Manner::Tell, order) => {
                let accepted = tabs.tell_async(key, order, call.timeout);
                Awaited::new(async move { accepted.await.map(|()| Vec::new()) })
            }
            (Manner::AskWithKey, order @ Order::Append(id)) => {
                Awaited::new(tabs.ask_with_key_async(key, id.into(), order, call.timeout))
            }
            (_, order) => Awaited::new(tabs.ask_async(key, order, call.timeout)),
        };
        self.open.push((self.calls.len(), answer));
        self.calls.push(call);
        // The first poll sends the message.
        self.collect(world);
    }

    pub(super) fn collect(&mut self, world: &World) {
        self.open.retain_mut(|(number, answer)| {
            let Poll::Ready(result) = answer.poll() else { return true };
            self.calls[*number].ended = Some((world.now(), result));
            false
        });
    }
}
