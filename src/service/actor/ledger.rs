//! What durable actors have stored: states, timers, stored messages, and receipts of calls. This is replicated state,
//! so no rule here may ever change.
//!
//! A *receipt* keeps the answer to a call that may be repeated. It is filed under the call's idempotency key, or under
//! its sender and number. A sender's *floor* is its lowest open number, so the receipts below it can go.

use super::database::PAGE_BYTES;
use super::encoding::split_version;
use super::holds::{Hold, Holds, Round, ScopedKey};
use super::placement::shard_of;
use super::shipping::{Phase, Shipping, ShippingStep};
use super::wire::{hash, wide_hash};
use nodewright::Bytes;
use nodewright::id::Incarnation;
use serde::{Deserialize, Serialize};
use std::cell::OnceCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// How long an idempotency key is valid at least.
pub(super) const KEY_LIFE_MS: u64 = 600_000;
/// How long the receipts of a silent sender are kept. A call lasts 10 minutes at most; the rest allows for clock
/// errors.
const SENDER_LIFE_MS: u64 = 3_600_000;
/// Replaces `SENDER_LIFE_MS` from cluster level 3 on, where outages and jumps of the clock do not age a receipt.
const SENDER_RUNNING_LIFE_MS: u64 = 900_000;
const EXPIRY_EVERY_MS: u64 = 60_000;
/// From level 3 on, the hosts write at least once a minute while there are receipts. So a longer gap between two writes
/// is an outage.
const GAP_MAX_MS: u64 = 2 * EXPIRY_EVERY_MS;
/// What each receipt of a sender counts against the budget, in addition to its answer.
const RECEIPT_BYTES: u64 = 32;
/// What each record counts against the budget, in addition to its names and its content.
pub(super) const RECORD_BYTES: u64 = 96;
/// A shipment ends with the state that reaches one of these limits.
const SHIPMENT_STATES: usize = 4000;
const SHIPMENT_BYTES: usize = 4 << 20;
/// What each stored message counts against the budget, in addition to its keys and its content.
pub(super) const MESSAGE_BYTES: usize = 192;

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
    /// For a receipt filed by sender and number, a hash of the actor's key. For one filed by idempotency key, a
    /// fingerprint of the message.
    pub about: u64,
    pub answer: Bytes,
}

/// The number of a stored message: an epoch, and a count within it. Epochs only rise, so a new owner can count from 1,
/// and no counter is stored.
pub type Number = (u64, u64);

/// The hash of the sending type's name, and the sending shard.
pub type Stream = (u64, u16);

#[derive(Serialize, Deserialize, Clone)]
pub struct StoredMessage {
    pub id: u128,
    /// The keys of the two actors. `from` is empty in a timer that was parked.
    pub from: String,
    pub to: String,
    pub body: Bytes,
}

impl StoredMessage {
    /// Returns the id by which an operator names this message while it is parked.
    ///
    /// A parked timer keeps its own id, so that its handler gets the same `message_id` after a retry. But the timers of
    /// several actors have one id if a caller has used one idempotency key for all of them.
    pub(super) fn parked_id(&self) -> u128 {
        if self.from.is_empty() { wide_hash(&[&self.id.to_le_bytes(), self.to.as_bytes()]) } else { self.id }
    }

    pub(super) fn bytes(&self) -> usize {
        MESSAGE_BYTES + self.from.len() + self.to.len() + self.body.len()
    }
}

#[derive(Serialize, Deserialize, Clone)]
pub struct Received {
    pub from_type: String,
    pub message: StoredMessage,
    /// The cause of the last failure, if the message is parked.
    pub parked: Option<String>,
}

impl Received {
    pub(super) fn bytes(&self) -> usize {
        self.message.bytes() + self.parked.as_ref().map_or(0, String::len)
    }
}

/// A change to the stored messages of one shard. A message takes four writes:
///
/// ```text
///   sender's write       receiver's write          sender's write     handler's write
///   state + Send   --->  Keep + Mark        --->   Confirm            state + Remove
/// ```
///
/// The messages of one shard to one type form a *stream*, in the order of their numbers. A delivery always begins at
/// the first unconfirmed message. So a receiver has all messages up to its *mark*, the highest number that it has
/// received, and drops duplicates by that. Marks never expire.
#[derive(Serialize, Deserialize, Clone)]
pub enum MailChange {
    /// At the sender: adds a message for the named type.
    Send(String, Number, StoredMessage),
    /// At the sender: the named type has stored all messages up to this number.
    Confirm(String, Number),
    /// At the receiver: raises the mark of a stream.
    Mark(Stream, Number),
    /// At the receiver: adds a message, or replaces it when it is parked.
    Keep(Number, Received),
    /// At the receiver: the message is handled or dropped.
    Remove(Number),
}

impl MailChange {
    /// Returns an upper bound of the encoded size.
    pub(super) fn bytes(&self) -> usize {
        match self {
            MailChange::Send(.., message) => message.bytes(),
            MailChange::Keep(_, received) => received.bytes(),
            MailChange::Confirm(..) | MailChange::Mark(..) | MailChange::Remove(_) => MESSAGE_BYTES / 2,
        }
    }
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

/// The parts of a write that need level 3.
#[derive(Serialize, Deserialize, Default)]
pub struct Supplement {
    pub holds: Vec<(ScopedKey, Hold)>,
    /// These actors lose all their timers before the timers of the write are set. A list of the timers' names might not
    /// fit into a command.
    pub cleared: BTreeSet<String>,
    pub mail: Vec<MailChange>,
}

pub type WholeWrite = (ShardWrite, Supplement);
/// The write of [`Command::StoreHeld`](super::registry::Command::StoreHeld).
pub type HeldWrite = (ShardWrite, Vec<(ScopedKey, Hold<u8>)>);

/// Converts a write of [`Command::StoreHeld`](super::registry::Command::StoreHeld) to the current form.
pub(super) fn widened((write, holds): HeldWrite) -> WholeWrite {
    let wide = |Hold { holder, timer, minutes }: Hold<u8>| Hold { holder, timer, minutes: u32::from(minutes) };
    (write, Supplement { holds: holds.into_iter().map(|(key, it)| (key, wide(it))).collect(), ..Supplement::default() })
}

/// Where the newest state of a key is.
pub(super) enum Found {
    /// `None` if the key has no state.
    InLog(Option<Bytes>),
    InDatabase,
}

/// A summary of the ledger, which each node polls.
pub(super) struct Usage {
    /// The size of all states, timers, stored messages, idempotency keys and holds.
    pub(super) bytes: u64,
    /// The size of the senders' receipts.
    pub(super) sender_bytes: u64,
    /// Whether anything can expire.
    pub(super) has_receipts: bool,
    pub(super) expired_at_ms: u64,
    /// See [`Holds::rounds`].
    pub(super) rounds: Vec<(u64, u64)>,
    /// The number of states and tombstones in the log, including those in the open shipment.
    pub(super) states: u64,
    /// Whether enough states wait for the database to fill a shipment.
    pub(super) fills_shipment: bool,
    pub(super) phase: Phase,
    /// When the open shipment was packed.
    pub(super) shipment_ms: Option<u64>,
    /// When the pause of the shipments ends, in the time of the state machine. Zero without a pause.
    pub(super) paused_until_ms: u64,
}

/// What a new owner reads when it opens a shard. States are loaded later, when their actors get a message.
#[derive(Serialize, Deserialize, Clone, Default)]
pub(super) struct ShardRecords {
    pub(super) timers: BTreeMap<(String, String), StoredTimer>,
    /// For each sender: the time of its last change, and its receipts by number.
    pub(super) senders: BTreeMap<Incarnation, (u64, BTreeMap<u64, Receipt>)>,
    pub(super) keyed: BTreeMap<ScopedKey, (u64, Receipt)>,
    /// Empty and not serialised below cluster level 3, so that the snapshots of those levels do not change.
    #[serde(default, skip_serializing_if = "Mail::is_unused")]
    pub(super) mail: Mail,
}

/// The stored messages of one shard.
#[derive(Serialize, Deserialize, Clone, Default)]
pub(super) struct Mail {
    sent: BTreeMap<String, BTreeMap<Number, StoredMessage>>,
    received: BTreeMap<Number, Received>,
    marks: BTreeMap<Stream, Number>,
}

impl Mail {
    pub(super) fn is_unused(&self) -> bool {
        self.sent.is_empty() && self.received.is_empty() && self.marks.is_empty()
    }

    pub(super) fn received(&self) -> impl Iterator<Item = &Received> {
        self.received.values()
    }

    /// Returns the changes that would build this mail, with the messages in their order.
    pub(super) fn into_changes(self) -> impl Iterator<Item = MailChange> {
        let sent = self.sent.into_iter().flat_map(|(to_type, messages)| {
            messages.into_iter().map(move |(number, message)| MailChange::Send(to_type.clone(), number, message))
        });
        let marks = self.marks.into_iter().map(|(stream, number)| MailChange::Mark(stream, number));
        sent.chain(marks).chain(self.received.into_iter().map(|(number, it)| MailChange::Keep(number, it)))
    }

    /// Applies a change, and updates `sum` by the bytes of the messages that it adds or frees.
    pub(super) fn apply(&mut self, change: MailChange, sum: &mut u64) {
        let (added, freed) = match change {
            MailChange::Send(to_type, number, message) => {
                (message.bytes(), self.sent.entry(to_type).or_default().insert(number, message).map(|it| it.bytes()))
            }
            MailChange::Confirm(to_type, last) => {
                let confirmed = |all: &mut BTreeMap<Number, StoredMessage>| {
                    all.extract_if(..=last, |_, _| true).map(|(_, message)| message.bytes()).sum()
                };
                let freed = self.sent.get_mut(&to_type).map(confirmed);
                self.sent.retain(|_, messages| !messages.is_empty());
                (0, freed)
            }
            MailChange::Mark(stream, number) => {
                self.marks.insert(stream, number);
                (0, None)
            }
            MailChange::Keep(number, it) => (it.bytes(), self.received.insert(number, it).map(|it| it.bytes())),
            MailChange::Remove(number) => (0, self.received.remove(&number).map(|it| it.bytes())),
        };
        *sum = *sum + added as u64 - freed.unwrap_or(0) as u64;
    }
}

#[derive(Serialize, Deserialize, Default)]
struct StoredShard {
    /// The epoch and the number of the last write.
    last: (u64, u64),
    /// Empty bytes are a tombstone, which hides an older state in the shipment or the database.
    states: BTreeMap<String, Bytes>,
    handover: ShardRecords,
    /// Caches the size of the senders' receipts. It is cleared when they may have changed.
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
    /// The size of all states, timers, stored messages and idempotency keys.
    bytes: u64,
    expired_at_ms: u64,
    /// Empty and not serialised below cluster level 3, so that the snapshots of those levels do not change.
    #[serde(default, skip_serializing_if = "Holds::is_unused")]
    holds: Holds,
    #[serde(default, skip_serializing_if = "Shipping::is_unused")]
    shipping: Shipping,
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
            states: self.tables().map(|states| states.len() as u64).sum(),
            fills_shipment: self.shipping.may_pack() && self.fills_shipment(),
            phase: self.shipping.phase().clone(),
            shipment_ms: self.shipping.packed_ms(),
            paused_until_ms: self.shipping.paused_until_ms(),
        }
    }

    fn fills_shipment(&self) -> bool {
        let mut bytes: usize = 0;
        self.tables().flatten().zip(1..).any(|((key, state), count)| {
            bytes += key.len() + state.len();
            count >= SHIPMENT_STATES || bytes >= SHIPMENT_BYTES
        })
    }

    pub(super) fn holds(&self) -> &Holds {
        &self.holds
    }

    /// Returns the ids in `wanted` that belong to a stored timer or message. See [`Hold::timer`].
    pub(super) fn stored_timers(&self, wanted: &BTreeSet<u64>) -> BTreeSet<u64> {
        if wanted.is_empty() {
            return BTreeSet::new();
        }
        let timers = self.shards.values().flat_map(|shard| shard.handover.timers.values());
        let ids = timers.map(|timer| timer.id).chain(self.received().map(|it| it.message.id));
        ids.map(|id| id as u64).filter(|id| wanted.contains(id)).collect()
    }

    pub(super) fn shipping(&self) -> &Shipping {
        &self.shipping
    }

    /// Lists all maps of states, with the older ones first.
    fn tables(&self) -> impl Iterator<Item = &BTreeMap<String, Bytes>> {
        self.shipping.open().map(|it| &it.states).into_iter().chain(self.shards.values().map(|it| &it.states))
    }

    fn received(&self) -> impl Iterator<Item = &Received> {
        self.shards.values().flat_map(|shard| shard.handover.mail.received())
    }

    pub(super) fn find(&self, shard: u16, key: &str) -> Found {
        let stored = self.shards.get(&shard).and_then(|shard| shard.states.get(key));
        match stored.or_else(|| self.shipping.open()?.states.get(key)) {
            None if self.shipping.uses_database() => Found::InDatabase,
            state => Found::InLog(state.filter(|state| !state.is_empty()).cloned()),
        }
    }

    /// Returns the first `limit` keys that begin with `prefix` and follow `after`, each with the version of its state,
    /// or `None` for a tombstone.
    pub(super) fn keys(&self, prefix: &str, after: &str, limit: usize) -> BTreeMap<String, Option<u16>> {
        let from = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let mut first = BTreeMap::<&String, &Bytes>::new();
        for states in self.tables() {
            for (key, state) in states.range::<str, _>((from, Bound::Unbounded)) {
                let is_beyond = first.len() >= limit && first.last_key_value().is_none_or(|last| key > *last.0);
                if is_beyond || !key.starts_with(prefix) {
                    break;
                }
                first.insert(key, state);
                if first.len() > limit {
                    first.pop_last();
                }
            }
        }
        first.into_iter().map(|(key, it)| (key.clone(), (!it.is_empty()).then(|| split_version(it).0))).collect()
    }

    /// Returns the first parked messages whose ids follow `after`.
    pub(super) fn parked(&self, after: Option<u128>, limit: usize) -> Vec<Received> {
        let mut all =
            Vec::from_iter(self.received().filter(|it| it.parked.is_some() && Some(it.message.parked_id()) > after));
        all.sort_by_cached_key(|it| it.message.parked_id());
        let mut bytes = 0;
        let fits = |it: &&Received| {
            bytes += it.bytes();
            bytes <= PAGE_BYTES || bytes == it.bytes()
        };
        all.into_iter().take(limit).take_while(fits).cloned().collect()
    }

    pub(super) fn handover(&self, shard: u16) -> ShardRecords {
        self.shards.get(&shard).map(|shard| shard.handover.clone()).unwrap_or_default()
    }

    /// Stores a write of the present owner, unless it is stored already.
    pub(super) fn write(&mut self, (write, Supplement { holds, cleared, mail }): WholeWrite, now_ms: u64) {
        let shard = self.shards.entry(write.shard).or_default();
        if shard.last >= (write.epoch, write.number) {
            return;
        }
        shard.last = (write.epoch, write.number);
        shard.sender_bytes.take();
        holds.into_iter().for_each(|(key, hold)| self.holds.add(key, hold));
        mail.into_iter().for_each(|change| shard.handover.mail.apply(change, &mut self.bytes));
        let ShardRecords { timers, senders, keyed, .. } = &mut shard.handover;
        for key in cleared {
            let own = (key.clone(), String::new())..(format!("{key}\0"), String::new());
            for ((key, name), timer) in timers.extract_if(own, |_, _| true) {
                self.bytes -= RECORD_BYTES + (key.len() + name.len() + timer.message.len()) as u64;
            }
        }
        for (key, state) in write.states {
            let (names, state) = (key.len(), state.or_else(|| self.shipping.uses_database().then(Bytes::new)));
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

    /// Applies a step between the log and the database. `stamp` names a new shipment.
    pub(super) fn ship(&mut self, step: ShippingStep, shards: usize, stamp: u64, now_ms: u64) {
        self.shipping.apply(&step, now_ms);
        match step {
            ShippingStep::Pack if self.shipping.may_pack() => self.pack(stamp),
            ShippingStep::Confirm(head) => {
                self.bytes -= self.shipping.confirm(head).iter().flatten().map(state_bytes).sum::<u64>();
            }
            ShippingStep::Import(head, after, states) if self.shipping.awaits(head, &after) => {
                self.shipping.imported(states.last().map(|(key, _)| key.clone()), stamp);
                self.import(states, shards);
            }
            _ => {}
        }
    }

    fn pack(&mut self, stamp: u64) {
        let (mut packed, mut bytes) = (BTreeMap::new(), 0);
        // A shipment may not take all states. Starting at a different shard each time keeps any from starving.
        let mut shards = Vec::from_iter(self.shards.values_mut());
        let first = stamp.checked_rem(shards.len() as u64).unwrap_or(0);
        shards.rotate_left(first as usize);
        for shard in shards {
            while packed.len() < SHIPMENT_STATES
                && bytes < SHIPMENT_BYTES
                && let Some((key, state)) = shard.states.pop_first()
            {
                bytes += key.len() + state.len();
                packed.insert(key, state);
            }
        }
        if !packed.is_empty() {
            self.shipping.pack(packed, stamp);
        }
    }

    /// Adds a page of states from the database, except where the log has a newer state or a tombstone. An empty page is
    /// the last one, after which the tombstones can go.
    fn import(&mut self, states: Vec<(String, Bytes)>, shards: usize) {
        for shard in self.shards.values_mut().filter(|_| states.is_empty()) {
            let deletions = shard.states.extract_if(.., |_, state| state.is_empty());
            self.bytes -= deletions.map(|(key, state)| state_bytes((&key, &state))).sum::<u64>();
        }
        for (key, state) in states {
            let stored =
                &mut self.shards.entry(shard_of(hash(key.as_bytes()), shards).unwrap_or(0)).or_default().states;
            if let Entry::Vacant(free) = stored.entry(key) {
                self.bytes += state_bytes((free.key(), &state));
                free.insert(state);
            }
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

    /// Drops the receipts that no call can ask for any more. Nobody can retry during an outage, so that time does not
    /// age them.
    pub(super) fn expire(&mut self, now_ms: u64) {
        if let Some(outage_ms) = now_ms.checked_sub(self.expired_at_ms + GAP_MAX_MS) {
            for StoredShard { handover, .. } in self.shards.values_mut() {
                handover.senders.values_mut().for_each(|(changed_ms, _)| *changed_ms += outage_ms);
                handover.keyed.values_mut().for_each(|(at_ms, _)| *at_ms += outage_ms);
            }
        }
        self.drop_receipts(now_ms, SENDER_RUNNING_LIFE_MS);
    }

    /// Drops receipts by the rule of cluster level 2, under which they also age during an outage.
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

fn state_bytes((key, state): (&String, &Bytes)) -> u64 {
    RECORD_BYTES + (key.len() + state.len()) as u64
}

/// Sets or removes a record, and updates `sum` by the difference in size.
fn replace<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, new: Option<V>, sum: &mut u64, size: impl Fn(&V) -> usize) {
    let counted = |value: Option<&V>| value.map_or(0, |value| RECORD_BYTES + size(value) as u64);
    *sum += counted(new.as_ref());
    let old = match new {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
    *sum -= counted(old.as_ref());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shipment_is_full_by_the_size_or_the_number_of_its_states() {
        let fills = |count: usize, bytes: usize| {
            let states = (0..count).map(|key| (key.to_string(), Some(vec![1; bytes].into()))).collect();
            let mut ledger = Ledger::default();
            ledger.ship(ShippingStep::Attach, 1, 0, 0);
            ledger.write((ShardWrite { number: 1, states, ..ShardWrite::default() }, Supplement::default()), 0);
            ledger.usage().fills_shipment
        };
        assert_eq!([fills(3, 1 << 20), fills(4, 1 << 20), fills(3999, 1), fills(4000, 1)], [false, true, false, true]);
    }
}
