//! The handle with which programs and actors reach actors.

use super::component::{ActorHost, Flush, HandOver, Submit};
use super::definition::Actor;
use super::message_marks;
use super::origin::Origin;
use super::reading;
use super::registry::Registry;
use super::sender::Envelope;
use super::settings::Actors;
use super::tells::{Report, Unflushed};
use super::turn::limited;
use super::wire::Chain;
use nodewright::machine::{Consistency, IdempotencyKey, Read};
use nodewright::{Bytes, CallError, Node, NodeHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

const KEY_BYTES_MAX: usize = 512;
/// Longer timeouts are cut, so that owners know when no call can be repeated any more.
const TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// Sends messages to the actors `A` of a cluster, wherever they run.
///
/// A key has 1 to 512 bytes. The messages that one node sends to one key are handled in the order of the calls. Each
/// call ends within its timeout, which is cut to 10 minutes.
///
/// Each blocking method has a twin that returns a future. Actors, callbacks, tasks and the simulator use those. A future
/// sends its message when it is first polled.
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
    /// 10 minutes, from any node, the result is that answer. An actor that is not durable forgets them when it moves.
    ///
    /// From cluster level 3 on, a durable actor keeps the key of a handler's call while that handler can run again.
    ///
    /// # Errors
    /// As [`ActorHandle::ask`]. `Refused` if the actor has got another message with this idempotency key.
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
        self.submit(envelope::<A>(&self.node, key, &message, None, true, timeout)).map(drop)
    }

    /// Waits until all earlier tells of this node to these actors have ended. In a handler that has told its own key,
    /// this can only time out.
    ///
    /// # Errors
    /// The error of the first tell that has failed since the last flush, or the timeout. `PeerGone` if this node
    /// has restarted by itself, as after an exclusion, and may have lost tells.
    pub fn flush(&self, timeout: Duration) -> Result<(), CallError> {
        self.node.call(Flush::<A>(PhantomData), timeout).map_err(explained::<A>).and_then(Report::deliver)
    }

    /// Moves the shards of this node to the other hosts, without a failed call. Until its next start, the node then only
    /// calls actors. Use this before [`Running::stop`](nodewright::Running::stop);
    /// [`Running::leave`](nodewright::Running::leave) does it by itself.
    ///
    /// # Errors
    /// The shards have not moved in time, for example without a majority. The move goes on.
    pub fn hand_over(&self, timeout: Duration) -> Result<(), CallError> {
        self.node.call(HandOver::<A>(PhantomData), timeout).map_err(explained::<A>)
    }

    /// Lists the keys that have a stored state and begin with `prefix`, ordered by their bytes. A page has `limit` keys,
    /// 1 to 1,000, unless it is the last. For the next page, pass its last key as `after`.
    ///
    /// Each page includes all changes that were answered before its call. No actor starts.
    ///
    /// # Errors
    /// The actors are not durable, `limit` is out of range, or no majority answers. Nothing is changed.
    pub fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        timeout: Duration,
    ) -> Result<Vec<String>, CallError> {
        self.node.call(reading::keys::<A>(prefix, after, limit), timeout)?
    }

    /// Returns a copy of the stored state of a durable actor, or `None` if it has stored none. The copy includes all
    /// changes that were answered before. The actor does not start, and may be busy.
    ///
    /// # Errors
    /// The actors are not durable, this program cannot decode the state whole, or no majority answers.
    pub fn state(&self, key: &str, timeout: Duration) -> Result<Option<A>, CallError>
    where
        A: Serialize + DeserializeOwned,
    {
        reading::decoded_state(self.node.call(reading::state::<A>(key), timeout)??)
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

    /// The future of [`ActorHandle::tell`].
    pub fn tell_async(
        &self,
        key: &str,
        message: A::Message,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), CallError>> + Send + use<A> {
        let accepted = self.submit_async(envelope::<A>(&self.node, key, &message, None, true, timeout));
        async move { accepted.await.map(drop) }
    }

    /// The future of [`ActorHandle::flush`].
    pub fn flush_async(&self, timeout: Duration) -> impl Future<Output = Result<(), CallError>> + Send + use<A> {
        let flushed = self.node.call_async(Flush::<A>(PhantomData), timeout);
        async move { flushed.await.map_err(explained::<A>).and_then(Report::deliver) }
    }

    /// The future of [`ActorHandle::hand_over`].
    pub fn hand_over_async(&self, timeout: Duration) -> impl Future<Output = Result<(), CallError>> + Send + use<A> {
        let handed_over = self.node.call_async(HandOver::<A>(PhantomData), timeout);
        async move { handed_over.await.map_err(explained::<A>) }
    }

    /// The future of [`ActorHandle::list`].
    pub fn list_async(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<String>, CallError>> + Send + use<A> {
        let keys = self.node.call_async(reading::keys::<A>(prefix, after, limit), timeout);
        async move { keys.await? }
    }

    /// The future of [`ActorHandle::state`].
    pub fn state_async(
        &self,
        key: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<Option<A>, CallError>> + Send + use<A>
    where
        A: Serialize + DeserializeOwned,
    {
        let bytes = self.node.call_async(reading::state::<A>(key), timeout);
        async move { reading::decoded_state(bytes.await??) }
    }

    pub(crate) fn new(node: NodeHandle) -> Self {
        ActorHandle { node, actor: PhantomData }
    }

    /// Adds the actors to a node.
    pub(crate) fn add(settings: Actors<A>, node: &mut Node) {
        settings.mistakes().for_each(|(call, problem, fix)| _ = node.reject(call, problem, fix));
        let (hosts, settings, handle) = (settings.limits.hosts, Arc::new(settings), node.handle());
        let unflushed = Unflushed::default();
        node.has_state_machine(Registry::<A>::new)
            .has_component(move || ActorHost::new(settings.clone(), handle.clone(), unflushed.clone()));
        node.before_leave(move |node, timeout| {
            let (actors, until) = (Self::new(node.clone()), node.now() + timeout);
            // The component takes no call before the first host has joined, and that may never happen.
            let is_unused = Read::new(Consistency::Stale, |it: &Registry<A>| it.placement().places().is_empty());
            if !hosts && node.call(is_unused, timeout)? {
                return Ok(());
            }
            actors.hand_over(timeout)?;
            // Failed tells are no reason to stay. If the node stays anyway, the next flush reports them.
            let _ = node.call(Flush::<A>(PhantomData), until.since(node.now()));
            Ok(())
        });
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
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Err(CallError::Refused(format!(
            "the key has {} bytes: choose one of 1 to {KEY_BYTES_MAX} bytes",
            key.len()
        )));
    }
    let message = limited("the message", message_marks::encode::<A>(message)).map_err(CallError::Refused)?;
    let (holds, timeout) =
        if idempotency_key.is_some() { Origin::of_call(node, timeout)? } else { (Vec::new(), timeout) };
    let (chain, timeout) = (Chain { holds, grace_ms: None }, timeout.min(TIMEOUT_MAX));
    Ok(Envelope { key: key.into(), message, idempotency_key, chain, is_tell, timeout, safe_until: None })
}

/// Runs when the call leaves, because a handler may block between creating a future and awaiting it.
fn with_deadline<A: Actor>(node: &NodeHandle, mut envelope: Envelope) -> Result<Envelope, CallError> {
    if let Some(key) = envelope.idempotency_key
        && let Some((deadline, grace)) = Origin::deadline(node, (A::NAME, &envelope.key), key, envelope.timeout)?
    {
        (envelope.safe_until, envelope.chain.grace_ms) = (Some(deadline), Some(grace.as_millis() as u32));
    }
    Ok(envelope)
}

fn explained<A: Actor>(error: CallError) -> CallError {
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
