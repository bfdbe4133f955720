//! Leadership in the replicated map: a compare-and-set, a watch, and a lease.
//!
//! ```text
//!   look (a linearizable read) -> watch, watch, ...     finds the leader and its epoch
//!   claim: if `leader` is unchanged, write this node    the log index is the epoch
//!   confirm (a linearizable read), periodically         the lease starts at the request
//! ```

use super::component::{Cx, Election, Signal, Timer};
use super::epoch::Epoch;
use crate::base::error::CallError;
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::Incarnation;
use crate::base::time::Time;
use crate::protocol::replicated_log::{Consistency, LogLeader, LogMembers, ReplicaDisabled};
use crate::protocol::replicated_map::{self as map, Condition, KeyValue, ReadResult, Transaction, TxnOutcome};
use std::time::Duration;

/// The map key that stores the leader's incarnation.
pub const KEY: &str = map::LEADER_KEY;
/// Why nobody is elected while the key has a program's value.
pub(super) const FOREIGN: &str = "the key 'leader' of the replicated map has a value that no election wrote. The value is \
    kept, and nobody is elected. Store it under another key, and delete this one";
/// A short node id, and a time in milliseconds after 1971.
const CLAIM_BYTES_MIN: usize = 7;
/// Timeout of one watch call.
const WATCH: Duration = Duration::from_secs(10);

/// This node's knowledge of the leader key, and its lease.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct LeaseState {
    /// Whether the initial read is in progress.
    looks: bool,
    /// Whether a watch call is in progress.
    watches: bool,
    /// All changes up to this log index are known; `None` before the initial read.
    through: Option<u64>,
    /// The log index at which the key was written, if the key exists.
    version: Option<u64>,
    /// The end of the lease, if the key names this incarnation.
    lease: Option<Time>,
    /// Whether the key has a value that was not written by an election.
    foreign: bool,
}

/// Answers of the map.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum MapAnswer {
    /// Result of the initial read of the leader key.
    Looked(Result<Entries, CallError>),
    /// Changes of the leader key.
    Watched(Result<ReadResult<map::MapChanges>, CallError>),
    /// Result of a read that confirms the leadership, and the time of the request.
    Confirmed(Time, Result<Entries, CallError>),
    /// Result of a claim of the leadership, and the time of the request.
    Claimed(Time, Result<TxnOutcome, CallError>),
}

type Entries = ReadResult<Vec<Option<KeyValue>>>;

impl LeaseState {
    pub(super) fn is_ready(&self) -> bool {
        self.through.is_some() && !self.foreign
    }

    pub(super) fn is_foreign(&self) -> bool {
        self.foreign
    }

    pub(super) fn lease_lasts(&self, now: Time) -> bool {
        self.lease.is_some_and(|until| now < until)
    }

    /// Returns the end of this node's latest lease, if any.
    pub(super) fn lease(&self) -> Option<Time> {
        self.lease
    }

    /// Records that the key was written at this index.
    pub(super) fn saw(&mut self, index: u64) {
        self.version = self.version.max(Some(index));
    }
}

/// Returns the events that [`Election::log_event`] needs.
pub(super) fn log_events() -> Vec<EventType> {
    vec![EventType::of::<LogLeader>(), EventType::of::<LogMembers>(), EventType::of::<ReplicaDisabled>()]
}

impl Election {
    /// Follows what the log says about this node and the others. See [`super::standing`].
    pub(super) fn log_event(&mut self, event: &AnyEvent, cx: Cx<'_, '_>) {
        if let Some(members) = event.get::<LogMembers>() {
            self.standing.set_members(members.nodes.clone());
        } else if event.get::<LogLeader>().is_some_and(|leader| leader.node.is_some()) {
            cx.cancel_timer(&Timer::CutOff);
            self.standing.set_cut_off(false);
        } else if event.get::<LogLeader>().is_some() {
            return cx.set_timer(Timer::CutOff, self.config.timeout);
        } else if event.get::<ReplicaDisabled>().is_some() {
            return self.standing.set_cut_off(true);
        } else {
            return;
        }
        self.review(cx);
    }

    fn get(
        &self,
        signal: impl FnOnce(Result<Entries, CallError>) -> MapAnswer + Clone + Send + 'static,
        cx: Cx<'_, '_>,
    ) {
        let get = map::Get { keys: vec![KEY.into()], level: Consistency::Linearizable };
        cx.call(get, cx.now() + self.config.lease, move |answer| Signal::Answer(signal(answer)));
    }

    /// Reads or watches the leader key. On the leader's own node, confirms the leadership.
    pub(super) fn look(&mut self, cx: Cx<'_, '_>) {
        if self.map.through.is_none() {
            if !self.map.looks {
                self.map.looks = true;
                self.get(MapAnswer::Looked, cx);
            }
        } else if self.known.is_some_and(|known| known.incarnation == self.me) {
            // Several reads may be in progress, so each carries its own start time.
            let at = cx.now();
            self.get(move |answer| MapAnswer::Confirmed(at, answer), cx);
            cx.set_timer(Timer::Again, self.config.lease / 3);
        } else if !self.map.watches {
            self.watch(cx);
        }
    }

    fn watch(&mut self, cx: Cx<'_, '_>) {
        let after = self.map.through.unwrap_or(0);
        self.map.watches = true;
        cx.call(map::Watch { prefix: KEY.into(), after, limit: 16 }, cx.now() + WATCH, |answer| {
            Signal::Answer(MapAnswer::Watched(answer))
        });
    }

    pub(super) fn claim_in_map(&mut self, cx: Cx<'_, '_>) {
        // The value may have arrived during the election. Its version would let the claim replace it.
        if self.map.foreign {
            return self.claim_failed(cx);
        }
        let condition = match self.map.version {
            Some(version) => Condition::Version(KEY.into(), version),
            None => Condition::Absent(KEY.into()),
        };
        let value = postcard::to_vec(&self.me).unwrap_or_default(); // encoding two numbers cannot fail
        let transaction = Transaction::default().when(condition).put(KEY, value);
        let (at, deadline) = (cx.now(), cx.now() + self.config.timeout);
        cx.call(map::Commit { transaction, key: None }, deadline, move |answer| {
            Signal::Answer(MapAnswer::Claimed(at, answer))
        });
    }

    pub(super) fn map_answered(&mut self, signal: MapAnswer, cx: Cx<'_, '_>) {
        match signal {
            MapAnswer::Looked(answer) => {
                self.map.looks = false;
                match answer {
                    Ok(got) => {
                        self.map.through = Some(got.applied);
                        self.entry(got.value.into_iter().next().flatten(), got.applied, cx);
                        self.look(cx);
                        self.review(cx);
                    }
                    Err(_) => cx.set_timer(Timer::Again, self.config.repeat()),
                }
            }
            MapAnswer::Confirmed(at, Ok(got)) => {
                let entry = got.value.into_iter().next().flatten();
                let version = entry.as_ref().map(|entry| entry.version);
                self.entry(entry, got.applied, cx);
                if self.known.is_some_and(|known| known.incarnation == self.me && Some(known.epoch.number) == version) {
                    self.renew(at, cx);
                    self.review(cx);
                }
            }
            MapAnswer::Confirmed(_, Err(_)) => {}
            MapAnswer::Watched(answer) => {
                self.map.watches = false;
                self.watched(answer, cx);
            }
            MapAnswer::Claimed(at, answer) => self.claimed(at, answer, cx),
        }
    }

    fn watched(&mut self, answer: Result<ReadResult<map::MapChanges>, CallError>, cx: Cx<'_, '_>) {
        match answer {
            Ok(ReadResult { value: map::MapChanges::Changes { changes, through }, .. }) => {
                for change in changes.into_iter().filter(|change| change.key == KEY.as_bytes()) {
                    let entry = change.value.map(|value| KeyValue { key: change.key, value, version: change.index });
                    self.entry(entry, change.index, cx);
                }
                self.map.through = self.map.through.max(Some(through));
                self.watch(cx);
            }
            Ok(ReadResult { value: map::MapChanges::Gone { .. }, .. }) => {
                self.map.through = None;
                self.look(cx);
            }
            Err(CallError::TimedOut(_)) => self.watch(cx),
            Err(_) if cx.has_timer(&Timer::Again) => {}
            Err(_) => cx.set_timer(Timer::Again, self.config.repeat()),
        }
    }

    /// Returns the incarnation that a claim has written as `value`. Many short values are two numbers, too. So a claim of a
    /// node that is no member must be long and no text, as the hash of a name or the time of a start makes it.
    fn claimant(&self, value: &[u8]) -> Option<Incarnation> {
        let incarnation: Incarnation = postcard::from_bytes(value).ok()?;
        let is_exact = postcard::to_vec(&incarnation).is_ok_and(|again| again == value);
        // One in 32 random numbers of 64 bits would pass.
        let is_long =
            value.len() >= CLAIM_BYTES_MIN && value.len() != size_of::<u64>() && str::from_utf8(value).is_err();
        (is_exact && (is_long || !self.standing.is_outside(incarnation.node))).then_some(incarnation)
    }

    /// Handles the value that the leader key had at the log index `at`.
    fn entry(&mut self, entry: Option<KeyValue>, at: u64, cx: Cx<'_, '_>) {
        self.map.version = entry.as_ref().map(|entry| entry.version);
        let incarnation = entry.as_ref().and_then(|entry| self.claimant(&entry.value));
        let is_foreign = entry.is_some() && incarnation.is_none();
        if is_foreign && !self.map.foreign {
            log::error!(target: "nodewright::election", "{FOREIGN}");
        }
        self.map.foreign = is_foreign;
        let Some((entry, incarnation)) = entry.zip(incarnation) else {
            // A late answer says nothing about a leader that was elected after it.
            if let Some(known) = self.known.as_mut().filter(|known| known.epoch.number < at) {
                known.is_revoked = true;
            }
            return self.review(cx);
        };
        let epoch = Epoch { number: entry.version, leader: incarnation.node };
        let lower = self.known.is_some_and(|known| epoch.number <= known.epoch.number);
        if !lower {
            self.follow(epoch, incarnation, cx);
            if incarnation == self.me {
                self.look(cx); // a claim with an unknown outcome succeeded: confirm it to get a lease
            }
        }
    }

    fn claimed(&mut self, at: Time, answer: Result<TxnOutcome, CallError>, cx: Cx<'_, '_>) {
        match answer {
            Ok(TxnOutcome::Done { version }) => {
                let reused = planted!(self.config.mutant, EpochReused);
                let before = self.map.version.filter(|_| reused);
                self.map.saw(version);
                let number = before.unwrap_or(version);
                self.renew(at, cx);
                if self.known.is_some_and(|known| number <= known.epoch.number) && !reused {
                    return self.review(cx); // the watch has already reported this epoch or a later epoch
                }
                self.follow(Epoch { number, leader: self.me.node }, self.me, cx);
                cx.set_timer(Timer::Again, self.config.lease / 3);
            }
            Ok(TxnOutcome::Failed { found, .. }) => {
                // This answer does not tell when the key was deleted. The watch or the next read does.
                let at = found.as_ref().map_or(0, |found| found.version);
                self.entry(found, at, cx);
                self.claim_failed(cx);
            }
            Ok(TxnOutcome::Refused(why)) => {
                log::warn!(target: "nodewright::election", "the map refuses the key '{KEY}' ({why:?}): nobody is elected");
                self.claim_failed(cx);
            }
            Err(why) => {
                log::info!(target: "nodewright::election", "no leadership without a majority: {why}");
                self.claim_failed(cx);
            }
        }
    }

    /// Extends the lease. The key named this incarnation at some moment after `at`.
    fn renew(&mut self, at: Time, cx: Cx<'_, '_>) {
        let until = at + self.config.lease;
        if self.map.lease.is_none_or(|lease| lease < until) {
            self.map.lease = Some(until);
            cx.set_timer(Timer::Lease, until.since(cx.now()));
        }
    }
}
