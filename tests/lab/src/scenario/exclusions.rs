//! Exclusions as failures: uniform delivery tolerates a failed minority, and an excluded voter has failed.

use nodewright::component::EndReason;
use nodewright::id::{Incarnation, NodeId};
use nodewright::protocol::membership::Joining;
use nodewright::sim::check::Violation;
use nodewright::sim::{NodeIndex, SimTraceEvent, World};
use std::collections::BTreeMap;

/// Returns whether the node's exclusion has begun, although the node may not know it yet.
///
/// Random crashes must count such a node as failed. A witness may crash just after its last answer, and no protocol
/// can then stop the exclusion. If the others still made a majority without both, that crash is tolerated.
pub(super) fn is_being_excluded(world: &mut World, node: NodeIndex) -> bool {
    let incarnation = world.incarnation(node);
    let excludes = |what: &_| matches!(what, SimTraceEvent::Ended(peer, EndReason::Excluded) if *peer == incarnation);
    let claimed = format!("claimed {incarnation}");
    world.trace().records().iter().any(|record| excludes(&record.what))
        || world.all().any(|other| world.inspect_row(other, "membership", &claimed).is_some())
}

/// Checks that excluded voters are a minority at all times. A voter counts from its exclusion on any node,
/// until a later incarnation has joined. For fixed voters with one uniform delivery.
pub(super) fn a_majority_remains(world: &World) -> Result<(), Violation> {
    let (trace, voters) = (world.trace(), world.voters());
    let mut joined: BTreeMap<NodeId, Incarnation> = BTreeMap::new();
    let mut excluded: BTreeMap<NodeId, Incarnation> = BTreeMap::new();
    for record in trace.records() {
        match &record.what {
            SimTraceEvent::Published(event) if event.get::<Joining>().is_some_and(|it| !it.waiting) => {
                joined.insert(record.incarnation.node, record.incarnation);
            }
            SimTraceEvent::Ended(peer, EndReason::Excluded) if voters.contains(&peer.node) => {
                excluded.entry(peer.node).and_modify(|last| *last = (*last).max(*peer)).or_insert(*peer);
                let out = excluded.values().filter(|it| joined.get(&it.node) <= Some(it));
                let out: Vec<String> = out.map(|it| trace.name(*it)).collect();
                if 2 * out.len() >= voters.len() {
                    let what = format!("{} of {} voters are excluded: {}", out.len(), voters.len(), out.join(", "));
                    return Err(Violation::new("a majority remains", what));
                }
            }
            _ => {}
        }
    }
    Ok(())
}
