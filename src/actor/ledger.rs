//! What durable actors have stored. This is replicated state, so no rule here may ever change.

use super::holds::{Hold, Holds, Round, ScopedKey};
use nodewright::Bytes;
use nodewright::id::Incarnation;
use serde::{Deserialize, Serialize};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Bound;

/// How long an idempotency key is valid at least.
pub(super) const KEY_LIFE_MS: u64 = 600_000;
/// How long the outcomes of a silent sender are kept. A call lasts 10 minutes at most; the rest is for wrong clocks.
const SENDER_LIFE_MS: u64 = 3_600_000;
/// The same where a jump of the time does not count.
const SENDER_RUNNING_LIFE_MS: u64 = 900_000;
const EXPIRY_EVERY_MS: u64 = 60_000;
/// From level 3 on, hosts write each minute while there are receipts. So a longer gap is an outage.
const GAP_MAX_MS: u64 = 2 * EXPIRY_EVERY_MS;
/// Counted for each receipt of a sender, beside its answer.
const RECEIPT_BYTES: u64 = 32;
/// Counted for each record, beside its names and its content.
pub(super) const RECORD_BYTES: u64 = 96;

#[derive(Serialize, Deserialize, Clone)]
pub struct StoredTimer {
    pub id: u128,
    /// In the time of the state machine.
    pub due_ms: u64,
    pub message: Bytes,
}

/// The answer to a call that may be repeated.
#[derive(Serialize, Deserialize, Clone)]
pub struct Receipt {
    /// A hash of the actor's key. With an idempotency key, a fingerprint of the message.
    pub about: u64,
    pub answer: Bytes,
}

/// The changes of one shard in one command.
#[derive(Serialize, Deserialize, Default)]
pub struct ShardWrite {
    pub shard: u16,
    pub epoch: u64,
    /// Rises with each command of an owner, so that a late copy of a command has no effect.
    pub number: u64,
    pub states: BTreeMap<String, Option<Bytes>>,
    pub timers: BTreeMap<(String, String), Option<StoredTimer>>,
    /// For each sender: its floor, and new receipts by the numbers of their calls.
    pub senders: BTreeMap<Incarnation, (u64, Vec<(u64, Receipt)>)>,
    pub keyed: Vec<(ScopedKey, Receipt)>,
}

/// A write, with the holds on its idempotency keys.
pub type HeldWrite = (ShardWrite, Vec<(ScopedKey, Hold)>);

/// What the ledger contains, in sums.
pub(super) struct Usage {
    /// The size of all states, timers, idempotency keys and holds.
    pub(super) bytes: u64,
    /// The size of the senders' receipts.
    pub(super) sender_bytes: u64,
    /// Whether anything can expire.
    pub(super) has_receipts: bool,
    pub(super) expired_at_ms: u64,
    /// See [`Holds::rounds`].
    pub(super) rounds: Vec<(u64, u64)>,
}

/// What a new owner needs at once. The states are read one by one.
#[derive(Serialize, Deserialize, Clone, Default)]
pub(super) struct Handover {
    pub(super) timers: BTreeMap<(String, String), StoredTimer>,
    /// Each with the time of its last change.
    pub(super) senders: BTreeMap<Incarnation, (u64, BTreeMap<u64, Receipt>)>,
    pub(super) keyed: BTreeMap<ScopedKey, (u64, Receipt)>,
}

#[derive(Serialize, Deserialize, Default)]
struct StoredShard {
    /// The epoch and the number of the last write.
    last: (u64, u64),
    states: BTreeMap<String, Bytes>,
    handover: Handover,
    /// The size of the senders' receipts, unless they have changed since it was read.
    #[serde(skip)]
    sender_bytes: OnceCell<u64>,
}

impl StoredShard {
    fn sender_bytes(&self) -> u64 {
        let receipts = self.handover.senders.values().flat_map(|(_, receipts)| receipts.values());
        *self.sender_bytes.get_or_init(|| receipts.map(|receipt| RECEIPT_BYTES + receipt.answer.len() as u64).sum())
    }
}

#[derive(Serialize, Deserialize, Default)]
pub(super) struct Ledger {
    shards: BTreeMap<u16, StoredShard>,
    /// The size of all states, timers and idempotency keys.
    bytes: u64,
    expired_at_ms: u64,
    /// Unused below level 3, so that those snapshots keep their bytes.
    #[serde(default, skip_serializing_if = "Holds::is_unused")]
    holds: Holds,
}

impl Ledger {
    pub(super) fn usage(&self) -> Usage {
        let has_receipts = |it: &StoredShard| !it.handover.keyed.is_empty() || !it.handover.senders.is_empty();
        Usage {
            bytes: self.bytes + self.holds.bytes(),
            sender_bytes: self.shards.values().map(StoredShard::sender_bytes).sum(),
            has_receipts: self.shards.values().any(has_receipts),
            expired_at_ms: self.expired_at_ms,
            rounds: self.holds.rounds(),
        }
    }

    pub(super) fn holds(&self) -> &Holds {
        &self.holds
    }

    /// Returns those of the [timers of holds](Hold::timer) that are stored.
    pub(super) fn stored_timers(&self, wanted: &BTreeSet<u64>) -> BTreeSet<u64> {
        if wanted.is_empty() {
            return BTreeSet::new();
        }
        let timers = self.shards.values().flat_map(|shard| shard.handover.timers.values());
        timers.map(|timer| timer.id as u64).filter(|id| wanted.contains(id)).collect()
    }

    pub(super) fn state(&self, shard: u16, key: &str) -> Option<Bytes> {
        self.shards.get(&shard)?.states.get(key).cloned()
    }

    /// Returns the first `limit` keys with a state that begin with `prefix` and follow `after`.
    pub(super) fn keys(&self, prefix: &str, after: &str, limit: usize) -> Vec<String> {
        let from = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let mut first = BinaryHeap::<&String>::new();
        for shard in self.shards.values() {
            for (key, _) in shard.states.range::<str, _>((from, Bound::Unbounded)) {
                if !key.starts_with(prefix) || first.len() >= limit && first.peek().is_none_or(|last| key > *last) {
                    break;
                }
                first.push(key);
                if first.len() > limit {
                    first.pop();
                }
            }
        }
        first.into_sorted_vec().into_iter().cloned().collect()
    }

    pub(super) fn handover(&self, shard: u16) -> Handover {
        self.shards.get(&shard).map(|shard| shard.handover.clone()).unwrap_or_default()
    }

    /// Stores a write of the present owner, unless it is stored already.
    pub(super) fn write(&mut self, (write, holds): HeldWrite, now_ms: u64) {
        let shard = self.shards.entry(write.shard).or_default();
        if shard.last >= (write.epoch, write.number) {
            return;
        }
        shard.last = (write.epoch, write.number);
        shard.sender_bytes.take();
        holds.into_iter().for_each(|(key, hold)| self.holds.add(key, hold));
        let Handover { timers, senders, keyed } = &mut shard.handover;
        for (key, state) in write.states {
            let names = key.len();
            replace(&mut shard.states, key, state, &mut self.bytes, |state| names + state.len());
        }
        for (name, timer) in write.timers {
            let names = name.0.len() + name.1.len();
            replace(timers, name, timer, &mut self.bytes, |timer| names + timer.message.len());
        }
        for (key, receipt) in write.keyed {
            replace(keyed, key, Some((now_ms, receipt)), &mut self.bytes, |(_, receipt)| receipt.answer.len());
        }
        for (sender, (floor, new)) in write.senders {
            let (changed_ms, receipts) = senders.entry(sender).or_default();
            (*changed_ms, *receipts) = (now_ms, receipts.split_off(&floor));
            receipts.extend(new);
        }
    }

    pub(super) fn end_round(&mut self, round: &Round) {
        self.holds.end_round(round);
    }

    /// Drops the receipts of a sender below its floor in each of these shards.
    pub(super) fn settle(&mut self, sender: Incarnation, floors: &[(u16, u64)]) {
        for (shard, floor) in floors {
            let Some(shard) = self.shards.get_mut(shard) else { continue };
            shard.handover.senders.entry(sender).and_modify(|(_, receipts)| *receipts = receipts.split_off(floor));
            shard.sender_bytes.take();
        }
    }

    /// Drops the receipts that no call can ask for any more. Nobody could retry during an outage, so it does not count.
    pub(super) fn expire(&mut self, now_ms: u64) {
        if let Some(outage_ms) = now_ms.checked_sub(self.expired_at_ms + GAP_MAX_MS) {
            for StoredShard { handover, .. } in self.shards.values_mut() {
                handover.senders.values_mut().for_each(|(changed_ms, _)| *changed_ms += outage_ms);
                handover.keyed.values_mut().for_each(|(at_ms, _)| *at_ms += outage_ms);
            }
        }
        self.drop_receipts(now_ms, SENDER_RUNNING_LIFE_MS);
    }

    /// Drops receipts by the rule of level 2, for which an outage counts.
    pub(super) fn expire_by_date(&mut self, now_ms: u64) {
        self.drop_receipts(now_ms, SENDER_LIFE_MS);
    }

    fn drop_receipts(&mut self, now_ms: u64, sender_life_ms: u64) {
        if now_ms < self.expired_at_ms + EXPIRY_EVERY_MS {
            return;
        }
        self.expired_at_ms = now_ms;
        for StoredShard { handover, sender_bytes, .. } in self.shards.values_mut() {
            sender_bytes.take();
            handover.senders.retain(|_, (changed_ms, _)| now_ms <= *changed_ms + sender_life_ms);
            let is_over = |key: ScopedKey, at_ms: u64| now_ms > at_ms + KEY_LIFE_MS && !self.holds.has(key);
            for (_, (_, receipt)) in handover.keyed.extract_if(.., |key, (at_ms, _)| is_over(*key, *at_ms)) {
                self.bytes -= RECORD_BYTES + receipt.answer.len() as u64;
            }
        }
    }
}

/// Sets or removes a record, and keeps the sum of the sizes.
fn replace<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, new: Option<V>, sum: &mut u64, size: impl Fn(&V) -> usize) {
    let counted = |value: Option<&V>| value.map_or(0, |value| RECORD_BYTES + size(value) as u64);
    *sum += counted(new.as_ref());
    let old = match new {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    *sum -= counted(old.as_ref());
}
