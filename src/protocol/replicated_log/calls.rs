//! The calls that a replica accepts from its own node.

use super::entry::{IdempotencyKey, RequestKey};
use crate::base::id::{Kind, NodeId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Appends a command for the state machine of a channel.
#[derive(Clone, Debug)]
pub struct Propose {
    /// Channel of the state machine.
    pub channel: Kind,
    /// The command; at most 1 MiB, including a fencing token in front of it. The header of the log entry does not
    /// count.
    pub command: Bytes,
    /// Idempotency key. A request that is retried with the same key, through any node, takes effect at most once.
    pub key: Option<RequestKey>,
}

/// Like [`Propose`], for a command that contains the cluster's time.
#[derive(Clone)]
#[non_exhaustive]
pub struct ProposeDated {
    /// The approximate size of the command, which counts against the queue's limit while the call waits for the time.
    pub bytes: u64,
    /// Builds the proposal from the time in milliseconds since 1970.
    pub make: Arc<dyn Fn(u64) -> Propose + Send + Sync>,
}

/// Reads the cluster's time, in milliseconds since 1970. No minority of the voters' clocks can move it.
#[derive(Clone, Copy, Debug)]
pub struct ReadDate;

/// Reads the outcome of the proposal with an idempotency key. The reply is empty if no outcome
/// is stored; otherwise it has term and index, 8 bytes each, and the reply of the machine.
#[derive(Clone, Copy, Debug)]
pub struct ReadOutcome {
    /// Idempotency key.
    pub key: IdempotencyKey,
}

/// How recent the state must be that answers a query.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Consistency {
    /// Includes everything that was acknowledged before the query. Needs an answer of a majority.
    #[default]
    Linearizable,
    /// The current state of this replica.
    Stale,
    /// At least the state at this index, for example that of the caller's last write.
    AtLeast(u64),
}

/// Sends a query to the state machine of a channel.
#[derive(Clone, Debug)]
pub struct Query {
    /// Channel of the state machine.
    pub channel: Kind,
    /// The query.
    pub query: Bytes,
    /// How recent the state must be.
    pub level: Consistency,
}

/// Removes a node from the group, unless the remaining voters could not form a majority.
///
/// Only the current replica of the node is removed; a replica that joins later stays.
#[derive(Clone, Copy, Debug)]
pub struct RemoveMember {
    /// The node.
    pub node: NodeId,
}

/// Transfers leadership to another node.
#[derive(Clone, Copy, Debug)]
pub struct TransferLeadership {
    /// The next leader.
    pub to: NodeId,
}

/// Reads or changes the cluster level and the limits. The reply shows the level and the limits after the request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LevelRequest {
    /// Is answered at once, from this replica's state.
    Read,
    /// Includes all changes that were acknowledged before. Needs an answer of a majority.
    ReadLatest,
    /// Raises the level to the highest that this program knows.
    Raise {
        /// Raises it even if a member may have replayed an old log with the wrong limits.
        accept_limits: bool,
    },
    /// Sets the limit with this name.
    SetLimit(String, u64),
}

/// A [`LevelRequest`] of a client.
pub struct ClientRequest(pub(super) Bytes);

/// Reads what this replica knows about the log and its group.
#[derive(Clone, Copy, Debug)]
pub struct ReadStatus;

/// Reads the names of the members, as this replica last saw them.
#[derive(Clone, Copy, Debug)]
pub struct ReadNames;

/// Lists the channel of each state machine that has applied a command, and whether that machine holds user data. If the
/// log has carried broadcasts, they are listed as user data under the log's own component name.
#[derive(Clone, Copy, Debug)]
pub struct ReadChannels;

/// Asks whether this is the only reachable node that runs a given service. The peers' hellos list the names of limits,
/// not of services, so the argument is the name of one of the service's limits. The reply is false if the replica
/// cannot tell.
#[derive(Clone, Copy, Debug)]
pub struct RunsAlone(pub &'static str);

/// Returns a histogram of the latency of this node's [`Propose`] calls, from microseconds to counts, and resets it.
#[derive(Clone, Copy, Debug)]
pub struct TakeWriteTimes;

/// Replaces this replica's files with one new snapshot. The answer is the snapshot's index.
#[derive(Clone, Copy, Debug)]
pub struct CompactLog;

/// Reads the [`LogFigures`] of this replica.
#[derive(Clone, Copy, Debug)]
pub struct ReadFigures;

/// What a replica has done since its start.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct LogFigures {
    /// How often it has learned of a new leader, the first one included.
    pub leader_changes: u64,
    /// Snapshots that have become durable on its disk.
    pub snapshots_written: u64,
    /// Transfers of a snapshot that it has begun.
    pub snapshots_sent: u64,
    /// Snapshots that it has received whole.
    pub snapshots_received: u64,
    /// The number of followers that need one snapshot after another, because they cannot catch up.
    pub snapshot_loops: u64,
    /// Writes of the log, each with its sync.
    pub syncs: u64,
    /// The time of all those writes.
    pub sync_time: std::time::Duration,
    /// Queries that wait for the worker pool, or run on it.
    pub queries_pooled: u64,
    /// Reads that were refused because of overload.
    pub reads_overloaded: u64,
    /// Proposals that were refused because their queue was full.
    pub writes_overloaded: u64,
    /// Reads of users' state machines whose closure has held up the log for 100 ms or more.
    pub reads_slow: u64,
    /// Queries for the worker pool that were ended because their deadline had passed, or their user had gone.
    pub queries_cancelled: u64,
    /// How far its wall clock is ahead of the cluster's time; 0 while a majority is within a second of it.
    pub clock_offset_ms: Option<i64>,
}
