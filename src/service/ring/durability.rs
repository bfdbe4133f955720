//! Durability levels: how safely the copies are stored when a push is acknowledged.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Time after which a copy that was acknowledged at [`Durability::Group`] is synced.
pub const GROUP_TIMEOUT: Duration = Duration::from_millis(100);

/// How safely the copies are stored when a push is acknowledged.
///
/// | level | state of every copy when `OK` is sent | failure that loses the file |
/// |---|---|---|
/// | `strict` | synced | all replica nodes of a part lose their disks |
/// | `group` | written; synced in a batch within 100 ms | all these nodes lose power within that time |
/// | `none` | written; the operating system decides when to sync | the same, within about half a minute |
///
/// At every level, a majority syncs the log entry that stores the file, so a file's existence, version and hashes are
/// never lost. Process crashes lose no data. If a power loss truncates a copy, its hashes reveal the damage. The copy
/// is then never served, and is repaired from another copy. Repaired copies are synced at every level.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub enum Durability {
    /// Every copy is synced before it is acknowledged.
    #[default]
    Strict,
    /// Every copy is written before it is acknowledged, and synced soon afterwards in a batch.
    Group,
    /// Every copy is written before it is acknowledged. No sync is requested.
    None,
}

impl Durability {
    /// All levels, the safest first.
    pub const ALL: [Durability; 3] = [Durability::Strict, Durability::Group, Durability::None];

    /// Returns the name of the level, as used in all input and output.
    pub const fn name(self) -> &'static str {
        match self {
            Durability::Strict => "strict",
            Durability::Group => "group",
            Durability::None => "none",
        }
    }
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Durability {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Durability::ALL.into_iter().find(|level| level.name() == text);
        found.ok_or_else(|| format!("'{text}' is not a durability level: use strict, group or none"))
    }
}
