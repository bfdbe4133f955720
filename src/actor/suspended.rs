//! Continues the handlers that wait. They share one task of the node, so the node's limit of tasks never ends one.
//!
//! **Bound.** A live actor has one turn at most, and a turn is among the woken ones at most once.

use super::definition::Actor;
use super::halt::Underway;
use super::settings::Actors;
use super::turn::{Sighting, Turn};
use nodewright::NodeHandle;
use nodewright::component::Time;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};

/// After so many turns, the task makes way for the other tasks of the node.
const POLLS_MAX: usize = 64;

pub(super) struct Suspended<A: Actor> {
    shared: Arc<Shared<A>>,
    numbered: u64,
    /// For each turn that is not collected yet, from the start of its wait on.
    waits: BTreeMap<u64, Sighting>,
    has_task: bool,
    /// The value of [`Queues::polled`] at the last look for a hanging handler.
    seen_poll: Option<(u64, u64)>,
}

/// The lock hands turns between the component, the task and the wakers. Nobody holds it while users' code runs.
struct Shared<A: Actor> {
    settings: Arc<Actors<A>>,
    node: NodeHandle,
    /// Tells the component that turns can be collected.
    notify: fn(&NodeHandle),
    queues: Mutex<Queues<A>>,
}

struct Queues<A: Actor> {
    /// The numbers of the turns to poll. A new turn comes with its number.
    woken: VecDeque<(u64, Option<Box<Turn<A>>>)>,
    ended: VecDeque<(u64, Box<Turn<A>>)>,
    /// The waker of the task, while that sleeps.
    task: Option<Waker>,
    polls: u64,
    /// The number of the running poll, and of its turn.
    polled: Option<(u64, u64)>,
    must_purge: bool,
    is_closed: bool,
}

struct TurnWaker<A: Actor> {
    number: u64,
    is_woken: AtomicBool,
    shared: Weak<Shared<A>>,
}

type Waiting<A> = BTreeMap<u64, (Box<Turn<A>>, Arc<TurnWaker<A>>)>;

impl<A: Actor> Suspended<A> {
    pub(super) fn new(settings: Arc<Actors<A>>, node: NodeHandle, notify: fn(&NodeHandle)) -> Self {
        let (woken, ended) = Default::default();
        let queues = Mutex::new(Queues {
            woken,
            ended,
            task: None,
            polls: 0,
            polled: None,
            must_purge: false,
            is_closed: false,
        });
        let shared = Arc::new(Shared { settings, node, notify, queues });
        Suspended { shared, numbered: 0, waits: BTreeMap::new(), has_task: false, seen_poll: None }
    }

    pub(super) fn add(&mut self, turn: Box<Turn<A>>, now: Time) {
        self.numbered += 1;
        self.waits.insert(self.numbered, turn.sighting(now));
        self.shared.change(|queues| queues.woken.push_back((self.numbered, Some(turn))));
    }

    /// Ends the turns of the epochs that are over. Nothing else may ever wake them.
    pub(super) fn purge(&self) {
        self.shared.change(|queues| queues.must_purge = true);
    }

    /// Starts the task once a handler needs it. If the node has no room, the handlers wait for a later call.
    pub(super) fn start(&mut self) {
        if !self.has_task && self.numbered > 0 {
            let (shared, mut waiting) = (self.shared.clone(), Waiting::<A>::new());
            self.has_task =
                self.shared.node.spawn(std::future::poll_fn(move |cx| shared.run(&mut waiting, cx))).is_ok();
        }
    }

    /// Returns the turns whose handlers have ended.
    pub(super) fn collect(&mut self) -> impl Iterator<Item = Box<Turn<A>>> + use<A> {
        let ended = if self.has_task { std::mem::take(&mut self.shared.queues().ended) } else { VecDeque::new() };
        ended.iter().for_each(|(number, _)| _ = self.waits.remove(number));
        ended.into_iter().map(|(_, turn)| turn)
    }

    /// Returns the start and the key of the longest wait that still holds up its actor. A handler that has blocked the
    /// task since the last call comes first, because all others wait for it.
    pub(super) fn oldest(&mut self, now: Time) -> Option<(Time, Arc<str>)> {
        let polled = self.shared.queues().polled;
        let blocking = std::mem::replace(&mut self.seen_poll, polled).filter(|seen| Some(*seen) == polled);
        let longest = || self.waits.values().find(|(.., tenure)| tenure.is_valid(now));
        let (turn, key, _) = blocking.and_then(|(_, number)| self.waits.get(&number)).or_else(longest)?;
        Some((turn.start, key.clone()))
    }

    /// Returns the turn whose handler has the task now.
    pub(super) fn polled(&self) -> Option<Sighting> {
        self.shared.queues().polled.and_then(|(_, number)| self.waits.get(&number).cloned())
    }

    pub(super) fn underway(&self, now: Time) -> impl Iterator<Item = Underway> {
        self.waits.values().filter(move |(.., tenure)| tenure.is_valid(now)).map(|(turn, ..)| *turn)
    }
}

/// The handlers end without a result, so their timers stay stored.
impl<A: Actor> Drop for Suspended<A> {
    fn drop(&mut self) {
        self.shared.change(|queues| queues.is_closed = true);
    }
}

impl<A: Actor> Shared<A> {
    fn queues(&self) -> MutexGuard<'_, Queues<A>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the queues, and wakes the task.
    fn change(&self, change: impl FnOnce(&mut Queues<A>)) {
        let mut queues = self.queues();
        change(&mut queues);
        let task = queues.task.take();
        drop(queues);
        task.into_iter().for_each(Waker::wake);
    }

    fn run(self: &Arc<Self>, waiting: &mut Waiting<A>, cx: &Context<'_>) -> Poll<()> {
        for _ in 0..POLLS_MAX {
            let mut queues = self.queues();
            if queues.is_closed {
                return Poll::Ready(());
            }
            if std::mem::take(&mut queues.must_purge) {
                drop(queues);
                let now: Time = self.node.now();
                waiting.values().filter(|(turn, _)| !turn.place().2.is_valid(now)).for_each(|it| it.1.wake_by_ref());
                continue;
            }
            let Some((number, new)) = queues.woken.pop_front() else {
                (queues.task, queues.polled) = (Some(cx.waker().clone()), None);
                return Poll::Pending;
            };
            queues.polls += 1;
            queues.polled = Some((queues.polls, number));
            drop(queues);
            if let Some(turn) = new {
                let waker = TurnWaker { number, is_woken: AtomicBool::new(true), shared: Arc::downgrade(self) };
                waiting.insert(number, (turn, Arc::new(waker)));
            }
            self.resume(number, waiting);
        }
        self.queues().polled = None;
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn resume(&self, number: u64, waiting: &mut Waiting<A>) {
        let Some((turn, waker)) = waiting.get_mut(&number) else { return };
        // Before the poll, so that a wake during the poll is not lost.
        waker.is_woken.swap(false, Ordering::AcqRel);
        let waker = Waker::from(waker.clone());
        if turn.poll(&self.settings, &self.node, &mut Context::from_waker(&waker)).is_pending() {
            return;
        }
        let mut queues = self.queues();
        let is_first = queues.ended.is_empty();
        queues.ended.extend(waiting.remove(&number).map(|(turn, _)| (number, turn)));
        drop(queues);
        if is_first {
            (self.notify)(&self.node);
        }
    }
}

impl<A: Actor> Wake for TurnWaker<A> {
    fn wake(self: Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::AcqRel)
            && let Some(shared) = self.shared.upgrade()
        {
            shared.change(|queues| queues.woken.push_back((self.number, None)));
        }
    }
}
