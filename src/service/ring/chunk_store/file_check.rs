//! Looks whether the file of each large chunk still exists at its length. The record in a pack outlives the loss of that file.

use super::disk::{Effects, FOLDERS, Waiter, chunk_id, folder};
use super::shelf::Shelf;
use crate::component::{DiskDone, DiskOp};
use crate::service::ring::ids::PartId;
use std::collections::BTreeSet;
use std::io;

/// Rounds of chores between two checks. Each hundred files add a round, which bounds the share of the disk's time.
const REST_ROUNDS: usize = 30;

/// See the module. Lists one folder at a time, because other operations of the disk wait for each list.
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

    pub(super) fn next_round(&mut self, shelf: &Shelf, effects: &mut Effects) {
        self.rounds += 1;
        if self.rounds >= REST_ROUNDS + self.files / 100 {
            self.begin(shelf, effects);
        }
    }

    pub(super) fn begin(&mut self, shelf: &Shelf, effects: &mut Effects) {
        if !self.is_running() {
            self.unseen = shelf.index().with_files().collect();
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

    pub(super) fn disk_done(&mut self, result: io::Result<DiskDone>, shelf: &mut Shelf, effects: &mut Effects) {
        let Some(number) = self.listing else { return };
        if let Ok(DiskDone::List(files)) = result {
            let found = files.iter().filter_map(|(name, bytes)| Some((chunk_id(name)?, *bytes)));
            found.for_each(|file| _ = self.unseen.remove(&file));
        }
        self.list(number + 1, effects);
        if !self.is_running() {
            // The repair reads such a chunk first, so a failed list costs no copy.
            std::mem::take(&mut self.unseen).into_iter().for_each(|(id, _)| shelf.set_unreadable(id));
        }
    }
}
