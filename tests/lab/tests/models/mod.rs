//! Exhaustive model checks: explore every state that the real protocol cores can reach in a small scope.
//!
//! Each test prints its scope, number of states, depth and duration. By default only a small scope is checked.
//! `NODEWRIGHT_MODELS=full` checks all scopes; use a release build:
//!
//! ```text
//! NODEWRIGHT_MODELS=full cargo test --profile worlds --test lab models:: -- --nocapture
//! ```
//!
//! **Code under test.** The models run production code: the delivery core with its ordering, adapter and codec,
//! and the link core.
//!
//! **Scope above the link.** Three voters start connected and joined, and broadcast at any time.
//! One node crashes (two in the rolling restart), before any step or between any two visible effects of a step.
//! An arbitrary prefix of its sent messages arrives, and the rest is lost. A scope may also allow a restart without
//! state, true and false suspicions, and the exclusion of the crashed incarnation.
//! Each node learns of an exclusion at its own time.
//!
//! A scope may instead have one change of the voters. Each node applies it at its own time, and nodes crash between
//! steps, with all their messages in flight, as far as both sets keep a majority. Queues arrive only as a whole.
//!
//! **Abstractions, and why they are sound.**
//! - Links are FIFO queues for each pair of incarnations and each lane, as the link model verifies.
//!   A block contains either the first message of a queue or the whole queue. Sizes in between are left out.
//! - Time stands still, because the core uses it only for timers. Timers fire in any order when no message is
//!   in flight, since real timeouts span many round trips. This is not guaranteed, so scopes with *hurried* timers
//!   also fire a timer while messages are in flight.
//! - An oracle makes suspicions and exclusions, and covers the behaviour of any detector.
//!   Only crashed incarnations are excluded.
//! - Consumers are fast, so flow control never applies. Clocks and observers are left out.
//!   State comparison ignores statistics counters (`Uncompared`).
//! - A restart notification is dropped if its receiver already knows the new incarnation.
//! - Delivery order is checked at each delivery and is not kept in the state.
//!
//! **Properties.** Each delivery is checked for duplication, creation and order. Liveness is checked in every state
//! without messages in flight. Faults stop, and the nodes and their timers run until the state repeats.
//! All guaranteed messages must then be delivered. A later incarnation may instead report a gap,
//! or know that the messages were already settled.
//!
//! **Not covered.**
//! - More than three nodes, or concurrent crashes. With three nodes, a new incarnation joins through both peers,
//!   so forwarded restart notifications (`NodeRestarted`) have no effect. They matter with five nodes,
//!   which a schedule in the delivery module's tests covers.
//! - Two senders across a restart, and reliable delivery across a restart beyond nine steps: too many states.
//! - Observers, and the exclusion of a running incarnation.
//! - All-ack delivery, which needs an accurate detector.
//!
//! **Blind spots.** Above perfect links, only relays and pulls cause duplicates, and only restarts cause early
//! arrivals. Best effort has neither effect, so its filter is untested here.

mod best_effort;
mod causal;
mod change;
mod checked;
mod election;
mod fifo;
mod link;
pub mod mutants;
mod reliable;
pub mod ring;
mod scope;
mod sharing;
mod step;
mod uniform;
mod world;

/// Returns whether all scopes should be checked.
fn is_full() -> bool {
    std::env::var("NODEWRIGHT_MODELS").is_ok_and(|size| size == "full")
}
