//! Reads a whole pack. A bad sector costs only the records near it.

use super::packs::pack_path;
use super::record::{Place, Record, scan};
use crate::component::{DiskOp, is_damage};
use bytes::Bytes;
use std::io::{self, ErrorKind};

/// Bytes of one read. Other operations of the node's disk wait for it.
const READ_BYTES: usize = 1 << 20;
/// The same after an I/O error.
const CAREFUL_BYTES: usize = 16 << 10;

/// See the module.
#[derive(Default)]
pub(super) struct PackReader {
    pack: u32,
    length: usize,
    /// Zeros stand for the bytes that cannot be read.
    bytes: Vec<u8>,
    /// The end of the long read that has failed.
    careful_until: usize,
    is_repeating: bool,
    gap: Option<io::Error>,
}

impl PackReader {
    pub(super) fn new(pack: u32, length: u32) -> Self {
        PackReader { pack, length: length as usize, ..PackReader::default() }
    }

    pub(super) fn pack(&self) -> u32 {
        self.pack
    }

    /// Returns the error for which some bytes were left out.
    pub(super) fn gap(&self) -> Option<&io::Error> {
        self.gap.as_ref()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (Place, Record)> {
        scan(self.pack, &self.bytes)
    }

    fn next_end(&self) -> usize {
        let start = self.bytes.len();
        self.length.min(start + if start < self.careful_until { CAREFUL_BYTES } else { READ_BYTES })
    }

    pub(super) fn next_read(&self) -> DiskOp {
        let offset = self.bytes.len() as u64;
        DiskOp::Read { name: pack_path(self.pack), offset, bytes: self.next_end() as u64 - offset }
    }

    /// Takes the result of [`PackReader::next_read`]. Returns whether the pack has ended.
    ///
    /// # Errors
    /// The read has failed for a cause outside the file, such as a lack of descriptors.
    pub(super) fn take(&mut self, result: io::Result<Bytes>) -> io::Result<bool> {
        let (end, was_repeated) = (self.next_end(), std::mem::take(&mut self.is_repeating));
        match result {
            Ok(more) => {
                self.bytes.extend_from_slice(&more);
                if self.bytes.len() < end {
                    return Ok(true);
                }
            }
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(true),
            Err(error) if !is_damage(&error) => return Err(error),
            Err(_) if self.bytes.len() >= self.careful_until => self.careful_until = end,
            Err(_) if !was_repeated => self.is_repeating = true,
            Err(error) => {
                self.bytes.resize(end, 0);
                self.gap = Some(error);
            }
        }
        Ok(self.bytes.len() >= self.length)
    }
}
