//! The component: its settings, its state, and the start of a node.

use super::super::part_log::{PartId, PartLocation};
use super::ballast::Ballast;
use super::call::{
    Abort, CommitPush, Contents, Files, Find, GiveUp, Has, Inventory, PartCallError, PartInfo, Prepare, Purge, Read,
    Retire, Scrub, ScrubResult, Seal, StoredPartInfo, WritePart,
};
use super::compact::LogSize;
use super::group::GroupSync;
use super::operations::{AfterDisk, AfterLogSync, PartWrite};
use super::part_index::{LOG, PartIndex};
use super::recovery::{Recovery, RecoveryAction};
use super::unlisted::Unlisted;
use crate::component::{Call, Context, DiskDone, Input, Inspection, Manifest, NetComponent, RestartPolicy, Token};
use crate::error::Fault;
use crate::event::Event;
use std::collections::BTreeMap;
use std::io;

/// The component's name.
pub const NAME: &str = "ring_holder";

/// Event: the part store has read its directory at startup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartStoreRecovered {
    /// Number of complete parts.
    pub parts: usize,
    /// Number of parts that are in the log but missing from the disk.
    pub lost: usize,
    /// Number of damaged ranges in the log.
    pub damaged: u64,
}

impl Event for PartStoreRecovered {
    const NAME: &'static str = "ring_holder.recovered";
}

/// The component's timers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timer {
    /// Syncs the parts that wait for a group sync.
    Group,
    /// Tries to create the ballast file again.
    Ballast,
}

/// A planted bug, that tests must catch.
#[cfg(feature = "lab")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// A part is acknowledged before it is synced.
    AckBeforeSync,
    /// A part is called whole whatever was written.
    RelabelsEmpty,
    /// The log is written, not synced.
    LogUnsynced,
    /// The directory is not synced.
    NoDirectorySync,
    /// What is to be synced soon is never.
    GroupForgotten,
    /// The older content does not make way.
    Overwrites,
}

/// The component that stores parts on one node's disk. See [the module](super).
#[derive(Default)]
pub struct PartStore {
    #[cfg(feature = "lab")]
    pub(super) mutant: Option<Mutant>,
    boot: Option<Recovery>,
    /// Number of disk operations that remain until the recovery is complete.
    settling: usize,
    serves: bool,
    /// Parts whose path is occupied by a directory.
    pub(super) blocked: std::collections::BTreeSet<PartId>,
    pub(super) shelf: PartIndex,
    pub(super) unlisted: Unlisted,
    pub(super) growing: BTreeMap<PartId, PartWrite>,
    pub(super) work: BTreeMap<Token, AfterDisk>,
    /// Records for the next write of the log. `waiting` stores the work that follows their sync.
    pub(super) records: Vec<u8>,
    pub(super) waiting: Vec<AfterLogSync>,
    pub(super) syncing: bool,
    pub(super) log_size: LogSize,
    /// Parts that are acknowledged before they are synced.
    pub(super) group: GroupSync,
    pub(super) ballast: Ballast,
}

pub(super) type Cx<'a, 'b> = &'a mut Context<'b, PartStore>;

impl PartStore {
    /// Creates a part store that reserves `bytes` bytes for deletions on a full disk.
    pub fn with_ballast(bytes: u64) -> Self {
        PartStore { ballast: Ballast { bytes, ..Ballast::default() }, ..PartStore::default() }
    }

    /// With a planted bug.
    #[cfg(feature = "lab")]
    pub fn planted(mutant: Option<Mutant>) -> Self {
        PartStore { mutant, ..PartStore::default() }
    }

    fn booting(&mut self, result: io::Result<DiskDone>, cx: Cx<'_, '_>) -> Result<(), Fault> {
        let broken = |error: io::Error| Fault::Broken(format!("cannot read the part store's directory: {error}"));
        if self.settling > 0 {
            result.map_err(broken)?;
            self.settling -= 1;
            self.serves = self.settling == 0;
            if self.serves {
                self.make_ballast(cx);
            }
            return Ok(());
        }
        let Some(boot) = &mut self.boot else { return Ok(()) };
        match boot.done(result).map_err(broken)? {
            RecoveryAction::Ask(op) => _ = cx.disk(op),
            RecoveryAction::Newer(at) => {
                return Err(Fault::Stop(format!(
                    "{LOG} was written by a newer version (see the record at byte {at}): use a newer program; no stored \
                     file was changed"
                )));
            }
            RecoveryAction::Done(booted) => {
                self.boot = None;
                let (parts, lost, damaged) = (booted.shelf.parts.len(), booted.lost.len(), booted.scanned.damaged);
                if lost > 0 || damaged > 0 {
                    log::warn!(target: "nodewright::ring_holder", "{}: {lost} parts are lost, the log is damaged in {damaged} places", cx.me());
                }
                self.shelf = booted.shelf;
                self.blocked = booted.blocked;
                self.unlisted = booted.unlisted;
                self.log_size = LogSize::compact(booted.log_bytes);
                let ops: Vec<_> = self.ballast.before_boot().into_iter().chain(booted.ops).collect();
                self.settling = ops.len();
                ops.into_iter().for_each(|op| _ = cx.disk(op));
                cx.publish(PartStoreRecovered { parts, lost, damaged });
            }
        }
        Ok(())
    }
}

/// Declares the reply type of each call.
macro_rules! replies {
    ($($question:ty => $reply:ty,)*) => {$(
        impl Call for $question {
            type To = PartStore;
            type Reply = $reply;
            type Error = PartCallError;
        }
    )*};
}

replies! {
    Prepare => (),
    WritePart => (),
    Seal => (),
    CommitPush => u16,
    Abort => (),
    Retire => (),
    Purge => (),
    GiveUp => (),
    Inventory => Vec<StoredPartInfo>,
    Files => Vec<super::super::manifest::FileManifest>,
    Contents => Vec<super::super::manifest::FileManifest>,
    Find => (),
    Has => PartInfo,
    Read => bytes::Bytes,
    Scrub => ScrubResult,
}

impl NetComponent for PartStore {
    const NAME: &'static str = NAME;
    type Message = ();
    type Signal = Timer;

    fn manifest(&self) -> Manifest {
        Manifest {
            provides: vec![NAME],
            restart_policy: RestartPolicy::RestartNode,
            uses_node_directory: true,
            guarantee: "an acknowledged part survives every crash; it appears under its file's name only after its \
                        push was committed",
            ..Manifest::new(NAME)
        }
    }

    /// Calls wait until the directory is read.
    fn is_ready(&self) -> bool {
        self.serves
    }

    fn handle(&mut self, input: Input<'_, Self>, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        match input {
            Input::Started(_) => {
                let (boot, first) = Recovery::begin();
                self.boot = Some(boot);
                cx.disk(first);
            }
            Input::Disk { result, .. } if !self.serves => self.booting(result, cx)?,
            Input::Disk { token, result } => self.done(token, result, cx)?,
            Input::Signal(Timer::Group) => self.sync_group(cx),
            Input::Signal(Timer::Ballast) => self.make_ballast(cx),
            _ => {}
        }
        Ok(())
    }

    fn flush(&mut self, cx: &mut Context<'_, Self>) -> Result<(), Fault> {
        self.append_written(cx);
        self.write_log(cx);
        Ok(())
    }

    fn inspect(&self, into: &mut Inspection) {
        into.row("parts", format!("{}, being written {}", self.shelf.parts.len(), self.growing.len()));
        into.row(
            "staged",
            self.growing.len() + self.shelf.stock().iter().filter(|it| it.place == PartLocation::Stage).count(),
        );
        into.row("disk full", self.ballast.is_gone());
        into.row("quarantine", format!("{}", self.shelf.quarantined.len()));
    }
}
