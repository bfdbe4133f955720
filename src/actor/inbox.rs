//! The stored messages that wait for the actors of this node.
//!
//! An actor's mailbox gets one at a time. So a message that fails holds up only the later ones for its own key.
//!
//! **Shares.** The waiting messages of a host share a quarter of the budget, the *room*. A key may take as much of the
//! room's first half as is still free there, so other keys always find room. Its further messages are *deferred*: they
//! stay with their senders, while the mark of their stream passes them. The key therefore gets a mark of its own for that
//! stream. It keeps this mark for good, because a parcel of any age may arrive again.

use super::courier::Deferred;
use super::mail::{MailChange, Number, Received, StoredMessage, Stream};
use super::retries::{Cause, Retries};
use super::settings::Limits;
use super::wire::{hash, wide_hash};
use nodewright::component::Time;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The cause of a parked message is cut to this length.
const WHY_BYTES_MAX: usize = 1 << 10;
/// Further messages wait for these. So their handlers leave room among the open calls of the node.
const RUNNING_MAX: usize = 1 << 13;
/// A key may always take the room divided by this number. So only a real backlog costs a mark.
const SHARES_MAX: u64 = 256;

/// Messages for one shard. A run's messages for that shard are never split between two parcels.
#[derive(Serialize, Deserialize)]
pub struct Parcel {
    pub from_type: String,
    /// Each with its sending shard.
    pub messages: Vec<(u16, Number, StoredMessage)>,
}

/// How the handler of a stored message has ended.
pub(super) enum Attempt {
    Done,
    Failed(String, Cause),
}

/// A shard, and the key of an actor.
type Name = (u16, Arc<str>);

#[derive(Default)]
struct Queue {
    messages: VecDeque<(Number, Received)>,
    /// The failures of the first message.
    retries: Retries,
}

pub(super) struct Inbox {
    limits: Limits,
    queues: BTreeMap<Name, Queue>,
    /// The queues whose first message is in no mailbox.
    due: BTreeSet<(Time, Name)>,
    /// The size of each key's messages, including those that are not stored yet, and their sum.
    loads: BTreeMap<Name, usize>,
    bytes: usize,
    may_defer: bool,
    /// By shard and id. Two messages have one id if an idempotency key was used again after its end.
    parked: BTreeMap<(u16, u128, Number), Received>,
    marks: BTreeMap<(u16, Stream), Number>,
    numbered: u64,
}

impl Inbox {
    pub(super) fn new(limits: Limits) -> Self {
        let (queues, due, loads, parked, marks) = Default::default();
        Inbox { limits, queues, due, loads, bytes: 0, may_defer: false, parked, marks, numbered: 0 }
    }

    /// Call this once all nodes know side lanes and the marks of keys. An older owner would lose deferred messages.
    pub(super) fn allow_deferring(&mut self) {
        self.may_defer = true;
    }

    /// Returns the size that all waiting messages may have.
    pub(super) fn room(&self) -> u64 {
        self.limits.stored_bytes / 4
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the numbers of waiting and of parked messages.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.queues.values().map(|queue| queue.messages.len()).sum(), self.parked.len())
    }

    /// Returns the number of actors whose first message has failed, and runs again.
    pub(super) fn failing(&self) -> usize {
        self.queues.values().filter(|queue| queue.retries.has_failed()).count()
    }

    pub(super) fn mark(&mut self, shard: u16, stream: Stream, number: Number) {
        self.marks.insert((shard, stream), number);
    }

    /// Adds a message that a former owner has stored.
    pub(super) fn restore(&mut self, shard: u16, number: Number, received: Received, now: Time) {
        if received.parked.is_none() {
            self.count(shard, &received);
        }
        self.add(shard, number, received, now);
    }

    fn count(&mut self, shard: u16, received: &Received) {
        self.bytes += received.bytes();
        *self.loads.entry((shard, received.message.to.as_str().into())).or_default() += received.bytes();
    }

    /// Adds a message of [`Inbox::accept`] or [`Inbox::unpark`] that is stored now.
    pub(super) fn add(&mut self, shard: u16, number: Number, received: Received, now: Time) {
        if received.parked.is_some() {
            self.parked.insert((shard, received.message.parked_id(), number), received);
            return;
        }
        let name: Name = (shard, received.message.to.as_str().into());
        if !self.queues.contains_key(&name) {
            self.due.insert((now, name.clone()));
        }
        self.queues.entry(name).or_default().messages.push_back((number, received));
    }

    pub(super) fn close(&mut self, shard: u16) {
        let names = (shard, Arc::<str>::default())..(shard + 1, Arc::default());
        self.queues.extract_if(names.clone(), |_, _| true).for_each(drop);
        self.bytes -= self.loads.extract_if(names, |_, _| true).map(|(_, bytes)| bytes).sum::<usize>();
        self.due.retain(|(_, name)| name.0 != shard);
        self.parked.extract_if((shard, 0, (0, 0))..(shard + 1, 0, (0, 0)), |_, _| true).for_each(drop);
        self.marks.extract_if((shard, (0, 0))..(shard + 1, (0, 0)), |_, _| true).for_each(drop);
    }

    /// Returns the changes that store the new messages of a parcel, and the keys whose new messages are deferred.
    pub(super) fn accept(&mut self, shard: u16, epoch: u64, parcel: Parcel) -> (Vec<MailChange>, Deferred) {
        let Parcel { from_type, messages } = parcel;
        // Decided once for the parcel: if a message followed a deferred one, the key's mark would pass that.
        let keys = messages.iter().map(|(.., message)| &message.to);
        let full: BTreeSet<String> = keys.filter(|key| self.has_used_share(shard, key)).cloned().collect();
        let sender = hash(from_type.as_bytes());
        let (mut changes, mut moved, mut deferred) = (Vec::new(), BTreeMap::new(), Deferred::new());
        for (source, number, message) in messages {
            let own: Stream = (wide_hash(&[from_type.as_bytes(), message.to.as_bytes()]) as u64, source);
            let has_own: bool = self.marks.contains_key(&(shard, own));
            let stream: Stream = if has_own { own } else { (sender, source) };
            let mark: Number = self.marks.get(&(shard, stream)).copied().unwrap_or_default();
            if number <= mark {
                continue;
            }
            let (stream, mark) = if full.contains(&message.to) {
                deferred.insert((source, message.to));
                if has_own {
                    continue;
                }
                (own, mark)
            } else {
                changes.push(self.keep(shard, epoch, Received { from_type: from_type.clone(), message, parked: None }));
                (stream, number)
            };
            self.marks.insert((shard, stream), mark);
            moved.insert(stream, mark);
        }
        changes.extend(moved.into_iter().map(|(stream, number)| MailChange::Mark(stream, number)));
        (changes, deferred)
    }

    fn has_used_share(&self, shard: u16, key: &str) -> bool {
        let share: u64 = (self.room() / 2).saturating_sub(self.bytes as u64).max(self.room() / SHARES_MAX);
        #[cfg(feature = "lab")]
        let share: u64 = if self.limits.defers_early { 0 } else { share };
        self.may_defer
            && self.bytes as u64 >= share
            && self.loads.get(&(shard, Arc::from(key))).is_some_and(|load| *load as u64 >= share)
    }

    /// Returns the changes that drop a parked message, or put it behind the waiting ones. Empty if it is not parked.
    pub(super) fn unpark(&mut self, shard: u16, epoch: u64, id: u128, retries: bool) -> Vec<MailChange> {
        let with_id = (shard, id, (0, 0))..=(shard, id, (u64::MAX, u64::MAX));
        let Some(((_, _, number), received)) = self.parked.extract_if(with_id, |_, _| true).next() else {
            return Vec::new();
        };
        let again = retries.then(|| self.keep(shard, epoch, Received { parked: None, ..received }));
        again.into_iter().chain([MailChange::Remove(number)]).collect()
    }

    /// Counts the message at once, so that a burst of parcels cannot pass the limits before it is stored.
    fn keep(&mut self, shard: u16, epoch: u64, received: Received) -> MailChange {
        self.count(shard, &received);
        MailChange::Keep(self.next_number(epoch), received)
    }

    pub(super) fn next_number(&mut self, epoch: u64) -> Number {
        self.numbered += 1;
        (epoch, self.numbered)
    }

    /// Keeps a message aside, and returns it as it must be stored.
    pub(super) fn park(&mut self, shard: u16, number: Number, received: Received, why: &str) -> Received {
        let parked = Received { parked: Some(why[..why.floor_char_boundary(WHY_BYTES_MAX)].to_owned()), ..received };
        self.parked.insert((shard, parked.message.parked_id(), number), parked.clone());
        parked
    }

    /// Returns the next message for a mailbox, with its time and its shard.
    pub(super) fn next(&self) -> Option<(Time, u16, Number, &StoredMessage)> {
        let (at, name) = self.due.first().filter(|_| self.queues.len() - self.due.len() < RUNNING_MAX)?;
        let (number, received) = self.queues.get(name)?.messages.front()?;
        Some((*at, name.0, *number, &received.message))
    }

    /// The message of [`Inbox::next`] is in its mailbox. Its end goes to [`Inbox::ended`].
    pub(super) fn begin_next(&mut self) {
        self.due.pop_first();
    }

    /// Lets the message of [`Inbox::next`] wait.
    pub(super) fn defer_next(&mut self, until: Time) {
        if let Some((_, name)) = self.due.pop_first() {
            self.due.insert((until, name));
        }
    }

    /// Lets the next message of an actor follow, or the same one again. Returns a message that is parked now.
    pub(super) fn ended(&mut self, name: Name, attempt: Attempt, now: Time) -> Option<(Number, Received)> {
        let queue = self.queues.get_mut(&name)?;
        if let Attempt::Failed(_, cause) = attempt
            && let Some(pause) = queue.retries.fail(cause, self.limits.park_after, now)
        {
            queue.messages.rotate_left(usize::from(planted!(self.limits.mutant, FailuresOvertaken)));
            self.due.insert((now + pause, name));
            return None;
        }
        let (number, received) = queue.messages.pop_front()?;
        self.bytes -= received.bytes();
        match self.loads.get_mut(&name) {
            Some(load) if *load > received.bytes() => *load -= received.bytes(),
            _ => _ = self.loads.remove(&name),
        }
        queue.retries = Retries::default();
        if queue.messages.is_empty() {
            self.queues.remove(&name);
        } else {
            self.due.insert((now, name.clone()));
        }
        let Attempt::Failed(why, _) = attempt else { return None };
        Some((number, self.park(name.0, number, received, &why)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Actor, ActorContext, Actors};
    use super::*;

    struct Idle;

    impl Actor for Idle {
        const NAME: &str = "idle";
        type Message = ();
        type Answer = ();

        async fn handle(&mut self, (): (), _: &mut ActorContext<Self>) {}
    }

    #[test]
    fn parked_messages_with_one_id_are_dropped_one_after_the_other() {
        let mut inbox = Inbox::new(Actors::new(|_| Idle).limits);
        for number in [(1, 1), (1, 2)] {
            let message = StoredMessage { id: 7, from: "a".into(), to: "b".into(), body: Default::default() };
            inbox.add(
                0,
                number,
                Received { from_type: "idle".into(), message, parked: Some("failed".into()) },
                Time::ZERO,
            );
        }
        assert!(matches!(inbox.unpark(0, 1, 7, false)[..], [MailChange::Remove((1, 1))]));
        assert!(matches!(inbox.unpark(0, 1, 7, false)[..], [MailChange::Remove((1, 2))]));
        assert!(inbox.unpark(0, 1, 7, false).is_empty());
    }
}
