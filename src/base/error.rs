//! Errors, and their effect on the data.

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

/// The reason why a request, a call or a message has no result. [`CallError::effect`] returns whether the request took effect.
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
        "no answer within {0:?} (outcome unknown): retry if that does no harm, with the same key if there is one; or increase the timeout"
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
    #[error("overloaded (not done): {0}; try again later, or ask another node")]
    Overloaded(String),
}

impl CallError {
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
