//! One log for a group of voters: total-order, uniform, durable broadcast, and
//! state machines that apply its commands.
//!
//! **Guarantee.** An acknowledged entry is synced on a majority of the voters, and all replicas apply entries
//! in the same order. The entry survives any number of crashes, as long as a majority of the disks keeps its
//! synced data. Safety is independent of failure detectors and clocks. Progress needs a majority that is up
//! and connected, so two voters stop writing when either voter is down.
//!
//! ```text
//!   propose -> proposals -> [leader] engine -> log on disk, peers -> committed
//!                  ^                                                   |
//!                  +--- outcome, at the proposer's own replica <- state +-> deliver
//! ```
//!
//! *Proposals.* A component or the user calls the log on its own node. The log numbers each proposal and
//! resends it to the leader until it appears in the log. The number makes duplicates harmless. The proposer's
//! own replica computes the outcome when it applies the entry, so replies never cross the network.
//!
//! *Done, not done, unknown.* A proposal that was not sent before its deadline is refused: not done. The outcome of a
//! proposal that was sent and is not applied here is unknown ([`CallError::TimedOut`](crate::base::error::CallError)).
//! A leader drops a forwarded proposal that arrives after its deadline, and appends the others in their order of
//! arrival. So an unknown outcome is decided soon after the nodes can reach each other again, and the proposal never
//! overwrites what was written after its deadline. With an idempotency key, [`ReadOutcome`] returns the outcome later,
//! and a retry of the proposal takes effect at most once; keys are valid for at least 10 minutes.
//!
//! *Broadcast.* An entry that holds a component's messages instead of a command for a state machine is a broadcast
//! ([`Delivery::Total`](crate::protocol::delivery::Delivery)). Each replica delivers it to the component of that
//! channel. An incarnation delivers each entry once, in log order. After a restart, delivery begins after the newest
//! snapshot, so some entries are delivered again. A [`Gap`](crate::protocol::delivery::Gap) reports broadcasts that a
//! snapshot has replaced. A slow consumer slows down the broadcasts of all nodes.
//!
//! *Members.* A group starts with all configured voters. To join at run time, a node connects to all members
//! ([`PeerRole::Joiner`](crate::component::PeerRole)) and repeatedly sends its replica id. The leader adds the replica
//! as a learner, which catches up from a snapshot and the following log entries. Once it has caught up, a second
//! membership change makes it a voter, if there are fewer than [`VOTERS_MAX`] voters. Further replicas stay learners
//! until a voter is removed, or stays silent.
//!
//! The log does not store the members' addresses, because an address may change while there is no majority, and a node
//! must know the addresses before it can read the log. A joining node links directly to all members, so it does not
//! depend on its seed node.
//!
//! *Voter sets.* Each applied change of the voters publishes a
//! [`VoterSet`](crate::protocol::membership::VoterSet), with the entry's index as its version. Broadcast,
//! membership and other components count majorities with this set. The set is part of the state and of snapshots.
//!
//! *Words.* The *engine* is raft-rs. A *group* is one Raft cluster, and its *founders* are its initial members. A
//! *replica* is one data directory with its random id. The *cluster level* is the version of the rules by which entries
//! are applied. A *round* is one `Ready` of the engine, or one run of a replica's periodic work. A *channel* is the id
//! of the state machine or component that an entry is for. A *hello* is the message with which a replica introduces
//! itself on a new link. *Mark* has three meanings: in `wal` and `record`, a record that says how far the log is
//! durable; in `witness`, the synced end of a log as reported to peers; in `level`, the prefix of an entry that names
//! its cluster level.
//!
//! | file | content |
//! |---|---|
//! | `calls` `event` `config` `state_machine` | the interface: requests, events, settings, and the trait for state machines |
//! | `fence` `visit` `pieces` | fenced commands; typed reads; incremental snapshots of large states |
//! | `component` `signal` | the phases of a replica, and its inputs |
//! | `replica` | the main loop, which connects the engine with the parts below |
//! | `engine` `entry_cache` | the wrapper of raft-rs, and its storage in memory |
//! | `callers` `proposals` `leadership` | a write: open requests, numbering and resending, batching on the leader |
//! | `applier` `state` `outcomes` `back_pressure` | applying entries; the replicated state; idempotency keys; slow consumers of broadcasts |
//! | `reads` `queries` `time_slice` | a read: its read index, its answer, and pauses for heartbeats |
//! | `persist_queue` `wal` `record` `extent` | the log on disk, and the record of its synced end |
//! | `snapshots` `snapshot` `snapshot_transfer` | snapshots: files, format and streams |
//! | `load_directory` `recovery` `marker_files` `first_writes` | the start: reading the directory, and the first writes |
//! | `group` `members` `reconfiguration` | hellos, founding and joining; the members; their changes |
//! | `disk_space` `health` `repair` | full disks; detecting damage; replacing a damaged replica |
//! | `witness` `witness_file` `quarantine` | a directory that was rolled back or copied: detecting it, and deciding its fate |
//! | `divergence` `split_brain` | replicas whose histories differ; two clusters at the same addresses |
//! | `new_group` `state_image` | recovery from one directory; backups |
//! | `level` `upgrade` | the cluster level and the limits; changing them |
//! | `cluster_time` | the wall-clock time on which the voters agree |
//! | `message` `wire` `entry` | wire formats |
//! | `old_data` | replaying a log of the first release; the file `PLACE` of version 0.3.0 |
//!
//! Tests named `trap_N` cover known pitfalls of the consensus engine.

mod applier;
mod back_pressure;
mod callers;
mod calls;
mod cluster_time;
mod component;
mod config;
mod disk_space;
mod divergence;
mod engine;
mod entry;
mod entry_cache;
mod event;
mod extent;
mod fence;
mod first_writes;
mod group;
mod health;
mod leadership;
mod level;
mod load_directory;
mod marker_files;
mod members;
mod message;
mod new_group;
mod old_data;
mod outcomes;
mod persist_queue;
mod pieces;
mod proposals;
mod quarantine;
mod queries;
mod reads;
mod reconfiguration;
mod record;
mod recovery;
mod repair;
mod replica;
mod signal;
mod snapshot;
mod snapshot_transfer;
mod snapshots;
mod split_brain;
mod state;
mod state_image;
mod state_machine;
mod time_slice;
mod upgrade;
mod visit;
mod wal;
mod wire;
mod witness;
mod witness_file;

pub use calls::{
    CompactLog, Consistency, LevelRequest, LogFigures, Propose, ProposeDated, Query, ReadChannels, ReadDate,
    ReadFigures, ReadNames, ReadOutcome, ReadStatus, RemoveMember, RunsAlone, TakeWriteTimes, TransferLeadership,
};
pub use component::{ReplicatedLog, route};
#[cfg(feature = "lab")]
pub use config::Mutant;
pub use config::{Config, GroupSource, Machines, NewGroup};
pub use entry::{IdempotencyKey, KeyFromText, RequestKey};
pub use event::{
    DisksFull, EntriesSkipped, FileDamaged, GroupFounded, LogApplied, LogLeader, LogLoading, LogMembers, LogVote,
    MembersOverdue, ReplicaDisabled, SnapshotInstalled, StateDiverged, TornTail,
};
pub use extent::EXTENT;
pub use fence::FencingToken;
pub use level::{LEVEL_MAX, LevelStatus, NodeVersion};
pub use load_directory::SNAPSHOTS;
pub use marker_files::{FORMAT, IDENTITY, LIMITS, format_level, read_identity};
pub use members::GroupMember;
pub use message::{Message, ProposalReply, QueryReply, ReplicaStatus};
pub(crate) use outcomes::KEYED_TIMEOUT_MAX;
pub use outcomes::{KEY_BYTES_MAX, KEYS_MAX, NumberedKeys};
pub use pieces::{FieldPlace, Fields, Pieces};
pub use signal::Timer;
pub use split_brain::{ClusterFence, FENCE};
#[cfg(test)]
#[cfg(feature = "cloud")]
pub(crate) use state::released;
pub use state_image::{ImageHead, ImageReader, StateImage};
pub use state_machine::{
    Allowance, LogId, MachineReader, Preparation, QueryJob, QueryOutcome, SnapshotWork, StateMachine, read_items,
};
pub use visit::Visit;
pub use witness_file::{FileFacts, WITNESS, vouch_for};

/// The component's name.
pub const NAME: &str = "replicated_log";
/// Name of the clients' request whose body is a [`LevelRequest`], and whose answer is a [`LevelStatus`], both in JSON.
pub const REQUEST: &str = "nodewright.level";
/// The folder in the log's directory that keeps damaged files.
pub const DAMAGED: &str = "damaged";
/// The remedy for a directory that its group cannot use. The directory may be the only copy of some data.
const MOVE_ASIDE: &str = "Keep this directory. If a majority of the other nodes serves the right data, move the \
                          directory aside, and start this node again: it then copies their data";
/// Maximum number of replicas in a group.
const MEMBERS_MAX: usize = 256;
/// Maximum number of voters in a group. Further replicas are learners.
pub const VOTERS_MAX: usize = 5;
/// Indexes and terms at or above this limit are invalid.
const INDEX_MAX: u64 = 1 << 60;

/// Spreads the bits of a number (SplitMix64's finaliser). All hashes of the log use it, and replicas of all versions
/// compare those hashes, so it must never change.
fn mix(mut n: u64) -> u64 {
    n = n.wrapping_add(0x9e37_79b9_7f4a_7c15);
    n = (n ^ (n >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    n = (n ^ (n >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ (n >> 31)
}
