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

use crate::base::id::{Incarnation, Kind};
use crate::component::Timestamps;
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
    pub(super) round: u32,
    pub(super) under: VoterSetRef,
    /// Version of the last voter set under which the sender joined; 0 for a new incarnation.
    pub(super) joined: u64,
    /// The other new voters of a cold start. A removed node names itself.
    pub(super) cold: Vec<Incarnation>,
    /// The voters' incarnations that the sender knows, if a log defines the voters.
    pub(super) incarnations: Vec<Incarnation>,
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

#[cfg(test)]
crate::base::codec::pinned::pinned!(delivery: Message, BatchHeader);
