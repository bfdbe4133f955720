//! The component: turns typed calls into proposals and queries for the log, and the log's
//! bytes into answers.

use super::command::{KeyPage, KeyValue, MapChanges, MapQuery, Transaction, TxnOutcome};
use crate::component::{
    Answers, Call, Context, Input, Inspection, Manifest, NetComponent, Reply, RestartPolicy, RunMode,
};
use crate::error::{CallError, Fault};
use crate::id::Kind;
use crate::protocol::replicated_log::{self as log, Consistency, ProposalReply, QueryReply};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The component's name.
pub const NAME: &str = "replicated_map";
/// The channel of its commands in the log.
pub const CHANNEL: Kind = Kind::of(NAME);

/// Applies a transaction atomically.
#[derive(Clone, Debug)]
pub struct Commit {
    /// Conditions and operations.
    pub transaction: Transaction,
    /// Idempotency key. Repeating the same transaction with the same key does it once. The key
    /// is valid for at least 10 minutes.
    pub key: Option<log::IdempotencyKey>,
}

/// Reads the entries of several keys at one index.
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

/// Answers of the log, with the caller that waits for each of them.
#[allow(unnameable_types, reason = "users call the component, but never see its signals")]
pub enum Signal {
    /// A proposal is done or failed.
    Committed(Reply<Commit>, Result<ProposalReply, CallError>),
    /// Answer to [`Get`].
    Got(Reply<Get>, Result<QueryReply, CallError>),
    /// Answer to [`List`].
    Listed(Reply<List>, Result<QueryReply, CallError>),
    /// Answer to [`Watch`].
    Watched(Reply<Watch>, Result<QueryReply, CallError>),
}

/// See [the module](super).
#[derive(Default)]
pub struct ReplicatedMap {
    asked: u64,
    waiting: u64,
}

type Cx<'a, 'b> = &'a mut Context<'b, ReplicatedMap>;

impl ReplicatedMap {
    /// Sends a query to the log, which answers before the deadline of `reply`.
    fn query<Q: Call>(
        &mut self,
        query: &MapQuery,
        level: Consistency,
        reply: Reply<Q>,
        signal: fn(Reply<Q>, Result<QueryReply, CallError>) -> Signal,
        cx: Cx<'_, '_>,
    ) {
        self.count();
        let query = log::Query { channel: CHANNEL, query: encoded(query), level };
        cx.call(query, reply.deadline(), move |answer| signal(reply, answer));
    }

    fn count(&mut self) {
        self.asked += 1;
        self.waiting += 1;
    }
}

impl Answers<Commit> for ReplicatedMap {
    fn answer(&mut self, Commit { transaction, key }: Commit, reply: Reply<Commit>, cx: Cx<'_, '_>) {
        if let Some(refusal) = transaction.refusal() {
            return reply.send(Ok(TxnOutcome::Refused(refusal)), cx);
        }
        self.count();
        let command = encoded(&transaction);
        let key = key.map(|key| log::RequestKey::new(key, &command));
        let propose = log::Propose { channel: CHANNEL, command, key };
        cx.call(propose, reply.deadline(), |done| Signal::Committed(reply, done));
    }
}

impl Answers<Get> for ReplicatedMap {
    fn answer(&mut self, Get { keys, level }: Get, reply: Reply<Get>, cx: Cx<'_, '_>) {
        self.query(&MapQuery::Get(keys), level, reply, Signal::Got, cx);
    }
}

impl Answers<List> for ReplicatedMap {
    fn answer(&mut self, List { prefix, after, limit, level }: List, reply: Reply<List>, cx: Cx<'_, '_>) {
        self.query(&MapQuery::List { prefix, after, limit }, level, reply, Signal::Listed, cx);
    }
}

impl Answers<Watch> for ReplicatedMap {
    fn answer(&mut self, Watch { prefix, after, limit }: Watch, reply: Reply<Watch>, cx: Cx<'_, '_>) {
        // All replicas report the same changes, so a majority is not needed.
        self.query(&MapQuery::Watch { prefix, after, limit }, Consistency::AtLeast(after), reply, Signal::Watched, cx);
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
    postcard::to_stdvec(value).unwrap_or_default().into()
}

impl NetComponent for ReplicatedMap {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            requires: vec!["replicated_log"],
            run_mode: RunMode::Inline,
            restart_policy: RestartPolicy::RestartComponent,
            guarantee: "transactions of several keys are done at one index on all voters, or not at all; reads are \
                        linearizable, watches have no gap; as durable as the log",
            memory_ceiling: Some(|_| 2 * super::MEMORY_BYTES_MAX as u64),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        let Input::Signal(signal) = input else { return Ok(()) };
        self.waiting -= 1;
        match signal {
            Signal::Committed(reply, done) => reply.send(done.and_then(|done| decoded(&done.reply)), cx),
            Signal::Got(reply, answer) => reply.send(got(answer), cx),
            Signal::Listed(reply, answer) => reply.send(got(answer), cx),
            Signal::Watched(reply, answer) => reply.send(got(answer), cx),
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("asked", format!("{}, waiting {}", self.asked, self.waiting));
    }
}
