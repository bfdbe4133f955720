//! Computes the verdict on a run. Uses only the records on disk, not the nodes' memory or status reports.
//! A *survivor* is an incarnation that was up at the end of the run.
//!
//! - **lost**: a node that was up for the whole run never delivered a required message. Every broadcast of a survivor
//!   is required (validity). Uniform delivery also requires every message that any incarnation delivered, even a
//!   killed one. Reliable delivery requires every message that a survivor delivered. Best effort requires every
//!   delivered message whose origin is a survivor. A survivor that has restarted must hear each surviving sender to the
//!   end, once it has delivered one of its messages, or the sender has broadcast after they connected.
//! - **duplicated**: an incarnation delivered the same message again.
//! - **out of order**: a message was delivered after a later broadcast of its origin (FIFO), or after a message that
//!   depends on it (causal). Dependencies are read from the histories, not from the protocol's own clocks.
//!
//! Events after the last record of a killed incarnation are unknown and never count as violations.

mod history;
mod judge;
mod order;

#[cfg(feature = "lab")]
pub use history::Histories;
pub use history::load;
pub use judge::{Finding, NodeTotals, Verdict, judge};
