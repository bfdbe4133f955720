//! Why a request failed, for people and for programs.

use crate::base::error::Effect;
use crate::base::error::texts::Cause;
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

    /// Returns whether the node could not read a `FILE JSON`, as if it is too old for that request. It reads the next line.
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
