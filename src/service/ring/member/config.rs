//! Settings of a member of the ring.

use crate::base::time::Time;
use crate::protocol::client_access::ClientAccess;
use crate::service::ring::durability::Durability;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Settings of a ring member.
#[derive(Clone)]
pub struct Config {
    /// The address at which clients reach this node (`host:port`). Set it before the node starts.
    /// Default: the node's name.
    pub address: Arc<OnceLock<String>>,
    /// Converts a time of this node's driver to milliseconds since 1970.
    pub wall_ms: Arc<dyn Fn(Time) -> u64 + Send + Sync>,
    /// The replication factor: how many nodes store each part. Default: 2.
    pub copies: u8,
    /// Whether the operator has left `copies` unset. The member then replaces `copies` with the default that was
    /// decided when the ring was created, and clears this flag. Default: no.
    pub takes_default_copies: bool,
    /// Whether a push succeeds with one copy although more are wanted, in a ring of several nodes. Default: no.
    pub allows_one_copy: bool,
    /// Minimum part size, in bytes. Small files are split into fewer parts, but into at least `copies` parts.
    /// Default: 0, which means one part per node.
    pub min_part: u64,
    /// Splits files of any size into parts of exactly 1/n, instead of at block boundaries.
    pub exact: bool,
    /// How safely the copies are stored when a push is acknowledged. Default: strict.
    pub durability: Durability,
    /// Maximum file size, in bytes.
    pub size_max: u64,
    /// The length of the first extents of a stream, in bytes; more than 256 KiB. Default: 64 MiB.
    pub extent_bytes: u64,
    /// How long deleted and overwritten contents can be restored. Default: 10 min.
    pub undo: Duration,
    /// The time after which other nodes get the chunks of a node that stays dead. Default: 10 min.
    pub repair_after: Option<Duration>,
    /// The clients that may use the node: clients on the same machine, and clients that send the node's token.
    pub access: ClientAccess,
    /// `NODE NEXT` connects this node with the ring of a node that was started separately. The program has to act on
    /// [`Meeting`](super::Meeting) events. Default: no.
    pub may_join: bool,
    /// Other services use the log, so a node that leaves the ring keeps its vote. Default: no.
    pub shares_log: bool,
    #[cfg(feature = "lab")]
    pub mutant: Option<Mutant>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            address: Arc::default(),
            wall_ms: Arc::new(|now| now.0 / 1_000_000),
            copies: 2,
            takes_default_copies: false,
            allows_one_copy: false,
            min_part: 0,
            exact: false,
            durability: Durability::Strict,
            size_max: super::super::text::SIZE_MAX,
            extent_bytes: 64 << 20,
            undo: Duration::from_secs(600),
            repair_after: Some(Duration::from_secs(600)),
            access: ClientAccess::default(),
            may_join: false,
            shares_log: false,
            #[cfg(feature = "lab")]
            mutant: None,
        }
    }
}

/// A planted bug, that tests must catch.
#[cfg(feature = "lab")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// Pushes that were given up are never ended, so their chunks stay.
    NeverSettles,
    /// A copy is repaired from whatever bytes a holder gives.
    RepairsUnverified,
    /// A move is finished although a target has failed.
    MovesBlindly,
    /// A read that switches to a newer version of its file keeps the length of the old version.
    OldLength,
    /// The incomplete chunks of a push that has ended are never deleted.
    KeepsIncomplete,
    /// A stream that breaks off is stored as far as it came.
    StoresBrokenStream,
    /// A push does not wait for the first node of a new ring.
    PlacesAtOnce,
    /// A needless chunk waits again for its deletion after each compaction.
    WaitsAgain,
    /// A client's command is proposed without the key of its session.
    IgnoresSession,
}
