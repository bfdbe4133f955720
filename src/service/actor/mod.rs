//! Actors by key: send to "cart 7", and the cluster finds, starts, moves and restores that actor.
//!
//! Implement [`Actor`], add it with [`Node::has_actors`](nodewright::Node::has_actors), and use it through an
//! [`ActorHandle`]. [The guide](nodewright::guide::actors) has a complete program, the guarantees and the limits. Needs the
//! feature `actors`.

// The idea. A hash divides the keys into *shards*. The *registry*, a state machine on the replicated log, gives
// each shard an *owner* among the hosts, and a new *epoch* at each change of owner. A caller sends its request to the
// owner, which runs the actor's handler and, for a durable actor, stores the result in the registry's *ledger*.
//
// The guarantee. Each key of a durable type is linearizable. The ledger accepts a change only with the shard's
// current epoch, and the owner answers only after that. So safety depends on no clock: leases only decide when the
// shards of a silent host move. The state of an actor that is not durable is lost when it leaves memory, and each of
// its messages is handled at most once.
//
// Terms. A *host* is a node that runs actors of a type. A change is *stored* once the log has committed it and this
// node has applied it. The *budget* is `Actors::stored_bytes`, the limit on the size of the ledger. A *stored message*
// is one that an actor sends through the ledger, with `ActorContext::send`. A *level* is a cluster level.
//
// The path of a call. A *turn* is one run of an actor on a thread, for one message or a few.
//
// ```text
//   handle -> sender --requests--> arrivals -> owner -> shard -> pool -> turn (the user's code)
//               ^                                |
//               +-----------responses------------+-- commit_queue <-> registry (placement, ledger)
// ```
//
// | part | files |
// |---|---|
// | the public API | `definition` (the trait), `settings`, `handle`, `store` |
// | joining a node | `setup`; `component` connects all parts; `admin` serves the CLI and the page; `health` |
// | replicated state | `registry`, with `placement`, `ledger`, `holds` and `shipping` |
// | calling | `sender` routes and repeats calls; `tells`; `wire` has the messages |
// | hosting | `lease`; `arrivals` drops stale requests; `owner`, `shard`, `timers`; `drain` prepares a move |
// | running handlers | `pool`, `turn`, `waking` |
// | storing results | `commit_queue`; `encoding` and `stored_value` define the bytes |
// | idempotency keys | `dedup`; `origin` and `holds` keep the keys of a handler's calls; `maintenance` frees them |
// | stored messages | `stored_messages`, with `outbox` and `inbox`; `relay` sends; `retries` parks |
// | write-behind | `states` reads; `write_behind` writes; `database_worker` schedules both |
// | databases | `database` (the trait), `postgres`, `simulated_database` |
// | futures | `tasks` |
//
// This module uses only the public API of the crate, as a user's service would. `tests/outside` checks that by
// compiling it in another crate. So its files name the crate as `nodewright`, and each other through `super`.

mod admin;
mod arrivals;
mod commit_queue;
mod component;
mod database;
mod database_worker;
mod dedup;
mod definition;
mod drain;
mod encoding;
mod handle;
mod health;
mod holds;
mod inbox;
mod lease;
mod ledger;
mod maintenance;
mod origin;
mod outbox;
mod owner;
mod placement;
mod pool;
#[cfg(feature = "postgres")]
mod postgres;
mod registry;
mod relay;
mod retries;
mod sender;
mod settings;
mod setup;
mod shard;
mod shipping;
mod simulated_database;
mod states;
mod store;
mod stored_messages;
mod stored_value;
mod tasks;
mod tells;
mod timers;
mod turn;
mod waking;
mod wire;
mod write_behind;

pub use definition::{Actor, ActorContext};
pub use handle::ActorHandle;
pub use retries::{MessageParked, ParkedMessage};
pub use settings::Actors;
pub use simulated_database::SimulatedDatabase;
pub use store::{StatesHome, Store, StoreOrder, StoreStatus};
pub use tells::TellFailed;
pub use timers::TimerFailed;

#[cfg(feature = "cli")]
pub(crate) use admin::{SERVICE_TIMEOUT, ServiceAnswer, ServiceRequest, service_name};
#[cfg(test)]
pub(crate) use {
    inbox::MessageBatch, ledger::HeldWrite, ledger::ShardWrite, ledger::WholeWrite, registry::Command, wire::Batch,
    wire::RequestExtension, wire::RequestHead, wire::Response,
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
    /// Nobody notices that the lease of a host has expired.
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
    /// A new owner does not know which stored messages its shard has received.
    MarksForgotten,
    /// Later stored messages overtake one that has failed.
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
