//! Actors by key: send to "cart 7", and the cluster finds, starts, moves and restores that actor.
//!
//! Implement [`Actor`], add it with [`Node::has_actors`](nodewright::Node::has_actors), and use it through an
//! [`ActorHandle`]. [The guide](nodewright::guide::actors) has a complete program, the guarantees and the limits. Needs the
//! feature `actors`.

// This module uses only the public API of the crate.
//
//   handle -> sender -- requests -> arrivals -> owner -> shard -> pool -> turn (the user's code)
//                ^                                |
//                +---------- responses -----------+<- storage <-> registry (placement, ledger) <- seat, upkeep
//
// A hash divides the keys into shards. The registry, a state machine on the log, gives each shard an owner and an epoch.
// The ledger stores a change only with the shard's present epoch, and a durable actor answers only after that. So the
// safety of durable actors depends on no clock. Leases only decide when the shards of a silent host move.
//
// While a handler waits, `suspended` keeps its turn. `waking` tells when the turn must go back to the pool.
//
// A call has one effect because `memory` recognises its repetition. For the calls of a handler that may run again,
// `origin` names that handler, `holds` keeps their idempotency keys, and `upkeep` lets them go.
//
// Stored messages are part of the ledger (`mail`). The owner's `post` sends them on (`courier`, `delivery`), and gives
// them to handlers (`inbox`). `shares` keeps one key from taking the room of all. `retries` decides what follows the failure
// of a stored message or a timer.
//
// With a database, the ledger passes states on (`shipping`, `shipper`), and `states` finds them.

mod arrivals;
mod clock;
mod component;
mod condition;
mod contained;
mod courier;
mod database;
mod definition;
mod delivery;
mod depot;
mod fingerprint;
mod halt;
mod handle;
mod holds;
mod inbox;
mod ledger;
mod letter;
mod mail;
mod managing;
mod memory;
mod message_marks;
mod origin;
mod overwrites;
mod owner;
mod parked;
mod placement;
mod pool;
mod post;
#[cfg(feature = "postgres")]
mod postgres;
mod registry;
mod retries;
mod runtime_end;
mod seat;
mod sender;
mod service;
mod settings;
mod setup;
mod shard;
mod shares;
mod shipper;
mod shipping;
mod simulated_database;
mod states;
mod storage;
mod store;
mod suspended;
mod tasks;
mod tells;
mod tenure;
mod timer_message;
mod timers;
mod turn;
mod upkeep;
mod versions;
mod waking;
mod window;
mod wire;

pub use definition::{Actor, ActorContext};
pub use handle::ActorHandle;
pub use parked::{MessageParked, ParkedMessage};
pub use settings::Actors;
pub use simulated_database::SimulatedDatabase;
pub use store::{StatesHome, Store, StoreOrder, StoreStatus};
pub use tells::TellFailed;
pub use timers::TimerFailed;

#[cfg(feature = "cli")]
pub(crate) use service::{SERVICE_TIMEOUT, ServiceAnswer, ServiceRequest, service_name};
#[cfg(test)]
pub(crate) use {
    inbox::Parcel, ledger::HeldWrite, ledger::ShardWrite, ledger::WholeWrite, registry::Command, wire::Batch,
    wire::RequestHead, wire::Response, wire::Rider,
};

/// The target of this module's log messages.
const LOG: &str = "nodewright::actor";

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
    /// A stored message leaves before it is stored.
    SendsUnstored,
    /// A new owner does not know which stored messages its shard has got.
    MarksForgotten,
    /// Later stored messages pass one that has failed.
    FailuresOvertaken,
    /// The id of a stored message depends on the epoch of its receiver.
    IdsDrift,
    /// A handler that returns after its deadline stores its result.
    LateHandlersStore,
    /// A deleted actor stays in the memory.
    DeletedActorsLive,
    /// The log drops a shipment that the database may lack.
    ConfirmsUnshipped,
}
