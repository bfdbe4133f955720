//! Events of the delivery components, in addition to
//! [`AckStalled`](crate::protocol::membership::AckStalled).

use super::Delivery;
use crate::base::event::Event;
use crate::base::id::Incarnation;

/// A range of batches that this incarnation will never deliver. The event is not retained, and a node's first gaps
/// come during its start. So register [`Node::on_event`](crate::Node::on_event) to get them all.
///
/// For [`Delivery::Total`], `from` and `to` are indexes of the replicated log, as in
/// [`Delivered::log_index`](crate::component::Delivered::log_index). At least one entry in this range is a broadcast.
/// Its sender is unknown, so `origin` is the incarnation that misses the entries.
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
    /// In causal order: no remaining node stores these batches, or a batch that they depend on. This happens only after
    /// uniform delivery has lost its majority.
    NobodyHolds,
    /// An observer did not keep up with its sync source.
    TooSlow,
    /// A snapshot of the replicated log has replaced these entries. The node has started from its own snapshot, or
    /// was so far behind that it has received the leader's snapshot. An earlier incarnation may have delivered them.
    ReplacedBySnapshot,
}

impl Event for Gap {
    const NAME: &'static str = "gap";
}
