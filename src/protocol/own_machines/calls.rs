//! The calls with which handles and users' components reach a machine.

use super::digest::Digest;
use super::fields::try_whole;
use super::machine::{Applied, StateMachine};
use crate::encoding::to_described;
use crate::protocol::replicated_log::{Consistency, FencingToken, IdempotencyKey};
use std::marker::PhantomData;

/// A [call](crate::component::Call) that applies a command to the machine `M`. The answer is a [`Committed`].
#[non_exhaustive]
pub struct Propose<M> {
    /// The encoded command and the hash of its content, or why it cannot be stored.
    pub(super) command: Result<(Vec<u8>, u64), String>,
    pub(super) key: Option<IdempotencyKey>,
    pub(super) fence: Option<FencingToken>,
    machine: PhantomData<fn(M)>,
}

impl<M: StateMachine> Propose<M> {
    /// Encodes `command`. The call is refused if the command would not arrive equal.
    pub fn new(command: &M::Command) -> Self {
        let checked = || {
            let (bytes, digest) = (to_described(command)?, Digest::of(command)?.content);
            // Once it is committed, a command that cannot be decoded would stop the machine.
            match Digest::of(&try_whole::<M::Command>(&bytes)?)?.content == digest {
                true => Ok((bytes, digest)),
                false => Err("it is another value after decoding".to_string()),
            }
        };
        Propose { command: checked(), key: None, fence: None, machine: PhantomData }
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
    pub(super) read: Box<dyn FnOnce(&M) -> R + Send>,
}

impl<M: StateMachine, R> Read<M, R> {
    /// `read` runs on the thread of the log, so it must be short and must not wait.
    pub fn new(consistency: Consistency, read: impl FnOnce(&M) -> R + Send + 'static) -> Self {
        Read { consistency, read: Box::new(read) }
    }
}
