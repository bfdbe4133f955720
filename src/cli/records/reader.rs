//! Reads the history of an incarnation, up to its last complete record.

use super::{FORMAT, HistoryRecord, RECORD_BYTES_MAX};
use std::io::{self, Read};
use thiserror::Error;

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
    use super::super::writer::frame;
    use super::*;
    use crate::base::id::{Incarnation, NodeId};
    use crate::cli::records::{DeliveryRecord, HistoryWriter, file_of, header};
    use crate::protocol::delivery::Delivery;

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
