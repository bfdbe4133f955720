//! Broadcast: one implementation for nine delivery guarantees.
//!
//! The messages that a component broadcasts between two flushes form a batch. The origin numbers each batch
//! and sends it once to each peer. Peers acknowledge batches by number and store them until they are stable.
//!
//! The guarantees differ in *when* they deliver. Best effort and reliable deliver on receipt. Uniform waits
//! until a majority of the voters stores the batch; all-ack waits for all unsuspected voters. Hold-back queues
//! add the order ([`crate::protocol::ordering`]). A node always delivers a prefix of each origin's batches.
//! So all variants keep each sender's order, but the unordered variants do not promise it.
//!
//! The configuration or the node's replicated log defines the voters. With a log, the voters can change while
//! the cluster runs (`voter_changes`). Each voter set requires `f < n/2` until a majority of its voters has
//! switched to the next set.
//!
//! Files of this module:
//!
//! | file | content |
//! |---|---|
//! | `guarantees` | guarantees, orders and their names |
//! | `config` | settings |
//! | `manifest` | manifests for the resolver and the plan |
//! | `message` | messages between nodes |
//! | `broadcast` | the component: inputs in, one flush |
//! | `requests` | combines broadcast requests into batches |
//! | `receive` | validates and dispatches incoming messages |
//! | `deliver` | when to deliver, release, acknowledge |
//! | `best_effort` | best-effort broadcast and its credit |
//! | `late_voters` | the first best-effort batches, for voters that have never connected |
//! | `stored_batch` | a batch in memory |
//! | `origin_log` | the stored batches of one origin |
//! | `voters` | the voter table; majorities and stability |
//! | `voter_incarnations` | restarts and exclusions of voters |
//! | `voter_changes` | switches between the log's voter sets |
//! | `join` | collects state after a restart |
//! | `repair` | pull and relay |
//! | `skip` | when a new incarnation gives up released batches |
//! | `inquiry` | the proof that no voter has a batch |
//! | `old_causes` | retired origins that a voter may still deliver |
//! | `ended_origins` | retires ended origins |
//! | `flow_control`, `pressure` | bounded memory: the state of slow consumers; pauses and stalled peers |
//! | `observers`, `observing` | the streams between observers and their sync sources; what goes into them, and comes out |
//! | `progress` | receipts, also those of the replicated log |
//! | `explain` | inspection and explanations |
//!
//! Source: Cachin, Guerraoui, Rodrigues, *Introduction to Reliable and Secure
//! Distributed Programming*, chapter 3, for names, properties and the
//! majority-ack and all-ack algorithms. Each file describes its extensions.

mod best_effort;
mod broadcast;
#[cfg(test)]
mod chaos;
#[cfg(test)]
mod cluster;
mod config;
mod deliver;
mod ended_origins;
mod event;
mod explain;
mod flow_control;
#[cfg(feature = "lab")]
pub mod fuzzing;
mod guarantees;
mod inquiry;
mod join;
mod late_voters;
mod manifest;
mod message;
mod observers;
mod observing;
mod old_causes;
mod origin_log;
mod pressure;
pub(crate) mod progress;
mod receive;
mod repair;
mod requests;
#[cfg(test)]
mod schedules;
mod skip;
mod stored_batch;
mod voter_changes;
mod voter_incarnations;
mod voters;

pub use broadcast::Broadcast;
pub use config::Config;
#[cfg(feature = "lab")]
pub use config::Mutant;
pub use event::{Gap, GapReason};
pub use guarantees::{Delivery, Guarantee, Order};
