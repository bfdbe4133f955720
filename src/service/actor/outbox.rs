//! The stored messages that this node's shards have sent, until their receivers have stored them.
//!
//! The messages of one shard to one type form a *lane*. A lane has at most one *run* in flight, which is a prefix of
//! its messages.
//!
//! **Backpressure.** In its answer, a receiver names the keys that have a backlog, each with its
//! [allowance](super::inbox). Handlers can send faster than messages travel, so the outbox counts the bytes that it
//! holds for such a key. It also *probes* the key until the backlog is gone. A probe is a message with the lowest
//! number, which every receiver ignores as a duplicate, but answers with the allowance.

use super::ledger::{Number, StoredMessage};
use nodewright::CallError;
use nodewright::component::Time;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A run takes messages up to this size, or one larger message.
const RUN_BYTES: usize = 128 << 10;
/// No further run is sent while so many bytes are in flight. The rest of the sender's limit is left for the node's
/// calls.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
const RETRY_AFTER: Duration = Duration::from_millis(200);
const PROBE_AFTER: Duration = Duration::from_secs(1);
/// A lane that fails for this time causes a warning. A shorter failure is usually the move of a shard.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// A shard, its epoch, and the receiving type.
type Lane = (u16, u64, String);

/// A sending shard, and the first messages of its lane.
pub(super) type Run = (u16, Vec<(Number, StoredMessage)>);

/// The keys with a backlog, each with the bytes that it can still take.
pub(super) type Allowances = BTreeMap<String, u64>;

/// A receiving type, and a key.
pub(super) type Receiver = (String, String);

/// One delivery in flight. It comes back with its outcome in [`Outbox::ended`].
#[derive(Default)]
pub(super) struct Delivery {
    to_type: String,
    /// The key, if the delivery is a probe.
    probed: Option<String>,
    /// Each lane with the number of its messages.
    lanes: Vec<(Lane, usize)>,
    bytes: usize,
}

impl Delivery {
    pub(super) fn receiving_type(&self) -> &str {
        &self.to_type
    }
}

/// What the outbox knows about a key with a backlog.
struct Backlog {
    allowance: u64,
    /// The size of the key's messages in the lanes.
    held: u64,
    /// The time of the next probe. `None` while a probe is in flight.
    probe_at: Option<Time>,
}

#[derive(Default)]
pub(super) struct Outbox {
    /// A lane exists while it has messages. It is then in `ready`, in `backing_off`, or in flight.
    lanes: BTreeMap<Lane, VecDeque<(Number, StoredMessage)>>,
    ready: VecDeque<Lane>,
    backing_off: VecDeque<(Time, Lane)>,
    in_flight_bytes: usize,
    /// The lanes whose last run has failed, since when they fail, and why.
    failing: BTreeMap<Lane, (Time, String)>,
    backlogs: BTreeMap<Receiver, Backlog>,
}

impl Outbox {
    pub(super) fn waiting(&self) -> usize {
        self.lanes.values().map(VecDeque::len).sum()
    }

    pub(super) fn full_keys(&self) -> impl Iterator<Item = &Receiver> {
        self.backlogs.iter().filter(|(_, backlog)| backlog.held >= backlog.allowance).map(|(receiver, _)| receiver)
    }

    /// Describes a lane that has made no progress for a while.
    pub(super) fn stuck(&self, now: Time) -> Option<String> {
        let ((.., to_type), (_, why)) = self.failing.iter().find(|(_, (since, _))| now.since(*since) > STUCK_AFTER)?;
        Some(format!("its stored messages for '{to_type}' wait, and are kept: {why}"))
    }

    pub(super) fn add(&mut self, lane: Lane, number: Number, message: StoredMessage) {
        if let Some(backlog) = backlog_of(&mut self.backlogs, &lane, &message) {
            backlog.held += message.bytes() as u64;
        }
        if !self.lanes.contains_key(&lane) {
            self.ready.push_back(lane.clone());
        }
        self.lanes.entry(lane).or_default().push_back((number, message));
    }

    pub(super) fn close(&mut self, shard: u16) {
        for (lane, waiting) in self.lanes.extract_if(.., |lane, _| lane.0 == shard) {
            waiting.iter().for_each(|(_, message)| release(&mut self.backlogs, &lane, message));
        }
        self.failing.retain(|lane, _| lane.0 != shard);
    }

    /// Returns the deliveries to start now.
    pub(super) fn start_deliveries(&mut self, now: Time) -> Vec<(Delivery, Vec<Run>)> {
        while let Some((_, lane)) = self.backing_off.pop_front_if(|(until, _)| *until <= now) {
            self.ready.push_back(lane);
        }
        let mut deliveries = BTreeMap::<(String, Option<u16>), (Delivery, Vec<Run>)>::new();
        while let Some(lane) = self.ready.pop_front_if(|_| self.in_flight_bytes < IN_FLIGHT_BYTES_MAX) {
            let Some(waiting) = self.lanes.get(&lane) else { continue };
            let (mut run, mut bytes) = (Vec::new(), 0);
            for (number, message) in waiting {
                if bytes > 0 && bytes + message.bytes() > RUN_BYTES {
                    break;
                }
                bytes += message.bytes();
                run.push((*number, message.clone()));
            }
            // A delivery fails as a whole. So a lane that has failed gets a delivery of its own, and cannot block the
            // others.
            let alone: Option<u16> = self.failing.contains_key(&lane).then_some(lane.0);
            let (delivery, runs) = deliveries.entry((lane.2.clone(), alone)).or_default();
            delivery.to_type.clone_from(&lane.2);
            self.in_flight_bytes += bytes;
            delivery.bytes += bytes;
            delivery.lanes.push((lane.clone(), run.len()));
            runs.push((lane.0, run));
        }
        deliveries.into_values().chain(self.probes(now)).collect()
    }

    fn probes(&mut self, now: Time) -> impl Iterator<Item = (Delivery, Vec<Run>)> {
        self.backlogs.iter_mut().filter_map(move |((to_type, key), backlog)| {
            backlog.probe_at.take_if(|at| *at <= now)?;
            let delivery = Delivery { to_type: to_type.clone(), probed: Some(key.clone()), ..Delivery::default() };
            let message = StoredMessage { id: 0, from: String::new(), to: key.clone(), body: Default::default() };
            Some((delivery, vec![(0, vec![(Number::default(), message)])]))
        })
    }

    /// Takes the outcome of a delivery. Returns the lanes to confirm, each with its last number.
    pub(super) fn ended(
        &mut self,
        delivery: Delivery,
        outcome: &Result<Allowances, CallError>,
        now: Time,
    ) -> Vec<(Lane, Number)> {
        self.in_flight_bytes -= delivery.bytes;
        if let Some(key) = delivery.probed {
            let has_ended: bool = outcome.as_ref().is_ok_and(|allowances| !allowances.contains_key(&key));
            let receiver: Receiver = (delivery.to_type.clone(), key);
            if has_ended {
                self.backlogs.remove(&receiver);
            } else if let Some(backlog) = self.backlogs.get_mut(&receiver) {
                backlog.probe_at = Some(now + PROBE_AFTER);
            }
        }
        for (key, allowance) in outcome.iter().flatten() {
            let backlog = self.backlogs.entry((delivery.to_type.clone(), key.clone())).or_insert_with(|| {
                let waiting = self.lanes.iter().filter(|(lane, _)| lane.2 == delivery.to_type).flat_map(|(_, it)| it);
                let held = waiting.filter(|(_, it)| it.to == *key).map(|(_, it)| it.bytes() as u64).sum();
                Backlog { allowance: 0, held, probe_at: Some(now + PROBE_AFTER) }
            });
            backlog.allowance = *allowance;
        }
        let mut confirmed = Vec::new();
        for (lane, count) in delivery.lanes {
            let Some(waiting) = self.lanes.get_mut(&lane) else { continue };
            if let Err(error) = outcome {
                self.failing.entry(lane.clone()).or_insert((now, String::new())).1 = error.to_string();
                self.backing_off.push_back((now + RETRY_AFTER, lane));
                continue;
            }
            self.failing.remove(&lane);
            waiting.range(..count).for_each(|(_, message)| release(&mut self.backlogs, &lane, message));
            confirmed.extend(waiting.drain(..count).next_back().map(|(last, _)| (lane.clone(), last)));
            if waiting.is_empty() {
                self.lanes.remove(&lane);
            } else {
                self.ready.push_back(lane);
            }
        }
        confirmed
    }
}

fn backlog_of<'a>(
    backlogs: &'a mut BTreeMap<Receiver, Backlog>,
    lane: &Lane,
    message: &StoredMessage,
) -> Option<&'a mut Backlog> {
    // Usually no key has a backlog, and the lookup would allocate for each message.
    if backlogs.is_empty() { None } else { backlogs.get_mut(&(lane.2.clone(), message.to.clone())) }
}

/// Subtracts a message that leaves its lane from the bytes held for its key.
fn release(backlogs: &mut BTreeMap<Receiver, Backlog>, lane: &Lane, message: &StoredMessage) {
    if let Some(backlog) = backlog_of(backlogs, lane, message) {
        backlog.held -= message.bytes() as u64;
    }
}
