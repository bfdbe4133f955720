//! Code that only opens the data of old releases. `tests/it/layers.rs` lists the files that may import it.
//!
//! | file | contents |
//! |---|---|
//! | `first_release` | entries of 4a6ecef, by the rules of that release |
//! | `first_format` | the same entries in a log that c7e58cf has continued |

pub(super) mod first_format;
pub(super) mod first_release;
