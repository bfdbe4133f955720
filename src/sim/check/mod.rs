//! Property checkers. They need only a trace as input.
//!
//! The checkers distinguish three kinds of incarnations:
//!
//! - A **correct** incarnation was up during the whole run. It is the first incarnation of its node, no peer excluded
//!   it, and it is up at the end of the trace.
//! - A **late** incarnation started later and is up at the end. Every incarnation of an observer
//!   ([`DeliveryHistory::listening`]) is checked as late.
//! - All other incarnations have ended. Their deliveries oblige other nodes only in uniform properties.
//!
//! A late incarnation must deliver the messages that were not stable when it joined, and all later broadcasts.
//! A trace does not show that moment, so a late incarnation may start anywhere in each origin's messages.
//! After that, it may skip only messages that it reports as missing ([`DeliveryHistory::reporting`]).
//! These messages became stable before the other nodes knew of the new incarnation.
//! All messages that are broadcast after the mark [`SETTLED`] must be delivered.
//!
//! Messages are identified by their bodies, so each broadcast of a checked run needs a unique body.

mod broadcast;
mod detector;
mod history;
mod linearizable;
mod membership;
mod perfect_link;

pub use broadcast::{agreement, causal_order, fifo_order, no_creation, no_duplication, uniform_agreement, validity};
pub use detector::{Opinion, completeness, eventual_accuracy};
pub use history::{BroadcastRecord, DeliveryEvent, DeliveryHistory, Reported};
pub use linearizable::{Object, TimedCall, linearizable};
pub use membership::decided_by_majority;
pub use perfect_link::{Passed, perfect_link};

use thiserror::Error;

/// The mark after which late incarnations must deliver every broadcast. The test sets it with
/// [`super::World::mark`] when all running nodes have joined.
pub const SETTLED: &str = "settled";

/// The mark of an incarnation whose components no longer run: see [`super::World::freeze_components`].
pub const HUNG: &str = "hung";

/// The property of a check that has given up, and the name under which such worlds are counted.
pub(super) const UNDECIDED: &str = "undecided";

/// A property that does not hold, or that a check [could not decide](Violation::is_undecided).
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub struct Violation {
    /// The property's name, as in the textbook.
    pub property: &'static str,
    /// Description of the violation.
    pub what: String,
}

impl Violation {
    /// Creates a violation of `property` with the description `what`.
    pub fn new(property: &'static str, what: impl Into<String>) -> Self {
        Violation { property, what: what.into() }
    }

    /// Creates the result of a check that has given up. `what` names the property and the limit that was reached.
    pub fn undecided(what: impl Into<String>) -> Self {
        Violation::new(UNDECIDED, what)
    }

    /// Returns whether the check has given up. The run has then neither passed nor violated a property.
    pub fn is_undecided(&self) -> bool {
        self.property == UNDECIDED
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Violation { property, what } = self;
        if self.is_undecided() { write!(f, "{what}") } else { write!(f, "{property} is violated: {what}") }
    }
}

/// Combines the results of several checks, so that an undecided one hides no violation.
///
/// # Errors
/// The first violation, or else the first undecided result.
pub fn all_hold(results: impl IntoIterator<Item = Result<(), Violation>>) -> Result<(), Violation> {
    results.into_iter().filter_map(Result::err).min_by_key(Violation::is_undecided).map_or(Ok(()), Err)
}

/// Hand-made traces for the checkers' own tests.
#[cfg(test)]
mod fixtures {
    use super::*;
    use crate::base::event::{AnyEvent, Event};
    use crate::base::id::{Incarnation, Kind, MessageId, NodeId};
    use crate::base::time::Time;
    use crate::component::Target;
    use crate::sim::trace::{SimTrace, SimTraceEvent};
    use bytes::Bytes;
    use std::collections::BTreeMap;

    pub(super) const VIA: Kind = Kind::of("via");

    /// A trace written line by line: `a starts`, `a crashes`, `a sends m1`,
    /// `b gets m1`, `mark settled`. Each `starts` creates a new incarnation.
    pub(super) fn history(script: &str) -> DeliveryHistory {
        DeliveryHistory::of(&trace(script), VIA)
    }

    /// Says which batch is missing.
    #[derive(Debug)]
    pub(super) struct Missing(pub(super) u64);

    impl Event for Missing {
        const NAME: &'static str = "missing";
    }

    /// Builds the trace of `script`, in which the newest incarnation of `node` finally reports batch 2 as missing.
    pub(super) fn reporting(script: &str, node: &str) -> SimTrace {
        let mut trace = trace(script);
        let incarnations = trace.records().iter().map(|record| record.incarnation);
        let incarnation = incarnations
            .filter(|incarnation| incarnation.node == NodeId::from_name(node))
            .max()
            .expect("the node has an incarnation");
        trace.push(Time(99), incarnation, SimTraceEvent::Published(AnyEvent::new(Missing(2))));
        trace
    }

    pub(super) fn trace(script: &str) -> SimTrace {
        let mut trace = SimTrace::with_nodes(&["a", "b", "c"]);
        let mut incarnations: BTreeMap<&str, u64> = BTreeMap::new();
        let mut sent: BTreeMap<&str, MessageId> = BTreeMap::new();
        for (at, line) in script.split(',').map(str::trim).filter(|line| !line.is_empty()).enumerate() {
            let words: Vec<&str> = line.split_whitespace().collect();
            let node = words[0];
            if words[1] == "starts" {
                *incarnations.entry(node).or_insert(0) += 1;
            }
            let incarnation = Incarnation::new(NodeId::from_name(node), incarnations.get(node).copied().unwrap_or(1));
            let body = || Bytes::copy_from_slice(words[2].as_bytes());
            let what = match words[1] {
                "starts" => SimTraceEvent::Started,
                "crashes" => SimTraceEvent::Crashed,
                "settled" => SimTraceEvent::Marked(SETTLED),
                "sends" => {
                    let batch = sent.values().filter(|id| id.origin == incarnation).count() as u64 + 1;
                    sent.insert(words[2], MessageId { origin: incarnation, delivery: VIA, batch, index: 0 });
                    SimTraceEvent::Broadcast { via: VIA, target: Target::All, body: body() }
                }
                "gets" => {
                    let made_up = MessageId { origin: incarnation, delivery: VIA, batch: 99, index: 0 };
                    let id = sent.get(words[2]).copied().unwrap_or(made_up);
                    SimTraceEvent::Delivered { id, body: body() }
                }
                other => panic!("no such word: {other}"),
            };
            trace.push(Time(at as u64), incarnation, what);
        }
        trace
    }
}
