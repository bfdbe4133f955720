//! Founds a new group from the directory of one replica: after the majority is lost, or from a backup.
//!
//! The replica applies all entries that it holds. Entries that it does not know to be committed count too, because
//! they may have been acknowledged. The result becomes the first snapshot of a group with one member and a new id.
//! The members of the earlier group then hold a different log, so they exchange neither entries nor votes with it.
//!
//! The change is atomic: a start that finds the new snapshot drops the earlier log, as after a leader's snapshot.

use super::config::NewGroup;
use super::engine::DurableState;
use super::event::GroupFounded;
use super::load_directory::{LoadedDirectory, LoadedState};
use super::marker_files::write_format;
use super::members::{GroupMember, InitialMembers};
use super::record::SegmentHeader;
use super::recovery::RecoveredLog;
use super::signal::Host;
use super::state::{ReplicatedState, decode_change};
use super::state_machine::LogId;
use super::wal::Start;
use super::wire::{EntryKind, SnapshotMeta, WireEntry};
use crate::component::{Context, DiskOp};

/// Changes `loaded` to the directory of the new group. Returns the writes that must precede its snapshot.
///
/// # Errors
/// The directory holds no state, or this program cannot reach its last state.
pub(super) fn found(
    NewGroup { index, replaces, .. }: NewGroup,
    replica: u64,
    loaded: &mut LoadedDirectory,
    cx: &mut Context<'_, impl Host>,
) -> Result<Vec<DiskOp>, String> {
    const EMPTY: &str = "this directory has never held the data of a cluster: use another node's directory";
    let log = loaded.recovered.as_mut().ok_or(EMPTY)?;
    let is_done = |meta: &SnapshotMeta| match index {
        Some(index) => meta.index >= index, // an earlier incarnation of this node has founded the group
        None => meta.conf.voters == [replica] && log.entries.iter().all(|entry| entry.kind == EntryKind::Normal),
    };
    if log.snapshot.as_ref().is_some_and(is_done) && loaded.damage.is_none() {
        return Ok(Vec::new());
    }
    let (meta, LoadedState { mut state, .. }) = log.snapshot.take().zip(loaded.state.take()).ok_or(EMPTY)?;
    let may_lack_limits = state.rules().limits != *loaded.markers.limits() || loaded.markers.replay_from().is_some();
    std::mem::take(&mut log.entries).iter().try_for_each(|entry| apply(&mut state, entry))?;

    let node = cx.me().node;
    let others = state.members.values().filter(|other| **other != node);
    let mut others: Vec<String> = others.map(|other| loaded.names.of(*other)).collect();
    others.sort();
    let (last, damage) = (state.applied, loaded.damage.take());
    // After an interrupted recovery, the extent and the state belong to different groups.
    let extent = loaded.extent.filter(|extent| extent.group() == Some(state.founders.group()));
    let lost = extent.and_then(|extent| extent.end()).map(|end| end.last.saturating_sub(last));
    let predecessor = state.founders.group();
    let founded =
        GroupFounded { predecessor, last, unconfirmed: last.saturating_sub(log.hard.commit), others, damage, lost };
    // The group's id is a hash of its founders. The founder gets a random id that no directory has, so no replica can
    // found this group a second time.
    let founders = InitialMembers::of_successor(cx.rng().u64(1..), node, replaces);
    state.refound(founders, GroupMember { replica, node }, index.unwrap_or(0).max(state.applied + 2))?;
    if index.is_some() {
        state.begin_history();
    }
    if state.rules().level == 1 && may_lack_limits && state.refused_for_room() > 0 {
        return Err("replaying the log refused writes for lack of room, and the version that wrote the log did not \
            record its limits (nothing was changed): write the limit that the node had into replicated_log/LIMITS, \
            such as `documents.bytes_max = 4294967296`"
            .into());
    }
    let meta = SnapshotMeta { index: state.applied, term: log.hard.term.max(meta.term) + 1, conf: state.conf.clone() };
    begin_after(log, &meta);
    loaded.snapshots.push(meta.index);
    log.snapshot = Some(meta.clone());
    let format = founded.damage.is_some().then(|| write_format(loaded.markers.level().max(state.reader_level())));
    cx.publish(founded);
    let guards = format.into_iter().chain(loaded.markers.adopt(&state)).collect();
    loaded.state = Some(LoadedState::unsaved(state, meta));
    Ok(guards)
}

fn apply(state: &mut ReplicatedState, entry: &WireEntry) -> Result<(), String> {
    match entry.kind {
        EntryKind::Normal if entry.payload.is_empty() => {}
        EntryKind::Normal => _ = state.apply(LogId { index: entry.index, term: entry.term }, &entry.payload)?,
        // The votes no longer matter, but raising the level depends on the list of members.
        EntryKind::Change => {
            let change = decode_change(entry, state)?.unwrap_or_default();
            state.members.extend(change.voters.iter().chain(&change.learners).map(|it| (it.replica, it.node)));
            state.members.retain(|replica, _| !change.removed.contains(replica));
        }
    }
    state.applied = entry.index;
    Ok(())
}

/// Replaces all segments with one that begins after the snapshot `meta`.
fn begin_after(log: &mut RecoveredLog, meta: &SnapshotMeta) {
    log.dead.extend(log.live.drain(..).map(|(segment, _)| segment));
    let segment = log.dead.iter().max().map_or(1, |last| last + 1);
    log.start = Start::Begin { segment, header: SegmentHeader { after: None, base: meta.index }, records: Vec::new() };
    log.hard = DurableState { term: meta.term, vote: 0, commit: meta.index };
}
