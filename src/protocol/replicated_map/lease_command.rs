//! The commands for leases and their replies, as they are encoded for the log.

use super::command::Transaction;
use crate::base::id::Incarnation;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The cluster level from which the map knows leases.
pub(super) const LEASE_LEVEL: u8 = 2;
/// Begins each lease command. As a [`Transaction`], it would be one condition of variant 127, which does not exist.
const MARKER: &[u8] = b"\x01\x7flease";

/// A change of the leases. The id of a lease is the index of its grant.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) enum LeaseCommand {
    /// Creates a lease. With a `lock`, the lease joins the queue of that lock. Replies with a [`GrantOutcome`].
    Grant { holder: Incarnation, ttl_ms: u64, lock: Option<Bytes>, waits: bool },
    /// Renews leases. Replies with the ids of those that still exist.
    Renew(Vec<u64>),
    /// Ends a lease at its holder's request.
    Release(u64),
    /// Ends each lease whose last renewal still has the given index.
    Expire(Vec<(u64, u64)>),
    /// A transaction whose keys end with the lease. Replies with its outcome, or `None` if the lease has ended.
    Commit(u64, Transaction),
}

impl LeaseCommand {
    pub(super) fn encode(&self) -> Bytes {
        // Encoding plain values into memory cannot fail.
        postcard::serialize_with_flavor(self, MARKER.to_vec()).unwrap_or_default().into()
    }

    pub(super) fn decode(command: &[u8]) -> Option<Self> {
        postcard::from_bytes(command.strip_prefix(MARKER)?).ok()
    }
}

/// The reply to [`LeaseCommand::Grant`].
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum GrantOutcome {
    /// The lease exists. It is queued if an older lease has its lock.
    Granted { id: u64, is_queued: bool },
    /// Another lease has the lock, and the command does not wait.
    Taken,
    /// The map has too many leases.
    Full,
}

/// All leases of a replica, in the order of their ids.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct LeaseList {
    /// Changes with the list, and is 0 for the empty list.
    pub(super) hash: u64,
    pub(super) leases: Vec<ListedLease>,
}

impl LeaseList {
    pub(super) fn get(&self, id: u64) -> Option<&ListedLease> {
        self.leases.get(self.leases.binary_search_by_key(&id, |lease| lease.id).ok()?)
    }
}

/// A lease in a [`LeaseList`].
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ListedLease {
    pub(super) id: u64,
    pub(super) holder: Incarnation,
    pub(super) ttl_ms: u64,
    /// The index of the last renewal, or of the grant.
    pub(super) renewed: u64,
    pub(super) is_queued: bool,
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(map_leases: LeaseCommand, GrantOutcome);
