//! A map from keys to small values, on all voters, with multi-key compare-and-set: a state machine
//! of the [replicated log](super::replicated_log).
//!
//! ```text
//!   commit(conditions, operations) -> one entry of the log -> all or nothing
//!   get, list                      -> linearizable, at least an index, or stale
//!   watch(prefix, after)           -> every change after that index, without a gap
//! ```
//!
//! **Guarantee.** A transaction is one log entry. Every replica checks its conditions and applies its
//! operations at the same index. This index becomes the version of the written keys. Reads are linearizable
//! unless the caller requests weaker consistency. Acknowledged writes are as durable as the log.
//!
//! **Watching.** To get the state and every later change, list the keys, then watch from the index of
//! the first page. Each answer names the index up to which it is complete. The next watch continues from
//! that index on any node, even after leader changes, restarts and snapshots. If the changes are no longer
//! stored, the answer is [`MapChanges::Gone`]: list the keys again.
//!
//! **Leases.** `lease_table` holds the leases and the queues of locks in the replicated state. On each node,
//! `lease_keeper` renews the node's own leases, and `lease_expiry` ends those that nobody renews. In a large
//! cluster, `lease_relay` lets many nodes share one renewal.
//!
//! **Bounds.** [`KEY_BYTES_MAX`], [`VALUE_BYTES_MAX`], [`OPERATIONS_MAX`], and a
//! memory budget, beyond which a transaction that would grow the map is refused and
//! changes nothing. The last [`HISTORY_MAX`] changes are held for watches.

mod command;
mod component;
mod lease_calls;
mod lease_expiry;
mod lease_keeper;
mod lease_relay;
mod lease_signal;
mod lease_table;
mod table;

use crate::base::id::Kind;

pub use command::{
    Condition, KEY_BYTES_MAX, KeyChange, KeyPage, KeyValue, MapChanges, MapQuery, OPERATIONS_MAX, Operation,
    Transaction, TxnError, TxnOutcome, VALUE_BYTES_MAX,
};
pub use component::{Commit, CommitFenced, Get, List, ReadResult, ReplicatedMap, Watch};
pub use lease_calls::{AcquireLease, AwaitLeaseEnd, CommitLeased, HeldLease, ReleaseLease};
pub use table::{HISTORY_MAX, MEMORY_BYTES_MAX, MapState};

/// The component's name.
pub const NAME: &str = "replicated_map";
/// The channel of its commands in the log.
pub const CHANNEL: Kind = Kind::of(NAME);
/// The key in which an election in safe mode records its leader.
pub(crate) const LEADER_KEY: &str = "leader";

/// Deliberate bugs that the scenario `locks` must find.
#[cfg(feature = "lab")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// Every token is accepted.
    FenceIgnored,
    /// A later lease gets a lower id.
    TokensFall,
    /// An expiry ends a lease that was renewed meanwhile.
    RenewalUnchecked,
    /// The holder counts its validity from the reply to its renewal.
    ValidFromReply,
    /// An expiry has no effect.
    NeverExpires,
    /// The keys of a lease that has ended still belong to it.
    OwnersStay,
}
