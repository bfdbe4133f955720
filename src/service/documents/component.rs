//! The component: sends commands and queries to the replicated log, and decodes the replies. It creates the
//! collections that are configured in the builder. While this node leads, the component drives document expiry
//! and index builds.

use super::by_filter;
use super::calls::{ReadCommandOutcome, RunCommand, RunQuery};
use super::command::{BatchWrite, CommandOutcome, CommandResult, StoreCommand, Write};
use super::error::{DocumentError, StoreError};
use super::lifetime::{Measured, Stopwatch};
use super::named::{HeldCall, Named, NextStep};
use super::store_query::{IndexState, MaintenanceNeeded, QueryAnswer, StoreQuery};
use crate::component::{
    Answers, Call, Context, Input, Inspection, Manifest, NetComponent, Reply, RestartPolicy, RunMode,
};
use crate::error::{CallError, Fault};
use crate::event::EventType;
use crate::id::{Incarnation, Kind};
use crate::protocol::replicated_log::{self as log, Consistency, LogLeader, RequestKey};
use crate::time::Time;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "documents";
/// The channel of its commands in the log.
pub const CHANNEL: Kind = Kind::of(NAME);
/// Maximum encoded size of a batch, in bytes. A log entry is limited to 1 MiB, including its header.
pub const BATCH_BYTES_MAX: usize = (1 << 20) - 128;
/// How often the leader checks whether documents expire or indexes are being built.
const CHORES_EVERY: Duration = Duration::from_millis(250);
/// Timeout of the component's own requests to the log. They are retried afterwards.
const CHORES_TIMEOUT: Duration = Duration::from_secs(5);

impl Call for RunCommand {
    type To = DocumentStore;
    type Reply = WriteReceipt<CommandResult>;
    type Error = DocumentError;
}

impl Call for ReadCommandOutcome {
    type To = DocumentStore;
    type Reply = Option<WriteReceipt<CommandResult>>;
    type Error = DocumentError;
}

impl Call for RunQuery {
    type To = DocumentStore;
    type Reply = StoreReadResult<QueryAnswer>;
    type Error = DocumentError;
}

/// Confirms that a write is synced on a majority of the voters and applied on this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct WriteReceipt<T> {
    /// Term of the leader that accepted the write.
    pub term: u64,
    /// Log index of the write, and the revision of the documents that it changed. Pass the index to
    /// [`Consistency::AtLeast`] to read this write.
    pub index: u64,
    /// Minimum number of nodes that have synced the write. The value is 0 (unknown) for an outcome that is read
    /// later; a majority has synced the write in that case, too.
    pub synced: usize,
    /// The result of the write.
    pub value: T,
}

impl<T> WriteReceipt<T> {
    /// Converts the value and keeps the other fields.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> WriteReceipt<U> {
        let WriteReceipt { term, index, synced, value } = self;
        WriteReceipt { term, index, synced, value: change(value) }
    }
}

/// The result of a read, with the log index and the consistency at which it was served.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct StoreReadResult<T> {
    /// Log index of the state that was read.
    pub applied: u64,
    /// The requested consistency.
    pub level: Consistency,
    /// The answer.
    pub value: T,
}

impl<T> StoreReadResult<T> {
    /// Converts the value and keeps the other fields.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> StoreReadResult<U> {
        let StoreReadResult { applied, level, value } = self;
        StoreReadResult { applied, level, value: change(value) }
    }
}

/// The log's answer to a query.
type StoreRead = Result<log::QueryReply, CallError>;

/// Answers of the replicated log, with the callers that wait for them.
pub enum LogAnswer {
    /// A command is done or failed.
    Done(Reply<RunCommand>, Result<log::ProposalReply, CallError>),
    /// The documents for the filters of a command, which is then proposed.
    Matched { command: StoreCommand, key: Option<RequestKey>, reply: Reply<RunCommand>, found: StoreRead },
    /// The log has created a unique index. The caller gets an answer after the index is built.
    IndexCreated {
        collection: String,
        name: String,
        reply: Reply<RunCommand>,
        done: Result<log::ProposalReply, CallError>,
    },
    /// Whether a unique index could be built. The receipt is that of the entry that created the index.
    IndexBuilt { name: String, receipt: WriteReceipt<CommandResult>, reply: Reply<RunCommand>, state: StoreRead },
    /// The stored outcome of a command.
    Outcome(Reply<ReadCommandOutcome>, StoreRead),
    /// The answer to a query, with the requested consistency.
    Read(Reply<RunQuery>, Consistency, StoreRead),
    /// The collections of this replica; used to find configured collections that are missing.
    Existing(StoreRead),
    /// The outcome of creating a configured collection.
    Named(Result<log::ProposalReply, CallError>),
    /// Whether documents expire or indexes are being built.
    Chores(StoreRead),
    /// The outcome of a [`StoreCommand::Pass`] with this measurement, and whether an index is being built.
    Passed(Measured, bool, Result<log::ProposalReply, CallError>),
}

/// See [the module](super).
pub struct DocumentStore {
    named: Named,
    /// Number of calls to this component.
    asked: u64,
    /// Number of calls that the log has not answered yet.
    waiting: u64,
    /// Number of document ids that this incarnation has generated.
    given: u64,
    leads: bool,
    busy: bool,
    stopwatch: Stopwatch,
    #[cfg(feature = "lab")]
    mutant: Option<super::Mutant>,
}

type Cx<'a, 'b> = &'a mut Context<'b, DocumentStore>;

impl DocumentStore {
    /// Creates the component, which creates any missing `collections` at startup.
    pub fn new(collections: Vec<String>) -> Self {
        DocumentStore {
            named: Named::new(collections),
            asked: 0,
            waiting: 0,
            given: 0,
            leads: false,
            busy: false,
            stopwatch: Stopwatch::default(),
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }

    /// With a bug, for the tests to catch.
    #[cfg(feature = "lab")]
    pub fn planted(self, mutant: Option<super::Mutant>) -> Self {
        DocumentStore { mutant, ..self }
    }

    /// Proposes a command, after its filters were evaluated.
    fn commit(&mut self, command: StoreCommand, key: Option<RequestKey>, reply: Reply<RunCommand>, cx: Cx<'_, '_>) {
        if let Some(query) = by_filter::question(&command) {
            let deadline = reply.deadline();
            let matched = move |found| LogAnswer::Matched { command, key, reply, found };
            return self.query(&query, Consistency::Linearizable, deadline, matched, cx);
        }
        let bytes = encoded(&command);
        if bytes.len() > BATCH_BYTES_MAX {
            let (what, asked) = ("bytes in a batch".to_string(), bytes.len() as u64);
            let why = StoreError::TooMany { what, asked, max: BATCH_BYTES_MAX as u64 };
            return reply.send(Err(DocumentError::refused(why)), cx);
        }
        let deadline = reply.deadline();
        match command {
            StoreCommand::CreateIndex(collection, spec) if spec.unique => {
                let name = spec.name;
                let created = |done| LogAnswer::IndexCreated { collection, name, reply, done };
                self.propose(bytes, key, deadline, created, cx);
            }
            _ => self.propose(bytes, key, deadline, |done| LogAnswer::Done(reply, done), cx),
        }
    }

    fn propose(
        &mut self,
        command: Bytes,
        key: Option<RequestKey>,
        deadline: Time,
        signal: impl FnOnce(Result<log::ProposalReply, CallError>) -> LogAnswer + Clone + Send + 'static,
        cx: Cx<'_, '_>,
    ) {
        self.waiting += 1;
        cx.call(log::Propose { channel: CHANNEL, command, key }, deadline, move |answer| {
            Signal::Answer(signal(answer))
        });
    }

    fn query(
        &mut self,
        query: &StoreQuery,
        level: Consistency,
        deadline: Time,
        signal: impl FnOnce(StoreRead) -> LogAnswer + Clone + Send + 'static,
        cx: Cx<'_, '_>,
    ) {
        self.waiting += 1;
        cx.call(log::Query { channel: CHANNEL, query: encoded(query), level }, deadline, move |answer| {
            Signal::Answer(signal(answer))
        });
    }

    /// Checks a command as far as this is possible without the store, and gives ids to
    /// new documents.
    fn completed(&mut self, mut command: StoreCommand, me: Incarnation) -> Result<StoreCommand, (usize, StoreError)> {
        command.check()?;
        if let StoreCommand::Write(steps) = &mut command {
            for (at, BatchWrite { write, .. }) in steps.iter_mut().enumerate() {
                let given = &mut self.given;
                write.give_id(|| next_id(me, given)).map_err(|why| (at, why))?;
            }
        }
        Ok(command)
    }

    fn log_answered(&mut self, signal: LogAnswer, cx: Cx<'_, '_>) {
        self.waiting -= 1;
        match signal {
            LogAnswer::Done(reply, done) => reply.send(committed(done), cx),
            LogAnswer::Outcome(reply, answer) => reply.send(remembered(answer), cx),
            LogAnswer::IndexCreated { collection, name, reply, done } => match committed(done) {
                Ok(receipt) => {
                    let (query, level) =
                        (StoreQuery::Built(collection, name.clone()), Consistency::AtLeast(receipt.index));
                    let deadline = reply.deadline();
                    let built = move |state| LogAnswer::IndexBuilt { name, receipt, reply, state };
                    self.query(&query, level, deadline, built, cx);
                }
                error => reply.send(error, cx),
            },
            LogAnswer::IndexBuilt { name, receipt, reply, state } => {
                reply.send(built(name, receipt, answer(state)), cx)
            }
            LogAnswer::Matched { command, key, reply, found } => match by_filter::resolved(command, answer(found)) {
                Ok(command) => self.commit(command, key, reply, cx),
                Err(error) => reply.send(Err(error), cx),
            },
            LogAnswer::Read(reply, level, answer) => {
                let answer = indexed(answer).map(|(applied, value)| StoreReadResult { applied, level, value });
                reply.send(answer, cx);
            }
            LogAnswer::Existing(answer) => match indexed(answer) {
                Ok((_, QueryAnswer::Collections(stats))) => {
                    self.named.found(&stats);
                    self.create_named(cx);
                }
                _ => self.named.repeat_later(),
            },
            LogAnswer::Named(done) => {
                self.named.created(committed(done).map(drop));
                self.create_named(cx);
            }
            LogAnswer::Chores(due) => match answer(due) {
                Ok(QueryAnswer::Chores(chores)) => self.chores(chores, cx),
                _ => self.busy = false,
            },
            LogAnswer::Passed(measured, building, done) => {
                self.busy = false;
                let counted = committed(done).map(|receipt| receipt.value == CommandResult::Changed(true));
                match counted {
                    Ok(true) => self.stopwatch.counted(measured),
                    _ => self.stopwatch.restart(),
                }
                // An index is built without a pause.
                if building && counted.is_ok() {
                    self.look(cx);
                }
            }
        }
    }

    // --- background work ---

    /// Continues to create the configured collections. Then answers the waiting calls.
    fn create_named(&mut self, cx: Cx<'_, '_>) {
        let deadline = cx.now() + CHORES_TIMEOUT;
        match self.named.next_step() {
            NextStep::ReadCollections => {
                self.query(&StoreQuery::Collections, Consistency::Stale, deadline, LogAnswer::Existing, cx);
            }
            NextStep::Create(command) => self.propose(encoded(&command), None, deadline, LogAnswer::Named, cx),
            NextStep::Answer(calls) => {
                for call in calls {
                    match call {
                        HeldCall::Command(call, reply) => self.answer(call, reply, cx),
                        HeldCall::Query(call, reply) => self.answer(call, reply, cx),
                    }
                }
            }
            NextStep::Wait => {}
        }
    }

    /// Repeats the last step if it failed, and answers the calls whose deadline has passed.
    fn review_named(&mut self, cx: Cx<'_, '_>) {
        if self.named.repeats() {
            self.create_named(cx);
        }
        let (overdue, why) = self.named.overdue(cx.now());
        for call in overdue {
            let error = DocumentError::NotDone(why.clone());
            match call {
                HeldCall::Command(_, reply) => reply.send(Err(error), cx),
                HeldCall::Query(_, reply) => reply.send(Err(error), cx),
            }
        }
    }

    /// Queries the local replica for pending maintenance.
    fn look(&mut self, cx: Cx<'_, '_>) {
        if self.leads && !self.busy {
            self.busy = true;
            self.query(&StoreQuery::Chores, Consistency::Stale, cx.now() + CHORES_TIMEOUT, LogAnswer::Chores, cx);
        }
    }

    /// Proposes [`StoreCommand::Pass`] if documents expire or indexes are being built.
    fn chores(&mut self, chores: MaintenanceNeeded, cx: Cx<'_, '_>) {
        let measured = self.stopwatch.measure(chores.clock_ms, cx.now());
        // The answers to two checks may be a little closer to each other than the checks.
        let is_due = u128::from(measured.passed) >= CHORES_EVERY.as_millis() / 2;
        if !self.leads || !(chores.building || chores.expiring && is_due) {
            self.busy = false;
            return;
        }
        let command = StoreCommand::Pass { clock: measured.clock, passed: measured.passed };
        let passed = move |done| LogAnswer::Passed(measured, chores.building, done);
        self.propose(encoded(&command), None, cx.now() + CHORES_TIMEOUT, passed, cx);
    }
}

impl Answers<RunCommand> for DocumentStore {
    fn answer(&mut self, call: RunCommand, reply: Reply<RunCommand>, cx: Cx<'_, '_>) {
        let Some((call, reply)) = self.named.hold_command(call, reply) else { return };
        self.asked += 1;
        let RunCommand { command, key } = call;
        // The key belongs to the command as the user sent it: each attempt gives new ids.
        let key = key.map(|key| RequestKey::new(key, &encoded(&command)));
        match self.completed(command, cx.me()) {
            Ok(command) => self.commit(command, key, reply, cx),
            Err((step, why)) => reply.send(Err(DocumentError::Refused { at: 0, step, why }), cx),
        }
    }
}

impl Answers<ReadCommandOutcome> for DocumentStore {
    fn answer(
        &mut self,
        ReadCommandOutcome { key }: ReadCommandOutcome,
        reply: Reply<ReadCommandOutcome>,
        cx: Cx<'_, '_>,
    ) {
        self.asked += 1;
        self.waiting += 1;
        cx.call(log::ReadOutcome { key }, reply.deadline(), |answer| Signal::Answer(LogAnswer::Outcome(reply, answer)));
    }
}

impl Answers<RunQuery> for DocumentStore {
    fn answer(&mut self, call: RunQuery, reply: Reply<RunQuery>, cx: Cx<'_, '_>) {
        let Some((call, reply)) = self.named.hold_query(call, reply) else { return };
        self.asked += 1;
        let RunQuery { query, level } = call;
        let of_log = match &query {
            // All replicas report the same changes, so a majority is not needed.
            StoreQuery::Watch(watch) => Consistency::AtLeast(watch.after),
            _ if planted!(self.mutant, ReadStale) => Consistency::Stale,
            _ => level,
        };
        self.query(&query, of_log, reply.deadline(), move |answer| LogAnswer::Read(reply, level, answer), cx);
    }
}

impl Write {
    /// Generates an id for a new document that has none.
    fn give_id(&mut self, id: impl FnOnce() -> String) -> Result<(), StoreError> {
        match self {
            Write::Insert(document) | Write::Upsert(document) => {
                *document = document.with_id(id)?.0;
                Ok(())
            }
            Write::Replace(document, _) if document.id().is_none() => {
                Err(StoreError::Document("it has no '_id' to identify the document to replace".into()))
            }
            _ => Ok(()),
        }
    }
}

/// Generates a unique id from the incarnation number, the node id and a counter. The ids of one incarnation sort
/// in the order of their creation.
fn next_id(me: Incarnation, given: &mut u64) -> String {
    *given += 1;
    let mut id = String::with_capacity(32);
    for (value, digits) in [(me.number.0, 10), (me.node.0, 13), (*given, 8)] {
        for digit in (0..digits).rev() {
            const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
            id.push(char::from(DIGITS[(value >> (5 * digit) & 31) as usize]));
        }
    }
    id
}

fn unreadable() -> CallError {
    CallError::Failed("cannot decode the log's reply: check that all nodes run the same version".into())
}

fn decoded<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CallError> {
    postcard::from_bytes(bytes).map_err(|_| unreadable())
}

fn judged(term: u64, index: u64, synced: usize, reply: &[u8]) -> Result<WriteReceipt<CommandResult>, DocumentError> {
    match decoded::<CommandOutcome>(reply)? {
        CommandOutcome::Done(value) => Ok(WriteReceipt { term, index, synced, value }),
        CommandOutcome::Refused { step, why } => Err(DocumentError::Refused { at: index, step, why }),
    }
}

fn committed(done: Result<log::ProposalReply, CallError>) -> Result<WriteReceipt<CommandResult>, DocumentError> {
    let log::ProposalReply { term, index, synced, reply } = done?;
    judged(term, index, synced, &reply)
}

fn remembered(answer: StoreRead) -> Result<Option<WriteReceipt<CommandResult>>, DocumentError> {
    let log::QueryReply { reply, .. } = answer?;
    let Some((term, rest)) = reply.split_first_chunk() else { return Ok(None) };
    let Some((index, rest)) = rest.split_first_chunk() else { return Err(unreadable().into()) };
    judged(u64::from_le_bytes(*term), u64::from_le_bytes(*index), 0, rest).map(Some)
}

/// Returns the answer to a query, and the index of the state that gave it.
fn indexed(read: StoreRead) -> Result<(u64, QueryAnswer), DocumentError> {
    let log::QueryReply { applied, reply } = read?;
    match decoded::<QueryAnswer>(&reply)? {
        QueryAnswer::Refused(why) => Err(DocumentError::Refused { at: applied, step: 0, why }),
        answer => Ok((applied, answer)),
    }
}

fn answer(read: StoreRead) -> Result<QueryAnswer, DocumentError> {
    indexed(read).map(|(_, answer)| answer)
}

/// Returns the outcome of creating a unique index, from the state of the index.
fn built(
    index: String,
    receipt: WriteReceipt<CommandResult>,
    state: Result<QueryAnswer, DocumentError>,
) -> Result<WriteReceipt<CommandResult>, DocumentError> {
    match state {
        Ok(QueryAnswer::Built(IndexState::Failed { holders: documents, values })) => {
            let why = StoreError::Duplicates { index, documents, values };
            Err(DocumentError::Refused { at: receipt.index, step: 0, why })
        }
        Ok(_) => Ok(receipt),
        // The index or its collection was dropped meanwhile.
        Err(refused @ DocumentError::Refused { .. }) => Err(refused),
        Err(_) => {
            let why =
                format!("the unique index '{index}' is still being built: create it again to wait for the result");
            Err(DocumentError::Unknown(why))
        }
    }
}

pub(super) fn encoded<T: Serialize>(value: &T) -> Bytes {
    // Serializing plain values into memory cannot fail.
    postcard::to_stdvec(value).unwrap_or_default().into()
}

/// The component's timers.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Checks for pending maintenance.
    Chores,
}

/// The component's own inputs.
pub enum Signal {
    /// A timer has fired.
    Timer(Timer),
    /// The log has answered.
    Answer(LogAnswer),
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
    }
}

impl NetComponent for DocumentStore {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            requires: vec!["replicated_log"],
            subscribes: vec![EventType::of::<LogLeader>()],
            run_mode: RunMode::Inline,
            restart_policy: RestartPolicy::RestartComponent,
            guarantee: "a write is one log entry, applied atomically on all voters and synced on a majority before \
                        it is acknowledged; reads are linearizable by default; watches have no gap",
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => {
                if self.named.missing().next().is_some() {
                    self.create_named(cx);
                }
                cx.set_timer(Timer::Chores, CHORES_EVERY);
            }
            Input::Signal(Signal::Answer(signal)) => self.log_answered(signal, cx),
            Input::Event(event) => {
                if let Some(LogLeader { node, .. }) = event.get::<LogLeader>() {
                    self.leads = *node == Some(cx.me().node);
                }
            }
            Input::Signal(Signal::Timer(Timer::Chores)) => {
                cx.set_timer(Timer::Chores, CHORES_EVERY);
                self.review_named(cx);
                self.look(cx);
            }
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("asked", format!("{}, waiting {}", self.asked, self.waiting));
        let missing: Vec<&str> = self.named.missing().collect();
        if !missing.is_empty() {
            into.row("collections to be created", missing.join(", "));
        }
    }
}
