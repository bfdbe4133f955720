//! The actors of one shard in one epoch, with their mailboxes.
//!
//! [`Shard::next`] prepares the turn of an actor, and [`Shard::record`] turns its results into changes for the log.

use super::commit_queue::{Caller, Change, UsedKey};
use super::dedup::Dedup;
use super::definition::Actor;
use super::holds::{Hold, ScopedKey};
use super::inbox::Attempt;
use super::lease::ShardLease;
use super::ledger::{MESSAGE_BYTES, MailChange, Number, Receipt, Received, ShardRecords, StoredMessage, StoredTimer};
use super::origin::{Origin, SURELY_HELD};
use super::settings::{KEY_MINUTES, Limits};
use super::timers::{Clock, Timer, TimerFailed, Timers};
use super::turn::{Handled, Input, InputKind, OverBudget, State, Turn};
use super::wire::{Outcome, hash, mix, wide_hash};
use super::{LOG, stored_value};
use nodewright::Bytes;
use nodewright::component::Time;
use nodewright::error::texts::BUDGET_USED;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of messages in one turn.
const TURN_MESSAGES_MAX: usize = 256;
/// How long an idempotency key is held in addition to its lifetime in the ledger. A retry that is sent in time may wait
/// in a mailbox for its whole timeout of 10 minutes before its key is looked up. One more minute covers its time in
/// transit.
const WAITING_MINUTES: u32 = 11;
/// The longest pause between two attempts of a timer in any release, because the timer's host may run another one.
const TIMER_PAUSE_MAX: Duration = Duration::from_secs(3600);
const NOT_RENEWED: &str = "Repeat it only within `key_life` of its first attempt";
/// What each entry of a mailbox counts against the limit, in addition to its message.
const ENTRY_BYTES: usize = 192;
/// The longest timeout of a call. A caller may retry at the very end of its idempotency key's life, and that retry may
/// then stay open for this time.
const CALL_MINUTES: u32 = 10;

/// What the next turn depends on, outside its shard.
#[derive(Clone, Copy)]
pub(super) struct Conditions {
    /// The bytes that count against the budget.
    pub(super) stored_bytes: u64,
    /// All changes before this time are stored.
    pub(super) stored_until: Time,
    pub(super) uses_database: bool,
    /// Whether the log holds states, whose shipment would make room.
    pub(super) has_states: bool,
    /// The [depth](super::drain) that the messages of this turn inherit.
    pub(super) least_depth: u8,
}

/// The outcome of a timer or a stored message, which has no caller to receive it.
pub(super) enum CallerlessOutcome {
    /// With the message to park, if the timer has failed too often. It must be stored in the first change of the turn,
    /// which removes the timer.
    TimerFailed(TimerFailed, Option<Box<Received>>),
    Stored(Attempt),
}

/// The memory that the actors of one shard take, or those of all shards.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    pub(super) actors: usize,
    pub(super) mail_bytes: usize,
    pub(super) state_bytes: usize,
}

impl Load {
    /// Updates a sum after one of its parts has changed.
    #[inline]
    pub(super) fn replace(&mut self, old: Load, new: Load) {
        self.actors = self.actors + new.actors - old.actors;
        self.mail_bytes = self.mail_bytes + new.mail_bytes - old.mail_bytes;
        self.state_bytes = self.state_bytes + new.state_bytes - old.state_bytes;
    }

    /// See [`Actors::live_bytes`](super::Actors::live_bytes).
    pub(super) fn live_bytes(self) -> usize {
        2 * self.state_bytes + 256 * self.actors
    }
}

/// What an actor with messages needs next.
pub(super) enum Next<A: Actor> {
    /// Its stored state must be loaded, and passed to [`Shard::loaded`].
    Load,
    /// It must wait until the changes up to this time are stored.
    Stored(Time),
    /// This change must be stored first. It is not the result of a message.
    Store(Box<Change>),
    Run(Box<Turn<A>>),
    Nothing,
}

/// A message in a mailbox, with what its handler needs to know about it.
pub(super) struct MailboxEntry {
    pub(super) source: Source,
    pub(super) kind: InputKind,
    pub(super) message: Arc<[u8]>,
    pub(super) deadline: Time,
    /// The holds for its idempotency key, and for those that its handler uses.
    pub(super) holds: Box<[Hold]>,
    /// See [`RequestExtension::grace_ms`](super::wire::RequestExtension::grace_ms).
    pub(super) grace_ms: Option<u32>,
    /// The number of handlers that wait for this message, as far as it is known.
    pub(super) depth: u8,
}

pub(super) enum Source {
    Call(Caller),
    Timer { name: Arc<str>, id: u128 },
    Stored { number: Number, id: u128 },
}

impl MailboxEntry {
    fn of_timer(name: Arc<str>, timer: &Timer) -> Self {
        let source = Source::Timer { name, id: timer.id };
        let message = timer.message[..].into();
        MailboxEntry::without_caller(source, InputKind::Timer, message)
    }

    pub(super) fn of_stored(number: Number, id: u128, message: &StoredMessage) -> Self {
        MailboxEntry::without_caller(Source::Stored { number, id }, InputKind::Stored, message.body[..].into())
    }

    fn without_caller(source: Source, kind: InputKind, message: Arc<[u8]>) -> Self {
        MailboxEntry {
            source,
            kind,
            message,
            deadline: Time(u64::MAX),
            holds: Box::default(),
            grace_ms: None,
            depth: 0,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        ENTRY_BYTES + self.message.len() + size_of_val(&*self.holds)
    }

    pub(super) fn caller(&self) -> Option<Caller> {
        if let Source::Call(caller) = self.source { Some(caller) } else { None }
    }

    /// Returns whether this is a call that cannot be a duplicate.
    pub(super) fn is_plain(&self) -> bool {
        matches!(&self.source, Source::Call((_, head)) if !head.may_be_duplicate())
    }

    /// Returns whether this call has an idempotency key and comes, directly or through other handlers, from the handler
    /// of a timer or a stored message, which holds that key.
    fn has_key_of_timer(&self) -> bool {
        self.caller().is_some_and(|(_, head)| head.idempotency_key.is_some())
            && self.holds.iter().any(|hold| hold.timer.is_some())
    }

    fn scoped_key(&self, key: &str) -> Option<ScopedKey> {
        self.caller()?.1.idempotency_key.map(|id| (hash(key.as_bytes()), id))
    }

    /// Returns the holds of the calling handlers, extended to at least `minutes`. The hold of a timer needs no
    /// extension, because it lasts while the timer is stored.
    fn holds_for(&self, minutes: u32) -> Vec<Hold> {
        let longer = |hold: &Hold| Hold { minutes: hold.minutes.max(minutes), ..*hold };
        self.holds.iter().map(|hold| if hold.timer.is_some() { *hold } else { longer(hold) }).collect()
    }

    /// Returns the record for the idempotency key of this call, which the callers may repeat for so many `minutes`.
    fn used_key(&self, key: ScopedKey, receipt: Receipt, minutes: u32) -> Box<UsedKey> {
        Box::new(UsedKey { key, receipt, holds: self.holds_for(minutes) })
    }

    /// Returns the `Origin` for the handler of this message: the holds that say why it may run again. The handler's own
    /// calls inherit them.
    fn origin<A: Actor>(&self, key_minutes: u32, now: Time) -> Arc<Origin> {
        let holder = hash(A::NAME.as_bytes());
        match &self.source {
            Source::Timer { id, .. } | Source::Stored { id, .. } => {
                Origin::new(&[], Hold { holder, timer: Some(*id as u64), minutes: 0 }, None)
            }
            Source::Call((_, head)) => {
                let minutes = u32::try_from(self.deadline.since(now).as_secs().div_ceil(60)).unwrap_or(u32::MAX);
                let life = if head.idempotency_key.is_some() { key_minutes + CALL_MINUTES } else { 0 };
                // A key stops ageing during an outage of this actor type only while this type has a hold on it. So this
                // type's own hold must last as long as any inherited one.
                let minutes = self.holds.iter().map(|hold| hold.minutes).fold(minutes.saturating_add(life), u32::max);
                let grace = self.grace_ms.map_or(SURELY_HELD, |ms| Duration::from_millis(ms.into()));
                // A retry with an idempotency key looks like a first call, so each such call counts as a possible
                // second run.
                let safe_until = head.may_be_duplicate().then(|| self.deadline + grace);
                Origin::new(&self.holds_for(minutes), Hold { holder, timer: None, minutes }, safe_until)
            }
        }
    }

    pub(super) fn input<A: Actor>(
        &self,
        limits: &Limits,
        over_budget: Option<Box<OverBudget>>,
        may_send: bool,
        now: Time,
    ) -> Input {
        let (id, wants_answer) = match &self.source {
            Source::Timer { id, .. } | Source::Stored { id, .. } => (*id, false),
            Source::Call((sender, head)) => {
                let session = u128::from(mix(mix(sender.node.0) ^ sender.number.0));
                let id = session << 64 | u128::from(head.ticket.shard) << 48 | u128::from(head.ticket.number);
                (head.idempotency_key.unwrap_or(id), !head.is_tell)
            }
        };
        let has_idempotency_key = self.caller().is_some_and(|(_, head)| head.idempotency_key.is_some());
        let may_run_again: bool = limits.is_durable || has_idempotency_key || !self.holds.is_empty();
        let origin = may_run_again.then(|| self.origin::<A>(limits.key_minutes, now));
        let (message, deadline, kind, depth) = (self.message.clone(), self.deadline, self.kind, self.depth);
        Input { message, id, deadline, kind, depth, may_send, wants_answer, has_idempotency_key, origin, over_budget }
    }
}

struct Slot<A: Actor> {
    /// `None` until it is loaded, and during a turn.
    state: Option<State<A>>,
    /// Exists while the actor is *busy*: it has messages, and waits for a turn or has one.
    mailbox: Option<Box<Mailbox>>,
    used_at: Time,
    /// The size of the state when it was last seen.
    bytes: u32,
}

#[derive(Default)]
struct Mailbox {
    entries: VecDeque<MailboxEntry>,
    /// The number of entries, from the front, that the current turn has taken.
    taken: usize,
    /// The size of all entries.
    bytes: usize,
}

impl Mailbox {
    #[inline]
    fn insert(&mut self, at: usize, entry: MailboxEntry) {
        self.bytes += entry.bytes();
        self.entries.insert(at, entry);
    }

    #[inline]
    fn pop(&mut self) -> Option<MailboxEntry> {
        self.entries.pop_front().inspect(|entry| self.bytes -= entry.bytes())
    }
}

pub(super) struct Shard<A: Actor> {
    number: u16,
    epoch: u64,
    limits: Limits,
    /// `None` until the log has confirmed the epoch.
    shard_lease: Option<Arc<ShardLease>>,
    /// The order of this map is never used, so a simulation stays repeatable.
    actors: HashMap<Arc<str>, Slot<A>>,
    busy: usize,
    turns: usize,
    mail_bytes: usize,
    state_bytes: usize,
    /// The number of stored messages that this epoch has sent.
    sent: u64,
    timers: Timers,
    dedup: Dedup,
}

impl<A: Actor> Shard<A> {
    pub(super) fn new(number: u16, epoch: u64, limits: Limits) -> Self {
        let (shard_lease, actors, busy, turns, mail_bytes, state_bytes, sent, timers, dedup) = Default::default();
        Shard { number, epoch, limits, shard_lease, actors, busy, turns, mail_bytes, state_bytes, sent, timers, dedup }
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(super) fn is_open(&self) -> bool {
        self.shard_lease.is_some()
    }

    pub(super) fn has_turns(&self) -> bool {
        self.turns > 0
    }

    /// Returns the greatest [depth](super::drain) among the messages of an actor.
    pub(super) fn depth(&self, key: &str) -> u8 {
        let mailbox: Option<&Mailbox> = self.actors.get(key).and_then(|slot| slot.mailbox.as_deref());
        mailbox.and_then(|it| it.entries.iter().map(|entry| entry.depth).max()).unwrap_or(0)
    }

    pub(super) fn has_idle(&self) -> bool {
        self.actors.len() > self.busy
    }

    pub(super) fn load(&self) -> Load {
        Load { actors: self.actors.len(), mail_bytes: self.mail_bytes, state_bytes: self.state_bytes }
    }

    pub(super) fn dedup(&self) -> &Dedup {
        &self.dedup
    }

    pub(super) fn timers(&self) -> &Timers {
        &self.timers
    }

    /// See [`Timers::catch_up`].
    pub(super) fn catch_up(&mut self, clock: Clock, now: Time) {
        self.timers.catch_up(clock, now);
    }

    /// See [`Dedup::expire`].
    pub(super) fn expire(&mut self, key: ScopedKey, listed_at: Time) {
        self.dedup.expire(key, listed_at);
    }

    /// Returns the number of waiting messages, or `None` if the actor is not live.
    pub(super) fn waiting(&self, key: &str) -> Option<usize> {
        Some(self.actors.get(key)?.mailbox.as_ref().map_or(0, |mailbox| mailbox.entries.len()))
    }

    /// Returns the size of the messages that wait for an actor.
    pub(super) fn waiting_bytes(&self, key: &str) -> usize {
        self.actors.get(key).and_then(|slot| slot.mailbox.as_ref()).map_or(0, |mailbox| mailbox.bytes)
    }

    pub(super) fn open(&mut self, shard_lease: Arc<ShardLease>, mut handover: ShardRecords, clock: Clock, now: Time) {
        handover.senders.retain(|_, _| !planted!(self.limits.mutant, OutcomesForgotten));
        handover.keyed.retain(|_, _| !planted!(self.limits.mutant, KeysForgotten));
        handover.timers.retain(|_, _| !planted!(self.limits.mutant, TimersForgotten));
        for (rank, ((key, name), StoredTimer { id, due_ms, message })) in (0..).zip(take_timers(&mut handover)) {
            // This node's clock cannot express a time before its start. So overdue timers get their rank as their time,
            // which keeps their order.
            let due = Some(clock.to_local(due_ms)).filter(|due| *due > now).unwrap_or(Time(rank).min(now));
            self.timers.set((key.into(), name.into()), Some(Timer { id, due, due_ms, is_inherited: true, message }));
        }
        Vec::from_iter(self.actors.keys().cloned()).iter().for_each(|key| self.put_timers_first(key, 0, now));
        (self.shard_lease, self.dedup) = (Some(shard_lease), Dedup::of(handover, now));
    }

    /// Appends an entry to an actor's mailbox. Returns the key if the actor has become busy.
    pub(super) fn enqueue(&mut self, key: &str, entry: MailboxEntry, now: Time) -> Option<Arc<str>> {
        self.mail_bytes += entry.bytes();
        if let Some(mailbox) = self.actors.get_mut(key).and_then(|slot| slot.mailbox.as_mut()) {
            mailbox.insert(mailbox.entries.len(), entry);
            return planted!(self.limits.mutant, TurnsOverlap).then(|| key.into());
        }
        let key: Arc<str> = key.into();
        let earlier_timers = usize::from(entry.kind == InputKind::Timer);
        let state = (!self.limits.is_durable).then_some(State::New);
        let slot = self.actors.entry(key.clone()).or_insert(Slot { state, mailbox: None, used_at: now, bytes: 0 });
        slot.mailbox.insert(Box::default()).insert(0, entry);
        self.busy += 1;
        self.put_timers_first(&key, earlier_timers, now);
        Some(key)
    }

    /// Inserts the due timers of a busy actor into its mailbox, after the first `earlier_timers` entries and before all
    /// calls.
    ///
    /// A former owner may have run such a timer, and crashed before storing the result. If a call came first and
    /// cancelled the timer, the outside effects of that run would never be recorded.
    fn put_timers_first(&mut self, key: &Arc<str>, earlier_timers: usize, now: Time) {
        for (at, (name, timer)) in (earlier_timers..).zip(self.timers.fire(key, now)) {
            let mailbox = self.actors.get_mut(key).and_then(|slot| slot.mailbox.as_mut());
            let entry = MailboxEntry::of_timer(name, &timer);
            self.mail_bytes += entry.bytes();
            mailbox.expect("the actor has got an entry, and no turn since").insert(at, entry);
        }
    }

    /// Returns the key and the time of the next timer.
    pub(super) fn next_timer(&self) -> Option<(&Arc<str>, Time)> {
        self.timers.first().map(|(name, timer)| (&name.0, timer.due))
    }

    /// Enqueues the message of the next timer, as [`Shard::enqueue`] does.
    pub(super) fn fire_timer(&mut self, now: Time) -> Option<Arc<str>> {
        let ((key, name), timer) = self.timers.first()?;
        let (key, entry) = (key.clone(), MailboxEntry::of_timer(name.clone(), timer));
        self.timers.fire_first();
        self.enqueue(&key, entry, now)
    }

    pub(super) fn loaded(&mut self, key: &str, stored: Option<Bytes>) {
        if let Some(slot) = self.actors.get_mut(key) {
            slot.keep(stored.map_or(State::New, |bytes| State::Stored(Box::new(bytes))), &mut self.state_bytes);
        }
    }

    /// Returns how long the calls that wait for an actor may still be repeated. Calls that stem from a timer or a
    /// stored message do not count, because their keys are held anyway while that is stored.
    pub(super) fn repeatable_for(&self, key: &str) -> Option<Duration> {
        let entries: &VecDeque<MailboxEntry> = &self.actors.get(key)?.mailbox.as_ref()?.entries;
        let minutes = |entry: &MailboxEntry| -> Option<u32> {
            let own: Option<u32> = entry.scoped_key(key).map(|_| self.limits.key_minutes);
            entry.holds.iter().map(|hold| hold.minutes).chain(own).max()
        };
        let calls =
            entries.iter().filter(|it| it.caller().is_some() && it.holds.iter().all(|hold| hold.timer.is_none()));
        calls.filter_map(minutes).max().map(|minutes| Duration::from_secs(60 * (u64::from(minutes) + 1)))
    }

    /// Refuses the calls that wait for an actor whose state cannot be loaded. Its other messages stay.
    pub(super) fn refuse_calls(&mut self, key: &Arc<str>, why: &str, changes: &mut Vec<Change>) {
        let Some(mailbox) = self.actors.get_mut(key).and_then(|slot| slot.mailbox.as_mut()) else { return };
        debug_assert!(mailbox.taken == 0, "an actor without its state has no turn");
        let (calls, others): (VecDeque<_>, _) = mailbox.entries.drain(..).partition(|it| it.caller().is_some());
        mailbox.entries = others;
        mailbox.bytes -= calls.iter().map(MailboxEntry::bytes).sum::<usize>();
        for entry in calls {
            self.mail_bytes -= entry.bytes();
            changes.push(self.change(key, entry.caller(), Outcome::Refused(why.into())));
        }
    }

    /// Prepares the turn of a busy actor. Entries that need no handler, such as duplicates, become `changes` at once.
    pub(super) fn next(
        &mut self,
        key: Arc<str>,
        Conditions { stored_bytes, stored_until, uses_database, has_states, least_depth }: Conditions,
        clock: Clock,
        now: Time,
        changes: &mut Vec<Change>,
    ) -> Next<A> {
        loop {
            let (Some(slot), Some(shard_lease)) = (self.actors.get_mut(&key), &self.shard_lease) else {
                return Next::Nothing;
            };
            let Some(mailbox) = &mut slot.mailbox else { return Next::Nothing };
            // A calling timer leaves the ledger, and frees its space, only after its handler's calls have succeeded. So
            // such a call is never refused for lack of space for its idempotency key, and may store states up to twice
            // the budget.
            let is_of_timer = mailbox.entries.front().is_some_and(MailboxEntry::has_key_of_timer);
            // The handlers of stored messages may also use twice the budget, so that actors which send to each other in
            // a cycle can work off their messages.
            let is_stored = mailbox.entries.front().is_some_and(|it| it.kind == InputKind::Stored);
            let is_twice_full = stored_bytes > self.limits.stored_bytes.saturating_mul(2);
            let is_full =
                if is_of_timer || is_stored { is_twice_full } else { stored_bytes > self.limits.stored_bytes };
            let settled = match mailbox.entries.front() {
                None => {
                    self.fall_idle(&key);
                    return Next::Nothing;
                }
                Some(_) if slot.state.is_none() => return Next::Load,
                Some(entry) if entry.is_plain() => None,
                Some(MailboxEntry { source: Source::Stored { .. }, .. }) => None,
                Some(MailboxEntry { source: Source::Call((sender, head)), message, .. }) => {
                    let no_room = || {
                        Outcome::Refused(format!(
                            "no room for an idempotency key, because {BUDGET_USED}. {NOT_RENEWED}"
                        ))
                    };
                    let refusal = (is_full && !is_of_timer && head.idempotency_key.is_some()).then(no_room);
                    self.dedup.recall::<A>(*sender, head, &key, message).or(refusal).map(Some)
                }
                // A timer waits until the actor's earlier changes are stored. A crash would otherwise undo the timer,
                // or the state that its handler has seen, but not the handler's effects outside the cluster.
                Some(_) if slot.used_at >= stored_until && !planted!(self.limits.mutant, TimersUnstored) => {
                    return Next::Stored(slot.used_at);
                }
                // The actor has cancelled or replaced the timer since it fired.
                Some(MailboxEntry { source: Source::Timer { id, name }, .. }) => {
                    self.timers.get(&key, name).is_none_or(|timer| timer.id != *id).then_some(None)
                }
            };
            let Some(outcome) = settled else {
                // After a crash, this timer must run again before anything else changes the state that it has seen. So
                // first store it as the earliest timer of its actor, and as overdue.
                if let Some(MailboxEntry { source: Source::Timer { name, .. }, .. }) = mailbox.entries.front()
                    && self.limits.is_durable
                    && !planted!(self.limits.mutant, TimersUnstored)
                    && let Some(timer) = self.timers.promote(&key, name, clock.logged.as_millis() as u64)
                {
                    let timers = vec![(name.clone(), Some(timer))];
                    let change = self.change(&key, None, Outcome::Done(Bytes::new()));
                    return Next::Store(Box::new(Change { timers, ..change }));
                }
                // The checks above (duplicates, timers) depend on the results of earlier entries, so only plain calls
                // may follow the first entry of a turn. Above the budget, a turn has only one entry, because the budget
                // check needs the actor's current timers.
                let more = if stored_bytes > self.limits.stored_bytes { 0 } else { TURN_MESSAGES_MAX - 1 };
                let plain = mailbox.entries.iter().skip(1).take(more).take_while(|it| it.is_plain());
                let sizes = || self.timers.of(&key).map(|(name, timer)| (name.clone(), timer.message.len())).collect();
                let input = |entry: &MailboxEntry| {
                    // A timer is exempt from the budget: the call that set it has been answered, and nobody could retry
                    // it.
                    let is_timer = entry.kind == InputKind::Timer;
                    let own_bytes = if is_stored { MESSAGE_BYTES + key.len() + entry.message.len() } else { 0 };
                    // With a database, an old state may not be in the log, so replacing it counts as freeing nothing,
                    // and the message must wait for a shipment. But if the log has no states to ship, only the handlers
                    // of stored messages can make room, so these are exempt.
                    let may_be_in_database = uses_database && (has_states || !is_stored);
                    let over = || Box::new(OverBudget { timers: sizes(), own_bytes, may_be_in_database });
                    let may_send = !(is_timer && is_twice_full);
                    let mut input: Input =
                        entry.input::<A>(&self.limits, (is_full && !is_timer).then(over), may_send, now);
                    input.depth = input.depth.max(least_depth);
                    input
                };
                let inputs: VecDeque<Input> = mailbox.entries.front().into_iter().chain(plain).map(input).collect();
                invariant!(ONE_TURN, mailbox.taken == 0 && self.turns < self.busy, "{key:?} has a turn already");
                mailbox.taken = inputs.len();
                self.turns += 1;
                let state = slot.state.take().unwrap_or_default();
                return Next::Run(Box::new(Turn::new(self.number, key, shard_lease.clone(), state, inputs)));
            };
            let Some(entry) = mailbox.pop() else { continue };
            slot.used_at = now;
            self.mail_bytes -= entry.bytes();
            let Some(outcome) = outcome else { continue };
            let mut change = self.change(&key, entry.caller(), outcome);
            // The call is a duplicate, made by another run of the calling handler. That run may fail and be repeated
            // too, so renew the holds of the idempotency key.
            if matches!(change.outcome, Outcome::Done(_))
                && let Some(scoped) = entry.scoped_key(&key).filter(|_| !entry.holds.is_empty())
            {
                // An actor that is not durable keeps its idempotency keys only in memory, without holds. If the caller
                // is a timer, the key must outlast the pause before that timer's next attempt.
                let must_last = !self.limits.is_durable && entry.has_key_of_timer();
                let from = if must_last { now + TIMER_PAUSE_MAX } else { now };
                change.keyed = self.dedup.renew(scoped, from).map(|receipt| entry.used_key(scoped, receipt, 0));
            }
            changes.push(change);
        }
    }

    pub(super) fn owns(&self, turn: &Turn<A>) -> bool {
        self.shard_lease.as_ref().is_some_and(|shard_lease| Arc::ptr_eq(shard_lease, turn.place().2))
    }

    /// Turns the results of a turn into `changes`. Only the first message of a turn can be a timer or a stored message;
    /// returns its outcome if so.
    pub(super) fn record(
        &mut self,
        key: &Arc<str>,
        results: Vec<Handled>,
        clock: Clock,
        now: Time,
        changes: &mut Vec<Change>,
    ) -> Option<CallerlessOutcome> {
        let mut mailbox = self.actors.get_mut(key)?.mailbox.take()?;
        let mut ended = None;
        for Handled { outcome, state, forgets, timers, sent, receipt, cause } in results {
            let Some(entry) = mailbox.pop() else { break };
            mailbox.taken -= 1;
            self.mail_bytes -= entry.bytes();
            let mut change = self.change(key, entry.caller(), outcome);
            change.state = if forgets { Some(None) } else { state.map(Some) };
            match (&entry.source, &change.outcome) {
                (Source::Timer { name, .. }, outcome @ (Outcome::Refused(why) | Outcome::Failed(why))) => {
                    // An actor that is not durable has lost the state for which the timer was meant.
                    let is_lost = !self.limits.is_durable && matches!(outcome, Outcome::Failed(_))
                        || planted!(self.limits.mutant, FailedTimersDropped);
                    let retry_after = match is_lost {
                        true => None,
                        false => self.timers.retry((key.clone(), name.clone()), cause, self.limits.park_after, now),
                    };
                    let mut to_park = None;
                    if retry_after.is_none() {
                        change.timers.push((name.clone(), None));
                        to_park = self.timers.get(key, name).filter(|_| !is_lost).map(|it| as_received::<A>(key, it));
                    }
                    let (key, name) = (key.to_string(), name.to_string());
                    let failure = TimerFailed { actor: A::NAME, key, name, why: why.clone(), retry_after };
                    ended = Some(CallerlessOutcome::TimerFailed(failure, to_park.map(Box::new)));
                }
                (Source::Timer { name, .. }, _) => change.timers.push((name.clone(), None)),
                (Source::Stored { .. }, outcome @ (Outcome::Refused(why) | Outcome::Failed(why))) => {
                    // Log only a refusal: `Turn::fail` has already logged the failure of a handler.
                    if matches!(outcome, Outcome::Refused(_)) {
                        log::warn!(target: LOG, "a stored message for the actor {} {key:?} has failed: {why}", A::NAME);
                    }
                    ended = Some(CallerlessOutcome::Stored(Attempt::Failed(why.clone(), cause)));
                }
                (Source::Stored { number, .. }, _) => {
                    change.mail.push(MailChange::Remove(*number));
                    ended = Some(CallerlessOutcome::Stored(Attempt::Done));
                }
                (Source::Call(_), Outcome::Done(_)) => {
                    if let Some((scoped, receipt)) = entry.scoped_key(key).zip(receipt.map(|it| *it)) {
                        let minutes = WAITING_MINUTES + self.limits.key_minutes - KEY_MINUTES;
                        // An actor that is not durable has no holds in the ledger, so extend the key's life in memory
                        // by the same time instead.
                        let unheld = if self.limits.is_durable { 0 } else { u64::from(minutes) };
                        self.dedup.keep(scoped, receipt.clone(), now + Duration::from_secs(60 * unheld));
                        let mut used = entry.used_key(scoped, receipt, minutes);
                        if !planted!(self.limits.mutant, KeysNotHeld) {
                            used.holds.push(Hold { holder: hash(A::NAME.as_bytes()), timer: None, minutes });
                        }
                        change.keyed = Some(used);
                    }
                }
                (Source::Call(_), _) => {}
            }
            if forgets {
                change.timers.extend(self.timers.of(key).map(|(name, _)| (name.clone(), None)));
            }
            let mut equals = HashMap::new();
            for (to_type, message) in sent {
                let repeats = (!matches!(entry.source, Source::Call(_)))
                    .then(|| *equals.entry(message.id).and_modify(|count| *count += 1).or_insert(0));
                change.mail.push(self.number(to_type, message, repeats));
            }
            change.timers.extend(timers);
            for (name, timer) in &mut change.timers {
                if let Some(timer) = timer {
                    timer.due_ms = self.timers.stored_time(key, name, timer.due, clock.to_machine_ms(timer.due));
                }
                self.timers.set((key.clone(), name.clone()), timer.clone());
            }
            changes.push(change);
        }
        if let Some(slot) = self.actors.get_mut(key) {
            (slot.mailbox, slot.used_at) = (Some(mailbox), now);
        }
        ended
    }

    /// Gives a new stored message its number and its id. For the handler of a timer or a stored message, `repeats` counts
    /// the equal messages that it has sent before.
    fn number(&mut self, to_type: &str, message: StoredMessage, repeats: Option<u64>) -> MailChange {
        self.sent += 1;
        let cause = message.id.to_le_bytes();
        let id = match repeats {
            // After a restore from a backup, that handler runs again, perhaps with other messages or in another order.
            // Equal messages must get equal ids then, so the id does not depend on the number.
            Some(repeats) => wide_hash(&[&cause, &repeats.to_le_bytes()]),
            // Hash both the cause and the message's number, because neither is unique by itself: a restored backup
            // repeats numbers, and a caller may reuse an idempotency key.
            None => wide_hash(&[
                &cause,
                [u64::from(self.number), self.epoch, self.sent].map(u64::to_le_bytes).as_flattened(),
            ]),
        };
        MailChange::Send(to_type.into(), (self.epoch, self.sent), StoredMessage { id, ..message })
    }

    /// Ends a turn. Returns whether the actor is still busy.
    pub(super) fn end_turn(&mut self, key: &str, state: State<A>) -> bool {
        self.turns -= 1;
        let Some(slot) = self.actors.get_mut(key) else { return false };
        slot.keep(state, &mut self.state_bytes);
        let mailbox = slot.mailbox.as_mut().filter(|mailbox| !mailbox.entries.is_empty());
        let is_busy = mailbox.map(|mailbox| mailbox.taken = 0).is_some();
        if !is_busy {
            self.fall_idle(key);
        }
        is_busy
    }

    /// Evicts the idle actors that were last used before `before`. An actor that is not durable stays while it has a
    /// timer.
    pub(super) fn rest(&mut self, before: Time) {
        let keeps_timer = |key: &Arc<str>| !self.limits.is_durable && self.timers.of(key).next().is_some();
        let rested =
            self.actors.extract_if(|key, slot| slot.mailbox.is_none() && slot.used_at < before && !keeps_timer(key));
        self.state_bytes -= rested.map(|(_, slot)| slot.bytes as usize).sum::<usize>();
        self.actors.shrink_to(2 * self.actors.len());
    }

    /// Ends the epoch. Returns the callers that still wait, each with whether its handler may have begun.
    pub(super) fn close(self) -> Vec<(Caller, bool)> {
        waiting_callers(&mut self.actors.values().filter_map(|slot| slot.mailbox.as_deref()))
    }

    fn fall_idle(&mut self, key: &str) {
        let Some(slot) = self.actors.get_mut(key) else { return };
        slot.mailbox = None;
        self.busy -= 1;
        // A durable actor stays until its deletion is stored, or a load would bring the old state back.
        if !self.limits.is_durable && matches!(slot.state, Some(State::New)) {
            self.actors.remove(key);
        }
    }

    fn change(&self, key: &Arc<str>, caller: Option<Caller>, outcome: Outcome) -> Change {
        Change::new((self.number, self.epoch), key.clone(), caller, outcome)
    }
}

impl<A: Actor> Slot<A> {
    /// Puts `state` into the slot, and updates `sum`, the total size of the shard's states.
    fn keep(&mut self, state: State<A>, sum: &mut usize) {
        *sum = *sum + state.bytes() - self.bytes as usize;
        (self.bytes, self.state) = (state.bytes() as u32, Some(state));
    }
}

/// Ends the shard's lease, so that turns which are still running stop at their next message or `await`. As a
/// destructor, this also runs when the node restarts.
impl<A: Actor> Drop for Shard<A> {
    fn drop(&mut self) {
        self.shard_lease.iter().for_each(|shard_lease| shard_lease.end());
    }
}

/// Turns a timer of the actor `key` into a stored message for that actor, with the same id.
fn as_received<A: Actor>(key: &str, timer: &Timer) -> Received {
    let body = stored_value::as_stored_message(timer.id, &timer.message).into();
    let message = StoredMessage { id: timer.id, from: String::new(), to: key.into(), body };
    Received { from_type: A::NAME.into(), message, parked: None }
}

// These two functions sort. As methods of the generic `Shard`, the sort would be compiled again for each type of actor.

/// Takes the stored timers, the earliest first.
fn take_timers(handover: &mut ShardRecords) -> Vec<((String, String), StoredTimer)> {
    let mut timers = Vec::from_iter(std::mem::take(&mut handover.timers));
    timers.sort_by_key(|(_, timer)| timer.due_ms);
    timers
}

fn waiting_callers(mailboxes: &mut dyn Iterator<Item = &Mailbox>) -> Vec<(Caller, bool)> {
    let entries = mailboxes.flat_map(|it| it.entries.iter().enumerate().map(|(at, entry)| (entry, at < it.taken)));
    let mut callers: Vec<_> = entries.filter_map(|(entry, is_taken)| Some((entry.caller()?, is_taken))).collect();
    callers.sort_by_key(|((sender, head), _)| (*sender, head.ticket.number));
    callers
}
