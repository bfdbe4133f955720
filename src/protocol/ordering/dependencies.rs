//! Compact encoding of a batch's causal dependencies.
//!
//! Every causal batch carries a count for each incarnation that its sender knows. Batches are stored until they
//! are stable, which can mean thousands of batches while a peer is unreachable. The dependencies therefore stay
//! in their wire format, with a few bytes per incarnation:
//!
//! ```text
//!   [node, 8 bytes][entries][incarnation number][count] [number delta][count] ...   numbers are varints
//! ```
//!
//! Entries are sorted by node, then by incarnation number. A recently ended incarnation takes 6 bytes instead of 24.
//! The bytes are part of the stored message body, so they need no extra allocation.

use crate::base::codec::{put_varint, take_varint};
use crate::base::id::{Incarnation, NodeId};
use bytes::Bytes;

/// For each incarnation, the number of its broadcasts that must be delivered before a batch.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct Dependencies {
    packed: Bytes,
}

impl Dependencies {
    /// Encodes counts given in any order. If an incarnation appears twice (retired and reopened), the greater
    /// count is used.
    pub fn of(entries: impl IntoIterator<Item = (Incarnation, u64)>) -> Self {
        let mut entries: Vec<(Incarnation, u64)> = entries.into_iter().collect();
        entries.sort_unstable();
        entries.dedup_by(|later, before| {
            let twice = later.0 == before.0;
            if twice {
                before.1 = later.1;
            }
            twice
        });
        let mut packed = Vec::with_capacity(20 * entries.len());
        for incarnations in entries.chunk_by(|(one, _), (next, _)| one.node == next.node) {
            packed.extend_from_slice(&incarnations[0].0.node.0.to_le_bytes());
            put_varint(&mut packed, incarnations.len() as u64);
            let mut before = 0;
            for (incarnation, count) in incarnations {
                put_varint(&mut packed, incarnation.number.0 - before);
                put_varint(&mut packed, *count);
                before = incarnation.number.0;
            }
        }
        Dependencies { packed: packed.into() }
    }

    /// Validates dependencies received from a peer. Returns `None` if they are malformed.
    pub fn checked(packed: Bytes) -> Option<Self> {
        let mut entries = EntryReader { rest: &packed, node: NodeId(0), incarnations_left: 0, before: None };
        let mut last = None;
        for (incarnation, _) in entries.by_ref() {
            if last.is_some_and(|last| last >= incarnation) {
                return None;
            }
            last = Some(incarnation);
        }
        entries.rest.is_empty().then_some(Dependencies { packed })
    }

    /// Wraps bytes that were validated earlier.
    pub(crate) fn known(packed: Bytes) -> Self {
        Dependencies { packed }
    }

    /// Returns the counts, ordered by incarnation.
    pub fn iter(&self) -> impl Iterator<Item = (Incarnation, u64)> {
        EntryReader { rest: &self.packed, node: NodeId(0), incarnations_left: 0, before: None }
    }

    /// Returns the wire format.
    pub fn packed(&self) -> &Bytes {
        &self.packed
    }
}

impl std::fmt::Debug for Dependencies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// Parses entries from the front. Malformed bytes remain in `rest`.
struct EntryReader<'a> {
    rest: &'a [u8],
    node: NodeId,
    incarnations_left: u64,
    before: Option<u64>,
}

impl EntryReader<'_> {
    fn parsed(&mut self) -> Option<(Incarnation, u64)> {
        let mut rest = self.rest;
        if self.incarnations_left == 0 {
            let (node, after) = rest.split_first_chunk()?;
            let (incarnations, length) = take_varint(after)?;
            if incarnations == 0 {
                return None;
            }
            (self.node, self.incarnations_left, self.before) = (NodeId(u64::from_le_bytes(*node)), incarnations, None);
            rest = &after[length..];
        }
        let (later_by, length) = take_varint(rest)?;
        let (count, more) = take_varint(&rest[length..])?;
        let incarnation_number = self.before.unwrap_or(0).checked_add(later_by)?;
        self.rest = &rest[length + more..];
        self.incarnations_left -= 1;
        self.before = Some(incarnation_number);
        Some((Incarnation::new(self.node, incarnation_number), count))
    }
}

impl Iterator for EntryReader<'_> {
    type Item = (Incarnation, u64);

    fn next(&mut self) -> Option<(Incarnation, u64)> {
        if self.rest.is_empty() && self.incarnations_left == 0 {
            return None;
        }
        let entry = self.parsed();
        if entry.is_none() && self.rest.is_empty() {
            self.rest = &[0]; // Announced entries are missing: mark the input as malformed.
        }
        entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn reads_what_was_packed(entries in prop::collection::btree_map((0..4u64, any::<u64>()), any::<u64>(), 0..12)) {
            let entries: BTreeMap<Incarnation, u64> =
                entries.into_iter().map(|((node, run), count)| (Incarnation::new(NodeId(node), run), count)).collect();
            let deps = Dependencies::of(entries.clone().into_iter().rev());
            let read = Dependencies::checked(deps.packed().clone());
            prop_assert_eq!(read.as_ref(), Some(&deps));
            prop_assert_eq!(deps.iter().collect::<BTreeMap<_, _>>(), entries);
        }

        #[test]
        fn a_part_of_it_or_junk_is_refused_or_read(junk in prop::collection::vec(any::<u8>(), 0..80), cut in 0..60usize) {
            if let Some(deps) = Dependencies::checked(junk.into()) {
                prop_assert_eq!(&Dependencies::of(deps.iter()).iter().collect::<Vec<_>>(), &deps.iter().collect::<Vec<_>>());
            }
            let whole = Dependencies::of((0..5).map(|n| (Incarnation::new(NodeId(n / 2), 1 << 40 | n), 1000 + n)));
            let cut = cut.min(whole.packed().len() - 1);
            if let Some(part) = Dependencies::checked(whole.packed().slice(..cut)) {
                prop_assert!(whole.iter().zip(part.iter()).all(|(a, b)| a == b), "only at the end of a node");
            }
        }
    }

    #[test]
    fn incarnations_that_do_not_follow_are_refused() {
        let mut packed = 7u64.to_le_bytes().to_vec();
        packed.extend_from_slice(&[2, 1, 1]);
        assert_eq!(Dependencies::checked(packed.clone().into()), None, "one of two is missing");
        packed.extend_from_slice(&[0, 1]);
        assert_eq!(Dependencies::checked(packed.into()), None, "one incarnation twice");
        let none = [7u64.to_le_bytes().as_slice(), &[0]].concat();
        assert_eq!(Dependencies::checked(none.into()), None, "a node without incarnations");
    }

    /// Otherwise every receiver would reject the batch, which would silence its sender.
    #[test]
    fn an_incarnation_that_is_named_twice_is_packed_once() {
        let incarnation = Incarnation::new(NodeId(7), 3);
        let deps = Dependencies::of([
            (incarnation, 2),
            (Incarnation::new(NodeId(1), 1), 9),
            (incarnation, 5),
            (incarnation, 1),
        ]);
        assert_eq!(deps, Dependencies::of([(Incarnation::new(NodeId(1), 1), 9), (incarnation, 5)]));
        assert_eq!(Dependencies::checked(deps.packed().clone()), Some(deps));
    }

    #[test]
    fn a_node_that_died_twice_costs_little() {
        let incarnations =
            (0..3).map(|n| (Incarnation::new(NodeId::from_name("delta"), 1_795_647_470_567 + 40_000 * n), 90_000));
        assert!(Dependencies::of(incarnations).packed().len() <= 8 + 1 + 9 + 6 + 6);
    }
}
