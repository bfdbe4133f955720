//! The last batch numbers of the retired origins that messages no longer list.
//!
//! A crash loop can retire thousands of origins at once. Without these numbers, a lost or late batch of such an origin
//! would count as delivered.

use crate::base::id::{Incarnation, IncarnationNumber, NodeId};
use std::collections::BTreeMap;

/// Ends remembered per node. The limit exceeds the number of origins that can retire at once.
pub(crate) const OLDER_ENDS_KEPT: usize = 8192;

/// See the module.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct OlderEnds {
    ends: BTreeMap<NodeId, BTreeMap<IncarnationNumber, u64>>,
}

impl OlderEnds {
    pub(crate) fn keep(&mut self, origin: Incarnation, end: u64) {
        let ends = self.ends.entry(origin.node).or_default();
        let kept = ends.entry(origin.number).or_default();
        *kept = end.max(*kept);
        if ends.len() > OLDER_ENDS_KEPT {
            ends.pop_first();
        }
    }

    pub(crate) fn get(&self, origin: Incarnation) -> Option<u64> {
        self.ends.get(&origin.node)?.get(&origin.number).copied()
    }

    /// Returns whether the limit may have pushed out the end of `origin`.
    pub(crate) fn may_have_dropped(&self, origin: Incarnation) -> bool {
        let full = self.ends.get(&origin.node).filter(|ends| ends.len() >= OLDER_ENDS_KEPT);
        full.and_then(BTreeMap::first_key_value).is_some_and(|(oldest, _)| origin.number < *oldest)
    }

    /// Returns the ends, the oldest of each node first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Incarnation, u64)> {
        let by_node = self.ends.iter();
        by_node.flat_map(|(&node, ends)| ends.iter().map(move |(&number, &end)| (Incarnation { node, number }, end)))
    }

    pub(crate) fn clear(&mut self) {
        self.ends.clear();
    }
}
