//! Tracks since when each peer is suspected or stalls a broadcast.

use crate::base::id::{Incarnation, NodeId};
use crate::base::time::Time;
use std::collections::BTreeMap;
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
        let Some(grievance) = self.of(incarnation) else { return };
        grievance.suspected = yes.then(|| grievance.suspected.unwrap_or(now));
        self.drop_settled();
    }

    /// Records whether `incarnation` stalls a broadcast.
    pub(super) fn holding_back(&mut self, incarnation: Incarnation, yes: bool, now: Time) {
        let Some(grievance) = self.of(incarnation) else { return };
        grievance.holding_back = yes.then(|| grievance.holding_back.unwrap_or(now));
        self.drop_settled();
    }

    /// Restarts the duration of all faults, after this node was paused.
    pub(super) fn restart_fault_timers(&mut self, now: Time) {
        for grievance in self.held.values_mut() {
            grievance.suspected = grievance.suspected.map(|_| now);
            grievance.holding_back = grievance.holding_back.map(|_| now);
        }
    }

    /// Removes the faults of `incarnation` and of earlier incarnations of its node.
    pub(super) fn forget(&mut self, incarnation: Incarnation) {
        self.held
            .retain(|node, grievance| *node != incarnation.node || grievance.incarnation.number > incarnation.number);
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

    /// Returns `None` if a later incarnation has a fault.
    fn of(&mut self, incarnation: Incarnation) -> Option<&mut PeerFault> {
        let fresh = || PeerFault { incarnation, suspected: None, holding_back: None };
        let grievance = self.held.entry(incarnation.node).or_insert_with(fresh);
        if grievance.incarnation < incarnation {
            *grievance = fresh();
        }
        (grievance.incarnation == incarnation).then_some(grievance)
    }

    fn drop_settled(&mut self) {
        self.held.retain(|_, held| held.suspected.is_some() || held.holding_back.is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(30);

    fn incarnation(incarnation_number: u64) -> Incarnation {
        Incarnation::new(NodeId(2), incarnation_number)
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
        peer_faults.suspected(incarnation(1), true, at(0));
        peer_faults.suspected(incarnation(1), true, at(20));
        assert!(lasting(&peer_faults, 29).is_empty());
        assert_eq!(lasting(&peer_faults, 30), [incarnation(1)]);
        peer_faults.suspected(incarnation(1), false, at(31));
        assert!(lasting(&peer_faults, 99).is_empty());
    }

    #[test]
    fn either_kind_suffices_and_they_do_not_add_up() {
        let mut peer_faults = PeerFaults::default();
        peer_faults.suspected(incarnation(1), true, at(0));
        peer_faults.holding_back(incarnation(1), true, at(20));
        peer_faults.suspected(incarnation(1), false, at(25));
        assert!(lasting(&peer_faults, 49).is_empty());
        assert_eq!(lasting(&peer_faults, 50), [incarnation(1)]);
    }

    #[test]
    fn a_new_incarnation_starts_clean_and_a_pause_starts_over() {
        let mut peer_faults = PeerFaults::default();
        peer_faults.suspected(incarnation(1), true, at(0));
        peer_faults.suspected(incarnation(2), true, at(20));
        assert!(lasting(&peer_faults, 30).is_empty());
        peer_faults.restart_fault_timers(at(40));
        assert!(lasting(&peer_faults, 69).is_empty());
        assert_eq!(lasting(&peer_faults, 70), [incarnation(2)]);
        peer_faults.forget(incarnation(2));
        assert!(lasting(&peer_faults, 99).is_empty());
    }
}
