//! The set of ended incarnations. The set only grows, so updates may arrive in any order and from any voter.

use crate::base::id::{Incarnation, IncarnationNumber, NodeId};
use std::collections::BTreeMap;

/// The highest ended incarnation of each voter. All earlier incarnations have ended too.
#[derive(Default)]
pub(super) struct EndedSet {
    greatest: BTreeMap<NodeId, IncarnationNumber>,
}

impl EndedSet {
    /// Returns whether `incarnation` is known to have ended.
    pub(super) fn covers(&self, incarnation: Incarnation) -> bool {
        self.greatest.get(&incarnation.node).is_some_and(|ended| *ended >= incarnation.number)
    }

    /// Adds `incarnation`, unless that makes more nodes than there are voters.
    pub(super) fn add(&mut self, incarnation: Incarnation, voters: usize) -> AddOutcome {
        if self.covers(incarnation) {
            return AddOutcome::Known;
        }
        if self.greatest.len() >= voters && !self.greatest.contains_key(&incarnation.node) {
            return AddOutcome::TooMany;
        }
        self.greatest.insert(incarnation.node, incarnation.number);
        AddOutcome::New
    }

    /// Keeps only the nodes for whose highest incarnation `keep` returns true.
    pub(super) fn retain(&mut self, keep: impl Fn(Incarnation) -> bool) {
        self.greatest.retain(|node, number| keep(Incarnation { node: *node, number: *number }));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.greatest.is_empty()
    }

    /// Returns the highest ended incarnation of each node.
    pub(super) fn incarnations(&self) -> Vec<Incarnation> {
        self.greatest
            .iter()
            .map(|(node, incarnation_number)| Incarnation { node: *node, number: *incarnation_number })
            .collect()
    }
}

impl FromIterator<Incarnation> for EndedSet {
    fn from_iter<I: IntoIterator<Item = Incarnation>>(incarnations: I) -> Self {
        let mut set = EndedSet::default();
        for incarnation in incarnations {
            set.add(incarnation, usize::MAX);
        }
        set
    }
}

/// Result of [`EndedSet::add`].
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum AddOutcome {
    New,
    Known,
    TooMany,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_only_and_covers_what_was_before() {
        let mut ended = EndedSet::default();
        let incarnation = |node, incarnation_number| Incarnation::new(NodeId(node), incarnation_number);
        assert_eq!(ended.add(incarnation(1, 5), 2), AddOutcome::New);
        assert_eq!(ended.add(incarnation(1, 4), 2), AddOutcome::Known);
        assert!(ended.covers(incarnation(1, 3)) && !ended.covers(incarnation(1, 6)));
        assert_eq!(ended.add(incarnation(1, 7), 2), AddOutcome::New);
        assert_eq!(ended.add(incarnation(2, 1), 2), AddOutcome::New);
        assert_eq!(ended.add(incarnation(3, 1), 2), AddOutcome::TooMany);
        assert_eq!(ended.incarnations(), [incarnation(1, 7), incarnation(2, 1)]);
    }
}
