//! Events of the replicated log.

use crate::base::error::texts::Cause;
use crate::base::event::Event;
use crate::base::id::NodeId;
use std::collections::BTreeSet;

/// The leader that this replica knows. The last event is retained.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogLeader {
    /// The leader's node; `None` while there is none.
    pub node: Option<NodeId>,
    /// The term.
    pub term: u64,
}

impl Event for LogLeader {
    const NAME: &'static str = "log_leader";
    const RETAINED: bool = true;
}

/// How far a replica has read a large directory. The last event is retained.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogLoading {
    /// Bytes that were read or skipped.
    pub done: u64,
    /// Bytes of all snapshots and segments.
    pub total: u64,
}

impl Event for LogLoading {
    const NAME: &'static str = "log_loading";
    const RETAINED: bool = true;
}

/// The members of the group, with and without a vote. The last event is retained.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogMembers {
    /// The nodes of the members.
    pub nodes: BTreeSet<NodeId>,
    /// If this incarnation has joined the group as a new replica: the index of its first state.
    pub joined_at: Option<u64>,
}

/// These members have been down long enough to be removed, but the leader leaves their removal to a service: see
/// [`Config::asks_before_forgetting`](super::Config::asks_before_forgetting). Repeated in each round.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MembersOverdue(pub BTreeSet<NodeId>);

impl Event for MembersOverdue {
    const NAME: &'static str = "members_overdue";
}

impl Event for LogMembers {
    const NAME: &'static str = "log_members";
    const RETAINED: bool = true;
}

/// This replica has founded a [`NewGroup`](super::NewGroup) from its directory. The event is retained.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupFounded {
    /// The id of the earlier group.
    pub predecessor: u64,
    /// The index of the last entry of the earlier group that the directory held.
    pub last: u64,
    /// So many of the last entries were not known to be committed.
    pub unconfirmed: u64,
    /// The names of the earlier group's other members.
    pub others: Vec<String>,
    /// What was wrong with the directory, if it was salvaged.
    pub damage: Option<String>,
    /// At least so many synced entries were lost by that damage. `None` if that is unknown.
    pub lost: Option<u64>,
}

impl Event for GroupFounded {
    const NAME: &'static str = "log_founded";
    const RETAINED: bool = true;
}

/// This incarnation skips the entries up to an index, because a snapshot has replaced them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EntriesSkipped {
    /// Last index that is not delivered.
    pub through: u64,
}

impl Event for EntriesSkipped {
    const NAME: &'static str = "log_skipped";
}

/// A leader's snapshot has replaced this replica's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotInstalled {
    /// The last log index that the snapshot includes.
    pub index: u64,
}

impl Event for SnapshotInstalled {
    const NAME: &'static str = "log_snapshot_installed";
}

/// The last write of the previous incarnation was incomplete and has been discarded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TornTail;

impl Event for TornTail {
    const NAME: &'static str = "log_torn_tail";
}

/// The running replica has found a damaged file, and writes its files again.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FileDamaged {
    /// The file's path in the log's directory.
    pub name: String,
}

impl Event for FileDamaged {
    const NAME: &'static str = "log_file_damaged";
}

/// Whether the log lacks a majority of voters with space on their disks. Published at each change, and retained.
///
/// New data then waits for a compaction, or is refused. Reads and deletions go on.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct DisksFull {
    /// `false` once there is space again.
    pub are_full: bool,
}

impl Event for DisksFull {
    const NAME: &'static str = "log_disks_full";
    const RETAINED: bool = true;
}

/// This replica is disabled: it neither votes nor answers. The event is retained.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaDisabled {
    /// The cause and the remedy.
    pub why: String,
}

impl ReplicaDisabled {
    /// Returns whether the group has removed this replica.
    pub(crate) fn is_removed(&self) -> bool {
        Cause::ReplicaRemoved.is_in(&self.why)
    }

    /// Returns whether another cluster serves in the place of this replica's cluster.
    pub(crate) fn is_fenced(&self) -> bool {
        Cause::ReplicaFenced.is_in(&self.why)
    }
}

impl Event for ReplicaDisabled {
    const NAME: &'static str = "log_unusable";
    const RETAINED: bool = true;
}

/// This replica is disabled, because its state differs from the other replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StateDiverged {
    /// The log index at which the states differ.
    pub index: u64,
}

impl Event for StateDiverged {
    const NAME: &'static str = "log_diverged";
}

/// This replica has stored its term and vote durably. Published only if tracing for checkers is enabled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogVote {
    /// The term.
    pub term: u64,
    /// The replica voted for, 0 for none.
    pub vote: u64,
}

impl Event for LogVote {
    const NAME: &'static str = "log_vote";
}

/// This replica has applied an entry. Published only if tracing for checkers is enabled.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogApplied {
    /// Its index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// A checksum of its bytes.
    pub entry: u32,
    /// The state's hash after it.
    pub state: u64,
    /// The replica's durable term, and its commit index, when it applied the entry.
    pub hard: (u64, u64),
}

impl Event for LogApplied {
    const NAME: &'static str = "log_applied";
}
