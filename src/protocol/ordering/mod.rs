//! Orders of delivery, as pure hold-back structures that a delivery component
//! wraps around its core.
//!
//! - [`fifo`]: one sender's batches in the sender's order.
//! - [`causal`]: batches in happened-before order.
//! - [`dependencies`]: the encoding of a batch's causal dependencies.

pub mod causal;
pub mod dependencies;
pub mod fifo;
