//! Group sync: parts are acknowledged once they are written, and synced soon afterwards.
//! Many parts share one sync of their directories and of the log.

use super::super::durability::GROUP_TIMEOUT;
use super::super::part_log::PartId;
use super::component::{Cx, PartStore, Timer};
use super::operations::{AfterDisk, SealedPart};
use super::part_index::{LOG, directory};
use crate::component::DiskOp;
use std::collections::BTreeSet;

/// See [the module](self).
#[derive(Default)]
pub(super) struct GroupSync {
    /// Parts that are already renamed. Their records are part of the next log write.
    pub(super) written: Vec<SealedPart>,
    /// Parts that are acknowledged but not synced. The timer runs while this set has entries.
    unsynced: BTreeSet<PartId>,
}

impl PartStore {
    /// Appends the records of parts that are acknowledged without a sync. The log is written in order, so any later
    /// sync covers these records too.
    pub(super) fn append_written(&mut self, cx: Cx<'_, '_>) {
        if self.group.written.is_empty() {
            return;
        }
        let token = self.append_records(cx);
        self.work.insert(token, AfterDisk::Written(std::mem::take(&mut self.group.written)));
    }

    /// Schedules the part for the next group sync, which starts within [`GROUP_TIMEOUT`].
    pub(super) fn group_later(&mut self, id: PartId, cx: Cx<'_, '_>) {
        if self.group.unsynced.is_empty() {
            cx.set_timer(Timer::Group, GROUP_TIMEOUT);
        }
        self.group.unsynced.insert(id);
    }

    /// Syncs all unsynced parts in their current folders.
    pub(super) fn sync_group(&mut self, cx: Cx<'_, '_>) {
        let all = std::mem::take(&mut self.group.unsynced);
        if planted!(self.mutant, GroupForgotten) {
            return;
        }
        let mut directories = BTreeSet::new();
        for id in all {
            // A deleted part needs no sync.
            let Some(part) = self.shelf.parts.get(&id) else { continue };
            directories.insert(directory(part.place));
            let token = cx.disk(DiskOp::Sync { name: part.file(id, part.place) });
            self.work.insert(token, AfterDisk::Synced);
        }
        for name in directories {
            self.run_or_fail(DiskOp::SyncDir { name: name.into() }, cx);
        }
        self.run_or_fail(DiskOp::Sync { name: LOG.into() }, cx);
    }
}
