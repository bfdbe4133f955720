//! Reads the file `PLACE`, with which version 0.3.0 noticed copies. It counts until the file `WITNESS` exists.
//!
//! ```text
//!   born 1798761600123456789                  the creation time of the file EXTENT
//!   stamp 1798761800123456789                 the creation time of this file
//!   moved 00000000000004d2 1798761700000      the epoch of a replica
//!   check 1a2b3c4d                            the CRC-32C of all other lines
//! ```

use super::super::extent::EXTENT;
use super::super::witness_file::{Doubt, FileFacts, Lineage, Record};

pub(in crate::protocol::replicated_log) const PLACE: &str = "PLACE";

/// Returns the first record of `replica`, whose directory has a file with this content.
pub(in crate::protocol::replicated_log) fn read_place(bytes: &[u8], replica: u64, facts: &dyn FileFacts) -> Record {
    let whole = String::from_utf8_lossy(bytes);
    let is_intact = |(text, sum): &(&str, &str)| *sum == format!("{:08x}\n", crc32c::crc32c(text.as_bytes()));
    let (text, _) = whole.rsplit_once("check ").filter(is_intact).unwrap_or_default();
    let value = |name: &str| -> Option<u64> { text.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()) };
    let is_copy = value("born ") != facts.created(EXTENT)
        || value("stamp ").is_some_and(|stamp| Some(stamp) != facts.created(PLACE));
    let lineage = Lineage::new(value(&format!("moved {replica:016x} ")).unwrap_or(0));
    Record { replica, doubt: is_copy.then_some(Doubt::Copied), lineage, ..Record::default() }
}

#[cfg(test)]
#[test]
fn the_file_tells_the_epoch_and_shows_a_copy() {
    struct Created(u64, u64);
    impl FileFacts for Created {
        fn created(&self, name: &str) -> Option<u64> {
            Some(if name == EXTENT { self.0 } else { self.1 })
        }
    }
    let file = b"born 17\nmachine 4\nstamp 30\nmoved 00000000000004d2 9\ncheck 1b9cf3d4\n";
    let read = |bytes: &[u8], facts| {
        let record = read_place(bytes, 1234, &facts);
        (record.doubt.is_some(), record.lineage.epoch())
    };
    assert_eq!(read(file, Created(17, 30)), (false, 9));
    assert_eq!([read(file, Created(18, 30)), read(file, Created(17, 31))], [(true, 9); 2]);
    assert_eq!(read(&file[1..], Created(17, 30)), (true, 0));
}
