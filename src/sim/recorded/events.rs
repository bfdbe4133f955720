//! How checkers read the events that protocols publish.

use crate::base::event::{AnyEvent, Event};
use crate::base::id::Incarnation;
use crate::protocol::delivery::{Delivery, Gap};
use crate::protocol::failure_detector::Suspicion;
use crate::protocol::membership::{AckStalled, NeverMet};
use crate::sim::check::Passed;
use std::ops::RangeInclusive;

/// A block that a link sent or received, published for the checker of links.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Block(pub Passed);

impl Event for Block {
    const NAME: &'static str = "block";
}

/// Returns the block that the event reports.
pub fn passed(event: &AnyEvent) -> Option<Passed> {
    event.get::<Block>().map(|block| block.0)
}

/// Returns the batches that a delivery reports as missing, and the incarnation that broadcast them.
pub fn missing(event: &AnyEvent) -> Option<(Incarnation, RangeInclusive<u64>)> {
    // A gap of the total order counts log entries, not the batches of one origin.
    event.get::<Gap>().filter(|gap| gap.delivery != Delivery::Total).map(|gap| (gap.origin, gap.from..=gap.to))
}

/// Returns the incarnation that the event reports as suspected, stalled or never met (`true`), or as recovered (`false`).
pub fn against(event: &AnyEvent) -> Option<(Incarnation, bool)> {
    let suspicion = event.get::<Suspicion>().map(|it| (it.incarnation, it.suspected));
    suspicion
        .or_else(|| event.get::<AckStalled>().map(|it| (it.incarnation, it.holding)))
        .or_else(|| event.get::<NeverMet>().map(|it| (it.0, true)))
}
