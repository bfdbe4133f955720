//! The map's state machine: an ordered table, its latest changes, its leases, and a hash of all entries.

use super::command::{
    Condition, KeyChange, KeyPage, KeyValue, MapChanges, MapQuery, Operation, Transaction, TxnError, TxnOutcome,
};
use super::lease_table::{LeaseCommand, LeaseTable};
use crate::base::codec::{item_length, put_head, put_item};
use crate::protocol::replicated_log::{
    FencingToken, LogId, MachineReader, Pieces, QueryOutcome, SnapshotWork, StateMachine, read_items,
};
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
pub(super) const ANSWER_MAX: usize = 1000;
const ANSWER_BYTES: usize = 1 << 20;

#[derive(Clone, PartialEq)]
struct StoredValue {
    value: Bytes,
    version: u64,
}

/// The replicated state of the map.
pub struct MapState {
    entries: BTreeMap<Bytes, StoredValue>,
    bytes: usize,
    bytes_max: usize,
    hash: u64,
    history: VecDeque<KeyChange>,
    history_bytes: usize,
    /// All changes after this index are in the history.
    history_from: u64,
    /// See [`StateMachine::undecodable`]. Not part of the replicated state.
    undecodable: u64,
    /// See [`StateMachine::refused_for_room`]. Not part of the replicated state.
    refused_for_room: u64,
    leases: LeaseTable,
    level: u8,
    #[cfg(feature = "lab")]
    mutant: Option<super::Mutant>,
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
            history_from: 0,
            undecodable: 0,
            refused_for_room: 0,
            leases: LeaseTable::default(),
            level: 0,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }

    /// With a bug, for the tests to catch.
    #[cfg(feature = "lab")]
    pub fn planted(self, mutant: Option<super::Mutant>) -> Self {
        MapState { mutant, ..self }
    }

    fn apply_lease(&mut self, index: u64, command: LeaseCommand) -> Bytes {
        match command {
            LeaseCommand::Grant { holder, ttl_ms, lock, waits } => {
                let id = if planted!(self.mutant, TokensFall) { u64::MAX - index } else { index };
                return encoded(&self.leases.grant(id, holder, ttl_ms, lock, waits, self.level));
            }
            LeaseCommand::Renew(mut ids) => {
                ids.retain(|id| self.leases.renew(*id, index));
                return encoded(&ids);
            }
            LeaseCommand::Commit(id, transaction) => {
                return encoded(&self.leases.renewed(id).map(|_| self.commit(index, transaction, Some(id))));
            }
            LeaseCommand::Release(id) => self.end_lease(id, index),
            LeaseCommand::Expire(leases) => {
                for (id, renewed) in leases {
                    let is_due = self.leases.renewed(id) == Some(renewed) || planted!(self.mutant, RenewalUnchecked);
                    if is_due && !planted!(self.mutant, NeverExpires) {
                        self.end_lease(id, index);
                    }
                }
            }
        }
        Bytes::new()
    }

    fn end_lease(&mut self, id: u64, index: u64) {
        for key in self.leases.end(id) {
            self.put(key.clone(), None, index);
            if planted!(self.mutant, OwnersStay) {
                self.leases.set_owner(&key, Some(id));
            }
        }
    }

    /// Applies a transaction. The keys that it puts belong to `lease` from now on, or to no lease.
    fn commit(&mut self, index: u64, transaction: Transaction, lease: Option<u64>) -> TxnOutcome {
        if let Some(refusal) = transaction.refusal() {
            return TxnOutcome::Refused(refusal);
        }
        for (condition, wanted) in transaction.conditions.iter().enumerate() {
            if let Err(found) = self.check(wanted) {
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
        let is_free: bool = self.level >= FREE_CLAIM_LEVEL && is_claim(&transaction);
        if grows > 0 && self.bytes + grows > self.bytes_max && !is_free {
            self.refused_for_room += 1;
            return TxnOutcome::Refused(TxnError::Full);
        }
        let written = transaction.operations.iter().filter_map(|operation| match operation {
            Operation::Put(key, _) => Some(key),
            Operation::Delete(_) => None,
        });
        if lease.is_some() && !self.leases.has_room_for(written) {
            return TxnOutcome::Refused(TxnError::Full);
        }
        for operation in transaction.operations {
            let (key, held) = match operation {
                Operation::Put(key, value) => (key, Some(StoredValue { value, version: index })),
                Operation::Delete(key) => (key, None),
            };
            self.leases.set_owner(&key, lease.filter(|_| held.is_some()));
            self.put(key, held, index);
        }
        TxnOutcome::Done { version: index }
    }

    /// Checks a condition. The error contains the conflicting entry, if any.
    fn check(&self, condition: &Condition) -> Result<(), Option<KeyValue>> {
        let (found, holds) = match condition {
            Condition::Absent(key) => (self.get(key), !self.entries.contains_key(key)),
            Condition::Version(key, version) => {
                (self.get(key), self.entries.get(key).is_some_and(|held| held.version == *version))
            }
            Condition::Value(key, value) => {
                (self.get(key), self.entries.get(key).is_some_and(|held| held.value == *value))
            }
            Condition::NoneWithPrefix(prefix) => {
                let first = self.entries_after(prefix, None).next();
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
    fn entries_after<'a>(&'a self, prefix: &'a Bytes, after: Option<&Bytes>) -> impl Iterator<Item = KeyValue> + 'a {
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
            self.record_change(KeyChange { index, key, value });
        }
    }

    fn record_change(&mut self, change: KeyChange) {
        self.history_bytes += change_bytes(&change);
        self.history.push_back(change);
        while self.history.len() > HISTORY_MAX || self.history_bytes > HISTORY_BYTES_MAX {
            // Drop all changes of an index together, so that watches see only whole transactions.
            let Some(index) = self.history.front().map(|change| change.index) else { break };
            while let Some(gone) = self.history.pop_front_if(|change| change.index == index) {
                self.history_bytes -= change_bytes(&gone);
            }
            self.history_from = index;
        }
    }

    fn list(&self, prefix: &Bytes, after: Option<&Bytes>, limit: u32) -> KeyPage {
        let limit = (limit as usize).clamp(1, ANSWER_MAX);
        let (mut page, mut bytes) = (KeyPage::default(), 0);
        for entry in self.entries_after(prefix, after) {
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
        if after < self.history_from || after > applied {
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
            bytes += change_bytes(change);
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

fn change_bytes(change: &KeyChange) -> usize {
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
    postcard::to_vec(value).unwrap_or_default().into()
}

/// Appends the items of a snapshot. Long values are shared, not copied.
fn write_items(entries: &BTreeMap<Bytes, StoredValue>, leases: Option<Vec<u8>>, out: &mut Pieces) {
    // No entry has the empty key, so it can carry the leases. A map without leases keeps the bytes of level 1.
    let leases = leases.map(|leases| (Bytes::new(), Bytes::from(leases), 0));
    for item in entries.iter().map(|(key, held)| (key.clone(), held.value.clone(), held.version)).chain(leases) {
        let (length, is_long) = (item_length(&item), item.1.len() >= Pieces::SHARED_BYTES_MIN);
        let put = move |out: &mut Vec<u8>| put_item(out, |out| put_head(out, &item));
        if is_long { out.put_later(length, put) } else { out.put(put) }
    }
}

impl MapState {
    /// Returns an empty map with the same settings.
    fn emptied(&self) -> Self {
        let empty = MapState { level: self.level, ..MapState::with_budget(self.bytes_max) };
        #[cfg(feature = "lab")]
        let empty = empty.planted(self.mutant);
        empty
    }

    fn read_item(&mut self, item: &[u8]) -> Result<(), String> {
        let (key, value, version) =
            postcard::from_bytes::<(Bytes, Bytes, u64)>(item).map_err(|_| "an entry of the map does not decode")?;
        if key.is_empty() {
            self.leases = LeaseTable::decode(&value).ok_or("the leases of the map do not decode")?;
            return Ok(());
        }
        let held = StoredValue { value, version };
        self.bytes += size(&key, &held.value);
        self.hash = self.hash.wrapping_add(hash(&key, &held));
        self.entries.insert(key, held);
        Ok(())
    }
}

impl MachineReader for MapState {
    fn read(&mut self, bytes: &[u8], is_end: bool) -> Result<usize, String> {
        read_items(bytes, is_end, |item| self.read_item(item))
    }

    fn finish(self: Box<Self>, index: u64) -> Box<dyn StateMachine> {
        Box::new(MapState { history_from: index, ..*self })
    }
}

/// From this level on, the write with which an election records its leader ignores the memory limit.
const FREE_CLAIM_LEVEL: u8 = 3;
const CLAIM_BYTES_MAX: usize = 1024;

/// Returns whether a transaction only records the elected leader. It must succeed in a full map, because that leader
/// may be the one who deletes data.
fn is_claim(transaction: &Transaction) -> bool {
    matches!(&transaction.operations[..], [Operation::Put(key, value)] if key == super::LEADER_KEY && value.len() <= CLAIM_BYTES_MAX)
}

impl StateMachine for MapState {
    fn apply(&mut self, at: LogId, command: &[u8]) -> Bytes {
        if let Some(command) = LeaseCommand::decode(command) {
            return self.apply_lease(at.index, command);
        }
        let Ok(transaction) = postcard::from_bytes::<Transaction>(command) else {
            self.undecodable += 1;
            return encoded(&TxnOutcome::Refused(TxnError::Unreadable));
        };
        encoded(&self.commit(at.index, transaction, None))
    }

    fn is_blank(&self) -> bool {
        let mut keys = self.entries.keys().chain(self.history.iter().map(|change| &change.key));
        self.leases.is_empty() && keys.all(|key| key == super::LEADER_KEY)
    }

    fn query(&self, applied: u64, query: &[u8]) -> QueryOutcome {
        match postcard::from_bytes::<MapQuery>(query) {
            Ok(MapQuery::Get(keys)) => {
                let got: Vec<Option<KeyValue>> = keys.iter().map(|key| self.get(key)).collect();
                QueryOutcome::Now(encoded(&got))
            }
            Ok(MapQuery::List { prefix, after, limit }) => {
                QueryOutcome::Now(encoded(&self.list(&prefix, after.as_ref(), limit)))
            }
            Ok(MapQuery::Watch { prefix, after, limit }) => match self.watch(applied, &prefix, after, limit) {
                Some(watched) => QueryOutcome::Now(encoded(&watched)),
                None => QueryOutcome::NotYet,
            },
            Ok(MapQuery::Leases { known }) => match self.leases.list_if_changed(known) {
                Some(list) => QueryOutcome::Now(encoded(&list)),
                None => QueryOutcome::NotYet,
            },
            Err(_) => QueryOutcome::Now(Bytes::new()),
        }
    }

    fn snapshot(&self, out: &mut Vec<u8>) {
        let mut pieces = Pieces::default();
        write_items(&self.entries, self.leases.encode(), &mut pieces);
        pieces.move_to(out);
    }

    fn background_snapshot(&self) -> Option<SnapshotWork> {
        // The copy shares all keys and values.
        let (entries, leases) = (self.bytes > ANSWER_BYTES).then(|| (self.entries.clone(), self.leases.encode()))?;
        Some(Box::new(move |out| write_items(&entries, leases, out)))
    }

    fn restore(&mut self, index: u64, snapshot: &[u8]) -> Result<(), String> {
        let MapState { undecodable, refused_for_room, .. } = *self;
        *self = MapState { history_from: index, undecodable, refused_for_room, ..self.emptied() };
        self.read(snapshot, true).map(drop)
    }

    fn reader(&self) -> Option<Box<dyn MachineReader>> {
        Some(Box::new(self.emptied()))
    }

    #[cfg(feature = "lab")]
    fn check_invariants(&self) {
        self.leases.check_invariants(|key| self.entries.contains_key(key));
    }

    fn hash(&self) -> u64 {
        self.hash.wrapping_add(self.leases.hash())
    }

    fn holds(&self, token: &FencingToken) -> bool {
        self.leases.holds(token.key(), token.number()) || planted!(self.mutant, FenceIgnored)
    }

    /// Only puts need space. Lease commands are small, and actors need their leases even to read and to delete.
    fn needs_room(&self, command: &[u8]) -> bool {
        let transaction: Option<Transaction> = match LeaseCommand::decode(command) {
            Some(LeaseCommand::Commit(_, transaction)) => Some(transaction),
            Some(_) => None,
            None => postcard::from_bytes(command).ok(),
        };
        transaction.is_some_and(|it| {
            !is_claim(&it) && it.operations.iter().any(|operation| matches!(operation, Operation::Put(..)))
        })
    }

    fn budget(&self) -> Option<(&'static str, u64, u64)> {
        Some((BYTES_MAX_NAME, self.bytes as u64, self.bytes_max as u64))
    }

    fn set_level(&mut self, level: u8) {
        self.level = level;
    }

    fn can_decode(&self, command: &[u8]) -> bool {
        LeaseCommand::decode(command).is_some() || postcard::from_bytes::<Transaction>(command).is_ok()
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
