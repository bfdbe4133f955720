//! The component: passes each input to its machine. Only `flush` knows the order of the machines.

use super::acting_leader::ActingLeader;
use super::audits::{Audits, CopyCounts};
use super::collector;
use super::collector::Collector;
use super::config::Config;
use super::connections::Output;
use super::connections::{self, Caller, Execute, Form, RingCallError, Talk};
use super::default_copies::DefaultCopies;
use super::disk_health::{DiskWatch, Scrubber};
use super::env::{Env, Shared, TIMEOUT, time_for, unavailable};
use super::fetches::{Fetches, Reason};
use super::file_commands::{FileCommands, JsonCommands};
use super::keys::Keys;
use super::membership_sync::MembershipSync;
use super::memory::MEMORY_BYTES_MAX;
use super::message::{Message, Request};
use super::moves::Moves;
use super::node_commands::{self, NodeCommands};
use super::pulls::{Pulls, ReadFormat};
use super::pushes::Pushes;
use super::reconciler::Reconciler;
use super::signal::{
    ClientId, Delivery, Failure, Host, ProposalResult, QueryResult, Requester, Signal, Source, Timer, Touched,
};
use crate::base::error::{CallError, Fault};
use crate::base::event::{AnyEvent, EventType};
use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use crate::component::{
    Answers, Call, Context, Input, Inspection, Manifest, NetComponent, PeerChange, PeerRole, Reply, RestartPolicy,
    Zones,
};
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::membership::VoterSet;
use crate::protocol::replicated_log::{
    Consistency, LogLeader, LogMembers, MembersOverdue, ReadDate, ReadStatus, ReplicaDisabled, RunsAlone,
};
use crate::service::ring::catalog::{Answer, BYTES_MAX, DEFAULT_BYTES_MAX, NodeState, OtherBytes, Query};
use crate::service::ring::chunk_store::{self, Ask, Damage, Response, StoreCallError, StoreError};
use crate::service::ring::old_data::conversion::Conversion;
use crate::service::ring::text::json::{JsonRequest, LabelledPush};
use crate::service::ring::text::reply::{RingReply, fenced, removed};
use crate::service::ring::text::{RequestParser, RingRequest};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The component's name.
pub const NAME: &str = "ring";

/// Interval between deadline checks.
const TICK: Duration = Duration::from_millis(100);

/// The catalog's overview, the faults of the disk and the cluster's time are polled every this many ticks.
const OVERVIEW_TICKS: u64 = 5;

/// Maximum number of other members' requests that the local store has not answered. Further requests are refused.
const SERVED_MAX: usize = 8192;

/// How long a starting node waits for all ring members. After that, more than half of them are enough.
const WAIT_FOR_ALL: Duration = Duration::from_secs(3);

/// Time after which a starting node serves requests, regardless of how many members it sees.
const WAIT_FOR_MOST: Duration = Duration::from_secs(6);

/// The component that serves the ring's clients on one node. See [the module](super).
pub struct RingMember {
    shared: Shared,
    machines: Machines,
}

#[derive(Default)]
struct Machines {
    keys: Keys,
    pushes: Pushes,
    pulls: Pulls,
    file_commands: FileCommands,
    json_commands: JsonCommands,
    audits: Audits,
    copy_counts: CopyCounts,
    node_commands: NodeCommands,
    reconciler: Reconciler,
    fetches: Fetches,
    collector: Collector,
    scrubber: Scrubber,
    disk_watch: DiskWatch,
    moves: Moves,
    membership_sync: MembershipSync,
    conversion: Conversion,
    default_copies: DefaultCopies,
    acting_leader: ActingLeader,
    /// Requests that wait until this node knows the ring, each with the end of its wait.
    early: Vec<(ClientId, RingRequest, Time)>,
    started: Time,
    ticks: u64,
    served: usize,
    /// The number of requests of members that this node's store had no time or memory for.
    refused: u64,
    is_reading_overview: bool,
    /// This node has applied its own removal from the log.
    is_removed: bool,
    is_fenced: bool,
    /// The last time at which no copy was missing, and the count of repaired and moved copies at that time.
    last_whole: (Time, u64),
    /// See [`MemberStatus::has_caught_up`].
    has_caught_up: bool,
}

type Cx<'a, 'b> = &'a mut Context<'b, RingMember>;
type MemberEnv<'e, 'a, 'b> = &'e mut Env<'a, 'b, RingMember>;

impl Host for RingMember {}

impl RingMember {
    /// Creates a member with these settings.
    pub fn new(config: Config) -> Self {
        RingMember { shared: Shared { config, ..Shared::default() }, machines: Machines::default() }
    }

    /// Returns whether the conversion from the old format is blocked. The catalog then has no files yet, so this node
    /// lacks no copy.
    fn is_unconverted(&self) -> bool {
        !self.shared.topology.overview().is_open && self.machines.conversion.obstacle().is_some()
    }
}

impl Machines {
    // --- clients ---

    fn admitted(&mut self, id: ClientId, request: RingRequest, env: MemberEnv<'_, '_, '_>) {
        if let RingRequest::Drain(_) | RingRequest::Forget(_) = request {
            let key = env.shared.clients.key(id);
            let who = key.map_or("a client with all rights".into(), |key| format!("the key {}", key.name()));
            log::warn!(target: "nodewright::ring", "{who} asks for {request}");
        }
        self.request(id, request, env.now() + WAIT_FOR_MOST, env);
    }

    fn release_keyed(&mut self, env: MemberEnv<'_, '_, '_>) {
        self.keys.release(env).into_iter().for_each(|(id, request)| self.admitted(id, request, env));
    }

    fn request(&mut self, id: ClientId, request: RingRequest, until: Time, env: MemberEnv<'_, '_, '_>) {
        let topology = &env.shared.topology;
        let (is_open, needs_ring) = (
            topology.overview().is_open && !env.shared.config.takes_default_copies,
            !matches!(request, RingRequest::Ping | RingRequest::Cluster | RingRequest::Status),
        );
        // After a restart, a removed replica may not know of its removal from the log, and merely finds no leader. So a
        // node that has left the ring and knows no leader counts as removed too.
        if self.is_removed
            || !self.acting_leader.knows_leader()
                && topology.get(env.me()).is_some_and(|it| it.state == NodeState::Left)
        {
            return env.shared.clients.answer(id, removed());
        }
        if self.is_fenced {
            return env.shared.clients.answer(id, fenced());
        }
        // If all members are up, the conversion ends within moments of the start, and the request waits for that.
        let obstacle = self.conversion.obstacle().filter(|_| env.now().since(self.started) >= WAIT_FOR_ALL);
        if let (true, false, Some(why)) = (needs_ring, is_open, obstacle) {
            let text = format!("files pause until the ring is converted (nothing was done): {why}");
            return env.shared.clients.answer(id, unavailable(&text));
        }
        if needs_ring && env.now() < until && !(is_open && self.sees_enough_members(env)) {
            return self.early.push((id, request, until));
        }
        if let Some(reply) = node_commands::describe(&request, env) {
            return env.shared.clients.answer(id, reply);
        }
        match request {
            _ if !is_open => env.shared.clients.answer(id, unavailable("no quorum: nothing was done")),
            RingRequest::Push { size, name } => {
                self.pushes.begin(id, LabelledPush::of_file(name, Some(size), None), env)
            }
            RingRequest::PushIf { expected, size, name } => {
                self.pushes.begin(id, LabelledPush::of_file(name, Some(size), Some(expected)), env)
            }
            RingRequest::PushStream { expected, name } => {
                self.pushes.begin(id, LabelledPush::of_file(name, None, expected), env)
            }
            RingRequest::PushLabelled(push) => self.pushes.begin(id, push, env),
            RingRequest::Json(JsonRequest::BeginUpload { name, labels }) => {
                self.pushes.begin_upload(id, name, labels, env)
            }
            RingRequest::Json(JsonRequest::CompleteUpload(end)) => self.pulls.assemble(id, *end, env),
            RingRequest::Json(JsonRequest::Read { name, offset, length }) => {
                self.pulls.begin(id, name, ReadFormat::Described(offset, length), env)
            }
            RingRequest::Json(JsonRequest::ReadExtent { name, push, offset, length }) => {
                self.pulls.begin(id, name, ReadFormat::Extent(push, offset, length), env)
            }
            RingRequest::Json(request) => self.json_commands.begin(id, request, env),
            RingRequest::Pull(name) => self.pulls.begin(id, name, ReadFormat::Whole, env),
            RingRequest::Get { offset, length, name } => {
                self.pulls.begin(id, name, ReadFormat::Range(offset, length), env)
            }
            RingRequest::GetChunk(chunk) | RingRequest::GetBackupChunk(chunk) => {
                self.pulls.begin(id, chunk.name.clone(), ReadFormat::Chunk(chunk), env);
            }
            RingRequest::GetChunkForBackup(chunk) => {
                self.pulls.begin(id, chunk.name.clone(), ReadFormat::CountedChunk(chunk), env)
            }
            RingRequest::List
            | RingRequest::ListPage(_)
            | RingRequest::Stat(_)
            | RingRequest::Manifest(_)
            | RingRequest::ListDeleted(_)
            | RingRequest::Delete(_)
            | RingRequest::DeleteIf { .. }
            | RingRequest::Undelete(_)
            | RingRequest::Undo(_) => {
                self.file_commands.begin(id, request, env);
            }
            RingRequest::Explain(_) | RingRequest::Scrub(_) | RingRequest::ScrubList(_) | RingRequest::Rebuild => {
                self.audits.begin(id, request, env);
            }
            RingRequest::Heal => self.copy_counts.heal(id, env),
            RingRequest::WhatIf(ports) => self.copy_counts.what_if(id, &ports, env),
            request => self.node_commands.begin(id, request, env),
        }
    }

    /// Returns whether this node is in the ring and sees all members, or most of them after [`WAIT_FOR_ALL`]. Requests wait for
    /// this, so that new files are placed on their final nodes.
    fn sees_enough_members(&self, env: MemberEnv<'_, '_, '_>) -> bool {
        let age = env.now().since(self.started);
        age >= WAIT_FOR_MOST || {
            let ring = env.shared.topology.ring();
            let there = ring.iter().filter(|node| env.accepts_chunks(**node)).count();
            let most = there > ring.len() / 2 && there >= ring.len().min(env.shared.config.copies.into());
            let all = env.shared.topology.overview().nodes.len() >= env.shared.configured_voters && there == ring.len();
            ring.contains(&env.me()) && if age < WAIT_FOR_ALL { all } else { most }
        }
    }

    /// Takes the next input that one machine has left for another. Returns false if there is none.
    fn step(&mut self, env: MemberEnv<'_, '_, '_>) -> bool {
        if let Some(delivery) = env.shared.chunk_client.next_delivery() {
            self.on_answer(delivery, env);
        } else if let Some((source, request, bytes)) = env.shared.chunk_client.next_own() {
            self.serve(source, request, bytes, env);
        } else if let Some(id) = env.shared.clients.next_woken().or_else(|| env.shared.memory.next_admitted()) {
            self.pushes.advance(id, env);
            self.pulls.advance(id, env);
            self.file_commands.advance(id, env);
            self.audits.advance(id, env);
        } else if let Some((id, request)) = env.shared.clients.next_request(&env.shared.config.access) {
            if let Some(request) = self.keys.authorize(id, request, env.now(), env) {
                self.admitted(id, request, env);
            }
        } else {
            return false;
        }
        true
    }

    // --- other members ---

    fn receive(&mut self, from: Incarnation, message: Message, bytes: Bytes, env: MemberEnv<'_, '_, '_>) {
        match message {
            _ if env.cx.members().current(from).is_none_or(|peer| peer.role == PeerRole::Client) => {}
            Message::Ask(number, request) => self.serve((Some(from), number), request, bytes, env),
            Message::Answer(number, result) => {
                env.shared.chunk_client.answered((Some(from), number), Some(result.map(|it| (it, bytes))), env.cx.now())
            }
            Message::FirstAsk(_) | Message::FirstAnswer(..) => {}
        }
    }

    fn serve(&mut self, source: Source, request: Request, bytes: Bytes, env: MemberEnv<'_, '_, '_>) {
        // The data directory of a fenced node will be moved aside, so it must take no copies. `Full` is the one refusal
        // after which nodes of every version choose another holder.
        if self.is_fenced && request.adds_copy() {
            return env.shared.chunk_client.answer(source, Some(Err(StoreError::Full)), env.cx);
        }
        let is_done = match request {
            _ if request.is_completeness() => match self.reconciler.obstacle(&self.fetches) {
                Some(why) => return env.shared.chunk_client.answer(source, Some(Err(why)), env.cx),
                None => self.reconciler.is_complete(&self.fetches) && self.disk_watch.is_healthy(),
            },
            _ if request.is_readers() => {
                let needed = collector::encode_pushes(&self.pulls.needed(&collector::decode_pushes(&bytes)));
                return env.shared.chunk_client.answer(source, Some(Ok((Response::Done, needed))), env.cx);
            }
            Request::Fetch(fetch) => return self.fetches.add(fetch, Reason::Move(source), env),
            Request::Store(request) if self.served < SERVED_MAX => {
                let (mut touched, mut timeout) = (None, time_for(1 << 40));
                match &request {
                    chunk_store::Request::Put { head, .. } => {
                        self.reconciler.receives(head.record.part.push);
                        touched = Some(Touched::ByPut(head.record.part.push));
                    }
                    // A scrub may remove the chunk. It also restores the visible name.
                    chunk_store::Request::Scrub { id, .. } => touched = Some(Touched::ByRepair(id.push)),
                    chunk_store::Request::Keep { head, .. } => {
                        touched = source.0.is_some().then_some(Touched::ByRepair(head.record.part.push))
                    }
                    _ => timeout = time_for(0),
                }
                self.served += 1;
                return env.cx.call(Ask(request, bytes), env.cx.now() + timeout, move |answer| {
                    let heard = match answer {
                        Ok(answer) => Some(Ok(answer)),
                        Err(StoreCallError::Refused(why)) => Some(Err(why)),
                        Err(StoreCallError::NoAnswer(_)) => None,
                    };
                    Signal::Served(source, touched, heard)
                });
            }
            Request::Store(_) => {
                self.refused += 1;
                false
            }
            Request::IsSettled => !self.reconciler.has_open_pushes(),
            Request::Check(push) => {
                if push.is_none() {
                    self.disk_watch.check_files();
                    self.reconciler.retry_all(env.now());
                }
                self.reconciler.check(push, env.now());
                true
            }
        };
        env.shared.chunk_client.answer(
            source,
            Some(is_done.then_some((Response::Done, Bytes::new())).ok_or(StoreError::Busy)),
            env.cx,
        );
    }

    // --- answers ---

    fn on_answer(&mut self, Delivery { requester, node, heard }: Delivery, env: MemberEnv<'_, '_, '_>) {
        let is_done = matches!(heard, Some(Ok(_)));
        if heard.is_none() && !matches!(requester, Requester::Nobody | Requester::Readers(_)) {
            env.shared.topology.mark_unresponsive(node, env.cx.now());
        }
        match requester {
            Requester::Push(id, number, end) => self.pushes.on_answer((id, number, end), node, heard, env),
            Requester::Pull(id, Some(asked)) => self.pulls.on_answer(id, (asked, node, heard), env),
            Requester::Audit(id, number) if self.copy_counts.is_counting(id) => {
                self.copy_counts.on_answer(id, number, &heard, env)
            }
            Requester::Audit(id, number) => self.audits.on_answer(id, number, heard, env),
            Requester::NodeCommand(id) => self.node_commands.on_answer(id, node, &heard, env),
            Requester::Fetch(number, asked) => self.fetches.on_answer(number, asked, node, heard, env),
            Requester::Collector(id) => self.collector.on_answer(id, is_done),
            Requester::Readers(round) => self.collector.on_readers_answer(round, node, heard, env.now()),
            Requester::Move(round, at) => {
                if let Some(Err(StoreError::Full)) = heard {
                    env.shared.topology.mark_full(node, env.cx.now());
                }
                self.moves.on_answer((round, at), node, &heard, env);
            }
            _ => {}
        }
    }

    fn on_outcome(&mut self, requester: Requester, decided: ProposalResult, env: MemberEnv<'_, '_, '_>) {
        if let Ok((_, index)) = &decided {
            env.shared.seen = env.shared.seen.max(*index);
        }
        match requester {
            Requester::Push(id, number, _) => self.pushes.on_outcome(id, number, decided, env),
            Requester::Registration(first) => self.pushes.registered(first, &decided, env),
            Requester::Settlement => self.pushes.settled(&decided),
            Requester::FileCommand(id) => self.file_commands.on_outcome(id, decided, env),
            Requester::NewUpload(id, number) => self.pushes.on_upload_outcome((id, number), decided, env),
            Requester::Audit(id, _) => self.audits.on_outcome(id, decided, env),
            Requester::NodeCommand(id) => self.node_commands.on_outcome(id, &decided, env),
            Requester::Move(round, _) => self.moves.on_outcome(round, decided, env),
            Requester::MembershipSync => MembershipSync::on_outcome(env),
            Requester::Clock => {
                self.membership_sync.passed(&decided);
                env.query(Query::Overview, Consistency::Stale, Requester::Nobody);
            }
            Requester::Conversion => self.conversion.on_outcome(&decided, env),
            _ => {}
        }
    }

    fn on_query_result(&mut self, requester: Requester, found: QueryResult, env: MemberEnv<'_, '_, '_>) {
        found.iter().for_each(|(_, applied)| env.shared.seen = env.shared.seen.max(*applied));
        if let Some((Answer::Overview(overview), applied)) = &found {
            env.shared.topology.update(overview, *applied);
            self.default_copies.advance(env);
        }
        match requester {
            Requester::Push(id, ..) => self.pushes.on_query_result(id, found, env),
            Requester::Pull(id, _) => self.pulls.on_query_result(id, found, env),
            Requester::FileCommand(id) => self.file_commands.on_query_result(id, found, env),
            Requester::JsonCommand(id) => self.json_commands.on_query_result(id, found, env),
            Requester::Audit(id, _) if self.copy_counts.is_counting(id) => {
                self.copy_counts.on_query_result(id, found, env)
            }
            Requester::Audit(id, _) => self.audits.on_query_result(id, found, env),
            Requester::NodeCommand(id) => self.node_commands.on_query_result(id, &found, env),
            Requester::Watch => self.reconciler.watched(found, env),
            Requester::Reconciler => {
                self.reconciler.on_query_result(found, &mut self.fetches, &mut self.collector, env)
            }
            Requester::Move(round, _) => self.moves.on_query_result(round, found, env),
            Requester::MembershipSync => self.membership_sync.on_query_result(),
            Requester::Conversion => self.conversion.on_query_result(found.is_some(), env.now()),
            Requester::Overview => self.is_reading_overview = false,
            _ => {}
        }
    }

    fn signal(&mut self, signal: Signal, env: MemberEnv<'_, '_, '_>) {
        let now = env.now();
        match signal {
            Signal::Timer(Timer::Tick) => self.tick(env),
            Signal::Timer(Timer::Watch) => self.reconciler.watch(env),
            Signal::Decided(requester, decided) => self.on_outcome(requester, decided, env),
            Signal::Overtaken(requester, attempt, seen) => {
                match requester.client().is_some_and(|id| env.shared.clients.is_open(id)) {
                    true => env.attempt(attempt.next(seen), requester),
                    false => self.on_outcome(requester, Err(Failure::NotDone), env),
                }
            }
            // Only this attempt has timed out. Repeat the query, because a leader may be elected within the time that
            // is left.
            Signal::Found(open, deadline, None) if deadline <= now && now < open.until => env.repeat(open),
            Signal::Found(open, _, found) => self.on_query_result(open.requester, found, env),
            Signal::Served(source, touched, heard) => {
                self.served -= 1;
                self.refused += u64::from(matches!(heard, Some(Err(StoreError::Busy))));
                match touched {
                    Some(Touched::ByPut(push)) => self.reconciler.receives(push),
                    Some(Touched::ByRepair(push)) => self.reconciler.check(Some(push), now),
                    None => {}
                }
                env.shared.chunk_client.answer(source, heard, env.cx);
            }
            Signal::AccessKeys(began, keys) => {
                self.keys.was_read(began, keys);
                self.release_keyed(env);
            }
            // Ignore a late answer: its delay would make a correct clock look wrong.
            Signal::Date(asked, date) if now.since(asked) <= TICK => {
                env.shared.date = date.map(|it| (now, it)).or(env.shared.date)
            }
            Signal::Date(..) => {}
            Signal::LogStatus(status) => env.shared.log = status.map_or(0, |status| status.group).max(env.shared.log),
            Signal::Vote(id, reply) => self.node_commands.end(id, reply, env),
            Signal::Label(id, label) => self.audits.label(id, label, env),
            Signal::Surveyed(held) => self.reconciler.surveyed(held, env),
            Signal::NotDeleted(ids) => self.collector.not_deleted(ids),
            Signal::Unscrubbed(held) => held.into_iter().for_each(|held| self.scrubber.listed(&held, env)),
            Signal::Damage(found) => self.disk_watch.on_answer(found, &mut self.reconciler, now),
            Signal::RunsAlone(is_alone) => env.shared.expects_initial_voters &= !is_alone,
            Signal::Level(status) => self.conversion.level(status, env),
            Signal::CopiesDecided(is_stored) => self.conversion.copies_decided(is_stored, now),
            Signal::DefaultCopies(entries) => self.default_copies.read(entries, env),
            Signal::Keys(page) => self.conversion.listed(page, env),
        }
    }

    fn event(&mut self, event: &AnyEvent, env: MemberEnv<'_, '_, '_>) {
        if let Some(Suspicion { incarnation, suspected, .. }) = event.get() {
            env.shared.topology.suspect(incarnation.node, suspected.then_some(env.cx.now()));
        } else if let Some(leader) = event.get::<LogLeader>() {
            self.acting_leader.follow(leader.node, env.now());
            env.shared.leads = leader.node == Some(env.me());
        } else if let Some(voters) = event.get::<VoterSet>() {
            self.membership_sync.follow_voters(voters.seats.iter().map(|seat| seat.node));
        } else if let Some(members) = event.get::<LogMembers>() {
            self.membership_sync.follow(members);
        } else if let Some(zones) = event.get::<Zones>() {
            env.shared.zones = zones.clone();
            self.moves.repair_again();
        } else if let Some(MembersOverdue(nodes)) = event.get() {
            self.membership_sync.overdue(nodes, env);
        } else if event.get::<ReplicaDisabled>().is_some_and(ReplicaDisabled::is_removed) {
            (self.is_removed, env.shared.leads) = (true, false);
            self.node_commands.was_removed(env);
        } else if let Some(disabled) = event.get::<ReplicaDisabled>() {
            self.is_fenced = disabled.is_fenced();
        }
    }

    fn tick(&mut self, env: MemberEnv<'_, '_, '_>) {
        let now = env.now();
        env.cx.set_timer(Timer::Tick, TICK);
        if let Some(address) = env.shared.config.address.get() {
            env.shared.address.clone_from(address);
        }
        if env.shared.log == 0 {
            env.cx.call(ReadStatus, now + TIMEOUT, Signal::LogStatus);
        }
        let is_due = self.ticks.is_multiple_of(OVERVIEW_TICKS) || !self.reconciler.is_current();
        if is_due && !std::mem::replace(&mut self.is_reading_overview, true) {
            env.query(Query::Overview, Consistency::Stale, Requester::Overview);
        }
        if self.ticks.is_multiple_of(OVERVIEW_TICKS) {
            self.disk_watch.ask(self.reconciler.is_complete(&self.fetches), env);
        }
        if self.ticks.is_multiple_of(OVERVIEW_TICKS) || env.shared.date.is_none() {
            env.cx.call(ReadDate, now + TICK, move |date| Signal::Date(now, date.ok()));
        }
        // Do not wait for the other initial voters if they run no ring, because they will never enter it.
        if env.shared.expects_initial_voters && env.shared.topology.overview().nodes.len() == 1 {
            env.cx.call(RunsAlone(BYTES_MAX), now + TICK, |alone| Signal::RunsAlone(alone == Ok(true)));
        }
        self.ticks += 1;
        env.shared.leads = !self.is_removed && self.acting_leader.leads(self.conversion.obstacle().is_some(), env);
        env.shared.chunk_client.set_nodes(env.shared.topology.present().count());
        env.shared.chunk_client.expire(now, |node| env.shared.topology.is_suspected(node));
        env.shared.clients.tick();
        self.default_copies.advance(env);
        self.keys.tick(env);
        self.release_keyed(env);
        for (id, request, until) in std::mem::take(&mut self.early) {
            if env.shared.clients.is_open(id) {
                self.request(id, request, until, env);
            }
        }
        self.pushes.tick(env);
        self.pulls.tick(env);
        self.node_commands.tick(env);
        self.copy_counts.tick(env);
        self.reconciler.tick(now);
        self.fetches.tick(env);
        if self.reconciler.is_current() {
            self.scrubber.tick(env);
            self.membership_sync.advance(env);
        }
        if self.missing(env.shared) == 0 {
            self.last_whole = (now, self.repaired());
        }
    }

    /// Returns how many copies this node must still fetch, or as the leader move away from dead and leaving nodes.
    fn missing(&self, shared: &Shared) -> u64 {
        let leaving =
            shared.topology.overview().nodes.iter().filter(|it| shared.leads && it.state != NodeState::Member);
        let moving =
            leaving.map(|it| shared.topology.chunks(it.node)).sum::<u64>() * u64::from(self.moves.is_repairing());
        (self.fetches.repairs() + self.reconciler.missing()) as u64 + moving
    }

    fn repaired(&self) -> u64 {
        self.fetches.fetched() + self.moves.moved()
    }

    fn flush(&mut self, env: MemberEnv<'_, '_, '_>) {
        loop {
            while self.step(env) {}
            self.fetches.take_ended().into_iter().for_each(|(id, end)| self.reconciler.fetched(id, end, env.now()));
            self.collector.take_kept().into_iter().for_each(|id| self.reconciler.check_later(id.push, env.now()));
            self.conversion.advance(env);
            self.reconciler.advance(&self.fetches, env);
            self.fetches.start(env);
            self.collector.advance(env);
            for (push, lacks_holder) in self.reconciler.take_under_replicated() {
                self.moves.saw_under_replicated(push, lacks_holder);
            }
            if self.reconciler.is_current() {
                self.moves.advance(env);
            }
            if !self.step(env) {
                break;
            }
        }
        self.has_caught_up = self.has_caught_up || self.reconciler.lacks_only_lost_chunks(&self.fetches);
        env.shared.chunk_client.send(env.cx);
        for output in env.shared.clients.take_outputs() {
            match output {
                Output::Stream(id, op) => env.cx.stream(id, op),
                Output::Call(Form::Typed(reply), ending) => reply.send(ending, env.cx),
                Output::Call(Form::Text(reply), ending) => reply.send(ending.map(connections::text), env.cx),
            }
        }
    }
}

impl NetComponent for RingMember {
    const NAME: &'static str = NAME;
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Message;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            requires: vec!["replicated_map", chunk_store::NAME, "failure_detector"],
            subscribes: vec![
                EventType::of::<Suspicion>(),
                EventType::of::<LogLeader>(),
                EventType::of::<VoterSet>(),
                EventType::of::<LogMembers>(),
                EventType::of::<Zones>(),
                EventType::of::<MembersOverdue>(),
                EventType::of::<ReplicaDisabled>(),
            ],
            restart_policy: RestartPolicy::RestartNode,
            client_protocols: vec![b""],
            guarantee: "an acknowledged file is synced in all its copies and committed by a majority; a read \
                        returns the pushed bytes, or the connection is reset; writes need a majority, and so do \
                        reads unless the client accepts older content",
            // The index of the chunk store is about as large as the catalog.
            memory_ceiling: Some(|_| MEMORY_BYTES_MAX + 2 * DEFAULT_BYTES_MAX),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: Cx<'_, '_>) -> Result<(), Fault> {
        self.shared.clients.set_time(cx.now());
        let (machines, env) = (&mut self.machines, &mut Env { shared: &mut self.shared, cx });
        match input {
            Input::Started(start) => {
                (env.shared.address, machines.started) = (start.name.to_string(), env.now());
                env.shared.configured_voters = start.voters;
                env.shared.expects_initial_voters = start.voters > 1;
                env.cx.set_timer(Timer::Tick, Duration::ZERO);
            }
            Input::Message { from, head, body } => machines.receive(from, head, body, env),
            Input::Peer(PeerChange::Known { incarnation, .. }) => {
                env.shared.topology.suspect(incarnation.node, None);
                if !incarnation.node.is_client() {
                    machines.reconciler.node_has_started();
                }
            }
            Input::Peer(PeerChange::Ended { incarnation, .. }) => env.shared.chunk_client.peer_ended(*incarnation),
            Input::Event(event) => machines.event(event, env),
            Input::Signal(signal) => machines.signal(signal, env),
            Input::Stream { id, input } => env.shared.clients.stream(id, input, &env.shared.config.access),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: Cx<'_, '_>) -> Result<(), Fault> {
        self.shared.clients.set_time(cx.now());
        self.machines.flush(&mut Env { shared: &mut self.shared, cx });
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        let RingMember { shared, machines } = self;
        into.row("clients", shared.clients.len());
        into.row("pushes", machines.pushes.len());
        into.row("reads", machines.pulls.len());
        into.row("open part requests", shared.chunk_client.len());
        into.row("members", Vec::from_iter(shared.topology.present().map(|it| it.address.as_str())).join(" "));
        into.row("pending store actions", machines.reconciler.len() + machines.collector.len());
        into.row("to be repaired", machines.missing(shared));
        into.row("repaired", machines.repaired());
    }
}

impl Call for Execute {
    type To = RingMember;
    type Reply = Vec<RingReply>;
    type Error = RingCallError;
}

impl Answers<Execute> for RingMember {
    fn answer(&mut self, Execute { request, body }: Execute, reply: Reply<Execute>, cx: Cx<'_, '_>) {
        self.shared.clients.set_time(cx.now());
        let deadline = reply.deadline();
        self.shared.clients.called(Caller::new(Form::Typed(reply), deadline), RequestParser::of(request), body);
    }
}

impl Call for Talk {
    type To = RingMember;
    type Reply = Bytes;
    type Error = RingCallError;
}

impl Answers<Talk> for RingMember {
    fn answer(&mut self, Talk(bytes): Talk, reply: Reply<Talk>, cx: Cx<'_, '_>) {
        self.shared.clients.set_time(cx.now());
        let deadline = reply.deadline();
        self.shared.clients.called(Caller::new(Form::Text(reply), deadline), RequestParser::default(), bytes);
    }
}

/// Reads the state of the local member. The call needs no majority.
pub struct ReadMemberStatus;

/// The state of a ring member.
pub struct MemberStatus {
    /// The nodes of the ring. Empty until the catalog is open.
    pub members: BTreeSet<NodeId>,
    /// The addresses of these nodes, and of those that leave or have left.
    pub addresses: BTreeMap<NodeId, String>,
    /// The nodes that have left. A draining node still serves its chunks.
    pub left: BTreeSet<NodeId>,
    /// Number of copies that this node still has to fetch, or as the leader to move.
    pub missing: u64,
    /// Number of copies that the running repair has made.
    pub repaired: u64,
    /// Duration of the running repair.
    pub repairing_for: Duration,
    /// Whether this node has had all of its copies that any node can give it, at some moment since its start. Later
    /// damage does not reset this, so that a routine repair does not take the node away from its clients.
    pub has_caught_up: bool,
    /// Why the conversion from the old format is blocked, if it is. No files are served meanwhile.
    pub pause: Option<String>,
    /// The faults of this node's disk.
    pub damage: Damage,
    /// The bytes of uploads and of contents that are kept for an undo. They are equal on all nodes, so only the leader
    /// reports them.
    pub other_bytes: Option<OtherBytes>,
    /// Number of requests that this node has refused for overload since its start.
    pub refused: u64,
}

impl Call for ReadMemberStatus {
    type To = RingMember;
    type Reply = MemberStatus;
    type Error = CallError;
}

impl Answers<ReadMemberStatus> for RingMember {
    fn answer(&mut self, _: ReadMemberStatus, reply: Reply<ReadMemberStatus>, cx: Cx<'_, '_>) {
        let (machines, topology) = (&self.machines, &self.shared.topology);
        let nodes = &topology.overview().nodes;
        let status = MemberStatus {
            members: topology.ring().into_iter().collect(),
            addresses: nodes.iter().map(|it| (it.node, it.address.clone())).collect(),
            left: nodes.iter().filter(|it| it.state == NodeState::Left).map(|it| it.node).collect(),
            missing: machines.missing(&self.shared),
            repaired: machines.repaired() - machines.last_whole.1,
            repairing_for: cx.now().since(machines.last_whole.0),
            has_caught_up: machines.has_caught_up || self.is_unconverted(),
            pause: machines.conversion.obstacle().map(String::from),
            damage: machines.disk_watch.damage().clone(),
            other_bytes: self.shared.leads.then_some(topology.overview().other_bytes),
            refused: self.shared.clients.refused() + machines.pulls.refused() + machines.refused,
        };
        reply.send(Ok(status), cx);
    }
}

/// Asks whether this node has all of its copies that any node can give it, including those that `ring undo` can
/// restore. A chunk counts as lost only if all nodes have denied having it within the given time. The reply also has
/// the bytes that the node has fetched.
pub struct CheckOwnCopies(pub Duration);

impl Call for CheckOwnCopies {
    type To = RingMember;
    type Reply = (bool, u64);
    type Error = CallError;
}

impl Answers<CheckOwnCopies> for RingMember {
    fn answer(&mut self, CheckOwnCopies(age): CheckOwnCopies, reply: Reply<CheckOwnCopies>, cx: Cx<'_, '_>) {
        let is_unconverted = self.is_unconverted();
        let Machines { reconciler, fetches, disk_watch, .. } = &mut self.machines;
        let since = Time::ZERO + cx.now().since(Time::ZERO).saturating_sub(age);
        let has_all = reconciler.has_all_it_can_get(since, fetches, cx.now()) && disk_watch.is_healthy();
        reply.send(Ok((has_all || is_unconverted, fetches.bytes())), cx);
    }
}

/// Asks that a node leaves the ring at once, or returns to it. [`ReadMemberStatus`] shows the result.
pub struct MarkNode {
    pub node: NodeId,
    pub has_left: bool,
}

impl Call for MarkNode {
    type To = RingMember;
    type Reply = ();
    type Error = CallError;
}

impl Answers<MarkNode> for RingMember {
    fn answer(&mut self, MarkNode { node, has_left }: MarkNode, reply: Reply<MarkNode>, cx: Cx<'_, '_>) {
        self.machines.membership_sync.order(node, has_left);
        reply.send(Ok(()), cx);
    }
}
