//! The shards that this node owns: admits requests, gives the actors their turns, and hands shards over.
//!
//! **Fairness.** An actor with messages is *busy*. Busy actors wait in one queue, and an actor that has more messages
//! after its turn goes to the end.
//!
//! **Moving.** A shard that must move *drains*: no new turn begins. When its last turn has ended and is stored, the
//! shard closes, and the senders take their waiting messages to the next owner. [`Drain`] makes exceptions, so that
//! running handlers do not deadlock.

use super::commit_queue::{Change, CommitQueue};
use super::definition::Actor;
use super::drain::{ActiveTurn, Drain, Turns};
use super::holds::ScopedKey;
use super::lease::ShardLease;
use super::ledger::{MailChange, ShardRecords};
use super::outbox::{Allowances, Delivery};
use super::placement::{HostId, Placement};
use super::settings::Limits;
use super::shard::{CallerlessOutcome, Conditions, Load, MailboxEntry, Next, Shard, Source};
use super::stored_messages::StoredMessages;
use super::timers::{Clock, DELAY_MAX_MS, TimerFailed};
use super::turn::{InputKind, Turn};
use super::wire::{BatchWriter, Outcome, RequestExtension, RequestHead, RequestKind, Ticket};
use nodewright::component::Time;
use nodewright::error::texts;
use nodewright::id::Incarnation;
use nodewright::{Bytes, CallError};
use std::cell::LazyCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of all mailboxes together.
pub(super) const MAIL_BYTES_MAX: usize = 256 << 20;
/// Maximum number of turns that wait for a thread, and of states in one read.
const TURNS_MAX: usize = 1024;
/// Maximum number of timers in mailboxes at once. Their handlers may make calls, and must not use up the node's limit
/// of open calls.
const FIRED_MAX: usize = 1 << 15;
/// The interval between two scans for expired idempotency keys.
const EXPIRE_EVERY: Duration = Duration::from_secs(30);
/// How long a stored message, and a timer, wait before they try a full mailbox again.
const MESSAGE_PAUSE: Duration = Duration::from_millis(125);
const TIMER_PAUSE: Duration = Duration::from_millis(20);
/// The shortest time between two searches for idle actors.
const SHRINK_EVERY: Duration = Duration::from_millis(20);

/// Names an actor in one epoch of its shard.
pub(super) type Address = (u16, u64, Arc<str>);

/// An epoch that is not open yet. It waits until each timer that the former owner may have begun is due here too, so
/// that no call overtakes such a timer.
struct Opening {
    at: Time,
    shard: u16,
    epoch: u64,
    shard_lease: Arc<ShardLease>,
    handover: ShardRecords,
    clock: Clock,
}

pub(super) struct Owner<A: Actor> {
    limits: Limits,
    shards: Vec<Option<Shard<A>>>,
    /// For each shard, the highest epoch that this node has closed. Later requests for it are answered with `Moved`.
    closed: BTreeMap<u16, u64>,
    /// The shards and epochs whose `ShardRecords` (timers, receipts and stored messages) has not been requested from the
    /// log yet.
    unopened: Vec<(u16, u64)>,
    openings: Vec<Opening>,
    drains: BTreeMap<u16, Drain>,
    ready: VecDeque<Address>,
    /// The busy actors of shards that are draining, or not open yet.
    held_back: BTreeMap<u16, Vec<Address>>,
    /// Actors whose next message is a timer, which may run only when all changes staged up to this time are stored.
    unstored: BTreeMap<Time, Vec<Address>>,
    /// Busy actors whose states must be loaded.
    unloaded: Vec<Address>,
    /// Busy actors that wait for [`Owner::retry`]: their states could not be loaded, or they are in `still_blocking`.
    postponed: Vec<Address>,
    /// The shards and keys whose handlers of an ended epoch still block a thread.
    still_blocking: Vec<(u16, Arc<str>)>,
    /// Whether a shard has closed with a turn in progress, so that the component must drop its suspended handlers.
    has_closed: bool,
    /// The sum of [`Shard::load`].
    load: Load,
    /// When idle actors were last evicted because of `live_bytes`, and the shard at which the next eviction starts.
    shrunk: (Time, u16),
    next_timer: Option<Time>,
    /// The shard whose timers have fired last.
    fired_last: u16,
    failed_timers: Vec<TimerFailed>,
    expired_at: Time,
    rested_at: Time,
    stored_bytes: u64,
    are_disks_full: bool,
    uses_database: bool,
    has_states: bool,
    handled: u64,
    failed: u64,
    /// The number of requests that were refused because of an overload.
    refused: u64,
    changes: Vec<Change>,
    commit_queue: CommitQueue,
    stored_messages: StoredMessages,
    responses: BatchWriter,
}

impl<A: Actor> Owner<A> {
    pub(super) fn new(limits: Limits) -> Self {
        let (shards, closed, unopened, drains, ready, held_back, unloaded, postponed, changes, commit_queue, responses) =
            Default::default();
        let (load, shrunk, next_timer, rested_at, stored_bytes, handled, failed) = Default::default();
        let (unstored, fired_last, failed_timers, expired_at) = Default::default();
        Owner {
            limits,
            shards,
            closed,
            unopened,
            openings: Vec::new(),
            drains,
            ready,
            held_back,
            unstored,
            unloaded,
            postponed,
            still_blocking: Vec::new(),
            has_closed: false,
            load,
            shrunk,
            next_timer,
            fired_last,
            failed_timers,
            expired_at,
            rested_at,
            stored_bytes,
            are_disks_full: false,
            uses_database: false,
            has_states: false,
            stored_messages: StoredMessages::new(limits),
            handled,
            failed,
            refused: 0,
            changes,
            commit_queue,
            responses,
        }
    }

    /// Returns the numbers of open shards, of live actors, of handled messages and of failed ones.
    pub(super) fn counts(&self) -> [u64; 4] {
        [
            self.shards.iter().flatten().filter(|it| it.is_open()).count() as u64,
            self.load.actors as u64,
            self.handled,
            self.failed,
        ]
    }

    /// Returns the number of receivers that are [full](super::inbox).
    pub(super) fn full_receivers(&self) -> usize {
        self.stored_messages.full_receivers().map_or(0, |full| full.len())
    }

    /// Returns the number of requests that were refused because of an overload.
    pub(super) fn refused(&self) -> u64 {
        self.refused
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    pub(super) fn set_disks_full(&mut self, are_full: bool) {
        self.are_disks_full = are_full && self.limits.is_durable;
    }

    /// Returns the bytes that count against the budget. While the disks are full, the budget counts as exceeded.
    fn counted_bytes(&self) -> u64 {
        self.stored_bytes.max(if self.are_disks_full { self.limits.stored_bytes.saturating_add(1) } else { 0 })
    }

    /// Returns whether the budget of stored bytes is used up.
    pub(super) fn is_full(&self) -> bool {
        self.stored_bytes > self.limits.stored_bytes
    }

    pub(super) fn failing_timers(&self) -> usize {
        self.shards.iter().flatten().map(|shard| shard.timers().failing()).sum()
    }

    pub(super) fn take_failed_timers(&mut self) -> Vec<TimerFailed> {
        std::mem::take(&mut self.failed_timers)
    }

    pub(super) fn uses_database(&self) -> bool {
        self.uses_database
    }

    pub(super) fn stored_messages(&self) -> &StoredMessages {
        &self.stored_messages
    }

    pub(super) fn stored_messages_mut(&mut self) -> &mut StoredMessages {
        &mut self.stored_messages
    }

    /// Returns whether the live actors take more than `live_bytes`.
    pub(super) fn exceeds_live_bytes(&self) -> bool {
        self.limits.live_bytes.is_some_and(|most| self.load.live_bytes() > most)
    }

    /// Returns whether the commit queue has proposed a command, and still waits for its outcome.
    pub(super) fn is_storing(&self) -> bool {
        self.commit_queue.is_proposing()
    }

    pub(super) fn is_moving(&self) -> bool {
        !self.drains.is_empty()
    }

    pub(super) fn next_timer(&self) -> Option<Time> {
        self.openings
            .iter()
            .map(|it| it.at)
            .chain(self.next_timer)
            .chain(self.stored_messages.next().map(|it| it.0))
            .min()
    }

    pub(super) fn has_responses(&self) -> bool {
        !self.responses.is_empty()
    }

    pub(super) fn take_responses(&mut self) -> Vec<(Incarnation, Vec<u8>)> {
        self.responses.take()
    }

    /// Returns the epochs whose handover must be read, for [`Owner::open`] or [`Owner::close`].
    pub(super) fn take_unopened(&mut self) -> Vec<(u16, u64)> {
        std::mem::take(&mut self.unopened)
    }

    /// Returns the actors whose states must be read, for [`Owner::loaded`].
    pub(super) fn take_unloaded(&mut self) -> Vec<Address> {
        std::mem::take(&mut self.unloaded)
    }

    /// Lists the epochs that this node has ended, but that the placement still gives to it.
    pub(super) fn unreleased(&self, placement: &Placement, me: HostId) -> Vec<(u16, u64)> {
        let is_mine = |shard: u16, epoch| {
            placement.places().get(usize::from(shard)).is_some_and(|it| (it.owner, it.epoch) == (me, epoch))
        };
        self.closed.iter().map(|(shard, epoch)| (*shard, *epoch)).filter(|it| is_mine(it.0, it.1)).collect()
    }

    /// Begins, drains and ends epochs as the placement says.
    pub(super) fn follow(&mut self, placement: &Placement, me: Option<HostId>, now: Time) {
        for (shard, place) in (0..).zip(placement.places()) {
            if Some(place.owner) != me {
                // A sender may know a later placement than this one, and may have begun a later epoch here. So close
                // only the earlier epochs.
                self.close(shard, place.epoch - u64::from(place.epoch > 0));
            } else if self.begin(shard, place.epoch) && place.destination != place.owner {
                self.drains.entry(shard).or_insert(Drain::new(now));
            } else if self.drains.remove(&shard).is_some() {
                self.release_held_back(shard);
            }
        }
    }

    pub(super) fn receive(
        &mut self,
        from: Incarnation,
        head: RequestHead,
        key: &str,
        message: &[u8],
        RequestExtension { kind, mut holds, grace_ms }: RequestExtension,
        now: Time,
    ) {
        let Ticket { shard, epoch, .. } = head.ticket;
        holds.retain(|_| !planted!(self.limits.mutant, KeysNotHeld));
        if !self.begin(shard, epoch) {
            return self.responses.respond(from, head.ticket, Outcome::Moved { may_be_done: false });
        }
        let (input_kind, depth): (InputKind, u8) = match kind {
            RequestKind::Handle => (InputKind::Call, 0),
            RequestKind::HandleNested(depth) => (InputKind::Call, depth),
            RequestKind::Delete => (InputKind::Delete, 0),
            RequestKind::Migrate => (InputKind::Migrate, 0),
            RequestKind::Accept | RequestKind::Retry | RequestKind::Drop => {
                let kept = self.stored_messages.request((from, head), kind, message);
                return kept.unwrap_or_else(|why| self.refuse(from, head.ticket, why));
            }
        };
        if let Some(why) = self.share_used(shard, key).or_else(|| self.refusal(shard, key, head.is_tell)) {
            return self.refuse(from, head.ticket, why);
        }
        let (source, deadline) = (Source::Call((from, head)), now + Duration::from_millis(head.timeout_ms.into()));
        let entry = MailboxEntry {
            source,
            kind: input_kind,
            message: message.into(),
            deadline,
            holds: holds.into(),
            grace_ms,
            depth,
        };
        let busy = self.with(shard, |it, _| it.enqueue(key, entry, now)).flatten();
        self.ready.extend(busy.map(|key| (shard, epoch, key)));
    }

    pub(super) fn refuse(&mut self, sender: Incarnation, ticket: Ticket, why: String) {
        self.failed += 1;
        self.refused += 1;
        self.responses.respond(sender, ticket, Outcome::Refused(why));
    }

    pub(super) fn open(
        &mut self,
        (shard, epoch): (u16, u64),
        shard_lease: Arc<ShardLease>,
        handover: ShardRecords,
        clock: Clock,
        now: Time,
    ) {
        // The former owner may have begun any timer that is due by this time. The margin is needed because the state
        // machine's time may not have advanced since that owner's last command.
        let begun_ms = clock.reached_ms(now) + DELAY_MAX_MS;
        let begun = handover.timers.values().filter(|timer| timer.due_ms <= begun_ms);
        let at = begun.map(|timer| clock.to_local(timer.due_ms)).fold(now, Time::max);
        self.openings.push(Opening { at, shard, epoch, shard_lease, handover, clock });
        self.open_due(now);
    }

    fn open_due(&mut self, now: Time) {
        if self.openings.is_empty() {
            return;
        }
        let due = Vec::from_iter(self.openings.extract_if(.., |it| it.at <= now));
        for Opening { shard, epoch, shard_lease, mut handover, clock, .. } in due {
            if self.shard(shard).is_some_and(|it| it.epoch() == epoch && !it.is_open()) {
                self.stored_messages.open(shard, epoch, std::mem::take(&mut handover.mail), now);
                self.with(shard, |it, _| it.open(shard_lease, handover, clock, now));
                self.release_held_back(shard);
            }
        }
    }

    /// Ends all epochs of a shard up to `epoch`, and sends the waiting messages back.
    pub(super) fn close(&mut self, number: u16, epoch: u64) {
        let Some(slot) = self.shards.get_mut(usize::from(number)) else { return };
        let Some(shard) = slot.take_if(|shard| shard.epoch() <= epoch) else { return };
        self.closed.insert(number, shard.epoch());
        self.has_closed |= shard.has_turns();
        self.drains.remove(&number);
        self.held_back.remove(&number);
        self.load.replace(shard.load(), Load::default());
        let requests = self.stored_messages.close(number).into_iter().map(|caller| (caller, false));
        let unstored = self.commit_queue.abandon(number).into_iter().map(|caller| (caller, true));
        for ((sender, head), may_be_done) in unstored.chain(shard.close()).chain(requests) {
            self.responses.respond(sender, head.ticket, Outcome::Moved { may_be_done });
        }
    }

    /// Ends all epochs, because the lease has ended.
    pub(super) fn close_all(&mut self) {
        (0..self.shards.len() as u16).for_each(|shard| self.close(shard, u64::MAX));
    }

    pub(super) fn loaded(&mut self, (shard, epoch, key): Address, state: Option<Bytes>) {
        if self.has(shard, epoch) {
            self.with(shard, |it, _| it.loaded(&key, state));
            self.ready.push_back((shard, epoch, key));
        }
    }

    /// Keeps actors whose states could not be read for [`Owner::retry`]. If `why` is given, their waiting calls are
    /// refused with that reason.
    pub(super) fn load_failed(&mut self, actors: Vec<Address>, why: Option<&str>, now: Time) {
        for (shard, epoch, key) in &actors {
            if let Some(why) = why.filter(|_| self.has(*shard, *epoch)) {
                self.with(*shard, |it, changes| it.refuse_calls(key, why, changes));
            }
        }
        self.pass_changes(now);
        self.postponed.extend(actors);
    }

    /// See [`Shard::repeatable_for`].
    pub(super) fn repeatable_for(&self, (shard, _, key): &Address) -> Option<Duration> {
        self.shard(*shard)?.repeatable_for(key)
    }

    /// Replaces the list of actors that may not begin a turn, because a handler of an ended epoch still blocks a
    /// thread.
    pub(super) fn set_still_blocking(&mut self, actors: Vec<(u16, Arc<str>)>) {
        self.still_blocking = actors;
    }

    /// Returns whether, since the last call, an epoch has ended while it had a turn.
    pub(super) fn take_has_closed(&mut self) -> bool {
        std::mem::take(&mut self.has_closed)
    }

    pub(super) fn retry(&mut self) {
        self.ready.extend(self.postponed.drain(..));
    }

    /// Returns whether [`Owner::turns`] has more to do.
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty() && !self.commit_queue.is_full()
    }

    /// Returns the turns that can begin now. `queued` is the number of earlier turns that still wait for a thread.
    pub(super) fn turns(&mut self, queued: usize, clock: Clock, now: Time) -> VecDeque<Box<Turn<A>>> {
        while let Some(stored) = self.unstored.first_entry().filter(|it| *it.key() < self.commit_queue.stored_until()) {
            self.ready.extend(stored.remove());
        }
        let mut turns = VecDeque::new();
        while queued + turns.len() + self.unloaded.len() < TURNS_MAX
            && !self.commit_queue.is_full()
            && let Some((shard, epoch, key)) = self.ready.pop_front()
        {
            let Some(found) = self.shard(shard).filter(|it| it.epoch() == epoch) else { continue };
            if !found.is_open() || !self.admits(shard, &key) {
                self.held_back.entry(shard).or_default().push((shard, epoch, key));
                continue;
            }
            if self.still_blocking.iter().any(|(_, other)| *other == key) {
                self.postponed.push((shard, epoch, key));
                continue;
            }
            let is_draining: bool = self.drains.get(&shard).is_some_and(|drain| !drain.is_paused());
            let least_depth: u8 = if is_draining { found.depth(&key) } else { 0 };
            let (stored_bytes, stored_until) = (self.counted_bytes(), self.commit_queue.stored_until());
            let conditions = Conditions {
                stored_bytes,
                stored_until,
                uses_database: self.uses_database,
                has_states: self.has_states,
                least_depth,
            };
            match self.with(shard, |it, changes| it.next(key.clone(), conditions, clock, now, changes)) {
                Some(Next::Run(mut turn)) => {
                    turn.avoid(self.stored_messages.full_receivers());
                    turns.push_back(turn);
                }
                Some(Next::Load) => self.unloaded.push((shard, epoch, key)),
                Some(Next::Stored(until)) => self.unstored.entry(until).or_default().push((shard, epoch, key)),
                Some(Next::Store(change)) => {
                    self.commit_queue.stage(*change, now);
                    self.unstored.entry(now).or_default().push((shard, epoch, key));
                }
                Some(Next::Nothing) | None => {}
            }
            self.pass_changes(now);
        }
        turns
    }

    /// Takes the results of a turn. Returns the turn if it is suspended.
    pub(super) fn collect(&mut self, mut turn: Box<Turn<A>>, clock: Clock, now: Time) -> Option<Box<Turn<A>>> {
        let (shard, key) = (turn.place().0, turn.place().1.clone());
        // A turn whose lease has ended may have dropped a running handler, so its results are ignored. Its messages
        // stay marked as taken, and their callers learn that they may be done when the shard closes.
        let epoch = self.shard(shard).filter(|it| it.owns(&turn) && turn.place().2.is_valid(now))?.epoch();
        let ended = self.with(shard, |it, changes| it.record(&key, turn.take_handled(), clock, now, changes));
        match ended.flatten() {
            Some(CallerlessOutcome::TimerFailed(failure, to_park)) => {
                if let Some((timer, change)) = to_park.zip(self.changes.first_mut()) {
                    let why = format!("the timer '{}' has failed: {}", failure.name, failure.why);
                    change.mail.push(self.stored_messages.park_timer((shard, epoch), *timer, &why));
                }
                self.failed_timers.push(failure);
            }
            Some(CallerlessOutcome::Stored(attempt)) => {
                let parks = self.stored_messages.ended((shard, epoch), key.clone(), attempt, now);
                parks.into_iter().for_each(|change| self.commit_queue.stage(change, now));
            }
            None => {}
        }
        self.pass_changes(now);
        if turn.is_suspended() {
            return Some(turn);
        }
        self.drains.get_mut(&shard).into_iter().for_each(|drain| drain.turn_ended(now));
        if self.with(shard, |it, _| it.end_turn(&key, turn.into_state()))? {
            self.ready.push_back((shard, epoch, key));
        }
        None
    }

    /// Returns the command to propose now. Its outcome goes to [`Owner::stored`].
    pub(super) fn command(&mut self, now: Time) -> Option<super::registry::Command> {
        self.commit_queue.command(now)
    }

    /// Takes the outcome of a command, and sends the answers that have waited for it. `fenced` lists the shards whose
    /// writes the ledger has refused, because they have a newer epoch.
    pub(super) fn stored(&mut self, fenced: Result<Vec<u16>, CallError>, now: Time) {
        let fenced = match fenced {
            Ok(fenced) => fenced,
            Err(error) => return self.commit_queue.failed(error, now),
        };
        for Change { shard, epoch, caller, mut outcome, mail, .. } in self.commit_queue.stored() {
            if fenced.contains(&shard) && !planted!(self.limits.mutant, FenceIgnored) {
                outcome = Outcome::Moved { may_be_done: true };
                self.close(shard, epoch);
            }
            if !mail.is_empty() && self.has(shard, epoch) {
                let is_known =
                    |it: &MailChange| planted!(self.limits.mutant, SendsUnstored) && matches!(it, MailChange::Send(..));
                mail.into_iter()
                    .filter(|it| !is_known(it))
                    .for_each(|it| self.stored_messages.stored(shard, epoch, it, now));
            }
            caller.into_iter().for_each(|(to, head)| self.responses.respond(to, head.ticket, outcome.clone()));
        }
    }

    /// Returns whether an actor may begin a turn: its shard is not draining, or the drain admits it.
    pub(super) fn admits(&self, shard: u16, key: &str) -> bool {
        let admits = |drain: &Drain| self.shard(shard).is_some_and(|it| drain.admits(it.has_turns(), || it.depth(key)));
        self.drains.get(&shard).is_none_or(admits)
    }

    /// Closes the draining shards that have no turn and no unstored change left, and reviews the other drains from time
    /// to time.
    pub(super) fn advance_moves(&mut self, active: &dyn Fn() -> Vec<ActiveTurn>, now: Time) {
        if !self.is_moving() {
            return;
        }
        let turns = LazyCell::new(|| Turns::by_shard(active(), now));
        for (number, mut drain) in std::mem::take(&mut self.drains) {
            let (is_stored, is_due): (bool, bool) = (!self.commit_queue.has_changes_of(number), drain.is_due(now));
            let is_still_blocking: bool = self.still_blocking.iter().any(|(shard, _)| *shard == number);
            let is_quiet = is_stored && !is_still_blocking && !self.shard(number).is_some_and(Shard::has_turns);
            if is_quiet || is_due && drain.review(turns.get(&number).copied().unwrap_or_default(), is_stored, now) {
                self.close(number, u64::MAX);
                continue;
            }
            if is_due {
                self.release_held_back(number);
            }
            self.drains.insert(number, drain);
        }
    }

    /// See [`Shard::catch_up`].
    pub(super) fn catch_up(&mut self, clock: Clock, now: Time) {
        self.openings.iter_mut().for_each(|it| it.clock = it.clock.at_least(clock.machine, now));
        (0..self.shards.len() as u16).for_each(|shard| _ = self.with(shard, |it, _| it.catch_up(clock, now)));
    }

    /// Puts the messages of due timers into their mailboxes.
    pub(super) fn fire_timers(&mut self, now: Time) {
        self.open_due(now);
        if self.next_timer.take_if(|due| *due <= now).is_none() {
            return;
        }
        let mut fired: usize = self.shards.iter().flatten().map(|shard| shard.timers().fired()).sum();
        // Start after the shard that fired last, so that no shard starves while `FIRED_MAX` is reached.
        for number in (self.fired_last + 1..self.shards.len() as u16).chain(0..=self.fired_last) {
            while let Some(shard) = self.shard(number).filter(|_| fired < FIRED_MAX)
                && let Some((key, epoch)) =
                    shard.next_timer().filter(|it| it.1 <= now).map(|it| (it.0.clone(), shard.epoch()))
                && self.refusal(number, &key, true).is_none()
            {
                (fired, self.fired_last) = (fired + 1, number);
                let busy = self.with(number, |it, _| it.fire_timer(now)).flatten();
                self.ready.extend(busy.map(|key| (number, epoch, key)));
            }
        }
        let next = self.shards.iter().flatten().filter_map(Shard::next_timer).map(|it| it.1).min();
        // A timer that is still due has met a limit, such as full mailboxes. Try it again after a pause.
        self.next_timer = next.map(|due| if due <= now { now + TIMER_PAUSE } else { due });
    }

    /// Stores the batches of stored messages that have arrived, and puts due messages into their mailboxes.
    pub(super) fn run_stored_messages(&mut self, now: Time) {
        let (shards, drains, is_full) = (&self.shards, &self.drains, self.commit_queue.is_full());
        let is_open = |shard: u16| shards[usize::from(shard)].as_ref().is_some_and(Shard::is_open);
        let is_ready = |shard: u16| !is_full && is_open(shard) && drains.get(&shard).is_none_or(Drain::is_paused);
        for change in self.stored_messages.run_requests(is_ready, self.stored_bytes) {
            match (change.caller, &change.outcome) {
                (Some((to, head)), Outcome::Refused(_)) => {
                    self.refused += 1;
                    self.responses.respond(to, head.ticket, change.outcome);
                }
                // A repeated batch changes nothing, but its answer must wait for the log too: the first copy may not be
                // stored yet.
                _ => self.commit_queue.stage(change, now),
            }
        }
        while let Some((_, shard, number, message)) = self.stored_messages.next().filter(|next| next.0 <= now) {
            let (key, epoch) = (message.to.clone(), self.shard(shard).map_or(0, Shard::epoch));
            let id = message.id ^ if planted!(self.limits.mutant, IdsDrift) { epoch.into() } else { 0 };
            let entry = MailboxEntry::of_stored(number, id, message);
            let must_wait = self.refusal(shard, &key, true).is_some();
            self.stored_messages.settle_next(must_wait.then_some(now + MESSAGE_PAUSE));
            if !must_wait {
                let busy = self.with(shard, |it, _| it.enqueue(&key, entry, now)).flatten();
                self.ready.extend(busy.map(|key| (shard, epoch, key)));
            }
        }
    }

    /// Takes the outcome of a delivery of stored messages.
    pub(super) fn delivered(&mut self, delivery: Delivery, outcome: &Result<Allowances, CallError>, now: Time) {
        self.stored_messages
            .delivered(delivery, outcome, now)
            .into_iter()
            .for_each(|change| self.commit_queue.stage(change, now));
    }

    /// Evicts idle actors, shard by shard, while the live actors exceed `live_bytes`. They must be durable.
    pub(super) fn shrink(&mut self, now: Time) {
        debug_assert!(self.limits.is_durable, "other actors would lose their states");
        if !self.exceeds_live_bytes() || now.since(self.shrunk.0) < SHRINK_EVERY {
            return;
        }
        let (before, count, first) = (self.commit_queue.stored_until(), self.shards.len() as u16, self.shrunk.1);
        for shard in (first..count).chain(0..first) {
            self.shrunk = (now, shard);
            if !self.exceeds_live_bytes() {
                break;
            }
            self.with(shard, |it, _| it.has_idle().then(|| it.rest(before)));
        }
    }

    /// Records the polled usage of the ledger, and evicts the actors that have been idle for `rest_after`.
    pub(super) fn apply_usage(&mut self, ledger_bytes: u64, uses_database: bool, has_states: bool, now: Time) {
        (self.uses_database, self.has_states) = (uses_database, has_states);
        let keyed_bytes = || self.shards.iter().flatten().map(|shard| shard.dedup().keyed_bytes()).sum();
        self.stored_bytes = if self.limits.is_durable { ledger_bytes } else { keyed_bytes() };
        if now.since(self.rested_at) >= (self.limits.rest_after() / 4).min(Duration::from_secs(30)) {
            self.rested_at = now;
            let before = (now - self.limits.rest_after()).min(self.commit_queue.stored_until());
            (0..self.shards.len() as u16).for_each(|shard| _ = self.with(shard, |it, _| it.rest(before)));
        }
    }

    /// Lists the idempotency keys whose lifetime is over, at most once in `EXPIRE_EVERY`. The caller passes those that
    /// have no hold in the ledger to [`Owner::expire`].
    pub(super) fn old_keys(&mut self, now: Time) -> Vec<(u16, ScopedKey)> {
        if now.since(self.expired_at) < EXPIRE_EVERY {
            return Vec::new();
        }
        self.expired_at = now;
        // The ledger does not know the holds of a key that still waits to be stored.
        let until = now.min(self.commit_queue.stored_until());
        let shards = (0..self.shards.len() as u16).filter_map(|number| Some((number, self.shard(number)?)));
        shards.flat_map(|(number, shard)| shard.dedup().old_keys(until).map(move |key| (number, key))).collect()
    }

    pub(super) fn expire(&mut self, keys: Vec<(u16, ScopedKey)>, listed_at: Time) {
        keys.into_iter().for_each(|(shard, key)| _ = self.with(shard, |it, _| it.expire(key, listed_at)));
    }

    /// Makes sure that the shard exists in this epoch. Returns `false` if the epoch is over.
    fn begin(&mut self, number: u16, epoch: u64) -> bool {
        if let Some(present) = self.shard(number).map(Shard::epoch).filter(|present| *present >= epoch) {
            return present == epoch;
        }
        if self.closed.get(&number).is_some_and(|closed| *closed >= epoch) {
            return false;
        }
        self.close(number, epoch);
        self.shards.resize_with(self.shards.len().max(usize::from(number) + 1), || None);
        self.shards[usize::from(number)] = Some(Shard::new(number, epoch, self.limits));
        self.unopened.push((number, epoch));
        true
    }

    /// Returns the reason to refuse a call if the mailbox of its key is larger than the space that all mailboxes have
    /// left. So one key cannot take all of it.
    fn share_used(&self, shard: u16, key: &str) -> Option<String> {
        let free: usize =
            MAIL_BYTES_MAX.checked_sub(self.load.mail_bytes).filter(|free| *free <= MAIL_BYTES_MAX / 2)?;
        let bytes: usize = self.shard(shard)?.waiting_bytes(key);
        (bytes > free).then(|| texts::busy(format_args!("{bytes} bytes of messages wait for {key:?}; try again later")))
    }

    /// Returns the reason to refuse a message because of a limit. The limit of one mailbox does not apply to tells:
    /// their senders limit them.
    fn refusal(&mut self, shard: u16, key: &str, is_tell: bool) -> Option<String> {
        let Limits { mailbox, live, .. } = self.limits;
        if is_tell && self.load.mail_bytes < MAIL_BYTES_MAX && self.load.actors < live {
            return None;
        }
        match self.shard(shard)?.waiting(key) {
            _ if self.load.mail_bytes >= MAIL_BYTES_MAX => {
                Some(texts::busy("the mailboxes of the actor's node are full; try again later"))
            }
            Some(waiting) if waiting >= mailbox && !is_tell => {
                Some(texts::busy(format_args!("{waiting} messages wait for {key:?}; try again later")))
            }
            None if self.load.actors >= live && !self.make_room(shard) => Some(texts::busy(format_args!(
                "the node of {key:?} has {live} live actors; add nodes, or raise `Actors::live`"
            ))),
            _ => None,
        }
    }

    /// Evicts idle durable actors, beginning with the shard `first`, until there are fewer than `live`. Returns whether
    /// that has succeeded.
    fn make_room(&mut self, first: u16) -> bool {
        let (before, count) = (self.commit_queue.stored_until(), self.shards.len() as u16);
        let mut shards = (first..count).chain(0..first);
        self.limits.is_durable
            && shards.any(|shard| {
                self.with(shard, |it, _| it.has_idle().then(|| it.rest(before)));
                self.load.actors < self.limits.live
            })
    }

    /// Passes the new changes to the commit queue, which holds their answers back until they are stored. The answer
    /// leaves at once if the actor is not durable, or if the message has failed or was refused and changes no timer.
    fn pass_changes(&mut self, now: Time) {
        for mut change in self.changes.drain(..) {
            let is_done = matches!(change.outcome, Outcome::Done(_));
            *(if is_done { &mut self.handled } else { &mut self.failed }) += 1;
            let is_stored = self.limits.is_durable && (is_done || !change.timers.is_empty());
            let trusts_lease = planted!(self.limits.mutant, ReadsTrustLease);
            let is_early = planted!(self.limits.mutant, AnswersEarly) || (trusts_lease && change.state.is_none());
            if let Some((to, head)) = change.caller.take_if(|_| !is_stored || is_early) {
                self.responses.respond(to, head.ticket, change.outcome.clone());
            }
            if planted!(self.limits.mutant, SendsUnstored) {
                change
                    .mail
                    .iter()
                    .for_each(|it| self.stored_messages.stored(change.shard, change.epoch, it.clone(), now));
            }
            if is_stored {
                self.commit_queue.stage(change, now);
            }
        }
    }

    fn release_held_back(&mut self, shard: u16) {
        self.ready.extend(self.held_back.remove(&shard).into_iter().flatten());
    }

    pub(super) fn has(&self, shard: u16, epoch: u64) -> bool {
        self.shard(shard).is_some_and(|it| it.epoch() == epoch)
    }

    fn shard(&self, number: u16) -> Option<&Shard<A>> {
        self.shards.get(usize::from(number))?.as_ref()
    }

    /// Changes a shard, and keeps the sums and the next timer up to date.
    fn with<T>(&mut self, number: u16, change: impl FnOnce(&mut Shard<A>, &mut Vec<Change>) -> T) -> Option<T> {
        let shard = self.shards.get_mut(usize::from(number))?.as_mut()?;
        let before = shard.load();
        let result = change(shard, &mut self.changes);
        self.load.replace(before, shard.load());
        self.next_timer = self.next_timer.into_iter().chain(shard.next_timer().map(|it| it.1)).min();
        Some(result)
    }
}
