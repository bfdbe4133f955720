//! Frees the space of deleted records: reads the emptiest pack, so that the shelf can copy the rest and delete it. A pack
//! that has failed a read goes the same way, which finds all its bad records.

use super::disk::{Effects, Waiter};
use super::pack_reader::PackReader;
use super::shelf::Shelf;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

/// See the module.
#[derive(Default)]
pub(super) struct Compaction {
    reading: Option<PackReader>,
}

impl Compaction {
    /// Begins to read a pack, if one is worth it.
    pub(super) fn begin(&mut self, shelf: &Shelf, effects: &mut Effects) {
        if self.reading.is_none()
            && !shelf.is_compacting()
            && let Some((pack, bytes)) = shelf.packs().worth_compacting()
        {
            self.read(PackReader::new(pack, bytes), effects);
        }
    }

    fn read(&mut self, reader: PackReader, effects: &mut Effects) {
        effects.disk(reader.next_read(), Waiter::Compaction);
        self.reading = Some(reader);
    }

    pub(super) fn disk_done(&mut self, result: io::Result<Bytes>, shelf: &mut Shelf, effects: &mut Effects) {
        let Some(mut reader) = self.reading.take() else { return };
        let pack = reader.pack();
        let refusal = match reader.take(result) {
            Ok(false) => return self.read(reader, effects),
            Ok(true) => None,
            Err(error) if is_shortage(&error) => return shelf.packs_mut().postpone(pack),
            Err(error) => Some(error),
        };
        let read = || BTreeSet::from_iter(reader.records().map(|(place, _)| place));
        // The error may pass, and the gap may hold a last copy. So the pack stays until its chunks are replaced.
        match refusal.as_ref().or(reader.gap()).is_some_and(|error| shelf.pack_failed(pack, &read(), error)) {
            true => shelf.packs_mut().postpone(pack),
            false => shelf.compact(pack, reader.records()),
        }
    }
}

/// Returns whether a read has failed for lack of memory or descriptors, which says nothing about its file.
fn is_shortage(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
        || matches!(error.kind(), ErrorKind::OutOfMemory | ErrorKind::Interrupted | ErrorKind::WouldBlock)
}
