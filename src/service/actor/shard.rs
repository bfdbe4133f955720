//! The actors of one shard in one epoch, with their mailboxes.

use super::LOG;
use super::clock::Clock;
use super::definition::Actor;
use super::holds::{Hold, ScopedKey};
use super::inbox::Attempt;
use super::ledger::{Handover, StoredTimer};
use super::letter::{Letter, Source};
use super::mail::{MESSAGE_BYTES, MailChange, Received, StoredMessage};
use super::memory::Memory;
use super::settings::{KEY_MINUTES, Limits};
use super::storage::{Caller, Change};
use super::tenure::Tenure;
use super::timer_message;
use super::timers::{Timer, TimerFailed, Timers};
use super::turn::{Handled, Input, InputKind, OverBudget, State, Turn};
use super::wire::{Outcome, hash, wide_hash};
use nodewright::Bytes;
use nodewright::component::Time;
use nodewright::error::texts::BUDGET_USED;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of messages in one turn.
const TURN_MESSAGES_MAX: usize = 256;
/// A retry that begins in time may wait for its whole timeout before its key is looked up. One minute is for its way.
const WAITING_MINUTES: u32 = 11;
/// The longest pause between two attempts of a timer, on the nodes of any release.
const TIMER_PAUSE_MAX: Duration = Duration::from_secs(3600);
const NOT_RENEWED: &str = "Repeat it only within `key_life` of its first attempt";

/// What a turn depends on, beside its shard.
#[derive(Clone, Copy)]
pub(super) struct Conditions {
    /// The bytes that count against the budget.
    pub(super) stored_bytes: u64,
    /// All changes before this time are stored.
    pub(super) stored_until: Time,
    pub(super) uses_database: bool,
    /// Whether the log holds states, whose shipment would make room.
    pub(super) has_states: bool,
    /// The [depth](super::halt) that the messages of this turn inherit.
    pub(super) least_depth: u8,
}

/// The end of a message that has no caller.
pub(super) enum Uncalled {
    /// With the message to park, if the timer has failed too often. The first change removes the timer.
    TimerFailed(TimerFailed, Option<Box<Received>>),
    Stored(Attempt),
}

/// What the actors of a shard, or of all shards, take.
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
    /// Its stored state, for [`Shard::loaded`].
    Load,
    /// That the changes up to this time are stored.
    Stored(Time),
    /// That this change is stored, which is the result of no message.
    Store(Box<Change>),
    Run(Box<Turn<A>>),
    Nothing,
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
    letters: VecDeque<Letter>,
    /// So many of the first letters are in the present turn.
    taken: usize,
    /// The size of the letters.
    bytes: usize,
}

impl Mailbox {
    #[inline]
    fn insert(&mut self, at: usize, letter: Letter) {
        self.bytes += letter.bytes();
        self.letters.insert(at, letter);
    }

    #[inline]
    fn pop(&mut self) -> Option<Letter> {
        self.letters.pop_front().inspect(|letter| self.bytes -= letter.bytes())
    }
}

pub(super) struct Shard<A: Actor> {
    number: u16,
    epoch: u64,
    limits: Limits,
    /// `None` until the log has confirmed the epoch.
    tenure: Option<Arc<Tenure>>,
    /// The order of this map is never used, so a simulation stays repeatable.
    actors: HashMap<Arc<str>, Slot<A>>,
    busy: usize,
    turns: usize,
    mail_bytes: usize,
    state_bytes: usize,
    /// The number of stored messages that this epoch has sent.
    sent: u64,
    timers: Timers,
    memory: Memory,
}

impl<A: Actor> Shard<A> {
    pub(super) fn new(number: u16, epoch: u64, limits: Limits) -> Self {
        let (tenure, actors, busy, turns, mail_bytes, state_bytes, sent, timers, memory) = Default::default();
        Shard { number, epoch, limits, tenure, actors, busy, turns, mail_bytes, state_bytes, sent, timers, memory }
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(super) fn is_open(&self) -> bool {
        self.tenure.is_some()
    }

    pub(super) fn has_turns(&self) -> bool {
        self.turns > 0
    }

    /// Returns the greatest [depth](super::halt) among the messages of an actor.
    pub(super) fn depth(&self, key: &str) -> u8 {
        let mailbox: Option<&Mailbox> = self.actors.get(key).and_then(|slot| slot.mailbox.as_deref());
        mailbox.and_then(|it| it.letters.iter().map(|letter| letter.depth).max()).unwrap_or(0)
    }

    pub(super) fn has_idle(&self) -> bool {
        self.actors.len() > self.busy
    }

    pub(super) fn load(&self) -> Load {
        Load { actors: self.actors.len(), mail_bytes: self.mail_bytes, state_bytes: self.state_bytes }
    }

    pub(super) fn memory(&self) -> &Memory {
        &self.memory
    }

    pub(super) fn timers(&self) -> &Timers {
        &self.timers
    }

    /// See [`Timers::catch_up`].
    pub(super) fn catch_up(&mut self, clock: Clock, now: Time) {
        self.timers.catch_up(clock, now);
    }

    /// See [`Memory::expire`].
    pub(super) fn expire(&mut self, key: ScopedKey, listed_at: Time) {
        self.memory.expire(key, listed_at);
    }

    /// Returns the number of waiting messages, or `None` if the actor is not live.
    pub(super) fn waiting(&self, key: &str) -> Option<usize> {
        Some(self.actors.get(key)?.mailbox.as_ref().map_or(0, |mailbox| mailbox.letters.len()))
    }

    /// Returns the size of the messages that wait for an actor.
    pub(super) fn waiting_bytes(&self, key: &str) -> usize {
        self.actors.get(key).and_then(|slot| slot.mailbox.as_ref()).map_or(0, |mailbox| mailbox.bytes)
    }

    pub(super) fn open(&mut self, tenure: Arc<Tenure>, mut handover: Handover, clock: Clock, now: Time) {
        handover.senders.retain(|_, _| !planted!(self.limits.mutant, OutcomesForgotten));
        handover.keyed.retain(|_, _| !planted!(self.limits.mutant, KeysForgotten));
        handover.timers.retain(|_, _| !planted!(self.limits.mutant, TimersForgotten));
        for (rank, ((key, name), StoredTimer { id, due_ms, message })) in (0..).zip(take_timers(&mut handover)) {
            // This node's clock cannot name a time before its start, so ranks keep the order of overdue timers.
            let due = Some(clock.to_local(due_ms)).filter(|due| *due > now).unwrap_or(Time(rank).min(now));
            self.timers.set((key.into(), name.into()), Some(Timer { id, due, due_ms, is_inherited: true, message }));
        }
        Vec::from_iter(self.actors.keys().cloned()).iter().for_each(|key| self.put_timers_first(key, 0, now));
        (self.tenure, self.memory) = (Some(tenure), Memory::of(handover, now));
    }

    /// Adds a letter. Returns the key if the actor has become busy.
    pub(super) fn post(&mut self, key: &str, letter: Letter, now: Time) -> Option<Arc<str>> {
        self.mail_bytes += letter.bytes();
        if let Some(mailbox) = self.actors.get_mut(key).and_then(|slot| slot.mailbox.as_mut()) {
            mailbox.insert(mailbox.letters.len(), letter);
            return planted!(self.limits.mutant, TurnsOverlap).then(|| key.into());
        }
        let key: Arc<str> = key.into();
        let earlier_timers = usize::from(letter.kind == InputKind::Timer);
        let state = (!self.limits.is_durable).then_some(State::New);
        let slot = self.actors.entry(key.clone()).or_insert(Slot { state, mailbox: None, used_at: now, bytes: 0 });
        slot.mailbox.insert(Box::default()).insert(0, letter);
        self.busy += 1;
        self.put_timers_first(&key, earlier_timers, now);
        Some(key)
    }

    /// Inserts the due timers of a busy actor into its mailbox, behind `earlier_timers` and before all calls.
    ///
    /// A former owner may have run such a timer. A call that cancelled or replaced it would hide the effects of that run.
    fn put_timers_first(&mut self, key: &Arc<str>, earlier_timers: usize, now: Time) {
        for (at, (name, timer)) in (earlier_timers..).zip(self.timers.fire(key, now)) {
            let mailbox = self.actors.get_mut(key).and_then(|slot| slot.mailbox.as_mut());
            let letter = Letter::of_timer(name, &timer);
            self.mail_bytes += letter.bytes();
            mailbox.expect("the actor has got a letter, and no turn since").insert(at, letter);
        }
    }

    /// Returns the key and the time of the next timer.
    pub(super) fn next_timer(&self) -> Option<(&Arc<str>, Time)> {
        self.timers.first().map(|(name, timer)| (&name.0, timer.due))
    }

    /// Posts the message of the next timer, as [`Shard::post`] does.
    pub(super) fn fire_timer(&mut self, now: Time) -> Option<Arc<str>> {
        let ((key, name), timer) = self.timers.first()?;
        let (key, letter) = (key.clone(), Letter::of_timer(name.clone(), timer));
        self.timers.fire_first();
        self.post(&key, letter, now)
    }

    pub(super) fn loaded(&mut self, key: &str, stored: Option<Bytes>) {
        if let Some(slot) = self.actors.get_mut(key) {
            slot.keep(stored.map_or(State::New, |bytes| State::Stored(Box::new(bytes))), &mut self.state_bytes);
        }
    }

    /// Returns how long the calls that wait for an actor may still be repeated. A stored timer holds its keys by itself.
    pub(super) fn repeatable_for(&self, key: &str) -> Option<Duration> {
        let letters: &VecDeque<Letter> = &self.actors.get(key)?.mailbox.as_ref()?.letters;
        let minutes = |letter: &Letter| -> Option<u32> {
            let own: Option<u32> = letter.scoped_key(key).map(|_| self.limits.key_minutes);
            letter.holds.iter().map(|hold| hold.minutes).chain(own).max()
        };
        let calls =
            letters.iter().filter(|it| it.caller().is_some() && it.holds.iter().all(|hold| hold.timer.is_none()));
        calls.filter_map(minutes).max().map(|minutes| Duration::from_secs(60 * (u64::from(minutes) + 1)))
    }

    /// Refuses the calls that wait for an actor whose state cannot be loaded. Its other messages stay.
    pub(super) fn refuse_calls(&mut self, key: &Arc<str>, why: &str, changes: &mut Vec<Change>) {
        let Some(mailbox) = self.actors.get_mut(key).and_then(|slot| slot.mailbox.as_mut()) else { return };
        debug_assert!(mailbox.taken == 0, "an actor without its state has no turn");
        let (calls, others): (VecDeque<_>, _) = mailbox.letters.drain(..).partition(|it| it.caller().is_some());
        mailbox.letters = others;
        mailbox.bytes -= calls.iter().map(Letter::bytes).sum::<usize>();
        for letter in calls {
            self.mail_bytes -= letter.bytes();
            changes.push(self.change(key, letter.caller(), Outcome::Refused(why.into())));
        }
    }

    /// Prepares the turn of a busy actor. Letters that need no handler become `changes` at once.
    pub(super) fn next(
        &mut self,
        key: Arc<str>,
        Conditions { stored_bytes, stored_until, uses_database, has_states, least_depth }: Conditions,
        clock: Clock,
        now: Time,
        changes: &mut Vec<Change>,
    ) -> Next<A> {
        loop {
            let (Some(slot), Some(tenure)) = (self.actors.get_mut(&key), &self.tenure) else { return Next::Nothing };
            let Some(mailbox) = &mut slot.mailbox else { return Next::Nothing };
            // A timer frees its room only after its calls have succeeded, so these always get room for their keys, and
            // a second budget for states.
            let is_of_timer = mailbox.letters.front().is_some_and(Letter::has_key_of_timer);
            // So do stored messages, so that a circle of them drains.
            let is_stored = mailbox.letters.front().is_some_and(|it| it.kind == InputKind::Stored);
            let is_twice_full = stored_bytes > self.limits.stored_bytes.saturating_mul(2);
            let is_full =
                if is_of_timer || is_stored { is_twice_full } else { stored_bytes > self.limits.stored_bytes };
            let settled = match mailbox.letters.front() {
                None => {
                    self.fall_idle(&key);
                    return Next::Nothing;
                }
                Some(_) if slot.state.is_none() => return Next::Load,
                Some(letter) if letter.is_plain() => None,
                Some(Letter { source: Source::Stored { .. }, .. }) => None,
                Some(Letter { source: Source::Call((sender, head)), message, .. }) => {
                    let no_room = || {
                        Outcome::Refused(format!(
                            "no room for an idempotency key, because {BUDGET_USED}. {NOT_RENEWED}"
                        ))
                    };
                    let refusal = (is_full && !is_of_timer && head.idempotency_key.is_some()).then(no_room);
                    self.memory.recall::<A>(*sender, head, &key, message).or(refusal).map(Some)
                }
                // A crash would undo the timer, or the state that its handler sees, but not what the handler does outside.
                Some(_) if slot.used_at >= stored_until && !planted!(self.limits.mutant, TimersUnstored) => {
                    return Next::Stored(slot.used_at);
                }
                // The actor has cancelled or replaced the timer since it fired.
                Some(Letter { source: Source::Timer { id, name }, .. }) => {
                    self.timers.get(&key, name).is_none_or(|timer| timer.id != *id).then_some(None)
                }
            };
            let Some(outcome) = settled else {
                // After a crash, this timer must run again before anything changes the state that it has seen.
                if let Some(Letter { source: Source::Timer { name, .. }, .. }) = mailbox.letters.front()
                    && self.limits.is_durable
                    && !planted!(self.limits.mutant, TimersUnstored)
                    && let Some(timer) = self.timers.promote(&key, name, clock.logged.as_millis() as u64)
                {
                    let timers = vec![(name.clone(), Some(timer))];
                    let change = self.change(&key, None, Outcome::Done(Bytes::new()));
                    return Next::Store(Box::new(Change { timers, ..change }));
                }
                // The checks above depend on the letters before, so other letters than plain ones must come first.
                // So does the check of the budget, which needs the actor's timers.
                let more = if stored_bytes > self.limits.stored_bytes { 0 } else { TURN_MESSAGES_MAX - 1 };
                let plain = mailbox.letters.iter().skip(1).take(more).take_while(|it| it.is_plain());
                let sizes = || self.timers.of(&key).map(|(name, timer)| (name.clone(), timer.message.len())).collect();
                let input = |letter: &Letter| {
                    // A timer is an answered promise, and has no caller who could try again.
                    let is_timer = letter.kind == InputKind::Timer;
                    let own_bytes = if is_stored { MESSAGE_BYTES + key.len() + letter.message.len() } else { 0 };
                    // If stored messages alone fill the budget, only their handlers can make room.
                    let frees_no_state = uses_database && (has_states || !is_stored);
                    let over = || Box::new(OverBudget { timers: sizes(), own_bytes, frees_no_state });
                    let may_send = !(is_timer && is_twice_full);
                    let mut input: Input =
                        letter.input::<A>(&self.limits, (is_full && !is_timer).then(over), may_send, now);
                    input.depth = input.depth.max(least_depth);
                    input
                };
                let inputs: VecDeque<Input> = mailbox.letters.front().into_iter().chain(plain).map(input).collect();
                invariant!(ONE_TURN, mailbox.taken == 0 && self.turns < self.busy, "{key:?} has a turn already");
                mailbox.taken = inputs.len();
                self.turns += 1;
                let state = slot.state.take().unwrap_or_default();
                return Next::Run(Box::new(Turn::new(self.number, key, tenure.clone(), state, inputs)));
            };
            let Some(letter) = mailbox.pop() else { continue };
            slot.used_at = now;
            self.mail_bytes -= letter.bytes();
            let Some(outcome) = outcome else { continue };
            let mut change = self.change(&key, letter.caller(), outcome);
            // This run of the calling handler may fail too, so its holds begin now.
            if matches!(change.outcome, Outcome::Done(_))
                && let Some(scoped) = letter.scoped_key(&key).filter(|_| !letter.holds.is_empty())
            {
                // No ledger holds the keys of an actor that is not durable, so they must outlast a failing timer's pause.
                let must_last = !self.limits.is_durable && letter.has_key_of_timer();
                let from = if must_last { now + TIMER_PAUSE_MAX } else { now };
                change.keyed = self.memory.renew(scoped, from).map(|receipt| letter.used_key(scoped, receipt, 0));
            }
            changes.push(change);
        }
    }

    pub(super) fn owns(&self, turn: &Turn<A>) -> bool {
        self.tenure.as_ref().is_some_and(|tenure| Arc::ptr_eq(tenure, turn.place().2))
    }

    /// Turns the results of a turn into `changes`. Only its first message can lack a caller; returns the end of that.
    pub(super) fn record(
        &mut self,
        key: &Arc<str>,
        results: Vec<Handled>,
        clock: Clock,
        now: Time,
        changes: &mut Vec<Change>,
    ) -> Option<Uncalled> {
        let mut mailbox = self.actors.get_mut(key)?.mailbox.take()?;
        let mut ended = None;
        for Handled { outcome, state, forgets, timers, sent, receipt, cause } in results {
            let Some(letter) = mailbox.pop() else { break };
            mailbox.taken -= 1;
            self.mail_bytes -= letter.bytes();
            let mut change = self.change(key, letter.caller(), outcome);
            change.state = if forgets { Some(None) } else { state.map(Some) };
            match (&letter.source, &change.outcome) {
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
                    ended = Some(Uncalled::TimerFailed(failure, to_park.map(Box::new)));
                }
                (Source::Timer { name, .. }, _) => change.timers.push((name.clone(), None)),
                (Source::Stored { .. }, outcome @ (Outcome::Refused(why) | Outcome::Failed(why))) => {
                    // The turn has logged the failure of a handler.
                    if matches!(outcome, Outcome::Refused(_)) {
                        log::warn!(target: LOG, "a stored message for the actor {} {key:?} has failed: {why}", A::NAME);
                    }
                    ended = Some(Uncalled::Stored(Attempt::Failed(why.clone(), cause)));
                }
                (Source::Stored { number, .. }, _) => {
                    change.mail.push(MailChange::Remove(*number));
                    ended = Some(Uncalled::Stored(Attempt::Done));
                }
                (Source::Call(_), Outcome::Done(_)) => {
                    if let Some((scoped, receipt)) = letter.scoped_key(key).zip(receipt.map(|it| *it)) {
                        let minutes = WAITING_MINUTES + self.limits.key_minutes - KEY_MINUTES;
                        // No ledger holds the keys of an actor that is not durable.
                        let unheld = if self.limits.is_durable { 0 } else { u64::from(minutes) };
                        self.memory.keep(scoped, receipt.clone(), now + Duration::from_secs(60 * unheld));
                        let mut used = letter.used_key(scoped, receipt, minutes);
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
                let repeats = (!matches!(letter.source, Source::Call(_)))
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
            // A restored backup runs that handler again, perhaps with other messages or another order.
            Some(repeats) => wide_hash(&[&cause, &repeats.to_le_bytes()]),
            // A restored backup repeats numbers, and a caller may repeat a key.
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
        let mailbox = slot.mailbox.as_mut().filter(|mailbox| !mailbox.letters.is_empty());
        let is_busy = mailbox.map(|mailbox| mailbox.taken = 0).is_some();
        if !is_busy {
            self.fall_idle(key);
        }
        is_busy
    }

    /// Puts the idle actors to rest that were last used before `before`.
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
    /// Takes a state, and keeps the sum of the sizes.
    fn keep(&mut self, state: State<A>, sum: &mut usize) {
        *sum = *sum + state.bytes() - self.bytes as usize;
        (self.bytes, self.state) = (state.bytes() as u32, Some(state));
    }
}

/// Turns that are still running stop at their next message or wait, also when the node restarts.
impl<A: Actor> Drop for Shard<A> {
    fn drop(&mut self) {
        self.tenure.iter().for_each(|tenure| tenure.end());
    }
}

/// Turns a timer of the actor `key` into a stored message for that actor, with the same id.
fn as_received<A: Actor>(key: &str, timer: &Timer) -> Received {
    let body = timer_message::as_stored_message(timer.id, &timer.message).into();
    let message = StoredMessage { id: timer.id, from: String::new(), to: key.into(), body };
    Received { from_type: A::NAME.into(), message, parked: None }
}

// A sort inside of `Shard` would be compiled again for each type of actor.

/// Takes the stored timers, the earliest first.
fn take_timers(handover: &mut Handover) -> Vec<((String, String), StoredTimer)> {
    let mut timers = Vec::from_iter(std::mem::take(&mut handover.timers));
    timers.sort_by_key(|(_, timer)| timer.due_ms);
    timers
}

fn waiting_callers(mailboxes: &mut dyn Iterator<Item = &Mailbox>) -> Vec<(Caller, bool)> {
    let letters = mailboxes.flat_map(|it| it.letters.iter().enumerate().map(|(at, letter)| (letter, at < it.taken)));
    let mut callers: Vec<_> = letters.filter_map(|(letter, is_taken)| Some((letter.caller()?, is_taken))).collect();
    callers.sort_by_key(|((sender, head), _)| (*sender, head.ticket.number));
    callers
}
