//! The replicated part of leases: their commands in the log, and the table of the leases, their keys and the queue of
//! each lock.
//!
//! The table knows no time. Ids are log indexes, and a lock belongs to the lowest id in its queue. So waiters are
//! served in the order of the log, and each holder has a higher id than all holders before it.

use super::command::Transaction;
use crate::base::id::Incarnation;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of leases in a map, including those that wait for a lock. That is enough for 256 hosts with 32 types
/// of actors, each of which takes two.
pub(super) const LEASES_MAX: usize = 16_384;
const LEASES_MAX_AT_LEVEL_2: usize = 4096;
/// Maximum number of keys that belong to leases.
const LEASED_KEYS_MAX: usize = 65_536;

/// A lease without its keys.
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug)]
struct LeaseRecord {
    holder: Incarnation,
    ttl_ms: u64,
    renewed: u64,
    lock: Option<Bytes>,
}

/// The table in a snapshot: each lease with its id and its keys.
type StoredLeases = Vec<(u64, LeaseRecord, Vec<Bytes>)>;

/// All leases of the map.
#[derive(Default, PartialEq, Debug)]
pub(super) struct LeaseTable {
    leases: BTreeMap<u64, LeaseRecord>,
    queues: BTreeSet<(Bytes, u64)>,
    /// The lease of each key that has one. `keys` holds the same pairs, ordered by lease.
    owners: BTreeMap<Bytes, u64>,
    keys: BTreeSet<(u64, Bytes)>,
    /// The sums of the hashes of `leases` and of `keys`. Both are 0 for an empty table.
    leases_hash: u64,
    keys_hash: u64,
}

impl LeaseTable {
    pub(super) fn grant(
        &mut self,
        id: u64,
        holder: Incarnation,
        ttl_ms: u64,
        lock: Option<Bytes>,
        waits: bool,
        level: u8,
    ) -> GrantOutcome {
        let is_queued = lock.as_ref().is_some_and(|lock| self.first_of(lock).is_some());
        if is_queued && !waits {
            return GrantOutcome::Taken;
        }
        if self.leases.len() >= if level > LEASE_LEVEL { LEASES_MAX } else { LEASES_MAX_AT_LEVEL_2 } {
            return GrantOutcome::Full;
        }
        self.insert(id, LeaseRecord { holder, ttl_ms, renewed: id, lock });
        GrantOutcome::Granted { id, is_queued }
    }

    /// Renews a lease at `index`, and returns whether it exists.
    pub(super) fn renew(&mut self, id: u64, index: u64) -> bool {
        let Some(lease) = self.leases.get_mut(&id) else { return false };
        self.leases_hash = self.leases_hash.wrapping_sub(hash(&(id, &*lease)));
        lease.renewed = index;
        self.leases_hash = self.leases_hash.wrapping_add(hash(&(id, &*lease)));
        true
    }

    /// Returns the index of the last renewal, if the lease exists.
    pub(super) fn renewed(&self, id: u64) -> Option<u64> {
        self.leases.get(&id).map(|lease| lease.renewed)
    }

    /// Removes a lease, and returns the keys that end with it.
    pub(super) fn end(&mut self, id: u64) -> Vec<Bytes> {
        let Some(lease) = self.leases.remove(&id) else { return Vec::new() };
        self.leases_hash = self.leases_hash.wrapping_sub(hash(&(id, &lease)));
        if let Some(lock) = lease.lock {
            self.queues.remove(&(lock, id));
        }
        let keys = self.keys_of(id);
        keys.iter().for_each(|key| self.set_owner(key, None));
        keys
    }

    /// Returns whether the lease exists, and has the lock `name`. A lease without a lock has the empty name.
    pub(super) fn holds(&self, name: &[u8], id: u64) -> bool {
        self.leases.get(&id).is_some_and(|it| it.lock.as_deref().unwrap_or_default() == name && !self.is_queued(id, it))
    }

    /// Returns whether `keys` can be given to a lease.
    pub(super) fn has_room_for<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) -> bool {
        self.owners.len() + keys.filter(|key| !self.owners.contains_key(*key)).count() <= LEASED_KEYS_MAX
    }

    /// Gives a key to a lease, or makes it independent.
    pub(super) fn set_owner(&mut self, key: &Bytes, owner: Option<u64>) {
        if let Some(before) = self.owners.remove(key) {
            self.keys_hash = self.keys_hash.wrapping_sub(hash(&(before, key)));
            self.keys.remove(&(before, key.clone()));
        }
        if let Some(id) = owner {
            self.keys_hash = self.keys_hash.wrapping_add(hash(&(id, key)));
            self.keys.insert((id, key.clone()));
            self.owners.insert(key.clone(), id);
        }
    }

    /// Returns all leases, unless the list still has the hash `known`.
    pub(super) fn list_if_changed(&self, known: u64) -> Option<LeaseList> {
        if self.leases_hash == known {
            return None;
        }
        // Each node lists all leases after each renewal, so one pass over the queues replaces a search for each lease.
        let pairs = self.queues.iter().zip(self.queues.iter().skip(1));
        let queued: BTreeSet<u64> = pairs.filter(|(before, it)| before.0 == it.0).map(|(_, it)| it.1).collect();
        let listed = |(&id, lease): (&u64, &LeaseRecord)| {
            let LeaseRecord { holder, ttl_ms, renewed, .. } = *lease;
            ListedLease { id, holder, ttl_ms, renewed, is_queued: queued.contains(&id) }
        };
        Some(LeaseList { hash: self.leases_hash, leases: self.leases.iter().map(listed).collect() })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    pub(super) fn hash(&self) -> u64 {
        self.leases_hash.wrapping_add(self.keys_hash)
    }

    /// Returns the table for a snapshot, or `None` if it is empty.
    pub(super) fn encode(&self) -> Option<Vec<u8>> {
        let stored: StoredLeases = self.leases.iter().map(|(id, it)| (*id, it.clone(), self.keys_of(*id))).collect();
        // Encoding plain values into memory cannot fail.
        (!stored.is_empty()).then(|| postcard::to_vec(&stored).unwrap_or_default())
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut table = LeaseTable::default();
        for (id, lease, keys) in postcard::from_bytes::<StoredLeases>(bytes).ok()? {
            table.insert(id, lease);
            keys.iter().for_each(|key| table.set_owner(key, Some(id)));
        }
        Some(table)
    }

    #[cfg(feature = "lab")]
    pub(super) fn check_invariants(&self, exists: impl Fn(&Bytes) -> bool) {
        for (key, id) in &self.owners {
            invariant!(KEYS_HAVE_LEASES, self.leases.contains_key(id) && exists(key), "{key:?} of lease {id}");
        }
        let rebuilt = self.encode().and_then(|bytes| LeaseTable::decode(&bytes)).unwrap_or_default();
        invariant!(EQUALS_RECOUNT, *self == rebuilt, "{self:?} should be {rebuilt:?}");
    }

    fn insert(&mut self, id: u64, lease: LeaseRecord) {
        self.leases_hash = self.leases_hash.wrapping_add(hash(&(id, &lease)));
        self.queues.extend(lease.lock.clone().map(|lock| (lock, id)));
        self.leases.insert(id, lease);
    }

    fn first_of(&self, lock: &Bytes) -> Option<u64> {
        self.queues.range((lock.clone(), 0)..).next().filter(|(name, _)| name == lock).map(|(_, id)| *id)
    }

    fn is_queued(&self, id: u64, lease: &LeaseRecord) -> bool {
        lease.lock.as_ref().is_some_and(|lock| self.first_of(lock) != Some(id))
    }

    fn keys_of(&self, id: u64) -> Vec<Bytes> {
        let from_first = self.keys.range((id, Bytes::new())..);
        from_first.take_while(|(owner, _)| *owner == id).map(|(_, key)| key.clone()).collect()
    }
}

/// Hashes one row. The last steps are those of SplitMix64: without them, changes of two rows could cancel in the sum.
fn hash(row: &impl Serialize) -> u64 {
    let bytes = postcard::to_vec(row).unwrap_or_default();
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let hash = bytes.iter().fold(0xcbf2_9ce4_8422_2325, step);
    let hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}

/// The cluster level from which the map knows leases.
const LEASE_LEVEL: u8 = 2;
/// The prefix of each lease command. It cannot begin a valid [`Transaction`], where it would decode as one condition of
/// the nonexistent variant 127.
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
mod snapshot_bytes {
    crate::base::codec::pinned::pinned!(map_lease_snapshot: super::StoredLeases);
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(map_leases: LeaseCommand, GrantOutcome);
