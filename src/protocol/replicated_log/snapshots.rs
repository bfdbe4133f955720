//! The snapshot files of a replica: when a snapshot is due, how it is written, and which files stay.
//!
//! A snapshot is due after [`Config::snapshot_bytes`] of entries, or after half the size of the last snapshot if that is
//! more. So snapshots write at most about twice the bytes of the log, whatever the size of the state.
//!
//! No snapshot stays in memory. The encoded state is freed while it is written, and peers get the file.

use super::config::Config;
use super::engine::Engine;
use super::load_directory::{SNAPSHOTS, UNFINISHED, snapshot_name};
use super::marker_files::DirectoryMarkers;
use super::pieces::Pieces;
use super::signal::{Host, Signal};
use super::snapshot::Encoder;
use super::snapshot_transfer::SnapshotTransfers;
use super::state::ReplicatedState;
use super::wire::{SnapshotMeta, WireEntry};
use crate::base::error::Fault;
use crate::component::{Context, DiskDone, DiskOp, Token};
use std::collections::VecDeque;
use std::io;

/// The snapshot files on the disk, and the snapshot that is being written.
pub(super) struct Snapshots {
    config: Config,
    /// The index of the newest durable snapshot.
    newest: u64,
    /// The number of snapshots that have become durable.
    written: u64,
    /// Snapshots on the disk, the oldest first.
    files: Vec<u64>,
    /// The job that encodes a snapshot on the worker pool.
    encoding: Option<(Token, SnapshotMeta)>,
    writing: Option<PendingSnapshot>,
    /// Bytes of the entries that were applied since the last snapshot.
    applied_bytes: u64,
    /// The size of the state in the last snapshot.
    state_bytes: u64,
    /// The estimated size of the state at the last snapshot, and now. See [`ReplicatedState::estimated_bytes`].
    estimates: Option<(u64, u64)>,
    is_requested: bool,
    is_compaction_due: bool,
    /// Whether an *ordinary* snapshot may start: one that, unlike a compaction, keeps the previous snapshot and the log
    /// after it.
    allows_ordinary: bool,
    /// Writes that must be durable before the next snapshot.
    guards: Vec<DiskOp>,
    /// Set while a file is damaged. Holds the writes that repair damaged marker files.
    repairs: Option<Vec<DiskOp>>,
    /// What to do once the snapshot that this replica is taking of its own state is durable.
    then: AfterSnapshot,
}

struct PendingSnapshot {
    token: Token,
    /// The next disk operations; `None` if the disk had no space for the snapshot.
    steps: Option<SnapshotFile>,
    /// All bytes of an adopted snapshot, or of one that repairs damage, for a retry if the disk has no space. An
    /// ordinary snapshot or a compaction is taken anew instead.
    again: Option<Encoder>,
    meta: SnapshotMeta,
    then: AfterSnapshot,
}

/// The action to take once a snapshot is durable.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum AfterSnapshot {
    /// Delete old log entries.
    Truncate,
    /// Also delete the previous snapshot and its entries, because the disk lacks space.
    Compact,
    /// Write the rest of the log anew, because a file was damaged.
    Rewrite,
    /// Start a new log after the snapshot.
    Restart,
    /// The log of a new group may be written.
    Begin,
}

/// A snapshot that has become durable.
pub(super) struct DurableSnapshot {
    pub(super) meta: SnapshotMeta,
    pub(super) then: AfterSnapshot,
    /// The entries up to this index are no longer needed.
    pub(super) obsolete: u64,
}

impl Snapshots {
    /// `state_bytes` is the size of the state in the snapshot `newest`. `applied_bytes` of entries were applied since.
    pub(super) fn new(config: Config, newest: u64, state_bytes: u64, applied_bytes: u64, files: Vec<u64>) -> Self {
        let (encoding, writing, guards) = (None, None, Vec::new());
        Snapshots {
            config,
            newest,
            written: 0,
            files,
            encoding,
            writing,
            applied_bytes,
            state_bytes,
            estimates: None,
            is_requested: false,
            is_compaction_due: false,
            allows_ordinary: true,
            guards,
            repairs: None,
            then: AfterSnapshot::Truncate,
        }
    }

    /// Returns the bytes of entries between two snapshots.
    pub(super) fn interval(&self) -> u64 {
        self.config.snapshot_bytes.max(self.state_bytes / 2)
    }

    /// Returns the size to which the entry cache is trimmed between the rare snapshots of a large state. `None` if
    /// snapshots are frequent enough to bound the cache by themselves.
    pub(super) fn cache_limit(&self) -> Option<u64> {
        (self.interval() > self.config.snapshot_bytes).then(|| 2 * self.config.snapshot_bytes)
    }

    /// Returns how many bytes of entries may stay in memory for a follower that [catches
    /// up](super::snapshot_transfer::CatchUps).
    pub(super) fn catch_up_limit(&self) -> u64 {
        self.config.snapshot_bytes + self.interval() + self.state_bytes
    }

    pub(super) fn written(&self) -> u64 {
        self.written
    }

    pub(super) fn newest(&self) -> u64 {
        self.newest
    }

    /// Returns the size of the state when it was last encoded.
    pub(super) fn state_bytes(&self) -> u64 {
        self.state_bytes
    }

    /// Estimates the space that the next snapshot needs.
    pub(super) fn expected_bytes(&self) -> u64 {
        let growth = self.estimates.map_or(0, |(before, now)| now.saturating_sub(before));
        self.applied_bytes.max(growth) + self.state_bytes
    }

    fn is_writing(&self) -> bool {
        self.writing.as_ref().is_some_and(|it| it.steps.is_some())
    }

    /// Returns whether the disk has refused the last snapshot.
    pub(super) fn lacks_room(&self) -> bool {
        self.writing.is_some() && !self.is_writing()
    }

    /// Makes a snapshot due that replaces all earlier files. If the disk had no space for a leader's snapshot, that one
    /// is retried first.
    pub(super) fn compact(&mut self, cx: &mut Context<'_, impl Host>) {
        self.write_again(cx);
        self.is_compaction_due = true;
    }

    /// While the disk lacks space, compactions take the place of ordinary snapshots.
    pub(super) fn allow_ordinary(&mut self, is_allowed: bool) {
        self.allows_ordinary = is_allowed;
    }

    pub(super) fn is_writing_ordinary(&self) -> bool {
        !self.lacks_room() && self.is_under_way(AfterSnapshot::Truncate)
    }

    pub(super) fn is_compacting(&self) -> bool {
        !self.lacks_room() && (self.is_compaction_due || self.is_under_way(AfterSnapshot::Compact))
    }

    pub(super) fn is_repairing(&self) -> bool {
        self.repairs.is_some() || self.is_under_way(AfterSnapshot::Rewrite)
    }

    fn is_under_way(&self, then: AfterSnapshot) -> bool {
        self.encoding.is_some() && self.then == then || self.writing.as_ref().is_some_and(|it| it.then == then)
    }

    /// Counts an applied entry.
    pub(super) fn count(&mut self, entry: &WireEntry) {
        self.applied_bytes += entry.memory();
    }

    /// Makes a snapshot due, for example because the rules have changed.
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Makes a snapshot due that replaces damaged files. If the damaged file is `FORMAT`, `IDENTITY` or `EXTENT`,
    /// `write` is the operation that rewrites it.
    pub(super) fn repair(&mut self, write: Option<DiskOp>) {
        let repairs = self.repairs.get_or_insert_default();
        repairs.extend(write.filter(|write| !repairs.contains(write)));
    }

    /// Takes a snapshot if enough entries were applied, if a follower needs a newer one, or if a snapshot, a compaction
    /// or a repair was requested.
    pub(super) fn take_if_due(
        &mut self,
        state: &ReplicatedState,
        engine: &Engine,
        markers: &DirectoryMarkers,
        cx: &mut Context<'_, impl Host>,
    ) {
        let estimate = state.estimated_bytes();
        self.estimates.get_or_insert((estimate, estimate)).1 = estimate;
        if self.writing.is_some() || self.encoding.is_some() || state.is_undecided() {
            return; // includes a leader's snapshot that is being written
        }
        if self.config.only_reads() || !self.allows_ordinary && !self.is_compaction_due && self.repairs.is_none() {
            return;
        }
        let wanted = engine.store().wants_snapshot() && state.applied > self.newest || self.is_compaction_due;
        if self.applied_bytes < self.interval() && !wanted && !self.is_requested && self.repairs.is_none() {
            return;
        }
        let Some(term) = engine.term_at(state.applied) else { return };
        let meta = SnapshotMeta { index: state.applied, term, conf: state.conf.clone() };
        (self.applied_bytes, self.estimates, self.is_requested) = (0, Some((estimate, estimate)), false);
        self.then = match self.repairs {
            Some(_) => AfterSnapshot::Rewrite,
            None if std::mem::take(&mut self.is_compaction_due) => AfterSnapshot::Compact,
            None => AfterSnapshot::Truncate,
        };
        self.guards = self.repairs.take().into_iter().flatten().chain(markers.guard(state)).collect();
        let (state, is_long) = state.snapshot();
        if is_long {
            self.encoding = Some((cx.job(state, Signal::Encoded), meta));
        } else {
            self.begin(state(), meta, self.then, cx);
        }
    }

    /// Writes a snapshot from the worker pool, unless a leader's snapshot has arrived meanwhile.
    pub(super) fn encoded(
        &mut self,
        token: Token,
        state: Option<Pieces>,
        cx: &mut Context<'_, impl Host>,
    ) -> Result<(), Fault> {
        let Some((_, meta)) = self.encoding.take_if(|(job, _)| *job == token) else { return Ok(()) };
        let state = state.ok_or_else(|| Fault::Broken("a snapshot of the state panicked".into()))?;
        // At an equal index, this snapshot replaces a damaged file.
        if self.writing.is_none() && meta.index >= self.newest {
            self.begin(state, meta, self.then, cx);
        }
        Ok(())
    }

    /// Writes a snapshot that replaces the state: a leader's snapshot, or the first snapshot of a group.
    pub(super) fn adopt(
        &mut self,
        meta: SnapshotMeta,
        state: Pieces,
        then: AfterSnapshot,
        guards: Vec<DiskOp>,
        cx: &mut Context<'_, impl Host>,
    ) {
        (self.applied_bytes, self.estimates, self.is_requested) = (0, None, false);
        self.guards = guards;
        self.begin(state, meta, then, cx);
    }

    fn begin(&mut self, state: Pieces, meta: SnapshotMeta, then: AfterSnapshot, cx: &mut Context<'_, impl Host>) {
        self.state_bytes = state.len() as u64;
        self.write(Encoder::new(&meta, state), meta, then, cx);
    }

    fn write(&mut self, bytes: Encoder, meta: SnapshotMeta, then: AfterSnapshot, cx: &mut Context<'_, impl Host>) {
        let is_own = matches!(then, AfterSnapshot::Truncate | AfterSnapshot::Compact);
        let (token, again) = (cx.disk(remove_unfinished()), (!is_own).then(|| bytes.clone()));
        let steps = Some(SnapshotFile::new(meta.index, self.guards.clone(), bytes));
        self.writing = Some(PendingSnapshot { token, steps, again, meta, then });
    }

    /// Returns whether the disk had no space for the snapshot that is being written. The part that
    /// was written is removed, since the log needs the space more.
    pub(super) fn was_refused(
        &mut self,
        token: Token,
        result: &io::Result<DiskDone>,
        cx: &mut Context<'_, impl Host>,
    ) -> bool {
        let is_full = result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull);
        let Some(writing) = self.writing.as_mut().filter(|it| is_full && it.token == token) else { return false };
        // What a failed sync leaves behind is unknown. The file is removed, so nothing depends on it.
        writing.steps = None;
        cx.disk(remove_unfinished());
        true
    }

    /// Writes the snapshot again for which the disk had no space.
    pub(super) fn write_again(&mut self, cx: &mut Context<'_, impl Host>) {
        match self.writing.take_if(|it| it.steps.is_none()) {
            Some(PendingSnapshot { again: Some(bytes), meta, then, .. }) => self.write(bytes, meta, then, cx),
            Some(PendingSnapshot { then: AfterSnapshot::Compact, .. }) => self.is_compaction_due = true,
            Some(_) => self.request(),
            None => {}
        }
    }

    /// Handles a successful disk operation. Returns the snapshot if this was its last step. The snapshot `kept`
    /// is not removed. Nor is one of the `transfers`, unless the disk needs the space.
    pub(super) fn performed(
        &mut self,
        token: Token,
        kept: Option<u64>,
        transfers: &SnapshotTransfers,
        cx: &mut Context<'_, impl Host>,
    ) -> Option<DurableSnapshot> {
        let writing = self.writing.as_mut().filter(|it| it.token == token)?;
        let skips_syncs = planted!(self.config.mutant, SnapshotUnsynced) && writing.then == AfterSnapshot::Truncate;
        let is_skipped = |step: &DiskOp| skips_syncs && matches!(step, DiskOp::Sync { .. } | DiskOp::SyncDir { .. });
        if let Some(step) = writing.steps.as_mut()?.find(|step| !is_skipped(step)) {
            if matches!(step, DiskOp::Rename { .. }) {
                self.files.retain(|other| *other != writing.meta.index);
                self.files.push(writing.meta.index);
            }
            writing.token = cx.disk(step);
            return None;
        }
        let PendingSnapshot { meta, then, .. } = self.writing.take()?;
        self.guards.clear();
        log::info!(target: "nodewright::replicated_log", "wrote the snapshot at index {}", meta.index);
        // Keep the previous snapshot and the log after it, in case the new snapshot gets damaged.
        let obsolete = if planted!(self.config.mutant, SnapshotUnsynced) { meta.index } else { self.newest };
        (self.newest, self.written) = (meta.index, self.written + 1);
        match then {
            AfterSnapshot::Compact => self.make_room(meta.index, kept, transfers, cx),
            _ => self.remove(|index| index < obsolete, kept, transfers, cx),
        }
        Some(DurableSnapshot { meta, then, obsolete })
    }

    /// Removes all snapshots but the durable one at `index`, with the exceptions of [`Self::performed`].
    pub(super) fn make_room(
        &mut self,
        index: u64,
        kept: Option<u64>,
        transfers: &SnapshotTransfers,
        cx: &mut Context<'_, impl Host>,
    ) {
        // This also removes files with a higher index: they were found damaged at the start.
        self.remove(|other| other != index, kept, transfers, cx);
        // The reserve will take the space of these files, so a crash must not bring them back.
        cx.disk(DiskOp::SyncDir { name: SNAPSHOTS.into() });
    }

    fn remove(
        &mut self,
        is_unneeded: impl Fn(u64) -> bool,
        kept: Option<u64>,
        transfers: &SnapshotTransfers,
        cx: &mut Context<'_, impl Host>,
    ) {
        let stays = |index: u64| Some(index) == kept || self.allows_ordinary && transfers.sends(index);
        for index in self.files.extract_if(.., |index| is_unneeded(*index) && !stays(*index)) {
            cx.disk(DiskOp::Remove { name: snapshot_name(index) });
        }
    }
}

/// A snapshot is written and synced in pieces of this size.
const PIECE_BYTES: usize = 4 << 20;

/// The disk operations that write a snapshot: create a temporary file, sync it, rename it, and sync the directory. Each
/// operation must wait for the success of the previous one. So only a synced file gets a snapshot's name, and recovery
/// can rely on that name.
pub(super) struct SnapshotFile {
    index: u64,
    steps: VecDeque<DiskOp>,
    /// The bytes after the steps; `None` once the steps end with the rename.
    rest: Option<Encoder>,
}

impl SnapshotFile {
    /// The operations begin with `guards`, and need [`remove_unfinished`] before them.
    pub(super) fn new(index: u64, guards: Vec<DiskOp>, bytes: Encoder) -> Self {
        SnapshotFile { index, steps: guards.into(), rest: Some(bytes) }
    }
}

/// Returns the operation that removes an incomplete snapshot.
pub(super) fn remove_unfinished() -> DiskOp {
    DiskOp::Remove { name: UNFINISHED.into() }
}

impl Iterator for SnapshotFile {
    type Item = DiskOp;

    fn next(&mut self) -> Option<DiskOp> {
        if self.steps.is_empty() {
            let name = || UNFINISHED.to_string();
            // Disk operations run in order. Syncing piece by piece lets the log's writes run in between, instead of
            // after the whole snapshot.
            self.steps.extend(match self.rest.as_mut()?.next_part(PIECE_BYTES) {
                Some(bytes) => [DiskOp::Append { name: name(), bytes }, DiskOp::Sync { name: name() }],
                None => {
                    self.rest = None;
                    let to = snapshot_name(self.index);
                    [DiskOp::Rename { from: name(), to }, DiskOp::SyncDir { name: SNAPSHOTS.into() }]
                }
            });
        }
        self.steps.pop_front()
    }
}
