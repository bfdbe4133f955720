//! Events of the delivery components, in addition to
//! [`AckStalled`](crate::protocol::membership::AckStalled).

use super::Delivery;
use crate::event::Event;
use crate::id::Incarnation;

/// A range of batches that this incarnation will never deliver. The event is not retained.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub struct Gap {
    /// The delivery component.
    pub delivery: Delivery,
    /// The incarnation that broadcast the batches.
    pub origin: Incarnation,
    /// Number of the first missing batch.
    pub from: u64,
    /// Number of the last missing batch.
    pub to: u64,
    /// Why the batches are missing.
    pub why: GapReason,
}

/// Why batches are missing.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum GapReason {
    /// The batches were stable before the other nodes knew this incarnation. This happens after a restart
    /// or an exclusion, when a voter first connects, and when an observer connects to a sync source.
    BeforeThisIncarnation,
    /// The origin has ended and no remaining node stores the batches, but a later batch depends on them.
    NobodyHolds,
    /// An observer did not keep up with its sync source.
    TooSlow,
}

impl Event for Gap {
    const NAME: &'static str = "gap";
}
