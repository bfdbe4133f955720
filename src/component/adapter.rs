//! The adapter between a driver and a component. It turns type-erased inputs into typed ones, holds calls back until
//! the component is ready, and lets a model checker copy and compare components. Message headers are decoded only here.

use super::call::{AnyCall, OpenCalls};
use super::context::{Context, ContextState, shown};
use super::effect::{Erased, Outbox, ReplyTo, StreamId, Token};
use super::input::{
    Delivered, DeliveredBatch, DiskDone, Input, LoadSample, Progress, RequestNumber, StartInfo, StreamInput, Target,
};
use super::lost::Undecodable;
use super::members::{Members, PeerChange, Suspicion};
use super::timers::{NamedTimers, TimerId};
use super::{Manifest, NetComponent};
use crate::base::codec::{Batch, Items, take_head};
use crate::base::encoding::from_compact;
use crate::base::error::{CallError, Fault};
use crate::base::event::AnyEvent;
use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
use crate::base::time::Time;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::io;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, PoisonError};

/// The timer for the earliest deadline of the *parked* calls, which wait until the component is ready. Its id cannot
/// collide with those of the component's timers, which are numbered from 0.
pub(super) const PARKED_DEADLINE: TimerId = TimerId(u64::MAX);
/// Maximum number of parked calls. Further calls are answered with `NotReady` at once.
const PARKED_MAX: usize = 4096;

/// A component's state in human-readable form, as names and values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inspection {
    /// Names and values, in the component's order.
    pub rows: Vec<(String, String)>,
    members: Members,
}

impl Inspection {
    /// Returns the members as the component sees them, so that rows can show names.
    pub(crate) fn members(&self) -> Members {
        self.members.clone()
    }

    /// Adds a row.
    pub fn row(&mut self, name: impl Into<String>, value: impl ToString) {
        self.rows.push((name.into(), value.to_string()));
    }
}

/// A type-erased component. Drivers run components through this trait.
pub trait AnyComponent: Send {
    /// The component's manifest.
    fn manifest(&self) -> &Manifest;
    /// Passes one input to the component.
    ///
    /// # Errors
    /// The component's fault.
    fn step(&mut self, item: ErasedInput, now: Time, out: &mut dyn Outbox) -> Result<(), Fault>;
    /// Ends a run of inputs.
    ///
    /// # Errors
    /// The component's fault.
    fn flush(&mut self, now: Time, out: &mut dyn Outbox) -> Result<(), Fault>;
    /// Refuses the calls that are waiting for the component to become ready. The driver calls this method
    /// before it drops a component that failed.
    fn abandon(&mut self, out: &mut dyn Outbox);
    /// How many messages were dropped because they did not decode.
    #[cfg(feature = "lab")]
    fn malformed(&self) -> u64;
    /// Returns how many messages of the last block or delivered batch were handled. After a failed step, this is the
    /// index of the message that caused the failure.
    fn handled(&self) -> u32;
}

/// Erases a component's types.
pub struct Adapter<C: NetComponent> {
    component: C,
    manifest: Manifest,
    state: ContextState<C>,
    members: Members,
    me: Incarnation,
    malformed: u64,
    handled: u32,
    consumed: BTreeMap<Kind, u64>,
    parked: ParkedCalls,
}

impl<C: NetComponent> Adapter<C> {
    /// Wraps `component`; its randomness comes from `seed`.
    pub fn new(component: C, seed: u64) -> Self {
        let manifest = component.manifest();
        Adapter {
            component,
            manifest,
            state: ContextState {
                timers: NamedTimers::new(),
                ended: None,
                next_token: 0,
                next_stream: 1,
                requested: BTreeMap::new(),
                waiting: OpenCalls::default(),
                rng: fastrand::Rng::with_seed(seed),
                scratch: Vec::new(),
            },
            members: Members::default(),
            me: Incarnation::new(NodeId(0), 0),
            malformed: 0,
            handled: 0,
            consumed: BTreeMap::new(),
            parked: ParkedCalls::default(),
        }
    }

    /// The component itself, for tests and checkers.
    #[cfg(feature = "lab")]
    pub fn component(&self) -> &C {
        &self.component
    }

    /// Returns the component's description of its state.
    pub fn inspect(&self) -> Inspection {
        let mut inspection = Inspection { rows: Vec::new(), members: self.members.clone() };
        self.component.inspect(&mut inspection);
        inspection
    }

    /// Returns the component's description of a message.
    pub fn explain(&self, message: MessageId) -> Option<String> {
        self.component.explain(message, &self.members)
    }

    fn with_context(
        &mut self,
        now: Time,
        out: &mut dyn Outbox,
        run: impl FnOnce(&mut C, &mut Context<'_, C>, &mut u32) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut cx = Context { out, state: &mut self.state, me: self.me, now, members: &self.members };
        self.handled = 0;
        run(&mut self.component, &mut cx, &mut self.handled)
    }

    fn messages(
        &mut self,
        from: Incarnation,
        block: bytes::Bytes,
        now: Time,
        out: &mut dyn Outbox,
    ) -> Result<(), Fault> {
        let (name, mut malformed) = (self.manifest.name, 0);
        let result = self.with_context(now, out, |component, cx, handled| {
            let (mut items, mut first_malformed) = (Items::new(&block), None);
            for (at, item) in items.by_ref() {
                match take_head::<C::Message>(item) {
                    Some((head, body)) => {
                        let body = block.slice(at + body..at + item.len());
                        cx.out.show_received(from, &|| shown(&head));
                        component.handle(Input::Message { from, head, body }, cx)?;
                    }
                    None => {
                        malformed += 1;
                        first_malformed.get_or_insert(item);
                    }
                }
                *handled += 1;
            }
            malformed += u64::from(items.malformed());
            if malformed > 0 {
                let why = first_malformed.and_then(|item| from_compact::<C::Message>(item).err());
                let why = why.unwrap_or_else(|| "the block ends inside a message".into());
                let kind = std::any::type_name::<C::Message>();
                cx.publish(Undecodable { component: name, origin: from, kind, version: None, count: malformed, why });
            }
            Ok(())
        });
        self.malformed += malformed;
        result
    }

    /// Passes the parked calls to the component if it is ready now. Returns whether any call was passed.
    fn unpark(&mut self, now: Time, out: &mut dyn Outbox) -> bool {
        let mut any = false;
        while !self.parked.is_empty() && self.component.is_ready() {
            let Some((call, reply_to, deadline)) = self.parked.next(out) else { break };
            // If the parked call panics, the driver reads `handled` to find the message that caused the failure. The
            // previous input was handled completely, so mark all its messages as handled: only the call is lost.
            self.handled = u32::MAX;
            any = true;
            let mut cx = Context { out: &mut *out, state: &mut self.state, me: self.me, now, members: &self.members };
            call.open(&mut self.component, reply_to, deadline, &mut cx);
        }
        any
    }

    fn take(&mut self, item: ErasedInput, now: Time, out: &mut dyn Outbox) -> Result<(), Fault> {
        let input = match item {
            ErasedInput::Messages { from, block } => return self.messages(from, block, now, out),
            ErasedInput::Delivered(delivered) => {
                *self.consumed.entry(delivered.via).or_insert(0) += delivered.batch.run().len() as u64;
                return self.with_context(now, out, |component, cx, handled| {
                    for (index, body) in delivered.batch.iter().enumerate() {
                        let id = MessageId { index: delivered.id.index + index as u32, ..delivered.id };
                        let delivered = Delivered {
                            id,
                            via: delivered.via,
                            stamp: &delivered.stamp,
                            body,
                            batch: &delivered.batch,
                        };
                        component.handle(Input::Delivered(delivered), cx)?;
                        *handled += 1;
                    }
                    Ok(())
                });
            }
            ErasedInput::Started(start_info) => {
                self.me = start_info.me;
                return self
                    .with_context(now, out, |component, cx, _| component.handle(Input::Started(&start_info), cx));
            }
            ErasedInput::Event(event) => {
                if let Some(suspicion) = event.get::<Suspicion>() {
                    self.members.suspect(suspicion);
                    if !self.manifest.subscribes.contains(&event.event_type()) {
                        return Ok(());
                    }
                }
                return self.with_context(now, out, |component, cx, _| component.handle(Input::Event(&event), cx));
            }
            ErasedInput::Peer(change) => {
                self.state.ended = self.members.apply(&change);
                let result = self.with_context(now, out, |component, cx, _| component.handle(Input::Peer(&change), cx));
                self.state.ended = None;
                return result;
            }
            ErasedInput::Call { call, reply_to, deadline } => {
                self.handled = 0;
                if !self.component.is_ready() {
                    self.parked.add(call, reply_to, deadline, out);
                    return Ok(());
                }
                let mut cx = Context { out, state: &mut self.state, me: self.me, now, members: &self.members };
                call.open(&mut self.component, reply_to, deadline, &mut cx);
                return Ok(());
            }
            ErasedInput::Timer(PARKED_DEADLINE) => {
                self.parked.expire(now, out);
                return Ok(());
            }
            ErasedInput::Timer(id) => match self.state.timers.remove(id) {
                Some(signal) => Input::Signal(signal),
                None => return Ok(()), // cancelled or replaced after it fired
            },
            ErasedInput::Done { token, done } => {
                let value = done.ok_or_else(|| CallError::Failed("the job panicked".into()));
                return self.take(ErasedInput::Reply { token, value }, now, out);
            }
            ErasedInput::Inspect(reply_to) => {
                let mut inspection = self.inspect();
                if self.malformed > 0 {
                    inspection.row("malformed messages dropped", self.malformed);
                }
                if !self.parked.is_empty() {
                    inspection.row("calls waiting until it is ready", self.parked.len());
                }
                out.reply(reply_to, Box::new(inspection));
                return Ok(());
            }
            ErasedInput::Explain(message, reply_to) => {
                out.reply(reply_to, Box::new(self.explain(message)));
                return Ok(());
            }
            ErasedInput::ExplainRequest(request, reply_to) => {
                out.reply(reply_to, Box::new(self.component.explain_request(&request)));
                return Ok(());
            }
            ErasedInput::Request { from, target, batch } => Input::Request { from, target, batch },
            ErasedInput::Progress(progress) => Input::Progress(progress),
            ErasedInput::Reply { token, value } => match self.state.waiting.take(token) {
                Some(then) => Input::Signal(then.signal(value)),
                None => return Ok(()), // see `Context::call_and_forget`
            },
            ErasedInput::Disk { token, result } => Input::Disk { token, result },
            ErasedInput::Stream { id, input } => Input::Stream { id, input },
            ErasedInput::Credit { incarnation, bytes } => Input::Credit { incarnation, bytes },
            ErasedInput::Consumed { channel, bytes } => Input::Consumed { channel, bytes },
            ErasedInput::Load(sample) => Input::Load(sample),
            ErasedInput::Stop => {
                self.parked.refuse_all(&CallError::Stopping, out);
                Input::Stop
            }
        };
        self.with_context(now, out, |component, cx, _| component.handle(input, cx))
    }
}

impl<C: NetComponent> AnyComponent for Adapter<C> {
    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    #[cfg(feature = "lab")]
    fn malformed(&self) -> u64 {
        self.malformed
    }

    fn handled(&self) -> u32 {
        self.handled
    }

    fn step(&mut self, item: ErasedInput, now: Time, out: &mut dyn Outbox) -> Result<(), Fault> {
        self.take(item, now, out)?;
        self.unpark(now, out);
        Ok(())
    }

    fn flush(&mut self, now: Time, out: &mut dyn Outbox) -> Result<(), Fault> {
        let channel = self.manifest.kind();
        for (via, bytes) in std::mem::take(&mut self.consumed) {
            out.consumed(via, channel, bytes);
        }
        self.with_context(now, out, |component, cx, _| component.flush(cx))?;
        if self.unpark(now, out) {
            // The flush made the component ready, so flush the effects of the parked calls too.
            self.with_context(now, out, |component, cx, _| component.flush(cx))?;
        }
        Ok(())
    }

    fn abandon(&mut self, out: &mut dyn Outbox) {
        self.parked.refuse_all(&CallError::NotReady, out);
    }
}

/// Shows the component's name and the node's incarnation.
impl<C: NetComponent> std::fmt::Debug for Adapter<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Adapter({} of {})", self.manifest.name, self.me)
    }
}

/// The first input of an incarnation.
impl From<StartInfo> for ErasedInput {
    fn from(start_info: StartInfo) -> Self {
        ErasedInput::Started(start_info)
    }
}

/// A type-erased input. The [`Adapter`](super::Adapter) restores its types.
#[derive(Debug)]
pub enum ErasedInput {
    /// See [`Input::Started`](super::Input::Started).
    Started(StartInfo),
    /// A block of messages from the same component on another node.
    Messages {
        /// The sender.
        from: Incarnation,
        /// The block: see [`crate::base::codec`].
        block: Bytes,
    },
    /// See [`Input::Request`](super::Input::Request).
    Request {
        /// The requesting component.
        from: Kind,
        /// The receivers.
        target: Target,
        /// The messages.
        batch: Batch,
    },
    /// A batch delivered on this component's channel.
    Delivered(DeliveredBatch),
    /// See [`Input::Progress`](super::Input::Progress).
    Progress(Progress),
    /// See [`Input::Event`](super::Input::Event).
    Event(AnyEvent),
    /// A timer has fired.
    Timer(TimerId),
    /// A [typed call](super::call).
    Call {
        /// The type-erased call.
        call: AnyCall,
        /// The receiver of the answer.
        reply_to: ReplyTo,
        /// The caller's deadline, in the node's time.
        deadline: Time,
    },
    /// The answer to a call of this component, which becomes an
    /// [`Input::Signal`](super::Input::Signal).
    Reply {
        /// The call's token.
        token: Token,
        /// The answer.
        value: Result<Erased, CallError>,
    },
    /// A job is done.
    Done {
        /// The job's token.
        token: Token,
        /// The job's result; `None` if the job panicked.
        done: Option<Erased>,
    },
    /// See [`Input::Disk`](super::Input::Disk).
    Disk {
        /// The operation's token.
        token: Token,
        /// Its result.
        result: io::Result<DiskDone>,
    },
    /// See [`Input::Stream`](super::Input::Stream).
    Stream {
        /// The affected stream.
        id: StreamId,
        /// The stream event.
        input: StreamInput,
    },
    /// See [`Input::Peer`](super::Input::Peer).
    Peer(PeerChange),
    /// See [`Input::Credit`](super::Input::Credit).
    Credit {
        /// The peer that acknowledged.
        incarnation: Incarnation,
        /// Number of bytes acknowledged.
        bytes: u64,
    },
    /// See [`Input::Consumed`](super::Input::Consumed).
    Consumed {
        /// The channel.
        channel: Kind,
        /// Number of bytes handled.
        bytes: u64,
    },
    /// See [`Input::Load`](super::Input::Load).
    Load(LoadSample),
    /// Requests the component's state in human-readable form. The answer is an
    /// [`Inspection`](super::Inspection).
    Inspect(ReplyTo),
    /// Requests a description of a message's state. The answer is an
    /// `Option<String>`.
    Explain(MessageId, ReplyTo),
    /// Requests the state of a broadcast from a delivery component. The answer is an
    /// `Option<RequestState>`.
    ExplainRequest(RequestNumber, ReplyTo),
    /// See [`Input::Stop`](super::Input::Stop).
    Stop,
}

/// Downcasts the answer to `Inspect`, `Explain` or `ExplainRequest`. `T` is the answer type that the documentation of
/// the variant names.
pub(crate) fn description<T: 'static>(answer: Erased) -> Option<T> {
    answer.downcast().ok().map(|answer| *answer)
}

struct ParkedCall {
    /// The model checker shares components between threads, but a call is not `Sync`. The mutex exists only to make it
    /// `Sync`, and is never contended.
    call: Mutex<AnyCall>,
    reply_to: ReplyTo,
    deadline: Time,
}

/// Accesses a call through an exclusive reference, without locking.
fn call_mut(call: &mut Mutex<AnyCall>) -> &mut AnyCall {
    call.get_mut().unwrap_or_else(PoisonError::into_inner)
}

/// The calls that wait because their component is not ready, in arrival order.
#[derive(Default)]
struct ParkedCalls(VecDeque<ParkedCall>);

impl ParkedCalls {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn len(&self) -> usize {
        self.0.len()
    }

    /// Keeps a call until the component is ready.
    fn add(&mut self, call: AnyCall, reply_to: ReplyTo, deadline: Time, out: &mut dyn Outbox) {
        if self.0.len() >= PARKED_MAX {
            return out.reply(reply_to, call.refusal(CallError::NotReady));
        }
        let earliest = self.earliest();
        self.0.push_back(ParkedCall { call: Mutex::new(call), reply_to, deadline });
        if earliest.is_none_or(|earliest| deadline < earliest) {
            out.timer(PARKED_DEADLINE, Some(deadline));
        }
    }

    /// Removes and returns the oldest call.
    fn next(&mut self, out: &mut dyn Outbox) -> Option<(AnyCall, ReplyTo, Time)> {
        let ParkedCall { call, reply_to, deadline } = self.0.pop_front()?;
        if self.0.is_empty() {
            out.timer(PARKED_DEADLINE, None);
        }
        Some((call.into_inner().unwrap_or_else(PoisonError::into_inner), reply_to, deadline))
    }

    /// Answers the calls whose deadline has passed.
    fn expire(&mut self, now: Time, out: &mut dyn Outbox) {
        self.0.retain_mut(|it| {
            let expired = it.deadline <= now;
            if expired {
                out.reply(it.reply_to, call_mut(&mut it.call).refusal(CallError::NotReady));
            }
            !expired
        });
        if let Some(earliest) = self.earliest() {
            out.timer(PARKED_DEADLINE, Some(earliest));
        }
    }

    /// Answers all calls with `error`.
    fn refuse_all(&mut self, error: &CallError, out: &mut dyn Outbox) {
        for mut it in self.0.drain(..) {
            out.reply(it.reply_to, call_mut(&mut it.call).refusal(error.clone()));
        }
    }

    fn earliest(&self) -> Option<Time> {
        self.0.iter().map(|it| it.deadline).min()
    }
}

/// A component that the model checker can copy and compare, as a part of a model's state. Equal components must behave
/// identically from then on, and clones must not share mutable data.
///
/// Two open calls are equal if they would return the same signal for an error. So the signal
/// must contain everything that the closure of [`Context::call`](super::Context::call) captured.
///
/// A comparison covers only data that can affect future behaviour. For example, timer ids always increase and would
/// make every state unique. So the checker compares only which timers are set.
pub trait ModelState: NetComponent<Signal: Eq + Hash> + Clone + Eq + Hash {
    /// The type of all timers that the component sets.
    type Timer: Ord + Hash + Clone + 'static;
}

/// A value that comparisons ignore, because it cannot affect future behaviour.
/// Document the reason wherever you use this type.
#[derive(Copy, Clone, Default, Debug)]
pub struct NotCompared<T>(pub T);

impl<T> PartialEq for NotCompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for NotCompared<T> {}

impl<T> Hash for NotCompared<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl<T> Deref for NotCompared<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for NotCompared<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<C: ModelState> Adapter<C> {
    /// Returns the active timers in sorted order, with their ids for
    /// [`ErasedInput::Timer`](super::ErasedInput::Timer). A model has no clock and may fire any timer.
    #[cfg(feature = "lab")]
    pub fn timers(&self) -> Vec<(C::Timer, TimerId)> {
        self.state.sorted_timers().into_iter().map(|(timer, id)| (timer.clone(), id)).collect()
    }
}

impl<C: ModelState> Clone for Adapter<C> {
    fn clone(&self) -> Self {
        assert!(self.parked.is_empty(), "a model calls a component only when it is ready");
        Adapter {
            component: self.component.clone(),
            manifest: self.manifest.clone(),
            state: self.state.clone(),
            members: self.members.clone(),
            me: self.me,
            malformed: self.malformed,
            handled: self.handled,
            consumed: self.consumed.clone(),
            parked: ParkedCalls::default(),
        }
    }
}

impl<C: ModelState> PartialEq for Adapter<C> {
    fn eq(&self, other: &Self) -> bool {
        self.component == other.component
            && self.state == other.state
            && self.members == other.members
            && self.me == other.me
            && self.malformed == other.malformed
            && self.consumed == other.consumed
    }
}

impl<C: ModelState> Eq for Adapter<C> {}

impl<C: ModelState> Hash for Adapter<C> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.component.hash(state);
        self.state.hash(state);
        (self.me, &self.members, self.malformed, &self.consumed).hash(state);
    }
}

impl<C: NetComponent> Clone for ContextState<C> {
    fn clone(&self) -> Self {
        ContextState {
            timers: self.timers.clone(),
            ended: None,
            next_token: self.next_token,
            next_stream: self.next_stream,
            requested: self.requested.clone(),
            waiting: self.waiting.clone(),
            rng: self.rng.clone(),
            scratch: Vec::new(),
        }
    }
}

impl<C: ModelState> ContextState<C> {
    fn sorted_timers(&self) -> Vec<(&C::Timer, TimerId)> {
        let mut timers: Vec<_> = self.timers.of_type().collect();
        timers.sort();
        timers
    }

    fn set(&self) -> Vec<&C::Timer> {
        self.sorted_timers().into_iter().map(|(timer, _)| timer).collect()
    }
}

/// Compares the set of active timers, the state of the random generator, and the signals that open calls would
/// produce if refused. Tokens of disk operations and jobs are part of the component's state. Streams are not modelled.
impl<C: ModelState> PartialEq for ContextState<C> {
    fn eq(&self, other: &Self) -> bool {
        self.set() == other.set()
            && self.next_token == other.next_token
            && self.requested == other.requested
            && self.waiting.refused() == other.waiting.refused()
            && self.rng == other.rng
    }
}

impl<C: ModelState> Hash for ContextState<C> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.set(), self.next_token, &self.requested, self.waiting.refused(), self.rng.get_seed()).hash(state);
    }
}
