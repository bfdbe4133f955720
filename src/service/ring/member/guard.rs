//! Keeps this node from repeating a write for a client that has gone.
//!
//! The log resends a proposal until its deadline, for example after a change of the leader. The client may have given up
//! meanwhile, and have written the file at another node. So a proposal names the newest log index that this node knows, and
//! the catalog refuses it if the file has changed since. The node then proposes it again only if the client is still connected.
//!
//! This cannot stop a request that reaches the node late. Only the client's [session](crate::service::ring::text::json) does.

use crate::service::ring::catalog::{self, Command};
use bytes::Bytes;

/// The number of attempts with a guard. The first refusal may only mean that this replica lags. The second means that
/// other clients are writing the file at the same moment. These overwrite each other anyway, and further guards could
/// starve a writer.
const GUARDED_TRIES: u8 = 2;

/// One proposal of a client's command.
#[derive(Clone)]
pub struct Attempt {
    command: Bytes,
    seen: u64,
    refusals: u8,
}

impl Attempt {
    /// Returns an attempt that fails if its file has changed after the index `seen`.
    pub(super) fn first(command: &Command, seen: u64) -> Self {
        Attempt { command: catalog::encoded(command).into(), seen, refusals: 0 }
    }

    /// Returns an attempt whose guard never refuses. Unlike the bare command, it leaves the marker that other guards
    /// look for.
    pub(super) fn only(command: &Command) -> Self {
        Attempt::first(command, u64::MAX)
    }

    /// Returns the attempt that follows a refusal, which has shown the file's changes up to `seen`.
    pub(super) fn next(self, seen: u64) -> Self {
        let refusals = self.refusals + 1;
        Attempt { seen: if refusals < GUARDED_TRIES { seen } else { u64::MAX }, refusals, ..self }
    }

    pub(super) fn command(&self) -> Command {
        Command::Guarded { seen: self.seen, command: self.command.clone() }
    }
}
