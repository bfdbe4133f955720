//! Why a request has failed: the [`RequestError`] that a node answers, and the [`ClientError`] that a client returns.

use crate::base::error::Effect;
use crate::base::error::texts::{Cause, OUTCOME_UNKNOWN};
use crate::service::ring::name::NameError;
use std::fmt;
use thiserror::Error;

/// Returns whether a request that failed with this error text took effect.
pub fn effect(text: &str) -> Effect {
    if Cause::OutcomeUnknown.is_in(text) { Effect::Unknown } else { Effect::NotDone }
}

/// The reason why a request failed. [`RequestError::effect`] returns whether the request took effect.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub struct RequestError {
    /// For programs; the errors of the first protocol version have none.
    pub code: Option<ErrorCode>,
    /// For people, in one line.
    pub text: String,
}

/// Why a request failed, for programs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ErrorCode {
    /// Too few nodes answer. The text says whether the request may have had an effect.
    Unavailable,
    /// The file has another version.
    Conflict,
    /// The node has too many requests: try again.
    Busy,
    /// The disks are full.
    Full,
    /// There is no such file.
    NotFound,
    /// The range is not in the file.
    Range,
    /// The token is missing or wrong.
    Auth,
}

impl ErrorCode {
    /// All codes.
    pub const ALL: [ErrorCode; 7] = [
        ErrorCode::Unavailable,
        ErrorCode::Conflict,
        ErrorCode::Busy,
        ErrorCode::Full,
        ErrorCode::NotFound,
        ErrorCode::Range,
        ErrorCode::Auth,
    ];

    pub(super) fn text(self) -> &'static str {
        match self {
            ErrorCode::Unavailable => "UNAVAILABLE",
            ErrorCode::Conflict => "CONFLICT",
            ErrorCode::Busy => "BUSY",
            ErrorCode::Full => "FULL",
            ErrorCode::NotFound => "NOT-FOUND",
            ErrorCode::Range => "RANGE",
            ErrorCode::Auth => "AUTH",
        }
    }
}

/// An error without a code.
pub fn error(text: &str) -> RequestError {
    RequestError { code: None, text: text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect() }
}

/// An error with a code.
pub fn error_with_code(code: ErrorCode, text: &str) -> RequestError {
    RequestError { code: Some(code), ..error(text) }
}

impl RequestError {
    /// Returns whether the request took effect.
    pub fn effect(&self) -> Effect {
        effect(&self.text)
    }

    /// Returns whether the node could not parse a `FILE JSON` request, as happens if it is too old for that request.
    /// The connection stays usable.
    pub(crate) fn is_unknown_json(&self) -> bool {
        Cause::InvalidJson.is_in(&self.text)
    }

    /// The line `ERR <text>` or `ERR <CODE> <text>`, with its end.
    pub(crate) fn line(&self) -> String {
        format!("ERR {self}\n")
    }
}

/// Returns what a person needs to understand an error whose wording the protocol fixes. Empty for all other errors.
pub(crate) fn explanation(text: &str) -> &'static str {
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["UNAVAILABLE", "part", _, "holders", ..] => {
            ": no node that answers has this part of the file. `nodewright status` says which nodes to start; \
             if all run, the part is lost, and the file must be pushed again"
        }
        ["unknown", "FILE", "command"] => ": this node is too old for the request (nothing was done); upgrade it",
        _ => "",
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(code) = self.code {
            write!(f, "{} ", code.text())?;
        }
        f.write_str(&self.text)
    }
}

/// The reason why a request of a ring's client has failed. [`ClientError::effect`] returns whether it took effect.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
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
