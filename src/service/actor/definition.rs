//! The trait that users implement, and the context of one message.

use super::LOG;
use super::stored_value::{self, STORED_MESSAGE};
use super::wire::wide_hash;
use nodewright::component::{Dependencies, Time, panic_text};
use nodewright::machine::{IdempotencyKey, steady_fingerprint};
use nodewright::{Encoding, EncodingError, NodeHandle};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

const KEY_BYTES_MAX: usize = 512;
pub(super) const NAME_BYTES_MAX: usize = 48;
const PREFIX_BYTES: usize = 6;

/// The state and the behaviour of one key.
///
/// An actor is dropped when it rests, moves or fails, on any thread of its node. So its `Drop` must not block.
/// After each message, a copy of a durable actor is decoded and dropped, to prove that the state can be loaded.
pub trait Actor: Sized + Send + 'static {
    /// Names the type in the cluster: 1 to 48 letters, digits, `_` or `-`. It must never change.
    const NAME: &'static str;
    /// The encoding of messages and answers. It must be equal on all nodes. States are always self-describing.
    ///
    /// With `Encoding::Compact`, stored timers and the answers that are kept for idempotency keys are still read by
    /// name. So a renamed variant or field needs an `alias`.
    ///
    /// To allow that, a self-describing copy is stored beside the compact bytes. If the value has no such form, or the
    /// copy would exceed 64 KiB (256 bytes for an answer), only a hash is stored. A later program then refuses the
    /// value if the fields and variants that it uses have changed, or if it decodes to other content. The hash ignores
    /// the order of the bytes. If a value is encoded differently each time, as with a fresh nonce, the hash covers only
    /// its variants and its length.
    const ENCODING: Encoding = Encoding::SelfDescribing;
    /// What callers send; at most 1 MiB when encoded.
    type Message: Serialize + DeserializeOwned + Send + 'static;
    /// What callers get back; at most 1 MiB when encoded. Use a `Result` for messages that the actor rejects.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Handles one message. Write it as an `async fn`. The next message of this key waits until it has returned.
    ///
    /// The function runs on the [threads of its type](super::Actors::threads), also after a wait. It may compute or block
    /// there, which holds up no other type, and it needs no thread while it waits. It can use the
    /// [Tokio runtime](NodeHandle::tokio) in which its node was built.
    fn handle(
        &mut self,
        message: Self::Message,
        cx: &mut ActorContext<Self>,
    ) -> impl Future<Output = Self::Answer> + Send;
}

/// What an actor can know and do while it handles one message.
///
/// Timers, stored messages and [`forget`](ActorContext::forget) take effect together with the new state. After a panic, they have none.
#[non_exhaustive]
pub struct ActorContext<A: Actor> {
    key: Arc<str>,
    /// Identifies the message among those of this actor.
    local_id: u128,
    node: NodeHandle,
    dependencies: Arc<Dependencies>,
    deadline: Option<Time>,
    effects: Effects<A::Message>,
}

/// The effects that a handler has asked for.
pub(super) struct Effects<M> {
    pub(super) failure: Option<String>,
    pub(super) forgets: bool,
    pub(super) timers: Vec<TimerEffect<M>>,
    pub(super) sent: Vec<SendEffect>,
}

/// The name of a timer, with its delay and its message. `None` cancels the timer.
type TimerEffect<M> = (Arc<str>, Option<(Duration, M)>);
/// The type and the key of the receiver, and its message with a hash of the content.
pub(super) type SendEffect = (&'static str, String, Result<(Vec<u8>, u64), EncodingError>);

impl<A: Actor> ActorContext<A> {
    /// Returns the key of this actor.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the node that runs the actor. Other actors are reached through it: `cx.node().actors::<Stock>()`.
    pub fn node(&self) -> &NodeHandle {
        &self.node
    }

    /// Returns a clone of the value that [`Actors::with`](super::Actors::with) has got for this type.
    ///
    /// # Panics
    /// This node has no value of exactly the type `T`. So call this before the handler has any effect.
    #[track_caller]
    pub fn get<T: Clone + 'static>(&self) -> T {
        let Some(dependency) = self.dependencies.get::<T>() else {
            let (wanted, known) = (std::any::type_name::<T>(), &self.dependencies);
            panic!("this node has no {wanted} for its actors, only {known:?}: add it with `Actors::with`");
        };
        dependency.clone()
    }

    /// Returns the time until the [deadline](super::Actors::deadline) of this handler, or `None` if it has none.
    pub fn time_left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.since(self.node.now()))
    }

    /// Identifies the message among those of all actors. If a failure makes a handler run again for one message, it gets the same id.
    ///
    /// Pass it to [`ask_with_key`](super::ActorHandle::ask_with_key), so that a call to another actor takes effect only
    /// once. For several calls to the same actor, use `id ^ 1`, `id ^ 2` and so on. A durable actor keeps such a key
    /// however long its own type or a calling type is down. A caller that is not an actor must still repeat a failed
    /// call within the lifetime of its key.
    ///
    /// A new call has a new id, also if it is the caller's second attempt. For an effect outside the cluster, see
    /// [`ActorContext::effect_key`].
    ///
    /// The idempotency key of a call lives for these times:
    ///
    /// - Each key lives at least for `key_life` and 12 minutes, so that a late retry may wait for its whole timeout.
    /// - A key from the handler of a call, or from a task with its `cx.node()`, lives for that call's timeout and 10
    ///   minutes. If that call has a key itself, it lives for `key_life` and 10 more minutes.
    /// - A key from the handler of a timer or a stored message also lives as long as that is stored, and 20 minutes
    ///   more.
    ///
    /// These rules hold along a chain of asks, with or without keys. If the called type or one of its callers lacks a
    /// host or its database, at most three minutes of that outage count.
    ///
    /// A call whose key might have expired could take effect twice, so it fails instead. The keys of a timer do not
    /// expire while it is stored. Elsewhere, calls with keys fail in these cases:
    ///
    /// - In the handler of a call, they fail 9 minutes after that call's timeout, if the handler runs again or repeats
    ///   a call. Each call with a key counts as a second run, and the handlers of a chain share these 9 minutes.
    /// - They fail in a handler that has blocked or was paused for 9 minutes, if its actor has moved.
    /// - In a task, they fail 9 minutes after the start of its handler.
    pub fn message_id(&self) -> IdempotencyKey {
        message_id::<A>(&self.key, self.local_id)
    }

    /// Returns an idempotency key for an effect outside the cluster, as a UUID. It is equal in all runs of this message,
    /// and differs for each other message and each other `label`.
    ///
    /// A new call is a new message. So [send](ActorContext::send) yourself the whole request, and act in that handler:
    /// [the guide](nodewright::guide::stored_messages#effects-outside-the-cluster) has the recipe.
    ///
    /// After a restore, a timer or a stored message has the same key again, and so have the messages that it sends with
    /// equal content. A field that is written differently each time, as with a fresh nonce, does not count as content.
    pub fn effect_key(&self, label: &str) -> String {
        let bits = wide_hash(&[&self.message_id().to_le_bytes(), label.as_bytes()]);
        // Version 8 and the usual variant, which providers check.
        let hex = format!("{:032x}", bits & !(0xF << 76 | 0b11 << 62) | 8 << 76 | 0b10 << 62);
        [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
    }

    /// Sends a [stored message](nodewright::guide::stored_messages) to the actor `key` of the type `B`. It is stored
    /// together with this actor's new state, or not at all. It then has one effect, after an outage of any length, and
    /// in order with this actor's other stored messages for that key. If its handler keeps failing, it is parked.
    ///
    /// This handler fails as after a panic if the actors are not durable or lack
    /// [`Actors::sends_to`](super::Actors::sends_to), or if the key or the message is beyond its limit.
    ///
    /// The message waits in the log while its receiver has no host. After 20 s, the verdict warns. While its handler
    /// fails, only the later stored messages for that key wait.
    ///
    /// Each message takes 192 bytes of `stored_bytes` beside its content and the two keys. One handler can store 900
    /// KiB in all. These limits hold:
    ///
    /// - Above the sender's `stored_bytes`, calls fail if they send. Timers and stored messages may fill that budget
    ///   twice, so that actors which send to each other in a cycle can catch up; beyond that, they fail too.
    /// - The messages that wait at one host may take a quarter of `stored_bytes`, and the receiver may fill its budget
    ///   three times. Further messages wait at their senders.
    /// - A key with more than 1/64 of `stored_bytes` does not count for that quarter, and may take as much of the budget
    ///   as is still free: at most half. From 3/8 on, or earlier beside other data, the handlers of calls and timers
    ///   fail if they send to this key. What their node still holds for the key counts, too.
    pub fn send<B: Actor>(&mut self, key: &str, message: B::Message) {
        let body = stored_value::encode(B::ENCODING, STORED_MESSAGE, &message);
        // Equal messages can have different bytes: in a hash map, or with a fresh nonce.
        let body = body.and_then(|bytes| Ok((bytes, steady_fingerprint(&message)?)));
        self.effects.sent.push((B::NAME, key.into(), body));
    }

    /// Gives `message` to this actor once, no earlier than `after` from now. Replaces the actor's timer of that name.
    ///
    /// The timers of a durable actor are stored: they survive a rest, a move and a restart of all nodes. After a
    /// move, the time is as right as the nodes' wall clocks agree.
    ///
    /// Such a timer runs only on a stored state, and stays stored until the result of its handler is stored. If the
    /// handler fails, the node publishes [`TimerFailed`](super::TimerFailed), and the timer runs again. So its handler
    /// must be safe to repeat, as it must be for a crash.
    ///
    /// Overdue durable timers run before any message: an interrupted one first, then the earliest. A node handles at
    /// most 32,768 timers of a type at once, and further ones wait.
    ///
    /// The pause between the attempts doubles from a second to a minute. A move or a restart ends the pause, and
    /// `cancel_timer` and `forget` end the attempts. A timer that keeps failing is [parked](super::Actors::park_after).
    /// From then on it is a stored message from its actor to itself, which only an operator can retry or drop.
    ///
    /// If the actor is not durable, a timer whose handler fails is lost together with the state.
    pub fn set_timer(&mut self, name: &'static str, after: Duration, message: A::Message) {
        self.set_named_timer(name, after, message);
    }

    /// As [`ActorContext::set_timer`], with a name that is made at run time. Both use the same names. A name above
    /// 4,096 bytes fails the message.
    ///
    /// Setting or running a timer takes time for each timer of its actor, so keep them below a thousand.
    pub fn set_named_timer(&mut self, name: &str, after: Duration, message: A::Message) {
        self.effects.timers.retain(|(other, _)| **other != *name);
        self.effects.timers.push((name.into(), Some((after, message))));
    }

    /// Cancels a timer, if it is set. Its message is never handled.
    pub fn cancel_timer(&mut self, name: &'static str) {
        self.cancel_named_timer(name);
    }

    /// As [`ActorContext::cancel_timer`], with a name that is made at run time.
    pub fn cancel_named_timer(&mut self, name: &str) {
        self.effects.timers.retain(|(other, _)| **other != *name);
        self.effects.timers.push((name.into(), None));
    }

    /// Deletes the state after this message, and cancels all timers that were set so far. Stored messages stay.
    /// The next message starts a new actor.
    pub fn forget(&mut self) {
        self.effects.forgets = true;
        self.effects.timers.clear();
    }

    /// Lets this message fail when its handler returns: nothing is stored, and the actor restarts. A caller gets
    /// [`CallError::Failed`](nodewright::CallError::Failed).
    ///
    /// Use this for a failure that will pass, such as a provider that is down. A stored message or a durable timer then
    /// runs again after a pause, by default for a day: see [`Actors::park_after`](super::Actors::park_after).
    pub fn fail(&mut self, why: impl fmt::Display) {
        self.effects.failure = Some(why.to_string());
    }

    pub(super) fn new(
        key: Arc<str>,
        local_id: u128,
        node: NodeHandle,
        dependencies: Arc<Dependencies>,
        deadline: Option<Time>,
    ) -> Self {
        let effects = Effects { failure: None, forgets: false, timers: Vec::new(), sent: Vec::new() };
        ActorContext { key, local_id, node, dependencies, deadline, effects }
    }

    pub(super) fn into_effects(self) -> (u128, Effects<A::Message>) {
        (self.local_id, self.effects)
    }
}

impl<A: Actor> fmt::Debug for ActorContext<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorContext({} {:?})", A::NAME, self.key)
    }
}

pub(super) fn message_id<A: Actor>(key: &str, local_id: u128) -> IdempotencyKey {
    // A caller may use one idempotency key for several actors, and these may all call the same third actor. Their calls
    // must have different ids, so the id includes the type and the key.
    wide_hash(&[A::NAME.as_bytes(), key.as_bytes(), &local_id.to_le_bytes()])
}

pub(super) fn check_key(key: &str) -> Result<(), String> {
    match key.len() {
        1..=KEY_BYTES_MAX => Ok(()),
        bytes => Err(format!("the key has {bytes} bytes: choose one of 1 to {KEY_BYTES_MAX} bytes")),
    }
}

/// The name of the component and of the state machine for the actors `A`.
pub(super) trait FullName: Actor {
    const FULL_NAME: &'static str = trimmed(&const { padded("actor.", Self::NAME) });
}

impl<A: Actor> FullName for A {}

/// Removes the spaces that [`padded`] has added.
pub(super) const fn trimmed(padded: &'static [u8]) -> &'static str {
    match str::from_utf8(padded.trim_ascii_end()) {
        Ok(name) => name,
        Err(_) => "actor.", // the node refuses such a name at its start
    }
}

/// Joins two names at compile time. The array needs a fixed length, so it is filled up with spaces.
pub(super) const fn padded(prefix: &str, name: &str) -> [u8; PREFIX_BYTES + NAME_BYTES_MAX] {
    let mut bytes = [b' '; PREFIX_BYTES + NAME_BYTES_MAX];
    let mut at = 0;
    while at < bytes.len() && at < prefix.len() + name.len() {
        bytes[at] = if at < prefix.len() { prefix.as_bytes()[at] } else { name.as_bytes()[at - prefix.len()] };
        at += 1;
    }
    bytes
}

/// An actor that is safe to drop anywhere: in the component, or while its handler's panic unwinds.
///
/// Its destructor runs inside the Tokio runtime in which the actor was created, because pooled connections spawn a task
/// when they are dropped. A panic of the destructor is logged, and does not reach the node.
pub(super) struct Contained<A>(Option<Box<(A, Option<Handle>)>>);

impl<A> Contained<A> {
    pub(super) fn new(actor: A) -> Self {
        Contained(Some(Box::new((actor, Handle::try_current().ok()))))
    }
}

impl<A> Deref for Contained<A> {
    type Target = A;

    fn deref(&self) -> &A {
        &self.0.as_ref().expect("only `drop` takes the actor").0
    }
}

impl<A> DerefMut for Contained<A> {
    fn deref_mut(&mut self) -> &mut A {
        &mut self.0.as_mut().expect("only `drop` takes the actor").0
    }
}

impl<A: Serialize> Serialize for Contained<A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        A::serialize(self, serializer)
    }
}

/// Encoding a state decodes a copy as a check, and drops it. That copy must be contained too.
impl<'de, A: Deserialize<'de>> Deserialize<'de> for Contained<A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        A::deserialize(deserializer).map(Contained::new)
    }
}

impl<A> Drop for Contained<A> {
    fn drop(&mut self) {
        let Some(mut boxed) = self.0.take() else { return };
        let runtime: Option<Handle> = boxed.1.take();
        let in_runtime = || {
            let _entered = runtime.as_ref().map(Handle::enter);
            drop(boxed);
        };
        if let Err(panic) = catch_unwind(AssertUnwindSafe(in_runtime)) {
            log::warn!(target: LOG, "an actor {} has panicked in `drop`, without any effect: {}", std::any::type_name::<A>(), panic_text(&*panic));
        }
    }
}
