//! The place of a snapshot in the log, and the configuration of the group there.

use raft::eraftpb::{ConfState, Snapshot};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The voters and learners of a group, by replica id.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct GroupConfig {
    pub(super) voters: Vec<u64>,
    pub(super) learners: Vec<u64>,
    pub(super) voters_outgoing: Vec<u64>,
    pub(super) learners_next: Vec<u64>,
    pub(super) auto_leave: bool,
}

impl GroupConfig {
    pub(super) fn of(conf: &ConfState) -> Self {
        GroupConfig {
            voters: conf.voters.clone(),
            learners: conf.learners.clone(),
            voters_outgoing: conf.voters_outgoing.clone(),
            learners_next: conf.learners_next.clone(),
            auto_leave: conf.auto_leave,
        }
    }

    pub(super) fn to_raft(&self) -> ConfState {
        ConfState {
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            voters_outgoing: self.voters_outgoing.clone(),
            learners_next: self.learners_next.clone(),
            auto_leave: self.auto_leave,
            ..ConfState::default()
        }
    }

    /// Returns whether the configuration is valid. The engine panics on an invalid configuration.
    pub(super) fn is_sound(&self) -> bool {
        let lists = [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next];
        let distinct = |list: &Vec<u64>| list.iter().collect::<BTreeSet<_>>().len() == list.len();
        let voters = |id: &u64| self.voters.contains(id) || self.voters_outgoing.contains(id);
        let joint = !self.voters_outgoing.is_empty();
        !self.voters.is_empty()
            && lists.iter().all(|list| distinct(list) && !list.contains(&0) && list.len() <= super::MEMBERS_MAX)
            && !self.learners.iter().any(voters)
            && self.learners_next.iter().all(|id| self.voters_outgoing.contains(id) && !self.voters.contains(id))
            && (joint || (self.learners_next.is_empty() && !self.auto_leave))
    }

    /// Returns whether the replica `id` is a member, in any role.
    pub(super) fn has(&self, id: u64) -> bool {
        [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next].iter().any(|it| it.contains(&id))
    }

    pub(super) fn votes(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.voters_outgoing.contains(&id)
    }
}

/// The log position and the group configuration of a snapshot.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct SnapshotMeta {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) conf: GroupConfig,
}

impl SnapshotMeta {
    pub(super) fn to_raft(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.index;
        metadata.term = self.term;
        metadata.set_conf_state(self.conf.to_raft());
        snapshot
    }

    pub(super) fn of(snapshot: &Snapshot) -> Self {
        let metadata = snapshot.get_metadata();
        SnapshotMeta { index: metadata.index, term: metadata.term, conf: GroupConfig::of(metadata.get_conf_state()) }
    }

    pub(super) fn is_sound(&self) -> bool {
        self.index > 0 && self.term > 0 && self.index < super::INDEX_MAX && self.conf.is_sound()
    }
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(log_snapshot_meta: SnapshotMeta);
