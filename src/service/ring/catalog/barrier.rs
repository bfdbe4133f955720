//! The argument of a barrier, which the log and the text protocol share.

use serde::{Deserialize, Serialize};

/// Counts as a change of some files for later guards, so that a client can rely on what it reads next.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Barrier {
    /// The name of a file, or of a folder with its `/`. The empty name is the whole ring.
    pub place: String,
    /// Whether it also counts for the names that have no file.
    pub stops_new: bool,
}
