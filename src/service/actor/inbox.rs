//! The stored messages that wait for the actors of this node.
//!
//! An actor's mailbox gets one at a time. So a message that fails holds up only the later ones for its own key.

use super::mail::{MailChange, Number, Received, StoredMessage, Stream};
use super::retries::{Cause, Retries};
use super::settings::Limits;
use super::shares::{Name, Shares};
use super::wire::hash;
use nodewright::component::Time;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The cause of a parked message is cut to this length.
const WHY_BYTES_MAX: usize = 1 << 10;
/// Further messages wait for these. So their handlers leave room among the open calls of the node.
const RUNNING_MAX: usize = 1 << 13;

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
    shares: Shares,
    /// By shard and id. Two messages have one id if an idempotency key was used again after its end.
    parked: BTreeMap<(u16, u128, Number), Received>,
    marks: BTreeMap<(u16, Stream), Number>,
    numbered: u64,
}

impl Inbox {
    pub(super) fn new(limits: Limits) -> Self {
        let (queues, due, parked, marks) = Default::default();
        Inbox { limits, queues, due, shares: Shares::new(limits.stored_bytes), parked, marks, numbered: 0 }
    }

    /// Returns whether all new messages of a parcel find room. `stored_bytes` is the used budget.
    pub(super) fn has_room(&self, shard: u16, parcel: &Parcel, stored_bytes: u64) -> bool {
        let sender = hash(parcel.from_type.as_bytes());
        parcel.messages.iter().all(|(source, number, message)| {
            self.shares.has_room(shard, &message.to, stored_bytes)
                || *number <= self.marks.get(&(shard, (sender, *source))).copied().unwrap_or_default()
        })
    }

    /// Returns the [allowance](Shares::allowance) of each key of a parcel that has a backlog.
    pub(super) fn allowances(&self, shard: u16, parcel: &Parcel, stored_bytes: u64) -> BTreeMap<String, u64> {
        let keys = parcel.messages.iter().map(|(.., message)| &message.to);
        let allowances = keys.filter_map(|key| Some((key, self.shares.allowance(shard, key, stored_bytes)?)));
        allowances.map(|(key, bytes)| (key.clone(), bytes)).collect()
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
            self.shares.add((shard, received.message.to.as_str().into()), received.bytes());
        }
        self.add(shard, number, received, now);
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
        self.queues.extract_if((shard, Arc::default())..(shard + 1, Arc::default()), |_, _| true).for_each(drop);
        self.shares.close(shard);
        self.due.retain(|(_, name)| name.0 != shard);
        self.parked.extract_if((shard, 0, (0, 0))..(shard + 1, 0, (0, 0)), |_, _| true).for_each(drop);
        self.marks.extract_if((shard, (0, 0))..(shard + 1, (0, 0)), |_, _| true).for_each(drop);
    }

    /// Returns the changes that store the new messages of a parcel.
    pub(super) fn accept(&mut self, shard: u16, epoch: u64, Parcel { from_type, messages }: Parcel) -> Vec<MailChange> {
        let (sender, mut changes, mut moved) = (hash(from_type.as_bytes()), Vec::new(), BTreeMap::new());
        for (source, number, message) in messages {
            let mark = self.marks.entry((shard, (sender, source))).or_default();
            if number > *mark {
                *mark = number;
                moved.insert((sender, source), number);
                changes.push(self.keep(shard, epoch, Received { from_type: from_type.clone(), message, parked: None }));
            }
        }
        changes.extend(moved.into_iter().map(|(stream, number)| MailChange::Mark(stream, number)));
        changes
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
        self.shares.add((shard, received.message.to.as_str().into()), received.bytes());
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
        self.shares.remove(name.clone(), received.bytes());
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
