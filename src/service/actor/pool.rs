//! Runs turns on a few threads.
//!
//! Jobs take turns from one queue, for a millisecond each. While handlers are short, one job runs many turns, which saves
//! thread switches. When a job takes longer, further jobs take the turns behind it. A turn whose handler has
//! waited joins the end of the same queue when it is woken.

use super::definition::Actor;
use super::halt::Underway;
use super::settings::Actors;
use super::turn::{Sighting, Turn};
use super::waking::Wakes;
use nodewright::NodeHandle;
use nodewright::component::{Time, Token};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The time after which a job returns, and an actor makes way for others.
pub(super) const SLICE: Duration = Duration::from_millis(1);
/// The number of short turns that justify another thread.
const TURNS_PER_JOB: usize = 256;

pub(super) struct Pool<A: Actor> {
    shared: Arc<Shared<A>>,
    /// The running jobs, each with its start.
    jobs: Vec<(Token, Time)>,
    /// The number of turns in the queue, in jobs, and done by jobs.
    unsettled: usize,
    /// The last job has spent its time on few turns.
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
    running: Vec<Sighting>,
}

impl<A: Actor> Turns<A> {
    fn begin(&mut self, now: Time) -> Option<Box<Turn<A>>> {
        let turn = self.waiting.pop_front()?;
        self.woken -= usize::from(turn.is_suspended());
        self.running.push(turn.sighting(now));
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

    pub(super) fn running(&self) -> Vec<Sighting> {
        self.shared.turns().running.clone()
    }

    pub(super) fn underway(&self, now: Time) -> Vec<Underway> {
        let turns = self.shared.turns();
        let others = turns.waiting.iter().chain(&turns.done).map(|turn| turn.underway(now));
        turns.running.iter().map(|(turn, ..)| *turn).chain(others).collect()
    }

    /// Ends the turns that wait for a thread and may not begin. They can be collected, and have no results.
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

    /// Returns the work of one job. Its result goes to [`Pool::ended`].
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
