//! Runs turns on the threads of one type of actors.
//!
//! A *job* is a closure on one of these threads. It pops turns from a shared queue and runs them for about a
//! millisecond. While handlers are short, one job runs many turns, which saves thread switches. When a job takes
//! longer, further jobs start and take the waiting turns.
//!
//! A turn whose handler awaits something leaves its thread, and is kept in [`Suspended`]. When it is woken, it joins
//! the end of the same queue. So a handler runs only on the threads of its type, and cannot delay another type.

use super::definition::Actor;
use super::drain::ActiveTurn;
use super::settings::Actors;
use super::turn::{Turn, TurnInfo};
use super::waking::{Wait, Wakes};
use nodewright::NodeHandle;
use nodewright::component::{Time, Token};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Wake;
use std::time::Duration;

/// The time after which a job returns, and an actor makes way for others.
pub(super) const SLICE: Duration = Duration::from_millis(1);
/// The number of short turns that justify another thread.
const TURNS_PER_JOB: usize = 256;

pub(super) struct Pool<A: Actor> {
    shared: Arc<Shared<A>>,
    /// The running jobs, each with its start.
    jobs: Vec<(Token, Time)>,
    /// The number of turns that were submitted and are not collected yet.
    unsettled: usize,
    /// Whether the last job has used up its time slice on only a few turns. Each waiting turn then asks for a job.
    is_slow: bool,
}

/// The lock hands turns between the component and its jobs. Nobody holds it while a turn runs.
struct Shared<A: Actor> {
    settings: Arc<Actors<A>>,
    node: NodeHandle,
    wakes: Arc<Wakes>,
    turns: Mutex<Turns<A>>,
}

struct Turns<A: Actor> {
    waiting: VecDeque<Box<Turn<A>>>,
    /// How many of the waiting turns continue a handler.
    woken: usize,
    done: VecDeque<Box<Turn<A>>>,
    /// The turns that jobs are running.
    running: Vec<TurnInfo>,
}

impl<A: Actor> Turns<A> {
    fn begin(&mut self, now: Time) -> Option<Box<Turn<A>>> {
        let turn = self.waiting.pop_front()?;
        self.woken -= usize::from(turn.is_suspended());
        self.running.push(turn.info(now));
        Some(turn)
    }

    fn end(&mut self, turn: Box<Turn<A>>) {
        self.running.retain(|(_, key, _)| !Arc::ptr_eq(key, turn.place().1));
        self.done.push_back(turn);
    }
}

impl<A: Actor> Shared<A> {
    fn turns(&self) -> MutexGuard<'_, Turns<A>> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<A: Actor> Pool<A> {
    pub(super) fn new(settings: Arc<Actors<A>>, node: NodeHandle, wakes: Arc<Wakes>) -> Self {
        let turns =
            Mutex::new(Turns { waiting: VecDeque::new(), woken: 0, done: VecDeque::new(), running: Vec::new() });
        Pool {
            shared: Arc::new(Shared { settings, node, wakes, turns }),
            jobs: Vec::new(),
            unsettled: 0,
            is_slow: false,
        }
    }

    pub(super) fn submit(&mut self, turns: VecDeque<Box<Turn<A>>>) {
        if !turns.is_empty() {
            self.unsettled += turns.len();
            let queue = &mut *self.shared.turns();
            queue.woken += turns.iter().filter(|turn| turn.is_suspended()).count();
            queue.waiting.extend(turns);
        }
    }

    pub(super) fn collect(&mut self) -> VecDeque<Box<Turn<A>>> {
        if self.unsettled == 0 {
            return VecDeque::new();
        }
        let turns = &mut *self.shared.turns();
        self.unsettled -= turns.done.len();
        std::mem::take(&mut turns.done)
    }

    pub(super) fn waiting(&self) -> usize {
        if self.unsettled == 0 { 0 } else { self.shared.turns().waiting.len() }
    }

    /// Returns the number of waiting turns that have not begun. Handlers that wake often must not keep new turns out.
    pub(super) fn unbegun(&self) -> usize {
        if self.unsettled == 0 {
            return 0;
        }
        let turns = self.shared.turns();
        turns.waiting.len() - turns.woken
    }

    /// Returns the start and the key of the oldest turn that has a thread.
    pub(super) fn oldest(&self) -> Option<(Time, Arc<str>)> {
        self.shared.turns().running.iter().map(|(turn, key, _)| (turn.start, key.clone())).min()
    }

    pub(super) fn running(&self) -> Vec<TurnInfo> {
        self.shared.turns().running.clone()
    }

    pub(super) fn active(&self, now: Time) -> Vec<ActiveTurn> {
        let turns = self.shared.turns();
        let others = turns.waiting.iter().chain(&turns.done).map(|turn| turn.active(now));
        turns.running.iter().map(|(turn, ..)| *turn).chain(others).collect()
    }

    /// Withdraws the queued turns that may no longer begin. [`Pool::collect`] returns them without results.
    pub(super) fn recall(&mut self, may_begin: impl Fn(u16, &str) -> bool) {
        let turns = &mut *self.shared.turns();
        let (kept, recalled): (VecDeque<_>, _) =
            turns.waiting.drain(..).partition(|turn| turn.is_suspended() || may_begin(turn.place().0, turn.place().1));
        turns.waiting = kept;
        turns.done.extend(recalled);
    }

    /// Returns whether a slow handler could delay other turns, or their results, although a thread is free.
    pub(super) fn may_stall(&self, now: Time) -> bool {
        let has_fresh_job = self.jobs.iter().any(|(_, start)| now.since(*start) < SLICE);
        self.unsettled > self.jobs.len() && (has_fresh_job || self.jobs.is_empty())
    }

    /// Returns the number of jobs to start.
    pub(super) fn jobs_wanted(&self, now: Time) -> usize {
        let fresh = self.jobs.iter().filter(|(_, start)| now.since(*start) < SLICE).count();
        let wanted = match self.is_slow || fresh < self.jobs.len() {
            true => self.waiting(),
            false => self.waiting().div_ceil(TURNS_PER_JOB).saturating_sub(fresh),
        };
        wanted.min(self.shared.settings.limits.threads - self.jobs.len())
    }

    /// Returns the work of one job. Its result says whether the handlers were slow, and goes to [`Pool::ended`].
    pub(super) fn job(&self) -> impl FnOnce() -> bool + Send + use<A> {
        let shared = self.shared.clone();
        move || {
            let mut now = shared.node.now();
            let (until, mut count) = (now + SLICE, 0);
            let _entered = shared.node.tokio().map(|runtime| runtime.enter());
            let mut next = shared.turns().begin(now);
            while let Some(mut turn) = next {
                now = turn.run(&shared.settings, &shared.node, &shared.wakes, now, until);
                count += 1;
                let mut turns = shared.turns();
                turns.end(turn);
                next = if now <= until { turns.begin(now) } else { None };
            }
            now > until && count < 32
        }
    }

    pub(super) fn started(&mut self, job: Token, now: Time) {
        self.jobs.push((job, now));
    }

    pub(super) fn ended(&mut self, job: Token, is_slow: bool) {
        self.jobs.retain(|(other, _)| *other != job);
        self.is_slow = is_slow;
    }
}

/// The turns whose handlers are waiting. A live actor has at most one turn, which bounds their number.
pub(super) struct Suspended<A: Actor> {
    node: NodeHandle,
    /// Tells the component that handlers are woken.
    notify: fn(&NodeHandle),
    wakes: Arc<Wakes>,
    /// The suspended handlers, keyed by `Wait::number`, so the oldest comes first.
    handlers: BTreeMap<u64, Handler<A>>,
    /// The handlers that were woken before their turns came back.
    due: Vec<u64>,
    has_task: bool,
}

struct Handler<A: Actor> {
    wait: Arc<Wait>,
    info: TurnInfo,
    /// `None` while the pool has it.
    turn: Option<Box<Turn<A>>>,
}

impl<A: Actor> Suspended<A> {
    pub(super) fn new(node: NodeHandle, wakes: Arc<Wakes>, notify: fn(&NodeHandle)) -> Self {
        Suspended { node, notify, wakes, handlers: BTreeMap::new(), due: Vec::new(), has_task: false }
    }

    /// Keeps a turn whose handler is suspended, until the handler is woken.
    pub(super) fn add(&mut self, turn: Box<Turn<A>>) {
        let Some(wait) = turn.wait().cloned() else { return };
        self.due.extend(wait.is_woken().then_some(wait.number()));
        let info: TurnInfo = turn.info(wait.start());
        self.handlers.insert(wait.number(), Handler { wait, info, turn: Some(turn) });
    }

    /// Takes a turn that the pool has run. Keeps it if it was suspended before and still waits. Otherwise returns it,
    /// because it has results for the owner.
    pub(super) fn keep_if_waiting(&mut self, turn: Box<Turn<A>>) -> Option<Box<Turn<A>>> {
        let known = turn.wait().and_then(|wait| self.handlers.remove(&wait.number()));
        if known.is_none() || !turn.is_suspended() {
            return Some(turn);
        }
        self.add(turn);
        None
    }

    /// Wakes the handlers of the epochs that are over, so that the pool drops them. Nothing else may ever wake them.
    pub(super) fn purge(&self, now: Time) {
        let over = self.handlers.values().filter(|it| !it.info.2.is_valid(now));
        over.for_each(|it| it.wait.wake_by_ref());
    }

    /// Returns the turns that need a poll.
    pub(super) fn take_woken(&mut self) -> VecDeque<Box<Turn<A>>> {
        // A task tells the component about wake-ups. If the node refuses that task, the component finds them at its
        // ticks.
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

    pub(super) fn active(&self, now: Time) -> impl Iterator<Item = ActiveTurn> {
        self.valid(now).map(|(turn, ..)| *turn)
    }

    fn valid(&self, now: Time) -> impl Iterator<Item = &TurnInfo> {
        self.handlers.values().map(|it| &it.info).filter(move |(.., shard_lease)| shard_lease.is_valid(now))
    }
}

/// The waiting handlers end without a result, so their timers stay stored. They are dropped by the task that runs
/// `Wakes::relay`, not here: their destructors may call the node, which would block the thread that is restarting it.
impl<A: Actor> Drop for Suspended<A> {
    fn drop(&mut self) {
        self.wakes.close(Box::new(std::mem::take(&mut self.handlers)));
    }
}
