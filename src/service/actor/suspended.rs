//! Keeps the turns whose handlers wait, and gives the woken ones back to the pool.
//!
//! So a handler runs on the threads of its type from its beginning to its end, and cannot hold up another type.
//!
//! **Bound.** A live actor has one turn at most.

use super::definition::Actor;
use super::halt::Underway;
use super::turn::{Sighting, Turn};
use super::waking::{Wait, Wakes};
use nodewright::NodeHandle;
use nodewright::component::Time;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Wake;

pub(super) struct Suspended<A: Actor> {
    node: NodeHandle,
    /// Tells the component that handlers are woken.
    notify: fn(&NodeHandle),
    wakes: Arc<Wakes>,
    /// By the numbers of their waits, so the oldest comes first.
    handlers: BTreeMap<u64, Handler<A>>,
    /// The handlers that were woken before their turns came back.
    due: Vec<u64>,
    has_task: bool,
}

struct Handler<A: Actor> {
    wait: Arc<Wait>,
    sighting: Sighting,
    /// `None` while the pool has it.
    turn: Option<Box<Turn<A>>>,
}

impl<A: Actor> Suspended<A> {
    pub(super) fn new(node: NodeHandle, wakes: Arc<Wakes>, notify: fn(&NodeHandle)) -> Self {
        Suspended { node, notify, wakes, handlers: BTreeMap::new(), due: Vec::new(), has_task: false }
    }

    /// Keeps a turn whose handler waits, until that is woken.
    pub(super) fn add(&mut self, turn: Box<Turn<A>>) {
        let Some(wait) = turn.wait().cloned() else { return };
        self.due.extend(wait.is_woken().then_some(wait.number()));
        let sighting: Sighting = turn.sighting(wait.start());
        self.handlers.insert(wait.number(), Handler { wait, sighting, turn: Some(turn) });
    }

    /// Takes a turn that comes from the pool. Keeps it if it is known here and still waits, and otherwise returns it.
    pub(super) fn sift(&mut self, turn: Box<Turn<A>>) -> Option<Box<Turn<A>>> {
        let known = turn.wait().and_then(|wait| self.handlers.remove(&wait.number()));
        if known.is_none() || !turn.is_suspended() {
            return Some(turn);
        }
        self.add(turn);
        None
    }

    /// Wakes the handlers of the epochs that are over, so that the pool drops them. Nothing else may ever wake them.
    pub(super) fn purge(&self, now: Time) {
        let over = self.handlers.values().filter(|it| !it.sighting.2.is_valid(now));
        over.for_each(|it| it.wait.wake_by_ref());
    }

    /// Returns the turns that need a poll.
    pub(super) fn take_woken(&mut self) -> VecDeque<Box<Turn<A>>> {
        // While the node has no room for the task, the component finds the woken handlers at its ticks.
        if !self.has_task && !self.handlers.is_empty() {
            let (wakes, node, notify) = (self.wakes.clone(), self.node.clone(), self.notify);
            self.has_task = self.node.spawn(std::future::poll_fn(move |cx| wakes.relay(&node, notify, cx))).is_ok();
        }
        let numbers = self.due.drain(..).chain(self.wakes.take_woken());
        numbers
            .filter_map(|number| self.handlers.get_mut(&number).filter(|it| it.wait.is_woken())?.turn.take())
            .collect()
    }

    /// Returns the start and the key of the longest wait that still holds up its actor.
    pub(super) fn oldest(&self, now: Time) -> Option<(Time, Arc<str>)> {
        self.valid(now).next().map(|(turn, key, _)| (turn.start, key.clone()))
    }

    pub(super) fn underway(&self, now: Time) -> impl Iterator<Item = Underway> {
        self.valid(now).map(|(turn, ..)| *turn)
    }

    fn valid(&self, now: Time) -> impl Iterator<Item = &Sighting> {
        self.handlers.values().map(|it| &it.sighting).filter(move |(.., tenure)| tenure.is_valid(now))
    }
}

/// The handlers end without a result, so their timers stay stored. The task drops them, because their destructors may
/// call the node, which would block the thread that restarts it.
impl<A: Actor> Drop for Suspended<A> {
    fn drop(&mut self) {
        self.wakes.close(Box::new(std::mem::take(&mut self.handlers)));
    }
}
