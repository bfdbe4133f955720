//! The component: the state of a server, and the way of each input through its parts.
//!
//! The methods stand in this order: the server itself; connections; requests and replies; assigning tasks; running
//! them; acknowledging them; keeping the history up to date.

use super::assignment::{AssignRequest, Assigner, AwaitingLeader, Leadership, reply_to_conflict};
use super::config::Config;
use super::connections::{ClientTimeout, Connections, Incoming, Next};
use super::history::{TaskHistory, decode_entry, list_after, unreadable};
use super::jobs::{self, JobResult, StegoJob};
use super::message::{Message, TaskAssigned, TaskDone, TaskRecorded, TaskTaken};
use super::request::{ReplyRecipient, StegoStats, TaskInput, TaskRejection, TaskReply, TaskRequest};
use super::servers::{ServerLoad, StegoServers};
use super::task::{Assignment, CLIENT_BYTES_MAX, FencingToken, OwnerHash, TaskId};
use super::workers::{QueuedTask, RunningTask, Workers};
use crate::base::error::{CallError, Fault};
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::component::{
    Answers, Call, Context, Input, Inspection, Lane, LoadSample, Manifest, NetComponent, PeerChange, Reply,
    RestartPolicy, RunMode, StreamId, To, Token,
};
use crate::protocol::election::{ActiveTasks, LeaderElected, LeaderLost, score::score};
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::replicated_log::{Consistency, ReplicaDisabled};
use crate::protocol::replicated_map::{
    self as map, Condition, KeyPage, KeyValue, MapChanges, ReadResult, Transaction, TxnOutcome,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "steganography";
/// Possible first bytes of a client's connection: the most significant byte of a frame's length.
const FIRST_BYTES: [&[u8]; 8] = [&[0], &[1], &[2], &[3], &[4], &[5], &[6], &[7]];
/// Timeout of one watch call.
const WATCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a transaction or a read.
const MAP_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before the history is listed again after a failed listing or watch.
const RELIST_AFTER: Duration = Duration::from_millis(50);
/// Time after which jobs look for memory again if no other job is running.
const MEMORY_RETRY_AFTER: Duration = Duration::from_millis(20);

/// One server of [the service](super).
pub struct StegoService {
    config: Config,
    me: Incarnation,
    /// The counters. [`StegoService::stats`] adds the current values.
    stats: StegoStats,
    connections: Connections,
    servers: StegoServers,
    history: TaskHistory,
    workers: Workers,
    assigner: Assigner,
    awaiting_leader: AwaitingLeader,
    /// The last known leader.
    leader: Option<LeaderElected>,
    sample: Option<LoadSample>,
    /// The number of active tasks that was last reported to the election.
    reported_active: u32,
    /// This node's replica of the log has stopped, so the server cannot look tasks up.
    is_disabled: bool,
    /// The cache of the mutant `RememberedByNumber`.
    planted_results: BTreeMap<u64, Bytes>,
}

/// The component's own inputs.
pub enum Signal {
    /// A timer has fired.
    Timer(Timer),
    /// A client has been silent for too long.
    ClientTimeout(ClientTimeout),
    /// The replicated map has answered.
    Answer(MapAnswer),
    /// A job is done.
    Done(Token, Option<JobResult>),
}

impl From<Timer> for Signal {
    fn from(timer: Timer) -> Self {
        Signal::Timer(timer)
    }
}

/// The component's timers.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Sends this server's load to the others.
    ReportLoad,
    /// Runs the leader's maintenance: reassigns the tasks of failed servers, and deletes expired tasks.
    Maintain,
    /// Reads the task history from the map again.
    Relist,
    /// The request with this token has timed out. It was forwarded to the leader, or held while this new leader read
    /// the history.
    Forwarded(u64),
    /// Jobs that found no memory run again.
    Memory,
}

impl From<ClientTimeout> for Signal {
    fn from(timeout: ClientTimeout) -> Self {
        Signal::ClientTimeout(timeout)
    }
}

/// Answers of the replicated map.
pub enum MapAnswer {
    /// The tasks on the earlier pages, the log index at which the first page was read (`None` if this is the first),
    /// and the next page of the history.
    Listed(BTreeSet<TaskId>, Option<u64>, Result<ReadResult<KeyPage>, CallError>),
    /// Changes of the history.
    Watched(Result<ReadResult<MapChanges>, CallError>),
    /// The outcome of an assignment.
    Assigned(TaskId, Assignment, Result<TxnOutcome, CallError>),
    /// The entry of a task that is missing in the local history, and the request that waits for it.
    LookedUp(TaskId, AfterLookup, Result<ReadResult<Vec<Option<KeyValue>>>, CallError>),
    /// The outcome of an acknowledgement.
    Removed(Removal, Result<TxnOutcome, CallError>),
    /// The outcome of deleting an expired, unacknowledged task.
    Expired(TaskId, Result<TxnOutcome, CallError>),
}

/// The request to resume after a task was read from the map.
#[derive(Clone)]
pub enum AfterLookup {
    Submit(QueuedTask, FencingToken),
    /// An acknowledgement, with the hash of the client's key.
    Acknowledge(Option<OwnerHash>, ReplyRecipient),
}

/// An acknowledgement on its way to the map.
#[derive(Clone)]
pub struct Removal {
    task: TaskId,
    /// Version of the history's entry that is removed.
    version: u64,
    /// Hash of the key that the client has sent.
    owner: Option<OwnerHash>,
    waiter: ReplyRecipient,
}

type Cx<'a, 'b> = &'a mut Context<'b, StegoService>;

impl NetComponent for StegoService {
    const NAME: &'static str = NAME;
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Message;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            requires: vec!["replicated_map", "election", "failure_detector"],
            subscribes: vec![
                EventType::of::<Suspicion>(),
                EventType::of::<LeaderElected>(),
                EventType::of::<LeaderLost>(),
                EventType::of::<ReplicaDisabled>(),
            ],
            run_mode: RunMode::Thread,
            restart_policy: RestartPolicy::RestartComponent,
            wants_load: true,
            client_protocols: FIRST_BYTES.to_vec(),
            guarantee: "a task that was assigned is done at least once and recorded at most once, while a majority of \
                        the voters is eventually up and its client keeps retrying; only one leader assigns",
            memory_ceiling: Some(|_| 1 << 30),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(boot) => {
                self.me = boot.me;
                self.stats.server = boot.me.node.0;
                self.stats.name = boot.name.to_string();
                self.list_history(None, cx);
                self.report_load(cx);
                cx.set_timer(Timer::Maintain, self.config.check_every);
            }
            Input::Message { from, head, .. } => self.message(from, head, cx),
            Input::Event(event) => self.event(event, cx),
            // A new peer learns this node's load and clock at once, not at the next period.
            Input::Peer(PeerChange::Known { incarnation, .. }) if !incarnation.node.is_client() => {
                cx.send(To::Incarnation(*incarnation), Lane::Probe, &Message::Load(self.load(), cx.now()));
            }
            Input::Peer(PeerChange::Ended { incarnation, .. }) => {
                self.servers.ended(*incarnation);
                self.maintain(cx);
            }
            Input::Signal(Signal::Timer(Timer::ReportLoad)) => self.report_load(cx),
            Input::Signal(Signal::Timer(Timer::Maintain)) => {
                self.maintain(cx);
                cx.set_timer(Timer::Maintain, self.config.check_every);
            }
            Input::Signal(Signal::Timer(Timer::Relist)) => self.list_history(None, cx),
            Input::Signal(Signal::Timer(Timer::Memory)) => self.resume_jobs(cx),
            Input::Signal(Signal::Timer(Timer::Forwarded(token))) => self.leader_timed_out(token, cx),
            Input::Signal(Signal::ClientTimeout(timeout)) => {
                let next = self.connections.timed_out(timeout, cx);
                self.follow(next, cx);
            }
            Input::Signal(Signal::Answer(signal)) => self.map_answered(signal, cx),
            Input::Signal(Signal::Done(token, done)) => self.job_done(token, done, cx),
            Input::Stream { id, input } => {
                for next in self.connections.input(id, input, cx) {
                    self.follow(next, cx);
                }
            }
            Input::Load(sample) => self.sample = Some(sample),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.report_to_election(cx);
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        let stats = self.stats();
        into.row("tasks", format!("{} run, {} wait of {} at most", stats.running, stats.queued, stats.queued_max));
        into.row("results", format!("{} given, {} failed, {} found no room", stats.served, stats.failed, stats.full));
        into.row("open in the history", self.history.len());
        into.row("leads", self.assigner.epoch().map_or("no".to_string(), |epoch| format!("since epoch {epoch}")));
        into.row("clients", self.connections.len());
        for (incarnation, load, up) in self.servers.rows() {
            let standing = if up { "up" } else { "failed" };
            into.row(format!("server {incarnation}"), format!("{standing}, {} active of {}", load.active, load.most));
        }
    }
}

/// A request from this node. The request has no effect after the deadline of the call.
impl Call for TaskRequest {
    type To = StegoService;
    type Reply = TaskReply;
    type Error = CallError;
}

impl Answers<TaskRequest> for StegoService {
    fn answer(&mut self, request: TaskRequest, reply: Reply<TaskRequest>, cx: Cx<'_, '_>) {
        self.ask(request, reply.deadline(), ReplyRecipient::Caller(reply), cx);
    }
}

impl StegoService {
    /// A server with these settings.
    pub fn new(config: Config) -> Self {
        let stats = StegoStats {
            address: config.address.clone(),
            queued_max: config.queue_max,
            workers: config.workers,
            ..StegoStats::default()
        };
        StegoService {
            me: Incarnation::new(NodeId(0), 0),
            stats,
            connections: Connections::new(config.clone()),
            servers: StegoServers::default(),
            history: TaskHistory::default(),
            workers: Workers::new(config.workers, config.queue_max),
            assigner: Assigner::new(config.clone()),
            awaiting_leader: AwaitingLeader::default(),
            leader: None,
            sample: None,
            reported_active: 0,
            is_disabled: false,
            planted_results: BTreeMap::new(),
            config,
        }
    }

    fn leader_address(&self) -> Option<(LeaderElected, String)> {
        let elected = self.leader.clone()?;
        if elected.leader == self.me {
            return Some((elected, self.config.address.clone()));
        }
        let mut rows = self.servers.rows();
        rows.find(|(incarnation, ..)| *incarnation == elected.leader)
            .map(|(_, load, _)| (elected, load.address.clone()))
    }

    /// Returns this server's load score without its tasks, in tenths of a point.
    fn tenths(&self) -> Option<u16> {
        let score = score(&self.sample?, 0)?;
        Some((score * 10.0).round() as u16)
    }

    fn load(&self) -> ServerLoad {
        let most = if self.is_disabled { 0 } else { self.config.workers.saturating_add(self.config.queue_max) };
        ServerLoad { address: self.config.address.clone(), tenths: self.tenths(), active: self.workers.active(), most }
    }

    fn stats(&self) -> StegoStats {
        let active = self.workers.active();
        self.connections.add_stats(StegoStats {
            server: self.me.node.0,
            load: self.sample.and_then(|sample| score(&sample, active)),
            running: self.workers.running(),
            queued: self.workers.queued(),
            open: self.history.len() as u64,
            leader: self.leader.as_ref().map(|elected| elected.leader.node.0),
            epoch: self.leader.as_ref().map(|elected| elected.epoch.number),
            ..self.stats.clone()
        })
    }

    /// Sends this server's load to the other servers.
    fn report_load(&mut self, cx: Cx<'_, '_>) {
        let load = self.load();
        self.servers.report(self.me, load.clone(), cx.now(), cx.now());
        cx.send(To::All, Lane::Probe, &Message::Load(load, cx.now()));
        cx.set_timer(Timer::ReportLoad, self.config.report_every);
    }

    /// Reports the number of active tasks to the election, which includes it in the score.
    fn report_to_election(&mut self, cx: Cx<'_, '_>) {
        let active = self.workers.active();
        if active != self.reported_active {
            self.reported_active = active;
            cx.call_and_forget(ActiveTasks(active), cx.now() + Duration::from_secs(10));
        }
    }

    fn message(&mut self, from: Incarnation, message: Message, cx: Cx<'_, '_>) {
        if from.node.is_client() {
            self.stats.forged += 1; // only servers may send these messages
            return;
        }
        match message {
            Message::Load(load, clock) => self.servers.report(from, load, clock, cx.now()),
            Message::Assign { deadline, .. } if self.is_late(deadline, cx) => {}
            Message::Assign { token, task, image, refused, owner, deadline } => {
                if task.has_valid_name() {
                    self.assign(
                        AssignRequest { task, image, refused, owner },
                        deadline,
                        ReplyRecipient::Peer(from, token),
                        cx,
                    );
                }
            }
            Message::Move { task, attempt } => self.reassign(&task, attempt, cx),
            Message::Assigned { token, decision } => self.leader_answered(token, decision, cx),
        }
    }

    fn event(&mut self, event: &AnyEvent, cx: Cx<'_, '_>) {
        if let Some(suspicion) = event.get::<Suspicion>() {
            self.servers.suspect(suspicion.incarnation, suspicion.suspected);
            self.maintain(cx);
        } else if event.get::<ReplicaDisabled>().is_some() {
            self.is_disabled = true;
        } else if let Some(elected) = event.get::<LeaderElected>() {
            if self.leader.as_ref().is_none_or(|leader| leader.leader != elected.leader) {
                self.give_up_forwarded(cx);
            }
            self.leader = Some(elected.clone());
            if elected.leader != self.me {
                self.assigner.step_down();
            } else if self.assigner.epoch() != Some(elected.epoch) {
                self.assigner.lead(elected.epoch, cx.now());
                // The watch reports only changes. List the history to confirm that it is complete up to this epoch,
                // even if no task changes.
                self.list_history(None, cx);
            }
            self.maintain(cx);
        } else if let Some(lost) = event.get::<LeaderLost>()
            && self.leader.as_ref().is_some_and(|leader| leader.epoch == lost.epoch)
        {
            self.leader = None;
            self.assigner.step_down();
            self.give_up_forwarded(cx);
        }
    }

    // Connections

    /// Takes a step that the connections have asked for.
    fn follow(&mut self, next: Next, cx: Cx<'_, '_>) {
        match next {
            Next::Nothing => {}
            Next::Read(id) => self.read_requests(id, cx),
            Next::Remove(id) => {
                if let Some(released) = self.connections.remove(id, cx) {
                    self.workers.forget(ReplyRecipient::Client(id));
                    self.follow(released, cx);
                }
            }
        }
    }

    /// Handles the requests that a client has sent, until one has to wait for its reply.
    fn read_requests(&mut self, id: StreamId, cx: Cx<'_, '_>) {
        if !self.connections.begin_reading(id) {
            return;
        }
        loop {
            let incoming = self.connections.next_request(id, cx);
            let is_last = matches!(incoming, Incoming::None(_));
            self.handle_incoming(id, incoming, cx);
            if is_last {
                return self.connections.end_reading(id);
            }
        }
    }

    fn handle_incoming(&mut self, id: StreamId, incoming: Incoming, cx: Cx<'_, '_>) {
        match incoming {
            Incoming::Request(request, deadline) => self.ask(request, deadline, ReplyRecipient::Client(id), cx),
            Incoming::JsonAck { task, released } => {
                self.follow(released, cx);
                if let Some(task) = task {
                    self.acknowledge(task, None, ReplyRecipient::Nobody, cx);
                }
                self.read_requests(id, cx);
            }
            Incoming::LongJson(body) => {
                let job = StegoJob::Read(body, self.config.memory.clone());
                let token = cx.job(move || jobs::run(job), Signal::Done);
                self.workers.reads(token, id);
            }
            Incoming::None(next) => self.follow(next, cx),
        }
    }

    /// Answers the open request of a client. `text` is the answer in JSON, if a worker has encoded it.
    fn answer_client(&mut self, id: StreamId, answer: TaskReply, text: Option<Bytes>, cx: Cx<'_, '_>) {
        let Some(released) = self.connections.queue_reply(id, answer, text) else { return };
        self.follow(released, cx);
        let next = self.connections.write(id, cx);
        self.follow(next, cx);
    }

    // Requests and replies

    /// Handles a request of a client that is admitted. After `deadline` on this node's clock the client no
    /// longer waits, and the request has no effect.
    fn ask(&mut self, request: TaskRequest, deadline: Time, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        let named = match &request {
            TaskRequest::Assign { task, .. } | TaskRequest::Submit { task, .. } | TaskRequest::Ack { task, .. } => {
                Some(task)
            }
            _ => None,
        };
        if named.is_some() && self.is_late(deadline, cx) {
            return self.refuse(waiter, TaskRejection::TooLate, cx);
        }
        if named.is_some_and(|task| !task.has_valid_name()) {
            let why = format!("a client's name must have 1 to {} bytes", CLIENT_BYTES_MAX);
            return self.refuse(waiter, TaskRejection::Bad(why), cx);
        }
        match request {
            TaskRequest::Hello { .. } => self.reply(waiter, TaskReply::Welcome(cx.now()), cx),
            TaskRequest::Leader => {
                let answer = match self.leader_address() {
                    Some((elected, address)) => TaskReply::Leader(elected.leader.node.0, address, elected.epoch.number),
                    None => TaskReply::Refused(TaskRejection::NoLeader),
                };
                self.reply(waiter, answer, cx);
            }
            TaskRequest::Assign { task, image, refused, owner } => {
                self.assign(AssignRequest { task, image, refused, owner }, deadline, waiter, cx);
            }
            TaskRequest::Submit { task, fence, work } => self.submit(task, fence, work, waiter, cx),
            TaskRequest::Ack { task, key } => self.acknowledge(task, key.map(|key| key.hash()), waiter, cx),
            TaskRequest::Where { task } => match self.history.get(&task).map(|known| known.assignment.clone()) {
                Some(assignment) => self.reply(waiter, TaskReply::Assigned(assignment), cx),
                None => self.refuse(waiter, TaskRejection::NoSuchTask, cx),
            },
            TaskRequest::Stats => {
                let stats = Box::new(self.stats());
                self.reply(waiter, TaskReply::Stats(stats), cx);
            }
            TaskRequest::ServerVerb(verb) => {
                self.stats.forged += 1;
                log::warn!(target: "nodewright::steganography", "rejected '{verb}' from a client: only servers may send it");
                self.refuse(waiter, TaskRejection::ServerVerb(verb.to_string()), cx);
            }
        }
    }

    /// Returns whether a request arrived after its deadline, and counts it.
    fn is_late(&mut self, deadline: Time, cx: Cx<'_, '_>) -> bool {
        let late = cx.now() > deadline && !planted!(self.config.mutant, LateRequestsAccepted);
        self.stats.late += u64::from(late);
        late
    }

    fn reply(&mut self, waiter: ReplyRecipient, answer: TaskReply, cx: Cx<'_, '_>) {
        match waiter {
            ReplyRecipient::Client(id) => self.answer_client(id, answer, None, cx),
            ReplyRecipient::Caller(reply) => reply.send(Ok(answer), cx),
            ReplyRecipient::Peer(incarnation, token) => {
                let decision = match answer {
                    TaskReply::Assigned(assignment) => Ok(assignment),
                    TaskReply::Refused(why) => Err(why),
                    // Send nothing. The forwarding server reports an unknown outcome to its client when its own timer
                    // expires.
                    _ => return,
                };
                cx.send(To::Incarnation(incarnation), Lane::Control, &Message::Assigned { token, decision });
            }
            ReplyRecipient::Nobody => {}
        }
    }

    fn refuse(&mut self, waiter: ReplyRecipient, why: TaskRejection, cx: Cx<'_, '_>) {
        self.reply(waiter, TaskReply::Refused(why), cx);
    }

    fn commit(
        &mut self,
        transaction: Transaction,
        signal: impl FnOnce(Result<TxnOutcome, CallError>) -> MapAnswer + Clone + Send + 'static,
        cx: Cx<'_, '_>,
    ) {
        cx.call(map::Commit { transaction, key: None }, cx.now() + MAP_TIMEOUT, move |answer| {
            Signal::Answer(signal(answer))
        });
    }

    fn map_answered(&mut self, signal: MapAnswer, cx: Cx<'_, '_>) {
        match signal {
            MapAnswer::Listed(listed, applied, answer) => self.listed(listed, applied, answer, cx),
            MapAnswer::Watched(answer) => {
                self.history.end_watch();
                self.watched(answer, cx);
            }
            MapAnswer::Assigned(task, assignment, answer) => self.assigned(task, assignment, answer, cx),
            MapAnswer::LookedUp(task, then, answer) => self.looked_up(task, then, answer, cx),
            MapAnswer::Removed(removal, answer) => self.removed(removal, answer, cx),
            MapAnswer::Expired(task, Ok(TxnOutcome::Done { version })) => {
                log::warn!(target: "nodewright::steganography", "{task} was never acknowledged and has expired");
                self.history.set(task, None, version, cx.now());
            }
            MapAnswer::Expired(..) => {}
        }
    }

    // Assigning tasks

    /// Returns this incarnation's leader state, once the local history includes all decisions of earlier leaders.
    fn ready_to_lead(&self) -> Option<Leadership> {
        self.assigner.ready(&self.history)
    }

    /// Answers with the server that runs the task: from the history, by a decision, or through the leader. `deadline`
    /// is the time on this node's clock when the client stops waiting.
    fn assign(&mut self, request: AssignRequest, deadline: Time, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        if let Some(known) = self.history.get(&request.task) {
            if known.assignment.owner != request.owner {
                return self.refuse(waiter, TaskRejection::OtherClient, cx);
            }
            if known.assignment.has_other_image(request.image.as_ref()) {
                return self.refuse(waiter, TaskRejection::OtherImage, cx);
            }
            if request.refused != Some(known.assignment.attempt) {
                let assignment = known.assignment.clone();
                return self.reply(waiter, TaskReply::Assigned(assignment), cx);
            }
        }
        match self.ready_to_lead() {
            Some(leadership) => self.decide(leadership, request, waiter, cx),
            None if self.assigner.epoch().is_some() => self.hold(request, deadline, waiter, cx),
            None if matches!(waiter, ReplyRecipient::Peer(..)) => self.refuse(waiter, TaskRejection::NoLeader, cx),
            None => self.forward(request, deadline, waiter, cx),
        }
    }

    /// Chooses a server as the leader, and commits the choice. The outcome goes to [`StegoService::assigned`].
    fn decide(&mut self, leadership: Leadership, request: AssignRequest, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        match self.assigner.decide(leadership, &request, &waiter, &self.history, &self.servers, cx.now()) {
            Ok(Some((assignment, transaction))) => {
                self.commit(transaction, |answer| MapAnswer::Assigned(request.task, assignment, answer), cx);
            }
            Ok(None) => {}
            Err(why) => {
                self.stats.late += u64::from(why == TaskRejection::JustFinished);
                self.refuse(waiter, why, cx);
            }
        }
    }

    fn assigned(
        &mut self,
        task: TaskId,
        assignment: Assignment,
        answer: Result<TxnOutcome, CallError>,
        cx: Cx<'_, '_>,
    ) {
        let waiters = self.assigner.take_waiters(&task);
        let answer = match answer {
            Ok(TxnOutcome::Done { version }) => {
                if assignment.attempt == 1 {
                    self.stats.assigned += 1;
                } else {
                    self.stats.reassigned += 1;
                }
                self.history.set(task.clone(), Some(assignment.clone()), version, cx.now());
                if self.config.traced {
                    cx.publish(TaskAssigned { task: task.clone(), assignment: assignment.clone(), version });
                }
                self.redirect_if_reassigned(&task, cx);
                TaskReply::Assigned(assignment)
            }
            Ok(TxnOutcome::Failed { found, .. }) => reply_to_conflict(&assignment, found),
            other => without_outcome(&other),
        };
        for waiter in waiters {
            self.reply(waiter, answer.clone(), cx);
        }
    }

    /// The leader's maintenance: reassigns the tasks of failed servers, and deletes unacknowledged tasks that expired.
    fn maintain(&mut self, cx: Cx<'_, '_>) {
        self.history.forget_finished(cx.now());
        let Some(leadership) = self.ready_to_lead() else { return };
        self.assign_held(cx);
        let (orphans, expired) = self.assigner.overdue(leadership, &self.history, &self.servers, cx.now());
        for orphan in orphans {
            self.decide(leadership, orphan, ReplyRecipient::Nobody, cx);
        }
        for (task, transaction) in expired {
            self.commit(transaction, |answer| MapAnswer::Expired(task, answer), cx);
        }
    }

    /// Requests the reassignment of a task because this server is full.
    fn request_reassignment(&mut self, task: TaskId, attempt: u32, cx: Cx<'_, '_>) {
        if self.ready_to_lead().is_some() {
            return self.reassign(&task, attempt, cx);
        }
        if let Some(elected) = self.leader.as_ref().filter(|elected| elected.leader != self.me) {
            cx.send(To::Incarnation(elected.leader), Lane::Control, &Message::Move { task, attempt });
        }
    }

    /// Assigns a task to another server, if `attempt` is still its newest. A message that arrives late has
    /// no effect: the task has been moved or acknowledged.
    fn reassign(&mut self, task: &TaskId, attempt: u32, cx: Cx<'_, '_>) {
        let known = self.history.get(task).filter(|known| known.assignment.attempt == attempt);
        let request = known.map(|known| AssignRequest::again(task, known.assignment));
        if let (Some(leadership), Some(request)) = (self.ready_to_lead(), request) {
            self.decide(leadership, request, ReplyRecipient::Nobody, cx);
        }
    }

    /// Sends a request to the leader. The leader ignores a request that arrives after its deadline.
    fn forward(&mut self, request: AssignRequest, deadline: Time, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        let timeout = deadline.since(cx.now()).min(self.config.leader_timeout);
        let leader = self.leader.as_ref().map(|elected| elected.leader);
        // The deadline must be on the leader's clock, which comes with its load report. Without that clock, refuse: the
        // next report arrives within `report_every`.
        let to = leader.and_then(|leader| Some((leader, self.servers.clock(leader)?)));
        let Some((leader, clock)) = to else { return self.refuse(waiter, TaskRejection::NoLeader, cx) };
        let Some(token) = self.awaiting_leader.add(&waiter) else {
            return self.refuse(waiter, TaskRejection::NoLeader, cx);
        };
        let AssignRequest { task, image, refused, owner } = request;
        let deadline = clock.deadline(cx.now(), timeout);
        cx.send(
            To::Incarnation(leader),
            Lane::Control,
            &Message::Assign { token, task, image, refused, owner, deadline },
        );
        cx.set_timer(Timer::Forwarded(token), timeout);
    }

    /// Keeps a request until this new leader knows the decisions of earlier leaders. A refusal would close the
    /// connection of a JSON client that has just learned who leads.
    fn hold(&mut self, request: AssignRequest, deadline: Time, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        match self.awaiting_leader.hold(request, deadline, &waiter) {
            Some(token) => {
                cx.set_timer(Timer::Forwarded(token), deadline.since(cx.now()).min(self.config.leader_timeout))
            }
            None => self.refuse(waiter, TaskRejection::NoLeader, cx),
        }
    }

    fn assign_held(&mut self, cx: Cx<'_, '_>) {
        for (token, (request, deadline)) in self.awaiting_leader.take_held() {
            let Some(waiter) = self.awaiting_leader.take_waiter(token) else { continue };
            cx.cancel_timer(&Timer::Forwarded(token));
            if self.is_late(deadline, cx) {
                self.refuse(waiter, TaskRejection::TooLate, cx);
            } else {
                self.assign(request, deadline, waiter, cx);
            }
        }
    }

    fn leader_answered(&mut self, token: u64, decision: Result<Assignment, TaskRejection>, cx: Cx<'_, '_>) {
        if let Some(waiter) = self.awaiting_leader.take_waiter(token) {
            cx.cancel_timer(&Timer::Forwarded(token));
            self.reply(waiter, decision.map_or_else(TaskReply::Refused, TaskReply::Assigned), cx);
        }
    }

    fn leader_timed_out(&mut self, token: u64, cx: Cx<'_, '_>) {
        if let Some((waiter, answer)) = self.awaiting_leader.give_up(token) {
            self.reply(waiter, answer, cx);
        }
    }

    /// Ends all forwarded and held requests after a leader change, so that their clients retry. The outcome of a
    /// forwarded request is unknown, because the old leader may have assigned the task. A held request is refused.
    fn give_up_forwarded(&mut self, cx: Cx<'_, '_>) {
        for token in self.awaiting_leader.tokens() {
            cx.cancel_timer(&Timer::Forwarded(token));
            self.leader_timed_out(token, cx);
        }
    }

    // Running tasks

    /// Checks a submitted task against the local history, or against the map if that history may be behind.
    fn submit(
        &mut self,
        task: TaskId,
        fence: Option<FencingToken>,
        work: TaskInput,
        waiter: ReplyRecipient,
        cx: Cx<'_, '_>,
    ) {
        let image = work.cover.as_ref().map(|cover| *blake3::hash(cover).as_bytes());
        let attempt = fence.map_or(0, |fence| fence.attempt);
        let digest = work.digest(image.as_ref());
        let queued = QueuedTask { task: task.clone(), attempt, work, image, digest, waiter, joined: Vec::new() };
        let known = self.history.get(&task).map(|known| known.assignment.clone());
        match (fence, known) {
            // Either the local history is older than the client's token, or the task has ended. Only the map can tell.
            (Some(fence), known) if known.as_ref().is_none_or(|known| known.fence() < fence) => {
                self.look_up(task, AfterLookup::Submit(queued, fence), cx);
            }
            (fence, known) => self.accept(queued, fence, known.as_ref(), cx),
        }
    }

    /// Accepts a task if it matches its assignment in the history (`known`). Clients without a fencing token may
    /// submit to any server.
    fn accept(&mut self, queued: QueuedTask, fence: Option<FencingToken>, known: Option<&Assignment>, cx: Cx<'_, '_>) {
        let waiter = queued.waiter.clone();
        if let (Some(fence), Some(known)) = (fence, known)
            && (fence < known.fence() || known.server != self.me)
            && !planted!(self.config.mutant, FenceUnchecked)
        {
            self.stats.fenced += 1;
            return self.reply(waiter, TaskReply::Assigned(known.clone()), cx);
        }
        if known.is_some_and(|known| known.has_other_image(queued.image.as_ref())) {
            return self.refuse(waiter, TaskRejection::OtherImage, cx);
        }
        if let Some(joined) = self.workers.join(&queued.task, &queued.digest, &waiter) {
            if let Err(why) = joined {
                self.refuse(waiter, why, cx);
            }
            return;
        }
        let (task, attempt) = (queued.task.clone(), known.map_or(queued.attempt, |known| known.attempt));
        if self.config.traced {
            let known = known.map(|it| (it.server, it.attempt));
            cx.publish(TaskTaken { task: task.clone(), attempt: queued.attempt, known });
        }
        if !self.workers.push(queued) {
            self.stats.full += 1;
            if planted!(self.config.mutant, OverflowDropped) {
                return;
            }
            self.request_reassignment(task, attempt, cx);
            return self.reply(waiter, TaskReply::Full, cx);
        }
        self.start_jobs(cx);
    }

    /// Starts queued tasks on free workers.
    fn start_jobs(&mut self, cx: Cx<'_, '_>) {
        while let Some(queued) = self.workers.next() {
            let waiters: Vec<ReplyRecipient> = queued.waiters().collect();
            let json = waiters.iter().find_map(|waiter| self.connections.json_task_of(waiter));
            let QueuedTask { task, work, digest, .. } = queued;
            let (own, memory) = (self.config.cover.clone(), self.config.memory.clone());
            let (limits, answer_bytes_max) = (self.config.limits, self.config.frame_bytes_max);
            let job = StegoJob::Embed { work, own, limits, memory, json, answer_bytes_max };
            let token = cx.job(move || jobs::run(job), Signal::Done);
            self.workers.runs(token, RunningTask { task, digest, waiters });
        }
    }

    /// Restarts the jobs that found no memory, and then starts queued tasks.
    fn resume_jobs(&mut self, cx: Cx<'_, '_>) {
        for (old, job) in self.workers.take_waiting() {
            let new = cx.job(move || jobs::run(job), Signal::Done);
            self.workers.restarted(old, new);
        }
        self.start_jobs(cx);
    }

    fn job_done(&mut self, token: Token, done: Option<JobResult>, cx: Cx<'_, '_>) {
        if let Some(JobResult::NoMemory(job)) = done {
            // Usually the job restarts when another one ends. The timer is for the case that no other job runs.
            if self.workers.wait_for_memory(token, job) {
                cx.set_timer(Timer::Memory, MEMORY_RETRY_AFTER);
            }
            return;
        }
        if let Some(id) = self.workers.ended_reading(token) {
            self.resume_jobs(cx);
            let read = match done {
                Some(JobResult::Read(read)) => read,
                _ => Err(TaskRejection::Bad("decoding the request failed".into())),
            };
            let incoming = self.connections.decoded_json(id, read, cx);
            return self.handle_incoming(id, incoming, cx);
        }
        let Some(RunningTask { task, waiters, .. }) = self.workers.ended(token) else { return };
        let (result, text) = match done {
            Some(JobResult::Embedded(result, text)) => (result, text),
            _ => (Err("the worker failed while processing this image".into()), None),
        };
        let result = self.apply_planted_cache(&task, result);
        match &result {
            Ok(image) => {
                self.stats.served += 1;
                if self.config.publish_results {
                    cx.publish(TaskDone { task, image: image.clone() });
                }
            }
            Err(_) => {
                self.stats.failed += 1;
                self.end_failed_json_task(&task, &waiters, cx);
            }
        }
        let answer = result.map_or_else(TaskReply::Failed, TaskReply::Image);
        for waiter in waiters {
            match waiter {
                ReplyRecipient::Client(id) => self.answer_client(id, answer.clone(), text.clone(), cx),
                other => self.reply(other, answer.clone(), cx),
            }
        }
        self.resume_jobs(cx);
    }

    /// Removes a failed task, if a client of the JSON protocol submitted it.
    ///
    /// These clients treat the failure as a server crash and send no acknowledgement. They resubmit the task as long
    /// as it has an assignment.
    fn end_failed_json_task(&mut self, task: &TaskId, waiters: &[ReplyRecipient], cx: Cx<'_, '_>) {
        if waiters.iter().any(|waiter| self.connections.json_task_of(waiter).is_some()) {
            self.acknowledge(task.clone(), None, ReplyRecipient::Nobody, cx);
        }
    }

    /// Returns `result`, unless the mutant `RememberedByNumber` replaces it with a cached one.
    fn apply_planted_cache(&mut self, task: &TaskId, result: Result<Bytes, String>) -> Result<Bytes, String> {
        if !planted!(self.config.mutant, RememberedByNumber) {
            return result;
        }
        Ok(self.planted_results.entry(task.request).or_insert(result?).clone())
    }

    /// Handles a changed assignment. If a queued task moved to another server, redirects the waiting clients.
    fn redirect_if_reassigned(&mut self, task: &TaskId, cx: Cx<'_, '_>) {
        let Some(known) = self.history.get(task) else { return };
        if known.assignment.server == self.me || planted!(self.config.mutant, FenceUnchecked) {
            return;
        }
        let assignment = known.assignment.clone();
        if let Some(queued) = self.workers.remove_reassigned(task, assignment.attempt) {
            self.stats.fenced += 1;
            for waiter in queued.waiters() {
                self.reply(waiter, TaskReply::Assigned(assignment.clone()), cx);
            }
        }
    }

    // Acknowledging tasks

    /// Removes a task from the history. `owner` is the hash of the key that the client has sent, `None` for
    /// clients without a key.
    fn acknowledge(&mut self, task: TaskId, owner: Option<OwnerHash>, waiter: ReplyRecipient, cx: Cx<'_, '_>) {
        match self.history.get(&task).map(|known| (known.assignment.owner, known.version)) {
            Some((known, version)) => self.remove(Removal { task, version, owner, waiter }, known, cx),
            None if planted!(self.config.mutant, RecordedTwice) => {
                self.remove(Removal { task, version: 0, owner, waiter }, owner, cx);
            }
            None => self.look_up(task, AfterLookup::Acknowledge(owner, waiter), cx),
        }
    }

    /// Removes the task as of the version in `removal`, if the client is the task's owner (`known`).
    fn remove(&mut self, removal: Removal, known: Option<OwnerHash>, cx: Cx<'_, '_>) {
        if removal.owner != known {
            return self.refuse(removal.waiter, TaskRejection::OtherClient, cx);
        }
        let key = removal.task.key();
        let as_of = Condition::Version(key.clone(), removal.version);
        let bare = Transaction::default();
        let twice = planted!(self.config.mutant, RecordedTwice);
        let transaction = if twice { bare } else { bare.when(as_of) }.delete(key);
        self.commit(transaction, |answer| MapAnswer::Removed(removal, answer), cx);
    }

    fn removed(&mut self, removal: Removal, answer: Result<TxnOutcome, CallError>, cx: Cx<'_, '_>) {
        let Removal { task, version: was, waiter, .. } = removal.clone();
        match answer {
            Ok(TxnOutcome::Done { version }) => {
                self.history.set(task.clone(), None, version, cx.now());
                self.recorded(task, was, cx);
                self.reply(waiter, TaskReply::Acked(true), cx);
            }
            // The task was reassigned in the meantime. The client already has its result, so remove the new version.
            Ok(TxnOutcome::Failed { found: Some(found), .. }) => match Assignment::decoded(&found.value) {
                Some(known) => self.remove(Removal { version: found.version, ..removal }, known.owner, cx),
                None => self.refuse(waiter, unreadable(), cx),
            },
            Ok(TxnOutcome::Failed { found: None, at, .. }) => {
                self.history.set(task, None, at, cx.now());
                self.reply(waiter, TaskReply::Acked(false), cx);
            }
            other => self.reply(waiter, without_outcome(&other), cx),
        }
    }

    fn recorded(&mut self, task: TaskId, version: u64, cx: Cx<'_, '_>) {
        self.stats.recorded += 1;
        if self.config.traced {
            cx.publish(TaskRecorded { task, version });
        }
    }

    // Keeping the history up to date

    /// Reads a task from the map with linearizable consistency, then resumes the request in `then`.
    fn look_up(&mut self, task: TaskId, then: AfterLookup, cx: Cx<'_, '_>) {
        let get = map::Get { keys: vec![task.key()], level: Consistency::Linearizable };
        cx.call(get, cx.now() + MAP_TIMEOUT, |answer| Signal::Answer(MapAnswer::LookedUp(task, then, answer)));
    }

    fn looked_up(
        &mut self,
        task: TaskId,
        then: AfterLookup,
        answer: Result<ReadResult<Vec<Option<KeyValue>>>, CallError>,
        cx: Cx<'_, '_>,
    ) {
        let waiter = match &then {
            AfterLookup::Submit(queued, _) => queued.waiter.clone(),
            AfterLookup::Acknowledge(_, waiter) => waiter.clone(),
        };
        let Ok(got) = answer else { return self.refuse(waiter, TaskRejection::NoLeader, cx) };
        let entry = got.value.into_iter().next().flatten();
        let known = match entry.map(|entry| (Assignment::decoded(&entry.value), entry.version)) {
            Some((None, _)) => return self.refuse(waiter, unreadable(), cx),
            Some((Some(assignment), version)) => Some((assignment, version)),
            None => None,
        };
        if let Some((assignment, version)) = &known {
            self.history.set(task.clone(), Some(assignment.clone()), *version, cx.now());
        }
        match (then, known) {
            (AfterLookup::Submit(queued, fence), Some((assignment, _))) => {
                self.accept(queued, Some(fence), Some(&assignment), cx)
            }
            (AfterLookup::Acknowledge(owner, waiter), Some((assignment, version))) => {
                self.remove(Removal { task, version, owner, waiter }, assignment.owner, cx);
            }
            (_, None) => self.refuse(waiter, TaskRejection::NoSuchTask, cx),
        }
    }

    /// Lists the history from the beginning, or continues after the pages in `before`.
    fn list_history(&mut self, before: Option<(BTreeSet<TaskId>, u64)>, cx: Cx<'_, '_>) {
        let (listed, applied) = before.map_or((BTreeSet::new(), None), |(listed, applied)| (listed, Some(applied)));
        let list = list_after(&listed);
        cx.call(list, cx.now() + MAP_TIMEOUT, move |answer| Signal::Answer(MapAnswer::Listed(listed, applied, answer)));
    }

    fn listed(
        &mut self,
        mut listed: BTreeSet<TaskId>,
        applied: Option<u64>,
        answer: Result<ReadResult<KeyPage>, CallError>,
        cx: Cx<'_, '_>,
    ) {
        let Ok(ReadResult { applied: now_applied, value: page }) = answer else {
            return cx.set_timer(Timer::Relist, RELIST_AFTER);
        };
        let applied = applied.unwrap_or(now_applied);
        self.history.add_page(page.entries, &mut listed, cx.now());
        if page.more {
            return self.list_history(Some((listed, applied)), cx);
        }
        self.history.keep_listed(&listed, applied, cx.now());
        self.history.mark_complete_through(applied);
        self.watch_history(cx);
        self.maintain(cx);
    }

    fn watch_history(&mut self, cx: Cx<'_, '_>) {
        let Some(watch) = self.history.begin_watch() else { return };
        cx.call(watch, cx.now() + WATCH_TIMEOUT, |answer| Signal::Answer(MapAnswer::Watched(answer)));
    }

    fn watched(&mut self, answer: Result<ReadResult<MapChanges>, CallError>, cx: Cx<'_, '_>) {
        match answer {
            Ok(ReadResult { value: MapChanges::Changes { changes, through }, .. }) => {
                // Skip changes that a listing has covered in the meantime.
                let known = self.history.complete_through();
                for change in changes.into_iter().filter(|change| Some(change.index) > known) {
                    let Some((task, assignment)) = decode_entry(&change.key, change.value.as_deref()) else { continue };
                    if self.history.set(task.clone(), assignment, change.index, cx.now()) {
                        self.redirect_if_reassigned(&task, cx);
                    }
                }
                let was_ready = self.ready_to_lead().is_some();
                self.history.mark_complete_through(through);
                self.watch_history(cx);
                if !was_ready {
                    self.maintain(cx); // a new leader may now know all earlier decisions
                }
            }
            Ok(ReadResult { value: MapChanges::Gone { .. }, .. }) => self.list_history(None, cx),
            Err(CallError::TimedOut(_)) => self.watch_history(cx),
            Err(_) => cx.set_timer(Timer::Relist, RELIST_AFTER),
        }
    }
}

/// Returns the client's reply for a transaction that ended without an outcome.
fn without_outcome(committed: &Result<TxnOutcome, CallError>) -> TaskReply {
    match committed {
        Ok(_) | Err(CallError::Refused(_) | CallError::NotReady | CallError::Overloaded(_) | CallError::Stopping) => {
            TaskReply::Refused(TaskRejection::NoLeader)
        }
        Err(CallError::TimedOut(_) | CallError::PeerGone(_) | CallError::Failed(_) | CallError::Waiting { .. }) => {
            TaskReply::Unknown
        }
    }
}

/// Returns a factory that creates servers with this configuration.
#[cfg(feature = "lab")]
pub fn factory(config: Config) -> crate::component::Factory {
    let config = std::sync::Arc::new(config);
    crate::component::Factory::new(move || StegoService::new((*config).clone()))
}
