//! Messages between replicas, and the answers of a replica.

use super::cluster_time::ClockReading;
use super::members::{GroupMember, ReconfigRequest, ReplicaHello};
use super::wire::{Fingerprint, WireMessage};
use crate::base::id::NodeId;
use crate::base::time::Time;
use crate::component::ClusterClaim;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A message between two replicas.
///
/// ```text
///   Hello(replica, group)  ->  <-  Hello      on every new link
///   HelloRequest           ->  <-  Hello      again and again while the hello of a peer is missing
///   Propose(entry)         ->                 to the leader, until it is applied
///   Clock(time)            <-                 from the leader, for deadlines of proposals
///   Wish(join, remove ..)  ->                 reconfiguration request, repeated until it takes effect
///   Engine(..)             -><-               consensus
///   Hash(index, hash)      -><-               a replica with a different hash is disabled
///   Position(..)           ->  <-  Differs    at the first contact, and after changes
///   Prepare(level)         ->  <-  Prepared   before the level rises
///   Behind(yes or no)      ->                 while a consumer of broadcasts is slow
///   Removed(index)         <-                 from the leader, which sends a former member no entries
///   AskDate                ->  <-  Date       to each voter, every few seconds
///   Claim(..)              -><-               after each change, also between different groups
///   Room(..)               ->                 after each change, and while the disk lacks space
///   Standing(..)           ->  <-  Standing   from a quarantined directory, until its verdict
/// ```
///
/// The bodies of `Engine`, `Position` and `Standing` carry marks: see [`super::witness`].
#[derive(Serialize, Deserialize)]
pub struct Message(pub(super) LogMessage);

#[derive(Serialize, Deserialize)]
pub(super) enum LogMessage {
    Hello(ReplicaHello),
    /// A message of the group's engine.
    Engine(u64, WireMessage),
    /// An entry for the group's leader; it is the body. The leader drops the entry if it arrives after the deadline,
    /// which is in the leader's time.
    Propose(u64, Option<Time>),
    /// A request to change the members or the leader.
    Wish(u64, ReconfigRequest),
    Hash {
        group: u64,
        index: u64,
        hash: u64,
    },
    /// The sender has no hello of the receiver, or one without a group that it could join.
    HelloRequest,
    /// The time of the group's leader: see [`super::leadership`].
    Clock(u64, Time),
    Position(u64, Position),
    /// The histories of the sender and the receiver differ at this index.
    Differs(u64, u64),
    /// Asks for the [`Readiness`]. With a level, the receiver also marks its directory.
    Prepare(u64, Option<u8>),
    Prepared(u64, Readiness),
    /// Whether the receiver must hold its new broadcasts: see [`super::back_pressure`].
    Behind(u64, bool),
    /// The receiver is no member of the group at this index.
    Removed(u64, u64),
    /// Asks for the wall clock, at this time of the sender.
    AskDate(Time),
    Date(ClockReading),
    Claim(ClusterClaim),
    Room(u64, Room),
    Standing(u64, Standing),
}

/// The log position and the membership of a replica, as needed for the verdict on a quarantined directory. See
/// [`super::quarantine`].
#[derive(Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
pub(super) struct Standing {
    pub(super) replica: u64,
    /// Whether the replica is in quarantine itself.
    pub(super) is_copy: bool,
    /// The term and the index of its last entry.
    pub(super) end: (u64, u64),
    pub(super) commit: u64,
    /// The members at `commit`, each with its node, and those that vote.
    pub(super) members: BTreeMap<u64, NodeId>,
    pub(super) voters: BTreeSet<u64>,
    /// The number of voters before a joint change that has not ended; otherwise zero.
    pub(super) outgoing: usize,
    /// The replicas that its entries after `commit` promote to voters (`coming`), and those that they remove
    /// (`leaving`).
    pub(super) coming: BTreeSet<u64>,
    pub(super) leaving: BTreeSet<u64>,
    /// The [epoch](super::witness_file::Lineage::begin_epoch) of each replica, as far as the sender reports it.
    pub(super) moves: BTreeMap<u64, u64>,
}

/// The end of a replica's history. See [`super::divergence`].
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq)]
pub(super) struct Position {
    pub(super) term: u64,
    pub(super) has_leader: bool,
    pub(super) commit: u64,
    /// The entry at `commit`.
    pub(super) entry: Fingerprint,
    /// The applied index, and the state's hash there.
    pub(super) state: Option<(u64, u64)>,
}

/// How far a replica is prepared for a higher level. See [`super::upgrade`].
#[derive(Serialize, Deserialize, Clone, Copy)]
pub(super) struct Readiness {
    pub(super) folder_level: u8,
    pub(super) doubts_limits: bool,
}

impl LogMessage {
    /// Returns the id of the group that the message is meant for.
    pub(super) fn group(&self) -> Option<u64> {
        match self {
            LogMessage::Hello(_)
            | LogMessage::HelloRequest
            | LogMessage::AskDate(_)
            | LogMessage::Date(_)
            | LogMessage::Claim(_) => None,
            LogMessage::Engine(group, _)
            | LogMessage::Propose(group, _)
            | LogMessage::Wish(group, _)
            | LogMessage::Hash { group, .. }
            | LogMessage::Clock(group, _)
            | LogMessage::Position(group, _)
            | LogMessage::Differs(group, _)
            | LogMessage::Prepare(group, _)
            | LogMessage::Behind(group, _)
            | LogMessage::Room(group, _)
            | LogMessage::Standing(group, _)
            | LogMessage::Removed(group, _)
            | LogMessage::Prepared(group, _) => Some(*group),
        }
    }
}

/// A command that is done: durable on a majority, applied here.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(unnameable_types, reason = "users reach it only through the signal of the map's component")]
pub struct ProposalReply {
    /// Term of the leader that appended the command.
    pub term: u64,
    /// The command's log index. For a repeated idempotency key, the index of the first request.
    pub index: u64,
    /// The minimum number of replicas that have synced the command.
    pub synced: usize,
    /// The state machine's reply.
    pub reply: Bytes,
}

/// A query's answer.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(unnameable_types, reason = "users reach it only through the signal of the map's component")]
pub struct QueryReply {
    /// The index of the state that answered.
    pub applied: u64,
    /// The state machine's reply.
    pub reply: Bytes,
}

/// The status of one replica, as it sees itself and its group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicaStatus {
    /// The id of its data directory.
    pub replica: u64,
    /// The id of the group and its log; 0 if still unknown. A recreated group has a new id.
    pub group: u64,
    /// Whether it leads.
    pub leads: bool,
    /// The leader's node, if it is known.
    pub leader: Option<NodeId>,
    /// Its term.
    pub term: u64,
    /// The highest index that the replica knows to be committed.
    pub commit: u64,
    /// The highest applied index.
    pub applied: u64,
    /// The voting members.
    pub voters: Vec<GroupMember>,
    /// The members that replicate the log without a vote.
    pub learners: Vec<GroupMember>,
    /// A hash of the state at `applied`.
    pub hash: u64,
    /// Why the replica does not serve: it is disabled, or has been in quarantine for more than a few seconds.
    pub unusable: Option<String>,
}

/// The free space on a disk. A greater value is worse.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum Room {
    #[default]
    Enough,
    /// A compaction may free space, so new data waits.
    Short,
    /// New data is refused.
    None,
}

#[cfg(test)]
crate::base::codec::pinned::pinned!(log_message: Message);
