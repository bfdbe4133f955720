//! The calls with which handles and users' components reach a machine.

use super::digest::Digest;
use super::echo::Echo;
use super::machine::{Applied, StateMachine};
use crate::base::encoding::to_whole;
use crate::protocol::replicated_log::{Consistency, FencingToken, IdempotencyKey};
use std::any::type_name_of_val;
use std::marker::PhantomData;

/// A [call](crate::component::Call) that applies a command to the machine `M`. The answer is a [`Committed`].
#[non_exhaustive]
pub struct Propose<M> {
    /// The encoded command and the hashes of its content, or why it cannot be stored.
    pub(super) command: Result<(Vec<u8>, u64, Echo), String>,
    pub(super) key: Option<IdempotencyKey>,
    pub(super) fence: Option<FencingToken>,
    machine: PhantomData<fn(M)>,
}

impl<M: StateMachine> Propose<M> {
    /// Encodes `command`. The call is refused if the command would not arrive equal.
    pub fn new(command: &M::Command) -> Self {
        // Once it is committed, a command that cannot be decoded would stop the machine.
        let command = to_whole(command).and_then(|bytes| Ok((bytes, Digest::of(command)?.content, Echo::of(command)?)));
        Propose { command, key: None, fence: None, machine: PhantomData }
    }

    /// Applies the command once, even if the call is repeated with this key on any node, for at least 10 minutes.
    #[must_use]
    pub fn key(self, key: IdempotencyKey) -> Self {
        Propose { key: Some(key), ..self }
    }

    /// Applies the command only if the lock of `token` is still held at the command's index.
    #[must_use]
    pub fn fenced(self, token: &FencingToken) -> Self {
        Propose { fence: Some(token.clone()), ..self }
    }
}

/// A command that a majority has synced, and that this node has applied.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Committed<T> {
    /// The command's index and time. For a repeated key, those of the first call.
    pub at: Applied,
    /// The result of [`StateMachine::apply`].
    pub output: T,
}

/// A [call](crate::component::Call) that passes the state of `M` to a closure. The answer is the closure's result.
#[non_exhaustive]
pub struct Read<M, R> {
    pub(super) consistency: Consistency,
    pub(super) read: Reader<M, R>,
    /// The compiler's name of the closure, which has the path of the function around it.
    pub(super) closure: &'static str,
}

type Reader<M, R> = Box<dyn FnOnce(&M, u8) -> R + Send>;

impl<M: StateMachine, R> Read<M, R> {
    /// `read` runs on the thread of the log, so it must be short and must not wait. A warning names one that takes 100 ms.
    pub fn new(consistency: Consistency, read: impl FnOnce(&M) -> R + Send + 'static) -> Self {
        Read { consistency, closure: type_name_of_val(&read), read: Box::new(|state, _| read(state)) }
    }

    /// As [`Read::new`]. `read` also gets the cluster level; no later command has a lower [`Applied::level`].
    pub fn with_level(consistency: Consistency, read: impl FnOnce(&M, u8) -> R + Send + 'static) -> Self {
        Read { consistency, closure: type_name_of_val(&read), read: Box::new(read) }
    }
}

/// A [call](crate::component::Call) that returns the cluster's time since 1970, without a write.
///
/// A command would get this [`Applied::time`] now, unless its machine is ahead. The answer can go back when clocks are
/// corrected. After a start or a pause, the call is refused if no leader is in reach by its deadline.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ReadTime {}

/// A [call](crate::component::Call) that returns the id of this node's cluster; 0 while it has none.
///
/// A recovery or restore gives a new id. So it can bind data outside the cluster to one history of the log.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ReadCluster {}
