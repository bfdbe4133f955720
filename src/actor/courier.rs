//! The stored messages that the shards of this node have sent, until their receivers have stored them.
//!
//! The messages of one shard for one type wait in a *lane*. Each lane has at most one *run* of messages on its way, which
//! begins at its first message.
//!
//! A receiver *defers* the messages for a key that has used its share of the room. They would hold up their lane, and the
//! log confirms only the beginning of a lane. So they move to a *side lane* for that key, in the write that confirms their
//! run. While a side lane exists, the later messages for its key follow it there, which keeps their order.

use super::mail::{MailChange, Number, StoredMessage};
use nodewright::CallError;
use nodewright::component::Time;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// A run takes messages up to this size, or one larger message.
const RUN_BYTES: usize = 128 << 10;
/// No further run leaves while so much is on its way. That leaves room for the calls of the node.
const TRAVELLING_BYTES_MAX: usize = 8 << 20;
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The pause of a side lane doubles up to this time while its receiver has no room.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// A shorter failure is usually a move.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// A shard, its epoch, and the name of the lane: that of the receiving type, or a [`side_lane`].
type Lane = (u16, u64, String);

/// The first messages of one lane, with its shard.
pub(super) type Run = (u16, Vec<(Number, StoredMessage)>);

/// The messages of a delivery that stay with their sender, by their sending shard and their receiver's key.
pub(super) type Deferred = BTreeSet<(u16, String)>;

/// Returns the name of the side lane for a key. The log stores it, and no type has a slash in its name.
pub(super) fn side_lane(to_type: &str, key: &str) -> String {
    format!("{to_type}/{key}")
}

pub(super) fn is_side_lane(name: &str) -> bool {
    name.contains('/')
}

fn type_of(name: &str) -> &str {
    name.split_once('/').map_or(name, |(to_type, _)| to_type)
}

/// The record of one delivery, for [`Courier::ended`].
#[derive(Default)]
pub(super) struct Waybill {
    /// Each lane with the number of its messages, and the keys that its run has left out because they had a side lane.
    lanes: Vec<(Lane, usize, BTreeSet<String>)>,
    bytes: usize,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<(Number, StoredMessage)>,
    /// Zero unless this is a side lane whose receiver has had no room at the last attempt.
    pause: Duration,
}

#[derive(Default)]
pub(super) struct Courier {
    /// A lane exists while it has messages. It is then ready, resting, or on its way.
    lanes: BTreeMap<Lane, Queue>,
    ready: VecDeque<Lane>,
    resting: BTreeSet<(Time, Lane)>,
    travelling_bytes: usize,
    /// The size of the side lanes of all shards, by their names.
    side_bytes: BTreeMap<String, usize>,
    /// The lanes whose last run has failed, since when they fail, and why.
    failing: BTreeMap<Lane, (Time, String)>,
}

impl Courier {
    pub(super) fn waiting(&self) -> usize {
        self.lanes.values().map(|queue| queue.messages.len()).sum()
    }

    /// Returns the number of messages in side lanes.
    pub(super) fn deferred(&self) -> usize {
        self.lanes.iter().filter(|(lane, _)| is_side_lane(&lane.2)).map(|(_, queue)| queue.messages.len()).sum()
    }

    /// Lists the names of the side lanes that take at least so many bytes.
    pub(super) fn side_lanes_from(&self, bytes: u64) -> BTreeSet<String> {
        self.side_bytes.iter().filter(|(_, sum)| **sum as u64 >= bytes).map(|(name, _)| name.clone()).collect()
    }

    /// Describes a lane that has made no progress for a while.
    pub(super) fn stuck(&self, now: Time) -> Option<String> {
        let ((.., name), (_, why)) = self.failing.iter().find(|(_, (since, _))| now.since(*since) > STUCK_AFTER)?;
        Some(format!("its stored messages for '{}' wait, and are kept: {why}", type_of(name)))
    }

    pub(super) fn add(&mut self, lane: Lane, number: Number, message: StoredMessage) {
        if !self.lanes.contains_key(&lane) {
            self.ready.push_back(lane.clone());
        }
        if is_side_lane(&lane.2) {
            *self.side_bytes.entry(lane.2.clone()).or_default() += message.bytes();
        }
        self.lanes.entry(lane).or_default().messages.push_back((number, message));
    }

    pub(super) fn close(&mut self, shard: u16) {
        for ((.., name), queue) in Vec::from_iter(self.lanes.extract_if(.., |lane, _| lane.0 == shard)) {
            queue.messages.iter().for_each(|(_, message)| self.uncount(&name, message));
        }
        self.failing.retain(|lane, _| lane.0 != shard);
    }

    fn uncount(&mut self, name: &str, message: &StoredMessage) {
        let Some(sum) = self.side_bytes.get_mut(name) else { return };
        *sum -= message.bytes();
        if *sum == 0 {
            self.side_bytes.remove(name);
        }
    }

    /// Returns the runs that leave now, by their receiving types.
    pub(super) fn depart(&mut self, now: Time) -> BTreeMap<String, (Waybill, Vec<Run>)> {
        while self.resting.first().is_some_and(|(until, _)| *until <= now) {
            self.ready.extend(self.resting.pop_first().map(|(_, lane)| lane));
        }
        let mut leaving = BTreeMap::<String, (Waybill, Vec<Run>)>::new();
        while let Some(lane) = self.ready.pop_front_if(|_| self.travelling_bytes < TRAVELLING_BYTES_MAX) {
            let Some(queue) = self.lanes.get(&lane) else { continue };
            let may_leave_out: bool = !self.side_bytes.is_empty() && !is_side_lane(&lane.2);
            // One message is enough to learn whether the receiver has room again.
            let most: usize = if queue.pause.is_zero() { RUN_BYTES } else { 0 };
            let (mut run, mut left_out, mut count, mut bytes) = (Vec::new(), BTreeSet::new(), 0, 0);
            for (number, message) in &queue.messages {
                if bytes > 0 && bytes + message.bytes() > most {
                    break;
                }
                (count, bytes) = (count + 1, bytes + message.bytes());
                if may_leave_out && self.lanes.contains_key(&(lane.0, lane.1, side_lane(&lane.2, &message.to))) {
                    left_out.insert(message.to.clone());
                } else {
                    run.push((*number, message.clone()));
                }
            }
            let (waybill, runs) = leaving.entry(type_of(&lane.2).into()).or_default();
            self.travelling_bytes += bytes;
            waybill.bytes += bytes;
            runs.push((lane.0, run));
            waybill.lanes.push((lane, count, left_out));
        }
        leaving
    }

    /// Takes the outcome of a delivery. Returns the changes for each shard and epoch, which must be stored in this order.
    pub(super) fn ended(
        &mut self,
        waybill: Waybill,
        outcome: &Result<Deferred, CallError>,
        now: Time,
    ) -> Vec<((u16, u64), Vec<MailChange>)> {
        self.travelling_bytes -= waybill.bytes;
        let mut changes = Vec::new();
        for (lane, count, mut staying) in waybill.lanes {
            let Some(queue) = self.lanes.get_mut(&lane) else { continue };
            let deferred: &Deferred = match outcome {
                Ok(deferred) => deferred,
                Err(error) => {
                    self.failing.entry(lane.clone()).or_insert((now, String::new())).1 = error.to_string();
                    self.resting.insert((now + RETRY_AFTER, lane));
                    continue;
                }
            };
            self.failing.remove(&lane);
            let of_shard = deferred.range((lane.0, String::new())..).take_while(|(shard, _)| *shard == lane.0);
            staying.extend(of_shard.map(|(_, key)| key.clone()));
            if is_side_lane(&lane.2) && queue.messages.front().is_some_and(|(_, it)| staying.contains(&it.to)) {
                queue.pause = (2 * queue.pause).clamp(RETRY_AFTER, PAUSE_MAX);
                self.resting.insert((now + queue.pause, lane));
                continue;
            }
            changes.push(((lane.0, lane.1), self.confirm(lane, count, &staying)));
        }
        changes
    }

    /// Removes the first messages of a lane, and moves those for the `staying` keys to their side lanes.
    fn confirm(&mut self, lane: Lane, count: usize, staying: &BTreeSet<String>) -> Vec<MailChange> {
        let Some(queue) = self.lanes.get_mut(&lane) else { return Vec::new() };
        let run: Vec<(Number, StoredMessage)> = queue.messages.drain(..count).collect();
        queue.pause = Duration::ZERO;
        if queue.messages.is_empty() {
            self.lanes.remove(&lane);
        } else {
            self.ready.push_back(lane.clone());
        }
        let mut changes = Vec::from_iter(run.last().map(|(last, _)| MailChange::Confirm(lane.2.clone(), *last)));
        for (number, message) in run {
            self.uncount(&lane.2, &message);
            if staying.contains(&message.to) {
                // The side lane begins before its write is stored, because the next run must already leave the key out.
                // After a crash, the message is in its old lane with the same number, so its receiver recognises it.
                let name: String = side_lane(&lane.2, &message.to);
                self.add((lane.0, lane.1, name.clone()), number, message.clone());
                changes.push(MailChange::Send(name, number, message));
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::super::inbox::{Attempt, Inbox, Parcel};
    use super::super::mail::Mail;
    use super::super::{Actor, ActorContext, Actors};
    use super::*;

    struct Idle;

    impl Actor for Idle {
        const NAME: &str = "idle";
        type Message = ();
        type Answer = ();

        async fn handle(&mut self, (): (), _: &mut ActorContext<Self>) {}
    }

    const KEYS: [&str; 3] = ["a", "b", "stuck"];

    /// One sending shard and one receiving shard, with what each has stored.
    struct Pair {
        courier: Courier,
        inbox: Inbox,
        sender: Mail,
        receiver: Mail,
        sender_bytes: u64,
        receiver_bytes: u64,
        /// The sender's writes that a crash would lose.
        staged: VecDeque<Vec<MailChange>>,
        /// Each parcel that has ever left. Any of them may arrive again.
        parcels: Vec<Vec<(u16, Number, StoredMessage)>>,
        epoch: u64,
        now: Time,
        handled: BTreeMap<String, Vec<u128>>,
    }

    fn inbox() -> Inbox {
        let mut inbox = Inbox::new(Actors::new(|_| Idle).stored_bytes(8 << 10).limits);
        inbox.allow_deferring();
        inbox
    }

    impl Pair {
        fn send(&mut self, id: u64, key: &str) {
            let message = StoredMessage { id: id.into(), from: "x".into(), to: key.into(), body: Default::default() };
            let number = (self.epoch, id);
            self.sender.apply(MailChange::Send("idle".into(), number, message.clone()), &mut self.sender_bytes);
            self.courier.add((0, self.epoch, "idle".into()), number, message);
        }

        fn arrive(&mut self, parcel: usize) -> Deferred {
            let parcel = Parcel { from_type: "idle".into(), messages: self.parcels[parcel].clone() };
            let (changes, deferred) = self.inbox.accept(0, 1, parcel);
            for change in changes {
                if let MailChange::Keep(number, received) = &change {
                    self.inbox.add(0, *number, received.clone(), self.now);
                }
                self.receiver.apply(change, &mut self.receiver_bytes);
            }
            deferred
        }

        fn deliver(&mut self, loses_answer: bool) {
            self.now = self.now + PAUSE_MAX;
            for (waybill, runs) in self.courier.depart(self.now).into_values() {
                let messages = runs.into_iter().flat_map(|(_, run)| run).map(|(number, it)| (0, number, it));
                self.parcels.push(messages.collect());
                let deferred = self.arrive(self.parcels.len() - 1);
                let outcome = if loses_answer { Err(CallError::TimedOut(PAUSE_MAX)) } else { Ok(deferred) };
                self.staged.extend(self.courier.ended(waybill, &outcome, self.now).into_iter().map(|(_, it)| it));
            }
        }

        fn store(&mut self) {
            self.staged.pop_front().into_iter().flatten().for_each(|it| self.sender.apply(it, &mut self.sender_bytes));
        }

        fn restart_sender(&mut self) {
            self.courier.close(0);
            self.staged.clear();
            self.epoch += 1;
            for change in self.sender.clone().into_changes() {
                let MailChange::Send(name, number, message) = change else { continue };
                self.courier.add((0, self.epoch, name), number, message);
            }
        }

        fn restart_receiver(&mut self) {
            self.inbox.close(0);
            for change in self.receiver.clone().into_changes() {
                match change {
                    MailChange::Mark(stream, number) => self.inbox.mark(0, stream, number),
                    MailChange::Keep(number, received) => self.inbox.restore(0, number, received, self.now),
                    _ => {}
                }
            }
        }

        fn handle(&mut self, stuck: &str) {
            while let Some((_, _, number, message)) = self.inbox.next().filter(|next| next.0 <= self.now) {
                let (key, id) = (message.to.clone(), message.id);
                if key == stuck {
                    self.inbox.defer_next(self.now + PAUSE_MAX);
                    continue;
                }
                self.inbox.begin_next();
                self.inbox.ended((0, key.as_str().into()), Attempt::Done, self.now);
                self.receiver.apply(MailChange::Remove(number), &mut self.receiver_bytes);
                self.handled.entry(key).or_default().push(id);
            }
        }

        fn settle(&mut self, stuck: &str) {
            for _ in 0..20 {
                self.deliver(false);
                self.handle(stuck);
            }
        }
    }

    #[test]
    fn deferred_messages_arrive_once_and_in_order_despite_restarts_and_old_parcels() {
        for seed in 0..100 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let (courier, sender, receiver, sender_bytes, receiver_bytes, staged, parcels, handled) =
                Default::default();
            let (inbox, epoch, now) = (inbox(), 1, Time::ZERO);
            let mut pair = Pair {
                courier,
                inbox,
                sender,
                receiver,
                sender_bytes,
                receiver_bytes,
                staged,
                parcels,
                epoch,
                now,
                handled,
            };
            let mut sent = BTreeMap::<String, Vec<u128>>::new();
            for id in 1..400 {
                match rng.u32(..20) {
                    0..8 => {
                        let key = KEYS[rng.usize(..KEYS.len())];
                        pair.send(id, key);
                        sent.entry(key.into()).or_default().push(id.into());
                    }
                    8..12 => pair.deliver(rng.u32(..4) == 0),
                    12..16 => pair.store(),
                    16 if !pair.parcels.is_empty() => _ = pair.arrive(rng.usize(..pair.parcels.len())),
                    17 => pair.restart_sender(),
                    18 => pair.restart_receiver(),
                    _ => pair.handle("stuck"),
                }
            }
            pair.settle("stuck");
            assert_eq!([&pair.handled["a"], &pair.handled["b"]], [&sent["a"], &sent["b"]], "seed {seed}");
            assert!(pair.courier.deferred() > 0 && pair.courier.deferred() == pair.courier.waiting(), "seed {seed}");
            pair.settle("");
            (0..pair.parcels.len()).for_each(|parcel| _ = pair.arrive(parcel));
            (0..pair.staged.len()).for_each(|_| pair.store());
            pair.settle("");
            assert_eq!(pair.handled, sent, "seed {seed}");
            assert_eq!((pair.sender_bytes, pair.inbox.bytes(), pair.courier.side_lanes_from(0).len()), (0, 0, 0));
        }
    }
}
