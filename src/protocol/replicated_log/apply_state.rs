//! Snapshots of the state, and hashes that compare the state between replicas.

use super::component::{ReplicaPhase, ReplicatedLog, Signal};
use super::event::StateDiverged;
use super::load_directory::{SNAPSHOTS, UNFINISHED, snapshot_name};
use super::members::VoterEntries;
use super::snapshot::{self, SnapshotMeta};
use super::state::ReplicatedState;
use super::wire::WireEntry;
use crate::component::{Context, DiskDone, DiskOp, Token};
use crate::error::Fault;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::io;

/// Number of entries between two comparisons of the replicas' states.
pub(super) const HASH_EVERY: u64 = 64;
/// A snapshot is written and synced in pieces of this size.
const SNAPSHOT_PIECE_BYTES: usize = 4 << 20;

/// Indexes for which hashes are kept.
const HASHES_MAX: usize = 16;

/// Committed entries to apply, snapshots, and the replicas' state hashes.
pub(super) struct ApplyState {
    pub(super) committed: VecDeque<WireEntry>,
    /// A leader's snapshot that the engine has yet to accept.
    pub(super) arrived: Option<(SnapshotMeta, Bytes, ReplicatedState)>,
    pub(super) newest: u64,
    /// The newest durable snapshot, as it is sent.
    pub(super) bytes: Bytes,
    /// Snapshots on the disk, the oldest first.
    pub(super) files: Vec<u64>,
    pub(super) making: Option<PendingSnapshot>,
    pub(super) applied_bytes: u64,
    pub(super) hashes: BTreeMap<u64, BTreeMap<u64, u64>>,
    pub(super) led: Option<(u64, u64)>,
    /// Version of the last published voter set.
    pub(super) seated: u64,
}

pub(super) struct PendingSnapshot {
    token: Token,
    /// The remaining disk operations, in order.
    steps: VecDeque<DiskOp>,
    meta: SnapshotMeta,
    bytes: Bytes,
    then: AfterSnapshot,
    /// The disk had no room for it.
    refused: bool,
}

/// The action to take once a snapshot is durable.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum AfterSnapshot {
    /// Delete old log entries.
    Truncate,
    /// Start a new log after the snapshot.
    Restart,
    /// The log of a new group may be written.
    Begin,
}

impl ApplyState {
    pub(super) fn new(newest: u64, files: Vec<u64>, bytes: Bytes) -> Self {
        ApplyState {
            committed: VecDeque::new(),
            arrived: None,
            newest,
            bytes,
            files,
            making: None,
            applied_bytes: 0,
            hashes: BTreeMap::new(),
            led: None,
            seated: 0,
        }
    }

    pub(super) fn newest(&self) -> u64 {
        self.newest
    }

    /// Writes a snapshot: creates a file, syncs it, renames it, and syncs the directory.
    /// Each step waits for the previous step. So only a synced file gets a snapshot's name,
    /// and recovery can rely on that name.
    pub(super) fn write_snapshot(
        &mut self,
        meta: SnapshotMeta,
        bytes: Bytes,
        then: AfterSnapshot,
        unsynced: bool,
        cx: &mut Context<'_, ReplicatedLog>,
    ) {
        let name = || UNFINISHED.to_string();
        // Disk operations keep their order. New entries are synced between the pieces, not after the whole snapshot.
        let mut steps = VecDeque::new();
        for piece in bytes.chunks(SNAPSHOT_PIECE_BYTES) {
            steps.extend([
                DiskOp::Append { name: name(), bytes: bytes.slice_ref(piece) },
                DiskOp::Sync { name: name() },
            ]);
        }
        steps.extend([
            DiskOp::Rename { from: name(), to: snapshot_name(meta.index) },
            DiskOp::SyncDir { name: SNAPSHOTS.into() },
        ]);
        if unsynced {
            steps.retain(|step| !matches!(step, DiskOp::Sync { .. } | DiskOp::SyncDir { .. }));
        }
        let token = cx.disk(DiskOp::Remove { name: name() });
        self.files.retain(|index| *index != meta.index);
        self.files.push(meta.index);
        self.making = Some(PendingSnapshot { token, steps, meta, bytes, then, refused: false });
    }

    /// Whether the disk had no room for the snapshot that is being written. The part that
    /// was written is removed, since the log needs the room more.
    pub(super) fn was_refused(
        &mut self,
        token: Token,
        result: &io::Result<DiskDone>,
        cx: &mut Context<'_, ReplicatedLog>,
    ) -> bool {
        let is_full = result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::StorageFull);
        match self.making.as_mut().filter(|making| is_full && making.token == token) {
            // What a failed sync leaves behind is unknown. The file is removed, so nothing depends on it.
            Some(making) => {
                making.refused = true;
                cx.disk(DiskOp::Remove { name: UNFINISHED.into() });
                true
            }
            None => false,
        }
    }

    /// Writes the snapshot again for which the disk had no room.
    pub(super) fn keep_again(&mut self, unsynced: bool, cx: &mut Context<'_, ReplicatedLog>) {
        if let Some(PendingSnapshot { meta, bytes, then, .. }) = self.making.take_if(|making| making.refused) {
            self.write_snapshot(meta, bytes, then, unsynced, cx);
        }
    }

    /// Publishes the voter set if it has changed. Called after each membership change,
    /// so that subscribers see every set while entries are applied in order.
    pub(super) fn publish_voter_set(&mut self, seats: &VoterEntries, cx: &mut Context<'_, ReplicatedLog>) {
        if seats.version > self.seated {
            self.seated = seats.version;
            cx.publish(seats.list());
        }
    }

    /// Records a replica's state hash. Returns false if `index` is not a comparison point.
    pub(super) fn record_hash(&mut self, replica: u64, index: u64, hash: u64) -> bool {
        let sound = index.is_multiple_of(HASH_EVERY);
        if sound {
            self.hashes.entry(index).or_default().insert(replica, hash);
            while self.hashes.len() > HASHES_MAX {
                self.hashes.pop_first();
            }
        }
        sound
    }

    /// Returns an index at which a majority agrees on a different hash than this replica.
    /// Also returns an index at which all voters have reported and no hash has a majority.
    fn diverged(&self, me: u64, voters: &[u64]) -> Option<u64> {
        let majority = voters.len() / 2 + 1;
        let against = |hashes: &BTreeMap<u64, u64>| {
            let own = hashes.get(&me)?;
            let agree = |hash: &u64| voters.iter().filter(|voter| hashes.get(voter) == Some(hash)).count();
            let spoken = voters.iter().filter(|voter| hashes.contains_key(voter)).count();
            let outvoted = hashes.values().any(|hash| hash != own && agree(hash) >= majority);
            let split = spoken == voters.len() && agree(own) < majority;
            (outvoted || split).then_some(())
        };
        self.hashes.iter().find(|(_, hashes)| against(hashes).is_some()).map(|(index, _)| *index)
    }
}

type Cx<'a, 'b> = &'a mut Context<'b, ReplicatedLog>;

impl ReplicatedLog {
    /// Makes a snapshot of the state once enough was applied.
    pub(super) fn snapshot_if_due(&mut self, cx: Cx<'_, '_>) {
        let (due, unsynced) = (self.config.snapshot_bytes, planted!(self.config.mutant, SnapshotUnsynced));
        let ReplicaPhase::Running(replica) = &mut self.phase else { return };
        let (Some(engine), Some(state)) = (&replica.engine, &replica.state) else { return };
        if replica.following.making.is_some() || replica.elsewhere.snapshot.is_some() {
            return; // includes a leader's snapshot that is being written
        }
        let wanted = engine.store().wants_snapshot() && state.applied > replica.following.newest;
        if replica.following.applied_bytes < due && !wanted {
            return;
        }
        let Some(term) = engine.term_at(state.applied) else { return };
        let meta = SnapshotMeta { index: state.applied, term, conf: state.conf.clone() };
        replica.following.applied_bytes = 0;
        let (state, long) = state.snapshot();
        let encoded = {
            let meta = meta.clone();
            move || snapshot::encode(&meta, &state())
        };
        if long {
            replica.elsewhere.snapshot = Some((cx.job(encoded, Signal::Done), meta));
        } else {
            replica.following.write_snapshot(meta, encoded(), AfterSnapshot::Truncate, unsynced, cx);
        }
    }

    /// Writes a snapshot from the worker pool, unless a leader's snapshot has arrived meanwhile.
    pub(super) fn snapshot_made(&mut self, meta: SnapshotMeta, bytes: Bytes, cx: Cx<'_, '_>) {
        let unsynced = planted!(self.config.mutant, SnapshotUnsynced);
        let ReplicaPhase::Running(replica) = &mut self.phase else { return };
        if replica.following.making.is_none() && meta.index > replica.following.newest {
            replica.following.write_snapshot(meta, bytes, AfterSnapshot::Truncate, unsynced, cx);
        }
    }

    /// A disk operation of a running replica succeeded.
    pub(super) fn performed(&mut self, token: Token, cx: Cx<'_, '_>) -> Result<(), Fault> {
        let unsynced = planted!(self.config.mutant, SnapshotUnsynced);
        let ReplicaPhase::Running(replica) = &mut self.phase else { return Ok(()) };
        if replica.wal.done(token, &mut |op| cx.disk(op)) {
            return Ok(());
        }
        let following = &mut replica.following;
        if let Some(making) = following.making.as_mut().filter(|it| it.token == token)
            && let Some(step) = making.steps.pop_front()
        {
            making.token = cx.disk(step);
            return Ok(());
        }
        let Some(PendingSnapshot { meta, bytes, then, .. }) = following.making.take_if(|it| it.token == token) else {
            return Ok(());
        };
        let before = following.newest;
        (following.newest, following.bytes) = (meta.index, bytes);
        // Keep the previous snapshot and the log after it, in case the new snapshot gets damaged.
        let keep = if unsynced { meta.index } else { before };
        for index in following.files.extract_if(.., |index| *index < keep) {
            cx.disk(DiskOp::Remove { name: snapshot_name(index) });
        }
        match (then, &mut replica.engine) {
            (AfterSnapshot::Truncate, Some(engine)) => {
                engine.compact(meta, keep);
                replica.wal.remove_through(keep, &mut |op| cx.disk(op));
            }
            (AfterSnapshot::Restart, _) => {
                replica.last_write.forget();
                replica.wal.restart(meta.index, &mut |op| cx.disk(op));
            }
            (AfterSnapshot::Begin, _) => replica.wal.release(),
            (AfterSnapshot::Truncate, None) => {}
        }
        Ok(())
    }

    /// Disables this replica if its state differs from the other replicas.
    pub(super) fn compare(&mut self, cx: Cx<'_, '_>) {
        let ReplicaPhase::Running(replica) = &mut self.phase else { return };
        let Some(state) = &replica.state else { return };
        if let Some(index) = replica.following.diverged(replica.id, &state.conf.voters) {
            cx.publish(StateDiverged { index });
            self.unusable(
                format!("its state at index {index} differs from the other replicas: empty its directory to rejoin"),
                cx,
            );
        }
    }
}
