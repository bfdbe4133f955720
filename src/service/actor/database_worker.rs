//! Schedules this host's work with the database: loads states, takes the steps of the
//! [write-behind](super::write_behind), and tracks whether the database works.

use super::LOG;
use super::database::{Failure, FailureKind};
use super::ledger::Usage;
use super::owner::Address;
use super::shipping::Phase;
use super::states::States;
use super::tasks::Background;
use super::write_behind;
use nodewright::component::Time;
use nodewright::machine::Consistency;
use nodewright::{Bytes, NodeHandle};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of loads at once, and of keys in one.
const LOADS_MAX: usize = 3;
const LOAD_KEYS_MAX: usize = 256;
/// For this time after starting a load, a busy host collects keys for the next one. A query costs far more than a key,
/// and each connection has large buffers.
const GATHER_MAX: Duration = Duration::from_millis(20);
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// Changes collect for this time, unless they fill a shipment. So a busy actor costs the database one write in this
/// time.
const SHIP_EVERY: Duration = Duration::from_secs(1);
const CHECK_EVERY: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// While the database fails, as during its restart, calls wait for this time before they are refused.
const OUTAGE_GRACE: Duration = Duration::from_secs(5);

/// The end of a load.
pub(super) enum Loaded {
    States(Vec<Address>, Vec<Option<Bytes>>),
    /// The actors must be loaded again. With a cause, their waiting calls are refused.
    Failed(Vec<Address>, Option<String>),
}

enum Done {
    Load(Vec<Address>, Result<Vec<Option<Bytes>>, Failure>),
    /// A load that only tests whether an unreadable state can be read again. With `true`, it can.
    Probe(Arc<str>, bool),
    /// A step of the write-behind, or a check. With `true`, it has made progress.
    Step(Result<bool, Failure>),
}

/// When the loads or the steps began to fail, and the latest cause. `None` while they work.
type Outage = Option<(Time, Failure)>;

/// A state that could not be loaded. The general checks of the database may succeed meanwhile, so this key is probed
/// until it loads.
struct Unreadable {
    key: Arc<str>,
    /// The cause. `None` while its calls still wait, and are not refused yet.
    why: Option<String>,
    /// When a load of this key has last begun or failed.
    tried_at: Time,
    /// Until this time, a call that has failed because of such a state may be repeated.
    awaited_until: Time,
}

pub(super) struct DatabaseWorker {
    states: States,
    tasks: Background<Done>,
    wanted: VecDeque<Address>,
    /// A load that meets a damaged state is bisected until that state is found. These halves are still to be tried.
    halves: Vec<Vec<Address>>,
    unreadable: Option<Unreadable>,
    loads: usize,
    /// When the newest load has begun.
    loaded_at: Time,
    /// When the last step ended, and whether it made progress. `None` while a step is running.
    stepped: Option<(Time, bool)>,
    load_outage: Outage,
    step_outage: Outage,
}

impl DatabaseWorker {
    pub(super) fn new(states: States, notify: fn(&NodeHandle)) -> Self {
        let (tasks, stepped) = (Background::new(states.node.clone(), notify), Some((Time::ZERO, true)));
        let (wanted, halves, unreadable, loads, loaded_at, load_outage, step_outage) = Default::default();
        DatabaseWorker {
            states,
            tasks,
            wanted,
            halves,
            unreadable,
            loads,
            loaded_at,
            stepped,
            load_outage,
            step_outage,
        }
    }

    /// Describes a failure that needs an operator, or has lasted.
    pub(super) fn problem(&self, now: Time) -> Option<&str> {
        let unreadable: Option<&str> = self.unreadable.as_ref().and_then(|it| it.why.as_deref());
        serious_outage(&self.step_outage, now)
            .or(serious_outage(&self.load_outage, now))
            .map(|it| it.why.as_str())
            .or(unreadable)
    }

    /// Returns whether the states in the log may be loaded without [`DatabaseWorker::want`].
    pub(super) fn trusts_log(&self) -> bool {
        self.states.trusts_log()
    }

    /// Returns whether a failure of the database keeps this host from running calls that may be repeated. The
    /// [holds](super::holds) of idempotency keys do not age meanwhile.
    pub(super) fn is_cut_off(&self, now: Time) -> bool {
        // A move to the log that lacks space does not count: it may get that space only when keys expire, so they must
        // go on ageing.
        serious_outage(&self.step_outage, now).is_some_and(|failure| failure.kind != FailureKind::LogFull)
            || serious_outage(&self.load_outage, now).is_some()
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

    /// Starts loads. Even if the memory for actors `is_full`, one load at a time goes on, because running handlers may
    /// wait for these actors.
    ///
    /// Keys are collected while a load is running, or while this host `is_storing`. When either ends, the component
    /// calls this method again.
    pub(super) fn load(&mut self, is_full: bool, is_storing: bool, now: Time) {
        while self.loads < if is_full { 1 } else { LOADS_MAX }
            && let Some(actors) = self.halves.pop().or_else(|| self.next_keys(is_storing, now))
        {
            let keys = Vec::from_iter(actors.iter().map(|(.., key)| key.to_string()));
            let states = self.states(now + LOAD_TIMEOUT);
            (self.loads, self.loaded_at) = (self.loads + 1, now);
            // A stale read suffices: this replica has applied the start of the epoch, and everything that this node has
            // stored since.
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
    pub(super) fn maintain(&mut self, usage: &Usage, ships: bool, now: Time) {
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
            (self.step_outage, self.load_outage, self.unreadable) = (None, None, None);
            return;
        }
        let wait = match self.step_outage {
            Some(_) => SHIP_EVERY,
            None => work_after.unwrap_or(CHECK_EVERY).max(if has_moved { Duration::ZERO } else { RETRY_AFTER }),
        };
        if at > Time::ZERO && now.since(at) < wait {
            return;
        }
        let (states, works) = (self.states(now + STEP_TIMEOUT), work_after.is_some());
        self.stepped = None;
        let step = async move {
            // A step that finds nothing to do has not contacted the database, so it says nothing about its health.
            if works && write_behind::advance(&states).await? { Ok(true) } else { states.check().await.map(|()| false) }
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

    /// Returns the loads that have ended, and whether a step has ended.
    pub(super) fn collect(&mut self, now: Time) -> (Vec<Loaded>, bool) {
        let (mut loaded, mut has_stepped) = (Vec::new(), false);
        for done in self.tasks.collect() {
            match done {
                Done::Step(outcome) => {
                    (self.stepped, has_stepped) = (Some((now, matches!(outcome, Ok(true)))), true);
                    if outcome.is_ok() {
                        self.states.trust_log();
                    }
                    self.load_outage.take_if(|_| outcome.is_ok() && self.loads == 0 && self.step_outage.is_none());
                    note_outage(self.states.name, &mut self.step_outage, outcome.err(), now);
                }
                Done::Probe(key, is_whole) => _ = self.unreadable.take_if(|it| is_whole && it.key == key),
                Done::Load(mut actors, Ok(states)) => {
                    (self.loads, self.load_outage) = (self.loads - 1, None);
                    actors.drain(states.len()..).rev().for_each(|actor| self.wanted.push_front(actor));
                    self.unreadable.take_if(|it| actors.iter().any(|(.., key)| *key == it.key));
                    loaded.push(Loaded::States(actors, states));
                }
                Done::Load(actors, Err(failure)) if failure.is_of_state => {
                    self.loads -= 1;
                    loaded.extend(self.bisect(actors, &failure, now));
                }
                Done::Load(actors, Err(failure)) => {
                    self.loads -= 1;
                    note_outage(self.states.name, &mut self.load_outage, Some(failure), now);
                    let why = serious_outage(&self.load_outage, now).map(|failure| &failure.why);
                    loaded.push(Loaded::Failed(actors, why.map(|why| format!("the state cannot be loaded: {why}"))));
                }
            }
        }
        (loaded, has_stepped)
    }

    /// Bisects a load that has met a damaged state. Returns the failure once the load has only one actor.
    fn bisect(&mut self, mut actors: Vec<Address>, failure: &Failure, now: Time) -> Option<Loaded> {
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

/// Returns the cause of an outage that needs an operator, or has lasted for [`OUTAGE_GRACE`].
fn serious_outage(outage: &Outage, now: Time) -> Option<&Failure> {
    outage.as_ref().filter(|(since, it)| it.is_permanent || now.since(*since) > OUTAGE_GRACE).map(|(_, it)| it)
}

/// Updates an outage with the latest outcome, and logs its start.
fn note_outage(name: &str, outage: &mut Outage, failure: Option<Failure>, now: Time) {
    let before = outage.take();
    let Some(failure) = failure else { return };
    if before.as_ref().is_none_or(|(_, it)| it.is_permanent != failure.is_permanent) {
        log::warn!(target: LOG, "the actors '{name}' cannot use their database: {}", failure.why);
    }
    *outage = Some((before.map_or(now, |(since, _)| since), failure));
}
