//! The stored messages that the shards of this node have sent, until their receivers have stored them.
//!
//! Each stream has at most one *run* of messages on its way, which begins at its first message.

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
/// A shorter failure is usually a move.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// A shard, its epoch, and the receiving type.
type Lane = (u16, u64, String);

/// The first messages of the stream of one shard.
pub(super) type Run = (u16, Vec<(Number, StoredMessage)>);

/// The record of one delivery, for [`Courier::ended`].
#[derive(Default)]
pub(super) struct Waybill {
    /// Each lane with the number of its messages.
    lanes: Vec<(Lane, usize)>,
    bytes: usize,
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
}

impl Courier {
    pub(super) fn waiting(&self) -> usize {
        self.lanes.values().map(VecDeque::len).sum()
    }

    /// Describes a stream that has made no progress for a while.
    pub(super) fn stuck(&self, now: Time) -> Option<String> {
        let ((.., to_type), (_, why)) = self.failing.iter().find(|(_, (since, _))| now.since(*since) > STUCK_AFTER)?;
        Some(format!("its stored messages for '{to_type}' wait, and are kept: {why}"))
    }

    pub(super) fn add(&mut self, lane: Lane, number: Number, message: StoredMessage) {
        if !self.lanes.contains_key(&lane) {
            self.ready.push_back(lane.clone());
        }
        self.lanes.entry(lane).or_default().push_back((number, message));
    }

    pub(super) fn close(&mut self, shard: u16) {
        self.lanes.retain(|lane, _| lane.0 != shard);
        self.failing.retain(|lane, _| lane.0 != shard);
    }

    /// Returns the runs that leave now, by their receiving types.
    pub(super) fn depart(&mut self, now: Time) -> BTreeMap<String, (Waybill, Vec<Run>)> {
        while let Some((_, lane)) = self.resting.pop_front_if(|(until, _)| *until <= now) {
            self.ready.push_back(lane);
        }
        let mut leaving = BTreeMap::<String, (Waybill, Vec<Run>)>::new();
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
            let (waybill, runs) = leaving.entry(lane.2.clone()).or_default();
            self.travelling_bytes += bytes;
            waybill.bytes += bytes;
            waybill.lanes.push((lane.clone(), run.len()));
            runs.push((lane.0, run));
        }
        leaving
    }

    /// Takes the outcome of a delivery. Returns the lanes to confirm, each with its last number.
    pub(super) fn ended(
        &mut self,
        waybill: Waybill,
        outcome: &Result<(), CallError>,
        now: Time,
    ) -> Vec<(Lane, Number)> {
        self.travelling_bytes -= waybill.bytes;
        let mut confirmed = Vec::new();
        for (lane, count) in waybill.lanes {
            let Some(waiting) = self.lanes.get_mut(&lane) else { continue };
            if let Err(error) = outcome {
                self.failing.entry(lane.clone()).or_insert((now, String::new())).1 = error.to_string();
                self.resting.push_back((now + RETRY_AFTER, lane));
                continue;
            }
            self.failing.remove(&lane);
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
