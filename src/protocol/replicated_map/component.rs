//! The component: turns typed calls into proposals and queries for the log, and decodes its replies. Also drives the
//! renewal and the expiry of leases.

use super::command::{KeyPage, KeyValue, MapChanges, MapQuery, Transaction, TxnOutcome};
use super::lease_calls::{AcquireLease, AwaitLeaseEnd, CommitLeased, HeldLease, ReleaseLease};
use super::lease_expiry::LeaseExpiry;
use super::lease_keeper::LeaseKeeper;
use super::lease_relay::{RelayMessage, RelayServer};
use super::lease_signal::{Host, LeaseSignal, proposal};
use super::lease_table::{LeaseCommand, LeaseList};
use super::table::ANSWER_MAX;
use super::{CHANNEL, NAME};
use crate::base::codec::take_head;
use crate::base::error::{CallError, Fault};
use crate::base::event::EventType;
use crate::base::id::Incarnation;
use crate::component::{
    Answers, Call, Context, Crowd, EndReason, Input, Inspection, Manifest, NetComponent, PeerChange, Reply,
    RestartPolicy, RunMode,
};
use crate::protocol::replicated_log::{self as log, Consistency, FencingToken, ProposalReply, QueryReply};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// How often leases are checked while any exist. It also limits how often this node proposes renewals and reads the
/// list of leases.
const LEASE_TICK: Duration = Duration::from_millis(50);

/// Applies a transaction atomically.
#[derive(Clone, Debug)]
pub struct Commit {
    /// Conditions and operations.
    pub transaction: Transaction,
    /// Idempotency key. Repeating the same transaction with the same key does it once. The key
    /// is valid for at least 10 minutes.
    pub key: Option<log::IdempotencyKey>,
}

impl Commit {
    /// Makes the transaction depend on `token`.
    pub fn fenced(self, token: &FencingToken) -> CommitFenced {
        self.fenced_if(Some(token.clone()))
    }

    pub(crate) fn fenced_if(self, token: Option<FencingToken>) -> CommitFenced {
        CommitFenced { commit: self, token }
    }
}

/// A [`Commit`] that is refused unless the lease of its token exists at the index of the transaction.
#[derive(Clone, Debug)]
pub struct CommitFenced {
    commit: Commit,
    token: Option<FencingToken>,
}

/// Reads the entries of several keys at one index. More than 1000 keys are refused.
#[derive(Clone, Debug)]
pub struct Get {
    /// The keys.
    pub keys: Vec<Bytes>,
    /// How recent the state must be.
    pub level: Consistency,
}

/// Reads a page of entries in the order of their keys.
#[derive(Clone, Debug)]
pub struct List {
    /// Prefix of the keys; empty for all keys.
    pub prefix: Bytes,
    /// Last key of the page before.
    pub after: Option<Bytes>,
    /// Maximum number of entries, at most 1000.
    pub limit: u32,
    /// How recent the state must be.
    pub level: Consistency,
}

/// Waits for a change. The error is [`CallError::TimedOut`] if there was none before the deadline.
#[derive(Clone, Debug)]
pub struct Watch {
    /// Prefix of the keys; empty for all keys.
    pub prefix: Bytes,
    /// Returns only changes after this index.
    pub after: u64,
    /// Approximate maximum number of changes, at most 1000.
    pub limit: u32,
}

impl Call for Commit {
    type To = ReplicatedMap;
    type Reply = TxnOutcome;
    type Error = CallError;
}

impl Call for CommitFenced {
    type To = ReplicatedMap;
    type Reply = TxnOutcome;
    type Error = CallError;
}

impl Call for CommitLeased {
    type To = ReplicatedMap;
    type Reply = TxnOutcome;
    type Error = CallError;
}

impl Call for AcquireLease {
    type To = ReplicatedMap;
    type Reply = Option<HeldLease>;
    type Error = CallError;
}

impl Call for ReleaseLease {
    type To = ReplicatedMap;
    type Reply = ();
    type Error = CallError;
}

impl Call for AwaitLeaseEnd {
    type To = ReplicatedMap;
    type Reply = bool;
    type Error = CallError;
}

impl Call for Get {
    type To = ReplicatedMap;
    type Reply = ReadResult<Vec<Option<KeyValue>>>;
    type Error = CallError;
}

impl Call for List {
    type To = ReplicatedMap;
    type Reply = ReadResult<KeyPage>;
    type Error = CallError;
}

impl Call for Watch {
    type To = ReplicatedMap;
    type Reply = ReadResult<MapChanges>;
    type Error = CallError;
}

/// An answer, and the index of the state that gave it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ReadResult<T> {
    /// The index.
    pub applied: u64,
    /// The answer.
    pub value: T,
}

/// The component's own inputs.
#[allow(unnameable_types, reason = "users call the component, but never see its signals")]
pub struct Signal(OwnInput);

enum OwnInput {
    Answer(LogAnswer),
    Lease(LeaseSignal),
}

/// The timer that runs while leases exist.
#[derive(Clone, PartialEq)]
struct LeaseTimer;

impl From<LeaseTimer> for Signal {
    fn from(LeaseTimer: LeaseTimer) -> Self {
        Signal(OwnInput::Lease(LeaseSignal::Tick))
    }
}

/// Answers of the log, with the caller that waits for each of them.
enum LogAnswer {
    /// A proposal is done or failed.
    Committed(Reply<Commit>, Result<ProposalReply, CallError>),
    /// Answer to [`CommitLeased`].
    Leased(Reply<CommitLeased>, Result<ProposalReply, CallError>),
    /// Answer to [`Get`].
    Got(Reply<Get>, Result<QueryReply, CallError>),
    /// Answer to [`List`].
    Listed(Reply<List>, Result<QueryReply, CallError>),
    /// Answer to [`Watch`]. The call is kept while only the local replica was asked, so that it can be repeated as a
    /// linearizable read.
    Watched(Reply<Watch>, Option<Watch>, Result<QueryReply, CallError>),
}

/// The component that answers the calls of the map. An instance from `Default` starts to propose the expiry of leases
/// only once this node has taken a lease.
#[derive(Default)]
pub struct ReplicatedMap {
    asked: u64,
    waiting: u64,
    follows_leases: bool,
    keeper: LeaseKeeper,
    relay: RelayServer,
    expiry: LeaseExpiry,
}

type Cx<'a, 'b> = &'a mut Context<'b, ReplicatedMap>;

impl ReplicatedMap {
    /// Returns a map that watches for expired leases from its start. A lease expires only if some running node does so.
    pub(crate) fn following_leases() -> Self {
        ReplicatedMap { follows_leases: true, ..Self::default() }
    }

    /// Returns a map that watches for expired leases from its start, with a planted bug for the tests to catch.
    #[cfg(feature = "lab")]
    pub fn planted(mutant: Option<super::Mutant>) -> Self {
        let mut map = Self::following_leases();
        map.keeper.plant(mutant);
        map
    }

    fn commit(&mut self, commit: Commit, fence: Option<&FencingToken>, reply: Reply<Commit>, cx: Cx<'_, '_>) {
        let Commit { transaction, key } = commit;
        if let Some(refusal) = transaction.refusal() {
            return reply.send(Ok(TxnOutcome::Refused(refusal)), cx);
        }
        self.count();
        let command = encoded(&transaction);
        let key = key.map(|key| log::RequestKey::new(key, &command));
        let propose = log::Propose { channel: CHANNEL, command, key }.fenced(fence);
        cx.call(propose, reply.deadline(), |done| Signal(OwnInput::Answer(LogAnswer::Committed(reply, done))));
    }

    fn log_answered(&mut self, answer: LogAnswer, cx: Cx<'_, '_>) {
        self.waiting -= 1;
        match answer {
            LogAnswer::Committed(reply, done) => reply.send(done.and_then(|done| decoded(&done.reply)), cx),
            LogAnswer::Leased(reply, done) => {
                let ended = || CallError::Refused("the lease has ended: take a new lease".into());
                reply.send(done.and_then(|done| decoded::<Option<TxnOutcome>>(&done.reply)?.ok_or_else(ended)), cx);
            }
            LogAnswer::Got(reply, answer) => reply.send(got(answer), cx),
            LogAnswer::Listed(reply, answer) => reply.send(got(answer), cx),
            // The index is ahead of this replica. Only a linearizable read can tell whether the replica lags, or the
            // index comes from another log.
            LogAnswer::Watched(reply, Some(Watch { prefix, after, limit }), Ok(own)) if own.applied < after => {
                let watched = |reply, answer| LogAnswer::Watched(reply, None, answer);
                self.query(&MapQuery::Watch { prefix, after, limit }, Consistency::Linearizable, reply, watched, cx);
            }
            LogAnswer::Watched(reply, _, answer) => reply.send(got(answer), cx),
        }
    }

    fn lease_signal(&mut self, signal: LeaseSignal, cx: Cx<'_, '_>) {
        let is_tick = matches!(signal, LeaseSignal::Tick);
        match signal {
            LeaseSignal::Tick => {
                self.keeper.tick(cx);
                self.relay.tick(cx);
                self.expiry.tick(cx);
            }
            LeaseSignal::Granted(claim, proposed, outcome) => self.keeper.granted(claim, proposed, outcome, cx),
            LeaseSignal::Renewed(proposed, outcome) => self.keeper.renewed(proposed, outcome, cx),
            LeaseSignal::Relayed(outcome) => self.relay.committed(outcome, cx),
            LeaseSignal::Released(reply, outcome) => reply.send(outcome.map(drop), cx),
            LeaseSignal::Expired(leases, outcome) => self.expiry.expired(&leases, outcome.is_ok()),
            LeaseSignal::Listed(answer) => {
                let list = got::<LeaseList>(answer).ok();
                self.expiry.observe(list.as_ref().map(|list| &list.value), cx.now());
                // After an error, only the next tick asks again.
                let Some(list) = list else { return self.schedule_tick(cx) };
                self.keeper.observe(&list.value, list.applied, cx);
            }
        }
        // While a caller waits for a lock, watch again at once, so that it gets the lock without the delay of a tick.
        if is_tick || self.keeper.has_queued() {
            self.expiry.watch(cx);
        }
        self.schedule_tick(cx);
    }

    fn receive(&mut self, from: Incarnation, body: &[u8], cx: Cx<'_, '_>) {
        match take_head(body) {
            Some((RelayMessage::Renew { asked_at, wait_ms, ids }, _)) => {
                self.relay.take(from, asked_at, ids, cx.now() + Duration::from_millis(wait_ms.into()));
                self.schedule_tick(cx);
            }
            Some((RelayMessage::Renewed { asked_at, ids }, _)) => self.keeper.relayed(asked_at, &ids, cx),
            None => {}
        }
    }

    fn schedule_tick(&self, cx: Cx<'_, '_>) {
        if (self.keeper.len() > 0 || !self.expiry.is_idle() || !self.relay.is_idle()) && !cx.has_timer(&LeaseTimer) {
            cx.set_timer(LeaseTimer, LEASE_TICK);
        }
    }

    /// Sends a query to the log, which answers before the deadline of `reply`.
    fn query<Q: Call>(
        &mut self,
        query: &MapQuery,
        level: Consistency,
        reply: Reply<Q>,
        signal: impl FnOnce(Reply<Q>, Result<QueryReply, CallError>) -> LogAnswer + Clone + Send + 'static,
        cx: Cx<'_, '_>,
    ) {
        self.count();
        let query = log::Query { channel: CHANNEL, query: encoded(query), level };
        cx.call_for(reply, query, move |reply, answer| Signal(OwnInput::Answer(signal(reply, answer))));
    }

    fn count(&mut self) {
        self.asked += 1;
        self.waiting += 1;
    }
}

impl Host for ReplicatedMap {
    fn signal(signal: LeaseSignal) -> Signal {
        Signal(OwnInput::Lease(signal))
    }
}

impl Answers<Commit> for ReplicatedMap {
    fn answer(&mut self, commit: Commit, reply: Reply<Commit>, cx: Cx<'_, '_>) {
        self.commit(commit, None, reply, cx);
    }
}

impl Answers<CommitFenced> for ReplicatedMap {
    fn answer(&mut self, CommitFenced { commit, token }: CommitFenced, reply: Reply<CommitFenced>, cx: Cx<'_, '_>) {
        self.commit(commit, token.as_ref(), reply.cast(), cx);
    }
}

impl Answers<CommitLeased> for ReplicatedMap {
    fn answer(
        &mut self,
        CommitLeased { lease, transaction }: CommitLeased,
        reply: Reply<CommitLeased>,
        cx: Cx<'_, '_>,
    ) {
        if let Some(refusal) = transaction.refusal() {
            return reply.send(Ok(TxnOutcome::Refused(refusal)), cx);
        }
        self.count();
        let propose = proposal(&LeaseCommand::Commit(lease, transaction));
        cx.call(propose, reply.deadline(), |done| Signal(OwnInput::Answer(LogAnswer::Leased(reply, done))));
    }
}

impl Answers<AcquireLease> for ReplicatedMap {
    fn answer(&mut self, call: AcquireLease, reply: Reply<AcquireLease>, cx: Cx<'_, '_>) {
        self.keeper.acquire(call, reply, cx);
        self.schedule_tick(cx);
    }
}

impl Answers<ReleaseLease> for ReplicatedMap {
    fn answer(&mut self, ReleaseLease(lease): ReleaseLease, reply: Reply<ReleaseLease>, cx: Cx<'_, '_>) {
        self.keeper.release(&lease, reply, cx);
    }
}

impl Answers<AwaitLeaseEnd> for ReplicatedMap {
    fn answer(&mut self, AwaitLeaseEnd(lease): AwaitLeaseEnd, reply: Reply<AwaitLeaseEnd>, cx: Cx<'_, '_>) {
        self.keeper.watch(&lease, reply, cx);
    }
}

impl Answers<Get> for ReplicatedMap {
    fn answer(&mut self, Get { keys, level }: Get, reply: Reply<Get>, cx: Cx<'_, '_>) {
        if keys.len() > ANSWER_MAX {
            let why = format!("a read takes at most {ANSWER_MAX} keys, and this one has {}: split it", keys.len());
            return reply.send(Err(CallError::Refused(why)), cx);
        }
        self.query(&MapQuery::Get(keys), level, reply, LogAnswer::Got, cx);
    }
}

impl Answers<List> for ReplicatedMap {
    fn answer(&mut self, List { prefix, after, limit, level }: List, reply: Reply<List>, cx: Cx<'_, '_>) {
        self.query(&MapQuery::List { prefix, after, limit }, level, reply, LogAnswer::Listed, cx);
    }
}

impl Answers<Watch> for ReplicatedMap {
    fn answer(&mut self, watch: Watch, reply: Reply<Watch>, cx: Cx<'_, '_>) {
        // All replicas report the same changes, so a majority is not needed.
        let query = MapQuery::Watch { prefix: watch.prefix.clone(), after: watch.after, limit: watch.limit };
        self.query(
            &query,
            Consistency::Stale,
            reply,
            |reply, answer| LogAnswer::Watched(reply, Some(watch), answer),
            cx,
        );
    }
}

fn decoded<T: DeserializeOwned>(reply: &[u8]) -> Result<T, CallError> {
    let unreadable = "cannot decode the log's answer: check that all nodes run the same version";
    postcard::from_bytes(reply).map_err(|_| CallError::Failed(unreadable.into()))
}

fn got<T: DeserializeOwned>(answer: Result<QueryReply, CallError>) -> Result<ReadResult<T>, CallError> {
    let QueryReply { applied, reply } = answer?;
    Ok(ReadResult { applied, value: decoded(&reply)? })
}

fn encoded<T: Serialize>(value: &T) -> Bytes {
    // Encoding plain values into memory cannot fail.
    postcard::to_vec(value).unwrap_or_default().into()
}

impl NetComponent for ReplicatedMap {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            requires: vec!["replicated_log"],
            subscribes: vec![EventType::of::<Crowd>()],
            run_mode: RunMode::Inline,
            restart_policy: RestartPolicy::RestartComponent,
            guarantee: "transactions of several keys are done at one index on all voters, or not at all; reads are \
                        linearizable, watches have no gap; as durable as the log",
            memory_ceiling: Some(|_| 2 * super::MEMORY_BYTES_MAX as u64),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Signal(Signal(OwnInput::Answer(answer))) => self.log_answered(answer, cx),
            Input::Signal(Signal(OwnInput::Lease(signal))) => self.lease_signal(signal, cx),
            Input::Started(_) if self.follows_leases => self.expiry.watch(cx),
            Input::Peer(PeerChange::Ended { incarnation, why: EndReason::Left })
                if cx.ended_peer().is_some_and(|peer| peer.role.may_vote()) =>
            {
                self.expiry.peer_stopped(*incarnation);
            }
            Input::Message { from, body, .. } if !from.node.is_client() => self.receive(from, &body, cx),
            Input::Event(event) => event.get().into_iter().for_each(|crowd| self.keeper.set_crowd(crowd)),
            Input::Stop => self.keeper.stop(cx),
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("asked", format!("{}, waiting {}", self.asked, self.waiting));
        if self.expiry.len() + self.keeper.len() > 0 {
            into.row("leases, of this node", format!("{}, {}", self.expiry.len(), self.keeper.len()));
        }
    }
}
