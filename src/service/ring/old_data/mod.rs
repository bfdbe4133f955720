//! Converts the data of the *first ring*: the format that the releases 4a6ecef and c7e58cf wrote, with the metadata in
//! the replicated map and one file for each part. Nothing here serves files.
//!
//! | file | content |
//! |---|---|
//! | `manifest` `first_ring` | how that ring described files and nodes in the replicated map |
//! | `conversion` | imports them into the catalog, and opens it. A new ring takes the same steps, with nothing to import |
//! | `part_log` | how that ring recorded the parts on a node's disk |
//! | `adoption` | turns these parts into chunks |
//!
//! `tests/it/layers.rs` lists the files that may import this module.

pub mod adoption;
pub(super) mod conversion;
pub mod first_ring;
pub mod manifest;
pub mod part_log;
