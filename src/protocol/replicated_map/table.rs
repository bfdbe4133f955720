//! The map's state machine: an ordered table, its latest changes, and a hash of all entries.

use super::command::{
    Condition, KeyChange, KeyPage, KeyValue, MapChanges, MapQuery, Operation, Transaction, TxnError, TxnOutcome,
};
use crate::protocol::replicated_log::{LogId, QueryOutcome, StateMachine};
use bytes::Bytes;
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

/// Maximum number of changes that are stored for watches.
pub const HISTORY_MAX: usize = 8192;
const HISTORY_BYTES_MAX: usize = 8 << 20;
/// Memory limit of the map: bytes of keys and values, plus 96 per entry. The same on all replicas.
pub const MEMORY_BYTES_MAX: usize = 64 << 20;
/// The name of the memory limit among the limits of the log.
const BYTES_MAX_NAME: &str = "map.bytes_max";
/// Memory overhead of an entry, in bytes.
const ENTRY_BYTES: usize = 96;
/// Maximum number of entries or changes in one answer. `ANSWER_BYTES` is its approximate size limit.
const ANSWER_MAX: usize = 1000;
const ANSWER_BYTES: usize = 1 << 20;

#[derive(Clone, PartialEq)]
struct StoredValue {
    value: Bytes,
    version: u64,
}

/// See the module.
pub struct MapState {
    entries: BTreeMap<Bytes, StoredValue>,
    bytes: usize,
    bytes_max: usize,
    hash: u64,
    history: VecDeque<KeyChange>,
    history_bytes: usize,
    /// All changes after this index are in the history.
    told_from: u64,
    /// See [`StateMachine::undecodable`]. Not part of the replicated state.
    undecodable: u64,
    /// See [`StateMachine::refused_for_room`]. Not part of the replicated state.
    refused_for_room: u64,
}

impl Default for MapState {
    fn default() -> Self {
        MapState::with_budget(MEMORY_BYTES_MAX)
    }
}

impl MapState {
    /// Creates an empty table with a memory limit of `bytes_max`.
    pub fn with_budget(bytes_max: usize) -> Self {
        MapState {
            entries: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            hash: 0,
            history: VecDeque::new(),
            history_bytes: 0,
            told_from: 0,
            undecodable: 0,
            refused_for_room: 0,
        }
    }

    fn commit(&mut self, index: u64, command: &[u8]) -> TxnOutcome {
        let Ok(transaction) = postcard::from_bytes::<Transaction>(command) else {
            self.undecodable += 1;
            return TxnOutcome::Refused(TxnError::Unreadable);
        };
        if let Some(refusal) = transaction.refusal() {
            return TxnOutcome::Refused(refusal);
        }
        for (condition, wanted) in transaction.conditions.iter().enumerate() {
            if let Err(found) = self.holds(wanted) {
                return TxnOutcome::Failed { at: index, condition, found };
            }
        }
        // Replaced values are not subtracted. Near the limit, this may reject a transaction
        // that would fit, but all replicas make the same decision.
        let grows = transaction.operations.iter().map(|operation| match operation {
            Operation::Put(key, value) => size(key, value),
            Operation::Delete(_) => 0,
        });
        let grows: usize = grows.sum();
        if grows > 0 && self.bytes + grows > self.bytes_max {
            self.refused_for_room += 1;
            return TxnOutcome::Refused(TxnError::Full);
        }
        for operation in transaction.operations {
            match operation {
                Operation::Put(key, value) => self.put(key, Some(StoredValue { value, version: index }), index),
                Operation::Delete(key) => self.put(key, None, index),
            }
        }
        TxnOutcome::Done { version: index }
    }

    /// Checks a condition. The error contains the conflicting entry, if any.
    fn holds(&self, condition: &Condition) -> Result<(), Option<KeyValue>> {
        let (found, holds) = match condition {
            Condition::Absent(key) => (self.get(key), !self.entries.contains_key(key)),
            Condition::Version(key, version) => {
                (self.get(key), self.entries.get(key).is_some_and(|held| held.version == *version))
            }
            Condition::Value(key, value) => {
                (self.get(key), self.entries.get(key).is_some_and(|held| held.value == *value))
            }
            Condition::NoneWithPrefix(prefix) => {
                let first = self.behind(prefix, None).next();
                let holds = first.is_none();
                (first, holds)
            }
            Condition::NoneBetween(from, to) => {
                let first = if from < to { self.entries.range(from.clone()..to.clone()).next() } else { None };
                (first.map(entry), first.is_none())
            }
        };
        if holds { Ok(()) } else { Err(found) }
    }

    fn get(&self, key: &Bytes) -> Option<KeyValue> {
        self.entries.get(key).map(|held| entry((key, held)))
    }

    /// Returns the entries with `prefix` whose keys follow `after`.
    fn behind<'a>(&'a self, prefix: &'a Bytes, after: Option<&Bytes>) -> impl Iterator<Item = KeyValue> + 'a {
        let from = match after.filter(|after| *after >= prefix) {
            Some(after) => Bound::Excluded(after.clone()),
            None => Bound::Included(prefix.clone()),
        };
        self.entries.range((from, Bound::Unbounded)).take_while(|(key, _)| key.starts_with(prefix)).map(entry)
    }

    fn put(&mut self, key: Bytes, held: Option<StoredValue>, index: u64) {
        let value = held.as_ref().map(|held| held.value.clone());
        if let Some(held) = &held {
            self.bytes += size(&key, &held.value);
            self.hash = self.hash.wrapping_add(hash(&key, held));
        }
        let before = match held {
            Some(held) => self.entries.insert(key.clone(), held),
            None => self.entries.remove(&key),
        };
        if let Some(before) = &before {
            self.bytes -= size(&key, &before.value);
            self.hash = self.hash.wrapping_sub(hash(&key, before));
        }
        if value.is_some() || before.is_some() {
            self.tell(KeyChange { index, key, value });
        }
    }

    fn tell(&mut self, change: KeyChange) {
        self.history_bytes += told_bytes(&change);
        self.history.push_back(change);
        while self.history.len() > HISTORY_MAX || self.history_bytes > HISTORY_BYTES_MAX {
            // Drop all changes of an index together, so that watches see only whole transactions.
            let Some(index) = self.history.front().map(|change| change.index) else { break };
            while let Some(gone) = self.history.pop_front_if(|change| change.index == index) {
                self.history_bytes -= told_bytes(&gone);
            }
            self.told_from = index;
        }
    }

    fn list(&self, prefix: &Bytes, after: Option<&Bytes>, limit: u32) -> KeyPage {
        let limit = (limit as usize).clamp(1, ANSWER_MAX);
        let (mut page, mut bytes) = (KeyPage::default(), 0);
        for entry in self.behind(prefix, after) {
            if page.entries.len() == limit || bytes > ANSWER_BYTES {
                page.more = true;
                break;
            }
            bytes += entry.key.len() + entry.value.len();
            page.entries.push(entry);
        }
        page
    }

    fn watch(&self, applied: u64, prefix: &Bytes, after: u64, limit: u32) -> Option<MapChanges> {
        if after < self.told_from {
            return Some(MapChanges::Gone { oldest: applied });
        }
        let limit = (limit as usize).clamp(1, ANSWER_MAX);
        let (mut changes, mut bytes, mut through) = (Vec::<KeyChange>::new(), 0, applied);
        let from = self.history.partition_point(|change| change.index <= after);
        for change in self.history.range(from..).filter(|change| change.key.starts_with(prefix)) {
            let last = changes.last().map_or(0, |last| last.index);
            if (changes.len() >= limit || bytes > ANSWER_BYTES) && change.index != last {
                through = last;
                break;
            }
            bytes += told_bytes(change);
            changes.push(change.clone());
        }
        (!changes.is_empty()).then_some(MapChanges::Changes { changes, through })
    }
}

fn entry((key, held): (&Bytes, &StoredValue)) -> KeyValue {
    KeyValue { key: key.clone(), value: held.value.clone(), version: held.version }
}

fn size(key: &Bytes, value: &Bytes) -> usize {
    key.len() + value.len() + ENTRY_BYTES
}

fn told_bytes(change: &KeyChange) -> usize {
    size(&change.key, change.value.as_ref().unwrap_or(&Bytes::new()))
}

/// Hashes one entry. The table's hash is the sum over all entries, so a change is cheap.
fn hash(key: &[u8], held: &StoredValue) -> u64 {
    let lengths = (key.len() as u64) << 32 | held.value.len() as u64;
    let bytes = key.iter().chain(&held.value[..]).copied();
    let seed = 0xcbf2_9ce4_8422_2325 ^ lengths ^ held.version.rotate_left(40);
    bytes.fold(seed, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23))
}

fn encoded<T: Serialize>(value: &T) -> Bytes {
    // Encoding plain values into memory cannot fail.
    postcard::to_stdvec(value).unwrap_or_default().into()
}

impl StateMachine for MapState {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        encoded(&self.commit(at.index, command))
    }

    fn query(&self, applied: u64, query: &[u8]) -> QueryOutcome {
        match postcard::from_bytes::<MapQuery>(query) {
            Ok(MapQuery::Get(keys)) => {
                let got: Vec<Option<KeyValue>> = keys.iter().take(ANSWER_MAX).map(|key| self.get(key)).collect();
                QueryOutcome::Now(encoded(&got))
            }
            Ok(MapQuery::List { prefix, after, limit }) => {
                QueryOutcome::Now(encoded(&self.list(&prefix, after.as_ref(), limit)))
            }
            Ok(MapQuery::Watch { prefix, after, limit }) => match self.watch(applied, &prefix, after, limit) {
                Some(watched) => QueryOutcome::Now(encoded(&watched)),
                None => QueryOutcome::NotYet,
            },
            Err(_) => QueryOutcome::Now(Bytes::new()),
        }
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        for (key, held) in &self.entries {
            crate::codec::put_item(out, |out| crate::codec::put_head(out, &(key, &held.value, held.version)));
        }
    }

    fn restore(&mut self, index: u64, snapshot: &[u8]) -> Result<(), String> {
        let MapState { undecodable, refused_for_room, .. } = *self;
        *self = MapState { told_from: index, undecodable, refused_for_room, ..MapState::with_budget(self.bytes_max) };
        let mut items = crate::codec::Items::new(snapshot);
        for (_, item) in items.by_ref() {
            let (key, value, version) =
                postcard::from_bytes::<(Bytes, Bytes, u64)>(item).map_err(|_| "an entry of the map does not decode")?;
            let held = StoredValue { value, version };
            self.bytes += size(&key, &held.value);
            self.hash = self.hash.wrapping_add(hash(&key, &held));
            self.entries.insert(key, held);
        }
        if items.malformed() { Err("a snapshot of the map ends too early".into()) } else { Ok(()) }
    }

    fn hash(&self) -> u64 {
        self.hash
    }

    fn can_decode(&self, command: &[u8]) -> bool {
        postcard::from_bytes::<Transaction>(command).is_ok()
    }

    fn undecodable(&self) -> u64 {
        self.undecodable
    }

    fn limits(&self) -> Vec<(&'static str, u64)> {
        vec![(BYTES_MAX_NAME, self.bytes_max as u64)]
    }

    fn set_limit(&mut self, name: &str, value: u64) -> bool {
        if name == BYTES_MAX_NAME {
            self.bytes_max = usize::try_from(value).unwrap_or(usize::MAX);
        }
        name == BYTES_MAX_NAME
    }

    fn refused_for_room(&self) -> u64 {
        self.refused_for_room
    }
}

#[cfg(test)]
mod tests;
