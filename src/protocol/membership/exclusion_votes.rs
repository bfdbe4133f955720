//! Records and counts the votes to exclude a peer.

use crate::base::id::{Incarnation, IncarnationNumber, NodeId};
use crate::base::time::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The exclusion votes that a node knows, including its own votes.
#[derive(Default)]
pub(super) struct ExclusionVotes {
    /// The latest votes of each voter. Only one incarnation per node counts.
    said: BTreeMap<NodeId, VoteRecord>,
}

struct VoteRecord {
    by: IncarnationNumber,
    version: u64,
    at: Time,
    accused: BTreeSet<Incarnation>,
}

impl ExclusionVotes {
    /// Replaces the votes of `accuser` with `accused`, received at time `at`.
    /// Ignores a message that is older than the recorded votes.
    pub(super) fn record_vote(&mut self, accuser: Incarnation, version: u64, accused: BTreeSet<Incarnation>, at: Time) {
        let stale =
            self.said.get(&accuser.node).is_some_and(|said| (said.by, said.version) > (accuser.number, version));
        if !stale {
            self.said.insert(accuser.node, VoteRecord { by: accuser.number, version, at, accused });
        }
    }

    /// Discards the votes by and against an incarnation that has ended.
    pub(super) fn forget(&mut self, incarnation: Incarnation) {
        self.said.retain(|node, said| *node != incarnation.node || said.by > incarnation.number);
        for said in self.said.values_mut() {
            said.accused.retain(|accused| accused.node != incarnation.node || accused.number > incarnation.number);
        }
    }

    /// Returns the nodes that voted to exclude `incarnation` within `fresh` before `now`.
    pub(super) fn accusers(
        &self,
        incarnation: Incarnation,
        now: Time,
        fresh: Duration,
    ) -> impl Iterator<Item = NodeId> + '_ {
        self.said
            .iter()
            .filter(move |(node, said)| {
                **node != incarnation.node && now.since(said.at) < fresh && said.accused.contains(&incarnation)
            })
            .map(|(node, _)| *node)
    }

    /// Returns the incarnations that at least `majority` voters vote to exclude.
    pub(super) fn excluded_by_majority(&self, majority: usize, now: Time, fresh: Duration) -> Vec<Incarnation> {
        let accused: BTreeSet<Incarnation> = self.said.values().flat_map(|said| said.accused.iter().copied()).collect();
        accused.into_iter().filter(|incarnation| self.accusers(*incarnation, now, fresh).count() >= majority).collect()
    }

    /// Returns all incarnations with a vote against them, for diagnostics.
    pub(super) fn accused(&self) -> BTreeSet<Incarnation> {
        self.said.values().flat_map(|said| said.accused.iter().copied()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRESH: Duration = Duration::from_secs(10);

    fn incarnation(node: u64, incarnation_number: u64) -> Incarnation {
        Incarnation::new(NodeId(node), incarnation_number)
    }

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    fn heard(accusers: &[Incarnation], accused: Incarnation) -> ExclusionVotes {
        let mut exclusion_votes = ExclusionVotes::default();
        for accuser in accusers {
            exclusion_votes.record_vote(*accuser, 1, BTreeSet::from([accused]), at(0));
        }
        exclusion_votes
    }

    #[test]
    fn a_majority_convicts_and_a_minority_does_not() {
        let bad = incarnation(9, 1);
        assert_eq!(heard(&[incarnation(1, 1), incarnation(2, 1)], bad).excluded_by_majority(2, at(1), FRESH), [bad]);
        assert!(heard(&[incarnation(1, 1)], bad).excluded_by_majority(2, at(1), FRESH).is_empty());
    }

    #[test]
    fn one_node_counts_once_whatever_its_incarnations() {
        let bad = incarnation(9, 1);
        assert!(heard(&[incarnation(1, 1), incarnation(1, 2)], bad).excluded_by_majority(2, at(1), FRESH).is_empty());
    }

    #[test]
    fn nobody_convicts_itself() {
        let bad = incarnation(9, 1);
        assert!(heard(&[incarnation(1, 1), bad], bad).excluded_by_majority(2, at(1), FRESH).is_empty());
    }

    #[test]
    fn what_was_not_repeated_is_void() {
        let bad = incarnation(9, 1);
        let mut exclusion_votes = heard(&[incarnation(1, 1)], bad);
        exclusion_votes.record_vote(incarnation(2, 1), 1, BTreeSet::from([bad]), at(10));
        assert!(exclusion_votes.excluded_by_majority(2, at(10), FRESH).is_empty());
        exclusion_votes.record_vote(incarnation(1, 1), 1, BTreeSet::from([bad]), at(11));
        assert_eq!(exclusion_votes.excluded_by_majority(2, at(11), FRESH), [bad]);
    }

    #[test]
    fn an_overtaken_saying_is_ignored() {
        let bad = incarnation(9, 1);
        let mut exclusion_votes = heard(&[incarnation(1, 1)], bad);
        exclusion_votes.record_vote(incarnation(2, 1), 7, BTreeSet::new(), at(1));
        exclusion_votes.record_vote(incarnation(2, 1), 6, BTreeSet::from([bad]), at(1));
        assert!(exclusion_votes.excluded_by_majority(2, at(1), FRESH).is_empty());
    }

    #[test]
    fn an_earlier_incarnation_of_the_accuser_is_void() {
        let bad = incarnation(9, 1);
        let mut exclusion_votes = heard(&[incarnation(1, 1), incarnation(2, 1)], bad);
        exclusion_votes.forget(incarnation(2, 1));
        assert!(exclusion_votes.excluded_by_majority(2, at(1), FRESH).is_empty());
        exclusion_votes.record_vote(incarnation(2, 2), 0, BTreeSet::new(), at(1));
        exclusion_votes.record_vote(incarnation(2, 1), 9, BTreeSet::from([bad]), at(1));
        assert!(exclusion_votes.excluded_by_majority(2, at(1), FRESH).is_empty());
    }
}
