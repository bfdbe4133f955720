//! Frees the space of deleted records: reads the emptiest pack, so that the shelf can copy the rest and delete it.

use super::disk::{Effects, Waiter};
use super::packs::pack_path;
use super::record::scan;
use super::shelf::Shelf;
use crate::component::DiskOp;
use bytes::Bytes;
use std::io;

/// Bytes of one read. Other operations of the node's disk wait for it.
const READ_BYTES: u64 = 1 << 20;

/// See the module.
#[derive(Default)]
pub(super) struct Compaction {
    /// The pack that is being read, and its bytes so far.
    reading: Option<(u32, Vec<u8>)>,
}

impl Compaction {
    /// Begins to read a pack, if one is worth it.
    pub(super) fn begin(&mut self, shelf: &Shelf, effects: &mut Effects) {
        if self.reading.is_none()
            && !shelf.is_compacting()
            && let Some((pack, bytes)) = shelf.packs().worth_compacting()
        {
            self.read(pack, Vec::with_capacity(bytes as usize), effects);
        }
    }

    fn read(&mut self, pack: u32, bytes: Vec<u8>, effects: &mut Effects) {
        let read = DiskOp::Read { name: pack_path(pack), offset: bytes.len() as u64, bytes: READ_BYTES };
        effects.disk(read, Waiter::Compaction);
        self.reading = Some((pack, bytes));
    }

    /// After an error, the pack stays until the next attempt.
    pub(super) fn disk_done(&mut self, result: io::Result<Bytes>, shelf: &mut Shelf, effects: &mut Effects) {
        let (Some((pack, mut bytes)), Ok(more)) = (self.reading.take(), result) else { return };
        bytes.extend_from_slice(&more);
        if more.len() as u64 == READ_BYTES {
            return self.read(pack, bytes, effects);
        }
        shelf.compact(pack, scan(pack, &bytes));
    }
}
