//! The record types of a trace: plain values, shared by the simulator and the runtime.

use crate::base::id::{Incarnation, MessageId, NodeId};
use serde::{Deserialize, Serialize};
use std::fmt::Write;

/// Version of the format; a reader refuses newer ones.
pub(super) const FORMAT: u32 = 1;
/// Longest message that is written as it is, in bytes.
const PLAIN_BYTES_MAX: usize = 40;

/// The clock from which a trace's timestamps are taken.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TimeBase {
    /// A simulated world's time.
    Virtual,
    /// The wall clock of the machine that recorded.
    Wall,
}

/// The first line of a trace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TraceHeader {
    /// Version of the format.
    #[serde(rename = "nodewright_trace")]
    pub format: u32,
    /// The clock of the timestamps.
    pub clock: TimeBase,
    /// The wall clock at time 0, in nanoseconds since 1970; 0 for virtual time.
    pub epoch_unix_ns: u64,
    /// Human-readable description of the run.
    pub about: String,
    /// Names of the components: message ids carry their hashes.
    pub kinds: Vec<String>,
    /// The shell command that repeats the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The property that the run has violated, if the recording program has found a violation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub violation: Option<String>,
}

impl TraceHeader {
    /// The header of a trace in this version of the format.
    pub fn new(clock: TimeBase, epoch_unix_ns: u64, about: impl Into<String>) -> Self {
        TraceHeader {
            format: FORMAT,
            clock,
            epoch_unix_ns,
            about: about.into(),
            kinds: Vec::new(),
            command: None,
            violation: None,
        }
    }
}

/// One event in a trace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TraceRecord {
    /// When: nanoseconds since the trace's time 0.
    pub at: u64,
    /// The incarnation on which the event happened.
    #[serde(with = "written")]
    #[serde(rename = "life")]
    pub incarnation: Incarnation,
    /// The recorded event.
    #[serde(flatten)]
    pub what: TraceEvent,
}

/// An event on one incarnation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum TraceEvent {
    /// The incarnation started.
    Started {
        /// Its node's name.
        name: String,
        /// True for a voter, false for an observer.
        voter: bool,
    },
    /// The incarnation crashed and lost its memory.
    Crashed,
    /// A component's fault ended the incarnation.
    Failed {
        /// The component's error message.
        why: String,
    },
    /// The peers ended the incarnation; the node restarts.
    #[serde(rename = "outlived")]
    Superseded,
    /// The node stopped on request.
    Stopped,
    /// The node was paused.
    Paused,
    /// The node resumed.
    Resumed,
    /// Its clock jumped forward.
    Jumped {
        /// Size of the jump, in nanoseconds.
        ns: u64,
    },
    /// Its user broadcasts a message, or sends it to one node.
    Broadcast {
        /// Name of the delivery component.
        via: String,
        /// The only recipient; `None` for a broadcast to all.
        #[serde(default, skip_serializing_if = "Option::is_none", with = "written_option")]
        to: Option<NodeId>,
        /// The message; see [`super::text`].
        body: String,
    },
    /// A message was delivered to the user.
    Delivered {
        /// The message's id.
        #[serde(with = "written")]
        id: MessageId,
        /// The message; see [`super::text`].
        body: String,
        /// The message's logical timestamps, if the node has logical clocks.
        #[serde(default, skip_serializing_if = "TraceTimestamps::is_empty", flatten)]
        stamp: TraceTimestamps,
    },
    /// The node learned of a peer's incarnation.
    Joined {
        /// The peer.
        #[serde(with = "written")]
        peer: Incarnation,
    },
    /// The node learned that a peer's incarnation has ended.
    Ended {
        /// The peer.
        #[serde(with = "written")]
        peer: Incarnation,
        /// The reason for the end.
        why: TraceEndReason,
    },
    /// The failure detector suspects that a peer has crashed.
    Suspected {
        /// The peer.
        #[serde(with = "written")]
        peer: Incarnation,
    },
    /// The failure detector no longer suspects a peer.
    Restored {
        /// The peer.
        #[serde(with = "written")]
        peer: Incarnation,
    },
    /// A peer's acknowledgements stalled or resumed.
    HoldingBack {
        /// The peer.
        #[serde(with = "written")]
        peer: Incarnation,
        /// Whether the acknowledgements are stalled now.
        holding: bool,
    },
    /// The node reported a gap: batches that it will never deliver.
    Missing {
        /// The delivery component.
        via: String,
        /// The origin of the batches.
        #[serde(with = "written")]
        origin: Incarnation,
        /// Number of the first missing batch.
        first: u64,
        /// Number of the last missing batch.
        last: u64,
    },
    /// The node sent a frame.
    Sent(FrameId),
    /// A frame was lost in the network. Recorded at the sender.
    Lost(FrameId),
    /// A frame arrives, for the first time and in its order.
    Arrived(FrameId),
    /// The path to another node was blocked: frames are lost.
    Parted {
        /// The node.
        #[serde(with = "written")]
        to: NodeId,
    },
    /// The path to another node was unblocked.
    Mended {
        /// The node.
        #[serde(with = "written")]
        to: NodeId,
    },
    /// All faults stop.
    Healed,
    /// A disk fault occurred.
    Disk {
        /// Human-readable description of the fault.
        text: String,
    },
    /// A component published an event of another kind.
    Published {
        /// The event's stable name.
        event: String,
        /// The event as human-readable text.
        text: String,
    },
    /// A point that a person or a test marked.
    Marked {
        /// Its name.
        name: String,
    },
    /// The recording ends abruptly here, because the process was killed. Later events are unknown.
    Cut,
    /// Records are missing here, because the recorder did not keep up.
    Dropped {
        /// Number of missing records.
        records: u64,
    },
    /// The recording ended here, because the file reached its size limit.
    Full {
        /// The size limit, in bytes.
        bytes_max: u64,
    },
}

/// Why a peer's incarnation has ended.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TraceEndReason {
    /// A newer incarnation of the node appeared.
    Succeeded,
    /// A majority of the voters excluded the peer.
    Decided,
    /// The peer announced that it was leaving.
    Left,
}

/// Clock readings.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TraceTimestamps {
    /// Lamport time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lamport: Option<u64>,
    /// Vector time of the message's batch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vector: Vec<(String, u64)>,
}

impl TraceTimestamps {
    fn is_empty(&self) -> bool {
        self.lamport.is_none() && self.vector.is_empty()
    }
}

/// Identifies a frame between two incarnations. Sender, receiver, lane and number match an arrival to its send record.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FrameId {
    /// The receiver of a sent frame, or the sender of a received frame.
    #[serde(with = "written")]
    pub peer: Incarnation,
    /// The lane.
    pub lane: TraceLane,
    /// Sequence number on this lane between the two incarnations, starting at 1. A retransmission has the same number.
    pub number: u64,
    /// The component that it is for, as the hash of its name.
    pub component: u32,
    /// Length of its block.
    pub bytes: u32,
}

/// A link's lane.
#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TraceLane {
    /// Heartbeats; not recorded.
    Probe,
    /// Acknowledgements, votes, small requests.
    Control,
    /// Broadcast payloads.
    Data,
    /// Bulk transfers.
    Bulk,
}

/// Represents a message as a short text. Equal messages get equal texts, and collisions are very rare.
///
/// A short printable message stands for itself. Any other becomes `#`, its length and 64 bits of a hash: `#1024:9f86d081884c7d65`.
pub fn text(body: &[u8]) -> String {
    let plain = std::str::from_utf8(body)
        .ok()
        .filter(|text| text.len() <= PLAIN_BYTES_MAX && !text.starts_with('#') && !text.chars().any(char::is_control));
    match plain {
        Some(text) => text.to_owned(),
        None => {
            let mut out = String::with_capacity(28);
            // writing to a String cannot fail
            let _ = write!(out, "#{}:{:016x}", body.len(), digest(body));
            out
        }
    }
}

/// A fast 64-bit hash that multiplies and folds word by word. Not secure against deliberate collisions.
fn digest(bytes: &[u8]) -> u64 {
    let mut hash = bytes.len() as u64;
    for chunk in bytes.chunks(8) {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        hash = (hash ^ u64::from_le_bytes(word)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        hash ^= hash >> 29;
    }
    hash
}

/// Serializes ids in their human-readable form.
mod written {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use std::borrow::Cow;
    use std::fmt::Display;
    use std::str::FromStr;

    pub(super) fn serialize<T: Display, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    pub(super) fn deserialize<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        Cow::<str>::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

/// Serializes optional ids in their human-readable form.
mod written_option {
    use super::written;
    use serde::{Deserializer, Serializer};
    use std::fmt::Display;
    use std::str::FromStr;

    pub(super) fn serialize<T: Display, S: Serializer>(value: &Option<T>, to: S) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => written::serialize(value, to),
            None => to.serialize_none(),
        }
    }

    pub(super) fn deserialize<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<T>, D::Error> {
        written::deserialize(from).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_texts_stand_as_they_are_and_all_else_by_length_and_hash() {
        assert_eq!(text(b"hello"), "hello");
        assert!(text(b"#hello").starts_with("#6:"), "or it could be taken for a hash");
        assert!(text(b"a\nb").starts_with("#3:") && text(&[0xff; 4]).starts_with("#4:"));
        assert_ne!(text(&[1; 100]), text(&[2; 100]));
        assert_ne!(text(&[0; 50]), text(&[0; 51]));
    }
}
