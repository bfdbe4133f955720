//! One turn of one actor: runs the user's code for some messages, and catches its panics.
//!
//! A turn runs on a thread of the [pool](super::pool), and owns the actor's state meanwhile. It only returns results;
//! the shard applies and stores them.

use super::LOG;
use super::dedup::fingerprint_of;
use super::definition::{Actor, ActorContext, Contained, Effects, SendEffect, check_key, message_id};
use super::drain::ActiveTurn;
use super::encoding::{decode_exactly, split_version};
use super::lease::ShardLease;
use super::ledger::{RECORD_BYTES, Receipt, StoredMessage};
use super::origin::Origin;
use super::retries::Cause;
use super::settings::Actors;
use super::stored_messages::FullReceivers;
use super::stored_value::{self, STORED_MESSAGE};
use super::timers::Timer;
use super::waking::{Wait, Wakes};
use super::wire::{BODY_BYTES_MAX, CHANGE_BYTES_MAX, Outcome, records, wide_hash};
use nodewright::component::{Time, panic_text};
use nodewright::error::texts;
use nodewright::{Bytes, Encoding, EncodingError, NodeHandle};
use serde::de::IgnoredAny;
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The limit for a change together with the overhead of its timers in the command: the actor's key and
/// [`TIMER_NUMBERS_BYTES`] each. [`CHANGE_BYTES_MAX`] does not count that overhead.
const WRITE_BYTES_MAX: usize = 1000 << 10;
const TIMER_NUMBERS_BYTES: usize = 34;
/// Maximum length of the name of a timer.
const TIMER_NAME_BYTES_MAX: usize = 4096;
/// The shortest sleep for a deadline, so that an early alarm does not repeat at once.
const SLEEP_MIN: Duration = Duration::from_millis(1);

thread_local!(static ASK_DEPTH: Cell<u8> = const { Cell::new(0) });

/// Returns the [depth](super::drain) of an ask that this thread makes now.
pub(super) fn ask_depth() -> u8 {
    ASK_DEPTH.get()
}

/// The state of an actor between two turns.
#[derive(Default)]
pub(super) enum State<A: Actor> {
    /// The next message starts the actor.
    #[default]
    New,
    /// The encoded state, which the next message decodes. The box keeps this enum small: a node may have a million of
    /// them.
    Stored(Box<Bytes>),
    Live {
        actor: Contained<A>,
        is_stored: bool,
    },
    /// A live actor and its stored bytes, which spare the next turn an encoding. A turn unpacks this to `Live`.
    Saved(Box<(Contained<A>, Bytes)>),
}

impl<A: Actor> State<A> {
    /// Returns the stored size, as far as it is known.
    pub(super) fn bytes(&self) -> usize {
        match self {
            State::Stored(bytes) => bytes.len(),
            State::Saved(both) => both.1.len(),
            State::New | State::Live { .. } => 0,
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum InputKind {
    Call,
    Timer,
    Stored,
    Delete,
    Migrate,
}

pub(super) struct Input {
    pub(super) message: Arc<[u8]>,
    pub(super) id: u128,
    pub(super) deadline: Time,
    pub(super) kind: InputKind,
    pub(super) depth: u8,
    /// Whether the budget has room for the stored messages of this handler.
    pub(super) may_send: bool,
    pub(super) wants_answer: bool,
    pub(super) has_idempotency_key: bool,
    pub(super) origin: Option<Arc<Origin>>,
    pub(super) over_budget: Option<Box<OverBudget>>,
}

/// The budget of stored bytes is used up, and a message may not store more than it frees.
pub(super) struct OverBudget {
    /// The actor's timers, with the sizes of their messages.
    pub(super) timers: Vec<(Arc<str>, usize)>,
    /// The size of the stored message that is being handled.
    pub(super) own_bytes: usize,
    /// The old state may be in the database, where it takes none of the budget.
    pub(super) may_be_in_database: bool,
}

impl OverBudget {
    /// Returns the stored bytes that these changes of timers add, and those that they free.
    fn balance(&self, changes: &[(Arc<str>, Option<Timer>)], forgets: bool) -> (usize, usize) {
        let size = |name: &str, message: usize| RECORD_BYTES as usize + name.len() + message;
        let added = changes.iter().filter_map(|(name, timer)| Some(size(name, timer.as_ref()?.message.len())));
        let freed = self.timers.iter().filter(|(name, _)| forgets || changes.iter().any(|change| change.0 == *name));
        (added.sum(), self.own_bytes + freed.map(|(name, message)| size(name, *message)).sum::<usize>())
    }
}

/// The result of one message.
pub(super) struct Handled {
    pub(super) outcome: Outcome,
    /// The new encoded state of a durable actor, if it has changed.
    pub(super) state: Option<Bytes>,
    pub(super) forgets: bool,
    pub(super) timers: Vec<(Arc<str>, Option<Timer>)>,
    /// Each stored message, with the type of its receiver. Its id is provisional: a hash of its cause, sender, receiver
    /// and content.
    pub(super) sent: Vec<(&'static str, StoredMessage)>,
    /// The receipt, if the message has an idempotency key.
    pub(super) receipt: Option<Box<Receipt>>,
    /// Why the message has failed or was refused. It has no meaning after a success.
    pub(super) cause: Cause,
}

impl From<Outcome> for Handled {
    fn from(outcome: Outcome) -> Self {
        let (state, forgets, timers, sent, receipt) = Default::default();
        Handled { outcome, state, forgets, timers, sent, receipt, cause: Cause::Blocked }
    }
}

/// Why a handler that has begun has no result.
struct Failure {
    why: String,
    cause: Cause,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Failure { why, cause: Cause::Bug }
    }
}

impl Failure {
    fn temporary(why: impl Into<String>) -> Self {
        Failure { why: why.into(), cause: Cause::Temporary }
    }
}

/// What the component knows about a turn that it does not hold: its progress, its key and its lease.
pub(super) type TurnInfo = (ActiveTurn, Arc<str>, Arc<ShardLease>);

type Returned<A> = (Contained<A>, ActorContext<A>, <A as Actor>::Answer);

/// A handler that has begun.
struct Running<A: Actor> {
    future: Pin<Box<dyn Future<Output = Returned<A>> + Send>>,
    deadline: Option<Time>,
    /// Wakes a waiting handler at its deadline.
    alarm: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    wants_answer: bool,
    fingerprint: Option<u64>,
    origin: Option<Arc<Origin>>,
    over_budget: Option<Box<OverBudget>>,
    may_send: bool,
    full_receivers: Option<FullReceivers>,
    is_stored: bool,
}

impl<A: Actor> Running<A> {
    fn check_deadline(&self, node: &NodeHandle) -> Result<(), Failure> {
        if self.deadline.is_some_and(|deadline| deadline <= node.now()) {
            return Err(Failure::temporary(
                "it has passed its deadline: let it wait less, or raise `Actors::deadline`",
            ));
        }
        Ok(())
    }

    fn wake_at_deadline(&mut self, node: &NodeHandle, cx: &mut Context<'_>) {
        let Some(deadline) = self.deadline else { return };
        let alarm = self.alarm.get_or_insert_with(|| Box::pin(node.sleep(deadline.since(node.now()).max(SLEEP_MIN))));
        if alarm.as_mut().poll(cx).is_ready() {
            self.alarm = None;
            cx.waker().wake_by_ref();
        }
    }
}

pub(super) struct Turn<A: Actor> {
    shard: u16,
    key: Arc<str>,
    shard_lease: Arc<ShardLease>,
    state: State<A>,
    /// The encoded state of a durable actor before the next or the running message.
    saved: Option<Bytes>,
    inputs: VecDeque<Input>,
    /// Whether the first input is a timer or a stored message. No other input can be one.
    begins_without_caller: bool,
    /// The [depth](super::drain) of the input that has begun last; at first, that of the first input.
    depth: u8,
    full_receivers: Option<FullReceivers>,
    running: Option<Running<A>>,
    /// Exists once a handler has had to wait. That handler is the last of its turn.
    wait: Option<Arc<Wait>>,
    handled: Vec<Handled>,
}

impl<A: Actor> Turn<A> {
    pub(super) fn new(
        shard: u16,
        key: Arc<str>,
        shard_lease: Arc<ShardLease>,
        state: State<A>,
        inputs: VecDeque<Input>,
    ) -> Self {
        let handled = Vec::with_capacity(inputs.len());
        let (state, saved) = match state {
            State::Saved(both) => {
                let (actor, bytes) = *both;
                (State::Live { actor, is_stored: true }, Some(bytes))
            }
            other => (other, None),
        };
        let begins_without_caller: bool =
            inputs.front().is_some_and(|it| matches!(it.kind, InputKind::Timer | InputKind::Stored));
        let depth: u8 = inputs.front().map_or(0, |it| it.depth);
        Turn {
            shard,
            key,
            shard_lease,
            state,
            saved,
            inputs,
            begins_without_caller,
            depth,
            full_receivers: None,
            running: None,
            wait: None,
            handled,
        }
    }

    /// Sets the receivers that are full. The handler of a call or a timer fails if it sends a stored message to one.
    pub(super) fn avoid(&mut self, full_receivers: Option<FullReceivers>) {
        self.full_receivers = full_receivers;
    }

    pub(super) fn place(&self) -> (u16, &Arc<str>, &Arc<ShardLease>) {
        (self.shard, &self.key, &self.shard_lease)
    }

    pub(super) fn info(&self, start: Time) -> TurnInfo {
        (self.active(start), self.key.clone(), self.shard_lease.clone())
    }

    /// Describes this turn for a drain. If its handler has been suspended, the start of that wait replaces `start`.
    pub(super) fn active(&self, start: Time) -> ActiveTurn {
        let start: Time = self.wait.as_ref().map_or(start, |wait| wait.start());
        ActiveTurn { shard: self.shard, start, depth: self.depth }
    }

    pub(super) fn wait(&self) -> Option<&Arc<Wait>> {
        self.wait.as_ref()
    }

    /// Returns whether a handler waits for something. [`Turn::run`] continues it.
    pub(super) fn is_suspended(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.handled.iter().any(|it| matches!(it.outcome, Outcome::Failed(_)))
    }

    /// A handler that fails because the Tokio runtime `has_ended` is not at fault, and its timer or stored message must
    /// not be parked. So this marks such a failure as [`Cause::Blocked`]. Returns whether it has done so.
    pub(super) fn excuse_failure(&mut self, has_ended: impl FnOnce() -> bool) -> bool {
        // The failure of a start function is a refusal.
        let is_failure = |it: &&mut Handled| -> bool { matches!(it.outcome, Outcome::Failed(_) | Outcome::Refused(_)) };
        let failure = self.handled.first_mut().filter(is_failure).filter(|_| self.begins_without_caller && has_ended());
        failure.map(|it| it.cause = Cause::Blocked).is_some()
    }

    /// Returns the results so far, in the order of the inputs.
    pub(super) fn take_handled(&mut self) -> Vec<Handled> {
        std::mem::take(&mut self.handled)
    }

    pub(super) fn into_state(self) -> State<A> {
        match (self.state, self.saved) {
            (State::Live { actor, is_stored: true }, Some(bytes)) => State::Saved(Box::new((actor, bytes))),
            (other, _) => other,
        }
    }

    /// Continues the handler that waits. Otherwise, handles inputs until one waits or `until` has passed. Returns the
    /// present time.
    pub(super) fn run(
        &mut self,
        settings: &Actors<A>,
        node: &NodeHandle,
        wakes: &Arc<Wakes>,
        mut now: Time,
        until: Time,
    ) -> Time {
        if !self.is_suspended() {
            // Most handlers never wait, so their first poll has no waker. One that waits gets a second poll at once.
            now = self.handle_inputs(settings, node, now, until);
            if !self.is_suspended() {
                return now;
            }
        }
        let waker: Waker = self.wait.get_or_insert_with(|| wakes.begin_wait(now)).begin_poll();
        if self.shard_lease.is_valid(now) {
            _ = self.resume(settings, node, now, &mut Context::from_waker(&waker));
        } else {
            self.running.take().into_iter().for_each(drop_handler);
        }
        node.now()
    }

    fn handle_inputs(&mut self, settings: &Actors<A>, node: &NodeHandle, mut now: Time, until: Time) -> Time {
        let mut stored_bytes = 0;
        while self.shard_lease.is_valid(now)
            && let Some(input) = self.inputs.pop_front()
        {
            self.depth = input.depth;
            let begun: Result<Option<Handled>, String> = guarded(|| match input.kind {
                _ if input.deadline <= now => Err(texts::ACTOR_BUSY.into()),
                InputKind::Delete => Ok(Some(self.delete(settings))),
                InputKind::Migrate => self.migrate(settings, &input).map(Some),
                kind => match guarded(|| decode_message(settings, &input)) {
                    Ok(message) => {
                        self.running = Some(self.begin(settings, node, input, message, now)?);
                        Ok(None)
                    }
                    Err(why) if kind == InputKind::Stored => {
                        Ok(Some(Handled { cause: Cause::UnknownMessage, ..Outcome::Refused(why).into() }))
                    }
                    Err(why) => Err(why),
                },
            });
            self.handled.extend(begun.unwrap_or_else(|why| Some(Outcome::Refused(why).into())));
            let is_pending = self.resume(settings, node, now, &mut Context::from_waker(Waker::noop())).is_pending();
            stored_bytes += self.saved.as_ref().map_or(0, Bytes::len);
            now = node.now();
            if is_pending || now > until || stored_bytes > CHANGE_BYTES_MAX {
                break;
            }
        }
        now
    }

    fn delete(&mut self, settings: &Actors<A>) -> Handled {
        let has_state = match self.state {
            State::New => false,
            State::Live { is_stored, .. } => is_stored || !settings.limits.is_durable,
            State::Stored(_) | State::Saved(_) => true,
        };
        if !planted!(settings.limits.mutant, DeletedActorsLive) {
            (self.state, self.saved) = (State::New, None);
        }
        Handled { forgets: true, ..Outcome::found(has_state).into() }
    }

    /// Migrates a stored state without running a handler. A live actor needs nothing: its first message has stored the
    /// migrated state.
    fn migrate(&mut self, settings: &Actors<A>, input: &Input) -> Result<Handled, String> {
        let version = settings.limits.version;
        if records::<u128>(&input.message).next() != Some(version.into()) {
            return Err(format!("its host has version {version}: run this program on all hosts first"));
        }
        match (&mut self.state, &settings.codec) {
            (State::Stored(bytes), Some(codec)) if split_version(bytes).0 != version => {
                let state = codec.encode(&codec.decode(bytes, settings)?, settings)?;
                if state.len() > CHANGE_BYTES_MAX {
                    return Err(format!(
                        "the migrated state has {} bytes, and the limit is {CHANGE_BYTES_MAX}",
                        state.len()
                    ));
                }
                if input.over_budget.as_ref().is_some_and(|it| it.may_be_in_database || state.len() > bytes.len()) {
                    return Err(texts::BUDGET_USED.into());
                }
                **bytes = state.into();
                Ok(Handled { state: Some(Bytes::clone(bytes)), ..Outcome::found(true).into() })
            }
            _ => Ok(Outcome::found(false).into()),
        }
    }

    fn begin(
        &mut self,
        settings: &Actors<A>,
        node: &NodeHandle,
        input: Input,
        message: A::Message,
        now: Time,
    ) -> Result<Running<A>, String> {
        let fingerprint = input.has_idempotency_key.then(|| fingerprint_of(&input.message, &message));
        // If one of the next steps fails, the state stays as it is.
        match (&self.state, &settings.codec) {
            (State::Live { .. }, _) => {}
            (State::Stored(bytes), Some(codec)) => {
                let actor = codec.decode(bytes, settings)?;
                // If the loaded bytes are the baseline for detecting a change, then a migration, or a default that the
                // decoder has filled in, counts as one and is stored. Otherwise the baseline is encoded below.
                let is_migrated = split_version(bytes).0 != settings.limits.version;
                self.saved = (settings.limits.stores_first_state || is_migrated).then(|| Bytes::clone(bytes));
                self.state = State::Live { actor, is_stored: true };
            }
            _ => {
                let actor = guarded(|| Ok((settings.start)(&self.key))).map_err(|why: String| {
                    format!("the start function has failed for {} {:?}: {why}", A::NAME, self.key)
                })?;
                self.state = State::Live { actor: Contained::new(actor), is_stored: false };
            }
        }
        if let (State::Live { actor, .. }, Some(codec), None) = (&self.state, &settings.codec, &self.saved) {
            self.saved = Some(codec.encode(actor, settings)?.into());
        }
        let State::Live { mut actor, is_stored } = std::mem::take(&mut self.state) else { unreachable!("set above") };
        let node = input
            .origin
            .as_ref()
            .map_or_else(|| node.clone(), |origin| origin.handle(node, message_id::<A>(&self.key, input.id), now));
        let deadline = settings.limits.deadline.map(|time| now + time);
        let mut cx = ActorContext::new(self.key.clone(), input.id, node, settings.dependencies.clone(), deadline);
        let future = Box::pin(async move {
            let answer = actor.handle(message, &mut cx).await;
            (actor, cx, answer)
        });
        // Two actors that are both full and send to each other would deadlock. So the handler of a stored message may
        // send even to a full receiver.
        let full_receivers = self.full_receivers.clone().filter(|_| input.kind != InputKind::Stored);
        let Input { wants_answer, origin, over_budget, may_send, .. } = input;
        Ok(Running {
            future,
            deadline,
            alarm: None,
            wants_answer,
            fingerprint,
            origin,
            over_budget,
            may_send,
            full_receivers,
            is_stored,
        })
    }

    fn resume(&mut self, settings: &Actors<A>, node: &NodeHandle, now: Time, cx: &mut Context<'_>) -> Poll<()> {
        let Some(mut running) = self.running.take() else { return Poll::Ready(()) };
        let _entered = running.origin.as_ref().map(|origin| origin.enter(&self.shard_lease, now));
        let outer_depth: u8 = ASK_DEPTH.replace(self.depth.saturating_add(1));
        let polled: Result<Option<Handled>, Failure> = guarded(|| {
            running.deadline.take_if(|_| planted!(settings.limits.mutant, LateHandlersStore));
            running.check_deadline(node)?;
            let polled = running.future.as_mut().poll(cx);
            // The handler may have blocked.
            running.check_deadline(node)?;
            match polled {
                Poll::Ready(returned) => self.finish(settings, node, returned, &running).map(Some),
                Poll::Pending => Ok(None),
            }
        });
        ASK_DEPTH.set(outer_depth);
        match polled {
            Ok(Some(handled)) => self.handled.push(handled),
            Ok(None) => {
                running.wake_at_deadline(node, cx);
                self.running = Some(running);
            }
            Err(failure) => {
                self.fail(failure, running.is_stored);
                drop_handler(running);
            }
        }
        if self.is_suspended() { Poll::Pending } else { Poll::Ready(()) }
    }

    fn finish(
        &mut self,
        settings: &Actors<A>,
        node: &NodeHandle,
        returned: Returned<A>,
        running: &Running<A>,
    ) -> Result<Handled, Failure> {
        let (actor, cx, value) = returned;
        let (local_id, Effects { failure, forgets, timers: timer_effects, sent }) = cx.into_effects();
        failure.map_or(Ok(()), |why| Err(Failure::temporary(why)))?;
        let address = |effect| self.address(settings, running, local_id, effect);
        let sent: Vec<(&str, StoredMessage)> = sent.into_iter().map(address).collect::<Result<_, Failure>>()?;
        let sent_bytes: usize = sent.iter().map(|(_, message)| message.bytes()).sum();
        let answer = match running.wants_answer {
            true => limited("the answer", A::ENCODING.to_bytes(&value))?.into(),
            false => Bytes::new(),
        };
        let mut receipt = running.fingerprint.map(|about| Box::new(Receipt { about, answer: answer.clone() }));
        let (mut timers, mut timer_bytes, mut frame_bytes) = (Vec::new(), 0, 0);
        for (name, effect) in timer_effects {
            // The write that later removes the timer contains its name, perhaps beside a state of the maximum size. It
            // must still fit into a command.
            if effect.is_some() && name.len() > TIMER_NAME_BYTES_MAX {
                return Err(format!(
                    "a timer's name has {} bytes, and the limit is {TIMER_NAME_BYTES_MAX}",
                    name.len()
                )
                .into());
            }
            let timer = effect.map(|(after, message)| {
                // A handler that runs again for one message gives its timers the same ids.
                let id = wide_hash(&[&local_id.to_le_bytes(), name.as_bytes()]);
                let encoded = match settings.limits.is_durable {
                    true => stored_value::encode(A::ENCODING, id, &message),
                    false => A::ENCODING.to_bytes(&message),
                };
                let message = Bytes::from(limited("a timer's message", encoded)?);
                timer_bytes += name.len() + message.len();
                Ok::<_, String>(Timer { id, due: node.now() + after, due_ms: 0, is_inherited: false, message })
            });
            let timer = timer.transpose()?;
            let numbers = if timer.is_some() { TIMER_NUMBERS_BYTES } else { name.len() + 5 };
            frame_bytes += self.key.len() + numbers;
            timers.push((name, timer));
        }
        let mut state = None;
        if let (Some(codec), Some(before)) = (&settings.codec, &self.saved) {
            let after = if forgets { Vec::new() } else { codec.encode(&actor, settings)? };
            // If the handler has set a timer or sent a message, even an unchanged first state is stored. The start
            // function may return another state next time, but each run of a timer must see the same.
            let goes_on = timers.iter().any(|(_, timer)| timer.is_some()) || !sent.is_empty();
            let keeps_first = || settings.limits.stores_first_state || goes_on && has_fields(split_version(&after).1);
            let has_changed = !forgets && (after != *before || !running.is_stored && keeps_first());
            let is_written = has_changed || forgets || goes_on || !timers.is_empty() || running.fingerprint.is_some();
            let bytes = after.len() + answer.len() + timer_bytes + sent_bytes;
            if let Some(receipt) = receipt.as_mut().filter(|_| A::ENCODING == Encoding::Compact && !answer.is_empty()) {
                // This adds a few hundred bytes at most, which fit between our limit and that of the log.
                receipt.answer = stored_value::kept_answer(&answer, &value).into();
            }
            let bytes = if bytes + frame_bytes > WRITE_BYTES_MAX { bytes + frame_bytes } else { bytes };
            if is_written && bytes > CHANGE_BYTES_MAX {
                return Err(format!(
                    "state, answer, timers and stored messages have {bytes} bytes, and the limit is {CHANGE_BYTES_MAX}: \
                     use more keys"
                ).into());
            }
            let (old_bytes, new_bytes) = match &running.over_budget {
                _ if !running.is_stored && has_changed => (0, RECORD_BYTES as usize + self.key.len() + after.len()),
                Some(budget) if budget.may_be_in_database => (0, if has_changed { after.len() } else { 0 }),
                _ if running.is_stored => (before.len(), after.len()),
                _ => (0, 0),
            };
            if let Some(budget) = &running.over_budget
                && let (added, freed) = budget.balance(&timers, forgets)
                && added + sent_bytes + new_bytes > freed + old_bytes
            {
                // With a database, the next shipment makes room.
                let cause = if budget.may_be_in_database { Cause::Blocked } else { Cause::Temporary };
                return Err(Failure { why: texts::BUDGET_USED.into(), cause });
            }
            state = has_changed.then(|| Bytes::from(after));
        }
        (self.state, self.saved) = match forgets {
            true => (State::New, None),
            false => (
                State::Live { actor, is_stored: running.is_stored || state.is_some() },
                state.clone().or(self.saved.take()),
            ),
        };
        Ok(Handled { state, forgets, timers, sent, receipt, ..Outcome::Done(answer).into() })
    }

    /// Validates a stored message that the handler has sent, and gives it its provisional id.
    fn address(
        &self,
        settings: &Actors<A>,
        running: &Running<A>,
        id: u128,
        (to_type, to, body): SendEffect,
    ) -> Result<(&'static str, StoredMessage), Failure> {
        if !settings.limits.is_durable {
            let why = "only durable actors can send stored messages: add `.durable()`, or use `tell_async`";
            return Err(why.to_owned().into());
        }
        if !settings.receivers.contains_key(to_type) {
            let why = format!("it has sent a stored message to '{to_type}': add `Actors::sends_to` for that type");
            return Err(why.into());
        }
        if !running.may_send {
            return Err(Failure::temporary(texts::BUDGET_USED));
        }
        if running.full_receivers.as_ref().is_some_and(|full| full.contains(&(to_type.to_owned(), to.clone()))) {
            let why = texts::busy(format_args!(
                "the stored messages that wait for {to_type} {to:?} have used their share of `Actors::stored_bytes`; \
                 try again when that actor has caught up"
            ));
            return Err(Failure { why, cause: Cause::Blocked });
        }
        check_key(&to).map_err(|why| format!("for a stored message, {why}"))?;
        let content = body.as_ref().map_or(0, |(_, content)| *content).to_le_bytes();
        let body = limited("a stored message", body.map(|(bytes, _)| bytes))?.into();
        let [from_type, from] = [A::NAME, &self.key].map(str::as_bytes);
        let id = wide_hash(&[&id.to_le_bytes(), from_type, from, to_type.as_bytes(), to.as_bytes(), &content]);
        Ok((to_type, StoredMessage { id, from: self.key.to_string(), to, body }))
    }

    /// Records a failed message, and rolls the actor back to its state before that message. If that state is not
    /// stored, the next message starts a new actor.
    fn fail(&mut self, Failure { why, cause }: Failure, is_stored: bool) {
        self.state = self.saved.take().filter(|_| is_stored).map_or(State::New, |it| State::Stored(Box::new(it)));
        let then = if is_stored { "its stored state" } else { "its first state" };
        let why = format!("the actor {} {:?} restarts from {then}: {why}", A::NAME, self.key);
        log::warn!(target: LOG, "{why}");
        self.handled.push(Handled { cause, ..Outcome::Failed(why).into() });
    }
}

fn decode_message<A: Actor>(settings: &Actors<A>, input: &Input) -> Result<A::Message, String> {
    let message = match A::ENCODING {
        encoding if input.kind == InputKind::Timer && settings.limits.is_durable => {
            stored_value::decode(encoding, input.id, &input.message)
        }
        encoding if input.kind == InputKind::Stored => stored_value::decode(encoding, STORED_MESSAGE, &input.message),
        // A field that this program does not know may change what the message means.
        _ if settings.limits.is_durable => decode_exactly::<A>(&input.message),
        encoding => encoding.from_bytes(&input.message),
    };
    message.map_err(|why| {
        format!("on the actor's node, the message {why}: compare `Message` and `ENCODING` in both programs")
    })
}

/// Drops a handler and catches a panic of its destructors, which would otherwise end the job and lose the turn.
fn drop_handler<A: Actor>(running: Running<A>) {
    let _ = catch_unwind(AssertUnwindSafe(|| drop(running)));
}

/// Returns whether an encoded state has any content. An actor that only runs timers has none, and should leave no state
/// behind.
fn has_fields(state: &[u8]) -> bool {
    let fields = Encoding::SelfDescribing.from_bytes::<Option<BTreeMap<String, IgnoredAny>>>(state);
    !fields.is_ok_and(|fields| fields.is_none_or(|fields| fields.is_empty()))
}

/// Checks the size of an encoded value. `what` names it in the error.
pub(super) fn limited(what: &str, encoded: Result<Vec<u8>, EncodingError>) -> Result<Vec<u8>, String> {
    match encoded.map_err(|why| format!("{what} {why}"))? {
        bytes if bytes.len() <= BODY_BYTES_MAX => Ok(bytes),
        bytes => Err(format!("{what} has {} bytes, and the limit is {BODY_BYTES_MAX}", bytes.len())),
    }
}

fn guarded<T, E: From<String>>(run: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    catch_unwind(AssertUnwindSafe(run))
        .unwrap_or_else(|panic| Err(format!("it panicked: {}", panic_text(&*panic)).into()))
}
