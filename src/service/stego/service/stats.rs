//! The statistics that a server reports.

use serde::{Deserialize, Serialize};

/// Statistics of one server. They are available even without a leader.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct StegoStats {
    /// The server's id.
    pub server: u64,
    /// The server's name.
    pub name: String,
    /// The server's address for clients.
    pub address: String,
    /// The load score, 0 to 100; none before the first sample.
    pub load: Option<f64>,
    /// Tasks that run.
    pub running: u32,
    /// Tasks that wait for a worker.
    pub queued: u32,
    /// Maximum number of waiting tasks.
    pub queued_max: u32,
    /// Worker threads.
    pub workers: u32,
    /// Tasks that completed successfully.
    pub served: u64,
    /// Tasks that failed, for example because the payload did not fit.
    pub failed: u64,
    /// Tasks rejected because the queue was full.
    pub full: u64,
    /// Tasks rejected because of a stale fencing token or a reassignment.
    pub fenced: u64,
    /// Acknowledgements that this server recorded.
    pub recorded: u64,
    /// Tasks that this server assigned as the leader.
    pub assigned: u64,
    /// Tasks that this server reassigned because their server failed or was full.
    pub reassigned: u64,
    /// Open tasks in the history.
    pub open: u64,
    /// The leader's id, as known here.
    pub leader: Option<u64>,
    /// The leader's epoch.
    pub epoch: Option<u64>,
    /// Connected clients.
    pub clients: u64,
    /// Aborted connections, for example after a late, oversized or malformed frame.
    pub cut: u64,
    /// Messages that a client may not send: those of servers, and acknowledgements of other clients' tasks.
    pub forged: u64,
    /// Connections that were closed because the token was missing or wrong.
    pub unauthorized: u64,
    /// Requests that arrived after their deadline and were ignored.
    pub late: u64,
}
