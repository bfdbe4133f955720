//! The trait that users implement, and the context of one message.

use super::wire::wide_hash;
use nodewright::component::{Dependencies, Time};
use nodewright::machine::IdempotencyKey;
use nodewright::{Encoding, NodeHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The state and the behaviour of one key.
///
/// An actor is dropped when it rests, moves or fails, on any thread of its node. So its `Drop` must not block.
/// After each message, a copy of a durable actor is decoded and dropped, to prove that the state can be loaded.
pub trait Actor: Sized + Send + 'static {
    /// Names the type in the cluster: 1 to 48 letters, digits, `_` or `-`. It must never change.
    const NAME: &'static str;
    /// The encoding of messages and answers. It must be equal on all nodes. States are always self-describing.
    const ENCODING: Encoding = Encoding::SelfDescribing;
    /// What callers send; at most 1 MiB when encoded.
    type Message: Serialize + DeserializeOwned + Send + 'static;
    /// What callers get back; at most 1 MiB when encoded. Use a `Result` for messages that the actor rejects.
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// Handles one message. Write it as an `async fn`. The next message of this key waits until it has returned.
    ///
    /// Up to its first wait, the function runs on one of the [actors' threads](super::Actors::threads), and may block
    /// that thread. After a wait, it goes on in a [task of the node](NodeHandle::spawn), and must not block.
    /// In both places, it can use the [Tokio runtime](NodeHandle::tokio) in which its node was built.
    fn handle(
        &mut self,
        message: Self::Message,
        cx: &mut ActorContext<Self>,
    ) -> impl Future<Output = Self::Answer> + Send;
}

/// What an actor can know and do while it handles one message.
///
/// Timers and [`forget`](ActorContext::forget) take effect together with the new state. After a panic, they have none.
#[non_exhaustive]
pub struct ActorContext<A: Actor> {
    key: Arc<str>,
    /// Identifies the message among those of this actor.
    letter_id: u128,
    node: NodeHandle,
    dependencies: Arc<Dependencies>,
    deadline: Option<Time>,
    wishes: Wishes<A::Message>,
}

/// The effects that a handler has asked for.
pub(super) struct Wishes<M> {
    pub(super) forgets: bool,
    /// `None` cancels the timer.
    pub(super) timers: Vec<(&'static str, Option<(Duration, M)>)>,
}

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
    /// Pass it to [`ask_with_key`](super::ActorHandle::ask_with_key), so that a call to another actor has one effect.
    /// For several calls to one key, use `id ^ 1`, `id ^ 2` and so on. From cluster level 3 on, a durable actor keeps
    /// such a key through an outage of any length.
    ///
    /// A new call has a new id, also if it is the caller's second attempt. For an effect outside the cluster, store the
    /// id and act in a timer: [the guide](nodewright::guide::actors#effects-outside-the-cluster) has the recipe.
    pub fn message_id(&self) -> IdempotencyKey {
        message_id::<A>(&self.key, self.letter_id)
    }

    /// Gives `message` to this actor once, no earlier than `after` from now. Replaces the actor's timer of that name.
    ///
    /// The timers of a durable actor are stored: they survive a rest, a move and a restart of all nodes. After a
    /// move, the time is as right as the nodes' wall clocks agree.
    ///
    /// Such a timer runs only on a stored state, and stays stored until the result of its handler is stored. If the
    /// handler fails, the node publishes [`TimerFailed`](super::TimerFailed). The timer is then used up, unless you
    /// have chosen [`Actors::retry_timers`](super::Actors::retry_timers).
    pub fn set_timer(&mut self, name: &'static str, after: Duration, message: A::Message) {
        self.wishes.timers.retain(|(other, _)| *other != name);
        self.wishes.timers.push((name, Some((after, message))));
    }

    /// Cancels a timer, if it is set. Its message is never handled.
    pub fn cancel_timer(&mut self, name: &'static str) {
        self.wishes.timers.retain(|(other, _)| *other != name);
        self.wishes.timers.push((name, None));
    }

    /// Deletes the state after this message, and cancels all timers that were set so far. The next message starts a new actor.
    pub fn forget(&mut self) {
        self.wishes = Wishes { forgets: true, timers: Vec::new() };
    }

    pub(super) fn new(
        key: Arc<str>,
        letter_id: u128,
        node: NodeHandle,
        dependencies: Arc<Dependencies>,
        deadline: Option<Time>,
    ) -> Self {
        let wishes = Wishes { forgets: false, timers: Vec::new() };
        ActorContext { key, letter_id, node, dependencies, deadline, wishes }
    }

    pub(super) fn into_wishes(self) -> (u128, Wishes<A::Message>) {
        (self.letter_id, self.wishes)
    }
}

impl<A: Actor> fmt::Debug for ActorContext<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorContext({} {:?})", A::NAME, self.key)
    }
}

pub(super) fn message_id<A: Actor>(key: &str, letter_id: u128) -> IdempotencyKey {
    // A caller may use one idempotency key for several actors, and these may all call the same actor.
    wide_hash(&[A::NAME.as_bytes(), key.as_bytes(), &letter_id.to_le_bytes()])
}

pub(super) const NAME_BYTES_MAX: usize = 48;
const PREFIX: &str = "actor.";

/// The name of the component and of the state machine for the actors `A`.
pub(super) trait FullName: Actor {
    const PADDED: &'static [u8; PREFIX.len() + NAME_BYTES_MAX] = &padded(Self::NAME);
    const FULL_NAME: &'static str = match str::from_utf8(Self::PADDED.trim_ascii_end()) {
        Ok(name) => name,
        Err(_) => PREFIX, // the node refuses such a name at its start
    };
}

impl<A: Actor> FullName for A {}

const fn padded(name: &str) -> [u8; PREFIX.len() + NAME_BYTES_MAX] {
    let mut bytes = [b' '; PREFIX.len() + NAME_BYTES_MAX];
    let mut at = 0;
    while at < bytes.len() && at < PREFIX.len() + name.len() {
        bytes[at] = if at < PREFIX.len() { PREFIX.as_bytes()[at] } else { name.as_bytes()[at - PREFIX.len()] };
        at += 1;
    }
    bytes
}
