//! Recognises the calls of one shard that were handled before.

use super::definition::Actor;
use super::fingerprint;
use super::holds::ScopedKey;
use super::ledger::{Handover, KEY_LIFE_MS, RECORD_BYTES, Receipt};
use super::timer_message::{described_answer, recalled_answer};
use super::wire::{Outcome, RequestHead, hash};
use nodewright::Encoding;
use nodewright::component::{Time, panic_text};
use nodewright::error::texts::ACTOR_KEY_REUSED;
use nodewright::id::Incarnation;
use nodewright::machine::decode_whole;
use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::time::Duration;

const UNCOMPARABLE: &str = "a request with this idempotency key is done, but it cannot be compared with this one, because \
    the message is written differently each time, as with a fresh nonce: ask the actor for its state, and encrypt such a \
    field once, before the first attempt";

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
    pub(super) fn recall<A: Actor>(
        &self,
        sender: Incarnation,
        head: &RequestHead,
        key: &str,
        message: &[u8],
    ) -> Option<Outcome> {
        let about = hash(key.as_bytes());
        if let Some((_, receipt)) = head.idempotency_key.and_then(|id| self.keyed.get(&(about, id))) {
            return Some(match fingerprint::fits::<A>(receipt.about, message) {
                true => recalled::<A>(receipt, message),
                false if fingerprint::is_unsteady::<A>(message) => Outcome::Failed(UNCOMPARABLE.into()),
                // A retry whose type has changed looks like another message, so this must not be reported as "not done".
                false => Outcome::Failed(ACTOR_KEY_REUSED.into()),
            });
        }
        let (_, receipts) = self.senders.get(&sender).filter(|_| head.is_repeat)?;
        let (number, receipt) = receipts.range(head.ticket.number..).find(|(_, receipt)| receipt.about == about)?;
        Some(match *number == head.ticket.number {
            true => Outcome::Done(receipt.answer.clone()),
            false => Outcome::Refused("the actor has moved, and has handled a later message since".into()),
        })
    }

    /// Remembers the answer to a call with a new idempotency key.
    pub(super) fn keep(&mut self, key: ScopedKey, receipt: Receipt, now: Time) {
        self.keyed_bytes += RECORD_BYTES + receipt.answer.len() as u64;
        let before = self.keyed.insert(key, (now, receipt));
        debug_assert!(before.is_none(), "a known key runs no handler");
    }

    /// Gives a key a new life that begins at `from`, and returns its receipt.
    pub(super) fn renew(&mut self, key: ScopedKey, from: Time) -> Option<Receipt> {
        let (at, receipt) = self.keyed.get_mut(&key)?;
        *at = from.max(*at);
        Some(receipt.clone())
    }

    /// Lists the keys whose life is over, unless the ledger holds them.
    pub(super) fn old_keys(&self, now: Time) -> impl Iterator<Item = ScopedKey> {
        self.keyed.iter().filter(move |(_, (at, _))| is_old(*at, now)).map(|(key, _)| *key)
    }

    /// Drops a key, unless it was renewed after [`Memory::old_keys`] listed it at `listed_at`.
    pub(super) fn expire(&mut self, key: ScopedKey, listed_at: Time) {
        for (_, (_, receipt)) in self.keyed.extract_if(key..=key, |_, (at, _)| is_old(*at, listed_at)) {
            self.keyed_bytes -= RECORD_BYTES + receipt.answer.len() as u64;
        }
    }
}

/// Another version of the program may have given this answer.
fn recalled<A: Actor>(Receipt { about, answer: kept }: &Receipt, message: &[u8]) -> Outcome {
    let recall = || match A::ENCODING {
        // A small number is valid in both encodings, with two meanings.
        Encoding::Compact if fingerprint::is_of_described::<A>(*about, message) && !kept.is_empty() => {
            Encoding::Compact.to_bytes(&decode_whole::<A::Answer>(kept)?)
        }
        Encoding::Compact => recalled_answer::<A::Answer>(kept),
        _ => described_answer::<A::Answer>(kept),
    };
    let why = match catch_unwind(recall) {
        Ok(Ok(answer)) => return Outcome::Done(answer.into()),
        Ok(Err(why)) => why.to_string(),
        Err(panic) => format!("has caused a panic: {}", panic_text(&*panic)),
    };
    Outcome::Failed(format!(
        "the request is done, but the answer that an earlier program has kept {why}. Ask the actor for its state, or run that program"
    ))
}

fn is_old(at: Time, now: Time) -> bool {
    now.since(at) > Duration::from_millis(KEY_LIFE_MS)
}
