//! Compaction: rewrites `parts.log` when most of its records are outdated.
//!
//! Records are appended for every change, so without this the log would grow with the number
//! of changes instead of the number of parts.

use super::component::{Cx, PartStore};
use super::operations::{AfterDisk, AfterLogSync};
use super::part_index::{LOG, PartIndex};
use crate::component::{DiskOp, Token};
use crate::error::Fault;
use bytes::Bytes;
use std::io::{self, ErrorKind};

/// A log shorter than this is never compacted, in bytes.
const SMALL_BYTES: u64 = 128 << 10;

/// The length of `parts.log`, and the length that triggers the next compaction.
#[derive(Default)]
pub(super) struct LogSize {
    bytes: u64,
    limit: u64,
}

impl LogSize {
    /// Returns the state after a compaction. The log may double before the next compaction.
    pub(super) fn compact(bytes: u64) -> Self {
        LogSize { bytes, limit: 2 * bytes + SMALL_BYTES }
    }
}

impl PartStore {
    /// Appends the pending records without syncing them.
    pub(super) fn append_records(&mut self, cx: Cx<'_, '_>) -> Token {
        let bytes = Bytes::from(std::mem::take(&mut self.records));
        self.log_size.bytes += bytes.len() as u64;
        cx.disk(DiskOp::Append { name: LOG.into(), bytes })
    }

    /// Starts a compaction if the log is long enough. Pending records stay in memory until it has finished.
    /// Other records may be appended meanwhile, because the disk executes operations in order.
    pub(super) fn compacts(&mut self, cx: Cx<'_, '_>) -> bool {
        if self.log_size.bytes < self.log_size.limit {
            return false;
        }
        let mut records = self.shelf.records();
        // Some parts have records in the log but are not in the part index yet: their write or sync is still pending.
        let written =
            self.work.values().filter_map(|then| if let AfterDisk::Written(all) = then { Some(all) } else { None });
        let waiting =
            self.waiting.iter().filter_map(|work| if let AfterLogSync::Staged(one) = work { Some(one) } else { None });
        for sealed in written.flatten().chain(waiting) {
            records.extend(PartIndex::staged(sealed.id, sealed.part()));
        }
        for work in &self.waiting {
            if let AfterLogSync::Found(found) = work {
                records.extend(found.records());
            }
        }
        let mut log = Vec::new();
        records.iter().for_each(|record| record.put(&mut log));
        let size = LogSize::compact(log.len() as u64);
        let token = cx.disk(DiskOp::Replace { name: LOG.into(), bytes: log.into() });
        self.work.insert(token, AfterDisk::Compacted(std::mem::replace(&mut self.log_size, size)));
        self.syncing = true;
        true
    }

    /// Handles the end of a compaction. If the disk is full, the old log stays in use and may double.
    ///
    /// # Errors
    /// The disk failed.
    pub(super) fn compacted(&mut self, before: &LogSize, result: io::Result<()>, cx: Cx<'_, '_>) -> Result<(), Fault> {
        self.syncing = false;
        match result {
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                self.log_size = LogSize::compact(before.bytes);
                // After a crash, the directory must contain the same log file that is appended to now.
                self.run_or_fail(DiskOp::SyncDir { name: String::new() }, cx);
                Ok(())
            }
            result => {
                result.map_err(|error| Fault::Broken(format!("the part store's log cannot be compacted: {error}")))
            }
        }
    }
}
