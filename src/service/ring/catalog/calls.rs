//! Commands and queries as calls of the replicated log.

use super::command::{Command, Outcome, Refusal};
use super::query::{Answer, Query};
use crate::base::codec::put_head;
use crate::base::id::Kind;
use crate::protocol::replicated_log::{self as log, Consistency, Propose};
use serde::Serialize;

/// The catalog's channel in the log.
pub const CHANNEL: Kind = Kind::of("ring.catalog");

/// Encodes a value as the log and the tables store it.
pub fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_head(&mut bytes, value);
    bytes
}

/// Returns the call that proposes `command`.
pub fn proposal(command: &Command) -> Propose {
    Propose { channel: CHANNEL, command: encoded(command).into(), key: None }
}

/// Decodes the reply to a [`proposal`].
///
/// # Errors
/// The catalog has refused the command.
pub fn outcome(reply: &[u8]) -> Result<Outcome, Refusal> {
    postcard::from_bytes(reply).unwrap_or(Err(Refusal::Invalid))
}

/// Returns the call that asks `query`.
pub fn question(query: &Query, level: Consistency) -> log::Query {
    log::Query { channel: CHANNEL, query: encoded(query).into(), level }
}

/// Decodes the reply to a [`question`].
pub fn answer(reply: &[u8]) -> Answer {
    postcard::from_bytes(reply).unwrap_or(Answer::Invalid)
}
