//! Messages between the delivery components of a cluster.
//!
//! ```text
//! origin   --Data-------------------> all      the payload, once
//! each     --Ack--------------------> all      last stored batch of each origin; kept until stable
//! lagging  --Pull--> a node that acknowledged --Relay*, Answer--> lagging      repair
//! any      --Relay------------------> lagging  reliable: the origin is suspected or has ended
//! any      --NodeRestarted----------> all      before the next Ack: the old incarnation's acks are void
//! any      --State------------------> new node stored ranges and join status
//! new node --Join(round)------------> all      "are you new too?": cold start
//! any      --Report, Closed---------> all      last batch of an ended origin
//! observer --Listen, FeedAck--------> sync source --FeedStart, Feed*, FeedEnd--> observer
//! any      --Moved------------------> all      the sender has switched to this voter set
//! slow     --Pause------------------> senders  best effort: a consumer on this node is slow
//! slow     --Ack without entries----> all      a consumer on this node is slow but makes progress, or a slower voter fills its memory
//! ```
//!
//! Payloads use the data lane. `Answer` and the observer stream use it too, to stay in order
//! with the payloads. All other messages use the control lane.

use crate::base::codec::Batch;
use crate::base::id::{Incarnation, Kind};
use crate::component::{NotCompared, Timestamps};
use crate::protocol::ordering::dependencies::Dependencies;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The header of a batch. The body follows: the packed causal dependencies
/// ([`crate::protocol::ordering::dependencies`]), then its run of messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchHeader {
    pub(super) seq: u64,
    pub(super) channel: Kind,
    pub(super) count: u32,
    pub(super) lamport: Option<u64>,
    pub(super) vector: Option<Vec<(Incarnation, u64)>>,
    pub(super) deps_bytes: u32,
}

impl BatchHeader {
    pub(super) fn stamp(&self) -> Timestamps {
        Timestamps { lamport: self.lamport, vector: self.vector.as_deref().map(Arc::from) }
    }
}

/// The batches of one origin that a node stores: `base + 1 ..= have`.
/// The batches up to `base` are released or skipped.
#[derive(Copy, Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StoredRange {
    pub(super) origin: Incarnation,
    pub(super) base: u64,
    pub(super) have: u64,
    /// Whether the origin has ended.
    pub(super) over: bool,
}

/// Identifies the voter set that the sender of a message uses.
#[derive(Copy, Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VoterSetRef {
    /// The version of the voter set.
    pub(super) list: u64,
    /// The version of the set that added the sender, if a log defines the voters.
    pub(super) seat: Option<u64>,
}

/// A node's stored ranges and join status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryState {
    /// The round of the `Join` that this state answers; 0 if nobody has asked.
    pub(super) round: u32,
    pub(super) under: VoterSetRef,
    /// Version of the last voter set under which the sender joined; 0 for a new incarnation.
    pub(super) joined: u64,
    /// The other new voters of a cold start. A removed node names itself.
    pub(super) cold: Vec<Incarnation>,
    /// The voters' incarnations that the sender knows, if a log defines the voters.
    pub(super) incarnations: Vec<Incarnation>,
    /// The most recently retired origins, each with its last batch number.
    pub(super) closed: Vec<(Incarnation, u64)>,
    pub(super) holdings: Vec<StoredRange>,
}

/// A message between the same delivery component of two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    Data(BatchHeader),
    Relay { origin: Incarnation, head: BatchHeader },
    Ack(Vec<(Incarnation, u64)>),
    NodeRestarted(Incarnation),
    Join { round: u32 },
    State(DeliveryState),
    Moved(VoterSetRef),
    Report { origin: Incarnation, have: u64, again: bool },
    Closed { origin: Incarnation, end: Option<u64> },
    Pull { origin: Incarnation, from: u64, to: u64 },
    Answer { origin: Incarnation, base: u64, upto: u64 },
    Pause(bool),
    Listen,
    FeedStart(Vec<(Incarnation, u64)>),
    Feed { origin: Incarnation, head: BatchHeader },
    FeedEnd { origin: Incarnation, end: u64 },
    FeedAck { bytes: u64 },
}

/// A batch that is stored until it is stable. Many batches accumulate while a peer is unreachable,
/// so this type is small and shares the received bytes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct StoredBatch {
    pub(super) channel: Kind,
    pub(super) stamp: Timestamps,
    count: u32,
    deps_bytes: u32,
    /// The packed causal dependencies, followed by the messages.
    body: Bytes,
    /// Position in this node's delivery order; 0 before delivery.
    /// The order matters only at the start of an observer stream, and models have no observers.
    pub(super) delivered_as: NotCompared<u64>,
}

impl StoredBatch {
    /// Creates a batch without causal dependencies.
    pub(super) fn new(channel: Kind, batch: Batch, stamp: Timestamps) -> Self {
        StoredBatch {
            channel,
            stamp,
            count: batch.count(),
            deps_bytes: 0,
            body: batch.run().clone(),
            delivered_as: NotCompared(0),
        }
    }

    /// Adds the causal dependencies `deps`.
    pub(super) fn after(self, deps: &Dependencies) -> Self {
        let packed = deps.packed();
        if packed.is_empty() {
            return self;
        }
        StoredBatch { deps_bytes: packed.len() as u32, body: [&packed[..], &self.body[..]].concat().into(), ..self }
    }

    /// Parses a received batch. Returns `None` if the batch is malformed.
    pub(super) fn arrived(head: &BatchHeader, body: Bytes) -> Option<Self> {
        let deps_bytes = head.deps_bytes as usize;
        if deps_bytes > body.len() {
            return None;
        }
        Dependencies::checked(body.slice(..deps_bytes))?;
        Batch::checked(body.slice(deps_bytes..), head.count)?;
        let (channel, stamp) = (head.channel, head.stamp());
        Some(StoredBatch {
            channel,
            stamp,
            count: head.count,
            deps_bytes: head.deps_bytes,
            body,
            delivered_as: NotCompared(0),
        })
    }

    pub(super) fn count(&self) -> u32 {
        self.count
    }

    /// The messages.
    pub(super) fn batch(&self) -> Batch {
        Batch::known(self.body.slice(self.deps_bytes as usize..), self.count)
    }

    /// Returns the size of the messages in bytes, as counted by windows and receipts.
    pub(super) fn run_bytes(&self) -> usize {
        self.body.len() - self.deps_bytes as usize
    }

    /// Returns the causal dependencies.
    pub(super) fn deps(&self) -> Dependencies {
        Dependencies::known(self.body.slice(..self.deps_bytes as usize))
    }

    /// Returns the memory use in bytes.
    pub(super) fn cost(&self) -> u64 {
        (self.body.len() + size_of::<StoredBatch>()) as u64
    }

    /// Returns the header for batch number `seq`. [`StoredBatch::body`] follows it on the wire.
    pub(super) fn head(&self, seq: u64) -> BatchHeader {
        BatchHeader {
            seq,
            channel: self.channel,
            count: self.count,
            lamport: self.stamp.lamport,
            vector: self.stamp.vector.as_ref().map(|entries| entries.to_vec()),
            deps_bytes: self.deps_bytes,
        }
    }

    /// Returns the bytes that follow the header.
    pub(super) fn body(&self) -> &Bytes {
        &self.body
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(delivery: Message, BatchHeader);
