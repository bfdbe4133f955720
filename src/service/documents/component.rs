//! The component: sends commands and queries to the replicated log, and decodes the replies. It creates the
//! collections that are configured in the builder. While this node leads, the component drives document expiry
//! and index builds.

use super::calls::{
    CountRefusedUploads, ReadCommandOutcome, RunCommand, RunQuery, StoreRead, StoreReadResult, WriteReceipt, answer,
    built, committed, indexed, not_proposed, remembered,
};
use super::command::{CommandResult, StoreCommand};
use super::configured::{ConfiguredCollections, HeldCall, NextStep};
use super::encoding::encoded;
use super::entry::{PreparedCommand, StoreEntry, UploadId};
use super::error::{DocumentError, StoreError};
use super::store::DocumentState;
use super::store_query::{MaintenanceNeeded, QueryAnswer, StoreQuery, WatchQuery};
use super::upload::UploadQueue;
use super::{by_filter, request_checks};
use crate::base::error::{CallError, Fault};
use crate::base::event::EventType;
use crate::base::id::{Incarnation, Kind};
use crate::base::lifetime::{Measured, Stopwatch};
use crate::base::time::Time;
use crate::component::{
    Answers, Call, Context, Input, Inspection, Manifest, NetComponent, Reply, RestartPolicy, RunMode,
};
use crate::protocol::replicated_log::{self as log, Consistency, DisksFull, FencingToken, LogLeader, RequestKey};
use bytes::Bytes;
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "documents";
/// The channel of its commands in the log.
pub const CHANNEL: Kind = Kind::of(NAME);
/// Larger entries are sent in parts. A log entry is limited to 1 MiB, including its header.
const ENTRY_BYTES_MAX: usize = (1 << 20) - 128;
/// How often the leader checks whether documents expire or indexes are being built.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout of the component's own requests to the log. They are retried afterwards.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_secs(5);
/// An export keeps its state of the collection in memory (`StoreQuery::FindHeld`). If no export on this node requests a
/// page for this long, they count as abandoned, and all held states are freed.
const HOLD_TIME: Duration = Duration::from_secs(3600);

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

impl Call for CountRefusedUploads {
    type To = DocumentStore;
    type Reply = u64;
    type Error = CallError;
}

impl Answers<CountRefusedUploads> for DocumentStore {
    fn answer(&mut self, _: CountRefusedUploads, reply: Reply<CountRefusedUploads>, cx: Cx<'_, '_>) {
        reply.send(Ok(self.refused_uploads), cx);
    }
}

/// The idempotency key and the fencing token of a command. The log checks both before it applies the command.
#[derive(Clone, Default)]
pub struct EntryChecks {
    key: Option<RequestKey>,
    fence: Option<FencingToken>,
}

/// Answers of the replicated log, with the callers that wait for them.
pub enum LogAnswer {
    /// A command is done or failed.
    Done(Reply<RunCommand>, Result<log::ProposalReply, CallError>),
    /// The ids of the documents that match a command's filters. The command is proposed next, with these ids.
    Matched { prepared: Box<PreparedCommand>, checks: EntryChecks, reply: Reply<RunCommand>, found: StoreRead },
    /// The outcome of a part of the oldest upload, and when the part was proposed.
    Part(Time, Result<log::ProposalReply, CallError>),
    /// The outcome of the oldest upload's last entry, which assembles the parts and applies the write.
    Assembled(Result<log::ProposalReply, CallError>),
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
    /// The local replica's answer to a watch, from a stale read.
    Watched(Reply<RunQuery>, WatchQuery, Consistency, StoreRead),
    /// The collections of this replica; used to find configured collections that are missing.
    Existing(StoreRead),
    /// The outcome of creating a configured collection.
    CollectionCreated(Result<log::ProposalReply, CallError>),
    /// Whether documents expire or indexes are being built.
    Maintenance(StoreRead),
    /// The held states are freed.
    Released,
    /// The outcome of a [`StoreCommand::Pass`] with this measurement, and whether an index is being built.
    Passed(Measured, bool, Result<log::ProposalReply, CallError>),
}

/// The document store's component on a node. The documents themselves are in [`DocumentState`], which the log owns.
pub struct DocumentStore {
    configured: ConfiguredCollections,
    /// Number of calls to this component.
    calls: u64,
    /// Number of calls that the log has not answered yet.
    waiting: u64,
    /// Number of document ids that this incarnation has generated.
    generated_ids: u64,
    is_leader: bool,
    /// Whether a maintenance query or its [`StoreCommand::Pass`] is in flight.
    is_maintaining: bool,
    /// The earliest time at which the leader may next drop deleted documents from the change history. `None` unless the
    /// disks are full.
    next_history_trim: Option<Time>,
    /// When the states of abandoned exports are freed.
    holds_end: Option<Time>,
    stopwatch: Stopwatch,
    uploads: UploadQueue<(EntryChecks, Reply<RunCommand>)>,
    refused_uploads: u64,
    unix_ms: fn(Time) -> u64,
    #[cfg(feature = "lab")]
    mutant: Option<super::Mutant>,
}

type Cx<'a, 'b> = &'a mut Context<'b, DocumentStore>;

impl DocumentStore {
    /// Creates the component, which creates any missing `collections` at startup.
    pub fn new(collections: Vec<String>) -> Self {
        DocumentStore {
            configured: ConfiguredCollections::new(collections),
            calls: 0,
            waiting: 0,
            generated_ids: 0,
            is_leader: false,
            is_maintaining: false,
            next_history_trim: None,
            holds_end: None,
            stopwatch: Stopwatch::default(),
            uploads: UploadQueue::new(),
            refused_uploads: 0,
            unix_ms: |now| now.since(Time::ZERO).as_millis() as u64,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }

    /// Sets the clock for `$currentDate`, in milliseconds since 1970. Default: the driver's time.
    #[must_use]
    pub fn with_clock(self, unix_ms: fn(Time) -> u64) -> Self {
        DocumentStore { unix_ms, ..self }
    }

    /// Switches on a mutant: a deliberate bug that the tests must find.
    #[cfg(feature = "lab")]
    pub fn planted(self, mutant: Option<super::Mutant>) -> Self {
        DocumentStore { mutant, ..self }
    }

    /// Proposes a command, after its filters were evaluated.
    fn commit(&mut self, prepared: PreparedCommand, checks: EntryChecks, reply: Reply<RunCommand>, cx: Cx<'_, '_>) {
        let unique_index = match &prepared.command {
            StoreCommand::CreateIndex(collection, spec) if spec.unique => Some((collection.clone(), spec.name.clone())),
            _ => None,
        };
        let token_bytes = checks.fence.as_ref().map_or(0, |token| token.key().len());
        match (prepared.into_entry(), unique_index) {
            (Err(why), _) => reply.send(Err(why.into()), cx),
            (Ok(entry), _) if entry.len() + token_bytes > ENTRY_BYTES_MAX => self.upload(entry, checks, reply, cx),
            (Ok(entry), Some((collection, name))) => {
                let created = |reply, done| LogAnswer::IndexCreated { collection, name, reply, done };
                self.propose_for(reply, entry, checks, created, cx);
            }
            (Ok(entry), None) => self.propose_for(reply, entry, checks, LogAnswer::Done, cx),
        }
    }

    fn upload(&mut self, entry: Bytes, checks: EntryChecks, reply: Reply<RunCommand>, cx: Cx<'_, '_>) {
        if !self.uploads.has_room(&entry) {
            self.refused_uploads += 1;
            return reply.send(Err(DocumentError::Overloaded("too many large writes wait on this node".into())), cx);
        }
        let was_idle = self.uploads.is_empty();
        self.uploads.push(UploadId { node: cx.me().node, random: cx.rng().u64(..) }, entry, (checks, reply));
        if was_idle {
            self.continue_upload(cx);
        }
    }

    fn continue_upload(&mut self, cx: Cx<'_, '_>) {
        let Some((entry, (checks, reply))) = self.uploads.next_entry() else { return };
        let (checks, reply, now) = (checks.clone(), reply.clone(), cx.now());
        match entry {
            StoreEntry::Part { .. } => self.propose_for(
                reply,
                entry.encode(),
                EntryChecks::default(),
                move |_, done| LogAnswer::Part(now, done),
                cx,
            ),
            _ => self.propose_for(reply, entry.encode(), checks, |_, done| LogAnswer::Assembled(done), cx),
        }
    }

    fn finish_upload(&mut self, outcome: Result<WriteReceipt<CommandResult>, DocumentError>, cx: Cx<'_, '_>) {
        let Some((id, (_, reply))) = self.uploads.finish() else { return };
        reply.send(outcome, cx);
        // Always discard the parts. They remain after a failure, and also if the log has answered a repeated idempotency key
        // without applying the entry.
        let discard = log::Propose { channel: CHANNEL, command: StoreEntry::Discard(id).encode(), key: None };
        cx.call_and_forget(discard, cx.now() + MAINTENANCE_TIMEOUT);
        self.continue_upload(cx);
    }

    /// Proposes a command in order to answer `reply`. The log stops repeating it when that caller has gone.
    fn propose_for(
        &mut self,
        reply: Reply<RunCommand>,
        command: Bytes,
        checks: EntryChecks,
        signal: impl FnOnce(Reply<RunCommand>, Result<log::ProposalReply, CallError>) -> LogAnswer + Clone + Send + 'static,
        cx: Cx<'_, '_>,
    ) {
        self.waiting += 1;
        let propose = log::Propose { channel: CHANNEL, command, key: checks.key }.fenced(checks.fence.as_ref());
        cx.call_for(reply, propose, move |reply, answer| Signal::Answer(signal(reply, answer)));
    }

    /// Proposes one of the component's own commands.
    fn propose(
        &mut self,
        command: Bytes,
        deadline: Time,
        signal: impl FnOnce(Result<log::ProposalReply, CallError>) -> LogAnswer + Clone + Send + 'static,
        cx: Cx<'_, '_>,
    ) {
        self.waiting += 1;
        let propose = log::Propose { channel: CHANNEL, command, key: None };
        cx.call(propose, deadline, move |answer| Signal::Answer(signal(answer)));
    }

    /// Runs a query in order to answer `reply`. The query ends when that caller has gone.
    fn query_for<Q: Call>(
        &mut self,
        reply: Reply<Q>,
        query: StoreQuery,
        level: Consistency,
        signal: impl FnOnce(Reply<Q>, StoreRead) -> LogAnswer + Clone + Send + 'static,
        cx: Cx<'_, '_>,
    ) {
        if matches!(query, StoreQuery::FindHeld(..)) {
            self.holds_end = Some(cx.now() + HOLD_TIME);
        }
        self.waiting += 1;
        cx.call_for(reply, visit(query, level), move |reply, answer| Signal::Answer(signal(reply, answer)));
    }

    /// Runs one of the component's own queries on the local replica.
    fn query(&mut self, query: StoreQuery, signal: fn(StoreRead) -> LogAnswer, cx: Cx<'_, '_>) {
        self.waiting += 1;
        let deadline = cx.now() + MAINTENANCE_TIMEOUT;
        cx.call(visit(query, Consistency::Stale), deadline, move |answer| Signal::Answer(signal(answer)));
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
                    let built = move |reply, state| LogAnswer::IndexBuilt { name, receipt, reply, state };
                    self.query_for(reply, query, level, built, cx);
                }
                error => reply.send(error, cx),
            },
            LogAnswer::IndexBuilt { name, receipt, reply, state } => {
                reply.send(built(name, receipt, answer(state)), cx)
            }
            LogAnswer::Matched { prepared, checks, reply, found } => match answer(found) {
                Ok(QueryAnswer::Matched(matched)) => {
                    self.commit(PreparedCommand { matched, ..*prepared }, checks, reply, cx)
                }
                Ok(_) => reply.send(Err(StoreError::Unreadable.into()), cx),
                Err(error) => reply.send(Err(not_proposed("the filter was not evaluated", error)), cx),
            },
            LogAnswer::Part(proposed, done) => match committed(done) {
                Ok(receipt) => match self.uploads.pause_after(receipt.index, cx.now().since(proposed)) {
                    Some(pause) => cx.set_timer(Timer::NextPart, pause),
                    None => self.continue_upload(cx),
                },
                Err(DocumentError::Done(_)) => self.continue_upload(cx),
                Err(error) => self.finish_upload(Err(not_proposed("a large write was not transferred", error)), cx),
            },
            LogAnswer::Assembled(done) => self.finish_upload(committed(done), cx),
            // The watch starts after an index that this replica has not applied. Either the replica lags, or the index comes from
            // another store. A linearizable read tells which.
            LogAnswer::Watched(reply, watch, level, Ok(own)) if own.applied < watch.after => {
                let read = move |reply, answer| LogAnswer::Read(reply, level, answer);
                self.query_for(reply, StoreQuery::Watch(watch), Consistency::Linearizable, read, cx);
            }
            LogAnswer::Read(reply, level, answer) | LogAnswer::Watched(reply, _, level, answer) => {
                let answer = indexed(answer).map(|(applied, value)| StoreReadResult { applied, level, value });
                reply.send(answer, cx);
            }
            LogAnswer::Existing(answer) => match indexed(answer) {
                Ok((_, QueryAnswer::Collections(stats))) => {
                    self.configured.found(&stats);
                    self.create_configured(cx);
                }
                _ => self.configured.retry_later(),
            },
            LogAnswer::CollectionCreated(done) => {
                self.configured.created(committed(done).map(drop));
                self.create_configured(cx);
            }
            LogAnswer::Released => {}
            LogAnswer::Maintenance(due) => match answer(due) {
                Ok(QueryAnswer::Chores(needed)) => self.maintain(needed, cx),
                _ => self.is_maintaining = false,
            },
            LogAnswer::Passed(measured, building, done) => {
                self.is_maintaining = false;
                let counted = committed(done).map(|receipt| receipt.value == CommandResult::Changed(true));
                match counted {
                    Ok(true) => self.stopwatch.counted(measured),
                    _ => self.stopwatch.restart(),
                }
                // Each entry continues an index build, so propose the next one at once, without waiting for the timer.
                if building && counted.is_ok() {
                    self.check_maintenance(cx);
                }
            }
        }
    }

    // --- background work ---

    /// Continues to create the configured collections. Then answers the waiting calls.
    fn create_configured(&mut self, cx: Cx<'_, '_>) {
        let deadline = cx.now() + MAINTENANCE_TIMEOUT;
        match self.configured.next_step() {
            NextStep::ReadCollections => self.query(StoreQuery::Collections, LogAnswer::Existing, cx),
            NextStep::Create(command) => self.propose(command.into_entry(), deadline, LogAnswer::CollectionCreated, cx),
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

    /// Retries the creation of the configured collections if its last step failed. Fails the calls that have waited for
    /// these collections beyond their deadline.
    fn retry_configured(&mut self, cx: Cx<'_, '_>) {
        if self.configured.take_retry() {
            self.create_configured(cx);
        }
        let (overdue, why) = self.configured.overdue(cx.now());
        for call in overdue {
            let error = DocumentError::NotDone(why.clone());
            match call {
                HeldCall::Command(_, reply) => reply.send(Err(error), cx),
                HeldCall::Query(_, reply) => reply.send(Err(error), cx),
            }
        }
    }

    /// Queries the local replica for pending maintenance.
    fn check_maintenance(&mut self, cx: Cx<'_, '_>) {
        if self.holds_end.take_if(|end| *end <= cx.now()).is_some() {
            self.query(StoreQuery::ReleaseHeld, |_| LogAnswer::Released, cx);
        }
        if self.is_leader && !self.is_maintaining {
            self.is_maintaining = true;
            self.query(StoreQuery::Chores, LogAnswer::Maintenance, cx);
        }
    }

    /// Proposes [`StoreCommand::Pass`] if documents expire or indexes are being built.
    fn maintain(&mut self, needed: MaintenanceNeeded, cx: Cx<'_, '_>) {
        // Snapshots contain the change history, and with it copies of deleted documents. On full disks, drop these copies, or a
        // deletion would free no space.
        if let Some(deletion) = needed.deletion.filter(|_| self.next_history_trim.is_some_and(|at| at <= cx.now())) {
            self.next_history_trim = Some(cx.now() + MAINTENANCE_TIMEOUT);
            cx.call_and_forget(forget_through(deletion), cx.now() + MAINTENANCE_TIMEOUT);
        }
        let measured = self.stopwatch.measure(needed.clock_ms, cx.now());
        // Two maintenance queries may be answered slightly less than one interval apart. Requiring a whole interval
        // would then skip a `Pass`, so half an interval is enough.
        let is_due = u128::from(measured.passed) >= MAINTENANCE_INTERVAL.as_millis() / 2;
        if !self.is_leader || !(needed.building || needed.expiring && is_due) {
            self.is_maintaining = false;
            return;
        }
        let command = StoreCommand::Pass { clock: measured.clock, passed: measured.passed };
        let passed = move |done| LogAnswer::Passed(measured, needed.building, done);
        self.propose(command.into_entry(), cx.now() + MAINTENANCE_TIMEOUT, passed, cx);
    }
}

/// Returns the call that runs a query. The query is not encoded, so the log's thread parses no filter.
fn visit(query: StoreQuery, level: Consistency) -> log::Visit {
    log::Visit::query(CHANNEL, level, move |store: &DocumentState, applied| store.answer(applied, query.clone()))
}

/// Returns the proposal that drops the change history's copies of documents, up to and including the log index
/// `deletion`.
pub(crate) fn forget_through(deletion: u64) -> log::Propose {
    log::Propose { channel: CHANNEL, command: StoreEntry::ForgetDocuments { before: deletion + 1 }.encode(), key: None }
}

impl Answers<RunCommand> for DocumentStore {
    fn answer(&mut self, call: RunCommand, reply: Reply<RunCommand>, cx: Cx<'_, '_>) {
        let reply = reply.limited(call.key.map(|_| cx.now() + log::KEYED_TIMEOUT_MAX));
        let Some((call, reply)) = self.configured.hold_command(call, reply) else { return };
        self.calls += 1;
        let RunCommand { command, key, fence } = call;
        if let Err((step, why)) = request_checks::check_command(&command) {
            return reply.send(Err(DocumentError::Refused { at: 0, step, why }), cx);
        }
        // Hash the command before ids are added. Each attempt generates new ids, and a retry must still match its key.
        let checks = EntryChecks { key: key.map(|key| RequestKey::new(key, &encoded(&command))), fence };
        let prepared =
            match PreparedCommand::new(command, (self.unix_ms)(cx.now()), || next_id(cx.me(), &mut self.generated_ids))
            {
                Ok(prepared) => prepared,
                Err((step, why)) => return reply.send(Err(DocumentError::Refused { at: 0, step, why }), cx),
            };
        let Some(query) = by_filter::match_query(&prepared.command) else {
            return self.commit(prepared, checks, reply, cx);
        };
        let matched = move |reply, found| LogAnswer::Matched { prepared: Box::new(prepared), checks, reply, found };
        self.query_for(reply, query, Consistency::Linearizable, matched, cx);
    }
}

impl Answers<ReadCommandOutcome> for DocumentStore {
    fn answer(
        &mut self,
        ReadCommandOutcome { key }: ReadCommandOutcome,
        reply: Reply<ReadCommandOutcome>,
        cx: Cx<'_, '_>,
    ) {
        self.calls += 1;
        self.waiting += 1;
        cx.call(log::ReadOutcome { key }, reply.deadline(), |answer| Signal::Answer(LogAnswer::Outcome(reply, answer)));
    }
}

impl Answers<RunQuery> for DocumentStore {
    fn answer(&mut self, call: RunQuery, reply: Reply<RunQuery>, cx: Cx<'_, '_>) {
        let Some((call, reply)) = self.configured.hold_query(call, reply) else { return };
        self.calls += 1;
        let RunQuery { query, level } = call;
        if let Err(why) = request_checks::check_query(&query) {
            return reply.send(Err(why.into()), cx);
        }
        if let StoreQuery::Watch(watch) = &query {
            // All replicas report the same changes, so a majority is not needed.
            let watch = watch.clone();
            let watched = move |reply, answer| LogAnswer::Watched(reply, watch, level, answer);
            return self.query_for(reply, query, Consistency::Stale, watched, cx);
        }
        let of_log: Consistency = if planted!(self.mutant, ReadStale) { Consistency::Stale } else { level };
        self.query_for(reply, query, of_log, move |reply, answer| LogAnswer::Read(reply, level, answer), cx);
    }
}

/// Generates a unique id from the incarnation number, the node id and a counter. The ids of one incarnation sort
/// in the order of their creation.
fn next_id(me: Incarnation, generated: &mut u64) -> String {
    *generated += 1;
    let mut id = String::with_capacity(32);
    for (value, digits) in [(me.number.0, 10), (me.node.0, 13), (*generated, 8)] {
        for digit in (0..digits).rev() {
            const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
            id.push(char::from(DIGITS[(value >> (5 * digit) & 31) as usize]));
        }
    }
    id
}

/// The component's timers.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Checks for pending maintenance.
    Maintenance,
    /// Continues a large write after a pause.
    NextPart,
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
            subscribes: vec![EventType::of::<LogLeader>(), EventType::of::<DisksFull>()],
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
                if self.configured.missing().next().is_some() {
                    self.create_configured(cx);
                }
                cx.set_timer(Timer::Maintenance, MAINTENANCE_INTERVAL);
            }
            Input::Signal(Signal::Answer(signal)) => self.log_answered(signal, cx),
            Input::Signal(Signal::Timer(Timer::NextPart)) => self.continue_upload(cx),
            Input::Event(event) => {
                if let Some(LogLeader { node, .. }) = event.get::<LogLeader>() {
                    self.is_leader = *node == Some(cx.me().node);
                } else if let Some(disks) = event.get::<DisksFull>() {
                    self.next_history_trim = disks.are_full.then_some(cx.now());
                }
            }
            Input::Signal(Signal::Timer(Timer::Maintenance)) => {
                cx.set_timer(Timer::Maintenance, MAINTENANCE_INTERVAL);
                self.retry_configured(cx);
                self.check_maintenance(cx);
            }
            _ => {}
        }
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("asked", format!("{}, waiting {}", self.calls, self.waiting));
        let missing: Vec<&str> = self.configured.missing().collect();
        if !missing.is_empty() {
            into.row("collections to be created", missing.join(", "));
        }
    }
}
