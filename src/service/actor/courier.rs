//! The stored messages that the shards of this node have sent, until their receivers have stored them.
//!
//! Each stream has at most one *run* of messages on its way, which begins at its first message.
//!
//! A receiver names the keys of a delivery that have a backlog, each with its [allowance](super::shares). The courier
//! counts what it holds for such a key, because handlers can send faster than messages travel. It *probes* the key until
//! the backlog has ended: it sends a message with the lowest number, which every receiver takes for a repetition.

use super::mail::{Number, StoredMessage};
use nodewright::CallError;
use nodewright::component::Time;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A run takes messages up to this size, or one larger message.
const RUN_BYTES: usize = 128 << 10;
/// No further run leaves while so much is on its way. That leaves room for the calls of the node.
const TRAVELLING_BYTES_MAX: usize = 8 << 20;
const RETRY_AFTER: Duration = Duration::from_millis(200);
const PROBE_AFTER: Duration = Duration::from_secs(1);
/// A shorter failure is usually a move.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// A shard, its epoch, and the receiving type.
type Lane = (u16, u64, String);

/// The first messages of the stream of one shard.
pub(super) type Run = (u16, Vec<(Number, StoredMessage)>);

/// The keys with a backlog, each with the bytes that it can still take.
pub(super) type Allowances = BTreeMap<String, u64>;

/// A receiving type, and a key.
pub(super) type Receiver = (String, String);

/// The record of one delivery, for [`Courier::ended`].
#[derive(Default)]
pub(super) struct Waybill {
    to_type: String,
    /// The key, if the delivery is a probe.
    probed: Option<String>,
    /// Each lane with the number of its messages.
    lanes: Vec<(Lane, usize)>,
    bytes: usize,
}

impl Waybill {
    pub(super) fn receiving_type(&self) -> &str {
        &self.to_type
    }
}

/// What the courier knows of a key with a backlog.
struct Backlog {
    allowance: u64,
    /// The size of the key's messages in the lanes.
    held: u64,
    /// The time of the next probe. `None` while that is on its way.
    probe_at: Option<Time>,
}

#[derive(Default)]
pub(super) struct Courier {
    /// A lane exists while it has messages. It is then ready, resting, or on its way.
    lanes: BTreeMap<Lane, VecDeque<(Number, StoredMessage)>>,
    ready: VecDeque<Lane>,
    resting: VecDeque<(Time, Lane)>,
    travelling_bytes: usize,
    /// The lanes whose last run has failed, since when they fail, and why.
    failing: BTreeMap<Lane, (Time, String)>,
    backlogs: BTreeMap<Receiver, Backlog>,
}

impl Courier {
    pub(super) fn waiting(&self) -> usize {
        self.lanes.values().map(VecDeque::len).sum()
    }

    pub(super) fn full_keys(&self) -> impl Iterator<Item = &Receiver> {
        self.backlogs.iter().filter(|(_, backlog)| backlog.held >= backlog.allowance).map(|(receiver, _)| receiver)
    }

    /// Describes a stream that has made no progress for a while.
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

    /// Returns the deliveries that leave now.
    pub(super) fn depart(&mut self, now: Time) -> Vec<(Waybill, Vec<Run>)> {
        while let Some((_, lane)) = self.resting.pop_front_if(|(until, _)| *until <= now) {
            self.ready.push_back(lane);
        }
        let mut leaving = BTreeMap::<(String, Option<u16>), (Waybill, Vec<Run>)>::new();
        while let Some(lane) = self.ready.pop_front_if(|_| self.travelling_bytes < TRAVELLING_BYTES_MAX) {
            let Some(waiting) = self.lanes.get(&lane) else { continue };
            let (mut run, mut bytes) = (Vec::new(), 0);
            for (number, message) in waiting {
                if bytes > 0 && bytes + message.bytes() > RUN_BYTES {
                    break;
                }
                bytes += message.bytes();
                run.push((*number, message.clone()));
            }
            // A delivery fails as a whole. So a lane that has failed travels alone, and holds up no other.
            let alone: Option<u16> = self.failing.contains_key(&lane).then_some(lane.0);
            let (waybill, runs) = leaving.entry((lane.2.clone(), alone)).or_default();
            waybill.to_type.clone_from(&lane.2);
            self.travelling_bytes += bytes;
            waybill.bytes += bytes;
            waybill.lanes.push((lane.clone(), run.len()));
            runs.push((lane.0, run));
        }
        leaving.into_values().chain(self.probes(now)).collect()
    }

    fn probes(&mut self, now: Time) -> impl Iterator<Item = (Waybill, Vec<Run>)> {
        self.backlogs.iter_mut().filter_map(move |((to_type, key), backlog)| {
            backlog.probe_at.take_if(|at| *at <= now)?;
            let waybill = Waybill { to_type: to_type.clone(), probed: Some(key.clone()), ..Waybill::default() };
            let message = StoredMessage { id: 0, from: String::new(), to: key.clone(), body: Default::default() };
            Some((waybill, vec![(0, vec![(Number::default(), message)])]))
        })
    }

    /// Takes the outcome of a delivery. Returns the lanes to confirm, each with its last number.
    pub(super) fn ended(
        &mut self,
        waybill: Waybill,
        outcome: &Result<Allowances, CallError>,
        now: Time,
    ) -> Vec<(Lane, Number)> {
        self.travelling_bytes -= waybill.bytes;
        if let Some(key) = waybill.probed {
            let has_ended: bool = outcome.as_ref().is_ok_and(|allowances| !allowances.contains_key(&key));
            let receiver: Receiver = (waybill.to_type.clone(), key);
            if has_ended {
                self.backlogs.remove(&receiver);
            } else if let Some(backlog) = self.backlogs.get_mut(&receiver) {
                backlog.probe_at = Some(now + PROBE_AFTER);
            }
        }
        for (key, allowance) in outcome.iter().flatten() {
            let backlog = self.backlogs.entry((waybill.to_type.clone(), key.clone())).or_insert_with(|| {
                let waiting = self.lanes.iter().filter(|(lane, _)| lane.2 == waybill.to_type).flat_map(|(_, it)| it);
                let held = waiting.filter(|(_, it)| it.to == *key).map(|(_, it)| it.bytes() as u64).sum();
                Backlog { allowance: 0, held, probe_at: Some(now + PROBE_AFTER) }
            });
            backlog.allowance = *allowance;
        }
        let mut confirmed = Vec::new();
        for (lane, count) in waybill.lanes {
            let Some(waiting) = self.lanes.get_mut(&lane) else { continue };
            if let Err(error) = outcome {
                self.failing.entry(lane.clone()).or_insert((now, String::new())).1 = error.to_string();
                self.resting.push_back((now + RETRY_AFTER, lane));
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
    // Usually there is none, and the lookup would allocate for each message.
    if backlogs.is_empty() { None } else { backlogs.get_mut(&(lane.2.clone(), message.to.clone())) }
}

/// Takes note that a message leaves its lane.
fn release(backlogs: &mut BTreeMap<Receiver, Backlog>, lane: &Lane, message: &StoredMessage) {
    if let Some(backlog) = backlog_of(backlogs, lane, message) {
        backlog.held -= message.bytes() as u64;
    }
}
