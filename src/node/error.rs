//! Errors of starting a node and of sending a message.

use crate::base::encoding::Encoding;
use crate::base::error::texts::{CANNOT_BE_ENCODED, Cause, WOULD_NOT_ARRIVE};
use crate::base::error::{Effect, ErrorKind};
use crate::component::WiringReport;
use crate::protocol::delivery::Delivery;
use thiserror::Error;

const SELECT_SELF_DESCRIBING: &str =
    "add `const ENCODING: Encoding = Encoding::SelfDescribing;` to its `impl MessageBody`, on all nodes";

/// The reason why a message was not sent. Nobody receives the message.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum SendError {
    /// The node is composed without this delivery.
    #[error("not sent: this node has no delivery {0}; compose it with .has_delivery(Delivery::{0:?})")]
    NotComposed(Delivery),
    /// The window has no room for the message.
    #[error(
        "not sent: the window of {via} is full ({outstanding} of {window} bytes not yet released){}",
        if *.in_callback {
            "; a callback cannot wait for room: hand the message to a thread of your own"
        } else {
            "; wait for a receipt, use broadcast(..), or raise .window_bytes(..)"
        }
    )]
    WindowFull {
        /// The delivery whose window is full.
        via: Delivery,
        /// Bytes sent and not yet released.
        outstanding: u64,
        /// Size of the window in bytes. With best effort, a callback has 12 MiB more.
        window: u64,
        /// Whether a callback tried to send.
        in_callback: bool,
    },
    /// The message exceeds the maximum message size.
    #[error("not sent: the message has {bytes} bytes, but the limit is {most}; split it, or use a stream")]
    TooLarge {
        /// Size of the message in bytes.
        bytes: usize,
        /// Maximum size in bytes.
        most: usize,
    },
    /// A value of this type could not be encoded.
    #[error("not sent: a value of type {0} {CANNOT_BE_ENCODED}; for `#[serde(flatten)]`, {SELECT_SELF_DESCRIBING}")]
    Unencodable(&'static str),
    /// The receiver would get another value, or none, because the encoding cannot carry this value.
    #[error(
        "not sent: this value of type {type_name} {WOULD_NOT_ARRIVE}: {why}; {}",
        match .encoding {
            Encoding::Compact => SELECT_SELF_DESCRIBING,
            Encoding::SelfDescribing => "change that part of the type",
        }
    )]
    #[non_exhaustive]
    WouldNotArrive {
        /// The Rust type of the value.
        type_name: &'static str,
        /// The type's encoding.
        encoding: Encoding,
        /// What the encoding cannot carry.
        why: String,
    },
    /// No node of this name is known. Contains the name, and a list of the known names.
    #[error("not sent: no node named '{0}' has connected; known nodes: {1}")]
    UnknownNode(String, String),
    /// The other node does not have this delivery.
    #[error("not sent: {node} has no delivery {via}; compose it there with .has_delivery(Delivery::{via:?})")]
    NotProvided {
        /// The target's name.
        node: String,
        /// The delivery that the target lacks.
        via: Delivery,
    },
    /// The node is restarting, and the call was not allowed to wait.
    #[error("not sent: the node is restarting; try again")]
    BetweenIncarnations,
    /// The node stopped.
    #[error("not sent: the node is stopping")]
    Stopping,
}

impl SendError {
    /// Returns the cause.
    pub fn kind(&self) -> ErrorKind {
        match self {
            SendError::NotComposed(_) | SendError::NotProvided { .. } => ErrorKind::NoSuchComponent,
            SendError::WindowFull { .. } => ErrorKind::Overloaded,
            SendError::TooLarge { .. } => ErrorKind::InvalidInput,
            SendError::Unencodable(_) | SendError::WouldNotArrive { .. } => ErrorKind::Unencodable,
            SendError::UnknownNode(..) | SendError::BetweenIncarnations | SendError::Stopping => ErrorKind::Unavailable,
        }
    }

    /// Returns whether the data changed: always [`Effect::NotDone`].
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// The reason why a node does not start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The node's settings or its combination of components are invalid.
    #[error(transparent)]
    Wiring(#[from] WiringReport),
    /// The composition is valid, but the start failed on this machine, for example because the port is in use.
    #[error("node \"{node}\" does not start: {why}")]
    Refused {
        /// The node's name.
        node: String,
        /// The cause of the failure and how to fix it.
        why: String,
    },
}

impl StartError {
    /// Returns whether another node runs in the data directory.
    pub(crate) fn is_directory_in_use(&self) -> bool {
        matches!(self, StartError::Refused { why, .. } if Cause::DirectoryInUse.is_in(why))
    }

    /// Returns whether the data changed: always [`Effect::NotDone`].
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

pub(super) fn refused(node: &str, why: impl ToString) -> StartError {
    StartError::Refused { node: node.into(), why: why.to_string() }
}
