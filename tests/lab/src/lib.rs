//! The laboratory of Nodewright: everything that tests and measures the product, but is not part of it.
//!
//! | module | content |
//! |---|---|
//! | [`scenario`] | simulated clusters with faults and planted bugs, and the properties that must hold |
//! | [`isolated_cluster`] | many broadcast components over perfect queues, for the scenarios `core.*` |
//! | [`sim`], [`bench`], [`soak`] | the commands of `nodewright-lab` |
//! | [`browser`] | a real Chromium for the tests of the pages |
//! | [`certificates`] | a certificate authority for the tests and the benchmark of TLS |
//! | [`fuzzing`] | one function for each fuzz target of `fuzz/` |
//!
//! `cargo test` in the root folder runs `tests/main.rs`: long simulations, exhaustive models, and a check that every
//! planted bug is found.

pub mod bench;
pub mod browser;
pub mod certificates;
mod command;
pub mod fuzzing;
pub mod isolated_cluster;
mod notes;
pub mod scenario;
pub mod sim;
pub mod soak;

pub use command::{built, example, main};
