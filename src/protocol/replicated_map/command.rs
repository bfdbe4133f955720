//! Commands, queries and replies of the map, as they are encoded for the log.

use crate::base::error::{Effect, ErrorKind};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum length of a key, in bytes. Keys must not be empty.
pub const KEY_BYTES_MAX: usize = 512;
/// Longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of conditions, and of operations, in one transaction.
pub const OPERATIONS_MAX: usize = 128;

/// A precondition of a transaction.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum Condition {
    /// The key does not exist.
    Absent(Bytes),
    /// The key exists and was last written at this index.
    Version(Bytes, u64),
    /// The key exists and has this value.
    Value(Bytes, Bytes),
    /// No key starts with this prefix.
    NoneWithPrefix(Bytes),
    /// No key exists between the first bound (inclusive) and the second bound (exclusive).
    NoneBetween(Bytes, Bytes),
}

/// A write in a transaction.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Sets the key to this value.
    Put(Bytes, Bytes),
    /// Deletes the key, if it exists.
    Delete(Bytes),
}

/// Conditions and operations that are applied atomically, at one log index.
/// Operations on the same key are applied in order.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct Transaction {
    /// Conditions that must all hold.
    pub conditions: Vec<Condition>,
    /// Operations to apply if the conditions hold.
    pub operations: Vec<Operation>,
}

impl Transaction {
    /// Adds a condition.
    #[must_use]
    pub fn when(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    /// Adds an operation that sets `key` to `value`.
    #[must_use]
    pub fn put(mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        self.operations.push(Operation::Put(key.into(), value.into()));
        self
    }

    /// Adds an operation that deletes `key`.
    #[must_use]
    pub fn delete(mut self, key: impl Into<Bytes>) -> Self {
        self.operations.push(Operation::Delete(key.into()));
        self
    }

    /// Checks the size limits, which are independent of the map's content. Returns the error, if any.
    pub fn refusal(&self) -> Option<TxnError> {
        let long = |bytes: &Bytes| bytes.is_empty() || bytes.len() > KEY_BYTES_MAX;
        if self.conditions.len() > OPERATIONS_MAX || self.operations.len() > OPERATIONS_MAX {
            return Some(TxnError::TooMany);
        }
        let keys = self.operations.iter().any(|operation| match operation {
            Operation::Put(key, _) | Operation::Delete(key) => long(key),
        });
        let conditions = self.conditions.iter().any(|condition| match condition {
            Condition::Absent(key) | Condition::Version(key, _) | Condition::Value(key, _) => long(key),
            Condition::NoneWithPrefix(prefix) => prefix.len() > KEY_BYTES_MAX,
            Condition::NoneBetween(from, to) => from.len() > KEY_BYTES_MAX || to.len() > KEY_BYTES_MAX,
        });
        let values = self.operations.iter().any(|operation| match operation {
            Operation::Put(_, value) => value.len() > VALUE_BYTES_MAX,
            Operation::Delete(_) => false,
        });
        match (keys || conditions, values) {
            (true, _) => Some(TxnError::Key),
            (_, true) => Some(TxnError::Value),
            _ => None,
        }
    }
}

/// Why a transaction was rejected. The map is unchanged.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum TxnError {
    /// A key is empty or longer than 512 bytes.
    Key,
    /// A value is longer than 64 KiB.
    Value,
    /// More than 128 conditions or operations.
    TooMany,
    /// The map would exceed its memory limit, or 65,536 keys with a lease: delete some keys.
    Full,
    /// The command cannot be decoded; another program has written it.
    Unreadable,
}

impl TxnError {
    /// Returns the cause.
    pub fn kind(&self) -> ErrorKind {
        match self {
            TxnError::Key | TxnError::Value | TxnError::TooMany => ErrorKind::InvalidInput,
            TxnError::Full => ErrorKind::NoSpace,
            TxnError::Unreadable => ErrorKind::Other,
        }
    }

    /// Returns [`Effect::NotDone`]: this error never changes data.
    pub fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// The result of a transaction.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Hash, Debug)]
pub enum TxnOutcome {
    /// Done: all written keys have this version.
    Done {
        /// The log index of the transaction.
        version: u64,
    },
    /// Not done: a condition did not hold.
    Failed {
        /// The log index at which the conditions were checked.
        at: u64,
        /// Position of the first failed condition, counted from 0.
        condition: usize,
        /// The entry that made the condition fail, if an entry exists.
        found: Option<KeyValue>,
    },
    /// Not done: the transaction was rejected.
    Refused(TxnError),
}

/// A key with its value and version.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Hash, Debug)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// The log index of the last write to the key.
    pub version: u64,
}

/// A read of the map.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum MapQuery {
    /// Reads these keys at one index.
    Get(Vec<Bytes>),
    /// Lists the keys with a prefix, in ascending order.
    List {
        /// Prefix of the keys; empty for all keys.
        prefix: Bytes,
        /// Returns only keys after this key.
        after: Option<Bytes>,
        /// Maximum number of entries.
        limit: u32,
    },
    /// Reads the changes of the keys with a prefix.
    Watch {
        /// Prefix of the keys; empty for all keys.
        prefix: Bytes,
        /// Returns only changes after this index.
        after: u64,
        /// Approximate maximum number of changes. The changes of one transaction always stay together.
        limit: u32,
    },
    /// Waits for a change of the leases, and reads them all.
    Leases {
        /// The hash of the list that the caller has.
        known: u64,
    },
}

/// A page of a list.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyPage {
    /// In the order of keys.
    pub entries: Vec<KeyValue>,
    /// Whether more entries exist. The next page starts after the last key.
    pub more: bool,
}

/// A key was written or deleted.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Hash, Debug)]
pub struct KeyChange {
    /// The index of the transaction.
    pub index: u64,
    /// The key.
    pub key: Bytes,
    /// Its value, or `None` if it was deleted.
    pub value: Option<Bytes>,
}

/// The result of a watch.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Hash, Debug)]
pub enum MapChanges {
    /// All changes up to an index, from which the next watch continues.
    Changes {
        /// In the log's order.
        changes: Vec<KeyChange>,
        /// The list of changes is complete up to and including this index.
        through: u64,
    },
    /// The changes after the requested index are no longer stored, or the log has never had that index: list the keys again.
    Gone {
        /// The index that the answering replica has applied. A watch can continue from it, but misses the changes up to
        /// it.
        oldest: u64,
    },
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(map: Transaction, TxnOutcome);
