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

use crate::base::id::Incarnation;
use crate::protocol::delivery::Delivery;
use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use thiserror::Error;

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

/// Interval at which the owner calls [`HistoryWriter::flush`] while records arrive. A killed incarnation loses about
/// this much of its history.
pub const FLUSH_EVERY: Duration = Duration::from_millis(20);

/// Flush interval while idle. The first records after a pause may wait this long.
pub const FLUSH_EVERY_IDLE: Duration = Duration::from_millis(100);

/// Buffer size, in bytes, at which `append` flushes automatically.
const BUFFER_BYTES: usize = 32 * 1024;

/// Writes the records of one incarnation.
///
/// The broadcasting thread and the callback threads write to the same history. The lock keeps the records in the
/// order of their events.
pub struct HistoryWriter {
    state: Mutex<WriterState>,
}

struct WriterState {
    file: File,
    buffer: Vec<u8>,
    failed: Option<io::ErrorKind>,
}

impl HistoryWriter {
    /// Creates the file. Fails if the file exists, because it then belongs to another incarnation.
    pub fn create(path: &Path, header: &HistoryRecord) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).open(path)?;
        let mut state = WriterState { file, buffer: Vec::new(), failed: None };
        state.append(header);
        state.flush();
        match state.failed {
            None => Ok(HistoryWriter { state: Mutex::new(state) }),
            Some(kind) => Err(kind.into()),
        }
    }

    /// Appends a record. Record a broadcast before sending it; otherwise its local delivery could be recorded first.
    pub fn append(&self, record: &HistoryRecord) {
        self.state().append(record);
    }

    /// Passes buffered records to the operating system, so that they survive a kill of this process. Returns whether
    /// any records were buffered.
    ///
    /// # Errors
    /// The first failure to write since the last call.
    pub fn flush(&self) -> io::Result<bool> {
        let mut state = self.state();
        let any = !state.buffer.is_empty();
        state.flush();
        state.failed.take().map_or(Ok(any), |kind| Err(kind.into()))
    }

    fn state(&self) -> MutexGuard<'_, WriterState> {
        // A poisoned lock is safe to use: a panic between two appends leaves only whole frames in the buffer.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Flushes the remaining records.
impl Drop for HistoryWriter {
    fn drop(&mut self) {
        if let Err(error) = self.flush() {
            log::error!("records are incomplete: {error}");
        }
    }
}

impl WriterState {
    fn append(&mut self, record: &HistoryRecord) {
        frame(&mut self.buffer, record);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        if let Err(error) = self.file.write_all(&self.buffer) {
            self.failed.get_or_insert(error.kind());
        }
        self.buffer.clear();
    }
}

/// Appends `record` as one frame.
fn frame(out: &mut Vec<u8>, record: &HistoryRecord) {
    let at = out.len();
    out.extend_from_slice(&[0; 8]);
    if let Err(error) = postcard::serialize_with_flavor(record, &mut *out) {
        log::error!("cannot serialize a record: {error}");
        out.truncate(at);
        return;
    }
    let body = at + 8;
    let length = u32::try_from(out.len() - body).expect("a record is far below 4 GiB");
    let crc = crc32c::crc32c(&out[body..]);
    out[at..at + 4].copy_from_slice(&length.to_le_bytes());
    out[at + 4..body].copy_from_slice(&crc.to_le_bytes());
}

/// How a file of records ends.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub enum HistoryEnd {
    /// The last record is complete.
    Whole,
    /// The last record is incomplete: the process was killed while writing.
    Torn,
}

/// Why a history cannot be read.
#[derive(Debug, Error)]
pub enum HistoryError {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file has a later format.
    #[error("written by a newer version (format {0}): use a newer program")]
    Newer(u16),
    /// A frame is corrupt.
    #[error("damaged at byte {at}: {what}")]
    Damaged {
        /// Byte offset of the frame.
        at: u64,
        /// Description of the defect.
        what: &'static str,
    },
}

/// Calls `each` for every complete record of `input`, in order.
///
/// # Errors
/// See [`HistoryError`]. All records before the error were passed to `each`.
pub fn read(mut input: impl Read, mut each: impl FnMut(HistoryRecord)) -> Result<HistoryEnd, HistoryError> {
    let mut body = Vec::new();
    let mut at = 0u64;
    loop {
        let mut head = [0; 8];
        match fill(&mut input, &mut head)? {
            0 => return Ok(HistoryEnd::Whole),
            8 => {}
            _ => return Ok(HistoryEnd::Torn),
        }
        let [l0, l1, l2, l3, c0, c1, c2, c3] = head;
        let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let crc = u32::from_le_bytes([c0, c1, c2, c3]);
        if length > RECORD_BYTES_MAX {
            return Err(HistoryError::Damaged { at, what: "invalid record length" });
        }
        body.resize(length, 0);
        if fill(&mut input, &mut body)? < length {
            return Ok(HistoryEnd::Torn);
        }
        if crc32c::crc32c(&body) != crc {
            return Err(HistoryError::Damaged { at, what: "a checksum that does not match" });
        }
        // Each format begins its first record with the variant 0 and the format's number.
        if let Ok((0, format)) = postcard::from_bytes::<(u32, u16)>(&body)
            && format > FORMAT
        {
            return Err(HistoryError::Newer(format));
        }
        match postcard::from_bytes(&body) {
            Ok(record) => each(record),
            Err(_) => return Err(HistoryError::Damaged { at, what: "unknown record format" }),
        }
        at += 8 + length as u64;
    }
}

/// Reads until `buffer` is full or the input ends. Returns the number of bytes read.
fn fill(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match input.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(n) => filled += n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;

    fn all(bytes: &[u8]) -> (Vec<HistoryRecord>, Result<HistoryEnd, HistoryError>) {
        let mut records = Vec::new();
        let tail = read(bytes, |record| records.push(record));
        (records, tail)
    }

    #[test]
    fn what_was_recorded_is_read_and_a_second_incarnation_never_appends() {
        let dir = std::env::temp_dir().join(format!("nodewright-records-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let incarnation = Incarnation::new(NodeId(7), 3);
        let path = file_of(&dir, "alpha", incarnation);
        let first = header(incarnation, "alpha", Delivery::UniformCausal);
        let recorder = HistoryWriter::create(&path, &first).unwrap();
        let delivered = DeliveryRecord { origin: incarnation, batch: 1, index: 0, payload: Some((incarnation, 1)) };
        for record in [HistoryRecord::Broadcast { n: 1 }, HistoryRecord::Delivered(delivered), HistoryRecord::End] {
            recorder.append(&record);
        }
        recorder.flush().unwrap();
        let (records, tail) = all(&std::fs::read(&path).unwrap());
        assert_eq!(
            records,
            [first.clone(), HistoryRecord::Broadcast { n: 1 }, HistoryRecord::Delivered(delivered), HistoryRecord::End]
        );
        assert_eq!(tail.unwrap(), HistoryEnd::Whole);
        assert!(HistoryWriter::create(&path, &first).is_err());
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn a_file_of_a_later_format_is_refused() {
        let (incarnation, text) = (Incarnation::new(NodeId(7), 3), String::new);
        let first =
            HistoryRecord::Incarnation { format: FORMAT + 1, incarnation, name: text(), delivery: text(), unix_ms: 0 };
        let mut bytes = Vec::new();
        frame(&mut bytes, &first);
        assert!(matches!(all(&bytes), (records, Err(HistoryError::Newer(2))) if records.is_empty()));
    }

    #[test]
    fn every_cut_is_a_torn_tail_and_every_flipped_bit_is_seen() {
        let mut bytes = Vec::new();
        let records: Vec<_> = (1..=3).map(|n| HistoryRecord::Broadcast { n }).collect();
        let mut ends = vec![0];
        for record in &records {
            frame(&mut bytes, record);
            ends.push(bytes.len());
        }
        for cut in 0..bytes.len() {
            let (read, tail) = all(&bytes[..cut]);
            let whole = ends.iter().filter(|end| **end <= cut).count() - 1;
            assert_eq!(read, records[..whole]);
            assert_eq!(tail.unwrap(), if ends.contains(&cut) { HistoryEnd::Whole } else { HistoryEnd::Torn });
        }
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let (read, tail) = all(&flipped);
            assert!(tail.is_err() || matches!(tail, Ok(HistoryEnd::Torn)) || read != records, "bit {bit} went unseen");
            assert!(read.len() < records.len() || read != records);
        }
    }
}
