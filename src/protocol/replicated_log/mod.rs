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
//! *Done, not done, unknown.* A proposal that was not sent before its deadline is
//! refused: not done. The outcome of a proposal that was sent and is not applied here
//! is unknown ([`CallError::TimedOut`](crate::base::error::CallError)). No leader appends a
//! proposal after its deadline. So an unknown proposal ends soon after the nodes can
//! reach each other again, and it never changes what was written after the deadline.
//! With an idempotency key, [`ReadOutcome`] returns the outcome later, and
//! repeating the proposal does it once; keys are valid for at least 10 minutes.
//!
//! *Broadcast.* An entry for a channel without a state machine is a broadcast
//! ([`Delivery::Total`](crate::protocol::delivery::Delivery)). Each replica delivers it to the component of that
//! channel. An incarnation delivers each entry once, in log order. After a restart, delivery begins after the
//! newest snapshot, so some entries are delivered again. A [`Gap`](crate::protocol::delivery::Gap) reports
//! broadcasts that a snapshot has replaced. A slow consumer slows down the broadcasts of all nodes.
//!
//! *Members.* A group starts with all configured voters. To join at run time, a node connects to all members
//! ([`PeerRole::Joiner`](crate::component::PeerRole)) and repeatedly sends its replica id. The leader adds the
//! replica as a learner, which catches up from a snapshot and the following log entries. Joint consensus then
//! makes it a voter, if there are fewer than [`VOTERS_MAX`] voters. Further replicas stay learners until a
//! voter is removed, or stays silent.
//!
//! The log does not store addresses. An address may change without a majority, and must be known before the log
//! can be read. Direct links to all members keep a joining node independent of its seed node.
//!
//! *Voter sets.* Each applied change of the voters publishes a
//! [`VoterSet`](crate::protocol::membership::VoterSet), with the entry's index as its version. Broadcast,
//! membership and other components count majorities with this set. The set is part of the state and of snapshots.
//!
//! | file | content |
//! |---|---|
//! | `component` `signal` | the phases of a replica, and its inputs |
//! | `load_directory` `identity` `loaded_state` `first_writes` | reading the directory at the start, and the first writes |
//! | `group` `members` | hellos; founding and joining |
//! | `rivals` | two clusters in one place |
//! | `witness` `lineage` `witness_file` `probation` `copy_verdict` | a directory that was rolled back or copied: noticing it, and what becomes of it |
//! | `cluster_time` `dates` | the date on which the voters agree, and the calls that need it |
//! | `attendance` `roll_call` `last_change` `member_events` `names` | silent members; who answers now; when a removed voter may stop; events about the members; their names |
//! | `new_group` `state_image` | recovery from one directory; backups |
//! | `calls` `callers` `proposals` `broadcasts` `reads` `reconfiguration` | open requests of this node |
//! | `replica` | connects the engine with the machines below |
//! | `engine` `entry_cache` `pace` | wrapper of the consensus engine; its election timer |
//! | `flow` `catch_ups` | followers on slow links: their window; the entries behind their snapshot |
//! | `leadership` `leader_clock` `proposal_batcher` `copies` | the way of a proposal into the engine |
//! | `persist_queue` `wal` `record` `recovery` | the log on disk |
//! | `ballast` `leftovers` `room` `full_disk` | full disks: the way out, also after a crash; refusing new data; writing again |
//! | `compactions` | a compaction that an operator asks for |
//! | `condition` | the proof for the overview |
//! | `extent` `pulse` `scrubber` `read_errors` `repair` `salvage` | lost data: noticing it, and the ways out |
//! | `back_pressure` | slow consumers of broadcasts |
//! | `snapshots` `snapshot` `snapshot_file` `snapshot_meta` `pieces` `fields` `state_reader` `snapshot_transfer` | snapshots: files, format and streams |
//! | `applier` `queries` `state` `state_machine` `outcomes` `fence` `visit` | the replicated state |
//! | `turn` | pauses in long work, so that heartbeats go out in time |
//! | `histories` `state_hashes` | comparison of the replicas |
//! | `level` `level_status` `folder_marks` | versions, the cluster level, and limits |
//! | `old_data` | replaying a log of the first release; the file `PLACE` of version 0.3.0 |
//! | `level_raise` `automatic_raise` `upgrade` | raising the level: the steps; for an old cluster; on request |
//! | `message` `wire` `entry` | wire formats |
//!
//! Tests named `trap_N` cover known pitfalls of the consensus engine.

mod applier;
mod attendance;
mod automatic_raise;
mod back_pressure;
mod ballast;
mod broadcasts;
mod callers;
mod calls;
mod catch_ups;
mod cluster_time;
mod compactions;
mod component;
mod condition;
mod config;
mod copies;
mod copy_verdict;
mod dates;
mod engine;
mod entry;
mod entry_cache;
mod event;
mod extent;
mod fence;
mod fields;
mod first_writes;
mod flow;
mod folder_marks;
mod full_disk;
mod group;
mod histories;
mod identity;
mod last_change;
mod leader_clock;
mod leadership;
mod leftovers;
mod level;
mod level_raise;
mod level_status;
mod lineage;
mod load_directory;
mod loaded_state;
mod member_events;
mod members;
mod message;
mod mix;
mod names;
mod new_group;
mod old_data;
mod outcomes;
mod pace;
mod persist_queue;
mod pieces;
mod probation;
mod proposal_batcher;
mod proposals;
mod pulse;
mod queries;
mod read_errors;
mod reads;
mod reconfiguration;
mod record;
mod recovery;
mod repair;
mod replica;
mod rivals;
mod roll_call;
mod room;
mod salvage;
mod scrubber;
mod signal;
mod snapshot;
mod snapshot_file;
mod snapshot_meta;
mod snapshot_transfer;
mod snapshots;
mod state;
mod state_hashes;
mod state_image;
mod state_machine;
mod state_reader;
mod turn;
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
pub use fields::{FieldPlace, Fields};
pub use folder_marks::{FORMAT, LIMITS, format_level};
pub use identity::{IDENTITY, read_identity};
pub use level::LEVEL_MAX;
pub use level_status::{LevelStatus, NodeVersion};
pub use load_directory::SNAPSHOTS;
pub use members::GroupMember;
pub use message::{Message, ProposalReply, QueryReply, ReplicaStatus};
pub(crate) use outcomes::KEYED_TIMEOUT_MAX;
pub use outcomes::{KEY_BYTES_MAX, KEYS_MAX, NumberedKeys};
pub use pieces::Pieces;
pub use rivals::{ClusterFence, FENCE};
pub use signal::Timer;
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
