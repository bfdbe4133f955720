//! The stored messages that wait for the actors of this node, and the space that they may take.
//!
//! An actor's mailbox gets one stored message at a time. So a message that fails blocks only the later ones for the
//! same key.
//!
//! **Space.** The messages of a sending shard arrive in one order for all keys, so refusing those for one key would
//! block the others. Therefore a key with a *backlog*, an unusually large queue, does not count against the space that
//! all keys share, and may take as much of the budget as is still free. Its senders learn its *allowance*: how many
//! more bytes it can take, with a margin. Once a sender's outbox has that many bytes for the key, the sender treats it
//! as *full*: the handlers of calls and timers then fail if they send to it.

use super::ledger::{MailChange, Number, Received, StoredMessage, Stream};
use super::retries::{Cause, Retries};
use super::settings::Limits;
use super::wire::hash;
use nodewright::component::Time;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The cause of a parked message is cut to this length.
const WHY_BYTES_MAX: usize = 1 << 10;
/// Maximum number of stored messages in mailboxes at once. Their handlers may make calls, and must not use up the
/// node's limit of open calls.
const RUNNING_MAX: usize = 1 << 13;
/// A key has a backlog if its messages take more than the shared space divided by this number.
const BACKLOGS_PER_ROOM: u64 = 16;

/// A shard, and the key of an actor.
pub(super) type Name = (u16, Arc<str>);

/// Stored messages on their way to one receiving shard.
#[derive(Serialize, Deserialize)]
pub struct MessageBatch {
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
    /// By shard, id and number. Two messages can have the same id if an idempotency key was reused after it had
    /// expired.
    parked: BTreeMap<(u16, u128, Number), Received>,
    /// For each receiving shard and stream, the highest number received so far.
    marks: BTreeMap<(u16, Stream), Number>,
    numbered: u64,
}

impl Inbox {
    pub(super) fn new(limits: Limits) -> Self {
        let (queues, due, parked, marks) = Default::default();
        Inbox { limits, queues, due, shares: Shares::new(limits.stored_bytes), parked, marks, numbered: 0 }
    }

    /// Returns whether there is space for all new messages of a batch. `stored_bytes` is the used part of the budget.
    pub(super) fn has_room(&self, shard: u16, batch: &MessageBatch, stored_bytes: u64) -> bool {
        let sender = hash(batch.from_type.as_bytes());
        batch.messages.iter().all(|(source, number, message)| {
            self.shares.has_room(shard, &message.to, stored_bytes)
                || *number <= self.marks.get(&(shard, (sender, *source))).copied().unwrap_or_default()
        })
    }

    /// Returns the [allowance](Shares::allowance) of each key in a batch that has a backlog.
    pub(super) fn allowances(&self, shard: u16, batch: &MessageBatch, stored_bytes: u64) -> BTreeMap<String, u64> {
        let keys = batch.messages.iter().map(|(.., message)| &message.to);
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

    /// Returns the changes that store the new messages of a batch. Duplicates are skipped.
    pub(super) fn accept(
        &mut self,
        shard: u16,
        epoch: u64,
        MessageBatch { from_type, messages }: MessageBatch,
    ) -> Vec<MailChange> {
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

    /// Returns the changes that drop a parked message, or with `retries` queue it again after the waiting ones. Empty
    /// if it is not parked.
    pub(super) fn unpark(&mut self, shard: u16, epoch: u64, id: u128, retries: bool) -> Vec<MailChange> {
        let with_id = (shard, id, (0, 0))..=(shard, id, (u64::MAX, u64::MAX));
        let Some(((_, _, number), received)) = self.parked.extract_if(with_id, |_, _| true).next() else {
            return Vec::new();
        };
        let again = retries.then(|| self.keep(shard, epoch, Received { parked: None, ..received }));
        again.into_iter().chain([MailChange::Remove(number)]).collect()
    }

    /// Returns the change that stores a message. The message counts against the limits at once, so that a burst of
    /// batches cannot exceed them before it is stored.
    fn keep(&mut self, shard: u16, epoch: u64, received: Received) -> MailChange {
        self.shares.add((shard, received.message.to.as_str().into()), received.bytes());
        MailChange::Keep(self.next_number(epoch), received)
    }

    pub(super) fn next_number(&mut self, epoch: u64) -> Number {
        self.numbered += 1;
        (epoch, self.numbered)
    }

    /// Parks a message, and returns it as it must be stored.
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

    /// Notes that the message of [`Inbox::next`] is now in its mailbox. Its outcome goes to [`Inbox::ended`].
    pub(super) fn begin_next(&mut self) {
        self.due.pop_first();
    }

    /// Lets the message of [`Inbox::next`] wait.
    pub(super) fn defer_next(&mut self, until: Time) {
        if let Some((_, name)) = self.due.pop_first() {
            self.due.insert((until, name));
        }
    }

    /// Takes the outcome of an actor's first message, and schedules the next one or a retry. Returns the message if it
    /// is now parked.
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

/// Divides the space for waiting stored messages among the keys of one host.
struct Shares {
    budget: u64,
    /// The size of each key's messages, including those that are not stored yet.
    loads: BTreeMap<Name, u64>,
    /// The total size of the messages for keys without a backlog (index 0), and for keys with one (index 1).
    sums: [u64; 2],
}

impl Shares {
    fn new(budget: u64) -> Self {
        Shares { budget, loads: BTreeMap::new(), sums: [0; 2] }
    }

    /// Returns the space that the keys without a backlog share.
    fn room(&self) -> u64 {
        self.budget / 4
    }

    fn is_backlog(&self, load: u64) -> bool {
        load > self.room() / BACKLOGS_PER_ROOM
    }

    fn add(&mut self, name: Name, bytes: usize) {
        self.change(name, |load| load + bytes as u64);
    }

    fn remove(&mut self, name: Name, bytes: usize) {
        self.change(name, |load| load - bytes as u64);
    }

    fn close(&mut self, shard: u16) {
        let names = self.loads.range((shard, Arc::default())..(shard + 1, Arc::default())).map(|(name, _)| name);
        Vec::from_iter(names.cloned()).into_iter().for_each(|name| self.change(name, |_| 0));
    }

    fn change(&mut self, name: Name, change: impl FnOnce(u64) -> u64) {
        let before: u64 = self.loads.remove(&name).unwrap_or(0);
        let after: u64 = change(before);
        self.sums[usize::from(self.is_backlog(before))] -= before;
        self.sums[usize::from(self.is_backlog(after))] += after;
        self.loads.extend((after > 0).then_some((name, after)));
    }

    fn backlog(&self, shard: u16, key: &str) -> Option<u64> {
        self.loads.get(&(shard, Arc::from(key))).copied().filter(|load| self.is_backlog(*load))
    }

    /// Returns whether a further message for a key finds room. `stored_bytes` is the used budget.
    fn has_room(&self, shard: u16, key: &str, stored_bytes: u64) -> bool {
        self.sums[0] + self.sums[1] <= self.room()
            || match self.backlog(shard, key) {
                Some(load) => load < self.budget.saturating_sub(stored_bytes),
                None => self.sums[0] <= self.room(),
            }
    }

    /// Returns how many more bytes the senders of a key may hold for it, or `None` if the key has no backlog.
    fn allowance(&self, shard: u16, key: &str, stored_bytes: u64) -> Option<u64> {
        let load: u64 = self.backlog(shard, key)?;
        let waiting: u64 = self.sums[0] + self.sums[1];
        // `stored_bytes` is updated only once in a tick, so it can miss a whole burst.
        let free: u64 = (self.budget - self.room()).saturating_sub(stored_bytes.max(waiting));
        let shared: u64 = (self.room() / 2 + 1).saturating_sub(waiting);
        // The load may grow until it equals the free space. Each further byte raises the one and lowers the other, so
        // half of the difference remains.
        Some(free.saturating_sub(load).div_ceil(2).max(shared))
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

    #[test]
    fn backlogs_are_full_before_they_are_refused_and_leave_room_for_other_keys() {
        let (mut shares, mut stored) = (Shares::new(6400), 0);
        let mut sizes = Vec::new();
        for key in ["a", "b", "c"] {
            let (before, mut full_at) = (stored, None);
            while shares.has_room(0, key, stored) {
                full_at = full_at.or((shares.allowance(0, key, stored) == Some(0)).then_some(stored - before));
                shares.add((0, key.into()), 100);
                stored += 100;
            }
            sizes.push((full_at, stored - before));
            assert!(shares.has_room(0, "other", stored) && shares.allowance(0, "other", stored).is_none());
        }
        assert_eq!(sizes, [(Some(2400), 3200), (Some(800), 1600), (Some(200), 800)]);
        (0..17).for_each(|key| shares.add((1, key.to_string().into()), 100));
        assert!(!shares.has_room(0, "other", stored), "many small loads fill the room");
        shares.close(1);
        shares.remove((0, "c".into()), 700);
        assert_eq!(shares.sums, [100, 4800]);
    }
}
