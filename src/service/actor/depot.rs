//! This host's work with the database: loads states from it, ships states to it, and knows whether that works.

use super::LOG;
use super::database::{Failure, FailureKind};
use super::ledger::Usage;
use super::owner::Address;
use super::shipper;
use super::shipping::Phase;
use super::states::States;
use super::tasks::Background;
use nodewright::component::Time;
use nodewright::machine::Consistency;
use nodewright::{Bytes, NodeHandle};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of loads at once, and of keys in one.
const LOADS_MAX: usize = 3;
const LOAD_KEYS_MAX: usize = 256;
/// While the last load is younger, a busy host gathers keys. A query costs far more than a key, and a connection has large buffers.
const GATHER_MAX: Duration = Duration::from_millis(20);
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// Changes gather for this time, unless they fill a shipment. So a busy actor costs the database one write in this time.
const SHIP_EVERY: Duration = Duration::from_secs(1);
const CHECK_EVERY: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// Calls wait for a database that fails, as during its restart, but no longer than this.
const PATIENCE: Duration = Duration::from_secs(5);

/// The end of a load.
pub(super) enum Loaded {
    States(Vec<Address>, Vec<Option<Bytes>>),
    /// The actors must be loaded again. With a cause, their waiting calls are refused.
    Failed(Vec<Address>, Option<String>),
}

enum Done {
    Load(Vec<Address>, Result<Vec<Option<Bytes>>, Failure>),
    /// A load that only shows whether a state can be read again.
    Probe(Arc<str>, bool),
    /// With `true`, the step has moved something.
    Step(Result<bool, Failure>),
}

/// Since when something fails, and the last cause.
type Trouble = Option<(Time, Failure)>;

/// A state that could not be loaded. The checks of the database may pass meanwhile, so it is tried until a load succeeds.
struct Unreadable {
    key: Arc<str>,
    /// `None` while its calls still wait.
    why: Option<String>,
    /// When a load of this key has last begun or failed.
    tried_at: Time,
    /// Until then, a call that has needed such a state may be repeated.
    awaited_until: Time,
}

pub(super) struct Depot {
    states: States,
    tasks: Background<Done>,
    wanted: VecDeque<Address>,
    /// The halves of loads that have met a damaged state. Each is tried alone, until that state is found.
    halves: Vec<Vec<Address>>,
    unreadable: Option<Unreadable>,
    loads: usize,
    /// When the newest load has begun.
    loaded_at: Time,
    /// When the last step has ended, and whether it has moved something. `None` while one is open.
    stepped: Option<(Time, bool)>,
    load_trouble: Trouble,
    step_trouble: Trouble,
}

impl Depot {
    pub(super) fn new(states: States, notify: fn(&NodeHandle)) -> Self {
        let (tasks, stepped) = (Background::new(states.node.clone(), notify), Some((Time::ZERO, true)));
        let (wanted, halves, unreadable, loads, loaded_at, load_trouble, step_trouble) = Default::default();
        Depot { states, tasks, wanted, halves, unreadable, loads, loaded_at, stepped, load_trouble, step_trouble }
    }

    /// Describes a failure that needs an operator, or has lasted.
    pub(super) fn problem(&self, now: Time) -> Option<&str> {
        let unreadable: Option<&str> = self.unreadable.as_ref().and_then(|it| it.why.as_deref());
        lasting(&self.step_trouble, now).or(lasting(&self.load_trouble, now)).map(|it| it.why.as_str()).or(unreadable)
    }

    /// Returns whether the states in the log may be loaded without [`Depot::want`].
    pub(super) fn trusts_log(&self) -> bool {
        self.states.trusts_log()
    }

    /// Returns whether the database keeps this host from running calls that may be repeated.
    pub(super) fn is_cut_off(&self, now: Time) -> bool {
        // Only expiring keys may make the room for a move.
        lasting(&self.step_trouble, now).is_some_and(|failure| failure.kind != FailureKind::LogFull)
            || lasting(&self.load_trouble, now).is_some()
            || self.unreadable.as_ref().is_some_and(|it| now < it.awaited_until)
    }

    /// Notes that a load has failed for a call that may be repeated within `time`.
    pub(super) fn await_repetition(&mut self, key: &Arc<str>, why: Option<&str>, time: Duration, now: Time) {
        self.note_unreadable(key, why.map(str::to_owned), now + time, now);
    }

    fn note_unreadable(&mut self, key: &Arc<str>, why: Option<String>, awaited_until: Time, now: Time) {
        let awaited_until: Time =
            self.unreadable.as_ref().map_or(awaited_until, |it| it.awaited_until.max(awaited_until));
        self.unreadable = Some(Unreadable { key: key.clone(), why, tried_at: now, awaited_until });
    }

    pub(super) fn want(&mut self, actor: Address) {
        self.wanted.push_back(actor);
    }

    /// Starts loads. While the memory is full, one at a time goes on, because handlers may wait for these actors.
    ///
    /// Keys gather while a load is open, or while this host `is_storing`. The ends of both cause another call.
    pub(super) fn load(&mut self, is_full: bool, is_storing: bool, now: Time) {
        while self.loads < if is_full { 1 } else { LOADS_MAX }
            && let Some(actors) = self.halves.pop().or_else(|| self.next_keys(is_storing, now))
        {
            let keys = Vec::from_iter(actors.iter().map(|(.., key)| key.to_string()));
            let states = self.states(now + LOAD_TIMEOUT);
            (self.loads, self.loaded_at) = (self.loads + 1, now);
            // This replica has applied the start of the epoch, and all that this node has stored since.
            let load = async move { states.load(keys, Consistency::Stale).await };
            self.tasks.start(load, |it| Done::Load(actors, it));
        }
    }

    fn next_keys(&mut self, is_storing: bool, now: Time) -> Option<Vec<Address>> {
        let gathers: bool = (self.loads > 0 || is_storing) && now.since(self.loaded_at) < GATHER_MAX;
        let count: usize = self.wanted.len().min(LOAD_KEYS_MAX);
        (count == LOAD_KEYS_MAX || count > 0 && !gathers).then(|| self.wanted.drain(..count).collect())
    }

    /// Starts the next step if it is due. Only one host `ships`; the others check the database from time to time.
    pub(super) fn tend(&mut self, usage: &Usage, ships: bool, now: Time) {
        self.probe(now);
        let Some((at, has_moved)) = self.stepped.filter(|_| self.states.store.is_some()) else { return };
        let is_urgent = usage.fills_shipment || usage.bytes > self.states.limits.stored_bytes / 8;
        let work_after = match usage.phase {
            _ if !ships => None,
            _ if usage.shipment_ms.is_some() => Some(Duration::ZERO),
            Phase::Returned => None,
            Phase::Database if usage.states == 0 => None,
            Phase::Database if !is_urgent => Some(SHIP_EVERY),
            _ if usage.paused_until_ms > 0 => Some(SHIP_EVERY),
            Phase::Unused | Phase::Database | Phase::Returning(_) => Some(Duration::ZERO),
        };
        if work_after.is_none() && usage.phase == Phase::Returned && self.trusts_log() {
            (self.step_trouble, self.load_trouble, self.unreadable) = (None, None, None);
            return;
        }
        let wait = match self.step_trouble {
            Some(_) => SHIP_EVERY,
            None => work_after.unwrap_or(CHECK_EVERY).max(if has_moved { Duration::ZERO } else { RETRY_AFTER }),
        };
        if at > Time::ZERO && now.since(at) < wait {
            return;
        }
        let (states, works) = (self.states(now + STEP_TIMEOUT), work_after.is_some());
        self.stepped = None;
        let step = async move {
            // A step that finds nothing to do has not seen the database.
            if works && shipper::advance(&states).await? { Ok(true) } else { states.check().await.map(|()| false) }
        };
        self.tasks.start(step, Done::Step);
    }

    fn probe(&mut self, now: Time) {
        let Some(state) = self.unreadable.as_mut().filter(|it| now.since(it.tried_at) >= LOAD_TIMEOUT) else { return };
        state.tried_at = now;
        let key: Arc<str> = state.key.clone();
        let (keys, states): (Vec<String>, States) = (vec![key.to_string()], self.states(now + LOAD_TIMEOUT));
        let load = async move { states.load(keys, Consistency::Stale).await };
        self.tasks.start(load, |loaded| Done::Probe(key, loaded.is_ok()));
    }

    /// Returns the loads that have ended, and whether a step has.
    pub(super) fn collect(&mut self, now: Time) -> (Vec<Loaded>, bool) {
        let (mut loaded, mut has_stepped) = (Vec::new(), false);
        for done in self.tasks.collect() {
            match done {
                Done::Step(outcome) => {
                    (self.stepped, has_stepped) = (Some((now, matches!(outcome, Ok(true)))), true);
                    if outcome.is_ok() {
                        self.states.trust_log();
                    }
                    self.load_trouble.take_if(|_| outcome.is_ok() && self.loads == 0 && self.step_trouble.is_none());
                    note(self.states.name, &mut self.step_trouble, outcome.err(), now);
                }
                Done::Probe(key, is_whole) => _ = self.unreadable.take_if(|it| is_whole && it.key == key),
                Done::Load(mut actors, Ok(states)) => {
                    (self.loads, self.load_trouble) = (self.loads - 1, None);
                    actors.drain(states.len()..).rev().for_each(|actor| self.wanted.push_front(actor));
                    self.unreadable.take_if(|it| actors.iter().any(|(.., key)| *key == it.key));
                    loaded.push(Loaded::States(actors, states));
                }
                Done::Load(actors, Err(failure)) if failure.is_of_state => {
                    self.loads -= 1;
                    loaded.extend(self.narrow_down(actors, &failure, now));
                }
                Done::Load(actors, Err(failure)) => {
                    self.loads -= 1;
                    note(self.states.name, &mut self.load_trouble, Some(failure), now);
                    let why = lasting(&self.load_trouble, now).map(|failure| &failure.why);
                    loaded.push(Loaded::Failed(actors, why.map(|why| format!("the state cannot be loaded: {why}"))));
                }
            }
        }
        (loaded, has_stepped)
    }

    /// Splits a load that has met a damaged state. Only a load of one actor fails.
    fn narrow_down(&mut self, mut actors: Vec<Address>, failure: &Failure, now: Time) -> Option<Loaded> {
        let [(.., key)] = &actors[..] else {
            let later: Vec<Address> = actors.split_off(actors.len() / 2);
            self.halves.extend([later, actors]);
            return None;
        };
        let why = format!(
            "the state of {key:?} cannot be loaded: {}. Repair the database; delete that row only if it is lost",
            failure.why
        );
        if self.unreadable.as_ref().is_none_or(|it| it.why.is_none()) {
            log::warn!(target: LOG, "the actors '{}' refuse calls: {why}", self.states.name);
        }
        self.note_unreadable(key, Some(why.clone()), Time::ZERO, now);
        Some(Loaded::Failed(actors, Some(why)))
    }

    pub(super) fn states(&self, until: Time) -> States {
        let mut states = self.states.clone();
        states.until = until;
        states
    }
}

fn lasting(trouble: &Trouble, now: Time) -> Option<&Failure> {
    trouble.as_ref().filter(|(since, it)| it.is_lasting || now.since(*since) > PATIENCE).map(|(_, it)| it)
}

fn note(name: &str, trouble: &mut Trouble, failure: Option<Failure>, now: Time) {
    let before = trouble.take();
    let Some(failure) = failure else { return };
    if before.as_ref().is_none_or(|(_, it)| it.is_lasting != failure.is_lasting) {
        log::warn!(target: LOG, "the actors '{name}' cannot use their database: {}", failure.why);
    }
    *trouble = Some((before.map_or(now, |(since, _)| since), failure));
}
