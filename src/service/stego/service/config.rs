//! Settings of a server.

use crate::protocol::client_access::ClientAccess;
use crate::service::stego::{ImageLimits, MemoryBudget};
use bytes::Bytes;
use std::time::Duration;

/// The configuration of a server.
#[derive(Clone, Debug)]
pub struct Config {
    /// The `host:port` at which clients reach this server. Assignments contain this address.
    pub address: String,
    /// Number of tasks that run concurrently; default: 4. If the node has fewer worker threads, tasks wait in a second
    /// queue.
    pub workers: u32,
    /// Maximum number of tasks waiting for a worker; default: 100. Further tasks are rejected, and the leader assigns
    /// them to another server.
    pub queue_max: u32,
    /// Interval between load reports to the other servers; default: 250 ms. A longer interval is safe, because the
    /// leader also counts its own assignments.
    pub report_every: Duration,
    /// How often the leader checks for tasks of failed servers; default: 250 ms. Each suspicion also triggers a check.
    pub check_every: Duration,
    /// Timeout for the leader's reply; default: 2 s.
    pub leader_timeout: Duration,
    /// How long a new leader waits for a server's first load report before treating it as failed; default: 2 s.
    pub report_timeout: Duration,
    /// Time after which unacknowledged tasks are removed from the history; default: 10 min. The leader measures from
    /// the moment it first saw the task.
    pub keep: Duration,
    /// Maximum number of open tasks; further tasks are rejected.
    pub history_max: usize,
    /// Maximum length of a client's frame, in bytes; default: 100 MiB. Must be less than 128 MiB.
    pub frame_bytes_max: usize,
    /// Maximum total declared length of all clients' current frames, in bytes; default: 1 GiB. Further clients wait.
    /// Memory is allocated only as bytes arrive.
    pub declared_bytes_max: usize,
    /// How long a frame may take to arrive, from its first byte; default: 30 s. The time is extended while more than
    /// 250 kB arrive per second. It also limits how long a client may read nothing of its reply, or stay silent before
    /// it is admitted.
    pub frame_timeout: Duration,
    /// How long a connection may be idle between frames; default: 5 min.
    pub idle_timeout: Duration,
    /// Maximum number of client connections; default: 200. At the limit, a new connection replaces an idle connection.
    pub clients_max: usize,
    /// The server's own cover image, for clients that send only a payload.
    pub cover: Option<Bytes>,
    /// Size limits for images.
    pub limits: ImageLimits,
    /// Memory for all images that are processed at the same time: 1 GiB. Tasks wait until there is room.
    /// Clones of a configuration share it.
    pub memory: MemoryBudget,
    /// Access control: admits local clients, and clients that send the server's token.
    pub access: ClientAccess,
    /// Publishes [`TaskDone`](super::TaskDone) with every result.
    pub publish_results: bool,
    /// Publishes the events that checkers need.
    #[doc(hidden)]
    pub traced: bool,
    #[cfg(feature = "lab")]
    pub mutant: Option<Mutant>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            address: String::new(),
            workers: 4,
            queue_max: 100,
            report_every: Duration::from_millis(250),
            check_every: Duration::from_millis(250),
            leader_timeout: Duration::from_secs(2),
            report_timeout: Duration::from_secs(2),
            keep: Duration::from_secs(600),
            history_max: 100_000,
            frame_bytes_max: 100 << 20,
            declared_bytes_max: 1 << 30,
            frame_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(300),
            clients_max: 200,
            cover: None,
            limits: ImageLimits::default(),
            memory: MemoryBudget::new(1 << 30),
            access: ClientAccess::default(),
            publish_results: false,
            traced: false,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }
}

/// Bugs for the tests to catch.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// A leader assigns whether or not its epoch is over.
    NoFence,
    /// An acknowledgement is recorded whether or not an earlier one was.
    RecordedTwice,
    /// Tasks of a failed server are not assigned again.
    OrphansForgotten,
    /// A server runs a task without checking its fencing token.
    FenceUnchecked,
    /// A task that finds no room is dropped.
    OverflowDropped,
    /// Results are cached by request number alone, so one client gets the result of another.
    RememberedByNumber,
    /// Requests have an effect although they arrive after their deadline.
    LateRequestsAccepted,
}
