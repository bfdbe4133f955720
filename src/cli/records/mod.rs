//! Delivery records: the broadcasts and deliveries of one incarnation, stored on disk in local order.
//!
//! Each incarnation has one append-only file, `<name>.<incarnation_number>.records`. The file contains frames of
//! `[length u32][crc32c u32][postcard record]`, little endian. A verdict needs only the order of the records. FIFO
//! order is the order of an origin's broadcasts. The causal past of a broadcast consists of the earlier records in its
//! origin's file.
//!
//! A record is written about 20 ms after its event (100 ms for the first record after a pause). A killed incarnation
//! therefore loses only the end of its history. An incomplete last frame indicates such a crash; a complete frame with
//! a wrong checksum indicates corruption.

mod reader;
mod writer;

pub use reader::{HistoryEnd, read};
pub use writer::{FLUSH_EVERY, FLUSH_EVERY_IDLE, HistoryWriter};

use crate::base::id::Incarnation;
use crate::protocol::delivery::Delivery;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// Version of this format.
const FORMAT: u16 = 1;

/// Maximum size of a record, in bytes. A greater length indicates corruption.
const RECORD_BYTES_MAX: usize = 4096;

/// One entry in the history of an incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryRecord {
    /// The first record, which identifies the incarnation.
    #[serde(rename = "life")]
    Incarnation {
        /// Version of the format.
        format: u16,
        /// The incarnation that wrote this history.
        #[serde(rename = "life")]
        incarnation: Incarnation,
        /// The node's name.
        name: String,
        /// Delivery guarantee of the broadcasts.
        delivery: String,
        /// Wall-clock time of the start, for information only.
        unix_ms: u64,
    },
    /// How many voters are configured.
    Voters(u32),
    /// This incarnation is about to broadcast its `n`th payload.
    Broadcast {
        /// Counted from 1.
        n: u64,
    },
    /// Broadcast `n` was rejected and had no effect.
    Refused {
        /// As in `Broadcast`.
        n: u64,
    },
    /// A payload was delivered here.
    Delivered(DeliveryRecord),
    /// A peer's state changed, as seen by this incarnation.
    Peer {
        /// The peer.
        #[serde(rename = "life")]
        incarnation: Incarnation,
        /// The peer's new state.
        standing: PeerState,
    },
    /// Resource usage of the process.
    Sample(ProcessSample),
    /// The last record: the incarnation stopped on request.
    End,
}

/// A delivery: the message's place in the protocol and what it carried.
#[derive(Copy, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryRecord {
    /// The origin, as reported by the delivery component.
    pub origin: Incarnation,
    /// Batch number of the message.
    pub batch: u64,
    /// Position of the message in its batch.
    pub index: u32,
    /// Origin and sequence number read from the payload; `None` if the payload is damaged.
    pub payload: Option<(Incarnation, u64)>,
}

/// State of a peer.
#[derive(Copy, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PeerState {
    /// The peer is connected.
    Joined,
    /// The failure detector suspects that the peer has crashed.
    Suspected,
    /// The peer is no longer suspected.
    Restored,
    /// The incarnation has ended: it crashed, or the voters excluded it.
    Ended,
    /// The peer left gracefully.
    Left,
}

/// Resource usage of a process.
#[derive(Copy, Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProcessSample {
    /// Time since the start of the incarnation.
    pub at_ms: u64,
    /// Resident memory now.
    pub rss_bytes: u64,
    /// Resident memory at its highest.
    pub rss_bytes_max: u64,
    /// Threads.
    pub threads: u32,
    /// Open descriptors.
    pub descriptors: u32,
    /// Processor time used so far.
    pub cpu_ms: u64,
}

/// Returns the path of an incarnation's history file.
pub fn file_of(dir: &Path, name: &str, incarnation: Incarnation) -> PathBuf {
    dir.join(format!("{name}.{}.{EXTENSION}", incarnation.number.0))
}

/// Extension of the files.
pub const EXTENSION: &str = "records";

/// Builds the first record of an incarnation's history.
pub fn header(incarnation: Incarnation, name: &str, delivery: Delivery) -> HistoryRecord {
    let unix_ms = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
    HistoryRecord::Incarnation {
        format: FORMAT,
        incarnation,
        name: name.to_string(),
        delivery: delivery.name().to_string(),
        unix_ms,
    }
}
