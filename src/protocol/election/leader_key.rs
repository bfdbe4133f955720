//! Safe mode: the leader's key in the replicated map, and the leader's lease.
//!
//! ```text
//!   read (linearizable) -> watch, watch, ...            finds the leader and its epoch
//!   claim: if `leader` is unchanged, write this node    the log index is the epoch
//!   confirm (a linearizable read), periodically         the lease starts at the request
//! ```

use super::eligibility::Eligibility;
use super::epoch::Epoch;
use crate::base::error::CallError;
use crate::base::id::Incarnation;
use crate::base::time::Time;
use crate::component::{Context, NetComponent};
use crate::protocol::replicated_log::Consistency;
use crate::protocol::replicated_map::{self as map, Condition, KeyValue, ReadResult, Transaction, TxnOutcome};
use std::time::Duration;

/// The map key that stores the leader's incarnation.
pub const KEY: &str = map::LEADER_KEY;
/// Why nobody is elected while the key has a program's value.
pub(super) const FOREIGN: &str = "the key 'leader' of the replicated map has a value that no election wrote. The value is \
    kept, and nobody is elected. Store it under another key, and delete this one";
/// The size of the shortest claim with a real incarnation: a one-byte node id, and a start time in milliseconds after
/// 1971.
const CLAIM_BYTES_MIN: usize = 7;
/// Timeout of one watch call.
const WATCH: Duration = Duration::from_secs(10);

/// This node's knowledge of the leader key, and its lease.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct LeaderKey {
    /// Whether the initial read is in progress.
    is_reading: bool,
    /// Whether a watch call is in progress.
    is_watching: bool,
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

impl LeaderKey {
    /// Returns whether the key was read, and an election may write it.
    pub(super) fn is_ready(&self) -> bool {
        self.is_read() && !self.foreign
    }

    pub(super) fn is_read(&self) -> bool {
        self.through.is_some()
    }

    pub(super) fn is_foreign(&self) -> bool {
        self.foreign
    }

    pub(super) fn is_watching(&self) -> bool {
        self.is_watching
    }

    /// Returns the log index at which the key was written, if the key exists.
    pub(super) fn version(&self) -> Option<u64> {
        self.version
    }

    pub(super) fn lease_lasts(&self, now: Time) -> bool {
        self.lease.is_some_and(|until| now < until)
    }

    /// Returns the end of this node's latest lease, if any.
    pub(super) fn lease(&self) -> Option<Time> {
        self.lease
    }

    /// Extends the lease to `until`. Returns `false` if it already lasts that long.
    pub(super) fn extend_lease(&mut self, until: Time) -> bool {
        let is_later = self.lease.is_none_or(|lease| lease < until);
        if is_later {
            self.lease = Some(until);
        }
        is_later
    }

    /// Starts the initial read, unless it is running.
    pub(super) fn read(&mut self, timeout: Duration, cx: &mut Context<'_, impl CallsMap>) {
        if !std::mem::replace(&mut self.is_reading, true) {
            get(MapAnswer::Looked, timeout, cx);
        }
    }

    /// Ends the initial read. `applied` is the log index that it has seen, or `None` if it has failed.
    pub(super) fn read_ended(&mut self, applied: Option<u64>) {
        self.is_reading = false;
        self.through = applied.or(self.through);
    }

    /// Reads the key, to confirm that it still names this node.
    pub(super) fn confirm(&self, timeout: Duration, cx: &mut Context<'_, impl CallsMap>) {
        // Several reads may be in progress, so each carries its own start time.
        let at = cx.now();
        get(move |answer| MapAnswer::Confirmed(at, answer), timeout, cx);
    }

    /// Asks for the next changes of the key.
    pub(super) fn watch(&mut self, cx: &mut Context<'_, impl CallsMap>) {
        self.is_watching = true;
        let watch = map::Watch { prefix: KEY.into(), after: self.through.unwrap_or(0), limit: 16 };
        cx.call(watch, cx.now() + WATCH, |answer| MapAnswer::Watched(answer).into());
    }

    pub(super) fn watch_ended(&mut self) {
        self.is_watching = false;
    }

    /// Records that all changes up to the log index `index` are known.
    pub(super) fn watched_through(&mut self, index: u64) {
        self.through = self.through.max(Some(index));
    }

    /// Requires a new initial read, because the map no longer has the changes that this node has missed.
    pub(super) fn missed_changes(&mut self) {
        self.through = None;
    }

    /// Writes this incarnation to the key, if the key is unchanged since this node last saw it.
    pub(super) fn claim(&self, timeout: Duration, cx: &mut Context<'_, impl CallsMap>) {
        let condition = match self.version {
            Some(version) => Condition::Version(KEY.into(), version),
            None => Condition::Absent(KEY.into()),
        };
        let value = postcard::to_vec(&cx.me()).unwrap_or_default(); // encoding two numbers cannot fail
        let transaction = Transaction::default().when(condition).put(KEY, value);
        let at = cx.now();
        cx.call(map::Commit { transaction, key: None }, at + timeout, move |answer| {
            MapAnswer::Claimed(at, answer).into()
        });
    }

    /// Records that the key was written at this index.
    pub(super) fn saw(&mut self, index: u64) {
        self.version = self.version.max(Some(index));
    }

    /// Records the key's value. Returns the epoch and the leader that it names, if an election has written it.
    pub(super) fn observe(
        &mut self,
        entry: Option<KeyValue>,
        eligibility: &Eligibility,
    ) -> Option<(Epoch, Incarnation)> {
        self.version = entry.as_ref().map(|entry| entry.version);
        let leader = entry.as_ref().and_then(|entry| claimant(&entry.value, eligibility));
        let is_foreign = entry.is_some() && leader.is_none();
        if is_foreign && !self.foreign {
            log::error!(target: "nodewright::election", "{FOREIGN}");
        }
        self.foreign = is_foreign;
        entry.zip(leader).map(|(entry, leader)| (Epoch { number: entry.version, leader: leader.node }, leader))
    }
}

/// A component that receives the map's answers as signals.
pub(super) trait CallsMap: NetComponent<Signal: From<MapAnswer>> {}

impl<C: NetComponent<Signal: From<MapAnswer>>> CallsMap for C {}

fn get(
    signal: impl FnOnce(Result<Entries, CallError>) -> MapAnswer + Clone + Send + 'static,
    timeout: Duration,
    cx: &mut Context<'_, impl CallsMap>,
) {
    let get = map::Get { keys: vec![KEY.into()], level: Consistency::Linearizable };
    cx.call(get, cx.now() + timeout, move |answer| signal(answer).into());
}

/// Returns the incarnation that a claim has written as `value`, or `None` for a program's own value.
///
/// A claim is two varints, and many short values decode as such by chance. So a value that names no member of the log
/// counts as a claim only if it is long and is not valid UTF-8. A real claim looks like that, because it contains the
/// hash of a name or a start time.
fn claimant(value: &[u8], eligibility: &Eligibility) -> Option<Incarnation> {
    let incarnation: Incarnation = postcard::from_bytes(value).ok()?;
    let is_exact = postcard::to_vec(&incarnation).is_ok_and(|again| again == value);
    // A program may store a `u64`, and one in 32 random ones decodes as a claim. So that length never counts as long.
    let is_long = value.len() >= CLAIM_BYTES_MIN && value.len() != size_of::<u64>() && str::from_utf8(value).is_err();
    (is_exact && (is_long || !eligibility.is_outside(incarnation.node))).then_some(incarnation)
}
