//! The messages between a sender and an owner.
//!
//! A message of the link is a [`Batch`], whose body holds records in postcard. Each request gets exactly one response,
//! unless one of the two incarnations ends, or an echo shows that its call has ended.

use super::holds::Hold;
use nodewright::Bytes;
use nodewright::id::Incarnation;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum size of an encoded message or answer.
pub(super) const BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum size of what one message stores: state, answer, timers and stored messages. A command of the log has 1 MiB.
pub(super) const CHANGE_BYTES_MAX: usize = 900 << 10;
/// A batch ends after the record that passes this size.
const BATCH_BYTES: usize = 128 << 10;

#[derive(Serialize, Deserialize, Clone, Copy)]
pub enum Batch {
    /// The requests of cluster level 2, which no host serves any more. The variant stays so that the later variants
    /// keep their numbers in the encoding.
    Requests,
    Responses,
    /// Requests in the current format; "held" refers to the holds that they carry. Each record has a [`RequestHead`], a
    /// key, a message and a [`RequestExtension`]. A node that sends this variant also answers a `Probe`.
    HeldRequests,
    /// Asks a sender for an echo. It has no body.
    Probe,
    /// One record of [`OpenCalls`].
    Echo,
}

/// The open calls that [may be duplicates](RequestHead::may_be_duplicate), by shard and number, with their remaining
/// milliseconds.
pub(super) type OpenCalls = BTreeMap<(u16, u64), u32>;

/// Names one attempt of a call. A sender numbers its calls in each shard.
#[derive(Serialize, Deserialize, Clone, Copy)]
pub struct Ticket {
    pub shard: u16,
    pub epoch: u64,
    pub number: u64,
}

#[derive(Serialize, Deserialize, Clone, Copy)]
pub struct RequestHead {
    pub ticket: Ticket,
    /// The sender's lowest open number in the shard. It never repeats a call below it, so those receipts can go.
    pub floor: u64,
    pub timeout_ms: u32,
    pub is_tell: bool,
    /// An earlier owner may have handled the call.
    pub is_repeat: bool,
    pub idempotency_key: Option<u128>,
}

impl RequestHead {
    /// Returns whether another request may have carried the same message.
    pub(super) fn may_be_duplicate(&self) -> bool {
        self.is_repeat || self.idempotency_key.is_some()
    }
}

/// What a request asks for. Unless a handler runs, the answer is one byte: whether there was something to do.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Default)]
pub enum RequestKind {
    #[default]
    Handle,
    Delete,
    /// Migrates the stored state. The message is the wanted version.
    Migrate,
    /// Stores the messages of a [`MessageBatch`](super::inbox::MessageBatch). For the answer, see
    /// [`Outcome::accepted`].
    Accept,
    /// Queues a parked message again. The message is its id.
    Retry,
    /// Deletes a parked message. The message is its id.
    Drop,
    /// As `Handle`, with the number of handlers that wait for this request.
    HandleNested(u8),
}

/// What a request has beside its head, its key and its message.
#[derive(Serialize, Deserialize, Default)]
pub struct RequestExtension {
    #[serde(rename = "errand")]
    pub kind: RequestKind,
    /// An ask inherits these from the handlers that have led to it.
    pub holds: Vec<Hold>,
    /// The calling handlers may have run before, and used the same idempotency keys. This is how long after the call's
    /// deadline those keys are certainly still held. `None` if there is no such limit.
    pub grace_ms: Option<u32>,
}

#[derive(Serialize, Deserialize)]
pub struct Response {
    pub ticket: Ticket,
    pub outcome: Outcome,
}

#[derive(Serialize, Deserialize, Clone)]
pub enum Outcome {
    /// The encoded answer; empty for a tell.
    Done(Bytes),
    /// The handler has not run.
    Refused(String),
    /// The handler may have run, at least in part. Also used when an earlier call with the same idempotency key is
    /// done, but its answer cannot be returned.
    Failed(String),
    /// This node takes no more requests of the shard in that epoch.
    Moved { may_be_done: bool },
}

impl Outcome {
    /// Returns the answer to a request that runs no handler.
    pub(super) fn found(is_found: bool) -> Self {
        Outcome::Done(Bytes::from_static(if is_found { &[1] } else { &[0] }))
    }

    /// As [`Outcome::found`], followed by a record for each key with an [allowance](super::inbox). Nodes of version 0.3
    /// ignore these records.
    pub(super) fn accepted(is_found: bool, allowances: &BTreeMap<String, u64>) -> Self {
        let mut answer = vec![u8::from(is_found)];
        for allowance in allowances {
            postcard::serialize_with_flavor(&allowance, &mut answer).expect("records hold only plain values");
        }
        Outcome::Done(answer.into())
    }
}

/// Serde would write a plain slice byte by byte.
struct Raw<'a>(&'a [u8]);

impl Serialize for Raw<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// Lists the records of a body, up to the first malformed one.
pub(super) fn records<'a, T: Deserialize<'a>>(mut body: &'a [u8]) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || {
        let (record, rest) = postcard::take_from_bytes(body).ok()?;
        body = rest;
        Some(record)
    })
}

/// Collects records into the bodies of batches, in their order for each receiver.
#[derive(Default)]
pub(super) struct BatchWriter(Vec<(Incarnation, Vec<u8>)>);

impl BatchWriter {
    /// Adds a record of [`Batch::HeldRequests`].
    pub(super) fn request(
        &mut self,
        to: Incarnation,
        head: &RequestHead,
        key: &str,
        message: &[u8],
        extension: &RequestExtension,
    ) {
        self.put(to, &(head, key, Raw(message), extension));
    }

    pub(super) fn echo(&mut self, to: Incarnation, calls: &OpenCalls) {
        self.put(to, calls);
    }

    pub(super) fn respond(&mut self, to: Incarnation, ticket: Ticket, outcome: Outcome) {
        self.put(to, &Response { ticket, outcome });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn take(&mut self) -> Vec<(Incarnation, Vec<u8>)> {
        std::mem::take(&mut self.0)
    }

    fn put(&mut self, to: Incarnation, record: &impl Serialize) {
        let last = self.0.iter().rposition(|(receiver, _)| *receiver == to);
        let at = last.filter(|at| self.0[*at].1.len() < BATCH_BYTES).unwrap_or_else(|| {
            self.0.push((to, Vec::with_capacity(1000)));
            self.0.len() - 1
        });
        postcard::serialize_with_flavor(record, &mut self.0[at].1).expect("records hold only plain values");
    }
}

/// A hash that never changes, because it places stored keys: FNV-1a, and the last step of SplitMix64.
pub(super) fn hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    mix(bytes.iter().fold(0xcbf2_9ce4_8422_2325, step))
}

/// Derives an id. It never changes either, because ids are stored.
pub(super) fn wide_hash(parts: &[&[u8]]) -> u128 {
    let step = |(high, low): (u64, u64), byte: u8| (low, high ^ mix(low ^ u64::from(byte)));
    let bytes = parts.iter().flat_map(|part| (part.len() as u64).to_le_bytes().into_iter().chain(part.iter().copied()));
    // The zeros carry the last byte into both halves.
    let (high, low) = bytes.chain([0; 2]).fold((1, 2), step);
    u128::from(high) << 64 | u128::from(low)
}

pub(super) fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    #[test]
    fn derived_ids_stay_the_same_and_depend_on_the_borders_of_their_parts() {
        assert_eq!(super::wide_hash(&[b"cart", b"7"]), 0x6a82_46ac_cbed_6d92_3dc1_edfe_2af2_b6a0);
        assert_ne!(super::wide_hash(&[b"cart", b"7"]), super::wide_hash(&[b"car", b"t7"]));
    }
}
