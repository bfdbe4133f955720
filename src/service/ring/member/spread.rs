//! Keeps the copies of a chunk in different zones. Nothing changes if all nodes share a zone, or no two do.

use crate::base::id::NodeId;
use crate::component::Zones;

/// Orders nodes so that the zones take turns. Neighbours then back each other, and equal zones get equal loads.
pub(super) fn interleave(ring: &[NodeId], zones: &Zones) -> Vec<NodeId> {
    let mut ranked =
        Vec::from_iter(ring.iter().enumerate().map(|(at, node)| (zones.beside(*node, &ring[..at]), *node)));
    // Nodes of older versions name no zone, although they may share one.
    if ring.iter().all(|node| zones.of(*node).is_some()) {
        ranked.sort_by_cached_key(|(rank, node)| (*rank, ring.iter().position(|it| zones.of(*it) == zones.of(*node))));
    }
    ranked.into_iter().map(|(_, node)| node).collect()
}

/// Replaces each holder that has the zone of an earlier one, if a node of `ring` has a zone without a copy. `turn` chooses
/// among such nodes.
pub(super) fn spread(mut holders: Vec<NodeId>, ring: &[NodeId], turn: u64, zones: &Zones) -> Vec<NodeId> {
    for at in 1..holders.len() {
        if zones.beside(holders[at], &holders[..at]) > 0 {
            let free = Vec::from_iter(ring.iter().filter(|node| adds_zone(**node, &holders, zones)));
            if let Some(chosen) = turn.checked_rem(free.len() as u64) {
                holders[at] = *free[chosen as usize];
            }
        }
    }
    holders
}

/// Returns whether two holders share a zone, although one of `nodes` has a zone without a copy.
pub(super) fn is_crowded(holders: &[NodeId], mut nodes: impl Iterator<Item = NodeId>, zones: &Zones) -> bool {
    holders.iter().any(|node| zones.beside(*node, holders) > 1) && nodes.any(|node| adds_zone(node, holders, zones))
}

fn adds_zone(node: NodeId, holders: &[NodeId], zones: &Zones) -> bool {
    zones.of(node).is_some() && zones.beside(node, holders) == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn copies_take_as_many_zones_as_there_are(names in prop::collection::vec("[a-d]", 1..9), copies in 1..5usize, turn: u64) {
            let ring = Vec::from_iter((0..names.len() as u64).map(NodeId));
            let zones = Zones::from_iter(ring.iter().copied().zip(names));
            let before = &ring[..copies.min(ring.len())];
            let after = spread(before.to_vec(), &ring, turn, &zones);
            prop_assert_eq!(zones.count(after.clone()), copies.min(zones.count(ring.clone())));
            prop_assert_eq!(Zones::default().count(after.clone()), before.len());
            prop_assert_eq!(after != before, is_crowded(before, ring.iter().copied(), &zones));
        }
    }

    #[test]
    fn a_node_without_a_zone_attracts_no_copies() {
        let ring = [0, 1, 2].map(NodeId);
        let zones = Zones::from_iter(ring[..2].iter().map(|node| (*node, "a".to_string())));
        assert_eq!(interleave(&ring, &zones), ring);
        assert_eq!(spread(ring[..2].to_vec(), &ring, 0, &zones), ring[..2]);
    }
}
