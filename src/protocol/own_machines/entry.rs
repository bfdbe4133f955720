//! The commands of the host, as the log stores them, and their replies.

use super::digest::Digest;
use crate::id::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An entry for the machine `name`.
#[derive(Serialize, Deserialize)]
pub(super) struct Entry<'a> {
    pub(super) name: &'a str,
    pub(super) action: Action<'a>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Action<'a> {
    /// A user's command, with the proposer's wall clock.
    Command { time_ms: u64, body: &'a [u8] },
    /// Begins a comparison that needs `majority` reports. It has no effect unless the last one began at `after`.
    Check { after: u64, majority: u32 },
    /// The state of a replica at the check with this index, and the size of its snapshot.
    Report { check: u64, node: NodeId, digest: Digest, bytes: u64 },
}

/// The reply to a user's command.
#[derive(Serialize, Deserialize)]
pub(super) enum Outcome {
    /// Done; the error says why the output is missing.
    Done { time_ms: u64, output: Result<Bytes, String> },
    /// The command is stored, but this replica cannot apply it yet.
    Kept(String),
    /// Not done, on any replica.
    Refused(String),
}

pub(super) fn encoded(value: &impl Serialize) -> Bytes {
    // Encoding plain values into memory cannot fail.
    postcard::to_stdvec(value).unwrap_or_default().into()
}
