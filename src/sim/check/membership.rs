//! Membership: an incarnation ends only if it leaves, is superseded, or is excluded by a majority.
//!
//! Checks every `Ended` record about a voter. Observers are skipped, because their sync source decides alone.
//! If a newer incarnation of the node has started, any reason is accepted: nodes may report different reasons.
//! *Left* requires that the node stopped; a node announces this while it stops. *Excluded* requires earlier votes from
//! a majority of the configured voters, in any of their incarnations.

use super::Violation;
use super::detector::Opinion;
use crate::base::id::{Incarnation, NodeId};
use crate::component::EndReason;
use crate::sim::trace::{SimTrace, SimTraceEvent};
use std::collections::{BTreeMap, BTreeSet};

/// Checks why the incarnations of `voters` ended. `against` extracts from an event whether its publisher votes to
/// exclude an incarnation.
///
/// # Errors
/// The first end whose reason the trace does not confirm.
pub fn decided_by_majority(trace: &SimTrace, voters: &BTreeSet<NodeId>, against: Opinion<'_>) -> Result<(), Violation> {
    let mut started: BTreeMap<NodeId, Incarnation> = BTreeMap::new();
    let stopped: BTreeSet<Incarnation> = trace
        .records()
        .iter()
        .filter(|record| matches!(record.what, SimTraceEvent::Stopped))
        .map(|record| record.incarnation)
        .collect();
    let mut accusers: BTreeMap<Incarnation, BTreeSet<NodeId>> = BTreeMap::new();
    for record in trace.records() {
        match &record.what {
            SimTraceEvent::Started => {
                started.insert(record.incarnation.node, record.incarnation);
            }
            SimTraceEvent::Published(event) => {
                if let Some((incarnation, true)) = against(event) {
                    accusers.entry(incarnation).or_default().insert(record.incarnation.node);
                }
            }
            SimTraceEvent::Ended(incarnation, why) if voters.contains(&incarnation.node) => {
                let held = match why {
                    _ if started.get(&incarnation.node).is_some_and(|newest| newest > incarnation) => true,
                    EndReason::Restarted => false,
                    EndReason::Left => stopped.contains(incarnation),
                    EndReason::Excluded => {
                        accusers.get(incarnation).is_some_and(|accusers| accusers.len() > voters.len() / 2)
                    }
                };
                if !held {
                    let what =
                        format!("{} ended for {}: {why:?}", trace.name(*incarnation), trace.name(record.incarnation));
                    return Err(Violation::new("ended by majority", what));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::{AnyEvent, Event};
    use crate::base::time::Time;

    #[derive(Debug)]
    struct Against(Incarnation);

    impl Event for Against {
        const NAME: &'static str = "against";
    }

    fn trace(accusers: &[&str], why: EndReason) -> SimTrace {
        let incarnation = |name: &str| Incarnation::new(NodeId::from_name(name), 1);
        let mut trace = SimTrace::with_nodes(&["a", "b", "c"]);
        for name in ["a", "b", "c"] {
            trace.push(Time(0), incarnation(name), SimTraceEvent::Started);
        }
        for name in accusers {
            trace.push(Time(1), incarnation(name), SimTraceEvent::Published(AnyEvent::new(Against(incarnation("c")))));
        }
        trace.push(Time(2), incarnation("a"), SimTraceEvent::Ended(incarnation("c"), why));
        trace
    }

    fn voters() -> BTreeSet<NodeId> {
        ["a", "b", "c"].map(NodeId::from_name).into()
    }

    fn against(event: &AnyEvent) -> Option<(Incarnation, bool)> {
        event.get::<Against>().map(|against| (against.0, true))
    }

    #[test]
    fn a_decision_takes_a_majority() {
        assert_eq!(decided_by_majority(&trace(&["a", "b"], EndReason::Excluded), &voters(), &against), Ok(()));
        assert!(decided_by_majority(&trace(&["a"], EndReason::Excluded), &voters(), &against).is_err());
        assert!(decided_by_majority(&trace(&["a", "a"], EndReason::Excluded), &voters(), &against).is_err());
    }

    #[test]
    fn an_observer_is_its_sync_sources_affair() {
        let two = ["a", "b"].map(NodeId::from_name).into();
        assert_eq!(decided_by_majority(&trace(&["a"], EndReason::Excluded), &two, &against), Ok(()));
    }

    #[test]
    fn succession_takes_a_successor() {
        assert!(decided_by_majority(&trace(&[], EndReason::Restarted), &voters(), &against).is_err());
        assert!(decided_by_majority(&trace(&[], EndReason::Left), &voters(), &against).is_err());
    }
}
