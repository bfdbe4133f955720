//! Converts between published events and trace events. Some protocol events have their own trace variant.
//! All other events are stored as name and text.

use super::delivery::{Delivery, Gap, GapReason};
use super::failure_detector::Suspicion;
use super::membership::{AckStalled, NeverMet};
use crate::base::event::AnyEvent;
use crate::base::trace::TraceEvent;

/// Longest text of an event that is kept.
const TEXT_CHARS_MAX: usize = 200;

/// Converts a published event to a trace event.
pub fn record(event: &AnyEvent) -> TraceEvent {
    if let Some(Suspicion { incarnation, suspected, .. }) = event.get() {
        let peer = *incarnation;
        return if *suspected { TraceEvent::Suspected { peer } } else { TraceEvent::Restored { peer } };
    }
    if let Some(AckStalled { incarnation, holding }) = event.get() {
        return TraceEvent::HoldingBack { peer: *incarnation, holding: *holding };
    }
    // The trace checks need every reason for a vote to exclude. Older programs must be able to read the trace, so
    // record `NeverMet` as the existing variant `HoldingBack`.
    if let Some(NeverMet(peer)) = event.get() {
        return TraceEvent::HoldingBack { peer: *peer, holding: true };
    }
    // A gap of the total order counts log entries, not the batches of one origin.
    if let Some(Gap { delivery, origin, from, to, .. }) =
        event.get::<Gap>().filter(|gap| gap.delivery != Delivery::Total)
    {
        return TraceEvent::Missing { via: delivery.name().into(), origin: *origin, first: *from, last: *to };
    }
    let text = format!("{event:?}").chars().take(TEXT_CHARS_MAX).collect();
    TraceEvent::Published { event: event.event_type().name.into(), text }
}

/// Returns the number of voters that a recorded [`View`](super::membership::View) expects.
pub fn expected_voters(what: &TraceEvent) -> Option<usize> {
    let TraceEvent::Published { text, .. } = what else { return None };
    text.strip_prefix("View { configured: ")?.split_once(',')?.0.parse().ok()
}

/// Converts a trace event back to a published event. Returns `None` for other records and for events stored as text.
pub fn replay(what: &TraceEvent) -> Option<AnyEvent> {
    let suspicion = |incarnation, suspected| AnyEvent::new(Suspicion { incarnation, name: "".into(), suspected });
    Some(match what {
        TraceEvent::Suspected { peer } => suspicion(*peer, true),
        TraceEvent::Restored { peer } => suspicion(*peer, false),
        TraceEvent::HoldingBack { peer, holding } => {
            AnyEvent::new(AckStalled { incarnation: *peer, holding: *holding })
        }
        TraceEvent::Missing { via, origin, first, last } => {
            let delivery: Delivery = via.parse().ok()?;
            // Traces omit the reason, and the checkers do not need it.
            AnyEvent::new(Gap {
                delivery,
                origin: *origin,
                from: *first,
                to: *last,
                why: GapReason::BeforeThisIncarnation,
            })
        }
        _ => return None,
    })
}
