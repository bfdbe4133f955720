//! The handle with which programs and actors reach actors.

use super::component::{Flush, HandOver, Submit};
use super::definition::{Actor, check_key};
use super::holds::Hold;
use super::message_marks;
use super::origin::Origin;
use super::sender::Envelope;
use super::tells::Teller;
use super::turn::{ask_depth, limited};
use super::wire::{Errand, Rider};
use nodewright::machine::IdempotencyKey;
use nodewright::{Bytes, CallError, NodeHandle};
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

/// Longer timeouts are cut, so that owners know when no call can be repeated any more.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// Sends messages to the actors `A` of a cluster, wherever they run.
///
/// A key has 1 to 512 bytes. The messages that one node sends to one key are handled in the order of the calls. Each
/// call ends within its timeout, which is cut to 10 minutes.
///
/// Each blocking method has a twin that returns a future. Actors, callbacks, tasks and the simulator use those. A future
/// sends its message when it is first polled.
///
/// Later messages go on after a failed one. A message, answer, timer or state that would be decoded as another value
/// fails its call. In a new cluster, the first calls wait up to 3 s for missing voters.
///
/// A node can have 65,536 open calls to one type, or 64 MiB. Further calls are refused, and tells wait from half of
/// that.
#[non_exhaustive]
pub struct ActorHandle<A> {
    node: NodeHandle,
    actor: PhantomData<fn(A)>,
}

impl<A: Actor> ActorHandle<A> {
    /// Sends a message, and returns the answer. If the actor moves meanwhile, the message follows it.
    ///
    /// # Errors
    /// [`CallError::effect`] tells whether the message is not handled, or whether that is unknown. `Refused`: an
    /// overload, a limit, or nobody was reached. `Failed`: the handler has panicked, or its state was not stored.
    /// `TimedOut`, `PeerGone`: no answer came. Use [`ActorHandle::ask_with_key`] to make a retry safe.
    pub fn ask(&self, key: &str, message: A::Message, timeout: Duration) -> Result<A::Answer, CallError> {
        decoded::<A>(self.submit(envelope::<A>(&self.node, key, &message, None, false, timeout))?)
    }

    /// Asks as [`ActorHandle::ask`] does. If the actor has answered a call with this `idempotency_key` in the last
    /// [10 minutes](super::Actors::key_life), from any node, the result is that answer. An actor that is not durable forgets them when it moves.
    ///
    /// A durable actor keeps the key of a handler's call while that handler can run again.
    ///
    /// Another message with a used key is not handled. The order in hash maps and sets does not count as a difference.
    /// Nor does a field that the type has gained since the first attempt, if it has its default and that is `None`,
    /// false, zero or empty. A message that is written differently each time, as with a fresh nonce, cannot be compared.
    ///
    /// # Errors
    /// As [`ActorHandle::ask`]. `Failed` if the actor has got another message with this idempotency key, or cannot
    /// compare the two. The outcome is then unknown, because both messages may stand for one request.
    pub fn ask_with_key(
        &self,
        key: &str,
        idempotency_key: IdempotencyKey,
        message: A::Message,
        timeout: Duration,
    ) -> Result<A::Answer, CallError> {
        decoded::<A>(self.submit(envelope::<A>(&self.node, key, &message, Some(idempotency_key), false, timeout))?)
    }

    /// Sends a message without waiting for the actor. The message has `timeout` to be handled. If it fails later, this
    /// node publishes [`TellFailed`](super::TellFailed), and [`ActorHandle::flush`] returns the error. It is lost if
    /// this node stops first.
    ///
    /// When a mailbox full of this node's messages waits for the key, the call waits until the message is handled.
    ///
    /// # Errors
    /// As [`ActorHandle::ask`].
    pub fn tell(&self, key: &str, message: A::Message, timeout: Duration) -> Result<(), CallError> {
        let envelope = envelope::<A>(&self.node, key, &message, None, true, timeout);
        self.submit(envelope.map(|it| Envelope { teller: Teller::of_this_thread(), ..it })).map(drop)
    }

    /// Waits until all earlier tells of this node to these actors have ended. In a handler that has told its own key,
    /// this can only time out.
    ///
    /// # Errors
    /// The error of the first tell that has failed since the last flush, or the timeout. A failure of this thread's own
    /// `tell` goes first, also if another thread's flush has returned it. `PeerGone` if this node has restarted by
    /// itself, as after an exclusion, and may have lost tells. The effect of an error says nothing about the other
    /// tells, so do not send them again because of it.
    pub fn flush(&self, timeout: Duration) -> Result<(), CallError> {
        self.node.call(Flush::<A>(PhantomData), timeout).map_err(explained::<A>)?.deliver(Teller::of_this_thread())
    }

    /// Moves the shards of this node to the other hosts, without a failed call. Until its next start, the node then only
    /// calls actors. Use this before [`Running::stop`](nodewright::Running::stop);
    /// [`Running::leave`](nodewright::Running::leave) does it by itself.
    ///
    /// # Errors
    /// The shards have not moved in time, for example without a majority. The move goes on.
    pub fn hand_over(&self, timeout: Duration) -> Result<(), CallError> {
        self.node.call(HandOver::<A>(false, PhantomData), timeout).map_err(explained::<A>)
    }

    /// The future of [`ActorHandle::ask`].
    pub fn ask_async(
        &self,
        key: &str,
        message: A::Message,
        timeout: Duration,
    ) -> impl Future<Output = Result<A::Answer, CallError>> + Send + use<A> {
        let answer = self.submit_async(envelope::<A>(&self.node, key, &message, None, false, timeout));
        async move { decoded::<A>(answer.await?) }
    }

    /// The future of [`ActorHandle::ask_with_key`].
    pub fn ask_with_key_async(
        &self,
        key: &str,
        idempotency_key: IdempotencyKey,
        message: A::Message,
        timeout: Duration,
    ) -> impl Future<Output = Result<A::Answer, CallError>> + Send + use<A> {
        let answer = self.submit_async(envelope::<A>(&self.node, key, &message, Some(idempotency_key), false, timeout));
        async move { decoded::<A>(answer.await?) }
    }

    /// The future of [`ActorHandle::tell`]. Beyond a full mailbox, 1,024 of them may wait for one key; more are refused.
    pub fn tell_async(
        &self,
        key: &str,
        message: A::Message,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), CallError>> + Send + use<A> {
        let accepted = self.submit_async(envelope::<A>(&self.node, key, &message, None, true, timeout));
        async move { accepted.await.map(drop) }
    }

    /// The future of [`ActorHandle::flush`]. Only one flush gets each failure, so tasks that must each know their own
    /// outcome use [`ActorHandle::ask_async`].
    pub fn flush_async(&self, timeout: Duration) -> impl Future<Output = Result<(), CallError>> + Send + use<A> {
        let flushed = self.node.call_async(Flush::<A>(PhantomData), timeout);
        async move { flushed.await.map_err(explained::<A>)?.deliver(None) }
    }

    /// The future of [`ActorHandle::hand_over`].
    pub fn hand_over_async(&self, timeout: Duration) -> impl Future<Output = Result<(), CallError>> + Send + use<A> {
        let handed_over = self.node.call_async(HandOver::<A>(false, PhantomData), timeout);
        async move { handed_over.await.map_err(explained::<A>) }
    }

    pub(crate) fn new(node: NodeHandle) -> Self {
        ActorHandle { node, actor: PhantomData }
    }

    pub(super) fn node(&self) -> &NodeHandle {
        &self.node
    }

    fn submit(&self, envelope: Result<Envelope, CallError>) -> Result<Bytes, CallError> {
        let envelope = with_deadline::<A>(&self.node, envelope?)?;
        let timeout = envelope.timeout;
        self.node.call(Submit::<A>(envelope, PhantomData), timeout).map_err(explained::<A>)
    }

    fn submit_async(
        &self,
        envelope: Result<Envelope, CallError>,
    ) -> impl Future<Output = Result<Bytes, CallError>> + Send + use<A> {
        let node = self.node.clone();
        async move {
            let envelope = with_deadline::<A>(&node, envelope?)?;
            let timeout = envelope.timeout;
            node.call_async(Submit::<A>(envelope, PhantomData), timeout).await.map_err(explained::<A>)
        }
    }
}

fn envelope<A: Actor>(
    node: &NodeHandle,
    key: &str,
    message: &A::Message,
    idempotency_key: Option<IdempotencyKey>,
    is_tell: bool,
    timeout: Duration,
) -> Result<Envelope, CallError> {
    check_key(key).map_err(CallError::Refused)?;
    let message = limited("the message", message_marks::encode::<A>(message)).map_err(CallError::Refused)?;
    let timeout: Duration = if idempotency_key.is_some() { Origin::timeout(timeout)? } else { timeout };
    // A plain ask may have an id in its message, for the called handler to use as a key. A chain of tells may never end.
    let (holds, depth): (Vec<Hold>, u8) = if is_tell { (Vec::new(), 0) } else { (Origin::holds(node), ask_depth()) };
    let errand: Errand = if depth > 0 { Errand::HandleNested(depth) } else { Errand::Handle };
    let (rider, timeout) = (Rider { errand, holds, ..Rider::default() }, timeout.min(TIMEOUT_MAX));
    Ok(Envelope { key: key.into(), message, idempotency_key, rider, is_tell, teller: None, timeout, safe_until: None })
}

/// Runs when the call leaves, because a handler may block between creating a future and awaiting it.
fn with_deadline<A: Actor>(node: &NodeHandle, mut envelope: Envelope) -> Result<Envelope, CallError> {
    if let Some(key) = envelope.idempotency_key
        && let Some((deadline, grace)) = Origin::deadline(node, (A::NAME, &envelope.key), key, envelope.timeout)?
    {
        (envelope.safe_until, envelope.rider.grace_ms) = (Some(deadline), Some(grace.as_millis() as u32));
    }
    Ok(envelope)
}

pub(super) fn explained<A: Actor>(error: CallError) -> CallError {
    match error {
        CallError::NotReady => CallError::Refused(format!(
            "the actors '{}' are not ready: wait for a majority of the voters, and for a node that hosts them",
            A::NAME
        )),
        other => other,
    }
}

fn decoded<A: Actor>(answer: Bytes) -> Result<A::Answer, CallError> {
    let unreadable = |why| CallError::Failed(format!("the actor has handled the message, but its answer {why}"));
    A::ENCODING.from_bytes(&answer).map_err(unreadable)
}

impl<A> Clone for ActorHandle<A> {
    fn clone(&self) -> Self {
        ActorHandle { node: self.node.clone(), actor: PhantomData }
    }
}

impl<A: Actor> fmt::Debug for ActorHandle<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorHandle({} on {:?})", A::NAME, self.node)
    }
}
