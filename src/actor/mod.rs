//! Actors by key: send to "cart 7", and the cluster finds, starts, moves and restores that actor.
//!
//! Implement [`Actor`], add it with [`Node::has_actors`](nodewright::Node::has_actors), and use it through an
//! [`ActorHandle`]. [The guide](nodewright::guide::actors) has a complete program, the guarantees and the limits. Needs the
//! feature `actors`.

// This module uses only the public API of the crate.
//
//   handle -> sender -- requests -> arrivals -> owner -> shard -> pool, suspended -> turn (the user's code)
//                ^                                |
//                +---------- responses -----------+<- storage <-> registry (placement, ledger) <- seat, upkeep
//
// A hash divides the keys into shards. The registry, a state machine on the log, gives each shard an owner and an epoch.
// The ledger stores a change only with the shard's present epoch, and a durable actor answers only after that. So the
// safety of durable actors depends on no clock. Leases only decide when the shards of a silent host move.
//
// A call has one effect because `memory` recognises its repetition. For the calls of a handler that may run again,
// `origin` names that handler, `holds` keeps their idempotency keys, and `upkeep` lets them go.

mod arrivals;
mod clock;
mod component;
mod contained;
mod definition;
mod fingerprint;
mod handle;
mod holds;
mod ledger;
mod memory;
mod message_marks;
mod origin;
mod owner;
mod placement;
mod pool;
mod reading;
mod registry;
mod seat;
mod sender;
mod settings;
mod shard;
mod storage;
mod suspended;
mod tells;
mod tenure;
mod timer_message;
mod timers;
mod turn;
mod upkeep;
mod wire;

pub use definition::{Actor, ActorContext};
pub use handle::ActorHandle;
pub use settings::Actors;
pub use tells::TellFailed;
pub use timers::TimerFailed;

#[cfg(test)]
pub(crate) use {
    ledger::HeldWrite, ledger::ShardWrite, registry::Command, wire::Batch, wire::RequestHead, wire::Response,
};

/// The target of this module's log messages.
const LOG: &str = "nodewright::actor";

/// From this cluster level on, all nodes know holds, probes, reported floors, and fingerprints of values.
const HOLDS_LEVEL: u8 = 3;

/// Bugs for the tests to catch.
#[cfg(feature = "lab")]
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub enum Mutant {
    /// The answer leaves before the state is stored.
    AnswersEarly,
    /// A new owner does not know which calls were handled.
    OutcomesForgotten,
    /// A new owner does not know the used idempotency keys.
    KeysForgotten,
    /// A new owner does not know the timers.
    TimersForgotten,
    /// The sender repeats its open calls in the wrong order.
    ResendsReversed,
    /// Nobody notices that a host has lost its lease.
    NobodyWatches,
    /// An owner answers although the ledger has refused its write.
    FenceIgnored,
    /// An answer without a change relies on the lease, and does not wait for the log.
    ReadsTrustLease,
    /// A new owner reads the times of timers as if its last command had taken no time.
    TimersEarly,
    /// A message for a busy actor starts another turn.
    TurnsOverlap,
    /// A timer's handler runs before the timer is stored.
    TimersUnstored,
    /// A timer is deleted although its handler has failed.
    FailedTimersDropped,
    /// The idempotency keys of a handler's calls expire although the handler can run again.
    KeysNotHeld,
    /// A request is handled however long it has been on its way.
    OldRequestsPass,
}
