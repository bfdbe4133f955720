//! The two inputs of an exclusion: the faults for which this node votes against a peer, and the votes of all voters.

use crate::base::id::{Incarnation, IncarnationNumber, NodeId};
use crate::base::time::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The current faults, with one entry per node. A new incarnation starts without faults.
#[derive(Default)]
pub(super) struct PeerFaults {
    held: BTreeMap<NodeId, PeerFault>,
}

struct PeerFault {
    incarnation: Incarnation,
    suspected: Option<Time>,
    holding_back: Option<Time>,
}

impl PeerFaults {
    /// Records whether the failure detector suspects `incarnation`.
    pub(super) fn suspected(&mut self, incarnation: Incarnation, yes: bool, now: Time) {
        let Some(fault) = self.of(incarnation) else { return };
        fault.suspected = yes.then(|| fault.suspected.unwrap_or(now));
        self.drop_settled();
    }

    /// Records whether `incarnation` stalls a broadcast.
    pub(super) fn holding_back(&mut self, incarnation: Incarnation, yes: bool, now: Time) {
        let Some(fault) = self.of(incarnation) else { return };
        fault.holding_back = yes.then(|| fault.holding_back.unwrap_or(now));
        self.drop_settled();
    }

    /// Restarts the duration of all faults, after this node was paused.
    pub(super) fn restart_fault_timers(&mut self, now: Time) {
        for fault in self.held.values_mut() {
            fault.suspected = fault.suspected.map(|_| now);
            fault.holding_back = fault.holding_back.map(|_| now);
        }
    }

    /// Removes the faults of `incarnation` and of earlier incarnations of its node.
    pub(super) fn forget(&mut self, incarnation: Incarnation) {
        self.held.retain(|node, fault| *node != incarnation.node || fault.incarnation.number > incarnation.number);
    }

    /// Returns the incarnations with a fault that has lasted for at least `long`.
    pub(super) fn lasting(&self, long: Duration, now: Time) -> impl Iterator<Item = Incarnation> + '_ {
        let lasts = move |since: &Option<Time>| since.is_some_and(|since| now.since(since) >= long);
        self.held
            .values()
            .filter(move |held| lasts(&held.suspected) || lasts(&held.holding_back))
            .map(|held| held.incarnation)
    }

    /// Describes each fault for `inspect`.
    pub(super) fn describe(&self) -> impl Iterator<Item = (Incarnation, String)> + '_ {
        let words = |what: &str, since: Option<Time>| since.map(|since| format!("{what} since {since:?}"));
        self.held.values().map(move |held| {
            let parts = [words("suspected", held.suspected), words("acknowledgements stalled", held.holding_back)];
            (held.incarnation, parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
        })
    }

    /// Returns the entry of `incarnation`, and creates it if necessary. Returns `None` if a later incarnation of the
    /// same node has a fault.
    fn of(&mut self, incarnation: Incarnation) -> Option<&mut PeerFault> {
        let fresh = || PeerFault { incarnation, suspected: None, holding_back: None };
        let fault = self.held.entry(incarnation.node).or_insert_with(fresh);
        if fault.incarnation < incarnation {
            *fault = fresh();
        }
        (fault.incarnation == incarnation).then_some(fault)
    }

    fn drop_settled(&mut self) {
        self.held.retain(|_, held| held.suspected.is_some() || held.holding_back.is_some());
    }
}

/// The exclusion votes that a node knows, including its own votes.
#[derive(Default)]
pub(super) struct ExclusionVotes {
    /// The latest votes of each voter. Only one incarnation per node counts.
    votes: BTreeMap<NodeId, VoteRecord>,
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
            self.votes.get(&accuser.node).is_some_and(|votes| (votes.by, votes.version) > (accuser.number, version));
        if !stale {
            self.votes.insert(accuser.node, VoteRecord { by: accuser.number, version, at, accused });
        }
    }

    /// Discards the votes by and against an incarnation that has ended.
    pub(super) fn forget(&mut self, incarnation: Incarnation) {
        self.votes.retain(|node, votes| *node != incarnation.node || votes.by > incarnation.number);
        for votes in self.votes.values_mut() {
            votes.accused.retain(|accused| accused.node != incarnation.node || accused.number > incarnation.number);
        }
    }

    /// Returns the nodes that voted to exclude `incarnation` within `fresh` before `now`.
    pub(super) fn accusers(
        &self,
        incarnation: Incarnation,
        now: Time,
        fresh: Duration,
    ) -> impl Iterator<Item = NodeId> + '_ {
        self.votes
            .iter()
            .filter(move |(node, votes)| {
                **node != incarnation.node && now.since(votes.at) < fresh && votes.accused.contains(&incarnation)
            })
            .map(|(node, _)| *node)
    }

    /// Returns the incarnations that at least `majority` voters vote to exclude.
    pub(super) fn excluded_by_majority(&self, majority: usize, now: Time, fresh: Duration) -> Vec<Incarnation> {
        let accused: BTreeSet<Incarnation> =
            self.votes.values().flat_map(|votes| votes.accused.iter().copied()).collect();
        accused.into_iter().filter(|incarnation| self.accusers(*incarnation, now, fresh).count() >= majority).collect()
    }

    /// Returns all incarnations with a vote against them, for diagnostics.
    pub(super) fn accused(&self) -> BTreeSet<Incarnation> {
        self.votes.values().flat_map(|votes| votes.accused.iter().copied()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(30);
    const FRESH: Duration = Duration::from_secs(10);

    fn incarnation(node: u64, incarnation_number: u64) -> Incarnation {
        Incarnation::new(NodeId(node), incarnation_number)
    }

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    fn lasting(peer_faults: &PeerFaults, seconds: u64) -> Vec<Incarnation> {
        peer_faults.lasting(LONG, at(seconds)).collect()
    }

    #[test]
    fn a_grievance_lasts_from_its_first_report_to_its_end() {
        let mut peer_faults = PeerFaults::default();
        peer_faults.suspected(incarnation(2, 1), true, at(0));
        peer_faults.suspected(incarnation(2, 1), true, at(20));
        assert!(lasting(&peer_faults, 29).is_empty());
        assert_eq!(lasting(&peer_faults, 30), [incarnation(2, 1)]);
        peer_faults.suspected(incarnation(2, 1), false, at(31));
        assert!(lasting(&peer_faults, 99).is_empty());
    }

    #[test]
    fn either_kind_suffices_and_they_do_not_add_up() {
        let mut peer_faults = PeerFaults::default();
        peer_faults.suspected(incarnation(2, 1), true, at(0));
        peer_faults.holding_back(incarnation(2, 1), true, at(20));
        peer_faults.suspected(incarnation(2, 1), false, at(25));
        assert!(lasting(&peer_faults, 49).is_empty());
        assert_eq!(lasting(&peer_faults, 50), [incarnation(2, 1)]);
    }

    #[test]
    fn a_new_incarnation_starts_clean_and_a_pause_starts_over() {
        let mut peer_faults = PeerFaults::default();
        peer_faults.suspected(incarnation(2, 1), true, at(0));
        peer_faults.suspected(incarnation(2, 2), true, at(20));
        assert!(lasting(&peer_faults, 30).is_empty());
        peer_faults.restart_fault_timers(at(40));
        assert!(lasting(&peer_faults, 69).is_empty());
        assert_eq!(lasting(&peer_faults, 70), [incarnation(2, 2)]);
        peer_faults.forget(incarnation(2, 2));
        assert!(lasting(&peer_faults, 99).is_empty());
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
