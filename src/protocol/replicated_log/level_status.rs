//! What operators learn about versions, the cluster level and the limits.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The cluster level and the limits, as one node knows them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LevelStatus {
    /// The cluster level. `None` while the node is loading, joining or disabled.
    pub level: Option<u8>,
    /// The limits in force, such as `documents.bytes_max`. Limits with `bytes` in their name count bytes.
    pub limits: BTreeMap<String, u64>,
    /// The members of the replicated log.
    pub nodes: Vec<NodeVersion>,
    /// Why this node does not work with some of its peers. Each text names the peer and the remedy.
    pub conflicts: Vec<String>,
    /// Set while the recorded limits may be lower than those of the version that wrote the log. Data may then be
    /// missing. The text names the remedy.
    pub doubt: Option<String>,
    /// Set while the cluster is below level 3, as an old release has left it. The level rises by itself, and writes wait
    /// until then. The text names what stands in the way, such as a member that is down, and the remedy.
    pub writes_wait: Option<String>,
    /// Other things that an operator should read.
    pub warnings: Vec<String>,
    /// Set while this node's wall clock differs from the cluster's time by 5 s or more.
    pub wrong_clock: Option<String>,
    /// Set while a second cluster claims the place of this one. The text is also among the conflicts.
    pub rival: Option<String>,
}

impl LevelStatus {
    pub(super) fn texts(&self) -> impl Iterator<Item = &String> {
        self.conflicts.iter().chain(&self.doubt).chain(&self.warnings)
    }
}

/// The program that a member runs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeVersion {
    /// The name of the node, or its id if this node has never met it.
    pub name: String,
    /// The version of Nodewright. `None` if the node is not connected.
    pub version: Option<String>,
    /// The highest cluster level that the program knows. `None` as for `version`.
    pub level_max: Option<u8>,
}
