//! The component for one type of actors. It connects the parts of this module with the node.
//!
//! Inputs become method calls on the [`Sender`], the [`Owner`], the [`HostLease`] and the [`Pool`]. `flush` then runs
//! these parts in their order. The component learns the placement by polling this node's replica of the [`Registry`].

use super::LOG;
use super::arrivals::{ARRIVED_BYTES_MAX, Arrivals, Request};
use super::commit_queue::STAGED_BYTES_MAX;
use super::database_worker::{DatabaseWorker, Loaded};
use super::definition::{Actor, FullName};
use super::health::{Health, Observed};
use super::holds::ScopedKey;
use super::lease::{HostLease, ShardLease, Step};
use super::ledger::{Found, ShardRecords, Usage};
use super::maintenance::{Maintenance, MaintenanceStep, RoundChecked, RoundDue};
use super::outbox::{Allowances, Delivery};
use super::owner::{Address, MAIL_BYTES_MAX, Owner};
use super::placement::{Ability, HostId, Place, Placement};
use super::pool::{Pool, SLICE, Suspended};
use super::registry::{ATTEMPT, Command, Registry};
use super::retries::{MessageParked, ParkedMessage};
use super::sender::{CALL_BYTES_MAX, Ended, Envelope, NO_HOST, Sender};
use super::settings::Actors;
use super::shipping::Phase;
use super::states::States;
use super::stored_messages::REQUEST_BYTES_MAX;
use super::tasks::{Background, ShutdownProbes};
use super::tells::{OpenTell, Report, TellFailed, Tells, Unflushed};
use super::timers::{Clock, TimerFailed};
use super::waking::Wakes;
use super::wire::{Batch, BatchWriter, OpenCalls, RequestExtension, RequestHead, records};
use nodewright::component::{
    Answers, Call, Context, Input, Inspection, Lane, Manifest, NetComponent, PeerChange, Reply, RestartPolicy, RunMode,
    Time, To, Token,
};
use nodewright::error::{Fault, texts};
use nodewright::event::{Event, EventType};
use nodewright::id::Incarnation;
use nodewright::machine::{Committed, Consistency, Propose, Read, ReadTime};
use nodewright::map::calls::{AcquireLease, HeldLease};
use nodewright::map::{DisksFull, ReplicaDisabled};
use nodewright::{Bytes, CallError, NodeHandle, Suspicion};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// The interval between two polls of the placement: usually, and while a call or a move waits for a change.
const TICK: Duration = Duration::from_millis(100);
const QUICK_TICK: Duration = Duration::from_millis(10);
/// A host waits this long for the lock of the next host, and then starts again, because the next host may have changed.
/// A shorter time would cost more log entries, and each outdated wait costs a lease.
const WATCH_TIME: Duration = Duration::from_secs(600);
/// Tells are batched: they wait up to `LINGER` for further tells, or until there are `LINGERING_MAX` of them.
const LINGER: Duration = Duration::from_millis(1);
const LINGERING_MAX: usize = 256;
/// Requests wait while their peer has so many unacknowledged bytes.
const UNACKNOWLEDGED_MAX: u64 = 16 << 20;
/// A hand-over ends when the node has had no lease and no request for this time, because all senders then know the new
/// owners.
const QUIET_TIME: Duration = Duration::from_millis(400);
/// If the cluster's time jumps ahead by more than this, the timers from earlier owners are scheduled again.
const JUMP_MS: u64 = 1000;
/// The lowest cluster level at which actors run.
const SERVING_LEVEL: u8 = 3;
const AWAITS_LEVEL: &str =
    "the cluster has not reached level 3 yet, which needs all its members: see `nodewright status`";

type Cx<'a, 'b, A> = &'a mut Context<'b, ActorHost<A>>;
/// The place and the handover of a shard, and the time of the state machine.
type Opening = Result<(Option<Place>, ShardRecords, Duration), CallError>;
type Proposed = Result<Committed<Result<Vec<u16>, String>>, CallError>;

/// Defines a call of [`ActorHost`].
macro_rules! call {
    ($(#[$doc:meta])* $name:ident($($field:ty)?) -> $reply:ty) => {
        $(#[$doc])*
        pub(super) struct $name<A>($(pub(super) $field,)? pub(super) PhantomData<fn(A)>);

        impl<A: Actor> Call for $name<A> {
            type To = ActorHost<A>;
            type Reply = $reply;
            type Error = CallError;
        }
    };
}

call! { #[doc = "Asks or tells. The reply is the encoded answer."] Submit(Envelope) -> Bytes }
call! { #[doc = "Waits for the tells so far."] Flush() -> Report }
call! { #[doc = "Ends this node's time as a host; with `true`, also for the other types."] HandOver(bool) -> () }
call! { #[doc = "Returns the settings of this node."] Settings() -> Arc<Actors<A>> }
call! { #[doc = "Returns access to the stored states, until this time."] OpenStates(Time) -> States }
call! { #[doc = "Does nothing but cause a flush, which collects finished tasks and woken handlers."] Wake() -> () }

/// An event: the node is leaving. All types then hand their shards over in parallel, so that their waits for slow
/// handlers do not add up.
#[derive(Clone, Debug)]
struct Leaving;

impl Event for Leaving {
    const NAME: &'static str = "actors_leaving";
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Alarm {
    Tick,
    /// The earliest open call times out.
    Deadline,
    ActorTimer,
    /// The tells that wait for a batch must leave.
    Linger,
    /// Turns wait behind a handler that may be slow, and may need another thread. With `threads` set to 0, this alarm
    /// runs the remaining turns.
    Stall,
}

pub(super) enum Signal {
    Alarm(Alarm),
    /// The placement if it has changed, the summary of the ledger, and the cluster level.
    Polled(Result<(Option<Placement>, Usage, u8), CallError>),
    Locked(Result<Option<HeldLease>, CallError>),
    /// The outcome of a command of the host lease, with the time of its proposal.
    LeaseCommitted(Time, Proposed),
    /// The outcome of a command of the commit queue, with the time of its proposal.
    Stored(Time, Proposed),
    /// The local time at which the cluster's time was requested, and the answer.
    ClusterTime(Time, Option<Duration>),
    /// The wait for another host's lock is over. With `true`, this node has got the lock, so that host's lease has
    /// expired.
    Watched(HostId, bool),
    Opened((u16, u64), Opening),
    Loaded(Vec<Address>, Option<Vec<Found>>),
    JobEnded(Token, bool),
    /// Idempotency keys that had outlived their time at this moment, and have no hold in the ledger.
    Expired(Time, Vec<(u16, ScopedKey)>),
    MaintenanceStep(MaintenanceStep),
}

impl From<MaintenanceStep> for Signal {
    fn from(step: MaintenanceStep) -> Self {
        Signal::MaintenanceStep(step)
    }
}

impl From<Alarm> for Signal {
    fn from(alarm: Alarm) -> Self {
        Signal::Alarm(alarm)
    }
}

/// Who gets the outcome of a call: the caller, and for a tell also [`Tells`].
struct Waiter<A> {
    reply: Option<Reply<Submit<A>>>,
    tell: Option<OpenTell>,
}

pub(super) struct ActorHost<A: Actor> {
    settings: Arc<Actors<A>>,
    node: NodeHandle,
    /// Whether the cluster has reached [`SERVING_LEVEL`]. Until then, this node does not become a host, and its calls
    /// wait: a host of version 0.3 would take a request as proof of that level.
    is_serving: bool,
    placement: Placement,
    clock: Clock,
    host_lease: HostLease,
    sender: Sender<Waiter<A>>,
    tells: Tells<Reply<Flush<A>>>,
    owner: Owner<A>,
    arrivals: Arrivals,
    pool: Pool<A>,
    suspended: Suspended<A>,
    maintenance: Maintenance<A>,
    database_worker: DatabaseWorker,
    deliveries: Background<(Delivery, Result<Allowances, CallError>)>,
    unacknowledged: BTreeMap<Incarnation, u64>,
    /// The times of the alarms `Deadline` and `ActorTimer`.
    alarms: [Option<Time>; 2],
    is_polling: bool,
    /// Whether the handlers are known to use a Tokio runtime: this node has hosted actors while it had one, or a
    /// handler has failed after it shut down.
    needs_tokio: bool,
    probes: ShutdownProbes,
    /// Why this node's log has stopped. The placement is outdated from then on.
    log_disabled: Option<String>,
    /// The number of tells that wait for their batch to fill. `None` if the next flush must send at once.
    lingering: Option<usize>,
    /// Whether the next `NetComponent::flush` must run the owner. Each call to an actor causes several such flushes,
    /// and most concern only the sender.
    concerns_owner: bool,
    /// The handovers to read again at the next tick.
    reopen: Vec<(u16, u64)>,
    handing_over: Vec<Reply<HandOver<A>>>,
    /// The last time at which this node was a host or received a request.
    needed_at: Time,
    health: Health,
}

impl<A: Actor> ActorHost<A> {
    pub(super) fn new(settings: Arc<Actors<A>>, node: NodeHandle, unflushed: Unflushed) -> Self {
        let limits = settings.limits;
        // If the call fails, the next tick collects the turns.
        let wake = |node: &NodeHandle| drop(node.call_later(Wake::<A>(PhantomData), ATTEMPT));
        let wakes = Arc::new(Wakes::default());
        ActorHost {
            pool: Pool::new(settings.clone(), node.clone(), wakes.clone()),
            suspended: Suspended::new(node.clone(), wakes, wake),
            database_worker: DatabaseWorker::new(States::new(node.clone(), &settings, Time::ZERO), wake),
            deliveries: Background::new(node.clone(), wake),
            settings,
            node,
            is_serving: false,
            arrivals: Arrivals::default(),
            maintenance: Maintenance::new(),
            placement: Placement::default(),
            clock: Clock::default(),
            host_lease: HostLease::new(A::NAME, limits),
            sender: Sender::new(limits),
            tells: Tells::new(unflushed),
            owner: Owner::new(limits),
            unacknowledged: BTreeMap::new(),
            alarms: [None; 2],
            is_polling: false,
            needs_tokio: false,
            probes: ShutdownProbes::default(),
            log_disabled: None,
            lingering: None,
            concerns_owner: false,
            reopen: Vec::new(),
            handing_over: Vec::new(),
            needed_at: Time::ZERO,
            health: Health::default(),
        }
    }

    fn signal(&mut self, signal: Signal, cx: Cx<'_, '_, A>) {
        let now = cx.now();
        match signal {
            Signal::Alarm(Alarm::Tick) => self.tick(cx),
            Signal::Alarm(Alarm::Deadline) => {
                self.alarms[0] = None;
                // Each alarm scans all open calls, so deadlines that are close together share one alarm.
                let unrouted = if self.is_serving { NO_HOST } else { AWAITS_LEVEL };
                let next = self.sender.expire(now, unrouted).map(|next| next.max(now + QUICK_TICK));
                self.set_alarm(Alarm::Deadline, next, cx);
            }
            Signal::Alarm(Alarm::ActorTimer) => self.alarms[1] = None,
            Signal::Alarm(Alarm::Linger | Alarm::Stall) => {}
            Signal::Polled(polled) => {
                self.is_polling = false;
                if let Ok((placement, usage, level)) = polled {
                    self.is_serving |= level >= SERVING_LEVEL;
                    if self.is_serving {
                        self.apply_usage(&usage, cx);
                    }
                    placement.into_iter().for_each(|placement| self.adopt(placement, cx));
                    self.maintain_database(&usage, now);
                }
                self.advance_lease(cx);
            }
            Signal::Locked(outcome) => {
                self.host_lease.locked(outcome, now);
                self.advance_lease(cx);
            }
            Signal::LeaseCommitted(proposed_at, outcome) => {
                self.set_clock(proposed_at, &outcome, now);
                self.host_lease.committed(outcome.map(|done| done.output.map(|_| done.at.index)), now);
                self.poll(cx);
            }
            Signal::Stored(proposed_at, outcome) => {
                self.set_clock(proposed_at, &outcome, now);
                self.owner.stored(outcome.and_then(|done| done.output.map_err(CallError::Refused)), now);
            }
            Signal::ClusterTime(proposed_at, date) => {
                if let Some(machine) = date.filter(|it| it.as_millis() as u64 > self.clock.reached_ms(now) + JUMP_MS) {
                    self.adopt_clock(Clock { machine, proposed_at, decided_at: now, ..self.clock }, now);
                }
            }
            Signal::Watched(host, true) => {
                let depart = Propose::<Registry<A>>::new(&Command::Depart(host));
                cx.call(depart, now + ATTEMPT, move |_| Signal::Watched(host, false));
            }
            Signal::Watched(host, false) => {
                self.host_lease.watched(host);
                // Each poll starts the next wait for a lock. If the log refused that at once, polling here would be a
                // busy loop. A host loses its lease in that case, so only hosts poll here, and other nodes wait for the
                // tick.
                if self.host_lease.joined().is_some() {
                    self.poll(cx);
                }
            }
            Signal::Opened(epoch, outcome) => self.opened(epoch, outcome, now),
            Signal::Loaded(actors, None) => self.owner.load_failed(actors, None, now),
            Signal::Loaded(actors, Some(found)) => {
                for (actor, found) in actors.into_iter().zip(found) {
                    match found {
                        Found::InLog(state) => self.owner.loaded(actor, state),
                        Found::InDatabase => self.database_worker.want(actor),
                    }
                }
            }
            Signal::JobEnded(job, is_slow) => self.pool.ended(job, is_slow),
            Signal::Expired(listed_at, keys) => self.owner.expire(keys, listed_at),
            Signal::MaintenanceStep(step) => self.maintenance.resume(step, cx),
        }
    }

    /// Passes the size of the ledger to the owner, and starts the maintenance that is due.
    fn apply_usage(&mut self, usage: &Usage, cx: Cx<'_, '_, A>) {
        let (now, sender_bytes) = (cx.now(), usage.sender_bytes);
        let uses_database = matches!(usage.phase, Phase::Database | Phase::Returning(_));
        self.owner.apply_usage(usage.bytes + sender_bytes, uses_database, usage.states > 0, now);
        let ability =
            Ability { version: self.settings.limits.readable_version(), has_store: self.settings.store.is_some() };
        self.host_lease.declare(ability, self.database_worker.is_cut_off(now));
        let is_urgent = usage.bytes + 4 * sender_bytes > self.settings.limits.stored_bytes;
        if sender_bytes > 0 && (is_urgent || self.sender.len() == 0) {
            self.maintenance.settle(self.sender.floors(), is_urgent, cx);
        }
        self.maintenance.sweep(usage, self.host_lease.joined().is_some(), cx);
        self.maintenance.age_holds(usage, cx);
        let mut keys = self.owner.old_keys(now);
        if !keys.is_empty() {
            let unheld = Read::new(Consistency::Stale, move |it: &Registry<A>| {
                keys.retain(|(_, key)| !it.ledger().holds().has(*key));
                keys
            });
            cx.call(unheld, now + ATTEMPT, move |keys| Signal::Expired(now, keys.unwrap_or_default()));
        }
    }

    /// Lets the owner of the first shard write states to the database. It starts using a new database only when all
    /// hosts have a store, because a host without one would lose its shards.
    fn maintain_database(&mut self, usage: &Usage, now: Time) {
        let Some((me, _)) = self.host_lease.joined() else { return };
        let is_first = self.placement.places().first().is_some_and(|place| place.owner == me);
        let all_have_store = || self.placement.hosts().keys().all(|host| self.placement.ability(*host).has_store);
        self.database_worker.maintain(usage, is_first && (usage.phase != Phase::Unused || all_have_store()), now);
    }

    /// Returns whether each shard has an owner that seems to be alive, and that can load its states.
    fn is_hosted(&self, cx: &Context<'_, Self>) -> bool {
        let owner = |place: &Place| self.placement.hosts().get(&place.owner).map(|host| host.incarnation);
        let places = self.placement.places();
        let is_served =
            |place: &Place| !self.placement.is_cut_off(place.owner) && owner(place).is_some_and(|it| is_alive(it, cx));
        !places.is_empty() && places.iter().all(is_served)
    }

    fn tick(&mut self, cx: Cx<'_, '_, A>) {
        let now = cx.now();
        self.poll(cx);
        self.note_still_blocking(now);
        self.owner.retry();
        std::mem::take(&mut self.reopen).into_iter().for_each(|epoch| read_handover(epoch, cx));
        if !self.host_lease.is_released() {
            self.needed_at = now;
        }
        let is_free = now.since(self.needed_at) >= QUIET_TIME;
        for reply in self.handing_over.extract_if(.., |reply| is_free || reply.deadline() <= now) {
            let why = "the node still hosts actors, and goes on handing them over: call again to wait";
            reply.send(if is_free { Ok(()) } else { Err(CallError::Failed(why.into())) }, cx);
        }
        if self.health.is_due(now) {
            self.show(cx);
            if self.settings.limits.is_durable {
                cx.call(ReadTime::default(), now + ATTEMPT, move |date| Signal::ClusterTime(now, date.ok()));
            }
        }
        let is_waiting = self.sender.is_waiting() || self.owner.is_moving();
        cx.set_timer(Alarm::Tick, if is_waiting { QUICK_TICK } else { TICK });
    }

    fn show(&mut self, cx: Cx<'_, '_, A>) {
        let now = cx.now();
        let observed = Observed {
            limits: &self.settings.limits,
            owner: &self.owner,
            placement: &self.placement,
            lease_error: self.host_lease.last_error(),
            open_calls: self.sender.len(),
            refused: self.sender.refused() + self.owner.refused(),
            has_lost_tokio: self.needs_tokio && self.node.has_lost_tokio(),
            database_problem: self.database_worker.problem(now).filter(|_| self.host_lease.joined().is_some()),
            oldest_handlers: [self.pool.oldest(), self.suspended.oldest(now)],
        };
        self.health.publish(&observed, cx);
    }

    fn poll(&mut self, cx: Cx<'_, '_, A>) {
        if std::mem::replace(&mut self.is_polling, true) {
            return;
        }
        let known = self.placement.version();
        let read = move |it: &Registry<A>, level: u8| {
            ((it.placement().version() > known).then(|| it.placement().clone()), it.ledger().usage(), level)
        };
        cx.call(Read::with_level(Consistency::Stale, read), cx.now() + ATTEMPT, Signal::Polled);
    }

    fn adopt(&mut self, placement: Placement, cx: Cx<'_, '_, A>) {
        let (count, wanted) = (placement.places().len(), usize::from(self.settings.limits.shards));
        if self.placement.places().is_empty() && count != wanted {
            log::warn!(target: LOG, "the actors '{}' keep their {count} shards: the setting {wanted} has no effect", A::NAME);
        }
        self.placement = placement;
        self.sender.reconsider(&self.placement);
        self.check_lease(cx.now());
    }

    fn check_lease(&mut self, now: Time) {
        if self.host_lease.check(&self.placement, now) {
            self.owner.close_all();
        }
    }

    fn advance_lease(&mut self, cx: Cx<'_, '_, A>) {
        if !self.is_serving {
            return;
        }
        let now = cx.now();
        self.check_lease(now);
        let me = self.host_lease.joined().map(|(id, _)| id);
        self.needs_tokio |= me.is_some() && self.node.tokio().is_some();
        self.owner.follow(&self.placement, me, now);
        if self.owner.is_moving() {
            self.note_still_blocking(now);
        }
        self.advance_moves(now);
        let closed = me.map_or_else(Vec::new, |me| self.owner.unreleased(&self.placement, me));
        let ttl = self.settings.limits.lease;
        if let Some((host, lock)) = self.host_lease.watch(&self.placement, |host| is_alive(host, cx)) {
            let watched = move |got| Signal::Watched(host, matches!(got, Ok(Some(_))));
            cx.call(AcquireLease::lock(lock, ttl), now + WATCH_TIME, watched);
        }
        while let Some(step) = self.host_lease.step(cx.me(), &self.placement, &closed, now) {
            match step {
                Step::Lock(name) => cx.call(AcquireLease::try_lock(name, ttl), now + ttl + ATTEMPT, Signal::Locked),
                Step::Propose(command, lease) => {
                    let propose = Propose::<Registry<A>>::new(&command).fenced(&lease.token());
                    cx.call(propose, now + ATTEMPT, move |outcome| Signal::LeaseCommitted(now, outcome));
                }
            }
        }
    }

    fn set_clock(&mut self, proposed_at: Time, outcome: &Proposed, now: Time) {
        if let Ok(done) = outcome {
            let decided_at = if planted!(self.settings.limits.mutant, TimersEarly) { proposed_at } else { now };
            self.adopt_clock(Clock { machine: done.at.time, logged: done.at.time, proposed_at, decided_at }, now);
        }
    }

    fn adopt_clock(&mut self, clock: Clock, now: Time) {
        if clock.reached_ms(now) > self.clock.reached_ms(now) + JUMP_MS {
            self.owner.catch_up(clock, now);
        }
        self.clock = clock;
    }

    fn opened(&mut self, (shard, epoch): (u16, u64), outcome: Opening, now: Time) {
        let Ok((place, handover, time)) = outcome else {
            return self.reopen.extend(self.owner.has(shard, epoch).then_some((shard, epoch)));
        };
        match (place.filter(|place| place.epoch == epoch), self.host_lease.joined()) {
            (Some(place), Some((me, lease))) if place.owner == me => {
                let shard_lease = ShardLease::new(lease.clone(), self.node.clone());
                self.note_still_blocking(now);
                // After a slow command, `self.clock` lags behind the state machine. A timer that the former owner has
                // begun must still count as overdue here, or a call could overtake it.
                self.owner.open((shard, epoch), shard_lease, handover, self.clock.at_least(time, now), now)
            }
            (Some(place), None) if self.host_lease.is_joining_as(place.owner) => self.reopen.push((shard, epoch)),
            _ => self.owner.close(shard, epoch),
        }
    }

    /// Tells the owner which actors still have a handler of an ended epoch on a thread.
    ///
    /// A shard can get its next epoch on the same node, for example when a database is adopted. Such an actor must not
    /// begin a second turn beside the old one.
    fn note_still_blocking(&mut self, now: Time) {
        let blocking = self.pool.running().into_iter();
        let still_blocking = blocking.filter(|(turn, _, shard_lease)| !shard_lease.is_valid(now) && !turn.hangs(now));
        self.owner.set_still_blocking(still_blocking.map(|(turn, key, _)| (turn.shard, key)).collect());
    }

    fn receive(&mut self, from: Incarnation, batch: Batch, body: &[u8], cx: Cx<'_, '_, A>) {
        let now = cx.now();
        self.concerns_owner |= !matches!(batch, Batch::Responses);
        match batch {
            // Only senders below level 3 use this batch, and no host serves them.
            Batch::Requests => {}
            Batch::Responses => records(body).for_each(|response| self.sender.receive(from, response)),
            Batch::HeldRequests => self.admit(from, body, cx),
            Batch::Probe => {
                let mut out = BatchWriter::default();
                out.echo(from, &self.sender.echo(from, now));
                self.transmit(Batch::Echo, out.take(), cx);
            }
            Batch::Echo => {
                let Some(open) = records::<OpenCalls>(body).next() else { return };
                for Request { head, key, message, extension } in self.arrivals.echoed(from, &open, now) {
                    self.owner.receive(from, head, &key, &message, extension, now);
                }
            }
        }
        for peer in self.arrivals.take_probes() {
            self.transmit(Batch::Probe, vec![(peer, Vec::new())], cx);
        }
    }

    fn admit(&mut self, from: Incarnation, body: &[u8], cx: &Context<'_, Self>) {
        let now = cx.now();
        self.needed_at = now;
        let is_recent = from == cx.me() || planted!(self.settings.limits.mutant, OldRequestsPass);
        for (head, key, message, extension) in records::<(RequestHead, &str, &[u8], RequestExtension)>(body) {
            if is_recent || !self.arrivals.must_wait(from, &head, now) {
                self.owner.receive(from, head, key, message, extension, now);
            } else if self.arrivals.is_full() {
                self.owner.refuse(
                    from,
                    head.ticket,
                    texts::busy("too many messages reach the actor's node; try again later"),
                );
            } else {
                self.arrivals.keep(from, Request { head, key: key.into(), message: message.into(), extension }, now);
            }
        }
    }

    fn transmit(&mut self, batch: Batch, bodies: Vec<(Incarnation, Vec<u8>)>, cx: Cx<'_, '_, A>) {
        for (to, body) in bodies {
            if to == cx.me() {
                self.receive(to, batch, &body, cx);
            } else if cx.members().current(to).is_some() {
                *self.unacknowledged.entry(to).or_default() +=
                    cx.send_with(To::Incarnation(to), Lane::Data, &batch, &body);
            }
        }
    }

    fn send_requests(&mut self, cx: Cx<'_, '_, A>) {
        let tells = self.lingering.replace(0);
        if tells.is_some_and(|tells| tells < LINGERING_MAX) && cx.has_timer(&Alarm::Linger) {
            self.lingering = tells;
            return;
        }
        if tells.is_some_and(|tells| tells > 0) {
            cx.set_timer(Alarm::Linger, LINGER);
        }
        if !self.sender.is_waiting() || !self.is_serving {
            return;
        }
        let mut out = BatchWriter::default();
        let reach = |owner| {
            (is_alive(owner, cx), self.unacknowledged.get(&owner).is_none_or(|bytes| *bytes < UNACKNOWLEDGED_MAX))
        };
        self.sender.send(&self.placement, reach, cx.now(), &mut out);
        self.transmit(Batch::HeldRequests, out.take(), cx);
    }

    fn run_owner(&mut self, cx: Cx<'_, '_, A>) {
        let is_durable = self.settings.limits.is_durable;
        if is_durable {
            self.collect_tasks(cx);
        }
        self.run_actors(cx);
        self.report_failures(cx);
        self.call_log(cx);
        if is_durable {
            self.start_tasks(cx.now());
        }
    }

    fn run_actors(&mut self, cx: Cx<'_, '_, A>) {
        let now = cx.now();
        if self.owner.is_moving() {
            self.pool.recall(|shard, key| self.owner.admits(shard, key));
        }
        self.collect_turns(now);
        self.owner.fire_timers(now);
        self.advance_moves(now);
        if self.settings.limits.is_durable {
            self.owner.run_stored_messages(now);
            self.owner.shrink(now);
        }
        self.pool.submit(self.suspended.take_woken());
        let turns = self.owner.turns(self.pool.unbegun(), self.clock, now);
        self.pool.submit(turns);
        if self.settings.limits.threads == 0 && self.pool.waiting() > 0 {
            self.pool.job()();
            self.collect_turns(now);
            self.pool.submit(self.suspended.take_woken());
            if self.pool.waiting() > 0 || self.owner.has_ready() {
                cx.set_timer(Alarm::Stall, Duration::ZERO);
            }
        }
        for _ in 0..self.pool.jobs_wanted(now) {
            let job = cx.job(self.pool.job(), |job, is_slow| Signal::JobEnded(job, is_slow.unwrap_or(false)));
            self.pool.started(job, now);
        }
        if self.pool.may_stall(now) && !cx.has_timer(&Alarm::Stall) {
            cx.set_timer(Alarm::Stall, SLICE);
        }
        self.set_alarm(Alarm::ActorTimer, self.owner.next_timer(), cx);
    }

    fn advance_moves(&mut self, now: Time) {
        let active = || self.pool.active(now).into_iter().chain(self.suspended.active(now)).collect();
        self.owner.advance_moves(&active, now);
    }

    fn collect_turns(&mut self, now: Time) {
        for turn in self.pool.collect() {
            let Some(mut turn) = self.suspended.keep_if_waiting(turn) else { continue };
            // A waiting handler is dropped here if its shard has left, and its destructors may need the runtime.
            let _entered = self.node.tokio().filter(|_| turn.is_suspended()).map(|runtime| runtime.enter());
            if self.settings.limits.is_durable && turn.has_failed() && self.is_stopping() {
                continue;
            }
            self.needs_tokio |= self.settings.limits.is_durable
                && turn.excuse_failure(|| match self.node.tokio() {
                    Some(runtime) => self.probes.is_shutting_down(runtime),
                    None => self.node.has_lost_tokio(),
                });
            if let Some(turn) = self.owner.collect(turn, self.clock, now) {
                self.suspended.add(turn);
            }
        }
        if self.owner.take_has_closed() {
            self.suspended.purge(now);
        }
    }

    /// Returns whether the node is stopping. It refuses calls from then on, even before [`Input::Stop`] arrives.
    ///
    /// A handler may have failed only because of such a refusal. Its result is therefore dropped, and the next owner
    /// runs it again.
    fn is_stopping(&self) -> bool {
        matches!(self.node.call_later(Wake::<A>(PhantomData), ATTEMPT).try_take(), Some(Err(CallError::Stopping)))
    }

    fn report_failures(&mut self, cx: Cx<'_, '_, A>) {
        for failure in self.owner.take_failed_timers() {
            let TimerFailed { actor, key, name, why, retry_after } = &failure;
            let then = retry_after.map_or("does not run again".into(), |pause| format!("runs again in {pause:?}"));
            log::warn!(target: LOG, "the timer '{name}' of the actor {actor} {key:?} has failed, and {then}: {why}");
            cx.publish(failure);
        }
        for ParkedMessage { key, id, why, .. } in self.owner.stored_messages_mut().take_parked() {
            log::warn!(target: LOG, "the stored message {id:032x} for the actor {} {key:?} is parked: {why}", A::NAME);
            cx.publish(MessageParked { actor: A::NAME, key, id, why });
        }
    }

    /// Takes the results of deliveries and of the database.
    fn collect_tasks(&mut self, cx: Cx<'_, '_, A>) {
        let now = cx.now();
        self.deliveries.collect().into_iter().for_each(|(delivery, it)| self.owner.delivered(delivery, &it, now));
        let (loads, has_stepped) = self.database_worker.collect(now);
        for load in loads {
            match load {
                Loaded::States(actors, states) => {
                    actors.into_iter().zip(states).for_each(|(actor, state)| self.owner.loaded(actor, state));
                }
                Loaded::Failed(actors, why) => {
                    let awaited = actors.iter().filter_map(|it| Some((self.owner.repeatable_for(it)?, &it.2)));
                    if let Some((time, key)) = awaited.max() {
                        self.database_worker.await_repetition(key, why.as_deref(), time, now);
                    }
                    self.owner.load_failed(actors, why.as_deref(), now);
                }
            }
        }
        if has_stepped {
            self.poll(cx);
        }
    }

    fn start_tasks(&mut self, now: Time) {
        self.database_worker.load(self.owner.exceeds_live_bytes(), self.owner.is_storing(), now);
        for (delivery, runs) in self.owner.stored_messages_mut().start_deliveries(now) {
            let Some(receiver) = self.settings.receivers.get(delivery.receiving_type()) else {
                let unknown = CallError::Refused("this node's program lacks `Actors::sends_to` for that type".into());
                self.owner.delivered(delivery, &Err(unknown), now);
                continue;
            };
            self.deliveries.start((receiver.deliver)(self.node.clone(), A::NAME, runs), |outcome| (delivery, outcome));
        }
    }

    fn call_log(&mut self, cx: Cx<'_, '_, A>) {
        let now = cx.now();
        self.owner.take_unopened().into_iter().for_each(|epoch| read_handover(epoch, cx));
        let actors = self.owner.take_unloaded();
        if !self.database_worker.trusts_log() {
            actors.into_iter().for_each(|actor| self.database_worker.want(actor));
        } else if !actors.is_empty() {
            // A stale read suffices: this replica has applied the start of the epoch, and everything that this node has
            // stored since.
            let (wanted, has_store) = (actors.clone(), self.settings.store.is_some());
            let read = move |it: &Registry<A>| {
                // The log may be new or restored while the database has the states. Send such a load through the
                // database worker, which checks the database or reports the missing store.
                let shipping = it.ledger().shipping();
                let is_unchecked: bool = if has_store { shipping.is_unused() } else { shipping.needs_store() };
                let find = |(shard, _, key): &Address| {
                    if is_unchecked { Found::InDatabase } else { it.ledger().find(*shard, key) }
                };
                wanted.iter().map(find).collect()
            };
            cx.call(Read::new(Consistency::Stale, read), now + ATTEMPT, |states| Signal::Loaded(actors, states.ok()));
        }
        if let Some(command) = self.owner.command(now)
            && !self.is_stopping()
        {
            cx.call(Propose::<Registry<A>>::new(&command), now + ATTEMPT, move |outcome| Signal::Stored(now, outcome));
        }
    }

    fn answer_callers(&mut self, cx: Cx<'_, '_, A>) {
        for Ended { waiter: Waiter { reply, tell }, key, result } in self.sender.take_ended() {
            let is_tell = tell.map(|tell| self.tells.end(tell, result.as_ref().err())).is_some();
            if let (true, Err(error)) = (is_tell, &result) {
                log::debug!(target: LOG, "a tell to {} {key:?} has failed: {error}", A::NAME);
                cx.publish(TellFailed { actor: A::NAME, key: key.into(), error: error.clone() });
            }
            if let Some(reply) = reply {
                reply.send(result, cx);
            }
        }
        let now = cx.now();
        self.tells
            .complete(|reply| reply.deadline() < now)
            .into_iter()
            .for_each(|(reply, report)| reply.send(Ok(report), cx));
    }

    /// Sets an alarm for `at`, unless it is already set for an earlier time.
    fn set_alarm(&mut self, alarm: Alarm, at: Option<Time>, cx: Cx<'_, '_, A>) {
        let set = &mut self.alarms[usize::from(alarm == Alarm::ActorTimer)];
        if let Some(at) = at.filter(|at| set.is_none_or(|set| *at < set)) {
            *set = Some(at);
            cx.set_timer(alarm, at.since(cx.now()));
        }
    }
}

/// Returns whether a node seems to be alive.
fn is_alive<A: Actor>(node: Incarnation, cx: &Context<'_, ActorHost<A>>) -> bool {
    node == cx.me() || cx.members().current(node).is_some_and(|peer| peer.connected && !peer.suspected)
}

fn read_handover<A: Actor>((shard, epoch): (u16, u64), cx: Cx<'_, '_, A>) {
    let read = move |it: &Registry<A>| {
        (it.placement().places().get(usize::from(shard)).copied(), it.ledger().handover(shard), it.time())
    };
    cx.call(Read::new(Consistency::AtLeast(epoch), read), cx.now() + ATTEMPT, move |it| {
        Signal::Opened((shard, epoch), it)
    });
}

impl<A: Actor> Answers<Submit<A>> for ActorHost<A> {
    fn answer(&mut self, Submit(mut envelope, _): Submit<A>, reply: Reply<Submit<A>>, cx: Cx<'_, '_, A>) {
        if let Some(why) = &self.log_disabled {
            return reply
                .send(Err(CallError::Refused(format!("this node cannot find actors without its log: {why}"))), cx);
        }
        let deadline = envelope.safe_until.map_or(reply.deadline(), |until| until.min(reply.deadline()));
        let (is_tell, thread, mut is_accepted) = (envelope.is_tell, envelope.thread.take(), false);
        let opened = self.sender.open(envelope, deadline, |must_wait| {
            is_accepted = is_tell && !must_wait;
            Waiter { reply: (!is_accepted).then(|| reply.clone()), tell: is_tell.then(|| self.tells.begin(thread)) }
        });
        self.lingering = self.lingering.filter(|_| is_accepted).map(|tells| tells + 1);
        self.set_alarm(Alarm::Deadline, Some(deadline), cx);
        if is_accepted || opened.is_err() {
            reply.send(opened.map(|()| Bytes::new()).map_err(CallError::Refused), cx);
        }
    }
}

impl<A: Actor> Answers<Flush<A>> for ActorHost<A> {
    fn answer(&mut self, _: Flush<A>, reply: Reply<Flush<A>>, cx: Cx<'_, '_, A>) {
        self.lingering = None;
        if let Err(reply) = self.tells.flush(reply) {
            reply.send(Err(CallError::Refused(texts::busy("too many flushes wait; try again later"))), cx);
        }
    }
}

impl<A: Actor> Answers<HandOver<A>> for ActorHost<A> {
    fn answer(&mut self, HandOver(is_leaving, _): HandOver<A>, reply: Reply<HandOver<A>>, cx: Cx<'_, '_, A>) {
        if is_leaving {
            cx.publish(Leaving);
        }
        self.host_lease.retire();
        self.handing_over.push(reply);
    }
}

impl<A: Actor> Answers<Settings<A>> for ActorHost<A> {
    fn answer(&mut self, _: Settings<A>, reply: Reply<Settings<A>>, cx: Cx<'_, '_, A>) {
        reply.send(Ok(self.settings.clone()), cx);
    }
}

impl<A: Actor> Answers<OpenStates<A>> for ActorHost<A> {
    fn answer(&mut self, OpenStates(until, _): OpenStates<A>, reply: Reply<OpenStates<A>>, cx: Cx<'_, '_, A>) {
        reply.send(Ok(self.database_worker.states(until)), cx);
    }
}

impl<A: Actor> Answers<Wake<A>> for ActorHost<A> {
    fn answer(&mut self, _: Wake<A>, reply: Reply<Wake<A>>, cx: Cx<'_, '_, A>) {
        self.concerns_owner = true;
        reply.send(Ok(()), cx);
    }
}

impl<A: Actor> NetComponent for ActorHost<A> {
    const NAME: &'static str = A::FULL_NAME;
    const HAS_PINNED_MESSAGES: bool = true;
    type Message = Batch;
    type Signal = Signal;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![Self::NAME],
            requires: vec!["failure_detector"],
            subscribes: vec![
                EventType::of::<Suspicion>(),
                EventType::of::<ReplicaDisabled>(),
                EventType::of::<DisksFull>(),
                EventType::of::<Leaving>(),
                EventType::of::<RoundDue>(),
                EventType::of::<RoundChecked>(),
            ],
            run_mode: RunMode::Inline,
            // Owners recognise a repeated call by the sender's incarnation and the call's number. A restart of only
            // this component would reuse numbers.
            restart_policy: RestartPolicy::RestartNode,
            wants_credit: true,
            job_threads: if self.settings.limits.hosts { self.settings.limits.threads } else { 0 },
            guarantee: match self.settings.limits.is_durable {
                true => "each key is linearizable, and an answered change is as durable as the log",
                false => "a message is handled at most once; a state is lost when its actor rests, moves or fails",
            },
            memory_ceiling: Some(|_| {
                (CALL_BYTES_MAX + ARRIVED_BYTES_MAX + MAIL_BYTES_MAX + STAGED_BYTES_MAX + REQUEST_BYTES_MAX) as u64
            }),
            ..Manifest::new(Self::NAME)
        }
    }

    /// Calls cannot be routed before the number of shards is known, which comes from the log.
    fn is_ready(&self) -> bool {
        !self.placement.places().is_empty() || self.log_disabled.is_some()
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.concerns_owner |= !matches!(input, Input::Message { .. } | Input::Credit { .. });
        match input {
            Input::Started(start) => {
                self.host_lease.expect(start.voters);
                self.tick(cx);
            }
            Input::Message { from, head, body } if !from.node.is_client() => self.receive(from, head, &body, cx),
            Input::Signal(signal) => self.signal(signal, cx),
            Input::Credit { incarnation, bytes } => {
                self.unacknowledged.entry(incarnation).and_modify(|open| *open = open.saturating_sub(bytes));
            }
            Input::Peer(PeerChange::Ended { incarnation, .. }) => {
                self.unacknowledged.remove(incarnation);
                self.arrivals.forget(*incarnation);
            }
            Input::Event(event) => {
                if let Some(disabled) = event.get::<ReplicaDisabled>() {
                    self.log_disabled = Some(disabled.why.clone());
                } else if event.get::<Leaving>().is_some() {
                    self.host_lease.retire();
                } else if let Some(disks) = event.get::<DisksFull>() {
                    self.owner.set_disks_full(disks.are_full);
                } else if let Some(due) = event.get::<RoundDue>().filter(|_| self.is_hosted(cx)) {
                    self.maintenance.check(due, cx);
                } else if let Some(checked) = event.get::<RoundChecked>().filter(|_| self.is_hosted(cx)) {
                    self.maintenance.end_round(checked, cx);
                }
            }
            Input::Stop => self.owner.close_all(),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.check_lease(cx.now());
        self.send_requests(cx);
        if std::mem::take(&mut self.concerns_owner) {
            self.run_owner(cx);
        }
        if self.owner.has_responses() {
            let responses = self.owner.take_responses();
            self.transmit(Batch::Responses, responses, cx);
        }
        self.answer_callers(cx);
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        let [shards, live, handled, failed] = self.owner.counts();
        let role =
            if self.host_lease.joined().is_some() { "yes" } else { self.host_lease.last_error().unwrap_or("no") };
        into.row("is a host", role);
        into.row("hosts", self.placement.hosts().len());
        into.row("moving shards", self.placement.places().iter().filter(|it| it.owner != it.destination).count());
        into.row("uses a database", self.owner.uses_database());
        into.row("shards", shards);
        into.row("live actors", live);
        into.row("handled", handled);
        into.row("failed", failed);
        into.row("open calls", self.sender.len());
    }
}
