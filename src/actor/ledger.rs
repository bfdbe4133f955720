//! What durable actors have stored. This is replicated state, so no rule here may ever change.

use nodewright::Bytes;
use nodewright::id::Incarnation;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long an idempotency key is valid at least.
pub(super) const KEY_LIFE_MS: u64 = 600_000;
/// How long the outcomes of a silent sender are kept. A call lasts 10 minutes at most; the rest is for wrong clocks.
const SENDER_LIFE_MS: u64 = 3_600_000;
const EXPIRY_EVERY_MS: u64 = 60_000;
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

/// An idempotency key, with the hash of the actor's key.
pub(super) type ScopedKey = (u64, u128);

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
}

#[derive(Serialize, Deserialize, Default)]
pub(super) struct Ledger {
    shards: BTreeMap<u16, StoredShard>,
    /// The size of all states, timers and idempotency keys.
    bytes: u64,
    expired_at_ms: u64,
}

impl Ledger {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn state(&self, shard: u16, key: &str) -> Option<Bytes> {
        self.shards.get(&shard)?.states.get(key).cloned()
    }

    pub(super) fn handover(&self, shard: u16) -> Handover {
        self.shards.get(&shard).map(|shard| shard.handover.clone()).unwrap_or_default()
    }

    /// Stores a write of the present owner, unless it is stored already.
    pub(super) fn write(&mut self, write: ShardWrite, now_ms: u64) {
        let shard = self.shards.entry(write.shard).or_default();
        if shard.last >= (write.epoch, write.number) {
            return;
        }
        shard.last = (write.epoch, write.number);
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

    /// Drops the receipts that no call can ask for any more.
    pub(super) fn expire(&mut self, now_ms: u64) {
        if now_ms < self.expired_at_ms + EXPIRY_EVERY_MS {
            return;
        }
        self.expired_at_ms = now_ms;
        for StoredShard { handover, .. } in self.shards.values_mut() {
            handover.senders.retain(|_, (changed_ms, _)| now_ms <= *changed_ms + SENDER_LIFE_MS);
            for (_, (_, receipt)) in handover.keyed.extract_if(.., |_, (at_ms, _)| now_ms > *at_ms + KEY_LIFE_MS) {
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
