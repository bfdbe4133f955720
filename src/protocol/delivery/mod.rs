//! Broadcast: one implementation for nine delivery guarantees.
//!
//! The messages that a component broadcasts between two flushes form a *batch*. The sender numbers each batch, and
//! sends it once to each voter. The voters store the batch, acknowledge it to all, and keep it until it is stable.
//!
//! The guarantees differ in *when* a node delivers. Best effort and reliable deliver on receipt. Uniform waits until a
//! majority of the voters stores the batch; all-ack waits for all unsuspected voters. Hold-back queues add the order
//! ([`crate::protocol::ordering`]). A node always delivers a prefix of each sender's batches. So all variants keep each
//! sender's order, but the unordered variants do not promise it.
//!
//! # How a uniform broadcast survives its sender's crash
//!
//! The guarantee: if any node delivers a batch, even one that then crashes, every correct node delivers it. This needs
//! a majority of the voters to stay up (`f < n/2`). Suppose that alpha crashes after it has sent batch 7 to beta, but
//! not to gamma:
//!
//! ```text
//! alpha --Data 7--> beta                    alpha and beta are a majority, so beta delivers 7; alpha crashes
//!                   beta --Ack 7--> gamma   gamma learns that 7 exists
//!                   beta <--Pull--- gamma   once gamma has stopped waiting for the copy from alpha
//!                   beta --Relay--> gamma   beta and gamma are a majority, so gamma delivers 7
//!                   beta <--Ack 7-- gamma   7 is stable once alpha has restarted or is excluded
//! ```
//!
//! 1. **No node delivers a batch before a majority stores it** (`offer_deliverable` in `broadcast/deliver.rs`, which
//!    counts with `stored_by_majority` in `voters.rs`). So at least one correct voter has each delivered batch. A batch
//!    that no surviving voter stores was delivered nowhere, and may be lost.
//! 2. **A voter keeps a batch until all live voters store it** (`release` in `broadcast/deliver.rs`). So that copy is
//!    still there when another voter asks for it.
//! 3. **Acknowledgements go to all voters, not only to the sender** (`process_changed_origins` in
//!    `broadcast/deliver.rs`). So each voter learns which batches it lacks, and who stores them (`ack_arrived` in
//!    `broadcast/receive.rs`).
//! 4. **A voter pulls a missing batch from any voter that has acknowledged it** (`repair` in `broadcast/repair.rs`). It
//!    then acknowledges the batch too, so the correct voters form a majority of their own. While the sender seems to be
//!    up, the voter first waits a limited time for its copy (`awaits_link`). So a failure detector speeds these steps
//!    up, but they need neither a detector nor the sender.
//! 5. **The voters agree on the sender's last batch** once it has restarted or is excluded, and then delete its state
//!    (`broadcast/ended_origins.rs`).
//!
//! Batches are stored in memory only. So a voter that restarts has lost what it acknowledged, and counts as failed
//! until it has fetched the unstable batches again (`broadcast/join.rs`).
//!
//! The configuration or the node's replicated log defines the voters. With a log, the voters can change while the
//! cluster runs (`broadcast/voter_changes.rs`). Each voter set requires `f < n/2` until a majority of its voters has
//! switched to the next set.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | origin | the incarnation (one run of a node) that has broadcast a batch |
//! | live | not known to have ended, even if crashed or suspected. A voter that has never connected is live only for `absent_after`; later it gets a `Gap` for the released batches |
//! | stable | stored by all live voters, so that no voter will ask for the batch again |
//! | release | to delete a batch that is stable and delivered |
//! | ended | an incarnation that has restarted, left or been excluded |
//! | retired, closed | an ended origin whose batches are all stable; only its last batch number, its *end*, is kept |
//! | joined | a voter whose acknowledgements count, because it has collected the state of enough other voters |
//! | slot | a voter's index in the voter table |
//! | `list`, `seat` | the version of a voter set; a node's entry in the sets, named by the version that added the node |
//! | cause | in causal order, a batch that must be delivered before another one |
//!
//! # Files
//!
//! | file | content |
//! |---|---|
//! | `guarantees` `config` `message` | guarantees, orders and gaps; settings; messages between nodes |
//! | `broadcast/mod` | the component: inputs, sending, and the order of a flush |
//! | `broadcast/receive` | checks and dispatches incoming messages |
//! | `broadcast/deliver` | when to deliver, release and acknowledge |
//! | `broadcast/repair` | pulls and relays missing batches, or skips those that all peers have released |
//! | `broadcast/ended_origins` | agrees on the last batch of an ended origin |
//! | `broadcast/join` | voters that restart: their old acknowledgements, and their recovery |
//! | `broadcast/voter_changes` | switches between the log's voter sets |
//! | `broadcast/backpressure` `flow_control` | bounded memory: slow consumers and stalled peers |
//! | `broadcast/observing` `observers` | the streams from voters to observers |
//! | `broadcast/explain` | texts for `inspect` and `explain` |
//! | `origin_log` | the stored batches of one origin, and the voters' acknowledgements |
//! | `voters` | the voter table; majorities and stability |
//! | `inquiry` | rounds of questions that prove that no voter has a batch |
//! | `best_effort` | best-effort broadcast and its receipts |
//! | `progress` | the counts behind receipts, also for the replicated log |
//!
//! The files outside of `broadcast` hold state, and do not know the component.
//!
//! Source: Cachin, Guerraoui, Rodrigues, *Introduction to Reliable and Secure Distributed Programming*, chapter 3, for
//! names, properties and the majority-ack and all-ack algorithms. Each file describes its extensions.

mod best_effort;
mod broadcast;
mod config;
mod flow_control;
#[cfg(feature = "lab")]
pub mod fuzzing;
mod guarantees;
mod inquiry;
mod message;
mod observers;
mod origin_log;
pub(crate) mod progress;
mod voters;

pub use broadcast::Broadcast;
pub use config::Config;
#[cfg(feature = "lab")]
pub use config::Mutant;
pub use guarantees::{Delivery, Gap, GapReason, Guarantee, Order};
