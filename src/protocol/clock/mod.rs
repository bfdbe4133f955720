//! Logical clocks, which relate events without a shared physical clock.
//!
//! - [`Lamport`]: one counter per node; if one event happened before another,
//!   its reading is smaller. The reverse does not hold.
//! - [`VectorClock`]: one counter per incarnation. Captures exactly the happened-before relation, a partial order.
//! - [`Clocks`]: the clocks of one node, shared by all components that create timestamps.
//! - [`LamportClock`], [`VectorTime`]: the components through which users read the clocks.
//!
//! Clocks do not affect the delivery order. Causal delivery uses its own broadcast counters
//! ([`super::ordering::causal`]).

mod component;
mod lamport;
mod register;
mod vector;

pub use component::{LamportClock, TickLamport, TickVector, VectorTime};
pub use lamport::Lamport;
pub use register::Clocks;
pub use vector::VectorClock;
