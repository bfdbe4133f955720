//! Checks periodically that the file of each large chunk still exists with the right length. The chunk's record lies in
//! a pack, so the index alone would not notice that the file is lost.

use super::effects::{Effects, FOLDERS, Waiter, chunk_id, folder};
use super::record_store::RecordStore;
use crate::component::{DiskDone, DiskOp};
use crate::service::ring::ids::PartId;
use std::collections::BTreeSet;
use std::io;

/// Maintenance rounds between two checks. Each 100 files add a round, which bounds the share of the disk's time.
const INTERVAL_ROUNDS: usize = 30;

/// The running check. It lists one directory at a time, because all other disk operations wait for each listing.
#[derive(Default)]
pub(super) struct FileCheck {
    /// The number of the folder that is being listed.
    listing: Option<u64>,
    /// The large chunks whose files the running check has not found yet, with their lengths.
    unseen: BTreeSet<(PartId, u64)>,
    /// The rounds since the last check began, and the number of its files.
    rounds: usize,
    files: usize,
}

impl FileCheck {
    pub(super) fn is_running(&self) -> bool {
        self.listing.is_some()
    }

    pub(super) fn next_round(&mut self, records: &RecordStore, effects: &mut Effects) {
        self.rounds += 1;
        if self.rounds >= INTERVAL_ROUNDS + self.files / 100 {
            self.begin(records, effects);
        }
    }

    pub(super) fn begin(&mut self, records: &RecordStore, effects: &mut Effects) {
        if !self.is_running() {
            self.unseen = records.index().with_files().collect();
            (self.rounds, self.files) = (0, self.unseen.len());
            self.list(0, effects);
        }
    }

    fn list(&mut self, number: u64, effects: &mut Effects) {
        self.listing = (number < FOLDERS && !self.unseen.is_empty()).then_some(number);
        if self.is_running() {
            effects.disk(DiskOp::List { name: folder(number) }, Waiter::FileCheck);
        }
    }

    pub(super) fn disk_done(&mut self, result: io::Result<DiskDone>, records: &mut RecordStore, effects: &mut Effects) {
        let Some(number) = self.listing else { return };
        if let Ok(DiskDone::List(files)) = result {
            let found = files.iter().filter_map(|(name, bytes)| Some((chunk_id(name)?, *bytes)));
            found.for_each(|file| _ = self.unseen.remove(&file));
        }
        self.list(number + 1, effects);
        if !self.is_running() {
            // A repair tries to read the chunk before it replaces it. So a failed listing, which also ends here, loses
            // no copy.
            std::mem::take(&mut self.unseen).into_iter().for_each(|(id, _)| records.set_unreadable(id));
        }
    }
}
