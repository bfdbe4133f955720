//! Placement: chooses the nodes that store the copies of each part.
//!
//! **Idea.** A push takes some nodes in ring order, its *placement*. Part k belongs to node k of the placement, and its
//! backups to the nodes before it. If a node of the placement is not among the given members, the next node takes its
//! part, as in successor lists (Stoica et al., *Chord*, SIGCOMM 2001, section 5.2). `interleave_zones` and
//! `spread_over_zones` then keep the copies of a chunk in different zones; they change nothing if all nodes share a
//! zone, or no two do. The catalog records the resulting holders, so a node that joins later gets no requests for the
//! file's parts. Only a push and the conversion from the old format use this placement: when a holder leaves later,
//! `member/moves.rs` chooses its replacement.
//!
//! **Guarantee.** The same placement and members always give the same result. A join changes nothing. A leave adds at
//! most one replica node to a part, and only to parts that the leaving node stored. A node that is down remains a
//! member: membership changes only by an explicit decision.

use crate::base::id::NodeId;
use crate::component::Zones;
use std::collections::BTreeSet;

/// Maximum number of nodes in a file's placement. The limit keeps the extent short, which has one digest per node. In a
/// larger ring, a file uses this many nodes, starting at its entry node.
pub const SLOTS_MAX: usize = 20;

/// Returns the nodes that store a part: the owner, then the backups, the nearest first. Only nodes of the placement
/// `slots` that are in `members` count, so the result may have fewer than `copies` nodes or be empty.
///
/// `part` counts from 1.
pub fn replica_nodes(slots: &[NodeId], part: u16, copies: u8, members: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let count = slots.len();
    let Some(own) = usize::from(part).checked_sub(1).filter(|own| *own < count) else { return Vec::new() };
    let is_member = |node: &&NodeId| members.contains(*node);
    let mut forward = (own..own + count).map(|slot| &slots[slot % count]);
    let mut holders: Vec<NodeId> = forward.find(is_member).copied().into_iter().collect();
    for node in (1..count).map(|back| &slots[(own + count - back) % count]).filter(is_member) {
        if holders.len() >= usize::from(copies.max(1)) {
            break;
        }
        if !holders.contains(node) {
            holders.push(*node);
        }
    }
    holders
}

/// Returns the placement of a new file: at most `most` nodes of `ring` that pass `can_take`, in ring order.
/// The search starts at `entry`, even if that node fails `can_take`. If `entry` is outside the ring, the search starts
/// at the ring's first node.
pub fn choose_nodes(ring: &[NodeId], entry: NodeId, most: u16, can_take: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let from = ring.iter().position(|node| *node == entry).unwrap_or(0);
    let most = usize::from(most).min(SLOTS_MAX);
    let around = ring[from..].iter().chain(&ring[..from]).copied();
    around.filter(|node| can_take(*node)).take(most).collect()
}

/// Orders nodes so that the zones alternate. Neighbours, which hold each other's backups, are then in different zones,
/// and zones of equal size get equal loads.
pub(super) fn interleave_zones(ring: &[NodeId], zones: &Zones) -> Vec<NodeId> {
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
pub(super) fn spread_over_zones(mut holders: Vec<NodeId>, ring: &[NodeId], turn: u64, zones: &Zones) -> Vec<NodeId> {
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
pub(super) fn could_use_more_zones(holders: &[NodeId], mut nodes: impl Iterator<Item = NodeId>, zones: &Zones) -> bool {
    holders.iter().any(|node| zones.beside(*node, holders) > 1) && nodes.any(|node| adds_zone(node, holders, zones))
}

fn adds_zone(node: NodeId, holders: &[NodeId], zones: &Zones) -> bool {
    zones.of(node).is_some() && zones.beside(node, holders) == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn the_table() {
        // placement, members, part, copies -> owner, backups
        type Row<'a> = (&'a [u64], &'a [u64], u16, u8, &'a [u64]);
        let rows: [Row<'_>; 24] = [
            // all nodes are members: the k-th node from the start, and its predecessor
            (&[0, 1, 2, 3, 4], &[0, 1, 2, 3, 4], 1, 2, &[0, 4]),
            (&[0, 1, 2, 3, 4], &[0, 1, 2, 3, 4], 2, 2, &[1, 0]),
            (&[0, 1, 2, 3, 4], &[0, 1, 2, 3, 4], 5, 2, &[4, 3]),
            (&[2, 3, 4, 0, 1], &[0, 1, 2, 3, 4], 1, 2, &[2, 1]),
            (&[2, 3, 4, 0, 1], &[0, 1, 2, 3, 4], 4, 3, &[0, 4, 3]),
            (&[0, 1, 2], &[0, 1, 2], 2, 1, &[1]),
            (&[0, 1, 2], &[0, 1, 2], 2, 0, &[1]),
            (&[0, 1, 2], &[0, 1, 2], 2, 9, &[1, 0, 2]),
            // nodes that joined later are never chosen, regardless of their position in the ring
            (&[0, 2, 4], &[0, 1, 2, 3, 4, 5], 2, 2, &[2, 0]),
            // the owner left: the next node takes its part
            (&[0, 1, 2, 3, 4], &[0, 2, 3, 4], 2, 2, &[2, 0]),
            (&[0, 1, 2, 3, 4], &[0, 1, 2, 3], 5, 2, &[0, 3]),
            // owner and its successor left
            (&[0, 1, 2, 3, 4], &[0, 3, 4], 2, 2, &[3, 0]),
            // the backup left: its predecessor replaces it
            (&[0, 1, 2, 3, 4], &[1, 2, 3, 4], 2, 2, &[1, 4]),
            // both left
            (&[0, 1, 2, 3, 4], &[2, 3, 4], 2, 2, &[2, 4]),
            // only one node remains: an owner without a backup
            (&[0, 1, 2], &[2], 1, 2, &[2]),
            (&[0, 1, 2], &[2], 3, 2, &[2]),
            // two remaining nodes store all parts
            (&[0, 1, 2, 3, 4], &[1, 3], 1, 2, &[1, 3]),
            (&[0, 1, 2, 3, 4], &[1, 3], 3, 2, &[3, 1]),
            // a ring of one node
            (&[7], &[7], 1, 2, &[7]),
            // no node of the placement remains
            (&[0, 1], &[5], 1, 2, &[]),
            (&[], &[5], 1, 2, &[]),
            // no such part
            (&[0, 1], &[0, 1], 0, 2, &[]),
            (&[0, 1], &[0, 1], 3, 2, &[]),
            // a node that occurs twice in the placement counts as one copy
            (&[0, 0, 1], &[0, 1], 2, 2, &[0, 1]),
        ];
        for (slots, members, part, copies, holders) in rows {
            let members: BTreeSet<NodeId> = nodes(members).into_iter().collect();
            let found = replica_nodes(&nodes(slots), part, copies, &members);
            assert_eq!(found, nodes(holders), "slots {slots:?}, members {members:?}, part {part}, copies {copies}");
        }
    }

    #[test]
    fn slots_of_a_new_file() {
        let ring = nodes(&[10, 11, 12, 13, 14]);
        let all = |_: NodeId| true;
        assert_eq!(choose_nodes(&ring, NodeId(12), 5, all), nodes(&[12, 13, 14, 10, 11]));
        assert_eq!(choose_nodes(&ring, NodeId(14), 2, all), nodes(&[14, 10]));
        assert_eq!(choose_nodes(&ring, NodeId(12), 5, |node| node.0 != 13 && node.0 != 10), nodes(&[12, 14, 11]));
        assert_eq!(choose_nodes(&ring, NodeId(12), 3, |node| node.0 != 12), nodes(&[13, 14, 10]));
        assert_eq!(choose_nodes(&ring, NodeId(99), 2, all), nodes(&[10, 11]));
        assert_eq!(choose_nodes(&ring, NodeId(10), 5, |_| false), []);
        assert_eq!(choose_nodes(&[], NodeId(10), 5, all), []);
        let long: Vec<NodeId> = (0..100).map(NodeId).collect();
        assert_eq!(choose_nodes(&long, NodeId(95), 100, all).len(), SLOTS_MAX);
    }

    type World = (Vec<NodeId>, BTreeSet<NodeId>, u16, u8);

    fn world() -> impl Strategy<Value = World> {
        let ids = prop::collection::vec(0..40u64, 1..12).prop_map(|mut ids| {
            let mut seen = BTreeSet::new();
            ids.retain(|id| seen.insert(*id));
            ids
        });
        (ids, prop::collection::btree_set(0..40u64, 0..20), any::<u64>(), 1..12u16, 1..5u8).prop_map(
            |(slots, others, kept, part, copies)| {
                let kept = slots.iter().enumerate().filter(|(at, _)| kept >> at & 1 == 1).map(|(_, id)| *id);
                let others = others.into_iter().filter(|id| !slots.contains(id));
                let members = kept.chain(others).map(NodeId).collect();
                (nodes(&slots), members, part.min(slots.len() as u16), copies)
            },
        )
    }

    proptest! {
        #[test]
        fn as_many_as_there_are_each_once_and_of_the_files_own((slots, members, part, copies) in world()) {
            let holders = replica_nodes(&slots, part, copies, &members);
            let there = slots.iter().filter(|node| members.contains(node)).count();
            prop_assert_eq!(holders.len(), there.min(usize::from(copies)));
            prop_assert!(holders.iter().all(|node| slots.contains(node) && members.contains(node)));
            prop_assert_eq!(holders.iter().collect::<BTreeSet<_>>().len(), holders.len());
        }

        #[test]
        fn a_join_moves_nothing((slots, mut members, part, copies) in world(), joiner in 100..200u64) {
            let before = replica_nodes(&slots, part, copies, &members);
            members.insert(NodeId(joiner));
            prop_assert_eq!(replica_nodes(&slots, part, copies, &members), before);
        }

        #[test]
        fn a_leave_moves_what_was_lost((slots, members, part, copies) in world()) {
            let before: BTreeSet<NodeId> = replica_nodes(&slots, part, copies, &members).into_iter().collect();
            for leaver in &members {
                let mut members = members.clone();
                members.remove(leaver);
                let after: BTreeSet<NodeId> = replica_nodes(&slots, part, copies, &members).into_iter().collect();
                let new: Vec<&NodeId> = after.difference(&before).collect();
                prop_assert!(new.len() <= usize::from(before.contains(leaver)), "{} leaves: {:?}", leaver, new);
                prop_assert!(before.iter().all(|node| node == leaver || after.contains(node)));
            }
        }

        #[test]
        fn a_leaver_that_returns_has_its_parts_again((slots, members, part, copies) in world()) {
            let all: BTreeSet<NodeId> = slots.iter().copied().chain(members).collect();
            let holders = replica_nodes(&slots, part, copies, &all);
            prop_assert_eq!(holders[0], slots[usize::from(part) - 1]);
            let backups = 1..usize::from(copies).min(slots.len());
            let before = backups.map(|back| slots[(usize::from(part) - 1 + slots.len() - back) % slots.len()]);
            prop_assert_eq!(&holders[1..], &before.collect::<Vec<_>>()[..]);
        }
    }

    /// The planted bug: the owner as today's ring has it.
    #[test]
    fn an_owner_from_todays_ring_is_caught() {
        let slots = nodes(&[0, 2, 4]);
        let todays: Vec<NodeId> = nodes(&[0, 1, 2, 3, 4]);
        let members: BTreeSet<NodeId> = todays.iter().copied().collect();
        let moved =
            (1..=3).any(|part| replica_nodes(&todays, part, 2, &members) != replica_nodes(&slots, part, 2, &members));
        assert!(moved, "a join would move parts");
    }

    proptest! {
        #[test]
        fn copies_take_as_many_zones_as_there_are(names in prop::collection::vec("[a-d]", 1..9), copies in 1..5usize, turn: u64) {
            let ring = Vec::from_iter((0..names.len() as u64).map(NodeId));
            let zones = Zones::from_iter(ring.iter().copied().zip(names));
            let before = &ring[..copies.min(ring.len())];
            let after = spread_over_zones(before.to_vec(), &ring, turn, &zones);
            prop_assert_eq!(zones.count(after.clone()), copies.min(zones.count(ring.clone())));
            prop_assert_eq!(Zones::default().count(after.clone()), before.len());
            prop_assert_eq!(after != before, could_use_more_zones(before, ring.iter().copied(), &zones));
        }
    }

    #[test]
    fn a_node_without_a_zone_attracts_no_copies() {
        let ring = [0, 1, 2].map(NodeId);
        let zones = Zones::from_iter(ring[..2].iter().map(|node| (*node, "a".to_string())));
        assert_eq!(interleave_zones(&ring, &zones), ring);
        assert_eq!(spread_over_zones(ring[..2].to_vec(), &ring, 0, &zones), ring[..2]);
    }
}
