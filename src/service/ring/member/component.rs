//! The component: passes each input to its machine. Only `flush` knows the order of the machines.

use super::audits::Audits;
use super::caller::{self, Caller, Execute, Form, RingCallError, Talk};
use super::collector::Collector;
use super::config::Config;
use super::connections::Output;
use super::copy_counts::CopyCounts;
use super::default_copies::DefaultCopies;
use super::deputy::Deputy;
use super::disk_watch::DiskWatch;
use super::env::{Env, Shared, TIMEOUT, time_for, unavailable};
use super::fetches::{Fetches, Reason};
use super::file_commands::FileCommands;
use super::json_commands::JsonCommands;
use super::keys::Keys;
use super::memory::MEMORY_BYTES_MAX;
use super::message::{Message, Request};
use super::moves::Moves;
use super::node_commands::{self, NodeCommands};
use super::pulls::Pulls;
use super::pushes::Pushes;
use super::readers;
use super::reconciler::Reconciler;
use super::scrubber::Scrubber;
use super::signal::{Asker, ClientId, Decided, Delivery, Failure, Found, Host, Signal, Source, Timer, Touched};
use super::steward::Steward;
use super::view::RingView;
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
    Consistency, FENCED, LogLeader, LogMembers, MembersOverdue, REMOVED, ReadDate, ReadStatus, ReplicaDisabled,
    RunsAlone,
};
use crate::service::ring::catalog::{Answer, BYTES_MAX, NodeState, OtherBytes, Query, USUAL_BUDGET};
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

/// The totals of the catalog are read after so many ticks.
const OVERVIEW_TICKS: u64 = 5;

/// Maximum number of other members' requests that the local store has not answered. Further requests are refused.
const SERVED_MAX: usize = 8192;

/// How long a starting node waits for all ring members. After that, more than half of them are enough.
const SOON: Duration = Duration::from_secs(3);

/// Time after which a starting node serves requests, regardless of how many members it sees.
const EARLY: Duration = Duration::from_secs(6);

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
    steward: Steward,
    conversion: Conversion,
    default_copies: DefaultCopies,
    deputy: Deputy,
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
    /// The last time without missing copies, and the number of repaired and moved copies then.
    last_whole: (Time, u64),
    /// See [`MemberStatus::has_caught_up`].
    has_caught_up: bool,
}

type Cx<'a, 'b> = &'a mut Context<'b, RingMember>;
type Own<'e, 'a, 'b> = &'e mut Env<'a, 'b, RingMember>;

impl Host for RingMember {}

impl RingMember {
    /// Creates a member with these settings.
    pub fn new(config: Config) -> Self {
        RingMember { shared: Shared { config, ..Shared::default() }, machines: Machines::default() }
    }

    /// Returns whether files pause for an upgrade. They are not in the catalog yet, so the ring has given this node none.
    fn is_unconverted(&self) -> bool {
        !self.shared.topology.overview().is_open && self.machines.conversion.obstacle().is_some()
    }
}

impl Machines {
    // --- clients ---

    fn admitted(&mut self, id: ClientId, request: RingRequest, env: Own<'_, '_, '_>) {
        if let RingRequest::Drain(_) | RingRequest::Forget(_) = request {
            let key = env.it.clients.key(id);
            let who = key.map_or("a client with all rights".into(), |key| format!("the key {}", key.name()));
            log::warn!(target: "nodewright::ring", "{who} asks for {request}");
        }
        self.request(id, request, env.now() + EARLY, env);
    }

    fn release_keyed(&mut self, env: Own<'_, '_, '_>) {
        self.keys.release(env).into_iter().for_each(|(id, request)| self.admitted(id, request, env));
    }

    fn request(&mut self, id: ClientId, request: RingRequest, until: Time, env: Own<'_, '_, '_>) {
        let topology = &env.it.topology;
        let (is_open, needs_ring) = (
            topology.overview().is_open && !env.it.config.takes_default_copies,
            !matches!(request, RingRequest::Ping | RingRequest::Cluster | RingRequest::Status),
        );
        // After a restart, a replica may not know of its removal: it only finds no leader.
        if self.is_removed
            || !self.deputy.knows_leader() && topology.get(env.me()).is_some_and(|it| it.state == NodeState::Left)
        {
            return env.it.clients.answer(id, removed());
        }
        if self.is_fenced {
            return env.it.clients.answer(id, fenced());
        }
        // If all members are up, the conversion ends within moments of the start, and the request waits for that.
        let obstacle = self.conversion.obstacle().filter(|_| env.now().since(self.started) >= SOON);
        if let (true, false, Some(why)) = (needs_ring, is_open, obstacle) {
            let text = format!("files pause until the ring is converted (nothing was done): {why}");
            return env.it.clients.answer(id, unavailable(&text));
        }
        if needs_ring && env.now() < until && !(is_open && self.sees_enough_members(env)) {
            return self.early.push((id, request, until));
        }
        if let Some(reply) = node_commands::describe(&request, env) {
            return env.it.clients.answer(id, reply);
        }
        match request {
            _ if !is_open => env.it.clients.answer(id, unavailable("no quorum: nothing was done")),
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
                self.pulls.begin(id, name, RingView::Described(offset, length), env)
            }
            RingRequest::Json(JsonRequest::ReadExtent { name, push, offset, length }) => {
                self.pulls.begin(id, name, RingView::Extent(push, offset, length), env)
            }
            RingRequest::Json(request) => self.json_commands.begin(id, request, env),
            RingRequest::Pull(name) => self.pulls.begin(id, name, RingView::Whole, env),
            RingRequest::Get { offset, length, name } => {
                self.pulls.begin(id, name, RingView::Range(offset, length), env)
            }
            RingRequest::GetChunk(chunk) | RingRequest::GetBackupChunk(chunk) => {
                self.pulls.begin(id, chunk.name.clone(), RingView::Chunk(chunk), env);
            }
            RingRequest::GetChunkForBackup(chunk) => {
                self.pulls.begin(id, chunk.name.clone(), RingView::CountedChunk(chunk), env)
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

    /// Returns whether this node is in the ring and sees all members, or most of them after [`SOON`]. Requests wait for
    /// this, so that new files are placed on their final nodes.
    fn sees_enough_members(&self, env: Own<'_, '_, '_>) -> bool {
        let age = env.now().since(self.started);
        age >= EARLY || {
            let ring = env.it.topology.ring();
            let there = ring.iter().filter(|node| env.takes(**node)).count();
            let most = there > ring.len() / 2 && there >= ring.len().min(env.it.config.copies.into());
            let all = env.it.topology.overview().nodes.len() >= env.it.configured_voters && there == ring.len();
            ring.contains(&env.me()) && if age < SOON { all } else { most }
        }
    }

    /// Takes the next input that one machine has left for another. Returns false if there is none.
    fn step(&mut self, env: Own<'_, '_, '_>) -> bool {
        if let Some(delivery) = env.it.nodes.next_delivery() {
            self.heard(delivery, env);
        } else if let Some((source, request, bytes)) = env.it.nodes.next_own() {
            self.serve(source, request, bytes, env);
        } else if let Some(id) = env.it.clients.next_woken().or_else(|| env.it.memory.next_admitted()) {
            self.pushes.advance(id, env);
            self.pulls.advance(id, env);
            self.file_commands.advance(id, env);
            self.audits.advance(id, env);
        } else if let Some((id, request)) = env.it.clients.next_request(&env.it.config.access) {
            if let Some(request) = self.keys.screen(id, request, env.now(), env) {
                self.admitted(id, request, env);
            }
        } else {
            return false;
        }
        true
    }

    // --- other members ---

    fn receive(&mut self, from: Incarnation, message: Message, bytes: Bytes, env: Own<'_, '_, '_>) {
        match message {
            _ if env.cx.members().current(from).is_none_or(|peer| peer.role == PeerRole::Client) => {}
            Message::Ask(number, request) => self.serve((Some(from), number), request, bytes, env),
            Message::Answer(number, result) => {
                env.it.nodes.answered((Some(from), number), Some(result.map(|it| (it, bytes))), env.cx.now())
            }
            Message::FirstAsk(_) | Message::FirstAnswer(..) => {}
        }
    }

    fn serve(&mut self, source: Source, request: Request, bytes: Bytes, env: Own<'_, '_, '_>) {
        // The folder of a fenced node will be moved aside. Only this refusal makes each version choose another node.
        if self.is_fenced && request.adds_copy() {
            return env.it.nodes.answer(source, Some(Err(StoreError::Full)), env.cx);
        }
        let is_done = match request {
            _ if request.is_completeness() => match self.reconciler.obstacle(&self.fetches) {
                Some(why) => return env.it.nodes.answer(source, Some(Err(why)), env.cx),
                None => self.reconciler.is_complete(&self.fetches) && self.disk_watch.is_sound(),
            },
            _ if request.is_readers() => {
                let needed = readers::encode(&self.pulls.needed(&readers::decode(&bytes)));
                return env.it.nodes.answer(source, Some(Ok((Response::Done, needed))), env.cx);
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
        env.it.nodes.answer(
            source,
            Some(is_done.then_some((Response::Done, Bytes::new())).ok_or(StoreError::Busy)),
            env.cx,
        );
    }

    // --- answers ---

    fn heard(&mut self, Delivery { asker, node, heard }: Delivery, env: Own<'_, '_, '_>) {
        let is_done = matches!(heard, Some(Ok(_)));
        if heard.is_none() && !matches!(asker, Asker::Nobody | Asker::Readers(_)) {
            env.it.topology.doubt(node, env.cx.now());
        }
        match asker {
            Asker::Push(id, number, end) => self.pushes.heard((id, number, end), node, heard, env),
            Asker::Pull(id, Some(asked)) => self.pulls.heard(id, (asked, node, heard), env),
            Asker::Audit(id, number) if self.copy_counts.is_counting(id) => {
                self.copy_counts.heard(id, number, &heard, env)
            }
            Asker::Audit(id, number) => self.audits.heard(id, number, heard, env),
            Asker::NodeCommand(id) => self.node_commands.heard(id, node, &heard, env),
            Asker::Fetch(number, asked) => self.fetches.heard(number, asked, node, heard, env),
            Asker::Collector(id) => self.collector.heard(id, is_done),
            Asker::Readers(round) => self.collector.readers_heard(round, node, heard, env.now()),
            Asker::Move(round, at) => {
                if let Some(Err(StoreError::Full)) = heard {
                    env.it.topology.is_full(node, env.cx.now());
                }
                self.moves.heard((round, at), node, &heard, env);
            }
            _ => {}
        }
    }

    fn decided(&mut self, asker: Asker, decided: Decided, env: Own<'_, '_, '_>) {
        if let Ok((_, index)) = &decided {
            env.it.seen = env.it.seen.max(*index);
        }
        match asker {
            Asker::Push(id, number, _) => self.pushes.decided(id, number, decided, env),
            Asker::Entry(first) => self.pushes.registered(first, &decided, env),
            Asker::Settlement => self.pushes.settled(&decided),
            Asker::FileCommand(id) => self.file_commands.decided(id, decided, env),
            Asker::NewUpload(id, number) => self.pushes.upload_decided((id, number), decided, env),
            Asker::Audit(id, _) => self.audits.decided(id, decided, env),
            Asker::NodeCommand(id) => self.node_commands.decided(id, &decided, env),
            Asker::Move(round, _) => self.moves.decided(round, decided, env),
            Asker::Steward => Steward::decided(env),
            Asker::Clock => {
                self.steward.passed(&decided);
                env.query(Query::Overview, Consistency::Stale, Asker::Nobody);
            }
            Asker::Conversion => self.conversion.decided(&decided, env),
            _ => {}
        }
    }

    fn found(&mut self, asker: Asker, found: Found, env: Own<'_, '_, '_>) {
        found.iter().for_each(|(_, applied)| env.it.seen = env.it.seen.max(*applied));
        if let Some((Answer::Overview(overview), applied)) = &found {
            env.it.topology.update(overview, *applied);
            self.default_copies.advance(env);
        }
        match asker {
            Asker::Push(id, ..) => self.pushes.found(id, found, env),
            Asker::Pull(id, _) => self.pulls.found(id, found, env),
            Asker::FileCommand(id) => self.file_commands.found(id, found, env),
            Asker::JsonCommand(id) => self.json_commands.found(id, found, env),
            Asker::Audit(id, _) if self.copy_counts.is_counting(id) => self.copy_counts.found(id, found, env),
            Asker::Audit(id, _) => self.audits.found(id, found, env),
            Asker::NodeCommand(id) => self.node_commands.found(id, &found, env),
            Asker::Watch => self.reconciler.watched(found, env),
            Asker::Reconciler => self.reconciler.found(found, &mut self.fetches, &mut self.collector, env),
            Asker::Move(round, _) => self.moves.found(round, found, env),
            Asker::Steward => self.steward.found(),
            Asker::Conversion => self.conversion.found(found.is_some(), env.now()),
            Asker::Overview => self.is_reading_overview = false,
            _ => {}
        }
    }

    fn signal(&mut self, signal: Signal, env: Own<'_, '_, '_>) {
        let now = env.now();
        match signal {
            Signal::Timer(Timer::Tick) => self.tick(env),
            Signal::Timer(Timer::Watch) => self.reconciler.watch(env),
            Signal::Decided(asker, decided) => self.decided(asker, decided, env),
            Signal::Overtaken(asker, attempt, seen) => {
                match asker.client().is_some_and(|id| env.it.clients.is_open(id)) {
                    true => env.attempt(attempt.next(seen), asker),
                    false => self.decided(asker, Err(Failure::NotDone), env),
                }
            }
            // A leader may be elected within the time that is left.
            Signal::Found(open, deadline, None) if deadline <= now && now < open.until => env.repeat(open),
            Signal::Found(open, _, found) => self.found(open.asker, found, env),
            Signal::Served(source, touched, heard) => {
                self.served -= 1;
                self.refused += u64::from(matches!(heard, Some(Err(StoreError::Busy))));
                match touched {
                    Some(Touched::ByPut(push)) => self.reconciler.receives(push),
                    Some(Touched::ByRepair(push)) => self.reconciler.check(Some(push), now),
                    None => {}
                }
                env.it.nodes.answer(source, heard, env.cx);
            }
            Signal::AccessKeys(began, keys) => {
                self.keys.was_read(began, keys);
                self.release_keyed(env);
            }
            // A late answer would make a right clock look wrong.
            Signal::Date(asked, date) if now.since(asked) <= TICK => {
                env.it.date = date.map(|it| (now, it)).or(env.it.date)
            }
            Signal::Date(..) => {}
            Signal::LogStatus(status) => env.it.log = status.map_or(0, |status| status.group).max(env.it.log),
            Signal::Vote(id, reply) => self.node_commands.end(id, reply, env),
            Signal::Label(id, label) => self.audits.label(id, label, env),
            Signal::Surveyed(held) => self.reconciler.surveyed(held, env),
            Signal::NotDeleted(ids) => self.collector.not_deleted(ids),
            Signal::Unscrubbed(held) => held.into_iter().for_each(|held| self.scrubber.listed(&held, env)),
            Signal::Damage(found) => self.disk_watch.heard(found, &mut self.reconciler, now),
            Signal::RunsAlone(is_alone) => env.it.expects_founders &= !is_alone,
            Signal::Level(status) => self.conversion.level(status, env),
            Signal::CopiesDecided(is_stored) => self.conversion.copies_decided(is_stored, now),
            Signal::DefaultCopies(entries) => self.default_copies.read(entries, env),
            Signal::Keys(page) => self.conversion.listed(page, env),
        }
    }

    fn event(&mut self, event: &AnyEvent, env: Own<'_, '_, '_>) {
        if let Some(Suspicion { incarnation, suspected, .. }) = event.get() {
            env.it.topology.suspect(incarnation.node, suspected.then_some(env.cx.now()));
        } else if let Some(leader) = event.get::<LogLeader>() {
            self.deputy.follow(leader.node, env.now());
            env.it.leads = leader.node == Some(env.me());
        } else if let Some(voters) = event.get::<VoterSet>() {
            self.steward.follow_voters(voters.seats.iter().map(|seat| seat.node));
        } else if let Some(members) = event.get::<LogMembers>() {
            self.steward.follow(members);
        } else if let Some(zones) = event.get::<Zones>() {
            env.it.zones = zones.clone();
            self.moves.repair_again();
        } else if let Some(MembersOverdue(nodes)) = event.get() {
            self.steward.overdue(nodes, env);
        } else if event.get::<ReplicaDisabled>().is_some_and(|disabled| disabled.why == REMOVED) {
            (self.is_removed, env.it.leads) = (true, false);
            self.node_commands.was_removed(env);
        } else if let Some(disabled) = event.get::<ReplicaDisabled>() {
            self.is_fenced = disabled.why.starts_with(FENCED);
        }
    }

    fn tick(&mut self, env: Own<'_, '_, '_>) {
        let now = env.now();
        env.cx.set_timer(Timer::Tick, TICK);
        if let Some(address) = env.it.config.address.get() {
            env.it.address.clone_from(address);
        }
        if env.it.log == 0 {
            env.cx.call(ReadStatus, now + TIMEOUT, Signal::LogStatus);
        }
        let is_due = self.ticks.is_multiple_of(OVERVIEW_TICKS) || !self.reconciler.is_current();
        if is_due && !std::mem::replace(&mut self.is_reading_overview, true) {
            env.query(Query::Overview, Consistency::Stale, Asker::Overview);
        }
        if self.ticks.is_multiple_of(OVERVIEW_TICKS) {
            self.disk_watch.ask(self.reconciler.is_complete(&self.fetches), env);
        }
        if self.ticks.is_multiple_of(OVERVIEW_TICKS) || env.it.date.is_none() {
            env.cx.call(ReadDate, now + TICK, move |date| Signal::Date(now, date.ok()));
        }
        // The other voters may have no ring, and then never enter it.
        if env.it.expects_founders && env.it.topology.overview().nodes.len() == 1 {
            env.cx.call(RunsAlone(BYTES_MAX), now + TICK, |alone| Signal::RunsAlone(alone == Ok(true)));
        }
        self.ticks += 1;
        env.it.leads = !self.is_removed && self.deputy.leads(self.conversion.obstacle().is_some(), env);
        env.it.nodes.set_nodes(env.it.topology.present().count());
        env.it.nodes.expire(now, |node| env.it.topology.is_suspected(node));
        env.it.clients.tick();
        self.default_copies.advance(env);
        self.keys.tick(env);
        self.release_keyed(env);
        for (id, request, until) in std::mem::take(&mut self.early) {
            if env.it.clients.is_open(id) {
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
            self.steward.advance(env);
        }
        if self.missing(env.it) == 0 {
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

    fn flush(&mut self, env: Own<'_, '_, '_>) {
        loop {
            while self.step(env) {}
            self.fetches.take_ended().into_iter().for_each(|(id, end)| self.reconciler.fetched(id, end, env.now()));
            self.collector.take_spared().into_iter().for_each(|id| self.reconciler.check_later(id.push, env.now()));
            self.conversion.advance(env);
            self.reconciler.advance(&self.fetches, env);
            self.fetches.start(env);
            self.collector.advance(env);
            for (push, lacks_holder) in self.reconciler.take_short_extents() {
                self.moves.saw_short_extent(push, lacks_holder);
            }
            if self.reconciler.is_current() {
                self.moves.advance(env);
            }
            if !self.step(env) {
                break;
            }
        }
        self.has_caught_up = self.has_caught_up || self.reconciler.lacks_only_lost_chunks(&self.fetches);
        env.it.nodes.send(env.cx);
        for output in env.it.clients.take_outputs() {
            match output {
                Output::Stream(id, op) => env.cx.stream(id, op),
                Output::Call(Form::Typed(reply), ending) => reply.send(ending, env.cx),
                Output::Call(Form::Text(reply), ending) => reply.send(ending.map(caller::text), env.cx),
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
            memory_ceiling: Some(|_| MEMORY_BYTES_MAX + 2 * USUAL_BUDGET),
            ..Manifest::new(NAME)
        }
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: Cx<'_, '_>) -> Result<(), Fault> {
        self.shared.clients.set_time(cx.now());
        let (machines, env) = (&mut self.machines, &mut Env { it: &mut self.shared, cx });
        match input {
            Input::Started(start) => {
                (env.it.address, machines.started) = (start.name.to_string(), env.now());
                env.it.configured_voters = start.voters;
                env.it.expects_founders = start.voters > 1;
                env.cx.set_timer(Timer::Tick, Duration::ZERO);
            }
            Input::Message { from, head, body } => machines.receive(from, head, body, env),
            Input::Peer(PeerChange::Known { incarnation, .. }) => {
                env.it.topology.suspect(incarnation.node, None);
                if !incarnation.node.is_client() {
                    machines.reconciler.node_has_started();
                }
            }
            Input::Peer(PeerChange::Ended { incarnation, .. }) => env.it.nodes.peer_ended(*incarnation),
            Input::Event(event) => machines.event(event, env),
            Input::Signal(signal) => machines.signal(signal, env),
            Input::Stream { id, input } => env.it.clients.stream(id, input, &env.it.config.access),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: Cx<'_, '_>) -> Result<(), Fault> {
        self.shared.clients.set_time(cx.now());
        self.machines.flush(&mut Env { it: &mut self.shared, cx });
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        let RingMember { shared, machines } = self;
        into.row("clients", shared.clients.len());
        into.row("pushes", machines.pushes.len());
        into.row("reads", machines.pulls.len());
        into.row("open part requests", shared.nodes.len());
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
    /// Why files pause.
    pub pause: Option<String>,
    /// The faults of this node's disk.
    pub damage: Damage,
    /// These are equal on all nodes, so only the leader reports them.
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

/// Asks whether this node has each of its copies that any node has, also of files that `ring undo` can restore. A chunk
/// counts as lost only if all nodes have denied it within this time. The reply also has the bytes that the node has fetched.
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
        let has_all = reconciler.has_all_it_can_get(since, fetches, cx.now()) && disk_watch.is_sound();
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
        self.machines.steward.order(node, has_left);
        reply.send(Ok(()), cx);
    }
}
