//! Checks the built-in properties on a recorded trace.

use super::replay::{Replayed, against, missing, passed, replay};
use crate::base::id::Incarnation;
use crate::base::trace::Trace;
use crate::protocol::delivery::{Delivery, Guarantee, Order};
use crate::protocol::traced_events::expected_voters;
use crate::sim::check::{self, DeliveryHistory, Violation};
use crate::sim::{self, SimTraceEvent as Seen};
use std::collections::BTreeSet;

/// The result of checking one property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PropertyResult {
    /// The checked protocol: a delivery's name, `links` or `membership`.
    pub of: &'static str,
    /// The property's name, as in the textbook.
    pub property: &'static str,
    /// Whether it holds.
    pub result: Result<(), Violation>,
}

/// The results of checking a trace.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Judgement {
    /// Records in the trace.
    pub records: usize,
    /// Messages broadcast to all.
    pub broadcasts: usize,
    /// Messages delivered.
    pub deliveries: usize,
    /// The properties that were judged.
    pub judged: Vec<PropertyResult>,
    /// The checks that were skipped, with reasons. Empty if the verdict is complete.
    pub partial: Vec<String>,
}

impl Judgement {
    /// Whether no property is violated.
    pub fn ok(&self) -> bool {
        self.judged.iter().all(|judged| judged.result.is_ok())
    }

    fn add(&mut self, of: &'static str, property: &'static str, result: Result<(), Violation>) {
        self.judged.push(PropertyResult { of, property, result });
    }
}

/// Checks the guarantees of all deliveries used in a trace, and the properties of links and membership.
///
/// If the trace lacks the end of the run, only safety is checked. If records are missing, only properties that do not
/// depend on them are checked. [`Judgement::partial`] lists the skipped checks.
pub fn judge(kept: &Trace) -> Judgement {
    let replayed = replay(kept);
    let mut judgement = Judgement { records: kept.records.len(), ..Judgement::default() };
    judgement.partial = partial(&replayed);
    if !replayed.trace.records().iter().any(|record| matches!(record.what, Seen::Started)) && replayed.dropped == 0 {
        judgement.partial.push("the trace has no recording of a node: nothing is judged".into());
        return judgement;
    }
    let expected: usize = kept.records.iter().filter_map(|record| expected_voters(&record.what)).max().unwrap_or(0);
    // Count all nodes, not only voters: a node that became a voter later was recorded as having no vote.
    let nodes: usize = BTreeSet::from_iter(kept.records.iter().map(|record| record.incarnation.node)).len();
    if nodes < expected {
        judgement.partial.push(format!("the trace has {nodes} of {expected} voters: the others are not judged"));
    }
    let whole = replayed.dropped == 0 && !replayed.short;
    for delivery in Delivery::ALL.into_iter().filter(|delivery| used(&replayed.trace, *delivery)) {
        check_delivery(delivery, &replayed, whole, &mut judgement);
    }
    if whole {
        // Blocks that are still in flight at the end of a trace do not count as lost.
        let links = check::perfect_link(&replayed.trace, &passed);
        let links = links.or_else(|it| if it.property == "link reliable delivery" { Ok(()) } else { Err(it) });
        judgement.add("links", "no creation, no duplication, order", links);
        let decided = check::decided_by_majority(&replayed.trace, &replayed.voters, &against);
        let has_membership = kept.header.kinds.iter().any(|kind| kind == "membership");
        if has_membership && replayed.cut.is_empty() && replayed.unrecorded.is_empty() {
            judgement.add("membership", "ended by majority", decided);
        }
    }
    judgement
}

fn partial(replayed: &Replayed) -> Vec<String> {
    let mut partial = Vec::new();
    let name = |incarnations: &BTreeSet<Incarnation>| {
        let names: Vec<_> = incarnations.iter().map(|incarnation| replayed.trace.name(*incarnation)).collect();
        names.join(", ")
    };
    if replayed.dropped > 0 {
        partial.push(format!("{} records were dropped: only no duplication is judged", replayed.dropped));
    }
    if replayed.short {
        partial.push("the trace does not reach the end of the run: only no duplication is judged".into());
    }
    if !replayed.cut.is_empty() {
        let incarnations = name(&replayed.cut);
        partial.push(format!(
            "the recording of {incarnations} breaks off: treated as a crash; {} of its last broadcasts are known from \
             deliveries alone; why incarnations ended is not judged",
            replayed.supplied
        ));
    }
    if !replayed.unrecorded.is_empty() {
        partial.push(format!("there is no recording of {}: its messages are not judged", name(&replayed.unrecorded)));
    }
    partial
}

fn used(trace: &sim::SimTrace, delivery: Delivery) -> bool {
    trace.records().iter().any(|record| match &record.what {
        Seen::Broadcast { via, .. } => *via == delivery.kind(),
        Seen::Delivered { id, .. } => id.delivery == delivery.kind(),
        _ => false,
    })
}

fn check_delivery(delivery: Delivery, replayed: &Replayed, whole: bool, judgement: &mut Judgement) {
    let Replayed { trace, voters, unrecorded, .. } = replayed;
    let reports_missing = delivery.guarantee() != Guarantee::BestEffort;
    let observers = trace.observers().iter().copied();
    let history = DeliveryHistory::of(trace, delivery.kind())
        .following(unrecorded)
        .reporting(trace, &missing)
        .listening(observers, reports_missing);
    judgement.broadcasts += history.broadcasts.len();
    judgement.deliveries += history.deliveries.len();
    let of = delivery.name();
    judgement.add(of, "no duplication", check::no_duplication(&history));
    if !whole {
        return;
    }
    judgement.add(of, "no creation", check::no_creation(&history));
    match delivery.order() {
        Order::None => {}
        Order::Fifo | Order::Total => judgement.add(of, "FIFO order", check::fifo_order(&history)),
        Order::Causal => judgement.add(of, "causal order", check::causal_order(&history)),
    }
    let up: BTreeSet<_> =
        history.judged().map(|incarnation| incarnation.node).filter(|node| voters.contains(node)).collect();
    if matches!(delivery.guarantee(), Guarantee::Uniform) && up.len() <= voters.len() / 2 {
        let (up, voters) = (up.len(), voters.len());
        judgement.partial.push(format!(
            "{of}: {up} of {voters} voters are up at the end, no majority: agreement and validity are not judged"
        ));
        return;
    }
    if history.judged().next().is_none() {
        return judgement
            .partial
            .push(format!("{of}: no node is up at the end: agreement and validity are not judged"));
    }
    // No incarnation is correct if all voters have restarted, or if the traces of several runs were merged.
    if history.correct.is_empty() {
        judgement.partial.push(format!(
            "{of}: no voter is up from the start to the end: messages from before the last starts are not judged"
        ));
    }
    match delivery.guarantee() {
        Guarantee::BestEffort => {}
        Guarantee::Reliable => judgement.add(of, "agreement", check::agreement(&history)),
        Guarantee::Uniform | Guarantee::UniformAllAck => {
            judgement.add(of, "uniform agreement", check::uniform_agreement(&history));
        }
    }
    judgement.add(of, "validity", check::validity(&history));
}
