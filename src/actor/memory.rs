//! Recognises the calls of one shard that were handled before.

use super::ledger::{Handover, KEY_LIFE_MS, RECORD_BYTES, Receipt, ScopedKey};
use super::wire::{Outcome, RequestHead, hash, mix};
use nodewright::Bytes;
use nodewright::component::Time;
use nodewright::id::Incarnation;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Memory {
    /// The receipts of former owners. A sender never repeats a call within an epoch, so this owner adds none.
    senders: BTreeMap<Incarnation, (u64, BTreeMap<u64, Receipt>)>,
    keyed: BTreeMap<ScopedKey, (Time, Receipt)>,
    keyed_bytes: u64,
}

impl Memory {
    pub(super) fn of(handover: Handover, now: Time) -> Self {
        let mut memory = Memory { senders: handover.senders, ..Memory::default() };
        handover.keyed.into_iter().for_each(|(key, (_, receipt))| memory.keep(key, receipt, now));
        memory
    }

    pub(super) fn keyed_bytes(&self) -> u64 {
        self.keyed_bytes
    }

    /// Returns the outcome of a call that must not run again.
    pub(super) fn recall(&self, sender: Incarnation, head: &RequestHead, key: &str, message: &[u8]) -> Option<Outcome> {
        let about = hash(key.as_bytes());
        if let Some((_, receipt)) = head.idempotency_key.and_then(|id| self.keyed.get(&(about, id))) {
            return Some(match receipt.about == fingerprint(message) {
                true => Outcome::Done(receipt.answer.clone()),
                false => Outcome::Refused("this idempotency key was used for another message: choose a new one".into()),
            });
        }
        let (_, receipts) = self.senders.get(&sender).filter(|_| head.is_repeat)?;
        let (number, receipt) = receipts.range(head.ticket.number..).find(|(_, receipt)| receipt.about == about)?;
        Some(match *number == head.ticket.number {
            true => Outcome::Done(receipt.answer.clone()),
            false => Outcome::Refused("the actor has moved, and has handled a later message since".into()),
        })
    }

    /// Remembers the answer to a call with an idempotency key, and returns the record for the ledger.
    pub(super) fn remember(
        &mut self,
        key: &str,
        id: u128,
        message: &[u8],
        answer: Bytes,
        now: Time,
    ) -> (ScopedKey, Receipt) {
        let (key, receipt) = ((hash(key.as_bytes()), id), Receipt { about: fingerprint(message), answer });
        self.keep(key, receipt.clone(), now);
        (key, receipt)
    }

    pub(super) fn expire(&mut self, now: Time) {
        let is_old = |at: Time| now.since(at) > Duration::from_millis(KEY_LIFE_MS);
        for (_, (_, receipt)) in self.keyed.extract_if(.., |_, (at, _)| is_old(*at)) {
            self.keyed_bytes -= RECORD_BYTES + receipt.answer.len() as u64;
        }
    }

    fn keep(&mut self, key: ScopedKey, receipt: Receipt, now: Time) {
        self.keyed_bytes += RECORD_BYTES + receipt.answer.len() as u64;
        self.keyed.insert(key, (now, receipt));
    }
}

/// Ignores the order of the bytes, because equal hash maps are encoded in different orders.
fn fingerprint(message: &[u8]) -> u64 {
    message.iter().fold(0, |sum, byte| sum.wrapping_add(mix(u64::from(*byte) + 1)))
}
