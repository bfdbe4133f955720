//! Commits the changes of durable actors to the log in their order, and holds their answers back until then.
//!
//! One command is in flight at a time, and the next one takes all changes that have arrived meanwhile (group commit).
//! An answer without a change goes through a command too, because only the log can confirm that this node still owns
//! the shard.

use super::LOG;
use super::holds::{HOLD_BYTES, Hold, ScopedKey};
use super::ledger::{MailChange, Receipt, ShardWrite, StoredTimer, Supplement, WholeWrite};
use super::registry::Command;
use super::timers::Timer;
use super::wire::{Outcome, RequestHead, hash};
use nodewright::component::Time;
use nodewright::id::Incarnation;
use nodewright::{Bytes, CallError};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// A command takes changes up to this size, or one larger change.
const COMMAND_BYTES: usize = 512 << 10;
/// Backpressure: no turn begins while the staged changes have at least this size.
pub(super) const STAGED_BYTES_MAX: usize = 16 << 20;
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The sender of a message, and its request.
pub(super) type Caller = (Incarnation, RequestHead);

/// All effects of one message.
pub(super) struct Change {
    pub(super) shard: u16,
    pub(super) epoch: u64,
    pub(super) key: Arc<str>,
    /// `None` if nobody waits, as for the message of a timer.
    pub(super) caller: Option<Caller>,
    pub(super) outcome: Outcome,
    /// `Some(None)` deletes the state.
    pub(super) state: Option<Option<Bytes>>,
    pub(super) timers: Vec<(Arc<str>, Option<Timer>)>,
    pub(super) keyed: Option<Box<UsedKey>>,
    pub(super) mail: Vec<MailChange>,
}

/// The record of an idempotency key.
pub(super) struct UsedKey {
    pub(super) key: ScopedKey,
    pub(super) receipt: Receipt,
    pub(super) holds: Vec<Hold>,
}

#[derive(Default)]
pub(super) struct CommitQueue {
    /// The changes that are not stored yet, each with the time of its staging and its size. The first `proposed` of
    /// them are in `command`.
    staged: VecDeque<(Change, Time, usize)>,
    proposed: usize,
    bytes: usize,
    per_shard: BTreeMap<u16, usize>,
    number: u64,
    command: Option<Command>,
    /// The earliest time for the next attempt.
    retry_at: Time,
    is_proposing: bool,
    has_warned: bool,
}

impl CommitQueue {
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= STAGED_BYTES_MAX
    }

    pub(super) fn is_proposing(&self) -> bool {
        self.is_proposing
    }

    pub(super) fn has_changes_of(&self, shard: u16) -> bool {
        self.per_shard.get(&shard).is_some_and(|count| *count > 0)
    }

    /// Returns a time such that all changes staged before it are committed, and applied in this node's replica.
    pub(super) fn stored_until(&self) -> Time {
        self.staged.front().map_or(Time(u64::MAX), |(_, at, _)| *at)
    }

    pub(super) fn stage(&mut self, change: Change, now: Time) {
        let bytes = change.bytes();
        self.bytes += bytes;
        *self.per_shard.entry(change.shard).or_default() += 1;
        self.staged.push_back((change, now, bytes));
    }

    /// Gives up the changes of a shard, and returns their callers. The open command may still store some of them.
    pub(super) fn abandon(&mut self, shard: u16) -> Vec<Caller> {
        if !self.has_changes_of(shard) {
            return Vec::new();
        }
        self.per_shard.remove(&shard);
        self.proposed = self.staged.iter().take(self.proposed).filter(|it| it.0.shard != shard).count();
        let (given_up, kept): (VecDeque<_>, _) = self.staged.drain(..).partition(|it| it.0.shard == shard);
        self.staged = kept;
        self.bytes -= given_up.iter().map(|it| it.2).sum::<usize>();
        given_up.into_iter().filter_map(|it| it.0.caller).collect()
    }

    /// Returns the command to propose now. Its outcome goes to [`CommitQueue::stored`] or [`CommitQueue::failed`].
    pub(super) fn command(&mut self, now: Time) -> Option<Command> {
        if self.is_proposing || self.staged.is_empty() || now < self.retry_at {
            return None;
        }
        if self.proposed == 0 {
            self.number += 1;
            let (mut writes, mut bytes) = (BTreeMap::<u16, WholeWrite>::new(), 0);
            for (change, _, size) in &self.staged {
                bytes += size;
                if bytes > COMMAND_BYTES && self.proposed > 0 {
                    break;
                }
                let (shard, epoch, number) = (change.shard, change.epoch, self.number);
                let empty = || (ShardWrite { shard, epoch, number, ..ShardWrite::default() }, Supplement::default());
                change.add_to(writes.entry(shard).or_insert_with(empty));
                self.proposed += 1;
            }
            self.command = Some(Command::storing(&Vec::from_iter(writes.into_values())));
        }
        self.is_proposing = true;
        self.command.clone()
    }

    /// Returns the changes of the command that the log has decided.
    pub(super) fn stored(&mut self) -> Vec<Change> {
        (self.is_proposing, self.command, self.has_warned) = (false, None, false);
        let decided = self.staged.drain(..std::mem::take(&mut self.proposed)).map(|(change, _, bytes)| {
            self.bytes -= bytes;
            self.per_shard.entry(change.shard).and_modify(|count| *count -= 1);
            change
        });
        decided.collect()
    }

    pub(super) fn failed(&mut self, error: CallError, now: Time) {
        (self.is_proposing, self.retry_at) = (false, now + RETRY_AFTER);
        if let CallError::Refused(why) | CallError::Overloaded(why) = error
            && !std::mem::replace(&mut self.has_warned, true)
        {
            log::warn!(target: LOG, "durable actors cannot answer, because the log refuses their states: {why}");
        }
    }
}

impl Change {
    /// Creates a change without an effect, in this shard and epoch.
    pub(super) fn new((shard, epoch): (u16, u64), key: Arc<str>, caller: Option<Caller>, outcome: Outcome) -> Self {
        Change { shard, epoch, key, caller, outcome, state: None, timers: Vec::new(), keyed: None, mail: Vec::new() }
    }

    /// Returns an upper bound of the encoded size.
    fn bytes(&self) -> usize {
        let timer = |(name, timer): &(Arc<str>, Option<Timer>)| {
            64 + self.key.len() + name.len() + timer.as_ref().map_or(0, |timer| timer.message.len())
        };
        let answer = if let Outcome::Done(answer) = &self.outcome { answer.len() } else { 0 };
        let state = self.state.as_ref().and_then(Option::as_ref).map_or(0, Bytes::len);
        let answer = answer.max(self.keyed.as_ref().map_or(0, |used| used.receipt.answer.len()));
        let holds = self.keyed.as_ref().map_or(0, |used| 2 * HOLD_BYTES as usize * used.holds.len());
        let mail: usize = self.mail.iter().map(MailChange::bytes).sum();
        160 + mail + holds + self.key.len() + answer + state + self.timers.iter().map(timer).sum::<usize>()
    }

    fn add_to(&self, (write, Supplement { holds, cleared, mail }): &mut WholeWrite) {
        write.states.extend(self.state.clone().map(|state| (self.key.to_string(), state)));
        mail.extend_from_slice(&self.mail);
        let clears = matches!(self.state, Some(None)) && !self.timers.is_empty();
        if clears {
            write.timers.retain(|(key, _), _| **key != *self.key);
            cleared.insert(self.key.to_string());
        }
        for (name, timer) in self.timers.iter().filter(|(_, timer)| timer.is_some() || !clears) {
            let stored = timer.clone().map(|it| StoredTimer { id: it.id, due_ms: it.due_ms, message: it.message });
            write.timers.insert((self.key.to_string(), name.to_string()), stored);
        }
        if let Some(used) = &self.keyed {
            write.keyed.push((used.key, used.receipt.clone()));
            holds.extend(used.holds.iter().map(|hold| (used.key, *hold)));
        }
        let (Some((sender, head)), Outcome::Done(answer)) = (&self.caller, &self.outcome) else { return };
        // A call that has changed nothing gets no receipt: it can simply run again, and its answer can be large.
        let sends = self.mail.iter().any(|change| matches!(change, MailChange::Send(..)));
        if head.is_tell || self.state.is_some() || !self.timers.is_empty() || sends {
            // The record of the idempotency key has the answer already.
            let answer = if self.keyed.is_some() { Bytes::new() } else { answer.clone() };
            let (floor, receipts) = write.senders.entry(*sender).or_default();
            *floor = head.floor.max(*floor);
            receipts.push((head.ticket.number, Receipt { about: hash(self.key.as_bytes()), answer }));
        }
    }
}
