//! The actors of one shard in one epoch, with their mailboxes.

use super::HOLDS_LEVEL;
use super::clock::Clock;
use super::definition::Actor;
use super::fingerprint;
use super::holds::{Hold, ScopedKey};
use super::ledger::{Handover, Receipt, StoredTimer};
use super::memory::Memory;
use super::origin::{Origin, SURELY_HELD};
use super::settings::Limits;
use super::storage::{Caller, Change, UsedKey};
use super::tenure::Tenure;
use super::timers::{PAUSE_MAX, Timer, TimerFailed, Timers};
use super::turn::{BUDGET_USED, Handled, Input, OverBudget, State, Turn};
use super::wire::{Outcome, hash, mix};
use nodewright::Bytes;
use nodewright::component::Time;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of messages in one turn.
const TURN_MESSAGES_MAX: usize = 256;
/// Counted for each waiting message, beside its content.
const LETTER_BYTES: usize = 192;
/// A caller may retry with its idempotency key for 10 minutes, and that call may last 10 more.
const RETRY_MINUTES: u8 = 20;
/// A retry that begins in time may wait for its whole timeout before its key is looked up. One minute is for its way.
const WAITING_MINUTES: u8 = 11;

/// A message in a mailbox.
pub(super) struct Letter {
    pub(super) source: Source,
    pub(super) message: Arc<[u8]>,
    pub(super) deadline: Time,
    /// The holds for its idempotency key.
    pub(super) holds: Box<[Hold]>,
    /// See [`Chain::grace_ms`](super::wire::Chain::grace_ms).
    pub(super) grace_ms: Option<u32>,
}

pub(super) enum Source {
    Call(Caller),
    Timer { name: Arc<str>, id: u128 },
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
}

#[derive(Default)]
struct Mailbox {
    letters: VecDeque<Letter>,
    /// So many of the first letters are in the present turn.
    taken: usize,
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
    timers: Timers,
    memory: Memory,
}

impl<A: Actor> Shard<A> {
    pub(super) fn new(number: u16, epoch: u64, limits: Limits) -> Self {
        let (actors, timers, memory) = Default::default();
        Shard { number, epoch, limits, tenure: None, actors, busy: 0, turns: 0, mail_bytes: 0, timers, memory }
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

    pub(super) fn has_idle(&self) -> bool {
        self.actors.len() > self.busy
    }

    /// Returns the number of live actors, and the bytes in the mailboxes.
    pub(super) fn load(&self) -> (usize, usize) {
        (self.actors.len(), self.mail_bytes)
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

    pub(super) fn open(&mut self, tenure: Arc<Tenure>, mut handover: Handover, clock: Clock, now: Time) {
        handover.senders.retain(|_, _| !planted!(self.limits.mutant, OutcomesForgotten));
        handover.keyed.retain(|_, _| !planted!(self.limits.mutant, KeysForgotten));
        handover.timers.retain(|_, _| !planted!(self.limits.mutant, TimersForgotten));
        let mut timers = Vec::from_iter(std::mem::take(&mut handover.timers));
        timers.sort_by_key(|(_, timer)| timer.due_ms);
        for (rank, ((key, name), StoredTimer { id, due_ms, message })) in (0..).zip(timers) {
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
            mailbox.letters.push_back(letter);
            return planted!(self.limits.mutant, TurnsOverlap).then(|| key.into());
        }
        let key: Arc<str> = key.into();
        let earlier_timers = usize::from(letter.caller().is_none());
        let state = (!self.limits.is_durable).then_some(State::New);
        let slot = self.actors.entry(key.clone()).or_insert(Slot { state, mailbox: None, used_at: now });
        slot.mailbox = Some(Box::new(Mailbox { letters: [letter].into(), taken: 0 }));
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
            mailbox.expect("the actor has got a letter, and no turn since").letters.insert(at, letter);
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
            slot.state = Some(stored.map_or(State::New, |bytes| State::Stored(Box::new(bytes))));
        }
    }

    /// Prepares the turn of a busy actor. Letters that need no handler become `changes` at once.
    pub(super) fn next(
        &mut self,
        key: Arc<str>,
        stored_bytes: u64,
        stored_until: Time,
        clock: Clock,
        now: Time,
        changes: &mut Vec<Change>,
    ) -> Next<A> {
        loop {
            let (Some(slot), Some(tenure)) = (self.actors.get_mut(&key), &self.tenure) else { return Next::Nothing };
            let Some(mailbox) = &mut slot.mailbox else { return Next::Nothing };
            // A timer frees its room only after its calls have succeeded, so these always get room for their keys, and
            // a second budget for states.
            let is_of_timer =
                mailbox.letters.front().is_some_and(|it| it.holds.iter().any(|hold| hold.timer.is_some()));
            let is_full = stored_bytes > self.limits.stored_bytes.saturating_mul(1 + u64::from(is_of_timer));
            let settled = match mailbox.letters.front() {
                _ if slot.state.is_none() => return Next::Load,
                None => {
                    self.fall_idle(&key);
                    return Next::Nothing;
                }
                Some(letter) if letter.is_plain() => None,
                Some(Letter { source: Source::Call((sender, head)), message, .. }) => {
                    let no_room = || Outcome::Refused(format!("no room for an idempotency key, because {BUDGET_USED}"));
                    let refusal = (is_full && !is_of_timer && head.idempotency_key.is_some()).then(no_room);
                    self.memory.recall::<A>(*sender, head, &key, message).or(refusal).map(Some)
                }
                // A crash would undo the timer, or the state that its handler sees, but not what the handler does outside.
                Some(_) if slot.used_at >= stored_until && !planted!(self.limits.mutant, TimersUnstored) => {
                    return Next::Stored(slot.used_at);
                }
                // The actor has cancelled or replaced the timer since it fired.
                Some(Letter { source: Source::Timer { id, .. }, .. }) => {
                    self.timers.of(&key).all(|(_, timer)| timer.id != *id).then_some(None)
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
                    let over = (is_full && letter.caller().is_some()).then(|| Box::new(OverBudget { timers: sizes() }));
                    letter.input::<A>(self.limits.is_durable, over, now)
                };
                let inputs: VecDeque<Input> = mailbox.letters.front().into_iter().chain(plain).map(input).collect();
                invariant!(ONE_TURN, mailbox.taken == 0 && self.turns < self.busy, "{key:?} has a turn already");
                mailbox.taken = inputs.len();
                self.turns += 1;
                let state = slot.state.take().unwrap_or_default();
                return Next::Run(Box::new(Turn::new(self.number, key, tenure.clone(), state, inputs)));
            };
            let Some(letter) = mailbox.letters.pop_front() else { continue };
            slot.used_at = now;
            self.mail_bytes -= letter.bytes();
            let Some(outcome) = outcome else { continue };
            let mut change = self.change(&key, letter.caller(), outcome);
            // This run of the calling handler may fail too, so its holds begin now.
            if matches!(change.outcome, Outcome::Done(_))
                && let Some(scoped) = letter.scoped_key(&key).filter(|_| !letter.holds.is_empty())
            {
                // No ledger holds the keys of an actor that is not durable, so they must outlast a failing timer's pause.
                let must_last = !self.limits.is_durable && letter.holds.iter().any(|hold| hold.timer.is_some());
                let from = if must_last { now + PAUSE_MAX } else { now };
                change.keyed = self.memory.renew(scoped, from).map(|receipt| letter.used_key(scoped, receipt));
            }
            changes.push(change);
        }
    }

    pub(super) fn owns(&self, turn: &Turn<A>) -> bool {
        self.tenure.as_ref().is_some_and(|tenure| Arc::ptr_eq(tenure, turn.place().2))
    }

    /// Turns the results of a turn into `changes`. Only its first message can be a timer; returns the failure of that.
    pub(super) fn record(
        &mut self,
        key: &Arc<str>,
        results: Vec<Handled>,
        clock: Clock,
        level: u8,
        now: Time,
        changes: &mut Vec<Change>,
    ) -> Option<TimerFailed> {
        let mut mailbox = self.actors.get_mut(key)?.mailbox.take()?;
        let mut failure = None;
        for Handled { outcome, state, forgets, timers, fingerprint, is_interrupted } in results {
            let Some(letter) = mailbox.letters.pop_front() else { break };
            mailbox.taken -= 1;
            self.mail_bytes -= letter.bytes();
            let mut change = self.change(key, letter.caller(), outcome);
            change.state = if forgets { Some(None) } else { state.map(Some) };
            match (&letter.source, &change.outcome) {
                (Source::Timer { name, .. }, outcome @ (Outcome::Refused(why) | Outcome::Failed(why))) => {
                    // An actor that is not durable has lost the state for which the timer was meant.
                    // Without holds, later attempts would outlive their keys, and repeat the handler's calls for ever.
                    let is_wanted = self.limits.retries_timers || is_interrupted;
                    let may_repeat = is_wanted && self.limits.is_durable && level >= HOLDS_LEVEL;
                    let is_lost = !may_repeat && matches!(outcome, Outcome::Failed(_));
                    let retry_after = if is_lost || planted!(self.limits.mutant, FailedTimersDropped) {
                        change.timers.push((name.clone(), None));
                        None
                    } else {
                        self.timers.retry((key.clone(), name.clone()), now)
                    };
                    let (key, name) = (key.to_string(), name.to_string());
                    failure = Some(TimerFailed { actor: A::NAME, key, name, why: why.clone(), retry_after });
                }
                (Source::Timer { name, .. }, _) => change.timers.push((name.clone(), None)),
                (Source::Call(_), Outcome::Done(answer)) => {
                    if let Some((scoped, about)) = letter.scoped_key(key).zip(fingerprint) {
                        let receipt = Receipt { about, answer: answer.clone() };
                        // No ledger holds the keys of an actor that is not durable.
                        let minutes = if self.limits.is_durable { 0 } else { u64::from(WAITING_MINUTES) };
                        self.memory.keep(scoped, receipt.clone(), now + Duration::from_secs(60 * minutes));
                        let mut used = letter.used_key(scoped, receipt);
                        if used.holds.is_empty() && level >= HOLDS_LEVEL && !planted!(self.limits.mutant, KeysNotHeld) {
                            let holder = hash(A::NAME.as_bytes());
                            used.holds.push(Hold { holder, timer: None, minutes: WAITING_MINUTES });
                        }
                        change.keyed = Some(used);
                    }
                }
                (Source::Call(_), _) => {}
            }
            if forgets {
                change.timers.extend(self.timers.of(key).map(|(name, _)| (name.clone(), None)));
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
        failure
    }

    /// Ends a turn. Returns whether the actor is still busy.
    pub(super) fn end_turn(&mut self, key: &str, state: State<A>) -> bool {
        self.turns -= 1;
        let Some(slot) = self.actors.get_mut(key) else { return false };
        slot.state = Some(state);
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
        self.actors.retain(|key, slot| slot.mailbox.is_some() || slot.used_at >= before || keeps_timer(key));
        self.actors.shrink_to(2 * self.actors.len());
    }

    /// Ends the epoch. Returns the callers that still wait, each with whether its handler may have begun.
    pub(super) fn close(self) -> Vec<(Caller, bool)> {
        let mailboxes = self.actors.values().filter_map(|slot| slot.mailbox.as_ref());
        let letters =
            mailboxes.flat_map(|it| it.letters.iter().enumerate().map(|(at, letter)| (letter, at < it.taken)));
        let mut callers: Vec<_> = letters.filter_map(|(letter, is_taken)| Some((letter.caller()?, is_taken))).collect();
        callers.sort_by_key(|((sender, head), _)| (*sender, head.ticket.number));
        callers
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
        let (shard, epoch, key) = (self.number, self.epoch, key.clone());
        Change { shard, epoch, key, caller, outcome, state: None, timers: Vec::new(), keyed: None }
    }
}

/// Turns that are still running stop at their next message or wait, also when the node restarts.
impl<A: Actor> Drop for Shard<A> {
    fn drop(&mut self) {
        self.tenure.iter().for_each(|tenure| tenure.end());
    }
}

impl Letter {
    fn of_timer(name: Arc<str>, timer: &Timer) -> Self {
        let source = Source::Timer { name, id: timer.id };
        let message = timer.message[..].into();
        Letter { source, message, deadline: Time(u64::MAX), holds: Box::default(), grace_ms: None }
    }

    fn bytes(&self) -> usize {
        LETTER_BYTES + self.message.len() + size_of_val(&*self.holds)
    }

    fn caller(&self) -> Option<Caller> {
        if let Source::Call(caller) = self.source { Some(caller) } else { None }
    }

    /// Returns whether the letter is surely new.
    fn is_plain(&self) -> bool {
        matches!(&self.source, Source::Call((_, head)) if !head.may_have_twin())
    }

    fn scoped_key(&self, key: &str) -> Option<ScopedKey> {
        self.caller()?.1.idempotency_key.map(|id| (hash(key.as_bytes()), id))
    }

    fn used_key(&self, key: ScopedKey, receipt: Receipt) -> Box<UsedKey> {
        let about_at_level_2 = fingerprint::of_level_2(&self.message);
        Box::new(UsedKey { key, receipt, about_at_level_2, holds: self.holds.to_vec() })
    }

    /// Describes how the handler of this letter can come to run again.
    fn origin<A: Actor>(&self, now: Time) -> Arc<Origin> {
        let holder = hash(A::NAME.as_bytes());
        match &self.source {
            Source::Timer { id, .. } => Origin::new(&[], Hold { holder, timer: Some(*id as u64), minutes: 0 }, None),
            Source::Call((_, head)) => {
                let minutes = u8::try_from(self.deadline.since(now).as_secs().div_ceil(60)).unwrap_or(u8::MAX);
                let is_from_outside = head.idempotency_key.is_some() && self.holds.is_empty();
                let minutes = minutes.saturating_add(if is_from_outside { RETRY_MINUTES } else { 0 });
                let grace = self.grace_ms.map_or(SURELY_HELD, |ms| Duration::from_millis(ms.into()));
                // A retry with an idempotency key looks like a first call.
                let safe_until = head.may_have_twin().then(|| self.deadline + grace);
                Origin::new(&self.holds, Hold { holder, timer: None, minutes }, safe_until)
            }
        }
    }

    fn input<A: Actor>(&self, is_durable: bool, over_budget: Option<Box<OverBudget>>, now: Time) -> Input {
        let (id, wants_answer) = match &self.source {
            Source::Timer { id, .. } => (*id, false),
            Source::Call((sender, head)) => {
                let session = u128::from(mix(mix(sender.node.0) ^ sender.number.0));
                let id = session << 64 | u128::from(head.ticket.shard) << 48 | u128::from(head.ticket.number);
                (head.idempotency_key.unwrap_or(id), !head.is_tell)
            }
        };
        let has_idempotency_key = self.caller().is_some_and(|(_, head)| head.idempotency_key.is_some());
        let origin = (is_durable || has_idempotency_key).then(|| self.origin::<A>(now));
        let (message, deadline) = (self.message.clone(), self.deadline);
        let is_timer = self.caller().is_none();
        Input { message, id, deadline, is_timer, wants_answer, has_idempotency_key, origin, over_budget }
    }
}
