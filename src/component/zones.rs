//! Zones: the nodes of one zone may fail together.

use crate::base::event::Event;
use crate::base::id::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The zones that nodes have named. Any other node counts as a zone of its own. The last event is retained.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Zones(Arc<BTreeMap<NodeId, String>>);

impl Event for Zones {
    const NAME: &'static str = "zones";
    const RETAINED: bool = true;
}

impl FromIterator<(NodeId, String)> for Zones {
    fn from_iter<I: IntoIterator<Item = (NodeId, String)>>(zones: I) -> Self {
        Zones(Arc::new(zones.into_iter().collect()))
    }
}

impl Zones {
    pub(crate) fn of(&self, node: NodeId) -> Option<&str> {
        self.0.get(&node).map(String::as_str)
    }

    /// Returns the number of zones that these nodes are in.
    pub(crate) fn count(&self, nodes: impl IntoIterator<Item = NodeId>) -> usize {
        BTreeSet::from_iter(nodes.into_iter().map(|node| self.of(node).ok_or(node))).len()
    }

    /// Returns how many of `nodes` are in the zone of `node`.
    pub(crate) fn beside(&self, node: NodeId, nodes: &[NodeId]) -> usize {
        let zone = self.of(node).ok_or(node);
        nodes.iter().filter(|other| self.of(**other).ok_or(**other) == zone).count()
    }
}
