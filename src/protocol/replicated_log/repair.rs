//! Replaces a replica that has lost synced data, or that runs on an outdated copy, by a new replica on the same node.
//! The old one may have forgotten votes or entries that it has acknowledged, so it must never vote again.
//!
//! ```text
//!   ask the old group to add a new replica id -> its leader sends to that id -> move the files aside -> restart
//! ```
//!
//! The leader's message proves that the others have committed the change without this node. Until then no file changes,
//! because `cluster recover` may need them. No file is ever deleted.
//!
//! A new group needs all its voters. So a replica that is damaged before it has a group cannot wait for one. It moves
//! its files aside once half of the voters say that they have no group either.

use super::extent::{EXTENT, Extent};
use super::group::Group;
use super::load_directory::{Damage, SNAPSHOTS};
use super::marker_files::{FORMAT, IDENTITY, LIMITS, write_identity};
use super::signal::{Halt, Host};
use super::{DAMAGED, NAME, wal};
use crate::base::error::Fault;
use crate::component::{Context, DiskDone, DiskOp};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};

/// A repair in progress.
pub(super) struct Repair {
    damage: Damage,
    /// The id of the new replica.
    replica: u64,
    /// Whether the sync of the old extent is under way.
    is_syncing: bool,
    /// The remaining operations, once the files are being moved.
    steps: Option<VecDeque<DiskOp>>,
}

impl Repair {
    pub(super) fn new(damage: Damage, cx: &mut Context<'_, impl Host>) -> Self {
        // Sync the extent, which is the proof of the damage. If a power cut undid its last write, the next start would
        // take the lost data for a torn write.
        cx.disk(DiskOp::Sync { name: EXTENT.into() });
        Repair { damage, replica: cx.rng().u64(1..), is_syncing: true, steps: None }
    }

    pub(super) fn group(&self) -> Option<u64> {
        self.damage.group
    }

    /// Returns whether an operation is under way. Once files are being moved, that stays true.
    pub(super) fn uses_disk(&self) -> bool {
        self.is_syncing || self.steps.is_some()
    }

    /// Repeats the request for the new replica.
    pub(super) fn ask(&mut self, round: u64, peers: &Group, cx: &mut Context<'_, impl Host>) {
        peers.request_hellos(round, cx);
        peers.ask_to_join(self.replica, self.damage.group, cx);
        if self.damage.is_blank() && peers.is_unfounded(cx) {
            self.move_aside(None, cx);
        }
    }

    /// Returns the folder for the damaged files.
    fn aside(&self) -> String {
        format!("{DAMAGED}/{:016x}", self.damage.replica.unwrap_or(self.replica))
    }

    /// Handles a message that the engine of a member of `group` has sent to the replica `to`.
    pub(super) fn addressed(&mut self, group: u64, to: u64, cx: &mut Context<'_, impl Host>) {
        if to == self.replica {
            self.move_aside(Some(group), cx);
        }
    }

    /// Begins to prepare the directory for the new replica, as a member of `group`.
    fn move_aside(&mut self, group: Option<u64>, cx: &mut Context<'_, impl Host>) {
        if self.uses_disk() {
            return;
        }
        // Write `EXTENT` first and `IDENTITY` last. After a crash in between, they name different replicas, which
        // starts the repair again.
        cx.disk(Extent::new(self.replica, group).create());
        let (aside, node) = (self.aside(), cx.me().node);
        let mut steps = VecDeque::new();
        steps.extend(self.damage.replica.map(|old| write_identity(&format!("{aside}/{IDENTITY}"), node, old)));
        let files = self.damage.files.iter().map(String::as_str).chain([FORMAT, LIMITS]);
        steps.extend(files.map(|file| DiskOp::Rename { from: file.into(), to: format!("{aside}/{file}") }));
        let folders = [wal::DIR, SNAPSHOTS].into_iter().flat_map(|it| [format!("{aside}/{it}"), it.into()]);
        steps.extend(folders.chain([aside.clone()]).map(|name| DiskOp::SyncDir { name }));
        steps.push_back(write_identity(IDENTITY, node, self.replica));
        self.steps = Some(steps);
    }

    /// Performs the next operation.
    ///
    /// # Errors
    /// The node must restart, because the disk has failed or because the directory is ready for the new replica.
    pub(super) fn disk_done(
        &mut self,
        result: io::Result<DiskDone>,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Halt> {
        if std::mem::take(&mut self.is_syncing) {
            return Ok(()); // the extent may be the damaged file, so its failure must not prevent the repair
        }
        match result {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => _ = other?,
        }
        let Some(step) = self.steps.as_mut().and_then(VecDeque::pop_front) else {
            let effect: &str = match (self.damage.is_copy, self.damage.is_blank()) {
                (true, _) => "its directory may lack writes, so the node starts a new replica with their data. The old",
                (_, true) => {
                    "its replica was damaged before it held any data, and the node now starts a new one. Check this \
                     disk. The damaged"
                }
                (_, false) => {
                    "they have replaced its damaged replica, and the node now copies their data. Check this disk. The \
                     damaged"
                }
            };
            return Err(Halt::Fault(Fault::Excluded(format!(
                "{effect} files are in {NAME}/{}, and may be deleted once the node is healthy",
                self.aside()
            ))));
        };
        cx.disk(step);
        Ok(())
    }
}
