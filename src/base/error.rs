//! Errors, their kinds, and their effect on the data.

#[doc(hidden)]
pub mod texts;

use serde::{Deserialize, Serialize};
use std::time::Duration;
use thiserror::Error;

/// Effect of a request that ended with an error. Every error of this crate that can follow a request has a function
/// `effect`.
///
/// ```
/// use nodewright::error::{CallError, Effect};
/// use std::time::Duration;
///
/// let error = CallError::TimedOut(Duration::from_secs(1));
/// assert_eq!(error.effect(), Effect::Unknown); // so repeat the request only if this does no harm
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// The request took effect.
    Done,
    /// The request had no effect, and will have none.
    NotDone,
    /// The outcome is unknown: the request may have taken effect, or may take effect later.
    Unknown,
}

/// The cause of an error, for programs that react to it. The texts of errors may change in any version.
///
/// [`CallError`], which is also the error of the map, of state machines, actors and topics, has a function `kind`. So do
/// `SendError`, `TxnError`, `DocumentError` and `StoreError`. A kind does not say whether the request took effect: ask
/// `effect()` before you repeat it.
///
/// ```
/// use nodewright::error::{CallError, ErrorKind};
///
/// fn http_status(error: &CallError) -> u16 {
///     match error.kind() {
///         ErrorKind::KeyReused => 409,
///         ErrorKind::Overloaded => 429,
///         ErrorKind::Unencodable => 400,
///         ErrorKind::NoSpace => 507,
///         _ => 503,
///     }
/// }
/// assert_eq!(http_status(&CallError::Overloaded("1024 writes wait".into())), 429);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A queue, a mailbox or a send window is full. Try again later.
    Overloaded,
    /// The node, the leader or the actor cannot serve the request now. Try again later, or at another node.
    Unavailable,
    /// The timeout has passed without an answer.
    TimedOut,
    /// The cluster's disks are full, or a budget for stored data is used up. Delete data, or raise the limit.
    NoSpace,
    /// The node lacks the component, the state machine or the handler that the request needs.
    NoSuchComponent,
    /// A value cannot be encoded, or would be decoded as another value.
    Unencodable,
    /// The idempotency key was used for another request.
    KeyReused,
    /// A later write of the same client has replaced the outcome of this numbered idempotency key.
    KeySuperseded,
    /// The log remembers too many idempotency keys to accept a new one. Try again later, or without a key.
    TooManyKeys,
    /// The lock of the request's fencing token has ended.
    LockLost,
    /// The request took effect, but its reply is no longer available.
    ReplyLost,
    /// This node's replica of the log is disabled until an operator acts. Ask another node.
    ReplicaDisabled,
    /// The request needs a higher cluster level: see `nodewright upgrade`.
    NeedsUpgrade,
    /// The collection, the document or the index does not exist.
    NotFound,
    /// The request conflicts with the stored data, or with a concurrent write.
    Conflict,
    /// The request is malformed, or exceeds a limit. Repeating it does not help.
    InvalidInput,
    /// Any other cause. Match it with `_`, because a later version may give such an error a kind of its own.
    Other,
}

/// The reason why a component cannot continue. The driver's supervisor reacts with a restart or a stop.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// An invariant of the component is broken, so continuing could break a guarantee. The component's restart policy
    /// selects whether the component or the node restarts.
    #[error("invariant broken: {0}")]
    Broken(String),
    /// The other voters excluded this incarnation. The node restarts as a new incarnation.
    #[error("this incarnation was excluded by the other voters: {0}")]
    Excluded(String),
    /// The component requests that the node stops.
    #[error("stop requested: {0}")]
    Stop(String),
}

/// The reason why a request, a call or a message has no result. [`CallError::effect`] returns whether the request took effect,
/// and [`CallError::kind`] returns the cause.
#[derive(Debug, Error, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CallError {
    /// The request was rejected and had no effect.
    #[error("refused (not done): {0}")]
    Refused(String),
    /// The component was not ready before the deadline, so the request had no effect.
    #[error("not ready (not done): try again later")]
    NotReady,
    /// The deadline passed. The request may have taken effect.
    #[error(
        "{start} {0:?} (outcome unknown): retry if that does no harm, with the same key if there is one; or increase the timeout",
        start = texts::NO_ANSWER
    )]
    TimedOut(Duration),
    /// The timeout passed for a known reason. The request may still take effect later.
    #[error("not finished within {after:?} (outcome unknown): {reason}")]
    Waiting {
        /// The timeout.
        after: Duration,
        /// A human-readable reason for the delay.
        reason: String,
    },
    /// The node or component that had to answer ended. The request may have taken effect.
    #[error("the node or component ended (outcome unknown): {0}")]
    PeerGone(String),
    /// The component that had to answer failed. The request may have taken effect.
    #[error("failed during the request (outcome unknown): {0}")]
    Failed(String),
    /// This node is stopping, so nothing was requested.
    #[error("the node is stopping (not done)")]
    Stopping,
    /// The node has more work than it can queue, so the request had no effect. The text names the queue.
    #[error("{start}{0}; try again later, or ask another node", start = texts::OVERLOADED)]
    Overloaded(String),
}

impl CallError {
    /// Returns the cause. A refusal that another node has passed on keeps its kind.
    pub fn kind(&self) -> ErrorKind {
        match self {
            CallError::Refused(why) | CallError::Failed(why) => texts::kind_of(why).unwrap_or(ErrorKind::Other),
            CallError::NotReady | CallError::PeerGone(_) | CallError::Stopping => ErrorKind::Unavailable,
            CallError::TimedOut(_) | CallError::Waiting { .. } => ErrorKind::TimedOut,
            CallError::Overloaded(_) => ErrorKind::Overloaded,
        }
    }

    /// Returns whether the request took effect.
    pub fn effect(&self) -> Effect {
        match self {
            CallError::Refused(_) | CallError::NotReady | CallError::Stopping | CallError::Overloaded(_) => {
                Effect::NotDone
            }
            CallError::TimedOut(_) | CallError::PeerGone(_) | CallError::Failed(_) | CallError::Waiting { .. } => {
                Effect::Unknown
            }
        }
    }
}
