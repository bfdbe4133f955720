//! The typed interface through which a component causes effects.

use super::NetComponent;
use super::call::{AnyCall, Call, Expects, OpenCalls, Reply};
use super::effect::{DiskOp, Outbox, StreamId, StreamOp, Token};
use super::input::{DeliveredBatch, Lane, Progress, Target, To};
use super::lost::Unsent;
use super::members::{Members, Peer};
use super::timers::NamedTimers;
use crate::base::codec;
use crate::base::encoding::check_head;
use crate::base::envelope::Envelope;
use crate::base::error::CallError;
use crate::base::event::{AnyEvent, Event};
use crate::base::id::{Incarnation, Kind};
use crate::base::time::Time;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of characters of a message that a transcript of the simulator shows.
const SHOWN_MAX: usize = 160;

/// Maximum size of a sent message with its length prefix: the largest block of a link. Outboxes discard larger ones.
pub(crate) const SENT_BYTES_MAX: u64 = 16 << 20;
/// Maximum size of a message for `Context::request`: the user's largest message with its envelope. The rest of a link's
/// block is reserved for the delivery's header, and for earlier messages of the batch.
const REQUESTED_BYTES_MAX: u64 = SENT_BYTES_MAX - (64 << 10) + 1 + Envelope::BYTES as u64;
/// Capacity that the buffer for requests keeps between two requests.
const SCRATCH_BYTES_MAX: usize = 64 << 10;

/// Formats a message as JSON for transcripts. Returns `None` for empty messages such as heartbeats.
pub(super) fn shown<T: Serialize>(message: &T) -> Option<String> {
    let text = match serde_json::to_string(message) {
        Ok(text) => text,
        Err(_) => format!("({})", std::any::type_name::<T>()), // for example, map keys that JSON cannot represent
    };
    let end = text.char_indices().nth(SHOWN_MAX).map(|(end, _)| end);
    match end {
        _ if text == "null" => None,
        Some(end) => Some(format!("{}...", &text[..end])),
        None => Some(text),
    }
}

/// State that an [`super::Adapter`] keeps for its component between inputs.
pub(super) struct ContextState<C: NetComponent> {
    pub(super) timers: NamedTimers<C::Signal>,
    pub(super) next_token: u64,
    pub(super) next_stream: u64,
    pub(super) requested: BTreeMap<(Kind, Target), u64>,
    pub(super) waiting: OpenCalls<C>,
    /// While the component handles a `PeerChange::Ended`, the peer that this change has removed from the members.
    pub(super) ended: Option<Peer>,
    pub(super) rng: fastrand::Rng,
    /// Holds a request until its size is known. Empty between two requests.
    pub(super) scratch: Vec<u8>,
}

/// Effects, time and randomness for one run of inputs.
pub struct Context<'a, C: NetComponent> {
    pub(super) out: &'a mut dyn Outbox,
    pub(super) state: &'a mut ContextState<C>,
    pub(super) me: Incarnation,
    pub(super) now: Time,
    pub(super) members: &'a Members,
}

impl<'a, C: NetComponent> Context<'a, C> {
    /// The time at which this run of inputs began.
    pub fn now(&self) -> Time {
        self.now
    }

    /// Returns this node's current incarnation.
    pub fn me(&self) -> Incarnation {
        self.me
    }

    /// Returns the known peers, with their names, roles and states.
    pub fn members(&self) -> &'a Members {
        self.members
    }

    /// Returns the peer that the current input, a `PeerChange::Ended`, has removed from the members.
    pub(crate) fn ended_peer(&self) -> Option<&Peer> {
        self.state.ended.as_ref()
    }

    /// See [`Outbox::perform_effects`].
    #[cfg(feature = "replicated_log")]
    pub(crate) fn perform_effects(&mut self) {
        self.out.perform_effects();
    }

    /// See [`Outbox::wall_ms`].
    #[cfg(feature = "replicated_log")]
    pub(crate) fn wall_ms(&self) -> u64 {
        self.out.wall_ms(self.now)
    }

    /// See [`Outbox::announce`].
    #[cfg(feature = "replicated_log")]
    pub(crate) fn announce(&mut self, claim: &super::ClusterClaim) {
        self.out.announce(claim);
    }

    /// See [`Outbox::note_claim`].
    #[cfg(feature = "replicated_log")]
    pub(crate) fn note_claim(&mut self, peer: Incarnation, claim: &super::ClusterClaim) {
        self.out.note_claim(peer, claim);
    }

    /// See [`Outbox::restart_above`].
    #[cfg(feature = "replicated_log")]
    pub(crate) fn restart_above(&mut self, earlier: Incarnation) {
        self.out.restart_above(earlier);
    }

    /// Returns the component's seeded random number generator.
    ///
    /// The type is [`fastrand::Rng`](https://docs.rs/fastrand/2/fastrand/struct.Rng.html): for example `u64(0..10)`,
    /// `bool()`, and `fork()` for an independent generator.
    pub fn rng(&mut self) -> &mut fastrand::Rng {
        &mut self.state.rng
    }

    /// Sends a message to the same component on other nodes. Returns the size in bytes that
    /// [`super::Input::Credit`] counts for each receiver.
    ///
    /// `head` has the [compact encoding](crate::Encoding::Compact). A receiver that cannot decode it publishes
    /// [`Undecodable`](super::Undecodable). A message is not sent if it exceeds 16 MiB, or if `head` would arrive as
    /// another value: the result is 0, and this node publishes [`Unsent`].
    #[inline]
    pub fn send(&mut self, to: To, lane: Lane, head: &C::Message) -> u64 {
        self.send_with(to, lane, head, &[])
    }

    /// Sends a message with a body, as [`Context::send`].
    pub fn send_with(&mut self, to: To, lane: Lane, head: &C::Message, body: &[u8]) -> u64 {
        // `check_head` decodes the message as a test. The condition is `const`, so that this code is not even compiled
        // for components that skip the test.
        if const { !C::HAS_PINNED_MESSAGES }
            && let Err(why) = check_head(head)
        {
            self.publish(Unsent { component: C::NAME, why });
            return 0;
        }
        self.out.show_sent(&|| shown(head));
        let bytes = self.out.send(to, lane, &mut |out| {
            codec::put_head(out, head);
            out.extend_from_slice(body);
        });
        if bytes > SENT_BYTES_MAX {
            self.publish(Unsent::too_large(C::NAME, bytes, SENT_BYTES_MAX));
            return 0;
        }
        bytes
    }

    /// Delivers a batch to the component `channel`.
    pub fn deliver(&mut self, channel: Kind, batch: DeliveredBatch) {
        self.out.deliver(channel, batch);
    }

    /// Asks the delivery component `via` to carry a message. Returns the
    /// request's number for that delivery and target, counted from 1:
    /// [`super::Input::Progress`] counts in the same way.
    ///
    /// If the node lacks the delivery, or the message exceeds [`MESSAGE_BYTES_MAX`](crate::MESSAGE_BYTES_MAX), nothing
    /// is sent and this node publishes [`Unsent`]. No progress is reported: a message that is too large gets the number
    /// `u64::MAX`, and later messages are numbered without it.
    pub fn request(&mut self, via: Kind, target: Target, write: impl FnOnce(&mut Vec<u8>)) -> u64 {
        let mut message = std::mem::take(&mut self.state.scratch);
        write(&mut message);
        if message.len() as u64 > REQUESTED_BYTES_MAX {
            self.publish(Unsent::too_large(C::NAME, message.len() as u64, REQUESTED_BYTES_MAX));
            return u64::MAX;
        }
        self.out.request(via, target, &mut |out| out.extend_from_slice(&message));
        message.clear();
        message.shrink_to(SCRATCH_BYTES_MAX);
        self.state.scratch = message;
        let number = self.state.requested.entry((via, target)).or_insert(0);
        *number += 1;
        *number
    }

    /// Reports to the component `to` the progress of its requests.
    pub fn progress(&mut self, to: Kind, progress: Progress) {
        self.out.progress(to, progress);
    }

    /// Calls another component of this node. `signal` turns the outcome into this component's
    /// own type; it arrives as [`Input::Signal`](super::Input::Signal).
    ///
    /// `deadline` is in the node's time. If the call is made to answer another call, use the
    /// [deadline of that call](Reply::deadline).
    pub fn call<Q: Call>(
        &mut self,
        call: Q,
        deadline: Time,
        signal: impl FnOnce(Result<Q::Reply, Q::Error>) -> C::Signal + Clone + Send + 'static,
    ) {
        self.call_any(AnyCall::new(call), deadline, signal);
    }

    /// Makes a call in order to answer `reply`, as [`Context::call`] does. The new call has the deadline of `reply`, and
    /// is [abandoned](Reply::is_abandoned) together with it. `signal` gets `reply` back.
    pub fn call_for<P: Call, Q: Call>(
        &mut self,
        reply: Reply<P>,
        call: Q,
        signal: impl FnOnce(Reply<P>, Result<Q::Reply, Q::Error>) -> C::Signal + Clone + Send + 'static,
    ) {
        let (call, deadline) = (AnyCall::new(call).awaited_by(reply.waiter()), reply.deadline());
        self.call_any(call, deadline, move |outcome| signal(reply, outcome));
    }

    /// Calls another component of this node and drops the outcome.
    pub fn call_and_forget<Q: Call>(&mut self, call: Q, deadline: Time) {
        let token = self.token();
        self.out.call(token, AnyCall::new(call), deadline);
    }

    /// Makes a call whose type is not known here, as [`Context::call`] does.
    ///
    /// The outcome is `Err` if the component answers with another type than `Result<R, E>`.
    pub(crate) fn call_any<R: 'static, E: From<CallError> + 'static>(
        &mut self,
        call: AnyCall,
        deadline: Time,
        signal: impl FnOnce(Result<R, E>) -> C::Signal + Clone + Send + 'static,
    ) {
        let token = self.token();
        self.state.waiting.add(token, Box::new(Expects::<_, R, E>::new(signal)));
        self.out.call(token, call, deadline);
    }

    /// Publishes an event.
    pub fn publish<E: Event>(&mut self, event: E) {
        self.out.publish(AnyEvent::new(event));
    }

    /// Sets a timer that fires once, and then arrives as [`Input::Signal`](super::Input::Signal).
    ///
    /// `timer` is a signal, or a value that converts into a signal. An equal timer is replaced and never fires.
    pub fn set_timer<T>(&mut self, timer: T, after: Duration)
    where
        T: Into<C::Signal> + PartialEq + Clone + Send + Sync + 'static,
    {
        self.cancel_timer(&timer);
        let id = self.state.timers.add(timer);
        self.out.timer(id, Some(self.now + after));
    }

    /// Cancels `timer` if it is set. A cancelled timer never fires.
    pub fn cancel_timer<T: Into<C::Signal> + PartialEq + 'static>(&mut self, timer: &T) {
        if let Some(id) = self.state.timers.find(timer) {
            self.state.timers.remove(id);
            self.out.timer(id, None);
        }
    }

    /// Returns whether `timer` is set.
    pub fn has_timer<T: Into<C::Signal> + PartialEq + 'static>(&self, timer: &T) -> bool {
        self.state.timers.find(timer).is_some()
    }

    /// Runs long `work` on a worker thread, and returns the job's token.
    ///
    /// `signal` gets the token and the result, or `None` if the job panicked. Its value arrives as
    /// [`Input::Signal`](super::Input::Signal).
    ///
    /// In the simulator, a job takes up to 5 ms of virtual time. [`NetComponent`] has an example.
    pub fn job<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
        signal: impl FnOnce(Token, Option<T>) -> C::Signal + Clone + Send + 'static,
    ) -> Token {
        let token = self.token();
        let signal = move |result: Result<T, CallError>| signal(token, result.ok());
        self.state.waiting.add(token, Box::new(Expects::<_, T, CallError>::new(signal)));
        self.out.job(token, Box::new(move || Box::new(Ok::<T, CallError>(work()))));
        token
    }

    /// Starts a disk operation; one component's operations keep their order.
    pub fn disk(&mut self, op: DiskOp) -> Token {
        let token = self.token();
        self.out.disk(token, op);
        token
    }

    /// Opens a stream ([`StreamOp::OpenPeer`], [`StreamOp::Connect`] or [`StreamOp::OpenFile`]).
    pub fn open_stream(&mut self, open: StreamOp) -> StreamId {
        let id = StreamId(self.state.next_stream);
        self.state.next_stream += 2;
        self.out.stream(id, open);
        id
    }

    /// Acts on an open stream.
    pub fn stream(&mut self, id: StreamId, op: StreamOp) {
        self.out.stream(id, op);
    }

    /// Excludes a peer's incarnation on this node.
    pub fn exclude(&mut self, incarnation: Incarnation) {
        self.out.exclude(incarnation);
    }

    /// Returns when data from this incarnation was last received. Link acknowledgements do not count.
    pub fn last_heard(&self, incarnation: Incarnation) -> Option<Time> {
        self.out.last_heard(incarnation)
    }

    fn token(&mut self) -> Token {
        let token = Token(self.state.next_token);
        self.state.next_token += 1;
        token
    }
}
