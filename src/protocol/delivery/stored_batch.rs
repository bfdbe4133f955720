//! A batch in memory: the received body and the fields of its header.

use super::message::BatchHeader;
use crate::base::codec::Batch;
use crate::base::id::Kind;
use crate::component::{NotCompared, Timestamps};
use crate::protocol::ordering::dependencies::Dependencies;
use bytes::Bytes;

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
