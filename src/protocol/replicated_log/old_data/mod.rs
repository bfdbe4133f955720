//! Code that only opens the data of old releases. `tests/it/layers.rs` lists the files that may import it.

pub(super) mod first_release;
pub(super) mod place;
