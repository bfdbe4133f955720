//! The errors of a client on a connection.

use super::super::name::NameError;
use super::request_error::{ErrorCode, RequestError, explanation};
use crate::base::error::Effect;
use crate::base::error::texts::{Cause, OUTCOME_UNKNOWN};

/// The reason why a request of a ring's client has failed. [`ClientError::effect`] returns whether it took effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The file name is invalid.
    #[error("{0} (nothing was done)")]
    Name(#[from] NameError),
    /// No node answers. The text has the reason for each address.
    #[error("{0} (nothing was done)")]
    Unreachable(String),
    /// The token or the certificate is wrong at each address.
    #[error("{0} (nothing was done)")]
    Denied(String),
    /// A node has refused the request, or could not finish it.
    #[error("{0}{why}", why = explanation(&ToString::to_string(.0)))]
    Refused(#[from] RequestError),
    /// The connection broke or stalled during the request.
    #[error("the connection broke: {cause} ({})", outcome(*.effect))]
    #[non_exhaustive]
    Broken {
        /// The address, and the error of the system.
        cause: String,
        /// Unknown if the node may have got a whole request that changes something.
        effect: Effect,
    },
    /// The file was replaced while it was read.
    #[error("the file has changed while it was read")]
    Changed,
    /// The bytes of a transfer differ from their hash.
    #[error("{0}")]
    Damaged(String),
    /// The server does not speak the ring's protocol.
    #[error("unexpected reply '{0}'")]
    Unexpected(String),
    /// The caller's own data could not be read or written. The ring is unchanged.
    #[error("{0}")]
    Local(String),
}

fn outcome(effect: Effect) -> String {
    if effect == Effect::Unknown { format!("it is {OUTCOME_UNKNOWN} it was done") } else { "nothing was done".into() }
}

impl ClientError {
    /// Returns whether the request took effect.
    pub fn effect(&self) -> Effect {
        match self {
            ClientError::Refused(error) => error.effect(),
            ClientError::Broken { effect, .. } => *effect,
            ClientError::Unexpected(_) => Effect::Unknown,
            _ => Effect::NotDone,
        }
    }

    /// Returns the code with which a node has refused the request, such as [`ErrorCode::NotFound`].
    pub fn code(&self) -> Option<ErrorCode> {
        if let ClientError::Refused(error) = self { error.code } else { None }
    }

    /// Returns whether the same request may succeed later, or at another node. Repeating a change is safe only if its
    /// [effect](ClientError::effect) is *not done*.
    pub fn is_temporary(&self) -> bool {
        matches!(self, ClientError::Unreachable(_) | ClientError::Broken { .. })
            || matches!(self.code(), Some(ErrorCode::Unavailable | ErrorCode::Busy))
    }

    /// Returns whether a part of one file has no copy that answers. Other requests may well succeed at the same node.
    pub(crate) fn lacks_part(&self) -> bool {
        matches!(self, ClientError::Refused(why) if why.code == Some(ErrorCode::Unavailable) && Cause::PartUnavailable.is_in(&why.text))
    }

    /// Returns whether the node was removed from the ring or is fenced, so that it refuses every request.
    pub(crate) fn is_from_retired_node(&self) -> bool {
        Cause::RingNodeRetired.is_in(&self.to_string())
    }

    /// Returns whether the token is missing or wrong. The refusal of an access key has the same code.
    pub(crate) fn lacks_token(&self) -> bool {
        matches!(self, ClientError::Refused(why) if why.code == Some(ErrorCode::Auth) && Cause::BadToken.is_in(&why.text))
    }
}
