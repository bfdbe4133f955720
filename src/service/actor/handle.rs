//! The handle with which programs and actors call actors, look at their states, and manage them.

use super::component::{Flush, HandOver, OpenStates, Settings, Submit};
use super::definition::{Actor, check_key};
use super::encoding::{encode_message, split_version};
use super::holds::Hold;
use super::origin::Origin;
use super::registry::Records;
use super::retries::ParkedMessage;
use super::sender::Envelope;
use super::shipping::Phase;
use super::states::States;
use super::store::{StoreOrder, StoreStatus};
use super::tasks::{all, block_on};
use super::tells::ThreadFailures;
use super::turn::{ask_depth, limited};
use super::wire::{RequestExtension, RequestKind};
use super::write_behind;
use nodewright::component::panic_text;
use nodewright::error::ErrorKind;
use nodewright::machine::{Consistency, IdempotencyKey, ReadTime, decode_whole};
use nodewright::{Bytes, CallError, NodeHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// Longer timeouts are capped at this one, so that owners know when a call can no longer be repeated.
const TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// Maximum number of keys or messages in one page. The log's thread collects them.
pub(super) const PAGE_MAX: usize = 1000;
/// Maximum number of states that are migrated concurrently.
const MIGRATING_MAX: usize = 64;
/// The time after which a migration looks for room in the log again.
const ROOM_PAUSE: Duration = Duration::from_millis(50);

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

    /// Asks as [`ActorHandle::ask`] does. If the actor has answered a call with this `idempotency_key` in the last [10
    /// minutes](super::Actors::key_life), from any node, the result is that answer. An actor that is not durable
    /// forgets its idempotency keys when it moves.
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
    /// Backpressure: if this node already has as many open messages for the key as a mailbox holds, the call waits
    /// until its own message is handled.
    ///
    /// # Errors
    /// As [`ActorHandle::ask`].
    pub fn tell(&self, key: &str, message: A::Message, timeout: Duration) -> Result<(), CallError> {
        let envelope = envelope::<A>(&self.node, key, &message, None, true, timeout);
        self.submit(envelope.map(|it| Envelope { thread: ThreadFailures::of_this_thread(), ..it })).map(drop)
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
        self.node
            .call(Flush::<A>(PhantomData), timeout)
            .map_err(explained::<A>)?
            .deliver(ThreadFailures::of_this_thread())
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

    /// Lists the keys that have a stored state and begin with `prefix`, ordered by their bytes. A page has `limit` keys,
    /// 1 to 1,000, unless it is the last. For the next page, pass its last key as `after`.
    ///
    /// Each page includes all changes that were answered before its call. No actor starts.
    ///
    /// # Errors
    /// The actors are not durable, `limit` is out of range, or no majority or no database answers. Nothing is changed.
    pub fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        timeout: Duration,
    ) -> Result<Vec<String>, CallError> {
        block_on(list(self.states(timeout)?, prefix.into(), after.map(Into::into), limit))
    }

    /// Returns a copy of the stored state of a durable actor, or `None` if it has stored none. The copy includes all
    /// changes that were answered before. The actor does not start, and may be busy.
    ///
    /// # Errors
    /// The actors are not durable, this program cannot decode the state whole, or no majority or no database answers.
    pub fn state(&self, key: &str, timeout: Duration) -> Result<Option<A>, CallError>
    where
        A: Serialize + DeserializeOwned,
    {
        block_on(state(self.states(timeout)?, key.into()))
    }

    /// Deletes the state and the timers of an actor, after the messages in its mailbox. No handler runs, and the state
    /// is not decoded. Stored messages stay: the next one starts a new actor. Returns whether there was a state.
    ///
    /// # Errors
    /// As [`ActorHandle::ask`].
    pub fn delete(&self, key: &str, timeout: Duration) -> Result<bool, CallError> {
        block_on(request::<A>(&self.states(timeout)?, RequestKind::Delete, key, 0))
    }

    /// Lists the parked messages and timers of this type, ordered by their ids. A page has up to `limit` messages, 1 to
    /// 1,000, and about 512 KiB; only the last page is empty. For the next page, pass its last id as `after`.
    ///
    /// # Errors
    /// As [`ActorHandle::list`].
    pub fn parked(
        &self,
        after: Option<u128>,
        limit: usize,
        timeout: Duration,
    ) -> Result<Vec<ParkedMessage>, CallError> {
        block_on(parked(self.states(timeout)?, after, limit))
    }

    /// Puts the [parked](ActorHandle::parked) message `id` behind the stored messages that wait for the actor `key`.
    /// Returns `false` if it is not parked, or no longer.
    ///
    /// # Errors
    /// As [`ActorHandle::ask`]. The call is safe to repeat.
    pub fn retry_parked(&self, key: &str, id: u128, timeout: Duration) -> Result<bool, CallError> {
        block_on(request::<A>(&self.states(timeout)?, RequestKind::Retry, key, id))
    }

    /// Deletes a parked message for good. Otherwise as [`ActorHandle::retry_parked`].
    ///
    /// # Errors
    /// As [`ActorHandle::ask`]. The call is safe to repeat.
    pub fn drop_parked(&self, key: &str, id: u128, timeout: Duration) -> Result<bool, CallError> {
        block_on(request::<A>(&self.states(timeout)?, RequestKind::Drop, key, id))
    }

    /// [Migrates](super::Actors::migrate) and stores each state of another version than this program's, and returns
    /// their number. No handler runs. Call it when all hosts run this program; afterwards, the migrations can go.
    /// `timeout` holds for each page of 1,000 keys.
    ///
    /// With a database, the migration leaves half of `stored_bytes` to the calls.
    ///
    /// # Errors
    /// A migration has failed, and its state is kept; the shipments are paused, or the states move to the log; or as
    /// [`ActorHandle::ask`]. The call is safe to repeat.
    pub fn migrate_all(&self, timeout: Duration) -> Result<u64, CallError> {
        block_on(migrate_all::<A>(self.states(timeout)?, timeout))
    }

    /// Carries out `order` on the [database](super::Actors::store) of these actors, and returns where their states are.
    /// A move goes on after the call.
    ///
    /// # Errors
    /// The order does not fit, or no majority answers. [`CallError::effect`] tells whether the order may have taken effect.
    pub fn manage_store(&self, order: StoreOrder, timeout: Duration) -> Result<StoreStatus, CallError> {
        block_on(write_behind::manage(self.states(timeout)?, order))
    }

    /// The future of [`ActorHandle::list`].
    pub fn list_async(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<String>, CallError>> + Send + use<A> {
        let (states, prefix, after) = (self.states_async(timeout), prefix.into(), after.map(Into::into));
        async move { list(states.await?, prefix, after, limit).await }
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
        let (states, key) = (self.states_async(timeout), key.into());
        async move { state(states.await?, key).await }
    }

    /// The future of [`ActorHandle::delete`].
    pub fn delete_async(
        &self,
        key: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send + use<A> {
        self.request_async(RequestKind::Delete, key, 0, timeout)
    }

    /// The future of [`ActorHandle::parked`].
    pub fn parked_async(
        &self,
        after: Option<u128>,
        limit: usize,
        timeout: Duration,
    ) -> impl Future<Output = Result<Vec<ParkedMessage>, CallError>> + Send + use<A> {
        let states = self.states_async(timeout);
        async move { parked(states.await?, after, limit).await }
    }

    /// The future of [`ActorHandle::retry_parked`].
    pub fn retry_parked_async(
        &self,
        key: &str,
        id: u128,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send + use<A> {
        self.request_async(RequestKind::Retry, key, id, timeout)
    }

    /// The future of [`ActorHandle::drop_parked`].
    pub fn drop_parked_async(
        &self,
        key: &str,
        id: u128,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send + use<A> {
        self.request_async(RequestKind::Drop, key, id, timeout)
    }

    /// The future of [`ActorHandle::migrate_all`].
    pub fn migrate_all_async(&self, timeout: Duration) -> impl Future<Output = Result<u64, CallError>> + Send + use<A> {
        let states = self.states_async(timeout);
        async move { migrate_all::<A>(states.await?, timeout).await }
    }

    /// The future of [`ActorHandle::manage_store`].
    pub fn manage_store_async(
        &self,
        order: StoreOrder,
        timeout: Duration,
    ) -> impl Future<Output = Result<StoreStatus, CallError>> + Send + use<A> {
        let states = self.states_async(timeout);
        async move { write_behind::manage(states.await?, order).await }
    }

    pub(crate) fn new(node: NodeHandle) -> Self {
        ActorHandle { node, actor: PhantomData }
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

    fn request_async(
        &self,
        kind: RequestKind,
        key: &str,
        id: u128,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send + use<A> {
        let (states, key) = (self.states_async(timeout), key.to_owned());
        async move { request::<A>(&states.await?, kind, &key, id).await }
    }

    /// Opens access to the stored states. This call blocks, so the node refuses it on a thread that must not block.
    /// That makes a later [`block_on`] safe.
    pub(super) fn states(&self, timeout: Duration) -> Result<States, CallError> {
        let (node, timeout) = (&self.node, timeout.min(TIMEOUT_MAX));
        node.call(OpenStates::<A>(node.now() + timeout, PhantomData), timeout).map_err(explained::<A>)
    }

    fn states_async(&self, timeout: Duration) -> impl Future<Output = Result<States, CallError>> + Send + use<A> {
        let (node, timeout) = (self.node.clone(), timeout.min(TIMEOUT_MAX));
        async move {
            node.call_async(OpenStates::<A>(node.now() + timeout, PhantomData), timeout).await.map_err(explained::<A>)
        }
    }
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

fn envelope<A: Actor>(
    node: &NodeHandle,
    key: &str,
    message: &A::Message,
    idempotency_key: Option<IdempotencyKey>,
    is_tell: bool,
    timeout: Duration,
) -> Result<Envelope, CallError> {
    check_key(key).map_err(CallError::Refused)?;
    let message = limited("the message", encode_message::<A>(message)).map_err(CallError::Refused)?;
    let timeout: Duration = if idempotency_key.is_some() { Origin::timeout(timeout)? } else { timeout };
    // Even an ask without a key carries the holds: its message may contain an id that the called handler uses as a key.
    // A tell carries none, because a chain of tells may never end.
    let (holds, depth): (Vec<Hold>, u8) = if is_tell { (Vec::new(), 0) } else { (Origin::holds(node), ask_depth()) };
    let kind: RequestKind = if depth > 0 { RequestKind::HandleNested(depth) } else { RequestKind::Handle };
    let (extension, timeout) =
        (RequestExtension { kind, holds, ..RequestExtension::default() }, timeout.min(TIMEOUT_MAX));
    Ok(Envelope {
        key: key.into(),
        message,
        idempotency_key,
        extension,
        is_tell,
        thread: None,
        timeout,
        safe_until: None,
    })
}

/// Limits a handler's call to the time for which its idempotency key is safe. This must run when the call is sent,
/// because a handler may block between creating a future and awaiting it.
fn with_deadline<A: Actor>(node: &NodeHandle, mut envelope: Envelope) -> Result<Envelope, CallError> {
    if let Some(key) = envelope.idempotency_key
        && let Some((deadline, grace)) = Origin::deadline(node, (A::NAME, &envelope.key), key, envelope.timeout)?
    {
        (envelope.safe_until, envelope.extension.grace_ms) = (Some(deadline), Some(grace.as_millis() as u32));
    }
    Ok(envelope)
}

/// Replaces the general "not ready" by advice for actors.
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

/// Refuses a limit that is too large. If it were silently reduced, the short page would look like the last one.
fn check_limit(limit: usize) -> Result<(), CallError> {
    match limit {
        1..=PAGE_MAX => Ok(()),
        _ => Err(CallError::Refused(format!("the limit is {limit}: choose 1 to {PAGE_MAX} for a page"))),
    }
}

async fn list(states: States, prefix: String, after: Option<String>, limit: usize) -> Result<Vec<String>, CallError> {
    check_limit(limit)?;
    Ok(states.keys(&prefix, &after.unwrap_or_default(), limit).await?.into_iter().map(|(key, _)| key).collect())
}

pub(super) async fn stored_state(states: &States, key: String) -> Result<Option<Bytes>, CallError> {
    Ok(states.load(vec![key], Consistency::Linearizable).await?.pop().flatten())
}

async fn state<A: Actor + Serialize + DeserializeOwned>(states: States, key: String) -> Result<Option<A>, CallError> {
    let Some(bytes) = stored_state(&states, key).await? else { return Ok(None) };
    let settings = states.node.call_async(Settings::<A>(PhantomData), states.left()).await.map_err(explained::<A>)?;
    let (version, cbor) = split_version(&bytes);
    let decode = || match version == settings.limits.version {
        true => decode_whole(cbor).map_err(|why| format!("{why}: read it with the program that stored it")),
        false => settings.migrations.run(&bytes, settings.limits.version),
    };
    let decoded = catch_unwind(AssertUnwindSafe(decode))
        .unwrap_or_else(|panic| Err(format!("makes this program panic: {}", panic_text(&*panic))));
    decoded.map(Some).map_err(|why| CallError::Refused(format!("the stored state {why}")))
}

async fn parked(states: States, after: Option<u128>, limit: usize) -> Result<Vec<ParkedMessage>, CallError> {
    check_limit(limit)?;
    let page = states.read_durable(Consistency::Linearizable, move |it| it.ledger().parked(after, limit)).await?;
    Ok(page.iter().map(ParkedMessage::of).collect())
}

/// Sends a request that runs no handler. Returns whether the owner has found something to do.
async fn request<A: Actor>(states: &States, kind: RequestKind, key: &str, number: u128) -> Result<bool, CallError> {
    check_key(key).map_err(CallError::Refused)?;
    let submit = Submit::<A>(Envelope::request(kind, key, &number, states.left()), PhantomData);
    Ok(*states.node.call_async(submit, states.left()).await.map_err(explained::<A>)? == [1])
}

async fn migrate_all<A: Actor>(mut states: States, timeout: Duration) -> Result<u64, CallError> {
    let (mut migrated, mut after) = (0, Some(String::new()));
    while let Some(from) = after {
        let (count, next) = migrate_page::<A>(&states, &from).await.map_err(|error| match error {
            CallError::Refused(why) | CallError::Overloaded(why) if migrated > 0 => CallError::Failed(why),
            other => other,
        })?;
        (migrated, after, states.until) = (migrated + count, next, states.node.now() + timeout.min(TIMEOUT_MAX));
    }
    Ok(migrated)
}

/// Waits while the log uses more than half of its budget and shipments can still free space. The other half is for the
/// calls.
async fn leave_room(states: &States) -> Result<(), String> {
    let look = |it: &Records| (it.ledger().usage(), it.ledger().shipping().heads().confirmed.number);
    let mut first_shipment: Option<u64> = None;
    loop {
        let (usage, shipment) = states.read(Consistency::Stale, look).await.map_err(|error| error.to_string())?;
        match usage.phase {
            Phase::Database => {}
            Phase::Returning(_) => {
                return Err("the states are on their way to the log: repeat this after the move".into());
            }
            Phase::Unused | Phase::Returned => return Ok(()),
        }
        let date =
            states.node.call_async(ReadTime::default(), states.left()).await.map_err(|error| error.to_string())?;
        if Duration::from_millis(usage.paused_until_ms) > date {
            return Err("the shipments are paused, so a migration would fill the log: repeat it after the pause".into());
        }
        // What is left in the log after two shipments was written by others, so waiting for it is pointless.
        let has_backlog: bool = usage.fills_shipment
            || (usage.states > 0 || usage.shipment_ms.is_some())
                && shipment < *first_shipment.get_or_insert(shipment) + 2;
        if usage.bytes <= states.limits.stored_bytes / 2 || !has_backlog {
            return Ok(());
        }
        if states.left() <= 2 * ROOM_PAUSE {
            return Err("the database has not taken the migrated states in time: repeat this to go on".into());
        }
        states.node.sleep(ROOM_PAUSE).await;
    }
}

/// Migrates one page of keys. Returns the number of migrated states, and the key after which the next page begins.
pub(super) async fn migrate_page<A: Actor>(states: &States, after: &str) -> Result<(u64, Option<String>), CallError> {
    let (page, present) = (states.keys("", after, PAGE_MAX).await?, states.limits.version);
    let highest = |it: &Records| it.placement().hosts().keys().map(|host| it.placement().ability(*host).version).max();
    let highest = states.read(Consistency::Stale, highest).await?.into_iter().chain(page.iter().map(|it| it.1)).max();
    if let Some(highest) = highest.filter(|highest| *highest > states.limits.readable_version()) {
        let why = format!(
            "a host or a state has version {highest}, and this node {present}: ask a node with the new program"
        );
        return Err(CallError::Refused(why));
    }
    let old = Vec::from_iter(page.iter().filter(|(_, version)| *version != present).map(|(key, _)| key.clone()));
    let mut migrated = 0;
    for keys in old.chunks(MIGRATING_MAX) {
        leave_room(states)
            .await
            .map_err(|why| if migrated > 0 { CallError::Failed(why) } else { CallError::Refused(why) })?;
        let mut calls = Vec::new();
        for key in keys {
            calls.push(async move {
                let mut done = request::<A>(states, RequestKind::Migrate, key, present.into()).await;
                // The log's budget is used up. The next shipment to the database frees space, so retry.
                while matches!(&done, Err(error @ CallError::Refused(_)) if error.kind() == ErrorKind::NoSpace)
                    && states.left() > 2 * ROOM_PAUSE
                    && states.read(Consistency::Stale, |it| *it.ledger().shipping().phase() == Phase::Database).await?
                {
                    states.node.sleep(ROOM_PAUSE).await;
                    done = request::<A>(states, RequestKind::Migrate, key, present.into()).await;
                }
                done.map_err(|error| CallError::Failed(format!("{key:?} is not migrated: {error}")))
            });
        }
        migrated += all(calls).await?.into_iter().filter(|is_migrated| *is_migrated).count() as u64;
    }
    Ok((migrated, page.get(PAGE_MAX - 1).map(|(key, _)| key.clone())))
}
