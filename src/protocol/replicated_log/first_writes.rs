//! The writes with which a replica starts: its marker files, a snapshot whose durability is uncertain, and then its
//! log.

use super::config::Config;
use super::load_directory::snapshot_name;
use super::persist_queue::PersistQueue;
use super::pieces::Pieces;
use super::signal::Host;
use super::snapshot::{self, Encoder};
use super::snapshots::{SnapshotFile, remove_unfinished};
use super::wal::Start;
use super::wire::SnapshotMeta;
use crate::component::{Context, DiskDone, DiskOp, Token};
use std::io::{self, ErrorKind};

/// Collects these writes. The log submits them in one batch, except for a large snapshot, which is written beforehand.
pub(super) struct FirstWrites {
    before_log: Vec<DiskOp>,
    start: Start,
    /// The segments to remove afterwards.
    dead: Vec<u64>,
    /// A large snapshot, with the operation that is under way.
    large: Option<(SnapshotMeta, Pieces, Token, SnapshotFile)>,
}

impl FirstWrites {
    pub(super) fn new(before_log: Vec<DiskOp>, start: Start, dead: Vec<u64>) -> Self {
        FirstWrites { before_log, start, dead, large: None }
    }

    /// Adds operations that precede the snapshot and the log.
    pub(super) fn add(&mut self, operations: impl IntoIterator<Item = DiskOp>) {
        self.before_log.extend(operations);
    }

    /// Adds a snapshot. A large one is written piece by piece, from now on.
    pub(super) fn add_snapshot(
        &mut self,
        meta: SnapshotMeta,
        state: Pieces,
        config: &Config,
        cx: &mut Context<'_, impl Host>,
    ) {
        if state.len() as u64 <= config.snapshot_bytes {
            self.add_whole(&meta, state);
        } else if !config.only_reads() {
            let steps = SnapshotFile::new(meta.index, self.before_log.clone(), Encoder::new(&meta, state.clone()));
            self.large = Some((meta, state, cx.disk(remove_unfinished()), steps));
        }
    }

    fn add_whole(&mut self, meta: &SnapshotMeta, state: Pieces) {
        self.before_log.push(DiskOp::Replace { name: snapshot_name(meta.index), bytes: snapshot::encode(meta, state) });
    }

    /// Returns whether the log can perform the rest.
    pub(super) fn is_ready(&self) -> bool {
        self.large.is_none()
    }

    /// Passes the remaining writes to the log.
    pub(super) fn start(self, log: &mut PersistQueue, cx: &mut Context<'_, impl Host>) {
        log.start(self.before_log, self.start, self.dead, cx);
    }

    /// Continues after a disk operation.
    ///
    /// # Errors
    /// The disk failed for another reason than lack of space.
    pub(super) fn disk_done(
        &mut self,
        token: Token,
        result: io::Result<DiskDone>,
        cx: &mut Context<'_, impl Host>,
    ) -> io::Result<()> {
        let Some((meta, state, _, mut steps)) = self.large.take_if(|large| large.2 == token) else { return Ok(()) };
        // There is no space for a temporary file beside the snapshot. Fall back to `DiskOp::Replace`, which can rewrite
        // a file with equal content in place.
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::StorageFull) {
            self.before_log.insert(0, remove_unfinished());
            self.add_whole(&meta, state);
            return Ok(());
        }
        result?;
        match steps.next() {
            Some(step) => self.large = Some((meta, state, cx.disk(step), steps)),
            None => self.before_log.clear(),
        }
        Ok(())
    }
}
