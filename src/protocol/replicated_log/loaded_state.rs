//! The state of a replica while its directory is read.
//!
//! The log behind a snapshot can be half as large as the state. Its older committed entries are applied as soon as their
//! segment is read, and then freed. For the rest of the replica, the result is like a later snapshot.

use super::config::Config;
use super::engine::{DurableState, Engine};
use super::level::Limits;
use super::snapshot_meta::SnapshotMeta;
use super::state::{ReplicatedState, SnapshotContent, decode_change};
use super::state_machine::LogId;
use super::wire::{EntryKind, WireEntry};
use bytes::Bytes;

/// See the module.
pub(super) struct LoadedState {
    pub(super) state: ReplicatedState,
    /// The snapshot that the state comes from.
    pub(super) snapshot: SnapshotMeta,
    /// The bytes of the state in that snapshot, unless they were too many to keep.
    pub(super) stored: Option<Bytes>,
    pub(super) stored_bytes: u64,
    /// The term of the last applied entry.
    term: u64,
    /// Bytes of the entries that were applied behind the snapshot.
    pub(super) applied_bytes: u64,
}

impl LoadedState {
    /// See [`ReplicatedState::restored`].
    pub(super) fn restored(
        snapshot: SnapshotMeta,
        content: SnapshotContent,
        limits: &Limits,
        config: &Config,
    ) -> Result<Self, String> {
        let (stored, stored_bytes) = (content.whole(), content.length);
        let state = ReplicatedState::restored(&snapshot, content, limits, config)?;
        Ok(LoadedState { stored, stored_bytes, ..LoadedState::unsaved(state, snapshot) })
    }

    /// Wraps a state whose snapshot has yet to be written.
    pub(super) fn unsaved(state: ReplicatedState, snapshot: SnapshotMeta) -> Self {
        LoadedState { state, term: snapshot.term, snapshot, stored: None, stored_bytes: 0, applied_bytes: 0 }
    }

    /// Returns the metadata that a snapshot of the present state would have.
    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { index: self.state.applied, term: self.term, conf: self.state.conf.clone() }
    }

    /// Applies the committed entries that follow the state.
    ///
    /// # Errors
    /// This program cannot apply an entry.
    pub(super) fn advance(&mut self, replica: u64, entries: &[WireEntry]) -> Result<(), String> {
        // A replay of level 1 may choose between two results, or doubt its limits. Only the running replica does that.
        if self.state.rules().level == 1 {
            return Ok(());
        }
        for entry in entries {
            match entry.kind {
                EntryKind::Normal if entry.payload.is_empty() => self.state.applied = entry.index,
                EntryKind::Normal => {
                    _ = self.state.apply(LogId { index: entry.index, term: entry.term }, &entry.payload)?
                }
                EntryKind::Change => {
                    // Only an engine knows which configuration a change gives.
                    let hard = DurableState { term: self.term, vote: 0, commit: self.state.applied };
                    let change = decode_change(entry, &self.state)?;
                    let conf = Engine::new(replica, 0, hard, self.meta(), &[])
                        .and_then(|mut engine| engine.apply_change(change.as_ref()));
                    self.state.change(entry.index, change.as_ref(), conf.map_err(|fault| fault.to_string())?);
                }
            }
            self.term = entry.term;
            self.applied_bytes += entry.memory();
        }
        Ok(())
    }
}
